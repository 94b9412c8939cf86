//! Names the topics whose records depend on an override that only the link has set, and that their owners
//! therefore have not declared anywhere.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::defaults::retention_defaults;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::topics::defaults::{NeededOverride, RetentionConfigs};
use towpath_wire::client::admin::{ConfigSource, ConfigValue, describe_topic_configs};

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
        let is_override = |config: &ConfigValue| config.source == ConfigSource::Resource;
        let undeclared =
            |key: &str| target.get(key).is_some_and(is_override) && !source.get(key).is_some_and(is_override);
        let configs = RetentionConfigs::of_topic(|key| target.get(key)?.value.clone());
        let needed = configs.needed_overrides(undeclared, &brokers);
        if !needed.is_empty() {
            by_overrides.entry(needed).or_default().push(topic);
        }
    }
    Ok(by_overrides)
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
