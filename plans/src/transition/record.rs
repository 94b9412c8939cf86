//! The durable state of a move: one record per group, which is journaled before the effects of each state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::commit_metadata::MetadataKind;
use crate::{PlanHash, Side};

/// The direction of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum MoveKind {
    /// From source to target.
    Cutover,
    /// From target to source.
    Rollback,
}

impl MoveKind {
    /// The side that the group leaves.
    pub fn leaving(self) -> Side {
        match self {
            Self::Cutover => Side::Source,
            Self::Rollback => Side::Target,
        }
    }

    /// The state at rest on the side that the group leaves: where a failed move ends.
    pub fn origin_state(self) -> GroupState {
        match self {
            Self::Cutover => GroupState::OnSource,
            Self::Rollback => GroupState::OnTarget,
        }
    }

    /// The state at rest on the side that the group moves to.
    pub fn destination_state(self) -> GroupState {
        match self {
            Self::Cutover => GroupState::OnTarget,
            Self::Rollback => GroupState::OnSource,
        }
    }
}

/// The state of a group. [`GroupMove::verb`] gives the direction of a move in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::VariantArray)]
pub enum GroupState {
    /// At rest; the route is `source`.
    OnSource,
    /// Gates are evaluated. Nothing has changed yet.
    Preflight,
    /// The members on the side that the group leaves are being stopped. Usually they commit, revoke their
    /// partitions, and stay in the group.
    Fencing,
    /// The fence is in place, and the mirror is catching up with the records from before the fence.
    Draining,
    /// The fenced group's committed offsets are read and translated.
    FinalOffsets,
    /// The point of no return: the final offsets are in the journal, and the switch is in progress.
    Recorded,
    /// Rollback only: the fence member has committed the final offsets on the source, and is leaving.
    /// Recovery does not repeat the commit, because the consumers may already have resumed.
    Committed,
    /// The group may consume on its new side. Its offsets and first commits are being checked.
    Verifying,
    /// At rest; the route is `target`, and the fence on the source is in place.
    OnTarget,
    /// The target was lost. The consumers resume on the source from the offsets that were last synced back.
    /// The route on the target is updated as soon as the target responds.
    SourceOnly,
    /// A move failed before `Recorded`. The offsets, the route and the fence are being restored.
    Undoing,
    /// The rollback window is being closed, and the fence is being released.
    Completing,
    /// The group is an ordinary group of the target. A rollback is no longer possible.
    Completed,
    /// The group is on the source, and is being removed from the link.
    Cancelling,
    /// The group is on the source, and is no longer linked.
    Cancelled,
}

impl GroupState {
    /// Every state, in lifecycle order.
    pub const ALL: &[GroupState] = <GroupState as strum::VariantArray>::VARIANTS;

    /// Whether no operation is in progress.
    pub fn is_at_rest(self) -> bool {
        matches!(self, Self::OnSource | Self::OnTarget) || self.is_over()
    }

    /// Whether the state is final, so that no further operation can begin.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Completed | Self::Cancelled)
    }

    /// Whether a move has begun and has not reached its point of no return.
    pub fn is_before_record(self) -> bool {
        matches!(self, Self::Preflight | Self::Fencing | Self::Draining | Self::FinalOffsets)
    }
}

/// Completes the sentence "group NAME is …".
impl std::fmt::Display for GroupState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::OnSource => "on the source",
            Self::Preflight => "in preflight",
            Self::Fencing => "being fenced",
            Self::Draining => "fenced and draining",
            Self::FinalOffsets => "fenced, with its final offsets being read",
            Self::Recorded => "past the record step, being switched",
            Self::Committed => "committed on the source, with its fence being removed",
            Self::Verifying => "switched and being verified",
            Self::OnTarget => "on the target",
            Self::SourceOnly => "on the source, with its target lost",
            Self::Undoing => "being restored",
            Self::Completing => "being completed",
            Self::Completed => "permanently on the target",
            Self::Cancelling => "being unlinked",
            Self::Cancelled => "on the source and no longer linked",
        })
    }
}

/// The route of a group at the target: where its members may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Route {
    /// On the source. Members on the target are held, or forwarded to the source with `redeploy: rolling`.
    Source,
    /// On neither side.
    Draining,
    /// On the target.
    Target,
}

/// Towpath's membership that keeps a group from consuming on the source, with the data needed to take it over
/// after a restart. A fence member makes the coordinator reject all consumers. A holder leads the group and
/// assigns them no partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceHold {
    /// The member ID that the coordinator assigned.
    pub member_id: String,
    /// The link's `group.instance.id`.
    pub instance_id: String,
    /// The generation in which the membership was confirmed.
    pub generation: i32,
    /// When SyncGroup and a heartbeat confirmed the membership, in milliseconds since the epoch.
    pub since_ms: i64,
    /// The assignors that a holder offers. Empty for a fence member, which uses its own protocol.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub assignors: Vec<String>,
    /// The session timeout that the coordinator granted, in milliseconds; absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_timeout_ms: Option<u64>,
}

