//! An idempotent or transactional producer that retries as the Java client does.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest,
    ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::Request;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use towpath_plans::Side;
use towpath_wire::batch::BatchBuilder;

use crate::client::{Client, OVERWRITTEN_KEY, Offsets, Result, check, text};
use crate::estate::{ARCHIVE, ESTATE, INPUT, Target, Writes};
use crate::history::note;
use crate::ledger::{Fate, LEDGER, RecordId};
use crate::operator::RECOVERY_MS;
use crate::seed::noise;
use crate::topics;
use crate::world::{now, sleep, within};

static BUSY_UNTIL: AtomicU64 = AtomicU64::new(3_000);
static WOKEN: Notify = Notify::const_new();
/// The size of the next record, until that record has been written; otherwise zero.
static LARGE_RECORD_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Records cause most of a run's work, so the producer writes often only while something happens.
pub fn keep_busy() {
    BUSY_UNTIL.store(now() + 3_000, Relaxed);
    WOKEN.notify_waiters();
}

pub async fn produce_for(seconds: u64) {
    for _ in 0..seconds {
        keep_busy();
        sleep(1_000).await;
    }
}

/// Returns when the running producer has written a record of this size.
pub async fn write_large_record(bytes: usize) {
    note(format_args!("the producer writes a record of {bytes} bytes"));
    LARGE_RECORD_BYTES.store(bytes, Relaxed);
    let deadline = now() + RECOVERY_MS;
    while LARGE_RECORD_BYTES.load(Relaxed) > 0 {
        assert!(now() < deadline, "the large record is not written");
        keep_busy();
        sleep(200).await;
    }
}

pub struct Producer {
    client: Client,
    transactional_id: Option<TransactionalId>,
    /// With the epoch.
    id: Option<(ProducerId, i16)>,
    sequences: BTreeMap<i32, i32>,
    /// Zeros after the ID in the value of the next record.
    extra_bytes: usize,
    retries: u64,
    /// The timestamps of records that were created before they are written.
    pub timestamps_ms: BTreeMap<RecordId, i64>,
}

/// Writes to the input topic until `stop`. The records of one `stream` must keep their order.
pub async fn run(side: Side, stream: usize, stop: CancellationToken) {
    // A direct transaction would block the producer cutover to the bundled broker for 15 minutes.
    let is_direct = ESTATE.target == Target::Bundled && side == Side::Source;
    let is_transactional = ESTATE.writes == Writes::Transactional && !is_direct;
    let mut producer = Producer::new(side, "till", is_transactional);
    let mut partition = 0;
    while !stop.is_cancelled() {
        let large_record_bytes = LARGE_RECORD_BYTES.load(Relaxed);
        producer.extra_bytes = large_record_bytes;
        let records: Vec<RecordId> =
            (0..=noise(3)).map(|_| LEDGER.lock().add(INPUT, partition, stream)).collect();
        let mut written = producer.write(INPUT, partition, &records).await;
        let mut fate = Fate::Acknowledged;
        if is_transactional {
            let commits = written.is_ok() && noise(5) > 0;
            if written.is_ok() {
                sleep(noise(200)).await;
                written = producer.end_transaction(commits).await;
            }
            fate = match (commits, written) {
                (false, _) => Fate::Aborted,
                (true, Ok(())) => Fate::Acknowledged,
                (true, Err(_)) => Fate::Unknown,
            };
        }
        if let Err(error) = written {
            let may_abort = is_transactional && error != ResponseError::MessageTooLarge;
            assert!(may_abort, "the producer on the {side} failed with {error:?}, and loses {records:?}");
            note(format_args!("the transaction of {records:?} failed with {error:?}"));
            producer.initialize().await.unwrap();
        }
        tracing::debug!(%side, partition, ?records, ?fate);
        records.iter().for_each(|id| LEDGER.lock().settle(*id, fate));
        if large_record_bytes > 0 {
            LARGE_RECORD_BYTES.store(0, Relaxed);
        }
        partition = (partition + 1) % topics::partitions(INPUT);
        sleep(noise(900)).await;
        if now() > BUSY_UNTIL.load(Relaxed) {
            within(5_000, stop.run_until_cancelled(WOKEN.notified())).await;
        }
    }
}

