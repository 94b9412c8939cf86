//! Two clusters that check ACLs, and a service between them that has only what `towpath plan permissions`
//! prints.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_plans::Side;
use towpath_plans::acls::{Operation, ResourceType};
use towpath_tests::clients::built;
pub use towpath_tests::estate::{FAMILY, GROUP, LIMIT, TOPIC, partition};
use towpath_tests::estate::{commit_offset, serve_in, service_config};
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::process::output_of;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, ClientConfig, To};

/// The service, the user in the broker's `sources:`, the producer, the consumer and a worker.
pub const USERS: [&str; 5] = ["towpath", "forwarder", "shop", "ranker", "worker"];
pub const PASSWORD: &str = "one-for-all";

/// Kafka's codes.
const LITERAL: i8 = 3;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// A cluster on which [`USERS`] log in with PLAIN.
pub struct Cluster {
    /// A super user.
    pub admin: Client,
    /// The address of the SASL listener.
    pub address: String,
}

/// One ACL with a literal pattern, for every host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub side: Side,
    pub principal: String,
    pub allows: bool,
    pub operation: Operation,
    pub kind: ResourceType,
    pub name: String,
}

/// What `kafka-acls.sh` commands would do.
#[derive(Debug, Default)]
pub struct Changes {
    pub added: BTreeSet<Acl>,
    pub removed: BTreeSet<Acl>,
}

pub struct RestrictedService {
    pub source: Cluster,
    pub target: Cluster,
    pub is_kafka: bool,
    pub plan: String,
    pub service: Arc<Service>,
    /// The printed ACLs that are granted.
    pub granted: BTreeSet<Acl>,
    /// The printed ACLs without which a migration of unchanging topics still works.
    pub optional: BTreeSet<Acl>,
}

impl RestrictedService {
    /// Creates the topic and the group, and grants what is not optional. `group_settings` continue the
    /// group's entry in the plan.
    pub async fn start(
        folder: &Path,
        source: Cluster,
        target: Cluster,
        is_kafka: bool,
        group_settings: &str,
    ) -> RestrictedService {
        // A limit by size makes a cutover read partition sizes at the target.
        let topic = NewTopic::new(TOPIC, 1).with_config("retention.bytes", "1000000000000000");
        create_topic(&source.admin, topic).await.unwrap();
        produce(&source.admin, &partition(), 10).await.unwrap();
        commit_offset(&source.admin, GROUP, TOPIC, 5).await;
        let plan = format!(
            "family: {FAMILY}\nsource: legacy\ntarget: modern\ntopics: [{TOPIC}]\nlink: {{ sync_interval: 500ms }}\n\
             groups: [{{ name: {GROUP}, fence: evict, pause_max: 30s, freshness_max: 1s{group_settings} }}]\n"
        );
        let cluster = |at: &Cluster| json!({ "bootstrap": at.address, "security": login(folder, "towpath") });
        let clusters = json!({ "legacy": cluster(&source), "modern": cluster(&target) });
        std::fs::write(folder.join("plan.yaml"), &plan).unwrap();
        let service = serve_in(folder, &service_config(folder, clusters, 200)).await;
        let (granted, optional) = Default::default();
        let mut estate = RestrictedService { source, target, is_kafka, plan, service, granted, optional };
        for grant in printed(folder, is_kafka).await {
            let acls = estate.changes_in(grant["command"].as_str().unwrap()).added;
            let is_optional = grant["stage"] == "optional"
                || matches!(
                    grant["condition"].as_str(),
                    Some("topic_changes" | "unplanned_groups" | "transactions" | "old_source")
                );
            let list = if is_optional { &mut estate.optional } else { &mut estate.granted };
            list.extend(acls);
        }
        estate.add(&estate.granted).await;
        estate.add([&producer_at_source()]).await;
        estate
    }

    pub fn cluster(&self, side: Side) -> &Cluster {
        if side == Side::Source { &self.source } else { &self.target }
    }

