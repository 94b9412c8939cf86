//! Offsets that are committed in transactions.

use ResponseError as E;
use kafka_protocol::messages::*;
use towpath_wire::private::{GroupOp, LinkGroupRequest};

use super::client::{GROUP, result, text};
use super::*;
use crate::group::{Commit, CommittedOffset};

async fn commit_plainly(cluster: &Cluster, offset: i64) {
    let offset = CommittedOffset {
        topic: TOPIC.into(),
        partition: 0,
        offset,
        leader_epoch: -1,
        metadata: String::new(),
    };
    let commit = Commit { generation: -1, retention_ms: -1, offsets: vec![offset], ..Commit::default() };
    cluster.shared.groups.commit(GROUP, commit).await.remove(0).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_pending_offset_is_invisible_and_unstable_until_its_transaction_ends() {
    for is_v2 in PROTOCOLS {
        let mut cluster = Cluster::start().await;
        let mut producer = cluster.producer("payments", is_v2).await;
        producer.send_offset(5).await.unwrap();
        for _ in 0..2 {
            assert_eq!(producer.fetch_offset(false).await, Ok(-1));
            assert_eq!(producer.fetch_offset(true).await, Err(E::UnstableOffsetCommit));
            cluster.crash_and_restart().await;
            producer.reconnect(&cluster.shared);
        }
        producer.commit().await.unwrap();
        assert_eq!(producer.fetch_offset(true).await, Ok(5));
        producer.send_offset(9).await.unwrap();
        producer.abort().await.unwrap();
        assert_eq!(producer.fetch_offset(true).await, Ok(5));
    }
}

#[tokio::test(start_paused = true)]
async fn the_offset_that_was_written_last_wins_whatever_the_order_of_the_markers() {
    let mut cluster = Cluster::start().await;
    let (mut first, mut second) =
        (cluster.producer("first", true).await, cluster.producer("second", true).await);
    for (round, last) in ["plain", "committed", "aborted", "deleted"].into_iter().enumerate() {
        let (earlier, later) = (10 * round as i64, 10 * round as i64 + 1);
        first.send_offset(earlier).await.unwrap();
        let expected = match last {
            "plain" => {
                commit_plainly(&cluster, later).await;
                later
            }
            "deleted" => cluster.shared.groups.delete(GROUP).await.map(|()| -1).unwrap(),
            _ => {
                second.send_offset(later).await.unwrap();
                if last == "committed" {
                    second.commit().await.map(|()| later)
                } else {
                    second.abort().await.map(|()| earlier)
                }
                .unwrap()
            }
        };
        first.commit().await.unwrap();
        assert_eq!(first.fetch_offset(true).await, Ok(expected), "{last}");
        cluster.crash_and_restart().await;
        first.reconnect(&cluster.shared);
        second.reconnect(&cluster.shared);
        assert_eq!(first.fetch_offset(true).await, Ok(expected), "{last}, after a restart");
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_spares_a_pending_offset() {
    let mut cluster = Cluster::start().await;
    cluster.yaml = cluster
        .yaml
        .replace("groups: {", "groups: { offsets_retention_ms: 1000, offsets_retention_check_ms: 10000,");
    cluster.crash_and_restart().await;
    commit_plainly(&cluster, 1).await;
    let mut producer = cluster.producer("payments", true).await;
    producer.send_offset(5).await.unwrap();
    cluster.pass(Duration::from_secs(25)).await;
    producer.commit().await.unwrap();
    assert_eq!(producer.fetch_offset(true).await, Ok(5));
}

#[tokio::test(start_paused = true)]
async fn a_member_of_another_generation_or_of_a_held_group_cannot_commit() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", true).await;
    let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
    let join = JoinGroupRequest::default()
        .with_group_id(text(GROUP).into())
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(text("connect"))
        .with_protocols(vec![protocol]);
    let joined = producer.call(3, &join).await.unwrap();
    result(joined.error_code).unwrap();
    let (member, generation) = (joined.member_id, joined.generation_id);
    for (membership, expected) in [
        ((text(""), -1), Ok(())),
        ((text("another"), generation), Err(E::UnknownMemberId)),
        ((member.clone(), generation + 1), Err(E::IllegalGeneration)),
        ((member, generation), Ok(())),
    ] {
        producer.member = membership;
        assert_eq!(producer.send_offset(5).await, expected, "{:?}", producer.member);
    }

    let link = async |op| {
        let request = LinkGroupRequest { link: "shop".into(), group: GROUP.into(), op };
        cluster.shared.groups.link_group(request).await.state.unwrap()
    };
    assert!(link(GroupOp::Declare).await.has_pending_offsets);
    let rejected = producer.send_offset(6).await;
    assert!(matches!(rejected, Err(E::UnknownMemberId | E::IllegalGeneration)), "{rejected:?}");
    producer.member = (text(""), -1);
    assert_eq!(producer.send_offset(6).await, Err(E::CoordinatorLoadInProgress));
    producer.commit().await.unwrap();
    let state = link(GroupOp::Describe).await;
    assert_eq!((state.has_pending_offsets, state.offsets[0].offset), (false, 5));
}

#[tokio::test(start_paused = true)]
async fn pending_offsets_are_loaded_beyond_the_limit_on_groups() {
    let mut cluster = Cluster::start().await;
    let mut producer = cluster.producer("payments", true).await;
    producer.send_offset(5).await.unwrap();
    let other = LinkGroupRequest { link: "shop".into(), group: "other".into(), op: GroupOp::Declare };
    assert_eq!(cluster.shared.groups.link_group(other).await.error, None);
    cluster.yaml = cluster.yaml.replace("groups: {", "groups: { groups_max: 1,");
    cluster.crash_and_restart().await;
    producer.reconnect(&cluster.shared);
    producer.commit().await.unwrap();
    assert_eq!(producer.fetch_offset(true).await, Ok(5));
}
