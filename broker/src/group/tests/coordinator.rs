use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use prometheus::Registry;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_wire::consumer::NO_PARTITIONS;
use towpath_wire::private::{GroupOffset, GroupOp, LinkGroupRequest, LinkGroupResponse, Route, code};

use super::memory_backing::MemoryBacking;
use crate::client::ClientContext;
use crate::config::GroupConfig;
use crate::group::classic::{JoinInput, JoinResult, LeaveInput, Protocol, SyncInput};
use crate::group::*;

struct Bench {
    env: Env,
    backing: MemoryBacking,
    groups: Groups,
}

impl Bench {
    async fn new() -> Bench {
        Bench::on(MemoryBacking::new(), Env::seeded(1, 1_000_000)).await
    }

    async fn on(backing: MemoryBacking, env: Env) -> Bench {
        let config = GroupConfig { offsets_partitions: 5, ..GroupConfig::default() };
        let log = Box::new(backing.clone());
        let groups = Groups::with_backing(log, config, env.clone(), &Registry::new()).unwrap();
        Bench { env, backing, groups }
    }

    /// Stops the coordinator and starts another one on the same log.
    async fn restart(self) -> Bench {
        self.groups.close().await;
        let bench = Bench::on(self.backing, self.env).await;
        while bench.groups.inner.loaded_partition("g") == Err(Code::CoordinatorLoadInProgress) {
            tokio::task::yield_now().await;
        }
        bench
    }

    /// A dynamic member's two joins; the second one is parked.
    async fn arrive(&self, connection_id: u64) -> tokio::task::JoinHandle<JoinResult> {
        let (groups, ctx) = (self.groups.clone(), client(connection_id));
        let first = groups.join(&ctx, "g", input("")).await;
        assert_eq!(first.error, Some(Code::MemberIdRequired));
        let join = tokio::spawn(async move { groups.join(&ctx, "g", input(&first.member_id)).await });
        tokio::task::yield_now().await;
        join
    }

    /// A held member that has its empty assignment.
    async fn idle_member(&self, connection_id: u64) -> JoinResult {
        let joined = self.arrive(connection_id).await.await.unwrap();
        assert_eq!(joined.error, None);
        let input = SyncInput { generation: joined.generation, ..sync(&joined.member_id, Vec::new()) };
        assert_eq!(self.groups.sync(&client(connection_id), "g", input).await.assignment, NO_PARTITIONS);
        joined
    }

    async fn heartbeat(&self, member: &JoinResult) -> Result<(), Code> {
        self.groups.heartbeat("g", &member.member_id, None, member.generation).await
    }

    /// The heartbeat of an idle member makes it join again, and the join is parked.
    async fn rejoin(&self, member: &JoinResult) -> tokio::task::JoinHandle<JoinResult> {
        assert_eq!(self.heartbeat(member).await, Err(Code::RebalanceInProgress));
        let (groups, input) = (self.groups.clone(), input(&member.member_id));
        let join = tokio::spawn(async move { groups.join(&client(1), "g", input).await });
        tokio::task::yield_now().await;
        assert!(!join.is_finished());
        join
    }

    /// The parked join of a new held member.
    async fn parked_member(&self) -> tokio::task::JoinHandle<JoinResult> {
        let member = self.idle_member(1).await;
        self.link(GroupOp::Park).await;
        self.rejoin(&member).await
    }

    /// One member, stable in generation 1.
    async fn stable_member(&self) -> String {
        let joined = self.arrive(1).await.await.unwrap();
        assert_eq!((joined.error, joined.generation), (None, 1));
        let part = (joined.member_id.clone(), Bytes::from_static(b"part"));
        let answer = self.groups.sync(&client(1), "g", sync(&joined.member_id, vec![part])).await;
        assert_eq!((answer.error, &answer.assignment[..]), (None, &b"part"[..]));
        joined.member_id
    }

