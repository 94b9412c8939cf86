//! What `complete` did, or would do.

use towpath_api::outcome::{CompletionResult, GroupCompletion, GroupsCompletedOutcome};

use super::moves::{sentence, steps};
use super::verdict;
use crate::received::ReceivedOperation;

pub const AFTER_COMPLETION: &str = "`towpath status` says whether the source is still needed. To create the report:\ntowpath evidence report";

/// Verdict, then the steps of each group.
pub fn groups(view: &ReceivedOperation, outcome: &GroupsCompletedOutcome, colours: bool) -> Vec<String> {
    let groups: Vec<&GroupCompletion> = outcome.groups.iter().flatten().collect();
    let changed = groups.iter().filter(|one| one.result != CompletionResult::NothingToDo);
    let done = sentence(changed.map(|one| one.group.as_str()), "can no longer be rolled back");
    let mut parts = vec![verdict(view, &done)];
    parts.extend(groups.iter().map(|one| steps(&one.group, &one.steps, colours)));
    parts
}

/// Verdict, then the commands that produce the closing report.
pub fn family(view: &ReceivedOperation) -> Vec<String> {
    vec![
        verdict(view, "the migration has ended; groups and producers are permanently on the target"),
        AFTER_COMPLETION.to_owned(),
    ]
}
