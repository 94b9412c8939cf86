//! Seats against a model of a KIP-848 group. A group is stopped, shared, held and released, while consumers
//! join, vote, close and crash, topics grow, responses get lost, and the service or the coordinator restarts.

mod consumer;
mod coordinator;
mod protocol;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::CommittedOffset;
use towpath_wire::client::{Client, ClientConfig, Network as Way};

use self::consumer::{Consumer, Ledger};
pub use self::coordinator::ConsumerGroup;
use towpath_linker_base::error::LinkerError;

use self::coordinator::{HEARTBEAT, Member, SESSION};
use super::network::ADDRESS;
use super::{Schedule, for_each_seed, simulate, tell};
use crate::fence::Membership;
use crate::holder::{Removed, Stop};
use crate::positions::Committed;
use crate::seats::Withheld;

const SCHEDULES: u64 = 24;
const PATIENCE: Duration = Duration::from_secs(12);

#[test]
fn no_consumer_gets_a_withheld_partition_and_nothing_is_skipped() {
    for_each_seed(SCHEDULES, |seed| {
        simulate(seed, async |base| {
            let mut it = Seated::new(base).await;
            for _ in 0..it.base.below(4) {
                it.arrive();
            }
            for _ in 0..=it.base.below(2) {
                it.base.pass(20_000).await;
                it.there_and_back().await?;
            }
            it.end().await
        });
    });
}

#[test]
fn a_downgrade_keeps_a_whole_group_held_and_ends_a_share_visibly() {
    for withheld in [Withheld::All, Withheld::Below(1)] {
        simulate(1, async |base| {
            let mut it = Seated::new(Schedule { has_faults: false, ..base }).await;
            let hold = it.stop(withheld).await?;
            it.base.env.sleep(2 * SESSION).await;
            it.model.lock().expire();
            assert!(it.model.lock().is_classic());
            it.arrive();
            it.base.env.sleep(2 * HEARTBEAT).await;
            let is_present = it.base.group.heartbeat(&hold).await.unwrap() == Membership::Present;
            assert_eq!(is_present, withheld == Withheld::All);
            assert_eq!(is_present, it.ledger.lock().violations.is_empty());
            Ok(())
        });
    }
}

#[test]
fn only_the_slow_consumer_is_removed() {
    simulate(2, async |base| {
        let mut it = Seated::new(Schedule { has_faults: false, ..base }).await;
        it.model.lock().topics.insert("views".into(), 4);
        it.start(Duration::ZERO);
        it.base.env.sleep(HEARTBEAT).await;
        let slow = it.start(2 * PATIENCE);
        it.base.env.sleep(4 * HEARTBEAT).await;
        it.stop(Withheld::All).await?;
        assert_eq!(it.ledger.lock().removed, [slow].into());
        Ok(())
    });
}

struct Seated {
    base: Schedule,
    model: Arc<Mutex<ConsumerGroup>>,
    ledger: Arc<Mutex<Ledger>>,
    withheld: Withheld,
    has_crashed_consumer: bool,
}

impl Seated {
    async fn new(mut base: Schedule) -> Seated {
        let topics = [("views".into(), base.world.partitions), ("carts".into(), 1 + base.below(3) as i32)];
        let mut model = ConsumerGroup::new(&base.env, topics.into());
        model.assignment_interval = Duration::from_secs(u64::from(base.below(4) == 0));
        let (model, network) = (Arc::new(Mutex::new(model)), base.world.network.clone());
        assert!(network.consumer_group.set(model.clone()).is_ok());
        let network = Way::Simulated(Arc::new(move |_: &str| network.connect()));
        let config = ClientConfig { network, ..ClientConfig::plaintext(ADDRESS) };
        base.client = Client::connect(config, base.env.clone()).await.unwrap();
        base.start_service();
        *base.world.network.is_busy.lock() = base.below(2) == 0;
        *base.world.network.loses_one_in.lock() = if base.has_faults { 60 } else { 0 };
        Seated { base, model, ledger: Arc::default(), withheld: Withheld::All, has_crashed_consumer: false }
    }

    fn arrive(&mut self) {
        let work_ms = if self.has_fault(8) { 20_000 } else { 1_000 };
        self.start(Duration::from_millis(self.base.below(work_ms)));
    }

