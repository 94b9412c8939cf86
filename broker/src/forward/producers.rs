//! Which clients have recently produced to linked topics through this broker. It shows the progress of their
//! redeploy, and what they will need from this broker after the producer cutover.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use towpath_wire::batch::views;
use towpath_wire::client::Throttle;
use towpath_wire::private::{ProducerRate, TopicProducer};
use uuid::Uuid;

use crate::client::{ClientContext, Library};
use crate::metadata::PartitionId;

const LISTED_FOR_MS: i64 = 600_000;
/// Per topic. A new client replaces the one that has been silent longest.
const CLIENTS_MAX: usize = 256;
/// Rates are averaged over windows of this length, so that a single burst is not taken for a sustained rate.
const RATE_WINDOW_MS: i64 = 10_000;
/// Per client. These are a sample if the client has more.
const CONNECTIONS_MAX: usize = 32;
/// The versions of Produce that KafkaJS sends. ruby-kafka writes the same batch header, but with version 3.
const KAFKAJS_VERSIONS: RangeInclusive<i16> = 4..=7;

/// By client ID and host.
type LastWrites = HashMap<(Arc<str>, Arc<str>), Writes>;

/// The part of a produce request for one partition.
pub struct Write<'a> {
    pub client: &'a ClientContext,
    pub version: i16,
    pub batch: &'a [u8],
    /// As in [`ProducerRate`].
    pub staging_delay_ms: Option<u64>,
}

impl Write<'_> {
    fn is_from_kafkajs(&self) -> bool {
        // An idempotent producer's batches do not show the library, but its default client ID does.
        let id = &*self.client.client_id;
        self.client.library() == Library::MaybeKafkaJs
            && KAFKAJS_VERSIONS.contains(&self.version)
            && (id == "kafkajs"
                || id.starts_with("nestjs-consumer")
                || matches!(views(self.batch).next(), Some(Ok(batch)) if batch.is_from_kafkajs()))
    }
}

#[derive(Default)]
struct Writes {
    last_ms: i64,
    kafkajs_last_ms: Option<i64>,
    is_java: bool,
    throttle: Option<Throttle>,
    /// Behind NAT, many producers share a client ID and a host, but each has its own limit of requests in
    /// flight.
    connections: HashMap<SocketAddr, Connection>,
}

impl Writes {
    fn add(&mut self, partition: i32, write: &Write, now_ms: i64) {
        self.last_ms = now_ms;
        self.kafkajs_last_ms = write.is_from_kafkajs().then_some(now_ms).or(self.kafkajs_last_ms);
        self.is_java = write.client.library() == Library::Java;
        if !self.connections.contains_key(&write.client.peer) {
            // A restarted producer may have other settings.
            self.connections.retain(|_, known| now_ms - known.last_ms < RATE_WINDOW_MS);
            if self.connections.len() >= CONNECTIONS_MAX {
                return;
            }
        }
        let connection = self.connections.entry(write.client.peer);
        connection
            .or_insert_with(|| Connection { window_start_ms: now_ms, ..Connection::default() })
            .add(partition, write, now_ms);
    }

    /// The peak rate of the busiest connection that is still in use.
    fn busiest(&self, now_ms: i64) -> Option<ProducerRate> {
        let recent = self.connections.values().filter(|known| self.last_ms - known.last_ms < RATE_WINDOW_MS);
        recent.filter_map(|connection| connection.busiest(now_ms)).max()
    }
}

#[derive(Default)]
struct Connection {
    last_ms: i64,
    window_start_ms: i64,
    /// By partition, in the current window.
    bytes: HashMap<i32, u64>,
    /// The most bytes of one window, with their partition, by period of [`LISTED_FOR_MS`]. Only the current
    /// and the previous period count, so that a finished backfill does not block the cutover forever.
    peaks: BTreeMap<i64, (u64, i32)>,
    batch_bytes_max: u64,
    is_transactional: bool,
    staging_delay_ms: Option<u64>,
}

impl Connection {
    fn add(&mut self, partition: i32, write: &Write, now_ms: i64) {
        let period = now_ms / LISTED_FOR_MS;
        if !(0..RATE_WINDOW_MS).contains(&(now_ms - self.window_start_ms)) {
            self.window_start_ms = now_ms;
            self.bytes.clear();
            self.peaks.retain(|known, _| *known >= period - 1);
        }
        self.last_ms = now_ms;
        let bytes = self.bytes.entry(partition).or_default();
        *bytes += write.batch.len() as u64;
        let peak = self.peaks.entry(period).or_default();
        *peak = (*peak).max((*bytes, partition));
        self.batch_bytes_max = self.batch_bytes_max.max(write.batch.len() as u64);
        self.is_transactional =
            matches!(views(write.batch).next(), Some(Ok(batch)) if batch.is_transactional());
        self.staging_delay_ms = write.staging_delay_ms;
    }

