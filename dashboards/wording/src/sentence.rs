//! Each entry of evidence in one sentence, for `evidence list` and the report.

use towpath_dashboards::quantity::{At, Count, Millis};
use towpath_plans::diff::DifferenceCounts;
use towpath_plans::evidence::{
    Actor, Body, GateRecord, MemberTrace, PartitionCompared, PauseKind, RangeCompared, Translation,
};
use towpath_plans::gates::Verdict;
use towpath_plans::steps::describe_change;
use towpath_plans::transition::{GroupState, LinkState, MoveKind, Origin, Repeated};
use towpath_plans::{OperationKind, Side};

/// What an entry says, in a sentence without a full stop.
pub fn of(body: &Body) -> String {
    link(body).or_else(|| comparison(body)).or_else(|| group(body)).unwrap_or_else(|| chain(body))
}

/// As [`of`], without the instructions for operators that entries about faults and alarms contain.
pub fn without_fixes(body: &Body) -> String {
    // These entries have an alarm only as text, in which the fix follows the cause.
    let cut = |text: &mut String| {
        if let Some(at) = text.find("; fix: ") {
            text.truncate(at);
        }
    };
    let mut body = body.clone();
    match &mut body {
        Body::PartitionHalted { topic, partition, reason, .. } => return halt(topic, *partition, reason),
        Body::Alarm { sentence, .. } => cut(sentence),
        Body::Resumed { alarms, .. } => alarms.iter_mut().for_each(cut),
        _ => {}
    }
    of(&body)
}

fn halt(topic: &str, partition: i32, reason: &str) -> String {
    format!("the mirror of {topic}-{partition} halted: {reason}")
}

/// Entries about the link.
fn link(body: &Body) -> Option<String> {
    Some(match body {
        Body::PlanAdopted { plan_hash, .. } => format!("plan {plan_hash} is active"),
        Body::PlanAmended { plan_hash, .. } => {
            format!("the completed family is measured under plan {plan_hash}")
        }
        Body::ClustersSeen { clusters } if clusters.is_empty() => "a service opened this chain".to_owned(),
        Body::ClustersSeen { clusters } => {
            let seen: Vec<_> = clusters
                .iter()
                .map(|it| {
                    let name =
                        if it.name == it.side.to_string() { String::new() } else { format!(" {}", it.name) };
                    format!("{}{name} is cluster {}", it.side, it.cluster_id)
                })
                .collect();
            format!("a service opened this chain; {}", seen.join(", "))
        }
        Body::TopicLinked { topic, partitions, config_differences, .. } => {
            let differing = match config_differences.len() {
                0 => String::new(),
                n => format!("; {n} configs differ"),
            };
            format!("{topic} is mirrored, {}{differing}", plural(i64::from(*partitions), "partition"))
        }
        Body::TopicEnded { sentence, .. } => sentence.clone(),
        Body::Failover(failover) => failover.summary(),
        Body::KeysReordered(order) => order.summary(),
        Body::SourceWatched { is_observed, is_quiet } => format!(
            "the source {} for late writes; its quiet period {}",
            if *is_observed { "was checked" } else { "could not be checked" },
            if *is_quiet { "has passed" } else { "has not been seen to end" }
        ),
        Body::LateWrites(totals) => format!("after the completion, {}", totals.summary()),
        Body::HistoryOmitted(omitted) => {
            let ranges = omitted.ranges.iter().map(|range| {
                format!("{} to {} of partition {}", range.from, range.to.saturating_sub(1), range.partition)
            });
            format!(
                "the plan's start omits these offsets of {}: {}",
                omitted.topic,
                Vec::from_iter(ranges).join(", ")
            )
        }
        Body::OffsetsFilled { topic, ranges } => {
            let offsets =
                ranges.iter().map(|range| range.to.saturating_sub(range.from)).fold(0, i64::saturating_add);
            format!("the link filled and deleted {} of {topic} on the target", plural(offsets, "offset"))
        }
        Body::AccessCopied { acls, users, without_password, extra } => {
            access(acls, users, without_password, extra)
        }
        Body::LinkChanged { from, to, reason } => {
            format!("the link changed from {} to {}{}", link_state(from), link_state(to), because(reason))
        }
        Body::PartitionHalted { topic, partition, reason, fix } => {
            format!("{}; fix: {fix}", halt(topic, *partition, reason))
        }
        Body::Alarm { sentence, since_ms, until_ms, alarm } => {
            let time = match until_ms {
                Some(until_ms) => format!("from {} for {}", At(*since_ms), Millis(until_ms - since_ms)),
                None => format!("since {}", At(*since_ms)),
            };
            let severity = alarm.as_ref().map(|alarm| format!(" ({})", alarm.severity.name()));
            format!("alarm {time}{}: {sentence}", severity.unwrap_or_default())
        }
        Body::Lost { topic, partition, from, to, reason } => format!(
            "{} of {topic}-{partition} were lost, offsets {from} to {}: {reason}",
            plural(to - from, "offset"),
            to - 1
        ),
        Body::ProducersChanged { verb, side, because: why, ends, pause_ms, .. } => {
            let paused = pause_ms.map(|ms| format!(", after a pause of {}", millis(ms))).unwrap_or_default();
            if why.is_empty() {
                format!(
                    "{} of the producers: they now write to the {side}, starting at equal end offsets in {}{paused}",
                    verb_word(*verb),
                    plural(ends.len() as i64, "partition")
                )
            } else {
                format!("{} of the producers: {why}; they write to the {side}", verb_word(*verb))
            }
        }
        _ => return None,
    })
}

