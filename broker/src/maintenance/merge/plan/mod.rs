//! Plans merges: a pure function from an image to the next job.
//!
//! Objects of one generation are merged by age: all objects of the oldest few layers at once, so that every
//! partition's neighbouring ranges meet and the sources are left without references. The job is cut into
//! slices: partitions that follow one another in every object, so that one request per object reads all of a
//! slice. Ranges grow by the number of layers in each generation until they are settled, so the unsealed
//! ranges of a partition, and the rewrites of a byte, are logarithmic in the number of uploads.
//!
//! Requests per GiB, with segments of S, n layers at once and slices of at most B: a job of n·S bytes reads
//! ⌈n·S/B⌉ slices with n requests each, and writes one object per slice. With S = 32 MiB and B = 96 MiB:
//!
//! ```text
//!                               6 partitions   24 partitions          1,000 partitions
//! range as uploaded             5.3 MiB        1.3 MiB                33 KiB
//! layers at once                none: enough   5 (the bound)          5 (the bound)
//! slices of one job                            2                      2
//! reads  per generation                        5·2 of 160 MiB = 64    5·2 of 160 MiB = 64
//! writes per generation                        2   of 160 MiB = 13    2   of 160 MiB = 13
//! commits per generation                       1   of 160 MiB = 6     1   of 160 MiB = 6
//! generations                   0              1                      3
//! merging, per GiB              0              83                     249
//! uploading: segment, commit    64             64                     64 (and 64 for snapshots too large for the
//!                                                                     commit)
//! ```
//! Half of a run (4 MiB) is what one read-ahead asks for. Merging runs of that length would save a reader
//! nothing, and cost the broker a read and a write of every byte: at 300 MB/s, twice the CPU time of
//! everything else. Requests that tombstone and delete objects come at most once per `maintenance_interval`,
//! whatever their number. On S3 a read costs a twelfth of a write.

use std::collections::{BTreeMap, HashMap, HashSet};

use uuid::Uuid;

use super::survey::{Scope, SurveyedPartition, SurveyedRange, survey};
use crate::maintenance::expiry::Expiry;
use crate::metadata::{Contents, Image, ObjectId, ObjectImage, SegmentRange};
use crate::storage::StorageConfig;

/// Gaps of up to this size between two ranges of a slice are read along: that costs less than another
/// request.
const GAP_BYTES_MAX: u64 = 256 * 1024;
/// A job ends after the size of this many full slices, or after [`SLICES_MAX`] smaller ones, and the next job
/// continues. The layers of a high generation can have terabytes, but an object must be committed within the
/// grace period, and new uploads must not wait.
const FULL_SLICES_MAX: u64 = 4;
const SLICES_MAX: usize = 64;
/// Below this generation, open ranges share objects whenever they expire. They move again within hours, and
/// separate objects would multiply the requests of the most frequent merges.
const GROUPED_GENERATION: u8 = 3;

/// The bounds of merging.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// Layers merged at once, at most; below two, merging is off.
    pub layers_max: usize,
    /// Bytes that a slice reads at most.
    pub bytes_max: u64,
    /// Target size of a partition's run. A range of at least half of it is not merged again.
    pub run_bytes: u64,
    /// No byte is merged more often.
    pub generations_max: u8,
}

impl Rules {
    /// Those of this configuration.
    pub fn of(config: &StorageConfig) -> Rules {
        Rules {
            layers_max: config.merge_layers_max,
            bytes_max: config.merge_bytes_max as u64,
            run_bytes: config.merge_run_bytes as u64,
            generations_max: config.merge_generations_max,
        }
    }

    /// Whether the open ranges of this object are merged again.
    pub fn merges(&self, object: &ObjectImage) -> bool {
        self.layers_max >= 2 && object.generation < self.generations_max
    }
}

/// Consecutive ranges of one partition that become one.
pub(crate) type Run = Vec<SegmentRange>;

/// A byte range of an object, read with one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RangedRead {
    pub object: ObjectId,
    pub start: u64,
    pub end: u64,
}

/// What is merged into one object: runs in the order of topic id and partition, each partition once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Slice {
    pub runs: Vec<Run>,
    pub reads: Vec<RangedRead>,
    group: Group,
    last_read: HashMap<ObjectId, usize>,
    bytes: u64,
}

/// Runs of different groups never share an object, because they would leave it at different times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Group {
    is_open: bool,
    expiry: Option<Expiry>,
}

/// A merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    /// Generation of the objects that it writes.
    pub generation: u8,
    /// All objects that it merges, by ascending layer.
    pub sources: Vec<ObjectId>,
    pub slices: Vec<Slice>,
}

