//! The burst drill: samples the family's traffic, and plays it at a multiple of its rate into a scratch
//! topic, which has one partition for each active partition of the family. That measures the broker. Each
//! group's freshness in the same burst is predicted from its capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_acl::Operation::{Create, Delete, Read, Write};
use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, dry};
use towpath_plans::Side;
use towpath_plans::gates::{SCRATCH_PREFIX, readiness_rights};
use towpath_plans::model::{format_count, format_rounded, format_size};
use towpath_plans::readiness::{BURST_FACTOR, BURST_MS, Check, Demand, Measurement, Shortfall};
use towpath_wire::batch::{Codec, split};
use towpath_wire::client::admin::{
    NewTopic, OPERATIONS_NOT_REPORTED, OffsetSpec, create_topic, describe_topic_configs, read_batches,
    topic_operations,
};
use towpath_wire::client::{Client, TopicPartition};

use super::Drill;
use super::burst_load::{Lane, Load, LoadResult};
use super::groups::{FanOut, sum_for};
use super::leftovers::ScratchTopic;
use crate::link::access::permissions::principal;
use crate::readiness::reading::{REQUEST_TIMEOUT, length, records_of, stored, write_rates};

const DURATION: Duration = Duration::from_millis(BURST_MS);
/// The family's rate is the higher of two: by the timestamps of this window, and by the growth during
/// `GROWTH_SAMPLE`.
const RATE_WINDOW_MS: i64 = 300_000;
const GROWTH_SAMPLE: Duration = Duration::from_secs(2);
/// The busiest partitions carry the rate of all.
const LANES_MAX: usize = 128;
const READERS_MAX: usize = 16;
const SAMPLED_RECORDS_MAX: usize = 2_000;
const SAMPLED_BYTES_MAX: usize = 512 << 10;
/// Removes the records of a scratch topic that could not be deleted.
const SCRATCH_RETENTION_MS: &str = "600000";

/// The family's traffic at the burst's rate.
struct Traffic {
    lanes: Vec<Lane>,
    /// By topic.
    records_per_s: BTreeMap<String, f64>,
    fan_out: FanOut,
}

impl Drill {
    pub async fn burst(&self) -> Result<CommandResult, LinkerError> {
        let (family, side) = (&self.family, self.options.side.unwrap_or(Side::Target));
        let held_groups = self.held_groups()?;
        let name = format!("{SCRATCH_PREFIX}{}", &family.env().uuid().simple().to_string()[..12]);
        let scratch = ScratchTopic {
            family: family.name().into(),
            cluster: family.cluster_name(side).into(),
            side,
            name,
        };
        let prepared = family.interruptible(&self.operation, async {
            let cluster = family.connect(side, "drill", REQUEST_TIMEOUT).await?;
            self.check_scratch(&cluster, &scratch).await?;
            Ok((Box::pin(self.sample_traffic(&cluster.client, side)).await?, cluster.client))
        });
        let (Traffic { lanes, records_per_s, fan_out }, client) = prepared.await?;
        let (factor, duration) = (self.options.factor.unwrap_or(BURST_FACTOR), self.duration(DURATION));
        let load = Load { family, side, topic: &scratch.name, lanes, duration, operation: &self.operation };
        let (bytes_per_s, readers) = (load.bytes_per_s(), load.readers());
        let what = format!(
            "{}/s ({factor} times the family's rate) for {} to {} of a scratch topic on {}, with {}",
            format_size(bytes_per_s),
            format_rounded(duration.as_millis() as u64),
            format_count(load.lanes.len(), "partition"),
            scratch.cluster,
            format_count(readers, "consumer"),
        );
        if bytes_per_s > self.bytes_per_s() {
            let problem = format!(
                "the drill would write {what}, but its rate limit is {}/s",
                format_size(self.bytes_per_s())
            );
            return Err(LinkerError::refused(problem, "raise the limit with --rate, or lower --factor"));
        }
        if self.request.dry_run {
            let mut would = format!("would write {what}");
            for group in held_groups {
                let hold = Box::pin(self.describe_hold(&group.name)).await;
                would.push_str(&format!("; {hold}"));
            }
            return Ok(dry(&self.operation, &would));
        }
        self.operation.step(None, format!("writing {what}"));
        let began_ms = family.env().now_ms();
        let result = self.run_in_scratch(&client, &scratch, &load).await?;
        let p99_ms = result.latency.map_or(0, |latency| latency.p99_ms);
        let unread = (result.unread > 0).then(|| {
            let reason = format!(
                "{} had not arrived {} after the burst",
                format_count(result.unread, "record"),
                format_rounded(result.recovery_ms)
            );
            Shortfall::fail(reason, "add capacity to the cluster")
        });
        let measurement = Measurement::new(
            Check::Burst,
            Some(side),
            format!("broker only: p99 {} at {factor}x", format_rounded(p99_ms)),
        )
        .with_value(p99_ms)
        .with_figures([
            ("factor", factor.into()),
            ("duration_ms", duration.as_millis() as u64),
            ("bytes_per_s", bytes_per_s),
            ("consumers", readers as u64),
            ("records", result.records),
            ("p50_ms", result.latency.map_or(0, |latency| latency.p50_ms)),
            ("recovery_ms", result.recovery_ms),
        ])
        .with_details([
            format!("wrote {what}"),
            format!("the consumers had caught up {} after the burst", format_rounded(result.recovery_ms)),
        ])
        .lacking(unread);
        // Before the holds, whose delay is not an effect of the load.
        let of_broker = self.with_live_effect(measurement, began_ms);
        let mut demands = Vec::new();
        for group in self.groups_with_budget() {
            let demand = Demand::Burst {
                records_per_min: (60.0 * sum_for(&group.name, &fan_out, &records_per_s)).ceil() as u64,
                factor: factor.into(),
                duration_ms: duration.as_millis() as u64,
                unqueued_ms: p99_ms.max(self.usual_freshness_ms(group)),
            };
            demands.push((group.name.as_str(), demand));
        }
        let mut failed_holds = BTreeMap::new();
        for group in held_groups {
            if let Err(error) = Box::pin(self.measure_by_hold(group)).await {
                // An abort ends the drill. After any other error, the remaining groups are still measured.
                family.interruptible(&self.operation, async { Ok(()) }).await?;
                self.operation
                    .step(Some(&group.name), format!("no capacity was measured: {}", error.one_line()));
                failed_holds.insert(group.name.as_str(), error.message_and_fix());
            }
        }
        // Scripts read the broker's result as the first measurement.
        let mut measurements = vec![of_broker];
        let can_measure_capacity = family.plan.measures_freshness() || self.options.hold_ms.is_some();
        for (group, demand) in demands {
            let mut prediction = self.predict(group, side, demand);
            // The domain of such a plan is unknown in any case, and the result says that it covers only the broker.
            if prediction.value.is_none() && !can_measure_capacity {
                continue;
            }
            if let Some((cause, fix)) = failed_holds.remove(group) {
                let reason = format!("the hold has measured no capacity: {cause}");
                if prediction.value.is_none() {
                    prediction.shortfall = Some(Shortfall::unknown(reason, fix));
                } else {
                    prediction.details.push(reason);
                }
            }
            measurements.push(prediction);
        }
        family.conclude(&self.request, measurements, None).await
    }

