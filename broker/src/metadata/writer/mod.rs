//! The only task of a broker that appends to the metadata log and replays it.
//!
//! Proposals are checked against the image at the end of the log and appended exactly there. If another
//! broker appended first, its entries are replayed and the proposals checked again. So every appended entry
//! is valid at its position, and a proposal is only rejected if a replay would have rejected it too.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::OptionFuture;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinHandle};
use towpath_env::Env;
use towpath_shared_log::{Appended, LogError, Polling, SharedLog, Tail};

use super::checkpoint;
use super::entry::codec::{decode_slot, encode_group, encode_slot};
use super::entry::{ClusterCreated, Entry, FormatRaised, Rejection};
use super::image::Image;
use super::portable::{DESTINATION_MARKER, NO_BROKER, RESTORING};
use super::service::{OpenError, ProposeError, Published};
use crate::jobs::{Job, JobHealth};

/// Slots between two checkpoints: about the most that a start replays in addition to the checkpoint.
const CHECKPOINT_EVERY: u64 = 1_000;
/// A checkpoint is also due when the slots after the last one are as large as that checkpoint, and at least
/// this large. A start then reads about twice the checkpoint's size, and checkpoints about double the writes.
const CHECKPOINT_AFTER_BYTES_MIN: usize = 16 << 20;
const CHECKPOINT_RETRY: Duration = Duration::from_secs(60);
/// Proposals share a slot up to this size.
const SLOT_BYTES_MAX: usize = 4 << 20;

/// Requests of the handles to the writer.
pub(super) enum Request {
    Propose(Vec<Proposal>),
    Refresh(oneshot::Sender<Answer>),
    SetPolling(Polling, oneshot::Sender<()>),
    Close(oneshot::Sender<()>),
}

/// Entries that take effect together.
pub(super) struct Proposal {
    pub(super) entries: Vec<Entry>,
    pub(super) encoded: Bytes,
    /// Set if the entries create partitions for a client.
    pub(super) partitions_max: Option<usize>,
    pub(super) reply: oneshot::Sender<Answer>,
}

impl Proposal {
    fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let Some(limit) = self.partitions_max else { return apply_group(image, &self.entries) };
        let mut next = image.clone();
        apply_group(&mut next, &self.entries)?;
        next.check_partition_count(limit)?;
        *image = next;
        Ok(())
    }
}

type Answer = Result<Arc<Image>, ProposeError>;

/// A checkpoint that is in the store.
#[derive(Clone, Copy, Default)]
struct Checkpointed {
    upto: u64,
    size_bytes: usize,
}

pub(super) struct Writer {
    log: SharedLog,
    env: Env,
    node_id: i32,
    published: Arc<Published>,
    /// The image at the end of the log as read so far. Shared with the readers.
    image: Arc<Image>,
    tail: Tail,
    polling: Option<Polling>,
    /// The newest known checkpoint.
    checkpointed: Checkpointed,
    /// The size of the slots since a checkpoint was last loaded or begun.
    log_bytes: usize,
    checkpointing: Option<JoinHandle<Option<Checkpointed>>>,
    /// When a failed checkpoint is repeated, by [`Env::elapsed`].
    checkpoint_retry_at: Option<Duration>,
}

impl Writer {
    /// Replays the log to its end and creates the cluster's id if there is none.
    pub(super) async fn start(
        store: &dyn ObjectStore,
        log: SharedLog,
        env: Env,
        node_id: i32,
        published: Arc<Published>,
    ) -> Result<Writer, OpenError> {
        let mut writer = Writer::at_the_end(log, env, node_id, published).await?;
        loop {
            let end = writer.image.version;
            let (is_restored, hole) =
                tokio::join!(writer.log.restore_entry(end), writer.log.check_no_hole(end));
            if !is_restored? {
                break hole?;
            }
            writer.catch_up().await?;
        }
        while writer.image.cluster_id.is_empty() && node_id != NO_BROKER {
            if store.head(&DESTINATION_MARKER.into()).await.is_ok() {
                return Err(OpenError::HasBackups);
            }
            if let Some(key) = object_of_a_cluster(store).await? {
                // Another broker may have created the cluster since the replay.
                writer.catch_up().await?;
                if writer.image.cluster_id.is_empty() {
                    return Err(OpenError::NoMetadata { key });
                }
                break;
            }
            let cluster_id = URL_SAFE_NO_PAD.encode(writer.env.uuid().as_bytes());
            let created = ClusterCreated { cluster_id, store_id: writer.env.uuid() };
            let raised =
                FormatRaised { format: super::Format::STANDARD, readers: Vec::new(), upgraded_ms: None };
            let slot = encode_slot(&[encode_group(&[created.into(), Entry::FormatRaised(raised)])]);
            writer.log.append_at(writer.image.version, slot).await?;
            writer.catch_up().await?;
        }
        writer.publish();
        writer.checkpoint_when_due();
        Ok(writer)
    }

