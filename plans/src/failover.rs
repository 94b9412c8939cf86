//! A failover moves a family's groups and producers to the target without the source.
//!
//! The mirror cannot be drained, so the source may have acknowledged records that the target lacks. These records
//! are a partition's *tail*, and they begin at its *boundary*. Nothing is known about a tail until the source
//! returns. The link then treats the tail as direct writes that wait for `towpath strays copy`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::gates::is_internal_topic;
use crate::model::{GroupPlan, format_count, format_rounded};
use crate::topics::is_state_topic;
use crate::transition::{
    FenceHold, FinalPosition, GroupMove, GroupState, MoveConclusion, MoveKind, Outcome, Position,
};

/// Exceeds the attempt of any move that the failover interrupts, even if the journal does not have that move yet.
pub const ATTEMPT_STEP: u64 = 3;

/// What a failover has decided, and what is known about its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failover {
    /// Why an ordinary cutover was impossible; null in a dry run while the source is healthy.
    #[schema(required)]
    pub cause: Option<String>,
    /// The source's last response, in milliseconds since the epoch; null if a part of the source still responded.
    #[schema(required)]
    pub lost_ms: Option<i64>,
    /// When the command began, in milliseconds since the epoch.
    pub requested_ms: i64,
    /// When the target served all groups and producers; null until then.
    #[schema(required)]
    pub switched_ms: Option<i64>,
    /// When the groups were held on the returned source, so that the write-back could begin; null until then.
    #[schema(required)]
    pub returned_ms: Option<i64>,
    /// Empty if the producers had already been cut over to the bundled broker.
    pub boundaries: Vec<Boundary>,
    /// The groups that were not entirely on the target.
    pub groups: Vec<FailedOverGroup>,
}

/// Where the mirrored records of one partition end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Boundary {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The first offset of the source that the target lacks.
    pub source_offset: i64,
    /// The target's offset after the last mirrored record. A checkpoint beyond it would skip new records.
    pub target_offset: i64,
    /// The target's last stable offset. The target has aborted the transactions that were open from there on.
    pub stable_offset: i64,
    /// The source's last observed end offset, which is a lower bound; null if none was observed.
    #[schema(required)]
    pub observed_end: Option<i64>,
    /// Only the journal has it. Absent until the target serves the clients, and if the target had no mirrored record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_record: Option<RecordIdentity>,
    /// Null until the source has returned.
    #[schema(required)]
    pub tail: Option<Tail>,
}

/// Identifies a mirrored record on the returned source, even if the target has removed its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordIdentity {
    /// The record's offset on the source.
    pub source_offset: i64,
    /// The CRC-32C of the key, the value and the headers, each with its length.
    pub checksum: u32,
    /// The copy's timestamp, in milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// False if the target has replaced the timestamp.
    pub has_create_time: bool,
}

/// The records of one partition that only the source had when it returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Tail {
    /// The source's end offset at its return.
    pub end: i64,
    /// The committed records that were counted.
    pub records: u64,
    /// The records that `strays copy` has not copied yet.
    pub uncopied: u64,
    /// False if a transaction was still open on the source, or the partition has halted.
    pub is_counted: bool,
    /// Present if no record could be compared to show that the source had not reassigned the offsets before the
    /// boundary. The counts are then lower bounds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unverified_boundary: bool,
    /// The application that has computed these records again on the target; absent for an ordinary topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recomputed_by: Option<String>,
    /// The offsets that the target had assigned since the failover.
    pub offsets_on_target: u64,
}

/// A group that a failover has moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedOverGroup {
    /// Consumer group ID.
    pub group: String,
    /// The offsets at which the group resumes, in the partitions that it did not yet consume on the target.
    pub resumed: Vec<FinalPosition>,
    /// After a partial cutover: the group already consumed the partitions below this number on the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_before: Option<i32>,
    /// For a transactional or Kafka Streams application: the mirrored offsets from `resumed` on. Its state and its
    /// output may already include them, and then count them again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recounted_offsets_max: Option<u64>,
    /// The consumers that were connected to the target.
    pub target_members: u32,
    /// How far the offsets on the source were ahead of `resumed`. The records in between are redelivered. Null if
    /// the source has not returned the offsets.
    #[schema(required)]
    pub repeated_offsets: Option<u64>,
    /// Whether the group was held on the returned source, so that `repeated_offsets` is final.
    pub is_held: bool,
}