/// Objects and ranges of one generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub objects: i64,
    pub ranges: i64,
}

/// How much of each object is worth merging.
#[derive(Clone, Copy, Default)]
struct Weight {
    large_bytes: u64,
    open_bytes: u64,
    /// Sum of the squares of the open ranges' lengths: large ones decide how much is enough.
    open_squares: u128,
}

/// Counts what the image refers to, by generation.
pub(crate) fn census(image: &Image) -> BTreeMap<u8, Count> {
    let mut counts = BTreeMap::<u8, Count>::new();
    for held in image.objects.values().filter(|held| held.contents != Contents::Index) {
        let count = counts.entry(held.generation).or_default();
        count.objects += 1;
        count.ranges += i64::from(held.live_ranges - held.sealed_ranges);
    }
    counts
}

/// The next merge, if one is worth it.
pub(crate) fn plan(image: &Image, rules: &Rules, scope: &Scope) -> Option<Job> {
    let partitions = survey(image, rules, scope);
    let weights = weigh(&partitions);
    let mut generations = BTreeMap::<u8, BTreeMap<u64, Vec<ObjectId>>>::new();
    for (id, weight) in &weights {
        if weight.open_bytes > 0
            && !scope.damaged.contains(id)
            && let Some(object) = image.objects.get(id).filter(|object| rules.merges(object))
        {
            generations.entry(object.generation).or_default().entry(object.layer).or_default().push(*id);
        }
    }
    let (generation, sources) = generations
        .into_iter()
        .find_map(|(generation, layers)| Some((generation + 1, oldest_layers(layers, rules, &weights)?)))?;
    let selected: HashMap<ObjectId, Weight> = sources.iter().map(|id| (*id, weights[id])).collect();
    let moves = |partition: &SurveyedPartition, range: &SegmentRange| {
        let Some(weight) = selected.get(&range.object) else { return false };
        let length = u64::from(range.length);
        // If little else is left of an object, that moves too, so that the object can be deleted.
        length < partition.large_bytes
            || (length <= rules.bytes_max && weight.large_bytes <= weight.open_bytes)
    };
    let slices = slices(&partitions, rules, generation >= GROUPED_GENERATION, moves);
    Some(Job { generation, sources, slices })
}

/// The next job that moves the live ranges out of objects with dead bytes, which are given by urgency. The
/// ranges keep their generation and layer, so that they still meet their neighbours in later merges.
pub(crate) fn plan_rewrite(image: &Image, rules: &Rules, scope: &Scope, due: &[ObjectId]) -> Option<Job> {
    if due.is_empty() {
        return None;
    }
    let partitions = survey(image, rules, scope);
    let weights = weigh(&partitions);
    let level = |id: &ObjectId| image.objects.get(id).map(|object| (object.generation, object.layer));
    let mut sources = due.to_vec();
    sources.retain(|id| weights.contains_key(id) && !scope.damaged.contains(id));
    let (generation, layer) = level(sources.first()?)?;
    sources.retain(|id| level(id) == Some((generation, layer)));
    let selected: HashSet<ObjectId> = sources.iter().copied().collect();
    let slices = slices(&partitions, rules, true, |_, range| selected.contains(&range.object));
    Some(Job { generation, sources, slices })
}

fn weigh(partitions: &[SurveyedPartition]) -> BTreeMap<ObjectId, Weight> {
    let mut weights = BTreeMap::<ObjectId, Weight>::new();
    for partition in partitions {
        for surveyed in &partition.ranges {
            let length = u64::from(surveyed.range.length);
            let weight = weights.entry(surveyed.range.object).or_default();
            if surveyed.is_open() {
                // An empty range counts as a byte, or it would never be merged.
                weight.open_bytes += length.max(1);
                weight.open_squares += u128::from(length) * u128::from(length);
            } else if length >= partition.large_bytes {
                weight.large_bytes += length;
            }
        }
    }
    weights
}

/// All objects of the oldest layers of a generation, if there are enough for a run of the target size, or as
/// many as the bound allows.
fn oldest_layers(
    layers: BTreeMap<u64, Vec<ObjectId>>,
    rules: &Rules,
    weights: &BTreeMap<ObjectId, Weight>,
) -> Option<Vec<ObjectId>> {
    let oldest: Vec<Vec<ObjectId>> = layers.into_values().take(rules.layers_max).collect();
    let considered = oldest.iter().flatten().filter_map(|object| weights.get(object));
    let (bytes, squares) = considered.fold((0, 0), |(bytes, squares), weight| {
        (bytes + u128::from(weight.open_bytes), squares + weight.open_squares)
    });
    // The length of the range in which a typical byte lies. An eighth less than the target is close enough.
    let typical = (squares / bytes.max(1)).max(1);
    let enough = (u128::from(rules.run_bytes) * 7 / 8).div_ceil(typical);
    let wanted = usize::try_from(enough).unwrap_or(usize::MAX).clamp(2, rules.layers_max);
    if oldest.len() < wanted {
        return None;
    }
    Some(oldest.into_iter().take(wanted).flatten().collect())
}

