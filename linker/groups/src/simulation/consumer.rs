//! Model consumers. Like Kafka's clients, they process, commit, notice a rebalance at their next heartbeat,
//! and rejoin.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition as Assigned;
use kafka_protocol::messages::consumer_protocol_subscription::TopicPartition as Owned;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_wire::consumer::{STREAMS, subscription_user_data};

use super::coordinator::{Answer, Coordinator, text};
use super::network::Network;
use super::{OPAQUE_ASSIGNOR, streams, tell};
use crate::holder::overlooked::may_come_first;
use crate::members::PLACEHOLDER;

/// The default of `heartbeat.interval.ms`.
pub const HEARTBEAT: Duration = Duration::from_secs(3);
const COMMIT: Duration = Duration::from_secs(5);
/// `request.timeout.ms`.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// `max.poll.interval.ms`, and the margin that the Java client adds for a JoinGroup request.
const JOIN_MAX: Duration = Duration::from_secs(305);
/// `retry.backoff.ms`.
const BACKOFF: Duration = Duration::from_millis(100);
/// librdkafka's `rkcg_join_intvl`.
const JOIN_INTERVAL: Duration = Duration::from_secs(1);
pub const ROUND_ROBIN: &str = "roundrobin";
const OPAQUE_DATA: &[u8] = b"{}";
pub const TOPIC: &str = "t";
/// A producer writes one record to each partition in this time.
const RECORD_EVERY_MS: u128 = 50;

/// The shared state of a simulation: the cluster, and the record of deliveries.
pub struct World {
    pub env: Env,
    pub coordinator: Arc<Coordinator>,
    pub network: Arc<Network>,
    pub partitions: i32,
    pub ledger: Mutex<Ledger>,
}

#[derive(Default)]
pub struct Ledger {
    /// How often each record was processed.
    delivered: BTreeMap<i32, Vec<u16>>,
    /// What each consumer owns, with the next offset that it reads.
    owned: BTreeMap<String, BTreeMap<i32, i64>>,
    /// Partitions below this number must not be processed, except by `excused` consumers, which have not
    /// noticed their removal yet.
    pub held_below: i32,
    pub excused: BTreeSet<String>,
    /// How far each partition was read on the other side.
    pub read_elsewhere: BTreeMap<i32, i64>,
    /// Records that each consumer has processed since it committed last.
    uncommitted: BTreeMap<String, u64>,
    /// The uncommitted records of each removed consumer, which are redelivered.
    lost: BTreeMap<String, u64>,
    /// How often the `roundrobin` assignor of kafka-python met a member without topics, on which it fails.
    pub assignor_errors: usize,
    /// Whether a Kafka Streams leader computes its next assignment at once. `None` leaves that to chance.
    pub is_leader_fast: Option<bool>,
    /// Violated invariants.
    pub violations: Vec<String>,
    /// The final end offset, once the producers have stopped.
    ends: Option<i64>,
}

impl World {
    /// The end of each partition.
    pub fn end(&self) -> i64 {
        let now = (self.env.elapsed().as_millis() / RECORD_EVERY_MS) as i64;
        self.ledger.lock().ends.unwrap_or(now)
    }

    /// Stops the producers.
    pub fn close(&self) {
        let end = self.end();
        self.ledger.lock().ends = Some(end);
    }

    /// Records that consumer `who` has processed a range of offsets.
    pub fn deliver(&self, who: &str, partition: i32, from: i64, to: i64) {
        let mut ledger = self.ledger.lock();
        if from < to && partition < ledger.held_below && !ledger.excused.contains(who) {
            let problem = format!("{who} reads {partition} from {from} at {:?}", self.env.elapsed());
            ledger.violations.push(problem);
        }
        *ledger.uncommitted.entry(who.to_owned()).or_default() += (to - from) as u64;
        let counts = ledger.delivered.entry(partition).or_default();
        counts.resize(counts.len().max(to as usize), 0);
        counts[from as usize..to as usize].iter_mut().for_each(|count| *count += 1);
    }

    /// Allows every current owner of a partition to continue until it notices its removal.
    pub fn excuse_owners(&self) {
        let mut ledger = self.ledger.lock();
        let owners = ledger.owned.iter().filter(|(_, owned)| !owned.is_empty()).map(|(name, _)| name.clone());
        let owners: Vec<String> = owners.collect();
        ledger.excused.extend(owners);
    }

