//! Fills the new topics of a link, and then lets the mirror start. Each attempt begins from what the clusters
//! have, so it also serves after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_linker_mirror::MirroredPartition;
use towpath_linker_mirror::maps::{Alignment, Both};
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_linker_mirror::write::filling::{Disposal, Fillers};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::{Body, FilledRange};
use towpath_plans::offsets::{PADDING_MAX, translation_fix};
use towpath_wire::client::TopicPartition;

use super::forecast::logs;
use super::method::{Cleanup, Logs, Method, Obstacle, SourceTopic};
use super::readers::{OtherGroups, Readers};
use super::{Wait, searches, segments};
use crate::link::Link;

const POLL: Duration = Duration::from_millis(200);
const TOPICS_AT_ONCE: usize = 32;
/// The default `metadata.max.age.ms` of the common clients, and time for a rebalance.
const PATTERNS_RESOLVED_MS: i64 = 330_000;
/// The time to delete the last fillers and to restore the configs when the link stops.
const STOP_MAX: Duration = Duration::from_secs(5);
/// The brokers of a new topic return errors for a moment.
const FAILURES_WITHOUT_ALARM: u32 = 3;
/// The filling for a compacted history ends this far before the sum of its gaps. The marker that closes the
/// segment takes one of these offsets, and so does each repetition of it. The mirror pads the rest.
const HISTORY_RESERVE: i64 = 8;
const CLEANER_POLL: Duration = Duration::from_secs(1);
/// By default, an idle log cleaner checks its logs every 15 s.
const CLEANER_WAIT_WITHOUT_ALARM: Duration = Duration::from_secs(600);

/// The offset at which each partition begins on the source, and the offset that the target has reached.
type Starts = BTreeMap<TopicPartition, Both<i64>>;

/// Runs until `stop`. A plan with translated offsets needs this too, for the partitions whose filling has
/// begun.
pub(crate) async fn run(link: Arc<Link>, stop: CancellationToken) {
    if link.mirror.features.keeps_offsets {
        return;
    }
    let filling = Filling {
        link: &link,
        stop: &stop,
        fillers: Fillers::new(&link.mirror),
        readers: Readers::default(),
        turns: Semaphore::new(TOPICS_AT_ONCE),
    };
    let padding = async {
        if !link.mirror.identical_offsets {
            stop.cancelled().await;
        }
        while stop.run_until_cancelled(link.schedule.next(PollKind::Memory, POLL)).await.is_some() {
            if link.mirrors_both_ways() && !link.is_paused() {
                stop.run_until_cancelled(Box::pin(link.mirror.pad_origin())).await;
            }
        }
        link.env.sleep(STOP_MAX).await;
    };
    tokio::select! {
        () = filling.fill_all() => {}
        () = padding => {}
        () = Box::pin(searches::keep_comparing(&link)) => {}
    }
}

struct Filling<'a> {
    link: &'a Link,
    stop: &'a CancellationToken,
    fillers: Fillers,
    readers: Readers,
    turns: Semaphore,
}

/// The partitions of one topic that wait for the filling.
#[derive(Default)]
struct Topic {
    name: String,
    replicators: Vec<Arc<Replicator>>,
    since_ms: i64,
    /// The counted gaps of a compacted history, so that another attempt does not read the partition again.
    gaps: BTreeMap<TopicPartition, i64>,
}

#[derive(PartialEq, Eq)]
enum Attempt {
    Finished,
    Postponed,
}

