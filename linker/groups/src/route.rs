//! A group on the target: its route, and its state on the coordinator. The bundled broker keeps the route
//! itself (the private LinkGroup API); on any other cluster [`crate::held_route`] does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::SeatsObserved;
use towpath_plans::model::{GroupPlan, format_count};
use towpath_plans::transition::{FinalPosition, GroupMove, Position, Route};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::consumer::streams::Task;
use towpath_wire::private::{
    self, GroupForwarding, GroupOffset, GroupOp, LinkGroupMember, LinkGroupRequest, LinkGroupState,
    PartitionEnd, SourceHolder,
};

pub use crate::held_route::ExpiredHold;
use crate::held_route::HeldRoute;
use crate::holder::{Parking, Removed, ResumeTimes};
use crate::pause_limit::PauseLimit;

/// How long held members may take to join again. With default settings their next heartbeat is due within 5
/// s.
const PARKED_WITHIN: Duration = Duration::from_secs(10);
/// The poll interval while members are being parked.
const PARK_POLL: Duration = Duration::from_millis(50);

/// One group at the target, addressed by its link.
#[derive(Clone)]
pub struct TargetGroup {
    client: Client,
    link: String,
    group: String,
    held: Option<Arc<HeldRoute>>,
    pub pause_limit: PauseLimit,
}

/// Whether the members on the target have revoked their partitions.
pub enum Withdrawal {
    /// No member owns a partition.
    Done,
    /// Some members still own partitions.
    InProgress,
    /// This version of the bundled broker cannot revoke partitions in order.
    Unsupported,
}

impl TargetGroup {
    /// `source` is used to find the group's assignor before any member has joined on the target.
    pub fn new(
        client: Client,
        features: TargetFeatures,
        source: Option<Client>,
        link: &str,
        group: &GroupPlan,
    ) -> TargetGroup {
        let pause_limit = PauseLimit::of(group);
        let held = (!features.routes_groups)
            .then(|| Arc::new(HeldRoute::new(client.clone(), source, link, group, pause_limit.clone())));
        TargetGroup { client, link: link.into(), group: group.name.clone(), held, pause_limit }
    }

    /// Registers the group with this link. Unless its route is `target`, existing members are held from now
    /// on.
    ///
    /// # Errors
    /// The group is another link's, or the target is unavailable.
    pub async fn declare(&self, record: &GroupMove) -> Result<LinkGroupState, LinkerError> {
        if let Some(held) = &self.held {
            Box::pin(held.declare(record)).await.map_err(LinkerError::at_target)?;
        }
        self.execute(GroupOp::Declare).await
    }

