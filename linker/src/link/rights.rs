//! Which permissions a link has at the source. The cluster reports them (KIP-430); no operation is tried out.
//!
//! `towpath link`, `status` and moves of groups report a missing permission with the command that grants it. Granting
//! it needs no restart: mirroring continues with the next fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeClusterRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_acl::Operation;
use towpath_plans::Plan;
use towpath_plans::gates::{Permission, Resource, Right, Stage, kafka_target_rights, rights, target_rights};
use towpath_wire::client::admin::group_operations;
use towpath_wire::client::{Client, ClientConfig, ClientError, To};

use crate::cluster::TargetFeatures;
use crate::error::{LinkerError, Side};
use crate::mirror::Mirror;

/// Groups in one request: its answer lists their members.
const GROUPS_MAX: usize = 100;
/// The cluster did not report its operations, as older brokers do.
const NOT_REPORTED: i32 = i32::MIN;
/// How many topic checks pass between two checks of permissions while nothing is refused: each makes the source's
/// authorizer judge every topic and operation.
const CHECKS_PER_LOOK: u32 = 6;
/// Minimum time between two checks, whatever the source refuses.
const LOOKS_APART_MIN: Duration = Duration::from_secs(1);

/// The operations that the cluster allows us, one bit each; [`NOT_REPORTED`] when it does not report them.
type Allowed = i32;

/// A right of a plan, and whether the source grants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    /// The right; when it is not granted, with the operations that are missing and no others.
    pub right: Right,
    /// Whether every operation is granted.
    pub granted: bool,
}

impl Judged {
    /// As gates and messages show it.
    pub fn permission(&self, source: &ClientConfig) -> Permission {
        self.right.observed(self.granted, &source.bootstrap.join(","), &principal(source))
    }

    /// Whether topics are not mirrored because it is missing.
    pub fn stops_mirror(&self) -> bool {
        let of_topics = matches!(self.right.resource, Resource::Topic(_) | Resource::TopicPrefix(_));
        !self.granted && self.right.stage == Stage::Link && of_topics
    }

    /// What is missing and why it is needed, then the command that grants it.
    pub fn sentence(&self, source: &ClientConfig) -> String {
        let Permission { what, grant, .. } = self.permission(source);
        let who = principal(source);
        format!("{who} lacks {what} ({}); fix: {grant}", self.right.purpose)
    }
}

/// Checks every right that a plan needs at its source. `mirrored` are the topics that its patterns match.
///
/// # Errors
/// The source does not answer.
pub async fn judge(
    source: &Client,
    plan: &Plan,
    mirrored: impl IntoIterator<Item = String>,
) -> Result<Vec<Judged>, ClientError> {
    judge_all(source, rights(plan), plan, mirrored).await
}

/// As [`judge`], at the target.
///
/// # Errors
/// The target does not answer.
pub async fn judge_target(
    target: &Client,
    features: TargetFeatures,
    plan: &Plan,
    mirrored: impl IntoIterator<Item = String>,
) -> Result<Vec<Judged>, ClientError> {
    let mut needed = target_rights(plan);
    if !features.keeps_offsets {
        needed.extend(kafka_target_rights(plan));
    }
    let judged = judge_all(target, needed, plan, mirrored).await?;
    // Whoever may create all topics may create this one, which its own operations do not show.
    let is_enough = |judged: &Judged| judged.granted || judged.right.operations == ["Create"];
    Ok(judged.into_iter().map(|judged| Judged { granted: is_enough(&judged), ..judged }).collect())
}

async fn judge_all(
    cluster: &Client,
    all: Vec<Right>,
    plan: &Plan,
    mirrored: impl IntoIterator<Item = String>,
) -> Result<Vec<Judged>, ClientError> {
    let mut topics: BTreeSet<String> = mirrored.into_iter().collect();
    let mut groups = Vec::new();
    for right in &all {
        match &right.resource {
            Resource::Topic(name) => drop(topics.insert(name.clone())),
            Resource::Group(name) => groups.push(name.clone()),
            _ => {}
        }
    }
    groups.dedup();
    let (topics, groups, cluster) = tokio::try_join!(
        allowed_on_topics(cluster, &topics),
        allowed_on_groups(cluster, &groups),
        allowed_on_cluster(cluster)
    )?;
    let judged = all.into_iter().map(|right| {
        let missing: BTreeSet<String> = match &right.resource {
            Resource::Topic(name) => topics.get(name).map(|allowed| missing(&right, *allowed)),
            Resource::TopicPrefix(_) => {
                let mut of_pattern = BTreeSet::new();
                for (name, allowed) in &topics {
                    if plan.topics.iter().any(|selector| selector.matches(name)) {
                        of_pattern.extend(missing(&right, *allowed));
                    }
                }
                Some(of_pattern)
            }
            // Without Describe on the group or the cluster, optional rights there are not reported as missing.
            Resource::Group(name) if right.stage == Stage::Optional && groups.get(name) == Some(&0) => None,
            Resource::Group(name) => groups.get(name).map(|allowed| missing(&right, *allowed)),
            Resource::Cluster if right.stage == Stage::Optional && cluster == 0 => None,
            Resource::Cluster => Some(missing(&right, cluster)),
            // Kafka has no request that reports these.
            Resource::TransactionalId(_) => None,
        }
        .unwrap_or_default();
        match missing.is_empty() {
            true => Judged { right, granted: true },
            false => {
                Judged { right: Right { operations: missing.into_iter().collect(), ..right }, granted: false }
            }
        }
    });
    Ok(judged.collect())
}

