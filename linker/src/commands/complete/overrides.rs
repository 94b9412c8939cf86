//! Names the topics whose records depend on an override that only the link has set, and that their owners
//! therefore have not declared anywhere.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::defaults::retention_defaults;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::topics::defaults::{NeededOverride, RetentionConfigs};
use towpath_wire::client::admin::{ConfigSource, ConfigValue, describe_topic_configs};

use crate::link::are_set_by_link;

/// One note for all topics that need the same overrides. If the source is lost or does not describe a topic,
/// each override of the topic counts as undeclared.
pub(super) async fn override_notes(
    source: Option<&Cluster>,
    target: &Cluster,
    topics: &[String],
) -> Vec<String> {
    match Box::pin(by_overrides(source, target, topics)).await {
        Ok(found) => found.iter().map(|(needed, topics)| note(&target.name, needed, topics)).collect(),
        Err(error) => vec![format!("the topics' overrides were not checked; {}", error.one_line())],
    }
}

async fn by_overrides(
    source: Option<&Cluster>,
    target: &Cluster,
    topics: &[String],
) -> Result<BTreeMap<Vec<NeededOverride>, Vec<String>>, LinkerError> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let failed = || LinkerError::cluster(Side::Target, "describe topic configs");
    let on_target = describe_topic_configs(&target.client, topics).await.map_err(failed())?;
    let mut on_source = match source {
        Some(source) => describe_topic_configs(&source.client, topics).await.unwrap_or_default(),
        None => BTreeMap::new(),
    };
    let brokers = retention_defaults(&target.client).await;
    let mut by_overrides: BTreeMap<Vec<NeededOverride>, Vec<String>> = BTreeMap::new();
    for (topic, target) in on_target {
        let target = target.map_err(failed())?;
        let source = on_source.remove(&topic).and_then(Result::ok).unwrap_or_default();
        let undeclared =
            |key: &str| target.get(key).is_some_and(|config| is_undeclared(key, config, &source));
        let configs = RetentionConfigs::of_topic(|key| target.get(key)?.value.clone());
        let needed = configs.needed_overrides(undeclared, &brokers);
        if !needed.is_empty() {
            by_overrides.entry(needed).or_default().push(topic);
        }
    }
    Ok(by_overrides)
}

/// An override of the source shows what the topic's owner has declared, unless its value differs, or the link of
/// an earlier migration has set it.
fn is_undeclared(key: &str, on_target: &ConfigValue, source: &BTreeMap<String, ConfigValue>) -> bool {
    let is_override = |config: &ConfigValue| config.source == ConfigSource::Resource;
    let is_same =
        source.get(key).is_some_and(|config| is_override(config) && config.value == on_target.value);
    let is_declared = is_same && !are_set_by_link(source);
    is_override(on_target) && !is_declared
}

fn note(target: &str, needed: &[NeededOverride], topics: &[String]) -> String {
    let depends = if needed.iter().any(|config| config.default.is_some()) { "depends" } else { "may depend" };
    let configs = needed.iter().map(|NeededOverride { key, value, default }| {
        format!("{key}={value} (default: {})", default.as_deref().unwrap_or("not reported"))
    });
    format!(
        "warning: the history of {} on {target} {depends} on overrides that the link has set: {}; fix: declare them in \
         the tool that manages the topics, such as Terraform, or make them the defaults of the brokers of {target}",
        topics.join(", "),
        Vec::from_iter(configs).join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_equal_override_that_no_link_has_set_is_declared() {
        let set = |value: &str| ConfigValue {
            value: Some(value.to_owned()),
            source: ConfigSource::Resource,
            read_only: false,
        };
        let key = "retention.ms";
        let mut source = BTreeMap::from([(key.to_owned(), set("1"))]);
        assert!(!is_undeclared(key, &set("1"), &source));
        assert!(is_undeclared(key, &set("9"), &source));

        let set_by_link = [
            "cleanup.policy",
            "delete.retention.ms",
            "max.message.bytes",
            "message.timestamp.type",
            "min.compaction.lag.ms",
            "retention.bytes",
        ];
        source.extend(set_by_link.map(|name| (name.to_owned(), set("1"))));
        assert!(is_undeclared(key, &set("1"), &source));
    }
}
