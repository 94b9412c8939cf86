//! Creates a topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{PARTITIONS_MAX, Rejection};
use crate::metadata::config;
use crate::metadata::image::{Image, TopicImage};
use crate::metadata::segments::PartitionSegments;
use crate::metadata::topic_name::{names_collide, validate_topic_name};

/// Creates a topic with empty partitions: leader epoch 0, log start 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCreated {
    pub name: String,
    /// Its id, never used before.
    pub id: Uuid,
    /// Its number of partitions.
    pub partitions: i32,
    /// Configs set on the topic itself.
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
    /// Whether it is one of the broker's own topics.
    #[serde(default)]
    pub internal: bool,
}

impl TopicCreated {
    pub(super) fn validate(&self) -> Result<(), Rejection> {
        validate_topic_name(&self.name)?;
        if !(1..=PARTITIONS_MAX).contains(&self.partitions) {
            return Err(Rejection::PartitionLimit { topic: self.name.clone(), asked: self.partitions });
        }
        Ok(config::validate_topic(&self.configs)?)
    }

    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        image.check_name_is_free(&self.name)?;
        if let Some(other) = image.topics_by_id.get(&self.id) {
            return Err(Rejection::TopicIdTaken(self.id, other.name.clone()));
        }
        let count = usize::try_from(self.partitions).unwrap_or(0);
        let topic = Arc::new(TopicImage {
            name: self.name.clone(),
            id: self.id,
            partitions: image.new_partitions(&self.name, count),
            configs: self.configs.clone(),
            internal: self.internal,
            mirror: config::mirror_state(&self.configs),
        });
        Arc::make_mut(&mut image.topics_by_name).insert(self.name.clone(), topic.clone());
        Arc::make_mut(&mut image.topics_by_id).insert(self.id, topic);
        let empty = Arc::new(PartitionSegments::default());
        Arc::make_mut(&mut image.segments).insert(self.id, Arc::new(vec![empty; count]));
        Ok(())
    }
}

impl Image {
    pub(super) fn check_name_is_free(&self, name: &str) -> Result<(), Rejection> {
        if self.topics_by_name.contains_key(name) {
            return Err(Rejection::TopicExists(name.to_owned()));
        }
        match self.colliding_topic(name) {
            Some(other) => Err(Rejection::TopicCollides { name: name.to_owned(), other: other.to_owned() }),
            None => Ok(()),
        }
    }

    /// An existing topic whose name differs only in '.' and '_'. Compares only names that agree up to the first
    /// such character, so that creating many topics takes linear time in practice.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&str> {
        let stem = &name[..name.find(['.', '_'])?];
        self.topics_by_name
            .range::<str, _>((std::ops::Bound::Included(stem), std::ops::Bound::Unbounded))
            .map(|(other, _)| other.as_str())
            .take_while(|other| other.starts_with(stem))
            .find(|other| names_collide(other, name))
    }

    /// The limit is a broker's setting, so only a proposal checks it, and never a replay. Internal topics do not count.
    /// Deleted ones have their own limit, so that deleting a topic always makes room.
    pub(crate) fn check_partition_count(&self, limit: usize) -> Result<(), Rejection> {
        let topics = self.topics_by_name.values().filter(|topic| !topic.internal);
        let count = topics.map(|topic| topic.partitions.len()).sum();
        if count > limit { Err(Rejection::ClusterFull { count, limit }) } else { Ok(()) }
    }
}
