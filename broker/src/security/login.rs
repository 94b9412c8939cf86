//! The SASL state of one connection (KIP-43, KIP-152, KIP-368).
//!
//! ```text
//!            SaslHandshake            last SaslAuthenticate
//! (nothing) ───────────────► exchange ─────────────────────► session
//!                               │  ▲                            │
//!                 wrong proof   ▼  └───── SaslHandshake ────────┘
//!                            failed: one response, then the connection ends
//! ```
//! While a client re-authenticates, its session continues. After a rejected token, the exchange continues for
//! one more message, and then it has failed (RFC 7628).

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use tokio::sync::Notify;
use towpath_env::Env;
use towpath_wire::client::Mechanism;
use towpath_wire::scram::Hash;

use super::Users;
use super::oauth::{AccessTokens, TokenMessage};
use super::scram::{Challenge, Greeting, Rejection};
use crate::principal::Principal;

/// Bytes of random values in a nonce.
const NONCE_BYTES: usize = 24;

/// Why a message is refused that names nobody, no password, or another user to act for.
const MALFORMED: &str = "the client's message is malformed or incomplete; fix: set the username and password in the client, without a \
     different authorization id";
/// The same, for the last message of SCRAM.
const MALFORMED_PROOF: &str = "the client's final SCRAM message is malformed or has the wrong nonce, so its password was not \
                               checked; fix: upgrade the client library to a version that follows RFC 5802";
/// The same, for a message that should have a token.
const MALFORMED_TOKEN: &str = "the client's message is malformed or has no access token; fix: check the client's settings for OAUTHBEARER";
/// What a client reads whose token is refused. As in Apache Kafka, only the broker's log says why.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// One connection's login.
#[derive(Default)]
pub struct Login {
    state: Mutex<State>,
    /// Told once the client has logged in.
    done: Notify,
}

#[derive(Default)]
struct State {
    session: Option<Session>,
    exchange: Option<Exchange>,
    /// Whether its messages come without Kafka's headers.
    in_tokens: bool,
    has_failed: bool,
}

/// A client that has logged in.
#[derive(Clone, Debug)]
struct Session {
    principal: Principal,
    mechanism: Mechanism,
    /// On the environment's monotonic clock; `None`: it does not end.
    ends_at: Option<Duration>,
}

/// A login that has begun.
struct Exchange {
    mechanism: Mechanism,
    /// What the client has to answer, after the first message of SCRAM.
    challenge: Option<Challenge>,
    /// Whether its token was refused. It has to acknowledge that.
    is_refused: bool,
}

/// The broker's answer to a message that it accepts.
pub enum Step {
    /// The client must answer this.
    Continue(String),
    /// The client's token is refused, and it must acknowledge that.
    Refuse(Refused),
    /// The client has logged in.
    Done {
        /// The broker's last message.
        message: String,
        /// How long the session lasts; `None`: it does not end.
        lifetime: Option<Duration>,
    },
}

/// Why a login failed.
pub struct Refused {
    /// For the client, as Apache Kafka says it. Does not tell whether the user exists.
    pub message: String,
    /// For the broker's log; `None`: it was logged before.
    pub reason: Option<String>,
}

