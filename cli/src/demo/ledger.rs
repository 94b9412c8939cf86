//! The demo's ledger: which records were acknowledged, which each group received, which were lost or
//! duplicated.
//!
//! Pure: producers and consumers enter what they saw, [`Ledger::totals`] evaluates it. A group's life is a
//! sequence of *stints*, one for each time that it ran on one side; a move begins the next. A record that is
//! delivered again is *duplicated* when the group had committed past it (in an earlier stint, or before in
//! the same one), and *redelivered* when it had not: that is Kafka's at-least-once, with or without a
//! migration.

use std::collections::HashMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Where a group runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    /// The cluster that is left.
    Source,
    /// The cluster that is moved to.
    Target,
}

/// Where a record is. Offsets are the same on both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordPosition {
    /// Index of the topic in [`Ledger`].
    pub topic: usize,
    pub partition: i32,
    pub offset: i64,
}

/// One record as a consumer received it.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// The number that the producer wrote into it.
    pub number: u64,
    /// Where it stood.
    pub position: RecordPosition,
    /// Digest of key and value.
    pub digest: u64,
    /// The side that delivered it.
    pub side: Side,
    /// When, on the demo's clock.
    pub at: Duration,
}

/// What one group has been given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupTotals {
    pub group: String,
    /// Records of its topics that were acknowledged.
    pub produced: u64,
    /// Records that it received, each counted once.
    pub delivered: u64,
    /// Records that it never received.
    pub lost: u64,
    /// Deliveries of records that it had committed past.
    pub duplicated: u64,
    /// Deliveries beyond the first of records that it had not committed past.
    pub redelivered_uncommitted: u64,
    /// Deliveries whose key, value or position is not what was produced.
    pub altered: u64,
    /// Deliveries by a side that the group had never been moved to.
    pub stray: u64,
}

/// The pause of a move, as the consumers measured it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// From the last delivery on the side that was left, of a record that was not delivered again, to the
    /// first on the other side. After a rolling redeploy: the longest time without a delivery.
    pub pause: Duration,
    /// How long evicted consumers read on after the first delivery on the other side.
    pub overlap: Duration,
}

#[derive(Clone, Copy)]
struct Produced {
    position: RecordPosition,
    digest: u64,
}

struct Seen {
    position: RecordPosition,
    digest: u64,
    last_stint: usize,
    last_at: Duration,
}

/// Next offset to read, by topic and partition.
type CommittedOffsets = HashMap<(usize, i32), i64>;

struct Stint {
    side: Side,
    first_at: Option<Duration>,
    last_at: Option<Duration>,
    committed: CommittedOffsets,
}

struct Redelivery {
    position: RecordPosition,
    stint: usize,
    committed_before: bool,
}

/// A move of a group whose members keep their connections.
struct CoordinatorMove {
    longest_gap: Duration,
    has_ended: bool,
}

struct Group {
    name: String,
    topics: Vec<usize>,
    stints: Vec<Stint>,
    /// Whether members on both sides share the partitions. Such a group has a single stint.
    is_rolling: bool,
    coordinator_moves: Vec<CoordinatorMove>,
    /// During a rollback drill: the side to which the group returns without notice.
    returns_to: Option<Side>,
    seen: HashMap<u64, Seen>,
    redeliveries: Vec<Redelivery>,
    altered: u64,
    stray: u64,
}

/// Everything that was counted.
pub struct Ledger {
    produced: HashMap<u64, Produced>,
    groups: Vec<Group>,
}

impl Ledger {
    /// Ledger of groups with the topics that each reads. Every group starts on the source.
    pub fn new(groups: &[(&str, &[usize])]) -> Ledger {
        let first = || Stint { side: Side::Source, first_at: None, last_at: None, committed: HashMap::new() };
        let groups = groups.iter().map(|(name, topics)| Group {
            name: (*name).to_owned(),
            topics: topics.to_vec(),
            stints: vec![first()],
            is_rolling: false,
            coordinator_moves: Vec::new(),
            returns_to: None,
            seen: HashMap::new(),
            redeliveries: Vec::new(),
            altered: 0,
            stray: 0,
        });
        Ledger { produced: HashMap::new(), groups: groups.collect() }
    }

