//! Reads doc comments, attributes and types from the repository's Rust sources.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use syn::{Attribute, Expr, ExprLit, GenericArgument, Item, Lit, LitStr, Meta, PathArguments, Token, Type};

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// `path` is relative to the repository, as are all paths in this module.
pub fn read(path: &str) -> String {
    std::fs::read_to_string(repository().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

pub fn parse(path: &str) -> Vec<Item> {
    syn::parse_file(&read(path)).unwrap_or_else(|error| panic!("{path}: {error}")).items
}

/// The text of each Rust file under `folder` by path, without files of tests.
pub fn files_under(folder: &str) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(repository().join(folder)).unwrap().map(Result::unwrap) {
        let path = format!("{folder}/{}", entry.file_name().display());
        if path.ends_with("/tests") || path.ends_with("tests.rs") {
            continue;
        }
        if entry.path().is_dir() {
            files.extend(files_under(&path));
        } else if path.ends_with(".rs") {
            files.insert(path.clone(), read(&path));
        }
    }
    files
}

/// The struct or enum of this name.
pub fn definition<'a>(items: &'a [Item], name: &str) -> Option<&'a Item> {
    items.iter().find(|item| match item {
        Item::Struct(item) => item.ident == name,
        Item::Enum(item) => item.ident == name,
        _ => false,
    })
}

pub fn doc_comment(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(doc) if doc.path.is_ident("doc") => match &doc.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value()),
            _ => None,
        },
        _ => None,
    });
    lines.map(|line| line.strip_prefix(' ').unwrap_or(&line).to_owned()).collect::<Vec<_>>().join("\n")
}

/// The options in attributes such as `#[serde(default, rename = "x")]`. An option without a value maps to an
/// empty string.
pub fn options(attributes: &[Attribute], name: &str) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    for list in lists.filter(|list| list.path.is_ident(name)) {
        let parsed = list.parse_nested_meta(|option| {
            let value = if option.input.peek(Token![=]) {
                option.value()?.parse::<LitStr>()?.value()
            } else {
                String::new()
            };
            options.insert(option.path.require_ident()?.to_string(), value);
            Ok(())
        });
        parsed.unwrap();
    }
    options
}

/// A type's name without its path, and its last type argument: `("Vec", Some(T))` for `Vec<T>`.
pub fn split_type(of: &Type) -> (String, Option<&Type>) {
    let Type::Path(path) = of else { return (String::new(), None) };
    let last = path.path.segments.last().unwrap();
    let argument = match &last.arguments {
        PathArguments::AngleBracketed(arguments) => match arguments.args.last() {
            Some(GenericArgument::Type(argument)) => Some(argument),
            _ => None,
        },
        _ => None,
    };
    (last.ident.to_string(), argument)
}

/// `MirrorLag` in lower case, with `separator` between the words.
pub fn lower_case(name: &syn::Ident, separator: &str) -> String {
    let mut text = String::new();
    for letter in name.to_string().chars() {
        if letter.is_uppercase() && !text.is_empty() {
            text.push_str(separator);
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}
