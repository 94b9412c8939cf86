//! The observations that the gates of a producer cutover evaluate.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::limits::has_old_format;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{LagObserved, ProducersObserved, QUIET_MS_MIN};
use towpath_plans::transition::{MoveKind, ProducersMove};
use towpath_wire::client::admin::{describe_topic_configs, list_transactions, recent_producers};
use towpath_wire::client::{Capability, TopicPartition};
use towpath_wire::private::{FORWARDED_ID_INFIX, LinkTopicState, TopicsOp};

use super::route::{Ends, answered, ask, described};
use super::{Direct, Producers};
use crate::link::Link;

/// The maximum age of the fetch response from which the lag is evaluated.
const FRESH_MS: i64 = 5_000;
/// How far back transactions count, ms: the longest that Kafka allows by default. Earlier ones count as
/// direct writes.
const TRANSACTIONS_MS: i64 = 15 * 60 * 1_000;

impl Producers {
    /// Queries both clusters.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub(super) async fn observe(
        &self,
        verb: MoveKind,
        direct: &Direct,
    ) -> Result<ProducersObserved, LinkerError> {
        let link = &self.link;
        let topics: Vec<String> = link.mirror.topics().into_iter().collect();
        let record = ProducersMove { topics: topics.clone(), ..self.record() };
        let ids: Vec<_> =
            link.mirror.partitions().iter().map(|placed| placed.replicator.id.clone()).collect();
        link.mirror.check_for_loss(&ids).await?;
        let is_kafka = !link.mirror.features.forwards_producers;
        let states = if is_kafka { Vec::new() } else { described(link, topics.clone()).await?.topics };
        let not_forwarded = states.iter().filter(|topic| !topic.forwards);
        let mut seen = ProducersObserved {
            is_kafka,
            has_rolling_groups: has_rolling_groups(link),
            lag: lag(link),
            missing_padding: link.mirror.missing_padding(),
            not_forwarded: not_forwarded.map(|topic| topic.topic.clone()).collect(),
            evidence: link.ledger.writable().await.err(),
            ..ProducersObserved::default()
        };
        if verb == MoveKind::Cutover {
            seen.differences = Box::pin(self.diff.known_differences()).await?;
            seen.durability = Some(Box::pin(link.topic_sync.configs.observe_durability(&topics)).await?);
            let source = &link.source.client;
            let configs =
                describe_topic_configs(source, &topics.iter().map(String::as_str).collect::<Vec<_>>()).await;
            let configs = configs.map_err(LinkerError::cluster(Side::Source, "describe topic configs"))?;
            let is_idempotent = source.offers(Capability::IdempotentProducer);
            let old = configs
                .iter()
                .filter(|(_, configs)| !is_idempotent || configs.as_ref().is_ok_and(has_old_format));
            seen.old_format = old.map(|(topic, _)| topic.clone()).collect();
            let by_broker = configs.into_iter().filter(|(_, configs)| {
                let kind = configs.as_ref().ok().and_then(|configs| configs.get("message.timestamp.type"));
                kind.is_some_and(|kind| kind.value.as_deref() == Some("LogAppendTime"))
            });
            seen.log_append_time = by_broker.map(|(topic, _)| topic).collect();
            if !is_kafka && seen.not_forwarded.is_empty() {
                Box::pin(super::capacity::observe(&link.target.client, &states, &mut seen)).await?;
                self.note_gated_kafkajs(&seen.kafkajs);
                let writers = self.transactional(&ids, &direct.declared, &states).await?;
                seen.has_transactions = writers.is_some();
                seen.short_delete_retention = Box::pin(self.short_delete_retention()).await?;
                if link.mirror.features.has_linked_transactions {
                    seen.padding = Some(Box::pin(link.mirror.padding_permission()).await?);
                }
                Box::pin(self.observe_direct(&record, &ids, &direct.declared, &mut seen)).await?;
                for (producer_id, name) in writers.unwrap_or_default() {
                    match name {
                        Some(name) if direct.is_stopped_task(&name) => seen.stopped_tasks.push(name),
                        Some(name) => seen.transactional.push(name),
                        // Without its transactional ID, only the offsets show that a producer was forwarded.
                        None if seen.direct.is_empty() => {}
                        None => seen.transactional.push(format!("producer id {producer_id}")),
                    }
                }
            }
        }
        if verb == MoveKind::Rollback && !is_kafka && link.mirror.features.has_linked_transactions {
            // An application that the plan names returns to its deployment on the source.
            let mut others = record;
            others.topics.retain(|topic| !link.plan.groups.iter().any(|group| group.is_writer_of(topic)));
            seen.stranded =
                answered(Box::pin(ask(&link.target.client, &others, TopicsOp::CheckReturn)).await?)?.stranded;
        }
        Ok(seen)
    }

    /// The producers that recently wrote transactions directly to partitions that are not `declared`, with
    /// the transactional ID where the source reports it. `None` if no partition has recent transactions.
    async fn transactional(
        &self,
        ids: &[TopicPartition],
        declared: &Ends,
        states: &[LinkTopicState],
    ) -> Result<Option<BTreeMap<i64, Option<String>>>, LinkerError> {
        let (source, since_ms) = (&self.link.source.client, self.link.env.now_ms() - TRANSACTIONS_MS);
        let failed = || LinkerError::cluster(Side::Source, "list producers");
        let active_since_ms = self.link.env.now_ms() - QUIET_MS_MIN;
        let has_names = source.offers(Capability::TransactionListing);
        let (mut named, mut has_any) = (BTreeMap::new(), false);
        for (id, producers) in recent_producers(source, ids).await.map_err(failed())? {
            for one in producers.map_err(failed())? {
                if one.transaction_start.is_some()
                    || (one.is_transactional && one.last_timestamp_ms >= since_ms)
                {
                    has_any = true;
                    // Where the source does not name it, a producer that has written only markers is the
                    // link's padding.
                    let has_only_markers = one.last_sequence < 0 && one.transaction_start.is_none();
                    let is_active =
                        one.transaction_start.is_some() || one.last_timestamp_ms >= active_since_ms;
                    if is_active && !declared.contains_key(&id) && (has_names || !has_only_markers) {
                        named.insert(one.producer_id, None);
                    }
                }
            }
        }
        for forwarded in states.iter().flat_map(|topic| &topic.counterparts) {
            named.remove(forwarded);
        }
        if !named.is_empty() {
            // Kafka has this list from 3.0 on.
            let listed =
                list_transactions(source, &Vec::from_iter(named.keys().copied())).await.unwrap_or_default();
            named.extend(listed.into_iter().map(|one| (one.producer_id, Some(one.transactional_id))));
        }
        named.retain(|_, name| name.as_ref().is_none_or(|name| !name.contains(FORWARDED_ID_INFIX)));
        Ok(has_any.then_some(named))
    }
}

