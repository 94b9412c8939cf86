//! Applies changed rules to a table's existing rows.

use arrow_array::RecordBatch;
use futures::future::BoxFuture;
use iceberg::spec::Operation;
use serde::{Deserialize, Serialize};
use towpath_plans::table::{TableFile, Treatment};

use super::history::{History, RulesVersion};
use super::orphans::{obstacles, purge, undeleted};
use super::rewrite::{Contents, Rewrite};
use crate::erasure::Erasures;
use crate::rows::Restriction;
use crate::snapshot::Change;
use crate::{Error, Finding, Result, Table, Writer};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remasked {
    /// The columns that the table no longer has.
    pub dropped: Vec<String>,
    pub hashed: Vec<String>,
    pub files_rewritten: u64,
    pub objects_deleted: u64,
    /// Why unmasked files remain. The next call tries again to delete them.
    pub obstacles: Vec<Finding>,
}

/// Records the writer's rules, and must succeed before the writer's first round. If the mask is stricter than
/// before, it rewrites every file and deletes the earlier files. Returns `None` if there was nothing to
/// rewrite or delete.
pub fn apply_mask<'a>(
    writer: &'a mut Writer,
    erasures: &'a Erasures,
) -> BoxFuture<'a, Result<Option<Remasked>>> {
    Box::pin(async move {
        let table = writer.table().await?;
        let (mut history, file) = (History::of(&table)?, writer.rules().file().clone());
        let applied = history.rules.last().map(|version| version.file.clone());
        let mut done = Remasked::default();
        match applied {
            Some(applied) if applied.rules_hash() == file.rules_hash() => {}
            Some(applied) => {
                let change = file
                    .change_from(&applied)
                    .map_err(|conflict| Error::rejected(conflict.message, conflict.fix))?;
                for version in &mut history.rules {
                    version.file = version.file.restricted_by(&file);
                }
                if change.wider {
                    history.rules.iter_mut().for_each(|version| version.file.forget_dropped_columns());
                    let state = table.state()?;
                    let from_ordinals =
                        state.partitions.iter().map(|position| position.next_ordinal).collect();
                    history.rules.push(RulesVersion {
                        file,
                        from_ordinals,
                        from_offsets: state.next_offsets(),
                    });
                }
                if change.stricter {
                    history.revision += 1;
                    history.unmasked_before = Some(table.metadata().next_sequence_number());
                    history.masked_ms = table.env().now_ms();
                    done = restrict(writer, &table, &applied, &history, erasures).await?;
                } else {
                    history.save(writer).await?;
                }
            }
            None => {
                history.rules.push(RulesVersion {
                    file,
                    from_ordinals: Vec::new(),
                    from_offsets: Vec::new(),
                });
                history.save(writer).await?;
            }
        }
        let Some(clean_from) = history.unmasked_before.take() else { return Ok(None) };
        // A purge ends time travel and long queries, so it is not repeated while it cannot succeed.
        writer.release();
        let table = writer.table().await?;
        done.obstacles = obstacles(writer, &table, clean_from)?;
        if done.obstacles.is_empty() || done.files_rewritten > 0 {
            let purged = purge(writer, clean_from, &|_| true).await?;
            (done.objects_deleted, done.obstacles) = (purged.objects_deleted, purged.obstacles);
        }
        if done.obstacles.is_empty() {
            done.obstacles.extend(undeleted(writer, history.masked_ms).await?);
        }
        if done.obstacles.is_empty() {
            history.save(writer).await?;
        }
        Ok(Some(done))
    })
}

/// The schema and all files change in one snapshot, so no value is hashed twice after a crash.
async fn restrict(
    writer: &mut Writer,
    table: &Table,
    applied: &TableFile,
    history: &History,
    erasures: &Erasures,
) -> Result<Remasked> {
    let (rules, before) = (writer.rules().clone(), table.schema());
    let restriction = Restriction::new(applied, &rules, before, table.metadata().last_column_id())?;
    let after = restriction.schema();
    // Pending erasures come first, because they may be unable to recognize the masked rows.
    let transform = |batch: RecordBatch| -> Result<RecordBatch> {
        Ok(restriction.apply(&erasures.retain(&rules, before, batch)?)?)
    };
    let contents = Contents::load(table).await?;
    let mut rewrite = Rewrite::new(&contents, &rules);
    rewrite.schema = after.clone();
    for live in &contents.data {
        erasures.learn_file(table, &rules, live.file.file_path(), live.file.file_size_in_bytes()).await?;
        rewrite.replace(&contents, &[live], &transform).await?;
    }
    let mut done = Remasked { files_rewritten: rewrite.files_read, ..Remasked::default() };
    done.dropped.extend(
        before.field_id_to_name_map().values().filter(|name| after.field_by_name(name).is_none()).cloned(),
    );
    done.dropped.sort();
    if let Some(mask) = &rules.file().mask {
        done.hashed
            .extend(mask.hash.iter().filter(|path| applied.treatment(path) == Treatment::Keep).cloned());
    }
    let change = Change {
        operation: Operation::Overwrite,
        schema: (after.as_struct() != before.as_struct()).then_some(after),
        properties: history.properties()?,
        ..Change::default()
    };
    rewrite.commit(writer, contents, "mask", change).await?;
    Ok(done)
}
