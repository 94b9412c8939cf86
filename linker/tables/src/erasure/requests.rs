//! Recognizes the rows of erased keys, of which only pseudonyms are known.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use arrow_array::{Array, Int32Array, Int64Array, LargeBinaryArray, RecordBatch, StringArray};
use iceberg::spec::Schema;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use towpath_plans::table::{KEY, Mask, OnInvalid, TableFile, Treatment};

use super::keys::{KeySchemas, Reading, StoredKeys, key_of};
use super::{forms, hashed_spellings, spellings};
use crate::kafka_columns::{column, filter, timestamps_ms};
use crate::rows::independent::Row;
use crate::rows::keys::{Key, KeyFields, is_text};
use crate::rows::{self, Kind, Pushed, Registry, RowBuilder, Rules};
use crate::{Result, State, TopicRecord};

/// By default, Java and PyIceberg truncate a bound to this many characters, and increment the last one of an
/// upper bound.
pub(super) const BOUND_LENGTH: usize = 16;

/// A number with fewer digits occurs by chance in dates and in metadata.
pub(super) const IDENTIFIER_DIGITS: usize = 6;
/// A text of this length, such as a UUID, is not a part of another word by chance.
const UNIQUE_LENGTH: usize = 32;

/// A request to erase a key. It does not contain the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub pseudonym: String,
    /// Records with a later timestamp are not erased, unless the table already had them.
    pub at_ms: i64,
    /// The pseudonym of the key's masked form, if the table had a secret.
    hashed: Option<String>,
    /// The length and a keyed checksum let a search for substrings skip most positions without computing a
    /// pseudonym.
    length: usize,
    checksum: u8,
    /// The table's next ordinals. Earlier rows are erased even if their producer's clock was ahead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ordinals: Vec<i64>,
    form: Form,
    /// Short keyed hashes of what a truncated bound has of the key and of its masked form. Earlier requests
    /// lack them.
    #[serde(default)]
    beginnings: Option<Vec<u32>>,
    /// Earlier requests lack them.
    #[serde(default)]
    spellings: Option<Spellings>,
}

/// The other spellings of a request's key. They are computed with the request, because the key is not known
/// afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Spellings {
    /// The pseudonyms of the texts that are erased like the key.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    same: BTreeSet<String>,
    /// The texts that keep a search from passing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    similar: BTreeSet<Needle>,
    /// The short pseudonyms of their masked forms.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    hashed: BTreeSet<u64>,
    /// Whether `hashed` covers [`hashed_spellings::usual`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_usual_hashes: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_number: bool,
}

/// The short pseudonym, the length and the checksum of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Needle(u64, usize, u8);

impl Spellings {
    fn of(hasher: &Hasher, rules: &Rules, key: &[u8], fields: Option<&KeyFields>) -> Spellings {
        let structs = connect_structs(rules, key);
        let cases = Vec::from_iter(spellings::same(key).into_iter().flatten().map(String::into_bytes));
        let mut same = Vec::from_iter(spellings::standard(key));
        same.extend(cases.iter().filter_map(|text| rules.hash(text)));
        same.extend(record_keys(rules, key));
        let value = fields.and_then(KeyFields::only_value).map_or(key, str::as_bytes);
        let mut similar = spellings::similar(value);
        let has_usual_hashes = rules.hash(key).is_some();
        let usual = if has_usual_hashes { hashed_spellings::usual(value) } else { BTreeSet::new() };
        if let Some(standard) = spellings::standard(key) {
            let equal = usual.iter().filter(|text| spellings::standard(text).as_ref() == Some(&standard));
            same.extend(equal.filter_map(|text| rules.hash(text)));
        }
        let hashed = usual.into_iter().chain(structs).chain(cases);
        let hashed = hashed.filter(|text| text != key).filter_map(|text| rules.hash(&text));
        let hashed = hashed.map(|hash| hasher.pseudonym(&hash) as u64).collect();
        // This is the name of a column whose field is named after the key.
        let name = String::from_utf8_lossy(value).replace(|letter: char| !letter.is_alphanumeric(), "_");
        similar.extend(
            (is_text(value) && name.contains(char::is_alphabetic))
                .then(|| spellings::folded(name.as_bytes())),
        );
        similar.extend(spellings::connect_decimal(value));
        similar.extend(fields.map(|fields| spellings::folded(&fields.canonical())));
        Spellings {
            same: same.iter().map(|text| format!("{:032x}", hasher.pseudonym(text))).collect(),
            similar: similar.iter().filter(|text| *text != key).map(|text| hasher.needle(text)).collect(),
            hashed,
            has_usual_hashes,
            is_number: spellings::number(value.trim_ascii()).is_some(),
        }
    }
}

