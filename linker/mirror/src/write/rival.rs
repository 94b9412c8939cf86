//! Detects another linking service that mirrors the same family. A service without a standby keeps mirroring
//! during a store outage, and only the clusters can then show that it has been replaced. After its
//! successor's producer move, both services would copy each record.
//!
//! A successor continues under the producer IDs in the offset maps. During an outage, each batch is delayed,
//! so that a successor writes first, and [`super::tail`] finds a batch that this service has not sent.

use std::time::Duration;

use towpath_linker_base::error::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_wire::client::TopicPartition;

use crate::Mirror;

/// One second for a successor to write the record, and one for the next check of the tails.
pub(crate) const OUTAGE_DELAY: Duration = Duration::from_secs(2);
/// How long the alarm lasts after the last opposite write. The evidence keeps the alarm.
const ALARM_FOR: Duration = Duration::from_millis(AlarmKind::OppositeMirrors.lasts_ms());

/// A batch that another service has mirrored to this service's origin.
pub(crate) struct OppositeWrite {
    id: TopicPartition,
    side: Side,
    offset: i64,
    seen_at: Duration,
}

impl Mirror {
    pub(crate) fn note_opposite_write(&self, id: &TopicPartition, side: Side, offset: i64) {
        self.maps.note_rival();
        let seen_at = self.env.elapsed();
        *self.opposite_write.lock() = Some(OppositeWrite { id: id.clone(), side, offset, seen_at });
    }

    /// The alarms about batches with the link's producer IDs that this service cannot account for.
    pub fn rival_alarms(&self) -> Vec<Alarm> {
        let mut alarms = self.abandoned_copy_alarms();
        if self.maps.has_seen_rival() {
            alarms.push(Alarm::new(
                AlarmKind::RivalService,
                "mirroring is paused, because another linking service writes this family's topics",
                "stop this service if it was replaced, and otherwise restore the object store",
            ));
        }
        let last = self.opposite_write.lock();
        if let Some(OppositeWrite { id, side, offset, seen_at }) = &*last
            && self.env.elapsed() < *seen_at + ALARM_FOR
        {
            let cause = format!(
                "two linking services have mirrored in opposite directions, so the {side} may have duplicates \
                 (last seen at offset {offset} of {id})"
            );
            alarms.push(Alarm::new(AlarmKind::OppositeMirrors, cause, "stop the service that was replaced"));
        }
        alarms
    }
}
