//! Decodes every object under a table's location, whether or not a snapshot refers to it, and searches it for
//! keys.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::iter::once;
use std::sync::Arc;

use apache_avro::types::Value as Avro;
use bytes::{Buf, Bytes};
use futures::TryStreamExt;
use futures::future::BoxFuture;
use iceberg::spec::{Literal, Manifest, PrimitiveLiteral, Schema, Transform};
use object_store::ObjectStoreExt;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use parquet::schema::types::SchemaDescriptor;
use serde::{Deserialize, Serialize};
use towpath_plans::model::format_count;
use towpath_plans::table::{KEY, Maintenance, TableFile, Treatment};

use super::blind_spots::BlindSpots;
use super::occurrences::{
    ERROR, EVENT_TYPE, OWN_COLUMNS, Occurrences, WITHHELD, has_key_in_metadata, has_key_in_path,
    has_key_in_property,
};
use super::requests::{BOUND_LENGTH, Erasures, IDENTIFIER_DIGITS, Match, Occurrence};
use super::{hashed_spellings, spellings};
use crate::kafka_columns::{filter, timestamps_ms};
use crate::maintenance::objects::{self, Object, ObjectId};
use crate::maintenance::{ORPHAN_LIST, VERSION_HINT};
use crate::rows::keys::KeyEncoding;
use crate::rows::{self, Rules};
use crate::{Finding, Result, Table, Verdict, files, storage};

const NAMES_LISTED_MAX: usize = 3;
const PARTITION_VALUES: &str = "the partition values";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub verdict: Verdict,
    pub objects: u64,
    pub bytes: u64,
    pub rows: u64,
    /// Whether any row has a value in `erase.column`.
    pub has_identified_rows: bool,
    /// The decoded rows that have none.
    pub rows_without_column: u64,
    /// Which spellings were searched where.
    pub searched: Vec<String>,
    /// The rows, bounds and undecodable objects that contain a key.
    pub matches: u64,
    /// The keys' rows that were produced after the requests.
    pub newer_rows: u64,
    /// By column, how many values of other rows contain a key's text.
    pub mentions: BTreeMap<String, u64>,
    pub findings: Vec<Finding>,
    /// The keys without a row, in this search and in the rewrite before it.
    pub unmatched_keys: u64,
    /// What the store may hold beyond the reach of the search.
    pub unchecked: Vec<String>,
}

pub fn search<'a>(table: &'a Table, rules: &'a Rules, keys: &'a Erasures) -> BoxFuture<'a, Result<Search>> {
    Box::pin(async move { Ok(locate(table, rules, keys).await?.0) })
}

/// Also returns the URLs of the objects that contain a key, or may contain one.
pub(super) async fn locate(table: &Table, rules: &Rules, keys: &Erasures) -> Result<(Search, Vec<String>)> {
    let mut searcher = Searcher {
        table,
        rules,
        keys,
        result: Search::default(),
        current: HashSet::new(),
        with_matches: BTreeSet::new(),
        with_names: BTreeSet::new(),
        with_earlier_mentions: BTreeSet::new(),
        occurrences: Occurrences::new(keys),
        undecodable: BTreeSet::new(),
        uploads: BTreeSet::new(),
        searched: HashSet::new(),
        doubtful_bounds: HashSet::new(),
        future_rows: 0,
        blind_spots: BlindSpots::default(),
    };
    searcher.run().await?;
    let manifests = searcher.doubtful_manifests();
    let suspects = [
        &searcher.with_matches,
        &searcher.with_names,
        &searcher.with_earlier_mentions,
        &searcher.undecodable,
        &searcher.uploads,
        &manifests,
    ]
    .into_iter()
    .flatten()
    .cloned()
    .collect();
    Ok((searcher.finish(), suspects))
}

struct Searcher<'a> {
    table: &'a Table,
    rules: &'a Rules,
    keys: &'a Erasures,
    result: Search,
    /// The data files of the current snapshot.
    current: HashSet<ObjectId>,
    with_matches: BTreeSet<String>,
    /// The objects that have a key in a name or in their metadata.
    with_names: BTreeSet<String>,
    /// The objects outside the current snapshot that have a key in another column or spelling.
    with_earlier_mentions: BTreeSet<String>,
    occurrences: Occurrences<'a>,
    undecodable: BTreeSet<String>,
    uploads: BTreeSet<String>,
    /// The data files whose rows were searched.
    searched: HashSet<ObjectId>,
    /// A manifest, and a data file for which it has a bound that may be a part of a key.
    doubtful_bounds: HashSet<(String, ObjectId)>,
    future_rows: u64,
    blind_spots: BlindSpots,
}