fn connect_structs(rules: &Rules, key: &[u8]) -> Vec<Vec<u8>> {
    let structs = rules.file().erase.columns().map(|column| {
        let field = if column == KEY { "id" } else { column.rsplit('.').next().unwrap_or(column) };
        spellings::connect_struct(field, key)
    });
    structs.collect()
}

/// What the person's tombstones may store as their record key. Without `erase.column`, the name of its field
/// is a guess.
fn record_keys(rules: &Rules, key: &[u8]) -> Vec<Vec<u8>> {
    if rules.file().erase.column == KEY {
        return Vec::new();
    }
    connect_structs(rules, key)
        .into_iter()
        .flat_map(|text| [rules.hash(&text), Some(text)])
        .flatten()
        .collect()
}

/// How a stored value contains a requested key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Occurrence {
    Key,
    OtherSpelling,
}

/// How a request spells its key, which determines the stored keys that it can be compared with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Form {
    Text,
    Integer,
    /// JSON, as the pseudonyms of [`KeyFields::names`] and [`KeyFields::canonical`].
    Fields {
        names: String,
        canonical: String,
    },
    /// A key as its producer has serialized it.
    Bytes,
}

/// The forms that occur in a set of requests.
#[derive(Clone, Default)]
pub(super) struct Forms {
    pub has_text: bool,
    pub has_integer: bool,
    pub has_bytes: bool,
    /// Whether a key may be equal to a value of a numeric column.
    pub has_number: bool,
    /// Whether a key is a text that no numeric column can have.
    pub has_word: bool,
    /// Whether an earlier version has recorded a text without its other spellings.
    pub lacks_spellings: bool,
    /// Whether a request precedes the table's secret, or the version that hashes the usual spellings.
    pub lacks_usual_hashes: bool,
    names: BTreeSet<u128>,
}

impl Forms {
    pub fn needs_decoding(&self) -> bool {
        self.has_integer || self.has_other_than_integers()
    }

    pub fn has_other_than_integers(&self) -> bool {
        self.has_text || !self.names.is_empty()
    }
}

impl Request {
    /// A tombstone has its key in the producer's own spelling. To Kafka another spelling is another key,
    /// which may be in use, so it is reported and not erased.
    pub fn of_tombstone(pseudonym_key: &[u8; 32], rules: &Rules, key: &[u8], at_ms: i64) -> Request {
        let mut request = Request::new(pseudonym_key, rules, None, key, at_ms);
        if rules.file().erase.column == KEY
            || matches!(request.form, Form::Fields { .. })
            || key.starts_with(b"Struct{")
        {
            request.form = Form::Bytes;
        }
        if let Some(spellings) = &mut request.spellings {
            let hasher = Hasher::new(*pseudonym_key);
            spellings.same = record_keys(rules, key)
                .iter()
                .map(|text| format!("{:032x}", hasher.pseudonym(text)))
                .collect();
        }
        request
    }

