//! The metadata image: the cluster's state after replaying the log up to one entry.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use towpath_wire::scram::Hash;
use uuid::Uuid;

use super::cluster::{ClusterImage, Placement};
use super::config::{BrokerDefaults, PROMOTED, TopicSettings, WRITTEN_BACK, mirror_state};
use super::entry::{Backups, ClientQuotas, Damage, Entry, Rejection, ScramCredential, Trash};
use super::portable::NO_BROKER;
use super::{Format, IndexPage, ObjectId, Objects, PRODUCER_ID_FIRST, PartitionId, PartitionSegments};
use crate::acl::Acls;
use crate::address::address;
use crate::safeguard::Safeguard;

/// The cluster's metadata at one point of the log. Cloning is cheap; a change copies only the maps and the
/// topics that it touches.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    /// The cluster's id as Kafka clients see it; empty before the first entry.
    pub cluster_id: String,
    /// The store's id; never changes.
    pub store_id: Uuid,
    /// Number of applied slots of the shared log, which is the index of the next one.
    pub version: u64,
    pub format: Format,
    /// When the store left [`Format::V1`], if it was created in that format.
    pub(super) upgraded_ms: Option<i64>,
    pub topics_by_name: Arc<BTreeMap<String, Arc<TopicImage>>>,
    /// Topics by id, including those in the `trash`.
    pub topics_by_id: Arc<HashMap<Uuid, Arc<TopicImage>>>,
    /// Dynamic configs of groups (`towpath.*` and Kafka's own), by group id.
    pub group_configs: Arc<BTreeMap<String, BTreeMap<String, String>>>,
    /// Dynamic configs of brokers, by node id as text; the empty string is the cluster-wide default.
    pub broker_configs: Arc<BTreeMap<String, BTreeMap<String, String>>>,
    /// SCRAM credentials by user.
    pub scram_credentials: Arc<ScramCredentials>,
    /// Quotas by user, client id and IP address.
    pub client_quotas: Arc<ClientQuotas>,
    /// Registered brokers by node id.
    pub brokers: Arc<BTreeMap<i32, BrokerImage>>,
    /// The WAL of each broker, by node id.
    pub wals: Arc<BTreeMap<i32, WalImage>>,
    /// The committed objects, except those whose ranges are all sealed.
    pub objects: Objects,
    /// Every object that has left `objects` by sealing was committed by this `version`. See
    /// [`super::ObjectTombstoned::checked_at`].
    pub(super) sealed_through: u64,
    /// See [`Image::dropped_pages`]. By index object and base offset.
    pub(super) dropped: RedBlackTreeMapSync<(ObjectId, i64), IndexPage>,
    /// Since when there have been dropped pages without interruption (UTC ms), once the controller has noticed.
    pub dropped_since_ms: Option<i64>,
    /// Objects that can no longer be committed because they are being deleted, with the `version` of their
    /// tombstone.
    pub tombstoned: Arc<BTreeMap<ObjectId, u64>>,
    /// Objects begun at an earlier `version` can no longer be committed: such an object may have been
    /// deleted, and its tombstone removed. Only rises.
    pub born_floor: u64,
    /// The first free producer id.
    pub next_producer_id: i64,
    /// Who may do what, for brokers with an authorizer.
    pub acls: Arc<Acls>,
    /// `None`: the store belongs to a single broker.
    pub cluster: Option<Arc<ClusterImage>>,
    pub backups: Arc<Backups>,
    pub damage: Arc<Damage>,
    pub trash: Arc<Trash>,
    /// The IDs of the topics that were deleted for good most recently, which the sweep may find in orphans.
    pub purged_topics: Arc<VecDeque<Uuid>>,
    pub(super) segments: Arc<HashMap<Uuid, Arc<TopicSegments>>>,
}

/// Credentials by user and mechanism.
pub type ScramCredentials = BTreeMap<String, BTreeMap<Hash, ScramCredential>>;

/// The segment index of one topic, by partition.
pub(super) type TopicSegments = Vec<Arc<PartitionSegments>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicImage {
    pub name: String,
    /// Its id, assigned at creation.
    pub id: Uuid,
    /// Its partitions, by index.
    pub partitions: Vec<PartitionImage>,
    /// Configs set on the topic itself, without defaults.
    pub configs: BTreeMap<String, String>,
    /// Whether it is one of the broker's own topics (`__consumer_offsets`, `__transaction_state`).
    pub internal: bool,
    /// The mirror state, parsed from `towpath.mirror.*`; `None`: an ordinary topic.
    #[serde(skip)]
    pub mirror: Option<MirrorState>,
}

