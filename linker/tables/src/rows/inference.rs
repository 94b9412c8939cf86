//! Proposes the `columns` of a table file from sampled JSON objects.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use indexmap::IndexMap;
use serde_json::Value;
use serde_json::value::RawValue;

use super::json::from_string;
use super::shape::Leaf;

const DEPTH_MAX: usize = 8;
const PROPOSED_COLUMNS_MAX: usize = 1_000;
/// An object with more distinct names is taken for a map.
const STRUCT_FIELDS_MAX: usize = 200;
/// The years 2000 to 2099.
const PLAUSIBLE_MS: Range<i64> = 946_684_800_000..4_102_444_800_000;

/// The sampled values of one field.
type Samples<'a> = Vec<&'a str>;

struct Proposal {
    /// How many more columns may be proposed.
    budget: usize,
    /// The sampled record keys and strings.
    texts: HashSet<String>,
}

/// Returns the indented lines below `columns:`.
pub(super) fn propose<'a>(objects: &[&str], keys: impl Iterator<Item = &'a str>) -> String {
    let mut fields = fields_of(objects);
    fields.retain(|name, _| !is_data(name));
    let mut proposal = Proposal { budget: PROPOSED_COLUMNS_MAX, texts: keys.map(str::to_owned).collect() };
    for object in objects {
        let mut pending = Vec::from_iter(serde_json::from_str::<Value>(object));
        while let Some(value) = pending.pop() {
            match value {
                Value::String(text) => drop(proposal.texts.insert(text)),
                Value::Array(items) => pending.extend(items),
                Value::Object(members) => pending.extend(members.into_values()),
                Value::Null | Value::Bool(_) | Value::Number(_) => {}
            }
        }
    }
    members(&fields, 1, &mut proposal)
}

fn fields_of<'a>(objects: &[&'a str]) -> IndexMap<String, Samples<'a>> {
    let mut fields: IndexMap<String, Samples<'a>> = IndexMap::new();
    for object in objects {
        for (name, value) in
            serde_json::from_str::<IndexMap<String, &'a RawValue>>(object).unwrap_or_default()
        {
            fields.entry(name).or_default().push(value.get());
        }
    }
    fields
}

/// Whether a name looks like an ID or an address. Such names would make endless columns, and put personal data into the schema.
fn is_data(name: &str) -> bool {
    let digits = name.bytes().filter(u8::is_ascii_digit).count();
    digits == name.len()
        || digits > 4
        || name.len() > 100
        || name.find('@').is_some_and(|at| at > 0)
        || ["*", "<<"].contains(&name)
}

/// Whether the names of sampled objects are data, such as the users who reacted to a post. A struct has fields that most of
/// its objects share. A map has values of one type, under names that vary or that are values elsewhere in the sample.
fn is_map(fields: &IndexMap<String, Samples<'_>>, objects: &[&str], texts: &HashSet<String>) -> bool {
    if fields.len() > STRUCT_FIELDS_MAX || fields.keys().any(|name| is_data(name)) {
        return true;
    }
    let objects = objects.iter().filter(|object| object.contains('"')).count();
    let classes: HashSet<char> = fields.values().flatten().filter_map(|sample| class_of(sample)).collect();
    let has_fixed_name = objects > 2 && fields.values().any(|samples| samples.len() * 10 >= objects * 9);
    let is_sparse = fields.values().map(Vec::len).sum::<usize>() * 2 <= objects * fields.len();
    let are_values = fields.keys().filter(|name| texts.contains(*name)).count() * 2 >= fields.len();
    classes.len() == 1 && !has_fixed_name && (is_sparse || are_values)
}

/// The JSON type of a value, as a character; `None` for null.
fn class_of(sample: &str) -> Option<char> {
    match sample.chars().next()? {
        'n' => None,
        't' | 'f' => Some('t'),
        first @ ('{' | '[' | '"') => Some(first),
        _ => Some('0'),
    }
}

