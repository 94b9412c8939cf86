//! Estimates a workload's monthly cost on today's cluster, on a tuned Kafka cluster and on the target.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::inputs::{BLOCKED_PUTS_PER_S, DEFAULT_PUTS_PER_S, SET_BY_USER};
use super::{CostInput, Input, InputOrigin, Inputs, Prices};
use crate::Side;
use crate::model::format_count;
use crate::readiness::{Check, Measurement, Shortfall};

/// Kafka's default `segment.bytes`: tiered storage uploads whole segments.
const TIERED_SEGMENT_BYTES: f64 = 1_073_741_824.0;
/// Parts of a multipart upload, and ranges that a replay reads, have about this size.
const REQUEST_BYTES: f64 = 8.0 * 1_048_576.0;
/// The indexes and the metadata that are uploaded with each segment.
const OBJECTS_PER_SEGMENT: f64 = 6.0;
/// The bundled broker's local disk, for its WAL and its data directory.
const BROKER_DISK_GB: f64 = 20.0;
/// Prices that are older get a warning.
const PRICES_AGE_MS_MAX: i64 = 366 * 86_400_000;

/// A part of the monthly cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CostItem {
    Compute,
    Disks,
    BetweenZones,
    ObjectStorage,
    Requests,
    Replays,
    Operations,
    Total,
}

impl CostItem {
    pub fn as_str(self) -> &'static str {
        match self {
            CostItem::Compute => "compute",
            CostItem::Disks => "disks",
            CostItem::BetweenZones => "traffic between zones",
            CostItem::ObjectStorage => "object storage",
            CostItem::Requests => "object requests",
            CostItem::Replays => "replays",
            CostItem::Operations => "operations",
            CostItem::Total => "total",
        }
    }
}

/// The monthly cost of one item, in hundredths of the currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostLine {
    /// The item.
    pub item: CostItem,
    /// On today's cluster.
    pub today_cents: u64,
    /// On a Kafka cluster with follower fetching and tiered storage.
    pub tuned_cents: u64,
    /// On the target.
    pub target_cents: u64,
}

/// What a workload costs per month.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CostEstimate {
    /// The currency of the price file.
    pub currency: String,
    /// The date and the source of the prices.
    pub prices: String,
    /// The items.
    pub lines: Vec<CostLine>,
    /// The items whose quantities were measured for the target. The others depend on an assumed input.
    #[serde(default)]
    pub measured_items: Vec<CostItem>,
    /// The sum of the items.
    pub total: CostLine,
    /// The one-time cost of the target and the linking service beside today's cluster, in hundredths of the
    /// currency.
    pub dual_run_cents: u64,
    /// Whether moving saves money, in sentences.
    pub conclusions: Vec<String>,
    /// Every input, marked as measured or assumed.
    pub inputs: Vec<CostInput>,
    /// What limits the estimate.
    pub warnings: Vec<String>,
}

/// An amount in whole units, as in `88,301`; a small amount keeps its hundredths.
pub fn format_amount(cents: u64) -> String {
    if cents < 1_000 {
        return format!("{}.{:02}", cents / 100, cents % 100);
    }
    let mut digits = (cents.saturating_add(50) / 100).to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// How a cluster is built.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Design {
    /// Replicated disks; consumers fetch from the leaders.
    Kafka,
    /// Follower fetching (KIP-392) and tiered storage (KIP-405).
    Tuned,
    /// Brokers on an object store.
    Bundled,
}

struct Model<'a> {
    inputs: &'a Inputs,
    prices: &'a Prices,
}

