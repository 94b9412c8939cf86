//! Takes an entity or an event time from a record.

use bytes::Bytes;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use towpath_plans::model::RecordField;
use towpath_wire::batch::RecordView;

/// A schema registry's serializer writes a zero and a schema ID before the JSON.
const SCHEMA_PREFIX_BYTES: usize = 5;

/// A JSON string without its quotes; other JSON values as they are written.
pub(super) fn field_of(record: &RecordView, field: &RecordField) -> Option<Bytes> {
    match field {
        RecordField::Timestamp => Some(record.timestamp_ms.to_string().into()),
        RecordField::Key => record.key.clone(),
        RecordField::Header(name) => {
            record.headers.iter().rfind(|(known, _)| known == name.as_bytes())?.1.clone()
        }
        RecordField::Pointer(pointer) => {
            let value = record.value.as_deref()?;
            let json = if value.first() == Some(&0) { value.get(SCHEMA_PREFIX_BYTES..)? } else { value };
            text_at(&serde_json::from_slice(json).ok()?, pointer).map(Bytes::from)
        }
    }
}

pub(super) fn text_at(json: &Value, pointer: &str) -> Option<String> {
    match json.pointer(pointer)? {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

pub(in crate::readiness) fn event_time_ms(record: &RecordView, field: &RecordField) -> Option<i64> {
    time_ms(&field_of(record, field)?).filter(|ms| *ms > 0)
}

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

    #[test]
    fn a_pointer_reads_json_after_a_schema_id() {
        let value = Some(Bytes::from_static(b"\0\0\0\0\x07{\"user\":{\"id\":42,\"name\":\"u\"}}"));
        let record = RecordView { offset: 0, timestamp_ms: 1, key: None, value, headers: Vec::new() };
        let at = |pointer: &str| field_of(&record, &pointer.parse().unwrap());
        assert_eq!(
            [at("/user/id"), at("/user/name"), at("/other")],
            [Some("42".into()), Some("u".into()), None]
        );
    }
}
