//! Remembers when each alarm began, because the checks raise an alarm again at every poll.

use std::collections::BTreeMap;

use super::{Alarm, AlarmKey};

/// An alarm that returns within this time has not ended. A flapping alarm therefore keeps its start, and has
/// one entry in the evidence.
pub const ENDED_AFTER_MS: i64 = 60_000;

/// The starts of the alarms that were raised within [`ENDED_AFTER_MS`].
#[derive(Debug, Default)]
pub struct StartTimes(BTreeMap<AlarmKey, Raised>);

#[derive(Debug)]
struct Raised {
    first_ms: i64,
    last_ms: i64,
}

impl StartTimes {
    /// Sets the start of each alarm that does not know its own.
    pub fn stamp(&mut self, alarms: &mut [Alarm], now_ms: i64) {
        self.0.retain(|_, raised| now_ms - raised.last_ms <= ENDED_AFTER_MS);
        for alarm in alarms.iter_mut().filter(|alarm| alarm.since_ms == 0) {
            let raised = self.0.entry(alarm.key()).or_insert(Raised { first_ms: now_ms, last_ms: now_ms });
            raised.last_ms = now_ms;
            alarm.since_ms = raised.first_ms;
        }
    }
}
