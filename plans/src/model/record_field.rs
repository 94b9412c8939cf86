//! Names a part of a record, from which freshness takes the event time or the entity.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A part of a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum RecordField {
    /// `timestamp`.
    Timestamp,
    /// `key`.
    Key,
    /// `key:POINTER`: a JSON pointer into the key.
    KeyPointer(String),
    /// `header:NAME`: the last header of that name.
    Header(String),
    /// A JSON pointer (RFC 6901) into the value.
    Pointer(String),
}

impl FromStr for RecordField {
    type Err = String;

    fn from_str(text: &str) -> Result<RecordField, String> {
        match (text, text.strip_prefix("header:")) {
            ("timestamp", _) => Ok(RecordField::Timestamp),
            ("key", _) => Ok(RecordField::Key),
            (_, Some(name)) if !name.is_empty() => Ok(RecordField::Header(name.to_owned())),
            _ if text.starts_with("key:/") => Ok(RecordField::KeyPointer(text["key:".len()..].to_owned())),
            _ if text.starts_with('/') => Ok(RecordField::Pointer(text.to_owned())),
            _ => Err(format!(
                "{text:?} is not timestamp, key, key:/FIELD, header:NAME, or a JSON pointer such as /user_id"
            )),
        }
    }
}

impl std::fmt::Display for RecordField {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RecordField::Timestamp => f.write_str("timestamp"),
            RecordField::Key => f.write_str("key"),
            RecordField::KeyPointer(pointer) => write!(f, "key:{pointer}"),
            RecordField::Header(name) => write!(f, "header:{name}"),
            RecordField::Pointer(pointer) => f.write_str(pointer),
        }
    }
}

impl TryFrom<String> for RecordField {
    type Error = String;

    fn try_from(text: String) -> Result<RecordField, String> {
        text.parse()
    }
}

impl From<RecordField> for String {
    fn from(field: RecordField) -> String {
        field.to_string()
    }
}
