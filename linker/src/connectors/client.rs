//! The requests to one Kafka Connect cluster: stopping a connector and its offsets (KIP-875), and creating it
//! stopped (KIP-980).
//!
//! Configs and source offsets can contain secrets, so their types have no `Debug`, and Connect's error
//! messages are never passed on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::ConnectorTarget;
use towpath_wire::client::TopicPartition;

use super::config::{Config, class, has};
use super::strimzi::Strimzi;
use crate::rest::{Response, Rest, RestConfig};

/// A worker gives up on a request after 90 s.
const REQUEST_MAX: Duration = Duration::from_secs(100);
/// A worker responds with 409 while its cluster rebalances.
const REBALANCE_MAX: Duration = Duration::from_secs(30);
const REBALANCE_AGAIN: Duration = Duration::from_millis(250);

const EXACTLY_ONCE: &str = "exactly.once.support";
/// From `DistributedHerder`.
const NO_EXACTLY_ONCE: &str = "does not have exactly-once source support enabled";

/// The state of a connector and its tasks.
#[derive(Deserialize)]
pub(super) struct Status {
    connector: State,
    #[serde(default)]
    tasks: Vec<State>,
    #[serde(default, rename = "type")]
    pub kind: String,
}

#[derive(Deserialize)]
struct State {
    state: String,
    worker_id: Option<String>,
    trace: Option<String>,
}

impl Status {
    /// The connector's state, or `FAILED` if a task has failed.
    pub fn word(&self) -> &str {
        self.tasks.iter().find(|task| task.state == "FAILED").unwrap_or(&self.connector).state.as_str()
    }

    /// ` with CLASS` for the innermost exception of a failure, or nothing. Its message can contain a secret.
    pub fn cause(&self) -> String {
        let trace = self.tasks.iter().chain([&self.connector]).find_map(|state| state.trace.as_deref());
        let innermost =
            trace.and_then(|trace| trace.rsplit("\nCaused by: ").next()?.split([':', '\n']).next());
        let is_class = |name: &&str| {
            (name.ends_with("Exception") || name.ends_with("Error"))
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "._$".contains(c))
        };
        innermost.filter(is_class).map(|name| format!(" with {name}")).unwrap_or_default()
    }

    pub fn is_stopped(&self) -> bool {
        self.connector.state == "STOPPED" && self.tasks.is_empty()
    }

    pub fn has_running_tasks(&self) -> bool {
        !self.tasks.is_empty() && self.tasks.iter().all(|task| task.state == "RUNNING")
    }

    /// `None` while the connector is `UNASSIGNED` or `RESTARTING`, which hides whether it is paused.
    pub fn target(&self) -> Option<ConnectorTarget> {
        match self.connector.state.as_str() {
            "STOPPED" => Some(ConnectorTarget::Stopped),
            "PAUSED" => Some(ConnectorTarget::Paused),
            "RUNNING" | "FAILED" => Some(ConnectorTarget::Running),
            _ => None,
        }
    }
}

/// One partition's offset. A null offset deletes it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Offset {
    pub partition: Value,
    pub offset: Value,
}

impl Offset {
    /// The partition and the committed offset of a sink.
    pub fn of_sink(&self) -> Option<(TopicPartition, i64)> {
        let index = i32::try_from(self.partition["kafka_partition"].as_i64()?).ok()?;
        let id = TopicPartition::new(self.partition["kafka_topic"].as_str()?, index);
        Some((id, self.offset["kafka_offset"].as_i64()?))
    }
}

/// Whether two lists have the same offsets, in any order.
pub(super) fn are_same(one: &[Offset], other: &[Offset]) -> bool {
    one.len() == other.len() && one.iter().all(|offset| other.contains(offset))
}

pub(super) struct Connect {
    pub rest: Rest,
    env: Env,
}

impl Connect {
    pub fn new(config: &RestConfig, cluster: &str, name: &str, side: Side, env: &Env) -> Connect {
        let rest = Rest::new(config, format!("clusters.{cluster}.connect.{name}"), side, REQUEST_MAX);
        Connect { rest, env: env.clone() }
    }

