//! Compares the freshness that the service reports with the ledger's, during outages, bursts and moves.

use std::collections::BTreeMap;
use std::fmt::Write;

use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use towpath_api::{OperationView, exit};
use towpath_env::simulation::sample;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::Body;
use towpath_plans::readiness::{Check, GroupFreshness, Percentiles, Readiness};
use towpath_plans::transition::MoveKind;

use crate::commands::{Command, operator_request, status};
use crate::daemons::{self, active_host};
use crate::estate::{ESTATE, FAMILY, INPUT};
use crate::history::note;
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::operator::{Operator, RECOVERY_MS};
use crate::producer::Producer;
use crate::runner::Runner;
use crate::seed::{self, noise};
use crate::world::{self, Host, now, sleep};
use crate::{checker, completion, restarts};

/// The consumers commit at their first poll after two seconds, which can take until 3.2 s.
const BUDGET_MS: u64 = 4_000;
const WINDOW_MS: u64 = 30_000;
/// A record leaves the window up to a twentieth of it later.
const WINDOW_SLACK_MS: u64 = WINDOW_MS / 40;
/// The traffic before a situation, and after it. Together they fill the window.
const BEFORE_MS: u64 = 20_000;
const AFTER_MS: u64 = 13_000;
const HOLD_MS: u64 = 30_000;
/// The history observes every five seconds, so each end of a delay may be off by that time.
const HISTORY_SLACK_MS: u64 = 12_000;
/// A simulated process notices its timers late by up to this time.
const TURN_MS: u64 = 100;

/// When each record was created. A record that waits in its producer keeps that time.
static CREATED_AT: Mutex<BTreeMap<RecordId, u64>> = Mutex::new(BTreeMap::new());
/// When the producers stop.
static STOP_AT: Mutex<u64> = Mutex::new(world::NEVER);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Situation {
    UsualTraffic,
    FrozenBroker,
    KilledBroker,
    LongBrokerOutage,
    /// The consumers are down for a while, and one partition gets a burst meanwhile.
    BurstWithoutBuilder,
    MovedGroup,
    /// The service is suspended, and the applications are not affected.
    BlindService,
    /// The service restarts after a frozen broker has made the group fail.
    RestartAfterFailure,
    /// A drill holds the group for [`HOLD_MS`].
    DrillHold,
    /// One of several members leaves gracefully during a drill of a consumer's failure.
    ScaleDown,
}

/// The name under which [`crate::seed::ONLY`] lets a situation happen on the target of a completed family.
#[derive(Debug)]
struct AfterCompletion;

/// Where the applications run.
fn side() -> Side {
    if seed::is_named(&AfterCompletion) { Side::Target } else { Side::Source }
}

impl Situation {
    pub fn named() -> Option<Situation> {
        use Situation::*;
        let all = [
            UsualTraffic,
            FrozenBroker,
            KilledBroker,
            LongBrokerOutage,
            BurstWithoutBuilder,
            MovedGroup,
            BlindService,
            RestartAfterFailure,
            DrillHold,
            ScaleDown,
        ];
        all.into_iter().find(seed::is_named)
    }

    async fn happen(self, operator: &mut Operator) {
        let group = &ESTATE.groups[0];
        match self {
            Situation::UsualTraffic => {}
            Situation::FrozenBroker | Situation::RestartAfterFailure => {
                world::pause(Host::of(side()), 10_000);
                sleep(10_000).await;
            }
            Situation::KilledBroker | Situation::LongBrokerOutage => {
                let outage_ms = if self == Situation::KilledBroker { 5_000 } else { 30_000 };
                world::restart(Host::of(side()), outage_ms);
                sleep(outage_ms).await;
            }
            Situation::BurstWithoutBuilder => {
                operator.deployments.stop_group(group, side()).await;
                sleep(2_000).await;
                write(&mut Producer::new(side(), "burst", false), 0, 2, &[now(); 200]).await;
                sleep(5_000).await;
                operator.deployments.start_group(group, side()).await;
            }
            Situation::MovedGroup => {
                let cutover = Command::Move { verb: MoveKind::Cutover, group: group.name, partitions: None };
                cutover.repeat_until_done().await;
            }
            Situation::BlindService => {
                world::pause(active_host(), 8_000);
                sleep(8_000).await;
            }
            Situation::DrillHold => {
                drill(
                    json!({ "kind": "burst", "duration_ms": 1_000, "hold_ms": HOLD_MS, "group": group.name }),
                )
                .await;
            }
            Situation::ScaleDown => {
                let extra = group.members;
                operator.deployments.start_member(group, side(), extra).await;
                sleep(10_000).await;
                let scale_down = async {
                    sleep(15_000).await;
                    operator.deployments.stop_member(group, side(), extra).await;
                };
                let (ended, ()) =
                    tokio::join!(drill(json!({ "kind": "recovery", "failure": "consumer" })), scale_down);
                assert_eq!(ended.exit_code, Some(exit::GATE_INCONCLUSIVE), "{ended:?}");
            }
        }
    }
}

