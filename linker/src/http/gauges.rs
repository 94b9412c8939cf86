//! Gauges of the process: its limits, whether it is the active service, and how many files are open.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntGauge, Registry};
use towpath_env::files;
use towpath_linker_base::config::Limits;
use towpath_linker_base::error::LinkerError;

/// Registers one gauge per limit, named `towpath_linker_limit_` and the key in the service's file.
///
/// # Errors
/// They are registered already.
pub fn register(registry: &Registry, limits: &Limits) -> Result<(), LinkerError> {
    let broken = |error: prometheus::Error| LinkerError::Bug(format!("metrics of limits: {error}"));
    let budget = limits.backlog_bytes_per_s_max.unwrap_or(Limits::BACKLOG_BYTES_PER_S_DEFAULT);
    let all = [
        ("limit_mirror_in_flight_bytes_max", limits.mirror_in_flight_bytes_max as i64),
        ("limit_fetch_bytes_max", limits.fetch_bytes_max as i64),
        ("limit_fetch_partition_bytes_max", limits.fetch_partition_bytes_max as i64),
        ("limit_fetch_wait_ms", limits.fetch_wait_ms as i64),
        ("limit_topic_check_ms", limits.topic_check_ms as i64),
        ("limit_http_requests_max", limits.http_requests_max as i64),
        ("limit_http_connections_max", limits.http_connections_max as i64),
        ("limit_http_head_ms", limits.http_head_ms as i64),
        ("limit_operations_kept_max", limits.operations_kept_max as i64),
        ("limit_table_workers", limits.table_workers.into()),
        ("limit_backlog_bytes_per_s_max", budget as i64),
    ];
    for (name, value) in all {
        let help = "Configured value of this key under limits";
        let gauge = IntGauge::new(format!("towpath_linker_{name}"), help).map_err(broken)?;
        gauge.set(value);
        registry.register(Box::new(gauge)).map_err(broken)?;
    }
    registry.register(Box::new(OpenFiles::new().map_err(broken)?)).map_err(broken)
}

/// The alert rules take this gauge as proof of a working service, because a standby also exports the limits.
pub(super) fn register_active(registry: &Registry) -> prometheus::Result<IntGauge> {
    let active = IntGauge::new(
        "towpath_linker_active",
        "Whether this linking service is active (1) or a standby (0)",
    )?;
    registry.register(Box::new(active.clone()))?;
    Ok(active)
}

/// Counted at each scrape.
struct OpenFiles {
    open: Gauge,
    most: Gauge,
}

impl OpenFiles {
    fn new() -> prometheus::Result<OpenFiles> {
        let open = "Number of open file descriptors of the process, including connections";
        let most = "Maximum number of open file descriptors of the process";
        Ok(OpenFiles {
            open: Gauge::new("towpath_linker_open_files", open)?,
            most: Gauge::new("towpath_linker_open_files_max", most)?,
        })
    }
}

impl Collector for OpenFiles {
    fn desc(&self) -> Vec<&Desc> {
        [&self.open, &self.most].into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.open.set(files::open().map_or(f64::NAN, |open| open as f64));
        self.most.set(files::limit().map_or(f64::INFINITY, |limit| limit as f64));
        [&self.open, &self.most].into_iter().flat_map(Collector::collect).collect()
    }
}
