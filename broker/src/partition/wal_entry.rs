//! What the broker writes into the WAL: one kind of record per change of a partition.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use crate::partition::ProducerEpoch;
use crate::partition::mirror::Halt;
use crate::partition::producers::Written;

const BATCH: u8 = 1;
const ADVANCE: u8 = 2;
const HALT: u8 = 3;
const HALT_LIFTED: u8 = 4;
const FORWARDED: u8 = 5;

/// One WAL record's meaning. The batch itself, and a halt's reason, are the record's body.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(strum::EnumDiscriminants))]
#[cfg_attr(test, strum_discriminants(name(WalEntryKind), derive(strum::VariantArray)))]
pub(crate) enum WalEntry {
    /// The body is a batch at its final offset.
    Batch,
    /// Log start and log end moved (mirror topics).
    Advance { log_start: i64, log_end: i64 },
    /// The partition accepts no more mirrored batches; the body is the reason.
    Halt { since_ms: i64, offset: i64 },
    /// An operator lifted the halt at this offset.
    HaltLifted { since_ms: i64, offset: i64 },
    /// The source has stored a transactional batch of this producer, under another producer ID.
    Forwarded { producer: ProducerEpoch, written: Written, at_ms: i64 },
}

impl WalEntry {
    /// The record's head.
    pub fn encode(&self, topic_id: Uuid, index: i32) -> Bytes {
        let mut out = BytesMut::with_capacity(40);
        let (kind, fields) = match self {
            WalEntry::Batch => (BATCH, None),
            WalEntry::Forwarded { .. } => (FORWARDED, None),
            WalEntry::Advance { log_start, log_end } => (ADVANCE, Some((*log_start, *log_end))),
            WalEntry::Halt { since_ms, offset } => (HALT, Some((*since_ms, *offset))),
            WalEntry::HaltLifted { since_ms, offset } => (HALT_LIFTED, Some((*since_ms, *offset))),
        };
        out.put_u8(kind);
        out.put_slice(topic_id.as_bytes());
        out.put_i32(index);
        if let Some((first, second)) = fields {
            out.put_i64(first);
            out.put_i64(second);
        }
        if let WalEntry::Forwarded { producer, written, at_ms } = self {
            out.put_i64(producer.id);
            out.put_i16(producer.epoch);
            out.put_i32(written.first_sequence);
            out.put_i32(written.last_sequence);
            out.put_i64(written.base_offset);
            out.put_i64(written.last_offset);
            out.put_i64(*at_ms);
        }
        out.freeze()
    }

    /// Partition and meaning of a record's head; `None` when a newer version wrote it.
    pub fn decode(mut head: &[u8]) -> Option<((Uuid, i32), WalEntry)> {
        let kind = head.try_get_u8().ok()?;
        let topic_id = Uuid::from_u128(head.try_get_u128().ok()?);
        let index = head.try_get_i32().ok()?;
        let mut field = || head.try_get_i64().ok();
        let entry = match kind {
            BATCH => WalEntry::Batch,
            ADVANCE => WalEntry::Advance { log_start: field()?, log_end: field()? },
            HALT => WalEntry::Halt { since_ms: field()?, offset: field()? },
            HALT_LIFTED => WalEntry::HaltLifted { since_ms: field()?, offset: field()? },
            FORWARDED => WalEntry::Forwarded {
                producer: ProducerEpoch { id: head.try_get_i64().ok()?, epoch: head.try_get_i16().ok()? },
                written: Written {
                    first_sequence: head.try_get_i32().ok()?,
                    last_sequence: head.try_get_i32().ok()?,
                    base_offset: head.try_get_i64().ok()?,
                    last_offset: head.try_get_i64().ok()?,
                },
                at_ms: head.try_get_i64().ok()?,
            },
            _ => return None,
        };
        Some(((topic_id, index), entry))
    }
}

impl Halt {
    /// The halt in a WAL record.
    pub(crate) fn of_wal(since_ms: i64, offset: i64, reason: &[u8]) -> Halt {
        Halt { since_ms, offset, reason: String::from_utf8_lossy(reason).into_owned() }
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantArray;

    use super::*;

    fn sample(kind: WalEntryKind) -> WalEntry {
        match kind {
            WalEntryKind::Batch => WalEntry::Batch,
            WalEntryKind::Advance => WalEntry::Advance { log_start: 3, log_end: i64::MAX },
            WalEntryKind::Halt => WalEntry::Halt { since_ms: 1, offset: 2 },
            WalEntryKind::HaltLifted => WalEntry::HaltLifted { since_ms: 3, offset: 4 },
            WalEntryKind::Forwarded => WalEntry::Forwarded {
                producer: ProducerEpoch { id: 5, epoch: 6 },
                written: Written { first_sequence: 7, last_sequence: 8, base_offset: 9, last_offset: 10 },
                at_ms: 11,
            },
        }
    }

    #[test]
    fn every_entry_reads_back_as_it_was_written() {
        let id = Uuid::from_u128(0x1234_5678_9abc_def0_1122_3344_5566_7788);
        for &kind in WalEntryKind::VARIANTS {
            let entry = sample(kind);
            assert_eq!(WalEntryKind::from(&entry), kind);
            let head = entry.encode(id, 7);
            assert_eq!(WalEntry::decode(&head), Some(((id, 7), entry)));
            assert_eq!(WalEntry::decode(&head[..head.len() - 1]), None);
        }
    }
}
