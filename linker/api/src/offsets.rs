//! Whether the records of a family have the same offsets on a Kafka target as on the source.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How the offsets of the two clusters relate. Consumer groups are translated exactly in every state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsetsStatus {
    /// The state of the whole family.
    pub state: OffsetsState,
    /// The same for people.
    pub summary: String,
    /// Present in the state `filling`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filling: Option<FillingProgress>,
    /// The topics in which an offset of one cluster may denote another record on the other cluster.
    pub different_topics: Vec<String>,
    /// Where offsets differ although the link tries to keep them. Each range also raises an alarm.
    pub parted: Vec<PartedOffsets>,
    /// Present if the plan has `offsets: identical`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub searches: Option<SearchesStatus>,
}

/// The results of sample searches by timestamp on both clusters. Empty partitions, and partitions whose
/// offsets differ, do not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchesStatus {
    /// The number of partitions that were searched on both clusters.
    pub compared_partitions: u64,
    /// The number of partitions that have not been searched since the service started.
    pub uncompared_partitions: u64,
    /// The number of partitions in which a search on the target found nothing, although the record is there.
    pub hidden_partitions: u64,
    /// The topics in which a search led to other records on each cluster.
    pub different_topics: Vec<String>,
}

/// Whether an offset that is stored outside Kafka is valid on both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OffsetsState {
    /// Some partitions of the target have not reached the source's log start offset, and are not mirrored
    /// yet.
    Filling,
    /// No mirrored record has another offset, but one cluster lacks offsets that the other has: the mirror
    /// lags or has halted. Also while `searches` has uncompared partitions, and for up to 10 minutes while
    /// it has hidden ones.
    Behind,
    /// Every mirrored record has the same offset on both clusters. The internal topics of Kafka Streams do
    /// not count, nor does a compacted history that `summary` names.
    Identical,
    /// See `different_topics`.
    Different,
}

/// The progress of the filling, summed over the partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FillingProgress {
    /// The offsets that the target has reached.
    pub filled: u64,
    /// The source's log start offsets.
    pub total: u64,
    /// The estimated time until the end.
    pub remaining_ms: u64,
}

/// The ranges of one partition that contain all records whose offsets differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartedOffsets {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The first offset on the source.
    pub source_from: i64,
    /// One past the last offset on the source.
    pub source_to: i64,
    /// The first offset on the target.
    pub target_from: i64,
    /// One past the last offset on the target.
    pub target_to: i64,
}
