//! A family's evidence, for auditors.

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::TryStreamExt;
use towpath_api::EvidenceLines;
use towpath_linker_base::error::LinkerError;
use towpath_plans::evidence::{ChainError, verify};

use super::Shared;
use super::families::unknown;
use super::problem::Refusal;

/// `GET /v1/families/{family}/evidence`: the present chain.
pub async fn lines(
    State(shared): State<Shared>,
    Path(family): Path<String>,
) -> Result<Json<EvidenceLines>, Refusal> {
    let lines =
        shared.service.evidence_lines(&family).await.map_err(|error| unknown(&shared, &family, error))?;
    let lines = lines.iter().map(ToString::to_string).collect();
    Ok(Json(EvidenceLines { family, lines }))
}

/// `GET /v1/families/{family}/evidence/bundle`: one file for `towpath evidence verify`.
pub async fn bundle(State(shared): State<Shared>, Path(family): Path<String>) -> Result<Response, Refusal> {
    let bundle = shared
        .service
        .stream_evidence_bundle(&family)
        .await
        .map_err(|error| unknown(&shared, &family, error))?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        // A family's name has no character that would need quoting here.
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{family}.evidence\"")),
    ];
    // The client only sees that the response is truncated.
    let bundle = bundle.inspect_err(move |error| {
        tracing::warn!(family, error = error.one_line(), "an export of the evidence was interrupted");
    });
    Ok((headers, Body::from_stream(bundle)).into_response())
}

/// `GET /v1/families/{family}/evidence/report`: the bundle as a page that needs nothing else. Its signatures
/// are not checked against a pinned key; `towpath evidence report --trust` does that.
pub async fn report(State(shared): State<Shared>, Path(family): Path<String>) -> Result<Response, Refusal> {
    let bundle =
        shared.service.evidence_bundle(&family).await.map_err(|error| unknown(&shared, &family, error))?;
    let render = shared.report;
    // Verifying a long chain takes seconds, too long for a thread that serves connections.
    let rendering = tokio::task::spawn_blocking(move || match verify(&bundle, None) {
        Ok(verified) => Ok(render(&bundle, &verified)),
        Err(broken) => {
            let sequence = broken.entry.unwrap_or_default();
            Err(LinkerError::from(ChainError { family, sequence, why: broken.why }))
        }
    });
    let page = rendering.await.map_err(|error| {
        LinkerError::refused(format!("cannot render the report: {error}"), "check the service's log")
    })??;
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'; img-src data:"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, page).into_response())
}
