//! Subscriptions and assignments, which consumers encode in opaque fields of the classic protocol
//! (`ConsumerProtocolSubscription.json`, `ConsumerProtocolAssignment.json`).
//!
//! Clients can put any bytes there, so each count is checked against the remaining bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::client::TopicPartition;

/// Each partition has a copy of its topic's name, so both are limited. Kafka allows no longer name.
const TOPIC_BYTES_MAX: usize = 249;
const PARTITIONS_MAX: usize = 250_000;

/// What a consumer says of itself when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// The topics that it reads.
    pub topics: Vec<String>,
    /// The partitions that it owns (KIP-429); none of members whose assignor is not cooperative.
    pub owned: Vec<TopicPartition>,
}

impl Subscription {
    /// `None`: the bytes are not a subscription.
    pub fn read(metadata: &Bytes) -> Option<Subscription> {
        let mut bytes = metadata.clone();
        let version = bytes.try_get_i16().ok()?;
        let topics = topics(&mut bytes)?;
        let owned = if version >= 1 { owned(&mut bytes) } else { None };
        Some(Subscription { topics, owned: owned.unwrap_or_default() })
    }
}

pub(super) fn topics(bytes: &mut Bytes) -> Option<Vec<String>> {
    (0..count(bytes, 2)?).map(|_| string(bytes)).collect()
}

fn owned(bytes: &mut Bytes) -> Option<Vec<TopicPartition>> {
    let user_data = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
    if user_data > bytes.len() {
        return None;
    }
    bytes.advance(user_data);
    partitions(bytes)
}

/// The partitions of an assignment, sorted; none if the bytes are not one.
pub fn read_assignment(assignment: &Bytes) -> Vec<TopicPartition> {
    let mut bytes = assignment.clone();
    let read = bytes.try_get_i16().ok().and_then(|_version| partitions(&mut bytes));
    let mut partitions = read.unwrap_or_default();
    partitions.sort_unstable();
    partitions
}

/// The assignment of these partitions, which are sorted (version 0, which every client reads).
pub fn write_assignment(partitions: &[TopicPartition]) -> Bytes {
    let topics: Vec<&[TopicPartition]> = partitions.chunk_by(|a, b| a.topic == b.topic).collect();
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(topics.len() as i32);
    for topic in topics {
        // `chunk_by` makes no empty ones.
        let name = topic.first().map_or("", |first| first.topic.as_str());
        bytes.put_i16(name.len() as i16);
        bytes.put_slice(name.as_bytes());
        bytes.put_i32(topic.len() as i32);
        topic.iter().for_each(|at| bytes.put_i32(at.partition));
    }
    // No user data.
    bytes.put_i32(-1);
    bytes.freeze()
}

pub(super) fn partitions(bytes: &mut Bytes) -> Option<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    for _ in 0..count(bytes, 6)? {
        let topic = string(bytes).filter(|topic| topic.len() <= TOPIC_BYTES_MAX)?;
        for _ in 0..count(bytes, 4).filter(|count| partitions.len() + count <= PARTITIONS_MAX)? {
            partitions.push(TopicPartition::new(topic.as_str(), bytes.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}

/// Reads a count of elements that take at least `bytes_min` each.
pub(super) fn count(bytes: &mut Bytes, bytes_min: usize) -> Option<usize> {
    let count = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
    (count.checked_mul(bytes_min)? <= bytes.len()).then_some(count)
}

fn string(bytes: &mut Bytes) -> Option<String> {
    let size = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    if bytes.len() < size {
        return None;
    }
    String::from_utf8(bytes.split_to(size).to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::NO_PARTITIONS;

    #[test]
    fn an_assignment_decodes_and_invalid_bytes_are_empty() {
        let bytes =
            Bytes::from_static(b"\0\x03\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\x05\0\0\0\x02\xff\xff\xff\xff");
        let found = read_assignment(&bytes);
        assert_eq!(found, [TopicPartition::new("t", 2), TopicPartition::new("t", 5)]);
        // A count that exceeds the bytes is invalid.
        assert!(read_assignment(&Bytes::from_static(b"\0\0\x7f\xff\xff\xff")).is_empty());
        for cut in 0..bytes.len() - 4 {
            assert!(read_assignment(&bytes.slice(..cut)).is_empty(), "cut at {cut}");
        }
    }

    #[test]
    fn an_assignment_is_read_as_it_was_written() {
        let at = |topic: &str, partition| TopicPartition::new(topic, partition);
        let partitions = [at("a", 0), at("a", 7), at("b", 7)];
        assert_eq!(read_assignment(&write_assignment(&partitions)), partitions);
        assert_eq!(write_assignment(&[]), NO_PARTITIONS);
    }

    #[test]
    fn a_subscription_has_topics_and_what_a_cooperative_member_owns() {
        let plain = Bytes::from_static(b"\0\0\0\0\0\x02\0\x02bc\0\x01a\xff\xff\xff\xff");
        let read = Subscription::read(&plain);
        assert_eq!(read, Some(Subscription { topics: vec!["bc".into(), "a".into()], owned: Vec::new() }));
        let cooperative = b"\0\x01\0\0\0\x01\0\x01a\0\0\0\x01u\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x07";
        let read = Subscription::read(&Bytes::from_static(cooperative)).unwrap();
        assert_eq!((read.topics, read.owned), (vec!["a".into()], vec![TopicPartition::new("a", 7)]));
    }

    #[test]
    fn a_count_beyond_the_bytes_is_refused_without_an_allocation() {
        assert_eq!(Subscription::read(&Bytes::from_static(b"\0\x01\x7f\xff\xff\xff\0\x01a")), None);
        assert_eq!(Subscription::read(&Bytes::from_static(b"\0\x01\0\0\0\x01\0\x09a")), None);
        assert_eq!(Subscription::read(&Bytes::new()), None);
    }
}
