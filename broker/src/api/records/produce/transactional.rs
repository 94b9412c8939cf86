//! Appends the transactional batches of a Produce request, if their transaction includes their partitions
//! (KIP-890).

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use tokio::sync::oneshot;
use towpath_wire::batch::{patch_producer, views};
use towpath_wire::client::{Capability, Records};

use super::{Accepted, Failure, Outcome, TIMEOUT_MAX};
use crate::acl::{Operation, Resource};
use crate::api::dispatch::Call;
use crate::authorizer::Access;
use crate::forward::{Acknowledged, Admission, NotForwarded, ProduceSettings};
use crate::partition::mirror::ForwardedAs;
use crate::partition::producers::Written;
use crate::partition::{Origin, Partition, ProducerEpoch, Refusal, Validated};
use crate::transaction::{Counterpart, Enlisting, Forward, MIXED_TRANSACTION, Requester};

const TRANSACTION_ABORTABLE_SINCE: i16 = 11;
/// From this version on, no AddPartitionsToTxn precedes the request.
const IMPLICIT_SINCE: i16 = 12;

/// The transactional records for one partition.
pub(super) struct TransactionalBatch {
    pub partition: Arc<Partition>,
    pub records: BytesMut,
    pub header: Header,
}

#[derive(Clone, Copy)]
pub(super) struct Header {
    producer: ProducerEpoch,
    base_sequence: i32,
}

impl Header {
    /// `None` unless the records begin with a transactional batch.
    pub fn of(records: &[u8]) -> Option<Header> {
        let batch = views(records).next()?.ok().filter(|batch| batch.is_transactional())?;
        let producer = ProducerEpoch { id: batch.producer_id(), epoch: batch.producer_epoch() };
        Some(Header { producer, base_sequence: batch.base_sequence() })
    }
}

/// Returns one outcome per batch, in their order.
pub(super) async fn append(
    call: &Call,
    access: &Access<'_>,
    transactional_id: Option<&str>,
    timeout_ms: i32,
    batches: Vec<TransactionalBatch>,
) -> Vec<Outcome> {
    let version = call.head.api_version;
    let from = match requester(call, access, transactional_id, &batches) {
        Ok(from) => from,
        Err(error) => return batches.iter().map(|_| Err(failure(error, version))).collect(),
    };
    let enlisting = if version >= IMPLICIT_SINCE { Enlisting::Implicit } else { Enlisting::Explicit };
    if batches.iter().any(|batch| is_forwarded(call, &batch.partition)) {
        let timeout = Duration::from_millis(timeout_ms.max(1) as u64).min(TIMEOUT_MAX);
        return Box::pin(forward_all(call, from, enlisting, timeout, batches)).await;
    }
    let starts_at_zero = enlisting == Enlisting::Implicit;
    let origin = Origin::Transaction { starts_at_zero };
    let destinations: Vec<_> =
        batches.iter().map(|batch| (Arc::clone(&batch.partition), batch.header)).collect();
    // Validation may decompress records, so it precedes the lock.
    let mut validated: Vec<Result<Validated, Failure>> = Vec::with_capacity(batches.len());
    for TransactionalBatch { partition, records, .. } in batches {
        let batch = partition.validate(records, origin).and_then(|batch| partition.admit(batch));
        validated.push(batch.map_err(|error| match error.reason {
            // The producers have returned to the source since the check above.
            Refusal::LinkedTransaction { .. } if is_forwarded(call, &partition) => {
                failure(ResponseError::ConcurrentTransactions, version)
            }
            _ => error.into(),
        }));
    }
    let valid = destinations.iter().zip(&validated).filter(|(_, batch)| batch.is_ok());
    let valid: Vec<_> = valid.map(|((partition, _), _)| Arc::clone(partition)).collect();
    let names: Vec<_> =
        valid.iter().map(|partition| (&*partition.name().topic, partition.name().index)).collect();
    // A request without a valid batch begins no transaction.
    let enlisting = if names.is_empty() { Enlisting::Explicit } else { enlisting };
    let transactions = &call.broker.transactions;
    let appended = if let Some(cluster) = &call.broker.cluster {
        transactions.verify(cluster, from, &valid, enlisting).await.map(|verified| {
            let _one_sync = call.broker.partitions.group_writes();
            let outcomes =
                destinations.iter().zip(validated.drain(..)).map(|((partition, _), batch)| -> Outcome {
                    let batch = batch?;
                    let appended =
                        verified.append(partition, from.producer, |_| partition.append_validated(batch));
                    Ok(Accepted::Here(
                        Arc::clone(partition),
                        appended.map_err(|error| failure(error, version))??,
                    ))
                });
            outcomes.collect::<Vec<_>>()
        })
    } else {
        transactions.produce(from, &names, enlisting, |transaction| {
            let outcomes =
                destinations.iter().zip(validated.drain(..)).map(|((partition, _), batch)| -> Outcome {
                    let (batch, name) = (batch?, partition.name());
                    if !transaction.has_partition(&name.topic, name.index) {
                        return Err(failure(ResponseError::TransactionAbortable, version));
                    }
                    Ok(Accepted::Here(Arc::clone(partition), partition.append_validated(batch)?))
                });
            outcomes.collect::<Vec<_>>()
        })
    };
    let outcomes = appended.unwrap_or_else(|error| {
        validated.into_iter().map(|batch| batch.and_then(|_| Err(failure(error, version)))).collect()
    });
    for ((partition, header), outcome) in destinations.iter().zip(&outcomes) {
        let error = outcome.as_ref().err().and_then(|failure| ResponseError::try_from_code(failure.code));
        let is_retried =
            matches!(error, Some(ResponseError::NotEnoughReplicas | ResponseError::KafkaStorageError));
        // If a batch behind a gap extended the wait, its retries would hide a permanent gap until they time out.
        if is_retried && !partition.is_behind_gap(header.producer, header.base_sequence, starts_at_zero) {
            partition.expect_retry(header.producer, header.base_sequence);
        }
    }
    outcomes
}