    /// The cluster acknowledged a record.
    pub fn acknowledged(&mut self, number: u64, position: RecordPosition, digest: u64) {
        self.produced.insert(number, Produced { position, digest });
    }

    /// How many records were acknowledged.
    pub fn records(&self) -> u64 {
        self.produced.len() as u64
    }

    pub fn records_of(&self, topic: usize) -> u64 {
        self.produced.values().filter(|it| it.position.topic == topic).count() as u64
    }

    /// From here on, the group's members consume on both sides.
    pub fn redeploy_begins(&mut self, group: usize) {
        self.groups[group].is_rolling = true;
    }

    /// The members have continued after the group's latest move, so later gaps are not part of its pause.
    pub fn move_ends(&mut self, group: usize) {
        if let Some(latest) = self.groups[group].coordinator_moves.last_mut() {
            latest.has_ended = true;
        }
    }

    /// From here on, deliveries on `to` belong to the group's next stint.
    pub fn move_begins(&mut self, group: usize, to: Side) {
        if self.groups[group].is_rolling {
            let begun = CoordinatorMove { longest_gap: Duration::ZERO, has_ended: false };
            return self.groups[group].coordinator_moves.push(begun);
        }
        let stint = Stint { side: to, first_at: None, last_at: None, committed: HashMap::new() };
        self.groups[group].stints.push(stint);
    }

    /// A move to `via` begins. The move back begins with the first delivery on the other side after one on
    /// `via`.
    pub fn round_trip_begins(&mut self, group: usize, via: Side) {
        self.groups[group].returns_to = self.groups[group].stints.last().map(|stint| stint.side);
        self.move_begins(group, via);
    }

    /// A member of a group received a record.
    pub fn delivered(&mut self, group: usize, delivery: Delivery) {
        let has_arrived = self.groups[group].stints.last().is_some_and(|stint| stint.first_at.is_some());
        if let Some(home) =
            self.groups[group].returns_to.take_if(|home| has_arrived && *home == delivery.side)
        {
            self.move_begins(group, home);
        }
        let group = &mut self.groups[group];
        let Some(stint) = group.stint_on(delivery.side) else {
            group.stray += 1;
            return;
        };
        let Delivery { position, digest, at, .. } = delivery;
        let current = &mut group.stints[stint];
        current.first_at.get_or_insert(at);
        let gap = at.saturating_sub(current.last_at.replace(at).unwrap_or(at));
        if let Some(latest) = group.coordinator_moves.last_mut().filter(|latest| !latest.has_ended) {
            latest.longest_gap = latest.longest_gap.max(gap);
        }
        let committed_before = current.has_committed(position);
        let Some(seen) = group.seen.get_mut(&delivery.number) else {
            group.seen.insert(delivery.number, Seen { position, digest, last_stint: stint, last_at: at });
            return;
        };
        if (seen.position, seen.digest) != (position, digest) {
            group.altered += 1;
        }
        (seen.last_stint, seen.last_at) = (stint, at);
        group.redeliveries.push(Redelivery { position, stint, committed_before });
    }

    /// A member received something that the demo's producers can not have written.
    pub fn unreadable(&mut self, group: usize) {
        self.groups[group].altered += 1;
    }

    /// A member's commit was acknowledged: `offset` is the next offset to read.
    pub fn committed(&mut self, group: usize, side: Side, topic: usize, partition: i32, offset: i64) {
        let group = &mut self.groups[group];
        // Without a stint there was no delivery either, and nothing to commit.
        let Some(stint) = group.stint_on(side) else { return };
        let held = group.stints[stint].committed.entry((topic, partition)).or_insert(offset);
        *held = offset.max(*held);
    }

    /// Whether `group` has received every record of its topics that was acknowledged.
    pub fn is_complete(&self, group: usize) -> bool {
        let group = &self.groups[group];
        self.of_topics(group).all(|(number, _)| group.seen.contains_key(number))
    }