impl Searcher<'_> {
    async fn run(&mut self) -> Result<()> {
        let table = self.table;
        // The writer may be running, so only an upload that outlasts the search of the current files counts.
        let earlier_uploads: Option<HashSet<String>> = self
            .list()
            .await
            .ok()
            .map(|all| all.into_iter().filter(Object::is_upload).map(|upload| upload.url).collect());
        let has_dropped_columns =
            (1..=table.metadata().last_column_id()).any(|id| table.schema().field_by_id(id).is_none());
        for live in table.files().await? {
            if !live.is_data() {
                continue;
            }
            let (url, size) = (live.file.file_path(), live.file.file_size_in_bytes());
            self.count(size);
            self.current.insert(storage::split(url)?);
            let mut schema = Some(table.schema().clone());
            let footer = footer(table, url, size).await?;
            self.footer(url, &footer);
            if has_dropped_columns {
                schema = self.schema_of(footer.file_metadata().schema_descr());
            }
            if schema.is_none() {
                self.undecodable.insert(url.to_owned());
            }
            self.data_file(url, size, schema.as_ref().unwrap_or(table.schema())).await?;
        }
        // A catalog can keep the current metadata outside the table's location.
        self.named(table.metadata_location(), has_key_in_metadata(self.keys, &table.metadata_json()?));
        let (root, folder) = storage::split(table.metadata().location())?;
        if self.current.iter().any(|(other, path)| *other != root || !path.prefix_matches(&folder)) {
            self.result.findings.push(Finding::inconclusive(
                "the table has files outside its location, where earlier files were not searched",
                "remove the orphan files there with the engine that wrote them",
            ));
        }
        let listed = match self.list().await {
            Err(error) if self.rules.file().maintenance == Maintenance::External => {
                self.result.findings.push(Finding::inconclusive(
                    format!(
                        "only the files of snapshots were searched, because the location cannot be listed: {}",
                        error.message
                    ),
                    "check when the catalog expires snapshots and deletes unreferenced files",
                ));
                objects::in_snapshots(table).await?
            }
            listed => listed?,
        };
        for object in &listed {
            // Other engines name folders after partition values. The name of a file is random.
            let mut folders = object.name.rsplit('/').skip(1);
            self.named(&object.url, folders.any(|folder| self.keys.is_named_in(folder.as_bytes())));
            if object.is_upload() {
                if earlier_uploads.as_ref().is_none_or(|earlier| earlier.contains(&object.url)) {
                    self.uploads.insert(object.url.clone());
                }
            } else if !object.is_in(&self.current)?
                && let Some(bytes) = object.read(table).await?
            {
                let before = self.occurrences.count();
                self.object(object, bytes).await?;
                if self.occurrences.count() > before {
                    self.with_earlier_mentions.insert(object.url.clone());
                }
            }
        }
        Ok(())
    }

    async fn list(&mut self) -> Result<Vec<Object>> {
        let mut listed = objects::list(self.table).await?;
        if let Err(error) = objects::add_uploads(self.table, &mut listed).await {
            self.result.unchecked = vec![format!("incomplete uploads of other engines ({})", error.message)];
        }
        Ok(listed)
    }

    async fn object(&mut self, object: &Object, bytes: Bytes) -> Result<()> {
        self.count(bytes.len() as u64);
        let decoded = if bytes.is_empty() || [ORPHAN_LIST, VERSION_HINT].contains(&object.name.as_str()) {
            Some(())
        } else if bytes.starts_with(b"PAR1") {
            match self.any_parquet(&object.url, bytes.clone()) {
                Ok(Parquet::Rows(schema)) if object.partial.is_none() => {
                    return self.data_file(&object.url, bytes.len() as u64, &schema).await;
                }
                Ok(Parquet::Deletes) => Some(()),
                _ => None,
            }
        } else if bytes.starts_with(b"Obj\x01") {
            self.avro_header(&object.url, &bytes)
                .and_then(|()| self.manifest(&object.url, &bytes).or_else(|| self.manifest_list(&bytes)))
        } else if object.is_table_metadata() {
            self.table_metadata(&object.url, &bytes)
        } else {
            None
        };
        if decoded.is_none() {
            self.undecodable.insert(object.url.clone());
            self.found(&object.url, usize::from(self.keys.is_mentioned_in(&bytes)));
        }
        Ok(())
    }

    /// Includes the rows that position deletes hide.
    async fn data_file(&mut self, url: &str, size: u64, schema: &Schema) -> Result<()> {
        self.searched.insert(storage::split(url)?);
        self.keys.learn_file(self.table, self.rules, url, size).await?;
        let mut batches = files::read(self.table, url, size, schema).await?;
        while let Some(batch) = batches.try_next().await? {
            let matches = self.keys.matches(self.rules, schema, &batch)?;
            self.blind_spots.check(self.keys, self.rules, schema, &batch)?;
            self.result.rows += matches.len() as u64;
            self.found(url, matches.iter().filter(|found| **found == Match::Erased).count());
            for (found, timestamp_ms) in matches.iter().zip(timestamps_ms(&batch)?) {
                if *found == Match::Newer {
                    self.result.newer_rows += 1;
                    self.future_rows += u64::from(timestamp_ms > Some(self.table.env().now_ms()));
                }
            }
            self.occurrences
                .columns(&filter(&batch, matches.iter().map(|found| *found == Match::None).collect())?);
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Searches a file that fits none of the table's schemas by its own schema.
    fn any_parquet(&mut self, url: &str, bytes: Bytes) -> Result<Parquet> {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(bytes, options)?;
        self.footer(url, reader.metadata());
        let leaves = reader.parquet_schema().columns();
        if leaves.iter().map(|leaf| leaf.name()).eq(["file_path", "pos"]) {
            return Ok(Parquet::Deletes);
        }
        if let Some(schema) = self.schema_of(reader.parquet_schema()) {
            return Ok(Parquet::Rows(schema));
        }
        for batch in reader.build()? {
            self.occurrences.columns(&batch?);
        }
        Ok(Parquet::Other)
    }

    /// The newest schema with all columns of the file. A column that was masked or dropped later is still in
    /// the file.
    fn schema_of(&self, file: &SchemaDescriptor) -> Option<Arc<Schema>> {
        let fitting = self.table.metadata().schemas_iter().filter(|schema| {
            let mut leaves = file.columns().iter().map(|leaf| leaf.self_type().get_basic_info());
            leaves.all(|leaf| leaf.has_id() && schema.field_by_id(leaf.id()).is_some())
        });
        fitting.max_by_key(|schema| schema.schema_id()).cloned()
    }

    /// A Parquet file has the names of its columns, and whatever its writer has noted.
    fn footer(&mut self, url: &str, footer: &ParquetMetaData) {
        let file = footer.file_metadata();
        let mut columns = file.schema_descr().columns().iter();
        let mut notes = file.key_value_metadata().into_iter().flatten();
        let has_key = columns.any(|column| has_key_in_path(self.keys, &column.path().string()))
            || notes.any(|note| {
                has_key_in_property(self.keys, &note.key, note.value.as_deref().unwrap_or_default())
            });
        self.named(url, has_key);
    }

    /// The header of a manifest has the table's schema.
    fn avro_header(&mut self, url: &str, bytes: &[u8]) -> Option<()> {
        let reader = apache_avro::Reader::new(bytes).ok()?;
        let has_key =
            reader.user_metadata().iter().any(|(name, value)| match serde_json::from_slice(value) {
                Ok(json) => has_key_in_metadata(self.keys, &json),
                Err(_) => has_key_in_property(self.keys, name, &String::from_utf8_lossy(value)),
            });
        self.named(url, has_key);
        Some(())
    }

    fn named(&mut self, url: &str, has_key: bool) {
        if has_key {
            self.with_names.insert(url.to_owned());
        }
    }

    /// Other engines write bounds for every column, and keep them in the entries of deleted files.
    fn manifest(&mut self, url: &str, bytes: &[u8]) -> Option<()> {
        let manifest = Manifest::parse_avro(bytes).ok()?;
        let schema = manifest.metadata().schema();
        let erased_ids = rows::erase_ids(schema, &self.rules.file().erase);
        let has_encoded_keys = KeyEncoding::of_table(self.table.schema()).is_some();
        for entry in manifest.entries() {
            let file = entry.data_file();
            let file_id = storage::split(file.file_path()).ok()?;
            // The bounds of a current file are values of its rows, which have been searched.
            if self.current.contains(&file_id) {
                continue;
            }
            for (value, field) in file.partition().iter().zip(manifest.metadata().partition_spec().fields()) {
                // The number of a bucket or of a day is equal to a short key only by chance.
                let is_derived = matches!(
                    field.transform,
                    Transform::Bucket(_)
                        | Transform::Year
                        | Transform::Month
                        | Transform::Day
                        | Transform::Hour
                );
                if !is_derived && let Some(Literal::Primitive(value)) = value {
                    self.literal(PARTITION_VALUES, value);
                }
            }
            for (id, bound) in file.lower_bounds().iter().chain(file.upper_bounds()) {
                let Some(name) = schema.name_by_field_id(*id).filter(|name| !OWN_COLUMNS.contains(name))
                else {
                    continue;
                };
                let (bytes, length) = match bound.literal() {
                    PrimitiveLiteral::String(text) => (text.as_bytes(), text.chars().count()),
                    PrimitiveLiteral::Binary(bytes) => (bytes.as_slice(), bytes.len()),
                    _ => {
                        let is_key =
                            erased_ids.contains(id) && self.keys.is_key(bound.to_string().as_bytes());
                        self.found(url, usize::from(is_key));
                        if !is_key && !self.searched.contains(&file_id) {
                            self.occurrences
                                .numbers(name, spellings::number(bound.to_string().as_bytes()).into_iter());
                        }
                        continue;
                    }
                };
                let is_incomparable = erased_ids.contains(id)
                    && ((name == KEY && has_encoded_keys) || self.is_cut_short(name, length));
                if self.keys.is_key(bytes) {
                    self.found(url, 1);
                } else if is_incomparable
                    || self.keys.may_begin_with(bytes)
                    || self.keys.may_begin_with(&spellings::folded(bytes))
                    || self.keys.occurrence_in(bytes).is_some()
                {
                    self.doubtful_bounds.insert((url.to_owned(), file_id.clone()));
                }
            }
        }
        Some(())
    }

    fn literal(&mut self, place: &str, value: &PrimitiveLiteral) {
        let occurrences = &mut self.occurrences;
        match value {
            PrimitiveLiteral::Boolean(_) | PrimitiveLiteral::AboveMax | PrimitiveLiteral::BelowMin => {}
            PrimitiveLiteral::Int(number) => occurrences.numbers(place, once(number)),
            PrimitiveLiteral::Long(number) => occurrences.numbers(place, once(number)),
            PrimitiveLiteral::Int128(number) => occurrences.numbers(place, once(number)),
            PrimitiveLiteral::Float(number) => occurrences.numbers(place, once(number)),
            PrimitiveLiteral::Double(number) => occurrences.numbers(place, once(number)),
            PrimitiveLiteral::String(text) => occurrences.values(place, once(text.as_bytes())),
            PrimitiveLiteral::Binary(bytes) => occurrences.values(place, once(bytes.as_slice())),
            PrimitiveLiteral::UInt128(uuid) => occurrences.values(place, once(uuid.to_be_bytes().as_slice())),
        }
    }

    /// Whether the table's properties truncate a column's bounds to this length, and below the default
    /// length.
    fn is_cut_short(&self, column: &str, length: usize) -> bool {
        let mode =
            |scope: &str| self.table.metadata().properties().get(&format!("write.metadata.metrics.{scope}"));
        length < BOUND_LENGTH
            && mode(&format!("column.{column}"))
                .or_else(|| mode("default"))
                .is_some_and(|mode| mode.eq_ignore_ascii_case(&format!("truncate({length})")))
    }

    /// While a data file exists, its rows show whose bounds it has.
    fn doubtful_manifests(&self) -> BTreeSet<String> {
        let of_deleted_files = self.doubtful_bounds.iter().filter(|(_, file)| !self.searched.contains(file));
        of_deleted_files.map(|(manifest, _)| manifest.clone()).collect()
    }

    /// The only values of rows in a manifest list are the bounds of partitions.
    fn manifest_list(&mut self, bytes: &[u8]) -> Option<()> {
        for entry in apache_avro::Reader::new(bytes).ok()? {
            let Avro::Record(fields) = entry.ok()? else { return None };
            let mut pending = vec![fields.into_iter().find(|(name, _)| name == "partitions")?.1];
            while let Some(value) = pending.pop() {
                match value {
                    Avro::Union(_, value) => pending.push(*value),
                    Avro::Array(values) => pending.extend(values),
                    Avro::Record(fields) => pending.extend(fields.into_iter().map(|(_, value)| value)),
                    // The bytes of a day or a bucket can look like a short key, so only a whole bound counts.
                    Avro::Bytes(bound)
                        if self.keys.is_key(&bound) || self.keys.is_similar(&spellings::folded(&bound)) =>
                    {
                        self.occurrences.values(PARTITION_VALUES, once(bound.as_slice()))
                    }
                    _ => {}
                }
            }
        }
        Some(())
    }

    fn table_metadata(&mut self, url: &str, bytes: &[u8]) -> Option<()> {
        self.named(url, has_key_in_metadata(self.keys, &objects::parse_metadata(bytes)?));
        Some(())
    }

    fn count(&mut self, bytes: u64) {
        self.result.objects += 1;
        self.result.bytes += bytes;
    }

    fn found(&mut self, url: &str, matches: usize) {
        if matches > 0 {
            self.result.matches += matches as u64;
            self.with_matches.insert(url.to_owned());
        }
    }

    fn finish(self) -> Search {
        let manifests = self.doubtful_manifests();
        let (mut result, file) = (self.result, self.rules.file());
        let folder = format!("{}/", self.table.metadata().location());
        let objects = |urls: &BTreeSet<String>| {
            let names = urls.iter().map(|url| url.strip_prefix(&folder).unwrap_or(url));
            let names = names
                .map(|name| if self.keys.is_named_in(name.as_bytes()) { WITHHELD } else { name }.to_owned());
            listed(Vec::from_iter(names).iter())
        };
        if result.matches > 0 {
            result.findings.push(Finding::fail(
                format!("a key occurs {} in {}", format_count(result.matches, "time"), objects(&self.with_matches)),
                format!("run `towpath table erase {} --key KEY --now`; it deletes objects only in data/ and metadata/", file.table),
            ));
        }
        if !self.undecodable.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!("{} cannot be decoded as part of the table", objects(&self.undecodable)),
                "remove foreign objects from the table's location, and request the erasure again",
            ));
        }
        if !manifests.is_empty() {
            result.findings.push(Finding::inconclusive(
format!("a bound of a deleted data file may be a part of a key, in {}", objects(&manifests)),
"rewrite the manifests, expire the earlier and the tagged snapshots, and request the erasure again",
));
        }
        if !self.uploads.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!("the incomplete upload of {} cannot be searched", objects(&self.uploads)),
                format!("{}; then request the erasure again", objects::ABORT_UPLOADS),
            ));
        }
        if storage::split(&folder).is_ok_and(|(root, _)| !root.starts_with("file:")) {
            result.unchecked.push("noncurrent versions in the bucket".to_owned());
        }
        result.unmatched_keys = self.keys.unmatched().len() as u64;
        let Occurrences { found, unsearched, .. } = self.occurrences;
        let columns = file.erase.named();
        let places =
            |wanted: Occurrence| Vec::from_iter(found.keys().filter(|it| it.0 == wanted).map(|it| &it.1));
        let (of_key, of_spelling) = (places(Occurrence::Key), places(Occurrence::OtherSpelling));
        let (in_erase_column, of_key): (Vec<_>, Vec<_>) =
            of_key.into_iter().partition(|place| file.erase.columns().any(|path| path == place.as_str()));
        if !in_erase_column.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!(
                    "a key's text also occurs in {} as a part of a longer value, which is not erased",
                    listed(in_erase_column.into_iter())
                ),
                "if it is the same person, request the whole value, for example with its + or prefix",
            ));
        }
        let (in_event_type, of_key): (Vec<_>, Vec<_>) =
            of_key.into_iter().partition(|place| [EVENT_TYPE, ERROR].contains(&place.as_str()));
        if !in_event_type.is_empty() {
            result.findings.push(Finding::inconclusive(
format!("a key is in the name of a schema, in {}", listed(in_event_type.into_iter())),
"if the name identifies the person, rename the schema, and erase those rows by their own keys",
));
        }
        if !of_key.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!(
                    "a key's text also occurs in {}, but rows are erased only by {columns}",
                    listed(of_key.into_iter())
                ),
                "if those values identify the person, drop their fields with `mask`",
            ));
        }
        if !of_spelling.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!("a key occurs in another spelling, such as other capitals, in {}", listed(of_spelling.into_iter())),
                format!("if it is the same person, request that spelling of {columns} too, or drop the field with `mask`"),
            ));
        }
        for ((_, place), count) in &found {
            *result.mentions.entry(place.clone()).or_default() += count;
        }
        if !self.with_names.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!("a key is in the name of a column or folder, or in the metadata, of {}", objects(&self.with_names)),
                "remove such a column from `columns` and drop it with `mask`, or remove the property, tag or folder; then request the erasure again",
            ));
        }
        if !unsearched.is_empty() {
            result.findings.push(Finding::inconclusive(
                format!("the type of {} cannot be searched", listed(unsearched.iter())),
                "drop the column with the engine that added it",
            ));
        }
        if self.keys.forms().lacks_spellings {
            result.findings.push(Finding::inconclusive(
                "an earlier version has recorded a request without the other spellings of its key",
                "request the erasure again",
            ));
        }
        result.searched = searched(file, self.keys);
        if self.future_rows > 0 {
            result.findings.push(Finding::inconclusive(
                format!(
                    "the keys have {} with a timestamp in the future, which may predate the request",
                    format_count(self.future_rows, "row")
                ),
                "request the erasure again; a request covers every row that the table already has",
            ));
        }
        result.findings.extend(self.blind_spots.findings(&columns));
        result.rows_without_column = self.blind_spots.rows_without_column;
        result.has_identified_rows = self.blind_spots.has_identified_rows;
        result.verdict = Verdict::of(&result.findings);
        result
    }
}

