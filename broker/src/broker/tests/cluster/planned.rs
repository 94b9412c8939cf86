//! Transfers, drains, balancing, and the upgrade of a single broker.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use tokio::time::{Instant, sleep};
use towpath_wire::batch::BatchBuilder;

use super::client::*;
use super::workloads;
use super::world::{World, ms};
use crate::config::AuthorizerKind;
use crate::principal::Principal;

#[test]
fn a_transfer_redirects_waiting_consumers_and_producers_within_200_ms() {
    let mut world = World::with_brokers(3, 1);
    let topic_id = world.image().topic("events").unwrap().id;
    world.spawn(async move |mut client| {
        let mut request = fetch_request("", 0, 0).with_min_bytes(1).with_max_wait_ms(60_000);
        request.topics[0].topic_id = topic_id;
        let response = client.send(1, 16, &request).await.unwrap();
        let leader = &response.responses[0].partitions[0].current_leader;
        assert_eq!((leader.leader_id.0, leader.leader_epoch, response.node_endpoints[0].port), (2, 1, 2));
    });
    world.spawn(async |mut client| client.pin("events", 0, Some(2)).await);
    let partition = world.broker(1).partitions.get(topic_id, 0).unwrap();
    world.until("the freeze", |_| partition.is_frozen());
    world.run(async |mut client| {
        let (began, request) = (Instant::now(), produce_request("events", 0, BatchBuilder::new(0), 0));
        let response = client.send(1, 10, &request).await.unwrap();
        let leader = response.responses[0].partition_responses[0].current_leader.leader_id.0;
        assert_eq!(produce_error(&client.send(leader, 10, &request).await.unwrap()), 0);
        assert!(began.elapsed() < ms(200), "{:?}", began.elapsed());
    });
    world.run_for(ms(3_000));
}

#[test]
fn a_producers_second_batch_does_not_overtake_a_first_one_that_the_old_owner_rejected() {
    let mut world = World::with_brokers(3, 1);
    world.move_partition("events", 0);
    world.run_for(ms(500));
    world.run(async |mut client| {
        let producer = client.init_producer(None).await;
        let second = client.send(2, 10, &produce_request("events", 0, idempotent(producer, 1), 1)).await;
        assert_eq!(produce_error(&second.unwrap()), ResponseError::NotEnoughReplicas.code());
        for sequence in 0..2 {
            assert_eq!(client.produce("events", 0, idempotent(producer, sequence), sequence).await, sequence);
        }
    });
}

#[test]
fn members_of_both_group_protocols_keep_their_generation_through_a_drain_and_a_takeover() {
    let mut world = World::with_brokers(3, 3);
    let (classic, consumer) = world.run(async |mut client| {
        client.request_timeout = ms(10_000);
        let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
        let join = JoinGroupRequest::default()
            .with_group_id(text("a"))
            .with_protocol_type(text("connect"))
            .with_protocols(vec![protocol]);
        let join = join.with_session_timeout_ms(45_000).with_rebalance_timeout_ms(45_000);
        let joined = client.call(To::Group("a"), 3, join, |response| response.error_code).await;
        let sync = SyncGroupRequest::default()
            .with_group_id(text("a"))
            .with_member_id(joined.member_id.clone())
            .with_generation_id(joined.generation_id);
        client.call(To::Group("a"), 2, sync, |response| response.error_code).await;
        let classic = HeartbeatRequest::default()
            .with_group_id(text("a"))
            .with_member_id(joined.member_id)
            .with_generation_id(joined.generation_id);
        let consumer =
            ConsumerGroupHeartbeatRequest::default().with_group_id(text("d")).with_member_id(text("member"));
        let join = consumer
            .clone()
            .with_rebalance_timeout_ms(45_000)
            .with_subscribed_topic_names(Some(vec![text("events")]))
            .with_topic_partitions(Some(Vec::new()));
        let joined = client.call(To::Group("d"), 1, join, |response| response.error_code).await;
        (classic, consumer.with_member_epoch(joined.member_epoch))
    });
    for is_killed in [false, true] {
        // The partition of both groups.
        let coordinator = world.owner("__consumer_offsets", 1);
        if is_killed {
            world.kill(coordinator)
        } else {
            world.stop(coordinator)
        }
        let (classic, consumer) = (classic.clone(), consumer.clone());
        world.run(async move |mut client| {
            let epoch = consumer.member_epoch;
            assert_eq!(
                client.call(To::Group("d"), 1, consumer, |response| response.error_code).await.member_epoch,
                epoch
            );
            client.call(To::Group("a"), 2, classic, |response| response.error_code).await;
        });
    }
}

