//! Records that the source has acknowledged to a forwarded producer, and that the mirror does not have yet.
//!
//! A client must read its own writes. Readers wait for the mirror, and producers never do: an acknowledgement
//! that depended on the link would time out while the link is paused or down, and the producer would send the
//! records again.

use std::time::Duration;

use tokio::time::timeout;

use crate::partition::Partition;

/// How long after an acknowledgement readers wait for its records. After that the mirror counts as stalled,
/// and delays no request.
const MIRRORED_WITHIN: Duration = Duration::from_secs(2);

/// The acknowledgements of one partition that are ahead of its high watermark.
#[derive(Debug, Default)]
pub(crate) struct Unmirrored {
    /// Its age shows whether the mirror keeps up.
    oldest: Option<Ack>,
    newest: Option<Ack>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ack {
    /// The offset after the acknowledged records.
    end: i64,
    /// On the monotonic clock.
    at: Duration,
}

/// What a reader waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pending {
    end: i64,
    deadline: Duration,
}

impl Unmirrored {
    /// The previous owner has acknowledged the records below `end`.
    pub(crate) fn handed(end: i64, now: Duration) -> Unmirrored {
        let ack = (end > 0).then_some(Ack { end, at: now });
        Unmirrored { oldest: ack, newest: ack }
    }

    fn add(&mut self, ack: Ack, high_watermark: i64) {
        self.drop_mirrored(high_watermark);
        if ack.end > self.newest.map_or(high_watermark, |newest| newest.end) {
            self.newest = Some(ack);
            self.oldest.get_or_insert(ack);
        }
    }

    fn pending(&mut self, high_watermark: i64) -> Option<Pending> {
        self.drop_mirrored(high_watermark);
        Some(Pending { end: self.newest?.end, deadline: self.oldest?.at + MIRRORED_WITHIN })
    }

    fn drop_mirrored(&mut self, high_watermark: i64) {
        let is_ahead = |ack: &Ack| ack.end > high_watermark;
        self.newest = self.newest.filter(is_ahead);
        self.oldest = self.oldest.filter(is_ahead).or(self.newest);
    }
}

impl Partition {
    /// Notes that the source has acknowledged forwarded records below `end`. Call it before the producer gets
    /// its response.
    pub fn note_forwarded(&self, end: i64) {
        let high_watermark = self.offsets().high_watermark;
        self.unmirrored.lock().add(Ack { end, at: self.shared.env.elapsed() }, high_watermark);
    }

    /// The offset after the last acknowledged record, while the mirror does not have that record.
    pub fn forwarded_end(&self) -> Option<i64> {
        self.pending().map(|pending| pending.end)
    }

    /// Waits until the mirror has the acknowledged records up to and including `offset`, unless the mirror is
    /// stalled.
    pub async fn await_forwarded(&self, offset: i64) {
        let Some(Pending { end, deadline }) = self.pending() else { return };
        let left = deadline.saturating_sub(self.shared.env.elapsed());
        if left.is_zero() {
            return;
        }
        let mirrored = self.state.lock().durable(end.min(offset.saturating_add(1)));
        // After a timeout or a failed WAL, the reader gets what the log has.
        let _ = timeout(left, mirrored).await;
    }

    fn pending(&self) -> Option<Pending> {
        self.unmirrored.lock().newest?;
        // A topic that was released from its link never gets these records.
        self.view()?.mirror()?;
        let high_watermark = self.offsets().high_watermark;
        self.unmirrored.lock().pending(high_watermark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_acknowledgements_do_not_extend_the_wait_for_a_stalled_mirror() {
        let ack = |end, seconds| Ack { end, at: Duration::from_secs(seconds) };
        let pending =
            |end, seconds| Some(Pending { end, deadline: Duration::from_secs(seconds) + MIRRORED_WITHIN });
        let mut unmirrored = Unmirrored::default();
        unmirrored.add(ack(10, 1), 10);
        assert_eq!(unmirrored.pending(10), None, "the mirror was faster than the acknowledgement");
        unmirrored.add(ack(11, 2), 10);
        unmirrored.add(ack(13, 50), 10);
        unmirrored.add(ack(12, 51), 10);
        assert_eq!(unmirrored.pending(10), pending(13, 2));
        assert_eq!(unmirrored.pending(11), pending(13, 50));
        unmirrored.add(ack(14, 90), 13);
        assert_eq!(unmirrored.pending(13), pending(14, 90));
        assert_eq!(unmirrored.pending(14), None);
    }
}
