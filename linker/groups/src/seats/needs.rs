//! Observes whether a cluster allows seats in a group. `towpath_plans::gates::SeatsObserved` evaluates the
//! result.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use kafka_protocol::protocol::Request;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::SeatsObserved;
use towpath_wire::client::admin::{ConfigResource, describe_configs, find_coordinator};
use towpath_wire::client::{Client, TopicPartition};

use super::role::Role;
use super::{Seats, decide};
use crate::members::Members;
use crate::positions::committed;

/// The version of ConsumerGroupHeartbeat from Kafka 4.0 on, in which a member chooses its ID.
const HEARTBEAT_VERSION: i16 = 1;
/// The anchor, the abstainer, the voter that decides the vote, and the voter that requests a new assignment.
const FIXED_MEMBERS: usize = 4;

impl Seats {
    /// What the group's coordinator allows, and what seats for these `partitions` need.
    ///
    /// # Errors
    /// The coordinator is unavailable. Configs that cannot be read are reported as unknown.
    pub async fn observe(
        &self,
        description: &Members,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<SeatsObserved, LinkerError> {
        let (client, group) = (&self.requests.client, &self.requests.group);
        let is_supported = client.supports(ConsumerGroupHeartbeatRequest::KEY, HEARTBEAT_VERSION)
            && match self.requests.describe().await {
                Err(error) if error.code() == Some(ResponseError::UnsupportedVersion) => false,
                described => described.map(|_| true)?,
            };
        if !is_supported {
            return Ok(SeatsObserved::default());
        }
        let failed = LinkerError::cluster(Side::Source, format!("find the coordinator of group {group}"));
        let coordinator = find_coordinator(client, group).await.map_err(failed)?;
        let resources = [ConfigResource::Broker(coordinator.id), ConfigResource::Group(group.clone())];
        let configs = describe_configs(client, &resources).await.unwrap_or_default();
        let text =
            |name: &str| configs.values().flatten().find_map(|configs| configs.get(name)?.value.clone());
        let number = |name: &str| text(name)?.parse::<u64>().ok();
        let last_name = Role::Spare(usize::MAX).name(self.anchor_id());
        let mut instance_ids = description.live.iter().filter_map(|member| member.instance_id.clone());
        // Each consumer may need a voter against it.
        let added = partitions.len()
            + decide::spares(partitions.iter(), &self.guarded.lock())
            + description.live.len()
            + FIXED_MEMBERS;
        Ok(SeatsObserved {
            is_supported,
            is_held: Seats::are_present(description),
            consumers: description.live.len() as u64,
            added_members: added as u64,
            preceding_instance_id: instance_ids.find(|id| *id < last_name),
            assignors: text("group.consumer.assignors"),
            migration_policy: text("group.consumer.migration.policy"),
            size_max: number("group.consumer.max.size"),
            heartbeat_interval_ms: number("consumer.heartbeat.interval.ms")
                .or(number("group.consumer.heartbeat.interval.ms")),
        })
    }
}

/// The partitions of the topics that a group subscribes to or has committed offsets for.
///
/// # Errors
/// The cluster is unavailable, or denies access to the group.
pub async fn consumed_partitions(
    client: &Client,
    group: &str,
    description: &Members,
) -> Result<BTreeSet<TopicPartition>, LinkerError> {
    let mut topics = description.topics();
    topics.extend(committed(client, group).await?.into_keys().map(|id| id.topic));
    if topics.is_empty() {
        return Ok(BTreeSet::new());
    }
    let metadata = client.metadata(&Vec::from_iter(topics)).await;
    let metadata = metadata
        .map_err(LinkerError::cluster(Side::Source, format!("describe the topics of group {group}")))?;
    let partitions = metadata.topics.iter().flat_map(|(name, topic)| {
        (0..topic.partitions.len() as i32).map(|index| TopicPartition::new(name.as_str(), index))
    });
    Ok(partitions.collect())
}
