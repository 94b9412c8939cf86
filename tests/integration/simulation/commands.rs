//! The commands that the operator sends to the active service, and the status that the operator reads.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use towpath_api::{
    FamilyStatus, MigrateBody, OperationState, OperationView, Request, ServiceStatus, WHEN_READY_DEFAULT_MS,
    exit,
};
use towpath_linker::producers::Direct;
use towpath_linker::service::{self, Service};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, FixAction, FixCommand};
use towpath_plans::evidence::Actor;
use towpath_plans::gates::Risk;
use towpath_plans::migration::Until;
use towpath_plans::transition::MoveKind;

use crate::daemons::call;
use crate::estate::{ESTATE, FAMILY, Kind, Target, plan_file};
use crate::history::note;
use crate::ledger::LEDGER;
use crate::world::{now, sleep, within};

#[derive(Clone, Copy, Debug)]
pub enum Command {
    Link,
    Move { verb: MoveKind, group: &'static str, partitions: Option<i32> },
    MoveProducers(MoveKind),
    RollbackWithoutTarget,
    FailOver,
    CopyStrays,
    Migrate,
    MigrateUntil(Until),
    Pause,
    Resume,
    Diff,
}

pub struct Failure {
    /// `None` if the service has rejected the request, or is down.
    pub exit_code: Option<u8>,
    pub problem: String,
}

type Begun = Result<Arc<Operation>, LinkerError>;

impl Command {
    async fn begin(self, family: &str, service: &Arc<Service>) -> Begun {
        let mut request = operator_request();
        match self {
            Command::Link => link(service, family, &request).await,
            Command::Move { verb, group, partitions } => {
                request.partitions = partitions;
                // The fence hides the instances that keep trying to join on the source.
                if verb == MoveKind::Rollback
                    && ESTATE.groups.iter().any(|it| it.name == group && it.kind == Kind::Fenced)
                {
                    request = request.allowing(Risk::MembersReady);
                }
                service.move_groups(verb, family, Some(group), &request).await
            }
            Command::MoveProducers(verb) => {
                // The operator has redeployed the only producer, and does not wait for the quiet period.
                let accept = ESTATE.target == Target::Bundled && verb == MoveKind::Cutover;
                if accept {
                    request = request.allowing(Risk::DirectWriters);
                }
                service.move_producers(verb, family, Direct { accept, ..Direct::default() }, &request).await
            }
            Command::RollbackWithoutTarget => service.leave_lost_target(family, None, true, &request).await,
            Command::FailOver => {
                let request = request.allowing(Risk::SourceLost).allowing(Risk::ExactlyOnce);
                service.move_groups(MoveKind::Cutover, family, None, &request).await
            }
            Command::CopyStrays => service.copy_strays(family, &request).await,
            Command::Migrate => service.migrate(family, &MigrateBody::default(), &request).await,
            Command::MigrateUntil(until) => {
                let body = MigrateBody { until: Some(until), ..MigrateBody::default() };
                service.migrate(family, &body, &request).await
            }
            Command::Pause => service.pause(family, &request).await,
            Command::Resume => service.resume(family, Vec::new(), &request).await,
            Command::Diff => service.diff(family, true, &request).await,
        }
    }

    /// Returns the operation if it has succeeded. A migration is detached.
    pub async fn run(self) -> Option<OperationView> {
        self.try_in(FAMILY).await.ok()
    }

    pub async fn try_in(self, family: &'static str) -> Result<OperationView, Failure> {
        let is_detached = matches!(self, Command::Migrate | Command::MigrateUntil(_));
        execute(format!("{self:?} in {family}"), is_detached, move |service| {
            async move { self.begin(family, &service).await }.boxed()
        })
        .await
    }

    pub async fn repeat_until_done(self) -> OperationView {
        self.repeat_in(FAMILY).await
    }

