//! Revokes partitions from the members of a group that the holder leads. Cooperative members need two
//! generations for it: one tells them to revoke, and the next shows that they have.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::JoinGroupResponse;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::Connection;
use towpath_wire::client::admin::GroupMember;

use super::share::GroupAssignment;
use super::stop::StopState;
use super::{Holder, Removed};

impl Holder {
    /// Reduces the members' partitions to the share that [`Holder::assign_from`] has set. They finish their
    /// last poll and commit first. Members that take longer than `stop_timeout` are removed.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn narrow(
        &self,
        hold: &FenceHold,
        stop_timeout: Duration,
        removed: &mut Removed,
    ) -> Result<FenceHold, LinkerError> {
        let _joining = self.joining.lock().await;
        let report = self.unconfirmed.report_to(removed);
        self.withdraw(&self.current_hold(hold), None, stop_timeout, &mut report.removed.late).await
    }

    /// Ends a stop, once the holder has `joined` as the leader.
    pub(super) async fn lead(
        &self,
        joined: &JoinGroupResponse,
        connection: &Connection,
        stopping: &mut StopState<'_>,
    ) -> Result<FenceHold, LinkerError> {
        let leader = self.hold_of(joined, &stopping.assignors);
        let (timeout, late) = (stopping.stop_timeout, &mut stopping.removed.late);
        let mut completed = self.assign(joined, connection, &leader.assignors).await?;
        // In a group without other members, there is no trigger to remove, and no need for another login.
        if completed.is_none() && joined.members.len() == 1 && stopping.description.live.is_empty() {
            let joined =
                self.join_as_leader(connection, &leader.member_id, &leader.assignors, Some(timeout), late);
            completed = self.assign(&joined.await?, connection, &leader.assignors).await?;
        }
        self.withdraw(&leader, completed, timeout, late).await
    }

    /// Leads generations until no member owns a partition outside its assignment. `completed` is the first
    /// generation, if it is already complete. Members that take longer than `stop_timeout` are removed and
    /// added to `late`.
    async fn withdraw(
        &self,
        leader: &FenceHold,
        mut completed: Option<FenceHold>,
        stop_timeout: Duration,
        late: &mut Vec<GroupMember>,
    ) -> Result<FenceHold, LinkerError> {
        let deadline = self.env.elapsed() + stop_timeout;
        loop {
            if let Some(hold) = completed {
                let GroupAssignment { revoking, mut idle, .. } =
                    self.local_state.lock().assignment.clone().unwrap_or_default();
                if revoking.is_empty() {
                    return Ok(hold);
                }
                if !self.await_revocation(&hold, deadline).await? {
                    let members = self.live_members_among(&revoking).await?;
                    self.evict_late(&members).await?;
                    late.extend(members);
                }
                // Idle members are removed: they own nothing, and would delay this rebalance until their next
                // heartbeat.
                idle.remove(&hold.member_id);
                if !idle.is_empty() {
                    let members = self.live_members_among(&idle).await?;
                    self.evict_members(&members).await?;
                }
            }
            let remaining = Some(deadline.saturating_sub(self.env.elapsed()));
            let (joined, connection) =
                self.rejoin(&leader.member_id, &leader.assignors, remaining, late).await?;
            if joined.error_code == 0 && joined.leader != joined.member_id {
                return Err(LinkerError::Answer {
                    side: Side::Source,
                    problem: format!(
                        "the holder is no longer the leader of group {}: the group coordinator has changed",
                        self.group
                    ),
                    fix: "retry the command".into(),
                });
            }
            completed = self.assign(&joined, &connection, &leader.assignors).await?;
        }
    }

    async fn live_members_among(&self, ids: &BTreeSet<String>) -> Result<Vec<GroupMember>, LinkerError> {
        let description = self.describe_group(&self.instance_ids()).await?;
        Ok(description.live.into_iter().filter(|member| ids.contains(&member.member_id)).collect())
    }
}