    /// Returns the group's current state.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn describe(&self) -> Result<LinkGroupState, LinkerError> {
        self.execute(GroupOp::Describe).await
    }

    /// Replaces the committed offsets while the route is not `target`.
    ///
    /// # Errors
    /// The route is `target`, or the target is unavailable.
    pub async fn sync(&self, offsets: Vec<GroupOffset>) -> Result<LinkGroupState, LinkerError> {
        self.execute(GroupOp::Sync { offsets }).await
    }

    /// Sets committed offsets, route, and the record's attempt and share in one conditional operation.
    ///
    /// # Errors
    /// The route is not `from`, the attempt is outdated, or the target is unavailable.
    pub async fn switch(
        &self,
        record: &GroupMove,
        from: Route,
        to: Route,
        offsets: Vec<GroupOffset>,
    ) -> Result<LinkGroupState, LinkerError> {
        let GroupMove { attempt, share, .. } = *record;
        self.execute(GroupOp::Route { attempt, from: to_wire(from), to: to_wire(to), offsets, share }).await
    }

    /// See [`crate::seats::Seats::guard`]. The bundled broker holds a group whatever it subscribes to.
    pub fn guard(&self, topics: &BTreeMap<String, usize>) {
        if let Some(held) = &self.held {
            held.guard(topics);
        }
    }

    /// How long a Kafka target holds the group without this service. `None` if the last description had no
    /// member of Towpath's.
    pub fn hold_timeout_ms(&self) -> Option<u64> {
        self.held.as_ref()?.hold_timeout_ms()
    }

    /// Whether a Kafka target withholds some of the group's partitions after a partial cutover.
    pub fn is_shared(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.share().is_some())
    }

    /// Whether the target can have a share of the group's partitions.
    pub fn can_share(&self) -> bool {
        match &self.held {
            Some(held) => held.has_seats(),
            None => self.client.supports(private::LINK_GROUP, private::SHARES_SINCE),
        }
    }

    /// Makes the members finish their last poll, commit, and wait for their next assignment. The caller
    /// repeats this until all have. On a Kafka target, a member that must be removed is added to `removed`
    /// immediately.
    ///
    /// # Errors
    /// The route is not `target`, or the target is unavailable.
    pub async fn withdraw(&self, removed: &mut Removed) -> Result<Withdrawal, LinkerError> {
        if let Some(held) = &self.held {
            Box::pin(held.withdraw(true, removed)).await.map_err(LinkerError::at_target)?;
            return Ok(Withdrawal::Done);
        }
        if !self.client.supports(private::LINK_GROUP, private::WITHDRAWS_SINCE) {
            return Ok(Withdrawal::Unsupported);
        }
        Ok(if self.execute(GroupOp::Withdraw).await?.is_withdrawn {
            Withdrawal::Done
        } else {
            Withdrawal::InProgress
        })
    }

    /// Reports when the members last resumed consuming during a withdrawal. On the bundled broker, they never
    /// do.
    pub fn resume_times(&self) -> watch::Receiver<ResumeTimes> {
        self.held.as_ref().map_or_else(|| watch::Sender::default().subscribe(), |held| held.resume_times())
    }

    /// Whether Kafka Streams instances can be stopped in order and given standby tasks. Earlier bundled
    /// brokers do neither.
    pub fn supports_streams(&self) -> bool {
        self.held.is_some() || self.client.supports(private::LINK_GROUP, private::STANDBY_SINCE)
    }

    /// Makes the held Kafka Streams instances run these tasks as standby tasks.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn set_standby_tasks(&self, tasks: Vec<Task>) -> Result<(), LinkerError> {
        if self.supports_streams() {
            self.execute(GroupOp::Standby { tasks }).await?;
        }
        Ok(())
    }

    /// Makes the bundled broker forward the group while its route is `source`, or hold it again.
    ///
    /// # Errors
    /// The target does not respond, or is too old.
    pub async fn forward(&self, settings: Option<GroupForwarding>) -> Result<(), LinkerError> {
        if !self.client.supports(private::LINK_GROUP, private::FORWARDS_SINCE) {
            return Err(LinkerError::refused(
                "the target cannot forward groups",
                "upgrade all of its brokers",
            ));
        }
        self.execute(GroupOp::Forward { settings }).await.map(drop)
    }

    /// Lets the broker forward the offsets of written-back partitions up to these `ends`.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn confirm(&self, ends: &BTreeMap<TopicPartition, i64>) -> Result<LinkGroupState, LinkerError> {
        let identical = ends
            .iter()
            .map(|(id, end)| PartitionEnd { topic: id.topic.clone(), partition: id.partition, offset: *end })
            .collect();
        self.execute(GroupOp::Confirm { identical }).await
    }

    /// Buffers the requests of the forwarded members until the switch of this attempt, for at most
    /// `pause_max`.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn freeze(&self, attempt: u64) -> Result<LinkGroupState, LinkerError> {
        self.execute(GroupOp::Freeze { attempt, for_ms: self.pause_limit.ms() }).await
    }

    /// Forwards the buffered requests to the source.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn thaw(&self) -> Result<(), LinkerError> {
        self.execute(GroupOp::Thaw).await.map(drop)
    }

    /// Sets whether the bundled broker returns the held group's offsets to monitors. A Kafka cluster always
    /// does.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn serve_offsets(&self, serves: bool) -> Result<(), LinkerError> {
        if self.held.is_none() && self.client.supports(private::LINK_GROUP, private::SERVES_OFFSETS_SINCE) {
            self.execute(GroupOp::ServeOffsets { serves }).await?;
        }
        Ok(())
    }

    /// Makes the bundled broker send the heartbeats of this holder too, or of none. A Kafka cluster cannot.
    ///
    /// # Errors
    /// The target does not respond.
    pub async fn keep_holder(&self, holder: Option<SourceHolder>) -> Result<(), LinkerError> {
        if self.held.is_none() && self.client.supports(private::LINK_GROUP, private::KEEPS_HOLDER_SINCE) {
            self.execute(GroupOp::KeepHolder { holder }).await?;
        }
        Ok(())
    }

    /// Drops the route.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn forget(&self) -> Result<LinkGroupState, LinkerError> {
        self.execute(GroupOp::Forget).await
    }

    /// Whether the members can stay in the group without partitions.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn can_hold(&self) -> Result<bool, LinkerError> {
        let Some(held) = &self.held else { return Ok(true) };
        held.can_hold().await.map_err(LinkerError::at_target)
    }

    /// What decides whether a Kafka target can hold KIP-848 members. `None` for the bundled broker, and if
    /// the members are classic.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn observe_seats(&self) -> Result<Option<SeatsObserved>, LinkerError> {
        let Some(held) = &self.held else { return Ok(None) };
        Box::pin(held.observe_seats()).await.map_err(LinkerError::at_target)
    }

    /// Parks the held members on a Kafka target, so that they resume directly after the switch. For the
    /// bundled broker, see [`TargetGroup::park_at_broker`].
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn park(&self) -> Result<Parking, LinkerError> {
        let Some(held) = &self.held else { return Ok(Parking::Ready) };
        Box::pin(held.park()).await.map_err(LinkerError::at_target)
    }

    /// Whether the parking of [`TargetGroup::park`] has expired since.
    pub fn parking(&self) -> Parking {
        self.held.as_ref().map_or(Parking::Ready, |held| held.parking())
    }

    /// Starts the rebalance of the members that the bundled broker holds, and waits until their joins are
    /// parked. Returns how many have not joined in time; they resume with their next heartbeat after the
    /// switch.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn park_at_broker(&self) -> Result<u32, LinkerError> {
        if self.held.is_some() || !self.client.supports(private::LINK_GROUP, private::PARKS_SINCE) {
            return Ok(0);
        }
        let env = self.client.env();
        let until = env.elapsed() + PARKED_WITHIN;
        loop {
            let unparked = self.execute(GroupOp::Park).await?.unparked_members;
            if unparked == 0 || env.elapsed() >= until {
                return Ok(unparked);
            }
            env.sleep(PARK_POLL).await;
        }
    }

    /// Sends the heartbeats that keep a group held on a Kafka target.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn renew_hold(&self, is_at_rest: bool) -> Result<(), LinkerError> {
        let Some(held) = &self.held else { return Ok(()) };
        Box::pin(held.renew_hold(is_at_rest)).await.map_err(LinkerError::at_target)
    }

    /// Waits until any operation finds that the hold has expired, and has ended. `None` for the bundled broker,
    /// whose holds do not expire.
    pub async fn next_expiry(&self) -> Option<ExpiredHold> {
        Some(self.held.as_ref()?.next_expiry().await)
    }

    /// As [`TargetGroup::renew_hold`], for a service whose route may be outdated: it only renews the session.
    pub async fn renew_session(&self) {
        if let Some(held) = &self.held {
            Box::pin(held.renew_session()).await;
        }
    }

    /// As [`TargetGroup::renew_session`], for a group whose task does not run yet.
    ///
    /// # Errors
    /// The target is unavailable.
    pub async fn renew_earlier_hold(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let Some(held) = &self.held else { return Ok(()) };
        Box::pin(held.renew_earlier_hold(record)).await.map_err(LinkerError::at_target)
    }

    async fn execute(&self, op: GroupOp) -> Result<LinkGroupState, LinkerError> {
        if let Some(held) = &self.held {
            return held.execute(op).await.map_err(LinkerError::at_target);
        }
        let request = LinkGroupRequest { link: self.link.clone(), group: self.group.clone(), op };
        let what = format!("route of group {}", self.group);
        let response = self.client.link_group(&request).await;
        let response = response.map_err(LinkerError::cluster(Side::Target, what))?;
        if let Some(rejection) = response.error {
            let fix = rejection.fix.unwrap_or_else(|| "check the target broker's log, then retry".to_owned());
            return Err(LinkerError::Answer { side: Side::Target, problem: rejection.message, fix });
        }
        response.state.ok_or_else(|| LinkerError::Answer {
            side: Side::Target,
            problem: format!("group {}: the response contains no state", self.group),
            fix: "upgrade the target's broker".into(),
        })
    }
}

