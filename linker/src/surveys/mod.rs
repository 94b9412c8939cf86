//! Runs the observations that all families share: the survey of each source's groups, and the check for
//! starving groups.

mod unknown_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_api::Activity;
use towpath_env::Env;
use towpath_linker_base::cluster::shared_query::{PerCluster, SharedQuery};
use towpath_linker_base::cluster::topics::TopicLister;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_groups::survey::{Denied, GroupSurvey};
use towpath_wire::client::admin::list_groups;

use crate::family::Families;
use crate::handles::Handles;
use crate::link::access::admission::ListedAccounts;
use crate::starvation;
use crate::tasks::Tasks;

/// A survey describes every group of the cluster, so it runs once in this many topic checks.
const TOPIC_CHECKS_PER_SURVEY: u64 = 6;
/// Groups whose description is denied are requested once in this many surveys.
const SURVEYS_PER_RETRY: u64 = 10;
/// How often a cluster without a running family is checked for one.
const UNUSED_INTERVAL: Duration = Duration::from_secs(1);
/// An unavailable target delays the survey of the source by this time.
const LISTED_WITHIN: Duration = Duration::from_secs(3);

/// Owns the survey of each cluster, which all of its families share.
pub(crate) struct Surveys {
    config: Arc<ServiceConfig>,
    env: Env,
    families: Families,
    tasks: Tasks,
    by_cluster: Mutex<BTreeMap<String, Arc<GroupSurvey>>>,
    pub topics: Arc<PerCluster<TopicLister>>,
    pub accounts: Arc<PerCluster<SharedQuery<ListedAccounts>>>,
}

impl Surveys {
    pub(crate) fn new(shared: &Handles) -> Arc<Surveys> {
        Arc::new(Surveys {
            config: shared.config.clone(),
            env: shared.env.clone(),
            families: shared.families.clone(),
            tasks: shared.tasks.clone(),
            by_cluster: Default::default(),
            topics: Arc::default(),
            accounts: Arc::default(),
        })
    }

    /// The survey of the cluster with this name in the service configuration.
    pub(crate) fn of(&self, cluster: &str) -> Arc<GroupSurvey> {
        self.by_cluster.lock().entry(cluster.to_owned()).or_default().clone()
    }

    /// Surveys each cluster that is the source of a running family, in a task of its own.
    pub(crate) fn survey_sources(self: &Arc<Self>) {
        for cluster in self.config.clusters.keys() {
            let (surveys, cluster) = (self.clone(), cluster.clone());
            self.tasks.spawn(async move {
                surveys.tasks.stop().run_until_cancelled(surveys.survey_source(&cluster)).await;
            });
        }
    }

    /// Reports to each target which of its waiting groups may start, in a task of its own.
    pub(crate) fn resolve_unknown_groups(self: &Arc<Self>) {
        for cluster in self.config.clusters.keys() {
            let (surveys, cluster) = (self.clone(), cluster.clone());
            self.tasks.spawn(async move {
                let resolving = unknown_groups::resolve_queries(&surveys.families, &cluster, &surveys.env);
                surveys.tasks.stop().run_until_cancelled(resolving).await;
            });
        }
    }

    /// Checks the groups of all running families, in one task.
    pub(crate) fn watch_starvation(self: &Arc<Self>) {
        let surveys = self.clone();
        self.tasks.spawn(async move {
            surveys.tasks.stop().run_until_cancelled(surveys.check_starvation()).await;
        });
    }

    async fn check_starvation(&self) {
        loop {
            self.env.sleep(Duration::from_millis(self.config.limits.topic_check_ms)).await;
            let watches: Vec<_> =
                self.families.running().iter().map(|running| running.starvation.clone()).collect();
            Box::pin(starvation::check(&self.env, &watches)).await;
        }
    }

    /// An owner may redeploy a group that no plan names. The target holds it only if it is the bundled broker, and
    /// lacks offsets that the source has.
    async fn find_unplanned_on_targets(&self, source: &str) {
        let families = self.families.running();
        let mut planned: BTreeSet<String> = BTreeSet::new();
        for running in &families {
            planned.extend(running.movers.keys().cloned().chain(running.link.plan.connector_groups()));
        }
        let mut listings = BTreeMap::new();
        for running in &families {
            if running.link.source.name != source {
                continue;
            }
            let (target, mut groups) = (&running.link.target, running.unplanned_groups().groups);
            groups.retain(|it| {
                !matches!(it.activity, Activity::UnknownTopics | Activity::Idle)
                    && !planned.contains(&it.group)
            });
            if !groups.is_empty() {
                if !listings.contains_key(&target.name) {
                    let listed = tokio::time::timeout(LISTED_WITHIN, list_groups(&target.client)).await;
                    let with_members = listed.ok().and_then(Result::ok).map(|mut listed| {
                        listed.retain(|one| !matches!(one.state.as_str(), "" | "Empty" | "Dead"));
                        BTreeSet::from_iter(listed.into_iter().map(|one| one.group))
                    });
                    listings.insert(target.name.clone(), with_members);
                }
                let Some(Some(with_members)) = listings.get(&target.name) else { continue };
                groups.retain(|it| with_members.contains(&it.group));
            }
            *running.unplanned_on_target.lock() = groups.into_iter().map(|it| it.group).collect();
        }
    }

    async fn survey_source(&self, cluster: &str) {
        let interval = Duration::from_millis(self.config.limits.topic_check_ms * TOPIC_CHECKS_PER_SURVEY);
        let mut surveys: u64 = 0;
        loop {
            let family =
                self.families.running().into_iter().find(|running| running.link.source.name == cluster);
            let Some(source) = family.map(|running| running.link.source.clone()) else {
                self.env.sleep(UNUSED_INTERVAL).await;
                continue;
            };
            let denied = if surveys.is_multiple_of(SURVEYS_PER_RETRY) { Denied::Retry } else { Denied::Skip };
            self.of(cluster).refresh(&source, denied).await;
            // The connections of a family that ends meanwhile must close.
            drop(source);
            Box::pin(self.find_unplanned_on_targets(cluster)).await;
            surveys += 1;
            self.env.sleep(interval).await;
        }
    }
}
