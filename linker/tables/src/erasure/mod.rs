//! Removes the rows of given keys from every file of a table, and verifies the result. See
//! docs/guides/masking.md.

mod blind_spots;
mod forms;
mod hashed_spellings;
mod keys;
mod numeric_keys;
mod occurrences;
mod requests;
mod search;
mod spellings;

use std::collections::HashSet;

use arrow_array::RecordBatch;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use iceberg::spec::Operation;
use serde::{Deserialize, Serialize};

pub use numeric_keys::fit_to_column;
pub use requests::{Erasures, Request};
pub use search::{Search, search};

use crate::maintenance::history::History;
use crate::maintenance::rewrite::{Contents, Rewrite};
use crate::maintenance::{can_purge_any, obstacles, purge};
use crate::rows::Rules;
use crate::snapshot::Change;
use crate::table::LiveFile;
use crate::{Finding, Result, Table, Verdict, Writer, files};
use requests::Match;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erased {
    pub rows_removed: u64,
    pub files_rewritten: u64,
    pub snapshots_expired: u64,
    pub objects_deleted: u64,
    pub search: Search,
}

impl Erased {
    fn conclude(&mut self, search: Search, obstacles: Vec<Finding>) {
        self.search = search;
        if self.rows_removed == 0 && self.search.rows > 0 && !self.search.has_identified_rows {
            self.search.findings.push(Finding::inconclusive(
                "no row has a value in erase.column, so no key can match",
                "create a second table whose erase.column names the field that identifies a person",
            ));
            self.search.verdict = Verdict::of(&self.search.findings);
        }
        // A tag is harmless if its files do not contain the keys.
        if self.search.verdict == Verdict::Fail {
            self.search.findings.splice(..0, obstacles);
        }
    }
}

/// After a crash or a failed search, call it again with the same requests.
pub fn erase<'a>(writer: &'a mut Writer, due: &'a Erasures) -> BoxFuture<'a, Result<Erased>> {
    Box::pin(async move {
        writer.release();
        let (mut erased, rules) = (Erased::default(), writer.rules().clone());
        remove_rows(writer, due, &mut erased).await?;
        if erased.files_rewritten == 0 {
            // A purge ends time travel and running queries. That is pointless for a key that the table never
            // had, and for each retry while a tag keeps the key.
            let table = writer.table().await?;
            let (found, suspects) = search::locate(&table, &rules, due).await?;
            if !can_purge_any(&table, &suspects).await? {
                erased.conclude(found, obstacles(writer, &table, i64::MAX)?);
                return Ok(erased);
            }
        }
        let purged = purge(writer, i64::MAX, &|schema| occurrences::has_key_in_schema(due, schema)).await?;
        (erased.snapshots_expired, erased.objects_deleted) =
            (purged.snapshots_expired, purged.objects_deleted);
        erased.conclude(search(&writer.table().await?, &rules, due).await?, purged.obstacles);
        Ok(erased)
    })
}

/// Commits in steps, so that a restart or a conflict does not discard hours of work.
async fn remove_rows(writer: &mut Writer, due: &Erasures, erased: &mut Erased) -> Result<()> {
    let (rules, mut checked) = (writer.rules().clone(), HashSet::new());
    loop {
        let table = writer.table().await?;
        let contents = Contents::load(&table).await?;
        let retain = |batch: RecordBatch| due.retain(&rules, table.schema(), batch);
        let mut rewrite = Rewrite::new(&contents, &rules);
        for live in &contents.data {
            if !rewrite.is_full()
                && checked.insert(live.file.file_path().to_owned())
                && is_affected(&table, &rules, live, due).await?
            {
                rewrite.replace(&contents, &[live], &retain).await?;
            }
        }
        if rewrite.is_empty() {
            return Ok(());
        }
        checked.extend(rewrite.added.iter().map(|file| file.file_path().to_owned()));
        erased.rows_removed += rewrite.rows_removed;
        erased.files_rewritten += rewrite.files_read;
        let mut history = History::of(&table)?;
        history.revision += 1;
        let change = Change {
            operation: Operation::Overwrite,
            properties: history.properties()?,
            ..Change::default()
        };
        rewrite.commit(writer, contents, "erasure", change).await?;
    }
}

/// Ignores position deletes, because a deleted row is still in its file.
async fn is_affected(table: &Table, rules: &Rules, live: &LiveFile, due: &Erasures) -> Result<bool> {
    due.learn_file(table, rules, live.file.file_path(), live.file.file_size_in_bytes()).await?;
    let mut batches =
        files::read(table, live.file.file_path(), live.file.file_size_in_bytes(), table.schema()).await?;
    while let Some(batch) = batches.try_next().await? {
        if due.matches(rules, table.schema(), &batch)?.contains(&Match::Erased) {
            return Ok(true);
        }
        tokio::task::yield_now().await;
    }
    Ok(false)
}

#[cfg(test)]
mod key_tests;
#[cfg(test)]
mod planted_tests;
#[cfg(test)]
mod search_tests;
#[cfg(test)]
pub(crate) mod tests;
