//! SASL on one connection: SaslHandshake, then SaslAuthenticate rounds (KIP-43, KIP-152). The same exchange
//! re-authenticates before the session expires (KIP-368).

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::Semaphore;
use towpath_env::Env;

use super::config::{Protocol, split_address};
use super::connection::Connection;
use super::credentials::{Credentials, Kerberos, Sasl};
use super::error::ClientError;
use super::scram::Opening;
use crate::scram::Hash;

/// Limits concurrent SCRAM key derivations. When a cluster restarts, every connection logs in at once, and
/// each would get a thread.
static DERIVATIONS: Semaphore = Semaphore::const_new(4);

/// Authenticates `connection`. Returns the session's lifetime; `None`: it does not expire.
///
/// # Errors
/// [`ClientError::Authentication`], or [`ClientError::WrongProtocol`] when the listener has no SASL.
pub(super) async fn authenticate(
    connection: &Connection,
    protocol: Protocol,
    sasl: &Sasl,
    env: &Env,
) -> Result<Option<Duration>, ClientError> {
    // Boxed, because this future is part of many others.
    let current = Box::new(sasl.current());
    let sasl = &*current;
    let secret = match sasl.reveal_password()? {
        Some(password) => password,
        None if sasl.takes_token() => sasl.access_token(connection.address(), env).await?.text,
        None => String::new(),
    };
    let mut exchange = Exchange { connection, protocol, sasl, lifetime: None };
    exchange.handshake().await?;
    match &sasl.credentials {
        Credentials::Plain(_) => {
            let message = format!("\0{}\0{secret}", sasl.username);
            exchange.round(message.into_bytes()).await?;
        }
        Credentials::ScramSha256(_) => exchange.scram(Hash::Sha256, secret, env).await?,
        Credentials::ScramSha512(_) => exchange.scram(Hash::Sha512, secret, env).await?,
        Credentials::Token(_) | Credentials::Oauth(_) | Credentials::Aws(_) => {
            exchange.bearer(&secret).await.inspect_err(|_| sasl.token_was_rejected(env))?;
        }
        Credentials::Kerberos(login) => exchange.gssapi(login).boxed().await?,
    }
    Ok(exchange.lifetime)
}

struct Exchange<'a> {
    connection: &'a Connection,
    protocol: Protocol,
    sasl: &'a Sasl,
    /// The session's lifetime, from the last response.
    lifetime: Option<Duration>,
}

