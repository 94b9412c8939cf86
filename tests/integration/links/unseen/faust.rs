//! A Faust worker with a table, which applies its uncommitted records again after every rebalance.

use bytes::{BufMut, Bytes};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{GroupId, JoinGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;
use towpath_api::exit;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, To};

use super::{Estate, assert_blocked, done, move_group, start};
use crate::{FAMILY, request};

const CHANGELOG: &str = "ranker-totals-changelog";
const LEADER: &str = "ranker-__assignor-__leader";
/// An assignment of version 0 without partitions, and with two bytes of user data.
const ASSIGNMENT: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 2, b'{', b'}'];

async fn join_as_worker(client: &Client) {
    let text = StrBytes::from_static_str;
    let mut subscription = vec![0, 0];
    subscription.put_i32(2);
    for topic in [CHANGELOG, "views"] {
        subscription.put_i16(topic.len() as i16);
        subscription.put_slice(topic.as_bytes());
    }
    subscription.put_i32(-1);
    let protocol =
        JoinGroupRequestProtocol::default().with_name(text("faust")).with_metadata(subscription.into());
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text("ranker")))
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    // Version 3 admits a member at its first request.
    let joined = client.send_version(To::Coordinator("ranker".into()), join, 3).await.unwrap();
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from_static(ASSIGNMENT));
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text("ranker")))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
        .with_assignments(vec![assignment]);
    assert_eq!(client.send_version(To::Coordinator("ranker".into()), sync, 2).await.unwrap().error_code, 0);
}

async fn linked_estate() -> Estate {
    let estate = start().await;
    for topic in [CHANGELOG, LEADER] {
        create_topic(&estate.source.client, NewTopic::new(topic, 1)).await.unwrap();
    }
    let plan = format!(
        "family: {FAMILY}\nsource: legacy\ntarget: towpath\ntopics: [views, {CHANGELOG}, {LEADER}]\n\
         groups: [{{ name: ranker, writes: [{CHANGELOG}], no_other_outputs: true }}]\n"
    );
    done(estate.service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
    estate
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_worker_with_a_table_blocks_the_cutover() {
    let estate = linked_estate().await;
    join_as_worker(&estate.source.client).await;
    let view = move_group(&estate, MoveKind::Cutover, true).await;
    assert_blocked(&view, exit::GATE_FAILED, &["orderly-stop", "applied to these tables twice", CHANGELOG]);
    estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_worker_is_not_taken_for_kafka_streams() {
    let estate = linked_estate().await;
    done(move_group(&estate, MoveKind::Cutover, true).await);
    estate.stop().await;
}
