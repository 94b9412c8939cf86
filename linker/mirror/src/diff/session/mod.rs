//! Reads ranges of partitions, and detects when the end of a range is reached.
//!
//! Offsets have gaps: consumers do not receive control batches, and compaction removes records. A range is
//! complete when a record at or after its last offset arrived, when librdkafka's position is past it (control
//! batches advance the position), when the end of the partition was reported, or when a separate fetch proves
//! that no record is left.

mod simulated;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus::IntCounter;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{Offset, TopicPartitionList};
use tokio_util::sync::CancellationToken;
use towpath_env::Env;
use towpath_env::simulation::{self, block_on};
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{RecordRef, TimestampType};
use towpath_wire::client::Client;
use towpath_wire::client::admin::{OffsetSpec, empty_tails};
use towpath_wire::private::MIRROR_APPEND;

use super::bandwidth::Throttle;
use super::batch_reader::{BatchEvent, BatchReader, FetchRange};
use super::client::Consumer;
use super::numbering::{Numbering, PartitionNumbering};
use super::range_index::RangeIndex;
use super::reader::{PartitionRange, ReadError};
use super::record;

/// The poll timeout, which bounds how long a job takes to notice its cancellation.
const POLL_TIMEOUT: Duration = Duration::from_millis(5);
/// The number of records between two checks for cancellation.
const RECORDS_PER_CHECK: u32 = 64;
/// After this time without records, the reader checks whether a range ends in a gap that librdkafka does not
/// report.
const GAP_SUSPECTED: Duration = Duration::from_millis(200);
/// The interval between gap checks. Each check lists all partitions that are still being read.
const GAP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const GAP_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks for changed credentials, which are read from their files.
const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this silence, an out-of-range error counts although no log start explains it. The log may have been
/// truncated.
const OUT_OF_RANGE_SILENCE: Duration = Duration::from_secs(5);
/// After this silence a job fails.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// librdkafka reads the last offsets of every job's first range. So it stays connected for the partitions
/// that the batch reader leaves to it, a fault in its login shows before a move depends on it, and a second
/// decoder samples both sides.
pub(super) const SAMPLE_OFFSETS: i64 = 64;

