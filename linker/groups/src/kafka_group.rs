//! A group on an ordinary Kafka cluster, and Towpath's own member that prevents it from consuming there: a fence member, a
//! holder, or the anchor of seats. Each membership records which of the three it belongs to.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::{FenceHold, GroupMove, HoldKind};
use towpath_wire::client::admin::GroupMember;
use towpath_wire::client::{Client, TopicPartition};

use crate::fence::{Fence, Membership};
use crate::holder::{Holder, Parking};
use crate::members::{self, Members};
use crate::positions::Committed;
use crate::seats::{Seats, consumed_partitions, is_of_seats};
use crate::together::GroupsTogether;
use crate::watch;

/// One group of the source, or of a Kafka cluster as the target. Errors name the source: see [`LinkerError::at_target`].
pub struct KafkaGroup {
    client: Client,
    env: Env,
    group: String,
    /// Keeps everybody out.
    pub fence: Fence,
    /// Keeps everybody in, without partitions.
    pub holder: Holder,
    /// The same for a KIP-848 group.
    pub seats: Seats,
    /// The member id of the holder that left last.
    left: Mutex<Option<String>>,
}

impl KafkaGroup {
    /// `group` as the link of `family` asks for it.
    pub fn new(client: Client, env: Env, family: &str, group: &str) -> KafkaGroup {
        let instance_id = GroupMove::new(family, group, env.now_ms()).fence_instance_id();
        KafkaGroup {
            fence: Fence::new(client.clone(), env.clone(), group, instance_id),
            holder: Holder::new(client.clone(), env.clone(), group, family),
            seats: Seats::new(client.clone(), env.clone(), group, family),
            client,
            env,
            group: group.into(),
            left: Mutex::default(),
        }
    }

    /// The group, our own member apart from the others.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses.
    pub async fn describe_group(&self) -> Result<Members, LinkerError> {
        members::describe_group(&self.client, Side::Source, &self.group, &self.ours()).await
    }

    /// The same, asked with other groups: a moment later.
    ///
    /// # Errors
    /// As [`KafkaGroup::describe_group`].
    pub async fn describe_batched(&self, groups: &GroupsTogether) -> Result<Members, LinkerError> {
        let described = groups.describe(&self.group).await.map(Some);
        members::read(Side::Source, &self.group, described, &self.ours())
    }

    /// See [`consumed_partitions`].
    ///
    /// # Errors
    /// As [`KafkaGroup::describe_group`].
    pub async fn partitions(&self, seen: &Members) -> Result<BTreeSet<TopicPartition>, LinkerError> {
        consumed_partitions(&self.client, &self.group, seen).await
    }

    fn ours(&self) -> [&str; 4] {
        let [holder, bell] = self.holder.instance_ids();
        [holder, self.fence.instance_id(), bell, self.seats.anchor_id()]
    }

