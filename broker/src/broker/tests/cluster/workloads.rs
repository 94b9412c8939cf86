//! Clients that check the guarantees of a cluster while they use it. Each repeats a write until it is
//! acknowledged, so it knows exactly what the cluster must contain.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::private::{
    self, GroupOffset, GroupOp, LinkGroupRequest, LinkGroupResponse, LinkGroupState, MirrorAppendPartition,
    MirrorAppendRequest, MirrorAppendResponse, MirrorAppendTopic, Route,
};

use super::client::*;
use super::network::private_frame;
use super::world::ms;
use crate::partition::ProducerEpoch;

pub const PARTITIONS: i32 = 3;

/// What [`probe`] can read.
pub const SUBJECTS: [To; 8] = [
    To::Leader("events", 0),
    To::Leader("events", 1),
    To::Leader("events", 2),
    To::Leader("mirrored", 0),
    To::Group("plain"),
    To::Group("v1"),
    To::Group("v2"),
    To::Any,
];

/// A step of the producer with this transactional ID.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Begin(&'static str),
    /// An EndTxn request with either outcome.
    End(&'static str),
    Commit(&'static str),
}

#[derive(Default)]
struct Breakpoint {
    step: Option<Step>,
    is_reached: bool,
}

/// What the workloads share.
#[derive(Clone, Default)]
pub struct History {
    pub stop: CancellationToken,
    /// The acknowledged end offset of a partition, committed offset of a group, or (`To::Any`) partition
    /// count of `growing`.
    acknowledged: Arc<Mutex<HashMap<To, i64>>>,
    breakpoint: Arc<Mutex<Breakpoint>>,
    /// The numbers of the committed transactions, by transactional ID, once the workloads have ended.
    pub committed: Arc<Mutex<HashMap<&'static str, Vec<i64>>>>,
}

impl History {
    pub fn acknowledged(&self, subject: To) -> Option<i64> {
        self.acknowledged.lock().get(&subject).copied()
    }

    fn acknowledge(&self, subject: To, value: i64) {
        self.acknowledged.lock().insert(subject, value);
    }

    pub fn stop_before(&self, step: Step) {
        *self.breakpoint.lock() = Breakpoint { step: Some(step), is_reached: false };
    }

    pub fn has_stopped(&self) -> bool {
        self.breakpoint.lock().is_reached
    }

    pub fn resume(&self) {
        *self.breakpoint.lock() = Breakpoint::default();
    }

    async fn before(&self, step: Step) {
        while self.breakpoint.lock().step == Some(step) {
            self.breakpoint.lock().is_reached = true;
            sleep(ms(10)).await;
        }
    }

    /// Waits a random time; `false` once the workloads must stop.
    pub async fn continues(&self, client: &Client, pause_max_ms: u64) -> bool {
        self.stop.run_until_cancelled(sleep(ms(client.network.below(pause_max_ms)))).await.is_some()
    }
}

/// The only producer of a partition, so each record's offset is its sequence number.
pub async fn produce(mut client: Client, history: History, index: i32) {
    let (producer, mut next) = (client.init_producer(None).await, 0);
    while history.continues(&client, 300).await {
        assert_eq!(
            client.produce("events", index, idempotent(producer, next), next).await,
            next,
            "lost or duplicated in events-{index}"
        );
        next += 1;
        history.acknowledge(To::Leader("events", index), next);
    }
    assert_eq!(client.read_all("events", index).await, Vec::from_iter(0..next), "events-{index}");
}

/// A new producer with two batches in flight, of which the previous owner of the partition has rejected the
/// first.
pub async fn produce_after_rejection(mut client: Client, new_owner: i32) {
    let producer = client.init_producer(None).await;
    client.send(new_owner, 10, &produce_request("growing", 0, idempotent(producer, 1), 1)).await;
    for sequence in 0..2 {
        client.produce("growing", 0, idempotent(producer, sequence), sequence).await;
    }
    assert_eq!(client.read_all("growing", 0).await, [0, 1], "reordered in growing-0");
}

pub async fn commit(mut client: Client, history: History) {
    let mut offset = -1;
    while history.continues(&client, 400).await {
        offset += 1;
        client.commit_offset("plain", offset).await;
        history.acknowledge(To::Group("plain"), offset);
    }
    assert_eq!(client.committed_offset("plain").await, offset);
}

/// Each transaction writes its number to two partitions of the topic `id`, and commits it as the offset of
/// the group `id`.
pub async fn transact(mut client: Client, history: History, id: &'static str, is_v2: bool) {
    let mut producer = client.init_producer(Some(id)).await;
    let (mut number, mut sequence, mut committed) = (0, 0, Vec::new());
    while history.continues(&client, 50).await {
        number += 1;
        history.before(Step::Begin(id)).await;
        write_transaction(&mut client, id, is_v2, producer, sequence, number).await;
        sequence += 1;
        let mut commits = client.network.below(3) > 0;
        let request = EndTxnRequest::default()
            .with_transactional_id(text(id))
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(commits);
        if !commits && client.network.below(3) == 0 {
            (producer.epoch, sequence) = (bump_epoch(&mut client, id, producer).await, 0);
            continue;
        }
        history.before(Step::End(id)).await;
        if commits {
            history.before(Step::Commit(id)).await;
        }
        let end = client
            .call(To::Transaction(id), if is_v2 { 5 } else { 3 }, request, |response| response.error_code);
        if is_v2 {
            (producer.epoch, sequence) = (end.await.producer_epoch, 0);
        } else if timeout(ms(1_500), end).await.is_err() {
            // A retry would repair a decision that was lost. This producer gives up, and learns the outcome
            // from its group.
            client = Client::new(client.network.clone());
            (producer.epoch, sequence) = (bump_epoch(&mut client, id, producer).await, 0);
            commits &= client.committed_offset(id).await == number;
        }
        if commits {
            committed.push(number);
            history.acknowledge(To::Group(id), number);
        }
    }
    for index in 0..2 {
        assert_eq!(client.read_all(id, index).await, committed, "torn transaction in {id}-{index}");
    }
    assert_eq!(client.committed_offset(id).await, committed.last().copied().unwrap_or(-1), "offset of {id}");
    history.committed.lock().insert(id, committed);
}

/// Aborts the open transaction, if there is one (KIP-360).
async fn bump_epoch(client: &mut Client, id: &'static str, producer: ProducerEpoch) -> i16 {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(text(id)))
        .with_transaction_timeout_ms(900_000)
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch);
    client.call(To::Transaction(id), 4, request, |response| response.error_code).await.producer_epoch
}

