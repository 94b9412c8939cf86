//! The start offsets of share groups (KIP-932), which OffsetFetch does not return.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, GroupId};
use kafka_protocol::protocol::Request;

use super::fan_out::{each, outcome, to_coordinator};
use super::{CommittedOffset, Each, text};
use crate::client::{Client, ClientError, TopicPartition};

/// The start offset of every partition for which each group has state. The offset is -1 if the group has not
/// consumed the partition yet, or if the coordinator cannot read its state.
pub async fn share_group_offsets(
    client: &Client,
    groups: &[String],
) -> Each<String, BTreeMap<TopicPartition, CommittedOffset>> {
    match describe(client, groups.iter().map(|group| (group.clone(), ())).collect()).await {
        Ok(described) => described,
        Err(error) => groups.iter().map(|group| (group.clone(), Err(error.clone()))).collect(),
    }
}

async fn describe(
    client: &Client,
    groups: Vec<(String, ())>,
) -> Result<Each<String, BTreeMap<TopicPartition, CommittedOffset>>, ClientError> {
    let key = DescribeShareGroupOffsetsRequest::KEY;
    each(client, key, groups, to_coordinator, |connection, groups| async move {
        let mut request = DescribeShareGroupOffsetsRequest::default();
        for (group, ()) in groups {
            let all_topics = DescribeShareGroupOffsetsRequestGroup::default().with_topics(None);
            request.groups.push(all_topics.with_group_id(GroupId(text(&group))));
        }
        let response = connection.send(request).await?;
        let mut outcomes = Vec::new();
        for group in &response.groups {
            let mut offsets = BTreeMap::new();
            for topic in &group.topics {
                for partition in &topic.partitions {
                    let offset = if partition.error_code == 0 { partition.start_offset } else { -1 };
                    offsets.insert(
                        TopicPartition::new(topic.topic_name.as_str(), partition.partition_index),
                        CommittedOffset { offset, leader_epoch: partition.leader_epoch, metadata: None },
                    );
                }
            }
            let id = group.group_id.to_string();
            let subject = format!("group {id}");
            outcomes.push((id, outcome("DescribeShareGroupOffsets", &subject, group.error_code, offsets)));
        }
        Ok(outcomes)
    })
    .await
}
