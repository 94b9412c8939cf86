//! Detects direct writes as they are appended, with one long poll for each worker and broker of the written side.
//!
//! Only the high watermarks of a response are used. The periodic check of the tails covers whatever fails
//! here, and a shared session replaces both while the family rests.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use kafka_protocol::messages::FetchRequest;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_wire::client::{ClientError, Connection, To, TopicPartition};
use uuid::Uuid;

use super::continuous::IsEnabled;
use crate::Mirror;
use crate::idle::shared_session::ONE_BATCH_BYTES;
use crate::limits::pace::rest;
use crate::partition::route::{BrokerRoute, RouteKey};
use crate::read::fetch_session::{FetchParameters, Session, Wanted};
use crate::read::worker_fetch::denied;
use crate::workers::assignment::FamilyWorker;
use crate::workers::call::Channel;
use crate::workers::job::{ClusterRef, Context, Failure, Job};
use crate::write::producer::RESPONSE_TIMEOUT;
use crate::write::worker_append::{channel_connection, is_denial};

/// The last version that names topics.
const FETCH_VERSION_MAX: i16 = 12;
const POLL: Duration = Duration::from_millis(500);
/// The poll while a partition is left out, because the outcome of its batches is being checked.
const SHORT_POLL: Duration = Duration::from_millis(20);
/// A fetch returns at once while the link waits for the acknowledgement of a batch that precedes a direct
/// write.
const FETCH_INTERVAL_MIN: Duration = Duration::from_millis(2);
/// Each poll that finds direct writes causes several jobs, whose messages must stay small beside the records.
const JOB_INTERVAL_MIN: Duration = Duration::from_millis(50);
const BACKOFF: Duration = Duration::from_secs(1);

#[derive(Default)]
struct WatchedPartition {
    high_watermark: i64,
    /// A partition with an error is left out for a while, because the broker would end every poll at once.
    not_before: Duration,
}

enum Poller {
    InService(Arc<Connection>),
    InWorker(Arc<FamilyWorker>, Channel),
}

#[derive(Serialize, Deserialize)]
struct WatchRequest {
    offsets: Vec<(TopicPartition, i64)>,
    wait: Duration,
}

/// Identifies partitions by their indexes in the [`WatchRequest`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct WatchResult {
    /// Only those after the requested offsets.
    high_watermarks: Vec<(usize, i64)>,
    error_codes: Vec<(usize, i16)>,
    throttle: Duration,
    bytes: usize,
}

impl Mirror {
    pub(super) async fn watch_written_side(&self, is_enabled: IsEnabled<'_>) {
        let leaders = || {
            let side = self.origin().other();
            let partitions =
                if !self.schedule.is_resting() && is_enabled() { self.partitions() } else { Vec::new() };
            let routes = partitions.iter().map(|mirrored| mirrored.route(side));
            routes.map(|route| ((side, route.key()), route)).collect::<BTreeMap<_, _>>()
        };
        let mut sessions: BTreeMap<(Side, RouteKey), Session> = BTreeMap::new();
        loop {
            let watched = leaders();
            let mut closings = Vec::new();
            for ((side, key), session) in std::mem::take(&mut sessions) {
                if session.is_open() {
                    closings.push(self.close_session(side, key.broker, session));
                }
            }
            sessions.extend(watched.keys().map(|leader| (*leader, Session::default())));
            let mut watches = Vec::new();
            for ((&(side, _), route), session) in watched.iter().zip(sessions.values_mut()) {
                watches.push(self.watch_broker(side, route, session));
            }
            let watching = async {
                join(join_all(watches), join_all(closings)).await;
                std::future::pending::<()>().await;
            };
            let changed = async {
                while leaders().keys().eq(watched.keys()) {
                    tokio::select! {
                        () = self.direct_writes.direction_changed.notified() => {}
                        _ = join(self.schedule.awake(), self.env.sleep(POLL)) => {}
                    }
                }
            };
            tokio::select! {
                () = watching => {}
                () = changed => {}
            }
        }
    }

    /// Kafka evicts an abandoned session only when its cache is full, and for a consumer only after two minutes.
    pub(crate) async fn close_session(&self, side: Side, broker: i32, session: Session) {
        let client = self.client(side);
        let closing = async {
            let connection = client.borrow_connection(To::Broker(broker)).await?;
            let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
            session.close(&connection, version).await?;
            client.return_connection(connection);
            Ok::<(), ClientError>(())
        };
        if let Err(error) = closing.await {
            tracing::debug!(%side, broker, %error, "cannot close a fetch session");
        }
    }

    async fn watch_broker(&self, side: Side, route: &BrokerRoute, session: &mut Session) {
        loop {
            let Err(error) = self.watch_until_error(side, route, session).await;
            tracing::debug!(%side, broker = route.broker, %error, "cannot watch for direct writes; retrying");
            session.restart();
            self.env.sleep(BACKOFF).await;
        }
    }

