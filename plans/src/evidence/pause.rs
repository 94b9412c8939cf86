//! Which observations a measured pause begins and ends with.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::format_rounded;

/// How a group's pause was measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PauseBasis {
    /// The observation that the pause begins with.
    pub from: PauseStart,
    /// The observation that shows that the group resumed consuming.
    pub until: PauseEnd,
    /// The part of the pause in which Towpath blocked the group on both clusters, in milliseconds.
    /// `pause_max` limits this part.
    pub blocked_ms: u64,
    /// The pause may be longer by this many milliseconds, because a commit has only the time of the poll that
    /// found it.
    #[serde(default)]
    pub start_error_ms: u64,
}

/// The last sign of a delivery on the cluster that a group left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PauseStart {
    /// Towpath stopped or evicted the members, or found that they had left.
    Stop,
    /// The committed offsets advanced for the last time, and the group had lag afterwards.
    LastCommit,
    /// The group had no lag for the last time.
    NoLag,
    /// The group had lag and did not commit since this service first polled it. The pause may have begun
    /// earlier.
    FirstPoll,
}

/// The first sign of a delivery on the cluster that a group moved to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PauseEnd {
    /// The group was stable, with members.
    Members,
    /// The committed offsets advanced.
    FirstCommit,
    /// There was no sign yet: the pause is longer than the measured time.
    NotObserved,
}

impl PauseBasis {
    /// Whether the pause was observed from Towpath's own stop to its end, so that the figure needs no
    /// explanation.
    pub fn is_ordinary(&self) -> bool {
        self.from == PauseStart::Stop && !self.is_lower_bound()
    }

    /// Whether the pause is longer than the measured time, by an unknown amount.
    pub fn is_lower_bound(&self) -> bool {
        self.until == PauseEnd::NotObserved || self.from == PauseStart::FirstPoll
    }
}

impl fmt::Display for PauseBasis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = match self.from {
            PauseStart::Stop => "the consumers' stop",
            PauseStart::LastCommit => "the last observed commit",
            PauseStart::NoLag => "the last poll without lag",
            PauseStart::FirstPoll => "the first poll (no commit was observed)",
        };
        let until = match self.until {
            PauseEnd::Members => "until the group was stable again",
            PauseEnd::FirstCommit => "until the first commit",
            PauseEnd::NotObserved => "and not ended when last observed",
        };
        write!(f, "measured from {from} {until}")?;
        if self.start_error_ms > 0 {
            write!(f, ", and may be up to {} longer", format_rounded(self.start_error_ms))?;
        }
        Ok(())
    }
}
