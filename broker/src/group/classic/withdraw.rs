//! Stops the members of a group gracefully, before its route leaves this broker: they finish what they have
//! polled, commit, and give up their partitions.
//!
//! To members this is a rebalance. Once all have joined, the coordinator itself leads their generation, and
//! assigns no partitions. Eager members commit before they join. Cooperative members keep consuming until
//! they learn that they own nothing; then they commit, and join again. No member may skip this generation:
//! kafka-python would resume at the offset that it had when it owned the partition last.
//!
//! Three kinds of groups are stopped differently:
//!
//! - The Java client's auto-commit commits before a cooperative member joins, and not when it revokes. What
//!   the member consumes while it waits for the others would be redelivered. So the generation stays, and
//!   each join gets the empty assignment at once.
//! - Members with a custom assignor may fail on an assignment without their user data. They stay in their
//!   JoinGroup requests.
//! - Eager members that the broker will forward also stay in their JoinGroup requests, which continue on the
//!   source. To these members, the rollback is one ordinary rebalance.

use std::collections::BTreeSet;

use towpath_wire::consumer::{
    NO_PARTITIONS, Subscription, can_own_nothing, is_cooperative, is_custom, subscription_user_data,
};
use towpath_wire::private::WITHDRAWAL_MS;

use super::hold::can_idle;
use super::{ClassicGroup, Effects, JoinResult, Member, Now, State, Token};

/// The progress of a graceful stop.
#[derive(Clone, Debug)]
pub(super) struct Withdrawal {
    /// The members resume consuming at this time, unless the link repeats its request (monotonic ms).
    until_ms: u64,
    /// Members that owned partitions and keep consuming while they join.
    owners: BTreeSet<String>,
    /// The members that may still own partitions; `None` until the generation without partitions begins.
    unrevoked: Option<BTreeSet<String>>,
    /// Members of a generation that stays, which have not fetched their empty assignment yet.
    awaiting_assignment: BTreeSet<String>,
    /// Whether the members wait in their joins, without another generation.
    parks: bool,
}

impl Member {
    /// Whether the member kept partitions when it last joined. The name of a custom assignor does not show
    /// whether it is cooperative.
    pub(super) fn owns_with_custom_assignor(&self) -> bool {
        let custom = self.protocols.first().filter(|protocol| is_custom(&protocol.name));
        custom
            .and_then(|protocol| Subscription::read(&protocol.metadata))
            .is_some_and(|read| !read.owned.is_empty())
    }
}

impl ClassicGroup {
    /// Begins to stop the members, or extends the stop that is in progress.
    pub fn withdraw(&mut self, now: Now, effects: &mut Effects) {
        let protocol_type = self.protocol_type.as_deref().unwrap_or_default();
        let parks = self.members.values().any(|member| !can_idle(protocol_type, member));
        self.begin_or_extend_withdrawal(now, parks, effects);
    }

    /// Like [`Self::withdraw`], but the members wait in their first join. They must be eager, because the
    /// join counts as proof that they have revoked their partitions.
    pub fn withdraw_eager(&mut self, now: Now, effects: &mut Effects) {
        let parks = true;
        self.begin_or_extend_withdrawal(now, parks, effects);
    }

    fn begin_or_extend_withdrawal(&mut self, now: Now, parks: bool, effects: &mut Effects) {
        let until_ms = now.mono_ms + WITHDRAWAL_MS;
        if let Some(withdrawal) = &mut self.withdrawal {
            withdrawal.until_ms = until_ms;
            return;
        }
        if self.held || !self.can_withdraw() || matches!(self.state, State::Empty | State::Dead) {
            return;
        }
        let keeps_consuming = self.protocol.as_deref().is_some_and(is_cooperative);
        let owners = self.members.values().filter(|member| {
            keeps_consuming && !member.assignment.is_empty() && member.assignment != NO_PARTITIONS
        });
        let owners = owners.map(|member| member.id.clone()).collect();
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut withdrawal =
            Withdrawal { until_ms, owners, unrevoked: None, awaiting_assignment: BTreeSet::new(), parks };
        // The user data of the Java client's cooperative assignor is a generation.
        let is_java = |member: &Member| {
            subscription_user_data(&member.metadata(protocol)).is_some_and(|data| data.len() == 4)
        };
        let is_settled = self.state == State::Stable && self.members.values().all(|member| member.has_synced);
        if is_cooperative(protocol) && is_settled && !parks && self.members.values().any(is_java) {
            withdrawal.awaiting_assignment = self.members.keys().cloned().collect();
            self.withdrawal = Some(withdrawal);
            return self.begin_revoking();
        }
        self.membership_changed(now, effects);
        self.withdrawal = Some(withdrawal);
        self.try_complete_join(now, effects);
    }

    /// Whether the members can be stopped gracefully.
    pub fn can_withdraw(&self) -> bool {
        let protocol_type = self.protocol_type.as_deref().unwrap_or_default();
        can_own_nothing(protocol_type, self.protocol.as_deref().unwrap_or_default())
            || self.members.values().all(|member| member.stream_thread().is_some())
    }

