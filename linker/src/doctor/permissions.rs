//! The permissions that a plan needs on both clusters, as `towpath link` checks them.

use std::collections::BTreeMap;

use towpath_api::doctor::Check;
use towpath_linker_base::cluster::forwarding::{group_forwarding, secure_group_forwarding};
use towpath_linker_base::cluster::limits::format_limit;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::Plan;
use towpath_plans::discovery::GroupForwarding;
use towpath_plans::model::TopicSelector;

use super::Subject;
use crate::link::access::permissions::{CheckedPermission, PermissionCheck};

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
    findings(&subject, plan, source, target).await.unwrap_or_else(|error| vec![subject.failed(CHECK, &error)])
}

async fn findings(
    subject: &Subject,
    plan: &Plan,
    source: &Cluster,
    target: &Cluster,
) -> Result<Vec<Check>, LinkerError> {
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
    let old_format = format_limit(&source.client, &topics.concat()).await;
    let topics = topics.into_iter().flatten().collect();
    let check = PermissionCheck { plan, topics, source: &source.client, target: &target.client, features };
    let (missing, unknown) = check.missing_and_unknown().await?;
    let finding = |missing: &CheckedPermission| {
        let message =
            format!("{} lacks {} ({})", missing.principal, missing.permission.what, missing.right.purpose);
        if missing.stops_link() {
            subject.fail(CHECK, message, &missing.permission.grant)
        } else {
            subject.warn(CHECK, message, &missing.permission.grant)
        }
    };
    let mut checks: Vec<Check> = missing.iter().map(finding).collect();
    if let [first, more @ ..] = unknown.as_slice() {
        let message = match more.len() {
            0 => first.clone(),
            count => format!("{first} (and {count} more)"),
        };
        checks.push(subject.unknown(
            CHECK,
            message,
            "compare the cluster's ACLs with `towpath plan permissions`",
        ));
    }
    if !has_topics {
        checks.push(subject.unknown(
            CHECK,
            "a pattern of the plan matches no visible topic",
            "correct the pattern, or run the commands that `towpath plan permissions` prints",
        ));
    }
    if checks.is_empty() {
        checks.push(
            subject.pass(CHECK, "the service has the permissions to link the family and to move its groups"),
        );
    }
    if plan.groups.iter().any(|group| group.is_rolling()) {
        let forwarding = Box::pin(secure_group_forwarding(&source.client, &target.client)).await;
        checks.push(match forwarding.map(|forwarding| forwarding.obstacle()) {
            Ok(None) => {
                subject.pass("redeploy", "the target's broker is configured to forward groups to the source")
            }
            Ok(Some(obstacle)) => subject.fail("redeploy", obstacle.reason, &obstacle.fix),
            Err(error) => subject.failed("redeploy", &error),
        });
    } else {
        match Box::pin(group_forwarding(&target.client, &source.id)).await {
            Ok(GroupForwarding::UnknownSource) => checks.push(subject.warn(
                "forwarding",
                "the target's broker has no connection to the source, so it would reject the writes of redeployed producers",
                format!("add {} with its address under `sources:` in the broker configuration, and restart the broker", plan.source),
            )),
            Ok(_) => {}
            Err(error) => checks.push(subject.unknown(
                "forwarding",
                format!("cannot check whether the target's broker knows the source: {error}"),
                "fix the other findings about the target, and run `towpath doctor` again",
            )),
        }
    }
    checks.extend(
        old_format.map(|limit| subject.warn("message format", limit.message(&source.name), limit.fix)),
    );
    Ok(checks)
}
