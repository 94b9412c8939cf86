//! The permissions that a plan needs on both clusters, as `towpath link` checks them.

use std::collections::BTreeMap;

use towpath_api::doctor::Check;
use towpath_plans::Plan;
use towpath_plans::model::TopicSelector;

use super::Subject;
use crate::cluster::{Cluster, TargetFeatures};
use crate::config::ServiceConfig;
use crate::error::{LinkerError, Side};
use crate::link::rights::{CheckedPermission, PermissionCheck};

const CHECK: &str = "permissions";

pub(super) async fn check(
    plan: &Plan,
    config: &ServiceConfig,
    connected: &BTreeMap<String, Cluster>,
) -> Vec<Check> {
    let subject = Subject(format!("family {}", plan.family));
    if let Err(error) = config.client(&plan.source).and(config.client(&plan.target)) {
        return vec![subject.failed("clusters", &error)];
    }
    let (Some(source), Some(target)) = (connected.get(&plan.source), connected.get(&plan.target)) else {
        return vec![subject.unknown(
            CHECK,
            "not checked without a connection to both clusters",
            "fix the login first",
        )];
    };
    if source.id == target.id {
        let message = format!("{} and {} are the same cluster ({})", plan.source, plan.target, source.id);
        return vec![subject.fail(
            "clusters",
            message,
            "configure the bootstrap address of the target cluster",
        )];
    }
    let (missing, has_topics) = match missing(plan, source, target).await {
        Ok(found) => found,
        Err(error) => return vec![subject.failed(CHECK, &error)],
    };
    let finding = |missing: &CheckedPermission| {
        let message =
            format!("{} lacks {} ({})", missing.principal, missing.permission.what, missing.right.purpose);
        match missing.stops_link() {
            true => subject.fail(CHECK, message, &missing.permission.grant),
            false => subject.warn(CHECK, message, &missing.permission.grant),
        }
    };
    match (missing.is_empty(), has_topics) {
        (false, _) => missing.iter().map(finding).collect(),
        (true, true) => vec![
            subject.pass(CHECK, "the service has the permissions to link the family and to move its groups"),
        ],
        (true, false) => vec![subject.unknown(
            CHECK,
            "a pattern of the plan matches no visible topic",
            "correct the pattern, or run the commands that `towpath plan permissions` prints",
        )],
    }
}

/// The missing permissions, and whether each of the plan's patterns matches a topic to check.
async fn missing(
    plan: &Plan,
    source: &Cluster,
    target: &Cluster,
) -> Result<(Vec<CheckedPermission>, bool), LinkerError> {
    let listed =
        source.client.metadata_all().await.map_err(LinkerError::cluster(Side::Source, "list topics"))?;
    let selected = |selector: &TopicSelector| match selector {
        TopicSelector::Name(name) => vec![name.clone()],
        TopicSelector::Pattern(_) => {
            listed.topics.keys().filter(|name| selector.matches(name)).cloned().collect()
        }
    };
    let topics: Vec<Vec<String>> = plan.topics.iter().map(selected).collect();
    let has_topics = topics.iter().all(|matches| !matches.is_empty());
    let features = TargetFeatures::of(&target.client).await?;
    let topics = topics.into_iter().flatten().collect();
    let check = PermissionCheck { plan, topics, source: &source.client, target: &target.client, features };
    Ok((check.missing_for_link().await?, has_topics))
}
