//! Starts the linked families of the journal: connects both clusters, mirrors, and gives each group its
//! mover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::Limits;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::schedule::FamilySchedule;
use towpath_linker_base::state::{FamilyRecord, Linked};
use towpath_linker_mirror::diff::Diff;
use towpath_linker_mirror::limits::pace::FetchLimits;
use towpath_linker_mirror::maps::{Both, Maps};
use towpath_linker_mirror::translate::Translator;
use towpath_linker_mirror::{Mirror, MirrorSpec};
use towpath_plans::evidence::Body;
use towpath_plans::gates::Risk;
use towpath_plans::model::{Security, TopicSelector};
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, Side};
use towpath_wire::client::Urgency;

use super::failover::SourceWait;
use super::hold::{TargetGroups, readers_held_on_source};
use super::{Supervisor, adopt, watch};
use crate::connectors::Connectors;
use crate::failover::returned;
use crate::family::capacity::Resources;
use crate::family::{Running, Starting};
use crate::link::access::admission::AdmissionWatch;
use crate::link::access::exposure::ExposureCheck;
use crate::link::access::permissions::Rights;
use crate::link::access::sync::{Access, Sides};
use crate::link::agreements::Agreements;
use crate::link::context::SyncContext;
use crate::link::halt::MoveHalt;
use crate::link::other_topics::OtherTopics;
use crate::link::restart::lost_store::LostCutover;
use crate::link::topics::create::TopicCreator;
use crate::link::topics::sync::{TopicSelection, TopicSync};
use crate::link::{Link, offsets};
use crate::moves::{FamilyGroups, Mover};
use crate::producers::{self, Producers};
use crate::schemas::{FamilySchemas, Registries};
use crate::starvation::StarvationWatch;

/// The interval between the holders' heartbeats while a new link waits for the target's quota.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

impl Supervisor {
    /// Starts every family of the journal in the background, and retries until it runs.
    pub(super) fn start_recorded(self: &Arc<Self>) {
        for (name, record) in self.journal.recorded().families {
            if record.is_over() {
                self.keep_releasing_subjects(&record.linked.plan);
                continue;
            }
            let stop = self.set_starting(&name, "the service has just started");
            self.keep_starting(&name, stop);
        }
    }

    /// Marks the family as starting. Cancelling the returned token stops the attempts to start it; earlier
    /// attempts are stopped now.
    pub(crate) fn set_starting(&self, family: &str, why: &str) -> CancellationToken {
        self.families.mark_starting(family, why, &self.tasks)
    }

