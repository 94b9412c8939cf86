//! The offset maps of one family, kept beside the journal in a log of their own.
//!
//! A partition has an offset map as soon as the link writes it as an ordinary producer: to a Kafka target, or
//! back to the source. [`OffsetMapping`] is the map of one partition; the mirror extends it, translation and
//! diff read it. An entry of the log contains the changes since the previous entry, a few bytes per run.

mod excerpt;
mod mapping;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use object_store::ObjectStore;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use towpath_env::Env;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::journal::Journal;
use towpath_offset_map::{Incarnation, PartitionMap, SourceOffset, TopicId};
use towpath_shared_log::{Appended, SharedLog};
use towpath_wire::client::TopicPartition;
use uuid::Uuid;

pub(crate) use self::excerpt::Excerpt;
use self::mapping::Notes;
pub use self::mapping::{
    Alignment, Author, Both, CopyAttempt, Copying, Crossing, FenceStep, InFlightState, KeyOrder,
    OffsetMapping, TailBatch, UncheckedCopies,
};
use towpath_linker_base::error::LinkerError;

/// The interval between periodic saves. A restart rereads the records written since the last save.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the object store's PUT rate for a family whose producers end transactions frequently.
const SAVE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Entries between two checkpoints.
const CHECKPOINT_ENTRIES: u64 = 500;

/// The map of one partition, shared by all who use it.
pub type SharedOffsetMapping = Arc<Mutex<OffsetMapping>>;

/// The maps of one family.
pub struct Maps {
    log: SharedLog,
    env: Env,
    /// Distinguishes this service's entries from those of a service that has taken over.
    instance: String,
    mappings: RwLock<BTreeMap<TopicPartition, SharedOffsetMapping>>,
    /// The topics whose removal is not saved yet.
    removed: Mutex<BTreeSet<String>>,
    /// Index of the next entry; locked while one is written.
    next: tokio::sync::Mutex<u64>,
    wanted: Notify,
    saves: watch::Sender<()>,
    /// The journal of the service that writes the maps.
    owner: Option<Journal>,
    /// Whether a cluster has shown another service's batch during the current store outage.
    rival_seen: AtomicBool,
}

/// An entry of the log, or a checkpoint.
#[derive(Serialize, Deserialize)]
struct Saved {
    by: String,
    /// The earlier maps of these topics no longer apply.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    removed: BTreeSet<String>,
    partitions: Vec<SavedPartition>,
}

#[derive(Serialize, Deserialize)]
struct SavedPartition {
    topic: String,
    partition: i32,
    /// [`PartitionMap::to_bytes`] in base64; in an entry only the runs that have changed.
    map: String,
    notes: Notes,
}

impl Maps {
    /// Reads the maps of `family`; writes nothing.
    ///
    /// # Errors
    /// The store fails, or an entry is damaged.
    pub async fn read(store: Arc<dyn ObjectStore>, family: &str, env: &Env) -> Result<Maps, LinkerError> {
        let log = SharedLog::open(store, &format!("linker/maps/{family}"), env.clone()).await?;
        let (mappings, next, wanted, saves) = Default::default();
        let maps = Maps {
            log,
            env: env.clone(),
            instance: env.uuid().to_string(),
            mappings,
            removed: Mutex::default(),
            next,
            wanted,
            saves,
            owner: None,
            rival_seen: AtomicBool::new(false),
        };
        let mut next = maps.next.lock().await;
        if let Some((upto, body)) = maps.log.latest_checkpoint().await? {
            maps.load(upto, &body)?;
            *next = upto;
        }
        maps.catch_up(&mut next).await?;
        maps.log.check_no_hole(*next).await?;
        drop(next);
        Ok(maps)
    }

    /// Takes ownership of the log. The previous owner can no longer save, and therefore sends no batch that
    /// this service cannot account for.
    ///
    /// # Errors
    /// As [`Maps::read`].
    pub async fn claim(&self, journal: &Journal) -> Result<(), LinkerError> {
        let mut next = self.next.lock().await;
        journal.check_superseded().await?;
        while self.log.append_at(*next, self.encode(BTreeSet::new(), Vec::new())?).await? == Appended::Taken {
            self.catch_up(&mut next).await?;
            // The other writer may be this service's successor.
            journal.check_superseded().await?;
        }
        *next += 1;
        Ok(())
    }

    /// The map of a partition, if it has one.
    pub fn get(&self, id: &TopicPartition) -> Option<SharedOffsetMapping> {
        self.mappings.read().get(id).cloned()
    }

