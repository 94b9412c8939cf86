//! Missing and corrupt objects: what clients see, the alert, the repair, and the acceptance of a loss.

use std::ops::Range;

use futures::FutureExt;
use kafka_protocol::ResponseError::{CoordinatorLoadInProgress, KafkaStorageError};
use kafka_protocol::messages::{EndTxnRequest, InitProducerIdRequest};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use towpath_env::{Env, Problem};
use towpath_shared_log::SharedLog;
use towpath_shared_log::fault::{Faults, FaultyStore};
use towpath_wire::batch::{BatchBuilder, ControlKind, split};

use super::backup_workload::{Backups, location};
use super::client::{Client, To, committed, fetch_request, offset_fetch_error, offset_fetch_request, text};
use super::workloads::write_transaction;
use super::world::{World, ms};
use crate::audit::{self, Audit, Options};
use crate::backup::backup_key;
use crate::metadata::entry::CompactionAdvanced;
use crate::metadata::{Metadata, ObjectId, portable};
use crate::partition::{ProducerEpoch, stored_states};
use crate::storage::SegmentStore;

const OPTIONS: Options = Options { checksums: false, grace: std::time::Duration::from_secs(1 << 32) };

/// Each restart writes one segment, and all groups share a partition.
pub fn start(configure: impl FnOnce(&mut crate::BrokerConfig)) -> World {
    let mut world = World::new(1);
    world.tick = ms(50);
    world.config.cluster = None;
    world.config.groups.offsets_partitions = 1;
    world.config.transactions.state_partitions = 1;
    world.config.storage.segment_age_max = ms(600_000);
    world.config.storage.maintenance_interval = ms(1_000);
    world.config.storage.merge_layers_max = 0;
    configure(&mut world.config);
    world.start_all(1..=1);
    world.run(async |mut client| client.create_topic("events", 1, &[("retention.ms", "-1")]).await);
    world
}

pub fn restart(world: &mut World) {
    world.stop(1);
    world.start_all(1..=1);
}

/// Writes one segment with these records, and with a commit of their end by each group.
pub fn write(world: &mut World, values: Range<i64>, groups: &'static [&'static str]) -> ObjectId {
    world.run(async move |mut client| {
        for value in values.clone() {
            client.produce("events", 0, BatchBuilder::new(0), value).await;
        }
        for group in groups {
            client.commit_offset(group, values.end).await;
        }
    });
    restart(world);
    let image = world.image();
    image.segments(image.topic("events").unwrap().id, 0).unwrap().ranges().last().unwrap().object
}

pub fn delete(world: &World, object: ObjectId) {
    world.objects.delete(&SegmentStore::segment_key(object).into()).now_or_never().unwrap().unwrap();
}

/// The error code and the values of one fetch.
pub fn fetch(world: &mut World, offset: i64) -> (i16, Vec<i64>) {
    let request = fetch_request("events", 0, offset);
    let response = world.run(async move |mut client| client.send(1, 12, &request).await).unwrap();
    let data = &response.responses[0].partitions[0];
    (data.error_code, committed(data).0.into_iter().map(|(_, value)| value).collect())
}

fn offset_of(world: &mut World, group: &'static str) -> i64 {
    world.run(async move |mut client| client.committed_offset(group).await)
}

fn change(store: &InMemory, key: String, change: impl FnOnce(&mut Vec<u8>)) {
    let key = key.into();
    let mut content =
        async { store.get(&key).await?.bytes().await }.now_or_never().unwrap().unwrap().to_vec();
    change(&mut content);
    store.put(&key, content.into()).now_or_never().unwrap().unwrap();
}

pub fn repair(world: &mut World, backups: &Backups) -> Audit {
    let (now, store, backups) = (world.now, world.objects.clone(), backups.objects.clone());
    world.run(async move |client| {
        audit::repair(&location(&client, now, store), &[location(&client, now, backups)], OPTIONS)
            .await
            .unwrap()
    })
}

pub fn accept(world: &mut World, count: u64) -> Result<Audit, Problem> {
    accept_with(world, &Backups::default(), count)
}

fn accept_with(world: &mut World, backups: &Backups, count: u64) -> Result<Audit, Problem> {
    let (now, stores) = (world.now, [world.objects.clone(), backups.objects.clone()]);
    world.run(async move |client| {
        let [store, backups] = stores.map(|objects| location(&client, now, objects));
        audit::accept_loss(&store, &[backups], count, OPTIONS).await
    })
}

fn await_alert(world: &mut World, objects: i64) {
    world.until("the alert has changed", |world| {
        world.broker(1).partitions.shared.metrics.maintenance.damaged_objects.get() == objects
            && world.image().damage.found.is_empty() == (objects == 0)
    });
}

/// A backup verifies every byte, and the restored store is audited.
fn assert_healthy(world: &mut World, values: &[i64]) {
    assert_eq!(world.run(async |mut client| client.read_all("events", 0).await), values);
    await_alert(world, 0);
    let backups = Backups::default();
    backups.take(world).unwrap();
    backups.restore(world, "", 1);
}

