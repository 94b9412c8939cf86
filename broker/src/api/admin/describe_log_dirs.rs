//! DescribeLogDirs: the store is this broker's one log directory.

use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::repeats::retain_first_partitions;
use crate::api::topics::topic_name;
use crate::client::ClientContext;
use crate::metadata::TopicImage;
use crate::state::BrokerState;

/// Kafka's value for a volume of unknown size.
const UNKNOWN_BYTES: i64 = -1;

pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    version: i16,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let image = broker.metadata.image();
    let topics = match request.topics {
        None => {
            let all = image.topics_by_name.values();
            all.map(|topic| describe(broker, topic, 0..topic.partitions.len() as i32)).collect()
        }
        Some(mut requested) => {
            retain_first_partitions(requested.iter_mut().map(|it| (&it.topic, &mut it.partitions)));
            let described = requested.into_iter().filter_map(|mut it| {
                it.partitions.sort_unstable();
                Some(describe(broker, image.topic(&it.topic)?, it.partitions))
            });
            described.collect()
        }
    };
    let mut store = DescribeLogDirsResult::default()
        .with_log_dir(StrBytes::from_string(broker.store_url.clone()))
        .with_topics(topics);
    if version >= 4 {
        store = store.with_total_bytes(UNKNOWN_BYTES).with_usable_bytes(UNKNOWN_BYTES);
    }
    DescribeLogDirsResponse::default().with_results(Vec::from([store]))
}

fn describe(
    broker: &BrokerState,
    topic: &TopicImage,
    indexes: impl IntoIterator<Item = i32>,
) -> DescribeLogDirsTopic {
    let partitions = indexes.into_iter().filter_map(|index| {
        let size_bytes = broker.partitions.get(topic.id, index)?.size_bytes();
        Some(
            DescribeLogDirsPartition::default()
                .with_partition_index(index)
                .with_partition_size(size_bytes as i64),
        )
    });
    DescribeLogDirsTopic::default().with_name(topic_name(&topic.name)).with_partitions(partitions.collect())
}
