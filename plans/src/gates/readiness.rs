//! The gate that requires domains of the scorecard before the producer cutover and before completion.

use super::evaluate::Finding;
use super::{Gate, GateName, Risk, Verdict};
use crate::readiness::{DomainScore, Readiness, Scorecard};

/// `None` if the plan requires no domain. With attested domains the gate stays inconclusive, and counts as
/// accepted. The same applies to the freshness of a family without budgets, once its burst drill has passed.
pub fn evaluate_readiness(scorecard: &Scorecard) -> Option<Gate> {
    let required: Vec<&DomainScore> = scorecard.domains.iter().filter(|domain| domain.is_required).collect();
    let worst = required.iter().map(|domain| domain.result).max()?;
    let each = |say: fn(&DomainScore) -> String| {
        required.iter().map(|domain| say(domain)).collect::<Vec<_>>().join(", ")
    };
    let observed = each(|domain| format!("{} {}", domain.domain, domain.word()));
    let open = required.iter().filter(|domain| domain.result == worst && domain.attestation.is_none());
    let open = open.filter(|domain| !domain.lacks_only_budgets());
    let open = open.filter_map(|domain| Some((domain.domain, domain.deciding()?))).next();
    let verdict = if worst == Readiness::Fail { Verdict::Fail } else { Verdict::Inconclusive };
    let (finding, accepted) = match open {
        _ if worst == Readiness::Pass => (Finding::pass(observed), false),
        Some((domain, check)) => {
            let reason = format!("{domain} is required: {}: {}", check.title(), check.reason);
            let fix = format!(
                "{} (see `towpath scorecard {}`), or add --accept readiness",
                check.fix, scorecard.family
            );
            (Finding::of(verdict, observed, reason, fix).offering(Risk::Readiness), false)
        }
        None => {
            let mut reasons = Vec::new();
            if required.iter().any(|domain| domain.attestation.is_some()) {
                reasons.push("attested by a person, not measured");
            }
            if required.iter().any(|domain| domain.lacks_only_budgets()) {
                reasons.push("no group has a freshness budget, so only the broker's burst was measured");
            }
            (Finding::of(verdict, observed, reasons.join("; "), ""), true)
        }
    };
    let limit = format!("pass: {}", each(|domain| domain.domain.to_string()));
    Some(Gate { accepted, ..finding.gate(GateName::Readiness, limit) })
}
