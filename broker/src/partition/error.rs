//! The errors of a partition's append, read and administrative operations, as Kafka error codes.

use std::fmt;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use uuid::Uuid;

use crate::storage::WalError;

/// A partition as people and logs name it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionName {
    /// The topic's name.
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    /// The partition's index.
    pub index: i32,
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// Why an append (ordinary or mirrored) or DeleteRecords was refused.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{partition}: {reason}")]
pub struct AppendError {
    /// Where.
    pub partition: PartitionName,
    /// What.
    pub reason: Refusal,
}

/// The reasons of an [`AppendError`]. Offsets are of the partition that the error names.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Refusal {
    /// Bytes that are not record batches, or a CRC that does not match.
    #[error("{0}")]
    Corrupt(String),
    /// A batch in a format older than 2 (those are converted before they get here).
    #[error("batch of message format {magic}; fix: send message format 2")]
    OldFormat {
        /// The magic byte found.
        magic: i8,
    },
    /// A batch larger than the topic's `max.message.bytes`.
    #[error(
        "the batch has {size_bytes} bytes, but the topic accepts at most {bytes_max}; fix: raise max.message.bytes"
    )]
    TooLarge {
        /// Size of the batch.
        size_bytes: usize,
        /// The topic's limit.
        bytes_max: usize,
    },
    /// A batch that no Kafka producer may send.
    #[error("invalid record batch: {0}")]
    Invalid(String),
    /// Single records that the topic does not accept. The batch is refused as a whole.
    #[error(transparent)]
    Records(#[from] RejectedRecords),
    /// A gap or a step back in an idempotent producer's sequence numbers.
    #[error("producer {producer_id} sent sequence {found}, expected {expected}")]
    OutOfOrderSequence {
        producer_id: i64,
        /// The next sequence number.
        expected: i32,
        /// The one that came.
        found: i32,
    },
    /// Other records under the ID and the sequence numbers of a stored batch.
    #[error(
        "another producer has used the ID {producer_id} with these sequence numbers; fix: bump the epoch"
    )]
    SharedProducerId { producer_id: i64 },
    /// A producer epoch below the one known: a newer instance of that producer is active.
    #[error("producer {producer_id} sent epoch {found}, but the current epoch is {current}")]
    ProducerEpoch {
        producer_id: i64,
        /// The epoch known.
        current: i16,
        /// The epoch that came.
        found: i16,
    },
    /// A marker of a coordinator that another one has replaced.
    #[error("the marker has coordinator epoch {found}, but the current epoch is {current}")]
    CoordinatorEpoch { current: i32, found: i32 },
    /// A transactional batch that the transaction coordinator has not verified.
    #[error("a transactional batch must be the only batch of its partition in a request")]
    Transactional,
    /// A batch outside of a transaction, from a producer that has one open.
    #[error("producer {producer_id} has an open transaction, but the batch is not transactional")]
    OutsideTransaction { producer_id: i64 },
    /// A transaction on a topic that a link mirrors.
    #[error(
        "link {link:?} mirrors this topic, and the broker cannot forward transactions to its source; fix: add that cluster under \
         `sources:` in the broker configuration, and see `towpath cutover {link} --producers`"
    )]
    LinkedTransaction { link: String },
    /// An ordinary produce or DeleteRecords on a mirror topic.
    #[error(
        "only link {link:?} may write to this mirror topic; fix: produce to the source, or add that cluster under \
         `sources:` in the broker configuration"
    )]
    Mirrored {
        /// The link that owns the topic.
        link: String,
    },
    /// A mirrored append to a topic that is no mirror, or another link's.
    #[error("not a mirror topic of link {link:?}; fix: check the plan's topics")]
    NotMirror {
        /// The link that asked.
        link: String,
    },
    /// The source is not the one this topic mirrors.
    #[error(
        "the source differs from the one that was mirrored: {0}; fix: point the link at the original cluster, or \
         re-create the mirror topic if the source topic was re-created"
    )]
    IdentityChanged(String),
    /// A mirrored batch that lies below what this partition already covers, without being a replay of it.
    #[error("mirrored batch {base_offset}..={last_offset} begins before the log's end {log_end}")]
    OffsetBackward {
        /// First offset of the batch.
        base_offset: i64,
        /// Last offset of the batch.
        last_offset: i64,
        /// Our end.
        log_end: i64,
    },
    /// The batches begin after our end, so an offset range before them is missing; or one spans our end.
    #[error(
        "mirrored batches were fetched from offset {from_offset}, but the log ends at {log_end}; fix: fetch from the \
         log's end"
    )]
    Gap {
        /// Where the link fetched from.
        from_offset: i64,
        /// Our end.
        log_end: i64,
    },
    /// The source sent other content for offsets that this partition holds. The partition is halted.
    #[error(
        "at offset {offset} the source differs from what was mirrored ({what}): it lost or rewrote records; fix: compare with `towpath diff FAMILY`, then re-create the mirror topic"
    )]
    Mismatch {
        /// First offset that differs.
        offset: i64,
        /// What differs.
        what: String,
    },
    /// An earlier mismatch halted this partition.
    #[error("halted since {since_ms} ms: {reason}")]
    Halted {
        /// UTC milliseconds of the halt.
        since_ms: i64,
        /// Why.
        reason: String,
    },
    /// A mirrored producer ID needs a translation, which a running broker of the cluster does not know.
    #[error("broker {node_id} has an older version, which confuses the producer IDs of two bundled clusters")]
    OlderBroker { node_id: i32 },
    /// The requested offset is outside of the log.
    #[error("offset {offset} is outside of {log_start}..={high_watermark}")]
    OffsetOutOfRange {
        /// The offset asked for.
        offset: i64,
        /// First offset available.
        log_start: i64,
        high_watermark: i64,
    },
    /// Too many bytes wait for the WAL, or for their upload to the object store.
    #[error(
        "throttled: {waiting_bytes} bytes are waiting for {what}, and the limit is {limit_bytes}; fix: retry, and \
         check the store's latency"
    )]
    Throttled {
        /// What they wait for.
        what: &'static str,
        /// How many.
        waiting_bytes: u64,
        /// The bound.
        limit_bytes: u64,
    },
    /// The WAL accepts no records now.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The store or the metadata log could not be read or written.
    #[error("{0}")]
    Store(String),
    #[error("the partition has moved to another broker")]
    Moved,
    /// A batch that would overtake a rejected one, for example after a change of owner.
    #[error("an earlier batch of producer {producer_id} has not arrived yet; fix: retry")]
    EarlierBatchMissing { producer_id: i64 },
    /// The topic was deleted meanwhile.
    #[error("the topic was deleted")]
    Deleted,
}

