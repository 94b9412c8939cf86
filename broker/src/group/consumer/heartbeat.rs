//! ConsumerGroupHeartbeat: joins, heartbeats and leaves.

use std::collections::{BTreeSet, HashMap};

use kafka_protocol::ResponseError;

use super::member::{Delivery, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use super::pattern::Pattern;
use super::stored::Key;
use super::{Assignor, ConsumerGroup, Context, Member, Viewer};
use crate::group::classic::Effects;
use crate::group::records::{MemberState, PartitionSet};

/// From this version on a client generates its member id (KIP-1082).
const CLIENT_MEMBER_ID_SINCE: i16 = 1;
/// The record keys of `__consumer_offsets` store a member id with an INT16 length.
const MEMBER_ID_BYTES_MAX: usize = i16::MAX as usize;

/// One ConsumerGroupHeartbeat request. A field that is `None` has not changed since the member's last
/// heartbeat.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatInput {
    pub version: i16,
    pub member_id: String,
    /// 0 to join, −1 to leave, −2 to leave as a static member that will return.
    pub epoch: i32,
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub rebalance_timeout_ms: Option<i32>,
    pub topic_names: Option<BTreeSet<String>>,
    /// An empty expression ends the subscription by regular expression.
    pub regex: Option<String>,
    pub assignor: Option<String>,
    /// The partitions that the member owns.
    pub owned: Option<PartitionSet>,
    pub client_id: String,
    pub client_host: String,
    pub connection_id: u64,
    pub viewer: Option<Viewer>,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatResult {
    pub member_id: String,
    pub epoch: i32,
    pub interval_ms: u64,
    /// `None` if the member knows its assignment.
    pub assignment: Option<PartitionSet>,
}

/// An error with the message that the client shows to its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub error: ResponseError,
    pub message: Option<String>,
}

impl Rejection {
    pub fn new(error: ResponseError, message: impl Into<String>) -> Rejection {
        Rejection { error, message: Some(message.into()) }
    }
}

impl From<ResponseError> for Rejection {
    fn from(error: ResponseError) -> Rejection {
        Rejection { error, message: None }
    }
}

impl HeartbeatInput {
    pub fn joins(&self) -> bool {
        self.epoch == JOIN_EPOCH
    }

