//! The steps of a connector's move, and of its recovery. Each state is in the journal before its effect.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use towpath_api::SinkOffset;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::Operation;
use towpath_linker_base::state::Entry;
use towpath_linker_groups::members;
use towpath_plans::model::format_count;
use towpath_plans::transition::{ConnectorEvent, ConnectorMove, ConnectorPhase, ConnectorTarget};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, OffsetSpec, offset_commit, offset_fetch};

use super::Connectors;
use super::client::{Connect, Offset, are_same};
use super::config::{Purpose, signal_group};
use super::preflight::Prepared;

/// How long one step waits for Connect or for the mirror.
const STEP_MAX: Duration = Duration::from_secs(60);
/// A Kafka client in a task's `start` gives up after 60 s, and that failure must not be missed.
const START_MAX: Duration = Duration::from_secs(120);
/// A task is `RUNNING` before its first record, on which a wrong converter or a missing permission makes it
/// fail.
const RUNNING_MIN: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The offsets that the destination has received.
#[derive(Default)]
pub(super) struct Copied {
    pub partitions: usize,
    /// Empty for a source connector.
    pub sink: Vec<SinkOffset>,
}

/// How a connector has started.
pub(super) enum Start {
    /// Its tasks have been running since this time of the environment's clock.
    Running(Duration),
    /// With [`super::client::Status::cause`].
    Failed(String),
}

impl Connectors {
    pub(super) async fn journal(&self, record: &ConnectorMove) -> Result<(), LinkerError> {
        self.link.journal.append(Entry::Connector(Box::new(record.clone()))).await
    }

    /// Creates the connector on the destination, stopped. It still runs where it is.
    pub(super) async fn create(&self, prepared: &Prepared, operation: &Operation) -> Result<(), LinkerError> {
        let Prepared { record, config, .. } = prepared;
        let (connector, to) = (record.connector.as_str(), record.side.other());
        if record.creates {
            let arrived = self.connect(to, record.connect(to))?;
            arrived.create_stopped(connector, config).await?;
            self.stopped(arrived, connector).await?;
            operation.step(Some(connector), format!("created on the {to}, stopped"));
        }
        Ok(())
    }

    /// Stops the connector, and copies its final offsets to the destination.
    pub(super) async fn hand_over(
        &self,
        prepared: &Prepared,
        operation: &Operation,
    ) -> Result<Copied, LinkerError> {
        let Prepared { record, consumes, .. } = prepared;
        let (connector, from, to) = (record.connector.as_str(), record.side, record.side.other());
        let (left, arrived) =
            (self.connect(from, record.connect(from))?, self.connect(to, record.connect(to))?);
        left.set_target(connector, ConnectorTarget::Stopped).await?;
        self.stopped(left, connector).await?;
        if let Some(group) = &record.group {
            self.without_members(left, from, group).await?;
        }
        operation.step(Some(connector), format!("stopped on the {from}"));
        Box::pin(self.drain(left, prepared)).await?;
        let inputs: BTreeSet<String> = consumes.iter().flatten().chain(&prepared.signals).cloned().collect();
        self.link.topic_sync.check_topic_ids(&inputs).await?;
        Box::pin(self.copy_signal_offset(left, prepared)).await?;

        let finals = left.offsets(connector).await?;
        let (offsets, sink) = match consumes {
            Some(topics) => self.translate(left, from, topics, &finals).await?,
            None => (finals.clone(), Vec::new()),
        };
        for (id, committed) in finals.iter().filter_map(Offset::of_sink) {
            if let Some(again) = self.link.translator.repeated(from, &id, committed) {
                let range = format!("{} to {} of {id} on the {to}", again.start, again.end - 1);
                operation.step(
                    Some(connector),
                    format!("warning: because of direct writes, some of the offsets {range} are redelivered"),
                );
            }
        }
        arrived.replace_offsets(connector, &offsets).await?;
        let read_back = || async { Ok(are_same(&arrived.offsets(connector).await?, &offsets).then_some(())) };
        self.until(arrived, &format!("connector {connector} to report the new offsets"), read_back).await?;
        let partitions = format_count(offsets.len(), "partition");
        operation
            .step(Some(connector), format!("the offsets of {partitions} are set on the {to} and read back"));

        // A task that outlives Connect's graceful timeout can commit after the connector is reported as
        // stopped.
        let is_stopped = left.status(connector).await?.is_some_and(|status| status.is_stopped());
        if !is_stopped || !are_same(&left.offsets(connector).await?, &finals) {
            let problem = format!("connector {connector} has run since it was stopped");
            return Err(left
                .rest
                .error(problem, "make sure that no other tool restarts the connector, then retry"));
        }
        Ok(Copied { partitions: offsets.len(), sink })
    }

