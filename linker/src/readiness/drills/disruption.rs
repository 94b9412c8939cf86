//! Recognizes a failure, and its end, in repeated snapshots of one cluster. Pure: the caller supplies
//! snapshots and times.

use std::collections::{BTreeMap, BTreeSet};

use towpath_plans::readiness::FailureKind;
use towpath_wire::client::TopicPartition;

/// A wait is a stall if it exceeds this many times the longest wait before the failure, plus `STALL_MS_MIN`.
const USUAL_WAITS: i64 = 2;
const STALL_MS_MIN: i64 = 1_000;

#[derive(Clone, Default)]
pub(super) struct Snapshot {
    /// The leader and its epoch.
    pub leaders: BTreeMap<TopicPartition, (Option<i32>, i32)>,
    /// The epochs of the serving brokers by ID, in a cluster of bundled brokers.
    pub brokers: Option<BTreeMap<i32, u64>>,
    pub ends: BTreeMap<TopicPartition, i64>,
    /// Member IDs by group.
    pub members: BTreeMap<String, BTreeSet<String>>,
    pub committed: BTreeMap<(String, TopicPartition), i64>,
}

/// Something that advances while all is well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Signal {
    Responses,
    Commits(String, TopicPartition),
    Writes(String),
}

struct Wait {
    value: i64,
    /// When the signal last advanced, or had nothing to do.
    clear_ms: i64,
    /// How often it advanced before the failure.
    advances: u32,
}

pub(super) struct Disruption {
    kind: FailureKind,
    /// The topics that the failing component writes.
    pub outputs: BTreeSet<String>,
    /// Only the departure of one of these members is a failure.
    members_before: BTreeMap<String, BTreeSet<String>>,
    /// The brokers that have led one of the partitions.
    leaders_seen: BTreeSet<i32>,
    previous: Snapshot,
    previous_ms: i64,
    waits: BTreeMap<Signal, Wait>,
    /// The longest wait before the failure, by group; writes have no group.
    usual_ms: BTreeMap<Option<String>, i64>,
    is_armed: bool,
    /// Whether a group has lost all the members that it had before the failure.
    has_lost_all_members: bool,
    /// Whether the first sign was a change of members or leaders, and not a stall.
    began_with_change: bool,
    /// The first sign of the failure, and when it began.
    pub sign: Option<(String, i64)>,
    /// The longest stall.
    pub gap_ms: i64,
    /// The last time at which something was stalled or changed.
    pub disturbed_ms: i64,
}

impl Signal {
    fn group(&self) -> Option<String> {
        if let Signal::Commits(group, _) = self { Some(group.clone()) } else { None }
    }
}

impl Disruption {
    pub fn new(kind: FailureKind, first: Snapshot, now_ms: i64) -> Disruption {
        let (waits, usual_ms) = (BTreeMap::new(), BTreeMap::new());
        let previous = first.clone();
        let mut new = Disruption {
            kind,
            outputs: BTreeSet::new(),
            members_before: BTreeMap::new(),
            leaders_seen: BTreeSet::new(),
            previous,
            previous_ms: now_ms,
            waits,
            usual_ms,
            is_armed: false,
            has_lost_all_members: false,
            began_with_change: false,
            sign: None,
            gap_ms: 0,
            disturbed_ms: 0,
        };
        new.observe(Some(first), now_ms);
        new
    }

    /// Whether the group has committed often enough to know its usual wait.
    pub fn knows(&self, group: &str) -> bool {
        self.waits.iter().any(|(signal, wait)| {
            wait.advances >= 2 && matches!(signal, Signal::Commits(name, _) if name == group)
        })
    }

    /// Ends the baseline. What has not advanced until now cannot stall.
    pub fn arm(&mut self) {
        self.is_armed = true;
        self.members_before = self.previous.members.clone();
        self.waits
            .retain(|signal, wait| wait.advances >= if matches!(signal, Signal::Writes(_)) { 2 } else { 1 });
    }

    /// Whether every signal has advanced after `since_ms`, and none is stalled.
    pub fn is_calm_since(&self, since_ms: i64) -> bool {
        self.disturbed_ms < self.previous_ms && self.waits.values().all(|wait| wait.clear_ms > since_ms)
    }

    /// Whether members have only handed their partitions over to others, as in a scale-down. The rebalance can stall
    /// the others too, but only a member that fails stalls its partitions before it leaves.
    pub fn was_graceful(&self) -> bool {
        matches!(self.kind, FailureKind::Consumer | FailureKind::Processor)
            && self.began_with_change
            && !self.has_lost_all_members
    }