    /// Checks what does not depend on the group's state.
    pub fn validate(&self, subscription_bytes_max: usize) -> Result<(), Rejection> {
        let is_blank = |text: &Option<String>| text.as_ref().is_some_and(|text| text.trim().is_empty());
        let needs_id = self.version >= CLIENT_MEMBER_ID_SINCE || !self.joins();
        let texts = [&self.instance_id, &self.rack_id, &self.regex].into_iter().flatten();
        let bytes: usize = texts.chain(self.topic_names.iter().flatten()).map(String::len).sum();
        let violations = [
            (needs_id && self.member_id.trim().is_empty(), "the member ID is empty"),
            (self.member_id.len() > MEMBER_ID_BYTES_MAX, "the member ID is longer than 32,767 bytes"),
            (is_blank(&self.instance_id), "the instance ID is empty"),
            (is_blank(&self.rack_id), "the rack ID is empty"),
            (self.epoch < STATIC_LEAVE_EPOCH, "the member epoch is invalid"),
            (
                self.epoch == STATIC_LEAVE_EPOCH && self.instance_id.is_none(),
                "only a member with an instance ID can leave with member epoch -2",
            ),
            (
                self.joins() && self.rebalance_timeout_ms.is_none(),
                "a joining member must send a rebalance timeout",
            ),
            (
                self.joins() && !self.owned.as_ref().is_some_and(PartitionSet::is_empty),
                "a joining member must send an empty list of owned partitions",
            ),
            (
                self.joins() && self.topic_names.is_none() && self.regex.is_none(),
                "a joining member must send topic names or a regular expression",
            ),
            (
                bytes > subscription_bytes_max,
                "the subscription is too large; fix: subscribe by regular expression, or raise \
                 groups.consumer_subscription_bytes_max in the broker configuration",
            ),
        ];
        if let Some((_, message)) = violations.into_iter().find(|(is_found, _)| *is_found) {
            return Err(Rejection::new(ResponseError::InvalidRequest, message));
        }
        if let Some(name) = self.assignor.as_deref().filter(|name| Assignor::named(name).is_none()) {
            let message = format!(
                "the assignor {name:.100} is not supported; fix: set group.remote.assignor to uniform or range"
            );
            return Err(Rejection::new(ResponseError::UnsupportedAssignor, message));
        }
        match self.regex.as_deref().filter(|regex| !regex.is_empty()).map(Pattern::new) {
            Some(Err(reason)) => Err(Rejection::new(ResponseError::InvalidRegularExpression, reason)),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// Whether the request has all fields. A client sends such a request after an error.
    fn is_full(&self) -> bool {
        let has_subscription = self.topic_names.is_some() || self.regex.is_some();
        self.rebalance_timeout_ms.is_some() && has_subscription && self.owned.is_some()
    }
}

impl ConsumerGroup {
    /// Handles a validated heartbeat. `may_describe` says which topics a regular expression may match for a
    /// member.
    pub fn heartbeat(
        &mut self,
        cx: &Context,
        mut input: HeartbeatInput,
        may_describe: &dyn Fn(&Viewer, &str) -> bool,
        effects: &mut Effects,
    ) -> Result<HeartbeatResult, Rejection> {
        if input.epoch < JOIN_EPOCH {
            return self.handle_leave(cx, input, effects);
        }
        if input.joins() {
            self.check_instance_released(&input)?;
            self.admit(cx, &input.member_id, input.instance_id.as_deref(), effects).map_err(|error| {
                Rejection::new(
                    error,
                    format!("the group has its maximum of {} members", cx.timing.members_max),
                )
            })?;
        } else {
            check_epoch(self.identify(&input.member_id, input.instance_id.as_deref())?, &input)?;
        }
        let is_full = input.is_full();
        self.update_metadata(&mut input);
        self.match_topics(cx, may_describe);
        self.refresh(cx);
        self.reconcile(&input.member_id, input.epoch, input.owned.as_ref());

        let interval_ms = self.heartbeat_interval_ms(cx, &input.member_id);
        let member = self.members.get_mut(&input.member_id).ok_or(ResponseError::UnknownMemberId)?;
        member.keep_alive(cx.now, cx.timing.session_timeout_ms);
        member.interval_ms = Some(interval_ms);
        match member.current.state {
            MemberState::Unrevoked => member.start_rebalance_timeout(cx.now),
            MemberState::Stable | MemberState::Unreleased => member.rebalance_deadline_ms = None,
        }
        let sent_here = Delivery::SentOn(input.connection_id);
        let is_known = member.delivery == Delivery::Acknowledged || member.delivery == sent_here;
        if input.owned.as_ref() == Some(&member.current.assigned) {
            member.delivery = Delivery::Acknowledged;
        } else if !is_known {
            member.delivery = sent_here;
        }
        Ok(HeartbeatResult {
            member_id: input.member_id,
            epoch: member.current.epoch,
            interval_ms,
            assignment: (is_full || !is_known).then(|| member.current.assigned.clone()),
        })
    }

    /// The member got an error instead of its response, so the next response must repeat the assignment.
    pub fn response_failed(&mut self, member_id: &str) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.delivery = Delivery::Unsent;
        }
    }

    /// A static member must leave before another process can use its instance id. A classic member never
    /// does, and is replaced.
    fn check_instance_released(&self, input: &HeartbeatInput) -> Result<(), Rejection> {
        let Some(instance) = &input.instance_id else { return Ok(()) };
        let owner = self.static_member(instance).filter(|id| **id != input.member_id);
        match owner.and_then(|id| self.members.get_key_value(id)) {
            Some((id, member)) if !member.has_left_temporarily() && !member.is_classic() => {
                Err(Rejection::new(
                    ResponseError::UnreleasedInstanceId,
                    format!("member {id:.100} still uses the instance ID {instance:.100}"),
                ))
            }
            _ => Ok(()),
        }
    }

    fn handle_leave(
        &mut self,
        cx: &Context,
        input: HeartbeatInput,
        effects: &mut Effects,
    ) -> Result<HeartbeatResult, Rejection> {
        let HeartbeatInput { member_id, epoch, instance_id, .. } = input;
        let member = self.identify(&member_id, instance_id.as_deref())?;
        // A held member has nothing to return to, and partitions must not be reserved for it at the switch.
        if epoch == STATIC_LEAVE_EPOCH && !self.routing.is_held {
            let mut current = member.current.clone();
            (current.epoch, current.state) = (epoch, MemberState::Stable);
            current.revoking.clear();
            current.assigned.retain(|partition| member.target.contains(partition));
            self.set_current(&member_id, current);
        } else {
            self.remove_all(cx.now, vec![member_id.clone()], effects);
        }
        Ok(HeartbeatResult { member_id, epoch, interval_ms: 0, assignment: None })
    }

