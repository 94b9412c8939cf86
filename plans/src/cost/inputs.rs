//! The workload that is priced. Each input is assumed until a scan or the bundled broker's counters measure
//! it.

use std::collections::BTreeMap;
use std::ops::Index;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::CostError;
use crate::Side;
use crate::discovery::{Inventory, TopicFacts};
use crate::gates::TargetWal;
use crate::model::{
    format_bytes, format_duration, format_rounded, format_size, near_miss, parse_bytes, parse_duration,
};

/// A parameter of the model. Sizes are bytes, and durations are seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    WriteRate,
    FanOut,
    Retention,
    Compacted,
    ReplicationFactor,
    Zones,
    CrossZone,
    UnknownZone,
    Brokers,
    TargetBrokers,
    Share,
    DiskUtilization,
    LocalRetention,
    Replays,
    PutsPerSecond,
    GetsPerSecond,
    WalPutsPerSecond,
    OperationsHours,
    TargetOperationsHours,
    DualRun,
    Month,
    Gigabyte,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    Bytes,
    Seconds,
    Number,
    /// At least 1.
    Count,
    /// Above 0, and at most 1.
    Fraction,
    /// From 0 to 1.
    Share,
}

pub(super) const SET_BY_USER: &str = "set by the user";
/// One broker's puts with the default batching delay, while clients write continuously.
pub(super) const DEFAULT_PUTS_PER_S: f64 = 1_000.0 / TargetWal::DEFAULT.batching_delay_ms as f64;
/// The same while producers are blocked at their limit of requests in flight.
pub(super) const BLOCKED_PUTS_PER_S: f64 = 50.0;
/// One broker's puts to the main store with a budget of $60, or beside a separate WAL store.
const PUTS_PER_S_MIN: f64 = 5.0;
const HOUR: f64 = 3_600.0;
const DAY: f64 = 24.0 * HOUR;

/// Each input's name, unit, default and meaning.
#[rustfmt::skip]
const INPUTS: [(Input, &str, Unit, f64, &str); 22] = [
    (Input::WriteRate, "write_rate", Unit::Bytes, 10e6, "after compression"),
    (Input::FanOut, "fan_out", Unit::Number, 3.0, "groups that read each byte"),
    (Input::Retention, "retention", Unit::Seconds, 7.0 * DAY, "Kafka's default"),
    (Input::Compacted, "compacted", Unit::Bytes, 0.0, "stored in topics without a time limit"),
    (Input::ReplicationFactor, "replication_factor", Unit::Count, 3.0, "the usual setting"),
    (Input::Zones, "zones", Unit::Count, 3.0, "clients are spread evenly over them"),
    (Input::CrossZone, "cross_zone", Unit::Share, 0.0, "of the target's traffic is known to cross zones"),
    (Input::UnknownZone, "unknown_zone", Unit::Share, 1.0, "of the target's traffic names no zone"),
    (Input::Brokers, "brokers", Unit::Count, 3.0, "of today's cluster"),
    (Input::TargetBrokers, "target_brokers", Unit::Count, 1.0, "a single bundled broker"),
    (Input::Share, "share", Unit::Fraction, 1.0, "of the brokers and of the operators' time"),
    (Input::DiskUtilization, "disk_utilization", Unit::Fraction, 0.6, "leaves room for growth and reassignments"),
    (Input::LocalRetention, "local_retention", Unit::Seconds, 6.0 * HOUR, "on the disks, with tiered storage"),
    (Input::Replays, "replays", Unit::Number, 1.0, "of all stored records, per month"),
    (Input::PutsPerSecond, "puts_per_second", Unit::Number, DEFAULT_PUTS_PER_S, "of the bundled broker with the object WAL"),
    (Input::GetsPerSecond, "gets_per_second", Unit::Number, 1.0, "of the bundled broker, without replays"),
    (Input::WalPutsPerSecond, "wal_puts_per_second", Unit::Number, 0.0, "to a separate WAL store; 0 without one"),
    (Input::OperationsHours, "operations_hours", Unit::Number, 20.0, "per month, for today's cluster"),
    (Input::TargetOperationsHours, "target_operations_hours", Unit::Number, 20.0, "per month; no saving is claimed"),
    (Input::DualRun, "dual_run", Unit::Seconds, 30.0 * DAY, "from link to complete"),
    (Input::Month, "month", Unit::Seconds, 730.0 * HOUR, "are billed as one month, as by AWS"),
    (Input::Gigabyte, "gigabyte", Unit::Bytes, 1_073_741_824.0, "is billed as one GB, as by AWS"),
];

