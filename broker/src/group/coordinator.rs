//! All groups of this broker, and the background tasks for them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::{Mutex, RwLock};
use prometheus::Registry;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use uuid::Uuid;

use super::backing::{Backing, BrokerBacking, Write, partition_of};
use super::classic::{ClassicGroup, Effects, Now, State, Timing};
use super::consumer::{self, Context};
use super::load::Loading;
use super::metrics::{ConsumerCounts, GroupMetrics};
use super::ownership::{LoadedPartitions, follow_owners};
use super::state::Group;
use super::timers::Timers;
use super::topics::TopicsCache;
use super::transactional::GroupsByProducer;
use super::trashed_offsets::kept_topic;
use super::{RouteView, expire, load};
use crate::background::Background;
use crate::config::GroupConfig;
use crate::jobs::JobHealth;
use crate::metadata::Metadata;
use crate::partition::Partitions;

/// How long a request waits for its write (Kafka's `offsets.commit.timeout.ms`). Then the write's outcome is
/// unknown, and the client gets COORDINATOR_NOT_AVAILABLE, which it retries.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The record keys of `__consumer_offsets` store a group id with an INT16 length.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;

/// All groups that this broker coordinates. Cheap to clone.
#[derive(Clone)]
pub struct Groups {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub config: GroupConfig,
    pub env: Env,
    pub backing: Box<dyn Backing>,
    pub metrics: GroupMetrics,
    pub jobs: JobHealth,
    pub timers: Timers,
    pub loading: Loading,
    pub groups_by_producer: GroupsByProducer,
    pub followed_topics: Mutex<expire::FollowedTopics>,
    /// Excludes markers while pending offsets move between groups. Locked before any group.
    pub moving_offsets: RwLock<()>,
    pub stopping: CancellationToken,
    groups: RwLock<HashMap<String, Arc<Mutex<Group>>>>,
    creating: tokio::sync::Mutex<()>,
    tasks: Background,
}

impl Groups {
    /// Starts to load `__consumer_offsets`, if it exists. Until a group's partition is loaded, its clients
    /// get COORDINATOR_LOAD_IN_PROGRESS.
    pub fn open(
        partitions: Partitions,
        metadata: Metadata,
        config: GroupConfig,
        env: Env,
        registry: &Registry,
    ) -> Result<Groups, prometheus::Error> {
        let loaded_partitions = partitions.shared.is_clustered.then(LoadedPartitions::default);
        let backing = BrokerBacking {
            partitions: partitions.clone(),
            loaded_partitions: loaded_partitions.clone(),
            metadata: metadata.clone(),
            env: env.clone(),
            topics: TopicsCache::default(),
        };
        let groups = match loaded_partitions {
            None => Groups::with_backing(Box::new(backing), config, env, registry)?,
            Some(loaded_partitions) => {
                let groups = Groups::unloaded(Box::new(backing), config, env, registry)?;
                groups.inner.spawn(
                    "the follower of group ownership",
                    follow_owners(Arc::clone(&groups.inner), partitions, loaded_partitions),
                );
                groups
            }
        };
        let follow = expire::follow_topics(Arc::clone(&groups.inner), metadata);
        groups.inner.spawn("the watcher of deleted topics", follow);
        Ok(groups)
    }

    pub(super) fn with_backing(
        backing: Box<dyn Backing>,
        config: GroupConfig,
        env: Env,
        registry: &Registry,
    ) -> Result<Groups, prometheus::Error> {
        let partitions = backing.partitions();
        let groups = Groups::unloaded(backing, config, env, registry)?;
        match partitions {
            Some(count) => {
                groups.inner.spawn("the loader of groups", load::load_all(Arc::clone(&groups.inner), count))
            }
            None => groups.inner.loading.nothing_to_load(),
        }
        Ok(groups)
    }

    fn unloaded(
        backing: Box<dyn Backing>,
        config: GroupConfig,
        env: Env,
        registry: &Registry,
    ) -> Result<Groups, prometheus::Error> {
        let inner = Arc::new(Inner {
            jobs: backing.jobs().unwrap_or_else(|| JobHealth::new(env.clone())),
            config,
            env,
            metrics: GroupMetrics::new(registry)?,
            timers: Timers::default(),
            loading: Loading::default(),
            groups_by_producer: GroupsByProducer::default(),
            followed_topics: Mutex::new(expire::FollowedTopics {
                image: backing.metadata().map(Metadata::image).unwrap_or_default(),
                needs_retry: false,
            }),
            moving_offsets: RwLock::default(),
            backing,
            stopping: CancellationToken::new(),
            groups: RwLock::new(HashMap::new()),
            creating: tokio::sync::Mutex::new(()),
            tasks: Background::new(),
        });

        inner.spawn("the groups' timer", run_timers(Arc::clone(&inner)));
        inner.spawn("the expiry of offsets", expire::expire_periodically(Arc::clone(&inner)));
        Ok(Groups { inner })
    }

