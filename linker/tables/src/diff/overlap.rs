//! Finds where a table must continue in a log whose offsets it cannot trust. Timestamps cannot decide that,
//! because producers choose them, so a record is skipped only if the table has an equal row.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::ranges::Recorded;
use super::scan::Scan;
use super::spill::{By, Entry, Role};
use super::window::Plan;
use super::{Options, Scope, history};
use crate::erasure::Erasures;
use crate::maintenance::rewrite::Contents;
use crate::rows::{Registry, Rules};
use crate::{Position, Result, Table, Topic};

/// An offset at which a partition would continue.
#[derive(Clone, Copy, Debug)]
pub struct Resumption {
    pub partition: i32,
    pub offset: i64,
    /// Without a known break, the offset changes only if the last record before it has no row.
    pub is_broken: bool,
    /// Set if the table has rows of records from the corrected offset on.
    pub repeats: bool,
}

impl Resumption {
    pub fn new(partition: i32, offset: i64, is_broken: bool) -> Resumption {
        Resumption { partition, offset, is_broken, repeats: false }
    }
}

/// Offsets of a partition's records.
#[derive(Default)]
struct Overlap {
    first_unread: Option<i64>,
    last_unread: Option<i64>,
    last_read: Option<i64>,
    /// The first unread record since the table's last move or gap.
    first_unread_since: Option<i64>,
    /// Whether a row since then has its record at the same offset.
    is_same_log: bool,
}

impl Overlap {
    /// `group` has the rows and then the records of one content, or with `mode: latest` of one key.
    fn add(&mut self, group: &[Entry], position: &Position) {
        let (rows, records) = group.split_at(group.partition_point(|entry| entry.role == Role::Row));
        let mut records = Vec::from_iter(records.iter().filter(|record| record.role != Role::Unknown));
        records.sort_by_key(|record| record.offset);
        let superseded = if group[0].by == By::Key { records.len().saturating_sub(1) } else { 0 };
        for (index, record) in records[superseded..].iter().enumerate() {
            let (offset, row) = (record.offset, rows.get(index));
            if let Some(row) = row.filter(|row| row.digest == record.digest) {
                self.is_same_log |= row.offset == offset && row.ordinal >= position.first_ordinal;
                self.last_read = self.last_read.max(Some(offset));
            } else if row.is_some() || record.role == Role::Record {
                self.first_unread = Some(self.first_unread.map_or(offset, |first| first.min(offset)));
                if offset >= position.first_offset {
                    self.first_unread_since =
                        Some(self.first_unread_since.map_or(offset, |first| first.min(offset)));
                }
                self.last_unread = self.last_unread.max(Some(offset));
            }
        }
    }
}

/// Lowers each offset to the first record that the table lacks. It reads the table and these partitions once.
pub fn rewind<'a>(
    table: &'a Table,
    rules: &'a Rules,
    topic: &'a dyn Topic,
    registry: Option<&'a dyn Registry>,
    erasures: &'a Erasures,
    resumptions: &'a mut [Resumption],
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        if resumptions.is_empty() {
            return Ok(());
        }
        let options = Options {
            scope: Scope::Whole { recorded: Vec::new() },
            digest_key: blake3::derive_key("towpath table overlap", table.env().uuid().as_bytes()),
            erasures: erasures.clone(),
            scratch: table.catalog().host().cache.clone(),
            progress: Arc::new(|_, _| {}),
        };
        let (history, contents) = (history(table, rules)?, Contents::load(table).await?);
        let info = topic.describe().await?;
        let mut plan = Plan::new(table, &info, &history, rules.file().mode, &options.scope)?;
        for window in &mut plan.windows {
            let end =
                resumptions.iter().find(|it| it.partition == window.partition).map_or(0, |it| it.offset);
            window.offsets = window.log_start.min(end)..end;
            // Rows and records before a move are paired by their content.
            (window.position.first_offset, window.position.first_ordinal) = (i64::MAX, i64::MAX);
        }
        let mut scan = Scan::new(&contents, rules, &history, &options, plan.size(table.status()?.rows))?;
        for window in &mut plan.windows {
            scan.topic(topic, registry, window).await?;
        }
        scan.table(&plan, &mut Recorded::new(Vec::new())).await?;
        let positions = table.state()?.partitions;
        let mut overlaps = BTreeMap::<i32, Overlap>::new();
        while let Some(entries) = scan.spill.pop()? {
            for group in entries.chunk_by(|left, right| left.identity == right.identity) {
                if let Some(position) = positions.get(group[0].partition as usize) {
                    overlaps.entry(group[0].partition).or_default().add(group, position);
                }
            }
            tokio::task::yield_now().await;
        }
        for resumption in resumptions {
            let Overlap { first_unread, last_unread, last_read, first_unread_since, is_same_log } =
                overlaps.remove(&resumption.partition).unwrap_or_default();
            if let Some(window) = plan.windows.get(resumption.partition as usize)
                && (resumption.is_broken || last_unread > last_read)
            {
                // Rows from before a move may have had other rules, and must not make the table repeat a
                // whole log.
                let first_unread = if is_same_log { first_unread_since } else { first_unread };
                // The records after the last row may also be undecodable, or later records of an erased key.
                let after_rows = last_read.map_or(window.log_start, |last| last + 1);
                resumption.offset = first_unread.unwrap_or(resumption.offset).min(after_rows);
                resumption.repeats = last_read >= Some(resumption.offset);
            }
        }
        Ok(())
    })
}