/// What the visitor of a job sees.
pub(super) enum ReadEvent<'a> {
    /// A record of the range with this index, at its source offset.
    Record(usize, RecordRef<'a>),
    /// A direct write or its copy, which is compared separately. Records below the source offset `follows`
    /// precede it.
    Unmapped { index: usize, key: Option<&'a [u8]>, follows: i64 },
    /// This many further stored bytes were read from the range with this index.
    Stored(usize, u64),
    /// The range with this index was read to its end.
    RangeEnd(usize),
}

/// How a job reads.
#[derive(Clone)]
pub(super) struct ReadOptions {
    /// Bytes per second; 0: no bound.
    pub(super) bytes_per_s: u64,
    pub(super) fetched_bytes: Arc<AtomicU64>,
    /// Cancels the job.
    pub(super) stop: CancellationToken,
    /// Ranges and records are in the source's offsets.
    pub(super) numbering: Numbering,
    /// Uses the batch reader where possible, and counts its records here. `None`: librdkafka reads everything
    /// in the current format.
    pub(super) batch_reader_records: Option<IntCounter>,
}

/// What a reader's thread owns.
pub(super) struct Session {
    pub(super) side: Side,
    pub(super) env: Env,
    pub(super) runtime: tokio::runtime::Handle,
    /// The client of the family whose job is running.
    pub(super) client: Option<Client>,
    pub(super) consumer: Consumer,
    pub(super) batch_reader: RefCell<BatchReader>,
}

impl Session {
    /// Handles librdkafka's events while nothing is read.
    pub(super) fn poll_events(&self) {
        let consumer = self.consumer.get();
        while let Some(polled) = consumer.poll(Duration::ZERO) {
            if let Err(error) = polled {
                tracing::debug!(side = %self.side, %error, "error on an idle diff consumer");
            }
        }
    }

    /// Unassigns all partitions; the connections stay.
    pub(super) fn release(&self) {
        if simulation::is_active() {
            return;
        }
        if let Err(error) = self.consumer.get().assign(&TopicPartitionList::new()) {
            tracing::info!(side = %self.side, %error, "cannot unassign the partitions of the diff consumer");
        }
    }

    /// Resumes every paused partition, because librdkafka keeps a partition paused across assignments. Call
    /// this before the assignment: afterwards, librdkafka would discard its pending fetches, which sometimes
    /// costs a second.
    fn resume_paused(&self) {
        let paused = self.consumer.take_paused();
        let mut list = TopicPartitionList::with_capacity(paused.len());
        for (topic, partition) in &paused {
            list.add_partition(topic, *partition);
        }
        if !paused.is_empty()
            && let Err(error) = self.consumer.get().resume(&list)
        {
            tracing::debug!(side = %self.side, %error, "cannot resume paused partitions");
        }
    }

    /// Reads every range to its end. Records are in order within a range, but ranges are interleaved.
    ///
    /// # Errors
    /// The job is cancelled, an offset has been deleted, the cluster fails or does not respond, or the
    /// visitor fails.
    pub(super) fn read(
        &self,
        partition_ranges: &[PartitionRange],
        options: &ReadOptions,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let partition_numbering: Vec<PartitionNumbering> =
            partition_ranges.iter().map(|range| options.numbering.of(&range.id)).collect();
        let side_ranges = partition_numbering
            .iter()
            .zip(partition_ranges)
            .map(|(partition_numbering, range)| partition_numbering.range_on(self.side, range));
        let partition_ranges = &side_ranges.collect::<Vec<_>>();
        let mut reading = RangeRead {
            partition_numbering,
            session: self,
            partition_ranges,
            options,
            throttle: Throttle::new(options.bytes_per_s),
            bytes_per_record: vec![None; partition_ranges.len()],
            next_offsets: partition_ranges.iter().map(|partition_range| partition_range.from).collect(),
            open: vec![false; partition_ranges.len()],
            unfinished: 0,
            closed: Vec::new(),
            next_gap_check: Duration::ZERO,
            silent_since: None,
        };
        self.consumer.restore_fetches(self.env.elapsed());
        self.consumer.renew();
        // An earlier job's error may be about another family's topic.
        self.consumer.get().context().last_error();
        let mut all = Vec::new();
        for (index, partition_range) in partition_ranges.iter().enumerate() {
            if partition_range.from < partition_range.to {
                all.push(index)
            } else {
                visit(ReadEvent::RangeEnd(index))?
            }
        }
        reading.read_batches(&all, visit)?;
        all.retain(|&index| reading.next_offsets[index] < partition_ranges[index].to);
        reading.end_old_formats(&mut all, visit)?;
        if simulation::is_active() {
            return all.into_iter().try_for_each(|index| reading.read_simulated(index, visit));
        }
        if reading.read_with_consumer(&all, visit)? {
            return Ok(());
        }
        // A partition EOF event has a partition number but no topic. The ranges for which that was ambiguous
        // are finished one topic at a time.
        let mut by_topic: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for index in all.into_iter().filter(|&index| reading.open[index]) {
            by_topic.entry(&partition_ranges[index].id.topic).or_default().push(index);
        }
        for indexes in by_topic.into_values() {
            reading.read_with_consumer(&indexes, visit)?;
        }
        Ok(())
    }

    fn failed(&self, problem: String, fix: &str) -> ReadError {
        ReadError::Failed(LinkerError::Answer { side: self.side, problem, fix: fix.into() })
    }
}

/// Why the poll loop ended.
enum PollOutcome {
    /// Every range was read to its end.
    Complete,
    /// A partition EOF event could belong to several topics.
    AmbiguousEof,
    /// The credentials or the fetch size have changed: another consumer continues.
    Renewed,
}

/// One job in progress.
struct RangeRead<'a> {
    session: &'a Session,
    /// In this side's offsets.
    partition_ranges: &'a [PartitionRange],
    partition_numbering: Vec<PartitionNumbering>,
    options: &'a ReadOptions,
    throttle: Throttle,
    /// By range: the estimated stored size of a record that librdkafka reads.
    bytes_per_record: Vec<Option<u64>>,
    /// By range: the next offset to read.
    next_offsets: Vec<i64>,
    /// By range: whether it is assigned and not yet read to its end.
    open: Vec<bool>,
    unfinished: usize,
    /// The finished ranges whose partitions librdkafka still prefetches.
    closed: Vec<usize>,
    next_gap_check: Duration,
    /// Set while the consumer is replaced for smaller fetches, which must not postpone [`SILENCE_MAX`].
    silent_since: Option<Duration>,
}

