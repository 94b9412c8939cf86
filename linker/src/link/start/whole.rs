//! Finds the topics that `start` must not cut, and those of them that a link has cut all the same.

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::text::named;
use towpath_plans::Plan;
use towpath_plans::start::{CopiedWhole, TopicHistory};
use towpath_wire::client::Client;
use towpath_wire::client::admin::describe_topic_configs;

use crate::link::Link;
use crate::link::configs::settings::value;

/// Each topic, with the reason why the plan copies it whole if there is one.
pub(super) async fn classify(
    plan: &Plan,
    source: &Client,
    topics: &[String],
) -> Result<Vec<(String, Option<CopiedWhole>)>, LinkerError> {
    let mut classified = Vec::new();
    if topics.is_empty() {
        return Ok(classified);
    }
    let failed = || LinkerError::cluster(Side::Source, "describe topic configs");
    for (topic, configs) in describe_topic_configs(source, topics).await.map_err(failed())? {
        let configs = configs.map_err(failed())?;
        // A limit of -1 does not parse.
        let limit = |key: &str| value(&configs, key).and_then(|text| text.parse::<u64>().ok());
        let history = TopicHistory {
            name: &topic,
            is_compacted: value(&configs, "cleanup.policy") != Some("delete"),
            retention_ms: limit("retention.ms"),
            retention_bytes: limit("retention.bytes"),
        };
        let reason = history.copied_whole_by(plan);
        classified.push((topic, reason));
    }
    Ok(classified)
}

/// The mirrored topics of which only the source has the first records, unless the plan accepts that.
pub(crate) fn cut_topics(link: &Link) -> Vec<String> {
    let mut topics = Vec::new();
    for placed in link.mirror.partitions() {
        let topic = &placed.replicator.id.topic;
        if placed.replicator.omitted_from(0).is_some() && !link.plan.omit_history_of.contains(topic) {
            topics.push(topic.clone());
        }
    }
    topics.sort_unstable();
    topics.dedup();
    topics
}

/// A condition of `complete`. Version 0.4.0 has cut such topics, and a topic's configs can change later.
///
/// # Errors
/// The target lacks the beginning of a topic that a new link would copy whole, or the source does not
/// respond.
pub(crate) async fn check_whole_topics(link: &Link) -> Result<(), LinkerError> {
    let classified = classify(&link.plan, &link.source.client, &cut_topics(link)).await?;
    let cut = classified.iter().filter(|(_, reason)| reason.is_some());
    let cut = Vec::from_iter(cut.map(|(topic, _)| topic.as_str()));
    if cut.is_empty() {
        return Ok(());
    }
    let problem = format!(
        "`start` has omitted the first records of topics with state or unlimited retention, which applications may \
         need to read again: {}",
        named(&cut)
    );
    Err(LinkerError::refused(problem, cut_topics_fix(link.family())))
}

pub(crate) fn cut_topics_fix(family: &str) -> String {
    format!(
        "copy the named topics of {family} again, as in docs/guides/linking.md#copying-a-topic-again; or, if \
         nothing needs these records, list the topics under `omit_history_of` and link the plan again"
    )
}
