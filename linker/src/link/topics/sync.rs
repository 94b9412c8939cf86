//! Keeps a link's mirror topics in sync with their source topics: topics, partition counts, configs, leaders,
//! identity.
//!
//! Compares both clusters every few seconds, and immediately when a broker fails or rejects a partition.
//! Differences are listed by [`TopicSync::differences`]; a change that would make the mirror wrong halts its
//! partitions. [`super::write_back`] compares while producers write to the target. In both directions,
//! [`towpath_plans::changes`] decides which side follows a change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_api::Difference;
use towpath_linker_base::cluster::removal::alter_topic;
use towpath_linker_base::cluster::shared_query::Sharing;
use towpath_linker_base::cluster::topics::TopicLister;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::schedule::PollKind;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::partition::replicator::{CopiedLog, Direction, HaltKind, Replicator};
use towpath_linker_mirror::{Mirror, MirroredPartition, SourceTopic};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::Resource;
use towpath_plans::start::Omitted;
use towpath_wire::client::admin::{
    ConfigChange, NewTopic, OffsetSpec, create_partitions, describe_topic_configs, list_offsets,
};
use towpath_wire::client::{ClientError, ClusterMetadata, TopicMetadata, TopicPartition, Urgency};
use towpath_wire::private::MIRROR_APPEND;
use uuid::Uuid;

use super::claims::TopicClaims;
use super::create::{TopicCreator, WantedTopic};
use super::gone::GoneSince;
use super::linked::LinkedTopics;
use super::maps::occupied;
use super::mutations::Mutations;
use crate::link::access::exposure::ExposureCheck;
use crate::link::access::permissions::lacking;
use crate::link::agreements::UncopiedDeletion;
use crate::link::configs::durability::SourceDurability;
use crate::link::configs::settings;
use crate::link::configs::sync::{ComparedTopics, ConfigSync};
use crate::link::context::{Selected, SyncContext};
use crate::link::retention::Retention;
use crate::link::retention::broker_defaults::Leaders;

/// Config of a mirror topic: the link that may write it.
pub const MIRROR_LINK: &str = "towpath.mirror.link";
/// Config of a mirror topic: the source's cluster ID.
pub const MIRROR_SOURCE_CLUSTER: &str = "towpath.mirror.source.cluster.id";
/// Config of a mirror topic: the source topic's ID.
pub const MIRROR_SOURCE_TOPIC: &str = "towpath.mirror.source.topic.id";
/// Config of a mirror topic: `mirroring`, or a later state.
pub const MIRROR_STATE: &str = "towpath.mirror.state";
/// Value of [`MIRROR_STATE`] while the link writes the topic.
pub const MIRRORING: &str = "mirroring";
/// Value of [`MIRROR_STATE`] after a producer cutover.
pub const WRITTEN_BACK: &str = "written-back";

/// Which topics a link mirrors.
#[derive(Clone, Debug, Default)]
pub struct TopicSelection {
    /// By name; each must exist.
    pub names: BTreeSet<String>,
    /// By pattern, matching the whole name; internal topics never match.
    pub patterns: Vec<regex::Regex>,
}

impl TopicSelection {
    fn selects(&self, name: &str, topic: &TopicMetadata) -> bool {
        self.names.contains(name)
            || (!topic.internal && self.patterns.iter().any(|pattern| matches_whole(pattern, name)))
    }
}

fn matches_whole(pattern: &regex::Regex, name: &str) -> bool {
    pattern.find(name).is_some_and(|found| found.len() == name.len())
}

/// Keeps the topics of one link in sync.
pub struct TopicSync {
    pub(crate) mirror: Arc<Mirror>,
    selection: TopicSelection,
    omitted: Omitted,
    lister: Arc<TopicLister>,
    /// What kept each topic from being mirrored at the last comparison that observed it.
    alarms: Mutex<BTreeMap<String, Alarm>>,
    /// Source topic IDs as first seen by this link.
    identities: Mutex<BTreeMap<String, Uuid>>,
    /// When the next comparison would be due if it were not stretched, on the monotonic clock. `None` if it is not.
    unstretched_due: Mutex<Option<Duration>>,
    /// The gates of many groups share one comparison.
    refreshing: tokio::sync::Mutex<()>,
    pub(super) gone_since: GoneSince,
    pub(crate) linked: LinkedTopics,
    pub(crate) creator: Arc<TopicCreator>,
    /// `None` if the target's topics name their link.
    pub(crate) claims: Option<TopicClaims>,
    /// `None` if a person has accepted that the target exposes the topics.
    exposure: Option<ExposureCheck>,
    pub(super) source_mutations: Mutations,
    pub(crate) context: Arc<SyncContext>,
    pub(crate) configs: ConfigSync,
    pub(crate) retention: Retention,
    /// The source's topics that the plan selects, and that the link cannot add after the producer cutover.
    pub(super) late_topics: Mutex<Vec<String>>,
}

