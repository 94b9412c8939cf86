//! Takes a consistent cut of a running cluster.
//!
//! Brokers upload at different times, so the store alone can have half of a transaction, or a committed offset
//! without its records. But no broker or client acts on a record before that record is durable. If each broker
//! pauses its WAL from its own cut until all brokers have cut, the cuts are therefore a state that a
//! simultaneous crash could have left, and ordinary recovery completes its transactions.
//!
//! The controller sends each step to all brokers, and waits for their responses:
//!
//! 1. `Prepare` waits for the upload in progress, and blocks further uploads and transfers.
//! 2. `Cut` pauses the WAL, and takes the records and the state that are not uploaded yet.
//! 3. `Finish` ends the pause, and puts what was taken. The pause thus lasts about one round trip.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use towpath_env::Problem;
use uuid::Uuid;

use crate::cluster::{PeerError, PeerRequest};
use crate::metadata::entry::BackupStep;
use crate::metadata::{Entry, Image, IndexObject, ObjectId, portable};
use crate::partition::merged_snapshot;
use crate::safeguard::Safeguard;
use crate::state::BrokerState;
use crate::storage::SegmentStore;

/// If the controller fails, a broker resumes its uploads and its acknowledgements after these times.
const PREPARED_MAX: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Prepare,
    Cut,
    Finish,
    Cancel,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct StepResponse {
    /// Of the broker's metadata.
    version: u64,
    /// After `Finish`, the object with the entries that add the broker's cut to the metadata.
    entries: Option<IndexObject>,
}

type StepRequest = (Step, oneshot::Sender<StepResponse>);

/// The latest attempt in which this broker takes part.
#[derive(Default)]
pub struct Participation(Mutex<Option<(Uuid, mpsc::Sender<StepRequest>)>>);

pub async fn respond(
    broker: &Arc<BrokerState>,
    attempt: Uuid,
    step: Step,
) -> Result<StepResponse, PeerError> {
    if step == Step::Prepare {
        let (sender, requests) = mpsc::channel(1);
        *broker.backup_cut.0.lock() = Some((attempt, sender));
        let participant = Arc::clone(broker);
        let task = async move {
            take_part(&participant, requests).await;
        };
        broker.partitions.tasks().spawn_until("the cut of a backup", broker.stopping.clone(), Box::pin(task));
    }
    let (reply, response) = oneshot::channel();
    match &*broker.backup_cut.0.lock() {
        Some((current, sender)) if *current == attempt => drop(sender.try_send((step, reply))),
        _ => drop(reply),
    }
    response
        .await
        .map_err(|_| PeerError::Unavailable("it has stopped waiting for the other brokers".to_owned()))
}

/// Ends early if a step is late, or is not the expected one.
async fn take_part(broker: &BrokerState, mut requests: mpsc::Receiver<StepRequest>) -> Option<()> {
    let storage = &broker.partitions.shared;
    let uploader = broker.partitions.maintenance.uploader();
    let response = |entries| StepResponse { version: broker.metadata.image().version, entries };

    let reply = expect(&mut requests, Step::Prepare, PREPARED_MAX).await?;
    let uploading = timeout(PREPARED_MAX, storage.uploading.lock()).await.ok()?;
    reply.send(response(None)).ok()?;

    let reply = expect(&mut requests, Step::Cut, PREPARED_MAX).await?;
    let pause = Safeguard::BackupPause.is_on().then(|| storage.wal.pause());
    let cut = uploader.cut_for_backup();
    let end_sequence = storage.wal.next_sequence();
    reply.send(response(None)).ok()?;

    let reply = expect(&mut requests, Step::Finish, PAUSE_MAX).await?;
    drop(pause);
    drop(uploading);
    let entries = put(broker, portable::encode_entries(&cut.await)).await;
    // After a crash, other records would get the offsets of those that are not durable, and a repair would mix them.
    timeout(PREPARED_MAX, storage.wal.durable().wait_for(|below| *below >= end_sequence)).await.ok()?.ok()?;
    reply.send(response(Some(entries))).ok()
}

async fn expect(
    requests: &mut mpsc::Receiver<StepRequest>,
    expected: Step,
    limit: Duration,
) -> Option<oneshot::Sender<StepResponse>> {
    let (step, reply) = timeout(limit, requests.recv()).await.ok()??;
    (step == expected).then_some(reply)
}

