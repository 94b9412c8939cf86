//! The service is absent for longer than its holds last.
//!
//! If it is suspended in one state of a move onto Kafka, the evidence and the status must report the expiry on each
//! side where members have resumed. If the group has moved, it must not consume on the target what its old instances
//! have consumed on the source meanwhile.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use towpath_api::FamilyStatus;
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::evidence::Body;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::OffsetSpec;

use crate::cases::{Case, group_cutover};
use crate::client::{Client, check, text};
use crate::commands::{Command, is_at_rest};
use crate::daemons::active_host;
use crate::estate::{ESTATE, Group, Protocol, SHORT_HOLD_MS};
use crate::history::cover;
use crate::ledger::LEDGER;
use crate::network::{self, Disturbance};
use crate::operator::{Operator, until};
use crate::producer::produce_for;
use crate::runner::Runner;
use crate::topics::Admin;
use crate::world::{self, Host, now, sleep};
use crate::{checker, faults, producer, seed};

/// The evidence follows the alarm, and may wait for the end of a move.
const EVIDENCE_WITHIN_MS: u64 = 30_000;
const BOTH_SIDES: [Side; 2] = [Side::Source, Side::Target];

static SUSPENDED_AT: AtomicU64 = AtomicU64::new(0);

/// The move that the suspension interrupts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interrupted {
    WholeCutover,
    PartialCutover,
    /// The next cutover begins before any round of the group's duties, and the service crashes in it.
    PartialCutoverBeforeCrash,
    /// The cutover of the partitions that a partial cutover has left on the source.
    Extension,
    WholeRollback,
    PartialRollback,
}

const MOVES: [Interrupted; 6] = [
    Interrupted::WholeCutover,
    Interrupted::PartialCutover,
    Interrupted::PartialCutoverBeforeCrash,
    Interrupted::Extension,
    Interrupted::WholeRollback,
    Interrupted::PartialRollback,
];

impl Interrupted {
    fn verb(self) -> MoveKind {
        match self {
            Self::WholeCutover | Self::PartialCutover | Self::PartialCutoverBeforeCrash | Self::Extension => {
                MoveKind::Cutover
            }
            Self::WholeRollback | Self::PartialRollback => MoveKind::Rollback,
        }
    }

    /// The states of the move, as the journal names them.
    fn states(self) -> Vec<&'static str> {
        let mut states = vec!["preflight", "fencing", "draining", "final_offsets", "recorded", "verifying"];
        if self.verb() == MoveKind::Rollback {
            states.push("committed");
        }
        states
    }
}

pub async fn run(operator: &mut Operator) {
    let group = &ESTATE.groups[0];
    let interrupted = seed::choose(&MOVES);
    let cutover = |partitions| Command::Move { verb: MoveKind::Cutover, group: group.name, partitions };
    let rollback = Command::Move { verb: MoveKind::Rollback, group: group.name, partitions: None };
    let (preparation, command) = match interrupted {
        Interrupted::WholeCutover => (None, cutover(None)),
        Interrupted::PartialCutover | Interrupted::PartialCutoverBeforeCrash => (None, cutover(Some(1))),
        Interrupted::Extension => (Some(cutover(Some(1))), cutover(None)),
        Interrupted::WholeRollback => (Some(cutover(None)), rollback),
        Interrupted::PartialRollback => (Some(cutover(Some(1))), rollback),
    };
    if let Some(preparation) = preparation {
        preparation.repeat_until_done().await;
        operator.await_recovery().await;
    }
    let point =
        seed::ONLY.split(',').find(|choice| choice.contains(':')).expect("the choices name a failpoint");
    run_until_struck(command, point, suspend).await;
    let crashes = interrupted == Interrupted::PartialCutoverBeforeCrash;
    if crashes {
        run_until_struck(cutover(None), "cutover:after:switch", |service| world::restart(service, 1_000))
            .await;
        until("the cutover does not end", is_at_rest).await;
    }
    producer::keep_busy();

    let sides = sides_that_resumed(group);
    assert!(!sides.is_empty(), "no hold has expired");
    for side in sides {
        // Only the evidence survives a restart.
        if !crashes {
            let problem = format!("no alarm reports the expiry on the {side}");
            until(&problem, |status| has_alarm(status, group, side)).await;
        }
        let redelivered_max = await_evidence(group, side).await;
        let produced = LEDGER.lock().records.len() as u64;
        assert!(redelivered_max <= produced, "the bound {redelivered_max} exceeds all {produced} records");
        cover(reported_on(side));
    }
}

/// What happens while the service of a moved group is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    Killed,
    Suspended,
    /// The returning service is killed too, when it has stopped both sides.
    KilledTwice,
    /// The old instances are stopped, and somebody resets the source's offsets to the end.
    OffsetsReset,
}

