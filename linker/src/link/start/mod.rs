//! Resolves a plan's `start` to an offset in each partition. This happens once, and the journal keeps the
//! result.

mod boundary;
pub(crate) mod whole;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use towpath_acl::Operation;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::Committed;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_linker_mirror::write::padding::describe_writers;
use towpath_plans::Plan;
use towpath_plans::gates::Resource;
use towpath_plans::start::{CopiedWhole, NEEDED_MARGIN_MS, OmittedRange, OmittedTopic, Start};
use towpath_wire::client::admin::{OPERATIONS_NOT_REPORTED, OffsetSpec, first_batch, offset_fetch_groups};
use towpath_wire::client::{Client, ClusterMetadata, TopicPartition};

use super::access::permissions::{cluster_operations, lacking};
use super::offsets::forecast::{logs, partitions};

/// Limits the load on the source, and the memory of the searches for boundaries.
const PARTITIONS_AT_ONCE: usize = 8;
/// Groups in one OffsetFetch request.
const GROUPS_MAX: usize = 100;

pub(crate) struct StartResolver<'a> {
    pub plan: &'a Plan,
    pub source: &'a Client,
    pub on_source: &'a ClusterMetadata,
    /// Must have been refreshed.
    pub survey: &'a GroupSurvey,
    pub now_ms: i64,
}

#[derive(Default)]
pub(crate) struct Resolved {
    pub omitted: Vec<OmittedTopic>,
    /// The partitions that are copied whole, because their timestamps or transactions give no safe start.
    pub without_start: Vec<String>,
    /// The topics that are copied whole, because they hold state.
    pub with_state: Vec<String>,
    /// The topics that are copied whole, because their retention is unlimited.
    pub unlimited: Vec<String>,
}

