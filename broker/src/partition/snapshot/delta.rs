//! The difference between two encoded snapshots.
//!
//! ```text
//! delta  steps, each of which appends a range of the base and then new bytes
//! step   start in the base 8 | end in the base 8 | length of the new bytes 8 | new bytes
//! ```
//! A delta reproduces the exact bytes of a snapshot, so the snapshot's own CRC verifies the result, and no
//! code that changes a partition has to track its changes.

use std::collections::HashMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::Encoded;

const STEP_BYTES: usize = 24;

/// A snapshot against which deltas are computed.
pub(super) struct Indexed {
    bytes: Bytes,
    /// The position of each item, by its CRC. A collision only makes a delta longer.
    positions: HashMap<u32, usize>,
}

impl Encoded {
    fn items(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.bounds.windows(2).map(|bounds| (bounds[0], &self.bytes[bounds[0]..bounds[1]]))
    }
}

impl Indexed {
    pub fn new(snapshot: Encoded) -> Indexed {
        let worth_a_step = snapshot.items().filter(|(_, item)| item.len() > STEP_BYTES);
        let positions = worth_a_step.map(|(position, item)| (crc32c::crc32c(item), position)).collect();
        Indexed { bytes: snapshot.bytes, positions }
    }

    pub fn delta_to(&self, snapshot: &Encoded) -> Bytes {
        let mut delta = BytesMut::new();
        let mut copied = 0..0;
        let mut added = Vec::new();
        for (_, item) in snapshot.items() {
            if added.is_empty() && self.bytes[copied.end..].starts_with(item) {
                copied.end += item.len();
            } else if let Some(&position) = self.positions.get(&crc32c::crc32c(item))
                && self.bytes[position..].starts_with(item)
            {
                put_step(&mut delta, copied, &added);
                copied = position..position + item.len();
                added.clear();
            } else {
                added.extend_from_slice(item);
            }
        }
        put_step(&mut delta, copied, &added);
        delta.freeze()
    }
}

fn put_step(delta: &mut BytesMut, copied: Range<usize>, added: &[u8]) {
    for field in [copied.start, copied.end, added.len()] {
        delta.put_u64(field as u64);
    }
    delta.put_slice(added);
}

/// `None` if the delta is malformed, or exceeds the base.
pub(super) fn apply(base: &[u8], mut delta: &[u8]) -> Option<Vec<u8>> {
    let mut snapshot = Vec::with_capacity(base.len());
    while !delta.is_empty() {
        let mut field = || usize::try_from(delta.try_get_u64().ok()?).ok();
        let copied = field()?..field()?;
        let added_bytes = field()?;
        snapshot.extend_from_slice(base.get(copied)?);
        snapshot.extend_from_slice(delta.get(..added_bytes)?);
        delta.advance(added_bytes);
    }
    Some(snapshot)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::partition::log_state::LogState;
    use crate::partition::snapshot::SnapshotBuilder;

    /// One partition with these aborted transactions, and idle ones.
    fn snapshot(aborted: Range<i64>, idle: Range<i64>) -> Encoded {
        let mut log = LogState::default();
        for number in aborted {
            log.transactions.written(7, 2 * number);
            log.transactions.ended(7, 2 * number + 1, true);
        }
        let mut builder = SnapshotBuilder::new(Uuid::nil());
        builder.add(Uuid::nil(), 0, &log);
        for index in idle {
            builder.add(Uuid::max(), index as i32, &LogState { log_end: 1, ..LogState::default() });
        }
        builder.finish()
    }

    #[test]
    fn a_delta_does_not_grow_with_old_aborted_transactions_or_idle_partitions() {
        for count in [100, 10_000] {
            let base = Indexed::new(snapshot(0..count, 0..count));
            let next = snapshot(10..count + 2, 5..count + 1);
            let delta = base.delta_to(&next);
            assert!(delta.len() < 400, "{} bytes", delta.len());
            assert_eq!(apply(&base.bytes, &delta).unwrap(), next.bytes);
            assert_eq!(apply(&base.bytes, &delta[..delta.len() - 1]), None);
        }
    }
}
