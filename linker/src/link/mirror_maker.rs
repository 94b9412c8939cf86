//! Finds the flows of MirrorMaker 2 that harm a migration. Both clusters would have the duplicates, so the
//! diff cannot notice them.
//!
//! - A flow into the source copies every record again on the target, unless its offsets move with its topics.
//! - A flow from the source to the target forms a loop with the link, which copies the target's new records
//!   to the source.
//! - A flow from the source to a third cluster receives no records after the completion.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::{Cluster, offsets};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Recorded;
use towpath_linker_base::text::named;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix};
use towpath_plans::discovery::{
    MirrorMakerFacts, OffsetKeys, copied_topics, is_named_like_mirror_offsets, is_named_like_offsets,
    mirror_maker,
};
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, Side};
use towpath_wire::client::admin::{OffsetSpec, read_batches};
use towpath_wire::client::{Capability, Client, TopicPartition};

use super::Link;
use super::other_topics::Listings;
use crate::sampling::records_of;

/// This many offsets are read at each end of a partition. Active topics have their keys at the tail, and
/// compaction collects those of idle topics at the head.
const SAMPLED_OFFSETS: i64 = 1_000;
/// By default, MirrorMaker 2 stores its offsets once a minute.
const ACTIVE_MS: i64 = 5 * 60_000;
/// How long the checks of several plans share one observation. This is much shorter than the time between two
/// stored offsets.
const SHARED_MAX: Duration = Duration::from_secs(10);
/// No ACL is expected to name this topic.
const UNUSED_TOPIC: &str = "towpath-describe-probe";
/// Of up to 1 MB each, for the offset syncs of one flow.
const SYNC_FETCHES_MAX: usize = 32;

/// Partition counts by topic.
pub type PartitionCounts = BTreeMap<String, usize>;

/// One cluster, and the topics that the service may describe there.
pub struct Listed<'a> {
    pub client: &'a Client,
    pub topics: &'a PartitionCounts,
}

/// What both clusters show of MirrorMaker 2.
#[derive(Default)]
pub struct MirrorMakers {
    on_source: MirrorMakerFacts,
    /// The source's offsets topics that have records and cannot be read.
    unreadable: Vec<String>,
    /// The target's offsets topics that are not mirror topics, each with the topics that its flow has written
    /// recently.
    on_target: BTreeMap<String, BTreeSet<String>>,
    /// Whether the target may have offsets topics that the service may not describe.
    target_hides_topics: bool,
    /// The target's offsets topics that could not be read.
    unreadable_on_target: Vec<String>,
}

impl MirrorMakers {
    /// Sends no request unless a topic has a name that MirrorMaker 2 uses.
    pub async fn observe(source: Listed<'_>, target: Listed<'_>) -> MirrorMakers {
        let mut seen = MirrorMakers::default();
        let on_source = Vec::from_iter(source.topics.keys().map(String::as_str));
        let on_target = Vec::from_iter(target.topics.keys().map(String::as_str));
        let on_both = [on_source.as_slice(), &on_target].concat();
        let mut keys = OffsetKeys::new();
        if mirror_maker(&on_both, &keys).is_none()
            && !on_both.iter().any(|name| is_named_like_mirror_offsets(name))
        {
            return seen;
        }

        // The names of remote topics already show what these flows write.
        let by_names = mirror_maker(&on_source, &keys).unwrap_or_default();
        let explained = by_names.by_offsets_topic();
        for &name in
            on_source.iter().filter(|name| is_named_like_offsets(name) && !explained.contains_key(**name))
        {
            match sample_keys(&source, Side::Source, name, None).await {
                Ok(sampled) => drop(keys.insert(name.to_owned(), sampled)),
                Err(_) => seen.unreadable.push(name.to_owned()),
            }
        }
        seen.on_source = mirror_maker(&on_source, &keys).unwrap_or_default();

        let since_ms = target.client.env().now_ms() - ACTIVE_MS;
        for &name in on_target.iter().filter(|name| is_named_like_offsets(name)) {
            let recent = sample_keys(&target, Side::Target, name, Some(since_ms)).await;
            if recent.is_err() {
                seen.unreadable_on_target.push(name.to_owned());
            }
            let may_be_flow = recent.is_err() || is_named_like_mirror_offsets(name);
            let keys = OffsetKeys::from([(name.to_owned(), recent.unwrap_or_default())]);
            let written = copied_topics(&on_both, &keys).remove(name).unwrap_or_default();
            if may_be_flow || !written.is_empty() {
                seen.on_target.insert(name.to_owned(), written);
            }
        }
        if !seen.on_source.destinations.is_empty() {
            seen.target_hides_topics = hides_topics(target.client).await;
        }
        seen
    }

