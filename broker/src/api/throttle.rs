//! Applies a client's quotas to its requests and responses: requests are timed, and responses carry the
//! throttle time (KIP-124, KIP-219).

use futures::FutureExt;
use towpath_wire::frame::response_header_version;
use towpath_wire::guard::begins_with_throttle_time;

use super::dispatch::{Call, Dispatch};
use crate::server::{Answer, Request, Started};

impl Dispatch {
    /// Begins a request. If there are quotas, the time spent on it is measured for [`Call::throttle_ms`].
    pub(super) fn begin_measured(&mut self, request: Request) -> Started {
        let Some(stopwatch) = self.broker.quotas.stopwatch() else { return self.begin(request) };
        self.stopwatch = Some(stopwatch.clone());
        let started = stopwatch.measure(|| self.begin(request));
        self.stopwatch = None;
        match started {
            Started::Ordered(answer) => Started::Ordered(stopwatch.measure_polls(answer).boxed()),
            // A link's records, which have no quota, as replication has none in Kafka.
            ordering @ Started::Ordering(_) => ordering,
        }
    }
}

impl Call {
    /// Counts the time spent on the request so far, and returns for how long the client is throttled.
    pub fn throttle_ms(&self) -> i32 {
        let Some(stopwatch) = &self.stopwatch else { return 0 };
        self.broker.quotas.processed(&self.client, stopwatch.spent());
        self.muted_ms()
    }

    /// Names the time for which the client is throttled in an answer that begins with it.
    pub fn with_throttle_time(&self, answer: Answer, throttle_ms: i32) -> Answer {
        let (key, version) = (self.head.api_key, self.head.api_version);
        match answer {
            Answer::Send(mut response) if throttle_ms > 0 && begins_with_throttle_time(key, version) => {
                response.set_first_field(response_header_version(key, version).unwrap_or(0), throttle_ms);
                Answer::Send(response)
            }
            other => other,
        }
    }

    /// Counts a Fetch response of so many bytes of records, and the time spent on it. `Some`: the client is
    /// over a quota and gets an empty response, which names this time.
    pub fn throttle_fetch(&self, bytes: impl FnOnce() -> usize) -> Option<i32> {
        let stopwatch = self.stopwatch.as_ref()?;
        let quotas = &self.broker.quotas;
        let is_over = quotas.processed(&self.client, stopwatch.spent());
        // By the time alone: then these bytes do not count, since they are not sent.
        let is_over = is_over || !quotas.may_send(&self.client, bytes());
        // Clients take an empty response without a throttle time for an error.
        is_over.then(|| self.muted_ms().max(1))
    }

    /// For how long the client's connection is muted, in whole milliseconds.
    fn muted_ms(&self) -> i32 {
        let left = self.client.mute.until().saturating_sub(self.broker.env.elapsed());
        left.as_micros().div_ceil(1_000) as i32
    }
}
