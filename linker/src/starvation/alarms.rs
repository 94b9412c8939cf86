//! The alarms of a check. Each starving group gets one, which `arrange` attaches to the alarm of its cause. The
//! causes that have no alarm elsewhere are named here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_api::Bottleneck;
use towpath_linker_mirror::partition::replicator::HaltKind;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction, Starvation};
use towpath_plans::changes::{Change, alarm_kind};
use towpath_plans::gates::{shell_option, shell_word};
use towpath_plans::model::format_rounded;
use towpath_plans::transition::Route;
use towpath_wire::client::{Capability, Protocol};

use super::family_check::{BacklogId, FamilyCheck, OpenTransaction, WatchedBacklog};
use super::{Findings, StarvationWatch};
use crate::producers::early::{early_writes_fix, has_early_writes};

/// `now` is on the monotonic clock.
pub(super) fn findings(check: &FamilyCheck<'_>, now: Duration) -> Findings {
    let mut findings = Findings { is_checked: check.has_result(), ..Findings::default() };
    let mut by_group: BTreeMap<&str, Vec<(&BacklogId, &WatchedBacklog)>> = BTreeMap::new();
    let mut blocked_topics = BTreeSet::new();
    for (id, watched) in &check.history.backlogs {
        for group in check.starving_groups(id, watched) {
            by_group.entry(group).or_default().push((id, watched));
        }
        let Some(transaction) = &watched.transaction else { continue };
        if transaction.is_lasting && findings.blocking_transaction.is_none() {
            findings.blocking_transaction = Some(blockage(check.watch, id, transaction));
        }
        if check.is_blocked_too_long(id, watched) && blocked_topics.insert((&id.partition.topic, id.side)) {
            findings.alarms.push(open_transaction(check.watch, id, transaction));
        }
    }
    // Before the producer cutover, the link itself halts such a topic with this reason.
    if check.watch.link.mirror.origin() == Side::Target {
        let topics = check.history.recreated_topics.iter();
        findings.alarms.extend(topics.map(|topic| recreated_source(check.watch, topic)));
    }
    for (group, backlogs) in by_group {
        findings.alarms.extend(starving(check, group, &backlogs));
    }
    if let (Some(unknown), Some(since)) = (&check.unknown, check.history.unknown_since)
        && now.saturating_sub(since) >= check.limit()
    {
        let cause = format!("it is unknown whether the groups can receive all records: {}", unknown.cause);
        findings.alarms.push(Alarm::new(AlarmKind::StarvationUnknown, cause, unknown.fix.as_str()));
    }
    let link = &check.watch.link;
    let mut of_unknown_age =
        Vec::from_iter(check.history.backlogs.iter().filter(|(id, it)| check.has_unknown_age(id, it)));
    if !of_unknown_age.is_empty() {
        // The tail of a failover has an alarm of its own.
        let tails = BTreeSet::from_iter(link.uncopied_tails().into_iter().map(|uncopied| uncopied.id));
        of_unknown_age.retain(|(id, _)| !tails.contains(&id.partition));
    }
    if let Some((id, _)) = of_unknown_age.first() {
        let cause = format!(
            "it is unknown for how long groups have lacked records of {}, because those were already missing when \
             the family started",
            id.partition.topic
        );
        let fix = match &id.stopped_group {
            Some(group) => stopped(check, group, id.side).fix,
            None => Fix::from(
                "resume the mirror if it is paused, or let the producer end its open transaction; otherwise wait \
                 until the mirror has caught up, or another alarm names the cause",
            ),
        };
        findings.alarms.push(Alarm::new(AlarmKind::StarvationUnknown, cause, fix).named("restart"));
    }
    findings
}

fn blockage(watch: &StarvationWatch, id: &BacklogId, transaction: &OpenTransaction) -> String {
    let producer = match (&transaction.transactional_id, transaction.producer) {
        (Some(name), _) => format!(" of {name}"),
        (None, Some(producer)) => format!(" of producer ID {}", producer.producer_id),
        (None, None) => String::new(),
    };
    format!(
        "a transaction{producer} is open on {} from offset {} of {}, and no later record is copied to {}",
        watch.cluster(id.side).name,
        transaction.start,
        id.partition,
        watch.cluster(id.side.other()).name
    )
}