    /// How a move of the group looked, the first with number 0; `None` until something was delivered after
    /// it. Final once the demo has ended: records may be delivered again later, and evicted consumers may
    /// read on.
    pub fn pause(&self, group: usize, number: usize) -> Option<Pause> {
        let group = &self.groups[group];
        if let Some(moved) = group.coordinator_moves.get(number) {
            return Some(Pause { pause: moved.longest_gap, overlap: Duration::ZERO });
        }
        let (left, entered) = (group.stints.get(number)?, group.stints.get(number + 1)?);
        let first = entered.first_at?;
        let kept = group.seen.values().filter(|seen| seen.last_stint == number).map(|seen| seen.last_at);
        let last_kept = kept.filter(|at| *at <= first).max().unwrap_or(first);
        let overlap = left.last_at.map_or(Duration::ZERO, |last| last.saturating_sub(first));
        Some(Pause { pause: first.saturating_sub(last_kept), overlap })
    }

    /// The totals of one group.
    pub fn totals(&self, group: usize) -> GroupTotals {
        let group = &self.groups[group];
        let mut totals = GroupTotals {
            group: group.name.clone(),
            delivered: group.seen.len() as u64,
            altered: group.altered,
            stray: group.stray,
            ..GroupTotals::default()
        };
        for (number, produced) in self.of_topics(group) {
            totals.produced += 1;
            match group.seen.get(number) {
                None => totals.lost += 1,
                Some(seen) if (seen.position, seen.digest) != (produced.position, produced.digest) => {
                    totals.altered += 1;
                }
                Some(_) => {}
            }
        }
        for again in &group.redeliveries {
            let earlier = &group.stints[..again.stint];
            if again.committed_before || earlier.iter().any(|stint| stint.has_committed(again.position)) {
                totals.duplicated += 1;
            } else {
                totals.redelivered_uncommitted += 1;
            }
        }
        totals
    }

    /// How many moves of a group have begun.
    pub fn moves(&self, group: usize) -> usize {
        self.groups[group].stints.len() - 1 + self.groups[group].coordinator_moves.len()
    }

    fn of_topics<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = (&'a u64, &'a Produced)> {
        self.produced.iter().filter(|(_, produced)| group.topics.contains(&produced.position.topic))
    }
}

impl Group {
    /// The latest stint on `side`. Evicted consumers that read on belong to the stint that they were in.
    fn stint_on(&self, side: Side) -> Option<usize> {
        self.stints.iter().rposition(|stint| self.is_rolling || stint.side == side)
    }
}

