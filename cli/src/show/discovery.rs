//! The proposed families of a cluster, and the stages of an estate. Every name from a cluster passes through
//! `printable`.

use std::collections::BTreeSet;

use comfy_table::Cell;
use towpath_api::{Discovery, EstateProgress};
use towpath_plans::cost::{DEFAULT_PRICES, Prices, default_wal_price};
use towpath_plans::discovery::FindingSeverity::{Blocker, Warning};
use towpath_plans::discovery::{
    ChangeKind, EstateNode, FindingKind, GroupFacts, Inventory, NodeKind, ProposedFamily, format_size,
    printable,
};
use towpath_plans::model::{format_rounded, noun_for};

use super::{COLUMNS_MAX, NOTHING, Tone, at_most, cell, count, counted, date, numbers, table, trimmed};
use crate::commands::discover::{Discovered, PlanWritten, Since};
use crate::setup::{SetupWritten, path_argument};

/// Without `--all`, the result fits one screen.
const FAMILIES_MAX: usize = 20;
const FINDINGS_MAX: usize = 5;
const CHANGES_MAX: usize = 30;
const FIXES_MAX: usize = 12;
const NOT_VISIBLE: &str = "not visible";

/// The result of `towpath discover`. `all`: nothing is omitted.
pub fn result(discovered: &Discovered, all: bool, colours: bool) -> String {
    let Discovery { inventory, proposal, target, .. } = &discovered.discovery;
    let limit = |max: usize| if all { usize::MAX } else { max };
    let mut parts = vec![verdict(&discovered.discovery)];
    if let Some(since) = &discovered.since {
        parts.push(changes(since, limit(CHANGES_MAX)));
    } else if !proposal.families.is_empty() {
        parts.push(families(&proposal.families, limit(FAMILIES_MAX), colours));
        parts.push(needed_history(&proposal.families, limit(FINDINGS_MAX), colours));
        parts.push(findings(&proposal.families, all));
        if !all {
            parts.push(identical_offsets(&proposal.families));
        }
        if target.wal.is_some_and(|wal| wal.has_default_batching())
            && let Ok(prices) = Prices::from_yaml("prices", DEFAULT_PRICES)
        {
            parts.push(default_wal_price(&prices));
        }
    }
    if all && !proposal.left_out.is_empty() {
        let lines =
            proposal.left_out.iter().map(|one| wrapped("  ", &format!("{}: {}", one.node, one.reason)));
        parts.push(format!("In no family:\n{}", lines.collect::<Vec<_>>().join("\n")));
    }
    let is_consumer = |node: &EstateNode| {
        node.kind == NodeKind::Group && inventory.group(&node.name).is_some_and(GroupFacts::is_consumer)
    };
    let unplaced = proposal.left_out.iter().filter(|one| is_consumer(&one.node)).count();
    if !all && unplaced > 0 {
        parts.push(format!("in no family: {}; --all shows why", counted(unplaced as u64, "consumer group")));
    }
    parts.push(limits(inventory, all));
    parts.push(gaps(inventory, limit(FIXES_MAX)));
    parts.push(next(discovered.plans.as_deref(), discovered.setup.as_ref()));
    parts.retain(|part| !part.is_empty());
    trimmed(&parts.join("\n\n"))
}

fn verdict(Discovery { inventory, proposal, .. }: &Discovery) -> String {
    let topics = || inventory.topics.iter().filter(|topic| topic.role.is_data());
    let groups = || inventory.groups.iter().filter(|group| group.is_consumer());
    let bytes: Option<u64> = topics().map(|topic| topic.bytes).sum();
    let first = format!(
        "{}: {} in {}{} and {}{}",
        inventory.cluster,
        counted(proposal.families.len() as u64, "family"),
        counted(topics().count() as u64, "topic"),
        bytes.map(|bytes| format!(" ({})", format_size(bytes))).unwrap_or_default(),
        counted(groups().count() as u64, "consumer group"),
        if inventory.gaps.is_empty() { "" } else { "; parts are not visible" },
    );
    let number = |noun: &str, number: Option<usize>| match number {
        Some(0) => None,
        Some(number) => Some(counted(number as u64, noun)),
        None => Some(format!("{noun}s {NOT_VISIBLE}")),
    };
    let with_schemas = topics().filter(|topic| topic.schema_ids.as_ref().is_some_and(|ids| !ids.is_empty()));
    let others = [
        number("broker", Some(inventory.brokers as usize)),
        number("Kafka Streams application", Some(groups().filter(|group| group.streams.is_some()).count())),
        number("transactional producer", inventory.transactions.as_ref().map(Vec::len)),
        number("Connect cluster", Some(inventory.connect_clusters.len())),
        number("connector", Some(inventory.connectors().count())),
        inventory.mirror_maker.as_ref().map(|facts| format!("MirrorMaker 2 ({})", facts.aliases.join(", "))),
        number("topic", Some(with_schemas.count())).map(|topics| format!("schema IDs in {topics}")),
        number("principal", inventory.principals.as_ref().map(Vec::len)),
        number("quota", inventory.quotas.as_ref().map(Vec::len)),
    ];
    let others = others.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let second = format!("scanned {} as {}: {others}", date(inventory.observed_ms), inventory.principal);
    format!("{}\n{}", wrapped("", &first), wrapped("", &second))
}

