//! The folder `setup` beside the proposed plans: the configuration of the linking service on this machine
//! and, unless the target exists, that of the bundled broker.
//!
//! Both refer to the user's properties files, so credentials are never copied. On the bundled broker, the
//! service gets a new login.

mod kept;

use std::fs::OpenOptions;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, Result};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde::Serialize;
use towpath_env::{Env, Problem};
use towpath_linker::discovery::UNNAMED_TARGET;
use towpath_linker_base::cluster::defaults::retention_defaults;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::Side;
use towpath_plans::discovery::{GroupForwarding, Inventory, TargetFacts, printable};
use towpath_plans::gates::quoted;
use towpath_plans::topics::defaults::RetentionConfigs;
use towpath_wire::client::admin::{ConfigResource, ConfigSource, describe_configs, describe_topic_configs};
use towpath_wire::client::{Client, ClientConfig, Protocol};

pub use self::kept::KeptSetup;

const FOLDER: &str = "setup";
const SERVICE_FILE: &str = "service.yaml";
const BROKER_FILE: &str = "broker.yaml";
/// Outside the plans' folder, which users delete and write again.
const DATA: &str = "towpath-data";
/// The service's user on the target.
const SERVICE_USER: &str = "towpath-service";
/// The most topics whose configs are read to find the source's defaults.
const SAMPLED_TOPICS_MAX: usize = 100;
const PORTS: std::ops::Range<u16> = 9092..9192;
const HTTP_PORTS: std::ops::Range<u16> = 9644..9744;

/// The service configuration that `discover` has written for a plan file.
pub fn config_beside(plan: &Path) -> Option<PathBuf> {
    Some(plan.parent()?.join(FOLDER).join(SERVICE_FILE)).filter(|file| file.exists())
}

/// The command that starts the service, and the broker if `discover` has configured both.
pub fn serve_command(config: &Path) -> String {
    let (command, broker) =
        (format!("towpath serve --config {}", path_argument(config)), config.with_file_name(BROKER_FILE));
    if config.ends_with(Path::new(FOLDER).join(SERVICE_FILE)) && broker.exists() {
        format!("{command} --broker {}", path_argument(&broker))
    } else {
        command
    }
}

/// A path as one argument of a printed command.
pub fn path_argument(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain =
        !text.starts_with('-') && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
    if is_plain { text } else { printable(&quoted(&Path::new(".").join(path).display().to_string())) }
}

/// What `discover` reports about the folder.
#[derive(Serialize)]
pub struct SetupWritten {
    pub service: PathBuf,
    /// Absent if the target is an existing cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<PathBuf>,
    /// `false`: the folder existed, and was left unchanged.
    pub written: bool,
    /// What the user must know or do before applications connect to the target.
    pub notes: Vec<String>,
    /// The commands that follow.
    pub next: Vec<String>,
}

/// The source, and how Towpath logs in to it.
pub struct Setup<'a> {
    pub inventory: &'a Inventory,
    pub login: &'a ClientConfig,
    pub properties: Option<&'a Path>,
    pub admin: Option<&'a Path>,
    pub defaults: &'a SourceDefaults,
    /// `None`: the target is a new bundled broker.
    pub existing: Option<ExistingTarget<'a>>,
}

/// A target that already runs, and how Towpath logs in to it.
#[derive(Clone, Copy)]
pub struct ExistingTarget<'a> {
    pub facts: &'a TargetFacts,
    pub login: &'a ClientConfig,
    pub properties: Option<&'a Path>,
}

/// The configs of the source's brokers that the bundled broker gets.
#[derive(Default)]
pub struct SourceDefaults {
    creation: Option<TopicCreation>,
    retention: RetentionConfigs,
}

impl SourceDefaults {
    /// Omits what the source does not show to this login.
    pub async fn read(login: ClientConfig, inventory: &Inventory) -> SourceDefaults {
        let Ok(client) = Client::connect(login, Env::real()).await else { return SourceDefaults::default() };
        let mut observed = retention_defaults(&client).await;
        // A topic shows the defaults that it does not override, without a permission on the cluster.
        let sample =
            Vec::from_iter(inventory.topics.iter().take(SAMPLED_TOPICS_MAX).map(|topic| &topic.name));
        for configs in describe_topic_configs(&client, &sample).await.unwrap_or_default().values().flatten() {
            observed.push(RetentionConfigs::of_topic(|key| {
                configs.get(key).filter(|config| config.source != ConfigSource::Resource)?.value.clone()
            }));
        }
        let creation = TopicCreation::of_source(&client).await;
        client.close();
        SourceDefaults { creation, retention: RetentionConfigs::longest(observed) }
    }
}