    async fn commit(&self, member_id: &str, generation: i32, offset: i64) -> Result<(), Code> {
        let offsets = vec![CommittedOffset {
            topic: "t".to_owned(),
            partition: 0,
            offset,
            leader_epoch: -1,
            metadata: "note".to_owned(),
        }];
        let member_id = member_id.to_owned();
        let commit = Commit { member_id, generation, retention_ms: -1, offsets, ..Commit::default() };
        self.groups.commit("g", commit).await.remove(0)
    }

    async fn fetch(&self) -> Result<Option<i64>, Code> {
        let asked = Some(vec![("t".to_owned(), vec![0])]);
        let topics = self.groups.fetch(&client(9), "g", asked).await?;
        Ok(topics[0].1[0].1.as_ref().map(|value| value.offset))
    }

    async fn link(&self, op: GroupOp) -> LinkGroupResponse {
        let request = LinkGroupRequest { link: "l".to_owned(), group: "g".to_owned(), op };
        self.groups.link_group(request).await
    }

    async fn switch(&self, attempt: u64, from: Route, to: Route, offset: i64) -> LinkGroupResponse {
        self.link(GroupOp::Route { attempt, from, to, offsets: vec![at(offset)], share: None }).await
    }
}

fn at(offset: i64) -> GroupOffset {
    GroupOffset { topic: "t".to_owned(), partition: 0, offset, leader_epoch: -1, metadata: None }
}

fn client(connection_id: u64) -> ClientContext {
    let peer: SocketAddr = "127.0.0.1:5".parse().unwrap();
    ClientContext::new(connection_id, peer, CancellationToken::new())
}

fn input(member_id: &str) -> JoinInput {
    JoinInput {
        version: 9,
        member_id: member_id.to_owned(),
        instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        connection_id: 1,
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff"),
        }],
        new_member_id: String::new(),
    }
}

fn sync(member_id: &str, assignments: Vec<(String, Bytes)>) -> SyncInput {
    SyncInput {
        member_id: member_id.to_owned(),
        instance_id: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments,
    }
}

