//! Keeps the copies of a group's committed offsets from expiring on its inactive side. A refresh commits what
//! that side has just returned, so it also works while the active side is lost, when the copies matter most.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_linker_groups::positions::Committed;
use towpath_plans::Side;
use towpath_plans::changes::{Change, Phase, Response, respond};
use towpath_plans::offset_copies::CopyRefresh;
use towpath_plans::transition::{GroupMove, GroupState, HoldKind};
use towpath_wire::client::admin::{ConfigResource, describe_configs};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::LinkGroupState;

use crate::moves::group::LinkedGroup;

/// Whether the target has the authoritative offset of a partition, for a group at rest.
pub(super) fn is_on_target(record: &GroupMove, id: &TopicPartition) -> bool {
    record.state == GroupState::OnTarget && record.is_of_target(id.partition)
}

/// Requests the cluster's retention only once, because a broker logs each denied request.
async fn learn_retention(refresh: &mut CopyRefresh<TopicPartition>, client: &Client) {
    if refresh.needs_retention() {
        refresh.set_retention(Box::pin(offsets_retention(client)).await);
    }
}

async fn offsets_retention(client: &Client) -> Option<Duration> {
    let broker = ConfigResource::Broker(client.brokers().first()?.id);
    let described = describe_configs(client, &[broker]).await.ok()?;
    let configs = described.into_values().next()?.ok()?;
    let minutes: u32 = configs.get("offsets.retention.minutes")?.value.as_ref()?.parse().ok()?;
    Some(Duration::from_secs(u64::from(minutes) * 60))
}

fn is_refreshed_on(inactive: Side) -> bool {
    respond(Change::OffsetsExpired, inactive, Phase::of_group_on(inactive.other())) == Response::Prevent
}

impl LinkedGroup {
    /// The bundled broker needs no refresh, because it keeps the offsets of a held group.
    pub(super) async fn refresh_on_target(
        &self,
        refresh: &mut CopyRefresh<TopicPartition>,
        state: &LinkGroupState,
    ) -> Result<(), LinkerError> {
        if self.link.mirror.features.routes_groups {
            return Ok(());
        }
        let record = self.record();
        let mut copies = Vec::new();
        let mut offsets = BTreeMap::new();
        for at in &state.offsets {
            let id = TopicPartition::new(at.topic.as_str(), at.partition);
            if !is_on_target(&record, &id) && self.topics.placed(&id).is_some() {
                offsets.insert(id, at.offset);
                copies.push(at.clone());
            }
        }
        let now = self.link.env.elapsed();
        if is_refreshed_on(Side::Target) && refresh.is_due(&offsets, now) {
            self.target.sync(copies).await?;
            learn_retention(refresh, &self.link.target.client).await;
            refresh.restart(&offsets, now);
        }
        Ok(())
    }

    /// A fence member needs no refresh, because Kafka keeps the offsets of a group whose members are no
    /// consumers.
    pub(super) async fn refresh_on_source(
        &self,
        refresh: &mut CopyRefresh<TopicPartition>,
        found: &Committed,
    ) {
        let record = self.record();
        let Some(hold) = &record.fence else { return };
        // A successor shares the holder's member ID, and may have committed newer offsets.
        let journal = &self.link.journal;
        if hold.kind() == HoldKind::Fence || journal.check_ownership().is_err() || journal.may_be_superseded()
        {
            return;
        }
        let mut copies = found.clone();
        copies.retain(|id, _| is_on_target(&record, id) && self.topics.placed(id).is_some());
        let offsets: BTreeMap<TopicPartition, i64> =
            copies.iter().map(|(id, at)| (id.clone(), at.offset)).collect();
        let now = self.link.env.elapsed();
        if is_refreshed_on(Side::Source) && refresh.is_due(&offsets, now) {
            self.source.refresh_copies(hold, &copies).await;
            learn_retention(refresh, &self.link.source.client).await;
            refresh.restart(&offsets, now);
        }
    }
}
