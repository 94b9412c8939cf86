//! [`Metadata`]: the handle that proposes entries to the shared log and follows the log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use object_store::ObjectStore;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use towpath_env::{Env, Problem};
use towpath_shared_log::{LogError, LogOptions, Polling, SharedLog};

use super::ObjectId;
use super::entry::codec::{decode_slot, encode_group, encode_slot};
use super::entry::{Entry, Rejection};
use super::image::Image;
use super::writer::{Proposal, Request, Writer};
use crate::background::Background;
use crate::jobs::JobHealth;
use crate::safeguard::Safeguard;

/// The prefix of the metadata log in the store.
pub const LOG_PREFIX: &str = "metadata";
/// Size of the queue of requests; when it is full, callers wait.
const QUEUE_MAX: usize = 1_024;

/// The cluster's metadata, shared by all parts of one broker. Cheap to clone.
#[derive(Clone)]
pub struct Metadata {
    published: Arc<Published>,
    requests: mpsc::Sender<Request>,
    batcher: Arc<OnceLock<Batcher>>,
    tasks: Background,
    pub(super) log: SharedLog,
    pub(super) env: Env,
}

/// Passes encoded entries to [`Metadata::propose_batch`] on some broker, or returns `None` if the caller
/// should append them.
type Batcher = Box<dyn Fn(Bytes) -> Option<BoxFuture<'static, ()>> + Send + Sync>;

/// The newest image, as the writer publishes it.
pub(super) struct Published {
    image: Mutex<Arc<Image>>,
    has_client_quotas: AtomicBool,
    changes: watch::Sender<u64>,
    pub(super) jobs: JobHealth,
}

/// Why the metadata could not be opened.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum OpenError {
    /// The shared log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// An entry of the log or a checkpoint cannot be decoded.
    Unreadable {
        /// The index of the entry.
        index: u64,
        /// What is wrong with it.
        reason: String,
    },
    Restoring,
    HasBackups,
    /// The log is empty, but the store has this object of a cluster.
    NoMetadata {
        key: String,
    },
}

impl OpenError {
    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            OpenError::Log(error) if error.is_damage() || matches!(error, LogError::Trimmed { .. }) => {
                Problem::new(
                    error.problem().message,
                    "if brokers still run, wait a minute for their checkpoint, or stop them with SIGTERM; \
                 otherwise restore the object from a version or a copy of the bucket, or make a new cluster \
                 from a backup with `towpath broker restore`",
                )
            }
            OpenError::HasBackups => Problem::new(
                "this is a destination of backups, and not a store",
                "run `towpath broker restore` with this URL as --from, and start the broker on its --store",
            ),
            OpenError::NoMetadata { key } => Problem::new(
                format!("this store has objects of a cluster, such as {key}, but no metadata"),
                "copy or restore its folder `metadata` too; without that folder, restore a backup or start a new \
                 cluster under another prefix",
            ),
            OpenError::Log(error) => error.problem(),
            OpenError::Restoring => Problem::new(
                "the restore of this store has not finished",
                "wait for `towpath broker restore`, or run it again",
            ),
            OpenError::Unreadable { index, reason } => Problem::new(
                format!("cannot decode entry {index} of the metadata log: {reason}"),
                "if a newer version wrote it, start that version",
            ),
        }
    }
}

/// Why an entry did not take effect, or may not have taken effect.
#[derive(Clone, Debug, Error)]
#[error("{}", self.problem())]
pub enum ProposeError {
    /// It violates a rule; nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The store failed; the entry did not take effect.
    Log(#[source] Arc<LogError>),
    /// The store failed during the append: the entry may take effect later, or not at all.
    Unknown(#[source] Arc<LogError>),
    /// The metadata is being closed.
    Closed,
}

impl ProposeError {
    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            ProposeError::Rejected(rejection) => rejection.problem(),
            ProposeError::Log(error) => error.problem().within("the metadata log cannot be used"),
            ProposeError::Unknown(error) => Problem::new(
                format!("it is unknown whether the change took effect: {error}"),
                "check the current state before trying again",
            ),
            ProposeError::Closed => Problem::new("the broker is stopping", "try again with another broker"),
        }
    }
}

