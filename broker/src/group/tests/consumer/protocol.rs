//! Groups without classic members and without a link.

use super::*;
use crate::group::classic::LeaveInput;

#[tokio::test(start_paused = true)]
async fn a_partition_reaches_a_new_member_only_after_its_owner_has_revoked_it() {
    let bench = Bench::new();
    let mut a = bench.join("a").await;
    assert_eq!((a.epoch, a.owned.len(), a.interval_ms), (1, 6, 5_000));
    let mut b = bench.join("b").await;
    assert_eq!((b.epoch, b.owned.len(), bench.state().1), (2, 0, "Reconciling"));

    let busy = a.clone();
    bench.beat(&mut a).await.unwrap();
    assert_eq!((a.epoch, a.owned.len()), (1, 3));
    assert_eq!(bench.send(busy.request()).await.unwrap().assignment, None, "the assignment is sent once");
    assert_eq!(bench.commit("a", 1).await, Ok(()), "the member commits before it revokes");
    bench.beat(&mut b).await.unwrap();
    assert!(b.owned.is_empty());

    bench.beat(&mut a).await.unwrap();
    bench.beat(&mut b).await.unwrap();
    assert_eq!((a.epoch, b.owned.len(), bench.state().1), (2, 3, "Stable"));
    assert!(a.owned.is_disjoint(&b.owned));
}

