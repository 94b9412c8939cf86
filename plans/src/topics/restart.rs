//! Decides how a link continues with the source's topic after that topic, or its copy, was created again.
//!
//! Before the producer cutover, the target's topic is only a copy, and the link replaces it. Afterwards,
//! producers may write to it at any time, so the link keeps it, and only begins new offset maps.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::identity::{TopicChange, TopicState};
use crate::Side;
use crate::model::format_count;

const NOT_COPIED: &str = "were produced to the target, and not copied to the source";
const ONLY_COPY: &str = "were kept on the target when the source deleted them before a rollback";
const MAYBE_TRUNCATED: &str = "may have the only copy of records that the source has lost (without topic IDs, a \
                               truncation looks like a re-creation)";
const MAYBE_TWICE: &str = "; if the link has written records back to the source's new topic, consumers on the \
                           target may receive those twice";

/// A topic that is to be restarted, as both clusters show it now.
pub struct RestartObserved {
    pub topic: String,
    pub change: TopicChange,
    /// The side that the link fetches from.
    pub origin: Side,
    /// Whether the link can only write to topics that it has created.
    pub has_mirror_topics: bool,
    /// Without an ID, a source topic that has lost records looks like a re-created one.
    pub has_source_id: bool,
    /// `None` if the target has no such topic.
    pub target_id: Option<Uuid>,
    /// By partition.
    pub target_logs: Vec<TargetLog>,
    /// The groups on the target that consume the topic.
    pub groups: Vec<TargetReader>,
}

/// One partition of the target's topic. All offsets are the target's.
#[derive(Clone)]
pub struct TargetLog {
    pub offsets: Range<i64>,
    /// The end of the offset map.
    pub mapped_to: i64,
    /// The direct writes that the link has not copied to the source.
    pub direct_writes: Option<Range<i64>>,
    /// The source lost the records before this offset while it was inactive.
    pub only_copy_before: i64,
}

pub struct TargetReader {
    pub name: String,
    pub members: usize,
    /// Whether only some of its partitions are on the target.
    pub is_partial: bool,
    /// By partition.
    pub committed: BTreeMap<i32, i64>,
}

/// The journaled decision. Each of its effects is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    /// `false` if only the target's topic has changed.
    pub is_source_recreated: bool,
    pub target: TargetAction,
    /// The groups on the target that resume at the start of the topic.
    pub groups: Vec<String>,
    /// The restart is blocked unless an operator accepts each of these.
    pub losses: Vec<Loss>,
    /// What the restart does, for its dry run and the evidence.
    pub summary: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetAction {
    /// Deletes the topic with this ID, if there is one, and creates an empty topic. The losses were counted up
    /// to `ends`, so a topic with later records is not deleted.
    Replace { deleted_id: Option<Uuid>, ends: Vec<i64> },
    /// Keeps the topic with this ID. The offset map of each partition begins at `starts`.
    Keep { kept_id: Option<Uuid>, starts: Vec<i64> },
}

/// Offsets of the target whose records a group has not consumed, or that only the target has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub partition: i32,
    pub offsets: Range<i64>,
    pub reason: String,
}

#[derive(Debug, PartialEq, Eq)]
pub struct RestartBlocked {
    pub problem: String,
    pub fix: String,
}

/// # Errors
/// The topic is unchanged or missing on the source, or a group could miss records of the new topic.
pub fn plan_restart(seen: &RestartObserved) -> Result<Restart, RestartBlocked> {
    let RestartObserved { topic, change, .. } = seen;
    if change.is_unchanged() {
        return Err(RestartBlocked {
            problem: format!("topic {topic} has not been deleted or re-created since it was linked"),
            fix: "remove this topic from --accept recreated".into(),
        });
    }
    if change.source == TopicState::Deleted {
        return Err(RestartBlocked {
            problem: format!("the source has no topic {topic}"),
            fix: "create the topic on the source; or, if it is retired, delete it on the target too".into(),
        });
    }
    let mut restart = match (seen.origin, change.target) {
        (Side::Target, TopicState::Same) => keep_old_target(seen),
        (Side::Target, TopicState::Recreated { .. }) if !seen.has_mirror_topics => Ok(keep_new_target(seen)),
        (Side::Source | Side::Target, _) => replace_target(seen),
    }?;
    // In all other cases, the new offset maps recognize the batches that the link has written back.
    let forgets_batches = !seen.has_source_id
        || seen.change.target != TopicState::Same
        || seen.target_logs.iter().any(|log| log.direct_writes.is_some());
    if seen.origin == Side::Target && restart.is_source_recreated && forgets_batches {
        restart.summary.push_str(MAYBE_TWICE);
    }
    Ok(restart)
}

