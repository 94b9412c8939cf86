//! Takes an entity or an event time from a record. The tables' decoders read the keys and values that a
//! schema registry's serializer has written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use towpath_env::{Env, Problem};
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::model::RecordField;
use towpath_plans::{Plan, Side};
use towpath_tables::rows::{FieldReader, SchemaId, Serialized};
use towpath_wire::batch::RecordView;

use super::times::time_ms;
use crate::tables::{Connections, TopicSchemas};

/// A schema registry's serializer writes a zero and a schema ID before the JSON.
const SCHEMA_PREFIX_BYTES: usize = 5;
const SCHEMAS_MAX: usize = 256;
/// A schema that could not be fetched is requested again after this time.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Reads the fields that one plan and its probes name. No problem that it reports quotes a record.
pub(crate) struct Fields {
    connections: Connections,
    env: Env,
    source: String,
    target: String,
    event_time: RecordField,
    /// The parts that contain a named field.
    parts: BTreeSet<Part>,
    schemas: Mutex<Schemas>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Key,
    Value,
}

struct Schemas {
    /// The side whose records are read. The two registries may give the same ID to different schemas.
    origin: Side,
    /// The topic and the part select the subject, and with it the registry's context.
    readers: BTreeMap<(String, Part, SchemaId), Result<FieldReader, Unfetched>>,
}

#[derive(Clone)]
struct Unfetched {
    problem: Problem,
    /// Whether a request has failed, so that the registry may have the schema.
    is_outage: bool,
    at: Duration,
}

impl Part {
    fn of(field: &RecordField) -> Option<Part> {
        match field {
            RecordField::Key | RecordField::KeyPointer(_) => Some(Part::Key),
            RecordField::Pointer(_) => Some(Part::Value),
            RecordField::Timestamp | RecordField::Header(_) => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Part::Key => "key",
            Part::Value => "value",
        }
    }

    fn data(self, record: &RecordView) -> Option<Serialized<'_>> {
        let (bytes, header_name) = match self {
            Part::Key => (record.key.as_deref()?, "__key_schema_id"),
            Part::Value => (record.value.as_deref()?, "__value_schema_id"),
        };
        Some(Serialized { bytes, schema_header: header(record, header_name).map(|value| &value[..]) })
    }

    /// Keys are often binary numbers or hashes, of which one in 128 begins like a schema ID. No registry is
    /// known to assign IDs of more than three bytes.
    fn schema_id(self, data: Serialized<'_>) -> Option<SchemaId> {
        if self == Part::Key && data.schema_header.is_none() && !data.bytes.starts_with(&[0, 0]) {
            return None;
        }
        data.schema_id()
    }
}

impl Fields {
    pub fn new(config: Arc<ServiceConfig>, plan: &Plan, env: &Env) -> Arc<Fields> {
        let event_time = plan.freshness.event_time.parse().unwrap_or(RecordField::Timestamp);
        let mut parts = BTreeSet::from_iter(Part::of(&event_time));
        let names = plan.groups.iter().flat_map(|group| group.feature_store.iter().chain(&group.ranker));
        for probe in names.filter_map(|name| config.probes.get(name)) {
            parts.extend(Part::of(probe.entity.as_ref().unwrap_or(&RecordField::Key)));
            parts.extend(probe.only.keys().filter_map(Part::of));
        }
        Arc::new(Fields {
            connections: Connections::new(config, env.clone()),
            env: env.clone(),
            source: plan.source.clone(),
            target: plan.target.clone(),
            event_time,
            parts,
            schemas: Mutex::new(Schemas { origin: Side::Source, readers: BTreeMap::new() }),
        })
    }

    pub fn env(&self) -> &Env {
        &self.env
    }

    pub fn event_time(&self) -> &RecordField {
        &self.event_time
    }

    /// Fetches the schemas that are needed to read the fields of these records, unless they are known. A
    /// failure is reported when a field is read.
    pub async fn learn(&self, origin: Side, topic: &str, records: &[RecordView]) {
        let mut failure: Option<Unfetched> = None;
        for (part, id) in self.schemas_to_fetch(origin, topic, records) {
            // Each binary key may look like another ID, so one unknown ID stands for the remaining keys.
            let fetched = match &failure {
                Some(unfetched) if unfetched.is_outage || part == Part::Key => Err(unfetched.clone()),
                _ => Box::pin(self.fetch(origin, topic, part, id)).await,
            };
            failure = fetched.as_ref().err().cloned();
            self.schemas.lock().readers.insert((topic.to_owned(), part, id), fetched);
        }
    }