async fn drill(body: Value) -> OperationView {
    let ended = daemons::call(|service| {
        async move {
            let body = serde_json::from_value(body).unwrap();
            service.drill(FAMILY, body, operator_request()).await.unwrap().ended().await
        }
        .boxed()
    });
    ended.await.unwrap()
}

/// Makes the plan measure freshness, if the run has a situation.
pub fn extend_plan(plan: &mut String) {
    if Situation::named().is_some() {
        *plan = plan.replace("uncommitted:", &format!("freshness_budget: {BUDGET_MS}ms, uncommitted:"));
        writeln!(plan, "freshness: {{ interval: 1s, window: {WINDOW_MS}ms }}").unwrap();
    }
}

async fn write(producer: &mut Producer, partition: i32, stream: usize, created_at: &[u64]) {
    let start_ms = world::env().now_ms() - now() as i64;
    let mut records = Vec::new();
    for at in created_at {
        let id = LEDGER.lock().add(INPUT, partition, 1_000 + stream);
        CREATED_AT.lock().insert(id, *at);
        producer.timestamps_ms.insert(id, start_ms + *at as i64);
        records.push(id);
    }
    producer.write(INPUT, partition, &records).await.unwrap();
    for id in records {
        LEDGER.lock().settle(id, Fate::Acknowledged);
    }
}

/// Creates records at a steady rate, whether or not the broker takes them.
async fn produce(partition: i32, every_ms: u64) {
    let mut producer = Producer::new(side(), "steady", false);
    let mut next_at = now() + noise(every_ms);
    loop {
        sleep(next_at.saturating_sub(now()).max(1)).await;
        let stop_at = *STOP_AT.lock();
        if next_at >= stop_at {
            return;
        }
        let mut created_at = Vec::new();
        while next_at <= now().min(stop_at) {
            created_at.push(next_at);
            next_at += every_ms;
        }
        if !created_at.is_empty() {
            write(&mut producer, partition, partition as usize, &created_at).await;
        }
    }
}

/// Returns when the producers have stopped and every record is committed: the side and time of each commit.
async fn watch_commits() -> BTreeMap<RecordId, (Side, u64)> {
    let mut commits = BTreeMap::new();
    let mut seen = BTreeMap::new();
    loop {
        sleep(10).await;
        for (index, tenure) in LEDGER.lock().tenures.iter().enumerate() {
            let from = seen.insert(index, tenure.committed).unwrap_or(0);
            if tenure.group == ESTATE.groups[0].name {
                for id in &tenure.delivered[from..tenure.committed] {
                    commits.entry(*id).or_insert((tenure.side, now()));
                }
            }
        }
        let stop_at = *STOP_AT.lock();
        if now() > stop_at + 500 && CREATED_AT.lock().keys().all(|id| commits.contains_key(id)) {
            return commits;
        }
        assert!(now() < stop_at + RECOVERY_MS, "the group does not commit every record");
    }
}

/// The first group's report for each side, and its worst result in the evidence.
async fn reported() -> (Vec<GroupFreshness>, Option<Readiness>) {
    loop {
        let found = daemons::call(|service| {
            async move {
                let name = ESTATE.groups[0].name;
                let mut groups = service.measuring().freshness(FAMILY).await.ok()?.groups;
                groups.retain(|group| group.group == name);
                let domains = service.measuring().scorecard(FAMILY).await.ok()?.domains;
                let checks = domains.into_iter().flat_map(|domain| domain.checks);
                let checks = checks.filter(|it| it.check == Check::Freshness && it.subject == name);
                Some((groups, checks.filter(|it| it.entry.is_some()).map(|it| it.result).max()))
            }
            .boxed()
        });
        if let Some(Some(found)) = found.await {
            return found;
        }
        sleep(500).await;
    }
}

