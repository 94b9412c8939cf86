//! What forwarded members experience when the route changes. Their sessions are longer than the tests.

use std::sync::Arc;

use Route::{Draining, Source, Target};

use super::*;
use crate::group::classic::LeaveInput;

impl Sides {
    async fn freeze(&self, for_ms: u64) -> ForwardingState {
        self.link(GroupOp::Freeze { attempt: 1, for_ms }).await.forwarding.unwrap()
    }

    async fn evict(&self, member: &Consumer) {
        let leaving = LeaveInput { member_id: member.id.to_string(), instance_id: None };
        assert_eq!(self.source.shared.groups.leave(GROUP, &[leaving]).await, Ok(vec![Ok(())]));
    }

    fn is_stable_on_source(&self) -> bool {
        self.source.shared.groups.describe(GROUP).unwrap().is_some_and(|group| group.state == "Stable")
    }
}

#[tokio::test]
async fn a_stopped_member_joins_the_other_coordinator_at_once_and_leaves_the_previous_one() {
    let sides = Sides::start().await;
    let mut member = sides.owner().await;
    sides.link(GroupOp::Park).await;
    sides.evict(&member).await;
    member.join().await.unwrap();
    let mut syncing = Box::pin(member.sync(&[]));
    pending_until(&mut syncing, async || sides.is_stable_on_source()).await;
    assert_eq!(sides.route(1, Source, Draining).await.members.len(), 1);
    assert_eq!(syncing.await, Err(E::RebalanceInProgress));
    assert_eq!(member.commit(1).await, Err(E::RebalanceInProgress));
    sides.route(1, Draining, Target).await;
    // With this assignor, the rollback below has a generation without partitions.
    member.assignor = "sticky";
    assert_eq!((member.join().await, member.sync(&[0]).await), (Ok(true), Ok(vec![0])));
    until(async || sides.on_source().is_empty()).await;

    sides.link(GroupOp::Withdraw).await;
    member.join().await.unwrap();
    let mut syncing = Box::pin(member.sync(&[]));
    pending_until(&mut syncing, async || sides.link(GroupOp::Withdraw).await.is_withdrawn).await;
    sides.route(2, Target, Draining).await;
    let state = sides.route(2, Draining, Source).await;
    assert_eq!((state.members.len(), state.unparked_members), (0, 1));
    assert_eq!(
        (syncing.await, member.heartbeat().await),
        (Err(E::RebalanceInProgress), Err(E::RebalanceInProgress))
    );
    assert_eq!(member.sync(&[]).await, Err(E::RebalanceInProgress));
    assert_eq!(member.join().await, Ok(true));
    assert_eq!((sides.on_source().len(), sides.link(GroupOp::Describe).await.unparked_members), (1, 0));
}

#[tokio::test]
async fn an_eager_member_joins_once_in_a_rollback_that_completes_or_is_undone() {
    for (outcome, on_source, on_target) in [(Source, 1, 0), (Target, 0, 1)] {
        let sides = Sides::start().await;
        sides.route(1, Source, Target).await;
        let mut member = sides.owner().await;
        member.joins_sent = 0;
        assert!(!sides.link(GroupOp::Withdraw).await.is_withdrawn);
        assert_eq!(member.heartbeat().await, Err(E::RebalanceInProgress));
        assert_eq!(member.commit(7).await, Ok(()));
        let mut joining = Box::pin(member.join());
        pending_until(&mut joining, async || sides.link(GroupOp::Withdraw).await.is_withdrawn).await;
        let state = sides.route(2, Target, Draining).await;
        assert_eq!((state.offsets[0].offset, state.unparked_members), (7, 0));
        assert!(sides.on_source().is_empty());
        sides.route(2, Draining, outcome).await;
        assert_eq!(joining.await, Ok(true));
        assert_eq!(member.sync(&[0]).await, Ok(vec![0]));
        assert_eq!(member.joins_sent, 1);
        assert_eq!(sides.on_source().len(), on_source);
        assert_eq!(sides.link(GroupOp::Describe).await.members.len(), on_target);
    }
}

#[tokio::test]
async fn the_first_join_of_a_cooperative_member_does_not_count_as_its_stop() {
    let sides = Sides::start().await;
    sides.route(1, Source, Target).await;
    let mut member = Consumer { assignor: "cooperative-sticky", ..Consumer::new(&sides.target, "new") };
    member.join().await.unwrap();
    member.sync(&[0]).await.unwrap();
    sides.link(GroupOp::Withdraw).await;
    assert_eq!(member.join().await, Ok(false));
    assert!(!sides.link(GroupOp::Withdraw).await.is_withdrawn);
}

