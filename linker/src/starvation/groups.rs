//! What a group consumes, and where. The group's own task polls both clusters, so this sends no request.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_api::PositionSeen;
use towpath_plans::Side;
use towpath_plans::starvation::{Members, PolledCommit, Readers};
use towpath_plans::transition::{GroupMove, GroupState, Route};
use towpath_wire::client::TopicPartition;

use crate::moves::{Mover, PolledMembers};

/// A change of the coordinator can fail a poll or two.
const POLLS_MISSED_MAX: u32 = 3;

/// A group as of its last successful poll.
pub(super) struct WatchedGroup {
    pub limit: Duration,
    pub record: GroupMove,
    pub topics: BTreeSet<String>,
    /// Empty until a poll has seen the group on its current route.
    members: Members,
    committed: Vec<PositionSeen>,
    /// The `observed_ms` of that poll; 0 before the first.
    polled_ms: i64,
    /// See [`Mover::skipped_poll_ms`].
    skipped_ms: i64,
    /// When a check first saw that poll or that skip, on the monotonic clock.
    polled_at: Duration,
    has_new_poll: bool,
    /// A drill has stopped the group on purpose, and releases it by itself.
    is_held_by_drill: bool,
}

/// A partition that the group consumes on neither side.
pub(super) struct StoppedPartition {
    pub id: TopicPartition,
    pub side: Side,
    pub committed: i64,
}

/// A partition in which the group has committed on the side where it belongs.
pub(super) struct ConsumedPartition {
    pub id: TopicPartition,
    pub side: Side,
    pub commit: PolledCommit,
}

impl WatchedGroup {
    pub(super) fn new(record: GroupMove, limit: Duration) -> WatchedGroup {
        WatchedGroup {
            limit,
            record,
            topics: BTreeSet::new(),
            members: Members::default(),
            committed: Vec::new(),
            polled_ms: 0,
            skipped_ms: 0,
            polled_at: Duration::ZERO,
            has_new_poll: false,
            is_held_by_drill: false,
        }
    }

    pub(super) fn update(&mut self, record: GroupMove, mover: &Mover, now: Duration) {
        if record.route() != self.record.route() || record.state.is_over() {
            self.members = Members::default();
        }
        // A hold that cannot be undone is an outage.
        self.is_held_by_drill = mover.is_in_drill() && record.state != GroupState::Undoing;
        self.record = record;
        self.has_new_poll = false;
        let skipped_ms = mover.skipped_poll_ms();
        if skipped_ms != self.skipped_ms {
            self.skipped_ms = skipped_ms;
            self.polled_at = now;
        }
        let Some(status) = mover.status() else { return };
        if status.observed_ms == 0 || status.observed_ms == self.polled_ms {
            return;
        }
        self.polled_ms = status.observed_ms;
        self.polled_at = now;
        self.committed = status.positions;
        // The members of a completed group are no longer polled.
        let polled = if self.record.state.is_over() { None } else { mover.members() };
        self.topics = polled.as_deref().map(subscribed_topics).unwrap_or_default();
        if self.topics.is_empty() {
            self.topics = self.committed.iter().map(|at| at.topic.clone()).collect();
        } else if let Some(polled) = &polled {
            let awaited = BTreeSet::from_iter(polled.target.iter().flat_map(|member| &member.topics));
            let committed = self.committed.iter().map(|at| &at.topic);
            self.topics.extend(committed.filter(|topic| awaited.contains(topic)).cloned());
        }
        if status.observed_ms >= self.record.since_ms {
            self.members = polled.as_deref().map(members).unwrap_or_default();
            self.has_new_poll = true;
        }
    }

    /// Whether a poll is recent enough to show where the group consumes. A completed group stays on the target.
    pub(super) fn is_known(&self, now: Duration, poll_interval: Duration) -> bool {
        let age_max = self.limit.max(poll_interval.saturating_mul(POLLS_MISSED_MAX));
        self.polled_ms != 0 && (self.record.state.is_over() || now.saturating_sub(self.polled_at) <= age_max)
    }

    /// Whether [`WatchedGroup::stopped_partitions`] is still true. An old poll may have missed that the
    /// members have returned.
    pub(super) fn is_current(&self) -> bool {
        self.has_new_poll || self.record.route() == Route::Draining
    }

    /// Whether the group needs the records of this partition on `side`.
    pub(super) fn needs(&self, id: &TopicPartition, side: Side) -> bool {
        self.topics.contains(&id.topic)
            && self.members.readers(&self.record, &id.topic, id.partition).need(side)
    }