impl Model<'_> {
    fn monthly(&self, item: CostItem, design: Design, is_target: bool) -> f64 {
        let (inputs, prices) = (self.inputs, self.prices);
        let (rate, month, gb) = (inputs[Input::WriteRate], inputs[Input::Month], inputs[Input::Gigabyte]);
        let (replicas, share) = (inputs[Input::ReplicationFactor], inputs[Input::Share]);
        let stored = rate * inputs[Input::Retention] + inputs[Input::Compacted];
        // Tiered storage does not support compacted topics.
        let tiered = rate * inputs[Input::Retention];
        let local =
            rate * inputs[Input::Retention].min(inputs[Input::LocalRetention]) + inputs[Input::Compacted];
        let on_disks =
            |bytes: f64| bytes / gb * replicas / inputs[Input::DiskUtilization] * prices.disk_per_gb_month;
        let gets = |bytes: f64| bytes / REQUEST_BYTES / 1_000.0 * prices.get_per_1000;
        let cross_zone_share = match design {
            Design::Bundled => (inputs[Input::CrossZone]
                + inputs[Input::UnknownZone] * self.default_cross_zone_share())
            .min(1.0),
            Design::Kafka | Design::Tuned => self.default_cross_zone_share(),
        };
        match (item, design) {
            (CostItem::Compute, _) => {
                let brokers = inputs[if is_target { Input::TargetBrokers } else { Input::Brokers }];
                (brokers * share).max(self.instances_needed(design)) * month / 3_600.0
                    * prices.broker_per_hour
            }
            (CostItem::Disks, Design::Kafka) => on_disks(stored),
            (CostItem::Disks, Design::Tuned) => on_disks(local),
            (CostItem::Disks, Design::Bundled) => {
                BROKER_DISK_GB * inputs[Input::TargetBrokers] * share * prices.disk_per_gb_month
            }
            (CostItem::BetweenZones, _) => {
                let fan_out = if design == Design::Tuned { 0.0 } else { inputs[Input::FanOut] };
                let replication_is_free = design == Design::Bundled
                    || prices.replication_is_free
                    || inputs.free_replication.contains(&if is_target { Side::Target } else { Side::Source })
                    || cross_zone_share == 0.0;
                let replication = if replication_is_free { 0.0 } else { replicas - 1.0 };
                rate * (cross_zone_share * (1.0 + fan_out) + replication) * month / gb
                    * prices.between_zones_per_gb
            }
            (CostItem::ObjectStorage | CostItem::Requests, Design::Kafka) => 0.0,
            (CostItem::ObjectStorage, Design::Tuned) => tiered / gb * prices.object_per_gb_month,
            (CostItem::ObjectStorage, Design::Bundled) => stored / gb * prices.object_per_gb_month,
            (CostItem::Requests, Design::Tuned) => {
                let puts = rate * month * (1.0 / REQUEST_BYTES + OBJECTS_PER_SEGMENT / TIERED_SEGMENT_BYTES);
                puts / 1_000.0 * prices.put_per_1000
            }
            (CostItem::Requests, Design::Bundled) => {
                // Only a separate WAL store has these puts. It receives one of the uploads of each byte.
                let wal_puts = inputs[Input::WalPutsPerSecond];
                let wal_store_uploads = if wal_puts > 0.0 { 1.0 } else { 0.0 };
                let by_volume = if inputs.is_default(Input::PutsPerSecond) {
                    (self.uploads() - wal_store_uploads).max(1.0) * rate / REQUEST_BYTES
                } else {
                    0.0
                };
                let cost_per_1000_seconds = inputs[Input::PutsPerSecond].max(by_volume) * prices.put_per_1000
                    + inputs[Input::GetsPerSecond] * prices.get_per_1000
                    + wal_puts * prices.wal_put_per_1000.unwrap_or(prices.put_per_1000);
                cost_per_1000_seconds * month / 1_000.0
                    + wal_store_uploads * rate * month / gb * prices.wal_upload_per_gb
            }
            (CostItem::Replays, _) => {
                let traffic = stored * cross_zone_share / gb * prices.between_zones_per_gb;
                inputs[Input::Replays]
                    * match design {
                        Design::Kafka => traffic,
                        Design::Tuned => gets(tiered),
                        Design::Bundled => traffic + gets(stored),
                    }
            }
            (CostItem::Operations, _) => {
                let hours =
                    inputs[if is_target { Input::TargetOperationsHours } else { Input::OperationsHours }];
                hours * self.share_of_operations() * prices.engineer_per_hour
            }
            (CostItem::Total, _) => ITEMS.iter().map(|item| self.monthly(*item, design, is_target)).sum(),
        }
    }

    /// A small family can have all the traffic of an idle cluster. It does not cause that cluster's upkeep,
    /// so it is charged at most the part of the brokers' bandwidth that it uses.
    fn share_of_operations(&self) -> f64 {
        let (inputs, share) = (self.inputs, self.inputs[Input::Share]);
        if !inputs.is_family || !inputs.is_measured(Input::Share) {
            return share;
        }
        share.min(self.instances_needed(Design::Kafka) / inputs[Input::Brokers])
    }

    /// Whether the quantity that the target is charged for was measured. Prices are never measured.
    fn is_measured(&self, item: CostItem) -> bool {
        let inputs: &[Input] = match (item, self.target()) {
            (CostItem::Compute, _) | (CostItem::Disks, Design::Bundled) => {
                &[Input::TargetBrokers, Input::Share]
            }
            (CostItem::Disks | CostItem::ObjectStorage, _) => &[Input::WriteRate, Input::Retention],
            (CostItem::BetweenZones, _) => &[Input::WriteRate, Input::FanOut, Input::CrossZone],
            (CostItem::Requests, Design::Bundled) => &[Input::PutsPerSecond, Input::GetsPerSecond],
            (CostItem::Requests, _) => &[Input::WriteRate],
            (CostItem::Replays | CostItem::Operations | CostItem::Total, _) => return false,
        };
        inputs.iter().all(|input| self.inputs.is_measured(*input))
    }

    /// How often the bundled broker uploads each byte: in a segment, and before that in the object WAL.
    fn uploads(&self) -> f64 {
        if self.inputs.has_disk_wal { 1.0 } else { 2.0 }
    }

    /// The instances whose network carries the outbound traffic: to consumers, to followers and to the object
    /// store.
    fn instances_needed(&self, design: Design) -> f64 {
        let inputs = self.inputs;
        let copies = match design {
            Design::Kafka => inputs[Input::ReplicationFactor] - 1.0,
            Design::Tuned => inputs[Input::ReplicationFactor],
            Design::Bundled => self.uploads(),
        };
        inputs[Input::WriteRate] * (inputs[Input::FanOut] + copies)
            / (f64::from(self.prices.broker_mb_per_second.get()) * 1e6)
    }

    /// The share of a client's traffic that crosses a zone, if the client ignores zones.
    fn default_cross_zone_share(&self) -> f64 {
        1.0 - 1.0 / self.inputs[Input::Zones]
    }

    fn target(&self) -> Design {
        if self.inputs.is_kafka_target { Design::Kafka } else { Design::Bundled }
    }

    fn line(&self, item: CostItem) -> CostLine {
        CostLine {
            item,
            today_cents: cents(self.monthly(item, Design::Kafka, false)),
            tuned_cents: cents(self.monthly(item, Design::Tuned, false)),
            target_cents: cents(self.monthly(item, self.target(), true)),
        }
    }

    /// The target, and a linking service that reads each byte from the source twice: to mirror it, and to
    /// compare it. The stored records are read likewise. The service is taken to run in the target's zone.
    fn dual_run(&self) -> f64 {
        let (inputs, prices) = (self.inputs, self.prices);
        let (rate, seconds) = (inputs[Input::WriteRate], inputs[Input::DualRun]);
        let read = 2.0 * (rate * (seconds + inputs[Input::Retention]) + inputs[Input::Compacted]);
        let traffic =
            read * self.default_cross_zone_share() / inputs[Input::Gigabyte] * prices.between_zones_per_gb;
        let service = inputs[Input::Share] * seconds / 3_600.0 * prices.broker_per_hour;
        self.monthly(CostItem::Total, self.target(), true) * seconds / inputs[Input::Month]
            + traffic
            + service
    }
}

