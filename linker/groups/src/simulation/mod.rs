//! Tests the holder against a model of Kafka's coordinator, with eager and cooperative consumers, in
//! simulated time. A seed determines each schedule: a group is stopped, held and released, while members
//! join, leave and crash, responses are lost, and the service or the coordinator restarts. At most one side
//! may consume at a time, and no record may be skipped.
//!
//! `PROPTEST_CASES` sets the number of seeds. A failing seed is printed, and `TOWPATH_SEED` replays it.

mod clients;
mod consumer;
mod coordinator;
mod network;
mod opaque;
mod pauses;
mod races;
mod seats;
mod streams;
mod vacating;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::task::AbortHandle;
use towpath_env::Env;
use towpath_env::simulation::sample;
use towpath_linker_base::error::LinkerError;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::CommittedOffset;
use towpath_wire::client::{Client, ClientConfig, Network as Way, TopicPartition};

use self::consumer::{Consumer, Make, ROUND_ROBIN, World};
use self::coordinator::Coordinator;
use self::network::{ADDRESS, Network};
use crate::fence::Membership;
use crate::holder::{Removed, Stop};
use crate::kafka_group::KafkaGroup;

/// The default number of seeds.
const SCHEDULES: u64 = 300;
/// Its members fail on a subscription or an assignment without its user data.
const OPAQUE_ASSIGNOR: &str = "opaque";
const OWN_ASSIGNOR: &str = "own";
/// Longer than anything here takes, in simulated time.
const ENDS_WITHIN: Duration = Duration::from_secs(3_600);

#[test]
fn whatever_happens_one_side_reads_and_nothing_is_skipped() {
    for_each_seed(SCHEDULES, |seed| simulate(seed, schedule));
}

fn for_each_seed(default_count: u64, run: impl Fn(u64) + Sync) {
    let number = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let seeds = match number("TOWPATH_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("PROPTEST_CASES").unwrap_or(default_count),
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for first in 0..threads {
            let seeds = sample(seeds.clone()).skip(first).step_by(threads);
            scope.spawn(|| seeds.for_each(&run));
        }
    });
}

/// Runs `steps` in simulated time.
fn simulate(seed: u64, steps: impl AsyncFnOnce(Schedule) -> Result<(), String>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let all = async { steps(Schedule::new(seed).await?).await };
    match runtime.unwrap().block_on(async { tokio::time::timeout(ENDS_WITHIN, all).await }) {
        Ok(Ok(())) => {}
        Ok(Err(problem)) => panic!("TOWPATH_SEED={seed}: {problem}"),
        Err(_) => panic!("TOWPATH_SEED={seed}: it does not end"),
    }
}

/// Prints an event if a seed is being replayed.
#[allow(clippy::print_stdout, reason = "a replay is read by a person")]
fn tell(env: &Env, what: impl FnOnce() -> String) {
    static REPLAYS: LazyLock<bool> = LazyLock::new(|| std::env::var_os("TOWPATH_SEED").is_some());
    if *REPLAYS {
        println!("{:>10.4} {}", env.elapsed().as_secs_f64(), what());
    }
}

/// One schedule, from its seed.
struct Schedule {
    env: Env,
    world: Arc<World>,
    client: Client,
    group: KafkaGroup,
    cooperative: bool,
    /// Whether the members use a custom assignor, whose name does not show whether it is cooperative.
    has_own_assignor: bool,
    /// The members use [`OPAQUE_ASSIGNOR`].
    is_opaque: bool,
    /// The members are threads of Kafka Streams.
    is_streams: bool,
    /// Eager members use `roundrobin` instead of `range`.
    is_round_robin: bool,
    /// See [`Consumer::sends_generation`].
    sends_generation: bool,
    /// Whether members crash, responses are lost, and the service and the coordinator restart.
    has_faults: bool,
    /// See [`Consumer::overlooks`].
    overlooks: usize,
    /// Whether the held group reaches `group.max.size`, so that the trigger cannot join.
    fills_up: bool,
    /// See [`Stop::pause_max`].
    pause_max: Duration,
    /// The lowest partition number that the members keep. `None`: they keep no partitions.
    share: Option<i32>,
    /// The client IDs that a stop has reported as removed without an orderly revocation.
    removed: BTreeSet<String>,
    consumers: BTreeMap<String, AbortHandle>,
    count: usize,
}

