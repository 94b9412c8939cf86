//! The fields and the encodings in which a table can have a key.

use iceberg::spec::Schema;

use crate::rows::{self, Rules};

/// A field whose type becomes a union is stored as a struct with these members.
const BRANCHES: [&str; 4] = [".int", ".long", ".string", ".bytes"];
/// The magic byte and the schema ID of a registry's wire format.
const FRAME_BYTES: usize = 5;

/// `erase.column`, and the fields that have the same identifier.
pub(super) fn paths(rules: &Rules) -> Vec<String> {
    let column = rules.file().erase.column.as_str();
    let field = BRANCHES.iter().find_map(|branch| column.strip_suffix(branch)).unwrap_or(column);
    let mut paths = vec![field.to_owned()];
    // The change event of a deletion has the row only in `before`. Connect's JSON converter adds `payload`.
    for envelope in ["", "payload."] {
        for (side, other) in [("after.", "before."), ("before.", "after.")] {
            let inner = field.strip_prefix(envelope).and_then(|path| path.strip_prefix(side));
            paths.extend(inner.map(|inner| format!("{envelope}{other}{inner}")));
        }
    }
    for path in paths.clone() {
        paths.extend(BRANCHES.map(|branch| format!("{path}{branch}")));
    }
    paths
}

/// As [`paths`], without the branches that the table does not have. Any other field may be in `_rest`.
pub(crate) fn stored_paths(rules: &Rules, schema: &Schema) -> Vec<String> {
    let mut paths = paths(rules);
    paths.retain(|path| {
        !BRANCHES.iter().any(|branch| path.ends_with(branch)) || !rows::field_ids(schema, path).is_empty()
    });
    paths
}

pub(crate) fn field_ids(rules: &Rules, schema: &Schema) -> Vec<i32> {
    paths(rules).iter().flat_map(|path| rows::field_ids(schema, path)).collect()
}

/// Whether a serializer other than that for strings has produced the bytes.
pub(super) fn is_serialized(key: &[u8]) -> bool {
    key.first() == Some(&0) || std::str::from_utf8(key).is_err()
}

/// The numbers that a record key may stand for. Without the key's schema these are guesses, so they erase no row.
pub(super) fn numbers_in(key: &[u8]) -> Vec<i64> {
    let varint = |bytes: &[u8]| {
        let (last, first) = bytes.split_last()?;
        (*last < 0x80 && first.iter().all(|byte| *byte >= 0x80))
            .then(|| bytes.iter().rev().fold(0, |sum: u64, byte| (sum << 7) | u64::from(byte & 0x7f)))
    };
    let zigzag = |value: u64| (value >> 1) as i64 ^ -((value & 1) as i64);
    let framed = match key.split_at_checked(FRAME_BYTES) {
        // Protobuf's first message and its first field.
        Some(([0, ..], [0, 0x08, body @ ..])) => varint(body).map(|value| value as i64),
        // Avro, with or without the branch of a union.
        Some(([0, ..], [0 | 2, body @ ..])) if !body.is_empty() => varint(body).map(zigzag),
        Some(([0, ..], body)) => varint(body).map(zigzag),
        _ => None,
    };
    let long = key.try_into().ok().map(i64::from_be_bytes);
    let int = key.try_into().ok().map(i32::from_be_bytes).map(i64::from);
    [framed, long, int].into_iter().flatten().collect()
}

/// Resolves JSON's escapes in text that need not be valid JSON. Returns `None` if there is no backslash.
pub(super) fn unescaped(mut rest: &[u8]) -> Option<Vec<u8>> {
    if !rest.contains(&b'\\') {
        return None;
    }
    let mut plain = Vec::with_capacity(rest.len());
    while let Some(&byte) = rest.first() {
        // An escape is a character, a UTF-16 code unit or a surrogate pair.
        let escape = [2, 6, 12].into_iter().filter(|_| byte == b'\\').find_map(|length: usize| {
            let quoted = [b"\"".as_slice(), rest.get(..length)?, b"\"".as_slice()].concat();
            Some((serde_json::from_slice::<String>(&quoted).ok()?, length))
        });
        match &escape {
            Some((text, _)) => plain.extend_from_slice(text.as_bytes()),
            None => plain.push(byte),
        }
        rest = &rest[escape.map_or(1, |(_, length)| length)..];
    }
    Some(plain)
}
