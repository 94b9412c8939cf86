//! The route of a group on a Kafka target, whose coordinator has no concept of routes.
//!
//! Unless the route is `target`, Towpath's holder leads the group there, as it does on the source after a
//! cutover. This module stores nothing: the journal records where the group may consume, and the coordinator
//! reports whether the holder is a member. A KIP-848 group has seats instead (`seating`), which can also
//! withhold some partitions on the route `target`.

mod expiry;
mod seating;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{FenceHold, GroupMove, GroupState, HoldKind, MoveKind};
use towpath_wire::client::admin::CommittedOffset;
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::{GroupOffset, GroupOp, LinkGroupMember, LinkGroupState, Route};

pub use self::expiry::ExpiredHold;
use self::expiry::HoldHistory;
use crate::fence::{JOIN_RETRY_BACKOFF, JoinOutcome, Membership};
use crate::holder::{Holder, Parking, Removed, ResumeTimes, opaque_assignor};
use crate::kafka_group::KafkaGroup;
use crate::members::{self, Members};
use crate::pause_limit::PauseLimit;
use crate::positions::{Committed, committed};
use crate::seats::Seats;

/// A member that the holder has removed rejoins within this time, after its next heartbeat.
const REJOINED_WITHIN: Duration = Duration::from_secs(10);

/// The state of one group on a Kafka target.
pub(crate) struct HeldRoute {
    client: Client,
    /// The source, which shows the group's assignor before any member has joined on the target.
    source: Option<Client>,
    name: String,
    group: KafkaGroup,
    plan: GroupPlan,
    pause_limit: PauseLimit,
    route: Mutex<Option<Route>>,
    /// After a partial cutover, the members consume the partitions below this number.
    share: Mutex<Option<i32>>,
    /// Whether the last description had seats.
    has_seats: AtomicBool,
    /// When the group on the source is described next, on the monotonic clock.
    next_source_check_at: Mutex<Duration>,
    /// Towpath's membership. Every operation that changes the group holds this lock.
    hold: tokio::sync::Mutex<Option<FenceHold>>,
    /// Whether the last description contained one of Towpath's members.
    has_own_member: AtomicBool,
    history: Mutex<HoldHistory>,
    expiry_found: Notify,
    /// The number of members in the last stop, and until when they count as held without having rejoined.
    rejoining: Mutex<(usize, Duration)>,
}

/// What a group's journal record implies for the target.
struct RecordedRoute {
    route: Route,
    share: Option<i32>,
    /// Whether Towpath's member must withhold any partition.
    is_held: bool,
}

impl HeldRoute {
    pub(crate) fn new(
        client: Client,
        source: Option<Client>,
        family: &str,
        group: &GroupPlan,
        pause_limit: PauseLimit,
    ) -> HeldRoute {
        HeldRoute {
            // The instance IDs get a suffix, because this cluster may be the source of the family's next
            // migration.
            group: KafkaGroup::new(
                client.clone(),
                client.env().clone(),
                &format!("{family}-target"),
                &group.name,
            ),
            client,
            source,
            name: group.name.clone(),
            pause_limit,
            plan: group.clone(),
            route: Mutex::default(),
            share: Mutex::default(),
            has_seats: AtomicBool::new(false),
            next_source_check_at: Mutex::default(),
            hold: tokio::sync::Mutex::default(),
            has_own_member: AtomicBool::new(false),
            history: Mutex::default(),
            expiry_found: Notify::new(),
            rejoining: Mutex::default(),
        }
    }

    /// Restores the route, the share and the hold from the group's journal record.
    pub(crate) async fn declare(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let mut hold = self.hold.lock().await;
        let RecordedRoute { route, share, is_held } = self.recorded_route(record).await?;
        self.set_share(share);
        if is_held {
            self.ensure_hold(&mut hold).await?;
        }
        *self.route.lock() = Some(route);
        Ok(())
    }

