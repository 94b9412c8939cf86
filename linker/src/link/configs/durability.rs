//! Makes the topics of a Kafka target as durable as the source's, and observes both sides for the gate
//! `durability`. The bundled broker has no replicas, so its store decides.
//!
//! The link never weakens a default of the target, and keeps the values that an operator has set on a target
//! topic.

use std::collections::BTreeMap;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{Durability, DurabilityObserved, LocalDisk, TopicDurability};
use towpath_wire::client::admin::{ConfigSource, NewTopic, TopicDefaults, describe_topic_configs};
use towpath_wire::client::{Client, ClusterMetadata, To, TopicMetadata};
use towpath_wire::private::{INSPECT_STORE, InspectStoreRequest};

use crate::link::configs::settings::{Configs, MIN_IN_SYNC, TIERING, UNCLEAN_ELECTIONS, is_tiered, value};
use crate::link::configs::sync::ConfigSync;

/// The usual replication of a production cluster. It stands for an unknown default, and for the object store
/// of a bundled source.
const USUAL_REPLICAS: usize = 3;
const USUAL_MIN_IN_SYNC: usize = 2;

/// What a mirror topic has to match.
pub(crate) struct SourceDurability {
    durability: Durability,
    /// The configs of tiered storage (KIP-405); empty if the topic does not use it.
    tiering: BTreeMap<String, String>,
}

impl SourceDurability {
    pub fn of(topic: &TopicMetadata, configs: &Configs) -> SourceDurability {
        let mut tiering = BTreeMap::new();
        if is_tiered(configs) {
            tiering.insert(TIERING.to_owned(), "true".to_owned());
            for key in ["local.retention.bytes", "local.retention.ms"] {
                tiering.extend(value(configs, key).map(|value| (key.to_owned(), value.to_owned())));
            }
        }
        SourceDurability { durability: durability(replicas(topic), configs), tiering }
    }

    /// The bundled broker may report one replica, because its object store provides the redundancy.
    pub fn in_object_store(mut self) -> SourceDurability {
        self.durability.replicas = self.durability.replicas.max(USUAL_REPLICAS);
        self.durability.min_in_sync = self.durability.min_in_sync.max(Some(USUAL_MIN_IN_SYNC));
        self
    }

    /// The variants of `topic` to request, the most durable first. The first one may have more replicas than
    /// there are `brokers`, because a KRaft controller also assigns replicas to a broker that is restarting.
    pub fn candidates(&self, topic: &NewTopic, defaults: &TopicDefaults, brokers: usize) -> Vec<NewTopic> {
        let default = defaults.replication_factor.map(usize::from);
        let wanted = self.durability.replicas.max(default.unwrap_or(brokers.min(USUAL_REPLICAS)));
        let mut factors = vec![Some(wanted), Some(wanted.min(brokers))];
        factors.dedup();
        // Redpanda accepts only odd factors.
        if wanted.is_multiple_of(2) && wanted < brokers && Some(wanted) > default {
            factors.push(Some(wanted + 1));
        }
        factors.retain(|factor| *factor > default);
        // A managed service may accept only its default.
        factors.push(None);
        let variant = |factor: Option<usize>| {
            let mut topic = topic.clone();
            topic.replication_factor = factor.and_then(|factor| i16::try_from(factor).ok()).unwrap_or(-1);
            topic.configs.extend(self.stronger_configs(factor.or(default).unwrap_or(1), &defaults.configs));
            topic.configs.extend(self.tiering.clone());
            topic
        };
        factors.into_iter().map(variant).collect()
    }

    /// The configs to set on an existing target topic. Tiered storage is not among them, because Kafka before
    /// 3.9 cannot disable it.
    pub fn raised_configs(&self, topic: &TopicMetadata, configs: &Configs) -> BTreeMap<String, String> {
        // Replicas that are still catching up do not count, or the topic would reject the mirror's writes.
        let mut raised = self.stronger_configs(in_sync_replicas(topic), configs);
        raised
            .retain(|key, _| configs.get(key).is_some_and(|config| config.source != ConfigSource::Resource));
        raised
    }

