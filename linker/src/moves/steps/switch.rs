//! The steps that change a group's route on the target, and give the group its final offsets on the side that
//! it enters.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::route::{from_wire, positions_of, target_offsets};
use towpath_plans::model::StopMode;
use towpath_plans::transition::{FinalPosition, GroupMove, MoveKind, Position, Route};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::private::{GroupOffset, LinkGroupMember};

use super::NO_POSITION;
use crate::link::topics::linked::BOTH_SIDES;
use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;

/// The members on the target at the moment when a rollback set the route to `draining`.
#[derive(Default)]
pub struct StoppedAtTarget {
    pub members: Vec<LinkGroupMember>,
    /// Whether they owned no partitions by then: they have finished their work, and stay in the group.
    pub in_order: bool,
    /// When the bundled broker returns the revoked partitions unless the route has changed, on the monotonic clock.
    pub resumes_at: Option<Duration>,
}

/// Whether a step that relies on the fence on the source could be done.
#[must_use]
#[derive(PartialEq, Eq)]
pub enum Guarded {
    Done,
    FenceGone,
}

impl LinkedGroup {
    /// Changes the route, unless it is already `to`.
    pub(super) async fn set_route(
        &self,
        run: &mut Run,
        record: &GroupMove,
        from: Route,
        to: Route,
    ) -> Result<(), LinkerError> {
        if to == Route::Draining && self.link.mirror.features.routes_groups {
            match self.target.switch(record, from, to, Vec::new()).await {
                // An earlier attempt may have set this route.
                Err(LinkerError::Answer { .. }) => {}
                switched => return switched.map(drop),
            }
        }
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
        if record.verb == Some(MoveKind::Rollback) && to == Route::Target {
            self.record_undone_pause(run, MoveKind::Rollback, record.attempt);
            run.pause.discard();
        }
        Ok(())
    }

    /// Sets the route to `draining` in a rollback, which evicts the members that own partitions. `stopped` is
    /// also updated if the request fails, because the broker may have applied it.
    pub(super) async fn fence_target(
        &self,
        run: &mut Run,
        record: &GroupMove,
        from: Route,
        stopped: &mut StoppedAtTarget,
    ) -> Result<(), LinkerError> {
        let resumes_at = stopped.resumes_at;
        let may_have_resumed = || resumes_at.is_some_and(|at| self.link.env.elapsed() >= at);
        let before = self.target.describe().await?;
        if may_have_resumed() && !before.members.is_empty() {
            return Err(LinkerError::refused(
                "the members on the target have resumed consuming, because the linking service or the target stalled",
                "repeat the command",
            ));
        }
        let switched = if before.route.map(from_wire) == Some(Route::Draining) {
            Ok(())
        } else {
            self.target.switch(record, from, Route::Draining, Vec::new()).await.map(drop)
        };
        stopped.in_order = before.is_withdrawn && !may_have_resumed();
        stopped.members = before.members;
        if !stopped.in_order && !stopped.members.is_empty() && self.group.held() == Some(StopMode::InOrder) {
            if resumes_at.is_some() {
                run.alarm(
                    "members on the target may have owned partitions when the route changed: their uncommitted \
                     records are redelivered"
                        .into(),
                );
            }
            let clients = stopped.members.iter().map(|it| it.instance_id.as_deref().unwrap_or(&it.client_id));
            run.record_evictions(Side::Target, &Vec::from_iter(clients));
        }
        switched?;
        run.pause.begin();
        // On a Kafka cluster, members that were just stopped count in `held_fetchers` until they have rejoined.
        if stopped.in_order && (!stopped.members.is_empty() || before.held_fetchers > 0) {
            run.pause.members_held();
        }
        Ok(())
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
