//! The service configuration: clusters, store, cache folder, HTTP address, tokens.
//!
//! Unknown keys are rejected with line and column; secrets are accepted only as `env:NAME` or `file:PATH`
//! references.

mod catalog;
mod discovery;
pub mod known_logins;
mod passwords;
pub mod readiness;
mod rest;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_http::TlsFiles;
use towpath_plans::PlanError;
use towpath_plans::model::{Problem, decode};
use towpath_wire::client::{
    ClientConfig, ClientProperties, ClusterPin, Credentials, Security, ThrottleLog, split_address,
};

use crate::error::LinkerError;
pub use catalog::CatalogConfig;
pub use discovery::DiscoveryConfig;
use known_logins::KnownLogins;
pub use passwords::Passwords;
use readiness::{FailureConfig, ProbeConfig};
pub use rest::RestConfig;
pub use worker::WorkerConfig;

/// The file that `towpath serve --config FILE` reads. The first paragraph of each key's comment, here and in
/// the nested types, is published in `docs/reference/service-config.md`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceConfig {
    /// The clusters that plans can use as `source` and `target`, by name.
    pub clusters: BTreeMap<String, ClusterConfig>,
    /// The object store for the journal, the offset maps and the evidence: `file:///DIR`,
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`. With the bundled broker, this
    /// is normally the broker's store.
    pub store: String,
    /// The local directory of the service. It contains the diff's cache, the generated signing key, recovery
    /// sheets, and decisions that were made while the store was unavailable.
    pub data: PathBuf,
    /// The address of the HTTP API, including `/healthz`, `/readyz` and `/metrics`. An address other than
    /// loopback requires `tokens`.
    #[serde(default = "default_http")]
    pub http: SocketAddr,
    /// Enables HTTPS for the API. Renewed files take effect without a restart.
    #[serde(default)]
    pub http_tls: Option<TlsFiles>,
    /// The name of this service. Its `client.id` is `NAME-link`, and `NAME-link-diff` for the diff.
    #[serde(default = "default_name")]
    pub name: String,
    /// A secret reference to the Ed25519 private key (PKCS#8 PEM) that signs the evidence. If unset, the
    /// service generates a key under `data`.
    #[serde(default)]
    pub signing_key: Option<String>,
    /// The bearer tokens of the API. Without tokens, the API accepts only local requests, and the evidence
    /// records callers as unauthenticated.
    #[serde(default)]
    pub tokens: Vec<TokenConfig>,
    /// Without `tokens`, accepts requests only from root and from the user of this machine who runs the service.
    /// With `false`, every user of the machine can act with the service's logins.
    #[serde(default = "default_owner_only")]
    pub owner_only: bool,
    /// The web console, which is served at `/console` on the address of the HTTP API.
    #[serde(default)]
    pub console: ConsoleConfig,
    /// Resource limits and intervals. Each is exported as `towpath_linker_limit_KEY`.
    #[serde(default)]
    pub limits: Limits,
    /// The repeated scan of the source clusters, from which `towpath status` shows how much of the estate has
    /// moved.
    #[serde(default)]
    pub discovery: DiscoveryConfig,
    /// The Iceberg catalogs, by the name that a table's file uses.
    #[serde(default)]
    pub catalogs: BTreeMap<String, CatalogConfig>,
    /// The probes of feature stores and rankers, by the name that a plan's groups use.
    #[serde(default)]
    pub probes: BTreeMap<String, ProbeConfig>,
    /// The failures that a recovery drill may cause, by name. Every `operator` can run these programs as the
    /// service's user.
    #[serde(default)]
    pub failures: BTreeMap<String, FailureConfig>,
    /// The region in which this service runs, for a plan's `regions` and the scorecard.
    #[serde(default)]
    pub region: Option<String>,
    /// The regions of buckets that do not report one, by `SCHEME://BUCKET`.
    #[serde(default)]
    pub store_regions: BTreeMap<String, String>,
    /// Whether the bundled broker runs in the service's process.
    #[serde(skip)]
    pub has_own_broker: bool,
}