    fn stronger_configs(&self, replicas: usize, configs: &Configs) -> BTreeMap<String, String> {
        let (source, target) = (&self.durability, durability(replicas, configs));
        let mut stronger = BTreeMap::new();
        let needed = source.acknowledging_replicas();
        // Without a spare replica, the restart of one broker would stop the topic's producers.
        let stays_available = replicas > needed || replicas >= source.replicas;
        if needed > target.min_in_sync.unwrap_or(1) && stays_available {
            stronger.insert(MIN_IN_SYNC.to_owned(), needed.to_string());
        }
        if target.has_unclean_elections && !source.has_unclean_elections {
            stronger.insert(UNCLEAN_ELECTIONS.to_owned(), "false".to_owned());
        }
        stronger
    }
}

/// The replication factor. A partition lists more replicas during its reassignment.
pub(crate) fn replicas(topic: &TopicMetadata) -> usize {
    topic.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(0)
}

fn in_sync_replicas(topic: &TopicMetadata) -> usize {
    topic.partitions.iter().map(|partition| partition.in_sync.len()).min().unwrap_or(0)
}

fn durability(replicas: usize, configs: &Configs) -> Durability {
    // Redpanda replicates with Raft, and has no `min.insync.replicas`.
    let min_in_sync = if configs.keys().any(|key| key.starts_with("redpanda.")) {
        Some(replicas / 2 + 1)
    } else {
        value(configs, MIN_IN_SYNC).and_then(|count| count.parse().ok())
    };
    let number = |key| value(configs, key)?.parse().ok();
    Durability {
        replicas,
        lagging_replicas: 0,
        min_in_sync,
        has_unclean_elections: value(configs, UNCLEAN_ELECTIONS) == Some("true"),
        is_tiered: is_tiered(configs),
        cleanup_policy: value(configs, "cleanup.policy").map(str::to_owned),
        retention_ms: number("retention.ms"),
        retention_bytes: number("retention.bytes"),
        delete_retention_ms: number("delete.retention.ms"),
        min_compaction_lag_ms: number("min.compaction.lag.ms"),
        max_message_bytes: number("max.message.bytes"),
    }
}

/// What a bundled broker keeps only on a local disk. `None` if everything is in buckets, and for a Kafka cluster.
///
/// # Errors
/// The broker does not describe its store.
pub(crate) async fn local_disk(client: &Client, side: Side) -> Result<Option<LocalDisk>, LinkerError> {
    if !client.supports(INSPECT_STORE, 0) {
        return Ok(None);
    }
    let failed = || LinkerError::cluster(side, "describe the store");
    let undescribed = || LinkerError::Answer {
        side,
        problem: "the broker has not described its store".into(),
        fix: "check `towpath broker status`, and that `link_principals` has the service's principal".into(),
    };
    let inspected = client.inspect_store(&To::Any, &InspectStoreRequest::Count).await.map_err(failed())?;
    if inspected.counters.ok_or_else(undescribed)?.is_folder {
        return Ok(Some(LocalDisk::Store));
    }
    let status = client.describe_brokers().await.map_err(failed())?.status.ok_or_else(undescribed)?;
    let has_local_wal = status.brokers.iter().any(|broker| match &broker.wal {
        Some(wal) => wal.store.as_ref().is_some_and(|url| url.starts_with("file:")),
        // The responding broker may not have reached the others.
        None => broker.id == status.reported_by,
    });
    Ok(has_local_wal.then_some(LocalDisk::Wal))
}

/// Compares `topics` with a bundled target. `on_source` is the source's metadata.
///
/// # Errors
/// The target does not describe its store.
pub(crate) async fn observe_bundled_target(
    source: &Client,
    on_source: &ClusterMetadata,
    target: &Client,
    topics: &[String],
) -> Result<DurabilityObserved, LinkerError> {
    // The factor that a bundled source reports has no effect, but it is all that a source shows without `link_principals`.
    let mut bundled_replicas = None;
    if source.supports(INSPECT_STORE, 0)
        && let Ok(disk) = local_disk(source, Side::Source).await
    {
        bundled_replicas = Some(if disk.is_some() { 1 } else { USUAL_REPLICAS });
    }
    let source_replicas = |name: &String| {
        let topic = on_source.topics.get(name).filter(|topic| topic.error.is_none())?;
        Some(bundled_replicas.unwrap_or_else(|| replicas(topic)))
    };
    let mut disk = None;
    if topics.iter().any(|name| source_replicas(name) != Some(1)) {
        disk = local_disk(target, Side::Target).await?;
    }
    let with = |replicas| Durability { replicas, ..Durability::default() };
    let topics = topics.iter().map(|name| TopicDurability {
        topic: name.clone(),
        source: source_replicas(name).map(with),
        target: if disk.is_some() { Some(with(1)) } else { source_replicas(name).map(with) },
    });
    Ok(DurabilityObserved { topics: topics.collect(), bootstrap: target.config().bootstrap.join(","), disk })
}

