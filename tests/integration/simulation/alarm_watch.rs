//! Compares the alarms of the active service with the ledger, once a second. A starving group must be named in
//! time, and before the first fault, only the operator's own steps may raise an alarm.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use towpath_linker::service::{self, Service};
use towpath_plans::alarms::{Alarm, AlarmKey, AlarmKind};
use towpath_plans::model::GroupPlan;
use towpath_plans::{Side, starvation};

use crate::agenda::{AGENDA, Cleanup};
use crate::commands::describe_alarms;
use crate::estate::{ESTATE, Writes, cluster_name};
use crate::freshness::Situation;
use crate::history::{cover, note};
use crate::ledger::{LEDGER, RecordId};
use crate::runner::Runner;
use crate::world::{self, Host, now, sleep};
use crate::{daemons, faults, network};

/// The coverage of a starvation that has outlasted the limit. The kind of its alarm follows.
pub const REPORTED_AS: &str = "starvation reported as ";
pub const WITHOUT_FAULTS: &str = "a run without faults";

const TICK_MS: u64 = 1_000;
/// The service polls a group every five seconds. One poll may have just missed the beginning or the end of a
/// condition, and the next one confirms it.
const TWO_POLLS_MS: u64 = 10_000;
/// The time that a starvation check allows a cluster to respond.
const RESPONSE_MAX_MS: u64 = 5_000;

/// How many starvations have outlasted the limit while an alarm reported them.
static REPORTS: AtomicU64 = AtomicU64::new(0);
/// Until this time, the operator's pause of the mirror explains an alarm.
static PAUSE_EXPLAINS_UNTIL: AtomicU64 = AtomicU64::new(0);

pub fn reports() -> u64 {
    REPORTS.load(Relaxed)
}

pub fn begin_pause() {
    PAUSE_EXPLAINS_UNTIL.store(u64::MAX, Relaxed);
}

pub fn end_pause() {
    PAUSE_EXPLAINS_UNTIL.store(now() + TWO_POLLS_MS, Relaxed);
}

/// The plan leaves `freshness_max` at its default.
pub fn limit_ms() -> u64 {
    starvation::limit_ms(ESTATE.topic_check_ms(), GroupPlan::named("").freshness_max_ms)
}

/// One check must first see a record, and another one must find it overdue.
pub fn slack_ms() -> u64 {
    2 * ESTATE.topic_check_ms() + TWO_POLLS_MS + RESPONSE_MAX_MS
}

/// Runs in the process of a service, so that it reads the alarms and the ledger at the same instant.
pub async fn run(service: Weak<Service>) {
    let mut watches: Vec<AlarmWatch> = ESTATE.families().into_iter().map(AlarmWatch::new).collect();
    loop {
        sleep(TICK_MS).await;
        let Some(service) = service.upgrade() else { return };
        let host = world::current();
        if host != daemons::active_host() || !world::is_up(host) {
            continue;
        }
        for watch in &mut watches {
            let Ok(running) = service.family(watch.family) else { continue };
            let alarms = running.alarms();
            watch.note_changes(&alarms);
            watch.check_starvation(&alarms);
            if !faults::have_struck() {
                watch.check_explained(&alarms);
                watch.check_explained(&service::status(&service).alarm_details);
            }
        }
    }
}

struct AlarmWatch {
    family: &'static str,
    groups: Vec<GroupWatch>,
    active: BTreeSet<AlarmKey>,
    checked_at: u64,
}

struct GroupWatch {
    name: &'static str,
    /// Since this time, the family has run without interruption, and no alarm has reported the group.
    unreported_since: u64,
    /// Until this time, members that waited on one side explain an alarm.
    waiting_explains_until: u64,
    /// The oldest record of the last starvation that was counted in [`REPORTS`].
    counted: Option<RecordId>,
}

impl AlarmWatch {
    fn new(family: &'static str) -> AlarmWatch {
        let groups = ESTATE.groups_of(family).into_iter().map(|group| GroupWatch {
            name: group.name,
            unreported_since: now(),
            waiting_explains_until: 0,
            counted: None,
        });
        AlarmWatch { family, groups: groups.collect(), active: BTreeSet::new(), checked_at: now() }
    }

    fn note_changes(&mut self, alarms: &[Alarm]) {
        let active: BTreeSet<AlarmKey> = alarms.iter().map(Alarm::key).collect();
        for alarm in alarms.iter().filter(|alarm| !self.active.contains(&alarm.key())) {
            note(format_args!("raises {:?} in {}: {alarm}", alarm.kind, self.family));
        }
        for (kind, _) in self.active.difference(&active) {
            note(format_args!("ends {kind:?} in {}", self.family));
        }
        self.active = active;
    }

