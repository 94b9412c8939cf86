//! Errors between this client and a cluster: what failed, whose fault it is, and what to do.

use std::time::Duration;

use kafka_protocol::ResponseError;

/// A failed call. `Clone`, so that callers that waited for the same connection get the same error.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The configuration or the call is invalid.
    #[error("{message}")]
    Config {
        /// What is wrong.
        message: String,
        /// What to change.
        fix: String,
    },
    /// No connection could be made. Nothing was sent.
    #[error("cannot reach {address}: {reason}")]
    Unreachable {
        /// `host:port`.
        address: String,
        /// The operating system's or the resolver's message.
        reason: String,
        /// What to check.
        fix: String,
        /// Whether the cluster advertises the address, and the configuration does not contain it.
        is_advertised: bool,
    },
    /// The TLS handshake failed. Nothing was sent.
    #[error("TLS with {address} failed: {reason}")]
    Tls {
        /// `host:port`.
        address: String,
        /// Why the handshake failed.
        reason: String,
        /// What to change.
        fix: String,
    },
    /// The listener does not use the configured protocol. Nothing was done.
    #[error("{address} does not respond as a Kafka listener with protocol {protocol}: {reason}")]
    WrongProtocol {
        /// `host:port`.
        address: String,
        /// The configured protocol.
        protocol: super::Protocol,
        /// What the listener did.
        reason: String,
        /// What to change.
        fix: String,
    },
    /// The broker refused the credentials, or could not prove its own identity.
    #[error("{address} rejected the {mechanism} authentication of user {username}: {reason}")]
    Authentication {
        /// `host:port`.
        address: String,
        /// The SASL mechanism.
        mechanism: &'static str,
        /// The user's name.
        username: String,
        /// The broker's message.
        reason: String,
        /// What to change.
        fix: String,
    },
    /// The connection ended before the request was written: it was certainly not carried out.
    #[error("connection to {address} lost before {api} was sent: {reason}")]
    Disconnected {
        /// `host:port`.
        address: String,
        /// The API's name.
        api: &'static str,
        /// Why the connection ended.
        reason: String,
    },
    /// The request was written and got no response: it may or may not have been carried out.
    #[error("outcome of {api} at {address} is unknown: {reason}")]
    OutcomeUnknown {
        /// `host:port`.
        address: String,
        /// The API's name.
        api: &'static str,
        /// Why there is no response.
        reason: String,
    },
    /// Too many requests were in flight on the connection for the whole time limit. Nothing was sent.
    #[error(
        "{api} was not sent to {address} within {waited:?}: {in_flight_max} requests are in flight there"
    )]
    Busy {
        /// `host:port`.
        address: String,
        /// The API's name.
        api: &'static str,
        /// How long the call waited.
        waited: Duration,
        /// The connection's limit.
        in_flight_max: usize,
    },
    /// Broker and client have no version of this API in common.
    #[error("{address} does not support {api} {wanted}; it offers {offered}")]
    Unsupported {
        /// `host:port`.
        address: String,
        /// The API's name.
        api: &'static str,
        /// The version or range that this client needs.
        wanted: String,
        /// The range that the broker supports, or `none`.
        offered: String,
    },
    /// The broker predates the oldest supported protocol.
    #[error(
        "{address} runs a version of Kafka before 0.11, which is the oldest version that Towpath supports"
    )]
    TooOld {
        /// `host:port`.
        address: String,
    },
    /// The request cannot be encoded in this version.
    #[error("{api} version {version} cannot be encoded: {reason}")]
    Encode {
        /// The API's name.
        api: &'static str,
        /// The version chosen.
        version: i16,
        /// The field at fault.
        reason: String,
    },
    /// The response violates the protocol; the connection was closed.
    #[error("response to {api} from {address} is malformed: {reason}")]
    Malformed {
        /// `host:port`.
        address: String,
        /// The API's name.
        api: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster currently has no such broker, leader or coordinator.
    #[error("{what} is not known to the cluster")]
    NoBroker {
        /// What was looked for, for example `leader of orders-3`.
        what: String,
    },
    /// An error code of Kafka's for one subject.
    #[error("{api} of {subject}: {} ({}){}", code_name(*.code), .code.code(), message_suffix(.message))]
    Kafka {
        /// The API's name.
        api: &'static str,
        /// What it is about: a partition, a group, a topic.
        subject: String,
        /// Kafka's error code.
        code: ResponseError,
        /// The broker's message, when it sent any.
        message: Option<String>,
    },
}

