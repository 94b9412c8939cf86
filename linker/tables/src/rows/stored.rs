//! Finds the values of a field in stored rows, whichever columns it has had.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, RecordBatch, StructArray};
use arrow_schema::DataType;
use iceberg::spec::Schema;
use serde_json::value::RawValue;
use towpath_plans::table::{Erase, HEADER_PREFIX, other_images};

use super::RowsError;
use super::cell::{Cell, scalar_text};
use super::json::from_string;
use super::layout::{KAFKA, Layout, Place, REST, ROOT};
use super::shape::Leaf;

/// The names of the branches that an identifier gets when its Avro type becomes a union.
const BRANCHES: [&str; 4] = [".int", ".long", ".string", ".bytes"];

/// The paths under which rows can have the fields that `erase.column` names.
pub(super) fn identifying_paths<'a>(
    layout: &Layout,
    columns: impl IntoIterator<Item = &'a str>,
) -> Vec<String> {
    let mut paths = Vec::new();
    for column in columns {
        let field = BRANCHES.iter().find_map(|branch| column.strip_suffix(branch)).unwrap_or(column);
        paths.push(field.to_owned());
        paths.extend(other_images(field));
    }
    let branches = paths.iter().flat_map(|path| BRANCHES.map(|branch| format!("{path}{branch}")));
    let known: Vec<String> = layout.places().into_iter().flat_map(|place| place.paths).collect();
    let branches: Vec<String> = branches.filter(|path| known.contains(path)).collect();
    paths.extend(branches);
    paths
}

fn identifying_places<'a>(layout: &Layout, columns: impl IntoIterator<Item = &'a str>) -> Vec<Place> {
    identifying_paths(layout, columns).iter().flat_map(|path| layout.places_of(path)).collect()
}

/// The IDs of all columns that an erasure by this field matches, such as `user_id` and `user_id__string`.
pub fn field_ids(schema: &Schema, column: &str) -> Vec<i32> {
    let layout = Layout::of(schema, 0);
    identifying_places(&layout, [column]).iter().map(|place| layout.columns[place.column].id).collect()
}

pub(crate) fn erase_ids(schema: &Schema, erase: &Erase) -> Vec<i32> {
    erase.columns().flat_map(|column| field_ids(schema, column)).collect()
}

/// The types of an `erase.column` that has only ever had numbers. A hashed decimal is `None` if its scale is
/// unknown.
pub(crate) struct NumericColumn(Vec<Option<Leaf>>);

impl NumericColumn {
    pub fn of(schema: &Schema, erase: &Erase) -> Option<NumericColumn> {
        let (layout, mut leaves) = (Layout::of(schema, 0), Vec::new());
        for place in identifying_places(&layout, erase.columns()) {
            let names = match layout.leaf(place.column)? {
                Leaf::Hash => {
                    Vec::from_iter(layout.columns[place.column].origin.hashed.iter().map(String::as_str))
                }
                decimal @ Leaf::Decimal { .. } => {
                    leaves.push(Some(decimal));
                    continue;
                }
                leaf => vec![leaf.name()],
            };
            for name in names {
                leaves.push(match name {
                    "int" | "long" | "date" | "timestamp" | "timestamptz" => Some(Leaf::Long),
                    "float" | "double" => Some(Leaf::Double),
                    "decimal" => match Vec::from_iter(&layout.columns[place.column].origin.scales)[..] {
                        [&scale] => Some(Leaf::Decimal { precision: 38, scale }),
                        _ => None,
                    },
                    _ => return None,
                });
            }
        }
        (!leaves.is_empty()).then_some(NumericColumn(leaves))
    }

    /// The canonical text of `key` as a value of the column.
    /// `number` is the shortest plain text of `key`. Nothing is rounded, because that could erase another
    /// person.
    pub fn fit(&self, key: &str, number: &str) -> Option<Vec<u8>> {
        self.0.iter().find_map(|leaf| match leaf {
            None => Some(key.as_bytes().to_vec()),
            Some(Leaf::Double) => Some(Cell::Float(number.parse().ok()?).text().into_owned())
                .filter(|text| text == number.as_bytes()),
            Some(leaf) => Some(from_string(*leaf, number)?.text().into_owned()),
        })
    }
}

/// The names of the types that the field has had before hashing.
pub(crate) fn field_types(schema: &Schema, erase: &Erase) -> Vec<String> {
    let layout = Layout::of(schema, 0);
    let types = identifying_places(&layout, erase.columns()).into_iter().flat_map(|place| {
        match layout.leaf(place.column) {
            Some(Leaf::Hash) | None => Vec::from_iter(layout.columns[place.column].origin.hashed.clone()),
            Some(leaf) => vec![leaf.name().to_owned()],
        }
    });
    types.collect()
}

/// The known scales of the field's hashed values, or `None` if no decimal was hashed.
pub(crate) fn hashed_scales(schema: &Schema, erase: &Erase) -> Option<BTreeSet<u8>> {
    let layout = Layout::of(schema, 0);
    let (mut scales, mut has_decimals) = (BTreeSet::new(), false);
    for place in identifying_places(&layout, erase.columns()) {
        let origin = &layout.columns[place.column].origin;
        has_decimals |= origin.hashed.contains("decimal");
        scales.extend(&origin.scales);
        if origin.hashed.contains("int") || origin.hashed.contains("long") {
            scales.insert(0);
        }
    }
    has_decimals.then_some(scales)
}

