//! Iceberg tables: their status, and the requests and results of their commands.

use serde::{Deserialize, Serialize};
use towpath_plans::alarms::Alarm;
use towpath_plans::evidence::{TableDiff, TableErasure, TableMove};
use towpath_plans::gates::Acceptance;
use towpath_plans::model::format_count;
use utoipa::ToSchema;

use crate::RequestOptions;

/// The tables of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableList {
    /// Sorted by name, including the removed tables.
    pub tables: Vec<TableStatus>,
}

/// What the service does with a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum TableState {
    /// The service has not read the topic yet.
    Starting,
    /// The service reads a backlog without waiting for the commit interval.
    Backfilling,
    /// The service commits new records at the commit interval.
    Running,
    /// A cluster, registry or catalog fails, and the service retries.
    Stalled,
    /// An operator has paused the table. Erasures continue.
    Paused,
    /// The table cannot continue without an operator.
    Halted,
    /// The service no longer writes the table. Its data is kept.
    Removed,
}

impl TableState {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The status of one table. A figure is null until the service has observed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableStatus {
    /// `NAMESPACE.NAME`.
    pub table: String,
    /// The cluster that the table reads now.
    pub cluster: String,
    /// Topic name.
    pub topic: String,
    /// The catalog's name in the service configuration.
    pub catalog: String,
    /// `append` or `latest`.
    pub mode: String,
    /// What the service does with the table.
    pub state: TableState,
    /// Whether the table's file has a `mask`.
    pub masked: bool,
    /// The fields of `columns` and of schemas that the mask has dropped since the service opened the table.
    pub dropped: Vec<String>,
    /// How many other fields and headers it has dropped. Their names come from the records, and can be
    /// personal data.
    #[serde(default)]
    pub dropped_unnamed: u64,
    /// The fields by which an erasure finds a person's rows.
    #[serde(default)]
    pub erase_columns: Vec<String>,
    /// Number of rows in the current snapshot.
    #[schema(required)]
    pub rows: Option<u64>,
    /// Number of records that were written as rows of the kind `invalid`.
    #[schema(required)]
    pub invalid: Option<u64>,
    /// The JSON values that did not fit their columns, for the 50 columns and causes that occurred last.
    #[serde(default)]
    pub misfits: Vec<TableMisfits>,
    /// Number of offsets that were left to read when the service last queried the topic.
    #[schema(required)]
    pub behind_records: Option<u64>,
    /// The time since the table last had all committed records, in milliseconds.
    #[schema(required)]
    pub behind_ms: Option<u64>,
    /// The estimated remaining time of a backfill, in milliseconds.
    #[schema(required)]
    pub eta_ms: Option<u64>,
    /// The time between two commits, in milliseconds.
    pub commit_interval_ms: u64,
    /// The time of the last commit, in milliseconds since the epoch.
    #[schema(required)]
    pub committed_ms: Option<i64>,
    /// The URL of the table's folder.
    #[schema(required)]
    pub location: Option<String>,
    /// The URL of the current metadata file.
    #[schema(required)]
    pub metadata_location: Option<String>,
    /// A DuckDB query that reads the table.
    #[schema(required)]
    pub query: Option<String>,
    /// The latest diff. A failed diff stays until the whole table has been compared again.
    #[schema(required)]
    pub diff: Option<TableDiff>,
    /// The latest erasure.
    #[schema(required)]
    pub erasure: Option<TableErasure>,
    /// Number of keys whose erasure is requested and not finished.
    pub erasures_pending: u64,
    /// The deadline of the oldest of those requests, in milliseconds since the epoch.
    #[schema(required)]
    pub erasure_due_ms: Option<i64>,
    /// Conditions that need an operator, each with its fix.
    pub alarms: Vec<String>,
    /// The same alarms in the same order, with their kinds, subjects and commands.
    #[serde(default, deserialize_with = "crate::status::known_alarms")]
    pub alarm_details: Vec<Alarm>,
}

/// The values that a query of one column misses or misreads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableMisfits {
    /// The column's full name in the table's schema.
    pub column: String,
    /// `in_rest` or `dropped` if the column is null; `implausible_unit` or `rounded` if it has a doubtful
    /// value.
    pub cause: String,
    /// Number of such values that were written, including the acknowledged ones.
    pub values: u64,
}

impl TableStatus {
    /// What the mask has dropped, for people; empty if nothing.
    pub fn dropped_fields(&self) -> String {
        dropped_fields(&self.dropped, self.dropped_unnamed)
    }
}

impl TablePreview {
    /// What the mask drops, for people; empty if nothing.
    pub fn dropped_fields(&self) -> String {
        dropped_fields(&self.dropped, self.dropped_unnamed)
    }
}

fn dropped_fields(named: &[String], unnamed: u64) -> String {
    let counted =
        (unnamed > 0).then(|| format!("{} of unlisted fields and headers", format_count(unnamed, "value")));
    Vec::from_iter(named.iter().cloned().chain(counted)).join(", ")
}

/// The topic for which a table file is proposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TableDraftBody {
    /// A cluster of the service configuration.
    pub cluster: String,
    /// Topic name.
    pub topic: String,
    /// A catalog of the service configuration; may be omitted if there is only one.
    #[serde(default)]
    pub catalog: Option<String>,
}

/// A proposed table file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableDraft {
    /// The contents of the file.
    pub yaml: String,
    /// Number of records that were sampled.
    pub sampled: u64,
}

/// A table file to apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TableApplyBody {
    /// The name of the file, used in messages.
    pub file: String,
    /// The contents of the file.
    pub yaml: String,
    /// The operation ends only when the table has all records that the topic has now.
    #[serde(default)]
    pub wait: bool,
    /// Common options.
    #[serde(default)]
    pub request: RequestOptions,
}

/// What a table file makes of a sample of its topic.
// This is not the outcome of an operation, because viewers can read those and the history stores them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TablePreview {
    /// `NAMESPACE.NAME`.
    pub table: String,
    /// The columns for the sampled records.
    pub columns: Vec<TableColumn>,
    /// Some rows, after masking.
    pub rows: Vec<serde_json::Value>,
    /// The fields of `columns` and of schemas that the mask drops.
    pub dropped: Vec<String>,
    /// How many other fields and headers it drops from the sample.
    #[serde(default)]
    pub dropped_unnamed: u64,
    /// The event types of the sampled records that can be stored.
    #[serde(default)]
    pub event_types: Vec<String>,
    /// Number of records that were sampled.
    pub sampled: u64,
    /// Number of sampled records that cannot be decoded.
    pub invalid: u64,
    /// Why the last of those records cannot be decoded.
    #[schema(required)]
    pub invalid_reason: Option<String>,
    /// The consequences of applying the file.
    pub notes: Vec<String>,
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableColumn {
    /// The column's path.
    pub name: String,
    /// Its Iceberg type.
    pub kind: String,
}

/// The arguments of a command on a table. A command ignores the fields that it does not use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TableCommandBody {
    /// Common options.
    pub request: RequestOptions,
    /// The gates to override, each as the argument of `--accept`.
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
    /// `move`: the cluster that the table reads afterwards.
    pub to: String,
    /// `erase`: the bytes of each key, in hexadecimal.
    pub keys_hex: Vec<String>,
    /// `erase`: execute all pending requests now.
    pub now: bool,
}

/// The result of a command on a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TableOutcome {
    /// The table after the command.
    pub table: TableStatus,
    /// What the command did, in a few words.
    pub summary: String,
    /// The result of `table diff`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<TableDiff>,
    /// The result of `table erase --now`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<TableErasure>,
    /// The result of `table move`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<TableMove>,
}
