//! `towpath migrate`, and the next step of a family.

use std::fmt;

use serde::{Deserialize, Serialize};
use towpath_plans::gates::Acceptance;
use towpath_plans::migration::{Until, Window};
use utoipa::ToSchema;

use crate::{PlanText, RequestOptions};

/// Starts the migration of a linked family, or changes the migration that is in progress. An absent field
/// keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct MigrateBody {
    /// Common options. A migration accepts no override.
    pub request: RequestOptions,
    /// How far the migration goes; at first `producers`.
    pub until: Option<Until>,
    /// The hours in which a move may begin, in UTC, for example `22:00-04:00`.
    #[schema(value_type = Option<String>)]
    pub window: Option<Window>,
    /// Pauses or resumes the migration that is in progress.
    pub paused: Option<bool>,
    /// For a dry run: plans to treat as linked, which may include this family's.
    pub plans: Vec<PlanText>,
    /// For a dry run: the risks that the link of this family's plan will accept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
}

/// The result of `migrate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationOutcome {
    /// Dry run: what remains to be done, in order. Otherwise empty.
    pub stages: Vec<String>,
    /// How far the migration goes.
    pub until: Until,
    /// Whether the plan is the active one. If not, it must be linked first.
    pub is_linked: bool,
    /// Problems that do not prevent the migration from starting.
    pub warnings: Vec<String>,
    /// Dry run: the bootstrap servers of the source. Otherwise absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub source_bootstrap: Vec<String>,
    /// Dry run: the bootstrap servers of the target. Otherwise absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub target_bootstrap: Vec<String>,
}

/// What happens next in a family, and who it is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NextStep {
    /// For example `cut over ranker`.
    pub action: String,
    /// Most important first. Gates are listed only while an operation waits for them.
    pub waiting_for: Vec<Wait>,
    /// The ID of the operation that will take the step; null if a person must run a command.
    #[schema(required)]
    pub operation: Option<String>,
    /// The command to run now.
    pub command: String,
    /// What to do meanwhile, although the step does not wait for it; absent if there is nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// One thing that a step waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Wait {
    /// For example `ranker's owners`.
    pub who: String,
    /// For example `2 of 6 instances still connect to the source`.
    pub reason: String,
    /// What ends the wait; may be empty.
    pub fix: String,
    /// The values of `--accept` that the fix offers for a blocked move; absent if it offers none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub overrides: Vec<Acceptance>,
    /// The group whose redeploy is awaited, if any.
    #[schema(required)]
    pub group: Option<String>,
}

impl Wait {
    pub fn new(who: impl Into<String>, reason: impl Into<String>, fix: impl Into<String>) -> Wait {
        Wait { who: who.into(), reason: reason.into(), fix: fix.into(), overrides: Vec::new(), group: None }
    }

    /// The wait with its fix.
    pub fn sentence(&self) -> String {
        if self.fix.is_empty() { self.to_string() } else { format!("{self}; fix: {}", self.fix) }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "waiting for {}: {}", self.who, self.reason)
    }
}
