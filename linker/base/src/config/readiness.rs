//! The probes and the failure commands of the service configuration. Plans and requests only name them, so a
//! plan's author cannot make the service query another address or run another program.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_plans::model::RecordField;
use towpath_plans::readiness::FailureKind;
use towpath_wire::client::Secret;
use url::Url;

use super::{RestConfig, ServiceConfig};
use crate::error::LinkerError;

/// The placeholder for the entity in a template.
pub const ENTITY: &str = "{entity}";
/// A JSON string that is replaced by the entity as a number.
pub const ENTITY_AS_NUMBER: &str = "{entity:number}";

/// How to read the event time of an entity's latest features. Exactly one of `redis` and `http` is required.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProbeConfig {
    /// Where a record has its entity: `key`, `header:NAME`, a JSON pointer into the value, or `key:` and a
    /// pointer into the key. If unset, this is the key.
    pub entity: Option<RecordField>,
    /// The topics whose records update the features. If the list is empty, all of the group's topics do.
    #[serde(default)]
    pub topics: Vec<String>,
    /// Samples only records whose fields have these values, such as `/type: click`. Set it if the application
    /// skips other records.
    #[serde(default)]
    pub only: BTreeMap<RecordField, String>,
    /// Reads from Redis.
    pub redis: Option<RedisProbeConfig>,
    /// Sends an HTTP request.
    pub http: Option<HttpProbeConfig>,
}

/// A probe of Redis. Exactly one of `feast` and `key` is required.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisProbeConfig {
    /// `redis://HOST:PORT/DATABASE`, or `rediss://` for TLS, without credentials. For a Redis Cluster, this
    /// is any node.
    pub url: String,
    /// The ACL user.
    pub username: Option<String>,
    /// The password.
    pub password: Option<Secret>,
    /// A PEM file with the CA certificates for `rediss://`. If unset, the system's trust store is used.
    pub ca: Option<PathBuf>,
    /// Reads a feature view in the layout of Feast's online store.
    pub feast: Option<FeastConfig>,
    /// The template of the entity's key, such as `user:{entity}`.
    pub key: Option<String>,
    /// The hash field of `key` that has the event time. If unset, `key` is read as a string.
    pub field: Option<String>,
    /// A JSON pointer to the event time, if the value of `key` is a JSON document.
    pub pointer: Option<String>,
}

/// A feature view with one entity.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeastConfig {
    /// The `project` of `feature_store.yaml`.
    pub project: String,
    /// The name of the feature view.
    pub view: String,
    /// The join key of the view's entity, such as `user_id`.
    pub join_key: String,
    /// The entity's value type. If unset, this is `string`.
    pub value_type: Option<FeastValueType>,
    /// The `entity_key_serialization_version` of `feature_store.yaml`: 2 or 3. If unset, this is 3.
    pub key_version: Option<u8>,
}

/// The type of a Feast entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FeastValueType {
    String,
    Bytes,
    Int32,
    Int64,
}

/// A probe of an HTTP API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpProbeConfig {
    /// The server and its credentials.
    pub server: RestConfig,
    /// The template of the path and the query, such as `/features/{entity}?debug=true`, without
    /// percent-encoding.
    pub path: String,
    /// The template of a JSON body, which makes the request a POST. The string `{entity:number}` becomes a
    /// number.
    pub body: Option<Value>,
    /// A JSON pointer to the event time in the response.
    pub pointer: String,
}

/// A failure that `towpath drill recovery --run NAME` causes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailureConfig {
    /// The component that fails: `broker`, `consumer`, `connector` or `processor`.
    pub kind: FailureKind,
    /// The program that causes the failure, and its arguments. The service runs it without a shell, for at
    /// most a minute.
    pub command: Vec<String>,
    /// The program that ends the failure, and its arguments. It also runs if the drill is aborted. Omit it if
    /// a supervisor restarts the component.
    #[serde(default)]
    pub restore: Vec<String>,
    /// The time between the two programs. If unset, `restore` runs immediately.
    pub restore_after_ms: Option<u64>,
}

