//! Decodes the keys of records and of stored rows with the registry's schemas.

use std::sync::Arc;

use arrow_array::{Array, LargeBinaryArray, RecordBatch};
use bytes::Bytes;
use futures::TryStreamExt;
use iceberg::spec::Schema;
use parking_lot::Mutex;
use towpath_plans::table::{Format, KEY, Treatment};

use super::{Erasures, spellings};
use crate::kafka_columns::column;
use crate::rows::keys::{Key, KeyEncoding, KeyFields, KeyReader, SCHEMA_HEADER, SCHEMA_HEADER_PATH};
use crate::rows::{self, Registry, Rules, Typing};
use crate::{Error, Result, Table, TopicRecord, files};

/// Matching is synchronous, so the schemas are learned beforehand. A key whose schema was not learned is
/// undecodable.
#[derive(Default)]
pub(super) struct KeySchemas {
    registry: Option<Box<dyn Registry>>,
    reader: Mutex<KeyReader>,
}

pub(super) enum Reading {
    /// The key is absent, or is plain text or its hash.
    Plain,
    Fields(KeyFields),
    Undecodable,
    /// The key may be encoded, and the mask has hashed it or removed its schema's ID.
    Masked,
}

pub(super) fn key_of(record: &TopicRecord) -> Option<Key<'_>> {
    let header = record.headers.iter().rfind(|header| header.0 == SCHEMA_HEADER);
    Some(Key { bytes: record.key.as_deref()?, schema_header: header.and_then(|header| header.1.as_deref()) })
}

impl Erasures {
    /// `registry` has the schemas of the topic's keys.
    pub fn with_key_schemas(mut self, registry: Box<dyn Registry>) -> Erasures {
        self.schemas = Arc::new(KeySchemas { registry: Some(registry), ..KeySchemas::default() });
        self
    }

    pub(crate) fn key_registry(&self) -> Option<&dyn Registry> {
        self.schemas.registry.as_deref()
    }

    pub(super) async fn learn_key(&self, rules: &Rules, typing: Typing, key: Option<Key<'_>>) -> Result<()> {
        let needed = key.and_then(|key| self.schemas.reader.lock().needs(key));
        if let (Some(id), Some(registry)) = (needed, &self.schemas.registry) {
            let schema =
                registry.schema(id).await.map_err(|error| Error::unavailable(error.message, error.fix))?;
            self.schemas.reader.lock().learn(rules, typing, id, schema.as_ref())?;
        }
        Ok(())
    }

    /// Must precede the matching of a data file's rows.
    pub(crate) async fn learn_file(&self, table: &Table, rules: &Rules, url: &str, size: u64) -> Result<()> {
        if self.is_empty() || KeyEncoding::of_table(table.schema()).is_none() {
            return Ok(());
        }
        let schema = files::project(table.schema(), &[KEY, "_kafka.headers"])?;
        let typing = table.typing();
        let mut batches = files::read(table, url, size, &schema).await?;
        while let Some(batch) = batches.try_next().await? {
            let keys = StoredKeys::new(rules, &schema, &batch)?;
            for row in 0..batch.num_rows() {
                self.learn_key(rules, typing, keys.get(row)).await?;
            }
        }
        Ok(())
    }

    pub(super) fn read_key(&self, key: Option<Key<'_>>) -> Reading {
        match key.filter(|key| key.encoding().is_some()) {
            Some(key) => self.schemas.reader.lock().read(key).map_or(Reading::Undecodable, Reading::Fields),
            None => Reading::Plain,
        }
    }

    /// The value of `erase.column` whose erasure a tombstone requests. It is a copy, so that the fetch can be
    /// freed.
    pub(crate) async fn requested_by(
        &self,
        rules: &Rules,
        typing: Typing,
        tombstone: &TopicRecord,
    ) -> Result<Bytes> {
        let (file, key) = (rules.file(), tombstone.key.as_deref().unwrap_or_default());
        if file.erase.column != KEY {
            self.learn_key(rules, typing, key_of(tombstone)).await?;
            if let Reading::Fields(fields) = self.read_key(key_of(tombstone)) {
                // The format `json` stores a field as the converter has written it.
                let fields = match &fields.declared {
                    Some(declared) if file.format != Format::Json => declared.as_ref(),
                    _ => &fields,
                };
                if let Some(text) = fields.only_value() {
                    return Ok(Bytes::copy_from_slice(text.as_bytes()));
                }
            }
            let mut names = file.erase.columns().filter_map(|path| path.rsplit('.').next());
            if let Some(value) = names.find_map(|name| spellings::in_connect_struct(name, key)) {
                return Ok(Bytes::copy_from_slice(value));
            }
        }
        Ok(Bytes::copy_from_slice(key))
    }
}

pub(super) struct StoredKeys<'a> {
    keys: &'a LargeBinaryArray,
    schema_headers: Vec<Vec<Vec<u8>>>,
    are_masked: bool,
}

impl<'a> StoredKeys<'a> {
    pub fn new(rules: &Rules, schema: &Schema, batch: &'a RecordBatch) -> Result<StoredKeys<'a>> {
        let schema_headers = rows::texts(schema, batch, SCHEMA_HEADER_PATH)?;
        let is_kept = |path: &str| rules.file().treatment(path) == Treatment::Keep;
        let are_masked = KeyEncoding::of_table(schema).is_some_and(|encoding| {
            !is_kept(KEY) || (encoding == KeyEncoding::Header && !is_kept(SCHEMA_HEADER_PATH))
        });
        Ok(StoredKeys { keys: column(batch, "key")?, schema_headers, are_masked })
    }

    pub fn get(&self, row: usize) -> Option<Key<'_>> {
        let schema_header = self.schema_headers[row].last().map(Vec::as_slice);
        self.keys.is_valid(row).then(|| Key { bytes: self.keys.value(row), schema_header })
    }

    pub fn read(&self, requests: &Erasures, row: usize) -> Reading {
        match requests.read_key(self.get(row)) {
            Reading::Plain | Reading::Undecodable if self.are_masked && self.keys.is_valid(row) => {
                Reading::Masked
            }
            reading => reading,
        }
    }
}
