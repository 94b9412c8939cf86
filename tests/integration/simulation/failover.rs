//! The source is lost while the mirror lags. The operator fails over, copies the tail after the source's return, and
//! fails back. A tail arrives after newer records, so these checks replace those of `checker`, which expect an order.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use towpath_env::simulation::sample;
use towpath_plans::Side;
use towpath_plans::evidence::Body;
use towpath_plans::failover::{Boundary, Failover};
use towpath_plans::transition::MoveKind;

use crate::checker;
use crate::client::{Client, Offsets};
use crate::commands::Command;
use crate::daemons::{active_host, call};
use crate::deployments::Deployments;
use crate::estate::{ESTATE, FAMILY, INPUT, OUTPUT};
use crate::faults::{self, Point};
use crate::history::{cover, note};
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::network::{self, Disturbance};
use crate::operator::{Operator, RECOVERY_MS, await_progress, until};
use crate::producer::produce_for;
use crate::runner::Runner;
use crate::seed::{below, choose, is_named, one_in};
use crate::world::{self, Host, now, sleep};

/// After a failover, every group must receive new records from each partition within this time.
const RESUME_MAX_MS: u64 = 30_000;
/// A service that has crashed is restarted or replaced within this time.
const TAKEOVER_MAX_MS: u64 = 25_000;

/// The name of this course in [`crate::seed::ONLY`].
#[derive(Debug)]
struct LostSource;

/// With this name, the operator omits `strays copy`, so a run with a tail must fail.
#[derive(Debug)]
struct WithoutCopy;

#[derive(Clone, Copy, Debug)]
enum Loss {
    CutOffFromAll,
    /// The source continues to serve its clients, and the requests that the target forwards.
    CutOffFromService,
    Frozen,
    SwitchedOff,
}

/// The state of the last group when the source is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(
    clippy::enum_variant_names,
    reason = "the names select seeds in TOWPATH_ONLY, where `Moving` would be unclear"
)]
enum Phase {
    GroupOnSource,
    GroupMoving,
    GroupOnTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    NoCrash,
    CrashInFailover,
    CrashWhileAway,
    CrashInReturn,
    CrashInCopy,
}

/// A committed record in a cluster's log.
#[derive(Clone, Copy, Debug)]
struct Logged {
    partition: i32,
    offset: i64,
    id: RecordId,
}

pub fn is_selected() -> bool {
    is_named(&LostSource)
}

pub async fn run(operator: &mut Operator) {
    use Interruption::*;
    let loss = choose(&[Loss::CutOffFromAll, Loss::CutOffFromService, Loss::Frozen, Loss::SwitchedOff]);
    let crash =
        choose(&[NoCrash, CrashInFailover, CrashInFailover, CrashWhileAway, CrashInReturn, CrashInCopy]);
    let mut away_ms = 15_000 + below(50_000);
    if crash == CrashInFailover {
        away_ms += TAKEOVER_MAX_MS;
    }
    cover(format_args!("{loss:?} ({:?})", ESTATE.target));
    Box::pin(prepare_loss(away_ms)).await;
    loss.strike(away_ms);
    let returns_at = now() + away_ms;
    let returns_wall_ms = world::env().now_ms() + away_ms as i64;

    sleep(below(4_000)).await;
    let acknowledged_before = BTreeSet::from_iter(acknowledged());
    crash.arm_if(CrashInFailover);
    Command::FailOver.repeat_until_done().await;
    faults::disarm();
    let decided = recorded_failover().await;
    continue_on_target(&mut operator.deployments, returns_at).await;
    if crash == CrashWhileAway {
        sleep(below(returns_at.saturating_sub(now()) + 1)).await;
        cover("CrashService while the source is away");
        world::restart(active_host(), 100 + below(6_000));
    }

    sleep(returns_at.saturating_sub(now())).await;
    note("the source returns");
    crash.arm_if(CrashInReturn);
    let has_returned = |it: &Failover| it.returned_ms.is_some();
    until("the write-back does not begin", |it| it.failover.as_ref().is_some_and(has_returned)).await;
    faults::disarm();
    await_progress().await;
    let returned = recorded_failover().await;
    note(returned.summary());
    let tail = Box::pin(check_before_copy(&returned, &acknowledged_before)).await;

    crash.arm_if(CrashInCopy);
    if !is_named(&WithoutCopy) {
        Command::CopyStrays.repeat_until_done().await;
    }
    faults::disarm();
    check_each_record_once().await;
    operator.deployments.stop_producer().await;
    checker::await_deliveries().await;
    check_source_consumers(&returned, &tail).await;
    check_evidence(&decided, tail.len() as u64, returns_wall_ms).await;
    if ESTATE.is_exactly_once() {
        // A tail of its output blocks the application's failback.
        return check_output(&returned).await;
    }
    Box::pin(fail_back(operator)).await;
}

