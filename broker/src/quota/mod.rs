//! Quotas of clients, as Apache Kafka has them: what counts towards each quota, and how long a client that
//! exceeds one is throttled.
//!
//! The quotas themselves are part of the metadata. [`Quotas`] looks them up at each request and remembers
//! only what clients used in the last seconds. Throttling mutes the client's connection (KIP-219): the
//! response is sent immediately with the throttle time, and nothing more is read from it meanwhile. Without
//! any quota, every function returns at once.

mod precedence;
mod rate;
mod stopwatch;
mod token_bucket;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntCounterVec;
use towpath_env::Env;

use self::precedence::{Limit, limit_of_address, limit_of_client};
use self::rate::{Rate, SAMPLE_MS, SAMPLES};
pub use self::stopwatch::Stopwatch;
use self::token_bucket::TokenBucket;
use crate::client::ClientContext;
use crate::metadata::Metadata;
use crate::metadata::entry::Quota;

/// A quota of requests' time or of connections throttles for no longer than one sample, as in Kafka.
const BRIEF_MS: u64 = SAMPLE_MS;
/// Longest time for which a connection is muted: after it Kafka closes the connection as idle.
const MUTED_MAX_MS: u64 = 600_000;
/// Rates, and token buckets, in memory. Clients beyond it count together for each quota.
const COUNTED_MAX: usize = 10_000;

/// Counts what clients use, and throttles those that are over their quota.
pub struct Quotas {
    metadata: Metadata,
    env: Env,
    throttles: IntCounterVec,
    rates: Mutex<Counted<Rate>>,
    buckets: Mutex<Counted<TokenBucket>>,
}

/// A client is over its `controller_mutation_rate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The throttling quota has been exceeded: controller_mutation_rate allows this in {wait_ms} ms")]
pub struct MutationsExceeded {
    /// How long the client must wait.
    pub wait_ms: u64,
}

impl Quotas {
    /// Counts a throttled request or connection in `throttles`, by its quota.
    pub fn new(metadata: Metadata, env: Env, throttles: IntCounterVec) -> Quotas {
        let (rates, buckets) = (Counted::new(Rate::is_idle), Counted::new(TokenBucket::is_idle));
        Quotas { metadata, env, throttles, rates: Mutex::new(rates), buckets: Mutex::new(buckets) }
    }

    /// Whether any quota is set.
    pub fn are_set(&self) -> bool {
        self.metadata.has_client_quotas()
    }

    /// For the time of one request, if any quota is set.
    pub fn stopwatch(&self) -> Option<Arc<Stopwatch>> {
        self.are_set().then(|| Stopwatch::new(self.env.clone()))
    }

    /// Counts a Produce request of `bytes`.
    pub fn produced(&self, client: &ClientContext, bytes: usize) {
        let Some((limit, key)) = self.limit(Quota::ProducerByteRate, client) else { return };
        let now_ms = self.now_ms();
        let wait_ms = self.rates.lock().with(key, now_ms, Rate::default, |rate| {
            rate.add(bytes as f64, now_ms);
            rate.excess_ms(limit.per_second, now_ms)
        });
        self.throttle(client, Quota::ProducerByteRate, wait_ms);
    }

    /// The most that a fetch may return without being over the quota by itself.
    pub fn fetch_bytes_max(&self, client: &ClientContext) -> usize {
        let limit = self.limit(Quota::ConsumerByteRate, client);
        let window_s = ((SAMPLES - 1) * SAMPLE_MS) as f64 / 1_000.0;
        limit.map_or(usize::MAX, |(limit, _)| (limit.per_second * window_s) as usize)
    }

    /// Counts a Fetch response with `bytes` of records, if it may be sent. Otherwise the client is throttled,
    /// and is to get an empty one.
    ///
    /// The first response in a while may always be sent: it exceeds the quota only if a single batch does,
    /// which the client would never get. (From Kafka it does not.)
    pub fn may_send(&self, client: &ClientContext, bytes: usize) -> bool {
        let Some((limit, key)) = self.limit(Quota::ConsumerByteRate, client) else { return true };
        let now_ms = self.now_ms();
        let wait_ms = self.rates.lock().with(key, now_ms, Rate::default, |rate| {
            let is_first = rate.is_idle(now_ms);
            rate.add(bytes as f64, now_ms);
            let wait_ms = rate.excess_ms(limit.per_second, now_ms);
            if is_first || wait_ms == 0 {
                return 0;
            }
            rate.take_back(bytes as f64);
            wait_ms
        });
        self.throttle(client, Quota::ConsumerByteRate, wait_ms);
        wait_ms == 0
    }

    /// Counts the time spent on a request; returns whether the client is over its quota.
    pub fn processed(&self, client: &ClientContext, spent: Duration) -> bool {
        let Some((limit, key)) = self.limit(Quota::RequestPercentage, client) else { return false };
        let now_ms = self.now_ms();
        let wait_ms = self.rates.lock().with(key, now_ms, Rate::default, |rate| {
            rate.add(spent.as_secs_f64() * 100.0, now_ms);
            rate.excess_ms(limit.per_second, now_ms).min(BRIEF_MS)
        });
        self.throttle(client, Quota::RequestPercentage, wait_ms);
        wait_ms > 0
    }

