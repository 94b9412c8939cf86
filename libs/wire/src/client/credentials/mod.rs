//! SASL credentials of each kind, and their entry in a configuration file.

mod aws;
mod http;
mod kerberos;
mod oauth;
pub(super) mod redact;
mod token;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use towpath_env::Env;

pub use self::aws::AwsIam;
pub use self::kerberos::Kerberos;
pub use self::oauth::OauthClient;
pub use self::redact::Redactor;
pub use self::token::AccessToken;
use self::token::TokenCache;
use super::config::{Mechanism, Secret};
use super::error::ClientError;
use super::learned::Learned;
use super::pace::ConnectionPace;
use super::rotation::{LastValid, PropertiesFile};

/// With this extension, Confluent Cloud authorizes the identity pool instead of the token's subject.
const IDENTITY_POOL: &str = "identityPoolId";

/// How a client authenticates by SASL. Clones share their access token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "SaslEntry", into = "SaslEntry")]
pub struct Sasl {
    /// The user's name, which is not a secret. It may be empty unless there is a password:
    /// [`Sasl::principal_name`].
    pub username: String,
    pub credentials: Credentials,
    /// The SASL extensions of OAUTHBEARER (KIP-342).
    pub extensions: BTreeMap<String, String>,
    /// The name in the cluster's ACLs, if the configuration states it.
    pub(super) acl_name: Option<String>,
    /// Replaces the principal's name in messages if the cluster does not derive that name as Kafka does by
    /// default.
    pub(super) placeholder: Learned<Option<&'static str>>,
    /// The SASL settings of the properties file that Towpath does not support.
    pub(super) ignored: Vec<String>,
    pub(super) pace: ConnectionPace,
    pub(super) file: Learned<Option<PropertiesFile>>,
    pub(super) last_password: Learned<LastValid<PathBuf, String>>,
    /// The mechanisms that a listener has named in the latest handshake.
    pub(super) offered: Learned<Vec<String>>,
    token: TokenCache,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Plain(Secret),
    ScramSha256(Secret),
    ScramSha512(Secret),
    /// An access token that another program renews.
    Token(Secret),
    Oauth(Box<OauthClient>),
    Aws(Box<AwsIam>),
    Kerberos(Box<Kerberos>),
}

impl From<Credentials> for Sasl {
    fn from(credentials: Credentials) -> Sasl {
        Sasl {
            username: String::new(),
            credentials,
            extensions: BTreeMap::new(),
            acl_name: None,
            placeholder: Learned::default(),
            ignored: Vec::new(),
            pace: ConnectionPace::default(),
            file: Learned::default(),
            last_password: Learned::default(),
            offered: Learned::default(),
            token: TokenCache::default(),
        }
    }
}

impl Sasl {
    /// Credentials that consist of a name and one secret: a password, or the access token of OAUTHBEARER.
    pub fn new(mechanism: Mechanism, username: impl Into<String>, secret: Secret) -> Sasl {
        let credentials = match mechanism {
            Mechanism::Plain => Credentials::Plain(secret),
            Mechanism::ScramSha256 => Credentials::ScramSha256(secret),
            Mechanism::ScramSha512 => Credentials::ScramSha512(secret),
            Mechanism::OauthBearer => Credentials::Token(secret),
        };
        Sasl { username: username.into(), ..credentials.into() }
    }

