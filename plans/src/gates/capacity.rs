//! Compares what a family's producers need with what the bundled broker gives them after the producer
//! cutover. `discover` and `link` forecast the same from the source, and add the rate of offset commits.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::evaluate::Finding;
use super::{Gate, GateName, Risk};
use crate::alarms::{Alarm, AlarmKind};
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
/// The share of its limit from which a producer raises the alarm.
const ALARM_PERCENT: u64 = 80;
/// A put to S3 Standard, for the forecast of a target that has not written yet.
const ASSUMED_PUT_US: u64 = 30_000;

/// The object WAL of the target's slowest broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetWal {
    /// The duration of a put in microseconds; null before the first put.
    pub put_us: Option<u64>,
    /// The longest time that a record waits for its put to begin, in milliseconds.
    pub batching_delay_ms: u64,
    /// Whether a budget limits the puts.
    pub has_budget: bool,
}

/// Clients that may fall behind on the target. The source does not show how many producers share a partition,
/// or whether a consumer awaits its commits, so a forecast never blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapacityForecast {
    /// The topics or groups, the most demanding first.
    pub subjects: Vec<String>,
    pub message: String,
    pub fix: String,
}

impl TargetWal {
    /// The bundled broker's default on a new store in a bucket.
    pub const DEFAULT: TargetWal = TargetWal { put_us: None, batching_delay_ms: 50, has_budget: false };

    pub fn has_default_batching(self) -> bool {
        TargetWal { put_us: None, ..self } == TargetWal::DEFAULT
    }

    /// Whether clients can notice the WAL. A folder or a fast WAL store responds about as soon as Kafka.
    pub fn is_slow(self) -> bool {
        self.put_us.unwrap_or(0).max(self.batching_delay_ms * 1_000) >= NOTICEABLE_US
    }

    fn assumed(self) -> CapacityObserved {
        CapacityObserved {
            put_us: self.put_us.or(Some(ASSUMED_PUT_US)),
            batching_delay_ms: self.batching_delay_ms,
            has_budget: self.has_budget,
            ..CapacityObserved::default()
        }
    }

    /// What one Java producer with default settings sustains on one partition.
    pub fn java_bytes_per_s(self) -> u64 {
        self.assumed().sustained(&ProducerLoad::java(0)).unwrap_or(u64::MAX)
    }

    /// The time that each of consecutive offset commits takes.
    pub fn commit_ms(self) -> u64 {
        (self.put_us.unwrap_or(ASSUMED_PUT_US) / 1_000).max(self.batching_delay_ms).max(1)
    }

    /// `topics` has the bytes per second of each topic's busiest partition.
    pub fn write_forecast(self, target: &str, mut topics: Vec<(u64, String)>) -> Option<CapacityForecast> {
        let limit = self.java_bytes_per_s();
        topics.retain(|(rate, _)| self.is_slow() && *rate > limit);
        topics.sort_by_key(|(rate, _)| std::cmp::Reverse(*rate));
        let rate = topics.first()?.0;
        let subjects: Vec<String> = topics.into_iter().map(|(_, topic)| topic).collect();
        let message = format!(
            "a partition receives up to {}/s, and one Java producer with default settings sustains about {}/s on {target}: {}",
            format_size(rate),
            format_size(limit),
            listed(&subjects)
        );
        Some(CapacityForecast {
            subjects,
            message,
            fix: self.assumed().throughput_fix(&ProducerLoad::java(rate)),
        })
    }

    /// `groups` has the milliseconds between two commits of one partition, and so of one member.
    pub fn commit_forecast(self, target: &str, mut groups: Vec<(u64, String)>) -> Option<CapacityForecast> {
        let commit_ms = self.commit_ms();
        groups.retain(|(interval_ms, _)| self.is_slow() && *interval_ms < commit_ms);
        groups.sort();
        let interval_ms = groups.first()?.0.max(1);
        let subjects: Vec<String> = groups.into_iter().map(|(_, group)| group).collect();
        let message = format!(
            "a consumer commits every {interval_ms} ms or more often, and each synchronous commit takes about {commit_ms} ms on {target}: {}",
            listed(&subjects)
        );
        let fix = format!(
            "commit asynchronously, or once for each poll instead of each record; or {}",
            broker_fix(self.has_budget)
        );
        Some(CapacityForecast { subjects, message, fix })
    }
}

fn broker_fix(waits_for_budget: bool) -> &'static str {
    if waits_for_budget {
        "replace the brokers' put budget with storage.wal_batching_delay_ms"
    } else {
        "give the brokers a faster wal_store"
    }
}

