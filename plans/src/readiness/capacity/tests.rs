//! The estimator and the predictions, against consumers that process one record at a time.

use std::collections::VecDeque;

use super::*;
use crate::evidence::{Body, Chain};
use crate::readiness::{CheckScore, Domain, Readiness};

const DAY_MS: i64 = 86_400_000;
const POLL_MS: i64 = 200;
/// 15 ms for a record.
const CONSUMER_PER_S: f64 = 1_000.0 / 15.0;

/// One partition with a consumer of its own.
#[derive(Default)]
struct Consumer {
    records_per_s: i64,
    /// Thousandths of the next record.
    arriving: i64,
    /// The times at which the unprocessed records have arrived.
    queue: VecDeque<i64>,
    busy_ms: i64,
    position: i64,
    committed: i64,
}

struct Group {
    consumers: Vec<Consumer>,
    commit_ms: i64,
    now_ms: i64,
    /// The arrival time and the latency of each processed record.
    latencies: Vec<(i64, i64)>,
    estimator: CapacityEstimator,
    found: Vec<Capacity>,
}

impl Group {
    fn new(rates: &[i64], commit_ms: i64) -> Group {
        let consumers = rates.iter().map(|rate| Consumer { records_per_s: *rate, ..Consumer::default() });
        Group {
            consumers: consumers.collect(),
            commit_ms,
            now_ms: 0,
            latencies: Vec::new(),
            estimator: CapacityEstimator::default(),
            found: Vec::new(),
        }
    }

    fn run(&mut self, seconds: i64, factor: i64, is_consuming: bool) {
        for _ in 0..seconds * 1_000 {
            self.now_ms += 1;
            for (index, consumer) in self.consumers.iter_mut().enumerate() {
                consumer.arriving += consumer.records_per_s * factor;
                while consumer.arriving >= 1_000 {
                    consumer.arriving -= 1_000;
                    consumer.queue.push_back(self.now_ms);
                }
                if is_consuming && let Some(&arrived_ms) = consumer.queue.front() {
                    consumer.busy_ms += 1;
                    if consumer.busy_ms == 15 {
                        consumer.queue.pop_front();
                        consumer.busy_ms = 0;
                        consumer.position += 1;
                        self.latencies.push((arrived_ms, self.now_ms - arrived_ms));
                    }
                }
                if is_consuming && (self.now_ms + 730 * index as i64) % self.commit_ms == 0 {
                    consumer.committed = consumer.position;
                }
            }
            if self.now_ms % POLL_MS == 0 {
                let committed = self.offsets(|consumer| consumer.committed);
                let ends = self.offsets(|consumer| consumer.position + consumer.queue.len() as i64);
                self.found.extend(self.estimator.observe(self.now_ms, &committed, &ends));
            }
        }
    }

    fn offsets(&self, offset: fn(&Consumer) -> i64) -> PartitionOffsets {
        let each = self.consumers.iter().enumerate();
        each.map(|(index, consumer)| (("views".to_owned(), index as i32), offset(consumer))).collect()
    }

    fn after_outage(rates: &[i64], commit_ms: i64) -> Group {
        let mut group = Group::new(rates, commit_ms);
        group.run(20, 1, true);
        group.run(40, 1, false);
        group.run(80, 1, true);
        group
    }

    fn capacity(&self) -> Capacity {
        self.found.iter().copied().reduce(Capacity::with).unwrap()
    }

    /// Runs a burst of five times the rate for 30 s.
    fn burst_p99_ms(&mut self) -> f64 {
        let burst = self.now_ms..self.now_ms + 30_000;
        self.run(30, 5, true);
        self.run(200, 1, true);
        let of_burst = self.latencies.iter().filter(|(arrived_ms, _)| burst.contains(arrived_ms));
        let mut latencies: Vec<i64> = of_burst.map(|(_, latency_ms)| *latency_ms).collect();
        latencies.sort_unstable();
        latencies[latencies.len() * 99 / 100] as f64
    }
}

