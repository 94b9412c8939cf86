//! Says for each kind of evidence entry where the report shows it, or that the report omits it.

use std::collections::BTreeMap;

use towpath_dashboards::quantity::Count;
use towpath_dashboards::report::EntryKind;
use towpath_plans::evidence::Body;

/// What the report does with the entries of one kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// Each entry is a row of the last section.
    Noted,
    /// Each entry appears in the named section.
    Shown(&'static str),
    /// The report has only the named part of the entries.
    Omitted(&'static str),
}

/// The kind's name in the bundle, and its treatment.
pub fn kind_of(body: &Body) -> (&'static str, Treatment) {
    use Treatment::{Noted, Omitted, Shown};
    const ALARMS: Treatment = Shown("Faults and alarms");
    const KEYS: Treatment = Shown("How to verify this report");
    const MOVES: Treatment = Shown("Moves");
    match body {
        Body::Opened { .. } => ("opened", KEYS),
        Body::PlanAdopted { .. } => ("plan_adopted", Shown("Clusters and plans")),
        Body::PlanAmended { .. } => ("plan_amended", Shown("Clusters and plans")),
        Body::ClustersSeen { .. } => ("clusters_seen", Noted),
        Body::TopicLinked { .. } => ("topic_linked", Omitted("the latest of each topic")),
        Body::TopicEnded { .. } => ("topic_ended", Noted),
        Body::AccessCopied { .. } => ("access_copied", Noted),
        Body::OffsetsFilled { .. } => ("offsets_filled", Noted),
        Body::HistoryOmitted(_) => ("history_omitted", Noted),
        Body::Failover(_) => ("failover", ALARMS),
        Body::KeysReordered(_) => ("keys_reordered", Noted),
        Body::LateWrites(_) => ("late_writes", Noted),
        Body::SourceWatched { .. } => ("source_watched", Noted),
        Body::LinkChanged { .. } => ("link_changed", Noted),
        Body::PartitionHalted { .. } => ("partition_halted", ALARMS),
        Body::Lost { .. } => ("lost", ALARMS),
        Body::RangesCompared { .. } => ("ranges_compared", Omitted("the totals")),
        Body::DiffVerdict { .. } => ("diff_verdict", Omitted("the failures and the latest results")),
        Body::ComparisonEnded { .. } => ("comparison_ended", Omitted("the latest")),
        Body::Alarm { .. } => ("alarm", ALARMS),
        Body::GatesEvaluated { .. } => {
            ("gates_evaluated", Omitted("the failures and the last evaluation of each attempt"))
        }
        Body::Requested { .. } => ("requested", Shown("Requests")),
        Body::Blocked { .. } => ("blocked", Shown("Failures and decisions")),
        Body::GroupChanged { verb: Some(_), .. } => ("group_changed", MOVES),
        Body::GroupChanged { verb: None, .. } => ("group_changed", Noted),
        Body::Fenced { .. } => ("fenced", MOVES),
        Body::FenceLapsed { .. } => ("fence_lapsed", ALARMS),
        Body::TargetLost { .. } => ("target_lost", ALARMS),
        Body::FenceReleased { .. } => ("fence_released", Noted),
        Body::FinalOffsets { .. } => ("final_offsets", MOVES),
        Body::Resumed { .. } => ("resumed", MOVES),
        Body::PauseMeasured { .. } => ("pause_measured", MOVES),
        Body::Straggler { .. } => ("straggler", ALARMS),
        Body::Completed { .. } => ("completed", Noted),
        Body::ProducersChanged { .. } => ("producers_changed", Noted),
        Body::Measured(measurement) if !measurement.periods.is_empty() => {
            ("measured", Shown("Freshness before and after the move"))
        }
        Body::Measured(_) => ("measured", Omitted("the failures, the attestations and the latest results")),
        Body::Table(_) => ("table", Noted),
        Body::Checkpoint { .. } => ("checkpoint", Omitted("the result of their verification")),
        Body::KeyRotated { .. } => ("key_rotated", KEYS),
        Body::KeyReplaced { .. } => ("key_replaced", KEYS),
        Body::SecretDestroyed { .. } => ("secret_destroyed", Noted),
        Body::HeadPublished { .. } => ("head_published", Noted),
        Body::MembersEvicted { .. } => ("members_evicted", Noted),
        Body::OffsetsOutOfRange { .. } => ("offsets_out_of_range", Noted),
        Body::Noted { .. } => ("noted", Noted),
    }
}

/// The number of entries of each kind.
#[derive(Default)]
pub struct EntryKinds(BTreeMap<&'static str, Vec<(Treatment, i64)>>);

impl EntryKinds {
    pub fn take(&mut self, body: &Body) {
        let (name, treatment) = kind_of(body);
        let counts = self.0.entry(name).or_default();
        match counts.iter_mut().find(|(known, _)| *known == treatment) {
            Some((_, count)) => *count += 1,
            None => counts.push((treatment, 1)),
        }
    }

    /// The omitted kinds come first.
    pub fn rows(&self, is_table: bool) -> Vec<EntryKind> {
        let mut rows = Vec::new();
        for (name, counts) in &self.0 {
            for &(treatment, count) in counts {
                let (is_omitted, place) = match treatment {
                    Treatment::Noted if is_table => (false, "History".to_owned()),
                    Treatment::Noted => (false, "Other entries".to_owned()),
                    Treatment::Shown(section) => (false, section.to_owned()),
                    Treatment::Omitted(kept) => (true, format!("omitted, except for {kept}")),
                };
                rows.push(EntryKind { name: (*name).to_owned(), count: Count(count), is_omitted, place });
            }
        }
        rows.sort_by_key(|row| !row.is_omitted);
        rows
    }
}
