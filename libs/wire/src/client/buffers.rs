//! Reuses the buffers of large responses.
//!
//! The allocator returns buffers of several megabytes to the kernel when they are freed. Faulting in and
//! clearing new pages for each fetch would cost about a quarter of the linking service's CPU time.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// The capacities of reused buffers are multiples of this. Smaller responses are left to the allocator.
const STEP_BYTES: usize = 1 << 20;
/// A response's announced size is trusted up to this; a larger buffer grows as the bytes arrive, and is not
/// reused.
const BUFFER_BYTES_MAX: usize = 16 << 20;
const SPARE_BYTES_MAX: usize = 48 << 20;

/// Shared by all connections of the process.
pub(super) static BUFFERS: Buffers = Buffers(Mutex::new(VecDeque::new()));

/// Spare buffers, the most recently used one last.
pub(super) struct Buffers(Mutex<VecDeque<BytesMut>>);

impl Buffers {
    /// An empty buffer for a response of this size. It is at most about twice as large, because callers limit
    /// their memory by the sizes of the responses that they keep.
    pub(super) fn take(&self, size: usize) -> BytesMut {
        if !(STEP_BYTES..=BUFFER_BYTES_MAX).contains(&size) {
            return BytesMut::with_capacity(size.min(BUFFER_BYTES_MAX));
        }
        let mut spare = self.0.lock();
        let fitting = spare.iter().rposition(|buffer| (size..=2 * size).contains(&buffer.capacity()));
        let reused = fitting.and_then(|index| spare.remove(index));
        reused.unwrap_or_else(|| BytesMut::with_capacity(size.next_multiple_of(STEP_BYTES)))
    }

    /// Freezes a filled buffer. It becomes spare when the last slice of the result is dropped.
    pub(super) fn freeze(&'static self, buffer: BytesMut) -> Bytes {
        if (STEP_BYTES..=BUFFER_BYTES_MAX).contains(&buffer.capacity()) {
            Bytes::from_owner(Borrowed { buffer, from: self })
        } else {
            buffer.freeze()
        }
    }
}

struct Borrowed {
    buffer: BytesMut,
    from: &'static Buffers,
}

impl AsRef<[u8]> for Borrowed {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Borrowed {
    fn drop(&mut self) {
        self.buffer.clear();
        let mut spare = self.from.0.lock();
        spare.push_back(std::mem::take(&mut self.buffer));
        while spare.iter().map(BytesMut::capacity).sum::<usize>() > SPARE_BYTES_MAX {
            spare.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_reused_only_after_its_last_slice_is_dropped_and_spare_memory_is_bounded() {
        static OWN: Buffers = Buffers(Mutex::new(VecDeque::new()));
        let response = |size: usize| {
            let mut buffer = OWN.take(size);
            assert!(buffer.is_empty() && (size..=2 * size).contains(&buffer.capacity()));
            buffer.resize(size, 7);
            OWN.freeze(buffer)
        };
        let first = response(3_000_000);
        let (address, slice) = (first.as_ptr(), first.slice(5..6));
        drop(first);
        let second = response(3_000_000);
        assert_ne!(second.as_ptr(), address);
        drop(slice);
        assert_eq!(response(2_900_000).as_ptr(), address);
        assert_ne!(response(1_100_000).as_ptr(), address, "it would waste too much");
        drop((0..20).map(|_| response(4_000_000)).collect::<Vec<_>>());
        assert_eq!(OWN.0.lock().iter().map(BytesMut::capacity).sum::<usize>(), SPARE_BYTES_MAX);
    }
}