fn to_wire(route: Route) -> private::Route {
    match route {
        Route::Source => private::Route::Source,
        Route::Draining => private::Route::Draining,
        Route::Target => private::Route::Target,
    }
}

/// Converts the protocol's route to the type that `towpath_plans` uses.
pub fn from_wire(route: private::Route) -> Route {
    match route {
        private::Route::Source => Route::Source,
        private::Route::Draining => Route::Draining,
        private::Route::Target => Route::Target,
    }
}

/// The final offsets to commit on the target. They have no leader epoch, because epochs differ between
/// clusters.
pub fn target_offsets(finals: &[FinalPosition]) -> Vec<GroupOffset> {
    let offset = |position: &FinalPosition| GroupOffset {
        topic: position.topic.clone(),
        partition: position.partition,
        offset: position.target_offset,
        leader_epoch: -1,
        metadata: position.metadata_on(Side::Target),
    };
    finals.iter().map(offset).collect()
}

/// What the group has committed at the target.
pub fn positions_of(state: &LinkGroupState) -> Vec<Position> {
    let position = |offset: &GroupOffset| Position {
        topic: offset.topic.clone(),
        partition: offset.partition,
        offset: offset.offset,
        metadata: offset.metadata.clone(),
    };
    state.offsets.iter().filter(|at| at.offset >= 0).map(position).collect()
}

/// Members that are held, and consumers held without membership.
pub fn held(state: &LinkGroupState) -> u32 {
    state.members.iter().filter(|member| member.held).count() as u32 + state.held_fetchers
}

/// The members that the broker forwards, with their member IDs on the source.
pub fn forwarded(state: &LinkGroupState) -> &[LinkGroupMember] {
    state.forwarding.as_ref().map_or(&[], |forwarding| &forwarding.members)
}

/// Whether this member of the source's group connects through the target.
pub fn is_forwarded(state: &LinkGroupState, member_id: &str) -> bool {
    forwarded(state).iter().any(|member| member.member_id == member_id)
}

/// Without the link, forwarded members would form a second group on the target, whose topics receive no more
/// records.
///
/// # Errors
/// The group has forwarded members.
pub fn check_none_forwarded(state: &LinkGroupState) -> Result<(), LinkerError> {
    match forwarded(state).len() {
        0 => Ok(()),
        count => Err(LinkerError::refused(
            format!(
                "group {} needs the link for {} on the target",
                state.group,
                format_count(count, "redeployed instance")
            ),
            "redeploy the group with the source's bootstrap.servers, then retry",
        )),
    }
}
