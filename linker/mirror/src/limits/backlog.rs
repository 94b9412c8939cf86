//! Decides when one fetcher may read its backlog. While the backlog is deferred, the fetcher continues with
//! the live partitions.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use towpath_api::Bottleneck;
use towpath_env::Env;
use towpath_wire::client::TopicPartition;

use super::budget::Account;
use super::budget::live::LiveWrites;
use super::pace::ThrottledUntil;

/// Unused bandwidth is kept for this long, so that the time of the fetches themselves does not lower the
/// rate.
const BURST: Duration = Duration::from_millis(500);
const POLL_MIN: Duration = Duration::from_millis(20);
/// Kafka's default of `segment.bytes`. A reader this far from the log start is safe from retention while it
/// keeps up with the writes.
const SEGMENT_BYTES: u64 = 1 << 30;

pub(crate) struct Backlog {
    account: Account,
    /// The plan's limit for the backlog alone; 0 means unlimited.
    bytes_per_s: u64,
    /// When the backlog that was read so far is within that limit.
    throttled_until: ThrottledUntil,
    charged_at: Duration,
    partitions: HashMap<TopicPartition, Partition>,
    /// The partitions that race against retention, each with the bytes that it still has to read. See
    /// [`super::budget`].
    racing: HashMap<TopicPartition, u64>,
    /// The partitions that wait for the race of another family to end.
    postponed: HashSet<TopicPartition>,
}

#[derive(Default)]
struct Partition {
    live: LiveWrites,
    /// The most offsets that one fetch has returned.
    fetch_offsets_max: Option<u64>,
}

impl Backlog {
    pub fn new(account: Account, bytes_per_s: u64) -> Backlog {
        Backlog {
            account,
            bytes_per_s,
            throttled_until: ThrottledUntil::default(),
            charged_at: Duration::ZERO,
            partitions: HashMap::new(),
            racing: HashMap::new(),
            postponed: HashSet::new(),
        }
    }

    pub fn sharing(self, throttled_until: ThrottledUntil) -> Backlog {
        Backlog { throttled_until, ..self }
    }

    fn throttled_until(&self) -> Duration {
        *self.throttled_until.lock()
    }

    /// Whether partitions may begin of which nothing is mirrored, and whose oldest records are deleted.
    pub fn try_begin(&self) -> bool {
        self.account.try_start_race()
    }

    pub fn postpone(&mut self, id: &TopicPartition) {
        self.postponed.insert(id.clone());
    }

    /// The partitions that still cannot begin.
    pub fn postponed(&mut self) -> &HashSet<TopicPartition> {
        if !self.postponed.is_empty() && self.try_begin() {
            self.postponed.clear();
        }
        &self.postponed
    }

    /// Notes where a fetch from `offset` lies in the partition's `log`.
    pub fn observe(&mut self, id: &TopicPartition, offset: i64, log: Range<i64>, now: Duration) {
        match self.partitions.get_mut(id) {
            Some(partition) => {
                partition.live.observe_end(log.end, now);
                if !self.racing.is_empty() && partition.live.covers(offset) {
                    self.racing.remove(id);
                }
            }
            None => {
                self.partitions.entry(id.clone()).or_default().live.observe_end(log.end, now);
                if offset > 0 && offset == log.start && !log.is_empty() {
                    self.racing.insert(id.clone(), SEGMENT_BYTES);
                }
            }
        }
    }

    /// The partition may have halted, or have another leader.
    pub fn end_race(&mut self, id: &TopicPartition) {
        self.racing.remove(id);
    }

    /// The limit that currently defers the backlog.
    pub fn deferred_by(&self, now: Duration) -> Option<Bottleneck> {
        if now < self.throttled_until() {
            Some(Bottleneck::LinkBandwidth)
        } else if self.account.debt_bytes() > 0 {
            Some(Bottleneck::Budget)
        } else {
            None
        }
    }

    /// While the backlog is deferred: whether the partition's live writes cover a fetch from `offset`.
    pub fn admits(&mut self, id: &TopicPartition, offset: i64, now: Duration) -> bool {
        let Some(Partition { live, fetch_offsets_max }) = self.partitions.get_mut(id) else { return true };
        let is_covered =
            live.covers(offset) || fetch_offsets_max.is_some_and(|offsets| offsets <= live.offsets());
        if !is_covered {
            live.waiting(now);
        }
        is_covered
    }