/// What the target's consumers got, and what differs from the source.
fn access(acls: &[String], users: &[String], without_password: &[String], extra: &[String]) -> String {
    let mut found = Vec::new();
    for (what, names) in [
        ("added on the target", acls),
        ("users created on the target", users),
        ("without a password on the target", without_password),
        ("only on the target", extra),
    ] {
        if !names.is_empty() {
            found.push(format!("{what}: {}", names.join(", ")));
        }
    }
    if found.is_empty() {
        "the ACLs of both clusters are equal".to_owned()
    } else {
        format!("access compared; {}", found.join("; "))
    }
}

/// Entries about the diff.
fn comparison(body: &Body) -> Option<String> {
    Some(match body {
        Body::RangesCompared { ranges, .. } => {
            let equal = ranges.iter().filter(|range| is_equal(range)).count();
            let records: u64 = ranges.iter().map(|range| range.source_records).sum();
            let all = plural(ranges.len() as i64, "range");
            format!(
                "{all} compared, {} on the source, {equal} with equal digests",
                plural(records as i64, "record")
            )
        }
        Body::ComparisonEnded { ends_ms, uncompared } => format!(
            "the comparison ended at the end offsets of {}; {} before them not compared",
            At(*ends_ms),
            plural(uncompared.iter().map(|range| range.offsets() as i64).sum(), "offset")
        ),
        Body::DiffVerdict { verdict, partitions, counts, .. } => {
            format!("diff verdict {verdict}: {}, {}", compared(partitions), differences(counts))
        }
        _ => return None,
    })
}

/// Entries about a group.
fn group(body: &Body) -> Option<String> {
    Some(match body {
        Body::Requested { verb, group, dry_run, reason, accepted, .. } => {
            let request = request(verb, group.as_deref(), *dry_run, accepted);
            format!("requested: {request}{}", because(reason))
        }
        Body::Blocked { verb, group, checks } => {
            let by = if checks.is_empty() { String::new() } else { format!(" by {}", checks.join(", ")) };
            format!("{} was blocked{by}", request(verb, group.as_deref(), false, &[]))
        }
        Body::GatesEvaluated { group, verb, verdict, gates, is_hold } => {
            format!(
                "{} of {group}: gates {verdict}, {}",
                if *is_hold { "Hold" } else { verb_word(*verb) },
                gate_counts(gates)
            )
        }
        Body::GroupChanged { group, to, because: why, .. } => {
            format!("{group}: {}", describe_change(*to, why))
        }
        Body::Fenced { group, generation, evicted, held, .. } => {
            format!("{group} is fenced on the source, generation {generation}; {}", stopped(evicted, held))
        }
        Body::FenceLapsed { group, from_ms, to_ms, repeated_max, is_on_target: true, .. } => format!(
            "the hold of {group} on the target expired between {} and {}; at most {} redelivered",
            At(*from_ms),
            At(*to_ms),
            plural(*repeated_max as i64, "record")
        ),
        Body::FenceLapsed { group, from_ms, to_ms, moved, repeated_max, is_on_target: false } => {
            lapse(group, *from_ms, *to_ms, *moved, *repeated_max)
        }
        Body::TargetLost { group, actor, repeated, .. } => {
            let actor = Actor::display_name(actor);
            let records: u64 = repeated.iter().map(Repeated::records).sum();
            let records = plural(records as i64, "record");
            format!(
                "{actor} rolled {group} back to the source without the target; at most {records} redelivered"
            )
        }
        Body::FenceReleased { group, reason } => {
            format!("the fence of {group} was removed{}", because(reason))
        }
        Body::FinalOffsets { group, verb, translations, .. } => format!(
            "{} of {group}: final offsets of {}",
            verb_word(*verb),
            plural(translations.len() as i64, "partition")
        ),
        Body::Resumed { group, side, alarms, redelivery, .. } => {
            let twice = redelivery.map(|redelivery| format!(" ({redelivery})")).unwrap_or_default();
            match alarms.len() {
                0 => format!("{group} is on the {side} at the recorded offsets{twice}"),
                _ => format!(
                    "{group} is on the {side}{twice}, but verification found problems: {}",
                    alarms.join("; ")
                ),
            }
        }
        Body::PauseMeasured { group, verb, kind, pause_ms, limit_ms, basis, .. } => format!(
            "{} of {group}: the {} was {}{} of {} allowed{}",
            verb_word(*verb),
            pause(*kind),
            if basis.is_some_and(|basis| basis.is_lower_bound()) { "at least " } else { "" },
            millis(*pause_ms),
            millis(*limit_ms),
            basis.filter(|basis| !basis.is_ordinary()).map(|basis| format!(" ({basis})")).unwrap_or_default()
        ),
        Body::Straggler { group, topic, partition, expected, seen, members } => {
            let who = if members.is_empty() {
                "by an unknown client".to_owned()
            } else {
                format!("by {}", names(members))
            };
            format!(
                "{group} committed despite the fence: {topic}-{partition} is at offset {seen} instead of {expected}, \
                 {who}"
            )
        }
        Body::Completed { group, stop } => {
            format!("{group} was completed; protection against members rejoining on the source: {stop}")
        }
        _ => return None,
    })
}

