//! How far each partition of a family is compared, and what was found. The cache keeps it across restarts.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_plans::diff::{OffsetClasses, OffsetRange, PartitionProgress, RangeDigest, UnwrittenRanges};
use towpath_plans::evidence::{DifferenceSample, PartitionCompared, RangeCompared, WorkerIdentity};
use towpath_plans::gates::{DiffObserved, Verdict};
use towpath_wire::client::TopicPartition;
use uuid::Uuid;

use super::bandwidth::Traffic;
use super::comparison::{Compared, Found};
use super::tally::Tally;
use super::topics::TopicSettings;
use super::unmapped::Unmapped;
use crate::maps::{Both, OffsetMapping};

/// Bytes of a value that evidence may show of a sampled difference.
const CONTENTS_BYTES_MAX: usize = 1_024;

/// What the cache keeps of one partition, under [`Checkpoint::key`]. It is loaded with an optional tally,
/// because earlier versions saved none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint<T = Tally> {
    /// Ids of the topic on both sides: a re-created topic is compared from its start.
    pub(super) topic_ids: (Uuid, Uuid),
    pub(super) progress: PartitionProgress,
    /// The first differences, as evidence shows them.
    pub(super) samples: Vec<DifferenceSample>,
    /// The latest time for which all of the source's records are compared, in ms since the epoch.
    pub(super) reached_ms: Option<i64>,
    pub(super) tally: T,
    /// They are saved with the progress, which a restart would otherwise continue without them.
    #[serde(default)]
    pub(super) unwritten: UnwrittenRanges,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) workers: Vec<Contribution>,
}

/// A worker whose comparisons are part of a partition's progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Contribution {
    pub(super) worker: WorkerIdentity,
    /// The end of the worker's last range; `None` if it has only compared unmapped offsets.
    pub(super) ranges_to: Option<i64>,
}

impl Checkpoint<Option<Tally>> {
    /// `None`: the partition must be compared from scratch, because the checkpoint does not show the classes
    /// of its offsets.
    pub(super) fn upgraded(self, mapping: Option<&OffsetMapping>) -> Option<Checkpoint> {
        let Checkpoint { topic_ids, progress, samples, reached_ms, tally, unwritten, workers } = self;
        let is_equal = progress.counts.total() == 0 && mapping.is_none_or(OffsetMapping::is_identity);
        let tally = match tally {
            Some(tally) => tally,
            None if is_equal => Tally::of_equal(&progress),
            None => return None,
        };
        Some(Checkpoint { topic_ids, progress, samples, reached_ms, tally, unwritten, workers })
    }
}

impl Checkpoint {
    /// Nothing compared yet.
    pub(super) fn new(
        id: &TopicPartition,
        topic_ids: (Uuid, Uuid),
        tally: Tally,
        samples_max: u64,
    ) -> Checkpoint {
        let progress = PartitionProgress::new(&id.topic, id.partition, tally.frontier.source, samples_max);
        let unwritten = UnwrittenRanges::default();
        Checkpoint {
            topic_ids,
            progress,
            samples: Vec::new(),
            reached_ms: None,
            tally,
            unwritten,
            workers: Vec::new(),
        }
    }

    /// Its key in the cache.
    pub(super) fn key(family: &str, id: &TopicPartition) -> String {
        format!("diff/{family}/{}/{}", id.topic, id.partition)
    }
}

/// One partition under comparison.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) checkpoint: Checkpoint,
    pub(super) settings: TopicSettings,
    pub(super) unmapped: Unmapped,
    /// Whether the checkpoint has changed since it was saved in the cache.
    pub(super) changed: bool,
    pub(super) traffic: Traffic,
    /// The next end offset to reach, and when the source had it, in ms since the epoch.
    goal: Option<(i64, i64)>,
}

/// How samples are shown.
pub(super) struct SampleOptions<'a> {
    /// The pseudonym of a record's key.
    pub(super) key_name: &'a (dyn Fn(&[u8]) -> String + Sync),
    /// Whether the plan allows showing what records contain.
    pub(super) contents: bool,
}

