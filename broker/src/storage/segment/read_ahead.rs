//! Limits how far the kernel reads ahead in a file that is being sent, while others wait for the same disk.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;

use rustix::fs::{Advice, fadvise};

/// How far to read ahead. The kernel's own read-ahead requests up to `read_ahead_kb` at once, on some
/// machines 8 MB, and the `fdatasync` of an acknowledgement queues behind it. With this amount a full replay
/// is as fast and hardly delays producers.
const AHEAD_BYTES: u64 = 512 * 1024;
/// Read-ahead is requested in pieces of this size: a device may accept no more in one request, and the rest
/// would be dropped.
const PIECE_BYTES: u64 = 128 * 1024;

/// The read-ahead of one file, requested piece by piece.
#[derive(Clone, Debug)]
pub(super) struct ReadAhead {
    /// Everything before this position was requested.
    requested: u64,
}

impl ReadAhead {
    /// Turns off the kernel's own read-ahead for the file.
    pub fn begin(file: &File) -> ReadAhead {
        // An error does no harm: reads then compete more with other use of the disk.
        let _ = fadvise(file, 0, None, Advice::Random);
        ReadAhead { requested: 0 }
    }

    /// Requests the next bytes to be sent, unless that was already done. May wait for the disk.
    pub fn request(&mut self, file: &File, left: &Range<u64>) {
        while let Some(piece) = self.next_piece(left) {
            let _ = fadvise(file, piece.start, NonZeroU64::new(piece.end - piece.start), Advice::WillNeed);
        }
    }

    fn next_piece(&mut self, left: &Range<u64>) -> Option<Range<u64>> {
        let start = self.requested.max(left.start);
        let end = left.end.min(start + PIECE_BYTES);
        let due = start < end && end <= left.start + AHEAD_BYTES;
        due.then(|| {
            self.requested = end;
            start..end
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    #[test]
    fn each_byte_is_requested_once_in_pieces_shortly_before_it_is_sent() {
        let mut ahead = ReadAhead { requested: 0 };
        let mut requested = |sent: u64| {
            let left = (7 + sent * KIB)..(7 + 1_000 * KIB);
            let pieces = std::iter::from_fn(|| ahead.next_piece(&left));
            pieces.map(|piece| ((piece.start - 7) / KIB, (piece.end - 7) / KIB)).collect::<Vec<_>>()
        };
        assert_eq!(requested(0), [(0, 128), (128, 256), (256, 384), (384, 512)]);
        assert_eq!(requested(127), [], "less than a piece");
        assert_eq!(requested(256), [(512, 640), (640, 768)]);
        assert_eq!(requested(900), [(900, 1_000)], "bytes already sent are not requested");
        assert_eq!(requested(1_000), []);
    }
}