    /// Produces one record as the application.
    pub async fn produce_as_shop(&self, folder: &Path, side: Side) -> anyhow::Result<i64> {
        self.produce_as("shop", folder, side).await
    }

    pub async fn produce_as(&self, user: &str, folder: &Path, side: Side) -> anyhow::Result<i64> {
        let config =
            ClientConfig::new(&self.cluster(side).address, serde_json::from_value(login(folder, user))?);
        produce(&Client::connect(config, Env::real()).await?, &partition(), 1).await
    }

    /// Parses every `kafka-acls.sh` command in a text.
    pub fn changes_in(&self, text: &str) -> Changes {
        let mut changes = Changes::default();
        for command in text.split("kafka-acls.sh ").skip(1) {
            let command = command.split([';', '\n']).next().unwrap();
            let words: Vec<&str> = command.split(' ').map(|word| word.trim_matches('\'')).collect();
            let values = |flag: &str| -> Vec<&str> {
                words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1]).collect()
            };
            let is_there =
                |side: &Side| values("--bootstrap-server") == [self.cluster(*side).address.as_str()];
            let side = [Side::Source, Side::Target].into_iter().find(is_there).unwrap();
            let allows = words.contains(&"--allow-principal");
            let mut resources = Vec::from_iter(
                words.contains(&"--cluster").then_some((ResourceType::Cluster, "kafka-cluster")),
            );
            for kind in [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId] {
                resources.extend(values(&format!("--{kind}")).into_iter().map(|name| (kind, name)));
            }
            let acls = if words.contains(&"--add") { &mut changes.added } else { &mut changes.removed };
            for principal in values(if allows { "--allow-principal" } else { "--deny-principal" }) {
                for operation in
                    values("--operation").into_iter().map(|name| Operation::from_name(name).unwrap())
                {
                    acls.extend(resources.iter().map(|&(kind, name)| Acl {
                        side,
                        principal: principal.into(),
                        allows,
                        operation,
                        kind,
                        name: name.into(),
                    }));
                }
            }
        }
        changes
    }

    pub async fn add(&self, acls: impl IntoIterator<Item = &Acl>) {
        for acl in acls {
            let creation = AclCreation::default()
                .with_resource_type(acl.kind as i8)
                .with_resource_name(text(&acl.name))
                .with_resource_pattern_type(LITERAL)
                .with_principal(text(&acl.principal))
                .with_host(text("*"))
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission_type());
            let request = CreateAclsRequest::default().with_creations(vec![creation]);
            let response = self.cluster(acl.side).admin.send(To::Any, request).await.unwrap();
            if response.results[0].error_code != ResponseError::SecurityDisabled.code() {
                self.wait_until_listed(acl, true).await;
            }
        }
    }

    pub async fn remove(&self, acls: impl IntoIterator<Item = &Acl>) {
        for acl in acls {
            let filter = DeleteAclsFilter::default()
                .with_resource_type_filter(acl.kind as i8)
                .with_resource_name_filter(Some(text(&acl.name)))
                .with_pattern_type_filter(LITERAL)
                .with_principal_filter(Some(text(&acl.principal)))
                .with_host_filter(None)
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission_type());
            let request = DeleteAclsRequest::default().with_filters(vec![filter]);
            self.cluster(acl.side).admin.send(To::Any, request).await.unwrap();
            self.wait_until_listed(acl, false).await;
        }
    }

    /// Kafka's controller responds before the broker's authorizer has the change.
    async fn wait_until_listed(&self, acl: &Acl, is_listed: bool) {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(acl.kind as i8)
            .with_resource_name_filter(Some(text(&acl.name)))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(Some(text(&acl.principal)))
            .with_host_filter(None)
            .with_operation(acl.operation as i8)
            .with_permission_type(acl.permission_type());
        let changed = wait::until("the change of an ACL", LIMIT, async || {
            let response = self.cluster(acl.side).admin.send(To::Any, request.clone()).await?;
            Ok((response.resources.is_empty() != is_listed).then_some(()))
        });
        changed.await.unwrap_or_else(|error| panic!("{acl:?}: {error}"));
    }
}

