//! The faults, and the points of the service's work at which they strike. Every fault ends by itself.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use towpath_shared_log::fault::Faults;

use crate::estate::{ESTATE, SHORT_HOLD_MS, Services};
use crate::network::{self, Disturbance};
use crate::seed::{ONLY, below, choose, noise, one_in};
use crate::world::{self, Host, NEVER, now};
use crate::{daemons, history, storage, worker_faults};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Nothing,
    CrashService,
    PauseService,
    CrashBroker,
    /// The service's connections break after their requests were sent.
    LoseResponses,
    /// One or both directions between the service and a cluster are blocked.
    Partition,
    LossyNetwork,
    SlowNetwork,
    /// The connections on which the target forwards requests to the source are lossy.
    LossyForwarding,
    StoreOutage,
    /// Store requests fail, hang, or take effect despite an error.
    StoreStorm,
    /// The target stays down until the operator starts it.
    LoseTarget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    Failpoint,
    /// Before or after a write to the journal, the offset maps or the evidence.
    Write,
    /// After a request that can change a cluster.
    Request,
}

#[derive(Clone, Copy, Debug)]
enum Length {
    Brief,
    Medium,
    /// Longer than a standby waits.
    Long,
    /// Longer than a request is retried, and than a short hold lasts.
    VeryLong,
}

struct Trap {
    fault: Fault,
    cluster: Host,
    duration_ms: u64,
    point: Point,
    points_to_pass: u64,
    /// What is being moved, for the coverage.
    subject: String,
}

/// A fault of a [`crate::cases::Case`].
struct Planted {
    point: &'static str,
    strike: fn(Host),
}

static PLANTED: Mutex<Option<Planted>> = Mutex::new(None);
/// Only the last trap is active, so the one before it strikes during the recovery.
static TRAPS: Mutex<Vec<Trap>> = Mutex::new(Vec::new());
static LAST_END: AtomicU64 = AtomicU64::new(0);

/// Prepares the faults of a command that passes about this many failpoints.
pub fn arm_any(subject: &str, failpoints: u64) {
    use Fault::*;
    let any = || {
        choose(&[
            Nothing,
            CrashService,
            CrashService,
            CrashService,
            CrashService,
            PauseService,
            CrashBroker,
            CrashBroker,
            LoseResponses,
            Partition,
            LossyNetwork,
            SlowNetwork,
            LossyForwarding,
            StoreOutage,
            StoreStorm,
        ])
    };
    disarm();
    if one_in(4) {
        arm(any(), subject, failpoints.min(8));
    }
    arm(any(), subject, failpoints);
    worker_faults::arm(failpoints);
}

pub fn arm(fault: Fault, subject: &str, failpoints: u64) {
    let point = choose(&[Point::Failpoint, Point::Failpoint, Point::Write, Point::Request]);
    let points_to_pass = 1 + below(if point == Point::Failpoint { failpoints } else { failpoints.max(12) });
    let mut lengths = [Length::Brief, Length::Brief, Length::Medium, Length::Medium, Length::Long].repeat(2);
    lengths.extend(vec![Length::VeryLong; if ESTATE.services == Services::ShortHolds { 5 } else { 1 }]);
    let duration_ms = match choose(&lengths) {
        Length::Brief => 100 + below(900),
        Length::Medium => 1_000 + below(6_000),
        Length::Long => 7_000 + below(9_000),
        Length::VeryLong => SHORT_HOLD_MS + 2_000 + below(8_000),
    };
    let cluster = choose(&[Host::Source, Host::Target]);
    TRAPS.lock().push(Trap { fault, cluster, duration_ms, point, points_to_pass, subject: subject.into() });
}

/// The service crashes when it reaches the last of `points_to_pass` points of this kind.
pub fn arm_crash(subject: &str, point: Point, points_to_pass: u64, duration_ms: u64) {
    let fault = Fault::CrashService;
    let cluster = Host::Source;
    TRAPS.lock().push(Trap { fault, cluster, duration_ms, point, points_to_pass, subject: subject.into() });
}

/// Calls `strike` once, with the host of the active service, when that service reaches `point`.
pub fn plant(point: &'static str, strike: fn(Host)) {
    *PLANTED.lock() = Some(Planted { point, strike });
}

pub fn is_planted() -> bool {
    PLANTED.lock().is_some()
}

