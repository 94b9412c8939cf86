//! A model of one context of Confluent Schema Registry, after `KafkaSchemaRegistry.register` and `setMode`
//! and its REST resources.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};

use super::server::{Model, Request, Response, error};

#[derive(Clone, Debug, PartialEq)]
pub struct Version {
    pub id: u64,
    /// `schema`, and `schemaType` and `references` if it has them.
    pub content: Value,
    pub is_deleted: bool,
}

#[derive(Default)]
pub struct Registry {
    pub versions: BTreeMap<(String, u64), Version>,
    /// The subjects whose own mode is IMPORT.
    pub importing: BTreeSet<String>,
    pub compatibility: BTreeMap<String, String>,
    /// It accepts an import and assigns an id of its own, as Karapace does.
    pub ignores_ids: bool,
    /// As Karapace, it has no route that sets a mode, and none for GUIDs.
    pub lacks_routes: bool,
    /// `mode.mutability=false`.
    pub has_fixed_modes: bool,
    /// The settings of each subject besides its compatibility level.
    pub settings: BTreeMap<String, Value>,
    /// How many of the next requests get a 429.
    pub throttled: usize,
    pub latency: Duration,
    pub is_down: bool,
    pub changes: usize,
}

/// The GUID of the schema with this id, in the tests.
pub fn guid(id: u8) -> [u8; 16] {
    let mut guid = [0; 16];
    guid[15] = id;
    guid
}

impl Registry {
    pub fn add(&mut self, subject: &str, version: u64, id: u64, content: Value) {
        self.versions.insert((subject.to_owned(), version), Version { id, content, is_deleted: false });
    }

    fn by_id(&self, id: u64) -> Option<&Value> {
        self.versions.values().find(|version| version.id == id).map(|version| &version.content)
    }

    fn numbers(&self, subject: &str, with_deleted: bool) -> Vec<u64> {
        let of_subject = self.versions.iter().filter(|((name, _), _)| name == subject);
        of_subject
            .filter(|(_, one)| with_deleted || !one.is_deleted)
            .map(|((_, number), _)| *number)
            .collect()
    }

    fn import(&mut self, subject: &str, mut content: Value) -> Response {
        let mut take = |key| content.as_object_mut().unwrap().remove(key).unwrap().as_u64().unwrap();
        let (id, version) = (take("id"), take("version"));
        if !self.importing.contains(subject) {
            return error(42205, "Subject is not in import mode");
        }
        let is_missing = |reference: &Value| {
            let key =
                (reference["subject"].as_str().unwrap().to_owned(), reference["version"].as_u64().unwrap());
            !self.versions.contains_key(&key)
        };
        if content["references"].as_array().is_some_and(|references| references.iter().any(is_missing)) {
            return error(42201, "Invalid schema");
        }
        let id = if self.ignores_ids { 1_000 + self.versions.len() as u64 } else { id };
        if self.by_id(id).is_some_and(|present| *present != content) {
            return error(42205, "Overwrite new schema with id is not permitted");
        }
        self.add(subject, version, id, content);
        Some((200, json!({ "id": id })))
    }
}

impl Model for Registry {
    fn latency(&self) -> Duration {
        self.latency
    }