impl Metadata {
    /// Replays the shared log under `metadata/`; creates the cluster's id at the first start. Must be called
    /// in a tokio runtime: there this broker's only writer of the log runs until every clone is dropped.
    pub async fn open(store: Arc<dyn ObjectStore>, env: Env, node_id: i32) -> Result<Metadata, OpenError> {
        Metadata::open_with(store, env, node_id, LogOptions::default()).await
    }

    /// For a command that changes the metadata beside the brokers. It creates no cluster and no checkpoint.
    /// Running brokers read its entries within five seconds.
    pub async fn open_existing(store: Arc<dyn ObjectStore>, env: Env) -> Result<Metadata, Problem> {
        let opened =
            Metadata::open_with(store.clone(), env.clone(), super::portable::NO_BROKER, log_options()).await;
        let metadata = opened.map_err(|error| error.problem())?;
        if metadata.image().cluster_id.is_empty() {
            return Err(Problem::new(
                "this store contains no broker metadata",
                "pass the URL that the broker was started with (--store); in a copy, check the folder `metadata`",
            ));
        }
        let reached = super::ReachedVersion::read(&*store, &env).await?;
        reached.check(&*metadata.refresh().await.map_err(|error| error.problem())?)?;
        Ok(metadata)
    }

    pub(crate) async fn open_with(
        store: Arc<dyn ObjectStore>,
        env: Env,
        node_id: i32,
        options: LogOptions,
    ) -> Result<Metadata, OpenError> {
        let log = SharedLog::open_with(store.clone(), LOG_PREFIX, env.clone(), options).await?;
        let published = Arc::new(Published::new(&env));
        let writer = Writer::start(&*store, log.clone(), env.clone(), node_id, published.clone()).await?;
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        let tasks = Background::new();
        tasks.spawn("the writer of the metadata", writer.run(queue));
        Ok(Metadata { published, requests, batcher: Arc::default(), tasks, log, env })
    }

    /// The image at the end of the log; empty if there is no log. Writes nothing.
    pub async fn replay(store: Arc<dyn ObjectStore>, env: Env) -> Result<Arc<Image>, OpenError> {
        let log = SharedLog::open_with(store, LOG_PREFIX, env.clone(), log_options()).await?;
        Writer::replayed(log, env).await
    }

    /// The keys of the corrupt checkpoints, which a replay skips.
    pub(crate) async fn corrupt_checkpoints(
        store: Arc<dyn ObjectStore>,
        env: Env,
    ) -> Result<Vec<String>, OpenError> {
        Ok(SharedLog::open(store, LOG_PREFIX, env).await?.corrupt_checkpoints().await?)
    }

    /// Writes a checkpoint at the end of the log, and deletes the corrupt ones.
    pub(crate) async fn replace_corrupt_checkpoints(
        store: Arc<dyn ObjectStore>,
        env: Env,
    ) -> Result<(), OpenError> {
        let log = SharedLog::open_with(store, LOG_PREFIX, env.clone(), log_options()).await?;
        let image = Writer::replayed(log.clone(), env).await?;
        log.checkpoint(image.version, super::checkpoint::encode(&image)).await?;
        Ok(log.delete_corrupt_checkpoints().await?)
    }

    /// The background task that writes the log.
    pub(crate) fn tasks(&self) -> &Background {
        &self.tasks
    }

    /// Where all background jobs of this broker report their outcomes.
    pub(crate) fn jobs(&self) -> &JobHealth {
        &self.published.jobs
    }

    /// The newest image that this broker knows.
    pub fn image(&self) -> Arc<Image> {
        self.published.image.lock().clone()
    }

    /// Whether the newest image has quotas of clients. For every request to ask, so it takes no lock.
    pub fn has_client_quotas(&self) -> bool {
        self.published.has_client_quotas.load(Ordering::Relaxed)
    }

