//! Shows what a table file makes of sampled records, and rejects rules that match no field.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::{Array, StructArray};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use towpath_plans::model::near_miss;
use towpath_plans::table::{
    Format, HEADER_PREFIX, KEY, PartitionField, TableFile, Transform, Treatment, other_images,
};

use super::cell::{Cell, float_json};
use super::decoders::UNTITLED;
use super::exposure::{Copies, kept_images};
use super::json::connect::are_envelopes;
use super::json::scalars::is_number;
use super::layout::{Layout, ROOT, Storage, primitive_of};
use super::logical::{Logical, Typing};
use super::misfits::describe_misfits;
use super::shape::{Leaf, Shape, join};
use super::stored::{children, slots};
use super::{Findings, Pushed, Record, Registry, RowBuilder, RowsError, Rules};
use crate::Table;

const ROWS_SHOWN: usize = 5;
const ROWS_COMPARED: usize = 100;
const FIELDS_SHOWN: usize = 20;

#[derive(Clone, Debug)]
pub struct Preview {
    /// The path and type of each column.
    pub columns: Vec<(String, String)>,
    /// The first rows, masked, without their null fields.
    pub rows: Vec<Value>,
    pub event_types: BTreeSet<String>,
    pub findings: Findings,
    /// What queries would miss or misread.
    pub warnings: Vec<String>,
    /// See [`Copies::usual`].
    pub(super) copies: BTreeSet<(String, String)>,
}

