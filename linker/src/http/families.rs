//! Families: status, commands, offset translation, fences.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{self, FromRequest, FromRequestParts, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures::future::join_all;
use towpath_api::outcome::LinkedCluster;
use towpath_api::{
    CommandBody, FamilyNames, FamilyStatus, FenceSeen, Fences, LinkBody, LinkSeen, MigrateBody, Names,
    OperationView, PlanChecked, Recovery, Request, ServiceStatus, StraysSeen, TranslateQuery, Translated,
};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::Operation;
use towpath_plans::gates::{GatedCommand, Risk};
use towpath_plans::transition::MoveKind;
use towpath_wire::client::TopicPartition;

use super::HandlerState;
use super::body::{Object, check_accepted, check_scope};
use super::guard::Caller;
use super::problem::Refusal;
use crate::family::Running;
use crate::moves::Mover;
use crate::producers::Direct;
use crate::status;

pub(super) type Accepted = Result<(StatusCode, Json<OperationView>), Refusal>;

/// A verb's request on a known family, with its authenticated caller.
pub struct CommandRequest {
    shared: HandlerState,
    family: String,
    body: CommandBody,
    request: Request,
}

impl FromRequest<HandlerState> for CommandRequest {
    type Rejection = Response;

    async fn from_request(
        asked: extract::Request,
        shared: &HandlerState,
    ) -> Result<CommandRequest, Response> {
        let (mut parts, body) = asked.into_parts();
        let family = Path::<String>::from_request_parts(&mut parts, shared).await;
        let Path(family) = family.map_err(IntoResponse::into_response)?;
        let caller = Extension::<Caller>::from_request_parts(&mut parts, shared).await;
        let Extension(caller) = caller.map_err(IntoResponse::into_response)?;
        let command = parts.uri.path().rsplit('/').next().unwrap_or_default().to_owned();
        let body =
            Json::<Object<CommandBody>>::from_request(extract::Request::from_parts(parts, body), shared)
                .await;
        let Json(Object(body)) = body.map_err(|refused| Refusal::from(refused).into_response())?;
        known(shared, &family).map_err(IntoResponse::into_response)?;
        check_scope(&command, &body).map_err(IntoResponse::into_response)?;
        let accepted = body.gated_command(&command).map(|it| body.acceptances(it)).unwrap_or_default();
        let request = accepted.into_iter().fold(caller.sign(&body.request), Request::allowing);
        let request = Request { when_ready_ms: body.when_ready_ms, ..request };
        Ok(CommandRequest { shared: shared.clone(), family, body, request })
    }
}

/// `GET /v1/status`.
pub async fn all(State(shared): State<HandlerState>) -> Json<ServiceStatus> {
    let mut status = crate::service::status(&shared.service);
    // A family that has failed over has a status, although its link does not run.
    for family in Vec::from_iter(status.starting.keys().cloned()) {
        if let Some(failed_over) = shared.service.failed_over_family(&family, &status.outages) {
            status.starting.remove(&family);
            status.families.push(failed_over);
        }
    }
    status.families.sort_by(|left, right| left.family.cmp(&right.family));
    Json(status)
}

/// `GET /v1/families`: the names that verbs take.
pub async fn names(State(shared): State<HandlerState>) -> Json<Names> {
    let cluster = |name: &str, id: &str| LinkedCluster { name: name.to_owned(), cluster_id: id.to_owned() };
    let families = shared.service.journal().with(|recorded| {
        let names = recorded.families.iter().map(|(family, record)| FamilyNames {
            family: family.clone(),
            state: LinkSeen::from(&record.link).state,
            linked: !record.is_over(),
            uses: record.linked.plan.uses.clone(),
            completed_topics: record
                .is_completed()
                .then(|| record.linked.plan.topics.iter().map(ToString::to_string).collect()),
            source: Some(cluster(&record.linked.plan.source, &record.linked.source_cluster_id)),
            target: Some(cluster(&record.linked.plan.target, &record.linked.target_cluster_id)),
            earlier_evidence: record.linked.earlier_evidence(),
            groups: record.linked.plan.move_order().iter().map(|group| group.name.clone()).collect(),
        });
        names.collect()
    });
    Json(Names { families })
}