impl Login {
    /// Who sends a request of this API now.
    ///
    /// # Errors
    /// Why the client may not send it, with a fix.
    pub fn admit(&self, api_key: i16, now: Duration) -> Result<Principal, &'static str> {
        let state = self.state.lock();
        match &state.session {
            Some(Session { principal, ends_at, .. })
                if ends_at.is_none_or(|end| now < end) || is_part_of_login(api_key) =>
            {
                Ok(principal.clone())
            }
            None if is_part_of_login(api_key) => Ok(Principal::anonymous()),
            Some(_) => Err(
                "the client's session has expired, and the client did not re-authenticate; fix: use a client that \
                 re-authenticates (KIP-368) and renews its access token, or raise connections_max_reauth_ms",
            ),
            None => Err(
                "the client has not authenticated; fix: set security.protocol to this listener's protocol, and set \
                 sasl.mechanism, username and password",
            ),
        }
    }

    /// Whether the client has logged in, now or before.
    pub fn is_done(&self) -> bool {
        self.state.lock().session.is_some()
    }

    pub fn principal(&self) -> Option<Principal> {
        self.state.lock().session.as_ref().map(|session| session.principal.clone())
    }

    /// Waits until the client has logged in, and returns as whom. For one caller.
    pub async fn done(&self) -> Principal {
        loop {
            if let Some(session) = &self.state.lock().session {
                return session.principal.clone();
            }
            self.done.notified().await;
        }
    }

    /// Whether the connection must end after the next response.
    pub fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    /// Whether the client's next frame is a bare SASL message.
    pub fn reads_tokens(&self) -> bool {
        let state = self.state.lock();
        state.in_tokens && state.exchange.is_some()
    }

    /// Begins an exchange, whose messages come without Kafka's headers if it is `in_tokens`. `false`: the
    /// client has logged in, and its session does not end.
    pub fn begin(&self, mechanism: Mechanism, in_tokens: bool) -> bool {
        let mut state = self.state.lock();
        if state.session.as_ref().is_some_and(|session| session.ends_at.is_none()) {
            return false;
        }
        state.exchange = Some(Exchange { mechanism, challenge: None, is_refused: false });
        state.in_tokens = in_tokens;
        true
    }

    /// Gives up: the connection ends after the next response.
    pub fn fail(&self) {
        self.state.lock().has_failed = true;
    }

    /// Takes the client's next message. `None`: no exchange has begun.
    pub async fn step(
        &self,
        message: &[u8],
        users: &Users,
        tokens: Option<&AccessTokens>,
        lifetime: Option<Duration>,
        env: &Env,
    ) -> Option<Result<Step, Refused>> {
        let (exchange, session) = {
            let mut state = self.state.lock();
            (state.exchange.take()?, state.session.clone())
        };
        let mechanism = exchange.mechanism;
        let judged = match &session {
            Some(before) if before.mechanism != mechanism => {
                Err(Refused::another_mechanism(mechanism, before))
            }
            _ => exchange.judge(message, users, tokens, env).await,
        };
        let judged = judged.and_then(|judged| match (judged, &session) {
            (CheckedPermission::Done { principal, .. }, Some(before)) if principal != before.principal => {
                Err(Refused::another_principal(&principal, before))
            }
            (judged, _) => Ok(judged),
        });
        let mut state = self.state.lock();
        Some(match judged {
            Ok(CheckedPermission::Continue(exchange, message)) => {
                state.exchange = Some(exchange);
                Ok(Step::Continue(message))
            }
            Ok(CheckedPermission::Refuse(exchange, refused)) => {
                state.exchange = Some(exchange);
                Ok(Step::Refuse(refused))
            }
            Ok(CheckedPermission::Done { principal, message, valid_for }) => {
                let lifetime = [lifetime, valid_for].into_iter().flatten().min();
                let ends_at = lifetime.map(|lifetime| env.elapsed() + lifetime);
                state.session = Some(Session { principal, mechanism, ends_at });
                self.done.notify_one();
                Ok(Step::Done { message, lifetime })
            }
            Err(refused) => {
                state.has_failed = true;
                Err(if session.is_some() { refused.again() } else { refused })
            }
        })
    }
}

/// What a client may send before it has logged in, and after its session has ended.
fn is_part_of_login(api_key: i16) -> bool {
    const APIS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    APIS.iter().any(|api| *api as i16 == api_key)
}

enum CheckedPermission {
    Continue(Exchange, String),
    Refuse(Exchange, Refused),
    Done {
        principal: Principal,
        /// The broker's last message.
        message: String,
        /// How long what the client has shown stays valid; `None`: for ever.
        valid_for: Option<Duration>,
    },
}

impl Exchange {
    async fn judge(
        self,
        message: &[u8],
        users: &Users,
        tokens: Option<&AccessTokens>,
        env: &Env,
    ) -> Result<CheckedPermission, Refused> {
        let hash = match self.mechanism {
            Mechanism::Plain => return plain(message, users, env).await,
            Mechanism::ScramSha256 => Hash::Sha256,
            Mechanism::ScramSha512 => Hash::Sha512,
            Mechanism::OauthBearer => return self.judge_token(message, tokens, env).await,
        };
        let Some(challenge) = self.challenge else {
            let greeting = Greeting::parse(message).ok_or_else(|| Refused::by(self.mechanism, MALFORMED))?;
            let credential = users.find(&greeting.username, hash).credential;
            let mut random = [0; NONCE_BYTES];
            env.fill(&mut random);
            let nonce: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
            let (challenge, message) = Challenge::new(hash, greeting, credential, &nonce);
            return Ok(CheckedPermission::Continue(Exchange { challenge: Some(challenge), ..self }, message));
        };
        match challenge.verify(message) {
            Ok(message) => Ok(CheckedPermission::by_password(&challenge.username, message)),
            Err(Rejection::Message) => Err(Refused::by(self.mechanism, MALFORMED_PROOF)),
            Err(Rejection::Proof) => Err(Refused::of(
                self.mechanism,
                &challenge.username,
                users.find(&challenge.username, hash).exists,
            )),
        }
    }

