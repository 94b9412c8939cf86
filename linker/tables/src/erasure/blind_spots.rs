//! Finds the rows that may belong to a requested key although they do not match it. They keep a search from passing.

use std::collections::BTreeMap;

use arrow_array::{Array, Int32Array, Int64Array, LargeBinaryArray, RecordBatch, StringArray};
use iceberg::spec::Schema;
use towpath_plans::model::format_count;
use towpath_plans::table::{KEY, Treatment};

use super::forms::numbers_in;
use super::keys::{Reading, StoredKeys};
use super::requests::Erasures;
use crate::kafka_columns::column;
use crate::rows::keys::is_text;
use crate::rows::{self, Rules, independent};
use crate::{Finding, Result};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    MaskedKey,
    Binary,
    OtherFields,
    KeyOfOtherRow,
    NumberInInvalidRecord,
    LostValue,
    NotInteger,
    NumberInKey,
    UndecodedTombstone,
    /// No row of this schema has `erase.column`.
    Schema(i32),
}

#[derive(Default)]
pub(super) struct BlindSpots {
    /// The number of rows, and the position of the first.
    found: BTreeMap<Cause, (u64, String)>,
    /// The schemas of the rows that have a value in `erase.column`.
    identifying_schemas: Vec<Option<i32>>,
}

impl BlindSpots {
    pub fn has_identified_rows(&self) -> bool {
        !self.identifying_schemas.is_empty()
    }

    pub fn check(
        &mut self,
        requests: &Erasures,
        rules: &Rules,
        schema: &Schema,
        batch: &RecordBatch,
    ) -> Result<()> {
        let (file, keys) = (rules.file(), StoredKeys::new(rules, schema, batch)?);
        let (kinds, raws) =
            (column::<StringArray>(batch, "kind")?, column::<LargeBinaryArray>(batch, "raw")?);
        let (partitions, offsets) =
            (column::<Int32Array>(batch, "partition")?, column::<Int64Array>(batch, "offset")?);
        let schema_ids = column::<Int32Array>(batch, "schema_id")?;
        let (forms, types) = (requests.forms(), rows::field_types(schema, &file.erase.column));
        let is_binary = types.iter().any(|name| name == "binary");
        let is_integer = !types.is_empty() && types.iter().all(|name| name == "int" || name == "long");
        let has_lost_values = rows::has_lost_values(schema, &file.erase.column);
        for (row, texts) in rows::identities(schema, batch, &file.erase.column)?.into_iter().enumerate() {
            let schema_id = schema_ids.is_valid(row).then(|| schema_ids.value(row));
            let is_new_schema = !self.identifying_schemas.contains(&schema_id);
            if is_new_schema && !texts.is_empty() {
                self.identifying_schemas.push(schema_id);
            }
            let is_value = kinds.value(row) == "value";
            let cause = if file.erase.column == KEY {
                match keys.read(requests, row) {
                    Reading::Masked if forms.needs_decoding() => Some(Cause::MaskedKey),
                    Reading::Undecodable if forms.needs_decoding() => Some(Cause::Binary),
                    Reading::Fields(fields) if !requests.are_comparable_with(&fields) => {
                        Some(Cause::OtherFields)
                    }
                    _ => None,
                }
            } else if forms.has_bytes && file.erase.tombstones && file.treatment(KEY) == Treatment::Drop {
                Some(Cause::UndecodedTombstone)
            } else if is_integer && forms.has_other_than_integers() {
                Some(Cause::NotInteger)
            } else if !texts.is_empty() {
                let is_readable =
                    |text: &Vec<u8>| file.treatment(&file.erase.column) == Treatment::Keep && is_text(text);
                (is_binary && forms.needs_decoding() && !texts.iter().all(is_readable))
                    .then_some(Cause::Binary)
            } else if let Reading::Fields(fields) = keys.read(requests, row)
                && (is_value || fields.only_value().is_none())
                && fields.texts().any(|text| requests.is_key(text.as_bytes()))
            {
                Some(Cause::KeyOfOtherRow)
            } else if !is_value
                && forms.needs_decoding()
                && matches!(keys.read(requests, row), Reading::Masked)
            {
                Some(Cause::MaskedKey)
            } else if !is_value
                && matches!(keys.read(requests, row), Reading::Undecodable)
                && keys.get(row).is_some_and(|key| {
                    numbers_in(key.bytes).iter().any(|number| requests.is_key(number.to_string().as_bytes()))
                })
            {
                Some(Cause::NumberInKey)
            } else if !is_value {
                let is_found =
                    forms.has_integer && raws.is_valid(row) && has_varint(requests, raws.value(row));
                is_found.then_some(Cause::NumberInInvalidRecord)
            } else if has_lost_values && !is_integer {
                Some(Cause::LostValue)
            } else if let Some(id) = schema_id.filter(|_| is_new_schema) {
                // The schema may have the field under another name, which a mask would have dropped.
                let is_key = |(name, text): &(String, Vec<u8>)| {
                    !name.starts_with("_kafka.") && !name.ends_with(":length") && requests.is_key(text)
                };
                let is_suspect = file.mask.is_some()
                    || independent::read(rules, schema, &batch.slice(row, 1))?[0].fields.iter().any(is_key);
                is_suspect.then_some(Cause::Schema(id))
            } else {
                None
            };
            if let Some(cause) = cause {
                let first =
                    || (0, format!("partition {}, offset {}", partitions.value(row), offsets.value(row)));
                self.found.entry(cause).or_insert_with(first).0 += 1;
            }
        }
        Ok(())
    }

