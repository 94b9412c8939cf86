//! Reads an event time in the spellings that records and feature stores use.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Reads RFC 3339 text, which is UTC if it has no offset, or a number since the epoch, whose size reveals its
/// unit.
pub(super) fn time_ms(bytes: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(bytes).unwrap_or_default().trim();
    if let Ok(seconds) = text.parse::<f64>()
        && (0.0..1e11).contains(&seconds)
    {
        // Binary fractions make `seconds * 1000` slightly smaller than the millisecond that was written.
        return Some((seconds * 1_000.0 + 0.001) as i64);
    }
    let whole = text.split_once('.').map_or(text, |(whole, _)| whole);
    let binary = || {
        Some(i64::from_be_bytes(bytes.try_into().ok()?))
            .filter(|_| bytes.first().is_some_and(|first| *first < b' '))
    };
    if let Some(number) = whole.parse::<i64>().ok().or_else(binary) {
        return Some(match number {
            ..100_000_000_000 => number.saturating_mul(1_000),
            100_000_000_000..100_000_000_000_000 => number,
            100_000_000_000_000..100_000_000_000_000_000 => number / 1_000,
            _ => number / 1_000_000,
        });
    }
    let parse = |text: &str| OffsetDateTime::parse(&text.replacen(' ', "T", 1), &Rfc3339).ok();
    let time = parse(text).or_else(|| parse(&format!("{text}Z")))?;
    i64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_usual_spelling_of_a_time_is_read() {
        const MS: i64 = 1_767_225_600_123;
        for text in [
            "1767225600.123",
            "1767225600123",
            "1767225600123.0",
            "1767225600123456",
            "1767225600123456789",
            "2026-01-01T00:00:00.123Z",
            "2026-01-01T01:00:00.123+01:00",
            "2026-01-01 00:00:00.123456",
        ] {
            assert_eq!(time_ms(text.as_bytes()), Some(MS), "{text}");
        }
        assert_eq!(time_ms(&MS.to_be_bytes()), Some(MS));
        assert_eq!([time_ms(b"tomorrow"), time_ms(b"NaN"), time_ms(b"")], [None; 3]);
    }
}
