//! Interleavings with workers that random faults rarely or never produce. If [`seed::ONLY`] names a case, the
//! case replaces the operator's random steps.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use towpath_broker::BrokerConfig;
use towpath_plans::Side;
use towpath_plans::alarms::{AlarmKind, FixAction};
use towpath_plans::gates::Verdict;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, delete_records, offset_commit};
use towpath_wire::client::{Client as AdminClient, TopicPartition};

use self::WorkerCase::*;
use crate::cases::{PRODUCER_CUTOVER, group_cutover};
use crate::checker::complete_log;
use crate::client::{Client, Offsets};
use crate::commands::{Command, explain, run_fix, status};
use crate::estate::{ESTATE, FAMILY, INPUT};
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::network::{self, Disturbance};
use crate::operator::{Operator, RECOVERY_MS, until};
use crate::producer::{Producer, produce_for};
use crate::runner::Runner;
use crate::worker_faults::{self, Moment};
use crate::world::{self, Host, NEVER, WORKERS, now, sleep, within};
use crate::{daemons, faults, seed, workers};

/// The removal of a silent worker takes 6 s, and the next worker may be in a long poll of 2 s.
const LAG_MAX_MS: u64 = 12_000;
/// Less than the removal of a silent worker takes, and than `pause_max`.
const DRAIN_MAX_MS: u64 = 3_500;
/// Within this time, the link repeats a suspended worker's records, and the target expires their producer.
const SUSPENSION_MS: u64 = LAG_MAX_MS + 3_000;
const PRODUCER_EXPIRY_MS: u64 = 600_000;
const LOG_START: i64 = 3;
/// The streams of the records that the cases write; see [`crate::ledger::Record::stream`].
const SOURCE_STREAM: usize = 1_000;
const TARGET_STREAM: usize = 1_001;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerCase {
    /// A worker is suspended with a grant of old records. It resumes after the link has repeated them, and
    /// the target has expired the producer's state.
    SuspendedWithGrant,
    /// The same, but the batch is already in the socket, so the target appends it again.
    LateBatch,
    /// As `LateBatch`, and the link's next batch follows before the link checks the end of the log.
    LateBatchBeforeNext,
    SilentWorker,
    /// The workers are suspended while a cutover waits for records.
    SilentDuringDrain,
    /// A worker reaches the service and the source, but not the target.
    FailingWorker,
    /// The link gets the producer ID for direct writes during a worker's fetch. That fetch returns the first
    /// copy before the link has its acknowledgement.
    CopyDuringFetch,
    /// In this case and the next two, the source's log start offsets are above 0.
    CrashBeforeFirstWrite,
    CrashAfterFirstWrite,
    JoinAtFirstWrite,
    /// The family rests twice, and loses a worker during the second rest.
    RestWithWorkers,
}

impl WorkerCase {
    pub fn named() -> Option<WorkerCase> {
        let all = [
            SuspendedWithGrant,
            LateBatch,
            LateBatchBeforeNext,
            SilentWorker,
            SilentDuringDrain,
            FailingWorker,
            CopyDuringFetch,
            CrashBeforeFirstWrite,
            CrashAfterFirstWrite,
            JoinAtFirstWrite,
            RestWithWorkers,
        ];
        all.into_iter().find(seed::is_named)
    }

    /// The value of [`seed::ONLY`] for this case.
    pub fn choices(self, target: &str) -> String {
        format!("{self:?},{target},Workers,Single,Idempotent,Held,Eager,Commands,Nothing")
    }

    pub fn has_late_log_start(self) -> bool {
        matches!(self, CrashBeforeFirstWrite | CrashAfterFirstWrite | JoinAtFirstWrite)
    }

    /// A duplicate stops the migration, and the checker expects no direct write before a producer move.
    pub fn ends_the_run(self) -> bool {
        matches!(self, LateBatch | LateBatchBeforeNext | CopyDuringFetch)
    }

    /// Like Kafka, the bundled broker expires a producer by the timestamp of its last batch.
    pub fn configure_target(self, config: &mut BrokerConfig) {
        if matches!(self, SuspendedWithGrant | LateBatch | LateBatchBeforeNext) {
            config.storage.producer_expiry = Duration::from_millis(PRODUCER_EXPIRY_MS);
            config.storage.maintenance_interval = Duration::from_secs(1);
        }
    }

    /// Runs while the source's topic is new and has no clients.
    pub async fn prepare(self, source: &AdminClient) {
        faults::mark_struck();
        if self.has_late_log_start() {
            raise_log_start(source).await;
        }
        if self == CrashBeforeFirstWrite {
            worker_faults::plant(Moment::BeforeWrite, |hop| world::restart(hop.sender, 2_000));
        } else if self == CrashAfterFirstWrite {
            worker_faults::plant(Moment::AfterWrite, |hop| world::restart(hop.sender, 2_000));
        } else if self == JoinAtFirstWrite {
            worker_faults::plant(Moment::BeforeWrite, |hop| {
                network::disturb(hop.sender, hop.receiver, Disturbance::Blocked, 2_000);
                world::restart(Host::WorkerB, 0);
            });
        }
    }

