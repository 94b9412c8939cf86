//! Puts the source's acknowledgements of one partition into offset order.
//!
//! Clients are forwarded on different connections, so a response can overtake the response for earlier
//! offsets. The offsets between two acknowledgements are direct writes or markers only if no batch that was
//! in flight at the time claims them.

use std::collections::{BTreeMap, BTreeSet};

use towpath_wire::private::Forwarded;

use crate::metadata::LinkProgress;

/// Beyond this number of waiting acknowledgements, the first gap counts as direct writes.
const WAITING_MAX: usize = 10_000;

/// The offsets that the source has given to one batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub from: i64,
    pub to: i64,
    pub at_ms: i64,
    /// It is the first batch of a transaction, whose marker will take another offset.
    pub opens_transaction: bool,
}

impl Stored {
    fn count(self, forwarded: &mut Forwarded, markers_due: &mut i64) {
        let markers = (self.from - forwarded.to).clamp(0, *markers_due);
        *markers_due += i64::from(self.opens_transaction) - markers;
        forwarded.to += markers;
        forwarded.acknowledged(self.from, self.to, self.at_ms);
    }
}

struct Waiting {
    stored: Stored,
    /// The batches with lower numbers began before this acknowledgement, and may have earlier offsets.
    awaits_below: u64,
}

#[derive(Default)]
pub(super) struct Acknowledgements {
    next_number: u64,
    in_flight: BTreeSet<u64>,
    /// By first offset.
    waiting: BTreeMap<i64, Waiting>,
}

impl Acknowledgements {
    /// Returns the number of a batch that is about to be forwarded.
    pub(super) fn begin(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.in_flight.insert(number);
        number
    }

    /// Ends a batch, which the source may have stored, and counts every acknowledgement that no longer waits.
    pub(super) fn end(&mut self, number: u64, stored: Option<Stored>, progress: &mut LinkProgress) {
        self.in_flight.remove(&number);
        if let Some(stored) = stored {
            // A retry has the offsets of its original.
            self.waiting.entry(stored.from).or_insert(Waiting { stored, awaits_below: self.next_number });
        }
        while let Some((&from, &Waiting { stored, awaits_below })) = self.waiting.first_key_value() {
            let may_be_filled = from > progress.forwarded.to
                && self.in_flight.first().is_some_and(|oldest| *oldest < awaits_below);
            if may_be_filled && self.waiting.len() <= WAITING_MAX {
                break;
            }
            self.waiting.remove(&from);
            stored.count(&mut progress.forwarded, &mut progress.markers_due);
        }
    }

    /// The forwarded offsets with the markers that are due. A throttled batch can be in flight for long, so
    /// this includes the waiting acknowledgements whose gaps the markers explain.
    pub(super) fn range(&self, progress: &LinkProgress) -> Forwarded {
        let mut forwarded = progress.forwarded;
        let mut markers_due = progress.markers_due;
        for Waiting { stored, .. } in self.waiting.values() {
            if stored.from > forwarded.to + markers_due {
                break;
            }
            stored.count(&mut forwarded, &mut markers_due);
        }
        Forwarded { to: forwarded.to + markers_due, ..forwarded }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Counter {
        acknowledgements: Acknowledgements,
        progress: LinkProgress,
    }

    impl Counter {
        fn store(&mut self, number: u64, offset: i64, opens_transaction: bool) {
            let stored = Stored { from: offset, to: offset + 1, at_ms: 7, opens_transaction };
            self.acknowledgements.end(number, Some(stored), &mut self.progress);
        }

        fn forward(&mut self, offset: i64, opens_transaction: bool) {
            let number = self.acknowledgements.begin();
            self.store(number, offset, opens_transaction);
        }

        fn range(&self) -> (i64, i64, i64) {
            let Forwarded { from, to, passed_over_ms } = self.acknowledgements.range(&self.progress);
            (from, to, passed_over_ms)
        }
    }

    #[test]
    fn an_overtaken_response_is_neither_a_direct_write_nor_a_marker() {
        let mut counter = Counter::default();
        let first = counter.acknowledgements.begin();
        counter.forward(11, true);
        counter.store(first, 10, false);
        let overtaken = counter.acknowledgements.begin();
        counter.forward(13, false);
        counter.store(overtaken, 12, false);
        // The marker has offset 14.
        counter.forward(15, false);
        assert_eq!(counter.range(), (10, 16, 0));
    }

    #[test]
    fn a_throttled_batch_hides_neither_later_batches_nor_a_direct_write() {
        let mut counter = Counter::default();
        counter.forward(10, true);
        let throttled = counter.acknowledgements.begin();
        counter.forward(12, false);
        assert_eq!(counter.range(), (10, 13, 0), "the marker explains offset 11");
        counter.forward(14, false);
        assert_eq!(counter.range(), (10, 13, 0), "nothing explains offset 13");
        counter.acknowledgements.end(throttled, None, &mut counter.progress);
        assert_eq!(counter.range(), (14, 15, 7));
    }
}
