//! An estate can have many families, so polling all of them all the time would load the brokers. A session
//! polls a family only while it has traffic. An idle family has no connections and sends no requests, because
//! the mirror reports its next record.
//!
//! A session also continues without traffic: while records wait for a stopped group, while the mirror is paused,
//! and after completion. Such a session is *quiet*: it batches its polls, and lends its connections to others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use towpath_plans::Side;
use towpath_plans::readiness::freshness::between;
use towpath_wire::client::Urgency;

use super::clients::Clients;
use super::{Freshness, probing};
use crate::link::Link;

/// How often an idle family checks that its mirror would still report a record.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// After this time without a record, a session is quiet. It ends if nothing waits.
const QUIET_AFTER_MS: u64 = 30_000;
/// A mirror that lags by more reports its records too late.
const MIRROR_LAG_MS_MAX: i64 = 1_000;
/// The pause between two requests is the time since the last record divided by this, within its limits.
const PAUSE_DIVISOR: u64 = 10;
const PAUSE_MS_MAX: u64 = 30_000;
const UNMIRRORED_POLLS_PER_BUDGET: u64 = 5;
/// In a larger estate, completed families without records poll less often. Their next records may then count as
/// unobserved.
const FAMILIES_AT_FULL_RATE: usize = 100;
/// The pause between two reads of the mirror's batches grows by a millisecond for every `PARTITIONS_PER_MS`.
const ARRIVALS_PAUSE_MS_MIN: u64 = 20;
const PARTITIONS_PER_MS: u64 = 50;
/// Failed requests are repeated quickly for this time after the last record, because the records that wait in
/// their producers can be observed only right after the outage.
const QUICK_RETRIES_MS: u64 = 120_000;
const QUICK_RETRY_MS: u64 = 100;
const SLOW_RETRY_MS: u64 = 5_000;
/// The limits of the shortest time between two updates of the gauges.
const PUBLISH_MS_MIN: u64 = 1_000;
const PUBLISH_MS_MAX: u64 = 5_000;
/// The due time of a request that follows no earlier one, and so cannot be late.
const NEVER_DUE: i64 = i64::MAX;

/// Its connections close when it is dropped.
pub(super) struct Session {
    pub freshness: Arc<Freshness>,
    /// Only for OffsetFetch, because the later requests of a connection wait behind a Fetch.
    pub polling: Clients,
    /// For the polls that are repeated while an earlier poll has no response.
    pub retrying: Clients,
    pub reading: Arc<Clients>,
    /// When the measurement began, or last found a record or a commit.
    active_ms: watch::Sender<i64>,
    tasks: Mutex<JoinSet<()>>,
}

/// Alternates between idle times and sessions until the future is dropped.
pub(super) async fn run(freshness: &Arc<Freshness>) {
    // The groups may have a backlog from before the start. This check borrows the link's connections.
    let mut is_idle = match freshness.link() {
        Some(link) => {
            let session = Session::new(freshness, Clients::from_link(&link), Clients::from_link(&link));
            drop(link);
            Box::pin(session.check_if_idle()).await
        }
        None => false,
    };
    let mut active_ms = freshness.family.env().now_ms();
    loop {
        if is_idle && let Some(record_ms) = wait_while_idle(freshness).await {
            // An outage or an overload delays all mirrors at once. Only a record justifies frequent polls.
            active_ms = record_ms;
        }
        freshness.is_dormant.store(false, Ordering::Relaxed);
        let session = Session::new(freshness, Clients::default(), Clients::default());
        session.active_ms.send_replace(active_ms);
        Box::pin(session.run()).await;
        active_ms = *session.active_ms.borrow();
        is_idle = true;
    }
}

/// Waits until the family needs a session. Returns the current time if the reason is a new record.
async fn wait_while_idle(freshness: &Freshness) -> Option<i64> {
    loop {
        if !freshness.is_dormant.load(Ordering::Relaxed) {
            freshness.is_dormant.store(freshness.publish(), Ordering::Relaxed);
        }
        let arrivals = freshness.link().map(|link| link.mirror.arrivals.clone())?;
        let _ = tokio::time::timeout(IDLE_CHECK_INTERVAL, arrivals.arrived()).await;
        if freshness.take_arrivals() || arrivals.has_open_transaction(freshness.family.origin()) {
            return Some(freshness.family.env().now_ms());
        }
        if !freshness.can_stop_polling() {
            return None;
        }
    }
}

