//! Interleavings that random faults rarely or never produce. If [`crate::seed::ONLY`] names a case, the case
//! replaces the operator's random steps.

use towpath_api::FamilyStatus;
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::evidence::Body;
use towpath_plans::transition::MoveKind;

use crate::commands::{Command, status};
use crate::daemons::active_host;
use crate::estate::{ESTATE, INPUT, SHORT_HOLD_MS};
use crate::ledger::{Fate, LEDGER};
use crate::network::{self, Disturbance};
use crate::operator::{Operator, cut_over_the_rest, until};
use crate::producer::{Producer, produce_for};
use crate::world::{self, Host, NEVER, sleep};
use crate::{checker, crash_loops, expired_holds, faults, growth, seed, slow_members, storage};

pub const PRODUCER_CUTOVER: Command = Command::MoveProducers(MoveKind::Cutover);

#[derive(Clone, Copy, Debug)]
pub enum Case {
    /// A service loses only its store and keeps running, while its successor does the first producer cutover.
    SuccessorMovesProducers,
    /// The same without a standby, so the service keeps mirroring until an operator starts the successor.
    LoneServiceReplaced,
    /// As `LoneServiceReplaced`, but no record reveals the successor before the producer cutover.
    IdleServiceReplaced,
    /// After the gates have passed, the group commits records that the mirror has not seen.
    GroupAheadOfMirror,
    /// After the gates have passed, the source appends forwarded records that the mirror has not seen.
    ProducersAheadOfMirror,
    /// The fence expires between the final offsets and the switch, and the group advances on the source.
    FenceExpiresBeforeSwitch,
    /// The mirror skips markers during a store outage, and the service crashes before the store returns.
    CrashWithUnsavedMap,
    /// The service restarts after the target is lost. No task of the group runs then, which would otherwise
    /// remove the holder too.
    RestartWithoutTarget,
    /// The store fails between the last journal entry of a producer cutover and its evidence.
    OutageBeforeEvidence,
    /// The service crashes at that point.
    CrashBeforeEvidence,
    /// Nothing but records happens for a long time.
    SteadyTraffic,
    /// The service is suspended in the middle of a move, for longer than its holds last.
    HoldsExpire,
    /// The service is absent for as long after a cutover, and the old instances consume on the source.
    HoldExpiresAfterMove,
    /// The bundled broker keeps the hold of a moved group meanwhile, but not that of an interrupted rollback.
    BrokerKeepsHold,
    /// A group moves from an offset among records whose order differs between the clusters, and the service crashes
    /// after the switch.
    CrashAmongDirectWrites,
    /// The holder's LeaveGroup request arrives after the members have resumed.
    DelayedEviction,
    /// See [`crash_loops`].
    CrashLoop,
    /// The service gets almost no processor time, while both clusters are healthy.
    StarvedService,
    /// See [`slow_members`].
    SlowMembers,
}

impl Case {
    pub fn named() -> Option<Case> {
        use Case::*;
        let all = [
            SuccessorMovesProducers,
            LoneServiceReplaced,
            IdleServiceReplaced,
            GroupAheadOfMirror,
            ProducersAheadOfMirror,
            FenceExpiresBeforeSwitch,
            CrashWithUnsavedMap,
            RestartWithoutTarget,
            OutageBeforeEvidence,
            CrashBeforeEvidence,
            SteadyTraffic,
            HoldsExpire,
            HoldExpiresAfterMove,
            BrokerKeepsHold,
            CrashAmongDirectWrites,
            DelayedEviction,
            CrashLoop,
            StarvedService,
            SlowMembers,
        ];
        all.into_iter().find(seed::is_named)
    }

    /// The value of [`crate::seed::ONLY`] for this case. `estate` names what the case needs.
    pub fn choices(self, estate: &str) -> String {
        format!("{self:?},{estate},Held,Eager,Commands,Nothing")
    }

