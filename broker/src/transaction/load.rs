//! Loads the transactional IDs from `__transaction_state` at a start, and completes the transactions that a crash left prepared.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use tokio::sync::Semaphore;

use super::coordinator::{Inner, STATE_TOPIC};
use super::record::{decode_key, decode_value};
use super::shard::Shard;
use super::state::Transaction;
use crate::partition::DECOMPRESSED_BYTES_MAX;

/// How many partitions are read at a time.
const READS_MAX: usize = 8;
/// The delay after a failed read of the log.
const READ_RETRY: Duration = Duration::from_secs(1);
/// The delay while markers cannot be written, usually because the group coordinator is still loading.
const MARKER_RETRY: Duration = Duration::from_millis(50);

pub(super) async fn load_all(inner: Arc<Inner>) {
    let reads = Semaphore::new(READS_MAX);
    let mut loads = Vec::new();
    for shard in inner.shards() {
        if !shard.is_loaded() {
            loads.push(load(&inner, shard, &reads));
        }
    }
    join_all(loads).await;
}

async fn load(inner: &Inner, shard: &Shard, reads: &Semaphore) {
    loop {
        let permit = reads.acquire().await;
        let states = read(shard).await;
        drop(permit);
        match states {
            Ok(states) => break shard.loaded(states),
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
    for entry in shard.open() {
        // An empty change completes a prepared transaction.
        while inner.change(shard, &entry, |_| Ok::<_, ResponseError>(())).is_err() && !entry.lock().is_removed
        {
            inner.env.sleep(MARKER_RETRY).await;
        }
    }
}

/// An unreadable record fails the whole partition: skipping it could unfence a producer, or lose a decision.
async fn read(shard: &Shard) -> Result<HashMap<String, Transaction>, String> {
    let mut states = HashMap::new();
    let replayed = shard.log.replay(|batch| {
        for record in batch.records(DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let unreadable = || format!("the record at offset {} has an unknown format", record.offset);
            let id = record.key.as_deref().and_then(decode_key).ok_or_else(unreadable)?;
            match record.value.as_deref() {
                Some(value) => states.insert(id.to_owned(), decode_value(value).ok_or_else(unreadable)?),
                None => states.remove(id),
            };
        }
        Ok(())
    });
    replayed.await?;
    Ok(states)
}
