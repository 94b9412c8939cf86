//! Keeps the records of a re-created topic from passing for direct writes to the linked one.
//!
//! Direct writes are fetched by topic name. If the new topic has grown past the old one's end before the link's
//! next topic check, its later records would be copied without its first ones.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_base::error::{LinkerError, Side};
use uuid::Uuid;

use super::DirectWriteLog;
use crate::read::source_topic::SourceTopic;

/// Less than it takes to delete a topic, create it again, and write to it.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_millis(200);

/// When each topic's ID was last requested and found unchanged, on the monotonic clock.
#[derive(Default)]
pub(super) struct ConfirmedTopics(Mutex<HashMap<(String, Side), Duration>>);

impl DirectWriteLog<'_> {
    pub(super) async fn check_topic_id(&self) -> Result<(), LinkerError> {
        let topic = &self.id.topic;
        let key = (topic.clone(), self.side);
        let confirmed = &self.mirror.direct_writes.confirmed_topics.0;
        let requested_at = self.mirror.env.elapsed();
        if confirmed.lock().get(&key).is_some_and(|at| requested_at < *at + CONFIRMATION_AGE_MAX) {
            return Ok(());
        }
        let linked_id = match self.side {
            Side::Source => self.replicator.source_topic_id(),
            Side::Target => Uuid::from_bytes(self.mapping.lock().incarnation().target.0),
        };
        let found = self.mirror.client(self.side).metadata(&[topic]).await.map_err(self.failed(self.side))?;
        if !SourceTopic::of(linked_id, found.topics.get(topic)).may_be_ours() {
            return Err(LinkerError::Answer {
                side: self.side,
                problem: format!("the cluster does not list topic {topic} with the ID that is linked"),
                fix: format!(
                    "follow the fix that `towpath status {}` prints for the topic",
                    self.mirror.link
                ),
            });
        }
        confirmed.lock().insert(key, requested_at);
        Ok(())
    }
}
