//! Keeps a broker's quota from delaying a batch until after the link has repeated it.
//!
//! A broker does not read a throttled connection (KIP-219). Requests that are already in flight wait in its
//! socket, and it handles them even if the client has closed the connection. By then, it may have expired the
//! producer's state, and cannot recognize a duplicate: see [`crate::workers::lease`].

use std::time::Duration;

use towpath_wire::client::Connection;

/// Kafka deduplicates only the last five batches of a producer.
const REQUESTS_IN_FLIGHT_MAX: usize = 5;
/// A client that was throttled within this time is expected to be throttled again.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// By default, Kafka measures a client's rate over this time.
const QUOTA_WINDOW: Duration = Duration::from_secs(11);

/// Under a quota, no request is sent behind another, so none can wait in the broker's socket.
pub(crate) fn requests_in_flight_max(connection: &Connection) -> usize {
    if connection.was_throttled_within("Produce", REMEMBERED_FOR) { 1 } else { REQUESTS_IN_FLIGHT_MAX }
}

/// An estimate of how long the broker leaves the requests behind a throttled response unread. Each of them can
/// be throttled in turn, and for longer than the first, which may only just have exceeded the quota.
pub(crate) fn unread_for(throttle: Duration, requests: usize) -> Duration {
    match requests.checked_sub(1) {
        Some(earlier) => throttle + throttle.max(QUOTA_WINDOW) * earlier as u32,
        None => Duration::ZERO,
    }
}
