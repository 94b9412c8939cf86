//! Produce requests of a client whose ID names this broker's zone: the partitions of owners in other zones go
//! through the store.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ProduceResponse, TopicName};
use tokio::sync::oneshot;
use tokio_util::sync::DropGuard;
use towpath_wire::batch::views;
use uuid::Uuid;

use super::{TopicAppends, await_all, blocked, relayed, wait_limit};
use crate::acl::{Operation, Resource};
use crate::api::dispatch::Call;
use crate::request::produce::{PartitionData, ProduceData, TopicData, TopicRef};
use crate::state::BrokerState;
use crate::storage::FlushReason;
use crate::zones::message::Blob;
use crate::zones::placement;
use crate::zones::staging::Head;

/// Owners respond to fronts in this version, whatever the client's is.
pub(super) const RESPONSE_VERSION: i16 = 12;

/// The parts of a request for the owners in other zones, with their records.
#[derive(Default)]
pub(super) struct Remote {
    by_owner: BTreeMap<i32, (ProduceData, Bytes)>,
    requested_ids: RequestedIds,
}

/// The responses of the other owners.
pub(super) struct Staged {
    responses: Vec<oneshot::Receiver<Blob>>,
    requested_ids: RequestedIds,
}

/// The topics that the client has named by their IDs. Owners get names, because [`RESPONSE_VERSION`] has no IDs.
type RequestedIds = BTreeMap<String, Uuid>;

/// Removes the partitions of other zones from `request`.
pub(super) fn split_off(call: &Call, request: &mut ProduceData, frame: &[u8]) -> Remote {
    let (broker, bytes) = (&call.broker, request.record_ranges().map(|range| range.len()).sum());
    if broker.config.rack.is_none() {
        broker.zones.traffic.count(None, bytes);
        return Remote::default();
    }
    let image = broker.metadata.image();
    broker.zones.traffic.count(placement::client_zone(&image, &call.client.client_id), bytes);
    let Some(zone) = call.fronted_zone(None, &image) else { return Remote::default() };
    let access = broker.authorizer.access(&call.client, "Produce");
    let mut by_owner = BTreeMap::<i32, (Vec<TopicData>, BytesMut)>::new();
    let mut requested_ids = RequestedIds::new();
    request.topics.retain_mut(|TopicData { topic, partitions }| {
        // Records that the client may not write never reach the store.
        let found =
            topic.find(&image).filter(|found| access.allows(Operation::Write, Resource::topic(&found.name)));
        let Some(found) = found else { return true };
        if let TopicRef::Id(id) = topic {
            requested_ids.insert(found.name.clone(), *id);
        }
        let topic = TopicRef::Name(found.name.clone());
        partitions.retain(|data| {
            let Some(owner) = placement::remote_owner(&image, (found.id, data.index), zone) else {
                return true;
            };
            let (topics, records) = by_owner.entry(owner).or_default();
            let range = data.records.clone().map(|range| {
                let start = records.len();
                records.extend_from_slice(&frame[range]);
                start..records.len()
            });
            let data = PartitionData { index: data.index, records: range };
            match topics.last_mut().filter(|last| last.topic == topic) {
                Some(last) => last.partitions.push(data),
                None => topics.push(TopicData { topic: topic.clone(), partitions: vec![data] }),
            }
            false
        });
        !partitions.is_empty()
    });
    let parts = by_owner.into_iter().map(|(owner, (topics, records))| {
        let data = ProduceData { transactional_id: request.transactional_id.clone(), topics, ..*request };
        (owner, (data, records.freeze()))
    });
    Remote { by_owner: parts.collect(), requested_ids }
}

impl Remote {
    pub fn record_count(&self) -> i64 {
        let batches = self.by_owner.values().flat_map(|(_, records)| views(records).map_while(Result::ok));
        batches.map(|batch| i64::from(batch.record_count())).sum()
    }

    /// Queues each part for its owner.
    pub fn stage(self, call: &Call, urgency: Option<FlushReason>) -> Staged {
        let sent = self.by_owner.into_iter().map(|(owner, (data, records))| {
            let urgency = data.transactional_id.as_ref().map(|_| FlushReason::Transaction).or(urgency);
            let head = Head { sender: call.sender(), data, urgency };
            call.broker.zones.stage(owner, &head, records, &call.client.staging_failed)
        });
        Staged { responses: sent.collect(), requested_ids: self.requested_ids }
    }
}

impl Staged {
    /// Adds the owners' results to this broker's own. `None`: an outcome is unknown.
    pub async fn merge(self, mut response: ProduceResponse) -> Option<ProduceResponse> {
        for receiver in self.responses {
            let part: ProduceResponse =
                receiver.await.ok()?.decode_response(ApiKey::Produce as i16, RESPONSE_VERSION)?;
            response.throttle_time_ms = response.throttle_time_ms.max(part.throttle_time_ms);
            for mut topic in part.responses {
                if let Some(id) = self.requested_ids.get(topic.name.as_str()) {
                    topic = topic.with_name(TopicName::default()).with_topic_id(*id);
                }
                match response
                    .responses
                    .iter_mut()
                    .find(|known| known.name == topic.name && known.topic_id == topic.topic_id)
                {
                    Some(known) => known.partition_responses.extend(topic.partition_responses),
                    None => response.responses.push(topic),
                }
            }
        }
        Some(response)
    }
}

/// Appends a staged request on its owner. Drops `turn` when the connection's next request may follow.
pub(crate) async fn append_staged(
    call: Call,
    request: ProduceData,
    urgency: Option<FlushReason>,
    records: Bytes,
    turn: DropGuard,
) -> Option<Blob> {
    let limit = wait_limit(&request);
    // The copy keeps a partition's tail from retaining the whole staging object.
    let appended = relayed::append(&call, request, BytesMut::from(&records[..])).await?;
    drop((turn, records));
    if let Some(urgency) = urgency.filter(|_| blocked::appended_records(&appended) > 0) {
        call.broker.partitions.shared.wal.expedite(u64::MAX, urgency);
    }
    respond_to_peer(&call.broker, appended, limit).await
}

pub(super) async fn respond_to_peer(
    broker: &BrokerState,
    appended: Vec<TopicAppends>,
    limit: Duration,
) -> Option<Blob> {
    let mut response = await_all(broker, appended, limit).await;
    response.throttle_time_ms = response.throttle_time_ms.max(broker.partitions.produce_throttle_ms());
    Blob::encode(&response, RESPONSE_VERSION)
}