    /// Notifies about new versions of the image.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.published.changes.subscribe()
    }

    /// Resolves once the newest image satisfies `condition`.
    pub async fn wait_for(&self, condition: impl Fn(&Image) -> bool) {
        let mut changes = self.changes();
        while !condition(&self.image()) {
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    /// Appends an entry and returns the image in which it took effect, or the rule that it violates at the
    /// end of the log.
    ///
    /// Proposals that wait at the same time share one object of the store. Dropping the future does not
    /// cancel the proposal.
    pub async fn propose(&self, entry: Entry) -> Result<Arc<Image>, ProposeError> {
        self.propose_all(vec![entry]).await
    }

    /// Appends entries that take effect together or not at all. Returns the error of the first entry that
    /// violates a rule.
    pub async fn propose_all(&self, entries: Vec<Entry>) -> Result<Arc<Image>, ProposeError> {
        self.submit(entries, None).await
    }

    /// Appends the entry, unless the cluster would then have more partitions.
    pub(crate) async fn propose_within(
        &self,
        entry: Entry,
        partitions_max: usize,
    ) -> Result<Arc<Image>, ProposeError> {
        self.submit(vec![entry], Some(partitions_max)).await
    }

    async fn submit(
        &self,
        entries: Vec<Entry>,
        partitions_max: Option<usize>,
    ) -> Result<Arc<Image>, ProposeError> {
        if entries.is_empty() {
            return Ok(self.image());
        }
        for entry in &entries {
            entry.validate()?;
        }
        let encoded = encode_group(&entries);
        self.request(|reply| Request::Propose(vec![Proposal { entries, encoded, partitions_max, reply }]))
            .await?
    }

    pub(crate) fn set_batcher(&self, batcher: Batcher) {
        self.batcher.get_or_init(|| batcher);
    }

    /// As [`Metadata::propose_all`], for entries that commit `object` and can wait for those of other
    /// brokers. A copy of the entries may be proposed at any later time, so the caller must not rely on a
    /// rejection whose reason can disappear.
    pub(crate) async fn propose_commit(
        &self,
        object: ObjectId,
        entries: Vec<Entry>,
    ) -> Result<Arc<Image>, ProposeError> {
        if let Some(batched) =
            self.batcher.get().and_then(|batcher| batcher(encode_slot(&[encode_group(&entries)])))
        {
            batched.await;
            // Only this broker's own image counts, because the caller drops the records from its memory.
            let image = self.image();
            if image.objects.contains_key(&object) || !Safeguard::BatchConfirmed.is_on() {
                return Ok(image);
            }
        }
        self.propose_all(entries).await
    }

    /// Appends the commits of several brokers in one slot. Each broker learns its outcome from the log.
    pub(crate) async fn propose_batch(&self, commits: Vec<Bytes>) {
        let (mut proposals, mut replies) = (Vec::new(), Vec::new());
        for entries in commits.into_iter().filter_map(|commit| decode_slot(commit).ok()).flatten() {
            if entries.iter().all(|entry| entry.validate().is_ok()) {
                let (reply, replied) = oneshot::channel();
                proposals.push(Proposal {
                    encoded: encode_group(&entries),
                    entries,
                    partitions_max: None,
                    reply,
                });
                replies.push(replied);
            }
        }
        if self.requests.send(Request::Propose(proposals)).await.is_ok() {
            join_all(replies).await;
        }
    }

    /// Reads the log to its end and returns the image there: a linearizable read with one request to the
    /// store.
    pub async fn refresh(&self) -> Result<Arc<Image>, ProposeError> {
        self.request(Request::Refresh).await?
    }

    /// Sets how to poll for entries of other brokers. By default the log is polled only while another broker
    /// is registered.
    pub async fn set_polling(&self, polling: Polling) -> Result<(), ProposeError> {
        self.request(|reply| Request::SetPolling(polling, reply)).await
    }

    /// Serves the queued requests, finishes a running checkpoint and stops. Later proposals are refused.
    pub async fn close(&self) {
        // An error means that the writer has already stopped.
        let _ = self.request(Request::Close).await;
    }

    async fn request<T>(
        &self,
        make_request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<T, ProposeError> {
        let (reply, answer) = oneshot::channel();
        self.requests.send(make_request(reply)).await.map_err(|_| ProposeError::Closed)?;
        answer.await.map_err(|_| ProposeError::Closed)
    }
}

/// For the brokers and commands of a real store.
pub(crate) fn log_options() -> LogOptions {
    LogOptions { has_spares: true, ..LogOptions::default() }
}

impl Published {
    pub(super) fn new(env: &Env) -> Published {
        Published {
            image: Mutex::default(),
            has_client_quotas: AtomicBool::new(false),
            changes: watch::channel(0).0,
            jobs: JobHealth::new(env.clone()),
        }
    }

    pub(super) fn publish(&self, image: Arc<Image>) {
        let version = image.version;
        self.has_client_quotas.store(!image.client_quotas.is_empty(), Ordering::Relaxed);
        *self.image.lock() = image;
        self.changes.send_replace(version);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use towpath_shared_log::fault::{Faults, FaultyStore};
    use uuid::Uuid;

    use super::*;
    use crate::metadata::entry::*;
    use crate::metadata::image::tests::{commit, topic};

    fn store(env: &Env, faults: Faults) -> Arc<FaultyStore> {
        FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults)
    }

    async fn open(store: &Arc<FaultyStore>, env: &Env, node_id: i32) -> Metadata {
        Metadata::open(store.clone(), env.clone(), node_id).await.unwrap()
    }

    fn registered(node_id: i32) -> Entry {
        BrokerRegistered { node_id, host: "localhost".to_owned(), port: 9092, rack: None, alone: false }
            .into()
    }

    #[tokio::test(start_paused = true)]
    async fn proposed_entries_survive_a_restart() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults::NONE);
        let metadata = open(&store, &env, 1).await;
        let cluster_id = metadata.image().cluster_id.clone();
        assert_eq!(cluster_id.len(), 22);
        let mut changes = metadata.changes();
        let image = metadata.propose(topic("orders", 1, 3).into()).await.unwrap();
        assert!(image.topic("orders").is_some() && Arc::ptr_eq(&image, &metadata.image()));
        assert_eq!(*changes.borrow_and_update(), image.version);
        metadata.close().await;
        assert!(matches!(metadata.propose(registered(1)).await, Err(ProposeError::Closed)));
        let restarted = open(&store, &env, 1).await;
        assert_eq!(*restarted.image(), *image);
        assert_eq!(restarted.image().cluster_id, cluster_id);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_entry_stops_the_start_instead_of_forking_the_log() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults::NONE);
        let metadata = open(&store, &env, 1).await;
        let end = metadata.propose(topic("orders", 1, 3).into()).await.unwrap().version;
        metadata.propose(topic("carts", 2, 3).into()).await.unwrap();
        metadata.close().await;
        let written = store.list_with_delimiter(Some(&LOG_PREFIX.into())).await.unwrap().objects.len();
        let last_but_one =
            towpath_shared_log::SharedLog::open(store.clone(), LOG_PREFIX, env.clone()).await.unwrap();
        assert_eq!(last_but_one.end().await.unwrap(), end + 1);
        store.delete(&format!("{LOG_PREFIX}/{:020}", end - 1).into()).await.unwrap();
        let refused = Metadata::open(store.clone(), env.clone(), 1).await.err().unwrap();
        assert!(
            matches!(&refused, OpenError::Log(LogError::Hole { later, .. }) if *later == end),
            "{refused}"
        );
        let left = store.list_with_delimiter(Some(&LOG_PREFIX.into())).await.unwrap().objects.len();
        assert_eq!(left, written - 1, "the hole was filled");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_proposal_names_the_rule_and_writes_nothing() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults::NONE);
        let metadata = open(&store, &env, 1).await;
        metadata.propose(topic("orders", 1, 3).into()).await.unwrap();
        let before = store.requests().puts;
        let error = metadata.propose(topic("orders", 2, 3).into()).await.unwrap_err();
        assert!(matches!(&error, ProposeError::Rejected(Rejection::TopicExists(name)) if name == "orders"));
        let error = metadata.propose(topic("or ders", 2, 3).into()).await.unwrap_err();
        assert!(matches!(error, ProposeError::Rejected(_)), "{error}");
        assert_eq!(store.requests().puts, before);
    }

    #[tokio::test(start_paused = true)]
    async fn entries_proposed_together_take_effect_together() {
        let env = Env::seeded(1, 0);
        let metadata = open(&store(&env, Faults::NONE), &env, 1).await;
        metadata.propose(topic("orders", 1, 3).into()).await.unwrap();
        let both = vec![topic("new", 2, 1).into(), topic("orders", 3, 1).into()];
        // Together with another proposal, so that the slot is still written.
        let (refused, other) =
            tokio::join!(metadata.propose_all(both), metadata.propose(topic("other", 9, 1).into()));
        assert!(matches!(refused, Err(ProposeError::Rejected(_))));
        assert!(other.unwrap().topic("new").is_none());
        metadata.propose(TopicDeleted { topic_id: Uuid::from_u128(9) }.into()).await.unwrap();
        let both = vec![topic("new", 2, 1).into(), topic("newer", 3, 1).into()];
        assert_eq!(metadata.propose_all(both).await.unwrap().topics_by_name.len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_that_wait_together_share_one_object() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults { delay_max: Duration::from_millis(50), ..Faults::NONE });
        let metadata = open(&store, &env, 1).await;
        let before = store.requests().puts;
        let creations = (0..500).map(|n| metadata.propose(topic(&format!("topic-{n}"), n, 1).into()));
        for created in futures::future::join_all(creations).await {
            created.unwrap();
        }
        assert_eq!(metadata.image().topics_by_name.len(), 500);
        assert!(store.requests().puts - before <= 5, "{:?}", store.requests());
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_idle_broker_sends_no_requests() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults::NONE);
        let metadata = open(&store, &env, 1).await;
        metadata.propose(registered(1)).await.unwrap();
        let before = store.requests();
        env.sleep(Duration::from_secs(86_400)).await;
        assert_eq!(store.requests(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn registered_brokers_see_each_others_entries_within_seconds() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults::NONE);
        let (one, two) = (open(&store, &env, 1).await, open(&store, &env, 2).await);
        one.propose(registered(1)).await.unwrap();
        two.propose(registered(2)).await.unwrap();
        assert_eq!(one.refresh().await.unwrap().brokers.len(), 2);
        let mut changes = one.changes();
        changes.mark_unchanged();
        env.sleep(Duration::from_secs(600)).await;
        two.propose(topic("orders", 1, 3).into()).await.unwrap();
        let seen = tokio::time::timeout(Duration::from_secs(6), changes.changed()).await;
        seen.unwrap().unwrap();
        assert_eq!(*one.image(), *two.image());
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_are_refused_by_the_newest_state_not_by_a_stale_image() {
        let env = Env::seeded(1, 0);
        let store = store(&env, Faults::NONE);
        let (one, two) = (open(&store, &env, 1).await, open(&store, &env, 2).await);
        one.propose(topic("orders", 1, 3).into()).await.unwrap();
        two.refresh().await.unwrap();
        one.propose(TopicDeleted { topic_id: Uuid::from_u128(1) }.into()).await.unwrap();
        // `two` still sees the topic, yet the name is free.
        two.propose(topic("orders", 2, 3).into()).await.unwrap();
        let lost = one.propose(topic("orders", 3, 3).into()).await;
        assert!(matches!(lost, Err(ProposeError::Rejected(Rejection::TopicExists(_)))));
        assert_eq!(*one.image(), *two.image());
    }

    #[tokio::test(start_paused = true)]
    async fn brokers_on_a_faulty_store_never_take_the_same_producer_id() {
        for seed in 0..20 {
            let env = Env::seeded(seed, 0);
            let store = store(&env, Faults::NONE);
            let mut tasks = Vec::new();
            for node_id in 0..4 {
                let (metadata, env) = (open(&store, &env, node_id).await, env.clone());
                tasks.push(tokio::spawn(async move { take_blocks(&metadata, &env).await }));
            }
            store.set_faults(Faults::STORMY);
            let mut taken = BTreeSet::new();
            let mut blocks = 0;
            for task in tasks {
                for from in task.await.unwrap() {
                    blocks += 1;
                    assert!(taken.insert(from), "seed {seed}: block {from} was taken twice");
                }
            }
            store.set_faults(Faults::NONE);
            env.sleep(Duration::from_secs(60)).await;
            let image = open(&store, &env, 9).await.image();
            let taken = (image.next_producer_id - super::super::PRODUCER_ID_FIRST) / 10;
            // Blocks whose outcome stayed unknown may be taken in the log without an owner.
            assert!(i64::from(blocks) <= taken, "seed {seed}: {blocks} of {taken}");
            assert!(blocks > 20, "seed {seed}: hardly anything was taken");
        }
    }

    async fn take_blocks(metadata: &Metadata, env: &Env) -> Vec<i64> {
        let mut mine = Vec::new();
        for _ in 0..20 {
            let from = metadata.image().next_producer_id;
            match metadata.propose(ProducerIdsTaken { from, up_to: from + 10 }.into()).await {
                Ok(image) => {
                    assert!(image.next_producer_id >= from + 10);
                    mine.push(from);
                }
                Err(error) => assert!(!matches!(error, ProposeError::Closed), "{error}"),
            }
            env.sleep(Duration::from_millis(env.random_u64() % 300)).await;
        }
        mine
    }

    #[tokio::test]
    async fn a_long_log_is_checkpointed_trimmed_and_replayed_to_the_same_image() {
        let env = Env::real();
        let store = store(&env, Faults::NONE);
        let metadata = open(&store, &env, 1).await;
        let topic_id = Uuid::from_u128(1);
        metadata.propose(topic("orders", 1, 1).into()).await.unwrap();
        for number in 0..2_500 {
            let range = (topic_id, 0, number * 10, number * 10 + 9);
            metadata.propose(commit(1, &[range]).into()).await.unwrap();
        }
        metadata.close().await;
        let before = store.requests().gets;
        let restarted = open(&store, &env, 1).await;
        assert_eq!(*restarted.image(), *metadata.image());
        assert!(store.requests().gets - before < 1_200, "the start replayed more than the tail");
    }

    /// 1,000 topics, 10,000 partitions, 100,000 ranges. Even a debug build must meet the bound.
    #[tokio::test]
    async fn a_large_cluster_starts_from_its_checkpoint_in_under_three_seconds() {
        let env = Env::real();
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}", folder.path().display());
        let store = towpath_shared_log::open_store(&url).await.unwrap();
        let metadata = Metadata::open(store.clone(), env.clone(), 1).await.unwrap();
        let creations = (0..1_000).map(|n| topic(&format!("topic-{n}"), n, 10).into());
        metadata.propose_all(creations.collect()).await.unwrap();
        for round in 0..10 {
            let ranges =
                (0..10_000).map(|n| (Uuid::from_u128(n / 10), (n % 10) as i32, round * 10, round * 10 + 9));
            metadata.propose(commit(1, &ranges.collect::<Vec<_>>()).into()).await.unwrap();
        }
        let image = metadata.image();
        metadata.close().await;
        let log = SharedLog::open(store.clone(), LOG_PREFIX, env.clone()).await.unwrap();
        log.checkpoint(image.version, super::super::checkpoint::encode(&image)).await.unwrap();
        let begun = env.elapsed();
        let restarted = Metadata::open(store, env.clone(), 1).await.unwrap();
        let took = env.elapsed() - begun;
        assert_eq!(*restarted.image(), *image);
        assert!(took < Duration::from_secs(3), "{took:?}");
    }
}