impl ClientError {
    /// A [`ClientError::Config`].
    pub(super) fn config(message: impl Into<String>, fix: impl Into<String>) -> ClientError {
        ClientError::Config { message: message.into(), fix: fix.into() }
    }

    /// `Err` for a Kafka error code other than 0.
    ///
    /// # Errors
    /// [`ClientError::Kafka`] with the given API, subject and the broker's message.
    pub fn check(
        api: &'static str,
        subject: impl FnOnce() -> String,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), ClientError> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(code) => {
                Err(ClientError::Kafka { api, subject: subject(), code, message: message.map(str::to_owned) })
            }
        }
    }

    /// Whether the same call may succeed later _and_ retrying it cannot carry it out twice.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Unreachable { .. }
            | ClientError::Disconnected { .. }
            | ClientError::Busy { .. }
            | ClientError::NoBroker { .. } => true,
            ClientError::Kafka { code, .. } => code.is_retriable(),
            _ => false,
        }
    }

    /// Whether the cluster lacks the request. Managed services, and brokers with an old
    /// `inter.broker.protocol.version`, advertise requests that they then reject.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, ClientError::Unsupported { .. })
            || self.code() == Some(ResponseError::UnsupportedVersion)
    }

    /// Whether the request may have been carried out although there is no valid response.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, ClientError::OutcomeUnknown { .. } | ClientError::Malformed { .. })
    }

    /// Kafka's error code, if a broker returned one.
    pub fn code(&self) -> Option<ResponseError> {
        match self {
            ClientError::Kafka { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// What to do about it, if known.
    pub fn fix(&self) -> Option<&str> {
        match self {
            ClientError::Config { fix, .. }
            | ClientError::Unreachable { fix, .. }
            | ClientError::Tls { fix, .. }
            | ClientError::WrongProtocol { fix, .. }
            | ClientError::Authentication { fix, .. } => Some(fix),
            ClientError::Unsupported { .. } => Some("upgrade the cluster, or use a feature that it supports"),
            ClientError::TooOld { .. } => {
                Some("upgrade the brokers to Kafka 0.11 or later; the topics can keep their message format")
            }
            ClientError::Kafka { code, .. } => code_fix(*code),
            _ => None,
        }
    }
}

fn message_suffix(message: &Option<String>) -> String {
    message.as_ref().filter(|text| !text.is_empty()).map(|text| format!(": {text}")).unwrap_or_default()
}

fn code_fix(code: ResponseError) -> Option<&'static str> {
    use ResponseError as E;
    Some(match code {
        E::TopicAuthorizationFailed => "grant this user the operation on the topic",
        E::GroupAuthorizationFailed => "grant this user the operation on the group",
        E::ClusterAuthorizationFailed => "grant this user the operation on the cluster",
        E::TransactionalIdAuthorizationFailed => "grant this user the operation on the transactional id",
        E::UnknownTopicOrPartition => "check the topic's name, and that this user may describe it",
        E::GroupIdNotFound => "check the group's name; an empty group's offsets may have expired",
        E::ThrottlingQuotaExceeded => {
            "wait, or raise this user's quota; for topics and partitions, that is controller_mutation_rate"
        }
        E::NonEmptyGroup => "stop the group's members first",
        _ => return None,
    })
}

/// Kafka's own name of an error code, for example `NOT_LEADER_OR_FOLLOWER`.
pub fn code_name(code: ResponseError) -> String {
    if let ResponseError::Unknown(code) = code {
        return format!("ERROR_{code}");
    }
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kafka_error_names_api_subject_code_and_the_brokers_message() {
        let error = ClientError::check("OffsetCommit", || "orders-3 of group a".into(), 25, Some("gone"));
        let text = error.unwrap_err().to_string();
        assert_eq!(text, "OffsetCommit of orders-3 of group a: UNKNOWN_MEMBER_ID (25): gone");
        assert!(ClientError::check("OffsetCommit", String::new, 0, None).is_ok());
    }

    #[test]
    fn an_unknown_outcome_is_never_retriable() {
        let error =
            ClientError::OutcomeUnknown { address: "a:1".into(), api: "Produce", reason: "eof".into() };
        assert!(error.is_outcome_unknown() && !error.is_retriable());
    }
}