impl TopicImage {
    /// The mirror state if only a link may append to the topic.
    pub fn link(&self) -> Option<&MirrorState> {
        self.mirror.as_ref().filter(|mirror| ![PROMOTED, WRITTEN_BACK].contains(&mirror.state.as_str()))
    }

    /// The link that mirrors the topic or writes it back. That link keeps the offsets of both sides
    /// identical.
    pub fn active_link(&self) -> Option<&str> {
        self.mirror.as_ref().filter(|mirror| mirror.state != PROMOTED).map(|mirror| mirror.link.as_str())
    }

    /// Whether clients write here, and a link writes everything back to the source.
    pub fn is_written_back(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.state == WRITTEN_BACK)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionImage {
    /// The advertised leader epoch.
    pub leader_epoch: i32,
    /// The log start offset: records below it are deleted.
    pub log_start: i64,
    /// The first range was rewritten without its records below this offset.
    #[serde(default)]
    pub erased_to: i64,
    /// The offset up to which the log is compacted: below it no key has more than one record.
    #[serde(default)]
    pub compacted_to: i64,
    /// The first offset of each leader epoch, ascending in epoch and offset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epoch_starts: Vec<EpochStart>,
    /// `None`: the store belongs to a single broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
}

/// The first offset written under a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub epoch: i32,
    /// Its first offset.
    pub start_offset: i64,
}

/// The source of a mirror topic (`towpath.mirror.*`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorState {
    /// The only link that may append.
    pub link: String,
    pub source_cluster_id: String,
    /// The topic's id at the source; nil when the source has no topic ids.
    pub source_topic_id: Uuid,
    /// The mirror's state, as the link wrote it (`mirroring`, `promoted`, …).
    pub state: String,
    /// How often producers have returned to the source.
    pub returns: u32,
    /// Whether retention and DeleteRecords apply, instead of only the deletions that the link repeats.
    pub has_own_retention: bool,
}

/// A broker of this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerImage {
    /// Advertised host.
    pub host: String,
    /// Advertised port.
    pub port: u16,
    /// Zone, if any.
    pub rack: Option<String>,
    /// Incremented by every registration of this node id.
    pub epoch: i64,
}

/// The WAL that a broker must start with, and how much of it is in segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalImage {
    /// The WAL's id; nil: none bound yet.
    pub wal_id: Uuid,
    /// Every record below this WAL sequence number is committed to segments.
    pub trimmed_to: u64,
    /// The slot where recovery of an object WAL begins; `None`: it is a disk WAL.
    #[serde(default)]
    pub position: Option<WalPosition>,
    /// The registration that sealed the WAL, if it was not written since: it holds no records from
    /// `trimmed_to` on.
    #[serde(default)]
    pub sealed_by: Option<i64>,
    /// The WAL that was bound before this one, if it was sealed: its remains are not needed.
    #[serde(default)]
    pub replaced: Option<Uuid>,
    /// The previous WAL is lost, and the snapshot may have open transactions whose markers were in that WAL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_loss: bool,
    /// The producer state exactly at `trimmed_to`.
    pub snapshot: Option<SnapshotAt>,
    /// The key of the previous snapshot, if it was an object. It is deleted after the grace period.
    #[serde(default)]
    pub former: Option<String>,
    #[serde(default, skip_serializing_if = "super::entry::WalStores::is_empty")]
    pub stores: super::entry::WalStores,
}

/// Where the snapshot of the producer state at a WAL's boundary is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotAt {
    /// Here, so that a small one needs no object.
    Inline(#[serde(with = "text_of_bytes")] Bytes),
    /// In the object with this key.
    Object(String),
}

impl SnapshotAt {
    /// The object's key, if it has one.
    pub fn key(&self) -> Option<&str> {
        match self {
            SnapshotAt::Inline(_) => None,
            SnapshotAt::Object(key) => Some(key),
        }
    }
}

