//! Encodes one Parquet file, a whole row group at a time, into a local file without a name. Between row
//! groups it holds no column buffers, and a killed process leaves nothing on the disk.

use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;

use arrow_array::RecordBatch;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{DataContentType, DataFileBuilder, DataFileFormat, Datum, PrimitiveType, Schema};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, Type as PhysicalType, ZstdLevel};
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::statistics::Statistics;

use crate::{Result, Table};

/// Bounds of more columns would make the manifests of a wide table large.
const BOUNDED_COLUMNS_MAX: usize = 32;

/// How the files of one schema are encoded.
pub(super) struct Layout {
    pub arrow: arrow_schema::SchemaRef,
    properties: WriterProperties,
    bounded: Vec<Bounded>,
}

/// A column whose bounds go into the manifest.
struct Bounded {
    index: usize,
    field_id: i32,
    kind: PrimitiveType,
}

impl Layout {
    /// Strings, binaries and the `private` fields get no statistics, which would copy their values into
    /// metadata.
    pub fn new(schema: &Schema, private: &[i32]) -> Result<Layout> {
        use PrimitiveType::{Date, Int, Long, Timestamp, Timestamptz};
        let arrow = Arc::new(schema_to_arrow_schema(schema)?);
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_statistics_enabled(EnabledStatistics::None)
            // A column of unique values gives up its dictionary early.
            .set_dictionary_page_size_limit(256 << 10)
            .set_data_page_size_limit(256 << 10);
        let mut bounded = Vec::new();
        for (index, column) in ArrowSchemaConverter::new().convert(&arrow)?.columns().iter().enumerate() {
            let field_id = column.self_type().get_basic_info().id();
            if matches!(schema.name_by_field_id(field_id), Some("_kafka.offset" | "_kafka.ordinal")) {
                properties = properties.set_column_dictionary_enabled(column.path().clone(), false);
            }
            if column.physical_type() == PhysicalType::BYTE_ARRAY
                || column.max_rep_level() > 0
                || private.contains(&field_id)
            {
                continue;
            }
            properties =
                properties.set_column_statistics_enabled(column.path().clone(), EnabledStatistics::Chunk);
            let kind = schema.field_by_id(field_id).and_then(|field| field.field_type.as_primitive_type());
            if let Some(kind @ (Int | Long | Date | Timestamp | Timestamptz)) = kind {
                bounded.push(Bounded { index, field_id, kind: kind.clone() });
            }
        }
        bounded.truncate(BOUNDED_COLUMNS_MAX);
        Ok(Layout { arrow, properties: properties.build(), bounded })
    }

    fn add_statistics(&self, groups: &[RowGroupMetaData], file: &mut DataFileBuilder) -> Result<()> {
        let (mut values, mut nulls, mut lower, mut upper) =
            (HashMap::new(), HashMap::new(), HashMap::new(), HashMap::new());
        for Bounded { index, field_id, kind } in &self.bounded {
            let chunks = || groups.iter().map(|group| group.column(*index));
            let null_count: Option<u64> = chunks().map(|chunk| chunk.statistics()?.null_count_opt()).sum();
            let Some(null_count) = null_count else { continue };
            nulls.insert(*field_id, null_count);
            values.insert(*field_id, chunks().map(|chunk| chunk.num_values() as u64).sum::<u64>());
            if let Some((min, max)) = chunks().filter_map(bounds).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
            {
                let width = if matches!(kind, PrimitiveType::Int | PrimitiveType::Date) { 4 } else { 8 };
                lower.insert(*field_id, Datum::try_from_bytes(&min.to_le_bytes()[..width], kind.clone())?);
                upper.insert(*field_id, Datum::try_from_bytes(&max.to_le_bytes()[..width], kind.clone())?);
            }
        }
        file.value_counts(values).null_value_counts(nulls).lower_bounds(lower).upper_bounds(upper);
        Ok(())
    }
}

/// Returns `None` for a chunk of nulls.
fn bounds(chunk: &ColumnChunkMetaData) -> Option<(i64, i64)> {
    match chunk.statistics()? {
        Statistics::Int32(values) => Some((i64::from(*values.min_opt()?), i64::from(*values.max_opt()?))),
        Statistics::Int64(values) => Some((*values.min_opt()?, *values.max_opt()?)),
        _ => None,
    }
}

pub(super) struct Encoder(Box<ArrowWriter<File>>);

impl Encoder {
    pub fn new(table: &Table, layout: &Layout) -> Result<Encoder> {
        let cache = &table.catalog().host().cache;
        std::fs::create_dir_all(cache)?;
        let options = ArrowWriterOptions::new()
            .with_properties(layout.properties.clone())
            .with_skip_arrow_metadata(true);
        Ok(Encoder(Box::new(ArrowWriter::try_new_with_options(
            tempfile::tempfile_in(cache)?,
            layout.arrow.clone(),
            options,
        )?)))
    }

    pub fn bytes(&self) -> usize {
        self.0.bytes_written()
    }

    /// Runs on a blocking thread, because it would otherwise delay the mirror for tenths of a second.
    pub async fn write_row_group(mut self, table: &Table, batches: Vec<RecordBatch>) -> Result<Encoder> {
        let encode = move || -> Result<Encoder> {
            for batch in batches {
                self.0.write(&batch)?;
            }
            self.0.flush()?;
            Ok(self)
        };
        table.env().bulk().run_blocking(encode).await?
    }

    pub async fn upload(
        mut self,
        table: &Table,
        layout: &Layout,
        content: DataContentType,
    ) -> Result<DataFileBuilder> {
        let metadata = self.0.finish()?;
        self.0.sync()?;
        let url = table
            .new_url("data/", if content == DataContentType::Data { ".parquet" } else { "-deletes.parquet" });
        let local = self.0.inner();
        let size = table.storage().upload(&url, local).await?;
        let mut file = DataFileBuilder::default();
        file.content(content)
            .file_path(url)
            .file_format(DataFileFormat::Parquet)
            .record_count(metadata.file_metadata().num_rows() as u64)
            .file_size_in_bytes(size);
        layout.add_statistics(metadata.row_groups(), &mut file)?;
        Ok(file)
    }
}
