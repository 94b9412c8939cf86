//! The records of `__transaction_state`, in Apache Kafka's formats: `TransactionLogKey` version 0 and
//! `TransactionLogValue` version 1. A tombstone removes an expired transactional ID.

use bytes::{Buf, BufMut};
use towpath_wire::varint;

use super::state::{Status, TopicPartitions, Transaction};
use crate::partition::{Outcome, ProducerEpoch};

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;
const PREVIOUS_PRODUCER_ID_TAG: u64 = 0;
const NEXT_PRODUCER_ID_TAG: u64 = 1;
/// Towpath's own field, which Kafka's readers skip. Without it, a restart would fence a producer that retries
/// an epoch bump.
const PREVIOUS_EPOCH_TAG: u64 = 30_000;
/// Towpath's own field: the producer's counterpart on a source, as JSON.
const COUNTERPART_TAG: u64 = 30_001;
/// The statuses in the order of their IDs.
const STATUSES: [Status; 6] = [
    Status::Empty,
    Status::Ongoing,
    Status::Prepare(Outcome::Commit),
    Status::Prepare(Outcome::Abort),
    Status::Complete(Outcome::Commit),
    Status::Complete(Outcome::Abort),
];

/// The key stores the length of a transactional ID as an INT16.
pub(super) const ID_BYTES_MAX: usize = i16::MAX as usize;

pub(super) fn encode_key(id: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + id.len());
    out.put_i16(KEY_VERSION);
    out.put_i16(id.len() as i16);
    out.put_slice(id.as_bytes());
    out
}

pub(super) fn decode_key(mut key: &[u8]) -> Option<&str> {
    let (version, length) = (key.try_get_i16().ok()?, key.try_get_u16().ok()?);
    std::str::from_utf8(key).ok().filter(|id| version == KEY_VERSION && id.len() == usize::from(length))
}

pub(super) fn encode_value(state: &Transaction) -> Vec<u8> {
    let put_length = |out: &mut Vec<u8>, length: usize| varint::write_unsigned(out, length as u64 + 1);
    let mut out = Vec::with_capacity(96);
    out.put_i16(VALUE_VERSION);
    out.put_i64(state.producer.id);
    out.put_i16(state.producer.epoch);
    out.put_i32(state.timeout_ms);
    out.put_u8(STATUSES.iter().take_while(|status| **status != state.status).count() as u8);
    match state.status {
        // Kafka writes a null array.
        Status::Empty => out.put_u8(0),
        _ => put_length(&mut out, state.partitions.len()),
    }
    for (topic, indexes) in &state.partitions {
        put_length(&mut out, topic.len());
        out.put_slice(topic.as_bytes());
        put_length(&mut out, indexes.len());
        indexes.iter().for_each(|index| out.put_i32(*index));
        // No tagged fields.
        out.put_u8(0);
    }
    out.put_i64(state.updated_ms);
    out.put_i64(state.started_ms);
    let previous_id = state.previous.map(|previous| previous.id).filter(|id| *id != state.producer.id);
    let tagged = [
        previous_id.map(|id| (PREVIOUS_PRODUCER_ID_TAG, id.to_be_bytes().to_vec())),
        state.next_producer_id.map(|id| (NEXT_PRODUCER_ID_TAG, id.to_be_bytes().to_vec())),
        state.previous.map(|previous| (PREVIOUS_EPOCH_TAG, previous.epoch.to_be_bytes().to_vec())),
        state
            .counterpart
            .as_ref()
            .and_then(|counterpart| Some((COUNTERPART_TAG, serde_json::to_vec(counterpart).ok()?))),
    ];
    varint::write_unsigned(&mut out, tagged.iter().flatten().count() as u64);
    for (tag, field) in tagged.into_iter().flatten() {
        varint::write_unsigned(&mut out, tag);
        varint::write_unsigned(&mut out, field.len() as u64);
        out.put_slice(&field);
    }
    out
}

