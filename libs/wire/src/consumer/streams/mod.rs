//! The user data of Kafka Streams in subscriptions (`SubscriptionInfoData.json`) and assignments
//! (`AssignmentInfo`).
//!
//! Versions 7 to 11 are supported, which are those of Kafka Streams 2.6 and later.

mod standby;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

pub use self::standby::standby_assignments;
use super::subscription::{count, partitions, topics};

/// The oldest supported version of the user data.
pub const VERSION_MIN: i32 = 7;
const VERSION_MAX: i32 = 11;
const UNIQUE_FIELD_SINCE: i32 = 8;
const ERROR_CODE_SINCE: i32 = 9;
const NAMED_TOPOLOGY_SINCE: i32 = 10;
const CLIENT_TAGS_SINCE: i32 = 11;
/// The offset sum of a running active task.
const LATEST_OFFSET: i64 = -2;

/// Identifies a task within an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskId {
    pub subtopology: i32,
    pub partition: i32,
}

/// A task, which consumes the same partition of each of its topics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub topics: Vec<String>,
}

/// What a stream thread reports when it joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamThread {
    /// The version in which the thread gets its assignment.
    pub version: i32,
    /// The UUID that the threads of one instance share, as the two signed halves by which Java orders it.
    process: (i64, i64),
    /// The sum of the changelog offsets of each task that has local state.
    offset_sums: BTreeMap<TaskId, i64>,
}

impl StreamThread {
    /// `None` unless the bytes are a subscription of Kafka Streams in a supported version.
    pub fn read(subscription: &Bytes) -> Option<StreamThread> {
        let mut bytes = subscription.clone();
        bytes.try_get_i16().ok()?;
        topics(&mut bytes)?;
        let mut data = sized(&mut bytes)?;
        let version = data.try_get_i32().ok().filter(|version| *version >= VERSION_MIN)?;
        let _latest_supported = data.try_get_i32().ok()?;
        let process = (data.try_get_i64().ok()?, data.try_get_i64().ok()?);
        // A newer thread downgrades its subscription when it gets an older assignment (KIP-268).
        let offset_sums =
            if version <= VERSION_MAX { offset_sums(&mut data, version)? } else { BTreeMap::new() };
        Some(StreamThread { version: version.min(VERSION_MAX), process, offset_sums })
    }
}

fn offset_sums(data: &mut Bytes, version: i32) -> Option<BTreeMap<TaskId, i64>> {
    let _endpoint = sized(data)?;
    let mut sums = BTreeMap::new();
    for _ in 0..count(data, 8)? {
        let subtopology = data.try_get_i32().ok()?;
        let partitions = if version < NAMED_TOPOLOGY_SINCE { count(data, 12)? } else { 1 };
        for _ in 0..partitions {
            let (partition, sum) = (data.try_get_i32().ok()?, data.try_get_i64().ok()?);
            sums.insert(TaskId { subtopology, partition }, if sum == LATEST_OFFSET { i64::MAX } else { sum });
        }
        if version >= NAMED_TOPOLOGY_SINCE {
            let name = usize::try_from(data.try_get_i16().ok()?).unwrap_or(0);
            data.advance(name.min(data.len()));
        }
    }
    Some(sums)
}

fn sized(bytes: &mut Bytes) -> Option<Bytes> {
    let size = count(bytes, 1)?;
    Some(bytes.split_to(size))
}

/// The active tasks of an assignment. `None` if it is invalid, of an unsupported version, or of a named
/// topology.
pub fn active_tasks(assignment: &Bytes) -> Option<Vec<Task>> {
    let mut bytes = assignment.clone();
    bytes.try_get_i16().ok()?;
    let mut partitions = partitions(&mut bytes)?;
    let mut data = sized(&mut bytes)?;
    let version = data.try_get_i32().ok().filter(|version| (VERSION_MIN..=VERSION_MAX).contains(version))?;
    let _commonly_supported = data.try_get_i32().ok()?;
    // The list has one task ID for each partition, in the order of topic and partition.
    count(&mut data, 8).filter(|count| *count == partitions.len())?;
    partitions.sort_unstable();
    let mut tasks = BTreeMap::<TaskId, Vec<String>>::new();
    for input in partitions {
        let id = TaskId { subtopology: data.try_get_i32().ok()?, partition: data.try_get_i32().ok()? };
        if version >= NAMED_TOPOLOGY_SINCE && data.try_get_i32().ok()? != 0 {
            return None;
        }
        tasks.entry(id).or_default().push(input.topic);
    }
    Some(tasks.into_iter().map(|(id, topics)| Task { id, topics }).collect())
}

/// An assignment without partitions or active tasks.
pub fn passive_assignment(version: i32, standby: &[&Task]) -> Bytes {
    let mut data = BytesMut::new();
    data.put_i32(version);
    // A higher commonly supported version would make the thread rejoin.
    data.put_i32(version);
    data.put_i32(0);
    data.put_i32(standby.len() as i32);
    for Task { id, topics } in standby {
        data.put_i32(id.subtopology);
        data.put_i32(id.partition);
        if version >= NAMED_TOPOLOGY_SINCE {
            data.put_i32(0);
        }
        data.put_i32(topics.len() as i32);
        for topic in topics {
            data.put_i16(topic.len() as i16);
            data.put_slice(topic.as_bytes());
            data.put_i32(id.partition);
        }
    }
    // An empty topic dictionary, no active hosts, no standby hosts, no error, and no follow-up rebalance.
    data.put_bytes(0, 16);
    data.put_i64(i64::MAX);
    without_topics(&data)
}

/// The subscription of an instance without topics or state. The leader of a Streams group fails unless it can
/// decode every member's user data.
pub fn passive_subscription(version: i32, process: u128) -> Bytes {
    let mut data = BytesMut::new();
    data.put_i32(version);
    data.put_i32(VERSION_MAX);
    data.put_u128(process);
    // No endpoint and no offset sums.
    data.put_bytes(0, 8);
    for (since, size) in [(UNIQUE_FIELD_SINCE, 1), (ERROR_CODE_SINCE, 4), (CLIENT_TAGS_SINCE, 4)] {
        if version >= since {
            data.put_bytes(0, size);
        }
    }
    without_topics(&data)
}

/// In version 0 and without topics, a subscription and an assignment have the same layout.
fn without_topics(user_data: &[u8]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(0);
    bytes.put_i32(user_data.len() as i32);
    bytes.put_slice(user_data);
    bytes.freeze()
}
