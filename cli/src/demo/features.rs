//! Stand-ins for a recommendation system. The feature builder is one of the demo's groups: it writes each
//! key's latest event time to an online store in memory. The ranker serves what the store has. The service
//! probes both over HTTP.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

/// The index of the feature builder in `GROUPS`.
pub const BUILDER: usize = 1;
pub const STORE_PROBE: &str = "online-store";
pub const RANKER_PROBE: &str = "ranker";

/// The latest event time of each key. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct OnlineStore(Arc<Mutex<HashMap<Vec<u8>, i64>>>);

impl OnlineStore {
    pub fn update(&self, key: &[u8], event_ms: i64) {
        let mut store = self.0.lock();
        let latest_ms = store.entry(key.to_vec()).or_default();
        *latest_ms = event_ms.max(*latest_ms);
    }

    fn event_ms(&self, key: &str) -> Result<i64, StatusCode> {
        self.0.lock().get(key.as_bytes()).copied().ok_or(StatusCode::NOT_FOUND)
    }
}

/// The HTTP APIs of the store and the ranker, until this is dropped.
pub struct Serving {
    /// `probes` of the service configuration.
    pub probes: Value,
    _server: AbortOnDropHandle<std::io::Result<()>>,
}

impl Serving {
    pub async fn start(store: OnlineStore) -> Result<Serving> {
        let features = async |State(store): State<OnlineStore>, Path(key): Path<String>| {
            store.event_ms(&key).map(|event_ms| Json(json!({ "event_time": event_ms })))
        };
        let rank = async |State(store): State<OnlineStore>, Path(key): Path<String>| {
            store.event_ms(&key).map(|event_ms| Json(json!({ "features": { "as_of": event_ms } })))
        };
        let routes = Router::new()
            .route("/features/{key}", get(features))
            .route("/rank/{key}", get(rank))
            .with_state(store);
        let listener = TcpListener::bind("127.0.0.1:0").await.context("no loopback port is free")?;
        let url = format!("http://{}", listener.local_addr()?);
        let probe = |path: &str, pointer: &str| json!({ "http": { "server": { "url": url }, "path": path, "pointer": pointer } });
        Ok(Serving {
            probes: json!({
                STORE_PROBE: probe("/features/{entity}", "/event_time"),
                RANKER_PROBE: probe("/rank/{entity}", "/features/as_of"),
            }),
            _server: AbortOnDropHandle::new(tokio::spawn(axum::serve(listener, routes).into_future())),
        })
    }
}
