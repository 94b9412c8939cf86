//! The gate on the group's committed offsets: records lost before the move, and partitions without one.

use std::collections::BTreeMap;
use std::ops::Range;

use super::evaluate::{Evaluator, Finding};
use super::observe::{Observations, OutsideObserved, PositionsObserved};
use super::{Gate, GateName};
use crate::model::{Uncommitted, format_count};
use crate::transition::{MoveKind, Untranslated};

/// The maximum number of partitions that a message lists.
const NAMED_MAX: usize = 8;

impl Evaluator<'_> {
    pub(super) fn positions(&self, seen: &Observations) -> Gate {
        let limit = "every committed offset can be translated".to_string();
        self.gate(GateName::Positions, limit, seen.positions.as_ref(), |positions| {
            if let Some(changed) = &positions.changed_topic {
                return Finding::fail("another topic ID", changed.reason.as_str(), changed.fix.as_str());
            }
            let mut observed = format_count(positions.committed, "committed offset");
            for outside in &positions.outside {
                observed.push_str(&format!("; {outside}"));
            }
            if let Some(family) = positions.strays.values().next() {
                let which = named(positions.strays.keys().cloned());
                let reason = format!(
                    "direct writes to {which} exist on only one cluster: records would be redelivered to the group"
                );
                let fix = if positions.are_strays_early {
                    format!(
                        "a producer already writes to the target, so run `towpath cutover {family} --producers` first; \
                         `migrate` does that by itself"
                    )
                } else {
                    format!("run `towpath strays copy {family}`, and let the group consume the copied records")
                };
                return Finding::fail(observed, reason, fix);
            }
            if !positions.before_start.is_empty() {
                let which = named_ranges(&positions.before_start);
                return Finding::fail(
                    observed,
                    format!("the group would skip records that it has not consumed, because they precede the plan's `start`: {which}"),
                    "let the group consume these records on the source, or skip them with kafka-consumer-groups.sh \
                     (--reset-offsets, or --delete-offsets for a topic that it no longer reads); where it has no committed offset, \
                     `uncommitted: latest` skips all records",
                );
            }
            if !positions.deleted_on_target.is_empty() {
                let which = named_ranges(&positions.deleted_on_target);
                return Finding::fail(
                    observed,
                    format!("the group would skip records that it has not consumed, because the target has deleted them: {which}"),
                    "let the group consume these records on the source, and check the retention of the target's topics",
                );
            }
            if !positions.untranslated.is_empty() {
                let what = named(positions.untranslated.iter().map(Untranslated::to_string));
                let fix = "wait until the mirror has caught up; if it does not, check `towpath status`";
                return Finding::catching_up(observed, format!("cannot translate: {what}"), fix);
            }
            // A rollback leaves a partition without a committed offset as it is.
            if positions.uncommitted.is_empty() || self.context.verb == MoveKind::Rollback {
                return Finding::pass(observed);
            }
            self.uncommitted(positions, observed, seen)
        })
    }

    fn uncommitted(&self, positions: &PositionsObserved, observed: String, seen: &Observations) -> Finding {
        let records = positions.uncommitted.iter().map(|at| at.records).sum::<u64>();
        let each = positions.uncommitted.iter();
        let which = named(
            each.map(|at| format!("{}-{} ({})", at.topic, at.partition, format_count(at.records, "record"))),
        );
        let records = format_count(records, "record");
        let what = match self.context.group.uncommitted {
            Uncommitted::Earliest => format!("earliest, {records} may be redelivered"),
            Uncommitted::Latest => format!("latest, {records} skipped"),
            Uncommitted::NoPosition => "none, each consumer's auto.offset.reset decides".to_string(),
            Uncommitted::Ask => {
                let reason = format!(
                    "no committed offset for {which}: earliest would deliver up to {records} (including any already consumed), latest would skip them"
                );
                let fix = format!(
                    "set `uncommitted: earliest`, `latest` or `none` (each consumer's auto.offset.reset decides) \
                     under groups[{}] in the plan, then run `towpath link`; or let the group commit offsets for \
                     these partitions",
                    self.context.group.name
                );
                // A member that has just begun commits within seconds.
                let live = seen.members.as_ref().is_some_and(|members| members.value.live > 0);
                return if live {
                    Finding::catching_up(observed, reason, fix)
                } else {
                    Finding::fail(observed, reason, fix)
                };
            }
        };
        Finding::pass(format!("{observed}; no committed offset for {which}: {what}"))
    }
}

impl std::fmt::Display for OutsideObserved {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, partition, offset, log_start, high_watermark } = self;
        if offset < log_start {
            write!(
                f,
                "{topic}-{partition}: offsets {offset} to {} were deleted before the move, and the group had not \
                 consumed them",
                log_start - 1
            )
        } else {
            write!(
                f,
                "{topic}-{partition}: committed offset {offset} is past the end offset {high_watermark}"
            )
        }
    }
}

fn named_ranges(ranges: &BTreeMap<String, Range<i64>>) -> String {
    named(
        ranges
            .iter()
            .map(|(id, offsets)| format!("{id} (source offsets {} to {})", offsets.start, offsets.end - 1)),
    )
}

fn named(each: impl ExactSizeIterator<Item = String>) -> String {
    let more = each.len().saturating_sub(NAMED_MAX);
    let mut text = each.take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    if more > 0 {
        text.push_str(&format!(" and {more} more"));
    }
    text
}
