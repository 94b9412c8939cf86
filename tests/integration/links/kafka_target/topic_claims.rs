//! Two services link two sources to one target, and both sources have an empty topic of the same name.

use std::sync::Arc;

use towpath_linker::link::topics::claims::{commit_claims, read_claims};
use towpath_linker::service::Service;
use towpath_plans::Side;
use towpath_plans::topic_claims::{CLAIMS_GROUP, Claim};
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::mirroring::produce;
use towpath_tests::wait;
use towpath_wire::client::admin::{create_topic, delete_groups, list_groups, offset_fetch_all};

use super::{Estate, FAMILY, LIMIT, TOPIC, assert_done, partition, request, serve, topic};

fn plan(family: &str) -> String {
    format!("family: {family}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\n")
}

async fn link(service: &Arc<Service>, family: &str) {
    assert_done(&service.link("plan.yaml", &plan(family), &request()).await.unwrap().ended().await);
}

async fn rejection(service: &Arc<Service>, family: &str) -> String {
    service.link("plan.yaml", &plan(family), &request()).await.err().unwrap().one_line()
}

async fn claim(target: &Cluster) -> Option<Claim> {
    read_claims(&target.client, CLAIMS_GROUP, None).await.unwrap().remove(TOPIC)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_link_is_rejected_until_the_first_is_cancelled() {
    // The first service never reads its claims again, unless it restarts.
    let estate = Estate::checking_topics_every(600_000, &[]).await;
    let folder = tempfile::tempdir().unwrap();
    let source = Cluster::start(&folder.path().join("source"), false).await;
    create_topic(&source.client, topic(&[])).await.unwrap();
    let second = serve(&folder, &source, &estate.target).await;

    link(&estate.service, FAMILY).await;
    let owner = format!("belongs to family {FAMILY} from cluster {}", estate.source.client.cluster_id());
    for family in [FAMILY, "other"] {
        let error = rejection(&second, family).await;
        assert!(error.contains(&owner) && !error.contains("delete the topic"), "{error}");
    }
    assert!(list_groups(&estate.target.client).await.unwrap().is_empty());
    let offsets = offset_fetch_all(&estate.target.client, CLAIMS_GROUP, false).await.unwrap();
    assert!(offsets.is_empty(), "a lag monitor would count {offsets:?}");

    // A link of an earlier version has no claim, and neither has one whose claim has expired.
    delete_groups(&estate.target.client, &[CLAIMS_GROUP]).await.unwrap();
    let error = rejection(&second, "other").await;
    assert!(error.contains("seems to belong to the link of another service"), "{error}");
    estate.configure(|config| config["limits"]["topic_check_ms"] = 1_000.into());
    let estate = estate.restarted().await;
    assert!(rejection(&second, "other").await.contains(&owner));

    assert_done(&estate.service.cancel(FAMILY, &request()).await.unwrap().ended().await);
    link(&second, "other").await;
    second.close().await;
    source.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_already_shares_a_topic_halts_and_marks_the_other_claim() {
    let estate = Estate::checking_topics_every(100, &[]).await;
    link(&estate.service, FAMILY).await;
    produce(&estate.source.client, &partition(), 3).await.unwrap();
    estate.mirrored(Side::Source, 3).await;

    let mut other = claim(&estate.target).await.unwrap();
    other.owner.source_cluster_id = "west".into();
    commit_claims(&estate.target.client, CLAIMS_GROUP, &[(TOPIC.to_owned(), other)].into()).await.unwrap();

    let halt = estate.halted().await;
    assert!(halt.contains("from cluster west") && halt.contains("also mirrors"), "{halt}");
    let marked = async || Ok(claim(&estate.target).await.and_then(|claim| claim.rival));
    let rival = wait::until("the mark", LIMIT, marked).await.unwrap();
    assert_eq!(rival.source_cluster_id, estate.source.client.cluster_id());
    estate.stop().await;
}