/// The course of a run after the link.
pub async fn run(situation: Situation, operator: &mut Operator) {
    crate::faults::mark_struck();
    if side() == Side::Target {
        completion::complete(operator).await;
    }
    operator.deployments.stop_producer().await;
    let course = async {
        sleep(BEFORE_MS).await;
        situation.happen(operator).await;
        *STOP_AT.lock() = now() + AFTER_MS;
    };
    // The first partition is hot.
    let producers = join_all([produce(0, 150), produce(1, 450)]);
    let (commits, _, ()) = tokio::join!(watch_commits(), producers, course);
    sleep(500).await;
    let since = now() - WINDOW_MS - WINDOW_SLACK_MS;
    let (groups, result) = reported().await;
    for seen in &groups {
        let created_at = CREATED_AT.lock();
        let in_window = commits.iter().filter(|(_, (side, at))| *side == seen.side && *at >= since);
        let times = in_window.filter_map(|(id, (_, at))| Some(at - created_at.get(id)?));
        let Some(truth) = Percentiles::of(times) else { continue };
        note(format_args!("the ledger has a p99 of {} ms, and the service {seen:?}", truth.p99_ms));
        compare(situation, seen, truth.p99_ms);
        if truth.p99_ms > BUDGET_MS + BUDGET_MS / 10 && situation != Situation::DrillHold {
            assert_ne!(result, Some(Readiness::Pass), "the scorecard passes a late group");
        }
    }
    match situation {
        Situation::UsualTraffic => assert_eq!(result, Some(Readiness::Pass)),
        Situation::BlindService => assert_eq!(result, Some(Readiness::Unknown)),
        Situation::FrozenBroker | Situation::BurstWithoutBuilder => assert_eq!(result, Some(Readiness::Fail)),
        Situation::RestartAfterFailure => restart_after_failure().await,
        Situation::MovedGroup => assert_eq!(groups.len(), 2, "a side has no records"),
        Situation::DrillHold => check_hold().await,
        Situation::KilledBroker | Situation::LongBrokerOutage | Situation::ScaleDown => {}
    }
    if matches!(situation, Situation::LongBrokerOutage | Situation::DrillHold) {
        let late_ms = late_time_ms(&commits);
        let charted_ms = time_over_budget_ms().await;
        assert!(
            charted_ms.abs_diff(late_ms) <= HISTORY_SLACK_MS,
            "late for {late_ms} ms, charted for {charted_ms} ms"
        );
    } else if side() == Side::Target && result == Some(Readiness::Fail) {
        raise_budget_after_completion().await;
    }
}

/// From the first record that was late until the last late commit.
fn late_time_ms(commits: &BTreeMap<RecordId, (Side, u64)>) -> u64 {
    let created_at = CREATED_AT.lock();
    let times = created_at.iter().map(|(id, at)| (at + BUDGET_MS, commits[id].1));
    let (due, committed): (Vec<u64>, Vec<u64>) = times.filter(|(due, committed)| committed > due).unzip();
    committed.into_iter().max().unwrap() - due.into_iter().min().unwrap()
}

/// Waits until the late records have left the window.
async fn time_over_budget_ms() -> u64 {
    *STOP_AT.lock() = now() + WINDOW_MS;
    produce(0, 450).await;
    let history = daemons::call(|service| {
        async move { service.measuring().freshness_history(FAMILY, ESTATE.groups[0].name) }.boxed()
    });
    history.await.flatten().unwrap().summaries().iter().map(|summary| summary.over_budget_ms).sum()
}

async fn check_hold() {
    for body in checker::evidence().await {
        assert!(!matches!(body, Body::Alarm { .. }), "the hold has raised an alarm: {body:?}");
    }
}

