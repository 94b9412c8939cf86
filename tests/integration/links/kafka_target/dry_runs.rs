//! `link` and `migrate` run the same checks.

use towpath_api::{MigrateBody, Outcome, PlanText, Request};
use towpath_plans::migration::Until;
use towpath_wire::client::admin::create_topic;

use super::member::Member;
use super::{Estate, FAMILY, GROUP, TOPIC, assert_done, request, topic};

fn plan(groups: &str) -> String {
    format!("family: {FAMILY}\nsource: legacy\ntarget: cluster\ntopics: [{TOPIC}]\ngroups: [{groups}]\n")
}

async fn assert_both_warn(estate: &Estate, yaml: &str, part: &str) {
    let dry_run = Request { dry_run: true, ..request() };
    let plans = vec![PlanText { file: "plan.yaml".into(), yaml: yaml.into() }];
    let body = MigrateBody { plans, until: Some(Until::Linked), ..MigrateBody::default() };
    let link = estate.service.link("plan.yaml", yaml, &dry_run).await.unwrap();
    let migrate = estate.service.migrate(FAMILY, &body, &dry_run).await.unwrap();
    for operation in [link, migrate] {
        let ended = operation.ended().await;
        let warnings = match &ended.outcome {
            Some(Outcome::Link(outcome)) => &outcome.warnings,
            Some(Outcome::Migration(outcome)) => &outcome.warnings,
            _ => panic!("{ended:#?}"),
        };
        assert!(warnings.iter().any(|warning| warning.contains(part)), "{ended:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_commands_name_the_members_on_the_target_and_migrate_does_not_follow_them() {
    let estate = Estate::start(&[]).await;
    create_topic(&estate.target.client, topic(&[])).await.unwrap();
    let early = Member::join(&estate.target, "early", "cooperative-sticky", &[TOPIC]).await;
    assert_both_warn(&estate, &plan(GROUP), "ranker already has 1 member on cluster").await;

    let plans = vec![PlanText { file: "plan.yaml".into(), yaml: plan(GROUP) }];
    let (body, dry_run) =
        (MigrateBody { plans, ..MigrateBody::default() }, Request { dry_run: true, ..request() });
    let rejected = estate.service.migrate(FAMILY, &body, &dry_run).await.err().unwrap().one_line();
    assert!(rejected.contains("consumers on cluster already use the group ID ranker"), "{rejected}");
    early.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_commands_check_a_plan_that_is_already_linked() {
    let estate = Estate::start(&[]).await;
    assert_done(&estate.service.link("plan.yaml", &plan(""), &request()).await.unwrap().ended().await);
    estate.commit(0).await;
    assert_both_warn(&estate, &plan(""), "not in the plan: on legacy, group ranker").await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_the_target_does_not_describe_does_not_count_as_empty() {
    let estate = Estate::start(&[]).await;
    estate.target.rules.lock().undescribed_group = Some(GROUP);
    assert_both_warn(&estate, &plan(GROUP), "ranker may already have members on cluster").await;

    let plans = vec![PlanText { file: "plan.yaml".into(), yaml: plan(GROUP) }];
    let body = MigrateBody { plans, ..MigrateBody::default() };
    let dry_run = Request { dry_run: true, ..request() };
    let rejected = estate.service.migrate(FAMILY, &body, &dry_run).await.err().unwrap().one_line();
    assert!(rejected.contains("cannot check whether group ranker has members"), "{rejected}");
    estate.stop().await;
}
