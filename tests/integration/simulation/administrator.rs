//! The changes of an administrator who does not think of the migration. The link must follow each change, or
//! raise an alarm whose fix ends with every record delivered.

use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_wire::client::admin::OffsetSpec;

use crate::agenda::{self, Change, Event};
use crate::client::{Client, Offsets};
use crate::commands::{Command, explain, producers_side, status};
use crate::deployments::Deployments;
use crate::estate::{ARCHIVE, ESTATE, FAMILY, INPUT, Target};
use crate::fixes::settle;
use crate::history::{cover, note};
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::operator::{await_progress, has_moved, record_of};
use crate::producer::{self, Producer};
use crate::topics::{self, Admin};
use crate::world::{Host, sleep};
use crate::{checker, faults};

/// The coverage of a change that has been checked. The change follows.
pub const SURVIVED: &str = "survived ";

/// Several topic checks, one offset sync and one poll of the groups fit into this time.
const FOLLOW_MS: u64 = 8_000;
const RAISE_BYTES: usize = 8_192;
const BOTH_SIDES: [Side; 2] = [Side::Source, Side::Target];
/// No other producer has this stream.
const REFILL_STREAM: usize = usize::MAX;
const REFILL_BATCH_RECORDS: i64 = 20;

/// When the producer writes the record that needs a raised limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    RecordLater,
    /// Before the link can have followed, if the changed cluster stores the producer's records first.
    RecordAtOnce,
}

pub async fn apply(deployments: &mut Deployments, event: Event) {
    let Event { change, phase, side } = event;
    note(format_args!("the administrator begins {event:?}"));
    faults::mark_struck();
    match change {
        Change::LargerRecords => Box::pin(raise_message_size(deployments, side)).await,
        Change::AddedPartition => Box::pin(add_partition(deployments, side)).await,
        Change::RecreatedSource => Box::pin(recreate_source(deployments)).await,
        Change::RetiredTopic => Box::pin(retire_archive(deployments)).await,
        Change::RestartedLeader => faults::restart_broker(Host::of(side), 200),
    }
    settle(deployments).await;
    await_progress().await;
    cover(format_args!("{SURVIVED}{change:?}"));
    cover(format_args!("{change:?} ({:?} {phase:?} {side})", ESTATE.target));
}

async fn raise_message_size(deployments: &mut Deployments, side: Side) {
    let bytes_max = topics::raise_message_bytes_max(RAISE_BYTES);
    let record_bytes = bytes_max - RAISE_BYTES / 2;
    let origin = producers_side(&status().await);
    let stores_first =
        deployments.producer_side() == Some(side) && (ESTATE.target == Target::Kafka || side == origin);
    let pace = agenda::choose(&[Pace::RecordLater, Pace::RecordAtOnce]);
    let writes_at_once = pace == Pace::RecordAtOnce && stores_first;
    Admin::connect(side).await.set_message_bytes_max(INPUT, bytes_max).await.unwrap();
    if writes_at_once {
        producer::write_large_record(record_bytes).await;
    }
    if is_reported().await {
        for side in BOTH_SIDES {
            Admin::connect(side).await.set_message_bytes_max(INPUT, bytes_max).await.unwrap();
        }
        sleep(FOLLOW_MS).await;
    }
    settle(deployments).await;
    if !writes_at_once {
        producer::write_large_record(record_bytes).await;
    }
    for side in BOTH_SIDES {
        let found = Admin::connect(side).await.message_bytes_max(INPUT).await;
        assert_eq!(found, bytes_max, "no alarm reports that the {side} has another max.message.bytes");
    }
}

async fn add_partition(deployments: &mut Deployments, side: Side) {
    let count = topics::partitions(INPUT) + 1;
    let extended = Admin::connect(side).await.extend(INPUT, count).await;
    if let Err(error) = extended {
        assert!(side == Side::Target && ESTATE.target == Target::Bundled, "the {side} fails: {error}");
        note(format_args!("the bundled broker rejects the partition: {error}"));
        return;
    }
    if is_reported().await {
        let other = Admin::connect(side.other()).await;
        if other.partition_count(INPUT).await < count {
            other.extend(INPUT, count).await.unwrap();
        }
        sleep(FOLLOW_MS).await;
    }
    settle(deployments).await;
    for side in BOTH_SIDES {
        let found = Admin::connect(side).await.partition_count(INPUT).await;
        assert_eq!(found, count, "no alarm reports that the {side} has another partition count");
    }
    topics::announce_added_partition();
}

