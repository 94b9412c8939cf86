//! Applies a stricter mask to rows that are already stored.

use std::sync::Arc;

use arrow_array::{Array, RecordBatch};
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::Schema;
use towpath_plans::table::{HEADER_PREFIX, KEY, TableFile, Treatment};

use super::buffers::Buffers;
use super::cell::{Cell, scalar_text};
use super::layout::{KAFKA, Layout, Place, REST, ROOT, Storage};
use super::shape::Leaf;
use super::stored::{checked, children, slots};
use super::{RowsError, Rules};

/// What must still be done to a column's values for the table to obey the mask.
fn remaining(rules: &Rules, layout: &Layout, place: &Place) -> Treatment {
    if place.is_reserved && place.paths[0] != REST {
        return Treatment::Keep;
    }
    let wanted = place.paths.iter().map(|path| rules.file().treatment(path)).min().unwrap_or(Treatment::Drop);
    if wanted == Treatment::Hash && layout.leaf(place.column) == Some(Leaf::Hash) {
        Treatment::Keep
    } else {
        wanted
    }
}

/// The fields that have a column although the mask drops them, or a plain column although the mask hashes
/// them.
pub fn mask_violations(rules: &Rules, schema: &Schema) -> Vec<String> {
    let layout = Layout::of(schema, 0);
    let places =
        layout.places().into_iter().filter(|place| remaining(rules, &layout, place) != Treatment::Keep);
    places.map(|place| place.paths[0].clone()).collect()
}

/// A column has the values of all names that its field has had, and a row does not say which name its record
/// used. A stricter mask that treats the names differently would either keep values that it hides, or destroy
/// values that it allows.
pub(crate) fn check_renamed(applied: &TableFile, file: &TableFile, schema: &Schema) -> Result<(), RowsError> {
    for Place { paths, .. } in Layout::of(schema, 0).places() {
        if paths.iter().any(|path| file.treatment(path) > applied.treatment(path))
            && paths.iter().any(|path| file.treatment(path) != file.treatment(&paths[0]))
        {
            let names = paths.join(" and ");
            return Err(RowsError::new(
                format!(
                    "{names} share a column because the field was renamed, but the mask treats them differently"
                ),
                format!("put {names} in the same list of the mask, or in none"),
            ));
        }
    }
    Ok(())
}

pub struct Restriction {
    applied: TableFile,
    rules: Rules,
    /// A column has the same index in both layouts.
    before: Layout,
    after: Layout,
    treatments: Vec<Treatment>,
    headers: Option<usize>,
    schema: Arc<Schema>,
}

impl Restriction {
    /// `applied` is the file that the stored rows obey.
    pub fn new(
        applied: &TableFile,
        rules: &Rules,
        schema: &Schema,
        last_column_id: i32,
    ) -> Result<Restriction, RowsError> {
        check_renamed(applied, rules.file(), schema)?;
        let before = Layout::of(schema, last_column_id);
        let mut after = before.clone();
        let mut treatments = vec![Treatment::Keep; before.columns.len()];
        for place in before.places() {
            treatments[place.column] = remaining(rules, &before, &place);
        }
        // A column whose type changes needs a new ID. So does a list or map of it, because readers match
        // those by their own ID.
        let mut is_replaced = vec![false; treatments.len()];
        for (index, column) in after.columns.iter_mut().enumerate().rev() {
            let count = column.children.len();
            column.children.retain(|child| treatments[*child] != Treatment::Drop);
            let is_struct = column.storage == Storage::Struct;
            if column.children.len() < count && (column.children.is_empty() || !is_struct) {
                treatments[index] = Treatment::Drop;
            } else if treatments[index] == Treatment::Hash {
                if let Some(leaf) = before.leaf(index) {
                    column.origin.add_hashed(leaf);
                }
                column.storage = Storage::Leaf(Leaf::Hash);
                is_replaced[index] = true;
            } else if !is_struct {
                is_replaced[index] = column.children.iter().any(|child| is_replaced[*child]);
            }
        }
        for (index, column) in after.columns.iter_mut().enumerate() {
            if is_replaced[index] {
                after.last_id += 1;
                column.id = after.last_id;
                column.children.iter().for_each(|child| is_replaced[*child] = true);
            }
        }
        // The columns of `_kafka` stay, and only lose their values.
        let in_kafka = |name: &str| before.child(before.child(ROOT, KAFKA)?, name);
        for (name, path) in [("key", KEY), ("raw", "_kafka.raw")] {
            if let Some(column) = in_kafka(name) {
                treatments[column] = step(applied, rules, path);
            }
        }
        let (headers, schema) = (in_kafka("headers"), Arc::new(after.schema()?));
        Ok(Restriction {
            applied: applied.clone(),
            rules: rules.clone(),
            before,
            after,
            treatments,
            headers,
            schema,
        })
    }

