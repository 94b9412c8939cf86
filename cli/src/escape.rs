//! Keeps the names that other people choose from forging output.
//!
//! Any client of a cluster can put a line break or a terminal's control sequence into a group ID, a client ID or a
//! principal. In finished text, such a line break looks like Towpath's own. So a response is escaped as a whole before
//! it is laid out ([`escaped`]), and [`for_terminal`] removes the remaining control sequences from all output.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use towpath_plans::discovery::{is_hidden, printable};

/// The keys of an operation whose text the service has divided into lines.
const PROBLEM_KEYS: [&str; 2] = ["problem", "error"];

/// A copy for display, in which every string is one line of visible characters.
pub fn escaped<T: Clone + Serialize + DeserializeOwned>(document: &T) -> Cow<'_, T> {
    let Ok(mut value) = serde_json::to_value(document) else { return Cow::Borrowed(document) };
    let mut originals = BTreeSet::new();
    escape_strings(&mut value, &mut originals);
    if originals.is_empty() {
        return Cow::Borrowed(document);
    }
    serde_json::from_value(value).map_or(Cow::Borrowed(document), Cow::Owned)
}

/// Adds each string that it has changed to `originals`.
fn escape_strings(value: &mut Value, originals: &mut BTreeSet<String>) {
    match value {
        Value::String(text) => escape(text, originals),
        Value::Array(items) => items.iter_mut().for_each(|item| escape_strings(item, originals)),
        Value::Object(fields) => {
            let is_operation = fields.contains_key("verb") && fields.contains_key("steps");
            let problems =
                PROBLEM_KEYS.iter().filter(|_| is_operation).filter_map(|key| fields.remove_entry(*key));
            let problems = Vec::from_iter(problems);
            for (mut key, mut field) in std::mem::take(fields) {
                escape(&mut key, originals);
                escape_strings(&mut field, originals);
                fields.insert(key, field);
            }
            for (key, mut problem) in problems {
                escape_quotations(&mut problem, originals);
                fields.insert(key, problem);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn escape(text: &mut String, originals: &mut BTreeSet<String>) {
    if text.chars().any(is_hidden) {
        let visible = printable(text);
        originals.insert(std::mem::replace(text, visible));
    }
}

/// A problem keeps its own lines. The names and the reasons that it quotes are also fields of its operation.
fn escape_quotations(problem: &mut Value, originals: &BTreeSet<String>) {
    match problem {
        Value::String(text) => {
            let mut longest_first = Vec::from_iter(originals);
            longest_first.sort_by_key(|original| std::cmp::Reverse(original.len()));
            for original in longest_first {
                *text = text.replace(original, &printable(original));
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(|field| escape_quotations(field, originals)),
        _ => {}
    }
}

/// Escapes every hidden character except line breaks, and except the colors of a table's cells.
pub fn for_terminal(text: &str, has_colours: bool) -> String {
    let mut visible = String::with_capacity(text.len());
    for (position, character) in text.char_indices() {
        let is_kept = character == '\n' || has_colours && begins_with_colour(&text[position..]);
        if is_hidden(character) && !is_kept {
            visible.extend(character.escape_default());
        } else {
            visible.push(character);
        }
    }
    visible
}

fn begins_with_colour(text: &str) -> bool {
    let numbered =
        text.strip_prefix("\u{1b}[38;5;").map(|rest| rest.trim_start_matches(|it: char| it.is_ascii_digit()));
    text.starts_with("\u{1b}[39m") || numbered.is_some_and(|rest| rest.starts_with('m'))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::show::{Tone, cell, table};

    #[test]
    fn an_operation_keeps_only_the_line_breaks_of_its_own_problem() {
        let operation = |name: &str| {
            let problem = format!("group {name}: blocked\nlag: too high");
            json!({ "verb": "cutover", "steps": [], "groups": { name: [name] }, "problem": problem })
        };
        assert_eq!(*escaped(&operation("a\nfix: b")), operation("a\\nfix: b"));
    }

    #[test]
    fn only_the_colours_of_a_table_reach_the_terminal() {
        let coloured = table(&["RESULT"], true).add_row([cell("fail", Tone::Bad)]).to_string();
        assert!(coloured.contains('\u{1b}') && for_terminal(&coloured, true) == coloured, "{coloured:?}");
        assert!(!for_terminal(&coloured, false).contains('\u{1b}'));
        assert_eq!(for_terminal("a\u{1b}[2J\r\nb", true), "a\\u{1b}[2J\\r\nb");
    }
}
