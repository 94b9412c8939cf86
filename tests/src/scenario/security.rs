//! Nodes with users: their clients log in, and ACLs say what each may do.
//!
//! Such a node has a listener for each way to log in, with certificates of the case's own authority. It keeps
//! its plaintext listener for the harness itself, which is a super user there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use towpath_wire::client::admin::{NewPassword, list_scram_users, set_scram_passwords};
use towpath_wire::scram::Hash;

use super::model::{Certify, Login, Settings};
use super::world::World;
use crate::authority::Authority;
use crate::clients::ClientKind;
use crate::clients::login::Credentials;
use crate::kafka::{KafkaOptions, Tools};
use crate::mirroring::connect;
use crate::ports::Port;
use crate::process::output_of;
use crate::wait;

/// Each password begins with it, so that a search for it finds them all.
const PASSWORD: &str = "secret-of-";
/// The user that a linking service logs in as.
const SERVICE: &str = "towpath";
/// The user that the brokers of a cluster log in as. It is not a super user.
const PEER: &str = "broker";
/// The user of a certificate has the certificate's name.
const MAPPING: &str = "RULE:^CN=(.*)$/$1/";
/// The version whose tools the steps' commands find in `${dir}/bin`.
pub(super) const TOOLS: &str = "4.1.1";
/// For calls to a cluster that has just started, and for a search through a case's folder.
const CALL_MAX: Duration = Duration::from_secs(30);

fn password_of(user: &str) -> String {
    format!("{PASSWORD}{user}")
}

/// A node, and where its clients log in.
struct Secured {
    users: Vec<String>,
    sasl: Port,
    tls: Port,
}

/// As the certificates name it.
fn here(port: &Port) -> String {
    format!("localhost:{}", port.number())
}

/// Certificates, passwords and listeners of a case's nodes.
pub(super) struct Security {
    authority: Authority,
    /// Nothing but the harness writes there.
    folder: PathBuf,
    nodes: BTreeMap<String, Secured>,
}

impl Security {
    async fn new(case: &Path) -> Result<Security> {
        let (folder, tools) = (case.join("secrets"), case.join("bin"));
        std::fs::create_dir(&folder)?;
        std::fs::create_dir(&tools)?;
        Tools::of(TOOLS).await?.write_scripts(&tools)?;
        Ok(Security { authority: Authority::new(&folder)?, folder, nodes: BTreeMap::new() })
    }

    fn add(&mut self, node: &str, users: &[String]) -> Result<()> {
        self.authority.certify(node, false)?;
        for user in users {
            self.authority.certify(user, false)?;
            std::fs::write(self.file(user, "password"), password_of(user))?;
        }
        let secured = Secured { users: users.to_vec(), sasl: Port::reserve()?, tls: Port::reserve()? };
        self.nodes.insert(node.to_owned(), secured);
        Ok(())
    }

    fn file(&self, name: &str, kind: &str) -> String {
        self.folder.join(format!("{name}.{kind}")).display().to_string()
    }

    /// Reference to a user's password.
    fn password(&self, user: &str) -> String {
        format!("file:{}", self.file(user, "password"))
    }

    fn node(&self, name: &str) -> Result<&Secured> {
        self.nodes.get(name).with_context(|| format!("nobody can log in to {name}; fix: give it `users`"))
    }

    /// Writes the configuration file of a Towpath broker; returns its path.
    pub(super) fn write_broker(&self, name: &str, plaintext: &Port, more: &Settings) -> Result<String> {
        let file = self.file(name, "yaml");
        // JSON is YAML too.
        std::fs::write(&file, serde_json::to_string_pretty(&self.of_broker(name, plaintext, more)?)?)?;
        Ok(file)
    }