/// Whether the partition mirrors a configured source. Until every source has reported its cluster ID, this
/// is assumed of every mirror partition.
fn is_forwarded(call: &Call, partition: &Partition) -> bool {
    let Some(view) = partition.view() else { return false };
    view.mirror().is_some_and(|mirror| {
        call.broker.forwarding.source(&mirror.source_cluster_id).err() != Some(NotForwarded::Unknown)
    })
}

/// Sends the batches to the source of their mirror topics, as the producer's counterpart there.
async fn forward_all(
    call: &Call,
    from: Requester<'_>,
    enlisting: Enlisting,
    timeout: Duration,
    batches: Vec<TransactionalBatch>,
) -> Vec<Outcome> {
    let names: Vec<_> =
        batches.iter().map(|batch| (&*batch.partition.name.topic, batch.partition.name.index)).collect();
    let counterpart = call.broker.transactions.counterpart(Forward::new(from, &names, enlisting)).await;
    let outcomes = batches.into_iter().map(|batch| {
        let source = counterpart.as_ref().map_err(|error| *error).and_then(|counterpart| {
            let source = call.broker.forwarding.source(&counterpart.cluster_id);
            Ok((source.map_err(|_| ResponseError::CoordinatorNotAvailable)?, counterpart))
        });
        let TransactionalBatch { partition, records, header } = batch;
        let (source, Counterpart { transactional_id, producer, number, .. }) = source.map_err(|error| {
            let failure = failure(error, call.head.api_version);
            if failure.code == ResponseError::NotEnoughReplicas.code() {
                partition.expect_retry(header.producer, header.base_sequence);
            }
            failure
        })?;
        // The patch computes a new CRC, which would hide damage.
        if let Some(error) = views(&records).find_map(|batch| batch.and_then(|batch| batch.check_crc()).err())
        {
            return Err(Failure::new(ResponseError::CorruptMessage, format!("{}: {error}", partition.name)));
        }
        let starts_at_zero = enlisting == Enlisting::Implicit;
        let forwarded_as =
            ForwardedAs { producer_id: producer.id, transaction: Some(*number), starts_at_zero };
        let for_source = |mut records: BytesMut| {
            partition.shift_for_source(&mut records, Some(producer.id));
            patch_producer(&mut records, producer.id, producer.epoch);
            Records {
                topic: partition.name.topic.to_string(),
                partition: partition.name.index,
                batches: records.freeze(),
            }
        };
        if let Some((original, wal_end)) = partition.forwarded_before(&records) {
            // Records that the source has this batch, so that later batches do not wait for its retry.
            source.mark_mirrored(&for_source(records));
            return Ok(acknowledge_again(partition, original, wal_end));
        }
        let tracked = partition.begin_forwarding(&records, forwarded_as)?;
        if !source.offers(Capability::TransactionListing) {
            partition.note_counterpart(*producer);
        }
        if !source.offers(Capability::AnyFirstSequence) {
            partition.rebase_counterpart(&records, producer.id);
        }
        let records = for_source(records);
        let admission = Admission::Transaction(transactional_id.clone());
        let request = ProduceSettings { client_id: Arc::clone(&call.client.client_id), acks: -1, timeout };
        Ok(Accepted::Forwarded(partition, source.forward(records, request, admission, tracked)))
    });
    outcomes.collect()
}

