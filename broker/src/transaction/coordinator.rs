//! The coordinator's shards and background tasks, and how a decision of the state machine reaches the logs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::{Mutex, RwLock};
use prometheus::Registry;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_env::rate_limit::RateLimit;

use super::completion::{self, Completion, Progress};
use super::metrics::TransactionMetrics;
use super::producer_ids::ProducerIds;
use super::record::ID_BYTES_MAX;
use super::shard::{Entry, Shard, index_of};
use super::state::{Context, Status, Transaction};
use super::{Links, load, timeouts};
use crate::background::Background;
use crate::cluster::Cluster;
use crate::config::{BrokerConfig, TransactionConfig};
use crate::forward::Forwarding;
use crate::group::Groups;
use crate::handover::Handover;
use crate::metadata::entry::TopicCreated;
use crate::metadata::{self, Metadata};
use crate::partition::{Partition, Partitions};
use crate::storage::FlushReason;

/// The coordinator's topic, named as in Apache Kafka.
pub const STATE_TOPIC: &str = "__transaction_state";
/// How long a request waits for its write. Then the outcome is unknown, and the client gets an error that it
/// retries.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the log reports that a limit is reached.
const LIMIT_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// All transactional IDs that this broker coordinates. Cheap to clone.
#[derive(Clone)]
pub struct Transactions {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub config: TransactionConfig,
    pub env: Env,
    pub groups: Groups,
    pub partitions: Partitions,
    pub metrics: Arc<TransactionMetrics>,
    pub metadata: Metadata,
    pub handover: Arc<Handover>,
    pub forwarding: Arc<Forwarding>,
    pub link_warnings: RateLimit,
    producer_ids: ProducerIds,
    pub cluster: Option<Arc<Cluster>>,
    pub completion: Box<dyn Completion>,
    pub me: Weak<Inner>,
    /// Limits how many shards are loaded at a time.
    pub reads: Semaphore,
    /// By partition of `__transaction_state`.
    shards: RwLock<BTreeMap<i32, Arc<Shard>>>,
    creating: tokio::sync::Mutex<()>,
    limit_warnings: RateLimit,
    stopping: CancellationToken,
    tasks: Background,
}

impl Transactions {
    /// Starts to load `__transaction_state`, if it exists. Until the partition of a transactional ID is
    /// loaded, its producer gets COORDINATOR_LOAD_IN_PROGRESS.
    pub fn open(
        partitions: Partitions,
        cluster: Option<Arc<Cluster>>,
        groups: Groups,
        Links { handover, forwarding }: Links,
        config: &BrokerConfig,
        env: Env,
        registry: &Registry,
    ) -> Result<Transactions, prometheus::Error> {
        let (metadata, metrics) =
            (partitions.shared.metadata.clone(), Arc::new(TransactionMetrics::new(registry)?));
        let inner = Arc::new_cyclic(|me| Inner {
            config: config.transactions.clone(),
            env,
            groups,
            partitions,
            metrics,
            metadata,
            handover,
            forwarding,
            link_warnings: RateLimit::every(LIMIT_WARNING_INTERVAL),
            producer_ids: ProducerIds::new(config.producer_ids_from_zero),
            completion: completion::select(cluster.clone()),
            cluster,
            me: me.clone(),
            reads: Semaphore::new(load::READS_MAX),
            shards: RwLock::default(),
            creating: tokio::sync::Mutex::new(()),
            limit_warnings: RateLimit::every(LIMIT_WARNING_INTERVAL),
            stopping: CancellationToken::new(),
            tasks: Background::new(),
        });
        inner.spawn("the loader of transactions", load::follow_owners(Arc::clone(&inner)));
        inner.spawn("the timeout of transactions", timeouts::abort_periodically(Arc::clone(&inner)));
        inner.spawn("the expiry of transactional IDs", timeouts::expire_periodically(Arc::clone(&inner)));
        Ok(Transactions { inner })
    }

    /// An unused producer ID.
    pub async fn next_producer_id(&self) -> Result<i64, ResponseError> {
        self.inner.next_producer_id().await
    }

    /// The ID's partition of `__transaction_state`, which is created on first use. Any broker can tell.
    pub async fn index_of(&self, id: &str) -> Result<i32, ResponseError> {
        Ok(index_of(id, self.inner.create_topic().await?) as i32)
    }

    /// Whether this broker owns a partition whose transactional IDs it has not loaded yet.
    pub fn is_loading(&self) -> bool {
        self.inner.shards.read().values().any(|shard| !shard.is_loaded())
    }