/// One entry of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailoverChange {
    Decided(Box<Failover>),
    /// Replaces all boundaries: before the switch if a last mirrored batch has arrived, and later with their last
    /// records and their tails.
    Boundaries(Vec<Boundary>),
    Switched {
        at_ms: i64,
    },
    GroupHeld {
        group: String,
        repeated_offsets: u64,
    },
    Returned {
        at_ms: i64,
    },
}

impl FailoverChange {
    pub fn apply_to(&self, failover: &mut Option<Failover>) {
        match (self, failover) {
            (Self::Decided(decided), failover) => *failover = Some((**decided).clone()),
            (_, None) => {}
            (Self::Boundaries(boundaries), Some(failover)) => failover.boundaries.clone_from(boundaries),
            (Self::Switched { at_ms }, Some(failover)) => failover.switched_ms = Some(*at_ms),
            (Self::GroupHeld { group, repeated_offsets }, Some(failover)) => {
                for held in failover.groups.iter_mut().filter(|it| it.group == *group) {
                    held.repeated_offsets = Some(*repeated_offsets);
                    held.is_held = true;
                }
            }
            (Self::Returned { at_ms }, Some(failover)) => failover.returned_ms = Some(*at_ms),
        }
    }
}

impl Failover {
    /// For the evidence and the API. An unkeyed checksum would let their readers confirm a guess of a record.
    #[must_use]
    pub fn without_checksums(mut self) -> Self {
        for boundary in &mut self.boundaries {
            boundary.last_record = None;
        }
        self
    }

    /// The group, unless it has been held on the returned source.
    pub fn unheld_group(&self, name: &str) -> Option<&FailedOverGroup> {
        self.groups.iter().find(|group| group.group == name && !group.is_held)
    }

    pub fn tails(&self) -> impl Iterator<Item = &Tail> {
        self.boundaries.iter().filter_map(|boundary| boundary.tail.as_ref())
    }

    pub fn are_tails_counted(&self) -> bool {
        self.boundaries.iter().all(|boundary| boundary.tail.as_ref().is_some_and(Tail::is_exact))
    }

    /// The records of ordinary topics that the target still lacks, as far as they are counted.
    pub fn uncopied_records(&self) -> u64 {
        let ordinary = self.tails().filter(|tail| tail.recomputed_by.is_none());
        ordinary.map(|tail| tail.uncopied).fold(0, u64::saturating_add)
    }

    pub fn repeated_offsets(&self) -> u64 {
        self.groups.iter().filter_map(|group| group.repeated_offsets).fold(0, u64::saturating_add)
    }

    /// One sentence for the status and the evidence.
    pub fn summary(&self) -> String {
        let mut parts = vec![self.switch_summary()];
        if let Some(returned_ms) = self.returned_ms {
            parts.push(format!(
                "the source was back after {}",
                format_rounded(returned_ms.abs_diff(self.requested_ms))
            ));
        }
        parts.extend(self.groups.iter().filter_map(FailedOverGroup::recount_warning));
        if !self.boundaries.is_empty() {
            parts.push(self.tail_summary());
        }
        if self.returned_ms.is_some() && !self.groups.is_empty() {
            let repeated = format_count(self.repeated_offsets(), "offset");
            parts.push(format!(
                "the target redelivers at least the {repeated} that the groups had committed on the source"
            ));
        }
        parts.join("; ")
    }

    fn switch_summary(&self) -> String {
        let cause = self.cause.as_deref().unwrap_or("the source is healthy");
        let Some(switched_ms) = self.switched_ms else {
            return format!("a failover is in progress ({cause})");
        };
        let since = |start_ms: i64| format_rounded(switched_ms.abs_diff(start_ms));
        let mut text = format!("the family failed over in {}", since(self.requested_ms));
        if let Some(lost_ms) = self.lost_ms {
            text.push_str(&format!(", {} after the source's last response", since(lost_ms)));
        }
        format!("{text} ({cause})")
    }

