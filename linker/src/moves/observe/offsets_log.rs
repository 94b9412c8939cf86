//! Finds a group's latest offset commit in `__consumer_offsets`. No API reports whether a commit was part of
//! a transaction, but the header of its batch does.

use towpath_wire::batch::Batch;
use towpath_wire::client::admin::{CommitRecord, OffsetSpec, list_offset, read_batches};
use towpath_wire::client::{Client, ClientError, TopicPartition};

/// The search reads ranges of offsets backwards from the end. Each is four times as long as the range before.
const FIRST_RANGE: i64 = 1_000;
/// Limits the search. Each fetch returns up to 1 MB.
const FETCHES_MAX: usize = 16;
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// How a group committed offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Commit {
    /// With OffsetCommit.
    Plain,
    /// With TxnOffsetCommit, in a transaction that was committed.
    Transactional { producer_id: i64 },
}

/// `None`: the part of the log that was read has no commit of `group`. `log` is the group's partition of the
/// offsets topic.
pub(super) async fn latest_commit(
    client: &Client,
    log: &TopicPartition,
    group: &str,
) -> Result<Option<Commit>, ClientError> {
    let mut end = list_offset(client, log, OffsetSpec::ReadCommittedLatest).await?.offset;
    let (mut length, mut fetches) = (FIRST_RANGE, 0);
    while end > 0 {
        let start = end.saturating_sub(length).max(0);
        let (mut next, mut latest) = (start, None);
        while next < end {
            if fetches == FETCHES_MAX {
                return Ok(latest);
            }
            fetches += 1;
            let Some(read) = read_batches(client, log, next..end, true).await? else { return Ok(latest) };
            next = read.next_offset();
            let commits = read.into_committed().filter_map(|batch| commit_in(&batch, group));
            latest = commits.last().or(latest);
        }
        if latest.is_some() {
            return Ok(latest);
        }
        (end, length) = (start, length.saturating_mul(4));
    }
    Ok(None)
}

fn commit_in(batch: &Batch, group: &str) -> Option<Commit> {
    let mut records = batch.records(DECOMPRESSED_BYTES_MAX).ok()?.map_while(Result::ok);
    let has_commit = records.any(|record| {
        record.value.is_some() && CommitRecord::parse(&record).is_some_and(|commit| commit.group == group)
    });
    has_commit.then(|| {
        if batch.is_transactional() {
            Commit::Transactional { producer_id: batch.producer_id() }
        } else {
            Commit::Plain
        }
    })
}

#[cfg(test)]
mod tests {
    use towpath_wire::batch::BatchBuilder;

    use super::*;

    #[test]
    fn only_an_offset_commit_of_the_group_counts() {
        let found = |mut batch: BatchBuilder, key: &[u8], value: Option<&[u8]>| {
            batch.append(0, Some(key), value, &[]);
            commit_in(&Batch::new(batch.build().unwrap().freeze()).unwrap(), "app")
        };
        let (plain, commit) = (|| BatchBuilder::new(0), b"\0\x01\0\x03app\0\x01t\0\0\0\0");
        assert_eq!(found(plain(), commit, Some(b"offset")), Some(Commit::Plain));
        let transactional = plain().producer(7, 0, 0).transactional();
        assert_eq!(
            found(transactional, commit, Some(b"offset")),
            Some(Commit::Transactional { producer_id: 7 })
        );
        assert_eq!(found(plain(), commit, None), None, "a tombstone");
        assert_eq!(
            found(plain(), b"\0\x01\0\x04app2\0\x01t\0\0\0\0", Some(b"offset")),
            None,
            "another group"
        );
        assert_eq!(found(plain(), b"\0\x02\0\x03app", Some(b"members")), None, "group metadata");
        assert_eq!(found(plain(), b"\0\x01\0\x09app", Some(b"offset")), None, "a truncated key");
    }
}