    pub fn new(
        pseudonym_key: &[u8; 32],
        rules: &Rules,
        state: Option<&State>,
        key: &[u8],
        at_ms: i64,
    ) -> Request {
        let hasher = Hasher::new(*pseudonym_key);
        let pseudonym = |text: &[u8]| format!("{:032x}", hasher.pseudonym(text));
        let is_integer = |text: &str| text.parse::<i64>().is_ok_and(|number| number.to_string() == text);
        let fields = Key { bytes: key, schema_header: None }.encoding().and_then(|_| KeyFields::of_json(key));
        let form = match &fields {
            Some(fields) => {
                Form::Fields { names: pseudonym(&fields.names()), canonical: pseudonym(&fields.canonical()) }
            }
            None if !is_text(key) => Form::Bytes,
            None if std::str::from_utf8(key).is_ok_and(is_integer) => Form::Integer,
            None => Form::Text,
        };
        let hashed = rules.hash(key);
        let long =
            [Some(key), hashed.as_deref()].into_iter().flatten().filter(|text| text.len() > BOUND_LENGTH);
        let beginnings = Some(long.filter_map(|text| hasher.beginning(text)).collect());
        Request {
            form,
            beginnings,
            spellings: Some(Spellings::of(&hasher, rules, key, fields.as_ref())),
            pseudonym: pseudonym(key),
            at_ms,
            hashed: hashed.map(|hashed| pseudonym(&hashed)),
            length: key.len(),
            checksum: hasher.checksum(key),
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

    fn needle(&self, text: &[u8]) -> Needle {
        Needle(self.pseudonym(text) as u64, text.len(), self.checksum(text))
    }

    fn beginning(&self, text: &[u8]) -> Option<u32> {
        Some(self.pseudonym(text.get(..BOUND_LENGTH - 1)?) as u32)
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
    /// A match in a record, a bound or another column does not count as a row of the key.
    is_row: bool,
}

/// A set of requests, which is cheap to clone.
#[derive(Clone, Default)]
pub struct Erasures {
    index: Option<Arc<Index>>,
    pub(super) schemas: Arc<KeySchemas>,
}

/// For each length of a text, the checksums that occur.
type Checksums = BTreeMap<usize, [bool; 256]>;

struct Index {
    hasher: Hasher,
    limits: RwLock<HashMap<u128, Limit>>,
    checksums: Checksums,
    /// The short pseudonyms of the keys, of their similar spellings, and of the masked forms of those.
    similar: HashSet<u64>,
    similar_checksums: Checksums,
    of_all: Limit,
    forms: Forms,
    /// Whether a request lacks its key's masked form.
    lacks_hashes: bool,
    /// `None` if a request lacks them.
    beginnings: Option<HashSet<u32>>,
    /// The pseudonyms of each request.
    spellings: Vec<Vec<u128>>,
    /// The pseudonyms that a row has matched.
    matched: Mutex<HashSet<u128>>,
}

impl Erasures {
    pub fn new(pseudonym_key: [u8; 32], requests: &[Request]) -> Erasures {
        let mut index = Index {
            hasher: Hasher::new(pseudonym_key),
            limits: RwLock::default(),
            checksums: BTreeMap::new(),
            similar: HashSet::new(),
            similar_checksums: BTreeMap::new(),
            of_all: Limit::default(),
            forms: Forms::default(),
            beginnings: requests.iter().all(|request| request.beginnings.is_some()).then(|| {
                requests.iter().flat_map(|request| request.beginnings.iter().flatten().copied()).collect()
            }),
            spellings: Vec::new(),
            matched: Mutex::default(),
            lacks_hashes: requests.iter().any(|request| request.hashed.is_none()),
        };
        for request in requests {
            let mut pseudonyms = Vec::from_iter(request.hashed.iter().chain([&request.pseudonym]));
            match &request.form {
                Form::Text => index.forms.has_text = true,
                Form::Integer => index.forms.has_integer = true,
                Form::Bytes => index.forms.has_bytes = true,
                Form::Fields { names, canonical } => {
                    index.forms.names.extend(u128::from_str_radix(names, 16));
                    pseudonyms.push(canonical);
                }
            }
            let own = u128::from_str_radix(&request.pseudonym, 16).unwrap_or_default() as u64;
            let mut needles = vec![Needle(own, request.length, request.checksum)];
            index.forms.lacks_usual_hashes |=
                !request.spellings.as_ref().is_some_and(|it| it.has_usual_hashes);
            match &request.spellings {
                Some(spellings) => {
                    pseudonyms.extend(&spellings.same);
                    needles.extend(&spellings.similar);
                    index.similar.extend(&spellings.hashed);
                    index.forms.has_number |= spellings.is_number;
                    index.forms.has_word |= request.form == Form::Text && !spellings.is_number;
                }
                None => {
                    index.forms.has_number = true;
                    index.forms.lacks_spellings |= matches!(request.form, Form::Text | Form::Fields { .. });
                }
            }
            for Needle(pseudonym, length, checksum) in needles {
                index.similar.insert(pseudonym);
                index.similar_checksums.entry(length).or_insert([false; 256])[usize::from(checksum)] = true;
            }
            let spellings =
                Vec::from_iter(pseudonyms.into_iter().filter_map(|hex| u128::from_str_radix(hex, 16).ok()));
            for pseudonym in &spellings {
                index
                    .limits
                    .get_mut()
                    .entry(*pseudonym)
                    .or_default()
                    .extend(request.at_ms, &request.ordinals);
            }
            index.spellings.push(spellings);
            index.checksums.entry(request.length).or_insert([false; 256])[usize::from(request.checksum)] =
                true;
            index.of_all.extend(request.at_ms, &request.ordinals);
        }
        Erasures { index: (!requests.is_empty()).then(|| Arc::new(index)), schemas: Arc::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.is_none()
    }

    /// The indexes of the requests that no row has matched so far.
    pub(super) fn unmatched(&self) -> Vec<usize> {
        let Some(index) = &self.index else { return Vec::new() };
        let matched = index.matched.lock();
        (0..index.spellings.len())
            .filter(|at| !index.spellings[*at].iter().any(|one| matched.contains(one)))
            .collect()
    }

    /// Whether a bound of the default length may be the beginning of a key.
    pub(super) fn may_begin_with(&self, bound: &[u8]) -> bool {
        let Some(index) = &self.index else { return false };
        index
            .hasher
            .beginning(bound)
            .is_some_and(|beginning| index.beginnings.as_ref().is_none_or(|all| all.contains(&beginning)))
    }

    pub(super) fn forms(&self) -> Forms {
        self.index.as_ref().map(|index| index.forms.clone()).unwrap_or_default()
    }

    /// Whether every request would match a key with these fields if it had the right values.
    pub(super) fn are_comparable_with(&self, fields: &KeyFields) -> bool {
        self.index.as_deref().is_none_or(|Index { forms, hasher, .. }| {
            (fields.readings().any(|fields| fields.only_value().is_some())
                || !(forms.has_text || forms.has_integer))
                && forms.names.iter().all(|names| *names == hasher.pseudonym(&fields.names()))
        })
    }

    fn match_key(&self, index: &Index, key: Option<Key<'_>>, place: Place) -> Match {
        let mut found = key.map_or(Match::None, |key| index.exact(key.bytes, place));
        if index.forms.needs_decoding()
            && let Reading::Fields(fields) = self.read_key(key)
        {
            for fields in fields.readings() {
                found = found
                    .max(fields.only_value().map_or(Match::None, |text| index.exact(text.as_bytes(), place)));
                if !index.forms.names.is_empty() {
                    found = found.max(index.exact(&fields.canonical(), place));
                }
            }
        }
        found
    }

    /// Drops the erased rows.
    pub(crate) fn retain(&self, rules: &Rules, schema: &Schema, batch: RecordBatch) -> Result<RecordBatch> {
        match &self.index {
            // New records are later than every request, so past erasures cost the writer almost nothing.
            Some(index) if places(&batch)?.into_iter().any(|place| index.of_all.covers(place)) => filter(
                &batch,
                self.matches(rules, schema, &batch)?.iter().map(|found| *found != Match::Erased).collect(),
            ),
            _ => Ok(batch),
        }
    }

    pub(super) fn matches(&self, rules: &Rules, schema: &Schema, batch: &RecordBatch) -> Result<Vec<Match>> {
        let Some(index) = &self.index else { return Ok(vec![Match::None; batch.num_rows()]) };
        let texts = rows::identities(schema, batch, &rules.file().erase)?;
        let kinds = column::<StringArray>(batch, "kind")?;
        let (keys, raws) =
            (StoredKeys::new(rules, schema, batch)?, column::<LargeBinaryArray>(batch, "raw")?);
        let found = places(batch)?.into_iter().zip(texts).enumerate().map(|(row, (place, texts))| {
            if texts.is_empty() && kinds.value(row) != "value" {
                // Tombstones and invalid records have no fields, so they are matched by their record key and
                // their raw bytes.
                let raw = if raws.is_valid(row) { raws.value(row) } else { &[] };
                self.match_key(index, keys.get(row), place).max(index.within(raw, place))
            } else if rules.file().erase.column == KEY {
                self.match_key(index, keys.get(row), place)
            } else {
                index.any_of(&texts, place)
            }
        });
        Ok(found.collect())
    }

    /// Whether an erasure may have removed the row of this record. The row's ordinal may be a lower bound.
    pub(crate) fn covers(&self, rules: &Rules, record: &TopicRecord, row: &Row) -> bool {
        let place = Place {
            partition: row.partition,
            ordinal: row.ordinal,
            timestamp_ms: row.timestamp_ms,
            is_row: false,
        };
        self.index.as_ref().filter(|index| index.of_all.covers(place)).is_some_and(|index| {
            let texts = row.identities();
            let found = if texts.is_empty() && row.kind != Kind::Value {
                let raw = record.value.as_deref().unwrap_or_default();
                self.match_key(index, key_of(record), place).max(index.within(raw, place))
            } else if rules.file().erase.column == KEY {
                self.match_key(index, key_of(record), place)
            } else {
                index.any_of(&texts, place)
            };
            found == Match::Erased
        })
    }

    pub(super) fn is_key(&self, text: &[u8]) -> bool {
        self.index.as_ref().is_some_and(|index| index.exact(text, Place::default()) != Match::None)
    }

    /// Whether `bytes` contain a key, or are a key's masked form.
    pub(super) fn is_mentioned_in(&self, bytes: &[u8]) -> bool {
        (bytes.len() == 64 && self.is_key(bytes))
            || self.index.as_ref().is_some_and(|index| index.within(bytes, Place::default()) != Match::None)
    }

    /// Whether all of `text` is a key or a similar spelling.
    pub(super) fn is_similar(&self, text: &[u8]) -> bool {
        self.index.as_deref().is_some_and(|index| {
            let checksums = index.similar_checksums.get(&text.len());
            checksums.is_some_and(|all| all[usize::from(index.hasher.checksum(text))])
                && index.is_similar(text)
        })
    }

    pub(super) fn occurrence_in(&self, bytes: &[u8]) -> Option<Occurrence> {
        let index = self.index.as_deref()?;
        let is_hash = bytes.len() == 64 && (index.is_similar(bytes) || self.is_key(bytes));
        if !is_hash && !index.has_similar(bytes, |_| true) {
            return None;
        }
        Some(if self.is_mentioned_in(bytes) { Occurrence::Key } else { Occurrence::OtherSpelling })
    }

    /// For folders and metadata, which are full of small numbers. Such a number counts only if it is the
    /// whole text.
    pub(super) fn is_named_in(&self, text: &[u8]) -> bool {
        let counts = |found: &[u8]| found.len() == text.len() || !is_short_number(found);
        self.index.as_deref().is_some_and(|index| index.has_similar(text, counts))
            || (text.len() == 64 && self.occurrence_in(text).is_some())
    }

    /// Must see records before their rows are matched. It learns the schemas of their keys, and the masked
    /// forms that a request does not know because the key is encoded or the table had no secret yet.
    pub(crate) async fn recognize(
        &self,
        rules: &Rules,
        typing: rows::Typing,
        registry: Option<&dyn Registry>,
        records: &[TopicRecord],
    ) -> Result<()> {
        let until_ms = self.index.as_ref().map(|index| index.of_all.at_ms);
        if records.iter().any(|record| Some(record.timestamp_ms) <= until_ms) {
            self.recognize_all(rules, typing, registry, records).await?;
        }
        Ok(())
    }

    /// As [`Erasures::recognize`], for records that may have been erased by their ordinals.
    pub(crate) async fn recognize_all(
        &self,
        rules: &Rules,
        typing: rows::Typing,
        registry: Option<&dyn Registry>,
        records: &[TopicRecord],
    ) -> Result<()> {
        let Some(index) = &self.index else { return Ok(()) };
        for record in records {
            let Some(key) = key_of(record) else { continue };
            self.learn_key(rules, typing, Some(key)).await?;
            if rules.file().treatment(KEY) == Treatment::Hash {
                index.learn(rules, key.bytes, key.bytes);
                if let Reading::Fields(fields) = self.read_key(Some(key)) {
                    for fields in fields.readings() {
                        index.learn(rules, &fields.canonical(), key.bytes);
                        if let Some(text) = fields.only_value() {
                            index.learn(rules, text.as_bytes(), key.bytes);
                        }
                    }
                }
            }
        }
        let erase = &rules.file().erase;
        let is_hashed = |path: &str| path != KEY && rules.file().treatment(path) == Treatment::Hash;
        if !index.lacks_hashes || !erase.columns().any(is_hashed) {
            return Ok(());
        }
        let mask = Mask {
            secret: None,
            hash: [].into(),
            keep: rules.file().allowed().cloned().collect(),
            event_types: [].into(),
        };
        let plain = rules.with_file(&TableFile {
            mask: Some(mask),
            invalid: OnInvalid::Keep,
            ..rules.file().clone()
        });
        let mut builder = RowBuilder::blank(&plain, "", typing)?;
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
        rows::identities(&built.schema, &built.batch, erase)?
            .iter()
            .flatten()
            .for_each(|text| index.learn(rules, text, text));
        Ok(())
    }
}

impl Index {
    /// If `text` is requested, so is the masked form of `serialized`.
    fn learn(&self, rules: &Rules, text: &[u8], serialized: &[u8]) {
        for text in [Some(text), spellings::standard(text).as_deref()].into_iter().flatten() {
            let limit = self.limits.read().get(&self.hasher.pseudonym(text)).cloned();
            if let Some(limit) = limit
                && let Some(hashed) = rules.hash(serialized)
            {
                self.limits
                    .write()
                    .entry(self.hasher.pseudonym(&hashed))
                    .or_default()
                    .extend(limit.at_ms, &limit.ordinals);
            }
        }
    }

    fn is_similar(&self, text: &[u8]) -> bool {
        self.similar.contains(&(self.hasher.pseudonym(text) as u64))
    }

    /// Whether any reading of `bytes` contains a key or a similar spelling that `counts`.
    fn has_similar(&self, bytes: &[u8], counts: impl Fn(&[u8]) -> bool) -> bool {
        let contains = |text: &[u8]| {
            let mut is_found = false;
            self.candidates(&self.similar_checksums, text, |window, is_word| {
                is_found |=
                    (is_word || window.len() >= UNIQUE_LENGTH) && counts(window) && self.is_similar(window);
            });
            is_found
        };
        contains(bytes) || spellings::readings(bytes).iter().any(|text| contains(text))
    }

    /// Matches a whole value, in every spelling that is the same by its standard.
    fn exact(&self, text: &[u8], place: Place) -> Match {
        let found = self.literal(text, place);
        spellings::standard(text).map_or(found, |standard| found.max(self.literal(&standard, place)))
    }

    fn literal(&self, text: &[u8], place: Place) -> Match {
        let (pseudonym, limits) = (self.hasher.pseudonym(text), self.limits.read());
        let Some(limit) = limits.get(&pseudonym) else { return Match::None };
        if place.is_row {
            self.matched.lock().insert(pseudonym);
        }
        if limit.covers(place) { Match::Erased } else { Match::Newer }
    }

    fn any_of(&self, texts: &[Vec<u8>], place: Place) -> Match {
        texts.iter().map(|text| self.exact(text, place)).max().unwrap_or(Match::None)
    }

    fn within(&self, bytes: &[u8], place: Place) -> Match {
        let found = self.literally_within(bytes, place);
        forms::unescaped(bytes).map_or(found, |plain| found.max(self.literally_within(&plain, place)))
    }

    fn literally_within(&self, bytes: &[u8], place: Place) -> Match {
        let mut found = Match::None;
        self.candidates(&self.checksums, bytes, |window, is_word| {
            if is_word {
                found = found.max(self.exact(window, place));
            }
        });
        found
    }

    /// Visits the parts of `bytes` that have one of the lengths and checksums, and says whether each is a
    /// whole word.
    fn candidates(&self, all: &Checksums, bytes: &[u8], mut visit: impl FnMut(&[u8], bool)) {
        let mut is_binary = None;
        for (&length, checksums) in all.range(1..bytes.len() + 1) {
            let mut sum = self.hasher.checksum(&bytes[..length - 1]);
            for (start, window) in bytes.windows(length).enumerate() {
                sum = sum.wrapping_add(self.hasher.weight(window[length - 1]));
                if checksums[usize::from(sum)] {
                    let is_binary = *is_binary.get_or_insert_with(|| {
                        bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
                    });
                    // `user-47` is not in `user-4711`. In Avro and Protobuf, however, the adjacent length or
                    // tag can be any letter or digit, so only a short key that continues as a number is ruled
                    // out.
                    let is_word = |byte: &u8| {
                        if is_binary {
                            length < 16 && byte.is_ascii_digit()
                        } else {
                            byte.is_ascii_alphanumeric()
                        }
                    };
                    let splits_word =
                        |at: usize| at > 0 && is_word(&bytes[at - 1]) && bytes.get(at).is_some_and(is_word);
                    // Protobuf precedes a string with its length, and Avro with twice its length.
                    let has_length = is_binary
                        && start > 0
                        && [length, 2 * length].contains(&usize::from(bytes[start - 1]));
                    visit(window, has_length || !(splits_word(start) || splits_word(start + length)));
                }
                sum = sum.wrapping_sub(self.hasher.weight(window[0]));
            }
        }
    }
}

/// Whether quantities and counters are often equal to this number by chance.
pub(super) fn is_short_number(text: &[u8]) -> bool {
    text.len() < IDENTIFIER_DIGITS && text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.'))
}

fn places(batch: &RecordBatch) -> Result<Vec<Place>> {
    let (partitions, ordinals) =
        (column::<Int32Array>(batch, "partition")?, column::<Int64Array>(batch, "ordinal")?);
    let place = |(row, timestamp_ms)| Place {
        partition: partitions.value(row),
        ordinal: ordinals.value(row),
        is_row: true,
        timestamp_ms,
    };
    Ok(timestamps_ms(batch)?.into_iter().enumerate().map(place).collect())
}
