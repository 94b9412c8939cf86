//! Counts any number of records in bounded memory. Records with nearly the same total share a cell, which
//! keeps their stages, so the stages of a percentile add up to that percentile.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use super::trace::{Timeliness, Timing, between};
use super::{FreshnessStage, Percentiles, StageFreshness};

/// The totals of one cell agree in this many leading bits, which is within 3%.
const CELL_BITS: u32 = 6;
/// A window expires in this many steps.
const SLOTS: u64 = 20;
/// A percentile that may be higher by at most this, or by a tenth, is no mere lower bound.
const TOLERANCE_MS: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    timeliness: Timeliness,
    rounded_ms: u64,
    is_lower_bound: bool,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    records: u64,
    samples: u64,
    /// By stage: the time from the event to the end of the stage, summed over the records.
    sums_ms: [u128; 5],
    first_event_ms: i64,
    last_end_ms: i64,
}

impl Cell {
    fn since_event_ms(&self, stage: usize) -> u64 {
        (self.sums_ms[stage] / u128::from(self.records.max(1))) as u64
    }

    fn added_ms(&self, stage: usize) -> u64 {
        self.since_event_ms(stage) - stage.checked_sub(1).map_or(0, |previous| self.since_event_ms(previous))
    }

    fn total_ms(&self) -> u64 {
        self.since_event_ms(FreshnessStage::Ranker as usize)
    }
}

/// The times of a set of records.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    cells: BTreeMap<Key, Cell>,
    /// By stage: whether any record has waited for the stage.
    stages: [bool; 5],
}

/// The records that make one percentile.
#[derive(Clone, Copy)]
struct Rank {
    cell: Cell,
    is_lower_bound: bool,
}

impl Tally {
    /// Counts `records`, of which `samples` were observed.
    pub fn add(&mut self, timing: &Timing, records: u64, samples: u64) {
        if records == 0 {
            return;
        }
        let mut sums_ms = [0; 5];
        let mut reached_ms = 0;
        for (stage, added_ms) in timing.added_ms.into_iter().enumerate() {
            self.stages[stage] |= added_ms.is_some();
            reached_ms += u128::from(added_ms.unwrap_or(0));
            sums_ms[stage] = reached_ms * u128::from(records);
        }
        let dropped_bits = (u64::BITS - timing.total_ms.leading_zeros()).saturating_sub(CELL_BITS);
        let key = Key {
            timeliness: timing.timeliness,
            rounded_ms: (timing.total_ms >> dropped_bits) << dropped_bits,
            is_lower_bound: timing.is_lower_bound,
        };
        let (first_event_ms, last_end_ms) = (timing.event_ms, timing.end_ms());
        self.insert(key, Cell { records, samples, sums_ms, first_event_ms, last_end_ms });
    }

    fn insert(&mut self, key: Key, new: Cell) {
        let Some(cell) = self.cells.get_mut(&key) else {
            self.cells.insert(key, new);
            return;
        };
        cell.records += new.records;
        cell.samples += new.samples;
        for (sum_ms, new_ms) in cell.sums_ms.iter_mut().zip(new.sums_ms) {
            *sum_ms += new_ms;
        }
        cell.first_event_ms = cell.first_event_ms.min(new.first_event_ms);
        cell.last_end_ms = cell.last_end_ms.max(new.last_end_ms);
    }

    pub fn merge(&mut self, other: &Tally) {
        for (key, cell) in &other.cells {
            self.insert(*key, *cell);
        }
        for (has_stage, other) in self.stages.iter_mut().zip(other.stages) {
            *has_stage |= other;
        }
    }

    pub fn records(&self) -> u64 {
        self.cells.values().map(|cell| cell.records).sum()
    }

