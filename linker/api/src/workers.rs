//! How a worker joins the service, and the status of the workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub const WORKER_PATH: &str = "/v1/workers/join";
/// The value of the `Upgrade` header. It has no version, so that the session can explain a version mismatch.
pub const WORKER_PROTOCOL: &str = "towpath-worker";
/// The response header with the `client.id` that the worker must use, so that the service's quotas apply.
pub const CLIENT_ID_HEADER: &str = "towpath-client-id";
/// The response header that marks a standby. Its tokens may differ from those of the active service.
pub const STANDBY_HEADER: &str = "towpath-standby";

/// A connected worker. Its totals restart when it connects again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerStatus {
    /// The name that the worker has reported. A duplicate gets a number, as in `rack-a (2)`.
    pub name: String,
    /// The name of the worker's token, or `unauthenticated`.
    pub principal: String,
    /// By cluster ID: the Kafka principals that the worker has reported for its logins.
    #[serde(default)]
    pub cluster_principals: BTreeMap<String, Vec<String>>,
    /// When the worker connected, in milliseconds since the epoch.
    pub joined_ms: i64,
    /// The number of partitions that are assigned to the worker, in all families.
    pub partitions: u64,
    /// The bytes that the worker has read from the clusters.
    pub read_bytes: u64,
    /// The bytes that the worker has written to the clusters.
    pub written_bytes: u64,
    /// The rate of reads and writes together, in the last five seconds.
    pub bytes_per_s: u64,
    /// The number of jobs that have returned a result.
    pub finished_jobs: u64,
    /// The number of jobs that the worker has reported as failed, or that have timed out.
    pub failed_jobs: u64,
    /// Why running families do not use the worker at all.
    pub unused: Vec<WorkerProblem>,
    /// Why the worker's jobs keep failing. The alarm `worker_failing` reports the first entry.
    pub failures: Vec<WorkerProblem>,
}

/// A condition that keeps a worker from working for some families.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WorkerProblem {
    /// The affected families, sorted by name.
    pub families: Vec<String>,
    /// What the service has observed.
    pub cause: String,
    /// What an operator must do.
    pub fix: String,
}

impl WorkerProblem {
    /// For example `family views: CAUSE`.
    pub fn summary(&self) -> String {
        match self.families.as_slice() {
            [family] => format!("family {family}: {}", self.cause),
            families => format!("{} families: {}", families.len(), self.cause),
        }
    }
}
