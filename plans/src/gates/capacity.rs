//! Compares what a family's producers need with what the bundled broker gives them after the producer
//! cutover.

use super::evaluate::Finding;
use super::{Gate, GateName, Risk};
use crate::model::format_size;

/// Kafka's default for `max.in.flight.requests.per.connection`. Each request has at most one batch for a
/// partition.
const IN_FLIGHT: u64 = 5;
/// The client IDs of Kafka Connect's source tasks, which have one request in flight.
const CONNECT_PREFIX: &str = "connector-producer-";
/// The default `batch.size` of the Java client, and about that of librdkafka and franz-go.
const JAVA_BATCH_BYTES: u64 = 16_384;
const OTHER_BATCH_BYTES: u64 = 1_000_000;
/// An acknowledgement that is slower by less than this, or less than twice as slow, is not worth a warning.
const NOTICEABLE_US: u64 = 20_000;
const LISTED_MAX: usize = 3;

/// The observations for a target with the object WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapacityObserved {
    /// The duration of a put on the slowest broker, because a partition can move to any broker. `None` before
    /// the first put.
    pub put_us: Option<u64>,
    pub batching_delay_ms: u64,
    /// Whether a blocked producer waits for the batching delay once the reserve is used up.
    pub has_budget: bool,
    pub source_ack_us: Option<u64>,
    /// The busiest partition of each client that produces through the target.
    pub producers: Vec<ProducerLoad>,
    /// The highest write rate in bytes per second, with its partition. It includes the direct writes to the
    /// source.
    pub busiest_partition: Option<(u64, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerLoad {
    pub client: String,
    /// As `TOPIC-INDEX`.
    pub partition: String,
    pub bytes_per_s: u64,
    pub batch_bytes_max: u64,
    pub is_java: bool,
    pub is_transactional: bool,
    /// For a client behind a front: how long the front's put budget can delay a request.
    pub staging_delay_ms: Option<u64>,
}

impl ProducerLoad {
    /// The requests in flight and the size of a batch. The protocol reports neither, so these are the
    /// client's likely defaults.
    fn assumed_window(&self) -> (u64, u64) {
        let requests = if self.client.starts_with(CONNECT_PREFIX) { 1 } else { IN_FLIGHT };
        let default = if self.is_java { JAVA_BATCH_BYTES } else { OTHER_BATCH_BYTES };
        (requests, self.batch_bytes_max.max(default))
    }
}

impl CapacityObserved {
    /// How long a put budget delays the producer once the reserve is used up. Transactions never wait for a
    /// budget.
    fn budget_delay_ms(&self, load: &ProducerLoad) -> u64 {
        let of_wal = self.has_budget.then_some(self.batching_delay_ms);
        of_wal.max(load.staging_delay_ms).filter(|_| !load.is_transactional).unwrap_or(0)
    }

    /// How long a blocked producer waits for its responses.
    fn round_us(&self, load: &ProducerLoad) -> Option<u64> {
        // A staging object adds a put and a get.
        let store_us = self.put_us? * if load.staging_delay_ms.is_some() { 3 } else { 1 };
        Some(store_us.max(self.budget_delay_ms(load) * 1_000).max(1))
    }

    /// The bytes per second that one producer can sustain on one partition.
    fn sustained(&self, load: &ProducerLoad) -> Option<u64> {
        let (requests, batch_bytes) = load.assumed_window();
        Some(requests * batch_bytes * 1_000_000 / self.round_us(load)?)
    }

    /// A warning if the producer passes the gate only with more bytes in flight than were observed.
    fn unproven(&self, load: &ProducerLoad) -> Option<String> {
        let needed = load.bytes_per_s * self.round_us(load)? / 1_000_000;
        (needed > load.batch_bytes_max && load.bytes_per_s <= self.sustained(load)?).then(|| {
            format!(
                "{} keeps up only with {} in flight for {}, and its largest batch had {}; fix: if it awaits each send, or \
                 its settings allow less, {}",
                load.client,
                format_size(needed),
                load.partition,
                format_size(load.batch_bytes_max),
                self.throughput_fix(load)
            )
        })
    }

    /// The producer that is nearest to its limit, and that limit.
    fn tightest(&self) -> Option<(&ProducerLoad, u64)> {
        let limits = self.producers.iter().filter_map(|load| Some((load, self.sustained(load)?)));
        limits.max_by_key(|(load, limit)| load.bytes_per_s * 1_000 / limit.max(&1))
    }

    /// On average, a record waits for half of the batching delay.
    fn target_ack_us(&self) -> Option<u64> {
        Some(self.put_us? + self.batching_delay_ms * 1_000 / 2)
    }

    fn acknowledgements(&self) -> Option<String> {
        let ms = |us: u64| format!("{:.1} ms", us as f64 / 1e3);
        let mut target = ms(self.target_ack_us()?);
        if self.batching_delay_ms > 0 {
            // With five requests in flight, a record may wait one delay in the producer and another one in
            // the broker.
            target += &format!(" to {}", ms(self.put_us? + 2_000 * self.batching_delay_ms));
        }
        let source = self.source_ack_us.map_or("an unknown time".to_owned(), ms);
        Some(format!("acknowledgements take about {target} on the target, and {source} on the source"))
    }

    /// `None` if there is nothing to compare, which [`CapacityObserved::warnings`] reports.
    pub(super) fn gate(&self) -> Option<Gate> {
        let (load @ ProducerLoad { client, partition, bytes_per_s, .. }, limit) = self.tightest()?;
        let (rate, sustained) = (format_size(*bytes_per_s), format_size(limit));
        let observed = format!("{rate}/s of {sustained}/s in {partition}; {}", self.acknowledgements()?);
        let finding = match *bytes_per_s <= limit {
            true => Finding::pass(observed),
            false => Finding::fail(
                observed,
                format!(
                    "{client} writes {rate}/s to {partition}, but could sustain only {sustained}/s on the target"
                ),
                format!("{}; or pass --accept capacity if its batches can grow", self.throughput_fix(load)),
            )
            .offering(Risk::Capacity),
        };
        let (requests, batch_bytes) = load.assumed_window();
        let limit = format!("the rate with an assumed {requests} × {} in flight", format_size(batch_bytes));
        Some(finding.gate(GateName::Capacity, limit))
    }

    fn throughput_fix(&self, load: &ProducerLoad) -> String {
        let on_brokers = match self.budget_delay_ms(load) > 0 {
            true => "replace the brokers' put budget with storage.wal_batching_delay_ms",
            false => "give the brokers a faster wal_store",
        };
        format!("{on_brokers}; or raise the producer's batch.size and linger.ms")
    }

    /// What does not block the cutover, each with its fix.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let source_us = self.source_ack_us.unwrap_or(0);
        if self.target_ack_us().is_some_and(|target_us| target_us > source_us + source_us.max(NOTICEABLE_US))
        {
            let fix = "if that is too slow, set wal_store or storage.wal_batching_delay_ms on the brokers";
            warnings.extend(self.acknowledgements().map(|times| format!("{times}; fix: {fix}")));
        }
        if self.tightest().is_none() {
            warnings.push(
                "no producer's rate was compared with the target's capacity; fix: let the producers write through the target first".into(),
            );
        }
        let mut by_rate = Vec::from_iter(&self.producers);
        by_rate.sort_by_key(|load| std::cmp::Reverse(load.bytes_per_s));
        let mut unproven = by_rate.into_iter().filter_map(|load| self.unproven(load));
        warnings.extend(unproven.by_ref().take(LISTED_MAX));
        let others = unproven.count();
        warnings.extend((others > 0).then(|| format!("the same applies to {others} more of the producers")));
        let java = ProducerLoad { is_java: true, ..ProducerLoad::default() };
        if let Some(((rate, partition), limit)) = self.busiest_partition.as_ref().zip(self.sustained(&java))
            && *rate > limit
            && !self.producers.iter().any(|load| load.partition == *partition)
        {
            warnings.push(format!(
                "{partition} receives {}/s, and one Java producer with default settings sustains {}/s on the target; fix: {}",
                format_size(*rate),
                format_size(limit),
                self.throughput_fix(&java)
            ));
        }
        warnings
    }
}

