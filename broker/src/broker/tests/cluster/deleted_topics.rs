//! Deleted topics, and their restore.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::*;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::private::InspectStoreRequest;

use super::backup_workload::{Backups, location};
use super::client::{To, fetch_request, text};
use super::workloads::write_transaction;
use super::world::{World, ms};
use crate::api::private::inspect_store;
use crate::metadata::tests::topic;
use crate::metadata::{Entry, Format, Image};
use crate::state::BrokerState;
use crate::trash::{self, TopicRestore};

/// Has the record 7 in `events`, and the committed offset 1.
fn started(brokers: i32) -> World {
    let mut world = World::new(1);
    world.tick = ms(20);
    world.config.cluster.take_if(|_| brokers == 1);
    world.start_all(1..=brokers);
    world.run_for(ms(1_000));
    create(&mut world, &[7]);
    world
}

fn create(world: &mut World, values: &'static [i64]) {
    world.run(async move |mut client| {
        client.create_topic("events", 1, &[("retention.ms", "-1")]).await;
        assert_eq!(client.committed_offset("reader").await, -1);
        for value in values {
            client.produce("events", 0, BatchBuilder::new(0), *value).await;
        }
        client.commit_offset("reader", values.len() as i64).await;
    });
}

pub fn delete(world: &mut World, name: &'static str) -> i16 {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![text(name)]);
    world.run(async |mut client| client.call(To::Any, 5, request, |_| 0).await.responses[0].error_code)
}

fn set(world: &mut World, name: &'static str, value: &'static str) {
    let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    world.run(async |mut client| client.call(To::Any, 1, request, |it| it.responses[0].error_code).await);
}

fn restore(world: &mut World, name: impl ToString, replaces: bool) -> TopicRestore {
    let (now, objects, name) = (world.now, world.objects.clone(), name.to_string());
    let outcome = world
        .run(async move |client| trash::restore(&location(&client, now, objects), &name, replaces).await);
    if let Ok(TopicRestore::Restored { topic, is_served, .. }) = &outcome {
        let hosts = world.network.hosts.lock();
        let has_topic = |broker: &BrokerState| broker.metadata.image().visible_topic(topic.id).is_some();
        assert!(*is_served && hosts.values().all(|(_, broker)| has_topic(broker)));
    }
    outcome.unwrap()
}

fn assert_has(world: &mut World, values: &[i64]) {
    assert_eq!(world.image().topic("events").expect("the topic is gone").configs["retention.ms"], "-1");
    assert_eq!(world.run(async |mut client| client.committed_offset("reader").await), values.len() as i64);
    world.run_for(ms(1_000));
    assert_eq!(world.run(async |mut client| client.read_all("events", 0).await), values);
}

#[test]
fn a_deleted_topic_is_invisible_and_returns_after_a_crash_and_from_a_backup() {
    for brokers in [1, 3] {
        let (mut world, backups) = (started(brokers), Backups::default());
        let owner = if brokers == 1 { 1 } else { world.owner("events", 0) };
        let mut by_id = fetch_request("", 0, 0);
        by_id.topics[0].topic_id = world.image().topic("events").unwrap().id;
        delete(&mut world, "events");
        world.run(async move |mut client| {
            let fetched = client.send(owner, 13, &by_id).await.unwrap();
            assert_eq!(fetched.responses[0].partitions[0].error_code, ResponseError::UnknownTopicId.code());
            assert_eq!(client.committed_offset("reader").await, -1);
            assert_eq!(
                client.call(To::Group("reader"), 4, ListGroupsRequest::default(), |_| 0).await.groups,
                []
            );
        });
        backups.take(&mut world).unwrap();
        let copy = backups.restore(&mut world, "", 1);
        world.kill(owner);
        if brokers == 1 {
            world.start_all(1..=1);
        } else {
            world.until("the takeover", |world| world.image().owned_by(owner).next().is_none());
        }
        for mut world in [world, copy] {
            restore(&mut world, "events", false);
            assert_has(&mut world, &[7]);
        }
    }
}

#[test]
fn topics_of_one_name_keep_their_own_records_and_offsets() {
    let mut world = started(3);
    delete(&mut world, "events");
    create(&mut world, &[8, 9]);
    world.move_partition("events", 0);
    let epoch = |world: &World| world.image().topic("events").unwrap().partitions[0].leader_epoch;
    let newer_epoch = epoch(&world);
    assert!(matches!(restore(&mut world, "events", false), TopicRestore::Blocked(_)));
    restore(&mut world, "events", true);
    assert_has(&mut world, &[7]);
    assert!(epoch(&world) > newer_epoch);
    delete(&mut world, "events");
    let TopicRestore::Ambiguous(both) = restore(&mut world, "events", false) else { panic!("no choice") };
    restore(&mut world, both[0].id, false);
    assert_has(&mut world, &[8, 9]);
}

