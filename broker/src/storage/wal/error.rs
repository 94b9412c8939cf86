//! Why the WAL accepts no records, or does not open.

use std::{fmt, io};

use towpath_env::Problem;
use uuid::Uuid;

use super::disk::is_full;

/// Why a record is not durable, or not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.problem())]
pub enum WalError {
    /// The disk is full. Recovers by itself once space is freed.
    Full,
    /// The object store does not answer. Recovers by itself once it does.
    Unavailable {
        /// How long the oldest write has been waiting.
        waited_ms: u64,
        /// The last request that has failed since.
        last: Option<Box<StoreFailure>>,
    },
    /// Another broker of the same id has taken over; this one acknowledges nothing more.
    Fenced(FencedBy),
    /// Writing failed permanently; the broker must restart. Nothing was acknowledged that is not durable.
    Failed(Problem),
    /// The broker is stopping.
    Closed,
}

impl WalError {
    /// The WAL has failed permanently because of a bug.
    pub(super) fn bug(what: impl fmt::Display) -> WalError {
        WalError::Failed(Problem::new(
            format!("bug: {what}"),
            "report this as a bug, then restart the broker",
        ))
    }

    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            WalError::Full => Problem::new("the WAL's disk is full", "free space in the data directory"),
            WalError::Unavailable { waited_ms: 0, last: Some(failure) } => failure.problem(),
            WalError::Unavailable { waited_ms, last } => {
                let message = format!("no write to the object store has succeeded for {waited_ms} ms");
                match last {
                    Some(failure) => failure.problem().within(format!("{message}, last")),
                    None => Problem::new(message, "check the store and the network to it"),
                }
            }
            WalError::Fenced(by) => Problem::new(
                format!("{by} has taken over from this broker, which must stop"),
                "make sure that only one process runs with this node_id and --store; a broker that its cluster declared down joins again by itself",
            ),
            WalError::Failed(problem) => problem.clone().within("the WAL failed"),
            WalError::Closed => Problem::without_fix("the broker is stopping"),
        }
    }
}

/// A failed request to the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFailure {
    /// The kind of request, such as `put`.
    pub request: &'static str,
    pub object: String,
    /// The store's error, or that it did not answer.
    pub reason: String,
    /// What to do about it.
    pub fix: String,
}

impl StoreFailure {
    /// What failed, and what to do about it.
    fn problem(&self) -> Problem {
        let StoreFailure { request, object, reason, fix } = self;
        Problem::new(format!("{request} {object}: {reason}"), fix)
    }
}

impl fmt::Display for StoreFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.problem())
    }
}

/// The broker that has taken over from another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FencedBy {
    /// The broker id that both use.
    pub node_id: i32,
    /// The epoch of the successor's registration.
    pub epoch: i64,
    /// The address that the successor advertises to clients.
    pub address: String,
}

impl fmt::Display for FencedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FencedBy { node_id, epoch, address } = self;
        write!(f, "another broker {node_id} at {address} (epoch {epoch})")
    }
}

