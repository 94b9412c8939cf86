//! The API's server, with its limits from the service configuration and its counters as metrics.

use std::time::Duration;

use prometheus::{IntCounter, IntGauge, Registry};
use towpath_env::Problem;
use towpath_http::{Bounds, Certificate, Counters, Server};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::files::api_connections;

/// Within `limits.http_connections_max`, or what the limit of open files leaves of it, and
/// `limits.http_head_ms`.
///
/// # Errors
/// The certificate cannot be used, or the metrics are registered already.
pub fn server(config: &ServiceConfig, registry: &Registry) -> Result<Server, LinkerError> {
    let broken = |error: prometheus::Error| LinkerError::Bug(format!("metrics of the API: {error}"));
    let open = IntGauge::new("towpath_linker_http_connections", "Number of open API connections");
    let refused = IntCounter::new(
        "towpath_linker_http_connections_refused_total",
        "Number of API connections closed because the connection limit was reached",
    );
    let counters = Counters { open: open.map_err(broken)?, refused: refused.map_err(broken)? };
    registry.register(Box::new(counters.open.clone())).map_err(broken)?;
    registry.register(Box::new(counters.refused.clone())).map_err(broken)?;
    let certificate = config.http_tls.clone().map(Certificate::open).transpose();
    let certificate = certificate.map_err(|Problem { message, fixes }| LinkerError::Config {
        place: "the service configuration".into(),
        problem: message,
        fix: fixes.join("; "),
    })?;
    let bounds = Bounds {
        connections_max: api_connections(config.limits.http_connections_max),
        head_max: Duration::from_millis(config.limits.http_head_ms),
        fix: "close the clients that keep connections open, or raise limits.http_connections_max",
    };
    Ok(Server::new("the API", bounds, counters, certificate))
}
