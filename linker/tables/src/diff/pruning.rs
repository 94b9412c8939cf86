//! Checks the metadata by which readers skip files. If it is wrong, a query misses rows that a full scan
//! returns.

use std::collections::HashMap;

use arrow_array::{ArrayRef, RecordBatch};
use iceberg::arrow::arrow_primitive_to_literal;
use iceberg::arrow::record_batch_projector::RecordBatchProjector;
use iceberg::metadata_columns::delete_file_path_field;
use iceberg::spec::{
    DataFile, Datum, FieldSummary, Literal, NestedFieldRef, PartitionField, PrimitiveLiteral, Transform, Type,
};
use iceberg::transform::create_transform_function;

use crate::calendar::{DAY_MICROS, Day, HOUR_MICROS};
use crate::maintenance::rewrite::Contents;
use crate::table::LiveFile;
use crate::{Error, Result, Table};

/// What a manifest states about the rows of one data file.
pub(super) struct Claims<'a> {
    file: &'a DataFile,
    partition_fields: &'a [PartitionField],
    columns: Vec<NestedFieldRef>,
    projector: RecordBatchProjector,
}

impl<'a> Claims<'a> {
    pub fn new(table: &'a Table, live: &'a LiveFile) -> Result<Claims<'a>> {
        let (schema, file, partition_fields) =
            (table.schema(), &live.file, partition_fields(table, live.spec_id)?);
        let described = file
            .lower_bounds()
            .keys()
            .chain(file.upper_bounds().keys())
            .chain(file.null_value_counts().keys());
        let mut ids =
            Vec::from_iter(described.copied().chain(partition_fields.iter().map(|field| field.source_id)));
        ids.sort_unstable();
        ids.dedup();
        // A filter cannot refer to a dropped column, or to one in a list or a map.
        ids.retain(|id| schema.accessor_by_field_id(*id).is_some());
        let columns = ids.iter().filter_map(|id| schema.field_by_id(*id).cloned()).collect();
        Ok(Claims {
            file,
            partition_fields,
            columns,
            projector: RecordBatchProjector::from_iceberg_schema(schema.clone(), &ids)?,
        })
    }

    /// Names a claim that a row contradicts.
    pub fn check(&self, batch: &RecordBatch) -> Result<Option<String>> {
        for (column, array) in self.columns.iter().zip(self.projector.project_column(batch.columns())?) {
            let (id, name, values) = (column.id, &column.name, literals(&array, &column.field_type)?);
            let bounds = Bounds::of(self.file, id);
            if !values.iter().flatten().all(|value| bounds.contain(value)) {
                return Ok(Some(format!("the bounds of {name}")));
            }
            if let Some(nulls) = self.file.null_value_counts().get(&id) {
                // Iceberg's Java writer does not count a floating-point field of a null struct, so no rewrite
                // would pass.
                let denies_nulls = *nulls == 0 && !array.data_type().is_floating();
                let denies_values = self.file.value_counts().get(&id) == Some(nulls);
                if values.iter().any(|value| if value.is_some() { denies_values } else { denies_nulls }) {
                    return Ok(Some(format!("the null count of {name}")));
                }
            }
            for (field, stated) in self.partition_fields.iter().zip(self.file.partition().iter()) {
                if field.source_id != id || matches!(field.transform, Transform::Void | Transform::Unknown) {
                    continue;
                }
                let stated = stated.and_then(Literal::as_primitive_literal).map(promoted);
                if transformed(field.transform, &array, &column.field_type)?
                    .iter()
                    .any(|value| *value != stated)
                {
                    return Ok(Some(format!("the partition value {}", field.name)));
                }
            }
        }
        Ok(None)
    }
}