/// Checks the probes and the failures. `file` names the configuration in errors.
pub(crate) fn check(config: &ServiceConfig, file: &str) -> Result<(), LinkerError> {
    let invalid = |key: String, (problem, fix): (&str, &str)| LinkerError::Config {
        place: format!("{file}: {key}"),
        problem: problem.into(),
        fix: fix.into(),
    };
    for (name, probe) in &config.probes {
        probe.check().map_err(|fault| invalid(format!("probes.{name}"), fault))?;
    }
    match config.failures.iter().find(|(_, failure)| failure.command.is_empty()) {
        Some((name, _)) => Err(invalid(
            format!("failures.{name}"),
            ("command is empty", "list the program and its arguments"),
        )),
        None => Ok(()),
    }
}

/// A problem and its fix.
type Fault = (&'static str, &'static str);

fn require(holds: bool, problem: &'static str, fix: &'static str) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err((problem, fix)) }
}

fn check_pointer(pointer: &str) -> Result<(), Fault> {
    require(
        pointer.is_empty() || pointer.starts_with('/'),
        "pointer is not a JSON pointer",
        "write it as /field/0/field",
    )
}

impl ProbeConfig {
    fn check(&self) -> Result<(), Fault> {
        const ADD_ENTITY: &str = "write {entity} where the sampled record's entity belongs";
        require(
            self.entity != Some(RecordField::Timestamp),
            "a timestamp is no entity",
            "use key, header:NAME or a JSON pointer",
        )?;
        match (&self.redis, &self.http) {
            (Some(redis), None) => {
                let url = Url::parse(&redis.url)
                    .ok()
                    .filter(|url| matches!(url.scheme(), "redis" | "rediss") && url.has_host());
                let url = url.ok_or((
                    "redis.url is not a Redis URL",
                    "write it as redis://HOST:PORT or rediss://HOST:PORT",
                ))?;
                let is_plain = url.username().is_empty() && url.password().is_none() && url.query().is_none();
                require(
                    is_plain,
                    "redis.url contains credentials or a query",
                    "set username and password instead",
                )?;
                require(
                    redis.ca.is_none() || url.scheme() == "rediss",
                    "ca has no effect without TLS",
                    "use rediss://",
                )?;
                match (&redis.feast, &redis.key) {
                    (Some(feast), None) => {
                        let is_alone = redis.field.is_none() && redis.pointer.is_none();
                        require(is_alone, "field and pointer do not apply to feast", "remove them")?;
                        require(
                            matches!(feast.key_version, None | Some(2 | 3)),
                            "key_version is not supported",
                            "use 2 or 3",
                        )
                    }
                    (None, Some(key)) => {
                        let has_entity = [Some(key), redis.field.as_ref()]
                            .into_iter()
                            .flatten()
                            .any(|text| text.contains(ENTITY));
                        require(has_entity, "redis.key does not contain the entity", ADD_ENTITY)?;
                        redis.pointer.as_deref().map_or(Ok(()), check_pointer)
                    }
                    _ => Err(("redis needs exactly one of feast and key", "set one of them")),
                }
            }
            (None, Some(http)) => {
                let templates = format!("{}{}", http.path, http.body.clone().unwrap_or_default());
                let has_entity = templates.contains(ENTITY) || templates.contains(ENTITY_AS_NUMBER);
                require(has_entity, "neither http.path nor http.body contains the entity", ADD_ENTITY)?;
                check_pointer(&http.pointer)
            }
            _ => Err(("a probe needs exactly one of redis and http", "set one of them")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_probe_is_rejected_without_repeating_its_password() {
        let parse = |probe: &str| {
            ServiceConfig::parse(
                &format!("{{clusters: {{}}, store: s, data: d, probes: {{p: {probe}}}}}"),
                "f",
            )
        };
        parse("{redis: {url: 'redis://localhost', key: 'u:{entity}'}, only: {/type: click}}").unwrap();
        for (probe, problem) in [
            ("{}", "exactly one of redis and http"),
            ("{redis: {url: 'redis://:hunter2@localhost', key: '{entity}'}}", "contains credentials"),
            ("{redis: {url: 'localhost:6379', key: '{entity}'}}", "not a Redis URL"),
            ("{redis: {url: 'redis://localhost', key: user}}", "does not contain the entity"),
            (
                "{http: {server: {url: 'http://localhost'}, path: '/{entity}', pointer: a.b}}",
                "not a JSON pointer",
            ),
            ("{entity: user_id}", "a JSON pointer such as"),
        ] {
            let error = parse(probe).unwrap_err().to_string();
            assert!(error.contains(problem) && !error.contains("hunter2"), "{error}");
        }
    }
}
