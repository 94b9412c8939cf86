//! Distinguishes the output of a redeployed service from a person's test, among the direct writes to a Kafka target.
//!
//! A record does not name its application. But a held group has nothing to process, so a service writes its output
//! to the target only once its group consumes there.

use std::collections::BTreeSet;

use super::{Consumer, companions};
use crate::model::GroupPlan;
use crate::transition::GroupMove;

/// Fewer direct writes may be a person's test, unless a plan or the topic's name suggests their writer.
const OUTPUT_OFFSETS_MIN: i64 = 5;
/// Twice as many as reveal a producer that writes to both clusters, which then blocks the producer cutover.
const PRODUCER_OFFSETS_MIN: i64 = 10;

/// Whether `offsets` direct writes to one topic show a redeployed producer, even if no group has moved.
pub fn shows_redeployed_producer(offsets: i64) -> bool {
    offsets >= PRODUCER_OFFSETS_MIN
}

/// Whether `offsets` direct writes to `topic` may be the output of this group's application.
pub fn may_be_output_of(group: &GroupPlan, record: &GroupMove, topic: &str, offsets: i64) -> bool {
    if !record.may_read_at_target() {
        return false;
    }
    if group.writes.iter().any(|written| written == topic) {
        return true;
    }
    let finals = record.cutover_finals();
    let inputs = BTreeSet::from_iter(finals.iter().map(|at| at.topic.as_str()));
    if !inputs.contains(topic) && offsets >= OUTPUT_OFFSETS_MIN {
        return true;
    }
    // Dead letters are rare, and their reader must not wait for the fifth.
    let topics = Vec::from_iter(BTreeSet::from_iter(inputs.iter().copied().chain([topic])));
    let consumer = Consumer { group: &group.name, inputs: Vec::from_iter(inputs), client_ids: Vec::new() };
    companions(&consumer, &topics, &|_| Vec::new()).iter().any(|it| it.topic == topic)
}