    /// Whether the coordinator still knows exactly this membership; keeps it alive.
    ///
    /// # Errors
    /// The coordinator cannot be asked.
    pub async fn heartbeat(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Watch => Box::pin(self.check_watch(hold)).await,
            HoldKind::Seats => Box::pin(self.seats.heartbeat(hold)).await,
            HoldKind::Holder => self.holder.heartbeat(hold).await,
            HoldKind::Fence => self.fence.heartbeat(hold).await,
        }
    }

    /// The same, without waiting for members of a held group that come or go.
    ///
    /// # Errors
    /// The coordinator cannot be asked.
    pub async fn stands(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Watch => Box::pin(self.check_watch(hold)).await,
            HoldKind::Seats => Box::pin(self.seats.stands(hold)).await,
            HoldKind::Holder => self.holder.stands(hold).await,
            HoldKind::Fence => self.fence.heartbeat(hold).await,
        }
    }

    async fn check_watch(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        watch::check(&self.client, &self.group, hold, self.describe_group().await?).await
    }

    /// See [`Holder::park`]. KIP-848 members cannot be parked, because they send no request that waits.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses.
    pub async fn park(&self, hold: &FenceHold) -> Result<Parking, LinkerError> {
        match hold.kind() {
            HoldKind::Holder => self.holder.park(hold).await,
            HoldKind::Fence | HoldKind::Seats | HoldKind::Watch => Ok(Parking::Ready),
        }
    }

    /// See [`Holder::hold_again`].
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses.
    pub async fn hold_again(&self, hold: &FenceHold) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Seats | HoldKind::Watch => self.stands(hold).await,
            HoldKind::Holder | HoldKind::Fence => self.holder.hold_again(hold).await,
        }
    }

    /// Commits as our own member.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses a partition for another reason than the membership.
    pub async fn commit(&self, hold: &FenceHold, offsets: &Committed) -> Result<Membership, LinkerError> {
        match hold.kind() {
            HoldKind::Watch => Box::pin(watch::commit(&self.client, &self.group, offsets)).await,
            HoldKind::Seats => Box::pin(self.seats.commit(hold, offsets)).await,
            HoldKind::Holder => self.holder.commit(hold, offsets).await,
            HoldKind::Fence => self.fence.commit(hold, offsets).await,
        }
    }

    /// Our own member leaves: the given membership alone, or whichever there is. Never joins for this. Returns another member that
    /// carries its instance id, which stays: a newer one, or another service's.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses.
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
                *self.left.lock() = Some(hold.member_id.clone());
                self.holder.leave(hold, reason).await?;
            }
            Some(hold) => return self.fence.leave(Some(hold), reason).await,
            None => drop(self.fence.leave(None, reason).await?),
        }
        // A lost answer, one that was never journaled, or a bell whose join was still on its way.
        while let Some(left) = self.describe_group().await?.fence {
            let is_bell = left.instance_id.as_deref() == Some(self.holder.instance_ids()[1]);
            if hold.is_some() && !is_bell && !self.is_own(hold, &left) {
                return Ok(Some(left));
            }
            if is_of_seats(&left) {
                self.seats.leave(None, reason).await?;
                continue;
            }
            if !is_bell {
                *self.left.lock() = Some(left.member_id);
            }
            self.holder.leave_by_name(reason).await?;
        }
        Ok(None)
    }

    /// Removes the holder that has left, if it is `seen` again. Kafka stores a group only when a generation is complete: a coordinator that
    /// starts before that loads the one with the holder, and waits for it until its session ends. Returns any other holder that is seen.
    ///
    /// # Errors
    /// The coordinator cannot be asked, or refuses.
    pub async fn stay_away<'a>(&self, seen: &'a Members) -> Result<Option<&'a GroupMember>, LinkerError> {
        if let Some(ours) = seen.fence.as_ref().filter(|ours| is_of_seats(ours)) {
            if ours.instance_id.as_deref() == Some(self.seats.anchor_id()) {
                return Ok(Some(ours));
            }
            // Without an anchor, these are joins of an abandoned stop that arrived after the release.
            self.seats.leave(Some(&self.seen(ours)), "the group has been released").await?;
            return Ok(None);
        }
        let [instance_id, _] = self.holder.instance_ids();
        let holder = seen.fence.as_ref().filter(|ours| ours.instance_id.as_deref() == Some(instance_id));
        let Some(back) = holder.filter(|holder| self.left.lock().as_ref() == Some(&holder.member_id)) else {
            return Ok(holder);
        };
        members::leave(&self.client, &self.group, &[&back.member_id], "the member had already left").await?;
        Ok(None)
    }

    /// The membership of a member that was looked at: enough to make just that one leave.
    pub fn seen(&self, member: &GroupMember) -> FenceHold {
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

    /// Whether a member that carries an instance id of ours is the given membership, or one that this process was given.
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

    /// Whether committed offsets may expire although the group has a member. They do before KIP-211, which no cluster with static
    /// membership predates.
    pub fn may_expire_offsets(&self) -> bool {
        self.holder.identity.dynamic_session_ms().is_some()
            || self.fence.identity.dynamic_session_ms().is_some()
    }
}
