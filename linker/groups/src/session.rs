//! The session timeout of Towpath's group members, which is how long a hold outlives the service.
//!
//! A cluster limits the timeout by `group.max.session.timeout.ms`, and its rejection does not name the limit.
//! So a member requests shorter timeouts until the coordinator accepts one.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;
use parking_lot::Mutex;

/// The timeouts to request, longest first. The default limit is 30 minutes on Apache Kafka, and 5 minutes on
/// Redpanda.
pub(crate) const SESSIONS_MS: [i32; 8] =
    [1_800_000, 900_000, 600_000, 300_000, 60_000, 30_000, 10_000, 6_000];

pub(crate) struct SessionTimeout(Mutex<Negotiation>);

struct Negotiation {
    requested_ms: i32,
    granted_ms: Option<u64>,
}

impl SessionTimeout {
    pub fn new() -> SessionTimeout {
        SessionTimeout(Mutex::new(Negotiation { requested_ms: SESSIONS_MS[0], granted_ms: None }))
    }

    /// The timeout for the next JoinGroup request.
    pub fn requested_ms(&self) -> i32 {
        self.0.lock().requested_ms
    }

    /// Records a rejection. Returns `false` if no shorter timeout remains.
    pub fn shorten(&self, rejected_ms: i32) -> bool {
        let Some(shorter_ms) = SESSIONS_MS.into_iter().find(|ms| *ms < rejected_ms) else { return false };
        let mut negotiation = self.0.lock();
        negotiation.requested_ms = negotiation.requested_ms.min(shorter_ms);
        true
    }

    /// Whether to repeat the join with a shorter timeout. A restarted service learns the limit only when its
    /// member rejoins.
    pub fn retries_after(&self, response: &JoinGroupResponse) -> bool {
        response.error_code == ResponseError::InvalidSessionTimeout.code()
            && self.shorten(self.requested_ms())
    }

    /// Records a successful join, and returns its timeout. A dynamic member has requested at most
    /// `dynamic_ms`.
    pub fn grant(&self, dynamic_ms: Option<i32>) -> u64 {
        let mut negotiation = self.0.lock();
        let granted_ms = negotiation.requested_ms.min(dynamic_ms.unwrap_or(i32::MAX));
        *negotiation.granted_ms.insert(granted_ms.unsigned_abs().into())
    }

    /// `None` until this process has joined the group.
    pub fn granted_ms(&self) -> Option<u64> {
        self.0.lock().granted_ms
    }
}
