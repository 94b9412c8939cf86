//! Distinguishes an unavailable store from a wrong setting while the broker starts, and reports the cause in
//! `/readyz`.
//!
//! Each step of the start retries for many seconds before it fails. Independent requests find the cause
//! sooner, and for every step.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::time::timeout;
use towpath_env::{Env, Problem};
use towpath_shared_log::advice;

use crate::http::{Pages, Phase};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// An attempt that fails sooner has not run into the timeout of a request.
const TIMED_OUT_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Read,
    Write,
}

pub(super) struct OutageWatch {
    stores: Vec<Arc<dyn ObjectStore>>,
    pages: Pages,
    env: Env,
    /// A check has failed during the current attempt to start.
    has_seen_outage: bool,
    attempt_began: Duration,
    /// The previous attempt has failed although all checks passed.
    was_unexplained: bool,
    /// After a failed attempt the checks write, because an overloaded store may still serve reads.
    checks_with: RequestKind,
}

impl OutageWatch {
    pub fn new(stores: Vec<Arc<dyn ObjectStore>>, pages: Pages, env: Env) -> OutageWatch {
        OutageWatch {
            stores,
            pages,
            env,
            has_seen_outage: false,
            attempt_began: Duration::ZERO,
            was_unexplained: false,
            checks_with: RequestKind::Read,
        }
    }

    pub fn begin_attempt(&mut self) {
        (self.has_seen_outage, self.attempt_began) = (false, self.env.elapsed());
    }

    /// Runs beside one attempt to start.
    pub async fn watch(&mut self) -> Infallible {
        loop {
            self.env.sleep(CHECK_INTERVAL).await;
            self.check().await;
        }
    }

    /// Whether a store may have been unavailable during the attempt that has just failed. An outage between
    /// two checks can leave a request without a response, so a slow attempt is repeated once in any case.
    pub async fn explains_failure(&mut self) -> bool {
        self.checks_with = RequestKind::Write;
        if !self.has_seen_outage {
            self.check().await;
        }
        let was_unexplained = std::mem::replace(&mut self.was_unexplained, !self.has_seen_outage);
        self.has_seen_outage
            || (!was_unexplained && self.env.elapsed() >= self.attempt_began + TIMED_OUT_AFTER)
    }

    async fn check(&mut self) {
        for store in &self.stores {
            if let Some(problem) = outage_of(&**store, self.checks_with, &self.env).await {
                self.has_seen_outage = true;
                return self.pages.show(Phase::WaitingForStore(problem));
            }
        }
        self.pages.show(Phase::Starting);
    }
}

/// Sends one request, and returns its error unless that comes from a wrong setting.
pub(super) async fn outage_of(store: &dyn ObjectStore, kind: RequestKind, env: &Env) -> Option<Problem> {
    match try_request(store, kind, env).await {
        Some(response) => response.err().filter(advice::is_outage).map(|error| advice::problem(&error)),
        None => Some(Problem::new(
            format!("no response within {} ms", RESPONSE_MAX.as_millis()),
            "check that the store is running at its endpoint, and the routes and firewalls in between",
        )),
    }
}

/// `None` if the store does not respond in time.
pub(super) async fn try_request(
    store: &dyn ObjectStore,
    kind: RequestKind,
    env: &Env,
) -> Option<object_store::Result<()>> {
    let path = Path::from(format!("probe/{}", env.uuid().simple()));
    let request = async {
        if kind == RequestKind::Read {
            return store.head(&path).await.map(drop);
        }
        store.put(&path, "towpath probe".into()).await?;
        // Nothing reads what is left under `probe/`.
        let _ = store.delete(&path).await;
        Ok(())
    };
    timeout(RESPONSE_MAX, request).await.ok()
}