/// Entries about the chain itself.
fn chain(body: &Body) -> String {
    match body {
        Body::Opened { key, .. } => format!("the chain begins; the signing key is {key}"),
        Body::Checkpoint { .. } => "all previous entries are signed".into(),
        Body::KeyRotated { key, reason, .. } => {
            format!("the signing key is now {key}; the previous key signed the rotation{}", because(reason))
        }
        Body::KeyReplaced { key, reason } => {
            format!(
                "the signing key is now {key}; the previous key did not sign the rotation{}",
                because(reason)
            )
        }
        Body::SecretDestroyed { secret, reason } => {
            format!("pseudonym secret {secret} was destroyed{}", because(reason))
        }
        Body::HeadPublished { to, sequence, .. } => {
            format!("the head up to entry {sequence} was published to {to}")
        }
        Body::MembersEvicted { sentence, .. }
        | Body::OffsetsOutOfRange { sentence, .. }
        | Body::Noted { sentence } => sentence.clone(),
        Body::Measured(measurement) => measurement.to_string(),
        Body::Table(event) => crate::table::sentence(event),
        // The other functions have every other kind; should one be forgotten, its name is better than
        // nothing.
        other => serde_json::to_value(other)
            .ok()
            .and_then(|value| value.as_object()?.keys().next().cloned())
            .unwrap_or_default(),
    }
}

fn lapse(group: &str, from_ms: i64, to_ms: i64, moved: bool, repeated_max: u64) -> String {
    let (length, moved) = (
        Millis(to_ms - from_ms),
        if moved { "offsets were committed meanwhile" } else { "no offset was committed meanwhile" },
    );
    format!(
        "the fence of {group} was expired for up to {length}, from {} to {}; {moved}, at most {} redelivered",
        At(from_ms),
        At(to_ms),
        plural(repeated_max as i64, "record")
    )
}

/// `3 partitions`.
pub fn plural(count: i64, what: &str) -> String {
    format!("{} {what}{}", Count(count), if count == 1 { "" } else { "s" })
}

/// A duration in milliseconds, as the model has it.
pub fn millis(ms: u64) -> Millis {
    Millis(i64::try_from(ms).unwrap_or(i64::MAX))
}

/// `: why`, or nothing.
pub fn because(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {reason}") }
}

/// Whether both sides of a range hold the same.
pub fn is_equal(range: &RangeCompared) -> bool {
    range.source_records == range.target_records && range.source_digest == range.target_digest
}

/// The requester's name, marked if no token has authenticated it.
pub fn actor(actor: &Actor) -> String {
    if actor.authenticated {
        return actor.name.clone();
    }
    let stated = actor.name.strip_prefix("unauthenticated (").and_then(|name| name.strip_suffix(')'));
    match stated.unwrap_or(&actor.name) {
        // The service records this name for a request without one.
        "unknown" => "anonymous".to_owned(),
        name => format!("{name} (unverified)"),
    }
}

/// As [`actor`], with the role of an authenticated requester.
pub fn requester(who: Option<&Actor>) -> String {
    match who {
        Some(Actor { name, authenticated: true, role }) => format!("{name} ({role})"),
        Some(who) => actor(who),
        None => "the service".into(),
    }
}

