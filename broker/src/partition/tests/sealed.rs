//! Sealed ranges, as readers, retention, the sweep and the audit see them.

use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::path::Path;
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::growth::{FOREVER, HOUR, append, create, stored_text};
use super::merge::keys;
use super::*;
use crate::audit::FindingKind;
use crate::metadata::entry::IndexUnsealed;
use crate::metadata::tests::{checkpoint_of, create_released_store};
use crate::metadata::{Format, ObjectId, ObjectTombstoned, SegmentRange, SegmentsMerged, TopicDeleted};

/// The year 2100, so that the sweep finds every object old: the store uses the real clock.
const START_MS: i64 = 4_102_444_800_000;

async fn world_on(store: Arc<dyn ObjectStore>, configs: &[(&str, &str)]) -> World {
    let small = |config: &mut StorageConfig| {
        config.index_page_ranges_max = 8;
        config.tail_cache_bytes_max = 0;
        config.block_cache_bytes_max = 0;
        config.delete_grace = Duration::ZERO;
    };
    let world = World::on(store, Env::seeded(1, START_MS), configs, small).await;
    world.stop_uploads().await;
    world
}

/// Uploads one record for each partition every hour, and returns the records of one partition.
async fn fill(world: &World, hours: i64) -> Vec<(i64, String)> {
    let mut expected = Vec::new();
    for offset in 0..hours {
        let value = format!("record {offset:03}");
        (0..2).for_each(|index| append(world, TOPIC, index, &[&value]));
        expected.push((offset, value));
        world.upload().await;
        world.maintain().await;
        world.env.sleep(HOUR).await;
    }
    expected
}

async fn first_range(world: &World) -> SegmentRange {
    world.partitions.shared.segments.ranges_from(&world.partition().segments(), 0, 1).await.unwrap()[0]
}

#[tokio::test(start_paused = true)]
async fn the_metadata_has_only_pages_and_every_record_is_found_by_offset_and_time() {
    for hours in [16, 48] {
        let mut world = world_on(Arc::new(InMemory::new()), &[FOREVER]).await;
        let expected = fill(&world, hours).await;
        let image = Metadata::replay(world.store.clone(), world.env.clone()).await.unwrap();
        assert_eq!(image, world.metadata.image());
        checkpoint_of(&image);
        let pages = 2 * hours as usize / 8;
        assert_eq!((image.index_pages().len(), image.objects.len()), (pages, pages));
        assert_eq!(world.partition().segments().ranges(), []);

        world.restart().await;
        world.stop_uploads().await;
        let partition = world.partition();
        for from in [0, 7, 8, 13] {
            assert_eq!(read_all(&partition, from).await, expected[from as usize..]);
            let found = partition.offset_for_time(START_MS + from * 3_600_000 - 1).await.unwrap();
            assert_eq!(found.unwrap().offset, from);
        }
        let mut directions = partition.directions(3, hours, usize::MAX, Isolation::ReadUncommitted).unwrap();
        directions.resolve_pages(&partition.shared.segments, 3).await;
        let end = hours.min(3 + 32);
        assert_eq!(directions.end, end);
        let front = crate::zones::reader::Reader::default();
        let followed = front.follow(&partition.shared, (TOPIC, 0), 3, directions, ALL).await.unwrap();
        assert_eq!(contents(&followed.read.batches), expected[3..end as usize]);
        assert_eq!(partition.max_timestamp().await.unwrap().unwrap().offset, hours - 1);
        let audit = world.audit().await;
        assert_eq!((audit.findings, audit.ranges), (Vec::new(), 2 * hours as u64));
    }
}

