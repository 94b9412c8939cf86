//! The demo's Iceberg table, which follows the migration and is all that remains after the demo.

use std::path::Path;

use anyhow::{Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use towpath_api::{Outcome, TableApplyBody, TableCommandBody};
use towpath_env::Env;
use towpath_plans::evidence::TableDiff;

use super::clusters::{CARTS, Clusters, TOPICS};
use super::linking_service::LinkingService;
use crate::service::asked;

pub const TABLE: &str = "shop.carts";
const SECRET_FILE: &str = "mask-secret";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableReport {
    /// The records that the topic has acknowledged.
    pub records: u64,
    pub diff: TableDiff,
    /// For DuckDB.
    pub query: String,
}

/// The `catalogs` of the service configuration.
pub fn catalogs(warehouse: &Path, clusters: &Clusters) -> Result<Value> {
    let url = reqwest::Url::from_file_path(warehouse)
        .map_err(|()| anyhow!("the temporary folder has no absolute path"))?;
    let secret = format!("file:{}", clusters.path(SECRET_FILE).display());
    Ok(json!({ "lake": { "warehouse": url.as_str(), "mask_secrets": [secret, "env:MASK_SECRET"] } }))
}

/// `towpath table apply`.
pub async fn apply(service: &LinkingService, clusters: &Clusters, env: &Env) -> Result<()> {
    let secret = clusters.path(SECRET_FILE);
    std::fs::write(&secret, env.uuid().to_string())?;
    let file = json!({
        "table": TABLE,
        "cluster": "legacy",
        "topic": TOPICS[CARTS].name,
        "catalog": "lake",
        "columns": { "kind": "string", "item": "string", "session": "string" },
        "mask": { "secret": format!("file:{}", secret.display()), "hash": ["_kafka.key", "session"], "keep": ["kind", "item"] },
    });
    let body = TableApplyBody {
        file: "carts.table.yaml".into(),
        yaml: file.to_string(),
        wait: false,
        request: asked("the demo", false),
    };
    service.run("table apply", &["v1", "tables"], &body).await.map(drop)
}

/// `towpath table diff`, after `complete` has moved the table.
pub async fn compare(service: &LinkingService, records: u64) -> Result<TableReport> {
    let body = TableCommandBody { request: asked("the demo", false), ..TableCommandBody::default() };
    let Some(Outcome::Table(outcome)) =
        service.run("table diff", &["v1", "tables", TABLE, "diff"], &body).await?
    else {
        bail!("table diff returned no result")
    };
    let (Some(diff), Some(query), "towpath") =
        (outcome.diff, outcome.table.query, outcome.table.cluster.as_str())
    else {
        bail!("the table was not compared on the target")
    };
    let query = query.replacen("* ", "item, count(DISTINCT session) AS sessions\n  ", 1)
        + "\n  GROUP BY item ORDER BY sessions DESC LIMIT 10;";
    Ok(TableReport { records, diff, query })
}
