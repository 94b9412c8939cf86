//! Decides which deleted topics are kept and for how long, and restores them. `group/trashed_offsets` keeps
//! their committed offsets.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::time::timeout;
use towpath_env::Problem;
use uuid::Uuid;

use crate::backup::{COMMAND_POLLING, Location};
use crate::metadata::config::{ConfigDef, DELETE_TOPIC_ENABLE, DELETED_TOPIC_RETENTION};
use crate::metadata::entry::PARTITIONS_MAX;
use crate::metadata::entry::trash_changed::{TrashChanged, TrashStep};
use crate::metadata::{Entry, Format, Image, Metadata, ProposeError, Rejection, TopicDeleted, TopicImage};
use crate::principal::Principal;
use crate::state::BrokerState;

const PURGE_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than a takeover of the controller, and than the poll interval of an idle broker.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);
/// The topics of `towpath drill` have only generated records, and can be large.
const DRILL_PREFIX: &str = "towpath-drill-";

#[derive(Clone, Debug, Serialize)]
pub struct DeletedTopic {
    pub name: String,
    pub id: Uuid,
    pub partitions: usize,
    /// Without the records that are only in a WAL.
    pub uploaded_bytes: u64,
    pub deleted_ms: i64,
    pub expires_ms: i64,
    pub link: Option<String>,
    #[serde(skip)]
    deleted_by: Option<String>,
}

impl DeletedTopic {
    fn entry(&self, step: TrashStep) -> Entry {
        Entry::TrashChanged(TrashChanged::new(self.id, self.deleted_ms, step))
    }
}

fn setting<'a>(image: &'a Image, config: &ConfigDef) -> Option<&'a str> {
    Some(image.broker_configs.get("")?.get(config.name)?.trim())
}

pub(crate) fn is_deletion_enabled(image: &Image) -> bool {
    setting(image, &DELETE_TOPIC_ENABLE).is_none_or(|value| value.eq_ignore_ascii_case("true"))
}

fn retention_ms(image: &Image) -> i64 {
    let default = if image.created_in() == Format::V1 { None } else { DELETED_TOPIC_RETENTION.default };
    setting(image, &DELETED_TOPIC_RETENTION).or(default).and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// The entry for a client's DeleteTopics request. A command that writes to the store has no principal.
pub(crate) fn deletion(
    image: &Image,
    topic: &TopicImage,
    now_ms: i64,
    principal: Option<&Principal>,
) -> Entry {
    if image.format == Format::V1 || retention_ms(image) == 0 || topic.name.starts_with(DRILL_PREFIX) {
        return TopicDeleted { topic_id: topic.id }.into();
    }
    let deleted_by = principal.map(Principal::to_string);
    Entry::TrashChanged(TrashChanged {
        topic_id: topic.id,
        deleted_ms: now_ms,
        step: TrashStep::Deleted,
        deleted_by,
    })
}

/// The oldest deletion comes first.
pub(crate) fn list(image: &Image) -> Vec<DeletedTopic> {
    let mut topics = Vec::new();
    for trashed in image.trash.iter() {
        let Some(topic) = image.topic_by_id(trashed.id) else { continue };
        topics.push(DeletedTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions: topic.partitions.len(),
            uploaded_bytes: (0..)
                .map_while(|index| image.segments(topic.id, index))
                .map(|it| it.size_bytes())
                .sum(),
            deleted_ms: trashed.deleted_ms,
            expires_ms: trashed.deleted_ms.saturating_add(retention_ms(image)),
            link: topic.active_link().map(str::to_owned),
            deleted_by: trashed.deleted_by.clone(),
        });
    }
    topics.sort_by_key(|topic| topic.deleted_ms);
    topics
}