/// Where an input comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InputOrigin {
    /// A scan or the broker's counters.
    Measured,
    /// A default, or a value that the user has set.
    Assumed,
}

/// One input of an estimate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostInput {
    /// The name for `--set`.
    pub name: String,
    /// The value, rounded, with its unit.
    pub value: String,
    /// Whether it was measured.
    pub origin: InputOrigin,
    /// How it was measured, or why it is assumed.
    pub note: String,
}

/// One bundled broker's counters since its start.
#[derive(Clone, Copy, Debug)]
pub struct StoreUse {
    pub uptime_ms: u64,
    pub appended_bytes: u64,
    pub puts: u64,
    pub gets: u64,
    /// To a separate WAL store, and not included in `puts`.
    pub wal_puts: u64,
}

/// The record bytes that the bundled brokers have exchanged with clients.
#[derive(Clone, Copy, Debug)]
pub struct ZoneUse {
    pub total_bytes: u64,
    pub cross_zone_bytes: u64,
    pub unknown_zone_bytes: u64,
}

struct Value {
    number: f64,
    origin: InputOrigin,
    note: String,
}

/// A value for every [`Input`].
pub struct Inputs {
    values: BTreeMap<Input, Value>,
    /// Whether the target is a Kafka cluster, and not the bundled broker.
    pub(super) is_kafka_target: bool,
    /// Whether the bundled broker keeps its write-ahead log on a disk, and not in the store.
    pub(super) has_disk_wal: bool,
    wal: TargetWal,
    /// Whether the workload is one family, which shares its clusters with others or could do so.
    pub is_family: bool,
    /// The clusters whose provider does not charge for replication.
    pub free_replication: Vec<Side>,
    /// The measured write rate, even if the user has replaced it.
    measured_rate: Option<f64>,
    /// The names of the measured inputs that the user has lowered.
    lowered: Vec<&'static str>,
}

impl Index<Input> for Inputs {
    type Output = f64;

    fn index(&self, input: Input) -> &f64 {
        &self.values[&input].number
    }
}

impl Default for Inputs {
    fn default() -> Inputs {
        let values = INPUTS.map(|(input, _, _, number, note)| {
            (input, Value { number, origin: InputOrigin::Assumed, note: note.into() })
        });
        Inputs {
            values: values.into(),
            is_kafka_target: false,
            has_disk_wal: false,
            wal: TargetWal::DEFAULT,
            is_family: false,
            free_replication: Vec::new(),
            measured_rate: None,
            lowered: Vec::new(),
        }
    }
}

impl Inputs {
    fn measure(&mut self, input: Input, number: f64, note: &str) {
        self.values.insert(input, Value { number, origin: InputOrigin::Measured, note: note.into() });
    }

