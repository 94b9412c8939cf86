//! A model of Apache Kafka's coordinator for one classic group (`GroupCoordinator.scala`, 2.8 to 3.9).
//!
//! It includes the quirks that affect a holder. A SyncGroup request replaces a waiting one with the same
//! member ID, which never gets a response. The leader's assignment takes effect only once it is written. A
//! member that is removed while it waits for its assignment gets no response. A restarted coordinator loads
//! the last written state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use towpath_env::Env;

use super::tell;

/// `group.initial.rebalance.delay.ms`.
const INITIAL_DELAY: Duration = Duration::from_secs(3);
/// How often session expiry is checked.
const TICK: Duration = Duration::from_millis(250);
/// How long it takes to write a group to its topic, at most.
const WRITE_MAX_US: u64 = 5_000;

pub type Answer<T> = oneshot::Receiver<T>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Empty,
    Preparing,
    Completing,
    Stable,
}

struct Member {
    instance: Option<String>,
    client: String,
    protocols: Vec<(String, Bytes)>,
    assignment: Bytes,
    session: Duration,
    rebalance: Duration,
    /// When its session ends, unless it waits for a response.
    until: Duration,
    join: Option<oneshot::Sender<JoinGroupResponse>>,
    sync: Option<oneshot::Sender<SyncGroupResponse>>,
}

struct Group {
    phase: Phase,
    /// The last generation whose assignment was appended. The log is ordered, so a second one loses.
    assigned_generation: Option<i32>,
    generation: i32,
    protocol: String,
    leader: Option<String>,
    /// Ids begin with a random number, which orders them as Kafka's hash map does. The first leads when the
    /// leader is gone.
    members: BTreeMap<String, Member>,
    /// Member IDs that clients have received but not yet joined with (KIP-394), and when each expires.
    pending: BTreeMap<String, Duration>,
    /// The earliest time at which the rebalance completes.
    not_before: Duration,
    /// When the rebalance completes without the missing members.
    gives_up: Duration,
    offsets: BTreeMap<i32, i64>,
}

/// The group's metadata in `__consumer_offsets`.
#[derive(Clone, Default)]
struct Written {
    generation: i32,
    protocol: String,
    leader: Option<String>,
    members: Vec<(String, Remembered)>,
}

#[derive(Clone)]
struct Remembered {
    instance: Option<String>,
    client: String,
    protocols: Vec<(String, Bytes)>,
    assignment: Bytes,
    session: Duration,
    rebalance: Duration,
}

pub struct Coordinator {
    env: Env,
    group: Mutex<Group>,
    written: Mutex<Written>,
    /// Whether `group.max.size` is reached. Only new static members are rejected, because the error is fatal
    /// for a consumer.
    pub is_full: Mutex<bool>,
    /// Whether it behaves as Kafka 0.11: sessions of at most five minutes, no pending members, and no
    /// response to a removed member.
    pub is_old: Mutex<bool>,
    /// Added to the time that the write of an assignment takes.
    pub write_delay: Mutex<Duration>,
    /// The JoinGroup requests of consumers that an old coordinator has removed.
    pub unanswered: Mutex<Vec<oneshot::Sender<JoinGroupResponse>>>,
}

impl Coordinator {
    pub fn start(env: &Env) -> Arc<Coordinator> {
        let coordinator = Arc::new(Coordinator {
            env: env.clone(),
            group: Mutex::new(Group::loaded(env, Written::default(), BTreeMap::new())),
            written: Mutex::default(),
            is_full: Mutex::default(),
            is_old: Mutex::default(),
            write_delay: Mutex::default(),
            unanswered: Mutex::default(),
        });
        let ticking = Arc::downgrade(&coordinator);
        tokio::spawn(async move {
            while let Some(coordinator) = ticking.upgrade() {
                coordinator.tick();
                let env = coordinator.env.clone();
                drop(coordinator);
                env.sleep(TICK).await;
            }
        });
        coordinator
    }

