//! Watches the source of each completed family for clients that everybody has forgotten. `plans::source_watch` has the
//! rules.
//!
//! A watch needs no running family, and survives the source: its state is in the journal. It also keeps the fence of a
//! group that was completed by itself.

mod absences;
mod commands;
mod copies;
mod end;
mod groups;
mod status;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{FamilyRecord, Linked};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::source_watch::{WatchedTopics, is_given_up, is_quiet, quiet_until_ms};
use towpath_plans::transition::{GroupMove, GroupState};

use self::status::Observed;
use crate::connections::Clusters;
use crate::handles::Handles;
use crate::readiness::measuring::Measuring;
use crate::tasks::Tasks;

/// The interval between two polls of the topics while late writes are copied without a command.
const COPY_INTERVAL: Duration = Duration::from_secs(2);
/// The interval afterwards, and after a failure.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// A source that is switched off must not delay an export for long.
const REFRESH_MAX: Duration = Duration::from_secs(5);

pub(crate) struct SourceWatches {
    env: Env,
    journal: Journal,
    tasks: Tasks,
    measuring: Arc<Measuring>,
    clusters: Arc<Clusters>,
    watches: Mutex<BTreeMap<String, Arc<Watch>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Command,
    Export,
}

/// The watch of one family.
struct Watch {
    /// As it was when the watch began. The family's next migration replaces it in the journal.
    linked: Linked,
    env: Env,
    journal: Journal,
    measuring: Arc<Measuring>,
    clusters: Arc<Clusters>,
    /// Locked during a poll of the topics, so that only one caller changes their journaled state.
    writes: tokio::sync::Mutex<writes::Memory>,
    /// Locked while the fences are renewed or released. A caller that needs both locks takes `writes` first.
    groups: tokio::sync::Mutex<groups::HeldGroups>,
    observed: Mutex<Observed>,
}

impl SourceWatches {
    pub fn new(shared: &Handles, measuring: Arc<Measuring>) -> Arc<SourceWatches> {
        Arc::new(SourceWatches {
            env: shared.env.clone(),
            journal: shared.journal.clone(),
            tasks: shared.tasks.clone(),
            measuring,
            clusters: Arc::new(Clusters::new(shared.config.clone(), shared.env.clone())),
            watches: Mutex::default(),
        })
    }

    /// Starts each watch of the journal, now and later.
    pub fn keep_watching(self: &Arc<Self>) {
        let watches = self.clone();
        self.tasks.spawn(async move {
            loop {
                let families = watches.journal.with(|recorded| {
                    let watched = recorded.families.iter().filter(|(_, record)| is_watched(record));
                    Vec::from_iter(watched.map(|(family, _)| family.clone()))
                });
                for family in families {
                    watches.watch_of(&family);
                }
                let next = watches.env.sleep_until_tick(COPY_INTERVAL);
                if watches.tasks.stop().run_until_cancelled(next).await.is_none() {
                    return;
                }
            }
        });
    }

    /// Polls the source now, and records the topics' totals, so that the status and the evidence are current.
    pub fn refresh(self: &Arc<Self>, family: &str) -> BoxFuture<'static, ()> {
        self.refresh_for(family, Purpose::Command)
    }

    /// Also records whether the source has responded, because the report must not rest on old totals.
    pub fn refresh_for_export(self: &Arc<Self>, family: &str) -> BoxFuture<'static, ()> {
        self.refresh_for(family, Purpose::Export)
    }

    fn refresh_for(self: &Arc<Self>, family: &str, purpose: Purpose) -> BoxFuture<'static, ()> {
        let watch = self.watch_of(family).filter(|watch| watch.counts_late_writes());
        Box::pin(async move {
            if let Some(watch) = watch
                && let Err(error) = watch.refresh(purpose).await
            {
                tracing::info!(
                    family = watch.family(),
                    error = error.one_line(),
                    "cannot record the late writes yet"
                );
            }
        })
    }

    /// The family's watch, which is started if necessary.
    fn watch_of(self: &Arc<Self>, family: &str) -> Option<Arc<Watch>> {
        let mut watches = self.watches.lock();
        if let Some(watch) = watches.get(family) {
            return watch.with_record(is_watched).unwrap_or(false).then(|| watch.clone());
        }
        let linked = self.journal.with(|recorded| {
            recorded
                .families
                .get(family)
                .filter(|record| is_watched(record))
                .map(|record| record.linked.clone())
        })?;
        let watch = Arc::new(Watch {
            linked,
            env: self.env.clone(),
            journal: self.journal.clone(),
            measuring: self.measuring.clone(),
            clusters: self.clusters.clone(),
            writes: Default::default(),
            groups: Default::default(),
            observed: Default::default(),
        });
        watches.insert(family.to_owned(), watch.clone());
        let (all, running) = (self.clone(), watch.clone());
        self.tasks.spawn(async move {
            all.tasks.stop().run_until_cancelled(Box::pin(running.run())).await;
            let mut watches = all.watches.lock();
            watches.remove(running.family());
            if watches.is_empty() {
                all.clusters.disconnect();
            }
        });
        Some(watch)
    }
}

