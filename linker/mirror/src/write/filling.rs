//! Advances an empty partition of a Kafka target to the source's log start offset, with empty records that
//! are deleted at once.
//!
//! Each step writes one batch of these *fillers* in a transaction, aborts it, and sends DeleteRecords. So the
//! log never has more than one batch, and a `read_committed` consumer receives nothing. The log's offsets are
//! the only state.
//!
//! A topic that is only compacted rejects DeleteRecords, and must keep its log start offset: a stored offset
//! before it would be out of range. Its fillers stay until the log cleaner removes them as aborted records.
//!
//! A coordinator can write an abort marker twice. Each step therefore begins at the observed end offset, and
//! the last offsets are filled with WriteTxnMarkers if the target allows that.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::Semaphore;
use towpath_linker_base::cluster::removal::{not_permitted, remove_records, remove_records_on_leader};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::padding_id_prefix;
use towpath_plans::removal::{Basis, Permit, Removal, authorize};
use towpath_wire::batch::{Batch, BatchBuilder, Codec, split};
use towpath_wire::client::admin::{OffsetSpec, ProducerIdentity, list_offset, read_batches};
use towpath_wire::client::{ClientError, Connection, Records, To, TopicPartition};

use super::empty_transactions::Producer;
use super::identical::{SLOTS, slot_of};
use super::padding;
use super::producer::{ACKS, RESPONSE_TIMEOUT};
use crate::Mirror;
use crate::outgoing_batches::DECOMPRESSED_BATCH_BYTES_MAX;

/// Kafka keeps an object for each record of a compressed batch while it validates the batch: about 10 MB of
/// heap for this many.
const BATCH_RECORDS_MAX: i64 = 100_000;
/// Limits that heap for all families together.
static BATCHES_IN_FLIGHT: Semaphore = Semaphore::const_new(2 * SLOTS);
/// A step needs up to two offsets besides its records, so a batch also takes a remainder of this size.
const REMAINDER_MAX: i64 = 2;
/// The last offsets, which no transaction is meant to fill. They absorb repetitions of its marker.
const RESERVED_OFFSETS: i64 = 8;
/// Kafka measures `segment.ms` from a segment's first timestamp, so the first mirrored record begins a new
/// segment.
const TIMESTAMP_MS: i64 = 1;
/// A compacted topic rejects a null key.
const KEY: &[u8] = b"";

/// The transactional producers that fill the partitions of one link.
pub struct Fillers([tokio::sync::Mutex<Filler>; SLOTS]);

/// What removes the fillers of a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Disposal {
    DeleteRecords,
    LogCleaner,
}

pub struct Filler {
    mirror: Arc<Mirror>,
    producer: Producer,
    /// The partition of the last step, to which the following fields apply.
    id: Option<TopicPartition>,
    disposal: Disposal,
    /// The fillers before this offset are left to the log cleaner, and are not read again.
    checked_to: i64,
    /// A broker mutes a throttled connection, so the abort and the deletion use other ones.
    connection: Option<Arc<Connection>>,
    /// For the requests to the leader that must not be retried.
    control_connection: Option<Arc<Connection>>,
    /// Whether the target accepts WriteTxnMarkers. It is checked again for each topic.
    may_write_markers: Option<bool>,
    /// A broker that recompresses checks the size of the result, so the limit is learned from rejections.
    records_max: i64,
    /// The first batch has one record. If it were rejected for its size, a marker would begin the segment;
    /// see [`TIMESTAMP_MS`].
    is_first: bool,
    codec: Codec,
    needs_current_time: bool,
}

/// The result of one step.
pub struct Filled {
    /// The log ends here.
    pub end: i64,
    /// The time until the target's quota allows the next step.
    pub throttle: Duration,
}

/// An observation: before this offset, the log has only markers and batches that were read or acknowledged as fillers.
#[derive(Clone, Copy)]
struct OnlyFillers {
    before: i64,
}

impl OnlyFillers {
    fn permit(self, id: &TopicPartition, before: i64) -> Option<Permit> {
        let removal = Removal::Records { partition: id.partition, before };
        authorize(&id.topic, removal, Basis::NothingRetained { before: self.before })
    }
}

struct Written {
    fillers: OnlyFillers,
    throttle: Duration,
}

impl Fillers {
    pub fn new(mirror: &Arc<Mirror>) -> Fillers {
        Fillers(std::array::from_fn(|slot| {
            let transactional_id = format!("{}filling-{slot}", padding_id_prefix(&mirror.link));
            tokio::sync::Mutex::new(Filler {
                mirror: mirror.clone(),
                producer: Producer::new(&mirror.target, transactional_id),
                id: None,
                disposal: Disposal::DeleteRecords,
                checked_to: 0,
                connection: None,
                control_connection: None,
                may_write_markers: None,
                records_max: BATCH_RECORDS_MAX,
                is_first: true,
                codec: Codec::Zstd,
                needs_current_time: false,
            })
        }))
    }

