//! Writes the WAL early for a producer that has reached its limit of requests in flight.

use towpath_env::Env;

use super::{Accepted, TopicAppends};
use crate::api::dispatch::Call;
use crate::client::{Produced, ProducesInFlight};
use crate::request::produce::ProduceData;
use crate::storage::FlushReason;

/// Counts a request as in flight until it is dropped.
pub(super) struct Awaited {
    /// `None` unless this request has blocked its producer.
    pub urgency: Option<FlushReason>,
    produces: ProducesInFlight,
    env: Env,
}

/// The size of the request's largest batch; `None` if the producer does not wait for a batching delay.
pub(super) fn largest_batch(call: &Call, request: &ProduceData) -> Option<usize> {
    let may_stage = call.broker.config.rack.is_some();
    let waits = request.acks != 0 && (may_stage || call.broker.partitions.shared.wal.is_batching());
    waits.then(|| request.record_ranges().map(|range| range.len()).max())?
}

/// Forwarded and rejected requests do not count, because they do not wait for the WAL.
pub(super) fn appended_records(topics: &[TopicAppends]) -> i64 {
    let counts = topics.iter().flat_map(|topic| &topic.partitions).map(|(_, outcome)| match outcome {
        Ok(Accepted::Here(_, appended)) => appended.last_offset + 1 - appended.base_offset,
        _ => 0,
    });
    counts.sum()
}

/// `records` counts those that wait for the WAL or for a staging object.
pub(super) fn track(call: &Call, batch_bytes_max: usize, records: i64) -> Option<Awaited> {
    if records <= 0 {
        return None;
    }
    let (wal, env, produces) =
        (&call.broker.partitions.shared.wal, call.broker.env.clone(), call.client.produces.clone());
    let request =
        Produced { arrived_at: env.elapsed(), wal_end: wal.next_sequence(), batch_bytes_max, records };
    let blocked = produces.arrived(request);
    if let Some((below, urgency)) = blocked {
        wal.expedite(below, urgency);
    }
    Some(Awaited { urgency: blocked.map(|(_, urgency)| urgency), produces, env })
}

impl Drop for Awaited {
    fn drop(&mut self) {
        self.produces.responded(self.env.elapsed());
    }
}
