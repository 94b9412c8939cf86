//! A group that has consumed records of an open transaction (`read_uncommitted`). It is part of the gate
//! `open-transactions`.
//!
//! A Kafka target receives a transaction only after its end, so the stopped group would wait for that end.

use serde::{Deserialize, Serialize};

use super::evaluate::{Evaluator, Finding};
use super::observe::Observations;
use crate::model::{format_duration, format_rounded};

/// A partition in which the group resumes inside a transaction that lasts too long for the group's
/// `pause_max`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirtyReadObserved {
    /// As TOPIC-PARTITION.
    pub partition: String,
    /// The offset at which the transaction begins.
    pub last_stable_offset: i64,
    /// The offset at which the group resumes.
    pub resumes_at: i64,
    /// The transaction has been open for at least this long, ms.
    pub open_ms: u64,
}

impl Evaluator<'_> {
    pub(super) fn dirty_read(&self, seen: &Observations, observed: &str) -> Option<Finding> {
        let DirtyReadObserved { partition, last_stable_offset, resumes_at, open_ms } =
            seen.dirty_read.as_ref()?;
        let (name, pause_max) = (&self.context.group.name, format_duration(self.context.group.pause_max_ms));
        let reason = format!(
            "{name} resumes at offset {resumes_at} of {partition}, inside a transaction that has been open since offset \
             {last_stable_offset} for {}; the target receives it only after its end, which may exceed pause_max ({pause_max})",
            format_rounded(*open_ms)
        );
        let fix = format!(
            "set isolation.level=read_committed in the consumers, or raise groups[{name}].pause_max above the duration of the \
             longest transaction"
        );
        // Members would continue into the producer's next transaction, so waiting helps only a group without
        // members.
        Some(match seen.live_members() {
            0 => Finding::catching_up(observed, reason, fix),
            _ => Finding::fail(observed, reason, fix),
        })
    }
}
