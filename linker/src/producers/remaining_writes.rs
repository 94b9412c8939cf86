//! Whether any producer still writes to the side that the producers are leaving. They have moved only once
//! none does.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use towpath_api::RemainingWrites;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_linker_mirror::maps::Both;
use towpath_linker_mirror::strays::LastDirectWrite;
use towpath_plans::gates::{DIRECT_WRITES_MS, QUIET_MS_MIN, Risk, TopicQuietPeriod};
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::TopicPartition;

use super::{Producers, ends_of};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The rate is the mean of this time. A producer counts as active for as long after a write.
const RECENT_MS: i64 = 10_000;
/// Sampling a topic's history takes some sixty requests.
const HISTORY_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Observed {
    /// Where the direct writes of each partition end, and when the service first saw that offset.
    ends: Both<BTreeMap<TopicPartition, (i64, i64)>>,
    copy_rate: CopyRate,
}

/// The rate at which direct writes are copied. Samples are irregular, because a resting family takes fewer.
#[derive(Default)]
struct CopyRate {
    /// Times, oldest first, with the number of records that had been copied.
    samples: VecDeque<(i64, u64)>,
}

impl CopyRate {
    fn sample(&mut self, now_ms: i64, copied: u64) {
        self.samples.push_back((now_ms, copied));
        self.expire(now_ms);
    }

    /// Keeps the last sample before the recent time, because the next one may already include recent copies.
    fn expire(&mut self, now_ms: i64) {
        while self.samples.get(1).is_some_and(|(at_ms, _)| now_ms - at_ms >= RECENT_MS) {
            self.samples.pop_front();
        }
    }

    fn records_per_s(&mut self, now_ms: i64, copied: u64) -> u64 {
        self.expire(now_ms);
        let (since_ms, before) = self.samples.front().copied().unwrap_or((now_ms, 0));
        (copied.saturating_sub(before) * 1_000).div_ceil((now_ms - since_ms).max(1_000).unsigned_abs())
    }
}

impl Producers {
    /// After a rollback, the bundled broker forwards what it receives, so no producer can remain there.
    pub(super) fn last_move(&self) -> Option<ProducersMove> {
        self.recorded().filter(|record| record.side() == Side::Target || self.link.mirrors_both_ways())
    }

    /// By topic, the time of the last direct write since the move.
    pub(super) fn last_writes(&self, moved: &ProducersMove) -> BTreeMap<String, i64> {
        let now_ms = self.link.env.now_ms();
        let source_ends = ends_of(moved);
        let left = moved.side().other();
        let mut last = self.link.mirror.last_direct_writes(left);
        // A tail shows no producer that still writes.
        last.retain(|it| !self.link.mirror.is_in_tail(&it.id, left, it.end - 1));
        let ends = &mut self.remaining_writes.lock().ends[left];
        for LastDirectWrite { id, end, copied_ms } in last {
            if ends.get(&id).is_none_or(|(known, _)| *known < end) {
                ends.insert(id, (end, copied_ms.unwrap_or(now_ms)));
            }
        }
        let since_move = ends.iter().filter(|(id, (end, at_ms))| match left {
            Side::Source => source_ends.get(*id) < Some(end),
            Side::Target => moved.since_ms <= *at_ms,
        });
        let mut topics: BTreeMap<String, i64> = BTreeMap::new();
        for (id, (_, at_ms)) in since_move {
            let last_ms = topics.entry(id.topic.clone()).or_default();
            *last_ms = (*last_ms).max(*at_ms);
        }
        topics
    }

    /// When the quiet period of each topic began.
    fn quiet_since(
        &self,
        moved: &ProducersMove,
        mut last_writes: BTreeMap<String, i64>,
    ) -> BTreeMap<String, i64> {
        // With a Kafka target, the owners redeploy their producers only after the move.
        if !self.link.mirror.features.forwards_producers {
            for topic in &moved.topics {
                last_writes.entry(topic.clone()).or_insert(moved.since_ms);
            }
        }
        for (topic, period) in moved.quiet_periods.iter().flatten() {
            last_writes.entry(topic.clone()).or_insert(period.since_ms);
        }
        last_writes
    }