impl Acl {
    fn permission_type(&self) -> i8 {
        if self.allows { ALLOW } else { DENY }
    }
}

/// The ACL that the producer had before the migration.
pub fn producer_at_source() -> Acl {
    let (principal, name) = ("User:shop".into(), TOPIC.into());
    Acl {
        side: Side::Source,
        principal,
        allows: true,
        operation: Operation::Write,
        kind: ResourceType::Topic,
        name,
    }
}

/// What `plan permissions --deny` creates.
pub fn denials() -> BTreeSet<Acl> {
    let producer = Acl { allows: false, ..producer_at_source() };
    let (principal, name) = ("User:ranker".into(), GROUP.into());
    let consumer =
        Acl { principal, operation: Operation::Read, kind: ResourceType::Group, name, ..producer.clone() };
    [consumer, producer].into()
}

/// Starts a bundled broker that checks ACLs. `changes` replace settings of its file.
pub async fn bundled(folder: &Path, name: &str, changes: Value) -> (Broker, Cluster) {
    let users: serde_json::Map<_, _> =
        USERS.iter().map(|user| (user.to_string(), password(folder))).collect();
    let mut config = json!({
        "data": folder.join(name), "listeners": listeners(None), "users": users,
        "authorizer": "acls", "super_users": ["User:ANONYMOUS"], "link_principals": ["User:towpath"],
    });
    config.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let mut config: BrokerConfig = serde_json::from_value(config).unwrap();
    config.groups.initial_rebalance_delay_ms = 0;
    let broker = Broker::start(config, Env::real()).await.unwrap();
    let address = |listener| broker.address_of(listener).unwrap().to_string();
    let cluster = Cluster { admin: connect(&address("ADMIN")).await.unwrap(), address: address("USERS") };
    (broker, cluster)
}

/// `advertised`: the address at which users reach the broker.
pub fn listeners(advertised: Option<&str>) -> Value {
    json!([
        { "name": "ADMIN", "address": "127.0.0.1:0", "protocol": "PLAINTEXT" },
        {
            "name": "USERS", "address": "127.0.0.1:0", "advertised": advertised,
            "protocol": "SASL_PLAINTEXT", "mechanisms": ["PLAIN"],
        },
    ])
}

/// The settings of a bundled broker that forwards to `source`.
pub fn forwarding_to(folder: &Path, source: &Cluster) -> Value {
    json!({ "sources": { "legacy": { "bootstrap": source.address, "security": login(folder, "forwarder") } } })
}

pub fn login(folder: &Path, user: &str) -> Value {
    json!({
        "protocol": "SASL_PLAINTEXT",
        "sasl": { "mechanism": "PLAIN", "username": user, "password": password(folder) },
    })
}

fn password(folder: &Path) -> Value {
    let file = folder.join("password");
    if !file.exists() {
        std::fs::write(&file, PASSWORD).unwrap();
    }
    format!("file:{}", file.display()).into()
}

async fn printed(folder: &Path, is_kafka: bool) -> Vec<Value> {
    let mut command = Command::new(built("towpath").unwrap());
    command.current_dir(folder).args([
        "plan",
        "permissions",
        "plan.yaml",
        "--config",
        "service.yaml",
        "--json",
    ]);
    command.args(["--consumer", "User:ranker", "--producer", "User:shop"]);
    command.arg(if is_kafka { "--kafka-target" } else { "--forwarder=User:forwarder" });
    let output = output_of("plan permissions", command, LIMIT).await.unwrap();
    let document: Value = serde_json::from_str(&output).unwrap();
    document["grants"].as_array().unwrap_or_else(|| panic!("{output}")).clone()
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
