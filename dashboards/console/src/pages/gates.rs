//! The gates of an operation's result, each with its measurement, its limit and its fix.

use std::cmp::Reverse;

use towpath_api::Outcome;
use towpath_api::outcome::GroupOutcome;
use towpath_plans::gates::{Gate, GateReport, Verdict};

use crate::view::{Card, Cell, Table, Tone, counted};

/// The gates of one group, or of the producers.
pub struct Evaluation<'a> {
    pub group: Option<&'a str>,
    pub report: &'a GateReport,
}

pub fn group_outcomes(outcome: &Outcome) -> impl Iterator<Item = &GroupOutcome> {
    let moves = match outcome {
        Outcome::Moves(outcome) => Some(&outcome.moves),
        Outcome::Producers(outcome) => outcome.moves.as_ref(),
        _ => None,
    };
    moves.into_iter().flatten().flatten()
}

/// Those that block come first.
pub fn evaluations(outcome: &Outcome) -> Vec<Evaluation<'_>> {
    let mut all = Vec::new();
    match outcome {
        Outcome::Producers(outcome) => {
            all.extend(
                outcome
                    .producers
                    .iter()
                    .flat_map(|it| &it.gates)
                    .map(|report| Evaluation { group: None, report }),
            );
        }
        Outcome::Moves(outcome) => {
            let soak = outcome.soak.iter().flat_map(|soak| &soak.gates);
            all.extend(soak.map(|(group, report)| Evaluation { group: Some(group), report }));
        }
        _ => {}
    }
    all.extend(group_outcomes(outcome).filter_map(|moved| {
        let report = match moved {
            GroupOutcome::Executed(executed) => executed.gates.as_ref()?,
            GroupOutcome::DryRun(dry_run) => &dry_run.gates,
            GroupOutcome::Skipped(_) => return None,
        };
        Some(Evaluation { group: Some(moved.group()), report })
    }));
    all.sort_by_key(|evaluation| Reverse(evaluation.report.verdict));
    all
}

impl Evaluation<'_> {
    pub fn subject(&self) -> &str {
        self.group.unwrap_or("the producers")
    }

    /// The gates that pass are folded. A pass that `is_stale` says nothing about the present.
    pub fn card(&self, is_stale: bool) -> Card {
        let mut gates: Vec<&Gate> = self.report.gates.iter().collect();
        gates.sort_by_key(|gate| Reverse(gate.verdict));
        let (open, passed) = gates.split_at(gates.partition_point(|gate| gate.verdict != Verdict::Pass));
        let card =
            Card::new(format!("Gates of {}", self.subject())).badge(verdict(self.report.verdict, is_stale));
        if open.is_empty() {
            return card.folded().with(table(passed, is_stale));
        }
        let card = card.with(table(open, is_stale));
        if passed.is_empty() {
            return card;
        }
        card.with(
            Card::new(format!("{} passed", counted(passed.len(), "other gate")))
                .folded()
                .with(table(passed, is_stale)),
        )
    }
}

fn table(gates: &[&Gate], is_stale: bool) -> Table {
    let rows = gates.iter().map(|gate| {
        let is_pass = gate.verdict == Verdict::Pass;
        let observed = Cell::text(gate.observed.as_deref().unwrap_or("not observed"));
        vec![
            Cell::text(gate.name.as_str()),
            if gate.accepted && !is_pass {
                Cell::badge(Tone::Caution, "accepted")
            } else {
                verdict(gate.verdict, is_stale)
            },
            if is_pass { observed } else { observed.note(&gate.reason).fix(&gate.fix) },
            Cell::soft(&gate.limit),
        ]
    });
    Table::new(&["Gate", "Result", "Measurement", "Limit"]).rows(rows)
}

fn verdict(verdict: Verdict, is_stale: bool) -> Cell {
    match verdict {
        Verdict::Pass if is_stale => Cell::badge(Tone::Stale, "passed then"),
        Verdict::Pass => Cell::badge(Tone::Good, "pass"),
        Verdict::Inconclusive => Cell::badge(Tone::Caution, "inconclusive"),
        Verdict::Fail => Cell::badge(Tone::Bad, "fail"),
    }
}
