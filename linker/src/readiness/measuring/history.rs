//! Records the freshness of each sampled family in its evidence, without a request. The `Recorder` in `plans`
//! decides what is written when.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use towpath_plans::readiness::Measurement;
use towpath_plans::readiness::history::{self, Change, GroupHistory, Recorder, Scope};

use super::Measuring;
use crate::readiness::MeasuredFamily;
use crate::readiness::freshness::{Findings, Freshness};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A family is observed this often, or twice in a shorter window, so that no failure leaves the window unseen.
const OBSERVE_EVERY_MS: u64 = 5_000;
/// A regular write repeats the scorecard's figures if the recorded ones are older than this.
const DRIFT_MS: u64 = 1_800_000;
/// How long a command or an export waits for the pending periods to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// The unwritten history of one family. It outlives a sampler, which a changed plan replaces.
pub(super) struct Recording {
    /// The name of the evidence, which differs between the migrations of a family.
    chain: String,
    recorder: Mutex<Recorder>,
    /// Locked during a write.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl Measuring {
    pub(crate) fn keep_recording(self: &Arc<Self>) {
        let measuring = self.clone();
        self.tasks.spawn(async move {
            let stop = measuring.tasks.stop();
            while stop.run_until_cancelled(measuring.env.sleep(CHECK_EVERY)).await.is_some() {
                let sampled = measuring.sampled_families();
                measuring.recordings.lock().retain(|name, recording| {
                    sampled.get(name).is_some_and(|(family, _)| family.ledger.name() == recording.chain)
                });
                for (family, freshness) in sampled.into_values() {
                    measuring.observe_history(family, &freshness);
                }
            }
            let names = Vec::from_iter(measuring.recordings.lock().keys().cloned());
            let flushes = Vec::from_iter(names.iter().map(|name| measuring.flush_history(name, 0)));
            join_all(flushes).await;
        });
    }

    /// A group's freshness since its family was linked, from memory; `None` if nothing was observed.
    pub fn freshness_history(&self, family: &str, group: &str) -> Option<GroupHistory> {
        // A period leaves the recorder only after the ledger has it, so the recorder is read first.
        let recording = self.recordings.lock().get(family).cloned();
        let pending = recording.map(|recording| recording.recorder.lock().pending(group)).unwrap_or_default();
        let ledger = self.evidence.last_ledger(family)?;
        ledger.with_measurements(|recorded| recorded.history().of(group, &pending, self.env.now_ms()))
    }

    /// Writes the pending periods, if they cover at least `unwritten_ms_min`. If that fails, the evidence
    /// shows their time as not measured until a later write succeeds.
    pub(crate) async fn flush_history(&self, name: &str, unwritten_ms_min: i64) {
        let recording = self.recordings.lock().get(name).cloned();
        let family = self.samplers.lock().get(name).map(|sampler| sampler.family.clone());
        let (Some(recording), Some(family)) = (recording, family) else { return };
        let flush = async {
            let _writing = recording.writing.lock().await;
            let unwritten_ms = recording.recorder.lock().unwritten_ms();
            if unwritten_ms >= unwritten_ms_min && family.ledger.name() == recording.chain {
                recording.write(&family, &Scope::All, Vec::new()).await;
            }
        };
        if tokio::time::timeout(FLUSH_TIMEOUT, Box::pin(flush)).await.is_err() {
            tracing::info!(family = name, "the store has not confirmed the freshness history in time");
        }
    }

    fn sampled_families(&self) -> BTreeMap<String, (MeasuredFamily, Arc<Freshness>)> {
        let samplers = self.samplers.lock();
        let each = samplers.iter();
        each.map(|(name, sampler)| (name.clone(), (sampler.family.clone(), sampler.freshness.clone())))
            .collect()
    }

    /// Observes a family if that is due. The write is a task of its own, so that a slow store stops no
    /// observation.
    fn observe_history(&self, family: MeasuredFamily, freshness: &Freshness) {
        let now_ms = self.env.now_ms();
        let begin = || {
            Arc::new(Recording {
                chain: family.ledger.name().to_owned(),
                recorder: Mutex::new(Recorder::new(now_ms)),
                writing: Arc::default(),
            })
        };
        let recording = self.recordings.lock().entry(family.name().to_owned()).or_insert_with(begin).clone();
        let observed_ms = recording.recorder.lock().observed_ms();
        if now_ms.abs_diff(observed_ms) < OBSERVE_EVERY_MS.min(family.plan.freshness.window_ms / 2) {
            return;
        }
        let Findings { measurements, observations } = freshness.findings();
        recording.recorder.lock().observe(now_ms, observations);

        let Ok(writing) = recording.writing.clone().try_lock_owned() else { return };
        let mut failed = BTreeSet::new();
        let mut changed = Vec::new();
        let mut unchanged = Vec::new();
        for new in measurements {
            let change = family.ledger.with_measurements(|recorded| {
                let old = recorded.get(new.check, &new.subject, new.side);
                Change::of(&family.plan, old.map(|old| &old.measurement), &new)
            });
            match change {
                Some(Change::Failure) => {
                    failed.insert(new.subject.clone());
                    changed.push(new);
                }
                Some(Change::Other) => changed.push(new),
                None => unchanged.push(new),
            }
        }
        let due = recording.recorder.lock().due(failed, !changed.is_empty(), family.record_again_ms());
        let Some(scope) = due else { return };
        let mut news = family.news(unchanged, if scope == Scope::All { DRIFT_MS } else { 0 });
        news.extend(changed);
        news.retain(|measurement| scope.covers(&measurement.subject));
        self.tasks.spawn(async move {
            recording.write(&family, &scope, news).await;
            drop(writing);
        });
    }
}

impl Recording {
    /// Writes the scorecard's `measurements` and the pending periods together. The caller has locked `writing`.
    async fn write(&self, family: &MeasuredFamily, scope: &Scope, mut measurements: Vec<Measurement>) {
        let periods = self.recorder.lock().seal(scope);
        measurements.extend(history::entries(periods));
        match Box::pin(family.record(measurements)).await {
            Ok(()) => self.recorder.lock().confirm(),
            Err(error) => tracing::info!(
                family = family.name(),
                error = error.one_line(),
                "cannot record the freshness; retrying"
            ),
        }
    }
}
