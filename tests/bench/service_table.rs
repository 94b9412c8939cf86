//! The results of `tests/bench/run-mirror`, as docs/benchmarks.md shows them.

use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// In the repository.
pub const PUBLISHED: &str = "docs/benchmarks/service.json";

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceTable {
    pub title: String,
    pub command: String,
    pub about: String,
    /// The heading, and then the rows.
    pub cells: Vec<Vec<String>>,
}

/// The published tables; none if there is no file.
pub fn published(repository: &Path) -> Result<Vec<ServiceTable>> {
    let path = repository.join(PUBLISHED);
    if !path.exists() {
        return Ok(Vec::new());
    }
    serde_json::from_slice(&std::fs::read(&path)?).with_context(|| format!("read {}", path.display()))
}