    /// The flows that are known to duplicate records of the plan's topics. `is_mirrored` says whether any
    /// plan mirrors a topic.
    pub fn duplicating(&self, plan: &Plan, is_mirrored: impl Fn(&str) -> bool) -> Vec<Alarm> {
        let missing = self.on_source.missing_offsets(plan).into_iter();
        let mut problems =
            Vec::from_iter(missing.map(|it| flow_alarm(&it.offsets_topic, it.message, it.fix)));
        for (offsets, written) in self.on_target.iter().filter(|(offsets, _)| !is_mirrored(offsets)) {
            let written =
                Vec::from_iter(written.iter().map(String::as_str).filter(|topic| plan.mirrors(topic)));
            if !written.is_empty() {
                problems.push(flow_alarm(
                    &flow_on_target(offsets),
                    format!(
                        "MirrorMaker 2 has written {} on the target in the last {} minutes ({offsets}), so these topics get records \
                         twice, or in an endless loop",
                        named(&written),
                        ACTIVE_MS / 60_000
                    ),
                    "exclude the topics from that replication flow at once, and do not copy its records with `towpath strays copy`; \
                     then follow docs/guides/linking.md#copying-a-topic-again without that command; duplicates that \
                     have reached the source remain there",
                ));
            }
        }
        problems
    }

    /// The flows that may do so, as far as the service can see.
    pub fn suspected(&self, plan: &Plan, is_mirrored: impl Fn(&str) -> bool) -> Vec<Alarm> {
        let mut problems = Vec::new();
        if plan.topics.is_empty() {
            return problems;
        }
        for offsets in self.unreadable.iter().filter(|offsets| !plan.accounts_for(offsets)) {
            problems.push(flow_alarm(
                offsets,
                format!(
                    "{offsets} cannot be read on the source, so MirrorMaker 2 may write topics of this plan, and would copy every \
                     record again on the target"
                ),
                format!("grant the service Read on {offsets}; or add that topic to `topics`, `uses` or `ignored_topics`"),
            ));
        }
        let may_reach_target =
            self.target_hides_topics || self.on_target.keys().any(|offsets| !is_mirrored(offsets));
        for alias in self.on_source.destinations.iter().filter(|_| may_reach_target) {
            let syncs = syncs_topic(alias);
            if !plan.accounts_for(&syncs) {
                problems.push(flow_alarm(
                    &syncs,
                    format!(
                        "MirrorMaker 2 copies topics of the source to {alias}; if that is the target, and the flow includes a topic \
                         of this plan, its records are copied in an endless loop"
                    ),
                    format!("make sure that no flow copies this plan's topics to the target, then add {syncs} to `ignored_topics`"),
                ));
            }
        }
        problems
    }

    /// Whether `earlier` is about a flow into the target whose offsets topic could not be read this time.
    pub fn could_not_read(&self, earlier: &Alarm) -> bool {
        self.unreadable_on_target.iter().any(|offsets| earlier.subject.name == Some(flow_on_target(offsets)))
    }
}

fn flow_on_target(offsets_topic: &str) -> String {
    format!("{offsets_topic} on the target")
}

