//! Tables: their status and their commands.

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::{Extension, Json};
use bytes::Bytes;
use towpath_api::{
    PlanText, Request, TableApplyBody, TableCommandBody, TableDraft, TableDraftBody, TableList, TablePreview,
    TableStatus,
};
use towpath_linker_base::error::LinkerError;
use towpath_plans::gates::GatedCommand;
use towpath_plans::table::TableFile;

use super::HandlerState;
use super::body::{Object, check_accepted};
use super::families::{Accepted, accepted};
use super::guard::{Caller, Right};
use super::problem::Refusal;
use crate::tables::TableCommand;

const KEY_BYTES_MAX: usize = 64 << 10;

type Body<T> = Result<Json<Object<T>>, JsonRejection>;

/// `GET /v1/tables`.
pub async fn list(State(shared): State<HandlerState>) -> Json<TableList> {
    Json(TableList { tables: shared.service.tables().statuses() })
}

/// `GET /v1/tables/{table}/status`.
pub async fn status(
    State(shared): State<HandlerState>,
    Path(table): Path<String>,
) -> Result<Json<TableStatus>, Refusal> {
    shared.service.tables().status(&table).map(Json).map_err(not_found)
}

/// `POST /v1/tables/draft`.
pub async fn draft(
    State(shared): State<HandlerState>,
    Extension(caller): Extension<Caller>,
    body: Body<TableDraftBody>,
) -> Result<Json<TableDraft>, Refusal> {
    let Json(Object(body)) = body?;
    check_topic(&shared, &caller, body.catalog.as_deref(), &body.topic)?;
    Ok(Json(shared.service.tables().draft(body).await?))
}

/// `POST /v1/tables/preview`.
pub async fn preview(
    State(shared): State<HandlerState>,
    Extension(caller): Extension<Caller>,
    body: Body<PlanText>,
) -> Result<Json<TablePreview>, Refusal> {
    let Json(Object(body)) = body?;
    let file = TableFile::from_yaml(&body.file, &body.yaml).map_err(LinkerError::Plan)?;
    check_topic(&shared, &caller, Some(&file.catalog), &file.topic)?;
    let mut preview = shared.service.tables().preview(file).await?;
    // The caller chooses the mask, so the rows can show any field of the topic.
    if !caller.may(Right::Approve) {
        preview.rows.clear();
        preview.notes.push("only the role approver sees sampled rows".to_owned());
    }
    Ok(Json(preview))
}

/// `POST /v1/tables`.
pub async fn apply(
    State(shared): State<HandlerState>,
    Extension(caller): Extension<Caller>,
    body: Body<TableApplyBody>,
) -> Accepted {
    let Json(Object(body)) = body?;
    let file = Box::new(TableFile::from_yaml(&body.file, &body.yaml).map_err(LinkerError::Plan)?);
    check_topic(&shared, &caller, Some(&file.catalog), &file.topic)?;
    let name = file.table.clone();
    accepted(shared.service.command_table(
        &name,
        TableCommand::Apply { file, wait: body.wait },
        caller.sign(&body.request),
    ))
}

/// `POST /v1/tables/{table}/COMMAND`.
pub async fn command(
    State(shared): State<HandlerState>,
    Path(table): Path<String>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
    body: Body<TableCommandBody>,
) -> Accepted {
    let Json(Object(body)) = body?;
    shared.service.tables().get(&table).map_err(not_found)?;
    let (command, gated) = match uri.path().rsplit('/').next() {
        Some("diff") => (TableCommand::Diff, None),
        Some("move") => (TableCommand::Move { to: body.to }, Some(GatedCommand::TableMove)),
        Some("erase") => (TableCommand::Erase { keys: keys(&body)?, now: body.now }, None),
        Some("pause") => (TableCommand::Pause, None),
        Some("resume") => (TableCommand::Resume, Some(GatedCommand::TableResume)),
        Some("remove") => (TableCommand::Remove, Some(GatedCommand::TableRemove)),
        _ => return Err(Refusal::unknown("this command", "see docs/reference/http-api.md")),
    };
    check_accepted(gated, &body.accept)?;
    let request = body.accept.into_iter().fold(caller.sign(&body.request), Request::allowing);
    accepted(shared.service.command_table(&table, command, request))
}

/// A table gives the readers of its warehouse the records that the service reads with its own permissions.
fn check_topic(
    shared: &HandlerState,
    caller: &Caller,
    catalog: Option<&str>,
    topic: &str,
) -> Result<(), Refusal> {
    if caller.may(Right::Approve) || shared.service.tables().is_open_to_operators(catalog, topic) {
        return Ok(());
    }
    Err(Refusal::caller(
        StatusCode::FORBIDDEN,
        format!("the role operator may not make a table of topic {topic}"),
        "use an approver's token, or add the topic to the catalog's `operator_topics` in the service configuration",
    ))
}

fn keys(body: &TableCommandBody) -> Result<Vec<Bytes>, Refusal> {
    let each = body.keys_hex.iter().map(|key| {
        hex::decode(key).ok().filter(|key| (1..=KEY_BYTES_MAX).contains(&key.len())).map(Bytes::from)
    });
    each.collect::<Option<Vec<_>>>().filter(|keys| body.now || !keys.is_empty()).ok_or_else(|| {
        Refusal::caller(
            StatusCode::BAD_REQUEST,
            "a key is missing, empty, longer than 64 KiB, or not hexadecimal",
            "specify the keys to erase",
        )
    })
}

fn not_found(error: LinkerError) -> Refusal {
    let (message, fix) = error.message_and_fix();
    Refusal::caller(StatusCode::NOT_FOUND, message, fix)
}
