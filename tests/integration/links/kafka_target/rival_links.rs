//! Two services with separate stores link one empty topic between the same two clusters.

use std::sync::Arc;

use tempfile::TempDir;
use towpath_linker::link::topics::claims::{commit_claims, read_claims};
use towpath_linker::service::{Service, status};
use towpath_plans::Side;
use towpath_plans::topic_claims::{CLAIMS_GROUP, Claim};
use towpath_plans::transition::MoveKind;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::estate::serve_in;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;
use towpath_wire::client::admin::{ConfigChange, ConfigResource, alter_configs, create_topic, offset_delete};

use super::{Estate, FAMILY, GROUP, LIMIT, TOPIC, assert_done, partition, request, serve, topic};
use crate::only_copy::{cut_over, move_producers};
use crate::starvation::Target;

fn plan() -> String {
    format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n")
}

async fn estate(is_source_kafka: bool, is_target_kafka: bool) -> Estate {
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), is_source_kafka).await;
    let target = Cluster::start(&folder.path().join("target"), is_target_kafka).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    let service = serve(&folder, &source, &target).await;
    Estate { source, target, service, folder }
}

async fn rival(source: &Cluster, target: &Cluster) -> (TempDir, Arc<Service>) {
    let folder = tempfile::tempdir().unwrap();
    let service = serve(&folder, source, target).await;
    (folder, service)
}

async fn link(service: &Arc<Service>) {
    assert_done(&service.link("plan.yaml", &plan(), &request()).await.unwrap().ended().await);
}

async fn rejection(service: &Arc<Service>) -> String {
    service.link("plan.yaml", &plan(), &request()).await.err().expect("a rejection").one_line()
}

async fn cancel(service: &Arc<Service>) {
    assert_done(&service.cancel(FAMILY, &request()).await.unwrap().ended().await);
}

async fn claim(cluster: &Cluster) -> Claim {
    read_claims(&cluster.client, CLAIMS_GROUP, None).await.unwrap().remove(TOPIC).unwrap()
}

async fn commit(cluster: &Cluster, claim: Claim) {
    commit_claims(&cluster.client, CLAIMS_GROUP, &[(TOPIC.to_owned(), claim)].into()).await.unwrap();
}

/// Returns whether the service's link mirrors, once it does or has given way to its rival.
async fn mirrors(service: &Arc<Service>) -> bool {
    let outcome = async || {
        if service.family(FAMILY).is_ok() {
            return Ok(Some(true));
        }
        let has_yielded = service.starting().get(FAMILY).is_some_and(|why| why.contains(" from cluster "));
        Ok((has_yielded || !service.was_linked(FAMILY)).then_some(false))
    };
    wait::until("the link to run or to yield", LIMIT, outcome).await.unwrap()
}