fn members(fields: &IndexMap<String, Samples<'_>>, depth: usize, proposal: &mut Proposal) -> String {
    let mut lines = String::new();
    for (name, samples) in fields {
        if proposal.budget > 0 {
            lines += &line(depth, &format!("{}:", scalar(name)), &kind(name, samples, depth, proposal));
        }
    }
    lines
}

fn line(depth: usize, lead: &str, kind: &str) -> String {
    format!("\n{}{lead}{}{kind}", "  ".repeat(depth), if kind.starts_with('\n') { "" } else { " " })
}

/// Returns a type that follows on the same line, or indented lines that each begin with a line break.
fn kind(name: &str, samples: &[&str], depth: usize, proposal: &mut Proposal) -> String {
    proposal.budget = proposal.budget.saturating_sub(1);
    let mut by_type: BTreeMap<char, Samples<'_>> = BTreeMap::new();
    for sample in samples {
        if let Some(class) = class_of(sample) {
            by_type.entry(class).or_default().push(sample);
        }
    }
    // A few values of another type go to `_rest`, and do not cost the field its type.
    let count: usize = by_type.values().map(Vec::len).sum();
    let Some((class, samples)) = by_type.into_iter().find(|(_, samples)| samples.len() * 10 >= count * 9)
    else {
        return "json".to_owned();
    };
    let all_are =
        |leaf: Leaf| samples.iter().all(|sample| from_string(leaf, sample.trim_matches('"')).is_some());
    let word = match class {
        't' => "boolean",
        '0' => number(name, &samples),
        '"' if all_are(Leaf::Timestamp { has_zone: true }) => "timestamp",
        '"' if all_are(Leaf::Date) => "date",
        '"' => "string",
        _ if depth >= DEPTH_MAX || proposal.budget == 0 => "json",
        '[' => {
            let items = samples
                .iter()
                .flat_map(|list| serde_json::from_str::<Vec<&RawValue>>(list).unwrap_or_default());
            let element = kind(name, &items.map(RawValue::get).collect::<Vec<_>>(), depth + 1, proposal);
            return if element.starts_with('\n') {
                line(depth + 1, "-", element.trim_start())
            } else {
                format!("[{element}]")
            };
        }
        _ => {
            let fields = fields_of(&samples);
            if is_map(&fields, &samples, &proposal.texts) {
                let values: Samples<'_> = fields.into_values().flatten().collect();
                return line(depth + 1, "\"*\":", &kind(name, &values, depth + 1, proposal));
            }
            if !fields.is_empty() {
                return members(&fields, depth + 1, proposal);
            }
            "json"
        }
    };
    word.to_owned()
}

fn number(name: &str, samples: &[&str]) -> &'static str {
    let lower = name.to_lowercase();
    let names_time = lower.contains("time")
        || lower == "ts"
        || ["_ms", "_at", "_ts", "At", "Ms"].iter().any(|end| name.ends_with(end));
    match samples.iter().map(|sample| sample.parse::<i64>()).collect::<Result<Vec<_>, _>>() {
        Ok(values) if names_time && values.iter().all(|value| PLAUSIBLE_MS.contains(value)) => "timestamp_ms",
        Ok(_) => "long",
        // A double would round large IDs.
        Err(_) if samples.iter().all(|sample| !sample.contains(['.', 'e', 'E'])) => "\"decimal(38,0)\"",
        Err(_) => "double",
    }
}

/// Spells any text as a YAML string on one line.
pub(super) fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 12] =
        ["true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"];
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    let starts_word = text.trim_start_matches('_').starts_with(|first: char| first.is_ascii_alphabetic());
    if starts_word && text.chars().all(is_plain) && !KEYWORDS.contains(&text.to_lowercase().as_str()) {
        return text.to_owned();
    }
    let escaped = text.chars().map(|letter| match letter {
        '"' | '\\' => format!("\\{letter}"),
        _ if letter.is_alphanumeric() || matches!(letter, ' '..='~') => letter.to_string(),
        _ => format!("\\U{:08x}", u32::from(letter)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
