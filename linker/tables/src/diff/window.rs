//! Which offsets of each partition a diff compares, and what it has learned about them from the topic.

use std::ops::Range;

use towpath_plans::table::Mode;

use super::Scope;
use crate::maintenance::history::History;
use crate::{Position, Result, State, Table, TopicInfo};

/// A smaller sample might contain only transaction markers, and would cost the same fetch.
const SAMPLE_OFFSETS_MIN: i64 = 20;

pub(super) struct Window {
    pub partition: i32,
    pub position: Position,
    pub offsets: Range<i64>,
    /// It advances if the retention overtakes the scan.
    pub log_start: i64,
    /// From this ordinal to the last move, the rows have no gap and the same rules.
    pub comparable_from: i64,
    /// For each version of the rules, the offset from which it applies.
    pub rules_from: Vec<i64>,
    pub is_compacted: bool,
    /// Whether the topic deletes records by age or size.
    pub deletes: bool,
    /// Whether records within `offsets` were removed or could not be decoded.
    pub has_holes: bool,
    /// How many records were read before the offset of the last move.
    pub records_before_move: i64,
}

impl Window {
    /// Whether the offset of the row with this ordinal belongs to another cluster, or to a log before a gap.
    pub fn is_before_move(&self, ordinal: i64) -> bool {
        ordinal < self.position.first_ordinal
    }
}

pub(super) struct Plan {
    pub windows: Vec<Window>,
    /// For a sample, the sequence number after which its files were written.
    pub sample_after: Option<i64>,
}

impl Plan {
    pub fn new(
        table: &Table,
        info: &TopicInfo,
        history: &History,
        mode: Mode,
        scope: &Scope,
    ) -> Result<Plan> {
        let mut plan = Plan { windows: Vec::new(), sample_after: None };
        for (index, position) in table.state()?.partitions.into_iter().enumerate() {
            // A re-created topic may have fewer partitions.
            let log = info.partitions.get(index).cloned().unwrap_or_default();
            let (mut comparable_from, mut rules_from) = (position.continuous_from, Vec::new());
            for version in &history.rules {
                let at = |values: &[i64]| values.get(index).copied().unwrap_or(0);
                let ordinal = at(&version.from_ordinals);
                if ordinal < position.first_ordinal || ordinal == 0 {
                    comparable_from = comparable_from.max(ordinal);
                    rules_from.push(i64::MIN);
                } else if ordinal == position.first_ordinal {
                    rules_from.push(position.first_offset);
                } else {
                    rules_from.push(at(&version.from_offsets));
                }
            }
            let crosses_move = mode == Mode::Latest || comparable_from < position.first_ordinal;
            let start = if crosses_move { log.start } else { log.start.max(position.first_offset) };
            plan.windows.push(Window {
                partition: index as i32,
                offsets: start.min(position.next_offset)..position.next_offset,
                position,
                log_start: log.start,
                comparable_from,
                rules_from,
                is_compacted: info.compaction.is_some(),
                deletes: info.compaction.as_ref().is_none_or(|compaction| compaction.also_deletes),
                has_holes: false,
                records_before_move: 0,
            });
        }
        if let Scope::Sample { share, since } = scope {
            plan.sample(table, mode, *share, *since)?;
        }
        Ok(plan)
    }

    fn sample(&mut self, table: &Table, mode: Mode, share: f64, since: Option<i64>) -> Result<()> {
        let metadata = table.metadata();
        // Some catalogs show only the current snapshot, after which nothing is new. The sample is then of the
        // whole log.
        let oldest = || {
            let oldest = metadata.snapshots().min_by_key(|snapshot| snapshot.sequence_number());
            oldest.filter(|snapshot| Some(snapshot.snapshot_id()) != metadata.current_snapshot_id())
        };
        let mut sampled = Vec::new();
        self.sample_after = Some(i64::MIN);
        if let Some(snapshot) = since.and_then(|id| metadata.snapshot_by_id(id).or_else(oldest))
            && let Some(state) = State::of_snapshot(snapshot)?
        {
            (sampled, self.sample_after) = (state.partitions, Some(snapshot.sequence_number()));
        }
        // One fraction for all partitions keeps the sample in few files. With `mode: latest`, only the last
        // records of a partition are known not to have been replaced.
        let fraction = match mode {
            Mode::Append => table.env().random_u64() as f64 / u64::MAX as f64,
            Mode::Latest => 1.0,
        };
        for (index, window) in self.windows.iter_mut().enumerate() {
            let before =
                sampled.get(index).filter(|before| before.next_ordinal > window.position.first_ordinal);
            let new_from = before.map_or(window.position.first_offset, |before| before.next_offset);
            let from = new_from.clamp(window.offsets.start, window.offsets.end);
            let available = window.offsets.end - from;
            let length = ((available as f64 * share).ceil() as i64).max(SAMPLE_OFFSETS_MIN).min(available);
            let start = from + ((available - length) as f64 * fraction).round() as i64;
            window.offsets = start..start + length;
        }
        Ok(())
    }

    /// About how many offsets and rows will be read.
    pub fn size(&self, table_rows: u64) -> u64 {
        let offsets: u64 =
            self.windows.iter().map(|window| (window.offsets.end - window.offsets.start) as u64).sum();
        offsets + if self.sample_after.is_some() { offsets } else { table_rows }
    }
}
