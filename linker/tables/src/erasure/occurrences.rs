//! Searches values and names for the keys, and counts what it finds by place.
//!
//! Every Arrow type is named here, so that a new one cannot pass unsearched.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::cast::AsArray;
use arrow_array::types::{Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type};
use arrow_array::{Array, RecordBatch};
use arrow_schema::DataType;
use iceberg::spec::Schema;
use serde_json::Value;

use super::forms::numbers_in;
use super::requests::{Erasures, Occurrence, is_short_number};
use super::spellings;
use crate::rows::UNLISTED;
use crate::rows::keys::is_text;

/// A record of Kafka Connect contains its schema, whose name these two columns can have.
pub(super) const EVENT_TYPE: &str = "_kafka.event_type";
pub(super) const ERROR: &str = "_kafka.error";
/// Their values do not come from a record's key, value or headers, except for an event type at the end of an
/// error.
pub(super) const OWN_COLUMNS: [&str; 8] = [
    "_kafka.cluster",
    "_kafka.partition",
    "_kafka.offset",
    "_kafka.ordinal",
    "_kafka.timestamp",
    "_kafka.schema_id",
    "_kafka.kind",
    ERROR,
];
/// The fields of Iceberg's metadata that contain only its keywords, or random names of files. Every other
/// field is searched.
const OWN_FIELDS: [&str; 7] =
    ["type", "transform", "operation", "table-uuid", "location", "manifest-list", "metadata-file"];
/// The objects of Iceberg's metadata whose names are chosen by users.
const NAMED_BY_USERS: [&str; 3] = ["properties", "summary", "refs"];
/// Stands for a name that contains a key, because the result is signed and kept.
pub(super) const WITHHELD: &str = "(a name with a key)";

pub(super) struct Occurrences<'a> {
    keys: &'a Erasures,
    has_number: bool,
    pub found: BTreeMap<(Occurrence, String), u64>,
    pub unsearched: BTreeSet<String>,
}

impl<'a> Occurrences<'a> {
    pub fn new(keys: &'a Erasures) -> Occurrences<'a> {
        Occurrences {
            keys,
            has_number: keys.forms().has_number,
            found: BTreeMap::new(),
            unsearched: BTreeSet::new(),
        }
    }

    pub fn columns(&mut self, batch: &RecordBatch) {
        for (field, array) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            self.column(field.name(), array.as_ref());
        }
    }

    fn column(&mut self, path: &str, array: &dyn Array) {
        if path == ERROR
            && let Some(errors) = array.as_string_opt::<i32>()
        {
            let unlisted = errors.iter().flatten().filter_map(|error| error.split_once(UNLISTED));
            self.values(path, unlisted.map(|(_, event_type)| event_type.as_bytes()));
        }
        if OWN_COLUMNS.contains(&path) {
            return;
        }
        match array.data_type() {
            DataType::Null | DataType::Boolean => {}
            DataType::Struct(fields) => {
                for (field, child) in fields.iter().zip(array.as_struct().columns()) {
                    self.column(&format!("{path}.{}", field.name()), child.as_ref());
                }
            }
            DataType::List(_) => self.column(path, array.as_list::<i32>().values().as_ref()),
            DataType::LargeList(_) => self.column(path, array.as_list::<i64>().values().as_ref()),
            DataType::FixedSizeList(..) => self.column(path, array.as_fixed_size_list().values().as_ref()),
            DataType::Map(..) => self.column(path, array.as_map().entries()),
            DataType::Dictionary(..) => self.column(path, array.as_any_dictionary().values().as_ref()),
            DataType::Utf8 => self.values(path, array.as_string::<i32>().iter().flatten().map(str::as_bytes)),
            DataType::LargeUtf8 => {
                self.values(path, array.as_string::<i64>().iter().flatten().map(str::as_bytes))
            }
            DataType::Utf8View => {
                self.values(path, array.as_string_view().iter().flatten().map(str::as_bytes))
            }
            DataType::Binary => self.values(path, array.as_binary::<i32>().iter().flatten()),
            DataType::LargeBinary => self.values(path, array.as_binary::<i64>().iter().flatten()),
            DataType::BinaryView => self.values(path, array.as_binary_view().iter().flatten()),
            DataType::FixedSizeBinary(_) => self.values(path, array.as_fixed_size_binary().iter().flatten()),
            DataType::Int32 => self.numbers(path, array.as_primitive::<Int32Type>().iter().flatten()),
            DataType::Int64 => self.numbers(path, array.as_primitive::<Int64Type>().iter().flatten()),
            DataType::Float32 => {
                let floats = array.as_primitive::<Float32Type>();
                self.numbers(path, floats.iter().flatten());
                // Readers print the shortest digits, which can differ from the exact value.
                let inexact =
                    floats.iter().flatten().filter(|it| it.to_string() != f64::from(*it).to_string());
                self.numbers(path, inexact.map(f64::from));
            }
            DataType::Float64 => self.numbers(path, array.as_primitive::<Float64Type>().iter().flatten()),
            DataType::Decimal128(..) => {
                let decimals = array.as_primitive::<Decimal128Type>();
                let rows = (0..decimals.len()).filter(|row| decimals.is_valid(*row));
                self.numbers(
                    path,
                    rows.filter_map(|row| spellings::number(decimals.value_as_string(row).as_bytes())),
                );
            }
            DataType::Int8 | DataType::Int16 | DataType::UInt8 | DataType::UInt16 | DataType::UInt32 => {
                self.cast(path, array, &DataType::Int64)
            }
            DataType::Date32
            | DataType::Date64
            | DataType::Time32(_)
            | DataType::Time64(_)
            | DataType::Timestamp(..)
            | DataType::Duration(_) => self.times(path, array),
            DataType::UInt64
            | DataType::Float16
            | DataType::Decimal32(..)
            | DataType::Decimal64(..)
            | DataType::Decimal256(..) => self.cast(path, array, &DataType::Utf8),
            DataType::Interval(_)
            | DataType::ListView(_)
            | DataType::LargeListView(_)
            | DataType::Union(..)
            | DataType::RunEndEncoded(..) => drop(self.unsearched.insert(self.shown(path))),
        }
    }