    /// Waits until the destination has the connector's state, and every record that its next records must not
    /// overtake.
    async fn drain(&self, left: &Connect, prepared: &Prepared) -> Result<(), LinkerError> {
        let (link, mirror, from) = (&self.link, &self.link.mirror, prepared.record.side);
        // Forwarded records are written to the source first, in order.
        let is_forwarded = mirror.origin() == Side::Source && !link.mirrors_both_ways();
        let is_awaited =
            |purpose: &Purpose| !is_forwarded || (from == Side::Source && *purpose != Purpose::Output);
        let ids = mirror.partitions().into_iter().map(|placed| placed.replicator.id.clone());
        let ids: Vec<_> = ids.filter(|id| prepared.writes.get(&id.topic).is_some_and(is_awaited)).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let ends = offsets(mirror.client(from), from, &ids, OffsetSpec::Latest).await?;
        let is_drained = || async {
            if mirror.origin() == from {
                return Ok(mirror.behind(from, &ends)?.is_none().then_some(()));
            }
            mirror.check_tails().await?;
            let is_waiting = mirror.strays_waiting().iter().any(|(id, side, offsets)| {
                *side == from && ends.get(id).is_some_and(|end| offsets.start < *end)
            });
            if is_waiting && let copied @ 1.. = mirror.copy_strays().await? {
                let records = format_count(copied, "record");
                self.note(None, format!("direct writes were copied to the other cluster: {records}")).await?;
            }
            Ok((!is_waiting).then_some(()))
        };
        self.until(left, &format!("the {} to have the connector's last records", from.other()), is_drained)
            .await
    }

    /// Ends the move that the journal records: undoes it before the switch, and finishes it after. Returns
    /// the final record.
    pub(super) async fn settle(&self, record: &ConnectorMove) -> Result<ConnectorMove, LinkerError> {
        // The entry of the switch may have been written although its append failed. This entry supersedes it.
        let record = record.after(ConnectorEvent::Interrupted);
        match record.phase {
            ConnectorPhase::AtRest => return Ok(record),
            ConnectorPhase::Starting => self.link.journal.check_superseded().await?,
            _ => self.journal(&record).await?,
        }
        let (connector, side, other) = (record.connector.as_str(), record.side, record.side.other());
        let (active, inactive) =
            (self.connect(side, record.connect(side))?, self.connect(other, record.connect(other))?);
        if record.phase == ConnectorPhase::Starting
            && inactive.status(connector).await?.is_some_and(|status| !status.is_stopped())
        {
            let problem =
                format!("connector {connector} has been started again, so it is not started on the {side}");
            let fix = format!("stop it: {}", inactive.instruction(connector, ConnectorTarget::Stopped).await);
            return Err(inactive.rest.error(problem, fix));
        }
        if record.phase == ConnectorPhase::Undoing {
            // Connect queues a stop but applies a resume at once, so the resume could overtake the move's
            // stop. The response to a second stop shows that the first has left the queue.
            active.set_target(connector, ConnectorTarget::Stopped).await?;
            // A task that does not stop may be the reason for the undo.
            if let Err(error) = self.stopped(active, connector).await {
                tracing::info!(
                    connector,
                    error = error.one_line(),
                    "resuming a connector that has not stopped"
                );
            }
        }
        active.set_target(connector, record.restore).await?;
        // The next move reads the state to restore from the status, which follows the request after a moment.
        let has_left_stopped =
            || async { Ok(active.status(connector).await?.filter(|status| !status.is_stopped())) };
        if record.restore != ConnectorTarget::Stopped {
            self.until(active, &format!("connector {connector} to resume"), has_left_stopped).await?;
        }
        if record.phase == ConnectorPhase::Undoing && record.creates {
            delete_copy(inactive, connector).await;
        }
        let record = record.after(ConnectorEvent::Restored);
        self.journal(&record).await?;
        Ok(record)
    }

    /// Waits until the tasks of a connector that was resumed keep running, or one has failed.
    pub(super) async fn verify(&self, record: &ConnectorMove) -> Result<Start, LinkerError> {
        let (connector, active) =
            (record.connector.as_str(), self.connect(record.side, record.connect(record.side))?);
        let (env, mut running_since) = (&self.link.env, None);
        let deadline = env.elapsed() + START_MAX;
        while env.elapsed() < deadline {
            running_since = match active.status(connector).await? {
                Some(status) if status.word() == "FAILED" => return Ok(Start::Failed(status.cause())),
                Some(status) if status.has_running_tasks() => running_since.or(Some(env.elapsed())),
                _ => None,
            };
            if let Some(since) = running_since.filter(|since| env.elapsed() >= *since + RUNNING_MIN) {
                return Ok(Start::Running(since));
            }
            env.sleep(POLL_EVERY).await;
        }
        // It is not moved back, because a long schema history takes as long at each attempt.
        Err(active.rest.error(
            format!(
                "connector {connector} has moved, but its tasks have not started within {} s",
                START_MAX.as_secs()
            ),
            format!(
                "check the workers' logs; `towpath status {}` raises an alarm if it fails",
                self.link.family()
            ),
        ))
    }