async fn allowed_on_topics(
    source: &Client,
    names: &BTreeSet<String>,
) -> Result<BTreeMap<String, Allowed>, ClientError> {
    let topics = names.iter().map(|name| {
        let name = TopicName(StrBytes::from_string(name.clone()));
        MetadataRequestTopic::default().with_name(Some(name))
    });
    let request = MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    let answer = source.send(To::Any, request).await?;
    let allowed = answer.topics.iter().filter_map(|topic| {
        let name = topic.name.as_ref()?.to_string();
        match topic.error_code {
            0 => Some((name, topic.topic_authorized_operations)),
            // TOPIC_AUTHORIZATION_FAILED: not even Describe.
            29 => Some((name, 0)),
            _ => None,
        }
    });
    Ok(allowed.collect())
}

async fn allowed_on_groups(
    source: &Client,
    groups: &[String],
) -> Result<BTreeMap<String, Allowed>, ClientError> {
    let mut allowed = BTreeMap::new();
    for groups in groups.chunks(GROUPS_MAX) {
        for (name, operations) in group_operations(source, groups).await? {
            let operations = match operations {
                Ok(operations) => operations,
                // Not even Describe: looking up its coordinator fails too.
                Err(error) if error.code() == Some(ResponseError::GroupAuthorizationFailed) => 0,
                Err(ClientError::Kafka { api: "DescribeGroups", .. }) => NOT_REPORTED,
                Err(error) => return Err(error),
            };
            allowed.insert(name, operations);
        }
    }
    Ok(allowed)
}

async fn allowed_on_cluster(source: &Client) -> Result<Allowed, ClientError> {
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    match source.send(To::Any, request).await {
        Ok(answer) => Ok(answer.cluster_authorized_operations),
        // Before Kafka 2.8.
        Err(ClientError::Unsupported { .. }) => Ok(NOT_REPORTED),
        Err(error) => Err(error),
    }
}

/// The operations of a right that are not among `allowed`.
fn missing(right: &Right, allowed: Allowed) -> BTreeSet<String> {
    let bit = |name: &str| Operation::from_name(name).map(Operation::bit);
    let granted = |name: &String| allowed == NOT_REPORTED || bit(name).is_none_or(|bit| allowed & bit != 0);
    right.operations.iter().filter(|name| !granted(name)).cloned().collect()
}

/// Our principal at the source, as its ACLs write it (`KafkaPrincipal`). A listener may map the subject of a
/// certificate to another name.
pub fn principal(source: &ClientConfig) -> String {
    match (&source.security.sasl, source.security.tls.as_ref().and_then(|tls| tls.cert.as_ref())) {
        (Some(sasl), _) => format!("User:{}", sasl.principal_name()),
        (None, Some(cert)) => format!("User:SUBJECT OF {}", cert.display()),
        (None, None) => "User:ANONYMOUS".to_owned(),
    }
}

/// The error when the source refuses `operation`, with the command that grants it.
pub fn lacking(source: &ClientConfig, resource: Resource, operation: &str, purpose: &str) -> LinkerError {
    lacking_at(Side::Source, source, resource, operation, purpose)
}

/// As [`lacking`], for either side.
pub fn lacking_at(
    side: Side,
    cluster: &ClientConfig,
    resource: Resource,
    operation: &str,
    purpose: &str,
) -> LinkerError {
    let right = Right {
        stage: Stage::Link,
        side,
        resource,
        operations: vec![operation.to_owned()],
        purpose: purpose.to_owned(),
    };
    let Permission { what, grant, .. } = Judged { right, granted: false }.permission(cluster);
    LinkerError::Answer {
        side,
        problem: format!("{} lacks {what} ({purpose})", principal(cluster)),
        fix: grant,
    }
}

/// The rights that one link lacks at the source, as of the last check.
pub struct Rights {
    plan: Arc<Plan>,
    mirror: Arc<Mirror>,
    missing: Mutex<Vec<Judged>>,
}

