//! Walks through the batches of both sides of one range, and digests them while they are equal. Pure.
//!
//! Two batches with the same stored records, the same [fields](super::super::decode::Header::decoding_fields)
//! and corresponding offsets are equal without decoding. All others are decoded and compared record by
//! record. Markers, and the transactions that batches belong to, must be the same too. The matcher never
//! classifies a difference: it stops.
//!
//! A range is reported only when the next equal record or the end of both sides was reached. So no record can
//! hide between a reported range and the offsets that the caller compares next, even where the offset map
//! skips offsets.

use towpath_linker_base::error::Side;
use towpath_plans::diff::{RangeDigest, RangeDigester, RecordRef, TimestampType, Unsorted};

use super::super::decode::{Batch, Undecodable};
use super::super::numbering::PartitionNumbering;
use super::super::reader::PartitionRange;
use super::super::tally::SIDES;
use super::log::Log;
use crate::maps::Both;

#[derive(Clone, Copy)]
pub(super) struct MatchRules {
    pub(super) range_offsets: u64,
    /// Whether only committed records count. librdkafka alone decides which those are.
    pub(super) reads_committed: bool,
    /// Whether the target stores every timestamp as CreateTime.
    pub(super) ignores_timestamp_type: bool,
}

/// A range in which both sides have the same records.
#[derive(Debug)]
pub(super) struct EqualRange {
    pub(super) digest: RangeDigest,
    pub(super) stored_bytes: Both<u64>,
    /// The records of one side that were not decoded.
    pub(super) undecoded_records: u64,
}

/// Why the matcher does not continue.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// A side needs its next fetch.
    Waiting,
    Finished,
    /// The records or their transactions differ, or only librdkafka can read them.
    NeedsDecoding,
    /// The header of the batch at this offset of `side` is wrong. Some consumers fail on such a batch or
    /// receive other records, but librdkafka may not, so its reading must not overrule this.
    Corrupt {
        side: Side,
        offset: i64,
        problem: &'static str,
    },
}

impl From<Undecodable> for Stop {
    fn from(_: Undecodable) -> Stop {
        Stop::NeedsDecoding
    }
}

impl From<Unsorted> for Stop {
    fn from(_: Unsorted) -> Stop {
        Stop::NeedsDecoding
    }
}

pub(super) struct Matcher {
    rules: MatchRules,
    partition_numbering: PartitionNumbering,
    pub(super) logs: Both<Log>,
    digests: Digests,
}

impl Matcher {
    /// The source offsets from `sample_from` on, and the rest of their batch, are checked but not reported.
    pub(super) fn new(
        range: &PartitionRange,
        sample_from: i64,
        partition_numbering: PartitionNumbering,
        rules: MatchRules,
    ) -> Matcher {
        let [source, target] = SIDES.map(|side| {
            let here = partition_numbering.range_on(side, range);
            Log::new(here.from..here.to)
        });
        let digests = Digests {
            digester: RangeDigester::new(range.from, rules.range_offsets),
            to: sample_from.clamp(range.from, range.to),
            stored_bytes: Both::default(),
            undecoded_records: 0,
            complete: Vec::new(),
        };
        Matcher { rules, partition_numbering, logs: Both { source, target }, digests }
    }

    /// Compares the fetched batches, and returns the ranges that this completes. Only [`Stop::Waiting`]
    /// allows another call.
    pub(super) fn advance(&mut self) -> (Vec<EqualRange>, Stop) {
        let stop = loop {
            if let Err(stop) = self.step() {
                break stop;
            }
        };
        if stop == Stop::Finished {
            self.digests.finish();
        }
        self.digests.digester.release_buffer();
        SIDES.into_iter().for_each(|side| self.logs[side].shrink());
        (std::mem::take(&mut self.digests.complete), stop)
    }

    /// Removes at least one batch, or stops.
    fn step(&mut self) -> Result<(), Stop> {
        for side in SIDES {
            let log = &self.logs[side];
            match (log.first(), log.overlap, side) {
                (_, Some(_), Side::Source) => return Err(Stop::NeedsDecoding),
                (_, Some(offset), Side::Target) => {
                    return Err(Stop::Corrupt {
                        side,
                        offset,
                        problem: "begins before the end of the previous batch",
                    });
                }
                (Some(batch), None, _) if self.rules.reads_committed && batch.header.is_transactional() => {
                    return Err(Stop::NeedsDecoding);
                }
                (Some(batch), None, _) if batch.is_invisible() && !self.is_mirrored_marker(side, &batch) => {
                    self.pop(side);
                    return Ok(());
                }
                (_, None, _) => {}
            }
        }
        let logs = [&self.logs.source, &self.logs.target];
        if logs.iter().any(|log| log.first().is_none() && !log.unfetched().is_empty()) {
            return Err(Stop::Waiting);
        }
        if logs.iter().all(|log| log.first().is_none()) {
            return Err(Stop::Finished);
        }
        if logs.iter().any(|log| log.first().is_some_and(|batch| batch.is_invisible())) {
            return self.compare_markers();
        }
        if self.digest_same_batches()? {
            SIDES.into_iter().for_each(|side| self.pop(side));
            return Ok(());
        }
        self.compare_records()
    }

    fn pop(&mut self, side: Side) {
        self.digests.stored_bytes[side] += self.logs[side].pop();
    }

    fn is_mirrored_marker(&self, side: Side, batch: &Batch<'_>) -> bool {
        batch.transaction_role().is_some_and(|role| role.marker.is_some())
            && self.partition_numbering.paired(side, batch.header.offsets()).is_some()
    }

