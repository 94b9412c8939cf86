//! Freshness by group and stage.

use comfy_table::Cell;
use towpath_api::{FamilyFreshness, exit};
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::readiness::{GroupFreshness, Percentiles};

use super::scorecard::paragraphs;
use super::{NOTHING, Tone, cell, count, numbers, table};

fn is_undecided(group: &GroupFreshness) -> bool {
    group.budget_ms == 0
}

/// The sides of each group.
fn by_group(groups: &[GroupFreshness]) -> impl Iterator<Item = &[GroupFreshness]> {
    groups.chunk_by(|one, next| one.group == next.group)
}

/// Each group needs a result wherever it consumes now. A result from before its move does not suffice.
fn is_conclusive(seen: &FamilyFreshness) -> bool {
    seen.problems.is_empty()
        && !seen.groups.is_empty()
        && !seen.groups.iter().any(is_undecided)
        && seen.groups.iter().all(|side| side.unobserved_records * 100 <= side.records)
        && seen.groups.iter().all(|side| side.has_left || side.why_unknown.is_none())
}

/// The verdict as the exit code of `--check`.
pub fn exit_code(seen: &FamilyFreshness) -> u8 {
    if seen.groups.iter().any(GroupFreshness::is_late) {
        exit::GATE_FAILED
    } else if is_conclusive(seen) {
        exit::DONE
    } else {
        exit::GATE_INCONCLUSIVE
    }
}

fn percentile(of: &Percentiles, ms: u64) -> String {
    if of.is_lower_bound(ms) { format!("≥ {}", count(ms)) } else { count(ms) }
}

pub fn text(seen: &FamilyFreshness, colours: bool) -> String {
    let FamilyFreshness { family, groups, problems, .. } = seen;
    let verdict = match by_group(groups).filter(|sides| sides.iter().any(GroupFreshness::is_late)).count() {
        0 if groups.is_empty() => "not measured: no group has a freshness_budget".to_owned(),
        0 if !problems.is_empty() => "not fully measured".to_owned(),
        0 if seen.is_idle && groups.iter().all(|group| group.records == 0) => {
            "idle: no record was written, so nothing is stale".to_owned()
        }
        0 if groups.iter().any(is_undecided) => "some budgets are undecided".to_owned(),
        0 if is_conclusive(seen) => "within the budgets".to_owned(),
        0 => "not known yet".to_owned(),
        late => format!("{} over the budget", format_count(late, "group")),
    };
    let mut rows = table(
        &["group", "side", "stage", "p50 ms", "p95 ms", "p99 ms", "budget ms", "records", "covered"],
        colours,
    );
    let cells = |of: Option<Percentiles>| {
        of.map_or([NOTHING; 3].map(str::to_owned), |of| {
            [of.p50_ms, of.p95_ms, of.p99_ms].map(|ms| percentile(&of, ms))
        })
    };
    for group in groups {
        let [p50, p95, p99] = cells(group.total);
        let p99 = if group.is_late() { cell(p99, Tone::Bad) } else { Cell::new(p99) };
        let first = [group.group.clone(), group.side.to_string(), "total".into(), p50, p95].map(Cell::new);
        let budget = if is_undecided(group) { "undecided".to_owned() } else { count(group.budget_ms) };
        let last = [budget, count(group.records), format_rounded(group.covered_ms)];
        rows.add_row(first.into_iter().chain([p99]).chain(last.map(Cell::new)));
        for stage in &group.stages {
            let name = stage.stage.as_str().replace('_', " ");
            let name = if stage.is_parallel { format!("  ({name})") } else { format!("  {name}") };
            rows.add_row([String::new(), String::new(), name].into_iter().chain(cells(Some(stage.added))));
        }
    }
    numbers(&mut rows, &[3, 4, 5, 6, 7, 8]);
    let mut problems: Vec<String> = problems
        .iter()
        .chain(&seen.waiting)
        .map(|problem| format!("! {}\n  fix: {}", problem.message, problem.fix))
        .collect();
    // The lines above explain the groups that have no records on either side.
    let with_records = by_group(groups).filter(|sides| sides.iter().any(|side| side.records > 0));
    for group in with_records.flatten().filter(|group| !group.is_late()) {
        if let Some(why) = &group.why_unknown {
            problems.push(format!("! group {} on the {}: {why}", group.group, group.side));
        }
    }
    let verdict = format!("freshness of {family} in the last {}: {verdict}", format_rounded(seen.window_ms));
    let mut rows = rows.to_string();
    if groups.iter().flat_map(|group| &group.stages).any(|it| it.added.is_lower_bound(it.added.p99_ms)) {
        rows.push_str("\n≥ is a lower bound, because records have not arrived or could not be observed");
    }
    for group in groups.iter().filter(|group| group.is_sample()) {
        let (name, samples) = (&group.group, format_count(group.samples, "sample"));
        rows.push_str(&format!("\nthe records of {name} on the {} are estimated from {samples}", group.side));
    }
    paragraphs([verdict, rows, problems.join("\n"), format!("towpath scorecard {family}")])
}

#[cfg(test)]
mod tests {
    use towpath_plans::Side;
    use towpath_plans::model::FreshnessOptions;
    use towpath_plans::readiness::freshness::{Coverage, Tally};

    use super::*;

    fn unobserved(side: Side) -> GroupFreshness {
        let options = FreshnessOptions::default();
        GroupFreshness::of("ranker", side, 2_000, &Tally::default(), Coverage::default(), &options)
    }

    fn measured(side: Side, p99_ms: u64) -> GroupFreshness {
        let total = Percentiles::of(std::iter::once(p99_ms));
        GroupFreshness { records: 100, total, why_unknown: None, ..unobserved(side) }
    }

    fn former(side: GroupFreshness) -> GroupFreshness {
        GroupFreshness { has_left: true, ..side }
    }

    #[test]
    fn a_pass_needs_a_result_on_each_side_where_a_group_consumes() {
        let (source, target) = (Side::Source, Side::Target);
        let unknown = exit::GATE_INCONCLUSIVE;
        for (groups, expected, words) in [
            (Vec::new(), unknown, "no group has"),
            (vec![former(measured(source, 1)), unobserved(target)], unknown, "ranker on the target"),
            (vec![unobserved(source), former(measured(target, 1))], unknown, "ranker on the source"),
            (vec![unobserved(source), measured(target, 1)], unknown, "not known yet"),
            (vec![former(unobserved(source)), measured(target, 1)], exit::DONE, "within the budgets"),
            (vec![measured(source, 2_001), measured(target, 2_001)], exit::GATE_FAILED, "1 group over"),
        ] {
            let seen = FamilyFreshness {
                family: "views".into(),
                window_ms: 300_000,
                is_idle: groups.is_empty(),
                groups,
                problems: Vec::new(),
                waiting: Vec::new(),
                observed_ms: 0,
            };
            let shown = text(&seen, false);
            assert_eq!(exit_code(&seen), expected, "{shown}");
            assert!(shown.contains(words), "{shown}");
        }
    }
}
