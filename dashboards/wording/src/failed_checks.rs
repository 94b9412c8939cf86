//! Collects every check that has ever failed, against the limit that applied at the time. The failures of one
//! check share a row, so a check that fails for days cannot push the others off the first page.

use std::collections::BTreeMap;

use towpath_dashboards::quantity::At;
use towpath_dashboards::report::{Finding, FindingKind, Tone};
use towpath_plans::evidence::{Body, Entry, GateRecord, TableEvent};
use towpath_plans::gates::Verdict;
use towpath_plans::readiness::{Check, CheckScore, Domain, Measurement, Measurements, Readiness, Scorecard};
use towpath_plans::transition::GroupState;
use towpath_plans::{OperationKind, Plan, Side};

use super::sentence::{self, millis, plural};

#[derive(Default)]
pub struct FailedChecks {
    /// By the title of the check.
    failures: BTreeMap<String, Failures>,
    states: BTreeMap<String, GroupState>,
    /// Whether the latest request to move the whole family was a dry run. The producers' entry does not say so.
    is_dry_run: bool,
}

struct Failures {
    /// The first failure.
    at: At,
    entry: u64,
    count: i64,
    last_at: At,
    /// The reason for the worst failure, or for the latest one if the check has no figure.
    reason: String,
    value: Option<u64>,
    /// The first pass after the last failure.
    passed: Option<(At, u64)>,
}

/// One evaluation of a check.
enum Evaluation {
    Passed,
    Failed { reason: String, value: Option<u64> },
    Undecided,
}

impl Evaluation {
    fn of_verdict(verdict: Verdict, reason: impl FnOnce() -> String) -> Evaluation {
        match verdict {
            Verdict::Pass => Evaluation::Passed,
            Verdict::Inconclusive => Evaluation::Undecided,
            Verdict::Fail => Evaluation::Failed { reason: reason(), value: None },
        }
    }

    /// Without a plan that this version can read, only the measurement's own shortfall is known.
    fn of_measurement(measurement: &Measurement, plan: Option<&Plan>) -> Evaluation {
        let (result, reason) = match (plan, &measurement.shortfall) {
            (Some(plan), _) => {
                let score = CheckScore::of(plan, measurement);
                (score.result, score.reason)
            }
            (None, Some(shortfall)) => (shortfall.result, shortfall.reason.clone()),
            (None, None) => return Evaluation::Undecided,
        };
        match result {
            Readiness::Pass => Evaluation::Passed,
            Readiness::Unknown => Evaluation::Undecided,
            Readiness::Fail => Evaluation::Failed { reason, value: measurement.value },
        }
    }
}

impl FailedChecks {
    /// `recorded` has followed the evidence up to and including this entry.
    pub fn take(&mut self, entry: &Entry, at: At, recorded: &Measurements) {
        let mut evaluations = Vec::new();
        match &entry.body {
            Body::Measured(measurement) if measurement.periods.is_empty() => {
                let title = on_side(measurement.check.title(&measurement.subject), measurement.side);
                let evaluation = Evaluation::of_measurement(measurement, recorded.plan());
                // The scorecard keeps a failure despite the pass of a weaker drill.
                let kept = recorded.get(measurement.check, &measurement.subject, measurement.side);
                if kept.is_none_or(|kept| kept.entry == entry.sequence)
                    || !matches!(evaluation, Evaluation::Passed)
                {
                    evaluations.push((title, evaluation));
                }
            }
            Body::GroupChanged { group, to, .. } => {
                self.states.insert(group.clone(), *to);
            }
            Body::GatesEvaluated { group, verb, gates, is_hold, .. } => {
                // A move has left its origin state, and a soak follows a move. Any other evaluation is a dry run.
                let state = self.states.get(group);
                if state.is_some_and(|state| !state.is_at_rest() || *state == verb.destination_state()) {
                    let command =
                        if *is_hold { format!("hold of {group}") } else { format!("{verb} of {group}") };
                    evaluations.extend(gates.iter().map(|gate| of_gate(gate, &command)));
                }
            }
            Body::Requested { verb, group: None, dry_run, .. }
                if verb.is_move() || *verb == OperationKind::Migrate =>
            {
                self.is_dry_run = *dry_run;
            }
            Body::ProducersChanged { verb, gates, because, .. } if because.is_empty() || !self.is_dry_run => {
                evaluations
                    .extend(gates.iter().map(|gate| of_gate(gate, &format!("{verb} of the producers"))));
            }
            Body::PauseMeasured { group, verb, kind, pause_ms, limit_ms, .. } if pause_ms > limit_ms => {
                let reason = format!("{} exceeds {}", millis(*pause_ms), millis(*limit_ms));
                let title = format!("{} in the {verb} of {group}", sentence::pause(*kind));
                evaluations.push((title, Evaluation::Failed { reason, value: Some(*pause_ms) }));
            }
            Body::DiffVerdict { verdict, partitions, counts, .. } => {
                // A move compares only the topics of its group, so its pass says nothing about the others.
                let mut topics = Vec::from_iter(partitions.iter().map(|compared| compared.topic.as_str()));
                topics.sort_unstable();
                topics.dedup();
                let reason = || plural(counts.total() as i64, "difference");
                let title = format!("comparison of {}", topics.join(", "));
                evaluations.push((title, Evaluation::of_verdict(*verdict, reason)));
            }
            Body::Table(event) => {
                let reason = || sentence::of(&entry.body);
                if let TableEvent::Compared { diff, .. } = &**event {
                    evaluations.push(("diff".to_owned(), Evaluation::of_verdict(diff.verdict, reason)));
                } else if let TableEvent::Erased(erasure) = &**event {
                    evaluations.push(("erasure".to_owned(), Evaluation::of_verdict(erasure.verdict, reason)));
                }
            }
            _ => {}
        }
        for (title, evaluation) in evaluations {
            self.add(title, evaluation, at, entry.sequence);
        }
    }