#[tokio::test(start_paused = true)]
async fn invalid_heartbeats_get_kafkas_errors_and_create_no_group() {
    let bench = Bench::with(GroupConfig { consumer_subscription_bytes_max: 50, ..GroupConfig::default() });
    let join = || Consumer::new("a").request();
    for (input, error) in [
        (HeartbeatInput { member_id: String::new(), ..join() }, Code::InvalidRequest),
        (HeartbeatInput { member_id: "m".repeat(40_000), ..join() }, Code::InvalidRequest),
        (HeartbeatInput { instance_id: Some(String::new()), ..join() }, Code::InvalidRequest),
        (HeartbeatInput { rebalance_timeout_ms: None, ..join() }, Code::InvalidRequest),
        (HeartbeatInput { owned: None, ..join() }, Code::InvalidRequest),
        (HeartbeatInput { topic_names: None, ..join() }, Code::InvalidRequest),
        (HeartbeatInput { topic_names: Some(names(&[&"t".repeat(51)])), ..join() }, Code::InvalidRequest),
        (HeartbeatInput { epoch: -2, ..join() }, Code::InvalidRequest),
        (HeartbeatInput { epoch: -3, ..join() }, Code::InvalidRequest),
        (HeartbeatInput { assignor: Some("sticky".into()), ..join() }, Code::UnsupportedAssignor),
        (HeartbeatInput { regex: Some("[".into()), ..join() }, Code::InvalidRegularExpression),
        (HeartbeatInput { epoch: 1, ..join() }, Code::GroupIdNotFound),
    ] {
        assert_eq!(bench.send(input).await, Err(error));
    }
    assert!(bench.groups.list(&[], &[]).unwrap().is_empty());
    let assigned =
        bench.send(HeartbeatInput { version: 0, member_id: String::new(), ..join() }).await.unwrap();
    assert_eq!(assigned.member_id.len(), 22, "in version 0 the coordinator generates the id");
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_is_repeated_and_any_other_epoch_is_fenced() {
    let bench = Bench::new();
    let (a, mut b) = bench.pair().await;
    bench.send(HeartbeatInput { epoch: -1, ..a.request() }).await.unwrap();
    assert_eq!(bench.state().1, "Assigning");
    let stale = b.clone();
    bench.send(b.request()).await.unwrap();
    b.apply(bench.send(HeartbeatInput { connection_id: 2, ..b.request() }).await).unwrap();
    assert_eq!((b.epoch, b.owned.len()), (3, 6));
    for input in [
        HeartbeatInput { epoch: 4, ..b.request() },
        HeartbeatInput { epoch: 1, ..b.request() },
        HeartbeatInput { owned: Some([(T, 9)].into()), ..stale.request() },
    ] {
        assert_eq!(bench.send(input).await, Err(Code::FencedMemberEpoch));
    }
    assert_eq!(bench.send(a.request()).await, Err(Code::UnknownMemberId));
    assert_eq!(bench.join("b").await.owned.len(), 6, "a fenced member rejoins under its id");
}

#[tokio::test(start_paused = true)]
async fn a_member_is_removed_after_its_session_timeout_or_its_rebalance_timeout() {
    let bench = Bench::new();
    bench.backing.set_group_config("consumer.session.timeout.ms", "50000");
    bench.backing.set_group_config("consumer.heartbeat.interval.ms", "7000");
    let (mut a, _silent) = bench.pair().await;
    pass(49_000).await;
    bench.beat(&mut a).await.unwrap();
    assert_eq!((a.owned.len(), a.interval_ms), (3, 7_000));
    pass(2_000).await;
    bench.beat(&mut a).await.unwrap();
    assert_eq!(a.owned.len(), 6);

    let mut c = bench.join("c").await;
    for _ in 0..2 {
        bench.send(a.request()).await.unwrap();
        pass(11_000).await;
    }
    assert_eq!(bench.send(a.request()).await, Err(Code::UnknownMemberId));
    bench.beat(&mut c).await.unwrap();
    assert_eq!(c.owned.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_static_member_returns_to_its_partitions_without_a_rebalance() {
    let bench = Bench::with(GroupConfig { consumer_members_max: 2, ..GroupConfig::default() });
    let instance = |id| Consumer { instance_id: Some("i".into()), ..Consumer::new(id) };
    let (mut old, mut new, mut other) = (instance("old"), instance("new"), bench.join("other").await);
    bench.settle([&mut old, &mut other]).await;
    assert_eq!(bench.beat(&mut new).await, Err(Code::UnreleasedInstanceId));
    assert_eq!(bench.send(Consumer::new("third").request()).await, Err(Code::GroupMaxSizeReached));

    assert_eq!(bench.send(HeartbeatInput { epoch: -2, ..old.request() }).await.unwrap().epoch, -2);
    let bench = bench.restart().await;
    bench.settle([&mut other, &mut new]).await;
    assert_eq!((&new.owned, new.epoch, other.epoch), (&old.owned, old.epoch, old.epoch));
    assert_eq!(bench.beat(&mut old).await, Err(Code::FencedInstanceId));

    let by_instance = |id: &str| LeaveInput { member_id: String::new(), instance_id: Some(id.into()) };
    let results = bench.groups.leave("g", &[by_instance("i"), by_instance("j")]).await.unwrap();
    assert_eq!(results, [Ok(()), Err(Code::UnknownMemberId)]);
    bench.beat(&mut other).await.unwrap();
    assert_eq!(other.owned.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn subscriptions_follow_new_partitions_and_match_only_topics_that_the_member_may_describe() {
    let bench = Bench::new();
    let mut a = Consumer::new("a");
    let by_regex = HeartbeatInput { topic_names: None, regex: Some("u|s.*".into()), ..a.request() };
    a.apply(bench.send(by_regex).await).unwrap();
    assert_eq!(a.owned, (0..6).map(|index| (Uuid::from_u128(2), index)).collect());
    bench.backing.set_topic_partitions(8);
    bench.beat(&mut a).await.unwrap();
    assert_eq!((a.owned.len(), a.epoch), (8, 2));

    let by_name =
        HeartbeatInput { topic_names: Some(names(&["t"])), regex: Some(String::new()), ..a.request() };
    a.apply(bench.send(by_name).await).unwrap();
    bench.settle([&mut a]).await;
    assert_eq!(a.owned, (0..8).map(|index| (T, index)).collect());
}

#[tokio::test(start_paused = true)]
async fn members_choose_the_assignor() {
    let bench = Bench::new();
    let (mut a, mut b) = bench.pair().await;
    let mut first = Consumer::new("0");
    first
        .apply(bench.send(HeartbeatInput { assignor: Some("range".into()), ..first.request() }).await)
        .unwrap();
    bench.settle([&mut first, &mut a, &mut b]).await;
    assert_eq!([first.indexes(), a.indexes(), b.indexes()], [[0, 1], [2, 3], [4, 5]]);
}

#[tokio::test(start_paused = true)]
async fn a_restart_changes_no_epoch_and_writes_nothing() {
    let bench = Bench::new();
    let (mut a, mut b) = bench.pair().await;
    a.apply(bench.send(HeartbeatInput { regex: Some("u".into()), ..a.request() }).await).unwrap();
    bench.settle([&mut a, &mut b]).await;
    let (before, batches) = ((a.epoch, a.owned.clone(), b.owned.clone()), bench.backing.batches().len());
    let bench = bench.restart().await;
    pass(40_000).await;
    bench.settle([&mut b, &mut a]).await;
    assert_eq!(((a.epoch, a.owned, b.owned), bench.backing.batches().len()), (before, batches));
    assert_eq!(bench.state(), ("consumer", "Stable"));
}

#[tokio::test(start_paused = true)]
async fn an_assignment_is_sent_only_once_it_is_durable() {
    let bench = Bench::new();
    let (a, mut b) = bench.pair().await;
    bench.backing.reject_writes(true);
    assert_eq!(
        bench.send(HeartbeatInput { epoch: -1, ..a.request() }).await,
        Err(Code::CoordinatorNotAvailable)
    );
    assert_eq!(bench.beat(&mut b).await, Err(Code::CoordinatorNotAvailable));
    assert_eq!(bench.send(Consumer::new("c").request()).await, Err(Code::CoordinatorNotAvailable));
    bench.backing.reject_writes(false);
    bench.backing.delay_durability(true);
    assert_eq!(bench.beat(&mut b).await, Err(Code::CoordinatorNotAvailable));
    bench.backing.delay_durability(false);
    bench.beat(&mut b).await.unwrap();
    assert_eq!(b.owned.len(), 6);
    let bench = bench.restart().await;
    bench.settle([&mut b]).await;
    assert_eq!((b.owned.len(), bench.state().1), (6, "Stable"));
}

#[tokio::test(start_paused = true)]
async fn a_commit_needs_an_epoch_since_which_the_member_has_owned_the_partitions() {
    let bench = Bench::new();
    assert_eq!(bench.commit("a", 1).await, Err(Code::GroupIdNotFound));
    let (a, _b) = bench.pair().await;
    for (member_id, epoch, committed, fetched) in [
        ("a", a.epoch, Ok(()), Ok(())),
        // The commit is for partition 0, which `a` has owned since its first epoch.
        ("a", a.epoch - 1, Ok(()), Err(Code::StaleMemberEpoch)),
        ("a", a.epoch + 1, Err(Code::StaleMemberEpoch), Err(Code::StaleMemberEpoch)),
        ("b", a.epoch - 1, Err(Code::StaleMemberEpoch), Err(Code::StaleMemberEpoch)),
        ("z", a.epoch, Err(Code::UnknownMemberId), Err(Code::UnknownMemberId)),
        ("", -1, Err(Code::UnknownMemberId), Ok(())),
    ] {
        assert_eq!(bench.commit(member_id, epoch).await, committed);
        assert_eq!(bench.groups.check_fetch("g", member_id, epoch), fetched);
    }
    let mut of_revoked = commit("a", a.epoch - 1);
    of_revoked.offsets[0].partition = 5;
    assert_eq!(bench.groups.commit("g", of_revoked).await, [Err(Code::StaleMemberEpoch)]);
    let without_epoch = Commit { version: 8, ..commit("a", a.epoch) };
    assert_eq!(bench.groups.commit("g", without_epoch).await, [Err(Code::UnsupportedVersion)]);
}

#[tokio::test(start_paused = true)]
async fn offsets_and_the_group_are_deleted_only_without_members_and_leave_no_record() {
    let config = GroupConfig {
        offsets_retention_ms: 30_000,
        offsets_retention_check_ms: 1_000,
        ..GroupConfig::default()
    };
    let bench = Bench::with(config);
    let mut a = bench.join("a").await;
    bench.commit("a", 1).await.unwrap();
    assert_eq!(bench.groups.describe("g"), Ok(None));
    assert!(bench.groups.list(&[], &["Classic".into()]).unwrap().is_empty());
    assert_eq!(bench.groups.delete("g").await, Err(Code::NonEmptyGroup));
    let results = bench.groups.delete_offsets("g", &[("t".into(), 0), ("u".into(), 0)]).await.unwrap();
    assert_eq!(results, [Err(Code::GroupSubscribedToTopic), Ok(())]);

    pass(40_000).await;
    a.epoch = -1;
    bench.beat(&mut a).await.unwrap();
    let bench = bench.restart().await;
    pass(20_000).await;
    assert_eq!(bench.state(), ("consumer", "Empty"), "retention starts when the last member leaves");
    pass(12_000).await;
    assert!(bench.groups.list(&[], &[]).unwrap().is_empty());
    let latest: std::collections::HashMap<_, _> =
        bench.backing.batches().into_iter().flatten().map(|record| (record.key, record.value)).collect();
    assert!(latest.values().all(Option::is_none), "{latest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_static_member_of_version_0_can_repeat_a_join_that_was_not_written() {
    let bench = Bench::new();
    let join = HeartbeatInput { version: 0, instance_id: Some("i".into()), ..Consumer::new("").request() };
    bench.backing.reject_writes(true);
    assert_eq!(bench.send(join.clone()).await, Err(Code::CoordinatorNotAvailable));
    bench.backing.reject_writes(false);
    assert_eq!(bench.send(join).await.unwrap().assignment.unwrap().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_commits_with_the_members_epoch_or_without_a_member() {
    let bench = Bench::new();
    let (a, _b) = bench.pair().await;
    let producer = crate::partition::ProducerEpoch { id: 1, epoch: 0 };
    for (member_id, epoch, error) in [
        ("a", a.epoch, None),
        ("a", a.epoch - 1, None),
        ("", -1, None),
        ("b", a.epoch - 1, Some(Code::IllegalGeneration)),
        ("z", a.epoch, Some(Code::UnknownMemberId)),
    ] {
        let commit = Commit { version: 3, ..commit(member_id, epoch) };
        assert_eq!(bench.groups.commit_in_transaction("g", producer, &commit).err(), error);
    }
}
