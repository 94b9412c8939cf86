//! A table's task: which of its jobs is due, and how a failed job is retried.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use towpath_env::panic::caught;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::state::tables::TableActivity;
use towpath_plans::evidence::TableEvent;
use towpath_tables::{Error, ErrorKind, Result, maintenance};

use super::table::{ROUND_MAX, apply_mask, is_transient};
use super::{ManagedTable, panicked};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const JOB_RETRIES: RetryPolicy = RetryPolicy::doubling(Duration::from_millis(500), HOUR);
const WRITE_RETRIES: RetryPolicy = RetryPolicy { delay_max: Duration::from_secs(30), ..JOB_RETRIES };
/// How often a job that cannot get its lock tries again.
const BUSY_RETRY: Duration = Duration::from_secs(2);
/// A leader election or a lost connection is not an alarm.
const FAILURES_BEFORE_ALARM: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Job {
    Write,
    Mask,
    Erase,
    Maintain,
    DeleteOrphans,
    Sample,
}

impl Job {
    const ALL: &[Job] = <Job as strum::VariantArray>::VARIANTS;

    /// Identifies the job in the subject of its alarm.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// How an alarm about the job begins.
    pub fn failure(self) -> &'static str {
        match self {
            Job::Write => "the table is not being written",
            Job::Mask => "the mask cannot be applied to existing files",
            Job::Erase => "the erasure failed",
            Job::Maintain => "maintenance fails",
            Job::DeleteOrphans => "unreferenced files cannot be deleted",
            Job::Sample => "the background diff fails",
        }
    }
}

#[derive(Default)]
pub(super) struct Schedule {
    jobs: BTreeMap<Job, Attempts>,
    /// The halt that the evidence has.
    signed_halt: Option<ErrorKind>,
}

#[derive(Default)]
struct Attempts {
    began: Option<Duration>,
    is_requested: bool,
    /// Whether an attempt has succeeded since the service's start. See [`super::crashes`].
    has_succeeded: bool,
    not_before: Duration,
    failures: u32,
    error: Option<Error>,
}

impl Schedule {
    fn of(&mut self, job: Job) -> &mut Attempts {
        self.jobs.entry(job).or_default()
    }

    pub fn request(&mut self, jobs: &[Job]) {
        jobs.iter().for_each(|job| self.of(*job).is_requested = true);
    }

    /// After a command that may have removed the cause of a failure.
    pub fn write_now(&mut self) {
        self.jobs.remove(&Job::Write);
    }

    /// The jobs whose failure is an alarm.
    pub fn failures(&self) -> impl Iterator<Item = (Job, &Error)> {
        self.jobs.iter().filter_map(|(job, attempts)| {
            let error = attempts.error.as_ref()?;
            (attempts.failures >= FAILURES_BEFORE_ALARM || !is_transient(error)).then_some((*job, error))
        })
    }
}

