//! The scorecard as the HTML pages show it.

use towpath_dashboards::quantity::At;
use towpath_dashboards::report::Tone;
use towpath_dashboards::scorecard::{CheckRow, DomainCard, ScorecardModel};
use towpath_plans::Side;
use towpath_plans::evidence::Actor;
use towpath_plans::model::format_rounded;
use towpath_plans::readiness::{Check, CheckScore, DomainScore, Readiness, Scorecard};

use crate::NOTHING;

/// Whether somebody has run a drill or another check that no migration runs by itself.
pub(crate) fn has_requested_checks(scorecard: &Scorecard) -> bool {
    let is_requested = |score: &CheckScore| {
        use Check as C;
        score.entry.is_some()
            && matches!(score.check, C::Burst | C::Replay | C::Recovery | C::Rollback | C::Erasure | C::Cost)
    };
    scorecard
        .domains
        .iter()
        .any(|domain| domain.attestation.is_some() || domain.checks.iter().any(is_requested))
}

/// The scorecard without the evidence report.
pub fn scorecard_page(scorecard: &Scorecard) -> String {
    towpath_dashboards::scorecard::render(&scorecard.family, &model(scorecard))
}

pub fn model(scorecard: &Scorecard) -> ScorecardModel {
    ScorecardModel {
        summary: scorecard.summary(),
        at: At(scorecard.evaluated_ms),
        domains: scorecard.domains.iter().map(card).collect(),
    }
}

fn card(domain: &DomainScore) -> DomainCard {
    let has_own_row = |check: &&CheckScore| {
        check.side != Some(Side::Source) || domain.on_side(check, Side::Target).is_none()
    };
    let row = |check: &CheckScore| {
        let source = domain.on_side(check, Side::Source);
        let deciding = source.filter(|source| source.counts && source.result > check.result).unwrap_or(check);
        CheckRow {
            title: check.title(),
            tone: tone(deciding.result),
            result: deciding.result.to_string(),
            source: source.map_or_else(|| NOTHING.to_owned(), observed),
            target: if check.side == Some(Side::Source) { NOTHING.to_owned() } else { observed(check) },
            budget: check.budget.clone(),
            age: age(deciding),
            entry: deciding.entry,
            reason: deciding.reason.clone(),
            fix: deciding.fix.clone(),
        }
    };
    let findings = domain.checks.iter().flat_map(|check| {
        let side = check.side.map(|side| format!(", {side}")).unwrap_or_default();
        check.details.iter().map(move |detail| format!("{}{side}: {detail}", check.title()))
    });
    DomainCard {
        name: domain.domain.to_string(),
        tone: tone(domain.result),
        result: domain.word(),
        is_required: domain.is_required,
        attestation: attested(domain),
        checks: domain.checks.iter().filter(has_own_row).map(row).collect(),
        findings: findings.collect(),
    }
}

fn tone(result: Readiness) -> Tone {
    match result {
        Readiness::Pass => Tone::Good,
        Readiness::Unknown => Tone::Caution,
        Readiness::Fail => Tone::Bad,
    }
}

/// The label of a domain that a person has attested.
pub fn attested(domain: &DomainScore) -> Option<String> {
    let stated = domain.attestation.as_ref()?;
    let actor = Actor::display_name(&stated.actor);
    let age = format_rounded(stated.age_ms);
    Some(format!(
        "{}: not measured; {actor} attested {age} ago (entry {}): {}",
        domain.domain, stated.entry, stated.statement
    ))
}

pub fn observed(score: &CheckScore) -> String {
    score.observed.clone().unwrap_or_else(|| "not measured".into())
}

pub fn age(score: &CheckScore) -> String {
    match score.age_ms {
        None => NOTHING.into(),
        Some(..1_000) => "now".into(),
        Some(ms @ 1_000..60_000) => format!("{} s", ms / 1_000),
        Some(ms) => format_rounded(ms - ms % 60_000),
    }
}
