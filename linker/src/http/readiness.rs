//! The scorecard, freshness, and the commands that measure.

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use towpath_api::{AttestBody, CostBody, DrillBody, ErasureBody, FamilyFreshness};
use towpath_plans::readiness::Scorecard;

use super::HandlerState;
use super::body::Object;
use super::families::{Accepted, accepted, known};
use super::guard::Caller;
use super::problem::Refusal;

type Body<T> = Result<Json<Object<T>>, JsonRejection>;

/// `GET /v1/families/{family}/scorecard`.
pub async fn scorecard(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<Scorecard>, Refusal> {
    known(&shared, &family)?;
    Ok(Json(Box::pin(shared.service.measuring().scorecard(&family)).await?))
}

/// `GET /v1/families/{family}/freshness`.
pub async fn freshness(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<FamilyFreshness>, Refusal> {
    known(&shared, &family)?;
    Ok(Json(shared.service.measuring().freshness(&family).await?))
}

/// `POST /v1/families/{family}/drills`.
pub async fn drill(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Body<DrillBody>,
) -> Accepted {
    let Json(Object(body)) = body?;
    known(&shared, &family)?;
    let request = caller.sign(&body.request);
    accepted(shared.service.drill(&family, body, request).await)
}

/// `POST /v1/families/{family}/erasure/check`.
pub async fn erasure(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Body<ErasureBody>,
) -> Accepted {
    let Json(Object(body)) = body?;
    known(&shared, &family)?;
    let key = hex::decode(&body.key_hex).map_err(|_| {
        Refusal::caller(
            StatusCode::BAD_REQUEST,
            "key_hex is not hexadecimal",
            "write each byte of the key as two hex digits",
        )
    })?;
    accepted(
        shared.service.check_erasure(&family, key, body.rate_bytes_per_s, caller.sign(&body.request)).await,
    )
}

/// `POST /v1/families/{family}/cost`.
pub async fn cost(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Body<CostBody>,
) -> Accepted {
    let Json(Object(body)) = body?;
    known(&shared, &family)?;
    let request = caller.sign(&body.request);
    accepted(shared.service.cost(&family, body, request).await)
}

/// `POST /v1/families/{family}/attest`.
pub async fn attest(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Body<AttestBody>,
) -> Accepted {
    let Json(Object(body)) = body?;
    known(&shared, &family)?;
    accepted(shared.service.attest(&family, body.domain, &body.statement, caller.sign(&body.request)).await)
}