    fn check_starvation(&mut self, alarms: &[Alarm]) {
        let was_interrupted = now() > self.checked_at + 2 * TICK_MS;
        self.checked_at = now();
        for group in &mut self.groups {
            // On a lossy network, a member can wait for one response for longer than the limit, and the
            // service's checks neither all succeed nor all fail.
            if was_interrupted || network::is_lossy() {
                group.unreported_since = now();
            }
            group.check(alarms);
        }
    }

    /// Without a fault, two steps of the operator raise alarms: a pause of the mirror, and the reverted
    /// redeploy of a group's last member on its active side.
    fn check_explained(&self, alarms: &[Alarm]) {
        let was_paused = now() < PAUSE_EXPLAINS_UNTIL.load(Relaxed);
        let was_waiting = |name: &str| {
            self.groups.iter().any(|group| group.name == name && now() < group.waiting_explains_until)
        };
        for alarm in alarms {
            let is_explained = match alarm.kind {
                AlarmKind::MirrorBehind | AlarmKind::DirectWrites => was_paused,
                AlarmKind::Forwarding => {
                    was_paused && alarm.subject.name.as_deref() == Some("write_back_behind")
                }
                AlarmKind::GroupStopped | AlarmKind::GroupWithoutMembers | AlarmKind::Starvation => {
                    let groups = alarm.groups();
                    !groups.is_empty() && groups.into_iter().all(was_waiting)
                }
                // Padding has the time at which it was written.
                AlarmKind::OffsetsDiffer => {
                    let is_padded =
                        AGENDA.cleanup == Cleanup::Compacted || ESTATE.writes != Writes::Idempotent;
                    is_padded && alarm.subject.name.as_deref() == Some("searches")
                }
                _ => false,
            };
            assert!(
                is_explained,
                "an alarm without a fault: {:?} of {:?}: {alarm}; {:?}",
                alarm.kind, alarm.subject, *ESTATE
            );
        }
    }
}

impl GroupWatch {
    fn check(&mut self, alarms: &[Alarm]) {
        let ledger = LEDGER.lock();
        if ledger.waits_on_one_side(self.name) {
            self.waiting_explains_until = now() + TWO_POLLS_MS;
        }
        let naming = alarms.iter().find(|alarm| names_as_starving(alarm, self.name));
        let report = naming.or_else(|| alarms.iter().find(|alarm| is_rightly_unknown(alarm)));
        if report.is_some() || Situation::named() == Some(Situation::DrillHold) {
            self.unreported_since = now();
        }
        let Some(starving) = ledger.starving(self.name) else { return };
        let unreported_ms = now() - starving.since.max(self.unreported_since);
        assert!(
            unreported_ms <= limit_ms() + slack_ms(),
            "no alarm names the starving group {} for {unreported_ms} ms (limit: {} ms, slack: {} ms); it has \
             starved since {} ms; {}; alarms: {}; cut off: source {}, target {}; {:?}",
            self.name,
            limit_ms(),
            slack_ms(),
            starving.since,
            ledger.explain(self.name, starving.record),
            describe_alarms(alarms),
            is_cut_off(Side::Source),
            is_cut_off(Side::Target),
            *ESTATE
        );
        if let Some(alarm) = report
            && now() - starving.since >= limit_ms()
            && self.counted != Some(starving.record)
        {
            self.counted = Some(starving.record);
            REPORTS.fetch_add(1, Relaxed);
            cover(format_args!("{REPORTED_AS}{:?}", alarm.kind));
        }
    }
}

/// Another alarm of the group, such as an unacknowledged expiry, does not say that the group lacks records.
fn names_as_starving(alarm: &Alarm, group: &str) -> bool {
    let is_about_records = alarm.starvation.is_some()
        || alarm.kind.spec().starves_groups
        || alarm.kind == AlarmKind::GroupWithoutMembers;
    is_about_records && alarm.groups().contains(group)
}

/// Whether the alarm says that a cluster cannot be observed, and that is true.
fn is_rightly_unknown(alarm: &Alarm) -> bool {
    if !matches!(alarm.kind, AlarmKind::ClusterUnreachable | AlarmKind::StarvationUnknown) {
        return false;
    }
    let is_meant = |side| alarm.subject.cluster.as_deref().is_none_or(|name| name == cluster_name(side));
    [Side::Source, Side::Target].into_iter().any(|side| is_meant(side) && is_cut_off(side))
}

fn is_cut_off(side: Side) -> bool {
    let cluster = Host::of(side);
    !world::is_up(cluster) || network::is_disturbed(world::current(), cluster)
}

#[test]
fn a_run_without_faults_raises_no_alarm() {
    let runner =
        Runner::new("Fixes,Nothing,MoveGroup,MoveShare,MoveProducers,AbortMove,Redeploy,PauseLink", "");
    for seed in 0..3 {
        runner.assert_covers(seed, &[WITHOUT_FAULTS]);
    }
}
