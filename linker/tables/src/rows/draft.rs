//! Writes a table file for a topic, from a sample of its records.

use indexmap::IndexSet;
use serde_json::value::RawValue;
use towpath_plans::model::format_count;
use towpath_plans::table::{KEY, TableFile};

use super::inference::{Proposed, propose, scalar};
use super::json::connect::are_envelopes;
use super::logical::Typing;
use super::preview::decode_sample;
use super::registry::Framed;
use super::shape::Shape;
use super::{Record, Registry, RowsError, Rules};

const DEFAULT_NAMESPACE: &str = "kafka";

#[derive(Clone, Copy, Debug)]
pub struct DraftNames<'a> {
    /// Derived from the topic if absent.
    pub table: Option<&'a str>,
    pub cluster: &'a str,
    pub topic: &'a str,
    pub catalog: &'a str,
    pub compacted: bool,
}

/// The file contains names of fields, but no values.
pub async fn draft(
    names: &DraftNames<'_>,
    sample: &[Record<'_>],
    registry: Option<&dyn Registry>,
) -> Result<String, RowsError> {
    let head = head(names, sample.len());
    let values = sample.iter().filter(|record| record.value.is_some()).count();
    let is_framed = sample.iter().filter_map(Framed::of).count() * 2 > values;
    let format = match (is_framed, registry) {
        (true, Some(_)) => "format: registry".to_owned(),
        (true, None) => {
            "format: raw  # the values seem to have schema IDs, but the cluster has no registry".to_owned()
        }
        _ if values == 0 => {
            "format: raw  # the topic has no values yet; the other formats are json, connect and registry"
                .to_owned()
        }
        _ if are_envelopes(sample.iter().filter_map(|record| record.value)) => {
            "format: connect  # each value has Kafka Connect's schema and payload".to_owned()
        }
        _ => schemaless_format(sample, values),
    };
    let mut yaml = format!("{head}{format}\n");
    let file = TableFile::from_yaml("draft", &yaml).map_err(|error| {
        let (messages, fixes): (Vec<_>, Vec<_>) =
            error.problems.into_iter().map(|problem| (problem.message, problem.fix)).unzip();
        RowsError::new(messages.join("; "), fixes.join("; "))
    })?;
    let rules = Rules::new(&file, None)?;
    let (builder, preview) = decode_sample(&rules, sample, registry, Typing::Declared).await?;
    if let Some(error) = &preview.findings.last_error {
        let (count, error) = (format_count(preview.findings.invalid, "sampled record"), scalar(error));
        yaml += &format!("# {count} would be invalid, such as {error}.\n");
    }
    for warning in &preview.warnings {
        yaml += &format!("# Warning: {warning}.\n");
    }
    yaml += "\n# `towpath table erase` finds a person's rows by this column, which cannot change once the table exists.\n\
             # erase: { column: _kafka.key, within: 7d }\n";
    yaml += "\n# A mask drops every field that it does not list. Move personal fields to `hash`, or remove them.\n\
             # mask:\n#   secret: env:MASK_SECRET\n";
    let leaves = builder.decoders.shapes().into_iter().flat_map(Shape::leaves);
    let (copies, kept): (IndexSet<&str>, IndexSet<&str>) = leaves
        .map(|leaf| leaf.path.as_str())
        .partition(|path| preview.copies.iter().any(|(_, copy)| copy == path));
    let hashed = Vec::from_iter([KEY.to_owned()].into_iter().chain(copies.into_iter().map(scalar)));
    yaml += &format!("#   hash: [{}]\n", hashed.join(", "));
    if !preview.event_types.is_empty() {
        let types = Vec::from_iter(preview.event_types.iter().map(|name| scalar(name)));
        yaml += &format!("#   event_types: [{}]\n", types.join(", "));
    }
    if !kept.is_empty() {
        yaml += "#   keep:\n";
    }
    for path in kept.into_iter().map(scalar) {
        yaml += &format!("#     - {path}\n");
    }
    Ok(yaml)
}

fn head(names: &DraftNames<'_>, sampled: usize) -> String {
    let name = names.topic.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
    let table = names.table.map_or_else(|| format!("{DEFAULT_NAMESPACE}.{name:.120}"), str::to_owned);
    let [table, cluster, topic, catalog] =
        [table.as_str(), names.cluster, names.topic, names.catalog].map(scalar);
    let mode =
        if names.compacted { "latest  # one row per key, because the topic is compacted" } else { "append" };
    format!(
        "# Drafted from {}. The keys are described in docs/guides/tables.md#the-table-file.\n\
         table: {table}\ncluster: {cluster}\ntopic: {topic}\ncatalog: {catalog}\nmode: {mode}\n",
        format_count(sampled, "record")
    )
}

fn schemaless_format(sample: &[Record<'_>], values: usize) -> String {
    let documents =
        sample.iter().filter_map(|record| serde_json::from_slice::<&RawValue>(record.value?).ok());
    let objects: Vec<&str> = documents.map(RawValue::get).filter(|json| json.starts_with('{')).collect();
    if objects.len() * 2 < values {
        return "format: raw  # most values are not JSON objects, and have no schema ID".to_owned();
    }
    let keys = sample.iter().filter_map(|record| std::str::from_utf8(record.key?).ok());
    let Proposed { columns, omitted } = propose(&objects, keys);
    let mut yaml = "format: json".to_owned();
    if !columns.is_empty() {
        yaml +=
            "\ncolumns:  # other fields go to the column _rest; so do values of another type, with an alarm";
        yaml += &columns;
    }
    if omitted > 0 {
        let names = format_count(omitted, "name");
        yaml += &format!(
            "\n# guess: no column for {names} that may be data, such as people or IDs; see _rest in a dry run"
        );
    }
    yaml
}
