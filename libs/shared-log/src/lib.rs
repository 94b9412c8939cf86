//! A linearizable log of small entries on an object store, and how to open and test that store.
//!
//! Entry N is the object that a put-if-absent created under the name N: the writer that creates it wins the
//! slot, and every reader sees the same entries in the same order. No server, lock or clock takes part in
//! that decision. The broker's metadata and the linker's journal and evidence are such logs; this crate does
//! not interpret their entries.

#![forbid(unsafe_code)]

pub mod advice;
mod checked_store;
mod checkpoint;
mod entry;
mod error;
mod examine;
pub mod fault;
#[cfg(test)]
mod growth;
mod incomplete_uploads;
mod integrity;
mod lifecycle;
mod log;
mod mounts;
mod open;
mod probe;
mod queue;
mod read;
#[cfg(test)]
mod simulation;
mod spares;
mod tail;
pub mod write_pace;

pub use checked_store::{CHECK_FOLDER, CheckedStore};
pub use error::{LogError, StoreError};
pub use examine::{Examined, Outcome, examine_bucket, is_bucket};
pub use incomplete_uploads::remove_incomplete_uploads;
pub use integrity::IntegrityCheck;
pub use lifecycle::Lifecycle;
pub use log::{Appended, LogOptions, SharedLog};
pub use mounts::check_mount;
pub use open::{
    StoreLocation, StoreRole, abort_multipart_uploads, check_lifecycle, check_lifecycle_in,
    is_missing_folder, list_multipart_uploads, locate_store, locate_store_in, open_store, open_store_in,
};
pub use probe::{CHANGE_INTERVAL, probe};
pub use queue::{Queue, Waiting};
pub use tail::{Polling, Tail};
