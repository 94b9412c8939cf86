//! The periodic work for a group that is not moving: syncs its committed offsets to the other cluster, and
//! checks its route.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::error::{Kind, LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::positions::{Committed, to_committed, to_positions};
use towpath_linker_groups::route::{from_wire, positions_of};
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::offset_copies::CopyRefresh;
use towpath_plans::transition::{GroupMove, GroupState, HoldKind, Route};
use towpath_wire::client::TopicPartition;
use towpath_wire::private::{GroupOffset, LinkGroupState};

use super::copy_watch::{CopyWatch, OffsetsPoll, offsets_of};
use super::output_delay::OutputDelay;
use super::poll::{GroupPoll, Polled};
use crate::link::topics::linked::BOTH_SIDES;
use crate::moves::group::LinkedGroup;

/// Runs the rounds of one group.
pub struct Rounds<'a> {
    group: &'a LinkedGroup,
    /// The offsets and metadata that were last copied to the target. A move invalidates them.
    synced: BTreeMap<TopicPartition, (i64, Option<String>)>,
    /// The attempt to which `synced` belongs.
    attempt: u64,
    output_delay: OutputDelay,
    on_target: Copies,
    on_source: Copies,
    /// Whether the alarm about the sync has a cause that no outage of a cluster explains.
    has_lasting_error: bool,
}

/// The copies of the group's committed offsets on one side.
#[derive(Default)]
struct Copies {
    watch: CopyWatch,
    refresh: CopyRefresh<TopicPartition>,
}

