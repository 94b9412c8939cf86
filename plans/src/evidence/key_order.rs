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
        if self.reordered_keys > 0 {
            parts.push(format!("direct writes reordered {}", format_count(self.reordered_keys, "key")));
        }
        if self.repaired_keys > 0 {
            let keys = format_count(self.repaired_keys, "key");
            parts.push(format!(
                "the link repeated the newest record of {keys} that direct writes had reordered"
            ));
        }
        if self.uncertain_keys > 0 {
            parts.push(format!(
                "the latest value of {} is uncertain",
                format_count(self.uncertain_keys, "key")
            ));
        }
        format!("{}: {}", self.topic, parts.join("; "))
    }
}
