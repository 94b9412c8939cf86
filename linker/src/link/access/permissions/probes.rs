//! Tests permissions on a cluster that does not report authorized operations (KIP-430). A broker checks the
//! permission before it looks for the partition or the member, so a request for one that cannot exist shows
//! the permission and changes nothing.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, HeartbeatRequest};
use kafka_protocol::protocol::StrBytes;
use towpath_acl::Operation;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::describe_topic_configs;
use towpath_wire::client::{Client, ClientError, Records, To};

const NO_PARTITION: i32 = i32::MAX;
const DENIED: ResponseError = ResponseError::TopicAuthorizationFailed;

/// The operations that are tested on topics.
pub(super) const ON_TOPICS: [Operation; 3] = [Operation::Read, Operation::Write, Operation::DescribeConfigs];

/// The existing topics on which one of [`ON_TOPICS`] is denied.
pub(super) async fn denied_topics(
    cluster: &Client,
    operation: Operation,
    topics: Vec<String>,
) -> Result<BTreeSet<String>, ClientError> {
    if topics.is_empty() {
        return Ok(BTreeSet::new());
    }
    Ok(match operation {
        Operation::Read => {
            let partitions = vec![FetchPartition::default().with_partition(NO_PARTITION)];
            let topic = |name| {
                FetchTopic::default()
                    .with_topic(StrBytes::from_string(name).into())
                    .with_partitions(partitions.clone())
            };
            let request = FetchRequest::default().with_topics(topics.into_iter().map(topic).collect());
            let topics = cluster.send_once(&To::Any, &request, None).await?.responses.into_iter();
            let denied =
                topics.filter(|topic| topic.partitions.iter().any(|one| one.error_code == DENIED.code()));
            denied.map(|topic| topic.topic.to_string()).collect()
        }
        Operation::Write => {
            let mut batch = BatchBuilder::new(0);
            batch.append(0, None, None, &[]);
            let batches = batch.build().unwrap_or_default().freeze();
            let records: Vec<_> = topics
                .into_iter()
                .map(|topic| Records { topic, partition: NO_PARTITION, batches: batches.clone() })
                .collect();
            let connection = cluster.probe_connection().await?;
            let pending = connection.begin_produce(1, cluster.config().attempt_timeout, &records).await?;
            let topics = pending.wait().await?.responses.into_iter();
            let denied = topics
                .filter(|topic| topic.partition_responses.iter().any(|one| one.error_code == DENIED.code()));
            denied.map(|topic| topic.name.to_string()).collect()
        }
        _ => {
            let mut described = describe_topic_configs(cluster, &topics).await?;
            described.retain(|_, configs| configs.as_ref().is_err_and(|error| error.code() == Some(DENIED)));
            described.into_keys().collect()
        }
    })
}

pub(super) async fn may_read_group(cluster: &Client, group: &str) -> Result<bool, ClientError> {
    let request = HeartbeatRequest::default()
        .with_group_id(StrBytes::from_string(group.to_owned()).into())
        .with_member_id(StrBytes::from_static_str("towpath-probe"));
    let response = cluster.send_once(&To::Any, &request, None).await?;
    Ok(response.error_code != ResponseError::GroupAuthorizationFailed.code())
}