impl ManagedTable {
    pub(super) fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::join!(self.run_jobs(), self.keep_alarm_starts());
        })
    }

    async fn run_jobs(&self) {
        let env = &self.context.env;
        let started = env.elapsed();
        loop {
            for &job in Job::ALL {
                if self.due(job, started).is_some_and(|at| at <= env.elapsed()) {
                    self.attempt(job).await;
                }
            }
            let next = Job::ALL.iter().filter_map(|&job| self.due(job, started)).min();
            // An erasure's deadline is on the wall clock, and a journal entry whose outcome was unknown
            // notifies nobody.
            let wait = next.map_or(MINUTE, |at| at.saturating_sub(env.elapsed()).min(MINUTE));
            let _ = tokio::time::timeout(wait, self.changed.notified()).await;
        }
    }

    /// On the monotonic clock, on which the table's task has `started`.
    fn due(&self, job: Job, started: Duration) -> Option<Duration> {
        let (record, env) = (self.unless_removed().ok()?, &self.context.env);
        let mut observed = self.observed.lock();
        let Attempts { began, is_requested, not_before, .. } = *observed.schedule.of(job);
        let every = |interval: Duration| began.map_or(Duration::ZERO, |began| began.saturating_add(interval));
        let at = match job {
            Job::Write if is_requested || !observed.is_open => Duration::ZERO,
            Job::Write => every(Duration::from_millis(record.file.commit_interval_ms)),
            _ if !observed.is_open => return None,
            Job::Mask if observed.mask_obstacles.is_empty() => return None,
            Job::Mask => every(10 * MINUTE),
            Job::Erase => {
                // The last quarter of the time is for the rewrite, and for an operator if the rewrite fails.
                let begin_ms =
                    record.erasure_due_ms()?.saturating_sub_unsigned(record.file.erase.within_ms / 4);
                u64::try_from(begin_ms - env.now_ms())
                    .map_or(Duration::ZERO, |ms| env.elapsed() + Duration::from_millis(ms))
            }
            _ if record.activity == TableActivity::Paused => return None,
            Job::Maintain if is_requested => Duration::ZERO,
            Job::Maintain => began.unwrap_or(started) + HOUR,
            Job::DeleteOrphans => every(6 * HOUR).max(started + 10 * MINUTE),
            Job::Sample if is_requested && observed.is_current() => every(10 * MINUTE),
            Job::Sample => return None,
        };
        Some(at.max(not_before))
    }

    async fn attempt(&self, job: Job) {
        let began = self.context.env.elapsed();
        // The table must keep writing while a command compares it, so these jobs do not wait for their locks.
        let scanning = matches!(job, Job::Erase | Job::Sample).then(|| self.scanning.try_lock());
        let permit = (job == Job::Erase).then(|| self.permits.scans.try_acquire());
        let is_first = {
            let mut observed = self.observed.lock();
            let attempts = observed.schedule.of(job);
            if matches!(scanning, Some(Err(_))) || matches!(permit, Some(Err(_))) {
                attempts.not_before = began + BUSY_RETRY;
                return;
            }
            (attempts.began, attempts.is_requested) = (Some(began), false);
            !attempts.has_succeeded
        };
        let result = match is_first.then(|| self.crashes.begin(job.name())).transpose() {
            Ok(_first_attempt) => {
                let result = caught(self.execute(job)).await.unwrap_or_else(|why| Err(panicked(&why)));
                // A job that could not reach its cluster or catalog has not met its records yet.
                self.observed.lock().schedule.of(job).has_succeeded |= result.is_ok();
                result
            }
            Err(set_aside) => Err(set_aside),
        };
        self.report(job, &result).await;
    }

    /// Returns whether the job has more to do at once.
    async fn execute(&self, job: Job) -> Result<bool> {
        match job {
            Job::Write => {
                if !(self.record()?.is_settled() && self.observed.lock().is_open) {
                    self.background_turn().await.writer().await?;
                }
                let cluster = self.record()?.file.cluster.clone();
                if let Err(error) = self.poll_topic().await {
                    // The table may have left a lost cluster meanwhile.
                    return if self.record()?.file.cluster == cluster { Err(error) } else { Ok(true) };
                }
                self.background_turn().await.write(ROUND_MAX).await
            }
            Job::Mask => apply_mask(self, self.background_turn().await.writer().await?).await.map(|()| false),
            Job::Erase => self.erase_due().await.map(|()| false),
            Job::Maintain => {
                Ok(maintenance::maintain(self.background_turn().await.writer().await?).await?.has_more)
            }
            Job::DeleteOrphans => {
                maintenance::delete_orphans(self.background_turn().await.writer().await?).await.map(|_| false)
            }
            Job::Sample => self.compare_sample().await.map(|()| false),
        }
    }

    /// Records the result of a job, whether the task or a command has run it.
    pub(super) async fn report(&self, job: Job, result: &Result<bool>) {
        if self.unless_removed().is_err() {
            return;
        }
        let error = result.as_ref().err();
        let halt = {
            let mut observed = self.observed.lock();
            if error.is_some_and(|error| error.kind == ErrorKind::Fenced) {
                observed.is_open = false;
            }
            let schedule = &mut observed.schedule;
            let attempts = schedule.of(job);
            attempts.is_requested |= !matches!(result, Ok(false));
            attempts.error = error.cloned();
            if error.is_some() {
                let retries = if job == Job::Write { WRITE_RETRIES } else { JOB_RETRIES };
                attempts.failures += 1;
                attempts.not_before = self.context.env.elapsed() + retries.delay_after(attempts.failures);
            } else {
                attempts.failures = 0;
                attempts.not_before = Duration::ZERO;
            }
            if job == Job::Write && error.is_none() {
                schedule.signed_halt = None;
            }
            let halt = error.filter(|error| matches!(error.kind, ErrorKind::Halted(_)));
            halt.filter(|halt| {
                job == Job::Write && schedule.signed_halt.replace(halt.kind) != Some(halt.kind)
            })
        };
        self.changed.notify_one();
        if let Some(halt) = halt {
            tracing::warn!(table = self.name, "the table has halted: {}; fix: {}", halt.message, halt.fix);
            if self.sign(None, TableEvent::Halted { reason: halt.message.clone() }).await.is_err() {
                self.observed.lock().schedule.signed_halt = None;
            }
        } else if let Some(error) = error {
            tracing::info!(table = self.name, "{}: {}; retrying", job.failure(), error.message);
        }
    }
}
