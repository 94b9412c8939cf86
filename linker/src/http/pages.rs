//! `/readyz`, `/metrics` and the OpenAPI document.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use prometheus::TextEncoder;
use prometheus::proto::MetricFamily;
use towpath_api::openapi::OpenApi;
use towpath_linker_base::outage;

use super::guard::Caller;
use super::{HandlerState, workers};

/// Whether the service may act, runs every link, and is not draining. Only callers who may read status get
/// the reason: it names families and clusters.
///
/// A cluster that cannot be reached is reported in the body, and the service stays ready: a restart would not
/// help, and fences would go unwatched meanwhile.
pub async fn ready(State(shared): State<HandlerState>, caller: Option<Extension<Caller>>) -> Response {
    if shared.stop.is_cancelled() {
        return (StatusCode::SERVICE_UNAVAILABLE, "stopping\n").into_response();
    }
    let (status, first) = match shared.service.ready() {
        Ok(()) => (StatusCode::OK, "ready".to_owned()),
        Err(why) if caller.is_some() => (StatusCode::SERVICE_UNAVAILABLE, why),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready".to_owned()),
    };
    let outages = shared.service.outages();
    let reported = outages.iter().map(|outage| match &caller {
        Some(_) => outage::sentence(outage),
        None => "a cluster is unreachable".to_owned(),
    });
    let lines: Vec<String> = std::iter::once(first).chain(reported).collect();
    (status, format!("{}\n", lines.join("\n"))).into_response()
}

/// All metrics of the process.
pub async fn metrics(State(shared): State<HandlerState>) -> Response {
    shared.service.tables().update_metrics();
    let mut metrics = shared.service.registry().gather();
    match workers::metrics(&shared.service.worker_statuses()) {
        Ok(of_workers) => metrics.extend(of_workers),
        Err(error) => return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
    exposition(&metrics)
}

/// `GET /v1/openapi.json`.
pub async fn openapi(Extension(document): Extension<Arc<OpenApi>>) -> Json<Arc<OpenApi>> {
    Json(document)
}

/// What Prometheus reads.
pub(super) fn exposition(metrics: &[MetricFamily]) -> Response {
    match TextEncoder::new().encode_to_string(metrics) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
