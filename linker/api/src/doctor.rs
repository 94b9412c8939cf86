//! The findings of `towpath doctor`.

use serde::{Deserialize, Serialize};

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// What was checked: `service`, `store`, `cluster NAME` or `family NAME`.
    pub subject: String,
    /// Which check, for example `login` or `clock`.
    pub check: String,
    pub result: CheckResult,
    /// What was observed, or why nothing was.
    pub message: String,
    /// What to do; `null` only if the check passed.
    pub fix: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckResult {
    Pass,
    /// The service can run, but something needs attention.
    Warn,
    Fail,
    /// The check could not observe its subject.
    Unknown,
}
