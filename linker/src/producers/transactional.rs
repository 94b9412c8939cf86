//! The checks that only topics with transactions need. The gates of a producer cutover use them, and they
//! also run periodically, because an owner can redeploy a producer or change a config at any time.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_plans::acls::ProducerIds;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::{Permission, ShortDeleteRetention, is_internal_topic};
use towpath_wire::client::admin::{
    describe_producers, describe_topic_configs, list_transactions, recent_producers,
};
use towpath_wire::client::{ClientError, TopicPartition};
use towpath_wire::private::FORWARDED_ID_INFIX;

use super::Producers;
use crate::link::offsets::producer_expiry::producer_expiry_ms;

const TOPIC_CHECKS_PER_POLL: u32 = 2;
/// Padding keeps one producer epoch for ten minutes.
const DELETE_RETENTION_MIN_MS: u64 = 660_000;

impl Producers {
    /// The topics in which compaction on the source could reduce the padding to empty control batches. That
    /// happens if a marker's `delete.retention.ms` ends before its producer ID expires.
    pub(super) async fn short_delete_retention(&self) -> Result<Option<ShortDeleteRetention>, LinkerError> {
        let link = &self.link;
        // Only the Java client reads the internal topics of Kafka Streams. Faust uses the same names, and
        // reads them with aiokafka.
        let mirrored = link.mirror.topics();
        let is_of_streams = |topic: &str| {
            link.plan.groups.iter().any(|group| {
                is_internal_topic(&group.name, topic)
                    && !mirrored.contains(&format!("{}-__assignor-__leader", group.name))
            })
        };
        let topics: Vec<String> =
            mirrored.iter().filter(|topic| !is_of_streams(topic.as_str())).cloned().collect();
        if topics.is_empty() || !link.mirror.features.has_linked_transactions {
            return Ok(None);
        }
        let described = describe_topic_configs(&link.source.client, &topics).await;
        let failed = || LinkerError::cluster(Side::Source, "describe topic configs");
        let mut compacted: BTreeMap<String, u64> = BTreeMap::new();
        for (topic, configs) in described.map_err(failed())? {
            let configs = configs.map_err(failed())?;
            let value = |name: &str| configs.get(name)?.value.clone();
            if value("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
                && let Some(ms) = value("delete.retention.ms").and_then(|ms| ms.parse().ok())
            {
                compacted.insert(topic, ms);
            }
        }
        if compacted.is_empty() {
            return Ok(None);
        }
        let needed_ms = producer_expiry_ms(&link.source.client).await.max(DELETE_RETENTION_MIN_MS);
        compacted.retain(|_, ms| *ms < needed_ms);
        let topics = self.with_transactions(&Vec::from_iter(compacted.into_keys())).await?;
        // The link copies configs from the side that is written first, except those that differed at the
        // cutover.
        let left = self.record().settings_left;
        let is_copied = !topics.iter().any(|topic| left.contains(&format!("{topic} delete.retention.ms")));
        let side = if is_copied { link.mirror.origin() } else { Side::Source };
        let bootstrap = link.mirror.client(side).config().bootstrap.join(",");
        Ok((!topics.is_empty()).then_some(ShortDeleteRetention { topics, needed_ms, bootstrap }))
    }

    /// The ACLs without which the target would deny the family's transactional producers. A group's own
    /// cutover checks its output.
    pub(super) async fn denied_transactional_ids(&self) -> Result<Vec<Permission>, LinkerError> {
        let (link, failed) = (&self.link, |side| LinkerError::cluster(side, "list ACLs"));
        let Listing::Acls(on_target) =
            Listing::of(&link.target.client).await.map_err(failed(Side::Target))?
        else {
            return Ok(Vec::new());
        };
        let on_source = Listing::of(&link.source.client).await.map_err(failed(Side::Source))?;
        let (own, address) = ([principal(&link.source.config)], link.target.config.bootstrap.join(","));
        let denied = |topics: &[String]| {
            ProducerIds::of(on_source.acls(), topics, &own).denied(&on_target, topics, &address)
        };
        let mut topics = Vec::from_iter(link.mirror.topics());
        topics.retain(|topic| {
            !link.plan.groups.iter().any(|group| group.is_application() && group.is_writer_of(topic))
        });
        if denied(&topics).is_empty() {
            return Ok(Vec::new());
        }
        let topics = self.with_transactions(&topics).await?;
        let missing = |(what, grant)| Permission { is_assumed: false, what, granted: false, grant };
        Ok(denied(&topics).into_iter().map(missing).collect())
    }

    async fn with_transactions(&self, topics: &[String]) -> Result<Vec<String>, LinkerError> {
        let (side, ids) = (self.link.mirror.origin(), self.partitions_of(topics));
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let failed = || LinkerError::cluster(side, "list producers");
        let mut found = BTreeSet::new();
        for (id, producers) in recent_producers(self.link.mirror.client(side), &ids).await.map_err(failed())?
        {
            if producers.map_err(failed())?.iter().any(|one| one.is_transactional) {
                found.insert(id.topic);
            }
        }
        Ok(Vec::from_iter(found))
    }

    fn partitions_of(&self, topics: &[String]) -> Vec<TopicPartition> {
        let ids = self.link.mirror.partitions().into_iter().map(|placed| placed.replicator.id.clone());
        ids.filter(|id| topics.contains(&id.topic)).collect()
    }

    /// A failed poll keeps the alarms. An outage or a missing permission has its own alarm.
    pub(super) async fn watch_transactions(&self) {
        let link = &self.link;
        let mut twins = Twins::default();
        let mut polled_side = link.mirror.origin();
        loop {
            link.schedule.next(PollKind::Cluster, link.schedule.topic_check() * TOPIC_CHECKS_PER_POLL).await;
            let side = link.mirror.origin();
            if side != polled_side {
                polled_side = side;
                twins = Twins::default();
                self.transaction_alarms.lock().clear();
            }
            let polled = match side {
                Side::Source => Box::pin(self.duplicate_producer_alarms(&mut twins)).await,
                Side::Target => Box::pin(self.delete_retention_alarms()).await,
            };
            if let Ok(alarms) = polled {
                *self.transaction_alarms.lock() = alarms;
            }
        }
    }

    async fn duplicate_producer_alarms(&self, twins: &mut Twins) -> Result<Vec<Alarm>, LinkerError> {
        // The list of topics is also empty after the target has failed to describe them, so a suspect's topics stay.
        if twins.suspects.is_empty() {
            twins.topics.clear();
        }
        twins.topics.extend(self.redeploy().into_iter().flat_map(|redeploy| redeploy.direct_topics));
        let topics = Vec::from_iter(twins.topics.iter().cloned());
        let progress = self.transaction_progress(&topics).await;
        let progress = progress.map_err(LinkerError::cluster(Side::Source, "list producers"))?;
        let (source, target) = (&self.link.source.name, &self.link.target.name);
        let mut alarms = Vec::new();
        for id in twins.observe(progress) {
            let cause = format!(
                "two instances of the transactional producer {id} are writing, because the one that connects through {target} \
                 does not fence the other"
            );
            let fix = format!("stop the instance that connects to {source}");
            alarms.push(Alarm::new(AlarmKind::DuplicateProducer, cause, fix).named(id));
        }
        Ok(alarms)
    }

    async fn delete_retention_alarms(&self) -> Result<Vec<Alarm>, LinkerError> {
        let short = self.short_delete_retention().await?;
        Ok(Vec::from_iter(
            short.map(|short| Alarm::new(AlarmKind::ShortDeleteRetention, short.reason(), short.fix())),
        ))
    }

    /// For each transactional ID that writes `topics` on the source, a number that changes when it writes.
    async fn transaction_progress(&self, topics: &[String]) -> Result<BTreeMap<String, i128>, ClientError> {
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let source = &self.link.source.client;
        let described = describe_producers(source, &self.partitions_of(topics)).await?;
        let mut progress: BTreeMap<i64, i128> = BTreeMap::new();
        for producers in described.into_values() {
            let producers = match producers {
                Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => continue,
                producers => producers?,
            };
            for one in producers.iter().filter(|one| one.is_transactional) {
                *progress.entry(one.producer_id).or_default() +=
                    i128::from(one.last_timestamp_ms) + i128::from(one.last_sequence);
            }
        }
        if progress.len() < 2 {
            return Ok(BTreeMap::new());
        }
        let listed = list_transactions(source, &Vec::from_iter(progress.keys().copied())).await?;
        let by_id = listed
            .into_iter()
            .filter_map(|one| Some((one.transactional_id, *progress.get(&one.producer_id)?)));
        Ok(by_id.collect())
    }
}

/// Finds transactional IDs that write to the source both directly and through the target.
#[derive(Default)]
struct Twins {
    /// The topics with direct writes during a redeploy.
    topics: BTreeSet<String>,
    progress: BTreeMap<String, i128>,
    suspects: BTreeSet<String>,
}

impl Twins {
    /// Both must have written in two consecutive intervals. One interval also covers a restart, or the
    /// timeout of the last transaction.
    fn observe(&mut self, progress: BTreeMap<String, i128>) -> Vec<String> {
        let has_written =
            |id: &str| self.progress.get(id).zip(progress.get(id)).is_some_and(|(old, new)| old != new);
        let forwarded =
            progress.keys().filter(|id| has_written(id)).filter_map(|id| id.rsplit_once(FORWARDED_ID_INFIX));
        let suspects: BTreeSet<String> =
            forwarded.filter(|(id, _)| has_written(id)).map(|(id, _)| id.to_owned()).collect();
        let confirmed = suspects.intersection(&self.suspects).cloned().collect();
        self.progress = progress;
        self.suspects = suspects;
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_through_the_target_is_not_a_second_instance() {
        let mut twins = Twins::default();
        for (direct, forwarded, found) in [(1, 1, 0), (2, 2, 0), (2, 3, 0), (3, 4, 0), (4, 5, 1), (4, 6, 0)] {
            let progress = [("till".to_owned(), direct), ("till.towpath-7".to_owned(), forwarded)];
            assert_eq!(twins.observe(progress.into()).len(), found, "{direct} {forwarded}");
        }
    }
}
