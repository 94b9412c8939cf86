//! Decodes Avro with `apache-avro`.

use std::io::{self, Read};

use apache_avro::types::Value;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value as Json, json};

use super::{Values, logical};
use crate::rows::SchemaText;
use crate::rows::avro::Types;
use crate::rows::cell::{Cell, float_json};
use crate::rows::logical::{Encoded, Typing, infinity};
use crate::rows::shape::{Form, Leaf, Shape};

/// The library resolves references between separate schemas only for their outermost names. So the schema is
/// wrapped in a record that first defines each reference as the items of an array, and each value is preceded
/// by that many empty arrays.
pub(super) struct Reader {
    schema: Box<apache_avro::Schema>,
    empty_arrays: Vec<u8>,
}

impl Reader {
    pub fn new(schema: &SchemaText) -> Result<Reader, String> {
        // The library has no limits.
        Types::parse(schema, Typing::Declared)?;
        let parse = |text: &str| {
            serde_json::from_str::<Json>(text).map(encoding_only).map_err(|error| error.to_string())
        };
        let mut fields = Vec::new();
        for (index, (_, text)) in schema.references.iter().enumerate() {
            fields.push(json!({ "name": format!("reference{index}"), "type": { "type": "array", "items": parse(text)? } }));
        }
        fields.push(json!({ "name": "value", "type": parse(&schema.text)? }));
        let wrapper = json!({ "type": "record", "name": "TowpathWrapper", "fields": fields });
        let parsed = apache_avro::Schema::parse(&wrapper).map_err(|error| error.to_string())?;
        apache_avro::schema::ResolvedSchema::try_from(&parsed).map_err(|error| error.to_string())?;
        Ok(Reader { schema: Box::new(parsed), empty_arrays: vec![0; schema.references.len()] })
    }

    /// Returns `None` if the value is invalid.
    pub fn decode(
        &self,
        mut bytes: &[u8],
        types: &Types,
        shape: &Shape,
        values: &mut Values<'_>,
    ) -> Option<()> {
        let root = Declared { types, kind: types.root };
        if types.is_bytes() && types.typing == Typing::Declared {
            return visit(&Value::Bytes(bytes.to_vec()), root, shape, values);
        }
        let mut input = self.empty_arrays.as_slice().chain(&mut bytes).chain(End);
        let Value::Record(fields) = apache_avro::from_avro_datum(&self.schema, &mut input, None).ok()? else {
            return None;
        };
        visit(&fields.last()?.1, root, shape, values).filter(|()| bytes.is_empty())
    }
}

/// The library decodes a truncated string, boolean or union as null if the input reports an ordinary end.
struct End;

impl Read for End {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::InvalidData.into())
    }
}

/// Removes defaults, logical types and other attributes, which the library validates more strictly than
/// registries do.
fn encoding_only(schema: Json) -> Json {
    let field = |field: &Json| json!({ "name": field["name"], "type": encoding_only(field["type"].clone()) });
    match schema {
        Json::String(name) => valid_name(&name).into(),
        Json::Array(branches) => branches.into_iter().map(encoding_only).collect(),
        Json::Object(attributes) => {
            let kept = attributes.into_iter().filter_map(|(name, value)| match name.as_str() {
                "namespace" if value == "" => Some((name, value)),
                "type" | "name" | "namespace" | "items" | "values" => Some((name, encoding_only(value))),
                "fields" => Some((name, value.as_array()?.iter().map(field).collect())),
                "symbols" | "size" => Some((name, value)),
                _ => None,
            });
            Json::Object(kept.collect())
        }
        other => other,
    }
}

/// The library panics on a type name such as `db-1.Value`. Type names do not affect the encoding, so they can
/// be replaced.
fn valid_name(name: &str) -> String {
    let parts = name.split('.').enumerate().map(|(index, part)| {
        let is_valid = part.starts_with(|first: char| !first.is_ascii_digit())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        // A leading dot stands for the empty namespace.
        let is_root = index == 0 && name.rfind('.') == Some(0);
        if is_valid || is_root { part.to_owned() } else { format!("_x{}", hex::encode(part)) }
    });
    parts.collect::<Vec<_>>().join(".")
}

/// A value's type in the schema. The library's values have no logical types, because [`encoding_only`]
/// removes them.
#[derive(Clone, Copy)]
struct Declared<'a> {
    types: &'a Types,
    kind: usize,
}

impl Declared<'_> {
    fn inner(self, position: usize) -> Option<Self> {
        Some(Declared { kind: self.types.inner(self.kind, position)?, ..self })
    }
}

