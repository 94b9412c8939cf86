//! What survives a crash: one struct per group, written to the journal before each effect.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{PlanHash, Side};

/// The two verbs that move a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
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

impl std::fmt::Display for MoveKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Cutover => "cutover",
            Self::Rollback => "rollback",
        })
    }
}

/// Where a group stands. [`GroupMove::verb`] says which way it is going.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// At rest; the route is `source`.
    OnSource,
    /// Gates are evaluated. Nothing has changed yet.
    Preflight,
    /// The side that the group leaves is being fenced.
    Fencing,
    /// The fence stands; the mirror's end comes up to the high watermark of the fence moment.
    Draining,
    /// The fenced group's committed offsets are read and translated.
    FinalOffsets,
    /// The point of no return: intent and final offsets are in the journal, the switch is under way.
    Recorded,
    /// Rollback only: the positions stand at the source, committed by the fence member; now it leaves.
    Committed,
    /// The group may run on its new side; positions and first commits are checked.
    Verifying,
    /// At rest; the route is `target`, the fence at the source is held.
    OnTarget,
    /// The target was lost: the source's consumers read on where the group was committed back last. The target is told
    /// as soon as it answers.
    SourceOnly,
    /// A move failed before `Recorded`; offsets, route and fence are being put back.
    Undoing,
    /// The way back is being given up: the fence leaves.
    Completing,
    /// The group is an ordinary group of the target. No way back.
    Completed,
    /// The link gives the group up; it never left the source.
    Cancelling,
    /// The link no longer knows the group; it is on the source.
    Cancelled,
}

impl GroupState {
    /// Every state, in the order of a life.
    pub const ALL: [Self; 15] = [
        Self::OnSource,
        Self::Preflight,
        Self::Fencing,
        Self::Draining,
        Self::FinalOffsets,
        Self::Recorded,
        Self::Committed,
        Self::Verifying,
        Self::OnTarget,
        Self::SourceOnly,
        Self::Undoing,
        Self::Completing,
        Self::Completed,
        Self::Cancelling,
        Self::Cancelled,
    ];

    /// Whether nothing is under way: a verb may begin, or the group has reached a final state.
    pub fn is_at_rest(self) -> bool {
        matches!(self, Self::OnSource | Self::OnTarget) || self.is_over()
    }

    /// Whether the state is final: no further verb can begin.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Route {
    /// On the source; members at the target are held.
    Source,
    /// On neither side.
    Draining,
    /// On the target.
    Target,
}

impl std::fmt::Display for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Source => "source",
            Self::Draining => "draining",
            Self::Target => "target",
        })
    }
}

/// The membership at the source that keeps a group from reading there, enough to be re-adopted after a restart: of a fence
/// member, which keeps everybody out, or of a holder, which leads the group and gives nobody a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FenceHold {
    /// The member id that the coordinator gave.
    pub member_id: String,
    /// The static instance id of the link.
    pub instance_id: String,
    /// The generation that the fence member holds alone.
    pub generation: i32,
    /// When it was confirmed by SyncGroup and a heartbeat, ms since the epoch.
    pub since_ms: i64,
    /// The assignors that a holder offers; none of a fence member, whose protocol is its own.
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

    /// The watch that replaces this holder. An earlier version takes it for an expired holder, and holds the group again.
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
    /// Whether both are of one partition.
    pub fn is_of_same(&self, other: &Position) -> bool {
        (&self.topic, self.partition) == (&other.topic, other.partition)
    }

    /// Whether this very offset of this partition is among `positions`.
    pub fn is_among(&self, positions: &[Position]) -> bool {
        positions.iter().any(|at| at.is_of_same(self) && at.offset == self.offset)
    }
}

/// Where a final position comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The group committed it.
    Committed,
    /// Never committed; the log start, by the plan's `uncommitted: earliest` or because nothing was there to read
    /// before the move.
    Earliest,
    /// Never committed; the plan says `uncommitted: latest`.
    Latest,
}

/// A position that the group resumes at, on both sides.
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
    /// Where it comes from.
    pub origin: Origin,
    /// The metadata committed with it.
    #[schema(required)]
    pub metadata: Option<String>,
}

impl FinalPosition {
    /// The source's half.
    pub fn at_source(&self) -> Position {
        Position {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: self.source_offset,
            metadata: self.metadata.clone(),
        }
    }
}

/// Records of one partition that a group may get a second time, by their offsets at the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Repeated {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Where the group reads on.
    pub from: i64,
    /// Where it can have come at the target, at most: the record before this offset was its last.
    pub to: i64,
}

impl Repeated {
    /// As many records, or fewer.
    pub fn records(&self) -> u64 {
        u64::try_from(self.to - self.from).unwrap_or(0)
    }
}

/// How the last verb ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LastMove)]
pub struct Outcome {
    /// Which verb.
    pub verb: MoveKind,
    /// Which attempt.
    pub attempt: u64,
    /// How it ended.
    pub result: MoveConclusion,
    /// When, ms since the epoch.
    pub at_ms: i64,
}

