//! Observes a family while it has traffic. In between, the mirror reports the next record, so an idle family
//! has no connections and sends no requests.
//!
//! A session also continues without traffic: while records wait for a stopped group, while the mirror is paused,
//! and after the completion. Such quiet sessions batch their polls, and give up their connections.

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
use super::{Freshness, follow};
use crate::link::Link;

/// How often an idle family checks that its mirror would still report a record.
const IDLE_CHECK: Duration = Duration::from_secs(15);
/// After this time without a record, a session is quiet. It ends if nothing waits.
const LINGER_MS: u64 = 30_000;
/// A mirror that lags by more reports its records too late.
const MIRROR_LAG_MS_MAX: i64 = 1_000;
/// A pause is this part of the time since the last record, within its limits.
const PAUSE_PART: u64 = 10;
const PAUSE_MS_MAX: u64 = 30_000;
/// In a larger estate, completed families without records poll less often. Their next records may then count as
/// unobserved.
const FAMILIES_AT_FULL_RATE: usize = 100;
const COLLECT_MS_MIN: u64 = 20;
/// Failed requests are repeated quickly for this time after the last record, because the records that wait in
/// their producers can be observed only right after the outage.
const QUICK_RETRIES_MS: u64 = 120_000;
const QUICK_RETRY_MS: u64 = 100;
const SLOW_RETRY_MS: u64 = 5_000;
/// The shortest time between two updates of the gauges.
const PUBLISH_MS_MIN: u64 = 1_000;
const PUBLISH_MS_MAX: u64 = 5_000;

/// Its connections close when it is dropped.
pub(super) struct Session {
    pub freshness: Arc<Freshness>,
    /// Only for committed offsets: a connection's later requests wait behind a fetch.
    pub polling: Clients,
    /// For the polls that are repeated while another one is unanswered.
    pub retrying: Clients,
    pub reading: Arc<Clients>,
    /// When the measurement began, or last found a record or a commit.
    active_ms: watch::Sender<i64>,
    tasks: Mutex<JoinSet<()>>,
}

/// Runs until it is dropped.
pub(super) async fn run(freshness: &Arc<Freshness>) {
    let env = freshness.family.env();
    // The groups may have a backlog from before the start. The link's own connections show that.
    let mut is_idle = match freshness.link() {
        Some(link) => {
            let session = Session::new(freshness, Clients::of_link(&link), Clients::of_link(&link));
            drop(link);
            Box::pin(session.survey()).await
        }
        None => false,
    };
    let mut active_ms = env.now_ms();
    loop {
        while is_idle {
            if !freshness.is_dormant.load(Ordering::Relaxed) {
                freshness.is_dormant.store(freshness.publish(), Ordering::Relaxed);
            }
            let Some(arrivals) = freshness.link().map(|link| link.mirror.arrivals.clone()) else { break };
            let _ = tokio::time::timeout(IDLE_CHECK, arrivals.arrived()).await;
            let has_records = freshness.collect() || arrivals.has_open_transaction(freshness.family.origin());
            // An outage or an overload delays all mirrors at once. Only a record justifies frequent polls.
            if has_records {
                active_ms = env.now_ms();
            }
            is_idle = !has_records && freshness.check_mirror() && !freshness.state.lock().is_waiting();
        }
        freshness.is_dormant.store(false, Ordering::Relaxed);
        let session = Session::new(freshness, Clients::default(), Clients::default());
        session.active_ms.send_replace(active_ms);
        Box::pin(session.run()).await;
        active_ms = *session.active_ms.borrow();
        is_idle = true;
    }
}

impl Freshness {
    /// `None` after completion, and while the link starts.
    pub(super) fn link(&self) -> Option<Arc<Link>> {
        Some(self.family.families.find(self.family.name())?.link.clone())
    }

    /// Takes in the batches that the mirror has fetched. Returns whether any may be new.
    pub(super) fn collect(&self) -> bool {
        let (link, origin) = (self.link(), self.family.origin());
        let mut state = self.state.lock();
        state.turn(origin, link.as_deref());
        let mut has_records = false;
        for (id, spans) in link.map(|link| link.mirror.arrivals.take(origin)).unwrap_or_default() {
            has_records |= state.add(&id, &spans, self.family.env()) || !state.partitions.contains_key(&id);
        }
        has_records
    }

