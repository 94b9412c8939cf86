//! Consumer groups that consume a family's topics on the source cluster although no plan moves them.

use serde::{Deserialize, Serialize};
use towpath_plans::discovery::printable;
use towpath_plans::model::format_rounded;
use utoipa::ToSchema;

/// The groups that would receive no more records once the family is completed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnplannedGroups {
    /// Sorted by activity, then by group ID.
    pub groups: Vec<UnplannedGroup>,
    /// Why groups may be missing from the list; empty if the list is complete.
    pub incomplete: Vec<ListingGap>,
    /// When the groups were last listed, in milliseconds since the epoch; null if they have not been.
    #[schema(required)]
    pub observed_ms: Option<i64>,
}

/// Why a list of groups is incomplete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListingGap {
    /// The request that was denied or failed.
    pub cause: String,
    /// What an operator must do.
    pub fix: String,
}

/// A group of the source cluster that no plan moves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnplannedGroup {
    /// Consumer group ID.
    pub group: String,
    /// `classic`, `consumer`, `streams` or `share`; empty if the cluster does not report types.
    pub group_type: String,
    /// The family's topics that the group subscribes to, or has committed offsets for.
    pub topics: Vec<String>,
    /// Whether the group consumes these topics now.
    pub activity: Activity,
    /// For how long the service has observed neither a member nor a commit on these topics, in milliseconds.
    #[serde(default)]
    pub quiet_ms: u64,
}

/// Whether a group consumes a family's topics now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    /// The group has members that consume the topics.
    Members,
    /// The committed offsets advance without members: a consumer uses `assign()`.
    Committing,
    /// The group has members whose subscriptions the cluster does not show, and no committed offsets.
    UnknownTopics,
    /// The group has committed offsets and no members, and has not been polled for long enough.
    Undecided,
    /// The group has committed offsets that do not advance, and no members.
    Idle,
}

impl std::fmt::Display for UnplannedGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if matches!(self.group_type.as_str(), "streams" | "share") {
            write!(f, "{} ", self.group_type)?;
        }
        let (group, topics) = (printable(&self.group), self.topics.join(", "));
        match self.activity {
            Activity::Members => write!(f, "group {group} has members that consume {topics}"),
            Activity::Committing => write!(f, "group {group} commits offsets of {topics} without members"),
            Activity::UnknownTopics => write!(f, "group {group} has members whose topics are not known"),
            Activity::Undecided => {
                write!(f, "group {group} has committed offsets of {topics} and no members")
            }
            Activity::Idle => write!(
                f,
                "group {group} has committed offsets of {topics}, and no members or commits in the last {}",
                format_rounded(self.quiet_ms)
            ),
        }
    }
}