/// Splits the ranges that move into slices, up to the size of a job.
fn slices(
    partitions: &[SurveyedPartition],
    rules: &Rules,
    groups_open_ranges: bool,
    moves: impl Fn(&SurveyedPartition, &SegmentRange) -> bool,
) -> Vec<Slice> {
    let mut slices: Vec<Slice> = Vec::new();
    for partition in partitions {
        for surveyed in runs(partition, |range| moves(partition, range)) {
            let (first, last) = (surveyed[0], surveyed[surveyed.len() - 1]);
            let run: Run = surveyed.iter().map(|surveyed| *surveyed.range).collect();
            let bytes: u64 = run.iter().map(|range| u64::from(range.length)).sum();
            let is_open = bytes < partition.large_bytes && (first.awaits_previous || last.awaits_next);
            let expiry = if is_open && !groups_open_ranges { None } else { Some(last.expiry) };
            let group = Group { is_open, expiry };
            if let Some(slice) =
                slices.iter_mut().rfind(|slice| slice.group == group && slice.fits(&run, rules))
            {
                slice.push(run);
            } else {
                let mut slice = Slice { group, ..Slice::default() };
                slice.push(run);
                slices.push(slice);
            }
            let job_bytes: u64 = slices.iter().map(Slice::bytes).sum();
            if slices.len() >= SLICES_MAX || job_bytes >= FULL_SLICES_MAX * rules.bytes_max {
                return slices;
            }
        }
    }
    slices
}

/// The runs of adjacent ranges that move. Only a single range can exceed `run_bytes_max`.
fn runs<'a>(
    partition: &SurveyedPartition<'a>,
    moves: impl Fn(&SegmentRange) -> bool,
) -> Vec<Vec<SurveyedRange<'a>>> {
    let mut runs: Vec<Vec<SurveyedRange>> = Vec::new();
    for moving in partition.ranges.split(|surveyed| !moves(surveyed.range)) {
        let mut bytes = 0;
        for (position, surveyed) in moving.iter().enumerate() {
            let length = u64::from(surveyed.range.length);
            let continues = position > 0 && surveyed.is_adjacent && bytes + length <= partition.run_bytes_max;
            match runs.last_mut() {
                Some(run) if continues => run.push(*surveyed),
                _ => {
                    runs.push(vec![*surveyed]);
                    bytes = 0;
                }
            }
            bytes += length;
        }
    }
    runs
}

impl Job {
    /// The partitions of which something moves.
    pub fn partitions(&self) -> HashSet<(Uuid, i32)> {
        let runs = self.slices.iter().flat_map(|slice| &slice.runs).filter_map(|run| run.first());
        runs.map(|range| (range.topic_id, range.partition)).collect()
    }
}

impl Slice {
    fn fits(&self, run: &Run, rules: &Rules) -> bool {
        let partition_of = |run: &Run| run.first().map(|range| (range.topic_id, range.partition));
        let twice = self.runs.last().and_then(partition_of) == partition_of(run);
        let more: u64 = run.iter().map(|range| self.gap(range).unwrap_or(0) + u64::from(range.length)).sum();
        !twice && self.bytes + more <= rules.bytes_max
    }

    /// Bytes between a range and the previous read of its object, if they are few enough to read along.
    fn gap(&self, range: &SegmentRange) -> Option<u64> {
        let read = self.reads[*self.last_read.get(&range.object)?];
        range.position.checked_sub(read.end).filter(|gap| *gap <= GAP_BYTES_MAX)
    }

    fn push(&mut self, run: Run) {
        for range in &run {
            let end = range.position + u64::from(range.length);
            match (self.gap(range), self.last_read.get(&range.object)) {
                (Some(_), Some(at)) => {
                    self.bytes += end - self.reads[*at].end;
                    self.reads[*at].end = end;
                }
                _ => {
                    self.last_read.insert(range.object, self.reads.len());
                    self.reads.push(RangedRead { object: range.object, start: range.position, end });
                    self.bytes += u64::from(range.length);
                }
            }
        }
        self.runs.push(run);
    }

    /// Bytes that are in memory while the slice is merged.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests;
