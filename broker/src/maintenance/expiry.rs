//! Which records may share a range or an object, given when they expire.
//!
//! A range expires with its youngest record, and an object is deleted with its last range. Without these
//! rules, merging would keep old records readable, and every expiry would cause a rewrite.

use crate::metadata::config::TopicSettings;

const HOUR_MS: i64 = 3_600_000;
/// A merged range covers at most this fraction of a topic's retention, in time and in bytes.
const RANGES_PER_RETENTION: i64 = 8;
/// The ranges of an object expire within this time of each other, well before its dead bytes are due.
const SPREAD_MAX_MS: i64 = 6 * HOUR_MS;

/// Ranges with an equal value die at about the same time, and may share an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Expiry {
    /// In UTC ms, rounded up.
    At(i64),
    BySize,
    Compacted,
    Never,
}

impl Expiry {
    pub fn of(settings: &TopicSettings, max_timestamp_ms: i64) -> Expiry {
        if settings.cleanup.compact {
            return Expiry::Compacted;
        }
        if settings.retention_bytes.is_some() {
            return Expiry::BySize;
        }
        let Some(retention_ms) = settings.retention_ms else { return Expiry::Never };
        // A power of two, so that topics with similar retentions share objects.
        let spread_ms: i64 = 1 << (retention_ms / RANGES_PER_RETENTION).clamp(1, SPREAD_MAX_MS).ilog2();
        Expiry::At(max_timestamp_ms.saturating_add(retention_ms) | (spread_ms - 1))
    }
}

/// Ranges are joined only if their timestamps are in the same window of this length. The windows are aligned,
/// so repeated merges together postpone a record's expiry by less than one window.
pub(super) fn retention_window_ms(settings: &TopicSettings) -> i64 {
    if !settings.cleanup.delete {
        return i64::MAX;
    }
    // A topic without retention may get one later.
    (settings.retention_ms.unwrap_or(i64::MAX) / RANGES_PER_RETENTION).clamp(1, roll_ms(settings))
}

/// As [`retention_window_ms`], for ranges that may await compaction, which also goes by the youngest record.
pub(super) fn merge_window_ms(settings: &TopicSettings) -> i64 {
    let mut window_ms = retention_window_ms(settings);
    if settings.cleanup.compact {
        window_ms = window_ms.min(roll_ms(settings));
        if settings.compaction_lag_min_ms > 0 {
            // The youngest record must be old enough by the time that the oldest is overdue.
            let slack_ms = settings.compaction_lag_max_ms - settings.compaction_lag_min_ms;
            window_ms = window_ms.min(slack_ms.max(1));
        }
    }
    window_ms
}

/// On Kafka, `segment.ms` bounds how late a record expires. A very small value would prevent all merging.
fn roll_ms(settings: &TopicSettings) -> i64 {
    settings.segment_ms.max(HOUR_MS)
}

/// The size to which ranges may be joined without defeating `retention.bytes`.
pub(super) fn range_bytes_max(settings: &TopicSettings) -> u64 {
    match settings.retention_bytes {
        Some(bytes) if settings.cleanup.delete => bytes / RANGES_PER_RETENTION as u64,
        _ => u64::MAX,
    }
}