    /// How many partitions have an owner.
    pub fn owned(&self) -> i32 {
        self.ledger.lock().owned.values().map(BTreeMap::len).sum::<usize>() as i32
    }

    /// How many records of the selected consumers may have been redelivered.
    pub fn lost(&self, of: impl Fn(&str) -> bool) -> u64 {
        self.ledger.lock().lost.iter().filter(|(who, _)| of(who)).map(|(_, lost)| lost).sum()
    }

    /// Records that no consumer has processed, and deliveries beyond the first of each.
    pub fn missing_and_repeated(&self) -> (u64, u64) {
        let end = self.end() as usize;
        let ledger = self.ledger.lock();
        let (mut missing, mut repeated) = (0, 0);
        for partition in 0..self.partitions {
            let counts = ledger.delivered.get(&partition).map(Vec::as_slice).unwrap_or_default();
            missing += end.saturating_sub(counts.len()) as u64;
            missing += counts.iter().filter(|count| **count == 0).count() as u64;
            repeated += counts.iter().map(|count| u64::from(count.saturating_sub(1))).sum::<u64>();
        }
        (missing, repeated)
    }

    /// Records that consumer `who` has lost its membership, so its uncommitted records are redelivered.
    pub fn lose(&self, who: &str) {
        let mut ledger = self.ledger.lock();
        ledger.owned.remove(who);
        *ledger.lost.entry(who.to_owned()).or_default() += ledger.uncommitted.remove(who).unwrap_or_default();
        ledger.excused.remove(who);
    }
}

/// The client library whose behavior a consumer imitates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Make {
    Java,
    /// Waits a second after a join that got it no assignment, and between two joins without a revocation.
    Librdkafka,
    /// Keeps its fetch position in a partition that it is assigned twice in a row.
    KafkaPython,
}

pub struct Consumer {
    pub world: Arc<World>,
    pub name: String,
    pub cooperative: bool,
    pub assignor: &'static str,
    pub make: Make,
    pub heartbeat: Duration,
    /// The longest time between two polls.
    pub poll_max_ms: u64,
    /// When the consumer commits and leaves the group.
    pub leaves_at: Option<Duration>,
    /// It rejoins directly after its first assignment from this time on, as a leader does when its metadata
    /// has changed.
    pub rejoins_at: Option<Duration>,
    /// As the leader, the consumer assigns partitions to this many member IDs with an empty subscription.
    /// With 0, it does so for the IDs that Java's hash map lists first.
    pub overlooks: usize,
    /// After its removal it claims the partitions that it has lost, until its next assignment, as
    /// kafka-python 3.0 does.
    pub claims_lost: bool,
    /// Its cooperative subscription has the user data of a current Java client. Without it, the holder
    /// removes the leader while it consumes.
    pub sends_generation: bool,
    lost: Vec<i32>,
    overlooked: BTreeSet<StrBytes>,
    id: String,
    generation: i32,
    /// Its positions when it revoked last, until its next assignment.
    revoked: BTreeMap<i32, i64>,
}

impl Consumer {
    pub fn new(world: &Arc<World>, name: String, cooperative: bool) -> Consumer {
        let (id, generation) = (String::new(), -1);
        Consumer {
            world: world.clone(),
            name,
            cooperative,
            assignor: if cooperative { "cooperative-sticky" } else { "range" },
            make: Make::Java,
            heartbeat: HEARTBEAT,
            revoked: BTreeMap::new(),
            poll_max_ms: 500,
            leaves_at: None,
            rejoins_at: None,
            overlooks: 0,
            claims_lost: false,
            sends_generation: false,
            lost: Vec::new(),
            overlooked: BTreeSet::new(),
            id,
            generation,
        }
    }

    pub async fn run(mut self) {
        loop {
            let (asks_for_id, owned) = (self.id.is_empty(), self.owned());
            if self.join().await {
                let now = self.env().elapsed();
                if self.rejoins_at.take_if(|at| *at <= now).is_some() {
                    self.own(BTreeMap::new());
                } else if self.work().await {
                    return;
                }
            } else if self.make == Make::Librdkafka && !asks_for_id && !self.has_given_up(&owned) {
                self.env().sleep(JOIN_INTERVAL).await;
            } else if self.make == Make::KafkaPython && self.id.is_empty() {
                self.env().sleep(BACKOFF).await;
            }
        }
    }

