//! The requests about overdue backlogs: whether their offsets are records, and whose transaction blocks them.
//! A healthy family causes them only while a moved group waits for a long transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use towpath_plans::starvation::{BatchKind, RecordSearch, SearchNeed, SearchResult};
use towpath_wire::client::admin::{ActiveProducer, first_batch, list_transactions, open_producers};
use towpath_wire::client::{Client, ClientError, TopicPartition};

use super::family_check::{BacklogId, FamilyCheck, WatchedBacklog};
use super::missing::own_producers;
use crate::moves::record_search::{find_record, logged, run};

/// A mirror that is far behind outdates its searches in every check, and they bypass the bandwidth budget.
const REPEATED_SEARCHES_MAX: usize = 8;
/// A request for a transactional ID can fail while a broker restarts, but some clusters never return one.
const DESCRIPTIONS_MAX: u32 = 3;

/// The result of a request about one backlog.
struct Inquired<T> {
    /// The index of the family's check.
    family: usize,
    id: BacklogId,
    result: T,
}

/// Reads the backlogs that would raise an alarm. `now` is on the monotonic clock.
pub(super) async fn search_backlogs(checks: &mut [FamilyCheck<'_>], now: Duration) {
    let mut searches = Vec::new();
    let mut repeated = 0;
    for (family, check) in checks.iter().enumerate() {
        for (id, watched) in check.history.backlogs.iter().filter(|(_, watched)| watched.is_observed) {
            let Some(owner) = check.owner(&id.partition.topic) else { continue };
            if check.starving_groups(id, watched).is_empty()
                && !check.is_blocked_too_long(id, watched)
                && !check.has_unknown_age(id, watched)
            {
                continue;
            }
            match watched.backlog.search_need() {
                SearchNeed::Due => {}
                SearchNeed::Repeat if repeated < REPEATED_SEARCHES_MAX => repeated += 1,
                SearchNeed::Repeat | SearchNeed::Done => continue,
            }
            let mirror = &owner.link.mirror;
            // A stopped group also lacks the link's copies, and its own side has every marker.
            let is_uncopied = id.stopped_group.is_none();
            let ignored =
                if is_uncopied { own_producers(mirror, &id.partition, id.side) } else { Vec::new() };
            let search = RecordSearch::new(&watched.backlog, is_uncopied && !mirror.produces());
            let client = check.watch.cluster(id.side).client.clone();
            let ordinary_max = check.ordinary_transaction_max(id);
            let has_ordinary_transaction = watched
                .transaction
                .as_ref()
                .is_some_and(|open| now.saturating_sub(open.since) < ordinary_max);
            let end = watched.backlog.end();
            let id = id.clone();
            let inquiry = async move {
                let mut result = find_record(&client, &id.partition, search, &ignored).await;
                if has_ordinary_transaction && matches!(result, Ok(SearchResult::TooLong)) {
                    result = examine_last_batch(&client, &id.partition, end).await;
                }
                Inquired { family, id, result: result.unwrap_or(SearchResult::Failed) }
            };
            searches.push(inquiry.boxed());
        }
    }
    for Inquired { family, id, result } in run(searches).await {
        if let Some(watched) = checks[family].history.backlogs.get_mut(&id) {
            record_search(watched, result);
        }
    }
}

fn record_search(watched: &mut WatchedBacklog, result: SearchResult) {
    // The mirror is copying a large transaction, whose commit marker the search has not reached.
    if result == SearchResult::TooLong
        && watched.backlog.search_need() == SearchNeed::Due
        && watched.transaction.is_none()
        && let Some(blocked_at) = watched.blocked_at.take()
    {
        watched.backlog.count_age_from(blocked_at);
    } else {
        watched.backlog.record_search(result);
    }
}

/// For open transactions that are larger than a search. If the log also ends within a transaction, no other
/// records are assumed to be in between.
async fn examine_last_batch(
    client: &Client,
    id: &TopicPartition,
    end: i64,
) -> Result<SearchResult, ClientError> {
    Ok(match first_batch(client, id, end - 1, end).await? {
        Some((_, last)) if logged(&last, &[]).kind != BatchKind::Transactional => SearchResult::TooLong,
        _ => SearchResult::NoRecord,
    })
}

/// Requests the producer and its transactional ID for each alarm, which names the first blocked partition of its topic.
pub(super) async fn describe_transactions(checks: &mut [FamilyCheck<'_>]) {
    let mut descriptions = Vec::new();
    for (family, check) in checks.iter().enumerate() {
        let mut topics = BTreeSet::new();
        for (id, watched) in &check.history.backlogs {
            let Some(transaction) = &watched.transaction else { continue };
            let is_named =
                check.is_blocked_too_long(id, watched) && topics.insert((&id.partition.topic, id.side));
            let is_described =
                transaction.transactional_id.is_some() || transaction.descriptions >= DESCRIPTIONS_MAX;
            if !is_named || is_described || !watched.is_observed {
                continue;
            }
            let client = check.watch.cluster(id.side).client.clone();
            let start = transaction.start;
            let id = id.clone();
            let inquiry = async move {
                let result = describe_transaction(&client, &id.partition, start).await;
                Inquired { family, id, result }
            };
            descriptions.push(inquiry.boxed());
        }
    }
    for Inquired { family, id, result } in run(descriptions).await {
        let watched = checks[family].history.backlogs.get_mut(&id);
        if let Some(transaction) = watched.and_then(|watched| watched.transaction.as_mut()) {
            transaction.descriptions += 1;
            if let Some(description) = result {
                transaction.producer = Some(description.producer);
                transaction.transactional_id = description.transactional_id;
            }
        }
    }
}

struct TransactionDescription {
    producer: ActiveProducer,
    /// `None` before Kafka 3.0, without Describe on the transactional ID, and for a hanging transaction that
    /// its coordinator has forgotten.
    transactional_id: Option<String>,
}

async fn describe_transaction(
    client: &Client,
    id: &TopicPartition,
    last_stable: i64,
) -> Option<TransactionDescription> {
    let producers = open_producers(client, std::slice::from_ref(id)).await.ok()?.remove(id)?.ok()?;
    let producer = blocking_producer(&producers, last_stable)?;
    let listed = list_transactions(client, &[producer.producer_id]).await.unwrap_or_default();
    let listing = listed.into_iter().find(|listing| listing.producer_id == producer.producer_id);
    Some(TransactionDescription {
        producer,
        transactional_id: listing.map(|listing| listing.transactional_id),
    })
}

/// Kafka raises the last stable offset to the log start offset, so a transaction may begin before it
/// (`UnifiedLog.maybeIncrementFirstUnstableOffset`).
fn blocking_producer(producers: &[ActiveProducer], last_stable: i64) -> Option<ActiveProducer> {
    let blocking = producers.iter().filter(|producer| {
        producer.producer_id >= 0 && producer.transaction_start.is_some_and(|start| start <= last_stable)
    });
    blocking.min_by_key(|producer| producer.transaction_start).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_found_although_retention_has_deleted_its_first_offset() {
        let producer = |producer_id, transaction_start| ActiveProducer {
            producer_id,
            producer_epoch: 0,
            last_sequence: 0,
            last_timestamp_ms: 0,
            transaction_start,
            is_transactional: true,
        };
        let producers = [producer(1, None), producer(2, Some(90)), producer(3, Some(10))];
        assert_eq!(blocking_producer(&producers, 50), Some(producers[2]));
        assert_eq!(blocking_producer(&producers[..2], 50), None);
    }
}
