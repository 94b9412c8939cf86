//! Collects the alarms of the whole service, and exports them as a gauge. Also records those of completed families.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::{files, outage};
use towpath_plans::alarms::{Alarm, AlarmKind, arrange};
use towpath_plans::transition::LinkState;

use super::Service;
use crate::link::other_topics::unclaimed_alarms;
use crate::supervisor::AlarmHistory;

/// Shorter than the usual interval between two scrapes.
const EXPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The families of a large estate take minutes to start.
const START_MAX_MS: i64 = 300_000;

impl Service {
    /// The alarms that belong to no single family, the most severe first.
    pub(super) fn alarms(&self, open_files: Option<Alarm>) -> Vec<Alarm> {
        let mut families = self.families();
        let mut raised = unclaimed_alarms(families.iter().map(|running| &running.link.other_topics));
        raised.extend(self.journal.store_alarm());
        raised.extend(self.supervisor.overload.alarm());
        raised.extend(open_files);
        raised.extend(self.worker_alarms());
        families.sort_by(|left, right| left.link.source.name.cmp(&right.link.source.name));
        families.dedup_by(|left, right| left.link.source.name == right.link.source.name);
        raised.extend(families.iter().flat_map(|running| running.source_switch_alarms()));
        raised.extend(self.starting_alarms());
        raised.extend(self.source_watches.alarms_of_running_families());
        let mut alarms = arrange(raised);
        let now_ms = self.env.now_ms();
        self.alarm_starts.lock().stamp(&mut alarms, now_ms);
        alarms.retain(|it| {
            it.kind != AlarmKind::FamilyNotRunning
                || now_ms - it.since_ms >= START_MAX_MS
                || it.subject.name.as_ref().is_some_and(|family| self.claims.is_taken_over(family))
        });
        alarms
    }

    /// A family that does not run raises no alarm itself. An outage that explains this has its own alarm.
    fn starting_alarms(&self) -> Vec<Alarm> {
        let mut starting = self.starting();
        for affected in self.outages().into_iter().flat_map(|outage| outage.families) {
            starting.remove(&affected.family);
        }
        let alarms = starting.into_iter().map(|(family, why)| {
            let cause = format!("family {family} is not running, so its groups may lack records: {why}");
            let fix = if self.claims.is_taken_over(&family) {
                "cancel the family on one of the two services"
            } else {
                "remove that cause; the service keeps trying to start the family"
            };
            Alarm::new(AlarmKind::FamilyNotRunning, cause, fix).named(family)
        });
        alarms.collect()
    }

    pub(super) fn export_alarms(self: &Arc<Self>) {
        let service = self.clone();
        self.tasks.spawn(async move {
            let (env, stop) = (&service.env, service.tasks.stop());
            while stop.run_until_cancelled(env.sleep(EXPORT_INTERVAL)).await.is_some() {
                let mut alarms = service.alarms(files::alarm(env.now_ms()));
                // A family that is completed, or that an outage keeps from starting, has no gauge of its own.
                let starting = service.starting();
                let mut outages = service.outages();
                outages.retain(|outage| {
                    outage.families.iter().any(|it| it.is_completed || starting.contains_key(&it.family))
                });
                alarms.extend(outages.iter().map(outage::alarm));
                let attempts = starting.keys().filter_map(|family| service.families.start_attempt(family));
                alarms.extend(attempts.flat_map(|attempt| attempt.absence.alarms));
                let completed = service.completed_families();
                alarms.extend(completed.iter().flat_map(|family| service.alarms_after_completion(family)));
                service.alarm_gauge.observe(&alarms);
            }
            service.alarm_gauge.observe(&[]);
        });
        let service = self.clone();
        self.tasks.spawn(async move {
            service.tasks.stop().run_until_cancelled(service.record_alarms_after_completion()).await;
        });
    }

    /// Apart from outages.
    pub(super) fn alarms_after_completion(&self, family: &str) -> Vec<Alarm> {
        let mut alarms = self.source_watches.alarms(family);
        alarms.extend(self.measuring.alarms_after_completion(family));
        alarms
    }

    fn completed_families(&self) -> Vec<String> {
        self.journal.with(|recorded| {
            let completed = recorded.families.iter().filter(|(_, it)| it.link.state == LinkState::Completed);
            completed.map(|(name, _)| name.clone()).collect()
        })
    }

    /// A running family records its alarms itself.
    async fn record_alarms_after_completion(&self) {
        let mut histories: BTreeMap<String, AlarmHistory> = BTreeMap::new();
        loop {
            self.env.sleep(EXPORT_INTERVAL).await;
            let (completed, outages) = (self.completed_families(), self.outages());
            histories.retain(|family, _| completed.binary_search(family).is_ok());
            for family in completed {
                let of_family = outages.iter().filter_map(|it| outage::of_family(it.clone(), &family));
                let mut alarms = Vec::from_iter(of_family.map(|it| outage::alarm(&it)));
                alarms.extend(self.alarms_after_completion(&family));
                let history = histories.entry(family.clone()).or_default();
                history.observe(alarms, self.env.now_ms());
                if !history.unwritten.is_empty()
                    && let Ok(measured) = Box::pin(self.measuring.measured(&family)).await
                    && Box::pin(measured.ledger.record_signed(None, history.unwritten.clone())).await.is_ok()
                {
                    history.unwritten.clear();
                }
            }
        }
    }
}