    /// Takes the workload of the topics that `selects` accepts from a scan. What the scan could not see stays
    /// assumed.
    pub fn measure_topics(&mut self, inventory: &Inventory, selects: impl Fn(&str) -> bool) {
        let all = || inventory.topics.iter().filter(|topic| topic.role.is_data());
        let topics: Vec<&TopicFacts> = all().filter(|topic| selects(&topic.name)).collect();
        let Some(replicas) = topics.iter().map(|topic| topic.replication_factor).max() else { return };
        self.measure(Input::Brokers, inventory.brokers.max(1) as f64, &format!("of {}", inventory.cluster));
        self.measure(Input::ReplicationFactor, replicas.max(1) as f64, "the highest of the topics");
        let rate_of = |topic: &TopicFacts| topic.bytes_per_s.unwrap_or(0) as f64;
        let rate: f64 = topics.iter().map(|topic| rate_of(topic)).sum();
        if topics.iter().any(|topic| topic.bytes_per_s.is_none()) {
            return;
        }
        self.measured_rate = Some(rate);
        self.measure(Input::WriteRate, rate, "growth during the scan");
        // An idle workload has no bytes to weigh its topics by.
        let weight =
            |topic: &TopicFacts| if rate > 0.0 { rate_of(topic) / rate } else { 1.0 / topics.len() as f64 };
        if rate > 0.0 {
            self.measure(Input::Share, rate / all().map(rate_of).sum::<f64>(), "of the cluster's write rate");
        } else {
            let own: f64 = topics.iter().map(|topic| topic.partitions as f64).sum();
            let of_cluster: f64 = all().map(|topic| topic.partitions as f64).sum();
            self.measure(Input::Share, own.max(1.0) / of_cluster.max(1.0), "of the cluster's partitions");
        }
        if inventory.groups.iter().all(|group| group.topics.is_some() || !group.is_consumer()) {
            let mut readers: BTreeMap<&str, f64> = BTreeMap::new();
            for topic in inventory.groups.iter().flat_map(|group| group.topics.iter().flatten()) {
                *readers.entry(topic).or_default() += 1.0;
            }
            let weighted =
                topics.iter().map(|topic| weight(topic) * readers.get(topic.name.as_str()).unwrap_or(&0.0));
            self.measure(Input::FanOut, weighted.sum(), "listed groups per topic, weighted by rate");
        }
        let (mut retention, mut compacted) = (0.0, 0.0);
        for topic in &topics {
            let Some(configs) = &topic.configs else { return };
            let by_size = configs.retention_bytes.filter(|_| rate_of(topic) > 0.0);
            let by_size = by_size.map(|bytes| bytes as f64 * topic.partitions as f64 / rate_of(topic));
            let by_time = configs.retention_ms.map(|ms| ms as f64 / 1_000.0);
            match by_time.into_iter().chain(by_size).reduce(f64::min) {
                Some(seconds) => retention += weight(topic) * seconds,
                None => compacted += topic.bytes.unwrap_or(0) as f64,
            }
        }
        self.measure(Input::Retention, retention, "weighted by rate; unlimited topics are in `compacted`");
        self.measure(Input::Compacted, compacted, "today's size of the topics without a retention limit");
    }

    /// After a scan of the target: its brokers say nothing about the cluster that the workload has left.
    pub fn assume_usual_cluster(&mut self) {
        let mut usual = Inputs::default().values;
        usual.retain(|input, _| matches!(input, Input::Brokers | Input::ReplicationFactor));
        self.values.extend(usual);
    }

    /// Prices the target as a Kafka cluster with this many brokers.
    pub fn measure_kafka_target(&mut self, brokers: usize) {
        self.is_kafka_target = true;
        self.measure_target_brokers(brokers);
    }

    pub fn measure_target_brokers(&mut self, brokers: usize) {
        self.measure(Input::TargetBrokers, brokers.max(1) as f64, "of the target");
        self.assume_requests();
    }

    /// With the disk WAL, a quiet broker only uploads a segment and its metadata once a minute, and merges
    /// segments.
    pub fn measure_disk_wal(&mut self) {
        self.has_disk_wal = true;
        let (number, note) = (0.1, "of the bundled broker with the disk WAL".into());
        self.values.insert(Input::PutsPerSecond, Value { number, origin: InputOrigin::Assumed, note });
    }

    /// Under load, each broker writes to a separate WAL store once per round trip. Call this after
    /// `measure_target_brokers`.
    pub fn assume_wal_store(&mut self) {
        let number = 250.0 * self[Input::TargetBrokers] * self[Input::Share];
        let note = "share of one put every 4 ms by each broker".into();
        self.values.insert(Input::WalPutsPerSecond, Value { number, origin: InputOrigin::Assumed, note });
        self.assume_requests();
    }

