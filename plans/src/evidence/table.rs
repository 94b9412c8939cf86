//! What the evidence of a table records. No type here contains a key or a value of a record.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::gates::Verdict;
use crate::model::format_count;
use crate::table::TableFile;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableEvent {
    /// The table is written with this file from here on.
    Applied {
        file: Box<TableFile>,
        location: String,
    },
    /// The existing files were rewritten for a stricter mask. Copies of the earlier values remain while there
    /// are obstacles.
    Masked {
        dropped: Vec<String>,
        hashed: Vec<String>,
        obstacles: Vec<TableFinding>,
    },
    Moved(TableMove),
    Halted {
        reason: String,
    },
    /// An operator let a halted partition continue at the offset `to` instead of `from`.
    Gap {
        partition: i32,
        from: i64,
        to: i64,
    },
    /// The digests of `ranges` verify these rows after the topic has deleted their records.
    Compared {
        diff: TableDiff,
        ranges: Vec<TableRange>,
    },
    /// The pseudonyms of the keys. Requests are numbered from 1.
    ErasureRequested {
        request: u64,
        keys: Vec<String>,
    },
    Erased(TableErasure),
}

/// A change of the cluster that a table reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableMove {
    /// The cluster that the table left.
    pub from: String,
    /// The cluster that the table reads afterwards.
    pub to: String,
    /// The next offset of each partition on `from`.
    pub before: Vec<i64>,
    /// The next offset of each partition on `to`.
    pub after: Vec<i64>,
    /// Whether the running link confirmed that the same records precede these offsets on both clusters.
    pub is_exact: bool,
    /// The number of offsets that the table has read and that `to` lacks. Their rows stay in the table.
    pub unmirrored: u64,
    /// Where the table may lack or repeat records.
    pub gaps: Vec<String>,
}

/// Why a diff or an erasure does not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableFinding {
    /// The cause.
    pub message: String,
    /// What to do.
    pub fix: String,
}

/// A comparison of a table with its topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableDiff {
    /// The result for the rows that were compared.
    pub verdict: Verdict,
    /// When the comparison ended, in milliseconds since the epoch.
    pub at_ms: i64,
    /// The ID of the compared snapshot.
    #[schema(required)]
    pub snapshot: Option<i64>,
    /// Whether the service compared only a sample.
    pub is_sample: bool,
    /// Number of rows in the table.
    pub rows: u64,
    /// Number of rows that were compared with their records.
    pub compared: u64,
    /// Number of rows that were verified with the digests of an earlier diff.
    pub verified_by_digest: u64,
    /// Number of rows whose records the topic no longer has.
    pub not_in_topic: u64,
    /// Number of records without a row.
    pub missing: u64,
    /// Number of rows without a record.
    pub extra: u64,
    /// Number of repeated rows.
    pub duplicated: u64,
    /// Number of rows that differ from their records.
    pub altered: u64,
    /// The kind, the partition and the offset of some differences.
    pub examples: Vec<String>,
    /// The accepted gaps and inexact moves, newest first. The verdict does not cover the records that they
    /// lost or repeated.
    #[serde(default)]
    pub gaps: Vec<String>,
    /// Why the verdict is not `pass`.
    pub findings: Vec<TableFinding>,
}

/// The digest of a partition's rows with the ordinals `from..to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRange {
    pub partition: i32,
    pub from: i64,
    pub to: i64,
    pub rows: u64,
    pub oldest_ms: i64,
    /// Identifies the rules and erasures under which the digest is valid.
    pub basis: String,
    pub digest: String,
}

/// The removal of keys from a table, and the search that followed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableErasure {
    /// `pass` if every object was searched, and none has a row of the keys.
    pub verdict: Verdict,
    /// When the search ended, in milliseconds since the epoch.
    pub at_ms: i64,
    /// The erasure covers the pending requests up to this number.
    pub request: u64,
    /// Number of keys.
    pub keys: u64,
    /// Number of rows that were removed.
    pub rows_removed: u64,
    /// Number of keys that matched no stored row, for example because they were mistyped.
    #[serde(default)]
    pub unmatched_keys: u64,
    /// Which spellings of the keys were searched, and where.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub searched: Vec<String>,
    /// Number of decoded rows that have no value in `erase.column`. Absent if an earlier version did not
    /// count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows_without_column: Option<u64>,
    /// What the store may hold beyond the reach of the search. The verdict does not cover it.
    #[serde(default)]
    pub unchecked: Vec<String>,
    /// Number of objects that were searched.
    pub objects: u64,
    /// How often the search still found a key.
    pub matches: u64,
    /// Number of rows of the keys that are newer than their requests, and were therefore kept.
    pub newer_rows: u64,
    /// Other columns that contain the text of a key, with the number of rows.
    pub mentions: BTreeMap<String, u64>,
    /// Why the verdict is not `pass`.
    pub findings: Vec<TableFinding>,
}

impl TableDiff {
    pub fn differences(&self) -> u64 {
        self.missing + self.extra + self.duplicated + self.altered
    }

    pub fn verified(&self) -> u64 {
        self.compared + self.verified_by_digest
    }

    /// The verdict for a table cell. A pass that does not cover all rows states its coverage.
    pub fn word(&self) -> String {
        match self.verdict {
            Verdict::Pass if self.is_sample => "pass (sample)".to_owned(),
            Verdict::Pass if self.verified() < self.rows => {
                format!("pass ({} %)", self.verified() * 100 / self.rows)
            }
            verdict => verdict.to_string(),
        }
    }
}

impl fmt::Display for TableDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TableDiff { missing, extra, duplicated, altered, .. } = self;
        write!(f, "{}: {} of {} verified, ", self.word(), self.verified(), format_count(self.rows, "row"))?;
        match self.differences() {
            0 if self.verdict == Verdict::Fail => f.write_str("no differing rows")?,
            0 => f.write_str("no differences")?,
            _ => write!(f, "{missing} missing, {extra} extra, {duplicated} duplicated, {altered} altered")?,
        }
        if !self.gaps.is_empty() {
            write!(f, "; accepted gaps: {}", self.gaps.join("; "))?;
        }
        Ok(())
    }
}

impl fmt::Display for TableErasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = format_count(self.rows_removed, "row");
        let keys = format_count(self.keys.saturating_sub(self.unmatched_keys), "key");
        write!(f, "{}: {rows} of {keys} removed", self.verdict)?;
        if self.unmatched_keys > 0 {
            write!(f, "; {} matched no row", format_count(self.unmatched_keys, "key"))?;
        }
        write!(f, "; a search of {} found {}", format_count(self.objects, "object"), self.matches)?;
        if let Some(rows @ 1..) = self.rows_without_column {
            write!(f, "; {} without erase.column", format_count(rows, "row"))?;
        }
        if !self.unchecked.is_empty() {
            write!(f, "; not checked: {}", self.unchecked.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Display for TableMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let how = match self.is_exact {
            true if self.before == self.after => "at identical offsets",
            true => "at exactly translated offsets",
            false => "by the saved offset maps",
        };
        write!(f, "from {} to {}, {how}", self.from, self.to)?;
        if self.unmirrored > 0 {
            write!(
                f,
                "; the table has read {} that {} lacks",
                format_count(self.unmirrored, "offset"),
                self.to
            )?;
        }
        self.gaps.iter().try_for_each(|gap| write!(f, "; {gap}"))
    }
}
