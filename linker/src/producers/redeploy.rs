//! Observes which producers already connect through the bundled broker, and which topics are still written on
//! the source directly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use towpath_api::{ClientInstance, ProducerRedeploy, ThrottledClient};
use towpath_linker_base::error::Side;
use towpath_linker_base::schedule::PollKind;
use towpath_wire::client::admin::{describe_producers, list_transactions};
use towpath_wire::client::{Connection, TopicPartition};
use towpath_wire::private::{
    FORWARDED_ID_INFIX, Forwarded, LINK_TOPICS, LinkTopicState, LinkTopicsRequest, LinkTopicsResponse,
    TopicsOp, is_forwarded_by,
};

use super::{Producers, ends_of};
use crate::link::Link;
use crate::throttling::forwarded_producers;

/// A write counts for this long, in milliseconds.
const WINDOW_MS: i64 = 60_000;
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Producers {
    /// The result of the latest poll.
    pub fn redeploy(&self) -> Option<ProducerRedeploy> {
        if self.link.mirror.origin() == Side::Source { self.redeploy.lock().clone() } else { None }
    }

    /// The forwarded producers that the source throttles, as of the latest poll.
    pub fn throttled(&self) -> Vec<ThrottledClient> {
        self.throttled.lock().clone()
    }

    pub(super) async fn watch_redeploy(&self) {
        let link = &*self.link;
        if !link.mirror.features.forwards_producers {
            return;
        }
        let mut watch = Watch::default();
        loop {
            // The writes between two polls decide, so the polls must be a whole interval apart.
            let interval = Duration::from_millis(link.plan.link.sync_interval_ms).max(POLL_INTERVAL_MIN);
            tokio::join!(link.schedule.next(PollKind::Cluster, interval), link.env.sleep(interval));
            let described = Box::pin(watch.describe(link)).await;
            *self.throttled.lock() = forwarded_producers(link, described.as_deref().unwrap_or_default());
            let redeploy = match described {
                Some(topics) => {
                    let ends = watch.partitions.iter().map(|(id, writes)| (id.clone(), writes.end)).collect();
                    Box::pin(self.forwarded.update(&topics, &ends, &ends_of(&self.record()))).await;
                    let redeploy = Box::pin(watch.observe(link, &topics, self.follows_name)).await;
                    self.record_writes(&watch, &topics);
                    redeploy
                }
                None => {
                    watch = Watch::default();
                    if link.mirror.origin() == Side::Source {
                        self.topic_writes.lock().interrupt(link.env.now_ms());
                    }
                    None
                }
            };
            *self.redeploy.lock() = redeploy;
        }
    }

    fn record_writes(&self, watch: &Watch, topics: &[LinkTopicState]) {
        let mut seen = self.topic_writes.lock();
        for (id, writes) in watch.partitions.iter().filter(|(_, writes)| writes.direct_ms > 0) {
            seen.record(&id.topic, Side::Source, writes.direct_ms);
        }
        for topic in topics {
            for producer in &topic.producers {
                seen.record(&topic.topic, Side::Target, producer.last_write_ms);
            }
        }
    }
}

/// Describes the link's topics on the connection `kept`. During a takeover, a description waits for seconds. On
/// the family's connection, it would delay the requests of a move.
pub(super) async fn poll_topics(
    link: &Link,
    kept: &mut Option<Arc<Connection>>,
) -> Option<Vec<LinkTopicState>> {
    let client = &link.target.client;
    let topics = Vec::from_iter(link.mirror.topics());
    if topics.is_empty() || !client.supports(LINK_TOPICS, 0) {
        return None;
    }
    let connection = match kept.take() {
        Some(connection) => connection,
        None => client.slow_poll_connection().await.ok()?,
    };
    let request = LinkTopicsRequest {
        link: link.family().into(),
        topics,
        op: TopicsOp::Describe,
        check_forwarding: None,
    };
    let sent = connection.begin_raw("LinkTopics", LINK_TOPICS, 0, vec![request.encode()]).await.ok()?;
    let response = LinkTopicsResponse::decode(&sent.wait().await.ok()?).ok()?;
    *kept = Some(connection);
    response.error.is_none().then_some(response.topics)
}

#[derive(Default)]
struct Watch {
    connection: Option<Arc<Connection>>,
    partitions: BTreeMap<TopicPartition, Writes>,
    polls: u64,
}