const ITEMS: [CostItem; 7] = [
    CostItem::Compute,
    CostItem::Disks,
    CostItem::BetweenZones,
    CostItem::ObjectStorage,
    CostItem::Requests,
    CostItem::Replays,
    CostItem::Operations,
];

fn cents(amount: f64) -> u64 {
    (amount * 100.0).round() as u64
}

/// Prices the workload. `now_ms` dates the prices.
pub fn estimate(inputs: &Inputs, prices: &Prices, now_ms: i64) -> CostEstimate {
    let model = Model { inputs, prices };
    let (total, dual_run_cents) = (model.line(CostItem::Total), cents(model.dual_run()));
    let mut warnings = Vec::new();
    if prices.collected_ms().is_some_and(|collected_ms| now_ms - collected_ms > PRICES_AGE_MS_MAX) {
        warnings.push(format!("the prices are of {}; pass current ones with --prices", prices.date));
    }
    if model.target() == Design::Bundled && inputs[Input::TargetBrokers] < 2.0 {
        warnings.push(
            "a single broker is unavailable while it restarts; price a cluster with --set target_brokers=3"
                .into(),
        );
    }
    let needed = model.instances_needed(model.target());
    if needed > inputs[Input::TargetBrokers] {
        warnings.push(format!(
            "the target's traffic needs {needed:.1} instances of {} MB/s, which are priced",
            prices.broker_mb_per_second
        ));
    }
    let mut conclusions = conclusions(total, dual_run_cents, &prices.currency);
    if inputs.has_default_wal() {
        conclusions.push(default_wal_price(prices));
    }
    CostEstimate {
        currency: prices.currency.clone(),
        prices: format!("{}, {}", prices.date, prices.source),
        lines: ITEMS.map(|item| model.line(item)).into(),
        measured_items: ITEMS.into_iter().filter(|item| model.is_measured(*item)).collect(),
        total,
        dual_run_cents,
        conclusions,
        inputs: inputs.listed(),
        warnings,
    }
}

