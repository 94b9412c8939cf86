//! The alarms about past events that no person has acknowledged. A restarted service cannot observe them again.

use towpath_plans::alarms::Alarm;

use super::{Entry, Recorded};

impl Recorded {
    /// The unacknowledged incidents of a group.
    pub fn incidents_of(&self, family: &str, group: &str) -> &[Alarm] {
        self.incidents.get(family).and_then(|groups| groups.get(group)).map_or(&[], Vec::as_slice)
    }

    /// A group's incidents end with its migration, so that a later plan begins without them.
    pub(super) fn track_incidents(&mut self, entry: &Entry) {
        match entry {
            Entry::Incidents { family, group, alarms }
                if self.families.get(family).is_some_and(|record| !record.is_over()) =>
            {
                self.incidents.entry(family.clone()).or_default().insert(group.clone(), alarms.clone());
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
        let entry =
            Entry::Incidents { family: "views".into(), group: "ranker".into(), alarms: alarms.clone() };
        let mut recorded = Recorded::default();
        recorded.apply(&Entry::Linked(Box::new(Linked::of(Plan::new("views", "legacy", "towpath")))));
        recorded.apply(&entry);
        let restored: Recorded = serde_json::from_slice(&serde_json::to_vec(&recorded).unwrap()).unwrap();
        assert_eq!(restored.incidents_of("views", "ranker"), alarms);
        recorded.apply(&Entry::Link(LinkRecord { state: LinkState::Cancelled, ..LinkRecord::new("views") }));
        recorded.apply(&entry);
        assert!(recorded.incidents_of("views", "ranker").is_empty());
    }
}
