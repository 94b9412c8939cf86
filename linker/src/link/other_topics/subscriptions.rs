//! Counts the records that a group misses, because it consumes a topic on the target that no link mirrors.
//! The starvation check covers only mirrored topics.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::alarms::{Alarm, AlarmKind, Severity, Starvation};
use towpath_plans::gates::mirror_fix;
use towpath_plans::model::GroupPlan;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offsets};

use super::elsewhere::{Creator, creators};
use super::members::PlannedMembers;
use super::survey::TopicListing;
use crate::link::Link;

/// One alarm for each topic. `None` if the members of a group are unknown.
pub(super) async fn subscription_alarms(
    link: &Link,
    listing: &TopicListing,
) -> Result<Option<Vec<Alarm>>, LinkerError> {
    let plan = &link.plan;
    let groups: Vec<&GroupPlan> = plan.groups.iter().filter(|group| may_consume(link, group)).collect();
    if groups.is_empty() || listing.unmirrored.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let members = PlannedMembers::on(Side::Target, link, listing).await?;
    let mut subscribers: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for group in groups {
        if members.unknown.contains(&group.name) {
            return Ok(None);
        }
        for topic in members.topics_of(&group.name) {
            let is_planned = plan.uses.contains(topic) || plan.ignored_topics.contains(topic);
            if listing.unmirrored.contains(topic) && !is_planned {
                subscribers.entry(topic.clone()).or_default().insert(group.name.clone());
            }
        }
    }
    let topics: BTreeSet<String> = subscribers.keys().cloned().collect();
    let created = creators(link, listing, topics).await?;
    let mut alarms = Vec::new();
    for (topic, groups) in subscribers {
        // Another service mirrors the topic, or has migrated it.
        if matches!(created.get(&topic), Some(Creator::Family(_) | Creator::UnnamedLink)) {
            continue;
        }
        let starvation = Box::pin(missed_records(link, listing, &topic, groups)).await?;
        if starvation.records > 0 {
            let cause = format!("no link mirrors topic {topic}, which is consumed on {}", link.target.name);
            let alarm = Alarm::new(AlarmKind::UnmirroredTopic, cause, mirror_fix(&topic)).of_topic(&topic);
            alarms.push(Alarm { severity: Severity::Critical, starvation: Some(starvation), ..alarm });
        }
    }
    Ok(Some(alarms))
}

/// Whether the group's members on the target can have partitions. Otherwise they are held.
fn may_consume(link: &Link, group: &GroupPlan) -> bool {
    let has_moved = link.journal.with(|recorded| {
        let record = recorded.families.get(link.family()).and_then(|family| family.groups.get(&group.name));
        record.is_some_and(|record| record.may_read_at_target())
    });
    has_moved || group.is_rolling()
}

/// The target lacks every record that the source has of the topic.
async fn missed_records(
    link: &Link,
    listing: &TopicListing,
    topic: &str,
    groups: BTreeSet<String>,
) -> Result<Starvation, LinkerError> {
    let source = &link.source.client;
    let count = listing.source.get(topic).copied().unwrap_or(0);
    let ids: Vec<TopicPartition> = (0..count as i32).map(|index| TopicPartition::new(topic, index)).collect();
    let starts = offsets(source, Side::Source, &ids, OffsetSpec::Earliest).await?;
    let ends = offsets(source, Side::Source, &ids, OffsetSpec::Latest).await?;
    let records = ends.values().sum::<i64>() - starts.values().sum::<i64>();
    // The age is only a lower bound, so records without a timestamp do not count for it.
    let first_records = list_offsets(source, &ids, OffsetSpec::At(0)).await.unwrap_or_default();
    let times = first_records.into_values().flatten().map(|first| first.timestamp_ms);
    let oldest_ms = times.filter(|ms| *ms > 0).min();
    let age_ms = oldest_ms.map_or(0, |ms| link.env.now_ms() - ms);
    Ok(Starvation {
        groups: Vec::from_iter(groups),
        topics: vec![topic.to_owned()],
        records: u64::try_from(records).unwrap_or(0),
        age_ms: u64::try_from(age_ms).unwrap_or(0),
    })
}
