//! The model against published results, and wrong inputs.

use super::*;
use crate::discovery::{GroupFacts, Inventory, TopicConfigFacts, TopicFacts};
use crate::gates::TargetWal;

fn prices() -> Prices {
    Prices::from_yaml("prices", DEFAULT_PRICES).unwrap()
}

fn estimated(assignments: &str) -> CostEstimate {
    let mut inputs = Inputs::default();
    assignments.split(' ').for_each(|assignment| inputs.set(assignment).unwrap());
    estimate(&inputs, &prices(), 0)
}

#[test]
fn traffic_between_zones_matches_the_published_results() {
    let today = |assignments| {
        let lines = estimated(assignments).lines;
        format_amount(lines.iter().find(|line| line.item == CostItem::BetweenZones).unwrap().today_cents)
    };
    // S. Kozlovski, 2minutestreaming, 2024-09-14: $88,300 a year.
    assert_eq!(today("write_rate=30MB fan_out=3 gigabyte=1GB month=365d"), "88,301");
    // AutoMQ's benchmark, and its cost page.
    assert_eq!(today("write_rate=1GiB fan_out=0 month=30d"), "138,240");
    assert_eq!(today("write_rate=300MiB fan_out=1 month=30d"), "50,625");
}

#[test]
fn the_conclusions_admit_when_moving_or_not_tuning_costs_more() {
    let large = estimated("write_rate=30MB fan_out=1").conclusions;
    assert!(large[0].starts_with("moving saves") && large[1].starts_with("the target costs"), "{large:?}");
    let small = estimated("write_rate=1KB brokers=1").conclusions;
    assert!(small[0].starts_with("moving costs more"), "{small:?}");
    let wide = estimated("write_rate=30MB fan_out=10").conclusions;
    assert!(wide[1].starts_with("a tuned Kafka cluster would cost"), "{wide:?}");
}

#[test]
fn a_wrong_price_file_or_input_is_rejected_with_its_key() {
    for (right, wrong, expected) in [
        ("put_per_1000: 0.005", "put_per_1000: -1", "put_per_1000 is -1"),
        ("put_per_1000: 0.005", "put_per_1000: $0.005", "line"),
        ("put_per_1000: 0.005", "", "put_per_1000"),
        ("put_per_1000", "puts_per_1000", "puts_per_1000"),
        ("2026-12-01", "last week", "expected YYYY-MM-DD"),
    ] {
        let error = Prices::from_yaml("mine.yaml", &DEFAULT_PRICES.replace(right, wrong)).unwrap_err();
        assert!(error.message.starts_with("mine.yaml: ") && error.message.contains(expected), "{error}");
    }
    for wrong in ["zones=0", "share=2", "fan_out=NaN", "month=0", "write_rate=30", "retention"] {
        assert!(Inputs::default().set(wrong).is_err(), "{wrong}");
    }
    assert_eq!(Inputs::default().set("fanout=2").unwrap_err().fix, "did you mean fan_out?");
}

#[test]
fn a_scan_measures_a_family_and_a_lowered_input_is_no_proof() {
    let topic = |name: &str, bytes_per_s, retention_ms| TopicFacts {
        name: name.into(),
        replication_factor: 2,
        bytes: Some(7_000),
        bytes_per_s: Some(bytes_per_s),
        configs: Some(TopicConfigFacts { retention_ms, ..TopicConfigFacts::default() }),
        ..TopicFacts::default()
    };
    let inventory = Inventory {
        brokers: 6,
        topics: vec![
            topic("other", 4_000, None),
            topic("prices", 1_000, None),
            topic("views", 3_000, Some(8_000)),
        ],
        groups: vec![GroupFacts { topics: Some(vec!["views".into()]), ..GroupFacts::default() }],
        ..Inventory::default()
    };
    let mut inputs = Inputs::default();
    assert!(inputs.doubt().is_some());
    inputs.measure_topics(&inventory, |topic| topic != "other");
    let measured = [Input::WriteRate, Input::Share, Input::FanOut, Input::Retention, Input::Compacted];
    assert_eq!(measured.map(|input| inputs[input]), [4_000.0, 0.5, 0.75, 6.0, 7_000.0]);
    inputs.set("write_rate=5KB").unwrap();
    assert_eq!(inputs.doubt(), None);
    inputs.set("retention=1s").unwrap();
    assert!(inputs.doubt().unwrap().0.starts_with("retention was set so that it understates"));
}

#[test]
fn the_counted_share_of_cross_zone_bytes_prices_only_the_target() {
    let traffic = |inputs: &Inputs| {
        estimate(inputs, &prices(), 0)
            .lines
            .into_iter()
            .find(|line| line.item == CostItem::BetweenZones)
            .unwrap()
    };
    let mut inputs = Inputs::default();
    let assumed = traffic(&inputs);
    // Two thirds of the unknown part are taken to cross, so one third crosses in all instead of two.
    inputs.measure_zones(ZoneUse { total_bytes: 900, cross_zone_bytes: 100, unknown_zone_bytes: 300 });
    let counted = traffic(&inputs);
    assert!(counted.target_cents.abs_diff(assumed.target_cents / 2) <= 1, "{counted:?} {assumed:?}");
    assert_eq!((counted.today_cents, counted.tuned_cents), (assumed.today_cents, assumed.tuned_cents));
}

