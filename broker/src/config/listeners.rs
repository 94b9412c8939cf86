//! Listeners: the addresses at which the broker serves clients, and how clients authenticate there.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use towpath_env::Problem;
use towpath_wire::client::{Mechanism, Protocol};

use super::{BrokerConfig, OauthConfig, host_port};

/// One entry of `listeners:`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListenerConfig {
    /// The listener name that Kafka's tools show, for example `INTERNAL`.
    pub name: String,
    /// The address to listen on. Port 0 selects a free port.
    pub address: SocketAddr,
    /// The address that this listener's clients connect to. If unset, the broker advertises `address`.
    #[serde(default, with = "host_port")]
    pub advertised: Option<(String, u16)>,
    /// The security protocol.
    pub protocol: Protocol,
    /// The listener's certificates; required for `SSL` and `SASL_SSL`. Renewed files take effect without a
    /// restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsFiles>,
    /// The enabled SASL mechanisms (Kafka's `sasl.enabled.mechanisms`). If unset, both SCRAM mechanisms are
    /// enabled, and with `SASL_SSL` also `PLAIN`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mechanisms: Option<Vec<Mechanism>>,
}

/// The certificates of a listener: PEM files, read again when they change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// A PEM file with the broker's certificate chain, starting with the broker's own certificate.
    pub certificate: PathBuf,
    /// A PEM file with the unencrypted private key (PKCS#8, PKCS#1 or SEC1).
    pub key: PathBuf,
    /// A PEM file with the CA certificates that client certificates are verified against.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<PathBuf>,
    /// Whether clients must present a certificate (Kafka's `ssl.client.auth`). If unset, it is `required`
    /// with `client_ca`, and otherwise `none`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_auth: Option<ClientAuth>,
    /// Accepts X.509 version 1 certificates, from clients and in `certificate`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub legacy_certificates: bool,
}

/// Whether clients show a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientAuth {
    /// It is not asked for.
    None,
    /// Clients without one are anonymous.
    Requested,
    /// Clients without one are refused.
    Required,
}

impl TlsFiles {
    /// [`TlsFiles::client_auth`] or its default.
    pub fn client_auth(&self) -> ClientAuth {
        let default = if self.client_ca.is_some() { ClientAuth::Required } else { ClientAuth::None };
        self.client_auth.unwrap_or(default)
    }
}

impl ListenerConfig {
    /// The mechanisms by which clients can log in.
    pub fn mechanisms(&self) -> Vec<Mechanism> {
        let scram = [Mechanism::ScramSha512, Mechanism::ScramSha256];
        match (&self.mechanisms, self.protocol) {
            (Some(named), _) => named.clone(),
            (None, Protocol::SaslSsl) => scram.into_iter().chain([Mechanism::Plain]).collect(),
            (None, Protocol::SaslPlaintext) => scram.to_vec(),
            (None, _) => Vec::new(),
        }
    }

    /// What is wrong with the entry by itself, with the fix.
    fn fault(&self) -> Option<Problem> {
        let ListenerConfig { name, protocol, tls, .. } = self;
        if name.is_empty() {
            return Some(Problem::new("it has no name", "set `name`, for example INTERNAL"));
        }
        match tls {
            None if protocol.is_tls() => {
                return Some(Problem::new(
                    format!("{protocol} needs a certificate"),
                    "add `tls: { certificate, key }`",
                ));
            }
            Some(_) if !protocol.is_tls() => {
                return Some(Problem::new(
                    format!("it has certificates, but {protocol} does not encrypt"),
                    "set `protocol` to SSL or SASL_SSL, or remove `tls`",
                ));
            }
            Some(TlsFiles {
                client_ca: None,
                client_auth: Some(ClientAuth::Requested | ClientAuth::Required),
                ..
            }) => {
                return Some(Problem::new(
                    "client certificates cannot be verified",
                    "set `tls.client_ca` to the CA certificate that signs them",
                ));
            }
            _ => {}
        }
        match &self.mechanisms {
            Some(_) if !protocol.is_sasl() => Some(Problem::new(
                format!("it lists SASL mechanisms, but {protocol} does not use SASL"),
                "set `protocol` to SASL_SSL, or remove `mechanisms`",
            )),
            Some(named) if named.is_empty() => Some(Problem::new(
                "no client could authenticate, because `mechanisms` is empty",
                "list a mechanism, or remove `mechanisms`",
            )),
            _ => None,
        }
    }