    /// Checks that the workers run on the Kafka cluster `cluster_id`, and can create a connector without
    /// starting it.
    pub async fn check(&self, cluster_id: &str) -> Result<(), LinkerError> {
        #[derive(Deserialize)]
        struct Server {
            version: String,
            kafka_cluster_id: String,
        }
        let Server { version, kafka_cluster_id } =
            self.rest.parse(self.send(Method::GET, &[], None).await?)?;
        if kafka_cluster_id != cluster_id {
            let problem = format!("the workers run on Kafka cluster {kafka_cluster_id}, not on {cluster_id}");
            return Err(self.rest.error(problem, "correct the `url` in the service configuration"));
        }
        if !can_create_stopped(&version) {
            let problem = format!("version {version} cannot create a stopped connector (KIP-980)");
            let fix = "upgrade the workers to Apache Kafka 3.7 or later; or remove the connector from the plan's `connectors`, \
                       and list a sink's group under `groups`";
            return Err(self.rest.error(problem, fix));
        }
        Ok(())
    }

    pub async fn names(&self) -> Result<Vec<String>, LinkerError> {
        Ok(self.get(&["connectors"]).await?.unwrap_or_default())
    }

    /// `None` if the connector does not exist.
    pub async fn config(&self, connector: &str) -> Result<Option<Config>, LinkerError> {
        self.get(&["connectors", connector, "config"]).await
    }

    /// `None` also for a moment after the connector was created.
    pub async fn status(&self, connector: &str) -> Result<Option<Status>, LinkerError> {
        self.get(&["connectors", connector, "status"]).await
    }

    /// The topics that the connector has used (KIP-558). Workers that do not track topics deny the request.
    pub async fn active_topics(&self, connector: &str) -> Result<BTreeSet<String>, LinkerError> {
        #[derive(Deserialize)]
        struct Active {
            topics: BTreeSet<String>,
        }
        let found = self.get::<BTreeMap<String, Active>>(&["connectors", connector, "topics"]).await;
        let found = found.map_err(|error| {
            let (problem, fix) = error.message_and_fix();
            LinkerError::refused(problem, format!("{fix}; the workers need topic.tracking.enable=true"))
        })?;
        Ok(found.into_iter().flatten().flat_map(|(_, active)| active.topics).collect())
    }

    /// The keys of `config` that the workers reject.
    pub async fn invalid_keys(&self, config: &Config) -> Result<Vec<String>, LinkerError> {
        let errors = self.validate(config).await?;
        Ok(errors.into_iter().filter(|(_, errors)| !errors.is_empty()).map(|(key, _)| key).collect())
    }

    /// Whether the workers have `exactly.once.source.support=enabled`. No request returns their settings, but
    /// they name this one when they validate a source connector that requires it.
    pub async fn is_exactly_once(&self, config: &Config) -> Result<bool, LinkerError> {
        if has(config, EXACTLY_ONCE, "required") {
            return Ok(true);
        }
        let mut requiring = config.clone();
        requiring.insert(EXACTLY_ONCE.to_owned(), "required".to_owned());
        let errors = self.validate(&requiring).await?;
        Ok(errors
            .get(EXACTLY_ONCE)
            .is_some_and(|errors| !errors.iter().any(|error| error.contains(NO_EXACTLY_ONCE))))
    }

    /// Workers show their names only in the status of a connector, so another connector is queried if this
    /// one does not exist yet.
    pub async fn strimzi(&self, connector: &str) -> Option<Strimzi> {
        let of_worker = async {
            let status = match self.status(connector).await.ok()? {
                Some(status) => status,
                None => self.status(self.names().await.ok()?.first()?).await.ok()??,
            };
            Strimzi::of_worker(&status.connector.worker_id?)
        };
        of_worker.await.or_else(|| Strimzi::of_url(self.rest.url()))
    }

    /// How a user gives the connector this state.
    pub async fn instruction(&self, connector: &str, target: ConnectorTarget) -> String {
        let by_rest = format!("PUT {}/connectors/{connector}/{}", self.rest.url(), action(target));
        let Some(strimzi) = self.strimzi(connector).await else { return by_rest };
        let by_resource = strimzi.set_state(connector, target);
        // The operator does not change the state of a failed connector.
        let has_failed =
            matches!(self.status(connector).await, Ok(Some(status)) if status.connector.state == "FAILED");
        if has_failed { format!("{by_resource} and {by_rest}") } else { by_resource }
    }

