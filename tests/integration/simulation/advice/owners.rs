//! The teams that own the applications. A team knows nothing but its entry in `owners` of the status JSON.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use serde::Deserialize;
use towpath_plans::Side;

use super::Manner;
use super::applications::{Instance, Placement, all_on, is_on, place, placement, redeployed_at};
use super::layout::{Application, LAYOUT, Pace, Role};
use crate::commands::service_status;
use crate::history::note;
use crate::network;
use crate::seed::{below, choose};
use crate::world::{now, sleep};

const POLL_MS: u64 = 3_000;
/// Within this time, Towpath must have seen a running instance.
const OBSERVED_MS: u64 = 15_000;
/// The estate is mirrored and compared long before this time, and a group waits for nothing else.
const INVITED_MS: u64 = 45_000;
const RESTART_MS: u64 = 3_000;

static HASTY_UNTIL: AtomicU64 = AtomicU64::new(0);
/// Until this time, hasty owners change nothing, so that no stop ends by chance.
static CALM_UNTIL: AtomicU64 = AtomicU64::new(0);
/// The applications whose owners a fix has asked to act.
static ASKED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());

#[derive(Clone, Debug, Deserialize)]
struct Entry {
    client: String,
    name: String,
    answer: Answer,
    side: Side,
    bootstrap: String,
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Redeploy,
    Wait,
    Done,
}

#[derive(Clone, Copy, Debug)]
enum Rollout {
    /// All old instances stop before the new ones start.
    Recreate,
    /// Each old instance stops before its replacement starts.
    Rolling,
    /// Each old instance stops after its replacement has started.
    Surge,
}

#[derive(Clone, Copy, Debug)]
enum Whim {
    AllToTarget,
    AllToSource,
    OnBothSides,
    OneInstanceChanges,
}

pub fn be_hasty_for(ms: u64) {
    HASTY_UNTIL.store(now() + ms, Relaxed);
}

pub fn are_hasty() -> bool {
    now() < HASTY_UNTIL.load(Relaxed)
}

pub fn calm_for(ms: u64) {
    CALM_UNTIL.fetch_max(now() + ms, Relaxed);
}

/// Asks the owners of a group, or of a topic's writers, to put their instances where their entry says.
pub fn ask(group_or_topic: &str) {
    for application in &LAYOUT.applications {
        if application.name == group_or_topic || application.output() == Some(group_or_topic) {
            ASKED.lock().insert(application.name);
        }
    }
}

pub async fn run(application: &'static Application) {
    let mut next_whim_at = now() + below(20_000);
    let mut last_answer = None;
    let began_at = now();
    let mut was_invited = false;
    loop {
        sleep(POLL_MS).await;
        let entry = entry_of(application).await;
        // Towpath cannot see where a job will run next.
        if entry.answer == Answer::Done && !application.is_job {
            let is_elsewhere = placement(application).iter().any(|it| it.side != entry.side);
            let unchanged_ms = now() - redeployed_at(application);
            assert!(
                !is_elsewhere || unchanged_ms < OBSERVED_MS,
                "{} is not done: {entry:?}",
                application.name
            );
        }
        if last_answer.replace((entry.answer, entry.side)) != Some((entry.answer, entry.side)) {
            note(format_args!(
                "{} reads {:?} ({}): {}",
                application.name, entry.answer, entry.side, entry.reason
            ));
        }
        was_invited |= entry.answer != Answer::Wait;
        if application.group().is_some() && Manner::of_run() == Manner::Obedient {
            assert!(
                was_invited || now() < began_at + INVITED_MS,
                "{} cannot move alone: {entry:?}",
                application.name
            );
        }
        let is_asked = ASKED.lock().remove(application.name);
        if is_asked {
            place(application, all_on(application, entry.side));
        } else if are_hasty() {
            if now() >= next_whim_at.max(CALM_UNTIL.load(Relaxed)) {
                follow_whim(application);
                next_whim_at = now() + 3_000 + below(40_000);
            }
        } else if entry.answer != Answer::Wait && !is_on(application, entry.side) {
            sleep(delay_ms(application)).await;
            redeploy(application, entry.side).await;
        }
    }
}

async fn entry_of(application: &Application) -> Entry {
    let (client, name) = match &application.role {
        Role::Consumer(group) => ("group", group.name),
        Role::Producer { topic } => ("producers", *topic),
    };
    // A family is in neither list while it starts or ends.
    for _ in 0..20 {
        let status = service_status().await;
        for family in status.families.iter().chain(&status.ended) {
            let owners = serde_json::to_value(family).unwrap()["owners"].take();
            let entries: Option<Vec<Entry>> = serde_json::from_value(owners).unwrap();
            if let Some(entry) =
                entries.into_iter().flatten().find(|it| it.client == client && it.name == name)
            {
                assert_eq!(
                    entry.bootstrap,
                    network::address(entry.side),
                    "the address of {entry:?} is wrong"
                );
                return entry;
            }
        }
        sleep(500).await;
    }
    panic!("the status has no answer for the {client} {name}")
}

fn delay_ms(application: &Application) -> u64 {
    let only_reads = application.output().is_none();
    match LAYOUT.pace {
        Pace::SlowReaders if only_reads => 50_000,
        Pace::QuickTeams | Pace::SlowReaders => below(5_000),
        Pace::UnevenTeams => below(choose(&[5_000, 30_000, 100_000])),
    }
}

async fn redeploy(application: &Application, side: Side) {
    let rollout = choose(&[Rollout::Recreate, Rollout::Rolling, Rollout::Surge]);
    let mut placed = placement(application);
    if let Rollout::Recreate = rollout {
        place(application, Placement::new());
        sleep(RESTART_MS).await;
        return place(application, all_on(application, side));
    }
    for new in all_on(application, side) {
        placed.insert(new);
        if let Rollout::Surge = rollout {
            place(application, placed.clone());
            sleep(below(15_000)).await;
        }
        placed.remove(&Instance { side: side.other(), ..new });
        place(application, placed.clone());
        sleep(below(10_000)).await;
    }
}

fn follow_whim(application: &Application) {
    use Whim::*;
    let placed = match choose(&[
        AllToTarget,
        AllToTarget,
        AllToTarget,
        AllToSource,
        OnBothSides,
        OneInstanceChanges,
    ]) {
        AllToTarget => all_on(application, Side::Target),
        AllToSource => all_on(application, Side::Source),
        OnBothSides => &all_on(application, Side::Source) | &all_on(application, Side::Target),
        OneInstanceChanges => {
            let mut placed = placement(application);
            let changed = placed.pop_first().unwrap();
            placed.insert(Instance { side: changed.side.other(), ..changed });
            placed
        }
    };
    place(application, placed);
}