/// Whether the source coordinates a group with `redeploy: rolling` that may consume the link's topics.
fn has_rolling_groups(link: &Link) -> bool {
    link.journal.with(|recorded| {
        let mut readers = recorded
            .possible_readers(&link.plan)
            .filter(|it| !it.is_over() && it.linked.plan.reads_from(&link.plan));
        readers.any(|family| {
            let mut rolling = family.linked.plan.groups.iter().filter(|group| group.is_rolling());
            rolling.any(|group| {
                family
                    .groups
                    .get(&group.name)
                    .is_none_or(|record| !record.is_moved(None) && !record.state.is_over())
            })
        })
    })
}

fn lag(link: &Link) -> Vec<LagObserved> {
    let now_ms = link.env.now_ms();
    let each = link.mirror.partitions().into_iter().map(|placed| {
        let (id, positions) = (&placed.replicator.id, placed.replicator.positions());
        LagObserved {
            topic: id.topic.clone(),
            partition: id.partition,
            // A partition that has never caught up has the maximum lag.
            lag_ms: positions.lag_ms(now_ms, FRESH_MS).map_or(u64::MAX, |ms| u64::try_from(ms).unwrap_or(0)),
            lag_messages: u64::try_from(positions.lag_messages()).unwrap_or(0),
            halted: placed.replicator.halted().map(|halt| halt.reason),
        }
    });
    each.collect()
}
