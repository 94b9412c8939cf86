//! A link's CreateTopics request replaces an empty ordinary topic, which a client has created too early.
//!
//! The topic is first marked as a mirror topic without a source, so that no owner accepts another record.
//! Only then do the owners check their logs. After a crash the mark remains, and the link's next request
//! continues from it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use towpath_wire::private::ADOPTING;
use uuid::Uuid;

use crate::api::api_error::ApiError;
use crate::api::topics::partition_of;
use crate::cluster::PeerRequest;
use crate::metadata::config::{MIRROR_LINK, MIRROR_STATE};
use crate::metadata::entry::{ConfigResource, ConfigsAltered, TopicCreated, TopicDeleted};
use crate::metadata::{Entry, Image, TopicImage};
use crate::state::BrokerState;

pub(super) fn is_ordinary(topic: &TopicImage) -> bool {
    !topic.internal && topic.mirror.as_ref().is_none_or(|mirror| mirror.state == ADOPTING)
}

/// Replaces the topic `existing` with `wanted` in one step, so that no client can create it again in between.
pub(super) async fn replace(
    broker: &BrokerState,
    existing: Uuid,
    wanted: &TopicCreated,
    link: &str,
) -> Result<Arc<Image>, ApiError> {
    Entry::TopicCreated(wanted.clone()).validate().map_err(ApiError::from)?;
    let _one_at_a_time = broker.handover.operations.lock().await;
    let exists = |cause: &str| {
        ApiError::new(
            ResponseError::TopicAlreadyExists,
            format!("topic '{}' already exists{cause}", wanted.name),
        )
    };
    // Configs are altered by name, so a repeated request must not mark the mirror topic that the first
    // request has created.
    if broker.metadata.refresh().await?.visible_topic(existing).is_none() {
        return Err(exists(""));
    }
    let resource = ConfigResource::Topic(wanted.name.clone());
    let mark = BTreeMap::from([
        (MIRROR_LINK.to_owned(), link.to_owned()),
        (MIRROR_STATE.to_owned(), ADOPTING.to_owned()),
    ]);
    let marked = ConfigsAltered { resource: resource.clone(), set: mark.clone(), removed: Vec::new() };
    let image = broker.metadata.propose(Entry::ConfigsAltered(marked)).await?;
    let Some(topic) = image.visible_topic(existing) else {
        // The same request to another broker was faster.
        let restored = ConfigsAltered { resource, set: wanted.configs.clone(), removed: Vec::new() };
        broker.metadata.propose(Entry::ConfigsAltered(restored)).await?;
        return Err(exists(""));
    };
    let mut empty = empty_partitions(broker, existing);
    let others = broker.call_others::<BTreeSet<i32>>(PeerRequest::EmptyPartitions(existing)).await;
    empty.extend(others.into_values().flatten());
    if empty.len() < topic.partitions.len() {
        if broker.metadata.refresh().await?.visible_topic(existing).is_some() {
            let unmarked =
                ConfigsAltered { resource, set: BTreeMap::new(), removed: mark.into_keys().collect() };
            broker.metadata.propose(Entry::ConfigsAltered(unmarked)).await?;
        }
        return Err(exists(", and has records or a partition without a leader"));
    }
    let entries =
        vec![Entry::TopicDeleted(TopicDeleted { topic_id: existing }), Entry::TopicCreated(wanted.clone())];
    let image = broker.metadata.propose_all(entries).await?;
    tracing::info!(topic = wanted.name, link, "replaced an empty topic with a mirror topic");
    Ok(image)
}

/// The partitions of a marked topic that this broker owns, and that have no records.
pub fn empty_partitions(broker: &BrokerState, topic_id: Uuid) -> BTreeSet<i32> {
    let image = broker.metadata.image();
    let Some(topic) = image.visible_topic(topic_id).filter(|topic| topic.link().is_some()) else {
        return BTreeSet::new();
    };
    let is_empty = |index: &i32| {
        partition_of(broker, topic, *index).map(|it| it.offsets()).is_ok_and(|at| at.log_end == at.log_start)
    };
    topic.owned_by(broker.config.node_id).filter(is_empty).collect()
}