/// A kept partition costs as much as an idle one, so a client that keeps creating and deleting topics needs a
/// limit. Each principal has its own, so that no principal can push out the topics of another. That limit has room for
/// all topics of the cluster, because one mistake can delete them all.
pub(crate) fn due(image: &Image, mut now_ms: impl FnMut(&DeletedTopic) -> i64) -> Vec<DeletedTopic> {
    let (mut due, mut kept): (Vec<_>, Vec<_>) =
        list(image).into_iter().partition(|topic| topic.expires_ms <= now_ms(topic).max(topic.deleted_ms));
    let mut limits: HashMap<Option<&str>, usize> = HashMap::new();
    for trashed in image.trash.iter() {
        let limit = limits.entry(trashed.deleted_by.as_deref()).or_insert(PARTITIONS_MAX as usize);
        *limit = trashed.cluster_partitions.max(*limit);
    }
    let mut kept_partitions: HashMap<Option<String>, usize> = HashMap::new();
    for topic in &kept {
        *kept_partitions.entry(topic.deleted_by.clone()).or_default() += topic.partitions;
    }
    kept.sort_by_key(|topic| topic.uploaded_bytes > 0);
    for topic in kept {
        let partitions = kept_partitions.entry(topic.deleted_by.clone()).or_default();
        if limits.get(&topic.deleted_by.as_deref()).is_some_and(|limit| *partitions > *limit) {
            *partitions -= topic.partitions;
            due.push(topic);
        }
    }
    due
}

/// Keeps a jump of the wall clock from purging a topic early. The time that has passed since this broker first saw
/// a deletion comes from the monotonic clock.
#[derive(Default)]
struct SteadyClock {
    /// The wall clock minus the monotonic clock, when the broker first saw each deletion of a topic ID.
    offsets_ms: HashMap<(Uuid, i64), i64>,
}

impl SteadyClock {
    fn due(&mut self, image: &Image, now_ms: i64, elapsed: Duration) -> Vec<DeletedTopic> {
        let known = std::mem::take(&mut self.offsets_ms);
        let elapsed_ms = elapsed.as_millis() as i64;
        due(image, |topic| {
            let deletion = (topic.id, topic.deleted_ms);
            let offset_ms =
                known.get(&deletion).copied().unwrap_or(now_ms.max(topic.deleted_ms) - elapsed_ms);
            self.offsets_ms.insert(deletion, offset_ms);
            image.backups.expiry_clock_ms(now_ms.min(offset_ms + elapsed_ms))
        })
    }
}

pub(crate) async fn purge_when_due(broker: Arc<BrokerState>) {
    let mut clock = SteadyClock::default();
    loop {
        broker.env.sleep(PURGE_INTERVAL).await;
        let image = broker.metadata.image();
        if !clock.due(&image, broker.env.now_ms(), broker.env.elapsed()).is_empty()
            && image.is_controller(broker.config.node_id)
            && let Err(error) = purge(&broker, &mut clock).await
        {
            tracing::warn!(%error, "cannot purge deleted topics; retrying");
        }
    }
}

async fn purge(broker: &BrokerState, clock: &mut SteadyClock) -> Result<(), ProposeError> {
    // An operator may just have extended the retention.
    let image = broker.metadata.refresh().await?;
    let topics = clock.due(&image, broker.env.now_ms(), broker.env.elapsed());
    broker.metadata.propose_all(topics.iter().map(|topic| topic.entry(TrashStep::Purged)).collect()).await?;
    for topic in topics {
        tracing::info!(topic = topic.name, id = %topic.id, "the deleted topic can no longer be restored");
    }
    Ok(())
}

/// Reports to the command that every broker serves the topics that are restored in `image`.
pub(crate) async fn confirm_restores(broker: &BrokerState, image: &Image) -> Result<(), ProposeError> {
    if let Some(cluster) = &broker.cluster {
        cluster.propagate().await;
    }
    let confirmed = |&topic_id| Entry::TrashChanged(TrashChanged::new(topic_id, 0, TrashStep::Confirmed));
    broker
        .metadata
        .propose_all(image.backups.unconfirmed_topics.iter().map(confirmed).collect())
        .await
        .map(drop)
}

