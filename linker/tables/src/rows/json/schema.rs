//! Derives columns from a JSON Schema. Records are not validated: what does not fit the columns goes to
//! `_rest`.

use std::collections::{BTreeSet, HashSet};

use indexmap::IndexMap;
use serde_json::Value;
use url::Url;

use super::scalars::Notation;
use crate::rows::SchemaText;
use crate::rows::limits::{COLUMN_DEPTH_MAX, FieldCount};
use crate::rows::logical::{Logical, Typing, unit_of};
use crate::rows::shape::{Leaf, Member, Shape};

/// Also returns the names of the root's alternatives.
pub(in crate::rows) fn shape_of(schema: &SchemaText, typing: Typing) -> Result<(Shape, Vec<String>), String> {
    let parse = |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
    let mut documents = vec![(String::new(), parse(&schema.text)?)];
    for (name, text) in &schema.references {
        documents.push((name.clone(), parse(text)?));
    }
    let root = Part { document: &documents[0].1, schema: &documents[0].1 };
    let mut expansion =
        Expansion { documents: &documents, typing, enclosing: Vec::new(), count: FieldCount::default() };
    Ok((expansion.shape(vec![root], 0)?, expansion.alternative_names(root)))
}

pub(in crate::rows) fn title_of(schema: &SchemaText) -> String {
    let document: Value = serde_json::from_str(&schema.text).unwrap_or_default();
    document["title"].as_str().filter(|title| !title.is_empty()).unwrap_or("untitled").to_owned()
}

/// A subschema, and the document against which its references resolve.
#[derive(Clone, Copy)]
struct Part<'a> {
    document: &'a Value,
    schema: &'a Value,
}

struct Expansion<'a> {
    documents: &'a [(String, Value)],
    enclosing: Vec<&'a Value>,
    count: FieldCount,
    typing: Typing,
}

impl<'a> Expansion<'a> {
    /// A shape for the values that any of the `parts` describes.
    fn shape(&mut self, parts: Vec<Part<'a>>, depth: usize) -> Result<Shape, String> {
        self.count.add()?;
        let mut parts = self.with_alternatives(parts);
        parts.retain(|part| !types_of(part.schema).is_empty());
        let unit = parts.iter().find_map(|part| unit_of(part.schema["title"].as_str()?));
        if self.typing == Typing::Declared
            && let Some(shape) = connect_shape(&parts)
        {
            return Ok(Shape { unit, ..shape });
        }
        let types: BTreeSet<&str> = parts.iter().flat_map(|part| types_of(part.schema)).collect();
        let all_have = |format: &str| parts.iter().all(|part| part.schema["format"] == format);
        let is_recursive =
            parts.iter().all(|part| self.enclosing.iter().any(|outer| std::ptr::eq(*outer, part.schema)));
        let leaf = match Vec::from_iter(types).as_slice() {
            ["boolean"] => Leaf::Boolean,
            ["integer"] => Leaf::Long,
            ["number"] | ["integer", "number"] => Leaf::Double,
            ["string"] if all_have("date-time") => Leaf::Timestamp { has_zone: true },
            ["string"] if all_have("date") => Leaf::Date,
            ["string"] => Leaf::String,
            [kind @ ("object" | "array")] if !is_recursive && depth < COLUMN_DEPTH_MAX => {
                let outer = self.enclosing.len();
                self.enclosing.extend(parts.iter().map(|part| part.schema));
                let shape = match *kind {
                    "array" => self.shape(below(&parts, "items"), depth + 1).map(Shape::list),
                    _ => self.object(&parts, depth + 1),
                };
                self.enclosing.truncate(outer);
                return shape;
            }
            _ => Leaf::Json,
        };
        Ok(Shape { unit, ..Shape::spelled(leaf, Notation::Usual.if_declared(self.typing)) })
    }

