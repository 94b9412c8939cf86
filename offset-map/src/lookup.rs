//! The four lookups: a record or a committed offset, in either direction. All share one binary search.

use serde::{Deserialize, Serialize};

use crate::map::{PartitionMap, Run};
use crate::offset::{Offset, SourceOffset, TargetOffset, TopicId};

/// The result of a lookup. `Here` is the type of the offset looked up, `There` that of its counterpart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lookup<Here, There> {
    /// The exact counterpart.
    Exact(There),
    /// There is no exact counterpart.
    Unmappable {
        /// Why not.
        #[serde(rename = "because")]
        reason: Reason<Here, There>,
    },
}

impl<Here, There> Lookup<Here, There> {
    /// The exact counterpart, if there is one.
    pub fn exact(self) -> Option<There> {
        match self {
            Self::Exact(there) => Some(there),
            Self::Unmappable { .. } => None,
        }
    }
}

/// Why an offset has no exact counterpart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason<Here, There> {
    /// Before the first offset that both sides still have.
    BeforeStart {
        /// The first offset that has a counterpart.
        start: Here,
    },
    /// Between two runs (compacted records, control batches): no mapped record has this offset.
    InGap {
        /// Where the next mapped record is, or will be, on the other side.
        next_mapped: There,
    },
    /// Past what has been mapped so far.
    PastEnd {
        /// The first offset that is not mapped yet.
        end: Here,
    },
    /// The topic was deleted and created again: the map is about an earlier topic of the same name.
    OtherIncarnation {
        /// The topic id that the map is about.
        mapped: TopicId,
    },
}

impl<Here: std::fmt::Display, There: std::fmt::Display> std::fmt::Display for Reason<Here, There> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::BeforeStart { start } => write!(f, "before the log start, {start}"),
            Self::InGap { next_mapped } => write!(f, "in a gap; the next mapped record is at {next_mapped}"),
            Self::PastEnd { end } => write!(f, "past the end of the mirrored records, {end}"),
            Self::OtherIncarnation { mapped } => {
                write!(f, "the topic was deleted and re-created; the map belongs to topic id {mapped}")
            }
        }
    }
}

impl PartitionMap {
    /// The target offset of the record at `offset` on the source. `source_id` is the id of the topic that
    /// `offset` belongs to.
    pub fn target_record(
        &self,
        source_id: TopicId,
        offset: SourceOffset,
    ) -> Lookup<SourceOffset, TargetOffset> {
        if source_id != self.incarnation.source {
            return other(self.incarnation.source);
        }
        self.view_from_source().record(offset)
    }

    /// The source offset of the record at `offset` on the target.
    pub fn source_record(
        &self,
        target_id: TopicId,
        offset: TargetOffset,
    ) -> Lookup<TargetOffset, SourceOffset> {
        if target_id != self.incarnation.target {
            return other(self.incarnation.target);
        }
        self.view_from_target().record(offset)
    }

    /// The offset to commit on the target for a group that committed `offset` on the source: the next record
    /// it reads is the same on both sides. The start, the end of any run and the end of the map have exact
    /// counterparts, also when the partition is empty or fully expired.
    pub fn target_position(
        &self,
        source_id: TopicId,
        offset: SourceOffset,
    ) -> Lookup<SourceOffset, TargetOffset> {
        if source_id != self.incarnation.source {
            return other(self.incarnation.source);
        }
        self.view_from_source().position(offset)
    }

    /// The offset to commit on the source for a group that committed `offset` on the target; the inverse of
    /// [`Self::target_position`].
    pub fn source_position(
        &self,
        target_id: TopicId,
        offset: TargetOffset,
    ) -> Lookup<TargetOffset, SourceOffset> {
        if target_id != self.incarnation.target {
            return other(self.incarnation.target);
        }
        self.view_from_target().position(offset)
    }

    fn view_from_source(&self) -> View<'_, SourceOffset, TargetOffset> {
        View {
            runs: &self.runs,
            here: |run| run.source,
            there: |run| run.target,
            start: self.source_start,
            end: self.source_end,
            end_there: self.target_end,
        }
    }

    fn view_from_target(&self) -> View<'_, TargetOffset, SourceOffset> {
        View {
            runs: &self.runs,
            here: |run| run.target,
            there: |run| run.source,
            start: self.target_start,
            end: self.target_end,
            end_there: self.source_end,
        }
    }
}

fn other<Here, There>(mapped: TopicId) -> Lookup<Here, There> {
    Lookup::Unmappable { reason: Reason::OtherIncarnation { mapped } }
}

/// The map as seen from one side, so that both directions share the search.
struct View<'a, Here, There> {
    runs: &'a [Run],
    here: fn(&Run) -> Here,
    there: fn(&Run) -> There,
    start: Here,
    end: Here,
    end_there: There,
}

impl<Here: Offset, There: Offset> View<'_, Here, There> {
    fn record(&self, offset: Here) -> Lookup<Here, There> {
        if offset < self.start {
            return Lookup::Unmappable { reason: Reason::BeforeStart { start: self.start } };
        }
        if offset >= self.end {
            return Lookup::Unmappable { reason: Reason::PastEnd { end: self.end } };
        }
        let next = self.next_run(offset);
        match self.inside(next, offset) {
            Some(there) => Lookup::Exact(there),
            None => Lookup::Unmappable { reason: Reason::InGap { next_mapped: self.base_of(next) } },
        }
    }

    fn position(&self, offset: Here) -> Lookup<Here, There> {
        if offset < self.start {
            return Lookup::Unmappable { reason: Reason::BeforeStart { start: self.start } };
        }
        if offset > self.end {
            return Lookup::Unmappable { reason: Reason::PastEnd { end: self.end } };
        }
        let next = self.next_run(offset);
        if let Some(there) = self.inside(next, offset) {
            return Lookup::Exact(there);
        }
        // No record has this offset. At a run's end, at the start and at the end, the next record to read is
        // certainly the next mapped one. Anywhere else in a gap the caller has to decide.
        let ends_a_run = next.checked_sub(1).is_some_and(|before| {
            let run = &self.runs[before];
            (self.here)(run).raw() + run.length as i64 == offset.raw()
        });
        if ends_a_run || offset == self.start || offset == self.end {
            return Lookup::Exact(self.base_of(next));
        }
        Lookup::Unmappable { reason: Reason::InGap { next_mapped: self.base_of(next) } }
    }

    /// Index of the first run that begins after `offset`.
    fn next_run(&self, offset: Here) -> usize {
        self.runs.partition_point(|run| (self.here)(run) <= offset)
    }

    /// The offset's counterpart, when the run before `next` covers it.
    fn inside(&self, next: usize, offset: Here) -> Option<There> {
        let run = &self.runs[next.checked_sub(1)?];
        let into = offset.raw() - (self.here)(run).raw();
        (into < run.length as i64).then(|| There::of((self.there)(run).raw() + into))
    }

    /// Where the run begins on the other side; after the last run, where the next record will be.
    fn base_of(&self, index: usize) -> There {
        self.runs.get(index).map_or(self.end_there, |run| (self.there)(run))
    }
}
