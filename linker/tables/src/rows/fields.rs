//! Reads single fields of keys and values that a schema registry's serializer has written, without a table.

use serde_json::Value;
use towpath_plans::table::TableFile;

use super::buffers::Buffers;
use super::decoders::Failure;
use super::limits::Fault;
use super::registry::Framed;
use super::shape::{Form, Leaf, Shape};
use super::{Header, Record, RowBuilder, RowsError, Rules, SchemaId, SchemaKind, SchemaText, Typing};

/// The decoders take their settings from a table file. This one keeps every field.
const TABLE_FILE: &str =
    "table: towpath.fields\ncluster: none\ntopic: none\ncatalog: none\nformat: registry\n";

/// A record's key or value.
#[derive(Clone, Copy)]
pub struct Serialized<'a> {
    pub bytes: &'a [u8],
    /// The header that names the schema. Without it, the bytes begin with the schema's ID.
    pub schema_header: Option<&'a [u8]>,
}

impl Serialized<'_> {
    /// The first bytes of other binary data may only look like an ID.
    pub fn schema_id(self) -> Option<SchemaId> {
        self.with_record(|record| Some(Framed::of(record)?.id))
    }

    fn with_record<T>(self, decode: impl FnOnce(&Record<'_>) -> T) -> T {
        let headers: [Header<'_>; 1] = [(b"__value_schema_id", self.schema_header)];
        decode(&Record { value: Some(self.bytes), headers: &headers, ..Record::default() })
    }
}

/// Reads the data of one schema.
pub struct FieldReader {
    /// Absent for JSON Schema, whose data names its own fields.
    builder: Option<Box<RowBuilder>>,
}

impl FieldReader {
    pub fn new(id: SchemaId, schema: &SchemaText) -> Result<FieldReader, RowsError> {
        if schema.kind == SchemaKind::Json {
            return Ok(FieldReader { builder: None });
        }
        let file = TableFile::from_yaml("fields", TABLE_FILE)
            .map_err(|error| RowsError::new(error.to_string(), "report this as a bug"))?;
        let mut builder = RowBuilder::blank(&Rules::new(&file, None)?, "", Typing::Declared)?;
        builder.learn(id, Some(schema));
        Ok(FieldReader { builder: Some(Box::new(builder)) })
    }

    /// The text or bytes of the field at a JSON pointer; `None` if the field is absent, null, or has several
    /// values. A union stands for its branch, a record with one field stands for that field, and a timestamp
    /// is in microseconds. The error is a cause that does not quote the data.
    pub fn read(&mut self, data: Serialized<'_>, pointer: &str) -> Result<Option<Vec<u8>>, String> {
        let path: Vec<String> =
            pointer.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~")).collect();
        data.with_record(|record| {
            let Some(builder) = &mut self.builder else {
                let framed = Framed::of(record).ok_or_else(|| Fault::NoSchemaId.to_string())?;
                let json: Value =
                    serde_json::from_slice(framed.payload).map_err(|_| Fault::NotJson.to_string())?;
                return Ok(find_in_json(&json, &path));
            };
            builder.discard();
            let RowBuilder { decoders, out, .. } = builder.as_mut();
            out.begin_row();
            let (decoder, bytes) = decoders.select(record, out).map_err(cause_of)?;
            decoder.decode(bytes, out, 0).map_err(|fault| fault.to_string())?;
            Ok(find(&decoder.shape, out, 0, &path))
        })
    }
}

fn cause_of(failure: Failure) -> String {
    match failure {
        Failure::NeedsSchema(_) | Failure::UnknownSchema => "the data names another schema".to_owned(),
        Failure::Schema(id, cause) => format!("schema {id} cannot be used: {cause}"),
        Failure::EmbeddedSchema(cause) => cause,
        Failure::Value(fault) => fault.to_string(),
    }
}

/// Follows `path` from the decoded value in slot `at` of the shape's column.
fn find(shape: &Shape, out: &Buffers, at: usize, path: &[String]) -> Option<Vec<u8>> {
    match (&shape.form, path) {
        (Form::Leaf(Leaf::Json), _) => {
            let json: Value = serde_json::from_slice(&out.cell(shape.column, Leaf::Json, at)?.text()).ok()?;
            find_in_json(&json, path)
        }
        (Form::Leaf(leaf), []) => Some(out.cell(shape.column, *leaf, at)?.text().into_owned()),
        // Only the branch that the union has chosen has values.
        (Form::Struct(branches), _) if branches.iter().any(|member| member.branch.is_some()) => {
            branches.iter().find_map(|branch| find(&branch.shape, out, at, path))
        }
        (Form::Struct(members), []) if members.len() == 1 => find(&members[0].shape, out, at, path),
        (Form::Struct(members), [name, rest @ ..]) => {
            let named = members.iter().find(|member| member.name == *name);
            let member = named.or_else(|| members.iter().find(|member| member.aliases.contains(name)))?;
            find(&member.shape, out, at, rest)
        }
        (Form::List(element), [index, rest @ ..]) => {
            let slot = out.elements(shape.column, at)?.nth(index.parse().ok()?)?;
            find(element, out, slot, rest)
        }
        (Form::Map(pair), [key, rest @ ..]) => {
            let has_key = |slot: &usize| find(&pair[0], out, *slot, &[]).as_deref() == Some(key.as_bytes());
            let slot = out.elements(shape.column, at)?.find(has_key)?;
            find(&pair[1], out, slot, rest)
        }
        (Form::Leaf(_), [_, ..]) | (Form::Struct(_) | Form::List(_) | Form::Map(_), []) => None,
    }
}

fn find_in_json(json: &Value, path: &[String]) -> Option<Vec<u8>> {
    match (json, path) {
        (Value::Object(fields), [name, rest @ ..]) => find_in_json(fields.get(name)?, rest),
        (Value::Object(fields), []) if fields.len() == 1 => find_in_json(fields.values().next()?, path),
        (Value::Array(items), [index, rest @ ..]) => {
            find_in_json(items.get(index.parse::<usize>().ok()?)?, rest)
        }
        (Value::String(text), []) => Some(text.clone().into_bytes()),
        (Value::Number(_) | Value::Bool(_), []) => Some(json.to_string().into_bytes()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn reader(kind: SchemaKind, text: &str, references: &[(&str, &str)]) -> FieldReader {
        let references =
            references.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        FieldReader::new(SchemaId::Id(1), &SchemaText { kind, text: text.to_owned(), references }).unwrap()
    }

    /// The field's text, `-` if it is absent, or the cause of the error.
    fn read(reader: &mut FieldReader, payload: &[u8], pointer: &str) -> String {
        let bytes = [&b"\0\0\0\0\x01"[..], payload].concat();
        match reader.read(Serialized { bytes: &bytes, schema_header: None }, pointer) {
            Ok(Some(text)) => String::from_utf8(text).unwrap(),
            Ok(None) => "-".to_owned(),
            Err(cause) => cause,
        }
    }

    #[test]
    fn a_pointer_follows_the_references_unions_aliases_lists_and_maps_of_avro() {
        let user =
            r#"{"type":"record","name":"User","fields":[{"name":"id","type":["null","long","string"]}]}"#;
        let view = json!({ "type": "record", "name": "View", "fields": [
            { "name": "user", "type": "User" },
            { "name": "at", "aliases": ["time"], "type": ["null", { "type": "long", "logicalType": "timestamp-millis" }] },
            { "name": "skus", "type": { "type": "array", "items": "string" } },
            { "name": "tags", "type": { "type": "map", "values": "int" } },
        ] });
        let mut reader = reader(SchemaKind::Avro, &view.to_string(), &[("User", user)]);
        let pointers = ["/user/id", "/at", "/time", "/skus/1", "/tags/a~1b", "/skus/2", "/other", ""];
        let full = b"\x04\x06ann\x02\x0e\x04\x02x\x02y\0\x04\x02c\x02\x06a/b\x12\0";
        assert_eq!(
            pointers.map(|pointer| read(&mut reader, full, pointer)),
            ["ann", "7000", "7000", "y", "9", "-", "-", "-"]
        );
        // No value of the previous record remains.
        assert_eq!(
            pointers.map(|pointer| read(&mut reader, b"\x02\x54\0\0\0", pointer)),
            ["42", "-", "-", "-", "-", "-", "-", "-"]
        );
        assert_eq!(read(&mut reader, b"\x04\x06an", "/at"), "the value ends before its last field");
    }

    #[test]
    fn a_pointer_reads_the_message_that_a_protobuf_record_names() {
        let text = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; import 'user.proto';
            message Other { bool flag = 1; }
            message View { User user = 1; google.protobuf.Timestamp at = 2; int32 rank = 3; }";
        let user = "syntax = 'proto3'; message User { oneof id { bytes token = 1; uint64 number = 2; } }";
        let mut reader = reader(SchemaKind::Protobuf, text, &[("user.proto", user)]);
        let view = b"\x02\x02\x0a\x05\x0a\x03ann\x12\x05\x08\x07\x10\xe8\x07";
        assert_eq!(
            ["/user/token", "/user/number", "/at", "/rank"].map(|pointer| read(&mut reader, view, pointer)),
            ["ann", "-", "7000001", "0"]
        );
        assert_eq!(read(&mut reader, b"\0\x08\x01", "/flag"), "true");
    }

    #[test]
    fn the_empty_pointer_reads_the_only_value_of_a_key() {
        let record = r#"{"type":"record","name":"Key","fields":[{"name":"id","type":"long"}]}"#;
        assert_eq!(read(&mut reader(SchemaKind::Avro, record, &[]), b"\x54", ""), "42");
        let mut string = reader(SchemaKind::Avro, r#""string""#, &[]);
        let named_by_header = Serialized { bytes: b"\x06ann", schema_header: Some(b"\0\0\0\0\x01") };
        assert_eq!(string.read(named_by_header, ""), Ok(Some(b"ann".to_vec())));
        let mut json = reader(SchemaKind::Json, "{}", &[]);
        assert_eq!(
            [r#""ann""#, r#"{"id":42}"#, r#"{"id":42,"shop":1}"#].map(|key| read(
                &mut json,
                key.as_bytes(),
                ""
            )),
            ["ann", "42", "-"]
        );
    }
}