/// How to reach one cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// The cluster's bootstrap servers: `HOST:PORT`, separated by commas. It may be omitted if `properties`
    /// has them.
    #[serde(default)]
    pub bootstrap: String,
    /// The bootstrap servers that this source's applications use: `HOST:PORT`, separated by commas. Set it if
    /// you migrate by switching that name to the target. `doctor` then checks the switch, and `status`
    /// follows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_bootstrap: Option<String>,
    /// A `client.properties` file of a Java or librdkafka client, instead of `security`. Rotated credentials
    /// take effect without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub properties: Option<PathBuf>,
    /// The service's principal in this cluster's ACLs, as `User:NAME`. Set it if the SASL login does not
    /// determine that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// How the service connects and authenticates to the cluster.
    #[serde(default)]
    pub security: Security,
    /// The passwords of SCRAM users that a plan with `security: copy` creates on this cluster. The value is a
    /// map from user names to secret references, or one reference to a YAML or JSON map from user names to
    /// passwords.
    #[serde(default, skip_serializing)]
    pub users: Passwords,
    /// The schema registry that this cluster's clients use. If both clusters of a plan have one, the gate
    /// `schemas` applies.
    #[serde(default)]
    pub schema_registry: Option<RestConfig>,
    /// The Kafka Connect clusters that run on this cluster, by a name of your choice. If there are several, a
    /// connector moves to the Connect cluster with the same name.
    #[serde(default)]
    pub connect: BTreeMap<String, RestConfig>,
    /// The region of the brokers, for a plan's `regions` and the scorecard. Kafka does not report it.
    #[serde(default)]
    pub region: Option<String>,
    /// The `broker.rack` of the brokers in this service's zone (Kafka's `client.rack`). The service then
    /// reads records from a replica in that rack, if the brokers have a `replica.selector.class` that offers
    /// one. Offsets always come from the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_rack: Option<String>,
    /// The settings in `properties` that have no effect.
    #[serde(skip)]
    pub warnings: Vec<towpath_env::Problem>,
    /// What the service has observed of the passwords in `users`.
    #[serde(skip)]
    pub logins: KnownLogins,
    /// Set while a linked family uses this cluster. All of the cluster's clients share it.
    #[serde(skip)]
    pub pin: ClusterPin,
    /// All of the cluster's clients share it, as they share their quotas.
    #[serde(skip)]
    pub throttle_log: ThrottleLog,
    /// Replaces the default, so that a test does not wait that long for a cluster that is down.
    #[serde(skip)]
    pub request_timeout: Option<Duration>,
}

impl ClusterConfig {
    fn client(&self, service: &str) -> ClientConfig {
        ClientConfig {
            rack: self.client_rack.clone().filter(|rack| !rack.is_empty()),
            bootstrap: self.bootstrap.split(',').map(|address| address.trim().to_owned()).collect(),
            client_id: link_client_id(service),
            security: self.security.clone(),
            request_timeout: self.request_timeout.unwrap_or(REQUEST_TIMEOUT),
            pin: self.pin.clone(),
            throttle_log: Some(self.throttle_log.clone()),
            ..ClientConfig::default()
        }
    }

    /// The addresses in `client_bootstrap`.
    pub fn client_addresses(&self) -> Vec<String> {
        let addresses = self.client_bootstrap.iter().flat_map(|list| list.split(','));
        addresses.map(|address| address.trim().to_owned()).collect()
    }

    /// The warning if one of the service's clients does not verify the brokers' host names.
    pub fn hostname_warning(&self) -> Option<towpath_env::Problem> {
        self.security.hostname_warning().or_else(|| {
            self.security.tls.as_ref()?.server_name.as_ref()?;
            Some(towpath_env::Problem::new(
                "with `tls.server_name`, the diff consumer does not verify host names",
                "connect with the host names in the brokers' certificates, and remove `tls.server_name`",
            ))
        })
    }
}

/// The settings of the web console.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleConfig {
    /// Whether the service serves the console, and keeps its history of operations in the store.
    pub enabled: bool,
    /// The time after a login at which its session ends.
    pub session_ms: NonZeroU64,
    /// Set this if a proxy terminates TLS. The session cookie is then `Secure`, as it is with `http_tls`.
    pub behind_tls_proxy: bool,
}

impl Default for ConsoleConfig {
    fn default() -> ConsoleConfig {
        // Evaluated at compile time.
        #[allow(clippy::unwrap_used)]
        const SESSION_MS: NonZeroU64 = NonZeroU64::new(12 * 3_600_000).unwrap();
        ConsoleConfig { enabled: true, session_ms: SESSION_MS, behind_tls_proxy: false }
    }
}

/// One bearer token of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenConfig {
    /// The token's owner, whom the evidence records as the actor.
    pub name: String,
    /// `viewer` reads the status and metrics. `auditor` also reads the evidence. `operator` also runs every
    /// command except `complete` and `attest`. `approver` runs every command. `worker` can only
    /// join as a worker.
    pub role: Role,
    /// A secret reference to the token.
    pub token: String,
}

