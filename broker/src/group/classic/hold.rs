//! Holds members while the group's route is not `target`.
//!
//! A held group forms no generation and stays in PreparingRebalance. Each member completes a rebalance of its
//! own instead: its JoinGroup succeeds at once without a leader, SyncGroup returns an empty assignment, and
//! its heartbeats succeed. The member is then **idle**. Clients see no error, so no retry limit ends the
//! hold, and a new member does not disturb the others.
//!
//! An idle member would notice the switch only with its next heartbeat. So the link **parks** the members
//! while the group still consumes at the source: their heartbeats return REBALANCE_IN_PROGRESS, and their
//! joins wait for the switch. A join that is about to time out gets the empty assignment again.
//!
//! Some members would fail on an empty assignment ([`accepts_empty_assignment`]). Their joins are always
//! parked, and end with the error that the Java client, librdkafka and kafka-python retry at once, under the
//! same ID, and without reporting it: MEMBER_ID_REQUIRED with the ID that the member already has. Before
//! JoinGroup v4 only COORDINATOR_LOAD_IN_PROGRESS is retried.

use kafka_protocol::ResponseError;
use towpath_wire::consumer::{accepts_empty_assignment, is_opaque_assignment};

use super::join::{MEMBER_ID_REQUIRED_SINCE, park_ms};
use super::{
    ClassicGroup, Effect, Effects, Event, JoinPhase, JoinResult, Member, Now, State, SyncInput, SyncResult,
    Token,
};

impl ClassicGroup {
    /// Starts to hold the group. Members with a parked join stay. Members that own no partitions also stay,
    /// and rejoin after their next heartbeat. All other members are removed: their heartbeats fail with
    /// UNKNOWN_MEMBER_ID, so they rejoin and are held.
    pub fn hold(&mut self, now: Now, effects: &mut Effects) {
        if self.held || self.state == State::Dead {
            return;
        }
        let own_nothing = self.is_withdrawn();
        let is_parked = self.withdraws_by_parking();
        self.held = true;
        self.forget_withdrawal();
        // Without an empty assignment, only its removal stops a cooperative member.
        let may_consume =
            |member: &Member| member.join.is_none() || (is_parked && member.owns_with_custom_assignor());
        let owners =
            self.members.values().filter(|member| may_consume(member) && !member.is_idle && !own_nothing);
        let evicted: Vec<String> = owners.map(|member| member.id.clone()).collect();
        for id in &evicted {
            self.remove_member(id, effects);
        }
        if self.state != State::Empty {
            // The new generation rejects the commits of the previous generation, even from members that stay.
            // After the switch, such commits would rewind the committed offsets.
            self.generation = self.generation.checked_add(1).unwrap_or(1);
        }
        self.protocol = None;
        self.subscribed = None;
        self.join_phase = None;
        self.sync_deadline_ms = None;
        let park_max_ms = self.timing.park_max_ms;
        let protocol_type = self.protocol_type.clone().unwrap_or_default();
        for member in self.members.values_mut() {
            let respond_by_ms = now.mono_ms + park_ms(member.rebalance_timeout_ms, park_max_ms);
            member.is_new = true;
            // A cooperative member continues to consume while its join waits.
            member.may_own_partitions |=
                !own_nothing && member.is_joining() && can_idle(&protocol_type, member);
            if let Some(join) = &mut member.join {
                join.respond_by_ms = Some(respond_by_ms);
            }
        }
        let has_generation = matches!(self.state, State::CompletingRebalance | State::Stable);
        if has_generation && !self.members.is_empty() {
            self.transition(Event::RebalanceNeeded, now);
        }
        self.transition(Event::Evicted, now);
        self.try_complete_join(now, effects);
        self.complete_held_joins(now, effects);
    }

    /// Parks the held members until this time (monotonic ms), or until the release.
    pub fn park_members(&mut self, until_ms: u64) {
        self.parks_until_ms = self.parks_until_ms.max(until_ms);
    }

    /// The time until which held members are parked (monotonic ms).
    pub fn parks_until_ms(&self) -> u64 {
        self.parks_until_ms
    }

    /// Makes the parked members idle, because the switch is no longer expected.
    pub fn unpark_members(&mut self, now: Now, effects: &mut Effects) {
        self.parks_until_ms = 0;
        self.complete_held_joins(now, effects);
    }

    /// How many held members would not get their partitions at once if the group were released now.
    pub fn unparked_count(&self) -> usize {
        self.members.values().filter(|member| self.held && !member.is_joining()).count()
    }

    /// Releases the group: all parked joins complete as one generation, at once or as soon as the other
    /// members have joined. The first join waits for `switch_grace_ms` at most; members that come later start
    /// another generation.
    pub fn release(&mut self, now: Now, effects: &mut Effects) {
        self.parks_until_ms = 0;
        if !self.held {
            return;
        }
        self.held = false;
        self.standby.forget_assignments();
        for member in self.members.values_mut() {
            member.may_own_partitions = false;
            if let Some(join) = &mut member.join {
                join.respond_by_ms = None;
                member.is_idle = false;
                // The member could not send heartbeats while its join was parked.
                let session_end_ms = now.mono_ms + member.session_timeout_ms.max(0) as u64;
                member.session_deadline_ms = member.session_deadline_ms.max(session_end_ms);
            }
        }
        if self.state == State::PreparingRebalance {
            let deadline_ms = now.mono_ms + self.rebalance_timeout_ms().max(self.timing.switch_grace_ms);
            self.join_phase = Some(JoinPhase { deadline_ms, initial: None, keeps_absent: true });
            self.try_complete_join(now, effects);
        }
    }