    /// The mechanism's name in the SASL handshake. Amazon MSK accepts an IAM signature as an access token.
    pub fn mechanism_name(&self) -> &'static str {
        match self.credentials {
            Credentials::Plain(_) => Mechanism::Plain.name(),
            Credentials::ScramSha256(_) => Mechanism::ScramSha256.name(),
            Credentials::ScramSha512(_) => Mechanism::ScramSha512.name(),
            Credentials::Token(_) | Credentials::Oauth(_) | Credentials::Aws(_) => {
                Mechanism::OauthBearer.name()
            }
            Credentials::Kerberos(_) => "GSSAPI",
        }
    }

    /// The password of PLAIN or SCRAM.
    pub fn password(&self) -> Option<&Secret> {
        match &self.credentials {
            Credentials::Plain(secret)
            | Credentials::ScramSha256(secret)
            | Credentials::ScramSha512(secret) => Some(secret),
            _ => None,
        }
    }

    /// Whether the listener of the latest login with these credentials also offers `mechanism`.
    pub fn is_offered(&self, mechanism: &str) -> bool {
        self.offered.lock().iter().any(|name| name == mechanism)
    }

    /// Whether the client authenticates with [`Sasl::access_token`].
    pub fn takes_token(&self) -> bool {
        matches!(self.credentials, Credentials::Token(_) | Credentials::Oauth(_) | Credentials::Aws(_))
    }

    /// A valid access token for the broker at `address`. An issued token is reused for most of its lifetime.
    ///
    /// # Errors
    /// The token cannot be read, or its issuer is unreachable or rejects the request.
    pub async fn access_token(&self, address: &str, env: &Env) -> Result<AccessToken, ClientError> {
        match &self.credentials {
            Credentials::Token(secret) => AccessToken::read(secret),
            Credentials::Oauth(client) => self.token.get(env, Box::pin(client.request_token(env))).await,
            Credentials::Aws(iam) => self.token.get(env, Box::pin(iam.sign_token(address, env))).await,
            _ => Err(ClientError::config(
                format!("{} uses no access token", self.mechanism_name()),
                "report this as a bug",
            )),
        }
    }

    /// Makes [`Sasl::access_token`] replace a token that a broker has rejected.
    pub(super) fn token_was_rejected(&self, env: &Env) {
        self.token.hasten_refresh(env);
    }

    /// The principal in the cluster's ACLs, such as `User:towpath`; `None` if it is not known.
    pub fn principal(&self) -> Option<String> {
        self.known_name().map(|name| format!("User:{name}"))
    }

    /// The name of [`Sasl::principal`], for messages. A name that is not known is a placeholder in capitals.
    pub fn principal_name(&self) -> String {
        let placeholder = self.placeholder.lock().map(str::to_owned);
        self.known_name().or(placeholder).unwrap_or_else(|| match &self.credentials {
            _ if self.extensions.contains_key(IDENTITY_POOL) => "IDENTITY POOL".to_owned(),
            Credentials::Token(secret) => format!("SUBJECT OF {secret:?}"),
            Credentials::Oauth(client) => format!("SUBJECT OF CLIENT {}", client.client_id),
            Credentials::Aws(_) => "IAM IDENTITY".to_owned(),
            Credentials::Kerberos(_) => "TICKET OWNER".to_owned(),
            _ => String::new(),
        })
    }

    /// The configured name, or else what Kafka derives by default: the subject of an access token, or the
    /// first component of a Kerberos principal.
    fn known_name(&self) -> Option<String> {
        match &self.credentials {
            _ if self.acl_name.is_some() => self.acl_name.clone(),
            _ if self.placeholder.lock().is_some() => None,
            _ if !self.username.is_empty() => self.file.username().or_else(|| Some(self.username.clone())),
            _ if self.extensions.contains_key(IDENTITY_POOL) => None,
            Credentials::Token(secret) => AccessToken::read(secret).ok()?.subject,
            Credentials::Oauth(_) => self.token.subject(),
            Credentials::Kerberos(kerberos) => kerberos.short_name().map(str::to_owned),
            _ => None,
        }
    }

    pub(super) fn validate(&self) -> Result<(), ClientError> {
        // RFC 7628, section 3.1.
        let is_valid = |(name, value): (&String, &String)| {
            (!name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic()))
                && (!value.is_empty() && value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()))
        };
        if let Some((name, _)) = self.extensions.iter().find(|extension| !is_valid(*extension)) {
            return Err(ClientError::config(
                format!("`{name}` is not a valid SASL extension"),
                "use a name of letters other than `auth`, and a value of printable ASCII characters",
            ));
        }
        match &self.credentials {
            Credentials::Oauth(client) => client.endpoint().map(drop),
            Credentials::Kerberos(login) => login.validate(),
            _ => Ok(()),
        }
    }
}

/// [`Sasl`] as configuration files have it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SaslEntry {
    /// The SASL mechanism (Kafka's `sasl.mechanism`).
    mechanism: SaslMechanism,
    /// The user name; required for `PLAIN` and SCRAM. With other mechanisms, set it only if the name in the
    /// cluster's ACLs is not the token's claim `sub` or the first component of the Kerberos principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    username: Option<String>,
    /// The password; required for `PLAIN` and SCRAM. It is read for each new connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password: Option<Secret>,
    /// An access token for `OAUTHBEARER` that another program renews. It is read for each new connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<Secret>,
    /// The client credentials with which Towpath requests and renews its access tokens for `OAUTHBEARER`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    oauth: Option<OauthClient>,
    /// The SASL extensions of `OAUTHBEARER`, such as Confluent Cloud's `logicalCluster` and `identityPoolId`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    extensions: BTreeMap<String, String>,
    /// Optional settings for `AWS_MSK_IAM`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    aws: Option<AwsIam>,
    /// The principal and keytab for `GSSAPI`. If unset, the ticket in the default credential cache is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    kerberos: Option<Kerberos>,
}