    /// Whether no member owns a partition.
    pub fn is_withdrawn(&self) -> bool {
        let unrevoked = self.withdrawal.as_ref().and_then(|withdrawal| withdrawal.unrevoked.as_ref());
        self.held
            || self.state == State::Empty
            || (self.withdraws_by_parking()
                && self
                    .members
                    .values()
                    .all(|member| member.is_joining() && !member.owns_with_custom_assignor()))
            || unrevoked.is_some_and(|unrevoked| !unrevoked.iter().any(|id| self.members.contains_key(id)))
    }

    /// Whether no generation may form, because the members wait in their joins for the change of route.
    pub(super) fn withdraws_by_parking(&self) -> bool {
        self.withdrawal.as_ref().is_some_and(|withdrawal| withdrawal.parks)
    }

    /// Whether this member must rejoin to get its empty assignment.
    pub(super) fn awaits_empty_assignment(&self, member_id: &str) -> bool {
        self.withdrawal.as_ref().is_some_and(|withdrawal| withdrawal.awaiting_assignment.contains(member_id))
    }

    /// Whether the stop no longer waits for this member.
    pub fn has_revoked(&self, member_id: &str) -> bool {
        let unrevoked = self.withdrawal.as_ref().and_then(|withdrawal| withdrawal.unrevoked.as_ref());
        unrevoked.is_some_and(|unrevoked| !unrevoked.contains(member_id))
    }

    /// Whether members are in the generation without partitions, in which a join is parked and starts no
    /// rebalance.
    pub(super) fn is_revoking(&self) -> bool {
        self.withdrawal.as_ref().is_some_and(|withdrawal| withdrawal.unrevoked.is_some())
    }

    /// Begins the generation without partitions once all members have joined. It has no leader that could
    /// assign any.
    pub(super) fn begin_revoking(&mut self) {
        let Some(withdrawal) = &mut self.withdrawal else { return };
        withdrawal.unrevoked = Some(self.members.keys().cloned().collect());
        for member in self.members.values_mut() {
            member.may_own_partitions = true;
            if member.has_active_tasks() || member.owns_with_custom_assignor() {
                withdrawal.owners.insert(member.id.clone());
            }
        }
        self.leader = None;
    }

    /// Handles a SyncGroup request in the generation without partitions.
    pub(super) fn revoke(&mut self, now: Now, member_id: &str, effects: &mut Effects) {
        if let (Some(withdrawal), Some(member)) = (&mut self.withdrawal, self.members.get_mut(member_id)) {
            withdrawal.awaiting_assignment.remove(member_id);
            member.assignment = member.empty_assignment();
        }
        if self.state == State::CompletingRebalance {
            let all =
                self.members.values().map(|member| (member.id.clone(), member.empty_assignment())).collect();
            self.assign(now, all);
        }
        self.complete_syncs(now, effects);
        if self.withdrawal.as_ref().is_some_and(|withdrawal| !withdrawal.owners.contains(member_id)) {
            self.mark_revoked(member_id);
        }
    }

    /// The JoinGroup result for a member that may have missed its empty assignment. The next SyncGroup
    /// repeats that assignment.
    pub(super) fn join_revoking(&self, member_id: &str) -> JoinResult {
        let own = || self.members.get(member_id)?.protocols.first().map(|protocol| protocol.name.clone());
        let protocol = self.protocol.clone().or_else(own);
        JoinResult { protocol, leader: String::new(), members: Vec::new(), ..self.join_result(member_id) }
    }

    /// Parks the join of a member that has revoked its partitions.
    pub(super) fn join_revoked(&mut self, now: Now, member_id: &str, token: Token, effects: &mut Effects) {
        // If another generation follows, the member has nothing to revoke in it, and does not join again.
        if let Some(withdrawal) = &mut self.withdrawal {
            withdrawal.owners.remove(member_id);
        }
        self.mark_revoked(member_id);
        self.park(now, member_id, token, effects);
    }

    fn mark_revoked(&mut self, member_id: &str) {
        if let Some(unrevoked) = self.withdrawal.as_mut().and_then(|withdrawal| withdrawal.unrevoked.as_mut())
        {
            unrevoked.remove(member_id);
        }
    }

    /// When the members resume consuming if the route has not changed (monotonic ms).
    pub fn withdrawn_until_ms(&self) -> Option<u64> {
        self.withdrawal.as_ref().map(|withdrawal| withdrawal.until_ms)
    }

    /// Prepares another generation without partitions, because a member was removed from the current one.
    pub(super) fn restart_withdrawal(&mut self) {
        if let Some(withdrawal) = &mut self.withdrawal
            && withdrawal.unrevoked.take().is_some()
        {
            withdrawal.awaiting_assignment.clear();
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Discards the state of the graceful stop.
    pub(super) fn forget_withdrawal(&mut self) {
        self.restart_withdrawal();
        self.withdrawal = None;
    }

    /// Lets the members resume consuming, because the route did not change.
    pub(super) fn end_withdrawal(&mut self, now: Now, effects: &mut Effects) {
        self.forget_withdrawal();
        self.members.values_mut().for_each(|member| member.may_own_partitions = false);
        self.membership_changed(now, effects);
    }
}