    /// A broker without a batching delay, as in a trial on a folder, is priced with the default of a bucket.
    pub fn measure_batching(&mut self, wal: TargetWal) {
        if wal.batching_delay_ms > 0 {
            self.wal = wal;
            self.assume_requests();
        }
    }

    pub(super) fn has_default_wal(&self) -> bool {
        !self.is_kafka_target
            && !self.has_disk_wal
            && self[Input::WalPutsPerSecond] == 0.0
            && self.wal.has_default_batching()
    }

    pub(super) fn is_measured(&self, input: Input) -> bool {
        self.values[&input].origin == InputOrigin::Measured
    }

    /// Whether an input was neither measured nor set.
    pub(super) fn is_default(&self, input: Input) -> bool {
        let value = &self.values[&input];
        value.origin == InputOrigin::Assumed && value.note != SET_BY_USER
    }

    /// Charges the workload its share of the broker's requests, by the bytes that it writes. Call this after
    /// `measure_topics`.
    pub fn measure_store(&mut self, brokers: &[StoreUse]) {
        /// The requests of the broker's startup would dominate a shorter time.
        const UPTIME_MS_MIN: u64 = 60_000;
        let uptime_ms = brokers.iter().map(|used| used.uptime_ms).min().unwrap_or(0);
        if uptime_ms < UPTIME_MS_MIN || brokers.iter().all(|used| used.appended_bytes == 0) {
            return;
        }
        let per_second = |count: fn(&StoreUse) -> u64| -> f64 {
            brokers.iter().map(|used| count(used) as f64 * 1_000.0 / used.uptime_ms as f64).sum()
        };
        let share = (self[Input::WriteRate] / per_second(|used| used.appended_bytes)).min(1.0);
        let note = format!("share of the brokers' requests in {}", format_rounded(uptime_ms));
        self.measure(Input::PutsPerSecond, share * per_second(|used| used.puts), &note);
        self.measure(Input::GetsPerSecond, share * per_second(|used| used.gets), &note);
        self.measure(Input::WalPutsPerSecond, share * per_second(|used| used.wal_puts), &note);
    }

    /// Takes the workload's clients to be placed like all clients of the bundled brokers so far.
    pub fn measure_zones(&mut self, used: ZoneUse) {
        if used.unknown_zone_bytes >= used.total_bytes {
            return;
        }
        let note = format!("share of {} that the brokers counted", format_size(used.total_bytes));
        self.measure(Input::CrossZone, used.cross_zone_bytes as f64 / used.total_bytes as f64, &note);
        self.measure(Input::UnknownZone, used.unknown_zone_bytes as f64 / used.total_bytes as f64, &note);
    }

    /// Each bundled broker has its own write-ahead log, so the default request rates follow the number of
    /// brokers.
    fn assume_requests(&mut self) {
        let brokers = self[Input::TargetBrokers];
        let puts = if self[Input::WalPutsPerSecond] > 0.0 {
            PUTS_PER_S_MIN
        } else {
            (1_000.0 / self.wal.batching_delay_ms as f64).max(PUTS_PER_S_MIN)
        };
        for (input, _, _, default, note) in INPUTS {
            if matches!(input, Input::PutsPerSecond | Input::GetsPerSecond)
                && let Some(value) = self.values.get_mut(&input).filter(|value| value.note == note)
            {
                let per_broker = if input == Input::PutsPerSecond { puts } else { default };
                value.number = per_broker * brokers;
            }
        }
    }