    fn schemas_to_fetch(
        &self,
        origin: Side,
        topic: &str,
        records: &[RecordView],
    ) -> BTreeSet<(Part, SchemaId)> {
        let mut needed = BTreeSet::new();
        for record in records {
            for &part in &self.parts {
                let Some(data) = part.data(record) else { continue };
                let Some(id) = part.schema_id(data) else { continue };
                if part == Part::Key || json_of(data).is_none() {
                    needed.insert((part, id));
                }
            }
        }
        let now = self.env.elapsed();
        let mut schemas = self.schemas.lock();
        if schemas.readers.len() >= SCHEMAS_MAX {
            schemas.readers.retain(|_, reader| reader.is_ok());
        }
        if schemas.origin != origin || schemas.readers.len() >= SCHEMAS_MAX {
            *schemas = Schemas { origin, readers: BTreeMap::new() };
        }
        needed.retain(|&(part, id)| match schemas.readers.get(&(topic.to_owned(), part, id)) {
            Some(Ok(_)) => false,
            Some(Err(unfetched)) => now >= unfetched.at + RETRY_AFTER,
            None => true,
        });
        needed
    }

    /// Producers may keep their registry when they move, so the other side's registry is searched too.
    async fn fetch(
        &self,
        origin: Side,
        topic: &str,
        part: Part,
        id: SchemaId,
    ) -> Result<FieldReader, Unfetched> {
        let unfetched =
            |problem: Problem, is_outage: bool| Unfetched { problem, is_outage, at: self.env.elapsed() };
        let clusters = match origin {
            Side::Source => [&self.source, &self.target],
            Side::Target => [&self.target, &self.source],
        };
        let (name, place) = (part.name(), format!("clusters.{}.schema_registry", clusters[0]));
        let mut problem = Problem::new(
            format!("the {name} names a schema, but cluster {} has no schema registry", clusters[0]),
            format!("set {place} in the service configuration, and restart the service"),
        );
        for cluster in clusters {
            let mut schemas = TopicSchemas::new(&self.connections, cluster, topic, Arc::default());
            if part == Part::Key {
                schemas = schemas.for_keys_of(topic);
            }
            let Some(registry) = schemas.registry() else { continue };
            match registry.schema(id).await {
                Ok(Some(schema)) => {
                    return FieldReader::new(id, &schema)
                        .map_err(|error| unfetched(Problem::new(error.message, error.fix), false));
                }
                // What looks like an unknown ID may be the first bytes of an entity.
                Ok(None) if cluster == clusters[0] => {
                    problem = Problem::new(
                        format!("the registry does not have the {name}'s schema, or one that it references"),
                        format!("set {place} to the registry that the topic's producers use"),
                    );
                }
                Ok(None) => {}
                Err(error) => {
                    // The path of the request ends in `ids/N` or `contentIds/N`, and N may be part of an entity.
                    let message = error.message.replace(&format!("s/{id}"), "s/ID");
                    return Err(unfetched(Problem::new(message, error.fix), true));
                }
            }
        }
        Err(unfetched(problem, false))
    }

    pub fn event_time_ms(&self, topic: &str, record: &RecordView) -> Result<i64, Problem> {
        const FIX: &str = "set freshness.event_time in the plan to a time that every record has";
        let field = &self.event_time;
        let Some(text) = self.read(topic, record, field)? else {
            return Err(Problem::new(format!("a record of {topic} has no event time in {field}"), FIX));
        };
        time_ms(&text)
            .filter(|ms| *ms > 0)
            .ok_or_else(|| Problem::new(format!("{field} of a record of {topic} is not an event time"), FIX))
    }

    /// `None` if the record lacks the field. [`Fields::learn`] must have seen the record.
    pub(super) fn read(
        &self,
        topic: &str,
        record: &RecordView,
        field: &RecordField,
    ) -> Result<Option<Bytes>, Problem> {
        let found = match field {
            RecordField::Timestamp => Ok(Some(record.timestamp_ms.to_string().into())),
            RecordField::Header(name) => Ok(header(record, name).cloned()),
            RecordField::Key => self.read_key(topic, record),
            RecordField::KeyPointer(pointer) => self.read_pointer(topic, record, Part::Key, pointer),
            RecordField::Pointer(pointer) => self.read_pointer(topic, record, Part::Value, pointer),
        };
        found.map_err(|problem| problem.within(format!("cannot read {field} of a record of {topic}")))
    }

    /// A key with a schema stands for its only value, and any other key for its bytes. Binary keys often begin
    /// like a schema ID, so a key has a schema only if a registry's schema decodes it.
    fn read_key(&self, topic: &str, record: &RecordView) -> Result<Option<Bytes>, Problem> {
        let Some(data) = Part::Key.data(record) else { return Ok(None) };
        let Some(id) = Part::Key.schema_id(data) else { return Ok(record.key.clone()) };
        match self.decode(topic, Part::Key, id, data, "") {
            Ok(Some(value)) => Ok(Some(value)),
            Ok(None) if !may_be_number(data) => Err(Problem::new(
                "the key is null, or has several fields",
                "name one of its fields, as in key:/user_id",
            )),
            Err(problem) if self.is_registry_down(topic, id) => Err(problem),
            Ok(None) | Err(_) => Ok(record.key.clone()),
        }
    }

    fn is_registry_down(&self, topic: &str, key_id: SchemaId) -> bool {
        let schemas = self.schemas.lock();
        let reader = schemas.readers.get(&(topic.to_owned(), Part::Key, key_id));
        matches!(reader, Some(Err(Unfetched { is_outage: true, .. })))
    }