/// What keeps one topic from being mirrored.
pub(crate) struct TopicProblem {
    topic: String,
    error: LinkerError,
}

impl TopicProblem {
    pub(crate) fn new(topic: &str, error: LinkerError) -> TopicProblem {
        TopicProblem { topic: topic.to_owned(), error }
    }
}

impl TopicSync {
    pub fn new(context: SyncContext, selection: TopicSelection) -> TopicSync {
        let context = Arc::new(context);
        TopicSync {
            mirror: context.mirror.clone(),
            selection,
            omitted: Omitted::default(),
            lister: Arc::default(),
            alarms: Mutex::default(),
            identities: Mutex::default(),
            unstretched_due: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
            gone_since: GoneSince::default(),
            linked: LinkedTopics::default(),
            creator: Arc::default(),
            claims: None,
            exposure: None,
            source_mutations: Mutations::default(),
            configs: ConfigSync::new(context.clone()),
            retention: Retention::new(context.clone()),
            context,
            late_topics: Mutex::default(),
        }
    }

    /// Continues with the creator of an earlier attempt to start the link.
    pub fn with_creator(self, creator: Arc<TopicCreator>) -> TopicSync {
        TopicSync { creator, ..self }
    }

    /// Delays deletions for the groups that `journal` has, and records purges in `ledger`.
    pub(crate) fn with_journal(self, journal: Journal, ledger: Ledger) -> TopicSync {
        TopicSync { retention: self.retention.with_journal(journal, ledger), ..self }
    }

    /// Claims each topic of a Kafka target before it is mirrored.
    pub fn with_claims(self, claims: TopicClaims) -> TopicSync {
        let claims = (!self.mirror.features.has_mirror_topics).then_some(claims);
        TopicSync { claims, ..self }
    }

    pub(crate) fn with_exposure_check(self, exposure: Option<ExposureCheck>) -> TopicSync {
        TopicSync { exposure, ..self }
    }

    /// Shares the listings of the source with its other families.
    pub fn with_lister(self, lister: Arc<TopicLister>) -> TopicSync {
        TopicSync { lister, ..self }
    }

    /// Begins each new mirror partition after its omitted records.
    pub fn with_omitted(self, omitted: Omitted) -> TopicSync {
        TopicSync { omitted, ..self }
    }

    /// Differences that the last comparison found, with what was done about them.
    pub fn differences(&self) -> Vec<Difference> {
        self.context.differences.lock().iter().cloned().collect()
    }

