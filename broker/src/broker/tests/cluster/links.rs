//! A link pauses and moves the producers of a topic that has three owners.

use bytes::Bytes;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::private::{
    LINK_TOPICS, LinkTopicsRequest, LinkTopicsResponse, PartitionEnd, TopicsOp, Writes,
};

use super::client::To;
use super::network::private_frame;
use super::world::{World, ms};
use crate::metadata::Entry;
use crate::metadata::config::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID, MIRROR_STATE, WRITTEN_BACK};
use crate::metadata::entry::ProducersHeld;

const TOPIC: &str = "views";
const HOLD: TopicsOp = TopicsOp::Hold { attempt: 1, for_ms: 30_000 };

fn written_back() -> World {
    let mut world = World::with_brokers(3, 3);
    let configs = [(MIRROR_LINK, "shop"), (MIRROR_SOURCE_CLUSTER_ID, "source"), (MIRROR_STATE, WRITTEN_BACK)];
    world.run(async move |mut client| client.create_topic(TOPIC, 3, &configs).await);
    world
}

/// Sends the operation to the owner of partition `via`.
fn operate(world: &mut World, via: i32, op: TopicsOp) -> LinkTopicsResponse {
    let request =
        LinkTopicsRequest { link: "shop".into(), topics: vec![TOPIC.into()], op, check_forwarding: None };
    let frame = private_frame(LINK_TOPICS, &request.encode());
    let read = |frame: Bytes| (0, LinkTopicsResponse::decode(&frame).unwrap());
    world.run(async move |mut client| client.call_raw(To::Leader(TOPIC, via), frame, read).await)
}

fn ends(offsets: [i64; 3]) -> Vec<PartitionEnd> {
    (0..)
        .zip(offsets)
        .map(|(partition, offset)| PartitionEnd { topic: TOPIC.into(), partition, offset })
        .collect()
}

fn roll_back(offsets: [i64; 3]) -> TopicsOp {
    TopicsOp::Move { attempt: 1, to: Writes::Source, ends: ends(offsets) }
}

fn partition(world: &World, index: i32) -> std::sync::Arc<crate::partition::Partition> {
    world
        .broker(world.owner(TOPIC, index))
        .partitions
        .get(world.image().topic(TOPIC).unwrap().id, index)
        .unwrap()
}

#[test]
fn a_pause_holds_on_a_new_owner_until_it_times_out() {
    let mut world = written_back();
    assert_eq!(operate(&mut world, 0, HOLD).error, None);
    world.move_partition(TOPIC, 1);
    world.spawn(async |mut client| {
        client.produce(TOPIC, 1, BatchBuilder::new(0), 7).await;
    });
    world.run_for(ms(5_000));
    assert_eq!(partition(&world, 1).offsets().log_end, 0);
    world.until("the record is appended", |world| partition(world, 1).offsets().high_watermark > 0);
    assert!(
        operate(&mut world, 2, roll_back([0, 1, 0]))
            .error
            .unwrap()
            .message
            .contains("not paused continuously")
    );
}

#[test]
fn a_move_checks_the_ends_of_all_owners_and_is_in_effect_everywhere_when_it_returns() {
    let mut world = written_back();
    world.run(async |mut client| client.produce(TOPIC, 2, BatchBuilder::new(0), 7).await);
    operate(&mut world, 0, HOLD);
    assert!(operate(&mut world, 1, roll_back([0, 0, 0])).error.unwrap().message.contains("views-2"));
    operate(&mut world, 0, HOLD);
    assert_eq!(operate(&mut world, 1, roll_back([0, 0, 1])).error, None);
    assert!((1..=3).all(|id| world.broker(id).metadata.image().topic(TOPIC).unwrap().link().is_some()));
}

#[test]
fn the_failure_of_a_broker_voids_a_move_that_is_not_committed_yet() {
    let mut world = written_back();
    operate(&mut world, 0, HOLD);
    let expected = world.image().hold_of("shop").map(|hold| hold.id);
    world.kill(3);
    world.until("the broker is down", |world| !world.image().is_serving(3));
    let (broker, late) = (world.broker(1), ProducersHeld { link: "shop".into(), hold: None, expected });
    assert!(world.run(async move |_| broker.metadata.propose(Entry::ProducersHeld(late)).await).is_err());
    assert_eq!(operate(&mut world, 0, roll_back([0; 3])).topics[0].writes, Some(Writes::Target));
}

#[test]
fn a_transfer_hands_over_what_the_link_relies_on() {
    let mut world = written_back();
    operate(&mut world, 0, TopicsOp::WrittenBack { ends: ends([0, 5, 0]) });
    partition(&world, 1).note_deleted(3);
    partition(&world, 1).restart_forwarding(4);
    world.move_partition(TOPIC, 1);
    let state = operate(&mut world, 0, TopicsOp::Describe).topics.remove(0);
    assert_eq!(
        (state.deleted_before[1], state.forwarded[1].to, *partition(&world, 1).written_back.borrow()),
        (3, 4, 5)
    );
}
