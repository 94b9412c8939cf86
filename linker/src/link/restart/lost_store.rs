//! Rebuilds the state of a family whose service has lost its store after the producer cutover.
//!
//! The bundled broker still knows where the producers write, and the route of each group. The offset maps
//! are lost, but the write-back keeps offsets identical, so it can resume at the source's end offsets.
//! Direct writes or missing padding shift the offsets. The latest records are therefore compared before
//! anything is written, and the diff compares all others before a group can move.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use towpath_linker_base::cluster::{Cluster, TargetFeatures, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_linker_base::state::{Entry, Linked};
use towpath_linker_groups::route::TargetGroup;
use towpath_linker_mirror::maps::{Both, Maps, OffsetMapping, incarnation};
use towpath_plans::Plan;
use towpath_plans::transition::{GroupMove, GroupState, Position, ProducersMove, ProducersState};
use towpath_wire::batch::{BatchError, RecordView, TimestampType};
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs, read_batches};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::Route;
use uuid::Uuid;

use crate::link::configs::settings::{Configs, setting, wanted_back};
use crate::link::topics::sync::{
    MIRROR_LINK, MIRROR_SOURCE_CLUSTER, MIRROR_SOURCE_TOPIC, MIRROR_STATE, WRITTEN_BACK,
};

/// How many offsets before the source's end offset are compared.
const COMPARED_OFFSETS: i64 = 256;
const PARTITIONS_AT_ONCE: usize = 8;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
const RECOVERED: &str = "recovered from the target, because the previous service's store is lost";

/// A producer cutover that the target shows, and that the journal lacks.
#[derive(Default)]
pub struct LostCutover {
    topics: Vec<String>,
    maps: BTreeMap<TopicPartition, OffsetMapping>,
    /// See [`ProducersMove::settings_left`].
    settings_left: Vec<String>,
    /// The partitions in which retention or compaction has left no record to compare.
    uncompared: Vec<String>,
}

impl LostCutover {
    /// Changes nothing. Returns `None` unless the producers of the family's `topics` write to the target.
    ///
    /// # Errors
    /// The write-back cannot resume safely, or a cluster does not respond.
    pub async fn find(
        plan: &Plan,
        topics: &[String],
        source: &Cluster,
        target: &Cluster,
    ) -> Result<Option<LostCutover>, LinkerError> {
        let mut on_target = configs(&target.client, Side::Target, topics).await?;
        on_target.retain(|_, configs| {
            value(configs, MIRROR_STATE) == WRITTEN_BACK
                && value(configs, MIRROR_LINK) == plan.family
                && value(configs, MIRROR_SOURCE_CLUSTER) == source.id
        });
        if on_target.is_empty() {
            return Ok(None);
        }
        let mut lost = LostCutover { topics: on_target.keys().cloned().collect(), ..LostCutover::default() };
        let on_source = configs(&source.client, Side::Source, &lost.topics).await?;
        let clients = Both { source: &source.client, target: &target.client };
        for (name, target) in &on_target {
            let source = on_source.get(name).ok_or_else(|| not_described(name))?;
            lost.add_topic(name, Both { source, target }, clients).await?;
        }
        Ok(Some(lost))
    }

    async fn add_topic(
        &mut self,
        name: &str,
        configs: Both<&Configs>,
        clients: Both<&Client>,
    ) -> Result<(), LinkerError> {
        let source = Logs::of(clients.source, Side::Source, name).await?;
        let target = Logs::of(clients.target, Side::Target, name).await?;
        let is_compacted =
            [configs.source, configs.target].iter().any(|it| value(it, "cleanup.policy").contains("compact"));
        let source_id =
            Uuid::parse_str(value(configs.target, MIRROR_SOURCE_TOPIC)).unwrap_or(source.topic_id);
        let mut comparisons = Vec::new();
        for (id, on_source) in &source.offsets {
            // A partition that was added to the source after the cutover is not mirrored.
            let Some(on_target) = target.offsets.get(id) else { continue };
            if on_source.end > on_target.end {
                return Err(shifted(id, on_target.end));
            }
            let mut map = OffsetMapping::new(incarnation(source_id, target.topic_id), Both::default());
            map.identical_through(on_source.end);
            self.maps.insert(id.clone(), map);
            if on_source.end > 0 {
                let from = (on_source.end - COMPARED_OFFSETS).max(on_source.start).max(on_target.start);
                comparisons.push(async move {
                    let equal = count_equal(clients, id, from..on_source.end, is_compacted).await?;
                    Ok::<_, LinkerError>((equal == 0).then(|| id.to_string()))
                });
            }
        }
        let uncompared: Vec<_> = stream::iter(comparisons).buffered(PARTITIONS_AT_ONCE).try_collect().await?;
        self.uncompared.extend(uncompared.into_iter().flatten());
        let differing = wanted_back(configs.source, configs.target);
        self.settings_left.extend(differing.keys().map(|key| setting(name, key)));
        Ok(())
    }

