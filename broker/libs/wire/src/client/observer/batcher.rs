//! Merges the concurrent queries of one kind into few requests, and gives each caller the results for its keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{SUSPENDED_FOR, sleep_without_own_delays};
use crate::client::admin::Each;
use crate::client::{Client, ClientError};

/// The longest time for which a broker that hangs delays the clients that do not need it, unless they are many.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

pub(super) type Outcomes<K, V> = BoxFuture<'static, Result<Each<K, V>, ClientError>>;

/// The client that sends the batches of all kinds.
pub(super) struct BatchClient {
    client: Client,
    /// On the monotonic clock.
    suspended_until: Mutex<Duration>,
}

impl BatchClient {
    pub(super) fn new(client: Client) -> Arc<BatchClient> {
        Arc::new(BatchClient { client, suspended_until: Mutex::default() })
    }

    fn is_suspended(&self) -> bool {
        self.client.env().elapsed() < *self.suspended_until.lock()
    }
}

pub(super) struct Batcher<K, V> {
    sender: Arc<BatchClient>,
    /// Limits the size of a response.
    keys_max: usize,
    request: fn(Client, Vec<K>) -> Outcomes<K, V>,
    /// A client adds only as many queries as it has concurrent polls.
    waiting: Mutex<Vec<Query<K, V>>>,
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
    pub(super) fn new(
        sender: &Arc<BatchClient>,
        keys_max: usize,
        request: fn(Client, Vec<K>) -> Outcomes<K, V>,
    ) -> Arc<Batcher<K, V>> {
        Arc::new(Batcher { sender: sender.clone(), keys_max, request, waiting: Mutex::new(Vec::new()) })
    }

    /// Adds a query to the requests that are sent within `linger`. The caller must send its own request if the
    /// result is `None`, or if the channel closes without a result.
    pub(super) fn submit(
        self: &Arc<Self>,
        keys: Vec<K>,
        linger: Duration,
        tolerance: Duration,
    ) -> Option<oneshot::Receiver<Each<K, V>>> {
        if self.sender.is_suspended() || keys.is_empty() || keys.len() > self.keys_max {
            return None;
        }
        let (reply, result) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.push(Query { keys, reply });
        if waiting.len() == 1 {
            // In a task of its own, the batch does not depend on a caller that may be dropped.
            tokio::spawn(self.clone().send_waiting(linger, RESPONSE_MAX + tolerance));
        }
        Some(result)
    }

    fn send_waiting(self: Arc<Self>, linger: Duration, timeout: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.sender.client.env().sleep(linger).await;
            // A broker handles them in turn anyway. If they were sent together, the wait for the earlier ones
            // would count towards `RESPONSE_MAX`, and a large estate would look like a broker that hangs.
            for batch in self.take_batches() {
                if self.sender.is_suspended() {
                    return;
                }
                self.send(batch, timeout).await;
            }
        })
    }

    /// A query is never divided, so its results come from one response of each broker.
    fn take_batches(&self) -> Vec<Batch<K, V>> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        let mut batches = Vec::new();
        let mut batch = Batch { keys: BTreeSet::new(), queries: Vec::new() };
        for query in waiting {
            let added = query.keys.iter().filter(|key| !batch.keys.contains(*key)).count();
            if batch.keys.len() + added > self.keys_max {
                batches.push(batch);
                batch = Batch { keys: BTreeSet::new(), queries: Vec::new() };
            }
            batch.keys.extend(query.keys.iter().cloned());
            batch.queries.push(query);
        }
        batches.push(batch);
        batches
    }

    async fn send(&self, batch: Batch<K, V>, timeout: Duration) {
        let client = &self.sender.client;
        let request = (self.request)(client.clone(), Vec::from_iter(batch.keys));
        let response = tokio::select! {
            biased;
            response = request => response,
            () = sleep_without_own_delays(client.env(), timeout) => {
                *self.sender.suspended_until.lock() = client.env().elapsed() + SUSPENDED_FOR;
                return;
            }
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