fn plan() -> Plan {
    let groups = "[{ name: builder, freshness_budget: 2s, feature_store: redis }, { name: audit }]";
    Plan::from_yaml(
        "plan",
        &format!("family: views\nsource: a\ntarget: b\ntopics: [views]\ngroups: {groups}"),
    )
    .unwrap()
}

fn burst(usual_per_s: u64) -> Demand {
    Demand::Burst { records_per_min: usual_per_s * 5 * 60, factor: 5, duration_ms: 30_000, unqueued_ms: 15 }
}

fn score(demand: Demand, group: &str, capacity: Option<Capacity>) -> CheckScore {
    CheckScore::of(&plan(), &demand.predict(&plan(), group, Side::Target, capacity))
}

/// The entries are written at time 0.
fn recorded(measurements: Vec<Measurement>) -> Measurements {
    let (mut chain, mut all) = (Chain::new("views", "test"), Measurements::default());
    for measurement in measurements {
        all.follow(&chain.append(0, None, Body::Measured(Box::new(measurement))).entry().unwrap());
    }
    all
}

#[test]
fn the_backlog_of_an_outage_predicts_a_burst_within_a_quarter() {
    for (rates, commit_ms) in [(&[30][..], 100), (&[30][..], 5_000), (&[30, 30, 30][..], 5_000)] {
        let mut group = Group::after_outage(rates, commit_ms);
        let predicted = score(burst(rates.iter().sum::<i64>() as u64), "builder", Some(group.capacity()));
        let ratio = predicted.value.unwrap() as f64 / group.burst_p99_ms();
        assert!((0.9..1.25).contains(&ratio), "{rates:?} {commit_ms}: {ratio} {predicted:?}");
        assert_eq!(predicted.result, Readiness::Fail);
    }
}

#[test]
fn idle_consumers_do_not_hide_a_hot_partition() {
    // Four consumers could process the burst's 225 records/s, if they were spread evenly.
    let mut group = Group::after_outage(&[30, 5, 5, 5], 1_000);
    let predicted = score(burst(45), "builder", Some(group.capacity()));
    let p99_ms = group.burst_p99_ms();
    assert_eq!(predicted.result, Readiness::Fail, "{predicted:?}");
    assert!(predicted.value.unwrap() as f64 > 0.9 * p99_ms, "{p99_ms} {predicted:?}");
    assert!((predicted.figures["best_case_ms"] as f64) < 1.1 * p99_ms, "{p99_ms} {predicted:?}");
}

#[test]
fn a_group_without_a_backlog_has_a_lower_bound_that_can_pass_but_not_fail() {
    let mut group = Group::new(&[10], 1_000);
    group.run(30, 1, true);
    assert_eq!(group.capacity().high, None);
    let usual = score(burst(10), "builder", Some(group.capacity()));
    assert!(
        usual.result == Readiness::Unknown && usual.reason.ends_with("covers only the broker"),
        "{usual:?}"
    );
    group.run(30, 6, true);
    assert_eq!(group.capacity().high, None);
    assert_eq!(score(burst(10), "builder", Some(group.capacity())).result, Readiness::Pass);
}

#[test]
fn skipped_offsets_and_a_second_outage_are_no_capacity() {
    let mut group = Group::new(&[30], 1_000);
    group.run(5, 1, true);
    group.run(100, 1, false);
    group.run(10, 1, true);
    group.run(10, 1, false);
    group.run(10, 1, true);
    let consumer = &mut group.consumers[0];
    consumer.position += consumer.queue.len() as i64;
    consumer.queue.clear();
    group.run(20, 1, true);
    assert_eq!(group.found.iter().filter(|found| found.high.is_some()).count(), 2, "{:?}", group.found);
    for found in &group.found {
        assert!(
            found.low <= CONSUMER_PER_S && found.high.is_none_or(|high| high >= CONSUMER_PER_S),
            "{found}"
        );
    }
}

