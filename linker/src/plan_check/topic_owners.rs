//! Rejects a plan whose topics on a Kafka target belong to the link of another service.
//!
//! A link may lack its claims: its service is of an earlier version, is denied the claims, or has been down
//! for longer than the target keeps offsets. Its topics still have the configs that every link sets.

use towpath_acl::Operation;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::journal::Journal;
use towpath_plans::model::{PlanFile, Problem};
use towpath_plans::topic_claims::{APPLICANTS_GROUP, CLAIMS_GROUP, ClaimState, TopicUse};
use towpath_wire::client::ClientError;
use towpath_wire::client::admin::{OPERATIONS_NOT_REPORTED, describe_topic_configs, group_operations};
use towpath_wire::private::MIRROR_APPEND;

use super::ListedClusters;
use crate::link::are_set_by_link;
use crate::link::topics::adopt::{Content, content};
use crate::link::topics::claims::{
    ClaimsByTopic, chained_topics, opposed_by, opposing_links, owned_by, read_claims, rejects_claims,
    unmark_command,
};
use crate::link::topics::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER};

/// `existing` are the plan's topics that the target has.
///
/// # Errors
/// The target does not respond.
pub(super) async fn foreign_topics(
    file: &PlanFile,
    journal: &Journal,
    listed: ListedClusters<'_>,
    existing: Vec<String>,
) -> Result<Vec<Problem>, LinkerError> {
    let ListedClusters { source, target, on_target, .. } = listed;
    let claims = match read_claims(&target.client, CLAIMS_GROUP, Some(existing.clone())).await {
        Ok(claims) => claims,
        Err(error) if rejects_claims(&error) => ClaimsByTopic::new(),
        Err(error) => return Err(LinkerError::cluster(Side::Target, "read the claims on topics")(error)),
    };
    let problem = |topic: &str, message: String, fix: String| {
        file.problem_at(&format!("topics[{topic}]"), message, fix)
    };
    let mut problems = Vec::new();
    let mut unclaimed = Vec::new();
    let linked_ms = journal.with(|recorded| Some(recorded.families.get(&file.plan.family)?.linked.at_ms));
    for name in existing {
        let Some(topic) = on_target.topics.get(&name) else { continue };
        let Some(claim) = claims.get(&name).filter(|claim| claim.topic_id == topic.topic_id.to_string())
        else {
            let is_linked_here = journal.with(|recorded| {
                recorded.mirroring(&name).any(|it| it.linked.target_cluster_id == target.id)
            });
            if !is_linked_here && topic.error.is_none() {
                unclaimed.push(name);
            }
            continue;
        };
        let owner = &claim.owner;
        let is_same_source = owner.source_cluster_id == source.id;
        let is_foreign = journal.with(|recorded| recorded.use_of(&name, owner)) == TopicUse::Unknown;
        // This family's offset maps lack the records of a link that has had the topic since.
        let is_overtaken = is_foreign && linked_ms.is_some_and(|at_ms| claim.is_owned_after(at_ms));
        if claim.state != ClaimState::Released {
            // The journal decides between this service's own families.
            if !is_same_source || is_foreign {
                let (message, fix) = owned_by(&name, owner, &source.id);
                problems.push(problem(&name, message, fix));
            }
        } else if (!is_same_source || is_overtaken)
            && content(&target.client, &name, topic).await? != Content::Unused
        {
            let message = format!("topic {name} on the target has been used by {owner}");
            let fix = format!("remove {name} from the plan, or mirror it to another target");
            problems.push(problem(&name, message, fix));
        }
    }
    if unclaimed.is_empty() {
        return Ok(problems);
    }
    let described = describe_topic_configs(&target.client, &unclaimed).await;
    for (name, configs) in described.map_err(LinkerError::cluster(Side::Target, "describe topic configs"))? {
        // A missing permission is reported elsewhere, and stops the link.
        if configs.is_ok_and(|configs| are_set_by_link(&configs)) {
            let message = format!(
                "topic {name} on the target seems to belong to the link of another service, because it has every \
                 config that a link sets"
            );
            let fix = format!(
                "remove {name} from the plan, or mirror it to another target; if no link uses the topic, run \
                 {} on the target",
                unmark_command(&name)
            );
            problems.push(problem(&name, message, fix));
        }
    }
    Ok(problems)
}

