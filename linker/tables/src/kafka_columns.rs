//! Selects rows by the columns of the struct `_kafka`.

use arrow_array::cast::AsArray;
use arrow_array::{Array, BooleanArray, RecordBatch, TimestampMicrosecondArray};

use crate::{Error, Result};

pub(crate) fn column<'a, A: Array + 'static>(batch: &'a RecordBatch, name: &str) -> Result<&'a A> {
    let found = batch.column_by_name("_kafka").and_then(|kafka| kafka.as_struct_opt()?.column_by_name(name));
    found.and_then(|array| array.as_any().downcast_ref()).ok_or_else(|| {
        Error::rejected(
            format!("the column _kafka.{name} was removed or changed outside Towpath"),
            "restore the table's previous schema",
        )
    })
}

pub(crate) fn timestamps_ms(batch: &RecordBatch) -> Result<Vec<Option<i64>>> {
    let micros = column::<TimestampMicrosecondArray>(batch, "timestamp")?;
    Ok(micros.iter().map(|micros| Some(micros? / 1000)).collect())
}

pub(crate) fn filter(batch: &RecordBatch, keep: Vec<bool>) -> Result<RecordBatch> {
    Ok(arrow_select::filter::filter_record_batch(batch, &BooleanArray::from(keep))?)
}
