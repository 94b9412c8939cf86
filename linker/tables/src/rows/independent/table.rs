//! Reads stored rows for the diff. Nothing is masked here, so a value that the mask forbids shows as a
//! difference.

use arrow_array::cast::AsArray;
use arrow_array::{Array, RecordBatch};
use iceberg::spec::Schema;

use super::{EVENT_TYPE, Names, Row, Values};
use crate::rows::cell::Cell;
use crate::rows::layout::{KAFKA, Layout, ROOT, Storage};
use crate::rows::stored::{checked, children, slots};
use crate::rows::{Kind, RowsError, Rules, Typing};

/// The other columns of `_kafka` identify the row, or differ between clusters and versions.
const COMPARED: [&str; 5] = ["timestamp", "key", "headers", "kind", "raw"];

/// A row that another program inserted may lack `_kafka`. Its partition, offset and ordinal are then -1.
pub fn read(rules: &Rules, schema: &Schema, batch: &RecordBatch) -> Result<Vec<Row>, RowsError> {
    let layout = Layout::of(schema, 0);
    let (root, names) = (checked(&layout, batch)?, Names::of(&layout, rules));
    let kafka = batch.column_by_name(KAFKA).and_then(|kafka| kafka.as_struct_opt());
    let kafka = kafka.ok_or_else(|| RowsError::schema("the column _kafka is missing"))?;
    let typing = layout.typing();
    let row = |at: usize| {
        let cell = |name: &str| Cell::of(kafka.column_by_name(name)?.as_ref(), at);
        let integer =
            |name: &str| if let Some(Cell::Integer(value)) = cell(name) { Some(value) } else { None };
        let mut values = Values::new(rules);
        visit(&layout, ROOT, &root, at, &mut values);
        if typing == Typing::Declared && matches!(cell("kind"), Some(Cell::Bytes(b"value"))) {
            values.add_named(EVENT_TYPE, cell("event_type").map(|name| name.text().into_owned()));
        }
        Row {
            partition: integer("partition").unwrap_or(-1) as i32,
            offset: integer("offset").unwrap_or(-1),
            ordinal: integer("ordinal").unwrap_or(-1),
            timestamp_ms: integer("timestamp").map(|micros| micros / 1_000),
            kind: match cell("kind") {
                Some(Cell::Bytes(b"value")) => Kind::Value,
                Some(Cell::Bytes(b"tombstone")) => Kind::Tombstone,
                _ => Kind::Invalid,
            },
            key: cell("key").map(|key| key.text().into_owned()),
            fields: values.sorted(),
            names: names.clone(),
        }
    };
    Ok((0..batch.num_rows()).map(row).collect())
}

fn visit(layout: &Layout, index: usize, array: &dyn Array, at: usize, values: &mut Values<'_>) {
    let (column, arrays) = (&layout.columns[index], children(array));
    let child = |position: usize, slot: usize, values: &mut Values<'_>| {
        visit(layout, column.children[position], arrays[position].as_ref(), slot, values);
    };
    match column.storage {
        _ if array.is_null(at) => {}
        Storage::Struct => {
            for (position, field) in column.children.iter().enumerate() {
                let name = layout.columns[*field].first_name();
                if column.name != KAFKA || COMPARED.contains(&name) {
                    values.in_field(name, |values| child(position, at, values));
                }
            }
        }
        Storage::List => {
            values.add_length(slots(array, at).len());
            for (position, slot) in slots(array, at).enumerate() {
                values.in_element(position, |values| child(0, slot, values));
            }
        }
        Storage::Map => {
            values.add_length(slots(array, at).len());
            for slot in slots(array, at) {
                let key = Cell::of(arrays[0].as_ref(), slot).map(Cell::text).unwrap_or_default();
                values.in_stored_entry(&key, |values| child(1, slot, values));
            }
        }
        _ => values.add_stored(
            layout.leaf(index),
            Cell::of(array, at).map(Cell::text).unwrap_or_default().into_owned(),
        ),
    }
}
