//! Which clients have recently produced to linked topics through this broker. It shows the progress of their redeploy, and
//! what they will need from this broker after the producer cutover.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use towpath_wire::batch::views;
use towpath_wire::private::{ProducerRate, TopicProducer};
use uuid::Uuid;

use crate::metadata::PartitionId;
use crate::server::{ClientContext, Library};

const LISTED_FOR_MS: i64 = 600_000;
/// Per topic. A new client replaces the one that has been silent longest.
const CLIENTS_MAX: usize = 256;
/// Rates are averaged over at least this time, so that a single burst is not taken for a sustained rate.
const RATE_MS_MIN: i64 = 10_000;

/// By client ID and host.
type LastWrites = HashMap<(Arc<str>, Arc<str>), Writes>;

#[derive(Default)]
struct Writes {
    last_ms: i64,
    since_ms: i64,
    /// By partition, since `since_ms`.
    bytes: HashMap<i32, u64>,
    batch_bytes_max: u64,
    has_kafkajs_batches: bool,
    is_java: bool,
}

impl Writes {
    fn add(&mut self, partition: i32, batch: &[u8], now_ms: i64) {
        // Halving the time and the bytes keeps the rate, and lets old traffic fade.
        while now_ms - self.since_ms > LISTED_FOR_MS {
            self.since_ms += (now_ms - self.since_ms) / 2;
            self.bytes.values_mut().for_each(|bytes| *bytes /= 2);
        }
        self.last_ms = now_ms;
        *self.bytes.entry(partition).or_default() += batch.len() as u64;
        self.batch_bytes_max = self.batch_bytes_max.max(batch.len() as u64);
        self.has_kafkajs_batches |= matches!(views(batch).next(), Some(Ok(batch)) if batch.is_from_kafkajs());
    }

    fn busiest(&self, now_ms: i64) -> Option<ProducerRate> {
        let (bytes, partition) = self.bytes.iter().map(|(partition, bytes)| (*bytes, *partition)).max()?;
        let bytes_per_s = bytes * 1_000 / (now_ms - self.since_ms).max(RATE_MS_MIN) as u64;
        Some(ProducerRate { bytes_per_s, partition, batch_bytes_max: self.batch_bytes_max })
    }
}

#[derive(Default)]
pub struct RecentProducers {
    by_topic: Mutex<HashMap<Uuid, LastWrites>>,
}

impl RecentProducers {
    pub fn record(
        &self,
        (topic_id, partition): PartitionId,
        client: &ClientContext,
        batch: &[u8],
        now_ms: i64,
    ) {
        let mut by_topic = self.by_topic.lock();
        let writes = by_topic.entry(topic_id).or_default();
        let known = writes.entry((Arc::clone(&client.client_id), Arc::clone(&client.client_host)));
        known
            .or_insert_with(|| Writes {
                since_ms: now_ms,
                is_java: client.library() == Library::Java,
                ..Writes::default()
            })
            .add(partition, batch, now_ms);
        if writes.len() > CLIENTS_MAX
            && let Some(oldest) =
                writes.iter().min_by_key(|(_, seen)| seen.last_ms).map(|(key, _)| key.clone())
        {
            writes.remove(&oldest);
        }
    }

    pub fn list(&self, topic_id: Uuid, now_ms: i64) -> Vec<TopicProducer> {
        let mut by_topic = self.by_topic.lock();
        let Some(writes) = by_topic.get_mut(&topic_id) else { return Vec::new() };
        writes.retain(|_, seen| now_ms - seen.last_ms < LISTED_FOR_MS);
        let producers = writes.iter().map(|((client_id, client_host), seen)| TopicProducer {
            client_id: client_id.to_string(),
            client_host: client_host.to_string(),
            last_write_ms: seen.last_ms,
            // An idempotent producer's batches do not show the library, but its default client ID does.
            is_kafkajs: seen.has_kafkajs_batches
                || &**client_id == "kafkajs"
                || client_id.starts_with("nestjs-consumer"),
            is_java: seen.is_java,
            busiest: seen.busiest(now_ms),
        });
        producers.collect()
    }
}
