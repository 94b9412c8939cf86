//! Distinguishes the output of a redeployed service from a person's test, among the direct writes to a Kafka target.
//!
//! A record does not name its application. But a held group has nothing to process, so a service writes its output
//! to the target only once its group consumes there.

use crate::model::GroupPlan;
use crate::transition::GroupMove;

/// Fewer direct writes may be a person's test, unless a plan declares their writer.
const OUTPUT_OFFSETS_MIN: i64 = 5;

/// Whether `offsets` direct writes to `topic` may be the output of this group's application.
pub fn may_be_output_of(group: &GroupPlan, record: &GroupMove, topic: &str, offsets: i64) -> bool {
    if !record.may_read_at_target() {
        return false;
    }
    if group.writes.iter().any(|written| written == topic) {
        return true;
    }
    let consumes_topic = record.cutover_finals().iter().any(|at| at.topic == topic);
    !consumes_topic && offsets >= OUTPUT_OFFSETS_MIN
}