impl Watch {
    async fn run(&self) {
        let topics = async {
            while self.with_record(is_watched) == Some(true) {
                let polled = Box::pin(self.poll_topics(writes::Copying::Unasked)).await;
                let recorded = Box::pin(self.record_totals(writes::EVIDENCE_INTERVAL)).await;
                let is_copying =
                    self.topics().is_some_and(|topics| self.env.now_ms() < quiet_until_ms(&topics));
                let interval = match polled.and(recorded) {
                    Ok(()) if is_copying => COPY_INTERVAL,
                    Ok(()) => IDLE_INTERVAL,
                    Err(error) => {
                        tracing::debug!(
                            family = self.family(),
                            error = error.one_line(),
                            "cannot watch the source"
                        );
                        IDLE_INTERVAL
                    }
                };
                self.env.sleep_until_tick(interval).await;
            }
        };
        tokio::select! {
            () = topics => {}
            () = Box::pin(self.keep_groups_stopped()) => {}
            () = Box::pin(self.keep_finding_unplanned_groups()) => {}
        }
        Box::pin(self.leave_groups()).await;
    }

    async fn refresh(&self, purpose: Purpose) -> Result<(), LinkerError> {
        let began_ms = self.env.now_ms();
        let is_reachable = self.observed.lock().failure.is_none();
        if is_reachable {
            let polls =
                async { tokio::join!(self.poll_topics(writes::Copying::Unasked), self.renew_fences()) };
            let _ = tokio::time::timeout(REFRESH_MAX, Box::pin(polls)).await;
        }
        Box::pin(self.record_totals(Duration::ZERO)).await?;
        let Some(topics) = self.topics().filter(|_| purpose == Purpose::Export) else { return Ok(()) };
        // The periodic poll may have taken this poll's turn.
        let is_observed = self
            .observed
            .lock()
            .at_ms
            .is_some_and(|at_ms| at_ms >= began_ms - COPY_INTERVAL.as_millis() as i64);
        let is_observed = is_observed && self.observed.lock().failure.is_none();
        let entry = Body::SourceWatched { is_observed, is_quiet: is_quiet(&topics) };
        let is_recorded = self.observed.lock().exported.as_ref() == Some(&entry);
        if !is_recorded {
            self.record(None, vec![entry.clone()]).await?;
            self.observed.lock().exported = Some(entry);
        }
        Ok(())
    }

    fn family(&self) -> &str {
        &self.linked.plan.family
    }

    /// `None` once the family has begun another migration.
    fn with_record<T>(&self, read: impl FnOnce(&FamilyRecord) -> T) -> Option<T> {
        self.journal.with(|recorded| {
            let record = recorded.families.get(self.family())?;
            (record.linked.earlier_migrations == self.linked.earlier_migrations).then(|| read(record))
        })
    }

    /// `None` while only single groups are completed, and after the watch has ended.
    fn topics(&self) -> Option<WatchedTopics> {
        self.with_record(|record| record.source_watch.clone()).flatten()
    }

    fn counts_late_writes(&self) -> bool {
        self.topics().is_some_and(|topics| !is_given_up(&topics))
    }

    async fn cluster(&self, side: Side) -> Result<Cluster, LinkerError> {
        let Linked { plan, source_cluster_id, target_cluster_id, .. } = &self.linked;
        match side {
            Side::Source => self.clusters.find(&plan.source, source_cluster_id, side).await,
            Side::Target => self.clusters.find(&plan.target, target_cluster_id, side).await,
        }
    }

    async fn record(&self, actor: Option<Actor>, bodies: Vec<Body>) -> Result<(), LinkerError> {
        // The family's ledger would be that of its next migration.
        if bodies.is_empty() || self.with_record(|_| ()).is_none() {
            return Ok(());
        }
        let measured = Box::pin(self.measuring.measured(self.family())).await?;
        Box::pin(measured.ledger.record_signed(actor, bodies)).await
    }
}

/// Version 0.6 released the fences of completed groups, so its families have no watch.
fn is_watched(record: &FamilyRecord) -> bool {
    Safeguard::SourceWatched.is_on()
        && (record.source_watch.is_some() || record.groups.values().any(is_stopped))
}

/// Whether the watch keeps this group from consuming on the source.
fn is_stopped(group: &GroupMove) -> bool {
    group.state == GroupState::Completed && group.fence.is_some()
}
