//! The result of a diff or of a search for erased keys.

use serde::{Deserialize, Serialize};

/// A greater verdict is worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Pass,
    #[default]
    Inconclusive,
    Fail,
}

impl Verdict {
    pub(crate) fn of(findings: &[Finding]) -> Verdict {
        findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Pass)
    }
}

/// A reason why a check did not pass. It quotes no value of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub verdict: Verdict,
    pub message: String,
    pub fix: String,
}

impl Finding {
    pub(crate) fn fail(message: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding { verdict: Verdict::Fail, message: message.into(), fix: fix.into() }
    }

    pub(crate) fn inconclusive(message: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding { verdict: Verdict::Inconclusive, message: message.into(), fix: fix.into() }
    }
}