    async fn watch_until_error(
        &self,
        side: Side,
        route: &BrokerRoute,
        session: &mut Session,
    ) -> Result<Infallible, ClientError> {
        let broker = route.broker;
        let poller = match &route.worker {
            Some(member) => Poller::InWorker(member.clone(), member.worker.channel()),
            None => Poller::InService(self.client(side).connection(To::Broker(broker)).await?),
        };
        let interval_min = if route.worker.is_some() { JOB_INTERVAL_MIN } else { FETCH_INTERVAL_MIN };
        let mut watched: HashMap<TopicPartition, WatchedPartition> = HashMap::new();
        loop {
            let began = self.env.elapsed();
            let (mut requested, mut poll) = (Vec::new(), POLL);
            for mirrored in
                self.partitions().into_iter().filter(|mirrored| mirrored.route(side).key() == route.key())
            {
                let replicator = mirrored.replicator;
                let known = watched.entry(replicator.id.clone()).or_default();
                if began < known.not_before || replicator.halted().is_some() {
                    continue;
                }
                let Some(mapping) = replicator.mapping().map(|mapping| mapping.lock()) else { continue };
                let (end, flight) = (mapping.end()[side], mapping.flight());
                if flight.is_unknown {
                    poll = SHORT_POLL;
                } else {
                    // An acknowledgement shows the direct writes before its batch.
                    requested
                        .push((replicator.clone(), known.high_watermark.min(end + flight.records).max(end)));
                }
            }
            if requested.is_empty() {
                self.env.sleep(poll).await;
                continue;
            }
            let offsets =
                requested.iter().map(|(replicator, offset)| (replicator.id.clone(), *offset)).collect();
            let request = WatchRequest { offsets, wait: poll };
            let polled = match &poller {
                Poller::InService(connection) => request.send(connection, session).await?,
                Poller::InWorker(member, channel) => {
                    let job =
                        WatchJob { cluster: self.workers.clusters[side].clone(), broker, poll: request };
                    let finished = channel.begin(&job).with_long_poll(poll).wait(self.move_waits()).await;
                    finished.map_err(|failure| self.job_failed(member, side, broker, failure))?.0
                }
            };
            for (index, _) in polled.error_codes {
                let Some((replicator, _)) = requested.get(index) else { continue };
                let not_before = self.env.elapsed() + BACKOFF;
                watched.insert(replicator.id.clone(), WatchedPartition { high_watermark: 0, not_before });
            }
            let mut grown = Vec::new();
            for (index, high_watermark) in polled.high_watermarks {
                let Some((replicator, _)) = requested.get(index) else { continue };
                watched.entry(replicator.id.clone()).or_default().high_watermark = high_watermark;
                grown.push((replicator.clone(), high_watermark));
            }
            self.reconcile_grown_tails(side, grown).await?;
            let latency = self.env.elapsed() - began;
            let wait =
                polled.throttle.max(rest(requested.len(), latency)).max(interval_min.saturating_sub(latency));
            if !wait.is_zero() {
                self.env.sleep(wait).await;
            }
        }
    }
}

impl WatchRequest {
    async fn send(&self, connection: &Connection, session: &mut Session) -> Result<WatchResult, ClientError> {
        let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        let request = self.request(session);
        let response = connection.begin(&request, version).await?.wait_within(RESPONSE_TIMEOUT).await?;
        if session.is_lost(response.error_code) {
            return Ok(WatchResult::default());
        }
        ClientError::check("Fetch", || connection.address().to_owned(), response.error_code, None)?;
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        let mut polled = WatchResult { throttle, ..WatchResult::default() };
        for (index, data) in session.complete_response(response) {
            polled.bytes += data.records.as_ref().map_or(0, |records| records.len());
            if data.error_code != 0 {
                polled.error_codes.push((index, data.error_code));
            } else if data.high_watermark > self.offsets[index].1 {
                polled.high_watermarks.push((index, data.high_watermark));
            }
        }
        Ok(polled)
    }

    fn request(&self, session: &mut Session) -> FetchRequest {
        let wanted = self.offsets.iter().map(|(id, offset)| Wanted {
            id,
            topic_id: Uuid::nil(),
            parameters: FetchParameters {
                offset: *offset,
                last_epoch: -1,
                leader_epoch: -1,
                bytes_max: ONE_BATCH_BYTES,
            },
        });
        session
            .request(wanted, false)
            .with_max_wait_ms(self.wait.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(ONE_BATCH_BYTES)
    }
}

/// Uses no fetch session, because a cancelled job could not close it.
#[derive(Serialize, Deserialize)]
pub(super) struct WatchJob {
    cluster: ClusterRef,
    broker: i32,
    poll: WatchRequest,
}

impl Job for WatchJob {
    const KIND: &'static str = "watch";
    type Output = WatchResult;

    async fn run(self, mut context: Context) -> Result<WatchResult, Failure> {
        let connection = channel_connection(&mut context, &self.cluster, self.broker).await?;
        let polled = self.poll.send(&connection, &mut Session::single()).await?;
        if polled.error_codes.iter().any(|(_, code)| is_denial(*code)) {
            return Err(denied(&self.cluster, "read"));
        }
        context.count_read(polled.bytes as u64);
        context.pass_channel(connection);
        Ok(polled)
    }
}
