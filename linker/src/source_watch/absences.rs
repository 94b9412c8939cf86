//! A starting broker can lack topics and records that it has a moment later. A watch acts on an absence only once it has lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::limits::uses_zookeeper;
use towpath_wire::client::TopicPartition;

const CONFIRMED_AFTER: Duration = Duration::from_secs(1);
/// A new controller on ZooKeeper first sends its brokers no topics.
const CONFIRMED_ON_ZOOKEEPER_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Absent {
    SourceTopic(String),
    /// The offsets between the partition's end and the last counted one.
    SourceOffsets(TopicPartition),
    TargetTopics,
}

#[derive(Default)]
pub(super) struct Absences {
    /// When each was first found by an unbroken series of polls, on the monotonic clock.
    previous: BTreeMap<Absent, Duration>,
    current: BTreeMap<Absent, Duration>,
}

impl Absences {
    /// Forgets what the last poll has not found.
    pub fn begin_poll(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    /// Records that this poll has found the absence, and returns whether it has lasted.
    pub fn confirm(&mut self, absent: Absent, cluster: &Cluster) -> bool {
        let now = cluster.client.env().elapsed();
        let since = self.previous.get(&absent).copied().unwrap_or(now);
        self.current.insert(absent, since);
        now - since
            >= if uses_zookeeper(&cluster.client) { CONFIRMED_ON_ZOOKEEPER_AFTER } else { CONFIRMED_AFTER }
    }

    pub fn was_found(&self, absent: &Absent) -> bool {
        self.previous.contains_key(absent)
    }
}