    /// Whether the mirror fetches every partition's records as they arrive.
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

    /// Finds the ends and the committed offsets. Returns whether the family is known to be idle.
    async fn survey(&self) -> bool {
        self.freshness.collect();
        if self.list_ends(&mut None, i64::MAX).await.is_err() {
            return false;
        }
        for side in [Side::Source, Side::Target] {
            if self.poll_commits(side, i64::MAX).await.is_err() {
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
                self.keep_collecting(),
                Box::pin(self.keep_listing()),
                Box::pin(self.keep_polling(Side::Source)),
                Box::pin(self.keep_polling(Side::Target)),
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
        between(*self.active_ms.borrow(), self.now_ms()) >= LINGER_MS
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
        (quiet_ms / PAUSE_PART).min(max_ms).min(PAUSE_MS_MAX).max(min_ms)
    }

    /// Without the mirror, only the next request finds the next record.
    fn unmirrored_pause_ms_max(&self) -> u64 {
        let family = &self.freshness.family;
        let pause_ms = self.freshness.budget_ms_min / 5;
        let stretch = family.journal.with(|recorded| {
            let is_completed = recorded.families.get(family.name()).is_some_and(|record| record.is_over());
            if is_completed { recorded.families.len().div_ceil(FAMILIES_AT_FULL_RATE) } else { 1 }
        });
        if self.is_quiet() { pause_ms.saturating_mul(stretch as u64) } else { pause_ms }
    }

    /// Waits for `min_ms`, and then until a new record arrives or at most `pause_ms` have passed in all.
    pub async fn rest(&self, min_ms: u64, pause_ms: u64) {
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
        let arrived_ms = self.freshness.state.lock().arrived_ms;
        arrived_ms.is_some_and(|at_ms| between(at_ms, self.now_ms()) < QUICK_RETRIES_MS)
    }

    pub async fn rest_after_failure(&self) {
        let is_recent = self.has_recent_records();
        self.rest(QUICK_RETRY_MS, if is_recent { QUICK_RETRY_MS } else { SLOW_RETRY_MS }).await;
    }

    /// Starts a task for each new sample that needs its record.
    pub fn follow_samples(&self) {
        let unread = std::mem::take(&mut self.freshness.state.lock().unread);
        let mut tasks = self.tasks.lock();
        while let Some(ended) = tasks.try_join_next() {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
        for record in unread {
            tasks.spawn(follow::run(self.freshness.clone(), self.reading.clone(), record));
        }
    }

    async fn keep_collecting(&self) {
        let freshness = &self.freshness;
        loop {
            if freshness.collect() {
                self.mark_active();
            }
            self.follow_samples();
            let link = freshness.link();
            let (is_behind, partitions) = {
                let mut state = freshness.state.lock();
                (state.follow_mirror(link.as_deref(), self.now_ms()), state.partitions.len() as u64)
            };
            let min_ms = COLLECT_MS_MIN + partitions / 50;
            let pause_ms = self.pause_ms(if is_behind { min_ms } else { PUBLISH_MS_MIN });
            let Some(arrivals) = link.map(|link| link.mirror.arrivals.clone()) else {
                self.rest(min_ms, pause_ms).await;
                continue;
            };
            freshness.family.env().sleep(Duration::from_millis(min_ms)).await;
            let left = Duration::from_millis(pause_ms.saturating_sub(min_ms));
            let _ = tokio::time::timeout(left, arrivals.arrived()).await;
        }
    }

    async fn publish_until_idle(&self) {
        let freshness = &self.freshness;
        let min_ms = freshness.family.plan.freshness.interval_ms.clamp(PUBLISH_MS_MIN, PUBLISH_MS_MAX);
        loop {
            self.rest(min_ms, self.pause_ms(min_ms)).await;
            freshness.publish();
            let is_quiet = self.is_quiet();
            for clients in [&self.polling, &self.retrying, &self.reading] {
                clients.lend_connections(is_quiet);
            }
            self.follow_samples();
            let has_tasks = !self.tasks.lock().is_empty();
            if is_quiet && !has_tasks && freshness.check_mirror() && !freshness.state.lock().is_waiting() {
                return;
            }
        }
    }
}
