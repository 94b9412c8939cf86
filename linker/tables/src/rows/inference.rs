//! Proposes the `columns` of a table file from sampled JSON objects.

use std::collections::{BTreeMap, HashSet};

use indexmap::IndexMap;
use serde_json::Value;
use serde_json::value::RawValue;

use super::guesses::{self, Words};

const DEPTH_MAX: usize = 8;
const PROPOSED_COLUMNS_MAX: usize = 1_000;
/// An object with more distinct names is taken for a map.
const STRUCT_FIELDS_MAX: usize = 200;
/// So many rare names of one type are more likely data than optional fields.
const VARYING_NAMES_MIN: usize = 8;
/// The last words of the fields whose values name people.
const PEOPLE: &str = "id name user username login handle nick nickname author owner customer member player sender recipient by from to";

/// The sampled values of one field.
type Samples<'a> = Vec<&'a str>;

struct Proposal {
    /// How many more columns may be proposed.
    budget: usize,
    /// The sampled record keys and strings.
    texts: HashSet<String>,
    /// The record keys, and the strings in fields such as `user`.
    people: HashSet<String>,
    omitted: usize,
}

pub(super) struct Proposed {
    /// The indented lines below `columns:`.
    pub columns: String,
    /// How many names got no column because they look like data.
    pub omitted: usize,
}

pub(super) fn propose<'a>(objects: &[&str], keys: impl Iterator<Item = &'a str>) -> Proposed {
    let people: HashSet<String> = keys.map(str::to_owned).collect();
    let mut proposal = Proposal { budget: PROPOSED_COLUMNS_MAX, texts: people.clone(), people, omitted: 0 };
    for object in objects {
        let Ok(document) = serde_json::from_str::<Value>(object) else { continue };
        let mut pending = vec![("", &document)];
        while let Some((name, value)) = pending.pop() {
            match value {
                Value::String(text) => {
                    if Words::of(name).end_with(PEOPLE) {
                        proposal.people.insert(text.clone());
                    }
                    proposal.texts.insert(text.clone());
                }
                Value::Array(items) => pending.extend(items.iter().map(|item| (name, item))),
                Value::Object(members) => {
                    pending.extend(members.iter().map(|(name, value)| (name.as_str(), value)))
                }
                Value::Null | Value::Bool(_) | Value::Number(_) => {}
            }
        }
    }
    let columns = members(fields_of(objects), objects.len(), 1, &mut proposal);
    Proposed { columns, omitted: proposal.omitted }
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

/// Whether a name looks like an ID or an address. Such names would make endless columns, and put personal
/// data into the schema.
fn is_data(name: &str) -> bool {
    let digits = name.bytes().filter(u8::is_ascii_digit).count();
    digits == name.len()
        || digits > 4
        || name.len() > 100
        || name.find('@').is_some_and(|at| at > 0)
        || ["*", "<<"].contains(&name)
}

/// Whether the names of sampled objects are data, such as the users who reacted to a post. A struct has
/// fields that most of its objects share. A map has values of one type, under names that vary or that are
/// values elsewhere in the sample.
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

/// Leaves out the names that are data, in objects that cannot be a map: the record itself, or objects that
/// also have fields.
fn omit_data(fields: &mut IndexMap<String, Samples<'_>>, objects: usize, people: &HashSet<String>) {
    let is_fixed = |samples: &Samples<'_>| objects > 2 && samples.len() * 10 >= objects * 9;
    fields.retain(|name, samples| !is_data(name) && (is_fixed(samples) || !people.contains(name)));

    // Values are alike if they have the same JSON type and, for objects, the same first field.
    let mut alike: BTreeMap<(char, &str), Vec<&String>> = BTreeMap::new();
    for (name, samples) in fields.iter().filter(|(_, samples)| samples.len() * 2 <= objects) {
        if let Some((class, sample)) = samples.iter().find_map(|sample| Some((class_of(sample)?, sample))) {
            let first_field = if class == '{' { sample.split('"').nth(1) } else { None };
            alike.entry((class, first_field.unwrap_or_default())).or_default().push(name);
        }
    }
    let mut data: HashSet<String> = HashSet::new();
    for ((class, _), names) in &alike {
        // The optional fields of several event types have several types, and each field has its own values.
        let are_many = alike.len() == 1 && names.len() >= VARYING_NAMES_MIN;
        if names.len() == fields.len() || are_many || names.len() > STRUCT_FIELDS_MAX {
            data.extend(names.iter().copied().cloned());
        } else if *class == '"' {
            let mut by_value: BTreeMap<&str, HashSet<&String>> = BTreeMap::new();
            for &name in names {
                for sample in fields[name].iter().filter(|sample| is_word(sample)) {
                    by_value.entry(sample).or_default().insert(name);
                }
            }
            data.extend(by_value.into_values().filter(|sharing| sharing.len() > 2).flatten().cloned());
        }
    }
    fields.retain(|name, _| !data.contains(name));
}

/// Unrelated fields share nulls, empty strings and dates.
fn is_word(json: &str) -> bool {
    json.strip_prefix('"')
        .is_some_and(|text| !text.starts_with(|first: char| first == '"' || first.is_ascii_digit()))
}

fn members(
    mut fields: IndexMap<String, Samples<'_>>,
    objects: usize,
    depth: usize,
    proposal: &mut Proposal,
) -> String {
    let names = fields.len();
    omit_data(&mut fields, objects, &proposal.people);
    proposal.omitted += names - fields.len();
    let mut lines = String::new();
    for (name, samples) in &fields {
        if proposal.budget == 0 {
            break;
        }
        if samples.len() * 10 < objects {
            lines +=
                &line(depth, "# guess:", "the next name is rare; remove it if it is data, such as a person");
        }
        lines += &line(depth, &format!("{}:", scalar(name)), &kind(name, samples, depth, proposal));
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
    let word = match class {
        't' => "boolean",
        '0' => return guesses::of_numbers(name, &samples),
        '"' => return guesses::of_strings(name, &samples),
        _ if depth >= DEPTH_MAX || proposal.budget == 0 => "json",
        '[' => {
            let items = samples
                .iter()
                .flat_map(|list| serde_json::from_str::<Vec<&RawValue>>(list).unwrap_or_default());
            let element = kind(name, &items.map(RawValue::get).collect::<Vec<_>>(), depth + 1, proposal);
            return if element.contains(['\n', '#']) {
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
            let lines = members(fields, samples.len(), depth + 1, proposal);
            if !lines.is_empty() {
                return lines;
            }
            "json"
        }
    };
    word.to_owned()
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
