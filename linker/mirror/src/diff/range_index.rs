//! Finds the range of a job that a record belongs to, without looking up its topic's name for every record.

use std::collections::HashMap;

use rdkafka::message::{BorrowedMessage, Message};
use towpath_wire::client::TopicPartition;

/// Which range a record belongs to.
#[derive(Default)]
pub(super) struct RangeIndex {
    by_topic: HashMap<String, HashMap<i32, usize>>,
    /// Caches the last record's topic handle, partition and range, because consecutive records usually share
    /// them.
    last: Option<(usize, i32, usize)>,
}

impl RangeIndex {
    pub(super) fn add(&mut self, id: &TopicPartition, index: usize) {
        self.by_topic.entry(id.topic.clone()).or_default().insert(id.partition, index);
    }

    /// The range of a partition.
    pub(super) fn get(&self, topic: &str, partition: i32) -> Option<usize> {
        self.by_topic.get(topic)?.get(&partition).copied()
    }

    /// The range of a record.
    pub(super) fn find(&mut self, message: &BorrowedMessage<'_>) -> Option<usize> {
        let handle = message.topic_ptr().addr();
        match self.last {
            Some((topic, partition, index)) if topic == handle && partition == message.partition() => {
                Some(index)
            }
            _ => {
                let index = self.get(message.topic(), message.partition())?;
                self.last = Some((handle, message.partition(), index));
                Some(index)
            }
        }
    }
}