    async fn stopped(&self, connect: &Connect, connector: &str) -> Result<(), LinkerError> {
        let is_stopped =
            || async { Ok(connect.status(connector).await?.filter(|status| status.is_stopped())) };
        self.until(connect, &format!("connector {connector} to stop"), is_stopped).await.map(drop)
    }

    /// A sink's task commits before it leaves its group. The check is skipped without Describe on the group.
    async fn without_members(&self, connect: &Connect, side: Side, group: &str) -> Result<(), LinkerError> {
        let client = if side == Side::Source { &self.link.source.client } else { &self.link.target.client };
        let is_empty = || async {
            match members::describe_group(client, side, group, &[]).await {
                Ok(members) => Ok(members.live.is_empty().then_some(())),
                Err(error) if error.is_missing_right() => Ok(Some(())),
                Err(error) => Err(error),
            }
        };
        self.until(connect, &format!("the members of group {group} to leave"), is_empty).await
    }

    /// The other side's offsets of the same records, once the mirror has reached them.
    async fn translate(
        &self,
        left: &Connect,
        from: Side,
        topics: &BTreeSet<String>,
        finals: &[Offset],
    ) -> Result<(Vec<Offset>, Vec<SinkOffset>), LinkerError> {
        let (mut offsets, mut sink) = (Vec::new(), Vec::new());
        for last in finals {
            let Some((id, committed)) = last.of_sink() else {
                return Err(left
                    .rest
                    .error("a sink's offset has an unexpected form".into(), "report this as a bug"));
            };
            // The group keeps the offsets of topics that the connector no longer consumes.
            if !topics.contains(&id.topic) {
                continue;
            }
            let to = self.counterpart(left, from, &id, committed).await?;
            offsets.push(Offset { partition: last.partition.clone(), offset: json!({ "kafka_offset": to }) });
            sink.push(SinkOffset { topic: id.topic.clone(), partition: id.partition, from: committed, to });
        }
        sink.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        Ok((offsets, sink))
    }

    async fn counterpart(
        &self,
        left: &Connect,
        from: Side,
        id: &TopicPartition,
        committed: i64,
    ) -> Result<i64, LinkerError> {
        let translator = &self.link.translator;
        // `resumes_at` alone would accept an offset that the mirror has not heard of yet as one beyond the
        // log.
        let mirrored = || async {
            let is_reached = translator.held(id)?.mirrored_to(from) >= committed;
            Ok(translator.resumes_at(from, id, committed).ok().filter(|_| is_reached))
        };
        self.until(left, &format!("the mirror to reach offset {committed} of {id}"), mirrored).await
    }

    /// Without this offset, Debezium executes every signal again. Its connectors share one group, so the
    /// group cannot move as a whole.
    async fn copy_signal_offset(&self, left: &Connect, prepared: &Prepared) -> Result<(), LinkerError> {
        let Prepared { record, config, signals, .. } = prepared;
        let (Some(topic), Some(old), Some(new)) =
            (signals, &record.group, signal_group(&record.connector, config))
        else {
            return Ok(());
        };
        let (mirror, from, to) = (&self.link.mirror, record.side, record.side.other());
        let fetched =
            offset_fetch(mirror.client(from), old, &[TopicPartition::new(topic.as_str(), 0)], false).await;
        for (id, committed) in
            fetched.map_err(LinkerError::cluster(from, format!("read the offsets of group {old}")))?
        {
            let offset = self.counterpart(left, from, &id, committed.offset).await?;
            let offsets = [(id, CommittedOffset { offset, leader_epoch: -1, metadata: None })].into();
            let results = offset_commit(mirror.client(to), &new, &CommitAs::NonMember, &offsets).await;
            results
                .and_then(|results| results.into_values().collect::<Result<(), _>>())
                .map_err(LinkerError::cluster(to, format!("commit the offset of group {new}")))?;
        }
        Ok(())
    }

    async fn until<T, F: Future<Output = Result<Option<T>, LinkerError>>>(
        &self,
        connect: &Connect,
        what: &str,
        poll: impl Fn() -> F,
    ) -> Result<T, LinkerError> {
        let env = &self.link.env;
        let deadline = env.elapsed() + STEP_MAX;
        while env.elapsed() < deadline {
            if let Some(found) = poll().await? {
                return Ok(found);
            }
            env.sleep(POLL_EVERY).await;
        }
        let fix = format!("check the workers' logs and `towpath status {}`", self.link.family());
        Err(connect.rest.error(format!("waited {} s for {what}", STEP_MAX.as_secs()), fix))
    }
}

/// A copy that remains is stopped and harmless, but the next move would keep its config.
pub(super) async fn delete_copy(connect: &Connect, connector: &str) {
    let deleting = async {
        match connect.config(connector).await? {
            Some(_) => connect.delete(connector).await,
            None => Ok(()),
        }
    };
    if let Err(error) = deleting.await {
        tracing::info!(connector, error = error.one_line(), "cannot delete the stopped copy of a connector");
    }
}
