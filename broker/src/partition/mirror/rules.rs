//! The mirror's rules as pure functions: may a batch be appended, given the batches held?

use std::ops::Range;

use bytes::Bytes;
use towpath_wire::batch::{Batch, RecordView, split};

use super::{MirrorBatches, MirrorIdentity};
use crate::metadata::{MirrorState, PRODUCER_ID_FIRST};
use crate::partition::{DECOMPRESSED_BYTES_MAX, Refusal, refuse};

/// Compares the link with the topic's mirror state.
pub(super) fn check_identity(mirror: Option<&MirrorState>, identity: &MirrorIdentity) -> Result<(), Refusal> {
    let Some(mirror) = mirror.filter(|mirror| mirror.link == identity.link) else {
        return Err(Refusal::NotMirror { link: identity.link.clone() });
    };
    let differs = |what: &str, was: &dyn std::fmt::Display, is: &dyn std::fmt::Display| {
        Err(Refusal::IdentityChanged(format!("the {what} was {was} and is now {is}")))
    };
    if mirror.source_cluster_id != identity.source_cluster_id {
        return differs("cluster id", &mirror.source_cluster_id, &identity.source_cluster_id);
    }
    // A source older than Kafka 2.8 has no topic ids. After its upgrade, the link records the first id on the
    // mirror topic.
    let both_known = !mirror.source_topic_id.is_nil() && !identity.source_topic_id.is_nil();
    if both_known && mirror.source_topic_id != identity.source_topic_id {
        return differs("topic id", &mirror.source_topic_id, &identity.source_topic_id);
    }
    Ok(())
}

/// Splits and checks the batches of a call: complete, uncorrupted, and in order.
pub(super) fn check_batches(records: Bytes) -> Result<Vec<Batch>, Refusal> {
    let mut batches: Vec<Batch> = Vec::new();
    for batch in split(records) {
        let batch = batch.map_err(refuse)?;
        batch.check_crc().map_err(refuse)?;
        let (base_offset, last_offset) = (batch.base_offset(), batch.last_offset());
        let before = batches.last().map_or(-1, Batch::last_offset);
        if base_offset <= before || batch.last_offset_delta() < 0 || last_offset == i64::MAX {
            return Err(Refusal::OffsetBackward { base_offset, last_offset, log_end: before + 1 });
        }
        batches.push(batch);
    }
    Ok(batches)
}

/// The log's start and end before the append. Usually they stay; if the source has deleted everything up to
/// the offset that the link fetched from, the log becomes empty there.
pub(super) fn check_start(asked: &MirrorBatches, log_end: i64) -> Result<(i64, i64), Refusal> {
    let from_offset = asked.from_offset;
    if from_offset <= log_end {
        Ok((i64::MIN, log_end))
    } else if from_offset == asked.source_log_start {
        Ok((from_offset, from_offset))
    } else {
        Err(Refusal::Gap { from_offset, log_end })
    }
}

/// Where a batch lies relative to the end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    After,
    Before,
    Across,
}

/// Where a batch lies relative to the end of the log.
pub(super) fn position(batch: &Batch, log_end: i64) -> Position {
    match (batch.base_offset() >= log_end, batch.next_offset() <= log_end) {
        (true, _) => Position::After,
        (_, true) => Position::Before,
        _ => Position::Across,
    }
}

/// Which records a cleaner may have removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Compaction {
    /// The source may lack any record.
    pub at_source: bool,
    /// This log may lack records below this offset.
    pub here_below: i64,
}

/// Checks a replayed batch against the batches held at its offsets. `Ok`: it is the same, or a compacted
/// remainder.
pub(super) fn check_replay(
    replay: &Batch,
    held: &[Batch],
    log_start: i64,
    compaction: Compaction,
) -> Result<(), Refusal> {
    if let [one] = held
        && (one.base_offset(), one.last_offset(), one.crc())
            == (replay.base_offset(), replay.last_offset(), replay.crc())
    {
        return Ok(());
    }
    let (base_offset, last_offset) = (replay.base_offset(), replay.last_offset());
    let records = decode(replay)?;
    let wanted: Vec<_> = records.into_iter().filter(|record| record.offset >= log_start).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    if held.is_empty() && wanted.iter().any(|record| record.offset >= compaction.here_below) {
        return Err(Refusal::OffsetBackward { base_offset, last_offset, log_end: last_offset + 1 });
    }
    same_records(replay, held, log_start..last_offset + 1, &wanted, compaction)
}

