//! The layout of `__consumer_offsets`. No API reports when a group committed, or that a transaction did, but
//! its records do.

use bytes::Buf;

use crate::batch::RecordView;
use crate::client::TopicPartition;

/// The internal topic in which Kafka stores committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Kafka's `OffsetCommitKey`, and the offset of its `OffsetCommitValue`.
pub struct CommitRecord<'a> {
    pub group: &'a str,
    pub id: TopicPartition,
    /// `None` for a tombstone.
    pub offset: Option<i64>,
}

impl<'a> CommitRecord<'a> {
    /// `None` for any other record, such as a group's metadata.
    pub fn parse(record: &'a RecordView) -> Option<CommitRecord<'a>> {
        let mut key = record.key.as_deref()?;
        key.try_get_u16().ok().filter(|record_type| *record_type <= 1)?;
        let group = string(&mut key)?;
        let id = TopicPartition::new(string(&mut key)?, key.try_get_i32().ok()?);
        // The value begins with its version, which the offset follows.
        let offset = record.value.as_deref().and_then(|value| value.get(2..)?.try_get_i64().ok());
        Some(CommitRecord { group, id, offset })
    }
}

/// Java's hash of a group ID, which selects the group's partition of `__consumer_offsets`.
pub fn group_hash(group: &str) -> i32 {
    group.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

fn string<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(bytes.try_get_u16().ok()?);
    std::str::from_utf8(bytes.split_off(..length)?).ok()
}