/// The mechanisms of a client, which are more than the bundled broker's listeners offer.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum SaslMechanism {
    #[serde(rename = "PLAIN", alias = "plain")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256", alias = "scram-sha-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512", alias = "scram-sha-512")]
    ScramSha512,
    #[serde(rename = "OAUTHBEARER", alias = "oauthbearer")]
    OauthBearer,
    #[serde(rename = "AWS_MSK_IAM", alias = "aws_msk_iam")]
    AwsMskIam,
    #[serde(rename = "GSSAPI", alias = "gssapi")]
    Gssapi,
}

impl TryFrom<SaslEntry> for Sasl {
    type Error = String;

    fn try_from(entry: SaslEntry) -> Result<Sasl, String> {
        use SaslMechanism as M;
        let SaslEntry { mechanism, username, password, token, oauth, extensions, aws, kerberos } = entry;
        let mismatch = || {
            let (name, wanted) = match mechanism {
                M::Plain => ("PLAIN", "username, password"),
                M::ScramSha256 => ("SCRAM-SHA-256", "username, password"),
                M::ScramSha512 => ("SCRAM-SHA-512", "username, password"),
                M::OauthBearer => ("OAUTHBEARER", "token } or { mechanism: OAUTHBEARER, oauth"),
                M::AwsMskIam => ("AWS_MSK_IAM", "aws"),
                M::Gssapi => ("GSSAPI", "kerberos"),
            };
            format!("{name} requires different credentials; write {{ mechanism: {name}, {wanted} }}")
        };
        let credentials = match (mechanism, password, token, oauth, aws, kerberos) {
            (M::Plain, Some(password), None, None, None, None) => Credentials::Plain(password),
            (M::ScramSha256, Some(password), None, None, None, None) => Credentials::ScramSha256(password),
            (M::ScramSha512, Some(password), None, None, None, None) => Credentials::ScramSha512(password),
            (M::OauthBearer, None, Some(token), None, None, None) => Credentials::Token(token),
            (M::OauthBearer, None, None, Some(client), None, None) => Credentials::Oauth(client.into()),
            (M::AwsMskIam, None, None, None, iam, None) => Credentials::Aws(iam.unwrap_or_default().into()),
            (M::Gssapi, None, None, None, None, login) => {
                Credentials::Kerberos(login.unwrap_or_default().into())
            }
            _ => return Err(mismatch()),
        };
        let sasl = Sasl { extensions, ..credentials.into() };
        if (sasl.password().is_some() && username.is_none())
            || (!sasl.extensions.is_empty() && !matches!(mechanism, M::OauthBearer))
        {
            return Err(mismatch());
        }
        Ok(Sasl { username: username.unwrap_or_default(), ..sasl })
    }
}

impl From<Sasl> for SaslEntry {
    fn from(Sasl { username, credentials, extensions, .. }: Sasl) -> SaslEntry {
        use SaslMechanism as M;
        let username = Some(username).filter(|name| !name.is_empty());
        let (password, token, oauth, aws, kerberos) = Default::default();
        let entry =
            |mechanism| SaslEntry { mechanism, username, password, token, oauth, extensions, aws, kerberos };
        match credentials {
            Credentials::Plain(secret) => SaslEntry { password: Some(secret), ..entry(M::Plain) },
            Credentials::ScramSha256(secret) => SaslEntry { password: Some(secret), ..entry(M::ScramSha256) },
            Credentials::ScramSha512(secret) => SaslEntry { password: Some(secret), ..entry(M::ScramSha512) },
            Credentials::Token(secret) => SaslEntry { token: Some(secret), ..entry(M::OauthBearer) },
            Credentials::Oauth(client) => SaslEntry { oauth: Some(*client), ..entry(M::OauthBearer) },
            Credentials::Aws(iam) => SaslEntry { aws: Some(*iam), ..entry(M::AwsMskIam) },
            Credentials::Kerberos(login) => SaslEntry { kerberos: Some(*login), ..entry(M::Gssapi) },
        }
    }
}

#[cfg(test)]
mod tests;