    /// `None`: the cluster has not responded.
    pub fn observe(&mut self, snapshot: Option<Snapshot>, now_ms: i64) {
        for (signal, value, is_pending) in
            snapshot.iter().flat_map(|snapshot| self.signals(snapshot, now_ms)).collect::<Vec<_>>()
        {
            if !self.is_armed {
                self.waits.entry(signal.clone()).or_insert(Wait { value, clear_ms: now_ms, advances: 0 });
            }
            self.check(&signal, now_ms);
            if let Some(wait) = self.waits.get_mut(&signal).filter(|wait| wait.value != value || !is_pending)
            {
                if !self.is_armed && wait.value != value && signal != Signal::Responses {
                    let usual_ms = self.usual_ms.entry(signal.group()).or_default();
                    *usual_ms = (now_ms - wait.clear_ms).max(*usual_ms);
                }
                *wait = Wait {
                    value,
                    clear_ms: now_ms,
                    advances: wait.advances + u32::from(wait.value != value),
                };
            }
        }
        match snapshot {
            Some(snapshot) => {
                if let Some(change) = self.change(&snapshot).filter(|_| self.is_armed) {
                    self.began_with_change |= self.sign.is_none();
                    self.sign.get_or_insert((change, self.previous_ms));
                    self.disturbed_ms = now_ms;
                }
                self.has_lost_all_members |= self.members_before.iter().any(|(group, before)| {
                    !before.is_empty()
                        && snapshot.members.get(group).is_none_or(|now| now.is_disjoint(before))
                });
                self.leaders_seen.extend(snapshot.leaders.values().filter_map(|(leader, _)| *leader));
                self.previous = snapshot;
            }
            None => self.check(&Signal::Responses, now_ms),
        }
        self.previous_ms = now_ms;
    }

    /// Each signal with its value, and whether it has something to do.
    fn signals(&self, snapshot: &Snapshot, now_ms: i64) -> Vec<(Signal, i64, bool)> {
        let mut signals = vec![(Signal::Responses, now_ms, true)];
        for ((group, id), committed) in &snapshot.committed {
            // The last offset may be a transaction marker, which some clients never commit.
            let is_pending = snapshot.ends.get(id).is_some_and(|end| committed + 1 < *end);
            signals.push((Signal::Commits(group.clone(), id.clone()), *committed, is_pending));
        }
        let mut written: BTreeMap<&String, i64> = BTreeMap::new();
        snapshot
            .ends
            .iter()
            .filter(|(id, _)| self.outputs.contains(&id.topic))
            .for_each(|(id, end)| *written.entry(&id.topic).or_default() += end);
        signals.extend(written.into_iter().map(|(topic, end)| (Signal::Writes(topic.clone()), end, true)));
        signals
    }

    fn check(&mut self, signal: &Signal, now_ms: i64) {
        let Some(wait) = self.waits.get(signal).filter(|_| self.is_armed) else { return };
        let usual_ms =
            self.usual_ms.get(&signal.group()).filter(|_| *signal != Signal::Responses).copied().unwrap_or(0);
        if now_ms - wait.clear_ms <= USUAL_WAITS * usual_ms + STALL_MS_MIN {
            return;
        }
        (self.gap_ms, self.disturbed_ms) = (self.gap_ms.max(now_ms - wait.clear_ms), now_ms);
        // A slow consumer is no broker failure, and an unreachable cluster is no consumer failure.
        let sign = match (signal, self.kind == FailureKind::Broker) {
            (Signal::Responses, true) => "the cluster stopped responding".to_owned(),
            (Signal::Commits(group, id), false) => format!("group {group} stopped committing {id}"),
            (Signal::Writes(topic), false) => format!("writes to {topic} stopped"),
            _ => return,
        };
        self.sign.get_or_insert((sign, wait.clear_ms));
    }

