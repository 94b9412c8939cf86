//! The syntax of a properties file, as `java.util.Properties` reads it.
//!
//! librdkafka's tools read the same `key=value` lines without escapes and continuation lines, so each entry
//! also keeps its text as it was written.

use std::collections::BTreeMap;

/// The value of one key. Both forms are trimmed, as Kafka's `ConfigDef` trims them.
pub(super) struct Entry {
    pub line: usize,
    /// The value as Java reads it.
    pub unescaped: String,
    /// The value as librdkafka's tools read it.
    pub verbatim: String,
}

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// The entries by key; the last of equal keys wins. `is_verbatim` names the keys whose lines never continue.
pub(super) fn parse(bytes: &[u8], is_verbatim: impl Fn(&str) -> bool) -> BTreeMap<String, Entry> {
    let text = decode(bytes).replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANKS)));
    let mut entries = BTreeMap::new();
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = first.to_owned();
        while !is_verbatim(split(first).0) && continues(&logical) {
            logical.truncate(logical.trim_end_matches(BLANKS).len() - 1);
            logical.push_str(lines.next().map_or("", |(_, next)| next));
        }
        let (key, value) = split(&logical);
        let unescaped = unescape(value).trim().to_owned();
        entries.insert(unescape(key), Entry { line, unescaped, verbatim: value.trim().to_owned() });
    }
    entries
}

/// UTF-16 with a byte order mark (Windows PowerShell writes it), UTF-8, or else Java's default ISO-8859-1.
pub(in crate::client) fn decode(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => match std::str::from_utf8(rest) {
            Ok(text) => text.to_owned(),
            Err(_) => rest.iter().copied().map(char::from).collect(),
        },
    }
}

/// Whether the line ends in an odd number of backslashes. Blanks after them, which editors do not show, are
/// ignored.
fn continues(line: &str) -> bool {
    line.trim_end_matches(BLANKS).bytes().rev().take_while(|&byte| byte == b'\\').count() % 2 == 1
}

fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|c: char| {
        let is_end = !is_escaped && (c == '=' || c == ':' || BLANKS.contains(&c));
        is_escaped = !is_escaped && c == '\\';
        is_end
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> String {
    // UTF-16, because a character outside the basic plane is written as two `\u` escapes.
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let c = match (c == '\\').then(|| chars.next()) {
            None => c,
            Some(None) => break,
            Some(Some('t')) => '\t',
            Some(Some('n')) => '\n',
            Some(Some('r')) => '\r',
            Some(Some('f')) => '\x0c',
            Some(Some('u')) => match chars.as_str().get(..4).map(|digits| u16::from_str_radix(digits, 16)) {
                Some(Ok(unit)) => {
                    units.push(unit);
                    chars.nth(3);
                    continue;
                }
                _ => 'u',
            },
            Some(Some(other)) => other,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}
