//! The schemas of a table's records.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use towpath_tables::Error;
use towpath_tables::rows::{self, RowsError, SchemaId, SchemaKind, SchemaText};
use towpath_wire::schema_id::SchemaRef;

use super::{Connections, failed};
use crate::schemas::Registry;

const CACHED_MAX: usize = 64;

/// The schemas that one table has found on its current cluster.
pub(super) type SchemaCache = Arc<Mutex<BTreeMap<SchemaRef, SchemaText>>>;

pub(crate) struct TopicSchemas {
    /// Searched in order.
    pub registries: Vec<Arc<Registry>>,
    subject: String,
    cache: SchemaCache,
}

impl TopicSchemas {
    pub fn new(connections: &Connections, cluster: &str, topic: &str, cache: SchemaCache) -> TopicSchemas {
        TopicSchemas {
            registries: Vec::from_iter(connections.registry(cluster)),
            subject: format!("{topic}-value"),
            cache,
        }
    }

    pub fn for_keys_of(self, topic: &str) -> TopicSchemas {
        TopicSchemas { subject: format!("{topic}-key"), ..self }
    }

    /// `None` if the cluster has no registry.
    pub fn registry(&self) -> Option<&dyn rows::Registry> {
        if self.registries.is_empty() { None } else { Some(self) }
    }

    async fn find(&self, id: SchemaRef) -> Result<Option<SchemaText>, RowsError> {
        if let Some(known) = self.cache.lock().get(&id) {
            return Ok(Some(known.clone()));
        }
        for registry in &self.registries {
            let found = registry.texts(id, &self.subject).await.map_err(|error| {
                let Error { message, fix, .. } = failed(error);
                RowsError { message, fix }
            });
            let Some(found) = found? else { continue };
            let kind = match found.kind.as_deref() {
                None | Some("AVRO") => SchemaKind::Avro,
                Some("PROTOBUF") => SchemaKind::Protobuf,
                Some("JSON") => SchemaKind::Json,
                Some(_) => return Ok(None),
            };
            let (schema, mut cache) =
                (SchemaText { kind, text: found.text, references: found.references }, self.cache.lock());
            if cache.len() >= CACHED_MAX {
                cache.pop_first();
            }
            cache.insert(id, schema.clone());
            return Ok(Some(schema));
        }
        Ok(None)
    }
}

impl rows::Registry for TopicSchemas {
    fn schema(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, RowsError>> {
        Box::pin(self.find(match id {
            SchemaId::Id(id) => SchemaRef::Id(id),
            SchemaId::Guid(guid) => SchemaRef::Guid(guid),
        }))
    }
}
