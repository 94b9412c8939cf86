//! Groups that a link holds, releases, stops and splits.

use super::*;

/// Two consumers with three partitions each, in a group that has moved to this broker.
async fn on_target(bench: &Bench) -> (Consumer, Consumer) {
    bench.link(GroupOp::Declare).await;
    bench.route(1, Route::Source, Route::Target, None).await;
    bench.pair().await
}

#[tokio::test(start_paused = true)]
async fn held_members_get_nothing_until_the_switch_and_are_parked_by_a_short_interval() {
    let bench = Bench::new();
    bench.link(GroupOp::Declare).await;
    let (mut a, mut b) = (bench.join("a").await, bench.join("b").await);
    let bench = bench.restart().await;
    bench.settle([&mut a, &mut b]).await;
    assert_eq!((a.owned.len(), b.owned.len(), a.interval_ms), (0, 0, 500));
    assert_eq!(bench.commit("a", a.epoch).await, Err(Code::UnknownMemberId));

    let state = bench.link(GroupOp::Park).await;
    assert_eq!((state.members.iter().filter(|member| member.held).count(), state.unparked_members), (2, 2));
    bench.settle([&mut a, &mut b]).await;
    assert_eq!((bench.link(GroupOp::Park).await.unparked_members, a.interval_ms), (0, 100));

    assert_eq!(bench.route(1, Route::Source, Route::Target, None).await.classic_state, "Reconciling");
    bench.beat(&mut a).await.unwrap();
    bench.beat(&mut b).await.unwrap();
    assert_eq!((a.owned.len(), b.owned.len(), a.interval_ms), (3, 3, 500));
    assert_eq!(bench.link(GroupOp::Describe).await.classic_state, "Stable");
    bench.link(GroupOp::Forget).await;
    bench.beat(&mut a).await.unwrap();
    assert_eq!((a.owned.len(), a.interval_ms), (3, 5_000));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_crashed_while_held_delays_its_partitions_only_for_the_grace_period() {
    let bench = Bench::new();
    bench.link(GroupOp::Declare).await;
    let (mut a, _crashed) = (bench.join("a").await, bench.join("b").await);
    bench.route(1, Route::Source, Route::Target, None).await;
    bench.beat(&mut a).await.unwrap();
    pass(2_100).await;
    bench.beat(&mut a).await.unwrap();
    assert_eq!(a.owned.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_members_commit_before_they_count_as_stopped_and_stay_in_the_group() {
    let bench = Bench::new();
    let (mut a, mut b) = on_target(&bench).await;
    assert!(!bench.link(GroupOp::Withdraw).await.is_withdrawn);
    bench.settle([&mut a]).await;
    bench.beat(&mut b).await.unwrap();
    assert!(b.owned.is_empty() && !bench.link(GroupOp::Withdraw).await.is_withdrawn);
    let old_epoch = b.epoch;
    assert_eq!(bench.commit("b", old_epoch).await, Ok(()));
    bench.beat(&mut b).await.unwrap();
    assert!(bench.link(GroupOp::Withdraw).await.is_withdrawn);

    assert_eq!(bench.route(2, Route::Target, Route::Draining, None).await.members.len(), 2);
    pass(6_000).await;
    bench.settle([&mut a, &mut b]).await;
    assert_eq!((a.owned.len(), b.owned.len()), (0, 0));
    bench.route(3, Route::Draining, Route::Target, None).await;
    assert_eq!(bench.commit("b", b.epoch).await, Err(Code::UnknownMemberId), "the epoch of the hold");
    bench.beat(&mut b).await.unwrap();
    assert_eq!((b.owned.len(), bench.commit("b", old_epoch).await), (3, Err(Code::StaleMemberEpoch)));
}

#[tokio::test(start_paused = true)]
async fn withdrawn_members_resume_if_the_route_does_not_change() {
    for restarts in [false, true] {
        let bench = Bench::new();
        let (mut a, mut b) = on_target(&bench).await;
        bench.link(GroupOp::Withdraw).await;
        bench.settle([&mut a, &mut b]).await;
        let bench = if restarts { bench.restart().await } else { bench };
        pass(5_100).await;
        bench.settle([&mut a, &mut b]).await;
        assert_eq!((a.owned.len(), b.owned.len()), (3, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_evicts_the_owners_of_partitions_even_if_only_the_route_survives_a_crash() {
    let bench = Bench::new();
    let (mut a, _b) = on_target(&bench).await;
    let batches = bench.backing.batches().len();
    assert!(bench.route(2, Route::Target, Route::Draining, None).await.members.is_empty());
    bench.backing.cut(batches + 1);
    let bench = bench.restart().await;
    bench.route(3, Route::Draining, Route::Target, None).await;
    let bench = bench.restart().await;
    assert_eq!(bench.commit("a", a.epoch).await, Err(Code::UnknownMemberId));
    assert_eq!(bench.beat(&mut a).await, Err(Code::UnknownMemberId));
}

#[tokio::test(start_paused = true)]
async fn members_get_only_the_partitions_of_the_share_and_keep_them_when_it_grows() {
    let bench = Bench::new();
    bench.link(GroupOp::Declare).await;
    let (mut a, mut b) = (bench.join("a").await, bench.join("b").await);
    bench.route(1, Route::Source, Route::Target, Some(2)).await;
    let bench = bench.restart().await;
    bench.settle([&mut a, &mut b]).await;
    assert_eq!([a.indexes(), b.indexes()], [[0], [1]]);
    bench.route(2, Route::Target, Route::Target, Some(4)).await;
    bench.beat(&mut a).await.unwrap();
    bench.beat(&mut b).await.unwrap();
    assert_eq!([a.indexes(), b.indexes()], [[0, 2], [1, 3]]);
}

#[tokio::test(start_paused = true)]
async fn classic_members_of_a_mixed_group_are_held_parked_and_withdrawn() {
    let bench = Bench::new();
    bench.link(GroupOp::Declare).await;
    let mut old = Classic::default();
    bench.rebalance(&mut old).await.unwrap();
    let mut new = bench.join("new").await;
    assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
    bench.rebalance(&mut old).await.unwrap();
    assert_eq!((old.owned.len(), bench.classic_beat(&old).await), (0, Ok(())));

    bench.link(GroupOp::Park).await;
    assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
    let parked = bench.begin_join(&old);
    pass(15_000).await;
    bench.beat(&mut new).await.unwrap();
    assert_eq!((bench.link(GroupOp::Park).await.unparked_members, parked.is_finished()), (0, false));
    let before = bench.env.elapsed();
    bench.route(1, Route::Source, Route::Target, None).await;
    bench.sync(&mut old, parked.await.unwrap()).await.unwrap();
    bench.beat(&mut new).await.unwrap();
    assert_eq!((old.owned.len(), new.owned.len(), bench.env.elapsed()), (3, 3, before));

    bench.link(GroupOp::Withdraw).await;
    bench.settle([&mut new]).await;
    assert!(!bench.link(GroupOp::Withdraw).await.is_withdrawn);
    assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
    bench.rebalance(&mut old).await.unwrap();
    assert!(old.owned.is_empty() && bench.link(GroupOp::Withdraw).await.is_withdrawn);

    bench.route(2, Route::Target, Route::Draining, None).await;
    bench.route(3, Route::Draining, Route::Source, None).await;
    bench.send(HeartbeatInput { epoch: -1, ..new.request() }).await.unwrap();
    bench.rebalance(&mut old).await.unwrap();
    assert!(old.owned.is_empty(), "the last classic member stays held");
    bench.route(4, Route::Source, Route::Target, None).await;
    assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
    assert_eq!(bench.rebalance(&mut old).await, Err(Code::RebalanceInProgress), "the group is downgraded");
    bench.rebalance(&mut old).await.unwrap();
    assert_eq!((bench.state(), old.owned.len()), (("classic", "Stable"), 6));
}

#[tokio::test(start_paused = true)]
async fn a_classic_member_that_disconnects_while_parked_is_reported_and_loses_its_partitions() {
    let bench = Bench::new();
    bench.link(GroupOp::Declare).await;
    let (mut new, mut old) = (bench.join("new").await, Classic::default());
    bench.rebalance(&mut old).await.unwrap();
    bench.link(GroupOp::Park).await;
    bench.beat(&mut new).await.unwrap();
    let parked = bench.begin_join(&old);
    pass(1).await;
    parked.abort();
    pass(1).await;
    assert_eq!(bench.link(GroupOp::Park).await.unparked_members, 1);
    bench.route(1, Route::Source, Route::Target, None).await;
    bench.beat(&mut new).await.unwrap();
    pass(6_600).await;
    bench.beat(&mut new).await.unwrap();
    assert_eq!(new.owned.len(), 6);
}