    fn handle(&mut self, Request { method, path, query, body }: Request<'_>) -> Response {
        if self.is_down {
            return error(50001, "Error in the backend data store");
        }
        if self.throttled > 0 {
            self.throttled -= 1;
            return error(429, "Too Many Requests");
        }
        match (method, path) {
            ("PUT", ["mode", ..]) if self.lacks_routes => return Some((405, json!("Method Not Allowed"))),
            (_, ["schemas", "guids", ..]) if self.lacks_routes => return Some((404, json!("Not Found"))),
            ("PUT", ["mode", ..]) if self.has_fixed_modes => {
                return error(42205, "Mode changes are not allowed");
            }
            _ => {}
        }
        self.changes += usize::from(method != "GET" && path != ["mode", "towpath-import-check"]);
        let flag = |name: &str| query.get(name).is_some_and(|value| value == "true");
        let found =
            |value: Option<Value>, code| value.map_or(error(code, "not found"), |value| Some((200, value)));
        let id_of = |guid: &str| u64::from_str_radix(&guid.replace('-', ""), 16).unwrap_or(0);
        let (is_in_context, path) = match path {
            ["contexts", _, rest @ ..] => (true, rest),
            _ => (false, path),
        };
        // Only the default context falls back to other subjects.
        if let (true, ["schemas", "ids", id, ..], Some(subject)) = (is_in_context, path, query.get("subject"))
            && !self.versions.iter().any(|((name, _), one)| name == subject && one.id.to_string() == *id)
        {
            return error(40403, "not found");
        }
        let settings =
            path.get(1).and_then(|subject| self.settings.get(*subject)).cloned().unwrap_or_default();
        let mut path = path.to_vec();
        if let (["subjects", subject, ..], Some(original)) = (path.as_mut_slice(), settings["alias"].as_str())
        {
            *subject = original;
        }
        match (method, path.as_slice()) {
            ("GET", ["subjects"]) => {
                let listed = self.versions.iter().filter(|(_, one)| flag("deleted") || !one.is_deleted);
                let listed: BTreeSet<_> = listed.map(|((subject, _), _)| subject).collect();
                let offset = query.get("offset").map_or(0, |offset| offset.parse().unwrap());
                Some((200, json!(Vec::from_iter(listed.into_iter().skip(offset).take(1_000)))))
            }
            ("GET", ["subjects", subject, "versions"]) => {
                let numbers = self.numbers(subject, flag("deleted"));
                found((!numbers.is_empty()).then(|| json!(numbers)), 40401)
            }
            ("GET", ["subjects", subject, "versions", number]) => {
                let number: u64 = number.parse().ok().or(self.numbers(subject, false).pop()).unwrap_or(0);
                let version = self.versions.get(&(subject.to_string(), number));
                let version =
                    version.filter(|version| flag("deleted") || !version.is_deleted).map(|version| {
                        let mut content = version.content.clone();
                        content["id"] = version.id.into();
                        content["version"] = number.into();
                        content
                    });
                found(version, 40402)
            }
            ("POST", ["subjects", subject, "versions"]) => self.import(subject, body),
            ("DELETE", ["subjects", subject, "versions", number]) if flag("permanent") => {
                let key = (subject.to_string(), number.parse().unwrap());
                if !self.versions[&key].is_deleted {
                    return error(40407, "was not deleted first before being permanently deleted");
                }
                self.versions.remove(&key).map(|_| (200, json!(key.1)))
            }
            ("DELETE", ["subjects", subject, "versions", number]) => {
                self.versions.get_mut(&(subject.to_string(), number.parse().unwrap())).unwrap().is_deleted =
                    true;
                Some((200, json!(1)))
            }
            ("GET", ["schemas", "ids", id]) => found(self.by_id(id.parse().unwrap()).cloned(), 40403),
            ("GET", ["schemas", "ids", id, "versions"]) => {
                let id = id.parse().unwrap();
                let users = self
                    .versions
                    .iter()
                    .filter(|(_, one)| one.id == id && (flag("deleted") || !one.is_deleted));
                let users =
                    users.map(|((subject, version), _)| json!({ "subject": subject, "version": version }));
                found(self.by_id(id).map(|_| users.collect()), 40403)
            }
            ("GET", ["schemas", "guids", guid]) => found(self.by_id(id_of(guid)).cloned(), 40403),
            ("GET", ["schemas", "guids", guid, "ids"]) => Some((
                200,
                json!(Vec::from_iter(
                    self.by_id(id_of(guid)).map(|_| json!({ "context": ".", "id": id_of(guid) }))
                )),
            )),
            ("GET", ["config", subject]) => {
                let level = self.compatibility.get(*subject).map(String::as_str);
                let level = level.or(flag("defaultToGlobal").then_some("BACKWARD"));
                let mut config = settings.clone();
                config["compatibilityLevel"] = json!(level);
                found(level.map(|_| config), 40408)
            }
            ("PUT", ["config", subject]) => {
                for (key, value) in body.as_object().unwrap() {
                    if key == "compatibility" {
                        self.compatibility.insert(subject.to_string(), value.as_str().unwrap().into());
                    } else {
                        self.settings.entry(subject.to_string()).or_default()[key] = value.clone();
                    }
                }
                Some((200, body))
            }
            ("GET", ["mode", subject]) => {
                let mode = self.importing.contains(*subject).then_some("IMPORT");
                found(
                    mode.or(flag("defaultToGlobal").then_some("READWRITE"))
                        .map(|mode| json!({ "mode": mode })),
                    40409,
                )
            }
            ("PUT", ["mode", subject]) if !flag("force") && !self.numbers(subject, false).is_empty() => {
                error(42205, "Cannot import since found existing subjects")
            }
            ("PUT", ["mode", subject]) => {
                self.importing.insert(subject.to_string());
                Some((200, body))
            }
            ("DELETE", ["mode", subject]) => {
                found(self.importing.remove(*subject).then(|| json!({ "mode": "IMPORT" })), 40401)
            }
            _ => error(404, "HTTP 404 Not Found"),
        }
    }
}
