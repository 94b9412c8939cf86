//! When the target is lost: the source's consumers resume from the offsets that were last synced back. This
//! module contacts neither the target nor its store, so it also works for a family that cannot start without
//! them.

use std::time::Duration;

use tokio::time::timeout;
use towpath_api::Request;
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::kafka_group::KafkaGroup;
use towpath_linker_groups::lost_marker::marker;
use towpath_linker_groups::positions::{Committed, committed, ends, to_committed};
use towpath_plans::topics::identity::{TopicChange, TopicChanges, TopicState};
use towpath_plans::transition::{Event, FinalPosition, GroupMove, Position, Repeated, transition};
use towpath_wire::client::{Client, TopicPartition};

use crate::link::topics::linked::topic_state;
use crate::moves::group::topic_changes::topics_of;

/// How long to wait for released consumers to get their partitions: a heartbeat interval and a rebalance.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for computing the offset ranges that may be redelivered.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The release on the source is retried until it succeeds.
const RETRY_BACKOFF: RetryPolicy = RetryPolicy::doubling(Duration::from_millis(100), Duration::from_secs(1));

/// The operations on a group that need no target.
pub struct SourceAlone<'a> {
    pub env: &'a Env,
    /// Persists the decision, even if the object store is unavailable.
    pub journal: &'a Journal,
    /// The source's client.
    pub client: &'a Client,
    pub at_source: &'a KafkaGroup,
}

/// A decision to leave a lost target, before it is journaled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    /// Always [`Event::TargetLost`].
    pub event: Event,
    /// Whether the event has an upper bound for the redelivered records.
    pub is_bounded: bool,
}

/// The result of releasing a group on the source after its target was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resumed {
    /// The journaled record.
    pub record: GroupMove,
    /// The number of consumers that have partitions on the source again.
    pub members: usize,
}