    pub fn schema(&self) -> Arc<Schema> {
        self.schema.clone()
    }

    pub fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, RowsError> {
        let root = checked(&self.before, batch)?;
        let mut out = Buffers::new(&self.rules, self.after.clone());
        for row in 0..batch.num_rows() {
            self.copy(ROOT, &root, row, &mut out, row);
        }
        let arrow = Arc::new(schema_to_arrow_schema(&self.schema).map_err(RowsError::schema)?);
        let columns = out.take(arrow.fields(), batch.num_rows()).map_err(RowsError::schema)?;
        RecordBatch::try_new(arrow, columns).map_err(RowsError::schema)
    }

    fn copy(&self, index: usize, array: &dyn Array, from: usize, out: &mut Buffers, to: usize) {
        let (column, treatment) = (&self.before.columns[index], self.treatments[index]);
        if treatment == Treatment::Drop || array.is_null(from) {
            return;
        }
        if column.children.is_empty() {
            let Some(cell) = Cell::of(array, from) else { return };
            if column.storage != Storage::Leaf(Leaf::Json) || !self.rules.is_masked() {
                out.put_as(treatment, index, to, cell);
            } else if let Some(text) = scalar_text(&cell.text()) {
                out.put_as(
                    treatment,
                    index,
                    to,
                    if treatment == Treatment::Hash { Cell::Bytes(&text) } else { cell },
                );
            }
            return;
        }
        out.open_column(index, to);
        for slot in slots(array, from) {
            if Some(index) == self.headers {
                self.copy_header(index, children(array)[0].as_ref(), slot, out);
                continue;
            }
            let to = if column.storage == Storage::Struct { to } else { out.extend(index) };
            for (child, array) in column.children.iter().zip(children(array)) {
                self.copy(*child, array.as_ref(), slot, out, to);
            }
        }
    }

    fn copy_header(&self, list: usize, headers: &dyn Array, from: usize, out: &mut Buffers) {
        let header = self.before.columns[list].children[0];
        let (&[name_column, value_column], [names, values]) =
            (self.before.columns[header].children.as_slice(), children(headers))
        else {
            return;
        };
        let Some(name) = Cell::of(names.as_ref(), from) else { return };
        let treatment = step(
            &self.applied,
            &self.rules,
            &format!("{HEADER_PREFIX}{}", String::from_utf8_lossy(&name.text())),
        );
        if treatment != Treatment::Drop {
            let to = out.extend(list);
            out.open_column(header, to);
            out.set(name_column, to, name);
            if let Some(value) = Cell::of(values.as_ref(), from) {
                out.put_as(treatment, value_column, to, value);
            }
        }
    }
}

/// The schema does not say whether the key or a header is hashed already, but the applied file does.
fn step(applied: &TableFile, rules: &Rules, path: &str) -> Treatment {
    match rules.file().treatment(path) {
        Treatment::Hash if applied.treatment(path) != Treatment::Keep => Treatment::Keep,
        wanted => wanted,
    }
}