pub async fn write_transaction(
    client: &mut Client,
    id: &'static str,
    is_v2: bool,
    producer: ProducerEpoch,
    sequence: i64,
    number: i64,
) {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let (producer_id, epoch) = (ProducerId(producer.id), producer.epoch);
    if !is_v2 {
        let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
            .with_name(text(id))
            .with_partitions(vec![0, 1]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(id))
            .with_v3_and_below_producer_id(producer_id)
            .with_v3_and_below_producer_epoch(epoch)
            .with_v3_and_below_topics(vec![topic]);
        client
            .call(To::Transaction(id), 3, request, |response| {
                response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            })
            .await;
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(id))
            .with_producer_id(producer_id)
            .with_producer_epoch(epoch)
            .with_group_id(text(id));
        client.call(To::Transaction(id), 3, request, |response| response.error_code).await;
    }
    for index in 0..2 {
        let request = produce_request(id, index, idempotent(producer, sequence).transactional(), number)
            .with_transactional_id(Some(text(id)));
        client.call(To::Leader(id, index), if is_v2 { 12 } else { 10 }, request, produce_error).await;
    }
    let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(number);
    let topic =
        TxnOffsetCommitRequestTopic::default().with_name(text("events")).with_partitions(vec![partition]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(text(id))
        .with_producer_id(producer_id)
        .with_producer_epoch(epoch)
        .with_group_id(text(id))
        .with_topics(vec![topic]);
    client
        .call(To::Group(id), if is_v2 { 5 } else { 3 }, request, |response| {
            response.topics[0].partitions[0].error_code
        })
        .await;
}

/// A link that mirrors records, and moves a group to the cluster and back at the mirror's end offset.
pub async fn cut_over(mut client: Client, history: History) {
    const ROUTES: [Route; 4] = [Route::Source, Route::Draining, Route::Target, Route::Draining];
    let moved = |state: LinkGroupState| (state.route, state.attempt, state.offsets);
    let (mut state, mut end) = (moved(link_group(&mut client, GroupOp::Declare).await), 0);
    while history.continues(&client, 500).await {
        mirror(&mut client, end).await;
        let (from, to) = (ROUTES[end as usize % 4], ROUTES[(end as usize + 1) % 4]);
        end += 1;
        history.acknowledge(To::Leader("mirrored", 0), end);
        assert_eq!(moved(link_group(&mut client, GroupOp::Describe).await), state, "a route went back");
        let offsets = vec![GroupOffset {
            topic: "mirrored".to_owned(),
            partition: 0,
            offset: end,
            leader_epoch: -1,
            metadata: None,
        }];
        state = (Some(to), end as u64, offsets.clone());
        let switch = GroupOp::Route { attempt: end as u64, from, to, offsets, share: None };
        assert_eq!(moved(link_group(&mut client, switch).await), state);
    }
    assert_eq!(client.read_all("mirrored", 0).await, Vec::from_iter(0..end));
}