/// What a `pass` stands for, in sentences for the signed result.
fn searched(file: &TableFile, keys: &Erasures) -> Vec<String> {
    let in_erase_column = if file.erase.columns().any(|path| file.treatment(path) == Treatment::Hash) {
        "the spellings that are listed for hashed values"
    } else {
        "the key, a UUID in any case, and an address with its domain in any case"
    };
    let mut all = vec![
        format!("{}: {in_erase_column}", file.erase.named()),
        "all unhashed text and binary columns, names of columns and folders, and metadata: the key as a word in any case, also \
         JSON-escaped, URL-encoded or in UTF-16, and a UUID without hyphens or as bytes; not Base64 or other encodings"
            .to_owned(),
        format!(
            "all numeric columns except those of _kafka: the key's value; a number with fewer than {IDENTIFIER_DIGITS} digits is \
             not searched in dates and times, or as a part of a folder's name, a comment or a property"
        ),
    ];
    if file.mask.as_ref().is_some_and(|mask| !mask.hash.is_empty()) {
        if keys.forms().lacks_usual_hashes {
            all.push(
                "hashed values: only the whole key as given; a new request also covers other spellings"
                    .to_owned(),
            );
        } else {
            all.push(hashed_spellings::claim());
        }
    }
    all
}

enum Parquet {
    Rows(Arc<Schema>),
    /// Position deletes, which contain only paths and numbers.
    Deletes,
    Other,
}

/// A Parquet file ends with its metadata, the metadata's length and four magic bytes.
async fn footer(table: &Table, url: &str, size: u64) -> Result<ParquetMetaData> {
    let ((store, path), end) = (table.storage().resolve(url).await?, size.saturating_sub(8));
    let length = store.get_range(&path, end..size).await?.try_get_u32_le().unwrap_or(0);
    let bytes = store.get_range(&path, end.saturating_sub(length.into())..end).await?;
    Ok(ParquetMetaDataReader::decode_metadata(&bytes)?)
}

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(NAMES_LISTED_MAX);
    let first = names.take(NAMES_LISTED_MAX).cloned().collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}
