//! A group on an ordinary Kafka cluster, and Towpath's own member that prevents it from consuming there: a
//! fence member, a holder, or the anchor of seats. Each membership records which of the three it belongs to.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::{FenceHold, GroupMove, HoldKind};
use towpath_wire::client::admin::GroupMember;
use towpath_wire::client::{Client, TopicPartition, Urgency};

use crate::fence::{Fence, Membership};
use crate::holder::{Holder, Parking};
use crate::members::{self, Members};
use crate::positions::Committed;
use crate::seats::{Seats, Withheld, consumed_partitions, is_seat_member};
use crate::watch;

/// One group of the source, or of a Kafka cluster as the target. Errors name the source: see
/// [`LinkerError::at_target`].
pub struct KafkaGroup {
    client: Client,
    env: Env,
    group: String,
    /// Prevents consumers from joining.
    pub fence: Fence,
    /// Lets classic consumers join, but withholds their partitions.
    pub holder: Holder,
    /// Withholds the partitions of a KIP-848 group.
    pub seats: Seats,
    /// The member id of the holder that left last.
    departed_holder_id: Mutex<Option<String>>,
}

impl KafkaGroup {
    /// The instance IDs of Towpath's members are derived from `family`.
    pub fn new(client: Client, env: Env, family: &str, group: &str) -> KafkaGroup {
        let instance_id = GroupMove::new(family, group, env.now_ms()).fence_instance_id();
        KafkaGroup {
            fence: Fence::new(client.clone(), env.clone(), group, instance_id),
            holder: Holder::new(client.clone(), env.clone(), group, family),
            seats: Seats::new(client.clone(), env.clone(), group, family),
            client,
            env,
            group: group.into(),
            departed_holder_id: Mutex::default(),
        }
    }