#[tokio::test(start_paused = true)]
async fn members_and_offsets_survive_a_restart() {
    let bench = Bench::new().await;
    let member = bench.stable_member().await;
    assert_eq!(bench.commit(&member, 1, 7).await, Ok(()));
    let bench = bench.restart().await;
    assert_eq!(bench.groups.heartbeat("g", &member, None, 1).await, Ok(()));
    assert_eq!(bench.fetch().await, Ok(Some(7)));
    assert_eq!(bench.commit(&member, 1, 8).await, Ok(()));
    assert_eq!(bench.groups.describe("g").unwrap().unwrap().members[0].assignment, "part");
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_answered_and_read_only_once_it_is_durable() {
    let bench = Bench::new().await;
    assert_eq!(bench.commit("", -1, 1).await, Ok(()));
    bench.backing.delay_durability(true);
    let groups = bench.groups.clone();
    let read = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(1)).await;
        groups.fetch(&client(9), "g", None).await
    });
    // The outcome is unknown: the client retries.
    assert_eq!(bench.commit("", -1, 2).await, Err(Code::CoordinatorNotAvailable));
    assert!(!read.is_finished(), "only durable offsets are read");
    bench.backing.delay_durability(false);
    assert_eq!(read.await.unwrap().unwrap()[0].1[0].1.as_ref().unwrap().offset, 2);
    assert_eq!(bench.fetch().await, Ok(Some(2)));
    // A crash at that point loses only the commit that was not acknowledged.
    bench.backing.cut(1);
    assert_eq!(bench.restart().await.fetch().await, Ok(Some(1)));
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_changes_nothing() {
    let bench = Bench::new().await;
    assert_eq!(bench.commit("", -1, 1).await, Ok(()));
    bench.backing.reject_writes(true);
    assert_eq!(bench.commit("", -1, 2).await, Err(Code::CoordinatorNotAvailable));
    assert!(bench.switch(1, Route::Source, Route::Target, 5).await.error.is_some());
    assert_eq!(bench.fetch().await, Ok(Some(1)));
    bench.backing.reject_writes(false);
    assert_eq!(bench.commit("", -1, 3).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn an_assignment_that_can_not_be_written_is_not_sent() {
    let bench = Bench::new().await;
    let joined = bench.arrive(1).await.await.unwrap();
    bench.backing.reject_writes(true);
    let part = (joined.member_id.clone(), Bytes::from_static(b"part"));
    let answer = bench.groups.sync(&client(1), "g", sync(&joined.member_id, vec![part])).await;
    assert_eq!((answer.error, answer.assignment.len()), (Some(Code::CoordinatorNotAvailable), 0));
    let beat = bench.groups.heartbeat("g", &joined.member_id, None, 1).await;
    assert_eq!(beat, Err(Code::RebalanceInProgress));
}

#[tokio::test(start_paused = true)]
async fn at_the_switch_parked_members_join_and_parked_fetchers_read() {
    let bench = Bench::new().await;
    assert!(bench.link(GroupOp::Declare).await.error.is_none());
    let members = [bench.idle_member(1).await, bench.idle_member(2).await];
    assert_eq!(bench.link(GroupOp::Park).await.state.unwrap().unparked_members, 2);
    let joins = [bench.rejoin(&members[0]).await, bench.rejoin(&members[1]).await];
    let groups = bench.groups.clone();
    let fetch =
        tokio::spawn(
            async move { groups.fetch(&client(3), "g", Some(vec![("t".to_owned(), vec![0])])).await },
        );
    tokio::time::sleep(Duration::from_secs(1)).await;
    let state = bench.link(GroupOp::Sync { offsets: vec![at(5)] }).await.state.unwrap();
    assert_eq!((state.members.len(), state.unparked_members, state.held_fetchers), (2, 0, 1));
    assert!(state.members.iter().all(|member| member.held));
    assert_eq!(bench.commit("", -1, 9).await, Err(Code::CoordinatorLoadInProgress));

    let before = bench.env.elapsed();
    let state = bench.switch(1, Route::Source, Route::Target, 6).await.state.unwrap();
    assert_eq!((state.route, state.attempt, state.offsets[0].offset), (Some(Route::Target), 1, 6));
    for join in joins {
        let answer = join.await.unwrap();
        assert_eq!((answer.error, answer.generation), (None, 2));
    }
    assert_eq!(fetch.await.unwrap().unwrap()[0].1[0].1.as_ref().unwrap().offset, 6);
    assert_eq!(bench.env.elapsed(), before, "no request waited for a timer");
    assert_eq!(bench.link(GroupOp::Describe).await.state.unwrap().held_fetchers, 0);
}

#[tokio::test(start_paused = true)]
async fn a_linking_service_that_does_not_park_members_parks_them_by_draining() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let member = bench.idle_member(1).await;
    bench.switch(1, Route::Source, Route::Draining, 5).await;
    let join = bench.rejoin(&member).await;
    let before = bench.env.elapsed();
    bench.switch(1, Route::Draining, Route::Source, 5).await;
    assert_eq!(join.await.unwrap().leader, "", "the move is undone");
    assert_eq!(bench.heartbeat(&member).await, Ok(()));

    bench.switch(2, Route::Source, Route::Draining, 5).await;
    let join = bench.rejoin(&member).await;
    bench.switch(2, Route::Draining, Route::Target, 6).await;
    assert_eq!(join.await.unwrap().leader, member.member_id);
    assert_eq!(bench.env.elapsed(), before, "no request waited for a timer");
}

#[tokio::test(start_paused = true)]
async fn a_monitor_gets_the_synced_offsets_until_a_move_begins_and_a_member_does_not() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    bench.link(GroupOp::Sync { offsets: vec![at(5)] }).await;
    assert_eq!(bench.fetch().await, Err(Code::CoordinatorLoadInProgress));
    bench.link(GroupOp::ServeOffsets { serves: true }).await;
    assert_eq!(bench.fetch().await, Ok(Some(5)));

    bench.idle_member(1).await;
    let state = bench.link(GroupOp::Describe).await.state.unwrap();
    assert_eq!(state.held_fetchers, 0);
    let mut member = client(2);
    member.client_id = state.members[0].client_id.as_str().into();
    member.client_host = state.members[0].client_host.as_str().into();
    let fetched = bench.groups.fetch(&member, "g", Some(vec![("t".to_owned(), vec![0])])).await;
    assert_eq!(fetched, Err(Code::CoordinatorLoadInProgress));

    assert!(!bench.switch(1, Route::Source, Route::Draining, 5).await.state.unwrap().serves_offsets);
}