/// Bytes as base64, for JSON.
pub(super) mod text_of_bytes {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    pub fn serialize<S: Serializer>(bytes: &Bytes, out: S) -> Result<S::Ok, S::Error> {
        STANDARD.encode(bytes).serialize(out)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Bytes, D::Error> {
        STANDARD.decode(String::deserialize(input)?).map(Bytes::from).map_err(de::Error::custom)
    }
}

/// A slot of an object WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalPosition {
    /// The registration under which the slot was written.
    pub epoch: i64,
    pub slot: u64,
    /// How long a broker of that epoch may answer after its last proof that no other broker has taken over
    /// (ms).
    pub lease_ms: u64,
}

impl Default for Image {
    fn default() -> Image {
        Image {
            cluster_id: String::new(),
            store_id: Uuid::nil(),
            version: 0,
            topics_by_name: Arc::default(),
            topics_by_id: Arc::default(),
            group_configs: Arc::default(),
            broker_configs: Arc::default(),
            scram_credentials: Arc::default(),
            client_quotas: Arc::default(),
            brokers: Arc::default(),
            wals: Arc::default(),
            format: Format::V1,
            objects: Objects::default(),
            sealed_through: 0,
            dropped: RedBlackTreeMapSync::new_sync(),
            dropped_since_ms: None,
            upgraded_ms: None,
            tombstoned: Arc::default(),
            born_floor: 0,
            next_producer_id: PRODUCER_ID_FIRST,
            acls: Arc::default(),
            cluster: None,
            backups: Arc::default(),
            damage: Arc::default(),
            trash: Arc::default(),
            purged_topics: Arc::default(),
            segments: Arc::default(),
        }
    }
}

