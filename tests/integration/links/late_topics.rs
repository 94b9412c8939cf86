//! After the producer cutover to the bundled broker, the link cannot add a topic, and never claims that it has.

use towpath_api::Request;
use towpath_plans::gates::Risk;
use towpath_tests::estate::Estate;
use towpath_tests::mirroring::produce;
use towpath_wire::client::admin::{NewTopic, create_topic};

use crate::only_copy::cut_over;
use crate::starvation::{Target, done, partition, raised};
use crate::{FAMILY, request};

const LATE: &str = "views-eu";

fn plan(topics: &str) -> String {
    format!("family: {FAMILY}\nsource: legacy\ntarget: modern\ntopics: [{topics}]\ngroups: []\n")
}

async fn create_late_topic(estate: &Estate) {
    create_topic(&estate.source.client, NewTopic::new(LATE, 1)).await.unwrap();
    produce(&estate.source.client, &partition(LATE), 3).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_that_adds_a_topic_is_rejected() {
    let estate = cut_over(Target::Bundled).await;
    create_late_topic(&estate).await;
    let Err(error) = estate.service.link("plan.yaml", &plan("views, views-eu"), &request()).await else {
        panic!("the plan is accepted");
    };
    assert!(format!("{error:?}").contains("cannot join the family"), "{error:?}");
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_direct_writes_do_not_include_a_whole_topic_that_a_pattern_selects() {
    let estate = cut_over(Target::Bundled).await;
    let linked = estate.service.link("plan.yaml", &plan("{ pattern: 'views.*' }"), &request()).await;
    done(linked.unwrap().ended().await);
    create_late_topic(&estate).await;
    raised(&estate.service, |alarm| alarm.cause.contains(LATE)).await;
    let complete = async |request: Request| {
        estate.service.complete_family(FAMILY, &request).await.unwrap().ended().await
    };
    let accepting = Request { dry_run: true, ..request() }.allowing(Risk::NoStop).allowing(Risk::Strays);
    let blocked = complete(accepting.clone()).await;
    assert!(blocked.problem.as_ref().is_some_and(|problem| problem.contains(LATE)), "{blocked:#?}");
    done(complete(accepting.allowing(Risk::Diff)).await);
    estate.stop().await;
}
