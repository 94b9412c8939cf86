//! Reads the fields of record keys, so that an erasure can compare them with a request. A table stores only a key's bytes.

use std::collections::HashMap;

use iceberg::spec::Schema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_plans::table::{Format, KEY, OnInvalid, TableFile};

use super::buffers::Buffers;
use super::layout::Layout;
use super::registry::Framed;
use super::shape::{Form, Leaf, Shape, join};
use super::{Header, Record, RowBuilder, RowsError, Rules, SchemaId, SchemaKind, SchemaText};

/// The path of the header with which Confluent's serializers can name the key's schema.
pub const SCHEMA_HEADER_PATH: &str = "_kafka.headers.__key_schema_id";
pub const SCHEMA_HEADER: &[u8] = b"__key_schema_id";
/// Binary keys without a schema can look like millions of different IDs.
const SCHEMAS_MAX: usize = 256;

/// How keys that are not plain text are encoded. The key's column records the greatest value, because a hash does not show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyEncoding {
    /// JSON or binary data, including the registry's wire format.
    Inline,
    /// A header names the schema, and the key alone may look like text.
    Header,
}

impl KeyEncoding {
    pub fn of_table(schema: &Schema) -> Option<KeyEncoding> {
        let layout = Layout::of(schema, 0);
        layout.columns[layout.places_of(KEY).first()?.column].origin.key_encoding
    }
}

pub fn is_text(bytes: &[u8]) -> bool {
    !bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
        && std::str::from_utf8(bytes).is_ok()
}

#[derive(Clone, Copy)]
pub struct Key<'a> {
    pub bytes: &'a [u8],
    pub schema_header: Option<&'a [u8]>,
}