    /// Sends a heartbeat for the member that an earlier process has left in the group, if `record` needs that
    /// member. It neither creates nor removes a hold.
    pub(crate) async fn renew_earlier_hold(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let mut hold = self.hold.lock().await;
        let RecordedRoute { share, is_held, .. } = self.recorded_route(record).await?;
        if !is_held {
            return Ok(());
        }
        self.set_share(share);
        if hold.is_none() {
            *hold = self.earlier_hold(&self.group.describe_group().await?);
        }
        if let Some(known) = &*hold
            && self.group.heartbeat(known).await? != Membership::Present
        {
            *hold = None;
        }
        Ok(())
    }

    async fn recorded_route(&self, record: &GroupMove) -> Result<RecordedRoute, LinkerError> {
        use GroupState as S;
        let is_rollback = record.verb == Some(MoveKind::Rollback);
        let mut share = record.share;
        let (route, is_held) = match record.state {
            S::OnTarget | S::Completing | S::Completed => (Route::Target, false),
            S::Verifying if !is_rollback => (Route::Target, false),
            S::Recorded
                if !is_rollback && Safeguard::SwitchDetected.is_on() && self.has_switched(record).await? =>
            {
                (Route::Target, false)
            }
            _ if record.share_before.is_some() => {
                share = record.share_before;
                (Route::Target, false)
            }
            S::Recorded => (Route::Draining, true),
            S::Preflight if is_rollback => (Route::Target, false),
            // This rollback is undone next, which removes any member of Towpath's.
            S::Fencing | S::Draining | S::FinalOffsets | S::Undoing if is_rollback => {
                (Route::Draining, false)
            }
            _ => (Route::Source, true),
        };
        let share = if route == Route::Target { share } else { None };
        Ok(RecordedRoute { route, share, is_held: is_held || share.is_some() })
    }

    /// Whether a switch took effect before a crash. Repeating it would rewind the committed offsets.
    async fn has_switched(&self, record: &GroupMove) -> Result<bool, LinkerError> {
        let now = committed(&self.client, &self.name).await?;
        let has_final_offsets = record.finals.iter().filter(|at| record.moves(at.partition)).all(|at| {
            now.get(&TopicPartition::new(at.topic.as_str(), at.partition))
                .is_some_and(|now| now.offset >= at.target_offset)
        });
        Ok(match record.share {
            Some(share) => has_final_offsets && !self.group.seats.has_seat_below(share).await?,
            None => has_final_offsets && self.group.describe_group().await?.fence.is_none(),
        })
    }

