//! The observations of the gates `capacity` and `kafkajs`. The bundled broker has measured the producers
//! while it forwarded them.

use std::collections::BTreeSet;

use towpath_linker_base::cluster::brokers::describe;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{CapacityObserved, ProducerLoad, ProducersObserved, TargetWal};
use towpath_wire::client::Client;
use towpath_wire::private::{BrokersStatus, DESCRIBE_BROKERS, LinkTopicState, TopicProducer};

pub(super) async fn observe(
    target: &Client,
    topics: &[LinkTopicState],
    seen: &mut ProducersObserved,
) -> Result<(), LinkerError> {
    if !target.supports(DESCRIBE_BROKERS, 0) {
        return Ok(());
    }
    let status = describe(target, Side::Target).await?;
    if status.brokers.len() > 1 {
        seen.kafkajs = kafkajs_producers(topics).into_iter().collect();
    }
    seen.capacity = loads(&status, topics);
    Ok(())
}

/// `None` for the disk WAL.
pub(super) fn loads(status: &BrokersStatus, topics: &[LinkTopicState]) -> Option<CapacityObserved> {
    let TargetWal { put_us, batching_delay_ms, has_budget } = slowest_wal(status)?;
    let mut capacity = CapacityObserved {
        put_us,
        batching_delay_ms,
        has_budget,
        source_ack_us: topics.iter().filter_map(|topic| topic.source_ack_us).min(),
        ..CapacityObserved::default()
    };
    for LinkTopicState { topic, producers, bytes_per_s, .. } in topics {
        let busiest =
            bytes_per_s.iter().zip(0..).max().map(|(rate, index)| (*rate, format!("{topic}-{index}")));
        capacity.busiest_partition = capacity.busiest_partition.take().max(busiest);
        capacity.producers.extend(producers.iter().filter_map(|producer| {
            producer.busiest.map(|rate| ProducerLoad {
                client: name(producer),
                partition: format!("{topic}-{}", rate.partition),
                bytes_per_s: rate.bytes_per_s,
                batch_bytes_max: rate.batch_bytes_max,
                is_java: producer.is_java,
                is_transactional: rate.is_transactional,
                staging_delay_ms: rate.staging_delay_ms,
            })
        }));
    }
    Some(capacity)
}

/// `None` for Kafka, for the disk WAL, and for a broker that does not report its status.
pub(crate) async fn target_wal(target: &Client) -> Option<TargetWal> {
    query_target_wal(target).await.ok()?
}

/// As [`target_wal`], but a failed query is an error.
pub(crate) async fn query_target_wal(target: &Client) -> Result<Option<TargetWal>, LinkerError> {
    if !target.supports(DESCRIBE_BROKERS, 0) {
        return Ok(None);
    }
    Ok(slowest_wal(&describe(target, Side::Target).await?))
}

fn slowest_wal(status: &BrokersStatus) -> Option<TargetWal> {
    let wals = || status.serving().filter_map(|broker| broker.wal.as_ref());
    Some(TargetWal {
        put_us: wals().filter_map(|wal| wal.put_us).max(),
        batching_delay_ms: wals().map(|wal| wal.batching_delay_ms).max()?,
        has_budget: wals().any(|wal| wal.budget.is_some()),
    })
}

pub(super) fn kafkajs_producers(topics: &[LinkTopicState]) -> BTreeSet<String> {
    let producers = topics.iter().flat_map(|topic| &topic.producers);
    producers.filter(|producer| producer.is_kafkajs).map(name).collect()
}

fn name(producer: &TopicProducer) -> String {
    format!("{} at {}", producer.client_id, producer.client_host.trim_start_matches('/'))
}