    /// Why other hosts must not reach this listener unless the network is trusted, with a fix.
    fn exposure(&self) -> Option<(&'static str, &'static str)> {
        let asks_for_certificates =
            self.tls.as_ref().is_some_and(|tls| tls.client_auth() == ClientAuth::Required);
        match self.protocol {
            Protocol::SaslSsl => None,
            Protocol::Ssl if asks_for_certificates => None,
            Protocol::SaslPlaintext if self.mechanisms().contains(&Mechanism::Plain) => {
                Some(("PLAIN sends passwords without encryption", "set its `protocol` to SASL_SSL"))
            }
            Protocol::SaslPlaintext if self.mechanisms().contains(&Mechanism::OauthBearer) => {
                Some(("OAUTHBEARER sends tokens without encryption", "set its `protocol` to SASL_SSL"))
            }
            Protocol::SaslPlaintext => None,
            Protocol::Ssl | Protocol::Plaintext => Some((
                "the broker does not authenticate its clients",
                "enable authentication (`listeners:` with SASL_SSL, see docs/guides/broker-authentication.md)",
            )),
        }
    }
}

impl BrokerConfig {
    /// The listeners to open: those of `listeners:`, or else the one of `listen` and `advertised`.
    ///
    /// # Errors
    /// What is wrong with them, with the fix.
    pub fn served(&self) -> Result<Vec<ListenerConfig>, Problem> {
        let single = ListenerConfig {
            name: Protocol::Plaintext.to_string(),
            address: self.listen,
            advertised: self.advertised.clone(),
            protocol: Protocol::Plaintext,
            tls: None,
            mechanisms: None,
        };
        let listeners = if self.listeners.is_empty() { Vec::from([single]) } else { self.listeners.clone() };
        if !self.listeners.is_empty()
            && (self.listen != BrokerConfig::default().listen || self.advertised.is_some())
        {
            return Err(both_forms());
        }
        let mut names = BTreeSet::new();
        for listener in &listeners {
            let ListenerConfig { name, address, .. } = listener;
            if let Some(fault) = listener.fault() {
                return Err(fault.within(format!("listener {name:?} at {address}")));
            }
            if !names.insert(name) {
                return Err(Problem::new(
                    format!("two listeners are named {name:?}"),
                    "give each listener a unique name",
                ));
            }
            let exposure = listener.exposure().filter(|_| !self.trust_network && !address.ip().is_loopback());
            if let Some((reason, fix)) = exposure {
                return Err(Problem::new(
                    format!("{reason}, and {address} is reachable from other hosts"),
                    format!(
                        "{fix}, or restrict access to that port (a private network, a firewall) and start the broker \
                         with --trust-network, or listen on 127.0.0.1"
                    ),
                ));
            }
        }
        let takes_tokens = listeners.iter().any(|one| one.mechanisms().contains(&Mechanism::OauthBearer));
        let fault = match &self.oauth {
            None if takes_tokens => Some(Problem::new(
                "a listener offers OAUTHBEARER, but `oauth` is not configured",
                "add `oauth: { jwks, issuer, audience }`",
            )),
            Some(_) if !takes_tokens => Some(Problem::new(
                "`oauth` is set, but no listener offers OAUTHBEARER",
                "add OAUTHBEARER to the `mechanisms` of a SASL_SSL listener, or remove `oauth`",
            )),
            oauth => oauth.as_ref().and_then(OauthConfig::fault),
        };
        fault.map_or(Ok(listeners), Err)
    }
}

