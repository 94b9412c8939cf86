//! The sizes of partitions.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use towpath_wire::client::{Client, ClientError, To, TopicPartition};

/// The size of each partition of these topics, in one request per broker.
///
/// # Errors
/// A leader does not respond.
pub async fn partition_bytes(
    client: &Client,
    topics: &[&str],
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let mut sizes = BTreeMap::new();
    if topics.is_empty() {
        return Ok(sizes);
    }
    let metadata = client.metadata(topics).await?;
    let requested = metadata.topics.iter().map(|(name, topic)| {
        DescribableLogDirTopic::default()
            .with_topic(TopicName(StrBytes::from_string(name.clone())))
            .with_partitions(topic.partitions.iter().map(|partition| partition.index).collect())
    });
    let request = DescribeLogDirsRequest::default().with_topics(Some(requested.collect()));
    let partitions = metadata.topics.values().flat_map(|topic| &topic.partitions);
    let brokers: BTreeSet<i32> = partitions.filter_map(|partition| partition.leader).collect();
    for broker in brokers {
        let response = client.send(To::Broker(broker), request.clone()).await?;
        for topic in response.results.iter().flat_map(|log_dir| &log_dir.topics) {
            for partition in &topic.partitions {
                let id = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                // Several replicas may report a partition, and the largest size counts.
                let size = sizes.entry(id).or_insert(0);
                *size = partition.partition_size.max(*size);
            }
        }
    }
    Ok(sizes)
}
