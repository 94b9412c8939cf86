//! Merges the concurrent queries of one kind into few requests, and gives each caller the results for its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{LINGER_MIN, Suspension, sleep_without_own_delays};
use crate::client::admin::{
    ActiveProducer, CommittedOffset, ConfigValue, Each, GroupDescription, ListedOffset, TopicOperations,
};
use crate::client::{Client, ClientError, ClusterMetadata, TopicPartition};

/// The longest time for which a broker that hangs delays the callers that do not need it, unless they are many.
const RESPONSE_MAX: Duration = Duration::from_secs(2);
/// The same for the batches of one client, whose callers may have paused their consumers.
const URGENT_RESPONSE_MAX: Duration = Duration::from_millis(500);

const BROKERS_MAX: usize = 1_000;
const TOPICS_MAX: usize = 500;
/// Each topic has dozens of configs.
const CONFIGURED_TOPICS_MAX: usize = 200;
const PARTITIONS_MAX: usize = 2_000;
/// A response has the members or the offsets of each group.
const GROUPS_MAX: usize = 100;

pub(in crate::client) type Outcomes<'a, K, V> = BoxFuture<'a, Result<Each<K, V>, ClientError>>;
/// Sends the requests for these keys, without batching.
type Request<K, V> = for<'a> fn(&'a Client, Vec<K>) -> Outcomes<'a, K, V>;

/// One batcher for each kind of query.
pub(in crate::client) struct Batchers {
    /// Each topic gets the whole response.
    pub metadata: Arc<Batcher<String, Arc<ClusterMetadata>>>,
    pub all_topics: Arc<Batcher<(), Arc<ClusterMetadata>>>,
    pub pings: Arc<Batcher<i32, ()>>,
    pub cluster_operations: Arc<Batcher<(), i32>>,
    pub topic_configs: Arc<Batcher<String, BTreeMap<String, ConfigValue>>>,
    pub topic_operations: Arc<Batcher<String, TopicOperations>>,
    pub log_starts: Arc<Batcher<TopicPartition, ListedOffset>>,
    pub high_watermarks: Arc<Batcher<TopicPartition, ListedOffset>>,
    pub last_stable: Arc<Batcher<TopicPartition, ListedOffset>>,
    pub producers: Arc<Batcher<TopicPartition, Vec<ActiveProducer>>>,
    pub groups: Arc<Batcher<String, GroupDescription>>,
    pub group_operations: Arc<Batcher<String, i32>>,
    pub committed: Arc<Batcher<String, BTreeMap<TopicPartition, CommittedOffset>>>,
}

impl Batchers {
    pub(super) fn new() -> Batchers {
        // A broker that hangs delays all kinds.
        let suspension = &Arc::default();
        Batchers {
            metadata: Batcher::new(suspension, TOPICS_MAX),
            all_topics: Batcher::new(suspension, 1),
            pings: Batcher::new(suspension, BROKERS_MAX),
            cluster_operations: Batcher::new(suspension, 1),
            topic_configs: Batcher::new(suspension, CONFIGURED_TOPICS_MAX),
            topic_operations: Batcher::new(suspension, TOPICS_MAX),
            log_starts: Batcher::new(suspension, PARTITIONS_MAX),
            high_watermarks: Batcher::new(suspension, PARTITIONS_MAX),
            last_stable: Batcher::new(suspension, PARTITIONS_MAX),
            producers: Batcher::new(suspension, PARTITIONS_MAX),
            groups: Batcher::new(suspension, GROUPS_MAX),
            group_operations: Batcher::new(suspension, GROUPS_MAX),
            committed: Batcher::new(suspension, GROUPS_MAX),
        }
    }
}

impl Client {
    /// Runs `request`, in a batch if other callers have queries of the same `kind`. A poll joins the polls of all
    /// clients. Any other query joins only those of this client, and only if one of them is in flight.
    pub(in crate::client) fn batched<K, V>(
        &self,
        kind: fn(&Batchers) -> &Arc<Batcher<K, V>>,
        keys: Vec<K>,
        request: Request<K, V>,
    ) -> Outcomes<'_, K, V>
    where
        K: Ord + Clone + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
    {
        Box::pin(async move {
            let Some(member) = self.inner.observer.get().filter(|_| !keys.is_empty()) else {
                return request(self, keys).await;
            };
            let shared = kind(&member.shared.batchers);
            if self.observer().is_some() && keys.len() <= shared.keys_max {
                let client = member.shared.client.clone();
                let sender = Sender {
                    client,
                    request,
                    linger: member.linger(),
                    timeout: RESPONSE_MAX + member.tolerance(),
                };
                let outcomes = tokio::select! {
                    biased;
                    outcomes = shared.query(sender, &keys) => outcomes,
                    () = member.guarded() => None,
                };
                if let Some(outcomes) = outcomes {
                    return Ok(outcomes);
                }
            }
            let own = kind(&member.own_batchers);
            let unbatched = own.unbatched.try_lock();
            if unbatched.is_err() {
                let client = self.without_retries();
                let sender = Sender { client, request, linger: LINGER_MIN, timeout: URGENT_RESPONSE_MAX };
                if let Some(outcomes) = own.query(sender, &keys).await {
                    return Ok(outcomes);
                }
            }
            request(self, keys).await
        })
    }
}

