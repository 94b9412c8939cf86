//! The gates of a producer cutover and its rollback.

use std::collections::BTreeSet;

use super::capacity::{CapacityObserved, kafkajs};
use super::evaluate::Finding;
use super::observe::{LagObserved, Permission};
use super::{DurabilityObserved, Gate, GateName, GateReport, QUIET_MS_MIN, Risk};
use crate::model::{Plan, format_count, format_duration, format_rounded};
use crate::transition::MoveKind;

/// The longest quiet period, in milliseconds. It covers a daily job that starts late.
pub const DIRECT_WRITES_MS: i64 = 25 * 60 * 60 * 1_000;

/// What lets the link write back to a topic that has message format v0 or v1.
pub const OLD_FORMAT_FIX: &str = "set message.format.version=0.11.0 on these topics on the source; that needs no restart if \
     inter.broker.protocol.version is 0.11.0 or later, and existing records stay as they are";

/// The maximum number of items that the gate lists.
const LISTED_MAX: usize = 3;
/// The padding that the link can write with empty transactions while the producers are paused.
const MISSING_PADDING_MAX: u64 = 500;

/// The observations before a producer move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducersObserved {
    /// Whether the target is a Kafka cluster: producers change clusters by themselves there, transactional
    /// ones too.
    pub is_kafka: bool,
    /// The producers that recently wrote transactions directly to the source, and that this move does not
    /// take along.
    pub transactional: Vec<String>,
    /// The transactional IDs that are not among them, because their names are those of a stopped connector's
    /// tasks.
    pub stopped_tasks: Vec<String>,
    /// Whether the topics have recent transactions.
    pub has_transactions: bool,
    /// Whether a group may have members on both clusters. They share their offsets, which a first transaction
    /// without padding would shift.
    pub has_rolling_groups: bool,
    /// Before a cutover: the permission that its rollback will need after transactions.
    pub padding: Option<Permission>,
    /// Before a rollback: the most offsets that the link still has to pad in a partition.
    pub missing_padding: u64,
    /// Why transactional producers on the target would fail after a rollback.
    pub stranded: Vec<String>,
    /// The lag of the target before a cutover, or of the source before a rollback.
    pub lag: Vec<LagObserved>,
    /// The number of differences that the diff has found so far.
    pub differences: u64,
    /// Topics that the target cannot forward to their source.
    pub not_forwarded: Vec<String>,
    /// The direct writes to the source in the last minute.
    pub direct: Vec<DirectWrites>,
    /// How long `direct` still counts if no further write follows, in milliseconds.
    pub direct_remaining_ms: u64,
    /// Offsets from around a broker's restart that count as forwarded only because of their timestamps.
    pub unconfirmed: u64,
    /// The permissions that the move and its rollback need.
    pub permissions: Vec<Permission>,
    /// Topics where the source sets the records' times.
    pub log_append_time: Vec<String>,
    /// Topics on the source that accept no idempotent producer, because of their message format.
    pub old_format: Vec<String>,
    pub short_delete_retention: Option<ShortDeleteRetention>,
    /// `None` unless the target has the object WAL.
    pub capacity: Option<CapacityObserved>,
    /// The KafkaJS producers that write through a target with several brokers.
    pub kafkajs: Vec<String>,
    /// `None` unless the target is a Kafka cluster.
    pub durability: Option<DurabilityObserved>,
    /// Why evidence cannot be written.
    pub evidence: Option<String>,
}

/// Offsets that a producer wrote to the source directly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectWrites {
    pub topic: String,
    pub partition: i32,
    /// The first offset.
    pub from: i64,
    /// One past the last; some in between may have come through the target.
    pub to: i64,
}

/// Compacted topics with transactions, whose `delete.retention.ms` is too short for padding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortDeleteRetention {
    pub topics: Vec<String>,
    pub needed_ms: u64,
    /// The cluster on which the config must be changed.
    pub bootstrap: String,
}

impl ShortDeleteRetention {
    pub fn reason(&self) -> String {
        format!(
            "delete.retention.ms of {} ends before the source expires a producer ID, so compaction can turn the padding of \
             transactions into empty control batches, on which kafka-python fails with read_committed",
            self.topics.join(", ")
        )
    }

    pub fn fix(&self) -> String {
        let commands = self.topics.iter().map(|topic| {
            format!(
                "kafka-configs.sh --bootstrap-server {} --alter --entity-type topics --entity-name {} --add-config delete.retention.ms={}",
                self.bootstrap,
                super::quoted(topic),
                self.needed_ms
            )
        });
        Vec::from_iter(commands).join("; ")
    }
}

