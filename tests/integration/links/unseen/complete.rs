//! What `link` and `status` list, and what blocks `complete` of a family.

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::protocol::StrBytes;
use towpath_api::{Activity, OperationView, Outcome, Request, UnplannedGroups, exit};
use towpath_broker::BrokerConfig;
use towpath_linker::producers::Direct;
use towpath_plans::evidence::Body;
use towpath_plans::gates::{Risk, Verdict};
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::wait;
use towpath_wire::client::To;

use super::{
    Application, Estate, RECORDS, assert_blocked, commit, done, link, move_group, start, status_of, views,
    with_source,
};
use crate::{FAMILY, LIMIT, request};

/// Kafka's codes of resource types, pattern types, operations and permission types.
const TOPIC: i8 = 2;
pub(super) const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const LITERAL: i8 = 3;
const ALL: i8 = 2;
const WRITE: i8 = 4;
pub(super) const DESCRIBE: i8 = 8;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

async fn move_everything(estate: &Estate) {
    done(move_group(estate, MoveKind::Cutover, false).await);
    let direct = Direct { accept: true, ..Direct::default() };
    done(
        estate
            .service
            .move_producers(MoveKind::Cutover, FAMILY, direct, &request())
            .await
            .unwrap()
            .ended()
            .await,
    );
}

async fn complete(estate: &Estate, request: Request, dry_run: bool) -> OperationView {
    let request = Request { dry_run, ..request };
    estate.service.complete_family(FAMILY, &request).await.unwrap().ended().await
}

async fn evidence(estate: &Estate) -> Vec<Body> {
    let lines = estate.service.evidence_lines(FAMILY).await.unwrap();
    lines.iter().map(|line| line.entry().unwrap().body).collect()
}

async fn last_verdict(estate: &Estate) -> (Verdict, i64) {
    let last = evidence(estate).await.into_iter().rev().find_map(|body| match body {
        Body::DiffVerdict { verdict, partitions, .. } => Some((verdict, partitions[0].through)),
        _ => None,
    });
    last.unwrap()
}

/// Allows every client all operations on a resource of the source, except one.
pub(super) async fn deny(estate: &Estate, denied: i8, resource: i8, name: &'static str) {
    let acl = |operation, permission| {
        AclCreation::default()
            .with_resource_type(resource)
            .with_resource_name(StrBytes::from_static_str(name))
            .with_resource_pattern_type(LITERAL)
            .with_principal(StrBytes::from_static_str("User:*"))
            .with_host(StrBytes::from_static_str("*"))
            .with_operation(operation)
            .with_permission_type(permission)
    };
    let acls = vec![acl(ALL, ALLOW), acl(denied, DENY)];
    let response =
        estate.source.client.send(To::Any, CreateAclsRequest::default().with_creations(acls)).await;
    assert!(response.unwrap().results.iter().all(|result| result.error_code == 0));
}

pub(super) fn with_acls() -> BrokerConfig {
    BrokerConfig {
        authorizer: serde_json::from_str("\"acls\"").unwrap(),
        allow_everyone_if_no_acl_found: true,
        ..BrokerConfig::default()
    }
}

fn no_stop() -> Request {
    request().allowing(Risk::NoStop)
}

fn activities(unplanned: &UnplannedGroups) -> Vec<(&str, Activity)> {
    unplanned.groups.iter().map(|group| (group.group.as_str(), group.activity)).collect()
}