fn open_transaction(watch: &StarvationWatch, id: &BacklogId, transaction: &OpenTransaction) -> Alarm {
    let cluster = watch.cluster(id.side);
    let is_secured = cluster.config.security.protocol != Protocol::Plaintext;
    let tool = format!(
        "kafka-transactions.sh --bootstrap-server {}{}",
        cluster.config.bootstrap.join(","),
        if is_secured { " --command-config admin.properties" } else { "" }
    );
    let command = format!(
        "{tool} abort {} --partition {}",
        shell_option("--topic", &id.partition.topic),
        id.partition.partition
    );
    let abort = abort_instruction(&command, transaction, cluster.client.offers(Capability::ProducerState));
    let fix = format!(
        "if its producer no longer runs on {}, for example after a redeploy, {}; otherwise let the producer end \
         the transaction; if such long transactions are intended, raise the groups' `freshness_max` and \
         `gates.open_transaction_max`",
        cluster.name,
        end_instruction(&tool, transaction, &abort)
    );
    Alarm::new(AlarmKind::OpenTransaction, blockage(watch, id, transaction), fix)
        .of_cluster(&cluster.name)
        .of_topic(&id.partition.topic)
}

/// `forceTerminateTransaction` (KIP-939) only sends InitProducerId, so it also works with older brokers. It ends
/// the transaction in all partitions, but not a hanging one that its coordinator has forgotten.
fn end_instruction(tool: &str, transaction: &OpenTransaction, abort: &str) -> String {
    let Some(name) = &transaction.transactional_id else { return abort.to_owned() };
    format!(
        "run `{tool} forceTerminateTransaction {}` with the tools of Kafka 4.1 or later, whatever the cluster's \
         version is; with older tools, or if the transaction stays open, {abort}, and likewise for its other partitions",
        shell_option("--transactionalId", name)
    )
}

/// The tool resolves `--start-offset` with DescribeProducers, and accepts only the exact first offset.
fn abort_instruction(command: &str, transaction: &OpenTransaction, describes_producers: bool) -> String {
    if describes_producers {
        let start = transaction.producer.and_then(|producer| producer.transaction_start);
        return format!("run `{command} --start-offset {}`", start.unwrap_or(transaction.start));
    }
    let producer = match transaction.producer {
        Some(known) => {
            format!("--producer-id {} --producer-epoch {}", known.producer_id, known.producer_epoch)
        }
        None => "--producer-id ID --producer-epoch PRODUCER_EPOCH".to_owned(),
    };
    format!(
        "run `{command} {producer} --coordinator-epoch EPOCH` with the tools of Kafka 3.0 or later \
         (`kafka-dump-log.sh --deep-iteration` prints the missing values; EPOCH is the `coordinatorEpoch` of the \
         producer's last marker in the partition, or 0 if there is none)"
    )
}

fn recreated_source(watch: &StarvationWatch, topic: &str) -> Alarm {
    let link = &watch.link;
    let source = &link.source.name;
    let cause = format!(
        "topic {topic} was deleted and re-created on {source} after the producer cutover, so the link cannot copy \
         its records"
    );
    let fix = link.fix_of_permanent_halt(topic, HaltKind::TopicRecreated);
    Alarm::new(alarm_kind(Change::TopicRecreated, Side::Source, link.topic_sync.context.phase()), cause, fix)
        .of_topic(topic)
}

/// The oldest backlog decides the cause.
fn starving(
    check: &FamilyCheck<'_>,
    group: &str,
    backlogs: &[(&BacklogId, &WatchedBacklog)],
) -> Option<Alarm> {
    let (id, oldest) = *backlogs.iter().max_by_key(|(_, watched)| watched.backlog.age())?;
    let topics: BTreeSet<String> = backlogs.iter().map(|(id, _)| id.partition.topic.clone()).collect();
    let starvation = Starvation {
        groups: vec![group.to_owned()],
        topics: topics.into_iter().collect(),
        records: backlogs.iter().map(|(_, watched)| watched.backlog.records()).sum(),
        age_ms: oldest.backlog.age().as_millis() as u64,
    };
    let alarm = if id.stopped_group.is_some() {
        stopped(check, group, id.side)
    } else {
        let owner = check.owner(&id.partition.topic);
        let cause = owner.and_then(|owner| known_cause(check, owner, id, oldest));
        cause.unwrap_or_else(|| unexplained(check.watch))
    };
    Some(Alarm { starvation: Some(starvation), ..alarm })
}

