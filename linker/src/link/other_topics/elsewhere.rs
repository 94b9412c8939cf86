//! Recognizes the topics that another linking service mirrors or has migrated. Its journal is unknown here,
//! so only the clusters tell.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::read::last_record::{self, LastRecord};
use towpath_plans::gates::NeededState;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, describe_topic_configs, list_offsets};
use towpath_wire::private::{FamilyOwner, TopicUseRequest};

use super::survey::{TopicListing, records_requests, topic_use};
use crate::link::Link;
use crate::link::configs::settings::are_set_by_link;
use crate::link::topics::sync::{MIRROR_LINK, MIRROR_SOURCE_CLUSTER};

/// The longest wait for another service's mirror to reach the source's end offsets.
const CATCH_UP_MAX_MS: u64 = 3_000;
const COMPARED_PARTITIONS_MAX: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What has created a topic on the target that is in none of this service's plans.
#[derive(Clone, PartialEq)]
pub(super) enum Creator {
    /// The bundled broker names this family in the topic's configs.
    Family(String),
    /// The topic has the configs that every link sets, and has records if the source has any. A Kafka target
    /// shows no more than that, and neither does the bundled broker once the family is completed.
    UnnamedLink,
    Client,
    Unknown,
}

/// The creators of those `topics` that exist on both clusters. All families share the result for as long as
/// they share the listing.
pub(super) async fn creators(
    link: &Link,
    listing: &TopicListing,
    mut topics: BTreeSet<String>,
) -> Result<BTreeMap<String, Creator>, LinkerError> {
    topics.retain(|topic| listing.unmirrored.contains(topic) && listing.target.contains_key(topic));
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut known = listing.creators.lock().await;
    let new: Vec<String> = topics.iter().filter(|topic| !known.contains_key(*topic)).cloned().collect();
    if !new.is_empty() {
        let found = Box::pin(look_up(link, listing, &new)).await?;
        known.extend(found);
    }
    Ok(topics.iter().filter_map(|topic| Some((topic.clone(), known.get(topic)?.clone()))).collect())
}

async fn look_up(
    link: &Link,
    listing: &TopicListing,
    topics: &[String],
) -> Result<BTreeMap<String, Creator>, LinkerError> {
    let described = describe_topic_configs(&link.target.client, topics).await;
    let (mut found, mut unnamed) = (BTreeMap::new(), Vec::new());
    for (topic, configs) in described.map_err(LinkerError::cluster(Side::Target, "describe topic configs"))? {
        let Ok(configs) = configs else {
            found.insert(topic, Creator::Unknown);
            continue;
        };
        let value = |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("");
        let creator = match value(MIRROR_LINK) {
            "" if are_set_by_link(&configs) => {
                unnamed.push(topic.clone());
                Creator::UnnamedLink
            }
            "" => Creator::Client,
            family if value(MIRROR_SOURCE_CLUSTER) == link.source.id => Creator::Family(family.to_owned()),
            _ => Creator::Unknown,
        };
        found.insert(topic, creator);
    }
    // A provisioning tool can set the same configs, but it copies no records.
    let ends = offsets(link, Side::Target, &partitions(listing, &unnamed), OffsetSpec::Latest).await?;
    let written: BTreeSet<String> =
        ends.into_iter().filter(|(_, end)| *end > 0).map(|(id, _)| id.topic).collect();
    unnamed.retain(|topic| !written.contains(topic));
    let empty = partitions(listing, &unnamed);
    let starts = offsets(link, Side::Source, &empty, OffsetSpec::Earliest).await?;
    let ends = offsets(link, Side::Source, &empty, OffsetSpec::Latest).await?;
    for id in empty {
        if !ends.contains_key(&id) || starts.get(&id) != ends.get(&id) {
            found.insert(id.topic, Creator::Unknown);
        }
    }
    Ok(found)
}