    /// What `link` reports, and the evidence records.
    pub fn warning(&self) -> String {
        let list = |names: &[String]| named(&Vec::from_iter(names.iter().map(String::as_str)));
        let mut warning = format!(
            "the producers of {} write to the target, but this service has no record of their cutover: the link \
             recovers the groups' routes from the target, and resumes the write-back at the source's end \
             offsets; a rollback does not remove the ACLs of an earlier --deny-direct",
            list(&self.topics)
        );
        if !self.uncompared.is_empty() {
            warning +=
                &format!("; no record is left to confirm identical offsets in {}", list(&self.uncompared));
        }
        warning
    }

    /// Saves the claimed maps, and returns the journal entry of the producers and the groups. If a crash
    /// precedes that entry, the next start repeats the recovery.
    ///
    /// # Errors
    /// The store fails, or the target does not respond.
    pub async fn restore(self, linked: &Linked, target: &Client, maps: &Maps) -> Result<Entry, LinkerError> {
        let family = &linked.plan.family;
        let now_ms = target.env().now_ms();
        let mut ends = Vec::new();
        for (id, map) in self.maps {
            let offset = map.end().source;
            maps.insert(&id, map);
            ends.push(Position { topic: id.topic, partition: id.partition, offset, metadata: None });
        }
        maps.save().await?;
        let mut entries = vec![Entry::Producers(Box::new(ProducersMove {
            state: ProducersState::AtTarget,
            attempt: 1,
            since_ms: now_ms,
            because: RECOVERED.into(),
            actor: linked.actor.clone(),
            topics: self.topics,
            ends,
            settings_left: self.settings_left,
            ..ProducersMove::new(family)
        }))];
        let features = TargetFeatures::of(target).await?;
        for group in &linked.plan.groups {
            let seen = TargetGroup::new(target.clone(), features, None, family, group).describe().await?;
            let mut record = GroupMove::new(family, &group.name, now_ms);
            // The target rejects lower attempts.
            record.attempt = seen.attempt;
            record.because = RECOVERED.into();
            match seen.route {
                // The group's owner finds no fence in the record, and sets a new one.
                Some(Route::Target) => {
                    record.state = GroupState::OnTarget;
                    record.share = seen.share;
                }
                // The source's committed offsets are never ahead of the group, so nothing is skipped there.
                Some(Route::Source | Route::Draining) => {}
                // `complete` deletes the route. To hold that group again would stop its consumers.
                None if !seen.offsets.is_empty() => {
                    return Err(LinkerError::refused(
                        format!(
                            "group {} has offsets but no route on the target, as after `complete`",
                            group.name
                        ),
                        "remove the group from the plan; if it still consumes on the source, delete it on the target",
                    ));
                }
                None => {}
            }
            entries.push(Entry::Group(Box::new(record)));
        }
        Ok(Entry::Together(entries))
    }
}

/// One topic on one cluster.
struct Logs {
    topic_id: Uuid,
    /// From the log start offset to the high watermark.
    offsets: BTreeMap<TopicPartition, Range<i64>>,
}

impl Logs {
    async fn of(client: &Client, side: Side, name: &str) -> Result<Logs, LinkerError> {
        let metadata =
            client.metadata(&[name]).await.map_err(LinkerError::cluster(side, "look up topics"))?;
        let topic =
            metadata.topics.get(name).filter(|it| it.error.is_none()).ok_or_else(|| not_described(name))?;
        let ids = Vec::from_iter(topic.partitions.iter().map(|it| TopicPartition::new(name, it.index)));
        let starts = offsets(client, side, &ids, OffsetSpec::Earliest).await?;
        let ends = offsets(client, side, &ids, OffsetSpec::Latest).await?;
        let offsets = starts.into_iter().zip(ends.into_values()).map(|((id, start), end)| (id, start..end));
        Ok(Logs { topic_id: topic.topic_id, offsets: offsets.collect() })
    }
}