fn visit(value: &Value, declared: Declared<'_>, shape: &Shape, values: &mut Values<'_>) -> Option<()> {
    match (value, &shape.form) {
        (Value::Null, _) => {}
        (_, Form::Leaf(Leaf::Json)) => values.add_masked_json(shape, &to_json(value, declared)?.to_string()),
        (Value::Union(index, inner), Form::Struct(members)) => {
            let branch = declared.inner(*index as usize)?;
            match members.iter().find(|member| member.branch == Some(*index as usize)) {
                Some(member) => values
                    .in_field(&member.first_name, |values| visit(inner, branch, &member.shape, values))?,
                None => visit(inner, branch, shape, values)?,
            }
        }
        (Value::Union(index, inner), _) => visit(inner, declared.inner(*index as usize)?, shape, values)?,
        (Value::Record(fields), Form::Struct(members)) => {
            for (index, (name, field)) in fields.iter().enumerate() {
                let member = members.get(index).filter(|member| member.name == *name)?;
                values.in_field(&member.first_name, |values| {
                    visit(field, declared.inner(index)?, &member.shape, values)
                })?;
            }
        }
        (Value::Array(items), Form::List(element)) => {
            values.add_length(items.len());
            for (index, item) in items.iter().enumerate() {
                values.in_element(index, |values| visit(item, declared.inner(0)?, element, values))?;
            }
        }
        (Value::Map(entries), Form::Map(pair)) => {
            values.add_length(entries.len());
            for (key, item) in entries {
                values.in_entry(&pair[0], Cell::Bytes(key.as_bytes()), |values| {
                    visit(item, declared.inner(0)?, &pair[1], values)
                })?;
            }
        }
        (Value::Fixed(_, bytes), Form::Leaf(Leaf::Uuid)) => {
            values.add_masked(shape, Cell::Bytes(uuid::Uuid::from_slice(bytes).ok()?.to_string().as_bytes()));
        }
        (_, Form::Leaf(leaf)) => match shape.logical {
            Some(logical) => logical::visit_or_keep(logical, encoded(value)?, shape, values),
            None => match convert(value, *leaf, declared.types.typing) {
                Some(cell) => values.add_masked(shape, cell),
                None => values.overflow = exact_json(encoded(value)?, *leaf),
            },
        },
        _ => return None,
    }
    Some(())
}

fn convert(value: &Value, leaf: Leaf, typing: Typing) -> Option<Cell<'_>> {
    Some(match (value, leaf) {
        (Value::Boolean(value), _) => Cell::Boolean(*value),
        (Value::Int(value), _) => Cell::Integer((*value).into()),
        (Value::Long(value), Leaf::Millis { .. }) => {
            Cell::Integer(value.checked_mul(1_000).or_else(|| infinity(*value, typing))?)
        }
        (Value::Long(value), _) => Cell::Integer(*value),
        (Value::Float(value), _) => Cell::Float((*value).into()),
        (Value::Double(value), _) => Cell::Float(*value),
        (Value::String(text) | Value::Enum(_, text), _) => Cell::Bytes(text.as_bytes()),
        (Value::Bytes(bytes) | Value::Fixed(_, bytes), Leaf::Decimal { precision, scale }) => {
            let sign = if bytes.first().is_some_and(|byte| *byte > 127) { 0xff } else { 0 };
            let extended = [&[sign; 16], bytes.as_slice()].concat();
            let (high, low) = extended.split_last_chunk()?;
            let unscaled = i128::from_be_bytes(*low);
            let fits = high.iter().all(|byte| *byte == sign) && (unscaled < 0) == (sign != 0);
            (fits && unscaled.unsigned_abs().to_string().len() <= usize::from(precision))
                .then_some(Cell::Decimal { unscaled, scale })?
        }
        (Value::Bytes(bytes) | Value::Fixed(_, bytes), _) => Cell::Bytes(bytes),
        _ => return None,
    })
}

fn exact_json(value: Encoded<'_>, leaf: Leaf) -> Json {
    match (value, leaf) {
        (Encoded::Bytes(unscaled), Leaf::Decimal { scale, .. }) => {
            Encoded::Scaled { unscaled, scale: scale.into() }.exact_json()
        }
        _ => value.exact_json(),
    }
}

fn encoded(value: &Value) -> Option<Encoded<'_>> {
    Some(match value {
        Value::Int(value) => Encoded::Integer((*value).into()),
        Value::Long(value) => Encoded::Integer(*value),
        Value::String(text) => Encoded::Bytes(text.as_bytes()),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => Encoded::Bytes(bytes),
        Value::Record(fields) => match &fields[..] {
            [(_, Value::Int(scale)), (_, Value::Bytes(unscaled))] => {
                Encoded::Scaled { unscaled, scale: *scale }
            }
            _ => return None,
        },
        _ => return None,
    })
}

fn to_json(value: &Value, declared: Declared<'_>) -> Option<Json> {
    if let Some(logical) = declared.types.logical(declared.kind) {
        let value = encoded(value)?;
        return Some(logical.json(value).unwrap_or_else(|_| logical.exact_json(value)));
    }
    let inner = |position: usize, item: &Value| to_json(item, declared.inner(position)?);
    Some(match value {
        Value::Boolean(value) => (*value).into(),
        Value::Int(value) => (*value).into(),
        Value::Long(value) => (*value).into(),
        Value::Float(value) => float_json((*value).into()),
        Value::Double(value) => float_json(*value),
        Value::String(text) | Value::Enum(_, text) => text.as_str().into(),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => BASE64_STANDARD.encode(bytes).into(),
        Value::Union(index, item) => inner(*index as usize, item)?,
        Value::Array(items) => items.iter().map(|item| inner(0, item)).collect::<Option<_>>()?,
        Value::Map(entries) => {
            entries.iter().map(|(key, item)| Some((key.clone(), inner(0, item)?))).collect::<Option<_>>()?
        }
        Value::Record(fields) => {
            let fields = fields.iter().enumerate();
            fields
                .map(|(index, (name, item))| Some((name.clone(), inner(index, item)?)))
                .collect::<Option<_>>()?
        }
        _ => Json::Null,
    })
}
