//! Checks the guarantees at the end of a run, from the ledger, both clusters' logs and the exported evidence.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use towpath_api::Outcome;
use towpath_plans::Side;
use towpath_plans::evidence::{Body, Entry, RedeliveryBasis, verify};
use towpath_plans::transition::GroupState;
use towpath_wire::client::admin::OffsetSpec;

use crate::agenda::{self, AGENDA, Change};
use crate::client::{Client, Offsets};
use crate::commands::Command;
use crate::daemons::call;
use crate::estate::{ESTATE, FAMILY, Group, INPUT, Kind, OUTPUT, Services, Target, Writes};
use crate::faults;
use crate::history::cover;
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::operator::until_in;
use crate::topics::{self, Admin};
use crate::worker_cases::WorkerCase;
use crate::world::{now, sleep};

/// The offset of each committed record of one topic on one side.
type Log = BTreeMap<RecordId, i64>;

const CATCH_UP_MS: u64 = 60_000;

pub async fn check() {
    await_deliveries().await;
    for family in ESTATE.families() {
        check_family(family).await;
    }
}

async fn check_family(family: &'static str) {
    let mut records = 0;
    for topic in ESTATE.topics_of(family) {
        let source = complete_log(Side::Source, topic).await;
        let target = complete_log(Side::Target, topic).await;
        assert!(source.keys().eq(target.keys()), "the sides have different records in {topic}");
        // Padding is not idempotent, so a request that is late or repeated shifts the source's offsets.
        let is_padded = topic != INPUT || ESTATE.writes == Writes::Transactional;
        let may_differ =
            ESTATE.target == Target::Kafka || (is_padded && faults::have_struck()) || topics::was_recreated();
        assert!(may_differ || source == target, "the offsets of {topic} differ");
        records += source.len() as u64;
        for group in &ESTATE.groups {
            if group.topic == topic {
                check_rollback_offsets(group, &source).await;
            }
        }
    }
    check_diff(family, records).await;
    let evidence = evidence_of(family).await;
    for group in ESTATE.groups_of(family) {
        let reported = Reported::of(group, &evidence);
        assert_eq!(reported.state, Some(GroupState::OnTarget), "the evidence lacks the last move");
        check_one_side_commits(group, &reported);
        check_redeliveries(group, &reported);
    }
}

/// From record `first_disturbed` on, a fault or writes on both clusters may have shifted offsets.
pub async fn check_identical_offsets(first_disturbed: RecordId) {
    for topic in ESTATE.topics() {
        let source = complete_log(Side::Source, topic).await;
        let target = complete_log(Side::Target, topic).await;
        for (id, offset) in source.range(..first_disturbed) {
            assert_eq!(
                target.get(id),
                Some(offset),
                "record {id} of {topic} has another offset on the target"
            );
        }
    }
}

/// After a cancel, the clusters differ. Only the guarantees for the groups remain.
pub async fn check_cancelled() {
    await_deliveries().await;
    let evidence = evidence().await;
    for group in &ESTATE.groups {
        check_redeliveries(group, &Reported::of(group, &evidence));
    }
}

/// Waits until every group has received every acknowledged record.
pub async fn await_deliveries() {
    for group in &ESTATE.groups {
        until_in(group.family, "a group lacks a record", |_| {
            LEDGER.lock().first_undelivered(group.name).is_none()
        })
        .await;
    }
}