    fn busiest(&self, now_ms: i64) -> Option<ProducerRate> {
        let Connection { batch_bytes_max, is_transactional, staging_delay_ms, .. } = *self;
        let previous_period = now_ms / LISTED_FOR_MS - 1;
        let (bytes, partition) = self.peaks.range(previous_period..).map(|(_, peak)| *peak).max()?;
        let bytes_per_s = bytes * 1_000 / RATE_WINDOW_MS as u64;
        Some(ProducerRate { bytes_per_s, partition, batch_bytes_max, is_transactional, staging_delay_ms })
    }
}

#[derive(Default)]
pub struct RecentProducers {
    by_topic: Mutex<HashMap<Uuid, LastWrites>>,
}

impl RecentProducers {
    pub fn record(&self, (topic_id, partition): PartitionId, write: &Write, now_ms: i64) {
        let mut by_topic = self.by_topic.lock();
        let writes = by_topic.entry(topic_id).or_default();
        let key = (Arc::clone(&write.client.client_id), Arc::clone(&write.client.client_host));
        writes.entry(key).or_default().add(partition, write, now_ms);
        if writes.len() > CLIENTS_MAX
            && let Some(oldest) =
                writes.iter().min_by_key(|(_, seen)| seen.last_ms).map(|(key, _)| key.clone())
        {
            writes.remove(&oldest);
        }
    }

    /// The source has throttled a client ID, which applies to all its hosts.
    pub(super) fn throttled(&self, topic_id: Uuid, client_id: &str, throttle: Throttle) {
        for ((id, _), writes) in self.by_topic.lock().get_mut(&topic_id).into_iter().flatten() {
            if **id == *client_id {
                writes.throttle = Some(throttle);
            }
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
            is_kafkajs: seen.kafkajs_last_ms.is_some_and(|last_ms| now_ms - last_ms < LISTED_FOR_MS),
            is_java: seen.is_java,
            busiest: seen.busiest(now_ms),
            throttle: seen.throttle,
        });
        producers.collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    /// Writes 10 kB as the client `kafkajs`. Returns whether the client is listed as KafkaJS, and its rate.
    fn write(
        recent: &RecentProducers,
        port: u16,
        library: Library,
        version: i16,
        now_ms: i64,
    ) -> (bool, u64) {
        let client = ClientContext::new(1, ([127, 0, 0, 1], port).into(), CancellationToken::new());
        let client = ClientContext {
            client_id: "kafkajs".into(),
            announced_library: Arc::new(library.into()),
            ..client
        };
        let write = Write { client: &client, version, batch: &[0; 10_000], staging_delay_ms: None };
        recent.record((Uuid::nil(), 0), &write, now_ms);
        let listed = recent.list(Uuid::nil(), now_ms).remove(0);
        (listed.is_kafkajs, listed.busiest.unwrap().bytes_per_s)
    }

    #[test]
    fn the_rate_is_the_peak_of_ten_seconds_until_that_peak_expires() {
        let recent = &RecentProducers::default();
        let rate_at = |now_ms| write(recent, 1, Library::Java, 9, now_ms).1;
        assert_eq!(rate_at(0), 1_000);
        for second in 300..330 {
            rate_at(second * 1_000);
        }
        assert_eq!(rate_at(LISTED_FOR_MS + 200_000), 10_000);
        assert_eq!(rate_at(2 * LISTED_FOR_MS), 1_000);
    }

    #[test]
    fn rates_are_per_connection_and_a_replaced_library_is_forgotten() {
        let recent = &RecentProducers::default();
        assert_eq!(write(recent, 1, Library::Librdkafka, 7, 0), (false, 1_000));
        assert_eq!(write(recent, 2, Library::MaybeKafkaJs, 3, 0), (false, 1_000));
        assert_eq!(write(recent, 2, Library::MaybeKafkaJs, 7, 0), (true, 2_000));
        assert_eq!(write(recent, 3, Library::Librdkafka, 7, LISTED_FOR_MS - 1), (true, 1_000));
        assert_eq!(write(recent, 3, Library::Librdkafka, 7, LISTED_FOR_MS), (false, 2_000));
    }
}