impl<'a> Rounds<'a> {
    pub fn new(group: &'a LinkedGroup) -> Rounds<'a> {
        Rounds {
            group,
            synced: BTreeMap::new(),
            attempt: 0,
            output_delay: OutputDelay::default(),
            on_target: Copies::default(),
            on_source: Copies::default(),
            has_lasting_error: false,
        }
    }

    /// The next round copies every offset again.
    pub fn forget_synced(&mut self) {
        self.synced.clear();
    }

    pub fn may_be_skipped(&self) -> bool {
        !self.output_delay.is_waiting()
            && !self.on_source.refresh.has_short_retention()
            && !self.on_target.refresh.has_short_retention()
    }

    /// Runs one round, and adds the offsets that it has committed to `poll`. The next round retries anything that
    /// fails.
    pub async fn run(&mut self, poll: &mut GroupPoll) {
        let (group, journal) = (self.group, &self.group.link.journal);
        // Another service has taken over, so this service must not act on its stale state.
        if journal.check_ownership().is_err() || journal.may_be_superseded() {
            return;
        }
        // The refresh comes first, because it must not overwrite newer copies.
        if let Ok(found) = &poll.source_offsets {
            Box::pin(group.refresh_on_source(&mut self.on_source.refresh, found)).await;
        }
        let record = group.record();
        let outcome = self.sync(&record, poll).await;
        let is_synced = outcome.is_ok();
        match outcome {
            Ok(()) => {
                self.has_lasting_error = false;
                group.findings.clear(AlarmKind::OffsetSync);
            }
            Err(error) => {
                let side = match error.kind() {
                    Kind::Source => Some(&group.link.source),
                    Kind::Target => Some(&group.link.target),
                    _ => None,
                };
                let reachability = &group.family.reachability;
                let of_outage =
                    side.is_some_and(|side| reachability.was_unreachable_since(&side.name, poll.requested));
                tracing::info!(
                    group = group.name(),
                    error = error.one_line(),
                    "cannot sync committed offsets; retrying"
                );
                if !of_outage {
                    self.has_lasting_error = !matches!(*error, LinkerError::Cluster { .. })
                        || error.code().is_some_and(|code| !code.is_retriable());
                    let (message, fix) = error.message_and_fix();
                    let cause = format!("committed offsets are not synced: {message}");
                    group.findings.raise(Alarm::new(AlarmKind::OffsetSync, cause, fix));
                } else if !self.has_lasting_error {
                    // A round can fail before the outage is detected. The cluster's own alarm replaces that of
                    // each group.
                    group.findings.clear(AlarmKind::OffsetSync);
                }
            }
        }
        if let Ok(seen) = &poll.source_members {
            group.source.guard_topics(seen);
            group.source.watch_released(&group.record(), seen).await;
            if let Ok(state) = &poll.target
                && is_synced
                && record.state == GroupState::OnSource
            {
                Box::pin(group.serve_monitors(seen, state.serves_offsets)).await;
            }
        }
        if poll.target.is_ok() {
            Box::pin(group.rollout.search_waiting_offsets()).await;
        }
        for (actor, body) in group.findings.take_evidence() {
            if group.link.ledger.record(actor.clone(), body.clone()).await.is_err() {
                group.findings.keep_evidence(actor, vec![body]);
            }
        }
    }

    async fn sync(&mut self, record: &GroupMove, poll: &mut GroupPoll) -> Polled<()> {
        let (group, state) = (self.group, poll.target.clone()?);
        self.reconcile_route(record, &state).await?;
        group.sync_standby_tasks(record).await?;
        if record.state == GroupState::OnTarget {
            let copied = Box::pin(self.keep_copies_on_source(&state, poll)).await;
            // This comes second, because the copy can begin another generation.
            if let Err(error) = Box::pin(self.send_holder_to_broker(&state)).await {
                let error = error.one_line();
                tracing::info!(group = group.name(), error, "cannot send the holder to the target; retrying");
            }
            copied?;
            if record.share.is_none() {
                self.output_delay = OutputDelay::default();
            }
        }
        if record.state == GroupState::OnSource
            || (record.state == GroupState::OnTarget && record.share.is_some())
        {
            // The refresh comes first, because it must work without the source, and not overwrite newer copies.
            let refreshed = Box::pin(group.refresh_on_target(&mut self.on_target.refresh, &state)).await;
            if let Some(synced) = self.sync_forward(&state, poll.source_offsets.clone()?).await? {
                poll.target = Ok(synced);
            }
            refreshed?;
        }
        Ok(())
    }

    /// Compares the route on the target with the record of a group at rest. Finishes an interrupted route
    /// change, and raises an alarm for any other mismatch.
    async fn reconcile_route(&self, record: &GroupMove, state: &LinkGroupState) -> Result<(), LinkerError> {
        let (group, wanted) = (self.group, record.route());
        match state.route.map(from_wire) {
            Some(now) if now == wanted => group.findings.clear(AlarmKind::RouteMismatch),
            Some(Route::Draining) => {
                group.target.switch(record, Route::Draining, wanted, Vec::new()).await?;
                tracing::info!(group = group.name(), "the route on the target was still draining");
            }
            None if wanted == Route::Source => drop(group.target.declare(record).await?),
            _ if group.is_unknown_move(state) => {
                let (cause, fix) = group.unknown_move_error().message_and_fix();
                group.findings.raise(Alarm::new(AlarmKind::RouteMismatch, cause, fix));
            }
            found => {
                let found = found.map_or_else(|| "not set".to_owned(), |route| route.to_string());
                let cause = format!("the route on the target is {found}, but the journal records {wanted}");
                // An ordinary rollback changes the route only if the route is `target`.
                let rollback = FixAction::RollbackTargetLost.of(group.link.family()).for_group(group.name());
                let fix = Fix::with(rollback, |command| {
                    format!(
                        "stop any other linking service that runs this family; then stop the target, return the group \
                         to the source with {command}, and start the target again"
                    )
                });
                group.findings.raise(Alarm::new(AlarmKind::RouteMismatch, cause, fix));
            }
        }
        match group.sync_forwarding(state).await {
            Ok(()) => group.findings.clear(AlarmKind::Forwarding),
            Err(error) => {
                let (message, fix) = error.message_and_fix();
                let cause = format!("the target has not applied the plan's `redeploy`: {message}");
                group.findings.raise(Alarm::new(AlarmKind::Forwarding, cause, fix));
            }
        }
        Ok(())
    }

    /// Lets the bundled broker keep the holder's session alive while no service runs. A fence must expire instead,
    /// because Kafka's tools cannot remove it, and seats need more than heartbeats.
    async fn send_holder_to_broker(&self, state: &LinkGroupState) -> Result<(), LinkerError> {
        let group = self.group;
        if !group.link.mirror.features.routes_groups || Safeguard::BrokerHeartbeats.is_off() {
            return Ok(());
        }
        let holder = match group.record().fence {
            Some(hold) if hold.kind() == HoldKind::Holder => group.source.holder().session_of(&hold).await?,
            Some(_) | None => None,
        };
        if holder != state.kept_holder {
            group.target.keep_holder(holder).await?;
        }
        Ok(())
    }

    async fn keep_copies_on_source(&mut self, state: &LinkGroupState, poll: &mut GroupPoll) -> Polled<()> {
        let group = self.group;
        let (seen, mut found) = (poll.source_members.clone()?, poll.source_offsets.clone()?);
        group.watch_old_deployment(&seen).await?;
        let (record, on_source) = (group.record(), (seen, to_positions(&found)));
        match group.source.commit_back(&record, Some(state.clone()), Some(on_source)).await? {
            Membership::Gone(_) => group.restore_fence().await,
            Membership::Present => {
                found.extend(
                    to_committed(&group.source.acknowledged()).into_iter().filter(|(_, at)| at.offset >= 0),
                );
                poll.source_offsets = Ok(found);
            }
        }
        let Some(read) = group.source.take_copies_read() else { return Ok(()) };
        let poll = OffsetsPoll {
            active_side: Side::Target,
            active: offsets_of(positions_of(state)),
            copies: offsets_of(read.found),
            written: offsets_of(read.written),
        };
        if !self.on_source.watch.observe(group, poll).await?.is_empty() {
            group.source.doubt_copies();
        }
        Ok(())
    }

    /// Translates the source's committed offsets, and copies those that have changed to the target. An
    /// out-of-range offset is copied unchanged. Returns the group on the target if it has changed.
    async fn sync_forward(
        &mut self,
        state: &LinkGroupState,
        mut read: Committed,
    ) -> Result<Option<LinkGroupState>, LinkerError> {
        let group = self.group;
        let record = group.record();
        if std::mem::replace(&mut self.attempt, record.attempt) != record.attempt {
            self.forget_synced();
            self.output_delay = OutputDelay::default();
        }
        read.retain(|id, _| {
            let is_there = record.state == GroupState::OnTarget && record.is_of_target(id.partition);
            !is_there && group.topics.placed(id).is_some()
        });
        let changes = group.topics.known_changes();
        read.retain(|id, _| !changes.contains(&id.topic));
        group.findings.retain_untranslated(Side::Source, |id| read.contains_key(id));
        let poll = OffsetsPoll {
            active_side: Side::Source,
            active: read.iter().map(|(id, at)| (id.clone(), at.offset)).collect(),
            copies: offsets_of(positions_of(state)),
            written: self.synced.iter().map(|(id, (offset, _))| (id.clone(), *offset)).collect(),
        };
        let outdated = Box::pin(self.on_target.watch.observe(group, poll)).await?;
        for id in outdated {
            self.synced.remove(&id);
        }
        let released = Box::pin(self.output_delay.release(group, read)).await?;
        let mut offsets = Vec::new();
        for at in to_positions(&released) {
            let id = TopicPartition::new(at.topic.as_str(), at.partition);
            let there = group.topics.translate_for_sync(Side::Source, &id, at.offset);
            let there = group.findings.counterpart(&id, there);
            let Some(offset) = there.or_else(|| mirrored_end_before(group, &id, at.offset)) else { continue };
            let metadata = group.topics.metadata_for_sync(Side::Source, &at, offset);
            let value = (offset, metadata.clone());
            if self.synced.get(&id) != Some(&value) {
                // If the request fails, the target may have either offset.
                self.synced.remove(&id);
                let (topic, partition) = (id.topic, id.partition);
                offsets.push(GroupOffset { topic, partition, offset, leader_epoch: -1, metadata });
            }
        }
        let topics: BTreeSet<String> = offsets.iter().map(|at| at.topic.clone()).collect();
        let changes = group.topics.observe_changes(&topics, BOTH_SIDES).await?;
        offsets.retain(|at| !changes.contains(&at.topic));
        if offsets.is_empty() {
            return Ok(None);
        }
        let synced = group.target.sync(offsets.clone()).await?;
        for at in offsets {
            self.synced.insert(TopicPartition::new(at.topic, at.partition), (at.offset, at.metadata));
        }
        Ok(Some(synced))
    }
}

/// The target's end offset, if the group is ahead of a lagging mirror. An older copy would make a failover redeliver
/// all records since the lag began.
fn mirrored_end_before(group: &LinkedGroup, id: &TopicPartition, committed: i64) -> Option<i64> {
    let end = group.topics.placed(id)?.replicator.positions().mirrored_to(Side::Source);
    if end < committed { group.topics.translate(Side::Source, id, end).ok() } else { None }
}
