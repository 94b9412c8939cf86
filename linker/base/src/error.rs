//! The errors of the linking service, each with its kind and its fix.

use kafka_protocol::ResponseError;
use thiserror::Error;
use towpath_env::Problem;
use towpath_env::files::FIX;
use towpath_plans::PlanError;
pub use towpath_plans::Side;
use towpath_plans::evidence::ChainError;
use towpath_plans::gates::{Acceptance, Risk};
use towpath_shared_log::{LogError, StoreError};
use towpath_wire::client::ClientError;

/// The component that caused an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Kind {
    /// The request, plan or file.
    Caller,
    /// The source cluster.
    Source,
    /// The target cluster.
    Target,
    /// The object store or the local cache.
    Store,
    /// Towpath itself.
    Bug,
}

impl Kind {
    /// The stable name in JSON output.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// An error of the linking service.
#[derive(Debug, Error)]
#[error("{:#}", self.problem())]
pub enum LinkerError {
    /// A file or setting is wrong; nothing has changed.
    Config {
        /// File, key or line.
        place: String,
        problem: String,
        fix: String,
    },
    /// A plan was rejected; nothing has changed. Each problem has its location and fix.
    #[error("{0}")]
    Plan(#[source] PlanError),
    /// The request cannot be carried out in the present state; nothing has changed.
    Refused {
        problem: String,
        fix: String,
        /// The value of `--accept` that the fix offers.
        risk: Option<Risk>,
    },
    /// A request to a cluster failed or was rejected.
    Cluster {
        side: Side,
        /// What was being done, with topic-partition-offset where there is one.
        what: String,
        #[source]
        error: Box<ClientError>,
    },
    /// A cluster's response prevents the operation. Unlike `Cluster`, this variant has its own fix.
    Answer { side: Side, problem: String, fix: String },
    /// The journal or the evidence could not be written or read.
    #[error("store: {0}")]
    Log(#[source] Box<LogError>),
    /// The stored evidence is not a valid hash chain.
    #[error("store: {0}")]
    Evidence(#[source] Box<ChainError>),
    /// The object store could not be opened.
    #[error("store: {0}")]
    Store(#[source] Box<StoreError>),
    /// Another linking service has taken over.
    Superseded {
        /// The other service, as the journal names it.
        by: String,
    },
    /// The local cache failed; it can be deleted.
    Cache {
        /// The cache's directory.
        place: String,
        problem: String,
    },
    /// A state that the code rules out.
    Bug(String),
}

impl LinkerError {
    /// Attributes the error to the target. Code that serves both clusters reports the source by default.
    pub fn at_target(mut self) -> LinkerError {
        if let LinkerError::Cluster { side, .. } | LinkerError::Answer { side, .. } = &mut self {
            *side = Side::Target;
        }
        self
    }

    /// The Kafka error code, if a cluster returned one.
    pub fn code(&self) -> Option<ResponseError> {
        match self {
            LinkerError::Cluster { error, .. } => error.code(),
            _ => None,
        }
    }

    /// Problem and fix in one line, for logs and steps.
    pub fn one_line(&self) -> String {
        self.to_string().replace('\n', "; ")
    }

    /// Whether a cluster denied a request because the service's principal lacks a permission.
    pub fn is_missing_right(&self) -> bool {
        use kafka_protocol::ResponseError as E;
        let LinkerError::Cluster { error, .. } = self else { return false };
        matches!(
            error.code(),
            Some(
                E::TopicAuthorizationFailed
                    | E::GroupAuthorizationFailed
                    | E::ClusterAuthorizationFailed
                    | E::TransactionalIdAuthorizationFailed
            )
        )
    }

    /// Whether a cluster lacks a request or one of its fields, so that a retry cannot help.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, LinkerError::Cluster { error, .. } if error.is_unsupported() || matches!(**error, ClientError::Encode { .. }))
    }

    /// Whether a cluster could not be connected to; no request was sent.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, LinkerError::Cluster { error, .. } if matches!(**error, ClientError::Unreachable { .. }))
    }

    pub fn kind(&self) -> Kind {
        match self {
            LinkerError::Config { .. } | LinkerError::Plan(_) | LinkerError::Refused { .. } => Kind::Caller,
            LinkerError::Cluster { side: Side::Source, .. }
            | LinkerError::Answer { side: Side::Source, .. } => Kind::Source,
            LinkerError::Cluster { side: Side::Target, .. }
            | LinkerError::Answer { side: Side::Target, .. } => Kind::Target,
            LinkerError::Log(_)
            | LinkerError::Store(_)
            | LinkerError::Evidence(_)
            | LinkerError::Superseded { .. }
            | LinkerError::Cache { .. } => Kind::Store,
            LinkerError::Bug(_) => Kind::Bug,
        }
    }

    /// The message, and the fixes that the error itself carries, if any.
    pub fn problem(&self) -> Problem {
        match self {
            LinkerError::Config { place, problem, fix } => Problem::new(format!("{place}: {problem}"), fix),
            LinkerError::Plan(refused) => match refused.problems.as_slice() {
                [one] => Problem::new(one.placed(), &one.fix),
                several => {
                    let fixes = several.iter().map(|problem| problem.fix.clone()).collect();
                    Problem { message: refused.to_string(), fixes }
                }
            },
            LinkerError::Refused { problem, fix, .. } => Problem::new(problem, fix),
            LinkerError::Cluster { side, what, error } => {
                Problem::without_fix(format!("{side}: {what}: {error}"))
            }
            LinkerError::Answer { side, problem, fix } => Problem::new(format!("{side}: {problem}"), fix),
            LinkerError::Log(error) => error.problem().within("store"),
            LinkerError::Evidence(error) => Problem::new(error.message(), ChainError::FIX).within("store"),
            LinkerError::Store(error) => error.problem().within("store"),
            LinkerError::Superseded { by } => Problem::new(
                format!("{by} has taken over, so this service has stopped"),
                "restart this service with --standby; if the other service should not be active, stop it first",
            ),
            LinkerError::Cache { place, problem } => Problem::new(
                format!("cache {place}: {problem}"),
                "if another service uses this cache, give this service its own `data` directory; otherwise delete \
                 the cache and restart, which rebuilds it",
            ),
            LinkerError::Bug(what) => Problem::new(
                format!("bug: {what}"),
                "report this as a bug, with the last entries of the journal",
            ),
        }
    }

    /// The message and exactly one fix. An error with no fix, or with several, gets the default for its kind.
    pub fn message_and_fix(&self) -> (String, String) {
        let Problem { message, fixes } = self.problem();
        match <[String; 1]>::try_from(fixes) {
            Ok([fix]) => (message, fix),
            Err(_) => (message, self.usual_fix()),
        }
    }

    /// The values of `--accept` that the fix offers.
    pub fn overrides(&self) -> Vec<Acceptance> {
        match self {
            LinkerError::Refused { risk: Some(risk), .. } => vec![Acceptance::from(*risk)],
            _ => Vec::new(),
        }
    }

    /// The fix for an error that has none, or several.
    fn usual_fix(&self) -> String {
        match self {
            LinkerError::Plan(refused) => {
                let file = refused.problems.first().map_or("FILE", |problem| problem.file.as_str());
                format!("correct the listed problems, then check again: towpath plan check {file}")
            }
            LinkerError::Cluster { side: Side::Target, .. } if self.is_missing_right() => {
                "grant the service's principal the missing permissions on the target: `towpath plan permissions FILE \
                 --config SERVICE_FILE` prints the commands"
                    .into()
            }
            LinkerError::Cluster { side, .. } if self.is_missing_right() => format!(
                "grant the service's principal the missing permissions on the {side}: the family's status lists \
                 each one with the command that grants it"
            ),
            LinkerError::Cluster { error, .. } if error.fix() == Some(FIX) => FIX.into(),
            LinkerError::Cluster { error, .. } if error.is_other_cluster() || error.is_advertised_unreachable() => error.fix().unwrap_or_default().into(),
            // The cluster is reachable, but a setting under its `security:` is wrong.
            LinkerError::Cluster { error, .. }
                if matches!(
                    **error,
                    ClientError::Authentication { .. }
                        | ClientError::Config { .. }
                        | ClientError::TooOld { .. }
                        | ClientError::Tls { .. }
                        | ClientError::WrongProtocol { .. }
                ) =>
            {
                error.fix().unwrap_or("correct the cluster's `security:` in the service configuration").into()
            }
            LinkerError::Cluster { side, .. } if self.is_unsupported() => format!(
                "upgrade the {side}, or do without this feature; `towpath doctor` lists what the cluster lacks"
            ),
            // The broker's message may include a fix, because the protocol has no separate field for one.
            LinkerError::Cluster { side, error, .. }
                if matches!(&**error, ClientError::Kafka { message: Some(said), .. } if !said.is_empty()) =>
            {
                format!("correct the error that the {side} reports, then retry; retrying is safe")
            }
            LinkerError::Cluster { side, .. } => format!(
                "check that the {side} is reachable at its addresses under `clusters:` in the service configuration, \
                 then retry; retrying is safe"
            ),
            LinkerError::Log(_) | LinkerError::Store(_) | LinkerError::Evidence(_) => {
                "check that the object store (`store:`) is available and that this service may write to it, then retry".into()
            }
            _ => "check `towpath status` and the service's log".into(),
        }
    }

    /// For `map_err` on a request to `side` while doing `what`.
    pub fn cluster(side: Side, what: impl Into<String>) -> impl FnOnce(ClientError) -> LinkerError {
        let what = what.into();
        move |error| LinkerError::Cluster { side, what, error: Box::new(error) }
    }

    /// Rejects a request that cannot run in the current state.
    pub fn refused(problem: impl Into<String>, fix: impl Into<String>) -> LinkerError {
        LinkerError::Refused { problem: problem.into(), fix: fix.into(), risk: None }
    }

    /// Rejects a request that could run if it accepted `risk`. The fix must name that option.
    pub fn overridable(risk: Risk, problem: impl Into<String>, fix: impl Into<String>) -> LinkerError {
        LinkerError::Refused { problem: problem.into(), fix: fix.into(), risk: Some(risk) }
    }
}

impl From<LogError> for LinkerError {
    fn from(error: LogError) -> LinkerError {
        LinkerError::Log(Box::new(error))
    }
}

impl From<ChainError> for LinkerError {
    fn from(error: ChainError) -> LinkerError {
        LinkerError::Evidence(Box::new(error))
    }
}

impl From<StoreError> for LinkerError {
    fn from(error: StoreError) -> LinkerError {
        LinkerError::Store(Box::new(error))
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::Problem;

    use super::*;

    #[test]
    fn every_error_has_a_message_and_a_fix_of_its_own() {
        let cluster = LinkerError::cluster(Side::Source, "list topics")(ClientError::Unreachable {
            is_advertised: false,
            address: "a:1".into(),
            reason: "refused".into(),
            fix: "start it".into(),
        });
        let log = LogError::Timeout { action: "read", path: "journal/1".into(), timeout_ms: 10 };
        let all = [
            LinkerError::refused("a group is away", "roll it back"),
            LinkerError::Superseded { by: "linking service two".into() },
            LinkerError::Bug("x".into()),
            LinkerError::from(log),
            cluster,
        ];
        for error in all {
            let (message, fix) = error.message_and_fix();
            assert!(!message.is_empty() && !message.contains("fix:"), "{error}: {message}");
            assert!(!fix.is_empty() && !fix.contains('\n'), "{error}: {fix}");
        }
    }

    #[test]
    fn a_missing_right_is_answered_with_its_grant_and_not_with_addresses() {
        let refused = ClientError::check("OffsetFetch", || "ranker".into(), 30, None).unwrap_err();
        let error = LinkerError::cluster(Side::Source, "look at group ranker")(refused);
        assert!(
            error.is_missing_right() && error.message_and_fix().1.starts_with("grant "),
            "{}",
            error.message_and_fix().1
        );
    }

    #[test]
    fn a_refused_login_is_answered_with_the_setting_and_not_with_addresses() {
        let refused = ClientError::Authentication {
            address: "legacy:9093".into(),
            username: "towpath".into(),
            mechanism: "PLAIN",
            reason: "wrong password".into(),
            fix: "correct `sasl.password`".into(),
        };
        let error = LinkerError::cluster(Side::Source, "connect to cluster legacy")(refused);
        assert_eq!(error.message_and_fix().1, "correct `sasl.password`");
    }

    #[test]
    fn a_refused_plan_is_checked_again_under_the_name_that_was_typed() {
        let problem = |line| Problem {
            file: "plans/views.yaml".into(),
            line,
            column: 1,
            message: "unknown field".into(),
            fix: "drop it".into(),
        };
        let refused = LinkerError::Plan(PlanError { problems: vec![problem(1), problem(2)] });
        assert!(refused.message_and_fix().1.ends_with("towpath plan check plans/views.yaml"));
    }
}
