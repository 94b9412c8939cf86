//! The documents that `towpath status` shows: built from what link, diff and movers have observed, without a
//! request to a cluster.

use std::collections::BTreeMap;

use towpath_api::{
    ClusterSeen, DiffSeen, FamilyStatus, GroupStatus, LinkSeen, PartitionStatus, ProducersSeen, TopicStatus,
};
use towpath_env::Env;
use towpath_linker_base::files;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_mirror::MirroredPartition;
use towpath_plans::alarms::Alarm;
use towpath_plans::evidence::Actor;
use towpath_plans::failover::Failover;
use towpath_plans::gates::Verdict;
use towpath_plans::transition::LinkState;

use crate::family::Running;
use crate::link::Link;
use crate::throttling;

/// The status of a running family as of now.
pub fn family(running: &Running) -> FamilyStatus {
    family_with(running, files::alarm(running.link.env.now_ms()))
}

/// As [`family`], with the alarm about open files, which are counted once for all families.
pub(crate) fn family_with(running: &Running, open_files: Option<Alarm>) -> FamilyStatus {
    let link = &*running.link;
    let now_ms = link.env.now_ms();
    let fresh_ms = fresh_ms(running);
    let mut topics: BTreeMap<String, Vec<PartitionStatus>> = BTreeMap::new();
    for placed in link.mirror.partitions() {
        let partition = partition_status(link, &placed, now_ms, fresh_ms);
        topics.entry(placed.replicator.id.topic.clone()).or_default().push(partition);
    }
    let topics: Vec<TopicStatus> =
        topics.into_iter().map(|(name, partitions)| TopicStatus { name, partitions }).collect();
    let alarms = running.alarms_with(open_files);
    let groups = groups_of(running, &alarms);
    let diff = DiffSeen::of(&running.diff.report(), &topics);
    let missing = running.rights.missing_now();
    let access = running.access.as_ref().map(|access| access.seen());
    let outages = running.outages();
    let offsets = link.offsets_status();
    let mut throttled = running.producers.throttled();
    throttled.extend(throttling::own_clients(&link.source, now_ms));
    throttled.extend(throttling::own_clients(&link.target, now_ms));
    let mut status = FamilyStatus {
        next: None,
        owners: Vec::new(),
        family: link.family().to_owned(),
        plan_hash: link.plan_hash.to_string(),
        source: (&link.source).into(),
        target: (&link.target).into(),
        link: (&running.record()).into(),
        topics,
        groups,
        unplanned: Some(running.unplanned_groups()),
        name_switch: running.name_switch(),
        producers: running.producers.recorded().as_ref().map(ProducersSeen::from),
        producer_redeploy: running.producers.redeploy(),
        source_writes: running.producers.source_writes(),
        target_writes: running.producers.target_writes(),
        source_watch: None,
        failover: link.failover().map(Failover::without_checksums),
        key_order: running.producers.key_order(),
        offsets,
        throttled,
        catch_up: running.starvation.catch_up(),
        diff,
        differences: link.topic_sync.differences(),
        missing_rights: missing.iter().map(|judged| judged.permission.clone()).collect(),
        access,
        outages,
        alarms: alarms.iter().map(Alarm::to_string).collect(),
        alarm_details: alarms,
        observed_ms: now_ms,
    };
    status.owners = running.owner_answers(&status);
    status.next = Some(running.next_step(&status));
    status
}

/// A source that has not responded for two long polls and a check is not known to be quiet.
fn fresh_ms(running: &Running) -> i64 {
    let limits = &running.link.mirror.limits;
    (2 * limits.fetch_wait_ms + limits.topic_check_ms) as i64
}

/// The largest mirror lag of a family; `None` if it has no partition, or one that has never caught up.
pub fn lag_ms(running: &Running) -> Option<i64> {
    let (now_ms, fresh_ms) = (running.link.env.now_ms(), fresh_ms(running));
    let partitions = running.link.mirror.partitions();
    let lags = partitions.iter().map(|placed| placed.replicator.positions().lag_ms(now_ms, fresh_ms));
    lags.collect::<Option<Vec<i64>>>()?.into_iter().max()
}

/// The bytes that the family's link has mirrored since the service started.
pub fn mirrored_bytes(running: &Running) -> u64 {
    running.link.mirror.metrics.mirrored_bytes.get()
}

/// What the journal says about a family that does not run.
pub fn recorded_family(env: &Env, record: FamilyRecord) -> FamilyStatus {
    let linked = &record.linked;
    let seen = |name: &str, id: &str| ClusterSeen { name: name.to_owned(), id: id.to_owned() };
    let verdict = Verdict::Inconclusive;
    let mut link = LinkSeen::from(&record.link);
    if let Some(ended) = record.producers.as_ref().filter(|_| record.link.state == LinkState::Completed) {
        link.since_ms = Some(ended.since_ms);
        link.reason = format!(
            "{} ended the migration: groups and producers are permanently on the target",
            Actor::display_name(&ended.actor)
        );
    }
    FamilyStatus {
        family: linked.plan.family.clone(),
        plan_hash: linked.plan_hash.to_string(),
        source: seen(&linked.plan.source, &linked.source_cluster_id),
        target: seen(&linked.plan.target, &linked.target_cluster_id),
        link,
        next: None,
        owners: Vec::new(),
        topics: Vec::new(),
        groups: record.groups.into_values().map(GroupStatus::unobserved).collect(),
        unplanned: None,
        name_switch: None,
        producers: record.producers.as_ref().map(ProducersSeen::from),
        producer_redeploy: None,
        source_writes: None,
        target_writes: None,
        source_watch: None,
        failover: record.failover.map(Failover::without_checksums),
        key_order: Vec::new(),
        offsets: None,
        throttled: Vec::new(),
        catch_up: None,
        diff: DiffSeen { verdict, records: 0, differences: 0, uncompared: 0 },
        differences: Vec::new(),
        missing_rights: Vec::new(),
        access: None,
        outages: Vec::new(),
        alarms: Vec::new(),
        alarm_details: Vec::new(),
        observed_ms: env.now_ms(),
    }
}

/// The groups in the plan's order of moves.
fn groups_of(running: &Running, alarms: &[Alarm]) -> Vec<GroupStatus> {
    let mut alarms_by_group: BTreeMap<&str, Vec<Alarm>> = BTreeMap::new();
    for alarm in alarms {
        for group in alarm.groups() {
            alarms_by_group.entry(group).or_default().push(alarm.clone());
        }
    }
    let mut groups = Vec::new();
    for group in running.link.plan.move_order() {
        let Some(mover) = running.movers.get(&group.name) else { continue };
        let mut status = mover.status().unwrap_or_else(|| GroupStatus::unobserved(mover.record()));
        status.set_alarms(alarms_by_group.remove(group.name.as_str()).unwrap_or_default());
        groups.push(status);
    }
    groups
}

fn partition_status(link: &Link, placed: &MirroredPartition, now_ms: i64, fresh_ms: i64) -> PartitionStatus {
    let seen = placed.replicator.positions();
    PartitionStatus {
        index: placed.replicator.id.partition,
        source_log_start: seen.source_log_start,
        source_high_watermark: seen.source_high_watermark,
        target_log_start: seen.target_log_start,
        target_log_end: seen.target_log_end,
        lag_messages: seen.lag_messages(),
        lag_ms: seen.lag_ms(now_ms, fresh_ms),
        halted: link.halt_of(&placed.replicator),
    }
}