impl Partition {
    pub(super) fn new(mut checkpoint: Checkpoint, settings: TopicSettings) -> Partition {
        checkpoint.tally.is_compacted |= settings.is_compacted;
        Partition {
            checkpoint,
            settings,
            unmapped: Unmapped::default(),
            changed: true,
            traffic: Traffic::default(),
            goal: None,
        }
    }

    /// Notes that the source's log ended at `end` at `seen_ms`. The goal stays until it is reached: under
    /// constant writes the comparison never reaches the latest end, only an earlier one.
    pub(super) fn set_goal(&mut self, end: i64, seen_ms: i64) {
        let goal = self.goal.filter(|(goal, _)| *goal <= end).unwrap_or((end, seen_ms));
        self.goal = Some(if self.reached(goal.0, goal.1) { (end, seen_ms) } else { goal });
        self.reached(end, seen_ms);
    }

    /// Whether everything before `end` is compared; if so, notes `seen_ms`, when the source's log ended
    /// there.
    pub(super) fn reached(&mut self, end: i64, seen_ms: i64) -> bool {
        let reached = self.checkpoint.progress.through >= end;
        if reached && self.checkpoint.reached_ms.is_none_or(|before| before < seen_ms) {
            self.changed |= self.checkpoint.reached_ms.is_none();
            self.checkpoint.reached_ms = Some(seen_ms);
        }
        reached
    }

    pub(super) fn note_worker(&mut self, worker: &WorkerIdentity, ranges_to: Option<i64>) {
        match self.checkpoint.workers.iter_mut().find(|known| known.worker == *worker) {
            Some(known) => known.ranges_to = known.ranges_to.max(ranges_to),
            None => self.checkpoint.workers.push(Contribution { worker: worker.clone(), ranges_to }),
        }
        self.changed = true;
    }

    /// Adds the outcome of the next comparison.
    pub(super) fn take(
        &mut self,
        compared: Compared,
        mapping: Option<&OffsetMapping>,
        sample_options: &SampleOptions<'_>,
        now_ms: i64,
    ) {
        let progress = &mut self.checkpoint.progress;
        match compared {
            Compared::Expired(range) => self.expire(range, mapping, now_ms),
            Compared::Range { source, target, found, bytes, equal, .. } => {
                let range = OffsetRange { from: source.from, to: source.to };
                let differences: Vec<_> = found.iter().map(|found| found.difference.clone()).collect();
                if !progress.compared(range, source.records, &differences, now_ms) {
                    return;
                }
                self.changed = true;
                self.checkpoint.unwritten.push(source, target, !found.is_empty(), now_ms);
                self.traffic.compared(bytes, range.offsets());
                self.checkpoint.tally.compared(range.to, equal, &differences, mapping);
                // The topic's policy may have changed since the partition was loaded.
                self.checkpoint.tally.is_compacted |= source != target && found.is_empty();
                self.keep_samples(found, sample_options);
            }
        }
    }

    pub(super) fn expire(&mut self, range: OffsetRange, mapping: Option<&OffsetMapping>, now_ms: i64) {
        if self.checkpoint.progress.expired(range, now_ms) {
            self.checkpoint.tally.expired(range.to, mapping);
            self.changed = true;
        }
    }

    /// Adds the outcome for the unmapped offsets before `to`.
    pub(super) fn settle(
        &mut self,
        to: Both<i64>,
        classes: &Both<OffsetClasses>,
        found: Vec<Found>,
        sample_options: &SampleOptions<'_>,
    ) {
        let differences: Vec<_> = found.iter().map(|found| found.difference.clone()).collect();
        let different = differences.iter().filter(|difference| difference.kind.is_on_source()).count() as u64;
        self.checkpoint
            .progress
            .add(classes.source.equal + classes.source.compacted + different, &differences);
        self.checkpoint.tally.settle(to, classes);
        self.keep_samples(found, sample_options);
        self.changed = true;
    }

