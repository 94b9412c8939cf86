//! Results of `complete`.

use serde::{Deserialize, Serialize};
use towpath_plans::steps::Step;
use towpath_plans::transition::LinkRecord;
use utoipa::ToSchema;

/// The result of `complete` for one or more groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupsCompletedOutcome {
    /// Family name.
    pub family: String,
    /// Whether the command was a dry run; present if the command was for the whole family.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
    /// One entry per group that was attempted; null for a group that could not be completed.
    pub groups: Vec<Option<GroupCompletion>>,
}

/// The result of `complete` for one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupCompletion {
    /// Consumer group ID.
    pub group: String,
    /// Always `complete`.
    pub verb: String,
    /// What the command did.
    pub result: CompletionResult,
    /// What prevents the group from consuming on the source cluster; empty if there was nothing to do.
    pub stop: String,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// The steps of the command.
    pub steps: Vec<Step>,
}

/// What `complete` did with a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CompletionResult {
    /// The group can no longer be rolled back.
    Completed,
    /// The dry run found no obstacle.
    WouldComplete,
    /// The group was already completed.
    NothingToDo,
}

/// The result of `complete` for a family whose migration has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FamilyCompletedOutcome {
    /// Family name.
    pub family: String,
    /// Always false.
    pub dry_run: bool,
    /// Always true.
    pub ended: bool,
    /// The final state of the link.
    pub link: LinkRecord,
    /// Sorted by group ID.
    pub groups: Vec<CompletedGroup>,
}

/// A group of a completed family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CompletedGroup {
    /// Consumer group ID.
    pub group: String,
    /// Always `completed`.
    pub result: CompletionResult,
}