/// The controller's side of one attempt.
struct Attempt<'a> {
    broker: &'a Arc<BrokerState>,
    id: Uuid,
    participants: Vec<i32>,
}

/// Fails if the cluster's members change meanwhile.
pub(super) async fn take(broker: &Arc<BrokerState>) -> Result<BackupStep, Problem> {
    let image = broker.metadata.image();
    let serving = image.brokers.keys().copied().filter(|id| image.cluster.is_none() || image.is_serving(*id));
    let attempt = Attempt { broker, id: broker.env.uuid(), participants: serving.collect() };
    attempt.check_owners(&image)?;
    let mut image = match attempt.pause().await {
        Ok(image) => Image::clone(&image),
        Err(problem) => {
            // A broker that misses this request resumes by itself.
            let _ = attempt.send(Step::Cancel).await;
            return Err(problem);
        }
    };
    let segments = &broker.partitions.shared.segments;
    let mut temporary = Vec::new();
    for object in attempt.send(Step::Finish).await?.into_iter().filter_map(|response| response.entries) {
        temporary.push(object.id);
        for entry in portable::decode_entries(read(segments, object).await?)? {
            // The epoch in the entry rejects a broker that was declared down during the attempt.
            image.apply(&entry).map_err(|rejection| rejection.problem())?;
            if let Entry::SegmentCommitted(segment) = entry {
                temporary.push(segment.object);
            }
        }
    }
    let snapshot = merged_snapshot(&image, segments).await?;
    let encoded =
        crate::background::compute(move || portable::encode_image(&image.without_brokers(snapshot)));
    let checkpoint =
        put(broker, encoded.await.map_err(|error| Problem::without_fix(error.to_string()))?).await;
    temporary.push(checkpoint.id);
    Ok(BackupStep::Cut { checkpoint, temporary, time_ms: broker.env.now_ms() })
}

impl Attempt<'_> {
    /// Returns the metadata during the pause. A later image could have deleted or compacted records because of
    /// writes that the cut lacks.
    async fn pause(&self) -> Result<Arc<Image>, Problem> {
        // Catching up after the first step usually leaves nothing to read during the pause.
        for step in [Step::Prepare, Step::Cut] {
            let version = self.send(step).await?.iter().map(|response| response.version).max();
            if let Some(cluster) = &self.broker.cluster {
                cluster.catch_up(version.unwrap_or_default()).await.map_err(PeerError::problem)?;
            }
        }
        let image = self.broker.metadata.image();
        self.check_owners(&image)?;
        Ok(image)
    }

    fn check_owners(&self, image: &Image) -> Result<(), Problem> {
        let mut owners = image.placements().map(|(_, placement)| placement.owner);
        match owners.find(|owner| !self.participants.contains(owner)) {
            Some(owner) => {
                Err(Problem::without_fix(format!("broker {owner} owns partitions, but is not serving")))
            }
            None => Ok(()),
        }
    }

    async fn send(&self, step: Step) -> Result<Vec<StepResponse>, Problem> {
        let mut calls = Vec::new();
        for &node_id in &self.participants {
            calls.push(async move {
                let response = match &self.broker.cluster {
                    Some(cluster) if node_id != cluster.me.node_id => {
                        cluster.call(node_id, PeerRequest::BackupCut { attempt: self.id, step }).await
                    }
                    _ => respond(self.broker, self.id, step).await,
                };
                response.map_err(|error| Problem::without_fix(format!("broker {node_id}: {error}")))
            });
        }
        join_all(calls).await.into_iter().collect()
    }
}

/// Puts a temporary object in the form of an index object, which the sweep and the audit already handle.
async fn put(broker: &BrokerState, content: Bytes) -> IndexObject {
    let id = ObjectId(broker.env.uuid());
    let object = IndexObject { id, length: content.len() as u32, checksum: crc32c::crc32c(&content) };
    broker.partitions.shared.segments.put_without_batches(id, content).await;
    object
}

pub(super) async fn read(segments: &SegmentStore, object: IndexObject) -> Result<Bytes, Problem> {
    let message = match segments.read_bytes(object.id, 0..u64::from(object.length)).await {
        Ok(content) if crc32c::crc32c(&content) == object.checksum => return Ok(content),
        Ok(_) => format!("object {} is corrupt", SegmentStore::segment_key(object.id)),
        Err(error) => error.to_string(),
    };
    Err(Problem::new(message, "check the store, and run the backup again"))
}
