//! The parts of LinkTopics that each owner performs for its partitions. The broker that received the request
//! collects the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_wire::client::Capability;
use towpath_wire::private::{Forwarded, LinkTopicsRequest, PartitionEnd, TopicProducer, TopicsOp};

use crate::api::topics::partition_of;
use crate::cluster::PeerRequest;
use crate::metadata::{Image, TopicImage};
use crate::partition::Partition;
use crate::state::BrokerState;
use crate::transaction::STATE_TOPIC;

/// By topic name and partition index.
type ByPartition<T> = BTreeMap<String, BTreeMap<i32, T>>;

/// The state of the requested topics on one broker, or on all.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub(super) partitions: ByPartition<PartitionReport>,
    /// The topics whose source a broker cannot forward to.
    pub(super) not_forwarded: BTreeSet<String>,
    pub(super) awaited: Vec<PartitionEnd>,
    /// By topic. A client is listed once for each broker that it writes to.
    #[serde(default)]
    pub(super) producers: BTreeMap<String, Vec<TopicProducer>>,
    /// By topic.
    #[serde(default)]
    pub(super) counterparts: BTreeMap<String, BTreeSet<i64>>,
    #[serde(skip)]
    pub(super) stranded: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct PartitionReport {
    pub forwarded: Forwarded,
    pub deleted_before: i64,
    pub source_ack_us: Option<u64>,
    #[serde(default)]
    pub bytes_per_s: u64,
}

/// Confirms that no client can write to paused topics through one broker.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Settled {
    pub(super) ends: ByPartition<End>,
    /// The partitions of `__transaction_state` that have no open transaction on the topics.
    pub(super) coordinated: BTreeSet<i32>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct End {
    pub log_end: i64,
    pub is_durable: bool,
    pub open_transaction: Option<i64>,
    /// In a failover: the end of the mirrored records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boundary: Option<i64>,
}

pub(super) fn owned(broker: &BrokerState, topic: &TopicImage) -> Vec<Arc<Partition>> {
    topic
        .owned_by(broker.config.node_id)
        .filter_map(|index| partition_of(broker, topic, index).ok())
        .collect()
}

/// Applies the request to this broker's partitions, and reports on them.
pub fn report(broker: &BrokerState, request: &LinkTopicsRequest) -> Report {
    let (image, mut report) = (broker.metadata.image(), Report::default());
    let is_linked = |topic: &&Arc<TopicImage>| topic.active_link() == Some(&request.link);
    let find = |at: &PartitionEnd| {
        partition_of(broker, image.topic(&at.topic).filter(is_linked)?, at.partition).ok()
    };
    match &request.op {
        TopicsOp::WrittenBack { ends } => {
            for (partition, offset) in ends.iter().filter_map(|end| Some((find(end)?, end.offset))) {
                partition.written_back.send_replace(offset);
            }
        }
        TopicsOp::CheckAwaited { out_of_range } if out_of_range.is_empty() => {
            for topic in
                image.topics_by_name.values().filter(is_linked).filter(|topic| topic.link().is_some())
            {
                for partition in owned(broker, topic) {
                    let at = |offset| PartitionEnd {
                        topic: topic.name.clone(),
                        partition: partition.name.index,
                        offset,
                    };
                    report.awaited.extend(partition.take_awaited().into_iter().map(at));
                }
            }
        }
        TopicsOp::CheckAwaited { out_of_range } => {
            for (partition, offset) in out_of_range.iter().filter_map(|at| Some((find(at)?, at.offset))) {
                partition.reject_awaited(offset);
            }
        }
        _ => {}
    }
    for topic in request.topics.iter().filter_map(|name| image.topic(name)) {
        let each = owned(broker, topic).into_iter().map(|partition| {
            let (forwarded, deleted_before) = (partition.forwarded_range(), partition.deleted_before());
            let bytes_per_s = broker.cluster.as_ref().map_or(0, |cluster| cluster.write_rate(partition.id()));
            let source_ack_us = partition.traffic.source_ack_us();
            (partition.name.index, PartitionReport { forwarded, deleted_before, source_ack_us, bytes_per_s })
        });
        let counterparts = owned(broker, topic).into_iter().flat_map(|partition| partition.counterparts());
        report.counterparts.insert(topic.name.clone(), counterparts.collect());
        report.partitions.insert(topic.name.clone(), each.collect());
        report
            .producers
            .insert(topic.name.clone(), broker.forwarding.producers.list(topic.id, broker.env.now_ms()));
        if super::source_of(broker, topic).is_none() {
            report.not_forwarded.insert(topic.name.clone());
        }
    }
    report
}

