//! `table draft` and the preview of a table file, from a sample of the topic. Neither needs the journal.

use bytes::Bytes;
use towpath_api::{TableColumn, TableDraft, TableDraftBody, TablePreview};
use towpath_plans::table::{Mode, TableFile};
use towpath_tables::rows::{self, DraftNames, Header, Record};
use towpath_tables::{Error, Result, Topic, TopicRecord};

use super::Connections;
use super::connections::rules;
use super::registry::TopicSchemas;

const PARTITIONS_MAX: usize = 16;
/// From each end of a partition. The oldest records show fields that newer schemas have lost.
const RECORDS_PER_END: usize = 250;
const FETCHES_PER_END: usize = 4;
const BYTES_MAX: usize = 32 << 20;

struct Sample {
    records: Vec<(i32, TopicRecord)>,
    is_compacted: bool,
    partitions: usize,
}

impl Connections {
    pub(super) async fn draft(&self, body: &TableDraftBody) -> Result<TableDraft> {
        let TableDraftBody { cluster, topic, catalog } = body;
        let names = Vec::from_iter(self.config.catalogs.keys().map(String::as_str));
        let catalog = match (catalog.as_deref(), names.as_slice()) {
            (Some(name), _) | (None, &[name]) => name,
            (None, []) => {
                let fix =
                    "add `catalogs: { lake: { warehouse: file:///DIR } }` to it, and restart the service";
                return Err(Error::rejected("the service configuration has no catalog", fix));
            }
            _ => {
                return Err(Error::rejected(
                    "the service has several catalogs",
                    format!("pass --catalog {}", names.join(" or ")),
                ));
            }
        };
        let is_table_bucket = self.catalog(catalog)?.is_table_bucket();
        let (sample, schemas) =
            (self.sample(cluster, topic).await?, TopicSchemas::new(self, cluster, topic, Default::default()));
        let names = DraftNames { table: None, cluster, topic, catalog, compacted: sample.is_compacted };
        let mut yaml = rows::draft(&names, &sample.borrowed(&sample.headers()), schemas.registry()).await?;
        if is_table_bucket {
            yaml += "\nmaintenance: external  # S3 Tables maintains its tables itself\n";
        }
        Ok(TableDraft { yaml, sampled: sample.records.len() as u64 })
    }

    /// # Errors
    /// The topic cannot be read, a rule matches no field, or the catalog has a table that the file cannot
    /// continue.
    pub async fn preview(&self, file: &TableFile, applied: Option<&TableFile>) -> Result<TablePreview> {
        self.check_mask_secret(file)?;
        let (rules, mut cluster, mut notes) = (rules(file)?, file.cluster.clone(), Vec::new());
        let catalog = self.catalog(&file.catalog)?;
        let rules = catalog.adapt(rules);
        let existing = catalog.load(&file.table).await?;
        if let Some(existing) = &existing {
            existing.check_rules(&rules)?;
            cluster = existing.status()?.state.cluster;
        }
        let sample = self.sample(&cluster, &file.topic).await?;
        for warning in catalog.preflight(file, existing.as_ref(), sample.partitions).await? {
            notes.push(format!("warning: {warning}"));
        }
        let schemas = TopicSchemas::new(self, &cluster, &file.topic, Default::default());
        let preview = rows::preview(
            &rules,
            applied,
            existing.as_ref(),
            &sample.borrowed(&sample.headers()),
            schemas.registry(),
        )
        .await?;
        let (sampled, invalid) = (sample.records.len() as u64, preview.findings.invalid);
        let values = sample.records.iter().filter(|(_, record)| record.value.is_some()).count() as u64;
        // A table's format cannot change, so a wrong one must not create the table.
        if let Some(cause) =
            preview.findings.last_error.as_ref().filter(|_| existing.is_none() && invalid == values)
        {
            return Err(Error::rejected(
                format!("no sampled record has the table's format ({cause})"),
                format!(
                    "correct `format`; `towpath table draft --cluster {cluster} --topic {}` proposes one",
                    file.topic
                ),
            ));
        }
        if invalid > 0 {
            notes.push(format!("warning: {invalid} of {sampled} sampled records cannot be decoded"));
        }
        if let Some(last) = &preview.findings.last_mistyped {
            notes.push(format!("warning: the mask drops a listed field of another type, such as {last}"));
        }
        notes.extend(preview.warnings.iter().map(|warning| format!("warning: {warning}")));
        for (name, kind) in &preview.columns {
            if file.mask.is_some() && kind == "binary" && !name.starts_with("_kafka.") {
                notes.push(format!(
                    "warning: the mask keeps the bytes of {name}, with any fields that are encoded in them"
                ));
            }
        }
        if sample.is_compacted && file.mode == Mode::Append {
            notes.push(
                "warning: compaction may remove records before the table reads them; consider `mode: latest`"
                    .to_owned(),
            );
        }
        Ok(TablePreview {
            table: file.table.clone(),
            columns: preview.columns.into_iter().map(|(name, kind)| TableColumn { name, kind }).collect(),
            rows: preview.rows,
            dropped: Vec::from_iter(preview.findings.dropped),
            dropped_unnamed: preview.findings.dropped_unnamed,
            event_types: Vec::from_iter(preview.event_types),
            sampled,
            invalid,
            invalid_reason: preview.findings.last_error,
            notes,
        })
    }

    async fn sample(&self, cluster: &str, topic: &str) -> Result<Sample> {
        let reader = self.topic(cluster, topic, None).await?;
        let described = reader.describe().await?;
        let partitions = described.partitions.len();
        let filled = Vec::from_iter(
            (0..).zip(described.partitions).filter(|(_, stored)| !stored.is_empty()).take(PARTITIONS_MAX),
        );
        if filled.is_empty() {
            // Only a fetch shows whether the service may read the topic.
            reader.fetch(0, 0).await?;
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        for (partition, stored) in filled {
            let middle = stored.start.max(stored.end - RECORDS_PER_END as i64);
            for mut range in [stored.start..middle, middle..stored.end] {
                let wanted = records.len() + RECORDS_PER_END;
                for _ in 0..FETCHES_PER_END {
                    if range.is_empty() || records.len() >= wanted || bytes >= BYTES_MAX {
                        break;
                    }
                    let Some(fetched) = reader.fetch(partition, range.start).await? else { break };
                    for record in fetched
                        .records
                        .into_iter()
                        .take(wanted - records.len())
                        .filter(|it| it.offset < range.end)
                    {
                        bytes += record.value.as_ref().map_or(0, Bytes::len);
                        records.push((partition, record));
                    }
                    range.start = fetched.next_offset;
                }
            }
        }
        Ok(Sample { records, partitions, is_compacted: described.compaction.is_some() })
    }
}

impl Sample {
    fn headers(&self) -> Vec<Vec<Header<'_>>> {
        let each = self
            .records
            .iter()
            .map(|(_, it)| it.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect());
        each.collect()
    }

    fn borrowed<'a>(&'a self, headers: &'a [Vec<Header<'a>>]) -> Vec<Record<'a>> {
        let each = self.records.iter().zip(headers).map(|((partition, record), headers)| Record {
            partition: *partition,
            offset: record.offset,
            ordinal: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers,
            unreadable: record.unreadable,
        });
        each.collect()
    }
}