    /// Reloads the group. Clients that wait for a response lose their connection.
    pub fn restart(&self) {
        let mut group = self.group.lock();
        let offsets = std::mem::take(&mut group.offsets);
        *group = Group::loaded(&self.env, self.written.lock().clone(), offsets);
    }

    pub fn committed(&self, partition: i32) -> i64 {
        self.group.lock().offsets.get(&partition).copied().unwrap_or(0)
    }

    /// As of version 4 and later: a client without an instance id is given a member id first.
    pub fn join(self: &Arc<Self>, request: &JoinGroupRequest, client: &str) -> Answer<JoinGroupResponse> {
        use ResponseError as E;
        let (answer, answered) = oneshot::channel();
        let mut group = self.group.lock();
        let id = request.member_id.to_string();
        let instance = request.group_instance_id.as_ref().map(ToString::to_string);
        let refused = |code: E, id: &str| refused_join(code, id);
        tell(&self.env, || format!("{client} joins as {id:?} {instance:?} in {:?}", group.phase));
        let is_old = *self.is_old.lock();
        if is_old && request.session_timeout_ms > 300_000 {
            let _ = answer.send(refused(E::InvalidSessionTimeout, &id));
            return answered;
        }
        if !group.has_protocol_in_common(request) {
            let _ = answer.send(refused(E::InconsistentGroupProtocol, &id));
            return answered;
        }
        if id.is_empty() {
            let new_id = format!("{:016x}-{client}", self.env.random_u64());
            let old = instance.as_ref().and_then(|instance| group.id_of(instance));
            match (old, &instance) {
                (Some(old), _) => self.replace(&mut group, &old, &new_id, request, answer),
                (None, Some(_)) if *self.is_full.lock() => {
                    drop(answer.send(refused(E::GroupMaxSizeReached, "")))
                }
                (None, Some(_)) => self.add(&mut group, &new_id, request, client, answer),
                // Towpath's dynamic members use version 3.
                (None, None) if is_old || client.contains("towpath-") => {
                    self.add(&mut group, &new_id, request, client, answer)
                }
                (None, None) => {
                    let session = Duration::from_millis(request.session_timeout_ms as u64);
                    group.pending.insert(new_id.clone(), self.env.elapsed() + session);
                    let _ = answer.send(refused(E::MemberIdRequired, &new_id));
                }
            }
        } else if group.pending.remove(&id).is_some() {
            self.add(&mut group, &id, request, client, answer);
        } else if let Err(code) = group.validate(&id, instance.as_deref()) {
            let _ = answer.send(refused(code, &id));
        } else {
            let same = group.members[&id].protocols == protocols_of(request);
            let leads = group.leader.as_ref() == Some(&id);
            match group.phase {
                Phase::Completing if same => drop(answer.send(group.joined(&id))),
                Phase::Stable if same && !leads => drop(answer.send(group.joined(&id))),
                _ => {
                    group.update(&id, request, answer);
                    self.prepare(&mut group);
                }
            }
        }
        self.try_complete(&mut group);
        answered
    }

    fn add(
        &self,
        group: &mut Group,
        id: &str,
        request: &JoinGroupRequest,
        client: &str,
        answer: oneshot::Sender<JoinGroupResponse>,
    ) {
        let member = Member {
            instance: request.group_instance_id.as_ref().map(ToString::to_string),
            client: client.to_owned(),
            protocols: Vec::new(),
            assignment: Bytes::new(),
            session: Duration::ZERO,
            rebalance: Duration::ZERO,
            until: self.env.elapsed(),
            join: None,
            sync: None,
        };
        group.members.insert(id.to_owned(), member);
        group.leader.get_or_insert_with(|| id.to_owned());
        group.update(id, request, answer);
        self.prepare(group);
    }