impl<'a> Key<'a> {
    pub fn of(record: &Record<'a>) -> Option<Key<'a>> {
        let header = record.headers.iter().rfind(|header| header.0 == SCHEMA_HEADER);
        Some(Key { bytes: record.key?, schema_header: header.and_then(|header| header.1) })
    }

    /// Returns `None` for plain text.
    pub fn encoding(self) -> Option<KeyEncoding> {
        if self.schema_header.is_some() {
            return Some(KeyEncoding::Header);
        }
        let is_json = matches!(self.bytes.first(), Some(b'{' | b'[' | b'"'))
            && serde_json::from_slice::<serde::de::IgnoredAny>(self.bytes).is_ok();
        (is_json || !is_text(self.bytes)).then_some(KeyEncoding::Inline)
    }

    /// Presents the key to the decoders of values.
    fn with_record<T>(self, decode: impl FnOnce(&Record<'_>) -> T) -> T {
        let headers: [Header<'_>; 1] = [(b"__value_schema_id", self.schema_header)];
        decode(&Record { value: Some(self.bytes), headers: &headers, ..Record::default() })
    }
}

/// The contents of an encoded key, whatever its format, spacing and order of fields.
#[derive(Default)]
pub struct KeyFields {
    /// The sorted paths and texts of the values that are not null.
    values: Vec<(String, String)>,
    has_other_fields: bool,
}

impl KeyFields {
    pub fn of_json(bytes: &[u8]) -> Option<KeyFields> {
        let json: Value = serde_json::from_slice(bytes).ok()?;
        // Kafka Connect's JSON converter wraps the key.
        KeyFields::of(json.get("schema").and(json.get("payload")).unwrap_or(&json))
    }

    /// Returns `None` if the parser may have rounded a number.
    fn of(json: &Value) -> Option<KeyFields> {
        let (mut fields, mut pending) = (KeyFields::default(), vec![(String::new(), json)]);
        while let Some((path, value)) = pending.pop() {
            match value {
                Value::Null => fields.has_other_fields = true,
                Value::Object(members) => {
                    pending.extend(members.iter().map(|(name, value)| (join(&path, name), value)));
                }
                Value::Array(items) => {
                    pending
                        .extend(items.iter().enumerate().map(|(at, item)| (format!("{path}[{at}]"), item)));
                }
                Value::String(text) => fields.values.push((path, text.clone())),
                Value::Number(number) if number.is_f64() => {
                    fields
                        .values
                        .push((path, number.as_f64().filter(|value| value.abs() < 1e15)?.to_string()));
                }
                other => fields.values.push((path, other.to_string())),
            }
        }
        fields.values.sort_unstable();
        Some(fields)
    }

    /// Returns `None` for a key whose values have no obvious text.
    fn collect(&mut self, shape: &Shape, path: &str, out: &Buffers) -> Option<()> {
        match &shape.form {
            Form::Leaf(Leaf::Json) | Form::List(_) | Form::Map(_) => return None,
            Form::Leaf(leaf) => {
                let Some(text) = out.first(shape.column, *leaf).map(|cell| cell.text()) else {
                    return Some(());
                };
                let text =
                    std::str::from_utf8(&text).ok().filter(|_| *leaf != Leaf::Binary || is_text(&text))?;
                self.values.push((path.to_owned(), text.to_owned()));
            }
            Form::Struct(members) => {
                for member in members {
                    // The branches of a union are one field.
                    let is_field = member.branch.is_none();
                    self.has_other_fields |= is_field && members.len() > 1;
                    let path = if is_field { join(path, &member.name) } else { path.to_owned() };
                    self.collect(&member.shape, &path, out)?;
                }
            }
        }
        Some(())
    }

    /// A part of a composite key, such as a tenant, must not stand for the whole key.
    pub fn only_value(&self) -> Option<&str> {
        match &self.values[..] {
            [(_, text)] if !self.has_other_fields => Some(text),
            _ => None,
        }
    }

    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.values.iter().map(|(_, text)| text.as_str())
    }

    /// Journaled requests depend on this text and on [`KeyFields::canonical`], so neither may change.
    pub fn names(&self) -> Vec<u8> {
        self.values.iter().map(|(path, _)| path.as_str()).collect::<Value>().to_string().into_bytes()
    }

    pub fn canonical(&self) -> Vec<u8> {
        [self.names(), self.texts().collect::<Value>().to_string().into_bytes()].concat()
    }
}

enum KeyDecoder {
    UnknownSchema,
    Json,
    Binary(Box<RowBuilder>),
}

#[derive(Default)]
pub struct KeyReader(HashMap<SchemaId, KeyDecoder>);

impl KeyReader {
    /// The schema that the reader must learn before it can read this key.
    pub fn needs(&self, key: Key<'_>) -> Option<SchemaId> {
        let id = key.with_record(|record| Some(Framed::of(record)?.id))?;
        (self.0.len() < SCHEMAS_MAX && !self.0.contains_key(&id)).then_some(id)
    }

    pub fn learn(
        &mut self,
        rules: &Rules,
        id: SchemaId,
        schema: Option<&SchemaText>,
    ) -> Result<(), RowsError> {
        let decoder = match schema.map(|schema| schema.kind) {
            None => KeyDecoder::UnknownSchema,
            Some(SchemaKind::Json) => KeyDecoder::Json,
            Some(_) => {
                let file = TableFile {
                    format: Format::Registry,
                    mask: None,
                    invalid: OnInvalid::Halt,
                    ..rules.file().clone()
                };
                let mut builder = RowBuilder::new(&rules.with_file(&file), "", None)?;
                builder.learn(id, schema);
                KeyDecoder::Binary(Box::new(builder))
            }
        };
        self.0.insert(id, decoder);
        Ok(())
    }

    /// Returns `None` if the key cannot be decoded.
    pub fn read(&mut self, key: Key<'_>) -> Option<KeyFields> {
        key.with_record(|record| {
            let Some(framed) = Framed::of(record) else { return KeyFields::of_json(key.bytes) };
            let RowBuilder { decoders, out, .. } = match self.0.get_mut(&framed.id)? {
                KeyDecoder::UnknownSchema => return None,
                KeyDecoder::Json => return KeyFields::of_json(framed.payload),
                KeyDecoder::Binary(builder) => builder.as_mut(),
            };
            out.undo(0);
            out.begin_row();
            let (decoder, bytes) = decoders.select(record, out).ok()?;
            decoder.decode(bytes, out, 0).ok()?;
            let mut fields = KeyFields::default();
            fields.collect(&decoder.shape, "", out)?;
            fields.values.sort_unstable();
            Some(fields)
        })
    }
}
