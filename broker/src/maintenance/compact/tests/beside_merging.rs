//! Compaction and merging at the same time.

use super::bench::{EAGER, keyed, small};
use crate::maintenance::merge::{Merged, Rules};
use crate::partition::Origin;
use crate::partition::tests::{TOPIC, World};

const RULES: Rules = Rules { layers_max: 4, bytes_max: 1 << 20, run_bytes: 1 << 19, generations_max: 2 };

/// Four uploads of two partitions, each with keys that come again.
async fn world() -> World {
    let world = World::with(&EAGER, small).await;
    for _ in 0..4 {
        for index in 0..2 {
            let partition = world.partitions.get(TOPIC, index).unwrap();
            for key in 1..4 {
                let batch = keyed(None, &[(key, Some("x".repeat(300)))]);
                partition.append(batch, Origin::Client).unwrap().durable.await.unwrap();
            }
        }
        world.upload().await;
    }
    world
}

fn ranges(world: &World, partition: i32) -> usize {
    world.metadata.image().segments(TOPIC, partition).unwrap().ranges().len()
}

fn passes(world: &World) -> (u64, u64) {
    let passes = &world.partitions.shared.metrics.compaction.passes;
    (passes.with_label_values(&["done"]).get(), passes.with_label_values(&["changed"]).get())
}

#[tokio::test]
async fn while_a_partition_is_compacted_all_others_are_merged_and_the_pass_is_not_disturbed() {
    let world = world().await;
    let mut compactor = world.partitions.maintenance.compactor();
    let all = world.partitions.registry.all();
    let mut round = Box::pin(compactor.round(&all[..1]));
    while world.partitions.maintenance.rewrite_locks.compacting().is_none() {
        assert!(futures::poll!(&mut round).is_pending());
        tokio::task::yield_now().await;
    }
    world.merge().await;
    assert_eq!((ranges(&world, 0), ranges(&world, 1)), (4, 1));
    assert_eq!(passes(&world), (0, 0), "it is still under way");
    assert!(!round.await);
    assert_eq!(passes(&world), (1, 0));
    assert_eq!(world.partitions.maintenance.rewrite_locks.compacting(), None);
}

#[tokio::test]
async fn a_pass_waits_for_the_merge_of_its_partition_and_for_no_other() {
    let world = world().await;
    let mut merger = world.partitions.maintenance.merger(RULES);
    let mut merge = Box::pin(merger.merge_once());
    assert!(futures::poll!(&mut merge).is_pending());
    let mut compactor = world.partitions.maintenance.compactor();
    let all = world.partitions.registry.all();
    let mut round = Box::pin(compactor.round(&all[..1]));
    for _ in 0..100 {
        assert!(futures::poll!(&mut round).is_pending());
        tokio::task::yield_now().await;
    }
    let id = (TOPIC, 0);
    assert_eq!(
        world.partitions.maintenance.rewrite_locks.compacting(),
        Some(id),
        "no further merge takes it"
    );
    assert_eq!(merge.await, Merged::Objects(1));
    assert!(!round.await);
    assert_eq!(passes(&world), (1, 0), "what it read was not replaced under it");
    // Locks of different partitions do not wait for each other.
    let other = world.partitions.maintenance.rewrite_locks.try_lock_for_merge([(TOPIC, 1)].into()).unwrap();
    let guard = world.partitions.maintenance.rewrite_locks.lock_for_compaction(id).await;
    assert!(world.partitions.maintenance.rewrite_locks.try_lock_for_merge([id].into()).is_none());
    drop((other, guard));
    assert!(world.partitions.maintenance.rewrite_locks.try_lock_for_merge([id].into()).is_some());
}