    pub async fn run(self, operator: &mut Operator) {
        // Every worker gets its connections, and every partition a saved offset map.
        produce_for(4).await;
        operator.deployments.stop_producer().await;
        await_mirror().await;
        match self {
            SuspendedWithGrant => suspended_with_grant().await,
            LateBatch | LateBatchBeforeNext => return late_batch(self).await,
            SilentWorker => {
                world::pause(Host::WorkerA, NEVER);
                write_to_each_partition().await;
                await_mirror().await;
                world::pause(Host::WorkerA, 0);
            }
            SilentDuringDrain => silent_during_drain().await,
            FailingWorker => {
                network::disturb(Host::WorkerA, Host::Target, Disturbance::Reset, NEVER);
                write_to_each_partition().await;
                await_mirror().await;
                network::disturb(Host::WorkerA, Host::Target, Disturbance::Reset, 0);
            }
            CopyDuringFetch => copy_during_fetch().await,
            CrashBeforeFirstWrite | CrashAfterFirstWrite | JoinAtFirstWrite => {}
            RestWithWorkers => {
                await_rest().await;
                wake_through_worker().await;
                await_rest().await;
                world::restart(Host::WorkerA, NEVER);
                wake_through_worker().await;
            }
        }
        assert!(!worker_faults::is_planted(), "the planted fault has not struck");
        let status = status().await;
        let is_halted = status.alarm_details.iter().any(|alarm| alarm.kind == AlarmKind::MirrorHalted);
        assert!(!is_halted, "the mirror has halted; {}", explain(&status));
        operator.deployments.deploy_producer(Side::Source).await;
    }
}

async fn suspended_with_grant() {
    worker_faults::plant(Moment::WriteJob, |hop| {
        world::pause(hop.receiver, SUSPENSION_MS);
        // A suspended machine has not received the end of its connection either.
        network::disturb(hop.sender, hop.receiver, Disturbance::Blocked, SUSPENSION_MS + 1_000);
    });
    write(Side::Source, 0, 2 * PRODUCER_EXPIRY_MS).await;
    await_mirror().await;
    sleep(world::runs_from(suspended_worker()) + 3_000 - now()).await;
    complete_log(Side::Target, INPUT).await;
}

async fn late_batch(case: WorkerCase) {
    Command::Diff.repeat_until_done().await;
    worker_faults::plant(Moment::BeforeWrite, |hop| world::pause(hop.sender, SUSPENSION_MS));
    let record = write(Side::Source, 0, 2 * PRODUCER_EXPIRY_MS).await;
    await_mirror().await;
    let worker = suspended_worker();
    let batch_leaves_at = world::runs_from(worker);
    // The worker would close the connection, and the broker might then discard the request.
    world::pause(worker, NEVER);
    sleep(batch_leaves_at - now()).await;
    if case == LateBatchBeforeNext {
        write(Side::Source, 0, 0).await;
    }
    let duplicated = async {
        while copies_on_target(record).await < 2 {
            sleep(100).await;
        }
    };
    within(3_000, duplicated).await.expect("the target has not appended the late batch");
    assert!(Command::Diff.run().await.is_none(), "the diff reports equality despite a duplicate");
    // If the link takes the duplicate for a direct write, the fix of that alarm must not hide the duplicate.
    let _ = run_fix(FixAction::CopyDirectWrites.of(FAMILY)).await;
    for command in [Command::Diff, group_cutover(), PRODUCER_CUTOVER] {
        let has_succeeded = command.run().await.is_some();
        let status = status().await;
        assert!(!has_succeeded, "{command:?} succeeds despite a duplicate; {}", explain(&status));
    }
    let kinds = [AlarmKind::MirrorHalted, AlarmKind::MovesHalted, AlarmKind::Differences];
    until("no alarm reports the duplicate", |status| {
        status.alarm_details.iter().any(|alarm| kinds.contains(&alarm.kind))
    })
    .await;
    assert_ne!(status().await.diff.verdict, Verdict::Pass);
}

async fn silent_during_drain() {
    faults::plant("cutover:before:await_drain", |service| {
        // The records below are written before the drain lists the end offsets.
        world::pause(service, 500);
        world::pause(Host::WorkerA, SUSPENSION_MS);
        world::pause(Host::WorkerB, SUSPENSION_MS);
    });
    let watch = async {
        within(RECOVERY_MS, await_failpoint()).await.expect("the cutover does not reach its drain");
        faults::plant("cutover:after:await_drain", |_| {});
        write_to_each_partition().await;
        within(DRAIN_MAX_MS, await_failpoint()).await.expect("the move's pause exceeds its bound");
    };
    tokio::join!(group_cutover().repeat_until_done(), watch);
}

