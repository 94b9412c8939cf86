//! The gate that reports topic configs that differ between the clusters.

use super::evaluate::{Evaluator, Finding};
use super::observe::{Observations, Observed};
use super::{Gate, GateName, Verdict};
use crate::model::format_count;

/// The maximum number of items that the gate lists.
const LISTED_MAX: usize = 3;

impl Evaluator<'_> {
    /// Always passes. The gate only reports the target's differences to the operator.
    pub(super) fn settings(&self, seen: &Observations) -> Gate {
        let now = Observed { value: (), at_ms: self.context.now_ms };
        self.gate(GateName::Settings, "none (informational)".into(), Some(&now), |()| {
            let mut differences: Vec<String> = seen.settings.iter().take(LISTED_MAX).cloned().collect();
            let more = seen.settings.len() - differences.len();
            if more > 0 {
                let family = &self.context.plan.family;
                differences.push(format!(
                    "and {}, see `towpath status {family}`",
                    format_count(more, "more difference")
                ));
            }
            if differences.is_empty() {
                Finding::pass("no difference")
            } else {
                Finding::of(
                    Verdict::Pass,
                    differences.join("; "),
                    "config differences do not block a move",
                    "",
                )
            }
        })
    }
}
