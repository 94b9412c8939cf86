//! Builds the OpenAPI document from the service's list of endpoints and the schemas that this crate's types
//! derive.

use utoipa::openapi::path::{OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::AnyOf;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ComponentsBuilder, Content, InfoBuilder, OpenApiBuilder, Paths, Ref, RefOr, Required, ResponseBuilder,
    Schema,
};
pub use utoipa::openapi::{HttpMethod, OpenApi};
use utoipa::{IntoParams, PartialSchema, ToSchema};

use crate::outcome::{GroupOutcome, TargetLostGroup};
use crate::{ErrorDocument, OperationView, Outcome};

const JSON: &str = "application/json";
const TEXT: &str = "text/plain";
/// The name of the security scheme.
const TOKEN: &str = "token";

type NamedSchemas = Vec<(String, RefOr<Schema>)>;

/// The description of one method on one path.
pub struct Endpoint {
    /// The HTTP method.
    pub method: HttpMethod,
    /// The path, with parameters in braces.
    pub path: String,
    operation: OperationBuilder,
    schemas: NamedSchemas,
}

impl Endpoint {
    /// A `GET` endpoint. Generated clients name their function after `id`.
    pub fn get(path: &str, id: &str, summary: &str) -> Endpoint {
        Endpoint::new(HttpMethod::Get, path, id, summary)
    }

    /// A `POST` endpoint whose request body is a `B`.
    pub fn post<B: ToSchema>(path: &str, id: &str, summary: &str) -> Endpoint {
        let mut endpoint = Endpoint::new(HttpMethod::Post, path, id, summary);
        let content = content::<B>(&mut endpoint.schemas);
        let body = RequestBodyBuilder::new().required(Some(Required::True)).content(JSON, content);
        endpoint.operation = endpoint.operation.request_body(Some(body.build()));
        endpoint
    }

    fn new(method: HttpMethod, path: &str, id: &str, summary: &str) -> Endpoint {
        let mut schemas = Vec::new();
        let error = content::<ErrorDocument>(&mut schemas);
        let failed = ResponseBuilder::new()
            .description("The cause of the error and its fix.")
            .content(JSON, error.clone());
        let malformed = ResponseBuilder::new()
            .description("A malformed request. A URL that cannot be decoded may be reported in plain text.")
            .content(JSON, error)
            .content(TEXT, text());
        let mut operation = OperationBuilder::new()
            .operation_id(Some(id))
            .summary(Some(summary))
            .response("400", malformed)
            .response("default", failed);
        for name in path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')) {
            let parameter = ParameterBuilder::new().name(name).parameter_in(ParameterIn::Path);
            operation =
                operation.parameter(parameter.required(Required::True).schema(Some(String::schema())));
        }
        Endpoint { method, path: path.into(), operation, schemas }
    }

    /// Adds the fields of `Q` as query parameters.
    pub fn query<Q: IntoParams>(mut self) -> Endpoint {
        self.operation =
            Q::into_params(|| None).into_iter().fold(self.operation, OperationBuilder::parameter);
        self
    }

    /// Responds with status 200 and a `T`.
    pub fn returns<T: ToSchema>(mut self) -> Endpoint {
        let content = content::<T>(&mut self.schemas);
        self.response("200", ResponseBuilder::new().description("Success.").content(JSON, content))
    }

    /// Responds with status 200 and a body of a media type that has no schema here.
    pub fn returns_media(self, media_type: &str) -> Endpoint {
        self.response(
            "200",
            ResponseBuilder::new().description("Success.").content(media_type, Content::default()),
        )
    }

    /// Responds with status 200 and a stream of `T`, one per line.
    pub fn streams<T: ToSchema>(mut self) -> Endpoint {
        let content = content::<T>(&mut self.schemas);
        let description = "One JSON document of this schema per line. Empty lines keep the connection alive.";
        self.response(
            "200",
            ResponseBuilder::new().description(description).content("application/x-ndjson", content),
        )
    }

    /// Responds with status 202 and the operation that executes the command.
    pub fn starts_operation(mut self) -> Endpoint {
        let content = content::<OperationView>(&mut self.schemas);
        let description = "The operation has started. Follow it at `/v1/operations/{id}/events`.";
        self.response("202", ResponseBuilder::new().description(description).content(JSON, content))
    }

    /// Responds with status 101, after which the connection carries `protocol`.
    pub fn upgrades_to(self, protocol: &str) -> Endpoint {
        let description = format!("The connection is upgraded to the private protocol `{protocol}`.");
        self.response("101", ResponseBuilder::new().description(description))
    }

    /// May respond with status 503 and plain text, as a readiness probe does.
    pub fn may_be_unready(mut self) -> Endpoint {
        let error = content::<ErrorDocument>(&mut self.schemas);
        let response =
            ResponseBuilder::new().description("The service is not ready (text), or is overloaded (JSON).");
        self.response("503", response.content(TEXT, text()).content(JSON, error))
    }

    /// Requires a bearer token that has one of `roles`, if the service has tokens.
    pub fn for_roles(mut self, roles: &[&str]) -> Endpoint {
        self.operation = self
            .operation
            .description(Some(format!("Allowed roles: {}.", roles.join(", "))))
            .security(SecurityRequirement::new(TOKEN, Vec::<String>::new()));
        self
    }

    fn response(mut self, status: &str, response: ResponseBuilder) -> Endpoint {
        self.operation = self.operation.response(status, response);
        self
    }
}

