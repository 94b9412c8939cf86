//! Finds the last commit of each group in `__consumer_offsets`. No API reports when a group committed, or
//! that a transaction did.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use towpath_acl::Operation::Read;
use towpath_plans::discovery::InventorySection;
use towpath_plans::gates::Resource;
use towpath_wire::batch::Batch;
use towpath_wire::client::admin::{CommitRecord, OFFSETS_TOPIC, OffsetSpec, list_offset, read_batches};
use towpath_wire::client::{ClientError, TopicPartition};

use super::Scan;
use super::gaps::Need;
use super::groups::{Group, Groups};
use super::topics::Topics;
use crate::sampling::records_of;

/// Active groups have committed in the last offsets of their partition.
const TAIL_OFFSETS: i64 = 5_000;
/// Of up to 1 MB each, for the tail and again for the head, where compaction collects the commits of idle
/// groups.
const FETCHES_MAX: usize = 2;

const COMMITS: Need = Need {
    section: InventorySection::Commits,
    what: "the time and the producer of each group's last commit",
    operation: Read,
};

/// What one part of the log has of a group.
#[derive(Default)]
struct Commits {
    latest_ms: i64,
    /// The producer ID of the latest commit, if that was transactional.
    committer: Option<i64>,
    /// The partitions whose current committed offset was found, if the group is idle.
    current: BTreeSet<TopicPartition>,
    intervals: Intervals,
}

/// The times between two commits of the same partition. Members commit in turns, so the group as a whole
/// commits more often than any member finishes a batch.
#[derive(Default)]
struct Intervals {
    latest_ms: BTreeMap<TopicPartition, i64>,
    lengths_ms: Vec<u64>,
}

impl Intervals {
    fn add(&mut self, id: TopicPartition, at_ms: i64) {
        if let Some(before_ms) = self.latest_ms.insert(id, at_ms) {
            self.lengths_ms.push(at_ms.abs_diff(before_ms));
        }
    }

    /// The maximum would be an outage, and the median would miss the batches of a client that commits each
    /// offset twice.
    fn upper_quartile_ms(mut self) -> Option<u64> {
        self.lengths_ms.sort_unstable();
        self.lengths_ms.get(self.lengths_ms.len() * 3 / 4).copied()
    }
}

/// Committed batches, and whether they reach the end of the range that was requested.
pub(super) struct LogPart {
    pub batches: Vec<Batch>,
    pub is_whole: bool,
}

impl Scan<'_> {
    pub(super) async fn find_last_commits(&mut self, topics: &Topics, groups: &mut Groups) {
        let resource = || Resource::Topic(OFFSETS_TOPIC.into());
        // A cluster with a group has the topic, so Metadata has omitted it.
        let Some(topic) = topics.get(OFFSETS_TOPIC).filter(|topic| topic.allowed.may(Read)) else {
            if !groups.is_empty() {
                self.gaps.denied(COMMITS, resource());
            }
            return;
        };
        // Every partition is searched, because Apache Kafka and the bundled broker assign a group to
        // different ones.
        for is_tail in [true, false] {
            for (done, (&index, partition)) in topic.partitions.iter().enumerate() {
                let (Some(start), Some(end)) = (partition.start, partition.end.latest()) else { continue };
                if !is_tail && !groups.values().any(Group::lacks_idle_time) {
                    return;
                }
                let (log, tail) = (TopicPartition::new(OFFSETS_TOPIC, index), start.max(end - TAIL_OFFSETS));
                let offsets = if is_tail { tail..end } else { start..tail };
                let progress = ("reading last commits", done, topic.partitions.len());
                match self.read_log(&log, offsets, FETCHES_MAX, progress).await {
                    Ok(part) => record_commits(part, is_tail, groups),
                    Err(error) => self.gaps.failed(COMMITS, resource(), &error),
                }
            }
        }
    }

    /// Reads the committed batches of `offsets`, with at most `fetches_max` requests.
    pub(super) async fn read_log(
        &mut self,
        log: &TopicPartition,
        mut offsets: Range<i64>,
        fetches_max: usize,
        (step, done, total): (&'static str, usize, usize),
    ) -> Result<LogPart, ClientError> {
        let (mut batches, mut next) = (Vec::new(), offsets.start);
        if !offsets.is_empty() {
            self.pace.may_fetch()?;
            self.pace.next(step, done, total).await;
            // A read_committed fetch returns nothing beyond the first open transaction.
            let stable = list_offset(self.client, log, OffsetSpec::ReadCommittedLatest).await?.offset;
            offsets.end = offsets.end.min(stable);
        }
        for _ in 0..fetches_max {
            if next >= offsets.end {
                break;
            }
            self.pace.next(step, done, total).await;
            self.pace.may_fetch()?;
            let Some(read) = read_batches(self.client, log, next..offsets.end, true).await? else {
                return Ok(LogPart { batches, is_whole: true });
            };
            self.pace.fetched(read.records.len());
            next = read.next_offset();
            batches.extend(read.into_committed());
        }
        Ok(LogPart { batches, is_whole: next >= offsets.end })
    }
}

impl Group {
    fn lacks_idle_time(&self) -> bool {
        !self.idle_at.is_empty() && self.facts.idle_since_ms.is_none()
    }
}

fn record_commits(part: LogPart, is_tail: bool, groups: &mut Groups) {
    for (name, commits) in commits_in(part.batches, groups) {
        let Some(group) = groups.get_mut(&name) else { continue };
        if is_tail {
            group.facts.commit_interval_ms = commits.intervals.upper_quartile_ms();
        }
        // Otherwise a later commit may be in the part of the log that was not read.
        let is_last = (is_tail && part.is_whole) || commits.current.len() == group.idle_at.len();
        if group.lacks_idle_time() && is_last {
            (group.facts.idle_since_ms, group.committer) = (Some(commits.latest_ms), commits.committer);
        } else if is_tail {
            group.committer = commits.committer;
        }
    }
}

fn commits_in(batches: Vec<Batch>, groups: &Groups) -> BTreeMap<String, Commits> {
    let mut found: BTreeMap<String, Commits> = BTreeMap::new();
    for batch in batches {
        let committer = batch.is_transactional().then(|| batch.producer_id());
        for record in records_of(std::iter::once(batch)) {
            let Some(CommitRecord { group: name, id, offset: Some(offset) }) = CommitRecord::parse(&record)
            else {
                continue;
            };
            let Some(group) = groups.get(name) else { continue };
            let commits = found.entry(name.to_owned()).or_default();
            (commits.latest_ms, commits.committer) = (record.timestamp_ms, committer);
            commits.intervals.add(id.clone(), record.timestamp_ms);
            if group.idle_at.get(&id) == Some(&offset) {
                commits.current.insert(id);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_interval_is_that_of_one_member_and_ignores_an_outage() {
        let mut intervals = Intervals::default();
        for second in [0, 40, 80, 120, 160, 3_000] {
            intervals.add(TopicPartition::new("views", 0), second * 1_000);
            intervals.add(TopicPartition::new("views", 1), (second + 20) * 1_000);
        }
        assert_eq!(intervals.upper_quartile_ms(), Some(40_000));
        assert_eq!(Intervals::default().upper_quartile_ms(), None);
    }
}
