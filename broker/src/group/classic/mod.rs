//! The classic consumer group protocol (JoinGroup, SyncGroup, Heartbeat, LeaveGroup) as a state machine
//! without side effects.
//!
//! It owns the members, generations and rebalance of one group. Time and random IDs are inputs, writes and
//! responses are returned as [`Effect`]s. The coordinator calls a method per request, and
//! [`ClassicGroup::on_timer`] at deadlines. [`State::after`] defines the states and their transitions.
//!
//! A group is **held** while its route is not `target`: members can join, but no generation is formed, and
//! each member gets an empty assignment (`hold`). The other
//! rules are those of Apache Kafka's group coordinator (KIP-62, 134, 345, 394, 559, 814).

mod arrive;
mod convert;
mod effects;
mod hold;
mod join;
mod lead;
mod leave;
mod member;
mod rebalance;
mod restore;
mod state;
mod streams;
mod sync;
mod timer;
mod withdraw;

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

pub use effects::{
    Effect, Effects, JoinInput, JoinResult, JoinedMember, LeaveInput, Now, SyncInput, SyncResult,
};
use indexmap::IndexMap;
pub(super) use join::{MEMBER_ID_REQUIRED_SINCE, park_ms};
use kafka_protocol::ResponseError;
pub use member::{Member, Protocol, Token};
pub use state::{Event, State};
use towpath_wire::consumer::PROTOCOL_TYPE;

use self::withdraw::Withdrawal;
use crate::config::GroupConfig;

/// The timeouts and limits that the state machine needs.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long an empty group waits for more members (ms).
    pub initial_delay_ms: u64,
    /// The maximum size of a group.
    pub members_max: usize,
    /// The maximum time for which the JoinGroup request of a held member is parked (ms).
    pub park_max_ms: u64,
    /// The maximum time between two JoinGroup requests of a held member (ms).
    pub held_grace_ms: u64,
    /// How long the switch waits for held members that are between two joins (ms).
    pub switch_grace_ms: u64,
}

impl From<&GroupConfig> for Timing {
    fn from(config: &GroupConfig) -> Timing {
        Timing {
            initial_delay_ms: config.initial_rebalance_delay_ms,
            members_max: config.members_max,
            park_max_ms: config.park_max_ms,
            held_grace_ms: config.held_grace_ms,
            switch_grace_ms: config.switch_grace_ms,
        }
    }
}

/// The current join phase.
#[derive(Clone, Copy, Debug)]
struct JoinPhase {
    /// The latest time at which the phase ends (monotonic ms).
    deadline_ms: u64,
    /// The first generation of an empty group waits for more members, even if all known members have joined.
    initial: Option<InitialDelay>,
    /// The phase follows a release. It ends `switch_grace_ms` after the first join at the latest, and members
    /// that miss the deadline keep their ID for one session timeout.
    keeps_absent: bool,
}

#[derive(Clone, Copy, Debug)]
struct InitialDelay {
    /// How much longer the wait may be extended (ms).
    remaining_ms: u64,
    /// A member joined since the wait was last extended.
    member_added: bool,
}

/// The protocol state of one group. Only its [`crate::group::records::GroupRecord`] survives a crash.
#[derive(Debug)]
pub struct ClassicGroup {
    timing: Timing,
    state: State,
    /// UTC ms of the last change of state.
    state_since_ms: i64,
    generation: i32,
    protocol_type: Option<String>,
    protocol: Option<String>,
    leader: Option<String>,
    /// In the order of [`ClassicGroup::members`]. If the leader is removed, the first member becomes the
    /// leader.
    members: IndexMap<String, Member>,
    /// The member ID of each static member, by instance ID.
    static_members: BTreeMap<String, String>,
    /// The expiry time (monotonic ms) of each member ID that was returned with MEMBER_ID_REQUIRED and has not
    /// joined yet.
    pending: HashMap<String, u64>,
    join_phase: Option<JoinPhase>,
    /// Members that have not sent SyncGroup by this time are removed (monotonic ms).
    sync_deadline_ms: Option<u64>,
    /// Topics that the members of a consumer group subscribe to; `None` when unknown.
    subscribed: Option<BTreeSet<String>>,
    held: bool,
    /// Until this time, the JoinGroup requests of held members wait for the switch (monotonic ms).
    parks_until_ms: u64,
    /// Whether the coordinator computes the assignment instead of the group leader.
    coordinator_assigns: bool,
    /// The graceful stop that is in progress.
    withdrawal: Option<Withdrawal>,
    standby: streams::Standby,
}