/// Counts the committed records that both clusters have at these offsets, and fails at a difference.
async fn count_equal(
    clients: Both<&Client>,
    id: &TopicPartition,
    offsets: Range<i64>,
    is_compacted: bool,
) -> Result<usize, LinkerError> {
    let source = records(clients.source, Side::Source, id, offsets.clone()).await?;
    let target = records(clients.target, Side::Target, id, offsets.clone()).await?;
    let mut equal = 0;
    for offset in offsets {
        match (source.get(&offset), target.get(&offset)) {
            (Some(source), Some(target)) if source.matches(target) => equal += 1,
            (None, None) => {}
            (Some(_), None) | (None, Some(_)) if is_compacted => {}
            (Some(_), _) | (None, Some(_)) => return Err(shifted(id, offset)),
        }
    }
    Ok(equal)
}

/// What is compared of a record.
struct Fingerprint {
    key: Option<blake3::Hash>,
    value: Option<blake3::Hash>,
    /// `None` for `LogAppendTime`, which each cluster sets by itself.
    created_ms: Option<i64>,
}

impl Fingerprint {
    fn of(record: &RecordView, timestamp_type: TimestampType) -> Fingerprint {
        Fingerprint {
            key: record.key.as_deref().map(blake3::hash),
            value: record.value.as_deref().map(blake3::hash),
            created_ms: (timestamp_type == TimestampType::CreateTime).then_some(record.timestamp_ms),
        }
    }

    fn matches(&self, other: &Fingerprint) -> bool {
        self.key == other.key
            && self.value == other.value
            && self.created_ms.zip(other.created_ms).is_none_or(|(own, other)| own == other)
    }
}

async fn records(
    client: &Client,
    side: Side,
    id: &TopicPartition,
    offsets: Range<i64>,
) -> Result<BTreeMap<i64, Fingerprint>, LinkerError> {
    let failed = || LinkerError::cluster(side, format!("read the latest records of {id}"));
    let undecodable = |error: BatchError| LinkerError::Answer {
        side,
        problem: format!("{id} has a batch that cannot be decoded: {error}"),
        fix: "check that partition's log with kafka-dump-log.sh".into(),
    };
    let mut records = BTreeMap::new();
    let mut next = offsets.start;
    while let Some(read) = read_batches(client, id, next..offsets.end, true).await.map_err(failed())? {
        next = read.next_offset();
        for batch in read.into_committed().take_while(|it| it.base_offset() < offsets.end) {
            for record in batch.records(DECOMPRESSED_BYTES_MAX).map_err(undecodable)? {
                let record = record.map_err(undecodable)?;
                records.insert(record.offset, Fingerprint::of(&record, batch.timestamp_type()));
            }
        }
    }
    Ok(records)
}

/// The value of [`ProducersMove::settings_left`] for producers that have moved without a comparison of the configs.
pub(crate) async fn differing_settings(
    topics: &[String],
    clusters: Both<&Cluster>,
) -> Result<Vec<String>, LinkerError> {
    let on_source = configs(&clusters.source.client, Side::Source, topics).await?;
    let mut differing = Vec::new();
    for (name, on_target) in configs(&clusters.target.client, Side::Target, topics).await? {
        if let Some(on_source) = on_source.get(&name) {
            differing.extend(wanted_back(on_source, &on_target).keys().map(|key| setting(&name, key)));
        }
    }
    Ok(differing)
}

/// Omits the topics that the cluster does not describe.
async fn configs(
    client: &Client,
    side: Side,
    topics: &[String],
) -> Result<BTreeMap<String, Configs>, LinkerError> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    let described = describe_topic_configs(client, &names).await;
    let described = described.map_err(LinkerError::cluster(side, "describe topic configs"))?;
    Ok(described.into_iter().filter_map(|(name, configs)| Some((name, configs.ok()?))).collect())
}

fn value<'a>(configs: &'a Configs, key: &str) -> &'a str {
    configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("")
}

fn not_described(topic: &str) -> LinkerError {
    LinkerError::refused(
        format!("topic {topic} cannot be described on both clusters"),
        "check that the topic exists, and grant the service Describe and DescribeConfigs on it",
    )
}

fn shifted(id: &TopicPartition, offset: i64) -> LinkerError {
    LinkerError::refused(
        format!(
            "the producers of {} write to the target, but this service has no record of their cutover, and \
             cannot rebuild the offset map: the clusters differ at offset {offset} of {id}",
            id.topic
        ),
        "keep the topic, and start a service on the store of the one that moved them; if that store is lost, see \
         docs/guides/disaster-recovery.md#the-services-store-is-lost",
    )
}