/// Waits until the side has every acknowledged record that it must keep, and returns only such records.
pub async fn complete_log(side: Side, topic: &str) -> Log {
    let mut client = Client::new(side, "checker");
    let may_start_late =
        agenda::is_active() || WorkerCase::named().is_some_and(WorkerCase::has_late_log_start);
    let mut next: Offsets = if may_start_late {
        Admin::connect(side).await.offsets(topic, OffsetSpec::Earliest).await
    } else {
        (0..ESTATE.partitions).map(|partition| (partition, 0)).collect()
    };
    let produced_to = if topic == OUTPUT { INPUT } else { topic };
    let mut log = Log::new();
    let mut last_of_stream = BTreeMap::new();
    let deadline = now() + CATCH_UP_MS;
    loop {
        for fetched in client.fetch(topic, &next).await.unwrap() {
            next.insert(fetched.partition, fetched.next_offset);
            for (offset, id) in fetched.records {
                let record = &LEDGER.lock().records[id];
                let place =
                    format!("record {id} at offset {offset} of {topic}-{} on the {side}", fetched.partition);
                assert!(record.fate != Fate::Aborted, "aborted: {place}");
                assert!(record.partition == fetched.partition, "misplaced: {place}");
                assert!(log.insert(id, offset).is_none(), "written twice: {place}");
                assert!(
                    last_of_stream.insert((record.partition, record.stream), id) < Some(id),
                    "reordered: {place}"
                );
            }
        }
        let Some(missing) = first_missing(&log, produced_to) else {
            log.retain(|id, _| LEDGER.lock().records[*id].is_kept);
            return log;
        };
        assert!(now() < deadline, "lost: record {missing} of {topic} on the {side}");
        sleep(500).await;
    }
}

fn first_missing(log: &Log, topic: &str) -> Option<RecordId> {
    let ledger = LEDGER.lock();
    ledger.acknowledged(topic).find(|id| ledger.records[*id].is_kept && !log.contains_key(id))
}

/// A group that returned to the source without the service would repeat nothing.
async fn check_rollback_offsets(group: &Group, source: &Log) {
    let mut client = Client::new(Side::Source, "checker");
    let deadline = now() + CATCH_UP_MS;
    loop {
        let partitions = (0..topics::partitions(group.topic)).collect();
        let committed = client.committed(group.name, partitions).await.unwrap_or_default();
        if source
            .iter()
            .all(|(id, offset)| Some(offset) < committed.get(&LEDGER.lock().records[*id].partition))
        {
            return;
        }
        assert!(now() < deadline, "the offsets of {} on the source stay at {committed:?}", group.name);
        sleep(1_000).await;
    }
}

async fn check_diff(family: &'static str, committed: u64) {
    let Some(Outcome::Diff(report)) = Command::Diff.repeat_in(family).await.outcome else {
        panic!("the diff has no report")
    };
    if !AGENDA.keeps_every_record() {
        return;
    }
    // The bundled broker also stores aborted records, and the diff compares them.
    let has_aborts =
        ESTATE.is_exactly_once() || LEDGER.lock().records.iter().any(|it| it.fate != Fate::Acknowledged);
    let is_right = if ESTATE.target == Target::Bundled && has_aborts {
        report.records >= committed
    } else {
        report.records == committed
    };
    assert!(is_right, "the diff reports {} records instead of {committed}: {report:?}", report.records);
}

pub async fn evidence() -> Vec<Body> {
    evidence_of(FAMILY).await
}

pub async fn evidence_of(family: &'static str) -> Vec<Body> {
    let exported = call(move |service| {
        async move {
            let bundle = service.evidence_bundle(family).await.unwrap();
            verify(&bundle, Some(service.public_key())).expect("the evidence verifies");
            service.evidence_lines(family).await.unwrap()
        }
        .boxed()
    });
    let lines = exported.await.unwrap();
    lines.iter().for_each(|line| tracing::debug!("{}", line.json));
    lines.iter().map(|line| serde_json::from_str::<Entry>(&line.json).unwrap().body).collect()
}

/// What the evidence says about one group. `docs/guarantees.md` lists each of these exceptions.
#[derive(Debug, Default)]
struct Reported {
    state: Option<GroupState>,
    /// The number of records that may have been processed and committed on both sides.
    repeated: u64,
    /// The number of records that members may have consumed without a chance to commit.
    uncommitted: u64,
    /// Members were removed, and the report does not claim to know how far they had read.
    has_uncounted_removal: bool,
    has_expired_hold: bool,
}

