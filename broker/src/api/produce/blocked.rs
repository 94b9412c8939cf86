//! Writes the WAL early for a producer that has reached its limit of requests in flight.

use towpath_env::Env;

use super::{Accepted, TopicAppends};
use crate::api::dispatch::Call;
use crate::request::produce::ProduceData;
use crate::server::{Produced, ProducesInFlight};

/// Counts a request as in flight until it is dropped.
pub(super) struct Awaited {
    produces: ProducesInFlight,
    env: Env,
}

/// The size of the request's largest batch; `None` if the producer does not wait for a batching delay.
pub(super) fn largest_batch(call: &Call, request: &ProduceData) -> Option<usize> {
    let waits = request.acks != 0 && call.broker.partitions.shared.wal.is_batching();
    waits.then(|| request.record_ranges().map(|range| range.len()).max())?
}

/// Forwarded and rejected requests do not count, because they do not wait for the WAL.
pub(super) fn track(call: &Call, batch_bytes_max: Option<usize>, topics: &[TopicAppends]) -> Option<Awaited> {
    let batch_bytes_max = batch_bytes_max?;
    let counts = topics.iter().flat_map(|topic| &topic.partitions).map(|(_, outcome)| match outcome {
        Ok(Accepted::Here(_, appended)) => appended.last_offset + 1 - appended.base_offset,
        _ => 0,
    });
    let records = Some(counts.sum::<i64>()).filter(|records| *records > 0)?;
    let (wal, env, produces) =
        (&call.broker.partitions.shared.wal, call.broker.env.clone(), call.client.produces.clone());
    let request =
        Produced { arrived_at: env.elapsed(), wal_end: wal.next_sequence(), batch_bytes_max, records };
    if let Some((below, urgency)) = produces.arrived(request) {
        wal.expedite(below, urgency);
    }
    Some(Awaited { produces, env })
}

impl Drop for Awaited {
    fn drop(&mut self) {
        self.produces.responded(self.env.elapsed());
    }
}