    fn tail_summary(&self) -> String {
        if self.boundaries.iter().any(|boundary| boundary.tail.is_none()) {
            return "the tail, which only the source has, is unknown, because the link has not resumed"
                .into();
        }
        let total = |count: fn(&Tail) -> u64| self.tails().map(count).fold(0, u64::saturating_add);
        let records = total(|tail| tail.records);
        let recomputed = total(|tail| if tail.recomputed_by.is_some() { tail.uncopied } else { 0 });
        let bound = if self.are_tails_counted() { "" } else { "at least " };
        let mut text = format!("the tail has {bound}{}", format_count(records, "record"));
        if records > 0 {
            let copied = records.saturating_sub(total(|tail| tail.uncopied));
            text.push_str(&format!(" ({copied} copied, {} missing", self.uncopied_records()));
            if recomputed > 0 {
                text.push_str(&format!(", {recomputed} computed again"));
            }
            text.push(')');
        }
        format!(
            "{text}, and the target had meanwhile assigned {}",
            format_count(total(|tail| tail.offsets_on_target), "offset")
        )
    }
}

impl Tail {
    pub fn is_exact(&self) -> bool {
        self.is_counted && !self.has_unverified_boundary
    }
}

impl Boundary {
    /// The source's offset from which on records can belong to the tail, including those of open transactions.
    pub fn tail_start(&self) -> i64 {
        self.source_offset - (self.target_offset - self.stable_offset)
    }

    /// A lower bound of the offsets in the tail; `None` if the source's end offset was not observed.
    pub fn missing_offsets(&self) -> Option<u64> {
        self.observed_end.map(|end| u64::try_from(end - self.source_offset).unwrap_or(0))
    }
}

impl FailedOverGroup {
    pub fn recount_warning(&self) -> Option<String> {
        match self.recounted_offsets_max {
            Some(offsets @ 1..) => Some(format!(
                "the state and the output of {} may count up to {} again",
                self.group,
                format_count(offsets, "record")
            )),
            Some(0) | None => None,
        }
    }

    /// The value of `repeated_offsets` for these committed offsets on the source.
    pub fn offsets_behind(&self, on_source: &[Position]) -> u64 {
        let on_source = Position::by_partition(on_source);
        let mut behind = 0;
        for resumed in &self.resumed {
            if let Some(committed) = on_source.get(&(resumed.topic.as_str(), resumed.partition)) {
                behind += u64::try_from(committed.offset - resumed.source_offset).unwrap_or(0);
            }
        }
        behind
    }

    /// The group's record after the failover. `fence` is the hold on the source that the failover has set.
    pub fn record(&self, before: &GroupMove, fence: Option<FenceHold>, actor: &str, at_ms: i64) -> GroupMove {
        let mut finals = BTreeMap::new();
        let earlier = if before.may_read_at_target() { before.cutover_finals() } else { Vec::new() };
        for at in earlier.into_iter().chain(self.resumed.iter().cloned()) {
            finals.insert((at.topic.clone(), at.partition), at);
        }
        let attempt = before.attempt + ATTEMPT_STEP;
        let result = MoveConclusion::Moved { alarms: Vec::new() };
        GroupMove {
            state: GroupState::OnTarget,
            attempt,
            because: "failed over, because the source was lost".into(),
            actor: actor.into(),
            plan_hash: before.plan_hash,
            // The holder of a partial cutover still assigns partitions on the source.
            fence: if before.share.or(before.share_before).is_some() {
                fence
            } else {
                fence.or_else(|| before.fence.clone())
            },
            finals: finals.into_values().collect(),
            last: Some(Outcome { verb: MoveKind::Cutover, attempt, result, at_ms }),
            ..GroupMove::new(before.family.as_str(), before.group.as_str(), at_ms)
        }
    }
}

