//! Runs each process on a runtime of its own, and advances their paused clocks in turns.
//!
//! A process gets a turn when a packet arrives, and otherwise after a short time, because Tokio does not
//! reveal its next timer. A crash drops the runtime, and a pause skips its turns.

use std::any::Any;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use towpath_env::Env;
use towpath_env::simulation::{Simulator, Stream};
use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::Side;

use crate::faults::{self, Point};
use crate::worker_faults::{self, Moment};
use crate::{daemons, history, network, producer, seed, storage, threads};

/// The time until the next turn doubles from the first to the second value while no packet arrives.
const IDLE_MS_MIN: u64 = 12;
const IDLE_MS_MAX: u64 = 96;
const WALL_START_MS: i64 = 1_800_000_000_000;
pub const NEVER: u64 = u64::MAX / 2;

/// Each host runs at most one process. `Clients` runs the applications and the operator, and never fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Source,
    Target,
    ServiceA,
    ServiceB,
    Clients,
    WorkerA,
    WorkerB,
    WorkerC,
}

pub const HOSTS: [Host; 8] = [
    Host::Source,
    Host::Target,
    Host::ServiceA,
    Host::ServiceB,
    Host::Clients,
    Host::WorkerA,
    Host::WorkerB,
    Host::WorkerC,
];
pub const WORKERS: [Host; 3] = [Host::WorkerA, Host::WorkerB, Host::WorkerC];

impl Host {
    pub fn of(side: Side) -> Host {
        if side == Side::Source { Host::Source } else { Host::Target }
    }

    pub fn is_broker(self) -> bool {
        matches!(self, Host::Source | Host::Target)
    }

    pub fn is_worker(self) -> bool {
        WORKERS.contains(&self)
    }

    pub fn is_service(self) -> bool {
        matches!(self, Host::ServiceA | Host::ServiceB)
    }
}

#[derive(Clone, Copy)]
struct Status {
    is_up: bool,
    /// When the process starts, or its pause ends.
    runs_from: u64,
}

static STATUS: Mutex<[Status; HOSTS.len()]> =
    Mutex::new([Status { is_up: false, runs_from: NEVER }; HOSTS.len()]);
static NOW: AtomicU64 = AtomicU64::new(0);
static CURRENT: AtomicUsize = AtomicUsize::new(0);

/// Milliseconds since the run began.
pub fn now() -> u64 {
    NOW.load(Relaxed)
}

pub fn current() -> Host {
    HOSTS[CURRENT.load(Relaxed)]
}

pub fn is_up(host: Host) -> bool {
    STATUS.lock()[host as usize].is_up
}

pub fn runs_from(host: Host) -> u64 {
    STATUS.lock()[host as usize].runs_from
}

/// Kills the host's process, if any, and starts another one later. A process that is killed in its own turn
/// finishes that turn, but reaches neither the network nor a store any more.
pub fn restart(host: Host, after_ms: u64) {
    STATUS.lock()[host as usize] = Status { is_up: false, runs_from: now() + after_ms.max(1) };
    network::disconnect(host);
}

pub fn pause(host: Host, for_ms: u64) {
    STATUS.lock()[host as usize].runs_from = now() + for_ms;
}

pub async fn sleep(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

pub async fn within<T>(ms: u64, work: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(Duration::from_millis(ms), work).await.ok()
}

/// The clock and randomness for the running process.
pub fn env() -> Env {
    Env::seeded(seed::noise(u64::MAX), WALL_START_MS + now() as i64)
}

struct Process {
    runtime: Runtime,
    main: JoinHandle<()>,
    started: Instant,
    started_at: u64,
    last_turn: u64,
    idle_ms: u64,
}

impl Process {
    fn start(main: BoxFuture<'static, ()>) -> Process {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let started = runtime.block_on(async { Instant::now() });
        let main = runtime.spawn(main);
        Process { runtime, main, started, started_at: now(), last_turn: now(), idle_ms: IDLE_MS_MIN }
    }

    fn take_turn(&mut self, host: Host) {
        let clock = self.started + Duration::from_millis(now() - self.started_at);
        let was_paused = now() > self.last_turn + IDLE_MS_MAX;
        let has_received = self.runtime.block_on(async {
            if was_paused {
                tokio::time::advance(clock - Instant::now()).await;
            }
            let has_packets = network::next_arrivals()[host as usize] <= now();
            if has_packets {
                sleep_until(clock).await;
                network::deliver(host);
            }
            // The clock advances only when every task waits.
            sleep_until(clock + Duration::from_millis(1)).await;
            has_packets
        });
        self.last_turn = now();
        self.idle_ms = if has_received { IDLE_MS_MIN } else { IDLE_MS_MAX.min(2 * self.idle_ms) };
    }
}

/// Runs until `clients` ends.
pub fn run(clients: BoxFuture<'static, ()>) {
    #[allow(clippy::disallowed_methods)]
    towpath_env::simulation::install(&World);
    let mut processes: [Option<Process>; HOSTS.len()] = Default::default();
    processes[Host::Clients as usize] = Some(Process::start(clients));
    STATUS.lock()[Host::Clients as usize] = Status { is_up: true, runs_from: 0 };
    loop {
        let status = *STATUS.lock();
        let arrivals = network::next_arrivals();
        let (mut at, mut index) = (NEVER, 0);
        for (candidate, process) in processes.iter_mut().enumerate() {
            if !status[candidate].is_up && process.is_some() {
                CURRENT.store(candidate, Relaxed);
                *process = None;
            }
            let due = process.as_ref().map_or(0, |it| arrivals[candidate].min(it.last_turn + it.idle_ms));
            let due = due.max(status[candidate].runs_from);
            if due < at {
                (at, index) = (due, candidate);
            }
        }
        let host = HOSTS[index];
        NOW.fetch_max(at, Relaxed);
        CURRENT.store(index, Relaxed);
        let process = processes[index].get_or_insert_with(|| {
            history::note("starts");
            STATUS.lock()[index].is_up = true;
            Process::start(daemons::main(host))
        });
        process.take_turn(host);
        if process.main.is_finished() && is_up(host) {
            if host == Host::Clients {
                // The program exits next.
                return std::mem::forget(processes);
            }
            restart(host, 1_000);
        }
    }
}

struct World;

impl Simulator for World {
    fn connect(&self, address: &str) -> std::io::Result<Box<dyn Stream>> {
        network::connect(address)
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<Box<dyn Stream>> {
        network::poll_accept(context)
    }

    fn storage(&self, name: &str) -> Box<dyn Any> {
        if name == "cache" { Box::new(storage::cache()) } else { Box::new(storage::store(name)) }
    }

    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>) {
        threads::spawn(work);
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        threads::block_on(future);
    }

    fn reach(&self, failpoint: &str) {
        producer::keep_busy();
        worker_faults::reach(Moment::MoveFailpoint, None);
        faults::reach(Point::Failpoint, failpoint);
    }

    fn is_switched_off(&self, safeguard: &dyn Any) -> bool {
        let Some(without) = &*seed::WITHOUT else { return false };
        safeguard.downcast_ref::<Safeguard>().is_some_and(|it| format!("{it:?}") == *without)
    }
}
