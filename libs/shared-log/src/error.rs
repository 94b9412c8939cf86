//! Errors of the log and of its store: what failed and what to do.

use thiserror::Error;
use towpath_env::Problem;

use crate::advice;

/// Why a store cannot be used.
#[derive(Debug, Error)]
pub enum StoreError {
    /// URL, environment or folder are wrong, or the store lacks a guarantee without which records would be
    /// lost.
    #[error(transparent)]
    Unusable(#[from] Problem),
    /// A request of the start-up probe failed.
    #[error("{}", self.problem())]
    Request {
        /// The request.
        action: &'static str,
        /// Its object.
        path: String,
        /// The store's error; the message includes it, so it is not a `source`.
        answer: object_store::Error,
    },
    /// A request of the start-up probe timed out, after the store had responded to earlier ones.
    #[error("{}", self.problem())]
    Timeout {
        /// The request.
        action: &'static str,
        /// Its object.
        path: String,
        /// The time limit of a request.
        limit_ms: u128,
    },
}

impl StoreError {
    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            StoreError::Unusable(problem) => problem.clone(),
            StoreError::Request { action, path, answer } => Problem::new(
                format!("store probe: {action} {path}: {}", advice::message(answer)),
                advice::fix(answer),
            ),
            StoreError::Timeout { action, path, limit_ms } => Problem::new(
                format!(
                    "store probe: {action} {path}: no response within {limit_ms} ms, although the store responded to \
                     earlier requests"
                ),
                "check the store's log and load, then restart",
            ),
        }
    }
}

/// Why an operation on the log failed.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum LogError {
    /// A request failed; it had no effect, or one that is safe to repeat.
    Store {
        /// The request.
        action: &'static str,
        /// Its object.
        path: String,
        /// The store's error.
        #[source]
        source: object_store::Error,
    },
    /// A request timed out; nothing was changed.
    Timeout {
        /// The request.
        action: &'static str,
        /// Its object.
        path: String,
        /// The time limit of a request.
        timeout_ms: u64,
    },
    /// An entry was sent and may be in the log now, later, or never.
    #[error("entry {index} at {path} may or may not be in the log; read the log before trying again")]
    Unknown {
        /// The slot it was sent to.
        index: u64,
        /// The slot's object.
        path: String,
    },
    /// An object of the log is damaged.
    Corrupt {
        /// The slot.
        index: u64,
        /// The slot's object.
        path: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// An entry was deleted from the store.
    Hole {
        /// The slot that is empty.
        index: u64,
        /// The slot's object.
        path: String,
        /// A later slot that is taken.
        later: u64,
    },
    /// The checkpoint that has replaced the trimmed entries was deleted from the store.
    NoCheckpoint {
        prefix: String,
        /// The first entry that still counts.
        boundary: u64,
    },
    /// The entries asked for were trimmed.
    #[error("entry {index} of {prefix} is trimmed, up to {boundary}; start from the latest checkpoint")]
    Trimmed {
        /// The log.
        prefix: String,
        /// The entry asked for.
        index: u64,
        /// The first entry that still exists.
        boundary: u64,
    },
    /// An append would leave a hole.
    #[error("entry {index} of {prefix} is past the end, {end}: the log may not have holes")]
    Gap {
        /// The log.
        prefix: String,
        /// The slot asked for.
        index: u64,
        /// The next free slot.
        end: u64,
    },
    /// The entry is too large.
    #[error("an entry of {size_bytes} bytes is larger than {max_bytes}; split it")]
    TooLarge {
        size_bytes: usize,
        /// The bound.
        max_bytes: usize,
    },
    /// Trimming needs a checkpoint that holds what is trimmed.
    #[error(
        "cannot trim {prefix} to {upto}: the latest checkpoint covers {covered} entries; write one first"
    )]
    NotCheckpointed {
        /// The log.
        prefix: String,
        /// The boundary asked for.
        upto: u64,
        /// How far the latest checkpoint reaches.
        covered: u64,
    },
}

impl LogError {
    /// Whether an object of the log is missing or corrupt.
    pub fn is_damage(&self) -> bool {
        matches!(self, LogError::Corrupt { .. } | LogError::Hole { .. } | LogError::NoCheckpoint { .. })
    }

    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        const SILENT: &str = "check that the store is available, then retry";
        if let LogError::Store { source: object_store::Error::NotSupported { source }, .. } = self
            && let Some(violation) = source.downcast_ref::<Problem>()
        {
            return violation.clone();
        }
        match self {
            LogError::Store { source, .. } if towpath_credentials::Error::cause_of(source).is_some() => {
                advice::problem(source)
            }
            LogError::Store { action, path, source } => {
                Problem::new(format!("{action} {path}: {source}"), SILENT)
            }
            LogError::Timeout { action, path, timeout_ms } => {
                Problem::new(format!("{action} {path}: no response within {timeout_ms} ms"), SILENT)
            }
            LogError::Corrupt { index, path, reason } => Problem::new(
                format!("entry {index} at {path} is corrupt: {reason}"),
                "restore the object from a backup or an earlier object version",
            ),
            LogError::Hole { index, path, later } => Problem::new(
                format!("entry {index} at {path} is missing, but entry {later} after it exists"),
                "restore the object from a backup or an earlier object version before you start anything on this store",
            ),
            LogError::NoCheckpoint { prefix, boundary } => Problem::new(
                format!(
                    "the checkpoint in {prefix}/checkpoint that replaces the entries below {boundary} is missing"
                ),
                "restore the object from a backup or an earlier object version",
            ),
            LogError::Unknown { .. }
            | LogError::Trimmed { .. }
            | LogError::Gap { .. }
            | LogError::TooLarge { .. }
            | LogError::NotCheckpointed { .. } => Problem::without_fix(self.to_string()),
        }
    }
}
