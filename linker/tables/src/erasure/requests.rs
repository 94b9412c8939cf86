//! Recognizes the rows of erased keys, of which only pseudonyms are known.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow_array::{Array, Int32Array, Int64Array, LargeBinaryArray, RecordBatch, StringArray};
use iceberg::spec::Schema;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use towpath_plans::table::{KEY, Mask, OnInvalid, TableFile, Treatment};

use super::forms;
use crate::kafka_columns::{column, filter, timestamps_ms};
use crate::rows::independent::Row;
use crate::rows::{self, Kind, Pushed, Registry, RowBuilder, Rules};
use crate::{Result, State, TopicRecord};

/// A request to erase a key. It does not contain the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub pseudonym: String,
    /// Records with a later timestamp are not erased, unless the table already had them.
    pub at_ms: i64,
    /// The pseudonym of the key's masked form, if the table had a secret.
    hashed: Option<String>,
    /// The length and a keyed checksum let a search for substrings skip most positions without computing a pseudonym.
    length: usize,
    checksum: u8,
    #[serde(default)]
    is_text: bool,
    /// The table's next ordinals. Earlier rows are erased even if their producer's clock was ahead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ordinals: Vec<i64>,
}

impl Request {
    pub fn new(
        pseudonym_key: &[u8; 32],
        rules: &Rules,
        state: Option<&State>,
        key: &[u8],
        at_ms: i64,
    ) -> Request {
        let hasher = Hasher::new(*pseudonym_key);
        let pseudonym = |text: &[u8]| format!("{:032x}", hasher.pseudonym(text));
        Request {
            pseudonym: pseudonym(key),
            at_ms,
            hashed: rules.hash(key).map(|hashed| pseudonym(&hashed)),
            length: key.len(),
            checksum: hasher.checksum(key),
            is_text: !forms::is_serialized(key),
            ordinals: state
                .iter()
                .flat_map(|state| &state.partitions)
                .map(|position| position.next_ordinal)
                .collect(),
        }
    }
}

struct Hasher {
    key: [u8; 32],
    weights: [u8; 256],
}

impl Hasher {
    fn new(key: [u8; 32]) -> Hasher {
        let mut weights = [0; 256];
        blake3::Hasher::new_derive_key("towpath erasure checksum")
            .update(&key)
            .finalize_xof()
            .fill(&mut weights);
        Hasher { key, weights }
    }

    fn pseudonym(&self, text: &[u8]) -> u128 {
        let hash = blake3::keyed_hash(&self.key, text);
        u128::from_be_bytes(std::array::from_fn(|index| hash.as_bytes()[index]))
    }

    fn weight(&self, byte: u8) -> u8 {
        self.weights[usize::from(byte)]
    }