    /// Whether the consumer has revoked one of the `owned` partitions without losing its membership.
    fn has_given_up(&self, owned: &BTreeMap<i32, i64>) -> bool {
        !self.id.is_empty() && owned.keys().any(|partition| !self.owned().contains_key(partition))
    }

    fn opaque_data(&self) -> Option<Bytes> {
        (self.assignor == OPAQUE_ASSIGNOR).then(|| Bytes::from_static(OPAQUE_DATA))
    }

    fn env(&self) -> Env {
        self.world.env.clone()
    }

    fn owned(&self) -> BTreeMap<i32, i64> {
        self.world.ledger.lock().owned.get(&self.name).cloned().unwrap_or_default()
    }

    fn own(&self, owned: BTreeMap<i32, i64>) {
        self.world.ledger.lock().owned.insert(self.name.clone(), owned);
    }

    /// Processes all available records, and then sleeps until the next poll.
    async fn process(&self) {
        let mut owned = self.owned();
        for (partition, next) in &mut owned {
            let end = self.world.end().max(*next);
            self.world.deliver(&self.name, *partition, *next, end);
            *next = end;
        }
        self.own(owned);
        let env = self.env();
        env.sleep(Duration::from_millis(1 + env.random_u64() % self.poll_max_ms)).await;
    }

    /// Waits for a response. A cooperative member continues to consume meanwhile.
    async fn wait<T>(&self, mut answered: Answer<T>) -> Option<T> {
        loop {
            tokio::select! {
                biased;
                answer = &mut answered => return answer.ok(),
                () = self.process(), if self.cooperative => {}
            }
        }
    }

    fn lose_place(&mut self) {
        if self.claims_lost {
            self.lost.extend(self.owned().into_keys());
        }
        self.world.lose(&self.name);
        (self.id, self.generation) = (String::new(), -1);
    }

    /// Returns whether the consumer has an assignment, and nothing to revoke.
    async fn join(&mut self) -> bool {
        let owned = self.owned().into_keys().chain(self.lost.iter().copied()).collect();
        let generation = (self.cooperative && self.sends_generation)
            .then(|| Bytes::copy_from_slice(&self.generation.to_be_bytes()));
        let metadata = subscription(
            (self.cooperative || self.make != Make::KafkaPython).then_some(owned),
            (self.assignor == STREAMS)
                .then(|| streams::user_data(&self.env()))
                .or(generation)
                .or(self.opaque_data()),
        );
        let protocol =
            JoinGroupRequestProtocol::default().with_name(text(self.assignor)).with_metadata(metadata);
        let request = JoinGroupRequest::default()
            .with_member_id(text(&self.id))
            .with_session_timeout_ms(45_000)
            .with_rebalance_timeout_ms(300_000)
            .with_protocol_type(StrBytes::from_static_str("consumer"))
            .with_protocols(vec![protocol]);
        self.world.network.travel().await;
        let answer = timeout(JOIN_MAX, self.wait(self.world.coordinator.join(&request, &self.name)))
            .await
            .ok()
            .flatten();
        self.world.network.travel().await;
        let Some(answer) = answer else {
            self.env().sleep(BACKOFF).await;
            return false;
        };
        match ResponseError::try_from_code(answer.error_code) {
            None => {}
            Some(ResponseError::MemberIdRequired) => {
                self.id = answer.member_id.to_string();
                return false;
            }
            Some(ResponseError::UnknownMemberId) => {
                self.lose_place();
                return false;
            }
            Some(code) => {
                let problem = format!("{}: JoinGroup: {code:?}", self.name);
                self.world.ledger.lock().violations.push(problem);
                self.env().sleep(BACKOFF).await;
                return false;
            }
        }
        (self.id, self.generation) = (answer.member_id.to_string(), answer.generation_id);
        self.sync(answer).await
    }

