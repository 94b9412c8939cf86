//! The metadata as a backup has it: an image that names no broker, address or WAL store. Brokers that start
//! from such an image therefore cannot reach the original cluster, and there can be any number of them.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, Bytes};
use object_store::ObjectStore;
use towpath_env::{Env, Problem};
use towpath_shared_log::{LogError, SharedLog};

use super::entry::codec::{decode_slot, encode_group, encode_slot};
use super::service::LOG_PREFIX;
use super::varint::Unreadable;
use super::{Entry, Image, SnapshotAt, TopicImage, WalImage, checkpoint};

/// The node ID of a command, and of the state that no broker has claimed yet.
pub(crate) const NO_BROKER: i32 = -1;
/// The start of the log's first entry in a restored store. Only a broker that finds no checkpoint reads it.
pub(super) const RESTORING: &str = "restoring ";
/// The object that makes a prefix a destination of backups. It has the ID of the store that is backed up there.
pub(crate) const DESTINATION_MARKER: &str = "backup-of";
/// These are more than the original cluster can have used since the backup.
const LEADER_EPOCHS_SKIPPED: i32 = 100_000;
const PRODUCER_IDS_SKIPPED: i64 = 1 << 32;
const PRODUCER_IDS_PER_MS: i64 = 1 << 16;

impl Image {
    /// `snapshot` has the state of every partition, all of whose records are in segments.
    pub(crate) fn without_brokers(&self, snapshot: Bytes) -> Image {
        let unclaimed = WalImage { snapshot: Some(SnapshotAt::Inline(snapshot)), ..WalImage::default() };
        let mut image = Image {
            wals: Arc::new([(NO_BROKER, unclaimed)].into()),
            brokers: Arc::default(),
            cluster: None,
            tombstoned: Arc::default(),
            ..self.clone()
        };
        let backups = Arc::make_mut(&mut image.backups);
        backups.running.clear();
        backups.failed.clear();
        backups.kept.values_mut().for_each(|kept| kept.newest_ms = None);
        image.change_topics(|topic| {
            topic.partitions.iter_mut().for_each(|partition| partition.placement = None)
        });
        image
    }

    /// The first broker of a restored store owns all partitions.
    pub(super) fn claim_restored_state(&mut self, node_id: i32) {
        let wals = Arc::make_mut(&mut self.wals);
        if let Some(unclaimed) = wals.remove(&NO_BROKER) {
            wals.insert(node_id, unclaimed);
        }
    }

    /// Clients and links may have seen a later state of the original. Links notice the new cluster ID, and
    /// consumers validate their offsets against the new leader epochs.
    pub(crate) fn become_new_cluster(&mut self, env: &Env) {
        self.cluster_id = URL_SAFE_NO_PAD.encode(env.uuid().as_bytes());
        // The time keeps two restores of one backup apart.
        let by_time = super::PRODUCER_ID_FIRST + env.now_ms() * PRODUCER_IDS_PER_MS;
        self.next_producer_id = self.next_producer_id.max(by_time) + PRODUCER_IDS_SKIPPED;
        Arc::make_mut(&mut self.backups).restored_producer_id = Some(self.next_producer_id);
        let linked = self.topics_by_name.values().filter(|topic| topic.active_link().is_some());
        Arc::make_mut(&mut self.backups).linked_at_restore = linked.map(|topic| topic.id).collect();
        self.change_topics(|topic| {
            // A mirror has the source's epochs, and a new link would wait for the source to reach a higher one.
            if topic.link().is_none() {
                for partition in &mut topic.partitions {
                    partition.leader_epoch = partition.leader_epoch.saturating_add(LEADER_EPOCHS_SKIPPED);
                }
            }
        });
    }

    fn change_topics(&mut self, change: impl Fn(&mut TopicImage)) {
        for topic_id in self.topics_by_id.keys().copied().collect::<Vec<_>>() {
            self.change_topic(topic_id, &change);
        }
    }
}

pub fn encode_image(image: &Image) -> Bytes {
    [&image.version.to_be_bytes()[..], &checkpoint::encode(image)].concat().into()
}

pub fn decode_image(mut bytes: Bytes) -> Result<Image, Problem> {
    let version = bytes.try_get_u64().map_err(|_| unreadable(Unreadable("it is truncated")))?;
    checkpoint::decode(version, bytes).map_err(unreadable)
}

pub fn encode_entries(entries: &[Entry]) -> Bytes {
    encode_slot(&[encode_group(entries)])
}

pub fn decode_entries(bytes: Bytes) -> Result<Vec<Entry>, Problem> {
    Ok(decode_slot(bytes).map_err(unreadable)?.concat())
}

fn unreadable(error: Unreadable) -> Problem {
    Problem::new(
        format!("cannot decode the metadata of the backup: {}", error.0),
        "use the version that wrote it",
    )
}

/// The metadata log of a store that is being restored. A broker that started on that store would otherwise
/// create an empty cluster, and delete the restored segments as orphans.
pub struct RestoringLog {
    log: SharedLog,
    first_entry: Bytes,
}

impl RestoringLog {
    pub async fn open(
        store: Arc<dyn ObjectStore>,
        env: &Env,
        backup: &str,
    ) -> Result<RestoringLog, LogError> {
        let log = SharedLog::open(store, LOG_PREFIX, env.clone()).await?;
        Ok(RestoringLog { log, first_entry: format!("{RESTORING}{backup}").into() })
    }

    /// Has no effect if a broker or another restore was first.
    pub async fn begin(&self) -> Result<(), LogError> {
        self.log.append_at(0, self.first_entry.clone()).await.map(drop)
    }

    pub async fn is_in_progress(&self) -> Result<bool, LogError> {
        Ok(self.log.latest_checkpoint().await?.is_none()
            && self.log.read_from(0).await? == [(0, self.first_entry.clone())])
    }

    pub async fn finish(self, image: &Image) -> Result<(), LogError> {
        self.log.checkpoint(image.version, checkpoint::encode(image)).await?;
        self.log.trim(image.version).await
    }
}
