//! One round of a table: read the backlog, write it, and commit the files together with the next offsets.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};

use super::Writer;
use super::continuity::{check_identity, fetch_next, follow};
use super::key_schemas::KeyPrefixes;
use super::output::{Finished, Output};
use crate::erasure::Erasures;
use crate::rows::{Findings, Registry};
use crate::snapshot::Change;
use crate::state::LastRecord;
use crate::{Error, ErrorKind, Fetched, Position, Result, State, Topic, TopicInfo};

const CONCURRENT_FETCHES: usize = 4;

#[derive(Clone, Copy)]
pub struct Round<'a> {
    /// The cluster from which `topic` reads.
    pub cluster: &'a str,
    pub topic: &'a dyn Topic,
    pub registry: Option<&'a dyn Registry>,
    pub erasures: &'a Erasures,
    pub observer: &'a dyn Observer,
    /// The round stops reading at either limit, and commits.
    pub bytes_max: u64,
    pub duration_max: Duration,
}

pub trait Observer: Send + Sync {
    fn progress(&self, so_far: &Written);

    /// With `erase.tombstones`, receives the keys and timestamps before their offsets commit. After a failed
    /// commit, it receives them again.
    fn tombstones(&self, keys: Vec<(Bytes, i64)>) -> BoxFuture<'_, Result<()>>;
}

#[derive(Clone, Debug, Default)]
pub struct Written {
    pub is_committed: bool,
    pub records: u64,
    /// Of keys and values.
    pub bytes: u64,
    /// The offsets that remain of the backlog with which the round began.
    pub behind: u64,
    /// The round stopped at a limit, so the next round should start at once.
    pub has_more: bool,
    pub findings: Findings,
}

fn behind(state: &State, info: &TopicInfo) -> u64 {
    state
        .partitions
        .iter()
        .zip(&info.partitions)
        .map(|(at, log)| (log.end - at.next_offset).max(0) as u64)
        .sum()
}

impl Writer {
    /// If a partition or the registry fails, the round commits what it has read, and then returns that error.
    pub fn write<'a>(&'a mut self, round: Round<'a>) -> BoxFuture<'a, Result<Written>> {
        Box::pin(async move {
            let env = self.catalog.host().env.clone();
            let (started_ms, info) = (env.now_ms(), round.topic.describe().await?);
            if !self.needs_fence && self.is_idle(&round, &info)? {
                self.status.state.current_ms = started_ms;
                return Ok(Written::default());
            }
            let output = Output::new(self.table().await?, &self.rules, round.cluster)?;
            self.check_topic(&round, &info)?;
            let (before, mut state) = (self.status.state.clone(), self.status.state.clone());
            follow(&mut state, &info);
            let mut reading = Reading {
                round,
                info: &info,
                state,
                output,
                written: Written::default(),
                key_prefixes: KeyPrefixes::default(),
                has_holes: false,
                failure: None,
            };
            reading.run(self).await?;

            let Reading { mut state, output, mut written, key_prefixes, has_holes, failure, .. } = reading;
            // Fetches address the topic by name, so they may have reached a topic that was created in the
            // meantime.
            if let Some(gap) = check_identity(&state, &round.topic.describe().await?)?.first() {
                return Err(gap.halt(&self.rules.file().table));
            }
            // A tombstone that was produced after `current_ms` stays in the log for at least
            // `delete.retention.ms`.
            let is_late = info
                .compaction
                .is_some_and(|topic| env.now_ms() - state.current_ms >= topic.delete_retention_ms);
            state.needs_sweep |= state.is_latest && has_holes && is_late;
            let Finished { table, files, newest, findings } = output.finish(self, &round).await?;
            if let Some(registry) = round.erasures.key_registry() {
                key_prefixes.record(&table, &self.rules, registry, &mut state).await?;
            }
            state.invalid += findings.invalid;
            state.misfits.add_round(&findings.misfits);
            state.mistyped += findings.mistyped;
            state.last_mistyped = findings.last_mistyped.clone().or(state.last_mistyped);
            (written.findings, written.is_committed) = (findings, state != before);
            if written.behind == 0 {
                state.current_ms = started_ms;
            }
            if !newest.is_empty() {
                self.commit_latest(table, files, newest, state).await?;
            } else if written.is_committed {
                self.commit_state(&table, &Change { appended: files, ..Change::default() }, state).await?;
            }
            if let Some(error) = failure {
                return Err(error);
            }
            if self.status.state.needs_sweep && written.behind == 0 {
                self.sweep(&round).await?;
                written.is_committed = true;
            }
            Ok(written)
        })
    }

    fn is_idle(&self, round: &Round<'_>, info: &TopicInfo) -> Result<bool> {
        self.check_topic(round, info)?;
        let state = &self.status.state;
        Ok(!state.needs_sweep
            && state.partitions.len() >= info.partitions.len()
            && state
                .partitions
                .iter()
                .zip(&info.partitions)
                .all(|(position, log)| position.next_offset == log.end))
    }

