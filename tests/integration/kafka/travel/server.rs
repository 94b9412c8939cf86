//! An HTTP server for the models of a schema registry and of Kafka Connect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Query;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::IntoResponse;
use axum::{Json, Router};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// The password of the user `towpath`, which every request needs.
pub const PASSWORD: &str = "hunter2";
const AUTHORIZATION: &str = "Basic dG93cGF0aDpodW50ZXIy";

pub struct Request<'a> {
    pub method: &'a str,
    pub path: &'a [&'a str],
    pub query: &'a BTreeMap<String, String>,
    pub body: Value,
}

/// A status and a body; `None`: the client never gets a response.
pub type Response = Option<(u16, Value)>;

pub trait Model: Send + 'static {
    fn handle(&mut self, request: Request<'_>) -> Response;

    /// The time that each response takes.
    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// An error code is an HTTP status, or begins with one.
pub fn error(code: u32, message: &str) -> Response {
    let status = if code > 999 { code / 100 } else { code };
    Some((status as u16, json!({ "error_code": code, "message": message })))
}

pub struct Server<M> {
    pub url: String,
    model: Arc<Mutex<M>>,
    task: JoinHandle<()>,
}

impl<M: Model> Server<M> {
    pub async fn start(model: M) -> Server<M> {
        let model = Arc::new(Mutex::new(model));
        let shared = model.clone();
        let handler = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| async move {
            let Query(query) = Query::try_from_uri(&uri).unwrap();
            let path: Vec<&str> = uri.path().split('/').filter(|segment| !segment.is_empty()).collect();
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let response = if headers.get("authorization").is_some_and(|value| value == AUTHORIZATION) {
                shared.lock().handle(Request { method: method.as_str(), path: &path, query: &query, body })
            } else {
                error(401, "Unauthorized")
            };
            let latency = shared.lock().latency();
            towpath_env::Env::real().sleep(latency).await;
            match response {
                Some((status, Value::Null)) => StatusCode::from_u16(status).unwrap().into_response(),
                Some((status, body)) => (StatusCode::from_u16(status).unwrap(), Json(body)).into_response(),
                None => std::future::pending().await,
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let task =
            tokio::spawn(
                async move { axum::serve(listener, Router::new().fallback(handler)).await.unwrap() },
            );
        Server { url, model, task }
    }

    pub fn model(&self) -> MutexGuard<'_, M> {
        self.model.lock()
    }
}

impl<M> Drop for Server<M> {
    fn drop(&mut self) {
        self.task.abort();
    }
}
