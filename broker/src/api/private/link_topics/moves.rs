//! The operations of LinkTopics that pause producers and move them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_wire::private::{LinkGroupError, PartitionEnd, Writes, code};

use super::failover::take_step_everywhere;
use super::hold::Hold;
use super::owners::{End, Settled, settle_all};
use super::{refused, writes};
use crate::cluster::FailoverStep;
use crate::metadata::config::{
    MIRROR_LINK, MIRROR_RETENTION, MIRROR_RETURNS, MIRROR_SOURCE_CLUSTER_ID, MIRROR_SOURCE_TOPIC_ID,
    MIRROR_STATE, MIRRORING, WRITTEN_BACK,
};
use crate::metadata::entry::{ConfigResource, ConfigsAltered};
use crate::metadata::{Entry, ProposeError};
use crate::state::BrokerState;

/// Longest time that producers wait for anything but a change of the route, whatever a link asks for.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// How long before the end of a pause its topics must have settled, so that the link can report why they have
/// not.
const SETTLED_MARGIN: Duration = Duration::from_secs(3);
/// How long a move waits for a partition that is being transferred.
const ENDS_WITHIN: Duration = Duration::from_secs(2);
/// How long a step of a failover waits for the other brokers.
const FAILOVER_STEP_MAX: Duration = Duration::from_secs(10);
const SETTLED_POLL: Duration = Duration::from_millis(10);
/// The delay before a change with an unknown outcome is proposed again.
const PROPOSE_AGAIN: Duration = Duration::from_millis(100);

/// The producers of one link's topics.
pub(super) struct Producers<'a> {
    pub broker: &'a Arc<BrokerState>,
    pub link: &'a str,
    pub topics: &'a [String],
    pub hold: Box<dyn Hold>,
}