    /// Starts the family in the background, and retries until it runs.
    pub(crate) fn keep_starting(self: &Arc<Self>, family: &str, stop: CancellationToken) {
        let (supervisor, family) = (self.clone(), family.to_owned());
        self.tasks.spawn(async move {
            let turns = RwLock::new(());
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = supervisor.start_until_it_runs(&family, &stop, &turns) => {}
                () = Box::pin(supervisor.keep_renewing_holds(&family, &turns)) => {}
            }
        });
    }

    async fn start_until_it_runs(self: &Arc<Self>, name: &str, stop: &CancellationToken, turns: &RwLock<()>) {
        let mut delays = RetryPolicy::FOREVER.delays(&self.env);
        let creator = Arc::<TopicCreator>::default();
        let mut wait = None;
        loop {
            let guard = self.locks.acquire(name).await;
            let Ok(record) = self.families.record_of(name) else { return };
            // It may have been cancelled while this waited for the lock.
            if record.is_over() || stop.is_cancelled() {
                return;
            }
            let started = match Box::pin(self.end_if_completed(&record)).await {
                Ok(true) => {
                    self.families.remove(name);
                    self.keep_releasing_subjects(&record.linked.plan);
                    tracing::info!(family = name, "the migration has ended");
                    return;
                }
                Ok(false) => Box::pin(self.try_start(record, creator.clone(), turns, &mut wait)).await,
                Err(error) => Err(error),
            };
            match started {
                Ok(running) => {
                    self.families.set_running(running);
                    tracing::info!(family = name, "the link has resumed");
                    return;
                }
                Err(error) => {
                    tracing::info!(family = name, %error, "cannot start the link yet; retrying");
                    let why = self.reason_to_wait(name, &error);
                    let absence = wait.as_ref().map(SourceWait::seen).unwrap_or_default();
                    let starting = Starting { why, stop: stop.clone(), absence };
                    self.families.set_starting(name, starting);
                }
            }
            if self.claims.has_lost_term(name) {
                return;
            }
            drop(guard);
            delays.wait().await;
        }
    }

    async fn try_start(
        self: &Arc<Self>,
        record: FamilyRecord,
        creator: Arc<TopicCreator>,
        turns: &RwLock<()>,
        wait: &mut Option<SourceWait>,
    ) -> Result<Arc<Running>, LinkerError> {
        let record = Box::pin(self.await_return(record, turns, wait)).await?;
        let clusters = self.connect(&record.linked).await?;
        let _turn = turns.write().await;
        self.start_on(clusters, &record, creator).await
    }

    /// Connects both sides, creates what is missing at the target, and spawns every task of the family. May
    /// be dropped at any time: nothing runs until it returns.
    pub(super) async fn start(
        self: &Arc<Self>,
        record: &FamilyRecord,
        creator: Arc<TopicCreator>,
    ) -> Result<Arc<Running>, LinkerError> {
        self.try_start(record.clone(), creator, &RwLock::new(()), &mut None).await
    }

    async fn connect(&self, linked: &Linked) -> Result<Both<Cluster>, LinkerError> {
        let plan = &linked.plan;
        for name in [&plan.source, &plan.target] {
            // Pinning visits every family, and the watch of each cluster keeps an existing pin current.
            if self.config.clusters.get(name).is_some_and(|cluster| !cluster.pin.is_set()) {
                super::pins::pin_cluster(&self.config, &self.journal, name);
            }
        }
        let source = Cluster::connect(&self.config, &plan.source, Side::Source, &self.env).await?;
        let target = Cluster::connect(&self.config, &plan.target, Side::Target, &self.env).await?;
        check_identity(linked, &source, &target)?;
        Ok(Both { source, target })
    }

    async fn start_on(
        self: &Arc<Self>,
        clusters: Both<Cluster>,
        record: &FamilyRecord,
        creator: Arc<TopicCreator>,
    ) -> Result<Arc<Running>, LinkerError> {
        let Assembled { link, at_target, access, resources, mirror_guard } =
            self.assemble(clusters, record, creator).await?;
        let link = Arc::new(link);
        adopt::record_activation(&link, record).await?;
        let connectors = Arc::new(Connectors::new(link.clone(), &self.config));
        if let Some(access) = &access {
            access.sync().await;
        }
        let diff =
            Diff::open(link.compared(), self.cache.of_migration(&record.linked), self.readers.clone())?;
        let rights = Arc::new(Rights::new(link.plan.clone(), link.mirror.clone()));
        let groups = FamilyGroups::new(
            link.clone(),
            diff.clone(),
            self.owning_links.clone(),
            access.clone(),
            self.reachability.clone(),
            self.surveys.of(&link.source.name),
        );
        self.owning_links.add(link.clone(), diff.clone());
        let tasks = self.tasks.child();
        let stop = tasks.stop().clone();
        tasks.spawn(link.topic_sync.clone().run(stop.clone()));
        tasks.spawn(Urgency::Periodic.scope(link.other_topics.clone().run(link.clone(), stop.clone())));
        tasks.spawn(offsets::run(link.clone(), stop.clone()));
        tasks.spawn(rights.clone().run(stop.clone()));
        let admission_watch = Arc::new(AdmissionWatch::default());
        if let Some(access) = &access {
            tasks.spawn(Urgency::Periodic.scope(access.clone().run(stop.clone())));
        } else {
            let watch =
                admission_watch.clone().run(link.clone(), self.surveys.accounts.clone(), stop.clone());
            tasks.spawn(Urgency::Periodic.scope(watch));
        }
        tasks.spawn(diff.clone().run(stop.clone()));
        tasks.spawn(connectors.clone().run(stop.clone()));
        if let Some(schemas) = &link.schemas {
            tasks.spawn(schemas.clone().run(stop.clone()));
        }
        let mut movers = BTreeMap::new();
        for (group, at_target) in at_target.into_groups() {
            let name = group.name.clone();
            let (mover, owner) = Mover::new(groups.clone(), group, at_target);
            tasks.spawn(owner.run(stop.clone()));
            movers.insert(name, mover);
        }
        mirror_guard.disarm();
        let follows_name = !self.reachability.addresses.of_clients(&link.source.name).is_empty();
        let producers = Producers::new(link.clone(), diff.clone(), self.store.clone(), follows_name);
        let starvation =
            StarvationWatch::new(link.clone(), diff.clone(), movers.clone(), self.reachability.clone());
        let running = Arc::new(Running {
            starvation: Arc::new(starvation),
            alarm_starts: parking_lot::Mutex::default(),
            blockers: parking_lot::Mutex::default(),
            returning: parking_lot::Mutex::default(),
            survey: self.surveys.of(&link.source.name),
            unplanned_waiting: parking_lot::Mutex::default(),
            unplanned_on_target: parking_lot::Mutex::default(),
            link,
            diff,
            movers,
            producers,
            connectors,
            rights,
            access,
            admission_watch,
            reachability: self.reachability.clone(),
            _resources: resources,
            owning_links: self.owning_links.clone(),
            tasks,
        });
        let (watched, stopped) = (running.clone(), stop.clone());
        running.tasks.spawn(async move {
            stopped.run_until_cancelled(watched.producers.watch()).await;
        });
        let returning = running.clone();
        running.tasks.spawn(async move {
            returning.tasks.stop().run_until_cancelled(Box::pin(returned::run(&returning))).await;
        });
        running.tasks.spawn(super::alarms::run(running.clone(), stop.clone()));
        running.tasks.spawn(watch::run(running.clone(), stop));
        self.watch_topics(running.clone());
        Ok(running)
    }

    /// Creates the topics of a new link as fast as the target's controller mutation quota allows.
    async fn create_topics(
        &self,
        topic_sync: &TopicSync,
        at_target: &TargetGroups,
    ) -> Result<(), LinkerError> {
        loop {
            match topic_sync.sync_topics().await {
                Err(error) if error.code() == Some(ResponseError::ThrottlingQuotaExceeded) => {
                    tracing::info!(wait = ?topic_sync.throttle_time(), error = error.one_line(), "the target delays the creation of topics");
                }
                outcome => return outcome,
            }
            // No group's task runs yet, and the quota can take longer than a holder's session.
            at_target.hold().await?;
            while topic_sync.throttle_time() > HEARTBEAT_INTERVAL {
                self.env.sleep(HEARTBEAT_INTERVAL).await;
                at_target.hold().await?;
            }
            self.env.sleep(topic_sync.throttle_time()).await;
        }
    }

    async fn assemble(
        &self,
        Both { source, target }: Both<Cluster>,
        record: &FamilyRecord,
        creator: Arc<TopicCreator>,
    ) -> Result<Assembled, LinkerError> {
        let linked = &record.linked;
        let plan = Arc::new(linked.plan.clone());
        for cluster in [&source, &target] {
            self.observers.of(cluster).add(&cluster.client);
        }
        Box::pin(self.claims.claim(linked, &target)).await?;
        Box::pin(self.claims.check_no_rival(&plan.family, &target)).await?;
        let resources = self.capacity.reserve(&plan.family, &source, &target)?;
        let ledger = self.evidence.ledger_of(linked).await?;
        let features = TargetFeatures::of(&target.client).await?;
        let agreed = Box::pin(Agreements::read(&self.store, record)).await?;
        let maps = Maps::read(self.store.clone(), &linked.stored_name(), &self.env).await?;
        let maps = maps.owned_by(&self.journal);
        if !features.keeps_offsets || record.producers.is_some() {
            maps.claim(&self.journal).await?;
        }
        let mut moved = record.producers.clone();
        if features.has_mirror_topics
            && record.link.state == LinkState::Created
            && moved.is_none()
            && let Some(lost) =
                Box::pin(LostCutover::find(&plan, &linked.written_back, &source, &target)).await?
        {
            let sentence = lost.warning();
            maps.claim(&self.journal).await?;
            let entry = Box::pin(lost.restore(linked, &target.client, &maps)).await?;
            ledger.record(None, Body::Noted { sentence }).await?;
            self.journal.append(entry).await?;
            moved = self.journal.with(|recorded| recorded.families.get(&plan.family)?.producers.clone());
        }
        let groups = plan.groups.iter().map(|group| linked.moved_as(group));
        let at_target = TargetGroups::new(&plan.family, groups, &source, &target, features);
        if record.link.state == LinkState::Created {
            at_target.hold().await?;
        } else if !features.routes_groups {
            at_target.hold_again(record).await;
        }
        let moved = match moved {
            Some(moved) => Some(
                producers::recovered(
                    &self.journal,
                    &target.client,
                    features,
                    &maps,
                    moved,
                    self.env.now_ms(),
                )
                .await?,
            ),
            None => None,
        };
        let failover_ms = record.pending_failover().map(|failover| failover.requested_ms);
        let moved = match moved {
            Some(moved) if failover_ms.is_some_and(|failover_ms| moved.since_ms >= failover_ms) => Some(
                Box::pin(self.record_settings_left(moved, Both { source: &source, target: &target })).await?,
            ),
            moved => moved,
        };
        let own_bytes_per_s = plan.diff.bytes_per_s_with_mirror(&plan.link);
        let shared = Both {
            source: self.shared_clusters.of(&source.name),
            target: self.shared_clusters.of(&target.name),
        };
        let topic_check_ms = self.config.limits.topic_check_ms;
        let schedule =
            Arc::new(FamilySchedule::new(self.env.clone(), topic_check_ms, shared.source.schedule.clone()));
        schedule.set_group_count(plan.groups.len());
        let mirror = Mirror::new(MirrorSpec {
            streams_applications: plan
                .groups
                .iter()
                .filter(|group| group.is_streams())
                .map(|group| group.name.clone())
                .collect(),
            link: plan.family.clone(),
            offsets: plan.offsets,
            translated_topics: plan.translate_offsets_of.clone(),
            env: self.env.clone(),
            source: source.client.clone(),
            source_cluster_id: source.id.clone(),
            target: target.client.clone(),
            workers: self.workers.for_family(Both { source: (&source).into(), target: (&target).into() }),
            shared,
            schedule: schedule.clone(),
            limits: Limits {
                fetch_bytes_max: plan.link.fetch_bytes(self.config.limits.fetch_bytes_max),
                ..self.config.limits
            },
            fetch_limits: FetchLimits::new(
                plan.link.clone(),
                self.budgets.for_family(&source.id, own_bytes_per_s),
            ),
            metrics: self.metrics_of(&plan.family)?,
            features,
            maps,
            direction: moved.as_ref().map_or(Side::Source, |moved| moved.side()).into(),
        });
        mirror.follow_failover(record.failover.as_ref());
        for group in self.journal.with(|recorded| readers_held_on_source(recorded, linked)) {
            mirror.holds.set(&group, Some(Duration::ZERO));
        }
        if matches!(record.link.state, LinkState::Paused { .. }) {
            mirror.pause().await;
        }
        let mirror_guard = MirrorGuard(Some(mirror.clone()));
        let context = SyncContext::new(mirror.clone(), moved).with_agreed(agreed.topics);
        let exposure = (!linked.allows(Risk::OpenTarget)).then(|| ExposureCheck {
            source: source.clone(),
            target: target.clone(),
            security: plan.security,
            listings: self.surveys.accounts.clone(),
        });
        let topic_sync = TopicSync::new(context, selection(&plan)?)
            .with_exposure_check(exposure)
            .with_journal(self.journal.clone(), ledger.clone())
            .with_claims(self.claims.topic_claims(linked))
            .with_lister(self.surveys.topics.of(&source));
        let topic_sync = Arc::new(topic_sync.with_creator(creator).with_omitted(linked.omitted.clone()));
        Box::pin(topic_sync.load_topics(record, &self.journal, &ledger)).await?;
        let synced = if record.link.state == LinkState::Created {
            Box::pin(self.create_topics(&topic_sync, &at_target)).await
        } else {
            topic_sync.sync_topics().await
        };
        if let Err(error) = synced {
            // A problem with one topic must not stop the groups of a family that ran before: `status` reports
            // it, and the follower keeps trying.
            let has_no_topic = mirror.partitions().is_empty() && topic_sync.known_changed_topic().is_none();
            if record.link.state == LinkState::Created || has_no_topic {
                Box::pin(self.claims.check_no_rival(&plan.family, &target)).await?;
                return Err(error);
            }
            tracing::info!(
                family = plan.family,
                error = error.one_line(),
                "some topics are not mirrored yet"
            );
        }
        let access = (plan.security == Security::Copy).then(|| {
            let sides = Sides::new(&self.config, &source, &target, &self.workers);
            let (plan, mirror) = (plan.clone(), mirror.clone());
            Arc::new(Access::new(plan, sides, mirror, self.journal.clone(), ledger.clone(), agreed.access))
        });
        let schemas = Registries::of(&self.config, &plan, &self.env).map(|registries| {
            let (plan, mirror) = (plan.clone(), mirror.clone());
            Arc::new(FamilySchemas::new(
                plan.clone(),
                registries,
                mirror,
                self.imports_of(&plan.family),
                ledger.clone(),
            ))
        });
        let translator = Translator::new(&plan.family, mirror.clone());
        let topic_survey = self.topic_surveys.between(&source, &target, &self.store, &self.surveys.topics);
        let link = Link {
            other_topics: Arc::new(OtherTopics::new(topic_survey, self.surveys.of(&source.name))),
            plan_hash: linked.plan_hash,
            schedule,
            plan,
            source,
            target,
            env: self.env.clone(),
            mirror,
            topic_sync,
            filling: offsets::FillingReport::default(),
            searches: offsets::Searches::default(),
            halt: MoveHalt::default(),
            translator,
            journal: self.journal.clone(),
            ledger,
            schemas,
        };
        Ok(Assembled { link, at_target, access, resources, mirror_guard })
    }
}

