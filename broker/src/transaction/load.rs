//! Loads the transactional IDs from `__transaction_state` at a start and when a partition arrives from
//! another broker, and completes the transactions that were left prepared.
//!
//! Each record has the whole state of its ID. While the log has a gap, the coordinator therefore serves the IDs
//! with a later record, and the other producers wait.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::coordinator::{Inner, STATE_TOPIC};
use super::record::{decode_key, decode_value};
use super::shard::Shard;
use super::state::Transaction;
use crate::jobs::Job;
use crate::partition::{DECOMPRESSED_BYTES_MAX, ReplayItem};

/// How many partitions are read at a time.
pub(super) const READS_MAX: usize = 8;
/// The delay after a failed read of the log.
const READ_RETRY: Duration = Duration::from_secs(1);

/// Opens each shard as soon as this broker owns it, and not only with its first request.
pub(super) async fn follow_owners(inner: Arc<Inner>) {
    let mut changes = inner.metadata.changes();
    loop {
        inner.shards();
        if inner.cluster.is_none() || changes.changed().await.is_err() {
            return;
        }
    }
}

pub(super) async fn load(inner: Arc<Inner>, shard: Arc<Shard>) {
    let shard = &shard;
    let mut served = HashSet::new();
    while !shard.log.is_retired() {
        let permit = inner.reads.acquire().await;
        let states = read(shard).await;
        drop(permit);
        inner.metadata.jobs().record(Job::TransactionLoad, &states);
        match states {
            Ok(Replayed { mut states, last_gap }) => {
                // The shard may have a newer state of an ID that it already serves.
                states.retain(|id, _| served.insert(id.clone()));
                // Every load repeats this until the ID has a new producer, so it need not be durable.
                let first_new = inner.metadata.image().backups.restored_producer_id;
                for state in states.values_mut() {
                    if first_new.is_some_and(|id| state.producer.id < id) && state.forwarded().is_none() {
                        state.fence_after_restore();
                    }
                }
                shard.loaded(states);
                shard.has_gap.store(last_gap.is_some(), Ordering::Release);
                for entry in shard.open() {
                    inner.completion.recover(&inner, shard, &entry).await;
                }
                let Some(offset) = last_gap else { return };
                shard.log.await_readable(offset).await;
            }
            Err(reason) => {
                tracing::warn!(
                    partition = shard.log.name().index,
                    reason,
                    "cannot read {STATE_TOPIC}; retrying"
                );
                inner.env.sleep(READ_RETRY).await;
            }
        }
    }
}

struct Replayed {
    /// The states that follow the last gap.
    states: HashMap<String, Transaction>,
    last_gap: Option<i64>,
}

/// An unreadable record fails the whole partition: skipping it could unfence a producer, or lose a decision.
async fn read(shard: &Shard) -> Result<Replayed, String> {
    let mut states = HashMap::new();
    let mut last_gap = None;
    let replayed = shard.log.replay(|item| {
        let batch = match item {
            ReplayItem::Batch(batch) => batch,
            ReplayItem::Gap(offset) => {
                last_gap = Some(offset);
                states.clear();
                return Ok(());
            }
        };
        for record in batch.records(DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let unreadable = || format!("the record at offset {} has an unknown format", record.offset);
            let id = record.key.as_deref().and_then(decode_key).ok_or_else(unreadable)?;
            match record.value.as_deref() {
                Some(value) => {
                    states.insert(id.to_owned(), (record.offset, decode_value(value).ok_or_else(unreadable)?))
                }
                None => states.remove(id),
            };
        }
        Ok(())
    });
    replayed.await?;
    let lost_at = shard.log.shared.metadata.image().damage.lost_at(shard.log.id());
    let states = states.into_iter().map(|(id, (offset, mut state))| {
        if offset < lost_at {
            state.fence_after_loss();
        }
        (id, state)
    });
    Ok(Replayed { states: states.collect(), last_gap })
}