/// A retry is not forwarded: the source would store it again if the producer has another counterpart by now.
fn acknowledge_again(partition: Arc<Partition>, original: Written, wal_end: u64) -> Accepted {
    let response = PartitionProduceResponse::default()
        .with_index(partition.name.index)
        .with_base_offset(original.base_offset)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(partition.offsets().log_start);
    let (sender, receiver) = oneshot::channel();
    let _ = sender.send(Acknowledged {
        response,
        end: Some(original.last_offset + 1),
        wal_end: Some(wal_end),
        throttle_ms: 0,
    });
    Accepted::Forwarded(partition, receiver)
}

fn requester<'a>(
    call: &Call,
    access: &Access,
    transactional_id: Option<&'a str>,
    batches: &[TransactionalBatch],
) -> Result<Requester<'a>, ResponseError> {
    let transactional_id = transactional_id.ok_or(ResponseError::TransactionalIdAuthorizationFailed)?;
    access.check(Operation::Write, Resource::transactional_id(transactional_id))?;
    let mut producers = batches.iter().map(|batch| batch.header.producer);
    let producer = producers.next().filter(|first| producers.all(|other| other == *first));
    let producer = producer.ok_or(ResponseError::InvalidProducerIdMapping)?;
    Ok(Requester { transactional_id, producer, connection_id: call.client.connection_id })
}

/// Translates an error of the coordinator into one that producers handle in a Produce response, as Kafka
/// does.
fn failure(error: ResponseError, version: i16) -> Failure {
    use ResponseError as E;
    match error {
        E::ProducerFenced => {
            Failure::new(E::InvalidProducerEpoch, "the transactional ID has another producer epoch")
        }
        E::PolicyViolation => Failure::new(error, MIXED_TRANSACTION),
        // The Java client would retry UNKNOWN_PRODUCER_ID until its delivery timeout.
        E::TransactionAbortable | E::UnknownProducerId => {
            let error = if version >= TRANSACTION_ABORTABLE_SINCE {
                E::TransactionAbortable
            } else {
                E::InvalidTxnState
            };
            Failure::new(error, "the partition was not added to the transaction")
        }
        E::ConcurrentTransactions => {
            let message = "the transaction cannot begin yet: the previous one is ending, the topic's producers are being moved, or transactions.open_max is reached";
            Failure::new(E::NotEnoughReplicas, message)
        }
        E::CoordinatorLoadInProgress | E::CoordinatorNotAvailable => {
            Failure::new(E::NotEnoughReplicas, format!("cannot verify the transaction: {error}"))
        }
        error => Failure::new(error, error.to_string()),
    }
}
