//! What a link does to a group: it holds the members, stops them in order, or gives them a share of the
//! partitions.
//!
//! All three limit the partitions of the target assignment, so members see only ordinary rebalances. A member
//! learns of a change in its next heartbeat response, which also sets its heartbeat interval. The coordinator
//! shortens that interval for a group that a link owns, and again during a move. A held member that has the
//! shortest interval counts as **parked**.

use towpath_wire::private::WITHDRAWAL_MS;

use super::{ConsumerGroup, Context, Member};
use crate::group::classic::{Effects, Now};
use crate::group::records::MemberState;

/// The heartbeat interval of a member that waits for partitions during a move.
pub const MOVING_INTERVAL_MS: u64 = 100;
/// The longest default heartbeat interval of the classic clients, which choose their own.
const CLIENT_INTERVAL_MS: u64 = 5_000;

/// What the group's route means for its members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    /// A link owns the group.
    pub is_linked: bool,
    /// No member may own a partition.
    pub is_held: bool,
    /// Only the partitions below this one are consumed here.
    pub share: Option<i32>,
    /// Until then held members expect the switch (monotonic ms).
    pub parks_until_ms: u64,
}

impl ConsumerGroup {
    /// Applies a route. When a hold begins, members that still own partitions are removed: their commits
    /// fail, and they rejoin.
    pub fn follow(&mut self, cx: &Context, routing: Routing, effects: &mut Effects) {
        let before = std::mem::replace(&mut self.routing, routing);
        if routing.is_held && !before.is_held {
            self.withdrawn_until_ms = None;
            let evicted =
                self.ids_of(|member| member.has_left_temporarily() || member.owned().next().is_some());
            self.remove_all(cx.now, evicted, effects);
        } else if before.is_held && !routing.is_held {
            // The partitions of a member that crashed while it was held must not wait for its session to
            // expire.
            for member in self.members.values_mut() {
                let unknown_ms = cx.timing.heartbeat_interval_ms.max(CLIENT_INTERVAL_MS);
                let due_ms = cx.now.mono_ms + member.interval_ms.unwrap_or(unknown_ms);
                member.rebalance_deadline_ms = Some(due_ms + cx.timing.switch_grace_ms);
            }
        }
        self.refresh(cx);
        self.complete_parked_joins(cx, effects);
    }

    /// Revokes all partitions, or extends that stop. Unless a hold follows, the members resume after
    /// [`WITHDRAWAL_MS`].
    pub fn withdraw(&mut self, cx: &Context) {
        if !self.routing.is_held {
            self.withdrawn_until_ms = Some(cx.now.mono_ms + WITHDRAWAL_MS);
            self.refresh(cx);
        }
    }

    pub fn is_withdrawing(&self) -> bool {
        self.withdrawn_until_ms.is_some()
    }

    /// Whether no member owns a partition, or can get one.
    pub fn is_withdrawn(&self) -> bool {
        self.members.is_empty() || (self.is_stopped() && self.owned.is_empty())
    }

    /// How many held members would not get their partitions at once if the group were released now.
    pub fn unparked_count(&self) -> usize {
        let is_parked = |member: &Member| {
            member.parked.is_some()
                || member.interval_ms.is_some_and(|interval_ms| interval_ms <= MOVING_INTERVAL_MS)
        };
        self.members.values().filter(|member| self.routing.is_held && !is_parked(member)).count()
    }

    /// Whether the members are held or withdrawn.
    pub fn is_stopped(&self) -> bool {
        self.routing.is_held || self.withdrawn_until_ms.is_some()
    }

    /// Only partitions below this index are assigned.
    pub(super) fn partition_limit(&self) -> i32 {
        if self.is_stopped() { 0 } else { self.routing.share.unwrap_or(i32::MAX) }
    }

    pub(super) fn parks(&self, now: Now) -> bool {
        self.routing.is_held && now.mono_ms < self.routing.parks_until_ms
    }

    pub(super) fn heartbeat_interval_ms(&self, cx: &Context, member_id: &str) -> u64 {
        let waits = |member: &Member| member.current.state == MemberState::Unreleased;
        let limit_ms = if !self.routing.is_linked {
            u64::MAX
        } else if self.parks(cx.now)
            || self.withdrawn_until_ms.is_some()
            || self.members.get(member_id).is_some_and(waits)
        {
            MOVING_INTERVAL_MS
        } else {
            cx.timing.linked_heartbeat_interval_ms
        };
        cx.timing.heartbeat_interval_ms.min(limit_ms)
    }
}