/// What the holder of a token may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// Reads status.
    Viewer,
    /// Runs every command except `complete` and `attest`.
    Operator,
    /// Runs every command.
    Approver,
    /// Reads status and evidence.
    Auditor,
    /// Joins as a worker, and reads nothing.
    Worker,
}

/// The permission that an API route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// See status and operations.
    Read,
    /// See evidence.
    Audit,
    /// Run commands that can be undone.
    Operate,
    /// Run commands that cannot be undone.
    Approve,
    /// Join as a worker.
    Work,
}

impl Role {
    /// The role's name in the service's configuration and in the evidence.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the role has this permission.
    pub fn may(self, right: Right) -> bool {
        match right {
            Right::Read => self != Role::Worker,
            Right::Audit => matches!(self, Role::Auditor | Role::Operator | Role::Approver),
            Right::Operate => matches!(self, Role::Operator | Role::Approver),
            Right::Approve => self == Role::Approver,
            Right::Work => self == Role::Worker,
        }
    }
}

/// Limits of the service. Each has a metric of the same name under `towpath_linker_limit_`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// The maximum number of bytes per link that have been fetched but not yet acknowledged by the other
    /// cluster. Metric: `in_flight_bytes`.
    pub mirror_in_flight_bytes_max: usize,
    /// The maximum size of one fetch from one broker (the consumer's `fetch.max.bytes`). Only a fetch from a
    /// distant broker exceeds 8 MiB.
    pub fetch_bytes_max: usize,
    /// The maximum size of one fetch per partition (the consumer's `max.partition.fetch.bytes`). Only a fetch
    /// from a distant broker exceeds 2 MiB.
    pub fetch_partition_bytes_max: usize,
    /// How long a broker may delay a fetch response while it has no new records (the consumer's
    /// `fetch.max.wait.ms`).
    pub fetch_wait_ms: u64,
    /// How often the service checks the source for changes to topics, topic IDs and configs.
    pub topic_check_ms: u64,
    /// The maximum number of concurrent authenticated requests, and separately of event streams. Further requests
    /// receive status 503. Metric: `http_refused_total`.
    pub http_requests_max: usize,
    /// The maximum number of API connections, capped at a quarter of the process's open file limit. A further
    /// connection replaces an unauthenticated one, or is closed. Metric: `http_connections`.
    pub http_connections_max: usize,
    /// The time in which a client must send the complete headers of its next request. Otherwise, the
    /// connection is closed.
    pub http_head_ms: u64,
    /// The number of finished operations that `towpath operations --all` and `towpath watch` can still show,
    /// and the length of the console's history. The latest operation and the latest migration of each family
    /// can also be shown.
    pub operations_kept_max: usize,
    /// The number of tables that are written or maintained at the same time. Each worker needs about 64 MiB
    /// of memory.
    pub table_workers: u16,
    /// The bytes per second that the backlogs of all mirrors, diffs and tables together read from one source
    /// broker; 0 means unlimited. Live writes do not count. Without this key, the budget is 100 MB, but a
    /// plan or table that sets higher limits may exceed it.
    pub backlog_bytes_per_s_max: Option<u64>,
}

impl Limits {
    /// Enough for the mirror and the diff of one family with the default plan.
    pub const BACKLOG_BYTES_PER_S_DEFAULT: u64 = 100_000_000;
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            mirror_in_flight_bytes_max: 64 << 20,
            fetch_bytes_max: 48 << 20,
            fetch_partition_bytes_max: 48 << 20,
            fetch_wait_ms: 500,
            topic_check_ms: 5_000,
            http_requests_max: 64,
            http_connections_max: 256,
            http_head_ms: 10_000,
            operations_kept_max: 1_000,
            table_workers: 4,
            backlog_bytes_per_s_max: None,
        }
    }
}

fn default_http() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 8088))
}

fn default_owner_only() -> bool {
    true
}

fn default_name() -> String {
    "towpath".into()
}

impl ServiceConfig {
    /// Reads and checks the file at `path`.
    pub fn read(path: &Path) -> Result<ServiceConfig, LinkerError> {
        ServiceConfig::parse(&read_text(path)?, &path.display().to_string())
    }

