//! The scorecard, and the results of the commands that measure for it.

use comfy_table::{Cell, ColumnConstraint, Width};
use towpath_api::MeasuredOutcome;
use towpath_plans::Side;
use towpath_plans::readiness::{Check, CheckScore, DomainScore, Readiness, Scorecard};
use towpath_wording::scorecard::{age, attested, observed};

use super::{NOTHING, Tone, cell, cost, outcome, table, trimmed};
use crate::received::ReceivedOperation;

/// A longer name wraps, so that the measurements stay readable.
const TITLE_CHARS_MAX: u16 = 36;
const COLUMN_GAP: u16 = 2;

/// One row per domain, with the check that decides it.
pub fn overview(scorecard: &Scorecard, colours: bool) -> String {
    let mut rows =
        table(&["domain", "result", "check", "source", "target", "budget", "age", "entry"], colours);
    let mut open = Vec::new();
    for domain in &scorecard.domains {
        let Some(check) = domain.deciding() else { continue };
        let on = |side| match check.side {
            None if side == Side::Target => observed(check),
            _ => domain.on_side(check, side).map_or_else(|| NOTHING.to_owned(), observed),
        };
        let name = format!("{}{}", domain.domain, if domain.is_required { "*" } else { "" });
        let texts = [
            short_title(check),
            on(Side::Source),
            on(Side::Target),
            check.budget.clone(),
            age(check),
            entry(check),
        ];
        rows.add_row(
            [Cell::new(name), toned(domain.word(), domain.result)].into_iter().chain(texts.map(Cell::new)),
        );
        open.extend(
            attested(domain).or_else(|| shortfall(check).map(|text| format!("{}: {text}", domain.domain))),
        );
    }
    for column in rows.column_iter_mut() {
        column.set_padding((0, COLUMN_GAP));
    }
    // The table would give each column the same width, and break a group's name.
    let title_chars = rows.column_max_content_widths()[2].min(TITLE_CHARS_MAX);
    if let Some(titles) = rows.column_mut(2) {
        titles.set_constraint(ColumnConstraint::Absolute(Width::Fixed(title_chars + COLUMN_GAP)));
    }
    let Scorecard { family, domains, .. } = scorecard;
    if domains.iter().any(|domain| domain.is_required) {
        open.push("* required by the plan for the producer cutover and for completion".into());
    }
    let worst = domains
        .iter()
        .find(|domain| domain.result == scorecard.result)
        .map(|domain| domain.domain.to_string());
    let next = format!("towpath scorecard {family} --domain {}", worst.unwrap_or_default());
    paragraphs([
        format!("readiness of {family}: {}", scorecard.summary()),
        rows.to_string(),
        open.join("\n"),
        next,
    ])
}

/// The overview for the demo, whose service has stopped: without ages, entries and a next command. Both
/// sides share a column, so that a measurement fits on one line.
pub fn brief(scorecard: &Scorecard, colours: bool) -> String {
    let mut rows = table(&["domain", "result", "check", "measured", "budget"], colours);
    let mut shortfalls = Vec::new();
    for domain in &scorecard.domains {
        let Some(check) = domain.deciding() else { continue };
        let mut lines = Vec::new();
        if check.side.is_none() {
            lines.push(observed(check));
        } else {
            for side in [Side::Target, Side::Source] {
                if let Some(score) = domain.on_side(check, side) {
                    lines.push(format!("{side}: {}", observed(score)));
                }
            }
        }
        rows.add_row([
            Cell::new(domain.domain),
            toned(domain.word(), domain.result),
            Cell::new(short_title(check)),
            Cell::new(lines.join("\n")),
            Cell::new(&check.budget),
        ]);
        shortfalls.extend(shortfall(check).map(|text| format!("{}: {text}", domain.domain)));
    }
    for column in rows.column_iter_mut() {
        column.set_padding((0, COLUMN_GAP));
    }
    let verdict = format!("readiness of {}: {}", scorecard.family, scorecard.summary());
    paragraphs([verdict, rows.to_string(), shortfalls.join("\n")])
}

