//! The keys of a plan: descriptions from the fields of [`Plan`], and defaults from [`Plan::explain`].
//!
//! The plan reader is not derived from those fields, so every key and value on the page is also passed
//! through the reader.

use std::collections::BTreeMap;

use syn::{Attribute, Field, Item};
use towpath_plans::Plan;

use super::markdown::{code, code_list, description, table};
use super::source::{self, definition, split_type};

const MINIMAL: &str =
    "family: views\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [{ name: ranker }]\n";
const GROUP: &str = "groups[]";

pub fn page() -> String {
    let settings = Plan::from_yaml("minimal", MINIMAL).unwrap().explain().into_iter();
    let defaults = settings.map(|setting| (setting.path.replace("groups[ranker]", GROUP), setting.value));
    Keys { items: source::parse("plans/src/model/plan.rs"), defaults: defaults.collect() }.section("", "Plan")
}

struct Keys {
    items: Vec<Item>,
    /// By the key's full path.
    defaults: BTreeMap<String, String>,
}

impl Keys {
    /// The table of the struct `name`, followed by the tables of its nested structs.
    fn section(&self, path: &str, name: &str) -> String {
        let Some(Item::Struct(item)) = definition(&self.items, name) else { panic!("{name} has moved") };
        let (mut rows, mut nested) = (Vec::new(), String::new());
        for field in
            item.fields.iter().filter(|field| !source::options(&field.attrs, "doc").contains_key("hidden"))
        {
            let key = alias(&field.attrs).unwrap_or_else(|| field.ident.as_ref().unwrap().to_string());
            let meaning = description(&format!("plan key {key}"), &source::doc_comment(&field.attrs));
            let (outer, element) = split_type(&field.ty);
            let inner = element.map_or(outer.clone(), |element| split_type(element).0);
            let (kind, default) = if let Some(Item::Struct(_)) = definition(&self.items, &inner) {
                let (kind, suffix) = if outer == "Vec" { ("list", "[]") } else { ("mapping", "") };
                nested.push_str(&self.section(&format!("{key}{suffix}"), &inner));
                (format!("[{kind}](#{key})"), String::new())
            } else {
                self.scalar(path, &key, field)
            };
            rows.push([code(key), kind, default, meaning]);
        }
        let title = if path.is_empty() { "Top-level keys".to_owned() } else { code(path) };
        format!("## {title}\n\n{}{nested}", table(["key", "type", "default", "description"], rows))
    }

    /// The type and the default of a key that has no keys of its own.
    fn scalar(&self, section: &str, key: &str, field: &Field) -> (String, String) {
        let path = if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") };
        let (name, field_name) = (split_type(&field.ty).0, field.ident.as_ref().unwrap().to_string());
        let words: Vec<String> = match definition(&self.items, &name) {
            Some(Item::Enum(item)) => {
                let word =
                    |one: &syn::Variant| alias(&one.attrs).unwrap_or(source::lower_case(&one.ident, "_"));
                item.variants.iter().map(word).collect()
            }
            _ => Vec::new(),
        };
        let listed = code_list(&words);
        let kind = match name.as_str() {
            _ if !words.is_empty() => listed.as_str(),
            "u64" if field_name.contains("_ms") => "duration",
            "u64" if field_name.contains("_bytes") => "size",
            "u64" => "integer",
            "bool" => "boolean",
            "Vec" => "list",
            _ => "string",
        };
        let Some(default) = self.defaults.get(&path) else {
            assert!(
                MINIMAL.contains(&format!("{key}: ")),
                "Plan::explain lacks {path}; or add a `doc(alias)`"
            );
            return (kind.to_owned(), "required".to_owned());
        };
        let (values, default) = match name.as_str() {
            "Vec" if key == "require" => (vec!["[replay]".to_owned()], "empty".to_owned()),
            "Vec" if key == "failures" => (vec!["[broker]".to_owned()], "empty".to_owned()),
            "Vec" => (vec!["[other]".to_owned()], "empty".to_owned()),
            "Option" => (vec!["ranker".to_owned()], "unset".to_owned()),
            _ => ([words, vec![default.clone()]].concat(), code(default)),
        };
        for value in values {
            let yaml = match section {
                "" => format!("{MINIMAL}{key}: {value}"),
                GROUP => MINIMAL.replace("name: ranker", &format!("name: ranker, {key}: {value}")),
                _ => format!("{MINIMAL}{section}: {{ {key}: {value} }}"),
            };
            Plan::from_yaml(&path, &yaml).unwrap_or_else(|error| panic!("{error}"));
        }
        (kind.to_owned(), default)
    }
}

/// The spelling in the plan file, where it differs from the name in Rust.
fn alias(attributes: &[Attribute]) -> Option<String> {
    source::options(attributes, "doc").remove("alias")
}