async fn link_group(client: &mut Client, op: GroupOp) -> LinkGroupState {
    let request = LinkGroupRequest { link: "link".to_owned(), group: "moving".to_owned(), op };
    let read = |body: bytes::Bytes| {
        let response = LinkGroupResponse::decode(&body).unwrap();
        (response.error.map_or(0, |error| error.code), response.state)
    };
    client
        .call_raw(To::Group("moving"), private_frame(private::LINK_GROUP, &request.encode()), read)
        .await
        .unwrap()
}

pub async fn create_mirror(client: &mut Client) {
    use crate::metadata::config::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER_ID};
    client.create_topic("mirrored", 1, &[(MIRROR_LINK, "link"), (MIRROR_SOURCE_CLUSTER_ID, "source")]).await;
}

pub async fn mirror(client: &mut Client, offset: i64) {
    let source_leader_epoch = offset as i32 / 4;
    let records = with_record(BatchBuilder::new(offset).leader_epoch(source_leader_epoch), offset);
    let partition = MirrorAppendPartition {
        index: 0,
        from_offset: offset,
        source_leader_epoch,
        source_log_start: 0,
        source_high_watermark: offset + 1,
        log_end: -1,
        records,
    };
    let topic = MirrorAppendTopic {
        name: "mirrored".to_owned(),
        source_topic_id: uuid::Uuid::nil(),
        partitions: vec![partition],
    };
    let request = MirrorAppendRequest {
        link: "link".to_owned(),
        source_cluster_id: "source".to_owned(),
        timeout_ms: 30_000,
        topics: vec![topic],
    };
    let read = |body| (MirrorAppendResponse::decode(body).unwrap().topics[0].partitions[0].error_code, ());
    client
        .call_raw(
            To::Leader("mirrored", 0),
            private_frame(private::MIRROR_APPEND, &request.encode().concat()),
            read,
        )
        .await;
}

/// Changes the metadata through any broker.
pub async fn grow(mut client: Client, history: History) {
    let mut count = 1;
    while history.continues(&client, 2_000).await {
        count += 1;
        let node_id = client.network.any_broker();
        grow_to(&mut client, &history, node_id, count).await;
    }
}

pub async fn grow_to(client: &mut Client, history: &History, node_id: i32, count: i32) {
    let topic = create_partitions_request::CreatePartitionsTopic::default()
        .with_name(text("growing"))
        .with_count(count)
        .with_assignments(None);
    let response =
        client.send(node_id, 3, &CreatePartitionsRequest::default().with_topics(vec![topic])).await;
    if response.is_some_and(|response| response.results[0].error_code == 0) {
        history.acknowledge(To::Any, count.into());
    }
}

pub async fn reassign(mut client: Client, history: History) {
    const TOPICS: [&str; 6] = ["events", "v1", "v2", "mirrored", "__consumer_offsets", "__transaction_state"];
    let network = client.network.clone();
    while history.continues(&client, 600).await {
        let to = (network.below(5) > 0).then(|| network.any_broker());
        client.pin(TOPICS[network.below(6) as usize], network.below(3) as i32, to).await;
    }
}

/// Reads from one broker, even a paused or fenced one. A response must include all that was acknowledged
/// before the request.
pub async fn probe(mut client: Client, history: History, node_id: i32, subject: To) {
    let network = client.network.clone();
    client.request_timeout = ms(8_000);
    let Some(floor) = history.acknowledged(subject) else { return };
    let found = match subject {
        To::Leader(topic, index) => {
            let from = (floor - network.below(8) as i64).max(0);
            let Some(response) = client.send(node_id, 12, &fetch_request(topic, index, from)).await else {
                return;
            };
            let data = &response.responses[0].partitions[0];
            assert_ne!(
                data.error_code,
                ResponseError::OffsetOutOfRange.code(),
                "{subject:?} on broker {node_id}"
            );
            for (expected, record) in (from..).zip(committed(data).0) {
                assert_eq!(record, (expected, expected), "{subject:?} on broker {node_id}");
            }
            (data.error_code == 0).then_some(data.high_watermark)
        }
        To::Group(group) => {
            let response = client.send(node_id, 7, &offset_fetch_request(group)).await;
            response
                .filter(|response| offset_fetch_error(response) == 0)
                .map(|response| response.topics[0].partitions[0].committed_offset)
        }
        _ => client.partitions(node_id, "growing").await.map(|partitions| partitions.len() as i64),
    };
    assert!(
        found.is_none_or(|found| found >= floor),
        "stale {subject:?} on broker {node_id}: {found:?} after {floor}"
    );
}
