//! Waiters of a partition: producers for durability, readers for new records.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use tokio::sync::{Notify, oneshot};

use super::{Durable, Isolation};
use crate::storage::WalError;

/// All that wait for the high watermark.
#[derive(Default)]
pub(super) struct Waiters {
    /// By offset, ascending: resolved once the high watermark reaches it.
    producers: VecDeque<(i64, oneshot::Sender<Result<(), WalError>>)>,
    readers: Vec<Reader>,
    /// Dropped readers are removed once there are this many readers.
    readers_swept_at: usize,
}

struct Reader {
    offset: i64,
    isolation: Isolation,
    waiter: Weak<Notify>,
}

/// Dropped readers are never removed before there are this many readers.
const READERS_SWEPT_AT_LEAST: usize = 64;

impl Waiters {
    /// Resolves once the high watermark reaches `end`.
    pub fn durable(&mut self, end: i64) -> Durable {
        let (done, wait) = oneshot::channel();
        let at = self.producers.partition_point(|(other, _)| *other <= end);
        self.producers.insert(at, (end, done));
        Durable::pending(wait)
    }

    /// Removes and returns the producers whose offset is reached. The caller notifies them in this order,
    /// after it has released the lock.
    pub fn reached(&mut self, high_watermark: i64) -> Vec<oneshot::Sender<Result<(), WalError>>> {
        let count = self.producers.partition_point(|(end, _)| *end <= high_watermark);
        self.producers.drain(..count).map(|(_, done)| done).collect()
    }

    /// Removes and returns all producers.
    pub fn all(&mut self) -> Vec<oneshot::Sender<Result<(), WalError>>> {
        self.producers.drain(..).map(|(_, done)| done).collect()
    }

    /// Adds a reader; it is notified once.
    pub fn add_reader(&mut self, offset: i64, isolation: Isolation, waiter: &Arc<Notify>) {
        if self.readers.len() >= self.readers_swept_at.max(READERS_SWEPT_AT_LEAST) {
            self.readers.retain(|reader| reader.waiter.strong_count() > 0);
            self.readers_swept_at = 2 * self.readers.len();
        }
        self.readers.push(Reader { offset, isolation, waiter: Arc::downgrade(waiter) });
    }

    /// How many readers wait.
    #[cfg(test)]
    pub fn reader_count(&self) -> usize {
        self.readers.len()
    }

    /// Removes and returns the readers for which there is something to read, according to `readable`.
    pub fn readers(&mut self, readable: impl Fn(i64, Isolation) -> bool) -> Vec<Arc<Notify>> {
        if self.readers.is_empty() {
            return Vec::new();
        }
        let taken = self.readers.extract_if(.., |reader| {
            reader.waiter.strong_count() == 0 || readable(reader.offset, reader.isolation)
        });
        taken.filter_map(|reader| reader.waiter.upgrade()).collect()
    }
}
