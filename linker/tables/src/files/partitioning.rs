//! Binds `partition_by` to a schema, and finds the partition of each row.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, Int32Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrayRef, Int32Array, RecordBatch, StructArray};
use arrow_schema::{DataType, Fields};
use iceberg::arrow::record_batch_projector::RecordBatchProjector;
use iceberg::arrow::{arrow_struct_to_literal, type_to_arrow_type};
use iceberg::spec::{
    Literal, PartitionSpec, PrimitiveType, Schema, Struct, StructType, TableMetadata, Transform, Type,
    UnboundPartitionField, UnboundPartitionSpec,
};
use iceberg::transform::create_transform_function;
use towpath_plans::table::{self, TableFile};

use crate::calendar::{DAY_MICROS, Day, HOUR_MICROS};
use crate::{Error, Result};

/// Iceberg numbers partition fields from 1000.
const NO_PARTITION_FIELD: i32 = 999;

/// The table's spec plus the fields that it lacks, or `None` if it lacks none. A column from a registry
/// schema exists only after its first record, and is bound then.
pub(crate) fn extended_spec(
    file: &TableFile,
    schema: &Arc<Schema>,
    table: Option<&TableMetadata>,
) -> Result<Option<UnboundPartitionSpec>> {
    let bound = table.map_or(&[][..], |table| table.default_partition_spec().fields());
    let mut last_id = table.map_or(0, TableMetadata::last_partition_id).max(NO_PARTITION_FIELD);
    let mut fields: Vec<UnboundPartitionField> = bound.iter().cloned().map(Into::into).collect();
    for wanted in &file.partition_by {
        // In S3 Tables, a column has its field's name in lower case.
        let lowered = || schema.field_by_name(&wanted.column.to_lowercase());
        let Some(source) = schema.field_by_name(&wanted.column).or_else(lowered) else { continue };
        let transform = match wanted.transform {
            table::Transform::Identity => Transform::Identity,
            table::Transform::Year => Transform::Year,
            table::Transform::Month => Transform::Month,
            table::Transform::Day => Transform::Day,
            table::Transform::Hour => Transform::Hour,
            table::Transform::Bucket(count) => Transform::Bucket(count),
            table::Transform::Truncate(width) => Transform::Truncate(width),
        };
        // An operator may have replaced days by hours in the catalog, and a spec cannot have both.
        if fields.iter().any(|field| {
            field.source_id == source.id && field.transform.dedup_name() == transform.dedup_name()
        }) {
            continue;
        }
        use PrimitiveType::{Boolean, Date, Int, Long, String, Timestamp, Timestamptz};
        let result = transform.result_type(&source.field_type);
        let is_supported = matches!(
            result,
            Ok(Type::Primitive(Boolean | Date | Int | Long | String | Timestamp | Timestamptz))
        );
        if !is_supported || schema.accessor_by_field_id(source.id).is_none() {
            return Err(Error::rejected(
                format!(
                    "cannot partition by {transform} of {}, which has the type {}",
                    wanted.column, source.field_type
                ),
                "partition by a time, an integer, a string or a bucket, outside lists and maps",
            ));
        }
        // The specification requires the ID of an equivalent field in an earlier spec.
        let mut earlier =
            table.into_iter().flat_map(|table| table.partition_specs_iter()).flat_map(|spec| spec.fields());
        if let Some(field) =
            earlier.find(|field| field.source_id == source.id && field.transform == transform)
        {
            fields.push(field.clone().into());
            continue;
        }
        last_id += 1;
        // The name must be valid in Avro, and must differ from the name of every future column.
        let name = format!("_by_{}_{transform}", wanted.column.trim_start_matches('_'));
        let mut name = name.trim_end_matches(']').replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if fields.iter().any(|field| field.name == name) {
            name = format!("{name}_{last_id}");
        }
        fields.push(UnboundPartitionField { source_id: source.id, field_id: Some(last_id), name, transform });
    }
    if fields.len() == bound.len() {
        return Ok(None);
    }
    let spec =
        PartitionSpec::builder(schema.clone()).add_unbound_fields(fields).and_then(|builder| builder.build());
    Ok(Some(spec.map_err(|error| Error::rejected(error.message(), "change partition_by"))?.into_unbound()))
}

/// Consecutive rows of one partition.
pub(super) struct Run {
    pub partition: Struct,
    pub rows: std::ops::Range<usize>,
}

