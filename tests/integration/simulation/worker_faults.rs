//! The faults of workers, and the moments at which they strike. They are armed together with [`crate::faults`].

use parking_lot::Mutex;

use crate::estate::ESTATE;
use crate::history::{cover, note};
use crate::network::{self, Disturbance, Hop};
use crate::seed::{choose_for_workers as choose, is_named, noise};
use crate::world::{self, Host, NEVER, WORKERS, now, sleep};
use crate::{faults, workers};

/// As in `linker/mirror/src/workers/lease.rs`.
const LEASE_MS: u64 = 5_000;
const TRAPS_PER_COMMAND: usize = 2;

#[derive(Clone, Copy, Debug)]
enum WorkerFault {
    CrashWorker,
    /// A crash that does not close the connection to the service.
    LoseWorkerHost,
    FreezeWorker,
    AddWorker,
    /// The worker stays away until `AddWorker` starts it.
    RemoveWorker,
    CutWorkerFromService,
    CutWorkerFromBroker,
    /// Each request of the worker to one broker breaks its connection.
    ResetWorkerConnections,
}

#[derive(Clone, Copy, Debug)]
enum Length {
    WithinLease,
    BeyondLease,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    RandomTime,
    /// The service has sent a job that writes records, and the worker has not received it.
    WriteJob,
    /// A Produce or MirrorAppend request has passed the check of the lease, and has not left the worker's host.
    BeforeWrite,
    AfterWrite,
    MoveFailpoint,
    /// Within a second after another host's service has become active.
    Takeover,
    /// The service or a worker is about to produce to the source. Only a case uses this moment.
    WriteToSource,
}

struct Trap {
    moment: Moment,
    moments_to_pass: u64,
}

/// A fault of a [`crate::worker_cases::WorkerCase`].
struct Planted {
    moment: Moment,
    strike: fn(Hop),
}

static TRAPS: Mutex<Vec<Trap>> = Mutex::new(Vec::new());
static PLANTED: Mutex<Option<Planted>> = Mutex::new(None);

fn are_enabled() -> bool {
    workers::are_selected() && !is_named(&faults::Fault::Nothing)
}

/// Prepares the faults of a command that passes about this many failpoints.
pub fn arm(failpoints: u64) {
    use Moment::*;
    if !are_enabled() {
        return;
    }
    for _ in 0..TRAPS_PER_COMMAND {
        let moment = choose(&[RandomTime, WriteJob, BeforeWrite, AfterWrite, MoveFailpoint, MoveFailpoint]);
        let moments_to_pass = match moment {
            RandomTime | Takeover | WriteToSource => 0,
            WriteJob | BeforeWrite | AfterWrite => noise(3),
            MoveFailpoint => noise(failpoints),
        };
        TRAPS.lock().push(Trap { moment, moments_to_pass });
        if moment == RandomTime {
            tokio::spawn(async {
                sleep(noise(3_000)).await;
                reach(RandomTime, None);
            });
        }
    }
}

pub fn disarm() {
    TRAPS.lock().clear();
}

/// Calls `strike` once, with the first frame that reaches the moment.
pub fn plant(moment: Moment, strike: fn(Hop)) {
    *PLANTED.lock() = Some(Planted { moment, strike });
}

pub fn is_planted() -> bool {
    PLANTED.lock().is_some()
}

/// Takeovers are rare, so each of them gets a fault, while the workers connect and the family starts.
pub async fn strike_during_takeover() {
    if are_enabled() {
        sleep(noise(1_000)).await;
        strike(Moment::Takeover, None);
    }
}

pub fn reach_frame(moment: Moment, hop: Hop) {
    if !is_running(hop.sender) {
        return;
    }
    let planted = PLANTED.lock().take_if(|planted| planted.moment == moment);
    if let Some(planted) = planted {
        note(format_args!("the planted fault strikes at {moment:?}: {hop:?}"));
        (planted.strike)(hop);
    }
    reach(moment, [hop.sender, hop.receiver].into_iter().find(|host| host.is_worker()));
}

/// A fault that is due strikes the worker that is `involved`, or else any running worker.
pub fn reach(moment: Moment, involved: Option<Host>) {
    let mut traps = TRAPS.lock();
    let Some(index) = traps.iter().position(|trap| trap.moment == moment) else { return };
    if traps[index].moments_to_pass > 0 {
        traps[index].moments_to_pass -= 1;
        return;
    }
    traps.remove(index);
    strike(moment, involved);
}

fn is_running(host: Host) -> bool {
    world::is_up(host) && world::runs_from(host) <= now()
}

fn strike(moment: Moment, involved: Option<Host>) {
    use WorkerFault::*;
    let mut victims = involved.map_or(WORKERS.to_vec(), |worker| vec![worker]);
    victims.retain(|worker| is_running(*worker));
    if victims.is_empty() {
        return;
    }
    let absent = Vec::from_iter(WORKERS.into_iter().filter(|worker| world::runs_from(*worker) >= NEVER));
    let mut possible = vec![
        CrashWorker,
        LoseWorkerHost,
        FreezeWorker,
        FreezeWorker,
        FreezeWorker,
        CutWorkerFromService,
        CutWorkerFromBroker,
        ResetWorkerConnections,
    ];
    if !absent.is_empty() {
        possible.extend([AddWorker; 2]);
    }
    if WORKERS.len() - absent.len() > 1 {
        possible.push(RemoveWorker);
    }
    let fault = choose(&possible);
    let worker = if matches!(fault, AddWorker) { absent[0] } else { choose(&victims) };
    let broker = choose(&[Host::Source, Host::Target]);
    let duration_ms = match choose(&[Length::WithinLease, Length::BeyondLease]) {
        Length::WithinLease => 100 + noise(LEASE_MS - 500),
        Length::BeyondLease => LEASE_MS + noise(4_000),
    };
    cover(format_args!("{fault:?} at {moment:?} ({:?})", ESTATE.target));
    note(format_args!("the fault strikes {worker:?} (if they apply: {duration_ms} ms, {broker:?})"));
    match fault {
        CrashWorker => world::restart(worker, duration_ms),
        LoseWorkerHost => {
            for service in [Host::ServiceA, Host::ServiceB] {
                network::disturb(worker, service, Disturbance::Blocked, duration_ms);
            }
            world::restart(worker, duration_ms);
        }
        FreezeWorker => world::pause(worker, duration_ms),
        AddWorker => world::restart(worker, 0),
        RemoveWorker => world::restart(worker, NEVER),
        CutWorkerFromService => {
            for service in [Host::ServiceA, Host::ServiceB] {
                cut(worker, service, duration_ms);
            }
        }
        CutWorkerFromBroker => cut(worker, broker, duration_ms),
        ResetWorkerConnections => network::disturb(worker, broker, Disturbance::Reset, duration_ms),
    }
    // The service notices these three at once, so the operator does not wait for the worker's return.
    if matches!(fault, CrashWorker | AddWorker | RemoveWorker) {
        faults::mark_struck();
    } else {
        faults::mark_lasting(duration_ms);
    }
}

/// Blocks one direction or both.
fn cut(worker: Host, peer: Host, for_ms: u64) {
    let block = |sender, receiver| network::disturb(sender, receiver, Disturbance::Blocked, for_ms);
    match noise(3) {
        0 => block(worker, peer),
        1 => block(peer, worker),
        _ => {
            block(worker, peer);
            block(peer, worker);
        }
    }
}
