//! Towpath's own APIs, which only the linking service, the CLI and other brokers send.

pub(crate) mod describe_brokers;
mod fronts;
pub mod inspect_store;
pub mod link_group;
pub mod link_topics;
pub mod mirror_append;
pub mod peer;
pub mod topic_use;
