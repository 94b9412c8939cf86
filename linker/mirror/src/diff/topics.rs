//! The topic configs that change how records are compared.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::admin::describe_topic_configs;

use super::comparison::ComparisonSpec;

/// A flag is true if it applies to either side.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct TopicSettings {
    pub(super) is_compacted: bool,
    pub(super) has_log_append_time: bool,
    /// The shorter of the two; `None` if neither side has described it.
    pub(super) retention_ms: Option<u64>,
}

/// # Errors
/// A cluster does not describe one of the topics.
pub(super) async fn settings(
    spec: &ComparisonSpec,
    topics: &[&str],
) -> Result<BTreeMap<String, TopicSettings>, LinkerError> {
    let mut all = BTreeMap::<String, TopicSettings>::new();
    for (side, cluster) in [(Side::Source, &spec.source), (Side::Target, &spec.target)] {
        let described = describe_topic_configs(&cluster.client, topics).await;
        for (topic, configs) in described.map_err(LinkerError::cluster(side, "describe topic configs"))? {
            let configs =
                configs.map_err(LinkerError::cluster(side, format!("describe configs of {topic}")))?;
            let value =
                |name: &str| configs.get(name).and_then(|config| config.value.as_deref()).unwrap_or_default();
            let settings = all.entry(topic).or_default();
            settings.is_compacted |= value("cleanup.policy").split(',').any(|word| word.trim() == "compact");
            settings.has_log_append_time |= value("message.timestamp.type") == "LogAppendTime";
            if let Ok(retention_ms) = value("retention.ms").parse::<i64>() {
                // A negative value is unlimited.
                let retention_ms = u64::try_from(retention_ms).unwrap_or(u64::MAX);
                settings.retention_ms = Some(retention_ms.min(settings.retention_ms.unwrap_or(u64::MAX)));
            }
        }
    }
    Ok(all)
}
