//! Paces background writes to a disk or an object store that also serves the write-ahead log.
//!
//! Cloud disks, networks and self-hosted stores limit their throughput. A segment that is written in one burst uses
//! up that budget, and the write of an acknowledgement then waits for hundreds of milliseconds. The limit is not
//! known, so a background write instead proceeds in small pieces, only a few times as fast as the log grows.
//! Without appends, it proceeds at full speed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// The largest piece. Smaller writes cost more CPU time, so they are used only at low rates.
pub const PIECE_BYTES_MAX: usize = 4 << 20;
/// Pieces are multiples of this size. A disk that writes 250 MB/s is busy with one for a millisecond.
const PIECE_BYTES_MIN: usize = 256 << 10;
/// Bytes that a background write may write for each appended byte. Merging writes a byte twice, and must keep
/// up too.
const TIMES_APPENDED: u64 = 3;
const TICK: Duration = Duration::from_millis(4);
/// Bytes that a background write may write in each tick, in addition: 24 MB/s.
const BYTES_PER_TICK: u64 = 96_000;
/// After this many ticks without an append, no acknowledgement is likely to wait.
const IDLE_TICKS: u32 = 25;

/// The appends that background writes yield to. Cheap to clone. As an extension of `PutOptions`, it paces a
/// large put.
#[derive(Clone, Debug, Default)]
pub struct WritePace(Arc<Appends>);

#[derive(Debug, Default)]
struct Appends {
    bytes: AtomicU64,
    /// The value of `bytes` when a write last found that nothing is appended.
    idle_at_bytes: AtomicU64,
    has_backlog: AtomicBool,
    /// The number of [`Unpaced`] guards.
    unpaced: AtomicUsize,
}

/// No write is paced while this guard exists.
#[must_use]
pub struct Unpaced(Arc<Appends>);

impl Drop for Unpaced {
    fn drop(&mut self) {
        self.0.unpaced.fetch_sub(1, Ordering::Relaxed);
    }
}

impl WritePace {
    /// Counts bytes whose acknowledgement waits for the write-ahead log.
    pub fn appended(&self, bytes: u64) {
        self.0.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// While there is a backlog, background writes are not paced: producers would be throttled if it grew
    /// further.
    pub fn set_backlog(&self, has_backlog: bool) {
        self.0.has_backlog.store(has_backlog, Ordering::Relaxed);
    }

    pub fn has_backlog(&self) -> bool {
        self.0.has_backlog.load(Ordering::Relaxed)
    }

    /// For a caller whose clients wait for a background write.
    pub fn suspend(&self) -> Unpaced {
        self.0.unpaced.fetch_add(1, Ordering::Relaxed);
        Unpaced(self.0.clone())
    }

    /// Starts a background write.
    pub fn begin(&self) -> PacedWrite {
        let appended = self.0.bytes.load(Ordering::Relaxed);
        let idle_ticks =
            if appended == self.0.idle_at_bytes.load(Ordering::Relaxed) { IDLE_TICKS } else { 0 };
        PacedWrite { appends: self.0.clone(), appended, credit: 0, idle_ticks }
    }
}

/// The pace of one background write.
pub struct PacedWrite {
    appends: Arc<Appends>,
    /// The appended bytes that `credit` includes.
    appended: u64,
    credit: u64,
    idle_ticks: u32,
}

impl PacedWrite {
    /// Waits until the next piece may be written, and returns its size.
    pub async fn next_piece(&mut self) -> usize {
        loop {
            if let Some(piece) = self.take_piece() {
                return piece;
            }
            tokio::time::sleep(TICK).await;
            self.count_tick();
        }
    }

    /// As [`PacedWrite::next_piece`], for a thread that may block.
    pub fn blocking_next_piece(&mut self) -> usize {
        self.next_piece_with(|| std::thread::sleep(TICK))
    }

    fn next_piece_with(&mut self, mut wait_a_tick: impl FnMut()) -> usize {
        loop {
            if let Some(piece) = self.take_piece() {
                return piece;
            }
            wait_a_tick();
            self.count_tick();
        }
    }

    fn take_piece(&mut self) -> Option<usize> {
        let appended = self.appends.bytes.load(Ordering::Relaxed);
        if appended != self.appended {
            self.credit += TIMES_APPENDED * (appended - self.appended);
            self.appended = appended;
            self.idle_ticks = 0;
        }
        let is_suspended = self.appends.unpaced.load(Ordering::Relaxed) > 0;
        if self.idle_ticks >= IDLE_TICKS || is_suspended || self.appends.has_backlog.load(Ordering::Relaxed) {
            self.credit = 0;
            return Some(PIECE_BYTES_MAX);
        }
        let piece = self.credit.min(PIECE_BYTES_MAX as u64) as usize / PIECE_BYTES_MIN * PIECE_BYTES_MIN;
        self.credit -= piece as u64;
        (piece > 0).then_some(piece)
    }

    fn count_tick(&mut self) {
        self.credit += BYTES_PER_TICK;
        self.idle_ticks += 1;
        if self.idle_ticks == IDLE_TICKS {
            self.appends.idle_at_bytes.store(self.appended, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT_BYTES: usize = 32 << 20;

    /// The duration and the largest piece of a segment's write while the log grows at this rate.
    fn written(pace: &WritePace, mb_s: u64) -> (Duration, usize) {
        let (mut write, mut took, mut bytes, mut largest) = (pace.begin(), Duration::ZERO, 0, 0);
        while bytes < SEGMENT_BYTES {
            let piece = write.next_piece_with(|| {
                pace.appended(mb_s * TICK.as_micros() as u64);
                took += TICK;
            });
            (bytes, largest) = (bytes + piece, largest.max(piece));
        }
        (took, largest)
    }

    #[test]
    fn a_segment_is_written_in_small_pieces_and_faster_than_the_next_one_fills() {
        let pace = WritePace::default();
        pace.appended(1);
        let (took, largest) = written(&pace, 10);
        assert!((600..650).contains(&took.as_millis()) && largest == PIECE_BYTES_MIN, "{took:?} {largest}");
        for mb_s in [1, 50, 500] {
            let next_is_full = Duration::from_micros(SEGMENT_BYTES as u64 / mb_s);
            assert!(written(&pace, mb_s).0 < next_is_full / 2, "{mb_s} MB/s");
        }
    }

    #[test]
    fn a_write_is_not_paced_during_a_suspension() {
        let pace = WritePace::default();
        pace.appended(1);
        let unpaced = pace.suspend();
        assert_eq!(written(&pace, 10), (Duration::ZERO, PIECE_BYTES_MAX));
        drop(unpaced);
        assert_eq!(written(&pace, 10).1, PIECE_BYTES_MIN);
    }

    #[test]
    fn a_write_is_not_paced_without_appends_or_with_a_backlog() {
        let pace = WritePace::default();
        pace.appended(1);
        assert_eq!(written(&pace, 0), (TICK * IDLE_TICKS, PIECE_BYTES_MAX));
        assert_eq!(written(&pace, 0), (Duration::ZERO, PIECE_BYTES_MAX));
        pace.appended(1);
        pace.set_backlog(true);
        assert_eq!(written(&pace, 10), (Duration::ZERO, PIECE_BYTES_MAX));
    }
}
