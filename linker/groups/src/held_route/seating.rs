//! Chooses between the holder and seats on a Kafka target. The group is held there before its consumers and
//! topics exist, so the group on the source shows which protocol and which partitions to expect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{Obstacle, SeatsObserved};
use towpath_plans::transition::{FenceHold, HoldKind};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupType;

use super::HeldRoute;
use crate::holder::{Holder, Removed, is_opaque, opaque_assignor};
use crate::members::{self, Members};
use crate::seats::{Seats, Withheld, consumed_partitions, is_spare};

/// How often a held group is compared with the group on the source.
const SOURCE_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// An unavailable source must not delay the heartbeats on the target.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(3);

impl HeldRoute {
    pub(crate) fn has_seats(&self) -> bool {
        self.has_seats.load(Ordering::Relaxed)
    }

    /// See [`Seats::guard`].
    pub(crate) fn guard(&self, topics: &BTreeMap<String, usize>) {
        self.group.seats.guard(topics);
    }

    pub(crate) fn share(&self) -> Option<i32> {
        *self.share.lock()
    }

    /// Returns the previous share.
    pub(super) fn set_share(&self, share: Option<i32>) -> Option<i32> {
        let before = std::mem::replace(&mut *self.share.lock(), share);
        self.group.seats.withhold(self.withheld());
        before
    }

    pub(super) fn withheld(&self) -> Withheld {
        self.share().map_or(Withheld::All, Withheld::From)
    }

    /// `None` if the group has classic consumers.
    pub(crate) async fn observe_seats(&self) -> Result<Option<SeatsObserved>, LinkerError> {
        let description = self.group.describe_group().await?;
        if !Seats::are_required(&description) && !description.live.is_empty() {
            return Ok(None);
        }
        let mut partitions = self.group.partitions(&description).await?;
        if description.live.is_empty() {
            partitions.extend(self.source_partitions(true).await?.unwrap_or_default());
        }
        self.group.seats.observe(&description, &partitions).await.map(Some)
    }

    /// Whether a rollback can hold these KIP-848 members.
    pub(super) async fn can_seat(&self, description: &Members) -> Result<bool, LinkerError> {
        let observed =
            self.group.seats.observe(description, &self.group.partitions(description).await?).await?;
        self.pause_limit.raise_to(observed.pause_max_ms(&self.plan));
        Ok(self.has_no_obstacle(observed.obstacle(&self.plan)))
    }

    /// The partitions that need a seat; `None` if the group gets a holder or a fence member.
    pub(super) async fn partitions_to_seat(
        &self,
        description: &Members,
    ) -> Result<Option<BTreeSet<TopicPartition>>, LinkerError> {
        // Only seats can withhold a share.
        let is_required = self.share().is_some();
        let suits = is_required || Seats::are_required(description);
        if !suits && (!description.live.is_empty() || description.fence.is_some()) {
            return Ok(None);
        }
        let Some(mut partitions) = self.source_partitions(suits).await?.or(suits.then(BTreeSet::new)) else {
            return Ok(None);
        };
        partitions.extend(self.group.partitions(description).await?);
        let observed = self.group.seats.observe(description, &partitions).await?;
        let is_possible =
            || self.may_try_seats(&observed) && self.has_no_obstacle(observed.cluster_obstacle());
        Ok((is_required || is_possible()).then_some(partitions))
    }

    /// If the brokers' configs cannot be read, the coordinator may reject the seats. A plan that fences the
    /// group avoids that.
    fn may_try_seats(&self, observed: &SeatsObserved) -> bool {
        observed.is_held || observed.assignors.is_some() || self.plan.held().is_some()
    }

