//! Notices that another tool, such as Strimzi's User Operator, removes the ACLs and passwords that the link
//! has copied. The link copies them again, but the applications on the target fail in between.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::discovery::printable;

const ALARM_MS: u64 = AlarmKind::AccessRemoved.lasts_ms();

#[derive(Default)]
pub(super) struct RemovalWatch {
    /// What the target lacked at the latest comparison. A broker may list a new ACL late, so that alone shows
    /// no removal.
    missing: BTreeSet<String>,
    /// What the target lacked once, and had at a later comparison.
    copied: BTreeSet<String>,
    /// One item of the latest removal, and its time on the monotonic clock.
    removed: Option<(String, Duration)>,
}

impl RemovalWatch {
    /// `missing` describes the ACLs and passwords that the target lacks now.
    pub fn observe(&mut self, missing: BTreeSet<String>, now: Duration) {
        if let Some(item) = missing.intersection(&self.copied).next() {
            self.removed = Some((item.clone(), now));
        }
        self.copied.extend(self.missing.difference(&missing).cloned());
        self.missing = missing;
    }

    pub fn alarm(&self, now: Duration) -> Option<Alarm> {
        let (item, at) = self.removed.as_ref()?;
        if now >= *at + Duration::from_millis(ALARM_MS) {
            return None;
        }
        let cause = format!(
            "copied ACLs or passwords were removed from the target in the last {} minutes ({}), and applications fail there \
             until the link has restored them",
            ALARM_MS / 60_000,
            printable(item)
        );
        let fix = "add them to the tool that manages the target's users \
                   (docs/guides/kafka-target.md#topics-and-users-that-an-operator-manages); if the removal is intended, make it \
                   on the source too";
        Some(Alarm::new(AlarmKind::AccessRemoved, cause, fix))
    }
}