    /// Applies one `NAME=VALUE` of the user's.
    pub fn set(&mut self, assignment: &str) -> Result<(), CostError> {
        let invalid =
            |why: String, fix: String| CostError { message: format!("--set {assignment}: {why}"), fix };
        let (name, text) = assignment.split_once('=').unwrap_or((assignment, ""));
        let Some((input, name, unit, ..)) = INPUTS.into_iter().find(|known| known.1 == name.trim()) else {
            let names = INPUTS.map(|known| known.1);
            let fix = near_miss(name, &names).map(|near| format!("did you mean {near}?"));
            return Err(invalid(
                "no such input".into(),
                fix.unwrap_or(format!("use one of: {}", names.join(", "))),
            ));
        };
        let text = text.trim();
        let number = match unit {
            Unit::Bytes => parse_bytes(text.trim_end_matches("/s")).ok().map(|bytes| bytes as f64),
            Unit::Seconds => parse_duration(text).ok().map(|ms| ms as f64 / 1_000.0),
            Unit::Number => text.parse().ok().filter(|number| (0.0..1e9).contains(number)),
            Unit::Count => text.parse().ok().filter(|number| (1.0..1e9).contains(number)),
            Unit::Share => text.parse().ok().filter(|number| (0.0..=1.0).contains(number)),
            Unit::Fraction => text.parse().ok().filter(|number| *number > 0.0 && *number <= 1.0),
        };
        let number =
            number.filter(|number| *number > 0.0 || !matches!(input, Input::Month | Input::Gigabyte));
        let expected = match unit {
            Unit::Bytes => "a whole number with a unit, such as 30MB",
            Unit::Seconds => "a whole number with a unit, such as 7d",
            Unit::Number => "a number of 0 or more",
            Unit::Count => "a number of 1 or more",
            Unit::Share => "a number from 0 to 1",
            Unit::Fraction => "a number above 0 and at most 1",
        };
        let number = number
            .ok_or_else(|| invalid("the value is not valid".into(), format!("set {name} to {expected}")))?;
        let shrinks_units = match input {
            Input::Month => number < 28.0 * DAY,
            Input::Gigabyte => number > self[input],
            _ => false,
        };
        if shrinks_units || (self.values[&input].origin == InputOrigin::Measured && number < self[input]) {
            self.lowered.push(name);
        }
        self.values.insert(input, Value { number, origin: InputOrigin::Assumed, note: SET_BY_USER.into() });
        self.assume_requests();
        Ok(())
    }

    /// Why an estimate from these inputs does not show that the workload fits a budget, and the fix.
    pub fn doubt(&self) -> Option<(String, String)> {
        match (self.measured_rate, self.lowered.first()) {
            (None, _) => Some((
                "the write rate was not measured".into(),
                "grant the service Describe on the cluster and on the topics, then run the command again".into(),
            )),
            (_, Some(name)) => {
                Some((format!("{name} was set so that it understates the measured cost"), format!("run the command without --set {name}")))
            }
            _ if self.values[&Input::Compacted].origin == InputOrigin::Assumed && self[Input::Compacted] == 0.0 => Some((
                "the topics' retention was not measured".into(),
                "grant the service DescribeConfigs on the topics, then run the command again".into(),
            )),
            _ if self[Input::WriteRate] == 0.0 => Some((
                "the topics did not grow during the scan".into(),
                "run the command while the producers write, or give the usual rate with --set write_rate=BYTES".into(),
            )),
            _ => None,
        }
    }

    pub(super) fn listed(&self) -> Vec<CostInput> {
        let listed = INPUTS.iter().filter(|(input, ..)| {
            !self.is_kafka_target
                || !matches!(
                    input,
                    Input::PutsPerSecond
                        | Input::GetsPerSecond
                        | Input::WalPutsPerSecond
                        | Input::CrossZone
                        | Input::UnknownZone
                )
        });
        let each = listed.map(|(input, name, unit, ..)| {
            let Value { number, origin, note } = &self.values[input];
            let value = match unit {
                // The definition of a unit must not be rounded.
                Unit::Bytes if *input == Input::Gigabyte => format_bytes(*number as u64),
                Unit::Seconds if *input == Input::Month => format_duration((number * 1_000.0) as u64),
                Unit::Bytes if *input == Input::WriteRate => format!("{}/s", format_size(*number as u64)),
                Unit::Bytes => format_size(*number as u64),
                Unit::Seconds => format_rounded((number * 1_000.0) as u64),
                Unit::Number | Unit::Count | Unit::Fraction | Unit::Share => {
                    ((number * 1_000.0).round() / 1_000.0).to_string()
                }
            };
            CostInput { name: (*name).into(), value, origin: *origin, note: note.clone() }
        });
        each.collect()
    }
}
