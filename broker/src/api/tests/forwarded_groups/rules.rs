//! What is forwarded while the route is `source`, and what is not.

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use towpath_wire::private::PartitionEnd;

use super::client::EPOCH;
use super::*;
use crate::config::AuthorizerKind;
use crate::metadata::config::WRITTEN_BACK;
use crate::principal::Principal;

fn with_acls(config: &mut BrokerConfig) {
    config.authorizer = Some(AuthorizerKind::Acls);
    config.super_users = vec![Principal::user("admin")];
}

async fn produce_on_source(sides: &Sides, count: i64) {
    assert_eq!(produce(&mut RawClient::connect(&sides.source).await, 0, batch(count, 1)).await.error_code, 0);
}

#[tokio::test]
async fn a_waiting_join_blocks_no_other_member_and_the_source_sees_each_client_id() {
    let sides = Sides::start().await;
    let (mut first, mut second) = (sides.owner().await, Consumer::new(&sides.target, "second"));
    let mut joining = Box::pin(second.join());
    pending_until(&mut joining, async || sides.on_source().len() == 2).await;
    assert_eq!(first.heartbeat().await, Err(E::RebalanceInProgress));
    assert_eq!(tokio::join!(first.join(), joining), (Ok(true), Ok(false)));
    assert_eq!(sides.on_source(), ["new", "second"]);
    assert_eq!(second.leave().await, Ok(()));
    assert_eq!(sides.on_source(), ["new"]);
    let listed: Vec<_> = sides
        .forwarding()
        .await
        .members
        .into_iter()
        .map(|member| (member.member_id, member.client_host))
        .collect();
    assert_eq!(listed, [(first.id.to_string(), "/127.0.0.7".to_owned())]);
    assert_eq!(sides.target.shared.groups.list(&[], &[]).unwrap()[0].state, "Stable");
    assert!(sides.try_link(GroupOp::Forward { settings: None }).await.error.is_some());
}

#[tokio::test]
async fn a_member_gets_the_end_of_the_source_and_its_fetch_there_waits_for_the_mirror() {
    let sides = Sides::start().await;
    produce_on_source(&sides, 5).await;
    let member = sides.owner().await;
    assert_eq!((member.list_offset(-1).await, member.list_offset(NOW_MS + 3).await), (5, 3));
    assert_eq!(Consumer::new(&sides.target, "tool").list_offset(-1).await, 0);
    let partition = FetchPartition::default().with_fetch_offset(5).with_partition_max_bytes(1_000);
    let topic = FetchTopic::default().with_topic(name(TOPIC)).with_partitions(vec![partition]);
    let fetched = RawClient::connect(&sides.target)
        .await
        .call(12, &FetchRequest::default().with_topics(vec![topic]))
        .await
        .unwrap();
    assert_eq!(fetched.responses[0].partitions[0].error_code, 0);
}

#[tokio::test]
async fn leader_epochs_never_cross_between_the_clusters() {
    let sides = Sides::start().await;
    let direct = Consumer::new(&sides.source, "old");
    direct.commit(3).await.unwrap();
    let member = sides.owner().await;
    assert_eq!((direct.committed(0).await, member.committed(0).await), (Ok((3, EPOCH)), Ok((3, -1))));
    member.commit(4).await.unwrap();
    assert_eq!(direct.committed(0).await, Ok((4, -1)));
}

#[tokio::test]
async fn topic_ids_are_translated_in_both_directions() {
    let sides = Sides::start().await;
    let (mut new, mut old) = (Consumer::new(&sides.target, "new"), Consumer::new(&sides.source, "old"));
    let both = new.consumer_heartbeat(&[]).await.unwrap();
    assert_eq!(both, [(TARGET_TOPIC_ID, 0), (TARGET_TOPIC_ID, 1)]);
    old.consumer_heartbeat(&[]).await.unwrap();
    let kept = new.consumer_heartbeat(&both).await.unwrap();
    new.consumer_heartbeat(&both).await.unwrap();
    assert_eq!(old.consumer_heartbeat(&[]).await, Ok(Vec::new()), "the partition is not revoked yet");
    new.consumer_heartbeat(&kept).await.unwrap();
    assert_eq!(old.consumer_heartbeat(&[]).await, Ok(vec![(SOURCE_TOPIC_ID, 1 - kept[0].1)]));
}

