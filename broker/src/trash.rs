//! Decides which deleted topics are kept and for how long, and restores them. `group/trashed_offsets` keeps
//! their committed offsets.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use towpath_env::Problem;
use uuid::Uuid;

use crate::backup::Location;
use crate::metadata::config::{ConfigDef, DELETE_TOPIC_ENABLE, DELETED_TOPIC_RETENTION};
use crate::metadata::entry::PARTITIONS_MAX;
use crate::metadata::entry::trash_changed::{TrashChanged, TrashStep};
use crate::metadata::{Entry, Format, Image, Metadata, ProposeError, Rejection, TopicDeleted, TopicImage};
use crate::shared::Shared;

const PURGE_INTERVAL: Duration = Duration::from_secs(5);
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
}

impl DeletedTopic {
    fn entry(&self, step: TrashStep) -> Entry {
        Entry::TrashChanged(TrashChanged { topic_id: self.id, deleted_ms: self.deleted_ms, step })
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

/// The entry for a client's DeleteTopics request.
pub(crate) fn deletion(image: &Image, topic: &TopicImage, now_ms: i64) -> Entry {
    if image.format == Format::V1 || retention_ms(image) == 0 || topic.name.starts_with(DRILL_PREFIX) {
        return TopicDeleted { topic_id: topic.id }.into();
    }
    Entry::TrashChanged(TrashChanged { topic_id: topic.id, deleted_ms: now_ms, step: TrashStep::Deleted })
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
        });
    }
    topics.sort_by_key(|topic| topic.deleted_ms);
    topics
}

/// A kept partition costs as much as an idle one, so a client that keeps creating and deleting topics needs a
/// limit. That limit has room for all topics of the cluster, because one mistake can delete them all.
pub(crate) fn due(image: &Image, now_ms: i64) -> Vec<DeletedTopic> {
    let (mut due, mut kept): (Vec<_>, Vec<_>) =
        list(image).into_iter().partition(|topic| topic.expires_ms <= now_ms.max(topic.deleted_ms));
    let limit = image.trash.iter().map(|it| it.cluster_partitions).fold(PARTITIONS_MAX as usize, usize::max);
    let mut partitions: usize = kept.iter().map(|topic| topic.partitions).sum();
    kept.sort_by_key(|topic| topic.uploaded_bytes > 0);
    for topic in kept {
        if partitions > limit {
            partitions -= topic.partitions;
            due.push(topic);
        }
    }
    due
}

pub(crate) async fn purge_when_due(broker: Arc<Shared>) {
    loop {
        broker.env.sleep(PURGE_INTERVAL).await;
        let image = broker.metadata.image();
        if image.is_controller(broker.config.node_id)
            && !due(&image, broker.env.now_ms()).is_empty()
            && let Err(error) = purge(&broker).await
        {
            tracing::warn!(%error, "cannot purge deleted topics; retrying");
        }
    }
}

async fn purge(broker: &Shared) -> Result<(), ProposeError> {
    // An operator may just have extended the retention.
    let topics = due(&*broker.metadata.refresh().await?, broker.env.now_ms());
    broker.metadata.propose_all(topics.iter().map(|topic| topic.entry(TrashStep::Purged)).collect()).await?;
    for topic in topics {
        tracing::info!(topic = topic.name, id = %topic.id, "the deleted topic can no longer be restored");
    }
    Ok(())
}

#[derive(Debug)]
pub enum TopicRestore {
    Restored {
        topic: DeletedTopic,
        replaced: Option<Uuid>,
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
    let metadata = Metadata::open_existing(store.store.clone(), store.env.clone()).await?;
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
    let mut entries = Vec::from_iter(replaced.map(|newer| deletion(&image, newer, store.env.now_ms())));
    entries.push(topic.entry(TrashStep::Restored));
    match metadata.propose_all(entries).await {
        Ok(_) => Ok(TopicRestore::Restored { topic, replaced: replaced.map(|newer| newer.id) }),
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