    /// No link may mirror the scratch topic, and the service must be able to delete it.
    async fn check_scratch(&self, cluster: &Cluster, scratch: &ScratchTopic) -> Result<(), LinkerError> {
        let linked = self.family.families.running();
        if let Some(running) = linked
            .iter()
            .find(|running| running.link.source.id == cluster.id && running.link.plan.mirrors(&scratch.name))
        {
            let problem =
                format!("family {} would mirror the scratch topic {}", running.link.family(), scratch.name);
            return Err(LinkerError::refused(
                problem,
                "run the drill on the target, or narrow that plan's topic pattern",
            ));
        }
        let allowed = topic_operations(&cluster.client, [scratch.name.clone()]).await;
        let allowed = allowed.map_err(LinkerError::cluster(scratch.side, "check permissions"))?;
        let allowed = allowed.get(&scratch.name).map_or(OPERATIONS_NOT_REPORTED, |topic| topic.allowed);
        if allowed == OPERATIONS_NOT_REPORTED
            || [Create, Delete, Read, Write].iter().all(|operation| allowed & operation.bit() != 0)
        {
            return Ok(());
        }
        Err(denied(cluster.config.bootstrap.join(","), &principal(&cluster.config), scratch))
    }

    async fn run_in_scratch(
        &self,
        client: &Client,
        scratch: &ScratchTopic,
        load: &Load<'_>,
    ) -> Result<LoadResult, LinkerError> {
        let (family, topics) = (&self.family, &self.family.leftovers);
        let topic = self
            .like_family(client, scratch, load.lanes.len() as i32)
            .await?
            .with_config("retention.ms", SCRATCH_RETENTION_MS)
            .with_config("cleanup.policy", "delete")
            .with_config("max.message.bytes", load.batch_bytes_max().max(1 << 20).to_string());
        topics.note(scratch).await?;
        // Not interruptible: the topic must not appear after its deletion.
        let result = match create_topic(client, topic)
            .await
            .map_err(LinkerError::cluster(scratch.side, "create the scratch topic"))
        {
            Ok(()) => family.interruptible(&self.operation, load.run(client)).await,
            Err(error) if error.is_missing_right() => {
                topics.forget(scratch)?;
                return Err(denied(
                    client.config().bootstrap.join(","),
                    &principal(client.config()),
                    scratch,
                ));
            }
            Err(error) => Err(error),
        };
        self.operation.step(
            None,
            match topics.delete(scratch, &family.config, family.env()).await {
                Ok(()) => format!("deleted the scratch topic {}", scratch.name),
                Err(error) => {
                    format!("the service keeps trying to delete the scratch topic: {}", error.one_line())
                }
            },
        );
        result
    }