    /// Describes the group, and separates Towpath's member from the other members.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn describe_group(&self) -> Result<Members, LinkerError> {
        members::describe_group(&self.client, Side::Source, &self.group, &self.own_instance_ids()).await
    }

    /// See [`consumed_partitions`].
    ///
    /// # Errors
    /// As [`KafkaGroup::describe_group`].
    pub async fn partitions(&self, description: &Members) -> Result<BTreeSet<TopicPartition>, LinkerError> {
        consumed_partitions(&self.client, &self.group, description).await
    }

    /// From the next generation on, assigns only the partitions that `record` leaves on the source.
    pub fn set_source_share(&self, record: &GroupMove) {
        self.holder.assign_from(record.left_at_source());
        self.seats.withhold(record.left_at_source().map_or(Withheld::All, Withheld::Below));
    }

    fn own_instance_ids(&self) -> [&str; 4] {
        let [holder, trigger] = self.holder.instance_ids();
        [holder, self.fence.instance_id(), trigger, self.seats.anchor_id()]
    }

    /// Whether the coordinator still knows exactly this membership; keeps it alive.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn heartbeat(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Watch => Box::pin(self.check_watch(hold)).await,
            // A heartbeat for each partition would fill a shared connection.
            HoldKind::Seats => Urgency::Urgent.scope(Box::pin(self.seats.heartbeat(hold))).await,
            HoldKind::Holder => self.holder.heartbeat(hold).await,
            HoldKind::Fence => self.fence.heartbeat(hold).await,
        }
    }

    /// Like [`KafkaGroup::heartbeat`], but does not wait for the rebalance of a held group.
    ///
    /// # Errors
    /// The coordinator is unavailable.
    pub async fn check_membership(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Watch => Box::pin(self.check_watch(hold)).await,
            HoldKind::Seats => Box::pin(self.seats.check_membership(hold)).await,
            HoldKind::Holder => self.holder.check_membership(hold).await,
            HoldKind::Fence => self.fence.heartbeat(hold).await,
        }
    }

    async fn check_watch(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        watch::check(&self.client, &self.group, hold, self.describe_group().await?).await
    }

    /// See [`Holder::park`]. KIP-848 members cannot be parked, because they send no request that waits.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn park(&self, hold: &FenceHold) -> Result<Parking, LinkerError> {
        match hold.kind() {
            HoldKind::Holder => self.holder.park(hold).await,
            HoldKind::Fence | HoldKind::Seats | HoldKind::Watch => Ok(Parking::Ready),
        }
    }

    /// See [`Holder::refresh_hold`].
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn refresh_hold(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Seats | HoldKind::Watch => self.check_membership(hold).await,
            HoldKind::Holder | HoldKind::Fence => self.holder.refresh_hold(hold).await,
        }
    }

    /// Commits as Towpath's member.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects a partition for a reason unrelated to the membership.
    pub async fn commit(&self, hold: &FenceHold, offsets: &Committed) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Watch => Box::pin(watch::commit(&self.client, &self.group, offsets)).await,
            HoldKind::Seats => Box::pin(self.seats.commit(hold, offsets)).await,
            HoldKind::Holder => self.holder.commit(hold, offsets).await,
            HoldKind::Fence => self.fence.commit(hold, offsets).await,
        }
    }

    /// Removes Towpath's member without joining first: only the member of `hold`, or, without `hold`, any of
    /// Towpath's members. If a newer member or another service's member has the same instance ID, that member
    /// stays and is returned.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn leave(
        &self,
        hold: Option<&FenceHold>,
        reason: &str,
    ) -> Result<Option<GroupMember>, LinkerError> {
        self.holder.remove_pending().await?;
        let hold = hold.filter(|hold| hold.kind() != HoldKind::Watch);
        match hold {
            Some(hold) if hold.kind() == HoldKind::Seats => {
                return self.seats.leave(Some(hold), reason).await;
            }
            Some(hold) if hold.kind() == HoldKind::Holder => {
                *self.departed_holder_id.lock() = Some(hold.member_id.clone());
                self.holder.leave(hold, reason).await?;
            }
            Some(hold) => return self.fence.leave(Some(hold), reason).await,
            None => drop(self.fence.leave(None, reason).await?),
        }
        // A member remains if a response was lost, if it was never journaled, or if the trigger's JoinGroup
        // was still in flight.
        while let Some(remaining_member) = self.describe_group().await?.fence {
            let is_trigger = remaining_member.instance_id.as_deref() == Some(self.holder.instance_ids()[1]);
            if hold.is_some() && !is_trigger && !self.is_own(hold, &remaining_member) {
                return Ok(Some(remaining_member));
            }
            if is_seat_member(&remaining_member) {
                self.seats.leave(None, reason).await?;
                continue;
            }
            if !is_trigger {
                *self.departed_holder_id.lock() = Some(remaining_member.member_id);
            }
            self.holder.leave_by_instance_id(reason).await?;
        }
        Ok(None)
    }

    /// Removes a holder that has left but reappears in `description`. Kafka stores a group only when a
    /// generation is complete. A coordinator that starts earlier loads the generation with the holder, and
    /// waits until the holder's session expires. Returns any other holder or anchor in `description`.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn ensure_left<'a>(
        &self,
        description: &'a Members,
    ) -> Result<Option<&'a GroupMember>, LinkerError> {
        if let Some(own_member) = description.fence.as_ref().filter(|own_member| is_seat_member(own_member)) {
            if own_member.instance_id.as_deref() == Some(self.seats.anchor_id()) {
                return Ok(Some(own_member));
            }
            // Without an anchor, these are joins of an abandoned stop that arrived after the release.
            self.seats.leave(Some(&self.hold_from_member(own_member)), "the group has been released").await?;
            return Ok(None);
        }
        let [instance_id, _] = self.holder.instance_ids();
        let holder = description
            .fence
            .as_ref()
            .filter(|own_member| own_member.instance_id.as_deref() == Some(instance_id));
        let Some(restored_holder) =
            holder.filter(|holder| self.departed_holder_id.lock().as_ref() == Some(&holder.member_id))
        else {
            return Ok(holder);
        };
        members::leave(
            &self.client,
            &self.group,
            &[&restored_holder.member_id],
            "the member had already left",
        )
        .await?;
        Ok(None)
    }

    /// Builds a membership from a described member. It has no generation, but suffices to remove that member.
    pub fn hold_from_member(&self, member: &GroupMember) -> FenceHold {
        let is_fence = member.instance_id.as_deref() == Some(self.fence.instance_id());
        FenceHold {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone().unwrap_or_else(|| member.member_id.clone()),
            generation: -1,
            session_timeout_ms: None,
            since_ms: self.env.now_ms(),
            assignors: if is_fence { Vec::new() } else { Holder::assignors_of(member) },
        }
    }

    /// Whether `member`, which has one of Towpath's instance IDs, belongs to `hold` or to a join of this
    /// process.
    pub fn is_own(&self, hold: Option<&FenceHold>, member: &GroupMember) -> bool {
        self.fence.is_own(hold, member) || self.holder.is_own(member)
    }

    /// How long the group stays held without this service. `None` until this process has joined the group.
    pub fn session_timeout_ms(&self) -> Option<u64> {
        let granted = [
            self.holder.session.granted_ms(),
            self.fence.session.granted_ms(),
            self.seats.session_timeout_ms(),
        ];
        granted.into_iter().flatten().min()
    }

    /// Whether committed offsets may expire although the group has a member. They do before KIP-211, which no
    /// cluster with static membership predates.
    pub fn may_expire_offsets(&self) -> bool {
        self.holder.identity.dynamic_session_ms().is_some()
            || self.fence.identity.dynamic_session_ms().is_some()
    }
}