    fn keep_samples(&mut self, found: Vec<Found>, sample_options: &SampleOptions<'_>) {
        let PartitionProgress { topic, partition, samples_max, .. } = &self.checkpoint.progress;
        let room = (*samples_max as usize).saturating_sub(self.checkpoint.samples.len());
        let samples = found.into_iter().take(room);
        self.checkpoint.samples.extend(samples.map(|found| sample(topic, *partition, found, sample_options)));
    }

    /// The ranges to write to the evidence. They stay until [`Partition::written`] is called.
    pub(super) fn begin_write(&mut self) -> Vec<RangeCompared> {
        let progress = &self.checkpoint.progress;
        let range = |(source, target): (RangeDigest, RangeDigest)| RangeCompared {
            topic: progress.topic.clone(),
            partition: progress.partition,
            from: source.from,
            to: source.to,
            source_records: source.records,
            target_records: target.records,
            source_digest: source.hex(),
            target_digest: target.hex(),
            digest_kind: Some(source.kind),
        };
        self.checkpoint.unwritten.begin_write().into_iter().map(range).collect()
    }

    /// See [`UnwrittenRanges::written`].
    pub(super) fn written(&mut self, to: i64, began_ms: i64) {
        self.checkpoint.unwritten.written(to, began_ms);
        self.changed = true;
    }

    /// The partition's state, for the gates.
    pub(super) fn observed(&self, source_high_watermark: i64, now_ms: i64, since_ms: i64) -> DiffObserved {
        let progress = &self.checkpoint.progress;
        let differences = progress.counts.total();
        let uncompared = (source_high_watermark - progress.through).max(0) as u64;
        let verdict = match (differences, self.checkpoint.reached_ms) {
            (1.., _) => Verdict::Fail,
            (0, Some(_)) => self.checkpoint.tally.account(self.checkpoint.tally.settled).verdict(),
            (0, None) => Verdict::Inconclusive,
        };
        let uncompared_ms = match (uncompared, self.checkpoint.reached_ms) {
            (0, Some(_)) => 0,
            (_, reached_ms) => (now_ms - reached_ms.unwrap_or(since_ms)).max(0) as u64,
        };
        DiffObserved {
            topic: progress.topic.clone(),
            partition: progress.partition,
            verdict,
            compared_records: progress.records,
            differences,
            compared_through: progress.through,
            uncompared_records: uncompared + self.checkpoint.tally.unclassified(Side::Source),
            uncompared_ms,
        }
    }

    /// How far it is compared, as evidence records it.
    pub(super) fn compared(&self, ends: Both<i64>) -> PartitionCompared {
        let progress = &self.checkpoint.progress;
        PartitionCompared {
            topic: progress.topic.clone(),
            partition: progress.partition,
            from: progress.from,
            through: progress.through,
            records: progress.records,
            at_ms: progress.at_ms,
            offsets: Some(self.checkpoint.tally.account(ends)),
        }
    }
}