#[test]
fn a_lost_segment_affects_only_its_own_offsets_until_it_is_repaired() {
    let mut world = start(|_| {});
    write(&mut world, 0..3, &["active", "idle"]);
    let lost = write(&mut world, 3..6, &["active", "idle", "new"]);
    write(&mut world, 6..9, &["active"]);
    let backups = Backups::default();
    backups.take(&mut world).unwrap();
    delete(&world, lost);
    restart(&mut world);
    assert_eq!(offset_of(&mut world, "active"), 9);
    assert_eq!(fetch(&mut world, 0), (0, vec![0, 1, 2]));
    assert_eq!(fetch(&mut world, 3), (KafkaStorageError.code(), vec![]));
    assert_eq!(fetch(&mut world, 6), (0, vec![6, 7, 8]));
    for group in ["idle", "new"] {
        let response =
            world.run(async move |mut client| client.send(1, 7, &offset_fetch_request(group)).await);
        assert_eq!(offset_fetch_error(&response.unwrap()), CoordinatorLoadInProgress.code());
    }
    await_alert(&mut world, 1);
    world.run(async |mut client| client.commit_offset("active", 10).await);
    change(&backups.objects, backup_key(lost), |bytes| bytes[30] ^= 1);
    let unrepaired = repair(&mut world, &backups);
    assert_eq!(
        (unrepaired.repaired.len(), unrepaired.lost_offsets),
        (0, 1),
        "the other batches of the copy are intact"
    );
    change(&backups.objects, backup_key(lost), |bytes| bytes[30] ^= 1);
    assert_eq!(repair(&mut world, &backups).findings, []);
    assert_eq!(["idle", "new", "active"].map(|group| offset_of(&mut world, group)), [6, 6, 10]);
    assert_healthy(&mut world, &Vec::from_iter(0..9));
}

#[test]
fn an_acceptance_needs_the_exact_count_and_keeps_every_intact_batch() {
    let mut world = start(|_| {});
    let [flipped, truncated, last] = [0..3, 3..6, 6..9].map(|values| write(&mut world, values, &[]));
    // A batch has 76 bytes.
    change(&world.objects, SegmentStore::segment_key(flipped), |bytes| bytes[140] ^= 1);
    change(&world.objects, SegmentStore::segment_key(truncated), |bytes| bytes.truncate(160));
    change(&world.objects, SegmentStore::segment_key(last), Vec::clear);
    for offset in [1, 5, 6] {
        assert_eq!(fetch(&mut world, offset).0, KafkaStorageError.code());
    }
    await_alert(&mut world, 3);
    assert!(accept(&mut world, 9).unwrap_err().message.contains("is 5, not 9"));
    let audit = accept(&mut world, 5).unwrap();
    assert_eq!((audit.findings, audit.accepted_gaps.len()), (vec![], 3));
    assert_healthy(&mut world, &[0, 2, 3, 4]);
}

#[test]
fn a_lost_index_page_is_rebuilt_from_the_segments_that_the_sweep_has_kept() {
    for lost_segments in [0, 1] {
        let mut world = start(|config| {
            config.storage.index_page_ranges_max = 4;
            config.storage.delete_grace = ms(3_000);
        });
        // The store dates its objects by the real clock, and the sweep must find them old.
        world.stop(1);
        world.now += ms(3_000_000_000_000);
        world.start_all(1..=1);
        let segments = [0..1, 1..2, 2..3].map(|values| write(&mut world, values, &["group"]));
        world.run_for(ms(3_000));
        let image = world.image();
        assert_eq!(image.index_pages().len(), 2);
        world.stop(1);
        change(&world.objects, SegmentStore::segment_key(image.index_pages()[0].object.id), Vec::clear);
        delete(&world, image.index_pages()[1].object.id);
        segments[..lost_segments].iter().for_each(|object| delete(&world, *object));
        world.start_all(1..=1);
        assert_eq!(fetch(&mut world, 0).0, KafkaStorageError.code());
        await_alert(&mut world, 2);
        world.run_for(ms(10_000));
        assert_eq!(repair(&mut world, &Backups::default()).findings.is_empty(), lost_segments == 0);
        assert_eq!(accept(&mut world, 2 * lost_segments as u64).unwrap().findings, []);
        assert_eq!(offset_of(&mut world, "group"), 3);
        assert_healthy(&mut world, &[0, 1, 2][lost_segments..]);
    }
}

pub async fn end(client: &mut Client, id: &'static str, producer: ProducerEpoch, commits: bool) {
    let request = EndTxnRequest::default()
        .with_transactional_id(text(id))
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_committed(commits);
    client.call(To::Transaction(id), 3, request, |response| response.error_code).await;
}