/// `flow` is the internal topic of MirrorMaker 2 that identifies the flow.
fn flow_alarm(flow: &str, cause: String, fix: impl Into<Fix>) -> Alarm {
    Alarm::new(AlarmKind::OtherReplicator, cause, fix).named(flow)
}

/// The latest observation, so that a command with many plans does not sample the offsets for each plan.
#[derive(Default)]
pub struct RecentMirrorMakers(Mutex<Option<Observation>>);

struct Observation {
    at: Duration,
    scope: Scope,
    flows: Arc<MirrorMakers>,
}

/// What must be unchanged for an observation to apply. Each link creates topics on the target, so only its
/// offsets topics count.
struct Scope {
    clusters: [String; 2],
    source_topics: Arc<PartitionCounts>,
    target_topics: Arc<PartitionCounts>,
}

impl Scope {
    /// Visits no topic if both scopes share their listings.
    fn is_same(&self, other: &Scope) -> bool {
        self.clusters == other.clusters
            && self.source_topics == other.source_topics
            && (self.target_topics == other.target_topics || self.target_offsets().eq(other.target_offsets()))
    }

    fn target_offsets(&self) -> impl Iterator<Item = &String> {
        self.target_topics.keys().filter(|name| is_named_like_offsets(name))
    }
}

impl RecentMirrorMakers {
    /// As [`MirrorMakers::observe`].
    pub async fn observe(
        &self,
        source: &Cluster,
        target: &Cluster,
        listings: &Listings,
    ) -> Arc<MirrorMakers> {
        let now = source.client.env().elapsed();
        let scope = Scope {
            clusters: [source.name.clone(), target.name.clone()],
            source_topics: listings.source.partition_counts.clone(),
            target_topics: listings.target.partition_counts.clone(),
        };
        if let Some(latest) = &mut *self.0.lock()
            && latest.scope.is_same(&scope)
            && now < latest.at + SHARED_MAX
        {
            latest.scope = scope;
            return latest.flows.clone();
        }
        let source = Listed { client: &source.client, topics: &listings.source.partition_counts };
        let target = Listed { client: &target.client, topics: &listings.target.partition_counts };
        let flows = Arc::new(MirrorMakers::observe(source, target).await);
        // The user may grant a missing permission, and repeat the command at once.
        if flows.unreadable.is_empty() && flows.unreadable_on_target.is_empty() && !flows.target_hides_topics
        {
            *self.0.lock() = Some(Observation { at: now, scope, flows: flows.clone() });
        }
        flows
    }
}

/// Whether a linked or completed family has brought this topic to the target.
pub fn is_mirrored_to(target: &Cluster, topic: &str, recorded: &Recorded) -> bool {
    recorded.mirroring(topic).any(|family| {
        family.link.state != LinkState::Cancelled && family.linked.target_cluster_id == target.id
    })
}

/// A warning if the source may have topics of MirrorMaker 2 that the service cannot see.
pub async fn hidden_flows(source: &Cluster) -> Option<String> {
    // Brokers that predate CreatePartitions report a denied topic as unknown (KAFKA-5547).
    if !source.client.offers(Capability::PartitionCreation)
        && !matches!(Listing::of(&source.client).await, Ok(Listing::NoAuthorizer))
    {
        return Some(format!(
            "flows of MirrorMaker 2 may have been missed, because {} does not show whether ACLs hide topics; fix: make sure that the \
             service has Describe on all topics",
            source.name
        ));
    }
    hides_topics(&source.client).await.then(|| {
        format!(
            "flows of MirrorMaker 2 may have been missed, because the service cannot describe all topics of {}; fix: grant the \
             service Describe on all topics",
            source.name
        )
    })
}

/// Kafka denies the name of a topic whether or not the topic exists.
async fn hides_topics(client: &Client) -> bool {
    let Ok(probed) = client.metadata(&["heartbeats", UNUSED_TOPIC]).await else { return true };
    probed.topics.values().any(|topic| topic.error == Some(ResponseError::TopicAuthorizationFailed))
}

