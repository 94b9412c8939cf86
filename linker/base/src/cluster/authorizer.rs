//! Whether a cluster's ACLs are its only source of permissions. Only then do they prove that an application
//! has no access.

use towpath_wire::client::admin::{ConfigResource, describe_configs, describe_topic_configs};
use towpath_wire::client::{Client, ManagedService};
use towpath_wire::private::MIRROR_APPEND;

pub const CONFLUENT_PRINCIPAL_FIX: &str = "set `principal: User:sa-ID` for this cluster, in the service's configuration and in the broker's `sources:`; \
    `confluent api-key describe KEY` shows the owner's resource ID";

pub const UNIDENTIFIED: &str =
    "the cluster does not show its authorizer, so Towpath cannot verify that ACLs are its only grants";
pub const UNIDENTIFIED_FIX: &str = "grant the service DescribeConfigs on the cluster";

const ACL_AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

pub enum Authorizer {
    /// An authorizer of Apache Kafka or of the bundled broker, or none.
    Standard,
    /// The cluster does not show its brokers' configs.
    Unidentified,
    Other(OtherGrants),
}

/// Permissions that DescribeAcls does not list.
pub struct OtherGrants {
    pub cause: String,
    /// How to revoke them.
    pub fix: &'static str,
    /// Whether a deny ACL overrides them.
    pub obeys_deny_acls: bool,
}

impl Authorizer {
    /// Also recognizes Confluent Server by the configs of a linked topic, which the service may always
    /// describe.
    pub async fn of_source(client: &Client, linked: &[String]) -> Authorizer {
        let authorizer = Authorizer::of(client).await;
        if !matches!(authorizer, Authorizer::Unidentified) {
            return authorizer;
        }
        let described = Box::pin(describe_topic_configs(client, linked)).await.unwrap_or_default();
        if !described
            .values()
            .flatten()
            .any(|configs| configs.keys().any(|name| name.starts_with("confluent.")))
        {
            return authorizer;
        }
        Authorizer::Other(OtherGrants {
            cause: "the cluster is Confluent Server, where a role binding may grant access without an ACL"
                .into(),
            fix: "grant the service DescribeConfigs on the cluster if it has no role bindings; otherwise delete those of the applications",
            obeys_deny_acls: true,
        })
    }

    pub async fn of(client: &Client) -> Authorizer {
        match client.managed_service() {
            // A cluster can have an IAM listener beside the one that Towpath uses.
            Some(ManagedService::Msk | ManagedService::MskServerless) => iam(),
            Some(ManagedService::ConfluentCloud) => role_bindings(),
            Some(ManagedService::EventHubs) => Authorizer::Other(OtherGrants {
                cause: "Azure Event Hubs has no Kafka ACLs".into(),
                fix: "revoke the applications' shared access policies and Azure role assignments",
                obeys_deny_acls: false,
            }),
            None if client.supports(MIRROR_APPEND, 0) => Authorizer::Standard,
            None => {
                let brokers: Vec<_> =
                    client.brokers().iter().map(|broker| ConfigResource::Broker(broker.id)).collect();
                let described = Box::pin(describe_configs(client, &brokers)).await.unwrap_or_default();
                let value = |name: &str| {
                    described.values().flatten().find_map(|configs| configs.get(name)?.value.clone())
                };
                Authorizer::of_configs(value)
            }
        }
    }

    fn of_configs(value: impl Fn(&str) -> Option<String>) -> Authorizer {
        if value("listeners").is_some_and(|listeners| listeners.contains("CLIENT_IAM")) {
            return iam();
        }
        let has_only_acls = || {
            let providers = value("confluent.authorizer.access.rule.providers");
            providers
                .is_some_and(|all| all.split(',').all(|one| ["ZK_ACL", "KRAFT_ACL"].contains(&one.trim())))
        };
        match value("authorizer.class.name").as_deref() {
            None => Authorizer::Unidentified,
            Some(class) if class.is_empty() || ACL_AUTHORIZERS.contains(&class) => Authorizer::Standard,
            Some(class) if class.starts_with("io.confluent.") && has_only_acls() => Authorizer::Standard,
            Some(class) if class.starts_with("io.confluent.") => role_bindings(),
            Some(class) => Authorizer::Other(OtherGrants {
                cause: format!("the authorizer {class} may grant access without an ACL"),
                fix: "revoke the applications' access in that authorizer's policies",
                obeys_deny_acls: false,
            }),
        }
    }
}

fn iam() -> Authorizer {
    Authorizer::Other(OtherGrants {
        cause: "Amazon MSK ignores ACLs for IAM identities".into(),
        fix: "deny kafka-cluster:AlterGroup on the groups and kafka-cluster:WriteData on the topics in the applications' IAM policies",
        obeys_deny_acls: false,
    })
}

fn role_bindings() -> Authorizer {
    Authorizer::Other(OtherGrants {
        cause: "a role binding of Confluent grants access without an ACL".into(),
        fix: "delete the applications' role bindings (`confluent iam rbac role-binding list`), or add deny ACLs for their accounts",
        obeys_deny_acls: true,
    })
}
