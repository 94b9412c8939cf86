//! The further spellings of JSON's times and numbers. `bigdecimal` does the arithmetic, and `time` parses a
//! time after it has been rewritten as RFC 3339.

use apache_avro::BigDecimal;
use serde_json::value::RawValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::rows::cell::{self, Cell};
use crate::rows::json::scalars::Notation;
use crate::rows::limits::{DAYS_MAX, NUMBER_DIGITS_MAX, TIMESTAMP_MS_MAX};
use crate::rows::shape::Leaf;

/// `text` is the contents of a string, or any other JSON value.
pub(super) fn convert(notation: Notation, leaf: Leaf, text: &str) -> Option<Cell<'static>> {
    match (notation, leaf) {
        (Notation::Epoch(unit), _) => {
            let exact = number(text)? * BigDecimal::new(1_000_000.into(), unit.places().into());
            let whole = exact.with_scale(0);
            let floor = if whole > exact { whole - BigDecimal::from(1) } else { whole };
            let micros = i64::try_from(floor.with_scale(0).into_bigint_and_exponent().0).ok()?;
            (micros.saturating_abs() < (TIMESTAMP_MS_MAX + 1) * 1_000).then_some(Cell::Integer(micros))
        }
        (Notation::Days, _) if is_number(text) => {
            cell::integer(text).filter(|days| days.saturating_abs() <= DAYS_MAX).map(Cell::Integer)
        }
        (Notation::Usual, Leaf::Timestamp { has_zone }) => {
            let time = OffsetDateTime::parse(&rfc3339(text, has_zone)?, &Rfc3339).ok()?;
            Some(Cell::Integer(time.unix_timestamp_nanos().div_euclid(1_000) as i64))
        }
        (Notation::Usual, Leaf::Decimal { precision, scale }) => {
            let exact = number(text)?;
            let scaled = exact.with_scale(scale.into());
            let unscaled = i128::try_from(scaled.as_bigint_and_exponent().0).ok()?;
            (scaled == exact && scaled.digits() <= u64::from(precision))
                .then_some(Cell::Decimal { unscaled, scale })
        }
        (Notation::Usual, Leaf::Float | Leaf::Double) => match text {
            "NaN" => Some(Cell::Float(f64::NAN)),
            "Infinity" => Some(Cell::Float(f64::INFINITY)),
            "-Infinity" => Some(Cell::Float(f64::NEG_INFINITY)),
            _ => None,
        },
        _ => None,
    }
}

fn is_number(text: &str) -> bool {
    text.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        && serde_json::from_str::<&RawValue>(text).is_ok_and(|json| json.get() == text)
}

pub(super) fn number(text: &str) -> Option<BigDecimal> {
    let exponent: isize = text.split(['e', 'E']).nth(1).unwrap_or("0").parse().ok()?;
    if !is_number(text) || text.len() > NUMBER_DIGITS_MAX || exponent.unsigned_abs() > NUMBER_DIGITS_MAX {
        return None;
    }
    text.parse().ok()
}

fn rfc3339(text: &str, has_zone: bool) -> Option<String> {
    let (date, rest) = text.split_at_checked(11)?;
    let zone = rest.trim_start_matches(|letter: char| letter.is_ascii_digit() || ":.,".contains(letter));
    let clock = rest[..rest.len() - zone.len()].replace(',', ".");
    let is_leap_second = clock.get(6..8) == Some("60");
    if !date.ends_with(['T', ' ']) || zone.is_empty() == has_zone || is_leap_second {
        return None;
    }
    let offset = match zone.split_once('[') {
        Some((offset, region)) if region.ends_with(']') => offset,
        _ => zone,
    };
    let offset = match offset.strip_prefix(' ').unwrap_or(offset) {
        _ if !has_zone => "Z".to_owned(),
        "Z" | "UTC" | "GMT" => "Z".to_owned(),
        other if !other.starts_with(['+', '-']) => return None,
        hours if hours.len() == 3 => format!("{hours}:00"),
        basic if basic.len() == 5 => format!("{}:{}", basic.get(..3)?, basic.get(3..)?),
        extended => extended.to_owned(),
    };
    Some(format!("{date}{clock}{}{offset}", if clock.len() == 5 { ":00" } else { "" }))
}
