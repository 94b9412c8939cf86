//! A Produce request arrives late, and some of its records are removed before the link repeats it.

use kafka_protocol::messages::ApiKey;
use towpath_env::Env;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::{Cluster, LateProduce};
use towpath_tests::estate::serve;
use towpath_tests::wait;
use towpath_tests::workers::scale_to;
use towpath_wire::batch::BatchBuilder;

use super::direct_writes::files;
use super::identical::{IDENTICAL, TRANSLATED, alarm, delete_before, link, values};
use super::{Estate, FAMILY, LIMIT, assert_done, request};

/// Each letter is the key of a record. The log cleaner removes the `late` records whose keys are in `newer`.
#[derive(Clone, Copy, Debug)]
struct Case {
    late: &'static str,
    newer: &'static str,
    overtaken_by: usize,
}

const FIRST_REMOVED: Case = Case { late: "abcd", newer: "ab", overtaken_by: 0 };
const CASES: [Case; 6] = [
    FIRST_REMOVED,
    Case { overtaken_by: 1, ..FIRST_REMOVED },
    Case { late: "abcd", newer: "bc", overtaken_by: 0 },
    Case { late: "abcd", newer: "bc", overtaken_by: 1 },
    // The broker takes the repetition for a duplicate, and acknowledges it.
    Case { late: "a", newer: "a", overtaken_by: 0 },
    Case { late: "a", newer: "a", overtaken_by: 1 },
];

fn cluster(estate: &Estate, side: Side) -> &Cluster {
    if side == Side::Source { &estate.source } else { &estate.target }
}

async fn write(cluster: &Cluster, keys: &str, version: &str) {
    for key in keys.chars() {
        let mut batch = BatchBuilder::new(0);
        let value = format!("{version} {key}");
        batch.append(Env::real().now_ms(), Some(&[key as u8]), Some(value.as_bytes()), &[]);
        cluster.produce(batch).await;
    }
}

/// Both sides have one record.
async fn linked(keys: &str) -> Estate {
    let estate = Estate::start(&[("cleanup.policy", "compact"), ("delete.retention.ms", "604800000")]).await;
    write(&estate.source, "x", "first").await;
    link(&estate, keys).await;
    estate.mirrored(Side::Source, 1).await;
    estate
}

async fn await_last_record(estate: &Estate, side: Side) {
    let last = values(cluster(estate, side), true).await.into_values().next_back();
    wait::until("the copy of the last record", LIMIT, async || {
        let copies = values(cluster(estate, side.other()), true).await;
        Ok((copies.into_values().next_back() == last).then_some(()))
    })
    .await
    .unwrap();
}

impl Case {
    /// Writes to `side`, and runs `before_failure` while the link still waits for its response.
    async fn delay(self, estate: &Estate, side: Side, before_failure: impl FnOnce()) {
        let (read, written) = (cluster(estate, side), cluster(estate, side.other()));
        assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
        write(read, self.late, "old").await;
        let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
        mirror.check_tails().await.unwrap();
        let paused = written.pause_requests(ApiKey::Produce);
        written.rules.lock().late_produce =
            Some(LateProduce { overtaken_by: self.overtaken_by, request: None });
        assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
        paused.await_first().await;
        write(read, self.newer, "new").await;
        mirror.check_tails().await.unwrap();
        let removed = self.late.chars().zip(1..).filter(|(key, _)| self.newer.contains(*key));
        read.rules.lock().compacted = removed.map(|(_, offset)| offset).collect();
        before_failure();
        paused.release();
    }