    /// The length of a topic's quiet period, if the cutover has recorded it or the topic has been sampled since.
    fn quiet_length_ms(&self, topic: &str, moved: &ProducersMove) -> Option<i64> {
        let recorded = moved.quiet_periods.as_ref().and_then(|periods| periods.get(topic));
        recorded.map(|period| period.length_ms).or_else(|| self.known_period_ms(topic, moved.since_ms))
    }

    async fn sample_length_ms(&self, topic: &str, moved: &ProducersMove) -> Result<i64, LinkerError> {
        if let Some(length_ms) = self.quiet_length_ms(topic, moved) {
            return Ok(length_ms);
        }
        let mut ends = ends_of(moved);
        ends.retain(|id, _| id.topic == topic);
        let sampled = self.period_ms(topic, &ends, moved.since_ms).await;
        sampled.map_err(LinkerError::cluster(Side::Source, "sample the direct writes"))
    }

    /// The quiet period of each topic after the cutover. A topic that cannot be sampled has the longest one.
    pub async fn quiet_periods(&self) -> BTreeMap<String, TopicQuietPeriod> {
        let moved = self.record();
        let quiet_since = self.quiet_since(&moved, self.last_writes(&moved));
        let mut periods = BTreeMap::new();
        for topic in self.link.mirror.topics() {
            let since_ms = quiet_since.get(&topic).copied().unwrap_or(moved.since_ms);
            let length_ms = Box::pin(self.sample_length_ms(&topic, &moved)).await.unwrap_or(DIRECT_WRITES_MS);
            periods.insert(topic, TopicQuietPeriod { since_ms, length_ms });
        }
        periods
    }

    /// By topic, the last direct write to the source since the cutover.
    pub(super) fn last_source_writes(&self) -> BTreeMap<String, i64> {
        let moved = self.last_move().filter(|moved| moved.side() == Side::Target);
        moved.map(|moved| self.last_writes(&moved)).unwrap_or_default()
    }

    /// `None` before the cutover, and once the source has been without direct writes for the quiet period.
    /// Reads only the service's memory.
    pub fn source_writes(&self) -> Option<RemainingWrites> {
        self.writes_to(Side::Source)
    }

    /// Like [`Producers::source_writes`], for a Kafka target after a rollback.
    pub fn target_writes(&self) -> Option<RemainingWrites> {
        self.writes_to(Side::Target)
    }

    /// # Errors
    /// A producer may have remained on the target after the rollback. Without the link, its records would not
    /// reach the source.
    pub fn check_target_unwritten(&self) -> Result<(), LinkerError> {
        let link = &self.link;
        let Some(writes) = self.target_writes().filter(|writes| writes.last_write_ms.is_some()) else {
            return Ok(());
        };
        Err(LinkerError::overridable(
            Risk::Strays,
            format!(
                "a producer may still write to {}, and its records would no longer be copied ({})",
                link.target.name,
                writes.summary(link.env.now_ms())
            ),
            format!(
                "redeploy it with the bootstrap.servers of {}, and wait for the quiet period; or pass --accept strays",
                link.source.name
            ),
        ))
    }

