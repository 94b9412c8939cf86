//! A stopped Kafka Streams application, as its topics and committed offsets show it. `integration/kafka/streams`
//! runs a real one.

use towpath_api::{OperationView, Request, exit};
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};
use towpath_wire::client::{Client, TopicPartition};

use super::own_writes::{first_partition, forwarding};
use super::{FAMILY, LIMIT, Sides, request};

const CHANGELOG: &str = "ranker-counts-changelog";

async fn commit(source: &Client, metadata: Option<&str>) {
    let offset = CommittedOffset { offset: 0, leader_epoch: -1, metadata: metadata.map(String::from) };
    let outcomes =
        offset_commit(source, "ranker", &CommitAs::NonMember, &[(first_partition(), offset)].into()).await;
    assert!(outcomes.unwrap().into_values().all(|outcome| outcome.is_ok()));
}

async fn cut_over(sides: &Sides, dry_run: bool) -> OperationView {
    let request = Request { dry_run, ..request() };
    sides
        .service
        .move_groups(MoveKind::Cutover, FAMILY, Some("ranker"), &request)
        .await
        .unwrap()
        .ended()
        .await
}

async fn link(sides: &Sides, topics: &str, group: &str) {
    // The bandwidth keeps the mirror behind a burst, and the gates allow that.
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [{topics}]\n\
         groups: [{{ name: ranker, pause_max: 30s, {group} }}]\ngates: {{ lag_max: 10m, lag_messages_max: 100000 }}\n\
         link: {{ sync_interval: 200ms, bandwidth_max: 300kB, fetch_max: 50kB }}\n"
    );
    let linked = sides.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await;
    assert_eq!(linked.exit_code, Some(exit::DONE), "{linked:#?}");
}

async fn assert_blocked(sides: &Sides, part: &str) {
    let blocked = cut_over(sides, false).await;
    assert_eq!(blocked.exit_code, Some(exit::GATE_FAILED), "{blocked:#?}");
    assert!(blocked.problem.as_ref().unwrap().contains(part), "{blocked:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_streams_application_moves_only_with_its_whole_changelog() {
    let (sides, source, target) = forwarding(NewTopic::new("views", 1), |_| {}).await;
    produce(&source, &first_partition(), 3).await.unwrap();
    link(&sides, "views", "fence: wait").await;
    // A stateless topology leaves only the stream time in its commits.
    commit(&source, Some("AgAAAZtbAAAA")).await;
    assert_blocked(&sides, "ranker is a Kafka Streams application: the plan lists none of its output topics")
        .await;

    // A tool has reset the offsets.
    commit(&source, None).await;
    create_topic(&source, NewTopic::new(CHANGELOG, 1)).await.unwrap();
    assert_blocked(&sides, &format!("no link mirrors {CHANGELOG}")).await;

    let changelog = TopicPartition::new(CHANGELOG, 0);
    produce(&source, &changelog, 1).await.unwrap();
    link(&sides, &format!("views, {CHANGELOG}"), &format!("writes: [{CHANGELOG}], no_outputs: true")).await;
    wait::until("the gates to pass", LIMIT, async || {
        Ok((cut_over(&sides, true).await.exit_code == Some(exit::DONE)).then_some(()))
    })
    .await
    .unwrap();
    for _ in 0..20 {
        produce(&source, &changelog, 700).await.unwrap();
    }
    let moved = cut_over(&sides, false).await;
    assert_eq!(moved.exit_code, Some(exit::DONE), "{moved:#?}");
    assert_eq!(ends(&target, CHANGELOG).await.unwrap(), [14_001]);
    sides.stop().await;
}