/// One line with the price of the object WAL's default while clients write, and with the cheaper option.
pub fn default_wal_price(prices: &Prices) -> String {
    let month = Inputs::default()[Input::Month];
    let [steady, blocked] = [DEFAULT_PUTS_PER_S, BLOCKED_PUTS_PER_S]
        .map(|puts_per_s| format_amount(cents(puts_per_s * month / 1_000.0 * prices.put_per_1000)));
    format!(
        "WAL puts on S3: {steady}-{blocked} {} a month per busy broker; cheaper: storage.wal_dollars_per_month_max: 60",
        prices.currency
    )
}

fn conclusions(total: CostLine, dual_run_cents: u64, currency: &str) -> Vec<String> {
    let CostLine { today_cents, tuned_cents, target_cents, .. } = total;
    let monthly = |cents: u64| format!("{} {currency} a month", format_amount(cents));
    let moving = match today_cents.checked_sub(target_cents) {
        None => format!("moving costs more: {} above today's cluster", monthly(target_cents - today_cents)),
        Some(0) => "moving saves nothing".to_owned(),
        Some(saved) => {
            let months = dual_run_cents as f64 / saved as f64;
            format!("moving saves {}, which repays the dual run in {months:.1} months", monthly(saved))
        }
    };
    let tuning = match target_cents.checked_sub(tuned_cents) {
        Some(more) => format!("a tuned Kafka cluster would cost {} less than the target", monthly(more)),
        None => format!(
            "the target costs {} less than a tuned Kafka cluster",
            monthly(tuned_cents - target_cents)
        ),
    };
    vec![moving, tuning]
}

impl CostEstimate {
    /// The items that were measured, or those that are assumed.
    pub fn lines_of(&self, origin: InputOrigin) -> impl Iterator<Item = &CostLine> {
        let is_measured = origin == InputOrigin::Measured;
        self.lines.iter().filter(move |line| self.measured_items.contains(&line.item) == is_measured)
    }

    /// The sum of [`CostEstimate::lines_of`].
    pub fn subtotal(&self, origin: InputOrigin) -> CostLine {
        let sum = |cents_of: fn(&CostLine) -> u64| self.lines_of(origin).map(cents_of).sum::<u64>();
        CostLine {
            item: CostItem::Total,
            today_cents: sum(|line| line.today_cents),
            tuned_cents: sum(|line| line.tuned_cents),
            target_cents: sum(|line| line.target_cents),
        }
    }

    /// For the evidence: today's cluster as the source, and the target. `doubt` is the reason and the fix
    /// from [`Inputs::doubt`].
    pub fn measurements(&self, doubt: Option<(String, String)>) -> [Measurement; 2] {
        let replaced = match self.inputs.iter().filter(|input| input.note == SET_BY_USER).count() {
            0 => String::new(),
            count => format!(" ({} {SET_BY_USER})", format_count(count, "input")),
        };
        let of = |side, cents_of: fn(&CostLine) -> u64| {
            let total = cents_of(&self.total);
            let [measured, assumed] =
                [InputOrigin::Measured, InputOrigin::Assumed].map(|origin| cents_of(&self.subtotal(origin)));
            let observed = format!(
                "{} {} a month, {} of it assumed{replaced}",
                format_amount(total),
                self.currency,
                format_amount(assumed)
            );
            let mut measurement = Measurement::new(Check::Cost, Some(side), observed)
                .with_value(total)
                .with_figures([("measured_cents", measured), ("assumed_cents", assumed)]);
            let named = |line: &CostLine| format!("{}_cents", line.item.as_str().replace(' ', "_"));
            measurement.figures.extend(self.lines.iter().map(|line| (named(line), cents_of(line))));
            measurement.lacking(doubt.clone().map(|(reason, fix)| Shortfall::unknown(reason, fix)))
        };
        let inputs = self.inputs.iter().map(|CostInput { name, value, origin, note }| {
            if note == SET_BY_USER {
                return format!("{name} {value} ({note})");
            }
            format!(
                "{name} {value} ({})",
                if *origin == InputOrigin::Measured { "measured" } else { "assumed" }
            )
        });
        let target = of(Side::Target, |line| line.target_cents)
            .with_figures([
                ("tuned_kafka_cents", self.total.tuned_cents),
                ("dual_run_cents", self.dual_run_cents),
            ])
            .with_details(self.conclusions.iter().chain(&self.warnings).cloned())
            .with_details([
                format!("prices: {}", self.prices),
                format!("inputs: {}", inputs.collect::<Vec<_>>().join(", ")),
            ]);
        [of(Side::Source, |line| line.today_cents), target]
    }
}