    /// The error messages of each key.
    async fn validate(&self, config: &Config) -> Result<BTreeMap<String, Vec<String>>, LinkerError> {
        let class = class(config);
        let path = ["connector-plugins", class, "config", "validate"];
        let response = self.send(Method::PUT, &path, Some(&json!(config))).await?;
        if !response.status.is_success() {
            let problem =
                format!("the workers cannot validate a connector of class {class}: {}", response.status);
            return Err(self
                .rest
                .error(problem, "install the connector's plugin and config providers on these workers"));
        }
        let values = response.json["configs"].as_array().into_iter().flatten().map(|one| &one["value"]);
        let errors =
            |value: &Value| value["errors"].as_array().into_iter().flatten().map(Value::to_string).collect();
        Ok(values.filter_map(|value| Some((value["name"].as_str()?.to_owned(), errors(value)))).collect())
    }

    pub async fn create_stopped(&self, connector: &str, config: &Config) -> Result<(), LinkerError> {
        let body = json!({ "name": connector, "config": config, "initial_state": "STOPPED" });
        self.change(Method::POST, &["connectors"], Some(&body)).await
    }

    pub async fn delete(&self, connector: &str) -> Result<(), LinkerError> {
        self.change(Method::DELETE, &["connectors", connector], None).await
    }

    /// Returns before the connector has the state.
    pub async fn set_target(&self, connector: &str, target: ConnectorTarget) -> Result<(), LinkerError> {
        self.change(Method::PUT, &["connectors", connector, action(target)], None).await
    }

    pub async fn offsets(&self, connector: &str) -> Result<Vec<Offset>, LinkerError> {
        #[derive(Deserialize)]
        struct Offsets {
            offsets: Vec<Offset>,
        }
        let response = self.send(Method::GET, &["connectors", connector, "offsets"], None).await?;
        let Offsets { mut offsets } = self.rest.parse(response)?;
        offsets.retain(|one| !one.offset.is_null());
        Ok(offsets)
    }

    /// Gives a stopped connector exactly these offsets: others remain from its earlier runs, and are deleted.
    pub async fn replace_offsets(&self, connector: &str, offsets: &[Offset]) -> Result<(), LinkerError> {
        let mut stale = self.offsets(connector).await?;
        stale.retain(|old| !offsets.iter().any(|new| new.partition == old.partition));
        let deleted = stale.into_iter().map(|old| Offset { offset: Value::Null, ..old });
        let changes: Vec<Offset> = deleted.chain(offsets.iter().cloned()).collect();
        // Connect rejects an empty list.
        if changes.is_empty() {
            return Ok(());
        }
        self.change(
            Method::PATCH,
            &["connectors", connector, "offsets"],
            Some(&json!({ "offsets": changes })),
        )
        .await
    }

    async fn get<T: DeserializeOwned>(&self, path: &[&str]) -> Result<Option<T>, LinkerError> {
        let response = self.send(Method::GET, path, None).await?;
        if response.status == StatusCode::NOT_FOUND && response.json["error_code"].is_u64() {
            Ok(None)
        } else {
            self.rest.parse(response).map(Some)
        }
    }

    async fn change(&self, method: Method, path: &[&str], body: Option<&Value>) -> Result<(), LinkerError> {
        self.rest.parse::<IgnoredAny>(self.send(method, path, body).await?).map(drop)
    }

    async fn send(
        &self,
        method: Method,
        path: &[&str],
        body: Option<&Value>,
    ) -> Result<Response, LinkerError> {
        let until = self.env.elapsed() + REBALANCE_MAX;
        loop {
            let response = self.rest.send_retrying(&self.env, method.clone(), path, &[], body).await?;
            if response.status != StatusCode::CONFLICT || self.env.elapsed() >= until {
                return Ok(response);
            }
            self.env.sleep(REBALANCE_AGAIN).await;
        }
    }
}

fn action(target: ConnectorTarget) -> &'static str {
    match target {
        ConnectorTarget::Running => "resume",
        ConnectorTarget::Paused => "pause",
        ConnectorTarget::Stopped => "stop",
    }
}

/// Confluent Platform 7.7 contains Apache Kafka 3.7.
fn can_create_stopped(version: &str) -> bool {
    let mut numbers = version.split(['.', '-']).map(|number| number.parse::<u32>().unwrap_or(0));
    let is_confluent = version.ends_with("-ccs") || version.ends_with("-ce");
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= if is_confluent { (7, 7) } else { (3, 7) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_workers_with_kip_980_are_accepted() {
        assert!(["3.7.0", "3.10.1", "4.0.0", "7.7.1-ccs", "8.0.0-ce"].into_iter().all(can_create_stopped));
        assert!(!["3.6.2", "2.8.2", "7.6.0-ccs", "6.2.0-ce", "unknown"].into_iter().any(can_create_stopped));
    }
}