fn families(families: &[ProposedFamily], rows_max: usize, colours: bool) -> String {
    let mut lines =
        table(&["#", "family", "topics", "groups", "size", "mirror", "reason for the order"], colours);
    for (index, family) in families.iter().take(rows_max).enumerate() {
        let tone = match (family.count(Blocker), family.count(Warning)) {
            (0, 0) => Tone::Good,
            (0, _) => Tone::Odd,
            _ => Tone::Bad,
        };
        let mirror = if family.bytes.is_some() { mirror_time(family.mirror_ms) } else { NOTHING.to_owned() };
        lines.add_row([
            Cell::new(index + 1),
            Cell::new(printable(&family.name)),
            Cell::new(family.topics.len()),
            Cell::new(family.groups.len()),
            Cell::new(family.bytes.map_or(NOT_VISIBLE.to_owned(), format_size)),
            Cell::new(mirror),
            cell(printable(&family.reason), tone),
        ]);
    }
    numbers(&mut lines, &[0, 2, 3, 4, 5]);
    at_most(&mut lines, 1, 24);
    format!("{lines}{}", more(families.len(), rows_max, "family"))
}

fn mirror_time(ms: Option<u64>) -> String {
    match ms {
        None => "never".to_owned(),
        Some(..60_000) => "< 1 min".to_owned(),
        Some(ms) => format_rounded(ms),
    }
}

/// The families of which `start: needed` would copy less, with the largest saving first.
fn needed_history(families: &[ProposedFamily], rows_max: usize, colours: bool) -> String {
    let mut rows: Vec<_> = families.iter().filter_map(|it| Some((it, it.bytes?, it.needed_bytes?))).collect();
    rows.retain(|(_, all, needed)| needed < all);
    if rows.is_empty() {
        return String::new();
    }
    rows.sort_by_key(|(_, all, needed)| std::cmp::Reverse(all - needed));
    let mut lines = table(&["family", "earliest", "mirror", "needed", "mirror"], colours);
    for (family, all, needed) in rows.iter().take(rows_max) {
        lines.add_row([
            Cell::new(printable(&family.name)),
            Cell::new(format_size(*all)),
            Cell::new(mirror_time(family.mirror_ms)),
            Cell::new(format_size(*needed)),
            Cell::new(mirror_time(family.needed_mirror_ms)),
        ]);
    }
    numbers(&mut lines, &[1, 2, 3, 4]);
    at_most(&mut lines, 0, 24);
    format!(
        "The plans copy all records. Estimates for `start: needed`, which omits consumed history:\n{lines}{}",
        more(rows.len(), rows_max, "family")
    )
}

fn identical_offsets(families: &[ProposedFamily]) -> String {
    let notes = families.iter().filter_map(|family| {
        let note = family.findings.iter().find(|finding| finding.kind == FindingKind::IdenticalOffsets)?;
        Some(wrapped("", &format!("{}: {}", family.name, note.message)))
    });
    let notes: Vec<String> = notes.collect();
    let shown = notes.len().min(FINDINGS_MAX);
    format!("{}{}", notes[..shown].join("\n"), more(notes.len(), shown, "plan"))
}

/// Blockers first. Notes are shown only with `all`.
fn findings(families: &[ProposedFamily], all: bool) -> String {
    let mut found: Vec<_> = families
        .iter()
        .flat_map(|family| family.findings.iter().map(move |finding| (&family.name, finding)))
        .collect();
    found.sort_by_key(|(_, finding)| finding.severity);
    if !all {
        // One kind that many families have must not hide the other kinds.
        let mut kinds = BTreeSet::new();
        let (first, repeated): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|(_, it)| kinds.insert((it.severity, it.kind)));
        found = [first, repeated].concat();
        found.sort_by_key(|(_, finding)| finding.severity);
    }
    let serious = found.iter().filter(|(_, finding)| finding.severity <= Warning).count();
    let shown = if all { found.len() } else { serious.min(FINDINGS_MAX) };
    let lines = found.iter().take(shown).map(|(family, finding)| {
        let message = wrapped("", &format!("{} in {family}: {}", finding.severity, finding.message));
        format!("{message}\n{}", wrapped("  ", &format!("remedy: {}", finding.remedy)))
    });
    let text = format!("{}{}", lines.collect::<Vec<_>>().join("\n"), more(found.len(), shown, "finding"));
    text.trim_start().to_owned()
}

