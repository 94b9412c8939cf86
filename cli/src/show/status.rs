//! Families, topics and groups as tables.

use std::collections::BTreeSet;

use towpath_api::{
    Difference, ExtraAcl, FamilyStatus, GroupStatus, NextStep, PartitionStatus, ServiceStatus, TopicStatus,
    UnplannedGroups,
};
use towpath_linker_base::outage;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, Severity};
use towpath_plans::gates::Verdict;
use towpath_plans::model::{format_duration, format_rounded};
use towpath_plans::owners::{Answer, OwnerAnswer};
use towpath_plans::transition::{GroupMove, GroupState, Route};
use towpath_wording::alarms::{of_service, reports_start_of, severity};
use towpath_wording::owners::{in_brief, merged};

use super::{
    NOTHING, Tone, alarms, at_most, cell, count, counted, date, maybe, numbers, operations, table, trimmed,
};

/// Rows of one table; what is beyond is counted, `--partitions` and `--json` show all.
const ROWS_MAX: usize = 40;

/// Each ACL takes two long lines.
const EXTRA_ACLS_MAX: usize = 5;

const WRITING_BACK: &str = "writing back";

/// What a person asked to see.
#[derive(Clone, Copy, Debug, Default)]
pub struct View {
    /// Every partition.
    pub partitions: bool,
    /// In colours.
    pub colours: bool,
    /// Redrawn again and again: no next command.
    pub live: bool,
}

pub fn family(status: &FamilyStatus, view: View) -> String {
    let mut parts = vec![verdict(status)];
    parts.extend(status.failover.as_ref().map(|failover| failover.summary().replace("; ", ";\n  ")));
    if is_over(status) {
        parts.extend(status.alarm_details.iter().map(|alarm| alarms::alarm(None, alarm)));
        if let Some(watch) = &status.source_watch {
            parts.push(watch.summary.clone());
            parts.extend(owners(&status.owners));
        }
        if !status.groups.is_empty() {
            parts.push(groups(status, view));
        }
        parts.push(format!(
            "towpath evidence list {0}\ntowpath evidence export {0} --output {0}.evidence",
            status.family
        ));
        return trimmed(&parts.join("\n\n"));
    }
    parts.extend(status.next.as_ref().map(|next| next_step(next, &status.alarm_details)));
    if !status.alarms.is_empty() {
        let mut texts = alarms::sentences(None, &status.alarms, &status.alarm_details);
        texts.extend(status.alarm_details.iter().map(|alarm| alarms::alarm(None, alarm)));
        parts.push(texts.join("\n"));
    }
    if status.topics.is_empty() && is_failed_over(status) {
        parts.push(groups(status, view));
        parts.extend((!view.live).then(|| next(status)));
        return trimmed(&parts.join("\n\n"));
    }
    parts.extend(owners(&status.owners));
    parts.push(if view.partitions { partitions(&status.topics, view) } else { topics(&status.topics, view) });
    parts.extend(outdated(status));
    parts.extend(catch_up(status));
    parts.extend(
        status.offsets.as_ref().map(|it| {
            format!("offsets: {}", it.summary.replace("; ", ";\n  ").replace(", but ", ", but\n  "))
        }),
    );
    if !status.groups.is_empty() {
        parts.push(groups(status, view));
        parts.extend(hold_timeout(&status.groups));
        parts.extend(id_expiries(&status.groups));
        parts.extend(operations::armed(&status.groups));
    }
    parts.extend(name_switch(status));
    parts.extend(redeploys(status));
    parts.extend(throttling(status));
    if view.partitions {
        parts.extend(positions(&status.groups, view));
    }
    parts.extend(status.unplanned.as_ref().and_then(|groups| unplanned(groups, &status.source.name)));
    parts.push(diff(status));
    if !view.live {
        parts.push(next(status));
    }
    trimmed(&parts.join("\n\n"))
}

fn owners(answers: &[OwnerAnswer]) -> Option<String> {
    if answers.is_empty() {
        return None;
    }
    let shared = merged(answers);
    let mut text = "owners:".to_owned();
    for one in shared.iter().take(ROWS_MAX) {
        let reason = one.answer.reason.replace('\n', " ");
        text.push_str(&format!("\n  {}: {}\n    {reason}", one.subject(), one.answer.instruction()));
    }
    Some(text + &more(shared.len(), "answers"))
}

