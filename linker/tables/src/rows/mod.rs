//! Turns Kafka records into the rows of a table.
//!
//! A record's schema is translated once into a `Shape`. The mask marks the shape's fields, and the `Layout`
//! assigns them to columns, adding columns where necessary. A decoder then walks the record and the shape
//! together, and appends to the `Buffers` of these columns. No tree of values is built. [`independent`]
//! computes the same rows with libraries, for the diff.

mod avro;
mod buffers;
mod builder;
mod cell;
mod decoders;
mod draft;
mod embedded;
mod evolution;
mod exposure;
mod fields;
mod guesses;
pub mod independent;
mod inference;
pub(crate) mod input;
mod json;
mod kafka_column;
pub(crate) mod keys;
mod layout;
mod limits;
mod logical;
mod misfits;
mod overflow;
mod partition_range;
mod preview;
mod protobuf;
mod registry;
mod restriction;
mod rules;
mod shape;
mod stored;

use std::collections::BTreeSet;

pub use builder::{Pushed, RowBuilder, Rows};
pub(crate) use decoders::UNLISTED;
pub use draft::{DraftNames, draft};
pub use fields::{FieldReader, Serialized};
pub(crate) use logical::Typing;
pub use misfits::{ColumnMisfits, Misfit, Misfits, describe_misfits};
pub use preview::{Preview, preview};
pub use registry::{Registry, SchemaId, SchemaKind, SchemaText};
pub(crate) use restriction::check_renamed;
pub use restriction::{Restriction, mask_violations};
pub use rules::Rules;
pub(crate) use stored::{
    NumericColumn, erase_ids, field_types, has_lost_values, hashed_scales, identities, is_from_protobuf,
    renamed_fields,
};
pub use stored::{field_ids, texts};

/// A header's name and value.
pub type Header<'a> = (&'a [u8], Option<&'a [u8]>);

#[derive(Clone, Copy, Debug, Default)]
pub struct Record<'a> {
    pub partition: i32,
    pub offset: i64,
    /// Numbers the records of a partition. Unlike the offset, it continues across a move to another cluster.
    pub ordinal: i64,
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header<'a>],
    /// Why the record's batch cannot be read.
    pub unreadable: Option<&'static str>,
}

/// The column `_kafka.kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Kind {
    Value,
    Tombstone,
    Invalid,
}

impl Kind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// What a user should know about the decoded records. It contains no values of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub invalid: u64,
    pub last_error: Option<String>,
    /// The records in which a field that the mask lists has a type that the table cannot store.
    pub mistyped: u64,
    /// The field and the position of the last such record.
    pub last_mistyped: Option<String>,
    pub misfits: Misfits,
    /// The fields of `columns` and of schemas that the mask dropped.
    pub dropped: BTreeSet<String>,
    /// How many other fields and headers it dropped. Only their records name them, and a name can be an
    /// address.
    pub dropped_unnamed: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RowsError {
    pub message: String,
    pub fix: String,
}

impl RowsError {
    fn new(message: impl Into<String>, fix: impl Into<String>) -> RowsError {
        RowsError { message: message.into(), fix: fix.into() }
    }

    fn schema(cause: impl std::fmt::Display) -> RowsError {
        RowsError::new(
            format!("the rows do not fit the table's schema: {cause}"),
            "undo the schema changes that other programs made, or create a new table",
        )
    }
}

#[cfg(test)]
mod tests;
