//! Combines the equal queries of concurrent callers. Nothing is cached: each result comes from a query that
//! began after the call.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// How long a query waits for the previous one, which may hang until its timeout.
const PREVIOUS_WAIT_MAX: Duration = Duration::from_millis(100);

/// A query for a key begins at once if none is in progress. The callers that arrive meanwhile share the next.
pub struct Coalesced<K, V>(Mutex<Vec<Lane<K, V>>>);

/// The queries for one key.
struct Lane<K, V> {
    key: K,
    /// Locked during a query. Every caller has a reference.
    running: Arc<tokio::sync::Mutex<()>>,
    /// The result of the query that has not begun yet.
    next: SharedResult<V>,
}

/// `None` if the query has failed.
type SharedResult<V> = Arc<OnceCell<Option<V>>>;

impl<K, V> Default for Coalesced<K, V> {
    fn default() -> Coalesced<K, V> {
        Coalesced(Mutex::default())
    }
}

impl<K: PartialEq + Send, V: Clone + Send + Sync> Coalesced<K, V> {
    /// Runs `query`, unless the query of another caller serves this one. A failure is not shared: each caller
    /// then runs its own query.
    pub fn get<'a, E: Send + 'a>(
        &'a self,
        key: K,
        mut query: BoxFuture<'a, Result<V, E>>,
    ) -> BoxFuture<'a, Result<V, E>> {
        Box::pin(async move {
            let (running, result) = self.join(key);
            let mut own_error = None;
            // If the caller that runs this is dropped, another caller runs its own.
            let leading = async {
                let _running = tokio::time::timeout(PREVIOUS_WAIT_MAX, running.lock()).await;
                self.close(&result);
                match query.as_mut().await {
                    Ok(value) => Some(value),
                    Err(error) => {
                        own_error = Some(error);
                        None
                    }
                }
            };
            let shared = result.get_or_init(move || leading).await.clone();
            match (shared, own_error) {
                (Some(value), _) => Ok(value),
                (None, Some(error)) => Err(error),
                (None, None) => query.await,
            }
        })
    }

    fn join(&self, key: K) -> (Arc<tokio::sync::Mutex<()>>, SharedResult<V>) {
        let mut lanes = self.0.lock();
        lanes.retain(|lane| Arc::strong_count(&lane.running) > 1);
        let index = match lanes.iter().position(|lane| lane.key == key) {
            Some(index) => index,
            None => {
                lanes.push(Lane { key, running: Arc::default(), next: Arc::default() });
                lanes.len() - 1
            }
        };
        (lanes[index].running.clone(), lanes[index].next.clone())
    }

    /// Makes later callers wait for another result.
    fn close(&self, result: &SharedResult<V>) {
        let mut lanes = self.0.lock();
        if let Some(lane) = lanes.iter_mut().find(|lane| Arc::ptr_eq(&lane.next, result)) {
            lane.next = Arc::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;

    use super::*;

    /// Each query returns its number.
    #[derive(Default)]
    struct Source {
        coalesced: Coalesced<u8, usize>,
        queries: AtomicUsize,
    }

    impl Source {
        async fn get(&self, key: u8, takes_ms: u64, fails: bool) -> Result<usize, usize> {
            let query = Box::pin(async move {
                let number = self.queries.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(takes_ms)).await;
                if fails { Err(number) } else { Ok(number) }
            });
            self.coalesced.get(key, query).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_need_two_queries_and_none_gets_a_result_from_before_its_call() {
        for callers in [3, 20] {
            let source = Source::default();
            let results = join_all((0..callers).map(|_| source.get(1, 10, false))).await;
            assert_eq!(results[0], Ok(0));
            assert!(results[1..].iter().all(|result| *result == Ok(1)), "{results:?}");
            assert_eq!(source.get(1, 10, false).await, Ok(2));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn neither_a_failure_nor_the_result_for_another_key_is_shared() {
        let source = Source::default();
        let calls = [(1, false), (1, true), (1, false), (2, false)];
        let results = join_all(calls.map(|(key, fails)| source.get(key, 10, fails))).await;
        assert_eq!(results, [Ok(0), Err(2), Ok(3), Ok(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_hangs_does_not_block_later_callers() {
        let source = Source::default();
        let first = tokio::select! {
            biased;
            result = source.get(1, 60_000, false) => result,
            result = source.get(1, 10, false) => result,
        };
        assert_eq!(first, Ok(1));
    }
}