#[tokio::test]
async fn an_offset_of_a_written_back_topic_waits_until_the_link_has_confirmed_it() {
    let sides = Sides::start_with(WRITTEN_BACK, |_| {}, |_| {}).await;
    let confirm = |offset| {
        sides.link(GroupOp::Confirm {
            identical: vec![PartitionEnd { topic: TOPIC.into(), partition: 0, offset }],
        })
    };
    // These are direct writes, so the source's end offset says nothing about the target's records.
    produce_on_source(&sides, 9).await;
    let direct = Consumer::new(&sides.source, "old");
    direct.commit(3).await.unwrap();
    let member = sides.owner().await;
    assert_eq!(member.committed(0).await, Err(E::CoordinatorLoadInProgress));
    confirm(4).await;
    assert_eq!(member.commit(5).await, Err(E::CoordinatorLoadInProgress));
    assert_eq!(
        (member.committed(0).await, sides.problems().await),
        (Ok((3, -1)), vec![Kind::WriteBackBehind])
    );
    confirm(5).await;
    assert_eq!(member.commit(5).await, Ok(()));
    assert_eq!((direct.committed(0).await, sides.problems().await), (Ok((5, -1)), Vec::new()));
}

#[tokio::test]
async fn unknown_metadata_passes_only_if_the_link_has_confirmed_the_end_of_its_authors_cluster() {
    const FINISHED: &str = "bgABAAU=";
    let sides = Sides::start_with(WRITTEN_BACK, |_| {}, |_| {}).await;
    let confirm = |offset| {
        sides.link(GroupOp::Confirm {
            identical: vec![PartitionEnd { topic: TOPIC.into(), partition: 0, offset }],
        })
    };
    produce_on_source(&sides, 9).await;
    let direct = Consumer::new(&sides.source, "old");
    let member = sides.owner().await;
    confirm(4).await;
    let (member_id, brod) = ("kgo-0b5e1c52-7f0e-4c57-9d4e-3f1b2a6c8d90", "+1/node@host/<0.1.0>");
    for (committed, passed) in [(member_id, ""), (brod, brod)] {
        member.commit_with(3, committed).await.unwrap();
        assert_eq!(direct.committed_metadata().await, passed);
        assert_eq!(member.committed_metadata().await, passed);
    }
    // The target is empty, but the source has direct writes that a member there may have listed.
    member.commit_with(3, FINISHED).await.unwrap();
    assert_eq!(direct.committed_metadata().await, FINISHED);
    assert_eq!(sides.forwarding().await.dropped_metadata, None);
    assert_eq!(member.committed_metadata().await, "");
    let dropped = sides.forwarding().await.dropped_metadata.unwrap();
    assert_eq!((dropped.topic.as_str(), dropped.partition), (TOPIC, 0));
    assert_eq!(sides.problems().await, []);

    confirm(9).await;
    assert_eq!(member.committed_metadata().await, FINISHED);
}

#[tokio::test]
async fn a_member_is_held_while_the_offsets_of_its_topic_are_shifted() {
    let sides = Sides::start().await;
    let mut member = sides.owner().await;
    sides.forward(&[TOPIC]).await;
    assert_eq!(member.commit(1).await, Err(E::RebalanceInProgress));
    assert_eq!(member.heartbeat().await, Err(E::RebalanceInProgress));
    assert_eq!((member.join().await, member.join().await), (Err(E::UnknownMemberId), Ok(false)));
    until(async || sides.on_source().is_empty()).await;
    assert_eq!((member.heartbeat().await, sides.problems().await), (Ok(()), vec![Kind::UnmirroredTopics]));
    sides.forward(&[]).await;
    assert_eq!((member.heartbeat().await, member.join().await), (Err(E::RebalanceInProgress), Ok(true)));
    assert_eq!(sides.problems().await, []);
}

#[tokio::test]
async fn a_topic_that_is_not_mirrored_is_neither_subscribed_nor_committed() {
    let sides = Sides::start().await;
    let mut held = Consumer { topic: "carts", ..Consumer::new(&sides.target, "held") };
    assert_eq!((held.join().await, held.sync(&[0]).await), (Ok(false), Ok(Vec::new())));
    assert!(sides.forwarding().await.problems[0].message.ends_with("not mirrored: carts"));
    let member = Consumer { topic: "carts", ..sides.owner().await };
    assert_eq!(member.commit(1).await, Err(E::CoordinatorLoadInProgress));
    assert_eq!(sides.on_source(), ["new"]);
}

