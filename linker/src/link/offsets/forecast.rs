//! Finds the topics that cannot keep their offsets on a Kafka target, or only after hours, before anything is
//! created. A person must decide about those, because an application that stores offsets would skip records.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::ApiKey;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_linker_mirror::maps::{Alignment, Maps};
use towpath_linker_mirror::write::padding::{describe_writers, may_write_markers};
use towpath_plans::PlanError;
use towpath_plans::gates::is_internal_topic;
use towpath_plans::model::{PlanFile, format_count, format_rounded};
use towpath_plans::offsets::{
    AFFECTED, INEXACT_PADDING, PADDING_MAX, exact_padding_right, filling_ms, padding_ms, slow_topics,
    topic_filling_ms, translation_fix,
};
use towpath_plans::start::Omitted;
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs};
use towpath_wire::client::{Client, ClusterMetadata, TopicPartition};

use super::method::{Cleanup, Logs, Method, Obstacle, SourceTopic};

pub(in crate::link) async fn logs(
    client: &Client,
    side: Side,
    ids: &[TopicPartition],
) -> Result<Logs, LinkerError> {
    if ids.is_empty() {
        return Ok(Logs::new());
    }
    let end = if side == Side::Source { OffsetSpec::ReadCommittedLatest } else { OffsetSpec::Latest };
    let starts = offsets(client, side, ids, OffsetSpec::Earliest).await?;
    let ends = offsets(client, side, ids, end).await?;
    Ok(starts.into_iter().filter_map(|(id, start)| ends.get(&id).map(|end| (id, start..*end))).collect())
}

/// Whether a cluster offers the requests of filling and padding.
pub(crate) fn can_fill(cluster: &Client) -> bool {
    let apis = [ApiKey::InitProducerId, ApiKey::AddPartitionsToTxn, ApiKey::EndTxn, ApiKey::DeleteRecords];
    apis.into_iter().all(|api| (0..=1).any(|version| cluster.supports(api as i16, version)))
}

/// A plan with identical offsets that is about to be linked to a Kafka target.
pub(crate) struct Forecast<'a> {
    pub file: &'a PlanFile,
    pub topics: &'a [String],
    pub source: &'a Client,
    pub on_source: &'a ClusterMetadata,
    pub target: &'a Client,
    pub maps: &'a Maps,
    pub omitted: &'a Omitted,
    pub have_producers_moved: bool,
}

/// What identical offsets need in the topics that the link does not mirror yet.
#[derive(Default)]
struct Needs {
    impossible: BTreeMap<Obstacle, Vec<String>>,
    /// The time of each topic whose filling has not begun.
    estimates_ms: Vec<(String, u64)>,
    unfilled_offsets: u64,
    unfilled_partitions: u64,
    /// The topics that get markers between their records.
    padded: Vec<String>,
    /// Those among them whose consumers have not seen a marker before.
    compacted: Vec<String>,
    /// One of those that has transactions.
    transactional: Option<String>,
    warnings: Vec<String>,
}