async fn schedule(mut schedule: Schedule) -> Result<(), String> {
    *schedule.world.network.is_busy.lock() = schedule.below(3) == 0;
    *schedule.world.network.reads_ahead.lock() = schedule.below(4) == 0;
    schedule.is_round_robin = schedule.world.partitions % 2 == 0;
    if schedule.cooperative && schedule.below(4) == 0 {
        schedule.overlooks = 1 + schedule.below(3) as usize;
    }
    for _ in 0..=schedule.below(4) {
        schedule.arrive(None);
    }
    let in_order = schedule.below(4) > 0;
    for _ in 0..=schedule.below(2) {
        schedule.pass(20_000).await;
        schedule.there_and_back(in_order).await?;
    }
    schedule.end().await
}

impl Schedule {
    async fn new(seed: u64) -> Result<Schedule, String> {
        let env = Env::seeded(seed, 0);
        let coordinator = Coordinator::start(&env);
        let partitions = 1 + (env.random_u64() % 6) as i32;
        let network = Network::new(&env, &coordinator, partitions);
        let way = network.clone();
        let config = ClientConfig {
            network: Way::Simulated(Arc::new(move |_: &str| way.connect())),
            ..ClientConfig::plaintext(ADDRESS)
        };
        let client = Client::connect(config, env.clone()).await.map_err(|error| error.to_string())?;
        let world = Arc::new(World {
            env: env.clone(),
            coordinator,
            network,
            partitions,
            ledger: Default::default(),
        });
        Ok(Schedule {
            group: KafkaGroup::new(client.clone(), env.clone(), "views", "ranker"),
            cooperative: env.random_u64().is_multiple_of(2),
            has_faults: env.random_u64().is_multiple_of(2),
            has_own_assignor: env.random_u64().is_multiple_of(4),
            is_opaque: false,
            is_round_robin: false,
            is_streams: false,
            sends_generation: false,
            overlooks: 0,
            fills_up: false,
            pause_max: ENDS_WITHIN,
            share: None,
            removed: BTreeSet::new(),
            consumers: BTreeMap::new(),
            count: 0,
            env,
            world,
            client,
        })
    }

    fn below(&self, limit: u64) -> u64 {
        self.env.random_u64() % limit
    }

    async fn pass(&self, ms_max: u64) {
        self.env.sleep(Duration::from_millis(self.below(ms_max))).await;
    }

    fn start_service(&mut self) {
        tell(&self.env, || "the service starts again".into());
        self.group = KafkaGroup::new(self.client.clone(), self.env.clone(), "views", "ranker");
        self.group.holder.assign_from(self.share);
    }

    async fn use_old_coordinator(&mut self) -> Result<(), String> {
        *self.world.coordinator.is_old.lock() = true;
        self.reconnect().await
    }

    /// Starts a service that negotiates the API versions again.
    async fn reconnect(&mut self) -> Result<(), String> {
        let client = Client::connect(self.client.config().clone(), self.env.clone()).await;
        self.client = client.map_err(|error| error.to_string())?;
        self.start_service();
        Ok(())
    }

    /// The partitions below this number are withheld while the holder leads.
    fn held_below(&self) -> i32 {
        self.share.unwrap_or(self.world.partitions)
    }

    /// Reduces the members' share by one partition, or to nothing.
    fn take_share(&mut self) {
        let from = self.share.map_or(1, |from| from + 1);
        self.share = (!self.is_streams && from < self.world.partitions && self.below(2) == 0).then_some(from);
        tell(&self.env, || format!("the members are to have the partitions from {:?} on", self.share));
        self.group.holder.assign_from(self.share);
    }

    fn arrive(&mut self, leaves_at: Option<Duration>) {
        let mut consumer = self.consumer();
        consumer.leaves_at = leaves_at;
        self.start(consumer, Duration::ZERO);
    }

    fn consumer(&mut self) -> Consumer {
        self.count += 1;
        let mut consumer = Consumer::new(&self.world, format!("c{}", self.count), self.cooperative);
        if self.is_opaque {
            consumer.assignor = OPAQUE_ASSIGNOR;
        } else if self.has_own_assignor {
            consumer.assignor = OWN_ASSIGNOR;
        } else if self.is_round_robin && !self.cooperative {
            consumer.assignor = ROUND_ROBIN;
        }
        consumer.sends_generation = self.sends_generation;
        consumer.overlooks = self.overlooks;
        if self.below(4) == 0 {
            consumer.poll_max_ms = 6_000;
        }
        consumer.make = match self.below(3) {
            0 => Make::Librdkafka,
            // After a fault, kafka-python repeats records even without Towpath.
            1 if !self.has_faults => Make::KafkaPython,
            _ => Make::Java,
        };
        if self.is_streams {
            streams::make_thread(&mut consumer);
        }
        consumer
    }