/// How Towpath keeps a group from consuming on a Kafka cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldKind {
    /// A member with its own protocol, so that the coordinator rejects every consumer's JoinGroup request.
    Fence,
    /// The leader of a classic group, which assigns no partitions to the consumers.
    Holder,
    /// Members of a KIP-848 group that own the partitions. The journaled membership is their anchor's.
    Seats,
    /// No member. The group stays empty, so that the commits of a consumer that uses `assign()` are visible.
    Watch,
}

impl FenceHold {
    const WATCH_PREFIX: &str = "(watch) ";
    /// The prefix of the instance IDs of Towpath's members in a KIP-848 group.
    pub const SEATS_PREFIX: &str = "!towpath-";

    /// The journal has no field for the kind, and only this function knows how the other fields encode it.
    pub fn kind(&self) -> HoldKind {
        if self.generation < 0 && self.member_id.starts_with(Self::WATCH_PREFIX) {
            HoldKind::Watch
        } else if self.instance_id.starts_with(Self::SEATS_PREFIX) {
            HoldKind::Seats
        } else if self.assignors.is_empty() {
            HoldKind::Fence
        } else {
            HoldKind::Holder
        }
    }

    /// Whether consumers can be members of the group meanwhile.
    pub fn admits_members(&self) -> bool {
        match self.kind() {
            HoldKind::Holder | HoldKind::Seats | HoldKind::Watch => true,
            HoldKind::Fence => false,
        }
    }

    /// The watch that replaces this holder. An earlier version takes it for an expired holder, and holds the
    /// group again.
    pub fn to_watch(&self, since_ms: i64) -> FenceHold {
        FenceHold {
            member_id: format!("{}{since_ms}", Self::WATCH_PREFIX),
            generation: -1,
            session_timeout_ms: None,
            since_ms,
            ..self.clone()
        }
    }
}

/// A committed offset on one side: the next record to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Position {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset, -1 where nothing was committed.
    pub offset: i64,
    /// The metadata committed with it.
    #[schema(required)]
    pub metadata: Option<String>,
}

impl Position {
    /// Indexes `positions` by topic and partition. The first offset of a partition counts.
    pub fn by_partition(positions: &[Position]) -> BTreeMap<(&str, i32), &Position> {
        let mut index = BTreeMap::new();
        for at in positions {
            index.entry(at.key()).or_insert(at);
        }
        index
    }

    /// The key in [`Position::by_partition`].
    pub fn key(&self) -> (&str, i32) {
        (self.topic.as_str(), self.partition)
    }

    /// Whether both offsets belong to the same partition.
    pub fn is_of_same(&self, other: &Position) -> bool {
        (&self.topic, self.partition) == (&other.topic, other.partition)
    }

    /// Whether `positions` has the same offset for this partition.
    pub fn is_among(&self, positions: &[Position]) -> bool {
        positions.iter().any(|at| at.is_of_same(self) && at.offset == self.offset)
    }
}

/// How a final offset was determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The group committed it.
    Committed,
    /// The log start offset. The group had no committed offset, and either the plan has
    /// `uncommitted: earliest` or the partition was empty before the move.
    Earliest,
    /// The end offset. The group had no committed offset, and the plan has `uncommitted: latest`.
    Latest,
}

/// The offset at which a group resumes in one partition, on each cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FinalPosition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Next record to read on the source.
    pub source_offset: i64,
    /// Next record to read on the target: the exact translation.
    pub target_offset: i64,
    /// How the offset was determined.
    pub origin: Origin,
    /// The metadata committed with it.
    #[schema(required)]
    pub metadata: Option<String>,
    /// How many offsets the group may consume again on its new cluster, so that it skips no direct write.
    /// Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated_offsets: Option<u64>,
    /// The only cluster on which `metadata` is valid, because it may refer to offsets that differ on the other
    /// cluster. Omitted if both clusters get the metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata_only_on: Option<Side>,
}

impl FinalPosition {
    /// The next offset to read on this side.
    pub fn offset_on(&self, side: Side) -> i64 {
        match side {
            Side::Source => self.source_offset,
            Side::Target => self.target_offset,
        }
    }

    /// The metadata to commit on this side.
    pub fn metadata_on(&self, side: Side) -> Option<String> {
        if self.metadata_only_on == Some(side.other()) { None } else { self.metadata.clone() }
    }