/// `GET /v1/families/{family}/status`.
pub async fn status(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<FamilyStatus>, Refusal> {
    /// Right after a start, groups would be shown without their offsets and holds. On a busy machine, the first poll
    /// takes more than a second. An unreachable cluster delays the response by this much.
    const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(5);
    let outages = shared.service.outages();
    let ended = shared.service.ended_family(&family, &outages);
    if let Some(recorded) = ended.or_else(|| shared.service.failed_over_family(&family, &outages)) {
        return Ok(Json(recorded));
    }
    let running = running(&shared, &family)?;
    let polls: Vec<_> = running.movers.values().map(|mover| mover.first_poll()).collect();
    let _ = tokio::time::timeout(FIRST_POLL_TIMEOUT, join_all(polls)).await;
    Ok(Json(status::family(&running)))
}

/// `POST /v1/plans/check`: changes nothing.
pub async fn check(
    State(shared): State<HandlerState>,
    body: Result<Json<LinkBody>, JsonRejection>,
) -> Result<Json<PlanChecked>, Refusal> {
    let Json(body) = body?;
    let checked = shared.service.check(&body.file, &body.yaml, &body.beside).await?;
    Ok(Json(PlanChecked {
        family: checked.file.plan.family.clone(),
        plan_hash: checked.file.plan.hash().to_string(),
        topics: checked.topics,
        source: (&checked.source).into(),
        target: (&checked.target).into(),
        warnings: checked.exposure.iter().map(LinkerError::one_line).chain(checked.warnings).collect(),
    }))
}

/// `POST /v1/links`.
pub async fn link(
    State(shared): State<HandlerState>,
    Extension(caller): Extension<Caller>,
    body: Result<Json<LinkBody>, JsonRejection>,
) -> Accepted {
    let Json(body) = body?;
    let LinkBody { file, yaml, request, beside, accept } = body;
    check_accepted(Some(GatedCommand::Link), &accept)?;
    let request = accept.into_iter().fold(caller.sign(&request), Request::allowing);
    accepted(shared.service.link_beside(&file, &yaml, &beside, &request).await)
}

/// `POST /v1/families/{family}/migrate`.
pub async fn migrate(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    Extension(caller): Extension<Caller>,
    body: Result<Json<Object<MigrateBody>>, JsonRejection>,
) -> Accepted {
    let Json(Object(body)) = body?;
    let request = caller.sign(&body.request);
    let reject = |problem: &str, fix: &str| {
        Err(Refusal::caller(StatusCode::BAD_REQUEST, problem.to_owned(), fix.to_owned()))
    };
    if !request.risks().is_empty() {
        return reject("a migration accepts no override", "move that group with `cutover`");
    }
    check_accepted(request.dry_run.then_some(GatedCommand::Link), &body.accept)?;
    let request = body.accept.iter().cloned().fold(request, Request::allowing);
    if body.plans.is_empty() {
        known(&shared, &family)?;
    } else if !request.dry_run {
        return reject(
            "only a dry run takes `plans`",
            "link the plans first, and remove `plans` from the request",
        );
    }
    accepted(Box::pin(shared.service.migrate(&family, &body, &request)).await)
}

/// `POST /v1/families/{family}/cutover`.
pub async fn cutover(verb_request: CommandRequest) -> Accepted {
    moved(MoveKind::Cutover, verb_request).await
}

/// `POST /v1/families/{family}/rollback`.
pub async fn rollback(verb_request: CommandRequest) -> Accepted {
    if !verb_request.body.target_lost {
        return moved(MoveKind::Rollback, verb_request).await;
    }
    let CommandRequest { shared, family, body, request } = verb_request;
    let left =
        shared.service.leave_lost_target(&family, body.group.as_deref(), body.target_is_stopped, &request);
    accepted(left.await)
}

async fn moved(verb: MoveKind, verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, body, mut request } = verb_request;
    if body.producers {
        let direct = Direct {
            accept: request.allows(Risk::DirectWriters),
            deny: body.deny_direct,
            ..Direct::default()
        };
        return accepted(shared.service.move_producers(verb, &family, direct, &request).await);
    }
    request.partitions = body.partitions.map(|count| i32::try_from(count).unwrap_or(i32::MAX));
    accepted(shared.service.move_groups(verb, &family, body.group.as_deref(), &request).await)
}

