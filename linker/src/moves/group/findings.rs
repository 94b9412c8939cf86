//! Findings about a group that must be reported: alarms for its status, and evidence that is not yet written to the store.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use towpath_linker_mirror::translate::Untranslatable;
use towpath_plans::evidence::{Actor, Body};
use towpath_wire::client::TopicPartition;

/// Evidence that waits for the store; beyond it the oldest is given up, the journal still has the decisions.
const EVIDENCE_KEPT_MAX: usize = 1_000;
/// A position that has no counterpart for so many rounds is told: the mirror is not just a moment behind.
const UNTRANSLATED_TOLD: u32 = 3;

/// Whoever acts for the group adds to it. Lost in a crash.
#[derive(Default)]
pub struct Findings(Mutex<Found>);

#[derive(Default)]
struct Found {
    /// What is out of order, by kind.
    alarms: BTreeMap<String, String>,
    /// The alarms about past events, by kind. Only a person or the next move ends them.
    incidents: BTreeMap<String, String>,
    /// Why a committed offset has no counterpart, and for how many rounds that reason has been the same.
    untranslated: BTreeMap<TopicPartition, (String, u32)>,
    evidence: Vec<(Option<Actor>, Body)>,
}

impl Findings {
    /// Something is out of order; the latest of a kind counts.
    pub fn alarm(&self, kind: &str, text: String) {
        self.0.lock().alarms.insert(kind.into(), text);
    }

    /// Raises an alarm about an event. Unlike a condition, it does not end by itself.
    pub fn incident(&self, kind: &str, text: String) {
        self.0.lock().incidents.insert(kind.into(), text);
    }

    pub fn has_incident(&self, text: &str) -> bool {
        self.0.lock().incidents.values().any(|incident| incident == text)
    }

    /// Ends the alarms about events, and returns them.
    pub fn acknowledge(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().incidents).into_values().collect()
    }

    /// It is in order again.
    pub fn clear(&self, kind: &str) {
        self.0.lock().alarms.remove(kind);
    }

    /// What is out of order now.
    pub fn alarms(&self) -> Vec<String> {
        let found = self.0.lock();
        found.incidents.values().chain(found.alarms.values()).cloned().collect()
    }

    /// A position on the other side. One without a counterpart is skipped, and told when it stays so.
    pub fn counterpart(&self, id: &TopicPartition, translated: Result<i64, Untranslatable>) -> Option<i64> {
        let kind = format!("untranslated {id}");
        let found = &mut *self.0.lock();
        match translated {
            Ok(there) => {
                found.untranslated.remove(id);
                found.alarms.remove(&kind);
                Some(there)
            }
            Err(error) => {
                let (reason, rounds) = found.untranslated.entry(id.clone()).or_default();
                // A consumer that commits each record can be ahead of a healthy mirror in every round. The mirror's end then advances.
                if *reason != error.reason {
                    (*reason, *rounds) = (error.reason.clone(), 0);
                    found.alarms.remove(&kind);
                }
                *rounds += 1;
                if *rounds >= UNTRANSLATED_TOLD {
                    found.alarms.insert(kind, error.to_string());
                }
                None
            }
        }
    }

    /// The store does not take this evidence now.
    pub fn keep_evidence(&self, actor: Option<Actor>, bodies: Vec<Body>) {
        let evidence = &mut self.0.lock().evidence;
        evidence.extend(bodies.into_iter().map(|body| (actor.clone(), body)));
        let over = evidence.len().saturating_sub(EVIDENCE_KEPT_MAX);
        evidence.drain(..over);
    }

    /// What waits for the store, for another try.
    pub fn take_evidence(&self) -> Vec<(Option<Actor>, Body)> {
        std::mem::take(&mut self.0.lock().evidence)
    }

    /// A verb begins: what was out of order before it is over. Evidence stays.
    pub fn forget(&self) {
        let mut found = self.0.lock();
        found.alarms.clear();
        found.incidents.clear();
        found.untranslated.clear();
    }
}

#[cfg(test)]
mod tests {
    use towpath_linker_base::error::Side;

    use super::*;

    #[test]
    fn an_offset_beyond_the_mirror_raises_an_alarm_only_while_the_mirror_does_not_advance() {
        let (findings, id) = (Findings::default(), TopicPartition::new("views", 0));
        let alarms = [1, 2, 3, 3, 3, 4].map(|end| {
            let reason = format!("past the end of the mirrored records, source offset {end}");
            findings.counterpart(
                &id,
                Err(Untranslatable { id: id.clone(), side: Side::Source, offset: 9, reason }),
            );
            findings.alarms().len()
        });
        assert_eq!(alarms, [0, 0, 0, 0, 1, 0]);
    }
}