pub async fn run_after_move(operator: &mut Operator) {
    let group = &ESTATE.groups[0];
    let absence =
        seed::choose(&[Absence::Killed, Absence::Suspended, Absence::KilledTwice, Absence::OffsetsReset]);
    operator.deployments.deploy_producer(Side::Source).await;
    group_cutover().repeat_until_done().await;
    operator.await_recovery().await;
    if absence == Absence::OffsetsReset {
        operator.deployments.stop_group(group, Side::Source).await;
    }
    produce_for(5).await;

    let absence_ms = suspension_ms();
    faults::mark_lasting(absence_ms);
    SUSPENDED_AT.store(now(), Relaxed);
    // The bundled broker would keep the holder's session alive.
    network::disturb(Host::Target, Host::Source, Disturbance::Reset, absence_ms);
    if absence == Absence::Suspended {
        world::pause(active_host(), absence_ms);
    } else {
        world::restart(active_host(), absence_ms);
    }
    if absence == Absence::KilledTwice {
        faults::plant("expiry:after:stop", |service| world::restart(service, 1_000));
    }
    let first_unmirrored = LEDGER.lock().records.len();
    produce_for(absence_ms / 1_000 - 2).await;
    if absence == Absence::OffsetsReset {
        // The ledger fails the run if the group skips a record.
        reset_to_end(group).await;
    } else {
        assert!(sides_that_resumed(group).contains(&Side::Source), "the hold has not expired");
    }
    produce_for(15).await;
    operator.await_recovery().await;

    let mut delivered = BTreeSet::new();
    for tenure in LEDGER.lock().tenures.iter().filter(|it| it.group == group.name) {
        for id in tenure.delivered.iter().filter(|id| **id >= first_unmirrored) {
            assert!(delivered.insert(*id), "record {id} was mirrored after the expiry, and delivered twice");
        }
    }
    assert!(!faults::is_planted(), "the service has not stopped the group on the target");
    let redelivered_max = await_evidence(group, Side::Source).await;
    if matches!(absence, Absence::Killed | Absence::Suspended) {
        assert!(
            redelivered_max < delivered.len() as u64 / 2,
            "the bound {redelivered_max} has skipped records"
        );
    }
}

pub async fn run_with_broker_heartbeats(operator: &mut Operator) {
    let group = &ESTATE.groups[0];
    operator.deployments.deploy_producer(Side::Source).await;
    group_cutover().repeat_until_done().await;
    operator.await_recovery().await;
    // The holder's generation is then no longer the one in the journal.
    operator.deployments.stop_member(group, Side::Source, 0).await;
    operator.deployments.start_member(group, Side::Source, 0).await;
    produce_for(12).await;

    kill(active_host());
    sleep(5_000).await;
    world::restart(Host::Target, 1_000);
    sleep(suspension_ms()).await;
    assert!(!sides_that_resumed(group).contains(&Side::Source), "the old instances have resumed");
    operator.await_recovery().await;
    let has_expired = checker::evidence().await.iter().any(|body| matches!(body, Body::FenceLapsed { .. }));
    assert!(!has_expired, "the hold has expired");

    // The target has stopped the group, so the broker must let the hold expire.
    let rollback = Command::Move { verb: MoveKind::Rollback, group: group.name, partitions: None };
    run_until_struck(rollback, "rollback:after:journal:draining", kill).await;
    sleep(suspension_ms()).await;
    assert!(sides_that_resumed(group).contains(&Side::Source), "the group stays stopped on both sides");
}

fn kill(service: Host) {
    SUSPENDED_AT.store(now(), Relaxed);
    faults::mark_lasting(suspension_ms());
    world::restart(service, suspension_ms());
}