    /// Charges the part of a partition's response that its live writes do not cover.
    pub fn fetched(&mut self, id: &TopicPartition, bytes: u64, offsets: u64, now: Duration) {
        let Some(partition) = self.partitions.get_mut(id) else { return };
        if bytes == 0 {
            return;
        }
        partition.fetch_offsets_max = partition.fetch_offsets_max.max(Some(offsets));
        let bytes = partition.live.read(bytes, offsets);
        if bytes == 0 {
            return;
        }
        if let Some(left) = self.racing.get_mut(id) {
            *left = left.saturating_sub(bytes);
            if *left == 0 {
                self.racing.remove(id);
            }
        }
        self.account.set_racing(!self.racing.is_empty());
        self.charge(bytes, now);
    }

    pub fn charge(&mut self, bytes: u64, now: Duration) {
        self.account.charge(bytes);
        self.charged_at = now;
        if self.bytes_per_s > 0 {
            let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
            let mut throttled_until = self.throttled_until.lock();
            *throttled_until = now.saturating_sub(BURST).max(*throttled_until) + cost;
        }
    }

    /// How long a poll of the live partitions may take while the backlog is deferred. A long poll cannot be
    /// interrupted when the backlog's turn comes, and short polls of all waiting families would load the
    /// broker, so the time grows with the wait.
    pub fn poll_time(&self, now: Duration) -> Duration {
        let waited = now.saturating_sub(self.charged_at);
        self.throttled_until().saturating_sub(now).max(waited / 4).max(POLL_MIN)
    }

    /// Resolves when the backlog is no longer deferred.
    pub async fn turn(&self, env: &Env) {
        env.sleep(self.throttled_until().saturating_sub(env.elapsed())).await;
        self.account.settled().await;
    }
}

#[cfg(test)]
mod tests {
    use towpath_linker_base::config::Limits;

    use super::*;
    use crate::limits::budget::Budgets;

    /// Plays a fetcher while producers write 80 MB/s to one partition, and another has a backlog of 1 GB. An
    /// offset has 1 kB. Returns the seconds until both have caught up, and the largest lag of the first.
    async fn catch_up(budget: Option<u64>, written_backlog: i64) -> (u64, i64) {
        let env = Env::seeded(1, 0);
        let budgets = Budgets::new(&env, &Limits { backlog_bytes_per_s_max: budget, ..Limits::default() });
        let mut backlog = Backlog::new(budgets.for_family("legacy", 0).account(1), 50_000_000);
        let (mut next, mut lag_max) = ([0, 0], 0);
        loop {
            let now = env.elapsed();
            let ends = [written_backlog + 80 * now.as_millis() as i64, 1_000_000];
            let is_deferred = backlog.deferred_by(now).is_some();
            for (index, (next, end)) in next.iter_mut().zip(ends).enumerate() {
                let id = TopicPartition::new("views", index as i32);
                if !is_deferred || backlog.admits(&id, *next, now) {
                    let offsets = (end - *next).min(2_000);
                    backlog.observe(&id, *next, 0..end, now);
                    backlog.fetched(&id, offsets as u64 * 1_000, offsets as u64, now);
                    *next += offsets;
                }
            }
            lag_max = lag_max.max(ends[0] - next[0]);
            if next == ends || now.as_secs() > 300 {
                return (now.as_secs_f64().round() as u64, lag_max);
            }
            env.sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_of_ten_families_reads_its_oldest_segment_as_fast_as_it_would_alone() {
        let env = Env::seeded(1, 0);
        let budgets = Budgets::new(&env, &Limits::default());
        let id = TopicPartition::new("views", 0);
        let families = (0..10).map(async |_| {
            let mut backlog = Backlog::new(budgets.for_family("legacy", 0).account(1), 50_000_000);
            backlog.postpone(&id);
            while !backlog.postponed().is_empty() {
                env.sleep(Duration::from_millis(500)).await;
            }
            let began = env.elapsed();
            // An offset has 8 MB, so 125 have a gigabyte.
            for offset in 1..500 {
                backlog.observe(&id, offset, 1..500, env.elapsed());
                backlog.fetched(&id, 8_000_000, 1, env.elapsed());
                backlog.turn(&env).await;
                let took = env.elapsed() - began;
                assert!(offset > 125 || took.as_secs() < 22, "{took:?} at {offset}");
            }
        });
        futures::future::join_all(families).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_backlog_shrinks_at_the_limit_although_producers_write_more() {
        assert_eq!(catch_up(None, 1_000_000).await.0, 40);
    }

    #[tokio::test(start_paused = true)]
    async fn a_live_partition_has_no_lag_while_another_waits_for_the_budget() {
        let (seconds, lag_max) = catch_up(Some(10_000_000), 0).await;
        assert!((99..=100).contains(&seconds), "{seconds}");
        assert_eq!(lag_max, 0);
    }
}