#[test]
fn a_moved_mirror_reports_the_leader_epoch_of_its_source() {
    let mut world = World::with_brokers(3, 1);
    world.run(async |mut client| {
        workloads::create_mirror(&mut client).await;
        workloads::mirror(&mut client, 0).await;
    });
    world.move_partition("mirrored", 0);
    let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
    let topic = list_offsets_request::ListOffsetsTopic::default()
        .with_name(text("mirrored"))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response = world.run(async |mut client| {
        client
            .call(To::Leader("mirrored", 0), 5, request, |response| {
                response.topics[0].partitions[0].error_code
            })
            .await
    });
    let end = &response.topics[0].partitions[0];
    assert_eq!((end.offset, end.leader_epoch), (1, 0));
}

#[test]
fn an_administrators_abort_marker_aborts_the_transaction_on_every_broker() {
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let mut world = World::with_brokers(3, 3);
    world.run(async |mut client| {
        client.create_topic("v2", 2, &[]).await;
        // At least one of the two partitions is not on the coordinator.
        for index in 0..2 {
            let producer = client.init_producer(Some("v2")).await;
            workloads::write_transaction(&mut client, "v2", true, producer, 0, 7).await;
            let topic =
                WritableTxnMarkerTopic::default().with_name(text("v2")).with_partition_indexes(vec![index]);
            let marker = WritableTxnMarker::default()
                .with_producer_id(producer.id.into())
                .with_producer_epoch(producer.epoch)
                .with_topics(vec![topic]);
            let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
            client
                .call(To::Leader("v2", index), 1, request, |response| {
                    response.markers[0].topics[0].partitions[0].error_code
                })
                .await;
            assert!(client.read_all("v2", 1 - index).await.is_empty());
            assert_eq!(client.committed_offset("v2").await, -1);
        }
    });
}

/// Lets the owners count 1 MB/s for each of these partitions of `events`.
fn load(world: &mut World, indexes: Vec<i32>) {
    world.tick = ms(50);
    let topic_id = world.image().topic("events").unwrap().id;
    world.spawn(async move |client| {
        loop {
            for (_, broker) in client.network.hosts.lock().values() {
                let all = broker.partitions.registry.all();
                let busy = all.iter().filter(|partition| {
                    partition.name.topic_id == topic_id && indexes.contains(&partition.name.index)
                });
                busy.for_each(|partition| partition.traffic.fetched(250_000));
            }
            sleep(ms(250)).await;
        }
    });
}

fn counts(world: &World, indexes: &[i32]) -> Vec<usize> {
    let owners: Vec<_> = indexes.iter().map(|index| world.owner("events", *index)).collect();
    world.processes.keys().map(|node_id| owners.iter().filter(|owner| *owner == node_id).count()).collect()
}

#[test]
fn new_brokers_take_their_share_at_once_and_then_nothing_moves() {
    let (mut world, busy) = (World::with_brokers(3, 24), Vec::from_iter(0..24));
    load(&mut world, busy.clone());
    world.run_for(ms(5_000));
    (4..=6).for_each(|node_id| world.start(node_id));
    let took = world.until("the load is even", |world| counts(world, &busy) == [4; 6]);
    assert!(took < ms(10_000), "{took:?}");
    let transfers = |world: &World| world.image().cluster.clone().unwrap().transfers.clone();
    let before = transfers(&world);
    world.run_for(ms(40_000));
    assert_eq!(transfers(&world), before);
}

#[test]
fn a_hot_spot_is_relieved_around_a_pinned_partition() {
    let (mut world, busy) = (World::with_brokers(3, 9), vec![0, 3, 6]);
    world.run(async |mut client| client.pin("events", 0, Some(1)).await);
    load(&mut world, busy.clone());
    world.run_for(ms(25_000));
    assert_eq!(counts(&world, &busy), [3, 0, 0], "a short peak moves nothing");
    world.run_for(ms(10_000));
    assert_eq!((counts(&world, &busy), world.owner("events", 0)), (vec![1, 1, 1], 1));
    assert!(world.image().cluster.as_ref().unwrap().transfers[0].reason.contains("broker 1 has 300 %"));
}

