//! The time between a failover and the source's return, during which the family does not run.
//!
//! A source can return in parts, and whatever responds also serves the clients that were left there. Each poll
//! therefore holds the groups whose coordinators respond, and raises alarms for the clients that it cannot stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tokio::sync::RwLock;
use tokio::time::timeout;
use towpath_api::{GroupStatus, PositionSeen};
use towpath_linker_base::cluster::{Cluster, TargetFeatures, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::route::{TargetGroup, held, positions_of};
use towpath_plans::alarms::{Alarm, AlarmKind, StartTimes};
use towpath_plans::model::{GroupPlan, format_count, format_duration};
use towpath_plans::transition::GroupMove;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::source::SourceState;
use super::stop::{GROUP_MAX, stop_group};
use crate::connections::Clusters;
use crate::family::AbsenceSeen;
use crate::moves::EVICTION_NOTICED_WITHIN;

/// How long the alarm about a producer lasts after its last observed write.
const WRITE_ALARM_MS: i64 = 5 * 60_000;
/// The poll has the family's lock, so a slow target must not prolong it.
const TARGET_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnSource {
    Stopped,
    /// The coordinator responds, and the group has no hold.
    Holdable,
    Unstopped,
}

pub(crate) struct Absence {
    journal: Journal,
    clusters: Arc<Clusters>,
    /// The source's high watermarks at their last response.
    ends: BTreeMap<TopicPartition, i64>,
    /// By topic, when one of its high watermarks was last seen to advance.
    written_ms: BTreeMap<String, i64>,
    alarm_starts: StartTimes,
    pub seen: AbsenceSeen,
}

impl Absence {
    pub fn new(journal: Journal, clusters: Arc<Clusters>) -> Absence {
        Absence {
            journal,
            clusters,
            ends: BTreeMap::new(),
            written_ms: BTreeMap::new(),
            alarm_starts: StartTimes::default(),
            seen: AbsenceSeen::default(),
        }
    }

    /// The caller has the family's lock. `turns` suspends the renewals of its holds.
    pub async fn poll(
        &mut self,
        record: &FamilyRecord,
        source: &SourceState,
        turns: &RwLock<()>,
        now_ms: i64,
    ) {
        let mut groups =
            Vec::from_iter(record.linked.plan.groups.iter().map(|it| record.linked.moved_as(it)));
        groups.retain(|group| !record.group(&group.name).state.is_over());
        let (unheld, on_target) = tokio::join!(
            Box::pin(self.hold_groups(record, source, &groups, turns)),
            timeout(TARGET_MAX, Box::pin(self.describe_on_target(record, &groups)))
        );
        let mut alarms = self.write_alarms(record, source, now_ms);
        if !source.ends.is_empty() {
            alarms.extend(unheld.iter().map(|group| unheld_alarm(record, source, group)));
        }
        self.alarm_starts.stamp(&mut alarms, now_ms);
        for alarm in alarms.iter().filter(|alarm| alarm.since_ms == now_ms) {
            tracing::warn!(family = record.linked.plan.family, "{alarm}");
        }
        let groups = on_target.ok().and_then(Result::ok).unwrap_or_default();
        self.seen = AbsenceSeen { alarms, groups };
    }

    /// Returns the groups that can still consume on the source.
    async fn hold_groups(
        &self,
        record: &FamilyRecord,
        source: &SourceState,
        groups: &[GroupPlan],
        turns: &RwLock<()>,
    ) -> Vec<String> {
        let Some(cluster) = &source.cluster else { return Vec::new() };
        let states =
            join_all(groups.iter().map(|group| describe_on_source(record, source, cluster, &group.name)))
                .await;
        let (mut holdable, mut unheld) = (Vec::new(), Vec::new());
        for (group, state) in groups.iter().zip(states) {
            match state {
                OnSource::Stopped => {}
                OnSource::Holdable => holdable.push(group),
                OnSource::Unstopped => unheld.push(group.name.clone()),
            }
        }
        if holdable.is_empty() {
            return unheld;
        }
        let _turn = turns.write().await;
        let holds =
            holdable.iter().map(|group| Box::pin(self.hold(cluster, group, record.group(&group.name))));
        for (group, held) in holdable.iter().zip(join_all(holds).await) {
            if let Err(error) = held {
                let family = record.linked.plan.family.as_str();
                tracing::info!(
                    family,
                    group = group.name,
                    error = error.one_line(),
                    "cannot hold the group yet"
                );
                unheld.push(group.name.clone());
            }
        }
        unheld
    }

    async fn hold(&self, source: &Cluster, group: &GroupPlan, before: GroupMove) -> Result<(), LinkerError> {
        // A service that was replaced must not evict its successor's member.
        self.journal.check_superseded().await?;
        let stopped = timeout(GROUP_MAX, Box::pin(stop_group(source, &before.family, group))).await;
        let Some(stopped) = stopped.unwrap_or(Ok(None))? else {
            return Err(LinkerError::refused("its members have not stopped", "stop them on the source"));
        };
        self.journal
            .append(Entry::Group(Box::new(GroupMove { fence: Some(stopped.hold), ..before })))
            .await?;
        // The next poll may begin the write-back.
        if stopped.has_evicted {
            source.client.env().sleep(EVICTION_NOTICED_WITHIN).await;
        }
        Ok(())
    }

    fn write_alarms(&mut self, record: &FamilyRecord, source: &SourceState, now_ms: i64) -> Vec<Alarm> {
        for (id, &end) in source.ends.iter().filter(|(id, _)| record.topics.contains_key(&id.topic)) {
            if self.ends.insert(id.clone(), end).is_some_and(|earlier| earlier < end) {
                self.written_ms.insert(id.topic.clone(), now_ms);
            }
        }
        self.written_ms.retain(|_, at_ms| now_ms < *at_ms + WRITE_ALARM_MS);
        let (source, target) = (&record.linked.plan.source, &record.linked.plan.target);
        let alarms = self.written_ms.keys().map(|topic| {
            let cause = format!(
                "{topic} has grown on {source} after the failover; {target} gets these records only with the tail"
            );
            let fix = format!(
                "redeploy the producers of {topic} with the bootstrap.servers of {target}; the alarm ends {} after their \
                 last write",
                format_duration(WRITE_ALARM_MS.unsigned_abs())
            );
            Alarm::new(AlarmKind::SourceStillServes, cause, fix).of_cluster(source).of_topic(topic)
        });
        alarms.collect()
    }

    async fn describe_on_target(
        &self,
        record: &FamilyRecord,
        groups: &[GroupPlan],
    ) -> Result<Vec<GroupStatus>, LinkerError> {
        let plan = &record.linked.plan;
        let Cluster { client, .. } =
            self.clusters.find(&plan.target, &record.linked.target_cluster_id, Side::Target).await?;
        let features = TargetFeatures::of(&client).await?;
        let on_target = Vec::from_iter(
            groups.iter().map(|group| TargetGroup::new(client.clone(), features, None, &plan.family, group)),
        );
        let states = try_join_all(on_target.iter().map(TargetGroup::describe)).await?;
        let committed = states.iter().flat_map(positions_of);
        let ids = BTreeSet::from_iter(committed.map(|at| TopicPartition::new(at.topic, at.partition)));
        let ends = offsets(&client, Side::Target, &Vec::from_iter(ids), OffsetSpec::Latest).await?;
        let mut statuses = Vec::new();
        for (group, state) in groups.iter().zip(&states) {
            let positions = positions_of(state).into_iter().map(|at| {
                let end = ends.get(&TopicPartition::new(at.topic.as_str(), at.partition));
                PositionSeen {
                    lag_messages: end.map(|end| (end - at.offset).max(0)),
                    topic: at.topic,
                    partition: at.partition,
                    source: None,
                    target: Some(at.offset),
                }
            });
            statuses.push(GroupStatus {
                target_members: state.members.iter().filter(|member| !member.held).count() as u32,
                held_members: held(state),
                positions: positions.collect(),
                observed_ms: client.env().now_ms(),
                ..GroupStatus::unobserved(record.group(&group.name))
            });
        }
        Ok(statuses)
    }
}

async fn describe_on_source(
    record: &FamilyRecord,
    source: &SourceState,
    cluster: &Cluster,
    group: &str,
) -> OnSource {
    let has_hold = record.group(group).fence.is_some();
    // Without a coordinator, no consumer gets partitions that it did not have.
    let without_coordinator = if has_hold { OnSource::Stopped } else { OnSource::Unstopped };
    if !source.committed.contains_key(group) {
        return without_coordinator;
    }
    let client = &cluster.client;
    let on_source = KafkaGroup::new(client.clone(), client.env().clone(), &record.linked.plan.family, group);
    let Ok(Ok(members)) = timeout(GROUP_MAX, Box::pin(on_source.describe_group())).await else {
        return without_coordinator;
    };
    let has_failed_over =
        record.pending_failover().is_some_and(|failover| failover.unheld_group(group).is_some());
    if has_hold && members.fence.is_some() {
        OnSource::Stopped
    } else if has_failed_over {
        OnSource::Holdable
    } else if members.live.is_empty() {
        OnSource::Stopped
    } else {
        // The group had moved before the failover. Its own task must find the expiry, in order to count its effects.
        OnSource::Unstopped
    }
}

/// A consumer that has lost its coordinator keeps fetching, and leaves no trace of that.
fn unheld_alarm(record: &FamilyRecord, state: &SourceState, group: &str) -> Alarm {
    let source = &record.linked.plan.source;
    let topics = BTreeSet::from_iter(state.ends.keys().map(|id| id.topic.as_str()));
    let cause = format!(
        "group {group} cannot be held on {source}, which still serves {} of {}; any consumer there processes records \
         that the target delivers too",
        format_count(state.ends.len(), "partition"),
        named(&Vec::from_iter(topics))
    );
    let fix = format!(
        "stop the consumers of {group} on {source}; the alarm ends when the group is held, or when {source} serves none \
         of these partitions"
    );
    Alarm::new(AlarmKind::SourceStillServes, cause, fix).of_cluster(source).of_group(group)
}
