//! Observes the application behind a group: whether it uses transactions, which topics it writes, and whether
//! its committed offsets translate exactly. Detection needs no permission on transactional IDs, because it
//! follows producer IDs through the partitions.

use std::collections::BTreeSet;

use futures::future::join_all;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::seats::is_seat_member;
use towpath_linker_mirror::write::padding::describe_writers;
use towpath_plans::gates::{ApplicationObserved, HeldProducers, StreamsObserved, TwoWayInputs};
use towpath_plans::transition::MoveKind;
use towpath_wire::client::admin::{ActiveProducer, is_fenced};
use towpath_wire::client::{Capability, ClientError, ClusterMetadata, TopicPartition};

use super::offsets_log::{Commit, latest_commit};
use super::outputs::Outputs;
use super::{OFFSETS_TOPIC, Observer, Seen};

impl Observer<'_> {
    /// If `with_producers` is set, describes the state after the family's producers have moved.
    pub(super) async fn application(
        &self,
        verb: MoveKind,
        group: &Seen,
        with_producers: bool,
    ) -> Result<ApplicationObserved, LinkerError> {
        let (side, observed) = match verb {
            MoveKind::Cutover => {
                let streams = self.streams(group).await?;
                (Side::Source, self.application_at_source(group, streams).await)
            }
            MoveKind::Rollback => (Side::Target, Ok(self.application_at_target().await)),
        };
        let what = format!("describe the application of group {}", self.group.name);
        Ok(ApplicationObserved {
            target_has_transactions: self.link.mirror.features.has_transactions,
            target_has_linked_transactions: self.link.mirror.features.has_linked_transactions,
            two_way_inputs: self.two_way_inputs(side, group, with_producers),
            held_producers: Box::pin(self.held_producers(side.other(), group)).await,
            ..observed.map_err(LinkerError::cluster(side, what))?
        })
    }

    async fn application_at_source(
        &self,
        group: &Seen,
        streams: Option<StreamsObserved>,
    ) -> Result<ApplicationObserved, ClientError> {
        let client = &self.link.source.client;
        let internal = streams.as_ref().map(|streams| streams.internal_topics.as_slice()).unwrap_or_default();
        let own: BTreeSet<i64> =
            self.producers_of(Side::Source, internal).await?.iter().map(|one| one.producer_id).collect();
        let count = self.family.offsets_partition_count().await?;
        let (mut transactions, mut committer) = (None, None);
        if let Some(log) = self.offsets_partition_at_source(count) {
            // These producers commit offsets of some group in the partition. By default, Kafka expires a
            // producer's state after a day.
            let committers = self.producers(Side::Source, std::slice::from_ref(&log)).await?;
            let committers = transactional(committers.iter().map(|(_, one)| one));
            // Without producer state, `committers` covers only the newest commits of all groups.
            let are_all_known =
                client.offers(Capability::ProducerState) || !client.offers(Capability::Transactions);
            let latest = if are_all_known && committers.is_empty() && streams.is_none() {
                None
            } else {
                latest_commit(client, &log, &self.group.name).await?
            };
            if let Some(Commit::Transactional { producer_id }) = latest {
                committer = Some(producer_id);
                transactions = Some("its latest offset commit was transactional".to_owned());
            } else if !committers.is_empty()
                && (latest.is_none()
                    || group.members.live == 0
                    || self.source.is_own_commit(&group.committed))
            {
                // The latest commit may be a rollback's, or a tool's. Otherwise, the application has stopped
                // using transactions.
                let writers =
                    self.producers_of(Side::Source, &[internal, &self.group.writes].concat()).await?;
                transactions = transactional(&writers)
                    .intersection(&committers)
                    .next()
                    .map(|id| format!("producer {id} writes its output and commits offsets in transactions"));
            }
        }
        if self.is_offsets_topic_hidden() && self.group.transactional_ids.is_empty() {
            let writers = self.producers_of(Side::Source, &[internal, &self.group.writes].concat()).await?;
            transactions = transactional(&writers)
                .first()
                .map(|id| format!("producer {id} writes its output in transactions"));
            if transactions.is_none() && Box::pin(self.samples_pending_commit()).await? {
                transactions = Some("assumed, because an offset commit was pending".to_owned());
            }
        }
        let is_application = streams.is_some()
            || transactions.is_some()
            || self.group.is_application()
            || self.group.keep_idle_producers;
        let Outputs { found: outputs, unsearched } = if is_application {
            Box::pin(self.search_outputs(own, committer)).await?
        } else {
            Outputs::default()
        };
        Ok(ApplicationObserved {
            streams,
            transactions,
            outputs,
            unsearched,
            ..ApplicationObserved::default()
        })
    }

    /// The service may lack `Read` on the target's offsets topic. The link writes no transactions, so any
    /// transaction in the output is an application's.
    async fn application_at_target(&self) -> ApplicationObserved {
        let mut observed = ApplicationObserved::default();
        let features = self.link.mirror.features;
        if features.has_transactions {
            let mut outputs = self.topics.written(self.group);
            // Where linked topics accept no transactions, their transactional producers were mirrored from
            // the source.
            outputs.retain(|topic| {
                features.has_linked_transactions
                    || self.topics.owning_link_of(&TopicPartition::new(topic.as_str(), 0)).is_none()
            });
            observed.transactions = match self.producers_of(Side::Target, &outputs).await {
                Ok(writers) => transactional(&writers)
                    .first()
                    .map(|id| format!("producer {id} writes its output in transactions")),
                // A failing target must not prevent the rollback, so the stricter checks and steps apply.
                Err(error) => Some(format!("assumed, because its producers cannot be described: {error}")),
            };
        }
        observed
    }

    async fn held_producers(&self, side: Side, group: &Seen) -> HeldProducers {
        let (ids, mut held) = (&self.group.transactional_ids, HeldProducers::default());
        // Kafka Streams replaces a fenced producer by itself.
        if ids.is_empty() || self.group.is_streams() {
            return held;
        }
        let has_instances = match side {
            Side::Source => {
                let seen = self.source.describe_group().await.ok();
                seen.is_none_or(|seen| !seen.live.iter().all(is_seat_member))
            }
            Side::Target => group.members.held > 0,
        };
        if !has_instances {
            return held;
        }
        let client = self.link.mirror.client(side);
        let requests: Vec<_> = ids.iter().map(|id| is_fenced(client, id)).collect();
        for (id, described) in ids.iter().zip(join_all(requests).await) {
            match described {
                Ok(false) => {}
                Ok(true) => held.fenced.push(id.clone()),
                Err(_) => held.unknown.push(id.clone()),
            }
        }
        held
    }

    async fn producers_of(&self, side: Side, topics: &[String]) -> Result<Vec<ActiveProducer>, ClientError> {
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let partitions = led_partitions(&self.link.mirror.client(side).metadata(topics).await?);
        Ok(self.producers(side, &partitions).await?.into_iter().map(|(_, one)| one).collect())
    }

    /// The producers of these partitions, except the link's. A partition outside the plan is skipped if it
    /// cannot be described.
    async fn producers(
        &self,
        side: Side,
        partitions: &[TopicPartition],
    ) -> Result<Vec<(TopicPartition, ActiveProducer)>, ClientError> {
        let mut all = Vec::new();
        for (id, described) in describe_writers(self.link.mirror.client(side), partitions).await? {
            let placed = self.topics.placed(&id);
            if described.is_err() && placed.is_none() && id.topic != OFFSETS_TOPIC {
                continue;
            }
            let mapping = placed.as_ref().and_then(|placed| placed.replicator.mapping());
            let is_links = |one: &ActiveProducer| {
                mapping.is_some_and(|mapping| mapping.lock().is_own(side, one.producer_id))
            };
            all.extend(described?.into_iter().filter(|one| !is_links(one)).map(|one| (id.clone(), one)));
        }
        Ok(all)
    }

    fn two_way_inputs(&self, side: Side, group: &Seen, with_producers: bool) -> TwoWayInputs {
        let mut inputs = TwoWayInputs::default();
        for topic in &group.members.topics {
            let Some((owning_link, _)) = self.topics.owning_link_of(&TopicPartition::new(topic.as_str(), 0))
            else {
                continue;
            };
            let link = &owning_link.link;
            let turns = with_producers && link.family() == self.link.family();
            if link.mirror.features.forwards_producers || !(turns || link.mirrors_both_ways()) {
                continue;
            }
            inputs.topics.push(topic.clone());
            for at in group.committed.iter().filter(|at| at.topic == *topic) {
                let id = TopicPartition::new(topic.as_str(), at.partition);
                let Some(placed) = link.mirror.partition(&id) else { continue };
                let is_behind = placed.replicator.mapping().is_some_and(|mapping| {
                    let mapping = mapping.lock();
                    at.offset > mapping.strays(side).map_or(mapping.end()[side], |waiting| waiting.start)
                });
                if is_behind {
                    inputs.behind.push(id.to_string());
                } else if link.translator.repeated(side, &id, at.offset).is_some() {
                    inputs.redelivered.push(id.to_string());
                }
            }
        }
        inputs
    }
}

fn transactional<'p>(producers: impl IntoIterator<Item = &'p ActiveProducer>) -> BTreeSet<i64> {
    producers.into_iter().filter(|one| one.is_transactional).map(|one| one.producer_id).collect()
}

/// The partitions that have a leader, except those of Kafka's own topics.
pub(super) fn led_partitions(metadata: &ClusterMetadata) -> Vec<TopicPartition> {
    let mut led = Vec::new();
    for (name, topic) in metadata.topics.iter().filter(|(_, topic)| !topic.internal) {
        let partitions = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        led.extend(partitions.map(|partition| TopicPartition::new(name.as_str(), partition.index)));
    }
    led
}
