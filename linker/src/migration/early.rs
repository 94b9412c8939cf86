//! Cuts the producers over before their turn, in two cases. A redeployed producer already writes to a Kafka target
//! ([`crate::producers::early`]), and the groups on the source would lack its records until their own moves. Or
//! all instances of an application that moves with the producers already wait on the target.
//!
//! The groups do not wait for this cutover, because its gates may never pass.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::Side;
use towpath_linker_base::operation::Scope;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::state::Part;
use towpath_plans::migration::Until;
use towpath_plans::transition::MoveKind;

use super::ArmedMove;
use super::groups::ArmedGroups;
use crate::family::Running;
use crate::moves::Mover;
use crate::producers::early::{has_early_output, has_early_writes};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Running {
    pub(super) fn needs_producers_early(&self) -> bool {
        self.link.mirror.origin() == Side::Source
            && (has_early_output(&self.link) || self.has_stopped_application() || self.has_stopped_reader())
    }

    /// Even one early write can block the cutover of a group, through the gate `positions`.
    fn has_stopped_reader(&self) -> bool {
        let is_stopped = |mover: &Arc<Mover>| mover.has_stopped_alarm(MoveKind::Cutover);
        has_early_writes(&self.link) && self.movers.values().any(is_stopped)
    }

    /// The groups that an early cutover waits for. On a Kafka target, every group can follow later.
    pub(super) fn awaited_writers(&self) -> BTreeSet<String> {
        if self.link.mirror.features.forwards_producers || Safeguard::WriterMovesAlone.is_off() {
            self.writers()
        } else {
            BTreeSet::new()
        }
    }
}

impl ArmedMove {
    /// Moves the groups of a stage, and beside them the producers if that cannot wait.
    pub(super) async fn run_group_stage(&self, running: &Arc<Running>, scope: Scope, groups: Vec<String>) {
        let stage_ended = CancellationToken::new();
        let names = BTreeSet::from_iter(groups);
        // The stage of the producers would only compete with an early cutover that waits for the same groups.
        let is_redundant =
            scope == Scope::Producers && names.is_subset(&running.awaited_writers()) && !names.is_empty();
        let moving = async {
            ArmedGroups::new(self, running.clone(), scope).run(&names).await;
            stage_ended.cancel();
        };
        let early = async {
            if !is_redundant {
                self.cut_over_early(running, &stage_ended).await;
            }
        };
        tokio::join!(Box::pin(moving), Box::pin(early));
    }

    async fn cut_over_early(&self, running: &Arc<Running>, stage_ended: &CancellationToken) {
        let link = &running.link;
        let may_move_producers = || self.options().is_some_and(|options| options.until == Until::Producers);
        while !(running.needs_producers_early() && may_move_producers()) {
            if stage_ended
                .run_until_cancelled(link.schedule.next(PollKind::Memory, POLL_INTERVAL))
                .await
                .is_none()
            {
                return;
            }
        }
        let reason =
            if has_early_writes(link) { "a producer already writes to" } else { "an application waits on" };
        self.operation.step(None, format!("{reason} {}, so the producers move early", link.target.name));
        ArmedGroups::early_producers(self, running.clone(), stage_ended.clone())
            .run(&running.awaited_writers())
            .await;
    }

    /// Whether an early cutover may begin now. Applications wait for it, so neither the window nor the rollback
    /// of a group delays it.
    pub(super) fn may_cut_over_early(&self, running: &Running) -> bool {
        let was_rolled_back = self
            .migrations
            .journal
            .with(|recorded| recorded.rolled_back_in(&self.armed.family).contains(&Part::Producers));
        !was_rolled_back && self.may_follow(running) && self.are_alarms_clear(running)
    }
}