    /// The client of a parked join disconnected. A held member may reconnect within its grace period.
    /// Otherwise a member that was never in a generation is removed, so that no generation waits for it.
    pub fn join_abandoned(&mut self, now: Now, token: Token, effects: &mut Effects) {
        let parked = |join: Option<super::member::ParkedJoin>| join.is_some_and(|join| join.token == token);
        let Some(member) = self.members.values_mut().find(|member| parked(member.join)) else { return };
        if self.held {
            member.join = None;
            member.session_deadline_ms = now.mono_ms + self.timing.held_grace_ms;
        } else if member.is_new && member.instance_id.is_none() {
            let id = member.id.clone();
            member.join = None;
            self.remove_member(&id, effects);
            self.after_removal(now, true, effects);
        }
    }

    /// Responds to every join of a held group that must not wait any longer.
    pub(super) fn complete_held_joins(&mut self, now: Now, effects: &mut Effects) {
        for index in 0..self.members.len() {
            self.complete_held_join(now, index, effects);
        }
    }

    /// Responds to the join of the member at this index, unless the join must remain parked.
    pub(super) fn complete_held_join(&mut self, now: Now, index: usize, effects: &mut Effects) {
        let (parks, generation) = (self.parks(now), self.held_generation());
        let Some((_, member)) = self.members.get_index_mut(index).filter(|_| self.held) else { return };
        let Some(join) = member.join else { return };
        let is_due = join.respond_by_ms.is_some_and(|respond_by_ms| respond_by_ms <= now.mono_ms);
        let can_idle = can_idle(self.protocol_type.as_deref().unwrap_or_default(), member);
        let response = if member.may_own_partitions || (can_idle && (is_due || !parks)) {
            member.is_idle = true;
            member.session_deadline_ms = now.mono_ms + member.session_timeout_ms.max(0) as u64;
            self.generation = generation;
            JoinResult {
                error: None,
                generation,
                protocol_type: self.protocol_type.clone(),
                protocol: member.protocols.first().map(|protocol| protocol.name.clone()),
                leader: String::new(),
                skip_assignment: false,
                member_id: member.id.clone(),
                members: Vec::new(),
            }
        } else if is_due {
            member.session_deadline_ms = now.mono_ms + self.timing.held_grace_ms;
            let code = if member.join_version >= MEMBER_ID_REQUIRED_SINCE {
                ResponseError::MemberIdRequired
            } else {
                ResponseError::CoordinatorLoadInProgress
            };
            JoinResult::error(code, &member.id)
        } else {
            return;
        };
        member.join = None;
        effects.push(Effect::Join(join.token, response));
    }

    /// Whether this new member of a held group must get an empty assignment before it may be parked. It may
    /// have been evicted, and kafka-python keeps its fetch position in a partition that it is assigned twice
    /// in a row.
    pub(super) fn needs_empty_assignment(&self, protocol_type: &str, member: &Member) -> bool {
        self.held && can_idle(protocol_type, member)
    }

    /// The response to the SyncGroup of an idle member. The group may have been released since the member
    /// joined.
    pub(super) fn sync_idle(&mut self, input: &SyncInput) -> Option<SyncResult> {
        let member = self.members.get(&input.member_id)?;
        let is_idle = if self.held {
            member.is_idle || member.may_own_partitions
        } else {
            member.is_idle && input.generation == self.generation
        };
        if !is_idle {
            return None;
        }
        Some(SyncResult {
            error: None,
            protocol_type: input.protocol_type.clone(),
            protocol: input.protocol.clone(),
            assignment: self.idle_assignment(&input.member_id)?,
        })
    }

    /// The result of a heartbeat that depends on the hold; `None` if the ordinary rules apply.
    pub(super) fn heartbeat_held(
        &mut self,
        now: Now,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Option<Result<(), ResponseError>> {
        let is_current = self.held && generation == self.held_generation();
        let Some(member) = self.members.get(member_id) else {
            // Idle members are not stored, so a restart forgets them. franz-go reports UNKNOWN_MEMBER_ID to
            // the application if a heartbeat returns it, but not if a join does.
            let is_replaced = instance_id.is_some_and(|instance| self.static_members.contains_key(instance));
            return (is_current && !is_replaced).then_some(Err(ResponseError::RebalanceInProgress));
        };
        let is_idle = member.is_idle;
        if !self.held && !is_idle {
            return None;
        }
        if let Err(error) = self.check_identity(member_id, instance_id) {
            return Some(Err(error));
        }
        if is_idle {
            self.keep_alive(now, member_id);
        }
        // After ILLEGAL_GENERATION, the member would skip the empty assignment and resume at its old fetch
        // position.
        let stays = is_idle && is_current && !self.parks(now) && !self.has_outdated_standby(member_id);
        Some(if stays { Ok(()) } else { Err(ResponseError::RebalanceInProgress) })
    }

    fn parks(&self, now: Now) -> bool {
        now.mono_ms < self.parks_until_ms
    }

    /// The generation that idle members are given. Kafka's first generation is 1.
    fn held_generation(&self) -> i32 {
        self.generation.max(1)
    }
}

pub(super) fn can_idle(protocol_type: &str, member: &Member) -> bool {
    let accepts = |protocol: &super::Protocol| {
        // KafkaJS ignores the user data of an assignment, and stops for good after a second
        // MEMBER_ID_REQUIRED. Its assignors, such as that of NestJS, are conventionally spelled this way.
        if protocol.name.ends_with("Assigner") || member.client_id == "kafkajs" {
            return true;
        }
        accepts_empty_assignment(protocol_type, &protocol.name, &protocol.metadata)
            && !is_opaque_assignment(&protocol.name, &member.assignment)
    };
    member.is_idle || member.protocols.first().is_some_and(accepts) || member.stream_thread().is_some()
}