/// Evaluates the gates of moving the producers of `plan`. `accept_direct`: a person accepts that somebody may
/// still write to the source.
pub fn evaluate_producers(
    plan: &Plan,
    verb: MoveKind,
    accept_direct: bool,
    seen: &ProducersObserved,
) -> GateReport {
    let mut needed = seen.permissions.clone();
    needed.extend(seen.padding.clone().filter(|_| seen.has_transactions || seen.has_rolling_groups));
    let mut gates = vec![lag(plan, seen), evidence(seen), permissions(&needed)];
    gates.extend((!seen.is_kafka).then(|| forwarding(plan, seen)));
    if verb == MoveKind::Cutover {
        gates.push(times(plan, seen));
        gates.extend(diff(plan, seen));
        gates.extend(seen.capacity.as_ref().and_then(CapacityObserved::gate));
        gates.extend(seen.durability.as_ref().map(DurabilityObserved::gate));
        gates.extend(kafkajs(&seen.kafkajs));
        if !seen.is_kafka {
            gates.extend([Gate { accepted: accept_direct, ..direct(plan, seen) }, transactions(plan, seen)]);
        }
    }
    gates.extend((verb == MoveKind::Rollback && !seen.is_kafka).then(|| returning_transactions(seen)));
    gates.sort_by_key(|gate| gate.name);
    GateReport::new(gates)
}

/// The report when a missing permission prevents the other observations.
pub fn evaluate_permissions(observed: &[Permission]) -> GateReport {
    GateReport::new(vec![permissions(observed)])
}

fn lag(plan: &Plan, seen: &ProducersObserved) -> Gate {
    let (ms, messages) = (plan.gates.lag_ms_max, plan.gates.lag_messages_max);
    let limit = format!("{} and {}", format_duration(ms), format_count(messages, "message"));
    let worst = seen.lag.iter().max_by_key(|lag| (lag.halted.is_some(), lag.lag_ms, lag.lag_messages));
    let Some(worst) = worst else {
        let fix = format!("check `towpath status {}`", plan.family);
        return Finding::fail("no partition", "nothing is mirrored", fix).gate(GateName::MirrorLag, limit);
    };
    let age = if worst.lag_ms == u64::MAX { "never caught up".into() } else { format_rounded(worst.lag_ms) };
    let observed = format!("{age} and {} behind", format_count(worst.lag_messages, "message"));
    let at = format!("{}-{}", worst.topic, worst.partition);
    let finding = match &worst.halted {
        Some(reason) => {
            let fix = format!("resolve that error, then run `towpath resume {}`", plan.family);
            Finding::fail(observed, format!("{at} has halted: {reason}"), fix)
        }
        None if worst.lag_ms > ms || worst.lag_messages > messages => {
            Finding::catching_up(observed, format!("{at} is lagging"), "wait until the mirror has caught up")
        }
        None if seen.missing_padding > MISSING_PADDING_MAX => Finding::catching_up(
            observed,
            format!(
                "a partition on the source lacks {} of padding",
                format_count(seen.missing_padding, "offset")
            ),
            "wait until the link has written the padding; Alter on the source cluster makes that faster",
        ),
        None => Finding::pass(observed),
    };
    finding.gate(GateName::MirrorLag, limit)
}

/// A producer cutover does not wait for the diff, so this gate cannot prove equality. It is listed only if it fails.
fn diff(plan: &Plan, seen: &ProducersObserved) -> Option<Gate> {
    if seen.differences == 0 {
        return None;
    }
    let finding = Finding::fail(
        format_count(seen.differences, "difference"),
        format!("{} differs from {}", plan.target, plan.source),
        format!(
            "inspect the differences with `towpath diff {}`; to cut over despite them, pass --accept diff",
            plan.family
        ),
    );
    Some(finding.offering(Risk::Diff).gate(GateName::Diff, "no known difference".into()))
}

fn forwarding(plan: &Plan, seen: &ProducersObserved) -> Gate {
    let finding = match seen.not_forwarded.as_slice() {
        [] => Finding::pass("forwarding"),
        topics => Finding::fail(
            format!("not forwarding {}", topics.join(", ")),
            format!(
                "{} has no source address to forward produce requests to, before the cutover or after a rollback",
                plan.target
            ),
            format!(
                "add {} with its address under `sources:` in the broker configuration, and restart the broker",
                plan.source
            ),
        ),
    };
    finding.gate(GateName::Forwarding, "the target's broker forwards to the source".into())
}

