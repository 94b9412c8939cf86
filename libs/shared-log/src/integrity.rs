//! Finds out whether a new reader could replay the log.
//!
//! A running writer has the whole state in memory, and never reads an entry again. A deleted or corrupt object would
//! therefore show only at the next start, when that state is gone. While the writer runs, a checkpoint still replaces
//! whatever was lost.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectMeta;

use crate::read::Listing;
use crate::{LogError, SharedLog};

/// In between, a check reads only the objects that are new or have changed in the listing.
const REREAD_INTERVAL: Duration = Duration::from_hours(1);
const READS_IN_FLIGHT: usize = 32;

pub struct IntegrityCheck {
    log: SharedLog,
    verified_checkpoint: Option<ObjectMeta>,
    verified_entries: Listing,
    reread_at: Duration,
}

impl IntegrityCheck {
    pub const INTERVAL: Duration = Duration::from_secs(60);

    /// From now on, the log remembers which entries it has seen.
    pub fn new(log: SharedLog) -> IntegrityCheck {
        log.inner.known.lock().nonces.get_or_insert_with(BTreeMap::new);
        IntegrityCheck {
            log,
            verified_checkpoint: None,
            verified_entries: Listing::new(),
            reread_at: Duration::ZERO,
        }
    }

    /// Returns the first damage that a replay up to `end` would meet. The caller has applied all entries below `end`.
    ///
    /// # Errors
    /// The store has failed, so nothing is known.
    pub async fn find_damage(&mut self, end: u64) -> Result<Option<LogError>, LogError> {
        let now = self.log.inner.env.elapsed();
        if now >= self.reread_at {
            self.verified_checkpoint = None;
            self.verified_entries.clear();
            self.reread_at = now + REREAD_INTERVAL;
        }
        match self.verify(end).await {
            Ok(()) => Ok(None),
            Err(error) if error.is_damage() => Ok(Some(error)),
            Err(error) => Err(error),
        }
    }

    /// Whether the last check has found a checkpoint whose loss no earlier one could make up for, and newer entries.
    /// That follows a restore, or [`SharedLog::replace_history`].
    pub fn needs_second_checkpoint(&self) -> bool {
        let boundary = self.log.inner.known.lock().boundary;
        boundary > 0 && self.verified_entries.contains_key(&boundary)
    }

    async fn verify(&mut self, end: u64) -> Result<(), LogError> {
        let log = &self.log;
        let boundary = log.inner.known.lock().boundary;
        let (first, checkpoint) = log.list_under("checkpoint").await?.pop_last().unzip();
        let first = first.unwrap_or(0);
        if first < boundary {
            return Err(log.no_checkpoint(boundary));
        }
        if checkpoint.is_some() && checkpoint != self.verified_checkpoint {
            log.require_checkpoint(first).await?;
            self.verified_checkpoint = checkpoint;
        }
        let mut listed = log.list_entries(first.checked_sub(1)).await?;
        listed.retain(|index, _| *index < end);
        let is_verified =
            |index: &u64| listed.get(index).is_some_and(|it| self.verified_entries.get(index) == Some(it));
        let suspects = (first..end).filter(|index| !is_verified(index));
        let reads = stream::iter(Vec::from_iter(suspects)).map(|index| verify_entry(log, index));
        reads.buffered(READS_IN_FLIGHT).try_collect::<()>().await?;
        self.verified_entries = listed;
        Ok(())
    }
}

async fn verify_entry(log: &SharedLog, index: u64) -> Result<(), LogError> {
    let stored = log.get_entry(index).await?;
    let expected = log.inner.known.lock().nonces.as_ref().and_then(|nonces| nonces.get(&index).copied());
    // If the last entry has disappeared, another writer may have taken its slot.
    let reason = match stored {
        None => "it has disappeared",
        Some(stored) if expected.is_some_and(|nonce| nonce != stored.nonce) => {
            "another entry has replaced it"
        }
        Some(_) => return Ok(()),
    };
    Err(LogError::Corrupt { index, path: log.entry_path(index).to_string(), reason })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;
    use towpath_env::Env;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_loss_is_found_and_ends_with_a_checkpoint() {
        for loss in
            ["entry", "last entry", "replaced entry", "corrupt entry", "checkpoint", "corrupt checkpoint"]
        {
            let (store, env) = (Arc::new(InMemory::new()), Env::seeded(1, 0));
            let log = SharedLog::open(store.clone(), "log", env.clone()).await.unwrap();
            let mut check = IntegrityCheck::new(log.clone());
            for _ in 0..9 {
                log.append("entry".into()).await.unwrap();
            }
            log.replace_history(4, "state".into()).await.unwrap();
            assert!(check.find_damage(9).await.unwrap().is_none());
            let key = match loss {
                "entry" | "corrupt entry" => log.entry_path(5),
                "last entry" | "replaced entry" => log.entry_path(8),
                _ => format!("log/checkpoint/{:020}", 4).into(),
            };
            store.delete(&key).await.unwrap();
            if loss == "replaced entry" {
                assert_eq!(log.reopen().await.unwrap().append("other".into()).await.unwrap(), 8);
            } else if loss.starts_with("corrupt") {
                store.put(&key, "corrupt".into()).await.unwrap();
            }
            assert!(check.find_damage(9).await.unwrap().is_some(), "{loss}");
            log.replace_history(9, "state".into()).await.unwrap();
            assert!(check.find_damage(9).await.unwrap().is_none(), "{loss}");
        }
    }
}