impl SourceAlone<'_> {
    /// Builds the `TargetLost` event with the offset ranges that may be redelivered. `mirrored_to` returns an
    /// upper bound of a partition's mirrored offsets, if one is known. If the source does not respond in
    /// time, the ranges are omitted.
    ///
    /// # Errors
    /// The group is already on the source, or is permanently on the target.
    pub async fn event(
        &self,
        record: &GroupMove,
        request: &Request,
        mirrored_to: impl Fn(&TopicPartition) -> Option<i64>,
    ) -> Result<Lost, LinkerError> {
        let event = |repeated| Event::TargetLost {
            actor: request.actor.name.clone(),
            reason: request.reason.clone(),
            repeated,
        };
        let next = transition(record, &event(Vec::new()), self.env.now_ms()).map_err(|refused| {
            let problem = format!("group {} is {} and is not moved", refused.group, refused.state);
            LinkerError::refused(problem, refused.fix)
        })?;
        if !record.may_read_at_target() {
            return Ok(Lost { event: event(Vec::new()), is_bounded: true });
        }
        // Partitions outside a partial cutover never left the source, so they have no redelivery.
        let mirrored_to =
            |id: &TopicPartition| if record.is_of_target(id.partition) { mirrored_to(id) } else { Some(0) };
        let asked = timeout(QUERY_TIMEOUT, self.repeated(&next.record, mirrored_to)).await;
        let repeated = asked.map_err(|_| format!("no response within {} s", QUERY_TIMEOUT.as_secs()));
        let repeated = repeated.and_then(|answer| answer.map_err(|error| error.one_line()));
        if let Err(why) = &repeated {
            tracing::warn!(group = record.group, why, "cannot determine how many records may be redelivered");
        }
        Ok(Lost { is_bounded: repeated.is_ok(), event: event(repeated.unwrap_or_default()) })
    }

    async fn repeated(
        &self,
        next: &GroupMove,
        mirrored_to: impl Fn(&TopicPartition) -> Option<i64>,
    ) -> Result<Vec<Repeated>, LinkerError> {
        let mut resumed_at = to_committed(&next.before);
        resumed_at.extend(committed(self.client, &next.group).await?);
        resumed_at.retain(|_, at| at.offset >= 0);
        let partitions: Vec<TopicPartition> = resumed_at.keys().cloned().collect();
        let ends = ends(self.client, Side::Source, &partitions).await?;
        let repeated = resumed_at.into_iter().filter_map(|(id, at)| {
            let end = *ends.get(&id)?;
            let to = mirrored_to(&id).map_or(end, |mirrored| mirrored.min(end));
            let TopicPartition { topic, partition } = id;
            (to > at.offset).then_some(Repeated { topic, partition, from: at.offset, to })
        });
        Ok(repeated.collect())
    }

    /// Journals the decision, and then releases the group on the source. The release is retried until it
    /// succeeds.
    ///
    /// # Errors
    /// The decision cannot be persisted. Nothing has changed.
    pub async fn resume_group(
        &self,
        record: &GroupMove,
        event: &Event,
        report: impl Fn(String),
    ) -> Result<Resumed, LinkerError> {
        let next = transition(record, event, self.env.now_ms());
        let next = next.map_err(|refused| LinkerError::Bug(refused.to_string()))?;
        self.journal.decide_without_store(next.record.clone())?;
        let mut delays = RETRY_BACKOFF.delays(self.env);
        while let Err(error) = self.open(&next.record).await {
            report(format!("cannot release the group on the source yet: {}", error.one_line()));
            delays.wait().await;
        }
        Ok(Resumed { record: next.record, members: self.await_readers().await })
    }

    /// Commits missing offsets and the target-lost marker, and then removes Towpath's member, so that the
    /// consumers resume. Idempotent.
    ///
    /// # Errors
    /// The source is unavailable, or rejects the request.
    pub async fn open(&self, record: &GroupMove) -> Result<(), LinkerError> {
        if Safeguard::SourceOpened.is_off() {
            return Ok(());
        }
        if let Some(hold) = &record.fence {
            for (what, offsets) in
                [("committed offsets", self.missing(record).await?), ("target-lost marker", marker(hold))]
            {
                match self.at_source.commit(hold, &offsets).await {
                    Ok(Membership::Present) => {}
                    Ok(Membership::Gone(_)) => break,
                    // A topic may be deleted or denied. Redelivery is better than a group that stays stopped.
                    Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => {
                        let error = error.one_line();
                        tracing::warn!(group = record.group, error, "the source rejects the group's {what}");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        self.at_source.leave(None, &record.because).await?;
        Ok(())
    }

    /// The offsets to commit before the group resumes: those that the source lacks, and any final offsets.
    async fn missing(&self, record: &GroupMove) -> Result<Committed, LinkerError> {
        let mut missing = to_committed(&record.before);
        if !missing.is_empty() {
            let there = committed(self.client, &record.group).await?;
            missing.retain(|id, at| at.offset >= 0 && !there.contains_key(id));
        }
        let finals: Vec<Position> = record.finals.iter().map(FinalPosition::at_source).collect();
        missing.extend(to_committed(&finals));
        let consumed = [record.before.as_slice(), finals.as_slice()].concat();
        let changes = self.changes_on_source(&record.family, &consumed).await?;
        missing.retain(|id, _| !changes.contains(&id.topic));
        missing.extend(to_committed(&changes.for_source(Vec::new(), &consumed)));
        Ok(missing)
    }

    /// Compares the source's topics with the IDs in the journal. A topic that the source does not describe counts
    /// as deleted, because the group must not wait for it.
    async fn changes_on_source(
        &self,
        family: &str,
        consumed: &[Position],
    ) -> Result<TopicChanges, LinkerError> {
        let mut changes = TopicChanges::default();
        let topics = Vec::from_iter(topics_of(consumed));
        if topics.is_empty() || Safeguard::TopicIds.is_off() {
            return Ok(changes);
        }
        let listed = self.client.metadata(&topics).await;
        let listed = listed.map_err(LinkerError::cluster(Side::Source, "look up the group's topics"))?;
        for name in topics {
            let linked = self.journal.with(|recorded| recorded.linked_topic(family, &name).cloned());
            let Some(linked) = linked else { continue };
            let state = topic_state(linked.source_id, linked.is_source_gone(), listed.topics.get(&name));
            let source = state.unwrap_or(TopicState::Deleted);
            changes.insert(name, TopicChange { source, target: TopicState::Same });
        }
        Ok(changes)
    }

    /// Waits briefly for an assignment on the source. Returns the number of members with partitions.
    async fn await_readers(&self) -> usize {
        let until = self.env.elapsed() + ASSIGNMENT_TIMEOUT;
        loop {
            let seen = self.at_source.describe_group().await;
            // A fenced group stays empty until operators restart its consumers.
            let has_no_members = seen.as_ref().is_ok_and(|seen| seen.live.is_empty());
            let readers = seen.map_or(0, |seen| {
                if seen.is_rebalancing() {
                    0
                } else {
                    seen.live.iter().filter(|member| !member.assigned.is_empty()).count()
                }
            });
            if readers > 0 || has_no_members || self.env.elapsed() >= until {
                return readers;
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }
}