/// Why a configuration with both forms is refused.
pub fn both_forms() -> Problem {
    Problem::new(
        "`listeners` cannot be combined with `listen` or `advertised`",
        "move the address into an entry of `listeners`, with `protocol: PLAINTEXT`, and remove `listen` and `advertised`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(yaml: &str) -> String {
        serde_saphyr::from_str::<BrokerConfig>(yaml)
            .unwrap()
            .served()
            .err()
            .map(|problem| problem.to_string())
            .unwrap_or_default()
    }

    fn one(entry: &str) -> String {
        refusal(&format!("listeners: [{{ name: A, {entry} }}]"))
    }

    const TLS: &str = "tls: { certificate: c, key: k }";

    #[test]
    fn without_listeners_there_is_the_one_of_listen() {
        let config: BrokerConfig =
            serde_saphyr::from_str("listen: 127.0.0.1:7\nadvertised: 'kafka:8'").unwrap();
        let served = config.served().unwrap();
        assert_eq!(served.len(), 1);
        assert_eq!((served[0].name.as_str(), served[0].protocol), ("PLAINTEXT", Protocol::Plaintext));
        assert_eq!((served[0].address, &served[0].advertised), (config.listen, &config.advertised));
        let listeners = "listeners: [{ name: A, address: '127.0.0.1:7', protocol: PLAINTEXT }]";
        for both in ["listen: 127.0.0.1:7", "advertised: 'kafka:8'"] {
            assert!(refusal(&format!("{both}\n{listeners}")).contains("cannot be combined with"), "{both}");
        }
        assert_eq!(refusal(listeners), "");
    }

    #[test]
    fn other_hosts_reach_only_listeners_that_authenticate() {
        let required = "tls: { certificate: c, key: k, client_ca: a }";
        for (entry, is_safe) in [
            ("protocol: PLAINTEXT".to_owned(), false),
            (format!("protocol: SSL, {TLS}"), false),
            (format!("protocol: SSL, {required}"), true),
            (format!("protocol: SSL, {}", required.replace(" }", ", client_auth: requested }")), false),
            (format!("protocol: SASL_SSL, {TLS}"), true),
            (format!("protocol: SASL_SSL, mechanisms: [PLAIN], {TLS}"), true),
            ("protocol: SASL_PLAINTEXT".to_owned(), true),
            ("protocol: SASL_PLAINTEXT, mechanisms: [SCRAM-SHA-512, PLAIN]".to_owned(), false),
        ] {
            let refused = one(&format!("address: '0.0.0.0:0', {entry}"));
            assert_eq!(refused.contains("--trust-network"), !is_safe, "{entry}: {refused}");
            assert_eq!(refused.is_empty(), is_safe, "{entry}: {refused}");
            assert_eq!(one(&format!("address: '127.0.0.1:0', {entry}")), "", "{entry}");
        }
    }

    #[test]
    fn an_entry_that_contradicts_itself_is_refused_with_a_fix() {
        for (entry, expected) in [
            ("protocol: SSL", "needs a certificate"),
            (&*format!("protocol: PLAINTEXT, {TLS}"), "does not encrypt"),
            ("protocol: SSL, tls: { certificate: c, key: k, client_auth: required }", "client_ca"),
            ("protocol: PLAINTEXT, mechanisms: [PLAIN]", "does not use SASL"),
            (
                "protocol: SASL_PLAINTEXT, mechanisms: []",
                "no client could authenticate, because `mechanisms` is empty",
            ),
        ] {
            let refused = one(&format!("address: '127.0.0.1:0', {entry}"));
            assert!(refused.contains(expected) && refused.contains("; fix: "), "{entry}: {refused}");
        }
        let entry = "{ name: A, address: '127.0.0.1:0', protocol: PLAINTEXT }";
        assert!(refusal(&format!("listeners: [{entry}, {entry}]")).contains("two listeners"));
    }

    #[test]
    fn access_tokens_need_a_listener_and_a_complete_description() {
        let with = |address: &str, protocol: &str, mechanisms: &str, oauth: &str| {
            let entry =
                format!("name: A, address: '{address}:0', protocol: {protocol}, mechanisms: [{mechanisms}]");
            refusal(&format!("listeners: [{{ {entry} }}]\n{oauth}"))
        };
        let complete = "oauth: { jwks: keys.json, issuer: 'https://login.example', audience: kafka }";
        let local = |mechanisms: &str, oauth: &str| with("127.0.0.1", "SASL_PLAINTEXT", mechanisms, oauth);
        assert_eq!(local("OAUTHBEARER", complete), "");
        assert_eq!(local("OAUTHBEARER", &complete.replace("keys.json", "'https://login.example/keys'")), "");
        for (refused, expected) in [
            (local("OAUTHBEARER", ""), "`oauth` is not configured"),
            (local("SCRAM-SHA-512", complete), "no listener offers OAUTHBEARER"),
            (local("OAUTHBEARER", "oauth: { jwks: keys.json, audience: kafka }"), "oauth.issuer is not set"),
            (local("OAUTHBEARER", "oauth: { jwks: keys.json, issuer: i }"), "oauth.audience is not set"),
            (local("OAUTHBEARER", "oauth: { issuer: i, audience: kafka }"), "oauth.jwks is not set"),
            (
                local("OAUTHBEARER", &complete.replace("keys.json", "'http://login.example/keys'")),
                "not an https URL",
            ),
            (with("0.0.0.0", "SASL_PLAINTEXT", "OAUTHBEARER", complete), "tokens without encryption"),
        ] {
            assert!(refused.contains(expected) && refused.contains("; fix: "), "{expected}: {refused}");
        }
    }
}
