//! When the target is lost: the source's consumers resume from the offsets that were last synced back. This module contacts
//! neither the target nor its store, so it also works for a family that cannot start without them.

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
use towpath_linker_groups::note::note;
use towpath_linker_groups::positions::{Committed, committed, ends, to_committed};
use towpath_plans::transition::{Event, FinalPosition, GroupMove, Repeated, transition};
use towpath_wire::client::{Client, TopicPartition};

/// How long consumers that were held may take to have their partitions again, until somebody is told to look: a
/// heartbeat interval, and a rebalance.
const READS_WITHIN: Duration = Duration::from_secs(8);
/// Between two looks at them.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long the source may take to say what comes twice.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Between two tries to reach the source, which must succeed.
const TRY_AGAIN: RetryPolicy = RetryPolicy {
    first_delay: Duration::from_millis(100),
    delay_max: Duration::from_secs(1),
    total_max: None,
};

/// A group, as far as it can be helped without its target.
pub struct SourceAlone<'a> {
    /// Clock and randomness.
    pub env: &'a Env,
    /// Takes the decision, with or without its store.
    pub journal: &'a Journal,
    /// The source.
    pub client: &'a Client,
    /// The group there.
    pub at_source: &'a KafkaGroup,
}

/// A decision that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    /// What happened to the group.
    pub event: Event,
    /// Whether it says what comes twice at most.
    pub is_bounded: bool,
}

/// What became of a group whose target was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadsOn {
    /// As it was decided.
    pub record: GroupMove,
    /// Consumers that have their partitions at the source again.
    pub members: usize,
}

impl SourceAlone<'_> {
    /// What is decided when the target is lost, with what comes twice at most. `mirrored_to` is where a partition's mirror ends
    /// at most, if that is known. A source that does not tell in time delays nothing.
    ///
    /// # Errors
    /// The group reads at the source already, or is at the target for good.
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
        // The others have been read at the source all the while.
        let mirrored_to =
            |id: &TopicPartition| if record.is_of_target(id.partition) { mirrored_to(id) } else { Some(0) };
        let asked = timeout(ANSWER_MAX, self.repeated(&next.record, mirrored_to)).await;
        let repeated = asked.map_err(|_| format!("no response within {} s", ANSWER_MAX.as_secs()));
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

    /// Decides that the group reads on at the source, and lets it. Once that is decided, it is tried until it succeeds.
    ///
    /// # Errors
    /// The decision cannot be kept; nothing has changed.
    pub async fn read_on(
        &self,
        record: &GroupMove,
        event: &Event,
        tell: impl Fn(String),
    ) -> Result<ReadsOn, LinkerError> {
        let next = transition(record, event, self.env.now_ms());
        let next = next.map_err(|refused| LinkerError::Bug(refused.to_string()))?;
        self.journal.decide_without_store(next.record.clone())?;
        let mut delays = TRY_AGAIN.delays(self.env);
        while let Err(error) = self.open(&next.record).await {
            tell(format!("cannot release the group on the source yet: {}", error.one_line()));
            self.env.sleep(delays.next_delay().unwrap_or(TRY_AGAIN.delay_max)).await;
        }
        Ok(ReadsOn { record: next.record, members: self.await_readers().await })
    }

    /// Our member leaves the group, whichever it is, and the others read on. Safe to repeat.
    ///
    /// # Errors
    /// The source cannot be asked, or refuses.
    pub async fn open(&self, record: &GroupMove) -> Result<(), LinkerError> {
        if Safeguard::SourceOpened.is_off() {
            return Ok(());
        }
        if let Some(hold) = &record.fence {
            for (what, offsets) in
                [("committed offsets", self.missing(record).await?), ("target-lost marker", note(hold))]
            {
                match self.at_source.commit(hold, &offsets).await {
                    Ok(Membership::Stands) => {}
                    Ok(Membership::Gone(_)) => break,
                    // Better a record twice than a group that stands still, for a topic that is gone or denied.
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

    /// What has to be committed before the group reads on: nothing, where it was committed back.
    async fn missing(&self, record: &GroupMove) -> Result<Committed, LinkerError> {
        let mut missing = to_committed(&record.before);
        if !missing.is_empty() {
            let there = committed(self.client, &record.group).await?;
            missing.retain(|id, at| at.offset >= 0 && !there.contains_key(id));
        }
        missing.extend(to_committed(&record.finals.iter().map(FinalPosition::at_source).collect::<Vec<_>>()));
        Ok(missing)
    }

    /// Waits for a moment until somebody has partitions at the source; answers how many have.
    async fn await_readers(&self) -> usize {
        let until = self.env.elapsed() + READS_WITHIN;
        loop {
            let seen = self.at_source.describe_group().await;
            // Its consumers were fenced: their owners start them.
            let is_deserted = seen.as_ref().is_ok_and(|seen| seen.live.is_empty());
            let readers = seen.map_or(0, |seen| {
                if seen.is_rebalancing() {
                    0
                } else {
                    seen.live.iter().filter(|member| !member.assigned.is_empty()).count()
                }
            });
            if readers > 0 || is_deserted || self.env.elapsed() >= until {
                return readers;
            }
            self.env.sleep(LOOK_AGAIN).await;
        }
    }
}