impl Watch {
    /// `None` if the target does not respond, or if the mirror does not follow the source's end offsets.
    async fn describe(&mut self, link: &Link) -> Option<Vec<LinkTopicState>> {
        if link.mirror.origin() != Side::Source || link.is_paused() {
            return None;
        }
        poll_topics(link, &mut self.connection).await
    }

    async fn observe(
        &mut self,
        link: &Link,
        topics: &[LinkTopicState],
        follows_name: bool,
    ) -> Option<ProducerRedeploy> {
        let now_ms = link.env.now_ms();
        let (since_ms, mut direct) = (now_ms - WINDOW_MS, Vec::new());
        for topic in topics {
            for (index, forwarded) in topic.forwarded.iter().enumerate() {
                let id = TopicPartition::new(topic.topic.as_str(), index as i32);
                let Some(placed) = link.mirror.partition(&id) else { continue };
                let end = placed.replicator.positions().source_high_watermark;
                let writes = self.partitions.entry(id.clone()).or_insert(Writes { end, ..Writes::default() });
                writes.observe(end, *forwarded, now_ms);
                direct.extend((writes.direct_ms > since_ms).then_some(id));
            }
        }
        self.polls += 1;
        // The third poll is the first that can show a direct write.
        if self.polls < 3 || (!follows_name && topics.iter().all(|topic| topic.producers.is_empty())) {
            return None;
        }
        let recent =
            topics.iter().flat_map(|topic| &topic.producers).filter(|one| one.last_write_ms > since_ms);
        let through_target: BTreeSet<ClientInstance> = recent
            .map(|one| ClientInstance {
                client_id: one.client_id.clone(),
                host: one.client_host.trim_start_matches('/').into(),
                instance_id: None,
            })
            .collect();
        let direct_topics: BTreeSet<String> = direct.iter().map(|id| id.topic.clone()).collect();
        Some(ProducerRedeploy {
            through_target: Vec::from_iter(through_target),
            on_source: direct_producers(link, &direct, since_ms).await,
            direct_topics: Vec::from_iter(direct_topics),
        })
    }
}

/// What the polls have shown of one partition on the source.
#[derive(Default)]
struct Writes {
    /// The high watermark at the previous poll, and whether it had advanced.
    end: i64,
    has_advanced: bool,
    /// When a direct write was last detected, in milliseconds since the epoch.
    direct_ms: i64,
}

impl Writes {
    /// The mirror can see a forwarded record before the broker has its acknowledgement, so this evaluates the
    /// previous high watermark.
    fn observe(&mut self, end: i64, forwarded: Forwarded, now_ms: i64) {
        let is_direct = self.has_advanced && !(forwarded.from < self.end && self.end <= forwarded.to);
        self.direct_ms = if is_direct { now_ms } else { self.direct_ms.max(forwarded.passed_over_ms) };
        (self.has_advanced, self.end) = (end > self.end, end);
    }
}

/// The idempotent producers that recently wrote to these partitions directly, as far as the source lists
/// them.
async fn direct_producers(link: &Link, partitions: &[TopicPartition], since_ms: i64) -> Vec<String> {
    if partitions.is_empty() {
        return Vec::new();
    }
    let source = &link.source.client;
    let (mut named, mut transactional) = (BTreeMap::new(), BTreeSet::new());
    for (_, producers) in describe_producers(source, partitions).await.unwrap_or_default() {
        for one in producers.unwrap_or_default() {
            if !is_forwarded_by(one.producer_id, &link.target.id) && one.last_timestamp_ms > since_ms {
                named.insert(one.producer_id, format!("producer ID {}", one.producer_id));
                transactional.extend(one.is_transactional.then_some(one.producer_id));
            }
        }
    }
    if !transactional.is_empty() {
        let listed = list_transactions(source, &Vec::from_iter(transactional)).await.unwrap_or_default();
        named.extend(listed.into_iter().map(|one| (one.producer_id, one.transactional_id)));
    }
    named.into_values().filter(|name| !name.contains(FORWARDED_ID_INFIX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_a_direct_write_only_if_the_next_poll_shows_no_acknowledgement() {
        let forwarded = |to| Forwarded { from: 10, to, passed_over_ms: 0 };
        let mut writes = Writes { end: 10, ..Writes::default() };
        for (now_ms, end, to, direct_ms) in [(1, 20, 15, 0), (2, 25, 20, 0), (3, 25, 20, 3), (4, 25, 20, 3)] {
            writes.observe(end, forwarded(to), now_ms);
            assert_eq!(writes.direct_ms, direct_ms);
        }
    }
}
