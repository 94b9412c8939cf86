//! The observations of the gate `direct-writers`: the latest direct writes to the source, and the quiet periods
//! that continue behind the cutover.

use std::collections::BTreeMap;
use std::ops::Range;

use towpath_linker_base::cluster::limits::uses_zookeeper;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{
    DIRECT_WRITES_MS, DirectWrites, ProducersObserved, QUIET_MS_MIN, TopicQuietPeriod,
};
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::{OffsetSpec, first_batch};
use towpath_wire::client::{ClientError, TopicPartition};
use towpath_wire::private::{Forwarded, LinkTopicState};

use super::forwarded::{Account, Accounts, reported};
use super::history::history;
use super::route::{Ends, Route, described};
use super::{Producers, ends_of};

/// The target counts a forwarded write within this time after the source has acknowledged it.
const COUNTED_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);
const COUNT_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);

/// Topics at the target, by name.
type States<'a> = BTreeMap<&'a str, &'a LinkTopicState>;

/// What one evaluation of the gate leaves for the next one, and for the move.
#[derive(Default)]
pub(super) struct Quiet {
    /// By topic: the time of the last direct write, and the quiet period after it.
    periods: BTreeMap<String, (i64, i64)>,
    /// The source's end offsets when the gate last passed.
    pub cleared: Ends,
    /// By topic, the quiet periods that were running at that time.
    pub running: BTreeMap<String, TopicQuietPeriod>,
}

impl Producers {
    /// Finds the direct writes of the last minute.
    pub(super) async fn observe_direct(
        &self,
        record: &ProducersMove,
        ids: &[TopicPartition],
        declared: &Ends,
        seen: &mut ProducersObserved,
    ) -> Result<(), LinkerError> {
        let link = &self.link;
        let ends = offsets(&link.source.client, Side::Source, ids, OffsetSpec::LogEnd).await?;
        let mut topics = self.describe_through(record, &ends).await?;
        self.forwarded.update(&topics, &ends, &ends_of(record)).await;
        let accounts = self.forwarded.current().await;
        for topic in &mut topics {
            for (index, range) in topic.forwarded.iter_mut().enumerate() {
                let account = accounts.get(&TopicPartition::new(topic.topic.as_str(), index as i32));
                *range = account.map_or(*range, |account| account.range);
            }
        }
        let states: States<'_> = topics.iter().map(|topic| (topic.topic.as_str(), topic)).collect();
        seen.direct = Route { link, begun: record }.link_direct(&states, &ends, declared).await?;
        seen.unconfirmed = accounts.values().map(|account| account.unconfirmed).sum();
        let mut running = Box::pin(self.drop_silent_topics(&accounts, seen)).await?;
        // Only a cluster with ZooKeeper can have had message format v0 within the last day.
        if seen.direct.is_empty() && uses_zookeeper(&link.source.client) {
            seen.direct = Box::pin(self.undated(&states, &ends, declared)).await;
            running.extend(Box::pin(self.drop_silent_topics(&accounts, seen)).await?);
        }
        if seen.direct.is_empty() {
            let mut quiet = self.quiet.lock();
            quiet.cleared = ends;
            quiet.running = running;
        }
        Ok(())
    }

    /// Describes the topics on the target, once its brokers have had the time to count the forwarded offsets
    /// before `ends`.
    async fn describe_through(
        &self,
        record: &ProducersMove,
        ends: &Ends,
    ) -> Result<Vec<LinkTopicState>, LinkerError> {
        let (env, known) = (&self.link.env, self.forwarded.current().await);
        let until = env.elapsed() + COUNTED_WITHIN;
        loop {
            let topics = described(&self.link, record.topics.clone()).await?.topics;
            let is_counted = ends
                .iter()
                .all(|(id, end)| *end <= reported(&topics, id).to.max(known.get(id).map_or(0, Account::end)));
            if is_counted || env.elapsed() >= until {
                return Ok(topics);
            }
            env.sleep(COUNT_POLL_INTERVAL).await;
        }
    }

    /// Keeps only the topics with a direct write in the last minute, and returns the quiet periods of the others.
    async fn drop_silent_topics(
        &self,
        accounts: &Accounts,
        seen: &mut ProducersObserved,
    ) -> Result<BTreeMap<String, TopicQuietPeriod>, LinkerError> {
        let now_ms = self.link.env.now_ms();
        let mut topics: BTreeMap<String, (i64, Ends)> = BTreeMap::new();
        for direct in &seen.direct {
            let id = TopicPartition::new(direct.topic.as_str(), direct.partition);
            let (last_ms, ends) = topics.entry(direct.topic.clone()).or_default();
            *last_ms = accounts
                .get(&id)
                .and_then(|account| account.written_by_ms(direct.to))
                .unwrap_or(now_ms)
                .max(*last_ms);
            ends.insert(id, direct.to);
        }
        for (topic, (last_ms, _)) in &topics {
            self.topic_writes.lock().record_direct_write(topic, *last_ms);
        }
        let remaining_ms = |last_ms: i64| u64::try_from(last_ms + QUIET_MS_MIN - now_ms).unwrap_or(0);
        seen.direct.retain(|direct| remaining_ms(topics[&direct.topic].0) > 0);
        seen.direct_remaining_ms =
            topics.values().map(|(last_ms, _)| remaining_ms(*last_ms)).max().unwrap_or(0);
        let mut periods = BTreeMap::new();
        // Sampling takes some sixty requests, which would be wasted while direct writes continue.
        if !seen.direct.is_empty() {
            return Ok(periods);
        }
        // While no producer has been redeployed, silence only shows that the producers are idle.
        let has_forwarded = accounts.values().any(|account| account.range.to > 0);
        for (topic, (since_ms, ends)) in topics {
            let length_ms = if has_forwarded {
                let sampled = self.period_ms(&topic, &ends, since_ms).await;
                sampled.map_err(LinkerError::cluster(Side::Source, "sample the direct writes"))?
            } else {
                DIRECT_WRITES_MS
            };
            periods.insert(topic, TopicQuietPeriod { since_ms, length_ms });
        }
        Ok(periods)
    }

