//! The producers that still write to the cluster that they are leaving.

use serde::{Deserialize, Serialize};
use towpath_plans::gates::QUIET_MS_MIN;
use towpath_plans::model::{format_count, format_rounded};
use utoipa::ToSchema;

use crate::redeploy::listed;

/// The direct writes to the cluster that the producers are leaving, since their cutover or rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemainingWrites {
    /// The records per second that the link has copied in the last 10 seconds, rounded up; null if it does
    /// not copy them.
    #[schema(required)]
    pub records_per_s: Option<u64>,
    /// The offsets of direct writes that the link has seen and not copied yet.
    pub uncopied_offsets: u64,
    /// When the last direct write was observed, in milliseconds since the epoch; null if there was none.
    #[schema(required)]
    pub last_write_ms: Option<i64>,
    /// The topics that were written in the minute before that write, sorted by name.
    #[serde(default)]
    pub topics: Vec<String>,
    /// The least time that the quiet period still lasts, in milliseconds; null if the source cannot be
    /// observed.
    #[schema(required)]
    pub quiet_remaining_ms: Option<u64>,
}

impl RemainingWrites {
    /// Whether there was a direct write in the last minute.
    pub fn is_recent(&self, now_ms: i64) -> bool {
        self.last_write_ms.is_some_and(|at_ms| now_ms - at_ms < QUIET_MS_MIN)
    }

    /// For example `50 records/s, the last direct write was 1.0 s ago, to views`.
    pub fn observed(&self, now_ms: i64) -> String {
        let rate = self
            .records_per_s
            .map(|rate| format!("{}/s, ", format_count(rate, "record")))
            .unwrap_or_default();
        let mut writes = match self.last_write_ms {
            Some(at_ms) => {
                format!(
                    "{rate}the last direct write was {} ago",
                    format_rounded((now_ms - at_ms).max(0) as u64)
                )
            }
            None => "no direct write observed since the move".to_owned(),
        };
        writes.extend(listed(&self.topics).map(|topics| format!(", to {topics}")));
        if self.uncopied_offsets > 0 {
            writes.push_str(&format!(", {} not copied yet", format_count(self.uncopied_offsets, "offset")));
        }
        writes
    }

    /// [`RemainingWrites::observed`], and what remains of the quiet period.
    pub fn summary(&self, now_ms: i64) -> String {
        let writes = self.observed(now_ms);
        match self.quiet_remaining_ms {
            Some(ms) => format!("{writes}; the quiet period lasts at least {} more", format_rounded(ms)),
            None => format!("{writes}; the end of the quiet period is not known"),
        }
    }
}
