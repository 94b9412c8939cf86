//! The effect of direct writes on the order of keys.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::format_count;

/// The keys of a topic that were written on both clusters at almost the same time. A key counts again if that
/// happens again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct TopicKeyOrder {
    /// Topic name.
    pub topic: String,
    /// The keys whose records have different orders on the two clusters, if the topic is not compacted.
    pub reordered_keys: u64,
    /// The keys whose newest record the link has appended again on both clusters, if the topic is compacted.
    pub repaired_keys: u64,
    /// The keys of a compacted topic that may end with an older value: a direct write counted as newer only
    /// by its timestamp, or compaction ran before the link had checked its copy.
    pub uncertain_keys: u64,
}

impl TopicKeyOrder {
    pub fn summary(&self) -> String {
        let mut parts = Vec::new();
        for (count, event) in [
            (self.reordered_keys, "direct writes reordered the records of a key"),
            (self.repaired_keys, "the link repeated the newest record of a reordered key"),
            (self.uncertain_keys, "the latest value of a key became uncertain"),
        ] {
            if count > 0 {
                parts.push(format!("{event} {}", format_count(count, "time")));
            }
        }
        format!("{}: {}", self.topic, parts.join("; "))
    }
}
