//! Checks that the topic continues where the table ends. Only a move or an accepted gap sets offsets without
//! reading.

use std::fmt;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::Writer;
use crate::diff::{Resumption, rewind};
use crate::erasure::Erasures;
use crate::maintenance::history::History;
use crate::rows::Registry;
use crate::snapshot::Change;
use crate::state::LastRecord;
use crate::{Error, ErrorKind, Fetched, HaltKind, Moved, Position, Result, State, Topic, TopicInfo};

#[derive(Clone, Debug)]
pub struct Move {
    pub cluster: String,
    /// The topic on that cluster.
    pub topic: TopicInfo,
    /// The table's next offsets, from which `to` was translated.
    pub from: Vec<i64>,
    pub to: Vec<i64>,
    /// Both clusters have the same records before these offsets.
    pub is_exact: bool,
}

/// A break in a partition, with the table's next offset before and after the break is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub partition: i32,
    pub kind: HaltKind,
    pub from: i64,
    pub to: i64,
    /// The table already has rows of some records from `to` on.
    pub repeats: bool,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Gap { partition, from, to, .. } = self;
        let repeats = if self.repeats { ", and may repeat records" } else { "" };
        write!(f, "partition {partition} continues at offset {to} instead of {from}{repeats}")
    }
}

impl Gap {
    pub(super) fn halt(self, table: &str) -> Error {
        let Gap { partition, kind, from, to, .. } = self;
        let message = match kind {
            HaltKind::TopicRecreated => "the topic was deleted and created again".to_owned(),
            HaltKind::Overtaken => format!(
                "offsets {from} to {} of partition {partition} were deleted before the table read them",
                to - 1
            ),
            HaltKind::TableChanged => format!(
                "the table lacks rows of partition {partition} from before its last move or gap: another program may have rolled it back, and has expired its history"
            ),
            _ => format!(
                "partition {partition} no longer has the records that the table read before offset {from}: the log was truncated or created again"
            ),
        };
        let fix = format!(
            "run `towpath table resume {table} --accept gap`, or apply the file with a new table name"
        );
        Error::new(ErrorKind::Halted(kind), message, fix)
    }
}

/// An ID that is unknown on one side proves nothing: an upgrade of the cluster assigns topic IDs.
fn differs(stored: &Option<String>, described: &Option<String>) -> bool {
    stored.is_some() && described.is_some() && stored != described
}

/// Returns a gap for each partition if the topic was created again, and otherwise for those that have lost
/// rows.
pub(super) fn check_identity(state: &State, info: &TopicInfo) -> Result<Vec<Gap>> {
    if differs(&state.cluster_id, &info.cluster_id) {
        return Err(Error::new(
            ErrorKind::Halted(HaltKind::OtherCluster),
            format!(
                "the cluster {} no longer has the ID {}, to which the table's offsets belong",
                state.cluster,
                state.cluster_id.as_deref().unwrap_or_default()
            ),
            "configure the original cluster's addresses, and use `towpath table move` to change clusters",
        ));
    }
    // A broker with stale metadata may omit a new partition, but then it reports the same topic ID.
    let is_confirmed = state.topic_id.is_some() && state.topic_id == info.topic_id;
    let has_shrunk =
        state.partitions.iter().skip(info.partitions.len()).any(|position| position.next_offset > 0);
    if is_confirmed || !(has_shrunk || differs(&state.topic_id, &info.topic_id)) {
        let gaps = state.incomplete.iter().filter_map(|&partition| {
            let next = state.partitions.get(partition)?.next_offset;
            Some(Gap {
                partition: partition as i32,
                kind: HaltKind::TableChanged,
                from: next,
                to: next,
                repeats: false,
            })
        });
        return Ok(gaps.collect());
    }
    let gaps = state.partitions.iter().enumerate().map(|(partition, position)| Gap {
        partition: partition as i32,
        kind: HaltKind::TopicRecreated,
        from: position.next_offset,
        to: info.partitions.get(partition).map_or(0, |log| log.start),
        repeats: false,
    });
    Ok(gaps.collect())
}

/// Records the topic's IDs and new partitions. A new table starts at the log start offsets. A partition that
/// is added later starts at 0, so that the loss of its first records is noticed.
pub(super) fn follow(state: &mut State, info: &TopicInfo) {
    let is_new = state.partitions.is_empty();
    for log in info.partitions.iter().skip(state.partitions.len()) {
        let mut position = Position::default();
        position.continue_at(if is_new { log.start } else { 0 });
        state.partitions.push(position);
    }
    state.cluster_id = info.cluster_id.clone().or(state.cluster_id.take());
    state.topic_id = info.topic_id.clone().or(state.topic_id.take());
}

