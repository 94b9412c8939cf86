//! Keeps completed groups stopped on the source, and reports the consumers that appear there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use towpath_api::Activity;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::Entry;
use towpath_linker_groups::fence::{JoinOutcome, Membership};
use towpath_linker_groups::holder::Removed;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::pause_limit::PauseLimit;
use towpath_linker_groups::positions::{committed, to_positions};
use towpath_linker_groups::seats::Seats;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::source_watch::WatchFailure;
use towpath_plans::transition::{FenceHold, FinalPosition, GroupMove, HoldKind, Position};
use towpath_wire::client::{Client, Urgency};

use super::{Watch, is_stopped};
use crate::family::unplanned::{planned_groups, unplanned_groups};

/// Kafka's default `heartbeat.interval.ms`.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// The source logs each denied request, and a deny ACL for all principals stops the consumers too.
const DENIED_BACKOFF: Duration = Duration::from_secs(60);
/// A job that keeps committing on the source adds entries to the evidence at this interval.
const COMMITS_INTERVAL: Duration = Duration::from_secs(60);
/// A source that is switched off must not block a release.
const LEAVE_MAX: Duration = Duration::from_secs(10);
/// A survey describes every group of the cluster, and all watches share it.
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
const GROUPS_AT_ONCE: usize = 32;

/// By group ID.
pub(super) type HeldGroups = BTreeMap<String, StoppedGroup>;

pub(super) struct StoppedGroup {
    client: Client,
    at_source: KafkaGroup,
    /// Towpath's membership, as it was last journaled.
    record: GroupMove,
    /// These times are on the monotonic clock.
    denied_at: Option<Duration>,
    commits_recorded_at: Option<Duration>,
    /// Whether the fence may have expired since the commits were last checked. That includes the time before a restart.
    has_expired: bool,
}

impl Watch {
    pub(super) async fn keep_groups_stopped(&self) {
        loop {
            if let Err(error) = Box::pin(self.renew_fences()).await {
                tracing::debug!(family = self.family(), error = error.one_line(), "cannot renew the fences");
            }
            self.env.sleep_until_tick(HEARTBEAT).await;
        }
    }

    /// A group that no plan names has no fence, so it can only be reported.
    pub(super) async fn keep_finding_unplanned_groups(&self) {
        loop {
            if self.topics().is_some()
                && let Ok(source) = self.cluster(Side::Source).await
            {
                let survey = self.clusters.survey(&source, SURVEY_INTERVAL / 2).await;
                let planned = self
                    .journal
                    .with(|recorded| planned_groups(&self.linked.plan, &source.id, recorded, &[]));
                let mut found = unplanned_groups(&survey, &self.linked.plan, &planned);
                found
                    .groups
                    .retain(|group| matches!(group.activity, Activity::Members | Activity::Committing));
                let mut observed = self.observed.lock();
                observed.unplanned = Some(found.groups);
                observed.survey_gap =
                    found.incomplete.pop().map(|gap| WatchFailure { cause: gap.cause, fix: gap.fix });
            }
            self.env.sleep_until_tick(SURVEY_INTERVAL).await;
        }
    }

    pub(super) fn stopped_groups(&self) -> Vec<GroupMove> {
        self.with_record(|record| record.groups.values().filter(|group| is_stopped(group)).cloned().collect())
            .unwrap_or_default()
    }

    /// Adds the journal's groups that `groups` lacks.
    async fn adopt_groups(&self, groups: &mut HeldGroups) -> Result<(), LinkerError> {
        for record in self.stopped_groups() {
            if groups.contains_key(&record.group) {
                continue;
            }
            let client = self.cluster(Side::Source).await?.client;
            let at_source = KafkaGroup::new(client.clone(), self.env.clone(), self.family(), &record.group);
            let mut partitions: BTreeMap<String, usize> = BTreeMap::new();
            for position in &record.finals {
                *partitions.entry(position.topic.clone()).or_default() += 1;
            }
            at_source.seats.guard(&partitions);
            let group = StoppedGroup {
                client,
                at_source,
                record,
                denied_at: None,
                commits_recorded_at: None,
                has_expired: true,
            };
            groups.insert(group.record.group.clone(), group);
        }
        Ok(())
    }