    fn writes_to(&self, left: Side) -> Option<RemainingWrites> {
        let moved = self.last_move().filter(|moved| moved.side() != left)?;
        let (now_ms, last_writes) = (self.link.env.now_ms(), self.last_writes(&moved));
        let last_write_ms = last_writes.values().max().copied();
        let latest = last_writes.iter().filter(|(_, at_ms)| last_write_ms < Some(**at_ms + QUIET_MS_MIN));
        let topics = latest.map(|(topic, _)| topic.clone()).collect();
        let (mut remaining_ms, mut is_known) = (0, true);
        for (topic, since_ms) in self.quiet_since(&moved, last_writes) {
            let length_ms = self.quiet_length_ms(&topic, &moved);
            is_known &= length_ms.is_some();
            remaining_ms = (since_ms + length_ms.unwrap_or(QUIET_MS_MIN) - now_ms).max(remaining_ms);
        }
        // Silence proves nothing while that side does not respond.
        if self.link.mirrors_both_ways() {
            is_known &= now_ms - self.link.mirror.tails_checked_ms() < RECENT_MS;
        }
        if remaining_ms == 0 && is_known {
            return None;
        }
        let waiting = self.link.mirror.strays_waiting().into_iter().filter(|(_, side, _)| *side == left);
        let uncopied_offsets = waiting.map(|(_, _, offsets)| offsets.end.abs_diff(offsets.start)).sum();
        // A copy is counted before it stops waiting. In this order, at least one of the two figures includes it.
        let copied = self.link.mirror.continuously_copied();
        let rate = self.remaining_writes.lock().copy_rate.records_per_s(now_ms, copied);
        let is_copying = self.copies_continuously() && (rate > 0 || uncopied_offsets == 0);
        Some(RemainingWrites {
            records_per_s: is_copying.then_some(rate),
            uncopied_offsets,
            last_write_ms,
            topics,
            quiet_remaining_ms: (remaining_ms > 0).then_some(remaining_ms.unsigned_abs()),
        })
    }

    /// How much longer the source must be without direct writes until all producers count as redeployed.
    /// `None` before the cutover, and if the source cannot be sampled.
    pub async fn remaining_quiet_ms(&self) -> Option<u64> {
        self.sample_periods(&self.last_move().filter(|moved| moved.side() == Side::Target)?).await.ok()?;
        self.source_writes().map_or(Some(0), |writes| writes.quiet_remaining_ms)
    }

    /// Determines the length of each quiet period that has lasted for the minimum.
    async fn sample_periods(&self, moved: &ProducersMove) -> Result<(), LinkerError> {
        for (topic, since_ms) in self.quiet_since(moved, self.last_writes(moved)) {
            if self.link.env.now_ms() - since_ms >= QUIET_MS_MIN {
                self.sample_length_ms(&topic, moved).await?;
            }
        }
        Ok(())
    }

    /// Whether another direct write follows a recent one. The link copies so quickly that an active producer
    /// seldom has a record that is not copied.
    pub(super) async fn is_source_written(&self) -> bool {
        let env = &self.link.env;
        let last_write_ms = || self.last_writes(&self.last_move()?).into_values().max();
        let Some(first_ms) = last_write_ms() else { return false };
        let until_ms = first_ms.min(env.now_ms()) + RECENT_MS;
        while env.now_ms() < until_ms {
            env.sleep(SAMPLE_INTERVAL).await;
            if last_write_ms() > Some(first_ms) {
                return true;
            }
        }
        false
    }

    pub(super) async fn watch_remaining_writes(&self) {
        let env = &self.link.env;
        let rate = async {
            loop {
                // The first sample precedes the first wait, because the rate omits the copies before it.
                let copied = self.link.mirror.continuously_copied();
                self.remaining_writes.lock().copy_rate.sample(env.now_ms(), copied);
                self.sample_topic_writes();
                self.link.schedule.next(PollKind::Sample, SAMPLE_INTERVAL).await;
            }
        };
        let periods = async {
            loop {
                self.link.schedule.next(PollKind::Sample, SAMPLE_INTERVAL).await;
                if let Some(moved) = self.last_move()
                    && let Err(error) = self.sample_periods(&moved).await
                {
                    tracing::info!(
                        family = moved.family,
                        error = error.one_line(),
                        "cannot determine the quiet period; retrying"
                    );
                    env.sleep(HISTORY_BACKOFF).await;
                }
            }
        };
        tokio::join!(rate, periods);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_just_before_a_sample_counts_for_the_whole_recent_time() {
        for sampled_ms in [1_000, 5_000, 60_000] {
            let mut rate = CopyRate::default();
            rate.sample(0, 0);
            rate.sample(sampled_ms, 100);
            assert!(rate.records_per_s(sampled_ms, 100) > 0);
            assert!(rate.records_per_s(sampled_ms + RECENT_MS - 1, 100) > 0);
            assert_eq!(rate.records_per_s(sampled_ms + RECENT_MS, 100), 0);
        }
    }
}
