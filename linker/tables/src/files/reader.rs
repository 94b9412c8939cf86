//! Reads a Parquet file of any writer and any earlier schema. Columns are matched by field ID.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, MapArray, RecordBatch, StructArray, new_null_array};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{DataType, Field, Fields};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use iceberg::arrow::{ArrowFileReader, schema_to_arrow_schema};
use iceberg::io::{FileMetadata, FileRead};
use iceberg::spec::{NestedField, NestedFieldRef, Schema, StructType, Type};
use object_store::ObjectStoreExt;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, RowSelection};
use parquet::arrow::{PARQUET_FIELD_ID_META_KEY, ParquetRecordBatchStreamBuilder, ProjectionMask};

use crate::storage::Storage;
use crate::{Error, Result, Table};

const BATCH_BYTES: i64 = 4 << 20;
const BATCH_ROWS_MAX: i64 = 8192;

struct Object {
    storage: Storage,
    url: String,
}

#[async_trait::async_trait]
impl FileRead for Object {
    async fn read(&self, range: Range<u64>) -> iceberg::Result<Bytes> {
        let failed = |message: String| iceberg::Error::new(iceberg::ErrorKind::Unexpected, message);
        let (store, path) = self.storage.resolve(&self.url).await.map_err(|error| failed(error.message))?;
        store.get_range(&path, range).await.map_err(|error| failed(error.to_string()))
    }
}

/// Returns the columns of `schema` for all rows in file order, including deleted rows.
pub(crate) async fn read(
    table: &Table,
    url: &str,
    size: u64,
    schema: &Schema,
) -> Result<BoxStream<'static, Result<RecordBatch>>> {
    read_selected(table, url, size, schema, None).await
}

/// Neither fetches nor decodes a row group without selected rows.
pub(crate) async fn read_selected(
    table: &Table,
    url: &str,
    size: u64,
    schema: &Schema,
    selection: Option<RowSelection>,
) -> Result<BoxStream<'static, Result<RecordBatch>>> {
    let object = Object { storage: table.storage().clone(), url: url.to_owned() };
    let reader = ArrowFileReader::new(FileMetadata { size }, Box::new(object));
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let builder = ParquetRecordBatchStreamBuilder::new_with_options(reader, options).await;
    let mut builder = builder.map_err(|error| Error::malformed(format!("{url}: {error}")))?;
    let mut leaves = Vec::new();
    for (index, column) in builder.parquet_schema().columns().iter().enumerate() {
        let (info, root) = (
            column.self_type().get_basic_info(),
            builder.parquet_schema().get_column_root(index).get_basic_info(),
        );
        if !info.has_id() || !root.has_id() {
            return Err(Error::table_changed(format!("another program added {url}, which has no field IDs")));
        }
        // A dropped column may be all that the file has of a list, a map or a struct that still exists.
        let carries_shape =
            table.schema().field_by_id(info.id()).is_none() && schema.field_by_id(root.id()).is_some();
        if carries_shape || schema.field_by_id(info.id()).is_some() {
            leaves.push(index);
        }
    }
    let row_bytes = builder.metadata().row_groups().iter().map(|group| {
        let columns = leaves.iter().map(|&index| group.column(index));
        let bytes = columns.map(|column| {
            column.unencoded_byte_array_data_bytes().unwrap_or(column.uncompressed_size())
                + 8 * column.num_values()
        });
        bytes.sum::<i64>() / group.num_rows().max(1)
    });
    let rows = (BATCH_BYTES / row_bytes.max().unwrap_or(0).max(1)).clamp(1, BATCH_ROWS_MAX);
    let mask = ProjectionMask::leaves(builder.parquet_schema(), leaves);
    let wanted = schema_to_arrow_schema(schema)?.fields;
    if let Some(selection) = selection {
        builder = builder.with_row_selection(selection);
    }
    let batches = builder.with_projection(mask).with_batch_size(rows as usize).build()?;
    Ok(batches
        .map(move |batch| Ok(RecordBatch::from(adapt_struct(&StructArray::from(batch?), &wanted)?)))
        .boxed())
}

fn field_id(field: &Field) -> Option<&String> {
    field.metadata().get(PARQUET_FIELD_ID_META_KEY)
}

fn adapt_struct(stored: &StructArray, wanted: &Fields) -> Result<StructArray> {
    let by_id: std::collections::HashMap<_, _> =
        stored.fields().iter().map(|field| field_id(field)).zip(stored.columns()).collect();
    let columns = wanted.iter().map(|field| match by_id.get(&field_id(field)) {
        Some(column) => adapt(column, field.data_type()),
        None => Ok(new_null_array(field.data_type(), stored.len())),
    });
    Ok(StructArray::try_new_with_length(
        wanted.clone(),
        columns.collect::<Result<_>>()?,
        stored.nulls().cloned(),
        stored.len(),
    )?)
}

fn adapt(stored: &ArrayRef, wanted: &DataType) -> Result<ArrayRef> {
    Ok(match (stored.data_type(), wanted) {
        (DataType::Struct(_), DataType::Struct(fields)) => {
            Arc::new(adapt_struct(stored.as_struct(), fields)?)
        }
        (DataType::List(_), DataType::List(element)) => {
            let list = stored.as_list::<i32>();
            let values = adapt(list.values(), element.data_type())?;
            Arc::new(ListArray::try_new(
                element.clone(),
                list.offsets().clone(),
                values,
                list.nulls().cloned(),
            )?)
        }
        (DataType::Map(..), DataType::Map(entry, is_sorted)) => {
            let map = stored.as_map();
            let entries =
                adapt(&(Arc::new(map.entries().clone()) as ArrayRef), entry.data_type())?.as_struct().clone();
            Arc::new(MapArray::try_new(
                entry.clone(),
                map.offsets().clone(),
                entries,
                map.nulls().cloned(),
                *is_sorted,
            )?)
        }
        // A "safe" cast would replace a value that does not fit with null.
        _ => cast_with_options(stored, wanted, &CastOptions { safe: false, ..CastOptions::default() })?,
    })
}

/// The schema with only the fields at the dotted `paths`. Lists and maps are kept whole.
pub(crate) fn project(schema: &Schema, paths: &[&str]) -> Result<Schema> {
    fn select(fields: &StructType, paths: &[&str]) -> Vec<NestedFieldRef> {
        let selected = fields.fields().iter().filter_map(|field| {
            let inner: Vec<&str> =
                paths.iter().filter_map(|path| path.strip_prefix(&field.name)?.strip_prefix('.')).collect();
            match &*field.field_type {
                _ if paths.contains(&field.name.as_str()) => Some(field.clone()),
                _ if inner.is_empty() => None,
                Type::Struct(fields) => {
                    let field_type = Box::new(Type::Struct(StructType::new(select(fields, &inner))));
                    Some(Arc::new(NestedField { field_type, ..NestedField::clone(field) }))
                }
                _ => Some(field.clone()),
            }
        });
        selected.collect()
    }
    Ok(Schema::builder().with_fields(select(schema.as_struct(), paths)).build()?)
}