#[test]
fn after_a_pause_the_slowest_partition_decides() {
    let offsets = |offsets: [i64; 2]| -> PartitionOffsets {
        (0..).zip(offsets).map(|(index, offset)| (("views".to_owned(), index), offset)).collect()
    };
    let after =
        |committed| Capacity::after_pause(&offsets([0, 0]), &offsets([100, 100]), &offsets(committed), 500);
    assert_eq!(after([100, 50]), Some(Capacity { low: 200.0, high: None }));
    assert_eq!(after([100, 0]), None);
}

#[test]
fn a_capacity_is_recorded_when_it_changes_and_expires() {
    let (plan, measured) = (plan(), Capacity { low: 60.0, high: Some(62.0) });
    let evidence = recorded(vec![measured.measurement("builder", Side::Source)]);
    let is_news = |low, high, now_ms| {
        !evidence.capacity_news(&plan, "builder", Side::Target, Capacity { low, high }, now_ms).is_empty()
    };
    assert!(!is_news(58.0, Some(63.0), 0) && !is_news(10.0, None, 0) && !is_news(10.0, None, 4 * DAY_MS));
    assert!(is_news(30.0, Some(31.0), 0) && is_news(90.0, None, 0) && is_news(58.0, Some(63.0), 4 * DAY_MS));
    assert_eq!(evidence.capacity(&plan, "builder", 7 * DAY_MS), Some(measured));
    assert_eq!(evidence.capacity(&plan, "builder", 7 * DAY_MS + 1), None);
}

#[test]
fn a_replay_passes_only_when_a_later_capacity_shows_the_rebuild() {
    let (plan, rebuild) = (plan(), Demand::Rebuild { records: 1_000_000 });
    let drilled = vec![
        Measurement::new(Check::Replay, Some(Side::Target), "broker only").with_value(1),
        rebuild.predict(&plan, "builder", Side::Target, None),
        rebuild.predict(&plan, "audit", Side::Target, None),
    ];
    let result = |news: Vec<Measurement>| {
        recorded([drilled.clone(), news].concat()).scorecard(&plan, 0).domains[Domain::Replay as usize].result
    };
    let news = |low, high| {
        recorded(drilled.clone()).capacity_news(&plan, "builder", Side::Source, Capacity { low, high }, 0)
    };
    assert_eq!(result(Vec::new()), Readiness::Unknown);
    assert_eq!(result(news(100.0, None)), Readiness::Pass);
    assert_eq!(result(news(60.0, None)), Readiness::Unknown);
    assert_eq!(result(news(60.0, Some(62.0))), Readiness::Fail);
}

#[test]
fn a_constant_delay_is_no_upper_bound() {
    let offsets = |at_ms: i64| PartitionOffsets::from([(("views".to_owned(), 0), at_ms * 28 / 1_000)]);
    let (mut estimator, mut found, mut done_ms) = (CapacityEstimator::default(), Vec::new(), 0);
    for now_ms in (0..120_000).step_by(POLL_MS as usize) {
        if now_ms % 1_000 == 0 {
            let delay_ms = if (20_000..90_000).contains(&now_ms) { 6_000 + now_ms % 3_000 / 3 } else { 0 };
            done_ms = (now_ms - delay_ms).max(done_ms);
        }
        found.extend(estimator.observe(now_ms, &offsets(done_ms), &offsets(now_ms)));
    }
    assert!(!found.is_empty() && found.iter().all(|found| found.high.is_none()), "{found:?}");
}

#[test]
fn a_higher_rate_refutes_an_upper_bound() {
    let faster = Capacity { low: 900.0, high: None };
    assert_eq!(Capacity { low: 28.0, high: Some(29.0) }.with(faster), faster);
}

#[test]
fn a_group_that_is_late_before_a_burst_does_not_pass() {
    let late = Demand::Burst { records_per_min: 600, factor: 5, duration_ms: 30_000, unqueued_ms: 20_000 };
    let predicted = score(late, "builder", Some(Capacity { low: 60.0, high: Some(62.0) }));
    assert_eq!((predicted.result, predicted.value), (Readiness::Unknown, Some(20_000)));
}
