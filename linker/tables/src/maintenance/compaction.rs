//! Chooses the data files to merge or to expire.

use iceberg::spec::{DataFile, Datum, PrimitiveLiteral, Schema};
use indexmap::IndexMap;

use super::rewrite::Contents;
use crate::table::LiveFile;

pub(super) const MERGED_FILES_MIN: usize = 10;
const MERGED_FILES_MAX: usize = 1000;
const MERGED_BYTES_MAX: u64 = 256 << 20;
const DELETED_PERCENT_MAX: u64 = 20;

/// Each group becomes one file. Only files whose row counts have the same number of digits are merged, so a
/// row is rewritten once for each tenfold growth of its file.
pub(super) fn groups(contents: &Contents) -> Vec<Vec<&LiveFile>> {
    let mut similar = IndexMap::<_, Vec<&LiveFile>>::new();
    for live in &contents.data {
        let rows = live.file.record_count();
        let is_sparse = contents.deletes.count(live.file.file_path()) * 100 >= rows * DELETED_PERCENT_MAX;
        if is_sparse || live.file.file_size_in_bytes() <= MERGED_BYTES_MAX / 2 {
            let digits = rows.checked_ilog10().filter(|_| !is_sparse);
            similar.entry((live.spec_id, live.file.partition(), digits)).or_default().push(live);
        }
    }
    let mut groups = Vec::new();
    for ((_, _, digits), files) in similar {
        let (mut group, mut bytes) = (Vec::new(), 0);
        for live in files {
            let size = live.file.file_size_in_bytes();
            if (bytes + size > MERGED_BYTES_MAX && !group.is_empty()) || group.len() == MERGED_FILES_MAX {
                groups.push(std::mem::take(&mut group));
                bytes = 0;
            }
            group.push(live);
            bytes += size;
        }
        if digits.is_none() || group.len() >= MERGED_FILES_MIN {
            groups.push(group);
        }
    }
    groups
}

pub(super) enum Age {
    Current,
    /// Some rows may have expired too long ago to wait for the other rows.
    Overdue,
    Expired,
}

impl Age {
    /// With a day of `delay_ms`, the files of daily partitions expire whole, without a rewrite.
    pub fn of(file: &DataFile, schema: &Schema, cutoff_ms: i64, delay_ms: i64) -> Age {
        let Some(id) = schema.field_id_by_name("_kafka.timestamp") else { return Age::Current };
        let ms = |bound: Option<&Datum>| match bound?.literal() {
            PrimitiveLiteral::Long(micros) => Some(micros / 1000),
            _ => None,
        };
        let undated = file.null_value_counts().get(&id).copied();
        match (ms(file.lower_bounds().get(&id)), ms(file.upper_bounds().get(&id))) {
            (_, Some(newest)) if newest < cutoff_ms && undated == Some(0) => Age::Expired,
            (Some(oldest), _) if oldest >= cutoff_ms.saturating_sub(delay_ms) => Age::Current,
            _ if undated == Some(file.record_count()) => Age::Current,
            // This includes another engine's file without bounds, whose replacement has them.
            _ => Age::Overdue,
        }
    }
}