#[tokio::test(start_paused = true)]
async fn an_idle_member_cannot_commit_or_fetch_offsets_but_may_request_none() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let member = bench.idle_member(1).await;
    let none = bench.groups.fetch(&client(1), "g", Some(vec![("t".to_owned(), Vec::new())])).await;
    assert_eq!(none, Ok(vec![("t".to_owned(), Vec::new())]));
    assert_eq!(bench.link(GroupOp::Describe).await.state.unwrap().held_fetchers, 0);
    assert_eq!(bench.commit(&member.member_id, member.generation, 9).await, Err(Code::RebalanceInProgress));
    assert_eq!(bench.fetch().await, Err(Code::CoordinatorLoadInProgress));
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_idle_members_are_told_to_join_and_are_held_again() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let member = bench.idle_member(1).await;
    bench.switch(1, Route::Source, Route::Draining, 5).await;
    let bench = bench.restart().await;
    assert_eq!(bench.heartbeat(&member).await, Err(Code::RebalanceInProgress));
    let forgotten = bench.groups.join(&client(1), "g", input(&member.member_id)).await;
    assert_eq!(forgotten.error, Some(Code::UnknownMemberId));
    let member = bench.idle_member(1).await;
    bench.rejoin(&member).await;
}

#[tokio::test(start_paused = true)]
async fn the_switch_is_one_batch_and_idempotent() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let before = bench.backing.batches().len();
    bench.switch(1, Route::Source, Route::Target, 6).await;
    let batches = bench.backing.batches();
    assert_eq!(batches.len(), before + 1);
    assert_eq!(batches[before].len(), 2, "offset and route");

    assert_eq!(bench.commit("", -1, 20).await, Ok(()));
    let bench = bench.restart().await;
    let again = bench.switch(1, Route::Source, Route::Target, 6).await;
    assert_eq!((again.error, again.state.unwrap().offsets[0].offset), (None, 20));
    assert_eq!(bench.backing.batches().len(), before + 2);
    let stale = bench.link(GroupOp::Sync { offsets: vec![at(6)] }).await;
    assert_eq!(stale.error.unwrap().code, code::ROUTE_CONFLICT);
    assert_eq!(bench.fetch().await, Ok(Some(20)));
}

