//! Rejects the writes of a MirrorMaker 2 that would duplicate the records of a linked topic.
//!
//! A flow whose offsets were not linked either copies every record of its upstream cluster again, or has the
//! source as its upstream cluster. The records of that flow would reach the source, and be copied again for
//! ever. The task fails on the error, and stores no offset.

use kafka_protocol::ResponseError;
use towpath_wire::private::MIRROR_MAKER_PRODUCER;

use super::Failure;
use crate::api::dispatch::Call;

pub(super) fn check_write_to_linked_topic(call: &Call) -> Result<(), Failure> {
    if !call.client.client_id.starts_with(MIRROR_MAKER_PRODUCER) {
        return Ok(());
    }
    let image = call.broker.metadata.image();
    let topics = image.topics_by_name.values();
    let offsets: Vec<_> = topics.filter(|topic| topic.name.starts_with("mm2-offsets.")).collect();
    if offsets.is_empty() || offsets.iter().any(|topic| topic.mirror.is_some()) {
        return Ok(());
    }
    let message = "a Towpath link mirrors this topic, but not the offsets of MirrorMaker 2, so these records would be duplicates; fix: \
                   exclude the topic from this replication flow, or add the flow's offsets topic to the plan";
    Err(Failure::new(ResponseError::PolicyViolation, message))
}