/// The end of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MoveConclusion {
    /// The group is on its new side.
    Moved {
        /// What verification found out of order; empty when all held.
        alarms: Vec<String>,
    },
    /// A gate refused; nothing had changed.
    Refused {
        /// Which gate and why.
        reason: String,
    },
    /// It failed before the record step and was put back.
    Undone {
        /// What failed.
        reason: String,
    },
}

/// One group of a family, as the journal holds it. Nothing else about a move survives a crash, and nothing else
/// is needed to end it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMove {
    /// The signal family.
    pub family: String,
    /// The group's id.
    pub group: String,
    /// Where it stands.
    pub state: GroupState,
    /// Which way it is going; `None` at rest.
    #[schema(required)]
    pub verb: Option<MoveKind>,
    /// Number of the last attempt; each verb that begins takes the next. The target's coordinator refuses lower
    /// ones and answers a repeated one without effect.
    pub attempt: u64,
    /// When the state was entered, ms since the epoch.
    pub since_ms: i64,
    /// Why the state was entered, for people.
    pub because: String,
    /// The last failure in this state, where it is tried again; `None` when nothing has failed.
    #[serde(default)]
    pub trouble: Option<String>,
    /// Who asked for the verb under way.
    pub actor: String,
    /// The plan that the verb was begun under.
    #[schema(required)]
    pub plan_hash: Option<PlanHash>,
    /// The fence at the source, while it is held.
    #[schema(required)]
    pub fence: Option<FenceHold>,
    /// Committed offsets of the side that the group leaves, as preflight saw them. What undoing restores.
    pub before: Vec<Position>,
    /// The positions that the group resumes at, from `Recorded` on.
    pub finals: Vec<FinalPosition>,
    /// Positions at the target that a cutover gave where the group had none; kept while a rollback is under way.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given: Vec<Position>,
    /// What comes twice at most, since the target was lost; until the next verb.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeated: Vec<Repeated>,
    /// Of a group that is on both sides: the partitions below this one are read at the target, or will be after the cutover
    /// under way. `None`: all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<i32>,
    /// The share that a cutover under way adds to: these partitions are read at the target meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_before: Option<i32>,
    /// How the last verb ended.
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

    /// The static instance id of the group's fence member. It follows from the family alone, so that a fence whose
    /// membership was not journaled yet can be found, taken over and released after a crash.
    pub fn fence_instance_id(&self) -> String {
        format!("towpath-fence-{}", self.family)
    }

    /// Positions at the target that the last cutover gave where the group had none: unless it has read on, a way back
    /// leads to none.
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

    /// Where the verb under way began, and where it ends if it is undone.
    pub fn origin(&self) -> GroupState {
        match self.share_before {
            Some(_) => GroupState::OnTarget,
            None => self.verb.unwrap_or(MoveKind::Cutover).origin_state(),
        }
    }

    /// The verb under way has changed nothing, or its changes are undone.
    pub(super) fn put_back(&mut self) {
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

    /// Whether a cutover with this share would find all that it is to move on the target already.
    pub fn is_moved(&self, share: Option<i32>) -> bool {
        self.state == GroupState::OnTarget && (self.share.is_none() || self.share == share)
    }

    /// Whether the verb under way moves this partition.
    pub fn moves(&self, partition: i32) -> bool {
        self.share_before.is_none_or(|before| partition >= before)
            && self.share.is_none_or(|share| partition < share)
    }

    /// Whether the target has the group's word on this partition, while its route is `target`.
    pub fn is_of_target(&self, partition: i32) -> bool {
        let has_switched = matches!(self.state, GroupState::Verifying | GroupState::OnTarget);
        let share = if has_switched { self.share } else { self.share_before.or(self.share) };
        share.is_none_or(|share| partition < share)
    }

    /// While a holder leads the group at the source: its members read the partitions from this one on. `None`: none.
    pub fn left_at_source(&self) -> Option<i32> {
        let unchanged = matches!(self.state, GroupState::Preflight | GroupState::Undoing);
        if unchanged { self.share_before.or(self.share) } else { self.share }
    }

    /// Whether the holder gives this partition to nobody at the source.
    pub fn is_withheld(&self, partition: i32) -> bool {
        self.left_at_source().is_none_or(|from| partition < from)
    }

    /// Whether consumers may read at the target, or have read there what was not committed back to the source.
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

    /// The route that the state stands for. While a move changes it, the one that holds until the change.
    pub fn route(&self) -> Route {
        match (self.state, self.verb) {
            // What is there already is read on.
            _ if self.share_before.is_some() => Route::Target,
            (GroupState::OnSource | GroupState::Cancelling | GroupState::Cancelled, _) => Route::Source,
            (GroupState::SourceOnly, _) => Route::Source,
            (GroupState::OnTarget | GroupState::Completing | GroupState::Completed, _) => Route::Target,
            // A fence that waits for members lets them go on where they are.
            (GroupState::Preflight | GroupState::Fencing, Some(MoveKind::Rollback)) => Route::Target,
            (GroupState::Preflight | GroupState::Fencing, _) => Route::Source,
            (GroupState::Verifying, Some(MoveKind::Rollback)) => Route::Source,
            (GroupState::Verifying, _) => Route::Target,
            _ => Route::Draining,
        }
    }
}
