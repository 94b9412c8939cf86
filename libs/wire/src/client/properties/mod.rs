//! `client.properties`, with the keys of Kafka's Java clients or of librdkafka, as this client's
//! [`Security`].
//!
//! Keys that do not concern the connection, such as `group.id`, are ignored. No error quotes a value that may
//! be secret.

mod jaas;
mod sasl;
mod settings;
pub(super) mod syntax;
mod tls;
mod unsupported;
mod write;

use std::path::Path;

use towpath_env::Problem;

use self::settings::Settings;
pub(super) use self::unsupported::blame_ignored;
use super::config::{Protocol, Security};
use super::error::ClientError;
use super::managed::ManagedService;

/// What a `client.properties` file says about connecting to a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientProperties {
    /// `bootstrap.servers`: `host:port`, or several with commas.
    pub bootstrap: Option<String>,
    pub security: Security,
    /// The security settings of the file that have no effect.
    pub warnings: Vec<Problem>,
}

impl ClientProperties {
    /// # Errors
    /// [`ClientError::Config`] with the line, the key and the fix.
    pub fn read(path: &Path) -> Result<ClientProperties, ClientError> {
        let settings = Settings::read(path)?;
        let protocol = protocol(&settings)?;
        let security = Security {
            protocol,
            sasl: protocol.is_sasl().then(|| sasl::read(&settings)).transpose()?,
            tls: protocol.is_tls().then(|| tls::read(&settings)).transpose()?,
        };
        security.validate()?;
        let servers = settings.any(&["bootstrap.servers", "metadata.broker.list"])?;
        let warnings = warnings(path, &settings, &security);
        Ok(ClientProperties {
            bootstrap: servers.as_deref().map(ClientProperties::addresses),
            security,
            warnings,
        })
    }

    /// `HOST:PORT` with commas. Both kinds of client accept a listener's name before an address, as in
    /// `SASL_SSL://host:9093`.
    pub fn addresses(servers: &str) -> String {
        let servers = servers.split([',', ' ']).filter(|server| !server.is_empty());
        servers.filter_map(|server| server.rsplit("://").next()).collect::<Vec<_>>().join(",")
    }

    /// The bootstrap servers and security of a cluster whose entry in a configuration file may name a
    /// properties file. Each new connection reads the file's credentials again.
    ///
    /// # Errors
    /// As [`ClientProperties::read`]; also if the entry has both `properties` and `security`, or no servers
    /// at all.
    pub fn resolve(
        path: Option<&Path>,
        bootstrap: &str,
        security: &Security,
    ) -> Result<(String, ClientProperties), ClientError> {
        let file = match path {
            None => ClientProperties { security: security.clone(), ..ClientProperties::default() },
            Some(path) if *security == Security::default() => {
                let mut file = ClientProperties::read(path)?;
                file.security.follow_file(path);
                file
            }
            Some(_) => {
                return Err(ClientError::config(
                    "both `properties` and `security` are set",
                    "remove one of them",
                ));
            }
        };
        let bootstrap =
            Some(bootstrap.to_owned()).filter(|servers| !servers.is_empty()).or(file.bootstrap.clone());
        let missing = || ClientError::config("no bootstrap address", "set `bootstrap` to HOST:PORT");
        let bootstrap = bootstrap.ok_or_else(missing)?;
        file.security.adapt_to(bootstrap.split(',').find_map(ManagedService::of_address));
        Ok((bootstrap, file))
    }
}

fn warnings(path: &Path, settings: &Settings<'_>, security: &Security) -> Vec<Problem> {
    let path = path.display();
    let is_secured = |key: &str| ["sasl.", "ssl.", "security.protocol"].iter().any(|part| key.contains(part));
    if matches!(settings.text("security.protocol"), Ok(None)) && settings.keys().any(is_secured) {
        return vec![Problem::new(
            format!(
                "{path} has security settings but no `security.protocol`, so Towpath connects in plaintext, as Kafka's clients do"
            ),
            "set security.protocol, and remove any prefix such as `consumer.` from the keys that are meant for the brokers",
        )];
    }
    let of_sasl = security.sasl.iter().flat_map(|sasl| &sasl.ignored);
    let ignored = of_sasl.chain(security.tls.iter().flat_map(|tls| &tls.ignored));
    let fix = "remove the setting if the login works without it";
    ignored.map(|setting| Problem::new(format!("{path}: Towpath ignores {setting}"), fix)).collect()
}

fn protocol(settings: &Settings<'_>) -> Result<Protocol, ClientError> {
    const KEY: &str = "security.protocol";
    const FIX: &str = "set security.protocol to PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
    let Some(name) = settings.text(KEY)? else { return Ok(Protocol::Plaintext) };
    [Protocol::Plaintext, Protocol::Ssl, Protocol::SaslPlaintext, Protocol::SaslSsl]
        .into_iter()
        .find(|protocol| protocol.to_string().eq_ignore_ascii_case(&name))
        .ok_or_else(|| settings.error(KEY, "is not a security protocol", FIX))
}

#[cfg(test)]
mod tests;