    pub(super) fn consumed_partitions(&self) -> Vec<ConsumedPartition> {
        let mut consumed = Vec::new();
        for at in self.committed.iter().filter(|at| self.topics.contains(&at.topic)) {
            let side = match self.members.readers(&self.record, &at.topic, at.partition) {
                Readers::On(side) | Readers::Stopped(side) => side,
                Readers::OnBothSides => continue,
            };
            let (committed, members) = match side {
                Side::Source => (at.source, self.members.on_source),
                Side::Target => (at.target, self.members.active_on_target + self.members.forwarded),
            };
            if let Some(offset) = committed.filter(|offset| *offset >= 0) {
                let id = TopicPartition::new(at.topic.as_str(), at.partition);
                let commit = PolledCommit { offset, has_members: members > 0, is_new: self.has_new_poll };
                consumed.push(ConsumedPartition { id, side, commit });
            }
        }
        consumed
    }

    pub(super) fn stopped_partitions(&self) -> Vec<StoppedPartition> {
        let mut stopped = Vec::new();
        if self.is_held_by_drill {
            return stopped;
        }
        for at in self.committed.iter().filter(|at| self.topics.contains(&at.topic)) {
            let Readers::Stopped(side) = self.members.readers(&self.record, &at.topic, at.partition) else {
                continue;
            };
            let committed = if side == Side::Source { at.source } else { at.target };
            if let Some(committed) = committed.filter(|offset| *offset >= 0) {
                let id = TopicPartition::new(at.topic.as_str(), at.partition);
                stopped.push(StoppedPartition { id, side, committed });
            }
        }
        stopped
    }
}

/// A group keeps the committed offsets of topics that it no longer consumes, so its subscriptions come first.
/// A held member on the target may belong to another application, so only its topics with committed offsets
/// are added later.
fn subscribed_topics(polled: &PolledMembers) -> BTreeSet<String> {
    let mut topics = polled.source.topics();
    for member in &polled.source.live {
        // A KIP-848 member that subscribes by pattern lists no topic names.
        topics.extend(member.assigned.iter().map(|id| id.topic.clone()));
    }
    for member in polled.target.iter().filter(|member| !member.held) {
        if member.topics.is_empty() {
            return BTreeSet::new();
        }
        topics.extend(member.topics.iter().cloned());
    }
    topics
}

fn members(polled: &PolledMembers) -> Members {
    let active: BTreeSet<&String> =
        polled.target.iter().filter(|member| !member.held).map(|member| &member.member_id).collect();
    let forwarded: BTreeSet<&String> = polled.forwarded.iter().map(|member| &member.member_id).collect();
    let is_source_hidden =
        polled.source.live.iter().any(|member| member.subscribed.is_empty() || member.regex.is_some());
    let on_target = || polled.target.iter().filter(|member| !member.held);
    let is_target_hidden = on_target().any(|member| member.topics.is_empty());
    let mut members = Members {
        source_topics: (!is_source_hidden).then(|| polled.source.topics()),
        target_topics: (!is_target_hidden)
            .then(|| on_target().flat_map(|it| it.topics.iter().cloned()).collect()),
        is_held_on_source: polled.source.fence.is_some(),
        active_on_target: active.len(),
        held_on_target: polled.target.iter().filter(|member| member.held).count(),
        ..Members::default()
    };
    // After a cutover, the source lists the forwarded members until the broker has removed them.
    for member in polled.source.live.iter().filter(|member| !active.contains(&member.member_id)) {
        let side = if forwarded.contains(&member.member_id) { Side::Target } else { Side::Source };
        match side {
            Side::Source => members.on_source += 1,
            Side::Target => members.forwarded += 1,
        }
        for id in &member.assigned {
            members.assigned.entry(id.topic.clone()).or_default().insert(id.partition, side);
        }
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_unknown_before_its_first_poll_and_when_its_polls_keep_failing() {
        let seconds = Duration::from_secs;
        let mut group = WatchedGroup::new(GroupMove::new("views", "ranker", 0), seconds(60));
        assert!(!group.is_known(seconds(1), seconds(5)));
        group.polled_ms = 1;
        assert!(group.is_known(seconds(60), seconds(5)));
        assert!(!group.is_known(seconds(61), seconds(5)));
        assert!(group.is_known(seconds(61), seconds(120)));
    }
}
