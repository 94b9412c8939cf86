//! The matcher against the comparison of decoded records, over random logs with a planted fault.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use towpath_linker_base::error::Side::{self, Source, Target};
use towpath_offset_map::{Incarnation, TopicId};
use towpath_plans::diff::{DigestKind, RangeDigester, Record, compare};
use towpath_wire::batch::{BatchBuilder, Codec, ControlKind};
use towpath_wire::client::TopicPartition;

use super::super::batch_reader::Fetched;
use super::super::decode::{Input, Undecodable};
use super::super::numbering::PartitionNumbering;
use super::super::reader::PartitionRange;
use super::super::tally::SIDES;
use super::matcher::{EqualRange, MatchRules, Matcher, Stop};
use crate::maps::{Both, OffsetMapping};

const CODECS: &[Codec] = &[Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
const RANGE_OFFSETS: u64 = 8;
/// The first offset of a target that has an offset map.
const MAPPED_START: i64 = 1_000;

/// Positions in a batch.
const ATTRIBUTES_END: usize = 22;
const LAST_OFFSET_DELTA_END: usize = 26;
const BASE_TIMESTAMP_END: usize = 34;
const MAX_TIMESTAMP_END: usize = 42;
const PRODUCER_ID_END: usize = 50;
const PRODUCER_EPOCH_END: usize = 52;
const RECORD_COUNT_END: usize = 60;

/// How the target stores a batch of the source.
#[derive(Clone, Copy, Debug)]
enum Layout {
    Same,
    Recompressed(Codec),
    /// Begins a new batch after every second record.
    Split,
    /// Appends the records to the previous batch.
    Merged,
}

#[derive(Clone, Copy, Debug)]
struct Written {
    codec: Codec,
    records: i64,
    follows_marker: bool,
    layout: Layout,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The value of one record.
    Value,
    Timestamp,
    /// Changes these bits of a header's byte, behind a valid CRC.
    Header(usize, u8),
    /// Changes a bit of the stored records, behind a valid CRC.
    Stored(Index),
    LostBatch,
}

struct Logs {
    batches: Both<Vec<Vec<u8>>>,
    mapping: Option<OffsetMapping>,
    end: i64,
}

/// A batch of the target before it is encoded.
struct Planned {
    base_offset: i64,
    codec: Codec,
    /// The source's offsets.
    records: Vec<i64>,
}

fn encoded(planned: &Planned, producer_id: i64, fault: Option<(i64, Fault)>) -> Vec<u8> {
    let mut batch = BatchBuilder::new(planned.base_offset).codec(planned.codec).producer(producer_id, 0, 0);
    for &offset in &planned.records {
        // Some batches have the same contents at different offsets.
        let (mut timestamp_ms, mut value) = (1_700_000_000_000 + offset % 2, format!("value {}", offset % 2));
        match fault {
            Some((at, Fault::Value)) if at == offset => value.replace_range(..1, "V"),
            Some((at, Fault::Timestamp)) if at == offset => timestamp_ms += 2,
            _ => {}
        }
        batch.append(timestamp_ms, Some(b"key"), Some(value.as_bytes()), &[("name".as_bytes(), None)]);
    }
    batch.build().unwrap().to_vec()
}

fn damaged(mut batch: Vec<u8>, position: usize, bits: u8) -> Vec<u8> {
    batch[position] ^= bits;
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

impl Logs {
    /// A target with an offset map has other offsets, another producer ID, and no markers.
    fn new(written: &[Written], is_mapped: bool, fault: Option<(Index, Fault)>) -> Logs {
        let ids = Incarnation { source: TopicId([1; 16]), target: TopicId([2; 16]) };
        let mut next = Both { source: 0, target: if is_mapped { MAPPED_START } else { 0 } };
        let mut mapping = OffsetMapping::new(ids, next);
        let (mut source, mut target) = (Vec::new(), Vec::<Planned>::new());
        let mut mirrored_markers = Vec::new();
        for one in written {
            if one.follows_marker {
                let marker = BatchBuilder::end_transaction(next.source, ControlKind::Commit, 1, 0, 0, 0);
                let marker = marker.build().unwrap().to_vec();
                if !is_mapped {
                    mirrored_markers.push(marker.clone());
                }
                source.push(marker);
                mapping.skip(Source, next.source..next.source + 1);
                next.source += 1;
                next.target += i64::from(!is_mapped);
            }
            let records: Vec<i64> = (next.source..next.source + one.records).collect();
            let whole = Planned { base_offset: next.source, codec: one.codec, records: records.clone() };
            source.push(encoded(&whole, 1, None));
            let copy = Planned { base_offset: next.target, ..whole };
            match (one.layout, target.last_mut()) {
                (Layout::Merged, Some(last)) if is_mapped || !one.follows_marker => {
                    last.records.extend(records)
                }
                (Layout::Same | Layout::Merged, _) => target.push(copy),
                (Layout::Recompressed(codec), _) => target.push(Planned { codec, ..copy }),
                (Layout::Split, _) => {
                    for (records, base_offset) in records.chunks(2).zip((next.target..).step_by(2)) {
                        target.push(Planned { base_offset, codec: one.codec, records: records.to_vec() });
                    }
                }
            }
            next.source += one.records;
            next.target += one.records;
            mapping.identical_through(next.source);
        }
        let offsets: Vec<i64> = target.iter().flat_map(|planned| planned.records.clone()).collect();
        let fault = fault.map(|(index, fault)| (*index.get(&offsets), fault));
        let stored = |planned: &Planned| {
            let batch = encoded(planned, if is_mapped { 2 } else { 1 }, fault);
            match fault.filter(|(offset, _)| planned.records.contains(offset)) {
                Some((_, Fault::Header(position, bits))) => Some(damaged(batch, position, bits)),
                Some((_, Fault::Stored(index))) => {
                    let position = RECORD_COUNT_END + 1 + index.index(batch.len() - RECORD_COUNT_END - 1);
                    Some(damaged(batch, position, 1))
                }
                Some((_, Fault::LostBatch)) => None,
                Some((_, Fault::Value | Fault::Timestamp)) | None => Some(batch),
            }
        };
        let mut target: Vec<Vec<u8>> = target.iter().filter_map(stored).chain(mirrored_markers).collect();
        // A batch begins with its base offset.
        target.sort();
        let batches = Both { source, target };
        Logs { batches, mapping: is_mapped.then_some(mapping), end: next.source }
    }

    fn partition_numbering(&self) -> PartitionNumbering {
        PartitionNumbering(self.mapping.clone().map(|mapping| Arc::new(Mutex::new(mapping))))
    }

    /// The records of a side at source offsets, and whether a batch is undecodable or belongs to a
    /// transaction.
    fn decoded(&self, side: Side, offsets: &Range<i64>) -> (Vec<Record>, bool) {
        let (mut records, mut has_wrong_batch) = (Vec::new(), false);
        for bytes in &self.batches[side] {
            let batch = Input(bytes).batch().unwrap().unwrap();
            let visited = batch.visit(|record| {
                let mut record = record.to_record();
                if let (Target, Some(mapping)) = (side, &self.mapping) {
                    record.offset = mapping.next_counterpart(side, record.offset);
                }
                records.push(record);
                Ok::<(), Undecodable>(())
            });
            has_wrong_batch |= visited.is_err() || (batch.header.is_transactional() && !batch.is_invisible());
        }
        records.retain(|record| offsets.contains(&record.offset));
        (records, has_wrong_batch)
    }

    /// Runs a matcher on fetches of so many batches of each side. It is left waiting if a side has nothing
    /// more.
    fn matched(
        &self,
        offsets: &Range<i64>,
        sample_from: i64,
        per_fetch: Both<usize>,
    ) -> (Vec<EqualRange>, Stop) {
        let range =
            PartitionRange { id: TopicPartition::new("views", 0), from: offsets.start, to: offsets.end };
        let is_mapped = self.mapping.is_some();
        let rules = MatchRules {
            range_offsets: RANGE_OFFSETS,
            reads_committed: false,
            ignores_timestamp_type: is_mapped,
        };
        let mut matcher = Matcher::new(&range, sample_from, self.partition_numbering(), rules);
        let mut reported = Vec::new();
        loop {
            let mut has_news = false;
            for side in SIDES {
                let unfetched = matcher.logs[side].unfetched();
                let is_before = |bytes: &&Vec<u8>| {
                    Input(bytes).batch().unwrap().unwrap().header.next_offset <= unfetched.start
                };
                let response = self.batches[side].iter().skip_while(is_before).take(per_fetch[side]);
                let response = Bytes::from_iter(response.flatten().copied());
                if !unfetched.is_empty()
                    && let Some(Fetched::Batches(batches)) = Fetched::parse(&response, &unfetched)
                {
                    matcher.logs[side].push(batches);
                    has_news = true;
                }
            }
            let (equal, stop) = matcher.advance();
            reported.extend(equal);
            if stop != Stop::Waiting || !has_news {
                return (reported, stop);
            }
        }
    }

    fn matched_whole(&self) -> (Vec<EqualRange>, Stop) {
        self.matched(&(0..self.end), self.end, Both { source: 3, target: 2 })
    }
}

fn written() -> impl Strategy<Value = Vec<Written>> {
    let layout = prop_oneof![
        6 => Just(Layout::Same),
        1 => select(CODECS).prop_map(Layout::Recompressed),
        1 => Just(Layout::Split),
        1 => Just(Layout::Merged),
    ];
    let one = (select(CODECS), 1..12_i64, prop::bool::weighted(0.2), layout).prop_map(
        |(codec, records, follows_marker, layout)| Written { codec, records, follows_marker, layout },
    );
    prop::collection::vec(one, 1..7)
}

fn fault() -> impl Strategy<Value = Fault> {
    let fields = [LAST_OFFSET_DELTA_END, BASE_TIMESTAMP_END, MAX_TIMESTAMP_END, RECORD_COUNT_END];
    prop_oneof![
        1 => Just(Fault::Value),
        1 => Just(Fault::Timestamp),
        1 => Just(Fault::LostBatch),
        1 => any::<Index>().prop_map(Fault::Stored),
        // The codec's three bits, the timestamp type, and the transactional and control flags.
        4 => (0..6_u8).prop_map(|bit| Fault::Header(ATTRIBUTES_END, 1 << bit)),
        4 => (select(fields.to_vec()), 1..8_u8).prop_map(|(position, bits)| Fault::Header(position, bits)),
    ]
}

fn per_fetch() -> impl Strategy<Value = Both<usize>> {
    (1..5_usize, 1..5_usize).prop_map(|(source, target)| Both { source, target })
}

/// Checks that the ranges are contiguous and count the source's records, and returns their end.
fn reported_end(reported: &[EqualRange], from: i64, source: &[Record]) -> i64 {
    let mut next = from;
    for EqualRange { digest, .. } in reported {
        assert_eq!(digest.from, next);
        let records: Vec<&Record> =
            source.iter().filter(|record| (digest.from..digest.to).contains(&record.offset)).collect();
        assert_eq!(digest.records, records.len() as u64);
        if digest.kind == DigestKind::Records {
            let mut digester = RangeDigester::new(digest.from, u64::MAX);
            records.iter().for_each(|record| drop(digester.push(record).unwrap()));
            assert_eq!(digester.finish(digest.to), [*digest]);
        }
        next = digest.to;
    }
    next
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn nothing_that_decoding_shows_to_differ_is_reported_as_equal(
        written in written(), is_mapped: bool, place: Index, fault in fault(), per_fetch in per_fetch()
    ) {
        let logs = Logs::new(&written, is_mapped, Some((place, fault)));
        let offsets = 0..logs.end;
        let (reported, stop) = logs.matched(&offsets, offsets.end, per_fetch);
        let (source, _) = logs.decoded(Source, &offsets);
        let (mut target, has_wrong_batch) = logs.decoded(Target, &offsets);
        if is_mapped {
            target.iter_mut().for_each(|record| record.timestamp_type = source[0].timestamp_type);
        }
        let end = reported_end(&reported, 0, &source);
        let before_end = |records: &[Record]| Vec::from_iter(records.iter().filter(|one| one.offset < end).cloned());
        // `compare` rejects the records if the damage has changed their order.
        if target.is_sorted_by(|one, next| one.offset < next.offset) {
            prop_assert_eq!(compare(&before_end(&source), &before_end(&target)).unwrap(), []);
        }
        if source != target || has_wrong_batch {
            prop_assert_ne!(stop, Stop::Finished);
            prop_assert!(end < logs.end);
        }
    }

    #[test]
    fn a_faithful_copy_is_equal_in_any_layout_up_to_the_sample(
        written in written(), is_mapped: bool, bounds: [Index; 3], per_fetch in per_fetch()
    ) {
        let logs = Logs::new(&written, is_mapped, None);
        let mut bounds = bounds.map(|index| index.index(logs.end as usize + 1) as i64);
        bounds.sort_unstable();
        let [from, sample_from, to] = bounds;
        for sample_from in [sample_from, to] {
            let (reported, stop) = logs.matched(&(from..to), sample_from, per_fetch);
            prop_assert_eq!(stop, Stop::Finished);
            let end = reported_end(&reported, from, &logs.decoded(Source, &(from..to)).0);
            // The sample begins with its first batch.
            prop_assert!(end == to || sample_from < to);
            prop_assert!((sample_from - 11..=sample_from).contains(&end));
        }
    }
}

fn same(codec: Codec) -> Written {
    Written { codec, records: 5, follows_marker: false, layout: Layout::Same }
}

#[test]
fn only_the_batches_that_the_target_stores_differently_are_decoded() {
    for (&codec, is_mapped) in CODECS.iter().flat_map(|codec| [(codec, false), (codec, true)]) {
        let mut written = vec![same(codec); 100];
        written[20].follows_marker = true;
        written[40].layout = Layout::Split;
        written[61].layout = Layout::Merged;
        let (reported, stop) = Logs::new(&written, is_mapped, None).matched_whole();
        let undecoded: u64 = reported.iter().map(|range| range.undecoded_records).sum();
        assert_eq!((stop, undecoded), (Stop::Finished, 97 * 5), "{codec:?}");
    }
}

#[test]
fn a_header_that_librdkafka_would_not_notice_is_corrupt() {
    let changes = [(RECORD_COUNT_END, 1), (RECORD_COUNT_END, 2), (LAST_OFFSET_DELTA_END, 7)];
    for (&codec, (position, bits)) in CODECS.iter().flat_map(|codec| changes.map(|change| (codec, change))) {
        let mut logs = Logs::new(&[same(codec); 3], false, None);
        logs.batches.target[1] = damaged(logs.batches.target[1].clone(), position, bits);
        let (_, stop) = logs.matched_whole();
        assert!(
            matches!(stop, Stop::Corrupt { side: Target, offset: 5, .. }),
            "{codec:?} {position}: {stop:?}"
        );
    }
}

#[test]
fn batches_in_different_transactions_are_not_equal() {
    let data = |codec| {
        let batch = encoded(&Planned { base_offset: 0, codec, records: vec![0, 1] }, 1, None);
        damaged(batch, ATTRIBUTES_END, 1 << 4)
    };
    let marker = |kind| BatchBuilder::end_transaction(2, kind, 1, 0, 0, 0).build().unwrap().to_vec();
    let last = encoded(&Planned { base_offset: 3, codec: Codec::None, records: vec![3] }, 1, None);
    let stop_with = |mut target: Vec<Vec<u8>>| {
        target.push(last.clone());
        let source = vec![data(Codec::None), marker(ControlKind::Commit), last.clone()];
        Logs { batches: Both { source, target }, mapping: None, end: 4 }.matched_whole().1
    };
    // A recompressed batch is decoded.
    for codec in [Codec::None, Codec::Lz4] {
        let commit = || marker(ControlKind::Commit);
        assert_eq!(stop_with(vec![data(codec), commit()]), Stop::Finished);
        for target in [
            vec![data(codec), marker(ControlKind::Abort)],
            vec![data(codec)],
            vec![data(codec), damaged(commit(), PRODUCER_ID_END, 2)],
            vec![damaged(data(codec), ATTRIBUTES_END, 1 << 4), commit()],
            vec![damaged(data(codec), PRODUCER_ID_END, 2), commit()],
            vec![damaged(data(codec), PRODUCER_EPOCH_END, 1), commit()],
        ] {
            assert_eq!(stop_with(target), Stop::NeedsDecoding, "{codec:?}");
        }
    }
}

#[test]
fn the_same_bytes_at_other_offsets_are_not_equal() {
    let batch =
        |base_offset| encoded(&Planned { base_offset, codec: Codec::Zstd, records: vec![0, 1] }, 1, None);
    let batches = Both { source: vec![batch(0), batch(4)], target: vec![batch(2), batch(4)] };
    let (reported, stop) = Logs { batches, mapping: None, end: 6 }.matched_whole();
    assert_eq!((reported.len(), stop), (0, Stop::NeedsDecoding));
}

#[test]
fn a_record_that_the_offset_map_skips_is_never_passed_over() {
    let batch = |base_offset| {
        encoded(&Planned { base_offset, codec: Codec::Lz4, records: (0..8).collect() }, 1, None)
    };
    // Either between two ranges, or inside a batch that both sides have.
    for (side, skipped, target) in
        [(Target, 8..16, vec![0, 8, 16]), (Target, 3..4, vec![0, 8, 16]), (Source, 3..4, vec![0, 8])]
    {
        let ids = Incarnation { source: TopicId([1; 16]), target: TopicId([2; 16]) };
        let mut mapping = OffsetMapping::new(ids, Both::default());
        mapping.identical_through(skipped.start);
        mapping.skip(side, skipped);
        mapping.identical_through(16);
        let batches =
            Both { source: vec![batch(0), batch(8)], target: target.into_iter().map(batch).collect() };
        let (reported, stop) = Logs { batches, mapping: Some(mapping), end: 16 }.matched_whole();
        assert_eq!((reported.len(), stop), (0, Stop::NeedsDecoding));
    }
}

#[test]
fn a_transaction_is_left_to_librdkafka_where_only_committed_records_count() {
    let batch = encoded(&Planned { base_offset: 0, codec: Codec::Zstd, records: vec![0, 1] }, 1, None);
    let batch = Bytes::from(damaged(batch, ATTRIBUTES_END, 1 << 4));
    let range = PartitionRange { id: TopicPartition::new("views", 0), from: 0, to: 2 };
    for (reads_committed, expected) in [(false, Stop::Finished), (true, Stop::NeedsDecoding)] {
        let rules =
            MatchRules { range_offsets: RANGE_OFFSETS, reads_committed, ignores_timestamp_type: false };
        let mut matcher = Matcher::new(&range, 2, PartitionNumbering(None), rules);
        for side in SIDES {
            let Some(Fetched::Batches(batches)) = Fetched::parse(&batch, &(0..2)) else { panic!() };
            matcher.logs[side].push(batches);
        }
        assert_eq!(matcher.advance().1, expected);
    }
}
