//! Watches the symptom that every failure of a link has in common: records that a group cannot receive on its
//! side. [`towpath_plans::starvation`] decides. One [`check`] serves all families.
//!
//! `logs` observes each cluster, `groups` reads the polls of the groups' own tasks, and `missing` compares
//! the two sides. `family_check` keeps the backlogs, `inquiries` reads the overdue ones, and `alarms` names
//! them with any cause that is known. `deletions` reports the records that a group has lost on its own side.

mod alarms;
mod deletions;
mod family_check;
mod groups;
mod inquiries;
mod logs;
mod missing;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use towpath_api::{Bottleneck, CatchUp};
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::reachability::Reachability;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_mirror::diff::Diff;
use towpath_linker_mirror::maps::Both;
use towpath_plans::Side;
use towpath_plans::alarms::Alarm;
use towpath_plans::starvation::ObservationTime;

use self::family_check::{FamilyCheck, History};
use self::logs::{ClusterLogs, LogQuery};
use crate::link::Link;
use crate::moves::Mover;

/// What the checks know of one family.
pub(crate) struct StarvationWatch {
    link: Arc<Link>,
    diff: Arc<Diff>,
    movers: BTreeMap<String, Arc<Mover>>,
    reachability: Arc<Reachability>,
    /// Taken by the check in progress.
    history: Mutex<History>,
    findings: Mutex<Findings>,
}

/// The result of the latest check.
#[derive(Default)]
struct Findings {
    alarms: Vec<Alarm>,
    blocking_transaction: Option<String>,
    is_checked: bool,
}

impl StarvationWatch {
    pub(crate) fn new(
        link: Arc<Link>,
        diff: Arc<Diff>,
        movers: BTreeMap<String, Arc<Mover>>,
        reachability: Arc<Reachability>,
    ) -> StarvationWatch {
        StarvationWatch {
            link,
            diff,
            movers,
            reachability,
            history: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        if Safeguard::StarvationWatched.is_on() { self.findings.lock().alarms.clone() } else { Vec::new() }
    }

    /// Whether the absence of alarms is an observation. It is not directly after the family has started.
    pub(crate) fn is_checked(&self) -> bool {
        self.findings.lock().is_checked
    }

    /// Describes a transaction that has blocked copying at the last two checks, even if it raises no alarm.
    pub(crate) fn blocking_transaction(&self) -> Option<String> {
        self.findings.lock().blocking_transaction.clone()
    }

    /// The diff's estimate. The diff cannot pass an open transaction, which is no fault of its speed.
    pub(crate) fn catch_up(&self) -> Option<CatchUp> {
        let mut catch_up = self.diff.catch_up()?;
        if catch_up.limited_by == Some(Bottleneck::Diff) && self.blocking_transaction().is_some() {
            catch_up.limited_by = None;
        }
        Some(catch_up)
    }

    /// A quiet family is still checked in its turn, because the check must not rely on the mirror.
    fn is_due(&self) -> bool {
        let Some(clear_at) = self.history.lock().clear_at else { return true };
        !self.link.plan.uses.is_empty() || !self.link.schedule.may_skip(clear_at)
    }

    fn cluster(&self, side: Side) -> &Cluster {
        match side {
            Side::Source => &self.link.source,
            Side::Target => &self.link.target,
        }
    }
}

/// Observes each cluster once, and updates the alarms of the `watches` that are due. Checks must not overlap.
pub(crate) async fn check(env: &Env, watches: &[Arc<StarvationWatch>]) {
    let mut by_family: BTreeMap<&str, &StarvationWatch> = BTreeMap::new();
    for watch in watches {
        by_family.insert(watch.link.family(), watch.as_ref());
    }
    let mut checks = Vec::new();
    let mut queries: BTreeMap<String, LogQuery> = BTreeMap::new();
    for watch in watches.iter().filter(|watch| watch.is_due()) {
        let family = FamilyCheck::begin(watch.as_ref(), &by_family);
        for side in [Side::Source, Side::Target] {
            let cluster = watch.cluster(side);
            let query = queries.entry(cluster.name.clone()).or_insert_with(|| LogQuery::new(&cluster.client));
            family.add_topics(side, query);
        }
        checks.push(family);
    }

    let requested = env.elapsed();
    let mut observations = Vec::new();
    for (cluster, query) in queries {
        observations.push(async move { (cluster, query.run().await) });
    }
    let clusters: BTreeMap<String, ClusterLogs> = join_all(observations).await.into_iter().collect();
    let time = ObservationTime { requested, received: env.elapsed() };
    for family in &mut checks {
        let link = &family.watch.link;
        if let (Some(source), Some(target)) =
            (clusters.get(&link.source.name), clusters.get(&link.target.name))
        {
            family.record(Both { source, target }, time);
            deletions::record(family, Both { source, target }, time);
        }
    }

    inquiries::search_backlogs(&mut checks, time.received).await;
    inquiries::describe_transactions(&mut checks).await;
    deletions::report(&mut checks).await;
    for mut family in checks {
        family.history.clear_at = family.is_clear().then_some(requested);
        *family.watch.findings.lock() = alarms::findings(&family, time.received);
        *family.watch.history.lock() = family.history;
    }
}
