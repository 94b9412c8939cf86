//! `/healthz`, `/readyz`, `/metrics`.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntGauge, Registry, TextEncoder};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_env::Problem;
use towpath_http::{Bounds, Certificate, Counters, Server, TlsFiles};

use crate::state::BrokerState;

/// The state behind the pages.
#[derive(Clone, Default)]
pub struct Pages(Arc<Mutex<Phase>>);

#[derive(Clone, Default)]
pub enum Phase {
    #[default]
    Starting,
    WaitingForStore(Problem),
    Serving {
        shared: Arc<BrokerState>,
        registry: Registry,
    },
}

impl Pages {
    pub fn show(&self, phase: Phase) {
        *self.0.lock() = phase;
    }

    fn phase(&self) -> Phase {
        self.0.lock().clone()
    }
}

/// Monitoring and load balancers need a few.
const CONNECTIONS_MAX: usize = 64;
const HEAD_MAX: Duration = Duration::from_secs(10);

/// The server of the pages: HTTPS with a certificate.
///
/// # Errors
/// The certificate cannot be used.
pub fn server(certificate: Option<TlsFiles>) -> Result<Server, Problem> {
    let bug = |error: prometheus::Error| Problem::without_fix(format!("bug: {error}"));
    let counters = Counters {
        open: IntGauge::new("http_connections", "open").map_err(bug)?,
        refused: IntCounter::new("http_refused", "refused").map_err(bug)?,
    };
    let bounds = Bounds {
        connections_max: CONNECTIONS_MAX,
        head_max: HEAD_MAX,
        fix: "close the clients that keep connections open",
    };
    let certificate = certificate.map(Certificate::open).transpose()?;
    Ok(Server::new("the HTTP pages", bounds, counters, certificate))
}

pub async fn serve(server: Server, socket: TcpListener, pages: Pages, stopped: CancellationToken) {
    let router = Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(pages);
    server.serve(socket, router, stopped).await;
}

async fn ready(State(pages): State<Pages>) -> Response {
    let cause = match pages.phase() {
        Phase::Starting => "starting\n".to_owned(),
        Phase::WaitingForStore(problem) => format!("waiting for the object store: {problem:#}\n"),
        Phase::Serving { shared, .. } if shared.stopping.is_cancelled() => "stopping\n".to_owned(),
        Phase::Serving { .. } => return "ready\n".into_response(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, cause).into_response()
}

async fn metrics(State(pages): State<Pages>) -> Response {
    // A failed scrape lets Prometheus report the broker as down.
    let Phase::Serving { shared, registry } = pages.phase() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "starting\n").into_response();
    };
    let _usage = shared.metrics.usage.refresh(&shared).await;
    shared.metrics.refresh_process();
    shared.metadata.jobs().export(&shared.metrics.failing_jobs);
    shared.metrics.refresh_backups(&shared.metadata.image().backups, shared.env.now_ms());
    shared.objects.refresh(shared.partitions.appended_bytes());
    shared.objects.cost.refresh(shared.env.elapsed());
    match TextEncoder::new().encode_to_string(&registry.gather()) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
