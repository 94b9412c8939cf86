//! One member of a group that uses the consumer protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use uuid::Uuid;

use crate::group::classic::{JoinInput, Now, Token};
use crate::group::records::{CurrentAssignment, MemberMetadata, MemberState, PartitionSet};
use crate::principal::Principal;

/// The member epoch with which a member joins.
pub(super) const JOIN_EPOCH: i32 = 0;
/// The member epoch of a static member that has left and is expected to return.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// One member. `metadata`, `current` and `target` survive a crash.
#[derive(Debug, Default)]
pub struct Member {
    pub metadata: MemberMetadata,
    pub current: CurrentAssignment,
    pub target: PartitionSet,
    /// UTC ms of its first request, shown to operators.
    pub since_ms: i64,
    /// The topics that it subscribes to by name or by regular expression. Members with equal subscriptions
    /// share one set.
    pub(super) topics: Arc<BTreeSet<String>>,
    /// The member epoch since which it has owned each partition. Empty until its assignment first changes on
    /// this coordinator.
    pub(super) owned_since: BTreeMap<(Uuid, i32), i32>,
    /// `None` until its first heartbeat on this coordinator.
    pub(super) viewer: Option<Viewer>,
    /// The version of the topics against which its regular expression was resolved.
    pub(super) matched_version: Option<u64>,
    /// When its session expires (monotonic ms).
    pub(super) session_deadline_ms: u64,
    /// The member is removed unless it has taken its next step of a rebalance by this time (monotonic ms).
    pub(super) rebalance_deadline_ms: Option<u64>,
    /// The heartbeat interval in its last response.
    pub(super) interval_ms: Option<u64>,
    pub(super) delivery: Delivery,
    /// Of a classic member: its last SyncGroup response had no partitions.
    pub(super) is_idle: bool,
    pub(super) parked: Option<Box<ParkedJoin>>,
}

/// The identity whose permissions limit the topics that a regular expression matches.
#[derive(Clone, Debug)]
pub struct Viewer {
    pub principal: Principal,
    pub peer: SocketAddr,
}

/// Whether a member knows its current assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Delivery {
    #[default]
    Unsent,
    /// A response on this connection had the assignment. If the member changes connections, that response may
    /// be lost.
    SentOn(u64),
    Acknowledged,
}

/// The JoinGroup request of a held classic member, which waits for the switch.
#[derive(Debug)]
pub(super) struct ParkedJoin {
    pub token: Token,
    pub input: JoinInput,
    /// Monotonic ms.
    pub respond_by_ms: u64,
}

impl Member {
    pub(super) fn new(now: Now) -> Member {
        Member { since_ms: now.wall_ms, ..Member::default() }
    }

    /// The member after its client has given up all partitions. It keeps its subscription and the right to
    /// its assignment.
    pub(super) fn restarted(self, now: Now) -> Member {
        let current = CurrentAssignment { assigned: self.current.assigned, ..CurrentAssignment::default() };
        Member {
            metadata: self.metadata,
            current,
            target: self.target,
            topics: self.topics,
            ..Member::new(now)
        }
    }

    pub fn instance_id(&self) -> Option<&str> {
        self.metadata.instance_id.as_deref()
    }

    pub fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    /// Whether this is a static member that has left and may return. Its partitions are reserved until its
    /// session expires.
    pub fn has_left_temporarily(&self) -> bool {
        self.current.epoch == STATIC_LEAVE_EPOCH
    }

    pub(super) fn is_reconciled(&self, assignment_epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == assignment_epoch
    }

    /// The partitions that the member may be consuming.
    pub(super) fn owned(&self) -> impl Iterator<Item = (Uuid, i32)> {
        self.current.assigned.iter().chain(&self.current.revoking).copied()
    }

    /// Restarts its session. Only a classic member has a session timeout of its own.
    pub(super) fn keep_alive(&mut self, now: Now, session_timeout_ms: u64) {
        let own_ms = self.metadata.classic.as_ref().map(|classic| classic.session_timeout_ms.max(0) as u64);
        self.session_deadline_ms = now.mono_ms + own_ms.unwrap_or(session_timeout_ms);
    }

    /// Starts the member's rebalance timeout, unless the timeout is already running.
    pub(super) fn start_rebalance_timeout(&mut self, now: Now) {
        let timeout_ms = self.metadata.rebalance_timeout_ms.max(0) as u64;
        self.rebalance_deadline_ms.get_or_insert(now.mono_ms + timeout_ms);
    }

    /// When its parked request gets a response, or else when it expires. A parked member cannot send
    /// heartbeats.
    pub(super) fn deadline_ms(&self) -> u64 {
        let expires_ms = self.session_deadline_ms.min(self.rebalance_deadline_ms.unwrap_or(u64::MAX));
        self.parked.as_ref().map_or(expires_ms, |parked| parked.respond_by_ms)
    }
}