#[tokio::test]
async fn a_join_that_waits_on_the_source_completes_on_the_target() {
    // Before version 4, the broker does not know the member's ID on the source until the join completes
    // there.
    for join_version in [9, 2] {
        let sides = Sides::start().await;
        let mut holder = Consumer::new(&sides.source, "holder");
        holder.join().await.unwrap();
        let mut member = Consumer { join_version, ..Consumer::new(&sides.target, "new") };
        let mut joining = Box::pin(member.join());
        pending_until(&mut joining, async || sides.on_source().len() == 2).await;
        sides.route(1, Source, Draining).await;
        pending_until(&mut joining, async || sides.link(GroupOp::Describe).await.unparked_members == 0).await;
        sides.route(1, Draining, Target).await;
        assert_eq!(joining.await, Ok(true));
        holder.join().await.unwrap();
        until(async || sides.on_source() == ["holder"]).await;
        if join_version == 2 {
            // Unlike Kafka, this source drops a new member whose connection closes. Only a LeaveGroup causes
            // another rebalance.
            assert_eq!(holder.heartbeat().await, Err(E::RebalanceInProgress));
        }
    }
}

#[tokio::test]
async fn a_parked_join_returns_to_the_source_when_the_cutover_is_undone() {
    let sides = Sides::start().await;
    let mut member = Consumer::new(&sides.target, "new");
    member.join().await.unwrap();
    let id = member.id.clone();
    sides.route(1, Source, Draining).await;
    let mut joining = Box::pin(member.join());
    pending_until(&mut joining, async || sides.link(GroupOp::Describe).await.unparked_members == 0).await;
    sides.route(1, Draining, Source).await;
    assert_eq!(joining.await, Ok(true));
    assert_eq!((member.id, sides.on_source().len()), (id, 1));
}

#[tokio::test]
async fn an_adopted_member_keeps_its_generation_and_its_buffered_commit_also_after_a_restart() {
    let sides = Sides::start().await;
    let mut member = sides.owner().await;
    assert!(sides.freeze(60_000).await.is_frozen);
    sides.evict(&member).await;
    let (committed, state) = tokio::join!(member.commit(9), async {
        sides.route(1, Source, Draining).await;
        sides.route(1, Draining, Target).await
    });
    assert_eq!((committed, state.forwarding.unwrap().adopted_members), (Ok(()), 1));
    let sides = sides.restart_target().await;
    member.broker = Arc::downgrade(&sides.target.shared);
    assert_eq!((member.heartbeat().await, member.sync(&[]).await), (Ok(()), Ok(vec![0])));
    assert_eq!(member.committed(0).await.unwrap().0, 9);
}

#[tokio::test]
async fn a_member_is_not_adopted_after_the_freeze_has_expired() {
    let sides = Sides::start().await;
    let mut member = sides.owner().await;
    sides.freeze(500).await;
    assert_eq!(member.commit(1).await, Ok(()));
    assert_eq!(sides.route(1, Source, Target).await.forwarding.unwrap().adopted_members, 0);
    assert!(member.commit(2).await.is_err());
    assert_eq!(member.join().await, Err(E::UnknownMemberId));
}

#[tokio::test]
async fn a_group_is_frozen_only_if_this_broker_has_forwarded_the_join_of_every_member() {
    let sides = Sides::start().await;
    let mut member = sides.owner().await;
    let sides = sides.restart_target().await;
    member.broker = Arc::downgrade(&sides.target.shared);
    assert_eq!((member.heartbeat().await, sides.forwarding().await.members.len()), (Ok(()), 1));
    assert!(sides.freeze(60_000).await.not_frozen.unwrap().contains("has not rebalanced since"));
    let mut old = Consumer::new(&sides.source, "old");
    let mut joining = Box::pin(old.join());
    pending_until(&mut joining, async || sides.on_source().len() == 2).await;
    assert_eq!(tokio::join!(member.join(), joining), (Ok(true), Ok(false)));
    member.sync(&[0]).await.unwrap();
    assert!(sides.freeze(60_000).await.not_frozen.unwrap().contains("connect to the source directly"));
    assert_eq!(timeout(PATIENCE, member.heartbeat()).await, Ok(Ok(())));
}

#[tokio::test]
async fn a_kip_848_member_rejoins_a_source_that_has_no_such_group() {
    // After a restart, the broker no longer knows that the member has changed its coordinator.
    for restarts in [false, true] {
        let mut sides = Sides::start().await;
        sides.route(1, Source, Target).await;
        let mut member = Consumer::new(&sides.target, "new");
        let both = member.consumer_heartbeat(&[]).await.unwrap();
        sides.link(GroupOp::Withdraw).await;
        member.consumer_heartbeat(&both).await.unwrap();
        member.consumer_heartbeat(&[]).await.unwrap();
        sides.route(2, Target, Draining).await;
        sides.route(2, Draining, Source).await;
        if restarts {
            sides = sides.restart_target().await;
            member.broker = Arc::downgrade(&sides.target.shared);
        }
        assert_eq!(member.consumer_heartbeat(&[]).await, Err(E::UnknownMemberId));
        assert_eq!(member.consumer_heartbeat(&[]).await, Ok(both));
        assert_eq!((member.commit(3).await, member.committed(0).await), (Ok(()), Ok((3, -1))));
    }
}
