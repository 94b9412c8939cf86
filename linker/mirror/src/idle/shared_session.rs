//! One long poll of a broker for the idle partitions of all families.
//!
//! The session copies nothing. It compares each response with what its members expect. A member whose
//! partitions are unchanged is notified, which keeps its observations recent. Any other member is woken and
//! removed, so an error of one topic ends one poll and disturbs no other family. If the session fails, it wakes
//! all members, and they handle the failure with their own requests.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use parking_lot::Mutex;
use tokio::sync::watch;
use towpath_wire::client::{Client, ClientError, Connection, To, TopicPartition};
use uuid::Uuid;

use crate::limits::pace::rest;
use crate::read::fetch_session::{FetchParameters, Session, Wanted};
use crate::read::fetcher::FETCH_BY_TOPIC_ID;

/// A broker returns its first batch whatever the limit is, and the offsets of all partitions that have changed.
pub(crate) const ONE_BATCH_BYTES: i32 = 1;
/// How long the members may go unobserved beyond a long poll, because the broker is silent or throttles.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Each woken member opens its own connection, which a broker that is slow under load can least afford.
const SILENCE_PER_MEMBER: Duration = Duration::from_millis(25);
const CROWDED_SILENCE_MAX: Duration = Duration::from_secs(25);
/// Both ends visit every partition in each poll, so a poll is extended by its own length for this many resting
/// families. That delays no record, because a record ends the poll.
const FAMILIES_PER_EXTENSION: u32 = 100;
const EXTENSION_MAX: Duration = Duration::from_millis(1_500);

/// The parameters that all partitions of a session have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionKey {
    pub broker: i32,
    /// From [`FETCH_BY_TOPIC_ID`] on, every partition must have a topic ID.
    pub version_max: i16,
    pub reads_committed: bool,
}

/// A partition, and the offsets that a response without news has. `None` accepts any offset.
pub(crate) struct Watched {
    pub id: TopicPartition,
    pub topic_id: Uuid,
    pub parameters: FetchParameters,
    pub high_watermark: i64,
    pub log_start: Option<i64>,
    pub last_stable: Option<i64>,
}

impl Watched {
    fn wake_reason(&self, data: Option<&PartitionData>) -> Option<Wake> {
        let Some(data) = data.filter(|data| data.error_code == 0 && data.diverging_epoch.epoch < 0) else {
            return Some(Wake::Interrupted);
        };
        let is_unchanged = data.records.as_ref().is_none_or(|records| records.is_empty())
            && data.high_watermark == self.high_watermark
            && self.log_start.is_none_or(|offset| offset == data.log_start_offset)
            && self.last_stable.is_none_or(|offset| offset == data.last_stable_offset);
        if is_unchanged { None } else { Some(Wake::Changed) }
    }
}

/// Why a member has left its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wake {
    /// Something has changed, and the broker has responded without an error until then.
    Changed,
    /// The member may have missed a truncation, or the re-creation of a topic.
    Interrupted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Joining,
    /// The broker has responded for the member's partitions, so every later poll includes them.
    Confirmed,
    Woken(Wake),
}

/// Is called with the duration of each poll that has found the member's partitions unchanged. Returns whether
/// the member still waits for the same partitions at the same offsets.
type Observer = Box<dyn Fn(Duration) -> bool + Send>;

struct Member {
    partitions: Vec<Watched>,
    stage: watch::Sender<Stage>,
    /// Locked during each call, so that no call overlaps the family's own requests.
    observer: Mutex<Option<Observer>>,
}

impl Member {
    fn is_woken(&self) -> bool {
        matches!(*self.stage.borrow(), Stage::Woken(_))
    }

    fn advance(&self, next: Stage) {
        self.stage.send_if_modified(|stage| {
            let advances = *stage != next && !matches!(stage, Stage::Woken(_));
            if advances {
                *stage = next;
            }
            advances
        });
    }

    /// `responses` has one entry for each of the member's partitions.
    fn evaluate(&self, responses: &[Option<PartitionData>], latency: Duration) {
        let each = self.partitions.iter().zip(responses);
        if let Some(wake) = each.filter_map(|(watched, data)| watched.wake_reason(data.as_ref())).max() {
            return self.advance(Stage::Woken(wake));
        }
        let still_waits = self.observer.lock().as_ref().is_none_or(|observer| observer(latency));
        self.advance(if still_waits { Stage::Confirmed } else { Stage::Woken(Wake::Changed) });
    }
}

/// The partitions of one family in one session. They leave the session when this is dropped.
pub(crate) struct Membership(Arc<Member>);

impl Membership {
    pub fn observe(&self, observer: impl Fn(Duration) -> bool + Send + 'static) {
        *self.0.observer.lock() = Some(Box::new(observer));
    }

    pub fn is_confirmed(&self) -> bool {
        *self.0.stage.borrow() == Stage::Confirmed
    }

