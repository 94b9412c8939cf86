//! The gate that requires domains of the scorecard before the producer cutover and before completion.

use super::evaluate::Finding;
use super::{Gate, GateName, Risk, Verdict};
use crate::readiness::{DomainScore, Readiness, Scorecard};

/// `None` if the plan requires no domain. With attested domains the gate stays inconclusive, and counts as
/// accepted.
pub fn evaluate_readiness(scorecard: &Scorecard) -> Option<Gate> {
    let required: Vec<&DomainScore> = scorecard.domains.iter().filter(|domain| domain.is_required).collect();
    let worst = required.iter().map(|domain| domain.result).max()?;
    let each = |say: fn(&DomainScore) -> String| {
        required.iter().map(|domain| say(domain)).collect::<Vec<_>>().join(", ")
    };
    let observed = each(|domain| format!("{} {}", domain.domain, domain.word()));
    let open = required.iter().filter(|domain| domain.result == worst && domain.attestation.is_none());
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
        None => (Finding::of(verdict, observed, "attested by a person, not measured", ""), true),
    };
    let limit = format!("pass: {}", each(|domain| domain.domain.to_string()));
    Some(Gate { accepted, ..finding.gate(GateName::Readiness, limit) })
}