impl RangeRead<'_> {
    /// Reads as much of these ranges as the batch reader can.
    fn read_batches(
        &mut self,
        indexes: &[usize],
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (session, ranges, options) = (self.session, self.partition_ranges, self.options);
        let (Some(client), counter) = (&session.client, &options.batch_reader_records) else { return Ok(()) };
        // The bundled broker converts old formats before it stores them.
        let may_be_old = !client.supports(MIRROR_APPEND, 0);
        let wanted = indexes.iter().enumerate().map(|(place, &index)| {
            let PartitionRange { id, from, to } = &ranges[index];
            let librdkafka_from = match counter {
                None => *from,
                Some(_) if place == 0 => to - SAMPLE_OFFSETS,
                Some(_) => *to,
            };
            FetchRange {
                index,
                id,
                offsets: *from..if may_be_old { *to } else { librdkafka_from },
                librdkafka_from,
                estimated_bytes: 0,
            }
        });
        let wanted = wanted.filter(|wanted| !wanted.offsets.is_empty()).collect();
        let mut records = 0;
        session.batch_reader.borrow_mut().set_background(counter.is_some() && options.bytes_per_s > 0);
        session.batch_reader.borrow_mut().read(client, wanted, &options.stop, &mut |read| match read {
            BatchEvent::Record(index, record) => {
                records += 1;
                self.visit_record(index, record, visit)
            }
            BatchEvent::Stored(index, bytes) => self.throttle_read(index, bytes, visit),
            BatchEvent::BytesPerRecord(index, bytes) => {
                self.bytes_per_record[index] = Some(bytes);
                Ok(())
            }
            BatchEvent::Reached(index, offset) => {
                if let Some(counter) = counter {
                    counter.inc_by(std::mem::take(&mut records));
                }
                self.next_offsets[index] = offset;
                if offset < ranges[index].to { Ok(()) } else { visit(ReadEvent::RangeEnd(index)) }
            }
        })
    }

    /// Removes the ranges in which the batch reader stopped among records of an old format, or fails.
    /// librdkafka would misread the rest, which would count as a difference.
    fn end_old_formats(
        &mut self,
        indexes: &mut Vec<usize>,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (session, ranges) = (self.session, self.partition_ranges);
        let is_old = |index: &mut usize| {
            session.batch_reader.borrow().expects_old_format(&ranges[*index].id, self.next_offsets[*index])
        };
        let old: Vec<usize> = indexes.extract_if(.., is_old).collect();
        if old.is_empty() {
            return Ok(());
        }
        old.iter().for_each(|&index| self.open[index] = true);
        self.unfinished = old.len();
        self.close_gaps(&old, visit)?;
        let Some(&index) = old.iter().find(|&&index| self.open[index]) else { return Ok(()) };
        if !self.is_within_logs(&old) {
            return Err(ReadError::OutOfRange);
        }
        Err(session.failed(
            format!("cannot read the old message format of {} at offset {}", ranges[index].id, self.next_offsets[index]),
            "check that the partition has a leader, that this service may read it, and that its log is intact (kafka-dump-log)",
        ))
    }

    /// Passes a record of this side to the visitor, as it is compared.
    fn visit_record(
        &mut self,
        index: usize,
        mut record: RecordRef<'_>,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (side, partition_numbering) = (self.session.side, &self.partition_numbering[index]);
        self.next_offsets[index] = record.offset + 1;
        if record.timestamp_type == TimestampType::LogAppendTime && self.options.numbering.is_produced() {
            record.timestamp_type = TimestampType::CreateTime;
        }
        visit(
            match (partition_numbering.record(side, &self.partition_ranges[index].id, record.offset)?, side) {
                (Some(offset), _) => ReadEvent::Record(index, RecordRef { offset, ..record }),
                (None, Side::Source) => {
                    ReadEvent::Unmapped { index, key: record.key, follows: record.offset }
                }
                (None, Side::Target) => ReadEvent::Unmapped {
                    index,
                    key: record.key,
                    follows: partition_numbering.end(record.offset),
                },
            },
        )
    }

    /// Reads the rest of these ranges. Returns `false` if an ambiguous partition EOF event left some
    /// unfinished.
    fn read_with_consumer(
        &mut self,
        indexes: &[usize],
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<bool, ReadError> {
        let mut unfinished = indexes.to_vec();
        loop {
            match self.poll_ranges(&unfinished, visit)? {
                PollOutcome::Complete => return Ok(true),
                PollOutcome::AmbiguousEof => return Ok(false),
                PollOutcome::Renewed => unfinished.retain(|&index| self.open[index]),
            }
        }
    }

    fn poll_ranges(
        &mut self,
        indexes: &[usize],
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<PollOutcome, ReadError> {
        let consumer = self.session.consumer.get();
        let mut range_index = self.assign(indexes)?;
        let mut last_record_at = self.silent_since.take().unwrap_or(self.session.env.elapsed());
        let mut credentials_at = last_record_at;
        let mut records: u32 = 0;
        let mut has_ambiguous_eof = false;
        let (mut must_check_starts, mut was_out_of_range) = (false, false);
        while self.unfinished > 0 {
            if records.is_multiple_of(RECORDS_PER_CHECK) && self.options.stop.is_cancelled() {
                return Err(ReadError::Stopped);
            }
            match consumer.poll(POLL_TIMEOUT) {
                Some(Ok(message)) => {
                    records = records.wrapping_add(1);
                    if records.is_multiple_of(RECORDS_PER_CHECK) {
                        last_record_at = self.session.env.elapsed();
                    }
                    if let Some(index) = range_index.find(&message) {
                        self.take(index, &message, visit)?;
                    }
                }
                Some(Err(KafkaError::PartitionEOF(number))) => {
                    has_ambiguous_eof |= self.on_partition_eof(indexes, number, visit)?;
                }
                Some(Err(error)) => match self.on_error(error) {
                    // The error names no partition, and may be an earlier job's: librdkafka delivers it
                    // across assignments.
                    Err(ReadError::OutOfRange) => (must_check_starts, was_out_of_range) = (true, true),
                    other => other?,
                },
                None => {
                    if std::mem::take(&mut must_check_starts) && !self.is_within_logs(indexes) {
                        return Err(ReadError::OutOfRange);
                    }
                    if std::mem::take(&mut records) > 0 {
                        last_record_at = self.session.env.elapsed();
                    }
                    self.pause_closed();
                    self.close_by_position(&range_index, visit)?;
                    if has_ambiguous_eof && self.unfinished > 0 {
                        return Ok(PollOutcome::AmbiguousEof);
                    }
                    let now = self.session.env.elapsed();
                    let silence = now.saturating_sub(last_record_at);
                    if was_out_of_range && silence > OUT_OF_RANGE_SILENCE {
                        return Err(ReadError::OutOfRange);
                    }
                    // librdkafka reconnects with its original credentials, which may have been rotated.
                    if silence >= GAP_SUSPECTED && now >= credentials_at {
                        credentials_at = now + CREDENTIALS_CHECK_INTERVAL;
                        let has_shrunk = self.session.consumer.shrink_fetches(silence, now);
                        if self.session.consumer.renew() {
                            self.silent_since = has_shrunk.then_some(last_record_at);
                            return Ok(PollOutcome::Renewed);
                        }
                    }
                    self.on_silence(silence, indexes, visit)?;
                }
            }
        }
        Ok(PollOutcome::Complete)
    }

    fn assign(&mut self, indexes: &[usize]) -> Result<RangeIndex, ReadError> {
        let mut list = TopicPartitionList::with_capacity(indexes.len());
        let mut range_index = RangeIndex::default();
        for &index in indexes {
            let id = &self.partition_ranges[index].id;
            list.add_partition_offset(&id.topic, id.partition, Offset::Offset(self.next_offsets[index]))
                .map_err(|error| {
                    self.session.failed(format!("assign {id}: {error}"), "report this as a bug")
                })?;
            range_index.add(id, index);
            self.open[index] = true;
        }
        self.unfinished = indexes.len();
        self.closed.clear();
        self.session
            .consumer
            .look_up_leaders(indexes.iter().map(|&index| self.partition_ranges[index].id.topic.as_str()));
        self.session.resume_paused();
        self.session.consumer.get().assign(&list).map_err(|error| {
            self.session
                .failed(format!("assign {} partitions: {error}", indexes.len()), "report this as a bug")
        })?;
        Ok(range_index)
    }

    fn take(
        &mut self,
        index: usize,
        message: &BorrowedMessage<'_>,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let partition_range = &self.partition_ranges[index];
        let offset = message.offset();
        if !self.open[index] || offset < self.next_offsets[index] {
            self.pause_closed();
            return Ok(());
        }
        if offset < partition_range.to {
            record::borrowed(message, |record| {
                self.visit_record(index, record, visit)?;
                let bytes = self.bytes_per_record[index].unwrap_or(record.key_and_value_bytes());
                self.throttle_read(index, bytes, visit)
            })?;
        }
        if offset + 1 >= partition_range.to {
            self.close(index, visit)?;
        }
        Ok(())
    }

    fn close(
        &mut self,
        index: usize,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if std::mem::take(&mut self.open[index]) {
            self.unfinished -= 1;
            self.closed.push(index);
            visit(ReadEvent::RangeEnd(index))?;
        }
        Ok(())
    }

    /// Pauses the partitions of finished ranges while other ranges are still being read.
    fn pause_closed(&mut self) {
        if self.unfinished == 0 || self.closed.is_empty() {
            return;
        }
        let mut list = TopicPartitionList::with_capacity(self.closed.len());
        for index in self.closed.drain(..) {
            let id = &self.partition_ranges[index].id;
            list.add_partition(&id.topic, id.partition);
        }
        if let Err(error) = self.session.consumer.get().pause(&list) {
            tracing::debug!(side = %self.session.side, %error, "cannot pause the partition; fetching continues past the range");
        }
        self.session.consumer.note_paused(list.to_topic_map().into_keys());
    }

    /// Handles a partition EOF event. Returns whether it is ambiguous, because several topics have that
    /// partition number.
    fn on_partition_eof(
        &mut self,
        indexes: &[usize],
        number: i32,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<bool, ReadError> {
        let partition_ranges = self.partition_ranges;
        let mut same =
            indexes.iter().copied().filter(|&index| partition_ranges[index].id.partition == number);
        match (same.next(), same.next()) {
            (Some(index), None) => self.close(index, visit).map(|()| false),
            (first, second) => {
                let open = |index: usize| self.open[index];
                Ok(first.is_some_and(open) || second.is_some_and(open) || same.any(open))
            }
        }
    }

    /// Closes the ranges that end in control batches, which advance librdkafka's position without delivering
    /// a record.
    fn close_by_position(
        &mut self,
        range_index: &RangeIndex,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let Ok(positions) = self.session.consumer.get().position() else { return Ok(()) };
        for element in positions.elements() {
            let Some(index) = range_index.get(element.topic(), element.partition()) else { continue };
            if let (true, Offset::Offset(position)) = (self.open[index], element.offset()) {
                let to = self.partition_ranges[index].to;
                self.next_offsets[index] = self.next_offsets[index].max(position.min(to));
                if position >= to {
                    self.close(index, visit)?;
                }
            }
        }
        Ok(())
    }

    /// Whether the cluster confirms that no open range continues before its log start offset.
    fn is_within_logs(&self, indexes: &[usize]) -> bool {
        let Some(client) = &self.session.client else { return false };
        let open = indexes.iter().filter(|&&index| self.open[index]);
        let (ids, next): (Vec<_>, Vec<_>) =
            open.map(|&index| (self.partition_ranges[index].id.clone(), self.next_offsets[index])).unzip();
        let listing = offsets(client, self.session.side, &ids, OffsetSpec::Earliest);
        let listed =
            block_on(&self.session.runtime, async { tokio::time::timeout(GAP_CHECK_TIMEOUT, listing).await });
        let Ok(Ok(starts)) = listed else { return false };
        ids.iter().zip(next).all(|(id, next)| starts.get(id).is_some_and(|start| *start <= next))
    }

    /// Handles an empty poll: checks for gaps, and fails the job after `SILENCE_MAX`.
    fn on_silence(
        &mut self,
        silence: Duration,
        indexes: &[usize],
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if silence < GAP_SUSPECTED {
            return Ok(());
        }
        if self.session.env.elapsed() >= self.next_gap_check {
            self.close_gaps(indexes, visit)?;
            self.next_gap_check = self.session.env.elapsed() + GAP_CHECK_INTERVAL;
        }
        if silence > SILENCE_MAX
            && let Some(&index) = indexes.iter().find(|&&index| self.open[index])
        {
            let (id, at) = (&self.partition_ranges[index].id, self.next_offsets[index]);
            let last_error = self.session.consumer.get().context().last_error().unwrap_or_default();
            self.session.consumer.note_stalled();
            let silence = SILENCE_MAX.as_secs();
            let problem =
                format!("received no record of {id} from offset {at} within {silence} s: {last_error}");
            return Err(self.session.failed(
                problem,
                "check that the cluster is available and that this service may read from it",
            ));
        }
        Ok(())
    }

    /// Closes the ranges whose remaining records were compacted away, together with all later records.
    /// librdkafka detects the end of a partition from its last batch, so it would wait forever.
    fn close_gaps(
        &mut self,
        indexes: &[usize],
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let open: Vec<usize> = indexes.iter().copied().filter(|&index| self.open[index]).collect();
        let from: Vec<_> = open
            .iter()
            .map(|&index| (self.partition_ranges[index].id.clone(), self.next_offsets[index]))
            .collect();
        let Some(client) = &self.session.client else { return Ok(()) };
        let gap_check = async { tokio::time::timeout(GAP_CHECK_TIMEOUT, empty_tails(client, &from)).await };
        // If the check fails, the ranges stay open. `SILENCE_MAX` limits the wait.
        let Ok(Ok(mut ends)) = block_on(&self.session.runtime, gap_check) else { return Ok(()) };
        for index in open {
            let PartitionRange { id, to, .. } = &self.partition_ranges[index];
            if let Some(Ok(Some(end))) = ends.remove(id)
                && end >= *to
            {
                self.close(index, visit)?;
            }
        }
        Ok(())
    }

    fn on_error(&self, error: KafkaError) -> Result<(), ReadError> {
        use RDKafkaErrorCode as Code;
        let Some(code) = error.rdkafka_error_code() else {
            return Err(self.session.failed(error.to_string(), "check the service's log"));
        };
        match code {
            Code::AutoOffsetReset | Code::OffsetOutOfRange => Err(ReadError::OutOfRange),
            Code::TopicAuthorizationFailed => Err(self.session.failed(
                "the diff is not authorized to read a topic of the family".into(),
                "grant READ and DESCRIBE on the plan's topics to this service's principal",
            )),
            Code::BadMessage | Code::InvalidMessage => Err(self.session.failed(
                format!("a batch is corrupt: {error}"),
                "check that partition's log on the broker (kafka-dump-log)",
            )),
            // librdkafka retries after leader changes, broken connections, and errors about its unused group.
            // `SILENCE_MAX` limits the wait.
            _ => {
                tracing::debug!(side = %self.session.side, %error, "the diff consumer is retrying");
                Ok(())
            }
        }
    }

    fn throttle_read(
        &mut self,
        index: usize,
        stored_bytes: u64,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        self.options.fetched_bytes.fetch_add(stored_bytes, Ordering::Relaxed);
        visit(ReadEvent::Stored(index, stored_bytes))?;
        let (env, stop) = (&self.session.env, &self.options.stop);
        let wait = self.throttle.after(stored_bytes, env);
        if wait.is_zero() {
            return Ok(());
        }
        let wait = async { env.sleep(wait).await };
        block_on(&self.session.runtime, stop.run_until_cancelled(wait)).ok_or(ReadError::Stopped)
    }
}