    /// The quiet period that follows from a topic's records before `ends`, which the source had at `last_ms`.
    pub(super) async fn period_ms(&self, topic: &str, ends: &Ends, last_ms: i64) -> Result<i64, ClientError> {
        if let Some(length_ms) = self.known_period_ms(topic, last_ms) {
            return Ok(length_ms);
        }
        let length_ms = Box::pin(history(&self.link, ends, last_ms)).await?.quiet_ms(last_ms);
        self.quiet.lock().periods.insert(topic.to_owned(), (last_ms, length_ms));
        Ok(length_ms)
    }

    pub(super) fn known_period_ms(&self, topic: &str, last_ms: i64) -> Option<i64> {
        let (after_ms, length_ms) = *self.quiet.lock().periods.get(topic)?;
        (after_ms == last_ms).then_some(length_ms)
    }

    /// The last direct write of each partition, if it has no timestamp and no forwarded record shows that it
    /// is old.
    async fn undated(&self, states: &States<'_>, ends: &Ends, declared: &Ends) -> Vec<DirectWrites> {
        let (source, since_ms) = (&self.link.source.client, self.link.env.now_ms() - DIRECT_WRITES_MS);
        let (returned, mut undated) = (ends_of(&self.record()), Vec::new());
        for (id, end) in ends {
            let forwarded =
                states.get(id.topic.as_str()).and_then(|topic| topic.forwarded.get(id.partition as usize));
            let to = forwarded.filter(|forwarded| forwarded.to > 0).map_or(*end, |forwarded| forwarded.from);
            if to <= declared.get(id).max(returned.get(id)).copied().unwrap_or(0) {
                continue;
            }
            let time_at = |offset: i64| async move {
                let read = first_batch(source, id, offset, (offset + 1).min(*end)).await;
                // A batch that cannot be read cannot be dated either.
                read.map_or(Some(-1), |read| read.map(|(_, batch)| batch.max_timestamp_ms()))
            };
            if time_at(to - 1).await == Some(-1)
                && !time_at(to).await.is_some_and(|ms| (0..since_ms).contains(&ms))
            {
                undated.push(DirectWrites {
                    topic: id.topic.clone(),
                    partition: id.partition,
                    from: to - 1,
                    to,
                });
            }
        }
        undated
    }
}

impl Route<'_> {
    /// The direct writes before `ends` that fall within the longest quiet period.
    ///
    /// # Errors
    /// The source does not respond.
    pub(super) async fn link_direct(
        &self,
        states: &States<'_>,
        ends: &Ends,
        declared: &Ends,
    ) -> Result<Vec<DirectWrites>, LinkerError> {
        let ids: Vec<TopicPartition> = ends.keys().cloned().collect();
        let since_ms = self.link.env.now_ms() - DIRECT_WRITES_MS;
        let recent = offsets(&self.link.source.client, Side::Source, &ids, OffsetSpec::At(since_ms)).await?;
        let returned = ends_of(self.begun);
        let direct = ends.iter().filter_map(|(id, end)| {
            let recent = recent.get(id).copied().filter(|from| *from >= 0).unwrap_or(*end);
            // The link itself wrote the records before the last producer rollback.
            let recent = recent.max(returned.get(id).copied().unwrap_or(0));
            let topic = states.get(id.topic.as_str())?;
            let forwarded = topic.forwarded.get(usize::try_from(id.partition).ok()?)?;
            let (from, to) = unforwarded_range(*forwarded, recent..*end, since_ms)?;
            let from = from.max(declared.get(id).copied().unwrap_or(0));
            (from < to).then(|| DirectWrites { topic: id.topic.clone(), partition: id.partition, from, to })
        });
        Ok(direct.collect())
    }
}

/// The latest range of offsets that were not forwarded. It counts if it is in `recent`, whose records have
/// timestamps from `since_ms` on, or if it was written since then with older timestamps.
fn unforwarded_range(forwarded: Forwarded, recent: Range<i64>, since_ms: i64) -> Option<(i64, i64)> {
    let Range { start: recent, end } = recent;
    let Forwarded { from, to, passed_over_ms } = forwarded;
    if to == 0 {
        return (recent < end).then_some((recent, end));
    }
    if to < end {
        return Some((to, end));
    }
    if recent < from { Some((recent, from)) } else { (passed_over_ms > since_ms).then_some((from - 1, from)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_that_did_not_come_through_the_target_are_somebody_elses() {
        let forwarded = Forwarded { from: 100, to: 200, passed_over_ms: 5 };
        assert_eq!(unforwarded_range(forwarded, 150..200, 5), None);
        assert_eq!(unforwarded_range(forwarded, 100..190, 5), None);
        assert_eq!(unforwarded_range(forwarded, 50..200, 5), Some((50, 100)));
        // The record has an old timestamp, but was written recently.
        assert_eq!(unforwarded_range(forwarded, 150..200, 4), Some((99, 100)));
        assert_eq!(unforwarded_range(forwarded, 150..210, 5), Some((200, 210)));
        assert_eq!(unforwarded_range(Forwarded::default(), 9..9, 5), None);
        assert_eq!(unforwarded_range(Forwarded::default(), 5..9, 5), Some((5, 9)));
    }
}