#[test]
fn an_idle_broker_makes_fewer_than_800_requests_an_hour() {
    let mut world = World::with_brokers(3, 3);
    world.tick = ms(100);
    // The controller's first check of the metadata log reads each entry.
    world.run_for(ms(65_000));
    let requests = |world: &World| -> u64 {
        let all = world.processes.values().map(|process| process.store.requests());
        all.map(|requests| requests.puts + requests.gets + requests.lists + requests.deletes).sum()
    };
    let before = requests(&world);
    world.run_for(ms(120_000));
    let per_hour = (requests(&world) - before) * 30 / 3;
    assert!(per_hour < 800, "{per_hour}");
}

#[test]
fn a_single_broker_becomes_a_cluster_with_the_records_in_its_wal_and_cannot_return() {
    let mut world = World::new(1);

    let cluster = world.config.cluster.take();
    world.start_all(1..=1);
    world.run(async |mut client| {
        client.create_topic("events", 1, &[]).await;
        client.produce("events", 0, BatchBuilder::new(0), 7).await;
        client.commit_offset("plain", 1).await;
    });
    world.config.cluster = cluster;
    assert!(rejection(&mut world, 2).contains("restart broker 1 with `cluster:`"));
    world.kill(1);
    world.start_all(1..=1);
    // The last broker stops with all partitions, and a new one finds them.
    world.stop(1);
    world.start_all(2..=2);
    world.run(async |mut client| {
        assert_eq!((client.read_all("events", 0).await, client.committed_offset("plain").await), (vec![7], 1))
    });
    world.config.cluster = None;
    assert!(rejection(&mut world, 1).contains("belongs to a cluster"));
}

fn rejection(world: &mut World, node_id: i32) -> String {
    world.start(node_id);
    world.until("the start fails", |world| !world.processes.contains_key(&node_id));
    world.exits.pop().unwrap().1.unwrap_err().to_string()
}

#[test]
fn a_broker_without_an_authorizer_cannot_join_brokers_that_have_one() {
    let mut world = World::new(1);
    world.config.cluster.as_mut().unwrap().broker_principals = vec![Principal::anonymous()];
    world.config.authorizer = Some(AuthorizerKind::Acls);
    world.start_all(1..=1);
    world.config.authorizer = None;
    assert!(rejection(&mut world, 2).contains("broker 1 enforces ACLs"));
}

#[test]
fn a_topic_that_is_created_again_continues_above_its_leader_epochs() {
    let mut world = World::with_brokers(3, 1);
    world.move_partition("events", 0);
    world.run(async |mut client| {
        client
            .send(1, 5, &DeleteTopicsRequest::default().with_topic_names(vec![text("events")]))
            .await
            .unwrap();
        client.create_topic("events", 1, &[]).await;
        assert_eq!(client.partitions(1, "events").await.unwrap()[0].leader_epoch, 2);
    });
}

#[test]
fn the_status_has_no_load_for_brokers_that_cannot_reach_each_other() {
    let mut world = World::with_brokers(3, 1);
    world.network.cut.lock().insert((1, 2));
    world.run_for(ms(3_000));
    let cluster = world.broker(3).cluster.clone().unwrap();
    assert_eq!(world.run(async move |_| cluster.reachable_loads()).into_keys().collect::<Vec<_>>(), [3]);
}

#[test]
fn a_kafkajs_producer_that_keeps_its_first_leader_writes_once_and_in_order_through_transfers() {
    let mut world = World::with_brokers(3, 2);
    let moved = tokio_util::sync::CancellationToken::new();
    let is_done = moved.clone();
    world.spawn(async move |mut client| {
        let (producer, mut sequence) = (client.init_producer(None).await, 0);
        while !is_done.is_cancelled() {
            let request = produce_request("events", 0, idempotent(producer, sequence), sequence);
            for _attempt in 0..2 {
                let response = client.send(1, 7, &request).await.unwrap();
                let written = &response.responses[0].partition_responses[0];
                assert_eq!((written.error_code, written.base_offset), (0, sequence));
            }
            sequence += 1;
        }
    });
    for round in 0..8 {
        world.move_partition("events", 0);
        world.run_for(ms(100 * round));
    }
    moved.cancel();
    world.run_for(ms(1_000));
    world.run(async |mut client| {
        let values = client.read_all("events", 0).await;
        assert!(values.len() > 8 && values.iter().copied().eq(0..values.len() as i64), "{values:?}");
        let never_moved = client.send(1, 7, &produce_request("events", 1, BatchBuilder::new(0), 0)).await;
        assert_eq!(produce_error(&never_moved.unwrap()), ResponseError::NotLeaderOrFollower.code());
    });
}