/// Why a topic does not accept a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// Compaction goes by key.
    #[error("a compacted topic does not accept records without a key")]
    NoKey,
    /// Outside of the topic's `message.timestamp.*.max.ms`.
    #[error(
        "timestamp {timestamp_ms} is outside the range that the topic accepts; fix: check the topic's \
         message.timestamp.* configs"
    )]
    Timestamp {
        /// The timestamp found.
        timestamp_ms: i64,
    },
    /// Only a broker sets LogAppendTime.
    #[error("its timestamp type is LogAppendTime, which only a broker may set; fix: send CreateTime")]
    TimestampType,
}

/// The records for which a batch is refused, as Kafka names them to the producer (KIP-467).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRecords {
    /// The index in the batch and the fault of each, in order. Never empty, and capped for very large
    /// batches.
    pub records: Vec<(i32, RecordFault)>,
    /// How many records the batch has.
    pub batch_records: i32,
}

impl RejectedRecords {
    /// One error code for all: that of an invalid timestamp, if there is one.
    fn code(&self) -> i16 {
        if self.records.iter().all(|(_, fault)| *fault == RecordFault::NoKey) {
            ResponseError::InvalidRecord.code()
        } else {
            ResponseError::InvalidTimestamp.code()
        }
    }
}

impl std::error::Error for RejectedRecords {}

impl fmt::Display for RejectedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of the batch's {} records are invalid", self.records.len(), self.batch_records)?;
        match self.records.first() {
            Some((index, fault)) => write!(f, ", the first at index {index}: {fault}"),
            None => Ok(()),
        }
    }
}

