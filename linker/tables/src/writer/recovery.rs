//! Checks the offsets against the rows, after another program has expired all of Towpath's snapshots.
//!
//! A rollback does not reset the table's properties. Once the history is gone, only the rows show whether
//! there was one.

use arrow_array::{Int32Array, Int64Array};
use futures::TryStreamExt;

use crate::kafka_columns::column;
use crate::maintenance::rewrite::Contents;
use crate::{Result, State, Table, files};

/// The position after the last row of a partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    ordinal: i64,
    offset: i64,
}

/// Returns the state from which the writer neither skips nor repeats a row.
pub(super) async fn verified_state(table: &Table) -> Result<State> {
    let (mut state, contents) = (table.state()?, Contents::load(table).await?);
    let rows: u64 = contents.data.iter().map(|live| contents.rows_in(live)).sum();
    let ends = ends(&contents, state.partitions.len()).await?;
    let has_newest_row = state
        .newest_row
        .is_none_or(|(partition, ordinal)| ends.get(partition).is_some_and(|end| end.ordinal > ordinal));
    // The commits after the newest row can only have removed rows.
    if rows <= state.rows && (has_newest_row || state.rows == 0) {
        return Ok(state);
    }
    // No record after a partition's last row has a row, so reading those records again cannot duplicate one.
    for (partition, (position, end)) in state.partitions.iter_mut().zip(ends).enumerate() {
        if end.ordinal >= position.next_ordinal {
            continue;
        }
        position.last = None;
        (position.next_ordinal, position.next_offset) = if end.ordinal > position.first_ordinal {
            (end.ordinal, end.offset)
        } else {
            (position.first_ordinal, position.first_offset)
        };
        if end.ordinal < position.first_ordinal {
            state.incomplete.insert(partition);
        }
    }
    if state.is_latest {
        // Compaction may have removed the tombstones that were rolled back, however recently the writer read
        // them.
        state.current_ms = 0;
    }
    Ok(state)
}

/// Includes the rows that position deletes hide, because their records have been read too.
async fn ends(contents: &Contents, partitions: usize) -> Result<Vec<End>> {
    let (table, mut ends) = (&contents.table, vec![End::default(); partitions]);
    let schema = files::project(table.schema(), &["_kafka.partition", "_kafka.offset", "_kafka.ordinal"])?;
    for live in &contents.data {
        let mut batches =
            files::read(table, live.file.file_path(), live.file.file_size_in_bytes(), &schema).await?;
        while let Some(batch) = batches.try_next().await? {
            let (offsets, ordinals) =
                (column::<Int64Array>(&batch, "offset")?, column::<Int64Array>(&batch, "ordinal")?);
            for (row, partition) in column::<Int32Array>(&batch, "partition")?.iter().enumerate() {
                if let Some(end) = partition.and_then(|partition| ends.get_mut(partition as usize)) {
                    *end =
                        (*end).max(End { ordinal: ordinals.value(row) + 1, offset: offsets.value(row) + 1 });
                }
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(ends)
}
