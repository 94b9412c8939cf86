//! The producers of a bundled source, which may have the IDs of the target's producers.

use towpath_wire::batch::{Batch, split};

use super::*;
use crate::metadata::entry::{BrokerJoined, BrokerRegistered, Entry};
use crate::metadata::{Format, PRODUCER_ID_FIRST};
use crate::partition::tests::idempotent;

const ID: i64 = PRODUCER_ID_FIRST;

async fn stored_ids(world: &World) -> Vec<i64> {
    let read = world.partition().read(0, ALL, Isolation::ReadUncommitted).await.unwrap();
    read.batches.into_iter().flat_map(split).map(|batch| batch.unwrap().producer_id()).collect()
}

#[tokio::test]
async fn the_targets_producer_meets_no_state_of_the_sources_producer_with_its_id() {
    let mut world = world(&[]).await;
    let translated = world.metadata.image().mirrored_producer_id(ID);
    let mut fencing = BatchBuilder::new(2).leader_epoch(3).producer(ID, 9, 0).transactional();
    fencing.append(NOW_MS, None, Some(b"open"), &[]);
    let batches = [
        transactional(ID, 0, 0, &["a"]),
        marker(ID, 1, ControlKind::Abort),
        fencing.build().unwrap().freeze(),
    ];
    for upload in [false, true, true] {
        // From the second round on, this is a replay.
        append_durable(&world, call(0, &batches)).await;
        assert_eq!(stored_ids(&world).await, [translated; 3]);
        let partition = world.partition();
        let read = partition.read(0, ALL, Isolation::ReadCommitted).await.unwrap();
        assert_eq!(read.aborted, [AbortedTransaction { producer_id: translated, first_offset: 0 }]);
        let [row] = &partition.producers()[..] else { panic!("{:?}", partition.producers()) };
        assert_eq!((row.producer_id, row.producer_epoch, row.coordinator_epoch), (translated, 9, 4));
        assert!(partition.repeated(&idempotent(ID, 9, 0, &["new"])).is_none());
        assert_eq!(partition.open_since(ID), None);
        if upload {
            world.upload().await;
        }
        world.restart().await;
    }
}

#[tokio::test]
async fn a_transaction_that_version_0_6_began_to_mirror_ends_under_its_id() {
    let world = world(&[]).await;
    let batches = [
        transactional(ID, 0, 0, &["earlier"]),
        marker(ID, 1, ControlKind::Commit),
        transactional(ID, 1, 2, &["before the upgrade"]),
        transactional(ID, 2, 3, &["after the upgrade"]),
        marker(ID, 4, ControlKind::Commit),
        transactional(ID, 3, 5, &["next"]),
        marker(ID, 6, ControlKind::Commit),
    ];
    let partition = world.partition();
    for batch in &batches[..3] {
        partition.queue(&mut partition.state.lock(), Batch::new(batch.clone()).unwrap());
        partition.shared.appended(batch.len());
    }
    let translated = world.metadata.image().mirrored_producer_id(ID);
    for _replay in 0..2 {
        append_durable(&world, call(0, &batches)).await;
        assert_eq!(stored_ids(&world).await, [ID, ID, ID, ID, ID, translated, translated]);
        assert_eq!(partition.offsets().last_stable, 7);
    }
}

#[tokio::test]
async fn ids_are_translated_only_once_no_older_broker_can_receive_the_partition() {
    let world = world(&[]).await;
    let join = async |node_id, format| {
        let broker = BrokerRegistered { node_id, host: String::new(), port: 0, rack: None, alone: false };
        let joined = BrokerJoined {
            broker,
            listeners: Default::default(),
            peer_address: String::new(),
            format,
            token: None,
        };
        world.metadata.propose(Entry::BrokerJoined(joined)).await.unwrap();
    };
    let of_bundled = || call(1, &[transactional(ID, 0, 1, &["of a bundled cluster"])]);
    join(1, Format::LATEST).await;
    join(2, Format::V2).await;
    append_durable(&world, call(0, &[transactional(7, 0, 0, &["of Kafka"])])).await;
    assert_eq!(world.metadata.image().format, Format::V2, "the previous version still opens the store");
    assert_eq!(append(&world, of_bundled()).await.unwrap_err().code(), code::PRODUCER_ID_RESERVED);
    join(2, Format::LATEST).await;
    assert_eq!(append_durable(&world, of_bundled()).await, (0, 2));
    assert_eq!(crate::metadata::tests::checkpoint_of(&world.metadata.image())[0], Format::V3.0);
}