    pub async fn run(self, operator: &mut Operator) {
        faults::mark_struck();
        // Every partition gets a saved offset map, and the service learns of its standby.
        produce_for(6).await;
        match self {
            Case::SuccessorMovesProducers => successor_moves_producers(operator).await,
            Case::LoneServiceReplaced => {
                mirror_without_store(operator).await;
                replace_lone_service(operator).await;
            }
            Case::IdleServiceReplaced => {
                mirror_without_store(operator).await;
                operator.deployments.stop_producer().await;
                checker::complete_log(Side::Target, INPUT).await;
                replace_lone_service(operator).await;
            }
            Case::GroupAheadOfMirror => {
                run_with_fault(group_cutover(), "cutover:before:journal:fencing", delay_mirror).await;
            }
            Case::ProducersAheadOfMirror => {
                operator.deployments.deploy_producer(Side::Target).await;
                run_with_fault(PRODUCER_CUTOVER, "producers:cutover:begun", delay_mirror).await;
            }
            Case::FenceExpiresBeforeSwitch => fence_expires_before_switch().await,
            Case::CrashWithUnsavedMap => {
                storage::deny(active_host(), 12_500);
                produce_for(12).await;
                world::restart(active_host(), 1_000);
                produce_for(5).await;
                // The diff would only block the cutover.
                checker::complete_log(Side::Target, INPUT).await;
            }
            Case::RestartWithoutTarget => restart_without_target(operator).await,
            Case::OutageBeforeEvidence => outage_before_evidence(operator).await,
            Case::CrashBeforeEvidence => crash_before_evidence(operator).await,
            Case::SteadyTraffic => growth::run().await,
            Case::CrashAmongDirectWrites => crash_among_direct_writes(operator).await,
            Case::DelayedEviction => {
                faults::plant("holder:before:evict", |service| {
                    network::disturb(service, Host::Source, Disturbance::Blocked, 15_000);
                    faults::mark_lasting(15_000);
                });
                group_cutover().repeat_until_done().await;
            }
            Case::HoldsExpire => expired_holds::run(operator).await,
            Case::HoldExpiresAfterMove => expired_holds::run_after_move(operator).await,
            Case::BrokerKeepsHold => expired_holds::run_with_broker_heartbeats(operator).await,
            Case::CrashLoop => crash_loops::run(operator).await,
            Case::StarvedService => starve_service().await,
            Case::SlowMembers => slow_members::run(operator).await,
        }
    }
}

async fn successor_moves_producers(operator: &mut Operator) {
    operator.deployments.deploy_producer_for_cutover().await;
    let replaced = active_host();
    storage::deny(replaced, NEVER);
    until("the standby does not take over", |_| active_host() != replaced).await;
    cut_over_the_rest().await;
    operator.await_recovery().await;
    produce_for(5).await;
    storage::restore(replaced);
}

async fn mirror_without_store(operator: &mut Operator) {
    group_cutover().repeat_until_done().await;
    operator.await_recovery().await;
    storage::deny(Host::ServiceA, NEVER);
    produce_for(8).await;
    // The group is on the target, so it receives new records only through the mirror.
    operator.await_recovery().await;
}

async fn replace_lone_service(operator: &mut Operator) {
    world::restart(Host::ServiceB, 0);
    until("the successor does not take over", |_| active_host() == Host::ServiceB).await;
    cut_over_the_rest().await;
    // The successor first copies direct writes, and then writes back.
    for side in [Side::Source, Side::Target] {
        operator.deployments.deploy_producer(side).await;
        produce_for(5).await;
    }
    // A restarted process would take the journal over again.
    world::restart(Host::ServiceA, NEVER);
    checker::complete_log(Side::Target, INPUT).await;
}

async fn fence_expires_before_switch() {
    let suspend = |service| world::pause(service, SHORT_HOLD_MS + 20_000);
    run_with_fault(group_cutover(), "cutover:before:journal:recorded", suspend).await;
    produce_for(8).await;
    // The checker permits what an expired hold reports, but this expiry was detectable before the switch.
    let repeats = checker::repeats(&ESTATE.groups[0], false).len();
    assert!(repeats == 0, "committed twice: {repeats} records from before the switch");
}