    /// The group's route; `None` if no link owns the group, or if it does not exist.
    pub fn route(&self, group_id: &str) -> Option<RouteView> {
        let group = self.inner.find(group_id)?;
        let group = group.lock();
        let record = group.route.as_ref()?;
        let route = record.route.name();
        Some(RouteView { link: record.link.clone(), route, attempt: record.attempt })
    }

    /// Fails all parked requests with a retriable error and stops the background tasks.
    pub async fn close(&self) {
        self.inner.stopping.cancel();
        self.inner.tasks.ended().await;
    }

    /// The background tasks: timers, expiry, loading.
    pub(crate) fn tasks(&self) -> &Background {
        &self.inner.tasks
    }
}

impl Inner {
    pub fn now(&self) -> Now {
        Now { mono_ms: self.env.elapsed().as_millis() as u64, wall_ms: self.env.now_ms() }
    }

    /// What the state machine of the consumer protocol needs for one call.
    pub fn context(&self, group_id: &str, now: Now) -> Context {
        let timing = consumer::Timing::new(&self.config, &self.backing.group_configs(group_id));
        Context { now, topics: self.backing.topics(), timing }
    }

    /// Runs a task until the broker stops.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stopping = self.stopping.clone();
        self.tasks.spawn(name, async move {
            tokio::select! {
                () = task => {}
                () = stopping.cancelled() => {}
            }
        });
    }

    /// The group's partition of `__consumer_offsets`, if it is loaded; otherwise the error for the client. If
    /// the topic does not exist there are no groups, and nothing to load.
    pub fn loaded_partition(&self, group_id: &str) -> Result<i32, ResponseError> {
        if group_id.len() > GROUP_ID_BYTES_MAX || kept_topic(group_id).is_some() {
            return Err(ResponseError::InvalidGroupId);
        }
        if self.stopping.is_cancelled() {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        let Some(partitions) = self.backing.partitions() else { return Ok(0) };
        let partition = partition_of(group_id, partitions);
        self.backing.check_owner(partition)?;
        if self.loading.is_loaded(partition) && self.loading.knows_group(partition, group_id) {
            Ok(partition)
        } else {
            Err(ResponseError::CoordinatorLoadInProgress)
        }
    }

    /// As [`Inner::loaded_partition`], before a write: creates `__consumer_offsets` on first use.
    pub async fn writable_partition(&self, group_id: &str) -> Result<i32, ResponseError> {
        self.create_topic().await?;
        expire::follow_trash(self);
        self.loaded_partition(group_id)
    }

    /// Creates `__consumer_offsets` unless it exists, and returns its partition count.
    pub async fn create_topic(&self) -> Result<i32, ResponseError> {
        if let Some(partitions) = self.backing.partitions() {
            return Ok(partitions);
        }
        let _creation_guard = self.creating.lock().await;
        self.backing.create(self.config.offsets_partitions).await
    }

    /// The group of a request. `None` means that the group does not exist, and never that it has moved to
    /// another broker.
    pub fn lookup(&self, group_id: &str) -> Result<Option<Arc<Mutex<Group>>>, ResponseError> {
        let _loaded = self.loading.prevent_unload();
        self.loaded_partition(group_id)?;
        Ok(self.find(group_id))
    }

    /// Forgets the groups of a partition that has moved to another broker.
    pub fn unload(&self, partition: i32) {
        self.loading.remove(partition);
        let mut groups = self.groups.write();
        groups.retain(|_, group| {
            let mut group = group.lock();
            if group.partition == partition {
                self.metrics.count_consumers(ConsumerCounts::of(&group), ConsumerCounts::default());
                group.unload();
            }
            !group.is_unloaded()
        });
        self.metrics.groups.set(groups.len() as i64);
        self.groups_by_producer.unload(partition);
    }

    /// The group, if it exists.
    pub fn find(&self, group_id: &str) -> Option<Arc<Mutex<Group>>> {
        let group = self.groups.read().get(group_id).cloned()?;
        if group.lock().is_dead() {
            self.remove(group_id, &group);
            return None;
        }
        Some(group)
    }

    /// The group; created if it does not exist.
    pub fn find_or_create(&self, group_id: &str, partition: i32) -> Result<Arc<Mutex<Group>>, ResponseError> {
        let _loaded = self.loading.prevent_unload();
        if let Some(group) = self.lookup(group_id)? {
            return Ok(group);
        }
        if self.groups.read().len() >= self.config.groups_max {
            tracing::warn!(
                group = group_id,
                limit = self.config.groups_max,
                "too many groups; fix: raise groups.groups_max"
            );
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        Ok(self.find_or_insert(group_id, partition))
    }

    /// As [`Inner::find_or_create`], without the checks of a client's request.
    pub fn find_or_insert(&self, group_id: &str, partition: i32) -> Arc<Mutex<Group>> {
        let mut groups = self.groups.write();
        if let Some(group) = groups.get(group_id).filter(|group| !group.lock().is_dead()) {
            return Arc::clone(group);
        }
        let classic = ClassicGroup::new(Timing::from(&self.config), self.now());
        let group = Arc::new(Mutex::new(Group::new(group_id, partition, classic)));
        groups.insert(group_id.to_owned(), Arc::clone(&group));
        self.metrics.groups.set(groups.len() as i64);
        group
    }

    /// Adds a group that was loaded from the log.
    pub fn install(&self, group: Group) {
        let (name, next_ms) = (group.name.clone(), group.next_deadline_ms());
        self.metrics.count_consumers(ConsumerCounts::default(), ConsumerCounts::of(&group));
        let mut groups = self.groups.write();
        groups.insert(name.clone(), Arc::new(Mutex::new(group)));
        self.metrics.groups.set(groups.len() as i64);
        drop(groups);
        if let Some(next_ms) = next_ms {
            self.timers.schedule(next_ms, &name);
        }
    }

    fn remove(&self, group_id: &str, dead: &Arc<Mutex<Group>>) {
        let mut groups = self.groups.write();
        if groups.get(group_id).is_some_and(|group| Arc::ptr_eq(group, dead)) {
            groups.remove(group_id);
        }
        self.metrics.groups.set(groups.len() as i64);
    }

    /// All current groups of clients.
    pub fn all(&self) -> Vec<Arc<Mutex<Group>>> {
        let groups = self.groups.read();
        groups.iter().filter(|(id, _)| kept_topic(id).is_none()).map(|(_, group)| group.clone()).collect()
    }

    /// The groups of `trashed_offsets`, each with its topic ID.
    pub fn keepers(&self) -> Vec<(Uuid, Arc<Mutex<Group>>)> {
        self.groups.read().iter().filter_map(|(id, group)| Some((kept_topic(id)?, group.clone()))).collect()
    }

    /// Changes a group under its lock, and applies the effects that its state machine returns.
    pub fn change<T>(
        &self,
        group: &Mutex<Group>,
        change: impl FnOnce(&mut Group, Now, &mut Effects) -> T,
    ) -> T {
        let now = self.now();
        let mut group = group.lock();
        let mut effects = Vec::new();
        let before = group.classic.state();
        let counts = ConsumerCounts::of(&group);
        let result = change(&mut group, now, &mut effects);
        self.after_change(&mut group, before, counts, now, effects);
        result
    }

    /// The part of [`Inner::change`] that is not generic, so that it is compiled once instead of once per
    /// caller.
    fn after_change(
        &self,
        group: &mut Group,
        before: State,
        counts: ConsumerCounts,
        now: Now,
        mut effects: Effects,
    ) {
        if group.is_unloaded() {
            // The request found the group just before the unloading, and may have begun to wait since.
            group.unload();
            return;
        }
        if group.consumer.is_some() {
            let cx = self.context(&group.name, now);
            group.downgrade_if_classic(&cx, &self.config, &mut effects);
        }
        let new_counts = ConsumerCounts::of(group);
        self.metrics.count_consumers(counts, new_counts);
        if let Some(epoch) =
            new_counts.assignment_epoch.filter(|_| new_counts.assignment_epoch != counts.assignment_epoch)
        {
            self.metrics.consumer_rebalances.inc();
            tracing::debug!(
                group = group.name,
                epoch,
                members = new_counts.members,
                "the group has a new target assignment"
            );
        }
        let classic = &group.classic;
        if classic.state() != before {
            let joined = classic.members().filter(|member| member.is_joining()).count();
            tracing::debug!(
                group = group.name,
                state = classic.state().name(),
                generation = classic.generation(),
                members = classic.members().len(),
                joined,
                expected = classic.pending_count(),
                "the group changed"
            );
        }
        group.apply_effects(&*self.backing, now, effects);
        self.reschedule(group);
    }

    fn reschedule(&self, group: &mut Group) {
        let Some(next_ms) = group.next_deadline_ms() else { return };
        if group.timer_ms.is_none_or(|timer_ms| next_ms < timer_ms) {
            group.timer_ms = Some(next_ms);
            self.timers.schedule(next_ms, &group.name);
        }
    }

    /// Waits until the members and assignments of the consumer protocol are durable. Offset commits do not
    /// delay this.
    pub async fn await_members_durable(&self, group: &Mutex<Group>) -> Result<(), ResponseError> {
        let write = {
            let mut group = group.lock();
            group.write_members(&*self.backing)?;
            group.members_write.clone()
        };
        self.await_durable(write).await
    }

    /// Waits until the write that a response depends on is durable.
    pub async fn await_durable(&self, write: Option<Write>) -> Result<(), ResponseError> {
        match write {
            None => Ok(()),
            Some(write) => {
                timeout(WRITE_TIMEOUT, write).await.unwrap_or(Err(ResponseError::CoordinatorNotAvailable))
            }
        }
    }
}

async fn run_timers(inner: Arc<Inner>) {
    loop {
        let now_ms = inner.now().mono_ms;
        for group_id in inner.timers.due(now_ms) {
            let Some(group) = inner.find(&group_id) else { continue };
            inner.change(&group, |group, now, effects| {
                group.timer_ms = None;
                match &mut group.consumer {
                    Some(consumer) => consumer.on_timer(&inner.context(&group_id, now), effects),
                    None => group.classic.on_timer(now, effects),
                }
            });
        }
        inner.timers.wait(inner.now().mono_ms).await;
    }
}
