//! Remembers the reads that have met a missing or corrupt object. A read also fails if a merge has just
//! replaced its object, so `maintenance/damage` confirms each gap before it raises the alert.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::SegmentError;
use crate::metadata::entry::Gap;

#[derive(Default)]
pub(crate) struct KnownDamage {
    state: Mutex<State>,
    pub suspected: Notify,
}

#[derive(Default)]
struct State {
    suspects: BTreeSet<Gap>,
    confirmed: BTreeSet<Gap>,
    repairs: u64,
}

impl KnownDamage {
    pub fn suspect(&self, gap: Gap, error: &SegmentError) {
        let mut state = self.state.lock();
        if error.is_damage()
            && state.suspects.len() + state.confirmed.len() < Gap::FOUND_MAX
            && !state.confirmed.contains(&gap)
            && state.suspects.insert(gap)
        {
            self.suspected.notify_one();
        }
    }

    /// The suspected and the confirmed gaps.
    pub fn all(&self) -> BTreeSet<Gap> {
        let state = self.state.lock();
        &state.suspects | &state.confirmed
    }

    pub fn confirmed(&self) -> BTreeSet<Gap> {
        self.state.lock().confirmed.clone()
    }

    /// Returns whether the gap is new.
    pub fn confirm(&self, gap: Gap) -> bool {
        let mut state = self.state.lock();
        state.suspects.remove(&gap);
        state.confirmed.insert(gap)
    }

    pub fn end(&self, gap: Gap) {
        let mut state = self.state.lock();
        state.suspects.remove(&gap);
        state.confirmed.remove(&gap);
        state.repairs += 1;
    }

    /// Changes whenever a gap ends. A job then tries the objects again that it has been skipping.
    pub fn repairs(&self) -> u64 {
        self.state.lock().repairs
    }
}
