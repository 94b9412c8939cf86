//! A family's evidence, for auditors.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::{BundleStream, entry_lines};
use towpath_plans::evidence::ChainError;

use super::HandlerState;
use super::families::unknown;
use super::problem::Refusal;

async fn read(shared: &HandlerState, family: &str) -> Result<BundleStream, Refusal> {
    let bundle = shared
        .service
        .stream_evidence_bundle(family)
        .await
        .map_err(|error| unknown(shared, family, error))?;
    let family = family.to_owned();
    // The client only sees that the response is truncated.
    let bundle = bundle.inspect_err(move |error| {
        tracing::warn!(family, error = error.one_line(), "an export of the evidence was interrupted");
    });
    Ok(bundle.boxed())
}

/// `GET /v1/families/{family}/evidence`: the present chain, as [`towpath_api::EvidenceLines`].
pub async fn lines(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Response, Refusal> {
    let lines = entry_lines(read(&shared, &family).await?).enumerate().map(|(index, line)| {
        let separator = if index == 0 { "" } else { "," };
        line.map(|line| format!("{separator}{}", Value::String(line)))
    });
    let start = format!(r#"{{"family":{},"lines":["#, Value::String(family));
    let json = stream::iter([Ok(start)]).chain(lines).chain(stream::iter([Ok("]}".to_owned())]));
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(json)).into_response())
}

/// `GET /v1/families/{family}/evidence/bundle`: one file for `towpath evidence verify`.
pub async fn bundle(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Response, Refusal> {
    let bundle = read(&shared, &family).await?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        // A family's name has no character that would need quoting here.
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{family}.evidence\"")),
    ];
    Ok((headers, Body::from_stream(bundle)).into_response())
}

/// `GET /v1/families/{family}/evidence/report`: the bundle as a page that needs nothing else. Its signatures
/// are not checked against a pinned key; `towpath evidence report --trust` does that.
pub async fn report(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Response, Refusal> {
    let bundle = read(&shared, &family).await?;
    let page = (shared.report)(bundle).await?.map_err(|broken| {
        let sequence = broken.entry.unwrap_or_default();
        LinkerError::from(ChainError { family, sequence, why: broken.why })
    })?;
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'; img-src data:"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, page).into_response())
}