    pub(super) async fn renew_fences(&self) -> Result<(), LinkerError> {
        self.journal.check_ownership()?;
        for record in self.stopped_groups() {
            if let Some(family) = self.family_with_group(&record.group) {
                let reason = format!("family {family} links the group");
                Box::pin(self.release_groups(Some(&record.group), None, &reason)).await?;
            }
        }
        let mut groups = self.groups.lock().await;
        self.adopt_groups(&mut groups).await?;
        let stopped = BTreeSet::from_iter(self.stopped_groups().into_iter().map(|record| record.group));
        let mut renewals = Vec::new();
        for (name, group) in groups.iter_mut().filter(|(name, _)| stopped.contains(*name)) {
            if group.denied_at.is_some_and(|at| self.env.elapsed() < at + DENIED_BACKOFF) {
                continue;
            }
            renewals.push(Box::pin(async move {
                let is_denied =
                    |error: &LinkerError| error.code() == Some(ResponseError::GroupAuthorizationFailed);
                let mut outcome = self.renew_fence(group).await;
                if outcome.as_ref().is_err_and(is_denied) {
                    group.denied_at = Some(self.env.elapsed());
                    // The denial may apply only to this service, so it does not prove that the consumers are stopped.
                    outcome = self.observe_members(group).await;
                }
                let mut observed = self.observed.lock();
                observed.denied.remove(name);
                if outcome.as_ref().is_err_and(is_denied) {
                    let cause = format!("this service may not describe group {name}");
                    observed
                        .denied
                        .insert(name.clone(), WatchFailure { cause, fix: "grant it that permission".into() });
                    observed.held.remove(name);
                    outcome = Ok(());
                }
                observed.groups.insert(name.clone(), outcome.err().map(|error| error.problem().message));
            }));
        }
        stream::iter(renewals).buffer_unordered(GROUPS_AT_ONCE).count().await;
        Ok(())
    }

    async fn renew_fence(&self, group: &mut StoppedGroup) -> Result<(), LinkerError> {
        let Some(hold) = group.record.fence.clone() else { return Ok(()) };
        if let Membership::Gone(_) = Urgency::Periodic.scope(group.at_source.heartbeat(&hold)).await? {
            group.has_expired = true;
            // A service that was replaced must not evict its successor's member.
            self.journal.check_superseded().await?;
            let fence = Some(Box::pin(self.stop_again(group, &hold)).await?);
            let record = GroupMove { fence, ..group.record.clone() };
            if self.stopped_groups().iter().any(|stopped| stopped.group == record.group) {
                self.journal.append(Entry::Group(Box::new(record.clone()))).await?;
            }
            group.record = record;
        }
        self.observe_members(group).await?;
        let is_due = group.commits_recorded_at.is_none_or(|at| self.env.elapsed() >= at + COMMITS_INTERVAL);
        // No member can stop a consumer that uses `assign()`. Its commits are the only trace that it leaves.
        if group.has_expired || (hold.kind() == HoldKind::Watch && is_due) {
            Box::pin(self.report_commits(group)).await?;
            group.has_expired = false;
        }
        Ok(())
    }

    async fn observe_members(&self, group: &StoppedGroup) -> Result<(), LinkerError> {
        let members = Urgency::Periodic.scope(group.at_source.describe_group()).await?.live;
        let held = &mut self.observed.lock().held;
        if members.is_empty() {
            held.remove(&group.record.group);
        } else {
            held.insert(group.record.group.clone(), members);
        }
        Ok(())
    }

