//! Decodes JSON with `serde_json`. Values stay raw until their column's type is known, so that no number is
//! rounded.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{Values, connect, notations};
use crate::rows::cell::{self, Cell};
use crate::rows::json::scalars::Notation;
use crate::rows::layout::REST;
use crate::rows::limits::{TIMESTAMP_MS_MAX, VALUE_DEPTH_MAX};
use crate::rows::shape::{Form, Leaf, Shape};

pub(super) type Object<'a> = BTreeMap<String, &'a RawValue>;

/// Returns `None` if the value is invalid.
pub(super) fn decode(bytes: &[u8], shape: &Shape, values: &mut Values<'_>) -> Option<()> {
    let json = serde_json::from_str::<&RawValue>(std::str::from_utf8(bytes).ok()?).ok()?.get();
    let rest = match shape.form {
        Form::Struct(_) if !json.starts_with('{') => return None,
        Form::Struct(_) => visit(json, shape, values),
        _ => visit(json, shape, values).map(|rest| object(vec![("value".to_owned(), rest)])),
    };
    if let Some(rest) = rest.filter(|_| !values.rules.is_masked()) {
        REST.clone_into(&mut values.name);
        values.add_stored(Some(Leaf::Json), rest.into_bytes());
    }
    Some(())
}

/// Returns the part of the value that fits no column.
fn visit(json: &str, shape: &Shape, values: &mut Values<'_>) -> Option<String> {
    let mut rest = Vec::new();
    match &shape.form {
        _ if json == "null" => {}
        Form::Leaf(Leaf::Json) => values.add_masked_json(shape, json),
        Form::Leaf(leaf) if shape.logical.is_some() || *leaf == Leaf::Binary => {
            if connect::visit(json, shape, values).is_none() {
                return Some(json.to_owned());
            }
        }
        Form::Leaf(leaf) => {
            let text: Option<String> =
                if json.starts_with('"') { serde_json::from_str(json).ok() } else { None };
            let mut cell = notations::convert(shape.notation, *leaf, text.as_deref().unwrap_or(json));
            if cell.is_none() && !shape.notation.has_other_unit() {
                cell = convert(*leaf, json, text.as_deref());
            }
            let Some(cell) = cell else { return Some(json.to_owned()) };
            values.add_masked(shape, cell);
        }
        Form::List(element) => {
            let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) else {
                return Some(json.to_owned());
            };
            values.add_length(items.len());
            for (index, item) in items.into_iter().enumerate() {
                let left = values.in_element(index, |values| visit(item.get(), element, values));
                rest.extend(left.map(|left| (index.to_string(), left)));
            }
        }
        Form::Map(pair) => {
            let Ok(entries) = serde_json::from_str::<Object<'_>>(json) else { return Some(json.to_owned()) };
            values.add_length(entries.len());
            for (key, item) in entries {
                let left = values.in_entry(&pair[0], Cell::Bytes(key.as_bytes()), |values| {
                    visit(item.get(), &pair[1], values)
                });
                rest.extend(left.map(|left| (key, left)));
            }
        }
        Form::Struct(members) => {
            if shape.notation == Notation::Pair
                && let Ok([key, value]) = serde_json::from_str::<[&RawValue; 2]>(json)
            {
                return visit(&format!(r#"{{"key":{key},"value":{value}}}"#), shape, values);
            }
            let Ok(mut fields) = serde_json::from_str::<Object<'_>>(json) else {
                return Some(json.to_owned());
            };
            for member in members {
                let Some((name, item)) = fields.remove_entry(&member.name) else { continue };
                let left =
                    values.in_field(&member.first_name, |values| visit(item.get(), &member.shape, values));
                rest.extend(left.map(|left| (name, left)));
            }
            rest.extend(fields.into_iter().map(|(name, item)| (name, item.get().to_owned())));
        }
    }
    (!rest.is_empty()).then(|| object(rest))
}

/// `text` is present if `json` is a string.
fn convert<'a>(leaf: Leaf, json: &'a str, text: Option<&'a str>) -> Option<Cell<'a>> {
    let nanoseconds =
        |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok().map(OffsetDateTime::unix_timestamp_nanos);
    let integer = || match text {
        Some(text) => text.parse::<i64>().ok().filter(|value| value.to_string() == text),
        None => cell::integer(json),
    };
    Some(match leaf {
        Leaf::String if json.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => {
            Cell::Bytes(json.as_bytes())
        }
        Leaf::Boolean => Cell::Boolean(json.parse().ok()?),
        Leaf::Int => Cell::Integer(i32::try_from(integer()?).ok()?.into()),
        Leaf::Long => Cell::Integer(integer()?),
        Leaf::Float => Cell::Float(json.parse::<f32>().ok().filter(|value| value.is_finite())?.into()),
        Leaf::Double => Cell::Float(json.parse::<f64>().ok().filter(|value| value.is_finite())?),
        Leaf::Date => {
            Cell::Integer((nanoseconds(&format!("{}T00:00:00Z", text?))? / 86_400_000_000_000) as i64)
        }
        Leaf::Timestamp { has_zone: false } => return None,
        Leaf::Timestamp { .. } => Cell::Integer(nanoseconds(text?)?.div_euclid(1_000) as i64),
        Leaf::Millis { .. } => Cell::Integer(
            integer().filter(|ms| text.is_none() && ms.saturating_abs() <= TIMESTAMP_MS_MAX)? * 1_000,
        ),
        Leaf::Decimal { precision, scale } => {
            let written = text.unwrap_or(json);
            let (whole, fraction) = written.split_once('.').unwrap_or((written, ""));
            let fraction = format!("{:0<1$}", fraction.trim_end_matches('0'), usize::from(scale));
            let unscaled: i128 = format!("{whole}{fraction}").parse().ok()?;
            let is_exact = fraction.len() == usize::from(scale)
                && unscaled.unsigned_abs().to_string().len() <= usize::from(precision);
            (is_exact && whole.parse::<i128>().is_ok() && !whole.starts_with('+'))
                .then_some(Cell::Decimal { unscaled, scale })?
        }
        _ => Cell::Bytes(text?.as_bytes()),
    })
}

fn object(fields: Vec<(String, String)>) -> String {
    let fields: Vec<String> =
        fields.into_iter().map(|(name, json)| format!("{}:{json}", Value::from(name))).collect();
    format!("{{{}}}", fields.join(","))
}

/// Sorts the fields and removes whitespace. Strings and numbers keep their spelling.
pub(super) fn canonical(json: &str, depth: usize) -> String {
    // Another program may have stored anything. Protobuf's 100 levels of lists of messages are the most that
    // Towpath stores.
    if !json.starts_with(['{', '[']) || depth > 4 * VALUE_DEPTH_MAX {
        json.to_owned()
    } else if let Ok(fields) = serde_json::from_str::<Object<'_>>(json) {
        object(fields.into_iter().map(|(name, item)| (name, canonical(item.get(), depth + 1))).collect())
    } else if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) {
        format!(
            "[{}]",
            items.iter().map(|item| canonical(item.get(), depth + 1)).collect::<Vec<_>>().join(",")
        )
    } else {
        json.to_owned()
    }
}