    fn add(&mut self, title: String, evaluation: Evaluation, at: At, entry: u64) {
        match evaluation {
            Evaluation::Undecided => {}
            Evaluation::Passed => {
                if let Some(failures) = self.failures.get_mut(&title) {
                    failures.passed.get_or_insert((at, entry));
                }
            }
            Evaluation::Failed { reason, value } => {
                let failures = self.failures.entry(title).or_insert(Failures {
                    at,
                    entry,
                    count: 0,
                    last_at: at,
                    reason: String::new(),
                    value: None,
                    passed: None,
                });
                failures.count += 1;
                failures.last_at = at;
                failures.passed = None;
                if value >= failures.value {
                    failures.value = value;
                    failures.reason = reason;
                }
            }
        }
    }

    /// A later plan with a lower limit can fail a measurement that passed, so the last scorecard counts too.
    pub fn finish(mut self, scorecard: Option<&Scorecard>) -> Vec<Finding> {
        if let Some(scorecard) = scorecard {
            let checks = scorecard.domains.iter().flat_map(|domain| &domain.checks);
            for check in checks.filter(|check| check.result == Readiness::Fail) {
                let title = on_side(check.title(), check.side);
                if self.failures.get(&title).is_none_or(|failures| failures.passed.is_some()) {
                    let at = At(scorecard.evaluated_ms.saturating_sub_unsigned(check.age_ms.unwrap_or(0)));
                    let failed = Evaluation::Failed { reason: check.reason.clone(), value: check.value };
                    self.add(title, failed, at, check.entry.unwrap_or(0));
                }
            }
            for check in inherited_access(scorecard) {
                self.failures.remove(&on_side(check.title(), check.side));
            }
        }
        self.failures.into_iter().map(|(title, failures)| failures.row(&title)).collect()
    }
}

impl Failures {
    fn row(self, title: &str) -> Finding {
        let mut sentence = format!("{title}: {}", self.reason);
        if self.count > 1 {
            sentence.push_str(&format!("; {} until {}", plural(self.count, "failure"), self.last_at));
        }
        let tone = match self.passed {
            Some((at, entry)) => {
                sentence.push_str(&format!("; passed at {at} (entry {entry})"));
                Tone::Caution
            }
            None => {
                sentence.push_str("; no later pass is recorded");
                Tone::Bad
            }
        };
        Finding { kind: FindingKind::FailedCheck, tone, at: self.at, sentence, entry: self.entry }
    }
}

/// The failed checks of access that are no result of the migration: the source's, and the target's if the source has
/// no authorizer. None if the plan requires the domain.
fn inherited_access(scorecard: &Scorecard) -> Vec<&CheckScore> {
    // Released evidence has no other sign of a missing authorizer.
    const WITHOUT_AUTHORIZER: &str = "open to everyone";
    let domains = scorecard.domains.iter().filter(|it| it.domain == Domain::Governance && !it.is_required);
    let mut checks = Vec::from_iter(domains.flat_map(|domain| &domain.checks));
    checks.retain(|check| check.check == Check::Access);
    let is_source = |check: &&CheckScore| check.side == Some(Side::Source);
    if !checks.iter().any(|check| is_source(check) && check.observed.as_deref() == Some(WITHOUT_AUTHORIZER)) {
        checks.retain(is_source);
    }
    checks
}

fn on_side(title: String, side: Option<Side>) -> String {
    match side {
        Some(side) => format!("{title} on the {side}"),
        None => title,
    }
}

/// An inconclusive gate counts as failed if it has blocked its move. A person's acceptance is listed as an
/// override.
fn of_gate(gate: &GateRecord, command: &str) -> (String, Evaluation) {
    let failed =
        |prefix: &str| Evaluation::Failed { reason: format!("{prefix}{}", gate.reason), value: None };
    let evaluation = match (gate.verdict, gate.accepted) {
        (Verdict::Pass, _) => Evaluation::Passed,
        (Verdict::Inconclusive, true) => Evaluation::Undecided,
        (Verdict::Inconclusive, false) => failed("inconclusive: "),
        (Verdict::Fail, true) => failed("accepted by a person: "),
        (Verdict::Fail, false) => failed(""),
    };
    (format!("gate {} in the {command}", gate.gate), evaluation)
}