    fn checksum(&self, text: &[u8]) -> u8 {
        text.iter().fold(0, |sum, byte| sum.wrapping_add(self.weight(*byte)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    None,
    /// The row has an erased key, and was produced after the request.
    Newer,
    Erased,
}

/// Up to where a key is erased.
#[derive(Clone, Default)]
struct Limit {
    at_ms: i64,
    ordinals: Vec<i64>,
}

impl Limit {
    fn extend(&mut self, at_ms: i64, ordinals: &[i64]) {
        self.at_ms = self.at_ms.max(at_ms);
        self.ordinals.resize(self.ordinals.len().max(ordinals.len()), 0);
        for (own, other) in self.ordinals.iter_mut().zip(ordinals) {
            *own = (*own).max(*other);
        }
    }

    fn covers(&self, place: Place) -> bool {
        place.timestamp_ms.is_none_or(|ms| ms <= self.at_ms)
            || self.ordinals.get(place.partition as usize).is_some_and(|next| place.ordinal < *next)
    }
}

#[derive(Clone, Copy, Default)]
struct Place {
    partition: i32,
    ordinal: i64,
    timestamp_ms: Option<i64>,
}

/// A set of requests, which is cheap to clone.
#[derive(Clone, Default)]
pub struct Erasures(Option<Arc<Index>>);

struct Index {
    hasher: Hasher,
    limits: RwLock<HashMap<u128, Limit>>,
    /// For each length of a key, the checksums that occur.
    checksums: BTreeMap<usize, [bool; 256]>,
    of_all: Limit,
    has_only_text: bool,
    /// The time of the last request that lacks its key's masked form.
    unhashed_until_ms: Option<i64>,
}

impl Erasures {
    pub fn new(pseudonym_key: [u8; 32], requests: &[Request]) -> Erasures {
        let mut index = Index {
            hasher: Hasher::new(pseudonym_key),
            limits: RwLock::default(),
            checksums: BTreeMap::new(),
            of_all: Limit::default(),
            has_only_text: requests.iter().all(|request| request.is_text),
            unhashed_until_ms: requests
                .iter()
                .filter(|request| request.hashed.is_none())
                .map(|request| request.at_ms)
                .max(),
        };
        for request in requests {
            let forms = request.hashed.iter().chain([&request.pseudonym]);
            for pseudonym in forms.filter_map(|hex| u128::from_str_radix(hex, 16).ok()) {
                index.limits.get_mut().entry(pseudonym).or_default().extend(request.at_ms, &request.ordinals);
            }
            index.checksums.entry(request.length).or_insert([false; 256])[usize::from(request.checksum)] =
                true;
            index.of_all.extend(request.at_ms, &request.ordinals);
        }
        Erasures((!requests.is_empty()).then(|| Arc::new(index)))
    }

    /// Drops the erased rows.
    pub(crate) fn retain(&self, rules: &Rules, schema: &Schema, batch: RecordBatch) -> Result<RecordBatch> {
        match &self.0 {
            // New records are later than every request, so past erasures cost the writer almost nothing.
            Some(index) if places(&batch)?.into_iter().any(|place| index.of_all.covers(place)) => filter(
                &batch,
                self.matches(rules, schema, &batch)?.iter().map(|found| *found != Match::Erased).collect(),
            ),
            _ => Ok(batch),
        }
    }

    pub(super) fn matches(&self, rules: &Rules, schema: &Schema, batch: &RecordBatch) -> Result<Vec<Match>> {
        let Some(index) = &self.0 else { return Ok(vec![Match::None; batch.num_rows()]) };
        let texts = identifiers(rules, schema, batch)?;
        let kinds = column::<StringArray>(batch, "kind")?;
        let (keys, raws) =
            (column::<LargeBinaryArray>(batch, "key")?, column::<LargeBinaryArray>(batch, "raw")?);
        let found = places(batch)?.into_iter().zip(texts).enumerate().map(|(row, (place, texts))| {
            let [key, raw] = [keys, raws].map(|array| array.is_valid(row).then(|| array.value(row)));
            if texts.is_empty() && kinds.value(row) != "value" {
                index.undecoded(key, raw, place)
            } else {
                index.any_of(&texts, place)
            }
        });
        Ok(found.collect())
    }

    /// Whether an erasure may have removed the row of this record. The row's ordinal may be a lower bound.
    pub(crate) fn covers(&self, paths: &[String], record: &TopicRecord, row: &Row) -> bool {
        let place = Place { partition: row.partition, ordinal: row.ordinal, timestamp_ms: row.timestamp_ms };
        self.0.as_ref().filter(|index| index.of_all.covers(place)).is_some_and(|index| {
            let texts: Vec<_> = paths.iter().flat_map(|path| row.texts(path)).collect();
            let found = if texts.is_empty() && row.kind != Kind::Value {
                index.undecoded(record.key.as_deref(), record.value.as_deref(), place)
            } else {
                index.any_of(&texts, place)
            };
            found == Match::Erased
        })
    }

    pub(super) fn has_only_text(&self) -> bool {
        self.0.as_ref().is_some_and(|index| index.has_only_text)
    }

    pub(super) fn is_key(&self, text: &[u8]) -> bool {
        self.0.as_ref().is_some_and(|index| index.exact(text, Place::default()) != Match::None)
    }

    /// Whether `bytes` contain a key, or are a key's masked form.
    pub(super) fn is_mentioned_in(&self, bytes: &[u8]) -> bool {
        (bytes.len() == 64 && self.is_key(bytes))
            || self.0.as_ref().is_some_and(|index| index.within(bytes, Place::default()) != Match::None)
    }

    /// A request from before the table had a secret does not know its key's masked form. This learns the form from the
    /// key's records, and must see the records before their masked rows are matched.
    pub(crate) async fn recognize(
        &self,
        rules: &Rules,
        registry: Option<&dyn Registry>,
        records: &[TopicRecord],
    ) -> Result<()> {
        let until_ms = self.0.as_ref().and_then(|index| index.unhashed_until_ms);
        if records.iter().any(|record| Some(record.timestamp_ms) <= until_ms) {
            self.recognize_all(rules, registry, records).await?;
        }
        Ok(())
    }

    /// As [`Erasures::recognize`], for records that may have been erased by their ordinals.
    pub(crate) async fn recognize_all(
        &self,
        rules: &Rules,
        registry: Option<&dyn Registry>,
        records: &[TopicRecord],
    ) -> Result<()> {
        let Some(index) = self.0.as_ref().filter(|index| index.unhashed_until_ms.is_some()) else {
            return Ok(());
        };
        if rules.file().treatment(KEY) == Treatment::Hash {
            records.iter().filter_map(|record| record.key.as_ref()).for_each(|key| index.learn(rules, key));
        }
        let mut hashed = forms::paths(rules);
        hashed.retain(|path| path != KEY && rules.file().treatment(path) == Treatment::Hash);
        if hashed.is_empty() {
            return Ok(());
        }
        let mask = Mask { secret: None, hash: [].into(), keep: hashed.into_iter().collect() };
        let plain = rules.with_file(&TableFile {
            mask: Some(mask),
            invalid: OnInvalid::Keep,
            ..rules.file().clone()
        });
        let mut builder = RowBuilder::new(&plain, "", None)?;
        for record in records {
            while let Pushed::NeedsSchema(id) = record.with_row(0, 0, |record| builder.push(record)) {
                let schema = match registry {
                    Some(registry) => registry.schema(id).await?,
                    None => None,
                };
                builder.learn(id, schema.as_ref());
            }
        }
        let built = builder.take()?;
        identifiers(rules, &built.schema, &built.batch)?
            .iter()
            .flatten()
            .for_each(|text| index.learn(rules, text));
        Ok(())
    }
}

impl Index {
    fn learn(&self, rules: &Rules, text: &[u8]) {
        let limit = self.limits.read().get(&self.hasher.pseudonym(text)).cloned();
        if let Some(limit) = limit
            && let Some(hashed) = rules.hash(text)
        {
            self.limits.write().insert(self.hasher.pseudonym(&hashed), limit);
        }
    }

    fn exact(&self, text: &[u8], place: Place) -> Match {
        match self.limits.read().get(&self.hasher.pseudonym(text)) {
            Some(limit) if limit.covers(place) => Match::Erased,
            Some(_) => Match::Newer,
            None => Match::None,
        }
    }

    fn any_of(&self, texts: &[Vec<u8>], place: Place) -> Match {
        texts.iter().map(|text| self.exact(text, place)).max().unwrap_or(Match::None)
    }

    /// Tombstones and invalid records have no fields, so they are matched by their record key and their raw bytes.
    fn undecoded(&self, key: Option<&[u8]>, raw: Option<&[u8]>, place: Place) -> Match {
        key.map(|key| self.exact(key, place))
            .max(raw.map(|raw| self.within(raw, place)))
            .unwrap_or(Match::None)
    }

    fn within(&self, bytes: &[u8], place: Place) -> Match {
        let escaped =
            forms::unescaped(bytes).map_or(Match::None, |plain| self.literally_within(&plain, place));
        self.literally_within(bytes, place).max(escaped)
    }

    fn literally_within(&self, bytes: &[u8], place: Place) -> Match {
        let (mut found, mut is_binary) = (Match::None, None);
        for (&length, checksums) in self.checksums.range(1..bytes.len() + 1) {
            let mut sum = self.hasher.checksum(&bytes[..length - 1]);
            for (start, window) in bytes.windows(length).enumerate() {
                sum = sum.wrapping_add(self.hasher.weight(window[length - 1]));
                if checksums[usize::from(sum)] {
                    let is_binary = *is_binary.get_or_insert_with(|| {
                        bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
                    });
                    // `user-47` is not in `user-4711`. In Avro and Protobuf, however, the adjacent length or tag can be
                    // any letter or digit, so only a short key that continues as a number is ruled out.
                    let is_word = |byte: &u8| {
                        if is_binary {
                            length < 16 && byte.is_ascii_digit()
                        } else {
                            byte.is_ascii_alphanumeric()
                        }
                    };
                    let splits_word =
                        |at: usize| at > 0 && is_word(&bytes[at - 1]) && bytes.get(at).is_some_and(is_word);
                    if !splits_word(start) && !splits_word(start + length) {
                        found = found.max(self.exact(window, place));
                    }
                }
                sum = sum.wrapping_sub(self.hasher.weight(window[0]));
            }
        }
        found
    }
}

/// For each row, the texts that a request is compared with.
fn identifiers(rules: &Rules, schema: &Schema, batch: &RecordBatch) -> Result<Vec<Vec<Vec<u8>>>> {
    let mut all = vec![Vec::new(); batch.num_rows()];
    for path in forms::stored_paths(rules, schema) {
        for (row, texts) in all.iter_mut().zip(rows::texts(schema, batch, &path)?) {
            row.extend(texts);
        }
    }
    Ok(all)
}

fn places(batch: &RecordBatch) -> Result<Vec<Place>> {
    let (partitions, ordinals) =
        (column::<Int32Array>(batch, "partition")?, column::<Int64Array>(batch, "ordinal")?);
    let place = |(row, timestamp_ms)| Place {
        partition: partitions.value(row),
        ordinal: ordinals.value(row),
        timestamp_ms,
    };
    Ok(timestamps_ms(batch)?.into_iter().enumerate().map(place).collect())
}
