//! The consumer group protocol of KIP-848 as a state machine without side effects.
//!
//! The coordinator assigns the partitions. Each change of members, subscriptions or topics raises the **group
//! epoch**, and the next request computes a **target assignment** for that epoch (`target`). Each member then
//! reconciles its **current assignment** with the target in its own heartbeats (`reconcile`): it revokes
//! partitions first, and gets a partition only once no other member owns it. So no partition ever has two
//! owners, and no member waits for the whole group.
//!
//! Members of the classic protocol can take part (`classic_members`). A link holds, stops and splits a group
//! by limiting which partitions the target assignment contains (`routing`). The group collects the keys of
//! the records that have changed, and the coordinator writes those records before it responds (`stored`).

mod assignor;
mod classic_members;
mod heartbeat;
mod member;
mod pattern;
mod reconcile;
mod routing;
mod stored;
mod target;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

pub use assignor::Assignor;
pub use heartbeat::{HeartbeatInput, HeartbeatResult, Rejection};
use kafka_protocol::ResponseError;
pub use member::{Member, Viewer};
pub use routing::{MOVING_INTERVAL_MS, Routing};
pub use stored::StoredGroup;
use uuid::Uuid;

use self::stored::Key;
use super::classic::{Effect, Effects, JoinResult, LeaveInput, Now};
use super::topics::Topics;
use crate::config::GroupConfig;
use crate::metadata::config::Configs;

/// The inputs of a call that do not come from the request.
pub struct Context {
    pub now: Now,
    pub topics: Arc<Topics>,
    pub timing: Timing,
}

/// The timeouts and limits of one group, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub session_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
    /// The longest heartbeat interval of a group that a link owns.
    pub linked_heartbeat_interval_ms: u64,
    pub members_max: usize,
    pub subscription_bytes_max: usize,
    /// The longest time for which the JoinGroup request of a held classic member is parked.
    pub park_max_ms: u64,
    /// How long a member's first heartbeat after the switch may be overdue.
    pub switch_grace_ms: u64,
}

impl Timing {
    /// `configs` are the group's own.
    pub fn new(config: &GroupConfig, configs: &Configs) -> Timing {
        let [session_timeout_ms, heartbeat_interval_ms] = config.consumer_timeouts_ms(configs);
        Timing {
            session_timeout_ms,
            heartbeat_interval_ms,
            linked_heartbeat_interval_ms: u64::from(config.linked_heartbeat_interval_ms),
            members_max: config.consumer_members_max,
            subscription_bytes_max: config.consumer_subscription_bytes_max,
            park_max_ms: config.park_max_ms,
            switch_grace_ms: config.switch_grace_ms,
        }
    }
}

/// The state of a group, as Kafka's tools print it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
pub enum State {
    Empty,
    /// The target assignment of the group epoch is not computed yet.
    Assigning,
    /// A member does not have its target assignment yet.
    Reconciling,
    Stable,
}

impl State {
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The protocol state of one group.
#[derive(Debug, Default)]
pub struct ConsumerGroup {
    epoch: i32,
    assignment_epoch: i32,
    /// Identifies the partitions that the target assignment distributes.
    metadata_hash: i64,
    /// UTC ms at which the last member left.
    empty_since_ms: i64,
    members: BTreeMap<String, Member>,
    /// The partitions that are assigned to a member, or that a member has yet to revoke.
    owned: HashSet<(Uuid, i32)>,
    /// Whether a member was added or has changed its subscription since the last epoch.
    is_outdated: bool,
    /// The version of the topics and the partition limit for which `metadata_hash` was last checked.
    checked: Option<(u64, i32)>,
    /// The topics of the last target assignment, which has ids where commits have names.
    topics: Arc<Topics>,
    routing: Routing,
    /// Until then the members are stopped for a rollback (monotonic ms).
    withdrawn_until_ms: Option<u64>,
    /// The keys of the records that have changed since [`ConsumerGroup::take_changes`].
    changed: BTreeSet<Key>,
}

impl ConsumerGroup {
    /// A group without members. It continues after `epoch`, so that it never repeats a generation of the
    /// classic group that it replaces.
    fn new(now: Now, epoch: i32) -> ConsumerGroup {
        ConsumerGroup {
            epoch,
            assignment_epoch: epoch,
            empty_since_ms: now.wall_ms,
            changed: BTreeSet::from([Key::Epoch, Key::AssignmentEpoch]),
            ..ConsumerGroup::default()
        }
    }

