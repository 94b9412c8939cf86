//! Notices when the keys of `mode: latest` get another schema ID.
//!
//! The ID is part of a key's bytes, so the producer's partitioner, compaction and the table all see a new
//! key, and the old row stays. Comparing decoded keys would not help: the two records are usually in
//! different partitions, and so have no order.

use std::collections::BTreeMap;

use arrow_array::LargeBinaryArray;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use towpath_plans::table::KEY;

use super::Writer;
use crate::kafka_columns::column;
use crate::maintenance::rewrite::Contents;
use crate::rows::keys::{Key, KeyReader, SCHEMA_HEADER};
use crate::rows::{Registry, Rules, SchemaId};
use crate::snapshot::Change;
use crate::{Result, State, Table, TopicRecord, files};

/// Binary keys without a schema can look like millions of different IDs, and each ID costs a request to the
/// registry.
const IDS_MAX: usize = 8;
/// Every snapshot repeats the recorded IDs.
const RECORDED_MAX: usize = 32;
/// An ID in a header is not part of the key, so all such IDs count as one.
const IN_HEADER: &str = "in a header";

/// What the keys of one round begin with.
#[derive(Default)]
pub(super) struct KeyPrefixes {
    /// The first key with each ID.
    examples: BTreeMap<SchemaId, Vec<u8>>,
    has_header: bool,
}

impl KeyPrefixes {
    pub fn note(&mut self, record: &TopicRecord) {
        let Some(key) = &record.key else { return };
        if record.headers.iter().any(|header| header.0 == SCHEMA_HEADER) {
            self.has_header = true;
        } else {
            self.note_key(key);
        }
    }

    fn note_key(&mut self, bytes: &[u8]) {
        if self.examples.len() < IDS_MAX
            && let Some(id) = (Key { bytes, schema_header: None }).schema_id()
        {
            self.examples.entry(id).or_insert_with(|| bytes.to_vec());
        }
    }

    /// `table` does not have the round's rows yet.
    pub async fn record(
        self,
        table: &Table,
        rules: &Rules,
        registry: &dyn Registry,
        state: &mut State,
    ) -> Result<()> {
        let had_none = state.key_schemas.is_empty();
        self.confirm(table, rules, registry, state).await?;
        // An earlier version may have written rows without recording their IDs.
        if had_none && !state.key_schemas.is_empty() {
            KeyPrefixes::of_rows(table).await?.confirm(table, rules, registry, state).await?;
        }
        Ok(())
    }

    async fn of_rows(table: &Table) -> Result<KeyPrefixes> {
        let contents = Contents::load(table).await?;
        let schema = files::project(table.schema(), &[KEY])?;
        let mut prefixes = KeyPrefixes::default();
        for live in &contents.data {
            let mut batches = contents.read(live, &schema).await?;
            while let Some(batch) = batches.try_next().await? {
                column::<LargeBinaryArray>(&batch, "key")?
                    .iter()
                    .flatten()
                    .for_each(|key| prefixes.note_key(key));
                tokio::task::yield_now().await;
            }
        }
        Ok(prefixes)
    }

    /// An ID counts only if its schema decodes the key. Other bytes could be personal data, which the state
    /// must not contain.
    async fn confirm(
        self,
        table: &Table,
        rules: &Rules,
        registry: &dyn Registry,
        state: &mut State,
    ) -> Result<()> {
        if self.has_header && !state.key_schemas.iter().any(|known| known == IN_HEADER) {
            add(state, IN_HEADER.to_owned());
        }
        let mut reader = KeyReader::default();
        for (id, bytes) in self.examples {
            if state.key_schemas.contains(&id.to_string()) {
                continue;
            }
            // The rows do not need this schema, so the table continues. The next key with this ID repeats the
            // request.
            let Ok(schema) = registry.schema(id).await else {
                tracing::warn!(table = rules.file().table, "the registry did not return the schema of a key");
                break;
            };
            reader.learn(rules, table.typing(), id, schema.as_ref())?;
            if reader.is_valid(Key { bytes: &bytes, schema_header: None }) {
                add(state, id.to_string());
            }
        }
        Ok(())
    }
}

fn add(state: &mut State, id: String) {
    state.has_new_key_schema |= !state.key_schemas.is_empty();
    if state.key_schemas.len() >= RECORDED_MAX {
        state.key_schemas.remove(0);
    }
    state.key_schemas.push(id);
}

impl Writer {
    /// Clears [`State::has_new_key_schema`] until the keys get yet another ID.
    pub fn acknowledge_key_schemas(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.status.state.has_new_key_schema {
                let table = self.table().await?;
                let state = State { has_new_key_schema: false, ..self.status.state.clone() };
                self.commit_state(&table, &Change::default(), state).await?;
            }
            Ok(())
        })
    }
}
