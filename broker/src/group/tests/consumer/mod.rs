//! Groups that use the consumer protocol (KIP-848).

mod migration;
mod model;
mod protocol;
mod routes;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use kafka_protocol::ResponseError as Code;
use prometheus::Registry;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_wire::client::TopicPartition;
use towpath_wire::consumer::{read_assignment, write_assignment};
use towpath_wire::private::{GroupOp, LinkGroupRequest, LinkGroupState, Route};
use uuid::Uuid;

use super::memory_backing::MemoryBacking;
use crate::client::ClientContext;
use crate::config::GroupConfig;
use crate::group::classic::{JoinInput, JoinResult, Protocol, SyncInput};
use crate::group::consumer::{HeartbeatInput, HeartbeatResult, Viewer};
use crate::group::records::PartitionSet;
use crate::group::{Commit, CommittedOffset, Groups};

/// The id of topic `t`.
const T: Uuid = Uuid::from_u128(1);

/// A coordinator whose topics have six partitions. All requests are for group `g`.
struct Bench {
    env: Env,
    backing: MemoryBacking,
    groups: Groups,
}

/// A consumer that follows the protocol as the Java client does.
#[derive(Clone, Debug, Default)]
struct Consumer {
    id: String,
    instance_id: Option<String>,
    epoch: i32,
    owned: PartitionSet,
    interval_ms: u64,
}

/// A consumer of the classic protocol.
#[derive(Clone, Debug, Default)]
struct Classic {
    id: String,
    is_cooperative: bool,
    generation: i32,
    owned: Vec<TopicPartition>,
}

impl Bench {
    fn new() -> Bench {
        Bench::with(GroupConfig::default())
    }

    fn with(config: GroupConfig) -> Bench {
        let backing = MemoryBacking::new();
        backing.set_topic_partitions(6);
        let config = GroupConfig { offsets_partitions: 1, initial_rebalance_delay_ms: 0, ..config };
        Bench::on(backing, Env::seeded(1, 1_000_000), config)
    }

    fn on(backing: MemoryBacking, env: Env, config: GroupConfig) -> Bench {
        let log = Box::new(backing.clone());
        let groups = Groups::with_backing(log, config, env.clone(), &Registry::new()).unwrap();
        Bench { env, backing, groups }
    }

    async fn restart(self) -> Bench {
        self.groups.close().await;
        let bench = Bench::on(self.backing, self.env, self.groups.inner.config.clone());
        while bench.groups.inner.loaded_partition("g").is_err() {
            tokio::task::yield_now().await;
        }
        bench
    }

    async fn send(&self, input: HeartbeatInput) -> Result<HeartbeatResult, Code> {
        let answer = self.groups.consumer_heartbeat("g", input, &|_, topic| topic != "secret").await;
        answer.map_err(|rejection| rejection.error)
    }

    /// One heartbeat. The consumer applies the response at once, and acknowledges it in its next heartbeat.
    async fn beat(&self, consumer: &mut Consumer) -> Result<(), Code> {
        let answer = self.send(consumer.request()).await;
        consumer.apply(answer)
    }

    async fn join(&self, id: &str) -> Consumer {
        let mut consumer = Consumer::new(id);
        self.beat(&mut consumer).await.unwrap();
        consumer
    }

    /// Three rounds suffice: one to revoke, one to acknowledge, and one to assign.
    async fn settle<const N: usize>(&self, mut consumers: [&mut Consumer; N]) {
        for _ in 0..3 {
            for consumer in &mut consumers {
                self.beat(consumer).await.unwrap();
            }
        }
    }

    /// Two consumers with three partitions each.
    async fn pair(&self) -> (Consumer, Consumer) {
        let (mut a, mut b) = (self.join("a").await, self.join("b").await);
        self.settle([&mut a, &mut b]).await;
        assert_eq!((a.owned.len(), b.owned.len(), self.state()), (3, 3, ("consumer", "Stable")));
        (a, b)
    }

    /// The group's type and state.
    fn state(&self) -> (&'static str, &'static str) {
        let listed = self.groups.list(&[], &[]).unwrap().remove(0);
        (listed.group_type, listed.state)
    }

    async fn commit(&self, member_id: &str, generation: i32) -> Result<(), Code> {
        self.groups.commit("g", commit(member_id, generation)).await.remove(0)
    }

