//! How entries change the image.

use super::*;
use crate::acl::{Acl, Operation, Pattern, Permission, ResourceType};
use crate::metadata::entry::*;
use crate::metadata::segments::SegmentRange;
use crate::principal::Principal;

pub(crate) fn topic(name: &str, number: u128, partitions: i32) -> TopicCreated {
    let (configs, internal) = (BTreeMap::new(), false);
    TopicCreated { name: name.to_owned(), id: Uuid::from_u128(number), partitions, configs, internal }
}

/// Creates the log of a store as a broker does that knows only [`Format::V1`].
pub(crate) async fn create_released_store(store: Arc<dyn object_store::ObjectStore>, env: &towpath_env::Env) {
    let created = ClusterCreated { cluster_id: "released".to_owned(), store_id: env.uuid() };
    let slot = codec::encode_slot(&[codec::encode_group(&[created.into()])]);
    let log = towpath_shared_log::SharedLog::open(store, "metadata", env.clone()).await.unwrap();
    log.append_at(0, slot).await.unwrap();
}

/// The checkpoint of an image, which must decode to the same image.
pub(crate) fn checkpoint_of(image: &Image) -> Bytes {
    let encoded = crate::metadata::checkpoint::encode(image);
    assert!(crate::metadata::checkpoint::decode(image.version, encoded.clone()).unwrap() == *image);
    encoded
}

