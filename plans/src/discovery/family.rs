//! A proposed family, with the edges that hold it together and the findings about its move.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How the estate can be divided.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Proposal {
    /// The families in the proposed order: lowest risk first, and each after the families whose topics it
    /// uses.
    pub families: Vec<ProposedFamily>,
    /// The topics and groups that are in no family.
    pub left_out: Vec<LeftOut>,
}

/// Topics, groups and producers that must move together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposedFamily {
    /// A name derived from its topics, which is valid in a plan and as a file name.
    pub name: String,
    /// Why the family has its place in the order.
    pub reason: String,
    /// The topics that its plan mirrors.
    pub topics: Vec<String>,
    /// The topics of other families that its groups consume.
    pub uses: Vec<String>,
    /// The families that mirror these topics, and that must be linked first.
    pub depends_on: Vec<String>,
    /// Its consumer groups.
    pub groups: Vec<String>,
    /// Its transactional producers.
    pub transactions: Vec<String>,
    /// Its connectors.
    pub connectors: Vec<String>,
    /// The principals that may write its topics or join its groups, except those that many families share.
    pub principals: Vec<String>,
    /// Why its parts belong together.
    pub edges: Vec<FamilyEdge>,
    /// What blocks or complicates its move, most severe first.
    pub findings: Vec<FamilyFinding>,
    /// The number of partitions of its topics.
    pub partitions: u64,
    /// The bytes to mirror; null if the size of a topic is not visible.
    pub bytes: Option<u64>,
    /// The write rate of its topics; null as for `bytes`.
    pub bytes_per_s: Option<u64>,
    /// The time to catch up at the default `link.bandwidth_max`; null as for `bytes`.
    pub mirror_ms: Option<u64>,
    /// An estimate of the bytes to mirror with `start: needed`; null as for `bytes`, or if a group is not
    /// visible.
    #[serde(default)]
    pub needed_bytes: Option<u64>,
    /// As `mirror_ms`, for `needed_bytes`.
    #[serde(default)]
    pub needed_mirror_ms: Option<u64>,
}

impl ProposedFamily {
    /// The number of findings of one severity.
    pub fn count(&self, severity: FindingSeverity) -> usize {
        self.findings.iter().filter(|finding| finding.severity == severity).count()
    }
}

/// A part of the estate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
pub struct EstateNode {
    /// What it is.
    pub kind: NodeKind,
    /// Its name or ID.
    pub name: String,
}

impl EstateNode {
    pub fn new(kind: NodeKind, name: &str) -> EstateNode {
        EstateNode { kind, name: name.to_owned() }
    }
}

/// The kinds of parts of an estate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeKind {
    Topic,
    Group,
    Transaction,
    Connector,
    Principal,
}

impl fmt::Display for EstateNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            NodeKind::Topic => "topic",
            NodeKind::Group => "group",
            NodeKind::Transaction => "transactional producer",
            NodeKind::Connector => "connector",
            NodeKind::Principal => "principal",
        };
        write!(f, "{kind} {}", self.name)
    }
}

/// An observed relation between two parts of the estate. Every relation except `uses`, `requests`, `may_read`
/// and `runs_beside` puts both into one family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct FamilyEdge {
    /// The part that acts; always in this family.
    pub from: EstateNode,
    /// How the two are related.
    pub relation: EdgeRelation,
    /// The part that it acts on.
    pub to: EstateNode,
}

/// How two parts of the estate are related.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EdgeRelation {
    /// A group subscribes to a topic, or has committed offsets for it.
    Consumes,
    /// A shared group consumes a topic of another family.
    Uses,
    /// The topic is a changelog or repartition topic of a Kafka Streams application.
    KeepsStateIn,
    /// An application, a transactional producer or a connector has written to the topic.
    Writes,
    /// A transactional producer commits the group's offsets.
    CommitsFor,
    /// A sink connector consumes through the group.
    ConsumesAs,
    /// An ACL allows a principal to write the topic.
    MayWrite,
    /// An ACL allows a principal to join the group.
    MayJoin,
    /// Nothing else relates two topics, and their names begin alike. They need not move together.
    NamedLike,
    /// The topic has the name that a framework gives to the group's retry, dead letter, reply or state topic.
    OwnsByName,
    /// The topic has the source offsets of the MirrorMaker 2 flow that writes the other topic.
    HasOffsetsFor,
    /// The group's application has requested the topic from the target.
    Requests,
    /// An ACL allows the group's principal to read a topic that it does not consume in a group.
    MayRead,
    /// The members of two groups have the same hosts, and seem to run in one process.
    RunsWith,
    /// As `runs_with`, but one family of both would be too large.
    RunsBeside,
}

impl fmt::Display for EdgeRelation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            EdgeRelation::Consumes => "consumes",
            EdgeRelation::Uses => "uses",
            EdgeRelation::KeepsStateIn => "keeps state in",
            EdgeRelation::Writes => "writes",
            EdgeRelation::CommitsFor => "commits offsets for",
            EdgeRelation::ConsumesAs => "consumes as",
            EdgeRelation::MayWrite => "may write",
            EdgeRelation::MayJoin => "may join",
            EdgeRelation::NamedLike => "is only named like",
            EdgeRelation::HasOffsetsFor => "has the offsets of MirrorMaker 2 for",
            EdgeRelation::OwnsByName => "owns, by a framework's names,",
            EdgeRelation::Requests => "has requested from the target",
            EdgeRelation::MayRead => "may also read",
            EdgeRelation::RunsWith => "seems to run in one process with",
            EdgeRelation::RunsBeside => "seems to share a process with another family's",
        })
    }
}

/// Something that blocks or complicates the move of a family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FamilyFinding {
    /// What was found.
    pub kind: FindingKind,
    /// How it affects the move.
    pub severity: FindingSeverity,
    /// The topics, groups or other parts that it concerns.
    pub subjects: Vec<String>,
    /// The finding as a sentence.
    pub message: String,
    /// What to do.
    pub remedy: String,
}

/// How a finding affects a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum FindingSeverity {
    /// A part of the family cannot move as it is.
    Blocker,
    /// The move needs a decision, or an action of an application's owner.
    Warning,
    /// The move needs no change to the plan.
    Note,
}

/// The kinds of findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    UnsupportedGroup,
    ConsumesInternalTopic,
    ConsumesHiddenTopic,
    OfflinePartitions,
    Transactions,
    Streams,
    MustStop,
    Memberless,
    Uncommitted,
    Connector,
    Schemas,
    MirrorMaker,
    ShortRetention,
    /// Of records or of offset commits.
    WriteRate,
    TieredStorage,
    OldFormat,
    ZookeeperGroups,
    GeneratedGroupId,
    ReplyGroup,
    SharedProcess,
    Kafkajs,
    NoConsumer,
    NotVisible,
    SharedGroup,
    SharedPrincipal,
    Cooperative,
    ConsumerProtocol,
    HeldGroup,
    IdleGroup,
    Leftover,
    Quotas,
    DifferentOffsets,
    IdenticalOffsets,
}

/// A topic or group that is in no family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftOut {
    /// The topic or group.
    pub node: EstateNode,
    /// Why no family has it.
    pub reason: String,
}