#[derive(Debug)]
pub enum TopicRestore {
    Restored {
        topic: DeletedTopic,
        replaced: Option<Uuid>,
        /// False if the brokers are stopped, or have not responded.
        is_served: bool,
    },
    /// With all topics that can be restored.
    Unknown(Vec<DeletedTopic>),
    /// Any of these may be the wanted one: the latest is often a topic that a client has created automatically.
    Ambiguous(Vec<DeletedTopic>),
    Blocked(Problem),
}

/// With `replaces`, a newer topic of the name goes to the trash in the same step, so that no client can create
/// another one in between.
pub async fn restore(store: &Location, name_or_id: &str, replaces: bool) -> Result<TopicRestore, Problem> {
    let metadata = store.open_metadata().await?;
    let image = metadata.image();
    let all = if retention_ms(&image) == 0 { Vec::new() } else { list(&image) };
    let mut matching = all.clone();
    matching.retain(|topic| topic.name == name_or_id || topic.id.to_string() == name_or_id);
    let topic = match &matching[..] {
        [] => return Ok(TopicRestore::Unknown(all)),
        [topic] => topic.clone(),
        _ => return Ok(TopicRestore::Ambiguous(matching)),
    };
    let blocked = |message: String, fix: &str| Ok(TopicRestore::Blocked(Problem::new(message, fix)));
    let newer = image.topic(&topic.name);
    if let Some(link) = newer.and_then(|newer| newer.active_link()) {
        return blocked(
            format!("link {link} has a newer topic '{}'", topic.name),
            "complete or end that link first",
        );
    }
    let replaced = if replaces { newer } else { None };
    let mut entries = Vec::from_iter(replaced.map(|newer| deletion(&image, newer, store.env.now_ms(), None)));
    entries.push(topic.entry(TrashStep::Restored));
    match metadata.propose_all(entries).await {
        Ok(_) => {
            let is_served = await_confirmation(&metadata, topic.id).await;
            metadata.checkpoint_if_stopped().await;
            Ok(TopicRestore::Restored { topic, replaced: replaced.map(|newer| newer.id), is_served })
        }
        Err(ProposeError::Rejected(Rejection::TopicExists(name))) => blocked(
            format!("another topic now has the name '{name}'"),
            "stop its clients and add --replace, which deletes that topic and keeps it restorable",
        ),
        Err(ProposeError::Rejected(collision @ Rejection::TopicCollides { .. })) => {
            blocked(collision.to_string(), "delete the existing topic first")
        }
        Err(error) => Err(error.problem()),
    }
}

/// Until a broker has read the entry, it appends to the replaced topic.
async fn await_confirmation(metadata: &Metadata, topic_id: Uuid) -> bool {
    let confirmed = metadata.wait_for(|image| !image.backups.unconfirmed_topics.contains(&topic_id));
    !metadata.image().has_only_sealed_wals()
        && metadata.set_polling(COMMAND_POLLING).await.is_ok()
        && timeout(CONFIRMATION_TIMEOUT, confirmed).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::tests::topic;

    #[test]
    fn a_jump_of_the_clock_does_not_purge_a_topic_early() {
        let mut image = Image::default();
        image.format = Format::V2;
        let created = topic("events", 1, 1);
        let topic_id = created.id;
        image.apply(&created.into()).unwrap();
        image.apply(&Entry::TrashChanged(TrashChanged::new(topic_id, 0, TrashStep::Deleted))).unwrap();
        let mut clock = SteadyClock::default();
        let mut due = |wall_hours: i64, elapsed_hours| {
            clock.due(&image, wall_hours * 3_600_000, Duration::from_hours(elapsed_hours)).len()
        };
        assert_eq!([due(1, 0), due(1_000, 22), due(1_001, 23)], [0, 0, 1]);
    }
}