#[test]
fn transactions_keep_their_outcomes_when_their_markers_are_lost() {
    let mut world = start(|config| config.cluster = Some(Default::default()));
    let [aborts, commits] = ["aborts", "commits"].map(|id| {
        world.run(async move |mut client| {
            client.create_topic(id, 2, &[]).await;
            let producer = client.init_producer(Some(id)).await;
            write_transaction(&mut client, id, false, producer, 0, 1).await;
            producer
        })
    });
    restart(&mut world);
    world.run(async move |mut client| {
        end(&mut client, "aborts", aborts, false).await;
        end(&mut client, "commits", commits, true).await;
    });
    let lost = write(&mut world, 0..3, &[]);
    world.run(async move |mut client| write_transaction(&mut client, "aborts", false, aborts, 1, 2).await);
    delete(&world, lost);
    restart(&mut world);
    world.run(async move |mut client| {
        end(&mut client, "aborts", aborts, true).await;
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(text("commits")))
            .with_transaction_timeout_ms(1_000);
        assert_eq!(client.send(1, 4, &init).await.unwrap().error_code, CoordinatorLoadInProgress.code());
    });
    let count = repair(&mut world, &Backups::default()).lost_offsets;
    assert_eq!(accept(&mut world, count).unwrap().findings, []);
    world.run(async move |mut client| {
        assert_ne!(client.init_producer(Some("commits")).await.id, commits.id);
        for (id, value) in [("aborts", 2), ("commits", 1)] {
            assert_eq!(client.read_all(id, 0).await, [value]);
            assert_eq!(client.committed_offset(id).await, value);
        }
        let response = client.send(1, 12, &fetch_request("aborts", 0, 1)).await.unwrap();
        let records = response.responses[0].partitions[0].records.clone().unwrap();
        assert_eq!(split(records).next().unwrap().unwrap().control_kind(), Some(ControlKind::Abort));
    });
    assert_healthy(&mut world, &[]);
}

#[test]
fn a_backup_repairs_a_later_segment_as_far_as_it_has_the_same_batches() {
    for end in [3, 5] {
        let (mut world, backups) = (start(|_| {}), Backups::default());
        world.run(async |mut client| {
            for value in 0..3 {
                client.produce("events", 0, BatchBuilder::new(0), value).await;
            }
        });
        backups.take(&mut world).unwrap();
        let lost = write(&mut world, 3..end, &[]);
        delete(&world, lost);
        let audit = repair(&mut world, &backups);
        assert_eq!((audit.lost_offsets, audit.findings.is_empty()), (end as u64 - 3, end == 3));
        assert_eq!(accept_with(&mut world, &backups, audit.lost_offsets).unwrap().findings, []);
        assert_healthy(&mut world, &[0, 1, 2]);
    }
}

#[test]
fn the_audit_names_and_replaces_a_corrupt_checkpoint() {
    let mut world = start(|_| {});
    let (objects, image) = (world.objects.clone(), world.image());
    write(&mut world, 0..3, &[]);
    let corrupt = format!("metadata/checkpoint/{:020}", image.version + 1);
    world.objects.put(&corrupt.as_str().into(), "corrupt".into()).now_or_never().unwrap().unwrap();
    let audit = world.run(async move |_| {
        let env = Env::seeded(0, 0);
        let log = SharedLog::open(objects.clone(), "metadata", env.clone()).await.unwrap();
        log.checkpoint(image.version, portable::encode_image(&image).slice(8..)).await.unwrap();
        audit::audit(objects, env, OPTIONS).await.unwrap()
    });
    assert_eq!(Vec::from_iter(audit.findings.iter().map(|finding| &finding.object)), [&corrupt]);
    let repaired = accept(&mut world, 0).unwrap();
    assert_eq!((repaired.findings, repaired.repaired), (vec![], vec![corrupt]));
    restart(&mut world);
    assert_healthy(&mut world, &[0, 1, 2]);
}

#[test]
fn a_backup_from_before_a_compaction_brings_no_values_back() {
    let (mut world, backups) = (start(|_| {}), Backups::default());
    world.run(async |mut client| client.produce("events", 0, BatchBuilder::new(0), 0).await);
    backups.take(&mut world).unwrap();
    let lost = write(&mut world, 1..2, &[]);
    delete(&world, lost);
    assert_eq!(repair(&mut world, &backups).lost_offsets, 1);
    let (objects, topic_id) = (world.objects.clone(), world.image().topic("events").unwrap().id);
    world.run(async move |_| {
        let metadata = Metadata::open_existing(objects, Env::seeded(0, 0)).await.unwrap();
        metadata.propose(CompactionAdvanced { topic_id, partition: 0, offset: 2 }.into()).await.unwrap();
    });
    assert_eq!(repair(&mut world, &backups).lost_offsets, 2);
}

#[test]
fn a_failing_store_does_not_count_as_the_loss_of_producer_state() {
    let mut world = start(|config| config.storage.snapshot_inline_bytes_max = 0);
    write(&mut world, 0..1, &[]);
    let (objects, image) = (world.objects.clone(), world.image());
    world.run(async move |_| {
        let env = Env::seeded(0, 0);
        let store = FaultyStore::new(objects, env.clone(), Faults::NONE);
        let segments = SegmentStore::uncached(&(store.clone() as _), &env).unwrap();
        assert_eq!(stored_states(&image, &segments).await.unwrap().len(), 1);
        store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
        assert!(stored_states(&image, &segments).await.is_err());
    });
}
