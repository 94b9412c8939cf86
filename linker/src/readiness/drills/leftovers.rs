//! What drills must undo: scratch topics, and failures that await their `restore` program. Each is noted in
//! the cache beforehand, so that a restarted service undoes it. If the cache is lost too, a scratch topic's
//! short retention still removes its records.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::removal::remove_topic;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::cache::Cache;
use towpath_plans::Side;
use towpath_plans::removal::{Basis, Removal, authorize};

use super::recovery::run;

const TOPICS: &str = "scratch-topics";
const FAILURES: &str = "unrestored-failures";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ScratchTopic {
    pub family: String,
    pub cluster: String,
    pub side: Side,
    pub name: String,
}

/// What may still have to be undone.
pub(crate) struct Leftovers(Mutex<Cache>);

impl Leftovers {
    pub fn new(cache: Cache) -> Leftovers {
        Leftovers(Mutex::new(cache))
    }

    pub fn noted(&self) -> BTreeSet<ScratchTopic> {
        self.0.lock().note(TOPICS).ok().flatten().unwrap_or_default()
    }

    pub(super) async fn note(&self, topic: &ScratchTopic) -> Result<(), LinkerError> {
        self.change(TOPICS, |noted| noted.insert(topic.clone()))?.flush().await
    }

    pub(super) fn forget(&self, topic: &ScratchTopic) -> Result<(), LinkerError> {
        self.change(TOPICS, |noted: &mut BTreeSet<ScratchTopic>| noted.remove(topic)).map(drop)
    }

    pub async fn delete(
        &self,
        topic: &ScratchTopic,
        config: &ServiceConfig,
        env: &Env,
    ) -> Result<(), LinkerError> {
        let cluster = Cluster::connect(config, &topic.cluster, topic.side, env).await?;
        let Some(permit) = authorize(&topic.name, Removal::Topic { ends: Vec::new() }, Basis::Scratch) else {
            return self.forget(topic);
        };
        match remove_topic(&cluster.client, &permit).await {
            Err(error) if error.code() != Some(ResponseError::UnknownTopicOrPartition) => {
                Err(LinkerError::cluster(topic.side, format!("delete topic {}", topic.name))(error))
            }
            _ => self.forget(topic),
        }
    }

    /// The family and the name of each failure that may not have been restored.
    pub fn unrestored(&self) -> BTreeSet<(String, String)> {
        self.0.lock().note(FAILURES).ok().flatten().unwrap_or_default()
    }

    pub(super) async fn note_failure(&self, family: &str, name: &str) -> Result<(), LinkerError> {
        self.change(FAILURES, |noted| noted.insert((family.to_owned(), name.to_owned())))?.flush().await
    }

    /// Runs the failure's `restore` program once: after an error, an operator must check the component.
    pub async fn restore(&self, family: &str, name: &str, config: &ServiceConfig) -> Result<(), LinkerError> {
        let restored = run(config.failures.get(name).map_or(&[], |failure| &failure.restore)).await;
        self.change(FAILURES, |noted: &mut BTreeSet<(String, String)>| {
            noted.remove(&(family.to_owned(), name.to_owned()))
        })?;
        restored
    }

    fn change<T: Ord + Serialize + DeserializeOwned>(
        &self,
        key: &str,
        change: impl FnOnce(&mut BTreeSet<T>) -> bool,
    ) -> Result<Cache, LinkerError> {
        let cache = self.0.lock();
        let mut noted = cache.note(key)?.unwrap_or_default();
        change(&mut noted);
        cache.set_note(key, &noted)?;
        Ok(cache.clone())
    }
}