    /// The image at the end of the log. Writes nothing.
    pub(super) async fn replayed(log: SharedLog, env: Env) -> Result<Arc<Image>, OpenError> {
        let published = Arc::new(Published::new(&env));
        let writer = Writer::at_the_end(log, env, NO_BROKER, published).await?;
        Ok(writer.image)
    }

    async fn at_the_end(
        log: SharedLog,
        env: Env,
        node_id: i32,
        published: Arc<Published>,
    ) -> Result<Writer, OpenError> {
        let tail = Tail::new(Polling::Never);
        let image = Arc::default();
        let mut writer = Writer {
            log,
            env,
            node_id,
            published,
            image,
            tail,
            polling: None,
            checkpointed: Checkpointed::default(),
            log_bytes: 0,
            checkpointing: None,
            checkpoint_retry_at: None,
        };
        writer.load_checkpoint().await?;
        writer.catch_up().await?;
        Ok(writer)
    }

    /// Serves until every handle is dropped or one requests to close.
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Request>) {
        loop {
            let retry_in = self.checkpoint_retry_at.map(|at| at.saturating_sub(self.env.elapsed()));
            tokio::select! {
                request = queue.recv() => match request {
                    None => break,
                    Some(request) => {
                        let batch = gather(request, &mut queue);
                        if let Some(closed) = self.serve(batch).await {
                            self.finish_checkpoint().await;
                            let _ = closed.send(());
                            return;
                        }
                    }
                },
                () = self.tail.due(&self.env) => {
                    let found = self.catch_up_and_publish().await;
                    if let Err(error) = &found {
                        tracing::warn!(%error, "cannot follow the metadata log; retrying");
                    }
                    self.tail.found(found.unwrap_or(false));
                }
                Some(ended) = OptionFuture::from(self.checkpointing.as_mut()) => self.checkpoint_ended(ended),
                () = self.env.sleep(retry_in.unwrap_or_default()), if retry_in.is_some() => {}
            }
            self.checkpoint_when_due();
        }
        self.finish_checkpoint().await;
    }

    async fn serve(&mut self, batch: Batch) -> Option<oneshot::Sender<()>> {
        if let Some((polling, reply)) = batch.polling {
            self.polling = Some(polling);
            self.tail.set(polling);
            let _ = reply.send(());
        }
        let refreshed = if batch.refreshes.is_empty() {
            None
        } else {
            Some(self.catch_up_and_publish().await.map(drop).map_err(Arc::new))
        };
        for reply in batch.refreshes {
            let answer = match &refreshed {
                Some(Err(error)) => Err(ProposeError::Log(error.clone())),
                _ => Ok(self.image.clone()),
            };
            let _ = reply.send(answer);
        }
        if !batch.proposals.is_empty() {
            self.append(batch.proposals).await;
        }
        self.checkpoint_when_due();
        batch.close
    }

    /// Appends the proposals to the log or refuses them, and answers every one.
    async fn append(&mut self, proposals: Vec<Proposal>) {
        let mut at_end = false;
        loop {
            let (next, verdicts) = self.check(&proposals);
            let refuses = verdicts.iter().any(Result::is_err);
            // A refusal counts only at the end of the log: the image may lag behind other brokers.
            if refuses && !at_end {
                at_end = true;
                match self.catch_up_and_publish().await {
                    Ok(false) => {}
                    Ok(true) => continue,
                    Err(error) => return fail_all(proposals, &ProposeError::Log(Arc::new(error))),
                }
            }
            let accepted = proposals.iter().zip(&verdicts).filter(|(_, verdict)| verdict.is_ok());
            let groups = accepted.map(|(proposal, _)| proposal.encoded.clone()).collect::<Vec<_>>();
            if groups.is_empty() {
                return self.answer(proposals, verdicts);
            }
            let slot = encode_slot(&groups);
            match self.log.append_at(self.image.version, slot.clone()).await {
                Ok(Appended::Written) => {
                    self.log_bytes += slot.len();
                    // A single broker rarely reads the log, but an append also proves that it is at the end.
                    self.published.jobs.succeeded(Job::MetadataRead);
                    self.image = Arc::new(next);
                    self.publish();
                    return self.answer(proposals, verdicts);
                }
                Ok(Appended::Taken) => {
                    at_end = true;
                    self.tail.found(true);
                    if let Err(error) = self.catch_up_and_publish().await {
                        return fail_all(proposals, &ProposeError::Log(Arc::new(error)));
                    }
                }
                // Also those refused: the reason may be an entry of this batch.
                Err(error @ LogError::Unknown { .. }) => {
                    return fail_all(proposals, &ProposeError::Unknown(Arc::new(error)));
                }
                Err(error) => return fail_all(proposals, &ProposeError::Log(Arc::new(error))),
            }
        }
    }

    /// The image after appending these proposals at the next slot, and whether each one is valid there.
    fn check(&self, proposals: &[Proposal]) -> (Image, Vec<Result<(), Rejection>>) {
        let mut next = Image::clone(&self.image);
        let verdicts = proposals.iter().map(|proposal| proposal.apply(&mut next)).collect();
        next.version += 1;
        (next, verdicts)
    }

    fn answer(&self, proposals: Vec<Proposal>, verdicts: Vec<Result<(), Rejection>>) {
        for (proposal, verdict) in proposals.into_iter().zip(verdicts) {
            let _ = proposal.reply.send(verdict.map(|()| self.image.clone()).map_err(ProposeError::Rejected));
        }
    }

    async fn catch_up_and_publish(&mut self) -> Result<bool, LogError> {
        let before = self.image.version;
        let result = self.catch_up().await;
        self.published.jobs.record(Job::MetadataRead, &result);
        if self.image.version != before {
            self.publish();
        }
        match result {
            Ok(()) => Ok(self.image.version != before),
            Err(OpenError::Log(error)) => Err(error),
            Err(
                OpenError::Unreadable { .. }
                | OpenError::Restoring
                | OpenError::HasBackups
                | OpenError::NoMetadata { .. },
            ) => Err(LogError::Corrupt {
                index: self.image.version,
                path: self.log.prefix().to_owned(),
                reason: "it cannot be decoded: a newer version may have written it",
            }),
        }
    }

    /// Replays the entries after the image, to the end of the log.
    async fn catch_up(&mut self) -> Result<(), OpenError> {
        loop {
            let entries = match self.log.read_from(self.image.version).await {
                Ok(entries) => entries,
                // The log was trimmed past this broker's position: the missing entries are in a checkpoint.
                Err(error @ LogError::Trimmed { .. }) => {
                    let before = self.image.version;
                    self.load_checkpoint().await?;
                    if self.image.version <= before {
                        return Err(error.into());
                    }
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            if entries.is_empty() {
                return Ok(());
            }
            let is_complete = SharedLog::reaches_end(&entries);
            for (index, payload) in entries {
                self.replay(index, payload)?;
            }
            // While other brokers keep appending, the end of the log may be many round trips away.
            self.publish();
            if is_complete {
                return Ok(());
            }
        }
    }

    fn replay(&mut self, index: u64, payload: Bytes) -> Result<(), OpenError> {
        if payload.starts_with(RESTORING.as_bytes()) {
            return Err(OpenError::Restoring);
        }
        self.log_bytes += payload.len();
        let groups = decode_slot(payload);
        let groups = groups.map_err(|error| OpenError::Unreadable { index, reason: error.0.to_owned() })?;
        let image = Arc::make_mut(&mut self.image);
        for group in groups {
            if let Err(rejection) = apply_group(image, &group) {
                tracing::debug!(index, %rejection, "an entry of the metadata log takes no effect");
            }
        }
        image.version = index + 1;
        Ok(())
    }

    async fn load_checkpoint(&mut self) -> Result<(), OpenError> {
        let Some((upto, body)) = self.log.latest_checkpoint().await? else { return Ok(()) };
        let size_bytes = body.len();
        let image = checkpoint::decode(upto, body);
        let image =
            image.map_err(|error| OpenError::Unreadable { index: upto, reason: error.0.to_owned() })?;
        self.image = Arc::new(image);
        self.checkpointed = Checkpointed { upto, size_bytes };
        self.log_bytes = 0;
        Ok(())
    }

    fn publish(&mut self) {
        self.published.publish(self.image.clone());
        let alone = self.image.brokers.keys().all(|node_id| *node_id == self.node_id);
        let by_rule = if alone { Polling::Never } else { Polling::ADAPTIVE };
        self.tail.set(self.polling.unwrap_or(by_rule));
    }

    fn checkpoint_when_due(&mut self) {
        if self.node_id == NO_BROKER || !self.image.is_controller(self.node_id) {
            self.checkpoint_retry_at = None;
            self.published.jobs.forget_controller_jobs();
            return;
        }
        let is_due = match self.checkpoint_retry_at {
            Some(retry_at) => self.env.elapsed() >= retry_at,
            None => {
                self.image.version >= self.checkpointed.upto + CHECKPOINT_EVERY
                    || self.log_bytes >= self.checkpointed.size_bytes.max(CHECKPOINT_AFTER_BYTES_MIN)
            }
        };
        if is_due && self.checkpointing.is_none() {
            self.log_bytes = 0;
            self.checkpoint_retry_at = None;
            let jobs = self.published.jobs.clone();
            let writing = write_checkpoint(self.log.clone(), self.image.clone(), jobs);
            self.checkpointing = Some(tokio::spawn(writing));
        }
    }

    async fn finish_checkpoint(&mut self) {
        if let Some(running) = self.checkpointing.take() {
            self.checkpoint_ended(running.await);
        }
    }

    fn checkpoint_ended(&mut self, ended: Result<Option<Checkpointed>, JoinError>) {
        self.checkpointing = None;
        match ended {
            Ok(Some(written)) => self.checkpointed = written,
            // The panic stops the broker: without checkpoints the log would grow forever.
            Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
            Ok(None) | Err(_) => self.checkpoint_retry_at = Some(self.env.elapsed() + CHECKPOINT_RETRY),
        }
    }
}

/// The key of any object that only the broker of an existing cluster can have written. A new cluster would take the
/// segments for orphans, and would reuse the names of the WAL's slots.
async fn object_of_a_cluster(store: &dyn ObjectStore) -> Result<Option<String>, LogError> {
    for folder in ["segments", "wal", "snapshots"] {
        let listed = store.list(Some(&folder.into())).try_next().await;
        let failed = |source| LogError::Store { action: "list", path: folder.to_owned(), source };
        if let Some(object) = listed.map_err(failed)? {
            return Ok(Some(object.location.into()));
        }
    }
    Ok(None)
}

/// Returns `None` while the runtime shuts down.
pub(super) async fn encode_checkpoint(image: Arc<Image>) -> Option<Bytes> {
    match crate::background::compute(move || checkpoint::encode(&image)).await {
        Ok(body) => Some(body),
        Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
        Err(_) => None,
    }
}

/// Returns `None` if the checkpoint was not written.
async fn write_checkpoint(log: SharedLog, image: Arc<Image>, jobs: JobHealth) -> Option<Checkpointed> {
    let upto = image.version;
    let body = encode_checkpoint(image).await?;
    let size_bytes = body.len();
    let written = log.checkpoint(upto, body).await;
    jobs.record(Job::Checkpoint, &written);
    if let Err(error) = written {
        tracing::warn!(%error, upto, "cannot write a checkpoint of the metadata; retrying in a minute");
        return None;
    }
    let trimmed = log.trim_before(upto).await;
    jobs.record(Job::MetadataTrim, &trimmed);
    if let Err(error) = trimmed {
        tracing::warn!(%error, "cannot trim the metadata log; retrying after the next checkpoint");
    }
    Some(Checkpointed { upto, size_bytes })
}

/// Applies entries that take effect together or not at all.
fn apply_group(image: &mut Image, entries: &[Entry]) -> Result<(), Rejection> {
    if let [entry] = entries {
        return image.apply(entry);
    }
    let before = image.clone();
    for entry in entries {
        if let Err(rejection) = image.apply(entry) {
            *image = before;
            return Err(rejection);
        }
    }
    Ok(())
}

fn fail_all(proposals: Vec<Proposal>, error: &ProposeError) {
    for proposal in proposals {
        let _ = proposal.reply.send(Err(error.clone()));
    }
}

/// Requests that are served together.
#[derive(Default)]
struct Batch {
    proposals: Vec<Proposal>,
    refreshes: Vec<oneshot::Sender<Answer>>,
    polling: Option<(Polling, oneshot::Sender<()>)>,
    close: Option<oneshot::Sender<()>>,
}

/// Takes requests from the queue, up to the size of a slot.
fn gather(first: Request, queue: &mut mpsc::Receiver<Request>) -> Batch {
    let (mut batch, mut bytes, mut next) = (Batch::default(), 0, Some(first));
    while let Some(request) = next {
        match request {
            Request::Propose(proposals) => {
                bytes += proposals.iter().map(|proposal| proposal.encoded.len()).sum::<usize>();
                batch.proposals.extend(proposals);
            }
            Request::Refresh(reply) => batch.refreshes.push(reply),
            Request::SetPolling(polling, reply) => batch.polling = Some((polling, reply)),
            Request::Close(reply) => {
                batch.close = Some(reply);
                return batch;
            }
        }
        next = if bytes < SLOT_BYTES_MAX { queue.try_recv().ok() } else { None };
    }
    batch
}

#[cfg(test)]
mod tests;
