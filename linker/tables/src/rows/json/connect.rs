//! The JSON of Kafka Connect's converters: the envelope with `schema` and `payload`, its schemas, and the
//! values of logical types.

use std::collections::HashSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::scalars::{Notation, is_number, shifted};
use super::scanner::Scanner;
use crate::rows::cell::integer;
use crate::rows::limits::{COLUMN_DEPTH_MAX, Fault, FieldCount, VALUE_BYTES_MAX};
use crate::rows::logical::{Converted, Encoded, Logical, unit_of};
use crate::rows::shape::{Leaf, Member, Shape};

pub(in crate::rows) struct Envelope<'a> {
    pub schema: &'a str,
    pub payload: &'a str,
}

impl<'a> Envelope<'a> {
    /// The schema is most of a record, so it is not scanned if it equals `previous`, the schema of an earlier
    /// envelope.
    pub fn open(bytes: &'a [u8], previous: Option<&str>) -> Result<Envelope<'a>, Fault> {
        if bytes.len() > VALUE_BYTES_MAX {
            return Err(Fault::ValueSize);
        }
        let text = std::str::from_utf8(bytes).map_err(|_| Fault::NotUtf8)?;
        let mut scanner = Scanner { text, at: 0 };
        let (mut schema, mut payload) = (None, None);
        let mut has_more = scanner.peek() == b'{' && scanner.enter(b'}');
        while has_more {
            match scanner.name()?.text().as_deref() {
                Some("schema") if schema.is_none() && scanner.peek() == b'{' => {
                    let rest = &text[scanner.at..];
                    schema = Some(match previous {
                        Some(previous) if rest.starts_with(previous) => {
                            scanner.at += previous.len();
                            &rest[..previous.len()]
                        }
                        _ => scanner.skip(0)?,
                    });
                }
                Some("payload") if payload.is_none() => payload = Some(scanner.skip(0)?),
                _ => return Err(Fault::NoEnvelope),
            }
            has_more = scanner.proceed(b'}')?;
        }
        let (schema, payload) = schema.zip(payload).ok_or(Fault::NoEnvelope)?;
        scanner.peek();
        if scanner.at == text.len() { Ok(Envelope { schema, payload }) } else { Err(Fault::NotJson) }
    }

    /// Returns the shape and the event type. The schema is part of a record, so an error does not quote it.
    pub fn parse_schema(&self) -> Result<(Shape, String), String> {
        let schema: Value = serde_json::from_str(self.schema).map_err(|_| "it is not valid JSON")?;
        let name = schema["name"].as_str().filter(|name| !name.is_empty()).unwrap_or("untitled");
        Ok((shape_of(&schema, 0, &mut FieldCount::default())?, name.to_owned()))
    }
}

/// Whether most of the values have a schema of Kafka Connect.
pub(in crate::rows) fn are_envelopes<'a>(values: impl Iterator<Item = &'a [u8]>) -> bool {
    let (mut majority, mut valid) = (0, None);
    for value in values {
        match Envelope::open(value, valid) {
            Ok(envelope) if valid == Some(envelope.schema) || envelope.parse_schema().is_ok() => {
                valid = Some(envelope.schema);
                majority += 1;
            }
            _ => majority -= 1,
        }
    }
    majority > 0
}

fn shape_of(schema: &Value, depth: usize, count: &mut FieldCount) -> Result<Shape, String> {
    count.add()?;
    if let Some(logical) =
        schema["name"].as_str().and_then(|name| Logical::of_connect(name, &schema["parameters"]))
    {
        return Ok(Shape::declared(logical));
    }
    let leaf = match schema["type"].as_str().unwrap_or_default() {
        "boolean" => Leaf::Boolean,
        "int8" | "int16" | "int32" => Leaf::Int,
        "int64" => Leaf::Long,
        "float" => Leaf::Float,
        "double" => Leaf::Double,
        "string" => Leaf::String,
        "bytes" => Leaf::Binary,
        "array" | "map" | "struct" if depth >= COLUMN_DEPTH_MAX => Leaf::Json,
        "array" => return Ok(Shape::list(shape_of(&schema["items"], depth + 1, count)?)),
        "map" if schema["keys"]["type"] == "string" => {
            return Ok(Shape::map(Shape::leaf(Leaf::String), shape_of(&schema["values"], depth + 1, count)?));
        }
        // The converter writes other maps as lists of pairs.
        "map" => {
            let key = Member::new("key", shape_of(&schema["keys"], depth + 2, count)?);
            let value = Member::new("value", shape_of(&schema["values"], depth + 2, count)?);
            return Ok(Shape::list(Shape { notation: Notation::Pair, ..Shape::record(vec![key, value]) }));
        }
        "struct" => {
            let (mut members, mut names) = (Vec::new(), HashSet::new());
            for field in schema["fields"].as_array().ok_or("a struct has no list of fields")? {
                let name = field["field"].as_str().ok_or("a field has no name")?;
                if !names.insert(name) {
                    return Err("a struct has two fields with the same name".to_owned());
                }
                members.push(Member::new(name, shape_of(field, depth + 1, count)?));
            }
            if !members.is_empty() {
                return Ok(Shape::record(members));
            }
            Leaf::Json
        }
        _ => return Err("it has a type that Kafka Connect does not define".to_owned()),
    };
    Ok(Shape { unit: schema["name"].as_str().and_then(unit_of), ..Shape::spelled(leaf, Notation::Usual) })
}

/// `json` must be valid. Returns `None` if it is not a value of the type.
pub(in crate::rows) fn convert(logical: Logical, json: &str) -> Option<Converted> {
    let converted = match logical {
        Logical::Date | Logical::Millis { .. } | Logical::Micros { .. } => {
            logical.convert(Encoded::Integer(integer(json)?))
        }
        // The converter has `decimal.format=NUMERIC`.
        Logical::Decimal { .. } if is_number(json) => {
            return match logical.leaf() {
                Leaf::String => shifted(json, 0).map(Converted::Text),
                leaf => Notation::Usual.read(leaf, json).map(Converted::Number),
            };
        }
        Logical::Decimal { .. } | Logical::Uuid => logical.convert(Encoded::Bytes(&bytes(json)?)),
        Logical::VariableDecimal => {
            let mut scanner = Scanner { text: json, at: 0 };
            let (mut scale, mut unscaled) = (None, None);
            let mut has_more = scanner.peek() == b'{' && scanner.enter(b'}');
            while has_more {
                match scanner.name().ok()?.text()?.as_ref() {
                    "scale" => scale = scanner.skip(0).ok()?.parse().ok(),
                    "value" => unscaled = bytes(scanner.skip(0).ok()?),
                    _ => return None,
                }
                has_more = scanner.proceed(b'}').ok()?;
            }
            logical.convert(Encoded::Scaled { unscaled: &unscaled?, scale: scale? })
        }
        Logical::ZonedText => {
            logical.convert(Encoded::Bytes(serde_json::from_str::<String>(json).ok()?.as_bytes()))
        }
    };
    converted.ok()
}

/// No number is encoded as zero bytes.
fn bytes(json: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(serde_json::from_str::<String>(json).ok()?).ok().filter(|bytes| !bytes.is_empty())
}
