//! The connections of one writer to its broker, and the requests in flight on each.
//!
//! A broker orders only the requests of one connection. So a partition changes its connection only when all of
//! its requests have a response, including those that an earlier rejection has made obsolete ([`Route`]).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use towpath_linker_base::error::Side;
use towpath_wire::client::{Client, ClientError, Connection, DISTANT_ROUND_TRIP, To};

use super::{InFlightBatch, InFlightPadding, Response};
use crate::Mirror;
use crate::workers::call::Channel;

const CONNECTIONS_MAX: usize = 4;
/// Each request costs both sides CPU time, and a connection for each partition would send one for each batch.
const PARTITIONS_PER_CONNECTION_MIN: usize = 2;
/// The broker may limit the connections of a host, so a failed attempt is not repeated at once.
const CONNECT_INTERVAL: Duration = Duration::from_secs(10);

/// One connection with its requests in flight, oldest first.
pub(super) struct Pipeline {
    /// If a worker sends the records, this connection carries only padding.
    pub(super) connection: Arc<Connection>,
    pub(super) channel: Option<Channel>,
    pub(super) sent: VecDeque<Vec<InFlightBatch>>,
    pub(super) padding: VecDeque<Vec<InFlightPadding>>,
    pub(super) responses: FuturesOrdered<BoxFuture<'static, Result<Response, ClientError>>>,
}

impl Pipeline {
    fn new(connection: Arc<Connection>) -> Pipeline {
        Pipeline {
            connection,
            channel: None,
            sent: VecDeque::new(),
            padding: VecDeque::new(),
            responses: FuturesOrdered::new(),
        }
    }
}

#[derive(Default)]
pub(super) struct Connections {
    /// Only the last one is ever removed alone, so the indexes are stable.
    pub(super) open: Vec<Pipeline>,
    opening: FuturesUnordered<BoxFuture<'static, Result<Arc<Connection>, ClientError>>>,
    next_attempt: Duration,
    /// Whether another connection has shown that the broker is not distant.
    is_near: bool,
    /// The connection whose response was returned last.
    last_served: usize,
}

/// One of the connections that take new requests.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) index: usize,
    pub(super) count: usize,
}

/// How many connections this many partitions are spread over.
pub(super) fn spread(partitions: usize) -> usize {
    (partitions / PARTITIONS_PER_CONNECTION_MIN).clamp(1, CONNECTIONS_MAX)
}

impl Connections {
    pub(super) async fn open_first(&mut self, client: &Client, broker: i32) -> Result<(), ClientError> {
        let to = To::Broker(broker);
        let connection = client.borrow_connection(to.clone()).await?;
        // A busy broker looks distant on a connection that has only had its login and Produce requests.
        if connection.is_distant() {
            self.is_near = client.round_trip(&to).await.is_ok_and(|fastest| fastest < DISTANT_ROUND_TRIP);
        }
        self.open.push(Pipeline::new(connection));
        Ok(())
    }

    pub(super) fn is_distant(&self) -> bool {
        !self.is_near && self.open.iter().all(|pipeline| pipeline.connection.is_distant())
    }

    /// Opens additional connections in the background, or closes those that have become idle.
    pub(super) fn resize(&mut self, wanted: usize, mirror: &Arc<Mirror>, side: Side, broker: i32) {
        while self.open.len() > wanted && self.open.last().is_some_and(|last| last.responses.is_empty()) {
            self.open.pop();
        }
        let is_short = (1..wanted).contains(&self.open.len()) && self.opening.is_empty();
        if is_short && mirror.env.elapsed() >= self.next_attempt {
            self.next_attempt = mirror.env.elapsed() + CONNECT_INTERVAL;
            for _ in self.open.len()..wanted {
                let mirror = mirror.clone();
                self.opening
                    .push(Box::pin(async move { mirror.client(side).connection(To::Broker(broker)).await }));
            }
        }
    }

    /// Makes the connections without requests in flight spares. The writer must end, because indexes change.
    pub(super) fn return_idle(&mut self, client: &Client) {
        for pipeline in self.open.extract_if(.., |pipeline| pipeline.responses.is_empty()) {
            client.return_connection(pipeline.connection);
        }
    }

    pub(super) fn has_additional(&self) -> bool {
        self.open.len() > 1 || !self.opening.is_empty()
    }

    pub(super) fn awaits_responses(&self) -> bool {
        self.open.iter().any(|pipeline| !pipeline.responses.is_empty())
    }

    /// The next response, with the index of its connection. The future may be dropped at any time.
    ///
    /// A connection returns nothing after its first error, because its next response would be taken for that of
    /// the failed request.
    pub(super) async fn next_response(&mut self) -> (usize, Result<Response, ClientError>) {
        poll_fn(|context| {
            while let Poll::Ready(Some(opened)) = self.opening.poll_next_unpin(context) {
                match opened {
                    Ok(connection) => self.open.push(Pipeline::new(connection)),
                    Err(error) => tracing::debug!(%error, "cannot open an additional connection"),
                }
            }
            for step in 1..=self.open.len() {
                let index = (self.last_served + step) % self.open.len();
                if let Poll::Ready(Some(response)) = self.open[index].responses.poll_next_unpin(context) {
                    self.last_served = index;
                    if response.is_err() {
                        self.open[index].responses = FuturesOrdered::new();
                    }
                    return Poll::Ready((index, response));
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// The connection of one partition.
pub(super) struct Route {
    /// Counts the writer's partitions from 0, and selects the connection.
    number: usize,
    /// The connection that has the partition's requests in flight, if there are any.
    index: usize,
    requests: usize,
}

impl Route {
    pub(super) fn new(number: usize) -> Route {
        Route { number, index: 0, requests: 0 }
    }

    pub(super) fn allows(&self, slot: Slot) -> bool {
        self.number % slot.count == slot.index && (self.requests == 0 || self.index == slot.index)
    }

    pub(super) fn sent(&mut self, slot: Slot) {
        self.index = slot.index;
        self.requests += 1;
    }

    pub(super) fn responded(&mut self) {
        self.requests = self.requests.saturating_sub(1);
    }

    pub(super) fn disconnected(&mut self) {
        self.requests = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_changes_its_connection_only_without_requests_in_flight() {
        let only = Slot { index: 0, count: 1 };
        let [first, second] = [0, 1].map(|index| Slot { index, count: 2 });
        let mut route = Route::new(1);
        route.sent(only);
        route.sent(only);
        route.responded();
        assert!(route.allows(only) && !route.allows(first) && !route.allows(second));
        route.responded();
        assert!(route.allows(second) && !route.allows(first));
        route.sent(second);
        assert!(!route.allows(only));
    }
}