impl Exchange<'_> {
    /// Kafka 0.11 exchanges SASL messages without a request around them, and rejects a login by closing the
    /// connection.
    fn sends_tokens(&self) -> bool {
        !self.connection.versions().offers(super::Capability::SaslRequests)
    }

    async fn handshake(&self) -> Result<(), ClientError> {
        let request = SaslHandshakeRequest::default()
            .with_mechanism(StrBytes::from_static_str(self.sasl.mechanism_name()));
        // Version 1: the rounds that follow are Kafka requests themselves.
        let answer = match self.connection.send_authenticating(&request, (!self.sends_tokens()).into()).await
        {
            Ok(answer) => answer,
            Err(error) if error.is_outcome_unknown() => return Err(self.no_sasl(&error.to_string())),
            Err(error) => return Err(error),
        };
        *self.sasl.offered.lock() = answer.mechanisms.iter().map(|name| name.as_str().to_owned()).collect();
        match ResponseError::try_from_code(answer.error_code) {
            None => Ok(()),
            Some(ResponseError::IllegalSaslState) => Err(self.no_sasl("it expects no authentication")),
            Some(ResponseError::UnsupportedSaslMechanism) => Err(self.refused(
                format!("it does not offer {}", self.sasl.mechanism_name()),
                format!("set `sasl.mechanism` to one it offers: {}", offered(&answer)),
            )),
            Some(code) => Err(self.refused(code.to_string(), "check the broker's log".to_owned())),
        }
    }

    async fn scram(&mut self, hash: Hash, password: String, env: &Env) -> Result<(), ClientError> {
        let mut random = [0; 24];
        env.fill(&mut random);
        let opening = Opening::new(hash, &self.sasl.username, BASE64.encode(random));
        let server_first = self.text_round(opening.message()).await?;
        let permit = DERIVATIONS.acquire().await;
        // Deriving the key takes milliseconds, too long for a thread that serves connections.
        let proof = tokio::task::spawn_blocking(move || opening.prove(&password, &server_first)).await;
        drop(permit);
        let (proven, message) = match proof {
            Ok(Ok(proof)) => proof,
            Ok(Err(reason)) => return Err(self.not_genuine(reason)),
            Err(error) => return Err(self.not_genuine(error.to_string())),
        };
        let server_final = self.text_round(message).await?;
        proven.verify(&server_final).map_err(|reason| self.not_genuine(reason))
    }

    /// Shows an access token (RFC 7628, section 3).
    async fn bearer(&mut self, token: &str) -> Result<(), ClientError> {
        let extensions: String =
            self.sasl.extensions.iter().map(|(name, value)| format!("{name}={value}\x01")).collect();
        let refusal = self.text_round(format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01")).await?;
        if refusal.is_empty() {
            return Ok(());
        }
        // The client acknowledges what the broker has against the token, and only then the login fails.
        self.round(b"\x01".to_vec()).await?;
        Err(self.refused(refusal, self.check_credentials()))
    }

    /// The Kerberos library blocks while it waits for the KDC, so each step runs on a thread for blocking
    /// work.
    async fn gssapi(&mut self, login: &Kerberos) -> Result<(), ClientError> {
        if self.sends_tokens() {
            let reason =
                "Towpath supports GSSAPI only on brokers with SaslAuthenticate (Kafka 1.0 and later)";
            return Err(self
                .refused(reason.into(), "use SCRAM, PLAIN or a client certificate for this cluster".into()));
        }
        let (login, host) = (login.clone(), split_address(self.connection.address())?.0.to_owned());
        let context = tokio::task::spawn_blocking(move || login.context(&host)).await;
        let mut context = context.map_err(|error| self.not_genuine(error.to_string()))??;
        let mut challenge: Option<Bytes> = None;
        loop {
            let step =
                tokio::task::spawn_blocking(move || (context.respond(challenge.as_deref()), context)).await;
            let (response, stepped) = step.map_err(|error| self.not_genuine(error.to_string()))?;
            match response.map_err(|reason| self.refused(reason, self.check_credentials()))? {
                Some(message) => (context, challenge) = (stepped, Some(self.round(message).await?)),
                None => return Ok(()),
            }
        }
    }

    async fn text_round(&mut self, message: String) -> Result<String, ClientError> {
        let answer = self.round(message.into_bytes()).await?;
        String::from_utf8(answer.to_vec())
            .map_err(|_| self.not_genuine("its message is not UTF-8".to_owned()))
    }

    /// One message each way.
    async fn round(&mut self, message: Vec<u8>) -> Result<Bytes, ClientError> {
        if self.sends_tokens() {
            let response = self.connection.send_token(message.into()).await;
            return response.map_err(|error| match error {
                ClientError::Unreachable { .. } => error,
                _ => self.refused(error.to_string(), self.check_credentials()),
            });
        }
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let version = self.connection.version::<SaslAuthenticateRequest>()?;
        let answer: SaslAuthenticateResponse =
            match self.connection.send_authenticating(&request, version).await {
                Ok(answer) => answer,
                Err(error) if error.is_outcome_unknown() => {
                    return Err(self.refused(error.to_string(), self.check_credentials()));
                }
                Err(error) => return Err(error),
            };
        if let Some(code) = ResponseError::try_from_code(answer.error_code) {
            let reason = answer.error_message.map_or_else(|| code.to_string(), |text| text.to_string());
            return Err(self.refused(reason, self.check_credentials()));
        }
        let lifetime_ms =
            u64::try_from(answer.session_lifetime_ms).ok().filter(|&lifetime_ms| lifetime_ms > 0);
        self.lifetime = lifetime_ms.map(Duration::from_millis);
        Ok(answer.auth_bytes)
    }

    fn check_credentials(&self) -> String {
        match &self.sasl.credentials {
            Credentials::Plain(super::Secret::Literal(_))
            | Credentials::ScramSha256(super::Secret::Literal(_))
            | Credentials::ScramSha512(super::Secret::Literal(_)) => format!(
                "check the user name and the password in the properties file, and that the user exists for {}",
                self.sasl.mechanism_name()
            ),
            Credentials::Plain(secret)
            | Credentials::ScramSha256(secret)
            | Credentials::ScramSha512(secret) => format!(
                "check `sasl.username` and the secret at {secret:?}, and that the user exists for {}",
                self.sasl.mechanism_name()
            ),
            Credentials::Token(secret) => {
                format!(
                    "check issuer, audience and expiry of the token at {secret:?}; the broker's log has the reason"
                )
            }
            Credentials::Oauth(_) => {
                "check the scope and the SASL extensions, and that the cluster accepts this provider's \
                                      issuer and audience; the broker's log has the reason"
                    .to_owned()
            }
            Credentials::Aws(_) => {
                "allow kafka-cluster:Connect in the IAM policy, and check the region, the credentials and \
                                    this machine's clock"
                    .to_owned()
            }
            Credentials::Kerberos(login) => format!(
                "check that the KDC has the principal {}/HOST for the broker's advertised host name, and check the clocks",
                login.service_name()
            ),
        }
    }

    fn not_genuine(&self, reason: String) -> ClientError {
        self.refused(reason, "make sure that the address belongs to the cluster".to_owned())
    }

    fn refused(&self, reason: String, fix: String) -> ClientError {
        ClientError::Authentication {
            address: self.connection.address().to_owned(),
            mechanism: self.sasl.mechanism_name(),
            username: self.sasl.principal_name(),
            reason,
            fix,
        }
    }

    fn no_sasl(&self, reason: &str) -> ClientError {
        let without = if self.protocol.is_tls() { "SSL" } else { "PLAINTEXT" };
        ClientError::WrongProtocol {
            address: self.connection.address().to_owned(),
            protocol: self.protocol,
            reason: format!("it did not accept the SASL handshake: {reason}"),
            fix: format!(
                "set `protocol` to {without} and remove `sasl`, or use the address of a SASL listener"
            ),
        }
    }
}

fn offered(answer: &SaslHandshakeResponse) -> String {
    answer.mechanisms.iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", ")
}