/// What still protects each completed family, and who has not left its source.
fn source_watches(ended: &[FamilyStatus]) -> String {
    let mut text = String::new();
    for family in ended {
        let Some(watch) = &family.source_watch else { continue };
        text.push_str(&format!("{} is completed: {}\n", family.family, watch.summary));
        let remaining = Vec::from_iter(family.owners.iter().filter(|it| it.answer != Answer::Done).cloned());
        in_brief(&remaining).iter().for_each(|line| text.push_str(&format!("  {line}\n")));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

fn catch_up(status: &FamilyStatus) -> Option<String> {
    let catch_up = status.catch_up.as_ref()?;
    let limit = catch_up.limited_by.map(|limit| format!("\n  limited by {limit}")).unwrap_or_default();
    Some(format!("backlog of {}: {}{limit}", status.family, catch_up.summary()))
}

fn next_step(next: &NextStep, shown_alarms: &[Alarm]) -> String {
    let by = next.operation.as_ref().map(|id| format!(" (by {id})")).unwrap_or_default();
    let mut text = format!("next: {}{by}", next.action);
    for wait in next.waiting_for.iter().take(ROWS_MAX) {
        text.push_str(&format!("\n  {wait}"));
        let is_shown_with_alarm =
            shown_alarms.iter().any(|alarm| alarm.headline() == wait.reason && alarm.fix.text == wait.fix);
        if !wait.fix.is_empty() && !is_shown_with_alarm {
            text.push_str(&format!("\n    fix: {}", wait.fix));
        }
    }
    let advice = next.advice.as_ref().map(|advice| format!("\nmeanwhile: {advice}")).unwrap_or_default();
    text + &more(next.waiting_for.len(), "waits") + &advice
}

/// The next step of each family, with its most important waits.
fn next_steps(families: &[FamilyStatus]) -> String {
    const WAITS_MAX: usize = 2;
    let mut text = String::new();
    for family in families {
        let Some(next) = &family.next else { continue };
        text.push_str(&format!("next in {}: {}\n", family.family, next.action));
        next.waiting_for.iter().take(WAITS_MAX).for_each(|wait| text.push_str(&format!("  {wait}\n")));
        if next.waiting_for.len() > WAITS_MAX {
            text.push_str(&format!("  and for {} more\n", next.waiting_for.len() - WAITS_MAX));
        }
        if let Some(advice) = &next.advice {
            text.push_str(&format!("  meanwhile: {advice}\n"));
        }
        in_brief(&family.owners).iter().for_each(|line| text.push_str(&format!("  {line}\n")));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}

/// Given up or ended: the journal's words are all there is.
fn is_over(status: &FamilyStatus) -> bool {
    matches!(status.link.state.as_str(), "cancelled" | "completed")
}

/// Whether the write-back still waits for the source.
fn is_failed_over(status: &FamilyStatus) -> bool {
    !is_over(status) && status.failover.as_ref().is_some_and(|failover| failover.returned_ms.is_none())
}

/// The journal's state `mirroring` covers both directions.
fn link_state(status: &FamilyStatus) -> &str {
    let has_cut_over = status.producers.as_ref().is_some_and(|producers| producers.side == Side::Target);
    if is_failed_over(status) {
        "failed over"
    } else if status.link.state == "mirroring" && has_cut_over {
        WRITING_BACK
    } else {
        &status.link.state
    }
}

fn verdict(status: &FamilyStatus) -> String {
    let link = &status.link;
    let since = link.since_ms.map(|at_ms| format!(" since {}", date(at_ms))).unwrap_or_default();
    let because = if link.reason.is_empty() { String::new() } else { format!(": {}", link.reason) };
    let (source, target) = (&status.source, &status.target);
    let mut silent = Vec::new();
    let mut rejections = String::new();
    for outage in &status.outages {
        if outage.is_login_rejected {
            rejections.push_str(&format!("; {} rejects the login of the linking service", outage.cluster));
        } else {
            silent.push(outage.cluster.as_str());
        }
    }
    let (state, unreachable) = match (link_state(status), silent.join(" and ")) {
        (state, silent) if silent.is_empty() => (state, String::new()),
        ("mirroring", silent) => ("not mirroring", format!(": {silent} cannot be reached")),
        (WRITING_BACK, silent) => ("not writing back", format!(": {silent} cannot be reached")),
        (state, silent) => (state, format!("; {silent} cannot be reached")),
    };
    format!(
        "{}: {state}{since}{because}{unreachable}{rejections}\nfrom {} ({}) to {} ({}), plan {}{}",
        status.family,
        source.name,
        source.id,
        target.name,
        target.id,
        status.plan_hash.get(..12).unwrap_or(&status.plan_hash),
        producers(status),
    )
}

/// Where producers write, once they have moved.
fn producers(status: &FamilyStatus) -> String {
    let (source, target) = (&status.source.name, &status.target.name);
    let Some(producers) = &status.producers else { return String::new() };
    let since = date(producers.since_ms);
    match (producers.is_moving, producers.side) {
        (true, _) => "\nproducers are being moved".to_owned(),
        _ if status.link.state == "completed" || is_failed_over(status) => String::new(),
        (false, Side::Source) => match &status.target_writes {
            Some(writes) => format!(
                "\nproducers were rolled back at {since}, but may still write to {target}:\n  {}",
                writes.summary(status.observed_ms)
            ),
            None => format!("\nproducers are routed to {source} (recorded at {since})"),
        },
        (false, Side::Target) => match status.source_writer() {
            Some(writes) => format!(
                "\nproducers were cut over at {since}, but one still writes to {source}:\n  {}",
                writes.observed(status.observed_ms)
            ),
            None => format!(
                "\nproducers were cut over to {target} at {since}; records are written back to {source}"
            ),
        },
    }
}

fn topics(topics: &[TopicStatus], view: View) -> String {
    let heads = ["topic", "partitions", "records on source", "behind", "lag", "halted"];
    let mut lines = table(&heads, view.colours);
    for topic in topics.iter().take(ROWS_MAX) {
        let held = topic.partitions.iter().map(|one| one.source_high_watermark - one.source_log_start).sum();
        let halted = topic.partitions.iter().filter(|one| one.halted.is_some()).count();
        lines.add_row([
            comfy_table::Cell::new(&topic.name),
            comfy_table::Cell::new(topic.partitions.len()),
            comfy_table::Cell::new(maybe(Some(held))),
            comfy_table::Cell::new(maybe(Some(topic.lag_messages()))),
            lag(topic.lag_ms()),
            halted_cell(halted),
        ]);
    }
    numbers(&mut lines, &[1, 2, 3, 4, 5]);
    at_most(&mut lines, 0, 45);
    format!("{lines}{}", more(topics.len(), "topics"))
}

fn partitions(topics: &[TopicStatus], view: View) -> String {
    let heads =
        ["partition", "source from", "source to", "target from", "target to", "behind", "lag", "halted"];
    let mut lines = table(&heads, view.colours);
    let all = topics.iter().flat_map(|topic| topic.partitions.iter().map(|one| (&topic.name, one)));
    for (topic, one) in all {
        let PartitionStatus { index, source_log_start, source_high_watermark, .. } = one;
        lines.add_row([
            comfy_table::Cell::new(format!("{topic}-{index}")),
            comfy_table::Cell::new(source_log_start),
            comfy_table::Cell::new(source_high_watermark),
            comfy_table::Cell::new(one.target_log_start),
            comfy_table::Cell::new(one.target_log_end),
            comfy_table::Cell::new(maybe(Some(one.lag_messages))),
            lag(one.lag_ms),
            halted_cell(usize::from(one.halted.is_some())),
        ]);
    }
    numbers(&mut lines, &[1, 2, 3, 4, 5, 6, 7]);
    at_most(&mut lines, 0, 35);
    lines.to_string()
}

fn groups(status: &FamilyStatus, view: View) -> String {
    let heads = ["group", "route", "members", "held", "on source", "on target", "lag", "rollback until"];
    let mut lines = table(&heads, view.colours);
    for group in status.groups.iter().take(ROWS_MAX) {
        let positions = || group.positions.iter();
        // A group is not observed after its family has ended, or while one of its clusters is unreachable. After a
        // failover, it is observed on the target alone.
        let is_only_on_target = status.topics.is_empty() && is_failed_over(status);
        let is_current = group.observed_ms > 0 && (status.outages.is_empty() || is_only_on_target);
        let source_members =
            if is_only_on_target { NOTHING.into() } else { group.source_members.to_string() };
        let observed = |text: String| comfy_table::Cell::new(if is_current { text } else { NOTHING.into() });
        lines.add_row([
            comfy_table::Cell::new(&group.record.group),
            route(&group.record),
            observed(format!("{source_members} / {}", group.target_members)),
            observed(group.held_members.to_string()),
            observed(sum(positions().map(|one| one.source))),
            observed(sum(positions().map(|one| one.target))),
            observed(sum(positions().map(|one| one.lag_messages))),
            comfy_table::Cell::new(way_back(group)),
        ]);
    }
    numbers(&mut lines, &[2, 3, 4, 5, 6]);
    at_most(&mut lines, 0, 30);
    at_most(&mut lines, 7, 30);
    let note = "members: all on source / live on target; committed offsets are summed over partitions";
    format!("{lines}{}\n{note}", more(status.groups.len(), "groups"))
}

/// The mirror learns the offsets of a partition from its fetches, so they are not current while it does not
/// fetch.
fn outdated(status: &FamilyStatus) -> Option<String> {
    let mut partitions = status.topics.iter().flat_map(|topic| &topic.partitions);
    let which = if status.link.state == "paused" || !status.outages.is_empty() {
        "these figures"
    } else if partitions.any(|partition| partition.halted.is_some()) {
        "the figures of halted partitions"
    } else {
        return None;
    };
    Some(format!("{which} are from the mirror's last fetch, and may be out of date"))
}

/// Groups outside the plan; nothing if a complete listing found none.
fn unplanned(unplanned: &UnplannedGroups, source: &str) -> Option<String> {
    if unplanned.groups.is_empty() && unplanned.incomplete.is_empty() {
        return None;
    }
    let mut text = format!("not in the plan, on {source}:");
    for group in unplanned.groups.iter().take(ROWS_MAX) {
        text.push_str(&format!("\n  {group}"));
    }
    text.push_str(&more(unplanned.groups.len(), "groups"));
    for gap in &unplanned.incomplete {
        text.push_str(&format!("\n! this list is incomplete: {}\n  fix: {}", gap.cause, gap.fix));
    }
    Some(text)
}

/// The sum of what is known; nothing when nothing is.
fn sum(numbers: impl Iterator<Item = Option<i64>>) -> String {
    maybe(numbers.flatten().reduce(|all, one| all + one))
}

/// Each partition that a group has a position in.
fn positions(groups: &[GroupStatus], view: View) -> Option<String> {
    let mut lines = table(&["group", "partition", "on source", "on target", "lag"], view.colours);
    for group in groups {
        for position in &group.positions {
            lines.add_row([
                group.record.group.clone(),
                format!("{}-{}", position.topic, position.partition),
                position.source.map_or_else(|| NOTHING.into(), |offset| offset.to_string()),
                position.target.map_or_else(|| NOTHING.into(), |offset| offset.to_string()),
                maybe(position.lag_messages),
            ]);
        }
    }
    numbers(&mut lines, &[2, 3, 4]);
    (lines.row_count() > 0).then(|| lines.to_string())
}

/// Where the applications' bootstrap name leads, and the members that have not followed it.
fn name_switch(status: &FamilyStatus) -> Option<String> {
    let switch = status.name_switch.as_ref()?;
    let (current, other) = match switch.leads_to {
        Some(Side::Source) => (&status.source.name, &status.target.name),
        Some(Side::Target) => (&status.target.name, &status.source.name),
        None => return Some(format!("it is not known where {} leads", switch.name)),
    };
    let mut lines = vec![format!("{} leads to {current}", switch.name)];
    if switch.leads_to == Some(Side::Source) {
        lines.extend(switch.obstacles.iter().map(|obstacle| format!("  do not switch it: {obstacle}")));
    }
    for left in switch.not_followed.iter().take(ROWS_MAX) {
        lines.push(format!("  {} has not followed, and is still on {other}: {}", left.group, left.names()));
    }
    let lines: Vec<String> = lines.iter().map(|line| line.replace('\n', " ")).collect();
    Some(lines.join("\n") + &more(switch.not_followed.len(), "groups"))
}

/// The progress of each rolling redeploy, and of the producers.
fn redeploys(status: &FamilyStatus) -> Option<String> {
    let mut lines = Vec::new();
    for group in status.groups.iter().take(ROWS_MAX) {
        let Some(redeploy) = &group.redeploy else { continue };
        lines.push(format!("{}: {}", group.record.group, redeploy.summary()));
        let state = if group.record.route() == Route::Target { "without partitions" } else { "still" };
        // After a switch of the name, its own section lists these instances.
        if status.name_switch.as_ref().is_none_or(|switch| switch.leads_to != Some(Side::Target)) {
            lines.extend(
                redeploy.remaining().map(|names| format!("  {state} on {}: {names}", status.source.name)),
            );
        }
    }
    lines.extend(status.producer_redeploy.iter().map(|it| format!("producers in the last minute: {it}")));
    lines.extend(status.key_order.iter().take(ROWS_MAX).map(|topic| topic.summary()));
    let lines: Vec<String> = lines.iter().map(|line| line.replace('\n', " ")).collect();
    (!lines.is_empty() && status.outages.is_empty()).then(|| lines.join("\n"))
}

fn throttling(status: &FamilyStatus) -> Option<String> {
    if status.throttled.is_empty() {
        return None;
    }
    let lines: Vec<String> = status.throttled.iter().take(ROWS_MAX).map(ToString::to_string).collect();
    Some(format!(
        "{}{}\n  fix: raise the quota of the client ID or of Towpath's user (docs/guides/deploying.md#quotas)",
        lines.join("\n"),
        more(status.throttled.len(), "clients")
    ))
}

fn id_expiries(groups: &[GroupStatus]) -> Option<String> {
    let line = |group: &GroupStatus| {
        let at = date(group.transactional_ids_expire_ms?);
        Some(format!("{}: the transactional IDs of its held producers expire at {at}", group.record.group))
    };
    let lines: Vec<String> = groups.iter().filter_map(line).collect();
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn hold_timeout(groups: &[GroupStatus]) -> Option<String> {
    let shortest = format_duration(groups.iter().filter_map(|group| group.hold_timeout_ms).min()?);
    Some(format!("if the linking service stops, held consumers start consuming after {shortest}"))
}

fn way_back(group: &GroupStatus) -> String {
    if group.record.state == GroupState::Completed {
        return "ended".into();
    }
    let Some(until_ms) = group.way_back_until_ms else { return NOTHING.into() };
    match &group.way_back_limited_by {
        Some(partition) => format!("{} by {partition}", date(until_ms)),
        None => date(until_ms),
    }
}

fn route(record: &GroupMove) -> comfy_table::Cell {
    let (route, tone) = match record.route() {
        Route::Source => ("source", None),
        Route::Draining => ("draining", Some(Tone::Odd)),
        Route::Target => ("target", Some(Tone::Good)),
    };
    let text = match (record.state.is_at_rest(), record.share) {
        (true, _) if record.state == GroupState::Completed => format!("{route}, completed"),
        (true, Some(share)) => format!("{route}: partitions below {share}"),
        (true, None) => route.to_owned(),
        (false, _) => format!("{route} ({})", state(record)),
    };
    match tone {
        Some(tone) => cell(text, tone),
        None => comfy_table::Cell::new(text),
    }
}

/// The state as the journal spells it, with spaces.
fn state(record: &GroupMove) -> String {
    let name = serde_json::to_value(record.state).ok();
    name.as_ref().and_then(|name| name.as_str()).unwrap_or_default().replace('_', " ")
}

fn lag(lag_ms: Option<i64>) -> comfy_table::Cell {
    match lag_ms {
        Some(ms @ ..10_000) => comfy_table::Cell::new(format_rounded(ms.max(0).unsigned_abs())),
        Some(ms) => cell(format_rounded(ms.unsigned_abs()), Tone::Odd),
        None => cell("not caught up", Tone::Odd),
    }
}

fn halted_cell(halted: usize) -> comfy_table::Cell {
    if halted == 0 { comfy_table::Cell::new(NOTHING) } else { cell(halted, Tone::Bad) }
}

fn diff(status: &FamilyStatus) -> String {
    let seen = &status.diff;
    let mut text = match (seen.differences, seen.verdict) {
        (0, Verdict::Pass) => format!("diff: {} compared, all equal", counted(seen.records, "record")),
        (0, verdict) => format!("diff: {verdict}, {} compared and equal", counted(seen.records, "record")),
        (found, _) => format!(
            "diff: {} compared, {} found",
            counted(seen.records, "record"),
            counted(found, "difference")
        ),
    };
    if seen.uncompared > 0 {
        text.push_str(&format!(", {} remaining", counted(seen.uncompared.unsigned_abs(), "offset")));
    }
    // What comes from the brokers' configuration differs alike in every topic.
    let mut alike: Vec<(&str, &str, Vec<&str>)> = Vec::new();
    for Difference { topic, what, outcome } in &status.differences {
        match alike.iter_mut().find(|(other, how, _)| (*other, *how) == (what.as_str(), outcome.as_str())) {
            Some((.., topics)) => topics.push(topic),
            None => alike.push((what, outcome, vec![topic])),
        }
    }
    for (what, outcome, topics) in alike {
        let whose = match topics.as_slice() {
            [first, _, _, ..] => format!("{first} and {} more topics", topics.len() - 1),
            few => few.join(", "),
        };
        text.push_str(&format!("\n{whose}: {what}: {outcome}"));
    }
    if let Some(problem) = status.access.as_ref().and_then(|access| access.quota_problem.as_ref()) {
        text.push_str(&format!("\nwarning: {problem}"));
    }
    for quota in status.access.iter().flat_map(|access| &access.different_quotas).take(ROWS_MAX) {
        text.push_str(&format!("\nquota {quota}"));
    }
    let extra: Vec<&ExtraAcl> = status.access.iter().flat_map(|access| &access.extra).collect();
    for ExtraAcl { what, remove } in extra.iter().take(EXTRA_ACLS_MAX) {
        text.push_str(&format!("\nonly on the target: {what}\n  to remove it: {remove}"));
    }
    if extra.len() > EXTRA_ACLS_MAX {
        let omitted = extra.len() - EXTRA_ACLS_MAX;
        text.push_str(&format!("\nonly on the target: {omitted} more, which --json lists"));
    }
    text
}

fn next(status: &FamilyStatus) -> String {
    let family = &status.family;
    if let Some(next) = status.next.as_ref().filter(|_| status.outages.is_empty()) {
        return next.command.clone();
    }
    // An older service does not report the next step.
    let on_source = status.groups.iter().any(|group| group.record.state == GroupState::OnSource);
    match status.link.state.as_str() {
        _ if !status.outages.is_empty() => format!("towpath status {family} --watch"),
        "paused" => format!("towpath resume {family}"),
        "mirroring" if on_source => format!("towpath cutover {family} --dry-run"),
        _ => format!("towpath status {family} --watch"),
    }
}

/// Several families, one after the other.
pub fn families(status: &ServiceStatus, view: View) -> String {
    let seen = status.families.iter().chain(&status.ended).map(|one| family(one, view));
    let starting = status.starting.iter().map(|(family, why)| format!("{family} is not running yet: {why}"));
    let parts: Vec<String> = seen.chain(starting).collect();
    if parts.is_empty() {
        "no family is linked\n\ntowpath migrate PLAN".to_owned()
    } else {
        parts.join("\n\n\n")
    }
}

/// A line per family.
pub fn service(status: &ServiceStatus, view: View) -> String {
    let mut shared: Vec<Alarm> = status.outages.iter().map(outage::alarm).collect();
    shared.extend(status.alarm_details.iter().cloned());
    let listed = of_service(&shared, status.families.iter().chain(&status.ended));
    let mut texts: Vec<String> = listed.shown.iter().map(|it| alarms::alarm(it.owner, it.alarm)).collect();
    texts.extend(alarms::sentences(None, &status.alarms, &status.alarm_details));
    let of_older_service: usize = status.families.iter().map(|family| own_sentences(family, status)).sum();
    let of_tables: usize = status.tables.iter().map(|table| table.alarms.len()).sum();
    let alarms = counted((texts.len() + listed.omitted + of_older_service + of_tables) as u64, "alarm");
    let all = status.families.len() + status.starting.len() + status.ended.len();
    let mut text = format!("{}: {}, {alarms}\n", status.service, counted(all as u64, "family"));
    if listed.omitted > 0 {
        texts.push(format!("… and {} more; `towpath status FAMILY` shows all", listed.omitted));
    }
    if !texts.is_empty() {
        text.push_str(&format!("\n{}\n", texts.join("\n")));
    }
    let heads = ["family", "link", "topics", "behind", "lag", "groups moved", "diff", "alarms"];
    let mut lines = table(&heads, view.colours);
    for family in &status.families {
        if is_failed_over(family) {
            let mut cells = vec![comfy_table::Cell::new(&family.family), link(family)];
            cells.resize(heads.len() - 1, comfy_table::Cell::new(""));
            cells.push(alarms_cell(family));
            lines.add_row(cells);
            continue;
        }
        let moved = family.groups.iter().filter(|group| group.record.route() == Route::Target).count();
        let lags: Option<Vec<i64>> = family.topics.iter().map(TopicStatus::lag_ms).collect();
        lines.add_row([
            comfy_table::Cell::new(&family.family),
            link(family),
            comfy_table::Cell::new(family.topics.len()),
            comfy_table::Cell::new(maybe(Some(family.topics.iter().map(TopicStatus::lag_messages).sum()))),
            lag(lags.map(|lags| lags.into_iter().max().unwrap_or_default())),
            comfy_table::Cell::new(format!("{moved} of {}", family.groups.len())),
            comfy_table::Cell::new(match family.diff.differences {
                0 => family.diff.verdict.to_string(),
                found => format!("{} differ", count(found)),
            }),
            alarms_cell(family),
        ]);
    }
    for family in status.starting.keys() {
        lines.add_row([comfy_table::Cell::new(family), cell("starting", Tone::Odd)]);
    }
    for family in &status.ended {
        let mut cells =
            vec![comfy_table::Cell::new(&family.family), comfy_table::Cell::new(&family.link.state)];
        if !family.alarms.is_empty() {
            cells.resize(heads.len() - 1, comfy_table::Cell::new(""));
            cells.push(alarms_cell(family));
        }
        lines.add_row(cells);
    }
    numbers(&mut lines, &[2, 3, 4, 7]);
    at_most(&mut lines, 0, 35);
    if all > 0 {
        text.push_str(&format!("\n{lines}\n"));
    }
    let backlogs = Vec::from_iter(status.families.iter().filter_map(catch_up));
    if !backlogs.is_empty() {
        text.push_str(&format!("\n{}\n", backlogs.join("\n")));
    }
    text.push_str(&next_steps(&status.families));
    text.push_str(&source_watches(&status.ended));
    for (family, why) in &status.starting {
        if !reports_start_of(&status.alarm_details, family) {
            text.push_str(&format!("\n{family} is not running yet: {why}\n"));
        }
    }
    if !status.tables.is_empty() {
        text.push_str(&format!("\n{}\n", super::tables::overview(&status.tables, view.colours)));
    }
    if !status.workers.is_empty() {
        text.push_str(&format!("\n{}\n", super::workers::overview(&status.workers, view.colours)));
    }
    for estate in &status.estates {
        text.push_str(&format!("\n{}\n", super::discovery::estate(estate, view.colours)));
    }
    if let Some(lines) = operations::under_way(status, view.colours) {
        text.push_str(&format!("\n{lines}\n"));
    }
    if !view.live {
        let first = status.families.first().map(|family| family.family.as_str());
        let other = if !status.tables.is_empty() {
            "towpath table status"
        } else if status.ended.iter().any(|family| family.source_watch.is_some()) {
            "towpath evidence report"
        } else {
            "towpath migrate PLAN"
        };
        let next = first.map_or(other.into(), |family| format!("towpath status {family}"));
        text.push_str(&format!("\n{next}"));
    }
    trimmed(&text)
}

/// The alarms that an older service has sent for a family, apart from the outages and the service's alarms.
fn own_sentences(family: &FamilyStatus, status: &ServiceStatus) -> usize {
    if !family.alarm_details.is_empty() {
        return 0;
    }
    let own = family.alarms.iter().filter(|alarm| !status.alarms.contains(alarm));
    own.count().saturating_sub(family.outages.len())
}

fn alarms_cell(family: &FamilyStatus) -> comfy_table::Cell {
    match (family.alarms.len(), severity(&family.alarm_details)) {
        (0, _) => comfy_table::Cell::new(NOTHING),
        (alarms, Some(Severity::Critical) | None) => cell(alarms, Tone::Bad),
        (alarms, Some(Severity::Warning)) => cell(alarms, Tone::Odd),
        (alarms, Some(Severity::Notice)) => comfy_table::Cell::new(alarms),
    }
}

fn link(family: &FamilyStatus) -> comfy_table::Cell {
    if is_failed_over(family) {
        return cell("failed over", Tone::Odd);
    }
    if !family.outages.is_empty() && family.outages.iter().all(|outage| outage.is_login_rejected) {
        return cell("login rejected", Tone::Bad);
    }
    let affected = family.outages.iter().flat_map(|outage| &outage.families);
    let sides: BTreeSet<Side> = affected.map(|affected| affected.side).collect();
    match (sides.first(), sides.len()) {
        (None, _) => {}
        (Some(side), 1) => return cell(format!("{side} down"), Tone::Bad),
        _ => return cell("both down", Tone::Bad),
    }
    let state = link_state(family);
    match state {
        "mirroring" | WRITING_BACK => cell(state, Tone::Good),
        "halted" => cell(state, Tone::Bad),
        "paused" | "created" => cell(state, Tone::Odd),
        _ => comfy_table::Cell::new(state),
    }
}

fn more(all: usize, what: &str) -> String {
    match all.checked_sub(ROWS_MAX) {
        None | Some(0) => String::new(),
        Some(rest) => format!("\n… and {rest} more {what}; --json shows all"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use towpath_api::{AccessSeen, LinkSeen, Outage, UnderWay};
    use towpath_plans::alarms::AlarmKind;
    use towpath_plans::transition::MoveKind;

    use super::*;

    fn sample() -> FamilyStatus {
        let partition = |index: i32, behind: i64, lag_ms: Option<i64>| {
            json!({
                "index": index, "source_log_start": 1_000, "source_high_watermark": 1_240_000,
                "target_log_start": 1_000, "target_log_end": 1_240_000 - behind, "lag_messages": behind,
                "lag_ms": lag_ms, "halted": null,
            })
        };
        let mut halted = partition(0, 0, Some(3_600_000));
        halted["halted"] = json!({ "reason": "views-dlq-0: re-created", "fix": "cancel", "since_ms": 0 });
        let group = |name: &str, state: &str, route_at: i64| {
            json!({
                "record": {
                    "family": "product-views", "group": name, "state": state, "verb": null, "attempt": 1,
                    "since_ms": 0, "because": "linked", "actor": "", "plan_hash": null, "fence": null,
                    "before": [], "finals": [], "last": null,
                },
                "source_members": if state == "on_source" { 3 } else { 0 },
                "target_members": if state == "on_source" { 0 } else { 2 },
                "held_members": if state == "on_source" { 3 } else { 0 },
                "positions": [
                    { "topic": "product-views", "partition": 0, "source": route_at, "target": route_at, "lag_messages": 12 },
                    { "topic": "product-views", "partition": 1, "source": null, "target": null, "lag_messages": null },
                ],
                "way_back_until_ms": 1_795_438_800_000_i64, "way_back_limited_by": "product-views-1",
                "alarms": [], "observed_ms": 1,
            })
        };
        let status = json!({
            "family": "product-views", "plan_hash": "0123456789abcdef",
            "source": { "name": "legacy", "id": "MkU3OEVBNTcwNTJENDM2Qg" },
            "target": { "name": "towpath", "id": "Vh0LxxbnQ3OEVBNTcwNTJE" },
            "link": { "state": "halted", "reason": "views-dlq-0: re-created", "since_ms": 1_795_438_800_000_i64 },
            "topics": [
                { "name": "product-views", "partitions": [partition(0, 0, Some(0)), partition(1, 25, Some(340))] },
                { "name": "views-dlq", "partitions": [halted] },
                { "name": "a-topic-whose-name-is-longer-than-any-table-should-ever-have-to-hold-in-one-line",
                  "partitions": [partition(0, 1_000_000, None)] },
            ],
            "groups": [group("session-ranker", "on_target", 1_239_988), group("feature-store", "on_source", 99)],
            "diff": { "verdict": "inconclusive", "records": 1_000_000, "differences": 0, "uncompared": 240_000 },
            "differences": [
                { "topic": "views-dlq", "what": "min.insync.replicas: 2 here, 1 there", "outcome": "not followed" },
            ],
            "alarms": [halt().to_string()], "alarm_details": [halt()],
            "observed_ms": 1,
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn owners_and_the_watch_of_a_completed_family_are_shown_in_both_views() {
        let owner = |name: &str, answer: &str, reason: &str| {
            json!({
                "client": "producers", "name": name, "answer": answer, "side": "target", "bootstrap": "new:9092",
                "reason": reason, "together_with": [],
            })
        };
        let unseen = "no producer has been seen";
        let answers = json!([
            owner("a", "done", unseen),
            owner("b", "redeploy", "written"),
            owner("c", "done", unseen)
        ]);
        let running = FamilyStatus { owners: serde_json::from_value(answers).unwrap(), ..sample() };
        let watch = towpath_api::SourceWatch { summary: "keep legacy running".into(), ..Default::default() };
        let completed =
            FamilyStatus { owners: running.owners.clone(), source_watch: Some(watch), ..cancelled() };
        let expected = "owners:\n  producers of b: redeploy now with bootstrap.servers=new:9092\n    written\n  \
                        producers of a, c: any instance needs bootstrap.servers=new:9092\n    no producer has been seen\n";
        assert!(family(&running, View::default()).contains(expected));
        assert!(family(&completed, View::default()).contains(&format!("keep legacy running\n\n{expected}")));
        assert_eq!(
            source_watches(std::slice::from_ref(&completed)),
            format!(
                "\n{} is completed: keep legacy running\n  redeploy now with bootstrap.servers=new:9092: producers of b\n",
                completed.family
            )
        );
    }

    fn halt() -> Alarm {
        let halt = Alarm::new(AlarmKind::MirrorHalted, "views-dlq-0: re-created", "cancel");
        halt.of_topic("views-dlq").since(1_795_438_800_000)
    }

    fn with_alarms(name: &str, alarms: Vec<Alarm>) -> FamilyStatus {
        let sentences = alarms.iter().map(Alarm::to_string).collect();
        FamilyStatus { family: name.into(), alarms: sentences, alarm_details: alarms, ..sample() }
    }

    fn service_of(families: Vec<FamilyStatus>, alarms: Vec<Alarm>) -> ServiceStatus {
        ServiceStatus {
            tables: Vec::new(),
            workers: Vec::new(),
            service: "towpath".into(),
            version: "0".into(),
            families,
            starting: Default::default(),
            estates: Vec::new(),
            outages: Vec::new(),
            alarms: alarms.iter().map(Alarm::to_string).collect(),
            alarm_details: alarms,
            under_way: Vec::new(),
            ended: Vec::new(),
            observed_ms: 1,
        }
    }

    /// The source has been gone since 13:00.
    fn outage() -> Outage {
        let affected = json!({
            "family": "product-views", "side": "source", "stopped": ["feature-store"], "running": ["session-ranker"],
        });
        let outage = json!({
            "cluster": "legacy", "since_ms": 1_795_438_800_000_i64, "reason": "cannot reach a:1: refused",
            "families": [affected], "fix": "start it",
        });
        serde_json::from_value(outage).unwrap()
    }

    #[test]
    fn an_outage_is_reported_before_everything_else_and_counts_once() {
        let mut seen = with_alarms("product-views", vec![outage::alarm(&outage()), halt()]);
        seen.link = LinkSeen { state: "mirroring".into(), reason: String::new(), since_ms: None };
        seen.outages = vec![outage()];
        let text = family(&seen, View::default());
        assert!(text.starts_with("product-views: not mirroring: legacy cannot be reached\n"), "{text}");
        assert!(text.contains("\n! legacy has been unreachable since 2026-11-23 13:00:00Z ("), "{text}");
        assert!(text.ends_with("\ntowpath status product-views --watch"), "{text}");
        let other = FamilyStatus { family: "carts".into(), ..seen.clone() };
        let status = ServiceStatus { outages: vec![outage()], ..service_of(vec![seen, other], Vec::new()) };
        let text = service(&status, View::default());
        let first =
            "towpath: 2 families, 3 alarms\n\n! legacy has been unreachable since 2026-11-23 13:00:00Z (";
        assert!(text.starts_with(first), "{text}");
        assert_eq!(text.matches("source down").count(), 2, "{text}");
    }

    #[test]
    fn a_cluster_that_rejects_the_login_is_not_called_down() {
        let seen = FamilyStatus { outages: vec![Outage { is_login_rejected: true, ..outage() }], ..sample() };
        let text = verdict(&seen);
        assert!(text.contains("; legacy rejects the login") && !text.contains("cannot be reached"), "{text}");
        assert_eq!(link(&seen).content(), "login rejected");
    }

    #[test]
    fn the_most_severe_alarm_is_first_and_one_of_the_service_counts_once_whatever_its_text() {
        let open_files = |cause: &str| Alarm::new(AlarmKind::OpenFiles, cause, "raise the limit");
        let families = vec![
            with_alarms("carts", vec![open_files("30 files are left")]),
            with_alarms("views", vec![halt(), open_files("29 files are left")]),
        ];
        let text = service(&service_of(families, vec![open_files("31 files are left")]), View::default());
        assert!(text.starts_with("towpath: 2 families, 2 alarms\n\n! views: views-dlq-0: "), "{text}");
        let second = "\n! 31 files are left\n  warning (open_files)\n  fix: raise the limit\n\n";
        assert!(text.contains(second), "{text}");
    }

    #[test]
    fn the_alarms_of_many_families_are_counted_and_hide_none_of_the_service() {
        let families = (0..8).map(|index| with_alarms(&format!("family-{index}"), vec![halt()])).collect();
        let overload = Alarm::new(AlarmKind::Overload, "tasks run late", "add cores");
        let text = service(&service_of(families, vec![overload]), View::default());
        assert!(text.starts_with("towpath: 8 families, 9 alarms\n"), "{text}");
        assert!(text.contains("\n  fix: add cores\n… and 3 more; "), "{text}");
    }

    #[test]
    fn the_sentences_of_an_older_service_are_printed_as_they_are() {
        let store = Alarm::new(AlarmKind::StoreUnavailable, "no store", "restore it");
        let mut status = service_of(vec![with_alarms("views", vec![store.clone(), halt()])], vec![store]);
        status.alarm_details.clear();
        status.families[0].alarm_details.clear();
        let text = service(&status, View::default());
        assert!(text.starts_with("towpath: 1 family, 2 alarms\n\n! no store; fix: restore it\n"), "{text}");
        let text = family(&status.families[0], View::default());
        assert!(text.contains("\n! views-dlq-0: re-created; fix: cancel\n"), "{text}");
    }

    fn cancelled() -> FamilyStatus {
        let mut status = sample();
        status.family = "carts".into();
        status.link = LinkSeen {
            state: "cancelled".into(),
            reason: "given up; every group is on the source".into(),
            since_ms: None,
        };
        status.topics.clear();
        status.groups.clear();
        status.alarms.clear();
        status.alarm_details.clear();
        status
    }

    #[test]
    fn a_cancelled_family_is_reported_as_such_and_leads_to_its_evidence() {
        let text = family(&cancelled(), View::default());
        assert!(text.starts_with("carts: cancelled: given up"), "{text}");
        assert!(text.ends_with("towpath evidence export carts --output carts.evidence"), "{text}");
        assert!(!text.contains("lag"), "{text}");
    }

    #[test]
    fn a_move_that_waits_for_members_shows_the_side_that_they_read_on() {
        let mut status = sample();
        for (group, verb) in status.groups.iter_mut().zip([MoveKind::Rollback, MoveKind::Cutover]) {
            group.record.state = GroupState::Fencing;
            group.record.verb = Some(verb);
        }
        let text = family(&status, View::default());
        let line = |name: &str| text.lines().find(|line| line.contains(name)).unwrap_or_default();
        assert!(line("session-ranker").contains(" target (fencing) "), "{text}");
        assert!(line("feature-store").contains(" source (fencing) "), "{text}");
    }

    #[test]
    fn a_backlog_is_shown_with_its_time_and_its_limit() {
        let backlog = json!({ "backlog_bytes": 3_000_000, "eta_ms": 24_000_000, "limited_by": "target" });
        let status = FamilyStatus { catch_up: serde_json::from_value(backlog).unwrap(), ..sample() };
        let text = family(&status, View::default());
        assert!(text.contains(": about 3.0 MB left, ETA 6 h 40 min\n  limited by the target\n"), "{text}");
    }

    #[test]
    fn the_members_that_have_not_followed_the_name_are_listed() {
        let member = json!({ "client_id": "ranker-1", "host": "10.0.0.7", "instance_id": null });
        let switch = json!({
            "name": "kafka:9092", "leads_to": Side::Target, "obstacles": [],
            "not_followed": [{ "group": "ranker", "members": [member] }],
        });
        let status = FamilyStatus { name_switch: serde_json::from_value(switch).unwrap(), ..sample() };
        let (source, target) = (&status.source.name, &status.target.name);
        let expected = format!(
            "kafka:9092 leads to {target}\n  ranker has not followed, and is still on {source}: ranker-1 at 10.0.0.7\n"
        );
        assert!(family(&status, View::default()).contains(&expected));
    }

    #[test]
    fn the_shortest_hold_is_shown() {
        let mut status = sample();
        status.groups[0].hold_timeout_ms = Some(1_800_000);
        status.groups[1].hold_timeout_ms = Some(300_000);
        assert!(family(&status, View::default()).contains("held consumers start consuming after 5m\n"));
    }

    #[test]
    fn settings_that_differ_alike_in_many_topics_are_reported_once() {
        let mut status = sample();
        let first = status.differences[0].clone();
        status.differences =
            ["a", "b", "c"].map(|topic| Difference { topic: topic.into(), ..first.clone() }).into();
        status.differences.push(Difference { topic: "d".into(), what: "partitions".into(), ..first });
        let text = diff(&status);
        assert!(text.contains("\na and 2 more topics: min.insync.replicas"), "{text}");
        assert!(text.ends_with("\nd: partitions: not followed"), "{text}");
    }

    #[test]
    fn what_only_the_target_allows_is_shown_with_the_command_that_removes_it() {
        let extra = ExtraAcl {
            what: "User:eve may Read topic views".into(),
            remove: "kafka-acls.sh --remove".into(),
        };
        let status = FamilyStatus {
            access: Some(AccessSeen { extra: vec![extra], ..AccessSeen::default() }),
            ..sample()
        };
        let shown =
            "\nonly on the target: User:eve may Read topic views\n  to remove it: kafka-acls.sh --remove";
        assert!(family(&status, View::default()).contains(shown));
    }

    #[test]
    fn many_acls_of_the_target_are_counted_instead_of_listed() {
        let acl = |index| ExtraAcl { what: format!("ACL {index}"), remove: "kafka-acls.sh --remove".into() };
        let access = AccessSeen { extra: (0..30).map(acl).collect(), ..AccessSeen::default() };
        let text = family(&FamilyStatus { access: Some(access), ..sample() }, View::default());
        assert_eq!(text.matches("to remove it").count(), 5, "{text}");
        assert!(text.contains("only on the target: 25 more"), "{text}");
    }

    #[test]
    fn the_fix_of_an_alarm_that_blocks_the_next_step_is_shown_once() {
        let mut status = with_alarms("views", vec![halt()]);
        status.next = Some(NextStep {
            action: "cut over ranker".into(),
            waiting_for: vec![towpath_api::Wait::new("an operator", halt().headline(), "cancel")],
            operation: None,
            command: "towpath status views".into(),
            advice: None,
        });
        let text = family(&status, View::default());
        assert_eq!(text.matches("fix: cancel").count(), 1, "{text}");
    }

    #[test]
    fn groups_outside_the_plan_are_listed_and_an_incomplete_list_says_so() {
        let shown = |groups, incomplete| {
            let unplanned = json!({ "groups": groups, "incomplete": incomplete, "observed_ms": 1 });
            let unplanned = serde_json::from_value(unplanned).unwrap();
            family(&FamilyStatus { unplanned, ..sample() }, View::default())
        };
        assert!(!shown(json!([]), json!([])).contains("not in the plan"));
        let audit = json!({ "group": "audit", "group_type": "", "topics": ["views"], "activity": "members" });
        let text = shown(json!([audit]), json!([]));
        assert!(text.contains("on legacy:\n  group audit has members that consume views\n"), "{text}");
        let text = shown(json!([]), json!([{ "cause": "access is denied", "fix": "grant it" }]));
        assert!(text.contains("! this list is incomplete: access is denied\n  fix: grant it"), "{text}");
    }

    fn fits(text: &str) {
        for line in text.lines() {
            assert!(line.chars().count() <= usize::from(super::super::COLUMNS_MAX), "{line}");
        }
    }

    #[test]
    fn a_family_is_shown_verdict_first_and_next_command_last() {
        let text = family(&sample(), View::default());
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn every_partition_is_shown_when_asked_for() {
        let text = family(&sample(), View { partitions: true, ..View::default() });
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn a_service_is_a_line_per_family() {
        let status = ServiceStatus {
            tables: Vec::new(),
            workers: Vec::new(),
            service: "towpath".into(),
            version: "0".into(),
            families: vec![sample()],
            starting: [("orders".to_owned(), "source: connect to cluster legacy: refused".to_owned())].into(),
            estates: vec![towpath_api::EstateProgress {
                cluster: "legacy".into(),
                observed_ms: 1_795_438_800_000,
                unplanned: towpath_api::EstateShare { topics: 1_200, groups: 40, bytes: Some(3_500_000_000) },
                ..Default::default()
            }],
            outages: Vec::new(),
            alarms: Vec::new(),
            alarm_details: Vec::new(),
            under_way: vec![UnderWay {
                operation: "diff-0123456789ab".into(),
                verb: "diff".into(),
                family: "product-views".into(),
                started_ms: 1_795_438_800_000,
                doing: "records compared: 12 of 50".into(),
            }],
            ended: vec![cancelled()],
            observed_ms: 1,
        };
        let text = service(&status, View::default());
        fits(&text);
        insta::assert_snapshot!(text);
    }

    #[test]
    fn colours_are_only_there_when_asked_for() {
        assert!(!family(&sample(), View::default()).contains('\u{1b}'));
        assert!(family(&sample(), View { colours: true, ..View::default() }).contains('\u{1b}'));
    }

    #[test]
    fn figures_that_are_not_observed_now_are_not_shown_as_current() {
        let mut status = sample();
        status.groups.iter_mut().for_each(|group| (group.source_members, group.observed_ms) = (77, 1));
        let current = family(&status, View::default());
        assert!(current.contains("77 / ") && !current.contains("these figures are from"), "{current}");
        status.groups.iter_mut().for_each(|group| group.observed_ms = 0);
        status.link.state = "paused".into();
        let paused = family(&status, View::default());
        assert!(!paused.contains("77 / ") && paused.contains("these figures are from"), "{paused}");
    }
}