    /// What keeps topics from being mirrored, and the changes that the link does not follow.
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let mut alarms: Vec<Alarm> = self.alarms.lock().values().cloned().collect();
        alarms.extend(self.configs.alarms());
        alarms.extend(self.retention.deletion_alarms());
        alarms.extend(self.retention.purge_alarms());
        alarms.extend(self.late_topics_alarm());
        alarms
    }

    pub(super) fn has_problem_with(&self, topic: &str) -> bool {
        self.alarms.lock().contains_key(topic)
    }

    /// The source's topic IDs by name, as of the last comparison.
    pub fn identities(&self) -> BTreeMap<String, Uuid> {
        self.identities.lock().clone()
    }

    /// Compares both clusters periodically, and keeps the offset maps, until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            () = self.mirror.maintain_offset_maps() => {}
            () = Urgency::Periodic.scope(self.check_awaited_offsets()) => {}
            () = self.sync_until(stop) => {}
        }
    }

    async fn sync_until(&self, stop: CancellationToken) {
        let interval = self.mirror.schedule.topic_check();
        let mut urgency = Urgency::Urgent;
        loop {
            // Safe to cancel: the next run starts from what the clusters hold then.
            let polled = tokio::select! {
                () = stop.cancelled() => return,
                polled = urgency.scope(self.sync_with_listing(interval)) => polled,
            };
            if let Err(error) = &polled {
                tracing::info!(link = %self.mirror.link, %error, "cannot compare the topics of both clusters; retrying");
            }
            let may_stretch =
                polled.is_ok() && self.mirror.schedule.rests_in_large_estate() && self.is_settled();
            *self.unstretched_due.lock() = may_stretch.then(|| self.mirror.env.next_tick(interval));
            let kind = if may_stretch { PollKind::Cluster } else { PollKind::Steady };
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.mirror.schedule.next(kind, interval) => urgency = Urgency::Periodic,
                // When a broker fails, many partitions request a comparison at once.
                () = self.mirror.metadata_refresh_requested() => {
                    urgency = Urgency::Urgent;
                    self.mirror.env.sleep(CHECK_INTERVAL_MIN).await;
                }
            }
        }
    }

    /// Makes up for the comparisons that a quiet family has omitted, because gates read their results.
    pub(crate) async fn refresh_for_gates(&self) {
        let env = &self.mirror.env;
        let is_overdue = || self.unstretched_due.lock().is_some_and(|due| due <= env.elapsed());
        if !is_overdue() {
            return;
        }
        // A periodic comparison may have the lock, and must stop waiting for the polls of other families.
        let _own = [self.mirror.source.use_own_connections(), self.mirror.target.use_own_connections()];
        let _refreshing = self.refreshing.lock().await;
        if !is_overdue() {
            return;
        }
        // As after a periodic comparison, the gates' own requests report a cluster that fails.
        let compared = tokio::time::timeout(REFRESH_MAX, self.sync_topics().boxed()).await;
        if !matches!(compared, Ok(Ok(()))) || !self.is_settled() {
            self.mirror.schedule.mark_active();
        }
        if let Some(due) = self.unstretched_due.lock().as_mut() {
            *due = env.elapsed() + self.mirror.schedule.topic_check();
        }
    }

    /// Whether nothing waits for the next comparison. Only a comparison finds the new topics of a pattern.
    fn is_settled(&self) -> bool {
        self.selection.patterns.is_empty() && self.gone_since.is_empty() && self.alarms().is_empty()
    }

    /// Compares both clusters once: creates missing mirror topics, adds partitions, sets configs and assigns
    /// leaders. A problem with one topic does not stop the others.
    ///
    /// # Errors
    /// A cluster does not respond, a topic that the plan names does not exist, or a target topic is not this
    /// link's mirror. Of several problems the first is returned.
    pub async fn sync_topics(&self) -> Result<(), LinkerError> {
        self.sync_with_listing(Duration::ZERO).await
    }

    /// On a large source, a pattern may miss the topics that are younger than `age_max`.
    async fn sync_with_listing(&self, age_max: Duration) -> Result<(), LinkerError> {
        let _comparing = self.context.comparing.lock().await;
        let compared = match self.mirror.direction() {
            Direction::Forward => self.sync_from_source(age_max).await,
            Direction::Back => self.sync_from_target(age_max).await,
        };
        let now = self.mirror.env.elapsed();
        self.creator.end_comparison(now);
        self.source_mutations.disconnect();
        self.configs.end_comparison(now);
        compared?;
        self.trim_maps().await
    }

    /// The time until the target's controller mutation quota allows the next topic.
    pub fn throttle_time(&self) -> Duration {
        self.creator.mutations.throttle_time(self.mirror.env.elapsed())
    }

    async fn sync_from_source(&self, age_max: Duration) -> Result<(), LinkerError> {
        self.late_topics.lock().clear();
        let requested = self.mirror.env.elapsed();
        let source = self.source_topics(age_max).await;
        self.gone_since.note_response(self.mirror.env.elapsed() - requested, source.is_ok());
        let source = source?;
        self.check_source(&source)?;
        let mut selected: Selected<'_> = source
            .topics
            .iter()
            .filter(|(name, topic)| topic.error.is_none() && self.selection.selects(name, topic))
            .collect();
        self.check_gone(&source).await;
        let mut problems: Vec<TopicProblem> = self.check_missing(&source).into_iter().collect();
        let mut found = BTreeSet::new();
        let mut target = self.target_topics(&selected).await?;
        self.exclude_changed(&target, &mut selected).await?;
        problems.extend(self.skip_topics_of_others(&mut selected, &target).await?);
        let mut adopted = BTreeSet::new();
        let mut foreign = self.foreign(&selected, &target).await?;
        problems.extend(self.skip_exposed_topics(&mut selected).boxed().await?);
        foreign.retain(|(name, _)| selected.contains_key(name));
        for (name, foreign) in foreign {
            let (Some(topic), Some(existing)) = (source.topics.get(&name), target.topics.remove(&name))
            else {
                continue;
            };
            match Box::pin(self.adopt(&name, topic, &existing)).await {
                Ok(true) => {
                    self.identities.lock().insert(name.clone(), topic.topic_id);
                    adopted.insert(name);
                }
                kept => {
                    selected.remove(&name);
                    problems.push(TopicProblem::new(&name, kept.err().unwrap_or(foreign)));
                }
            }
        }
        self.take_over_ids(&selected).await?;
        for (name, topic) in selected.clone() {
            if self.is_recreated(name, topic) || adopted.contains(name) {
                continue;
            }
            if let Err(error) = self.ensure_topic(name, topic, target.topics.get(name), &mut found).await {
                selected.remove(name);
                problems.push(TopicProblem::new(name, error));
            }
        }
        problems.extend(self.follow_target_partitions(&selected, &target, &mut found).await);
        let mut placed_on = self.place(&selected).await?;
        // The metadata of a new topic takes a moment to reach all brokers.
        let until = self.mirror.env.elapsed() + CREATED_WITHIN;
        let is_unplaced = |(name, topic): (&&String, &&TopicMetadata)| {
            let mut ids =
                topic.partitions.iter().map(|partition| TopicPartition::new(name.as_str(), partition.index));
            !target.topics.contains_key(*name) && ids.any(|id| self.mirror.partition(&id).is_none())
        };
        while self.mirror.produces() && selected.iter().any(is_unplaced) && self.mirror.env.elapsed() < until
        {
            self.mirror.env.sleep(CHECK_INTERVAL_MIN).await;
            placed_on = self.place(&selected).await?;
        }
        selected.retain(|name, topic| !self.is_recreated(name, topic));
        self.compare_replicas(&selected, &placed_on, &mut found);
        Box::pin(self.sync_configs_and_retention(&selected, &placed_on, &mut found)).await?;
        self.set_findings(found, problems, &source)
    }

    /// Removes the new topics that the target would expose. Call it after [`TopicSync::foreign`], which finds the
    /// topics that this link has mirrored before a restart.
    pub(super) async fn skip_exposed_topics(
        &self,
        selected: &mut Selected<'_>,
    ) -> Result<Vec<TopicProblem>, LinkerError> {
        let Some(check) = &self.exposure else { return Ok(Vec::new()) };
        let mut new = Vec::from_iter(selected.keys().map(|name| name.to_string()));
        new.retain(|name| !self.identities.lock().contains_key(name) && !self.linked.contains(name));
        let mut problems = Vec::new();
        for (name, exposure) in
            check.exposed(&new, Sharing::within(self.mirror.schedule.topic_check())).await?
        {
            selected.remove(&name);
            let retry = "run `towpath link PLAN --accept open-target`";
            problems.push(TopicProblem::new(&name, check.rejection(&[&name], exposure, retry)));
        }
        Ok(problems)
    }

    /// `target` has the target's topics.
    pub(super) async fn sync_configs_and_retention(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
        found: &mut BTreeSet<Difference>,
    ) -> Result<(), LinkerError> {
        let names: Vec<&str> = selected.keys().map(|name| name.as_str()).collect();
        let mut described = self.configs.describe_configs(&names).await?;
        Box::pin(self.claim_upstream_of_mirror_topics(&described, selected, target)).await?;
        let mut intents = self.configs.known_intents(selected, target, &described);
        Box::pin(self.retention.update_intents(selected, &mut described, &mut intents)).await;
        let compared = ComparedTopics { described, intents };
        let uncopied =
            |topic: &str, stored: &[UncopiedDeletion]| self.retention.uncopied_deletions(topic, stored);
        Box::pin(self.configs.reconcile(selected, target, &compared, uncopied, found)).await;
        Box::pin(self.retention.follow_source_deletions(&compared, &self.configs, found)).await
    }

    /// Prepares a partition of the bundled broker to continue after a gap.
    ///
    /// # Errors
    /// That would delete the only copy of records, or a cluster does not respond.
    pub(crate) async fn prepare_for_loss(&self, id: &TopicPartition) -> Result<(), LinkerError> {
        if self.retention.needs_emptying(id).await? {
            // The broker accepts the next batch only with the new log start offset, which a comparison approves.
            // The problems of other topics have their own alarms.
            let _ = Box::pin(self.sync_topics()).await;
        }
        Ok(())
    }

    /// Stores the differences, and the problems that prevent mirroring.
    ///
    /// # Errors
    /// The first problem.
    pub(super) fn set_findings(
        &self,
        found: BTreeSet<Difference>,
        problems: Vec<TopicProblem>,
        source: &ClusterMetadata,
    ) -> Result<(), LinkerError> {
        if *self.context.differences.lock() != found {
            self.mirror.schedule.mark_active();
        }
        *self.context.differences.lock() = found;
        update_alarms(&mut self.alarms.lock(), &problems, source);
        problems.into_iter().next().map_or(Ok(()), |problem| Err(problem.error))
    }

    /// The address must still lead to the cluster that the link was made for.
    pub(super) fn check_source(&self, source: &ClusterMetadata) -> Result<(), LinkerError> {
        let mirror = &self.mirror;
        if source.cluster_id == mirror.source_cluster_id {
            return Ok(());
        }
        Err(LinkerError::Answer {
            side: Side::Source,
            problem: format!(
                "the bootstrap address now belongs to cluster {}, but this link was created for {}",
                source.cluster_id, mirror.source_cluster_id
            ),
            fix: "correct the source's `bootstrap` in the service configuration".into(),
        })
    }

    /// Requests the named topics only, unless there are patterns: the list of all topics of a large cluster
    /// is expensive.
    async fn source_topics(&self, age_max: Duration) -> Result<ClusterMetadata, LinkerError> {
        let source = &self.mirror.source;
        let failed = || LinkerError::cluster(Side::Source, "list topics");
        let mut names = self.selection.names.clone();
        if self.selection.patterns.is_empty() && !names.is_empty() {
            return source.metadata(&Vec::from_iter(&names)).await.map_err(failed());
        }
        names.extend(self.context.mirrored());
        if !self.lister.is_small() {
            // The shared listing only supplies names. Leaders and topic IDs must be current.
            let listed = self.lister.list(source, Side::Source, age_max).await?;
            let selected =
                listed.metadata.topics.iter().filter(|(name, topic)| self.selection.selects(name, topic));
            names.extend(selected.map(|(name, _)| name.clone()));
            return source.metadata(&Vec::from_iter(&names)).await.map_err(failed());
        }
        let mut all = source.metadata_all().await.map_err(failed())?;
        // The list omits topics that the service may not describe. A request by name returns their
        // authorization error.
        names.retain(|name| !all.topics.contains_key(name));
        if !names.is_empty() {
            all.topics.extend(source.metadata(&Vec::from_iter(&names)).await.map_err(failed())?.topics);
        }
        Ok(all)
    }

    /// Every partition of the source that the plan selects now.
    ///
    /// # Errors
    /// The source does not respond.
    pub async fn selected(&self) -> Result<Vec<TopicPartition>, LinkerError> {
        let topics = self.source_topics(Duration::ZERO).await?.topics;
        let selected = topics.iter().filter(|(name, topic)| self.selection.selects(name, topic));
        Ok(selected
            .flat_map(|(name, topic)| {
                topic.partitions.iter().map(|one| TopicPartition::new(name.as_str(), one.index))
            })
            .collect())
    }

    /// The topics that the plan names, and the source's topics that its patterns select now. Only a pattern needs a
    /// request.
    pub(super) async fn matching_topics(&self, age_max: Duration) -> Result<BTreeSet<String>, LinkerError> {
        if self.selection.patterns.is_empty() {
            return Ok(self.selection.names.clone());
        }
        let mut topics = self.source_topics(age_max).await?.topics;
        topics.retain(|name, topic| topic.error.is_none() && self.selection.selects(name, topic));
        Ok(topics.into_keys().collect())
    }

    pub(crate) async fn target_topics(
        &self,
        selected: &Selected<'_>,
    ) -> Result<ClusterMetadata, LinkerError> {
        if selected.is_empty() {
            return Ok(ClusterMetadata::default());
        }
        let names: Vec<&String> = selected.keys().copied().collect();
        let mut found = self
            .mirror
            .target
            .metadata(&names)
            .await
            .map_err(LinkerError::cluster(Side::Target, "look up mirror topics"))?;
        found.topics.retain(|_, topic| topic.error != Some(UNKNOWN));
        Ok(found)
    }

    fn check_missing(&self, source: &ClusterMetadata) -> Option<TopicProblem> {
        let is_missing = |name: &&String| {
            SourceTopic::of(Uuid::nil(), source.topics.get(*name)) == SourceTopic::Deleted
                && !self.linked.contains(name)
        };
        let missing = self.selection.names.iter().find(is_missing)?;
        let error = LinkerError::refused(
            format!("the source has no topic {missing}"),
            "correct `topics:` in the plan, or create the topic",
        );
        Some(TopicProblem::new(missing, error))
    }

    fn is_recreated(&self, name: &str, topic: &TopicMetadata) -> bool {
        let mirrored = self.identities.lock().get(name).copied();
        mirrored.is_some_and(|mirrored| SourceTopic::of(mirrored, Some(topic)) == SourceTopic::Recreated)
    }

    /// Topics of an old cluster get their IDs when its `inter.broker.protocol.version` is raised to 2.8
    /// (KIP-516). Mirroring continues, and from then on detects when a topic is re-created under the same
    /// name.
    async fn take_over_ids(&self, selected: &Selected<'_>) -> Result<(), LinkerError> {
        for (name, topic) in selected {
            let unnamed = self.identities.lock().get(*name).is_some_and(Uuid::is_nil);
            if !unnamed || !self.mirror.features.has_mirror_topics || topic.topic_id.is_nil() {
                continue;
            }
            let id = ConfigChange::Set(MIRROR_SOURCE_TOPIC.to_owned(), topic.topic_id.to_string());
            alter_topic(&self.mirror.target, name, &[id], &[]).await.map_err(LinkerError::cluster(
                Side::Target,
                format!("record the source topic id on {name}"),
            ))?;
            self.identities.lock().insert((*name).clone(), topic.topic_id);
            for placed in self.mirror.partitions() {
                if placed.replicator.id.topic == **name {
                    placed.replicator.set_source_topic_id(topic.topic_id);
                }
            }
            tracing::info!(topic = name, id = %topic.topic_id, "the source has assigned the topic an id; mirroring continues");
        }
        Ok(())
    }

    /// Returns existing target topics that are not this link's mirror; remembers the source topic IDs of
    /// those that are.
    pub(crate) async fn foreign(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
    ) -> Result<Vec<(String, LinkerError)>, LinkerError> {
        let mirror = &self.mirror;
        let names: Vec<&str> = selected
            .keys()
            .map(|name| name.as_str())
            .filter(|name| target.topics.contains_key(*name))
            .collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut foreign = Vec::new();
        let refused = |name: &str, owner: String| LinkerError::Answer {
            side: Side::Target,
            problem: format!(
                "topic {name} already exists and is {owner}, not a mirror topic of link {}",
                mirror.link
            ),
            fix: "remove it from the plan, or delete the target topic if nothing else uses it".into(),
        };
        if !mirror.features.has_mirror_topics {
            for (name, topic) in selected {
                let Some(there) = target.topics.get(*name) else { continue };
                if let Some(id) = mirror.maps.source_of(name, there.topic_id) {
                    self.identities.lock().insert((*name).clone(), id);
                }
                let owner =
                    occupied(&mirror.target, &mirror.maps, name, there, topic.partitions.len()).await?;
                foreign.extend(owner.map(|owner| ((*name).clone(), refused(name, owner))));
            }
            return Ok(foreign);
        }
        let described = describe_topic_configs(&mirror.target, &names)
            .await
            .map_err(LinkerError::cluster(Side::Target, "describe mirror topics"))?;
        for (name, configs) in described {
            let configs = configs.map_err(LinkerError::cluster(Side::Target, format!("describe {name}")))?;
            let value = |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("");
            if value(MIRROR_LINK) == mirror.link && value(MIRROR_SOURCE_CLUSTER) == mirror.source_cluster_id {
                if let Ok(id) = Uuid::parse_str(value(MIRROR_SOURCE_TOPIC)) {
                    self.identities.lock().insert(name, id);
                }
                continue;
            }
            let owner = match value(MIRROR_LINK) {
                "" => "an ordinary topic".to_owned(),
                link => {
                    format!("a mirror topic of link {link} from cluster {}", value(MIRROR_SOURCE_CLUSTER))
                }
            };
            let error = refused(&name, owner);
            foreign.push((name, error));
        }
        Ok(foreign)
    }

    /// Creates a mirror topic that is missing, or extends one with fewer partitions.
    pub(super) async fn ensure_topic(
        &self,
        name: &str,
        topic: &TopicMetadata,
        existing: Option<&TopicMetadata>,
        found: &mut BTreeSet<Difference>,
    ) -> Result<(), LinkerError> {
        let target = &self.mirror.target;
        let partitions = topic.partitions.len() as i32;
        let Some(existing) = existing else {
            // Checked first, so that a throttled link does not describe every waiting topic on the source.
            self.creator
                .mutations
                .check(target)
                .map_err(LinkerError::cluster(Side::Target, format!("create mirror topic {name}")))?;
            self.creator.create(target, &self.new_topic(name, topic).await?).await?;
            self.identities.lock().insert(name.to_owned(), topic.topic_id);
            return Ok(());
        };
        let held = existing.partitions.len() as i32;
        if held < partitions {
            let what = format!("extend mirror topic {name} to {partitions} partitions");
            let request = |client| async move { create_partitions(&client, name, partitions).await };
            self.creator
                .mutations
                .send(target, request)
                .await
                .map_err(LinkerError::cluster(Side::Target, what))?;
            self.context.differ(
                found,
                name,
                format!("partitions: source {partitions}, target {held}"),
                "extended",
            );
        }
        Ok(())
    }

    pub(crate) async fn new_topic(
        &self,
        name: &str,
        topic: &TopicMetadata,
    ) -> Result<WantedTopic, LinkerError> {
        let source = &self.mirror.source;
        let failed = |error: ClientError| match error.code() {
            Some(ResponseError::TopicAuthorizationFailed) => {
                let topic = Resource::Topic(name.to_owned());
                lacking(
                    source.config(),
                    topic,
                    "DescribeConfigs",
                    "copy the topic's configs to the mirror topic",
                )
            }
            _ => LinkerError::cluster(Side::Source, format!("describe configs of {name}"))(error),
        };
        let mut described = describe_topic_configs(source, &[name]).await.map_err(failed)?;
        let mut configs = described.remove(name).transpose().map_err(failed)?.unwrap_or_default();
        Box::pin(Leaders::of(source).confirm(name, topic, &mut configs, |_| None)).await;
        let mut new = NewTopic::new(name, topic.partitions.len() as i32);
        if self.mirror.features.has_mirror_topics {
            new = new
                .with_config(MIRROR_LINK, &self.mirror.link)
                .with_config(MIRROR_SOURCE_CLUSTER, &self.mirror.source_cluster_id)
                .with_config(MIRROR_SOURCE_TOPIC, topic.topic_id.to_string())
                .with_config(MIRROR_STATE, MIRRORING);
            // The bundled broker only reports the factor, for the tools that manage the topic.
            new.replication_factor =
                i16::try_from(crate::link::configs::durability::replicas(topic).max(1)).unwrap_or(-1);
        }
        for (key, value) in settings::wanted_on(self.mirror.features, &configs) {
            new = new.with_config(key, value);
        }
        let mut durability = SourceDurability::of(topic, &configs);
        if source.supports(MIRROR_APPEND, 0) {
            durability = durability.in_object_store();
        }
        Ok(WantedTopic {
            topic: new,
            durability: self.mirror.features.relies_on_replicas.then_some(durability),
        })
    }

    /// Gives every partition a replicator, and every replicator the brokers that lead it. Returns the
    /// target's topics.
    pub(crate) async fn place(&self, selected: &Selected<'_>) -> Result<ClusterMetadata, LinkerError> {
        let mirror = &self.mirror;
        let target = self.target_topics(selected).await?;
        Box::pin(self.claim_topics(selected, &target)).await?;
        let new: Vec<TopicPartition> = selected
            .iter()
            // A broker may still list the larger topic that the link has just replaced.
            .filter(|(name, topic)| {
                target.topics.get(**name).is_none_or(|there| {
                    there.partitions.len() <= topic.partitions.len()
                        || mirror.features.has_mirror_topics
                        || mirror.maps.source_of(name, there.topic_id).is_some()
                })
            })
            .flat_map(|(name, topic)| {
                topic.partitions.iter().map(|p| TopicPartition::new(name.as_str(), p.index))
            })
            .filter(|id| mirror.partition(id).is_none() && leader_at(&target, id).is_some())
            .collect();
        let mut held = self.logs_on(mirror.origin().other(), &new).await?;
        if !mirror.produces() {
            Box::pin(self.begin_at_starts(selected, &mut held)).await?;
        }
        for (name, topic) in selected {
            for partition in &topic.partitions {
                let id = TopicPartition::new(name.as_str(), partition.index);
                let target_broker = leader_at(&target, &id);
                let (Some(source_broker), Some(target_broker)) = (partition.leader, target_broker) else {
                    continue;
                };
                let target_id = target.topics.get(*name).map_or(Uuid::nil(), |topic| topic.topic_id);
                let replicator = match (mirror.partition(&id), held.remove(&id)) {
                    (Some(placed), _) => placed.replicator,
                    (None, Some(held)) => {
                        let new = self.new_replicator(id, topic.topic_id, held);
                        self.attach_map(&new, target_id);
                        Arc::new(new)
                    }
                    (None, None) => continue,
                };
                self.check_map(&replicator, target_id);
                self.check_claim(&replicator);
                mirror.place(MirroredPartition {
                    replicator,
                    source_broker,
                    leader_epoch: match mirror.direction() {
                        Direction::Forward => partition.leader_epoch,
                        Direction::Back => -1,
                    },
                    target_broker,
                });
            }
        }
        Ok(target)
    }

    /// Warns of each topic that has fewer replicas on the target than on the source.
    pub(super) fn compare_replicas(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
        found: &mut BTreeSet<Difference>,
    ) {
        let fewest = |topic: &TopicMetadata| topic.partitions.iter().map(|one| one.replicas.len()).min();
        for (name, topic) in selected.iter().filter(|_| self.mirror.features.relies_on_replicas) {
            if let (Some(source), Some(target)) = (fewest(topic), target.topics.get(*name).and_then(fewest))
                && target < source
            {
                let warning = "warning: the target tolerates fewer broker failures; add replicas with \
                     kafka-reassign-partitions.sh";
                self.context.differ(
                    found,
                    name,
                    format!("replicas: source {source}, target {target}"),
                    warning,
                );
            }
        }
    }

    /// The ID of the source topic that the mirror was created from. `listed` is the ID that the source
    /// reports now.
    fn mirrored_id(&self, topic: &str, listed: Uuid) -> Uuid {
        self.identities.lock().get(topic).copied().unwrap_or(listed)
    }

    fn start_of(&self, id: &TopicPartition, mirrored_id: Uuid) -> i64 {
        let omitted = self.omitted.topic(&id.topic).filter(|omitted| omitted.is_of(mirrored_id));
        omitted.map_or(0, |omitted| omitted.start_of(id.partition))
    }

    /// Advances the bundled broker's unused logs to the plan's start.
    async fn begin_at_starts(
        &self,
        selected: &Selected<'_>,
        logs: &mut BTreeMap<TopicPartition, CopiedLog>,
    ) -> Result<(), LinkerError> {
        let mut requests = Vec::new();
        for (id, log) in logs {
            let Some(topic) = selected.get(&id.topic) else { continue };
            let mirrored_id = self.mirrored_id(&id.topic, topic.topic_id);
            let start = self.start_of(id, mirrored_id);
            if log.log_end == 0 && start > 0 {
                requests.push(async move {
                    self.mirror.begin_at(id, mirrored_id, start).await.map(|begun| *log = begun)
                });
            }
            if requests.len() == STARTS_AT_ONCE {
                try_join_all(std::mem::take(&mut requests)).await?;
            }
        }
        try_join_all(requests).await.map(drop)
    }

    fn new_replicator(&self, id: TopicPartition, topic_id: Uuid, held: CopiedLog) -> Replicator {
        let mirrored = self.mirrored_id(&id.topic, topic_id);
        // The clusters' leader epochs are unrelated, and after a producer move the target's log may have
        // epochs of both.
        let has_moved =
            self.context.moved.lock().as_ref().is_some_and(|moved| moved.topics.contains(&id.topic));
        let last_epoch = if has_moved { -1 } else { held.last_epoch };
        let held = CopiedLog { last_epoch, ..held };
        let mut replicator = Replicator::new(id, mirrored, self.mirror.direction(), held);
        replicator.start = self.start_of(&replicator.id, mirrored);
        self.retention.withhold_deletions(&replicator);
        if !mirrored.is_nil() && !topic_id.is_nil() && mirrored != topic_id {
            let reason = format!(
                "topic {} was deleted and re-created on the source: its id is {topic_id}, but the mirror was \
                 created from id {mirrored}",
                replicator.id.topic
            );
            self.mirror.halt_permanently(&replicator, HaltKind::TopicRecreated, reason);
        }
        replicator
    }

    /// Offset range and last epoch of each partition on the side that has the copy.
    async fn logs_on(
        &self,
        side: Side,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CopiedLog>, LinkerError> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let list = async |spec| {
            list_offsets(self.mirror.client(side), partitions, spec)
                .await
                .map_err(LinkerError::cluster(side, "list offsets of mirror topics"))
        };
        let (first, mut end) = (list(OffsetSpec::Earliest).await?, list(OffsetSpec::Latest).await?);
        let mut held = BTreeMap::new();
        for (id, first) in first {
            let (Ok(first), Some(Ok(end))) = (first, end.remove(&id)) else { continue };
            let (log_start, log_end) = (first.offset, end.offset);
            let last_epoch = if log_end > log_start { end.leader_epoch } else { -1 };
            held.insert(id, CopiedLog { log_start, log_end, last_epoch });
        }
        Ok(held)
    }
}

