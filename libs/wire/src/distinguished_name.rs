//! The subject of a client's certificate as Apache Kafka names it: RFC 2253, written as Java's
//! `X500Principal.getName` does.

use std::fmt::Write;

use x509_parser::asn1_rs::{Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

/// The attributes that RFC 2253 has keywords for. All others are written by their number.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject of a certificate in DER, for example `CN=ranker,OU=ml,O=example`: the last part first.
pub fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let mut parts = Vec::new();
    for part in certificate.subject().iter_rdn() {
        let attributes: Option<Vec<String>> = part.iter().map(written).collect();
        parts.push(attributes?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn written(attribute: &AttributeTypeAndValue) -> Option<String> {
    let (number, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number);
    let is_text = matches!(
        value.tag(),
        Tag::PrintableString
            | Tag::Utf8String
            | Tag::T61String
            | Tag::Ia5String
            | Tag::GeneralString
            | Tag::BmpString
            | Tag::UniversalString
    );
    let Some((_, keyword)) = keyword.filter(|_| is_text) else {
        let mut out = format!("{}=#", keyword.map_or(&*number, |(_, keyword)| keyword));
        // Writing to a string never fails.
        value.to_der_vec().ok()?.iter().for_each(|byte| _ = write!(out, "{byte:02x}"));
        return Some(out);
    };
    Some(format!("{keyword}={}", escaped(&text(value.tag(), value.as_bytes())?)))
}

/// A value's characters, by its type; `None` if it is malformed. Two names must never become one principal.
fn text(tag: Tag, bytes: &[u8]) -> Option<String> {
    match tag {
        // As Java and OpenSSL read it: Latin-1.
        Tag::T61String => Some(bytes.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => {
            let (pairs, []) = bytes.as_chunks::<2>() else { return None };
            String::from_utf16(&pairs.iter().map(|pair| u16::from_be_bytes(*pair)).collect::<Vec<_>>()).ok()
        }
        Tag::UniversalString => {
            let (letters, []) = bytes.as_chunks::<4>() else { return None };
            letters.iter().map(|letter| char::from_u32(u32::from_be_bytes(*letter))).collect()
        }
        _ => String::from_utf8(bytes.to_vec()).ok(),
    }
}

/// Java escapes these wherever they stand, and spaces at both ends.
fn escaped(value: &str) -> String {
    let is_blank = |letter: char| matches!(letter, ' ' | '\r');
    let (begin, end) =
        (value.len() - value.trim_start_matches(is_blank).len(), value.trim_end_matches(is_blank).len());
    let mut out = String::with_capacity(value.len());
    for (at, letter) in value.char_indices() {
        match letter {
            '\0' => out.push_str("\\00"),
            _ if at < begin || at >= end || ",=+<>#;\"\\".contains(letter) => out.extend(['\\', letter]),
            _ => out.push(letter),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_of_text_is_read_as_what_it_is() {
        assert_eq!(text(Tag::T61String, b"Jos\xe9").as_deref(), Some("José"));
        assert_eq!(text(Tag::BmpString, b"\0J\0o\0s\0\xe9").as_deref(), Some("José"));
        assert_eq!(text(Tag::UniversalString, b"\0\0\0\xe9").as_deref(), Some("é"));
        for (tag, malformed) in
            [(Tag::BmpString, &b"\0"[..]), (Tag::UniversalString, b"\xff\0\0\0"), (Tag::Utf8String, b"\xe9")]
        {
            assert_eq!(text(tag, malformed), None);
        }
    }
}