/// What was asked for.
pub fn request(verb: &OperationKind, group: Option<&str>, dry_run: bool, accepted: &[String]) -> String {
    let group = group.map(|group| format!(" {group}")).unwrap_or_default();
    let accepting = match accepted {
        [] => String::new(),
        accepted => format!(", accepting: {}", accepted.join(" and ")),
    };
    format!("{verb}{group}{}{accepting}", if dry_run { " (dry run)" } else { "" })
}

/// A state of a group, as a person says it.
pub fn state(state: GroupState) -> &'static str {
    match state {
        GroupState::OnSource => "on the source",
        GroupState::Preflight => "evaluating the gates",
        GroupState::Fencing => "fencing",
        GroupState::Draining => "fenced; draining the mirror",
        GroupState::FinalOffsets => "drained; reading the final offsets",
        GroupState::Recorded => "recorded: the point of no return",
        GroupState::Committed => "offsets committed on the source",
        GroupState::Verifying => "switched; verifying",
        GroupState::OnTarget => "on the target",
        GroupState::SourceOnly => "on the source, with its target lost",
        GroupState::Undoing => "undoing the move",
        GroupState::Completing => "completing",
        GroupState::Completed => "permanently on the target",
        GroupState::Cancelling => "unlinking",
        GroupState::Cancelled => "on the source, no longer linked",
    }
}

fn link_state(state: &LinkState) -> &'static str {
    match state {
        LinkState::Created => "created",
        LinkState::Mirroring => "mirroring",
        LinkState::Paused { .. } => "paused",
        LinkState::Halted => "halted",
        LinkState::Cancelled => "cancelled",
        LinkState::Completed => "completed",
    }
}

/// A verb with a capital, to begin a title.
pub fn verb_word(verb: MoveKind) -> &'static str {
    match verb {
        MoveKind::Cutover => "Cutover",
        MoveKind::Rollback => "Rollback",
    }
}

/// Which pause was measured.
pub fn pause(kind: PauseKind) -> &'static str {
    match kind {
        PauseKind::Delivered => "time until the first sign of consuming",
        PauseKind::Possible => "pause",
    }
}

/// Where a final position comes from.
pub fn origin(translation: &Translation) -> &'static str {
    match translation.origin {
        Origin::Committed => "committed by the group",
        Origin::Earliest => "no committed offset; starts at the log start",
        Origin::Latest => "no committed offset; starts at the log end",
    }
}

/// `source` or `target`, for columns.
pub fn side(side: Side) -> String {
    side.to_string()
}

fn compared(partitions: &[PartitionCompared]) -> String {
    let records: u64 = partitions.iter().map(|partition| partition.records).sum();
    format!("{} in {}", plural(records as i64, "record"), plural(partitions.len() as i64, "partition"))
}

/// Differences by kind, kinds without any left out.
pub fn kinds(counts: &DifferenceCounts) -> Vec<(String, Count)> {
    let DifferenceCounts { missing, extra, duplicated, reordered, altered } = *counts;
    let kinds = [
        ("missing on the target", missing),
        ("only on the target", extra),
        ("duplicated", duplicated),
        ("reordered", reordered),
        ("altered", altered),
    ];
    let some = kinds.into_iter().filter(|(_, count)| *count > 0);
    some.map(|(kind, count)| (kind.to_owned(), Count(count as i64))).collect()
}

fn differences(counts: &DifferenceCounts) -> String {
    let kinds: Vec<_> = kinds(counts).iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    if kinds.is_empty() { "no differences".into() } else { kinds.join(", ") }
}

fn gate_counts(gates: &[GateRecord]) -> String {
    let passed = gates.iter().filter(|gate| gate.verdict == Verdict::Pass).count();
    let not: Vec<_> =
        gates.iter().filter(|gate| gate.verdict != Verdict::Pass).map(|gate| gate.gate.as_str()).collect();
    if not.is_empty() {
        format!("{passed} passed")
    } else {
        format!("{passed} passed; not passed: {}", not.join(", "))
    }
}

/// The members that were stopped.
pub fn stopped(evicted: &[MemberTrace], held: &[MemberTrace]) -> String {
    if !held.is_empty() {
        return format!("{} held: {}", plural(held.len() as i64, "member"), names(held));
    }
    if evicted.is_empty() {
        "no member had to be evicted".into()
    } else {
        format!("{} evicted: {}", plural(evicted.len() as i64, "member"), names(evicted))
    }
}

fn names(members: &[MemberTrace]) -> String {
    // The whole pseudonym stands in the entry; enough of it here to see who shares a host.
    let host = |member: &MemberTrace| member.host.chars().take("host:".len() + 8).collect::<String>();
    let name = |member: &MemberTrace| match &member.instance_id {
        Some(instance) => format!("{} ({instance}, {})", member.client_id, host(member)),
        None => format!("{} ({})", member.client_id, host(member)),
    };
    members.iter().map(name).collect::<Vec<_>>().join(", ")
}
