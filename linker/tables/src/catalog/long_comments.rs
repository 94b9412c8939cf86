//! Keeps the comments of top-level columns within Glue's limit.
//!
//! A comment says which fields a column stores, so it cannot be truncated. The catalog gets the name of a
//! table property instead, which has the comment and commits together with the schema. The rest of the crate
//! sees only whole comments.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use iceberg::TableUpdate;
use iceberg::spec::{NestedField, Schema, TableMetadata};
use serde_json::Value;

use crate::{Error, Result};

const COMMENT_BYTES_MAX: usize = 255;
const PREFIX: &str = "towpath.comment.";

/// Towpath's own comments are JSON objects.
fn property_for(column: &NestedField) -> Option<String> {
    let comment = column.doc.as_ref().filter(|doc| doc.len() > COMMENT_BYTES_MAX && doc.starts_with('{'))?;
    Some(format!("{PREFIX}{}", hex::encode(&blake3::hash(comment.as_bytes()).as_bytes()[..16])))
}

/// Moves the long comments of `schema` to `properties`.
pub(super) fn shorten(schema: &Schema, properties: &mut HashMap<String, String>) -> Result<Schema> {
    let mut columns = schema.as_struct().fields().to_vec();
    for column in &mut columns {
        if let Some(property) = property_for(column) {
            let comment = Arc::make_mut(column).doc.replace(property.clone());
            properties.insert(property, comment.unwrap_or_default());
        }
    }
    let builder = Schema::builder().with_schema_id(schema.schema_id()).with_fields(columns);
    Ok(builder.with_identifier_field_ids(schema.identifier_field_ids()).build()?)
}

/// Also removes a property together with its last schema, because the name of a dropped field can be personal
/// data.
pub(super) fn shorten_in(updates: &mut Vec<TableUpdate>, base: &TableMetadata) -> Result<()> {
    let mut added = HashMap::new();
    let mut schemas = Vec::from_iter(base.schemas_iter());
    for update in updates.iter_mut() {
        match update {
            TableUpdate::AddSchema { schema, .. } => *schema = shorten(schema, &mut added)?,
            TableUpdate::RemoveSchemas { schema_ids } => {
                schemas.retain(|schema| !schema_ids.contains(&schema.schema_id()));
            }
            _ => {}
        }
    }
    let columns = schemas.iter().flat_map(|schema| schema.as_struct().fields());
    let mut used: HashSet<String> = columns.filter_map(|column| property_for(column)).collect();
    used.extend(added.keys().cloned());
    let unused = base.properties().keys().filter(|name| name.starts_with(PREFIX) && !used.contains(*name));
    let removals = Vec::from_iter(unused.cloned());
    if !removals.is_empty() {
        updates.push(TableUpdate::RemoveProperties { removals });
    }
    if !added.is_empty() {
        updates.push(TableUpdate::SetProperties { updates: added });
    }
    Ok(())
}

pub(super) fn restore(metadata: TableMetadata) -> Result<TableMetadata> {
    let has_references = metadata
        .schemas_iter()
        .flat_map(|schema| schema.as_struct().fields())
        .any(|column| column.doc.as_ref().is_some_and(|doc| doc.starts_with(PREFIX)));
    if !has_references {
        return Ok(metadata);
    }
    // `iceberg` has no way to change an existing schema.
    let mut json: Value = serde_json::from_slice(&serde_json::to_vec(&metadata)?)?;
    for schema in json["schemas"].as_array_mut().into_iter().flatten() {
        for column in schema["fields"].as_array_mut().into_iter().flatten() {
            if let Some(property) = column["doc"].as_str().filter(|doc| doc.starts_with(PREFIX)) {
                let removed = || Error::table_changed(format!("the table's property {property} was removed"));
                column["doc"] = metadata.properties().get(property).ok_or_else(removed)?.as_str().into();
            }
        }
    }
    Ok(serde_json::from_slice(&serde_json::to_vec(&json)?)?)
}