    /// Counts that a client creates or deletes `partitions`. `is_strict`: the client understands a refusal
    /// (KIP-599), and gets one as long as its quota is used up. Others are throttled afterwards.
    pub fn mutate(
        &self,
        client: &ClientContext,
        partitions: usize,
        is_strict: bool,
    ) -> Result<(), MutationsExceeded> {
        let Some((limit, key)) = self.limit(Quota::ControllerMutationRate, client) else { return Ok(()) };
        let (now_ms, per_second) = (self.now_ms(), limit.per_second);
        let full = || TokenBucket::new(per_second, now_ms);
        let (debt_ms, is_refused) = self.buckets.lock().with(key, now_ms, full, |bucket| {
            bucket.refill(per_second, now_ms);
            match bucket.debt_ms().filter(|_| is_strict) {
                Some(debt_ms) => (debt_ms, true),
                None => {
                    bucket.take(partitions as f64);
                    (if is_strict { 0 } else { bucket.debt_ms().unwrap_or(0) }, false)
                }
            }
        });
        self.throttle(client, Quota::ControllerMutationRate, debt_ms);
        if is_refused { Err(MutationsExceeded { wait_ms: debt_ms }) } else { Ok(()) }
    }

    /// Counts a connection from `address`. `Some`: it is one too many, and to be closed after this time.
    pub fn connected(&self, address: IpAddr) -> Option<Duration> {
        if !self.are_set() {
            return None;
        }
        let address = address.to_canonical().to_string();
        let limit = limit_of_address(&self.metadata.image().client_quotas, &address)?;
        let now_ms = self.now_ms();
        let key = Key { quota: Quota::ConnectionCreationRate, user: String::new(), client: address };
        let wait_ms = self.rates.lock().with(key, now_ms, Rate::default, |rate| {
            rate.add(1.0, now_ms);
            let wait_ms = rate.excess_ms(limit, now_ms).min(BRIEF_MS);
            if wait_ms > 0 {
                rate.take_back(1.0);
            }
            wait_ms
        });
        if wait_ms == 0 {
            return None;
        }
        self.throttles.with_label_values(&[Quota::ConnectionCreationRate.name()]).inc();
        Some(Duration::from_millis(wait_ms))
    }

    /// The quota that holds for the client, and what its use is counted under.
    fn limit(&self, quota: Quota, client: &ClientContext) -> Option<(Limit, Key)> {
        if !self.are_set() {
            return None;
        }
        let (user, id) = (client.principal.name(), &*client.client_id);
        let limit = limit_of_client(&self.metadata.image().client_quotas, quota, user, id)?;
        let part = |counts: bool, name: &str| if counts { name.to_owned() } else { String::new() };
        let key = Key { quota, user: part(limit.by_user, user), client: part(limit.by_client_id, id) };
        Some((limit, key))
    }

    fn throttle(&self, client: &ClientContext, quota: Quota, wait_ms: u64) {
        if wait_ms > 0 {
            client.mute.extend_to(self.env.elapsed() + Duration::from_millis(wait_ms.min(MUTED_MAX_MS)));
            self.throttles.with_label_values(&[quota.name()]).inc();
        }
    }

    fn now_ms(&self) -> u64 {
        self.env.elapsed().as_millis() as u64
    }
}

/// Whose use is counted together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    quota: Quota,
    /// Empty: any.
    user: String,
    /// The client id, or the IP address. Empty: any.
    client: String,
}

/// What was counted of each client, bounded by [`COUNTED_MAX`].
struct Counted<T> {
    of: HashMap<Key, T>,
    /// Whether it makes no difference to forget one.
    is_idle: fn(&T, u64) -> bool,
    cleaned_at_ms: u64,
}

impl<T> Counted<T> {
    fn new(is_idle: fn(&T, u64) -> bool) -> Counted<T> {
        Counted { of: HashMap::new(), is_idle, cleaned_at_ms: 0 }
    }

    fn with<R>(
        &mut self,
        key: Key,
        now_ms: u64,
        new: impl FnOnce() -> T,
        change: impl FnOnce(&mut T) -> R,
    ) -> R {
        if self.of.len() >= COUNTED_MAX && now_ms >= self.cleaned_at_ms + SAMPLE_MS {
            self.of.retain(|_, counted| !(self.is_idle)(counted, now_ms));
            self.cleaned_at_ms = now_ms;
        }
        let key = if self.of.len() < COUNTED_MAX || self.of.contains_key(&key) {
            key
        } else {
            Key { quota: key.quota, user: String::new(), client: String::new() }
        };
        change(self.of.entry(key).or_insert_with(new))
    }
}

#[cfg(test)]
mod tests;