    fn read_pointer(
        &self,
        topic: &str,
        record: &RecordView,
        part: Part,
        pointer: &str,
    ) -> Result<Option<Bytes>, Problem> {
        let Some(data) = part.data(record) else { return Ok(None) };
        if let Some(json) = json_of(data) {
            return Ok(text_at(&json, pointer).map(Bytes::from));
        }
        let Some(id) = part.schema_id(data) else {
            return Err(Problem::new(
                format!("the {} is not a JSON object, and names no schema of a registry", part.name()),
                "name the record's timestamp, its key or a header instead",
            ));
        };
        self.decode(topic, part, id, data, pointer)
    }

    fn decode(
        &self,
        topic: &str,
        part: Part,
        id: SchemaId,
        data: Serialized<'_>,
        pointer: &str,
    ) -> Result<Option<Bytes>, Problem> {
        let mut schemas = self.schemas.lock();
        match schemas.readers.get_mut(&(topic.to_owned(), part, id)) {
            Some(Ok(reader)) => {
                reader.read(data, pointer).map(|found| found.map(Bytes::from)).map_err(|cause| {
                    Problem::new(
                        cause,
                        "check that the cluster's schema_registry is the one that the producers use",
                    )
                })
            }
            Some(Err(unfetched)) => Err(unfetched.problem.clone()),
            None => Err(Problem::new("its schema has not been fetched yet", "wait for the next sample")),
        }
    }
}

fn header<'a>(record: &'a RecordView, name: &str) -> Option<&'a Bytes> {
    record.headers.iter().rfind(|(known, _)| known == name.as_bytes())?.1.as_ref()
}

/// Whether Kafka's `LongSerializer` may have written the key.
fn may_be_number(key: Serialized<'_>) -> bool {
    key.schema_header.is_none() && key.bytes.len() == size_of::<i64>()
}

/// A JSON object or array, which is readable without its schema.
fn json_of(data: Serialized<'_>) -> Option<Value> {
    let has_prefix = data.schema_header.is_none() && data.bytes.first() == Some(&0);
    let text = if has_prefix { data.bytes.get(SCHEMA_PREFIX_BYTES..)? } else { data.bytes };
    serde_json::from_slice::<Value>(text).ok().filter(|json| json.is_object() || json.is_array())
}

/// A JSON string without its quotes; other JSON values as they are written.
pub(super) fn text_at(json: &Value, pointer: &str) -> Option<String> {
    match json.pointer(pointer)? {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::PlanFile;

    use super::*;

    /// The field's bytes, or the message of the problem, for a cluster without a registry.
    async fn read(field: &str, key: &'static [u8], value: &'static [u8]) -> Result<Option<Bytes>, String> {
        let config = "clusters: { a: { bootstrap: 'a:1' }, b: { bootstrap: 'b:1' } }\nstore: 'memory://'\ndata: data\n";
        let config = Arc::new(ServiceConfig::parse(config, "service.yaml").unwrap());
        let plan = format!(
            "family: f\nsource: a\ntarget: b\ntopics: [t]\ngroups: [g]\nfreshness: {{ event_time: '{field}' }}\n"
        );
        let fields = Fields::new(config, &PlanFile::read("plan.yaml", &plan).unwrap().plan, &Env::real());
        let (key, value) = (Some(Bytes::from_static(key)), Some(Bytes::from_static(value)));
        let records = [RecordView { offset: 0, timestamp_ms: 1, key, value, headers: Vec::new() }];
        fields.learn(Side::Source, "t", &records).await;
        fields.read("t", &records[0], fields.event_time()).map_err(|problem| problem.message)
    }

    #[tokio::test]
    async fn json_and_binary_keys_need_no_registry() {
        let json = b"\0\0\0\0\x07{\"user\":{\"id\":42,\"name\":\"u\"}}";
        assert_eq!(read("/user/id", b"", json).await, Ok(Some("42".into())));
        assert_eq!(read("key:/user/name", json, b"").await, Ok(Some("u".into())));
        assert_eq!(read("/other", b"", json).await, Ok(None));
        let number = b"\0\0\0\0\x07\x01\x02\x03";
        assert_eq!(read("key", number, b"").await, Ok(Some(Bytes::from_static(number))));
        let two_ints_and_a_flag = b"\0\0\0\x09\0\0\0\x02\x01";
        assert_eq!(
            read("key", two_ints_and_a_flag, b"").await,
            Ok(Some(Bytes::from_static(two_ints_and_a_flag)))
        );
    }

    #[tokio::test]
    async fn a_field_that_cannot_be_decoded_is_a_problem_with_its_cause() {
        let avro = b"\0\0\0\0\x07\x06ann";
        assert_eq!(
            read("key:/id", avro, b"").await.unwrap_err(),
            "cannot read key:/id of a record of t: the key names a schema, but cluster a has no schema registry"
        );
        assert!(read("/at", b"", avro).await.unwrap_err().ends_with("cluster a has no schema registry"));
        assert!(read("/at", b"", b"\x06ann").await.unwrap_err().ends_with("names no schema of a registry"));
    }
}