/// The group consumes the source's direct writes, but not the record that precedes their copies on the target.
async fn crash_among_direct_writes(operator: &mut Operator) {
    PRODUCER_CUTOVER.repeat_until_done().await;
    produce_for(3).await;
    world::pause(active_host(), 8_000);
    let mut producer = Producer::new(Side::Target, "redeployed", false);
    for partition in 0..ESTATE.partitions {
        let record = LEDGER.lock().add(INPUT, partition, usize::MAX);
        producer.write(INPUT, partition, &[record]).await.unwrap();
        LEDGER.lock().settle(record, Fate::Acknowledged);
    }
    produce_for(3).await;
    operator.deployments.stop_group(&ESTATE.groups[0], Side::Source).await;
    produce_for(6).await;
    faults::plant("cutover:after:switch", |service| world::restart(service, 1_000));
    group_cutover().repeat_until_done().await;
    assert!(!faults::is_planted(), "the service has not crashed");
}

async fn restart_without_target(operator: &mut Operator) {
    group_cutover().repeat_until_done().await;
    operator.deployments.deploy_producer(Side::Source).await;
    operator.await_recovery().await;
    world::restart(Host::Target, NEVER);
    operator.deployments.kill_consumers(Side::Target);
    world::restart(active_host(), 1_000);
    Command::RollbackWithoutTarget.repeat_until_done().await;
    let since = LEDGER.lock().records.len();
    produce_for(10).await;
    let has_resumed = LEDGER.lock().has_progressed(ESTATE.groups[0].name, 0, since);
    assert!(has_resumed, "the group stays held on the source");
    operator.restore_target().await;
}

async fn outage_before_evidence(operator: &mut Operator) {
    operator.deployments.deploy_producer_for_cutover().await;
    run_with_fault(PRODUCER_CUTOVER, "producers:cutover:ended", |service| storage::deny(service, NEVER))
        .await;
    // Once the service has noticed the outage, only that cause is listed.
    let kinds = [AlarmKind::EvidenceUnwritten, AlarmKind::StoreUnavailable];
    let has_alarm = |it: &FamilyStatus| it.alarm_details.iter().any(|alarm| kinds.contains(&alarm.kind));
    assert!(has_alarm(&status().await), "no alarm reports the missing evidence");
    storage::restore(active_host());
    until("the alarm does not end", |it| !has_alarm(it)).await;
    assert_one_producer_cutover().await;
}

async fn crash_before_evidence(operator: &mut Operator) {
    operator.deployments.deploy_producer_for_cutover().await;
    faults::plant("producers:cutover:ended", |service| world::restart(service, 1_000));
    PRODUCER_CUTOVER.repeat_until_done().await;
    assert!(!faults::is_planted(), "the service has not crashed");
    operator.await_recovery().await;
    assert_one_producer_cutover().await;
}

async fn assert_one_producer_cutover() {
    let evidence = checker::evidence().await;
    let cutovers =
        evidence.iter().filter(|it| matches!(it, Body::ProducersChanged { side: Side::Target, .. }));
    assert_eq!(cutovers.count(), 1, "the evidence does not have the producer cutover once");
}

async fn starve_service() {
    for _ in 0..10 {
        world::pause(active_host(), 6_000);
        sleep(5_900).await;
        // The source responds within 400 ms, but the service has lost the processor again by then.
        world::pause(Host::Source, 400);
        sleep(150).await;
    }
    produce_for(10).await;
    for body in checker::evidence().await {
        if let Body::Alarm { alarm: Some(alarm), .. } = body {
            assert_ne!(alarm.kind, AlarmKind::ClusterUnreachable, "{alarm}");
        }
    }
}

pub fn group_cutover() -> Command {
    Command::Move { verb: MoveKind::Cutover, group: ESTATE.groups[0].name, partitions: None }
}

/// The applications advance while the service is suspended. The mirror receives their records still later,
/// but within `pause_max`.
fn delay_mirror(service: Host) {
    world::pause(service, 3_000);
    network::disturb(Host::Source, service, Disturbance::LateFetches, 6_500);
}

/// Repeats the command until it reaches `point`. That attempt must succeed despite the fault.
async fn run_with_fault(command: Command, point: &'static str, strike: fn(Host)) {
    faults::plant(point, strike);
    for _ in 0..10 {
        let has_succeeded = command.run().await.is_some();
        if !faults::is_planted() {
            assert!(has_succeeded, "{command:?} fails after the fault at {point}");
            return;
        }
        sleep(5_000).await;
    }
    panic!("{command:?} does not reach {point}");
}
