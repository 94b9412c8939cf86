//! The responses of a standby: it is alive, it does not serve requests, and which service is active.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use prometheus::Registry;
use tokio::sync::watch;
use towpath_api::STANDBY_HEADER;
use towpath_linker_base::state::succession::Active;

use super::guard::{self, Caller, Guard, Right};
use super::limits::{Limiter, limit_requests};
use super::pages::exposition;
use super::problem::Refusal;

type ActiveNow = watch::Receiver<Active>;

/// Everything under `/v1/` is refused: a standby knows no present state.
pub(super) fn router(
    active: ActiveNow,
    registry: Registry,
    guard: Arc<Guard>,
    limiter: Arc<Limiter>,
) -> Router {
    let metrics = get(async move || exposition(&registry.gather()));
    let metrics = Router::new().route("/metrics", metrics);
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .merge(metrics.route_layer(from_fn_with_state(Right::Read, guard::require)))
        .fallback(refuse)
        .layer(from_fn_with_state(limiter, limit_requests))
        .layer(from_fn_with_state(guard, guard::admit))
        .route("/console", get(console))
        .route("/console/{*page}", get(console))
        .layer(map_response(mark_as_standby))
        .with_state(active)
}

async fn mark_as_standby(response: Response) -> Response {
    ([(STANDBY_HEADER, "true")], response).into_response()
}

/// Never ready, so that no load balancer leads here. Only callers who may read status learn who is active.
async fn ready(State(active): State<ActiveNow>, caller: Option<Extension<Caller>>) -> Response {
    let text = match caller {
        Some(_) => format!("standby\n{}\n", active.borrow().problem().message),
        None => "standby\n".to_owned(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

/// A browser has no bearer token, so this names no other service.
async fn console() -> (StatusCode, &'static str) {
    let text = "This linking service is a standby. Open the console of the active service; `towpath status` names it.\n";
    (StatusCode::SERVICE_UNAVAILABLE, text)
}

async fn refuse(State(active): State<ActiveNow>) -> Refusal {
    let problem = active.borrow().problem();
    let fix = problem.fixes.join("; ");
    Refusal::caller(StatusCode::SERVICE_UNAVAILABLE, problem.message, fix)
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use tower::ServiceExt;
    use towpath_linker_base::config::{Role, TokenConfig};

    use super::*;

    const TOKEN: &str = "viewer-token-0123456789";

    async fn ask(router: &Router, path: &str, token: bool) -> (u16, String) {
        let mut request = Request::builder().uri(path).header("host", "localhost");
        if token {
            request = request.header("authorization", format!("Bearer {TOKEN}"));
        }
        let answer = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let status = answer.status().as_u16();
        let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_standby_is_alive_and_not_ready_and_tells_who_may_know_where_to_go() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("token");
        std::fs::write(&file, TOKEN).unwrap();
        let token = format!("file:{}", file.display());
        let viewer = TokenConfig { name: "ann".into(), role: Role::Viewer, token };
        let registry = Registry::new();
        let limiter = Limiter::new(2, &registry).unwrap();
        let active = Active { who: "linking service one (http 10.0.0.1:8088)".into(), renews_lease: true };
        let (_sender, active) = watch::channel(active);
        let router = router(active, registry, Arc::new(Guard::new(&[viewer]).unwrap()), limiter);
        assert_eq!(ask(&router, "/healthz", false).await, (200, "ok\n".into()));
        assert_eq!(ask(&router, "/readyz", false).await, (503, "standby\n".into()));
        assert_eq!(ask(&router, "/v1/status", false).await.0, 401);
        assert_eq!(ask(&router, "/metrics", false).await.0, 401);
        assert_eq!(ask(&router, "/metrics", true).await.0, 200);
        let (status, why) = ask(&router, "/readyz", true).await;
        assert!(status == 503 && why.starts_with("standby\n") && why.contains("10.0.0.1:8088"), "{why}");
        let (status, refused) = ask(&router, "/v1/families/views/cutover", true).await;
        let document: serde_json::Value = serde_json::from_str(&refused).unwrap();
        assert_eq!((status, &document["schema"]), (503, &"towpath/error/v1".into()));
        assert!(document["error"]["message"].as_str().unwrap().contains("10.0.0.1:8088"), "{refused}");
        assert!(document["error"]["fix"].as_str().unwrap().contains("--service"), "{refused}");
    }
}
