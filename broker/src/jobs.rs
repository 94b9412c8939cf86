//! Which background jobs keep failing, for the metric `job_failing_seconds` and for `towpath broker status`.
//!
//! A job retries by itself, and no client notices its failures until the unfinished work has piled up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use towpath_env::Env;
use towpath_wire::private::FailingJob;

/// Shorter series of failures are normal while a store or another broker restarts.
const REPORTED_AFTER: Duration = Duration::from_secs(300);
/// A job never succeeds again if its work has moved to another broker, so its failures must expire.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Job {
    Upload,
    Retention,
    Merge,
    Compaction,
    Index,
    Collection,
    Sweep,
    Checkpoint,
    MetadataTrim,
    MetadataRead,
    MetadataCheck,
    WalCollection,
    FormerWalCollection,
    Balancing,
    GroupLoad,
    OffsetExpiry,
    TransactionLoad,
    TransactionTimeout,
    TransactionExpiry,
    TopicUse,
}

impl Job {
    fn name(self) -> &'static str {
        self.into()
    }

    fn runs_on_controller(self) -> bool {
        matches!(
            self,
            Job::Collection
                | Job::Sweep
                | Job::Checkpoint
                | Job::MetadataTrim
                | Job::MetadataCheck
                | Job::Balancing
        )
    }

    /// Whether the attempts can be more than [`FORGOTTEN_AFTER`] apart.
    fn runs_rarely(self) -> bool {
        matches!(self, Job::Sweep | Job::MetadataTrim | Job::TransactionExpiry)
    }
}

/// Failures without a success between them. Times are those of [`Env::elapsed`].
struct Failures {
    first_at: Duration,
    last_at: Duration,
}

/// The outcomes of one broker's jobs. Cheap to clone.
#[derive(Clone)]
pub struct JobHealth {
    env: Env,
    /// A job that has recovered stays as `None`, so that its gauge returns to zero.
    jobs: Arc<Mutex<BTreeMap<Job, Option<Failures>>>>,
}

impl JobHealth {
    pub fn new(env: Env) -> JobHealth {
        JobHealth { env, jobs: Arc::default() }
    }

    pub fn succeeded(&self, job: Job) {
        self.jobs.lock().insert(job, None);
    }

    pub fn failed(&self, job: Job) {
        self.forget_expired();
        let now = self.env.elapsed();
        let mut jobs = self.jobs.lock();
        jobs.entry(job).or_default().get_or_insert(Failures { first_at: now, last_at: now }).last_at = now;
    }

    pub fn record<T, E>(&self, job: Job, outcome: &Result<T, E>) {
        match outcome {
            Ok(_) => self.succeeded(job),
            Err(_) => self.failed(job),
        }
    }

    pub fn forget_controller_jobs(&self) {
        for (_, failures) in self.jobs.lock().iter_mut().filter(|(job, _)| job.runs_on_controller()) {
            *failures = None;
        }
    }

    fn forget_expired(&self) {
        let now = self.env.elapsed();
        for (job, failures) in self.jobs.lock().iter_mut() {
            failures.take_if(|failures| !job.runs_rarely() && now > failures.last_at + FORGOTTEN_AFTER);
        }
    }

    /// How long each job has been failing, or zero. The time ends at the last failure, so that one failure of
    /// a rare job does not count.
    fn durations(&self) -> Vec<(Job, Duration)> {
        self.forget_expired();
        let jobs = self.jobs.lock();
        let durations = jobs.iter().map(|(job, failures)| match failures {
            Some(it) if it.last_at >= it.first_at + REPORTED_AFTER => (*job, it.last_at - it.first_at),
            _ => (*job, Duration::ZERO),
        });
        durations.collect()
    }

    pub fn keeps_failing(&self, job: Job) -> bool {
        self.durations().into_iter().any(|(other, time)| other == job && !time.is_zero())
    }

    pub fn failing(&self) -> Vec<FailingJob> {
        let failing = self.durations().into_iter().filter(|(_, time)| !time.is_zero());
        failing
            .map(|(job, time)| FailingJob {
                name: job.name().to_owned(),
                failing_ms: time.as_millis() as u64,
            })
            .collect()
    }

    pub fn export(&self, gauges: &IntGaugeVec) {
        for (job, time) in self.durations() {
            gauges.with_label_values(&[job.name()]).set(time.as_secs() as i64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_job_is_reported_from_its_repeated_failure_until_it_succeeds_or_stops_running() {
        let env = Env::seeded(1, 0);
        let health = JobHealth::new(env.clone());
        let names = || health.failing().into_iter().map(|job| job.name).collect::<Vec<_>>();
        for _ in 0..2 {
            assert!(names().is_empty());
            [Job::Upload, Job::Merge, Job::Sweep].into_iter().for_each(|job| health.failed(job));
            env.sleep(REPORTED_AFTER).await;
        }
        health.succeeded(Job::Upload);
        assert_eq!(names(), ["merge", "sweep"]);
        assert!(health.keeps_failing(Job::Merge) && !health.keeps_failing(Job::Upload));
        env.sleep(FORGOTTEN_AFTER).await;
        health.failed(Job::Merge);
        assert_eq!(names(), ["sweep"]);
        health.forget_controller_jobs();
        assert!(names().is_empty());
    }
}