fn sample(topic: &str, partition: i32, found: Found, sample_options: &SampleOptions<'_>) -> DifferenceSample {
    let (key, value) = found.record.map_or((None, None), |record| (record.key, record.value));
    let contents = value
        .filter(|_| sample_options.contents)
        .map(|value| BASE64.encode(&value[..value.len().min(CONTENTS_BYTES_MAX)]));
    DifferenceSample {
        topic: topic.to_owned(),
        partition,
        offset: found.difference.offset,
        sentence: found.difference.to_string(),
        key: key.map(|key| (sample_options.key_name)(&key)),
        contents,
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::diff::{Difference, DifferenceKind, DigestKind};

    use super::super::comparison::Contents;
    use super::*;

    fn range(from: i64, to: i64, digest: u8) -> RangeDigest {
        RangeDigest { from, to, records: (to - from) as u64, digest: [digest; 32], kind: DigestKind::Records }
    }

    fn partition() -> Partition {
        let id = TopicPartition::new("views", 3);
        Partition::new(
            Checkpoint::new(&id, (Uuid::nil(), Uuid::nil()), Tally::new(Both::default(), None), 1),
            TopicSettings::default(),
        )
    }

    fn take(partition: &mut Partition, source: RangeDigest, target: RangeDigest, found: Vec<Found>) {
        let key_name = |key: &[u8]| format!("key of {} bytes", key.len());
        let sample_options = SampleOptions { key_name: &key_name, contents: false };
        let equal = source.records - found.len() as u64;
        let compared = Compared::Range { source, target, found, bytes: 100, equal, has_unmapped: false };
        partition.take(compared, None, &sample_options, 7);
    }

    #[test]
    fn the_note_of_an_earlier_version_is_continued() {
        let mut partition = partition();
        partition.expire(OffsetRange { from: 0, to: 3 }, None, 7);
        let with_marker = RangeDigest { records: 6, ..range(3, 10, 1) };
        take(&mut partition, with_marker, with_marker, vec![]);
        let mut saved = serde_json::to_value(&partition.checkpoint).unwrap();
        saved.as_object_mut().unwrap().remove("tally").unwrap();
        saved.as_object_mut().unwrap().remove("unwritten").unwrap();
        partition.checkpoint.unwritten = UnwrittenRanges::default();
        let loaded: Checkpoint<Option<Tally>> = serde_json::from_value(saved).unwrap();
        assert_eq!(loaded.upgraded(None), Some(partition.checkpoint));
    }

    #[test]
    fn evidence_combines_equal_ranges_and_keeps_unequal_ones_single() {
        let mut partition = partition();
        for (source, target) in [(1, 1), (2, 2), (3, 4), (5, 5), (6, 6)] {
            let from = partition.checkpoint.progress.through;
            take(&mut partition, range(from, from + 10, source), range(from, from + 10, target), vec![]);
        }
        let written = partition.begin_write();
        let spans: Vec<_> =
            written.iter().map(|range| (range.from, range.to, range.source_records)).collect();
        assert_eq!(spans, [(0, 20, 20), (20, 30, 10), (30, 50, 20)]);
        assert_eq!(written[0].source_digest, written[0].target_digest);
        assert_ne!(written[1].source_digest, written[1].target_digest);
        assert_eq!(partition.traffic.bytes_per_offset(), Some(10));
    }

    #[test]
    fn evidence_names_the_kind_of_digest_and_an_earlier_entry_has_none() {
        let mut partition = partition();
        let kinds = |partition: &mut Partition| {
            Vec::from_iter(partition.begin_write().iter().map(|range| range.digest_kind))
        };
        take(&mut partition, range(0, 10, 1), range(0, 10, 1), vec![]);
        assert_eq!(kinds(&mut partition), [Some(DigestKind::Records)]);
        let stored = RangeDigest { kind: DigestKind::Batches, ..range(10, 20, 2) };
        take(&mut partition, stored, stored, vec![]);
        assert_eq!(kinds(&mut partition), [Some(DigestKind::Batches)]);

        let mut saved = serde_json::to_value(&partition.begin_write()[0]).unwrap();
        assert_eq!(saved.as_object_mut().unwrap().remove("digest_kind").unwrap(), "batches");
        let earlier: RangeCompared = serde_json::from_value(saved.clone()).unwrap();
        assert_eq!(serde_json::to_value(earlier).unwrap(), saved);
    }

    #[test]
    fn ranges_wait_for_evidence_until_they_are_stored() {
        let mut partition = partition();
        for digest in [1, 2] {
            let from = partition.checkpoint.progress.through;
            take(&mut partition, range(from, from + 10, digest), range(from, from + 10, 7), vec![]);
        }
        let first = partition.begin_write();
        assert_eq!(partition.begin_write(), first, "a failed write is repeated");
        // The first was stored, then the store failed, and more was compared meanwhile.
        partition.written(first[0].to, 7);
        take(&mut partition, range(20, 30, 3), range(20, 30, 7), vec![]);
        let left: Vec<_> = partition.begin_write().into_iter().map(|range| range.from).collect();
        assert_eq!(left, [10, 20]);
    }

    #[test]
    fn the_workers_of_a_partition_are_known_after_a_restart() {
        let mut before = partition();
        let worker = WorkerIdentity { name: "worker-1".into(), principal: "workers".into() };
        before.note_worker(&worker, Some(10));
        before.note_worker(&worker, None);
        let saved = serde_json::to_vec(&before.checkpoint).unwrap();
        let loaded: Checkpoint<Option<Tally>> = serde_json::from_slice(&saved).unwrap();
        assert_eq!(loaded.upgraded(None).unwrap().workers, [Contribution { worker, ranges_to: Some(10) }]);
    }

    #[test]
    fn a_crash_during_a_write_loses_no_range() {
        let mut before = partition();
        take(&mut before, range(0, 10, 1), range(0, 10, 1), vec![]);
        before.begin_write();
        let saved = serde_json::to_vec(&before.checkpoint).unwrap();
        let loaded: Checkpoint<Option<Tally>> = serde_json::from_slice(&saved).unwrap();
        let mut after = Partition::new(loaded.upgraded(None).unwrap(), TopicSettings::default());
        take(&mut after, range(10, 20, 2), range(10, 20, 2), vec![]);
        let [written] = &after.begin_write()[..] else { panic!("{:?}", after.checkpoint) };
        assert_eq!((written.from, written.to, written.source_records), (0, 20, 20));
    }

    #[test]
    fn a_sample_names_the_key_and_never_shows_it() {
        let mut partition = partition();
        let found = |offset| Found {
            difference: Difference { offset, kind: DifferenceKind::Missing },
            record: Some(Contents { key: Some(b"secret".to_vec()), value: Some(b"too".to_vec()) }),
        };
        take(&mut partition, range(0, 9, 1), range(0, 9, 2), vec![found(1), found(4)]);
        let [sample] = &partition.checkpoint.samples[..] else {
            panic!("{:?}", partition.checkpoint.samples)
        };
        assert_eq!(sample.sentence, "offset 1 is missing on the target");
        assert_eq!((sample.key.as_deref(), &sample.contents), (Some("key of 6 bytes"), &None));
        assert_eq!(partition.checkpoint.progress.counts.missing, 2);
    }

    #[test]
    fn a_partition_under_constant_writes_is_compared_through_an_earlier_end() {
        let mut partition = partition();
        partition.set_goal(10, 100);
        take(&mut partition, range(0, 10, 1), range(0, 10, 1), vec![]);
        partition.set_goal(15, 200);
        assert_eq!(partition.checkpoint.reached_ms, Some(100));
        take(&mut partition, range(10, 14, 1), range(10, 14, 1), vec![]);
        partition.set_goal(20, 300);
        assert_eq!(partition.checkpoint.reached_ms, Some(100));
        take(&mut partition, range(14, 20, 1), range(14, 20, 1), vec![]);
        partition.set_goal(20, 400);
        assert_eq!(partition.checkpoint.reached_ms, Some(400));
        // A source that was truncated has an earlier end to compare through.
        partition.set_goal(50, 500);
        partition.set_goal(20, 600);
        assert_eq!(partition.checkpoint.reached_ms, Some(600));
    }

    #[test]
    fn what_was_never_compared_to_its_end_is_inconclusive_and_ages() {
        let mut partition = partition();
        take(&mut partition, range(0, 10, 1), range(0, 10, 1), vec![]);
        let seen = partition.observed(25, 1_000, 400);
        assert_eq!(
            (seen.verdict, seen.uncompared_records, seen.uncompared_ms),
            (Verdict::Inconclusive, 15, 600)
        );
        partition.checkpoint.reached_ms = Some(900);
        let seen = partition.observed(25, 1_000, 400);
        assert_eq!((seen.verdict, seen.uncompared_ms), (Verdict::Pass, 100));
        assert_eq!(partition.observed(10, 5_000, 400).uncompared_ms, 0);
    }
}