pub fn mark_struck() {
    LAST_END.fetch_max(now(), Relaxed);
}

pub fn mark_lasting(for_ms: u64) {
    LAST_END.fetch_max(now() + for_ms, Relaxed);
}

/// Blocks both directions between the active service and a cluster.
pub fn cut_off(cluster: Host, for_ms: u64) {
    let service = daemons::active_host();
    network::disturb(service, cluster, Disturbance::Blocked, for_ms);
    network::disturb(cluster, service, Disturbance::Blocked, for_ms);
    LAST_END.fetch_max(now() + for_ms, Relaxed);
}

pub fn restart_broker(cluster: Host, after_ms: u64) {
    world::restart(cluster, after_ms);
    LAST_END.fetch_max(now() + after_ms, Relaxed);
}

pub fn disarm() {
    TRAPS.lock().clear();
    worker_faults::disarm();
}

pub fn have_struck() -> bool {
    LAST_END.load(Relaxed) > 0
}

pub fn have_ended() -> bool {
    now() >= LAST_END.load(Relaxed)
}

/// When the last fault has ended, or will end; 0 if none has struck.
pub fn last_end() -> u64 {
    LAST_END.load(Relaxed)
}

/// `None` is a private API.
pub fn reach_request(api: Option<ApiKey>) {
    use ApiKey::*;
    match api {
        None => reach(Point::Request, "request:private"),
        Some(
            api @ (Produce | JoinGroup | SyncGroup | LeaveGroup | OffsetCommit | CreateTopics
            | WriteTxnMarkers),
        ) => {
            reach(Point::Request, &format!("request:{api:?}"));
        }
        Some(_) => {}
    }
}

pub fn reach(point: Point, name: &str) {
    let service = world::current();
    if service != daemons::active_host() || !world::is_up(service) || world::runs_from(service) > now() {
        return;
    }
    tracing::debug!(name);
    if let Some(planted) = PLANTED.lock().take_if(|it| it.point == name) {
        history::note(format_args!("the planted fault strikes at {name}"));
        (planted.strike)(service);
    }
    let mut traps = TRAPS.lock();
    let Some(trap) = traps.last_mut() else { return };
    if !trap.is_due(point, name) {
        return;
    }
    history::cover(format_args!("{:?} at {name} ({})", trap.fault, trap.subject));
    trap.strike(service);
    traps.pop();
}

impl Trap {
    fn is_due(&mut self, point: Point, name: &str) -> bool {
        if ONLY.contains(':') {
            return ONLY.split(',').any(|named| named == name);
        }
        if self.point != point {
            return false;
        }
        self.points_to_pass -= 1;
        self.points_to_pass == 0
    }

    fn strike(&self, service: Host) {
        let Trap { fault, cluster, duration_ms, .. } = *self;
        let both_ways = |one, other, disturbance| {
            network::disturb(one, other, disturbance, duration_ms);
            network::disturb(other, one, disturbance, duration_ms);
        };
        if fault != Fault::Nothing {
            mark_struck();
        }
        match fault {
            Fault::Nothing => return,
            Fault::LoseResponses => return network::disconnect(service),
            Fault::LoseTarget => return world::restart(Host::Target, NEVER),
            Fault::CrashService => world::restart(service, duration_ms),
            Fault::PauseService => world::pause(service, duration_ms),
            Fault::CrashBroker => world::restart(cluster, duration_ms),
            Fault::Partition => match noise(3) {
                0 => network::disturb(service, cluster, Disturbance::Blocked, duration_ms),
                1 => network::disturb(cluster, service, Disturbance::Blocked, duration_ms),
                _ => both_ways(service, cluster, Disturbance::Blocked),
            },
            Fault::LossyNetwork => both_ways(service, cluster, Disturbance::Lossy),
            Fault::SlowNetwork => both_ways(service, cluster, Disturbance::Slow),
            Fault::LossyForwarding => both_ways(Host::Target, Host::Source, Disturbance::Lossy),
            Fault::StoreOutage => storage::deny(service, duration_ms),
            Fault::StoreStorm => storage::disturb(service, Faults::STORMY, duration_ms),
        }
        history::note(format_args!("the fault lasts {duration_ms} ms (cluster, if any: {cluster:?})"));
        LAST_END.fetch_max(now() + duration_ms, Relaxed);
    }
}