    fn object(&mut self, parts: &[Part<'a>], depth: usize) -> Result<Shape, String> {
        let mut properties: IndexMap<&str, Vec<Part<'a>>> = IndexMap::new();
        for part in below(parts, "properties") {
            for (name, schema) in part.schema.as_object().into_iter().flatten() {
                properties.entry(name.as_str()).or_default().push(Part { schema, ..part });
            }
        }
        let values = below(parts, "additionalProperties");
        if !properties.is_empty() {
            let members =
                properties.into_iter().map(|(name, parts)| Ok(Member::new(name, self.shape(parts, depth)?)));
            members.collect::<Result<Vec<Member>, String>>().map(Shape::record)
        } else if values.is_empty() {
            Ok(Shape::leaf(Leaf::Json))
        } else {
            Ok(Shape::map(Shape::leaf(Leaf::String), self.shape(values, depth)?))
        }
    }

    /// The title of each choice in a `oneOf` or `anyOf`, or else its reference.
    fn alternative_names(&self, root: Part<'a>) -> Vec<String> {
        let mut names = Vec::new();
        for part in self.with_alternatives(vec![root]) {
            for schema in
                ["anyOf", "oneOf"].into_iter().filter_map(|key| part.schema[key].as_array()).flatten()
            {
                let target = self.referenced(Part { schema, ..part }).map_or(schema, |target| target.schema);
                names.extend(target["title"].as_str().or(schema["$ref"].as_str()).map(str::to_owned));
            }
        }
        names
    }

    fn with_alternatives(&self, mut parts: Vec<Part<'a>>) -> Vec<Part<'a>> {
        let (mut next, mut visited) = (0, HashSet::new());
        while let Some(&part) = parts.get(next) {
            next += 1;
            let listed = ["allOf", "anyOf", "oneOf"]
                .into_iter()
                .filter_map(|key| part.schema[key].as_array())
                .flatten();
            let found = listed.map(|schema| Part { schema, ..part }).chain(self.referenced(part));
            parts.extend(found.filter(|part| visited.insert(std::ptr::from_ref(part.schema))));
        }
        parts
    }

    /// Only the registry's references are resolved. A URL is never fetched.
    fn referenced(&self, part: Part<'a>) -> Option<Part<'a>> {
        let reference = part.schema["$ref"].as_str()?;
        let (name, pointer) = reference.split_once('#').unwrap_or((reference, ""));
        let mut document = part.document;
        if !name.is_empty() {
            let exact = self.documents.iter().find(|(known, schema)| known == name || schema["$id"] == name);
            let relative = || {
                self.documents.iter().find(|(known, _)| known.rsplit('/').next() == name.rsplit('/').next())
            };
            let own = self.documents.iter().find(|(_, schema)| std::ptr::eq(schema, part.document))?;
            let wanted: Vec<Url> = addresses(own).iter().filter_map(|base| base.join(name).ok()).collect();
            let joined =
                self.documents.iter().find(|other| addresses(other).iter().any(|url| wanted.contains(url)));
            document = &joined.or(exact).or_else(relative)?.1;
        }
        Some(Part { document, schema: document.pointer(pointer)? })
    }
}

/// Confluent's `JsonSchemaConverter` writes the name of a logical type as the title, and bytes as Base64.
fn connect_shape(parts: &[Part<'_>]) -> Option<Shape> {
    let logical_of = |part: &Part<'_>| {
        Logical::of_connect(part.schema["title"].as_str()?, &part.schema["connect.parameters"])
    };
    if let Some(logical) = logical_of(parts.first()?) {
        return parts.iter().all(|part| logical_of(part) == Some(logical)).then(|| Shape::declared(logical));
    }
    let is_bytes =
        |part: &Part<'_>| part.schema["connect.type"] == "bytes" && types_of(part.schema) == ["string"];
    parts.iter().all(is_bytes).then(|| Shape::leaf(Leaf::Binary))
}

/// The URLs under which other documents can refer to a document.
fn addresses((name, schema): &(String, Value)) -> Vec<Url> {
    let names = schema["$id"].as_str().into_iter().chain([name.as_str()]);
    names.filter_map(|name| Url::parse("registry:/").ok()?.join(name).ok()).collect()
}

fn below<'a>(parts: &[Part<'a>], keyword: &str) -> Vec<Part<'a>> {
    let found = parts.iter().map(|&part| Part { schema: &part.schema[keyword], ..part });
    found.filter(|part| part.schema.is_object()).collect()
}

/// The types other than null that a subschema states or implies.
fn types_of(schema: &Value) -> Vec<&str> {
    let mut types = match &schema["type"] {
        Value::String(name) => vec![name.as_str()],
        Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
        _ if schema["properties"].is_object() => vec!["object"],
        _ if schema["items"].is_object() => vec!["array"],
        _ => {
            let constants = schema["enum"].as_array().into_iter().flatten().chain(schema.get("const"));
            let types = constants.map(|constant| match constant {
                Value::Null => "null",
                Value::Bool(_) => "boolean",
                Value::Number(number) if number.is_i64() => "integer",
                Value::Number(_) => "number",
                Value::String(_) => "string",
                _ => "any",
            });
            types.collect()
        }
    };
    types.retain(|name| *name != "null");
    types
}
