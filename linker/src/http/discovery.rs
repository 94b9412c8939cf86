//! `GET /v1/clusters/{cluster}/discovery`: the latest scan of a source cluster.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use towpath_api::DiscoveryQuery;

use super::HandlerState;
use super::problem::Refusal;

pub async fn latest(
    State(shared): State<HandlerState>,
    Path(cluster): Path<String>,
    Query(query): Query<DiscoveryQuery>,
) -> Result<Response, Refusal> {
    let clusters = &shared.service.config().clusters;
    if !clusters.contains_key(&cluster) {
        let names = clusters.keys().cloned().collect::<Vec<_>>().join(", ");
        return Err(Refusal::unknown(&format!("cluster {cluster}"), &format!("use one of: {names}")));
    }
    if query.scan == Some(true) {
        Box::pin(shared.service.scans().scan_if_missing(&cluster)).await?;
    }
    let latest = shared.service.scans().latest_scan(&cluster).map_err(|problem| {
        let cause = problem.map(|problem| format!(": {problem}")).unwrap_or_default();
        Refusal::caller(
            StatusCode::NOT_FOUND,
            format!("the service has not completed a scan of {cluster}{cause}"),
            "scan it now with `towpath discover CLUSTER`, or list it under `discovery.clusters` in the service \
             configuration",
        )
    })?;
    Ok(Json(latest.as_ref()).into_response())
}