impl Stint {
    fn has_committed(&self, position: RecordPosition) -> bool {
        self.committed.get(&(position.topic, position.partition)).is_some_and(|next| *next > position.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: usize = 0;

    fn position(offset: i64) -> RecordPosition {
        RecordPosition { topic: 0, partition: 3, offset }
    }

    /// Ledger in which `records` were acknowledged, each at the offset of its number.
    fn ledger(records: u64) -> Ledger {
        let mut ledger = Ledger::new(&[("ranker", &[0])]);
        for number in 0..records {
            ledger.acknowledged(number, position(number as i64), 7);
        }
        ledger
    }

    fn deliver(ledger: &mut Ledger, number: u64, side: Side, at_ms: u64) {
        let at = Duration::from_millis(at_ms);
        ledger.delivered(GROUP, Delivery { number, position: position(number as i64), digest: 7, side, at });
    }

    fn commit(ledger: &mut Ledger, side: Side, offset: i64) {
        ledger.committed(GROUP, side, 0, 3, offset);
    }

    #[test]
    fn a_record_that_was_never_delivered_is_lost() {
        let mut ledger = ledger(3);
        deliver(&mut ledger, 0, Side::Source, 1);
        deliver(&mut ledger, 2, Side::Source, 2);
        assert!(!ledger.is_complete(GROUP));
        let totals = ledger.totals(GROUP);
        assert_eq!((totals.produced, totals.delivered, totals.lost), (3, 2, 1));
        deliver(&mut ledger, 1, Side::Source, 3);
        assert!(ledger.is_complete(GROUP));
        assert_eq!(ledger.totals(GROUP).lost, 0);
    }

    #[test]
    fn a_record_of_a_topic_that_the_group_does_not_read_is_not_missed() {
        let mut ledger = ledger(0);
        ledger.acknowledged(0, RecordPosition { topic: 1, ..position(0) }, 7);
        assert!(ledger.is_complete(GROUP));
        assert_eq!(ledger.totals(GROUP), GroupTotals { group: "ranker".into(), ..GroupTotals::default() });
    }

    #[test]
    fn what_was_committed_before_a_move_must_not_come_again() {
        let mut ledger = ledger(2);
        deliver(&mut ledger, 0, Side::Source, 1);
        deliver(&mut ledger, 1, Side::Source, 2);
        commit(&mut ledger, Side::Source, 1);
        ledger.move_begins(GROUP, Side::Target);
        deliver(&mut ledger, 1, Side::Target, 5);
        let totals = ledger.totals(GROUP);
        assert_eq!((totals.duplicated, totals.redelivered_uncommitted), (0, 1));
        deliver(&mut ledger, 0, Side::Target, 6);
        assert_eq!(ledger.totals(GROUP).duplicated, 1);
    }

    #[test]
    fn a_commit_that_was_heard_of_late_counts_for_the_stint_it_was_made_in() {
        let mut ledger = ledger(1);
        deliver(&mut ledger, 0, Side::Source, 1);
        ledger.move_begins(GROUP, Side::Target);
        deliver(&mut ledger, 0, Side::Target, 5);
        commit(&mut ledger, Side::Target, 1);
        assert_eq!(ledger.totals(GROUP).duplicated, 0);
        commit(&mut ledger, Side::Source, 1);
        assert_eq!(ledger.totals(GROUP).duplicated, 1);
    }

    #[test]
    fn on_one_side_only_what_was_committed_before_counts() {
        let mut ledger = ledger(1);
        deliver(&mut ledger, 0, Side::Source, 1);
        deliver(&mut ledger, 0, Side::Source, 2);
        commit(&mut ledger, Side::Source, 1);
        assert_eq!(ledger.totals(GROUP).redelivered_uncommitted, 1);
        deliver(&mut ledger, 0, Side::Source, 3);
        let totals = ledger.totals(GROUP);
        assert_eq!((totals.duplicated, totals.redelivered_uncommitted), (1, 1));
    }

    #[test]
    fn a_group_moved_on_and_set_back_is_seen() {
        let mut ledger = ledger(3);
        for number in 0..3 {
            deliver(&mut ledger, number, Side::Source, number);
        }
        ledger.move_begins(GROUP, Side::Target);
        commit(&mut ledger, Side::Target, 3);
        ledger.move_begins(GROUP, Side::Source);
        deliver(&mut ledger, 2, Side::Source, 9);
        assert_eq!(ledger.totals(GROUP).duplicated, 1);
    }

    #[test]
    fn other_contents_or_another_place_is_altered() {
        let mut ledger = ledger(2);
        let at = Duration::ZERO;
        let delivery = Delivery { number: 0, position: position(0), digest: 8, side: Side::Source, at };
        ledger.delivered(GROUP, delivery);
        ledger.delivered(GROUP, Delivery { number: 1, position: position(0), digest: 7, ..delivery });
        ledger.unreadable(GROUP);
        assert_eq!(ledger.totals(GROUP).altered, 3);
    }

    #[test]
    fn a_held_member_that_is_given_a_record_is_seen() {
        let mut ledger = ledger(1);
        deliver(&mut ledger, 0, Side::Target, 1);
        assert_eq!((ledger.totals(GROUP).stray, ledger.totals(GROUP).lost), (1, 1));
    }

    #[test]
    fn a_pause_runs_from_the_last_delivery_that_counted_to_the_first_after_the_move() {
        let mut ledger = ledger(4);
        deliver(&mut ledger, 0, Side::Source, 100);
        deliver(&mut ledger, 1, Side::Source, 200);
        ledger.move_begins(GROUP, Side::Target);
        assert_eq!(ledger.pause(GROUP, 0), None);
        // Record 1 was not committed; an evicted consumer reads on until its next heartbeat.
        deliver(&mut ledger, 1, Side::Target, 450);
        deliver(&mut ledger, 2, Side::Source, 480);
        deliver(&mut ledger, 2, Side::Target, 500);
        let expected = Pause { pause: Duration::from_millis(350), overlap: Duration::from_millis(30) };
        assert_eq!((ledger.pause(GROUP, 0), ledger.pause(GROUP, 1)), (Some(expected), None));
    }
}
