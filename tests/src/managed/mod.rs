//! Makes an Apache Kafka look like a managed service, as a profile in `tests/profiles/` describes that
//! service.
//!
//! Only Towpath connects through the proxy. Applications and tools use Kafka's plaintext listener as super
//! users, like identities that have access without an ACL.

mod hooks;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use serde::Deserialize;
use tokio_util::sync::DropGuard;
use towpath_wire::client::To;

use crate::kafka::{Kafka, KafkaOptions};
use crate::mirroring::connect;
use crate::ports::Port;

/// The version of Apache Kafka behind the proxy.
pub const VERSION: &str = "3.9.1";
/// The proxy's password at Apache Kafka.
const PASSWORD: &str = "proxy";
/// ACLs for this host stand for the service's own access control. The proxy does not list them.
const UNLISTED_HOST: &str = "127.0.0.1";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Profile {
    /// Towpath's `client.properties`, without the address.
    properties: String,
    mechanism: String,
    /// Text that the client's SASL message must contain.
    credential: String,
    /// The name of Towpath's principal.
    account: String,
    /// The name under which DescribeAcls lists the account, unless the principal filter is `UserV2:*`.
    integer_id: Option<String>,
    #[serde(default)]
    ignores_acls: bool,
    cluster_id: Option<String>,
    #[serde(default)]
    hidden_topics: Vec<String>,
    /// Replaces the values of broker configs. Null hides a config.
    #[serde(default)]
    broker_configs: BTreeMap<String, Option<String>>,
    /// The name of a default config that every topic has in addition to those of Kafka.
    topic_config: Option<String>,
    logins_per_second: Option<usize>,
    /// The lowest and highest version of each API. If absent, the service has all of Kafka's.
    apis: Option<BTreeMap<String, (i16, i16)>>,
}

/// A running proxy.
pub struct Managed {
    /// The `client.properties` that leads through the proxy.
    pub properties: PathBuf,
    /// Gives Towpath made-up AWS credentials, and keeps it from looking for others.
    pub environment: Vec<(String, String)>,
    _running: DropGuard,
    _ports: [Port; 2],
}

impl Managed {
    /// Writes `FILES.properties`, and logs each request that the proxy rejects to `FILES.rejected`.
    pub async fn start(profile: &str, files: &Path) -> Result<(Managed, Kafka)> {
        let path = format!("{}/profiles/{profile}.yaml", env!("CARGO_MANIFEST_DIR"));
        let profile: Profile = serde_saphyr::from_str(&std::fs::read_to_string(&path).context(path)?)?;
        let (front, back) = (Port::reserve()?, Port::reserve()?);
        let kafka = Kafka::start_with(options(&profile, &back)).await?;
        grant(&profile, &kafka).await?;
        let (properties, aws) = (files.with_extension("properties"), files.with_extension("aws"));
        std::fs::write(
            &properties,
            format!("bootstrap.servers={}\n{}", front.address(), profile.properties),
        )?;
        std::fs::write(&aws, "[made-up]\naws_access_key_id=AKID\naws_secret_access_key=made-up\n")?;
        let aws = aws.display().to_string();
        let environment = [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_SHARED_CREDENTIALS_FILE", aws.as_str()),
            ("AWS_CONFIG_FILE", aws.as_str()),
            ("AWS_REGION", "eu-west-1"),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let running = hooks::start(profile, &front, &back, &files.with_extension("rejected")).await?;
        Ok((Managed { properties, environment, _running: running, _ports: [front, back] }, kafka))
    }
}

fn options(profile: &Profile, port: &Port) -> KafkaOptions {
    let account = &profile.account;
    let login = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_{account}=\"{PASSWORD}\";"
    );
    let exempt = if profile.ignores_acls { format!(";User:{account}") } else { String::new() };
    let mut options = KafkaOptions::new(VERSION)
        .property(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PROXY:SASL_PLAINTEXT",
        )
        .property("sasl.enabled.mechanisms", "PLAIN")
        .property("listener.name.proxy.plain.sasl.jaas.config", &login)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property("super.users", &format!("User:ANONYMOUS{exempt}"));
    options.listeners = vec![("PROXY".to_owned(), port.address())];
    options
}

/// Allows the account everything but the hidden topics, so that Kafka itself hides those in every API.
async fn grant(profile: &Profile, kafka: &Kafka) -> Result<()> {
    let (topic, group, cluster, transactional_id) = (2, 3, 4, 5);
    let (all_operations, deny, allow) = (2, 2, 3);
    let acl = |kind: i8, name: &str, permission: i8| {
        AclCreation::default()
            .with_resource_type(kind)
            .with_resource_name(name.to_owned().into())
            .with_principal(format!("User:{}", profile.account).into())
            .with_host(UNLISTED_HOST.into())
            .with_operation(all_operations)
            .with_permission_type(permission)
    };
    let mut acls = vec![acl(cluster, "kafka-cluster", allow)];
    acls.extend([topic, group, transactional_id].map(|kind| acl(kind, "*", allow)));
    acls.extend(profile.hidden_topics.iter().map(|name| acl(topic, name, deny)));
    let request = CreateAclsRequest::default().with_creations(acls);
    let response = connect(&kafka.bootstrap()).await?.send(To::Controller, request).await?;
    ensure!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
    Ok(())
}