    /// Stops the background tasks. Requests in progress still finish.
    pub async fn close(&self) {
        self.inner.stopping.cancel();
        self.inner.tasks.ended().await;
    }

    /// The background tasks: loading, timeouts, expiry.
    pub(crate) fn tasks(&self) -> &Background {
        &self.inner.tasks
    }
}

impl Inner {
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_until(name, self.stopping.clone(), Box::pin(task));
    }

    async fn next_producer_id(&self) -> Result<i64, ResponseError> {
        match self.producer_ids.next(&self.metadata).await {
            Ok(id) => Ok(id),
            Err(error) => {
                tracing::warn!(%error, "cannot allocate a producer id");
                // Retriable; Kafka returns the same while it waits for a block of ids.
                Err(ResponseError::CoordinatorLoadInProgress)
            }
        }
    }

    /// One shard per partition of `__transaction_state` that this broker owns.
    pub fn shards(&self) -> Vec<Arc<Shard>> {
        let image = self.metadata.image();
        self.partitions.registry.sync(&image);
        self.shards.write().retain(|_, shard| !shard.log.is_retired());
        self.partitions.owned(&image, STATE_TOPIC).into_iter().map(|log| self.shard_of(log)).collect()
    }

    /// A shard belongs to one tenure of its partition, and is loaded again for the next one.
    fn shard_of(&self, log: Arc<Partition>) -> Arc<Shard> {
        let (index, tenure) = (log.name.index, log.tenure);
        let known = |shards: &BTreeMap<i32, Arc<Shard>>| {
            shards.get(&index).filter(|shard| shard.log.tenure >= tenure).cloned()
        };
        if let Some(shard) = known(&self.shards.read()) {
            return shard;
        }
        let mut shards = self.shards.write();
        known(&shards).unwrap_or_else(|| {
            let shard = Arc::new(Shard::new(log, Arc::clone(&self.metrics)));
            if let Some(inner) = self.me.upgrade().filter(|_| !shard.is_loaded()) {
                self.spawn("the loader of transactions", load::load(inner, Arc::clone(&shard)));
            }
            shards.insert(index, Arc::clone(&shard));
            shard
        })
    }

    /// All shards, if all are loaded.
    pub fn loaded_shards(&self) -> Result<Vec<Arc<Shard>>, ResponseError> {
        let shards = self.shards();
        if shards.iter().all(|shard| shard.is_loaded()) {
            Ok(shards)
        } else {
            Err(ResponseError::CoordinatorLoadInProgress)
        }
    }

    /// The loaded shard of a transactional ID; `None` while `__transaction_state` does not exist.
    pub fn shard(&self, id: &str) -> Result<Option<Arc<Shard>>, ResponseError> {
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ResponseError::InvalidRequest);
        }
        let image = self.metadata.image();
        let Some(topic) = image.topic(STATE_TOPIC) else { return Ok(None) };
        let log = self.partitions.get(topic.id, index_of(id, topic.partitions.len()) as i32);
        let shard = self.shard_of(log.filter(|log| !log.is_frozen()).ok_or(ResponseError::NotCoordinator)?);
        if shard.serves(id) { Ok(Some(shard)) } else { Err(ResponseError::CoordinatorLoadInProgress) }
    }

    /// As [`Inner::shard`], but creates `__transaction_state` on first use.
    pub async fn shard_or_create(&self, id: &str) -> Result<Arc<Shard>, ResponseError> {
        if let Some(shard) = self.shard(id)? {
            return Ok(shard);
        }
        self.create_topic().await?;
        self.shard(id)?.ok_or(ResponseError::CoordinatorNotAvailable)
    }

    /// Creates `__transaction_state` unless it exists, and returns its partition count.
    async fn create_topic(&self) -> Result<usize, ResponseError> {
        let count = || self.metadata.image().topic(STATE_TOPIC).map(|topic| topic.partitions.len());
        let _one_at_a_time = self.creating.lock().await;
        if count().is_none() {
            let topic = TopicCreated {
                name: STATE_TOPIC.to_owned(),
                id: self.env.uuid(),
                partitions: self.config.state_partitions,
                configs: [("cleanup.policy".to_owned(), "compact".to_owned())].into(),
                internal: true,
            };
            if let Err(error) = self.metadata.propose(metadata::Entry::TopicCreated(topic)).await {
                tracing::info!(%error, "cannot create {STATE_TOPIC}");
            }
        }
        count().ok_or(ResponseError::CoordinatorNotAvailable)
    }

    /// The entry of an ID that a producer has initialized.
    pub fn find(&self, id: &str) -> Result<(Arc<Shard>, Arc<Mutex<Entry>>), ResponseError> {
        let found = self.shard(id)?.and_then(|shard| shard.find(id).map(|entry| (shard, entry)));
        found.ok_or(ResponseError::InvalidProducerIdMapping)
    }

    /// A producer ID, if the entry's next transition may need one. It is allocated before the entry is
    /// locked, because that may take a request to the store.
    pub async fn spare_id(&self, entry: &Mutex<Entry>) -> Result<Option<i64>, ResponseError> {
        let is_needed = entry.lock().state.as_ref().is_none_or(Transaction::may_need_producer_id);
        if is_needed { self.next_producer_id().await.map(Some) } else { Ok(None) }
    }

    /// A producer ID for InitProducerId, if the entry's own is outdated.
    pub async fn replacement_id(&self, entry: &Mutex<Entry>) -> Result<Option<i64>, ResponseError> {
        let current = entry.lock().state.as_ref().map(|state| state.producer.id);
        let is_needed = current.is_some_and(|id| self.producer_ids.is_outdated(id, &self.metadata.image()));
        if is_needed { self.next_producer_id().await.map(Some) } else { Ok(None) }
    }

    pub fn context(&self, spare_id: Option<i64>) -> Context {
        Context { now_ms: self.env.now_ms(), spare_id }
    }

    /// Changes an entry under its lock; all records of the change share one WAL sync. A transaction that a
    /// crash left prepared is completed first, so `change` never sees one. In a cluster, the producer retries
    /// until the markers are written.
    pub fn change<T, E: From<ResponseError>>(
        &self,
        shard: &Shard,
        entry: &Mutex<Entry>,
        change: impl FnOnce(&mut Entry) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut entry = entry.lock();
        if entry.is_removed {
            return Err(ResponseError::CoordinatorLoadInProgress.into());
        }
        let _same_upload = self.partitions.delay_cut();
        let _one_sync = self.partitions.group_writes();
        if entry.state.as_ref().is_some_and(|state| matches!(state.status, Status::Prepare(_))) {
            self.completion.require_completed(self, shard, &mut entry)?;
        }
        change(&mut entry)
    }

    /// Writes the states of a decision, and the markers after a prepared one. In a cluster, a task writes
    /// those markers and the completion, and the states after the prepared one are dropped.
    pub fn apply(
        &self,
        shard: &Arc<Shard>,
        entry: &mut Entry,
        states: Vec<Transaction>,
    ) -> Result<(), ResponseError> {
        let Some(first) = states.first() else { return Ok(()) };
        self.check_linked(entry, first)?;
        let was_open = entry.state.as_ref().is_some_and(|state| state.status.is_open());
        match first.status {
            Status::Prepare(_) if was_open => self.check_can_end(first)?,
            _ => self.check_backlog()?,
        }
        if first.status == Status::Ongoing
            && !was_open
            && self.metrics.open.get() as usize >= self.config.open_max
        {
            self.limit_reached("open_max", &entry.id);
            return Err(ResponseError::ConcurrentTransactions);
        }
        for state in states {
            shard.write(entry, Some(state), self.env.now_ms())?;
            if self.completion.begin(self, shard, entry)? == Progress::InBackground {
                break;
            }
        }
        Ok(())
    }

    pub fn check_backlog(&self) -> Result<(), ResponseError> {
        self.partitions.admit().map_err(|_| ResponseError::CoordinatorNotAvailable)
    }

    /// Checks that all markers can be written. A backlog does not count: an open transaction hides the
    /// acknowledged records of all producers, and `open_max` bounds what their ends add.
    pub fn check_can_end(&self, prepared: &Transaction) -> Result<(), ResponseError> {
        self.partitions.accepting().map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        self.completion.check_ready(self, prepared)
    }

    /// Waits until the state that a response depends on is durable. Markers precede the entry's latest record
    /// in the WAL.
    pub async fn durable(&self, shard: &Shard, entry: &Mutex<Entry>) -> Result<(), ResponseError> {
        let written_to = entry.lock().written_to;
        // A completed state is written without urgency, because usually no request waits for it.
        shard.log.expedite_to(written_to, FlushReason::Transaction);
        match timeout(WRITE_TIMEOUT, shard.log.durable_to(written_to)).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// Reports that a request was rejected at the limit with this configuration key.
    pub fn limit_reached(&self, key: &str, transactional_id: &str) {
        self.metrics.rejected.with_label_values(&[key]).inc();
        if let Some(repeated) = self.limit_warnings.due() {
            tracing::warn!(
                transactional_id,
                repeated,
                "a transactional producer was rejected at a limit; fix: raise transactions.{key}"
            );
        }
    }
}