fn keep_old_target(seen: &RestartObserved) -> Result<Restart, RestartBlocked> {
    let (topic, on_target) = (&seen.topic, seen.target_logs.len());
    if let TopicState::Recreated { partitions } = seen.change.source
        && partitions as usize != on_target
    {
        return Err(RestartBlocked {
            problem: format!(
                "the new topic {topic} has {} on the source, but the target has {on_target}",
                format_count(partitions as usize, "partition")
            ),
            fix: "add partitions on the cluster that has fewer, or delete the topic on the target too".into(),
        });
    }
    let mut starts = Vec::new();
    let mut losses = Vec::new();
    for (partition, log) in (0..).zip(&seen.target_logs) {
        let written_back_to = log.direct_writes.as_ref().map_or(log.mapped_to, |offsets| offsets.start);
        let start = written_back_to.max(log.offsets.start).min(log.offsets.end);
        // The source does not get the earlier records, so a rollback would skip them.
        losses.extend(unconsumed(seen, partition, log.offsets.start..start));
        starts.push(start);
    }
    let old_offsets: u64 =
        starts.iter().zip(&seen.target_logs).map(|(start, log)| start.abs_diff(log.offsets.start)).sum();
    let summary = format!(
        "{}; the target keeps {} of the old topic, and gets the records of the new topic after them; the source's \
         records that the link had not copied before the deletion are unknown",
        seen.change.reason(topic),
        format_count(old_offsets, "offset")
    );
    let target = TargetAction::Keep { kept_id: seen.target_id, starts };
    Ok(Restart { is_source_recreated: true, target, groups: Vec::new(), losses, summary })
}

/// The offsets that groups have committed on the target already belong to its new topic.
fn keep_new_target(seen: &RestartObserved) -> Restart {
    let has_not_begun =
        |group: &&TargetReader| group.members == 0 && group.committed.is_empty() && !group.is_partial;
    Restart {
        is_source_recreated: seen.change.source != TopicState::Same,
        target: TargetAction::Keep {
            kept_id: seen.target_id,
            starts: seen.target_logs.iter().map(|log| log.offsets.start).collect(),
        },
        groups: seen.groups.iter().filter(has_not_begun).map(|group| group.name.clone()).collect(),
        losses: Vec::new(),
        summary: format!(
            "{}; each cluster gets all records of the other; the records that only a deleted topic had are unknown",
            seen.change.reason(&seen.topic)
        ),
    }
}

fn replace_target(seen: &RestartObserved) -> Result<Restart, RestartBlocked> {
    let topic = &seen.topic;
    if let Some(group) = seen.groups.iter().find(|group| group.is_partial) {
        return Err(RestartBlocked {
            problem: format!(
                "group {} consumes {topic} on both clusters after a partial cutover",
                group.name
            ),
            fix: "stop its consumers on the target, and return it to the source with `towpath rollback \
                  --target-lost --target-is-stopped`"
                .into(),
        });
    }
    // A running consumer keeps its offset when a topic is replaced, and would skip the new records before it.
    if let Some(group) = seen.groups.iter().find(|group| group.members > 0) {
        return Err(RestartBlocked {
            problem: format!(
                "group {} has {} on the target, whose offsets belong to the old topic {topic}",
                group.name,
                format_count(group.members, "member")
            ),
            fix: "stop its consumers on the target when they have no lag, repeat the command, and start them again"
                .into(),
        });
    }
    let mut losses = Vec::new();
    for (partition, log) in (0..).zip(&seen.target_logs) {
        let is_copy = seen.change.target == TopicState::Same;
        let (only_on_target, reason) = if !is_copy {
            (Some(log.offsets.clone()), NOT_COPIED)
        } else if seen.has_source_id {
            (log.direct_writes.clone(), NOT_COPIED)
        } else {
            (Some(log.offsets.clone()), MAYBE_TRUNCATED)
        };
        let mut loss = if is_copy { unconsumed(seen, partition, log.offsets.clone()) } else { None };
        let kept = is_copy.then(|| log.offsets.start..log.only_copy_before.min(log.offsets.end));
        for (offsets, reason) in [(only_on_target, reason), (kept, ONLY_COPY)] {
            let Some(offsets) = offsets.filter(|offsets| !offsets.is_empty()) else { continue };
            loss = Some(match loss {
                None => Loss { partition, offsets, reason: reason.to_owned() },
                Some(other) => Loss {
                    partition,
                    offsets: offsets.start.min(other.offsets.start)..offsets.end.max(other.offsets.end),
                    reason: format!("{}, or {reason}", other.reason),
                },
            });
        }
        losses.extend(loss);
    }
    let deleted: u64 = seen.target_logs.iter().map(|log| log.offsets.end.abs_diff(log.offsets.start)).sum();
    let groups: Vec<String> = seen.groups.iter().map(|group| group.name.clone()).collect();
    let mut summary = format!("{}; the link ", seen.change.reason(topic));
    if deleted > 0 {
        summary.push_str(&format!("deletes {} on the target, and ", format_count(deleted, "offset")));
    }
    summary.push_str("copies the source's topic from its start");
    if !groups.is_empty() {
        summary.push_str(&format!("; these groups resume there: {}", groups.join(", ")));
    }
    summary.push_str("; the records that only a deleted topic had are unknown");
    Ok(Restart {
        is_source_recreated: seen.change.source != TopicState::Same,
        target: TargetAction::Replace {
            deleted_id: seen.target_id,
            ends: seen.target_logs.iter().map(|log| log.offsets.end).collect(),
        },
        groups,
        losses,
        summary,
    })
}

