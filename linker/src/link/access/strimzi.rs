//! A plan's mirror topics and their users as `KafkaTopic` and `KafkaUser` resources. Strimzi's operators
//! remove the configs, ACLs, quotas and passwords that no resource lists.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::list_acls;
use towpath_linker_base::error::LinkerError;
use towpath_plans::acls::{self, Acl, Operation, ResourceType};
use towpath_plans::{Plan, Side};
use towpath_wire::client::Client;
use towpath_wire::client::admin::{
    ConfigSource, QuotaEntity, describe_client_quotas, describe_topic_configs, list_scram_users,
};
use towpath_wire::scram::Hash;

use super::sync::groups_and_sinks;

/// Strimzi serves this version since 0.49, and no other since 1.0.
const API_VERSION: &str = "kafka.strimzi.io/v1";
/// Kafka's quota keys, each with its field in a `KafkaUser`.
const QUOTA_FIELDS: [(&str, &str); 4] = [
    ("producer_byte_rate", "producerByteRate"),
    ("consumer_byte_rate", "consumerByteRate"),
    ("request_percentage", "requestPercentage"),
    ("controller_mutation_rate", "controllerMutationRate"),
];

/// The users that the target's ACLs allow to use a plan's topics or groups.
#[derive(Debug, Default)]
pub struct KafkaUsers {
    pub resources: Vec<Value>,
    /// The users whose names no resource can have.
    pub unnameable: Vec<String>,
}

/// One resource for each of the plan's topics that the target has.
///
/// # Errors
/// The target does not describe a topic.
pub async fn kafka_topics(plan: &Plan, target: &Client) -> Result<Vec<Value>, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, "describe mirror topics");
    let mut topics = target.metadata_all().await.map_err(failed())?.topics;
    topics.retain(|name, topic| plan.mirrors(name) && !topic.internal);
    let names: Vec<String> = topics.keys().cloned().collect();
    let mut resources = Vec::new();
    for (name, configs) in describe_topic_configs(target, &names).await.map_err(failed())? {
        let Some(topic) = topics.get(&name) else { continue };
        let mut overrides = serde_json::Map::new();
        for (key, config) in configs.map_err(failed())? {
            if let (ConfigSource::Resource, Some(value)) = (config.source, config.value) {
                overrides.insert(key, Value::String(value));
            }
        }
        let resource =
            if is_resource_name(&name) { name.clone() } else { format!("topic-{}", topic.topic_id) };
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min();
        resources.push(json!({
            "apiVersion": API_VERSION,
            "kind": "KafkaTopic",
            "metadata": { "name": resource, "labels": { "strimzi.io/cluster": plan.target } },
            "spec": { "topicName": name, "partitions": topic.partitions.len(), "replicas": replicas, "config": overrides },
        }));
    }
    Ok(resources)
}

/// Each resource has all ACLs of its user, also those of other families, because the operator would remove
/// the rest.
///
/// # Errors
/// The target does not list its topics, ACLs, users or quotas.
pub async fn kafka_users(plan: &Plan, target: &Cluster) -> Result<KafkaUsers, LinkerError> {
    let mut users = KafkaUsers::default();
    let Some(acls) = list_acls(target, Side::Target).await? else { return Ok(users) };
    let failed = || LinkerError::cluster(Side::Target, "describe users");
    let topics = target.client.metadata_all().await.map_err(failed())?.topics.into_keys();
    let topics = topics.filter(|topic| plan.mirrors(topic)).map(|topic| (ResourceType::Topic, topic));
    let groups = groups_and_sinks(plan).into_iter().map(|group| (ResourceType::Group, group.name));
    let resources: Vec<_> = topics.chain(groups).collect();
    let passwords = list_scram_users(&target.client).await.map_err(failed())?;
    let quotas = describe_client_quotas(&target.client).await.map_err(failed())?;
    for user in acls::users(&acls, &resources, &[]) {
        let name = user.strip_prefix("CN=").unwrap_or(&user);
        if !is_resource_name(name) {
            users.unnameable.push(user);
            continue;
        }
        let principal = format!("User:{user}");
        let rules: Vec<Value> =
            acls.iter().filter(|acl| acl.principal == principal).filter_map(acl_rule).collect();
        let mut spec = json!({ "authorization": { "type": "simple", "acls": rules } });
        if name != user {
            spec["authentication"] = json!({ "type": "tls-external" });
        } else if passwords.get(&user).is_some_and(|mechanisms| mechanisms.contains(&Hash::Sha512)) {
            // Without a Secret, the operator would generate another password.
            let secret = json!({ "secretKeyRef": { "name": format!("{name}-password"), "key": "password" } });
            spec["authentication"] = json!({ "type": "scram-sha-512", "password": { "valueFrom": secret } });
        }
        let entity = QuotaEntity(BTreeMap::from([("user".to_owned(), Some(user.clone()))]));
        for (key, field) in QUOTA_FIELDS {
            if let Some(&limit) = quotas.get(&entity).and_then(|limits| limits.get(key)) {
                let is_integer = key != "controller_mutation_rate";
                spec["quotas"][field] = if is_integer { json!(limit.ceil() as i64) } else { json!(limit) };
            }
        }
        users.resources.push(json!({
            "apiVersion": API_VERSION,
            "kind": "KafkaUser",
            "metadata": { "name": name, "labels": { "strimzi.io/cluster": plan.target } },
            "spec": spec,
        }));
    }
    Ok(users)
}

/// `None` for an ACL that Strimzi cannot express.
fn acl_rule(acl: &Acl) -> Option<Value> {
    let named = |kind: &str| json!({ "type": kind, "name": acl.name, "patternType": if acl.is_prefix { "prefix" } else { "literal" } });
    let resource = match acl.kind {
        ResourceType::Topic => named("topic"),
        ResourceType::Group => named("group"),
        ResourceType::TransactionalId => named("transactionalId"),
        ResourceType::Cluster => json!({ "type": "cluster" }),
        ResourceType::DelegationToken | ResourceType::User => return None,
    };
    if acl.operation == Operation::TwoPhaseCommit {
        return None;
    }
    let permission = if acl.allows { "allow" } else { "deny" };
    Some(
        json!({ "resource": resource, "operations": [acl.operation.to_string()], "host": acl.host, "type": permission }),
    )
}

/// Kubernetes requires a DNS subdomain name (RFC 1123).
fn is_resource_name(name: &str) -> bool {
    name.split('.').all(|label| {
        let is_plain = label.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        is_plain && !label.is_empty() && !label.starts_with('-') && !label.ends_with('-')
    })
}