/// Compares records that the source sent again with the batches held at their offsets. The source's cleaner
/// rewrites batches, and old formats are converted into other batches each time: so records are compared, not
/// batches. Records may be missing only where a cleaner removed them. `wanted`: the batch's records within
/// `log`.
fn same_records(
    replay: &Batch,
    held: &[Batch],
    log: Range<i64>,
    wanted: &[RecordView],
    compaction: Compaction,
) -> Result<(), Refusal> {
    let mut ours = Vec::new();
    for batch in held {
        if writer(batch) != writer(replay) {
            let what = format!(
                "the batch is from producer {:?}, but the mirrored batch is from {:?}",
                writer(replay),
                writer(batch)
            );
            return Err(Refusal::Mismatch { offset: batch.base_offset().max(replay.base_offset()), what });
        }
        ours.extend(decode(batch)?);
    }
    for record in wanted {
        let is_explained = match ours.binary_search_by_key(&record.offset, |ours| ours.offset) {
            Ok(at) => ours[at] == *record,
            Err(_) => record.offset < compaction.here_below,
        };
        if !is_explained {
            let what =
                "the record differs from the mirrored record, and compaction does not explain the difference"
                    .to_owned();
            return Err(Refusal::Mismatch { offset: record.offset, what });
        }
    }
    let covered = log.start.max(replay.base_offset())..log.end.min(replay.next_offset());
    let gone = ours
        .iter()
        .filter(|ours| covered.contains(&ours.offset))
        .find(|ours| wanted.binary_search_by_key(&ours.offset, |wanted| wanted.offset).is_err());
    match gone.filter(|_| !compaction.at_source) {
        Some(ours) => {
            let what =
                "the source no longer has a mirrored record, although the topic is not compacted".to_owned();
            Err(Refusal::Mismatch { offset: ours.offset, what })
        }
        None => Ok(()),
    }
}

/// The producer's part of a batch, which a rewrite by the cleaner keeps. Version 0.6 did not translate the IDs
/// of bundled clusters, so only the bits that a translation keeps are compared.
fn writer(batch: &Batch) -> (i64, i16, bool, bool) {
    let mut id = batch.producer_id();
    if id >= PRODUCER_ID_FIRST {
        id &= PRODUCER_ID_FIRST | i64::from(u32::MAX);
    }
    (id, batch.producer_epoch(), batch.is_transactional(), batch.is_control())
}

/// Checks a batch that begins before our end and ends after it, against the batches held at its offsets.
/// `Ok`: append it unchanged.
pub(super) fn check_across(
    batch: &Batch,
    held: &[Batch],
    log: &Range<i64>,
    from_offset: i64,
    compaction: Compaction,
) -> Result<(), Refusal> {
    let (base_offset, last_offset) = (batch.base_offset(), batch.last_offset());
    let records = decode(batch)?;
    let passed: Vec<_> = records.into_iter().filter(|record| log.contains(&record.offset)).collect();
    let Some(first) = held.first() else {
        // We skipped its front as a gap: none of its records may lie there.
        let goes_back = !passed.is_empty();
        let log_end = log.end;
        return if goes_back {
            Err(Refusal::OffsetBackward { base_offset, last_offset, log_end })
        } else {
            Ok(())
        };
    };
    // A fetch from before our end may return a batch that begins with what we hold; a fetch from our end may
    // not.
    if from_offset < log.end {
        same_records(batch, held, log.clone(), &passed, compaction)?;
        return Err(Refusal::Gap { from_offset, log_end: log.end });
    }
    let what = format!(
        "batch {base_offset}..={last_offset} overlaps {}..={}, the log's last batch",
        first.base_offset(),
        first.last_offset()
    );
    Err(Refusal::Mismatch { offset: base_offset.max(first.base_offset()), what })
}

fn decode(batch: &Batch) -> Result<Vec<RecordView>, Refusal> {
    batch.records(DECOMPRESSED_BYTES_MAX).and_then(Iterator::collect).map_err(refuse)
}
