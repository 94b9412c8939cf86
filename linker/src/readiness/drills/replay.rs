//! The replay drill: reads as a rebuild would, and projects the time to the topics' full retention. That
//! measures the broker. Each group's rebuild is predicted from its capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, dry};
use towpath_plans::Side;
use towpath_plans::model::{format_count, format_rounded, format_size};
use towpath_plans::readiness::{Check, Demand, Measurement, REPLAY_MS, Shortfall};
use towpath_wire::batch::Batch;
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{Client, TopicPartition};

use super::Drill;
use super::groups::sum_for;
use crate::readiness::governance::{TopicRetention, retention_figures, retention_of};
use crate::readiness::reading::{
    READERS, REQUEST_TIMEOUT, RangeReader, Ranges, Throttle, length, stored, write_rates,
};
use crate::readiness::store::counters;

const DURATION: Duration = Duration::from_millis(REPLAY_MS);
/// The write rate of the last hour is projected to the retention.
const RATE_WINDOW_MS: i64 = 3_600_000;
/// Connecting dominates the time of a smaller read, so it shows only the time for about as many bytes.
const PROJECTED_BYTES_MIN: u64 = 16_000_000;
const SMALL_READ_FACTOR_MAX: u64 = 2;
/// A shorter read comes from caches, and ends before a quota applies.
const SUSTAINED_MS_MIN: u64 = 5_000;
const SHORT_READ_FACTOR_MAX: u64 = 20;

/// What a read can show about the time for the full retention.
#[derive(Debug, PartialEq, Eq)]
enum Basis {
    Enough,
    /// The projection may be too good, so it can only fail.
    TooShort,
    TooSmall,
}

impl Basis {
    fn of(read_bytes: u64, took_ms: u64, full_bytes: u64) -> Basis {
        if full_bytes <= read_bytes.saturating_mul(SMALL_READ_FACTOR_MAX) {
            Basis::Enough
        } else if read_bytes < PROJECTED_BYTES_MIN {
            Basis::TooSmall
        } else if took_ms < SUSTAINED_MS_MIN && full_bytes > read_bytes.saturating_mul(SHORT_READ_FACTOR_MAX)
        {
            Basis::TooShort
        } else {
            Basis::Enough
        }
    }
}

/// The result of one side.
struct Replayed {
    side: Side,
    measurement: Measurement,
    /// The records of each topic when its retention is full; empty if nothing was read.
    full_records: BTreeMap<String, f64>,
}

/// What was read of one topic.
#[derive(Clone, Copy, Default)]
struct Read {
    bytes: u64,
    offsets: u64,
    /// Fewer than the offsets after compaction.
    records: u64,
}

impl Drill {
    pub async fn replay(&self) -> Result<CommandResult, LinkerError> {
        let family = &self.family;
        let both =
            if family.running().is_some() { vec![Side::Source, Side::Target] } else { vec![Side::Target] };
        let (sides, mut would, mut replayed) =
            (self.options.side.map_or(both, |side| vec![side]), Vec::new(), Vec::new());
        for side in sides {
            let measured = family.interruptible(&self.operation, async {
                let client = family.connect(side, "drill", REQUEST_TIMEOUT).await?.client;
                let stored = stored(&client, side, &family.partitions(&client, side).await?).await?;
                let ranges = self.ranges(&client, side, &stored).await?;
                let offsets = format_count(ranges.values().map(length).sum::<u64>(), "offset");
                would.push(format!("{offsets} on {}", family.cluster_name(side)));
                if self.request.dry_run {
                    return Ok(None);
                }
                self.operation.step(None, format!("reading {offsets} on {}", family.cluster_name(side)));
                Box::pin(self.replay_side(&client, side, &stored, ranges)).await.map(Some)
            });
            replayed.extend(measured.await?);
        }
        if self.request.dry_run {
            let (rate, limit) =
                (format_size(self.bytes_per_s()), format_rounded(self.duration(DURATION).as_millis() as u64));
            let what = would.join(" and ");
            return Ok(dry(
                &self.operation,
                &format!("would read {what}, at up to {rate}/s and for at most {limit} per side"),
            ));
        }
        let rebuilds = match replayed.last() {
            Some(last) => {
                family.interruptible(&self.operation, async { Ok(self.rebuilds(last).await) }).await?
            }
            None => Vec::new(),
        };
        let measurements = replayed.into_iter().map(|one| one.measurement).chain(rebuilds).collect();
        family.conclude(&self.request, measurements, None).await
    }