fn short_title(score: &CheckScore) -> String {
    if score.check == Check::Freshness && !score.subject.is_empty() {
        return score.subject.clone();
    }
    score.check.title(if score.check == Check::Rollback { "" } else { &score.subject })
}

/// Every check of one domain, with its findings.
pub fn domain(family: &str, domain: &DomainScore, colours: bool) -> String {
    let verdict = format!("{} of {family}: {}", domain.domain, domain.word());
    let attested = attested(domain).unwrap_or_default();
    paragraphs([
        verdict,
        checks(&domain.checks, colours),
        attested,
        findings(&domain.checks, true),
        format!("towpath scorecard {family}"),
    ])
}

/// The result of a drill, an erasure check, a cost estimate or an attestation.
pub fn measured(view: &ReceivedOperation, measured: &MeasuredOutcome, colours: bool) -> Vec<String> {
    let scores = &measured.measurements;
    if scores.iter().any(|score| score.check == Check::Attestation) {
        return vec![outcome::verdict(
            view,
            "recorded as a statement; it counts only while the domain is unknown",
        )];
    }
    if let Some(estimate) = &measured.cost {
        let of_target = scores.iter().filter(|score| score.side == Some(Side::Target));
        let budget = of_target.map(|score| {
            shortfall(score).unwrap_or_else(|| format!("within the budget of {}", score.budget))
        });
        return vec![outcome::verdict(view, &budget.collect::<String>()), cost::text(estimate, colours)];
    }
    vec![outcome::verdict(view, "pass"), checks(scores, colours), findings(scores, false)]
}

fn checks(scores: &[CheckScore], colours: bool) -> String {
    let is_recorded = scores.iter().any(|score| score.entry.is_some());
    let heads = ["check", "side", "result", "measured", "budget", "age", "entry"];
    let columns = if is_recorded { heads.len() } else { heads.len() - 2 };
    let mut rows = table(&heads[..columns], colours);
    for score in scores {
        let side = score.side.map_or_else(|| "both".to_owned(), |side| side.to_string());
        let result = format!("{}{}", score.result, if score.counts { "" } else { " (not counted)" });
        let first = [Cell::new(score.title()), Cell::new(side), toned(result, score.result)];
        let rest = [observed(score), score.budget.clone(), age(score), entry(score)].map(Cell::new);
        rows.add_row(first.into_iter().chain(rest).take(columns));
    }
    rows.to_string()
}

fn findings(scores: &[CheckScore], with_fixes: bool) -> String {
    let each = scores.iter().filter_map(|score| {
        let fix = shortfall(score).filter(|_| with_fixes);
        let side = score.side.map(|side| format!(" on the {side}")).unwrap_or_default();
        let lines: String = score
            .details
            .iter()
            .chain(&fix)
            .flat_map(|text| text.lines())
            .map(|line| format!("\n  {line}"))
            .collect();
        (!lines.is_empty()).then(|| format!("{}{side}:{lines}", score.title()))
    });
    each.collect::<Vec<_>>().join("\n")
}

fn shortfall(score: &CheckScore) -> Option<String> {
    (score.result != Readiness::Pass).then(|| format!("{}\n  fix: {}", score.reason, score.fix))
}

fn entry(score: &CheckScore) -> String {
    score.entry.map_or_else(|| NOTHING.into(), |entry| entry.to_string())
}

fn toned(word: String, result: Readiness) -> Cell {
    cell(
        word,
        match result {
            Readiness::Pass => Tone::Good,
            Readiness::Unknown => Tone::Odd,
            Readiness::Fail => Tone::Bad,
        },
    )
}

pub(super) fn paragraphs(parts: impl IntoIterator<Item = String>) -> String {
    trimmed(&parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n"))
}
