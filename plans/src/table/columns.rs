//! The column types and partition transforms of a table file, and their spelling.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A field of schemaless JSON that gets a column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub kind: ColumnType,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnType {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// Kafka Connect's decimal: the Base64 of the unscaled number.
    DecimalBase64 {
        precision: u8,
        scale: u8,
    },
    String,
    /// Base64 text.
    Binary,
    /// `2026-12-31`.
    Date,
    /// Days since 1970.
    DateDays,
    /// Text with a zone.
    Timestamp,
    /// Text without a zone.
    TimestampNtz,
    /// Seconds since 1970.
    TimestampS,
    /// Milliseconds since 1970.
    TimestampMs,
    TimestampUs,
    TimestampNs,
    /// Any value, stored as JSON text.
    Json,
    Struct(Vec<Column>),
    List(Box<ColumnType>),
    /// An object with arbitrary keys.
    Map(Box<ColumnType>),
}

pub(super) static NAMED_TYPES: [(&str, ColumnType); 16] = [
    ("boolean", ColumnType::Boolean),
    ("int", ColumnType::Int),
    ("long", ColumnType::Long),
    ("float", ColumnType::Float),
    ("double", ColumnType::Double),
    ("string", ColumnType::String),
    ("binary", ColumnType::Binary),
    ("date", ColumnType::Date),
    ("date_days", ColumnType::DateDays),
    ("timestamp", ColumnType::Timestamp),
    ("timestamp_ntz", ColumnType::TimestampNtz),
    ("timestamp_s", ColumnType::TimestampS),
    ("timestamp_ms", ColumnType::TimestampMs),
    ("timestamp_us", ColumnType::TimestampUs),
    ("timestamp_ns", ColumnType::TimestampNs),
    ("json", ColumnType::Json),
];

impl ColumnType {
    pub(super) fn parse(text: &str) -> Option<ColumnType> {
        if let Some((_, kind)) = NAMED_TYPES.iter().find(|(name, _)| *name == text) {
            return Some(kind.clone());
        }
        let (name, arguments) = text.split_once('(')?;
        let (precision, scale) = arguments.strip_suffix(')')?.split_once(',')?;
        let (precision, scale): (u8, u8) = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
        let kind = match name {
            "decimal" => ColumnType::Decimal { precision, scale },
            "decimal_base64" => ColumnType::DecimalBase64 { precision, scale },
            _ => return None,
        };
        ((1..=38).contains(&precision) && scale <= precision).then_some(kind)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionField {
    /// The path of a column, with dots between its parts.
    pub column: String,
    pub transform: Transform,
}

/// Iceberg's partition transforms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    Bucket(u32),
    Truncate(u32),
}

impl Transform {
    pub fn is_temporal(self) -> bool {
        matches!(self, Transform::Year | Transform::Month | Transform::Day | Transform::Hour)
    }
}

impl PartitionField {
    /// Accepts `COLUMN`, `day(COLUMN)` and `bucket(16, COLUMN)`, as Spark does, and Trino's
    /// `bucket(COLUMN, 16)`.
    pub(super) fn parse(text: &str) -> Option<PartitionField> {
        let (name, arguments) = match text.split_once('(') {
            Some((name, rest)) => (name.trim(), rest.strip_suffix(')')?),
            None => ("identity", text),
        };
        let arguments: Vec<&str> = arguments.split(',').map(str::trim).collect();
        let size = |text: &str| text.parse::<i32>().ok().filter(|size| *size > 0).map(i32::unsigned_abs);
        let (transform, column) = match (name, arguments.as_slice()) {
            ("identity", &[column]) => (Transform::Identity, column),
            ("year" | "years", &[column]) => (Transform::Year, column),
            ("month" | "months", &[column]) => (Transform::Month, column),
            ("day" | "days", &[column]) => (Transform::Day, column),
            ("hour" | "hours", &[column]) => (Transform::Hour, column),
            ("bucket" | "truncate", &[first, second]) => {
                let (size, column) = size(first).zip(Some(second)).or(size(second).zip(Some(first)))?;
                (if name == "bucket" { Transform::Bucket(size) } else { Transform::Truncate(size) }, column)
            }
            _ => return None,
        };
        let is_name = !column.is_empty() && !column.contains(['(', ')']);
        is_name.then(|| PartitionField { column: column.to_owned(), transform })
    }
}

impl fmt::Display for PartitionField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = &self.column;
        match self.transform {
            Transform::Identity => f.write_str(column),
            Transform::Year => write!(f, "year({column})"),
            Transform::Month => write!(f, "month({column})"),
            Transform::Day => write!(f, "day({column})"),
            Transform::Hour => write!(f, "hour({column})"),
            Transform::Bucket(buckets) => write!(f, "bucket({buckets}, {column})"),
            Transform::Truncate(width) => write!(f, "truncate({width}, {column})"),
        }
    }
}
