//! How the holder becomes the leader of a group whose members the bundled broker is about to adopt.
//!
//! The broker buffers the requests of these *frozen* members, so they notice neither the rebalance nor their
//! removal, and continue to consume. No other member may therefore get a partition. A *late* member, which
//! joins on the source meanwhile, could be elected when the old leader is removed. So an unused member ID
//! (KIP-394) keeps the rebalance open until the holder has been the only member.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::LeaveGroupRequest;
use kafka_protocol::protocol::Request;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::failpoint;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::GroupMember;

use super::{HELD_REJOIN_TIMEOUT, Holder, HolderState, JOIN_TIMEOUT, PREPARING, by_id};
use crate::members::Members;

/// LeaveGroup removes several members at once from this version on (Kafka 2.4).
const BATCH_LEAVE_VERSION: i16 = 3;
/// How often late members are removed, and how many generations they may cause afterwards.
const ROUNDS_MAX: usize = 20;

impl Holder {
    /// Whether the cluster supports the requests of [`Holder::replace_frozen`].
    pub fn can_replace_frozen(&self) -> bool {
        self.client.supports(LeaveGroupRequest::KEY, BATCH_LEAVE_VERSION)
    }

    /// Removes the `frozen` members, and leads the group. They are added to `removed` first, because this may
    /// fail or be dropped. `None`: the holder does not lead, so the members must be thawed and stopped.
    ///
    /// # Errors
    /// The coordinator does not respond, or rejects a request.
    pub async fn replace_frozen(
        &self,
        frozen: &Members,
        removed: &mut Vec<GroupMember>,
    ) -> Result<Option<FenceHold>, LinkerError> {
        let _joining = self.joining.lock().await;
        *self.local_state.lock() = HolderState::default();
        let (assignors, connection) = (super::offered_assignors(&frozen.protocol), self.connection().await?);
        let unused = self
            .begin(&connection, self.join_as_trigger(&assignors, &[]).with_group_instance_id(None))
            .await?;
        let unused =
            unused.wait_within(JOIN_TIMEOUT).await.map_err(|error| self.request_error("join", error))?;
        if unused.error_code != ResponseError::MemberIdRequired.code() {
            return Ok(None);
        }
        let joined = loop {
            let join = self.begin(&connection, self.join("", &assignors, self.subscription())).await?;
            let mut response = std::pin::pin!(join.wait_within(JOIN_TIMEOUT));
            let description = tokio::select! {
                biased;
                early = &mut response => {
                    let code = ResponseError::InvalidSessionTimeout;
                    if early.is_ok_and(|early| early.error_code == code.code()) {
                        self.prepare_retry(code, "JoinGroup")?;
                        continue;
                    }
                    None
                }
                description = self.await_member_visible(&self.instance_id, "") => description?,
            };
            // A static member that replaces a frozen member gets its partitions without a rebalance.
            let is_intact = description.is_some_and(|description| {
                let is_member =
                    |one: &GroupMember| description.live.iter().any(|it| it.member_id == one.member_id);
                description.state == PREPARING && frozen.live.iter().all(is_member)
            });
            let is_alone = is_intact && self.remove_others(&frozen.live, removed).await?;
            if !is_alone {
                self.leave_by_instance_id("the group has changed").await?;
            }
            self.remove(vec![by_id(&unused.member_id)], "the rebalance may complete").await?;
            if !is_alone {
                return Ok(None);
            }
            break response.await.map_err(|error| self.request_error("join", error))?;
        };
        if joined.error_code != 0 || joined.leader != joined.member_id {
            return Ok(None);
        }
        let mut hold = self.assign(&joined, &connection, &assignors).await?;
        let mut rounds = 0..ROUNDS_MAX;
        while hold.is_none() && rounds.next().is_some() {
            hold = self.withhold(&joined.member_id, &assignors, HELD_REJOIN_TIMEOUT).await?;
        }
        Ok(hold)
    }

    /// Returns whether the holder was the only member of the open rebalance, which makes it the leader.
    async fn remove_others(
        &self,
        frozen: &[GroupMember],
        removed: &mut Vec<GroupMember>,
    ) -> Result<bool, LinkerError> {
        failpoint::wait(&self.env, "adoption:before:evict").await;
        removed.extend_from_slice(frozen);
        self.evict_members(frozen).await?;
        failpoint::reach(|| "adoption:after:evict".into());
        for _ in 0..ROUNDS_MAX {
            let description = self.describe_group(&[&self.instance_id]).await?;
            if description.state != PREPARING || description.fence.is_none() {
                break;
            }
            if description.live.is_empty() {
                return Ok(true);
            }
            self.evict_members(&description.live).await?;
        }
        Ok(false)
    }
}
