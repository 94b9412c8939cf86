//! Renders the messages that have no columns as JSON: recursive ones, and `google.protobuf.Struct`.
//!
//! Protobuf's own JSON mapping is not used, because it fails on an `Any` of an unknown type.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{DynamicMessage, EnumDescriptor, Kind, ReflectMessage, Value};
use serde_json::Value as Json;

use crate::rows::cell::float_json;

pub(in crate::rows) fn to_json(message: &DynamicMessage) -> Json {
    let mut fields =
        message.fields().map(|(field, value)| (field.name().to_owned(), render(value, &field.kind())));
    let if_empty = match message.descriptor().full_name() {
        "google.protobuf.Struct" => Json::Object(serde_json::Map::new()),
        "google.protobuf.ListValue" => Json::Array(Vec::new()),
        "google.protobuf.Value" => Json::Null,
        _ => return Json::Object(fields.collect()),
    };
    fields.find(|(name, _)| name != "null_value").map_or(if_empty, |(_, value)| value)
}

fn render(value: &Value, kind: &Kind) -> Json {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::I32(value) => (*value).into(),
        Value::I64(value) => (*value).into(),
        Value::U32(value) => (*value).into(),
        Value::U64(value) => (*value).into(),
        Value::F32(value) => float_json(f64::from(*value) + 0.0),
        Value::F64(value) => float_json(*value + 0.0),
        Value::String(text) => text.as_str().into(),
        Value::Bytes(bytes) => BASE64_STANDARD.encode(bytes).into(),
        Value::EnumNumber(number) => kind.as_enum().map(|symbols| symbol(symbols, *number)).into(),
        Value::Message(message) => to_json(message),
        Value::List(values) => values.iter().map(|value| render(value, kind)).collect(),
        Value::Map(entries) => {
            let kind = kind.as_message().map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
            let entries = entries.iter().map(|(key, value)| match render(&key.clone().into(), &kind) {
                Json::String(key) => (key, render(value, &kind)),
                key => (key.to_string(), render(value, &kind)),
            });
            Json::Object(entries.collect())
        }
    }
}

/// An enum is open, so a number may have no name.
pub(in crate::rows) fn symbol(symbols: &EnumDescriptor, number: i32) -> String {
    symbols.get_value(number).map_or_else(|| number.to_string(), |value| value.name().to_owned())
}
