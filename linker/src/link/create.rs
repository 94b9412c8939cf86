//! Creates a mirror topic with as many of the source's configs as the target accepts.
//!
//! A target may not know a config, or have a policy against its value (KIP-108), and its error does not reliably name the config.
//! Requests with `validate_only` find it. The next comparison of configs reports what is missing.

use kafka_protocol::ResponseError;
use towpath_plans::model::format_count;
use towpath_wire::client::admin::{NewTopic, create_topic, create_topics};
use towpath_wire::client::{Client, ClientError};

use super::follow::OWN_CONFIGS;
use crate::error::{LinkerError, Side};

/// Configs that are not omitted for a policy: with the cluster's default, the target could delete records that the source keeps.
const RETAINING: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// # Errors
/// The target does not respond, or rejects the topic whichever configs are omitted, or its policy rejects one of
/// [`RETAINING`].
pub(super) async fn create_mirror_topic(target: &Client, wanted: NewTopic) -> Result<(), LinkerError> {
    let what = format!("create mirror topic {}", wanted.name);
    let created = match create_topic(target, wanted.clone()).await {
        Err(error) if may_concern_configs(&error) => match accepted_part(target, &wanted).await {
            Ok(part)
                if error.code() == Some(ResponseError::PolicyViolation)
                    && RETAINING.iter().any(|key| part.configs.get(*key) != wanted.configs.get(*key)) =>
            {
                Err(error)
            }
            Ok(part) => create_topic(target, part).await,
            Err(error) => Err(error),
        },
        created => created,
    };
    created.map_err(|error| match error.code() {
        Some(ResponseError::PolicyViolation) => LinkerError::Answer {
            side: Side::Target,
            problem: format!("{what}: {error}"),
            fix: format!(
                "create {} on the target as its policy requires, empty, with {}, and with a retention that keeps the records that you need; then link again",
                wanted.name,
                format_count(wanted.partitions as usize, "partition")
            ),
        },
        _ => LinkerError::cluster(Side::Target, what)(error),
    })
}

/// `wanted` without the configs that the target rejects.
async fn accepted_part(target: &Client, wanted: &NewTopic) -> Result<NewTopic, ClientError> {
    let copied: Vec<_> = wanted.configs.iter().filter(|(key, _)| !key.starts_with(OWN_CONFIGS)).collect();
    // One at a time first: a policy may also require some of the configs.
    for (key, _) in &copied {
        let mut topic = wanted.clone();
        topic.configs.remove(*key);
        if is_accepted(target, &topic).await? {
            return Ok(topic);
        }
    }
    let mut accepted = wanted.clone();
    accepted.configs.retain(|key, _| key.starts_with(OWN_CONFIGS));
    for (key, value) in copied {
        let topic = accepted.clone().with_config(key, value);
        if is_accepted(target, &topic).await? {
            accepted = topic;
        }
    }
    Ok(accepted)
}

async fn is_accepted(target: &Client, topic: &NewTopic) -> Result<bool, ClientError> {
    let outcomes = create_topics(target, std::slice::from_ref(topic), true).await?;
    match outcomes.into_values().collect() {
        Ok(()) => Ok(true),
        Err(error) if may_concern_configs(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

fn may_concern_configs(error: &ClientError) -> bool {
    matches!(error.code(), Some(ResponseError::InvalidConfig | ResponseError::PolicyViolation))
}
