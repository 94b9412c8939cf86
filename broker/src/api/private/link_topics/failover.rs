//! The steps that each broker takes before a link's producers leave a lost source.
//!
//! An abort marker changes a partition's end offset. So no broker aborts a transaction until every partition has the
//! boundary that the link expects, and the link can read the end offsets again if one differs.

use super::owners::{End, Settled, collect, owned};
use crate::cluster::{FailoverStep, PeerRequest};
use crate::state::BrokerState;

/// Takes the step on this broker. The error says what is still in progress.
pub fn take_step(broker: &BrokerState, topics: &[String], step: FailoverStep) -> Result<Settled, String> {
    if !topics.iter().all(|topic| broker.handover.is_held(topic)) {
        return Err(format!("broker {} has not paused the producers", broker.config.node_id));
    }
    let (image, mut settled, mut is_durable) = (broker.metadata.image(), Settled::default(), true);
    for topic in topics.iter().filter_map(|name| image.topic(name)) {
        // A delayed request must not abort the transactions that have begun since the failover.
        let Some(mirror) = topic.link() else { return Err(format!("topic {} is not mirrored", topic.name)) };
        let ends = settled.ends.entry(topic.name.clone()).or_default();
        for partition in owned(broker, topic) {
            let boundary = partition.end_mirroring(mirror.returns).map_err(|error| error.to_string())?;
            if step == FailoverStep::AbortTransactions {
                partition.abort_mirrored_transactions().map_err(|error| error.to_string())?;
            }
            is_durable &= partition.is_durable();
            let end = End {
                log_end: partition.offsets().log_end,
                is_durable,
                open_transaction: partition.first_open_transaction(),
                boundary: Some(boundary),
            };
            ends.insert(partition.name.index, end);
        }
    }
    broker.transactions.abort_forwarded(topics);
    settled.coordinated = broker.transactions.check_none_open(topics)?;
    if is_durable { Ok(settled) } else { Err("the last mirrored records are not durable yet".to_owned()) }
}

/// [`take_step`] on every broker.
pub(super) async fn take_step_everywhere(
    broker: &BrokerState,
    topics: &[String],
    step: FailoverStep,
) -> Result<Settled, String> {
    let own = take_step(broker, topics, step);
    let others = broker.call_others(PeerRequest::LinkFailOver { topics: topics.to_vec(), step }).await;
    collect(broker, topics, own?, others)
}