/// Allows a user to read the topic `orders`.
pub(crate) fn read_orders(user: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        name: "orders".to_owned(),
        pattern: Pattern::Literal,
        principal: Principal::user(user),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

/// A commit of ranges (topic, partition, base, last).
pub(crate) fn commit(node_id: i32, ranges: &[(Uuid, i32, i64, i64)]) -> SegmentCommitted {
    // The id depends on the ranges only.
    let seed = ranges.iter().fold(7_u128, |seed, (_, partition, base, last)| {
        seed.wrapping_mul(1_000_003)
            .wrapping_add((*partition as u128) << 32 ^ (*base as u128) << 16 ^ *last as u128)
    });
    let object = ObjectId(Uuid::from_u128(seed));
    let ranges = ranges.iter().map(|(topic_id, partition, base_offset, last_offset)| SegmentRange {
        topic_id: *topic_id,
        partition: *partition,
        object,
        base_offset: *base_offset,
        last_offset: *last_offset,
        max_timestamp_ms: 1_000 + last_offset,
        position: 7,
        length: 100,
        checksum: 42,
    });
    let snapshot = Some(SnapshotAt::Inline(Bytes::from_static(b"state at 5")));
    let wal = Some(WalTrim { node_id, epoch: -1, trimmed_to: 5, position: None, snapshot });
    SegmentCommitted { object, born: u64::MAX, size_bytes: 1_000, ranges: ranges.collect(), wal }
}

/// A WAL of broker 1, under its first registration.
fn bound(wal_id: Uuid, replaces: Option<Uuid>) -> WalBound {
    WalBound { replaces, ..WalBound::again(1, 0, wal_id) }
}

fn apply(image: &mut Image, entry: impl Into<Entry>) -> Result<(), Rejection> {
    let before = image.clone();
    let result = image.apply(&entry.into());
    assert!(result.is_ok() || *image == before, "a rejected entry changed the image");
    result
}

fn credential(iterations: u32) -> ScramCredential {
    let key = Bytes::from_static(b"key");
    ScramCredential { salt: key.clone(), stored_key: key.clone(), server_key: key, iterations }
}

#[test]
fn a_user_is_known_until_its_last_credential_is_removed() {
    let mut image = Image::default();
    let name = || "alice".to_owned();
    for (mechanism, iterations) in [(Hash::Sha256, 4_096), (Hash::Sha512, 4_096), (Hash::Sha512, 8_192)] {
        let credential = credential(iterations);
        apply(&mut image, ScramCredentialSet { name: name(), mechanism, credential }).unwrap();
    }
    assert_eq!(image.scram_credentials["alice"][&Hash::Sha512].iterations, 8_192);
    for (mechanism, left) in [(Hash::Sha512, 1), (Hash::Sha512, 1), (Hash::Sha256, 0)] {
        apply(&mut image, ScramCredentialRemoved { name: name(), mechanism }).unwrap();
        assert_eq!(image.scram_credentials.len(), left);
    }
}

/// Sets or removes a quota of producers of this user.
fn limited(user: Option<EntityName>, bytes_per_s: Option<f64>) -> QuotasAltered {
    let quota = Quota::ProducerByteRate;
    let set = bytes_per_s.and_then(PerSecond::new).map(|limit| (quota, limit));
    QuotasAltered {
        entity: QuotaEntity { user, ..QuotaEntity::default() },
        removed: if set.is_none() { vec![quota] } else { Vec::new() },
        set: set.into_iter().collect(),
    }
}

/// An image with some of everything.
pub(crate) fn busy_image() -> Image {
    let mut image = Image { version: 12, ..Image::default() };
    let mut mirror = topic("views", 2, 2);
    mirror.configs.insert("towpath.mirror.link".to_owned(), "views".to_owned());
    let orders = Uuid::from_u128(1);
    let resource = ConfigResource::Group("ranker".to_owned());
    let set = BTreeMap::from([("consumer.session.timeout.ms".to_owned(), "9000".to_owned())]);
    let tombstoned = ObjectId(Uuid::from_u128(99));
    let entries: Vec<Entry> = vec![
        ClusterCreated { cluster_id: "cluster".to_owned(), store_id: Uuid::from_u128(5) }.into(),
        topic("orders", 1, 3).into(),
        mirror.into(),
        commit(77, &[(orders, 0, 0, 99), (orders, 1, 0, 49)]).into(),
        commit(77, &[(orders, 0, 100, 499)]).into(),
        LogStartAdvanced { node_id: 1, epoch: 0, topic_id: orders, partition: 1, offset: 20 }.into(),
        CompactionAdvanced { topic_id: orders, partition: 1, offset: 30 }.into(),
        LeaderEpochRaised { topic_id: orders, partition: 2, epoch: 3, start_offset: 0 }.into(),
        ConfigsAltered { resource, set, removed: Vec::new() }.into(),
        BrokerRegistered {
            node_id: 1,
            host: "h".to_owned(),
            port: 1,
            rack: Some("z".to_owned()),
            alone: false,
        }
        .into(),
        ProducerIdsTaken { from: PRODUCER_ID_FIRST, up_to: PRODUCER_ID_FIRST + 1_000 }.into(),
        bound(Uuid::from_u128(8), None).into(),
        ObjectTombstoned { object: tombstoned, checked_at: 0 }.into(),
        ScramCredentialSet {
            name: "alice".to_owned(),
            mechanism: Hash::Sha512,
            credential: credential(4_096),
        }
        .into(),
        limited(Some(EntityName::Default), Some(1_024.0)).into(),
        AclsCreated { acls: vec![read_orders("ann"), read_orders("ben")] }.into(),
    ];
    for entry in &entries {
        image.apply(entry).unwrap();
    }
    image
}

#[test]
fn topics_are_created_once_and_their_names_do_not_collide() {
    let mut image = Image::default();
    apply(&mut image, topic("a.b", 1, 2)).unwrap();
    assert!(matches!(apply(&mut image, topic("a.b", 2, 2)), Err(Rejection::TopicExists(_))));
    assert!(matches!(apply(&mut image, topic("c", 1, 2)), Err(Rejection::TopicIdTaken(..))));
    assert!(matches!(apply(&mut image, topic("a_b", 3, 2)), Err(Rejection::TopicCollides { .. })));
    apply(&mut image, topic("a-b", 4, 2)).unwrap();
    apply(&mut image, TopicDeleted { topic_id: Uuid::from_u128(1) }).unwrap();
    apply(&mut image, topic("a_b", 3, 2)).unwrap();
    assert!(image.topic("a.b").is_none() && image.topic_by_id(Uuid::from_u128(1)).is_none());
}

#[test]
fn partition_counts_only_grow() {
    let mut image = busy_image();
    let topic_id = Uuid::from_u128(1);
    for total in [-1, 0, 2, 3] {
        let refused = apply(&mut image, PartitionsAdded { topic_id, total });
        assert!(matches!(refused, Err(Rejection::PartitionCount { held: 3, .. })));
    }
    apply(&mut image, PartitionsAdded { topic_id, total: 4 }).unwrap();
    assert!(image.segments(topic_id, 3).is_some() && image.partition(topic_id, 4).is_none());
    assert_eq!(image.segments(topic_id, 0).unwrap().end(), Some(500));
}

#[test]
fn commits_follow_one_another_and_never_overlap() {
    let mut image = busy_image();
    let orders = Uuid::from_u128(1);
    for ranges in [
        vec![(orders, 0, 499, 600)],
        vec![(orders, 0, 700, 699)],
        vec![(orders, 2, 0, 9), (orders, 0, 0, 9)],
        vec![(orders, 2, 0, 9), (orders, 2, 9, 19)],
    ] {
        let refused = apply(&mut image, commit(77, &ranges));
        assert!(matches!(refused, Err(Rejection::RangeOverlaps { .. })), "{ranges:?}");
    }
    // A gap is no overlap; a deleted topic's range and a missing partition's are skipped.
    let gone = Uuid::from_u128(44);
    let good = commit(77, &[(orders, 0, 510, 519), (gone, 0, 0, 9), (orders, 9, 0, 9)]);
    apply(&mut image, good.clone()).unwrap();
    assert_eq!(image.objects.get(&good.object).unwrap().live_ranges, 1);
    assert!(matches!(apply(&mut image, good), Err(Rejection::ObjectExists(_))));
    let mut backward = commit(77, &[(orders, 0, 520, 529)]);
    backward.wal.as_mut().unwrap().trimmed_to = 4;
    assert!(matches!(apply(&mut image, backward), Err(Rejection::WalBackward { held: 5, .. })));
    assert_eq!(image.wal(77).unwrap().snapshot, Some(SnapshotAt::Inline(Bytes::from_static(b"state at 5"))));
}

#[test]
fn an_object_is_deleted_only_when_unreferenced_and_never_committed_again() {
    let mut image = busy_image();
    let orders = Uuid::from_u128(1);
    let object = image.segments(orders, 0).unwrap().ranges()[0].object;
    assert_eq!(image.objects.get(&object).unwrap().live_ranges, 2);
    let refused = apply(&mut image, ObjectTombstoned { object, checked_at: 0 });
    assert!(matches!(refused, Err(Rejection::ObjectInUse { live_ranges: 2, .. })));
    apply(&mut image, LogStartAdvanced { node_id: 1, epoch: 0, topic_id: orders, partition: 0, offset: 100 })
        .unwrap();
    apply(&mut image, LogStartAdvanced { node_id: 1, epoch: 0, topic_id: orders, partition: 1, offset: 50 })
        .unwrap();
    assert_eq!(image.objects.get(&object).unwrap().live_ranges, 0);
    assert!(matches!(apply(&mut image, ObjectDeleted { object }), Err(Rejection::ObjectNotTombstoned(_))));
    apply(&mut image, ObjectTombstoned { object, checked_at: 0 }).unwrap();
    let mut late = commit(77, &[(orders, 0, 900, 909)]);
    (late.object, late.born) = (object, image.version);
    assert!(matches!(apply(&mut image, late.clone()), Err(Rejection::ObjectTombstoned(_))));
    image.version += 5;
    apply(&mut image, ObjectDeleted { object }).unwrap();
    // Its tombstone is removed; still neither it nor another object begun before can be committed.
    assert!(matches!(apply(&mut image, late.clone()), Err(Rejection::ObjectLate { .. })));
    late.object = ObjectId(Uuid::from_u128(1_234));
    assert!(matches!(apply(&mut image, late.clone()), Err(Rejection::ObjectLate { .. })));
    late.born += 1;
    apply(&mut image, late).unwrap();
    assert!(!image.objects.contains_key(&object) && !image.tombstoned.contains_key(&object));
}

#[test]
fn a_merge_replaces_complete_runs_and_skips_changed_ones() {
    let mut image = busy_image();
    let orders = Uuid::from_u128(1);
    let replaced = image.objects.iter().map(|(object, _)| *object).collect::<Vec<_>>();
    let object = ObjectId(Uuid::from_u128(500));
    let template = image.segments(orders, 0).unwrap().ranges()[0];
    let merged = |partition, base_offset, last_offset| SegmentRange {
        partition,
        base_offset,
        last_offset,
        object,
        ..template
    };
    let merge = |ranges: Vec<SegmentRange>| SegmentsMerged {
        object,
        born: 12,
        generation: 1,
        size_bytes: 10,
        ranges,
        replaced: replaced.clone(),
    };
    let refused = apply(&mut image, merge(vec![merged(0, 0, 300), merged(1, 5, 49)]));
    assert_eq!(refused, Err(Rejection::NothingToReplace(object)));
    apply(&mut image, merge(vec![merged(0, 0, 499), merged(1, 5, 49)])).unwrap();
    assert_eq!(image.segments(orders, 0).unwrap().ranges(), [merged(0, 0, 499)]);
    assert_eq!(image.objects.get(&object).unwrap().live_ranges, 1);
    let old = image.segments(orders, 1).unwrap().ranges()[0].object;
    assert_eq!(image.objects.get(&old).unwrap().live_ranges, 1);
}

#[test]
fn log_starts_compacted_offsets_and_leader_epochs_only_rise() {
    let mut image = busy_image();
    let topic_id = Uuid::from_u128(1);
    let back =
        apply(&mut image, LogStartAdvanced { node_id: 1, epoch: 0, topic_id, partition: 1, offset: 19 });
    assert!(matches!(back, Err(Rejection::LogStartBackward { held: 20, .. })));
    apply(&mut image, LogStartAdvanced { node_id: 1, epoch: 0, topic_id, partition: 1, offset: 20 }).unwrap();
    let advance = |offset| CompactionAdvanced { topic_id, partition: 1, offset };
    let back = apply(&mut image, advance(29));
    assert!(matches!(back, Err(Rejection::CompactionBackward { held: 30, .. })));
    apply(&mut image, advance(30)).unwrap();
    apply(&mut image, advance(31)).unwrap();
    assert_eq!(image.partition(topic_id, 1).unwrap().compacted_to, 31);
    let raise = |epoch, start_offset| LeaderEpochRaised { topic_id, partition: 2, epoch, start_offset };
    for (epoch, start_offset) in [(2, 9), (3, 9), (4, -1)] {
        let refused = apply(&mut image, raise(epoch, start_offset));
        assert!(matches!(refused, Err(Rejection::LeaderEpochBackward { held: 3, .. })));
    }
    apply(&mut image, raise(5, 10)).unwrap();
    apply(&mut image, raise(7, 10)).unwrap();
    let partition = image.partition(topic_id, 2).unwrap();
    let starts = partition.epoch_starts.iter().map(|start| (start.epoch, start.start_offset));
    assert_eq!((partition.leader_epoch, starts.collect()), (7, vec![(3, 0), (7, 10)]));
}

#[test]
fn a_store_keeps_its_wal_unless_the_loss_is_accepted() {
    let mut image = busy_image();
    let (held, other) = (Uuid::from_u128(8), Uuid::from_u128(9));
    apply(&mut image, bound(held, None)).unwrap();
    let refused = apply(&mut image, bound(other, None));
    assert_eq!(refused, Err(Rejection::OtherWalBound { node_id: 1, bound: held, offered: other }));
    assert!(apply(&mut image, bound(other, Some(other))).is_err());
    apply(&mut image, bound(other, Some(held))).unwrap();
    assert_eq!(image.wal(1).unwrap().wal_id, other);
}

#[test]
fn entries_of_a_broker_take_no_effect_after_another_registered_under_its_id() {
    let mut image = busy_image();
    let orders = Uuid::from_u128(1);
    let trimmed = |epoch, base, to| {
        let mut entry = commit(1, &[(orders, 2, base, base + 9)]);
        let (trimmed_to, position, snapshot) = (to, None, Some(SnapshotAt::Object("s".to_owned())));
        entry.wal = Some(WalTrim { node_id: 1, epoch, trimmed_to, position, snapshot });
        entry
    };
    apply(&mut image, trimmed(0, 0, 7)).unwrap();
    let (host, port) = ("new".to_owned(), 9093);
    apply(&mut image, BrokerRegistered { node_id: 1, host, port, rack: None, alone: false }).unwrap();
    let address = "new:9093".to_owned();
    let fenced = Err(Rejection::Fenced { node_id: 1, held: 1, address, asked: 0 });
    assert_eq!(apply(&mut image, trimmed(0, 10, 8)), fenced);
    assert_eq!(apply(&mut image, bound(Uuid::from_u128(9), Some(Uuid::from_u128(8)))), fenced);
    assert_eq!(apply(&mut image, WalSealed { node_id: 1, epoch: 0, end: 7 }), fenced);
    let start = |epoch| LogStartAdvanced { node_id: 1, epoch, topic_id: orders, partition: 1, offset: 30 };
    assert_eq!(apply(&mut image, start(0)), fenced);
    apply(&mut image, start(1)).unwrap();
    apply(&mut image, trimmed(1, 10, 8)).unwrap();
    assert_eq!(image.wal(1).unwrap().trimmed_to, 8);
}

#[test]
fn a_wal_is_sealed_only_without_records_past_its_boundary() {
    let mut image = busy_image();
    let seal = |end| WalSealed { node_id: 1, epoch: 0, end };
    assert!(matches!(apply(&mut image, seal(3)), Err(Rejection::WalBackward { .. })));
    assert_eq!(image.wal(1).unwrap().sealed_by, None);
    apply(&mut image, seal(0)).unwrap();
    assert_eq!(image.wal(1).unwrap().sealed_by, Some(0));
    let unknown = WalSealed { node_id: 5, epoch: -1, end: 0 };
    assert_eq!(apply(&mut image, unknown), Err(Rejection::NoWal(5)));
}

#[test]
fn a_wal_stays_sealed_while_brokers_register_and_crash_until_it_is_bound_again() {
    let mut image = busy_image();
    let (disk, object) = (Uuid::from_u128(8), Uuid::from_u128(9));
    apply(&mut image, bound(disk, None)).unwrap();
    apply(&mut image, WalSealed { node_id: 1, epoch: 0, end: 0 }).unwrap();
    for _ in 0..2 {
        let (host, port) = ("new".to_owned(), 9093);
        apply(&mut image, BrokerRegistered { node_id: 1, host, port, rack: None, alone: false }).unwrap();
    }
    let mut again = image.clone();
    apply(&mut image, WalBound { epoch: 2, ..bound(object, Some(disk)) }).unwrap();
    assert_eq!(image.wal(1).unwrap().replaced, Some(disk), "its remains are not needed");
    apply(&mut again, WalBound { epoch: 2, ..bound(disk, None) }).unwrap();
    assert_eq!(again.wal(1).unwrap().sealed_by, None);
    apply(&mut again, WalBound { epoch: 2, ..bound(object, Some(disk)) }).unwrap();
    assert_eq!(again.wal(1).unwrap().replaced, None, "it may hold the only copy of records");
}

#[test]
fn an_entity_is_forgotten_with_its_last_quota() {
    let mut image = busy_image();
    let user = Some(EntityName::Named("ann".to_owned()));
    apply(&mut image, limited(user.clone(), Some(5.0))).unwrap();
    assert_eq!(image.client_quotas.len(), 2);
    apply(&mut image, limited(user.clone(), None)).unwrap();
    apply(&mut image, limited(user, None)).unwrap();
    assert_eq!(*image.client_quotas, *busy_image().client_quotas);
}

#[test]
fn producer_ids_are_taken_once() {
    let mut image = Image::default();
    let block = |from| ProducerIdsTaken { from, up_to: from + 10 };
    apply(&mut image, block(PRODUCER_ID_FIRST)).unwrap();
    let refused = apply(&mut image, block(PRODUCER_ID_FIRST));
    assert!(
        matches!(refused, Err(Rejection::ProducerIdsGone { next, .. }) if next == PRODUCER_ID_FIRST + 10)
    );
}

#[test]
fn a_topic_is_a_mirror_only_while_its_configs_name_a_link() {
    let mut image = busy_image();
    assert_eq!(image.topic("views").unwrap().mirror.as_ref().unwrap().link, "views");
    let resource = ConfigResource::Topic("views".to_owned());
    let removed = vec!["towpath.mirror.link".to_owned()];
    apply(&mut image, ConfigsAltered { resource, set: BTreeMap::new(), removed }).unwrap();
    assert_eq!(image.topic("views").unwrap().mirror, None);
    assert!(Arc::ptr_eq(image.topic("views").unwrap(), image.topic_by_id(Uuid::from_u128(2)).unwrap()));
}

#[test]
fn a_change_does_not_affect_clones_of_the_image() {
    let before = busy_image();
    let mut after = before.clone();
    let copy = busy_image();
    apply(&mut after, TopicDeleted { topic_id: Uuid::from_u128(1) }).unwrap();
    assert_eq!(before, copy);
    assert!(Arc::ptr_eq(before.topic("views").unwrap(), after.topic("views").unwrap()));
}

#[test]
fn acls_are_added_once_and_removed_alone() {
    let mut image = busy_image();
    let (ann, ben, cid) = (read_orders("ann"), read_orders("ben"), read_orders("cid"));
    apply(&mut image, AclsCreated { acls: vec![ann.clone(), cid.clone()] }).unwrap();
    assert!([&ann, &ben, &cid].into_iter().eq(image.acls.iter().map(|acl| &**acl)));
    apply(&mut image, AclsDeleted { acls: vec![ann.clone(), ann, cid] }).unwrap();
    assert!([&ben].into_iter().eq(image.acls.iter().map(|acl| &**acl)));
}
