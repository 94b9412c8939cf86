//! A model of a Kafka Connect cluster, for faults and crashes. `integration/kafka/connectors.rs` runs real workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::server::{Model, PASSWORD, Request, Response, error};

pub struct Connector {
    pub config: Value,
    pub state: &'static str,
}

/// What happens to the next request whose method and last path segment are these.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// It has no effect, and no response.
    Lost(&'static str),
    /// It has its effect, and no response.
    Unanswered(&'static str),
    /// It fails with a message that repeats the request, as Connect's messages can.
    Rejected(&'static str),
    /// A stop times out and stays in the queue. It takes effect before the next stop, or after the next
    /// resume.
    QueuedStop,
}

/// Shared by both clusters.
#[derive(Default)]
pub struct Overlap {
    running: BTreeSet<String>,
    pub has_happened: bool,
}

#[derive(Default)]
pub struct Workers {
    pub kafka_cluster_id: String,
    pub connectors: BTreeMap<String, Connector>,
    /// By connector. They outlive it.
    pub offsets: BTreeMap<String, Vec<Value>>,
    pub fault: Option<Fault>,
    /// Every request fails.
    pub is_down: bool,
    pub has_queued_stop: bool,
    pub worker_id: String,
    /// The next connector that is resumed commits these offsets, is reported as running a few times, and
    /// fails.
    pub fails_at: Option<Vec<Value>>,
    pub polls_until_failure: Option<u8>,
    pub overlap: Arc<Mutex<Overlap>>,
}

impl Workers {
    pub fn set_state(&mut self, name: &str, state: &'static str) {
        let before = std::mem::replace(&mut self.connectors.get_mut(name).unwrap().state, state);
        let mut overlap = self.overlap.lock();
        if before != "RUNNING" && state == "RUNNING" {
            overlap.has_happened |= !overlap.running.insert(name.to_owned());
        } else if before == "RUNNING" && state != "RUNNING" {
            overlap.running.remove(name);
        }
    }

    pub fn create(&mut self, name: &str, config: Value, state: &'static str) {
        self.connectors.insert(name.to_owned(), Connector { config, state: "STOPPED" });
        self.set_state(name, state);
    }

    pub fn state(&self, name: &str) -> &'static str {
        self.connectors.get(name).map_or("absent", |connector| connector.state)
    }

    fn apply(&mut self, Request { method, path, body, .. }: Request<'_>) -> Response {
        match (method, path) {
            ("GET", []) => {
                Some((200, json!({ "version": "3.9.1", "kafka_cluster_id": self.kafka_cluster_id })))
            }
            ("PUT", ["connector-plugins", _, "config", "validate"]) => Some((200, json!({ "configs": [] }))),
            ("GET", ["connectors"]) => Some((200, json!(Vec::from_iter(self.connectors.keys())))),
            ("POST", ["connectors"]) => {
                let state = if body["initial_state"] == "STOPPED" { "STOPPED" } else { "RUNNING" };
                self.create(body["name"].as_str().unwrap(), body["config"].clone(), state);
                Some((201, body))
            }
            (_, ["connectors", name, ..]) if !self.connectors.contains_key(*name) => error(404, "not found"),
            ("DELETE", ["connectors", name]) => self.connectors.remove(*name).map(|_| (204, Value::Null)),
            ("GET", ["connectors", name, "config"]) => Some((200, self.connectors[*name].config.clone())),
            ("GET", ["connectors", name, "topics"]) => Some((200, json!({ *name: { "topics": [] } }))),
            ("GET", ["connectors", name, "status"]) => {
                if self.polls_until_failure == Some(0) {
                    self.set_state(name, "FAILED");
                }
                self.polls_until_failure = self.polls_until_failure.and_then(|polls| polls.checked_sub(1));
                let Connector { config, state } = &self.connectors[*name];
                let tasks = Vec::from_iter((*state != "STOPPED").then(|| json!({ "id": 0, "state": state })));
                let kind = if config["topics"].is_null() { "source" } else { "sink" };
                let trace =
                    format!("a.ConnectException: {PASSWORD}\nCaused by: java.sql.SQLException: {PASSWORD}");
                let trace = (*state == "FAILED").then_some(trace);
                let connector = json!({ "state": state, "worker_id": self.worker_id, "trace": trace });
                Some((200, json!({ "connector": connector, "tasks": tasks, "type": kind })))
            }
            ("PUT", ["connectors", name, action]) => {
                let states =
                    BTreeMap::from([("stop", "STOPPED"), ("pause", "PAUSED"), ("resume", "RUNNING")]);
                self.set_state(name, states[action]);
                if let Some(offsets) = self.fails_at.take_if(|_| *action == "resume") {
                    self.offsets.insert(name.to_string(), offsets);
                    self.polls_until_failure = Some(4);
                }
                if std::mem::take(&mut self.has_queued_stop) {
                    self.set_state(name, "STOPPED");
                }
                Some((202, Value::Null))
            }
            ("GET", ["connectors", name, "offsets"]) => {
                Some((200, json!({ "offsets": self.offsets.get(*name).cloned().unwrap_or_default() })))
            }
            ("PATCH", ["connectors", name, "offsets"]) if self.state(name) == "STOPPED" => {
                let offsets = self.offsets.entry(name.to_string()).or_default();
                for change in body["offsets"].as_array().unwrap() {
                    offsets.retain(|old| old["partition"] != change["partition"]);
                    offsets.extend(Some(change.clone()).filter(|change| !change["offset"].is_null()));
                }
                Some((200, json!({ "message": "altered" })))
            }
            _ => error(400, "Bad Request"),
        }
    }
}

impl Model for Workers {
    fn handle(&mut self, request: Request<'_>) -> Response {
        if self.is_down {
            return error(500, "Internal Server Error");
        }
        let name = format!("{} {}", request.method, request.path.last().unwrap_or(&""));
        let is_due = |fault: &mut Fault| match *fault {
            Fault::Lost(at) | Fault::Unanswered(at) | Fault::Rejected(at) => at == name,
            Fault::QueuedStop => name == "PUT stop",
        };
        match self.fault.take_if(is_due) {
            Some(Fault::Lost(_)) => None,
            Some(Fault::Unanswered(_)) => self.apply(request).and(None),
            Some(Fault::Rejected(_)) => error(500, &request.body.to_string()),
            Some(Fault::QueuedStop) => {
                self.has_queued_stop = true;
                error(500, "Request timed out")
            }
            None => self.apply(request),
        }
    }
}
