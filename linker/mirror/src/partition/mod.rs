//! The state of each mirrored partition, which its fetcher and its writer share.

pub mod batch_times;
pub(crate) mod chunk;
pub mod halts;
pub(crate) mod placement;
pub mod positions;
pub mod replicator;
pub(crate) mod route;
