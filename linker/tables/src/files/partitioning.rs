//! Binds `partition_by` to a schema, and finds the partition of each row.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Date32Type, TimestampMicrosecondType};
use arrow_array::{Array, ArrayRef, Date32Array, RecordBatch, StructArray};
use iceberg::arrow::{PartitionValueCalculator, arrow_struct_to_literal};
use iceberg::spec::{
    Literal, PartitionSpec, PrimitiveType, Schema, Struct, TableMetadata, Transform, Type,
    UnboundPartitionField, UnboundPartitionSpec,
};
use towpath_plans::table::{self, TableFile};

use crate::{Error, Result};

/// Iceberg numbers partition fields from 1000.
const NO_PARTITION_FIELD: i32 = 999;
const DAY_MICROS: i64 = 86_400_000_000;

/// The table's spec plus the fields that it lacks, or `None` if it lacks none. A column from a registry schema exists
/// only after its first record, and is bound then.
pub(crate) fn extended_spec(
    file: &TableFile,
    schema: &Arc<Schema>,
    table: Option<&TableMetadata>,
) -> Result<Option<UnboundPartitionSpec>> {
    let bound = table.map_or(&[][..], |table| table.default_partition_spec().fields());
    let mut last_id = table.map_or(0, TableMetadata::last_partition_id).max(NO_PARTITION_FIELD);
    let mut fields: Vec<UnboundPartitionField> = bound.iter().cloned().map(Into::into).collect();
    for wanted in &file.partition_by {
        let Some(source) = schema.field_by_name(&wanted.column) else { continue };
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
    Transforms {
        calculator: Box<PartitionValueCalculator>,
        /// For each partition field that is a day, the path of its source column.
        days: Vec<Option<String>>,
    },
}

impl Partitioner {
    pub fn new(spec: &PartitionSpec, schema: &Schema) -> Result<Partitioner> {
        let days = spec.fields().iter().map(|field| {
            schema
                .name_by_field_id(field.source_id)
                .filter(|_| field.transform == Transform::Day)
                .map(str::to_owned)
        });
        Ok(match spec.is_unpartitioned() {
            true => Partitioner::Constant(spec.fields().iter().map(|_| None).collect()),
            false => Partitioner::Transforms {
                calculator: Box::new(PartitionValueCalculator::try_new(spec, schema)?),
                days: days.collect(),
            },
        })
    }

    /// The batch must have rows.
    pub fn runs(&self, batch: &RecordBatch) -> Result<Vec<Run>> {
        let count = batch.num_rows();
        let (calculator, days) = match self {
            Partitioner::Constant(partition) => {
                return Ok(vec![Run { partition: partition.clone(), rows: 0..count }]);
            }
            Partitioner::Transforms { calculator, days } => (calculator, days),
        };
        let (fields, mut columns, nulls) = calculator.calculate(batch)?.as_struct().clone().into_parts();
        for (column, source) in columns.iter_mut().zip(days) {
            if let Some(exact) = source.as_ref().and_then(|path| exact_days(batch, path, column)) {
                *column = Arc::new(exact);
            }
        }
        let mut values: ArrayRef = Arc::new(StructArray::try_new(fields, columns, nulls)?);
        // Most batches belong to one day, and then need no value for each row.
        let columns = values.as_struct().columns();
        if columns
            .iter()
            .all(|column| column.slice(0, count - 1).to_data() == column.slice(1, count - 1).to_data())
        {
            values = values.slice(0, 1);
        }
        let mut runs: Vec<Run> = Vec::new();
        for (row, value) in
            arrow_struct_to_literal(&values, calculator.partition_type())?.into_iter().enumerate()
        {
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

/// Before 1970, `iceberg` assigns the last second of a day to the next day, where a reader would not search for it.
fn exact_days(batch: &RecordBatch, path: &str, computed: &ArrayRef) -> Option<Date32Array> {
    let mut names = path.split('.');
    let top = batch.column_by_name(names.next()?)?;
    let source = names.try_fold(top, |parent, name| parent.as_struct_opt()?.column_by_name(name))?;
    let micros = source.as_primitive_opt::<TimestampMicrosecondType>()?.values();
    let days = micros.iter().map(|micros| micros.div_euclid(DAY_MICROS) as i32).collect();
    Some(Date32Array::new(days, computed.as_primitive_opt::<Date32Type>()?.nulls().cloned()))
}
