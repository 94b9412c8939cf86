//! Finds a group's transactional offset commits in `__consumer_offsets`, for coordinators that lack
//! `require_stable` (KIP-447).

use std::collections::BTreeMap;

use super::logged_producers::unstable_offsets;
use super::{CommitRecord, CommittedOffset, OFFSETS_TOPIC, group_hash, read_batches};
use crate::batch::{Batch, split};
use crate::client::{Client, ClientError, TopicPartition};

/// How many offsets before the last stable offset are searched for transactions that have just ended.
const RECENT_OFFSETS: i64 = 1_000;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// The key of a commit marker: version 0, type 1.
const COMMIT_MARKER: &[u8] = &[0, 0, 0, 1];

type Offsets = BTreeMap<TopicPartition, i64>;

/// The transactional commits of one group at the end of the log.
#[derive(Default)]
pub(in crate::client) struct LoggedCommits {
    /// By producer ID.
    pending: BTreeMap<i64, Offsets>,
    committed: Offsets,
    /// The offset after the last batch that was read.
    next: Option<i64>,
}

impl LoggedCommits {
    /// Reads what was appended since the previous call.
    pub(super) async fn catch_up(&mut self, client: &Client, group: &str) -> Result<(), ClientError> {
        let count = client.topic(OFFSETS_TOPIC).await?.partitions.len() as i32;
        let log =
            TopicPartition::new(OFFSETS_TOPIC, group_hash(group).checked_abs().unwrap_or(0) % count.max(1));
        for (log, unstable) in unstable_offsets(client, &[log]).await? {
            let unstable = unstable?;
            let first = (unstable.start - RECENT_OFFSETS).max(0);
            if self.next.is_some_and(|next| !(first..=unstable.end).contains(&next)) {
                *self = LoggedCommits::default();
            }
            while let Some(read) =
                read_batches(client, &log, self.next.unwrap_or(first)..unstable.end, false).await?
            {
                split(read.records).map_while(Result::ok).for_each(|batch| self.apply(&batch, group));
            }
        }
        Ok(())
    }

    /// Whether no commit is pending, and `fetched` includes every committed transaction. The coordinator
    /// applies a marker on another thread, after the last stable offset has advanced.
    pub(super) fn confirm(&self, fetched: &BTreeMap<TopicPartition, CommittedOffset>) -> bool {
        self.pending.is_empty()
            && self.committed.iter().all(|(id, logged)| fetched.get(id).map_or(-1, |at| at.offset) >= *logged)
    }

    fn apply(&mut self, batch: &Batch, group: &str) {
        self.next = Some(batch.next_offset());
        for record in batch.records(DECOMPRESSED_BYTES_MAX).into_iter().flatten().map_while(Result::ok) {
            let key = record.key.as_deref().unwrap_or_default();
            if batch.is_control() {
                let ended = self.pending.remove(&batch.producer_id());
                self.committed.extend(ended.filter(|_| key == COMMIT_MARKER).unwrap_or_default());
            } else if let Some(CommitRecord { id, offset, .. }) =
                CommitRecord::parse(&record).filter(|commit| commit.group == group)
            {
                // The commit that is later in the log wins, whenever the transactions end.
                self.committed.remove(&id);
                self.pending.values_mut().for_each(|offsets| _ = offsets.remove(&id));
                if let Some(offset) = offset.filter(|_| batch.is_transactional()) {
                    self.pending.entry(batch.producer_id()).or_default().insert(id, offset);
                }
            }
        }
    }
}
