//! The ways in which producers spell one key. Journaled requests depend on these texts, so none of them may
//! change.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use uuid::Uuid;

use super::forms::unescaped;

/// A text that two spellings share only if their standard says that they are the same: a UUID in any case
/// (RFC 9562), and an address with its domain in any case (RFC 5321). The prefix keeps it from being equal to
/// a key.
pub(super) fn standard(text: &[u8]) -> Option<Vec<u8>> {
    let [lower, _] = same(text)?;
    Some([b"\0standard\0", lower.as_bytes()].concat())
}

/// The spellings in lower and in upper case that are the same as `text` by its standard.
pub(super) fn same(text: &[u8]) -> Option<[String; 2]> {
    if let Some(uuid) = uuid_of(text).filter(|_| text.len() == 36 || text.starts_with(b"urn:")) {
        let lower = uuid.to_string();
        let upper = lower.to_uppercase();
        return Some([lower, upper]);
    }
    let (local, domain) = std::str::from_utf8(text).ok()?.split_once('@')?;
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    (!local.is_empty() && domain.contains('.') && domain.split('.').all(is_label))
        .then(|| [domain.to_lowercase(), domain.to_uppercase()].map(|domain| format!("{local}@{domain}")))
}

fn uuid_of(text: &[u8]) -> Option<Uuid> {
    Uuid::try_parse_ascii(text).ok()
}

/// Spellings that may be the same key. Together with [`readings`], they cover any mix of capitals.
pub(super) fn similar(key: &[u8]) -> Vec<Vec<u8>> {
    let mut all = vec![folded(key.trim_ascii())];
    all.extend(number(key.trim_ascii()).map(String::into_bytes));
    let binary = Uuid::from_slice(key).ok().filter(|_| std::str::from_utf8(key).is_err());
    if let Some(uuid) = uuid_of(&all[0]).or(binary) {
        all.extend([uuid.to_string().into(), uuid.simple().to_string().into(), uuid.as_bytes().to_vec()]);
    }
    all.retain(|text| !text.is_empty());
    all
}

/// How Kafka Connect's `StringConverter` writes a record key that has one field.
pub(super) fn connect_struct(field: &str, key: &[u8]) -> Vec<u8> {
    [b"Struct{", field.as_bytes(), b"=", key, b"}"].concat()
}

/// The reverse of [`connect_struct`]. Returns `None` for a key with other or further fields.
pub(super) fn in_connect_struct<'a>(field: &str, key: &'a [u8]) -> Option<&'a [u8]> {
    let value = key.strip_prefix(format!("Struct{{{field}=").as_bytes())?.strip_suffix(b"}")?;
    (!value.contains(&b'=')).then_some(value)
}

/// How Kafka Connect's `JsonConverter` writes a decimal: the shortest two's complement of its digits, as
/// quoted Base64.
pub(super) fn connect_decimal(key: &[u8]) -> Option<Vec<u8>> {
    number(key)?;
    let unscaled: i128 = std::str::from_utf8(key).ok()?.replace('.', "").parse().ok()?;
    let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones()) as usize;
    Some(
        format!("\"{}\"", BASE64_STANDARD.encode(&unscaled.to_be_bytes()[(sign_bits - 1) / 8..]))
            .into_bytes(),
    )
}

/// Removes the differences of case, also between `ß` and `SS`. Bytes that are not UTF-8 stay as they are.
pub(super) fn folded(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let mut all = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_ascii() {
                all.push(letter.to_ascii_lowercase() as u8);
                continue;
            }
            for lower in letter.to_uppercase().flat_map(char::to_lowercase) {
                all.extend_from_slice(lower.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        all.extend_from_slice(chunk.invalid());
    }
    all
}

/// The shortest text of a number in plain notation.
pub(super) fn number(text: &[u8]) -> Option<String> {
    let (sign, digits) = match text {
        [b'-', digits @ ..] => ("-", digits),
        [b'+', digits @ ..] | digits => ("", digits),
    };
    if !digits.first()?.is_ascii_digit() {
        return None;
    }
    let digits = std::str::from_utf8(digits).ok()?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (whole, fraction) = (whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    let whole = if whole.is_empty() { "0" } else { whole };
    Some([sign, whole, if fraction.is_empty() { "" } else { "." }, fraction].concat())
}

/// The other texts that a stored value may stand for, in which a search also looks for the [`similar`]
/// spellings.
pub(super) fn readings(bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut all = Vec::from_iter(unescaped(bytes));
    if bytes.contains(&b'%') {
        all.push(percent_decoded(all.first().map_or(bytes, Vec::as_slice)));
    }
    // In UTF-16, every second byte of Latin text is zero.
    if bytes.len() >= 16 && memchr::memchr_iter(0, bytes).count() * 3 >= bytes.len() {
        all.push(bytes.iter().copied().filter(|byte| *byte != 0).collect());
    }
    let lower = all.iter().map(Vec::as_slice).chain([bytes]).filter(|text| may_have_capitals(text));
    all.extend(Vec::from_iter(lower.map(folded)));
    all.extend(number(bytes).map(String::into_bytes).filter(|number| number != bytes));
    all
}

fn may_have_capitals(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii())
}

fn percent_decoded(mut rest: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(rest.len());
    while let Some((&first, after)) = rest.split_first() {
        let mut byte = [first];
        let is_escape = first == b'%'
            && after.get(..2).is_some_and(|digits| hex::decode_to_slice(digits, &mut byte).is_ok());
        plain.push(if is_escape { byte[0] } else { first });
        rest = if is_escape { &after[2..] } else { after };
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_ignores_case_and_keeps_bytes_that_are_not_utf8() {
        let mixed = ["Straße".as_bytes(), b"\xff\xc3", "ÖLς".as_bytes()].concat();
        assert_eq!(folded(&mixed), [b"strasse\xff\xc3", "ölσ".as_bytes()].concat());
    }
}