/// `POST /v1/families/{family}/pause`.
pub async fn pause(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, request, .. } = verb_request;
    accepted(shared.service.pause(&family, &request).await)
}

/// `POST /v1/families/{family}/resume`.
pub async fn resume(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, request, .. } = verb_request;
    let accept_loss =
        request.allowed_values(Risk::Loss).iter().map(|text| partition(text)).collect::<Result<_, _>>()?;
    accepted(shared.service.resume(&family, accept_loss, &request).await)
}

/// `POST /v1/families/{family}/cancel`.
pub async fn cancel(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, request, .. } = verb_request;
    accepted(shared.service.cancel(&family, &request).await)
}

/// `POST /v1/families/{family}/complete`.
pub async fn complete(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, body, request } = verb_request;
    if body.whole_family && body.group.is_none() {
        return accepted(shared.service.complete_family(&family, &request).await);
    }
    let group = one_group(&body)?;
    accepted(shared.service.complete(&family, group, &request).await)
}

/// `POST /v1/families/{family}/diff`.
pub async fn diff(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, body, request } = verb_request;
    accepted(shared.service.diff(&family, body.anew, &request).await)
}

/// `GET /v1/families/{family}/translate?topic&partition&offset&reverse`.
pub async fn translate(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
    query: Result<Query<TranslateQuery>, QueryRejection>,
) -> Result<Json<Translated>, Refusal> {
    let Query(query) = query?;
    let running = running(&shared, &family)?;
    let side = if query.reverse { Side::Target } else { Side::Source };
    let id = TopicPartition::new(&query.topic, query.partition);
    // A partition that is not mirrored is a mistake of the caller, an offset without counterpart is an
    // answer.
    running.link.translator.held(&id)?;
    let found = running.link.translator.position(side, &id, query.offset);
    Ok(Json(Translated {
        family,
        topic: query.topic,
        partition: query.partition,
        side,
        offset: query.offset,
        translated: found.as_ref().ok().copied(),
        because: found.err().map(|untranslatable| untranslatable.reason),
    }))
}