/// How the source creates topics on first use, which applications rely on for reply and dead letter topics.
#[derive(Clone, Copy)]
struct TopicCreation {
    is_automatic: bool,
    partitions: i32,
}

impl TopicCreation {
    /// `None` if the source does not show its brokers' configs to this login.
    async fn of_source(client: &Client) -> Option<TopicCreation> {
        let broker = ConfigResource::Broker(client.brokers().first()?.id);
        let described = describe_configs(client, &[broker]).await;
        let configs = described.ok()?.into_values().next()?.ok()?;
        let value = |name: &str| configs.get(name)?.value.clone();
        Some(TopicCreation {
            is_automatic: value("auto.create.topics.enable")?.parse().ok()?,
            partitions: value("num.partitions")?.parse().ok()?,
        })
    }
}

/// The files of a new folder.
struct Draft {
    /// Where the folder will be, as an absolute path.
    folder: PathBuf,
    files: Vec<(&'static str, String)>,
    notes: Vec<String>,
}

impl Draft {
    /// Returns the file's path.
    fn add(&mut self, name: &'static str, text: String) -> String {
        self.files.push((name, text));
        self.folder.join(name).display().to_string()
    }
}

/// The lines that the target's security adds to the two configurations.
#[derive(Default)]
struct SecurityLines {
    listener: String,
    broker: String,
    service: String,
}

impl Setup<'_> {
    /// What the configured broker will support.
    pub fn target(&self) -> TargetFacts {
        let bypasses_acls = !self.has_acls() && self.inventory.has_authorizer != Some(false);
        TargetFacts {
            name: UNNAMED_TARGET.into(),
            has_transactions: Some(true),
            can_pad: true,
            has_linked_transactions: Some(true),
            has_authorizer: Some(self.has_acls()),
            group_forwarding: Some(if bypasses_acls {
                GroupForwarding::NoAuthorizer
            } else {
                GroupForwarding::Available
            }),
            ..TargetFacts::default()
        }
    }

    /// Writes the whole folder or nothing. An existing folder may have been edited, and a broker may use its
    /// keys, so it is kept.
    pub fn write(&self, plans: &Path) -> Result<SetupWritten> {
        let folder = plans.join(FOLDER);
        let service = folder.join(SERVICE_FILE);
        let written = !folder.exists();
        let mut notes = if written {
            self.create(plans, &folder).with_context(|| format!("cannot write {}", folder.display()))?
        } else {
            Vec::from_iter(other_login(&service, &self.inventory.cluster, self.login, Side::Source))
        };
        if !written && let Some(target) = self.existing {
            notes.extend(other_login(&service, &target.facts.name, target.login, Side::Target));
        }
        let broker = Some(folder.join(BROKER_FILE)).filter(|file| file.exists());
        let all = format!("{}/*.yaml", path_argument(plans).trim_end_matches('/'));
        let mut next = vec![format!("{} &", serve_command(&service))];
        let mut admins = String::new();
        if self.has_acls() {
            let admin = path_argument(self.admin.unwrap_or(Path::new("ADMIN.properties")));
            admins += &format!(" --source-admin {admin}");
        }
        if self.existing.is_some_and(|target| target.facts.has_authorizer == Some(true)) {
            admins += " --target-admin TARGET_ADMIN.properties";
        }
        if !admins.is_empty() {
            next.push(format!("towpath plan permissions {all} --apply{admins}"));
        }
        next.push(format!("towpath migrate {all}"));
        Ok(SetupWritten { service, broker, written, notes, next })
    }

    fn has_login(&self) -> bool {
        self.login.security.has_login()
    }

    fn has_acls(&self) -> bool {
        self.has_login() && self.inventory.has_authorizer != Some(false)
    }

