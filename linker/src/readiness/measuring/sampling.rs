//! Starts and stops the sampling of freshness, and undoes what interrupted drills have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, StartTimes};
use towpath_plans::transition::LinkState;

use super::Measuring;
use crate::readiness::freshness::Freshness;
use crate::readiness::{MeasuredFamily, capacity};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const CLEAN_EVERY: Duration = Duration::from_secs(30);

/// Sampling ends when this is dropped.
pub(super) struct Sampler {
    pub family: MeasuredFamily,
    pub freshness: Arc<Freshness>,
    /// For the alarms after the completion, which no running family collects.
    alarm_starts: StartTimes,
    _stop: DropGuard,
}

impl Drop for Sampler {
    fn drop(&mut self) {
        self.freshness.retire();
    }
}

impl Measuring {
    pub(crate) fn keep_measuring(self: &Arc<Self>) {
        let measuring = self.clone();
        self.tasks.spawn(async move {
            measuring
                .tasks
                .stop()
                .run_until_cancelled(async {
                    tokio::join!(measuring.keep_sampling(), measuring.keep_cleaning())
                })
                .await;
        });
        let measuring = self.clone();
        self.tasks.spawn(async move {
            measuring.tasks.stop().run_until_cancelled(measuring.keep_checking_required()).await;
        });
    }

    /// Drops the samplers, which retires their metrics.
    pub(crate) fn stop_measuring(&self) {
        self.samplers.lock().clear();
    }

    /// The family's sampler, which starts now if it does not run yet; `None` if freshness is not measured.
    pub(crate) fn sampler(&self, family: &MeasuredFamily) -> Option<Arc<Freshness>> {
        let is_wanted = self.journal.with(|recorded| {
            recorded.families.get(family.name()).is_some_and(|record| self.is_sampled(record))
        });
        let mut samplers = self.samplers.lock();
        let current = samplers
            .get(family.name())
            .filter(|sampler| sampler.family.plan == family.plan && sampler.family.ledger.is(&family.ledger));
        if let Some(sampler) = current.filter(|_| is_wanted) {
            return Some(sampler.freshness.clone());
        }
        samplers.remove(family.name());
        if !is_wanted || self.tasks.stop().is_cancelled() {
            return None;
        }
        let freshness = Freshness::new(family.clone(), self.metrics.clone(), self.shared_polls.clone());
        let (running, stop): (_, CancellationToken) = (freshness.clone(), self.tasks.stop().child_token());
        let sampler = Sampler {
            family: family.clone(),
            freshness: freshness.clone(),
            alarm_starts: StartTimes::default(),
            _stop: stop.clone().drop_guard(),
        };
        samplers.insert(family.name().to_owned(), sampler);
        let (following, stop_following) =
            (capacity::follow(family.clone(), freshness.clone(), freshness.progress()), stop.clone());
        self.tasks.spawn(async move {
            stop_following.run_until_cancelled(following).await;
        });
        self.tasks.spawn(async move {
            stop.run_until_cancelled(running.run()).await;
        });
        Some(freshness)
    }

    /// The groups of a completed family that exceed their budgets or have stopped, for as long as the service measures them.
    pub(crate) fn alarms_after_completion(&self, name: &str) -> Vec<Alarm> {
        let sampled = self.samplers.lock().get(name).map(|it| (it.family.clone(), it.freshness.clone()));
        let Some((family, freshness)) = sampled else { return Vec::new() };
        let silent = freshness.silent_groups();
        let now_ms = self.env.now_ms();
        let mut alarms = family
            .ledger
            .with_measurements(|recorded| recorded.alarms(&family.plan, now_ms, |_| Side::Target));
        let mut samplers = self.samplers.lock();
        let Some(sampler) = samplers.get_mut(name) else { return Vec::new() };
        alarms.retain(|alarm| alarm.kind == AlarmKind::FreshnessExceeded);
        alarms.extend(silent);
        sampler.alarm_starts.stamp(&mut alarms, now_ms);
        alarms
    }

    fn is_sampled(&self, record: &FamilyRecord) -> bool {
        let plan = &record.linked.plan;
        let until_ms = record
            .producers
            .as_ref()
            .map(|ended| ended.since_ms.saturating_add_unsigned(plan.freshness.after_complete_ms));
        let is_recent = record.link.state == LinkState::Completed
            && until_ms.is_some_and(|until_ms| self.env.now_ms() < until_ms);
        plan.measures_freshness() && (!record.is_over() || is_recent)
    }

    /// Copies no record, because it runs for every family each second.
    fn has_current_sampler(&self, name: &str) -> bool {
        let sampled =
            self.samplers.lock().get(name).map(|it| (it.family.plan.clone(), it.family.ledger.clone()));
        let Some((plan, ledger)) = sampled else { return false };
        self.evidence.last_ledger(name).is_some_and(|last| last.is(&ledger))
            && self
                .journal
                .with(|recorded| recorded.families.get(name).is_some_and(|it| it.linked.plan == *plan))
    }

    async fn keep_sampling(self: &Arc<Self>) {
        loop {
            let wanted: BTreeSet<String> = self.journal.with(|recorded| {
                recorded
                    .families
                    .iter()
                    .filter(|(_, record)| self.is_sampled(record))
                    .map(|(name, _)| name.clone())
                    .collect()
            });
            self.samplers.lock().retain(|name, _| wanted.contains(name));
            for name in wanted.into_iter().filter(|name| !self.has_current_sampler(name)) {
                // A family that is starting has an alarm of its own.
                if let Ok(family) = self.measured(&name).await {
                    self.sampler(&family);
                }
            }
            self.env.sleep(CHECK_EVERY).await;
        }
    }

    async fn keep_cleaning(&self) {
        let scratch = &self.leftovers;
        loop {
            for (family, failure) in scratch.unrestored() {
                let is_in_use = self.busy.lock().contains(&family);
                if !is_in_use && let Err(error) = scratch.restore(&family, &failure, &self.config).await {
                    tracing::warn!(
                        failure,
                        error = error.one_line(),
                        "cannot restore the failure of an interrupted drill"
                    );
                }
            }
            for topic in scratch.noted() {
                let is_in_use = self.busy.lock().contains(&topic.family);
                if !is_in_use
                    && let Err(error) = Box::pin(scratch.delete(&topic, &self.config, &self.env)).await
                {
                    tracing::info!(
                        topic = topic.name,
                        error = error.one_line(),
                        "cannot delete a drill's scratch topic; retrying"
                    );
                }
            }
            self.env.sleep(CLEAN_EVERY).await;
        }
    }
}