/// The aliases of the clusters that MirrorMaker 2 has copied one of `topics` to. A flow counts if its offset
/// syncs cannot be read.
///
/// # Errors
/// The source does not list its topics.
pub async fn destinations_of(link: &Link, topics: &BTreeSet<String>) -> Result<Vec<String>, LinkerError> {
    let source = &link.source.client;
    let listed = link.other_topics.source_topics(link).await?;
    let names = Vec::from_iter(listed.metadata.topics.keys().map(String::as_str));
    let mut aliases = Vec::new();
    for alias in mirror_maker(&names, &OffsetKeys::new()).unwrap_or_default().destinations {
        let synced = synced_topics(source, &syncs_topic(&alias)).await.ok().flatten();
        if synced.is_none_or(|synced| !synced.is_disjoint(topics)) {
            aliases.push(alias);
        }
    }
    Ok(aliases)
}

fn syncs_topic(alias: &str) -> String {
    format!("mm2-offset-syncs.{alias}.internal")
}

/// `None` if the topic is too large. It has one partition, and each key begins with a topic's name and its
/// length in two bytes.
async fn synced_topics(source: &Client, syncs: &str) -> Result<Option<BTreeSet<String>>, LinkerError> {
    let ids = [TopicPartition::new(syncs, 0)];
    let [id] = &ids;
    let end =
        offsets(source, Side::Source, &ids, OffsetSpec::ReadCommittedLatest).await?.remove(id).unwrap_or(0);
    let mut next = offsets(source, Side::Source, &ids, OffsetSpec::Earliest).await?.remove(id).unwrap_or(0);
    let mut topics = BTreeSet::new();
    for _ in 0..SYNC_FETCHES_MAX {
        if next >= end {
            return Ok(Some(topics));
        }
        let (keys, after) = read_keys(source, Side::Source, id, next..end).await?;
        next = after;
        for key in keys {
            if let Some((length, rest)) = key.split_first_chunk()
                && let Some(name) = rest.get(..usize::from(u16::from_be_bytes(*length)))
            {
                topics.insert(String::from_utf8_lossy(name).into_owned());
            }
        }
    }
    Ok(None)
}

/// The keys at both ends of each partition of an offsets topic, from `since_ms` on.
async fn sample_keys(
    cluster: &Listed<'_>,
    side: Side,
    name: &str,
    since_ms: Option<i64>,
) -> Result<BTreeSet<String>, LinkerError> {
    let partitions = cluster.topics.get(name).copied().unwrap_or(0) as i32;
    let ids = Vec::from_iter((0..partitions).map(|index| TopicPartition::new(name, index)));
    let starts =
        offsets(cluster.client, side, &ids, since_ms.map_or(OffsetSpec::Earliest, OffsetSpec::At)).await?;
    let ends = offsets(cluster.client, side, &ids, OffsetSpec::ReadCommittedLatest).await?;
    let mut keys = BTreeSet::new();
    for ((id, start), end) in starts.into_iter().zip(ends.into_values()) {
        // No record is that recent.
        if start < 0 {
            continue;
        }
        let tail = start.max(end - SAMPLED_OFFSETS);
        for range in [start..tail.min(start + SAMPLED_OFFSETS), tail..end] {
            if !range.is_empty() {
                let (read, _) = read_keys(cluster.client, side, &id, range).await?;
                keys.extend(read.iter().map(|key| String::from_utf8_lossy(key).into_owned()));
            }
        }
    }
    Ok(keys)
}

/// The keys of one fetch, and the offset after them.
async fn read_keys(
    client: &Client,
    side: Side,
    id: &TopicPartition,
    range: Range<i64>,
) -> Result<(Vec<Bytes>, i64), LinkerError> {
    let end = range.end;
    let read = read_batches(client, id, range, true).await;
    let Some(read) = read.map_err(LinkerError::cluster(side, format!("read {id}")))? else {
        return Ok((Vec::new(), end));
    };
    let next = read.next_offset();
    Ok((records_of(read.into_committed()).filter_map(|record| record.key).collect(), next))
}
