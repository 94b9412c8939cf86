//! Several services may share a group ID, each with its own topics. The number of members then shows neither
//! that all services have been redeployed, nor that all topics are consumed. The subscriptions do.
//!
//! Committed offsets alone never make a topic count, because a group keeps those of the topics that it has dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{ABSENT_MAX, EMPTY_MAX, MembersPoll, RECENT};
use crate::Side;

/// Operators may stop a service for the move, so its topics still count if it left this long before.
const BEFORE_MOVE: Duration = Duration::from_secs(300);
/// After this time without a subscriber, the application is assumed to have dropped a topic.
pub const TOPIC_DROPPED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// What a coordinator shows of a member's subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscription {
    /// Empty if the subscription is hidden, as in a rebalance on Kafka.
    pub topics: BTreeSet<String>,
    /// Kafka shows only those matches of a KIP-848 regular expression that it has assigned.
    pub has_regex: bool,
}

impl Subscription {
    pub fn of(topics: &[String]) -> Subscription {
        Subscription { topics: topics.iter().cloned().collect(), has_regex: false }
    }

    /// Whether the member may subscribe to more than `topics`.
    pub fn is_incomplete(&self) -> bool {
        self.topics.is_empty() || self.has_regex
    }
}

/// The topics of the `leaving` members to which no `waiting` member is known to subscribe.
///
/// A waiting member whose subscription is incomplete is a copy of some leaving member. So it counts for the topics
/// that all of them have, and for those of a regular expression, which a Kafka cluster never shows for it.
pub fn topics_without_member(leaving: &[Subscription], waiting: &[Subscription]) -> Vec<String> {
    let visible = BTreeSet::from_iter(leaving.iter().filter(|it| !it.topics.is_empty()));
    let covered = BTreeSet::from_iter(waiting.iter().flat_map(|it| &it.topics));
    let mut lacking = BTreeSet::from_iter(visible.iter().flat_map(|it| &it.topics));
    lacking.retain(|topic| !covered.contains(topic));
    if waiting.iter().any(Subscription::is_incomplete) {
        lacking.retain(|topic| {
            let is_common = visible.iter().all(|it| it.topics.contains(*topic));
            let is_matched = visible.iter().any(|it| it.has_regex && it.topics.contains(*topic));
            !is_common && !is_matched
        });
    }
    lacking.into_iter().cloned().collect()
}

/// A topic in which the group has committed offsets, on a side that is active for some of its partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommittedTopic {
    pub has_lag: bool,
    /// Whether the group has committed since a recent cutover. Unlike the polls, that survives a restart.
    pub has_advanced_since_move: bool,
}

/// Why nobody consumes a topic on a side that has members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unconsumed {
    /// Its subscribers wait on the other side.
    Stranded,
    /// It has lag, and its subscribers have left.
    Abandoned,
}

/// The history of one group's subscriptions. All times are on the monotonic clock.
#[derive(Default)]
pub(super) struct TopicWatch {
    active: Option<Side>,
    /// When each recent subscription was last listed.
    recent: BTreeMap<(Side, Subscription), Duration>,
    /// When each topic last had a subscriber, on either side.
    subscribed: BTreeMap<String, Duration>,
    /// With the first poll that found this state.
    unconsumed: BTreeMap<(Side, String), (Unconsumed, Duration)>,
}

impl TopicWatch {
    pub(super) fn observe(&mut self, active: Option<Side>, poll: &MembersPoll) {
        for side in [Side::Source, Side::Target] {
            for subscription in BTreeSet::from_iter(poll.members(side).iter().map(|it| &it.subscription)) {
                self.recent.insert((side, subscription.clone()), poll.at);
                self.subscribed.extend(subscription.topics.iter().map(|topic| (topic.clone(), poll.at)));
            }
        }
        self.recent.retain(|_, listed| poll.at < *listed + RECENT);
        let mut before = std::mem::take(&mut self.unconsumed);
        let has_moved = std::mem::replace(&mut self.active, active) != active;
        if has_moved {
            before.clear();
        }
        let age_max = if has_moved { BEFORE_MOVE } else { TOPIC_DROPPED_AFTER };
        self.subscribed.retain(|_, listed| poll.at < *listed + age_max);

        for side in [Side::Source, Side::Target] {
            let members = poll.members(side);
            // A side without members has the alarms of the whole group.
            if members.is_empty() || members.iter().any(|it| it.subscription.is_incomplete()) {
                continue;
            }
            let topics_on =
                |side| BTreeSet::from_iter(poll.members(side).iter().flat_map(|it| &it.subscription.topics));
            let (consumed, awaited) = (topics_on(side), topics_on(side.other()));
            for (key @ (topic_side, topic), committed) in &poll.topics {
                if *topic_side != side || consumed.contains(topic) {
                    continue;
                }
                let was_consumed = self.subscribed.contains_key(topic) || committed.has_advanced_since_move;
                let state = if awaited.contains(topic) {
                    Unconsumed::Stranded
                } else if was_consumed && committed.has_lag {
                    Unconsumed::Abandoned
                } else {
                    continue;
                };
                let known = before.remove(key).filter(|(earlier, _)| *earlier == state);
                self.unconsumed.insert(key.clone(), known.unwrap_or((state, poll.at)));
            }
        }
    }

    /// The subscriptions of the side's members, including those that may be restarting.
    pub(super) fn recent(&self, side: Side) -> Vec<Subscription> {
        self.recent.keys().filter(|(listed_on, _)| *listed_on == side).map(|(_, it)| it.clone()).collect()
    }

    pub(super) fn stranded(&self, side: Side, at: Duration) -> Vec<String> {
        self.lasting(side, Unconsumed::Stranded, at.checked_sub(EMPTY_MAX))
    }

    pub(super) fn abandoned(&self, side: Side, at: Duration, allowed: Duration) -> Vec<String> {
        self.lasting(side, Unconsumed::Abandoned, at.checked_sub(ABSENT_MAX.max(allowed)))
    }

    /// The topics that are stranded or abandoned, for however short a time.
    pub(super) fn unconsumed(&self, side: Side) -> Vec<String> {
        self.unconsumed.keys().filter(|key| key.0 == side).map(|(_, topic)| topic.clone()).collect()
    }

    fn lasting(&self, side: Side, wanted: Unconsumed, began_by: Option<Duration>) -> Vec<String> {
        let mut topics = Vec::new();
        for ((topic_side, topic), (state, since)) in &self.unconsumed {
            if *topic_side == side && *state == wanted && began_by.is_some_and(|latest| *since <= latest) {
                topics.push(topic.clone());
            }
        }
        topics
    }
}
