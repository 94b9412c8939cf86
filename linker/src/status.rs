//! The documents that `towpath status` shows: built from what link, diff and movers have observed, without a
//! request to a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_api::{
    ClusterSeen, DiffSeen, FamilyStatus, GroupStatus, LinkSeen, PartitionStatus, ProducersSeen, TopicStatus,
};
use towpath_env::Env;
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::{files, outage};
use towpath_linker_mirror::Placed;
use towpath_plans::Side;
use towpath_plans::gates::Verdict;
use towpath_plans::model::format_count;
use towpath_plans::transition::{GroupState, LinkState};

use crate::family::Running;
use crate::link::rights::CheckedPermission;
use crate::moves::Mover;
use crate::throttling;

/// The status of a running family as of now.
pub fn family(running: &Running) -> FamilyStatus {
    family_with(running, files::alarm(running.link.env.now_ms()))
}

/// As [`family`], with the alarm about open files, which are counted once for all families.
pub(crate) fn family_with(running: &Running, open_files: Option<String>) -> FamilyStatus {
    let link = &*running.link;
    let now_ms = link.env.now_ms();
    let fresh_ms = fresh_ms(running);
    let mut topics: BTreeMap<String, Vec<PartitionStatus>> = BTreeMap::new();
    for placed in link.mirror.partitions() {
        let mut partition = partition_status(&placed, now_ms, fresh_ms);
        if let Some(halt) = &mut partition.halted {
            halt.fix = halt.fix.replace(" FAMILY", &format!(" {}", link.family()));
        }
        topics.entry(placed.replicator.id.topic.clone()).or_default().push(partition);
    }
    let topics: Vec<TopicStatus> =
        topics.into_iter().map(|(name, partitions)| TopicStatus { name, partitions }).collect();
    let groups = groups_of(running);
    let diff = DiffSeen::of(&running.diff.report(), &topics);
    let missing = missing_permissions(running);
    let access = running.access.as_ref().map(|access| access.seen());
    let outages = running.outages();
    let alarms = operating_alarms(running).into_iter().chain(open_files).chain(data_alarms(&topics, &diff));
    let offsets = link.offsets_status();
    let alarms = alarms.chain(group_alarms(&groups)).chain(link.parted_alarms(offsets.as_ref())).collect();
    let mut throttled = running.producers.throttled();
    throttled.extend(throttling::own_clients(&link.source, now_ms));
    throttled.extend(throttling::own_clients(&link.target, now_ms));
    let status = FamilyStatus {
        next: None,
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
        key_order: running.producers.key_order(),
        offsets,
        throttled,
        catch_up: running.diff.catch_up(),
        diff,
        differences: link.follow.differences(),
        missing_rights: missing.iter().map(|judged| judged.permission.clone()).collect(),
        access,
        outages,
        alarms,
        observed_ms: now_ms,
    };
    FamilyStatus { next: Some(running.next_step(&status)), ..status }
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

/// The permission to write back is not reported before the producers have moved; the gate of their cutover
/// names it.
fn missing_permissions(running: &Running) -> Vec<CheckedPermission> {
    let is_written_back = running.link.mirror.origin() == Side::Target;
    let mut missing = running.rights.missing();
    missing.retain(|judged| is_written_back || !judged.right.is_for_write_back());
    missing
}

/// The alarms about clusters, the store, permissions and producers.
fn operating_alarms(running: &Running) -> Vec<String> {
    let link = &*running.link;
    let missing = missing_permissions(running);
    let needed = missing.iter().filter(|judged| judged.right.is_required());
    let lacking = needed.map(|judged| judged.sentence()).chain(link.follow.problems());
    let access = running.access.as_ref().map(|access| access.seen());
    let denied = access.iter().flat_map(|access| access.alarms(&link.target.name));
    let on_source = running.movers.iter().filter(|(_, mover)| mover.record().state == GroupState::OnSource);
    let outages = running.outages();
    outages
        .iter()
        .map(outage::sentence)
        .chain(link.journal.store_alarm())
        .chain(running.switch_alarms())
        .chain(running.own_address_alarms())
        .chain(lacking)
        .chain(denied)
        .chain(running.access.as_ref().and_then(|access| access.removal_alarm()))
        .chain(running.unplanned_alarm())
        .chain(link.other_topics.alarms())
        .chain(running.rights.forwarding_alarm())
        .chain(link.mirror.padding_alarm())
        .chain(link.mirror.rival_alarms())
        .chain(link.filling_alarms())
        .chain(link.halt.alarm())
        .chain(running.producers.transaction_alarms())
        .chain(running.producers.evidence_alarm())
        .chain(running.connectors.alarms())
        .chain(link.schemas.iter().flat_map(|schemas| schemas.alarms()))
        .chain(on_source.filter_map(|(group, _)| running.survey.unsupported(group)))
        .chain(running.producers.alarms().into_iter().map(|(_, sentence)| sentence))
        .chain(running.producers.order_alarms())
        .collect()
}

/// The alarms that the evidence records as such. Halts and differences have entries of their own.
pub(crate) fn alarms_for_evidence(running: &Running) -> Vec<String> {
    let parted = running.link.parted_alarms(running.link.offsets_status().as_ref());
    operating_alarms(running).into_iter().chain(group_alarms(&groups_of(running))).chain(parted).collect()
}

/// The status of a cancelled or completed family, from the journal; `None` for any other.
pub fn ended_family(journal: &Journal, env: &Env, family: &str) -> Option<FamilyStatus> {
    let record = journal.with(|recorded| recorded.families.get(family).filter(|it| it.is_over()).cloned());
    Some(recorded_family(env, record?))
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
            ended.actor
        );
    }
    FamilyStatus {
        family: linked.plan.family.clone(),
        plan_hash: linked.plan_hash.to_string(),
        source: seen(&linked.plan.source, &linked.source_cluster_id),
        target: seen(&linked.plan.target, &linked.target_cluster_id),
        link,
        next: None,
        topics: Vec::new(),
        groups: record.groups.into_values().map(GroupStatus::unobserved).collect(),
        unplanned: None,
        name_switch: None,
        producers: record.producers.as_ref().map(ProducersSeen::from),
        producer_redeploy: None,
        source_writes: None,
        target_writes: None,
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
        observed_ms: env.now_ms(),
    }
}