pub(crate) fn is_from_protobuf(schema: &Schema, erase: &Erase) -> bool {
    let layout = Layout::of(schema, 0);
    identifying_places(&layout, erase.columns())
        .iter()
        .any(|place| !layout.columns[place.column].origin.protobuf.is_empty())
}

pub(crate) fn has_lost_values(schema: &Schema, erase: &Erase) -> bool {
    let layout = Layout::of(schema, 0);
    identifying_places(&layout, erase.columns())
        .iter()
        .any(|place| layout.columns[place.column].origin.has_lost_values)
}

/// All paths of the fields that have had several names.
pub(crate) fn renamed_fields(schema: &Schema) -> Vec<String> {
    let places = Layout::of(schema, 0).places().into_iter();
    places.filter(|place| place.paths.len() > 1).flat_map(|place| place.paths).collect()
}

/// For each row, the texts that an erasure by this field matches.
pub(crate) fn identities(
    schema: &Schema,
    batch: &RecordBatch,
    erase: &Erase,
) -> Result<Vec<Vec<Vec<u8>>>, RowsError> {
    let mut all = vec![Vec::new(); batch.num_rows()];
    for path in identifying_paths(&Layout::of(schema, 0), erase.columns()) {
        all.iter_mut().zip(texts(schema, batch, &path)?).for_each(|(row, texts)| row.extend(texts));
    }
    Ok(all)
}

/// For each row, the canonical texts that it stores for a field, including a value in `_rest`.
pub fn texts(schema: &Schema, batch: &RecordBatch, path: &str) -> Result<Vec<Vec<Vec<u8>>>, RowsError> {
    let layout = Layout::of(schema, 0);
    let root = checked(&layout, batch)?;
    if let Some(name) = path.strip_prefix(HEADER_PREFIX) {
        return Ok((0..batch.num_rows())
            .map(|row| header_texts(batch, row, name).unwrap_or_default())
            .collect());
    }
    let (places, rest) = (layout.places_of(path), batch.column_by_name(REST));
    let of_row = |row: usize| {
        let mut texts = Vec::new();
        for place in &places {
            let is_json = layout.leaf(place.column) == Some(Leaf::Json);
            visit(&root, row, &place.route, &mut |cell| {
                texts.extend(if is_json {
                    scalar_text(&cell.text())
                } else {
                    Some(cell.text().into_owned())
                });
            });
        }
        texts.extend(rest.and_then(|rest| text_in_rest(&Cell::of(rest.as_ref(), row)?.text(), path)));
        texts
    };
    Ok((0..batch.num_rows()).map(of_row).collect())
}

fn header_texts(batch: &RecordBatch, row: usize, name: &str) -> Option<Vec<Vec<u8>>> {
    let list = batch.column_by_name(KAFKA)?.as_struct_opt()?.column_by_name("headers")?.as_ref();
    let [names, values] = children(children(list).first()?.as_ref()) else { return None };
    let text = |array: &ArrayRef, at: usize| Some(Cell::of(array.as_ref(), at)?.text().into_owned());
    let named = slots(list, row).filter(|at| text(names, *at).as_deref() == Some(name.as_bytes()));
    Some(named.filter_map(|at| text(values, at)).collect())
}

pub(super) fn visit(array: &dyn Array, at: usize, route: &[usize], found: &mut dyn FnMut(Cell<'_>)) {
    match route.split_first() {
        None => Cell::of(array, at).into_iter().for_each(found),
        Some((position, route)) => {
            slots(array, at).for_each(|slot| visit(children(array)[*position].as_ref(), slot, route, found))
        }
    }
}

pub(super) fn text_in_rest(json: &[u8], path: &str) -> Option<Vec<u8>> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(json).ok()?;
    fields.iter().find_map(|(name, value)| match path.strip_prefix(name.as_str())? {
        "" => scalar_text(value.get().as_bytes()),
        inner => text_in_rest(value.get().as_bytes(), inner.strip_prefix('.')?),
    })
}

/// The arrays of a struct's fields, a list's elements, or a map's keys and values.
pub(super) fn children(array: &dyn Array) -> &[ArrayRef] {
    match array.data_type() {
        DataType::Struct(_) => array.as_struct().columns(),
        DataType::List(_) => std::slice::from_ref(array.as_list::<i32>().values()),
        DataType::Map(..) => array.as_map().entries().columns(),
        _ => &[],
    }
}

/// The slots in the [`children`] that belong to the slot `at`.
pub(super) fn slots(array: &dyn Array, at: usize) -> Range<usize> {
    let offsets = match array.data_type() {
        _ if array.is_null(at) => return 0..0,
        DataType::List(_) => array.as_list::<i32>().value_offsets(),
        DataType::Map(..) => array.as_map().value_offsets(),
        _ => return at..at + 1,
    };
    offsets[at] as usize..offsets[at + 1] as usize
}

/// Returns the batch as one array, whose [`children`] correspond to those of the layout.
pub(super) fn checked(layout: &Layout, batch: &RecordBatch) -> Result<StructArray, RowsError> {
    fn corresponds(layout: &Layout, column: usize, array: &dyn Array) -> bool {
        let (columns, arrays) = (&layout.columns[column].children, children(array));
        columns.len() == arrays.len()
            && columns.iter().zip(arrays).all(|(column, array)| corresponds(layout, *column, array.as_ref()))
    }
    let root = StructArray::from(batch.clone());
    if corresponds(layout, ROOT, &root) {
        Ok(root)
    } else {
        Err(RowsError::schema("a data file has other columns"))
    }
}