/// `side` is where the group belongs.
fn stopped(check: &FamilyCheck<'_>, group: &str, side: Side) -> Alarm {
    let watch = check.watch;
    let family = watch.link.family();
    let is_moving =
        check.history.groups.get(group).is_some_and(|group| group.record.route() == Route::Draining);
    if is_moving {
        let fix = "run `towpath watch` to see what the move waits for, and remove that cause";
        return Alarm::new(AlarmKind::Starvation, "a move has stopped the consumers, and has not ended", fix)
            .named("move");
    }
    let (active, inactive) = (&watch.cluster(side).name, &watch.cluster(side.other()).name);
    let action = if side == Side::Source { FixAction::Cutover } else { FixAction::Rollback };
    let fix = Fix::with(action.of(family).for_group(group), |command| {
        format!("start its consumers on {active}; or, if they belong on {inactive}, run {command}")
    });
    let cause = format!("the group is active on {active}, but no subscriber may consume there");
    Alarm::new(AlarmKind::Starvation, cause, fix).named(format!("members of {group}"))
}

fn known_cause(
    check: &FamilyCheck<'_>,
    owner: &StarvationWatch,
    id: &BacklogId,
    watched: &WatchedBacklog,
) -> Option<Alarm> {
    let family = owner.link.family();
    let status = format!("`towpath status {}`", shell_word(family));
    if owner.link.is_paused() {
        let cause = format!("the mirror of {family} is paused");
        let alarm = Alarm::new(AlarmKind::Starvation, cause, Fix::run(FixAction::Resume.of(family)));
        return Some(alarm.named(format!("pause of {family}")));
    }
    if watched.lacks_partition {
        let cause =
            format!("{} does not exist on {}", id.partition, check.watch.cluster(id.side.other()).name);
        let fix = format!("resolve the alarm or the difference that {status} lists for the topic");
        return Some(
            Alarm::new(AlarmKind::Starvation, cause, fix).named(format!("topic {}", id.partition.topic)),
        );
    }
    if id.side == owner.link.mirror.origin()
        && let Some(alarm) = limited_mirror(owner)
    {
        return Some(alarm);
    }
    if id.side == Side::Target && has_early_writes(&owner.link) {
        let cause = format!("a producer writes to the target before the producer cutover of {family}");
        let alarm = Alarm::new(AlarmKind::Starvation, cause, early_writes_fix(&owner.link));
        return Some(alarm.named(format!("producers of {family}")));
    }
    if check.is_own(owner) {
        return None;
    }
    let cause = format!("family {family} has not copied them");
    let fix =
        format!("resolve the alarms that {status} lists; if it lists none, restart the linking service");
    Some(Alarm::new(AlarmKind::Starvation, cause, fix).named(format!("link of {family}")))
}

fn limited_mirror(owner: &StarvationWatch) -> Option<Alarm> {
    let family = owner.link.family();
    let catch_up = owner.diff.catch_up()?;
    let bottleneck = catch_up.limited_by?;
    let remedy = match bottleneck {
        Bottleneck::Budget => "raise limits.backlog_bytes_per_s_max, and restart the linking service",
        Bottleneck::LinkBandwidth => "raise link.bandwidth_max, and link the plan again",
        Bottleneck::Source | Bottleneck::Network | Bottleneck::SourceOrNetwork | Bottleneck::Target => {
            "add capacity there, or reduce the producers' load"
        }
        Bottleneck::Diff | Bottleneck::DiffBandwidth => return None,
    };
    let cause = format!("the mirror of {family} has a backlog, and is limited by {bottleneck}");
    let fix = match catch_up.eta_ms {
        Some(eta_ms) => format!("{remedy}; or wait about {}", format_rounded(eta_ms)),
        None => remedy.to_owned(),
    };
    Some(Alarm::new(AlarmKind::Starvation, cause, fix).named(format!("backlog of {family}")))
}

fn unexplained(watch: &StarvationWatch) -> Alarm {
    let fix = format!(
        "check the service's log for errors of {}; if it has none, restart the linking service, which resumes \
         copying at the clusters' offsets",
        watch.link.family()
    );
    Alarm::new(AlarmKind::Starvation, "the link has not copied them, and no cause is known", fix)
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::ActiveProducer;

    use super::*;

    #[test]
    fn the_abort_command_identifies_the_transaction_as_the_cluster_requires() {
        let producer = ActiveProducer {
            producer_id: 7,
            producer_epoch: 2,
            last_sequence: 0,
            last_timestamp_ms: 0,
            transaction_start: Some(10),
            is_transactional: true,
        };
        let transaction =
            OpenTransaction { start: 50, producer: Some(producer), ..OpenTransaction::default() };
        assert_eq!(abort_instruction("abort", &transaction, true), "run `abort --start-offset 10`");
        let on_old_cluster = abort_instruction("abort", &transaction, false);
        assert!(on_old_cluster.contains("abort --producer-id 7 --producer-epoch 2 --coordinator-epoch"));
    }
}
