//! Finds the source's unmirrored topics that the subscription pattern of a moved group selects, or may select.
//!
//! Kafka reports a pattern only if the coordinator resolves it (KIP-848). For other members, a new topic with a
//! similar name is suspected. Kafka does not report when a topic was created, so a topic counts as new if the source
//! still has its first records, and all of them were written after the group's cutover.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::text::named;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::topics::similar_topics;
use towpath_plans::transition::{GroupState, MoveConclusion, MoveKind};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};

use super::members::PlannedMembers;
use super::survey::TopicListing;
use crate::link::Link;

/// What the first records of a source topic show about its age.
#[derive(Clone, Copy)]
enum FirstRecord {
    Unwritten,
    At { timestamp_ms: i64 },
    Deleted,
}

/// One alarm for each topic. `reported` are the topics that had the alarm, which retention does not make older.
pub(super) async fn similar_topic_alarms(
    link: &Link,
    listing: &TopicListing,
    reported: &BTreeSet<String>,
) -> Result<Option<Vec<Alarm>>, LinkerError> {
    let cutovers = cutover_times(link);
    if cutovers.is_empty() || listing.reserved.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let members = PlannedMembers::on(Side::Target, link, listing).await?;
    let mut first_records: BTreeMap<&String, FirstRecord> = BTreeMap::new();
    let mut groups_by_topic: BTreeMap<&String, BTreeSet<&str>> = BTreeMap::new();
    let mut selecting_by_topic: BTreeMap<&String, BTreeSet<&str>> = BTreeMap::new();
    for (group, cutover_ms) in &cutovers {
        if members.unknown.contains(group) {
            return Ok(None);
        }
        let (patterns, topics) = members.subscriptions_of(group);
        for pattern in patterns {
            for topic in listing.unmirrored.iter().filter(|topic| pattern.matches(topic)) {
                if !link.plan.ignored_topics.contains(topic) {
                    selecting_by_topic.entry(topic).or_default().insert(group);
                }
            }
        }
        'sets: for set in similar_topics(&topics, &listing.source) {
            let mut new_topics = Vec::new();
            for topic in set {
                if link.plan.ignored_topics.contains(topic) {
                    continue;
                }
                // The target has such a topic, so the group would subscribe to it if its pattern selected the set.
                if !listing.unmirrored.contains(topic) {
                    continue 'sets;
                }
                if !first_records.contains_key(topic) {
                    first_records.insert(topic, Box::pin(first_record(link, listing, topic)).await?);
                }
                match first_records[topic] {
                    FirstRecord::Unwritten => {}
                    FirstRecord::At { timestamp_ms } if timestamp_ms >= *cutover_ms => new_topics.push(topic),
                    FirstRecord::Deleted if reported.contains(topic) => new_topics.push(topic),
                    // The group did not subscribe to this topic while it was on the source.
                    FirstRecord::At { .. } | FirstRecord::Deleted => continue 'sets,
                }
            }
            for topic in new_topics {
                groups_by_topic.entry(topic).or_default().insert(group);
            }
        }
    }
    let mut alarms = Vec::new();
    for (topic, groups) in selecting_by_topic {
        groups_by_topic.remove(topic);
        let cause = format!(
            "no link mirrors the source's topic {topic}, which the subscription pattern of {} selects, so its records \
             are not consumed",
            named(&Vec::from_iter(groups))
        );
        alarms.push(Alarm::new(AlarmKind::SimilarTopic, cause, fix(link, topic)).of_topic(topic));
    }
    for (topic, groups) in groups_by_topic {
        let cause = format!(
            "no link mirrors the source's new topic {topic}, whose name resembles the topics of {}; a group that \
             subscribes by pattern misses its records",
            named(&Vec::from_iter(groups))
        );
        alarms.push(Alarm::new(AlarmKind::SimilarTopic, cause, fix(link, topic)).of_topic(topic));
    }
    Ok(Some(alarms))
}

fn fix(link: &Link, topic: &str) -> String {
    let mirror = if link.topic_sync.adds_topics() {
        format!("add {topic} to `topics:`")
    } else {
        format!("link {topic} as another family, and add it to `uses:`")
    };
    format!(
        "if the group does not need {topic}, add it to `ignored_topics:`; otherwise {mirror}; link the plan again; a consumer \
         with auto.offset.reset=latest then skips the earlier records, unless you reset its offsets in {topic} to earliest"
    )
}

/// When each group that is on the target moved there, in milliseconds since the epoch.
fn cutover_times(link: &Link) -> BTreeMap<String, i64> {
    let mut times = BTreeMap::new();
    link.journal.with(|recorded| {
        let Some(family) = recorded.families.get(link.family()) else { return };
        for (group, record) in &family.groups {
            if !matches!(record.state, GroupState::OnTarget | GroupState::Completed) {
                continue;
            }
            let cutover = record.last.as_ref().filter(|last| {
                last.verb == MoveKind::Cutover && matches!(last.result, MoveConclusion::Moved { .. })
            });
            times.insert(group.clone(), cutover.map_or(record.since_ms, |cutover| cutover.at_ms));
        }
    });
    times
}

async fn first_record(link: &Link, listing: &TopicListing, topic: &str) -> Result<FirstRecord, LinkerError> {
    let source = &link.source.client;
    let count = listing.source.get(topic).copied().unwrap_or(0);
    let ids = Vec::from_iter((0..count as i32).map(|index| TopicPartition::new(topic, index)));
    if offsets(source, Side::Source, &ids, OffsetSpec::Earliest).await?.values().any(|start| *start > 0) {
        return Ok(FirstRecord::Deleted);
    }
    let failed = || LinkerError::cluster(Side::Source, format!("list the offsets of {topic}"));
    let mut timestamps = Vec::new();
    for first in list_offsets(source, &ids, OffsetSpec::At(0)).await.map_err(failed())?.into_values() {
        let first = first.map_err(failed())?;
        if first.offset >= 0 {
            timestamps.push(first.timestamp_ms);
        }
    }
    Ok(timestamps
        .into_iter()
        .min()
        .map_or(FirstRecord::Unwritten, |timestamp_ms| FirstRecord::At { timestamp_ms }))
}