pub(in crate::client) struct Batcher<K, V> {
    suspension: Arc<Suspension>,
    /// Limits the size of a response.
    keys_max: usize,
    /// Locked by the query that was sent at once.
    unbatched: tokio::sync::Mutex<()>,
    /// A client adds only as many queries as it has concurrent callers.
    waiting: Mutex<Vec<Query<K, V>>>,
}

/// How a batch is sent. Its client does not retry, because the retries for one key would delay all others.
struct Sender<K, V> {
    client: Client,
    request: Request<K, V>,
    linger: Duration,
    timeout: Duration,
}

struct Query<K, V> {
    keys: Vec<K>,
    reply: oneshot::Sender<Each<K, V>>,
}

struct Batch<K, V> {
    keys: BTreeSet<K>,
    queries: Vec<Query<K, V>>,
}

impl<K, V> Batcher<K, V>
where
    K: Ord + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    fn new(suspension: &Arc<Suspension>, keys_max: usize) -> Arc<Batcher<K, V>> {
        let suspension = suspension.clone();
        Arc::new(Batcher { suspension, keys_max, unbatched: Default::default(), waiting: Mutex::default() })
    }

    /// Adds a query to the next requests. `None` if the caller must send its own request.
    async fn query(self: &Arc<Self>, sender: Sender<K, V>, keys: &[K]) -> Option<Each<K, V>> {
        if self.suspension.is_active(sender.client.env()) {
            return None;
        }
        let (reply, result) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.push(Query { keys: keys.to_vec(), reply });
            if waiting.len() == 1 {
                // In a task of its own, the batch does not depend on a caller that may be dropped.
                tokio::spawn(self.clone().send_waiting(sender));
            }
        }
        result.await.ok()
    }

    fn send_waiting(self: Arc<Self>, sender: Sender<K, V>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let env = sender.client.env();
            env.sleep(sender.linger).await;
            // A broker handles them in turn anyway. If they were sent together, the wait for the earlier ones
            // would count towards the timeout, and a large estate would look like a broker that hangs.
            for batch in self.take_batches() {
                if self.suspension.is_active(env) {
                    return;
                }
                self.send(&sender, batch).await;
            }
        })
    }

    /// A query is never divided, so its results come from one response of each broker.
    fn take_batches(&self) -> Vec<Batch<K, V>> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let mut batches: Vec<Batch<K, V>> = Vec::new();
        for query in waiting {
            let fits = |batch: &&mut Batch<K, V>| {
                let added = query.keys.iter().filter(|key| !batch.keys.contains(*key)).count();
                added == 0 || batch.keys.len() + added <= self.keys_max
            };
            match batches.last_mut().filter(fits) {
                Some(batch) => {
                    batch.keys.extend(query.keys.iter().cloned());
                    batch.queries.push(query);
                }
                None => {
                    batches.push(Batch { keys: query.keys.iter().cloned().collect(), queries: vec![query] })
                }
            }
        }
        batches
    }

    async fn send(&self, sender: &Sender<K, V>, batch: Batch<K, V>) {
        let env = sender.client.env();
        let response = tokio::select! {
            biased;
            response = (sender.request)(&sender.client, Vec::from_iter(batch.keys)) => response,
            () = sleep_without_own_delays(env, sender.timeout) => return self.suspension.begin(env),
        };
        let Ok(outcomes) = response else { return };
        for query in batch.queries {
            if let Some(own) = final_outcomes(&outcomes, query.keys) {
                // Fails if the caller no longer waits.
                let _ = query.reply.send(own);
            }
        }
    }
}

/// `None` if a key has no outcome, or an error that a retry might remove.
fn final_outcomes<K: Ord, V: Clone>(outcomes: &Each<K, V>, keys: Vec<K>) -> Option<Each<K, V>> {
    use ResponseError::{GroupAuthorizationFailed, GroupIdNotFound, TopicAuthorizationFailed};
    let mut own = Each::new();
    for key in keys {
        let outcome = outcomes.get(&key)?;
        if let Err(error) = outcome
            && !matches!(
                error.code(),
                Some(GroupIdNotFound | GroupAuthorizationFailed | TopicAuthorizationFailed)
            )
        {
            return None;
        }
        own.insert(key, outcome.clone());
    }
    Some(own)
}
