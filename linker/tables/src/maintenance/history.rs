//! A table property that records how the rows differ from the topic on purpose. It commits with the rows that
//! it describes.

use std::collections::HashMap;

use iceberg::TableUpdate;
use serde::{Deserialize, Serialize};
use towpath_plans::table::TableFile;

use crate::{Result, Table, Writer};

const PROPERTY: &str = "towpath.history";
/// The evidence has all gaps.
const GAPS_NAMED_MAX: usize = 5;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// Oldest first. A stricter mask changes every version, because it rewrites every row.
    pub rules: Vec<RulesVersion>,
    /// The retention may have deleted the rows with an earlier timestamp.
    pub expired_before_ms: i64,
    /// Counts the erasures and masks that changed rows. Digests of another revision no longer apply.
    pub revision: u64,
    /// The sequence number of the last stricter mask, for as long as earlier files may exist.
    pub unmasked_before: Option<i64>,
    /// When the rewrite for that mask began.
    pub masked_ms: i64,
    /// The latest accepted gaps and inexact moves, newest first.
    gaps: Vec<String>,
    earlier_gaps: u64,
}

/// The rules of the rows from a position on. In a partition that is not listed, they apply from the start.
#[derive(Serialize, Deserialize)]
pub(crate) struct RulesVersion {
    pub file: TableFile,
    pub from_ordinals: Vec<i64>,
    /// On the cluster that the table read at the time.
    pub from_offsets: Vec<i64>,
}

impl History {
    pub fn of(table: &Table) -> Result<History> {
        let stored = table.metadata().properties().get(PROPERTY);
        Ok(stored.map(|json| serde_json::from_str(json)).transpose()?.unwrap_or_default())
    }

    pub fn add_gap(&mut self, gap: String) {
        self.gaps.insert(0, gap);
        self.earlier_gaps += u64::from(self.gaps.len() > GAPS_NAMED_MAX);
        self.gaps.truncate(GAPS_NAMED_MAX);
    }

    pub fn gaps(&self) -> Vec<String> {
        let more = (self.earlier_gaps > 0).then(|| format!("{} more in the evidence", self.earlier_gaps));
        self.gaps.iter().cloned().chain(more).collect()
    }

    pub fn properties(&self) -> Result<HashMap<String, String>> {
        Ok(HashMap::from([(PROPERTY.to_owned(), serde_json::to_string(self)?)]))
    }

    pub async fn save(&self, writer: &mut Writer) -> Result<()> {
        let table = writer.table().await?;
        writer.update(&table, vec![TableUpdate::SetProperties { updates: self.properties()? }]).await?;
        Ok(())
    }
}