    pub fn state(&self) -> State {
        if self.members.is_empty() {
            State::Empty
        } else if self.epoch != self.assignment_epoch {
            State::Assigning
        } else if self.members.values().all(|member| member.is_reconciled(self.assignment_epoch)) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    /// UTC ms at which the last member left; `None` while the group has members.
    pub fn empty_since_ms(&self) -> Option<i64> {
        self.members.is_empty().then_some(self.empty_since_ms)
    }

    /// The members by member id.
    pub fn members(&self) -> &BTreeMap<String, Member> {
        &self.members
    }

    /// Whether every member has the epoch of the target assignment.
    pub fn has_one_epoch(&self) -> bool {
        self.members.values().all(|member| member.current.epoch == self.assignment_epoch)
    }

    /// Whether a member subscribes to `topic`, by name or by regular expression.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        self.members.values().any(|member| member.topics.contains(topic))
    }

    /// Checks the member epoch of an OffsetCommit or TxnOffsetCommit request for these topics and partitions.
    ///
    /// A commit can cross the heartbeat response that raises the epoch. So an earlier epoch is accepted for
    /// partitions that the member has owned ever since: no other member can have committed their offsets.
    pub fn check_commit<'a>(
        &self,
        member_id: &str,
        epoch: i32,
        mut partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<(), ResponseError> {
        let member = self.members.get(member_id).ok_or(ResponseError::UnknownMemberId)?;
        // Until its first heartbeat after the switch, a held member has the epoch of the hold. A late commit
        // from before the hold would overwrite the offsets of the switch.
        if self.routing.is_linked
            && member.current.epoch != self.assignment_epoch
            && member.owned().next().is_none()
        {
            return Err(if member.is_classic() {
                ResponseError::IllegalGeneration
            } else {
                ResponseError::UnknownMemberId
            });
        }
        let has_kept = |(topic, index)| {
            let since = self.topics.get(topic).and_then(|topic| member.owned_since.get(&(topic.id, index)));
            since.is_some_and(|since| *since <= epoch)
        };
        if !member.is_classic() && (1..member.current.epoch).contains(&epoch) && partitions.all(has_kept) {
            return Ok(());
        }
        self.check_epoch(member_id, epoch)
    }

    /// Checks that a request has the member's current epoch.
    pub fn check_epoch(&self, member_id: &str, epoch: i32) -> Result<(), ResponseError> {
        let member = self.members.get(member_id).ok_or(ResponseError::UnknownMemberId)?;
        match (epoch == member.current.epoch, member.is_classic()) {
            (true, _) => Ok(()),
            (false, true) => Err(ResponseError::IllegalGeneration),
            (false, false) => Err(ResponseError::StaleMemberEpoch),
        }
    }

    /// Handles a LeaveGroup request of a classic member or an administrator. Returns one result per member,
    /// in their order.
    pub fn leave(
        &mut self,
        now: Now,
        leaving: &[LeaveInput],
        effects: &mut Effects,
    ) -> Vec<Result<(), ResponseError>> {
        let find = |leaving: &LeaveInput| match leaving.instance_id.as_deref() {
            Some(instance) if leaving.member_id.is_empty() => {
                self.static_member(instance).cloned().ok_or(ResponseError::UnknownMemberId)
            }
            instance => self.identify(&leaving.member_id, instance).map(|_| leaving.member_id.clone()),
        };
        let found: Vec<_> = leaving.iter().map(find).collect();
        self.remove_all(now, found.iter().flatten().cloned().collect(), effects);
        found.into_iter().map(|found| found.map(drop)).collect()
    }

    /// The next deadline (monotonic ms), at which the coordinator must call [`ConsumerGroup::on_timer`].
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.members.values().map(Member::deadline_ms).chain(self.withdrawn_until_ms).min()
    }

