//! Counts what a partition serves, for the balancer, the status and the metrics.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct Traffic {
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    /// Appended batches, and reads.
    pub requests: AtomicU64,
    /// The same bytes since the last scrape.
    unexported_in: AtomicU64,
    unexported_out: AtomicU64,
    /// The moving average of the source's response time to forwarded requests; 0 before the first one.
    source_ack_us: AtomicU64,
}

impl Traffic {
    pub fn source_acknowledged(&self, took: std::time::Duration) {
        let took_us = took.as_micros() as u64;
        let average = self.source_ack_us().map_or(took_us, |average| (average * 15 + took_us) / 16);
        self.source_ack_us.store(average, Ordering::Relaxed);
    }

    pub fn source_ack_us(&self) -> Option<u64> {
        Some(self.source_ack_us.load(Ordering::Relaxed)).filter(|average| *average > 0)
    }

    pub fn appended(&self, bytes: usize) {
        self.bytes_in.fetch_add(bytes as u64, Ordering::Relaxed);
        self.unexported_in.fetch_add(bytes as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub fn fetched(&self, bytes: usize) {
        self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
        self.unexported_out.fetch_add(bytes as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// The bytes in and out since the previous call.
    pub fn take_unexported(&self) -> (u64, u64) {
        (self.unexported_in.swap(0, Ordering::Relaxed), self.unexported_out.swap(0, Ordering::Relaxed))
    }
}
