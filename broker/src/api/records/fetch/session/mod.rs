//! Incremental fetch sessions (KIP-227): the broker remembers the partitions that a client fetches, so that
//! requests and responses contain only those that changed. A session belongs to one principal: its responses
//! name topics, and its id is short enough to be guessed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use parking_lot::Mutex;

use super::{FetchedPartition, RequestedPartition, SESSION_VERSION, TOPIC_ID_VERSION, TopicKey};
use crate::metadata::validate_topic_name;
use crate::metrics::ServerMetrics;
use crate::principal::Principal;

const NO_SESSION: i32 = 0;
/// Epoch of a request that opens a session.
const FIRST_EPOCH: i32 = 0;
/// Epoch of a request without a session; it closes the session that it names.
const FINAL_EPOCH: i32 = -1;
/// A session idle for longer is evicted for any new one (Kafka's
/// `MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);

/// All sessions of this broker.
pub struct FetchSessions {
    state: Mutex<State>,
    sessions_max: usize,
    partitions_max: usize,
    metrics: ServerMetrics,
}

#[derive(Default)]
struct State {
    sessions: HashMap<i32, Session>,
    /// Sum over all sessions.
    partitions: usize,
}

struct Session {
    owner: Principal,
    /// Epoch of the next request.
    epoch: i32,
    /// Whether the client names topics by id.
    by_id: bool,
    partitions: IndexMap<(TopicKey, i32), Cached>,
    used_at: Duration,
}

struct Cached {
    requested: RequestedPartition,
    /// As last sent to the client; -1: not sent.
    high_watermark: i64,
    log_start: i64,
    had_data: bool,
}

/// The session of one Fetch request, kept until its response (Kafka's `FetchContext`).
pub enum FetchContext {
    /// A fetch without a session.
    Sessionless(Vec<RequestedPartition>),
    /// A full fetch, which opens a session if there is room.
    Full {
        /// Whose session it will be.
        owner: Principal,
        /// All partitions of the session.
        requested: Vec<RequestedPartition>,
    },
    /// A fetch within a session.
    Incremental {
        session_id: i32,
        /// The epoch of the session's next request. If the session has another one at the end, a later
        /// request came in between.
        epoch: i32,
        /// All partitions of the session.
        requested: Vec<RequestedPartition>,
    },
}

impl FetchContext {
    /// The partitions to read.
    pub fn requested(&self) -> Vec<RequestedPartition> {
        match self {
            FetchContext::Sessionless(requested)
            | FetchContext::Full { requested, .. }
            | FetchContext::Incremental { requested, .. } => requested.clone(),
        }
    }

    /// The session of a throttled response, which leaves it as it is and opens none (KIP-219).
    pub fn session_id(&self) -> i32 {
        match self {
            FetchContext::Sessionless(_) | FetchContext::Full { .. } => NO_SESSION,
            FetchContext::Incremental { session_id, .. } => *session_id,
        }
    }
}

impl FetchSessions {
    /// No sessions yet; at most `sessions_max`, with at most `partitions_max` between them.
    pub fn new(sessions_max: usize, partitions_max: usize, metrics: ServerMetrics) -> FetchSessions {
        FetchSessions { state: Mutex::default(), sessions_max, partitions_max, metrics }
    }