async fn reset_to_end(group: &Group) {
    let ends = Admin::connect(Side::Source).await.offsets(group.topic, OffsetSpec::Latest).await;
    let partitions = ends.into_iter().map(|(partition, end)| {
        OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(end)
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text(group.topic))
        .with_partitions(partitions.collect());
    let request = OffsetCommitRequest::default().with_group_id(text(group.name)).with_topics(vec![topic]);
    let response = Client::new(Side::Source, "administrator").send(9, &request).await.unwrap();
    response.topics[0].partitions.iter().try_for_each(|it| check(it.error_code)).unwrap();
}

/// Repeats the command until it reaches `point`. That attempt may fail.
async fn run_until_struck(command: Command, point: &'static str, strike: fn(Host)) {
    faults::plant(point, strike);
    for _ in 0..10 {
        command.run().await;
        if !faults::is_planted() {
            return;
        }
    }
    panic!("{command:?} does not reach {point}");
}

fn reported_on(side: Side) -> String {
    format!("a reported expiry on the {side}")
}

fn suspension_ms() -> u64 {
    match ESTATE.groups[0].protocol {
        // The voter has a longer session than the seats, and is still a member afterwards.
        Protocol::Kip848 => SHORT_HOLD_MS + 10_000,
        // Parked members also wait for the session of the rebalance trigger.
        Protocol::Eager | Protocol::Cooperative => SHORT_HOLD_MS + 25_000,
    }
}

fn suspend(service: Host) {
    SUSPENDED_AT.store(now(), Relaxed);
    world::pause(service, suspension_ms());
}

/// The sides on which a member received a partition late in the suspension. Only an expiry explains that.
fn sides_that_resumed(group: &Group) -> BTreeSet<Side> {
    let suspended_at = SUSPENDED_AT.load(Relaxed);
    let late = suspended_at + SHORT_HOLD_MS / 2..suspended_at + suspension_ms();
    let ledger = LEDGER.lock();
    let resumed = ledger.tenures.iter().filter(|it| it.group == group.name && late.contains(&it.began_at));
    resumed.map(|tenure| tenure.side).collect()
}

fn has_alarm(status: &FamilyStatus, group: &Group, side: Side) -> bool {
    let cluster = if side == Side::Source { &status.source.name } else { &status.target.name };
    status.alarm_details.iter().any(|alarm| {
        alarm.kind == AlarmKind::HoldExpired
            && alarm.subject.group.as_deref() == Some(group.name)
            && alarm.subject.cluster.as_ref() == Some(cluster)
            && alarm.redelivered_max.is_some()
    })
}

/// Returns the reported bound. At the end of the run, the checker compares the bounds with the ledger.
async fn await_evidence(subject: &Group, side: Side) -> u64 {
    let deadline = now() + EVIDENCE_WITHIN_MS;
    loop {
        for body in checker::evidence().await {
            if let Body::FenceLapsed { group, repeated_max, is_on_target, .. } = body
                && group == subject.name
                && is_on_target == (side == Side::Target)
            {
                return repeated_max;
            }
        }
        assert!(now() < deadline, "the evidence lacks the expiry on the {side}");
        sleep(5_000).await;
    }
}

/// Runs the case in a process of its own. Returns the sides on which an expiry was required and reported.
fn reported_sides(interrupted: Interrupted, protocol: Protocol, state: &str) -> Vec<Side> {
    let choices = format!(
        "{:?},{interrupted:?},{protocol:?},{}:after:journal:{state},Kafka,ShortHolds,Held,Idempotent,Commands,Nothing",
        Case::HoldsExpire,
        interrupted.verb()
    );
    let run = Runner::new(&choices, "").run(0);
    assert_eq!(run.violation, None, "TOWPATH_ONLY={choices}\n{}", run.history);
    BOTH_SIDES.into_iter().filter(|side| run.history.contains(&reported_on(*side))).collect()
}

fn assert_passes_after_move(absence: Absence, estate: &str) {
    let choices =
        format!("{:?},{absence:?},{estate},ShortHolds,Held,Commands,Nothing", Case::HoldExpiresAfterMove);
    Runner::new(&choices, "").assert_pass(0..1);
}

#[test]
fn a_moved_group_does_not_repeat_what_it_consumed_while_the_service_was_suspended() {
    assert_passes_after_move(Absence::Suspended, "Kafka,Kip848,Transactional");
}

#[test]
fn a_crash_after_the_stop_of_both_sides_repeats_no_record() {
    assert_passes_after_move(Absence::KilledTwice, "Bundled,Cooperative,Idempotent");
}

#[test]
fn offsets_that_were_reset_during_an_expiry_skip_no_record() {
    assert_passes_after_move(Absence::OffsetsReset, "Kafka,Eager,Idempotent");
}

#[test]
fn an_undone_partial_cutover_reports_the_expired_seats_on_both_sides() {
    assert_eq!(reported_sides(Interrupted::PartialCutover, Protocol::Kip848, "draining"), BOTH_SIDES);
}

#[test]
fn the_report_of_an_expiry_survives_a_crash_in_the_next_move() {
    assert_eq!(
        reported_sides(Interrupted::PartialCutoverBeforeCrash, Protocol::Kip848, "draining"),
        BOTH_SIDES
    );
}

#[test]
fn a_rollback_after_its_commit_reports_the_expired_holders_on_both_sides() {
    assert_eq!(reported_sides(Interrupted::WholeRollback, Protocol::Eager, "committed"), BOTH_SIDES);
}

#[test]
fn an_undone_rollback_reports_the_expired_holders_on_both_sides() {
    assert_eq!(reported_sides(Interrupted::WholeRollback, Protocol::Eager, "draining"), BOTH_SIDES);
}

#[test]
#[ignore = "takes minutes"]
fn an_expired_hold_is_reported_in_every_state_of_every_move() {
    for interrupted in MOVES.into_iter().filter(|it| *it != Interrupted::PartialCutoverBeforeCrash) {
        for state in interrupted.states() {
            assert!(!reported_sides(interrupted, Protocol::Kip848, state).is_empty());
            // A Kafka target supports partial cutovers only with seats.
            if matches!(interrupted, Interrupted::WholeCutover | Interrupted::WholeRollback) {
                assert!(!reported_sides(interrupted, Protocol::Eager, state).is_empty());
            }
        }
    }
}