    /// Handles all deadlines that have passed.
    pub fn on_timer(&mut self, cx: &Context, effects: &mut Effects) {
        self.complete_parked_joins(cx, effects);
        let expired = self.ids_of(|member| member.deadline_ms() <= cx.now.mono_ms);
        self.remove_all(cx.now, expired, effects);
        if self.withdrawn_until_ms.take_if(|until_ms| *until_ms <= cx.now.mono_ms).is_some() {
            self.refresh(cx);
        }
    }

    fn ids_of(&self, wanted: impl Fn(&Member) -> bool) -> Vec<String> {
        self.members.iter().filter(|(_, member)| wanted(member)).map(|(id, _)| id.clone()).collect()
    }

    /// The member id of a static member.
    fn static_member(&self, instance_id: &str) -> Option<&String> {
        let found = self.members.iter().find(|(_, member)| member.instance_id() == Some(instance_id));
        found.map(|(id, _)| id)
    }

    /// The sender of a request. A static member whose instance id now belongs to another member id is fenced
    /// (KIP-345).
    fn identify(&self, member_id: &str, instance_id: Option<&str>) -> Result<&Member, ResponseError> {
        match (self.members.get(member_id), instance_id) {
            (Some(member), _) if instance_id.is_none() || member.instance_id() == instance_id => Ok(member),
            (_, Some(instance)) if self.static_member(instance).is_some() => {
                Err(ResponseError::FencedInstanceId)
            }
            _ => Err(ResponseError::UnknownMemberId),
        }
    }

    /// Admits a member that starts without partitions. A static member inherits the assignment of its
    /// previous incarnation.
    fn admit(
        &mut self,
        cx: &Context,
        member_id: &str,
        instance_id: Option<&str>,
        effects: &mut Effects,
    ) -> Result<(), ResponseError> {
        let previous = instance_id.and_then(|instance| self.static_member(instance)).cloned();
        let inherited =
            self.remove(previous.as_deref().unwrap_or(member_id), ResponseError::FencedInstanceId, effects);
        if inherited.is_none() && self.members.len() >= cx.timing.members_max {
            return Err(ResponseError::GroupMaxSizeReached);
        }
        // The instance may return under the id of a third member.
        let displaced = self.remove(member_id, ResponseError::FencedInstanceId, effects);
        self.is_outdated |= inherited.is_none() || displaced.is_some();
        let mut member = inherited.map_or_else(|| Member::new(cx.now), |member| member.restarted(cx.now));
        member.metadata.instance_id = instance_id.map(str::to_owned);
        self.insert(member_id, member);
        Ok(())
    }

    fn insert(&mut self, member_id: &str, member: Member) {
        self.owned.extend(member.owned());
        self.members.insert(member_id.to_owned(), member);
        self.changed.extend(Key::of_member(member_id));
    }

    /// Removes a member and frees its partitions. A parked JoinGroup request of the member fails with
    /// `error`.
    fn remove(&mut self, member_id: &str, error: ResponseError, effects: &mut Effects) -> Option<Member> {
        let mut member = self.members.remove(member_id)?;
        for partition in member.owned() {
            self.owned.remove(&partition);
        }
        if let Some(parked) = member.parked.take() {
            effects.push(Effect::Join(parked.token, JoinResult::error(error, member_id)));
        }
        self.changed.extend(Key::of_member(member_id));
        Some(member)
    }

    /// Removes members permanently. The next request of another member computes the new target assignment.
    fn remove_all(&mut self, now: Now, member_ids: Vec<String>, effects: &mut Effects) {
        if member_ids.is_empty() {
            return;
        }
        for member_id in &member_ids {
            self.remove(member_id, ResponseError::UnknownMemberId, effects);
        }
        if self.members.is_empty() {
            (self.empty_since_ms, self.topics) = (now.wall_ms, Arc::default());
        }
        self.checked = None;
        self.bump_epoch();
    }

    fn bump_epoch(&mut self) {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.changed.insert(Key::Epoch);
    }
}
