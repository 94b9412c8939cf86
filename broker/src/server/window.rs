//! How many produce requests of one connection may wait for durability at the same time.

use crate::config::BrokerConfig;
use crate::storage::WalKind;

/// Beyond the regular limit, requests are accepted while those in flight total less than this.
const SMALL_BYTES_MAX: usize = 8 << 20;
/// The limit for such requests: each also takes memory that its size does not show.
const SMALL_REQUESTS_MAX: usize = 1_024;

/// The limit on the pipelined requests of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceWindow {
    requests_max: usize,
    small_requests_max: usize,
}

impl ProduceWindow {
    /// The effective `inflight_produces_max`. The object WAL acknowledges in batches, by default four times
    /// per second. At that pace 64 requests of 16 KiB would cap a connection at 4 MB/s, so more small
    /// requests may wait.
    pub fn configured(config: &BrokerConfig) -> ProduceWindow {
        let window = ProduceWindow::of(config.limits.inflight_produces());
        match (config.limits.inflight_produces_max, config.wal_kind()) {
            (None, WalKind::Object) => window.with_small_requests(),
            _ => window,
        }
    }

    /// A window of this many requests, whatever their size.
    pub fn of(requests_max: usize) -> ProduceWindow {
        ProduceWindow { requests_max, small_requests_max: 0 }
    }

    /// Also accepts further requests while those in flight are small.
    pub fn with_small_requests(self) -> ProduceWindow {
        ProduceWindow { small_requests_max: SMALL_REQUESTS_MAX, ..self }
    }

    /// Whether another request may start beside those in flight.
    pub(super) fn has_room(&self, requests: usize, bytes: usize) -> bool {
        requests < self.requests_max || (requests < self.small_requests_max && bytes < SMALL_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_of_the_object_wal_accepts_further_small_requests() {
        for (yaml, request_bytes, expected) in [
            ("wal: disk", 16 << 10, 64),
            ("store: s3://bucket", 16 << 10, 512),
            ("store: s3://bucket\nwal: disk", 16 << 10, 64),
            ("store: file:///folder", 16 << 10, 64),
            ("wal: object", 1 << 20, 64),
            ("wal: object", 16 << 10, 512),
            ("wal: object", 100, 1_024),
            ("wal: object\nlimits: { inflight_produces_max: 2 }", 100, 2),
        ] {
            let window = ProduceWindow::configured(&serde_saphyr::from_str(yaml).unwrap());
            let accepted = (0..).find(|requests| !window.has_room(*requests, requests * request_bytes));
            assert_eq!(accepted, Some(expected), "{yaml}, {request_bytes} bytes");
        }
    }
}
