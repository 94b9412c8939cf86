//! When the target is lost: the source's consumers read on where the group was committed back last. Nothing here asks the
//! target or its store, so a family that cannot run without them is helped too.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use towpath_api::{Request, exit};
use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_plans::transition::{Event, FinalPosition, GroupMove, Repeated, Route, transition};
use towpath_wire::client::{Client, TopicPartition};

use super::mover::Mover;
use crate::error::{LinkerError, Side};
use crate::groups::fence::Membership;
use crate::groups::kafka_group::KafkaGroup;
use crate::groups::note::note;
use crate::groups::positions::{Committed, committed, ends, to_committed};
use crate::groups::route::from_wire;
use crate::operation::{Ending, Operation};
use crate::state::journal::Journal;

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

/// How often a lost target is asked whether it is back: its consumers would read until it knows.
const ASK_TARGET: RetryPolicy = RetryPolicy {
    first_delay: Duration::from_millis(100),
    delay_max: Duration::from_millis(250),
    total_max: None,
};
/// Between two looks at a group that reads at the source alone.
const LOOK_EVERY: Duration = Duration::from_secs(3);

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
            let problem = format!("group {} is {}: it stays there", refused.group, refused.state);
            LinkerError::refused(problem, refused.fix)
        })?;
        if !record.may_read_at_target() {
            return Ok(Lost { event: event(Vec::new()), is_bounded: true });
        }
        // The others have been read at the source all the while.
        let mirrored_to = |id: &TopicPartition| match record.is_of_target(id.partition) {
            true => mirrored_to(id),
            false => Some(0),
        };
        let asked = timeout(ANSWER_MAX, self.repeated(&next.record, mirrored_to)).await;
        let repeated = asked.map_err(|_| format!("no answer within {} s", ANSWER_MAX.as_secs()));
        let repeated = repeated.and_then(|answer| answer.map_err(|error| error.one_line()));
        if let Err(why) = &repeated {
            tracing::warn!(group = record.group, why, "it is not known what comes twice at most");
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
            tell(format!("the source does not let the group go on yet: {}", error.one_line()));
            self.env.sleep(delays.next_delay().unwrap_or(TRY_AGAIN.delay_max)).await;
        }
        Ok(ReadsOn { record: next.record, members: self.await_readers().await })
    }

    /// Our member leaves the group, whichever it is, and the others read on. Safe to repeat.
    ///
    /// # Errors
    /// The source cannot be asked, or refuses.
    pub async fn open(&self, record: &GroupMove) -> Result<(), LinkerError> {
        if let Some(hold) = &record.fence {
            for (what, offsets) in [("position", self.missing(record).await?), ("note", note(hold))] {
                match self.at_source.commit(hold, &offsets).await {
                    Ok(Membership::Stands) => {}
                    Ok(Membership::Gone(_)) => break,
                    // Better a record twice than a group that stands still, for a topic that is gone or denied.
                    Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => {
                        let error = error.one_line();
                        tracing::warn!(
                            group = record.group,
                            error,
                            "the source takes no {what} of the group"
                        );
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
            let seen = self.at_source.look().await;
            // Its consumers were fenced: their owners start them.
            let is_deserted = seen.as_ref().is_ok_and(|seen| seen.live.is_empty());
            let readers = seen.map_or(0, |seen| match seen.is_rebalancing() {
                true => 0,
                false => seen.live.iter().filter(|member| !member.assigned.is_empty()).count(),
            });
            if readers > 0 || is_deserted || self.env.elapsed() >= until {
                return readers;
            }
            self.env.sleep(LOOK_AGAIN).await;
        }
    }
}

impl Mover {
    /// The target is lost: whatever was under way for the group is dropped, and it reads on at the source.
    ///
    /// # Errors
    /// As [`SourceAlone::event`] and [`SourceAlone::read_on`].
    pub async fn leave_target(
        &self,
        request: &Request,
        operation: &Operation,
    ) -> Result<(Lost, Option<ReadsOn>), LinkerError> {
        let alone = self.source.alone();
        let mirrored_to = |id: &TopicPartition| {
            let replicator = self.topics.placed(id)?.replicator;
            // What is written back may all have been read at the target.
            (replicator.positions().direction.origin() == Side::Source).then(|| replicator.sent_to())
        };
        if request.dry_run {
            return Ok((alone.event(&self.record(), request, mirrored_to).await?, None));
        }
        let _dropped = TargetLost::begin(&self.target_lost);
        // Whoever had it is dropped at this moment.
        let _acting = self.acting.lock().await;
        let record = self.record();
        let lost = alone.event(&record, request, mirrored_to).await?;
        let tell = |text| operation.step(Some(&record.group), text);
        let reads_on = alone.read_on(&record, &lost.event, tell).await?;
        self.ready.send_replace(false);
        Ok((lost, Some(reads_on)))
    }

    /// Carries out a verb, unless the target is lost meanwhile.
    pub(super) async fn unless_target_lost<T>(&self, verb: impl Future<Output = Ending<T>>) -> Ending<T> {
        tokio::select! {
            biased;
            () = self.dropped() => Ending {
                exit_code: exit::UNKNOWN,
                ..Ending::failed(&LinkerError::refused(
                    format!("given up: group {} is rolled back without its target", self.group.name),
                    format!("see `towpath status {}`", self.link.family()),
                ))
            },
            ending = verb => ending,
        }
    }

    /// Resolves when the group is let go without its target.
    pub(super) async fn dropped(&self) {
        // The sender lives as long as `self`.
        let _ = self.target_lost.subscribe().wait_for(|lost| *lost).await;
    }

    /// Until the target has been told that the group reads at the source. Its members there are held from then on.
    pub(super) async fn await_target(&self) {
        let mut delays = ASK_TARGET.delays(&self.link.env);
        let told = async {
            while let Err(error) = self.reclaim_route(&self.record()).await {
                tracing::debug!(
                    group = self.group.name,
                    error = error.one_line(),
                    "the target is still away"
                );
                self.link.env.sleep(delays.next_delay().unwrap_or(ASK_TARGET.delay_max)).await;
            }
        };
        let watched = async {
            loop {
                // A request of a verb that was dropped may have reached the source late.
                if let Err(error) = self.source.leave("the group reads here").await {
                    tracing::info!(
                        group = self.group.name,
                        error = error.one_line(),
                        "the source is not seen"
                    );
                }
                self.look_around().await;
                self.link.env.sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            () = told => tracing::info!(group = self.group.name, "the target is back, and holds the group's members"),
            () = watched => {}
        }
    }

    /// The target answers again: nobody of the group reads there from now on.
    pub(super) async fn reclaim_route(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let mut route = self.target.declare(record).await?.route.map(from_wire);
        if route == Some(Route::Target) {
            let way = (Route::Target, Route::Draining);
            route = self.target.switch(record, way, Vec::new()).await?.route.map(from_wire);
        }
        if route == Some(Route::Draining) {
            self.target.switch(record, (Route::Draining, Route::Source), Vec::new()).await?;
        }
        Ok(())
    }
}

/// While it lives, nothing else acts for the group.
struct TargetLost<'a>(&'a watch::Sender<bool>);

impl TargetLost<'_> {
    fn begin(lost: &watch::Sender<bool>) -> TargetLost<'_> {
        lost.send_replace(true);
        TargetLost(lost)
    }
}

impl Drop for TargetLost<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}
