//! The facts for the owner of a consumer group.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use towpath_api::{Handbook, HandbookQuery};

use super::Shared;
use super::families::running;
use super::problem::Refusal;

/// `GET /v1/families/{family}/handbook?group`.
pub async fn facts(
    State(shared): State<Shared>,
    Path(family): Path<String>,
    query: Result<Query<HandbookQuery>, QueryRejection>,
) -> Result<Json<Handbook>, Refusal> {
    let Query(query) = query?;
    running(&shared, &family)?;
    Ok(Json(shared.service.handbook(&family, &query.group).await?))
}