/// Usually stalls the mirror for a few seconds, so that the source has a tail.
async fn prepare_loss(away_ms: u64) {
    use Phase::*;
    let mut phase = choose(&[GroupOnSource, GroupOnSource, GroupOnSource, GroupMoving, GroupOnTarget]);
    if ESTATE.is_exactly_once() {
        phase = GroupOnSource;
    }
    note(format_args!("{phase:?}"));
    let group = ESTATE.groups.last().unwrap().name;
    let cutover = Command::Move { verb: MoveKind::Cutover, group, partitions: None };
    if phase == GroupOnTarget {
        cutover.repeat_until_done().await;
    }
    produce_for(below(8)).await;
    faults::mark_struck();
    let lag_seconds = below(7);
    if lag_seconds > 0 {
        // The delayed responses arrive during the failover, or only when the source returns.
        let after_loss_ms = if one_in(3) { below(8_000) } else { away_ms };
        let late_ms = lag_seconds * 1_000 + after_loss_ms;
        network::disturb(Host::Source, active_host(), Disturbance::LateFetches, late_ms);
    }
    produce_for(lag_seconds).await;
    if phase == GroupMoving {
        tokio::spawn(cutover.run().boxed());
    }
    sleep(below(2_500)).await;
}

impl Loss {
    fn strike(self, for_ms: u64) {
        note(format_args!("the source is {self:?} for {for_ms} ms"));
        faults::mark_lasting(for_ms);
        let cut_off = |hosts: &[Host]| {
            for &host in hosts {
                network::disturb(host, Host::Source, Disturbance::Blocked, for_ms);
                network::disturb(Host::Source, host, Disturbance::Blocked, for_ms);
            }
        };
        match self {
            Loss::CutOffFromAll => cut_off(&[Host::ServiceA, Host::ServiceB, Host::Target, Host::Clients]),
            Loss::CutOffFromService => cut_off(&[Host::ServiceA, Host::ServiceB]),
            Loss::Frozen => world::pause(Host::Source, for_ms),
            Loss::SwitchedOff => world::restart(Host::Source, for_ms),
        }
    }
}

impl Interruption {
    fn arm_if(self, current: Interruption) {
        if self != current {
            return;
        }
        let point = if self == Interruption::CrashInFailover {
            choose(&[Point::Failpoint, Point::Write, Point::Write, Point::Request])
        } else {
            choose(&[Point::Write, Point::Request])
        };
        let points = if point == Point::Write { 12 } else { 3 };
        faults::arm_crash(&format!("{self:?}"), point, 1 + below(points), 100 + below(6_000));
    }
}

/// The consumers on the source keep running. A producer that writes through the bundled broker needs no restart.
async fn continue_on_target(deployments: &mut Deployments, returns_at: u64) {
    if deployments.producer_side() == Some(Side::Source) {
        produce_for(below(3)).await;
        deployments.kill_producer();
        deployments.deploy_producer(Side::Target).await;
    }
    let since = LEDGER.lock().records.len();
    let deadline = now() + RESUME_MAX_MS;
    for group in &ESTATE.groups {
        let has_progressed = |partition| LEDGER.lock().has_progressed(group.name, partition, since);
        while now() < returns_at && !(0..ESTATE.partitions).all(has_progressed) {
            assert!(now() < deadline, "{} receives no new records after the failover", group.name);
            produce_for(1).await;
        }
    }
}

async fn fail_back(operator: &mut Operator) {
    operator.deployments.deploy_producer(Side::Target).await;
    produce_for(below(3)).await;
    Command::MoveProducers(MoveKind::Rollback).repeat_until_done().await;
    operator.await_recovery().await;
    for group in &ESTATE.groups {
        Command::Move { verb: MoveKind::Rollback, group: group.name, partitions: None }
            .repeat_until_done()
            .await;
    }
    operator.await_recovery().await;
    operator.deployments.stop_producer().await;
    checker::await_deliveries().await;
    check_each_record_once().await;
    Command::Diff.repeat_until_done().await;
    cover("failback");
}

async fn recorded_failover() -> Failover {
    loop {
        let recorded = call(|service| {
            async move { service.journal().with(|it| it.families[FAMILY].failover.clone()) }.boxed()
        });
        if let Some(failover) = recorded.await {
            return failover.expect("the journal has no failover");
        }
        sleep(500).await;
    }
}

fn boundary<'a>(failover: &'a Failover, topic: &str, partition: i32) -> &'a Boundary {
    let found = failover.boundaries.iter().find(|it| it.topic == topic && it.partition == partition);
    found.expect("a partition has no boundary")
}

fn follows_boundary(failover: &Failover, topic: &str, on_target: &Logged) -> bool {
    on_target.offset >= boundary(failover, topic, on_target.partition).target_offset
}