    pub async fn of(&self, id: &TopicPartition, disposal: Disposal) -> tokio::sync::MutexGuard<'_, Filler> {
        let mut filler = self.0[slot_of(id)].lock().await;
        if filler.id.replace(id.clone()).is_some_and(|last| last.topic != id.topic) {
            filler.records_max = BATCH_RECORDS_MAX;
            filler.needs_current_time = false;
            filler.may_write_markers = None;
        }
        filler.disposal = disposal;
        filler.checked_to = 0;
        filler.connection = None;
        filler.control_connection = None;
        filler.is_first = true;
        filler
    }
}

impl Filler {
    /// Aborts and deletes what an interrupted step has left, up to the first record of another producer.
    /// Returns the remaining log.
    ///
    /// # Errors
    /// The target fails.
    pub async fn delete_fillers(&mut self, id: &TopicPartition) -> Result<Range<i64>, LinkerError> {
        self.producer.initialize().await.map_err(failed(id))?;
        let unchecked = self.offset(id, OffsetSpec::Earliest).await?.max(self.checked_to);
        let log = unchecked..self.offset(id, OffsetSpec::LogEnd).await?;
        let fillers = self.read_fillers(id, OnlyFillers { before: log.start }, log.end).await?;
        let start = fillers.before.min(log.end);
        // Also sent for an empty log, so that no filler is written which the link may not delete.
        let permit = fillers.permit(id, start).ok_or_else(|| failed(id)(not_permitted(&id.topic)))?;
        self.delete(id, permit, start).await?;
        Ok(start..log.end)
    }

    /// As [`Filler::delete_fillers`], and returns the end offset of the empty log.
    ///
    /// # Errors
    /// The target fails, or another producer has written to the partition.
    pub async fn clean(&mut self, id: &TopicPartition) -> Result<i64, LinkerError> {
        let log = self.delete_fillers(id).await?;
        if log.is_empty() {
            return Ok(log.end);
        }
        Err(self.written_by_another_producer(id, log.start))
    }

    /// The offsets of the batch of fillers that another producer's record has overtaken, if `log` has one.
    ///
    /// # Errors
    /// The target fails.
    pub async fn remaining_fillers(
        &self,
        id: &TopicPartition,
        log: Range<i64>,
    ) -> Result<Option<Range<i64>>, LinkerError> {
        self.first_batch(id, log, has_fillers).await.map_err(failed(id))
    }

    /// The offset of the first batch within `log` that still has records.
    ///
    /// # Errors
    /// The target fails.
    pub async fn first_record(
        &self,
        id: &TopicPartition,
        log: Range<i64>,
    ) -> Result<Option<i64>, LinkerError> {
        let first = self.first_batch(id, log, |batch| batch.record_count() > 0).await;
        Ok(first.map_err(failed(id))?.map(|offsets| offsets.start))
    }

    /// Appends one marker, with which the broker can begin a new segment.
    ///
    /// # Errors
    /// The target fails.
    pub async fn write_marker(&mut self, id: &TopicPartition) -> Result<(), LinkerError> {
        let identity = self.producer.initialize().await.map_err(failed(id))?;
        self.producer.add(identity, vec![id.clone()]).await.map_err(failed(id))?;
        self.producer.abort(identity).await.map_err(failed(id))
    }