#[tokio::test(start_paused = true)]
async fn retention_deletes_exactly_the_sealed_ranges_that_are_due_and_otherwise_reads_no_page() {
    let five_ranges = (5 * batch(&["record 000"]).len()).to_string();
    for configs in [vec![("retention.ms", "19800000")], vec![FOREVER, ("retention.bytes", &five_ranges)]] {
        let store = FaultyStore::new(Arc::new(InMemory::new()), Env::seeded(1, 0), Faults::NONE);
        let world = world_on(store.clone(), &configs).await;
        let expected = fill(&world, 24).await;
        // In the second round, the first page still has expired ranges.
        for _ in 0..2 {
            world.partitions.maintenance.retention().retain().await;
            assert_eq!(world.partition().offsets().log_start, 19);
        }
        checkpoint_of(&world.metadata.image());
        world.maintain().await;
        assert_eq!(read_all(&world.partition(), 19).await, expected[19..]);
        assert_eq!(keys(&world, "segments").await.len(), 5 + 2);
        let before = store.requests();
        world.partitions.maintenance.retention().retain().await;
        world.maintain().await;
        assert_eq!(store.requests(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_leaves_the_sealed_objects_that_it_shared() {
    let world = world_on(Arc::new(InMemory::new()), &[FOREVER]).await;
    let deleted = create(&world, 100, 1, &[FOREVER]).await;
    append(&world, deleted, 0, &["a deleted topic"]);
    let expected = fill(&world, 12).await;
    world.metadata.propose(TopicDeleted { topic_id: deleted }.into()).await.unwrap();
    for _ in 0..2 {
        assert_eq!(world.audit().await.dead_bytes, batch(&["a deleted topic"]).len() as u64);
        world.maintain().await;
        world.env.sleep(HOUR).await;
    }
    assert!(!stored_text(&world).await.contains("a deleted topic"));
    world.maintain().await;
    assert_eq!(world.partition().segments().ranges(), [], "the moved range was sealed again");
    assert_eq!(read_all(&world.partition(), 0).await, expected);

    world.metadata.propose(TopicDeleted { topic_id: TOPIC }.into()).await.unwrap();
    world.maintain().await;
    assert_eq!(keys(&world, "segments").await, [""; 0]);
    assert!(world.metadata.image().objects.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_sweep_tells_sealed_objects_from_orphans_and_deletes_nothing_without_all_pages() {
    let world = world_on(Arc::new(InMemory::new()), &[FOREVER]).await;
    let expected = fill(&world, 16).await;
    let live = keys(&world, "segments").await;
    world.store.put(&Path::from(format!("segments/{}", Uuid::from_u128(77))), "orphan".into()).await.unwrap();
    world.sweep().await;
    world.maintain().await;
    assert_eq!(keys(&world, "segments").await, live);

    for page in world.metadata.image().index_pages().iter().filter(|page| page.base_offset == 0) {
        world.store.delete(&Path::from(format!("segments/{}", page.object.id))).await.unwrap();
    }
    world.partitions.maintenance.sweeper().sweep().await.unwrap_err();
    assert_eq!(world.metadata.image().tombstoned.len(), 0);
    let findings = world.audit().await.findings;
    let found = Vec::from_iter(findings.iter().map(|finding| (finding.kind, finding.offsets)));
    assert_eq!(found, [(FindingKind::Missing, Some((0, 7))); 2]);
    assert!(world.partition().read(0, ALL, Isolation::ReadUncommitted).await.is_err());
    assert_eq!(read_all(&world.partition(), 8).await, expected[8..]);
}

#[tokio::test(start_paused = true)]
async fn late_entries_neither_delete_nor_release_nor_cover_sealed_ranges() {
    let world = world_on(Arc::new(InMemory::new()), &[FOREVER]).await;
    let checked_at = world.metadata.image().version;
    let expected = fill(&world, 8).await;
    let first = first_range(&world).await;
    world.metadata.propose(ObjectTombstoned { object: first.object, checked_at }.into()).await.unwrap_err();

    let page = world.partition().segments().pages()[0];
    let ranges = world.partitions.shared.segments.index_page(&page).await.unwrap();
    let unsealed = IndexUnsealed::of(page, &ranges, |range| [0, 3].contains(&range.base_offset));
    let image = world.metadata.propose(Entry::IndexUnsealed(unsealed.clone())).await.unwrap();
    world.metadata.propose(Entry::IndexUnsealed(unsealed)).await.unwrap_err();

    let across_a_page = SegmentsMerged {
        object: ObjectId(Uuid::from_u128(77)),
        born: image.version,
        generation: 1,
        size_bytes: 1,
        ranges: vec![SegmentRange { last_offset: 3, ..first }],
        replaced: vec![first.object, ranges[3].range.object],
    };
    world.metadata.propose(across_a_page.into()).await.unwrap_err();
    assert_eq!(read_all(&world.partition(), 0).await, expected);
    assert_eq!(world.audit().await.findings, []);
}

#[tokio::test(start_paused = true)]
async fn a_released_store_is_converted_and_only_its_objects_with_dead_bytes_are_rewritten() {
    let store = Arc::new(InMemory::new());
    create_released_store(store.clone(), &Env::seeded(2, START_MS)).await;
    let world = world_on(store, &[FOREVER]).await;
    let deleted = create(&world, 100, 1, &[FOREVER]).await;
    append(&world, TOPIC, 0, &["alone"]);
    world.upload().await;
    append(&world, TOPIC, 0, &["shared"]);
    append(&world, deleted, 0, &["a deleted topic"]);
    world.upload().await;
    let image = world.metadata.propose(TopicDeleted { topic_id: deleted }.into()).await.unwrap();
    assert_eq!(checkpoint_of(&image)[0], Format::V1.0);
    let intact = first_range(&world).await;

    for _ in 0..3 {
        world.maintain().await;
        world.env.sleep(HOUR).await;
    }
    assert_eq!(checkpoint_of(&world.metadata.image())[0], Format::V2.0);
    assert!(!stored_text(&world).await.contains("a deleted topic"));
    assert_eq!((first_range(&world).await, world.partition().segments().ranges().len()), (intact, 0));
    assert_eq!(read_all(&world.partition(), 0).await, [(0, "alone".to_owned()), (1, "shared".to_owned())]);
}
