//! Creates a mirror topic that is as durable as its source topic, with as many of the source's configs as the
//! target accepts.
//!
//! A target may not know a config, or have a policy against its value (KIP-108), and its error does not
//! reliably name the config. Requests with `validate_only` find the config, and their results also serve the
//! link's other topics. The next comparison of configs reports what is missing.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::model::format_count;
use towpath_wire::client::admin::{NewTopic, TopicDefaults, create_topic, create_topics, topic_defaults};
use towpath_wire::client::{Client, ClientError};

use super::mutations::Mutations;
use crate::link::configs::durability::SourceDurability;
use crate::link::configs::settings::{OWN_CONFIGS, RETAINING};
use crate::link::rejections::{Rejections, is_rejection};

const DEFAULTS_AGE_MAX: Duration = Duration::from_secs(600);

/// A mirror topic that is to be created.
pub(crate) struct WantedTopic {
    pub topic: NewTopic,
    /// `None` if the target does not rely on replicas.
    pub durability: Option<SourceDurability>,
}

/// Creates the topics of one link. It outlives a failed start of the link, so that the next start respects
/// what the target responded.
#[derive(Default)]
pub struct TopicCreator {
    pub(crate) mutations: Mutations,
    /// With the time of the request, on the monotonic clock.
    defaults: Mutex<Option<(Duration, TopicDefaults)>>,
    rejected_topics: Rejections<NewTopic>,
    /// The configs, with their values, that a search has omitted.
    omitted: Mutex<BTreeSet<(String, String)>>,
    /// The results of validations, for topics without their names. A valid topic uses quota, so a search that
    /// the quota interrupts would never end if it started from scratch.
    valid: Mutex<BTreeSet<NewTopic>>,
    invalid: Rejections<NewTopic>,
}

impl TopicCreator {
    /// # Errors
    /// The target does not respond, throttles the link, or rejects the topic whichever optional configs are
    /// omitted.
    pub(crate) async fn create(&self, target: &Client, wanted: &WantedTopic) -> Result<(), LinkerError> {
        let topic = &wanted.topic;
        let mut outcome = self.rejected_topics.check(topic, target.env().elapsed());
        if outcome.is_ok() {
            outcome = Box::pin(self.create_most_durable(target, wanted)).await;
            self.rejected_topics.record(topic.clone(), &outcome, target.env().elapsed());
        }
        let Err(error) = outcome else { return Ok(()) };
        let what = format!("create mirror topic {}", topic.name);
        if !is_rejection(&error) {
            return Err(LinkerError::cluster(Side::Target, what)(error));
        }
        Err(LinkerError::Answer {
            side: Side::Target,
            problem: format!("{what}: {error}"),
            fix: format!(
                "create {} on the target as its policy requires, empty, with {}, and with a retention that keeps the records that you need; then link again",
                topic.name,
                format_count(topic.partitions as usize, "partition")
            ),
        })
    }

    /// Releases what the next comparison does not need.
    pub(super) fn end_comparison(&self, now: Duration) {
        self.mutations.disconnect();
        self.rejected_topics.prune(now);
        self.invalid.prune(now);
    }

    async fn create_most_durable(&self, target: &Client, wanted: &WantedTopic) -> Result<(), ClientError> {
        let Some(durability) = &wanted.durability else {
            let defaults = TopicDefaults::default();
            return match self.create_accepted_part(target, &wanted.topic, &defaults).await {
                // A bundled broker before 0.6 applies `strict_replication_factor` to mirror topics too.
                Err(error) if error.code() == Some(ResponseError::InvalidReplicationFactor) => {
                    let topic = NewTopic { replication_factor: -1, ..wanted.topic.clone() };
                    self.create_accepted_part(target, &topic, &defaults).await
                }
                outcome => outcome,
            };
        };
        let defaults = self.defaults(target, &wanted.topic.name).await?;
        let mut outcome = Ok(());
        for topic in durability.candidates(&wanted.topic, &defaults, target.brokers().len()) {
            outcome = self.create_accepted_part(target, &topic, &defaults).await;
            if !outcome.as_ref().is_err_and(may_concern_replicas) {
                break;
            }
        }
        outcome
    }

    async fn defaults(&self, target: &Client, name: &str) -> Result<TopicDefaults, ClientError> {
        let now = target.env().elapsed();
        if let Some((at, defaults)) = &*self.defaults.lock()
            && now < *at + DEFAULTS_AGE_MAX
        {
            return Ok(defaults.clone());
        }
        let request = |client| async move { topic_defaults(&client, name).await };
        let defaults = match self.mutations.send(target, request).await {
            Err(error)
                if may_concern_replicas(&error) || error.code() == Some(ResponseError::InvalidPartitions) =>
            {
                TopicDefaults::default()
            }
            outcome => outcome?,
        };
        *self.defaults.lock() = Some((now, defaults.clone()));
        Ok(defaults)
    }

