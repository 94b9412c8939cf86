//! The table file: which topic becomes which Iceberg table, and what its rows contain.

mod change;
mod columns;
mod read;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use change::{Change, Conflict};
pub use columns::{Column, ColumnType, PartitionField, Transform};

/// The path of the record's key.
pub const KEY: &str = "_kafka.key";
/// The column with the name of a value's Avro record, Protobuf message or JSON Schema.
pub const EVENT_TYPE: &str = "_kafka.event_type";
/// The path of a header is this prefix and the header's name.
pub const HEADER_PREFIX: &str = "_kafka.headers.";

/// A table file, with every default filled in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableFile {
    /// `NAMESPACE.NAME`.
    pub table: String,
    /// The cluster that a new table reads, as the service configuration names it.
    pub cluster: String,
    pub topic: String,
    /// A catalog in the service configuration.
    pub catalog: String,
    pub mode: Mode,
    pub format: Format,
    /// Only for [`Format::Json`].
    pub columns: Vec<Column>,
    pub partition_by: Vec<PartitionField>,
    pub invalid: OnInvalid,
    /// Rows with an older record timestamp are deleted.
    pub retention_ms: Option<u64>,
    pub commit_interval_ms: u64,
    /// The bytes per second that the table may read from the cluster.
    pub bandwidth_max: Option<u64>,
    pub maintenance: Maintenance,
    pub mask: Option<Mask>,
    pub erase: Erase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// One row per record.
    Append,
    /// One row per partition and key.
    Latest,
}

/// How a record's value is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// The bytes are stored in the column `value`.
    Raw,
    /// A JSON object without a schema.
    Json,
    /// Avro, Protobuf or JSON Schema, in the wire format of Confluent Schema Registry.
    Registry,
    /// The JSON of Kafka Connect's `JsonConverter`, with `schema` and `payload`.
    Connect,
}

impl Format {
    /// Whether each record has a schema, whose name is the record's event type.
    pub fn has_event_types(self) -> bool {
        matches!(self, Format::Registry | Format::Connect)
    }
}

/// What happens to a record that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnInvalid {
    /// It becomes a row of kind `invalid`.
    Keep,
    Halt,
}

/// Who compacts files and expires snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Maintenance {
    Towpath,
    External,
}

/// An allow list. A path names a single value and never a whole struct, so that a new field is never allowed
/// by accident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mask {
    /// `env:NAME` or `file:PATH`. Present if `hash` is not empty.
    pub secret: Option<String>,
    pub hash: BTreeSet<String>,
    pub keep: BTreeSet<String>,
    /// The event types that the lists were written for. Empty if the lists apply to every type.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub event_types: BTreeSet<String>,
}

/// How erasure requests are matched and batched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erase {
    /// The path of the field that identifies a person.
    pub column: String,
    /// Further paths of that field, if producers name it differently.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_columns: Vec<String>,
    /// By path, the values that mark the rows which may lack these columns because they are about no person.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub without_person: BTreeMap<String, BTreeSet<String>>,
    pub within_ms: u64,
    /// Whether a tombstone is a request to erase its key.
    pub tombstones: bool,
}

impl Erase {
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.column).chain(&self.other_columns).map(String::as_str)
    }

    /// The columns, for a message.
    pub fn named(&self) -> String {
        Vec::from_iter(self.columns()).join(" or ")
    }
}

/// A change event has a row's fields twice, and a deletion has them only in `before`. Any envelope can
/// enclose the event.
pub fn other_images(path: &str) -> Vec<String> {
    let names = Vec::from_iter(path.split('.'));
    let images = (0..names.len() - 1).filter_map(|index| {
        let mut other = names.clone();
        other[index] = match names[index] {
            "after" => "before",
            "before" => "after",
            _ => return None,
        };
        Some(other.join("."))
    });
    images.collect()
}

/// What a table stores of a field. A greater treatment is stricter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Treatment {
    Keep,
    Hash,
    Drop,
}

impl TableFile {
    pub fn namespace(&self) -> &str {
        self.table.split_once('.').map_or("", |(namespace, _)| namespace)
    }

    pub fn name(&self) -> &str {
        self.table.split_once('.').map_or(self.table.as_str(), |(_, name)| name)
    }

    /// `path` names the key, a header or a field of the value.
    pub fn treatment(&self, path: &str) -> Treatment {
        match &self.mask {
            Some(mask) if mask.hash.contains(path) => Treatment::Hash,
            Some(mask) if !mask.keep.contains(path) => Treatment::Drop,
            _ => Treatment::Keep,
        }
    }

    /// A hashed path and a kept path that are the two images of one field, so that the hash hides nothing.
    pub fn exposed_hash(&self) -> Option<(&str, String)> {
        let mask = self.mask.as_ref()?;
        mask.hash.iter().find_map(|hashed| {
            let kept = other_images(hashed).into_iter().find(|other| mask.keep.contains(other))?;
            Some((hashed.as_str(), kept))
        })
    }

    /// The event types that the mask is limited to; `None` if every type is stored.
    pub fn event_types(&self) -> Option<&BTreeSet<String>> {
        self.mask.as_ref().map(|mask| &mask.event_types).filter(|types| !types.is_empty())
    }

    /// Whether the mask would keep the fields of an event type that nobody has reviewed.
    pub fn keeps_any_event_type(&self) -> bool {
        self.format.has_event_types()
            && self.event_types().is_none()
            && self.mask.iter().flat_map(|mask| &mask.keep).any(|path| !path.starts_with("_kafka."))
    }

    /// Identifies the settings that determine the contents of a row. Snapshots store it.
    pub fn rules_hash(&self) -> String {
        let mask = self.mask.as_ref().map(|mask| [&mask.hash, &mask.keep]);
        let mut rules =
            serde_json::to_vec(&(self.mode, self.format, &self.columns, mask)).unwrap_or_default();
        if let Some(types) = self.event_types() {
            rules.extend(serde_json::to_vec(types).unwrap_or_default());
        }
        hex::encode(&blake3::hash(&rules).as_bytes()[..16])
    }
}

#[cfg(test)]
mod tests;