    /// Fills the first of `offsets`. The log must have no other records, and end at their start.
    ///
    /// # Errors
    /// As [`Filler::clean`].
    pub async fn step(&mut self, id: &TopicPartition, offsets: Range<i64>) -> Result<Filled, LinkerError> {
        let reserved = self.reserved_offsets(id).await?;
        // A transaction needs two offsets. The log begins with one whenever it fits; see `TIMESTAMP_MS`.
        let transaction_min = if self.is_first { 2 } else { reserved + 2 };
        if reserved > 0 && offsets.end - offsets.start < transaction_min {
            self.pad_up_to(id, offsets.end).await?;
            return Ok(Filled { end: self.clean(id).await?, throttle: Duration::ZERO });
        }
        let _permit = BATCHES_IN_FLIGHT.acquire().await;
        // A new epoch fences a delayed batch of an earlier step, and begins at sequence number 0.
        let identity = self.producer.initialize().await.map_err(failed(id))?;
        self.producer.add(identity, vec![id.clone()]).await.map_err(failed(id))?;
        // The abort marker takes one offset. Some implementations also use one to begin a transaction.
        let room = (offsets.end - self.offset(id, OffsetSpec::LogEnd).await? - 1).max(0);
        let missing = (room - reserved).max(room.min(1));
        let limit = if std::mem::take(&mut self.is_first) { 1 } else { self.records_max };
        let records = if missing <= limit + REMAINDER_MAX { missing } else { limit };
        let written = if records > 0 {
            self.produce(id, identity, offsets.start, records).await
        } else {
            Ok(Written { fillers: OnlyFillers { before: offsets.start }, throttle: Duration::ZERO })
        };
        if written.is_ok() {
            towpath_linker_base::failpoint::reach(|| "filling:written".into());
        }
        self.producer.abort(identity).await.map_err(failed(id))?;
        let mut end = self.offset(id, OffsetSpec::Latest).await?;
        // The number of new offsets proves nothing: a high watermark that lags can omit the marker, and include
        // another producer's record instead.
        let permit = match &written {
            Ok(written) => self.read_fillers(id, written.fillers, end).await?.permit(id, end),
            Err(_) => None,
        };
        let is_complete = end == offsets.start + records + 1;
        match permit {
            Some(permit) if is_complete && end < offsets.end && self.disposal == Disposal::DeleteRecords => {
                self.delete_on_leader(id, permit, end).await?
            }
            Some(permit) if is_complete => self.delete(id, permit, end).await?,
            Some(_) | None => end = self.clean(id).await?,
        }
        let error = match written {
            Ok(Written { throttle, .. }) => return Ok(Filled { end, throttle }),
            Err(error) => error,
        };
        match error.code() {
            Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge)
                if records > 1 + REMAINDER_MAX =>
            {
                self.records_max = records / 2;
            }
            Some(ResponseError::UnsupportedCompressionType) if self.codec != Codec::None => {
                self.codec = Codec::None
            }
            Some(ResponseError::InvalidTimestamp) if !self.needs_current_time => {
                self.needs_current_time = true
            }
            _ => return Err(error),
        }
        Ok(Filled { end, throttle: Duration::ZERO })
    }

    /// None are reserved if only transactions can fill them.
    async fn reserved_offsets(&mut self, id: &TopicPartition) -> Result<i64, LinkerError> {
        if self.may_write_markers.is_none() {
            let is_allowed = padding::may_write_markers(&self.mirror.target, &id.topic).await;
            self.may_write_markers = Some(is_allowed.map_err(failed(id))?);
        }
        Ok(if self.may_write_markers == Some(true) { RESERVED_OFFSETS } else { 0 })
    }

    async fn pad_up_to(&mut self, id: &TopicPartition, end: i64) -> Result<(), LinkerError> {
        let count = end - self.offset(id, OffsetSpec::LogEnd).await?;
        if count <= 0 {
            return Ok(());
        }
        let request = padding::request([(id, count)].into_iter(), self.mirror.env.now_ms());
        let response = self.control_connection(id).await?.send(request).await;
        let written = response.and_then(|response| padding::check_written(&response, id, count));
        if written.is_err() {
            // The permission may have been revoked.
            self.may_write_markers = None;
        }
        written.map_err(failed(id))
    }

    async fn control_connection(&mut self, id: &TopicPartition) -> Result<Arc<Connection>, LinkerError> {
        let leader = To::Leader(id.topic.clone(), id.partition);
        let connection = match self.control_connection.take().filter(|open| open.is_usable()) {
            Some(open) => open,
            None => self.mirror.target.connection(leader).await.map_err(failed(id))?,
        };
        self.control_connection = Some(connection.clone());
        Ok(connection)
    }

    async fn produce(
        &mut self,
        id: &TopicPartition,
        identity: ProducerIdentity,
        log_start: i64,
        records: i64,
    ) -> Result<Written, LinkerError> {
        let (env, target) = (&self.mirror.env, &self.mirror.target);
        let timestamp_ms = if self.needs_current_time { env.now_ms() } else { TIMESTAMP_MS };
        let mut batch = BatchBuilder::new(0)
            .producer(identity.producer_id, identity.producer_epoch, 0)
            .transactional()
            .codec(self.codec);
        let building = move || {
            for _ in 0..records {
                batch.append(timestamp_ms, Some(KEY), None, &[]);
            }
            batch.build()
        };
        let bug = |error: &dyn std::error::Error| LinkerError::Bug(format!("fillers: {error}"));
        let batch = env
            .bulk()
            .run_blocking(building)
            .await
            .map_err(|error| bug(&error))?
            .map_err(|error| bug(&error))?;
        let request = [Records { topic: id.topic.clone(), partition: id.partition, batches: batch.freeze() }];
        let connection = match self.connection.take().filter(|open| open.is_usable()) {
            Some(open) => open,
            None => {
                target.connection(To::Leader(id.topic.clone(), id.partition)).await.map_err(failed(id))?
            }
        };
        // Fillers behind another producer's record cannot be deleted. Kafka has no conditional append, so
        // this check comes as late as possible.
        let end = self.offset(id, OffsetSpec::LogEnd).await?;
        let mut fillers = self.read_fillers(id, OnlyFillers { before: log_start }, end).await?;
        if fillers.before < end {
            return Err(self.written_by_another_producer(id, fillers.before));
        }
        let transactional_id = Some(self.producer.transactional_id.as_str());
        let pending = connection.begin_produce_as(transactional_id, ACKS, RESPONSE_TIMEOUT, &request).await;
        let response =
            pending.map_err(failed(id))?.wait_within(RESPONSE_TIMEOUT).await.map_err(failed(id))?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let code = result.map_or(ResponseError::RequestTimedOut.code(), |result| result.error_code);
        ClientError::check("Produce", || id.to_string(), code, None).map_err(failed(id))?;
        self.connection = Some(connection);
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        self.mirror.metrics.target_throttled_seconds.inc_by(throttle.as_secs_f64());
        if result.is_some_and(|result| result.base_offset == fillers.before) {
            fillers.before += records;
        }
        Ok(Written { fillers, throttle })
    }

    /// Extends `known` by reading the log, up to `end` or the first record of another producer.
    async fn read_fillers(
        &self,
        id: &TopicPartition,
        known: OnlyFillers,
        end: i64,
    ) -> Result<OnlyFillers, LinkerError> {
        let other = self.first_batch(id, known.before..end, |batch| !has_fillers(batch)).await;
        Ok(OnlyFillers { before: other.map_err(failed(id))?.map_or(end, |offsets| offsets.start) })
    }

    /// The offsets of the first matching batch that is not a marker.
    async fn first_batch(
        &self,
        id: &TopicPartition,
        mut log: Range<i64>,
        matches: fn(&Batch) -> bool,
    ) -> Result<Option<Range<i64>>, ClientError> {
        while let Some(read) = read_batches(&self.mirror.target, id, log.clone(), false).await? {
            for batch in split(read.records).map_while(Result::ok) {
                if !batch.is_control() && matches(&batch) {
                    return Ok(Some(batch.base_offset()..batch.next_offset()));
                }
                log.start = batch.next_offset();
            }
        }
        Ok(None)
    }

    async fn offset(&self, id: &TopicPartition, spec: OffsetSpec) -> Result<i64, LinkerError> {
        Ok(list_offset(&self.mirror.target, id, spec).await.map_err(failed(id))?.offset)
    }

    /// Deletes without waiting for the followers, which receive the new log start offset with the next batch.
    /// An idle follower would respond only after `replica.fetch.wait.max.ms`.
    ///
    /// A new leader may still have these fillers. The partition's last deletion includes them, and waits.
    async fn delete_on_leader(
        &mut self,
        id: &TopicPartition,
        permit: Permit,
        before: i64,
    ) -> Result<(), LinkerError> {
        let connection = self.control_connection(id).await?;
        let response = remove_records_on_leader(&connection, &permit).await;
        if response.is_ok() && self.offset(id, OffsetSpec::Earliest).await? >= before {
            return Ok(());
        }
        self.control_connection = None;
        self.delete(id, permit, before).await
    }

    async fn delete(&mut self, id: &TopicPartition, permit: Permit, before: i64) -> Result<(), LinkerError> {
        if self.disposal == Disposal::LogCleaner {
            self.checked_to = before;
            return Ok(());
        }
        let mut outcomes = remove_records(&self.mirror.target, &[permit]).await.map_err(failed(id))?;
        outcomes.remove(id).transpose().map(drop).map_err(failed(id))
    }

    fn written_by_another_producer(&self, id: &TopicPartition, offset: i64) -> LinkerError {
        let removal = match self.disposal {
            Disposal::DeleteRecords => "remove them with kafka-delete-records.sh",
            Disposal::LogCleaner => {
                "copy the topic again, as in docs/guides/linking.md#copying-a-topic-again"
            }
        };
        LinkerError::refused(
            format!("another producer has written to {id} on the target, at offset {offset}"),
            format!("stop that producer, save its records, and {removal}"),
        )
    }
}

fn has_fillers(batch: &Batch) -> bool {
    batch.is_transactional()
        && batch.records(DECOMPRESSED_BATCH_BYTES_MAX).is_ok_and(|mut records| {
            records.all(|record| {
                record.is_ok_and(|it| {
                    it.key.as_deref() == Some(KEY) && it.value.is_none() && it.headers.is_empty()
                })
            })
        })
}

fn failed(id: &TopicPartition) -> impl FnOnce(ClientError) -> LinkerError {
    LinkerError::cluster(Side::Target, format!("fill {id}"))
}