/// Returns the URL and the wrong claim of the manifests and delete files that readers would skip. It checks
/// the manifests with a sequence number above `after`.
pub(super) async fn check_manifests(
    contents: &Contents,
    after: Option<i64>,
) -> Result<Vec<(String, String)>> {
    let (table, mut wrong) = (&contents.table, Vec::new());
    let data: HashMap<&str, &LiveFile> =
        contents.data.iter().map(|live| (live.file.file_path(), live)).collect();
    for manifest in table.current_manifests().await? {
        if Some(manifest.sequence_number) <= after {
            continue;
        }
        let files = table.entries(&manifest).await?;
        let summaries = manifest.partitions.iter().flatten();
        for (index, (field, summary)) in
            partition_fields(table, manifest.partition_spec_id)?.iter().zip(summaries).enumerate()
        {
            let Some(source) = table.schema().field_by_id(field.source_id) else { continue };
            let kind = field.transform.result_type(&source.field_type)?;
            if !files
                .iter()
                .all(|live| admits(summary, &kind, live.file.partition().iter().nth(index).flatten()))
            {
                wrong.push((manifest.manifest_path.clone(), format!("the range of {}", field.name)));
            }
        }
        for live in files.iter().filter(|live| !live.is_data()) {
            let bounds = Bounds::of(&live.file, delete_file_path_field().id);
            let applies = |url: &String| {
                bounds.contain(&PrimitiveLiteral::String(url.clone()))
                    && data.get(url.as_str()).is_none_or(|target| partition(target) == partition(live))
            };
            if !contents.deletes.targets(live.file.file_path()).iter().all(applies) {
                wrong.push((live.file.file_path().to_owned(), "the scope of the deletes".to_owned()));
            }
        }
    }
    Ok(wrong)
}

fn admits(summary: &FieldSummary, kind: &Type, value: Option<&Literal>) -> bool {
    let Some(value) = value.and_then(Literal::as_primitive_literal) else { return summary.contains_null };
    let [lower, upper] = [&summary.lower_bound, &summary.upper_bound].map(|bytes| {
        let bound = Datum::try_from_bytes(bytes.as_ref()?, kind.as_primitive_type()?.clone()).ok()?;
        Some(promoted(bound.literal().clone()))
    });
    // A summary without bounds states that all values are null or NaN.
    value.is_nan() || (lower.is_some() && Bounds { lower, upper }.contain(&promoted(value)))
}

struct Bounds {
    lower: Option<PrimitiveLiteral>,
    upper: Option<PrimitiveLiteral>,
}

impl Bounds {
    fn of(file: &DataFile, id: i32) -> Bounds {
        let [lower, upper] = [file.lower_bounds(), file.upper_bounds()].map(|all| {
            all.get(&id).filter(|bound| !bound.is_nan()).map(|bound| promoted(bound.literal().clone()))
        });
        Bounds { lower, upper }
    }

    fn contain(&self, value: &PrimitiveLiteral) -> bool {
        value.is_nan()
            || (self.lower.as_ref().is_none_or(|lower| lower <= value)
                && self.upper.as_ref().is_none_or(|upper| value <= upper))
    }
}

fn partition_fields(table: &Table, spec_id: i32) -> Result<&[PartitionField]> {
    let spec = table.metadata().partition_spec_by_id(spec_id);
    Ok(spec.ok_or_else(|| Error::malformed("a manifest has an unknown partition spec"))?.fields())
}

fn partition(live: &LiveFile) -> (i32, Vec<Option<PrimitiveLiteral>>) {
    let values = live.file.partition().iter().map(|value| value?.as_primitive_literal().map(promoted));
    (live.spec_id, values.collect())
}

/// Shares only the calendar with the writer.
fn transformed(transform: Transform, array: &ArrayRef, kind: &Type) -> Result<Vec<Option<PrimitiveLiteral>>> {
    let is_timestamp = matches!(array.data_type(), arrow_schema::DataType::Timestamp(..));
    let unit = match transform {
        Transform::Hour if is_timestamp => HOUR_MICROS,
        Transform::Day | Transform::Month | Transform::Year if is_timestamp => DAY_MICROS,
        Transform::Month | Transform::Year => 1,
        _ => {
            let values = create_transform_function(&transform)?.transform(array.clone())?;
            return literals(&values, &transform.result_type(kind)?);
        }
    };
    let mut values = literals(array, kind)?;
    for value in values.iter_mut().flatten() {
        if let PrimitiveLiteral::Long(time) = value {
            let units = time.div_euclid(unit);
            *time = match transform {
                Transform::Month => Day::of(units).months_since_1970(),
                Transform::Year => Day::of(units).years_since_1970(),
                _ => units,
            };
        }
    }
    Ok(values)
}

fn literals(array: &ArrayRef, kind: &Type) -> Result<Vec<Option<PrimitiveLiteral>>> {
    let values = arrow_primitive_to_literal(array, kind)?.into_iter();
    Ok(values.map(|value| value?.as_primitive_literal().map(promoted)).collect())
}

/// A manifest has the types that its columns had when it was written.
fn promoted(value: PrimitiveLiteral) -> PrimitiveLiteral {
    match value {
        PrimitiveLiteral::Int(value) => PrimitiveLiteral::Long(value.into()),
        PrimitiveLiteral::Float(value) => PrimitiveLiteral::Double(f64::from(value.0).into()),
        other => other,
    }
}
