//! No bytes make the batch views, the record iterator, compaction or the conversion of old formats panic or
//! exceed their budget, with right checksums too.

use bytes::{Bytes, BytesMut};
use towpath_wire::batch::{
    Batch, BatchBuilder, BatchView, Codec, ControlKind, patch_log_append_time, split, views,
};
use towpath_wire::convert::{needs_conversion, up_convert, up_convert_keeping_offsets};

const BUDGET_BYTES: usize = 1 << 20;

pub fn run(data: &[u8]) -> bool {
    let mut is_accepted = false;
    assert!(views(data).count() == split(Bytes::copy_from_slice(data)).count());
    for batch in split(Bytes::copy_from_slice(data)).flatten() {
        is_accepted |= exercise(&batch);
        let mut patched = BytesMut::from(batch.bytes().as_ref());
        patch_log_append_time(&mut patched, 1);
        let batch = Batch::new(patched.freeze()).expect("a patch keeps the layout");
        batch.check_crc().expect("a patch sets the right CRC");
        is_accepted |= exercise(&batch);
    }
    for old in [data.to_vec(), with_right_crc(data)] {
        let old = Bytes::from(old);
        if needs_conversion(&old) {
            for converted in
                [up_convert(old.clone(), BUDGET_BYTES), up_convert_keeping_offsets(old, 0, BUDGET_BYTES)]
                    .into_iter()
                    .flatten()
            {
                for batch in split(converted.freeze()) {
                    let batch = batch.expect("conversion makes whole batches");
                    is_accepted |= exercise(&batch);
                }
            }
        }
    }
    is_accepted
}

/// A batch with each codec, a transaction marker, and a message in format v1.
pub fn seeds() -> Vec<Vec<u8>> {
    let batches = (0..5).filter_map(Codec::from_bits).map(|codec| {
        let mut batch = BatchBuilder::new(7).producer(1, 0, 0).codec(codec);
        batch.append(1_000, Some(b"key"), Some(b"value, value, value"), &[]);
        batch.append(1_001, Some(b"key"), None, &[]);
        batch
    });
    let marker = BatchBuilder::end_transaction(9, ControlKind::Commit, 1, 0, 0, 1_002);
    let old = [&[0; 11][..], &[24, 0, 0, 0, 0, 1], &[0; 9], b"\0\0\0\x01k\0\0\0\x01v"].concat();
    batches.chain([marker]).map(|batch| batch.build().unwrap().to_vec()).chain([old]).collect()
}

fn exercise(batch: &Batch) -> bool {
    let view: BatchView<'_> = batch.view();
    let _ = (view.check_produced(), view.control_kind(), view.last_offset(), view.last_sequence());
    if let Ok(records) = batch.records(BUDGET_BYTES) {
        records.for_each(drop);
    }
    let Ok(open) = batch.open(BUDGET_BYTES) else { return false };
    let Ok(records) = open.records().collect::<Result<Vec<_>, _>>() else { return false };
    let keep: Vec<bool> = records.iter().map(|record| !record.is_tombstone).collect();
    if let Ok(compacted) = open.rebuild(&keep, Some(2_000)) {
        Batch::new(compacted).and_then(|batch| batch.check_crc()).expect("compaction writes a valid batch");
    }
    true
}

/// Sets the CRC of a first message in format v0 or v1, which no fuzzer finds by itself.
fn with_right_crc(data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    if let Some(size) = data.get(8..12) {
        let size = u32::from_be_bytes([size[0], size[1], size[2], size[3]]) as usize;
        if let Some(body) = data.get(16..12usize.saturating_add(size)) {
            let crc = crc32(body);
            data[12..16].copy_from_slice(&crc.to_be_bytes());
        }
    }
    data
}

/// CRC-32 (IEEE), bit by bit: inputs are short.
fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ (0xedb8_8320 & (crc & 1).wrapping_neg());
        }
    }
    !crc
}