fn listed(names: &[String]) -> String {
    let mut text = names[..names.len().min(LISTED_MAX)].join(", ");
    if names.len() > LISTED_MAX {
        text += &format!(" and {} more", names.len() - LISTED_MAX);
    }
    text
}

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
    /// The peak of ten seconds. A broker of version 0.5 reports the mean of ten minutes.
    pub bytes_per_s: u64,
    pub batch_bytes_max: u64,
    pub is_java: bool,
    pub is_transactional: bool,
    /// For a client behind a front: how long the front's put budget can delay a request.
    pub staging_delay_ms: Option<u64>,
}

impl ProducerLoad {
    fn java(bytes_per_s: u64) -> ProducerLoad {
        ProducerLoad { bytes_per_s, is_java: true, ..ProducerLoad::default() }
    }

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
        let finding = if *bytes_per_s <= limit {
            Finding::pass(observed)
        } else {
            Finding::fail(
                observed,
                format!(
                    "{client} writes {rate}/s to {partition}, but could sustain only {sustained}/s on the target"
                ),
                format!("{}; or pass --accept capacity if its batches can grow", self.throughput_fix(load)),
            )
            .offering(Risk::Capacity)
        };
        let (requests, batch_bytes) = load.assumed_window();
        let limit = format!("the rate with an assumed {requests} × {} in flight", format_size(batch_bytes));
        Some(finding.gate(GateName::Capacity, limit))
    }

    /// The alarm after the producer cutover. A producer cannot exceed its limit there, so one that needs more shows
    /// only as a rate near that limit.
    pub fn alarm(&self) -> Option<Alarm> {
        let (load @ ProducerLoad { client, partition, bytes_per_s, .. }, limit) = self.tightest()?;
        if bytes_per_s * 100 < limit * ALARM_PERCENT {
            return None;
        }
        let cause = format!(
            "{client} has written {}/s to {partition}, and can sustain about {}/s, so its sends may block or expire",
            format_size(*bytes_per_s),
            format_size(limit)
        );
        let alarm = Alarm::new(AlarmKind::ProducerNearLimit, cause, self.throughput_fix(load));
        Some(alarm.with_hosts(client.rsplit(' ').next()))
    }

    fn throughput_fix(&self, load: &ProducerLoad) -> String {
        let on_brokers = broker_fix(self.budget_delay_ms(load) > 0);
        let (requests, batch_bytes) = load.assumed_window();
        let needed = (load.bytes_per_s * self.round_us(load).unwrap_or(0)).div_ceil(requests * 1_000_000);
        if needed <= batch_bytes {
            return format!("{on_brokers}; or raise the producer's batch.size and linger.ms");
        }
        // Batches are rarely full, and a producer at its limit never drains a backlog.
        let sufficient = (2 * needed).next_power_of_two();
        format!("{on_brokers}; or raise the producer's batch.size to {sufficient}")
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
        let java = ProducerLoad::java(self.busiest_partition.as_ref().map_or(0, |(rate, _)| *rate));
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
    let named = listed(clients);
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

    #[test]
    fn a_moved_producer_near_its_limit_raises_an_alarm() {
        let limit = TargetWal::DEFAULT.java_bytes_per_s();
        for (bytes_per_s, is_raised) in [(limit / 2, false), (limit * 9 / 10, true)] {
            let producers = vec![ProducerLoad::java(bytes_per_s)];
            let alarm = CapacityObserved { producers, ..TargetWal::DEFAULT.assumed() }.alarm();
            assert_eq!(alarm.is_some_and(|alarm| alarm.fix.text.contains("batch.size")), is_raised);
        }
    }
    use crate::gates::Verdict::{Fail, Pass};

    #[test]
    fn a_forecast_names_only_what_a_slow_wal_would_limit() {
        let topics = || vec![(327_680, "quiet".to_owned()), (1_000_000, "views".to_owned())];
        let groups = || vec![(250, "batched".to_owned()), (2, "each".to_owned())];
        let budget = TargetWal { put_us: Some(20_000), batching_delay_ms: 250, has_budget: true };
        let writes = budget.write_forecast("modern", topics()).unwrap();
        assert_eq!(writes.subjects, ["views"]);
        assert!(writes.fix.ends_with("batch.size to 131072"), "{writes:?}");
        assert_eq!(budget.commit_forecast("modern", groups()).unwrap().subjects, ["each"]);
        assert_eq!(TargetWal::DEFAULT.write_forecast("modern", topics()), None);
        for put_us in [None, Some(3_000)] {
            let near = TargetWal { put_us, batching_delay_ms: 0, has_budget: false };
            assert_eq!(near.commit_forecast("modern", groups()), None);
        }
    }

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
            "batch.size to 131072",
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