/// [`report`] on every broker that responds.
pub(super) async fn report_all(broker: &BrokerState, request: &LinkTopicsRequest) -> Report {
    let mut all = report(broker, request);
    for other in broker.call_others::<Report>(PeerRequest::LinkReport(request.clone())).await.into_values() {
        merge(&mut all.partitions, other.partitions);
        all.not_forwarded.extend(other.not_forwarded);
        all.awaited.extend(other.awaited);
        for (topic, ids) in other.counterparts {
            all.counterparts.entry(topic).or_default().extend(ids);
        }
        for (topic, producers) in other.producers {
            all.producers.entry(topic).or_default().extend(producers);
        }
    }
    all
}

/// Checks once whether these paused topics have settled on this broker. The error says what is still in
/// progress.
pub fn settle(broker: &BrokerState, topics: &[String]) -> Result<Settled, String> {
    if !broker.handover.is_settled(topics) {
        return Err("the source has not responded to requests that were already forwarded".to_owned());
    }
    let mut settled =
        Settled { coordinated: broker.transactions.check_none_open(topics)?, ..Settled::default() };
    let (image, mut is_rebased) = (broker.metadata.image(), true);
    for topic in topics.iter().filter_map(|name| image.topic(name)) {
        let ends = settled.ends.entry(topic.name.clone()).or_default();
        for partition in owned(broker, topic) {
            let (offsets, open_transaction) = (partition.offsets(), partition.first_open_transaction());
            // Before the move, because forwarding begins as soon as this broker's image has the move.
            if topic.is_written_back() {
                partition.restart_forwarding(offsets.log_end);
                if super::source_of(broker, topic)
                    .is_some_and(|source| !source.offers(Capability::AnyFirstSequence))
                {
                    is_rebased &= partition.rebase_producers();
                }
            }
            let is_durable = offsets.high_watermark == offsets.log_end;
            ends.insert(
                partition.name.index,
                End { log_end: offsets.log_end, is_durable, open_transaction, boundary: None },
            );
        }
    }
    if is_rebased {
        Ok(settled)
    } else {
        Err("the producers' sequence numbers are not durable yet".to_owned())
    }
}

/// [`settle`] on every broker. A previous owner counts too, because it may still wait for the source.
pub(super) async fn settle_all(broker: &BrokerState, topics: &[String]) -> Result<ByPartition<End>, String> {
    let own = settle(broker, topics)?;
    let others = broker.call_others(PeerRequest::LinkSettle(topics.to_vec())).await;
    collect(broker, topics, own, others).map(|all| all.ends)
}

/// Merges the results of the other brokers into this broker's, and checks that they cover every partition.
pub(super) fn collect(
    broker: &BrokerState,
    topics: &[String],
    mut all: Settled,
    mut others: BTreeMap<i32, Result<Settled, String>>,
) -> Result<Settled, String> {
    let image = broker.metadata.image();
    for (id, _) in image.members().filter(|(id, _)| *id != broker.config.node_id && image.is_serving(*id)) {
        let other = others.remove(&id).ok_or_else(|| format!("broker {id} does not respond"))??;
        merge(&mut all.ends, other.ends);
        all.coordinated.extend(other.coordinated);
    }
    if all.coordinated.len() < image.topic(STATE_TOPIC).map_or(0, |topic| topic.partitions.len()) {
        return Err("a transaction coordinator is not available".to_owned());
    }
    check_complete(&image, topics, &all.ends).map(|()| all)
}

/// Checks that every partition of the topics has a result.
pub(super) fn check_complete<T>(
    image: &Image,
    topics: &[String],
    results: &ByPartition<T>,
) -> Result<(), String> {
    for topic in topics.iter().filter_map(|name| image.topic(name)) {
        let has = |index: &i32| results.get(&topic.name).is_some_and(|found| found.contains_key(index));
        if let Some(index) = (0..topic.partitions.len() as i32).find(|index| !has(index)) {
            return Err(format!("the leader of {}-{index} is not available", topic.name));
        }
    }
    Ok(())
}

fn merge<T>(all: &mut ByPartition<T>, other: ByPartition<T>) {
    for (topic, partitions) in other {
        all.entry(topic).or_default().extend(partitions);
    }
}
