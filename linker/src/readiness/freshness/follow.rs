//! Follows one sampled record to one group's commit, feature store and ranker.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_env::{Env, Problem};
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::{FreshnessStage, Milestone, Trace};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::offset_fetch;

use super::sample::Clients;
use super::{Followed, Freshness};
use crate::link::Link;
use crate::readiness::probes::Probe;

/// The service waits for a record for this many budgets, and at least for `WAIT_MS_MIN`.
const BUDGETS_TO_WAIT: u64 = 3;
const WAIT_MS_MIN: u64 = 10_000;
/// A stage is polled after this part of its time so far. Its end is taken to be midway between two polls,
/// which is off by at most a tenth of its time.
const POLL_PART: i64 = 5;
const POLL_MS_MIN: i64 = 25;
/// After the group's last stage, the commit is polled less often, because the budget does not depend on it.
const LATE_POLL_PART: i64 = 2;
/// After this time, a probe that has never found an entity is reported.
const DOUBT_AFTER_MS: i64 = 3_000;

/// What a probe is queried for.
pub(super) struct Query {
    pub probe: Arc<Probe>,
    pub entity: Vec<u8>,
}

pub(super) struct Sample {
    pub group: GroupPlan,
    pub origin: Side,
    pub id: TopicPartition,
    pub offset: i64,
    pub event_ms: i64,
    pub appended_ms: i64,
    /// Whether the group commits offsets of the topic.
    pub commits: bool,
    pub feature_store: Option<Query>,
    pub ranker: Option<Query>,
}

impl Sample {
    pub async fn follow(self, freshness: Arc<Freshness>, clients: Arc<Clients>) {
        let family = &freshness.family;
        let link = family.running().map(|running| running.link.clone());
        let pending = |exists: bool| if exists { Milestone::Waiting } else { Milestone::Absent };
        let probed = |query: &Option<Query>| match query {
            Some(query) if query.probe.doubt().is_some() => Milestone::Unobserved,
            query => pending(query.is_some()),
        };
        let trace = Trace {
            side: family.side_of(&self.group.name, self.id.partition),
            origin: self.origin,
            event_ms: self.event_ms,
            appended_ms: self.appended_ms,
            mirrored: pending(link.is_some()),
            committed: pending(self.commits),
            stored: probed(&self.feature_store),
            served: probed(&self.ranker),
        };
        let wait_ms = self.group.freshness_budget_ms.saturating_mul(BUDGETS_TO_WAIT).max(WAIT_MS_MIN);
        let following = Following {
            sample: &self,
            freshness: &freshness,
            clients: &clients,
            link: link.as_deref(),
            followed: freshness.add(&self.group.name, trace),
            until_ms: self.appended_ms.saturating_add_unsigned(wait_ms),
        };
        tokio::join!(following.mirror(), Box::pin(following.commit()), Box::pin(following.probes()));
        let (mut followed, now_ms) = (following.followed.lock(), family.env().now_ms());
        followed.ended_ms = Some(now_ms);
        freshness.metrics.observe(family.name(), &self.group, &followed.trace, now_ms);
    }
}

struct Following<'a> {
    sample: &'a Sample,
    freshness: &'a Freshness,
    clients: &'a Clients,
    link: Option<&'a Link>,
    followed: Arc<Mutex<Followed>>,
    until_ms: i64,
}

/// The times of the polls of one stage.
struct Polls<'a> {
    env: &'a Env,
    began_ms: i64,
    sent_ms: i64,
    previous_ms: i64,
}

impl Polls<'_> {
    fn begin(env: &Env) -> Polls<'_> {
        let now_ms = env.now_ms();
        Polls { env, began_ms: now_ms, sent_ms: now_ms, previous_ms: now_ms }
    }

    async fn next(&mut self, part: i64, until_ms: i64) {
        let now_ms = self.env.now_ms();
        let pause_ms = ((now_ms - self.began_ms) / part).min(until_ms - now_ms).max(POLL_MS_MIN);
        self.env.sleep(Duration::from_millis(pause_ms as u64)).await;
        (self.previous_ms, self.sent_ms) = (self.sent_ms, self.env.now_ms());
    }

    /// After a poll that has found the record. The response time counts, because a reader would wait for it
    /// too.
    fn arrival(&self) -> Milestone {
        Milestone::At(self.env.now_ms() - (self.sent_ms - self.previous_ms) / 2)
    }
}

