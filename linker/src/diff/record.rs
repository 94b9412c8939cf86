//! Converts librdkafka's records for `towpath_plans::diff`.

use rdkafka::message::{BorrowedMessage, Headers, Message, Timestamp};
use towpath_plans::diff::{Record, RecordDigest, RecordHasher, TimestampType};

/// A record as it is compared.
pub(super) struct Numbered<'a> {
    pub message: &'a BorrowedMessage<'a>,
    /// In the source's offsets.
    pub offset: i64,
    /// Whether it counts who set its time.
    pub has_timestamp_type: bool,
}

/// Digests a record without copying it.
pub(super) fn digest(record: &Numbered<'_>) -> RecordDigest {
    let message = record.message;
    let (timestamp_ms, timestamp_type) = timestamp(record);
    let mut hasher = RecordHasher::new(record.offset, timestamp_ms, timestamp_type);
    hasher.bytes(message.key()).bytes(message.payload());
    match message.headers() {
        None => {
            hasher.header_count(0);
        }
        Some(headers) => {
            hasher.header_count(headers.count());
            for header in headers.iter() {
                hasher.bytes(Some(header.key.as_bytes())).bytes(header.value);
            }
        }
    }
    hasher.finish()
}

/// Copies a record.
pub(super) fn copy(record: &Numbered<'_>) -> Record {
    let message = record.message;
    let (timestamp_ms, timestamp_type) = timestamp(record);
    let headers = message.headers().map(|headers| {
        headers.iter().map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect()
    });
    Record {
        offset: record.offset,
        timestamp_ms,
        timestamp_type,
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers.unwrap_or_default(),
    }
}

/// Bytes of key and value.
pub(super) fn size_bytes(message: &BorrowedMessage<'_>) -> u64 {
    (message.key_len() + message.payload_len()) as u64
}

fn timestamp(record: &Numbered<'_>) -> (i64, TimestampType) {
    match record.message.timestamp() {
        Timestamp::NotAvailable => (-1, TimestampType::None),
        Timestamp::CreateTime(ms) => (ms, TimestampType::CreateTime),
        Timestamp::LogAppendTime(ms) if !record.has_timestamp_type => (ms, TimestampType::CreateTime),
        Timestamp::LogAppendTime(ms) => (ms, TimestampType::LogAppendTime),
    }
}