    /// Handles a known static member that joins without its member ID.
    fn replace(
        self: &Arc<Self>,
        group: &mut Group,
        old: &str,
        id: &str,
        request: &JoinGroupRequest,
        answer: oneshot::Sender<JoinGroupResponse>,
    ) {
        let Some(mut member) = group.members.remove(old) else { return };
        if let Some(waits) = member.join.take() {
            let _ = waits.send(refused_join(ResponseError::FencedInstanceId, old));
        }
        if let Some(waits) = member.sync.take() {
            let _ = waits.send(refused_sync(ResponseError::FencedInstanceId));
        }
        member.until = self.env.elapsed() + member.session;
        group.members.insert(id.to_owned(), member);
        let leader = group.leader.clone();
        if leader.as_deref() == Some(old) {
            group.leader = Some(id.to_owned());
        }
        group.update(id, request, answer);
        match group.phase {
            Phase::Stable if group.vote() == group.protocol => {
                let answer = group.members.get_mut(id).and_then(|member| member.join.take());
                // The response names the old leader's ID, so that the new member computes no assignment.
                let joined =
                    group.joined(id).with_leader(text(&leader.unwrap_or_default())).with_members(Vec::new());
                *self.written.lock() = group.to_write();
                if let Some(answer) = answer {
                    let _ = answer.send(joined);
                }
            }
            Phase::Stable | Phase::Completing => self.prepare(group),
            Phase::Preparing | Phase::Empty => {}
        }
    }

    fn prepare(&self, group: &mut Group) {
        if group.phase == Phase::Preparing {
            return;
        }
        if group.phase == Phase::Completing {
            for member in group.members.values_mut() {
                member.assignment = Bytes::new();
                if let Some(waits) = member.sync.take() {
                    let _ = waits.send(refused_sync(ResponseError::RebalanceInProgress));
                }
            }
        }
        let now = self.env.elapsed();
        group.not_before = if group.phase == Phase::Empty { now + INITIAL_DELAY } else { now };
        group.gives_up =
            now + group.members.values().map(|member| member.rebalance).max().unwrap_or_default();
        group.phase = Phase::Preparing;
        self.try_complete(group);
    }

    fn try_complete(&self, group: &mut Group) {
        let all = group.pending.is_empty() && group.members.values().all(|member| member.join.is_some());
        if group.phase == Phase::Preparing && all && self.env.elapsed() >= group.not_before {
            self.complete(group);
        }
    }

    fn complete(&self, group: &mut Group) {
        group.members.retain(|_, member| member.join.is_some() || member.instance.is_some());
        let joined: Vec<&String> =
            group.members.iter().filter(|(_, member)| member.join.is_some()).map(|(id, _)| id).collect();
        if joined.is_empty() && !group.members.is_empty() {
            group.gives_up = self.env.elapsed() + Duration::from_secs(60);
            return;
        }
        if !group.leader.as_ref().is_some_and(|leader| joined.contains(&leader)) {
            group.leader = joined.first().map(|id| (*id).clone());
        }
        group.generation += 1;
        if group.members.is_empty() {
            group.phase = Phase::Empty;
            group.protocol.clear();
            *self.written.lock() = group.to_write();
            return;
        }
        group.protocol = group.vote();
        group.phase = Phase::Completing;
        tell(&self.env, || format!("generation {} begins, led by {:?}", group.generation, group.leader));
        let now = self.env.elapsed();
        let ids: Vec<String> = group.members.keys().cloned().collect();
        for id in ids {
            let answer = group.joined(&id);
            let Some(member) = group.members.get_mut(&id) else { continue };
            member.until = now + member.session;
            if let Some(waits) = member.join.take() {
                let _ = waits.send(answer);
            }
        }
    }

