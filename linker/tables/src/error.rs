//! The crate's error, whose kind tells the service what to do next.

use serde::{Deserialize, Serialize};
use towpath_shared_log::advice;

use crate::rows::RowsError;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}; fix: {fix}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    pub fix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A later attempt with the same writer may succeed. A commit that fails this way may have been applied.
    Unavailable,
    /// The table has changed since the work was planned. The work can be planned again at once.
    Conflict,
    /// The configuration or the request must change.
    Rejected,
    /// A newer writer owns the table.
    Fenced,
    /// To continue could lose or duplicate rows. A halt is not stored: each round detects it again.
    Halted(HaltKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HaltKind {
    TopicRecreated,
    /// The log no longer has records that the table has.
    Truncated,
    /// Retention deleted records before the writer read them.
    Overtaken,
    /// The cluster's name now leads to a cluster with another ID.
    OtherCluster,
    /// A record cannot be decoded, and the table's file says `invalid: halt`.
    InvalidRecord,
    /// Another program dropped the table, or changed it in a way that the writer cannot follow.
    TableChanged,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>, fix: impl Into<String>) -> Error {
        Error { kind, message: message.into(), fix: fix.into() }
    }

    pub fn unavailable(message: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::Unavailable, message, fix)
    }

    pub fn rejected(message: impl Into<String>, fix: impl Into<String>) -> Error {
        Error::new(ErrorKind::Rejected, message, fix)
    }

    pub(crate) fn conflict() -> Error {
        let fix = "try again; if this repeats, run other programs that commit to the table less often";
        Error::new(ErrorKind::Conflict, "another commit changed the table first", fix)
    }

    pub(crate) fn table_changed(message: impl Into<String>) -> Error {
        let fix = "undo that change in the catalog, or apply the file with a new table name";
        Error::new(ErrorKind::Halted(HaltKind::TableChanged), message, fix)
    }

    pub(crate) fn malformed(cause: impl std::fmt::Display) -> Error {
        let fix =
            "check that the warehouse is reachable, and that no other program has damaged the table's files";
        Error::unavailable(format!("cannot read or write a file of the table: {cause}"), fix)
    }
}

impl From<RowsError> for Error {
    fn from(error: RowsError) -> Error {
        Error::rejected(error.message, error.fix)
    }
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Error {
        // The usual advice names the variables of the environment, but a catalog may have vended the credentials.
        let fix = if advice::is_rate_limited(&error) || towpath_credentials::Error::cause_of(&error).is_some()
        {
            advice::fix(&error)
        } else {
            "check that the warehouse is reachable, and that the service may list, read, write and delete there".to_owned()
        };
        Error::unavailable(format!("a request to the warehouse failed: {error}"), fix)
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        let fix = "check the free space and the permissions of the service's data directory";
        Error::unavailable(format!("cannot use a local file: {error}"), fix)
    }
}

macro_rules! from_format_errors {
    ($($source:ty),*) => {$(
        impl From<$source> for Error {
            fn from(error: $source) -> Error {
                Error::malformed(error)
            }
        }
    )*};
}

from_format_errors!(
    arrow_schema::ArrowError,
    iceberg::Error,
    iceberg::spec::DataFileBuilderError,
    parquet::errors::ParquetError,
    serde_json::Error,
    tokio::task::JoinError
);
