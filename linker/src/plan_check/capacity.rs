//! Samples a plan's writes and offset commits on the source, so that the owners of clients that the target's
//! WAL would slow down get a warning before they redeploy. The service has usually not scanned the source yet.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use towpath_plans::Plan;
use towpath_plans::gates::TargetWal;
use towpath_wire::client::Client;
use towpath_wire::client::admin::offset_fetch_all;

use super::ListedClusters;
use crate::load::partition_sizes;
use crate::producers::capacity::query_target_wal;

const WRITES_SAMPLE: Duration = Duration::from_secs(1);
/// A committed offset must change in this many consecutive polls.
const COMMIT_POLLS: u32 = 8;
const CONCURRENT_GROUPS_MAX: usize = 16;

/// A failed sample of the source gives no warning, because the gate `capacity` measures again before the move.
pub(super) async fn warnings(plan: &Plan, listed: ListedClusters<'_>) -> Vec<String> {
    let wal = match query_target_wal(&listed.target.client).await {
        Ok(Some(wal)) if wal.is_slow() => wal,
        Ok(_) => return Vec::new(),
        Err(error) => {
            return vec![format!(
                "cannot check whether {} would slow clients down: {}",
                plan.target,
                error.one_line()
            )];
        }
    };
    let rates = write_rates(plan, listed, wal).await.unwrap_or_default();
    let mut intervals = Vec::new();
    for groups in plan.groups.chunks(CONCURRENT_GROUPS_MAX) {
        let mut samples = Vec::new();
        for group in groups {
            samples.push(commit_interval_ms(&listed.source.client, &group.name, wal));
        }
        let sampled = join_all(samples).await;
        for (group, interval_ms) in groups.iter().zip(sampled) {
            intervals.extend(interval_ms.map(|ms| (ms, group.name.clone())));
        }
    }
    let forecasts = [wal.write_forecast(&plan.target, rates), wal.commit_forecast(&plan.target, intervals)];
    forecasts.into_iter().flatten().map(|it| format!("{}; fix: {}", it.message, it.fix)).collect()
}

/// The bytes per second of each topic's busiest partition.
async fn write_rates(plan: &Plan, listed: ListedClusters<'_>, wal: TargetWal) -> Option<Vec<(u64, String)>> {
    let env = listed.source.client.env();
    let began = env.elapsed();
    let before = partition_sizes(listed.source, listed.on_source, plan).await.ok()?;
    // Partitions that store less than one second of the limit are not worth the wait.
    if before.values().all(|bytes| *bytes < wal.java_bytes_per_s()) {
        return None;
    }
    env.sleep(WRITES_SAMPLE).await;
    let after = partition_sizes(listed.source, listed.on_source, plan).await.ok()?;
    let seconds = (env.elapsed() - began).as_secs_f64();
    let mut rates: BTreeMap<String, u64> = BTreeMap::new();
    for (partition, bytes) in after {
        let grown = bytes.saturating_sub(before.get(&partition).copied().unwrap_or(bytes));
        let rate = rates.entry(partition.0).or_default();
        *rate = (*rate).max((grown as f64 / seconds) as u64);
    }
    Some(rates.into_iter().map(|(topic, rate)| (rate, topic)).collect())
}

/// An upper bound of the time between two commits of one partition. The polls are a little faster than the
/// target's commits, so the sample of an ordinary group ends with `None` after two or three requests.
async fn commit_interval_ms(source: &Client, group: &str, wal: TargetWal) -> Option<u64> {
    let env = source.env();
    let interval = Duration::from_millis(wal.commit_ms()) * 3 / 4;
    let mut changing = offset_fetch_all(source, group, false).await.ok()?;
    let began = env.elapsed();
    for poll in 1..=COMMIT_POLLS {
        if changing.is_empty() {
            return None;
        }
        env.sleep((began + interval * poll).saturating_sub(env.elapsed())).await;
        let mut latest = offset_fetch_all(source, group, false).await.ok()?;
        latest.retain(|id, now| changing.get(id).is_some_and(|before| before.offset != now.offset));
        changing = latest;
    }
    let mean = (env.elapsed() - began) / COMMIT_POLLS;
    (!changing.is_empty()).then_some(mean.as_millis() as u64)
}
