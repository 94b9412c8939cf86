//! The result of `rollback --target-lost`.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use towpath_plans::transition::{GroupState, MoveKind, Repeated};
use utoipa::ToSchema;

use super::{MoveResult, has, parse};

/// The result of a rollback without the target cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetLostOutcome {
    /// Family name.
    pub family: String,
    /// Whether the command was a dry run.
    pub dry_run: bool,
    /// Always true.
    pub target_lost: bool,
    /// One entry per group.
    pub moves: Vec<TargetLostGroup>,
    /// Records that may exist only on the lost cluster; present if the producers had moved there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unwritten: Option<UnwrittenRecords>,
    /// The groups with `redeploy: rolling` that may have instances with the lost cluster's address. Their
    /// owners must redeploy them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub to_redeploy: Vec<String>,
}

/// The result for one group. A group that resumes on the source cluster has the field `repeated`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(untagged)]
pub enum TargetLostGroup {
    /// The group resumes on the source cluster, or would resume there.
    Resumed(ResumedGroup),
    /// The group was not changed.
    Unchanged(UnchangedGroup),
}

impl<'de> Deserialize<'de> for TargetLostGroup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TargetLostGroup, D::Error> {
        match Value::deserialize(deserializer)? {
            json if has(&json, "repeated") => parse(json).map(TargetLostGroup::Resumed),
            json => parse(json).map(TargetLostGroup::Unchanged),
        }
    }
}

impl TargetLostGroup {
    /// Whether the group was actually returned to the source cluster.
    pub fn has_moved(&self) -> bool {
        matches!(self, TargetLostGroup::Resumed(ResumedGroup { result: Some(MoveResult::Moved), .. }))
    }
}

/// A group that resumes on the source cluster from the offsets last committed there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResumedGroup {
    /// Consumer group ID.
    pub group: String,
    /// Always `rollback`.
    pub verb: MoveKind,
    /// `moved`, or null for a dry run.
    #[schema(required)]
    pub result: Option<MoveResult>,
    /// The group's state after the command.
    pub state: GroupState,
    /// The sequence number of the latest move.
    pub attempt: u64,
    /// Number of members that have an assignment on the source cluster; null for a dry run.
    #[schema(required)]
    pub source_members: Option<usize>,
    /// The offset ranges that may be redelivered.
    pub repeated: Vec<Repeated>,
    /// The maximum number of redelivered records; null if the source cluster did not respond in time.
    #[schema(required)]
    pub repeated_max: Option<u64>,
}

/// A group that the rollback did not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnchangedGroup {
    /// Consumer group ID.
    pub group: String,
    /// Always `rollback`.
    pub verb: MoveKind,
    /// `nothing_to_do` if the group already consumes from the source cluster; otherwise `refused`.
    pub result: MoveResult,
    /// The group's state; absent if the rollback was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<GroupState>,
}

/// Records that were produced to the lost cluster and not mirrored back to the source cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnwrittenRecords {
    /// False if the family was not running, so that the service has not seen the lost cluster's end offsets.
    pub known: bool,
    /// The affected partitions; null unless `known`.
    #[schema(required)]
    pub partitions: Option<Vec<Unwritten>>,
}

/// A range of offsets of the lost cluster that the source cluster does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unwritten {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// First offset.
    pub from: i64,
    /// One past the last offset that the service has seen.
    pub to: i64,
}