impl ClassicGroup {
    /// A new group without members.
    pub fn new(timing: Timing, now: Now) -> ClassicGroup {
        ClassicGroup {
            timing,
            state: State::Empty,
            state_since_ms: now.wall_ms,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: IndexMap::new(),
            static_members: BTreeMap::new(),
            pending: HashMap::new(),
            join_phase: None,
            sync_deadline_ms: None,
            subscribed: None,
            held: false,
            parks_until_ms: 0,
            coordinator_assigns: false,
            withdrawal: None,
            standby: streams::Standby::default(),
        }
    }

    pub fn state(&self) -> State {
        self.state
    }

    /// UTC ms of the last change of state.
    pub fn state_since_ms(&self) -> i64 {
        self.state_since_ms
    }

    /// The current generation; 0 before the first.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// The protocol type is retained after the last member has left; `None` if the group never had members.
    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// The protocol of the current generation.
    pub fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    /// Member ID of the leader.
    #[cfg(test)]
    pub fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    /// All members, in the order in which they would be elected: static ones, the newest first, then the
    /// others in order of arrival.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.values()
    }

    pub fn has_member(&self, member_id: &str) -> bool {
        self.members.contains_key(member_id)
    }

    #[cfg(test)]
    pub fn is_held(&self) -> bool {
        self.held
    }

    /// How many assigned member IDs have not joined yet.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Whether a member subscribes to `topic`; `true` if the subscriptions are unknown.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match (&self.subscribed, self.members.is_empty()) {
            (_, true) => false,
            (Some(topics), _) => topics.contains(topic),
            (None, _) => true,
        }
    }

    /// Whether the members are consumers, as opposed to Connect workers, for example.
    pub fn is_consumer(&self) -> bool {
        self.protocol_type.as_deref() == Some(PROTOCOL_TYPE)
    }

    /// Checks whether a client may commit offsets, and keeps the member's session alive.
    ///
    /// Commits without member ID and generation are for groups without members, which use the coordinator
    /// only to store offsets. During CompletingRebalance a member knows the new generation but not its
    /// assignment, and must not commit.
    pub fn check_commit(
        &mut self,
        now: Now,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ResponseError> {
        if self.state == State::Dead {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if generation < 0 && member_id.is_empty() && instance_id.is_none() {
            return match self.state {
                State::Empty => Ok(()),
                _ => Err(ResponseError::UnknownMemberId),
            };
        }
        if self.state == State::Empty {
            let no_generation = generation < 0;
            return if no_generation { Ok(()) } else { Err(ResponseError::IllegalGeneration) };
        }
        self.check_member(member_id, instance_id, generation)?;
        self.keep_alive(now, member_id);
        // A member that was held knows the current generation, but has owned no partition in it.
        let was_held = self.is_new_member(member_id);
        if was_held || self.state == State::CompletingRebalance {
            Err(ResponseError::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Whether the member has owned no partition in the current generation.
    pub fn is_new_member(&self, member_id: &str) -> bool {
        self.members.get(member_id).is_some_and(|member| member.is_new)
    }

    /// Marks the group as dead. Returns `false` if the group has members or pending members.
    pub fn delete(&mut self, now: Now) -> bool {
        let deletable = self.state == State::Empty && self.pending.is_empty();
        if deletable {
            self.transition(Event::Deleted, now);
        }
        deletable
    }

    /// The only function that changes the state.
    fn transition(&mut self, event: Event, now: Now) {
        let after = self.state.after(event);
        debug_assert!(after.is_some(), "{event:?} in {:?}", self.state);
        if let Some(state) = after {
            self.state = state;
            self.state_since_ms = now.wall_ms;
        }
    }

    /// Checks the member ID, instance ID and generation of a request.
    fn check_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), ResponseError> {
        self.check_identity(member_id, instance_id)?;
        if !self.members.contains_key(member_id) {
            return Err(ResponseError::UnknownMemberId);
        }
        if generation != self.generation {
            return Err(ResponseError::IllegalGeneration);
        }
        Ok(())
    }

    /// A static member whose instance ID now belongs to another member ID is fenced (KIP-345).
    fn check_identity(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), ResponseError> {
        let Some(instance_id) = instance_id else { return Ok(()) };
        match self.static_members.get(instance_id) {
            None => Err(ResponseError::UnknownMemberId),
            Some(current) if current != member_id => Err(ResponseError::FencedInstanceId),
            Some(_) => Ok(()),
        }
    }

    fn keep_alive(&mut self, now: Now, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.session_deadline_ms = now.mono_ms + member.session_timeout_ms.max(0) as u64;
        }
    }
}
