//! The HTTP API of the linking service: access control, responses and limits.
//!
//! Commands return `202 Accepted` with an operation; `GET /v1/operations/{id}/events` follows it. Every error
//! is a document `{schema, error: {kind, message, fix}}`.

mod body;
mod clusters;
mod connections;
mod connectors;
mod discovery;
mod events;
mod evidence;
mod families;
mod gateway;
mod gauges;
pub mod guard;
mod handbook;
mod iceberg;
mod limits;
pub mod methods;
mod operations;
mod pages;
mod problem;
mod readiness;
mod routes;
mod standby;
mod tables;
mod workers;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use prometheus::{IntGauge, Registry};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;
use towpath_http::Server;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::BundleStream;
use towpath_linker_base::state::succession::Active;
use towpath_plans::evidence::Broken;

use crate::service::Service;
pub use gateway::Gateway;
use guard::Guard;
use limits::Limiter;
use problem::Refusal;
pub use routes::openapi_document;

/// Verifies a bundle, and renders it as an HTML page. The program that serves the API supplies it.
pub type ReportPage = fn(BundleStream) -> BoxFuture<'static, Result<Result<String, Broken>, LinkerError>>;

/// Builds the routes of the console: `/`, `/console` and everything below it. They authenticate their own
/// requests.
pub type Console = Box<dyn FnOnce(Gateway) -> Router + Send>;

/// What handlers share.
#[derive(Clone)]
struct HandlerState {
    service: Arc<Service>,
    /// Streams of events end when the service drains.
    stop: CancellationToken,
    limiter: Arc<Limiter>,
    worker_slots: Arc<Semaphore>,
    report: ReportPage,
}

/// The API, ready to serve: its part of the service's file has been checked.
pub struct Api {
    guard: Arc<Guard>,
    limiter: Arc<Limiter>,
    server: Server,
    registry: Registry,
    is_active: IntGauge,
    report: ReportPage,
    console: Option<Console>,
}

impl Api {
    /// Reads tokens and certificate, and registers the metrics. Opens nothing.
    ///
    /// # Errors
    /// A token of the service's file cannot be read or is not safe, or the certificate cannot be used.
    pub fn new(config: &ServiceConfig, registry: &Registry, report: ReportPage) -> Result<Api, LinkerError> {
        gauges::register(registry, &config.limits)?;
        Ok(Api {
            guard: Arc::new(Guard::of(config)?),
            limiter: Limiter::new(config.limits.http_requests_max, registry)?,
            server: connections::server(config, registry)?,
            registry: registry.clone(),
            is_active: gauges::register_active(registry)
                .map_err(|error| LinkerError::Bug(format!("metrics of the API: {error}")))?,
            report,
            console: None,
        })
    }

    /// Also serves the console, unless the service configuration disables it.
    pub fn with_console(self, console: Console) -> Api {
        Api { console: Some(console), ..self }
    }

    /// The routes of the API without a listener, and without the console.
    pub fn into_router(self, service: Arc<Service>, stop: CancellationToken) -> Router {
        let worker_slots = workers::slots(service.config());
        router(
            HandlerState { service, stop, limiter: self.limiter, worker_slots, report: self.report },
            self.guard,
        )
    }

    /// Serves `service` on `socket` until `stop`; requests under way are answered, streams of events end.
    pub async fn serve(self, service: Arc<Service>, socket: TcpListener, stop: CancellationToken) {
        let Api { guard, limiter, server, is_active, report, console, .. } = self;
        is_active.set(1);
        let worker_slots = workers::slots(service.config());
        let shared = HandlerState { service, stop: stop.clone(), limiter, worker_slots, report };
        server.serve(socket, with_console(shared, guard, console), stop).await;
    }

    /// As [`Api::serve`], from the moment that `service` arrives. Until then every verb is answered with who
    /// is `active`.
    pub async fn serve_standby(
        self,
        active: watch::Receiver<Active>,
        service: oneshot::Receiver<Arc<Service>>,
        socket: TcpListener,
        stop: CancellationToken,
    ) {
        let Api { guard, limiter, server, registry, is_active, report, console } = self;
        let waiting = standby::router(active, registry, guard.clone(), limiter.clone());
        let current = Arc::new(RwLock::new(waiting));
        let answering = current.clone();
        let either = Router::new().fallback(async move |request: Request| {
            let router = answering.read().clone();
            router.oneshot(request).await
        });
        let taking_over = async {
            tokio::select! {
                () = stop.cancelled() => {}
                Ok(service) = service => {
                    is_active.set(1);
                    let worker_slots = workers::slots(service.config());
                    let shared = HandlerState { service, stop: stop.clone(), limiter, worker_slots, report };
                    *current.write() = with_console(shared, guard, console);
                }
            }
        };
        tokio::join!(server.serve(socket, either, stop.clone()), taking_over);
    }
}

/// Middleware: a superseded service refuses every request about the present state, which it no longer knows.
/// Its own operations can still be read.
async fn superseded(State(shared): State<HandlerState>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let about_now = path.starts_with("/v1/") && !path.starts_with("/v1/operations");
    match shared.service.journal().check_ownership() {
        Err(error) if about_now => Refusal::from(error).into_response(),
        _ => next.run(request).await,
    }
}

/// The console has no route under `/v1`, so its session cookie never authenticates a request of the API.
fn with_console(shared: HandlerState, guard: Arc<Guard>, console: Option<Console>) -> Router {
    let api = router(shared.clone(), guard.clone());
    let Some(console) = console.filter(|_| shared.service.config().console.enabled) else { return api };
    let (service, limiter) = (shared.service.clone(), shared.limiter.clone());
    console(Gateway { service, routes: for_known_caller(shared), guard, limiter })
        .layer(DefaultBodyLimit::max(limits::BODY_BYTES_MAX))
        .layer(from_fn(limits::limit_time))
        .fallback_service(api)
}

fn router(shared: HandlerState, guard: Arc<Guard>) -> Router {
    let limiter = shared.limiter.clone();
    for_known_caller(shared)
        .layer(from_fn_with_state(limiter, limits::limit_requests))
        .layer(from_fn_with_state(guard, guard::admit))
}

fn for_known_caller(shared: HandlerState) -> Router {
    routes::all()
        .fallback(async || Refusal::unknown("this path", "see docs/reference/http-api.md"))
        .method_not_allowed_fallback(async || {
            let status = StatusCode::METHOD_NOT_ALLOWED;
            Refusal::caller(
                status,
                "this path does not support this method",
                "use GET to read, and POST to run a command",
            )
        })
        .layer(DefaultBodyLimit::max(limits::BODY_BYTES_MAX))
        .layer(from_fn(limits::limit_time))
        .layer(from_fn_with_state(shared.clone(), superseded))
        .with_state(shared)
}