    pub fn sync(self: &Arc<Self>, request: &SyncGroupRequest) -> Answer<SyncGroupResponse> {
        use ResponseError as E;
        let (answer, answered) = oneshot::channel();
        let mut group = self.group.lock();
        let id = request.member_id.to_string();
        let instance = request.group_instance_id.as_ref().map(ToString::to_string);
        let valid =
            group.validate(&id, instance.as_deref()).and_then(|()| group.is_present(request.generation_id));
        let refused = match (valid, group.phase) {
            (Err(code), _) => Some(code),
            (_, Phase::Empty) => Some(E::UnknownMemberId),
            (_, Phase::Preparing) => Some(E::RebalanceInProgress),
            _ => None,
        };
        if let Some(code) = refused {
            let _ = answer.send(refused_sync(code));
            return answered;
        }
        let until = self.env.elapsed();
        let (phase, protocol) = (group.phase, group.protocol.clone());
        let Some(member) = group.members.get_mut(&id) else { return answered };
        if phase == Phase::Stable {
            member.until = until + member.session;
            let _ = answer.send(assigned(&protocol, member.assignment.clone()));
            return answered;
        }
        tell(&self.env, || format!("{id} waits for its assignment, or gives all theirs"));
        // An earlier SyncGroup request of this member gets no response.
        member.sync = Some(answer);
        if group.leader.as_ref() == Some(&id) && group.assigned_generation != Some(request.generation_id) {
            group.assigned_generation = Some(request.generation_id);
            let assignments = request.assignments.iter();
            let assignments: BTreeMap<String, Bytes> =
                assignments.map(|given| (given.member_id.to_string(), given.assignment.clone())).collect();
            self.write(request.generation_id, assignments);
        }
        answered
    }

    /// The assignment takes effect once it is written, unless another rebalance has started.
    fn write(self: &Arc<Self>, generation: i32, assignments: BTreeMap<String, Bytes>) {
        let coordinator = self.clone();
        let takes = Duration::from_micros(self.env.random_u64() % WRITE_MAX_US) + *self.write_delay.lock();
        tokio::spawn(async move {
            coordinator.env.sleep(takes).await;
            let mut group = coordinator.group.lock();
            if group.phase != Phase::Completing || group.generation != generation {
                return;
            }
            let (now, protocol) = (coordinator.env.elapsed(), group.protocol.clone());
            for (id, member) in &mut group.members {
                member.assignment = assignments.get(id).cloned().unwrap_or_default();
                member.until = now + member.session;
                if let Some(waits) = member.sync.take() {
                    let _ = waits.send(assigned(&protocol, member.assignment.clone()));
                }
            }
            group.phase = Phase::Stable;
            tell(&coordinator.env, || format!("generation {generation} is stable"));
            *coordinator.written.lock() = group.to_write();
        });
    }

    pub fn heartbeat(&self, request: &HeartbeatRequest) -> Option<ResponseError> {
        use ResponseError as E;
        let mut group = self.group.lock();
        let instance = request.group_instance_id.as_ref().map(ToString::to_string);
        let id = request.member_id.to_string();
        let valid =
            group.validate(&id, instance.as_deref()).and_then(|()| group.is_present(request.generation_id));
        if let Err(code) = valid {
            return Some(code);
        }
        group.renew(&id, self.env.elapsed());
        match group.phase {
            Phase::Empty => Some(E::UnknownMemberId),
            Phase::Preparing => Some(E::RebalanceInProgress),
            Phase::Completing | Phase::Stable => None,
        }
    }

    /// Commits a member's offsets for the only topic.
    pub fn commit(
        &self,
        (id, instance, generation): (&str, Option<&str>, i32),
        offsets: &[(i32, i64)],
    ) -> Option<ResponseError> {
        let mut group = self.group.lock();
        if let Err(code) = group.validate(id, instance).and_then(|()| group.is_present(generation)) {
            return Some(code);
        }
        if group.phase == Phase::Completing {
            return Some(ResponseError::RebalanceInProgress);
        }
        group.renew(id, self.env.elapsed());
        group.offsets.extend(offsets.iter().copied());
        None
    }