    pub fn all_of_topic(&self, topic: &str) -> BTreeMap<TopicPartition, SharedOffsetMapping> {
        let mappings = self.mappings.read();
        let partitions = mappings.range(TopicPartition::new(topic, 0)..=TopicPartition::new(topic, i32::MAX));
        partitions.map(|(id, mapping)| (id.clone(), mapping.clone())).collect()
    }

    /// Where each map ends at the source.
    pub fn source_ends(&self) -> BTreeMap<TopicPartition, i64> {
        self.mappings.read().iter().map(|(id, mapping)| (id.clone(), mapping.lock().end().source)).collect()
    }

    /// Any map of a topic's partitions.
    fn of_topic(&self, topic: &str) -> Option<SharedOffsetMapping> {
        let mappings = self.mappings.read();
        let first = mappings.range(TopicPartition::new(topic, 0)..).next();
        first.filter(|(id, _)| id.topic == topic).map(|(_, mapping)| mapping.clone())
    }

    /// The id of the source topic that this topic of the target was mirrored from, if it was.
    pub fn source_of(&self, topic: &str, target_id: Uuid) -> Option<Uuid> {
        let known = self.of_topic(topic)?.lock().incarnation();
        (known.target.0 == target_id.into_bytes()).then(|| Uuid::from_bytes(known.source.0))
    }

    /// Sets a partition's map, and replaces any map of an earlier topic with the same name.
    pub fn insert(&self, id: &TopicPartition, mapping: OffsetMapping) -> SharedOffsetMapping {
        let mapping = Arc::new(Mutex::new(mapping));
        self.mappings.write().insert(id.clone(), mapping.clone());
        mapping
    }

    /// Removes the maps of a topic that has ended. No partition of the topic may be in the mirror.
    pub fn remove_topic(&self, topic: &str) {
        if self.of_topic(topic).is_some() {
            self.mappings.write().retain(|id, _| id.topic != topic);
            self.removed.lock().insert(topic.to_owned());
        }
    }

    /// Requests an early save, because records are waiting for it.
    pub fn request_save(&self) {
        self.wanted.notify_one();
    }

    /// The prefix of the maps in the object store.
    pub fn location(&self) -> &str {
        self.log.prefix()
    }

    pub fn owned_by(self, journal: &Journal) -> Maps {
        Maps { owner: Some(journal.clone()), ..self }
    }

    /// Whether a successor may have moved the producers, and may be writing in the opposite direction. This
    /// service would take those records for new ones, and mirror them back.
    pub fn may_have_rival(&self) -> bool {
        let may_be_superseded = self.owner.as_ref().is_some_and(Journal::may_be_superseded);
        (may_be_superseded && Safeguard::MirrorPaused.is_on()) || self.has_seen_rival()
    }

    /// Whether only the clusters can reveal a successor now.
    pub(crate) fn is_owner_unconfirmed(&self) -> bool {
        self.owner.as_ref().is_some_and(Journal::is_unconfirmed) && Safeguard::MirrorPaused.is_on()
    }

    /// Records another service's batch. Outside a store outage, that service is a predecessor.
    pub(crate) fn note_rival(&self) {
        self.rival_seen.store(self.is_owner_unconfirmed(), Ordering::Relaxed);
    }

    pub(crate) fn has_seen_rival(&self) -> bool {
        self.rival_seen.load(Ordering::Relaxed) && self.is_owner_unconfirmed()
    }

    /// Changes with each save.
    pub fn saves(&self) -> watch::Receiver<()> {
        self.saves.subscribe()
    }

    /// Saves changes until the future is dropped.
    pub async fn keep_saved(&self) {
        loop {
            let _ = tokio::time::timeout(SAVE_INTERVAL, self.wanted.notified()).await;
            if !self.is_owner_unconfirmed() {
                self.rival_seen.store(false, Ordering::Relaxed);
            }
            if let Err(error) = self.save().await {
                tracing::info!(
                    log = self.log.prefix(),
                    error = error.one_line(),
                    "cannot save the offset maps; retrying"
                );
            }
            self.env.sleep(SAVE_INTERVAL_MIN).await;
        }
    }