fn acknowledged() -> Vec<RecordId> {
    LEDGER.lock().acknowledged(INPUT).collect()
}

fn counts<'a>(log: impl IntoIterator<Item = &'a Logged>) -> BTreeMap<RecordId, usize> {
    let mut counts = BTreeMap::new();
    for logged in log {
        *counts.entry(logged.id).or_default() += 1;
    }
    counts
}

/// Reads the topic to its end, and continues until it has each of the `expected` records.
async fn read_log(side: Side, topic: &str, expected: &[RecordId]) -> Vec<Logged> {
    let mut client = Client::new(side, "checker");
    let mut next: Offsets = (0..ESTATE.partitions).map(|partition| (partition, 0)).collect();
    let mut log = Vec::new();
    let deadline = now() + RECOVERY_MS;
    loop {
        let before = next.clone();
        for fetched in client.fetch(topic, &before).await.unwrap() {
            let partition = fetched.partition;
            next.insert(partition, fetched.next_offset);
            log.extend(fetched.records.into_iter().map(|(offset, id)| Logged { partition, offset, id }));
        }
        if next != before {
            continue;
        }
        let found = counts(&log);
        let Some(missing) = expected.iter().find(|id| !found.contains_key(id)) else { return log };
        assert!(now() < deadline, "lost: record {missing} of {topic} on the {side}");
        sleep(500).await;
    }
}

/// Checks the boundaries and the reported tails against both logs. Returns the tail.
async fn check_before_copy(returned: &Failover, acknowledged_before: &BTreeSet<RecordId>) -> Vec<Logged> {
    let acknowledged = acknowledged();
    let written = Vec::from_iter(read_log(Side::Target, INPUT, &[]).await.iter().map(|it| it.id));
    let source = read_log(Side::Source, INPUT, &[acknowledged.as_slice(), &written].concat()).await;
    let target = read_log(Side::Target, INPUT, &[]).await;
    for logged in &target {
        if follows_boundary(returned, INPUT, logged) {
            assert!(!acknowledged_before.contains(&logged.id), "copied before `strays copy`: {logged:?}");
        } else {
            let end = boundary(returned, INPUT, logged.partition).source_offset;
            let is_mirrored = source.iter().any(|it| it.id == logged.id && it.offset < end);
            assert!(is_mirrored, "a new record precedes the target's boundary: {logged:?}");
        }
    }

    // A retried record can be in the tail and on the target. Its second occurrence on the source is the write-back.
    let mut unmatched = counts(&target);
    let mut tail = Vec::new();
    for logged in source.iter().rev() {
        let reported = boundary(returned, INPUT, logged.partition).tail.as_ref().expect("a tail is unknown");
        match unmatched.get_mut(&logged.id) {
            Some(count) if *count > 0 => *count -= 1,
            _ if logged.offset < reported.end => tail.push(*logged),
            // A request that the network has delayed can arrive after the tail was counted.
            _ => {
                let ledger = LEDGER.lock();
                let is_in_doubt =
                    ledger.records[logged.id].fate == Fate::Unknown || ledger.retried.contains(&logged.id);
                assert!(is_in_doubt, "only the source has {logged:?}, which follows {reported:?}");
            }
        }
    }
    for partition in 0..ESTATE.partitions {
        let reported = boundary(returned, INPUT, partition).tail.as_ref().expect("a tail is unknown");
        let records = tail.iter().filter(|it| it.partition == partition).count() as u64;
        let is_right =
            if reported.is_counted { reported.records == records } else { reported.records <= records };
        assert!(is_right, "partition {partition} is reported with {reported:?}, but the tail is {tail:?}");
    }
    cover(if tail.is_empty() { "no tail" } else { "a tail" });
    if !returned.are_tails_counted() {
        cover("an open transaction in the tail");
    }

    // The copy of the tail must not hide a record that a group has skipped.
    for group in &ESTATE.groups {
        let lacks_record = || LEDGER.lock().undelivered(group.name).any(|id| written.contains(&id));
        until("a group has skipped a record of the target", |_| !lacks_record()).await;
    }
    tail
}

async fn check_each_record_once() {
    let acknowledged = acknowledged();
    for side in [Side::Source, Side::Target] {
        for (id, count) in counts(&read_log(side, INPUT, &acknowledged).await) {
            let ledger = LEDGER.lock();
            assert!(ledger.records[id].fate != Fate::Aborted, "aborted: record {id} on the {side}");
            let allowed = if ledger.retried.contains(&id) { 2 } else { 1 };
            assert!(count <= allowed, "written {count} times: record {id} on the {side}");
            if count == 2 {
                cover("a doubled retry");
            }
        }
    }
}