    pub fn is_woken(&self) -> bool {
        self.0.is_woken()
    }

    /// Never resolves if the member is woken first.
    pub async fn confirmed(&self) {
        let mut stage = self.0.stage.subscribe();
        // The sender lives as long as `self`.
        let _ = stage.wait_for(|stage| *stage == Stage::Confirmed).await;
    }

    pub async fn woken(&self) -> Wake {
        let mut stage = self.0.stage.subscribe();
        loop {
            let current = *stage.borrow_and_update();
            if let Stage::Woken(wake) = current {
                return wake;
            }
            // The sender lives as long as `self`.
            let _ = stage.changed().await;
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        *self.0.observer.lock() = None;
        self.0.advance(Stage::Woken(Wake::Changed));
    }
}

/// The sessions with the brokers of one cluster.
#[derive(Default)]
pub(super) struct SharedSessions {
    /// Has an entry for each session whose task runs, with the members that its next request adds.
    joining: Mutex<BTreeMap<SessionKey, Vec<Arc<Member>>>>,
    resting_families: AtomicU32,
}

impl SharedSessions {
    pub(super) fn count_rest(&self, is_resting: bool) {
        if is_resting {
            self.resting_families.fetch_add(1, Ordering::Relaxed);
        } else {
            self.resting_families.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// How much longer than `long_poll` the sessions wait for news.
    pub(super) fn poll_extension(&self, long_poll: Duration) -> Duration {
        let extensions = self.resting_families.load(Ordering::Relaxed) / FAMILIES_PER_EXTENSION;
        (long_poll * extensions).min(EXTENSION_MAX)
    }

    /// The partitions are not watched until the membership is confirmed, because a poll in progress cannot be
    /// extended. A session that does not exist yet uses this `client` and `long_poll`.
    pub(super) fn join(
        self: &Arc<Self>,
        key: SessionKey,
        client: &Client,
        long_poll: Duration,
        partitions: Vec<Watched>,
    ) -> Membership {
        let stage = watch::Sender::new(Stage::Joining);
        let member = Arc::new(Member { partitions, stage, observer: Mutex::new(None) });
        let is_new = {
            let mut joining = self.joining.lock();
            let is_new = !joining.contains_key(&key);
            joining.entry(key).or_default().push(member.clone());
            is_new
        };
        if is_new {
            let poller = Poller {
                sessions: self.clone(),
                key,
                client: client.clone(),
                long_poll,
                members: Vec::new(),
                partitions: HashSet::new(),
                has_retired: false,
            };
            tokio::spawn(poller.run());
        }
        Membership(member)
    }
}

/// The task of one session. It ends after its last member or its first failure.
struct Poller {
    sessions: Arc<SharedSessions>,
    key: SessionKey,
    client: Client,
    long_poll: Duration,
    members: Vec<Arc<Member>>,
    /// The partitions of all members.
    partitions: HashSet<TopicPartition>,
    /// Whether the entry in `joining` is removed. A later entry belongs to another task.
    has_retired: bool,
}

impl Poller {
    async fn run(mut self) {
        let broker = self.key.broker;
        let result = match self.client.connection(To::Broker(broker)).await {
            Ok(connection) => {
                let result = self.poll(&connection).await;
                if result.is_err() {
                    self.client.close_spares(connection.address());
                }
                result
            }
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::debug!(broker, %error, "cannot poll the idle partitions; their families poll them instead");
        }
    }

    async fn poll(&mut self, connection: &Connection) -> Result<(), ClientError> {
        let (env, broker) = (self.client.env().clone(), self.key.broker);
        let version = connection.version_up_to::<FetchRequest>(self.key.version_max)?;
        let mut session = Session::default();
        let mut observed_at = env.elapsed();
        while self.update_members() {
            let began = env.elapsed();
            let long_poll = self.long_poll + self.sessions.poll_extension(self.long_poll);
            let silence_max =
                (SILENCE_PER_MEMBER * self.members.len() as u32).clamp(SILENCE_MAX, CROWDED_SILENCE_MAX);
            let request = self.request(&mut session, version, long_poll);
            let pending = connection.begin(&request, version).await?;
            let response = pending.wait_within(long_poll + silence_max).await?;
            if session.is_lost(response.error_code) {
                continue;
            }
            ClientError::check("Fetch", || format!("broker {broker}"), response.error_code, None)?;
            let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
            let responses = session.complete_response(response);
            let now = env.elapsed();
            // A throttled response without partitions says nothing about them.
            if throttle.is_zero() || !responses.is_empty() {
                observed_at = now;
                self.distribute(responses, now - began);
            }
            if now + throttle > observed_at + silence_max {
                return Ok(());
            }
            let wait = throttle.max(rest(self.partitions.len(), now - began));
            if !wait.is_zero() {
                env.sleep(wait).await;
            }
        }
        session.close(connection, version).await
    }

    /// Removes the woken members, and adds the joining ones. Returns false, and retires, if none is left.
    fn update_members(&mut self) -> bool {
        for member in self.members.extract_if(.., |member| member.is_woken()) {
            for watched in &member.partitions {
                self.partitions.remove(&watched.id);
            }
        }
        let mut joining = self.sessions.joining.lock();
        for member in joining.get_mut(&self.key).map(std::mem::take).unwrap_or_default() {
            // A session has one offset for each partition, but two links may read the same topic.
            if member.partitions.iter().any(|watched| self.partitions.contains(&watched.id)) {
                member.advance(Stage::Woken(Wake::Interrupted));
            } else if !member.is_woken() {
                self.partitions.extend(member.partitions.iter().map(|watched| watched.id.clone()));
                self.members.push(member);
            }
        }
        if self.members.is_empty() {
            joining.remove(&self.key);
            self.has_retired = true;
        }
        !self.has_retired
    }

    fn request(&self, session: &mut Session, version: i16, long_poll: Duration) -> FetchRequest {
        let watched = self.members.iter().flat_map(|member| &member.partitions);
        let wanted =
            watched.map(|one| Wanted { id: &one.id, topic_id: one.topic_id, parameters: one.parameters });
        session
            .request(wanted, version >= FETCH_BY_TOPIC_ID)
            .with_max_wait_ms(long_poll.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(ONE_BATCH_BYTES)
            .with_isolation_level(self.key.reads_committed.into())
    }

    fn distribute(&self, responses: Vec<(usize, PartitionData)>, latency: Duration) {
        let count = self.members.iter().map(|member| member.partitions.len()).sum();
        let mut ordered: Vec<Option<PartitionData>> = vec![None; count];
        for (index, data) in responses {
            ordered[index] = Some(data);
        }
        let mut remaining = ordered.as_slice();
        for member in &self.members {
            let (own, others) = remaining.split_at(member.partitions.len());
            member.evaluate(own, latency);
            remaining = others;
        }
    }
}

impl Drop for Poller {
    /// No member may be left waiting for a task that has ended, even by a panic.
    fn drop(&mut self) {
        if !self.has_retired {
            let joining = self.sessions.joining.lock().remove(&self.key);
            self.members.extend(joining.unwrap_or_default());
        }
        for member in &self.members {
            member.advance(Stage::Woken(Wake::Interrupted));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::ResponseError;
    use kafka_protocol::messages::fetch_response::EpochEndOffset;

    use super::*;

    fn unchanged() -> PartitionData {
        PartitionData::default().with_log_start_offset(2).with_last_stable_offset(7).with_high_watermark(9)
    }

    /// The stage of a member after one response, and whether the response has counted as an observation.
    fn after(response: Option<PartitionData>, still_waits: bool) -> (Stage, bool) {
        let watched = Watched {
            id: TopicPartition::new("views", 0),
            topic_id: Uuid::nil(),
            parameters: FetchParameters {
                offset: 7,
                last_epoch: 1,
                leader_epoch: 1,
                bytes_max: ONE_BATCH_BYTES,
            },
            high_watermark: 9,
            log_start: Some(2),
            last_stable: Some(7),
        };
        let stage = watch::Sender::new(Stage::Joining);
        let member = Arc::new(Member { partitions: vec![watched], stage, observer: Mutex::new(None) });
        let membership = Membership(member.clone());
        let calls = Arc::new(AtomicU32::new(0));
        let counted = calls.clone();
        membership.observe(move |_| {
            counted.fetch_add(1, Ordering::Relaxed);
            still_waits
        });
        member.evaluate(&[response], Duration::ZERO);
        let stage = *member.stage.borrow();
        (stage, calls.load(Ordering::Relaxed) == 1)
    }

    #[test]
    fn only_an_unchanged_partition_counts_as_observed_and_all_news_wake_its_family() {
        assert_eq!(after(Some(unchanged()), true), (Stage::Confirmed, true));
        assert_eq!(after(Some(unchanged()), false), (Stage::Woken(Wake::Changed), true));
        for changed in [
            unchanged().with_records(Some(Bytes::from_static(b"batch"))),
            unchanged().with_high_watermark(10),
            unchanged().with_last_stable_offset(9),
            unchanged().with_log_start_offset(3),
        ] {
            assert_eq!(after(Some(changed), true), (Stage::Woken(Wake::Changed), false));
        }
        for interrupted in [
            None,
            Some(unchanged().with_error_code(ResponseError::NotLeaderOrFollower.code())),
            Some(unchanged().with_error_code(ResponseError::TopicAuthorizationFailed.code())),
            Some(unchanged().with_diverging_epoch(EpochEndOffset::default().with_epoch(0))),
        ] {
            assert_eq!(after(interrupted, true), (Stage::Woken(Wake::Interrupted), false));
        }
    }
}
