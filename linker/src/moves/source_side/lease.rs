//! Reports to the mirrors of a moved group's topics until when its hold is certain to last. See
//! [`towpath_linker_mirror::limits::holds`].

use std::time::Duration;

use towpath_plans::transition::{FenceDuty, FenceHold, GroupMove, HoldKind};
use towpath_wire::client::TopicPartition;

use super::SourceSide;

/// Whether only a session of Towpath's keeps the group from consuming on both clusters.
pub(crate) fn relies_on_hold(record: &GroupMove) -> bool {
    record.may_read_at_target()
        && record.fence_duty() != FenceDuty::None
        && record.hold_kind().is_some_and(|kind| kind != HoldKind::Watch)
}

impl SourceSide {
    /// `confirmed_at` is on the monotonic clock, and precedes the request that has confirmed the hold.
    pub fn extend_lease(&self, hold: &FenceHold, confirmed_at: Duration) {
        let session_ms = self.at_source.session_timeout_ms().or(hold.session_timeout_ms);
        if let Some(session_ms) = session_ms
            && self.journal.with_record(relies_on_hold)
        {
            self.set_lease(Some(confirmed_at + Duration::from_millis(session_ms)));
        } else {
            self.end_lease();
        }
    }

    /// The mirrors no longer wait for this group.
    pub fn end_lease(&self) {
        self.set_lease(None);
    }

    fn set_lease(&self, end: Option<Duration>) {
        self.link.mirror.holds.set(&self.group.name, end);
        for topic in &self.link.plan.uses {
            if let Some((owner, _)) = self.topics.owning_link_of(&TopicPartition::new(topic.as_str(), 0)) {
                owner.link.mirror.holds.set(&self.group.name, end);
            }
        }
    }
}
