//! The encodings in which a key can be recognized without a schema.

use crate::rows::input;

/// The magic byte and the schema ID of a registry's wire format.
const FRAME_BYTES: usize = 5;

/// The numbers that a record key may stand for. Without the key's schema these are guesses, so they erase no
/// row.
pub(super) fn numbers_in(key: &[u8]) -> Vec<i64> {
    let varint = |mut bytes: &[u8]| {
        let value = input::varint(&mut bytes).ok()?;
        bytes.is_empty().then_some(value)
    };
    let framed = match key.split_at_checked(FRAME_BYTES) {
        // Protobuf's first message and its first field.
        Some(([0, ..], [0, 0x08, body @ ..])) => varint(body).map(|value| value as i64),
        // Avro, with or without the branch of a union.
        Some(([0, ..], [0 | 2, body @ ..])) if !body.is_empty() => varint(body).map(input::signed),
        Some(([0, ..], body)) => varint(body).map(input::signed),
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