impl Producer {
    pub fn new(side: Side, name: &str, is_transactional: bool) -> Producer {
        Producer {
            client: Client::new(side, name),
            transactional_id: is_transactional.then(|| text(name)),
            id: None,
            sequences: BTreeMap::new(),
            extra_bytes: 0,
            retries: 0,
            timestamps_ms: BTreeMap::new(),
        }
    }

    async fn send<R: Request + 'static>(
        &mut self,
        version: i16,
        request: R,
        error_code: fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        loop {
            match self.client.send(version, &request).await.and_then(|it| check(error_code(&it)).map(|()| it))
            {
                Err(error) if error.is_retriable() || error == ResponseError::ConcurrentTransactions => {
                    tracing::debug!(self.client.name, api = R::KEY, ?error);
                }
                result => return result,
            }
            self.retries += 1;
            sleep(250).await;
        }
    }

    /// Also aborts an open transaction.
    pub async fn initialize(&mut self) -> Result<(ProducerId, i16)> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_transaction_timeout_ms(60_000);
        let response = self.send(4, request, |it| it.error_code).await?;
        self.sequences.clear();
        Ok(*self.id.insert((response.producer_id, response.producer_epoch)))
    }

    async fn id(&mut self) -> Result<(ProducerId, i16)> {
        match self.id {
            Some(id) => Ok(id),
            None => self.initialize().await,
        }
    }

    pub async fn write(&mut self, topic: &str, partition: i32, records: &[RecordId]) -> Result<()> {
        let (id, epoch) = self.id().await?;
        let sequence = self.sequences.entry(partition).or_default();
        let mut batch = BatchBuilder::new(0).producer(id.0, epoch, *sequence);
        let has_keys = topics::is_compacted(topic) || topic == ARCHIVE;
        *sequence += records.len() as i32 + i32::from(has_keys);
        if let Some(transactional_id) = self.transactional_id.clone() {
            batch = batch.transactional();
            let topic =
                AddPartitionsToTxnTopic::default().with_name(text(topic)).with_partitions(vec![partition]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(transactional_id)
                .with_v3_and_below_producer_id(id)
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(vec![topic]);
            self.send(3, request, |it| {
                it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
            })
            .await?;
        }
        if has_keys {
            batch.append(self.client.env.now_ms(), Some(OVERWRITTEN_KEY), Some(OVERWRITTEN_KEY), &[]);
        }
        for record in records {
            let id_bytes = (*record as u64).to_be_bytes();
            let key = has_keys.then_some(id_bytes.as_slice());
            let mut value = id_bytes.to_vec();
            value.resize(id_bytes.len() + std::mem::take(&mut self.extra_bytes), 0);
            let timestamp_ms = self.timestamps_ms.remove(record).unwrap_or(self.client.env.now_ms());
            batch.append(timestamp_ms, key, Some(value.as_slice()), &[]);
        }
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch.build().unwrap().freeze()));
        let request = ProduceRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![
                TopicProduceData::default().with_name(text(topic)).with_partition_data(vec![data]),
            ]);
        let retries_before = self.retries;
        let response = self.send(8, request, |it| it.responses[0].partition_responses[0].error_code).await;
        if topic == INPUT && self.retries > retries_before {
            LEDGER.lock().retried.extend(records);
        }
        response.map(drop)
    }

    /// `member` has the group's ID, the member's ID and its generation.
    pub async fn send_offsets(&mut self, member: TxnOffsetCommitRequest, offsets: &Offsets) -> Result<()> {
        let (id, epoch) = self.id().await?;
        let transactional_id = self.transactional_id.clone().unwrap();
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(transactional_id.clone())
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_group_id(member.group_id.clone());
        self.send(3, request, |it| it.error_code).await?;
        let partitions = offsets.iter().map(|(partition, offset)| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
        });
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(text(INPUT))
            .with_partitions(partitions.collect());
        let request = member
            .with_transactional_id(transactional_id)
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_topics(vec![topic]);
        self.send(3, request, |it| it.topics[0].partitions[0].error_code).await.map(drop)
    }

    pub async fn end_transaction(&mut self, commits: bool) -> Result<()> {
        let (id, epoch) = self.id().await?;
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone().unwrap())
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_committed(commits);
        self.send(3, request, |it| it.error_code).await.map(drop)
    }
}