/// Whether the link reports the change of the input topic instead of following it. Such a fix asks whether the
/// change is intended, and the administrator then makes it on both clusters.
async fn is_reported() -> bool {
    sleep(FOLLOW_MS).await;
    let status = status().await;
    let report = status.alarm_details.iter().find(|alarm| {
        let is_report = matches!(alarm.kind, AlarmKind::ChangeNotFollowed | AlarmKind::TopicSync);
        is_report && alarm.subject.topic.as_deref() == Some(INPUT)
    });
    if let Some(alarm) = report {
        cover(format_args!("a change reported as {:?}", alarm.kind));
    }
    report.is_some()
}

/// The applications have consumed everything, so the deletion itself loses no record. Their owners restart the
/// consumers that use the source, and do not think of those that have moved.
async fn recreate_source(deployments: &mut Deployments) {
    let mut producer_side = deployments.producer_side().unwrap();
    deployments.stop_producer().await;
    checker::await_deliveries().await;
    sleep(FOLLOW_MS).await;
    let before = status().await;
    let mut restarted = deployments.consumers_of(INPUT);
    restarted.retain(|(group, side)| *side == Side::Source || !has_moved(record_of(&before, group)));
    deployments.stop_each(&restarted).await;

    let source = Admin::connect(Side::Source).await;
    let old_ends = source.offsets(INPUT, OffsetSpec::Latest).await;
    note(format_args!("the source's topic is deleted at the offsets {old_ends:?}"));
    topics::mark_recreated();
    LEDGER.lock().release(INPUT);
    source.delete(INPUT).await;
    sleep(500).await;
    source.create(INPUT).await;
    let first_new = LEDGER.lock().records.len();
    write_past(old_ends).await;
    deployments.start_each(&restarted).await;

    sleep(FOLLOW_MS).await;
    check_no_old_offsets(first_new).await;
    settle(deployments).await;
    // A Kafka target takes no records before the producer cutover, which the fix may have undone.
    if ESTATE.target == Target::Kafka && producers_side(&status().await) == Side::Source {
        producer_side = Side::Source;
    }
    deployments.deploy_producer(producer_side).await;
}

async fn write_past(old_ends: Offsets) {
    let mut producer = Producer::new(Side::Source, "loader", false);
    for (partition, old_end) in old_ends {
        for _ in 0..=old_end / REFILL_BATCH_RECORDS {
            let records: Vec<RecordId> = (0..REFILL_BATCH_RECORDS)
                .map(|_| LEDGER.lock().add(INPUT, partition, REFILL_STREAM))
                .collect();
            producer.write(INPUT, partition, &records).await.unwrap();
            records.iter().for_each(|id| LEDGER.lock().settle(*id, Fate::Acknowledged));
        }
    }
}

/// A consumer that returned to the source with an offset of the old topic would skip records of the new one.
async fn check_no_old_offsets(first_new: RecordId) {
    let mut client = Client::new(Side::Source, "checker");
    for group in ESTATE.groups_of(FAMILY) {
        let partitions = (0..topics::partitions(INPUT)).collect();
        for (partition, offset) in client.committed(group.name, partitions).await.unwrap_or_default() {
            let has_progressed = LEDGER.lock().has_progressed(group.name, partition, first_new);
            if offset > 0 && !has_progressed {
                let status = status().await;
                panic!(
                    "{} has received no record of the new partition {partition}, but has the offset {offset} on \
                     the source; {}",
                    group.name,
                    explain(&status)
                );
            }
        }
    }
}

/// The source comes first, because the link rightly restores a target topic that the source still has.
async fn retire_archive(deployments: &mut Deployments) {
    if !topics::has_archive() {
        return;
    }
    for side in BOTH_SIDES {
        Admin::connect(side).await.delete(ARCHIVE).await;
        sleep(1_500).await;
    }
    topics::retire_archive();
    Command::Link.repeat_until_done().await;
    sleep(FOLLOW_MS).await;
    settle(deployments).await;
    for side in BOTH_SIDES {
        let partitions = Admin::connect(side).await.partition_count(ARCHIVE).await;
        assert_eq!(partitions, 0, "the retired topic has reappeared on the {side}");
    }
}
