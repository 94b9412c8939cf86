//! Fetch offsets beyond the end of a mirror. The source may have them, so the fetch waits instead of being
//! rejected: OFFSET_OUT_OF_RANGE would make the consumer reset its offset.
//!
//! Only the link can tell that the source lacks an offset. It collects the awaited offsets, lists the
//! source's end offsets after that, and reports the offsets that are beyond them. While the link or the
//! source is down, fetches keep waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::partition::Partition;

/// Offsets of one partition that the link checks at a time. Consumers repeat their fetches, so the others are
/// checked later.
const AWAITED_MAX: usize = 64;
/// How long a report waits for the consumer's next fetch. The source's log grows, so an older report proves
/// nothing.
const REPORT_VALID_FOR: Duration = Duration::from_secs(30);

/// The offsets beyond the end of one partition that consumers have fetched.
#[derive(Debug, Default)]
pub(crate) struct Awaited {
    unchecked: BTreeSet<i64>,
    /// Offsets that the source lacks, with the time at which each report expires.
    out_of_range: BTreeMap<i64, Duration>,
}

impl Awaited {
    /// Whether a fetch at `offset` waits. A report rejects one fetch only: the source may have the offset by
    /// the next one.
    fn admit(&mut self, offset: i64, now: Duration) -> bool {
        if self.out_of_range.remove(&offset).is_some_and(|expires| now < expires) {
            self.unchecked.remove(&offset);
            return false;
        }
        if self.unchecked.len() < AWAITED_MAX {
            self.unchecked.insert(offset);
        }
        true
    }

    fn reject(&mut self, offset: i64, now: Duration) {
        self.out_of_range.retain(|_, expires| now < *expires);
        self.out_of_range.insert(offset, now + REPORT_VALID_FOR);
    }
}

impl Partition {
    /// Whether a fetch at `offset` waits for the mirror, because the offset is beyond the log and the source
    /// may have it.
    pub fn awaits_mirror(&self, offset: i64) -> bool {
        if offset <= self.offsets().log_end || !self.is_mirror() {
            return false;
        }
        self.forwarded_end().is_some_and(|end| offset <= end)
            || self.awaited.lock().admit(offset, self.shared.env.elapsed())
    }

    /// Removes and returns the offsets that fetches have waited for since the last call, and that are still
    /// beyond the log.
    pub fn take_awaited(&self) -> Vec<i64> {
        let log_end = self.offsets().log_end;
        let unchecked = std::mem::take(&mut self.awaited.lock().unchecked);
        unchecked.into_iter().filter(|offset| *offset > log_end).collect()
    }

    /// The source ends before `offset`: the fetch that waits there gets OFFSET_OUT_OF_RANGE.
    pub fn reject_awaited(&self, offset: i64) {
        self.awaited.lock().reject(offset, self.shared.env.elapsed());
        let readers = self.state.lock().waiters.readers(|awaited, _| awaited == offset);
        readers.iter().for_each(|reader| reader.notify_one());
    }

    /// Whether this is a mirror that has not seen the end of leader epoch `epoch`: the source may have more
    /// records of that epoch.
    pub fn is_epoch_open_at_source(&self, epoch: i32) -> bool {
        epoch >= 0 && self.is_mirror() && epoch >= self.state.lock().log.epochs.latest()
    }

    fn is_mirror(&self) -> bool {
        self.view().is_some_and(|view| view.mirror().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_rejects_one_fetch_at_its_offset_until_it_expires() {
        let (mut awaited, now) = (Awaited::default(), Duration::from_secs(100));
        awaited.reject(50, now);
        assert!(awaited.admit(51, now) && !awaited.admit(50, now) && awaited.admit(50, now));
        awaited.reject(50, now);
        assert!(awaited.admit(50, now + REPORT_VALID_FOR));
        assert!((0..1_000).all(|offset| awaited.admit(offset, now)));
        assert_eq!(awaited.unchecked.len(), AWAITED_MAX);
    }
}
