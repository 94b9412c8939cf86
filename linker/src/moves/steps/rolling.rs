//! The steps that differ for a group with forwarded members.
//!
//! If all members are forwarded, the bundled broker *adopts* them in the cutover: they keep their generation
//! and their partitions. The states and the journal are those of any cutover, so a crash needs no recovery of
//! its own. If the adoption does not happen after the members were removed from the source, they rejoin like
//! evicted members.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::failpoint;
use towpath_linker_groups::holder::{Removed, opaque_assignor};
use towpath_linker_groups::members::Members;
use towpath_linker_groups::route::{forwarded, is_forwarded};
use towpath_plans::evidence::Body;
use towpath_plans::model::format_count;
use towpath_plans::transition::{FenceHold, GroupMove, GroupState, MoveKind};
use towpath_wire::client::admin::{GroupMember, GroupType};
use towpath_wire::private::LinkGroupState;

use super::drain::Drain;
use super::fence::SourceFenced;
use super::preflight::Preflight;
use crate::moves::group::LinkedGroup;
use crate::moves::group::owning_links::Ends;
use crate::moves::run::{Run, StepError};

/// How long the release of the source waits for the joins of forwarded members. A later join causes a second
/// rebalance.
const JOINED_WITHIN: Duration = Duration::from_millis(1_500);
const JOIN_POLL: Duration = Duration::from_millis(10);

impl LinkedGroup {
    /// Freezes the members, and replaces them with the holder on the source. `None`: the group needs an
    /// ordinary stop.
    ///
    /// `frozen` receives the members that are removed from the source while they consume, even if this step
    /// fails.
    pub(super) async fn fence_for_adoption(
        &self,
        run: &mut Run,
        record: &GroupMove,
        preflight: &Preflight,
        frozen: &mut Vec<GroupMember>,
    ) -> Result<Option<SourceFenced>, StepError> {
        let (seen, state) = tokio::try_join!(self.source.describe_group(), self.target.describe())?;
        if forwarded(&state).is_empty() {
            return Ok(None);
        }
        if let Some(reason) = self.adoption_obstacle(&seen, &state) {
            run.step(format!("the cutover needs a rebalance: {reason}"));
            return Ok(None);
        }
        // The members already consume from the target, so their commits need not wait for the comparison.
        let LinkedGroup { link, target, group, topics, .. } = self;
        let drain = Drain { link, target, group, topics, outputs: Ends::new() };
        let interrupted = run.interrupted(record.state);
        let compared = tokio::time::timeout(
            target.pause_limit.duration(),
            drain.finish(run, record, preflight.topics()),
        );
        self.until(interrupted, Box::pin(compared)).await?.map_err(|_| {
            LinkerError::refused(
                "the mirror and the diff did not catch up within pause_max",
                "retry, or raise pause_max",
            )
        })??;
        let bounds = self.bounds_before_fence(record, preflight).await?;
        run.pause.begin();
        let replacing = Box::pin(self.freeze_and_replace(run, record, &seen, frozen));
        let Some(hold) = self.until(run.interrupted(record.state), replacing).await?? else {
            self.target.thaw().await?;
            run.pause.discard();
            self.report_not_adopted(run, std::mem::take(frozen));
            return Ok(None);
        };
        run.pause.members_held();
        run.step(format!(
            "the holder has replaced {} on the source",
            format_count(frozen.len(), "forwarded member")
        ));
        run.add_evidence([Body::Fenced {
            group: self.group.name.clone(),
            attempt: record.attempt,
            member_id: hold.member_id.clone(),
            generation: hold.generation,
            evicted: Vec::new(),
            held: Vec::new(),
        }]);
        Ok(Some(SourceFenced { hold, bounds }))
    }

    pub(super) fn adoption_obstacle(&self, seen: &Members, state: &LinkGroupState) -> Option<&'static str> {
        if seen.group_type != GroupType::Classic {
            Some("the group uses KIP-848")
        } else if seen.fence.is_some()
            || seen.live.iter().any(|member| !is_forwarded(state, &member.member_id))
        {
            Some("some members connect to the source directly")
        } else if opaque_assignor(seen).is_some() {
            Some("the assignor has data of its own")
        } else if seen.is_rebalancing() {
            Some("the group is not stable")
        } else if !self.source.holder().can_replace_frozen() {
            Some("the source is older than Kafka 2.4")
        } else {
            None
        }
    }

    async fn freeze_and_replace(
        &self,
        run: &Run,
        record: &GroupMove,
        seen: &Members,
        frozen: &mut Vec<GroupMember>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let state = self.target.freeze(record.attempt).await?;
        let has_same_members =
            forwarded(&state).len() == seen.live.len() && self.adoption_obstacle(seen, &state).is_none();
        let mut hold = None;
        if has_same_members && state.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_frozen) {
            failpoint::reach(|| "adoption:after:freeze".into());
            failpoint::wait(&self.link.env, "adoption:after:freeze").await;
            hold = self.source.holder().replace_frozen(seen, frozen).await?;
        }
        if hold.is_none() {
            let reason = state.forwarding.and_then(|forwarding| forwarding.not_frozen);
            run.step(format!(
                "the cutover needs a rebalance: {}",
                reason.as_deref().unwrap_or("the members have changed")
            ));
        }
        Ok(hold)
    }

    /// Reports whether the switch, which returned `state`, has adopted the `frozen` members.
    pub(super) fn report_adoption(&self, run: &mut Run, state: &LinkGroupState, frozen: Vec<GroupMember>) {
        let adopted = state.forwarding.as_ref().map_or(0, |forwarding| forwarding.adopted_members);
        if adopted == 0 {
            return self.report_not_adopted(run, frozen);
        }
        run.has_adopted = true;
        let sentence =
            format!("{} of {} moved without a rebalance", format_count(adopted, "member"), self.group.name);
        run.step(sentence.clone());
        run.add_evidence([Body::Noted { sentence }]);
    }

    pub(super) fn report_not_adopted(&self, run: &mut Run, frozen: Vec<GroupMember>) {
        if !frozen.is_empty() {
            run.report_removed(Side::Source, self.group.stop, Removed { late: frozen, ..Removed::default() });
        }
    }

    /// After a crash, it is not known whether members were frozen and removed.
    pub(in crate::moves) fn note_interrupted_adoption(&self, run: &mut Run, record: &GroupMove) {
        use GroupState as S;
        let was_paused = matches!(record.state, S::Fencing | S::Draining | S::FinalOffsets | S::Recorded);
        if self.group.is_rolling() && record.verb == Some(MoveKind::Cutover) && was_paused {
            let sentence = format!(
                "the cutover of {} was interrupted; the uncommitted records of its forwarded members may be redelivered",
                self.group.name
            );
            run.step(sentence.clone());
            run.add_evidence([Body::MembersEvicted { group: self.group.name.clone(), sentence }]);
        }
    }

    /// Waits until the broker has sent the joins of its `members` to the source, so that one rebalance
    /// includes them all. The holder's departure would otherwise empty the group, and
    /// `group.initial.rebalance.delay.ms` would apply.
    pub(super) async fn await_forwarded_joins(&self, members: usize) {
        let joined = async {
            while let Ok((state, seen)) =
                tokio::try_join!(self.target.describe(), self.source.describe_group())
            {
                let joined =
                    seen.live.iter().filter(|member| is_forwarded(&state, &member.member_id)).count();
                if seen.group_type != GroupType::Classic || joined >= members {
                    return;
                }
                self.link.env.sleep(JOIN_POLL).await;
            }
        };
        let _ = tokio::time::timeout(JOINED_WITHIN, joined).await;
    }
}
