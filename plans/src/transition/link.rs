//! The states of a link.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A partition whose mirror has stopped, with the reason and the fix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Halt {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// What happened (re-created topic, truncation, mismatching replay, ...).
    pub reason: String,
    /// What to do.
    pub fix: String,
    /// When the partition halted, in milliseconds since the epoch.
    pub since_ms: i64,
}

/// The state of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// The plan is accepted, mirror topics are being created.
    Created,
    /// Every partition is mirrored.
    Mirroring,
    /// An operator has paused the mirror. Groups keep their routes, and fences stay in place.
    Paused {
        /// The operator's reason.
        reason: String,
        /// When the link was paused, in milliseconds since the epoch.
        since_ms: i64,
    },
    /// At least one partition has halted; the others are mirrored.
    Halted,
    /// The link was cancelled while no group was on the target.
    Cancelled,
    /// The rollback window of every group is closed, and the mirror topics are ordinary topics.
    Completed,
}

impl LinkState {
    /// Whether the state is final.
    pub fn is_over(&self) -> bool {
        matches!(self, Self::Cancelled | Self::Completed)
    }
}

/// Completes the sentence "link NAME is …".
impl std::fmt::Display for LinkState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Created => "being created",
            Self::Mirroring => "mirroring",
            Self::Paused { .. } => "paused",
            Self::Halted => "partly halted",
            Self::Cancelled => "cancelled",
            Self::Completed => "completed",
        })
    }
}

/// An input of [`link_transition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkEvent {
    /// The mirror topics exist, and the replicators are running.
    Started,
    Pause {
        reason: String,
    },
    Resume,
    /// A partition has halted, or a halted partition has a new reason.
    Halted(Halt),
    /// A halted partition has resumed.
    Cleared {
        topic: String,
        partition: i32,
    },
    Cancel {
        /// Groups whose route is not `source`.
        groups_away: Vec<String>,
    },
    /// An operator ends the link after everything has moved.
    Complete {
        /// Groups that are not `Completed`.
        groups_open: Vec<String>,
    },
}

/// The reason as evidence records it.
impl std::fmt::Display for LinkEvent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Started => f.write_str("the mirror topics exist, and mirroring has started"),
            Self::Pause { reason } if reason.is_empty() => f.write_str("the link was paused"),
            Self::Pause { reason } => write!(f, "the link was paused: {reason}"),
            Self::Resume => f.write_str("the link was resumed"),
            Self::Halted(Halt { topic, partition, reason, .. }) => {
                write!(f, "{topic}-{partition} halted: {reason}")
            }
            Self::Cleared { topic, partition } => write!(f, "{topic}-{partition} has resumed"),
            Self::Cancel { .. } => f.write_str("the link was cancelled"),
            Self::Complete { .. } => f.write_str("every group is completed"),
        }
    }
}

/// The journal's record of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LinkRecord {
    /// The name of the family.
    pub family: String,
    /// The state of the link.
    pub state: LinkState,
    /// Partitions that have halted, by topic and partition. Kept through a pause.
    pub halts: Vec<Halt>,
}

impl LinkRecord {
    pub fn new(family: impl Into<String>) -> Self {
        Self { family: family.into(), state: LinkState::Created, halts: Vec::new() }
    }
}

/// An event that is invalid in the link's state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}; fix: {fix}")]
pub struct LinkRefused {
    pub problem: String,
    pub fix: &'static str,
}

/// Applies `event` to a link.
///
/// ```text
/// Created            --Started--> Mirroring
/// Created, Mirroring, Halted --Halted--> Halted      Paused --Halted--> Paused (remembered)
/// Halted             --Cleared(the last)--> Mirroring
/// Created, Mirroring, Halted --Pause--> Paused       Paused --Resume--> Mirroring, or Halted
/// any but final ones --Cancel--> Cancelled           rejected while a group is not on the source
/// any but final ones --Complete--> Completed         rejected while a group is not completed
/// ```
pub fn link_transition(
    record: &LinkRecord,
    event: &LinkEvent,
    at_ms: i64,
) -> Result<LinkRecord, LinkRefused> {
    let mut next = record.clone();
    if record.state.is_over() {
        let problem = format!("link {} is {}", record.family, record.state);
        let fix = if record.state == LinkState::Completed {
            "no action is needed"
        } else {
            "link the family again"
        };
        return Err(LinkRefused { problem, fix });
    }
    let paused = matches!(record.state, LinkState::Paused { .. });
    match event {
        LinkEvent::Started if paused => {}
        LinkEvent::Started => next.state = next.running(),
        LinkEvent::Pause { .. } if paused => {
            let problem = format!("link {} is already paused", record.family);
            return Err(LinkRefused { problem, fix: "no action is needed" });
        }
        LinkEvent::Pause { reason } => {
            next.state = LinkState::Paused { reason: reason.clone(), since_ms: at_ms };
        }
        LinkEvent::Resume if paused => next.state = next.running(),
        LinkEvent::Resume => {
            let problem = format!("link {} is not paused", record.family);
            return Err(LinkRefused { problem, fix: "no action is needed" });
        }
        LinkEvent::Halted(halt) => {
            next.halts.retain(|old| (&old.topic, old.partition) != (&halt.topic, halt.partition));
            next.halts.push(halt.clone());
            next.halts.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        }
        LinkEvent::Cleared { topic, partition } => {
            next.halts.retain(|old| (&old.topic, old.partition) != (topic, *partition));
        }
        LinkEvent::Cancel { groups_away } if groups_away.is_empty() => next.state = LinkState::Cancelled,
        LinkEvent::Cancel { groups_away } => {
            let problem = format!("not on the source: {}", groups_away.join(", "));
            return Err(LinkRefused { problem, fix: "roll back these groups, then cancel" });
        }
        LinkEvent::Complete { groups_open } if groups_open.is_empty() => next.state = LinkState::Completed,
        LinkEvent::Complete { groups_open } => {
            let problem = format!("these groups are not completed: {}", groups_open.join(", "));
            return Err(LinkRefused { problem, fix: "complete these groups first" });
        }
    }
    let started = matches!(next.state, LinkState::Mirroring | LinkState::Halted);
    if started || (matches!(event, LinkEvent::Halted(_)) && next.state == LinkState::Created) {
        next.state = next.running();
    }
    Ok(next)
}

impl LinkRecord {
    fn running(&self) -> LinkState {
        if self.halts.is_empty() { LinkState::Mirroring } else { LinkState::Halted }
    }
}