/// Fetches from the last record that the table read, and returns what follows that record. A log that was
/// truncated and has grown again has another record there, which needs neither leader epochs nor topic IDs to
/// detect.
pub(super) async fn fetch_next(
    topic: &dyn Topic,
    info: &TopicInfo,
    partition: usize,
    position: Position,
) -> Result<Result<Fetched, Gap>> {
    let (log, next) = (&info.partitions[partition], position.next_offset);
    let gap = |kind, to| Ok(Err(Gap { partition: partition as i32, kind, from: next, to, repeats: false }));
    if next < log.start {
        return match info.compaction {
            Some(compaction) if !compaction.also_deletes => {
                Ok(Ok(Fetched { next_offset: log.start, has_holes: true, ..Fetched::default() }))
            }
            _ => gap(HaltKind::Overtaken, log.start),
        };
    }
    // A new leader may report a lower end for a moment, so only a fetch shows whether the next offset is
    // gone.
    let last = position.last.filter(|last| last.offset >= log.start && next <= log.end);
    let Some(mut fetched) = topic.fetch(partition as i32, last.map_or(next, |last| last.offset)).await?
    else {
        return if next > log.end { gap(HaltKind::Truncated, log.end) } else { Err(log_changed(partition)) };
    };
    if let Some(last) = last {
        let known = fetched.records.partition_point(|record| record.offset < next);
        let is_intact = match &fetched.records[..known] {
            [] => info.compaction.is_some() || fetched.has_holes || fetched.next_offset <= last.offset,
            [record, ..] if record.unreadable.is_some() => true,
            [record] => LastRecord::of(record) == last,
            _ => false,
        };
        if !is_intact {
            return gap(HaltKind::Truncated, next);
        }
        fetched.records.drain(..known);
        // The fetch may end with the batch of the last record.
        if last.offset < fetched.next_offset && fetched.next_offset <= next {
            fetched = topic.fetch(partition as i32, next).await?.ok_or_else(|| log_changed(partition))?;
        }
    }
    Ok(Ok(fetched))
}

pub(super) fn log_changed(partition: usize) -> Error {
    let fix = "wait for the next attempt; if this repeats, raise the topic's retention";
    Error::unavailable(
        format!("records of partition {partition} were deleted while the table read them"),
        fix,
    )
}

impl Writer {
    /// Replaces the cluster and the offsets in one snapshot, so a crash leaves the table on exactly one side.
    pub fn move_to(&mut self, to: Move) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let Move { cluster, topic, from, to, is_exact } = to;
            let table = self.table().await?;
            let mut state = self.status.state.clone();
            if state.next_offsets() != from || state.cluster == cluster {
                return Err(Error::conflict());
            }
            if from.iter().skip(to.len().min(topic.partitions.len())).any(|&offset| offset > 0) {
                let fix = "wait until the link has created all partitions";
                return Err(Error::rejected(format!("the topic has fewer partitions on {cluster}"), fix));
            }
            state.partitions.resize(from.len().max(to.len()), Position::default());
            for (position, &offset) in state.partitions.iter_mut().zip(&to) {
                if is_exact { position.continue_at(offset) } else { position.skip_to(offset) }
            }
            let number = state.last_move.as_ref().map_or(0, |last| last.number) + 1;
            let mut change = Change::default();
            if !is_exact {
                let mut history = History::of(&table)?;
                history.add_gap(format!("the move from {} to {cluster} was not exact", state.cluster));
                change.properties = history.properties()?;
            }
            let from_cluster = std::mem::replace(&mut state.cluster, cluster);
            state.last_move = Some(Moved { number, from_cluster, from, to, is_exact });
            (state.cluster_id, state.topic_id) = (topic.cluster_id, topic.topic_id);
            self.commit_state(&table, &change, state).await.map(drop)
        })
    }

    /// Continues after a re-created topic, a truncation or deleted records. The table keeps its rows, and
    /// skips no record that it lacks.
    pub fn accept_gap<'a>(
        &'a mut self,
        topic: &'a dyn Topic,
        registry: Option<&'a dyn Registry>,
        erasures: &'a Erasures,
    ) -> BoxFuture<'a, Result<Vec<Gap>>> {
        Box::pin(async move {
            let (table, info) = (self.table().await?, topic.describe().await?);
            let mut state = self.status.state.clone();
            let mut gaps = check_identity(&state, &info)?;
            let is_same_topic = state.topic_id.is_some() && state.topic_id == info.topic_id;
            follow(&mut state, &info);
            state.incomplete.clear();
            if gaps.is_empty() {
                for partition in 0..info.partitions.len() {
                    gaps.extend(
                        fetch_next(topic, &info, partition, state.partitions[partition]).await?.err(),
                    );
                }
            }
            // Without topic IDs, one truncated partition may be the only sign that all were created again.
            let may_be_new = !is_same_topic && gaps.iter().any(|gap| gap.kind == HaltKind::Truncated);
            let mut resumptions = Vec::new();
            for (partition, (position, log)) in (0..).zip(state.partitions.iter().zip(&info.partitions)) {
                let is_broken = match gaps.iter().find(|gap| gap.partition == partition).map(|gap| gap.kind) {
                    Some(HaltKind::Truncated | HaltKind::TableChanged) => true,
                    None if may_be_new && position.next_offset <= log.end => false,
                    _ => continue,
                };
                resumptions.push(Resumption::new(partition, position.next_offset.min(log.end), is_broken));
            }
            rewind(&table, &self.rules, topic, registry, erasures, &mut resumptions).await?;
            for Resumption { partition, offset: to, repeats, .. } in resumptions {
                let from = state.partitions[partition as usize].next_offset;
                if let Some(gap) = gaps.iter_mut().find(|gap| gap.partition == partition) {
                    (gap.to, gap.repeats) = (to, repeats);
                } else if to < from {
                    gaps.push(Gap { partition, kind: HaltKind::Truncated, from, to, repeats });
                }
            }
            let mut history = History::of(&table)?;
            for gap in &gaps {
                state.partitions[gap.partition as usize].skip_to(gap.to);
                history.add_gap(format!("on {}, {gap}", state.cluster));
            }
            if !gaps.is_empty() {
                let change = Change { properties: history.properties()?, ..Change::default() };
                self.commit_state(&table, &change, state).await?;
            }
            Ok(gaps)
        })
    }
}
