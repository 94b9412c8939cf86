//! Operations: lists them, shows one, and aborts one.

use std::sync::Arc;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::{Extension, Json};
use towpath_api::{AbortBody, OperationState, OperationView, Operations, OperationsQuery};
use towpath_linker_base::operation::Operation;
use towpath_plans::evidence::Actor;

use super::HandlerState;
use super::body::Object;
use super::guard::Caller;
use super::problem::Refusal;

/// `GET /v1/operations?state`: oldest first.
pub async fn list(
    State(shared): State<HandlerState>,
    query: Result<Query<OperationsQuery>, QueryRejection>,
) -> Result<Json<Operations>, Refusal> {
    let Query(query) = query.map_err(|refused| {
        Refusal::caller(refused.status(), refused.body_text(), "use state=running or state=ended")
    })?;
    Ok(Json(Operations { operations: shared.service.operations().views(query.state) }))
}

/// `GET /v1/operations/{id}`.
pub async fn one(
    State(shared): State<HandlerState>,
    Path(id): Path<String>,
) -> Result<Json<OperationView>, Refusal> {
    Ok(Json(find(&shared, &id)?.view()))
}

/// `POST /v1/operations/{id}/abort`.
pub async fn abort(
    State(shared): State<HandlerState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    body: Result<Json<Object<AbortBody>>, JsonRejection>,
) -> Result<Json<OperationView>, Refusal> {
    let Json(Object(body)) = body?;
    let operation = find(&shared, &id)?;
    let view = operation.view();
    if view.state == OperationState::Ended {
        return Err(Refusal::caller(
            axum::http::StatusCode::CONFLICT,
            format!("{id} has already ended"),
            format!("show its result with `towpath watch {id}`"),
        ));
    }
    if body.request.dry_run {
        return Ok(Json(view));
    }
    let request = caller.sign(&body.request);
    let actor = Actor::display_name(&request.actor.name);
    let reason = match request.reason.as_str() {
        "" => format!("aborted by {actor}"),
        reason => format!("aborted by {actor}: {reason}"),
    };
    operation.abort(reason);
    shared.service.migrations.disarm(&id).await?;
    Ok(Json(operation.view()))
}

/// The operation of this id.
pub fn find(shared: &HandlerState, id: &str) -> Result<Arc<Operation>, Refusal> {
    shared.service.operations().get(id).ok_or_else(|| {
        let fix = "list the operations with `towpath operations --all`; the list is cleared when the service restarts, so \
             check `towpath status` for the current state";
        Refusal::unknown(&format!("operation {id}"), fix)
    })
}
