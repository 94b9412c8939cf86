//! One query for all the callers that need its result. Queries about a few groups, topics or partitions need no
//! such sharing, because the client batches them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_wire::client::ClientError;

use super::Cluster;

/// A value for each cluster. Two names of one cluster have separate values, because their logins may have
/// different permissions.
#[derive(Default)]
pub struct PerCluster<T>(Mutex<BTreeMap<(String, String), Arc<T>>>);

impl<T: Default> PerCluster<T> {
    pub fn of(&self, cluster: &Cluster) -> Arc<T> {
        self.0.lock().entry((cluster.name.clone(), cluster.id.clone())).or_default().clone()
    }
}

/// A query serves the callers that were waiting when it began. Its result is therefore as current as that of
/// their own queries.
pub struct SharedQuery<T, E = ClientError> {
    /// The number of queries that have begun.
    begun: AtomicU64,
    /// Locked during a query. If its caller is dropped, the next caller runs its own query.
    latest: tokio::sync::Mutex<Option<Finished<T, E>>>,
}

struct Finished<T, E> {
    /// Counted from 0.
    number: u64,
    began: Duration,
    result: Result<Arc<T>, E>,
}

/// What a caller tolerates in order to share a query. By default, it accepts no earlier result and no delay.
#[derive(Clone, Copy, Default)]
pub struct Sharing {
    /// Also accepts a successful query that began less than this time before the call.
    pub age_max: Duration,
    /// Waits this long for more callers before it begins a query.
    pub linger: Duration,
    /// After this wait for the queries of others, which may hang until their timeout, it runs its own beside them.
    pub wait_max: Option<Duration>,
}

impl Sharing {
    pub fn within(age_max: Duration) -> Sharing {
        Sharing { age_max, ..Sharing::default() }
    }
}

impl<T, E> Default for SharedQuery<T, E> {
    fn default() -> SharedQuery<T, E> {
        SharedQuery { begun: AtomicU64::new(0), latest: Default::default() }
    }
}

impl<T, E: Clone> SharedQuery<T, E> {
    /// Runs `query`, unless the query of another caller serves this one.
    pub async fn get(
        &self,
        env: &Env,
        sharing: Sharing,
        query: impl Future<Output = Result<T, E>>,
    ) -> Result<Arc<T>, E> {
        let next_number = self.begun.load(Ordering::SeqCst);
        let called = env.elapsed();
        let mut latest = match sharing.wait_max {
            None => self.latest.lock().await,
            Some(wait_max) => match tokio::time::timeout(wait_max, self.latest.lock()).await {
                Ok(latest) => latest,
                Err(_) => return query.await.map(Arc::new),
            },
        };
        if let Some(Finished { number, began, result }) = &*latest {
            let is_recent = result.is_ok() && called.saturating_sub(*began) < sharing.age_max;
            if *number >= next_number || is_recent {
                return result.clone();
            }
        }
        if !sharing.linger.is_zero() {
            env.sleep(sharing.linger).await;
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst);
        let began = env.elapsed();
        let result = query.await.map(Arc::new);
        *latest = Some(Finished { number, began, result: result.clone() });
        result
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_query_serves_only_the_callers_that_were_waiting_when_it_began() {
        let env = Env::seeded(1, 0);
        let shared = SharedQuery::<u64>::default();
        let queries = AtomicU64::new(0);
        let call = async |sharing| {
            let query = async {
                let number = queries.fetch_add(1, Ordering::SeqCst);
                env.sleep(Duration::from_secs(1)).await;
                Ok(number)
            };
            *shared.get(&env, sharing, query).await.unwrap()
        };
        let current = Sharing::default();
        assert_eq!(join_all([current; 4].map(&call)).await, [0, 1, 1, 1]);
        let lingering = Sharing { linger: Duration::from_millis(5), ..current };
        assert_eq!(join_all([lingering; 4].map(&call)).await, [2; 4]);
        assert_eq!(call(Sharing { age_max: Duration::from_secs(2), ..current }).await, 2);
        assert_eq!(call(Sharing { age_max: Duration::from_secs(1), ..current }).await, 3);
        let impatient = Sharing { wait_max: Some(Duration::from_millis(100)), ..current };
        assert_eq!(join_all([impatient; 3].map(&call)).await, [4, 5, 6]);
    }
}