/// `None` if the value is truncated, or of an unknown version.
pub(super) fn decode_value(mut value: &[u8]) -> Option<Transaction> {
    let input = &mut value;
    input.try_get_i16().ok().filter(|version| *version == VALUE_VERSION)?;
    let producer = ProducerEpoch { id: input.try_get_i64().ok()?, epoch: input.try_get_i16().ok()? };
    let timeout_ms = input.try_get_i32().ok()?;
    let status = *STATUSES.get(usize::from(input.try_get_u8().ok()?))?;
    let mut partitions = TopicPartitions::new();
    for _ in 0..length(input)? {
        let topic_bytes = length(input)?;
        let topic = std::str::from_utf8(input.split_off(..topic_bytes)?).ok()?;
        let indexes = (0..length(input)?).map(|_| input.try_get_i32().ok()).collect::<Option<_>>()?;
        partitions.insert(topic.to_owned(), indexes);
        tagged_fields(input)?;
    }
    let (updated_ms, started_ms) = (input.try_get_i64().ok()?, input.try_get_i64().ok()?);
    let (mut previous_id, mut previous_epoch, mut next_producer_id) = (producer.id, None, None);
    let mut counterpart = None;
    for (tag, mut field) in tagged_fields(input)? {
        match tag {
            PREVIOUS_PRODUCER_ID_TAG => previous_id = field.try_get_i64().ok()?,
            NEXT_PRODUCER_ID_TAG => next_producer_id = Some(field.try_get_i64().ok()?),
            PREVIOUS_EPOCH_TAG => previous_epoch = Some(field.try_get_i16().ok()?),
            COUNTERPART_TAG => counterpart = Some(serde_json::from_slice(field).ok()?),
            _ => {}
        }
    }
    let previous = previous_epoch.map(|epoch| ProducerEpoch { id: previous_id, epoch });
    Some(Transaction {
        producer,
        previous,
        next_producer_id,
        timeout_ms,
        status,
        partitions,
        updated_ms,
        started_ms,
        counterpart,
    })
}

fn unsigned(input: &mut &[u8]) -> Option<u64> {
    varint::read_unsigned(|| input.try_get_u8()).ok()?
}

/// The length of a compact string or array; 0 if it is null.
fn length(input: &mut &[u8]) -> Option<usize> {
    Some(unsigned(input)?.saturating_sub(1) as usize)
}

fn tagged_fields<'a>(input: &mut &'a [u8]) -> Option<Vec<(u64, &'a [u8])>> {
    let mut fields = Vec::new();
    for _ in 0..unsigned(input)? {
        let (tag, bytes) = (unsigned(input)?, unsigned(input)?);
        fields.push((tag, input.split_off(..bytes as usize)?));
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ongoing() -> Transaction {
        Transaction {
            producer: ProducerEpoch { id: 7, epoch: 3 },
            previous: None,
            next_producer_id: None,
            timeout_ms: 256,
            status: Status::Ongoing,
            partitions: [("t".to_owned(), [2].into())].into(),
            updated_ms: 5,
            started_ms: 4,
            counterpart: None,
        }
    }

    #[test]
    fn a_record_has_kafkas_layout() {
        assert_eq!(encode_key("id"), b"\0\0\0\x02id");
        let fields: [&[u8]; 9] = [
            &[0, 1],
            &7i64.to_be_bytes(),
            &[0, 3],
            &[0, 0, 1, 0],
            &[1],
            &[2, 2, b't', 2, 0, 0, 0, 2, 0],
            &5i64.to_be_bytes(),
            &4i64.to_be_bytes(),
            &[0],
        ];
        assert_eq!(encode_value(&ongoing()), fields.concat());
    }

    #[test]
    fn every_field_reads_back_and_a_truncated_value_does_not() {
        assert_eq!(decode_key(&encode_key("é")), Some("é"));
        for (status, previous_id) in STATUSES.into_iter().zip([6, 7].into_iter().cycle()) {
            let previous = Some(ProducerEpoch { id: previous_id, epoch: 2 });
            let mut state = Transaction { status, previous, next_producer_id: Some(8), ..ongoing() };
            state.partitions.retain(|_, _| status.is_open());
            let value = encode_value(&state);
            assert_eq!(decode_value(&value), Some(state));
            assert!((0..value.len()).all(|end| decode_value(&value[..end]).is_none()));
        }
    }

    proptest! {
        #[test]
        fn damaged_values_never_panic(changes in prop::collection::vec((0..43usize, any::<u8>()), 1..8)) {
            let mut value = encode_value(&ongoing());
            changes.into_iter().for_each(|(at, byte)| value[at] = byte);
            let _ = (decode_value(&value), decode_key(&value));
        }
    }
}