impl Image {
    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics_by_name.get(name)
    }

    /// The topic of this id, as clients see it.
    pub fn visible_topic(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topic_by_id(id).filter(|topic| !self.trash.contains(topic))
    }

    /// The topics in the order of their names, and then those in the trash.
    pub fn stored_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> + Clone {
        self.topics_by_name
            .values()
            .chain(self.trash.iter().filter_map(|trashed| self.topic_by_id(trashed.id)))
    }

    /// The IDs of the topic of this name, and of its predecessors in the trash.
    pub fn ids_named(&self, name: &str) -> impl Iterator<Item = Uuid> {
        self.trash.named(name).iter().map(|trashed| trashed.id).chain(self.topic(name).map(|topic| topic.id))
    }

    /// The topic of this id, even if it is in the trash. A client's request needs [`Image::visible_topic`].
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics_by_id.get(&id)
    }

    /// One partition of a topic.
    pub fn partition(&self, topic_id: Uuid, partition: i32) -> Option<&PartitionImage> {
        self.topics_by_id.get(&topic_id)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// The committed segments of one partition.
    pub fn segments(&self, topic_id: Uuid, partition: i32) -> Option<&Arc<PartitionSegments>> {
        self.segments.get(&topic_id)?.get(usize::try_from(partition).ok()?)
    }

    /// The committed segments of every partition, ordered by topic id and index, as in the objects.
    pub fn partitions_in_order(&self) -> Vec<(Uuid, i32, &PartitionSegments)> {
        let mut topics: Vec<_> = self.segments.iter().collect();
        topics.sort_unstable_by_key(|(topic_id, _)| **topic_id);
        let partitions = topics.into_iter().flat_map(|(topic_id, partitions)| {
            (0_i32..).zip(partitions.iter()).map(|(index, held)| (*topic_id, index, &**held))
        });
        partitions.collect()
    }

    /// The index pages of deleted topics and of expired offsets. Their ranges keep their objects alive until
    /// the controller has read and unsealed them.
    pub fn dropped_pages(&self) -> impl Iterator<Item = &IndexPage> {
        self.dropped.values()
    }

    /// Every index page, including the dropped ones.
    pub fn index_pages(&self) -> Vec<IndexPage> {
        let live = self.partitions_in_order().into_iter().flat_map(|(_, _, segments)| segments.pages());
        live.chain(self.dropped_pages()).copied().collect()
    }

    /// Whether compaction may have rewritten the batches at this offset. A pass rewrites ranges before it advances
    /// `compacted_to`.
    pub fn may_be_compacted(&self, (topic_id, index): PartitionId, offset: i64) -> bool {
        let Some(topic) = self.topic_by_id(topic_id) else { return true };
        let compacts = |node_id: &i32| {
            TopicSettings::of(&topic.configs, BrokerDefaults::of(&self.broker_configs, *node_id))
                .cleanup
                .compact
        };
        self.brokers.keys().chain([&NO_BROKER]).any(compacts)
            || self.partition(topic_id, index).is_some_and(|partition| partition.compacted_to > offset)
    }

    /// The WAL that this broker is bound to.
    pub fn wal(&self, node_id: i32) -> Option<&WalImage> {
        self.wals.get(&node_id)
    }

    /// The epoch of a broker's newest registration; -1: it is not registered.
    pub fn broker_epoch(&self, node_id: i32) -> i64 {
        self.brokers.get(&node_id).map_or(-1, |broker| broker.epoch)
    }

    /// Rejects entries of a broker that was replaced by a newer registration of the same id.
    pub(super) fn check_epoch(&self, node_id: i32, asked: i64) -> Result<(), Rejection> {
        let broker = self.brokers.get(&node_id);
        match broker.filter(|broker| broker.epoch != asked && Safeguard::BrokerEpoch.is_on()) {
            Some(BrokerImage { host, port, epoch, .. }) => {
                Err(Rejection::Fenced { node_id, held: *epoch, address: address(host, *port), asked })
            }
            None => Ok(()),
        }
    }

    /// Applies one entry, or returns why it takes no effect. Deterministic: the same image and entry give the
    /// same result on every broker. A rejected entry changes nothing.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), Rejection> {
        entry.apply(self)
    }

    /// Whether an object that was begun at version `born` may be committed now.
    pub(super) fn may_commit(&self, object: ObjectId, born: u64) -> Result<(), Rejection> {
        if self.tombstoned.contains_key(&object) {
            return Err(Rejection::ObjectTombstoned(object));
        }
        if self.objects.contains_key(&object) {
            return Err(Rejection::ObjectExists(object));
        }
        if born < self.born_floor {
            return Err(Rejection::ObjectLate { object, born, floor: self.born_floor });
        }
        Ok(())
    }

    /// Changes one topic in both maps; `None`: it does not exist.
    pub(super) fn change_topic<T>(
        &mut self,
        id: Uuid,
        change: impl FnOnce(&mut TopicImage) -> T,
    ) -> Option<T> {
        let mut topic = self.topics_by_id.get(&id)?.clone();
        // Remove the other references first, so that make_mut does not clone a topic that no reader holds.
        let by_id = Arc::make_mut(&mut self.topics_by_id);
        let by_name = Arc::make_mut(&mut self.topics_by_name);
        by_id.remove(&id);
        let is_visible = !self.trash.contains(&topic);
        if is_visible {
            by_name.remove(&topic.name);
        }
        let changed = Arc::make_mut(&mut topic);
        let result = change(changed);
        changed.mirror = mirror_state(&changed.configs);
        if is_visible {
            by_name.insert(topic.name.clone(), topic.clone());
        }
        by_id.insert(id, topic);
        Some(result)
    }

    pub(super) fn segments_mut(&mut self, (topic_id, index): PartitionId) -> Option<&mut PartitionSegments> {
        let topic = Arc::make_mut(Arc::make_mut(&mut self.segments).get_mut(&topic_id)?);
        topic.get_mut(usize::try_from(index).ok()?).map(Arc::make_mut)
    }

    /// Removes the spans that lie entirely below the partition's log start offset.
    pub(super) fn drop_expired(&mut self, (topic_id, index): PartitionId) {
        let Some(log_start) = self.partition(topic_id, index).map(|partition| partition.log_start) else {
            return;
        };
        let first = self.segments(topic_id, index).and_then(|segments| segments.spans().next());
        if first.is_some_and(|first| first.last_offset() < log_start)
            && let Some(segments) = self.segments_mut((topic_id, index))
        {
            let expired = segments.take(i64::MIN..log_start);
            self.release(&expired);
        }
    }

    /// Accounts for spans that have left the index.
    pub(super) fn release(&mut self, removed: &PartitionSegments) {
        self.objects.release(removed.ranges());
        removed.pages().iter().for_each(|page| self.add_dropped(page));
    }

    pub(super) fn add_dropped(&mut self, page: &IndexPage) {
        self.dropped.insert_mut((page.object.id, page.base_offset), *page);
    }
}

#[cfg(test)]
pub(crate) mod tests;