fn changes(since: &Since, rows_max: usize) -> String {
    let mut text =
        format!("{} since {}", counted(since.changes.len() as u64, "change"), date(since.observed_ms));
    for one in since.changes.iter().take(rows_max) {
        let change = match one.change {
            ChangeKind::Added => "added",
            ChangeKind::Removed => "removed",
            ChangeKind::Changed => "changed",
            ChangeKind::NowVisible => "added or now visible",
            ChangeKind::NotVisible => "removed or not visible",
        };
        let details =
            if one.details.is_empty() { String::new() } else { format!(" ({})", one.details.join("; ")) };
        text.push_str(&format!(
            "\n{}",
            wrapped("  ", &format!("{change}: {} {}{details}", one.kind, one.name))
        ));
    }
    text + &more(since.changes.len(), rows_max, "change")
}

fn limits(inventory: &Inventory, with_fixes: bool) -> String {
    let mut lines = Vec::new();
    for limit in &inventory.limits {
        lines.push(wrapped("", &limit.message(&inventory.cluster)));
        lines.extend(with_fixes.then(|| wrapped("  ", &format!("fix: {}", limit.fix))));
    }
    lines.join("\n")
}

/// Gaps with the same fix share it. A command is never wrapped, so that it can be copied.
fn gaps(inventory: &Inventory, fixes_max: usize) -> String {
    let mut seen = BTreeSet::new();
    let distinct: Vec<_> = inventory.gaps.iter().filter(|gap| seen.insert(&gap.fix)).collect();
    let mut lines = Vec::new();
    for gap in distinct.iter().take(fixes_max) {
        let alike = inventory.gaps.iter().filter(|other| other.fix == gap.fix);
        lines.extend(alike.map(|gap| wrapped("", &format!("{NOT_VISIBLE}: {}", gap.cause))));
        lines.push(format!("  fix: {}", printable(&gap.fix)));
    }
    let caveats: BTreeSet<&String> = distinct.iter().filter_map(|gap| gap.caveat.as_ref()).collect();
    lines.extend(caveats.into_iter().map(|caveat| wrapped("", &format!("caveat: {caveat}"))));
    lines.join("\n") + &more(distinct.len(), fixes_max, "gap")
}

fn next(plans: Option<&[PlanWritten]>, setup: Option<&SetupWritten>) -> String {
    let Some(plans) = plans else { return "To write a plan for each family, add --plans DIR.".to_owned() };
    let Some(first) = plans.first() else { return String::new() };
    let written = plans.iter().filter(|plan| plan.written).count();
    let kept = match plans.len() - written {
        0 => String::new(),
        kept => format!("; kept {}, which --overwrite replaces", counted(kept as u64, "existing file")),
    };
    let plans = format!("wrote {}{kept}", counted(written as u64, "plan"));
    let Some(setup) = setup else {
        return format!("{plans}\n\ntowpath link {} --dry-run", path_argument(&first.file));
    };
    let folder = setup.service.parent().map(path_argument).unwrap_or_default();
    let notes: String = setup.notes.iter().map(|note| wrapped("  ", note) + "\n").collect();
    let verb = if setup.written { "wrote" } else { "kept" };
    let daemons = if setup.broker.is_some() { "the service and the broker" } else { "the service" };
    format!("{plans}\n{verb} the configuration of {daemons} in {folder}\n{notes}\n{}", setup.next.join("\n"))
}

fn more(total: usize, shown: usize, noun: &str) -> String {
    match total.saturating_sub(shown) {
        0 => String::new(),
        more => format!("\n--all shows {} more {}", count(more as u64), noun_for(more as u64, noun)),
    }
}

/// A sentence in lines of at most 100 columns, unless a word is longer.
fn wrapped(indent: &str, sentence: &str) -> String {
    let (mut text, mut width) = (indent.to_owned(), indent.len());
    for (index, word) in printable(sentence).split(' ').enumerate() {
        let length = word.chars().count();
        if index > 0 && width + 1 + length > usize::from(COLUMNS_MAX) {
            text.push_str("\n    ");
            width = 4;
        } else if index > 0 {
            text.push(' ');
            width += 1;
        }
        text.push_str(word);
        width += length;
    }
    text
}

/// How much of one cluster is in each stage, for `towpath status`.
pub fn estate(estate: &EstateProgress, colours: bool) -> String {
    let shares = [estate.unplanned, estate.linked, estate.moved, estate.completed];
    let mut lines = table(&["", "unplanned", "linked", "moved", "completed"], colours);
    let mut row = |name: &str, cells: [String; 4]| {
        lines.add_row([name.to_owned()].into_iter().chain(cells));
    };
    row("topics", shares.map(|share| count(share.topics)));
    row("groups", shares.map(|share| count(share.groups)));
    row("size", shares.map(|share| share.bytes.map_or(NOT_VISIBLE.to_owned(), format_size)));
    numbers(&mut lines, &[1, 2, 3, 4]);
    let cluster = printable(&estate.cluster);
    let mut text = format!("estate of {cluster}, scanned {}\n{lines}", date(estate.observed_ms));
    if !estate.is_complete {
        text.push_str(&format!(
            "\nsome topics or groups are not visible; `towpath discover {cluster}` shows the fix"
        ));
    }
    if let Some(problem) = &estate.problem {
        text.push_str(&format!("\n{}", wrapped("", &format!("the latest scan failed: {problem}"))));
    }
    text
}