pub(super) enum Partitioner {
    /// The spec has no fields, or only void ones.
    Constant(Struct),
    Transforms(Box<Transforms>),
}

pub(super) struct Transforms {
    sources: RecordBatchProjector,
    transforms: Vec<Transform>,
    partition_type: StructType,
    fields: Fields,
}

impl Partitioner {
    pub fn new(spec: &PartitionSpec, schema: &Arc<Schema>) -> Result<Partitioner> {
        if spec.is_unpartitioned() {
            return Ok(Partitioner::Constant(spec.fields().iter().map(|_| None).collect()));
        }
        let source_ids = Vec::from_iter(spec.fields().iter().map(|field| field.source_id));
        let partition_type = spec.partition_type(schema)?;
        let DataType::Struct(fields) = type_to_arrow_type(&Type::Struct(partition_type.clone()))? else {
            return Err(Error::malformed("the partition type is not a struct"));
        };
        Ok(Partitioner::Transforms(Box::new(Transforms {
            sources: RecordBatchProjector::from_iceberg_schema(schema.clone(), &source_ids)?,
            transforms: spec.fields().iter().map(|field| field.transform).collect(),
            partition_type,
            fields,
        })))
    }

    /// The batch must have rows.
    pub fn runs(&self, batch: &RecordBatch) -> Result<Vec<Run>> {
        let count = batch.num_rows();
        let Transforms { sources, transforms, partition_type, fields } = match self {
            Partitioner::Constant(partition) => {
                return Ok(vec![Run { partition: partition.clone(), rows: 0..count }]);
            }
            Partitioner::Transforms(transforms) => transforms.as_ref(),
        };
        let sources = sources.project_column(batch.columns())?;
        let columns = transforms.iter().zip(sources).map(|(transform, source)| apply(*transform, source));
        let mut values: ArrayRef =
            Arc::new(StructArray::try_new(fields.clone(), columns.collect::<Result<_>>()?, None)?);
        // Most batches belong to one day, and then need no value for each row.
        let columns = values.as_struct().columns();
        if columns
            .iter()
            .all(|column| column.slice(0, count - 1).to_data() == column.slice(1, count - 1).to_data())
        {
            values = values.slice(0, 1);
        }
        let mut runs: Vec<Run> = Vec::new();
        for (row, value) in arrow_struct_to_literal(&values, partition_type)?.into_iter().enumerate() {
            let Some(Literal::Struct(partition)) = value else {
                return Err(Error::malformed("a row has no partition"));
            };
            match runs.last_mut() {
                Some(last) if last.partition == partition => continue,
                Some(last) => last.rows.end = row,
                None => {}
            }
            runs.push(Run { partition, rows: row..count });
        }
        Ok(runs)
    }
}

/// The time transforms of `iceberg` are not used. They panic or return null for distant times such as
/// PostgreSQL's `infinity`, and before 1970 they assign the last second of a day to the next day.
fn apply(transform: Transform, source: ArrayRef) -> Result<ArrayRef> {
    let micros = source.as_primitive_opt::<TimestampMicrosecondType>();
    let days: Option<Int32Array> = match micros {
        // New rows are in range. A rewrite can meet others, and the nearest hour keeps them visible to
        // queries for a range.
        Some(micros) if transform == Transform::Hour => {
            let hour =
                |micros: i64| micros.div_euclid(HOUR_MICROS).clamp(i32::MIN.into(), i32::MAX.into()) as i32;
            return Ok(Arc::new(micros.unary::<_, Int32Type>(hour)));
        }
        Some(micros) => Some(micros.unary(|micros| micros.div_euclid(DAY_MICROS) as i32)),
        None => source.as_primitive_opt::<Date32Type>().map(|days| days.reinterpret_cast()),
    };
    Ok(match (transform, days) {
        (Transform::Day, Some(days)) => Arc::new(days.reinterpret_cast::<Date32Type>()),
        (Transform::Month, Some(days)) => {
            Arc::new(days.unary::<_, Int32Type>(|days| Day::of(days.into()).months_since_1970() as i32))
        }
        (Transform::Year, Some(days)) => {
            Arc::new(days.unary::<_, Int32Type>(|days| Day::of(days.into()).years_since_1970() as i32))
        }
        _ => create_transform_function(&transform)?.transform(source)?,
    })
}