/// Which broker leads a partition; a topic that was re-created may have partitions that its mirror lacks.
fn leader_at(cluster: &ClusterMetadata, id: &TopicPartition) -> Option<i32> {
    cluster.topics.get(&id.topic)?.partition(id.partition)?.leader
}

/// The minimum interval between comparisons.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long a new topic may take to have leaders.
const CREATED_WITHIN: Duration = Duration::from_secs(10);
/// How long gates wait for a comparison.
const REFRESH_MAX: Duration = Duration::from_secs(10);
const STARTS_AT_ONCE: usize = 32;
const UNKNOWN: ResponseError = ResponseError::UnknownTopicOrPartition;

/// Gives each topic the alarm of its first problem. A topic that the source has not described was not compared,
/// and keeps its alarm.
fn update_alarms(alarms: &mut BTreeMap<String, Alarm>, problems: &[TopicProblem], source: &ClusterMetadata) {
    alarms.retain(|name, _| {
        let error = source.topics.get(name).and_then(|topic| topic.error);
        error.is_some_and(|error| error != UNKNOWN)
    });
    for TopicProblem { topic, error } in problems.iter().rev() {
        let (cause, fix) = error.message_and_fix();
        alarms.insert(topic.clone(), Alarm::new(AlarmKind::TopicSync, cause, fix).of_topic(topic));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_keeps_its_alarm_while_the_source_does_not_describe_it() {
        let source = |error| {
            let topic =
                TopicMetadata { topic_id: Uuid::nil(), internal: false, error, partitions: Vec::new() };
            ClusterMetadata { topics: [("views".to_owned(), topic)].into(), ..ClusterMetadata::default() }
        };
        let mut alarms = BTreeMap::new();
        let problem = TopicProblem::new("views", LinkerError::refused("rejected", "allow it"));
        update_alarms(&mut alarms, &[problem], &source(None));
        update_alarms(&mut alarms, &[], &source(Some(ResponseError::LeaderNotAvailable)));
        assert_eq!(alarms["views"].to_string(), "rejected; fix: allow it");
        update_alarms(&mut alarms, &[], &source(None));
        assert!(alarms.is_empty());
    }
}