    /// Takes the fields that the request has. A joining member sends all its fields, so an absent field is
    /// then unset.
    fn update_metadata(&mut self, input: &mut HeartbeatInput) {
        let Some(member) = self.members.get_mut(&input.member_id) else { return };
        let (metadata, joins) = (&mut member.metadata, input.joins());
        let sent = |value: Option<String>| (joins || value.is_some()).then_some(value);
        let regex = sent(input.regex.take()).map(|regex| regex.filter(|regex| !regex.is_empty()));
        let new_regex = update(&mut metadata.regex, regex);
        let names = input.topic_names.take().or(joins.then(BTreeSet::new));
        let mut resubscribes = new_regex | update(&mut metadata.topic_names, names);
        resubscribes |= update(&mut metadata.assignor, sent(input.assignor.take()));
        if new_regex {
            member.matched_version = None;
        }
        member.viewer = input.viewer.take();
        let changes = [
            resubscribes,
            update(&mut metadata.rack_id, sent(input.rack_id.take())),
            update(&mut metadata.rebalance_timeout_ms, input.rebalance_timeout_ms),
            update(&mut metadata.client_id, Some(std::mem::take(&mut input.client_id))),
            update(&mut metadata.client_host, Some(std::mem::take(&mut input.client_host))),
            update(&mut metadata.classic, Some(None)),
        ];
        if changes.contains(&true) {
            self.changed.insert(Key::Metadata(input.member_id.clone()));
        }
        if resubscribes {
            self.is_outdated = true;
            self.index_topics(&input.member_id);
        }
    }

    /// Resolves the regular expressions that are outdated. All members are updated together, so that a new
    /// topic causes one rebalance.
    fn match_topics(&mut self, cx: &Context, may_describe: &dyn Fn(&Viewer, &str) -> bool) {
        let version = Some(cx.topics.version);
        let mut by_regex: HashMap<Option<String>, Vec<&String>> = HashMap::new();
        for id in self.ids_of(|member| member.viewer.is_some() && member.matched_version != version) {
            let Some(member) = self.members.get_mut(&id) else { continue };
            let Some(viewer) = &member.viewer else { continue };
            let names = by_regex.entry(member.metadata.regex.clone()).or_insert_with_key(|regex| match regex
                .as_deref()
                .map(Pattern::new)
            {
                Some(Ok(pattern)) => cx.topics.names().filter(|name| pattern.matches(name)).collect(),
                Some(Err(_)) | None => Vec::new(),
            });
            let matched = names.iter().copied().filter(|name| may_describe(viewer, name)).cloned().collect();
            member.matched_version = version;
            if update(&mut member.metadata.matched, Some(matched)) {
                self.is_outdated = true;
                self.index_topics(&id);
                self.changed.insert(Key::Metadata(id));
            }
        }
    }
}

/// Sets a field if there is a value for it, and returns whether the field has changed.
fn update<T: PartialEq>(field: &mut T, value: Option<T>) -> bool {
    value.filter(|value| value != field).map(|value| *field = value).is_some()
}

/// The previous epoch is accepted from a member that owns only partitions of its assignment, because the
/// response with the new epoch may have been lost.
fn check_epoch(member: &Member, input: &HeartbeatInput) -> Result<(), Rejection> {
    if member.is_classic() {
        return Err(ResponseError::UnknownMemberId.into());
    }
    let current = &member.current;
    let missed_response = input.epoch < current.epoch
        && input.epoch == current.previous_epoch
        && input.owned.as_ref().is_some_and(|owned| owned.is_subset(&current.assigned));
    if input.epoch == current.epoch || missed_response {
        return Ok(());
    }
    let message = format!(
        "the member epoch is {}, not {}; the member must give up its partitions and rejoin",
        current.epoch, input.epoch
    );
    Err(Rejection::new(ResponseError::FencedMemberEpoch, message))
}