    /// Removes the first batches if they are the same marker at corresponding offsets.
    fn compare_markers(&mut self) -> Result<(), Stop> {
        let [source, target] = SIDES.map(|side| {
            let batch = self.logs[side].first()?;
            Some((self.partition_numbering.paired(side, batch.header.offsets()), batch.transaction_role()))
        });
        if source != target {
            return Err(Stop::NeedsDecoding);
        }
        SIDES.into_iter().for_each(|side| self.pop(side));
        Ok(())
    }

    /// Returns whether the first batches of both sides are equal as they are stored.
    fn digest_same_batches(&mut self) -> Result<bool, Stop> {
        let (Some(source), Some(target)) = (self.logs.source.untouched(), self.logs.target.untouched())
        else {
            return Ok(false);
        };
        let (base_offset, target_offset) = (source.header.base_offset, target.header.base_offset);
        let first = target_offset..target_offset.saturating_add(1);
        if source.records != target.records
            || self.partition_numbering.paired(Side::Target, first) != Some(base_offset)
        {
            return Ok(false);
        }
        if source.header.decoding_fields() != target.header.decoding_fields() {
            let problem = "has the records of the other cluster's batch, but a header that does not fit them";
            return match (is_decodable(&source), is_decodable(&target)) {
                (true, false) => Err(Stop::Corrupt { side: Side::Target, offset: target_offset, problem }),
                (false, true) => Err(Stop::Corrupt { side: Side::Source, offset: base_offset, problem }),
                (true, true) | (false, false) => Ok(false),
            };
        }
        if source.transaction_role() != target.transaction_role() {
            return Err(Stop::NeedsDecoding);
        }
        // The offset map keeps the order, so equally long runs of paired offsets that begin together
        // correspond one to one.
        let is_paired = |side: Side, batch: &Batch<'_>| {
            let (offsets, range) = (batch.header.offsets(), &self.logs[side].offsets);
            range.start <= offsets.start
                && offsets.end <= range.end
                && self.partition_numbering.paired(side, offsets).is_some()
        };
        if !(source.header.is_dense() && is_paired(Side::Source, &source) && is_paired(Side::Target, &target))
        {
            return Ok(false);
        }
        self.digests.push_batch(&source)?;
        Ok(true)
    }

    /// Compares records until the first batch of a side ends, and removes that batch.
    fn compare_records(&mut self) -> Result<(), Stop> {
        self.logs.source.decompress()?;
        self.logs.target.decompress()?;
        let [source_role, target_role] =
            SIDES.map(|side| self.logs[side].first().and_then(|batch| batch.transaction_role()));
        let has_more = loop {
            let ((mut source, after_source), (mut target, after_target)) =
                match (self.logs.source.peek()?, self.logs.target.peek()?) {
                    (Some(source), Some(target)) => (source, target),
                    (source, target) => break Both { source: source.is_some(), target: target.is_some() },
                };
            let target_offset = target.offset;
            target.offset = self
                .partition_numbering
                .paired(Side::Target, target_offset..target_offset + 1)
                .ok_or(Stop::NeedsDecoding)?;
            for record in [&mut source, &mut target] {
                if self.rules.ignores_timestamp_type && record.timestamp_type == TimestampType::LogAppendTime
                {
                    record.timestamp_type = TimestampType::CreateTime;
                }
            }
            if source != target || source_role != target_role {
                return Err(Stop::NeedsDecoding);
            }
            self.digests.push_record(&source.decode(&mut Vec::new())?)?;
            self.logs.source.position = after_source;
            self.logs.target.position = after_target;
        };
        let ended = SIDES.map(|side| !has_more[side] && self.logs[side].first().is_some());
        if ended == [false, false] {
            // One side has a record after the other side's last.
            return Err(Stop::NeedsDecoding);
        }
        for (side, has_ended) in SIDES.into_iter().zip(ended) {
            if has_ended {
                self.pop(side);
            }
        }
        Ok(())
    }
}

fn is_decodable(batch: &Batch<'_>) -> bool {
    batch.visit(|_| Ok::<(), Undecodable>(())).is_ok()
}

/// Digests what is equal, once for both sides.
struct Digests {
    digester: RangeDigester,
    /// The source offset at which the reported ranges end.
    to: i64,
    /// Since the last complete range.
    stored_bytes: Both<u64>,
    undecoded_records: u64,
    complete: Vec<EqualRange>,
}

impl Digests {
    fn push_batch(&mut self, batch: &Batch<'_>) -> Result<(), Unsorted> {
        let offsets = batch.header.offsets();
        if offsets.end > self.to {
            self.to = self.to.min(offsets.start);
            return Ok(());
        }
        let complete = self.digester.push_batch(
            offsets,
            batch.header.decoding_fields().as_flattened(),
            batch.records,
        )?;
        self.add(complete);
        self.undecoded_records += u64::from(batch.header.record_count.unsigned_abs());
        Ok(())
    }

    fn push_record(&mut self, record: &RecordRef<'_>) -> Result<(), Unsorted> {
        if record.offset < self.to {
            let complete = self.digester.push_ref(record)?;
            self.add(complete);
        }
        Ok(())
    }

    fn finish(&mut self) {
        let digester = std::mem::replace(&mut self.digester, RangeDigester::new(self.to, 1));
        self.add(digester.finish(self.to));
    }

    fn add(&mut self, complete: Vec<RangeDigest>) {
        for digest in complete {
            let stored_bytes = std::mem::take(&mut self.stored_bytes);
            let undecoded_records = std::mem::take(&mut self.undecoded_records);
            self.complete.push(EqualRange { digest, stored_bytes, undecoded_records });
        }
    }
}