    pub fn leave(&self, leaving: &MemberIdentity) -> Option<ResponseError> {
        let mut group = self.group.lock();
        let instance = leaving.group_instance_id.as_ref().map(ToString::to_string);
        let mut id = leaving.member_id.to_string();
        if id.is_empty() {
            match instance.as_ref().and_then(|instance| group.id_of(instance)) {
                Some(known) => id = known,
                None => return Some(ResponseError::UnknownMemberId),
            }
        } else if group.pending.remove(&id).is_some() {
            self.try_complete(&mut group);
            return None;
        } else if let Err(code) = group.validate(&id, instance.as_deref()) {
            return Some(code);
        }
        self.remove(&mut group, &id);
        None
    }

    fn remove(&self, group: &mut Group, id: &str) {
        tell(&self.env, || format!("{id} is removed in {:?}", group.phase));
        // A member that waits in SyncGroup gets no response.
        if let Some(waits) = group.members.remove(id).and_then(|member| member.join) {
            if *self.is_old.lock() && !id.contains("towpath-") {
                self.unanswered.lock().push(waits)
            } else {
                drop(waits.send(refused_join(ResponseError::UnknownMemberId, "")))
            }
        }
        if group.leader.as_deref() == Some(id) {
            group.leader = group.members.keys().next().cloned();
        }
        match group.phase {
            Phase::Empty => {}
            Phase::Preparing => self.try_complete(group),
            Phase::Completing | Phase::Stable => self.prepare(group),
        }
    }

    fn tick(&self) {
        let mut group = self.group.lock();
        let now = self.env.elapsed();
        let over = |member: &Member| member.join.is_none() && member.sync.is_none() && member.until <= now;
        let over: Vec<String> =
            group.members.iter().filter(|(_, member)| over(member)).map(|(id, _)| id.clone()).collect();
        for id in over {
            self.remove(&mut group, &id);
        }
        group.pending.retain(|_, until| *until > now);
        self.try_complete(&mut group);
        if group.phase == Phase::Preparing && now >= group.gives_up.max(group.not_before) {
            group.pending.clear();
            self.complete(&mut group);
        }
    }

    /// Only a stable group shows subscriptions and assignments.
    pub fn describe(&self) -> DescribedGroup {
        let group = self.group.lock();
        let stable = group.phase == Phase::Stable;
        let members = group.members.iter().map(|(id, member)| {
            let shown = |bytes: &Bytes| if stable { bytes.clone() } else { Bytes::new() };
            DescribedGroupMember::default()
                .with_member_id(text(id))
                .with_group_instance_id(member.instance.as_deref().map(text))
                .with_client_id(text(&member.client))
                .with_client_host(text("/10.0.0.1"))
                .with_member_metadata(shown(&member.metadata(&group.protocol)))
                .with_member_assignment(shown(&member.assignment))
        });
        let state = match group.phase {
            Phase::Empty => "Empty",
            Phase::Preparing => "PreparingRebalance",
            Phase::Completing => "CompletingRebalance",
            Phase::Stable => "Stable",
        };
        DescribedGroup::default()
            .with_group_state(text(state))
            .with_protocol_type(text("consumer"))
            .with_protocol_data(text(if stable { &group.protocol } else { "" }))
            .with_members(members.collect())
    }
}

impl Group {
    fn loaded(env: &Env, written: Written, offsets: BTreeMap<i32, i64>) -> Group {
        let now = env.elapsed();
        let member = |(id, known): (String, Remembered)| {
            let Remembered { instance, client, protocols, assignment, session, rebalance } = known;
            let until = now + session;
            let (join, sync) = (None, None);
            (id, Member { instance, client, protocols, assignment, session, rebalance, until, join, sync })
        };
        Group {
            phase: if written.members.is_empty() { Phase::Empty } else { Phase::Stable },
            generation: written.generation,
            assigned_generation: None,
            protocol: written.protocol,
            leader: written.leader,
            members: written.members.into_iter().map(member).collect(),
            pending: BTreeMap::new(),
            not_before: now,
            gives_up: now,
            offsets,
        }
    }