    async fn sync(&mut self, joined: JoinGroupResponse) -> bool {
        let assignments = match joined.leader == joined.member_id {
            true if self.assignor == STREAMS => {
                streams::prepare_assignment(&self.world, &joined.members).await;
                self.assign(&joined.members)
            }
            true => self.assign(&joined.members),
            false => Vec::new(),
        };
        let request = SyncGroupRequest::default()
            .with_generation_id(self.generation)
            .with_member_id(text(&self.id))
            .with_assignments(assignments);
        self.world.network.travel().await;
        let answered = async {
            let answer = self.wait(self.world.coordinator.sync(&request)).await;
            // A request that the holder's has replaced gets no response.
            if answer.is_none() && self.assignor == STREAMS {
                std::future::pending::<()>().await;
            }
            answer
        };
        let Ok(Some(answer)) = timeout(ANSWER_MAX, answered).await else {
            self.env().sleep(BACKOFF).await;
            return false;
        };
        self.world.network.travel().await;
        match ResponseError::try_from_code(answer.error_code) {
            // The Java client throws on each poll.
            None if answer.assignment.is_empty() => {
                let problem = format!("{}: the assignment does not name it", self.name);
                self.world.ledger.lock().violations.push(problem);
                false
            }
            None if [STREAMS, OPAQUE_ASSIGNOR].contains(&self.assignor)
                && answer.assignment == towpath_wire::consumer::NO_PARTITIONS =>
            {
                self.world
                    .ledger
                    .lock()
                    .violations
                    .push(format!("{}: the assignment has no user data", self.name));
                false
            }
            None => self.take(&partitions(answer.assignment)).await,
            Some(ResponseError::RebalanceInProgress) => false,
            Some(_) => {
                self.lose_place();
                false
            }
        }
    }

    async fn take(&mut self, given: &BTreeSet<i32>) -> bool {
        self.lost.clear();
        let before = self.owned();
        let gives_up = before.keys().any(|partition| !given.contains(partition));
        if gives_up && !self.commit().await {
            return false;
        }
        tell(&self.env(), || format!("{} has {given:?}", self.name));
        let mut revoked = std::mem::take(&mut self.revoked);
        // Only stale positions that would repeat records consumed on the other cluster are modelled.
        // kafka-python also repeats what another member consumed in a generation that it missed;
        // `docs/internals/group-protocol.md` lists that limit.
        revoked
            .retain(|partition, next| Some(&*next) < self.world.ledger.lock().read_elsewhere.get(partition));
        let next = |partition: &i32| {
            let kept = before.get(partition).or(revoked.get(partition)).copied();
            (*partition, kept.unwrap_or_else(|| self.world.coordinator.committed(*partition)))
        };
        self.own(given.iter().map(next).collect());
        !gives_up
    }

    /// Computes the assignments as the leader.
    fn assign(&mut self, members: &[JoinGroupResponseMember]) -> Vec<SyncGroupRequestAssignment> {
        if self.make == Make::KafkaPython
            && self.assignor == ROUND_ROBIN
            && members.iter().any(|member| claimed(member.metadata.clone()).is_none())
        {
            self.world.ledger.lock().assignor_errors += 1;
        }
        let is_foreign =
            |member: &JoinGroupResponseMember| subscription_user_data(&member.metadata) != self.opaque_data();
        if self.assignor == OPAQUE_ASSIGNOR && members.iter().any(is_foreign) {
            self.world.ledger.lock().violations.push(format!("{}: cannot decode a subscription", self.name));
        }
        let mut claims = |member: &JoinGroupResponseMember| {
            claimed(member.metadata.clone()).or_else(|| {
                let ids = members.iter().map(|other| other.member_id.as_str());
                let others: Vec<&str> = ids.filter(|id| *id != member.member_id.as_str()).collect();
                let is_first = self.cooperative && may_come_first(&member.member_id, &others);
                if (self.overlooks == 0 && is_first) || self.overlooked.len() < self.overlooks {
                    self.overlooked.insert(member.member_id.clone());
                }
                self.overlooked.contains(&member.member_id).then(BTreeSet::new)
            })
        };
        let mut subscribed: Vec<(&JoinGroupResponseMember, BTreeSet<i32>)> =
            members.iter().filter_map(|member| Some((member, claims(member)?))).collect();
        // The holder gets the same partitions under each of its IDs, as with a sticky assignor.
        subscribed.sort_by_key(|(member, _)| !self.overlooked.contains(&member.member_id));
        // Real member IDs begin with the client ID, and assignors sort them.
        subscribed.sort_by_key(|(member, _)| !member.member_id.ends_with(PLACEHOLDER));
        let given = subscribed.iter().enumerate().map(|(index, (member, _))| {
            let own = (0..self.world.partitions).filter(|partition| {
                let others = subscribed.iter().enumerate().filter(|(other, _)| *other != index);
                let is_owned = others.into_iter().any(|(_, (_, claimed))| claimed.contains(partition));
                *partition as usize % subscribed.len() == index && !is_owned
            });
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(assignment(own.collect(), self.opaque_data()))
        });
        given.collect()
    }

