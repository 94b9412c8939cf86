//! Which cluster producers write to. The target's broker stores this state, and only that broker changes it.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::{TargetFeatures, offsets};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::Entry;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::maps::Maps;
use towpath_plans::transition::{ProducersEvent, ProducersMove, producers_transition};
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::{
    LINK_TOPICS, LinkTopicsRequest, LinkTopicsResponse, PartitionEnd, TopicsOp, Writes, code,
};

use super::{Direct, PAUSE_MAX};
use crate::link::Link;

/// End offsets by partition.
pub(crate) type Ends = BTreeMap<TopicPartition, i64>;

/// The target's timeout for buffering requests exceeds the link's own timeout by this margin.
const HOLD_MARGIN: Duration = Duration::from_secs(2);
/// The backoff while an end offset is not readable yet.
const POLL_BACKOFF: Duration = Duration::from_millis(5);
/// The retries of a request whose response the move cannot do without.
const RETRIES: RetryPolicy = RetryPolicy::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// A producer move in progress.
pub(super) struct Route<'a> {
    pub link: &'a Link,
    pub begun: &'a ProducersMove,
}

impl Route<'_> {
    /// Pauses the producers, waits until both sides have the same end offsets, and returns those offsets.
    ///
    /// # Errors
    /// A producer writes to the source directly, a partition has halted, or a cluster does not respond.
    pub(super) async fn hold_until_equal(
        &self,
        direct: &Direct,
        mut cleared: Ends,
    ) -> Result<Ends, LinkerError> {
        let target = self.link.target.client.metadata(&self.begun.topics).await;
        let target = target.map_err(LinkerError::cluster(Side::Target, "look up topics"))?;
        let for_ms = (PAUSE_MAX + HOLD_MARGIN).as_millis() as u64;
        let hold = TopicsOp::Hold { attempt: self.begun.attempt, for_ms };
        let held = answered(ask(&self.link.target.client, self.begun, hold).await?)?;
        let ends = tokio::select! {
            ends = self.equal_ends() => ends?,
            never = self.link.mirror.follow_target_leaders() => match never {},
        };
        if self.begun.side() == Side::Source && !direct.accept && !direct.deny {
            let states = held.topics.iter().map(|topic| (topic.topic.as_str(), topic)).collect();
            // The gate has evaluated the offsets before `cleared`.
            for (id, declared) in &direct.declared {
                let end = cleared.entry(id.clone()).or_default();
                *end = (*end).max(*declared);
            }
            if let Some(direct) = self.link_direct(&states, &ends, &cleared).await?.first() {
                let at = format!("{}-{}", direct.topic, direct.partition);
                return Err(LinkerError::refused(
                    format!("a producer wrote directly to {at} on the source, at offset {}", direct.from),
                    "point that producer at the target first",
                ));
            }
        }
        self.link.topic_sync.map_identical(&ends, &target);
        Ok(ends)
    }

    /// Flushes the mirror, and returns the offsets up to which the source is mirrored.
    pub(super) async fn flush_mirror(&self) -> Ends {
        self.link.mirror.flush().await;
        let each = self.link.mirror.partitions().into_iter().map(|placed| placed.replicator);
        each.map(|replicator| (replicator.id.clone(), replicator.positions().mirrored_to(Side::Source)))
            .collect()
    }

    /// Waits until the copy has all of the origin's records, and neither log grows.
    async fn equal_ends(&self) -> Result<Ends, LinkerError> {
        let (link, mirror) = (self.link, &self.link.mirror);
        let (from, to) = (self.begun.side(), self.begun.side().other());
        let ids: Vec<TopicPartition> =
            mirror.partitions().iter().map(|placed| placed.replicator.id.clone()).collect();
        let (origin, copy) = (mirror.client(from), mirror.client(to));

        loop {
            // The log end offset is needed, because producers with `acks=1` have acknowledgements for records
            // above the high watermark.
            let ends = offsets(origin, from, &ids, OffsetSpec::LogEnd).await?;
            if Safeguard::EqualEnds.is_off() {
                return offsets(copy, to, &ids, OffsetSpec::LogEnd).await;
            }
            mirror.reached(from, &ends).await?;
            if from == Side::Target && !Box::pin(mirror.level(&ends)).await? {
                link.env.sleep(POLL_BACKOFF).await;
                continue;
            }
            let (again, readable, copied) = tokio::try_join!(
                offsets(origin, from, &ids, OffsetSpec::LogEnd),
                offsets(origin, from, &ids, OffsetSpec::ReadCommittedLatest),
                offsets(copy, to, &ids, OffsetSpec::LogEnd),
            )?;
            if let Some((id, end)) =
                copied.iter().find(|(id, end)| again.get(id).is_some_and(|other| other < *end))
            {
                return Err(LinkerError::refused(
                    format!(
                        "{id} ends at offset {end} on the {to}, but earlier on the {from}: another producer writes \
                         directly"
                    ),
                    format!("stop that producer (see `towpath strays list {}`)", link.family()),
                ));
            }
            if again == ends && readable == ends && copied == ends {
                return Ok(ends);
            }
            link.env.sleep(POLL_BACKOFF).await;
        }
    }

    /// Atomically changes the side that the producers write to.
    ///
    /// # Errors
    /// The producers have not moved.
    pub(super) async fn switch(&self, ends: &Ends) -> Result<(), String> {
        let end = |(id, offset): (&TopicPartition, &i64)| PartitionEnd {
            topic: id.topic.clone(),
            partition: id.partition,
            offset: *offset,
        };
        let to = writes(self.begun.side().other());
        let op = TopicsOp::Move { attempt: self.begun.attempt, to, ends: ends.iter().map(end).collect() };
        match ask(&self.link.target.client, self.begun, op).await {
            Ok(LinkTopicsResponse { error: Some(error), .. }) if error.code == code::NOT_MIRROR_TOPIC => {
                Err(error.message)
            }
            Ok(LinkTopicsResponse { error: None, .. }) => Ok(()),
            // The client repeats a request whose response is lost, and another broker may still be processing
            // the first one.
            Ok(LinkTopicsResponse { error: Some(error), .. }) => {
                settled(self.link, &self.link.target.client, self.begun)
                    .await
                    .then_some(())
                    .ok_or(error.message)
            }
            Err(error) => {
                tracing::info!(
                    family = self.link.family(),
                    error = error.one_line(),
                    "the outcome of the switch is unknown; querying the target"
                );
                if settled(self.link, &self.link.target.client, self.begun).await {
                    Ok(())
                } else {
                    Err(error.one_line())
                }
            }
        }
    }

    /// Resumes the producers on their previous side. If the request fails, the target resumes them at its
    /// timeout.
    pub(super) async fn release(&self) {
        if let Err(error) = ask(&self.link.target.client, self.begun, TopicsOp::Release).await {
            tracing::info!(
                family = self.link.family(),
                error = error.one_line(),
                "cannot release the producers; they resume automatically after a timeout"
            );
        }
    }
}