    /// The groups' offsets may be on the other side, whose failure must not discard the broker's result.
    async fn rebuilds(&self, replayed: &Replayed) -> Vec<Measurement> {
        let fan_out = self.fan_out().await;
        let each = self.groups_with_budget().into_iter().map(|group| match &fan_out {
            Ok(fan_out) => {
                let records = sum_for(&group.name, fan_out, &replayed.full_records) as u64;
                self.predict(&group.name, replayed.side, Demand::Rebuild { records })
            }
            Err(error) => {
                Measurement::unobserved(Check::Replay, Some(replayed.side), error.message_and_fix())
                    .about(&group.name)
            }
        });
        each.collect()
    }

    async fn ranges(&self, client: &Client, side: Side, stored: &Ranges) -> Result<Ranges, LinkerError> {
        let Some(range_ms) = self.options.range_ms else { return Ok(stored.clone()) };
        let since = OffsetSpec::At(self.family.env().now_ms().saturating_sub_unsigned(range_ms).max(0));
        let starts = offsets(client, side, &Vec::from_iter(stored.keys().cloned()), since).await?;
        let found = starts.into_iter().filter(|(_, start)| *start >= 0);
        Ok(found.filter_map(|(id, start)| Some((id.clone(), start..stored.get(&id)?.end))).collect())
    }

    async fn replay_side(
        &self,
        client: &Client,
        side: Side,
        stored: &Ranges,
        ranges: Ranges,
    ) -> Result<Replayed, LinkerError> {
        let (family, env) = (&self.family, self.family.env());
        let topics = BTreeSet::from_iter(stored.keys().map(|id| id.topic.clone()));
        let limits = retention_of(client, side, &Vec::from_iter(topics)).await?;
        let retained = retained_offsets(client, side, stored, &limits).await?;
        let (requests_before, began_ms) = (counters(client, side).await, env.now_ms());
        let by_topic: Arc<Mutex<BTreeMap<String, Read>>> = Arc::default();
        let (counted, next) = (by_topic.clone(), Mutex::new(BTreeMap::new()));
        // Offsets that compaction has removed count too, because the projection is by offsets.
        let visit = Arc::new(move |id: &TopicPartition, batch: Batch| {
            let from = next.lock().insert(id.clone(), batch.next_offset()).unwrap_or(batch.base_offset());
            let mut counted = counted.lock();
            let read: &mut Read = counted.entry(id.topic.clone()).or_default();
            read.bytes += batch.size_bytes() as u64;
            read.records += batch.record_count() as u64;
            read.offsets += length(&(from..batch.next_offset()));
        });
        let stored_offsets: u64 = stored.values().map(length).sum();
        let range_percent = 100 * ranges.values().map(length).sum::<u64>() / stored_offsets.max(1);
        let omits_most = range_percent < 50;
        let throttle = Throttle::new(env, self.bytes_per_s());
        let reader = RangeReader { family, side, throttle: &throttle, operation: &self.operation, visit };
        let is_complete = tokio::time::timeout(self.duration(DURATION), reader.read(ranges))
            .await
            .ok()
            .transpose()?
            .is_some();
        let (took_ms, by_topic) = (throttle.elapsed().as_millis().max(1) as u64, by_topic.lock().clone());
        let all = by_topic.values().fold(Read::default(), |all, one| Read {
            bytes: all.bytes + one.bytes,
            offsets: all.offsets + one.offsets,
            records: all.records + one.records,
        });
        if all.offsets == 0 {
            let why = (
                "no record was read".to_owned(),
                "run the drill when the topics have records, or with a longer --since".to_owned(),
            );
            let measurement = Measurement::unobserved(Check::Replay, Some(side), why);
            return Ok(Replayed { side, measurement, full_records: BTreeMap::new() });
        }
        let (mut retained_bytes, mut full_records) = (0.0, BTreeMap::new());
        for (topic, retained) in &retained {
            let read = by_topic.get(topic).filter(|read| read.offsets > 0).unwrap_or(&all);
            let bytes = retained.bytes(read.bytes as f64 / read.offsets as f64);
            retained_bytes += bytes;
            full_records.insert(topic.clone(), bytes * read.records as f64 / read.bytes as f64);
        }
        let full_bytes = (retained_bytes as u64).max(all.bytes);
        let projected_ms = (full_bytes as f64 / all.bytes as f64 * took_ms as f64) as u64;
        let bytes_per_s = all.bytes.saturating_mul(1_000) / took_ms;
        let part = if is_complete { "the range" } else { "part of the range" };
        let is_capped = throttle.has_limited();
        let kind = if is_capped { " at capped rate" } else { ", projected" };
        let mut measurement = Measurement::new(
            Check::Replay,
            Some(side),
            format!("broker only: {}{kind}", format_rounded(projected_ms)),
        )
        .with_figures([
            ("read_bytes", all.bytes),
            ("read_offsets", all.offsets),
            ("took_ms", took_ms),
            ("retention_bytes", full_bytes),
            ("range_percent", range_percent),
        ])
        .with_figures(retention_figures(&limits))
        .with_figures((!is_complete).then(|| ("cut_off_ms", self.duration(DURATION).as_millis() as u64)))
        .with_details([
            format!(
                "{READERS} consumers read {part}: {} in {} ({}/s)",
                format_size(all.bytes),
                format_rounded(took_ms),
                format_size(bytes_per_s)
            ),
            format!(
                "the full retention has about {} at the write rate of the last hour",
                format_size(full_bytes)
            ),
        ]);
        if is_capped {
            let sentence = format!(
                "the drill's limit of {}/s capped the rate; raise --rate to measure the cluster",
                format_size(self.bytes_per_s())
            );
            measurement = measurement
                .with_figures([("capped_at_bytes_per_s", self.bytes_per_s())])
                .with_details([sentence]);
            measurement.is_upper_bound = true;
        }
        let reason = "the range omits most stored records, and older ones may be slower than cached ones";
        measurement = measurement
            .lacking(omits_most.then(|| Shortfall::unknown(reason, "run the drill without --since")));
        let basis = Basis::of(all.bytes, took_ms, full_bytes);
        if basis != Basis::TooSmall {
            measurement = measurement.with_value(projected_ms);
        }
        if basis != Basis::Enough {
            let reason = format!(
                "a read of {} in {} is too little to project to {}",
                format_size(all.bytes),
                format_rounded(took_ms),
                format_size(full_bytes)
            );
            let needed = (full_bytes / SHORT_READ_FACTOR_MAX).max(PROJECTED_BYTES_MIN);
            let fix = format!(
                "run the drill again when the topics store more, and let it read all; {} is enough",
                format_size(needed.min(full_bytes / SMALL_READ_FACTOR_MAX))
            );
            measurement = measurement.lacking(Shortfall::unknown(reason, fix));
        }
        if let (Some(before), Some(after)) = (requests_before, counters(client, side).await)
            && let Some(gets) = after.gets_since(&before)
        {
            let sentence = format!(
                "the store received {} meanwhile, for all clients",
                format_count(gets, "read request")
            );
            measurement = measurement.with_figures([("store_gets", gets)]).with_details([sentence]);
        }
        Ok(Replayed { side, measurement: self.with_live_effect(measurement, began_ms), full_records })
    }
}