impl Following<'_> {
    fn env(&self) -> &Env {
        self.freshness.family.env()
    }

    /// The milestone of a record for which the service waits no longer.
    fn expired(&self) -> Option<Milestone> {
        let now_ms = self.env().now_ms();
        (now_ms >= self.until_ms).then_some(Milestone::TimedOut(now_ms))
    }

    /// Whether the plan was replaced or the family completed, so that this mirror no longer runs.
    fn has_link_ended(&self, link: &Link) -> bool {
        !self.freshness.family.running().is_some_and(|running| std::ptr::eq(&*running.link, link))
    }

    async fn mirror(&self) {
        let (Some(link), Sample { id, origin, offset, appended_ms, .. }) = (self.link, self.sample) else {
            return;
        };
        let mut progress = link.mirror.progress();
        let milestone = loop {
            progress.mark_unchanged();
            let now_ms = self.env().now_ms();
            match link.mirror.partition(id).map(|placed| placed.replicator.positions().mirrored_to(*origin)) {
                Some(mirrored_to) if mirrored_to > *offset => break Milestone::At(now_ms),
                _ if self.has_link_ended(link) => break Milestone::Unobserved,
                _ if now_ms >= self.until_ms => break Milestone::TimedOut(now_ms),
                _ => {}
            }
            // Every acknowledgement of any partition counts as progress.
            let rest = Duration::from_millis(u64::try_from((now_ms - appended_ms) / 32).unwrap_or(0).max(1));
            let _ = tokio::join!(
                self.env().sleep(rest),
                tokio::time::timeout(Duration::from_secs(1), progress.changed())
            );
        };
        self.followed.lock().trace.mirrored = milestone;
    }

    async fn commit(&self) {
        if !self.sample.commits {
            return;
        }
        let mut polls = Polls::begin(self.env());
        let milestone = loop {
            let last = self.followed.lock().trace.last();
            polls
                .next(
                    if matches!(last.1, Milestone::At(_)) { LATE_POLL_PART } else { POLL_PART },
                    self.until_ms,
                )
                .await;
            match (self.is_committed().await, self.expired()) {
                (Ok(Some(true)), _) => break polls.arrival(),
                (Ok(Some(false)), Some(expired)) => break expired,
                (Ok(Some(false)), None) => {}
                // The lookup of the groups' topics reports a lasting error.
                (Ok(None) | Err(_), _) => break Milestone::Unobserved,
            }
        };
        self.followed.lock().trace.committed = milestone;
    }

    /// `None` if the record's offset on the group's side cannot be known.
    async fn is_committed(&self) -> Result<Option<bool>, LinkerError> {
        let Sample { group, id, origin, offset, .. } = self.sample;
        let side = self.freshness.family.side_of(&group.name, id.partition);
        let mirrored = {
            let trace = &mut self.followed.lock().trace;
            trace.side = side;
            trace.mirrored
        };
        let next = match (self.link, mirrored) {
            _ if side == *origin => offset + 1,
            (None, _) | (_, Milestone::Unobserved) => return Ok(None),
            (Some(link), _) => match link.translator.position(*origin, id, *offset) {
                Ok(counterpart) if mirrored != Milestone::Waiting => counterpart + 1,
                _ => return Ok(Some(false)),
            },
        };
        let committed = offset_fetch(
            self.clients.of(self.freshness, side).await?,
            &group.name,
            std::slice::from_ref(id),
            false,
        )
        .await;
        let committed = committed.map_err(LinkerError::cluster(side, "fetch committed offsets"))?;
        Ok(Some(committed.get(id).is_some_and(|committed| committed.offset >= next)))
    }

    /// The ranker is queried only after the feature store has the event, which spares it requests that must
    /// fail.
    async fn probes(&self) {
        if let Some(query) = &self.sample.feature_store {
            let milestone = self.probe(query, FreshnessStage::FeatureStore).await;
            self.followed.lock().trace.stored = milestone;
        }
        if let Some(query) = &self.sample.ranker {
            let milestone = self.probe(query, FreshnessStage::Ranker).await;
            self.followed.lock().trace.served = milestone;
        }
    }

    /// While a probe fails, the record is not known to be late.
    fn hide(&self, stage: FreshnessStage) {
        let trace = &mut self.followed.lock().trace;
        if stage == FreshnessStage::FeatureStore {
            trace.stored = Milestone::Unobserved;
        }
        if trace.served == Milestone::Waiting {
            trace.served = Milestone::Unobserved;
        }
    }

    async fn probe(&self, Query { probe, entity }: &Query, stage: FreshnessStage) -> Milestone {
        let report = |problem: Option<Problem>| {
            self.freshness.set_problem(Some(&self.sample.group.name), stage, problem)
        };
        let mut polls = Polls::begin(self.env());
        loop {
            let has_event = match probe.has_event(entity, self.sample.event_ms).await {
                Ok(has_event) => has_event,
                // The record stays in the percentiles with the time of the outage; dropping it would leave
                // only the fast ones.
                Err(problem) => {
                    report(Some(problem));
                    if self.expired().is_some() {
                        return Milestone::Unobserved;
                    }
                    self.hide(stage);
                    polls.next(1, self.until_ms).await;
                    continue;
                }
            };
            let doubt = probe.doubt();
            if doubt.is_none() || polls.sent_ms - polls.began_ms >= DOUBT_AFTER_MS {
                report(doubt.clone());
            }
            match self.expired() {
                _ if has_event => return polls.arrival(),
                Some(expired) => return if doubt.is_some() { Milestone::Unobserved } else { expired },
                None => polls.next(POLL_PART, self.until_ms).await,
            }
        }
    }
}
