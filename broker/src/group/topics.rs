//! The topics as the coordinator needs them to assign partitions: names, ids and partition counts.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use crate::acl::Acls;
use crate::metadata::{Metadata, TopicImage};

/// One topic whose partitions can be assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic {
    pub id: Uuid,
    pub partitions: i32,
}

/// All topics at one moment.
#[derive(Debug, Default)]
pub struct Topics {
    /// Changes when a topic is created, deleted or extended, and when an ACL changes. Until then, no
    /// subscription has to be resolved again.
    pub version: u64,
    by_name: BTreeMap<String, Topic>,
    names: HashMap<Uuid, String>,
}

impl Topics {
    pub fn new(version: u64, by_name: BTreeMap<String, Topic>) -> Topics {
        let names = by_name.iter().map(|(name, topic)| (topic.id, name.clone())).collect();
        Topics { version, by_name, names }
    }

    pub fn get(&self, name: &str) -> Option<Topic> {
        self.by_name.get(name).copied()
    }

    pub fn name(&self, id: Uuid) -> Option<&str> {
        self.names.get(&id).map(String::as_str)
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }
}

/// Derives [`Topics`] from the metadata once per change, instead of once per heartbeat.
#[derive(Default)]
pub(super) struct TopicsCache {
    cached: Mutex<Cached>,
}

#[derive(Default)]
struct Cached {
    images: Arc<BTreeMap<String, Arc<TopicImage>>>,
    acls: Arc<Acls>,
    topics: Arc<Topics>,
}

impl TopicsCache {
    pub fn get(&self, metadata: &Metadata) -> Arc<Topics> {
        let mut cached = self.cached.lock();
        // The image is read under the lock, so that an older one never replaces a newer one.
        let image = metadata.image();
        let same_acls = Arc::ptr_eq(&cached.acls, &image.acls);
        if !same_acls || !Arc::ptr_eq(&cached.images, &image.topics_by_name) {
            let current = image.topics_by_name.iter().map(|(name, topic)| {
                (name, Topic { id: topic.id, partitions: topic.partitions.len() as i32 })
            });
            // Retention and compaction also change a topic's image.
            let known = cached.topics.by_name.iter().map(|(name, topic)| (name, *topic));
            if !same_acls || !current.clone().eq(known) {
                let by_name = current.map(|(name, topic)| (name.clone(), topic)).collect();
                cached.topics = Arc::new(Topics::new(cached.topics.version + 1, by_name));
            }
            (cached.images, cached.acls) = (Arc::clone(&image.topics_by_name), Arc::clone(&image.acls));
        }
        Arc::clone(&cached.topics)
    }
}
