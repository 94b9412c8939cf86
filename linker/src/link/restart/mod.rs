//! Starts a topic again from its first record, or a whole family after the loss of the service's store.

mod fence;
pub mod lost_store;
mod topic;
mod write_back;
