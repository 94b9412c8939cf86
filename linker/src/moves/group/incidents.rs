//! Keeps a group's unacknowledged incidents in the journal, so that a restart or a takeover does not end them.
//! Only a change of the incidents writes an entry.

use std::time::Duration;

use tokio::time::timeout;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_plans::alarms::Alarm;
use towpath_plans::evidence::PseudonymKind;

use super::LinkedGroup;

/// The time for the last write when the group's task stops.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);

impl LinkedGroup {
    /// Runs beside the group's commands, until its task stops or another service has taken over.
    pub async fn journal_incidents(&self) {
        let journaling = async {
            loop {
                self.findings.incidents_changed().await;
                if self.write_incidents().await.is_err() {
                    return;
                }
            }
        };
        self.stop.run_until_cancelled(journaling).await;
    }

    /// Writes what has changed directly before the group's task stopped.
    pub async fn journal_last_incidents(&self) {
        if !matches!(timeout(LAST_WRITE_MAX, self.write_incidents()).await, Ok(Ok(()))) {
            tracing::info!(group = self.name(), "cannot write the latest alarms to the journal");
        }
    }

    async fn write_incidents(&self) -> Result<(), LinkerError> {
        // The gaps are read first, so that the journal has no gap without its alarm.
        let gaps = self.findings.reported_gaps();
        let journaled = self.journal.incidents();
        let mut alarms = Vec::new();
        for alarm in self.findings.incidents() {
            alarms.push(self.for_journal(alarm, &journaled));
        }
        if (alarms == journaled && gaps == self.journal.reported_gaps()) || self.record().state.is_over() {
            return Ok(());
        }
        let (family, group) = (self.link.family().to_owned(), self.name().to_owned());
        self.journal.append(Entry::Incidents { family, group, alarms, gaps }).await
    }

    /// A restored alarm no longer knows its hosts, which must not reach the evidence.
    fn for_journal(&self, alarm: Alarm, journaled: &[Alarm]) -> Alarm {
        let earlier = journaled.iter().find(|earlier| earlier.key() == alarm.key());
        let since_ms = earlier.map_or_else(|| self.link.env.now_ms(), |earlier| earlier.since_ms);
        let pseudonym = |host: &str| self.link.ledger.pseudonym(PseudonymKind::Host, host.as_bytes());
        alarm.without_hosts(pseudonym).since(since_ms)
    }
}