#[test]
fn the_request_rates_of_all_brokers_add_up() {
    let mut inputs = Inputs::default();
    inputs.measure_target_brokers(2);
    assert_eq!(inputs[Input::PutsPerSecond], 40.0);
    let broker = |seconds: u64, puts| StoreUse {
        uptime_ms: seconds * 1_000,
        appended_bytes: 1,
        puts,
        gets: 0,
        wal_puts: 0,
    };
    inputs.measure_store(&[broker(100, 400), broker(1_000, 3_000)]);
    inputs.set("fan_out=1").unwrap();
    assert_eq!(inputs[Input::PutsPerSecond], 7.0);
}

#[test]
fn the_target_is_priced_as_it_is_built() {
    let target = |inputs: &Inputs, item| {
        estimate(inputs, &prices(), 0).lines.iter().find(|line| line.item == item).unwrap().target_cents
    };
    let mut inputs = Inputs::default();
    // One consumer and two uploads of 98 MB/s fill three instances, at 70.08 each.
    inputs.set("write_rate=98MB").and_then(|()| inputs.set("fan_out=1")).unwrap();
    assert_eq!(target(&inputs, CostItem::Compute), 21_024);
    inputs.measure_disk_wal();
    assert_eq!(target(&inputs, CostItem::Compute), 14_016);
    inputs.set("write_rate=100KB").unwrap();
    assert_eq!(target(&inputs, CostItem::Requests), 237);

    inputs.measure_kafka_target(3);
    let replicated = target(&inputs, CostItem::BetweenZones);
    inputs.free_replication.push(crate::Side::Target);
    // Of each byte, 4/3 cross a zone for the clients, and 2 for the followers.
    assert!(target(&inputs, CostItem::BetweenZones).abs_diff(replicated * 4 / 10) <= 1);
}

#[test]
fn a_separate_wal_store_adds_its_puts_and_its_uploaded_bytes() {
    let total = |puts| {
        estimated(&format!("write_rate=10MB gigabyte=1GB puts_per_second=5 wal_puts_per_second={puts}"))
            .total
            .target_cents
    };
    // 262.8 million puts at 0.00113 per 1,000, and 26,280 GB at 0.0032.
    assert_eq!(format_amount(total(100) - total(0)), "381");
}

#[test]
fn a_small_family_pays_for_little_labor_and_sees_what_is_assumed() {
    let topic = TopicFacts {
        name: "views".into(),
        replication_factor: 1,
        bytes_per_s: Some(5_600),
        configs: Some(TopicConfigFacts { retention_ms: Some(86_400_000), ..TopicConfigFacts::default() }),
        ..TopicFacts::default()
    };
    let groups = vec![GroupFacts { topics: Some(vec!["views".into()]), ..GroupFacts::default() }];
    let inventory = Inventory { brokers: 1, topics: vec![topic], groups, ..Inventory::default() };
    let mut inputs = Inputs::default();
    inputs.measure_topics(&inventory, |_| true);
    inputs.measure_target_brokers(1);
    let assumed = |inputs: &Inputs, item| {
        let estimate = estimate(inputs, &prices(), 0);
        let lines: Vec<CostLine> = estimate.lines_of(InputOrigin::Assumed).copied().collect();
        lines.into_iter().find(|line| line.item == item).map(|line| line.target_cents)
    };
    assert_eq!(assumed(&inputs, CostItem::Operations), Some(200_000));
    inputs.is_family = true;
    assert!(assumed(&inputs, CostItem::Operations).unwrap() < 100);
    assert_eq!(assumed(&inputs, CostItem::Compute), None);
    let [_, target] = estimate(&inputs, &prices(), 0).measurements(None);
    let parts = target.figures["measured_cents"] + target.figures["assumed_cents"];
    assert!(parts.abs_diff(target.value.unwrap()) <= 4, "{target:?}");
}

#[test]
fn only_the_default_wal_has_the_default_price() {
    let line = default_wal_price(&prices());
    assert!(line.contains("263-657 USD") && line.len() <= 100, "{line}");
    let priced = |change: fn(&mut Inputs)| {
        let mut inputs = Inputs::default();
        change(&mut inputs);
        (inputs[Input::PutsPerSecond], estimate(&inputs, &prices(), 0).conclusions.contains(&line))
    };
    const BUDGET: TargetWal = TargetWal { put_us: None, batching_delay_ms: 250, has_budget: true };
    assert_eq!(priced(|_| {}), (20.0, true));
    assert_eq!(priced(|inputs| inputs.measure_batching(BUDGET)), (5.0, false));
    assert_eq!(priced(Inputs::assume_wal_store), (5.0, false));
    assert_eq!(priced(Inputs::measure_disk_wal), (0.1, false));
    assert!(!priced(|inputs| inputs.measure_kafka_target(3)).1);
}