/// Rules that the `applied` file has already are not checked again, because their fields may no longer occur
/// in the sample. The same applies to the renamed fields of an existing `table`.
pub async fn preview(
    rules: &Rules,
    applied: Option<&TableFile>,
    table: Option<&Table>,
    sample: &[Record<'_>],
    registry: Option<&dyn Registry>,
) -> Result<Preview, RowsError> {
    let file = rules.file();
    if file.format == Format::Registry && registry.is_none() {
        return Err(RowsError::new(
            format!("table {} has format registry, but its cluster has no schema registry", file.table),
            "list `columns` for JSON, set `format: raw`, or add the registry to the cluster's configuration",
        ));
    }
    let (builder, preview) =
        decode_sample(rules, sample, registry, table.map_or(Typing::Declared, Table::typing)).await?;
    let shapes = builder.decoders.shapes();
    // The fields of an empty topic are unknown. A mistyped rule then drops its field, which the table
    // reports.
    if !shapes.is_empty() {
        let fields = shapes
            .into_iter()
            .flat_map(Shape::leaves)
            .map(|leaf| (leaf.path.as_str(), leaf.treatment))
            .collect();
        check_mask(file, applied, &table.map(Table::renamed_fields).unwrap_or_default(), &fields)?;
        for path in file.erase.columns() {
            if applied.is_none_or(|applied| applied.erase.columns().all(|earlier| earlier != path)) {
                check_erasure(path, &builder.out.layout, &fields)?;
            }
        }
        if applied.is_none() {
            file.partition_by.iter().try_for_each(|field| check_partition(field, &builder.out.layout))?;
        }
    }
    Ok(preview)
}

pub(super) async fn decode_sample(
    rules: &Rules,
    sample: &[Record<'_>],
    registry: Option<&dyn Registry>,
    typing: Typing,
) -> Result<(RowBuilder, Preview), RowsError> {
    let mut builder = RowBuilder::blank(rules, &rules.file().cluster, typing)?;
    let mut rows = Vec::new();
    let mut copies = Copies::default();
    let stride = sample.len().div_ceil(ROWS_COMPARED);
    for (index, record) in sample.iter().enumerate() {
        loop {
            match (builder.push(record), registry) {
                (Pushed::NeedsSchema(id), Some(registry)) => {
                    let schema = registry.schema(id).await?;
                    builder.learn(id, schema.as_ref());
                }
                (Pushed::NeedsSchema(id), None) => builder.learn(id, None),
                (pushed, _) => {
                    builder.out.findings.invalid += u64::from(matches!(pushed, Pushed::Halt(_)));
                    break;
                }
            }
        }
        if (rows.len() < ROWS_SHOWN || index % stride == 0) && builder.rows() > 0 {
            let root = StructArray::from(builder.take()?.batch);
            copies.add_row(rules, &builder.out.layout, &root);
            if rows.len() < ROWS_SHOWN {
                rows.push(render(&builder.out.layout, ROOT, &root, 0));
            }
        } else {
            builder.discard();
        }
    }
    let schema = builder.schema()?;
    let mut warnings = describe_misfits(&builder.findings().misfits.named(&schema), 0);
    if rules.file().format == Format::Json && are_envelopes(sample.iter().filter_map(|record| record.value)) {
        warnings.push(
            "the values have Kafka Connect's schema and payload; a new table with `format: connect` decodes their decimals and times"
                .to_owned(),
        );
    }
    let copies = copies.usual();
    warnings.extend(mask_warnings(rules.file(), &copies, &builder.decoders.event_types()));
    let leaves = Vec::from_iter(builder.decoders.shapes().into_iter().flat_map(Shape::leaves));
    if rules.file().format == Format::Json {
        warnings.extend(digits_read_as_base64(&leaves, sample));
    }
    if typing == Typing::Original {
        warnings.extend(mixed_units(&leaves));
    }
    let preview = Preview {
        copies,
        warnings,
        columns: describe(&builder.out.layout),
        rows,
        event_types: builder.decoders.event_types(),
        findings: builder.findings().clone(),
    };
    Ok((builder, preview))
}

fn mask_warnings(
    file: &TableFile,
    copies: &BTreeSet<(String, String)>,
    event_types: &BTreeSet<String>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let Some(mask) = &file.mask else { return warnings };
    if !mask.hash.is_empty() {
        for (hashed, kept) in kept_images(mask).union(copies) {
            warnings.push(format!(
                "the mask hashes {hashed}, but {kept} has its values in clear; hash or drop that field too"
            ));
        }
    }
    if file.erase.columns().all(|path| file.treatment(path) == Treatment::Drop) {
        warnings.push(format!("no row can be erased, because the mask drops {}; set erase.column to a field that the mask lists", file.erase.named()));
    }
    if mask.event_types.contains(UNTITLED) {
        warnings.push("the mask keeps its fields in every schema without a name; name the schemas if the topic can have several event types".to_owned());
    } else if (file.keeps_any_event_type() || !mask.event_types.is_empty())
        && event_types.iter().any(|name| name.starts_with(UNTITLED))
    {
        warnings.push("a schema without a name becomes an unlisted event type when its fields change; name the schemas, or set `invalid: halt`".to_owned());
    }
    warnings
}

/// `"1999"` is also the Base64 of a negative number, so only a majority of such values shows a wrong type.
fn digits_read_as_base64(leaves: &[&Shape], sample: &[Record<'_>]) -> Vec<String> {
    let decimals = leaves.iter().filter(|leaf| matches!(leaf.logical, Some(Logical::Decimal { .. })));
    let mut majorities = BTreeMap::from_iter(decimals.map(|leaf| (leaf.path.clone(), 0)));
    if majorities.is_empty() {
        return Vec::new();
    }
    for document in sample.iter().filter_map(|record| serde_json::from_slice::<Value>(record.value?).ok()) {
        let mut pending = vec![(String::new(), &document)];
        while let Some((path, value)) = pending.pop() {
            match (value, majorities.get_mut(&path)) {
                (Value::Object(fields), _) => {
                    pending.extend(fields.iter().map(|(name, field)| (join(&path, name), field)))
                }
                (Value::Array(items), _) => pending.extend(items.iter().map(|item| (path.clone(), item))),
                (Value::String(text), Some(majority)) => *majority += if is_number(text) { 1 } else { -1 },
                _ => {}
            }
        }
    }
    majorities.retain(|_, majority| *majority > 0);
    let warning =
        |path| format!("most values of {path} are digits, which decimal_base64 misreads; use decimal");
    majorities.keys().map(warning).collect()
}

fn mixed_units(leaves: &[&Shape]) -> Vec<String> {
    let mut units: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for leaf in leaves.iter().filter(|leaf| leaf.treatment == Treatment::Keep) {
        units.entry(&leaf.path).or_default().extend(leaf.unit);
    }
    units.retain(|_, units| units.len() > 1);
    let warning = |path| format!("{path} has several units in one column; a new table separates them");
    units.keys().map(warning).collect()
}

fn check_mask(
    file: &TableFile,
    applied: Option<&TableFile>,
    renamed: &[String],
    fields: &BTreeMap<&str, Treatment>,
) -> Result<(), RowsError> {
    for path in file.allowed().filter(|path| *path != KEY && !path.starts_with(HEADER_PREFIX)) {
        let was_applied = applied.is_some_and(|applied| applied.allowed().any(|earlier| earlier == path));
        match fields.get(path.as_str()) {
            None if !was_applied && !renamed.contains(path) => {
                return Err(no_field("the mask", path, fields.keys().copied().collect()));
            }
            Some(Treatment::Drop) => {
                let message = format!("the mask lists {path}, but drops the keys or the values of its map");
                return Err(RowsError::new(message, "list both MAP.key and MAP.value"));
            }
            _ => {}
        }
    }
    for column in file.erase.columns() {
        if let Some(other) =
            other_images(column).iter().find(|it| fields.get(it.as_str()) == Some(&Treatment::Drop))
        {
            return Err(RowsError::new(
                format!("erasure also matches {other}, which the mask drops"),
                format!("list {other} beside {column}"),
            ));
        }
    }
    Ok(())
}

fn check_erasure(path: &str, layout: &Layout, fields: &BTreeMap<&str, Treatment>) -> Result<(), RowsError> {
    let places = layout.places_of(path);
    if places.is_empty() {
        return Err(no_field("erase.column", path, fields.keys().copied().collect()));
    }
    if places.iter().any(|place| place.is_repeated) {
        return Err(RowsError::new(
            format!("erase.column {path} is in a list or map"),
            "name a field that a record has once",
        ));
    }
    Ok(())
}

fn check_partition(field: &PartitionField, layout: &Layout) -> Result<(), RowsError> {
    let path = if layout.lowers_names { field.column.to_lowercase() } else { field.column.clone() };
    let column = path.split('.').try_fold(ROOT, |parent, name| {
        layout.child(parent, name).filter(|_| layout.columns[parent].storage == Storage::Struct)
    });
    let Some(leaf) = column.and_then(|column| layout.leaf(column)) else {
        let columns = describe(layout);
        let single = columns.iter().map(|(path, _)| path.as_str()).filter(|path| !path.contains('['));
        return Err(no_field("partition_by", &field.column, single.collect()));
    };
    let applies = match leaf {
        _ if field.transform == Transform::Identity => true,
        Leaf::Boolean | Leaf::Float | Leaf::Double => false,
        Leaf::Timestamp { .. } => !matches!(field.transform, Transform::Truncate(_)),
        Leaf::Date => !matches!(field.transform, Transform::Truncate(_) | Transform::Hour),
        _ => !field.transform.is_temporal(),
    };
    if applies {
        return Ok(());
    }
    let message = format!("cannot partition by {field}, because the column has the type {}", leaf.name());
    Err(RowsError::new(message, "choose another transform or column"))
}

fn no_field(rule: &str, path: &str, mut fields: Vec<&str>) -> RowsError {
    let prefix = format!("{path}.");
    let inside: Vec<&str> =
        fields.iter().copied().filter(|field| field.starts_with(&prefix)).take(FIELDS_SHOWN).collect();
    if !inside.is_empty() {
        let message = format!("{rule} names {path}, which contains other fields");
        return RowsError::new(message, format!("name single fields: {}", inside.join(", ")));
    }
    let nearest = near_miss(path, &fields);
    fields.truncate(FIELDS_SHOWN);
    let fix = match nearest {
        Some(name) => format!("did you mean {name:?}?"),
        None if fields.is_empty() => "add the field to `columns`".to_owned(),
        None => format!("name a field of the table, such as {}", fields.join(", ")),
    };
    RowsError::new(format!("{rule} names {path}, which matches no field"), fix)
}

pub(super) fn describe(layout: &Layout) -> Vec<(String, String)> {
    let described = layout.places().into_iter().filter_map(|place| {
        let (mut path, mut parent) = (String::new(), &layout.columns[ROOT]);
        for position in place.route {
            let column = &layout.columns[parent.children[position]];
            path = match parent.storage {
                Storage::List => format!("{path}[]"),
                Storage::Map => format!("{path}[].{}", column.name),
                _ => join(&path, &column.name),
            };
            parent = column;
        }
        Some(match layout.leaf(place.column)? {
            leaf @ (Leaf::Hash | Leaf::Json) => (path, format!("string ({})", leaf.name())),
            leaf => (path, primitive_of(leaf).to_string()),
        })
    });
    described.collect()
}

pub(super) fn render(layout: &Layout, index: usize, array: &dyn Array, at: usize) -> Value {
    let column = &layout.columns[index];
    let child = |position: usize, slot: usize| {
        render(layout, column.children[position], children(array)[position].as_ref(), slot)
    };
    let time = |micros: i128| OffsetDateTime::from_unix_timestamp_nanos(micros * 1_000).ok();
    match (&column.storage, Cell::of(array, at)) {
        _ if array.is_null(at) => Value::Null,
        (Storage::Struct, _) => {
            let fields = column.children.iter().enumerate();
            let named =
                fields.map(|(position, field)| (layout.columns[*field].name.clone(), child(position, at)));
            named.filter(|(_, value)| !value.is_null()).collect()
        }
        (Storage::List, _) => slots(array, at).map(|slot| child(0, slot)).collect(),
        (Storage::Map, _) => {
            let text = |key: Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            slots(array, at).map(|slot| (text(child(0, slot)), child(1, slot))).collect()
        }
        (Storage::Leaf(Leaf::Timestamp { .. }), Some(Cell::Integer(micros))) => time(micros.into())
            .and_then(|time| time.format(&Rfc3339).ok())
            .map_or(Value::from(micros), Value::from),
        (Storage::Leaf(Leaf::Date), Some(Cell::Integer(days))) => time(i128::from(days) * 86_400_000_000)
            .map_or(Value::from(days), |time| time.date().to_string().into()),
        (_, Some(Cell::Boolean(value))) => value.into(),
        (_, Some(Cell::Integer(value))) => value.into(),
        (_, Some(Cell::Float(value))) => float_json(value),
        (_, Some(cell)) => {
            let text = String::from_utf8(cell.text().into_owned());
            text.unwrap_or_else(|binary| format!("0x{}", hex::encode(binary.as_bytes()))).into()
        }
        (_, None) => Value::Null,
    }
}
