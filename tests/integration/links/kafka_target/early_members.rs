//! Consumers that wait on the target before `link`: nothing is mirrored until their group is held.

use towpath_api::{Outcome, exit};
use towpath_plans::Side;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic, describe_groups};

use super::member::Member;
use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, assert_fails_with, partition, request};

async fn members_on_target(estate: &Estate, group: &str) -> usize {
    let described = describe_groups(&estate.target.client, &[group]).await.unwrap().remove(group);
    described.and_then(Result::ok).map_or(0, |group| group.members.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn link_names_a_cooperative_member_that_waits_and_the_member_gets_no_record() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    // librdkafka joins only if one of its topics exists, and subscribes only to that one. Outside the plan,
    // the topic would make the member another application's.
    for cluster in [&estate.source, &estate.target] {
        create_topic(&cluster.client, NewTopic::new("other", 1)).await.unwrap();
    }
    let early = Member::join(&estate.target, "early", "cooperative-sticky", &[TOPIC, "other"]).await;
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}, other]\ngroups: [{{ name: {GROUP}, pause_max: 20s }}]\n"
    );
    let linked = estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
    assert_done(&linked);
    let Some(Outcome::Link(outcome)) = &linked.outcome else { panic!("{linked:#?}") };
    let names_it = |warning: &String| warning.contains("ranker already has 1 member on cluster: early at");
    assert!(outcome.warnings.iter().any(names_it), "{linked:#?}");
    estate.mirrored(Side::Source, 10).await;
    assert_eq!(early.stop().await, [0; 0]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_cannot_be_held_delays_a_new_mirror_but_not_one_that_has_run() {
    let estate = Estate::start(&[]).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.target.rules.lock().denied_groups = vec![GROUP];
    let linked = estate.try_link().await;
    assert_eq!(linked.exit_code, Some(exit::RUNNING), "{linked:#?}");
    for part in ["group ranker cannot be held on cluster", "towpath plan permissions"] {
        assert_fails_with(&linked, part);
        assert!(estate.service.starting()[FAMILY].contains(part));
    }
    assert!(!estate.target.client.metadata_all().await.unwrap().topics.contains_key(TOPIC));

    estate.target.rules.lock().denied_groups.clear();
    wait::until("the family to run", LIMIT, async || Ok(estate.service.family(FAMILY).ok())).await.unwrap();
    assert_eq!(members_on_target(&estate, GROUP).await, 1, "the holder");
    estate.mirrored(Side::Source, 10).await;

    estate.target.rules.lock().denied_groups = vec![GROUP];
    let estate = estate.restarted().await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.mirrored(Side::Source, 20).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_whose_new_group_cannot_be_held_does_not_replace_the_active_plan() {
    let estate = Estate::start(&[]).await;
    estate.link().await;
    estate.target.rules.lock().denied_groups = vec!["audit"];
    let groups = [GROUP, "audit", "billing"];
    assert_fails_with(&estate.try_link_groups(&groups).await, "group audit cannot be held");
    assert_eq!(estate.service.family(FAMILY).unwrap().movers.len(), 1);
    assert_eq!(members_on_target(&estate, "billing").await, 0);

    estate.target.rules.lock().denied_groups.clear();
    assert_done(&estate.try_link_groups(&groups).await);
    assert_eq!(members_on_target(&estate, "audit").await, 1, "the holder");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_family_that_never_ran_releases_the_groups_that_it_held() {
    let estate = Estate::start(&[]).await;
    estate.target.rules.lock().denied_groups = vec!["audit"];
    assert_fails_with(&estate.try_link_groups(&[GROUP, "audit", "billing"]).await, "cannot be held");
    assert_eq!(members_on_target(&estate, "billing").await, 1, "the holder");
    assert_fails_with(&estate.try_link_groups(&[GROUP, "audit"]).await, "cannot be held");
    assert_eq!(members_on_target(&estate, "billing").await, 0);
    assert_done(&estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);
    assert_eq!(members_on_target(&estate, GROUP).await, 0);
    estate.stop().await;
}
