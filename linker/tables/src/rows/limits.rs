//! The limits on records and schemas, which docs/guides/tables.md#limits lists, and the reasons why a record
//! is invalid.

use std::fmt;

pub(super) const VALUE_BYTES_MAX: usize = 16 << 20;
/// A few bytes can describe many null or default values.
pub(super) const ROW_BYTES_MAX: usize = 64 << 20;
pub(super) const ELEMENTS_MAX: usize = 1_000_000;
pub(super) const VALUE_DEPTH_MAX: usize = 64;
/// A Protobuf message that is decoded into a tree takes up to a hundred times its size.
pub(super) const TREE_BYTES_MAX: usize = 1 << 20;
/// Includes the schemas that it references.
pub(super) const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// Of a Protobuf schema and of its imports. A stack overflow in the compiler would end the whole service.
pub(super) const SCHEMA_DEPTH_MAX: usize = 64;
/// A compiler copies the name of a namespace or a message into the full name of everything in it.
pub(super) const SCHEMA_NAMES_BYTES_MAX: usize = 16 << 20;
/// The Protobuf compiler follows every path of public imports, so its time can double with each such file.
pub(super) const REEXPORTING_FILES_MAX: usize = 10;
/// Deeper values are stored as JSON. A level takes three levels in the table's metadata, whose readers limit
/// nesting too.
pub(super) const COLUMN_DEPTH_MAX: usize = 20;
pub(super) const COLUMNS_MAX: usize = 4_000;
pub(super) const REPORTED_FIELDS_MAX: usize = 200;
/// The end of the year 9999. Many readers fail on later timestamps.
pub(super) const TIMESTAMP_MS_MAX: i64 = 253_402_300_799_999;
pub(super) const DAYS_MAX: i64 = TIMESTAMP_MS_MAX / 86_400_000;
/// Bounds the length and the exponent of a JSON number that is converted exactly.
pub(super) const NUMBER_DIGITS_MAX: usize = 1_000;

/// Why a value was not decoded. A fault cannot quote the value, so it is safe in a masked table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Truncated,
    TrailingBytes,
    NotUtf8,
    NotJson,
    /// `NaN` or `Infinity` without quotes, as Python writes them.
    NotFinite,
    NotObject,
    NoSchemaId,
    NoEnvelope,
    /// The bytes contradict the record's schema.
    Encoding,
    OutOfRange,
    /// A value does not fit its column, in a table that does not keep such values.
    Overflow,
    NoPartition,
    /// A table with the original typing expects a length before a value of the Avro schema `bytes`.
    NoLength,
    Panic,
    /// A field or map key occurs twice. The decoders of JSON and Protobuf then take a slower path.
    Repeated,
    BrokenName,
    WideInteger,
    ValueSize,
    RowSize,
    TreeSize,
    Elements,
    Depth,
}

impl Fault {
    /// Whether the value may be valid in its format, and only Towpath does not accept it.
    pub fn is_limit(self) -> bool {
        use Fault::{BrokenName, Depth, Elements, Repeated, RowSize, TreeSize, ValueSize, WideInteger};
        matches!(
            self,
            Repeated
                | BrokenName
                | WideInteger
                | ValueSize
                | RowSize
                | TreeSize
                | Elements
                | Depth
                | Fault::Overflow
                | Fault::NoPartition
                | Fault::Panic
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Truncated => f.write_str("the value ends before its last field"),
            Fault::TrailingBytes => f.write_str("the value continues after its last field"),
            Fault::NotUtf8 => f.write_str("the value contains text that is not UTF-8"),
            Fault::NotJson | Fault::NotFinite => f.write_str("the value is not valid JSON"),
            Fault::NotObject => f.write_str("the value is not a JSON object"),
            Fault::NoSchemaId => f.write_str("the value does not begin with a schema ID"),
            Fault::NoEnvelope => {
                f.write_str("the value does not consist of Kafka Connect's schema and payload")
            }
            Fault::Encoding => f.write_str("the value does not match its schema"),
            Fault::OutOfRange | Fault::Overflow => {
                f.write_str("a number or timestamp is out of range for its type")
            }
            Fault::NoPartition => {
                f.write_str("a number or timestamp is out of range for its transform in partition_by")
            }
            Fault::NoLength => f.write_str(
                "this table expects a length before a value of the Avro schema bytes; a new table does not",
            ),
            Fault::Panic => f.write_str("the decoder failed, which is a bug in Towpath"),
            Fault::Repeated => f.write_str("a map contains a key twice"),
            Fault::BrokenName => f.write_str("a field's name contains an unpaired UTF-16 surrogate"),
            Fault::WideInteger => f.write_str("an integer has more than 64 bits"),
            Fault::ValueSize => write!(f, "the value is larger than {} MiB", VALUE_BYTES_MAX >> 20),
            Fault::RowSize => write!(f, "the decoded value is larger than {} MiB", ROW_BYTES_MAX >> 20),
            Fault::TreeSize => {
                write!(f, "a recursive or concatenated message is larger than {} MiB", TREE_BYTES_MAX >> 20)
            }
            Fault::Elements => write!(f, "the value has more than {ELEMENTS_MAX} list and map elements"),
            Fault::Depth => write!(f, "the value is nested more than {VALUE_DEPTH_MAX} levels deep"),
        }
    }
}

/// Counts the fields of a schema while it is expanded. Types that refer to each other can expand
/// exponentially.
#[derive(Default)]
pub(super) struct FieldCount(usize);

impl FieldCount {
    pub fn add(&mut self) -> Result<(), String> {
        self.0 += 1;
        if self.0 > COLUMNS_MAX { Err(format!("it has more than {COLUMNS_MAX} fields")) } else { Ok(()) }
    }
}
