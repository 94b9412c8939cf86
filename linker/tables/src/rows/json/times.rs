//! The usual spellings of times in JSON: the text of ISO 8601 and SQL, and numbers since 1970.

use std::ops::Range;

use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{Date, OffsetDateTime};

use super::scalars::shifted;
use crate::rows::limits::TIMESTAMP_MS_MAX;

/// The years 2000 to 2099.
const PLAUSIBLE_SECONDS: Range<i64> = 946_684_800..4_102_444_800;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rows) enum Unit {
    Seconds,
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    /// The decimal places of a second.
    pub fn places(self) -> u32 {
        match self {
            Unit::Seconds => 0,
            Unit::Millis => 3,
            Unit::Micros => 6,
            Unit::Nanos => 9,
        }
    }

    /// The unit in which a number is a time of this century.
    pub fn plausible_for(number: &str) -> Option<Unit> {
        let number = number.parse::<f64>().ok()? as i64;
        let units = [Unit::Seconds, Unit::Millis, Unit::Micros, Unit::Nanos];
        units.into_iter().find(|unit| PLAUSIBLE_SECONDS.contains(&(number / 10_i64.pow(unit.places()))))
    }

    /// Truncates towards the past. `token` must be a JSON number.
    pub(super) fn micros(self, token: &str) -> Option<i64> {
        let micros = match token.parse::<i64>() {
            Ok(nanos) if self == Unit::Nanos => nanos.div_euclid(1_000),
            Ok(number) => number.checked_mul(10_i64.pow(6 - self.places()))?,
            Err(_) => {
                let exact = shifted(token, 6 - self.places() as i32)?;
                match exact.split_once('.') {
                    Some((whole, _)) => {
                        whole.parse::<i64>().ok()?.checked_sub(exact.starts_with('-').into())?
                    }
                    None => exact.parse().ok()?,
                }
            }
        };
        ((micros / 1_000).abs() <= TIMESTAMP_MS_MAX).then_some(micros)
    }
}

/// Whether the number that was read as `micros` seems to have a coarser unit than its column, or to be no
/// count.
#[inline(always)]
pub(super) fn has_implausible_unit(micros: i64, number: &str) -> bool {
    // A date of birth in early 1970 is a midnight, and the offsets of time zones are multiples of this.
    const QUARTER_HOUR_MICROS: i64 = 900_000_000;
    if micros >= PLAUSIBLE_SECONDS.end * 1_000_000 {
        return is_compact_time(number);
    }
    micros < PLAUSIBLE_SECONDS.end * 1_000
        && micros % QUARTER_HOUR_MICROS != 0
        && Unit::plausible_for(number).is_some()
}

/// Whether the digits begin like `yyyyMMddHHmm`. The usual numbers for "never", such as the year 9999, do
/// not.
#[cold]
fn is_compact_time(number: &str) -> bool {
    let mut rest = number;
    let parts = [(19, 20), (0, 99), (1, 12), (1, 31), (0, 23), (0, 59)];
    parts.into_iter().all(|(min, max)| two_digits(&mut rest, max).is_some_and(|part| part >= min))
}

pub(super) fn days(text: &str) -> Option<i64> {
    let date =
        Date::parse(text, format_description!("[year]-[month]-[day]")).ok().filter(|_| text.len() == 10)?;
    Some((date - OffsetDateTime::UNIX_EPOCH.date()).whole_days())
}

pub(super) fn rfc3339_micros(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(time.unix_timestamp() * 1_000_000 + i64::from(time.microsecond()))
}

pub(in crate::rows) struct Time {
    pub micros: i64,
    pub has_zone: bool,
    /// The text has digits below a microsecond.
    pub is_truncated: bool,
}

pub(in crate::rows) fn parse(text: &str) -> Option<Time> {
    let (date, mut rest) = text.split_at_checked(10)?;
    rest = rest.strip_prefix(['T', ' '])?;
    let mut seconds = days(date)? * 86_400 + two_digits(&mut rest, 23)? * 3_600;
    rest = rest.strip_prefix(':')?;
    seconds += two_digits(&mut rest, 59)? * 60;
    let mut fraction = "";
    // Java omits the seconds of a full minute.
    if let Some(after) = rest.strip_prefix(':') {
        rest = after;
        seconds += two_digits(&mut rest, 59)?;
        if let Some(after) = rest.strip_prefix(['.', ',']) {
            (fraction, rest) = after.split_at(after.bytes().take_while(u8::is_ascii_digit).count());
            if fraction.is_empty() {
                return None;
            }
        }
    }
    let has_zone = !rest.is_empty();
    if has_zone {
        seconds -= offset_seconds(rest)?;
    }
    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(6);
    let micros = digits.fold(seconds, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    Some(Time { micros, has_zone, is_truncated: fraction.trim_end_matches('0').len() > 6 })
}

fn offset_seconds(mut zone: &str) -> Option<i64> {
    // Java's `ZonedDateTime` appends the region to the offset.
    if zone.ends_with(']') {
        zone = zone.split_once('[')?.0;
    }
    zone = zone.strip_prefix(' ').unwrap_or(zone);
    if matches!(zone, "Z" | "UTC" | "GMT") {
        return Some(0);
    }
    let mut rest = zone.strip_prefix(['+', '-'])?;
    let mut seconds = two_digits(&mut rest, 23)? * 3_600;
    if !rest.is_empty() {
        rest = rest.strip_prefix(':').unwrap_or(rest);
        seconds += two_digits(&mut rest, 59)? * 60;
    }
    rest.is_empty().then_some(if zone.starts_with('-') { -seconds } else { seconds })
}

fn two_digits(text: &mut &str, max: i64) -> Option<i64> {
    let [tens @ b'0'..=b'9', ones @ b'0'..=b'9', ..] = *text.as_bytes() else { return None };
    *text = &text[2..];
    let number = i64::from(tens - b'0') * 10 + i64::from(ones - b'0');
    (number <= max).then_some(number)
}