    fn create(&self, plans: &Path, folder: &Path) -> Result<Vec<String>> {
        let mut draft = Draft { folder: absolute(folder)?, files: Vec::new(), notes: Vec::new() };
        let target = match self.existing {
            Some(target) => self.configure_existing(&mut draft, target)?,
            None => self.configure_broker(&mut draft)?,
        };
        self.configure_service(&mut draft, &target)?;
        draft.add(".gitignore", "# This folder has passwords, keys and paths of one machine.\n*\n".into());
        let temporary = tempfile::tempdir_in(plans)?;
        for (name, text) in &draft.files {
            let mode = if name.ends_with(".pem") { 0o644 } else { 0o600 };
            OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(temporary.path().join(name))?
                .write_all(text.as_bytes())?;
        }
        std::fs::rename(temporary.path(), folder)?;
        Ok(draft.notes)
    }

    /// `target` is the target's entry under `clusters`.
    fn configure_service(&self, draft: &mut Draft, target: &str) -> Result<()> {
        let source = cluster_entry(&self.inventory.cluster, self.login, self.properties)?;
        let (source_connect, target_connect) = self.connect_clusters(draft);
        let text = format!(
            "# The linking service on this machine. For other machines, see docs/guides/deploying.md.\n\
             clusters:\n{source}{source_connect}{target}{target_connect}{}\
             http: 127.0.0.1:8088\ndiscovery: {{ clusters: [{}] }}\n",
            storage("service")?,
            string(&self.inventory.cluster)
        );
        draft.add(SERVICE_FILE, text);
        Ok(())
    }

    /// Returns the target's entry under `clusters`.
    fn configure_existing(&self, draft: &mut Draft, target: ExistingTarget<'_>) -> Result<String> {
        let mut entry = cluster_entry(&target.facts.name, target.login, target.properties)?;
        draft
            .notes
            .push(format!("The service keeps its journal, the offset maps and the evidence in ./{DATA}."));
        let copies_security =
            self.inventory.has_authorizer == Some(true) && target.facts.has_authorizer == Some(true);
        let has_passwords = target.login.security.sasl.as_ref().is_some_and(|sasl| sasl.password().is_some());
        if copies_security && has_passwords {
            entry += &self.users_key(draft);
            draft.notes.push(
                "Kafka does not reveal passwords: for each SCRAM user that the target lacks, enter the password in users.yaml.".into(),
            );
        }
        Ok(entry)
    }

    /// Returns the broker's entry under `clusters`.
    fn configure_broker(&self, draft: &mut Draft) -> Result<String> {
        let (address, http) = (free_address(PORTS)?, free_address(HTTP_PORTS)?);
        let protocol = self.login.security.protocol;
        draft.notes.push(format!(
            "Applications reach the target at {address} with {protocol}. Its data is in ./{DATA}."
        ));
        let replicas = self.inventory.topics.iter().map(|topic| topic.replication_factor).max().unwrap_or(1);
        if replicas > 1 {
            draft.notes.push(format!(
                "The source keeps {replicas} replicas, so the producers can move only to a broker on a bucket. Before the first \
                 start, set `store: s3://BUCKET/PREFIX` in broker.yaml and service.yaml."
            ));
        }
        let SecurityLines { listener, mut broker, service } = self.secure(draft)?;
        match self.defaults.creation {
            Some(TopicCreation { is_automatic, partitions }) => {
                broker += &format!(
                    "# As on the source.\nauto_create_topics: {is_automatic}\npartitions_default: {partitions}\n"
                );
            }
            None => draft.notes.push(
                "If the source creates topics on first use, set `auto_create_topics: true` in broker.yaml."
                    .into(),
            ),
        }
        let retention = &self.defaults.retention;
        let lines = Vec::from_iter(
            retention.for_brokers().map(|(name, value)| format!("  {name}: {}\n", string(&value))),
        );
        if !lines.is_empty() {
            broker +=
                &format!("# The source's defaults for retention.\ninitial_defaults:\n{}", lines.concat());
        }
        if !retention.has_retention_time() {
            draft
                .notes
                .push("Set the source's `log.retention.ms` under `initial_defaults` in broker.yaml.".into());
        }
        if !self.has_login() && self.inventory.has_authorizer == Some(true) {
            draft.notes.push("Without a login in --command-config, the target gets no ACLs. Groups are then held instead of forwarded, and a topic that ACLs protect is not linked.".into());
        }
        let source = cluster_entry(&self.inventory.cluster, self.login, self.properties)?;
        draft.add(BROKER_FILE, format!(
            "# The bundled broker on this machine. For other machines, see docs/guides/deploying.md.\n\
             listeners:\n  - name: CLIENTS\n    address: {address}\n    protocol: {protocol}\n{listener}{broker}{}\
             # Serves /metrics, /healthz and /readyz.\nhttp: {http}\n\
             # Until a client's cutover, the broker forwards its requests to the source.\nsources:\n{source}",
            storage("broker")?
        ));
        Ok(format!("  {UNNAMED_TARGET}:\n    bootstrap: {address}\n{service}"))
    }