    /// Stops the group in the way that its current members allow.
    async fn stop_again(&self, group: &StoppedGroup, expired: &FenceHold) -> Result<FenceHold, LinkerError> {
        let (at_source, name) = (&group.at_source, &group.record.group);
        let seen = at_source.describe_group().await?;
        let planned = self.linked.plan.group(name).filter(|_| expired.kind() != HoldKind::Fence);
        if let Some(stop) = planned.map(|planned| PauseLimit::of(planned).stop(true)) {
            let removed = &mut Removed::default();
            if Seats::are_required(&seen) {
                return Box::pin(at_source.seats.stop(at_source.partitions(&seen).await?, stop, removed))
                    .await;
            }
            if at_source.holder.can_hold_here(&seen).await? {
                return Box::pin(at_source.holder.stop(&seen, stop, removed)).await;
            }
        }
        match Box::pin(at_source.fence.join(&seen.live)).await? {
            JoinOutcome::Member(hold) => Ok(hold),
            JoinOutcome::Occupied | JoinOutcome::Retry => Err(LinkerError::refused(
                format!("the fence member cannot join group {name} yet"),
                "stop the group's consumers on the source",
            )),
        }
    }

    /// Records the committed offsets that have advanced beyond everything that the link has committed.
    async fn report_commits(&self, group: &mut StoppedGroup) -> Result<(), LinkerError> {
        let name = &group.record.group;
        let journaled = self.with_record(|record| record.source_positions.get(name).cloned()).flatten();
        let mut known: BTreeMap<(String, i32), i64> = BTreeMap::new();
        let finals = group.record.finals.iter().map(FinalPosition::at_source);
        for at in finals.chain(journaled.into_iter().flatten().flatten()) {
            let highest = known.entry((at.topic, at.partition)).or_insert(at.offset);
            *highest = at.offset.max(*highest);
        }
        let positions: Vec<Position> =
            to_positions(&Urgency::Periodic.scope(committed(&group.client, name)).await?);
        let mut bodies = Vec::new();
        for at in &positions {
            if let Some(&expected) =
                known.get(&(at.topic.clone(), at.partition)).filter(|known| **known < at.offset)
            {
                let (topic, partition) = (at.topic.clone(), at.partition);
                bodies.push(Body::Straggler {
                    group: name.clone(),
                    topic,
                    partition,
                    expected,
                    seen: at.offset,
                    members: Vec::new(),
                });
            }
        }
        if bodies.is_empty() {
            return Ok(());
        }
        self.observed.lock().committed_ms.insert(name.clone(), self.env.now_ms());
        self.record(None, bodies).await?;
        group.commits_recorded_at = Some(self.env.elapsed());
        self.journal
            .append(Entry::SourcePositions {
                family: self.family().to_owned(),
                group: name.clone(),
                positions,
            })
            .await
    }

    /// Releases one group, or all. The member leaves before the journal forgets it, so a crash cannot leave it behind. A member
    /// that cannot leave expires with its session.
    pub(super) async fn release_groups(
        &self,
        only: Option<&str>,
        actor: Option<Actor>,
        reason: &str,
    ) -> Result<(), LinkerError> {
        let is_released = |record: &GroupMove| only.is_none_or(|name| name == record.group);
        if !self.stopped_groups().iter().any(is_released) {
            return Ok(());
        }
        let mut groups = self.groups.lock().await;
        let _ = tokio::time::timeout(LEAVE_MAX, self.adopt_groups(&mut groups)).await;
        for record in self.stopped_groups().into_iter().filter(is_released) {
            let name = record.group.clone();
            let has_left = match groups.remove(&name) {
                Some(group) => group.leave(reason).await,
                None => false,
            };
            self.journal.append(Entry::Group(Box::new(GroupMove { fence: None, ..record }))).await?;
            self.observed.lock().forget_group(&name);
            let reason = if has_left {
                reason.to_owned()
            } else {
                format!("{reason}; the member expires with its session")
            };
            self.record(actor.clone(), vec![Body::FenceReleased { group: name, reason }]).await?;
        }
        Ok(())
    }

    /// Removes the members that the family's next migration has dropped from the journal.
    pub(super) async fn leave_groups(&self) {
        for group in std::mem::take(&mut *self.groups.lock().await).into_values() {
            group.leave("the family has begun another migration").await;
        }
    }
}

impl StoppedGroup {
    /// Returns whether the source has confirmed it.
    async fn leave(&self, reason: &str) -> bool {
        let leaving = Box::pin(self.at_source.leave(self.record.fence.as_ref(), reason));
        matches!(tokio::time::timeout(LEAVE_MAX, leaving).await, Ok(Ok(_)))
    }
}
