//! Decides whether compaction explains the records that only one side has, by comparing the latest record of
//! their keys.
//!
//! Both cleaners run while the sides are read, each on its own schedule. A cleaner removes aborted records,
//! and those overwrite nothing, so only committed records are read here.

use std::collections::HashSet;
use std::sync::Arc;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::diff::{CompactedDiff, Difference};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{OffsetSpec, list_offset};

use super::comparison::Comparison;
use super::inspector::SideError;
use super::numbering::Numbering;
use super::reader::{PartitionRange, Reader};
use super::session::{ReadOptions, Session};
use super::{bounds, jobs};

/// Hashes of keys, as [`CompactedDiff::key_name`] computes them.
type Keys = Arc<HashSet<[u8; 32]>>;

/// Reads the committed records of one partition on both sides.
pub(super) struct LatestRecords<'a> {
    comparison: &'a Comparison,
    options: &'a ReadOptions,
    id: &'a TopicPartition,
    source: Reader,
    target: Reader,
}

impl<'a> LatestRecords<'a> {
    pub(super) fn open(
        comparison: &'a Comparison,
        options: &'a ReadOptions,
        id: &'a TopicPartition,
    ) -> Result<LatestRecords<'a>, SideError> {
        let spec = &comparison.spec;
        let open = |cluster, side| {
            Reader::open(&spec.readers, cluster, side, true, &spec.env).map_err(|error| (side, error.into()))
        };
        let (source, target) = (open(&spec.source, Side::Source)?, open(&spec.target, Side::Target)?);
        Ok(LatestRecords { comparison, options, id, source, target })
    }

    /// Fails if an open transaction hides `offset` on either side: its record can be neither explained nor
    /// reported yet.
    pub(super) async fn check_stable(&self, offset: i64) -> Result<(), SideError> {
        let (source, target) = self.last_stable_offsets().await?;
        let (side, stable) = if source < target { (Side::Source, source) } else { (Side::Target, target) };
        if offset < stable {
            return Ok(());
        }
        let problem = format!(
            "only one cluster has offset {offset} of {}, and a transaction is open from offset {stable}",
            self.id
        );
        let fix =
            "run the diff again after the transaction has ended and the mirror has copied its marker".into();
        Err((side, LinkerError::Answer { side, problem, fix }.into()))
    }

    /// The differences between the latest records of `keys` from offset `start` on, among those that
    /// `is_wanted` selects.
    pub(super) async fn differences(
        &self,
        keys: Keys,
        start: i64,
        is_wanted: impl Fn(&Difference) -> bool,
    ) -> Result<Vec<Difference>, SideError> {
        let mut found = self.scan(&keys, start, &is_wanted).await?;
        if !found.is_empty() {
            // A reader may have seen a value, and then missed the tombstone that its cleaner removed together
            // with that value.
            let confirmed = self.scan(&keys, start, &is_wanted).await?;
            let confirmed: HashSet<i64> = confirmed.iter().map(|difference| difference.offset).collect();
            found.retain(|difference| confirmed.contains(&difference.offset));
        }
        Ok(found)
    }

    /// Reads both sides to their ends. If they differ, also reads what was appended meanwhile: a cleaner may
    /// have removed a record ahead of the reader because of one beyond that end.
    async fn scan(
        &self,
        keys: &Keys,
        start: i64,
        is_wanted: impl Fn(&Difference) -> bool,
    ) -> Result<Vec<Difference>, SideError> {
        let (mut latest, mut found) = (CompactedDiff::default(), Vec::new());
        let (mut source_from, mut target_from) = (start, start);
        for _ in 0..2 {
            // The source is read beyond the target's end: its cleaner does not wait for the mirror. Records
            // of the target that the source does not have yet have no source offsets to be compared by.
            let (source_to, target_to) = self.last_stable_offsets().await?;
            let target_to = target_to.min(source_to);
            let (source, target) = tokio::try_join!(
                self.read(&self.source, source_from..source_to, keys),
                self.read(&self.target, target_from..target_to, keys),
            )?;
            (source_from, target_from) = (source_to.max(start), target_to.max(start));
            latest = latest.join(source).join(target);
            found = latest.differences();
            found.retain(&is_wanted);
            if found.is_empty() {
                break;
            }
        }
        if !found.is_empty() && self.comparison.numbering.is_written_back() {
            found = latest.join(self.read_not_written_back(target_from, keys).await?).differences();
            found.retain(&is_wanted);
        }
        Ok(found)
    }

    /// Reads the target from the source offset `from` to its own end, because the cleaner of a Kafka target does
    /// not wait for the write-back.
    async fn read_not_written_back(&self, from: i64, keys: &Keys) -> Result<CompactedDiff, SideError> {
        let Comparison { spec, numbering, .. } = self.comparison;
        let end = list_offset(&spec.target.client, self.id, OffsetSpec::ReadCommittedLatest).await;
        let end = end.map_err(|error| {
            (Side::Target, LinkerError::cluster(Side::Target, "list offsets")(error).into())
        })?;
        let range = PartitionRange {
            id: self.id.clone(),
            from: numbering.of(self.id).on_target(from),
            to: end.offset,
        };
        let options = ReadOptions { numbering: Numbering::Identical, ..self.options.clone() };
        let keys = keys.clone();
        let job = move |session: &mut Session| jobs::overwriting(session, &range, &keys, from, &options);
        self.target.run(&self.options.stop, job).await.map_err(|error| (Side::Target, error))
    }

    async fn read(
        &self,
        reader: &Reader,
        offsets: std::ops::Range<i64>,
        keys: &Keys,
    ) -> Result<CompactedDiff, SideError> {
        let range = PartitionRange { id: self.id.clone(), from: offsets.start, to: offsets.end };
        let (keys, options) = (keys.clone(), self.options.clone());
        let job = move |session: &mut Session| jobs::latest(session, &range, &keys, &options);
        reader.run(&self.options.stop, job).await.map_err(|error| (reader.side, error))
    }

    async fn last_stable_offsets(&self) -> Result<(i64, i64), SideError> {
        let ends = bounds::ends(self.comparison, self.id, OffsetSpec::ReadCommittedLatest).await;
        ends.map_err(|error| (Side::Source, error.into()))
    }
}
