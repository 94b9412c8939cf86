//! Finds the copies that the saved offset map lacks. The copier's sequence numbers count the committed direct
//! writes in order.

use std::collections::VecDeque;
use std::ops::Range;

use towpath_linker_base::error::LinkerError;

use super::DirectWriteLog;
use super::selection::ReadPurpose;
use crate::maps::CopyAttempt;

/// The offsets of the uncopied direct writes, which are read as they are needed.
struct UncopiedOffsets<'a> {
    log: &'a DirectWriteLog<'a>,
    read: VecDeque<Range<i64>>,
    unread: Range<i64>,
}

impl UncopiedOffsets<'_> {
    /// `None` if fewer direct writes are known.
    async fn take(&mut self, mut records: i64) -> Result<Option<Vec<Range<i64>>>, LinkerError> {
        let mut taken = Vec::new();
        while records > 0 {
            if let Some(next) = self.read.pop_front() {
                let end = next.end.min(next.start + records);
                records -= end - next.start;
                taken.push(next.start..end);
                if end < next.end {
                    self.read.push_front(end..next.end);
                }
            } else if self.unread.is_empty() {
                return Ok(None);
            } else {
                let read =
                    self.log.read(&mut self.unread, ReadPurpose::Count, self.log.replicator.worker()).await?;
                // Every deleted offset counts as a record. If it was a marker, a record is copied twice, but
                // none is skipped.
                self.read.extend(self.log.mapping.lock().unmapped(self.log.side, read.deleted.clone()));
                self.read.extend(read.into_parts().map(|part| part.offsets));
            }
        }
        Ok(Some(taken))
    }
}

impl DirectWriteLog<'_> {
    /// Precedes a batch of `records` records that omits deleted direct writes. An earlier service may have sent
    /// those without a save, under the same sequence number. If its batch has as many records, the broker
    /// acknowledges the new one as a duplicate, so the link must assume that attempt and check which one has won.
    pub(super) async fn assume_unsaved_attempt(&self, records: i64) -> Result<(), LinkerError> {
        let mut uncopied =
            UncopiedOffsets { log: self, read: VecDeque::new(), unread: self.stable_uncopied().await? };
        if let Some(last) = uncopied.take(records).await?.and_then(|mut originals| originals.pop()) {
            self.mapping.lock().note_copy_attempt(self.side, CopyAttempt { to: last.end, records });
        }
        Ok(())
    }

    /// Adds the copies to the map, and returns their number. `None` if the map does not reach all of their
    /// direct writes yet.
    pub(super) async fn count_copies(&self) -> Result<Option<u64>, LinkerError> {
        let copier = self.mapping.lock().copier(self.side.other());
        let (Some(mut copier), Some(uncopied)) = (copier, self.uncopied()) else { return Ok(Some(0)) };
        let from = self.mapping.lock().earliest_copy(self.side, uncopied.start);
        let tail = self.copies_from(from, copier).await?;
        let mut uncopied =
            UncopiedOffsets { log: self, read: VecDeque::new(), unread: self.stable_uncopied().await? };
        let mut found = 0;
        for batch in tail {
            let Some(sequence) = batch.sequence.filter(|sequence| *sequence >= copier.sequence) else {
                continue;
            };
            // Retention may have deleted the copies before this batch.
            let expired = i64::from(sequence - copier.sequence);
            let Some(originals) = uncopied.take(expired).await? else { return Ok(None) };
            if let Some(last) = originals.last() {
                let mut mapping = self.mapping.lock();
                mapping.end_copy(self.side, last.end, 0..0);
                mapping.set_copier_of(self.side, copier.after(expired));
            }
            let records = batch.offsets.end - batch.offsets.start;
            let Some(originals) = uncopied.take(records).await? else { return Ok(None) };
            if let Some(last) = originals.last() {
                let parts: Vec<_> =
                    originals.iter().map(|part| (part.start, part.end - part.start)).collect();
                self.record_copies(&parts, last.end, batch.offsets);
            }
            copier = copier.after(expired + records);
            found += (expired + records).unsigned_abs();
        }
        self.mapping.lock().end_count(self.side);
        Ok(Some(found))
    }
}
