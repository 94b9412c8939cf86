//! The schemas of a registry, and how a record names one.

use std::fmt;

use futures::future::BoxFuture;

use super::{Record, RowsError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Id(u32),
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Id(id) => write!(f, "{id}"),
            SchemaId::Guid(bytes) => write!(f, "{}", uuid::Uuid::from_bytes(*bytes)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaKind {
    Avro,
    Protobuf,
    Json,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaText {
    pub kind: SchemaKind,
    pub text: String,
    /// The name and text of each direct or indirect reference. A schema follows the schemas that it
    /// references.
    pub references: Vec<(String, String)>,
}

pub trait Registry: Send + Sync {
    /// Returns `None` only if the registry responds that it has no such schema, because the record then
    /// becomes an invalid row.
    fn schema(&self, id: SchemaId) -> BoxFuture<'_, Result<Option<SchemaText>, RowsError>>;
}

/// A value in the wire format of Confluent's serializers.
#[derive(Clone, Copy)]
pub(super) struct Framed<'a> {
    pub id: SchemaId,
    /// If a header names the schema, the bytes that follow the ID there. They are Protobuf's message indexes.
    pub in_header: Option<&'a [u8]>,
    pub payload: &'a [u8],
}

impl<'a> Framed<'a> {
    pub fn of(record: &Record<'a>) -> Option<Framed<'a>> {
        let value = record.value?;
        let header = record
            .headers
            .iter()
            .rfind(|header| header.0 == b"__value_schema_id")
            .and_then(|header| header.1);
        let (id, rest) = match header.unwrap_or(value).split_first()? {
            (0, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                (SchemaId::Id(u32::try_from(i32::from_be_bytes(*id)).ok().filter(|id| *id > 0)?), rest)
            }
            (1, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest))?,
            _ => return None,
        };
        Some(Framed {
            id,
            in_header: header.map(|_| rest),
            payload: if header.is_some() { value } else { rest },
        })
    }
}
