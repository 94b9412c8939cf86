//! Reads offsets of a partition, to learn whether a consumer would receive a record from them.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::time::timeout;
use towpath_plans::starvation::{BatchKind, LoggedBatch, RecordSearch, SearchResult};
use towpath_wire::batch::{Batch, ControlKind, split};
use towpath_wire::client::admin::{first_batch, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

const AT_ONCE: usize = 16;
/// The inquiries that have not finished by then are repeated later.
const DEADLINE: Duration = Duration::from_secs(5);
/// The first fetch of a search reads one batch, and each further one up to 1 MB.
const FETCHES_MAX: usize = 5;

pub(crate) async fn find_record(
    client: &Client,
    id: &TopicPartition,
    mut search: RecordSearch,
    ignored_producers: &[i64],
) -> Result<SearchResult, ClientError> {
    for fetch in 0..FETCHES_MAX {
        let Some(unread) = search.unread() else { return Ok(SearchResult::NoRecord) };
        let mut batches = Vec::new();
        if fetch == 0 {
            if let Some((_, batch)) = first_batch(client, id, unread.start, unread.end).await? {
                batches.push(batch);
            }
        } else if let Some(read) = read_batches(client, id, unread, false).await? {
            batches.extend(split(read.records).map_while(Result::ok));
        }
        // Retention has deleted the offsets.
        if batches.is_empty() {
            return Ok(SearchResult::NoRecord);
        }
        for batch in &batches {
            if let Some(record) = search.add(&logged(batch, ignored_producers)) {
                return Ok(SearchResult::Record(record));
            }
        }
    }
    Ok(if search.unread().is_some() { SearchResult::TooLong } else { SearchResult::NoRecord })
}

pub(crate) fn logged(batch: &Batch, ignored_producers: &[i64]) -> LoggedBatch {
    let producer_id = batch.producer_id();
    let is_ignored =
        batch.is_control() || batch.record_count() == 0 || ignored_producers.contains(&producer_id);
    let kind = match batch.control_kind() {
        Some(ControlKind::Commit) => BatchKind::Commit,
        Some(ControlKind::Abort) => BatchKind::Abort,
        _ if is_ignored => BatchKind::Ignored,
        _ if batch.is_transactional() => BatchKind::Transactional,
        _ => BatchKind::Plain,
    };
    LoggedBatch { offsets: batch.base_offset()..batch.next_offset(), producer_id, kind }
}

/// The results that arrive within the deadline.
pub(crate) async fn run<T>(inquiries: Vec<BoxFuture<'static, T>>) -> Vec<T> {
    let mut results = Vec::new();
    let mut running = stream::iter(inquiries).buffer_unordered(AT_ONCE);
    let all = async {
        while let Some(result) = running.next().await {
            results.push(result);
        }
    };
    if timeout(DEADLINE, all).await.is_err() {
        tracing::debug!("not every overdue partition was examined in time");
    }
    results
}