    pub(super) fn check_topic(&self, round: &Round<'_>, info: &TopicInfo) -> Result<()> {
        if self.status.state.cluster != round.cluster {
            return Err(Error::conflict());
        }
        check_identity(&self.status.state, info)?
            .first()
            .map_or(Ok(()), |gap| Err(gap.halt(&self.rules.file().table)))
    }
}

struct Reading<'a> {
    round: Round<'a>,
    info: &'a TopicInfo,
    /// The state that matches `output`.
    state: State,
    output: Output,
    written: Written,
    key_prefixes: KeyPrefixes,
    has_holes: bool,
    /// Why reading stopped early. The output is intact.
    failure: Option<Error>,
}

impl Reading<'_> {
    /// Reads the partitions in turns, so that the rows in memory are of about the same time.
    async fn run(&mut self, writer: &mut Writer) -> Result<()> {
        let (env, logs) = (writer.catalog.host().env.clone(), &self.info.partitions);
        let started = env.elapsed();
        let mut queue: VecDeque<usize> = (0..logs.len())
            .filter(|&index| self.state.partitions[index].next_offset != logs[index].end)
            .collect();
        // If rounds end before each partition has had a turn, a fixed order would starve the last partitions.
        queue.rotate_left(env.random_u64() as usize % queue.len().max(1));
        let mut verified_epoch: Vec<Option<i32>> = vec![None; logs.len()];
        while !queue.is_empty() && !self.written.has_more {
            let turn: Vec<usize> = queue.drain(..queue.len().min(CONCURRENT_FETCHES)).collect();
            let mut fetches = Vec::new();
            for &partition in &turn {
                let position = self.state.partitions[partition];
                // To verify every fetch would read large batches twice.
                let last = position.last.filter(|_| verified_epoch[partition].is_none());
                fetches.push(fetch_next(
                    self.round.topic,
                    self.info,
                    partition,
                    Position { last, ..position },
                ));
            }
            for (partition, outcome) in turn.into_iter().zip(join_all(fetches).await) {
                match outcome {
                    // A new leader may have truncated the log since the previous fetch.
                    Ok(Ok(fetched))
                        if verified_epoch[partition].is_some_and(|epoch| epoch != fetched.leader_epoch) =>
                    {
                        verified_epoch[partition] = None;
                        queue.push_back(partition);
                    }
                    Ok(Ok(fetched)) => {
                        verified_epoch[partition] = Some(fetched.leader_epoch);
                        queue.extend(self.consume(writer, partition, fetched).await?.then_some(partition))
                    }
                    Ok(Err(gap)) => return Err(gap.halt(&writer.rules.file().table)),
                    Err(error) => self.fail(error),
                }
            }
            self.written.behind = behind(&self.state, self.info);
            self.round.observer.progress(&self.written);
            let is_at_limit = self.written.bytes >= self.round.bytes_max
                || env.elapsed() - started >= self.round.duration_max
                || self.output.is_full();
            self.written.has_more = is_at_limit && !queue.is_empty();
        }
        Ok(())
    }

    /// Returns whether the partition needs another turn.
    async fn consume(&mut self, writer: &mut Writer, partition: usize, fetched: Fetched) -> Result<bool> {
        self.round
            .erasures
            .recognize(&writer.rules, self.output.typing, self.round.registry, &fetched.records)
            .await?;
        let position = &mut self.state.partitions[partition];
        let from = position.next_offset;
        self.has_holes |= fetched.has_holes && position.next_ordinal > 0;
        for record in &fetched.records {
            if record.offset < position.next_offset {
                continue;
            }
            if let Err(error) =
                self.output.push(&self.round, partition as i32, position.next_ordinal, record).await
            {
                self.fail(error);
                return Ok(false);
            }
            if self.state.is_latest {
                self.key_prefixes.note(record);
            }
            if record.value.is_some() || !self.state.is_latest {
                self.state.newest_row = Some((partition, position.next_ordinal));
            }
            position.next_offset = record.offset + 1;
            // Another replica may have the record intact, which must not look like a truncation.
            position.last = record.unreadable.is_none().then(|| LastRecord::of(record));
            position.next_ordinal += 1;
            self.written.records += 1;
            self.written.bytes += record.payload_bytes();
            if self.output.has_batch() {
                self.output.write_batch(writer, &self.round).await?;
            }
        }
        position.next_offset = position.next_offset.max(fetched.next_offset);
        // The mirror shares these threads.
        tokio::task::yield_now().await;
        Ok(from < position.next_offset && position.next_offset < self.info.partitions[partition].end)
    }

    fn fail(&mut self, error: Error) {
        if self.failure.is_none() || matches!(error.kind, ErrorKind::Halted(_)) {
            self.failure = Some(error);
        }
    }
}