/// No consumer on the source has received the write-back, and the failover reports what the groups have repeated.
async fn check_source_consumers(returned: &Failover, tail: &[Logged]) {
    let target = read_log(Side::Target, INPUT, &[]).await;
    let mut new = counts(target.iter().filter(|it| follows_boundary(returned, INPUT, it)));
    let doubled = new.values().filter(|count| **count > 1).count() as u64;
    new.retain(|id, _| tail.iter().all(|it| it.id != *id));
    for tenure in LEDGER.lock().tenures.iter().filter(|it| it.side == Side::Source) {
        let received = tenure.delivered.iter().find(|id| new.contains_key(id));
        assert_eq!(received, None, "{} has received the write-back on the source", tenure.group);
    }
    for group in &returned.groups {
        let repeated = checker::repeats(ESTATE.group(&group.group), false).len() as u64;
        let reported = group.repeated_offsets.expect("the redelivery is unknown");
        assert!(repeated <= reported + doubled, "{repeated} records are committed twice, but: {group:?}");
    }
}

/// The target has the output of every input record, and `strays copy` has not added the source's output to it.
async fn check_output(returned: &Failover) {
    let output = read_log(Side::Target, OUTPUT, &acknowledged()).await;
    let input = counts(&read_log(Side::Target, INPUT, &[]).await);
    for (id, count) in counts(output.iter().filter(|it| follows_boundary(returned, OUTPUT, it))) {
        assert!(
            Some(&count) <= input.get(&id),
            "the output of record {id} follows the boundary {count} times"
        );
    }
    cover("exactly-once output");
}

async fn check_evidence(decided: &Failover, tail_records: u64, returns_wall_ms: i64) {
    let decided = decided.clone().without_checksums();
    let mut states = Vec::new();
    for body in checker::evidence().await {
        if let Body::Failover(state) = body {
            states.push(*state);
        }
    }
    for state in &states {
        let without_tails = state.boundaries.iter().map(|it| Boundary { tail: None, ..it.clone() });
        assert!(without_tails.eq(decided.boundaries.iter().cloned()), "{state:?} differs from {decided:?}");
        // The hosts' clocks differ by less than a second.
        let is_after_return = state.returned_ms.is_some_and(|at_ms| at_ms + 1_000 > returns_wall_ms);
        assert_eq!(state.tails().next().is_some(), is_after_return, "the evidence has {state:?}");
    }
    let [first, .., last] = states.as_slice() else { panic!("the evidence has only {states:?}") };
    assert!(first.switched_ms.is_some() && first.returned_ms.is_none(), "the evidence begins with {first:?}");
    let tails = last.boundaries.iter().filter(|it| it.topic == INPUT).filter_map(|it| it.tail.as_ref());
    let records: u64 = tails.map(|tail| tail.records).sum();
    assert_eq!((records, last.uncopied_records()), (tail_records, 0), "the evidence ends with {last:?}");
}

fn assert_failovers_pass(target: &str, runs: [(u64, &str); 4]) {
    for (seed, choices) in sample(runs) {
        Runner::new(&format!("{LostSource:?},{target},{choices}"), "").assert_pass(seed..seed + 1);
    }
}

#[test]
fn a_failover_to_the_bundled_broker_loses_no_record() {
    let runs = [
        (3, "Frozen,Fenced,CrashInFailover"),
        (1, "CutOffFromAll,Forwarded,CrashInCopy"),
        (2, "CutOffFromService,ExactlyOnce,CrashWhileAway"),
        (4, "SwitchedOff,Held,CrashInReturn"),
    ];
    assert_failovers_pass("Bundled", runs);
}

#[test]
fn a_failover_to_a_kafka_cluster_loses_no_record() {
    let runs = [
        (9, "Frozen,Fenced,CrashInCopy"),
        (5, "CutOffFromAll,ExactlyOnce,CrashInReturn"),
        (6, "CutOffFromService,Held,CrashInFailover"),
        (7, "SwitchedOff,Held,CrashWhileAway"),
    ];
    assert_failovers_pass("Kafka", runs);
}

#[test]
fn a_failover_fails_its_checks_without_the_copy_of_the_tail() {
    let runner =
        Runner::new(&format!("{LostSource:?},{WithoutCopy:?},CutOffFromService,Idempotent,Held"), "");
    let run = runner.run(0);
    assert!(run.violation.is_some_and(|it| it.contains("lost: record")), "{}", run.history);
}

/// A forwarded group has no synced offset, and the hold of a group on the target expires during the outage.
#[test]
fn a_failover_covers_groups_without_offsets_and_counts_expired_holds() {
    let choices = "Transactional,CutOffFromService,CutOffFromAll,CrashInFailover,CrashInReturn,CrashInCopy";
    for seed in [2012, 2005] {
        let run = Runner::new(&format!("{LostSource:?},{choices}"), "").run(seed);
        assert_eq!(run.violation, None, "{}", run.history);
    }
}