    fn change(&self, now: &Snapshot) -> Option<String> {
        if self.kind == FailureKind::Broker {
            // A cluster that balances itself changes leaders without any failure.
            if let (Some(before), Some(now)) = (&self.previous.brokers, &now.brokers) {
                let failed = before
                    .iter()
                    .find(|(id, epoch)| self.leaders_seen.contains(id) && now.get(id) != Some(epoch));
                return failed.map(|(id, _)| format!("broker {id} went down or restarted"));
            }
            let changed =
                self.previous.leaders.iter().find(|(id, leader)| now.leaders.get(id) != Some(leader));
            return changed.map(|(id, _)| format!("the leader of {id} changed or restarted"));
        }
        let has_left = |group: &String, member| {
            self.members_before.get(group).is_some_and(|before| before.contains(member))
                && !now.members.get(group).is_some_and(|now| now.contains(member))
        };
        let left = self
            .previous
            .members
            .iter()
            .find(|(group, members)| members.iter().any(|member| has_left(group, member)));
        left.map(|(group, _)| format!("a member left group {group}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes every 200 ms a partition that grows steadily and a group that commits every 2 s, except
    /// within `stalled`.
    fn watched(kind: FailureKind, stalled: std::ops::Range<i64>, until_ms: i64) -> Disruption {
        let id = TopicPartition::new("views", 0);
        let at = |now_ms: i64| {
            let committed = if stalled.contains(&now_ms) { stalled.start } else { now_ms } / 2_000 * 2_000;
            Snapshot {
                ends: [(id.clone(), now_ms)].into(),
                committed: [(("ranker".into(), id.clone()), committed)].into(),
                ..Snapshot::default()
            }
        };
        let mut disruption = Disruption::new(kind, at(0), 0);
        for now_ms in (200..=until_ms).step_by(200) {
            disruption.observe(Some(at(now_ms)), now_ms);
            if now_ms == 5_000 {
                assert!(disruption.knows("ranker"));
                disruption.arm();
            }
        }
        disruption
    }

    #[test]
    fn in_a_cluster_only_the_loss_of_a_broker_that_the_family_uses_is_a_failure() {
        let cluster = |leader: i32, serving: &[i32]| Snapshot {
            leaders: [(TopicPartition::new("views", 0), (Some(leader), leader))].into(),
            brokers: Some(serving.iter().map(|id| (*id, 1)).collect()),
            ..Snapshot::default()
        };
        let mut disruption = Disruption::new(FailureKind::Broker, cluster(1, &[1, 2, 3]), 0);
        disruption.arm();
        disruption.observe(Some(cluster(2, &[1, 2, 3])), 200);
        disruption.observe(Some(cluster(2, &[1, 2])), 400);
        assert_eq!(disruption.sign, None);
        disruption.observe(Some(cluster(1, &[1])), 600);
        assert_eq!(disruption.sign, Some(("broker 2 went down or restarted".into(), 400)));
    }

    #[test]
    fn a_member_has_failed_only_if_its_partitions_stall_before_it_leaves() {
        for (stalled, is_graceful) in [(10_000..13_000, true), (4_000..13_000, false)] {
            let at = |now_ms: i64| {
                let id = TopicPartition::new("views", 0);
                let committed = if stalled.contains(&now_ms) { stalled.start } else { now_ms };
                let members = ["a", "b"].into_iter().take(if now_ms < 10_000 { 2 } else { 1 });
                Snapshot {
                    ends: [(id.clone(), now_ms)].into(),
                    committed: [(("ranker".into(), id), committed)].into(),
                    members: [("ranker".into(), members.map(String::from).collect())].into(),
                    ..Snapshot::default()
                }
            };
            let mut disruption = Disruption::new(FailureKind::Consumer, at(0), 0);
            for now_ms in (200..15_000).step_by(200) {
                disruption.observe(Some(at(now_ms)), now_ms);
                if now_ms == 2_000 {
                    disruption.arm();
                }
            }
            assert!(disruption.gap_ms >= 3_000);
            assert_eq!(disruption.was_graceful(), is_graceful);
        }
    }

    #[test]
    fn the_usual_commit_interval_is_no_failure() {
        assert_eq!(watched(FailureKind::Consumer, 0..0, 60_000).sign, None);
    }

    #[test]
    fn a_stall_counts_from_the_last_commit_until_the_next_and_only_for_its_kind() {
        assert!(!watched(FailureKind::Consumer, 10_000..18_000, 17_000).is_calm_since(9_000));
        let ended = watched(FailureKind::Consumer, 10_000..18_000, 21_000);
        assert_eq!(ended.sign, Some(("group ranker stopped committing views-0".into(), 10_000)));
        assert_eq!((ended.gap_ms, ended.disturbed_ms, ended.is_calm_since(18_000)), (8_000, 18_000, true));
        assert_eq!(watched(FailureKind::Broker, 10_000..18_000, 21_000).sign, None);
    }
}