impl Forecast<'_> {
    /// Returns the warnings.
    ///
    /// # Errors
    /// [`LinkerError::Plan`] if a person must decide, or a cluster does not respond.
    pub async fn check(&self) -> Result<Vec<String>, LinkerError> {
        let needs = self.observe().await?;
        self.check_decided(&needs)?;
        let Needs {
            unfilled_offsets,
            unfilled_partitions,
            padded,
            compacted,
            transactional,
            mut warnings,
            ..
        } = needs;
        if unfilled_offsets > 0 {
            warnings.push(format!(
                "the link first fills {} on the target, which takes an estimated {}, or 5.5 minutes more if groups outside the plans run \
                 there. It waits while such a group consumes these topics. Until then, start no `read_uncommitted` consumer there that uses assign() or a share group: the link \
                 cannot detect it, and it would receive empty records. Searches by timestamp can miss records for some minutes afterwards",
                format_count(unfilled_offsets, "offset"),
                format_rounded(filling_ms(unfilled_offsets, unfilled_partitions))
            ));
        }
        if !padded.is_empty() {
            warnings.push(format!(
                "searches by timestamp can return earlier offsets on the target in {}, because padding has the time at which \
                 it is written; fix: check `towpath status` before you move an application that seeks by timestamp",
                names(&padded)
            ));
        }
        if !compacted.is_empty() {
            warnings.push(format!(
                "the gaps that compaction leaves in {} are padded with transaction markers, which clients without support for \
                 transactions (such as kafka-python 2.0) return as records; fix: upgrade such consumers first",
                names(&compacted)
            ));
        }
        if unfilled_offsets > 0 || !padded.is_empty() {
            warnings.extend(self.inexact_padding(Side::Target, &self.topics[0]).await?);
        }
        // After the producer cutover, the link pads the source for the transactions on the target.
        if let Some(topic) = transactional {
            warnings.extend(self.inexact_padding(Side::Source, &topic).await?);
        }
        Ok(warnings)
    }

    /// One problem names all topics, so that one change of the plan is enough.
    fn check_decided(&self, needs: &Needs) -> Result<(), LinkerError> {
        let mut causes = Vec::new();
        let mut remedies = Vec::new();
        let mut undecided = Vec::new();
        for (Obstacle { cause, remedy }, topics) in &needs.impossible {
            causes.push(format!("offsets cannot be identical in {}, because {cause}", names(topics)));
            remedies.extend(remedy.iter().map(|remedy| format!("for {}, {remedy}", names(topics))));
            undecided.extend_from_slice(topics);
        }
        let slow = slow_topics(needs.estimates_ms.clone());
        if !slow.is_empty() && !self.file.sets_offsets() {
            let time = format_rounded(needs.estimates_ms.iter().map(|(_, ms)| ms).sum());
            causes.push(format!(
                "identical offsets delay the mirror by about {time}, mostly in {}",
                names(&slow)
            ));
            remedies.push("set `offsets: identical` to accept the delay".to_owned());
            undecided.extend(slow);
        }
        if undecided.is_empty() {
            return Ok(());
        }
        let message = format!("{}; with different offsets, {AFFECTED}", causes.join("; "));
        let mut fix = translation_fix(&self.file.plan.translate_offsets_of, &undecided);
        if !remedies.is_empty() {
            fix = format!("{}; or {fix}", remedies.join(", and "));
        }
        Err(LinkerError::Plan(PlanError { problems: vec![self.file.problem_at("target", message, fix)] }))
    }

    async fn observe(&self) -> Result<Needs, LinkerError> {
        let plan = &self.file.plan;
        let mut needs = Needs::default();
        let mut topics = self.topics.to_vec();
        topics.retain(|topic| {
            !plan.translate_offsets_of.contains(topic)
                && !plan.groups.iter().any(|it| it.is_streams() && is_internal_topic(&it.name, topic))
        });
        if topics.is_empty() {
            return Ok(needs);
        }
        let ids = partitions(self.on_source, &topics);
        let mut by_topic: BTreeMap<String, Logs> = BTreeMap::new();
        for (id, mut log) in logs(self.source, Side::Source, &ids).await? {
            log.start = log.start.max(self.omitted.start_of(&id.topic, id.partition));
            by_topic.entry(id.topic.clone()).or_default().insert(id, log);
        }
        let failed = || LinkerError::cluster(Side::Source, "describe topic configs");
        let mut configs = describe_topic_configs(self.source, &topics).await.map_err(failed())?;
        let mut writers = describe_writers(self.source, &ids).await.unwrap_or_default();
        writers.retain(|_, producers| producers.iter().flatten().any(|producer| producer.is_transactional));
        let transactional: BTreeSet<String> = writers.into_keys().map(|id| id.topic).collect();
        let existing = self.existing(&topics).await?;
        for (name, logs) in &by_topic {
            let configs = configs.remove(name).transpose().map_err(failed())?.unwrap_or_default();
            let topic = SourceTopic {
                logs,
                cleanup: Cleanup::of(&configs),
                has_transactions: transactional.contains(name),
                have_producers_moved: self.have_producers_moved,
            };
            self.observe_topic(name, &topic, &existing, &mut needs).await?;
        }
        Ok(needs)
    }

    async fn observe_topic(
        &self,
        name: &str,
        topic: &SourceTopic<'_>,
        existing: &BTreeMap<TopicPartition, Existing>,
        needs: &mut Needs,
    ) -> Result<(), LinkerError> {
        let mut is_mirrored = false;
        let mut is_filling = false;
        let mut offsets = 0;
        let mut partitions = 0;
        for (id, log) in topic.logs {
            let end = match existing.get(id).copied().unwrap_or(Existing::Empty { end: 0 }) {
                Existing::Empty { end } if end <= log.start => end,
                Existing::Filling { end } => {
                    is_filling = true;
                    end
                }
                Existing::Mirrored => {
                    is_mirrored = true;
                    continue;
                }
                Existing::Empty { .. } | Existing::Shifted => {
                    let obstacle = Obstacle {
                        cause: "the target has already used them".to_owned(),
                        remedy: Some(
                            "copy the topic again, as in docs/guides/linking.md#copying-a-topic-again"
                                .to_owned(),
                        ),
                    };
                    needs.impossible.entry(obstacle).or_default().push(name.to_owned());
                    return Ok(());
                }
            };
            if topic.cleanup.deletes && end < log.start {
                offsets += log.start.abs_diff(end);
                partitions += 1;
            }
        }
        let mut delay_ms = 0;
        if !is_mirrored {
            match topic.method(self.source, self.target).await? {
                Method::Impossible(obstacle) => {
                    needs.impossible.entry(obstacle).or_default().push(name.to_owned());
                    return Ok(());
                }
                Method::CompactedHistory { gaps } => {
                    partitions = topic.logs.values().filter(|log| log.end > PADDING_MAX).count() as u64;
                    offsets = gaps * partitions;
                    delay_ms = topic.cleanup.compaction_lag_ms;
                }
                Method::Padding { many_gaps: Some(gaps) } => {
                    delay_ms = padding_ms(gaps);
                    let time = format_rounded(delay_ms);
                    needs
                        .warnings
                        .push(format!("padding the transactions of topic {name} takes an estimated {time}"));
                }
                Method::Padding { many_gaps: None } => {}
            }
            if topic.has_transactions {
                needs.transactional.get_or_insert_with(|| name.to_owned());
            } else if topic.cleanup.compacts {
                needs.compacted.push(name.to_owned());
            }
            if topic.has_transactions || topic.cleanup.compacts {
                needs.padded.push(name.to_owned());
            }
        }
        needs.unfilled_offsets += offsets;
        needs.unfilled_partitions += partitions;
        if !is_mirrored && !is_filling {
            let time_ms = topic_filling_ms(offsets, partitions).saturating_add(delay_ms);
            needs.estimates_ms.push((name.to_owned(), time_ms));
        }
        Ok(())
    }

    /// The warning if a cluster rejects WriteTxnMarkers.
    async fn inexact_padding(&self, side: Side, topic: &str) -> Result<Option<String>, LinkerError> {
        let cluster = if side == Side::Source { self.source } else { self.target };
        let is_exact = Box::pin(may_write_markers(cluster, topic)).await;
        if is_exact.map_err(LinkerError::cluster(side, "check the permission to pad"))? {
            return Ok(None);
        }
        let fix = if cluster.supports(ApiKey::WriteTxnMarkers as i16, 1) {
            let right = exact_padding_right(side);
            let grant = right.grant(&cluster.config().bootstrap.join(","), &principal(cluster.config()));
            format!("to {}, run {grant}", right.purpose)
        } else {
            "check `towpath status` before you move an application that stores offsets outside Kafka"
                .to_owned()
        };
        Ok(Some(format!("the {side} rejects WriteTxnMarkers, so {INEXACT_PADDING}; fix: {fix}")))
    }

    async fn existing(&self, topics: &[String]) -> Result<BTreeMap<TopicPartition, Existing>, LinkerError> {
        let on_target = self
            .target
            .metadata(topics)
            .await
            .map_err(LinkerError::cluster(Side::Target, "look up topics"))?;
        let mut existing = BTreeMap::new();
        for (id, log) in logs(self.target, Side::Target, &partitions(&on_target, topics)).await? {
            let mut state = Existing::Empty { end: log.end };
            if self.maps.source_of(&id.topic, on_target.topics[&id.topic].topic_id).is_some()
                && let Some(mapping) = self.maps.get(&id)
            {
                let mapping = mapping.lock();
                // The saved map may lack the first records.
                let is_shifted = mapping.is_shifted() || mapping.end().source != mapping.end().target;
                state = match mapping.alignment() {
                    Some(Alignment::Filling { .. }) => Existing::Filling { end: log.end },
                    None | Some(Alignment::Abandoned) if log.end == 0 => state,
                    None | Some(Alignment::Abandoned) if is_shifted => Existing::Shifted,
                    None | Some(Alignment::Abandoned | Alignment::Identical | Alignment::Translated) => {
                        Existing::Mirrored
                    }
                };
            }
            existing.insert(id, state);
        }
        Ok(existing)
    }
}

/// A partition that the target already has.
#[derive(Clone, Copy)]
enum Existing {
    Empty {
        end: i64,
    },
    Filling {
        end: i64,
    },
    /// Its offsets are settled, and need no decision.
    Mirrored,
    /// It was mirrored at other offsets, under a plan that allowed that.
    Shifted,
}

pub(super) fn names(topics: &[String]) -> String {
    named(&Vec::from_iter(topics.iter().map(String::as_str)))
}

pub(in crate::link) fn partitions(cluster: &ClusterMetadata, topics: &[String]) -> Vec<TopicPartition> {
    let mut ids = Vec::new();
    for (name, topic) in topics.iter().filter_map(|name| cluster.topics.get_key_value(name)) {
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        ids.extend(led.map(|partition| TopicPartition::new(name.as_str(), partition.index)));
    }
    ids
}