fn direct(plan: &Plan, seen: &ProducersObserved) -> Gate {
    let named = |direct: &DirectWrites| {
        format!("{}-{} offsets {} to {}", direct.topic, direct.partition, direct.from, direct.to - 1)
    };
    let finding = match seen.direct.as_slice() {
        [] if seen.unconfirmed > 0 => Finding::pass(format!(
            "none; {} from a broker's restart taken as forwarded",
            format_count(seen.unconfirmed, "offset")
        )),
        [] => Finding::pass("none"),
        found => {
            let more = match found.len().saturating_sub(LISTED_MAX) {
                0 => String::new(),
                more => format!(" and {}", format_count(more, "more partition")),
            };
            let listed: Vec<String> = found.iter().take(LISTED_MAX).map(named).collect();
            let (source, target) = (&plan.source, &plan.target);
            let topics = BTreeSet::from_iter(found.iter().map(|direct| direct.topic.as_str()));
            Finding::fail(
                format!("{}{more}", listed.join(", ")),
                format!(
                    "a producer of {} may still write directly to {source}; without another write, the gate passes in {}",
                    Vec::from_iter(topics).join(", "),
                    format_rounded(seen.direct_remaining_ms)
                ),
                format!(
                    "give that producer {target}'s bootstrap.servers, and wait for one quiet minute; if it cannot move yet, \
                     --accept direct-writers leaves its records for a copy by hand, and --deny-direct rejects them"
                ),
            )
            .offering(Risk::DirectWriters)
        }
    };
    finding.gate(
        GateName::DirectWriters,
        format!("no direct writes to the source for {}", format_duration(QUIET_MS_MIN.unsigned_abs())),
    )
}

fn transactions(plan: &Plan, seen: &ProducersObserved) -> Gate {
    let finding = match seen.transactional.as_slice() {
        [] if !seen.stopped_tasks.is_empty() => {
            Finding::pass(format!("only the IDs of stopped connectors: {}", seen.stopped_tasks.join(", ")))
        }
        [] => Finding::pass("none"),
        ids => Finding::fail(
            format_count(ids.len(), "producer"),
            format!("these producers write transactions directly to {}: {}", plan.source, ids.join(", ")),
            "list their topics under `writes` of their group, or point them at the target and wait for one quiet minute",
        ),
    };
    finding.gate(GateName::OpenTransactions, "no direct transactional producers".into())
}

fn returning_transactions(seen: &ProducersObserved) -> Gate {
    let finding = match seen.stranded.as_slice() {
        [] => Finding::pass("none"),
        causes => Finding::fail(
            format_count(causes.len(), "producer"),
            format!("these transactions could not be forwarded to the source: {}", causes.join("; ")),
            "grant a missing permission; list an application's output under `writes` of its group; or stop the producer and \
             pass --accept stranded-transactions (a stopped producer is listed for 5 minutes)",
        )
        .offering(Risk::StrandedTransactions),
    };
    finding.gate(GateName::OpenTransactions, "no transactional producer that cannot return".into())
}

fn permissions(all: &[Permission]) -> Gate {
    let missing: Vec<&Permission> = all.iter().filter(|right| !right.granted).collect();
    let observed = Permission::summary(all);
    let listed =
        |of: fn(&Permission) -> &str| missing.iter().map(|right| of(right)).collect::<Vec<_>>().join("; ");
    let finding = if missing.is_empty() {
        Finding::pass(observed)
    } else {
        Finding::fail(
            observed,
            format!("missing: {}", listed(|right| &right.what)),
            listed(|right| &right.grant),
        )
    };
    finding.gate(GateName::Permissions, "every permission to write in both directions".into())
}

fn times(plan: &Plan, seen: &ProducersObserved) -> Gate {
    let finding = match seen.log_append_time.as_slice() {
        _ if !seen.old_format.is_empty() => Finding::fail(
            format!("message format before 0.11 in {}", seen.old_format.join(", ")),
            format!(
                "{} stores neither producer IDs nor headers there, so the link cannot write back exactly once",
                plan.source
            ),
            OLD_FORMAT_FIX,
        ),
        [] => match &seen.short_delete_retention {
            Some(short) => Finding::fail("delete.retention.ms is too short", short.reason(), short.fix()),
            None => Finding::pass("timestamps preserved"),
        },
        topics => Finding::fail(
            format!("not preserved in {}", topics.join(", ")),
            format!("{} would overwrite the timestamps of the records that are written back", plan.source),
            "set message.timestamp.type=CreateTime on these topics on the source",
        ),
    };
    finding.gate(GateName::Settings, "records keep their producers' timestamps".into())
}