    fn of_broker(&self, name: &str, plaintext: &Port, more: &Settings) -> Result<Value> {
        let Secured { users, sasl, tls } = self.node(name)?;
        let (certificate, key) = (self.file(name, "pem"), self.file(name, "key"));
        let passwords: BTreeMap<&String, String> =
            users.iter().map(|user| (user, self.password(user))).collect();
        let mut config = json!({
            "listeners": [
                { "name": "PLAINTEXT", "address": plaintext.address(), "protocol": "PLAINTEXT" },
                {
                    "name": "SASL_SSL", "address": sasl.address(), "advertised": here(sasl),
                    "protocol": "SASL_SSL", "tls": { "certificate": certificate, "key": key },
                },
                {
                    "name": "SSL", "address": tls.address(), "advertised": here(tls), "protocol": "SSL",
                    "tls": { "certificate": certificate, "key": key, "client_ca": self.file("ca", "pem") },
                },
            ],
            "users": passwords,
            "principal_mapping_rules": MAPPING,
            "authorizer": "acls",
            "super_users": ["User:ANONYMOUS"],
            // A new JVM on busy cores can miss the default of 10 s.
            "limits": { "authentication_timeout_ms": 60_000 },
            "link_principals": [format!("User:{SERVICE}")],
        });
        for source in
            more.get("sources").and_then(Value::as_object).into_iter().flat_map(|sources| sources.keys())
        {
            let reached = self.of_service(source).with_context(|| format!("{source} has no users"))?;
            config["sources"][source] =
                json!({ "bootstrap": reached["bootstrap"], "security": reached["security"] });
        }
        Ok(config)
    }

    /// The same for an Apache Kafka, but for the passwords of SCRAM ([`set_passwords`]).
    pub(super) fn of_kafka(&self, name: &str, mut options: KafkaOptions) -> Result<KafkaOptions> {
        let Secured { users, sasl, tls } = self.node(name)?;
        let module = |name: &str| format!("org.apache.kafka.common.security.{name}LoginModule required");
        let passwords: String =
            users.iter().map(|user| format!(" user_{user}=\"{}\"", password_of(user))).collect();
        let (plain, scram) = (module("plain.Plain") + &passwords + ";", module("scram.Scram") + ";");
        // Kafka 2.8 accepts a key without a password only inline.
        let inline = |kind| std::fs::read_to_string(self.file(name, kind)).map(|pem| pem.replace('\n', " "));
        let (key, chain, ca) = (inline("key")?, inline("pem")?, self.file("ca", "pem"));
        let authorizer = if options.has_zookeeper() {
            "kafka.security.authorizer.AclAuthorizer"
        } else {
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        };
        let properties: &[(&str, &str)] = &[
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL",
            ),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.key", &key),
            ("ssl.keystore.certificate.chain", &chain),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &ca),
            ("listener.name.ssl.ssl.client.auth", "required"),
            ("ssl.principal.mapping.rules", MAPPING),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
            ("listener.name.sasl_ssl.plain.sasl.jaas.config", &plain),
            ("listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config", &scram),
            ("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config", &scram),
            ("authorizer.class.name", authorizer),
            ("super.users", "User:ANONYMOUS"),
        ];
        for (key, value) in properties {
            options = options.property(key, value);
        }
        options.listeners = vec![("SASL_SSL".to_owned(), here(sasl)), ("SSL".to_owned(), here(tls))];
        Ok(options)
    }

    fn login_of(&self, user: &str) -> Value {
        json!({
            "protocol": "SASL_SSL",
            "sasl": { "mechanism": "SCRAM-SHA-512", "username": user, "password": self.password(user) },
            "tls": { "ca": self.file("ca", "pem") },
        })
    }

    /// How the linking service reaches a node with users. It knows all passwords, for those that are missing
    /// there.
    pub(super) fn of_service(&self, name: &str) -> Option<Value> {
        let Secured { sasl, .. } = self.nodes.get(name)?;
        let users = self.nodes.values().flat_map(|node| &node.users);
        let passwords: BTreeMap<&String, String> = users.map(|user| (user, self.password(user))).collect();
        Some(json!({
            "bootstrap": here(sasl),
            "security": self.login_of(SERVICE),
            "users": passwords,
        }))
    }
}

