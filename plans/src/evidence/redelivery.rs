//! How many records a move can have delivered twice.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::format_count;

/// The records that a group may have consumed without committing them before it moved. Kafka does not show
/// how far a consumer has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Redelivery {
    /// The offsets between the final committed offsets and the high watermarks on the cluster that the group
    /// left, unless they are reported as `committed_lag`. Also includes the offsets that the group repeats so
    /// that it skips no direct write.
    pub records_max: u64,
    /// How the members stopped.
    pub basis: RedeliveryBasis,
    /// The lag at the stop of the members that committed during the move and stopped in order. Only a client
    /// that does not commit when its partitions are revoked has consumed any of these records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed_lag: Option<u64>,
    /// Whether the move has dropped commit metadata that may list finished records. `records_max` then includes
    /// the lag of those partitions, even if the members committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_dropped_metadata: bool,
    /// Whether the group repeats offsets so that it skips no direct write, even if the members committed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_repeated_offsets: bool,
}

/// How the members of a group stopped on the cluster that it left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RedeliveryBasis {
    /// The members kept their partitions and their fetch positions, so nothing is redelivered.
    Adopted,
    /// Every member gave up its partitions, and could commit first.
    InOrder,
    /// Some members were removed before they could commit, and were seen to stop.
    Removed,
    /// Some members were not seen to stop. `records_max` counts until the end of the move, and they may have
    /// consumed for longer.
    NotObserved,
}

impl fmt::Display for Redelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let records = format_count(self.records_max, "record");
        match self.basis {
            RedeliveryBasis::NotObserved => {
                write!(f, "up to {records} redelivered so far; not all members were seen to stop")
            }
            _ if self.records_max == 0
                && let Some(lag @ 1..) = self.committed_lag =>
            {
                let lag = format_count(lag, "record");
                write!(
                    f,
                    "no record redelivered if the clients commit on revocation, and otherwise at most {lag}"
                )
            }
            _ if self.records_max == 0 => write!(f, "no record redelivered"),
            RedeliveryBasis::Removed => {
                write!(f, "at most {records} redelivered; removed members could not commit")
            }
            _ if self.has_repeated_offsets => {
                write!(
                    f,
                    "at most {records} redelivered; the group resumes early, so that it skips no direct write"
                )
            }
            _ if self.has_dropped_metadata => {
                write!(f, "at most {records} redelivered; the commit metadata was not copied")
            }
            _ => write!(
                f,
                "at most {records} redelivered (the lag at the stop); none if the members committed"
            ),
        }
    }
}
