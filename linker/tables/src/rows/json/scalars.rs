//! Converts a JSON string or number to the type of its column.

use super::scanner::Scanner;
use super::times::{self, Unit, days, rfc3339_micros};
use crate::rows::Misfit;
use crate::rows::cell::{Cell, integer};
use crate::rows::limits::{DAYS_MAX, NUMBER_DIGITS_MAX, TIMESTAMP_MS_MAX};
use crate::rows::logical::Typing;
use crate::rows::shape::Leaf;

/// The spellings that a column accepts besides those of [`from_string`] and [`from_number`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rows) enum Notation {
    Strict,
    /// Times outside RFC 3339, decimals with an exponent, and Java's names for numbers that JSON lacks.
    Usual,
    /// Any number since 1970, also in quotes.
    Epoch(Unit),
    /// Days since 1970.
    Days,
    /// A struct of two fields, as an array of their values.
    Pair,
}

impl Notation {
    /// For the column types that tables of either typing have. A table must keep rejecting what it has
    /// rejected, or its diff would fail.
    pub fn if_declared(self, typing: Typing) -> Notation {
        if typing == Typing::Declared { self } else { Notation::Strict }
    }

    /// Whether a number must not be read as milliseconds.
    pub fn has_other_unit(self) -> bool {
        matches!(self, Notation::Epoch(unit) if unit != Unit::Millis)
    }

    /// `text` is a number, or the contents of a string.
    #[inline(never)]
    pub(super) fn read(self, leaf: Leaf, text: &str) -> Option<Cell<'static>> {
        match (self, leaf) {
            (Notation::Epoch(unit), _) if is_number(text) => unit.micros(text).map(Cell::Integer),
            (Notation::Days, _) if is_number(text) => {
                integer(text).filter(|days| (-DAYS_MAX..=DAYS_MAX).contains(days)).map(Cell::Integer)
            }
            (Notation::Usual, Leaf::Timestamp { has_zone }) => times::parse(text)
                .filter(|time| time.has_zone == has_zone)
                .map(|time| Cell::Integer(time.micros)),
            (Notation::Usual, Leaf::Decimal { precision, scale }) if is_number(text) => {
                decimal(&shifted(text, 0)?, precision, scale)
            }
            (Notation::Usual, Leaf::Float | Leaf::Double)
                if matches!(text, "NaN" | "Infinity" | "-Infinity") =>
            {
                text.parse().ok().map(Cell::Float)
            }
            _ => None,
        }
    }
}

/// Why `cell` is probably not what the producer of `text` meant.
#[inline(always)]
pub(super) fn doubt(leaf: Leaf, cell: Cell<'_>, text: &str) -> Option<Misfit> {
    match (leaf, cell) {
        (Leaf::Millis { .. }, Cell::Integer(micros)) if times::has_implausible_unit(micros, text) => {
            Some(Misfit::ImplausibleUnit)
        }
        (_, Cell::Float(value)) if value.abs() >= 1e7 && is_rounded_integer(value, text) => {
            Some(Misfit::Rounded)
        }
        _ => None,
    }
}

/// JavaScript writes a large double as an integer that ends in zeros, as Rust does.
#[cold]
fn is_rounded_integer(value: f64, text: &str) -> bool {
    text.parse::<i128>().is_ok_and(|exact| exact != value as i128) && value.to_string() != text
}

pub(in crate::rows) fn is_number(text: &str) -> bool {
    Scanner { text, at: 0 }.number() == Ok(text)
}

/// A JSON number times ten to the power of `places`, exactly, without an exponent or needless zeros.
pub(in crate::rows) fn shifted(token: &str, places: i32) -> Option<String> {
    let (sign, magnitude) = token.split_at(token.starts_with('-').into());
    let (mantissa, exponent) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
    let exponent: i32 = exponent.parse().ok()?;
    if token.len().max(exponent.unsigned_abs() as usize) > NUMBER_DIGITS_MAX {
        return None;
    }
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let shift = (exponent + places) as isize;
    let zeros = "0".repeat(shift.unsigned_abs());
    let digits = [&zeros, whole, fraction, &zeros].concat();
    let (whole, fraction) = digits.split_at((zeros.len() + whole.len()).checked_add_signed(shift)?);
    Some(match (whole.trim_start_matches('0'), fraction.trim_end_matches('0')) {
        ("", "") => "0".to_owned(),
        (whole, "") => format!("{sign}{whole}"),
        (whole, fraction) => format!("{sign}{whole:0>1}.{fraction}"),
    })
}

#[inline(always)]
pub(in crate::rows) fn from_string(leaf: Leaf, text: &str) -> Option<Cell<'_>> {
    match leaf {
        Leaf::String => Some(Cell::Bytes(text.as_bytes())),
        Leaf::Decimal { precision, scale } => decimal(text, precision, scale),
        // `007` is not the same identifier as `7`.
        Leaf::Int | Leaf::Long => from_number(leaf, text).filter(|cell| *cell.text() == *text.as_bytes()),
        Leaf::Date => days(text).map(Cell::Integer),
        Leaf::Timestamp { has_zone: true } => rfc3339_micros(text).map(Cell::Integer),
        _ => None,
    }
}

#[inline(always)]
pub(super) fn from_number(leaf: Leaf, token: &str) -> Option<Cell<'_>> {
    let finite = |value: f64| value.is_finite().then_some(Cell::Float(value));
    match leaf {
        Leaf::String => Some(Cell::Bytes(token.as_bytes())),
        Leaf::Long => integer(token).map(Cell::Integer),
        Leaf::Int => integer(token).filter(|value| i32::try_from(*value).is_ok()).map(Cell::Integer),
        Leaf::Double => finite(token.parse().ok()?),
        Leaf::Float => finite(token.parse::<f32>().ok()?.into()),
        Leaf::Decimal { precision, scale } => decimal(token, precision, scale),
        Leaf::Millis { .. } => {
            let ms = integer(token).filter(|ms| (-TIMESTAMP_MS_MAX..=TIMESTAMP_MS_MAX).contains(ms))?;
            Some(Cell::Integer(ms * 1_000))
        }
        _ => None,
    }
}

/// Accepts only plain notation, and never rounds.
fn decimal(text: &str, precision: u8, scale: u8) -> Option<Cell<'static>> {
    let magnitude = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let fraction = fraction.trim_end_matches('0');
    let padding = std::iter::repeat_n('0', usize::from(scale).checked_sub(fraction.len())?);
    let mut unscaled = 0_i128;
    for digit in whole.chars().chain(fraction.chars()).chain(padding) {
        unscaled = unscaled.checked_mul(10)?.checked_add(digit.to_digit(10)?.into())?;
    }
    let fits = !whole.is_empty() && unscaled < 10_i128.pow(precision.into());
    fits.then_some(Cell::Decimal {
        unscaled: if text.starts_with('-') { -unscaled } else { unscaled },
        scale,
    })
}
