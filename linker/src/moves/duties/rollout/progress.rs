//! Follows the commits of each partition, and reports the partitions that members on the target no longer commit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::text::named;
use towpath_linker_mirror::partition::replicator::Replicator;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix};
use towpath_plans::model::format_rounded;
use towpath_plans::rollout::{
    CommittedTopic, Member, PartitionProgress, ProgressPoll, TOPIC_DROPPED_AFTER, TopicProgress,
    WaitingPartition,
};
use towpath_plans::starvation::{RecordSearch, SearchResult};
use towpath_plans::transition::{GroupMove, GroupState, MoveKind, Position};
use towpath_wire::client::TopicPartition;

use super::RolloutWatch;
use crate::moves::group::progress::consuming_side;
use crate::moves::observe::record_search::{find_record, run};

/// The searches of one round. They bypass the bandwidth budget.
const SEARCHES_MAX: usize = 64;

/// The group's mirrored partitions by topic, on a side that is active for them.
pub(super) type Partitions = BTreeMap<String, BTreeMap<i32, PartitionProgress>>;

impl RolloutWatch {
    /// The partitions that the group consumes on `side`, in the topics that have some of these `committed` offsets.
    pub(super) fn partitions_on(&self, side: Side, record: &GroupMove, committed: &[Position]) -> Partitions {
        let is_on_target = consuming_side(record) == Some(Side::Target);
        let mut finals = BTreeMap::new();
        if record.state == GroupState::OnTarget && side == Side::Target {
            for at in record.cutover_finals() {
                finals.insert(TopicPartition::new(at.topic, at.partition), at.target_offset);
            }
        }
        let offsets = Position::by_partition(committed);
        let mut topics = Partitions::new();
        for topic in BTreeSet::from_iter(committed.iter().map(|at| at.topic.as_str())) {
            for index in 0.. {
                let id = TopicPartition::new(topic, index);
                let Some(placed) = self.topics.placed(&id) else { break };
                let active =
                    if is_on_target && record.is_of_target(index) { Side::Target } else { Side::Source };
                if active != side {
                    continue;
                }
                let committed =
                    offsets.get(&(topic, index)).map(|at| at.offset).filter(|offset| *offset >= 0);
                let partition = PartitionProgress {
                    committed,
                    end: placed.replicator.positions().of(side).end,
                    has_lag: committed
                        .is_some_and(|offset| has_records_from(&placed.replicator, side, offset)),
                    is_unchanged_since_move: finals.get(&id).is_some_and(|at| *at == committed.unwrap_or(-1)),
                };
                topics.entry(topic.to_owned()).or_default().insert(index, partition);
            }
        }
        topics
    }

    /// Summarizes the [`RolloutWatch::partitions_on`] a side.
    pub(super) fn committed_topics(
        &self,
        side: Side,
        record: &GroupMove,
        topics: &Partitions,
    ) -> BTreeMap<(Side, String), CommittedTopic> {
        let has_moved_recently = side == Side::Target
            && record.state == GroupState::OnTarget
            && self.time_in_state(record) < TOPIC_DROPPED_AFTER;
        let has_advanced = |it: &PartitionProgress| it.committed.is_some() && !it.is_unchanged_since_move;
        let mut committed = BTreeMap::new();
        for (name, partitions) in topics {
            let topic = CommittedTopic {
                has_lag: partitions.values().any(|it| it.has_lag),
                has_advanced_since_move: has_moved_recently && partitions.values().any(has_advanced),
            };
            committed.insert((side, name.clone()), topic);
        }
        committed
    }

    /// `members` and `partitions` are those of the `side` on which the group consumes.
    pub(super) fn progress_poll(
        &self,
        record: &GroupMove,
        side: Side,
        members: &[Member],
        partitions: Partitions,
    ) -> ProgressPoll {
        let mut committed =
            partitions.values().flat_map(BTreeMap::values).filter(|it| it.committed.is_some());
        let is_unchanged = committed.all(|it| it.is_unchanged_since_move);
        let mut topics = BTreeMap::new();
        for (name, partitions) in partitions {
            topics.insert(name, TopicProgress { member_ids: BTreeSet::new(), partitions });
        }
        let mut hidden_member_ids = BTreeSet::new();
        for Member { member_id, subscription, .. } in members {
            if subscription.is_incomplete() {
                hidden_member_ids.insert(member_id.clone());
            }
            for name in &subscription.topics {
                if let Some(topic) = topics.get_mut(name) {
                    topic.member_ids.insert(member_id.clone());
                }
            }
        }
        ProgressPoll {
            at: self.link.env.elapsed(),
            side,
            topics,
            has_members: !members.is_empty(),
            hidden_member_ids,
            uses_target: side == Side::Target || members.iter().any(|member| member.is_forwarded),
            unchanged_since_move: if is_unchanged { self.time_in_state(record) } else { Duration::ZERO },
        }
    }

    fn time_in_state(&self, record: &GroupMove) -> Duration {
        Duration::from_millis(u64::try_from(self.link.env.now_ms() - record.since_ms).unwrap_or(0))
    }

