//! Restarts the service while a cause lasts, and expects the same alarm again. Nothing else ends an alarm as
//! silently, because the new process has not seen the cause begin.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use futures::FutureExt;
use towpath_linker::service;
use towpath_linker_base::outage;
use towpath_plans::OperationKind;
use towpath_plans::alarms::{Alarm, AlarmKind, Ending};

use crate::commands::describe_alarms;
use crate::daemons::{self, active_host};
use crate::estate::{ESTATE, Services};
use crate::faults::{self, Fault};
use crate::history::{cover, note};
use crate::producer::produce_for;
use crate::world::{self, NEVER, now, sleep};
use crate::{agenda, alarm_watch, seed};

/// The coverage of an alarm that has returned. Its kind follows.
pub const RETURN_OF: &str = "return of ";

/// A start, and two polls of a group.
const POLLED_MS: u64 = 15_000;
/// A standby has taken over after this time.
const TAKEOVER_MS: u64 = 20_000;
/// The shortest time without a commit that counts as a stall.
const STALL_MS: u64 = 62_000;

static HAS_RESTARTED_BEFORE_FIX: AtomicBool = AtomicBool::new(false);

/// When the service restarts in a run that has a lasting alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    NoRestart,
    /// The cause begins while no service runs.
    DownAtCause,
    /// The alarm is active, and the operator has not applied its fix yet.
    RestartInAlarm,
}

impl Moment {
    /// A run without random faults has a restart only if it names one.
    pub fn of_run() -> Moment {
        let all = [Moment::NoRestart, Moment::DownAtCause, Moment::RestartInAlarm];
        if let Some(named) = all.into_iter().find(seed::is_named) {
            return named;
        }
        if seed::is_named(&Fault::Nothing) || agenda::is_active() {
            return Moment::NoRestart;
        }
        all[(seed::SEED.unwrap() % 3) as usize]
    }
}

/// The time from the start of a service until it reports a cause that is already present.
fn detection_ms(kind: AlarmKind) -> u64 {
    match kind {
        AlarmKind::Starvation | AlarmKind::OpenTransaction => {
            alarm_watch::limit_ms() + alarm_watch::slack_ms()
        }
        AlarmKind::GroupStalled => STALL_MS + POLLED_MS,
        // An outage counts after six seconds, and a connection may take five more to fail.
        AlarmKind::ClusterUnreachable => 20_000,
        _ => POLLED_MS,
    }
}

/// Kills the active service, and starts it again once `cause` has ended. A standby takes over meanwhile.
pub async fn with_service_down(cause: impl Future<Output = ()>) {
    let host = active_host();
    note("the service is killed");
    faults::mark_struck();
    world::restart(host, NEVER);
    cause.await;
    let deadline = now() + TAKEOVER_MS;
    while ESTATE.services == Services::Standby && active_host() == host && now() < deadline {
        sleep(500).await;
    }
    world::restart(host, 1 + seed::noise(2_000));
    while alarms().await.is_none() {
        sleep(100).await;
    }
    faults::mark_struck();
}

/// Restarts the service, and waits for each of the alarms, whose causes must last.
pub async fn assert_return(active: &[Alarm]) {
    with_service_down(async {}).await;
    let started_at = now();
    for alarm in active {
        await_alarm(started_at + detection_ms(alarm.kind), alarm.kind, |it| it.key() == alarm.key()).await;
        cover(format_args!("{RETURN_OF}{:?}", alarm.kind));
    }
}

/// Restarts the service before the first fix of a run. The cause lasts, because only this fix removes it.
pub async fn before_fix(alarm: &Alarm) {
    let is_lasting = matches!(alarm.kind.spec().ending, Ending::Resolved | Ending::Acknowledged);
    if Moment::of_run() != Moment::RestartInAlarm || !is_lasting || !faults::have_struck() {
        return;
    }
    // A migration may apply the fix by itself.
    if !alarm.stops_migration() && is_migrating().await {
        return;
    }
    if !HAS_RESTARTED_BEFORE_FIX.swap(true, Relaxed) {
        faults::disarm();
        assert_return(std::slice::from_ref(alarm)).await;
    }
}

async fn is_migrating() -> bool {
    let status = daemons::call(|service| async move { service::status(&service) }.boxed()).await;
    status.is_none_or(|status| status.under_way.iter().any(|it| it.verb == OperationKind::Migrate))
}

/// Returns the first alarm of this kind that satisfies `is_expected`. Records keep arriving meanwhile.
pub async fn await_alarm(deadline: u64, kind: AlarmKind, is_expected: impl Fn(&Alarm) -> bool) -> Alarm {
    loop {
        let alarms = alarms().await.unwrap_or_default();
        if let Some(alarm) = alarms.iter().find(|alarm| alarm.kind == kind && is_expected(alarm)) {
            return alarm.clone();
        }
        assert!(now() < deadline, "{kind:?} is missing among {}; {:?}", describe_alarms(&alarms), *ESTATE);
        produce_for(1).await;
    }
}

/// All alarms of the status, including the outages that keep a family from starting. `None`: no service runs.
pub async fn alarms() -> Option<Vec<Alarm>> {
    let status = daemons::call(|service| async move { service::status(&service) }.boxed()).await?;
    let families = status.families.into_iter().chain(status.ended);
    let mut alarms = Vec::from_iter(families.flat_map(|family| family.alarm_details));
    alarms.extend(status.alarm_details);
    alarms.extend(status.outages.iter().map(outage::alarm));
    Some(alarms)
}
