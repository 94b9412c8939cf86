//! Adopts an empty topic that a client has created on the target before its family was linked.

use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::cluster::removal::{alter_topic, remove_topic};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::changes::extends_retention;
use towpath_plans::removal::{Basis, Removal, authorize};
use towpath_wire::client::admin::{ConfigChange, ConfigSource, OffsetSpec, describe_topic_configs};
use towpath_wire::client::{Client, TopicMetadata};
use towpath_wire::private::{ADOPTING, TOPIC_USE};

use super::create::{TopicCreator, WantedTopic};
use super::sync::{MIRROR_LINK, MIRROR_STATE, TopicSync};
use crate::link::configs::settings::Configs;
use crate::link::context::partitions;

const SIZE_LIMIT: &str = "max.message.bytes";
/// The time for a config to reach the leaders.
const SETTLE: Duration = Duration::from_secs(1);
const REPLACED_WITHIN: Duration = Duration::from_secs(15);
const REPLACE_AGAIN: Duration = Duration::from_millis(200);

/// What a topic on the target holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// It has never had a record.
    Unused,
    /// Its records were deleted. Groups may have committed offsets for it, so the link does not delete it.
    Emptied,
    Records,
}

/// # Errors
/// The target does not respond.
pub async fn content(target: &Client, name: &str, topic: &TopicMetadata) -> Result<Content, LinkerError> {
    let ids = partitions(name, topic);
    let starts = offsets(target, Side::Target, &ids, OffsetSpec::Earliest).await?;
    Ok(match offsets(target, Side::Target, &ids, OffsetSpec::Latest).await? {
        ends if ends != starts => Content::Records,
        ends if ends.values().all(|end| *end == 0) => Content::Unused,
        _ => Content::Emptied,
    })
}

/// Whether the bundled broker replaces a topic with these configs by a mirror topic, if the topic is empty.
pub fn is_replaceable(target: &Client, configs: &Configs) -> bool {
    let value = |key: &str| configs.get(key).and_then(|config| config.value.as_deref()).unwrap_or("");
    target.supports(TOPIC_USE, 0) && (value(MIRROR_LINK).is_empty() || value(MIRROR_STATE) == ADOPTING)
}

impl TopicSync {
    /// Replaces the target's topic `existing`, which the link cannot use as it is. Returns `false` unless the
    /// topic is empty.
    pub(crate) async fn adopt(
        &self,
        name: &str,
        source: &TopicMetadata,
        existing: &TopicMetadata,
    ) -> Result<bool, LinkerError> {
        let target = &self.mirror.target;
        // Stale metadata can still show the topic that a running mirror has replaced.
        if self.context.mirrored().contains(name) || content(target, name, existing).await? != Content::Unused
        {
            return Ok(false);
        }
        let failed = || LinkerError::cluster(Side::Target, format!("describe {name}"));
        let mut described = describe_topic_configs(target, &[name]).await.map_err(failed())?;
        let configs = described.remove(name).transpose().map_err(failed())?.unwrap_or_default();
        let mut wanted = self.new_topic(name, source).await?;
        for (key, value) in &mut wanted.topic.configs {
            let own = configs.get(key).filter(|config| config.source == ConfigSource::Resource);
            if let Some(chosen) = own.and_then(|config| config.value.as_ref())
                && extends_retention(key, value, chosen)
            {
                value.clone_from(chosen);
            }
        }
        if !self.mirror.features.has_mirror_topics {
            return recreate(&self.creator, target, &wanted, existing, &configs).await;
        }
        if !is_replaceable(target, &configs) {
            return Ok(false);
        }
        self.creator.create(target, &wanted).await.map(|()| true)
    }
}

/// Kafka can neither remove partitions nor delete a topic only if it is empty. So the topic rejects all
/// batches before the last check.
async fn recreate(
    creator: &TopicCreator,
    target: &Client,
    wanted: &WantedTopic,
    existing: &TopicMetadata,
    configs: &Configs,
) -> Result<bool, LinkerError> {
    let (name, env) = (wanted.topic.name.as_str(), target.env());
    let failed = || {
        LinkerError::cluster(
            Side::Target,
            format!("replace the empty topic {name}, which has too many partitions"),
        )
    };
    alter_topic(target, name, &[ConfigChange::Set(SIZE_LIMIT.into(), "0".into())], &[])
        .await
        .map_err(failed())?;
    env.sleep(SETTLE).await;
    let deleting = async {
        // The high watermark omits records that were acknowledged with acks=1 while a follower is down.
        let ends = offsets(target, Side::Target, &partitions(name, existing), OffsetSpec::LogEnd).await?;
        let removal = Removal::Topic { ends: ends.into_values().collect() };
        let Some(permit) = &authorize(name, removal, Basis::Unused) else { return Ok(false) };
        let request = |client| async move { remove_topic(&client, permit).await };
        creator.mutations.send(target, request).await.map_err(failed()).map(|_| true)
    };
    let deleted = deleting.await;
    if !matches!(deleted, Ok(true)) {
        let before = configs
            .get(SIZE_LIMIT)
            .filter(|it| it.source == ConfigSource::Resource)
            .and_then(|it| it.value.clone());
        let restored = match before.filter(|limit| limit != "0") {
            Some(limit) => ConfigChange::Set(SIZE_LIMIT.into(), limit),
            None => ConfigChange::Unset(SIZE_LIMIT.into()),
        };
        alter_topic(target, name, &[restored], &[]).await.map_err(failed())?;
        return deleted;
    }
    // With ZooKeeper, a deletion takes a moment. If a client creates the topic again first, the next
    // comparison starts over.
    let until = env.elapsed() + REPLACED_WITHIN;
    loop {
        match creator.create(target, wanted).await {
            Err(error)
                if error.code() == Some(ResponseError::TopicAlreadyExists) && env.elapsed() < until =>
            {
                env.sleep(REPLACE_AGAIN).await;
            }
            created => return created.map(|()| true),
        }
    }
}