    /// The whole topic comes first, because a config may be invalid only in combination with another one. A
    /// rejected request uses no quota.
    async fn create_accepted_part(
        &self,
        target: &Client,
        whole: &NewTopic,
        defaults: &TopicDefaults,
    ) -> Result<(), ClientError> {
        let mut outcome = self.send(target, whole).await;
        if !outcome.as_ref().is_err_and(is_rejection) {
            return outcome;
        }
        let mut likely = whole.clone();
        likely.configs.retain(|key, value| {
            let is_known = defaults.configs.is_empty() || defaults.configs.contains_key(key);
            is_required(key) || (is_known && !self.omitted.lock().contains(&(key.clone(), value.clone())))
        });
        if likely != *whole {
            outcome = self.send(target, &likely).await;
            if !outcome.as_ref().is_err_and(is_rejection) {
                return outcome;
            }
        }
        // A validation uses quota for each partition. But a policy may require more than one partition.
        for partitions in BTreeSet::from([1, whole.partitions]) {
            let Some(part) = self.search(target, &NewTopic { partitions, ..likely.clone() }).await? else {
                continue;
            };
            let part = NewTopic { partitions: whole.partitions, ..part };
            outcome = self.send(target, &part).await;
            if !outcome.as_ref().is_err_and(is_rejection) {
                let omitted = likely.configs.into_iter().filter(|(key, _)| !part.configs.contains_key(key));
                self.omitted.lock().extend(omitted);
                break;
            }
        }
        if outcome.as_ref().is_err_and(is_rejection) {
            // The policy may have changed since these validations.
            self.valid.lock().clear();
        }
        outcome
    }

    async fn send(&self, target: &Client, topic: &NewTopic) -> Result<(), ClientError> {
        self.mutations.send(target, |client| async move { create_topic(&client, topic.clone()).await }).await
    }

    /// `rejected` without the optional configs that the target rejects. `None` if omitting configs does not
    /// help.
    async fn search(&self, target: &Client, rejected: &NewTopic) -> Result<Option<NewTopic>, ClientError> {
        let optional: Vec<(String, String)> =
            rejected.configs.clone().into_iter().filter(|(key, _)| !is_required(key)).collect();
        let mut accepted = rejected.clone();
        accepted.configs.retain(|key, _| is_required(key));
        if !self.is_valid(target, &accepted).await? {
            // A policy may also require some of the optional configs.
            for (key, _) in &optional {
                let mut topic = rejected.clone();
                topic.configs.remove(key);
                if self.is_valid(target, &topic).await? {
                    return Ok(Some(topic));
                }
            }
            return Ok(None);
        }
        let mut untried = vec![optional.as_slice()];
        while let Some(configs) = untried.pop() {
            let mut topic = accepted.clone();
            topic.configs.extend(configs.iter().cloned());
            if self.is_valid(target, &topic).await? {
                accepted = topic;
            } else if configs.len() > 1 {
                let (first, second) = configs.split_at(configs.len() / 2);
                untried.extend([second, first]);
            }
        }
        Ok(Some(accepted))
    }

    async fn is_valid(&self, target: &Client, topic: &NewTopic) -> Result<bool, ClientError> {
        let mut unnamed = NewTopic { name: String::new(), ..topic.clone() };
        unnamed.configs.retain(|key, _| !key.starts_with(OWN_CONFIGS));
        if self.valid.lock().contains(&unnamed) {
            return Ok(true);
        }
        if self.invalid.check(&unnamed, target.env().elapsed()).is_err() {
            return Ok(false);
        }
        let request = |client| async move {
            let outcomes = create_topics(&client, std::slice::from_ref(topic), true).await?;
            outcomes.into_values().collect::<Result<(), ClientError>>()
        };
        let outcome = self.mutations.send(target, request).await;
        self.invalid.record(unnamed.clone(), &outcome, target.env().elapsed());
        match outcome {
            Ok(()) => {
                self.valid.lock().insert(unnamed);
                Ok(true)
            }
            Err(error) if is_rejection(&error) || error.code() == Some(ResponseError::InvalidPartitions) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

/// Whether the config is never omitted.
fn is_required(key: &str) -> bool {
    RETAINING.contains(&key) || key.starts_with(OWN_CONFIGS)
}

fn may_concern_replicas(error: &ClientError) -> bool {
    is_rejection(error) || error.code() == Some(ResponseError::InvalidReplicationFactor)
}
