//! Finds the rows that may belong to a requested key although they do not match it. They keep a search from
//! passing.

use std::collections::{BTreeMap, HashSet};

use arrow_array::{Array, Int32Array, Int64Array, LargeBinaryArray, RecordBatch, StringArray};
use iceberg::spec::Schema;
use towpath_plans::model::format_count;
use towpath_plans::table::{EVENT_TYPE, KEY, Treatment};

use super::forms::numbers_in;
use super::keys::{Reading, StoredKeys};
use super::requests::Erasures;
use super::spellings;
use crate::kafka_columns::column;
use crate::rows::keys::{KeyFields, is_text};
use crate::rows::{self, Rules, independent};
use crate::{Finding, Result};

/// Bounds the memory for hashed record keys. A key beyond it counts as unexplained.
const HASHED_KEYS_MAX: usize = 4_000_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    MaskedKey,
    Binary,
    OtherFields,
    KeyOfOtherRow,
    NumberInInvalidRecord,
    LostValue,
    NotInteger,
    NotNumber,
    /// The hash of a decimal depends on its scale, which the request may not have.
    OtherScale,
    NumberInKey,
    UndecodedTombstone,
    /// The record key is a hash, and the table does not show that it is the hash of an `erase.column` value.
    HashedKey,
    OtherSpellingOfKey,
    /// Rows of this event type and schema, as far as those are known, lack `erase.column`.
    NoColumn(String),
}

/// A tombstone or an invalid record has only its record key. A request matches the hash of that key only if
/// the producers use the value of `erase.column` as the key, and not a text such as `customer:47`.
#[derive(Default)]
struct HashedKeys {
    has_identity_as_key: bool,
    has_other_key: bool,
    /// The keys of the rows that have `erase.column`, and therefore show whose keys they are.
    explained: HashSet<u64>,
    /// The keys of the other rows, with their partitions and offsets.
    bare: Vec<(u64, i32, i64)>,
    uncounted: u64,
}

impl HashedKeys {
    fn short(hash: &[u8]) -> u64 {
        let digits = std::str::from_utf8(hash.get(..16).unwrap_or_default()).unwrap_or_default();
        u64::from_str_radix(digits, 16).unwrap_or_default()
    }

    fn add_identified(&mut self, rules: &Rules, key: &[u8], identities: &[Vec<u8>]) {
        if !self.has_other_key {
            let is_identity =
                identities.iter().any(|text| text == key || rules.hash(text).as_deref() == Some(key));
            self.has_identity_as_key |= is_identity;
            self.has_other_key = !is_identity;
        }
        if self.explained.len() < HASHED_KEYS_MAX {
            self.explained.insert(HashedKeys::short(key));
        }
    }

    fn add_bare(&mut self, key: &[u8], partition: i32, offset: i64) {
        if self.bare.len() < HASHED_KEYS_MAX {
            self.bare.push((HashedKeys::short(key), partition, offset));
        } else {
            self.uncounted += 1;
        }
    }

    /// The number of rows whose key may be a requested person's, and the position of the first.
    fn unexplained(&self) -> Option<(u64, String)> {
        if self.has_identity_as_key && !self.has_other_key {
            return None;
        }
        let rows = self.bare.iter().filter(|(key, ..)| !self.explained.contains(key));
        let count = rows.clone().count() as u64 + self.uncounted;
        let (_, partition, offset) = rows.chain(self.bare.last()).next()?;
        (count > 0).then(|| (count, position(*partition, *offset)))
    }
}

fn position(partition: i32, offset: i64) -> String {
    format!("partition {partition}, offset {offset}")
}

#[derive(Default)]
pub(super) struct BlindSpots {
    /// The number of rows, and the position of the first.
    found: BTreeMap<Cause, (u64, String)>,
    hashed_keys: HashedKeys,
    pub has_identified_rows: bool,
    pub rows_without_column: u64,
}