impl ConfigSync {
    /// Describes `topics` on both clusters.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn observe_durability(&self, topics: &[String]) -> Result<DurabilityObserved, LinkerError> {
        if !self.mirror.features.relies_on_replicas {
            let (source, target) = (&self.mirror.source, &self.mirror.target);
            let on_source = source
                .metadata(topics)
                .await
                .map_err(LinkerError::cluster(Side::Source, "look up topics"))?;
            return Box::pin(observe_bundled_target(source, &on_source, target, topics)).await;
        }
        let mut source = self.durability_on(Side::Source, topics).await?;
        let mut target = self.durability_on(Side::Target, topics).await?;
        let topics = topics.iter().map(|topic| TopicDurability {
            topic: topic.clone(),
            source: source.remove(topic),
            target: target.remove(topic),
        });
        let bootstrap = self.mirror.target.config().bootstrap.join(",");
        Ok(DurabilityObserved { topics: topics.collect(), bootstrap, disk: None })
    }

    async fn durability_on(
        &self,
        side: Side,
        topics: &[String],
    ) -> Result<BTreeMap<String, Durability>, LinkerError> {
        let client = self.mirror.client(side);
        let metadata = client.metadata(topics).await.map_err(LinkerError::cluster(side, "look up topics"))?;
        let configs = describe_topic_configs(client, topics)
            .await
            .map_err(LinkerError::cluster(side, "describe topic configs"))?;
        let described = configs.into_iter().filter_map(|(name, configs)| {
            let topic = metadata.topics.get(&name).filter(|topic| topic.error.is_none())?;
            let lagging_replicas = replicas(topic).saturating_sub(in_sync_replicas(topic));
            Some((name, Durability { lagging_replicas, ..durability(replicas(topic), &configs.ok()?) }))
        });
        Ok(described.collect())
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::admin::ConfigValue;

    use super::*;

    fn config(key: &str, value: &str) -> Configs {
        let value =
            ConfigValue { value: Some(value.into()), source: ConfigSource::Default, read_only: false };
        [(key.to_owned(), value)].into()
    }

    /// The candidates as `REPLICAS/MIN_IN_SYNC`, for a source topic with `min.insync.replicas=2`.
    fn requested(source_replicas: usize, defaults: &TopicDefaults, brokers: usize) -> Vec<String> {
        let durability = durability(source_replicas, &config(MIN_IN_SYNC, "2"));
        let source = SourceDurability { durability, tiering: BTreeMap::new() };
        let described = |topic: &NewTopic| {
            format!(
                "{}/{}",
                topic.replication_factor,
                topic.configs.get(MIN_IN_SYNC).map_or("default", String::as_str)
            )
        };
        source.candidates(&NewTopic::new("views", 1), defaults, brokers).iter().map(described).collect()
    }

    fn defaults(replicas: u16, min_in_sync: &str) -> TopicDefaults {
        TopicDefaults { replication_factor: Some(replicas), configs: config(MIN_IN_SYNC, min_in_sync) }
    }

    #[test]
    fn a_small_target_gets_as_many_replicas_as_it_can_hold_and_stays_writable() {
        assert_eq!(requested(3, &defaults(1, "1"), 5), ["3/2", "-1/default"]);
        assert_eq!(requested(3, &defaults(1, "1"), 2), ["3/2", "2/default", "-1/default"]);
        assert_eq!(requested(2, &defaults(1, "1"), 3), ["2/2", "3/2", "-1/default"]);
        assert_eq!(requested(1, &defaults(1, "1"), 1), ["-1/default"]);
    }

    #[test]
    fn stronger_defaults_of_the_target_are_kept() {
        assert_eq!(requested(3, &defaults(4, "3"), 6), ["-1/default"]);
        assert_eq!(requested(3, &defaults(3, "1"), 6), ["-1/2"]);
        assert_eq!(requested(1, &TopicDefaults::default(), 6), ["3/default", "-1/default"]);
    }

    #[test]
    fn redpanda_acknowledges_with_a_majority() {
        assert_eq!(durability(3, &config("redpanda.remote.write", "false")).min_in_sync, Some(2));
    }
}
