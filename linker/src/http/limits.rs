//! Limits of the API: concurrent requests, body size, response time, event streams.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use prometheus::{IntCounter, Registry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use towpath_http::Peer;
use towpath_linker_base::error::LinkerError;

use super::guard::is_probe;
use super::problem::Refusal;

/// Bytes of a request's body: a plan of some thousand groups.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// Time for an answer, the body's arrival included. What takes longer is an operation.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// Counts the requests and streams of events under way.
pub struct Limiter {
    requests: Semaphore,
    streams: Arc<Semaphore>,
    limit: usize,
    refused: IntCounter,
}

impl Limiter {
    /// Allows `limit` requests at once, and as many streams of events.
    pub fn new(limit: usize, registry: &Registry) -> Result<Arc<Limiter>, LinkerError> {
        let broken = |error: prometheus::Error| LinkerError::Bug(format!("metrics of the API: {error}"));
        let refused = IntCounter::new(
            "towpath_linker_http_refused_total",
            "Number of API requests rejected because limits.http_requests_max was reached",
        );
        let refused = refused.map_err(broken)?;
        registry.register(Box::new(refused.clone())).map_err(broken)?;
        let semaphore = || Semaphore::new(limit.min(Semaphore::MAX_PERMITS));
        Ok(Arc::new(Limiter { requests: semaphore(), streams: Arc::new(semaphore()), limit, refused }))
    }

    /// A permit for one more stream of events.
    ///
    /// # Errors
    /// Too many are open.
    pub fn stream(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        self.streams.clone().try_acquire_owned().map_err(|_| self.full("event streams are open"))
    }

    fn full(&self, what: &str) -> Refusal {
        self.refused.inc();
        Refusal::busy(format!("{} {what} (limits.http_requests_max)", self.limit))
    }

    /// Serves the request of an authenticated caller. Over the limit it is rejected at once, and never queued.
    pub async fn serve(&self, request: Request, next: Next) -> Response {
        if let Some(peer) = request.extensions().get::<Peer>() {
            peer.mark_authenticated();
        }
        match self.requests.try_acquire() {
            Ok(_permit) => next.run(request).await,
            Err(_) => {
                let mut response = self.full("requests are in progress").into_response();
                response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
                response
            }
        }
    }
}

/// Middleware that runs after the authentication, so that other clients cannot use up the limit. A probe reads only
/// the service's memory, and must always get a response.
pub async fn limit_requests(State(limiter): State<Arc<Limiter>>, request: Request, next: Next) -> Response {
    if is_probe(request.uri().path()) { next.run(request).await } else { limiter.serve(request, next).await }
}

/// Middleware: a request that is not answered in time gets an error; what it has started continues.
pub async fn limit_time(request: Request, next: Next) -> Response {
    match tokio::time::timeout(ANSWER_MAX, next.run(request)).await {
        Ok(response) => response,
        Err(_) => {
            let message = format!("the request timed out after {} s", ANSWER_MAX.as_secs());
            let fix = "check the result with `towpath status`; retrying a command is safe";
            Refusal::caller(StatusCode::GATEWAY_TIMEOUT, message, fix).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::middleware::{from_fn, from_fn_with_state};
    use axum::routing::get;
    use tokio::sync::Notify;
    use tower::ServiceExt;

    use super::*;

    async fn status(router: &Router, path: &str) -> u16 {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        router.clone().oneshot(request).await.unwrap().status().as_u16()
    }

    #[tokio::test]
    async fn over_the_limit_a_request_is_refused_at_once_and_health_is_still_answered() {
        let registry = Registry::new();
        let limiter = Limiter::new(1, &registry).unwrap();
        let (entered, leave) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (enter, left) = (entered.clone(), leave.clone());
        let slow = async move || {
            enter.notify_one();
            left.notified().await;
        };
        let router = Router::new()
            .route("/slow", get(slow))
            .route("/healthz", get(async || "ok"))
            .layer(from_fn_with_state(limiter.clone(), limit_requests));
        let under_way = tokio::spawn({
            let router = router.clone();
            async move { status(&router, "/slow").await }
        });
        entered.notified().await;
        assert_eq!((status(&router, "/slow").await, status(&router, "/healthz").await), (503, 200));
        leave.notify_one();
        assert_eq!(under_way.await.unwrap(), 200);
        leave.notify_one();
        assert_eq!(status(&router, "/slow").await, 200);
        assert_eq!(limiter.refused.get(), 1);
    }

    #[tokio::test]
    async fn streams_of_events_are_limited_and_return_their_permit() {
        let limiter = Limiter::new(1, &Registry::new()).unwrap();
        let first = limiter.stream().unwrap();
        assert!(limiter.stream().is_err());
        drop(first);
        assert!(limiter.stream().is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_takes_too_long_ends_and_says_where_to_look() {
        let never = async || std::future::pending::<()>().await;
        let router = Router::new().route("/never", get(never)).layer(from_fn(limit_time));
        assert_eq!(status(&router, "/never").await, 504);
    }
}