    pub async fn repeat_in(self, family: &'static str) -> OperationView {
        let deadline = now() + 90_000;
        loop {
            if let Ok(view) = self.try_in(family).await {
                return view;
            }
            assert!(now() < deadline, "{self:?} keeps failing");
            sleep(5_000).await;
        }
    }
}

/// Links the family's current plan.
async fn link(service: &Arc<Service>, family: &str, request: &Request) -> Begun {
    service.link(&plan_file(family), &ESTATE.plan(family), request).await
}

pub fn operator_request() -> Request {
    Request::by(Actor { name: "operator".into(), authenticated: false, role: "unauthenticated".into() })
}

/// Runs the command of a fix, with exactly its options.
pub async fn run_fix(command: FixCommand) -> Result<OperationView, Failure> {
    let description = format!("`{command}`");
    let is_detached = command.action == FixAction::ResumeMigration;
    execute(description, is_detached, move |service| begin_fix(command, operator_request(), service).boxed())
        .await
}

/// As [`run_fix`], but does not wait for an armed move.
pub async fn run_printed(command: FixCommand, dry_run: bool) -> Result<OperationView, Failure> {
    let description = format!("`{command}{}`", if dry_run { " --dry-run" } else { "" });
    let is_detached = command.action == FixAction::ResumeMigration || command.when_ready;
    let request = Request { dry_run, ..operator_request() };
    execute(description, is_detached, move |service| begin_fix(command, request, service).boxed()).await
}

pub async fn link_plan(family: &str, yaml: String) -> Result<OperationView, Failure> {
    let file = plan_file(family);
    execute(format!("`towpath link {file}`"), false, move |service| {
        async move { service.link(&file, &yaml, &operator_request()).await }.boxed()
    })
    .await
}

async fn begin_fix(command: FixCommand, mut request: Request, service: Arc<Service>) -> Begun {
    for acceptance in &command.accept {
        request = request.allowing(acceptance.clone());
    }
    request.when_ready_ms = command.when_ready.then_some(WHEN_READY_DEFAULT_MS);
    let (family, group) = (command.name.as_str(), command.group.as_deref());
    let direct = Direct { accept: request.allows(Risk::DirectWriters), ..Direct::default() };
    match command.action {
        FixAction::Cutover => service.move_groups(MoveKind::Cutover, family, group, &request).await,
        FixAction::Rollback => service.move_groups(MoveKind::Rollback, family, group, &request).await,
        FixAction::CutoverProducers => {
            service.move_producers(MoveKind::Cutover, family, direct, &request).await
        }
        FixAction::RollbackProducers => {
            service.move_producers(MoveKind::Rollback, family, direct, &request).await
        }
        FixAction::Resume => service.resume(family, Vec::new(), &request).await,
        FixAction::ResumeMigration => {
            let body = MigrateBody { paused: Some(false), ..MigrateBody::default() };
            service.migrate(family, &body, &request).await
        }
        FixAction::Cancel => service.cancel(family, &request).await,
        FixAction::Complete => service.complete_family(family, &request).await,
        FixAction::CopyDirectWrites => service.copy_strays(family, &request).await,
        FixAction::ReleaseFence => service.release_fence(family, group.unwrap_or_default(), &request).await,
        // The command names the family or its plan file.
        _ if command.to_string().starts_with("towpath link ") => {
            let owner = ESTATE.families().into_iter().find(|it| plan_file(it) == command.name);
            link(&service, owner.unwrap_or(family), &request).await
        }
        _ => panic!("the operator has no model for `{command}`"),
    }
}

/// Begins an operation in the active service, and waits for its end unless it is detached.
async fn execute(
    description: String,
    is_detached: bool,
    begin: impl FnOnce(Arc<Service>) -> BoxFuture<'static, Begun> + Send + 'static,
) -> Result<OperationView, Failure> {
    note(format_args!("runs {description}"));
    let running = call(move |service| {
        async move {
            let operation = begin(service).await.map_err(|error| error.one_line())?;
            Ok::<_, String>(if is_detached { operation.view() } else { operation.ended().await })
        }
        .boxed()
    });
    let ended = within(300_000, running).await.unwrap_or_else(|| panic!("{description} never ends"));
    let failure = match ended {
        Some(Ok(view)) if view.exit_code.is_none_or(|code| code == exit::DONE) => {
            note("the command has succeeded");
            return Ok(view);
        }
        Some(Ok(view)) => Failure {
            exit_code: view.exit_code,
            problem: view.problem.unwrap_or_default().replace('\n', "; "),
        },
        Some(Err(problem)) => Failure { exit_code: None, problem },
        None => Failure { exit_code: None, problem: "the service is down".to_owned() },
    };
    note(format_args!("the command has failed: {}", failure.problem));
    Err(failure)
}

/// `towpath abort` for every operation in progress.
pub async fn abort_all() {
    note("aborts the operations");
    call(|service| {
        for view in service.operations().views(Some(OperationState::Running)) {
            service.operations().get(&view.id).unwrap().abort("the operator has aborted it");
        }
        async {}.boxed()
    })
    .await;
}

pub async fn service_status() -> ServiceStatus {
    call(|service| async move { service::status(&service) }.boxed()).await.expect("the service is down")
}

pub async fn status() -> FamilyStatus {
    status_of(FAMILY).await
}

/// Waits until the family runs, unless it has ended.
pub async fn status_of(family: &str) -> FamilyStatus {
    let deadline = now() + 90_000;
    loop {
        let status = call(|service| async move { service::status(&service) }.boxed()).await;
        if let Some(status) = &status
            && let Some(found) = status.families.iter().chain(&status.ended).find(|it| it.family == family)
        {
            return found.clone();
        }
        assert!(now() < deadline, "the family does not start: {:?}", status.map(|it| it.starting));
        sleep(500).await;
    }
}

pub fn producers_side(status: &FamilyStatus) -> Side {
    status.producers.as_ref().map_or(Side::Source, |it| it.side)
}

pub fn is_at_rest(status: &FamilyStatus) -> bool {
    status.groups.iter().all(|it| it.record.state.is_at_rest())
        && status.producers.as_ref().is_none_or(|it| !it.is_moving)
}

/// What the status says about a family that makes no progress.
pub fn explain(status: &FamilyStatus) -> String {
    let mut groups = Vec::new();
    for group in &status.groups {
        let record = &group.record;
        groups.push(format!(
            "{} is {:?} (share: {:?}) with {} members on the source, and {} active and {} held on the target",
            record.group,
            record.state,
            record.share,
            group.source_members,
            group.target_members,
            group.held_members
        ));
    }
    let undelivered = LEDGER.lock().explain_undelivered();
    format!(
        "undelivered: {undelivered:?}; link of {}: {}; producers: {}; groups: {groups:?}; alarms: {}; next: {:?}; {:?}",
        status.family,
        status.link.state,
        producers_side(status),
        describe_alarms(&status.alarm_details),
        status.next,
        *ESTATE
    )
}

pub fn describe_alarms(alarms: &[Alarm]) -> String {
    let described: Vec<String> = alarms.iter().map(|alarm| format!("{:?}: {alarm}", alarm.kind)).collect();
    format!("{described:?}")
}