impl AppendError {
    /// The records at fault, if it is single ones.
    pub fn rejected_records(&self) -> &[(i32, RecordFault)] {
        match &self.reason {
            Refusal::Records(rejected) => &rejected.records,
            _ => &[],
        }
    }

    /// The error code on the wire: Kafka's own, or one of `towpath_wire::private::code`.
    pub fn code(&self) -> i16 {
        use towpath_wire::private::code;
        match &self.reason {
            Refusal::Corrupt(_) => ResponseError::CorruptMessage.code(),
            Refusal::OldFormat { .. } => ResponseError::UnsupportedForMessageFormat.code(),
            Refusal::TooLarge { .. } => ResponseError::MessageTooLarge.code(),
            Refusal::Invalid(_) => ResponseError::InvalidRecord.code(),
            Refusal::Records(records) => records.code(),
            Refusal::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber.code(),
            // Clients bump the epoch and resend (KIP-360), whereas a sequence error is fatal for librdkafka.
            Refusal::SharedProducerId { .. } => ResponseError::UnknownProducerId.code(),
            Refusal::ProducerEpoch { .. } => ResponseError::InvalidProducerEpoch.code(),
            Refusal::CoordinatorEpoch { .. } => ResponseError::TransactionCoordinatorFenced.code(),
            Refusal::Transactional | Refusal::OutsideTransaction { .. } => {
                ResponseError::InvalidTxnState.code()
            }
            Refusal::Mirrored { .. } | Refusal::LinkedTransaction { .. } => {
                ResponseError::PolicyViolation.code()
            }
            Refusal::NotMirror { .. } => code::NOT_MIRROR_TOPIC,
            Refusal::IdentityChanged(_) => code::MIRROR_IDENTITY_CHANGED,
            Refusal::Gap { .. } => code::MIRROR_GAP,
            Refusal::OffsetBackward { .. } => code::MIRROR_OFFSET_BACKWARD,
            Refusal::Mismatch { .. } => code::MIRROR_MISMATCH,
            Refusal::Halted { .. } => code::MIRROR_HALTED,
            Refusal::OlderBroker { .. } => code::PRODUCER_ID_RESERVED,
            Refusal::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange.code(),
            // Every client retries on this one without looking for another leader first.
            Refusal::Throttled { .. } | Refusal::EarlierBatchMissing { .. } => {
                ResponseError::NotEnoughReplicas.code()
            }
            Refusal::Moved => ResponseError::NotLeaderOrFollower.code(),
            Refusal::Wal(_) | Refusal::Store(_) => ResponseError::KafkaStorageError.code(),
            Refusal::Deleted => ResponseError::UnknownTopicOrPartition.code(),
        }
    }
}

/// Why a read was refused.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The offset is below the log start or above the high watermark.
    #[error(
        "{partition}: offset {offset} is outside of {log_start}..={high_watermark}; fix: reset the offset, or let \
         the client's auto.offset.reset do so"
    )]
    OffsetOutOfRange {
        /// Where.
        partition: PartitionName,
        /// The offset asked for.
        offset: i64,
        /// First offset available.
        log_start: i64,
        high_watermark: i64,
    },
    /// A segment could not be read now.
    #[error("{partition} at offset {offset}: {reason}; fix: retry, and check the object store")]
    Store {
        /// Where.
        partition: PartitionName,
        /// The offset asked for.
        offset: i64,
        /// The store's error.
        reason: String,
    },
    /// A segment does not hold what the metadata says it holds.
    #[error("{partition} at offset {offset}: {reason}; fix: repair {object} with `towpath broker audit`")]
    Damaged {
        /// Where.
        partition: PartitionName,
        /// The offset asked for.
        offset: i64,
        object: String,
        /// What is wrong.
        reason: String,
    },
}

impl ReadError {
    /// Kafka's error code on the wire.
    pub fn code(&self) -> i16 {
        match self {
            ReadError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange.code(),
            ReadError::Store { .. } | ReadError::Damaged { .. } => ResponseError::KafkaStorageError.code(),
        }
    }
}
