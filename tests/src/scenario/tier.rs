//! The tiers of tests, and which cases of a scenario each tier runs.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

/// Values by key. A scenario runs once for every combination.
pub type Matrix = BTreeMap<String, Vec<String>>;

/// When a test runs. Each tier also runs the scenarios of the tiers before it.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    /// `tests/run`: for every change.
    Fast,
    /// `tests/run --ci`: before a submission.
    Ci,
    /// `tests/run --full`: before an issue is resolved.
    Full,
    /// `tests/run --all`: on demand.
    All,
}

/// The keys of `scenario.yaml` that select its cases. They are read before the values are filled in.
#[derive(Debug, Deserialize)]
pub(super) struct Selection {
    pub(super) tier: Tier,
    #[serde(default)]
    matrix: Matrix,
    #[serde(default)]
    matrix_full: Matrix,
    #[serde(default)]
    matrix_all: Matrix,
}

impl Selection {
    /// The matrix in a run of `tier`.
    pub(super) fn matrix(&self, tier: Tier) -> Result<Matrix> {
        let mut matrix = self.matrix.clone();
        let overrides =
            [("matrix_full", Tier::Full, &self.matrix_full), ("matrix_all", Tier::All, &self.matrix_all)];
        for (name, from, replacements) in overrides {
            for (key, values) in replacements {
                let current =
                    matrix.get_mut(key).with_context(|| format!("{name}: {key}: not in the matrix"))?;
                if tier >= from {
                    current.clone_from(values);
                }
            }
        }
        for (key, values) in &matrix {
            ensure!(
                !values.is_empty(),
                "matrix: {key} has no value; fix: add one, and set `tier` to run it less often"
            );
        }
        Ok(matrix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix(text: &str, tier: Tier) -> Result<Matrix> {
        serde_saphyr::from_str::<Selection>(text)?.matrix(tier)
    }

    #[test]
    fn a_tier_uses_the_last_values_given_for_it_or_an_earlier_tier() {
        let text = "{ tier: fast, matrix: { a: [p], b: [p] }, matrix_full: { a: [q], b: [q] }, matrix_all: { b: [r] } }";
        let values = |tier| matrix(text, tier).unwrap().into_values().flatten().collect::<String>();
        assert_eq!([Tier::Fast, Tier::Full, Tier::All].map(values), ["pp", "qq", "qr"]);
    }

    #[test]
    fn a_scenario_without_a_tier_or_without_a_case_is_rejected() {
        let error = |text| matrix(text, Tier::Fast).unwrap_err().to_string();
        assert!(error("matrix: { a: [p] }").contains("missing field `tier`"));
        assert!(error("{ tier: fast, matrix: { a: [] } }").contains("a has no value"));
        assert!(error("{ tier: fast, matrix_all: { a: [p] } }").contains("not in the matrix"));
    }
}