    /// A topic with the replication of the family's most replicated topic: the cluster's default may be a
    /// single replica.
    async fn like_family(
        &self,
        client: &Client,
        scratch: &ScratchTopic,
        partitions: i32,
    ) -> Result<NewTopic, LinkerError> {
        const MIN_IN_SYNC: &str = "min.insync.replicas";
        let (topics, mut new) = (
            self.family.topics(client, scratch.side).await?.topics,
            NewTopic::new(&scratch.name, partitions),
        );
        let replicas =
            topics.iter().filter_map(|(name, topic)| Some((topic.partitions.first()?.replicas.len(), name)));
        if let Some((replicas @ 2.., name)) = replicas.max() {
            let configs = describe_topic_configs(client, &[name])
                .await
                .map_err(LinkerError::cluster(scratch.side, "describe topic configs"))?;
            let minimum =
                configs.into_values().flatten().find_map(|mut configs| configs.remove(MIN_IN_SYNC)?.value);
            new.configs.extend(minimum.map(|minimum| (MIN_IN_SYNC.to_owned(), minimum)));
            new.replication_factor = replicas as i16;
        }
        Ok(new)
    }

    async fn sample_traffic(&self, client: &Client, side: Side) -> Result<Traffic, LinkerError> {
        let (family, env) = (&self.family, self.family.env());
        let ids = family.partitions(client, side).await?;
        let (before, began) = (stored(client, side, &ids).await?, env.elapsed());
        let by_time = write_rates(client, side, &before, RATE_WINDOW_MS).await?;
        env.sleep(GROWTH_SAMPLE).await;
        let (ends, seconds) =
            (offsets(client, side, &ids, OffsetSpec::Latest).await?, (env.elapsed() - began).as_secs_f64());
        let growth = |(id, end): (&TopicPartition, &i64)| {
            (id.clone(), length(&(before[id].end..*end)) as f64 / seconds)
        };
        let by_growth: BTreeMap<_, _> = ends.iter().map(growth).collect();
        let total = |rates: &BTreeMap<TopicPartition, f64>| rates.values().sum::<f64>();
        let rates = if total(&by_growth) > total(&by_time) { by_growth } else { by_time };
        let factor = f64::from(self.options.factor.unwrap_or(BURST_FACTOR));
        let wanted = total(&rates) * factor;
        let mut records_per_s = BTreeMap::<String, f64>::new();
        for (id, rate) in &rates {
            *records_per_s.entry(id.topic.clone()).or_default() += rate * factor;
        }
        let mut busiest: Vec<(TopicPartition, f64)> =
            rates.into_iter().filter(|(_, rate)| *rate > 0.0).collect();
        busiest.sort_by(|one, other| other.1.total_cmp(&one.1));
        let (fan_out, mut samples) = (self.fan_out().await?, Vec::new());
        for (id, rate) in busiest.into_iter().take(LANES_MAX) {
            let range = before[&id].start.max(ends[&id] - SAMPLED_RECORDS_MAX as i64)..ends[&id];
            let read = read_batches(client, &id, range, false)
                .await
                .map_err(LinkerError::cluster(side, format!("sample {id}")))?;
            let batches = read.into_iter().flat_map(|read| split(read.records).map_while(Result::ok));
            let batches: Vec<_> = batches.filter(|batch| !batch.is_control()).collect();
            let codec = batches.first().and_then(|batch| batch.codec().ok()).unwrap_or(Codec::None);
            let mut bytes = 0;
            let records =
                batches.iter().flat_map(records_of).take(SAMPLED_RECORDS_MAX).take_while(|record| {
                    let has_room = bytes < SAMPLED_BYTES_MAX;
                    bytes += record.value.as_ref().map_or(0, |value| value.len());
                    has_room
                });
            let records: Vec<_> = records.collect();
            let readers = fan_out.get(&id.topic).map_or(1, BTreeSet::len).clamp(1, READERS_MAX);
            samples.extend(
                (!records.is_empty()).then(|| Lane::new(&records, codec, rate * factor, readers, env)),
            );
        }
        let mut lanes: Vec<Lane> = samples.into_iter().collect::<Result<_, _>>()?;
        if lanes.is_empty() {
            let problem = format!(
                "the family's topics have no recent records on {}, so there is no rate to multiply",
                family.cluster_name(side)
            );
            return Err(LinkerError::refused(
                problem,
                "run the drill while the producers write and the link is not paused",
            ));
        }
        let scale = wanted / lanes.iter().map(|lane| lane.records_per_s).sum::<f64>();
        lanes.iter_mut().for_each(|lane| lane.records_per_s *= scale);
        Ok(Traffic { lanes, records_per_s, fan_out })
    }
}

fn denied(bootstrap: String, principal: &str, scratch: &ScratchTopic) -> LinkerError {
    LinkerError::refused(
        format!(
            "{principal} needs Create, Delete, Read and Write on the topics {SCRATCH_PREFIX}* of {}",
            scratch.cluster
        ),
        readiness_rights().last().map(|right| right.grant(&bootstrap, principal)).unwrap_or_default(),
    )
}
