//! Parses an Avro schema, and derives its shape.
//!
//! Only what determines the encoding is checked. Registries contain schemas with invalid defaults and names,
//! which Java accepts and `apache-avro` rejects.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use crate::rows::SchemaText;
use crate::rows::limits::{COLUMN_DEPTH_MAX, FieldCount, SCHEMA_NAMES_BYTES_MAX};
use crate::rows::logical::{Logical, Typing, unit_of};
use crate::rows::shape::{Leaf, Member, Shape, join};

/// Numbers are indexes into [`Types::all`], except for the size of `Fixed`.
pub(super) enum Encoding {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Vec<Field>),
}

pub(super) struct Field {
    pub name: String,
    pub kind: usize,
    aliases: Vec<String>,
}

pub(super) struct Type {
    pub encoding: Encoding,
    /// The full name, or a word such as `array`.
    name: String,
    leaf: Leaf,
    unit: Option<&'static str>,
    /// Always absent with [`Typing::Original`].
    pub logical: Option<Logical>,
}

#[derive(Default)]
pub(in crate::rows) struct Types {
    pub(super) all: Vec<Type>,
    pub root: usize,
    pub typing: Typing,
    named: HashMap<String, usize>,
}

/// Any string can be a name, into which a parser copies the longest namespace around it.
fn names_bytes_of(json: &Value, namespace_bytes: usize) -> usize {
    match json {
        Value::String(_) => namespace_bytes,
        Value::Array(items) => items.iter().map(|item| names_bytes_of(item, namespace_bytes)).sum(),
        Value::Object(fields) => {
            let own = ["name", "namespace"].into_iter().filter_map(|key| json[key].as_str());
            let longest = own.map(str::len).fold(namespace_bytes, usize::max);
            fields.values().map(|value| names_bytes_of(value, longest)).sum()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

impl Types {
    pub fn parse(schema: &SchemaText, typing: Typing) -> Result<(Types, Shape), String> {
        let mut types = Types { typing, ..Types::default() };
        let mut names_bytes = 0;
        for text in schema.references.iter().map(|(_, text)| text).chain([&schema.text]) {
            // `serde_json` limits the nesting, and with it the recursion below.
            let json: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
            names_bytes += names_bytes_of(&json, 0);
            if names_bytes > SCHEMA_NAMES_BYTES_MAX {
                return Err(format!("its full names take more than {SCHEMA_NAMES_BYTES_MAX} bytes"));
            }
            types.root = types.read(&json, "")?;
        }
        let shape = types.shape(types.root, &mut Vec::new(), &mut FieldCount::default())?;
        Ok((types, shape))
    }

    pub fn root_name(&self) -> &str {
        &self.all[self.root].name
    }

    /// Empty unless the schema is a union.
    pub fn root_branches(&self) -> Vec<String> {
        let Encoding::Union(branches) = &self.all[self.root].encoding else { return Vec::new() };
        branches.iter().map(|branch| self.all[*branch].name.clone()).collect()
    }

    /// Confluent's serializers write a value of the schema `bytes` without Avro's length.
    pub fn is_bytes(&self) -> bool {
        matches!(self.all[self.root].encoding, Encoding::Bytes)
    }

    pub fn logical(&self, kind: usize) -> Option<Logical> {
        self.all[kind].logical
    }

    /// The type of a record's field, of a union's branch, or of the elements of an array or map.
    pub fn inner(&self, kind: usize, position: usize) -> Option<usize> {
        match &self.all[kind].encoding {
            Encoding::Record(fields) => fields.get(position).map(|field| field.kind),
            Encoding::Union(branches) => branches.get(position).copied(),
            Encoding::Array(elements) | Encoding::Map(elements) => Some(*elements),
            _ => None,
        }
    }

    /// As Avro's specification demands, a logical type that does not fit the encoding is ignored.
    fn declared(&self, index: usize, json: &Value) -> Option<Logical> {
        if self.typing == Typing::Original {
            return None;
        }
        let kind = &self.all[index];
        let logical = match kind.leaf {
            Leaf::Date => Logical::Date,
            Leaf::Millis { has_zone } => Logical::Millis { has_zone },
            Leaf::Timestamp { has_zone } => Logical::Micros { has_zone },
            Leaf::Uuid => Logical::Uuid,
            _ if json["logicalType"] == "decimal" => {
                let scale = json.get("scale").map_or(Some(0), Value::as_i64)?;
                Logical::decimal(json["precision"].as_i64(), scale)?
            }
            _ => Logical::of_connect(
                json["connect.name"].as_str().unwrap_or(&kind.name),
                &json["connect.parameters"],
            )?,
        };
        let fits = match (logical, &kind.encoding) {
            (Logical::Date, Encoding::Int)
            | (Logical::Millis { .. } | Logical::Micros { .. }, Encoding::Long)
            | (Logical::ZonedText, Encoding::String)
            | (Logical::Decimal { .. } | Logical::Uuid, Encoding::Bytes | Encoding::Fixed(_)) => true,
            (Logical::VariableDecimal, Encoding::Record(fields)) => {
                let encodings = Vec::from_iter(fields.iter().map(|field| &self.all[field.kind].encoding));
                matches!(encodings[..], [Encoding::Int, Encoding::Bytes])
            }
            _ => false,
        };
        fits.then_some(logical)
    }

    fn add(&mut self, name: &str, encoding: Encoding, leaf: Leaf) -> usize {
        self.all.push(Type { encoding, name: name.to_owned(), leaf, unit: None, logical: None });
        self.all.len() - 1
    }

    fn read(&mut self, json: &Value, namespace: &str) -> Result<usize, String> {
        let word = match (json, &json["type"]) {
            (Value::Array(branches), _) => {
                let branches: Vec<usize> =
                    branches.iter().map(|branch| self.read(branch, namespace)).collect::<Result<_, _>>()?;
                if branches.iter().any(|branch| matches!(self.all[*branch].encoding, Encoding::Union(_))) {
                    return Err("a union contains a union".to_owned());
                }
                return Ok(self.add("union", Encoding::Union(branches), Leaf::Json));
            }
            (Value::String(word), _) | (_, Value::String(word)) => word.as_str(),
            (Value::Object(_), inner) => return self.read(inner, namespace),
            _ => return Err("a type is missing".to_owned()),
        };
        let (encoding, leaf) = match (word, logical_type(json)) {
            ("null", _) => (Encoding::Null, Leaf::Json),
            ("boolean", _) => (Encoding::Boolean, Leaf::Boolean),
            ("int", "date") => (Encoding::Int, Leaf::Date),
            ("int", _) => (Encoding::Int, Leaf::Int),
            ("long", "timestamp-millis") => (Encoding::Long, Leaf::Millis { has_zone: true }),
            ("long", "timestamp-micros") => (Encoding::Long, Leaf::Timestamp { has_zone: true }),
            ("long", "local-timestamp-millis") => (Encoding::Long, Leaf::Millis { has_zone: false }),
            ("long", "local-timestamp-micros") => (Encoding::Long, Leaf::Timestamp { has_zone: false }),
            ("long", _) => (Encoding::Long, Leaf::Long),
            ("float", _) => (Encoding::Float, Leaf::Float),
            ("double", _) => (Encoding::Double, Leaf::Double),
            ("bytes", _) => (Encoding::Bytes, decimal(json).unwrap_or(Leaf::Binary)),
            ("string", _) => (Encoding::String, Leaf::String),
            ("array", _) if json.is_object() => {
                (Encoding::Array(self.read(&json["items"], namespace)?), Leaf::Json)
            }
            ("map", _) if json.is_object() => {
                (Encoding::Map(self.read(&json["values"], namespace)?), Leaf::Json)
            }
            ("record" | "error" | "enum" | "fixed", _) if json.is_object() => {
                return self.define(word, json, namespace);
            }
            _ => {
                let relative = self.named.get(&join(namespace, word)).filter(|_| !word.contains('.'));
                let found = relative.or(self.named.get(word.trim_start_matches('.')));
                return found.copied().ok_or_else(|| format!("the type {word:?} is not defined"));
            }
        };
        let index = self.add(word, encoding, leaf);
        self.all[index].unit =
            ["logicalType", "connect.name"].into_iter().find_map(|key| unit_of(json[key].as_str()?));
        self.all[index].logical = self.declared(index, json);
        Ok(index)
    }

    fn define(&mut self, word: &str, json: &Value, enclosing: &str) -> Result<usize, String> {
        let name = json["name"].as_str().ok_or("a named type has no name")?;
        let (namespace, name) =
            name.rsplit_once('.').unwrap_or((json["namespace"].as_str().unwrap_or(enclosing), name));
        // The name is defined first, because a record's fields may refer to it.
        let index = self.add(&join(namespace, name), Encoding::Null, Leaf::Json);
        self.named.insert(join(namespace, name), index);
        let (encoding, leaf) = match word {
            "enum" => (Encoding::Enum(strings(&json["symbols"])), Leaf::String),
            "fixed" => {
                let size = json["size"].as_u64().ok_or("a fixed type has no size")? as usize;
                let plain =
                    if size == 16 && json["logicalType"] == "uuid" { Leaf::Uuid } else { Leaf::Binary };
                (Encoding::Fixed(size), decimal(json).unwrap_or(plain))
            }
            _ => {
                let mut fields = Vec::new();
                for field in json["fields"].as_array().ok_or("a record has no fields")? {
                    let name = field["name"].as_str().ok_or("a field has no name")?.to_owned();
                    fields.push(Field {
                        name,
                        kind: self.read(&field["type"], namespace)?,
                        aliases: strings(&field["aliases"]),
                    });
                }
                (Encoding::Record(fields), Leaf::Json)
            }
        };
        self.all[index].encoding = encoding;
        self.all[index].leaf = leaf;
        self.all[index].logical = self.declared(index, json);
        Ok(index)
    }

    fn shape(
        &self,
        index: usize,
        enclosing: &mut Vec<usize>,
        count: &mut FieldCount,
    ) -> Result<Shape, String> {
        let kind = &self.all[index];
        let mut branches: Vec<(usize, usize)> = Vec::new();
        if let Encoding::Union(all) = &kind.encoding {
            branches.extend(all.iter().copied().enumerate());
            branches.retain(|(_, branch)| !matches!(self.all[*branch].encoding, Encoding::Null));
        }
        if let [(_, only)] = branches[..] {
            return self.shape(only, enclosing, count);
        }
        count.add()?;
        // The decoder converts Avro's standard types by their leaves, which is faster.
        if let Some(logical) = kind.logical
            && matches!(kind.leaf, Leaf::Int | Leaf::Long | Leaf::String | Leaf::Binary | Leaf::Json)
        {
            return Ok(Shape::declared(logical));
        }
        if enclosing.contains(&index) || enclosing.len() >= COLUMN_DEPTH_MAX {
            return Ok(Shape { unit: kind.unit, ..Shape::leaf(kind.leaf) });
        }
        enclosing.push(index);
        let (mut members, mut shape) = (Vec::new(), Shape { unit: kind.unit, ..Shape::leaf(kind.leaf) });
        match &kind.encoding {
            Encoding::Array(items) => shape = Shape::list(self.shape(*items, enclosing, count)?),
            Encoding::Map(values) => {
                shape = Shape::map(Shape::leaf(Leaf::String), self.shape(*values, enclosing, count)?)
            }
            Encoding::Record(fields) => {
                for field in fields {
                    let member = Member::new(&field.name, self.shape(field.kind, enclosing, count)?);
                    members.push(Member { aliases: field.aliases.clone(), ..member });
                }
            }
            _ => {
                let short = |branch: usize| self.all[branch].name.rsplit('.').next().unwrap_or_default();
                for &(position, branch) in &branches {
                    let is_unique =
                        branches.iter().all(|(_, other)| *other == branch || short(*other) != short(branch));
                    let name = if is_unique { short(branch) } else { self.all[branch].name.as_str() };
                    members.push(Member {
                        branch: Some(position),
                        ..Member::new(name, self.shape(branch, enclosing, count)?)
                    });
                }
            }
        }
        enclosing.pop();
        if members.iter().map(|member| &member.name).collect::<HashSet<_>>().len() < members.len() {
            return Err(format!("{} contains a name twice", kind.name));
        }
        // Parquet cannot store a struct without fields, so such a record stays JSON.
        Ok(if members.is_empty() { shape } else { Shape::record(members) })
    }
}

/// By default, Debezium names its time types only in an attribute of Kafka Connect. Its timestamps have no
/// zone.
fn logical_type(json: &Value) -> &str {
    json["logicalType"].as_str().unwrap_or(match json["connect.name"].as_str() {
        Some("io.debezium.time.Date") => "date",
        Some("io.debezium.time.Timestamp") => "local-timestamp-millis",
        Some("io.debezium.time.MicroTimestamp") => "local-timestamp-micros",
        _ => "",
    })
}

fn strings(json: &Value) -> Vec<String> {
    json.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Iceberg's decimals have at most 38 digits, whereas Kafka Connect declares 64 if it does not know the
/// precision.
fn decimal(json: &Value) -> Option<Leaf> {
    let precision = json["precision"].as_u64()?.min(38) as u8;
    let scale = u8::try_from(json["scale"].as_i64().unwrap_or(0)).ok()?;
    (json["logicalType"] == "decimal" && precision > 0 && scale <= precision)
        .then_some(Leaf::Decimal { precision, scale })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rows::SchemaKind;

    #[test]
    fn a_long_namespace_is_not_copied_into_thousands_of_names() {
        let types =
            (0..8_000).map(|number| json!({ "type": "fixed", "name": format!("f{number}"), "size": 1 }));
        let field = json!({ "name": "any", "type": Vec::from_iter(types) });
        let record =
            json!({ "type": "record", "name": "R", "namespace": "n".repeat(400_000), "fields": [field] });
        let schema = SchemaText { kind: SchemaKind::Avro, text: record.to_string(), references: Vec::new() };
        assert!(Types::parse(&schema, Typing::Declared).err().unwrap().contains("full names"));
    }
}
