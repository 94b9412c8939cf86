//! Detects direct writes as they are appended, with one long poll for each broker of the written side.
//!
//! Only the high watermarks of a response are used. The periodic check of the tails covers whatever fails
//! here, and a shared session replaces both while the family rests.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::time::Duration;

use futures::future::{join, join_all};
use kafka_protocol::messages::FetchRequest;
use towpath_linker_base::error::Side;
use towpath_wire::client::{ClientError, To, TopicPartition};
use uuid::Uuid;

use super::continuous::IsEnabled;
use crate::Mirror;
use crate::idle::shared_session::ONE_BATCH_BYTES;
use crate::pace::rest;
use crate::producer::RESPONSE_TIMEOUT;
use crate::session::{Session, Terms, Wanted};

/// The last version that names topics.
const FETCH_VERSION_MAX: i16 = 12;
const POLL: Duration = Duration::from_millis(500);
/// The poll while a partition is left out, because the outcome of its batches is being checked.
const SHORT_POLL: Duration = Duration::from_millis(20);
/// A fetch returns at once while the link waits for the acknowledgement of a batch that precedes a direct
/// write.
const FETCHES_APART_MIN: Duration = Duration::from_millis(2);
const BACKOFF: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Watched {
    high_watermark: i64,
    /// A partition with an error is left out for a while, because the broker would end every poll at once.
    not_before: Duration,
}

impl Mirror {
    pub(super) async fn watch_written_side(&self, is_enabled: IsEnabled<'_>) {
        let leaders = || {
            let side = self.origin().other();
            let partitions = if !self.is_resting() && is_enabled() { self.partitions() } else { Vec::new() };
            partitions.iter().map(|placed| (side, placed.broker(side))).collect::<BTreeSet<_>>()
        };
        let mut sessions: BTreeMap<(Side, i32), Session> = BTreeMap::new();
        loop {
            let watched = leaders();
            let mut closings = Vec::new();
            for ((side, broker), session) in std::mem::take(&mut sessions) {
                if session.is_open() {
                    closings.push(self.close_session(side, broker, session));
                }
            }
            sessions.extend(watched.iter().map(|leader| (*leader, Session::default())));
            let mut watches = Vec::new();
            for (&(side, broker), session) in &mut sessions {
                watches.push(self.watch_broker(side, broker, session));
            }
            let watching = async {
                join(join_all(watches), join_all(closings)).await;
                std::future::pending::<()>().await;
            };
            let changed = async {
                while leaders() == watched {
                    tokio::select! {
                        () = self.direct_writes.turned.notified() => {}
                        () = self.next_poll(POLL) => {}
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
    async fn close_session(&self, side: Side, broker: i32, session: Session) {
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

    async fn watch_broker(&self, side: Side, broker: i32, session: &mut Session) {
        loop {
            let Err(error) = self.watch_until_error(side, broker, session).await;
            tracing::debug!(%side, broker, %error, "cannot watch for direct writes; retrying");
            session.restart();
            self.env.sleep(BACKOFF).await;
        }
    }

    async fn watch_until_error(
        &self,
        side: Side,
        broker: i32,
        session: &mut Session,
    ) -> Result<Infallible, ClientError> {
        let connection = self.client(side).connection(To::Broker(broker)).await?;
        let version = connection.version_up_to::<FetchRequest>(FETCH_VERSION_MAX)?;
        let mut watched: HashMap<TopicPartition, Watched> = HashMap::new();
        loop {
            let began = self.env.elapsed();
            let (mut requested, mut poll) = (Vec::new(), POLL);
            for placed in self.partitions().into_iter().filter(|placed| placed.broker(side) == broker) {
                let replicator = placed.replicator;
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
            let wanted = requested.iter().map(|(replicator, offset)| Wanted {
                id: &replicator.id,
                topic_id: Uuid::nil(),
                terms: Terms {
                    offset: *offset,
                    last_epoch: -1,
                    leader_epoch: -1,
                    bytes_max: ONE_BATCH_BYTES,
                },
            });
            let request = session
                .request(wanted, false)
                .with_max_wait_ms(poll.as_millis() as i32)
                .with_min_bytes(1)
                .with_max_bytes(ONE_BATCH_BYTES);
            let response = connection.begin(&request, version).await?.wait_within(RESPONSE_TIMEOUT).await?;
            if session.is_lost(response.error_code) {
                continue;
            }
            ClientError::check("Fetch", || format!("{side} broker {broker}"), response.error_code, None)?;
            let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
            let mut grown = Vec::new();
            for (index, data) in session.answered(response) {
                let (replicator, offset) = &requested[index];
                let known = watched.entry(replicator.id.clone()).or_default();
                if data.error_code != 0 {
                    *known = Watched { high_watermark: 0, not_before: self.env.elapsed() + BACKOFF };
                } else if data.high_watermark > *offset {
                    known.high_watermark = data.high_watermark;
                    grown.push((replicator.clone(), data.high_watermark));
                }
            }
            self.take_grown_tails(side, grown).await?;
            let latency = self.env.elapsed() - began;
            let wait =
                throttle.max(rest(requested.len(), latency)).max(FETCHES_APART_MIN.saturating_sub(latency));
            if !wait.is_zero() {
                self.env.sleep(wait).await;
            }
        }
    }
}
