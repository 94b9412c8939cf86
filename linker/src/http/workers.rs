//! The route on which workers join, and their metrics.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::{IntoResponse, Response};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use tokio::sync::Semaphore;
use towpath_api::{CLIENT_ID_HEADER, WORKER_PROTOCOL, WorkerStatus};
use towpath_linker_base::config::{ServiceConfig, link_client_id};
use towpath_linker_base::files::api_connections;

use super::HandlerState;
use super::guard::Caller;
use super::problem::Refusal;

/// Further workers share the label `other`.
const LABELED_WORKERS_MAX: usize = 100;

/// The server does not count an upgraded connection, so the workers have a separate limit of the same size.
pub(super) fn slots(config: &ServiceConfig) -> Arc<Semaphore> {
    let workers_max = api_connections(config.limits.http_connections_max);
    Arc::new(Semaphore::new(workers_max.min(Semaphore::MAX_PERMITS)))
}

/// The session has its own task, so that it has neither a request's timeout nor one of the request slots.
pub async fn join(
    State(shared): State<HandlerState>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, Refusal> {
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != WORKER_PROTOCOL) {
        return Err(Refusal::caller(
            StatusCode::BAD_REQUEST,
            format!("the request lacks the header `Upgrade: {WORKER_PROTOCOL}`"),
            "connect `towpath worker` directly, or through a proxy that passes HTTP/1.1 upgrades",
        ));
    }
    let HandlerState { service, stop, worker_slots, .. } = shared;
    if service.stopping().is_cancelled() {
        return Err(Refusal::busy("the linking service is stopping"));
    }
    let Ok(slot) = worker_slots.try_acquire_owned() else {
        return Err(Refusal::caller(
            StatusCode::SERVICE_UNAVAILABLE,
            "the linking service has its maximum number of workers",
            "run fewer workers, or raise the service's limits.http_connections_max and open file limit",
        ));
    };
    let principal = match caller {
        Caller::Holder { name, .. } => name,
        Caller::Unauthenticated => "unauthenticated".to_owned(),
    };
    let client_id = [(CLIENT_ID_HEADER, link_client_id(&service.config().name))];
    tokio::spawn(async move {
        let _slot = slot;
        let Ok(stream) = towpath_http::upgraded(request).await else { return };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = service.stopping().cancelled() => {}
            _ = service.superseded() => {}
            () = service.workers().serve(stream, &principal, service.env()) => {}
        }
    });
    let upgrade = [(CONNECTION, "upgrade"), (UPGRADE, WORKER_PROTOCOL)];
    Ok((StatusCode::SWITCHING_PROTOCOLS, upgrade, client_id, ()).into_response())
}

/// Built for each scrape, so that the series of a worker end when it leaves.
pub(super) fn metrics(workers: &[WorkerStatus]) -> prometheus::Result<Vec<MetricFamily>> {
    if workers.is_empty() {
        return Ok(Vec::new());
    }
    let connected =
        IntGauge::new("towpath_linker_workers", "Number of connected workers; absent without workers")?;
    let partitions = IntGaugeVec::new(
        Opts::new("towpath_linker_worker_partitions", "Number of partitions assigned to the worker"),
        &["worker"],
    )?;
    let bytes = IntCounterVec::new(
        Opts::new("towpath_linker_worker_bytes_total", "Bytes that the worker has read or written"),
        &["worker", "direction"],
    )?;
    let jobs = IntCounterVec::new(
        Opts::new("towpath_linker_worker_jobs_total", "Number of the worker's finished or failed jobs"),
        &["worker", "result"],
    )?;
    connected.set(workers.len() as i64);
    for (index, worker) in workers.iter().enumerate() {
        let name = if index < LABELED_WORKERS_MAX { worker.name.as_str() } else { "other" };
        partitions.with_label_values(&[name]).add(worker.partitions as i64);
        bytes.with_label_values(&[name, "read"]).inc_by(worker.read_bytes);
        bytes.with_label_values(&[name, "written"]).inc_by(worker.written_bytes);
        jobs.with_label_values(&[name, "finished"]).inc_by(worker.finished_jobs);
        jobs.with_label_values(&[name, "failed"]).inc_by(worker.failed_jobs);
    }
    let registry = Registry::new();
    registry.register(Box::new(connected))?;
    registry.register(Box::new(partitions))?;
    registry.register(Box::new(bytes))?;
    registry.register(Box::new(jobs))?;
    Ok(registry.gather())
}
