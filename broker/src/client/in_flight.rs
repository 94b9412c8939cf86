//! Recognizes a producer that cannot send because it has reached its own limit of requests in flight. The
//! protocol does not report that limit, so the broker infers it from the timing and the sizes of a
//! connection's requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::storage::FlushReason;

/// Kafka's default for `max.in.flight.requests.per.connection`, and its maximum for an idempotent producer.
const USUAL_LIMIT: usize = 5;
/// A producer that has records waiting sends each further request within this time.
const PROMPT: Duration = Duration::from_millis(10);
/// A producer that is silent for this long, and sends promptly after a response, was waiting for that
/// response.
const SILENCE: Duration = Duration::from_millis(40);
/// A batch of more than half of Java's default `batch.size` may have no room for another record.
const FULL_BATCH_BYTES_MIN: usize = 8 << 10;
/// The default `batch.size` of the Java client, kafka-python and aiokafka.
const USUAL_BATCH_BYTES: usize = 16 << 10;

/// A produce request that waits for the WAL.
#[derive(Clone, Copy)]
pub struct Produced {
    pub arrived_at: Duration,
    /// The WAL's sequence number after the request's records.
    pub wal_end: u64,
    pub batch_bytes_max: usize,
    pub records: i64,
}

/// The produce requests of one connection. Cheap to clone.
#[derive(Clone, Default)]
pub struct ProducesInFlight(Arc<Mutex<Window>>);

#[derive(Default)]
struct Window {
    requests: VecDeque<Produced>,
    /// The most requests that were ever in flight.
    peak: usize,
    is_peak_the_limit: bool,
    responded_at: Duration,
    /// Since its last request, the producer has been silent with `peak` requests in flight.
    was_silent: bool,
}

impl ProducesInFlight {
    /// If the producer is now blocked, returns the `wal_end` of its oldest request, whose response unblocks
    /// it. While that request is being written, the others therefore wait, and all requests of the next
    /// window share one put.
    pub fn arrived(&self, request: Produced) -> Option<(u64, FlushReason)> {
        let window = &mut *self.0.lock();
        window.requests.push_back(request);
        let (count, since_response) =
            (window.requests.len(), request.arrived_at.saturating_sub(window.responded_at));
        window.is_peak_the_limit |= std::mem::take(&mut window.was_silent) && since_response <= PROMPT;
        if count > window.peak {
            (window.peak, window.is_peak_the_limit) = (count, count == USUAL_LIMIT);
        }
        if count < window.peak || count > USUAL_LIMIT || !window.is_peak_the_limit {
            return None;
        }
        // If batches can grow, the first one has everything that was waiting, and the others are much
        // smaller.
        let sizes = || window.requests.iter().map(|request| request.batch_bytes_max);
        let are_full = count > 1 && sizes().min()? >= FULL_BATCH_BYTES_MIN.max(sizes().max()? / 2);
        let is_prompt = since_response <= PROMPT * count as u32;
        // Kafka Connect and aiokafka have one request in flight, so there is no other batch to compare with.
        let cannot_grow = request.records == 1
            || (FULL_BATCH_BYTES_MIN..=USUAL_BATCH_BYTES).contains(&request.batch_bytes_max);
        let urgency = if are_full || (is_prompt && count == 1 && cannot_grow) {
            FlushReason::Backlog
        } else {
            is_prompt.then_some(FlushReason::Blocked)?
        };
        Some((window.requests.front()?.wal_end, urgency))
    }

    pub fn responded(&self, now: Duration) {
        let window = &mut *self.0.lock();
        window.was_silent |= window.requests.len() == window.peak
            && window.requests.back().is_some_and(|newest| now >= newest.arrived_at + SILENCE);
        window.requests.pop_front();
        window.responded_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_with_one_request_in_flight_has_a_backlog_if_its_batches_cannot_grow() {
        for (batch_bytes_max, records, expected) in [
            (16_000, 16, FlushReason::Backlog),
            (100, 1, FlushReason::Backlog),
            (2_000, 2, FlushReason::Blocked),
            (200_000, 200, FlushReason::Blocked),
        ] {
            let produces = ProducesInFlight::default();
            let request =
                |ms| Produced { arrived_at: Duration::from_millis(ms), wal_end: 1, batch_bytes_max, records };
            assert_eq!(produces.arrived(request(0)), None);
            produces.responded(Duration::from_millis(250));
            assert_eq!(produces.arrived(request(251)), Some((1, expected)));
        }
    }
}
