//! One partition's data in a fetch response: complete batches in the current format, in order.

use bytes::Bytes;
use towpath_wire::batch::{self, BatchError};
use towpath_wire::convert::up_convert_keeping_offsets;

/// The limit on the decompressed size of the v0 and v1 messages in one response.
const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

/// The complete batches of one response; a batch cut off by the size limit at its end is left for the next
/// fetch.
#[derive(Debug, Default)]
pub(crate) struct CompleteBatches {
    /// The bytes as the source sent them, unless they were converted from an old format.
    pub records: Bytes,
    /// Offset after the last complete batch, and that batch's leader epoch.
    pub end: Option<(i64, i32)>,
    /// Largest record timestamp, ms; −1: none.
    pub timestamp_ms: i64,
}

impl CompleteBatches {
    /// Takes the complete batches from the response to a fetch at `from`. Messages of formats v0 and v1 are
    /// converted and keep their offsets, because no supported client could read them from the target.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn of(records: Bytes, from: i64) -> Result<CompleteBatches, String> {
        match CompleteBatches::cut(records.clone(), from) {
            Err(Bad::OldFormat) => {
                let converted = up_convert_keeping_offsets(records, from, DECOMPRESSED_BYTES_MAX);
                let converted = converted.map_err(|error| error.to_string())?.freeze();
                CompleteBatches::cut(converted, from).map_err(Bad::words)
            }
            cut => cut.map_err(Bad::words),
        }
    }

    fn cut(records: Bytes, from: i64) -> Result<CompleteBatches, Bad> {
        let mut complete = CompleteBatches { timestamp_ms: -1, ..CompleteBatches::default() };
        let mut length = 0;
        for batch in batch::views(&records) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(BatchError::Truncated { .. }) => break,
                Err(BatchError::OldFormat { .. }) => return Err(Bad::OldFormat),
                Err(error) => return Err(Bad::Words(error.to_string())),
            };
            if complete.end.is_some_and(|(end, _)| batch.base_offset() < end) {
                let words =
                    format!("a batch at offset {} that overlaps the previous batch", batch.base_offset());
                return Err(Bad::Words(words));
            }
            length += batch.size_bytes();
            complete.end = Some((batch.next_offset(), batch.leader_epoch()));
            complete.timestamp_ms = complete.timestamp_ms.max(batch.max_timestamp_ms());
        }
        if complete.end.is_some_and(|(end, _)| end <= from) {
            return Err(Bad::Words(format!("only batches below offset {from}")));
        }
        complete.records = records.slice(..length);
        Ok(complete)
    }
}

enum Bad {
    OldFormat,
    Words(String),
}

impl Bad {
    fn words(self) -> String {
        match self {
            Bad::OldFormat => "messages in an old format that cannot be converted".to_owned(),
            Bad::Words(words) => words,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use towpath_wire::batch::BatchBuilder;

    use super::*;

    fn batch(base_offset: i64, records: usize) -> BytesMut {
        let mut builder = BatchBuilder::new(base_offset).leader_epoch(3);
        for number in 0..records {
            builder.append(1_000 + number as i64, None, Some(b"value"), &[]);
        }
        builder.build().unwrap()
    }

    #[test]
    fn a_batch_cut_off_at_the_end_is_left_for_the_next_fetch() {
        let (first, second) = (batch(10, 3), batch(13, 2));
        let response = [first.as_ref(), &second[..second.len() - 1]].concat();
        let complete = CompleteBatches::of(response.into(), 11).unwrap();
        assert_eq!((complete.end, complete.timestamp_ms), (Some((13, 3)), 1_002));
        assert_eq!(complete.records, first);
        let none = CompleteBatches::of(Bytes::copy_from_slice(&second[..30]), 13).unwrap();
        assert_eq!((none.end, none.records.len(), none.timestamp_ms), (None, 0, -1));
    }

    #[test]
    fn batches_out_of_order_or_below_the_fetch_offset_are_rejected() {
        let response = [batch(13, 2), batch(10, 3)].concat();
        assert!(CompleteBatches::of(response.into(), 10).unwrap_err().contains("offset 10"));
        assert!(CompleteBatches::of(batch(10, 3).freeze(), 13).unwrap_err().contains("below offset 13"));
    }
}
