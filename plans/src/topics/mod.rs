//! The topics that an application uses without committing offsets for them. `discover` and the gate `topics`
//! share these rules, so that a proposed plan passes the gate.

mod clients;
mod conventions;
pub mod defaults;
pub mod dual_writes;
pub mod identity;
mod outputs;
mod patterns;
pub mod restart;
#[cfg(test)]
mod tests;

pub use clients::{TopicRequest, client_stem, group_named_by, is_same_application};
pub use conventions::{
    Companion, CompanionKind, Consumer, companions, holds_state, is_per_cluster, is_state_topic,
};
pub use outputs::{may_be_output_of, shows_redeployed_producer};
pub use patterns::similar_topics;

/// A principal that may use more topics beyond those of its groups has a team's permissions, which say little
/// about one application.
pub const PERMITTED_TOPICS_MAX: usize = 4;

/// Whether Apache Kafka marks the topic as internal. Other names that begin with `__` belong to applications.
pub fn is_cluster_topic(name: &str) -> bool {
    matches!(
        name,
        "__consumer_offsets" | "__transaction_state" | "__share_group_state" | "__cluster_metadata"
    )
}
