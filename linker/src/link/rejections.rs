//! Remembers the requests that a cluster has rejected, so that the comparison of topics does not repeat them
//! every few seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_env::retry::RetryPolicy;
use towpath_wire::client::ClientError;

/// An operator may change the cluster's policy, so a rejected request is repeated.
const RETRIES: RetryPolicy = RetryPolicy::doubling(Duration::from_secs(60), Duration::from_secs(3_600));

/// The rejections by request. All times are of the monotonic clock.
pub(super) struct Rejections<R>(Mutex<BTreeMap<R, Rejection>>);

struct Rejection {
    error: ClientError,
    at: Duration,
    count: u32,
}

impl<R> Default for Rejections<R> {
    fn default() -> Self {
        Rejections(Mutex::default())
    }
}

impl<R: Ord> Rejections<R> {
    /// Returns the last rejection of `request`, unless the request is due again.
    pub fn check(&self, request: &R, now: Duration) -> Result<(), ClientError> {
        match self.0.lock().get(request) {
            Some(last) if now < last.at + RETRIES.delay_after(last.count) => Err(last.error.clone()),
            _ => Ok(()),
        }
    }

    pub fn record(&self, request: R, outcome: &Result<(), ClientError>, now: Duration) {
        let mut rejections = self.0.lock();
        let last = rejections.remove(&request);
        if let Err(error) = outcome
            && is_rejection(error)
        {
            let count = last.map_or(0, |last| last.count) + 1;
            rejections.insert(request, Rejection { error: error.clone(), at: now, count });
        }
    }

    /// Forgets the requests that the link no longer repeats.
    pub fn prune(&self, now: Duration) {
        self.0.lock().retain(|_, last| now < last.at + 2 * RETRIES.delay_max);
    }
}

/// Whether the cluster objects to the content of the request. A missing permission does not count, because a
/// new ACL must take effect at once.
pub(super) fn is_rejection(error: &ClientError) -> bool {
    use ResponseError as E;
    matches!(error.code(), Some(E::InvalidConfig | E::PolicyViolation | E::InvalidRequest))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes of the first four hours in which a request that always fails with `code` is sent.
    fn sent_minutes(code: ResponseError) -> Vec<u64> {
        let rejections = Rejections::default();
        let outcome = ClientError::check("CreateTopics", String::new, code.code(), None);
        let mut sent = Vec::new();
        for minute in 0..240 {
            let now = Duration::from_secs(60 * minute);
            rejections.prune(now);
            if rejections.check(&"views", now).is_ok() {
                rejections.record("views", &outcome, now);
                sent.push(minute);
            }
        }
        sent
    }

    #[test]
    fn only_a_rejection_delays_the_next_request() {
        assert_eq!(sent_minutes(ResponseError::PolicyViolation), [0, 1, 3, 7, 15, 31, 63, 123, 183]);
        assert_eq!(sent_minutes(ResponseError::TopicAuthorizationFailed).len(), 240);
    }
}
