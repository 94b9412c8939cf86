//! The last hour of each family's lag, freshness and throughput, for the charts. Prometheus keeps longer
//! periods.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker::family::Running;
use towpath_linker::service::Service;
use towpath_linker::status;

pub const SAMPLE_EVERY: Duration = Duration::from_secs(5);
const SAMPLES_MAX: usize = 720;

/// A value is `None` if it was not observed, which leaves a gap in its chart.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub at_ms: i64,
    pub lag_ms: Option<u64>,
    /// The 99th percentile of each group that has one. The names are shared with the previous sample.
    freshness_ms: Vec<(Arc<str>, u64)>,
    pub bytes_per_s: Option<u64>,
    /// The mirror's counter.
    bytes: u64,
}

/// By family.
#[derive(Default)]
pub struct Trends(Mutex<BTreeMap<String, VecDeque<Sample>>>);

impl Trends {
    /// Samples until the service stops.
    pub fn start(service: &Arc<Service>) -> Arc<Trends> {
        let trends = Arc::new(Trends::default());
        let (sampled, service) = (trends.clone(), service.clone());
        tokio::spawn(async move {
            while service.stopping().run_until_cancelled(service.env().sleep(SAMPLE_EVERY)).await.is_some() {
                let families = service.families();
                let names: BTreeSet<&str> = families.iter().map(|running| running.link.family()).collect();
                sampled.0.lock().retain(|name, _| names.contains(name.as_str()));
                for running in &families {
                    sampled.add(running.link.family(), sample(&service, running));
                    tokio::task::yield_now().await;
                }
            }
        });
        trends
    }

    pub fn of(&self, family: &str) -> Vec<Sample> {
        let without_groups = |sample: &Sample| Sample { freshness_ms: Vec::new(), ..*sample };
        self.0.lock().get(family).into_iter().flatten().map(without_groups).collect()
    }

    /// The highest p99 of each group.
    pub fn highest_freshness(&self, family: &str) -> BTreeMap<String, u64> {
        let all = self.0.lock();
        let mut highest: BTreeMap<&str, u64> = BTreeMap::new();
        for (group, p99_ms) in all.get(family).into_iter().flatten().flat_map(|it| &it.freshness_ms) {
            let known_ms = highest.entry(&**group).or_default();
            *known_ms = (*known_ms).max(*p99_ms);
        }
        highest.into_iter().map(|(group, p99_ms)| (group.to_owned(), p99_ms)).collect()
    }

    /// One group's p99 at the time of each sample.
    pub fn freshness(&self, family: &str, group: &str) -> Vec<(i64, Option<u64>)> {
        let of_group = |sample: &Sample| {
            let sides = sample.freshness_ms.iter().filter(|(name, _)| **name == *group);
            (sample.at_ms, sides.map(|(_, p99_ms)| *p99_ms).max())
        };
        self.0.lock().get(family).into_iter().flatten().map(of_group).collect()
    }

    fn add(&self, family: &str, mut sample: Sample) {
        let mut all = self.0.lock();
        let samples = all.entry(family.to_owned()).or_default();
        sample.bytes_per_s = samples.back().and_then(|last| {
            (sample.bytes.checked_sub(last.bytes)? * 1_000)
                .checked_div(u64::try_from(sample.at_ms - last.at_ms).ok()?)
        });
        let earlier = samples.back().into_iter().flat_map(|last| &last.freshness_ms);
        for ((name, _), (earlier_name, _)) in sample.freshness_ms.iter_mut().zip(earlier) {
            if *name == *earlier_name {
                *name = earlier_name.clone();
            }
        }
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

fn sample(service: &Service, running: &Running) -> Sample {
    let is_reachable = running.outages().is_empty();
    let groups = service
        .measuring()
        .sampled_freshness(running.link.family())
        .filter(|_| is_reachable)
        .map(|it| it.groups);
    Sample {
        at_ms: service.env().now_ms(),
        lag_ms: status::lag_ms(running).filter(|_| is_reachable).map(|ms| ms.max(0).unsigned_abs()),
        freshness_ms: groups
            .into_iter()
            .flatten()
            .filter_map(|seen| Some((Arc::from(seen.group.as_str()), seen.total?.p99_ms)))
            .collect(),
        bytes_per_s: None,
        bytes: status::mirrored_bytes(running),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_keeps_one_hour_of_rates() {
        let trends = Trends::default();
        for second in 0..1_000 {
            trends.add(
                "views",
                Sample { at_ms: second * 5_000, bytes: second as u64 * 500, ..Sample::default() },
            );
        }
        let samples = trends.of("views");
        assert_eq!((samples.len(), samples[0].at_ms, samples[0].bytes_per_s), (720, 280 * 5_000, Some(100)));
    }
}
