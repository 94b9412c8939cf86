//! Slots that hold records not yet in segments.

use std::collections::VecDeque;

use crate::metadata::WalPosition;

/// A slot with records not yet in segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::storage::wal) struct UnuploadedSlot {
    pub at: WalPosition,
    /// One past its last record.
    pub end_sequence: u64,
}

/// The slots that a successor would have to read, oldest first.
pub(in crate::storage::wal) struct UnuploadedSlots {
    slots: VecDeque<UnuploadedSlot>,
    /// The first slot not known to be ours yet.
    next: WalPosition,
}

impl UnuploadedSlots {
    pub fn new(slots: VecDeque<UnuploadedSlot>, next: WalPosition) -> UnuploadedSlots {
        UnuploadedSlots { slots, next }
    }

    /// Adds the next slot, now durable, with records up to `end_sequence` (exclusive).
    pub fn landed(&mut self, end_sequence: u64) {
        self.slots.push_back(UnuploadedSlot { at: self.next, end_sequence });
        self.next.slot += 1;
    }

    /// The first slot that a reader of records from this sequence number on needs.
    pub fn position(&self, below: u64) -> WalPosition {
        let first = self.slots.get(self.slots.partition_point(|slot| slot.end_sequence <= below));
        first.map_or(self.next, |slot| slot.at)
    }

    /// Removes slots with records only below this sequence number.
    pub fn trim(&mut self, below: u64) {
        while self.slots.front().is_some_and(|oldest| oldest.end_sequence <= below) {
            self.slots.pop_front();
        }
    }

    /// Number of slots.
    pub fn len(&self) -> usize {
        self.slots.len()
    }
}