async fn copy_during_fetch() {
    write(Side::Target, 0, 0).await;
    worker_faults::plant(Moment::WriteToSource, |hop| network::delay_responses(hop.connection, 2_500));
    if let Err(failure) = run_fix(FixAction::CopyDirectWrites.of(FAMILY)).await {
        panic!("the direct write is not copied: {}", failure.problem);
    }
    // When these records have arrived, the mirror has passed the copy.
    write_to_each_partition().await;
    await_mirror().await;
    complete_log(Side::Source, INPUT).await;
}

/// The deleted records are not in the ledger, and the groups begin after them.
async fn raise_log_start(source: &AdminClient) {
    let mut producer = Producer::new(Side::Source, "earlier", false);
    let mut offsets = BTreeMap::new();
    for partition in 0..ESTATE.partitions {
        producer.write(INPUT, partition, &[RecordId::MAX; LOG_START as usize]).await.unwrap();
        let id = TopicPartition::new(INPUT, partition);
        let deleted = delete_records(source, &[(id.clone(), LOG_START)]).await.unwrap();
        assert!(deleted.values().all(Result::is_ok), "{deleted:?}");
        offsets.insert(id, CommittedOffset { offset: LOG_START, leader_epoch: -1, metadata: None });
    }
    for group in &ESTATE.groups {
        let committed = offset_commit(source, group.name, &CommitAs::NonMember, &offsets).await.unwrap();
        assert!(committed.values().all(Result::is_ok), "{committed:?}");
    }
}

async fn await_rest() {
    let deadline = now() + RECOVERY_MS;
    loop {
        let is_resting = daemons::call(|service| {
            async move { service.family(FAMILY).is_ok_and(|running| running.link.mirror.schedule.is_resting()) }
                .boxed()
        });
        if is_resting.await == Some(true) {
            return;
        }
        assert!(now() < deadline, "the idle family does not rest");
        sleep(1_000).await;
    }
}

async fn wake_through_worker() {
    let writes_before = workers::acknowledged_writes();
    write_to_each_partition().await;
    await_mirror().await;
    assert!(workers::acknowledged_writes() > writes_before, "no worker copies after the rest");
}

async fn await_mirror() {
    if within(LAG_MAX_MS, complete_log(Side::Target, INPUT)).await.is_none() {
        let status = status().await;
        panic!("the mirror lag exceeds its bound; {}", explain(&status));
    }
}

async fn await_failpoint() {
    while faults::is_planted() {
        sleep(10).await;
    }
}

fn suspended_worker() -> Host {
    let is_suspended = |worker: &Host| world::is_up(*worker) && world::runs_from(*worker) > now();
    WORKERS.into_iter().find(is_suspended).expect("no worker is suspended")
}

async fn copies_on_target(record: RecordId) -> usize {
    let mut client = Client::new(Side::Target, "checker");
    let fetched = client.fetch(INPUT, &Offsets::from([(0, 0)])).await.unwrap();
    fetched.iter().flat_map(|partition| &partition.records).filter(|(_, id)| *id == record).count()
}

async fn write_to_each_partition() {
    for partition in 0..ESTATE.partitions {
        write(Side::Source, partition, 0).await;
    }
}

async fn write(side: Side, partition: i32, age_ms: u64) -> RecordId {
    let stream = if side == Side::Source { SOURCE_STREAM } else { TARGET_STREAM };
    let record = LEDGER.lock().add(INPUT, partition, stream);
    let mut producer = Producer::new(side, "till", false);
    producer.timestamps_ms.insert(record, world::env().now_ms() - age_ms as i64);
    producer.write(INPUT, partition, &[record]).await.unwrap();
    LEDGER.lock().settle(record, Fate::Acknowledged);
    record
}

#[test]
fn a_late_batch_after_the_producer_expiry_stops_the_migration() {
    Runner::new(&LateBatch.choices("Kafka"), "").assert_pass(0..1);
}

/// In some seeds, the periodic check of the log comes first.
#[test]
fn the_next_batch_does_not_hide_a_late_batch() {
    Runner::new(&LateBatchBeforeNext.choices("Kafka"), "").assert_pass(0..2);
}

#[test]
fn a_change_of_worker_before_the_first_acknowledgement_halts_nothing() {
    for case in [CrashBeforeFirstWrite, CrashAfterFirstWrite, JoinAtFirstWrite] {
        for target in ["Bundled", "Kafka"] {
            Runner::new(&case.choices(target), "").assert_pass(0..1);
        }
    }
}

#[test]
fn an_idle_family_with_workers_rests_and_wakes() {
    for target in ["Bundled", "Kafka"] {
        Runner::new(&RestWithWorkers.choices(target), "").assert_pass(0..1);
    }
}