/// Whether a failover changes the group.
pub fn must_fail_over(record: &GroupMove) -> bool {
    use GroupState as S;
    match record.state {
        S::Completing | S::Completed | S::Cancelling | S::Cancelled => false,
        S::OnTarget => record.share.is_some(),
        S::OnSource
        | S::Preflight
        | S::Fencing
        | S::Draining
        | S::FinalOffsets
        | S::Recorded
        | S::Committed
        | S::Verifying
        | S::SourceOnly
        | S::Undoing => true,
    }
}

/// Whether the group, after its failover, writes the tail of `topic` again. It resumes before the input of all
/// output that was not mirrored, so a copy would double exactly-once output, and overwrite newer state.
pub fn recomputes(group: &GroupPlan, topic: &str) -> bool {
    holds_state_of(group, topic) || (group.is_application() && group.is_writer_of(topic))
}

/// Whether only this group writes the topic, so that no part of its tail may be copied.
pub fn holds_state_of(group: &GroupPlan, topic: &str) -> bool {
    group.is_writer_of(topic) && (is_internal_topic(&group.name, topic) || is_state_topic(&group.name, topic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transition::Origin;

    fn resumed(partition: i32, offset: i64) -> FinalPosition {
        FinalPosition {
            topic: "views".into(),
            partition,
            source_offset: offset,
            target_offset: offset,
            origin: Origin::Committed,
            metadata: None,
            repeated_offsets: None,
            metadata_only_on: None,
        }
    }

    fn group(resumed: Vec<FinalPosition>) -> FailedOverGroup {
        FailedOverGroup {
            group: "ranker".into(),
            resumed,
            share_before: None,
            recounted_offsets_max: None,
            target_members: 1,
            repeated_offsets: None,
            is_held: false,
        }
    }

    #[test]
    fn the_summary_has_no_count_until_the_source_has_returned() {
        let mut boundary = Boundary {
            topic: "views".into(),
            partition: 0,
            source_offset: 100,
            target_offset: 100,
            stable_offset: 100,
            observed_end: Some(100),
            last_record: None,
            tail: None,
        };
        let mut failover = Some(Failover {
            cause: Some("legacy is unreachable".into()),
            lost_ms: Some(0),
            requested_ms: 60_000,
            switched_ms: Some(62_000),
            returned_ms: None,
            boundaries: vec![boundary.clone()],
            groups: vec![group(vec![resumed(0, 100)])],
        });
        assert!(
            failover.as_ref().unwrap().summary().ends_with("is unknown, because the link has not resumed")
        );

        boundary.tail = Some(Tail {
            end: 150,
            records: 50,
            uncopied: 50,
            is_counted: false,
            has_unverified_boundary: false,
            recomputed_by: None,
            offsets_on_target: 80,
        });
        FailoverChange::Boundaries(vec![boundary]).apply_to(&mut failover);
        FailoverChange::GroupHeld { group: "ranker".into(), repeated_offsets: 7 }.apply_to(&mut failover);
        FailoverChange::Returned { at_ms: 90_000 }.apply_to(&mut failover);
        let summary = failover.unwrap().summary();
        for part in
            ["at least 50 records (0 copied, 50 missing)", "assigned 80 offsets", "least the 7 offsets"]
        {
            assert!(summary.contains(part), "{summary}");
        }
    }

    #[test]
    fn a_partly_moved_group_keeps_its_final_offsets_and_loses_its_share() {
        let before = GroupMove {
            state: GroupState::OnTarget,
            attempt: 1,
            share: Some(1),
            finals: vec![resumed(0, 10)],
            ..GroupMove::new("views", "ranker", 0)
        };
        assert!(must_fail_over(&before));
        let after = group(vec![resumed(1, 20)]).record(&before, None, "ann", 5);
        assert_eq!(after.finals, [resumed(0, 10), resumed(1, 20)]);
        assert!(after.attempt > before.attempt + 1);
        assert!(!must_fail_over(&after));
    }

    #[test]
    fn a_reset_to_an_earlier_offset_does_not_hide_redeliveries_in_other_partitions() {
        let on_source = [resumed(0, 5).at_source(), resumed(1, 27).at_source()];
        assert_eq!(group(vec![resumed(0, 10), resumed(1, 20)]).offsets_behind(&on_source), 7);
    }
}
