//! What protects a completed family from clients that still use its source.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The watch of a completed family's source cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourceWatch {
    /// Whether the family no longer needs the source: its quiet period has passed, the target has all of its
    /// records, and no consumer waits there.
    pub can_switch_off: bool,
    /// When the source can be switched off, and what protects the family until then.
    pub summary: String,
    /// When the quiet period ends, in milliseconds since the epoch. Until then, late writes are copied without
    /// a command.
    pub quiet_until_ms: i64,
    /// When the source was last observed, in milliseconds since the epoch; null if this service has not yet.
    #[schema(required)]
    pub observed_ms: Option<i64>,
    /// The topics that have had late writes, sorted by name.
    pub late_writes: Vec<LateWrites>,
    /// The groups that have consumers waiting on the source, sorted by name.
    pub held_groups: Vec<HeldGroup>,
}

/// The records that producers have written to a topic of the source since the completion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LateWrites {
    /// Topic name.
    pub topic: String,
    /// The records that were copied to the target.
    pub copied: u64,
    /// The records that only the source has.
    pub uncopied: u64,
    /// When the last one was observed, in milliseconds since the epoch.
    pub last_write_ms: i64,
}

/// A completed group whose consumers wait on the source without partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldGroup {
    /// Consumer group ID.
    pub group: String,
    /// The `client.id` and host of each consumer.
    pub members: Vec<String>,
}