    /// Judges a message with an access token (RFC 7628), or the acknowledgement that it was refused.
    async fn judge_token(
        self,
        message: &[u8],
        tokens: Option<&AccessTokens>,
        env: &Env,
    ) -> Result<CheckedPermission, Refused> {
        if self.is_refused {
            return Err(Refused { message: INVALID_TOKEN.to_owned(), reason: None });
        }
        let malformed = || Refused::by(self.mechanism, MALFORMED_TOKEN);
        let TokenMessage { token, user } = TokenMessage::parse(message).ok_or_else(malformed)?;
        // Without one no listener offers this mechanism.
        let tokens = tokens.ok_or_else(malformed)?;
        match tokens.judge(&token, env).await {
            Ok(bearer) => match user.filter(|user| *user != bearer.name) {
                Some(_) => Err(Refused::by(
                    self.mechanism,
                    "the client's authorization id differs from the user in its token; fix: do not set an \
                     authorization id in the client",
                )),
                None => Ok(CheckedPermission::Done {
                    principal: Principal::user(&bearer.name),
                    message: String::new(),
                    valid_for: Some(bearer.valid_for),
                }),
            },
            Err(reason) => {
                let refused = Refused { message: INVALID_TOKEN.to_owned(), reason: Some(reason) };
                Ok(CheckedPermission::Refuse(Exchange { is_refused: true, ..self }, refused))
            }
        }
    }
}

impl CheckedPermission {
    fn by_password(name: &str, message: String) -> CheckedPermission {
        CheckedPermission::Done { principal: Principal::user(name), message, valid_for: None }
    }
}

/// Checks `[other user] NUL name NUL password` (RFC 4616).
async fn plain(message: &[u8], users: &Users, env: &Env) -> Result<CheckedPermission, Refused> {
    let malformed = || Refused::by(Mechanism::Plain, MALFORMED);
    let message = std::str::from_utf8(message).map_err(|_| malformed())?;
    let mut parts = message.split('\0');
    let (Some(other_user), Some(name), Some(password), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(malformed());
    };
    if name.is_empty() || password.is_empty() || !(other_user.is_empty() || other_user == name) {
        return Err(malformed());
    }
    if users.check_password(name, password.to_owned(), env).await {
        return Ok(CheckedPermission::by_password(name, String::new()));
    }
    let exists = [Hash::Sha256, Hash::Sha512].iter().any(|hash| users.find(name, *hash).exists);
    Err(Refused::of(Mechanism::Plain, name, exists))
}

impl Refused {
    fn by(mechanism: Mechanism, reason: &str) -> Refused {
        let message = match mechanism {
            Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
            _ => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                mechanism.name()
            ),
        };
        Refused { message, reason: Some(reason.to_owned()) }
    }

    /// Names a user only if there is one: clients also send passwords where a name should be.
    fn of(mechanism: Mechanism, name: &str, exists: bool) -> Refused {
        let mechanism_name = mechanism.name();
        let reason = if exists {
            format!("wrong password for user {name:?} ({mechanism_name}); fix: correct it in the client")
        } else {
            format!(
                "the user does not exist for {mechanism_name}; fix: correct the username in the client, or create \
                 the user with kafka-configs"
            )
        };
        Refused::by(mechanism, &reason)
    }

    fn another_mechanism(mechanism: Mechanism, before: &Session) -> Refused {
        let message = format!(
            "SASL mechanism '{}' requested by client is not supported for re-authentication of mechanism '{}'",
            mechanism.name(),
            before.mechanism.name()
        );
        Refused { reason: Some(message.clone()), message }
    }

    fn another_principal(principal: &Principal, before: &Session) -> Refused {
        let written = |principal: &Principal| format!("{}.{}", principal.kind(), principal.name());
        let message = format!(
            "Cannot change principals during re-authentication from {}: {}",
            written(&before.principal),
            written(principal)
        );
        Refused { reason: Some(message.clone()), message }
    }

    fn again(self) -> Refused {
        Refused { message: self.message.replace("during authentication", "during re-authentication"), ..self }
    }
}
