//! Spreads one fetch over several connections to the same broker.
//!
//! A connection carries at most one socket buffer for each round trip, and Apache Kafka fixes that buffer at
//! 100 KB by default (`socket.send.buffer.bytes`). From a distant broker, a larger fetch alone is therefore
//! no faster.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use super::{Client, ClientConfig, ClientError, Connection, To};

/// The most connections that share one fetch.
const FETCH_CONNECTIONS_MAX: usize = 8;
/// The additional connections are closed after this time without use.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A fetch waits this many round trips for additional connections. TCP, TLS and SCRAM together need seven.
const CONNECT_ROUND_TRIPS_MAX: u32 = 12;

/// The connections on which one reader fetches from one broker.
#[derive(Clone, Debug)]
pub struct FetchConnections {
    main: Arc<Connection>,
    additional: Vec<Arc<Connection>>,
    /// When a fetch last wanted the additional connections.
    needed_at: Duration,
    /// The broker may limit the connections of a host, so a failed attempt is not repeated for each fetch.
    connects_from: Duration,
}

impl FetchConnections {
    pub fn new(main: Arc<Connection>) -> FetchConnections {
        FetchConnections {
            main,
            additional: Vec::new(),
            needed_at: Duration::ZERO,
            connects_from: Duration::ZERO,
        }
    }

    pub fn main(&self) -> &Arc<Connection> {
        &self.main
    }

    /// Opens the connections for a fetch in which this many partitions have a backlog, and returns how many
    /// the fetch should use.
    pub async fn prepare(
        &mut self,
        client: &Client,
        config: &ClientConfig,
        broker: i32,
        backlogs: usize,
    ) -> usize {
        let now = client.env().elapsed();
        self.additional.retain(|connection| connection.is_usable() && now < self.needed_at + IDLE_MAX);
        if backlogs < 2 || !self.main.is_distant() {
            return 1;
        }
        self.needed_at = now;
        let wanted = backlogs.min(FETCH_CONNECTIONS_MAX);
        if now >= self.connects_from {
            let limit = self.main.round_trip() * CONNECT_ROUND_TRIPS_MAX;
            let connect = |_| tokio::time::timeout(limit, client.connection_with(To::Broker(broker), config));
            for opened in join_all((1 + self.additional.len()..wanted).map(connect)).await {
                match opened {
                    Ok(Ok(connection)) => self.additional.push(connection),
                    Ok(Err(_)) | Err(_) => self.connects_from = now + IDLE_MAX,
                }
            }
        }
        wanted.min(1 + self.additional.len())
    }

    /// Sends `request` in up to `parts` parts, and joins the responses. A request that is split must not
    /// belong to a fetch session.
    ///
    /// # Errors
    /// Any part fails, or has no response within `limit`.
    pub async fn fetch(
        &self,
        request: FetchRequest,
        version: i16,
        parts: usize,
        limit: Duration,
    ) -> Result<FetchResponse, ClientError> {
        let connections = [&self.main].into_iter().chain(&self.additional);
        let mut responses = Vec::new();
        for (part, connection) in split(request, parts.min(1 + self.additional.len())).iter().zip(connections)
        {
            responses.push(connection.begin(part, version).await?.wait_within(limit));
        }
        Ok(try_join_all(responses).await?.into_iter().reduce(join).unwrap_or_default())
    }
}

/// Gives each part a like share of the partitions with large limits, and keeps the order of the partitions.
fn split(mut request: FetchRequest, count: usize) -> Vec<FetchRequest> {
    if count < 2 {
        return vec![request];
    }
    let topics = std::mem::take(&mut request.topics);
    let limits = topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.partition_max_bytes);
    let mut by_limit: Vec<(i32, usize)> = limits.zip(0..).collect();
    by_limit.sort_unstable();
    let mut part_of = vec![0; by_limit.len()];
    for (rank, (_, place)) in by_limit.into_iter().enumerate() {
        part_of[place] = rank % count;
    }
    request.max_bytes = (request.max_bytes / count as i32).max(1);
    // A part without records must not delay the other parts.
    request.min_bytes = 0;
    let mut parts = vec![request; count];
    let mut part_of = part_of.into_iter();
    for mut topic in topics {
        let partitions = std::mem::take(&mut topic.partitions);
        let mut shares: Vec<FetchTopic> = vec![topic; count];
        for (partition, part) in partitions.into_iter().zip(&mut part_of) {
            shares[part].partitions.push(partition);
        }
        for (part, share) in parts.iter_mut().zip(shares) {
            if !share.partitions.is_empty() {
                part.topics.push(share);
            }
        }
    }
    parts
}

fn join(mut joined: FetchResponse, part: FetchResponse) -> FetchResponse {
    if joined.error_code == 0 {
        joined.error_code = part.error_code;
    }
    joined.throttle_time_ms = joined.throttle_time_ms.max(part.throttle_time_ms);
    joined.responses.extend(part.responses);
    joined
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_request::FetchPartition;

    use super::*;

    #[test]
    fn each_partition_is_in_one_part_and_the_backlogs_are_spread() {
        let topic = |indexes: std::ops::Range<i32>| {
            let partitions = indexes.map(|index| {
                let limit = if index % 2 == 0 { 500 } else { 10 };
                FetchPartition::default().with_partition(index).with_partition_max_bytes(limit)
            });
            FetchTopic::default().with_partitions(partitions.collect())
        };
        let request =
            FetchRequest::default().with_max_bytes(1_000).with_topics(vec![topic(0..1), topic(1..8)]);
        let parts = split(request, 2);
        let indexes = |part: &FetchRequest| -> Vec<Vec<i32>> {
            part.topics
                .iter()
                .map(|topic| topic.partitions.iter().map(|one| one.partition).collect())
                .collect()
        };
        assert_eq!(indexes(&parts[0]), [vec![0], vec![1, 4, 5]]);
        assert_eq!(indexes(&parts[1]), [vec![2, 3, 6, 7]]);
        assert!(parts.iter().all(|part| part.max_bytes == 500));
    }

    #[test]
    fn the_error_and_the_throttle_time_of_any_part_count() {
        let parts = [(0, 0), (7, 0), (0, 30), (0, 0)]
            .map(|(code, ms)| FetchResponse::default().with_error_code(code).with_throttle_time_ms(ms));
        let joined = parts.into_iter().reduce(join).unwrap();
        assert_eq!((joined.error_code, joined.throttle_time_ms), (7, 30));
    }
}