#[tokio::test(start_paused = true)]
async fn an_offset_that_the_switch_removes_stays_removed_after_a_restart() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    bench.link(GroupOp::Sync { offsets: vec![at(5)] }).await;
    let state = bench.switch(1, Route::Source, Route::Target, -1).await.state.unwrap();
    assert_eq!((state.route, state.offsets), (Some(Route::Target), Vec::new()));
    assert_eq!(bench.fetch().await, Ok(None));
    let bench = bench.restart().await;
    assert_eq!(bench.fetch().await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_switch_back_evicts_the_members_and_returns_the_final_offsets() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    bench.switch(1, Route::Source, Route::Target, 6).await;
    let member = bench.stable_member().await;
    assert_eq!(bench.commit(&member, 1, 30).await, Ok(()));
    let draining =
        GroupOp::Route { attempt: 2, from: Route::Target, to: Route::Draining, offsets: vec![], share: None };
    let state = bench.link(draining).await.state.unwrap();
    assert_eq!((state.offsets[0].offset, state.members.len()), (30, 0));
    assert_eq!(bench.commit(&member, 1, 31).await, Err(Code::UnknownMemberId));
    assert_eq!(bench.groups.heartbeat("g", &member, None, 1).await, Err(Code::UnknownMemberId));
    // It joins again and is held; after a restart the group is held too.
    let join = bench.arrive(1).await;
    let state = bench.link(GroupOp::Describe).await.state.unwrap();
    assert!(state.members.iter().all(|member| member.held) && state.members.len() == 1);
    join.abort();
    let bench = bench.restart().await;
    let state = bench.link(GroupOp::Describe).await.state.unwrap();
    assert_eq!((state.route, state.attempt, state.members.len()), (Some(Route::Draining), 2, 0));
    let back =
        GroupOp::Route { attempt: 2, from: Route::Draining, to: Route::Source, offsets: vec![], share: None };
    assert_eq!(bench.link(back).await.state.unwrap().route, Some(Route::Source));
}

#[tokio::test(start_paused = true)]
async fn a_group_without_its_route_is_an_ordinary_group_with_its_offsets() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    bench.link(GroupOp::Sync { offsets: vec![at(5)] }).await;
    let join = bench.parked_member().await;
    assert_eq!(bench.groups.delete("g").await, Err(Code::NonEmptyGroup));
    bench.link(GroupOp::Forget).await;
    assert_eq!(join.await.unwrap().generation, 2);
    assert_eq!(bench.groups.route("g"), None);
    assert_eq!(bench.restart().await.fetch().await, Ok(Some(5)));
}

#[tokio::test(start_paused = true)]
async fn a_held_client_that_disconnects_is_removed() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let join = bench.parked_member().await;
    join.abort();
    let _ = join.await;
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(bench.link(GroupOp::Describe).await.state.unwrap().members.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn stopping_answers_parked_joins() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let join = bench.parked_member().await;
    bench.groups.close().await;
    assert_eq!(join.await.unwrap().error, Some(Code::CoordinatorNotAvailable));
}

