//! Topics as Apache Iceberg tables that contain each committed record exactly once.
//!
//! The service opens a [`Writer`] in a [`Catalog`], and runs its rounds over a [`Topic`]. Public futures are
//! boxed, so that no other crate compiles the generic code of Arrow, Parquet and Iceberg.

#![forbid(unsafe_code)]

mod calendar;
mod catalog;
pub mod diff;
pub mod erasure;
mod error;
mod files;
#[cfg(test)]
mod fixture;
mod kafka_columns;
pub mod maintenance;
pub mod rows;
mod snapshot;
mod state;
mod storage;
mod table;
mod topic;
mod verdict;
mod writer;

pub use catalog::{Catalog, Checked, RestAuth, RestSettings, Secret};
pub use error::{Error, ErrorKind, HaltKind, Result};
pub use state::{Moved, Position, State};
pub use storage::{Host, OpenStore, Upload, Uploads};
pub use table::{Status, Table};
pub use topic::{Compaction, Fetched, Topic, TopicInfo, TopicRecord};
pub use verdict::{Finding, Verdict};
pub use writer::{Gap, Move, Observer, Round, Writer, Written};