impl Filling<'_> {
    async fn fill_all(&self) {
        let (mut names, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        let mut grown = self.link.mirror.grown();
        while !self.stop.is_cancelled() {
            for (name, topic) in self.waiting() {
                if names.insert(name) {
                    running.push(Box::pin(self.fill(topic)));
                }
            }
            let finishing = async {
                while let Some(name) = running.next().await {
                    names.remove(&name);
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = finishing => {}
                _ = grown.changed() => {}
                () = self.link.schedule.next(PollKind::Memory, 5 * POLL) => {}
                () = self.stop.cancelled() => {}
            }
        }
        while running.next().await.is_some() {}
    }

    fn waiting(&self) -> BTreeMap<String, Topic> {
        let mut topics: BTreeMap<String, Topic> = BTreeMap::new();
        for MirroredPartition { replicator, .. } in self.link.mirror.partitions() {
            let alignment = replicator.mapping().and_then(|mapping| mapping.lock().alignment());
            if let Some(Alignment::Filling { since_ms }) = alignment {
                let name = replicator.id.topic.clone();
                let topic = topics.entry(name.clone()).or_insert(Topic { name, ..Topic::default() });
                topic.since_ms = topic.since_ms.max(since_ms);
                topic.replicators.push(replicator);
            }
        }
        topics
    }

    /// Retries until the topic is filled or the link stops, and returns the topic's name.
    async fn fill(&self, mut topic: Topic) -> String {
        let link = self.link;
        let name = &topic.name.clone();
        let (mut delays, mut failures) = (RetryPolicy::FOREVER.delays(&link.env), 0);
        while !self.stop.is_cancelled() {
            let outcome = Box::pin(self.attempt(&mut topic)).await;
            link.filling.0.lock().waits.remove(name);
            match outcome {
                Ok(attempt) => {
                    failures = 0;
                    link.filling.0.lock().alarms.remove(name);
                    if attempt == Attempt::Finished {
                        return topic.name;
                    }
                }
                Err(error) => {
                    tracing::info!(topic = name, error = error.one_line(), "cannot fill the topic; retrying");
                    failures += 1;
                    if failures > FAILURES_WITHOUT_ALARM {
                        let (cause, fix) = error.message_and_fix();
                        let cause = format!(
                            "topic {name} is not mirrored, because its filling cannot continue: {cause}"
                        );
                        let topics = std::slice::from_ref(name);
                        let fix =
                            format!("{fix}; or {}", translation_fix(&link.plan.translate_offsets_of, topics));
                        let alarm = Alarm::new(AlarmKind::FillingFailed, cause, fix).of_topic(name);
                        link.filling.0.lock().alarms.insert(name.clone(), alarm);
                    }
                }
            }
            let delay = delays.advance();
            self.stop.run_until_cancelled(link.env.sleep(delay)).await;
        }
        if let Err(error) = segments::resume_rolling(&link.mirror.target, name).await {
            tracing::info!(
                topic = name,
                error = error.one_line(),
                "cannot restore segment.ms before the next start"
            );
        }
        topic.name
    }

    fn is_interrupted(&self, topic: &Topic) -> bool {
        self.stop.is_cancelled()
            || self.link.is_paused()
            || topic.replicators.iter().any(|it| it.halted().is_some())
    }

    async fn attempt(&self, topic: &mut Topic) -> Result<Attempt, LinkerError> {
        let _turn = self.turns.acquire().await;
        if self.is_interrupted(topic) {
            return Ok(Attempt::Postponed);
        }
        let mirror = &self.link.mirror;
        let ids: Vec<TopicPartition> = topic.replicators.iter().map(|it| it.id.clone()).collect();
        let source = self.copied_logs(topic).await?;
        let target = logs(&mirror.target, Side::Target, &ids).await?;
        let cleanup = Cleanup::of(&segments::configs(&mirror.target, &topic.name).await?);
        let mut method = None;
        if mirror.keeps_offsets_of(&topic.name) {
            // Transactions only make the padding slower, which no longer needs a decision here.
            let have_producers_moved = mirror.origin() == Side::Target;
            let described =
                SourceTopic { logs: &source, cleanup, has_transactions: false, have_producers_moved };
            method = Some(Box::pin(described.method(&mirror.source, &mirror.target)).await?);
        }
        let alignment = match method {
            None => Alignment::Abandoned,
            Some(Method::Impossible(_)) => Alignment::Translated,
            Some(Method::Padding { .. } | Method::CompactedHistory { .. }) => Alignment::Identical,
        };
        let mut starts = BTreeMap::new();
        let mut in_use = BTreeMap::new();
        for (id, log) in &target {
            let mut start = Both { source: source.get(id).map_or(0, |log| log.start), target: log.start };
            if !log.is_empty() && (start.source > 0 || !cleanup.deletes) {
                let mut filler = self.fillers.of(id, cleanup.disposal()).await;
                let remaining = filler.delete_fillers(id).await?;
                start.target = remaining.start;
                // After the producer cutover, applications may write here. Their records must be written back,
                // although the offsets then differ, which raises an alarm.
                if !remaining.is_empty() && mirror.origin() == Side::Target {
                    if let Some(offsets) = Box::pin(filler.remaining_fillers(id, remaining)).await?
                        && let Some(mapping) = mirror.maps.get(id)
                    {
                        tracing::warn!(partition = %id, ?offsets, "filler records remain on the target");
                        mapping.lock().set_remaining_fillers(offsets);
                    }
                    in_use.insert(id.clone(), start);
                    continue;
                }
            }
            starts.insert(id.clone(), start);
        }
        // The records of applications must not wait for the filling of the other partitions.
        if !in_use.is_empty() {
            Box::pin(self.end(topic, &in_use, alignment)).await?;
            topic.replicators.retain(|it| !in_use.contains_key(&it.id));
            if topic.replicators.is_empty() {
                return Ok(Attempt::Finished);
            }
        }
        let filled = match method {
            Some(Method::Impossible(obstacle)) if !self.has_translated_partition(topic) => {
                let Obstacle { cause, remedy } = obstacle;
                return Err(LinkerError::refused(
                    format!("its offsets cannot be identical, because {cause}"),
                    remedy.unwrap_or_else(|| "remove the topic from the plan".to_owned()),
                ));
            }
            Some(Method::Padding { .. }) if cleanup.deletes => {
                Box::pin(self.reach(topic, &mut starts, Disposal::DeleteRecords)).await?
            }
            Some(Method::CompactedHistory { .. }) => {
                Box::pin(self.fill_history(topic, &source, &mut starts)).await?
            }
            None | Some(Method::Padding { .. } | Method::Impossible(_)) => Attempt::Finished,
        };
        if filled == Attempt::Postponed {
            return Ok(Attempt::Postponed);
        }
        if !cleanup.deletes {
            if Box::pin(self.await_cleaner(topic, &mut starts, cleanup)).await? == Attempt::Postponed {
                return Ok(Attempt::Postponed);
            }
            for (id, start) in starts.iter().filter(|(_, start)| start.target > start.source) {
                if let Some(mapping) = mirror.maps.get(id) {
                    mapping.lock().begin_history(start.target);
                }
            }
        }
        Box::pin(self.end(topic, &starts, alignment)).await?;
        Ok(Attempt::Finished)
    }

    /// The new partitions of a topic whose offsets already differ need no decision.
    fn has_translated_partition(&self, topic: &Topic) -> bool {
        self.link.mirror.partitions().iter().any(|MirroredPartition { replicator, .. }| {
            replicator.id.topic == topic.name
                && replicator.mapping().is_some_and(|it| it.lock().alignment() == Some(Alignment::Translated))
        })
    }

    /// Fills each partition that has too many gaps to pad by the sum of those gaps.
    async fn fill_history(
        &self,
        topic: &mut Topic,
        source: &Logs,
        starts: &mut Starts,
    ) -> Result<Attempt, LinkerError> {
        let link = self.link;
        // The count comes after this wait, because the mirror must pad what compaction removes after the count.
        if self.waits_for_patterns(topic, &self.readers.check(link, &topic.name).await?) {
            return Ok(Attempt::Postponed);
        }
        link.filling.0.lock().waits.insert(topic.name.clone(), Wait::Count);
        for (id, log) in source {
            if log.end <= PADDING_MAX || topic.gaps.contains_key(id) {
                continue;
            }
            let counted = link.mirror.count_gaps(id, log.clone(), || self.is_interrupted(topic)).await?;
            let Some(gaps) = counted else { return Ok(Attempt::Postponed) };
            topic.gaps.insert(id.clone(), gaps);
        }
        link.filling.0.lock().waits.remove(&topic.name);
        let mut goals = Starts::new();
        for (id, start) in starts.iter() {
            if let Some(gaps) = topic.gaps.get(id).filter(|gaps| **gaps > PADDING_MAX) {
                goals.insert(id.clone(), Both { source: gaps - HISTORY_RESERVE, target: start.target });
            }
        }
        let attempt = self.reach(topic, &mut goals, Disposal::LogCleaner).await?;
        for (id, goal) in goals {
            starts.entry(id).and_modify(|start| start.target = goal.target);
        }
        Ok(attempt)
    }

    /// Waits until the target's log cleaner has removed all fillers. It never cleans the active segment.
    async fn await_cleaner(
        &self,
        topic: &Topic,
        starts: &mut Starts,
        cleanup: Cleanup,
    ) -> Result<Attempt, LinkerError> {
        let link = self.link;
        let mut filled = Vec::new();
        for (id, start) in starts.iter() {
            if self.has_fillers(id, start.target).await? {
                filled.push((id.clone(), start.target));
            }
        }
        if filled.is_empty() {
            return Ok(Attempt::Finished);
        }
        let markers = async {
            for (id, _) in &filled {
                self.fillers.of(id, Disposal::LogCleaner).await.write_marker(id).await?;
            }
            Ok(())
        };
        Box::pin(segments::roll(&link.mirror.target, &topic.name, markers)).await?;
        link.filling.0.lock().waits.insert(topic.name.clone(), Wait::LogCleaner);
        let lag = Duration::from_millis(cleanup.compaction_lag_ms);
        let overdue_at = link.env.elapsed() + lag + CLEANER_WAIT_WITHOUT_ALARM;
        for (id, end) in filled {
            while self.has_fillers(&id, end).await? {
                if self.is_interrupted(topic) {
                    return Ok(Attempt::Postponed);
                }
                if link.env.elapsed() >= overdue_at {
                    link.filling.0.lock().alarms.insert(topic.name.clone(), overdue_cleaner_alarm(&id));
                }
                self.stop.run_until_cancelled(link.env.sleep(CLEANER_POLL)).await;
            }
            let after_markers = self.fillers.of(&id, Disposal::LogCleaner).await.delete_fillers(&id).await?;
            starts.entry(id).and_modify(|start| start.target = after_markers.start);
        }
        Ok(Attempt::Finished)
    }

    /// The log has only fillers and markers before `end`.
    async fn has_fillers(&self, id: &TopicPartition, end: i64) -> Result<bool, LinkerError> {
        let filler = self.fillers.of(id, Disposal::LogCleaner).await;
        Ok(Box::pin(filler.first_record(id, 0..end)).await?.is_some_and(|offset| offset < end))
    }

    /// Lets the mirror start for the partitions in `starts`.
    async fn end(&self, topic: &Topic, starts: &Starts, alignment: Alignment) -> Result<(), LinkerError> {
        let mirror = &self.link.mirror;
        segments::resume_rolling(&mirror.target, &topic.name).await?;
        self.record(topic, starts).await?;
        for replicator in &topic.replicators {
            if let Some(start) = starts.get(&replicator.id) {
                mirror.end_filling(replicator, *start, alignment);
                if start.target < start.source {
                    self.link.filling.0.lock().reached.remove(&replicator.id);
                }
            }
        }
        Ok(())
    }

    /// The source's logs, from the plan's start on.
    async fn copied_logs(&self, topic: &Topic) -> Result<Logs, LinkerError> {
        let ids: Vec<TopicPartition> = topic.replicators.iter().map(|it| it.id.clone()).collect();
        let mut source = logs(&self.link.mirror.source, Side::Source, &ids).await?;
        for replicator in &topic.replicators {
            source.entry(replicator.id.clone()).and_modify(|log| log.start = log.start.max(replicator.start));
        }
        Ok(source)
    }

    /// Fills until no log starts later on the source, where retention continues meanwhile, or until
    /// [`OtherGroups::ConsumeAtOrigin`].
    async fn reach(
        &self,
        topic: &Topic,
        starts: &mut Starts,
        disposal: Disposal,
    ) -> Result<Attempt, LinkerError> {
        let (link, mirror) = (self.link, &self.link.mirror);
        loop {
            link.filling.0.lock().reached.extend(starts.clone());
            if starts.values().all(|start| start.target >= start.source) {
                return Ok(Attempt::Finished);
            }
            if self.is_interrupted(topic) {
                return Ok(Attempt::Postponed);
            }
            let others = self.readers.check(link, &topic.name).await?;
            if self.waits_for_patterns(topic, &others) {
                return Ok(Attempt::Postponed);
            }
            if others == OtherGroups::ConsumeAtOrigin {
                tracing::warn!(
                    topic = topic.name,
                    "a group consumes the topic on the target; ending the filling"
                );
                return Ok(Attempt::Finished);
            }
            link.filling.0.lock().alarms.remove(&topic.name);
            // After a restart, only its offset map identifies a topic with fillers as the link's.
            mirror.maps.save().await?;
            segments::suspend_rolling(&mirror.target, &topic.name).await?;
            let mut partitions = Vec::new();
            for (id, start) in starts.iter_mut().filter(|(_, start)| start.target < start.source) {
                partitions.push(Box::pin(self.fill_partition(topic, id, start, disposal)));
            }
            // A failure must not drop another partition's step, which would leave its fillers in the log.
            join_all(partitions).await.into_iter().collect::<Result<(), _>>()?;
            if disposal == Disposal::DeleteRecords {
                for (id, log) in self.copied_logs(topic).await? {
                    starts.entry(id).and_modify(|start| start.source = log.start);
                }
            }
        }
    }

    /// A stopped group outweighs a subscriber that may not exist, and that each step checks for anyway.
    fn waits_for_patterns(&self, topic: &Topic, others: &OtherGroups) -> bool {
        let until_ms = topic.since_ms + PATTERNS_RESOLVED_MS;
        let is_awaited = self.link.filling.0.lock().awaited.contains(&topic.name);
        let waits = *others == OtherGroups::HaveMembers && self.link.env.now_ms() < until_ms && !is_awaited;
        self.link.filling.0.lock().waits_until_ms = if waits { until_ms } else { 0 };
        waits
    }

    async fn fill_partition(
        &self,
        topic: &Topic,
        id: &TopicPartition,
        start: &mut Both<i64>,
        disposal: Disposal,
    ) -> Result<(), LinkerError> {
        let link = self.link;
        let mut filler = self.fillers.of(id, disposal).await;
        if self.is_interrupted(topic) {
            return Ok(());
        }
        start.target = filler.clean(id).await?;
        while start.target < start.source && !self.is_interrupted(topic) {
            // A member that has started after the topic was created shows its whole subscription at once.
            if self.readers.check(link, &topic.name).await? == OtherGroups::ConsumeAtOrigin {
                // The last step has not waited for the followers to delete its fillers.
                start.target = filler.clean(id).await?;
                break;
            }
            link.filling.0.lock().began.get_or_insert(link.env.elapsed());
            let filled = Box::pin(filler.step(id, start.target..start.source)).await?;
            {
                let mut report = link.filling.0.lock();
                report.written += filled.end.abs_diff(start.target);
                start.target = filled.end;
                report.reached.insert(id.clone(), *start);
            }
            self.stop.run_until_cancelled(link.env.sleep(filled.throttle)).await;
        }
        Ok(())
    }

    /// The entry precedes the end of the filling, so a crash can repeat it, but not omit it.
    async fn record(&self, topic: &Topic, starts: &Starts) -> Result<(), LinkerError> {
        let filled = topic.replicators.iter().filter_map(|replicator| {
            let (from, to) = (replicator.mapping()?.lock().end().target, starts.get(&replicator.id)?.target);
            (from < to).then_some(FilledRange { partition: replicator.id.partition, from, to })
        });
        let ranges: Vec<FilledRange> = filled.collect();
        if ranges.is_empty() {
            return Ok(());
        }
        self.link
            .ledger
            .record_signed(None, vec![Body::OffsetsFilled { topic: topic.name.clone(), ranges }])
            .await
    }
}

fn overdue_cleaner_alarm(id: &TopicPartition) -> Alarm {
    let topic = &id.topic;
    let cause = format!(
        "topic {topic} is not mirrored, because the target's log cleaner has not removed the filler records of {id}"
    );
    let fix = format!(
        "check that the target's log cleaner runs, and that the topic accepts a `segment.ms` of one second; or copy the \
         topic again with `translate_offsets_of: [{topic}]`, as in docs/guides/linking.md#copying-a-topic-again"
    );
    Alarm::new(AlarmKind::FillingFailed, cause, fix).of_topic(topic)
}