/// The problems of those `existing` topics that another link mirrors from the plan's target to its source.
///
/// # Errors
/// The source does not respond.
pub(super) async fn opposed_topics(
    file: &PlanFile,
    journal: &Journal,
    listed: ListedClusters<'_>,
    existing: &[&str],
) -> Result<Vec<Problem>, LinkerError> {
    let ListedClusters { source, on_source, target, .. } = listed;
    let mut problems = Vec::new();
    if !source.client.supports(MIRROR_APPEND, 0) {
        let topics = existing.iter().filter_map(|name| on_source.topics.get_key_value(*name)).collect();
        for (name, owner) in opposing_links(journal, &source.client, &target.id, &topics).await {
            let (message, fix) = opposed_by(&name, &owner);
            problems.push(file.problem_at(&format!("topics[{name}]"), message, fix));
        }
        return Ok(problems);
    }
    let described = describe_topic_configs(&source.client, existing).await;
    for (name, configs) in described.map_err(LinkerError::cluster(Side::Source, "describe topic configs"))? {
        // A missing permission is reported elsewhere, and stops the link.
        let Ok(configs) = configs else { continue };
        let value = |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("");
        let family = value(MIRROR_LINK);
        if !family.is_empty() && value(MIRROR_SOURCE_CLUSTER) == target.id {
            let message = format!(
                "topic {name} is mirrored in the opposite direction by family {family}; its records would circulate"
            );
            let fix = format!(
                "use `towpath rollback` on that family's service, or complete the family first; if its link has \
                 ended, run `kafka-configs.sh --alter --topic {name} --delete-config {MIRROR_LINK}` on the source"
            );
            problems.push(file.problem_at(&format!("topics[{name}]"), message, fix));
        }
    }
    Ok(problems)
}

/// The problems of those `adopted` topics that other links mirror to the source from an unknown origin.
///
/// A mirror topic of the bundled broker names only the cluster before it, so a longer chain may begin at the
/// plan's target. The link that closes such a ring always finds its topic on the target.
///
/// # Errors
/// The source does not respond.
pub(super) async fn possible_rings(
    file: &PlanFile,
    journal: &Journal,
    listed: ListedClusters<'_>,
    adopted: &[String],
) -> Result<Vec<Problem>, LinkerError> {
    let ListedClusters { source, on_source, .. } = listed;
    if adopted.is_empty() {
        return Ok(Vec::new());
    }
    let mut chained = Vec::new();
    if source.client.supports(MIRROR_APPEND, 0) {
        let described = describe_topic_configs(&source.client, adopted).await;
        for (name, configs) in
            described.map_err(LinkerError::cluster(Side::Source, "describe topic configs"))?
        {
            let link = configs.ok().and_then(|mut configs| configs.remove(MIRROR_LINK)?.value);
            if link.is_some_and(|link| !link.is_empty()) {
                chained.push(name);
            }
        }
    } else {
        let topics = adopted.iter().filter_map(|name| on_source.topics.get_key_value(name)).collect();
        chained = chained_topics(journal, &source.client, &topics).await;
    }
    let problem = |name: String| {
        let message = format!(
            "another link mirrors topic {name} to the source, and the target already has the topic; if that \
             migration began on the target, the records would circulate"
        );
        let fix = "complete the earlier migration first; or, if no link reads the empty topic on the target, delete it";
        file.problem_at(&format!("topics[{name}]"), message, fix)
    };
    Ok(chained.into_iter().map(problem).collect())
}

/// The warning if the target denies the service the claims on topics.
pub(super) async fn denied_claims(target: &Cluster) -> Option<String> {
    let groups = [CLAIMS_GROUP, APPLICANTS_GROUP];
    let allowed = group_operations(&target.client, &groups).await.ok()?;
    let is_denied = |allowed: &Result<i32, ClientError>| match allowed {
        Ok(bits) => *bits != OPERATIONS_NOT_REPORTED && bits & Operation::Read.bit() == 0,
        Err(error) => error.code() == Some(kafka_protocol::ResponseError::GroupAuthorizationFailed),
    };
    allowed.values().any(is_denied).then(|| {
        format!(
            "the service may not claim its topics on {}, so another service could link the same topics at the same \
             time; fix: if other services use this target, grant the optional ACLs on the groups {CLAIMS_GROUP} and \
             {APPLICANTS_GROUP} that `towpath plan permissions` prints",
            target.name
        )
    })
}
