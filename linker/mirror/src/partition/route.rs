//! Identifies a fetcher or a writer: the broker that it uses, and the worker that sends its requests.

use std::sync::Arc;

use crate::workers::WorkerId;
use crate::workers::assignment::FamilyWorker;

#[derive(Clone)]
pub(crate) struct BrokerRoute {
    pub broker: i32,
    /// `None` if the service sends the requests itself.
    pub worker: Option<Arc<FamilyWorker>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RouteKey {
    pub broker: i32,
    pub worker: Option<WorkerId>,
}

impl BrokerRoute {
    pub fn key(&self) -> RouteKey {
        RouteKey { broker: self.broker, worker: self.worker.as_ref().map(|member| member.worker.id) }
    }

    pub fn has_lost_worker(&self) -> bool {
        self.worker.as_ref().is_some_and(|member| member.worker.has_left())
    }
}