    /// Parses and checks `text`; `place` names it in errors.
    pub fn parse(text: &str, place: &str) -> Result<ServiceConfig, LinkerError> {
        let mut config: ServiceConfig = parse_yaml(text, place)?;
        config.discovery.check(&config, place)?;
        readiness::check(&config, place)?;
        catalog::check(&config, place)?;
        if config.tokens.is_empty() && !config.http.ip().is_loopback() {
            return Err(LinkerError::Config {
                place: format!("{place}: http"),
                problem: format!("{} is reachable from other hosts and no token is configured", config.http),
                fix: "bind to 127.0.0.1, or configure `tokens:`".into(),
            });
        }
        resolve_logins(&mut config.clusters, place)?;
        Ok(config)
    }

    /// The configuration of a raw client of the cluster that plans call `name`.
    pub fn client(&self, name: &str) -> Result<ClientConfig, LinkerError> {
        let cluster = self.clusters.get(name).ok_or_else(|| LinkerError::Config {
            place: format!("clusters.{name}"),
            problem: "a plan uses this cluster, but the service configuration does not define it".into(),
            fix: format!(
                "add it under `clusters:`; configured clusters: {}",
                self.clusters.keys().cloned().collect::<Vec<_>>().join(", ")
            ),
        })?;
        Ok(cluster.client(&self.name))
    }
}

/// The `client.id` of the service with this name, and of its workers.
pub fn link_client_id(service: &str) -> String {
    format!("{service}-link")
}

fn read_text(path: &Path) -> Result<String, LinkerError> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| LinkerError::Config {
        place: name.clone(),
        problem: format!("cannot be read: {error}"),
        fix: "pass the path of the service configuration file to --config".into(),
    })?;
    decode(&name, bytes).map_err(|PlanError { problems }| {
        let first = problems.into_iter().next();
        first.map_or_else(
            || LinkerError::Bug(format!("{name} was rejected without a reason")),
            |Problem { file, line, column, message, fix }| LinkerError::Config {
                place: format!("{file}:{line}:{column}"),
                problem: message,
                fix,
            },
        )
    })
}

fn parse_yaml<T: DeserializeOwned>(text: &str, place: &str) -> Result<T, LinkerError> {
    serde_saphyr::from_str(text).map_err(|error| LinkerError::Config {
        place: place.into(),
        // The lines after the first show an excerpt of the file.
        problem: error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ").into(),
        fix: "compare the file with docs/reference/service-config.md".into(),
    })
}

/// Reads the clusters' properties files.
fn resolve_logins(clusters: &mut BTreeMap<String, ClusterConfig>, place: &str) -> Result<(), LinkerError> {
    let mut kerberos_principals = BTreeSet::new();
    for (name, cluster) in clusters {
        let invalid = |problem: String, fix: &str| LinkerError::Config {
            place: format!("{place}: clusters.{name}"),
            problem,
            fix: fix.into(),
        };
        for address in cluster.client_addresses() {
            split_address(&address).map_err(|error| {
                invalid(format!("client_bootstrap: {error}"), error.fix().unwrap_or_default())
            })?;
        }
        (cluster.bootstrap, cluster.security, cluster.warnings) =
            ClientProperties::resolve(cluster.properties.as_deref(), &cluster.bootstrap, &cluster.security)
                .and_then(|(bootstrap, file)| {
                    Ok((
                        bootstrap,
                        file.security.with_principal(cluster.principal.as_deref())?,
                        file.warnings,
                    ))
                })
                .map_err(|error| invalid(error.to_string(), error.fix().unwrap_or_default()))?;
        if let Some(Credentials::Kerberos(login)) =
            cluster.security.sasl.as_ref().map(|sasl| &sasl.credentials)
        {
            kerberos_principals.extend(login.principal.clone());
        }
        // librdkafka uses the one default credential cache for every cluster.
        if kerberos_principals.len() > 1 {
            let problem = "the service can use only one Kerberos principal".to_owned();
            return Err(invalid(problem, "use the same principal for all clusters"));
        }
    }
    Ok(())
}

