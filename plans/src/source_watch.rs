//! The watch of a completed family's source.
//!
//! Nobody knows every client of a cluster, and a nightly job can stay hidden for a day. Instead of waiting for that day, `complete`
//! leaves the rest of the quiet period to this watch. A **late write** is a record that a producer writes to the source
//! after the completion. During the period, it is copied without a command. Afterwards it only raises an alarm, because an
//! old cluster is often reused for tests.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Plan;
use crate::alarms::{Alarm, AlarmKind, Fix, FixAction};
use crate::evidence::TopicLateWrites;
use crate::gates::{Risk, TopicQuietPeriod, shell_word};
use crate::model::{format_count, format_rounded};

/// The quiet period of a new topic is one minute, which would protect nobody.
pub const COPYING_MS_MIN: i64 = 60 * 60_000;

/// By name.
pub type WatchedTopics = BTreeMap<String, WatchedTopic>;

/// A change of a family's watch, as the journal records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchChange {
    Begun(WatchedTopics),
    /// Only the topics that have changed.
    Advanced(WatchedTopics),
    Ended,
}

impl WatchChange {
    pub fn apply_to(&self, watch: &mut Option<WatchedTopics>) {
        match (self, watch) {
            (WatchChange::Begun(topics), watch) => *watch = Some(topics.clone()),
            (WatchChange::Advanced(changed), Some(topics)) => topics.extend(changed.clone()),
            (WatchChange::Advanced(_), None) => {}
            (WatchChange::Ended, watch) => *watch = None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedTopic {
    /// The ID of the topic that `partitions` describe. Nil if the source has no topic IDs.
    pub source_id: Uuid,
    /// By index.
    pub partitions: Vec<WatchedPartition>,
    /// The link's producer IDs on the source. Their last batches can arrive after the completion.
    pub link_producers: BTreeSet<i64>,
    /// The producer IDs under which late writes were copied to the target.
    pub copiers: BTreeSet<i64>,
    /// How long each late write extends `copies_until_ms`.
    pub quiet_ms: i64,
    pub copies_until_ms: i64,
    /// Whether the topic has been observed after that time.
    pub is_quiet: bool,
    /// Whether another family has taken this new topic over.
    pub is_excluded: bool,
    /// Whether the family was completed without the source. The offsets that the target has are then unknown, so the
    /// watch copies nothing, and only reports that the source has returned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_given_up: bool,
    pub last_write_ms: Option<i64>,
    /// The last direct write before the completion, if no producer has been seen on the target since.
    pub unmoved_write_ms: Option<i64>,
    /// Whether the source has deleted or truncated the topic since the completion.
    pub was_replaced: bool,
    /// Whether the target already had the uncopied records that were sampled last.
    pub has_dual_writes: bool,
    pub copied: u64,
    /// The keys whose newer record on the target was appended again behind a copy.
    pub repaired_keys: u64,
    /// The direct writes that `complete --accept strays` has given up, and the late writes that the source deleted before
    /// their copy. Offsets that were never read count as records.
    pub lost: u64,
    /// The offsets that cannot be read yet, for example behind an open transaction. `None` if there have never been any.
    pub unread: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedPartition {
    /// The target has every record before this offset of the source.
    pub next: i64,
    /// The offset up to which the late writes are counted in `uncopied`.
    pub counted_to: i64,
    pub uncopied: u64,
    pub copied: u64,
    /// A copy that may have been sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<LateCopy>,
}

/// One batch for the target. It is journaled before it is sent, and is the only batch of its producer epoch in the
/// partition. The target therefore appends it once, however often it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateCopy {
    /// The batch has the late writes from [`WatchedPartition::next`] up to this offset.
    pub to: i64,
    pub records: u64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The target does not have the batch before this offset.
    pub target_from: i64,
}

impl WatchedPartition {
    pub fn at(offset: i64) -> WatchedPartition {
        WatchedPartition { next: offset, counted_to: offset, uncopied: 0, copied: 0, copy: None }
    }
}

impl WatchedTopic {
    /// A topic without partitions yet. Its producers were cut over at `cutover_ms`.
    pub fn new(period: TopicQuietPeriod, cutover_ms: i64) -> WatchedTopic {
        let earliest_end_ms = period.since_ms.max(cutover_ms) + COPYING_MS_MIN;
        WatchedTopic {
            quiet_ms: period.length_ms.max(COPYING_MS_MIN),
            copies_until_ms: earliest_end_ms.max(period.since_ms + period.length_ms),
            ..WatchedTopic::default()
        }
    }

    /// Its totals are zero, so that they replace earlier ones in the evidence.
    pub fn excluded() -> WatchedTopic {
        WatchedTopic { is_quiet: true, is_excluded: true, unread: Some(0), ..WatchedTopic::default() }
    }

    pub fn given_up() -> WatchedTopic {
        WatchedTopic { is_quiet: true, is_given_up: true, ..WatchedTopic::default() }
    }

    pub fn uncopied(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.uncopied).sum()
    }

    /// A topic that was created again may receive the records of a migration back, which must not return.
    pub fn copies_unasked(&self, now_ms: i64) -> bool {
        now_ms < self.copies_until_ms && !self.was_replaced && !self.has_dual_writes
    }

    /// The source has the topic with this ID and number of partitions. Without IDs, only a deletion in between shows that
    /// it is another topic.
    pub fn observe(&mut self, id: Uuid, partitions: usize) {
        if id != self.source_id && !id.is_nil() && !self.source_id.is_nil() {
            self.observe_deletion();
            self.partitions.clear();
        }
        if !id.is_nil() {
            self.source_id = id;
        }
        if partitions > self.partitions.len() {
            self.partitions.resize(partitions, WatchedPartition::at(0));
        }
    }

    /// If the same ID returns, the topic was only hidden. Its offsets are therefore kept, or all its records would count as
    /// late writes.
    pub fn observe_deletion(&mut self) {
        for index in 0..self.partitions.len() {
            self.observe_truncation(index, self.partitions[index].counted_to);
        }
        if self.source_id.is_nil() {
            self.partitions.clear();
        }
        self.was_replaced = true;
    }

    /// The partition now ends at `end`, so later records reuse offsets that were already counted.
    pub fn observe_truncation(&mut self, index: usize, end: i64) {
        let partition = &mut self.partitions[index];
        self.lost += partition.uncopied;
        *partition = WatchedPartition { copied: partition.copied, ..WatchedPartition::at(end) };
        self.was_replaced = true;
    }

    /// The partition has `records` further late writes before offset `to`, and had deleted `deleted` of those offsets.
    pub fn count(&mut self, index: usize, to: i64, records: u64, deleted: u64, now_ms: i64) {
        let partition = &mut self.partitions[index];
        partition.counted_to = to;
        partition.uncopied += records;
        if partition.uncopied == 0 {
            partition.next = to;
        }
        self.lost += deleted;
        if records + deleted > 0 {
            self.last_write_ms = Some(now_ms);
            if now_ms < self.copies_until_ms {
                self.copies_until_ms = self.copies_until_ms.max(now_ms + self.quiet_ms);
            }
        }
    }

    /// The target has the partition's journaled copy. Counted records that no copy has found were deleted meanwhile. In a
    /// compacted topic, that means that a later record has replaced them.
    pub fn confirm_copy(&mut self, index: usize, is_compacted: bool) {
        let partition = &mut self.partitions[index];
        let Some(copy) = partition.copy.take() else { return };
        partition.next = copy.to;
        partition.uncopied = partition.uncopied.saturating_sub(copy.records);
        partition.copied += copy.records;
        self.copied += copy.records;
        if partition.next >= partition.counted_to {
            let missing = std::mem::take(&mut partition.uncopied);
            if !is_compacted {
                self.lost += missing;
            }
        }
    }

    /// The last write of a producer that is still expected on the source.
    pub fn remaining_write_ms(&self, now_ms: i64) -> Option<i64> {
        let last_ms = self.last_write_ms.or(self.unmoved_write_ms)?;
        (self.uncopied() > 0 || now_ms < last_ms + self.quiet_ms).then_some(last_ms)
    }

    pub fn set_unread(&mut self, offsets: u64) {
        if offsets > 0 || self.unread.is_some() {
            self.unread = Some(offsets);
        }
    }

    /// `None` if the topic has had no late write.
    pub fn totals(&self, name: &str) -> Option<TopicLateWrites> {
        if self.last_write_ms.is_none() && self.lost == 0 && self.unread.is_none() {
            return None;
        }
        Some(TopicLateWrites {
            topic: name.to_owned(),
            copied: self.copied,
            uncopied: self.uncopied(),
            lost: self.lost,
            unread: self.unread.unwrap_or(0),
            repaired_keys: self.repaired_keys,
        })
    }

    /// `failure` is why the last attempt to read or copy has failed.
    pub fn alarm(
        &self,
        name: &str,
        plan: &Plan,
        failure: Option<&WatchFailure>,
        now_ms: i64,
    ) -> Option<Alarm> {
        let (family, source, target) = (&plan.family, &plan.source, &plan.target);
        let redeploy = format!("redeploy the producer of {name} with the bootstrap.servers of {target}");
        let copy = FixAction::CopyDirectWrites.of(family);
        let release = FixAction::ReleaseFence.of(family);
        let uncopied = format_count(self.uncopied(), "record");
        let unread = self.unread.unwrap_or(0);
        let first = failure.map(|failure| format!("{}; then ", failure.fix)).unwrap_or_default();
        let alarm = if self.uncopied() == 0
            && unread > 0
            && (failure.is_some() || self.last_write_ms.is_none())
        {
            let why = failure.map_or("a transaction is open", |failure| &failure.cause);
            let cause = format!(
                "{source} has {} in {name} that cannot be read yet: {why}",
                format_count(unread, "new offset")
            );
            Alarm::new(AlarmKind::DirectWrites, cause, format!("{first}{redeploy}"))
        } else if self.uncopied() == 0 || (self.copies_unasked(now_ms) && failure.is_none()) {
            if now_ms >= self.last_write_ms? + self.quiet_ms {
                return None;
            }
            let cause = format!(
                "a producer still writes {name} on {source}; `towpath strays list {}` counts its records",
                shell_word(family)
            );
            Alarm::new(AlarmKind::LateWrites, cause, redeploy)
        } else if self.has_dual_writes {
            let cause = format!(
                "{source} has {uncopied} in {name} that were not copied, because {target} already has the sampled ones: a \
                 producer or a replicator writes to both clusters"
            );
            let fix = Fix::with(copy.accepting(Risk::DualWrites), |command| {
                format!(
                    "stop the writes to {source}; if another producer may have written there too, run {command}, which \
                     doubles the equal records; otherwise end the watch with `{release}`"
                )
            });
            Alarm::new(AlarmKind::DualWrites, cause, fix)
        } else {
            let why =
                failure.map(|failure| format!("; the copy fails: {}", failure.cause)).unwrap_or_default();
            let cause = format!(
                "only {source} has {uncopied} that a producer wrote to {name} after the completion{why}"
            );
            let fix = Fix::with(copy, |command| {
                format!(
                    "{first}{redeploy}, and run {command}; if {source} is now used for tests, run `{release}` instead"
                )
            });
            Alarm::new(AlarmKind::DirectWrites, cause, fix)
        };
        Some(alarm.of_cluster(source).of_topic(name))
    }
}

/// Why the service cannot read or copy late writes.
#[derive(Clone, Debug)]
pub struct WatchFailure {
    pub cause: String,
    pub fix: String,
}

/// What the service has observed on the source, apart from the journaled topics.
pub struct SourceObserved<'a> {
    /// Why the source has not been observed recently.
    pub unobserved: Option<&'a str>,
    /// The topics in which an open transaction or a backlog may hide late writes.
    pub undecided_topics: &'a [String],
    /// The groups that have consumers on the source, whether a plan names them or not.
    pub active_groups: &'a [String],
    /// Why consumers on the source could go unnoticed.
    pub hidden_groups: Option<&'a WatchFailure>,
}

/// Whether a family still needs its source, and a sentence that says why.
pub struct SourceVerdict {
    pub can_switch_off: bool,
    pub summary: String,
}

/// When the last topic's late writes are no longer copied without a command.
pub fn quiet_until_ms(topics: &WatchedTopics) -> i64 {
    topics.values().map(|topic| topic.copies_until_ms).max().unwrap_or(0)
}

/// Whether every topic has been observed at the end of its quiet period, so that the source may disappear.
pub fn is_quiet(topics: &WatchedTopics) -> bool {
    topics.values().all(|topic| topic.is_quiet)
}

pub fn is_given_up(topics: &WatchedTopics) -> bool {
    topics.values().any(|topic| topic.is_given_up)
}

/// The source has the topics of a family that was completed without it.
pub fn returned_alarm(plan: &Plan) -> Alarm {
    let (source, target) = (&plan.source, &plan.target);
    let cause = format!(
        "{source} serves the family's topics, although the family was completed without it; its consumers process records \
         again, and none of its records reaches {target}"
    );
    let fix = Fix::with(FixAction::ReleaseFence.of(&plan.family), |command| {
        format!("switch {source} off; or stop the family's clients there, and then run {command}")
    });
    Alarm::new(AlarmKind::SourceStillServes, cause, fix).of_cluster(source)
}

pub fn unobserved_alarm(plan: &Plan, failure: &WatchFailure) -> Alarm {
    let source = &plan.source;
    let cause = format!(
        "{source} cannot be observed during the quiet period, so late writes are not copied: {}",
        failure.cause
    );
    let fix = Fix::with(FixAction::ReleaseFence.of(&plan.family), |command| {
        format!("{}; if {source} is switched off for good, run {command}", failure.fix)
    });
    Alarm::new(AlarmKind::SourceUnobserved, cause, fix).of_cluster(source)
}

pub fn source_verdict(
    plan: &Plan,
    topics: &WatchedTopics,
    seen: &SourceObserved,
    now_ms: i64,
) -> SourceVerdict {
    let (family, source) = (shell_word(&plan.family), &plan.source);
    if is_given_up(topics) {
        let summary = format!("the family was completed without {source}, so keep {source} switched off");
        return SourceVerdict { can_switch_off: true, summary };
    }
    let uncopied = topics.iter().filter(|(_, topic)| topic.uncopied() > 0);
    let uncopied = Vec::from_iter(uncopied.map(|(name, _)| name.as_str()));
    let remaining_ms = quiet_until_ms(topics) - now_ms;
    let needed = if !uncopied.is_empty() {
        format!(
            "keep {source} and this service running, because only it has the latest records of {}",
            uncopied.join(", ")
        )
    } else if let Some(cause) = seen.unobserved {
        format!("{source} is not observed, so late writes would not be noticed: {cause}")
    } else if remaining_ms > 0 {
        format!(
            "keep {source} and this service running for {} more, the rest of the quiet period; until then, a forgotten \
             producer's records are copied, and a forgotten consumer raises an alarm",
            format_rounded(remaining_ms.unsigned_abs())
        )
    } else if !seen.active_groups.is_empty() {
        format!("keep {source} running until the consumers of {} have left it", seen.active_groups.join(", "))
    } else if !seen.undecided_topics.is_empty() {
        format!(
            "keep {source} running until its latest offsets of {} are read",
            seen.undecided_topics.join(", ")
        )
    } else if let Some(WatchFailure { cause, fix }) = seen.hidden_groups {
        format!(
            "no client of this family is seen on {source}, but a consumer could be hidden: {cause}; {fix}, or check the \
             consumer groups of {source} yourself before you switch it off"
        )
    } else {
        let summary = format!(
            "this family no longer needs {source}; until {source} is switched off, or until `towpath fence release {family}`, \
             a forgotten client still raises an alarm"
        );
        return SourceVerdict { can_switch_off: true, summary };
    };
    SourceVerdict { can_switch_off: false, summary: needed }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = COPYING_MS_MIN;
    const QUIET: SourceObserved =
        SourceObserved { unobserved: None, undecided_topics: &[], active_groups: &[], hidden_groups: None };

    fn plan() -> Plan {
        Plan::new("orders", "legacy", "next")
    }

    /// Its quiet period lasts from 0 to 2 hours.
    fn topic() -> WatchedTopic {
        let period = TopicQuietPeriod { since_ms: 0, length_ms: 2 * HOUR };
        WatchedTopic { partitions: vec![WatchedPartition::at(10)], ..WatchedTopic::new(period, 0) }
    }

    fn copy(topic: &mut WatchedTopic, to: i64, records: u64) {
        let copy = LateCopy { to, records, producer_id: 1, producer_epoch: 0, target_from: 0 };
        topic.partitions[0].copy = Some(copy);
        topic.confirm_copy(0, false);
    }

    fn alarm_kind(topic: &WatchedTopic, now_ms: i64) -> Option<AlarmKind> {
        topic.alarm("orders", &plan(), None, now_ms).map(|alarm| alarm.kind)
    }

    fn can_switch_off(topic: &WatchedTopic, seen: &SourceObserved, now_ms: i64) -> bool {
        source_verdict(&plan(), &[("orders".to_owned(), topic.clone())].into(), seen, now_ms).can_switch_off
    }

    #[test]
    fn a_write_during_the_quiet_period_begins_it_again() {
        let mut topic = topic();
        topic.count(0, 13, 3, 0, HOUR);
        assert!(topic.copies_unasked(3 * HOUR - 1) && !topic.copies_unasked(3 * HOUR));
        copy(&mut topic, 13, 3);
        assert_eq!(alarm_kind(&topic, 3 * HOUR - 1), Some(AlarmKind::LateWrites));
        assert_eq!(alarm_kind(&topic, 3 * HOUR), None);
        assert!(!can_switch_off(&topic, &QUIET, 3 * HOUR - 1) && can_switch_off(&topic, &QUIET, 3 * HOUR));
    }

    #[test]
    fn a_write_after_the_quiet_period_waits_for_a_command() {
        let mut topic = topic();
        topic.count(0, 13, 3, 0, 2 * HOUR);
        assert!(!topic.copies_unasked(2 * HOUR));
        assert_eq!(alarm_kind(&topic, 100 * HOUR), Some(AlarmKind::DirectWrites));
        assert!(!can_switch_off(&topic, &QUIET, 100 * HOUR));
        copy(&mut topic, 13, 3);
        assert!(can_switch_off(&topic, &QUIET, 100 * HOUR));
    }

    #[test]
    fn the_links_own_last_batches_are_no_late_writes() {
        let mut topic = topic();
        topic.count(0, 13, 0, 0, HOUR);
        assert_eq!((topic.partitions[0].next, topic.totals("orders")), (13, None));
    }

    #[test]
    fn every_counted_record_ends_as_copied_or_lost() {
        let mut topic = topic();
        topic.count(0, 20, 8, 2, HOUR);
        copy(&mut topic, 20, 5);
        topic.count(0, 24, 4, 0, HOUR);
        topic.observe_deletion();
        assert_eq!((topic.copied, topic.uncopied(), topic.lost), (5, 0, 2 + 3 + 4));
    }

    #[test]
    fn a_topic_that_was_created_again_is_watched_from_its_start_but_not_copied_unasked() {
        let mut topic = WatchedTopic { source_id: Uuid::from_u128(1), ..topic() };
        topic.observe(Uuid::from_u128(1), 2);
        assert_eq!(topic.partitions, [WatchedPartition::at(10), WatchedPartition::at(0)]);
        assert!(topic.copies_unasked(0));
        topic.observe(Uuid::from_u128(2), 1);
        assert_eq!(topic.partitions, [WatchedPartition::at(0)]);
        assert!(!topic.copies_unasked(0));
    }

    #[test]
    fn a_topic_that_was_only_hidden_keeps_its_offsets() {
        let mut topic = WatchedTopic { source_id: Uuid::from_u128(1), ..topic() };
        topic.observe_deletion();
        topic.observe(Uuid::from_u128(1), 1);
        assert_eq!(topic.partitions, [WatchedPartition::at(10)]);
    }

    #[test]
    fn a_truncation_does_not_end_the_quiet_period() {
        let mut topic = topic();
        topic.observe_truncation(0, 5);
        assert!(!can_switch_off(&topic, &QUIET, HOUR));
    }

    #[test]
    fn a_source_is_given_up_only_on_observation() {
        let names = ["orders".to_owned()];
        let denied = WatchFailure { cause: "access is denied".into(), fix: "grant Describe".into() };
        for seen in [
            SourceObserved { unobserved: Some("no response"), ..QUIET },
            SourceObserved { undecided_topics: &names, ..QUIET },
            SourceObserved { active_groups: &names, ..QUIET },
            SourceObserved { hidden_groups: Some(&denied), ..QUIET },
        ] {
            assert!(!can_switch_off(&topic(), &seen, 100 * HOUR));
        }
    }
}
