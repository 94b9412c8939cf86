//! What the coordinator knows about a group's forwarded members. Nothing of it is stored: their heartbeats
//! rebuild the list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use towpath_wire::client::TopicPartition;
use towpath_wire::consumer::{Subscription, read_assignment};
use towpath_wire::private::{DroppedMetadata, ForwardingState, LinkGroupMember};

use super::InFlight;
use super::adoption::Freeze;
use super::problems::Problems;
use crate::client::ClientContext;
use crate::group::classic::{JoinInput, Now, Protocol};
use crate::group::state::Group;

/// Kafka's default session timeout, for members whose own is unknown.
pub(super) const DEFAULT_SESSION_MS: u64 = 45_000;
/// Counted from the last such commit, or from the last request of a member that is held for it. It outlasts
/// an application's restart.
pub(super) const TRANSACTIONAL_FOR_MS: u64 = 120_000;
const EXPIRY_INTERVAL_MS: u64 = 500;

#[derive(Default)]
pub(in crate::group) struct Roster {
    /// By their member ID on the source.
    pub(super) members: BTreeMap<String, ForwardedMember>,
    /// Members that are no longer forwarded, and that the source still has.
    pub(super) departed: BTreeMap<String, ForwardedMember>,
    /// Members without partitions whose coordinator has changed, until they join again or this time passes
    /// (monotonic ms).
    pub(super) moved: BTreeMap<String, u64>,
    /// Counts the changes of the coordinator.
    pub(super) switch_count: u64,
    pub(super) in_flight: Arc<()>,
    pub(super) freeze: Option<Freeze>,
    pub(super) adopted_members: u32,
    /// Topics that members on the source subscribe to, and that a forwarded leader could not assign.
    pub(super) foreign_topics: BTreeSet<String>,
    /// When to check `foreign_topics` on the source again (monotonic ms).
    pub(super) recheck_ms: u64,
    /// Up to which offset the link has confirmed that a written-back partition is identical on both clusters.
    pub(super) confirmed: BTreeMap<(String, i32), i64>,
    /// Until this time, commits do not wait for the write-back, because such a wait has just timed out
    /// (monotonic ms).
    pub(super) stalled_until_ms: u64,
    /// The same for the wait of commit metadata.
    pub(super) metadata_stalled_until_ms: u64,
    /// The partition and the time (monotonic ms) of the last commit metadata that was dropped and may be missed.
    pub(super) dropped_metadata: Option<(TopicPartition, u64)>,
    /// Until then the group counts as one whose offsets are committed in transactions (monotonic ms).
    pub(super) transactional_until_ms: u64,
    pub(super) problems: Problems,
    next_expiry_ms: u64,
}

#[derive(Default)]
pub(super) struct ForwardedMember {
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// The connection of its last request.
    pub connection_id: u64,
    pub closed: CancellationToken,
    pub since_ms: i64,
    /// On the monotonic clock.
    pub expires_ms: u64,
    pub topics: BTreeSet<String>,
    pub uses_consumer_protocol: bool,
    /// Its first join is in progress, so the roster lists it under an ID that the source does not know.
    pub is_provisional: bool,
    /// Its last JoinGroup request, unless another broker forwarded that.
    pub join: Option<JoinInput>,
    /// The last generation that it joined.
    pub generation: Generation,
    /// `None` during a rebalance.
    pub assignment: Option<Bytes>,
}

#[derive(Clone, Default)]
pub(super) struct Generation {
    pub id: i32,
    pub leader: String,
}

impl ForwardedMember {
    pub fn session_ms(&self) -> u64 {
        self.join.as_ref().map_or(DEFAULT_SESSION_MS, |join| join.session_timeout_ms.max(0) as u64)
    }

    /// Whether the member is known to have no partitions, so that it loses nothing with its membership.
    pub fn owns_nothing(&self) -> bool {
        self.join.as_ref().is_some_and(|join| claims_nothing(&join.protocols))
            && self.assignment.as_ref().is_none_or(|assignment| read_assignment(assignment).is_empty())
    }
}

/// Whether a member has revoked all its partitions before this join. Only cooperative members keep some
/// (KIP-429).
pub(super) fn claims_nothing(protocols: &[Protocol]) -> bool {
    protocols
        .iter()
        .all(|protocol| Subscription::read(&protocol.metadata).is_some_and(|read| read.owned.is_empty()))
}

impl Roster {
    pub(in crate::group) fn has_client(&self, id: &str, host: &str) -> bool {
        self.members.values().any(|member| member.client_id == id && member.client_host == host)
    }

    pub(super) fn begin_request(&self) -> InFlight {
        InFlight { switch_count: self.switch_count, _counted: Arc::clone(&self.in_flight) }
    }

    /// Adds the member if it is unknown, and restarts its session timeout.
    pub(super) fn record_activity(
        &mut self,
        ctx: &ClientContext,
        now: Now,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> &mut ForwardedMember {
        let member = self.members.entry(member_id.to_owned()).or_insert_with(|| ForwardedMember {
            instance_id: instance_id.map(str::to_owned),
            client_id: ctx.client_id.to_string(),
            client_host: ctx.client_host.to_string(),
            since_ms: now.wall_ms,
            ..ForwardedMember::default()
        });
        (member.connection_id, member.closed) = (ctx.connection_id, ctx.closed.clone());
        member.expires_ms = now.mono_ms + member.session_ms();
        member
    }

    /// Ends an expired freeze, and removes the members whose sessions have expired.
    pub(super) fn expire(&mut self, now: Now) {
        self.freeze.take_if(|freeze| freeze.until_ms <= now.mono_ms);
        if self.freeze.is_some() || now.mono_ms < self.next_expiry_ms {
            return;
        }
        self.next_expiry_ms = now.mono_ms + EXPIRY_INTERVAL_MS;
        self.members.retain(|_, member| {
            member.expires_ms > now.mono_ms && !(member.is_provisional && member.closed.is_cancelled())
        });
        self.moved.retain(|_, expires_ms| *expires_ms > now.mono_ms);
    }
}

impl Group {
    pub(in crate::group) fn forwarding_state(&mut self, now: Now) -> Option<ForwardingState> {
        let settings = self.forwarding()?.clone();
        self.roster.expire(now);
        let members = self.roster.members.iter().filter(|(_, member)| !member.is_provisional);
        let members = members.map(|(id, member)| LinkGroupMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            held: false,
            since_ms: member.since_ms,
            topics: Vec::new(),
        });
        Some(ForwardingState {
            settings,
            members: members.collect(),
            problems: if self.forwards() { self.roster.problems.current(now) } else { Vec::new() },
            is_frozen: self.roster.freeze.as_ref().is_some_and(|freeze| freeze.record.is_some()),
            not_frozen: None,
            return_obstacle: None,
            adopted_members: self.roster.adopted_members,
            dropped_metadata: self.roster.dropped_metadata.as_ref().map(|(id, at_ms)| DroppedMetadata {
                topic: id.topic.clone(),
                partition: id.partition,
                age_ms: now.mono_ms.saturating_sub(*at_ms),
            }),
        })
    }

    /// How many members have left this coordinator, and have not sent their join to the source yet.
    pub(in crate::group) fn returning_count(&self) -> usize {
        if self.forwards() { self.roster.moved.len() } else { 0 }
    }
}