/// What a topic stores now, and what it will store when its retention is full.
#[derive(Default)]
struct Retained {
    offsets: f64,
    offsets_by_time: f64,
    bytes_max: Option<f64>,
}

impl Retained {
    fn bytes(&self, bytes_per_offset: f64) -> f64 {
        let by_time = self.offsets_by_time * bytes_per_offset;
        by_time.min(self.bytes_max.unwrap_or(by_time)).max(self.offsets * bytes_per_offset)
    }
}

async fn retained_offsets(
    client: &Client,
    side: Side,
    stored: &Ranges,
    limits: &BTreeMap<String, TopicRetention>,
) -> Result<BTreeMap<String, Retained>, LinkerError> {
    let mut retained: BTreeMap<String, Retained> =
        stored.keys().map(|id| (id.topic.clone(), Retained::default())).collect();
    for (id, per_s) in write_rates(client, side, stored, RATE_WINDOW_MS).await? {
        let (Some(topic), Some(limit), Some(range)) =
            (retained.get_mut(&id.topic), limits.get(&id.topic), stored.get(&id))
        else {
            continue;
        };
        topic.offsets += length(range) as f64;
        topic.offsets_by_time += match limit.ms {
            // A compacted topic grows with its keys, not with time.
            _ if limit.is_compacted || per_s == 0.0 => 0.0,
            Some(ms) => per_s * ms as f64 / 1_000.0,
            None => limit.bytes.map_or(0.0, |_| f64::INFINITY),
        };
        topic.bytes_max = limit.bytes.map(|bytes| topic.bytes_max.unwrap_or(0.0) + bytes as f64);
    }
    Ok(retained)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_read_is_no_basis_for_a_long_retention() {
        const MB: u64 = 1_000_000;
        assert_eq!(Basis::of(2 * MB, 57, 3_300 * MB), Basis::TooSmall);
        assert_eq!(Basis::of(20 * MB, 57, 3_300 * MB), Basis::TooShort);
        assert_eq!(Basis::of(200 * MB, 570, 3_300 * MB), Basis::Enough);
        assert_eq!(Basis::of(2_000 * MB, 6_000, 900_000 * MB), Basis::Enough);
        assert_eq!(Basis::of(MB, 5, MB), Basis::Enough);
    }
}