    fn start(&mut self, work: Duration) -> String {
        let id = self.model.lock().new_member_id();
        let subscription = Member {
            instance_id: (self.base.below(3) == 0).then(|| format!("app-{id}")),
            topics: self.model.lock().topics.keys().cloned().collect(),
            assignor: ["uniform", "uniform", "range"]
                .get(self.base.below(5) as usize)
                .map(|name| (*name).to_owned()),
            ..Member::default()
        };
        let (env, group, ledger) = (self.base.env.clone(), self.model.clone(), self.ledger.clone());
        let consumer = Consumer {
            env: env.clone(),
            group,
            ledger,
            id: id.clone(),
            subscription,
            work,
            positions: BTreeMap::new(),
        };
        // So that it can join in the middle of a stop.
        let delay = Duration::from_millis(self.base.below(300));
        let task = tokio::spawn(async move {
            env.sleep(delay).await;
            consumer.run().await;
        });
        self.base.consumers.insert(id.clone(), task.abort_handle());
        id
    }

    fn has_fault(&self, one_in: u64) -> bool {
        self.base.has_faults && self.base.below(one_in) == 0
    }

    fn churn(&mut self) {
        if self.base.below(3) == 0 {
            self.arrive();
        }
        if self.base.below(3) == 0
            && let Some((id, task)) = self.base.consumers.pop_first()
        {
            self.ledger.lock().closing.insert(id);
            if self.has_fault(3) {
                self.has_crashed_consumer = true;
                task.abort();
            }
        }
    }

    fn withhold(&mut self, withheld: Withheld) {
        tell(&self.base.env, || format!("withheld: {withheld:?}"));
        self.withheld = withheld;
        self.base.group.seats.withhold(withheld);
    }

    fn restart_service(&mut self) {
        self.base.start_service();
        self.withhold(self.withheld);
    }

    /// A stop that the service's crash may interrupt at any request. `None`: it was interrupted.
    async fn try_stop(&mut self) -> Result<Option<FenceHold>, String> {
        if self.has_fault(4) {
            *self.base.world.network.restarts_in.lock() = Some(self.base.below(40));
        }
        let lifetime_ms = if self.has_fault(3) { self.base.below(12).pow(3) } else { 600_000 };
        let how = Stop { in_order: !self.has_fault(6), stop_timeout: PATIENCE, pause_max: PATIENCE };
        let (expected, mut removed) = (self.model.lock().partitions(), Removed::default());
        let stopping = self.base.group.seats.stop(expected, how, &mut removed);
        let stopped = timeout(Duration::from_millis(lifetime_ms), stopping).await.ok();
        *self.base.world.network.restarts_in.lock() = None;
        self.ledger.lock().removed.extend(removed.late.into_iter().map(|member| member.member_id));
        // The client does not retry a connection that breaks during its handshake.
        let is_fault = |result: &Result<_, _>| {
            self.base.has_faults && matches!(result, Err(LinkerError::Cluster { .. }))
        };
        let stopped = stopped.filter(|result| !is_fault(result));
        if stopped.is_none() {
            self.restart_service();
        }
        stopped.transpose().map_err(|error| error.one_line())
    }

    async fn stop(&mut self, withheld: Withheld) -> Result<FenceHold, String> {
        self.withhold(withheld);
        loop {
            if let Some(hold) = self.try_stop().await? {
                self.ledger.lock().withheld = Some(withheld);
                return Ok(hold);
            }
        }
    }

    async fn there_and_back(&mut self) -> Result<(), String> {
        use Withheld::{All, Below, From};
        // A cutover, a partial cutover on the source, one that is undone, and one on the target with its
        // rollback.
        let moves: [&[Withheld]; 4] =
            [&[All], &[Below(1), Below(2), All], &[Below(1), All, Below(1)], &[All, From(1), From(2), All]];
        let mut hold = None;
        for &withheld in moves[self.base.below(4) as usize] {
            self.churn();
            let releases = (0..20).all(|index| self.withheld.contains(index) || !withheld.contains(index));
            let current = match hold.take().filter(|_| releases) {
                Some(current) => {
                    self.ledger.lock().withheld = Some(withheld);
                    self.withhold(withheld);
                    current
                }
                None => self.stop(withheld).await?,
            };
            self.keep(hold.insert(current)).await?;
        }
        self.ledger.lock().withheld = None;
        let known = hold.filter(|_| self.base.below(2) == 0);
        self.base.group.leave(known.as_ref(), "released").await.map(drop).map_err(|error| error.one_line())
    }