async fn assert_copied_once(estate: &Estate) {
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.mirrored(Side::Source, 10).await;
    estate.assert_equal().await;
    for cluster in [&estate.source, &estate.target] {
        assert_eq!(ends(&cluster.client, TOPIC).await.unwrap(), [10]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_plan_is_rejected_whether_the_first_service_runs_or_is_down() {
    let estate = estate(true, true).await;
    link(&estate.service).await;
    let (_folder, second) = rival(&estate.source, &estate.target).await;
    let error = rejection(&second).await;
    assert!(error.contains("belongs to family") && error.contains("--service URL"), "{error}");
    estate.service.close().await;
    assert_eq!(rejection(&second).await, error);

    let estate = estate.restarted().await;
    assert_copied_once(&estate).await;
    second.close().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_returns_after_its_replacement_does_not_start_the_family() {
    let estate = estate(true, true).await;
    let (folder, lost) = rival(&estate.source, &estate.target).await;
    link(&lost).await;
    lost.close().await;
    drop(lost);
    // These are the two commands of the rejection's fix.
    let target = &estate.target.client;
    offset_delete(target, CLAIMS_GROUP, &[partition()]).await.unwrap();
    let unset = ConfigChange::Unset("min.compaction.lag.ms".into());
    alter_configs(target, &ConfigResource::Topic(TOPIC.into()), &[unset]).await.unwrap();
    link(&estate.service).await;
    let claimed = claim(&estate.target).await;

    let returned = serve(&folder, &estate.source, &estate.target).await;
    assert!(!mirrors(&returned).await);
    let alarms = serde_json::to_string(&status(&returned)).unwrap();
    assert!(alarms.contains("family_not_running"), "{alarms}");
    assert_copied_once(&estate).await;
    assert_eq!(claim(&estate.target).await, claimed);

    // The end of the other link does not make the first link's offset maps valid again.
    cancel(&estate.service).await;
    returned.close().await;
    drop(returned);
    let returned = serve(&folder, &estate.source, &estate.target).await;
    assert!(!mirrors(&returned).await);
    cancel(&returned).await;
    assert!(rejection(&returned).await.contains("has been used by"));
    returned.close().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_in_the_opposite_direction_is_rejected() {
    for (is_source_kafka, is_target_kafka) in [(true, true), (true, false), (false, true)] {
        let estate = estate(is_source_kafka, is_target_kafka).await;
        link(&estate.service).await;
        let (_folder, second) = rival(&estate.target, &estate.source).await;
        let error = rejection(&second).await;
        assert!(error.contains("opposite direction"), "{error}");
        second.close().await;
        estate.stop().await;
    }
}

async fn link_at_once(services: [&Arc<Service>; 2], plan: &str) {
    let attempt = async |service: &Arc<Service>| {
        if let Ok(operation) = service.link("plan.yaml", plan, &request()).await {
            operation.ended().await;
        }
    };
    futures::future::join_all(services.map(attempt)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_links_that_begin_at_once_mirrors() {
    let mut estate = estate(true, true).await;
    create_topic(&estate.target.client, topic(&[])).await.unwrap();
    let (_folder, mut second) = rival(&estate.source, &estate.target).await;
    link_at_once([&estate.service, &second], &format!("{}groups: [{GROUP}]\n", plan())).await;
    let winner = async || Ok([&estate.service, &second].iter().position(|it| it.family(FAMILY).is_ok()));
    if wait::until("one link to run", LIMIT, winner).await.unwrap() == 1 {
        std::mem::swap(&mut estate.service, &mut second);
    }
    assert!(!mirrors(&second).await);
    assert_copied_once(&estate).await;
    second.close().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_one_of_two_opposite_links_that_begin_at_once_mirrors() {
    let estate = estate(true, true).await;
    create_topic(&estate.target.client, topic(&[])).await.unwrap();
    let (_folder, second) = rival(&estate.target, &estate.source).await;
    link_at_once([&estate.service, &second], &plan()).await;
    assert!(!(mirrors(&estate.service).await && mirrors(&second).await));
    second.close().await;
    estate.stop().await;
}

/// Released versions commit such claims without regard for a running link.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_link_halts_with_an_alarm_when_a_rival_claims_its_topic_on_either_cluster() {
    for side in [Side::Target, Side::Source] {
        let estate = estate(true, true).await;
        link(&estate.service).await;
        let mut other = claim(&estate.target).await;
        other.owner.term = "1-other".into();
        if side == Side::Source {
            let listed = estate.source.client.metadata(&[TOPIC]).await.unwrap();
            other.topic_id = listed.topics[TOPIC].topic_id.to_string();
            other.owner.source_cluster_id = estate.target.client.cluster_id();
            commit(&estate.source, other).await;
        } else {
            commit(&estate.target, other).await;
        }
        assert!(estate.halted().await.contains("also mirrors"));
        let running = estate.service.family(FAMILY).unwrap();
        let alarm = async || Ok(running.alarms().into_iter().find(|it| it.cause.contains("also mirrors")));
        wait::until("the alarm", LIMIT, alarm).await.unwrap();
        estate.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_takes_over_the_claim_that_its_cancelled_predecessor_could_not_release() {
    let estate = Estate::checking_topics_every(600_000, &[]).await;
    link(&estate.service).await;
    let unreleased = claim(&estate.target).await;
    cancel(&estate.service).await;
    commit(&estate.target, unreleased).await;
    link(&estate.service).await;
    assert_copied_once(&estate).await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_that_closes_a_ring_is_rejected() {
    let estate = estate(true, true).await;
    let third = Cluster::start(&estate.folder.path().join("third"), true).await;
    let fourth = Cluster::start(&estate.folder.path().join("fourth"), true).await;
    let (_folder, to_third) = rival(&estate.target, &third).await;
    let (_folder, to_fourth) = rival(&third, &fourth).await;
    let (_folder, closing) = rival(&fourth, &estate.source).await;
    for service in [&estate.service, &to_third, &to_fourth] {
        link(service).await;
    }
    let error = rejection(&closing).await;
    assert!(error.contains("would circulate"), "{error}");
    assert_copied_once(&estate).await;
    for service in [to_third, to_fourth, closing] {
        service.close().await;
    }
    third.stop().await;
    fourth.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_link_halts_when_later_links_close_a_ring() {
    let estate = estate(true, true).await;
    link(&estate.service).await;
    let third = Cluster::start(&estate.folder.path().join("third"), true).await;
    create_topic(&third.client, topic(&[])).await.unwrap();
    let (_folder, from_third) = rival(&third, &estate.source).await;
    link(&from_third).await;
    // A released version links the target to the third cluster, without regard for the ring.
    let mut closing = claim(&estate.source).await;
    closing.topic_id = third.client.metadata(&[TOPIC]).await.unwrap().topics[TOPIC].topic_id.to_string();
    closing.owner.source_cluster_id = estate.target.client.cluster_id();
    closing.owner.term = "1-other".into();
    commit(&third, closing).await;
    assert!(estate.halted().await.contains("also mirrors"));
    from_third.close().await;
    third.stop().await;
    estate.stop().await;
}

async fn close_and_copy_store(estate: &Estate) -> TempDir {
    estate.service.close().await;
    let folder = tempfile::tempdir().unwrap();
    let originals = ["journal", "linker"].map(|name| estate.folder.path().join(name));
    let copied = std::process::Command::new("cp").arg("-R").args(originals).arg(folder.path()).status();
    assert!(copied.unwrap().success());
    folder
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_on_an_older_copy_of_a_store_halts_while_the_original_runs() {
    let estate = estate(true, true).await;
    link(&estate.service).await;
    let folder = close_and_copy_store(&estate).await;
    let estate = estate.restarted().await.restarted().await;
    // Like a service on another machine, this one cannot find the original store, which would block its start.
    std::fs::remove_file(folder.path().join("journal/linker/lease")).unwrap();

    let copy = serve(&folder, &estate.source, &estate.target).await;
    assert!(mirrors(&copy).await);
    let running = copy.family(FAMILY).unwrap();
    let alarm = async || Ok(running.alarms().into_iter().find(|it| it.cause.contains("copies of one store")));
    wait::until("the alarm", LIMIT, alarm).await.unwrap();
    assert_copied_once(&estate).await;
    copy.close().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_later_of_two_services_on_copies_of_a_store_writes_back() {
    let estate = cut_over(Target::Bundled).await;
    let folder = close_and_copy_store(&estate).await;
    let estate = estate.restarted().await;
    estate.service.close().await;
    let config = std::fs::read_to_string(estate.folder.path().join("service.yaml")).unwrap();
    let config = config.replace(estate.folder.path().to_str().unwrap(), folder.path().to_str().unwrap());
    let config = serde_json::from_str(&config).unwrap();
    let has_yielded = async |service: &Arc<Service>| {
        let why = async || Ok(service.starting().remove(FAMILY).filter(|why| why.contains("a copy of it")));
        wait::until("the copy to yield", LIMIT, why).await.unwrap();
    };

    // A restored store takes the family over from a service that is down.
    let copy = serve_in(folder.path(), &config).await;
    assert!(mirrors(&copy).await);
    let estate = estate.restarted().await.restarted().await;
    has_yielded(&copy).await;
    copy.close().await;
    drop(copy);
    let copy = serve_in(folder.path(), &config).await;
    has_yielded(&copy).await;

    produce(&estate.target.client, &partition(), 10).await.unwrap();
    estate.mirrored(Side::Target, 20).await;
    move_producers(&estate, MoveKind::Rollback).await;
    produce(&estate.source.client, &partition(), 10).await.unwrap();
    estate.mirrored(Side::Source, 30).await;
    copy.close().await;
    assert_eq!(ends(&estate.source.client, TOPIC).await.unwrap(), [30]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ring_through_bundled_brokers_is_rejected() {
    for is_third_kafka in [true, false] {
        let estate = estate(true, false).await;
        let third = Cluster::start(&estate.folder.path().join("third"), is_third_kafka).await;
        let (_folder, to_third) = rival(&estate.target, &third).await;
        let (_folder, closing) = rival(&third, &estate.source).await;
        link(&estate.service).await;
        link(&to_third).await;
        let error = rejection(&closing).await;
        assert!(error.contains("would circulate"), "{error}");
        to_third.close().await;
        closing.close().await;
        third.stop().await;
        estate.stop().await;
    }
}
