//! Writes the fetched batches to the other cluster.
//!
//! The [`appender`] serves the bundled broker, which accepts the source's offsets. The [`producer`] serves a cluster
//! that assigns its own, and most other modules keep those offsets exact.

pub(crate) mod appender;
mod empty_transactions;
pub mod filling;
mod history;
mod identical;
mod late_start;
mod loss;
pub mod padding;
pub(crate) mod producer;
pub(crate) mod rival;
pub(crate) mod tail;
pub(crate) mod worker_append;
pub(crate) mod worker_produce;
