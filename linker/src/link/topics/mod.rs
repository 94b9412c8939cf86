//! Which topics and partitions a link mirrors. [`sync`] compares both clusters, and calls the other modules.

pub mod adopt;
mod awaited_offsets;
pub mod claims;
pub mod create;
mod gone;
pub(crate) mod linked;
pub mod maps;
mod mutations;
pub(crate) mod new_partitions;
pub mod sync;
mod target_partitions;
pub(crate) mod write_back;