/// `GET /v1/families/{family}/fences`: what the journal says, and which fences the source has.
pub async fn fences(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<Fences>, Refusal> {
    let running = running(&shared, &family)?;
    let fences = running.movers.values().map(|mover| fence_of(&running, mover));
    Ok(Json(Fences { family, fences: join_all(fences).await }))
}

async fn fence_of(running: &Running, mover: &Mover) -> FenceSeen {
    let record = mover.record();
    let mut alarms: Vec<String> = mover.alarms().iter().map(|alarm| alarm.sentence()).collect();
    let at_source = match running.at_source(&record).describe_group().await {
        Ok(seen) => seen.fence.map(|member| member.member_id),
        Err(error) => {
            alarms.push(format!("cannot describe the group on the source cluster: {error}"));
            None
        }
    };
    // The state as the journal spells it.
    let state = serde_json::to_value(record.state).ok();
    let held = record.fence.as_ref().filter(|hold| !hold.instance_id.is_empty());
    FenceSeen {
        group: record.group.clone(),
        state: state.as_ref().and_then(|state| state.as_str()).unwrap_or_default().to_owned(),
        instance_id: held.map_or_else(|| record.fence_instance_id(), |held| held.instance_id.clone()),
        held: record.fence.clone(),
        at_source,
        alarms,
    }
}

/// `GET /v1/families/{family}/strays`: what others wrote to the source directly.
pub async fn strays(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<StraysSeen>, Refusal> {
    if let Some(watch) = shared.service.source_watches.for_direct_writes(&family)? {
        return Ok(Json(Box::pin(watch.list()).await?));
    }
    let running = running(&shared, &family)?;
    let shortened = running.link.shortened_partitions();
    let mut strays = running.link.mirror.strays().await?;
    strays.retain(|it| !shortened.iter().any(|id| (&id.topic, id.partition) == (&it.topic, it.partition)));
    let shortened_partitions = shortened.iter().map(ToString::to_string).collect();
    let quiet_remaining_ms = Box::pin(running.producers.remaining_quiet_ms()).await;
    let recomputed = running.link.uncopied_tails().into_iter().filter(|it| it.tail.recomputed_by.is_some());
    let mut recomputed_topics = Vec::from_iter(recomputed.map(|it| it.id.topic));
    recomputed_topics.dedup();
    Ok(Json(StraysSeen { family, strays, recomputed_topics, shortened_partitions, quiet_remaining_ms }))
}

/// `POST /v1/families/{family}/strays/copy`.
pub async fn copy_strays(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, request, .. } = verb_request;
    accepted(shared.service.copy_strays(&family, &request).await)
}

/// `GET /v1/families/{family}/recovery`: also of a family that does not run, since a cluster is gone.
pub async fn recovery(
    State(shared): State<HandlerState>,
    Path(family): Path<String>,
) -> Result<Json<Recovery>, Refusal> {
    let recovery_sheets = shared.service.recovery_sheets(&family)?;
    Ok(Json(Recovery { family, recovery_sheets }))
}

/// `POST /v1/families/{family}/fences/release`.
pub async fn release_fence(verb_request: CommandRequest) -> Accepted {
    let CommandRequest { shared, family, body, request } = verb_request;
    if body.group.is_none() {
        if let Some(operation) = shared.service.release_watch(&family, None, &request) {
            return accepted(Ok(operation));
        }
        running(&shared, &family)?;
    }
    accepted(shared.service.release_fence(&family, one_group(&body)?, &request).await)
}

/// The group that must be named.
fn one_group(body: &CommandBody) -> Result<&str, Refusal> {
    let unnamed = || {
        Refusal::caller(
            StatusCode::BAD_REQUEST,
            "the request specifies no group",
            "set `group`; to complete a whole family, set `whole_family`",
        )
    };
    body.group.as_deref().ok_or_else(unnamed)
}

/// The running family, or 404 when no plan of this name is linked.
pub fn running(shared: &HandlerState, family: &str) -> Result<Arc<Running>, Refusal> {
    shared.service.family(family).map_err(|error| unknown(shared, family, error))
}

/// 404 for a family that was never linked. For any other, the verb itself says what is wrong.
pub(super) fn known(shared: &HandlerState, family: &str) -> Result<(), Refusal> {
    if shared.service.was_linked(family) { Ok(()) } else { running(shared, family).map(drop) }
}

/// A refusal about a family that was never linked is a 404.
pub fn unknown(shared: &HandlerState, family: &str, error: LinkerError) -> Refusal {
    match error {
        LinkerError::Refused { problem, fix, .. } if !shared.service.was_linked(family) => {
            Refusal::caller(StatusCode::NOT_FOUND, problem, fix)
        }
        error => error.into(),
    }
}

fn partition(text: &str) -> Result<TopicPartition, Refusal> {
    let parts = text.rsplit_once('-').and_then(|(topic, index)| Some((topic, i32::from_str(index).ok()?)));
    let Some((topic, index)) = parts else {
        let fix = "use the form that `towpath status` prints, for example views-0";
        return Err(Refusal::caller(
            StatusCode::BAD_REQUEST,
            format!("{text} is not of the form TOPIC-PARTITION"),
            fix,
        ));
    };
    Ok(TopicPartition::new(topic, index))
}

pub(super) fn accepted(operation: Result<Arc<Operation>, LinkerError>) -> Accepted {
    Ok((StatusCode::ACCEPTED, Json(operation?.view())))
}