    fn cells_of(&self, timeliness: Timeliness) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(move |(key, _)| key.timeliness == timeliness).map(|(_, cell)| cell)
    }

    pub(super) fn records_of(&self, timeliness: Timeliness) -> u64 {
        self.cells_of(timeliness).map(|cell| cell.records).sum()
    }

    pub(super) fn samples_of(&self, timeliness: Timeliness) -> u64 {
        self.cells_of(timeliness).map(|cell| cell.samples).sum()
    }

    /// The event time of the oldest late record.
    pub fn first_late_event_ms(&self) -> Option<i64> {
        self.cells_of(Timeliness::Late).map(|cell| cell.first_event_ms).min()
    }

    /// Nearest-rank p50, p95 and p99.
    fn ranks(&self) -> Option<[Rank; 3]> {
        let mut cells = Vec::from_iter(&self.cells);
        cells.sort_by_key(|(_, cell)| cell.total_ms());
        let records = self.records();
        let at = |percent: u64| {
            let reach = |with_lower_bounds: bool| {
                let mut seen = 0;
                for (key, cell) in &cells {
                    if with_lower_bounds || !key.is_lower_bound {
                        seen += cell.records;
                    }
                    if seen >= (records * percent).div_ceil(100) {
                        return Some(**cell);
                    }
                }
                None
            };
            let cell = reach(true)?;
            // The percentile is highest if the records that have only a lower bound are the slowest of all.
            let tolerated_ms = cell.total_ms() + (cell.total_ms() / 10).max(TOLERANCE_MS);
            Some(Rank {
                cell,
                is_lower_bound: reach(false).is_none_or(|most| most.total_ms() > tolerated_ms),
            })
        };
        Some([at(50)?, at(95)?, at(99)?])
    }

    /// `None` without records.
    pub fn total(&self) -> Option<Percentiles> {
        Some(percentiles(&self.ranks()?, Cell::total_ms, |_| true))
    }

    /// How the records that make each percentile of the total have spent their time.
    pub fn stages(&self) -> Vec<StageFreshness> {
        let Some(ranks) = self.ranks() else { return Vec::new() };
        let longest = |cell: &Cell| (0..FreshnessStage::ALL.len()).max_by_key(|stage| cell.added_ms(*stage));
        let stages = FreshnessStage::ALL.into_iter().filter(|stage| self.stages[*stage as usize]);
        let each = stages.map(|stage| {
            let index = stage as usize;
            StageFreshness {
                stage,
                added: percentiles(&ranks, |cell| cell.added_ms(index), |cell| longest(cell) == Some(index)),
                since_event: percentiles(
                    &ranks,
                    |cell| cell.since_event_ms(index),
                    |cell| longest(cell) <= Some(index),
                ),
                is_parallel: false,
            }
        });
        each.collect()
    }
}

/// `is_open`: whether the value is a lower bound if the cell's total is one.
fn percentiles(
    ranks: &[Rank; 3],
    value: impl Fn(&Cell) -> u64,
    is_open: impl Fn(&Cell) -> bool,
) -> Percentiles {
    let open = ranks.iter().filter(|rank| rank.is_lower_bound && is_open(&rank.cell));
    let lower_bound_from_ms = open.map(|rank| value(&rank.cell)).min();
    let [p50_ms, p95_ms, p99_ms] = ranks.map(|rank| value(&rank.cell));
    Percentiles { p50_ms, p95_ms, p99_ms, lower_bound_from_ms }
}

/// The records that have arrived within the last `window_ms`.
#[derive(Clone, Debug)]
pub struct Window {
    window_ms: u64,
    /// Oldest first.
    slots: VecDeque<Slot>,
}

#[derive(Clone, Debug)]
struct Slot {
    until_ms: i64,
    counted: Tally,
    /// The records that a drill has delayed.
    excused: Tally,
}

impl Window {
    pub fn new(window_ms: u64) -> Window {
        Window { window_ms, slots: VecDeque::new() }
    }

    pub fn add(&mut self, timing: &Timing, records: u64, now_ms: i64) {
        if self.slots.back().is_none_or(|slot| slot.until_ms <= now_ms) {
            self.expire(now_ms);
            let until_ms = now_ms.saturating_add_unsigned(self.window_ms.div_ceil(SLOTS));
            self.slots.push_back(Slot { until_ms, counted: Tally::default(), excused: Tally::default() });
        }
        if let Some(slot) = self.slots.back_mut() {
            slot.counted.add(timing, records, records);
        }
    }

    pub fn expire(&mut self, now_ms: i64) {
        let window_ms = self.window_ms;
        self.slots.retain(|slot| between(slot.until_ms, now_ms) < window_ms);
    }

    /// Sets the records aside that exceeded the budget neither before nor after `outage_ms`.
    pub fn excuse(&mut self, outage_ms: &RangeInclusive<i64>, budget_ms: u64) {
        for Slot { counted, excused, .. } in &mut self.slots {
            excused.stages = counted.stages;
            counted.cells.retain(|key, cell| {
                let is_excused = key.timeliness != Timeliness::Fresh
                    && outage_ms.contains(&cell.first_event_ms.saturating_add_unsigned(budget_ms))
                    && cell.last_end_ms <= *outage_ms.end();
                if is_excused {
                    excused.insert(*key, *cell);
                }
                !is_excused
            });
        }
    }

    pub fn counted(&self) -> Tally {
        self.merged(|slot| &slot.counted)
    }

    pub fn excused(&self) -> Tally {
        self.merged(|slot| &slot.excused)
    }

    fn merged(&self, part: fn(&Slot) -> &Tally) -> Tally {
        let mut tally = Tally::default();
        for slot in &self.slots {
            tally.merge(part(slot));
        }
        tally
    }
}