    /// Whether the group resumes without metadata that may list records that it has finished.
    pub fn loses_metadata(&self) -> bool {
        self.metadata_only_on.is_some() && MetadataKind::of(self.metadata.as_deref()) == MetadataKind::Unknown
    }

    /// The offset to commit on the source.
    pub fn at_source(&self) -> Position {
        Position {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.source_offset,
            metadata: self.metadata_on(Side::Source),
        }
    }
}

/// A range of source offsets in one partition that may be redelivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Repeated {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset at which the group resumes.
    pub from: i64,
    /// The exclusive upper bound of what the group can have consumed on the target.
    pub to: i64,
}

impl Repeated {
    /// An upper bound, because not every offset has a record.
    pub fn records(&self) -> u64 {
        u64::try_from(self.to - self.from).unwrap_or(0)
    }
}

/// The outcome of the last move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LastMove)]
pub struct Outcome {
    /// The direction of the move.
    pub verb: MoveKind,
    /// The attempt number of the move.
    pub attempt: u64,
    /// How the move ended.
    pub result: MoveConclusion,
    /// When the move ended, in milliseconds since the epoch.
    pub at_ms: i64,
}

/// The end of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MoveConclusion {
    /// The group is on its new side.
    Moved {
        /// The problems that were found during the move or its verification.
        alarms: Vec<String>,
    },
    /// A gate blocked the move before it changed anything.
    Refused {
        /// Which gate and why.
        reason: String,
    },
    /// The move failed or was aborted before the record step, and was undone.
    Undone {
        /// What failed.
        reason: String,
    },
}

/// The journal's record of one group, from which a move is finished or undone after a crash. A joint move
/// with the producers also depends on their record; see [`super::ProducersMove::decided`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMove {
    /// The name of the family.
    pub family: String,
    /// The group's id.
    pub group: String,
    /// The state of the group.
    pub state: GroupState,
    /// The direction of the move in progress, if there is one.
    #[schema(required)]
    pub verb: Option<MoveKind>,
    /// The number of the last attempt, which increases with each move. The target's coordinator rejects lower
    /// numbers, and acknowledges a repeated request without applying it again.
    pub attempt: u64,
    /// When the state was entered, ms since the epoch.
    pub since_ms: i64,
    /// Why the state was entered, as text for operators.
    pub because: String,
    /// The last error of a state that is being retried; `None` if nothing has failed.
    #[serde(default)]
    pub trouble: Option<String>,
    /// The operator who requested the latest operation.
    pub actor: String,
    /// The plan that was active when the move began.
    #[schema(required)]
    pub plan_hash: Option<PlanHash>,
    /// The fence on the source, while it is in place.
    #[schema(required)]
    pub fence: Option<FenceHold>,
    /// The committed offsets on the side that the group leaves, as of preflight. An undone cutover restores
    /// any that are missing.
    pub before: Vec<Position>,
    /// The offsets at which the group resumes. They are set on entering `Recorded`.
    pub finals: Vec<FinalPosition>,
    /// The target offsets that the cutover set for partitions without a committed offset. A rollback saves
    /// them here when it clears `finals`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given: Vec<Position>,
    /// The cutover's final offsets, which a rollback saves here because it may be blocked or undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub saved_finals: Vec<FinalPosition>,
    /// The offset ranges that may be redelivered because the target was lost. The next move clears them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeated: Vec<Repeated>,
    /// For a partial cutover: the partitions below this number are consumed on the target, or will be after
    /// the cutover in progress. `None` means all partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<i32>,
    /// The previous `share`, while a cutover extends it. The group continues to consume these partitions on
    /// the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_before: Option<i32>,
    /// The outcome of the last move.
    #[schema(required)]
    pub last: Option<Outcome>,
}

impl GroupMove {
    /// A group that has never moved.
    pub fn new(family: impl Into<String>, group: impl Into<String>, at_ms: i64) -> Self {
        Self {
            family: family.into(),
            group: group.into(),
            state: GroupState::OnSource,
            verb: None,
            attempt: 0,
            since_ms: at_ms,
            because: "linked".into(),
            trouble: None,
            actor: String::new(),
            plan_hash: None,
            fence: None,
            before: Vec::new(),
            finals: Vec::new(),
            given: Vec::new(),
            saved_finals: Vec::new(),
            repeated: Vec::new(),
            share: None,
            share_before: None,
            last: None,
        }
    }

    /// How the group is held on the source, if it is.
    pub fn hold_kind(&self) -> Option<HoldKind> {
        self.fence.as_ref().map(FenceHold::kind)
    }