fn evidence(seen: &ProducersObserved) -> Gate {
    let finding = match &seen.evidence {
        None => Finding::pass("writable"),
        Some(why) => {
            Finding::fail("not writable", why, "check that the object store is available and writable")
        }
    };
    finding.gate(GateName::EvidenceWritable, "evidence can be written".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gates::Verdict;

    fn well() -> ProducersObserved {
        let lag =
            LagObserved { topic: "views".into(), partition: 0, lag_ms: 12, lag_messages: 3, halted: None };
        ProducersObserved { lag: vec![lag], ..ProducersObserved::default() }
    }

    fn refusing(verb: MoveKind, accept_direct: bool, seen: &ProducersObserved) -> Vec<GateName> {
        let report = evaluate_producers(&Plan::new("views", "legacy", "towpath"), verb, accept_direct, seen);
        let refusing = report.refusing().into_iter();
        refusing.inspect(|gate| assert!(!gate.fix.is_empty(), "{gate:?}")).map(|gate| gate.name).collect()
    }

    #[test]
    fn whoever_writes_directly_stops_a_cutover_until_a_person_accepts_it() {
        let direct = DirectWrites { topic: "views".into(), partition: 0, from: 10, to: 20 };
        let seen = ProducersObserved { direct: vec![direct], ..well() };
        assert_eq!(refusing(MoveKind::Cutover, false, &well()), []);
        assert_eq!(refusing(MoveKind::Cutover, false, &seen), [GateName::DirectWriters]);
        assert_eq!(refusing(MoveKind::Cutover, true, &seen), []);
        assert_eq!(refusing(MoveKind::Rollback, false, &seen), []);
    }

    #[test]
    fn differences_block_a_cutover_but_no_rollback() {
        let seen = ProducersObserved { differences: 1, ..well() };
        assert_eq!(refusing(MoveKind::Cutover, false, &seen), [GateName::Diff]);
        assert_eq!(refusing(MoveKind::Rollback, false, &seen), []);
    }

    #[test]
    fn an_observed_writer_blocks_and_its_topic_is_named() {
        let direct = DirectWrites { topic: "views".into(), partition: 0, from: 10, to: 20 };
        let seen = ProducersObserved { direct: vec![direct], direct_remaining_ms: 1_000, ..well() };
        let report = evaluate_producers(&Plan::new("views", "a", "b"), MoveKind::Cutover, false, &seen);
        let gate = report.refusing()[0];
        assert!(gate.reason.starts_with("a producer of views may still write"), "{gate:?}");
    }

    #[test]
    fn a_cutover_with_transactions_needs_the_padding_of_its_rollback() {
        let padding = Some(Permission {
            is_assumed: false,
            what: "Write".into(),
            granted: false,
            grant: "kafka-acls.sh".into(),
        });
        let seen = ProducersObserved { padding, ..well() };
        assert_eq!(refusing(MoveKind::Cutover, false, &seen), []);
        let seen = ProducersObserved { has_transactions: true, ..seen };
        assert_eq!(refusing(MoveKind::Cutover, false, &seen), [GateName::Permissions]);
        let behind = ProducersObserved { missing_padding: 10_000, ..well() };
        assert_eq!(refusing(MoveKind::Rollback, false, &behind), [GateName::MirrorLag]);
    }

    #[test]
    fn each_thing_that_is_missing_refuses_by_its_name() {
        let mut halted = well();
        halted.lag[0].halted = Some("truncated".into());
        let missing = Permission {
            is_assumed: false,
            what: "Write".into(),
            granted: false,
            grant: "kafka-acls.sh".into(),
        };
        let cases = [
            (halted, GateName::MirrorLag),
            (
                ProducersObserved { transactional: vec!["till-1".into()], ..well() },
                GateName::OpenTransactions,
            ),
            (ProducersObserved::default(), GateName::MirrorLag),
            (ProducersObserved { not_forwarded: vec!["views".into()], ..well() }, GateName::Forwarding),
            (ProducersObserved { permissions: vec![missing], ..well() }, GateName::Permissions),
            (ProducersObserved { log_append_time: vec!["views".into()], ..well() }, GateName::Settings),
            (ProducersObserved { old_format: vec!["views".into()], ..well() }, GateName::Settings),
            (ProducersObserved { evidence: Some("503".into()), ..well() }, GateName::EvidenceWritable),
        ];
        for (seen, expected) in cases {
            assert_eq!(refusing(MoveKind::Cutover, false, &seen), [expected]);
        }
        let report = evaluate_producers(&Plan::new("views", "a", "b"), MoveKind::Rollback, false, &well());
        assert_eq!(report.verdict, Verdict::Pass);
    }
}
