//! The steps that change a group's route on the target, and give the group its final offsets on the side that
//! it enters.

use std::collections::BTreeSet;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::route::{from_wire, positions_of, target_offsets};
use towpath_plans::transition::{FinalPosition, GroupMove, MoveKind, Position, Route};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::private::{GroupOffset, LinkGroupMember};

use super::NO_POSITION;
use crate::link::linked_topics::BOTH_SIDES;
use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;

/// The members on the target at the moment when a rollback set the route to `draining`.
#[derive(Default)]
pub struct StoppedAtTarget {
    pub members: Vec<LinkGroupMember>,
    /// Whether they owned no partitions by then: they have finished their work, and stay in the group.
    pub in_order: bool,
}

/// Whether a step that relies on the fence on the source could be done.
#[must_use]
#[derive(PartialEq, Eq)]
pub enum Guarded {
    Done,
    FenceGone,
}

impl LinkedGroup {
    /// Changes the route, unless it is already `to`. Returns the members that this change stops in a
    /// rollback.
    pub(super) async fn set_route(
        &self,
        run: &mut Run,
        record: &GroupMove,
        from: Route,
        to: Route,
    ) -> Result<Option<StoppedAtTarget>, LinkerError> {
        let now = self.target.describe().await?;
        let forwards = to == Route::Source && now.forwarding.is_some();
        if forwards {
            self.sync_forwarding(&now).await?;
        }
        if now.route.map(from_wire) != Some(to) {
            self.target.switch(record, from, to, Vec::new()).await?;
        }
        if forwards {
            // An adoption may be undone before it has changed the route.
            self.target.thaw().await?;
            Box::pin(self.await_forwarded_joins(now.members.len())).await;
        }
        match (record.verb, to) {
            (Some(MoveKind::Rollback), Route::Draining) => {
                run.pause.begin();
                // On a Kafka cluster, members that were just stopped count in `held_fetchers` until they have
                // rejoined.
                if now.is_withdrawn && (!now.members.is_empty() || now.held_fetchers > 0) {
                    run.pause.members_held();
                }
                return Ok(Some(StoppedAtTarget { members: now.members, in_order: now.is_withdrawn }));
            }
            (Some(MoveKind::Rollback), Route::Target) => run.pause.discard(),
            _ => {}
        }
        Ok(None)
    }

    /// Lets the group consume on the target. The fence is confirmed first, because without it the group may
    /// have advanced on the source.
    pub(super) async fn switch(
        &self,
        run: &mut Run,
        record: &GroupMove,
        frozen: &mut Vec<GroupMember>,
    ) -> Result<Guarded, LinkerError> {
        let Some(hold) = &record.fence else { return Ok(Guarded::FenceGone) };
        let topics: BTreeSet<String> = record.finals.iter().map(|at| at.topic.clone()).collect();
        let (membership, changes) = tokio::join!(
            self.source.check_membership(hold),
            self.topics.observe_changes(&topics, BOTH_SIDES)
        );
        if let Membership::Gone(why) = membership?
            && Safeguard::FenceConfirmed.is_on()
        {
            run.step(format!("the fence on the source expired: {why}"));
            return Ok(Guarded::FenceGone);
        }
        let changes = changes?;
        let mut moving: Vec<FinalPosition> =
            record.finals.iter().filter(|at| record.moves(at.partition)).cloned().collect();
        moving.retain(|at| !changes.contains(&at.topic));
        for (topic, change) in changes.iter() {
            run.add_alarms([format!("{}, so its final offsets were not committed", change.reason(topic))]);
        }
        let offsets = target_offsets(&moving);
        let mut set = if Safeguard::FinalsOnTarget.is_on() { offsets.clone() } else { Vec::new() };
        set.extend(self.left_over(record).await?);
        let from = if record.share_before.is_some() { Route::Target } else { Route::Draining };
        run.report_parking(Side::Target, self.target.parking());
        let state = self.target.switch(record, from, Route::Target, set).await?;
        run.pause.opened();
        self.report_adoption(run, &state, std::mem::take(frozen));
        // After a crash, the pause is measured from the journaled time of the fence.
        run.pause.began_at(hold.since_ms);
        let there = positions_of(&state);
        let there = Position::by_partition(&there);
        for offset in offsets {
            let found = there.get(&(offset.topic.as_str(), offset.partition));
            // If the switch is a retry, the group may already have committed higher offsets.
            if found.is_none_or(|found| found.offset < offset.offset) {
                run.add_alarms([format!(
                    "{}-{}: the target returns committed offset {} after the switch, but {} was set",
                    offset.topic,
                    offset.partition,
                    found.map_or_else(|| "none".to_owned(), |found| found.offset.to_string()),
                    offset.offset
                )]);
            }
        }
        Ok(Guarded::Done)
    }

    /// Placeholder offsets (-1) that clear stale offsets on the target. An earlier sync or cutover may have
    /// left them in partitions that now have no final offset.
    async fn left_over(&self, record: &GroupMove) -> Result<Vec<GroupOffset>, LinkerError> {
        let finals: BTreeSet<(&str, i32)> =
            record.finals.iter().map(|at| (at.topic.as_str(), at.partition)).collect();
        let has_final = |id: &TopicPartition| finals.contains(&(id.topic.as_str(), id.partition));
        // On a Kafka target, the description also updates what is known of the hold.
        if self.link.mirror.features.routes_groups && self.topics.may_commit_in().iter().all(has_final) {
            return Ok(Vec::new());
        }
        let there = positions_of(&self.target.describe().await?).into_iter();
        let left = there.filter(|at| record.moves(at.partition)).filter(|at| {
            let is_final = finals.contains(&at.key());
            !is_final && self.topics.placed(&TopicPartition::new(at.topic.clone(), at.partition)).is_some()
        });
        let none = |at: Position| GroupOffset {
            topic: at.topic,
            partition: at.partition,
            offset: NO_POSITION,
            leader_epoch: -1,
            metadata: None,
        };
        Ok(left.map(none).collect())
    }

    /// Commits the final offsets as the fence member, so that the consumers resume exactly there.
    pub(super) async fn commit_at_source(
        &self,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<Guarded, LinkerError> {
        let Some(hold) = &record.fence else { return Ok(Guarded::FenceGone) };
        match self.source.commit_finals(hold, &record.finals).await? {
            Membership::Present => Ok(Guarded::Done),
            Membership::Gone(why) => {
                run.step(format!("the fence on the source expired: {why}"));
                Ok(Guarded::FenceGone)
            }
        }
    }
}