    /// Gives the target the source's protocol. The broker forwards under Towpath's login, so it must not be
    /// more open than the source.
    fn secure(&self, draft: &mut Draft) -> Result<SecurityLines> {
        let (security, mut lines) = (&self.login.security, SecurityLines::default());
        if security.protocol == Protocol::Plaintext {
            return Ok(lines);
        }
        let mut properties = format!("security.protocol={}\n", security.protocol);
        if security.protocol.is_tls() {
            lines.listener = self.certificates(draft, &mut properties)?;
        }
        if let Some(sasl) = &security.sasl {
            let mut random = [0; 24];
            Env::real().fill(&mut random);
            let password = hex::encode(random);
            properties += &format!(
                "sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                 username=\"{SERVICE_USER}\" password=\"{password}\";\n"
            );
            lines.listener += "    mechanisms: [SCRAM-SHA-512, SCRAM-SHA-256, PLAIN]\n";
            lines.broker = format!(
                "users:\n  {SERVICE_USER}: {}\n",
                string(&format!("file:{}", draft.add("service.password", password)))
            );
            if sasl.password().is_none() {
                draft.notes.push(format!(
                    "The target accepts passwords instead of {}; docs/guides/broker-authentication.md has the alternatives.",
                    sasl.mechanism_name()
                ));
            }
            let place = if self.has_acls() && self.inventory.principals.is_some() {
                lines.service = self.users_key(draft);
                "in users.yaml"
            } else {
                "under `users` in broker.yaml"
            };
            draft
                .notes
                .push(format!("Kafka does not reveal passwords: enter those of the applications {place}."));
        }
        if self.has_acls() {
            let principal =
                format!("User:{}{SERVICE_USER}", if security.sasl.is_some() { "" } else { "CN=" });
            lines.broker += &format!(
                "authorizer: acls\n# The service copies ACLs and users, which takes an administrator's permissions.\n\
                 super_users: [\"{principal}\"]\nlink_principals: [\"{principal}\"]\n"
            );
        }
        lines.service +=
            &format!("    properties: {}\n", string(&draft.add("target.properties", properties)));
        Ok(lines)
    }

    /// Returns the listener's `tls`. The key of the new CA is discarded, so trusting the CA trusts only this
    /// broker.
    fn certificates(&self, draft: &mut Draft, properties: &mut String) -> Result<String> {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.distinguished_name.push(DnType::CommonName, "Towpath trial CA");
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        let issue = |name: &str| -> Result<(String, String)> {
            let (key, mut params) =
                (KeyPair::generate()?, CertificateParams::new(["127.0.0.1", "localhost"].map(String::from))?);
            params.distinguished_name.push(DnType::CommonName, name);
            Ok((params.signed_by(&key, &authority)?.pem(), key.serialize_pem()))
        };
        let (certificate, key) = issue("localhost")?;
        let (certificate, key) = (draft.add("broker.pem", certificate), draft.add("broker.key", key));
        let mut tls =
            format!("    tls:\n      certificate: {}\n      key: {}\n", string(&certificate), string(&key));
        *properties += &format!(
            "ssl.truststore.type=PEM\nssl.truststore.location={}\n",
            property(&draft.add("ca.pem", authority.pem()))
        );
        draft.notes.push("Applications must trust ca.pem, unless you replace ca.pem, broker.pem and broker.key by your own.".into());
        if let Some(own) = self
            .login
            .security
            .tls
            .as_ref()
            .filter(|_| self.has_login() && self.login.security.sasl.is_none())
        {
            let (certificate, key) = issue(SERVICE_USER)?;
            *properties += &format!(
                "ssl.keystore.type=PEM\nssl.keystore.location={}\n",
                property(&draft.add("service.key", key + &certificate))
            );
            let trusted = authority.pem() + &own.to_pem()?.ca.unwrap_or_default();
            tls += &format!("      client_ca: {}\n", string(&draft.add("client-ca.pem", trusted)));
            draft.notes.push("The target accepts client certificates from the CAs in client-ca.pem, which are those that your login trusts.".into());
        }
        Ok(tls)
    }