/// What makes a KafkaJS producer safe.
pub const KAFKAJS_FIX: &str = "turn `idempotent` off, set `retry: { retries: 0 }` and retry in the application, or else send to one partition per call and await each call";

/// The gate is listed only if it has a finding, because the broker does not recognize every KafkaJS producer.
pub(super) fn kafkajs(clients: &[String]) -> Option<Gate> {
    let mut named = clients[..clients.len().min(LISTED_MAX)].join(", ");
    if clients.len() > LISTED_MAX {
        named += &format!(" and {} more", clients.len() - LISTED_MAX);
    }
    let finding = Finding::fail(
        &named,
        format!(
            "KafkaJS can lose records without an error when a broker fails, and these producers use it: {named}"
        ),
        format!("replace the client library; or {KAFKAJS_FIX}, and then pass --accept kafkajs"),
    )
    .offering(Risk::Kafkajs);
    (!clients.is_empty()).then(|| finding.gate(GateName::Kafkajs, "no KafkaJS producer".into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gates::Verdict::{Fail, Pass};

    #[test]
    fn only_an_observed_producer_that_cannot_keep_up_blocks() {
        let target = CapacityObserved {
            put_us: Some(20_000),
            batching_delay_ms: 250,
            has_budget: true,
            source_ack_us: Some(7_000),
            busiest_partition: Some((1_000_000, "views-0".into())),
            ..Default::default()
        };
        assert_eq!(target.gate(), None);
        let warnings = target.warnings().join("\n");
        for expected in [
            "145.0 ms to 520.0 ms on the target, and 7.0 ms",
            "no producer's rate",
            "views-0 receives 1.0 MB/s",
        ] {
            assert!(warnings.contains(expected), "{warnings}");
        }
        for (bytes_per_s, is_java, expected) in [
            (60_000, true, (Pass, 1)),
            (327_680, true, (Pass, 2)),
            (327_681, true, (Fail, 1)),
            (1_000_000, false, (Pass, 2)),
        ] {
            let load = ProducerLoad {
                partition: "views-0".into(),
                bytes_per_s,
                batch_bytes_max: 16_000,
                is_java,
                ..Default::default()
            };
            let seen = CapacityObserved { producers: vec![load, ProducerLoad::default()], ..target.clone() };
            assert_eq!((seen.gate().unwrap().verdict, seen.warnings().len()), expected, "{bytes_per_s}");
            let near =
                CapacityObserved { put_us: Some(3_000), batching_delay_ms: 0, has_budget: false, ..seen };
            assert_eq!((near.gate().unwrap().verdict, near.warnings().len()), (Pass, 0));
        }
        let task =
            ProducerLoad { client: "connector-producer-cdc-0".into(), is_java: true, ..Default::default() };
        assert_eq!(target.sustained(&task), Some(65_536));
        for (has_budget, is_transactional, staging_delay_ms, expected) in [
            (true, true, None, 4_096_000),
            (false, false, Some(250), 327_680),
            (false, false, Some(0), 1_365_333),
        ] {
            let load =
                ProducerLoad { is_java: true, is_transactional, staging_delay_ms, ..Default::default() };
            assert_eq!(CapacityObserved { has_budget, ..target.clone() }.sustained(&load), Some(expected));
        }
    }
}