    /// Emulates the bundled broker's handling of a LinkGroup request. The future is boxed, because it would
    /// otherwise enlarge the future of every step of a move.
    pub(crate) fn execute(&self, op: GroupOp) -> BoxFuture<'_, Result<LinkGroupState, LinkerError>> {
        Box::pin(async move {
            match op {
                GroupOp::Declare | GroupOp::Describe | GroupOp::Park | GroupOp::ServeOffsets { .. } => {}
                // A Kafka cluster cannot forward, which the state shows.
                GroupOp::Forward { .. }
                | GroupOp::Freeze { .. }
                | GroupOp::Thaw
                | GroupOp::KeepHolder { .. }
                | GroupOp::Confirm { .. } => {}
                GroupOp::Sync { offsets } => self.commit(&mut *self.hold.lock().await, offsets).await?,
                GroupOp::Route { to, offsets, share, .. } => self.switch(to, offsets, share).await?,
                GroupOp::Withdraw => self.withdraw(true, &mut Removed::default()).await?,
                GroupOp::Standby { tasks } => self.group.holder.set_standby_tasks(tasks),
                GroupOp::Forget => self.forget().await?,
            }
            self.describe().await
        })
    }

    async fn describe(&self) -> Result<LinkGroupState, LinkerError> {
        let route = *self.route.lock();
        let share = self.share();
        let (description, offsets) =
            tokio::try_join!(self.group.describe_group(), committed(&self.client, &self.name))?;
        if route == Some(Route::Target) {
            self.remember_offsets(&offsets, |partition| share.is_none_or(|share| partition < share));
        }
        self.has_own_member.store(description.fence.is_some(), Ordering::Relaxed);
        self.has_seats.store(Seats::are_present(&description), Ordering::Relaxed);
        let held = description.fence.is_some() && route != Some(Route::Target);
        let (stopped, until) = *self.rejoining.lock();
        let rejoining = if held && self.client.env().elapsed() < until {
            stopped.saturating_sub(description.live.len())
        } else {
            0
        };
        let members = description.live.into_iter().map(|member| LinkGroupMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            client_host: member.client_host,
            held,
            since_ms: 0,
            // Kafka does not report the topics that a regular expression matches.
            topics: if member.regex.is_some() { Vec::new() } else { member.subscribed },
        });
        let offsets = offsets.into_iter().map(|(TopicPartition { topic, partition }, at)| GroupOffset {
            topic,
            partition,
            offset: at.offset,
            leader_epoch: -1,
            metadata: at.metadata,
        });
        Ok(LinkGroupState {
            group: self.name.clone(),
            route,
            classic_state: description.state,
            is_withdrawn: held,
            held_fetchers: rejoining as u32,
            members: members.collect(),
            offsets: offsets.collect(),
            ..LinkGroupState::default()
        })
    }

    pub(crate) fn hold_timeout_ms(&self) -> Option<u64> {
        if self.has_own_member.load(Ordering::Relaxed) { self.group.session_timeout_ms() } else { None }
    }

    pub(crate) async fn can_hold(&self) -> Result<bool, LinkerError> {
        let description = self.group.describe_group().await?;
        if Seats::are_required(&description) && !description.live.is_empty() {
            return self.can_seat(&description).await;
        }
        Ok(description.live.is_empty() || self.group.holder.can_hold_here(&description).await?)
    }

    /// Makes the held members wait in JoinGroup, so that they resume directly after a switch, and not only at
    /// their next heartbeat. [`Parking::NoTrigger`] is the exception.
    pub(crate) async fn park(&self) -> Result<Parking, LinkerError> {
        let hold = &mut *self.hold.lock().await;
        let hold = self.ensure_hold(hold).await?;
        self.group.park(&hold).await
    }

    /// See [`Holder::parking`].
    pub(crate) fn parking(&self) -> Parking {
        self.group.holder.parking()
    }

    /// Revokes the partitions of the members on the target. See [`Holder::stop`].
    pub(crate) async fn withdraw(&self, in_order: bool, removed: &mut Removed) -> Result<(), LinkerError> {
        let mut hold = self.hold.lock().await;
        if self.share().is_some() {
            self.check_expiry(&mut hold).await?;
        }
        // The route is set first. If the stop is cancelled, the switch back to `target` then removes
        // Towpath's members.
        *self.route.lock() = Some(Route::Draining);
        if self.set_share(None).is_some() {
            *hold = None;
        }
        if hold.is_some() {
            return Ok(());
        }
        *hold = Some(self.stop(in_order, removed).await?);
        self.confirm_hold();
        Ok(())
    }

    pub(crate) fn resume_times(&self) -> watch::Receiver<ResumeTimes> {
        self.group.holder.resume_times()
    }

    async fn switch(
        &self,
        to: Route,
        offsets: Vec<GroupOffset>,
        share: Option<i32>,
    ) -> Result<(), LinkerError> {
        let from = *self.route.lock();
        match (from == Some(Route::Target), to == Route::Target) {
            (true, true) if self.share() == share => {}
            (true, false) => self.withdraw(false, &mut Removed::default()).await?,
            (false, false) => drop(self.ensure_hold(&mut *self.hold.lock().await).await?),
            (_, true) => {
                let mut hold = self.hold.lock().await;
                // An undone rollback has no offsets, whose commit would check the hold.
                if offsets.is_empty() {
                    self.check_expiry(&mut hold).await?;
                }
                self.commit(&mut hold, offsets).await?;
                // The route is set before the members resume, so that no retry commits these offsets again.
                *self.route.lock() = Some(to);
                self.set_share(share);
                match share {
                    Some(_) => drop(self.ensure_hold(&mut hold).await?),
                    None => self.leave(&mut hold).await?,
                }
            }
        }
        *self.route.lock() = Some(to);
        Ok(())
    }

    async fn forget(&self) -> Result<(), LinkerError> {
        let mut hold = self.hold.lock().await;
        *self.route.lock() = None;
        self.set_share(None);
        self.leave(&mut hold).await
    }

    /// Keeps Towpath's membership alive, and holds new members.
    pub(crate) async fn renew_hold(&self, is_at_rest: bool) -> Result<(), LinkerError> {
        let Ok(mut hold) = self.hold.try_lock() else { return Ok(()) };
        let route = *self.route.lock();
        let is_shared = self.share().is_some();
        match (route, hold.clone()) {
            // The JoinGroup request of a cancelled move may have arrived late.
            (Some(Route::Target), _) if !is_shared && self.has_own_member.load(Ordering::Relaxed) => {
                self.leave(&mut hold).await?
            }
            (Some(route), known) if route == Route::Source || is_shared => {
                if let Some(known) = known {
                    if is_at_rest && known.kind() == HoldKind::Holder {
                        self.group.holder.refresh_hold(&known).await?;
                    }
                    match self.group.heartbeat(&known).await? {
                        Membership::Present => self.confirm_hold(),
                        Membership::Gone(_) => self.clear_lost_hold(&mut hold).await?,
                    }
                }
                if is_at_rest && !is_shared {
                    self.reconcile_with_source(&mut hold).await?;
                }
                if hold.is_none() {
                    self.ensure_hold(&mut hold).await?;
                }
            }
            (Some(Route::Draining), Some(_)) => drop(self.ensure_hold(&mut hold).await?),
            _ => {}
        }
        Ok(())
    }

    /// Returns a valid membership: the known one, one that an earlier process left in the group, or a new
    /// one.
    async fn ensure_hold(&self, hold: &mut Option<FenceHold>) -> Result<FenceHold, LinkerError> {
        if let Some(known) = hold.clone() {
            if self.group.check_membership(&known).await? == Membership::Present {
                self.confirm_hold();
                return Ok(known);
            }
            self.clear_lost_hold(hold).await?;
        }
        let description = self.group.describe_group().await?;
        if self.has_withheld_assignment(&description) {
            self.record_expiry(&description, &committed(&self.client, &self.name).await?);
        } else if let Some(earlier_hold) = self.earlier_hold(&description) {
            // If that member is still the leader, no consumer has to be removed.
            if self
                .group
                .heartbeat(&earlier_hold)
                .await
                .is_ok_and(|membership| membership == Membership::Present)
            {
                return Ok(hold.insert(earlier_hold).clone());
            }
        }
        if description.live.is_empty() || self.share().is_some() {
            return Ok(hold.insert(self.stop(true, &mut Removed::default()).await?).clone());
        }
        // A rebalance hides the assignments, but members that have consumed commit when they are stopped.
        let before = committed(&self.client, &self.name).await?;
        let stopped = hold.insert(self.stop(true, &mut Removed::default()).await?).clone();
        let after = committed(&self.client, &self.name).await?;
        if after != before {
            self.record_expiry(&description, &after);
        }
        Ok(stopped)
    }

    /// The membership of the holder or the seats that an earlier process has left in the group.
    fn earlier_hold(&self, description: &Members) -> Option<FenceHold> {
        let mut hold = self.group.hold_from_member(description.fence.as_ref()?);
        if hold.kind() != HoldKind::Seats && hold.instance_id != self.group.holder.instance_ids()[0] {
            return None;
        }
        if !description.protocol.is_empty() && !hold.assignors.contains(&description.protocol) {
            hold.assignors.insert(0, description.protocol.clone());
        }
        Some(hold)
    }

    /// Sends a heartbeat for the known membership. It neither creates nor removes a hold.
    pub(crate) async fn renew_session(&self) {
        let Ok(hold) = self.hold.try_lock() else { return };
        if let Some(known) = &*hold
            && let Err(error) = self.group.heartbeat(known).await
        {
            tracing::info!(group = self.name, error = error.one_line(), "the heartbeat on the target failed");
        }
    }

    async fn stop(&self, in_order: bool, removed: &mut Removed) -> Result<FenceHold, LinkerError> {
        let _own = self.client.use_own_connections();
        loop {
            let mut description = self.group.describe_group().await?;
            if let Some(partitions) = self.partitions_to_seat(&description).await? {
                return Box::pin(self.group.seats.stop(partitions, self.pause_limit.stop(in_order), removed))
                    .await;
            }
            if self.group.holder.can_hold_here(&description).await?
                || (description.live.is_empty() && description.fence.is_none())
            {
                if let Some(source) = &self.source
                    && description.protocol.is_empty()
                {
                    // The coordinator rejects a member whose assignor the holder does not offer.
                    let source_group = members::describe_group(source, Side::Source, &self.name, &[]).await;
                    let source_group = source_group.ok().filter(Holder::can_hold);
                    if let Some(assignor) = source_group.as_ref().and_then(opaque_assignor) {
                        if description.live.is_empty() {
                            let options = self.pause_limit.stop(in_order);
                            return Box::pin(self.group.holder.stop_opaque(
                                &assignor,
                                &description,
                                options,
                                removed,
                            ))
                            .await;
                        }
                        if description.fence.is_none() && description.is_rebalancing() {
                            // Only a stable group shows the user data that the holder must copy.
                            self.client.env().sleep(JOIN_RETRY_BACKOFF).await;
                            continue;
                        }
                    }
                    description.protocol =
                        source_group.map(|source_group| source_group.protocol).unwrap_or_default();
                }
                let hold =
                    self.group.holder.stop(&description, self.pause_limit.stop(in_order), removed).await?;
                *self.rejoining.lock() =
                    (description.live.len(), self.client.env().elapsed() + REJOINED_WITHIN);
                return Ok(hold);
            }
            match self.group.fence.join(&description.live).await? {
                JoinOutcome::Member(hold) => return Ok(hold),
                JoinOutcome::Occupied | JoinOutcome::Retry => {
                    self.client.env().sleep(JOIN_RETRY_BACKOFF).await;
                }
            }
        }
    }

    async fn commit(
        &self,
        hold: &mut Option<FenceHold>,
        offsets: Vec<GroupOffset>,
    ) -> Result<(), LinkerError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let each =
            offsets.into_iter().map(|GroupOffset { topic, partition, offset, leader_epoch, metadata }| {
                (TopicPartition::new(topic, partition), CommittedOffset { offset, leader_epoch, metadata })
            });
        let offsets: Committed = each.collect();
        match self.group.commit(&self.ensure_hold(hold).await?, &offsets).await? {
            Membership::Present => {
                self.remember_offsets(&offsets, |_| true);
                Ok(())
            }
            Membership::Gone(why) => {
                self.clear_lost_hold(hold).await?;
                let problem = format!("the holder of group {} is no longer a member: {why}", self.name);
                Err(LinkerError::Answer {
                    side: Side::Target,
                    problem,
                    fix: "wait; the holder rejoins automatically".into(),
                })
            }
        }
    }

    async fn leave(&self, hold: &mut Option<FenceHold>) -> Result<(), LinkerError> {
        self.group.leave(hold.take().as_ref(), "the group may consume on this cluster").await?;
        self.has_own_member.store(false, Ordering::Relaxed);
        Ok(())
    }
}
