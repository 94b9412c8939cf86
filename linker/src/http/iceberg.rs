//! The tables of the embedded catalogs as a read-only Iceberg REST catalog. Iceberg's specification describes
//! these routes and their errors. Clients read the data files with their own credentials.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use towpath_linker_base::state::tables::TableActivity;

use super::HandlerState;

/// Clients use only the operations that a catalog lists.
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

/// Every request below `/iceberg/v1/`. Table names are unique in a service, so the client's `warehouse` is
/// ignored.
pub async fn serve(
    State(shared): State<HandlerState>,
    method: Method,
    Path(path): Path<String>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Response {
    if method != Method::GET && method != Method::HEAD {
        return error(StatusCode::FORBIDDEN, "ForbiddenException", "this catalog is read-only");
    }
    let namespaces = namespaces(&shared);
    let has =
        |namespace: &str, table: &str| namespaces.get(namespace).is_some_and(|tables| tables.contains(table));
    let no_namespace =
        || error(StatusCode::NOT_FOUND, "NoSuchNamespaceException", "the namespace does not exist");
    let segments = Vec::from_iter(path.split('/'));
    let document = match segments[..] {
        ["config"] => json!({ "defaults": {}, "overrides": {}, "endpoints": ENDPOINTS }),
        ["namespaces"] => match query.get("parent").filter(|parent| !parent.is_empty()) {
            None => json!({ "namespaces": Vec::from_iter(namespaces.keys().map(|name| [name])) }),
            Some(parent) if namespaces.contains_key(parent) => json!({ "namespaces": [] }),
            Some(_) => return no_namespace(),
        },
        ["namespaces", namespace, "tables", table] if has(namespace, table) => {
            match shared.service.tables().metadata(&format!("{namespace}.{table}")).await {
                Ok((location, metadata)) => {
                    json!({ "metadata-location": location, "metadata": metadata, "config": {} })
                }
                Err(cause) => {
                    return error(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "ServiceUnavailableException",
                        &cause.one_line(),
                    );
                }
            }
        }
        ["namespaces", _, "tables", _] => {
            return error(StatusCode::NOT_FOUND, "NoSuchTableException", "the table does not exist");
        }
        ["namespaces", namespace, ..] if !namespaces.contains_key(namespace) => return no_namespace(),
        ["namespaces", namespace] => json!({ "namespace": [namespace], "properties": {} }),
        ["namespaces", namespace, "tables"] => {
            let tables = namespaces.get(namespace).into_iter().flatten();
            json!({ "identifiers": Vec::from_iter(tables.map(|name| json!({ "namespace": [namespace], "name": name }))) })
        }
        _ => {
            return error(
                StatusCode::NOT_FOUND,
                "NotFoundException",
                "this catalog has only namespaces and tables",
            );
        }
    };
    if method == Method::HEAD {
        StatusCode::NO_CONTENT.into_response()
    } else {
        Json(document).into_response()
    }
}

fn namespaces(shared: &HandlerState) -> BTreeMap<String, BTreeSet<String>> {
    let (catalogs, mut namespaces) =
        (&shared.service.config().catalogs, BTreeMap::<String, BTreeSet<String>>::new());
    shared.service.journal().with(|recorded| {
        for record in recorded
            .tables
            .values()
            .filter(|it| it.location.is_some() && it.activity != TableActivity::Removed)
        {
            if catalogs.get(&record.file.catalog).is_some_and(|catalog| catalog.embedded().is_some()) {
                namespaces
                    .entry(record.file.namespace().to_owned())
                    .or_default()
                    .insert(record.file.name().to_owned());
            }
        }
    });
    namespaces
}

fn error(status: StatusCode, kind: &str, message: &str) -> Response {
    (status, Json(json!({ "error": { "message": message, "type": kind, "code": status.as_u16() } })))
        .into_response()
}