/// A family whose mirror runs, and whose other tasks are not spawned yet.
struct Assembled {
    link: Link,
    at_target: TargetGroups,
    access: Option<Arc<Access>>,
    resources: Arc<Resources>,
    mirror_guard: MirrorGuard,
}

/// Stops the mirror when it is dropped before the link runs.
struct MirrorGuard(Option<Arc<Mirror>>);

impl MirrorGuard {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for MirrorGuard {
    fn drop(&mut self) {
        if let Some(mirror) = &self.0 {
            mirror.stop();
        }
    }
}

/// The addresses must still lead to the clusters that the plan was linked with.
fn check_identity(linked: &Linked, source: &Cluster, target: &Cluster) -> Result<(), LinkerError> {
    let expected = [
        (Side::Source, source, &linked.source_cluster_id),
        (Side::Target, target, &linked.target_cluster_id),
    ];
    for (side, cluster, id) in expected {
        if cluster.id != *id {
            return Err(LinkerError::Answer {
                side,
                problem: format!(
                    "clusters.{} now points to cluster {}, but family {} was linked with cluster {id}",
                    cluster.name, cluster.id, linked.plan.family
                ),
                fix: "correct its `bootstrap` in the service configuration".into(),
            });
        }
    }
    Ok(())
}

fn selection(plan: &Plan) -> Result<TopicSelection, LinkerError> {
    let mut selection = TopicSelection::default();
    for topic in &plan.topics {
        match topic {
            TopicSelector::Name(name) => {
                selection.names.insert(name.clone());
            }
            TopicSelector::Pattern(pattern) => {
                let whole = format!("^(?:{})$", pattern.as_str());
                let regex = regex::Regex::new(&whole).map_err(|error| {
                    LinkerError::Bug(format!("pattern {topic} does not compile: {error}"))
                })?;
                selection.patterns.push(regex);
            }
        }
    }
    Ok(selection)
}
