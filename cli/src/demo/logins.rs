//! `--secure`: brokers with certificates and ACLs, and a user for each client. `docs/guides/security.md` does
//! the same by hand.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::protocol::StrBytes;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use towpath_broker::BrokerConfig;
use towpath_env::Env;
use towpath_plans::gates::{Condition, Resource, Right, Stage, consumer_rights, readiness_rights, rights};
use towpath_plans::{Plan, Side};
use towpath_wire::client::{Client, ClientError, Mechanism, Protocol, Sasl, Secret, Security, Tls, To};

use super::clusters::{GROUPS, TOPICS};

/// The user who may do everything.
pub const ADMIN: &str = "admin";
/// Whom the linking service logs in as.
pub const SERVICE: &str = "towpath";
/// Whom the producers log in as. The consumers of a group log in by its name.
pub const SHOP: &str = "shop";
/// A user without rights.
pub const STRANGER: &str = "stranger";
/// The group id of the diff's readers, from the service's name.
const DIFF_READERS: &str = "towpath-demo-link-diff";
/// Random bytes of a password.
const PASSWORD_BYTES: usize = 16;

/// Certificates and passwords, in files of the demo's folder.
pub struct Logins {
    folder: PathBuf,
}

impl Logins {
    /// Makes them.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn make(folder: &Path, env: &Env) -> Result<Logins> {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate whose issuer has its own name for self-signed.
        authority.distinguished_name.push(DnType::CommonName, "Towpath demo CA");
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        let key = KeyPair::generate()?;
        let certificate =
            CertificateParams::new(vec!["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;

        let logins = Logins { folder: folder.to_owned() };
        let write = |name: &str, text: String| {
            std::fs::write(logins.path(name), text).with_context(|| name.to_owned())
        };
        write("ca.pem", authority.pem())?;
        write("broker.pem", certificate.pem())?;
        write("broker.key", key.serialize_pem())?;
        for user in users() {
            let mut password = [0; PASSWORD_BYTES];
            env.fill(&mut password);
            write(&format!("{user}.password"), hex::encode(password))?;
        }
        Ok(logins)
    }

    /// The configuration of a broker on a free port that serves only who logs in, and allows each only what
    /// an ACL says.
    ///
    /// # Errors
    /// None: the broker knows these keys.
    pub fn broker(&self) -> Result<BrokerConfig> {
        let tls = json!({ "certificate": self.path("broker.pem"), "key": self.path("broker.key") });
        let passwords = users().map(|user| (user.to_owned(), json!(self.password(user))));
        let file = json!({
            "listeners": [{ "name": "CLIENTS", "address": "127.0.0.1:0", "protocol": "SASL_SSL", "tls": tls }],
            "users": Value::Object(passwords.collect()),
            "authorizer": "acls",
            "super_users": [principal(ADMIN)],
            "link_principals": [principal(SERVICE)],
        });
        Ok(serde_json::from_value(file)?)
    }

    /// How a user connects.
    pub fn security(&self, user: &str) -> Security {
        Security {
            protocol: Protocol::SaslSsl,
            sasl: Some(Sasl::new(Mechanism::ScramSha512, user, self.password(user))),
            tls: Some(Tls { ca: Some(self.path("ca.pem")), ..Tls::default() }),
        }
    }

    /// The same for a client of librdkafka.
    ///
    /// # Errors
    /// The password cannot be read.
    pub fn log_in(&self, client: &mut rdkafka::ClientConfig, user: &str) -> Result<()> {
        client
            .set("security.protocol", Protocol::SaslSsl.to_string())
            .set("ssl.ca.location", self.path("ca.pem").display().to_string())
            .set("sasl.mechanism", Mechanism::ScramSha512.name())
            .set("sasl.username", user)
            .set("sasl.password", self.password(user).reveal()?);
        Ok(())
    }

    fn password(&self, user: &str) -> Secret {
        Secret::File(self.path(&format!("{user}.password")))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }
}

/// Lets the shop write the topics, and the linking service and the consumers do what
/// `towpath plan permissions` names. The consumers' rights at the target are left to the link, which copies
/// them.
///
/// # Errors
/// A broker refuses.
pub async fn grant(plan: &Plan, source: &Client, target: &Client) -> Result<()> {
    let right = |side, resource, operation: &str, purpose: &str| Right {
        stage: Stage::Link,
        condition: Condition::Always,
        side,
        resource,
        operations: vec![operation.into()],
        purpose: purpose.into(),
    };
    let of_shop = TOPICS
        .iter()
        .map(|topic| (SHOP, right(Side::Source, Resource::Topic(topic.name.into()), "Write", "produce")));
    // librdkafka looks for the coordinator of the diff's readers, although they join no group. A refusal does
    // no harm, but is logged.
    let of_readers = [Side::Source, Side::Target].map(|side| {
        right(side, Resource::Group(DIFF_READERS.into()), "Describe", "find a coordinator that is never used")
    });
    let of_service = rights(plan, false)
        .into_iter()
        .filter(|right| right.condition != Condition::DenyDirect)
        .chain(of_readers)
        .chain(readiness_rights())
        .chain([right(Side::Source, Resource::TransactionalId("*".into()), "Describe", "scan for `cost`")]);
    let of_service = of_service.map(|right| (SERVICE, right));
    let of_consumers = plan.groups.iter().flat_map(|group| {
        let rights = consumer_rights(plan, group, Side::Source).into_iter();
        rights.map(move |right| (group.name.as_str(), right))
    });
    let all: Vec<(&str, Right)> = of_shop.chain(of_service).chain(of_consumers).collect();
    for (side, admin) in [(Side::Source, source), (Side::Target, target)] {
        let here = all.iter().filter(|(_, right)| right.side == side);
        let creations = here.flat_map(|(user, right)| acls(user, right)).collect();
        let answer =
            admin.send(To::Controller, CreateAclsRequest::default().with_creations(creations)).await?;
        for result in answer.results {
            let message = result.error_message.as_ref().map(StrBytes::as_str);
            ClientError::check("CreateAcls", || format!("the {side}"), result.error_code, message)?;
        }
    }
    Ok(())
}

/// One for each operation of a right, with Kafka's codes.
fn acls(user: &str, right: &Right) -> Vec<AclCreation> {
    const LITERAL: i8 = 3;
    const PREFIXED: i8 = 4;
    const ALLOW: i8 = 3;
    let (kind, pattern, name) = match &right.resource {
        Resource::Topic(name) => (2, LITERAL, name.as_str()),
        Resource::TopicPrefix(prefix) => (2, PREFIXED, prefix.as_str()),
        Resource::Group(name) => (3, LITERAL, name.as_str()),
        Resource::Cluster => (4, LITERAL, "kafka-cluster"),
        Resource::TransactionalId(id) => (5, LITERAL, id.as_str()),
        Resource::TransactionalIdPrefix(prefix) => (5, PREFIXED, prefix.as_str()),
    };
    let text = |value: &str| StrBytes::from_string(value.to_owned());
    let creation = |operation: &String| {
        AclCreation::default()
            .with_resource_type(kind)
            .with_resource_pattern_type(pattern)
            .with_resource_name(text(name))
            .with_principal(text(&principal(user)))
            .with_host(text("*"))
            .with_operation(code(operation))
            .with_permission_type(ALLOW)
    };
    right.operations.iter().map(creation).collect()
}

/// An operation's `AclOperation`.
fn code(operation: &str) -> i8 {
    match operation {
        "Read" => 3,
        "Write" => 4,
        "Create" => 5,
        "Delete" => 6,
        "Alter" => 7,
        "Describe" => 8,
        "DescribeConfigs" => 10,
        "AlterConfigs" => 11,
        // UNKNOWN: the broker refuses it.
        _ => 0,
    }
}

fn principal(user: &str) -> String {
    format!("User:{user}")
}

/// Everybody who can log in.
fn users() -> impl Iterator<Item = &'static str> {
    [ADMIN, SERVICE, SHOP, STRANGER].into_iter().chain(GROUPS.iter().map(|group| group.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_with_these_logins_lets_nobody_in_without_one() {
        let folder = tempfile::tempdir().unwrap();
        let config = Logins::make(folder.path(), &Env::real()).unwrap().broker().unwrap();
        let listeners = config.served().unwrap();
        assert!(listeners.iter().all(|listener| listener.protocol == Protocol::SaslSsl), "{listeners:?}");
        assert_eq!(config.users.len(), users().count());
        assert!(config.users.values().all(|password| password.reveal().unwrap().len() == 2 * PASSWORD_BYTES));
    }

    #[test]
    fn every_operation_that_a_plan_needs_has_a_code() {
        let plan = crate::demo::linking_service::plan(true).unwrap();
        for right in &rights(&plan, false) {
            assert!(acls(SERVICE, right).iter().all(|acl| acl.operation != 0), "{right:?}");
        }
    }
}