/// The groups in the plan's order of moves.
fn groups_of(running: &Running) -> Vec<GroupStatus> {
    let order = running.link.plan.move_order();
    let movers = order.into_iter().filter_map(|group| running.movers.get(&group.name));
    // The journal is newer than the last observation.
    let now = |mover: &Arc<Mover>| match mover.status() {
        Some(status) => GroupStatus { record: mover.record(), ..status },
        None => GroupStatus::unobserved(mover.record()),
    };
    movers.map(now).collect()
}

fn partition_status(placed: &Placed, now_ms: i64, fresh_ms: i64) -> PartitionStatus {
    let seen = placed.replicator.positions();
    PartitionStatus {
        index: placed.replicator.id.partition,
        source_log_start: seen.source_log_start,
        source_high_watermark: seen.source_high_watermark,
        target_log_start: seen.target_log_start,
        target_log_end: seen.target_log_end,
        lag_messages: seen.lag_messages(),
        lag_ms: seen.lag_ms(now_ms, fresh_ms),
        halted: placed.replicator.halted(),
    }
}

fn data_alarms(topics: &[TopicStatus], diff: &DiffSeen) -> Vec<String> {
    let halted = topics.iter().flat_map(|topic| {
        let halts = topic.partitions.iter().filter_map(|partition| partition.halted.as_ref());
        halts.map(|halt| format!("{}; fix: {}", halt.reason, halt.fix))
    });
    let differing = (diff.differences > 0).then(|| {
        format!(
            "{} between source and target; fix: list the records with `towpath diff FAMILY`",
            format_count(diff.differences, "difference")
        )
    });
    halted.chain(differing).collect()
}

fn group_alarms(groups: &[GroupStatus]) -> impl Iterator<Item = String> {
    groups.iter().flat_map(|group| {
        let name = &group.record.group;
        let trouble = group.record.trouble.iter();
        group.alarms.iter().chain(trouble).map(move |alarm| format!("{name}: {alarm}"))
    })
}
