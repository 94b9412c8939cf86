//! Detects that the side that the link writes as a producer has lost acknowledged records: its log ends
//! before the offset map does.
//!
//! That side assigns the lost offsets to other records, so the map is wrong from there on, and a group that
//! moves by it skips records. The loss is saved with the map, because the log may have grown past the map's
//! end again when the service restarts.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offset};

use crate::Mirror;
use crate::maps::OffsetMapping;
use crate::partition::replicator::{HaltKind, Replicator};

impl Mirror {
    /// Halts each of these partitions whose copy lacks records that it had acknowledged.
    ///
    /// # Errors
    /// The end offset of one of the partitions cannot be listed.
    pub async fn check_for_loss(&self, ids: &[TopicPartition]) -> Result<(), LinkerError> {
        let side = self.origin().other();
        // The map's end is read before the request, because the map may grow while the request is in flight.
        let mapped_end = |id: &TopicPartition| {
            let end = self.partition(id)?.replicator.mapping()?.lock().end()[side];
            Some((id.clone(), end))
        };
        let mut suspects: BTreeMap<TopicPartition, i64> =
            ids.iter().filter(|_| self.produces()).filter_map(mapped_end).collect();
        let mut ends = BTreeMap::new();
        // Only the leader returns the high watermark. Its log end offset then distinguishes a loss from
        // replicas that are behind.
        for spec in [OffsetSpec::Latest, OffsetSpec::LogEnd] {
            if suspects.is_empty() {
                return Ok(());
            }
            ends = offsets(self.client(side), side, &Vec::from_iter(suspects.keys().cloned()), spec).await?;
            suspects.retain(|id, mapped| ends.get(id).is_some_and(|end| *end < *mapped));
        }
        for (id, end) in ends.into_iter().filter(|(id, _)| suspects.contains_key(id)) {
            if let Some(mirrored) = self.partition(&id)
                && let Some(mapping) = mirrored.replicator.mapping()
            {
                self.record_loss(&mirrored.replicator, &mut mapping.lock(), side, end);
            }
        }
        Ok(())
    }

    /// Records that the log of `side` ends at `end`, before its offset map does.
    pub(crate) fn record_loss(
        &self,
        replicator: &Replicator,
        mapping: &mut OffsetMapping,
        side: Side,
        end: i64,
    ) {
        // New records may have extended the log since an earlier check found the loss.
        let start = mapping.lost(side).map_or(end, |known| known.start.min(end));
        mapping.set_lost(side, Some(start..mapping.end()[side]));
        self.maps.request_save();
        self.mark_outcome_unknown(replicator, mapping);
        self.halt_if_lost(replicator, mapping, side);
    }

    /// Halts the partition if its map records a loss on `side`, and returns whether it does.
    pub(crate) fn halt_if_lost(&self, replicator: &Replicator, mapping: &OffsetMapping, side: Side) -> bool {
        let Some(lost) = mapping.lost(side) else { return false };
        let what = format!(
            "offsets {} to {} are lost (crash of the only replica, unclean leader election, restore, or re-created \
             topic)",
            lost.start,
            lost.end - 1
        );
        self.halt_damaged(replicator, side, &what);
        true
    }

    /// The log of `side` contradicts the map.
    pub(crate) fn halt_damaged(&self, replicator: &Replicator, side: Side, what: &str) {
        let reason =
            format!("{}: the {side} no longer has records that it acknowledged: {what}", replicator.id);
        self.halt_permanently(replicator, HaltKind::CopyDamaged, reason);
    }

    /// Removes a recorded loss from the map, for `towpath resume --accept loss`.
    ///
    /// # Errors
    /// The log still ends before the map, which therefore cannot be continued; or its end offset cannot be
    /// listed.
    pub(crate) async fn forget_loss(&self, replicator: &Replicator) -> Result<(), LinkerError> {
        let (id, side) = (&replicator.id, self.origin().other());
        let Some(mapping) = replicator.mapping() else { return Ok(()) };
        let Some(lost) = mapping.lock().lost(side) else { return Ok(()) };
        let listed = list_offset(self.client(side), id, OffsetSpec::Latest).await;
        let end = listed.map_err(LinkerError::cluster(side, format!("list offsets of {id}")))?.offset;
        if end < lost.end {
            return Err(LinkerError::refused(
                format!("{id}: the {side} ends at offset {end}, but the offset map ends at {}", lost.end),
                self.fix_in_status().text,
            ));
        }
        mapping.lock().set_lost(side, None);
        Ok(())
    }
}
