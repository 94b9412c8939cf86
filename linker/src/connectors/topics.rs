//! Checks that the family mirrors each topic of a connector, and that its writes on the destination will
//! reach both clusters.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::topics::is_per_cluster;
use towpath_plans::transition::{ConnectorTarget, LinkState, MoveKind};

use super::config::{Config, NamedTopic, Purpose, listed, named_topics, value};
use super::preflight::Preflight;
use crate::producers::forwards;

const TOPIC_NAME_MAX: usize = 249;

impl Preflight<'_> {
    /// The topics that a sink connector consumes.
    pub(super) async fn inputs(&self, config: &Config) -> Result<BTreeSet<String>, LinkerError> {
        let Preflight { link, connector, to, .. } = *self;
        let from = to.other();
        let mut topics = listed(config, "topics");
        if let Some(pattern) = value(config, "topics.regex") {
            let regex = regex::Regex::new(&format!("^(?:{pattern})$")).map_err(|_| {
                let problem =
                    format!("topics.regex of connector {connector} uses syntax that only Java supports");
                LinkerError::refused(problem, "list the topics in the connector's `topics` instead")
            })?;
            let all = link
                .mirror
                .client(from)
                .metadata_all_uncached()
                .await
                .map_err(LinkerError::cluster(from, "list topics"))?;
            let matching =
                all.topics.into_iter().filter(|(name, topic)| !topic.internal && regex.is_match(name));
            topics.extend(matching.map(|(name, _)| name));
        }
        self.check_mirrored("consumes", &topics)?;
        Ok(topics)
    }

    /// A move that waits for the mirror must not stop the connector in vain.
    pub(super) fn check_mirror_runs(&self) -> Result<(), LinkerError> {
        let family = self.link.family();
        let state =
            self.link.journal.with(|recorded| Some(recorded.families.get(family)?.link.state.clone()));
        if matches!(state, Some(LinkState::Paused { .. } | LinkState::Halted)) {
            let problem = format!(
                "the mirror of family {family} is paused or halted, so the {} may lack records of the connector",
                self.to
            );
            return Err(LinkerError::refused(problem, format!("towpath resume {family}")));
        }
        Ok(())
    }

    /// The topics of a source connector's data.
    pub(super) async fn outputs(&self, config: &Config) -> Result<BTreeSet<String>, LinkerError> {
        let Preflight { connector, left, arrived, .. } = *self;
        let mut topics = left.active_topics(connector).await?;
        // A connector that returns may have written nothing since its last move.
        if topics.is_empty() {
            topics = arrived.active_topics(connector).await?;
        }
        // A transformation can rename the configured topic.
        if topics.is_empty() && listed(config, "transforms").is_empty() {
            topics = &listed(config, "topic") | &listed(config, "kafka.topic");
        }
        if topics.is_empty() {
            return Err(LinkerError::refused(
                format!(
                    "Kafka Connect has tracked no topic of connector {connector}, so its topics are unknown"
                ),
                "retry after it has written a record, or remove it from the plan's `connectors` and move it yourself",
            ));
        }
        // Connect also remembers topics that have been deleted, which no plan can list.
        let unmirrored = Vec::from_iter(&topics - &self.link.mirror.topics());
        for (topic, error) in self.describe(self.to.other(), &unmirrored).await? {
            if error == Some(ResponseError::UnknownTopicOrPartition) {
                topics.remove(&topic);
            }
        }
        self.check_mirrored("writes to", &topics)?;
        Ok(topics)
    }

    /// The mirrored topics that the config on the destination names. A topic that the source does not have
    /// needs no mirror.
    pub(super) async fn named(&self, config: &Config) -> Result<BTreeMap<String, Purpose>, LinkerError> {
        let Preflight { link, connector, to, .. } = *self;
        let (mirrored, mut found, mut missing) = (link.mirror.topics(), BTreeMap::new(), Vec::new());
        for NamedTopic { name, key, purpose } in named_topics(connector, config) {
            let is_certain = purpose != Purpose::Presumed;
            if mirrored.contains(&name) {
                found.insert(name, purpose);
            } else if to == Side::Source || link.plan.ignored_topics.contains(&name) {
                continue;
            } else if is_topic_name(&name) {
                match self.describe(Side::Source, std::slice::from_ref(&name)).await?.remove(&name) {
                    None | Some(Some(ResponseError::UnknownTopicOrPartition)) => {}
                    // The service usually may not describe a topic that is in no plan.
                    Some(Some(_)) if !is_certain => {
                        self.warn(format!("{key} may lead to a topic that this family does not mirror"));
                    }
                    Some(_) => missing.push(format!("{name} ({key})")),
                }
            } else if is_certain {
                return Err(LinkerError::refused(
                    format!(
                        "{key} of connector {connector} is not a plain topic name, so the topic is unknown"
                    ),
                    "write the topic's name into the connector's config, instead of a config provider's variable",
                ));
            }
        }
        self.reject_unmirrored("uses", &missing)?;
        Ok(found)
    }

    /// The target's workers must create and write the connector's own offsets topic, under the name that it
    /// has on the source.
    pub(super) async fn check_offsets_topic(&self, config: &Config) -> Result<(), LinkerError> {
        let Preflight { link, connector, to, .. } = *self;
        let topic =
            value(config, "offsets.storage.topic").filter(|name| to == Side::Target && is_topic_name(name));
        let Some(topic) = topic.map(str::to_owned) else { return Ok(()) };
        if is_per_cluster(&topic, |_| false) || link.plan.ignored_topics.contains(&topic) {
            return Ok(());
        }
        let names = [topic.clone()];
        let (source, target) =
            tokio::try_join!(self.describe(Side::Source, &names), self.describe(Side::Target, &names))?;
        if source.get(&topic) != Some(&None) || target.get(&topic) == Some(&None) {
            return Ok(());
        }
        Err(LinkerError::refused(
            format!(
                "connector {connector} needs an offsets topic {topic} of its own on the target, but the source has that name"
            ),
            format!("add {topic} to the plan's `ignored_topics`, and link the plan again"),
        ))
    }

    /// What the connector writes on the destination must reach both clusters. A sink only logs a dead letter
    /// that is rejected.
    pub(super) async fn check_writable(&self, topics: &[&String]) -> Result<(), LinkerError> {
        let Preflight { link, connector, to, .. } = *self;
        if link.mirror.origin() == to || link.mirrors_both_ways() {
            return Ok(());
        }
        for topic in topics {
            let (outcome, fix) = if !self.is_forwarded() {
                let verb = if to == Side::Target { MoveKind::Cutover } else { MoveKind::Rollback };
                (
                    "would not be mirrored",
                    format!("move the producers first: towpath {verb} {} --producers", link.family()),
                )
            } else if !forwards(link, topic).await? {
                let source = &link.plan.source;
                let fix = format!(
                    "add {source} with its address under `sources:` in the broker configuration, and restart the broker"
                );
                ("would be rejected", fix)
            } else {
                continue;
            };
            let problem =
                format!("records that connector {connector} writes to {topic} on the {to} {outcome}");
            return Err(LinkerError::refused(problem, fix));
        }
        Ok(())
    }

    /// The workers' setting decides whether a source connector writes transactions, whatever its own config
    /// says.
    pub(super) async fn check_exactly_once(&self, config: &Config, copy: &Config) -> Result<(), LinkerError> {
        let Preflight { link, connector, left, arrived, to, .. } = *self;
        if to == Side::Source {
            return Ok(());
        }
        let is_exactly_once = arrived.is_exactly_once(copy).await?;
        if is_exactly_once && self.is_forwarded() {
            return Err(LinkerError::refused(
                format!(
                    "the target's workers write the records and the offsets of connector {connector} in one transaction, \
                     which the target cannot forward"
                ),
                format!(
                    "stop the connector ({}), run `towpath cutover {} --producers --accept direct-writers`, repeat this \
                     command, then resume the connector on the target",
                    left.instruction(connector, ConnectorTarget::Stopped).await,
                    link.family()
                ),
            ));
        }
        if !is_exactly_once && left.is_exactly_once(config).await.unwrap_or(false) {
            self.warn("only the source's workers have exactly.once.source.support=enabled".to_owned());
        }
        Ok(())
    }

    /// Whether the bundled broker would have to forward the connector's writes.
    fn is_forwarded(&self) -> bool {
        let mirror = &self.link.mirror;
        self.to == Side::Target && mirror.origin() == Side::Source && mirror.features.forwards_producers
    }

    /// The error of each topic's metadata.
    async fn describe(
        &self,
        side: Side,
        topics: &[String],
    ) -> Result<BTreeMap<String, Option<ResponseError>>, LinkerError> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let described = self.link.mirror.client(side).metadata(topics).await;
        let described = described.map_err(LinkerError::cluster(side, "describe a connector's topics"))?;
        Ok(described.topics.into_iter().map(|(name, topic)| (name, topic.error)).collect())
    }

    fn check_mirrored(&self, uses: &str, topics: &BTreeSet<String>) -> Result<(), LinkerError> {
        self.reject_unmirrored(uses, &Vec::from_iter(topics - &self.link.mirror.topics()))
    }

    fn reject_unmirrored(&self, uses: &str, topics: &[String]) -> Result<(), LinkerError> {
        if topics.is_empty() {
            return Ok(());
        }
        Err(LinkerError::refused(
            format!(
                "connector {} {uses} {}, which this family does not mirror",
                self.connector,
                topics.join(", ")
            ),
            "add these topics to the plan's `topics` and link it again, or list the connector in the plan that mirrors them",
        ))
    }
}

fn is_topic_name(name: &str) -> bool {
    name.len() <= TOPIC_NAME_MAX && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}