#[tokio::test]
async fn a_member_does_not_lead_others_whose_topics_it_cannot_see() {
    let sides = Sides::start().await;
    let (mut new, mut old) =
        (sides.owner().await, Consumer { topic: "carts", ..Consumer::new(&sides.source, "old") });
    let mut joining = Box::pin(old.join());
    pending_until(&mut joining, async || sides.on_source().len() == 2).await;
    assert_eq!(tokio::join!(new.join(), joining), (Err(E::UnknownMemberId), Ok(false)));
    until(async || sides.on_source() == ["old"]).await;
    assert_eq!((new.join().await, sides.problems().await), (Ok(false), vec![Kind::UnmirroredTopics]));
    old.leave().await.unwrap();
    until(async || new.heartbeat().await == Err(E::RebalanceInProgress)).await;
    assert_eq!(new.join().await, Ok(true));
}

#[tokio::test]
async fn a_consumer_without_a_membership_stays_held() {
    let sides = Sides::start().await;
    let assigning = Consumer::new(&sides.target, "assigning");
    assert_eq!(assigning.commit(1).await, Err(E::CoordinatorLoadInProgress));
    let _member = sides.owner().await;
    assert_eq!(assigning.committed(0).await, Err(E::CoordinatorLoadInProgress));
    let second_connection = Consumer::new(&sides.target, "new");
    assert_eq!(second_connection.committed(0).await, Ok((-1, -1)));
    assert_eq!(second_connection.committed(1).await, Err(E::CoordinatorLoadInProgress));
}

#[tokio::test]
async fn kafka_streams_is_held() {
    let sides = Sides::start().await;
    let mut thread = Consumer { assignor: "stream", ..Consumer::new(&sides.target, "thread") };
    pending_until(&mut Box::pin(thread.join()), async || {
        sides.link(GroupOp::Describe).await.members.len() == 1
    })
    .await;
    assert_eq!((sides.on_source(), sides.problems().await), (Vec::new(), vec![Kind::UnsupportedMembers]));
}

#[tokio::test]
async fn a_group_is_held_after_a_commit_in_a_transaction() {
    let sides = Sides::start().await;
    let mut member = sides.owner().await;
    assert!(member.commit_in_transaction().await.is_err());
    assert_eq!(member.heartbeat().await, Err(E::RebalanceInProgress));
    assert_eq!((member.join().await, member.join().await), (Err(E::UnknownMemberId), Ok(false)));
    until(async || sides.on_source().is_empty()).await;
    assert_eq!(sides.problems().await, [Kind::UnsupportedMembers]);
    let moved = sides.route(1, Route::Source, Route::Target).await.forwarding.unwrap();
    assert_eq!(
        (moved.problems.len(), moved.return_obstacle.map(|problem| problem.kind)),
        (0, Some(Kind::UnsupportedMembers))
    );
}

#[tokio::test]
async fn the_target_checks_the_acls_of_a_client_before_it_forwards() {
    let sides = Sides::start_with(MIRRORING, |_| {}, with_acls).await;
    let (mut member, denied) = (Consumer::new(&sides.target, "new"), Some(E::GroupAuthorizationFailed));
    assert_eq!(member.join().await.err(), denied);
    assert!(sides.on_source().is_empty());
    member.ctx.principal = Principal::user("admin");
    assert_eq!((member.join().await, member.sync(&[0]).await), (Ok(true), Ok(vec![0])));
    member.ctx.principal = Principal::user("nobody");
    let errors = [
        member.sync(&[]).await.err(),
        member.heartbeat().await.err(),
        member.commit(1).await.err(),
        member.committed(0).await.err(),
        member.leave().await.err(),
        member.consumer_heartbeat(&[]).await.err(),
    ];
    assert_eq!(errors, [denied; 6]);
    assert_eq!(sides.on_source(), ["new"]);
    assert_eq!(Consumer::new(&sides.source, "old").committed(0).await, Ok((-1, -1)));
}

#[tokio::test]
async fn a_denial_by_the_source_is_retriable_and_reported() {
    let sides = Sides::start_with(MIRRORING, with_acls, |_| {}).await;
    assert_eq!(Consumer::new(&sides.target, "new").join().await, Err(E::NotCoordinator));
    assert_eq!(sides.problems().await, [Kind::SourceDenies]);
}

#[tokio::test]
async fn no_heartbeat_succeeds_without_the_source_and_the_outage_is_reported() {
    let sides = Sides::start().await;
    let member = sides.owner().await;
    sides.source.shared.groups.close().await;
    until(async || {
        assert_eq!(member.heartbeat().await, Err(E::NotCoordinator));
        sides.problems().await == [Kind::SourceUnreachable]
    })
    .await;
}
