//! The count of the records that reached a topic of the source after the completion.

use serde::{Deserialize, Serialize};

use crate::model::format_count;

/// A topic's totals so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLateWrites {
    pub topic: String,
    pub copied: u64,
    /// The records that only the source has.
    pub uncopied: u64,
    /// The records that the completion has given up, or that the source deleted before they were copied.
    pub lost: u64,
    /// Further offsets that could not be read yet.
    pub unread: u64,
    /// In a compacted topic, the keys whose newer record on the target was appended again behind a copy.
    pub repaired_keys: u64,
}

impl TopicLateWrites {
    /// The records that the target lacks.
    pub fn missing(&self) -> u64 {
        self.uncopied.saturating_add(self.lost)
    }

    pub fn summary(&self) -> String {
        let all = format_count(self.copied.saturating_add(self.missing()), "direct write");
        let mut text = format!("{} has {all}, {} copied to the target", self.topic, self.copied);
        if self.uncopied > 0 {
            text.push_str(&format!(", {} only on the source", self.uncopied));
        }
        if self.lost > 0 {
            text.push_str(&format!(", {} given up or deleted before their copy", self.lost));
        }
        if self.unread > 0 {
            text.push_str(&format!(
                "; {} could not be read yet",
                format_count(self.unread, "further offset")
            ));
        }
        if self.repaired_keys > 0 {
            let keys = format_count(self.repaired_keys, "key");
            text.push_str(&format!("; the newer record of {keys} was appended again"));
        }
        text
    }
}
