//! Findings about a group that must be reported: alarms for its status, and evidence that is not yet written
//! to the store.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use towpath_linker_mirror::translate::Untranslatable;
use towpath_plans::evidence::{Actor, Body};
use towpath_wire::client::TopicPartition;

/// The maximum number of buffered evidence entries. The oldest are dropped beyond it, but the journal still
/// has the decisions.
const EVIDENCE_KEPT_MAX: usize = 1_000;
/// An offset that cannot be translated for this many rounds raises an alarm, because brief mirror lag no
/// longer explains it.
const UNTRANSLATED_ALARM_ROUNDS: u32 = 3;

/// Shared by the group's steps and duties. It is kept only in memory.
#[derive(Default)]
pub struct Findings(Mutex<Found>);

#[derive(Default)]
struct Found {
    /// The alarms about current conditions, by kind.
    alarms: BTreeMap<String, String>,
    /// The alarms about past events, by kind. Only an acknowledgement or the next move clears them.
    incidents: BTreeMap<String, String>,
    /// Why a committed offset cannot be translated, and for how many rounds the reason has been the same.
    untranslated: BTreeMap<TopicPartition, (String, u32)>,
    evidence: Vec<(Option<Actor>, Body)>,
}

impl Findings {
    /// Raises an alarm about a condition, and replaces any earlier alarm of this kind.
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

    /// Clears the alarm about a condition.
    pub fn clear(&self, kind: &str) {
        self.0.lock().alarms.remove(kind);
    }

    /// All active alarms, with the incidents first.
    pub fn alarms(&self) -> Vec<String> {
        let found = self.0.lock();
        found.incidents.values().chain(found.alarms.values()).cloned().collect()
    }

    /// Returns the translated offset, if there is one. Raises an alarm if the translation keeps failing.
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
                // A consumer that commits each record can be ahead of a healthy mirror in every round. The
                // mirror's end then advances.
                if *reason != error.reason {
                    (*reason, *rounds) = (error.reason.clone(), 0);
                    found.alarms.remove(&kind);
                }
                *rounds += 1;
                if *rounds >= UNTRANSLATED_ALARM_ROUNDS {
                    found.alarms.insert(kind, error.to_string());
                }
                None
            }
        }
    }

    /// Buffers evidence, which the next round of duties writes.
    pub fn keep_evidence(&self, actor: Option<Actor>, bodies: Vec<Body>) {
        let evidence = &mut self.0.lock().evidence;
        evidence.extend(bodies.into_iter().map(|body| (actor.clone(), body)));
        let over = evidence.len().saturating_sub(EVIDENCE_KEPT_MAX);
        evidence.drain(..over);
    }

    /// Takes the buffered evidence for a write attempt.
    pub fn take_evidence(&self) -> Vec<(Option<Actor>, Body)> {
        std::mem::take(&mut self.0.lock().evidence)
    }

    /// Clears all alarms when a move begins. The buffered evidence is kept.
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