    async fn keep(&mut self, hold: &FenceHold) -> Result<(), String> {
        for _ in 0..=self.base.below(6) {
            self.confirm(hold).await?;
            let is_whole = self.withheld == Withheld::All;
            match self.base.below(8) {
                0 if is_whole && !self.base.has_faults && self.has_quiet_vote() => {
                    tell(&self.base.env, || "a topic grows".into());
                    let mut model = self.model.lock();
                    *model.topics.get_mut("views").unwrap() += 2;
                    model.epoch += 1;
                }
                1 if is_whole && !self.base.has_faults => {
                    tell(&self.base.env, || "the service is down".into());
                    for _ in 0..4 {
                        self.churn();
                        self.base.pass(60_000).await;
                    }
                    self.restart_service();
                }
                2 if self.base.has_faults => self.base.world.network.restart(),
                3 => self.restart_service(),
                _ => self.churn(),
            }
            self.base.pass(6_000).await;
        }
        self.confirm(hold).await
    }

    /// Whether no consumer is about to join, which could outvote `range` just as a topic grows.
    fn has_quiet_vote(&self) -> bool {
        let model = self.model.lock();
        model.assignor() == "range" && self.base.consumers.keys().all(|id| model.members.contains_key(id))
    }

    /// A heartbeat, and a commit of what the other side has consumed.
    async fn confirm(&self, hold: &FenceHold) -> Result<(), String> {
        let beat = self.base.group.heartbeat(hold).await.map_err(|error| error.one_line())?;
        for seat in self.model.lock().members.values().filter(|member| member.classic_session.is_some()) {
            if let Some(id) =
                seat.assigned.union(&seat.revoking).find(|id| !self.withheld.contains(id.partition))
            {
                return Err(format!("a seat keeps {id} from the consumers"));
            }
        }
        let mut offsets = Committed::new();
        let partitions = self.model.lock().partitions();
        for id in partitions.into_iter().filter(|id| self.withheld.contains(id.partition)) {
            let from = self.model.lock().offsets.get(&id).copied().unwrap_or(0);
            let ledger = &mut *self.ledger.lock();
            let next = ledger.next.entry(id.clone()).or_default();
            ledger.redelivered += u64::from(from < *next);
            *next = (*next).max(from + 1);
            offsets.insert(id, CommittedOffset { offset: from + 1, leader_epoch: -1, metadata: None });
        }
        match (beat, self.base.group.commit(hold, &offsets).await.map_err(|error| error.one_line())?) {
            (Membership::Present, Membership::Present) => Ok(()),
            lost => Err(format!("the hold has ended: {lost:?}")),
        }
    }

    /// Every partition is consumed again, and records were redelivered only after a crash or a reported
    /// removal.
    async fn end(mut self) -> Result<(), String> {
        self.arrive();
        self.base.env.sleep(HEARTBEAT).await;
        self.base.group.ensure_left(&self.base.group.describe_group().await.unwrap()).await.unwrap();
        self.base.env.sleep(3 * SESSION).await;
        let before = self.ledger.lock().next.clone();
        self.base.env.sleep(2 * HEARTBEAT).await;
        let (ledger, partitions) = (self.ledger.lock(), self.model.lock().partitions());
        let mut problems = ledger.violations.clone();
        let stalled = partitions.iter().filter(|id| ledger.next.get(id) <= before.get(id));
        if ledger.removed.is_empty() && !self.has_crashed_consumer {
            problems.extend(stalled.map(|id| format!("{id} is not consumed")));
            problems.extend((ledger.redelivered > 0).then(|| "records were redelivered".to_owned()));
        }
        if self.model.lock().members.keys().ne(self.base.consumers.keys()) {
            problems.push("the group has other members than the running consumers".into());
        }
        if !self.base.has_faults && !ledger.removed.is_empty() {
            problems.push("a healthy consumer was removed".into());
        }
        problems.into_iter().next().map_or(Ok(()), Err)
    }
}