    /// Finds the session of `request`, which `owner` sends, updates it, and returns the partitions to read.
    /// `now` is the monotonic clock.
    pub fn begin(
        &self,
        request: &FetchRequest,
        version: i16,
        owner: &Principal,
        now: Duration,
    ) -> Result<FetchContext, ResponseError> {
        let requested = requested(request, version);
        if version < SESSION_VERSION {
            return Ok(FetchContext::Sessionless(requested));
        }
        let mut state = self.state.lock();
        let (session_id, epoch) = (request.session_id, request.session_epoch);
        if matches!(epoch, FIRST_EPOCH | FINAL_EPOCH) {
            if state.session(session_id, owner).is_some() {
                state.close(session_id);
                self.update_metrics(&state);
            }
            return Ok(if epoch == FIRST_EPOCH {
                FetchContext::Full { owner: owner.clone(), requested }
            } else {
                FetchContext::Sessionless(requested)
            });
        }
        let session = state.session(session_id, owner).ok_or(ResponseError::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        if session.by_id != (version >= TOPIC_ID_VERSION) {
            return Err(ResponseError::FetchSessionTopicIdError);
        }
        if !requested.iter().all(can_exist) {
            // The client fetches without a session then, and gets the error of each partition.
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        let before = session.partitions.len();
        session.update(requested, request, version);
        session.used_at = now;
        session.epoch = next_epoch(epoch);
        let context = FetchContext::Incremental {
            session_id,
            epoch: session.epoch,
            requested: session.partitions.values().map(|cached| cached.requested.clone()).collect(),
        };
        let after = session.partitions.len();
        state.partitions = state.partitions + after - before;
        if after == 0 {
            state.close(session_id);
        }
        self.update_metrics(&state);
        Ok(context)
    }

    /// The session id of the response, and the partitions of `fetched` that it contains. `random` makes a new
    /// session's id.
    pub fn finish(
        &self,
        context: FetchContext,
        fetched: Vec<FetchedPartition>,
        random: u64,
        now: Duration,
    ) -> (i32, Vec<FetchedPartition>) {
        let mut state = self.state.lock();
        match context {
            FetchContext::Sessionless(_) => (NO_SESSION, fetched),
            FetchContext::Full { owner, requested } => {
                let session_id = self.open(&mut state, owner, requested, &fetched, random, now);
                self.update_metrics(&state);
                (session_id, fetched)
            }
            FetchContext::Incremental { session_id, epoch, .. } => {
                let session = state.sessions.get_mut(&session_id).filter(|session| session.epoch == epoch);
                match session {
                    Some(session) => (session_id, session.changed(fetched)),
                    // Evicted meanwhile: the client's next request gets FETCH_SESSION_ID_NOT_FOUND.
                    None => (session_id, fetched),
                }
            }
        }
    }

    fn open(
        &self,
        state: &mut State,
        owner: Principal,
        requested: Vec<RequestedPartition>,
        fetched: &[FetchedPartition],
        random: u64,
        now: Duration,
    ) -> i32 {
        let fits = !requested.is_empty() && requested.iter().all(can_exist);
        if !fits || !self.make_room(state, requested.len(), now) {
            return NO_SESSION;
        }
        let mut session_id = (random & 0x7fff_ffff) as i32;
        while session_id == NO_SESSION || state.sessions.contains_key(&session_id) {
            session_id = session_id.wrapping_add(1) & 0x7fff_ffff;
        }
        let by_id = matches!(requested[0].topic, TopicKey::Id(_));
        let partitions = requested.into_iter().map(|requested| {
            let cached = Cached { requested, high_watermark: -1, log_start: -1, had_data: false };
            ((cached.requested.topic.clone(), cached.requested.index), cached)
        });
        let (epoch, partitions) = (next_epoch(FIRST_EPOCH), partitions.collect());
        let mut session = Session { owner, epoch, by_id, partitions, used_at: now };
        for fetched in fetched {
            session.remember(fetched);
        }
        state.partitions += session.partitions.len();
        state.sessions.insert(session_id, session);
        session_id
    }

    /// Evicts idle sessions, or smaller ones than the new one, until it fits.
    fn make_room(&self, state: &mut State, partitions: usize, now: Duration) -> bool {
        loop {
            let fits = state.sessions.len() < self.sessions_max
                && state.partitions + partitions <= self.partitions_max;
            if fits {
                return true;
            }
            let oldest = state.sessions.iter().min_by_key(|(_, session)| session.used_at);
            let idle = oldest.filter(|(_, session)| now.saturating_sub(session.used_at) > EVICTABLE_AFTER);
            let smaller = || {
                let smallest = state.sessions.iter().min_by_key(|(_, session)| session.partitions.len());
                smallest.filter(|(_, session)| session.partitions.len() < partitions)
            };
            let Some(evicted) = idle.or_else(smaller).map(|(id, _)| *id) else { return false };
            state.close(evicted);
            self.metrics.fetch_sessions_evicted.inc();
        }
    }

    fn update_metrics(&self, state: &State) {
        self.metrics.fetch_sessions.set(state.sessions.len() as i64);
        self.metrics.fetch_session_partitions.set(state.partitions as i64);
    }
}

impl State {
    fn session(&mut self, session_id: i32, owner: &Principal) -> Option<&mut Session> {
        self.sessions.get_mut(&session_id).filter(|session| session.owner == *owner)
    }

    fn close(&mut self, session_id: i32) {
        if let Some(session) = self.sessions.remove(&session_id) {
            self.partitions -= session.partitions.len();
        }
    }
}

impl Session {
    fn update(&mut self, requested: Vec<RequestedPartition>, request: &FetchRequest, version: i16) {
        for requested in requested {
            let key = (requested.topic.clone(), requested.index);
            match self.partitions.get_mut(&key) {
                Some(cached) => cached.requested = requested,
                None => {
                    let cached = Cached { requested, high_watermark: -1, log_start: -1, had_data: false };
                    self.partitions.insert(key, cached);
                }
            }
        }
        let forgotten = request.forgotten_topics_data.iter().flat_map(|forgotten| {
            let topic = topic_key(&forgotten.topic, forgotten.topic_id, version);
            forgotten.partitions.iter().map(move |index| (topic.clone(), *index))
        });
        let forgotten: HashSet<(TopicKey, i32)> = forgotten.collect();
        if !forgotten.is_empty() {
            // All at once: each removal moves the partitions after it, and all other sessions wait.
            self.partitions.retain(|partition, _| !forgotten.contains(partition));
        }
    }

    /// The partitions that changed since the last response. Those with data are read last in the next fetch,
    /// so that full responses don't always starve the same ones.
    fn changed(&mut self, fetched: Vec<FetchedPartition>) -> Vec<FetchedPartition> {
        let mut shown = fetched;
        shown.retain(|fetched| self.remember(fetched));
        if self.partitions.values().any(|cached| cached.had_data) {
            self.partitions.sort_by(|_, one, _, other| one.had_data.cmp(&other.had_data));
        }
        shown
    }

    /// Remembers what is sent to the client; returns whether it differs from the last response.
    fn remember(&mut self, fetched: &FetchedPartition) -> bool {
        let Some(cached) = self.partitions.get_mut(&(fetched.topic.clone(), fetched.index)) else {
            return true;
        };
        cached.had_data = fetched.size_bytes() > 0;
        let is_new = cached.had_data
            || fetched.error_code != 0
            || fetched.diverging.is_some()
            || fetched.read_replica.is_some()
            || cached.high_watermark != fetched.high_watermark
            || cached.log_start != fetched.log_start;
        // After an error the bounds are sent again.
        cached.high_watermark = if fetched.error_code == 0 { fetched.high_watermark } else { -1 };
        cached.log_start = if fetched.error_code == 0 { fetched.log_start } else { -1 };
        is_new
    }
}

fn next_epoch(epoch: i32) -> i32 {
    // Skips 0, which would open a session.
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// Whether there can be such a topic. Sessions keep no other: their partitions are limited by number, and a
/// request's names may be a hundred times as long.
fn can_exist(requested: &RequestedPartition) -> bool {
    match &requested.topic {
        TopicKey::Name(name) => validate_topic_name(name).is_ok(),
        TopicKey::Id(_) => true,
    }
}

fn topic_key(name: &str, id: uuid::Uuid, version: i16) -> TopicKey {
    if version >= TOPIC_ID_VERSION { TopicKey::Id(id) } else { TopicKey::Name(Arc::from(name)) }
}

fn requested(request: &FetchRequest, version: i16) -> Vec<RequestedPartition> {
    let topics = request.topics.iter().flat_map(|topic| {
        let key = topic_key(&topic.topic, topic.topic_id, version);
        topic.partitions.iter().map(move |partition| RequestedPartition {
            topic: key.clone(),
            index: partition.partition,
            offset: partition.fetch_offset,
            bytes_max: usize::try_from(partition.partition_max_bytes).unwrap_or(0),
            current_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
        })
    });
    topics.collect()
}

#[cfg(test)]
mod tests;
