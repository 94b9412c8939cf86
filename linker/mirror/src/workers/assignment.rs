//! Divides a family's partitions among the workers, round-robin. The service copies a partition itself while
//! its worker is suspended for one of the partition's leaders.
//!
//! Safety does not depend on the assignment. A partition that changes its worker is fetched again from the end
//! of its copy, as it is after a change of its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore};
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::Side;
use towpath_linker_base::safeguard::Safeguard;
use towpath_wire::client::{ClientError, To};

use super::job::{ClusterRef, Context, Failure, Job};
use super::pool::{Worker, Workers};
use crate::maps::Both;
use crate::{Mirror, MirroredPartition};

/// Each worker of a family needs its own fetch sessions, of which a broker allows 1,000. Further families
/// therefore use one worker each, until they fetch [`BUSY_BYTES`] within [`BUSY_WINDOW`].
const SPREAD_FAMILIES_MAX: usize = 16;
const BUSY_BYTES: u64 = 20_000_000;
const BUSY_WINDOW: Duration = Duration::from_secs(10);
/// The first suspension. Each further failure doubles it.
const SUSPENSION: RetryPolicy = RetryPolicy::doubling(Duration::from_secs(1), Duration::from_secs(60));
/// Failures are forgotten when the worker has worked for this long.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);
/// The restart of a broker causes fewer failures.
const REPORTED_FROM_FAILURES: u32 = 5;

type BrokerId = (Side, i32);

/// One family's use of the service's workers. The default never has a worker.
#[derive(Default)]
pub struct FamilyWorkers {
    pub(crate) pool: Workers,
    pub(crate) clusters: Both<ClusterRef>,
    _counted: Arc<()>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The workers that reach both clusters.
    members: Vec<Arc<FamilyWorker>>,
    is_spread: bool,
    /// The family continues the round-robin of the earlier families, so that small families use all workers.
    first_number: usize,
    numbered_partitions: usize,
    fetched_since: Duration,
    fetched_bytes: u64,
    new_suspensions: Vec<(Arc<FamilyWorker>, BrokerId)>,
}

/// A worker, with what one family knows about it.
pub(crate) struct FamilyWorker {
    pub worker: Arc<Worker>,
    /// Each worker has its own limit, so that a slow worker does not stop the others.
    pub in_flight: Arc<Semaphore>,
    failures: Mutex<BTreeMap<BrokerId, Failures>>,
}

struct Failures {
    count: u32,
    last: Failure,
    /// `None` during the suspension.
    resumed_at: Option<Duration>,
}

/// The worker of one partition.
#[derive(Default)]
pub(crate) struct Assignment {
    number: Option<usize>,
    pub worker: Option<Arc<FamilyWorker>>,
}

/// One worker's part in a family.
pub struct WorkerShare {
    pub worker: Arc<Worker>,
    pub partitions: usize,
    /// Set while the worker's jobs for one of the family's leaders keep failing.
    pub failure: Option<Failure>,
}

impl Workers {
    pub fn for_family(&self, clusters: Both<ClusterRef>) -> FamilyWorkers {
        let families = self.families.lock();
        let others = Arc::strong_count(&*families) - 1;
        let state = State { is_spread: others < SPREAD_FAMILIES_MAX, ..State::default() };
        FamilyWorkers {
            pool: self.clone(),
            clusters,
            _counted: Arc::clone(&families),
            state: Mutex::new(state),
            changed: Notify::new(),
        }
    }
}

impl FamilyWorkers {
    pub(crate) fn members(&self) -> Vec<Arc<FamilyWorker>> {
        self.state.lock().members.clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().members.is_empty()
    }