    /// Consumes until the consumer must rejoin. Returns `true` if it has left the group instead.
    async fn work(&mut self) -> bool {
        let env = self.env();
        let may_join_at = env.elapsed() + JOIN_INTERVAL;
        let (mut beats_at, mut commits_at) = (env.elapsed() + self.heartbeat, env.elapsed() + COMMIT);
        loop {
            self.process().await;
            if self.leaves_at.is_some_and(|at| env.elapsed() >= at) {
                self.commit().await;
                let leaving = MemberIdentity::default().with_member_id(text(&self.id));
                self.world.coordinator.leave(&leaving);
                self.world.lose(&self.name);
                return true;
            }
            if env.elapsed() >= commits_at {
                if !self.commit().await {
                    return false;
                }
                commits_at = env.elapsed() + COMMIT;
            }
            if env.elapsed() < beats_at {
                continue;
            }
            beats_at = env.elapsed() + self.heartbeat;
            let request = HeartbeatRequest::default()
                .with_member_id(text(&self.id))
                .with_generation_id(self.generation);
            match self.world.coordinator.heartbeat(&request) {
                None => {}
                Some(ResponseError::RebalanceInProgress) => {
                    while self.make == Make::Librdkafka && self.cooperative && env.elapsed() < may_join_at {
                        self.process().await;
                    }
                    if self.commit().await && !self.cooperative {
                        if self.make == Make::KafkaPython {
                            self.revoked = self.owned();
                        }
                        self.own(BTreeMap::new());
                    }
                    return false;
                }
                Some(_) => {
                    self.lose_place();
                    return false;
                }
            }
        }
    }

    /// Returns `false` if the consumer has lost its membership.
    async fn commit(&mut self) -> bool {
        loop {
            self.world.network.travel().await;
            let offsets: Vec<(i32, i64)> = self.owned().into_iter().collect();
            match self.world.coordinator.commit((&self.id, None, self.generation), &offsets) {
                None => {
                    self.world.ledger.lock().uncommitted.remove(&self.name);
                    return true;
                }
                // The group is between two generations, so the client retries.
                Some(ResponseError::RebalanceInProgress) => self.env().sleep(BACKOFF).await,
                Some(_) => {
                    self.lose_place();
                    return false;
                }
            }
        }
    }
}

/// `None`: version 0, which has no owned partitions.
fn subscription(owned: Option<Vec<i32>>, user_data: Option<Bytes>) -> Bytes {
    let subscription =
        ConsumerProtocolSubscription::default().with_topics(vec![text(TOPIC)]).with_user_data(user_data);
    let Some(owned) = owned else { return versioned(0, &subscription) };
    let owned = Owned::default().with_topic(topic()).with_partitions(owned);
    versioned(1, &subscription.with_owned_partitions(vec![owned]))
}

fn assignment(partitions: Vec<i32>, user_data: Option<Bytes>) -> Bytes {
    let assigned = Assigned::default().with_topic(topic()).with_partitions(partitions);
    versioned(
        0,
        &ConsumerProtocolAssignment::default()
            .with_assigned_partitions(vec![assigned])
            .with_user_data(user_data),
    )
}

fn versioned(version: i16, message: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    message.encode(&mut bytes, version).unwrap();
    bytes.freeze()
}

fn topic() -> TopicName {
    TopicName(text(TOPIC))
}

/// The partitions that a member owned when it joined. `None`: the member subscribes to no topic.
fn claimed(mut metadata: Bytes) -> Option<BTreeSet<i32>> {
    let version = metadata.try_get_i16().ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut metadata, version).ok()?;
    let owned = subscription.owned_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
    (!subscription.topics.is_empty()).then_some(owned)
}

fn partitions(mut assignment: Bytes) -> BTreeSet<i32> {
    let version = assignment.get_i16();
    let assignment = ConsumerProtocolAssignment::decode(&mut assignment, version).unwrap();
    assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect()
}
