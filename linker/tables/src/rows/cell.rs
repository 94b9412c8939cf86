//! A single value, and its canonical text, which masks hash and erasure requests match.

use std::borrow::Cow;

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
};
use arrow_schema::{DataType, TimeUnit};

#[derive(Clone, Copy, Debug)]
pub(super) enum Cell<'a> {
    Boolean(bool),
    /// Also days and microseconds since 1970.
    Integer(i64),
    Float(f64),
    Decimal {
        unscaled: i128,
        scale: u8,
    },
    /// Also text.
    Bytes(&'a [u8]),
}

impl<'a> Cell<'a> {
    /// Returns `None` for null, and for a type that Towpath does not write.
    pub fn of(array: &'a dyn Array, at: usize) -> Option<Cell<'a>> {
        if array.is_null(at) {
            return None;
        }
        Some(match array.data_type() {
            DataType::Boolean => Cell::Boolean(array.as_boolean().value(at)),
            DataType::Int32 => Cell::Integer(array.as_primitive::<Int32Type>().value(at).into()),
            DataType::Date32 => Cell::Integer(array.as_primitive::<Date32Type>().value(at).into()),
            DataType::Int64 => Cell::Integer(array.as_primitive::<Int64Type>().value(at)),
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                Cell::Integer(array.as_primitive::<TimestampMicrosecondType>().value(at))
            }
            DataType::Float32 => Cell::Float(array.as_primitive::<Float32Type>().value(at).into()),
            DataType::Float64 => Cell::Float(array.as_primitive::<Float64Type>().value(at)),
            DataType::Decimal128(_, scale) => Cell::Decimal {
                unscaled: array.as_primitive::<Decimal128Type>().value(at),
                scale: scale.unsigned_abs(),
            },
            DataType::Utf8 => Cell::Bytes(array.as_string::<i32>().value(at).as_bytes()),
            DataType::LargeUtf8 => Cell::Bytes(array.as_string::<i64>().value(at).as_bytes()),
            DataType::Binary => Cell::Bytes(array.as_binary::<i32>().value(at)),
            DataType::LargeBinary => Cell::Bytes(array.as_binary::<i64>().value(at)),
            _ => return None,
        })
    }

    /// Stored hashes depend on this text, so it must never change. A promotion of the column does not change
    /// it either.
    pub fn text(self) -> Cow<'a, [u8]> {
        let text = match self {
            Cell::Bytes(bytes) => return Cow::Borrowed(bytes),
            Cell::Boolean(value) => value.to_string(),
            Cell::Integer(value) => value.to_string(),
            // The addition turns -0 into 0.
            Cell::Float(value) => (value + 0.0).to_string(),
            Cell::Decimal { unscaled, scale: 0 } => unscaled.to_string(),
            Cell::Decimal { unscaled, scale } => {
                let digits = format!("{:01$}", unscaled.unsigned_abs(), usize::from(scale) + 1);
                let (whole, fraction) = digits.split_at(digits.len() - usize::from(scale));
                format!("{}{whole}.{fraction}", if unscaled < 0 { "-" } else { "" })
            }
        };
        Cow::Owned(text.into_bytes())
    }
}

/// The canonical text of a JSON string, number or boolean. Objects, arrays and null have none.
pub(super) fn scalar_text(json: &[u8]) -> Option<Vec<u8>> {
    match json.first()? {
        b'{' | b'[' | b'n' => None,
        b'"' => serde_json::from_slice::<String>(json).ok().map(String::into_bytes),
        _ => Some(
            integer(std::str::from_utf8(json).ok()?)
                .map_or_else(|| json.to_vec(), |value| value.to_string().into_bytes()),
        ),
    }
}

/// JSON Schema counts `1.0` and `1.0E7` as integers, and pandas and Gson write identifiers that way. Nothing
/// is rounded.
#[inline(always)]
pub(super) fn integer(token: &str) -> Option<i64> {
    token.parse().ok().or_else(|| scaled_integer(token))
}

#[cold]
fn scaled_integer(token: &str) -> Option<i64> {
    let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let zeros = exponent.parse::<u32>().ok()?.checked_sub(u32::try_from(fraction.len()).ok()?)?;
    [whole, fraction].concat().parse::<i64>().ok()?.checked_mul(10_i64.checked_pow(zeros)?)
}

/// JSON has no numbers for NaN and the infinities, so they become strings.
pub(super) fn float_json(value: f64) -> serde_json::Value {
    if value.is_finite() { value.into() } else { value.to_string().into() }
}