/// Sets the SCRAM passwords of an Apache Kafka that runs.
pub(super) async fn set_passwords(bootstrap: &str, users: &[String]) -> Result<()> {
    let client = connect(bootstrap).await?;
    let mechanisms = [Hash::Sha256, Hash::Sha512];
    for mechanism in mechanisms {
        let new = users.iter().map(|user| NewPassword {
            user: user.clone(),
            mechanism,
            password: password_of(user),
        });
        for (user, outcome) in set_scram_passwords(&client, &new.collect::<Vec<_>>()).await? {
            outcome.with_context(|| format!("the password of {user}"))?;
        }
    }
    // The controller answers before the broker lets them in, and Java clients do not try again.
    wait::until("the users to be known", CALL_MAX, async || {
        let known = list_scram_users(&client).await?;
        let are_known =
            users.iter().all(|user| known.get(user).is_some_and(|all| all.len() == mechanisms.len()));
        Ok(are_known.then_some(()))
    })
    .await
}

impl World<'_> {
    /// Prepares logins to a node that is about to start.
    pub(super) async fn secure(&mut self, node: &str, users: &[String]) -> Result<&Security> {
        let mut security = match self.security.take() {
            Some(security) => security,
            None => Security::new(self.folder()).await?,
        };
        security.add(node, users)?;
        self.set(format!("{node}.sasl_ssl"), here(&security.node(node)?.sasl));
        Ok(self.security.insert(security))
    }

    /// The configuration of one broker of a cluster whose peers log in with SCRAM. Clients bootstrap from the
    /// first.
    pub(super) async fn secure_peer(
        &mut self,
        node: &str,
        id: usize,
        users: &[String],
        plaintext: &Port,
        more: &Settings,
    ) -> Result<Value> {
        let name = if id == 1 { node.to_owned() } else { format!("{node}-{id}") };
        let security = self.secure(&name, &[users, &[PEER.to_owned()]].concat()).await?;
        let mut config = security.of_broker(&name, plaintext, more)?;
        config["cluster"] = json!({
            "listener": "SASL_SSL",
            "broker_principals": [format!("User:{PEER}")],
            "security": security.login_of(PEER),
        });
        Ok(config)
    }

    /// Where a client connects, and its native properties: those of its login, then the step's.
    pub(super) fn access(
        &self,
        node: &str,
        login: Option<&Login>,
        kind: &ClientKind,
        properties: &Settings,
    ) -> Result<(String, Settings)> {
        let Some(Login { user, by, wrong_password }) = login else {
            return Ok((self.bootstrap(node)?, properties.clone()));
        };
        let security = self.security.as_ref().context("nobody can log in; fix: give a node `users`")?;
        let Secured { sasl, tls, .. } = security.node(node)?;
        let password = password_of(if *wrong_password { "somebody-else" } else { user });
        let (port, credentials) = match by.as_str() {
            "certificate" => (tls, Credentials::Certificate(user)),
            mechanism => (sasl, Credentials::Password { mechanism, user, password: &password }),
        };
        let mut all = credentials.properties(kind, &security.folder);
        all.extend(properties.clone());
        Ok((here(port), all))
    }

    /// Replaces a node's certificate.
    pub(super) fn certify(&mut self, step: &Certify) -> Result<()> {
        let security = self.security.as_ref().context("no node has a certificate; fix: give one `users`")?;
        security.node(&step.node)?;
        security.authority.certify(&step.node, step.expired)
    }

    /// No password and no private key is in what daemons, tools and clients wrote.
    pub(super) async fn keeps_its_secrets(&self) -> Result<()> {
        if self.security.is_none() {
            return Ok(());
        }
        // The second line of a key's file has a part of the key. grep ends with 1 when it finds nothing.
        let search = format!(
            "awk 'FNR == 2' secrets/*.key > secrets/keys; \
             grep -raFl --exclude-dir=secrets -e {PASSWORD} -f secrets/keys .; [ $? = 1 ]"
        );
        let mut command = Command::new("bash");
        command.args(["-c", &search]).current_dir(self.folder());
        output_of("files with a secret", command, CALL_MAX).await.map(drop)
    }
}
