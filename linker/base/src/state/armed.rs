//! The journal's record of a cutover or rollback that waits until its groups are ready (`--when-ready`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use towpath_api::{ArmedSeen, Request};
use towpath_plans::evidence::Actor;
use towpath_plans::transition::{GroupMove, GroupState, MoveKind, ProducersMove, ProducersState};
use towpath_plans::{OperationKind, Plan};

use super::{Migration, Recorded};
use crate::error::LinkerError;
use crate::operation::Scope;

/// An armed move. Replaying the groups' own entries updates it, so no crash can make it move a group twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Armed {
    /// The ID of its operation, in every service that resumes it.
    pub id: String,
    pub family: String,
    pub verb: MoveKind,
    pub scope: Scope,
    pub request: Request,
    pub accept_direct: bool,
    pub deny_direct: bool,
    /// In milliseconds since the epoch.
    pub armed_ms: i64,
    /// The groups that have not reached the destination yet, by this command or by another.
    pub pending: BTreeSet<String>,
    /// The other groups of its scope.
    pub arrived: BTreeSet<String>,
    /// Why it must not move any more groups: a person has since decided otherwise.
    pub overruled: Option<String>,
    /// Present for `towpath migrate`, which is an armed cutover of everything in the family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
}

impl Armed {
    /// The command that armed it.
    pub fn command(&self) -> OperationKind {
        if self.migration.is_some() { OperationKind::Migrate } else { self.verb.into() }
    }

    /// A migration includes the groups that a new plan adds.
    pub fn observe_plan(&mut self, plan: &Plan) {
        if self.migration.is_some() {
            let groups = plan.groups.iter().map(|group| group.name.clone());
            self.pending = groups.filter(|name| !self.arrived.contains(name)).collect();
        }
    }

    pub fn observe_producers(&mut self, record: &ProducersMove) {
        let opposite = match self.verb {
            MoveKind::Cutover => ProducersState::ToSource,
            MoveKind::Rollback => ProducersState::ToTarget,
        };
        if self.scope == Scope::Producers && record.state == opposite {
            self.overruled = Some("the producers were moved in the other direction".into());
        }
    }

    /// No move begins after this time, in milliseconds since the epoch.
    pub fn expires_ms(&self) -> i64 {
        self.armed_ms.saturating_add_unsigned(self.request.when_ready_ms.unwrap_or(0))
    }

    /// `None` unless the move waits for this group.
    pub fn status_of(&self, record: &GroupMove) -> Option<ArmedSeen> {
        (self.migration.is_none() && self.family == record.family && self.pending.contains(&record.group))
            .then(|| ArmedSeen {
                operation: self.id.clone(),
                verb: self.verb.to_string(),
                actor: self.request.actor.name.clone(),
                expires_ms: self.expires_ms(),
            })
    }

    /// Applies the new state of one of the family's groups.
    pub fn observe(&mut self, record: &GroupMove) {
        let group = &record.group;
        let has_arrived = match self.verb {
            MoveKind::Cutover => record.is_moved(None) || record.state == GroupState::Completed,
            MoveKind::Rollback => matches!(record.state, GroupState::OnSource | GroupState::SourceOnly),
        };
        if has_arrived {
            self.arrived.extend(self.pending.take(group));
        } else if record.state == GroupState::Completed {
            if self.pending.contains(group) {
                self.overruled = Some(format!("group {group} was completed"));
            }
        } else if record.state == GroupState::SourceOnly {
            self.overruled = Some(format!("group {group} was rolled back with --target-lost"));
        } else if self.migration.is_some() {
            // A migration outlasts a rollback, and waits until a person has cut the group over again.
            self.pending.extend(self.arrived.take(group));
        } else if (self.arrived.contains(group) && record.state == self.verb.origin_state())
            // A pending group can move the other way if a part of it is on each side.
            || (self.pending.contains(group) && record.state == GroupState::Verifying && record.verb != Some(self.verb))
        {
            self.overruled = Some(format!("group {group} was moved in the other direction"));
        }
    }
}

impl Recorded {
    /// A completion cannot be undone, so it never overrules the person who has armed a rollback.
    ///
    /// # Errors
    /// A rollback is armed in the family, or in a family whose groups consume its topics.
    pub fn check_no_rollback_armed(&self, family: &str) -> Result<(), LinkerError> {
        let Some(own) = self.families.get(family) else { return Ok(()) };
        let dependents =
            self.possible_readers(&own.linked.plan).map(|record| &record.linked).filter(|other| {
                let is_carried =
                    |topic: &String| own.carries(topic, &other.source_cluster_id, &other.target_cluster_id);
                other.plan.family == family || other.plan.uses.iter().any(is_carried)
            });
        let mut armed = dependents.flat_map(|linked| self.armed_in(&linked.plan.family));
        let Some(rollback) = armed.find(|it| it.verb == MoveKind::Rollback && it.overruled.is_none()) else {
            return Ok(());
        };
        let actor = Actor::display_name(&rollback.request.actor.name);
        let mut problem = format!("{actor} has armed a rollback of {}", rollback.family);
        if !rollback.request.reason.is_empty() {
            problem += &format!(" with the reason {:?}", rollback.request.reason);
        }
        Err(LinkerError::refused(
            problem,
            format!("ask {actor}; if the rollback is no longer needed, run `towpath abort {}`", rollback.id),
        ))
    }
}