    async fn link(&self, op: GroupOp) -> LinkGroupState {
        let response =
            self.groups.link_group(LinkGroupRequest { link: "l".into(), group: "g".into(), op }).await;
        assert_eq!(response.error, None);
        response.state.unwrap()
    }

    async fn route(&self, attempt: u64, from: Route, to: Route, share: Option<i32>) -> LinkGroupState {
        self.link(GroupOp::Route { attempt, from, to, offsets: Vec::new(), share }).await
    }

    /// Begins a JoinGroup request.
    fn begin_join(&self, member: &Classic) -> tokio::task::JoinHandle<JoinResult> {
        let (groups, input) = (self.groups.clone(), member.request());
        tokio::spawn(async move { groups.join(&client(), "g", input).await })
    }

    /// JoinGroup and SyncGroup. A leader assigns all partitions to itself.
    async fn rebalance(&self, member: &mut Classic) -> Result<(), Code> {
        let joined = self.begin_join(member).await.unwrap();
        self.sync(member, joined).await
    }

    async fn sync(&self, member: &mut Classic, joined: JoinResult) -> Result<(), Code> {
        joined.error.map_or(Ok(()), Err)?;
        (member.id, member.generation) = (joined.member_id, joined.generation);
        let all: Vec<_> = (0..6).map(|index| TopicPartition::new("t", index)).collect();
        let input = SyncInput {
            member_id: member.id.clone(),
            instance_id: None,
            generation: member.generation,
            protocol_type: joined.protocol_type,
            protocol: joined.protocol,
            assignments: vec![(member.id.clone(), write_assignment(&all))],
        };
        let synced = self.groups.sync(&client(), "g", input).await;
        synced.error.map_or(Ok(()), Err)?;
        member.owned = read_assignment(&synced.assignment);
        Ok(())
    }

    async fn classic_beat(&self, member: &Classic) -> Result<(), Code> {
        self.groups.heartbeat("g", &member.id, None, member.generation).await
    }
}

impl Consumer {
    fn new(id: &str) -> Consumer {
        Consumer { id: id.to_owned(), ..Consumer::default() }
    }

    fn request(&self) -> HeartbeatInput {
        let joins = self.epoch == 0;
        HeartbeatInput {
            version: 1,
            member_id: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: joins.then_some(20_000),
            topic_names: joins.then(|| names(&["t"])),
            owned: Some(self.owned.clone()),
            viewer: Some(Viewer { principal: client().principal, peer: client().peer }),
            ..HeartbeatInput::default()
        }
    }

    fn apply(&mut self, answer: Result<HeartbeatResult, Code>) -> Result<(), Code> {
        if matches!(answer, Err(Code::UnknownMemberId | Code::FencedMemberEpoch)) {
            (self.epoch, self.owned) = (0, PartitionSet::new());
        }
        let answer = answer?;
        (self.epoch, self.interval_ms) = (answer.epoch, answer.interval_ms);
        if let Some(assignment) = answer.assignment {
            self.owned = assignment;
        }
        Ok(())
    }

    fn indexes(&self) -> Vec<i32> {
        self.owned.iter().map(|(_, index)| *index).collect()
    }
}

impl Classic {
    /// Version 3 needs no second request for the member id.
    fn request(&self) -> JoinInput {
        let mut metadata = BytesMut::from(&b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff"[..]);
        // The owned partitions have the layout of an assignment without its version and user data.
        let owned = write_assignment(if self.is_cooperative { &self.owned } else { &[] });
        metadata.put_slice(&owned[2..owned.len() - 4]);
        let name = if self.is_cooperative { "cooperative-sticky" } else { "range" };
        JoinInput {
            version: 3,
            member_id: self.id.clone(),
            instance_id: None,
            client_id: "classic".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            connection_id: 1,
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![Protocol { name: name.to_owned(), metadata: metadata.freeze() }],
            new_member_id: String::new(),
        }
    }
}

fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn client() -> ClientContext {
    ClientContext::new(1, "127.0.0.1:5".parse().unwrap(), CancellationToken::new())
}

fn commit(member_id: &str, generation: i32) -> Commit {
    let offset = CommittedOffset {
        topic: "t".into(),
        partition: 0,
        offset: 7,
        leader_epoch: -1,
        metadata: String::new(),
    };
    let member_id = member_id.to_owned();
    Commit { version: 9, member_id, generation, retention_ms: -1, offsets: vec![offset], ..Commit::default() }
}

/// Advances the paused clock.
async fn pass(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}