fn overrides(view: &OperationView) -> Vec<String> {
    view.overrides.iter().map(ToString::to_string).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn active_groups_outside_the_plan_are_listed_and_block_complete_unless_accepted_by_name() {
    let estate = start().await;
    commit(&estate.source.client, "retired", 5).await;
    commit(&estate.source.client, "flink", 1).await;
    let flink = Application::assigned(&estate.source.client, "flink");
    let audit = Application::member(&estate.source.broker, "audit").await;
    let Some(Outcome::Link(linked)) = link(&estate).await.outcome else { panic!("no outcome") };
    assert_eq!(
        activities(&linked.unplanned.unwrap()),
        [("audit", Activity::Members), ("flink", Activity::Undecided), ("retired", Activity::Undecided)]
    );
    let warning = "not in the plan: on legacy, group audit has members that consume views";
    assert!(linked.warnings.contains(&warning.to_owned()), "{:?}", linked.warnings);
    move_everything(&estate).await;

    let blocked = complete(&estate, no_stop(), false).await;
    assert_blocked(&blocked, exit::GATE_FAILED, &["3 groups outside the plan", "--accept unplanned='audit'"]);
    assert_eq!(blocked.overrides, ["audit", "flink", "retired"].map(|group| Risk::Unplanned.of(group)));
    let status = status_of(&estate);
    assert_eq!(status.groups[0].record.state, GroupState::OnTarget);
    assert_eq!(
        activities(&status.unplanned.unwrap()),
        [("audit", Activity::Members), ("flink", Activity::Committing), ("retired", Activity::Idle)]
    );
    let accepted = no_stop().allowing(Risk::Unplanned.of("flink")).allowing(Risk::Unplanned.of("retired"));
    assert_blocked(
        &complete(&estate, accepted.clone(), false).await,
        exit::GATE_FAILED,
        &["1 group outside", "audit"],
    );
    audit.stop().await;
    done(complete(&estate, accepted, false).await);
    let evidence = format!("{:?}", evidence(&estate).await);
    for part in [
        "group flink receives no more records, and has no offsets on the target (--accept unplanned)",
        "group retired has committed offsets of views, and no members or commits in the last",
    ] {
        assert!(evidence.contains(part), "{part}");
    }
    flink.stop().await;
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_or_partial_listing_is_reported_and_blocks_complete() {
    let estate = with_source(with_acls()).await;
    commit(&estate.source.client, "secret", 5).await;
    deny(&estate, DESCRIBE, GROUP, "secret").await;
    let Some(Outcome::Link(linked)) = link(&estate).await.outcome else { panic!("no outcome") };
    let denied = "cannot describe 1 group of the source (secret): access is denied";
    assert!(linked.warnings.iter().any(|warning| warning.contains(denied)), "{:?}", linked.warnings);
    assert_eq!(status_of(&estate).unplanned.unwrap().incomplete[0].cause, denied);
    move_everything(&estate).await;
    let blocked = complete(&estate, no_stop(), false).await;
    assert_blocked(
        &blocked,
        exit::GATE_FAILED,
        &[denied, "--operation Describe --group 'secret'", "--accept unlisted"],
    );
    assert!(blocked.overrides.contains(&Risk::Unlisted.into()), "{blocked:#?}");

    // The source now omits the group from its listing, without an error.
    deny(&estate, DESCRIBE, CLUSTER, "kafka-cluster").await;
    let blocked = complete(&estate, no_stop(), false).await;
    assert_blocked(
        &blocked,
        exit::GATE_FAILED,
        &["legacy lists only some of its groups", "--operation Describe --cluster"],
    );
    done(complete(&estate, no_stop().allowing(Risk::Unlisted), false).await);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_reports_every_obstacle_and_an_accepted_gap_in_the_diff_is_recorded() {
    let estate = start().await;
    let audit = Application::member(&estate.source.broker, "audit").await;
    link(&estate).await;
    let early = complete(&estate, request(), true).await;
    assert_blocked(
        &early,
        exit::GATE_FAILED,
        &["3 obstacles", "not on the target: ranker", "--producers", "group audit"],
    );

    move_everything(&estate).await;
    produce(&estate.source.client, &views(), 2).await.unwrap();
    let late = complete(&estate, request(), true).await;
    assert_blocked(&late, exit::GATE_FAILED, &["2 obstacles", "strays copy", "group audit"]);
    assert_eq!(overrides(&late), ["strays", "unplanned=audit"]);

    audit.stop().await;
    done(estate.service.pause(FAMILY, &request()).await.unwrap().ended().await);
    let accepted = no_stop().allowing(Risk::Strays);
    let paused = complete(&estate, accepted.clone(), true).await;
    assert_blocked(&paused, exit::GATE_FAILED, &["is paused", "--accept diff"]);
    assert!(paused.overrides.contains(&Risk::Diff.into()), "{paused:#?}");
    done(complete(&estate, accepted.allowing(Risk::Diff), false).await);
    assert_eq!(last_verdict(&estate).await.0, Verdict::Inconclusive);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn complete_compares_the_records_that_were_produced_after_the_last_move() {
    let estate = start().await;
    link(&estate).await;
    move_everything(&estate).await;
    let at_target = connect(&estate.target.address().to_string()).await.unwrap();
    produce(&at_target, &views(), 500).await.unwrap();
    done(complete(&estate, no_stop(), false).await);
    assert_eq!(last_verdict(&estate).await, (Verdict::Pass, RECORDS + 500));
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_a_deny_acl_keeps_from_the_source_do_not_block_complete_and_are_recorded_as_not_compared()
 {
    let estate = with_source(with_acls()).await;
    link(&estate).await;
    move_everything(&estate).await;
    deny(&estate, WRITE, TOPIC, "views").await;
    let at_target = connect(&estate.target.address().to_string()).await.unwrap();
    produce(&at_target, &views(), 500).await.unwrap();
    let alarm = |body: &Body| matches!(body, Body::Alarm { sentence, .. } if sentence.contains("Write"));
    let recorded = async || Ok(evidence(&estate).await.into_iter().find(alarm));
    wait::until("the denied write-back to be an alarm in the evidence", LIMIT, recorded).await.unwrap();

    done(complete(&estate, no_stop(), false).await);
    assert_eq!(last_verdict(&estate).await, (Verdict::Pass, RECORDS));
    let uncompared = evidence(&estate).await.into_iter().find_map(|body| match body {
        Body::ComparisonEnded { uncompared, .. } => Some(uncompared),
        _ => None,
    });
    let uncompared: Vec<_> =
        uncompared.unwrap().iter().map(|range| (range.side, range.from..range.to)).collect();
    assert_eq!(uncompared, [(towpath_plans::Side::Target, RECORDS..RECORDS + 500)]);
    estate.stop().await;
}
