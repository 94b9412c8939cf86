//! The commands that the operator sends to the active service, and the status that the operator reads.

use std::sync::Arc;

use futures::FutureExt;
use towpath_api::{FamilyStatus, MigrateBody, OperationState, OperationView, Request, exit};
use towpath_linker::producers::Direct;
use towpath_linker::service::{self, Service};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::evidence::Actor;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;

use crate::daemons::call;
use crate::estate::{ESTATE, FAMILY, Target};
use crate::history::note;
use crate::world::{now, sleep, within};

#[derive(Clone, Copy, Debug)]
pub enum Command {
    Link,
    Move {
        verb: MoveKind,
        group: &'static str,
        partitions: Option<i32>,
    },
    MoveProducers(MoveKind),
    RollbackWithoutTarget,
    Migrate,
    /// `migrate --resume`, which acknowledges the alarms about past events.
    ResumeMigration,
    Pause,
    Resume,
    Diff,
}

impl Command {
    async fn begin(self, service: &Arc<Service>) -> Result<Arc<Operation>, LinkerError> {
        let mut request = Request::by(Actor {
            name: "operator".into(),
            authenticated: false,
            role: "unauthenticated".into(),
        });
        match self {
            Command::Link => service.link("plan.yaml", &ESTATE.plan(), &request).await,
            Command::Move { verb, group, partitions } => {
                request.partitions = partitions;
                service.move_groups(verb, FAMILY, Some(group), &request).await
            }
            Command::MoveProducers(verb) => {
                // The operator has redeployed the only producer, and does not wait for the quiet period.
                let accept = ESTATE.target == Target::Bundled && verb == MoveKind::Cutover;
                if accept {
                    request = request.allowing(Risk::DirectWriters);
                }
                service.move_producers(verb, FAMILY, Direct { accept, ..Direct::default() }, &request).await
            }
            Command::RollbackWithoutTarget => service.leave_lost_target(FAMILY, None, true, &request).await,
            Command::Migrate => service.migrate(FAMILY, &MigrateBody::default(), &request).await,
            Command::ResumeMigration => {
                service
                    .migrate(FAMILY, &MigrateBody { paused: Some(false), ..MigrateBody::default() }, &request)
                    .await
            }
            Command::Pause => service.pause(FAMILY, &request).await,
            Command::Resume => service.resume(FAMILY, Vec::new(), &request).await,
            Command::Diff => service.diff(FAMILY, true, &request).await,
        }
    }

    /// Returns the operation if it has succeeded. A migration is detached.
    pub async fn run(self) -> Option<OperationView> {
        note(format_args!("runs {self:?}"));
        let is_detached = matches!(self, Command::Migrate | Command::ResumeMigration);
        let running = call(move |service| {
            async move {
                let operation = self.begin(&service).await.map_err(|error| error.one_line())?;
                Ok::<_, String>(if is_detached { operation.view() } else { operation.ended().await })
            }
            .boxed()
        });
        let ended = within(300_000, running).await.unwrap_or_else(|| panic!("{self:?} never ends"));
        let problem = match ended {
            Some(Ok(view)) if view.exit_code.is_none_or(|code| code == exit::DONE) => {
                note("the command has succeeded");
                return Some(view);
            }
            Some(Ok(view)) => view.problem.unwrap_or_default().replace('\n', "; "),
            Some(Err(problem)) => problem,
            None => "the service is down".to_owned(),
        };
        note(format_args!("the command has failed: {problem}"));
        None
    }

    pub async fn repeat_until_done(self) -> OperationView {
        let deadline = now() + 90_000;
        loop {
            if let Some(view) = self.run().await {
                return view;
            }
            assert!(now() < deadline, "{self:?} keeps failing");
            sleep(5_000).await;
        }
    }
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

/// Waits until the family runs.
pub async fn status() -> FamilyStatus {
    let deadline = now() + 90_000;
    loop {
        let mut status = call(|service| async move { service::status(&service) }.boxed()).await;
        if let Some(family) = status.as_mut().and_then(|it| it.families.pop()) {
            return family;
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
    let groups: Vec<_> = status.groups.iter().map(|it| (it.record.state, &it.alarms)).collect();
    let waits = status.next.as_ref().map(|it| &it.waiting_for);
    format!("groups: {groups:?}; alarms: {:?}; waiting for: {waits:?}", status.alarms)
}