impl Reported {
    fn of(subject: &Group, evidence: &[Body]) -> Reported {
        let mut reported = Reported::default();
        let mut has_direct_writes = false;
        for body in evidence {
            match body {
                Body::GroupChanged { group, to, .. } if group == subject.name => {
                    reported.state = Some(*to);
                    let is_interrupted = matches!(to, GroupState::Undoing | GroupState::SourceOnly);
                    reported.has_uncounted_removal |=
                        is_interrupted && matches!(subject.kind, Kind::Fenced | Kind::Forwarded);
                }
                Body::Resumed { group, redelivery: Some(redelivery), alarms, .. }
                    if group == subject.name =>
                {
                    // A move warns when it repeats records so that the group skips no direct write.
                    if has_direct_writes && !alarms.is_empty() {
                        reported.repeated += redelivery.records_max;
                    } else if redelivery.basis != RedeliveryBasis::InOrder {
                        reported.uncommitted += redelivery.records_max;
                    }
                }
                Body::Resumed { group, redelivery: None, .. } if group == subject.name => {
                    reported.has_uncounted_removal = true
                }
                Body::TargetLost { group, repeated, .. } if group == subject.name => {
                    reported.repeated += repeated.iter().map(|range| range.records()).sum::<u64>();
                }
                Body::FenceLapsed { group, repeated_max, .. } if group == subject.name => {
                    reported.has_expired_hold = true;
                    reported.repeated += repeated_max;
                }
                Body::MembersEvicted { group, .. } if group == subject.name => {
                    reported.has_uncounted_removal = true
                }
                // The producer changes to a Kafka target, or back, only after its move.
                Body::ProducersChanged { .. } => has_direct_writes = ESTATE.target == Target::Kafka,
                _ => {}
            }
        }
        reported
    }
}

fn check_one_side_commits(group: &Group, reported: &Reported) {
    let ledger = LEDGER.lock();
    let tenures = || ledger.tenures.iter().filter(|it| it.group == group.name);
    // No seat holds a new partition of a KIP-848 group at first.
    let may_expire = ESTATE.services == Services::ShortHolds || AGENDA.has(Change::AddedPartition);
    if reported.has_expired_hold && may_expire {
        cover("expired hold");
    } else if let Some(at) = tenures().find_map(|it| it.stale_commit_at) {
        panic!("two members of {} committed one partition at {at} ms; {reported:?}", group.name);
    }
    let last = tenures().max_by_key(|it| it.delivered.last()).unwrap();
    assert_eq!(last.side, Side::Target, "the group does not consume where the status says");
}

/// For each record that the group has processed again, when that tenure began.
pub fn repeats(group: &Group, with_uncommitted: bool) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let mut repeats = Vec::new();
    for tenure in LEDGER.lock().tenures.iter().filter(|it| it.group == group.name) {
        let counted =
            if with_uncommitted && !tenure.has_own_fault { tenure.delivered.len() } else { tenure.committed };
        let again = tenure.delivered[..counted].iter().filter(|id| !seen.insert(**id));
        repeats.extend(again.map(|_| tenure.began_at));
    }
    repeats
}

fn check_redeliveries(group: &Group, reported: &Reported) {
    let check = |what: &str, repeats: Vec<u64>, limit: u64| {
        let (count, times) = (repeats.len() as u64, BTreeSet::from_iter(repeats));
        assert!(
            count <= limit,
            "{what} twice: {count} records of {}, from {times:?} ms; {reported:?}",
            group.name
        );
    };
    if !repeats(group, true).is_empty() {
        cover("redelivery");
    }
    check("committed", repeats(group, false), reported.repeated);
    if group.kind == Kind::Held && !faults::have_struck() {
        check("without a fault, delivered", repeats(group, true), reported.repeated);
    } else if !reported.has_uncounted_removal {
        check("delivered", repeats(group, true), reported.repeated + reported.uncommitted);
    }
}
