//! The requests that move the producers of the bundled broker without the source.

use std::time::Duration;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::failover::ATTEMPT_STEP;
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::OffsetSpec;
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::{FAILS_OVER_SINCE, LINK_TOPICS, PartitionEnd, TopicsOp, Writes, code};

use super::route::{Ends, answered, ask};
use crate::link::Link;

/// The broker waits for the source's responses until this long before the pause ends.
const PAUSE_MARGIN: Duration = Duration::from_secs(3);
const RESPONSES_MAX: Duration = Duration::from_millis(500);

#[derive(PartialEq, Eq)]
pub(crate) enum SwitchResult {
    Switched,
    /// A partition has another end offset, or a topic is not a mirror topic. The text is the broker's.
    Rejected(String),
}

pub(crate) fn supports_failover(target: &Client) -> bool {
    target.supports(LINK_TOPICS, FAILS_OVER_SINCE)
}

/// Pauses the forwarded producers for a drain of at most `drain_max`. They continue if the source does not respond to
/// their last requests.
pub(crate) async fn pause_producers(link: &Link, record: &FamilyRecord, drain_max: Duration) {
    // The end of this pause must not end that of the failover, which has the next attempt.
    let attempt = record.producers.as_ref().map_or(0, |producers| producers.attempt) + ATTEMPT_STEP - 1;
    let for_ms = (RESPONSES_MAX + PAUSE_MARGIN.max(drain_max)).as_millis() as u64;
    let producers =
        ProducersMove { topics: Vec::from_iter(link.mirror.topics()), ..ProducersMove::new(link.family()) };
    if let Err(error) =
        ask(&link.target.client, &producers, TopicsOp::Hold { attempt, for_ms }).await.and_then(answered)
    {
        tracing::info!(
            family = link.family(),
            error = error.one_line(),
            "cannot pause the producers for the drain"
        );
    }
}

/// # Errors
/// The target does not respond, or cannot switch yet.
pub(crate) async fn fail_over_producers(
    target: &Client,
    producers: &ProducersMove,
    ends: &Ends,
) -> Result<SwitchResult, LinkerError> {
    let ends = ends.iter().map(|(id, end)| PartitionEnd {
        topic: id.topic.clone(),
        partition: id.partition,
        offset: *end,
    });
    let response =
        ask(target, producers, TopicsOp::FailOver { attempt: producers.attempt, ends: ends.collect() })
            .await?;
    match response.error {
        Some(error) if [code::ROUTE_CONFLICT, code::NOT_MIRROR_TOPIC].contains(&error.code) => {
            Ok(SwitchResult::Rejected(error.message))
        }
        Some(_) | None => answered(response).map(|_| SwitchResult::Switched),
    }
}

/// Precedes a completion without the source. It aborts the open transactions, and lets each forwarded producer
/// continue after the sequence numbers that only the source has.
///
/// # Errors
/// The target does not respond.
pub(crate) async fn leave_lost_source(target: &Client, ended: &ProducersMove) -> Result<(), LinkerError> {
    if !supports_failover(target) {
        return Ok(());
    }
    let metadata =
        target.metadata(&ended.topics).await.map_err(LinkerError::cluster(Side::Target, "look up topics"))?;
    let mut mirrored = ProducersMove { topics: Vec::new(), ..ended.clone() };
    let mut ids = Vec::new();
    for (name, topic) in &metadata.topics {
        let one = ProducersMove { topics: vec![name.clone()], ..ProducersMove::new(ended.family.as_str()) };
        let described = ask(target, &one, TopicsOp::Describe).await?;
        if described.topics.iter().any(|topic| topic.writes == Some(Writes::Source)) {
            mirrored.topics.push(name.clone());
            ids.extend(
                topic.partitions.iter().map(|partition| TopicPartition::new(name.as_str(), partition.index)),
            );
        }
    }
    if ids.is_empty() {
        return Ok(());
    }
    let ends = offsets(target, Side::Target, &ids, OffsetSpec::LogEnd).await?;
    match fail_over_producers(target, &mirrored, &ends).await? {
        SwitchResult::Switched => Ok(()),
        SwitchResult::Rejected(problem) => Err(LinkerError::Answer {
            side: Side::Target,
            problem,
            fix: "wait; the service retries automatically".into(),
        }),
    }
}