impl BlindSpots {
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
        let (forms, types) = (requests.forms(), rows::field_types(schema, &file.erase));
        let is_binary = types.iter().any(|name| name == "binary");
        let is_integer = !types.is_empty() && types.iter().all(|name| name == "int" || name == "long");
        let has_lost_values = rows::has_lost_values(schema, &file.erase);
        let is_numeric = rows::NumericColumn::of(schema, &file.erase).is_some();
        let may_have_other_scale = rows::hashed_scales(schema, &file.erase)
            .is_some_and(|scales| scales.len() != 1 || (forms.has_integer && !scales.contains(&0)));
        let placeholders = placeholders(rules, schema);
        let mut identities = rows::identities(schema, batch, &file.erase)?;
        for texts in &mut identities {
            texts.retain(|text| !placeholders.contains(text));
        }
        let mut unidentified = Vec::new();
        if identities.iter().zip(kinds).any(|(texts, kind)| texts.is_empty() && kind == Some("value")) {
            unidentified = suspects_without_column(requests, rules, schema, batch)?;
        }
        let are_keys_hashed = file.erase.column != KEY && file.treatment(KEY) == Treatment::Hash;
        for (row, texts) in identities.into_iter().enumerate() {
            let is_value = kinds.value(row) == "value";
            let lacks_column = is_value && texts.is_empty();
            self.has_identified_rows |= !texts.is_empty();
            self.rows_without_column += u64::from(lacks_column);
            let hashed_key = keys.get(row).filter(|_| are_keys_hashed).map(|key| key.bytes);
            if let Some(key) = hashed_key.filter(|_| !texts.is_empty()) {
                self.hashed_keys.add_identified(rules, key, &texts);
            }
            let cause = if file.erase.column == KEY {
                match keys.read(requests, row) {
                    Reading::Masked if forms.needs_decoding() => Some(Cause::MaskedKey),
                    Reading::Undecodable if forms.needs_decoding() => Some(Cause::Binary),
                    Reading::Fields(fields) if !requests.are_comparable_with(&fields) => {
                        Some(Cause::OtherFields)
                    }
                    Reading::Fields(fields)
                        if fields.readings().any(|it| is_other_spelling(requests, it)) =>
                    {
                        Some(Cause::OtherSpellingOfKey)
                    }
                    _ if lacks_column && file.treatment(KEY) != Treatment::Drop => unidentified[row].take(),
                    _ => None,
                }
            } else if forms.has_bytes && file.erase.tombstones && file.treatment(KEY) == Treatment::Drop {
                Some(Cause::UndecodedTombstone)
            } else if is_integer && forms.has_other_than_integers() {
                Some(Cause::NotInteger)
            } else if is_numeric && forms.has_word {
                Some(Cause::NotNumber)
            } else if may_have_other_scale && forms.has_number {
                Some(Cause::OtherScale)
            } else if !texts.is_empty() {
                let is_readable = |text: &Vec<u8>| {
                    file.erase.columns().all(|path| file.treatment(path) == Treatment::Keep) && is_text(text)
                };
                (is_binary && forms.needs_decoding() && !texts.iter().all(is_readable))
                    .then_some(Cause::Binary)
            } else if let Reading::Fields(fields) = keys.read(requests, row)
                && (is_value || fields.only_value().is_none())
                && fields.readings().flat_map(KeyFields::texts).any(|text| requests.is_key(text.as_bytes()))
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
                if let Some(key) = hashed_key.filter(|key| !requests.is_key(key)) {
                    self.hashed_keys.add_bare(key, partitions.value(row), offsets.value(row));
                }
                let is_found =
                    forms.has_integer && raws.is_valid(row) && has_varint(requests, raws.value(row));
                is_found.then_some(Cause::NumberInInvalidRecord)
            } else if has_lost_values && !is_integer {
                Some(Cause::LostValue)
            } else {
                unidentified[row].take()
            };
            if let Some(cause) = cause {
                let first = || (0, position(partitions.value(row), offsets.value(row)));
                self.found.entry(cause).or_insert_with(first).0 += 1;
            }
        }
        Ok(())
    }

    pub fn findings(&self, column: &str) -> Vec<Finding> {
        const BY_BYTES: &str = "pass the exact bytes, as the producer serializes them, with --key-hex";
        const REVIEW: &str =
            "check whether these rows belong to the person; if so, drop their personal fields with `mask`";
        let mut found = self.found.clone();
        found.extend(self.hashed_keys.unexplained().map(|rows| (Cause::HashedKey, rows)));
        let findings = found.iter().map(|(cause, (count, first))| {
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
                    return Finding::inconclusive(
                        format!("{column} has integers, but a requested key is not one"),
                        "request that key again as plain digits, without quotes, a fraction or leading zeros",
                    );
                }
                Cause::NotNumber => (
                    format!("{column} has numbers, but a requested key or a tombstone's key is not one"),
                    "request the erasure of that person with --key and the number",
                ),
                Cause::OtherScale => (
                    format!("{column} has hashes of decimals, whose scale may differ from the key's"),
                    "request the key with each number of decimal places that the field has had, such as 47.00",
                ),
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
                Cause::HashedKey => (
                    format!("a tombstone or invalid record has a hashed record key that need not be a value of {column}"),
                    "remove _kafka.key from the mask, or also request the erasure of the person's record key",
                ),
                Cause::OtherSpellingOfKey => (
                    "the fields of the record key are a requested key in other capitals or digits".to_owned(),
                    "if it is the same person, request that spelling too",
                ),
                Cause::NoColumn(kind) => (
                    format!("a record{kind} has no {column}, so the field may have been renamed"),
                    "add the other name to erase.column, drop the personal fields with `mask`, or list such records in erase.without_person",
                ),
            };
            let rows = format_count(*count, "row");
            Finding::inconclusive(format!("{rows} may belong to a key, the first at {first}: {why}"), fix)
        });
        findings.collect()
    }
}