    /// Reads the offsets that have waited long for a commit, to learn whether they are records.
    pub(in crate::moves::duties) async fn search_waiting_offsets(&self) {
        let Some(side) = self.journal.with_record(consuming_side) else { return };
        let soak_limit = if self.link.plan.waves.is_default() { None } else { Some(self.freshness_max()) };
        let mut due = self.polls.lock().stall.searches_due(soak_limit);
        due.truncate(SEARCHES_MAX);
        let mut searches = Vec::new();
        for (index, waiting) in due.iter().enumerate() {
            let client = self.cluster(side).client.clone();
            let id = TopicPartition::new(waiting.topic.as_str(), waiting.partition);
            // Retention may have deleted the committed offset, and kept later records.
            let log_start = self.topics.placed(&id).map_or(0, |it| it.replicator.positions().of(side).start);
            let search = RecordSearch::of_offsets(waiting.offsets.start.max(log_start)..waiting.offsets.end);
            searches.push(async move { (index, find_record(&client, &id, search, &[]).await) }.boxed());
        }
        let mut results = BTreeMap::from_iter(run(searches).await);
        let stall = &mut self.polls.lock().stall;
        for (index, waiting) in due.iter().enumerate() {
            let result = results.remove(&index).and_then(Result::ok);
            stall.record_search(waiting, result.unwrap_or(SearchResult::Failed));
        }
    }

    pub(super) fn freshness_max(&self) -> Duration {
        Duration::from_millis(self.group.freshness_max_ms)
    }

    /// The partitions whose records have waited for a commit for longer than `freshness_max`.
    pub fn overdue_partitions(&self) -> Vec<WaitingPartition> {
        self.polls.lock().stall.overdue(self.freshness_max())
    }

    /// # Errors
    /// The group has not shown that it works on the target.
    pub fn check_progress(&self) -> Result<(), LinkerError> {
        if let Some(alarm) = self.stalled_alarm() {
            return Err(LinkerError::refused(alarm.headline(), alarm.fix.to_string()));
        }
        let lacking = self.polls.lock().stall.lacking_first_commit(self.freshness_max());
        if lacking.is_empty() {
            return Ok(());
        }
        Err(LinkerError::refused(
            format!(
                "group {} has committed nothing since its cutover in {}, although records wait",
                self.group.name,
                partition_names(&lacking)
            ),
            format!(
                "wait for its first commit there, and check the logs of its consumers; if they commit only after a \
                 number of records or a long time, raise groups[{}].freshness_max",
                self.group.name
            ),
        ))
    }

    /// The alarm of a group whose members use the target, and no longer commit some partition.
    pub fn stalled_alarm(&self) -> Option<Alarm> {
        let stalled = self.polls.lock().stall.stalled(self.freshness_max());
        let oldest = stalled.iter().max_by_key(|it| it.waited)?;
        let waited = stalled.iter().map(|it| it.waited).min()?;
        let (name, source) = (&self.group.name, &self.link.source);
        let cause = format!(
            "the group has had members through {}, but has committed nothing in {} for {}, although records wait",
            self.link.target.name,
            partition_names(&stalled),
            format_rounded(waited.as_millis() as u64)
        );
        let advice = format!(
            "check the logs of its consumers, or raise groups[{name}].freshness_max if it commits less often; to return \
             to {}, start them with bootstrap.servers={}",
            source.name,
            source.config.bootstrap.join(",")
        );
        let fix = if self.journal.with_record(consuming_side) == Some(Side::Target) {
            Fix::with(self.move_command(MoveKind::Rollback), |command| format!("{advice}, and run {command}"))
        } else {
            Fix::from(advice)
        };
        // After a restart of the service, only a commit in the subject's partition ends the alarm.
        let alarm = Alarm::new(AlarmKind::GroupStalled, cause, fix).of_group(name);
        Some(alarm.of_partition(&oldest.topic, oldest.partition))
    }
}

fn partition_names(partitions: &[WaitingPartition]) -> String {
    let names = Vec::from_iter(partitions.iter().map(|it| format!("{}-{}", it.topic, it.partition)));
    named(&Vec::from_iter(names.iter().map(String::as_str)))
}

/// Whether a consumer at this committed offset has anything to process. A consumer does not commit while
/// producers only abort their transactions.
pub(super) fn has_records_from(replicator: &Replicator, side: Side, offset: i64) -> bool {
    let positions = replicator.positions();
    let rest = offset..positions.of(side).end;
    // A transaction marker may be the only offset after the last record.
    if offset < 0 || rest.end <= offset + 1 {
        return false;
    }
    let Some(mapping) = replicator.mapping() else { return true };
    let mapping = mapping.lock();
    let is_read_by_mirror = side == positions.direction.origin() && offset >= mapping.start()[side];
    let has_copies = mapping.crossings().iter().any(|crossing| crossing.offsets[side].end > offset);
    !is_read_by_mirror || has_copies || mapping.unmapped(side, rest.clone()).first() != Some(&rest)
}