/// How long one request to a cluster may take, retries included, before the caller learns that it failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads a secret by its reference: `env:NAME` or `file:PATH` (a trailing newline is not part of it).
pub fn resolve_secret(reference: &str) -> Result<String, LinkerError> {
    let refuse = |problem: String| LinkerError::Config {
        place: reference.into(),
        problem,
        fix: "specify secrets as env:NAME or file:PATH".into(),
    };
    if let Some(name) = reference.strip_prefix("env:") {
        return std::env::var(name)
            .map_err(|_| refuse(format!("the environment variable {name} is not set")));
    }
    if let Some(path) = reference.strip_prefix("file:") {
        let bytes = std::fs::read(path).map_err(|error| refuse(format!("cannot be read: {error}")))?;
        // PowerShell's `>` writes UTF-16, or a byte-order mark that is no part of the secret either.
        let text = String::from_utf8(bytes).map_err(|_| refuse("is not UTF-8: save it as UTF-8".into()))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
        return Ok(text.trim_end_matches(['\r', '\n']).to_owned());
    }
    Err(LinkerError::Config {
        place: "secret".into(),
        problem: "the configuration contains the secret itself instead of a reference".into(),
        fix: "specify secrets as env:NAME or file:PATH".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORTEST: &str = "
clusters:
  legacy: { bootstrap: \"127.0.0.1:19092\" }
  towpath: { bootstrap: \"127.0.0.1:9092\" }
store: \"file:///var/lib/towpath/store\"
data: \"/var/lib/towpath/linker\"
";

    #[test]
    fn the_shortest_file_has_defaults_for_the_rest() {
        let config = ServiceConfig::parse(SHORTEST, "service.yaml").unwrap();
        assert_eq!(config.http, default_http());
        assert_eq!(config.client("legacy").unwrap().bootstrap, ["127.0.0.1:19092"]);
    }

    #[test]
    fn a_cluster_takes_its_address_and_login_from_a_properties_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text =
            "bootstrap.servers=k:9093\nsecurity.protocol=SASL_SSL\nsasl.kerberos.principal=link/host@CORP\n";
        std::fs::write(file.path(), text).unwrap();
        let parse = |more: &str| {
            let legacy = format!("properties: {:?}{more}", file.path());
            ServiceConfig::parse(&SHORTEST.replace("bootstrap: \"127.0.0.1:19092\"", &legacy), "service.yaml")
        };
        let client = parse("").unwrap().client("legacy").unwrap();
        assert_eq!(
            (&client.bootstrap[0][..], &crate::cluster::permissions::principal(&client)[..]),
            ("k:9093", "User:link")
        );
        assert_eq!(parse(", bootstrap: \"own:1\"").unwrap().client("legacy").unwrap().bootstrap, ["own:1"]);
        let other = " }\n  b: { bootstrap: \"b:1\", security: { sasl: { mechanism: GSSAPI, kerberos: { principal: b } } }";
        for (more, wanted) in
            [(", security: { protocol: SSL }", "remove one"), (other, "only one Kerberos principal")]
        {
            let error = parse(more).unwrap_err().to_string();
            assert!(error.contains("clusters.legacy") && error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn an_unknown_key_is_refused_with_its_line() {
        let error = ServiceConfig::parse(&format!("{SHORTEST}stroe: x\n"), "service.yaml").unwrap_err();
        let text = error.to_string();
        assert!(text.contains("stroe") && text.contains("line 7"), "{text}");
    }

    #[test]
    fn an_open_address_without_tokens_is_refused() {
        let error = ServiceConfig::parse(&format!("{SHORTEST}http: 0.0.0.0:8088\n"), "s").unwrap_err();
        assert!(error.to_string().contains("no token"), "{error}");
    }

    #[test]
    fn files_are_read_as_windows_saves_them() {
        let folder = tempfile::tempdir().unwrap();
        let saved = |name: &str, bytes: &[u8]| {
            let path = folder.path().join(name);
            std::fs::write(&path, bytes).unwrap();
            path
        };
        let marked = saved("service.yaml", format!("\u{feff}{}", SHORTEST.replace('\n', "\r\n")).as_bytes());
        assert_eq!(ServiceConfig::read(&marked).unwrap().store, "file:///var/lib/towpath/store");
        let wide: Vec<u8> = "\u{feff}clusters:".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let refused = ServiceConfig::read(&saved("wide.yaml", &wide)).unwrap_err().to_string();
        assert!(
            refused.contains("wide.yaml:1:1: the file is saved as UTF-16") && refused.contains("UTF-8"),
            "{refused}"
        );
        let secret = saved("secret", "\u{feff}hunter2\r\n".as_bytes());
        assert_eq!(resolve_secret(&format!("file:{}", secret.display())).unwrap(), "hunter2");
        let refused =
            resolve_secret(&format!("file:{}", saved("wide", &wide).display())).unwrap_err().to_string();
        assert!(refused.contains("save it as UTF-8"), "{refused}");
    }

    #[test]
    fn a_secret_in_plain_text_is_refused_and_not_repeated() {
        let error = resolve_secret("hunter2").unwrap_err();
        assert!(!error.to_string().contains("hunter2"));
    }
}
