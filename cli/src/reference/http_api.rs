//! The routes and request bodies of the HTTP API, from its OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::markdown::{code, code_list, description, table};

/// The responses that every client handles. The OpenAPI document has the others.
const RESPONSES: [&str; 2] = ["OperationView", "Problem"];

pub fn page() -> String {
    let document = serde_json::to_value(towpath_linker::http::openapi_document()).unwrap();
    let schemas = &document["components"]["schemas"];
    let (mut routes, mut parameters, mut bodies) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (path, methods) in sorted(&document["paths"]) {
        for (method, operation) in sorted(methods) {
            let route = code(format!("{} {path}", method.to_uppercase()));
            let body = referenced(&operation["requestBody"]["content"]["application/json"]["schema"]);
            bodies.extend(body);
            let roles = text(&operation["description"]).strip_prefix("Allowed roles: ");
            routes.push([
                route.clone(),
                description(&route, text(&operation["summary"])),
                roles.unwrap_or("no token needed").trim_end_matches('.').to_owned(),
                body.map(link).unwrap_or_default(),
                response(&operation["responses"]),
            ]);
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                if parameter["in"] == "query" {
                    let name = text(&parameter["name"]);
                    let meaning = description(&format!("{route} {name}"), text(&parameter["description"]));
                    let kind = kind(&parameter["schema"]) + required(parameter["required"] == true);
                    parameters.push([route.clone(), code(name), kind, meaning]);
                }
            }
        }
    }
    let fields = bodies.iter().flat_map(|name| sorted(&schemas[name]["properties"]).into_values());
    let nested: Vec<&str> =
        fields.filter_map(|field| referenced(field).or(referenced(&field["items"]))).collect();
    bodies.extend(nested);
    format!(
        "## Routes\n\n{}## Query parameters\n\n{}## Request bodies\n\n{}## Responses\n\n{}",
        table(["route", "description", "roles", "request body", "response"], routes),
        table(["route", "parameter", "type", "description"], parameters),
        bodies.iter().map(|name| schema(name, &schemas[name])).collect::<String>(),
        RESPONSES.map(|name| schema(name, &schemas[name])).concat(),
    )
}

/// The entries of an object, in an order that does not depend on the features of serde_json.
fn sorted(object: &Value) -> BTreeMap<&str, &Value> {
    object.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value)).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn referenced(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn link(name: &str) -> String {
    format!("[`{name}`](#{})", name.to_lowercase())
}

fn required(is_required: bool) -> &'static str {
    if is_required { ", required" } else { "" }
}

fn response(responses: &Value) -> String {
    if responses.get("101").is_some() {
        return "101 Switching Protocols".to_owned();
    }
    let (status, success) =
        sorted(responses).into_iter().find(|(status, _)| status.starts_with('2')).unwrap();
    let (media_type, content) = sorted(&success["content"]).pop_first().unwrap();
    match referenced(&content["schema"]) {
        Some(name) if media_type == "application/json" => format!("{status} `{name}`"),
        Some(name) => format!("{status} `{name}` as `{media_type}`"),
        None => format!("{status} `{media_type}`"),
    }
}

fn alternatives(schema: &Value) -> impl Iterator<Item = &Value> {
    ["oneOf", "anyOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten()
}

fn kind(schema: &Value) -> String {
    if let Some(name) = referenced(schema) {
        return code(name);
    }
    match (&schema["type"], schema["enum"].as_array()) {
        (_, Some(values)) => code_list(values.iter().map(text)),
        (Value::String(name), _) if name == "array" => format!("array of {}", kind(&schema["items"])),
        (Value::String(name), _) => name.clone(),
        (Value::Array(names), _) => names.iter().map(text).collect::<Vec<_>>().join(" or "),
        _ => alternatives(schema).map(kind).collect::<Vec<_>>().join(" or "),
    }
}

fn schema(name: &str, schema: &Value) -> String {
    let rows = sorted(&schema["properties"]).into_iter().map(|(field, value)| {
        // The description of an optional reference is attached to one of its alternatives.
        let meaning =
            [value].into_iter().chain(alternatives(value)).find_map(|one| one["description"].as_str());
        let is_required = schema["required"].as_array().is_some_and(|all| all.contains(&field.into()));
        let meaning = description(&format!("{name}.{field}"), meaning.unwrap_or_default());
        [code(field), kind(value) + required(is_required), meaning]
    });
    let about = description(name, text(&schema["description"]));
    format!("### {name}\n\n{about}\n\n{}", table(["field", "type", "description"], rows))
}
