//! The keys of both configuration files: names, types and descriptions from the structs that serde reads, and
//! defaults from a minimal file after it has been parsed.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use syn::{Field, Item, ItemEnum, Type};
use towpath_broker::BrokerConfig;
use towpath_linker_base::config::ServiceConfig;

use super::markdown::{code, code_list, description, table};
use super::source::{self, definition, options, split_type};

/// The crates that define configuration types, with their source folders.
const CRATES: [(&str, &str); 4] = [
    ("towpath_broker", "broker/src"),
    ("towpath_http", "libs/http/src"),
    ("towpath_wire", "libs/wire/src"),
    ("towpath_linker_base", "linker/base/src"),
];

const HEADS: [&str; 4] = ["key", "type", "default", "description"];

/// The top-level keys that an operator usually sets. A page begins with them.
const BROKER_COMMON: [&str; 12] = [
    "listen",
    "advertised",
    "listeners",
    "users",
    "authorizer",
    "link_principals",
    "data",
    "store",
    "http",
    "node_id",
    "cluster",
    "sources",
];
const SERVICE_COMMON: [&str; 10] = [
    "clusters",
    "store",
    "data",
    "http",
    "http_tls",
    "tokens",
    "signing_key",
    "probes",
    "catalogs",
    "region",
];

/// The sections that only tune the program. A page ends with them.
const TUNING: [&str; 4] = ["groups", "transactions", "storage", "limits"];
const TUNING_NOTE: &str =
    "**Tuning.** Keep these defaults, unless a guide, an alert or an error names a key.\n\n";

pub fn broker_page() -> String {
    // Each optional section is present, so that serde fills in its defaults.
    let minimal = json!({
        "listeners": [{ "name": "A", "address": "127.0.0.1:0", "protocol": "SSL" }],
        "oauth": {},
        "cluster": {},
        "sources": { "NAME": { "bootstrap": "" } },
    });
    let config: BrokerConfig = serde_json::from_value(minimal).unwrap();
    page("broker/src/config/mod.rs", "BrokerConfig", &json!(config), &BROKER_COMMON)
}

pub fn service_page() -> String {
    let minimal = json!({ "clusters": { "NAME": { "bootstrap": "" } }, "store": "", "data": "" });
    let config: ServiceConfig = serde_json::from_value(minimal).unwrap();
    page("linker/base/src/config/mod.rs", "ServiceConfig", &json!(config), &SERVICE_COMMON)
}

fn page(file: &str, name: &str, defaults: &Value, common_keys: &[&str]) -> String {
    let mut sections = Vec::new();
    Sources::read().add_section(&mut sections, "", file, name, defaults);
    let mut other = sections.remove(0).rows;
    let mut common = Vec::new();
    for key in common_keys {
        let index = other.iter().position(|row| row[0] == code(key));
        common.push(other.remove(index.unwrap_or_else(|| panic!("{name} has no key {key}"))));
    }
    let mut text = format!("## Common keys\n\n{}", table(HEADS, common));
    text += &format!("## Other top-level keys\n\n{}", table(HEADS, other));
    sections.sort_by_key(Section::is_tuning);
    for section in sections {
        let note = if section.is_tuning() { TUNING_NOTE } else { "" };
        text += &format!("## {}\n\n{note}{}", code(&section.path), table(HEADS, section.rows));
    }
    text
}

/// The table of one struct. It is listed once, under the first key that has this type.
struct Section {
    path: String,
    file: String,
    name: String,
    rows: Vec<[String; 4]>,
}

impl Section {
    fn is_tuning(&self) -> bool {
        TUNING.contains(&self.path.as_str())
    }
}

/// The text of each file that has a deserializable type, by path.
struct Sources(BTreeMap<String, String>);

/// What a key's value is.
enum Shape {
    /// A value without keys of its own, with the name of its type.
    Plain(String),
    /// A struct, which gets its own table.
    Section { file: String, name: String },
}

impl Sources {
    fn read() -> Sources {
        let files = CRATES.iter().flat_map(|(_, folder)| source::files_under(folder));
        Sources(files.filter(|(_, text)| text.contains("Deserialize")).collect())
    }

    /// Adds the table of the struct `name`, followed by the tables of its nested structs. Returns the path under
    /// which the struct is listed.
    fn add_section(
        &self,
        sections: &mut Vec<Section>,
        path: &str,
        file: &str,
        name: &str,
        defaults: &Value,
    ) -> String {
        if let Some(listed) = sections.iter().find(|section| section.file == file && section.name == name) {
            return listed.path.clone();
        }
        let items = source::parse(file);
        let Some(Item::Struct(item)) = definition(&items, name) else { panic!("{file} lacks {name}") };
        let container = options(&item.attrs, "serde");
        if let Some(entry) = container.get("try_from") {
            return self.add_section(sections, path, file, entry, defaults);
        }
        let index = sections.len();
        sections.push(Section { path: path.into(), file: file.into(), name: name.into(), rows: Vec::new() });
        for field in &item.fields {
            let serde = options(&field.attrs, "serde");
            if serde.contains_key("skip") {
                continue;
            }
            let key = serde.get("rename").cloned().unwrap_or(field.ident.as_ref().unwrap().to_string());
            let key_path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            let meaning = description(&key_path, &source::doc_comment(&field.attrs));
            let (outer, _) = split_type(&field.ty);
            let value = &defaults[&key];
            let shape = match serde.get("with").map(String::as_str) {
                Some("host_port") => Shape::Plain("address".into()),
                Some("milliseconds") => Shape::Plain("integer".into()),
                _ => self.shape(file, &field.ty),
            };
            let kind = match shape {
                Shape::Plain(kind) => kind,
                Shape::Section { file, name } => {
                    let (kind, suffix, defaults) = match outer.as_str() {
                        "Vec" => ("list", "[]", &value[0]),
                        "BTreeMap" => ("map", ".NAME", &value["NAME"]),
                        _ => ("mapping", "", value),
                    };
                    let listed =
                        self.add_section(sections, &format!("{key_path}{suffix}"), &file, &name, defaults);
                    format!("[{kind}](#{})", listed.replace(['.', '[', ']'], "").to_lowercase())
                }
            };
            let has_default = container.contains_key("default") || serde.contains_key("default");
            sections[index].rows.push([
                code(&key),
                kind,
                default(&key, field, has_default.then_some(value)),
                meaning,
            ]);
        }
        path.to_owned()
    }

