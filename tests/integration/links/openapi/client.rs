//! An HTTP client that checks every exchange against the OpenAPI document that the service serves.

use std::collections::BTreeSet;

use jsonschema_valid::Config;
use jsonschema_valid::schemas::Draft;
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

use crate::LIMIT;

pub const APPROVER: &str = "approver-token-0123456789";
pub const VIEWER: &str = "viewer-token-0123456789";
pub const WORKER: &str = "worker-token-0123456789";

/// One method on one path template of the document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub method: String,
    pub path: String,
}

pub struct Response {
    pub status: u16,
    /// The JSON body, or the last event of a stream; null for other media types.
    pub json: Value,
}

pub struct CheckedClient {
    http: reqwest::Client,
    base: String,
    document: Value,
    succeeded: Mutex<BTreeSet<Endpoint>>,
}

impl CheckedClient {
    pub async fn connect(base: String) -> CheckedClient {
        // reqwest is built without a TLS provider. Another test may have installed one already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(LIMIT).build().unwrap();
        let response = http.get(format!("{base}/v1/openapi.json")).bearer_auth(VIEWER).send().await.unwrap();
        let document = response.error_for_status().unwrap().json().await.unwrap();
        CheckedClient { http, base, document, succeeded: Mutex::default() }
    }

    pub fn endpoints(&self) -> Vec<Endpoint> {
        let paths = self.document["paths"].as_object().unwrap();
        let each = paths.iter().flat_map(|(path, methods)| {
            let methods = methods.as_object().unwrap().keys();
            methods.map(|method| Endpoint { method: method.clone(), path: path.clone() })
        });
        each.collect()
    }

    pub fn description(&self, endpoint: &Endpoint) -> &Value {
        &self.document["paths"][&endpoint.path][&endpoint.method]
    }

    /// The documented endpoints that have not returned a successful response yet.
    pub fn untested(&self) -> Vec<Endpoint> {
        let succeeded = self.succeeded.lock();
        self.endpoints().into_iter().filter(|endpoint| !succeeded.contains(endpoint)).collect()
    }

    pub async fn get(&self, url: &str) -> Response {
        self.send("get", url, None, Some(APPROVER)).await
    }

    pub async fn post(&self, url: &str, body: Value) -> Response {
        self.send("post", url, Some(body), Some(APPROVER)).await
    }

    pub async fn upgrade(&self, path: &str, protocol: &str) -> reqwest::Upgraded {
        let request = self.http.get(format!("{}{path}", self.base)).bearer_auth(WORKER);
        let request = request.header("connection", "upgrade").header("upgrade", protocol);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 101);
        let endpoint = Endpoint { method: "get".into(), path: path.into() };
        assert!(self.description(&endpoint)["responses"]["101"].is_object(), "{path}: 101 is not documented");
        self.succeeded.lock().insert(endpoint);
        response.upgrade().await.unwrap()
    }

    pub async fn send(&self, method: &str, url: &str, body: Option<Value>, token: Option<&str>) -> Response {
        let mut request = self
            .http
            .request(method.to_uppercase().parse::<Method>().unwrap(), format!("{}{url}", self.base));
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        if let Some(body) = &body {
            request = request.json(body);
        }
        let response = request.send().await.unwrap();
        let status = response.status();
        let content_type = response.headers()["content-type"].to_str().unwrap();
        let media_type = content_type.split(';').next().unwrap().to_owned();
        let text = response.text().await.unwrap();
        let exchange = format!("{method} {url}: {status} {media_type}");

        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let mut endpoints = self.endpoints().into_iter();
        let schema = match endpoints
            .find(|endpoint| endpoint.method == method && matches(&endpoint.path, path))
        {
            None => {
                assert!(matches!(status.as_u16(), 404 | 405), "{exchange}: the route is not documented");
                json!({ "$ref": "#/components/schemas/ErrorDocument" })
            }
            Some(endpoint) => {
                let description = self.description(&endpoint);
                let responses = &description["responses"];
                let fallback = responses.get("default").filter(|_| !status.is_success());
                let content = responses
                    .get(status.as_str())
                    .or(fallback)
                    .and_then(|response| response["content"].get(&media_type));
                let content = content.unwrap_or_else(|| panic!("{exchange}: the response is not documented"));
                if status.is_success() {
                    self.check_request(&exchange, description, query, body.as_ref());
                    self.succeeded.lock().insert(endpoint);
                }
                content.get("schema").cloned().unwrap_or(json!({}))
            }
        };
        let mut documents: Vec<Value> = match media_type.as_str() {
            "application/json" | "application/x-ndjson" => text
                .lines()
                .filter(|line| !line.is_empty())
                .map(|line| serde_json::from_str(line).unwrap())
                .collect(),
            _ => Vec::new(),
        };
        for document in &documents {
            self.validate(&exchange, &schema, document);
        }
        Response { status: status.as_u16(), json: documents.pop().unwrap_or_default() }
    }

    /// The document must allow a request that the service accepted.
    fn check_request(&self, exchange: &str, description: &Value, query: &str, body: Option<&Value>) {
        for (name, _) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let mut parameters = description["parameters"].as_array().into_iter().flatten();
            let is_documented =
                parameters.any(|parameter| parameter["name"] == name && parameter["in"] == "query");
            assert!(is_documented, "{exchange}: parameter {name} is not documented");
        }
        if let Some(body) = body {
            self.validate(
                exchange,
                &description["requestBody"]["content"]["application/json"]["schema"],
                body,
            );
        }
    }

    /// Validates against the schema as it is served, then against a copy that rejects undocumented fields.
    fn validate(&self, exchange: &str, schema: &Value, instance: &Value) {
        for is_closed in [false, true] {
            let schema = self.resolved(schema, is_closed);
            // The document uses only keywords that have the same meaning in draft 7 and in OpenAPI 3.1.
            let validator = Config::from_schema(&schema, Some(Draft::Draft7)).unwrap();
            if let Err(errors) = validator.validate(instance) {
                let errors: Vec<String> =
                    errors.map(|error| format!("{:?}: {}", error.instance_path, error.msg)).collect();
                panic!("{exchange}: does not match the document\n{}\n{instance:#}", errors.join("\n"));
            }
        }
    }

    /// The schema with its references inlined. Panics on a dangling reference.
    fn resolved(&self, schema: &Value, is_closed: bool) -> Value {
        match schema {
            Value::Object(keywords) => {
                if let Some(reference) = keywords.get("$ref").and_then(Value::as_str) {
                    let target = self.document.pointer(reference.trim_start_matches('#'));
                    return self
                        .resolved(target.unwrap_or_else(|| panic!("{reference} is not defined")), is_closed);
                }
                let mut copy: Value =
                    keywords.iter().map(|(key, value)| (key, self.resolved(value, is_closed))).collect();
                if is_closed && keywords.contains_key("properties") {
                    copy["additionalProperties"] = false.into();
                }
                copy
            }
            Value::Array(items) => items.iter().map(|item| self.resolved(item, is_closed)).collect(),
            other => other.clone(),
        }
    }
}

fn matches(template: &str, path: &str) -> bool {
    let (expected, actual) = (template.split('/'), path.split('/'));
    expected.clone().count() == actual.clone().count()
        && expected.zip(actual).all(|(expected, actual)| expected == actual || expected.starts_with('{'))
}
