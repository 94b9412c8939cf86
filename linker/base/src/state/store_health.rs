//! Whether the object store responds, as the periodic reads and the writes of the journal show it.

use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::{Env, Problem};
use towpath_plans::alarms::{Alarm, AlarmKind};

use crate::error::LinkerError;
use crate::text::second;

/// A store that has not responded for this long has an outage; one slow request does not count.
const OUTAGE_AFTER: Duration = Duration::from_secs(6);

/// A request counts from when it is sent, because a frozen store returns no error for a long time.
pub(super) struct StoreHealth {
    env: Env,
    unanswered: Mutex<Option<Unanswered>>,
    /// When the last successful request was sent, on the monotonic clock.
    confirmed_at: Mutex<Duration>,
    /// While the store does not enforce put-if-absent.
    violation: Mutex<Option<Alarm>>,
}

/// The first request after the last successful one.
struct Unanswered {
    /// On the monotonic clock.
    since: Duration,
    /// In milliseconds since the epoch.
    since_ms: i64,
    last_error: Option<String>,
}

impl StoreHealth {
    pub(super) fn new(env: Env) -> StoreHealth {
        StoreHealth {
            confirmed_at: Mutex::new(env.elapsed()),
            env,
            unanswered: Mutex::default(),
            violation: Mutex::default(),
        }
    }

    pub(super) fn set_violation(&self, violation: Option<Problem>) {
        let mut alarm = self.violation.lock();
        let Some(problem) = violation else {
            *alarm = None;
            return;
        };
        alarm.get_or_insert_with(|| {
            let cause = format!(
                "{}; no group can move, and neither the journal nor the evidence is written",
                problem.message
            );
            Alarm::new(AlarmKind::StoreUnavailable, cause, problem.fix().unwrap_or_default())
                .since(self.env.now_ms())
        });
    }

    pub(super) fn unconfirmed_for(&self) -> Duration {
        self.env.elapsed().saturating_sub(*self.confirmed_at.lock())
    }

    /// Runs a request to the store, and records its outcome.
    pub(super) async fn watch(
        &self,
        request: impl Future<Output = Result<(), LinkerError>>,
    ) -> Result<(), LinkerError> {
        let (since, since_ms) = (self.env.elapsed(), self.env.now_ms());
        self.unanswered.lock().get_or_insert(Unanswered { since, since_ms, last_error: None });
        let outcome = request.await;
        if outcome.is_ok() {
            *self.confirmed_at.lock() = since;
        }
        let mut unanswered = self.unanswered.lock();
        match (&outcome, unanswered.as_mut()) {
            (Ok(()) | Err(LinkerError::Superseded { .. }), _) => *unanswered = None,
            (Err(error), Some(unanswered)) => unanswered.last_error = Some(error.problem().message),
            (Err(_), None) => {}
        }
        outcome
    }

    /// A read waits behind the journal's writes, so its time counts from the latest successful write. A read
    /// that has failed remains an outage.
    pub(super) fn note_write(&self) {
        if let Some(unanswered) = self.unanswered.lock().as_mut()
            && unanswered.last_error.is_none()
        {
            unanswered.since = self.env.elapsed();
            unanswered.since_ms = self.env.now_ms();
        }
    }

    /// The alarm, during an outage.
    pub(super) fn alarm(&self, may_be_superseded: bool) -> Option<Alarm> {
        if let Some(alarm) = self.violation.lock().clone() {
            return Some(alarm);
        }
        let unanswered = self.unanswered.lock();
        let outage = unanswered.as_ref().filter(|first| self.env.elapsed() - first.since >= OUTAGE_AFTER)?;
        let paused = if may_be_superseded {
            "; mirroring to a Kafka target and the write-back are paused, because the standby may have taken over"
        } else {
            ""
        };
        let cause = format!(
            "the object store has been unavailable since {} ({}): no group can move, and neither the journal nor the evidence \
             can be written{paused}",
            second(outage.since_ms),
            outage.last_error.as_deref().unwrap_or("no response")
        );
        let fix = "restore the store that `store:` names in the service configuration";
        Some(Alarm::new(AlarmKind::StoreUnavailable, cause, fix).since(outage.since_ms))
    }
}