impl Rights {
    /// Nothing is known to be missing yet.
    pub fn new(plan: Arc<Plan>, mirror: Arc<Mirror>) -> Rights {
        Rights { plan, mirror, missing: Mutex::default() }
    }

    /// The rights that were missing at the last check, each with its missing operations.
    pub fn missing(&self) -> Vec<Judged> {
        self.missing.lock().clone()
    }

    /// Checks periodically until `stop`, and soon after the source refuses a request.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let env = &self.mirror.env;
        loop {
            let looked = tokio::select! {
                () = stop.cancelled() => return,
                looked = self.look() => looked,
            };
            if let Err(error) = looked {
                tracing::info!(link = %self.mirror.link, error = error.one_line(), "cannot check permissions at the source; trying again");
            }
            // Optional rights may stay missing for good.
            let complete = self.missing.lock().iter().all(|judged| !judged.right.is_needed());
            // While a required one is missing, an operator is about to grant it and wants to see that it helped.
            let check = Duration::from_millis(self.mirror.limits.topic_check_ms);
            let wait = if complete { check * CHECKS_PER_LOOK } else { check };
            tokio::select! {
                () = stop.cancelled() => return,
                () = env.sleep(wait) => {}
                () = self.mirror.refused(), if complete => {}
            }
            // The source keeps refusing requests until the right is granted: limit how often that triggers a check.
            tokio::select! {
                () = stop.cancelled() => return,
                () = env.sleep(LOOKS_APART_MIN) => {}
            }
        }
    }

    /// Checks once, and logs what changed.
    ///
    /// # Errors
    /// The source does not answer; the result of the last check stays.
    pub async fn look(&self) -> Result<(), LinkerError> {
        let mirrored: BTreeSet<String> =
            self.mirror.partitions().into_iter().map(|placed| placed.replicator.id.topic.clone()).collect();
        let judged = judge(&self.mirror.source, &self.plan, mirrored)
            .await
            .map_err(LinkerError::cluster(Side::Source, "ask for permissions"))?;
        let now: Vec<Judged> = judged.into_iter().filter(|judged| !judged.granted).collect();
        let before = std::mem::replace(&mut *self.missing.lock(), now.clone());
        let (link, source) = (&self.mirror.link, self.mirror.source.config());
        let needed = |judged: &&Judged| judged.right.is_needed();
        for judged in now.iter().filter(needed).filter(|judged| !before.contains(judged)) {
            tracing::warn!(%link, "{}", judged.sentence(source));
        }
        for judged in before.iter().filter(|judged| !now.contains(judged)) {
            let what = judged.permission(source).what;
            tracing::info!(%link, what, "a missing permission was granted, or other operations of it are missing");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::{GroupPlan, TopicSelector};
    use towpath_wire::client::{Mechanism, Protocol, Sasl, Secret, Security};

    use super::*;

    fn right() -> Right {
        let mut plan = Plan::new("views", "legacy", "towpath");
        plan.topics = vec![TopicSelector::Name("views".into())];
        plan.groups = vec![GroupPlan::named("ranker")];
        rights(&plan).into_iter().find(|right| right.resource == Resource::Topic("views".into())).unwrap()
    }

    #[test]
    fn only_the_operations_that_are_not_allowed_are_missing() {
        let (read, describe, configs) = (1 << 3, 1 << 8, 1 << 10);
        let named = |allowed| missing(&right(), allowed).into_iter().collect::<Vec<_>>().join(" ");
        assert_eq!(named(read | describe | configs), "");
        assert_eq!(named(read | describe), "DescribeConfigs");
        assert_eq!(named(describe | configs), "Read");
        assert_eq!(named(0), "Describe DescribeConfigs Read");
        assert_eq!(named(NOT_REPORTED), "", "a cluster that does not report operations does not forbid them");
    }

    #[test]
    fn a_missing_right_is_reported_with_the_principal_and_the_command_that_grants_it() {
        let sasl = Sasl {
            mechanism: Mechanism::Plain,
            username: "towpath".into(),
            password: Secret::Env("UNUSED".into()),
        };
        let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
        let source = ClientConfig { security, ..ClientConfig::plaintext("legacy:9092") };
        let judged = Judged { right: Right { operations: vec!["Read".into()], ..right() }, granted: false };
        assert_eq!(
            judged.sentence(&source),
            "User:towpath lacks Read on topic views at the source (mirror and compare); fix: kafka-acls.sh \
             --bootstrap-server legacy:9092 --add --allow-principal 'User:towpath' --operation Read --topic 'views'"
        );
        assert!(judged.stops_mirror());
    }
}