impl Freshness {
    /// `None` after completion, and while the link starts.
    pub(super) fn link(&self) -> Option<Arc<Link>> {
        Some(self.family.families.find(self.family.name())?.link.clone())
    }

    /// Records the batches that the mirror has fetched. Returns whether any record may be new.
    pub(super) fn take_arrivals(&self) -> bool {
        let link = self.link();
        let origin = self.family.origin();
        let mut state = self.state.lock();
        state.switch_origin(origin, link.as_deref());
        let mut has_records = false;
        for (id, spans) in link.map(|link| link.mirror.arrivals.take(origin)).unwrap_or_default() {
            has_records |=
                state.add_spans(&id, &spans, self.family.env()) || !state.partitions.contains_key(&id);
        }
        has_records
    }

    /// Updates and returns whether the mirror fetches every partition's records as they arrive.
    pub(super) fn check_mirror(&self) -> bool {
        let now_ms = self.family.env().now_ms();
        let is_current = self.link().is_some_and(|link| {
            !link.is_paused()
                && link.mirror.partitions().iter().all(|placed| {
                    let lag_ms = placed.replicator.positions().lag_ms(now_ms, link.mirror.fresh_ms());
                    lag_ms.is_some_and(|lag_ms| lag_ms <= MIRROR_LAG_MS_MAX)
                })
        });
        self.state.lock().is_mirror_current = is_current;
        is_current
    }

    fn can_stop_polling(&self) -> bool {
        self.check_mirror() && !self.state.lock().is_waiting()
    }
}

impl Session {
    fn new(freshness: &Arc<Freshness>, polling: Clients, reading: Clients) -> Session {
        Session {
            freshness: freshness.clone(),
            polling,
            retrying: Clients::default(),
            reading: Arc::new(reading),
            active_ms: watch::Sender::new(0),
            tasks: Mutex::default(),
        }
    }

    /// Requests the end offsets and the committed offsets once. Returns `false` if a request fails.
    async fn check_if_idle(&self) -> bool {
        self.freshness.take_arrivals();
        if self.list_ends(&mut None, NEVER_DUE).await.is_err() {
            return false;
        }
        for side in [Side::Source, Side::Target] {
            if self.poll_commits(side, NEVER_DUE).await.is_err() {
                return false;
            }
        }
        let state = self.freshness.state.lock();
        !state.partitions.is_empty() && !state.is_waiting()
    }

    /// Returns when the family is idle again.
    async fn run(&self) {
        let observing = async {
            tokio::join!(
                self.keep_taking_arrivals(),
                Box::pin(self.keep_listing_ends()),
                Box::pin(self.keep_polling_commits(Side::Source)),
                Box::pin(self.keep_polling_commits(Side::Target)),
            )
        };
        tokio::select! {
            _ = observing => {}
            () = self.publish_until_idle() => {}
        }
    }

    pub fn now_ms(&self) -> i64 {
        self.freshness.family.env().now_ms()
    }

    pub fn mark_active(&self) {
        self.active_ms.send_replace(self.now_ms());
    }

    fn is_quiet(&self) -> bool {
        between(*self.active_ms.borrow(), self.now_ms()) >= QUIET_AFTER_MS
    }

    pub fn urgency(&self) -> Urgency {
        if self.is_quiet() { Urgency::Periodic } else { Urgency::Urgent }
    }

    /// The pause before the next request, at least `min_ms`. It grows with the age of the newest record, so the
    /// error stays a small part of every record's time.
    pub fn pause_ms(&self, min_ms: u64) -> u64 {
        let quiet_ms = between(*self.active_ms.borrow(), self.now_ms());
        let is_mirror_current = self.freshness.state.lock().is_mirror_current;
        let max_ms = if is_mirror_current { PAUSE_MS_MAX } else { self.unmirrored_pause_ms_max() };
        (quiet_ms / PAUSE_DIVISOR).min(max_ms).min(PAUSE_MS_MAX).max(min_ms)
    }