    fn start(&mut self, consumer: Consumer, delay: Duration) {
        let (name, env) = (consumer.name.clone(), self.env.clone());
        let running = tokio::spawn(async move {
            env.sleep(delay).await;
            consumer.run().await
        });
        self.consumers.insert(name, running.abort_handle());
    }

    /// Kills a consumer, which sends no LeaveGroup request.
    fn crash(&mut self) {
        if let Some((name, consumer)) = self.consumers.pop_first() {
            tell(&self.env, || format!("{name} crashes"));
            consumer.abort();
            self.world.lose(&name);
        }
    }

    async fn there_and_back(&mut self, in_order: bool) -> Result<(), String> {
        self.lose_answers(true);
        self.share = None;
        self.take_share();
        if self.below(3) == 0 {
            // This consumer joins during the stop.
            let late = self.consumer();
            self.start(late, Duration::from_millis(self.below(4_000)));
        }
        *self.world.network.restarts_in.lock() =
            (self.has_faults && self.below(3) == 0).then(|| self.below(20));
        let mut hold = self.stop(in_order).await?;
        *self.world.network.restarts_in.lock() = None;
        for _ in 0..self.below(8) {
            match self.below(9) {
                0 => self.arrive(None),
                1 => self.arrive(Some(self.env.elapsed() + Duration::from_secs(5))),
                2 if self.has_faults => self.crash(),
                3 if self.has_faults => {
                    self.world.network.restart();
                }
                // The service starts again, with the membership from its journal.
                4 => self.start_service(),
                5 if self.share.is_some() => hold = self.narrow(hold, in_order).await?,
                _ => {}
            }
            self.env.sleep(Duration::from_secs(3)).await;
            // The move is past its pause.
            let kept = match self.below(2) {
                0 => self.group.holder.refresh_hold(&hold).await,
                _ => Ok(Membership::Present),
            };
            let kept = match kept {
                Ok(Membership::Present) => self.group.heartbeat(&hold).await,
                kept => kept,
            };
            match kept {
                Ok(Membership::Present) => {}
                Err(_) if self.has_faults => {}
                Ok(Membership::Gone(_)) if self.has_faults => hold = self.stop(in_order).await?,
                other => return Err(format!("the hold is lost: {other:?}")),
            }
        }
        self.lose_answers(false);
        self.fills_up = self.below(8) == 0;
        self.release(hold, in_order).await
    }

    fn lose_answers(&self, yes: bool) {
        // Polling a broker that reads ahead takes hundreds of requests. Most stops lose a response at either
        // rate.
        let one_in = if *self.world.network.reads_ahead.lock() { 200 } else { 20 };
        *self.world.network.loses_one_in.lock() = if yes && self.has_faults { one_in } else { 0 };
    }

    /// Reduces the share of members that continue to consume.
    async fn narrow(&mut self, hold: FenceHold, in_order: bool) -> Result<FenceHold, String> {
        self.take_share();
        let mut removed = Removed::default();
        match self.group.holder.narrow(&hold, Duration::from_secs(24), &mut removed).await {
            Ok(hold) => {
                self.stopped(&removed);
                Ok(hold)
            }
            Err(_) if self.has_faults => self.stop(in_order).await,
            Err(error) => Err(format!("the share is not changed: {error}")),
        }
    }

    fn stopped(&mut self, Removed { late, displaced, .. }: &Removed) {
        tell(&self.env, || format!("stopped; late: {}, displaced: {}", late.len(), displaced.len()));
        self.removed.extend(late.iter().chain(displaced).map(|member| member.client_id.clone()));
        let held_below = self.held_below();
        let mut ledger = self.world.ledger.lock();
        ledger.held_below = held_below;
        ledger.excused.extend(late.iter().map(|member| member.client_id.clone()));
    }

