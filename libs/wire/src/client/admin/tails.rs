//! Checks that partitions have no records from an offset on.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest};
use kafka_protocol::protocol::Request;

use super::fan_out::{each, outcome, to_leader};
use super::partitions::{OffsetSpec, list_offsets_at};
use super::{Each, fetch_request};
use crate::client::{Client, ClientError, TopicPartition};

/// The last Fetch version that names topics by name.
const BY_NAME_MAX: i16 = 12;
/// The first ListOffsets version that tells where a local log begins: Apache Kafka has it since 3.5, and
/// tiered storage since 3.6.
const LOCAL_START_MIN: i16 = 8;

/// Checks whether partitions have batches from an offset on, with one request per broker. Returns the high
/// watermark of a partition that has none, and `None` for one that may have some: a broker returns only the
/// first batch that it finds among all partitions, so only an empty response is conclusive, and then for all
/// of them.
///
/// Before a partition's local log it proves nothing: a read from tiered storage that takes too long or is
/// throttled comes back empty, without an error (`DelayedRemoteFetch`,
/// `ReplicaManager.handleOffsetOutOfRangeError`).
///
/// # Errors
/// As [`super::list_offsets`].
pub fn empty_tails<'a>(
    client: &'a Client,
    partitions: &'a [(TopicPartition, i64)],
) -> BoxFuture<'a, Result<Each<TopicPartition, Option<i64>>, ClientError>> {
    Box::pin(async move {
        each(client, FetchRequest::KEY, partitions.to_vec(), to_leader, |connection, items| async move {
            let from: BTreeMap<TopicPartition, i64> = items.iter().cloned().collect();
            let request = fetch_request(&items, 1).with_max_wait_ms(0).with_min_bytes(0);
            let version = connection.version_up_to::<FetchRequest>(BY_NAME_MAX)?;
            let answer = connection.send_version(request, version).await?;
            ClientError::check("Fetch", || connection.address().to_owned(), answer.error_code, None)?;
            let mut read = answer.responses.iter().flat_map(|topic| &topic.partitions);
            let any = read.any(|part| part.records.as_ref().is_some_and(|records| !records.is_empty()));
            // A broker that throttles the client returns an empty response without reading.
            if any || answer.throttle_time_ms > 0 {
                return Ok(from.into_keys().map(|id| (id, Ok(None))).collect());
            }
            let mut local_starts = None;
            if connection.version::<ListOffsetsRequest>()? >= LOCAL_START_MIN {
                // After the fetch, since local logs only get shorter; from the same broker, since another
                // one's may be longer.
                let listed = list_offsets_at(&connection, items, OffsetSpec::EarliestLocal).await?;
                local_starts = Some(listed.into_iter().collect::<BTreeMap<_, _>>());
            }
            let is_local = |id: &TopicPartition| {
                local_starts.as_ref().is_none_or(|starts| match (starts.get(id), from.get(id)) {
                    (Some(Ok(start)), Some(from)) => start.offset <= *from,
                    _ => false,
                })
            };
            let mut outcomes = Vec::with_capacity(from.len());
            for topic in &answer.responses {
                for part in &topic.partitions {
                    let id = TopicPartition::new(topic.topic.as_str(), part.partition_index);
                    let end = is_local(&id).then_some(part.high_watermark);
                    let empty = outcome("Fetch", &id, part.error_code, end);
                    outcomes.push((id, empty));
                }
            }
            Ok(outcomes)
        })
        .await
    })
}
