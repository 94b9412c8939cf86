//! Names for families, and the forms in which a cluster's names appear in text. A group ID can contain any
//! character.

use std::collections::BTreeSet;

const SEPARATORS: [char; 3] = ['.', '-', '_'];
const FAMILY_NAME_MAX: usize = 60;
/// The most names that a sentence lists.
const LISTED_MAX: usize = 4;

/// The part of a topic's name before the first separator that follows a letter or digit.
pub(super) fn first_word(topic: &str) -> &str {
    let topic = topic.trim_start_matches(SEPARATORS);
    topic.split(SEPARATORS).next().unwrap_or(topic)
}

/// The whole words that all `topics` begin with.
pub(super) fn common_words<'t>(topics: &[&'t str]) -> Option<&'t str> {
    let first = *topics.first()?;
    let ends = first.match_indices(SEPARATORS).map(|(end, _)| end).chain([first.len()]);
    let begins = |topic: &&str, prefix: &str| {
        topic.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(SEPARATORS))
    };
    let mut prefixes = ends.rev().map(|end| &first[..end]);
    prefixes.find(|prefix| !prefix.is_empty() && topics.iter().all(|topic| begins(topic, prefix)))
}

/// A name that is valid as a family, as a file name and as an unquoted word of a shell command. It is added
/// to `taken`.
pub(super) fn family_name(wanted: &str, taken: &mut BTreeSet<String>) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || SEPARATORS.contains(&c);
    // Lower case, because some file systems do not distinguish cases.
    let plain: String =
        wanted.chars().map(|c| if is_plain(c) { c.to_ascii_lowercase() } else { '-' }).collect();
    let plain: String = plain.trim_start_matches(SEPARATORS).chars().take(FAMILY_NAME_MAX).collect();
    let stem = Some(plain.trim_end_matches(SEPARATORS)).filter(|stem| !stem.is_empty()).unwrap_or("family");
    let (mut name, mut number) = (stem.to_owned(), 1);
    while !taken.insert(name.clone()) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}

/// Whether the character ends a line, steers a terminal or reorders text.
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
        || matches!(c, '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// The text on one line, with escapes for hidden characters.
pub fn printable(text: &str) -> String {
    let mut printed = String::with_capacity(text.len());
    for c in text.chars() {
        if is_hidden(c) { printed.extend(c.escape_default()) } else { printed.push(c) }
    }
    printed
}

/// A YAML scalar that is read as exactly this text, in a block and in a flow collection.
pub(super) fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 12] =
        ["true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || SEPARATORS.contains(&c))
        && !KEYWORDS.contains(&text.to_ascii_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        ' '..='~' => c.to_string(),
        _ => format!("\\U{:08x}", u32::from(c)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// `a, b, c, d and 3 more`.
pub(super) fn listed<T: AsRef<str>>(names: &[T]) -> String {
    let shown: Vec<&str> = names.iter().take(LISTED_MAX).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// An observed size in decimal units, such as `1.5 GB`.
pub fn format_size(bytes: u64) -> String {
    let units = [("PB", 1e15), ("TB", 1e12), ("GB", 1e9), ("MB", 1e6), ("kB", 1e3)];
    match units.into_iter().find(|(_, factor)| bytes as f64 >= *factor) {
        Some((unit, factor)) => format!("{:.1} {unit}", bytes as f64 / factor),
        None => format!("{bytes} B"),
    }
}