fn is_other_spelling(requests: &Erasures, fields: &KeyFields) -> bool {
    let canonical = fields.canonical();
    let is_same_number = |text: &str| {
        !requests.is_key(text.as_bytes())
            && spellings::number(text.as_bytes()).is_some_and(|number| requests.is_similar(number.as_bytes()))
    };
    !requests.is_key(&canonical)
        && (requests.is_similar(&spellings::folded(&canonical))
            || fields.only_value().is_some_and(is_same_number))
}

/// The stored values of `erase.column` that identify nobody. Protobuf reads an absent field as empty or zero.
fn placeholders(rules: &Rules, schema: &Schema) -> Vec<Vec<u8>> {
    let erase = &rules.file().erase;
    if erase.column == KEY {
        return Vec::new();
    }
    let mut texts = vec![Vec::new()];
    if rows::is_from_protobuf(schema, erase) {
        texts.push(b"0".to_vec());
    }
    texts.into_iter().flat_map(|text| [rules.hash(&text), Some(text)]).flatten().collect()
}

/// For each row, why it would be suspect if it lacked `erase.column`. A mask may have dropped that field
/// under another name. Without a mask the row still has the field, so it is suspect only if it has a
/// requested number.
fn suspects_without_column(
    requests: &Erasures,
    rules: &Rules,
    schema: &Schema,
    batch: &RecordBatch,
) -> Result<Vec<Option<Cause>>> {
    let file = rules.file();
    let mut is_suspect = vec![file.mask.is_some(); batch.num_rows()];
    if file.mask.is_none() && file.erase.column != KEY && requests.forms().has_number {
        let is_key = |(name, text): &(String, Vec<u8>)| {
            !name.starts_with("_kafka.") && !name.ends_with(":length") && requests.is_key(text)
        };
        is_suspect = independent::read(rules, schema, batch)?
            .iter()
            .map(|row| row.fields.iter().any(is_key))
            .collect();
    }
    for (path, values) in &file.erase.without_person {
        let marks = Vec::from_iter(
            values.iter().map(|it| rules.stored(path, it.as_bytes()).unwrap_or_else(|| it.clone().into())),
        );
        for (is_suspect, texts) in is_suspect.iter_mut().zip(rows::texts(schema, batch, path)?) {
            *is_suspect &= !texts.iter().any(|text| marks.contains(text));
        }
    }
    let (types, ids) =
        (rows::texts(schema, batch, EVENT_TYPE)?, rows::texts(schema, batch, "_kafka.schema_id")?);
    let cause = |row: usize| {
        let named = |lead: &str, texts: &[Vec<u8>]| {
            texts.first().map(|text| format!("{lead} {}", String::from_utf8_lossy(text)))
        };
        Cause::NoColumn(
            [named(" of event type", &types[row]), named(" in schema", &ids[row])]
                .into_iter()
                .flatten()
                .collect(),
        )
    };
    Ok((0..batch.num_rows()).map(|row| is_suspect[row].then(|| cause(row))).collect())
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
