//! The alarm about another tool, such as Strimzi's User Operator, that removes the ACLs, quotas and passwords
//! that the link has copied. The link copies them again, but the applications on the target fail in between.

use std::time::Duration;

use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::discovery::printable;

const ALARM_MS: u64 = AlarmKind::AccessRemoved.lasts_ms();

/// The latest removal.
pub(crate) struct Removal {
    /// One of the items that were removed.
    pub item: String,
    /// On the monotonic clock.
    pub at: Duration,
}

impl Removal {
    pub fn alarm(&self, now: Duration) -> Option<Alarm> {
        if now >= self.at + Duration::from_millis(ALARM_MS) {
            return None;
        }
        let cause = format!(
            "copied ACLs, quotas or passwords were removed from the target in the last {} minutes ({}), and applications can \
             fail there until the link has restored them",
            ALARM_MS / 60_000,
            printable(&self.item)
        );
        let fix = "add them to the tool that manages the target's users \
                   (docs/guides/kafka-target.md#topics-and-users-that-an-operator-manages); if the removal is intended, make it \
                   on the source too";
        Some(Alarm::new(AlarmKind::AccessRemoved, cause, fix))
    }
}
