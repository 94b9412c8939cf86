//! Stops a family before its failover. The groups and partitions on brokers that still respond are stopped and
//! drained first, which shortens their tails and their redeliveries. The failover continues whatever happens here.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::fence::JoinOutcome;
use towpath_linker_groups::holder::{Removed, Stop};
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::positions::{committed, to_positions};
use towpath_linker_groups::seats::Seats;
use towpath_plans::failover::must_fail_over;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{FenceHold, GroupState, Position};
use towpath_wire::client::admin::OffsetSpec;

use super::source::SourceState;
use crate::family::Running;
use crate::link::Link;
use crate::producers::failover::pause_producers;

/// With default settings, a consumer learns of the stop within 3 s.
const STOP: Stop =
    Stop { in_order: true, stop_timeout: Duration::from_millis(3_500), pause_max: Duration::from_secs(4) };
pub(super) const GROUP_MAX: Duration = Duration::from_secs(5);
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// How long the target may take to acknowledge the batches in flight. The decision finds any that it appends later.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// Updates `source` with the offsets after the stop. Returns the holds on the source, by group.
pub(crate) async fn stop_family(
    running: Option<&Running>,
    record: &FamilyRecord,
    source: &mut SourceState,
) -> BTreeMap<String, FenceHold> {
    let Some(running) = running else { return stop_groups(record, source).await };
    let link = &running.link;
    // As after a crash, the journal has all that is needed of a move in progress.
    running.tasks.end(&link.env, Duration::ZERO).await;
    let mut holds = BTreeMap::new();
    let stopping = async {
        holds = stop_groups(record, source).await;
        if link.mirror.origin() == Side::Source {
            drain(link, record, source).await;
            drop(timeout(FLUSH_MAX, link.mirror.flush()).await);
        }
    };
    tokio::select! {
        () = Box::pin(stopping) => {}
        () = Box::pin(link.mirror.maintain_offset_maps()) => {}
    }
    // An interrupted producer move would resume the mirror.
    link.mirror.suspend();
    running.end().await;
    if let Err(error) = link.mirror.maps.save().await {
        tracing::info!(family = link.family(), error = error.one_line(), "cannot save the offset maps");
    }
    holds
}

async fn stop_groups(record: &FamilyRecord, source: &mut SourceState) -> BTreeMap<String, FenceHold> {
    let mut holds = BTreeMap::new();
    let Some(cluster) = &source.cluster else { return holds };
    let plan = &record.linked.plan;
    let mut groups = Vec::from_iter(plan.groups.iter().map(|group| record.linked.moved_as(group)));
    groups.retain(|group| {
        source.committed.contains_key(&group.name) && must_fail_over(&record.group(&group.name))
    });
    let stops =
        groups.iter().map(|group| timeout(GROUP_MAX, Box::pin(stop_group(cluster, &plan.family, group))));
    for (group, stopped) in groups.iter().zip(join_all(stops).await) {
        if let Ok(Ok(Some(stopped))) = stopped {
            holds.insert(group.name.clone(), stopped.hold);
            source.committed.insert(group.name.clone(), stopped.committed);
        }
    }
    holds
}

/// Lets the stopped groups continue on the source, because the failover has failed before its decision. A hold that
/// remains raises an alarm.
pub(crate) async fn release_groups(
    record: &FamilyRecord,
    source: &SourceState,
    holds: &BTreeMap<String, FenceHold>,
) {
    let Some(Cluster { client, .. }) = &source.cluster else { return };
    let on_source = holds.iter().filter(|(group, _)| record.group(group).state == GroupState::OnSource);
    let releases = on_source.map(|(group, hold)| async move {
        let group = KafkaGroup::new(client.clone(), client.env().clone(), &record.linked.plan.family, group);
        drop(timeout(GROUP_MAX, Box::pin(group.leave(Some(hold), "the failover has failed"))).await);
    });
    join_all(releases).await;
}

pub(super) struct StoppedGroup {
    pub hold: FenceHold,
    /// Whether a removed member may still fetch.
    pub has_evicted: bool,
    committed: Vec<Position>,
}

pub(super) async fn stop_group(
    source: &Cluster,
    family: &str,
    group: &GroupPlan,
) -> Result<Option<StoppedGroup>, LinkerError> {
    let client = &source.client;
    let _own = client.use_own_connections();
    let on_source = KafkaGroup::new(client.clone(), client.env().clone(), family, &group.name);
    let members = on_source.describe_group().await?;
    let mut removed = Removed::default();
    let hold = if group.held().is_some() && Seats::are_required(&members) {
        Box::pin(on_source.seats.stop(on_source.partitions(&members).await?, STOP, &mut removed)).await?
    } else if group.held().is_some() && on_source.holder.can_hold_here(&members).await? {
        Box::pin(on_source.holder.stop(&members, STOP, &mut removed)).await?
    } else {
        match on_source.fence.join(&members.live).await? {
            JoinOutcome::Member(hold) => hold,
            JoinOutcome::Occupied | JoinOutcome::Retry => return Ok(None),
        }
    };
    let committed = to_positions(&committed(client, &group.name).await?);
    Ok(Some(StoppedGroup { hold, has_evicted: !removed.late.is_empty(), committed }))
}

async fn drain(link: &Link, record: &FamilyRecord, source: &mut SourceState) {
    let mirror = &link.mirror;
    let mut partitions = Vec::from_iter(source.ends.keys().cloned());
    partitions
        .retain(|id| mirror.partition(id).is_some_and(|mirrored| mirrored.replicator.halted().is_none()));
    if partitions.is_empty() || link.is_paused() {
        return;
    }
    if mirror.features.forwards_producers {
        pause_producers(link, record, DRAIN_MAX).await;
    }
    let draining = async {
        let ends = offsets(&link.source.client, Side::Source, &partitions, OffsetSpec::Latest).await?;
        source.ends.extend(ends.clone());
        mirror.reached(Side::Source, &ends).await
    };
    drop(timeout(DRAIN_MAX, draining).await);
}