    /// The `group.instance.id` of the fence member. It depends only on the family, so that a fence that was
    /// not journaled before a crash can still be found, taken over and released.
    pub fn fence_instance_id(&self) -> String {
        format!("towpath-fence-{}", self.family)
    }

    /// The target offsets that the last cutover set for partitions without a committed offset.
    /// [`super::returning_offsets`] decides which of them the source gets.
    pub fn given(&self) -> Vec<Position> {
        if self.verb == Some(MoveKind::Rollback) || self.finals.is_empty() {
            return self.given.clone();
        }
        let given = self.finals.iter().filter(|at| at.origin != Origin::Committed);
        let at_target = given.map(|at| Position {
            topic: at.topic.clone(),
            partition: at.partition,
            offset: at.target_offset,
            metadata: None,
        });
        at_target.collect()
    }

    /// The offsets at which the group left the source. Valid while the group may consume on the target.
    pub fn cutover_finals(&self) -> Vec<FinalPosition> {
        self.saved_finals.iter().chain(&self.finals).cloned().collect()
    }

    /// The state in which the current move began, and in which it ends if it is undone.
    pub fn origin(&self) -> GroupState {
        match self.share_before {
            Some(_) => GroupState::OnTarget,
            None => self.verb.unwrap_or(MoveKind::Cutover).origin_state(),
        }
    }

    /// Resets the fields of a move that changed nothing, or whose changes are undone.
    pub(super) fn reset_after_undo(&mut self) {
        if self.state == GroupState::OnSource {
            (self.fence, self.share) = (None, None);
        }
        match self.share_before.take() {
            Some(before) => {
                self.share = Some(before);
                self.finals.retain(|at| at.partition < before);
            }
            None => self.finals = Vec::new(),
        }
    }

    /// Whether a cutover with this `share` has nothing to do.
    pub fn is_moved(&self, share: Option<i32>) -> bool {
        self.state == GroupState::OnTarget && (self.share.is_none() || self.share == share)
    }

    /// Whether the move in progress includes this partition.
    pub fn moves(&self, partition: i32) -> bool {
        self.share_before.is_none_or(|before| partition >= before)
            && self.share.is_none_or(|share| partition < share)
    }

    /// Whether the target has the authoritative committed offset of this partition, given that the route is
    /// `target`.
    pub fn is_of_target(&self, partition: i32) -> bool {
        let has_switched = matches!(self.state, GroupState::Verifying | GroupState::OnTarget);
        let share = if has_switched { self.share } else { self.share_before.or(self.share) };
        share.is_none_or(|share| partition < share)
    }

    /// The first partition that the holder still assigns to the members on the source. `None` if it assigns
    /// none.
    pub fn left_at_source(&self) -> Option<i32> {
        let unchanged = matches!(self.state, GroupState::Preflight | GroupState::Undoing);
        if unchanged { self.share_before.or(self.share) } else { self.share }
    }

    /// Whether the holder leaves this partition unassigned on the source.
    pub fn is_withheld(&self, partition: i32) -> bool {
        self.left_at_source().is_none_or(|from| partition < from)
    }

    /// Whether the group may be consuming on the target, or has progress there that the source lacks.
    pub fn may_read_at_target(&self) -> bool {
        use GroupState as S;
        match self.state {
            S::OnTarget | S::Completing | S::Completed => true,
            S::Recorded | S::Verifying => self.verb == Some(MoveKind::Cutover),
            S::Preflight | S::Fencing | S::Draining | S::FinalOffsets | S::Undoing => {
                self.verb == Some(MoveKind::Rollback) || self.share_before.is_some()
            }
            S::OnSource | S::SourceOnly | S::Committed | S::Cancelling | S::Cancelled => false,
        }
    }

    /// The route that the state implies. For a state that changes the route, this is generally the old route.
    pub fn route(&self) -> Route {
        match (self.state, self.verb) {
            // The partitions of an earlier partial cutover stay active on the target.
            _ if self.share_before.is_some() => Route::Target,
            (GroupState::OnSource | GroupState::Cancelling | GroupState::Cancelled, _) => Route::Source,
            (GroupState::SourceOnly, _) => Route::Source,
            (GroupState::OnTarget | GroupState::Completing | GroupState::Completed, _) => Route::Target,
            // Members continue to consume while the fence step waits for them.
            (GroupState::Preflight | GroupState::Fencing, Some(MoveKind::Rollback)) => Route::Target,
            (GroupState::Preflight | GroupState::Fencing, _) => Route::Source,
            (GroupState::Verifying, Some(MoveKind::Rollback)) => Route::Source,
            (GroupState::Verifying, _) => Route::Target,
            _ => Route::Draining,
        }
    }
}