impl StartResolver<'_> {
    /// `connector_state` has the topics from which connectors restore their state.
    ///
    /// # Errors
    /// The source does not respond, or `needed` cannot see all groups.
    pub async fn resolve(
        &self,
        new_topics: &[String],
        connector_state: &BTreeSet<String>,
    ) -> Result<Resolved, LinkerError> {
        let mut resolved = Resolved::default();
        let mut topics = Vec::new();
        for (topic, reason) in whole::classify(self.plan, self.source, new_topics).await? {
            let reason = if connector_state.contains(&topic) { Some(CopiedWhole::State) } else { reason };
            match reason {
                Some(CopiedWhole::State) => resolved.with_state.push(topic),
                Some(CopiedWhole::UnlimitedRetention) => resolved.unlimited.push(topic),
                None => topics.push(topic),
            }
        }
        let ids = partitions(self.on_source, &topics);
        let mut logs = Vec::from_iter(logs(self.source, Side::Source, &ids).await?);
        logs.retain(|(_, log)| !log.is_empty());
        if logs.is_empty() {
            return Ok(resolved);
        }
        let committed = self.lowest_committed(&topics).await?;
        // Without this list, the search still finds the producers that wrote near the start.
        let writers = describe_writers(self.source, &ids).await.unwrap_or_default();
        let mut ranges: BTreeMap<&String, Vec<OmittedRange>> = BTreeMap::new();
        for some in logs.chunks(PARTITIONS_AT_ONCE) {
            let mut searches = Vec::new();
            for (id, log) in some {
                let producers = writers.get(id).into_iter().flatten().flatten();
                let producers = producers.filter(|it| it.is_transactional).map(|it| it.producer_id).collect();
                searches.push(self.start_of(id, log, committed.get(id).copied(), producers));
            }
            let starts = try_join_all(searches).await?;
            for ((id, log), start) in some.iter().zip(starts) {
                match start {
                    Some(to) if to > log.start => {
                        let range = OmittedRange { partition: id.partition, from: log.start, to };
                        ranges.entry(&id.topic).or_default().push(range);
                    }
                    Some(_) => {}
                    None => resolved.without_start.push(id.to_string()),
                }
            }
        }
        for (topic, ranges) in ranges {
            let source_topic_id = self.on_source.topics.get(topic).map(|it| it.topic_id).unwrap_or_default();
            resolved.omitted.push(OmittedTopic { topic: topic.clone(), source_topic_id, ranges });
        }
        Ok(resolved)
    }

    /// For `needed`, the lowest committed offset of each partition that a group reads. A group that reads the
    /// topic and has not committed in a partition may need all of it.
    async fn lowest_committed(
        &self,
        topics: &[String],
    ) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
        let mut lowest = BTreeMap::new();
        if self.plan.start != Start::Needed {
            return Ok(lowest);
        }
        if let Some(gap) = self.survey.unplanned(&BTreeSet::new(), |_| false, Duration::ZERO).incomplete.pop()
        {
            return Err(LinkerError::refused(
                format!("`start: needed` depends on the committed offsets of all groups: {}", gap.cause),
                format!("{}; or set `start` to a time or an age", gap.fix),
            ));
        }
        // The survey cannot tell before Kafka 2.8 whether ListGroups has omitted groups.
        let allowed = cluster_operations(self.source)
            .await
            .map_err(LinkerError::cluster(Side::Source, "describe the cluster"))?;
        if allowed != OPERATIONS_NOT_REPORTED && allowed & Operation::Describe.bit() == 0 {
            return Err(lacking(
                self.source.config(),
                Resource::Cluster,
                "Describe",
                "list all groups for `start: needed`",
            ));
        }
        let mut topics_of: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for topic in topics {
            for group in self.survey.consumers_of(topic) {
                topics_of.entry(group).or_default().push(topic.clone());
            }
        }
        let failed = || LinkerError::cluster(Side::Source, "read committed offsets");
        let groups = Vec::from_iter(topics_of.keys().cloned());
        for some in groups.chunks(GROUPS_MAX) {
            let mut fetched = offset_fetch_groups(self.source, some).await.map_err(failed())?;
            for group in some {
                let committed = match fetched.remove(group).transpose() {
                    // OffsetFetch does not know share groups.
                    Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Committed::new(),
                    committed => committed.map_err(failed())?.unwrap_or_default(),
                };
                for id in partitions(self.on_source, &topics_of[group]) {
                    let offset = committed.get(&id).map_or(0, |at| at.offset);
                    lowest.entry(id).and_modify(|known| *known = offset.min(*known)).or_insert(offset);
                }
            }
        }
        Ok(lowest)
    }

    /// `None` if the partition has no safe start.
    async fn start_of(
        &self,
        id: &TopicPartition,
        log: &Range<i64>,
        committed: Option<i64>,
        producers: BTreeSet<i64>,
    ) -> Result<Option<i64>, LinkerError> {
        let failed = || LinkerError::cluster(Side::Source, format!("find the start of {id}"));
        let time_ms = match (self.plan.start, committed) {
            (Start::TimeMs(time_ms), _) => time_ms,
            (Start::AgeMs(age_ms), _) => self.now_ms.saturating_sub_unsigned(age_ms),
            (Start::Needed, Some(committed)) if committed > log.start => {
                let last_consumed = committed.min(log.end) - 1;
                let batch = first_batch(self.source, id, last_consumed, log.end).await.map_err(failed())?;
                let consumed_ms =
                    batch.map_or(0, |(_, batch)| batch.base_timestamp_ms().min(batch.max_timestamp_ms()));
                consumed_ms.min(self.now_ms).saturating_sub(NEEDED_MARGIN_MS)
            }
            (Start::Needed | Start::Earliest, _) => 0,
        };
        if time_ms <= 0 {
            return Ok(Some(log.start));
        }
        let listed =
            offsets(self.source, Side::Source, std::slice::from_ref(id), OffsetSpec::At(time_ms)).await?;
        let wanted = match listed.get(id) {
            Some(..0) => {
                // Kafka also finds no offset if the one segment that it searches has no timestamps, or only a
                // deleted match.
                let last = first_batch(self.source, id, log.end - 1, log.end).await.map_err(failed())?;
                if !last.is_some_and(|(_, batch)| (0..time_ms).contains(&batch.max_timestamp_ms())) {
                    return Ok(None);
                }
                log.end
            }
            Some(offset) => log.end.min(*offset),
            None => log.start,
        };
        let wanted = committed.map_or(wanted, |committed| committed.min(wanted));
        if wanted <= log.start {
            return Ok(Some(log.start));
        }
        boundary::at_or_before(self.source, id, log, wanted, &producers).await.map_err(failed())
    }
}