/// A reference to the schema of `T`. Adds that schema, and the schemas that it refers to, to `schemas`.
fn content<T: ToSchema>(schemas: &mut NamedSchemas) -> Content {
    schemas.push((T::name().into_owned(), T::schema()));
    T::schemas(schemas);
    Content::new(Some(Ref::from_schema_name(T::name())))
}

fn text() -> Content {
    Content::new(Some(String::schema()))
}

/// The OpenAPI 3.1 document of a service that has these endpoints.
pub fn document(endpoints: Vec<Endpoint>) -> OpenApi {
    let (mut paths, mut schemas) = (Paths::new(), Vec::new());
    for endpoint in endpoints {
        paths.add_path_operation(endpoint.path, vec![endpoint.method], endpoint.operation);
        schemas.extend(endpoint.schemas);
    }
    let variants: NamedSchemas =
        schemas.iter_mut().flat_map(|(name, schema)| name_variants(name, schema)).collect();
    schemas.extend(variants);
    let mut components = ComponentsBuilder::new()
        .schemas_from_iter(schemas)
        .security_scheme(TOKEN, SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)))
        .build();
    for untagged in [Outcome::name(), GroupOutcome::name(), TargetLostGroup::name()] {
        components.schemas.entry(untagged.into_owned()).and_modify(allow_overlap);
    }
    let description = "Mirrors topics between Kafka clusters, and moves consumer groups and producers. Later versions add fields \
                       to responses, so clients must ignore unknown fields. A service without configured tokens requires none, \
                       and accepts only local requests.";
    let info = InfoBuilder::new()
        .title("Towpath linking service")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(description));
    OpenApiBuilder::new().info(info).paths(paths).components(Some(components)).build()
}

/// Replaces each enum variant that has fields with a reference, and returns the referenced schemas. Client
/// generators invent names for inline schemas, and openapi-python-client fails when those names collide.
fn name_variants(name: &str, schema: &mut RefOr<Schema>) -> NamedSchemas {
    let RefOr::T(Schema::OneOf(variants)) = schema else { return Vec::new() };
    let named = variants.items.iter_mut().filter_map(|variant| {
        let RefOr::T(Schema::Object(object)) = &*variant else { return None };
        // Serde writes such a variant as an object whose only key is the variant's name.
        let words = object.properties.keys().next()?.split('_');
        let capitalized = words
            .filter_map(|word| word.split_at_checked(1))
            .map(|(first, rest)| first.to_uppercase() + rest);
        let name = name.to_owned() + &capitalized.collect::<String>();
        let reference = Ref::from_schema_name(&name).into();
        Some((name, std::mem::replace(variant, reference)))
    });
    named.collect()
}

/// Replaces the derived `oneOf` with `anyOf`. Schemas allow additional fields, so one variant of an untagged
/// enum also matches every variant that has a subset of its fields, and `oneOf` would reject it.
fn allow_overlap(schema: &mut RefOr<Schema>) {
    if let RefOr::T(Schema::OneOf(derived)) = schema {
        let (items, description) = (std::mem::take(&mut derived.items), derived.description.take());
        *schema = RefOr::T(Schema::AnyOf(AnyOf { items, description, ..AnyOf::default() }));
    }
}