/// The state, for an application that reads them, of those `topics` that another service mirrors or has
/// migrated.
pub(super) async fn states(
    link: &Link,
    listing: &TopicListing,
    topics: BTreeSet<String>,
) -> Result<BTreeMap<String, NeededState>, LinkerError> {
    let (mut found, mut mirrored, mut completed) = (BTreeMap::new(), Vec::new(), Vec::new());
    let created = creators(link, listing, topics).await?;
    if created.is_empty() {
        return Ok(found);
    }
    let running = running_elsewhere(link).await?;
    for (topic, creator) in created {
        match creator {
            Creator::Family(family) if running.contains(&family) => mirrored.push(topic),
            Creator::UnnamedLink if records_requests(&link.target) => completed.push(topic),
            // A family that was cancelled here leaves such a topic too.
            Creator::UnnamedLink if !was_linked_here(link, &topic) => {
                found.insert(topic, NeededState::OtherService);
            }
            _ => {}
        }
    }

    // The bundled broker keeps the source's offsets, so the end offsets show whether it has every record.
    let mut behind = [partitions(listing, &mirrored), partitions(listing, &completed)].concat();
    let wanted = offsets(link, Side::Source, &behind, OffsetSpec::Latest).await?;
    let until = link.env.elapsed() + Duration::from_millis(link.plan.gates.lag_ms_max.min(CATCH_UP_MAX_MS));
    loop {
        let ends = offsets(link, Side::Target, &behind, OffsetSpec::Latest).await?;
        behind.retain(|id| ends.get(id).zip(wanted.get(id)).is_none_or(|(end, wanted)| end < wanted));
        if link.env.elapsed() >= until || !behind.iter().any(|id| mirrored.contains(&id.topic)) {
            break;
        }
        link.env.sleep(POLL_INTERVAL).await;
    }
    for topic in mirrored {
        let is_behind = behind.iter().any(|id| id.topic == topic);
        found.insert(topic, if is_behind { NeededState::Lagging } else { NeededState::Ready });
    }
    for topic in completed {
        let is_copied = behind.iter().all(|id| id.topic != topic)
            && Box::pin(shares_a_record(link, &topic, &wanted)).await;
        found.insert(topic, if is_copied { NeededState::Ready } else { NeededState::OtherService });
    }
    Ok(found)
}

/// Whether the target has one of the source's last records. Other producers can also fill a topic to the
/// source's end offsets.
async fn shares_a_record(link: &Link, topic: &str, source_ends: &BTreeMap<TopicPartition, i64>) -> bool {
    let written: Vec<_> = source_ends
        .iter()
        .filter(|(id, end)| id.topic == topic && **end > 0)
        .take(COMPARED_PARTITIONS_MAX)
        .collect();
    for (id, end) in written {
        match last_record::compare(&link.source.client, &link.target.client, id, 0..*end, Some).await {
            Ok(LastRecord::Equal) => return true,
            Ok(LastRecord::NotCompared) => {}
            Ok(LastRecord::Differs { .. }) => break,
            Err(error) => {
                tracing::info!(partition = %id, %error, "cannot compare a topic of another service");
                break;
            }
        }
    }
    false
}

fn was_linked_here(link: &Link, topic: &str) -> bool {
    link.journal.with(|recorded| recorded.mirroring(topic).next().is_some())
}

/// The families of this source whose claims another service renews.
async fn running_elsewhere(link: &Link) -> Result<BTreeSet<String>, LinkerError> {
    let request = TopicUseRequest { claims: Some(Vec::new()), ..TopicUseRequest::default() };
    let owners = topic_use(&link.source, &link.target, request).await?.owners;
    let claims = owners.into_iter().filter(FamilyOwner::is_running).map(|owner| owner.claim);
    let foreign = claims.filter(|claim| {
        let own = link.journal.with(|it| it.families.get(&claim.family).map(|record| record.linked.term));
        claim.source_cluster_id == link.source.id && own != Some(claim.term)
    });
    Ok(foreign.map(|claim| claim.family).collect())
}

/// The partitions that the source has.
fn partitions(listing: &TopicListing, topics: &[String]) -> Vec<TopicPartition> {
    let mut ids = Vec::new();
    for topic in topics {
        ids.extend((0..listing.source[topic] as i32).map(|index| TopicPartition::new(topic.as_str(), index)));
    }
    ids
}

/// Omits the partitions for which the cluster returns an error.
async fn offsets(
    link: &Link,
    side: Side,
    ids: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let cluster = if side == Side::Source { &link.source } else { &link.target };
    let listed =
        list_offsets(&cluster.client, ids, spec).await.map_err(LinkerError::cluster(side, "list offsets"))?;
    Ok(listed.into_iter().filter_map(|(id, listed)| Some((id, listed.ok()?.offset))).collect())
}
