//! A family's connectors: their states, and the commands that move them.

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use towpath_api::{ConnectorsBody, ConnectorsSeen};
use towpath_plans::gates::GatedCommand;
use towpath_plans::transition::MoveKind;

use super::HandlerState;
use super::body::{Object, check_accepted};
use super::families::{Accepted, accepted, running};
use super::guard::Caller;
use super::problem::Refusal;

type Body = Result<Json<Object<ConnectorsBody>>, JsonRejection>;

/// `GET /v1/families/{family}/connectors`.
pub async fn list(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<ConnectorsSeen>, Refusal> {
    let connectors = running(&shared, &family)?.connectors.list().await;
    Ok(Json(ConnectorsSeen { family, connectors }))
}

/// `POST /v1/families/{family}/connectors/cutover`.
pub async fn cutover(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Accepted {
    moved(MoveKind::Cutover, &shared, &family, &caller, body).await
}

/// `POST /v1/families/{family}/connectors/rollback`.
pub async fn rollback(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Accepted {
    moved(MoveKind::Rollback, &shared, &family, &caller, body).await
}

async fn moved(verb: MoveKind, shared: &HandlerState, family: &str, caller: &Caller, body: Body) -> Accepted {
    let Json(Object(body)) = body?;
    running(shared, family)?;
    check_accepted(Some(GatedCommand::Connectors), &body.accept)?;
    let request =
        body.acceptances().into_iter().fold(caller.sign(&body.request), |request, it| request.allowing(it));

    accepted(shared.service.move_connectors(verb, family, body.connector.as_deref(), &request).await)
}
