//! What `link` reports. [`crate::plan_check`] checks the plan, and [`crate::supervisor::activate`] activates
//! it.

use towpath_api::outcome::{AccessCopied, LinkOutcome, LinkedCluster};
use towpath_api::{Outcome, Request, exit};
use towpath_env::Problem;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::model::format_count;

use crate::link::access::permissions::describe_missing;
use crate::link::access::sync::Compared;
use crate::plan_check::Checked;
use crate::supervisor::activate::short_hash;

/// The result of a link, or of its dry run, when it lacks a permission that mirroring needs.
pub(super) fn not_mirrored(checked: &Checked, request: &Request) -> Option<CommandResult<()>> {
    let (what, grants) = describe_missing(checked.missing.iter().filter(|missing| missing.stops_link()))?;
    let family = &checked.file.plan.family;
    let (exit_code, problem) = if request.dry_run {
        (exit::FAILED, Problem::new(format!("not everything would be mirrored: {what}"), grants))
    } else {
        (
            exit::RUNNING,
            Problem::new(
                format!("the plan is active, but not everything is mirrored yet: {what}"),
                format!("{grants}; mirroring then starts automatically, see `towpath status {family}`"),
            ),
        )
    };
    Some(CommandResult { exit_code, problem: Some(problem), overrides: Vec::new(), outcome: None })
}

/// Reports what was checked; returns the command's outcome.
pub(super) fn announce(checked: &Checked, request: &Request, operation: &Operation) -> Outcome {
    let plan = &checked.file.plan;
    let topics = format_count(checked.topics.len(), "topic");
    let groups = format_count(plan.groups.len(), "group");
    operation.step(None, format!("plan {} is valid: {topics}, {groups}", short_hash(plan.hash())));
    if let Some(access) = &checked.access {
        announce_access(access, operation);
    }
    let cluster =
        |cluster: &Cluster| LinkedCluster { name: cluster.name.clone(), cluster_id: cluster.id.clone() };
    Outcome::Link(LinkOutcome {
        family: plan.family.clone(),
        file: checked.file.file.clone(),
        plan_hash: plan.hash(),
        topics: checked.topics.clone(),
        warnings: checked.warnings.clone(),
        dry_run: request.dry_run,
        source: cluster(&checked.source),
        target: cluster(&checked.target),
        access: checked.access.as_ref().map(|access| AccessCopied {
            acls: access.acls(),
            users: access.users(),
            without_password: access.seen.without_password.clone(),
            extra: access.seen.extra.clone(),
        }),
        unplanned: Some(checked.unplanned.clone()),
    })
}

/// Reports the ACLs, users and quotas that only one side has.
fn announce_access(access: &Compared, operation: &Operation) {
    let users = access.users().into_iter().map(|user| format!("user {user}"));
    let missing: Vec<String> = users.chain(access.quotas.listed()).collect();
    let extra: Vec<String> = access
        .seen
        .extra
        .iter()
        .map(|extra| format!("{}; to remove it: {}", extra.what, extra.remove))
        .collect();
    for (what, lines) in [
        ("to copy unless it widens access", access.acls()),
        ("to copy from the source to the target", missing),
        ("only on the target", extra),
    ] {
        let more = lines.len().saturating_sub(ACCESS_LISTED_MAX);
        for line in lines.iter().take(ACCESS_LISTED_MAX) {
            operation.step(None, format!("{what}: {line}"));
        }
        if more > 0 {
            operation.step(None, format!("{what}: {more} more, which --json lists"));
        }
    }
}

/// The number of differences of each kind that the steps list.
const ACCESS_LISTED_MAX: usize = 20;