/// The part of `offsets` that the slowest group has not consumed.
fn unconsumed(seen: &RestartObserved, partition: i32, offsets: Range<i64>) -> Option<Loss> {
    let next =
        |group: &TargetReader| group.committed.get(&partition).copied().unwrap_or(0).max(offsets.start);
    let slowest = seen.groups.iter().min_by_key(|group| next(group))?;
    let offsets = next(slowest)..offsets.end;
    if offsets.is_empty() {
        return None;
    }
    Some(Loss { partition, offsets, reason: format!("were not consumed by group {}", slowest.name) })
}

#[cfg(test)]
mod tests {
    use super::TopicState::{Deleted, Recreated, Same};
    use super::*;

    const NEW: TopicState = Recreated { partitions: 1 };

    /// The target has offsets 0 to 99, of which 80 are mapped. Its group has consumed 60.
    fn seen(origin: Side, source: TopicState, target: TopicState) -> RestartObserved {
        let ranker = TargetReader {
            name: "ranker".into(),
            members: 0,
            is_partial: false,
            committed: [(0, 60)].into(),
        };
        RestartObserved {
            topic: "views".into(),
            change: TopicChange { source, target },
            origin,
            has_mirror_topics: false,
            has_source_id: true,
            target_id: Some(Uuid::from_u128(2)),
            target_logs: vec![TargetLog {
                offsets: 0..100,
                mapped_to: 80,
                direct_writes: None,
                only_copy_before: 0,
            }],
            groups: vec![ranker],
        }
    }

    fn lost(seen: &RestartObserved) -> Vec<(i64, i64)> {
        let losses = plan_restart(seen).unwrap().losses;
        losses.iter().map(|loss| (loss.offsets.start, loss.offsets.end)).collect()
    }

    #[test]
    fn a_replaced_copy_counts_what_is_unconsumed_and_what_only_the_target_has() {
        let mut forward = seen(Side::Source, NEW, Same);
        assert_eq!(lost(&forward), [(60, 100)]);
        forward.groups[0].committed.insert(0, 100);
        assert!(lost(&forward).is_empty());
        forward.target_logs[0].direct_writes = Some(10..12);
        assert_eq!(lost(&forward), [(10, 12)]);
        assert_eq!(lost(&seen(Side::Source, Same, NEW)), [(0, 100)]);
    }

    #[test]
    fn without_a_source_id_the_whole_copy_counts_as_lost() {
        let forward =
            RestartObserved { has_source_id: false, groups: Vec::new(), ..seen(Side::Source, NEW, Same) };
        assert_eq!(lost(&forward), [(0, 100)]);
    }

    #[test]
    fn a_topic_is_not_replaced_under_running_consumers() {
        let mut forward = seen(Side::Source, NEW, Same);
        forward.groups[0].members = 2;
        assert!(plan_restart(&forward).unwrap_err().problem.contains("ranker has 2 members"));
    }

    #[test]
    fn after_the_producer_cutover_the_target_keeps_its_records_and_its_consumers() {
        let mut back = seen(Side::Target, NEW, Same);
        back.groups[0].members = 2;
        let restart = plan_restart(&back).unwrap();
        assert_eq!(restart.target, TargetAction::Keep { kept_id: back.target_id, starts: vec![80] });
        assert!(restart.groups.is_empty());
        assert!(!restart.summary.contains(MAYBE_TWICE));
        assert_eq!(lost(&back), [(60, 80)]);
    }

    #[test]
    fn only_a_changed_topic_that_the_source_has_is_restarted() {
        assert!(plan_restart(&seen(Side::Source, Same, Same)).is_err());
        assert!(plan_restart(&seen(Side::Source, Deleted, Same)).is_err());
    }
}