    fn shape(&self, file: &str, of: &Type) -> Shape {
        let (name, element) = split_type(of);
        if let Some(element) = element {
            return match (name.as_str(), self.shape(file, element)) {
                ("Vec", Shape::Plain(kind)) => Shape::Plain(format!("list of {kind}")),
                ("BTreeMap", Shape::Plain(kind)) => Shape::Plain(format!("map of {kind}")),
                (_, shape) => shape,
            };
        }
        let kind = match name.as_str() {
            "bool" => "boolean",
            "u8" | "u16" | "u32" | "u64" | "NonZeroU64" | "usize" | "i16" | "i32" | "i64" => "integer",
            "f64" => "number",
            "String" => "string",
            "PathBuf" => "path",
            "SocketAddr" => "address",
            // These implement their own deserialization.
            "RecordField" => "record field",
            "Value" => "JSON",
            "FailureKind" => "string",
            "Principal" => "principal",
            "TopicPattern" => "regular expression",
            "Secret" => "secret reference",
            "Passwords" => "map, or secret reference",
            _ => {
                let file = self.defining_file(file, &name);
                return match definition(&source::parse(&file), &name) {
                    Some(Item::Enum(item)) => Shape::Plain(words(item)),
                    _ => Shape::Section { file, name },
                };
            }
        };
        Shape::Plain(kind.to_owned())
    }

    /// Where the type is defined that the file `user` calls `name`. Several crates have a `TlsFiles` or a
    /// `Limits`.
    fn defining_file(&self, user: &str, name: &str) -> String {
        let defines =
            |text: &str| ["struct", "enum"].iter().any(|kind| text.contains(&format!("{kind} {name} {{")));
        let candidates = || self.0.iter().filter(|(_, text)| defines(text)).map(|(path, _)| path);
        let is_imported_from = |krate: &str| {
            let paths = self.0[user].split(krate).skip(1);
            paths
                .map(|rest| rest.split([';', '>']).next().unwrap_or_default())
                .any(|path| path.contains(name))
        };
        let imported = CRATES.iter().find(|(krate, _)| is_imported_from(&format!("{krate}::")));
        let (_, folder) = imported.or(CRATES.iter().find(|(_, folder)| user.starts_with(folder))).unwrap();
        let found =
            candidates().find(|path| *path == user).or(candidates().find(|path| path.starts_with(folder)));
        found.unwrap_or_else(|| panic!("{user}: add the type {name} to Sources::shape")).clone()
    }
}

/// The values of an enum, as serde reads them.
fn words(item: &ItemEnum) -> String {
    let separator = match options(&item.attrs, "serde").get("rename_all").map(String::as_str) {
        Some("snake_case") => "_",
        Some("kebab-case") => "-",
        _ => "",
    };
    code_list(item.variants.iter().map(|variant| {
        options(&variant.attrs, "serde")
            .remove("rename")
            .unwrap_or(source::lower_case(&variant.ident, separator))
    }))
}

/// `value` is the key's value in the minimal file; `None` if serde has no default for the key.
fn default(key: &str, field: &Field, value: Option<&Value>) -> String {
    match (split_type(&field.ty).0.as_str(), value) {
        ("Option", _) => "unset".into(),
        (_, None) => "required".into(),
        ("Vec" | "BTreeMap" | "Passwords", _) => "empty".into(),
        // Validation rejects an empty string.
        (_, Some(Value::String(text))) if text.is_empty() => "required".into(),
        (_, Some(Value::String(text))) => code(text),
        (_, Some(Value::Number(number))) => code(number) + &readable(key, number.as_u64().unwrap_or(0)),
        (_, Some(Value::Bool(value))) => code(value),
        ("bool", Some(Value::Null)) => code(false),
        (_, Some(Value::Object(_))) => String::new(),
        (_, Some(_)) => panic!("{key} has a default that the minimal file does not show"),
    }
}

/// A size or a duration in its largest exact unit, in parentheses.
fn readable(key: &str, number: u64) -> String {
    let units: &[(&str, u64)] = match key {
        _ if key.ends_with("_ms") => &[("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000)],
        _ if key.contains("_bytes") => &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)],
        _ => &[],
    };
    let unit = units.iter().find(|(_, factor)| number > 0 && number.is_multiple_of(*factor));
    unit.map(|(name, factor)| format!(" ({} {name})", number / factor)).unwrap_or_default()
}