    pub(crate) fn update_members(&self, in_flight_bytes_max: usize) {
        let mut state = self.state.lock();
        let mut members = Vec::new();
        for worker in self.pool.members() {
            if let Some(known) = state.members.iter().find(|known| known.worker.id == worker.id) {
                members.push(known.clone());
            } else if worker.reaches(&self.clusters.source) && worker.reaches(&self.clusters.target) {
                let in_flight = Arc::new(Semaphore::new(in_flight_bytes_max));
                members.push(Arc::new(FamilyWorker { worker, in_flight, failures: Mutex::default() }));
            } else {
                worker.report_misconfiguration(&self.clusters.source);
                worker.report_misconfiguration(&self.clusters.target);
            }
        }
        state.members = members;
    }

    /// Chooses the partition's worker, and rewinds the partition if it had another one.
    pub(crate) fn assign(&self, mirrored: &MirroredPartition) {
        let mut state = self.state.lock();
        let mut assignment = mirrored.replicator.assignment.lock();
        let is_new = assignment.number.is_none();
        let number = *assignment.number.get_or_insert(state.numbered_partitions);
        if is_new {
            state.numbered_partitions += 1;
            if number == 0 {
                state.first_number = self.pool.next_position.fetch_add(1, Ordering::Relaxed);
            } else if state.is_spread {
                self.pool.next_position.fetch_add(1, Ordering::Relaxed);
            }
        }
        let position = if state.is_spread { state.first_number + number } else { state.first_number };
        let member = position.checked_rem(state.members.len()).map(|index| state.members[index].clone());
        let member = member.filter(|member| !member.is_suspended_for(mirrored));
        if member.as_ref().map(Arc::as_ptr) != assignment.worker.as_ref().map(Arc::as_ptr) {
            assignment.worker = member;
            if !is_new {
                mirrored.replicator.rewind_all();
            }
        }
    }

    pub(crate) fn count_fetched(&self, bytes: u64, now: Duration) {
        let mut state = self.state.lock();
        if now > state.fetched_since + BUSY_WINDOW {
            state.fetched_since = now;
            state.fetched_bytes = 0;
        }
        state.fetched_bytes += bytes;
        if !state.is_spread && state.fetched_bytes >= BUSY_BYTES {
            state.is_spread = true;
            self.changed.notify_one();
        }
    }
}

impl FamilyWorker {
    fn is_suspended_for(&self, mirrored: &MirroredPartition) -> bool {
        let failures = self.failures.lock();
        leaders(mirrored).iter().any(|leader| failures.get(leader).is_some_and(|it| it.resumed_at.is_none()))
    }
}

impl Failures {
    fn are_recent(&self, now: Duration) -> bool {
        self.resumed_at.is_none_or(|at| now < at + RECOVERED_AFTER)
    }

    fn suspension(&self) -> Duration {
        SUSPENSION.delay_after(self.count)
    }
}

fn leaders(mirrored: &MirroredPartition) -> [BrokerId; 2] {
    [(Side::Source, mirrored.source_broker), (Side::Target, mirrored.target_broker)]
}

impl Mirror {
    /// The workers that reach both of the family's clusters.
    pub fn worker_shares(&self) -> Vec<WorkerShare> {
        let members = self.workers.members();
        if members.is_empty() {
            return Vec::new();
        }
        let mut partitions = BTreeMap::new();
        for mirrored in self.partitions() {
            *partitions.entry(mirrored.replicator.worker_id()).or_default() += 1;
        }
        let now = self.env.elapsed();
        let share = |member: Arc<FamilyWorker>| {
            let failures = member.failures.lock();
            let reported =
                failures.values().find(|it| it.count >= REPORTED_FROM_FAILURES && it.are_recent(now));
            WorkerShare {
                worker: member.worker.clone(),
                partitions: partitions.get(&Some(member.worker.id)).copied().unwrap_or(0),
                failure: reported.map(|failures| failures.last.clone()),
            }
        };
        members.into_iter().map(share).collect()
    }

