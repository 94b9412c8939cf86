//! Measures for how long each application has stopped. A consumer has stopped while it runs and a record waits for
//! it, and a producer while its write has no response.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::applications::oldest_awaited_at;
use super::layout::LAYOUT;
use super::{Manner, explain, owners, pause_max_ms};
use crate::estate::Group;
use crate::history::cover;
use crate::ledger::{Fate, LEDGER};
use crate::world::{now, sleep};

const TICK_MS: u64 = 1_000;
/// A shorter wait is an ordinary rebalance.
const NOTICED_MS: u64 = 8_000;
const WRITE_MAX_MS: u64 = 30_000;
/// Within this time, a stop that a hasty owner has caused must end, or have an alarm. It exceeds the starvation
/// limit.
const UNREPORTED_MAX_MS: u64 = 120_000;
/// The time for the fix to take effect, which includes a redeploy and a move.
const FIX_MAX_MS: u64 = 45_000;

/// For each group that has stopped, when the lead applied the first fix.
static FIRST_FIXES: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

pub fn note_fix(group: &str) {
    FIRST_FIXES.lock().entry(group.to_owned()).or_insert(now());
}

pub async fn watch() {
    let mut running_since: BTreeMap<&str, u64> = BTreeMap::new();
    loop {
        sleep(TICK_MS).await;
        for group in LAYOUT.groups() {
            if LEDGER.lock().sides_with_members(group.name) == 0 {
                running_since.remove(group.name);
                continue;
            }
            let started_at = *running_since.entry(group.name).or_insert(now());
            let stopped_ms = oldest_awaited_at(group).map_or(0, |at| now() - at.max(started_at));
            if let Some(problem) = check(group, stopped_ms) {
                panic!("{} has stopped for {stopped_ms} ms, {problem}; {}", group.name, explain().await);
            }
        }
        if let Some(topic) = blocked_topic() {
            panic!("a write to {topic} has stopped for {WRITE_MAX_MS} ms; {}", explain().await);
        }
    }
}

fn check(group: &Group, stopped_ms: u64) -> Option<&'static str> {
    if stopped_ms < NOTICED_MS {
        if FIRST_FIXES.lock().remove(group.name).is_some() {
            cover("a fix for a group that runs afterwards");
        }
        return None;
    }
    if Manner::of_run() == Manner::Obedient {
        return (stopped_ms > pause_max_ms(group.name)).then_some("which exceeds pause_max");
    }
    owners::calm_for(2 * TICK_MS);
    match FIRST_FIXES.lock().get(group.name) {
        Some(at) => (now() > at + FIX_MAX_MS).then_some("and the first fix has not ended that"),
        None => (stopped_ms > UNREPORTED_MAX_MS).then_some("and no fix is printed"),
    }
}

fn blocked_topic() -> Option<&'static str> {
    let ledger = LEDGER.lock();
    let mut unanswered = ledger.records.iter().filter(|record| record.fate == Fate::Unknown);
    unanswered.find(|record| now() > record.settled_at + WRITE_MAX_MS).map(|record| record.topic)
}