    /// Retries the stop until no member consumes a withheld partition.
    async fn stop(&mut self, in_order: bool) -> Result<FenceHold, String> {
        tell(&self.env, || "the holder stops the group".into());
        self.world.ledger.lock().held_below = 0;
        let how = Stop { in_order, stop_timeout: Duration::from_secs(24), pause_max: self.pause_max };
        let mut is_first = true;
        let lacks_orderly_stop = self.has_own_assignor && *self.world.coordinator.is_old.lock();
        let mut removed = Removed::default();
        loop {
            let dies_after = if self.has_faults && self.below(3) == 0 {
                Duration::from_millis(self.below(8_000))
            } else {
                ENDS_WITHIN
            };
            let stopped = tokio::select! {
                biased;
                stopped = self.try_stop(how, &mut removed) => stopped,
                () = self.env.sleep(dies_after) => {
                    self.start_service();
                    is_first = false;
                    continue;
                }
            };
            match stopped {
                Ok(_)
                    if !self.has_faults
                        && !self.cooperative
                        && !lacks_orderly_stop
                        && !removed.displaced.is_empty() =>
                {
                    return Err("an eager member was displaced".into());
                }
                Ok(_) if self.is_streams && self.world.owned() > 0 && !self.has_faults => {
                    return Err("a stream thread still has tasks".into());
                }
                Ok(hold) => {
                    // A failed attempt may have removed members without reporting them.
                    if !is_first {
                        self.world.excuse_owners();
                    }
                    self.stopped(&removed);
                    return Ok(hold);
                }
                Err(_) if self.has_faults => {
                    is_first = false;
                    self.env.sleep(Duration::from_millis(100)).await;
                }
                Err(error) => return Err(format!("not stopped: {error}")),
            }
        }
    }

    async fn try_stop(&self, how: Stop, removed: &mut Removed) -> Result<FenceHold, LinkerError> {
        let mut seen = self.group.describe_group().await?;
        // A rebalancing group shows no assignor. In a real move, preflight waits until the group shows one.
        if self.has_own_assignor {
            seen.protocol = OWN_ASSIGNOR.into();
        }
        self.group.holder.stop(&seen, how, removed).await
    }

    /// Simulates consumption on the other cluster, commits the resulting offsets, and releases the group.
    async fn release(&mut self, mut hold: FenceHold, in_order: bool) -> Result<(), String> {
        let mut offsets = BTreeMap::new();
        let end = self.world.end();
        for partition in 0..self.held_below() {
            let from = self.world.coordinator.committed(partition);
            let to = from + self.below((end - from).max(0) as u64 + 1) as i64;
            self.world.ledger.lock().excused.insert("elsewhere".into());
            self.world.ledger.lock().read_elsewhere.insert(partition, to);
            self.world.deliver("elsewhere", partition, from, to);
            let committed = CommittedOffset { offset: to, leader_epoch: -1, metadata: None };
            offsets.insert(TopicPartition::new("t", partition), committed);
        }
        loop {
            *self.world.coordinator.is_full.lock() = self.fills_up;
            let parked = self.group.holder.park(&hold).await;
            *self.world.coordinator.is_full.lock() = false;
            let committed = match parked {
                Ok(_) => self.group.commit(&hold, &offsets).await,
                Err(error) => Err(error),
            };
            match committed {
                Ok(Membership::Present) => break,
                _ if self.has_faults => hold = self.stop(in_order).await?,
                other => return Err(format!("not committed: {other:?}")),
            }
        }
        tell(&self.env, || "the holder leaves".into());
        self.world.ledger.lock().held_below = 0;
        let left = self.group.leave(Some(&hold), "the group goes on").await;
        left.map_err(|error| format!("the holder does not leave: {error}"))?;
        if self.has_faults && self.below(4) == 0 {
            self.pass(10).await;
            self.world.network.restart();
            // The service's next periodic check.
            self.pass(5_000).await;
            let stays_away =
                async { self.group.ensure_left(&self.group.describe_group().await?).await.map(drop) };
            stays_away.await.map_err(|error| format!("the holder does not stay away: {error}"))?;
        }
        Ok(())
    }

    async fn end(&mut self) -> Result<(), String> {
        self.arrive(None);
        self.env.sleep(Duration::from_secs(30)).await;
        self.world.close();
        let until = self.env.elapsed() + Duration::from_secs(900);
        while self.world.missing_and_repeated().0 > 0 && self.env.elapsed() < until {
            self.env.sleep(Duration::from_secs(1)).await;
        }
        let (missing, repeated) = self.world.missing_and_repeated();
        self.consumers.values().for_each(AbortHandle::abort);
        let lost = self.world.lost(|_| true);
        let reported = self.world.lost(|who| self.has_faults || self.removed.contains(who));
        let ledger = self.world.ledger.lock();
        match &ledger.violations[..] {
            [first, ..] => Err(first.clone()),
            [] if missing > 0 => Err(format!("{missing} records are missing")),
            [] if repeated > lost => Err(format!("{repeated} came again, and {lost} were not committed")),
            [] if repeated > reported => {
                Err(format!("{repeated} came again, and {reported} are of members that were reported"))
            }
            [] => Ok(()),
        }
    }
}