impl Producers<'_> {
    pub async fn hold(&self, attempt: u64, for_ms: u64) -> Result<(), LinkGroupError> {
        let limit = Duration::from_millis(for_ms).min(HOLD_MAX);
        let until = self.broker.env.elapsed() + limit.saturating_sub(SETTLED_MARGIN);
        self.hold.begin(self, attempt, limit).await?;
        let settled = self.settled(until).await;
        if settled.is_err() {
            self.release().await?;
        }
        settled.map(drop)
    }

    pub async fn release(&self) -> Result<(), LinkGroupError> {
        self.hold.end(self, None, Vec::new()).await
    }

    pub async fn forget(&self) -> Result<(), LinkGroupError> {
        let own = [
            MIRROR_LINK,
            MIRROR_SOURCE_CLUSTER_ID,
            MIRROR_SOURCE_TOPIC_ID,
            MIRROR_STATE,
            MIRROR_RETURNS,
            MIRROR_RETENTION,
        ];
        self.hold.end(self, None, self.altered(&BTreeMap::new(), &own)).await
    }

    pub async fn move_to(
        &self,
        attempt: u64,
        to: Writes,
        ends: &[PartitionEnd],
    ) -> Result<(), LinkGroupError> {
        if self.write_to(to) {
            return self.release().await;
        }
        let image = self.broker.metadata.image();
        let hold = image.hold_of(self.link).filter(|hold| hold.attempt == attempt);
        if hold.is_none() && !self.broker.handover.keep(self.topics, attempt) {
            return Err(interrupted());
        }
        if let Err(error) = self.check_ends(ends).await {
            return self.release().await.and(Err(error));
        }
        let state = if to == Writes::Source { MIRRORING } else { WRITTEN_BACK };
        let mut changed = BTreeMap::from([(MIRROR_STATE.to_owned(), state.to_owned())]);
        if to == Writes::Source {
            let mirrors = self.topics.iter().filter_map(|name| image.topic(name)?.mirror.as_ref());
            let returns = mirrors.map(|mirror| mirror.returns).max().unwrap_or(0) + 1;
            changed.insert(MIRROR_RETURNS.to_owned(), returns.to_string());
        }
        let moved =
            self.hold.end(self, hold.map(|hold| hold.id), self.altered(&changed, &[MIRROR_RETENTION])).await;
        // If an attempt with an unknown outcome took effect, it has ended the hold, and its repetition was
        // rejected.
        if self.write_to(to) { Ok(()) } else { moved }
    }

    /// After an error, the producers stay paused until the link's next attempt, or until the pause times out.
    pub async fn fail_over(&self, attempt: u64, expected: &[PartitionEnd]) -> Result<(), LinkGroupError> {
        if self.write_to(Writes::Target) {
            return self.release().await;
        }
        self.hold.begin(self, attempt, HOLD_MAX).await?;
        let expected: BTreeMap<_, _> =
            expected.iter().map(|end| ((end.topic.as_str(), end.partition), end.offset)).collect();
        for (topic, ends) in &self.take_step(FailoverStep::EndMirroring).await?.ends {
            for (index, end) in ends {
                // After an interrupted attempt, the link may have read the end offset behind the abort markers.
                let offset = expected.get(&(topic.as_str(), *index)).copied();
                if offset != end.boundary && offset != Some(end.log_end) {
                    let message = format!("{topic}-{index} has an unexpected end offset, {}", end.log_end);
                    return Err(refused(code::ROUTE_CONFLICT, message, "read the end offsets again"));
                }
            }
        }
        self.take_step(FailoverStep::AbortTransactions).await?;
        let changed = BTreeMap::from([(MIRROR_STATE.to_owned(), WRITTEN_BACK.to_owned())]);
        self.hold.end(self, None, self.altered(&changed, &[MIRROR_RETENTION])).await
    }

    async fn take_step(&self, step: FailoverStep) -> Result<Settled, LinkGroupError> {
        let broker = self.broker;
        let until = broker.env.elapsed() + FAILOVER_STEP_MAX;
        loop {
            match take_step_everywhere(broker, self.topics, step).await {
                Ok(settled) => return Ok(settled),
                Err(cause) if broker.env.elapsed() >= until || broker.stopping.is_cancelled() => {
                    let message = format!("the failover timed out: {cause}");
                    let fix = "check that all brokers of the target are running, and have the same version";
                    return Err(refused(ResponseError::RequestTimedOut.code(), message, fix));
                }
                Err(_) => broker.env.sleep(SETTLED_POLL).await,
            }
        }
    }

    fn write_to(&self, side: Writes) -> bool {
        let image = self.broker.metadata.image();
        self.topics.iter().all(|name| image.topic(name).and_then(|topic| writes(topic)) == Some(side))
    }

    /// Waits until no forwarded request is in flight and no transaction is open on any broker, and returns
    /// the partitions' ends.
    async fn settled(&self, until: Duration) -> Result<BTreeMap<String, BTreeMap<i32, End>>, LinkGroupError> {
        let broker = self.broker;
        while self.topics.iter().all(|topic| broker.handover.is_held(topic)) {
            match settle_all(broker, self.topics).await {
                Ok(ends) => return Ok(ends),
                Err(cause) if broker.env.elapsed() >= until || broker.stopping.is_cancelled() => {
                    let message = format!("the pause of the producers timed out: {cause}");
                    return Err(refused(
                        ResponseError::RequestTimedOut.code(),
                        message,
                        "retry the move later",
                    ));
                }
                Err(_) => broker.env.sleep(SETTLED_POLL).await,
            }
        }
        Err(interrupted())
    }

    /// Checks that every partition ends where the link expects it: the link has compared that with the
    /// source.
    async fn check_ends(&self, expected: &[PartitionEnd]) -> Result<(), LinkGroupError> {
        let expected: BTreeMap<_, _> =
            expected.iter().map(|end| ((end.topic.as_str(), end.partition), end.offset)).collect();
        for (topic, ends) in &self.settled(self.broker.env.elapsed() + ENDS_WITHIN).await? {
            for (index, End { log_end, is_durable, open_transaction, .. }) in ends {
                // Its marker would be written on the side that the link no longer reads.
                if let Some(offset) = open_transaction {
                    let message = format!("a transaction is open in {topic}-{index} since offset {offset}");
                    return Err(refused(
                        code::ROUTE_CONFLICT,
                        message,
                        "retry the move when the transaction has ended",
                    ));
                }
                let problem = match expected.get(&(topic.as_str(), *index)) {
                    None => "unknown to the link".to_owned(),
                    Some(offset) if offset != log_end => format!("expected to be {offset}"),
                    Some(_) if !is_durable => "not durable yet".to_owned(),
                    Some(_) => continue,
                };
                let message = format!("the end offset of {topic}-{index}, {log_end}, is {problem}");
                return Err(refused(
                    code::ROUTE_CONFLICT,
                    message,
                    "retry the move, which compares the end offsets again",
                ));
            }
        }
        Ok(())
    }

    fn altered(&self, set: &BTreeMap<String, String>, removed: &[&str]) -> Vec<Entry> {
        let altered = |name: &String| {
            let (resource, removed) =
                (ConfigResource::Topic(name.clone()), removed.iter().map(|key| key.to_string()));
            Entry::ConfigsAltered(ConfigsAltered { resource, set: set.clone(), removed: removed.collect() })
        };
        self.topics.iter().map(altered).collect()
    }

    /// Returns once it is known whether the entries took effect.
    pub async fn commit(&self, entries: Vec<Entry>) -> Result<(), LinkGroupError> {
        let mut is_unknown = false;
        loop {
            match self.broker.metadata.propose_all(entries.clone()).await {
                Ok(_) => return Ok(()),
                Err(ProposeError::Unknown(error)) => {
                    tracing::info!(%error, "the outcome of a topic change is unknown; verifying it");
                    is_unknown = true;
                }
                // This attempt failed, which says nothing about the earlier one.
                Err(ProposeError::Log(_)) if is_unknown && !self.broker.stopping.is_cancelled() => {}
                Err(error) => {
                    let code = ResponseError::KafkaStorageError.code();
                    return Err(refused(code, error.to_string(), "retry the command"));
                }
            }
            self.broker.env.sleep(PROPOSE_AGAIN).await;
        }
    }
}

fn interrupted() -> LinkGroupError {
    let message = "the producers were not paused continuously during this attempt".to_owned();
    refused(code::ROUTE_CONFLICT, message, "retry the move, which pauses the producers again")
}