/// The alarm ends without any new record, because the plan evaluates the recorded figure again.
async fn raise_budget_after_completion() {
    let is_late = |alarms: &[Alarm]| alarms.iter().any(|alarm| alarm.kind == AlarmKind::FreshnessExceeded);
    completion::await_alarms("an exceeded budget", is_late).await;
    restarts::assert_return(&status().await.alarm_details).await;
    let plan =
        ESTATE.plan(FAMILY).replace(&format!("freshness_budget: {BUDGET_MS}ms"), "freshness_budget: 2m");
    let linked = daemons::call(|service| {
        async move { service.link("plan.yaml", &plan, &operator_request()).await.unwrap().ended().await }
            .boxed()
    });
    assert_eq!(linked.await.unwrap().exit_code, Some(exit::DONE));
    let is_about_source = |alarm: &Alarm| alarm.kind == AlarmKind::SourceUnobserved;
    completion::await_alarms("no alarm but the source's", |alarms| alarms.iter().all(is_about_source)).await;
    world::restart(active_host(), 1_000);
    assert_eq!(status().await.link.state, "completed");
    assert_eq!(reported().await.0[0].budget_ms, 120_000);
    checker::evidence().await;
}

fn compare(situation: Situation, seen: &GroupFreshness, truth_ms: u64) {
    let total = seen.total.expect("the service reports no records");
    let tolerance_ms = (truth_ms / 10).max(50) + TURN_MS;
    let is_true_bound = total.is_lower_bound(total.p99_ms) && total.p99_ms <= truth_ms + tolerance_ms;
    let is_unknown = situation == Situation::BlindService && seen.why_unknown.is_some() && !seen.is_late();
    assert!(
        total.p99_ms.abs_diff(truth_ms) <= tolerance_ms || (is_true_bound && seen.is_late()) || is_unknown,
        "the p99 is {truth_ms} ms, but the service reports {seen:?}"
    );
    let stages = seen.stages.iter().filter(|stage| !stage.is_parallel);
    assert_eq!(stages.map(|stage| stage.added.p99_ms).sum::<u64>(), total.p99_ms, "{seen:?}");
}

/// The new service gets enough fresh records and time for a first pass, but not a whole window.
async fn restart_after_failure() {
    world::restart(active_host(), 1_000);
    *STOP_AT.lock() = now() + WINDOW_MS * 3 / 4;
    produce(0, 450).await;
    let (groups, result) = reported().await;
    assert!(groups[0].samples >= 10 && !groups[0].is_late(), "{groups:?}");
    assert_eq!(result, Some(Readiness::Fail), "a restart has ended the failure");
}

fn assert_true_freshness(situations: &str, estate: &str, seeds: std::ops::Range<u64>) {
    let runner =
        Runner::new(&format!("{situations},{estate},Single,Idempotent,Held,Eager,Commands,Nothing"), "");
    sample(seeds).for_each(|seed| runner.assert_pass(seed..seed + 1));
}

#[test]
fn usual_traffic_and_a_burst_have_the_freshness_of_the_ledger() {
    assert_true_freshness("UsualTraffic", "Bundled", 0..1);
    assert_true_freshness("BurstWithoutBuilder", "Kafka", 1..2);
}

#[test]
fn every_record_that_waits_for_a_broker_counts() {
    assert_true_freshness("FrozenBroker", "Bundled", 0..2);
    assert_true_freshness("KilledBroker", "Bundled", 2..5);
    assert_true_freshness("LongBrokerOutage", "Bundled", 5..6);
}

#[test]
fn a_moved_group_has_the_freshness_of_the_ledger_on_each_side() {
    assert_true_freshness("MovedGroup", "Bundled,Kafka", 0..2);
}

#[test]
fn a_blind_service_passes_nothing_and_a_restart_ends_no_failure() {
    assert_true_freshness("BlindService", "Bundled", 0..1);
    assert_true_freshness("RestartAfterFailure", "Bundled", 1..2);
}

#[test]
fn a_completed_family_keeps_its_freshness_and_its_alarm_without_the_source() {
    assert_true_freshness("AfterCompletion,UsualTraffic", "Kafka", 0..1);
    assert_true_freshness("AfterCompletion,BurstWithoutBuilder", "Bundled", 0..1);
    assert_true_freshness("AfterCompletion,FrozenBroker", "Bundled", 1..2);
}

#[test]
fn an_outage_after_the_completion_is_measured_as_before() {
    assert_true_freshness("AfterCompletion,LongBrokerOutage", "Bundled", 0..2);
}

#[test]
fn a_hold_is_charted_at_its_own_time_and_raises_no_alarm() {
    assert_true_freshness("DrillHold,Fixes", "Bundled", 0..1);
}

#[test]
fn a_graceful_scale_down_is_no_consumer_failure() {
    assert_true_freshness("ScaleDown", "Bundled", 0..1);
}