    fn cast(&mut self, path: &str, array: &dyn Array, to: &DataType) {
        match arrow_cast::cast(array, to) {
            Ok(cast) => self.column(path, cast.as_ref()),
            Err(_) => drop(self.unsearched.insert(self.shown(path))),
        }
    }

    /// Every date is stored as a short number, which no reader shows.
    fn times(&mut self, path: &str, array: &dyn Array) {
        match arrow_cast::cast(array, &DataType::Int64) {
            Ok(cast) => {
                let numbers = cast.as_primitive::<Int64Type>().iter().flatten();
                self.numbers(path, numbers.filter(|number| !is_short_number(number.to_string().as_bytes())));
            }
            Err(_) => drop(self.unsearched.insert(self.shown(path))),
        }
    }

    /// A short number counts too, because nothing distinguishes `invited_by: 47` from `quantity: 47`.
    pub fn numbers(&mut self, path: &str, numbers: impl Iterator<Item = impl ToString>) {
        if !self.has_number {
            return;
        }
        for text in numbers.map(|number| number.to_string()) {
            if !self.keys.is_similar(text.as_bytes()) {
                continue;
            }
            if self.keys.is_key(text.as_bytes()) {
                self.add(Occurrence::Key, path);
            } else {
                self.add(Occurrence::OtherSpelling, path);
            }
        }
    }

    pub fn values<'v>(&mut self, path: &str, values: impl Iterator<Item = &'v [u8]>) {
        for value in values {
            if let Some(occurrence) = self.keys.occurrence_in(value) {
                self.add(occurrence, path);
            } else if self.has_number && !is_text(value) {
                self.numbers(path, numbers_in(value).into_iter());
            }
        }
    }

    pub fn count(&self) -> u64 {
        self.found.values().sum()
    }

    fn add(&mut self, occurrence: Occurrence, path: &str) {
        *self.found.entry((occurrence, self.shown(path))).or_default() += 1;
    }

    fn shown(&self, path: &str) -> String {
        if has_key_in_path(self.keys, path) { WITHHELD } else { path }.to_owned()
    }
}

pub(super) fn has_key_in_path(keys: &Erasures, path: &str) -> bool {
    !path.starts_with("_kafka.")
        && path.split('.').chain([path]).any(|name| keys.occurrence_in(name.as_bytes()).is_some())
}

pub(super) fn has_key_in_schema(keys: &Erasures, schema: &Schema) -> bool {
    serde_json::to_value(schema).is_ok_and(|json| has_key_in_metadata(keys, &json))
}

/// Searches every text of Iceberg's JSON, including the JSON in comments and properties.
pub(super) fn has_key_in_metadata(keys: &Erasures, json: &Value) -> bool {
    match json {
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
        Value::String(text) => keys.is_named_in(text.as_bytes()),
        Value::Array(items) => items.iter().any(|item| has_key_in_metadata(keys, item)),
        Value::Object(fields) if fields.get("name").is_some_and(|name| name == "_kafka") => false,
        Value::Object(fields) => fields.iter().any(|(field, value)| match value {
            Value::String(_) if OWN_FIELDS.contains(&field.as_str()) => false,
            // Unlike a column, a partition field can have a number of buckets in its name.
            Value::String(name) if field == "name" && !fields.contains_key("transform") => {
                has_key_in_path(keys, name)
            }
            Value::Object(entries) if NAMED_BY_USERS.contains(&field.as_str()) => entries
                .iter()
                .any(|(name, value)| has_key_in_property(keys, name, value.as_str().unwrap_or_default())),
            _ => has_key_in_metadata(keys, value),
        }),
    }
}

/// Another engine may have recorded its statement, such as a `DELETE`.
pub(super) fn has_key_in_property(keys: &Erasures, name: &str, value: &str) -> bool {
    let has_key_in_value = match serde_json::from_str::<Value>(value) {
        // The counters of a snapshot and the offsets of the writer would match numeric keys by chance.
        Ok(Value::Number(_)) if is_counter(name) || is_short_number(value.as_bytes()) => false,
        Ok(json) if name.starts_with("towpath") || name == "iceberg.schema" => {
            has_key_in_metadata(keys, &json)
        }
        _ => keys.is_named_in(value.as_bytes()),
    };
    has_key_in_value || keys.is_named_in(name.as_bytes())
}

fn is_counter(property: &str) -> bool {
    ["added-", "deleted-", "removed-", "total-", "changed-", "towpath"]
        .iter()
        .any(|start| property.starts_with(start))
}
