//! The commands that users have begun in the console. A real command can start only from the review of its
//! dry run.

use std::collections::VecDeque;

use parking_lot::Mutex;
use towpath_api::{OperationView, exit};
use towpath_linker::http::guard::Caller;
use towpath_plans::transition::GroupState;

use crate::command::Command;
use crate::visit::Visit;

pub const FORGOTTEN: &str = "The service no longer has this dry run. Repeat it.";
const KEPT_MAX: usize = 400;
/// The real command evaluates its gates again. This limit is for the person, who decides by what the dry run
/// has shown.
const VALID_MS: i64 = 10 * 60_000;

#[derive(Clone)]
pub struct Review {
    pub operation: String,
    pub command: Command,
    pub caller: Caller,
    /// See [`situation`].
    situation: Option<blake3::Hash>,
    /// Whether the real command has been started from this dry run.
    pub is_used: bool,
}

impl Review {
    /// Why the visitor cannot continue from this operation. It can also be a real command that failed,
    /// because some checks run only then.
    pub fn obstacle(&self, visit: &Visit, dry_run: &OperationView) -> Option<String> {
        let reason = match dry_run.ended_ms {
            None => "The dry run has not ended.",
            _ if self.caller != visit.caller => "Another user ran this dry run. Run your own.",
            _ if self.is_used => "The command has already been started from this dry run.",
            Some(ended_ms) if visit.now_ms - ended_ms > VALID_MS => {
                "The dry run is more than 10 minutes old. Repeat it."
            }
            _ => return None,
        };
        Some(reason.to_owned())
    }

    /// Why the visitor cannot run the real command.
    pub fn obstacle_to_run(&self, visit: &Visit, dry_run: &OperationView) -> Option<String> {
        let blocked = || {
            (!dry_run.request.dry_run || dry_run.exit_code != Some(exit::DONE))
                .then(|| "The dry run did not pass.".to_owned())
        };
        let changed = || {
            let reason = "The plan has changed, or something has moved, since this dry run. Repeat it.";
            (self.situation != situation(visit, &self.command)).then(|| reason.to_owned())
        };
        self.obstacle(visit, dry_run).or_else(blocked).or_else(changed)
    }
}

/// A digest of what decides which clients a command moves: the plan, and where the affected groups and the
/// producers are. The real command must not move what its dry run has not shown.
fn situation(visit: &Visit, command: &Command) -> Option<blake3::Hash> {
    visit.service().journal().with(|recorded| {
        let record = recorded.families.get(&command.family)?;
        let affected =
            record.groups.values().filter(|it| command.group.as_ref().is_none_or(|group| *group == it.group));
        let away = affected.filter(|it| it.state != GroupState::OnSource);
        let groups: Vec<_> = away.map(|it| (&it.group, it.state, it.share)).collect();
        let producers = record.producers.as_ref().map(|it| it.side());
        Some(blake3::hash(format!("{} {groups:?} {producers:?}", record.linked.plan_hash).as_bytes()))
    })
}

#[derive(Default)]
pub struct Reviews(Mutex<VecDeque<Review>>);

impl Reviews {
    /// Keeps the command that has begun this operation.
    pub fn add(&self, visit: &Visit, begun: &OperationView, command: Command) {
        let command = Command { family: begun.family.clone(), ..command };
        let review = Review {
            operation: begun.id.clone(),
            situation: situation(visit, &command),
            command,
            caller: visit.caller.clone(),
            is_used: false,
        };
        let mut all = self.0.lock();
        all.push_front(review);
        all.truncate(KEPT_MAX);
    }

    pub fn get(&self, operation: &str) -> Option<Review> {
        self.0.lock().iter().find(|review| review.operation == operation).cloned()
    }

    /// Returns true only once, so that a double click starts one operation.
    pub fn claim(&self, operation: &str) -> bool {
        let mut all = self.0.lock();
        let review = all.iter_mut().find(|review| review.operation == operation);
        review.is_some_and(|review| !std::mem::replace(&mut review.is_used, true))
    }
}
