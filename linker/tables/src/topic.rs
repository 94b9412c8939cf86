//! The topic as a table reads it. The service implements [`Topic`] with the Kafka protocol.

use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::Result;
use crate::rows::{Header, Record};

pub trait Topic: Send + Sync {
    fn describe(&self) -> BoxFuture<'_, Result<TopicInfo>>;

    /// One `read_committed` fetch of a few megabytes at most, which does not wait for new records. Returns
    /// `None` if the offset is out of range.
    fn fetch(&self, partition: i32, offset: i64) -> BoxFuture<'_, Result<Option<Fetched>>>;
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicInfo {
    pub cluster_id: Option<String>,
    /// Clusters before Kafka 2.8 have no topic IDs.
    pub topic_id: Option<String>,
    /// From the log start offset to the last stable offset.
    pub partitions: Vec<Range<i64>>,
    pub compaction: Option<Compaction>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    pub delete_retention_ms: i64,
    /// The cleanup policy is `compact,delete`.
    pub also_deletes: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// Committed records, from the requested offset on.
    pub records: Vec<TopicRecord>,
    /// Where the next fetch starts: after transaction markers, aborted records and compacted offsets.
    pub next_offset: i64,
    /// Compaction has removed a record before `next_offset`.
    pub has_holes: bool,
    /// Of the last batch. Records that replace truncated ones have another epoch.
    pub leader_epoch: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicRecord {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// Why the record's batch cannot be read. Only the offset is known then.
    pub unreadable: Option<&'static str>,
}

impl TopicRecord {
    /// The value is empty and not null, because it must not act as a tombstone. The batch's bytes are not
    /// kept, because an erasure could not search them.
    pub fn unreadable(offset: i64, cause: &'static str) -> TopicRecord {
        TopicRecord {
            offset,
            timestamp_ms: -1,
            value: Some(Bytes::new()),
            unreadable: Some(cause),
            ..TopicRecord::default()
        }
    }

    /// Lends the record to a decoder.
    pub fn with_row<T>(&self, partition: i32, ordinal: i64, decode: impl FnOnce(&Record<'_>) -> T) -> T {
        let headers: Vec<Header<'_>> =
            self.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect();
        decode(&Record {
            partition,
            offset: self.offset,
            ordinal,
            timestamp_ms: self.timestamp_ms,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers,
            unreadable: self.unreadable,
        })
    }

    pub(crate) fn payload_bytes(&self) -> u64 {
        (self.key.as_ref().map_or(0, Bytes::len) + self.value.as_ref().map_or(0, Bytes::len)) as u64
    }
}
