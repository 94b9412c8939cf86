//! Batches queries about groups on the source: all queries within a short window become one request per
//! coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use towpath_env::Env;
use towpath_linker_base::error::LinkerError;
use towpath_wire::client::admin::{Each, GroupDescription, describe_groups, offset_fetch_groups};
use towpath_wire::client::{Client, ClientError};

use crate::lost_marker::without_marker;
use crate::positions::{Committed, offset_fetch_error};

/// The limit on groups in one request, whose response has an offset for each partition of each group.
const GROUPS_MAX: usize = 100;

/// Batches the periodic queries about the groups of one source. The steps of a move send their own requests.
pub struct GroupQueryBatcher {
    client: Client,
    env: Env,
    /// How long the first query of a batch waits for further queries.
    wait: Duration,
    described: Batcher<GroupDescription>,
    committed: Batcher<Committed>,
}

impl GroupQueryBatcher {
    pub fn new(client: Client, env: Env, wait: Duration) -> GroupQueryBatcher {
        GroupQueryBatcher { client, env, wait, described: Batcher::default(), committed: Batcher::default() }
    }

    /// As [`describe_groups`].
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn describe(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let send_request = |groups: Vec<String>| async move { describe_groups(&self.client, &groups).await };
        self.described.query(group, self.env.sleep(self.wait), send_request).await
    }

    /// As [`crate::positions::committed`].
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn committed(&self, group: &str) -> Result<Committed, LinkerError> {
        let send_request =
            |groups: Vec<String>| async move { offset_fetch_groups(&self.client, &groups).await };
        match self.committed.query(group, self.env.sleep(self.wait), send_request).await {
            Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Ok(Committed::new()),
            read => read.map(without_marker).map_err(|error| offset_fetch_error(group, error)),
        }
    }
}

/// The batch that currently accepts groups.
struct Batcher<V>(Mutex<Arc<Batch<V>>>);

struct Batch<V> {
    groups: Mutex<BTreeSet<String>>,
    /// The first caller sends the request. If that caller is cancelled, the next one sends it.
    response: OnceCell<Result<Each<String, V>, ClientError>>,
}

impl<V: Clone> Batcher<V> {
    /// Returns the result for `group`, from a request that is sent after this call. The batch's first caller
    /// sends the request when `others` completes, so that other callers have time to join.
    async fn query<ResponseFuture>(
        &self,
        group: &str,
        others: impl Future<Output = ()>,
        send_request: impl FnOnce(Vec<String>) -> ResponseFuture,
    ) -> Result<V, ClientError>
    where
        ResponseFuture: Future<Output = Result<Each<String, V>, ClientError>>,
    {
        let batch = self.join(group);
        let sending = async {
            others.await;
            self.close(&batch);
            let groups = batch.groups.lock().iter().cloned().collect();
            send_request(groups).await
        };
        let response = batch.response.get_or_init(|| sending).await.as_ref().map_err(Clone::clone)?;
        response.get(group).cloned().unwrap_or_else(|| {
            let (api, subject) = ("a request about several groups", format!("group {group}"));
            Err(ClientError::Kafka { api, subject, code: ResponseError::UnknownServerError, message: None })
        })
    }

    fn join(&self, group: &str) -> Arc<Batch<V>> {
        let mut open = self.0.lock();
        let batch = open.clone();
        let mut groups = batch.groups.lock();
        groups.insert(group.to_owned());
        if groups.len() == GROUPS_MAX {
            *open = Arc::default();
        }
        drop(groups);
        batch
    }

    /// Closes the batch, so that later callers join a new one.
    fn close(&self, batch: &Arc<Batch<V>>) {
        let mut open = self.0.lock();
        if Arc::ptr_eq(&open, batch) {
            *open = Arc::default();
        }
    }
}

impl<V> Default for Batcher<V> {
    fn default() -> Batcher<V> {
        Batcher(Mutex::default())
    }
}

impl<V> Default for Batch<V> {
    fn default() -> Batch<V> {
        Batch { groups: Mutex::default(), response: OnceCell::new() }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const WAIT: Duration = Duration::from_millis(50);

    /// Queries a fake source, which returns each group's name and the number of the request.
    async fn query(
        batcher: &Batcher<String>,
        requests: &Mutex<Vec<usize>>,
        group: &str,
    ) -> Result<String, ClientError> {
        let response = |groups: Vec<String>| async move {
            requests.lock().push(groups.len());
            let number = requests.lock().len();
            tokio::time::sleep(WAIT).await;
            Ok(groups.into_iter().map(|group| (group.clone(), Ok(format!("{group} {number}")))).collect())
        };
        batcher.query(group, tokio::time::sleep(WAIT), response).await
    }

    #[tokio::test(start_paused = true)]
    async fn groups_of_one_moment_are_one_request_and_a_later_one_gets_a_later_answer() {
        let (batcher, requests) = (Batcher::default(), Mutex::default());
        let later = async {
            // The first request is in flight, so its result predates this query.
            tokio::time::sleep(WAIT + WAIT / 2).await;
            query(&batcher, &requests, "a").await.unwrap()
        };
        let first = ["a", "b", "c"].map(|group| query(&batcher, &requests, group));
        let (first, later) = tokio::join!(join_all(first), later);
        assert_eq!(first.into_iter().map(Result::unwrap).collect::<Vec<_>>(), ["a 1", "b 1", "c 1"]);
        assert_eq!(later, "a 2");
        assert_eq!(*requests.lock(), [3, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_has_a_bounded_number_of_groups() {
        let (batcher, requests) = (Batcher::default(), Mutex::default());
        let groups: Vec<String> = (0..2 * GROUPS_MAX + 7).map(|n| format!("g{n}")).collect();
        let answers = join_all(groups.iter().map(|group| query(&batcher, &requests, group))).await;
        for (group, response) in groups.iter().zip(answers) {
            assert!(response.unwrap().starts_with(&format!("{group} ")));
        }
        assert_eq!(*requests.lock(), [GROUPS_MAX, GROUPS_MAX, 7]);
    }

    #[tokio::test(start_paused = true)]
    async fn others_get_their_answer_when_the_one_who_asks_gives_up() {
        for gives_up_after in [WAIT / 2, WAIT + WAIT / 2] {
            let (batcher, requests) = (Batcher::default(), Mutex::default());
            let first = tokio::time::timeout(gives_up_after, query(&batcher, &requests, "a"));
            let (first, second) = tokio::join!(first, query(&batcher, &requests, "b"));
            assert!(first.is_err());
            assert!(second.unwrap().starts_with("b "));
        }
    }
}
