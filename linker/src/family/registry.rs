//! Which linked families run, and why the others do not run yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use towpath_api::GroupStatus;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::text::{NOT_RUNNING_YET, named, second};
use towpath_plans::alarms::Alarm;
use towpath_plans::evidence::Actor;
use towpath_plans::model::near_miss;
use towpath_plans::transition::LinkState;

use super::Running;
use crate::tasks::Tasks;

/// Cheap to clone.
#[derive(Clone)]
pub struct Families {
    pub(super) journal: Journal,
    by_name: Arc<RwLock<BTreeMap<String, Family>>>,
}

/// A family that the journal says is linked.
enum Family {
    Running(Arc<Running>),
    Starting(Starting),
}

/// A family whose start is retried until it succeeds.
#[derive(Clone)]
pub struct Starting {
    /// Why it does not run yet.
    pub why: String,
    /// Cancels the attempts to start it.
    pub stop: CancellationToken,
    pub absence: AbsenceSeen,
}

/// What the service has last observed of a family that waits for its source after a failover.
#[derive(Clone, Default)]
pub struct AbsenceSeen {
    pub alarms: Vec<Alarm>,
    /// Empty if the target has not responded.
    pub groups: Vec<GroupStatus>,
}

impl Starting {
    pub fn cause_and_fix(&self) -> (&str, &str) {
        let fix = "wait, or resolve the error above; `towpath status` shows when the family runs";
        self.why.split_once("; fix: ").unwrap_or((&self.why, fix))
    }
}

impl Families {
    pub fn new(journal: Journal) -> Families {
        Families { journal, by_name: Arc::default() }
    }

    /// Whether the family is running or starting.
    pub fn contains(&self, name: &str) -> bool {
        self.by_name.read().contains_key(name)
    }

    /// The number of families that are running or starting.
    pub fn count(&self) -> usize {
        self.by_name.read().len()
    }

    pub fn start_attempt(&self, name: &str) -> Option<Starting> {
        self.by_name.read().get(name)?.starting()
    }

    pub fn set_running(&self, running: Arc<Running>) {
        let name = running.link.family().to_owned();
        self.replace(&name, Some(Family::Running(running)));
    }

    /// Returns the start attempt that `starting` replaces.
    pub fn set_starting(&self, name: &str, starting: Starting) -> Option<Starting> {
        self.replace(name, Some(Family::Starting(starting)))
    }

    /// Returns the family's start attempt, if the family was not running.
    pub fn remove(&self, name: &str) -> Option<Starting> {
        self.replace(name, None)
    }

    fn replace(&self, name: &str, family: Option<Family>) -> Option<Starting> {
        let before = match family {
            Some(family) => self.by_name.write().insert(name.to_owned(), family),
            None => self.by_name.write().remove(name),
        };
        self.journal.changes().announce(name);
        before?.starting()
    }

    /// As [`Families::get`], whose error about an unknown name visits every family.
    pub fn find(&self, name: &str) -> Option<Arc<Running>> {
        if self.contains(name) { self.get(name).ok() } else { None }
    }

