//! A model of a KIP-848 group in Apache Kafka 4: epochs, reconciliation, the vote for an assignor, timers,
//! and the downgrade.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_env::Env;
use towpath_wire::client::TopicPartition;

pub type Partitions = BTreeSet<TopicPartition>;

pub const HEARTBEAT: Duration = Duration::from_secs(5);
pub const SESSION: Duration = Duration::from_secs(45);
pub const CLOSED_EPOCH: i32 = -2;

#[derive(Clone, Default)]
pub struct Member {
    pub instance_id: Option<String>,
    pub topics: BTreeSet<String>,
    pub assignor: Option<String>,
    /// Only a classic member chooses its session.
    pub classic_session: Option<Duration>,
    pub epoch: i32,
    pub assigned: Partitions,
    pub revoking: Partitions,
    pub target: Partitions,
    pub expires_at: Duration,
}

pub struct ConsumerGroup {
    env: Env,
    pub topics: BTreeMap<String, i32>,
    pub members: BTreeMap<String, Member>,
    pub epoch: i32,
    pub assignment_epoch: i32,
    /// Kafka 4.3 computes assignments at most this often.
    pub assignment_interval: Duration,
    next_assignment_at: Duration,
    pub offsets: BTreeMap<TopicPartition, i64>,
}

impl ConsumerGroup {
    pub fn new(env: &Env, topics: BTreeMap<String, i32>) -> ConsumerGroup {
        ConsumerGroup {
            env: env.clone(),
            topics,
            members: BTreeMap::new(),
            epoch: 1,
            assignment_epoch: 1,
            assignment_interval: Duration::ZERO,
            next_assignment_at: Duration::ZERO,
            offsets: BTreeMap::new(),
        }
    }

    pub fn partitions(&self) -> Partitions {
        let each = self.topics.iter();
        each.flat_map(|(topic, count)| (0..*count).map(|index| TopicPartition::new(topic.as_str(), index)))
            .collect()
    }

    pub fn is_classic(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(|member| member.classic_session.is_some())
    }

    pub fn new_member_id(&self) -> String {
        format!("{:016x}", self.env.random_u64())
    }

    /// A JoinGroup or ConsumerGroupHeartbeat that has passed its checks. A new static member replaces its
    /// predecessor.
    pub fn update(&mut self, id: &str, request: Member, owned: &Partitions) -> &Member {
        let is_same =
            |member: &Member| request.instance_id.is_some() && member.instance_id == request.instance_id;
        let old_id =
            self.members.iter().find(|(_, member)| is_same(member)).map_or(id, |(id, _)| id).to_owned();
        let old = self.members.remove(&old_id).unwrap_or_default();
        self.epoch += i32::from(old.topics != request.topics);
        let Member { assigned, revoking, target, .. } = old;
        let epoch = if old_id == id { old.epoch } else { 0 };
        self.members.insert(id.to_owned(), Member { epoch, assigned, revoking, target, ..request });
        self.keep_alive(id);
        if self.epoch > self.assignment_epoch && self.env.elapsed() >= self.next_assignment_at {
            self.assign();
        }
        self.reconcile(id, owned);
        &self.members[id]
    }

    pub fn keep_alive(&mut self, id: &str) {
        let member = self.members.get_mut(id).unwrap();
        member.expires_at = self.env.elapsed() + member.classic_session.unwrap_or(SESSION);
    }

    pub fn check(&self, id: &str, epoch: i32) -> Result<(), ResponseError> {
        match self.members.get(id) {
            None => Err(ResponseError::UnknownMemberId),
            Some(member) if member.epoch == epoch => Ok(()),
            Some(member) if member.classic_session.is_some() => Err(ResponseError::IllegalGeneration),
            Some(_) => Err(ResponseError::FencedMemberEpoch),
        }
    }

    /// In a downgrade, each member's target becomes its assignment, whatever it owned.
    pub fn remove(&mut self, ids: &[String]) {
        let (count, was_classic) = (self.members.len(), self.is_classic());
        self.members.retain(|id, _| !ids.contains(id));
        if self.is_classic() && !was_classic {
            self.assignment_epoch = self.epoch;
            for member in self.members.values_mut() {
                (member.epoch, member.assigned) = (self.epoch, member.target.clone());
                member.revoking.clear();
            }
        } else if self.members.len() < count {
            self.epoch += 1;
        }
    }

    pub fn expire(&mut self) {
        let expired = self.members.iter().filter(|(_, member)| member.expires_at <= self.env.elapsed());
        self.remove(&expired.map(|(id, _)| id.clone()).collect::<Vec<_>>());
    }

    /// A new coordinator ignores the session timeouts of classic members in a KIP-848 group.
    pub fn reload(&mut self) {
        if !self.is_classic() {
            self.members.values_mut().for_each(|member| member.expires_at = self.env.elapsed() + SESSION);
        }
    }

    pub fn assignor(&self) -> &'static str {
        let votes =
            |name| self.members.values().filter(|member| member.assignor.as_deref() == Some(name)).count();
        if votes("range") > votes("uniform") { "range" } else { "uniform" }
    }

    fn assign(&mut self) {
        let is_range = self.assignor() == "range";
        for (topic, count) in &self.topics {
            let mut members: Vec<&mut Member> = self.members.values_mut().collect();
            members.sort_by_key(|member| (member.instance_id.is_none(), member.instance_id.clone()));
            // `uniform` is sticky: the members with the most partitions keep the most.
            if !is_range {
                members.sort_by_key(|member| {
                    usize::MAX - member.target.iter().filter(|id| id.topic == *topic).count()
                });
            }
            let subscribers = members.iter().filter(|member| member.topics.contains(topic)).count() as i32;
            let mut quotas =
                (0..subscribers).map(|rank| count / subscribers + i32::from(rank < count % subscribers));
            let mut free: BTreeSet<i32> = (0..*count).collect();
            let mut lacking = Vec::new();
            for member in members {
                let mut quota = if member.topics.contains(topic) { quotas.next().unwrap() } else { 0 };
                member.target.retain(|id| {
                    let keeps = id.topic == *topic && !is_range && quota > 0 && free.remove(&id.partition);
                    quota -= i32::from(keeps);
                    keeps || id.topic != *topic
                });
                lacking.push((member, quota));
            }
            for (member, quota) in lacking {
                let more = (0..quota).map(|_| TopicPartition::new(topic.as_str(), free.pop_first().unwrap()));
                member.target.extend(more);
            }
        }
        self.assignment_epoch = self.epoch;
        self.next_assignment_at = self.env.elapsed() + self.assignment_interval;
    }

    fn reconcile(&mut self, id: &str, owned: &Partitions) {
        let member = &self.members[id];
        if !member.revoking.is_disjoint(owned) {
            return;
        }
        let is_free = |id: &&TopicPartition| {
            self.members.values().all(|any| !any.assigned.contains(*id) && !any.revoking.contains(*id))
        };
        // The target may be older than the subscription.
        let target: Partitions =
            member.target.iter().filter(|id| member.topics.contains(&id.topic)).cloned().collect();
        let free: Partitions = target.iter().filter(is_free).cloned().collect();
        let member = self.members.get_mut(id).unwrap();
        member.revoking = &member.assigned - &target;
        member.assigned = &member.assigned & &target;
        if member.revoking.is_disjoint(owned) {
            member.revoking.clear();
            member.assigned.extend(free);
            member.epoch = self.assignment_epoch;
        }
    }
}