    fn to_write(&self) -> Written {
        let members = self.members.iter().map(|(id, member)| {
            let remembered = Remembered {
                instance: member.instance.clone(),
                client: member.client.clone(),
                protocols: member.protocols.clone(),
                assignment: member.assignment.clone(),
                session: member.session,
                rebalance: member.rebalance,
            };
            (id.clone(), remembered)
        });
        let (protocol, leader) = (self.protocol.clone(), self.leader.clone());
        Written { generation: self.generation, protocol, leader, members: members.collect() }
    }

    fn id_of(&self, instance: &str) -> Option<String> {
        let found = self.members.iter().find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id.clone())
    }

    fn validate(&self, id: &str, instance: Option<&str>) -> Result<(), ResponseError> {
        match instance.map(|instance| self.id_of(instance)) {
            Some(None) => Err(ResponseError::UnknownMemberId),
            Some(Some(known)) if known != id => Err(ResponseError::FencedInstanceId),
            _ if !self.members.contains_key(id) => Err(ResponseError::UnknownMemberId),
            _ => Ok(()),
        }
    }

    fn is_present(&self, generation: i32) -> Result<(), ResponseError> {
        if generation == self.generation { Ok(()) } else { Err(ResponseError::IllegalGeneration) }
    }

    fn has_protocol_in_common(&self, request: &JoinGroupRequest) -> bool {
        let has = |member: &Member, name: &str| member.protocols.iter().any(|(known, _)| known == name);
        let mut offered = request.protocols.iter();
        self.members.is_empty()
            || offered.any(|protocol| self.members.values().all(|member| has(member, protocol.name.as_str())))
    }

    /// Each member votes for the first of its protocols that all have.
    fn vote(&self) -> String {
        let all_have = |name: &str| {
            self.members.values().all(|member| member.protocols.iter().any(|(known, _)| known == name))
        };
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| all_have(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(name, _)| name.to_owned()).unwrap_or_default()
    }

    fn update(&mut self, id: &str, request: &JoinGroupRequest, answer: oneshot::Sender<JoinGroupResponse>) {
        let Some(member) = self.members.get_mut(id) else { return };
        member.protocols = protocols_of(request);
        member.session = Duration::from_millis(request.session_timeout_ms as u64);
        member.rebalance = Duration::from_millis(request.rebalance_timeout_ms as u64);
        member.join = Some(answer);
    }

    fn renew(&mut self, id: &str, now: Duration) {
        if let Some(member) = self.members.get_mut(id) {
            member.until = now + member.session;
        }
    }

    fn joined(&self, id: &str) -> JoinGroupResponse {
        let leads = self.leader.as_deref() == Some(id);
        let members = self.members.iter().filter(|_| leads).map(|(id, member)| {
            JoinGroupResponseMember::default()
                .with_member_id(text(id))
                .with_group_instance_id(member.instance.as_deref().map(text))
                .with_metadata(member.metadata(&self.protocol))
        });
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_name(Some(text(&self.protocol)))
            .with_leader(text(self.leader.as_deref().unwrap_or_default()))
            .with_member_id(text(id))
            .with_members(members.collect())
    }
}

impl Member {
    fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }
}

fn protocols_of(request: &JoinGroupRequest) -> Vec<(String, Bytes)> {
    let protocols = request.protocols.iter();
    protocols.map(|protocol| (protocol.name.to_string(), protocol.metadata.clone())).collect()
}

fn refused_join(code: ResponseError, id: &str) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(code.code())
        .with_generation_id(-1)
        .with_protocol_name(Some(text("")))
        .with_member_id(text(id))
}

fn refused_sync(code: ResponseError) -> SyncGroupResponse {
    SyncGroupResponse::default().with_error_code(code.code())
}

fn assigned(protocol: &str, assignment: Bytes) -> SyncGroupResponse {
    SyncGroupResponse::default().with_protocol_name(Some(text(protocol))).with_assignment(assignment)
}

pub fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
