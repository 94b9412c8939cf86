//! The alarms about past events that no person has acknowledged. A restarted service cannot observe them again.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use towpath_plans::Side;
use towpath_plans::alarms::Alarm;

use super::{Entry, Recorded};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct GroupIncidents {
    alarms: Vec<Alarm>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gaps: Vec<ReportedGap>,
}

/// Offsets that a cluster deleted before a group had consumed them. A restarted service observes such a gap again
/// while the group stays below the log start offset, so the record outlasts the alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedGap {
    pub side: Side,
    pub topic: String,
    pub topic_id: String,
    pub partition: i32,
    pub offsets: Range<i64>,
}

impl ReportedGap {
    pub fn is_of_same_partition(&self, other: &ReportedGap) -> bool {
        self.side == other.side && self.topic == other.topic && self.partition == other.partition
    }

    /// Whether the group had not passed this gap when `later` was found.
    pub fn is_continued_by(&self, later: &ReportedGap) -> bool {
        self.is_of_same_partition(later)
            && self.topic_id == later.topic_id
            && later.offsets.start < self.offsets.end
    }
}

impl Recorded {
    /// The unacknowledged incidents of a group.
    pub fn incidents_of(&self, family: &str, group: &str) -> &[Alarm] {
        let known = self.incidents.get(family).and_then(|groups| groups.get(group));
        known.map(|known| known.alarms.as_slice()).unwrap_or_default()
    }

    pub fn reported_gaps_of(&self, family: &str, group: &str) -> &[ReportedGap] {
        let known = self.incidents.get(family).and_then(|groups| groups.get(group));
        known.map(|known| known.gaps.as_slice()).unwrap_or_default()
    }

    /// A group's incidents end with its migration, so that a later plan begins without them.
    pub(super) fn track_incidents(&mut self, entry: &Entry) {
        match entry {
            Entry::Incidents { family, group, alarms, gaps }
                if self.families.get(family).is_some_and(|record| !record.is_over()) =>
            {
                let incidents = GroupIncidents { alarms: alarms.clone(), gaps: gaps.clone() };
                self.incidents.entry(family.clone()).or_default().insert(group.clone(), incidents);
            }
            Entry::Link(link) if link.state.is_over() => drop(self.incidents.remove(&link.family)),
            Entry::Linked(linked) => {
                if let Some(groups) = self.incidents.get_mut(&linked.plan.family) {
                    groups.retain(|name, _| linked.plan.group(name).is_some());
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::Plan;
    use towpath_plans::alarms::AlarmKind;
    use towpath_plans::transition::{LinkRecord, LinkState};

    use super::*;
    use crate::state::Linked;

    #[test]
    fn incidents_survive_a_checkpoint_and_end_with_the_link() {
        let alarms = vec![Alarm::new(AlarmKind::HoldExpired, "expired", "tell the owners").since(5)];
        let (topic, topic_id) = ("views".to_owned(), "1".to_owned());
        let gaps = vec![ReportedGap { side: Side::Target, topic, topic_id, partition: 0, offsets: 2..10 }];
        let entry = Entry::Incidents {
            family: "views".into(),
            group: "ranker".into(),
            alarms: alarms.clone(),
            gaps: gaps.clone(),
        };
        let mut recorded = Recorded::default();
        recorded.apply(&Entry::Linked(Box::new(Linked::of(Plan::new("views", "legacy", "towpath")))));
        recorded.apply(&entry);
        let restored: Recorded = serde_json::from_slice(&serde_json::to_vec(&recorded).unwrap()).unwrap();
        assert_eq!(restored.incidents_of("views", "ranker"), alarms);
        assert_eq!(restored.reported_gaps_of("views", "ranker"), gaps);
        recorded.apply(&Entry::Link(LinkRecord { state: LinkState::Cancelled, ..LinkRecord::new("views") }));
        recorded.apply(&entry);
        assert!(recorded.incidents_of("views", "ranker").is_empty());
    }
}
