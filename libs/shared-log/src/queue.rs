//! Batches concurrent writers of one log: the first writer writes the entries of all, since a write of many
//! entries takes no longer than a write of one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// What is to be written next. Each writer joins, takes the log's lock, and either finds its entries written
/// by another, or writes everything that waits.
pub struct Queue<T>(Mutex<Vec<Weak<Waiting<T>>>>);

/// Entries of one writer. They leave the queue when it drops them: nobody writes what nobody waits for.
pub struct Waiting<T> {
    /// What to write.
    pub item: T,
    is_written: AtomicBool,
}

impl<T> Queue<T> {
    /// Joins the end of the queue.
    pub fn join(&self, item: T) -> Arc<Waiting<T>> {
        let waiting = Arc::new(Waiting { item, is_written: AtomicBool::new(false) });
        self.0.lock().push(Arc::downgrade(&waiting));
        waiting
    }

    /// Everything that waits, first one first. It goes on waiting until [`Queue::written`]: if a write fails
    /// or is dropped, each writer tries for itself.
    pub fn waiting(&self) -> Vec<Arc<Waiting<T>>> {
        let mut queue = self.0.lock();
        let all: Vec<_> = queue.iter().filter_map(Weak::upgrade).filter(|one| !one.is_written()).collect();
        *queue = all.iter().map(Arc::downgrade).collect();
        all
    }

    /// These are in the log.
    pub fn written(&self, all: &[Arc<Waiting<T>>]) {
        all.iter().for_each(|one| one.is_written.store(true, Ordering::Release));
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue(Mutex::default())
    }
}

impl<T> Waiting<T> {
    /// Whether another writer has written it.
    pub fn is_written(&self) -> bool {
        self.is_written.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_is_written_once_in_order_and_not_for_a_writer_that_has_gone() {
        let queue = Queue::default();
        let items = |all: &[Arc<Waiting<i32>>]| all.iter().map(|one| one.item).collect::<Vec<_>>();
        let (first, gone, third) = (queue.join(1), queue.join(2), queue.join(3));
        drop(gone);
        let all = queue.waiting();
        assert_eq!(items(&all), [1, 3]);
        assert_eq!(items(&queue.waiting()), [1, 3], "the write has failed");
        queue.written(&all);
        let fourth = queue.join(4);
        assert!(first.is_written() && third.is_written() && !fourth.is_written());
        assert_eq!(items(&queue.waiting()), [4]);
    }
}