    /// Suspends the worker for one broker, and returns the error of the request that the job stood for.
    pub(crate) fn job_failed(
        &self,
        member: &Arc<FamilyWorker>,
        side: Side,
        broker: i32,
        failure: Failure,
    ) -> ClientError {
        let address = format!("worker {}", member.worker.name);
        let error = ClientError::OutcomeUnknown { address, api: "a job", reason: failure.message.clone() };
        if member.worker.has_left() || Safeguard::FailingWorkerSuspended.is_off() {
            return error;
        }
        let mut state = self.workers.state.lock();
        let mut failures = member.failures.lock();
        let count = match failures.get(&(side, broker)) {
            Some(earlier) if earlier.resumed_at.is_none() => return error,
            Some(earlier) if earlier.are_recent(self.env.elapsed()) => earlier.count + 1,
            Some(_) | None => 1,
        };
        failures.insert((side, broker), Failures { count, last: failure, resumed_at: None });
        state.new_suspensions.push((member.clone(), (side, broker)));
        self.workers.changed.notify_one();
        error
    }

    /// Follows the workers until the future is dropped.
    pub(crate) async fn keep_assigned(self: &Arc<Self>) {
        let mut pool = self.workers.pool.members.subscribe();
        let mut suspensions = FuturesUnordered::new();
        loop {
            let had_members = !self.workers.is_empty();
            self.workers.update_members(self.limits.mirror_in_flight_bytes_max);
            if had_members || !self.workers.is_empty() {
                self.reassign();
            }
            let new = std::mem::take(&mut self.workers.state.lock().new_suspensions);
            for (member, broker) in new {
                suspensions.push(self.end_suspension(member, broker));
            }
            tokio::select! {
                biased;
                _ = pool.changed() => {}
                () = self.workers.changed.notified() => {}
                Some(()) = suspensions.next() => {}
            }
        }
    }

    fn reassign(self: &Arc<Self>) {
        let mut fetchers = BTreeMap::new();
        let origin = self.origin();
        // The lock keeps a concurrent change of a leader from being assigned by the former leader.
        self.partitions.change(|partitions| {
            for mirrored in partitions.values() {
                self.workers.assign(mirrored);
                let route = mirrored.route(origin);
                fetchers.insert(route.key(), route);
            }
        });
        let members = BTreeSet::from_iter(self.workers.members().iter().map(|member| member.worker.id));
        let mut running = self.running.lock();
        running.writers.retain(|key, _| key.worker.is_none_or(|worker| members.contains(&worker)));
        for route in fetchers.into_values() {
            self.start_fetcher(&mut running, route);
        }
    }

    /// Partitions return to the worker only when it can connect to the broker, because they would otherwise
    /// wait for its timeout again.
    async fn end_suspension(&self, member: Arc<FamilyWorker>, leader: BrokerId) {
        let (side, broker) = leader;
        let probe = ProbeJob { cluster: self.workers.clusters[side].clone(), broker };
        loop {
            let suspension = member.failures.lock().get(&leader).map(Failures::suspension);
            self.env.sleep(suspension.unwrap_or(SUSPENSION.first_delay)).await;
            let is_leader =
                self.partitions.read().values().any(|mirrored| leaders(mirrored).contains(&leader));
            if member.worker.has_left() || !is_leader {
                member.failures.lock().remove(&leader);
                return;
            }
            let probed = member.worker.begin(&probe).wait(std::future::pending()).await;
            let mut failures = member.failures.lock();
            let Some(failures) = failures.get_mut(&leader) else { return };
            let Err(failure) = probed else {
                failures.resumed_at = Some(self.env.elapsed());
                return;
            };
            failures.count += 1;
            failures.last = failure;
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProbeJob {
    cluster: ClusterRef,
    broker: i32,
}

impl Job for ProbeJob {
    const KIND: &'static str = "probe";
    type Output = ();

    async fn run(self, context: Context) -> Result<(), Failure> {
        context.connect(&self.cluster, To::Broker(self.broker)).await.map(drop)
    }
}