    /// A running family.
    ///
    /// # Errors
    /// No plan of this name is linked, it could not be started yet, or another service has taken over.
    pub fn get(&self, name: &str) -> Result<Arc<Running>, LinkerError> {
        self.journal.check_ownership()?;
        let families = self.by_name.read();
        match families.get(name) {
            Some(Family::Running(running)) => Ok(running.clone()),
            Some(Family::Starting(starting)) => {
                let (cause, fix) = starting.cause_and_fix();
                Err(LinkerError::refused(format!("family {name} {NOT_RUNNING_YET}: {cause}"), fix))
            }
            None if let Some(sentence) = self.completed(name) => Err(LinkerError::refused(
                sentence,
                format!(
                    "`towpath status {name}` shows what is left to do, and `towpath evidence list {name}` shows its history"
                ),
            )),
            None if self.was_linked(name) => Err(LinkerError::refused(
                format!("family {name} is no longer linked"),
                format!("link its plan to mirror it again; `towpath evidence list {name}` shows its history"),
            )),
            None => {
                let linked: Vec<&str> = families.keys().map(String::as_str).collect();
                let linked = if linked.is_empty() { "none".to_owned() } else { named(&linked) };
                // Ended families too: their evidence can still be read.
                let near = self.journal.with(|recorded| {
                    let known: Vec<&str> = recorded.families.keys().map(String::as_str).collect();
                    near_miss(name, &known).map(str::to_owned)
                });
                let owner = families.iter().find(|(_, family)| match family {
                    Family::Running(running) => running.movers.contains_key(name),
                    Family::Starting(_) => false,
                });
                Err(LinkerError::refused(
                    format!("family {name} is not linked (linked families: {linked})"),
                    match (owner, near) {
                        (Some((family, _)), _) => {
                            format!("{name} is a consumer group; specify its family, {family}")
                        }
                        (None, Some(near)) => format!("did you mean {near}?"),
                        (None, None) => "link its plan first: `towpath link FILE`".into(),
                    },
                ))
            }
        }
    }

    /// Marks the family as starting, and stops earlier attempts to start it. The returned token stops the
    /// next attempts, and is cancelled when `tasks` stop.
    pub(crate) fn mark_starting(&self, name: &str, why: &str, tasks: &Tasks) -> CancellationToken {
        let stop = tasks.stop().child_token();
        let starting = Starting { why: why.into(), stop: stop.clone(), absence: AbsenceSeen::default() };
        if let Some(before) = self.set_starting(name, starting) {
            before.stop.cancel();
        }
        stop
    }

    /// Whether the family still runs under the same plan as `running`.
    pub fn is_current(&self, running: &Arc<Running>) -> bool {
        self.find(running.link.family()).is_some_and(|now| Arc::ptr_eq(&now, running))
    }

    /// A command calls this after it has waited for the family's lock.
    pub fn check_current(&self, running: &Arc<Running>) -> Result<(), LinkerError> {
        if self.is_current(running) {
            return Ok(());
        }
        let problem = format!("family {} was changed concurrently", running.link.family());
        Err(LinkerError::refused(problem, "check `towpath status`, then retry"))
    }

    /// Every running family, by name.
    pub fn running(&self) -> Vec<Arc<Running>> {
        let families = self.by_name.read();
        let running = families.values().filter_map(|family| match family {
            Family::Running(running) => Some(running.clone()),
            Family::Starting(_) => None,
        });
        running.collect()
    }

    /// Families that are linked and do not run yet, with the reason.
    pub fn starting(&self) -> BTreeMap<String, String> {
        let families = self.by_name.read();
        let starting = families.iter().filter_map(|(name, family)| match family {
            Family::Starting(starting) => Some((name.clone(), starting.why.clone())),
            Family::Running(_) => None,
        });
        starting.collect()
    }

    /// Whether the journal knows the family, whatever has become of it.
    pub fn was_linked(&self, family: &str) -> bool {
        self.journal.with(|recorded| recorded.families.contains_key(family))
    }

    pub fn record_of(&self, family: &str) -> Result<FamilyRecord, LinkerError> {
        let record = self.journal.with(|recorded| recorded.families.get(family).cloned());
        record.ok_or_else(|| LinkerError::Bug(format!("the journal has no family {family}")))
    }

    /// A sentence that says when and by whom the family was completed; `None` if it was not.
    pub fn completed(&self, family: &str) -> Option<String> {
        self.journal.with(|recorded| {
            let record =
                recorded.families.get(family).filter(|record| record.link.state == LinkState::Completed)?;
            let ended = record.producers.as_ref()?;
            let (at, actor) = (second(ended.since_ms), Actor::display_name(&ended.actor));
            let target = &record.linked.plan.target;
            Some(format!("family {family} was completed at {at} by {actor}: it is permanently on {target}"))
        })
    }
}

impl Family {
    fn starting(&self) -> Option<Starting> {
        match self {
            Family::Starting(starting) => Some(starting.clone()),
            Family::Running(_) => None,
        }
    }
}
