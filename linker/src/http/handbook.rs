//! The facts for the owners of consumer groups and producers.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use towpath_api::{Handbook, HandbookQuery, ProducerHandbook};

use super::HandlerState;
use super::families::known;
use super::problem::Refusal;

/// `GET /v1/families/{family}/handbook/producers`.
pub async fn producers(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<ProducerHandbook>, Refusal> {
    known(&shared, &family)?;
    Ok(Json(shared.service.producer_handbook(&family)?))
}

/// `GET /v1/families/{family}/handbook?group`.
pub async fn facts(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    query: Result<Query<HandbookQuery>, QueryRejection>,
) -> Result<Json<Handbook>, Refusal> {
    let Query(query) = query?;
    known(&shared, &family)?;
    Ok(Json(shared.service.handbook(&family, &query.group).await?))
}
