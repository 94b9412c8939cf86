//! A completion onto Kafka is final, although the family's offset maps still fit the target's topics.

use kafka_protocol::messages::ApiKey;
use serde_json::json;
use towpath_linker_base::state::{Entry, Linked};
use towpath_plans::transition::{GroupState, LinkRecord, LinkState};
use towpath_tests::estate::{Estate, LIMIT, assert_done, commit_offset, open_service, request};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{delete_records, delete_topics, describe_groups};

use super::world::{Family, Phase, Target, World, whole};

fn linked(world: &World, family: &Family) -> Linked {
    world.estate.service.journal().with(|it| it.families[&family.name].linked.clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_completed_family_reopens_nothing_and_needs_no_source() {
    let world = World::start(Target::Kafka).await;
    let family = world.family_in(Phase::Completed).await;
    let before = world.state(&family);
    world.run("link", &family, &family.link(|_| {})).await.unwrap();
    assert_eq!(world.state(&family), before);
    assert!(world.is_undisturbed(&family).await);

    let Estate { source, target, service, folder: _folder } = world.into_estate();
    source.stop().await;
    let request = request();
    let mut plan = family.plan();
    let unchanged = service.link("plan.yaml", &plan.to_string(), &request).await.unwrap();
    assert_done(&unchanged.ended().await);
    plan["gates"]["lag_max"] = json!("9m");
    let error = service.link("plan.yaml", &plan.to_string(), &request).await.err().unwrap().to_string();
    assert!(error.contains("is completed"), "{error}");
    service.close().await;
    target.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_other_plan_links_completed_topics_or_groups_while_the_target_has_them() {
    let world = World::start(Target::Kafka).await;
    let family = world.family_in(Phase::Completed).await;
    let Estate { target, service, .. } = &world.estate;
    // The link would adopt an empty topic.
    delete_records(&target.client, &[(TopicPartition::new(&family.name, 0), 3)]).await.unwrap();
    let renamed = family.link(|plan| plan["family"] = json!("renamed"));
    let error = world.run("link", &family, &renamed).await.unwrap_err();
    assert!(error.contains(&format!("topic {} is permanently on cluster", family.name)), "{error}");
    assert!(error.contains(&format!("group {} is permanently on cluster", family.moved)), "{error}");

    // The family's next migration is cancelled, and has replaced the record of the completed one.
    let mut next = linked(&world, &family);
    next.source_cluster_id = std::mem::replace(&mut next.target_cluster_id, "third".into());
    let cancelled = LinkRecord { state: LinkState::Cancelled, ..LinkRecord::new(family.name.as_str()) };
    let entries = vec![Entry::Linked(Box::new(next)), Entry::Link(cancelled)];
    service.journal().append(Entry::Together(entries)).await.unwrap();
    let error = world.run("link", &family, &family.link(|_| {})).await.unwrap_err();
    assert!(error.contains("is permanently on cluster"), "{error}");

    delete_topics(&target.client, &[&family.name]).await.unwrap();
    world.run("link", &family, &renamed).await.unwrap();
    world.estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_was_checked_before_the_completion_reopens_nothing() {
    let world = World::start(Target::Kafka).await;
    let family = world.family_in(Phase::ProducersMoved).await;
    // `complete` has the family's lock while it checks the deny ACLs.
    let paused = world.estate.source.pause_requests(ApiKey::DescribeAcls);
    let complete = world.post("complete", &family.name, &whole()).await.unwrap();
    paused.await_first().await;
    world.estate.source.rules.lock().paused = None;
    let link = world.post("link", "", &family.link(|_| {})).await;
    paused.release();
    assert_done(&world.ended(&complete).await);
    match link {
        Ok(link) => drop(world.ended(&link).await),
        // A periodic check of the ACLs was paused instead, so the completion has continued.
        Err(rejection) => assert!(rejection.contains("completed"), "{rejection}"),
    }
    assert_eq!(world.state(&family).link, LinkState::Completed);
    world.estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_family_that_an_earlier_version_has_reopened_is_completed_again_at_the_start() {
    let world = World::start(Target::Kafka).await;
    let family = world.family_in(Phase::Completed).await;
    let cancelled = world.family_in(Phase::Cancelled).await;
    world.run("link", &cancelled, &cancelled.link(|_| {})).await.unwrap();
    let mut reopened = linked(&world, &family);
    reopened.term.generation += 1;
    world.estate.service.journal().append(Entry::Linked(Box::new(reopened))).await.unwrap();
    world.run("link", &family, &family.link(|_| {})).await.unwrap();

    let Estate { source, target, service, folder } = world.into_estate();
    let holders = async || {
        let mut described = describe_groups(&target.client, &[&family.moved]).await.unwrap();
        described.remove(&family.moved).unwrap().unwrap().members.len()
    };
    assert_eq!(holders().await, 1);
    service.close().await;
    drop(service);
    let service = open_service(&std::fs::read_to_string(folder.path().join("service.yaml")).unwrap()).await;
    wait::until("the starts to end", LIMIT, async || Ok(service.ready().ok())).await.unwrap();
    let record = service.journal().with(|it| it.families[&family.name].clone());
    assert_eq!(record.link.state, LinkState::Completed);
    assert_eq!(record.groups[&family.moved].state, GroupState::Completed);
    assert_eq!(holders().await, 0);
    commit_offset(&target.client, &family.moved, &family.name, 3).await;
    assert!(service.family(&cancelled.name).is_ok());
    service.evidence_bundle(&family.name).await.unwrap();
    Estate { source, target, service, folder }.stop().await;
}