    fn users_key(&self, draft: &mut Draft) -> String {
        format!("    users: {}\n", string(&format!("file:{}", draft.add("users.yaml", self.users()))))
    }

    fn users(&self) -> String {
        let own = self.login.security.sasl.as_ref().and_then(|sasl| sasl.principal());
        let principals = self
            .inventory
            .principals
            .iter()
            .flatten()
            .filter(|principal| Some(&principal.name) != own.as_ref());
        let names = principals
            .filter_map(|principal| principal.name.strip_prefix("User:"))
            .filter(|name| *name != "*");
        let lines: String =
            names.map(|name| format!("# {}: \"PASSWORD\"\n", string(&printable(name)))).collect();
        format!(
            "# The applications' passwords. The link creates these users on the target, also if you add them later.\n{lines}"
        )
    }

    /// The `connect` keys of both clusters, as comments: a worker's address comes from a record, so the user
    /// confirms it.
    fn connect_clusters(&self, draft: &mut Draft) -> (String, String) {
        if self.inventory.connectors().next().is_none() {
            return Default::default();
        }
        draft.notes.push("To move connectors, complete `connect` for both clusters in service.yaml.".into());
        let (mut source, mut target) = ("    # connect:\n".to_owned(), "    # connect:\n".to_owned());
        for (index, cluster) in self.inventory.connect_clusters.iter().enumerate() {
            let line = |worker: &str| {
                format!(
                    "    #   connect-{}: {{ url: {} }}\n",
                    index + 1,
                    string(&printable(&format!("http://{worker}")))
                )
            };
            source += &line(cluster.workers.first().map_or("HOST:8083", String::as_str));
            target += &line("HOST:8083");
        }
        (source, target)
    }
}

/// A cluster under `clusters` or `sources`.
fn cluster_entry(name: &str, login: &ClientConfig, properties: Option<&Path>) -> Result<String> {
    let mut entry = format!("  {}:\n    bootstrap: {}\n", string(name), string(&login.bootstrap.join(",")));
    if let Some(file) = properties {
        entry += &format!("    properties: {}\n", string(&absolute(file)?.display().to_string()));
    }
    Ok(entry)
}

/// The keys `store` and `data` of a daemon.
fn storage(daemon: &str) -> Result<String> {
    let data = absolute(DATA)?;
    let store =
        url::Url::from_file_path(data.join("store")).ok().context("the current folder has no file URL")?;
    Ok(format!(
        "store: {}\ndata: {}\n",
        string(store.as_str()),
        string(&data.join(daemon).display().to_string())
    ))
}

/// A note if a service configuration that is kept logs in to a cluster in another way.
fn other_login(service: &Path, cluster: &str, login: &ClientConfig, side: Side) -> Option<String> {
    let configured = ServiceConfig::read(service).and_then(|config| config.client(cluster));
    let is_same = configured.is_ok_and(|it| it.security == login.security);
    (!is_same).then(|| {
        format!("{} has another login for the {side}, which the service will use.", service.display())
    })
}

/// A YAML string.
fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// A value of a properties file, which Java reads as ISO 8859-1.
fn property(text: &str) -> String {
    let each = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    each.collect()
}

fn free_address(ports: std::ops::Range<u16>) -> Result<String> {
    let first = ports.start;
    let port = ports.into_iter().find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
    let port =
        port.ok_or_else(|| Problem::new("no port is free for the broker", format!("free port {first}")))?;
    Ok(format!("127.0.0.1:{port}"))
}