/// Why a WAL does not open.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.problem())]
pub enum WalOpenError {
    /// The directory cannot be read or written.
    Io {
        /// What failed, with the path of the file or directory.
        what: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another broker uses the directory.
    InUse {
        /// The WAL's directory.
        directory: String,
    },
    /// The object store could not be read or written.
    Store(Box<StoreFailure>),
    /// A slot of an object WAL does not hold what was written: acknowledged records are lost.
    Slot {
        /// The slot.
        object: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A slot of an object WAL is missing, and others show that it existed: acknowledged records may be lost.
    Missing {
        /// The slot.
        object: String,
        /// The evidence that it existed.
        because: String,
    },
    /// Another broker started under the same id while this one started.
    Superseded(FencedBy),
    /// The other kind of WAL may hold acknowledged records.
    OtherKind {
        /// The kind that the store names.
        bound: &'static str,
        /// The configured kind.
        asked: &'static str,
    },
    /// Damage before the last record known to be on disk: acknowledged records are lost.
    Damaged {
        file: String,
        /// The byte position in the file.
        position: u64,
        /// The sequence number expected there.
        sequence: u64,
    },
    /// The store belongs to another disk WAL.
    OtherWal {
        /// The id in the store.
        expected: Uuid,
        /// The id on disk, or `none`.
        found: String,
    },
    /// The store is not bound to a WAL yet, but the WAL in this directory holds records.
    UnknownToStore {
        /// The id on disk.
        found: Uuid,
    },
    /// Records between what the store holds and what this WAL holds are missing.
    Gap {
        /// The end of what the store holds (exclusive).
        trimmed_to: u64,
        /// First sequence of the WAL.
        first: u64,
        /// One past its last.
        end: u64,
    },
}

impl WalOpenError {
    /// Wraps an I/O error of what was tried.
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> WalOpenError {
        let what = what.into();
        move |source| WalOpenError::Io { what, source }
    }

    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        match self {
            WalOpenError::Io { what, source } => {
                Problem::new(format!("cannot {what}: {source}"), io_fix(source))
            }
            WalOpenError::InUse { directory } => Problem::new(
                format!("{directory} is in use by another broker"),
                "stop the other broker first, or give this broker its own data directory",
            ),
            WalOpenError::Store(failure) => failure.problem().within("the WAL in the store"),
            WalOpenError::Slot { object, reason } => {
                Problem::new(format!("the WAL's slot {object} is corrupt: {reason}"), RESTORE)
            }
            WalOpenError::Missing { object, because } => {
                Problem::new(format!("the WAL's slot {object} is missing: {because}"), RESTORE)
            }
            WalOpenError::Superseded(by) => Problem::new(
                format!("{by} started at the same time and has taken over"),
                "make sure that only one broker with this node_id runs on this store",
            ),
            WalOpenError::OtherKind { bound, asked } => Problem::new(
                format!(
                    "the {bound} WAL of this broker was not closed cleanly and may contain acknowledged records that \
                     a start with the {asked} WAL would not read"
                ),
                format!(
                    "start once with --wal {bound} and stop it with SIGTERM, or accept the loss with --accept-wal-loss"
                ),
            ),
            WalOpenError::Damaged { file, position, sequence } => Problem::new(
                format!(
                    "WAL file {file} is corrupt at byte {position} (sequence {sequence}), and later records show \
                     that it was synced"
                ),
                "restore the file, or accept the loss of its records with --accept-wal-loss",
            ),
            WalOpenError::OtherWal { expected, found } => Problem::new(
                format!("the store expects disk WAL {expected}, but this directory contains {found}"),
                "mount the correct data directory, or accept the loss of the expected WAL's records with \
                 --accept-wal-loss",
            ),
            WalOpenError::UnknownToStore { found } => Problem::new(
                format!(
                    "the store has no registered WAL, but this directory contains WAL {found} with records: this is \
                     a different store, or it was emptied"
                ),
                "specify the correct store, or discard the WAL's records with --accept-wal-loss",
            ),
            WalOpenError::Gap { trimmed_to, first, end } => Problem::new(
                format!(
                    "the store has all records below WAL sequence {trimmed_to}, but this WAL contains \
                     {first}..{end}: it is an old copy"
                ),
                "mount the correct data directory, or accept the loss with --accept-wal-loss",
            ),
        }
    }
}

impl From<WalOpenError> for Problem {
    fn from(error: WalOpenError) -> Problem {
        error.problem()
    }
}

/// The fix for a slot that does not hold what was written.
const RESTORE: &str = "restore an earlier version of the object, or accept the loss of its records with \
     --accept-wal-loss";

fn io_fix(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => {
            "let the broker's user read and write there; after a run as another user, use chown -R"
        }
        _ if is_full(source) => "free space on that disk, or choose another with --data",
        _ => "check that disk and the system's log, or choose another with --data",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_full_disk_has_its_path_and_a_fix() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        let error = WalOpenError::io("create a file of the WAL in /data/wal")(full).to_string();
        assert_eq!(
            error,
            "cannot create a file of the WAL in /data/wal: no storage space; fix: free space on that disk, or \
             choose another with --data"
        );
    }
}