    pub fn findings(&self, column: &str) -> Vec<Finding> {
        const BY_BYTES: &str = "pass the exact bytes, as the producer serializes them, with --key-hex";
        const REVIEW: &str =
            "check whether these rows belong to the person; if so, drop their personal fields with `mask`";
        let findings = self.found.iter().filter_map(|(cause, (count, first))| {
            let (why, fix) = match cause {
                Cause::MaskedKey => (
                    "the topic's keys are encoded, and the mask prevents decoding them".to_owned(),
                    if column == KEY {
                        BY_BYTES
                    } else {
                        "remove _kafka.key from the mask, or also pass the key's bytes with --key-hex"
                    },
                ),
                Cause::Binary => (format!("{column} is binary data that cannot be read as text"), BY_BYTES),
                Cause::NumberInKey => {
                    ("the record key is binary, and may be a requested number".to_owned(), BY_BYTES)
                }
                Cause::NotInteger => {
                    return Some(Finding::inconclusive(
                        format!("{column} has integers, but a requested key is not one"),
                        "request that key again as plain digits, without quotes, a fraction or leading zeros",
                    ));
                }
                Cause::OtherFields => (
                    "the record key has other fields than the request".to_owned(),
                    r#"pass all fields of the key as JSON, such as --key '{"tenant":7,"id":1003}'"#,
                ),
                Cause::KeyOfOtherRow => {
                    (format!("{column} is null, but the record key contains a requested key"), REVIEW)
                }
                Cause::NumberInInvalidRecord => (
                    "the record is invalid, and its bytes contain a requested number".to_owned(),
                    "add a `mask`, which removes the bytes of invalid records",
                ),
                Cause::LostValue => (
                    format!("{column} is null, and the mask has dropped values of another type there"),
                    REVIEW,
                ),
                Cause::UndecodedTombstone => (
                    format!("a tombstone's key cannot be decoded to a value of {column}"),
                    "request the erasure of that person with --key",
                ),
                Cause::Schema(id) if self.identifying_schemas.contains(&Some(*id)) => return None,
                Cause::Schema(id) => (
                    format!("no row of schema {id} has {column}, so the field may have been renamed"),
                    REVIEW,
                ),
            };
            let rows = format_count(*count, "row");
            Some(Finding::inconclusive(
                format!("{rows} may belong to a key, the first at {first}: {why}"),
                fix,
            ))
        });
        findings.collect()
    }
}

/// Whether binary data contains a key as Avro or Protobuf encode an integer.
fn has_varint(requests: &Erasures, bytes: &[u8]) -> bool {
    !is_text(bytes)
        && (0..bytes.len()).filter_map(|at| prost::encoding::decode_varint(&mut &bytes[at..]).ok()).any(
            |word| {
                let zigzag = (word >> 1) as i64 ^ -((word & 1) as i64);
                [word as i64, zigzag].iter().any(|number| requests.is_key(number.to_string().as_bytes()))
            },
        )
}