#[tokio::test(start_paused = true)]
async fn offsets_expire_after_the_last_member_has_left_but_never_while_held() {
    let bench = Bench::new().await;
    let retention = Duration::from_millis(bench.groups.inner.config.offsets_retention_ms as u64);
    let member = bench.stable_member().await;
    bench.commit(&member, 1, 7).await.unwrap();
    let expire = || expire::expire_all(&bench.groups.inner);
    let leaving = [LeaveInput { member_id: member, instance_id: None }];
    bench.groups.leave("g", &leaving).await.unwrap()[0].unwrap();
    bench.env.sleep(retention - Duration::from_secs(10)).await;
    expire();
    assert_eq!(bench.fetch().await, Ok(Some(7)));
    bench.link(GroupOp::Declare).await;
    bench.env.sleep(retention).await;
    expire();
    assert_eq!(bench.link(GroupOp::Describe).await.state.unwrap().offsets.len(), 1);
    bench.link(GroupOp::Forget).await;
    expire();
    assert_eq!(bench.fetch().await, Ok(None));
    assert_eq!(bench.groups.list(&[], &[]).unwrap(), [], "a group without members and offsets is deleted");
    assert_eq!(bench.restart().await.groups.list(&[], &[]).unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn the_offsets_of_a_deleted_topic_are_removed() {
    let bench = Bench::new().await;
    bench.commit("", -1, 7).await.unwrap();
    expire::delete_offsets_of(&bench.groups.inner, &HashSet::from(["t".to_owned()]));
    assert_eq!(bench.fetch().await, Ok(None));
    assert_eq!(
        bench.groups.list(&[], &[]).unwrap(),
        [],
        "a group without members and offsets is deleted at once"
    );
    let bench = bench.restart().await;
    assert_eq!((bench.fetch().await, bench.groups.list(&[], &[]).unwrap()), (Ok(None), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_group_with_a_route_or_a_member_outlives_its_topic() {
    let bench = Bench::new().await;
    let gone = HashSet::from(["t".to_owned()]);
    let member = bench.stable_member().await;
    bench.commit(&member, 1, 7).await.unwrap();
    expire::delete_offsets_of(&bench.groups.inner, &gone);
    assert_eq!(bench.groups.list(&[], &[]).unwrap().len(), 1);
    let leaving = [LeaveInput { member_id: member, instance_id: None }];
    bench.groups.leave("g", &leaving).await.unwrap()[0].unwrap();
    bench.commit("", -1, 7).await.unwrap();
    bench.link(GroupOp::Declare).await;
    expire::delete_offsets_of(&bench.groups.inner, &gone);
    assert!(bench.groups.route("g").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_commit_has_a_result_per_offset() {
    let bench = Bench::new().await;
    let position = |topic: &str, metadata: &str| CommittedOffset {
        topic: topic.to_owned(),
        partition: 0,
        offset: 1,
        leader_epoch: -1,
        metadata: metadata.to_owned(),
    };
    let offsets = vec![position("t", ""), position("unknown", ""), position("t", &"x".repeat(4_097))];
    let commit = Commit { generation: -1, retention_ms: -1, offsets, ..Commit::default() };
    let results = bench.groups.commit("g", commit).await;
    let expected = [Ok(()), Err(Code::UnknownTopicOrPartition), Err(Code::OffsetMetadataTooLarge)];
    assert_eq!(results, expected);
}

#[tokio::test(start_paused = true)]
async fn offsets_of_subscribed_topics_can_not_be_deleted() {
    let bench = Bench::new().await;
    let member = bench.stable_member().await;
    bench.commit(&member, 1, 7).await.unwrap();
    let positions = [("t".to_owned(), 0), ("u".to_owned(), 0)];
    let results = bench.groups.delete_offsets("g", &positions).await.unwrap();
    assert_eq!(results, [Err(Code::GroupSubscribedToTopic), Ok(())]);
    assert_eq!(bench.groups.delete_offsets("none", &positions).await, Err(Code::GroupIdNotFound));
    assert_eq!(bench.groups.delete("g").await, Err(Code::NonEmptyGroup));
    let leaving = [LeaveInput { member_id: member, instance_id: None }];
    bench.groups.leave("g", &leaving).await.unwrap()[0].unwrap();
    assert_eq!(bench.groups.delete("g").await, Ok(()));
    assert_eq!(bench.groups.delete("g").await, Err(Code::GroupIdNotFound));
    assert_eq!(bench.fetch().await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn groups_are_listed_by_state_and_type() {
    let bench = Bench::new().await;
    bench.stable_member().await;
    let list = |states: &[&str], types: &[&str]| {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        bench.groups.list(&owned(states), &owned(types)).unwrap().len()
    };
    assert_eq!((list(&[], &[]), list(&["stable"], &["Classic"])), (1, 1));
    assert_eq!((list(&["Empty"], &[]), list(&[], &["consumer"])), (0, 0));
}

/// A member whose cooperative assignor owns these partitions of topic `t`.
fn owning(member_id: &str, owned: &[i32]) -> JoinInput {
    let mut metadata = b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\x01\0\x01t".to_vec();
    metadata.extend((owned.len() as i32).to_be_bytes());
    owned.iter().for_each(|partition| metadata.extend(partition.to_be_bytes()));
    let protocol = Protocol { name: "cooperative-sticky".to_owned(), metadata: metadata.into() };
    JoinInput { protocols: vec![protocol], ..input(member_id) }
}

#[tokio::test(start_paused = true)]
async fn a_group_on_both_sides_gets_only_its_share_here_and_new_partitions_of_it() {
    let bench = Bench::new().await;
    bench.backing.set_topic_partitions(2);
    bench.link(GroupOp::Declare).await;
    let share = |attempt, from, share| {
        bench.link(GroupOp::Route { attempt, from, to: Route::Target, offsets: vec![at(6)], share })
    };
    let state = share(1, Route::Source, Some(3)).await.state.unwrap();
    assert_eq!((state.route, state.share), (Some(Route::Target), Some(3)));
    let first = bench.groups.join(&client(1), "g", owning("", &[])).await;
    let mut owned = Vec::new();
    let generation = async |owned: &[i32]| {
        let joined = bench.groups.join(&client(1), "g", owning(&first.member_id, owned)).await;
        assert_eq!((joined.error, joined.leader.as_str(), joined.members.len()), (None, "", 0));
        let input = SyncInput { generation: joined.generation, ..sync(&first.member_id, Vec::new()) };
        let answer = bench.groups.sync(&client(1), "g", input).await;
        assert_eq!(answer.error, None);
        let assigned = towpath_wire::consumer::read_assignment(&answer.assignment);
        (joined.generation, assigned.into_iter().map(|at| at.partition).collect::<Vec<i32>>())
    };
    for (partitions, expected) in [(2, vec![0, 1]), (9, vec![0, 1, 2])] {
        bench.backing.set_topic_partitions(partitions);
        bench.groups.inner.assign_new_partitions();
        let (number, assigned) = generation(&owned).await;
        assert_eq!(assigned, expected);
        bench.groups.inner.assign_new_partitions();
        assert_eq!(
            bench.groups.heartbeat("g", &first.member_id, None, number).await,
            Ok(()),
            "nothing is new"
        );
        owned = assigned;
    }
    // A consumer without membership would read here what the source's members read.
    let synced = GroupOffset { partition: 3, ..at(8) };
    assert_eq!(bench.link(GroupOp::Sync { offsets: vec![synced] }).await.error, None);
    let state = share(2, Route::Target, None).await.state.unwrap();
    assert_eq!((state.share, state.offsets.len()), (None, 2));
    let joined = bench.groups.join(&client(1), "g", owning(&first.member_id, &owned)).await;
    assert_eq!(joined.leader, first.member_id, "a member assigns all partitions");
}

#[tokio::test(start_paused = true)]
async fn a_consumer_without_membership_waits_for_partitions_that_are_read_at_the_source() {
    let bench = Bench::new().await;
    bench.link(GroupOp::Declare).await;
    let to_target = |attempt, from, share| {
        bench.link(GroupOp::Route { attempt, from, to: Route::Target, offsets: vec![at(6)], share })
    };
    to_target(1, Route::Source, Some(3)).await;
    let bench_groups = bench.groups.clone();
    let fetch = async |partition| {
        let asked = Some(vec![("t".to_owned(), vec![partition])]);
        tokio::time::timeout(Duration::from_secs(1), bench_groups.fetch(&client(9), "g", asked)).await.is_ok()
    };
    assert!(fetch(2).await && !fetch(3).await);
    to_target(2, Route::Target, None).await;
    assert!(fetch(3).await);
}

#[tokio::test(start_paused = true)]
async fn a_commit_right_after_a_restart_waits_until_its_group_is_loaded() {
    let before = Bench::new().await;
    assert_eq!(before.commit("", -1, 5).await, Ok(()));
    before.groups.close().await;
    let bench = Bench::on(before.backing, before.env).await;
    assert_eq!(bench.groups.inner.loaded_partition("g"), Err(Code::CoordinatorLoadInProgress));
    bench.groups.await_loaded("g").await;
    assert_eq!(bench.commit("", -1, 9).await, Ok(()));
}
