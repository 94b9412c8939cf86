//! A damaged object in a backup, or in the store that is backed up, hides no intact record.

use std::sync::Arc;

use object_store::memory::InMemory;
use towpath_wire::batch::BatchBuilder;

use super::backup_workload::Backups;
use super::backups::{assert_has, corrupt, get, keys, produce, remove};
use super::damage::{self, start, write};
use super::world::World;
use crate::audit::Audit;
use crate::backup::backup_key;
use crate::metadata::ObjectId;
use crate::storage::SegmentStore;

/// Has the records 0 to 2 in three segments, which only an index page lists.
fn sealed() -> (World, ObjectId) {
    let mut world = start(|config| config.storage.index_page_ranges_max = 4);
    for value in 0..3 {
        write(&mut world, value..value + 1, &[]);
    }
    world.until("the ranges are sealed", |world| !world.image().index_pages().is_empty());
    let index = world.image().index_pages()[0].object.id;
    (world, index)
}

/// The backup has the records 0 to 2 in a segment of its own, and the store has them in the returned one.
fn backed_up_before_the_upload(backups: &Backups) -> (World, ObjectId) {
    let mut world = start(|_| {});
    produce(&mut world, 0..3);
    backups.take(&mut world).unwrap();
    let segment = write(&mut world, 3..3, &[]);
    (world, segment)
}

#[test]
fn a_corrupt_index_object_of_a_backup_hides_no_segment() {
    let ((mut world, index), backups) = (sealed(), Backups::default());
    backups.take(&mut world).unwrap();
    corrupt(&backups.objects, &backup_key(index));
    assert_has(&mut backups.restore(&mut world, "", 1), 0..3);
}

#[test]
fn a_backup_has_the_segments_of_a_lost_index_object() {
    let ((mut world, index), backups) = (sealed(), Backups::default());
    damage::delete(&world, index);
    assert_eq!(backups.take(&mut world).unwrap().damaged, [SegmentStore::segment_key(index)]);
    assert_has(&mut backups.restore(&mut world, "", 1), 0..3);
}

#[test]
fn a_lost_segment_does_not_keep_the_index_of_the_others_from_being_rebuilt() {
    let ((mut world, index), backups) = (sealed(), Backups::default());
    backups.take(&mut world).unwrap();
    let page = world.image().index_pages()[0];
    let first = page.decode_whole(get(&backups.objects, &backup_key(index))).unwrap()[0].range.object;
    [index, first].into_iter().for_each(|object| remove(&backups.objects, &backup_key(object)));
    let objects = Arc::new(InMemory::new());
    assert_eq!(backups.restore_into(&mut world, "", objects.clone()).unwrap().damaged.len(), 1);
    world.kill(1);
    world.objects = objects;
    world.start_all(1..=1);
    assert_eq!(damage::fetch(&mut world, 1), (0, vec![1, 2]));
}

#[test]
fn a_backup_without_its_contents_keeps_its_segments_and_blocks_no_other_backup() {
    let backups = Backups::default();
    let (mut world, _) = backed_up_before_the_upload(&backups);
    let name = keys(&backups.objects, "backups").remove(0).replace("backups/", "");
    for folder in ["contents", "spares/contents"] {
        remove(&backups.objects, &format!("{folder}/{name}"));
    }
    assert_eq!(backups.take(&mut world).unwrap().kept.len(), 2);
    let restored = backups.restore_into(&mut world, &name, Arc::new(InMemory::new())).unwrap();
    assert_eq!(restored.damaged, [format!("contents/{name}")]);
}

#[test]
fn a_partial_backup_is_completed_from_the_earlier_ones() {
    let backups = Backups::default();
    let (mut world, segment) = backed_up_before_the_upload(&backups);
    damage::delete(&world, segment);
    write(&mut world, 3..5, &[]);
    for _ in 0..2 {
        assert!(!backups.take(&mut world).unwrap().backup.is_complete);
    }
    assert_has(&mut backups.restore(&mut world, "", 1), 0..5);
}

#[test]
fn a_repair_searches_every_backup() {
    let backups = Backups::default();
    let (mut world, segment) = backed_up_before_the_upload(&backups);
    backups.take(&mut world).unwrap();
    damage::delete(&world, segment);
    remove(&backups.objects, &backup_key(segment));
    assert_eq!(damage::repair(&mut world, &backups).findings, []);
    assert_has(&mut world, 0..3);
}

#[test]
fn a_restored_cluster_is_repaired_from_the_backups_of_its_ancestors_but_not_with_their_later_records() {
    let first = Backups::default();
    let (mut world, _) = backed_up_before_the_upload(&first);
    let name = first.take(&mut world).unwrap().backup.name;
    world.run(async |mut client| client.produce("events", 0, BatchBuilder::new(0), 99).await);
    first.take(&mut world).unwrap();
    let (mut child, second) = (first.restore(&mut world, &name, 1), Backups::default());
    second.take(&mut child).unwrap();
    let mut grandchild = second.restore_as(&mut child, "", 1..2);
    grandchild.config.storage.merge_layers_max = 0;
    let own = write(&mut grandchild, 3..4, &[]);
    let image = grandchild.image();
    let inherited = image.segments(image.topic("events").unwrap().id, 0).unwrap().ranges()[0].object;
    damage::delete(&grandchild, inherited);
    remove(&first.objects, &backup_key(inherited));
    damage::delete(&grandchild, own);
    let Audit { lost, unsearched, .. } = damage::repair(&mut grandchild, &first);
    assert!(unsearched[0].contains("perhaps with other records"), "{unsearched:?}");
    assert_eq!(Vec::from_iter(lost.iter().map(|gap| (gap.first_offset, gap.last_offset))), [(3, 3)]);
}

#[test]
fn a_restore_keeps_the_intact_batches_of_a_corrupt_segment() {
    for is_corrupt_in_store in [false, true] {
        let (mut world, backups) = (start(|_| {}), Backups::default());
        let segment = write(&mut world, 0..3, &[]);
        if is_corrupt_in_store {
            corrupt(&world.objects, &SegmentStore::segment_key(segment));
        }
        backups.take(&mut world).unwrap();
        if !is_corrupt_in_store {
            corrupt(&backups.objects, &backup_key(segment));
        }
        let objects = Arc::new(InMemory::new());
        assert_eq!(backups.restore_into(&mut world, "", objects.clone()).unwrap().damaged.len(), 1);
        world.kill(1);
        world.objects = objects;
        world.start_all(1..=1);
        damage::fetch(&mut world, 0);
        world.until("the broker has found the damage", |world| !world.image().damage.found.is_empty());
        damage::accept(&mut world, 1).unwrap();
        assert_has(&mut world, 1..3);
    }
}