fn writes(side: Side) -> Writes {
    match side {
        Side::Source => Writes::Source,
        Side::Target => Writes::Target,
    }
}

pub(super) async fn ask(
    target: &Client,
    record: &ProducersMove,
    op: TopicsOp,
) -> Result<LinkTopicsResponse, LinkerError> {
    let request = LinkTopicsRequest {
        link: record.family.clone(),
        topics: record.topics.clone(),
        op,
        check_forwarding: None,
    };
    let what = "query the producer state of the family's topics";
    target.link_topics(&request).await.map_err(LinkerError::cluster(Side::Target, what))
}

/// Converts an error in the response.
pub(super) fn answered(response: LinkTopicsResponse) -> Result<LinkTopicsResponse, LinkerError> {
    match response.error {
        None => Ok(response),
        Some(error) => {
            let fix = error.fix.unwrap_or_else(|| "check `towpath status`".into());
            Err(LinkerError::Answer { side: Side::Target, problem: error.message, fix })
        }
    }
}

/// Whether a move with an unknown outcome took effect. The Release request comes first, so that the target
/// rejects a delayed request of that move.
async fn is_moved(target: &Client, begun: &ProducersMove) -> Result<bool, LinkerError> {
    answered(ask(target, begun, TopicsOp::Release).await?)?;
    let now = answered(ask(target, begun, TopicsOp::Describe).await?)?;
    let there = writes(begun.side().other());
    Ok(!now.topics.is_empty() && now.topics.iter().all(|topic| topic.writes == Some(there)))
}

async fn settled(link: &Link, target: &Client, begun: &ProducersMove) -> bool {
    let mut delays = RETRIES.delays(&link.env);
    loop {
        match is_moved(target, begun).await {
            Ok(moved) => return moved,
            Err(error) => {
                tracing::info!(
                    family = link.family(),
                    error = error.one_line(),
                    "cannot query the target for where producers write; retrying"
                );
            }
        }
        delays.wait().await;
    }
}

/// Determines and journals the outcome of a move that a crash has interrupted, when its family starts.
///
/// # Errors
/// The target does not respond, or the journal fails: the family may not run yet.
pub async fn recovered(
    journal: &Journal,
    target: &Client,
    features: TargetFeatures,
    maps: &Maps,
    record: ProducersMove,
    now_ms: i64,
) -> Result<ProducersMove, LinkerError> {
    if !record.is_moving() {
        return Ok(record);
    }
    let event = if features.forwards_producers
        && Safeguard::ProducerOutcome.is_on()
        && is_moved(target, &record).await?
    {
        ProducersEvent::Switched { ends: super::positions(&maps.source_ends()) }
    } else {
        ProducersEvent::Undone { reason: "the service stopped before the producers were moved".into() }
    };
    let Some(after) = producers_transition(&record, &event, now_ms) else { return Ok(record) };
    tracing::info!(family = record.family, "the producers are {} after a restart", after.state);
    journal.append(Entry::Producers(Box::new(after.clone()))).await?;
    Ok(after)
}

/// Describes these topics of a link on the bundled broker.
pub(super) async fn described(link: &Link, topics: Vec<String>) -> Result<LinkTopicsResponse, LinkerError> {
    answered(
        ask(
            &link.target.client,
            &ProducersMove { topics, ..ProducersMove::new(link.family()) },
            TopicsOp::Describe,
        )
        .await?,
    )
}

/// Whether the bundled broker can forward what is produced to this topic of a link.
///
/// # Errors
/// The broker does not respond.
pub async fn forwards(link: &Link, topic: &str) -> Result<bool, LinkerError> {
    Ok(link.target.client.supports(LINK_TOPICS, 0)
        && described(link, vec![topic.to_owned()]).await?.topics.iter().all(|topic| topic.forwards))
}