    async fn assert_copied_once(self, estate: &Estate, side: Side) {
        let (read, written) = (cluster(estate, side), cluster(estate, side.other()));
        let replicator = estate.replicator();
        let mapping = replicator.mapping().unwrap();
        let end = (1 + self.late.len() + self.newer.len()) as i64;
        estate.mirrored(side, end).await;
        wait::until("the copies", LIMIT, async || Ok(mapping.lock().strays(side).is_none().then_some(())))
            .await
            .unwrap();
        write(read, "z", "last").await;
        await_last_record(estate, side).await;
        estate.mirrored(side, end + 1).await;
        assert!(written.rules.lock().late_produce.is_none(), "{self:?}");
        let copies = values(written, true).await;
        for (offset, value) in values(read, true).await {
            let found = Vec::from_iter(copies.iter().filter(|(_, copy)| **copy == value).map(|(at, _)| *at));
            assert_eq!(found.len(), 1, "{self:?}: {value:?} in {copies:?}");
            let mapped = mapping.lock().record(side, offset);
            assert!(mapped.is_none_or(|mapped| mapped == found[0]), "{self:?}: {offset} maps to {mapped:?}");
        }
        estate.assert_equal().await;
    }

    async fn run(self, estate: Estate, side: Side) {
        self.delay(&estate, side, || {}).await;
        self.assert_copied_once(&estate, side).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mirror_copies_each_record_once() {
    for case in CASES {
        case.run(linked(TRANSLATED).await, Side::Source).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_copies_each_record_once() {
    for case in CASES {
        let estate = linked(TRANSLATED).await;
        scale_to(&estate.service, 1).await.unwrap();
        case.run(estate, Side::Source).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_is_written_back_once() {
    for case in CASES {
        let estate = linked(TRANSLATED).await;
        assert_done(&estate.move_producers(MoveKind::Cutover).await);
        case.run(estate, Side::Target).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_accepts_that_the_target_compacts_ahead_of_the_write_back() {
    let estate = linked(TRANSLATED).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    write(&estate.target, "abc", "old").await;
    estate.mirrored(Side::Target, 4).await;
    assert_done(&estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    write(&estate.target, "a", "new").await;
    estate.target.rules.lock().compacted = [1].into();
    let diff = estate.service.diff(FAMILY, true, &request()).await.unwrap().ended().await;
    assert_eq!(diff.error.unwrap().message, "some records could not be compared yet");
    assert_done(&estate.service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    estate.mirrored(Side::Target, 5).await;
    estate.assert_equal().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_direct_write_is_copied_once() {
    for case in CASES {
        let estate = linked(TRANSLATED).await;
        assert_done(&estate.move_producers(MoveKind::Cutover).await);
        case.run(estate, Side::Source).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_service_copies_each_record_once() {
    for case in CASES {
        let estate = linked(TRANSLATED).await;
        case.delay(&estate, Side::Source, || estate.source.rules.lock().denies_fetches = true).await;
        let estate = estate.restarted().await;
        estate.source.rules.lock().denies_fetches = false;
        case.assert_copied_once(&estate, Side::Source).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_stay_identical_unless_the_late_request_follows_the_padding() {
    for overtaken_by in [0, 1] {
        let case = Case { overtaken_by, ..FIRST_REMOVED };
        let estate = linked(IDENTICAL).await;
        case.delay(&estate, Side::Source, || {}).await;
        case.assert_copied_once(&estate, Side::Source).await;
        assert_eq!(estate.replicator().mapping().unwrap().lock().parted().is_some(), overtaken_by == 0);
        estate.stop().await;
    }
}

enum Removed {
    First(i64),
    CompactedAt(i64),
}

/// The service crashes while its copy of the `late` direct writes is delayed, and the source removes some of them.
/// The store has no trace of that copy.
async fn crash_during_copy(case: Case, removed: Removed, are_writes_saved: bool) -> Estate {
    let estate = Estate::start(&[]).await;
    write(&estate.source, "x", "first").await;
    link(&estate, TRANSLATED).await;
    estate.mirrored(Side::Source, 1).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let Estate { source, target, service, folder } = estate;
    let mirror = service.family(FAMILY).unwrap().link.mirror.clone();
    assert_done(&service.pause(FAMILY, &request()).await.unwrap().ended().await);
    mirror.prepare_copies().await;
    mirror.maps.save().await.unwrap();
    let maps = folder.path().join("journal/linker/maps");
    let mut saved = files(&maps);
    write(&source, case.late, "old").await;
    mirror.check_tails().await.unwrap();
    if are_writes_saved {
        mirror.maps.save().await.unwrap();
        saved = files(&maps);
    }
    let paused = target.pause_requests(ApiKey::Produce);
    target.rules.lock().late_produce = Some(LateProduce { overtaken_by: case.overtaken_by, request: None });
    assert_done(&service.resume(FAMILY, Vec::new(), &request()).await.unwrap().ended().await);
    paused.await_first().await;
    source.rules.lock().denies_fetches = true;
    paused.release();
    let withheld = async || Ok(target.rules.lock().late_produce.as_ref().unwrap().request.clone());
    wait::until("the delayed request", LIMIT, withheld).await.unwrap();
    service.close().await;
    drop((service, mirror));
    files(&maps).difference(&saved).for_each(|file| std::fs::remove_file(file).unwrap());
    source.rules.lock().denies_fetches = false;
    match removed {
        Removed::First(records) => delete_before(&source, 1 + records).await,
        Removed::CompactedAt(offset) => source.rules.lock().compacted = vec![offset],
    }
    write(&source, case.newer, "new").await;
    let service = serve(&folder, &source, &target).await;
    wait::until("the family to run", LIMIT, async || Ok(service.family(FAMILY).ok())).await.unwrap();
    Estate { source, target, service, folder }
}

async fn assert_direct_writes_copied_once(estate: &Estate) {
    let mirror = estate.service.family(FAMILY).unwrap().link.mirror.clone();
    mirror.check_tails().await.unwrap();
    let are_copied = async || Ok(mirror.strays_waiting().is_empty().then_some(()));
    wait::until("the copies", LIMIT, are_copied).await.unwrap();
    write(&estate.source, "z", "last").await;
    await_last_record(estate, Side::Source).await;
    assert!(estate.target.rules.lock().late_produce.is_none());
    let copies = values(&estate.target, true).await;
    for value in values(&estate.source, true).await.values() {
        assert_eq!(copies.values().filter(|copy| *copy == value).count(), 1, "{value:?} in {copies:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsaved_copy_of_deleted_direct_writes_displaces_and_repeats_no_record() {
    for (deleted, newer) in [(2, "cd"), (1, "c"), (1, "cd"), (1, "")] {
        for overtaken_by in [0, 1] {
            let case = Case { late: "ab", newer, overtaken_by };
            let estate = crash_during_copy(case, Removed::First(deleted), false).await;
            assert_direct_writes_copied_once(&estate).await;
            estate.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsaved_copy_that_no_batch_competes_with_raises_an_alarm() {
    for are_writes_saved in [true, false] {
        let case = Case { late: "a", newer: "", overtaken_by: 0 };
        let estate = crash_during_copy(case, Removed::First(1), are_writes_saved).await;
        alarm(&estate, "a delayed copy may reach the target at offset 1 or later").await;
        assert_direct_writes_copied_once(&estate).await;
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_copy_of_compacted_direct_writes_raises_an_alarm() {
    let estate = linked(TRANSLATED).await;
    assert_done(&estate.move_producers(MoveKind::Cutover).await);
    let paused = estate.target.pause_requests(ApiKey::Produce);
    write(&estate.source, "a", "old").await;
    paused.await_first().await;
    estate.target.rules.lock().paused = None;
    write(&estate.target, "a", "new").await;
    estate.mirrored(Side::Target, 2).await;
    estate.source.rules.lock().compacted = vec![1];
    estate.target.rules.lock().late_produce = Some(LateProduce { overtaken_by: 0, request: None });
    paused.release();
    alarm(&estate, "a delayed copy may reach the target at offset 1 or later").await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsaved_copy_of_direct_writes_that_are_then_compacted_raises_an_alarm() {
    for (offset, newer, are_writes_saved) in [(1, "a", false), (2, "b", true)] {
        let case = Case { late: "ab", newer, overtaken_by: 0 };
        let estate = crash_during_copy(case, Removed::CompactedAt(offset), are_writes_saved).await;
        alarm(&estate, "a delayed copy may reach the target at offset 1 or later").await;
        estate.stop().await;
    }
}