#[test]
fn offsets_stay_with_their_topic_through_replacements_while_the_brokers_are_stopped() {
    for replacements in 1..=4 {
        let mut world = started(1);
        let first = world.image().topic("events").unwrap().id;
        delete(&mut world, "events");
        create(&mut world, &[8, 9]);
        let mut topics = [(first, &[7][..]), (world.image().topic("events").unwrap().id, &[8, 9])];
        world.stop(1);
        for _ in 0..replacements {
            let (now, objects, id) = (world.now, world.objects.clone(), topics[0].0.to_string());
            world
                .run(async move |client| trash::restore(&location(&client, now, objects), &id, true).await)
                .unwrap();
            topics.reverse();
        }
        world.start_all(1..=1);
        assert_has(&mut world, topics[1].1);
        restore(&mut world, topics[0].0, true);
        assert_has(&mut world, topics[0].1);
    }
}

#[test]
fn a_coordinator_that_missed_the_deletion_does_not_give_the_offsets_to_a_new_topic() {
    let mut world = started(1);
    let (now, objects, image) = (world.now, world.objects.clone(), world.image());
    world.kill(1);
    world.run(async move |client| {
        let store = location(&client, now, objects);
        let deleted = trash::deletion(&image, image.topic("events").unwrap(), store.env.now_ms(), None);
        let metadata = crate::metadata::Metadata::open_existing(store.store, store.env).await.unwrap();
        metadata.propose_all(vec![deleted, topic("events", 9, 1).into()]).await.unwrap();
    });
    world.start_all(1..=1);
    assert_eq!(world.run(async |mut client| client.committed_offset("reader").await), -1);
    restore(&mut world, "events", true);
    assert_has(&mut world, &[7]);
}

#[test]
fn a_transaction_that_ends_after_the_deletion_is_restored_whole_or_not_at_all() {
    for (brokers, commits) in [(1, true), (1, false), (3, true), (3, false)] {
        let mut world = started(brokers);
        let producer = world.run(async |mut client| {
            client.create_topic("out", 2, &[]).await;
            let producer = client.init_producer(Some("out")).await;
            write_transaction(&mut client, "out", false, producer, 0, 1).await;
            producer
        });
        delete(&mut world, "events");
        delete(&mut world, "out");
        let end = EndTxnRequest::default()
            .with_transactional_id(text("out"))
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(commits);
        world.run(async |mut client| client.call(To::Transaction("out"), 3, end, |it| it.error_code).await);
        restore(&mut world, "events", false);
        restore(&mut world, "out", false);
        let found = world
            .run(async |mut client| (client.read_all("out", 1).await, client.committed_offset("out").await));
        assert_eq!(found, if commits { (vec![1], 1) } else { (vec![], -1) });
    }
}

#[test]
fn the_erasure_check_finds_the_records_of_a_deleted_topic_and_learns_of_backups() {
    let mut world = started(1);
    let mut batch = BatchBuilder::new(0);
    batch.append(0, Some(b"key"), Some(b"value"), &[]);
    world.run(async |mut client| client.produce("events", 0, batch, 8).await);
    delete(&mut world, "events");
    Backups::default().take(&mut world).unwrap();
    let (runtime, broker) = world.network.hosts.lock()[&1].clone();
    let search = runtime.spawn(async move {
        let listed = inspect_store::handle(&broker, InspectStoreRequest::List { with_wal: true }).await;
        assert_eq!((listed.backups.len(), listed.deleted_topics.len()), (1, 1));
        let mut values = 0;
        for object in listed.objects {
            let request = InspectStoreRequest::Search { object, topics: Vec::new(), key: "key".into() };
            values += inspect_store::handle(&broker, request).await.search.unwrap().values;
        }
        values
    });
    assert!(world.run(|_| search).unwrap() > 0);
}

#[test]
fn settings_disable_the_deletion_and_purge_the_trash() {
    let mut world = started(1);
    let id = world.image().topic("events").unwrap().id;
    set(&mut world, "delete.topic.enable", "false");
    assert_eq!(delete(&mut world, "events"), ResponseError::TopicDeletionDisabled.code());
    set(&mut world, "delete.topic.enable", "true");
    delete(&mut world, "events");
    assert!(matches!(restore(&mut world, "typo", false), TopicRestore::Unknown(all) if all.len() == 1));
    create(&mut world, &[8, 9]);
    set(&mut world, "deleted.topic.retention.ms", "0");
    world.until("the purge", |world| world.image().topic_by_id(id).is_none());
    assert_has(&mut world, &[8, 9]);
    delete(&mut world, "events");
    assert!(trash::list(&world.image()).is_empty());
}

#[test]
fn only_a_new_store_keeps_topics_and_only_for_a_day_and_up_to_a_limit() {
    let mut image = Image::default();
    for (number, format) in [(0, Format::V1), (1, Format::V2), (2, Format::V2), (3, Format::V2)] {
        image.format = format;
        image.apply(&topic("events", number, 4_000).into()).unwrap();
        let entry = trash::deletion(&image, image.topic("events").unwrap(), number as i64, None);
        assert_eq!(matches!(entry, Entry::TopicDeleted(_)), format == Format::V1);
        image.apply(&entry).unwrap();
    }
    let due = |now_ms| Vec::from_iter(trash::due(&image, |_| now_ms).iter().map(|topic| topic.deleted_ms));
    assert_eq!((due(9), due(86_400_002)), (vec![1], vec![1, 2]));
}