    /// Saves what has changed. May be dropped at any time: the next entry repeats what this one may lack.
    ///
    /// # Errors
    /// The store fails, or another service has taken over.
    pub async fn save(&self) -> Result<(), LinkerError> {
        let mut next = self.next.lock().await;
        let removed = self.removed.lock().clone();
        let (mut partitions, mut saving) = (Vec::new(), Vec::new());
        for (id, shared) in self.mappings.read().iter() {
            let mapping = shared.lock();
            if !mapping.is_saved(mapping.revision) {
                partitions.push(SavedPartition::of(id, &mapping, mapping.saved_end().source));
                saving.push((shared.clone(), (mapping.revision, mapping.end())));
            }
        }
        if partitions.is_empty() && removed.is_empty() {
            return Ok(());
        }
        let (entry, before) = (self.encode(removed.clone(), partitions)?, *next);
        while self.log.append_at(*next, entry.clone()).await? == Appended::Taken {
            for (index, taken) in self.log.read_from(*next).await? {
                if self.decode(index, &taken)?.by != self.instance {
                    return Err(LinkerError::Superseded { by: "another linking service".into() });
                }
                *next = index + 1;
            }
        }
        *next += 1;
        self.removed.lock().retain(|topic| !removed.contains(topic));
        for (mapping, saved) in saving {
            mapping.lock().saved = saved;
        }
        self.saves.send_replace(());
        if before / CHECKPOINT_ENTRIES != *next / CHECKPOINT_ENTRIES
            && let Err(error) = self.checkpoint(*next).await
        {
            tracing::info!(%error, "cannot write a checkpoint of the offset maps; the next checkpoint includes its changes");
        }
        Ok(())
    }

    async fn checkpoint(&self, upto: u64) -> Result<(), LinkerError> {
        let whole = self
            .mappings
            .read()
            .iter()
            .map(|(id, mapping)| SavedPartition::of(id, &mapping.lock(), 0))
            .collect();
        Ok(self.log.compact(upto, self.encode(BTreeSet::new(), whole)?).await?)
    }

    async fn catch_up(&self, next: &mut u64) -> Result<(), LinkerError> {
        loop {
            let entries = self.log.read_from(*next).await?;
            if entries.is_empty() {
                return Ok(());
            }
            for (index, entry) in entries {
                self.load(index, &entry)?;
                *next = index + 1;
            }
        }
    }

    fn load(&self, index: u64, entry: &[u8]) -> Result<(), LinkerError> {
        let Saved { removed, partitions, .. } = self.decode(index, entry)?;
        if !removed.is_empty() {
            self.mappings.write().retain(|id, _| !removed.contains(&id.topic));
        }
        for SavedPartition { topic, partition, map, notes } in partitions {
            let map = STANDARD.decode(map).map_err(|error| self.damaged(index, &error))?;
            let mut map = PartitionMap::from_bytes(&map).map_err(|error| self.damaged(index, &error))?;
            let id = TopicPartition::new(topic, partition);
            if let Some(earlier) = self.get(&id) {
                map.take_earlier_runs(&mut earlier.lock().map);
            }
            self.insert(&id, OffsetMapping::loaded(map, notes));
        }
        Ok(())
    }

    fn encode(
        &self,
        removed: BTreeSet<String>,
        partitions: Vec<SavedPartition>,
    ) -> Result<Bytes, LinkerError> {
        let saved = serde_json::to_vec(&Saved { by: self.instance.clone(), removed, partitions });
        saved.map(Bytes::from).map_err(|error| LinkerError::Bug(format!("offset maps: {error}")))
    }

    fn decode(&self, index: u64, entry: &[u8]) -> Result<Saved, LinkerError> {
        serde_json::from_slice(entry).map_err(|error| self.damaged(index, &error))
    }

    fn damaged(&self, index: u64, error: &dyn std::error::Error) -> LinkerError {
        LinkerError::Config {
            place: format!("{}/{index:020}", self.log.prefix()),
            problem: format!("the offset maps cannot be parsed: {error}"),
            fix: "run the version of towpath that wrote the maps, or a newer one".into(),
        }
    }
}

impl SavedPartition {
    /// Includes only the runs that end after the source offset `after`.
    fn of(id: &TopicPartition, mapping: &OffsetMapping, after: i64) -> SavedPartition {
        let map = STANDARD.encode(mapping.map.with_runs_after(SourceOffset(after)).to_bytes());
        SavedPartition { topic: id.topic.clone(), partition: id.partition, map, notes: mapping.notes.clone() }
    }
}

/// A topic by its ids on both sides.
pub fn incarnation(source: Uuid, target: Uuid) -> Incarnation {
    Incarnation { source: TopicId(source.into_bytes()), target: TopicId(target.into_bytes()) }
}