    /// Without the mirror, only the next request finds the next record.
    fn unmirrored_pause_ms_max(&self) -> u64 {
        let family = &self.freshness.family;
        let pause_ms = self.freshness.budget_ms_min / UNMIRRORED_POLLS_PER_BUDGET;
        let slowdown = family.journal.with(|recorded| {
            let is_completed = recorded.families.get(family.name()).is_some_and(|record| record.is_over());
            if is_completed { recorded.families.len().div_ceil(FAMILIES_AT_FULL_RATE) } else { 1 }
        });
        if self.is_quiet() { pause_ms.saturating_mul(slowdown as u64) } else { pause_ms }
    }

    /// Waits for `min_ms`, and then until a new record arrives or at most `pause_ms` have passed in all.
    pub async fn pause(&self, min_ms: u64, pause_ms: u64) {
        let env = self.freshness.family.env();
        let mut active = self.active_ms.subscribe();
        let began = env.elapsed();
        let pause = Duration::from_millis(pause_ms);
        let until = if self.is_quiet() && pause.as_secs() > 0 {
            // Quiet sessions wake on whole seconds, so that their polls share a batch.
            env.next_tick(Duration::from_secs(pause.as_secs()))
        } else {
            began + pause
        };
        let _ = tokio::time::timeout(until.saturating_sub(began), active.changed()).await;
        let remaining = (began + Duration::from_millis(min_ms)).saturating_sub(env.elapsed());
        if !remaining.is_zero() {
            env.sleep(remaining).await;
        }
    }

    pub fn has_recent_records(&self) -> bool {
        let last_record_ms = self.freshness.state.lock().last_record_ms;
        last_record_ms.is_some_and(|at_ms| between(at_ms, self.now_ms()) < QUICK_RETRIES_MS)
    }

    pub async fn pause_after_failure(&self) {
        let pause_ms = if self.has_recent_records() { QUICK_RETRY_MS } else { SLOW_RETRY_MS };
        self.pause(QUICK_RETRY_MS, pause_ms).await;
    }

    /// Starts a task for each new sample that needs its record, and propagates the panics of earlier tasks.
    pub fn spawn_sample_tasks(&self) {
        let fetches = std::mem::take(&mut self.freshness.state.lock().pending_fetches);
        let mut tasks = self.tasks.lock();
        while let Some(ended) = tasks.try_join_next() {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
        for fetch in fetches {
            tasks.spawn(probing::run(self.freshness.clone(), self.reading.clone(), fetch));
        }
    }

    async fn keep_taking_arrivals(&self) {
        let freshness = &self.freshness;
        loop {
            if freshness.take_arrivals() {
                self.mark_active();
            }
            self.spawn_sample_tasks();
            let link = freshness.link();
            let (is_behind, partition_count) = {
                let mut state = freshness.state.lock();
                let is_behind = state.record_mirror_progress(link.as_deref(), self.now_ms());
                (is_behind, state.partitions.len() as u64)
            };
            let min_ms = ARRIVALS_PAUSE_MS_MIN + partition_count / PARTITIONS_PER_MS;
            let pause_ms = self.pause_ms(if is_behind { min_ms } else { PUBLISH_MS_MIN });
            let Some(arrivals) = link.map(|link| link.mirror.arrivals.clone()) else {
                self.pause(min_ms, pause_ms).await;
                continue;
            };
            freshness.family.env().sleep(Duration::from_millis(min_ms)).await;
            let remaining = Duration::from_millis(pause_ms.saturating_sub(min_ms));
            let _ = tokio::time::timeout(remaining, arrivals.arrived()).await;
        }
    }

    async fn publish_until_idle(&self) {
        let freshness = &self.freshness;
        let min_ms = freshness.family.plan.freshness.interval_ms.clamp(PUBLISH_MS_MIN, PUBLISH_MS_MAX);
        loop {
            self.pause(min_ms, self.pause_ms(min_ms)).await;
            freshness.publish();
            let is_quiet = self.is_quiet();
            for clients in [&self.polling, &self.retrying, &self.reading] {
                clients.lend_connections(is_quiet);
            }
            self.spawn_sample_tasks();
            let has_tasks = !self.tasks.lock().is_empty();
            if is_quiet && !has_tasks && freshness.can_stop_polling() {
                return;
            }
        }
    }
}