    /// Adds seats for the topics that the group has begun to consume on the source. If the group there has
    /// changed to KIP-848, replaces a holder without consumers, because it would reject the new ones.
    pub(super) async fn reconcile_with_source(
        &self,
        hold: &mut Option<FenceHold>,
    ) -> Result<(), LinkerError> {
        let now = self.client.env().elapsed();
        let Some(known) = hold.clone() else { return Ok(()) };
        if now < *self.next_source_check_at.lock() {
            return Ok(());
        }
        *self.next_source_check_at.lock() = now + SOURCE_CHECK_INTERVAL;
        let Some(partitions) = self.source_partitions(known.kind() == HoldKind::Seats).await? else {
            return Box::pin(self.reconcile_assignor(&known, hold)).await;
        };
        if known.kind() == HoldKind::Seats {
            // The next heartbeat finds a membership that is gone.
            return Box::pin(self.group.seats.cover(&known, partitions)).await.map(drop);
        }
        let description = self.group.describe_group().await?;
        if !description.live.is_empty() {
            return Ok(());
        }
        let observed = self.group.seats.observe(&description, &partitions).await?;
        if self.may_try_seats(&observed) && observed.cluster_obstacle().is_none() {
            self.leave(hold).await?;
            *hold = Some(
                Box::pin(self.group.seats.stop(
                    partitions,
                    self.pause_limit.stop(true),
                    &mut Removed::default(),
                ))
                .await?,
            );
        }
        Ok(())
    }

    /// Removes a holder without consumers that would reject the source's assignor, or send its members an
    /// assignment that they cannot decode. The group may have been stopped or rebalancing when that holder
    /// joined. The caller holds the group again.
    async fn reconcile_assignor(
        &self,
        known: &FenceHold,
        hold: &mut Option<FenceHold>,
    ) -> Result<(), LinkerError> {
        let Some(source) = &self.source else { return Ok(()) };
        if known.kind() != HoldKind::Holder {
            return Ok(());
        }
        let described = members::describe_group(source, Side::Source, &self.name, &[]);
        let Ok(Ok(source_group)) = tokio::time::timeout(SOURCE_TIMEOUT, described).await else {
            return Ok(());
        };
        let suits = known.assignors.contains(&source_group.protocol)
            && (is_opaque(known) || opaque_assignor(&source_group).is_none());
        if suits
            || source_group.protocol.is_empty()
            || !Holder::can_hold(&source_group)
            || !self.group.describe_group().await?.live.is_empty()
        {
            return Ok(());
        }
        self.leave(hold).await
    }

    /// The partitions that the group consumes on the source. `None` if the source is unavailable, or if the
    /// group is classic there and `of_any_protocol` is not set.
    async fn source_partitions(
        &self,
        of_any_protocol: bool,
    ) -> Result<Option<BTreeSet<TopicPartition>>, LinkerError> {
        let described = async {
            let source = self.source.as_ref()?;
            let description = members::describe_group(source, Side::Source, &self.name, &[]).await.ok();
            let mut description = description
                .filter(|description| of_any_protocol || description.group_type == GroupType::Consumer)?;
            // The spares on the source also subscribe to topics that the group does not consume.
            description.live.retain(|member| !is_spare(member));
            consumed_partitions(source, &self.name, &description).await.ok()
        };
        let Ok(Some(mut partitions)) = tokio::time::timeout(SOURCE_TIMEOUT, described).await else {
            return Ok(None);
        };
        // A seat for a topic that the service may not describe would make the coordinator deny the
        // description of the whole group.
        let topics: BTreeSet<String> = partitions.iter().map(|id| id.topic.clone()).collect();
        let target_metadata = self.client.metadata(&Vec::from_iter(topics)).await;
        let target_metadata = target_metadata.map_err(LinkerError::cluster(
            Side::Target,
            format!("describe the topics of group {}", self.name),
        ))?;
        let error_of = |id: &TopicPartition| target_metadata.topics.get(&id.topic)?.error;
        partitions.retain(|id| error_of(id) != Some(ResponseError::TopicAuthorizationFailed));
        Ok(Some(partitions))
    }

    fn has_no_obstacle(&self, obstacle: Option<Obstacle>) -> bool {
        let Some(Obstacle { reason, fix }) = obstacle else { return true };
        tracing::info!(group = self.name, reason, fix, "KIP-848 members cannot be held on the target");
        false
    }
}
