//! Keeps a rollback possible while the group is on the target: commits its offsets on the source, and detects
//! clients that are active there despite the fence. Each commit is journaled before it is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::Entry;
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::members::{Members, names};
use towpath_linker_groups::positions::to_committed;
use towpath_linker_groups::route::{from_wire, positions_of};
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::changes::{Change, Phase, alarm_kind};
use towpath_plans::evidence::Body;
use towpath_plans::model::format_count;
use towpath_plans::topics::identity::TopicChanges;
use towpath_plans::transition::{
    FenceHold, FinalPosition, GroupMove, GroupState, HoldKind, MoveKind, Origin, Position, Route,
    returning_offsets,
};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::private::LinkGroupState;

use super::SourceSide;
use super::fence_expiry::is_before_switch;
use crate::link::topics::linked::BOTH_SIDES;
use crate::moves::group::topic_changes::topics_of;

const STRAGGLER_FIX: &str = "stop the group's old deployment on the source, and tell its owners that records may have been processed twice";

impl SourceSide {
    /// While the route is `target`, commits the target's translated offsets on the source, so that a fence
    /// expiry redelivers only seconds of records. Skips the commit if the source has acknowledged these
    /// offsets, no client has overwritten them, and they cannot expire.
    /// `described` is the group on the target, and `on_source` the group there, if the caller has just described it.
    ///
    /// # Errors
    /// A request to either cluster fails, a topic's owning link is not running, or the service is stopping.
    pub async fn commit_back(
        &self,
        record: &GroupMove,
        described: Option<LinkGroupState>,
        on_source: Option<(Members, Vec<Position>)>,
    ) -> Result<Membership, LinkerError> {
        let Some(hold) = &record.fence else {
            return Ok(Membership::Gone("the journal records no fence".into()));
        };
        let state = match described {
            Some(state) => state,
            None => self.target.describe().await?,
        };
        if state.route.map(from_wire) != Some(Route::Target) || Safeguard::CommitBack.is_off() {
            return Ok(Membership::Present);
        }
        // Check the fence before journaling new offsets. After an expiry, the source's offsets are compared
        // with those that were journaled while the fence was in place.
        if record.verb != Some(MoveKind::Rollback)
            && let gone @ Membership::Gone(_) = self.refresh_hold(hold).await?
        {
            return Ok(gone);
        }
        if let gone @ Membership::Gone(_) = self.heartbeat(hold).await? {
            return Ok(gone);
        }
        if hold.kind() != HoldKind::Watch {
            self.at_source.holder.follow_topics(hold).await?;
        }
        let (seen, committed) = match on_source {
            Some(on_source) => on_source,
            None => tokio::try_join!(self.describe_group(), self.positions())?,
        };
        let moved = self.detect_foreign_commits(record, seen, &committed);
        let Some(state) = self.written_back(state).await? else { return Ok(Membership::Present) };
        let translated = self.positions_for_source(&state, record)?;
        let positions = self.of_linked_topics(&self.topics.known_changes(), translated.clone(), record);
        // The journal keeps only the last two commits. So a commit with an unknown outcome is repeated before
        // a third is journaled.
        let sent = self.memory.lock().sent.clone();
        if let Some(mut sent) = sent {
            let still_mirrored = Position::by_partition(&positions);
            sent.retain(|at| still_mirrored.contains_key(&at.key()));
            let changes = self.topics.observe_changes(&topics_of(&sent), &[Side::Source]).await?;
            sent.retain(|at| !changes.contains(&at.topic));
            if let gone @ Membership::Gone(_) = self.commit_as_fence(hold, sent).await? {
                return Ok(gone);
            }
        }
        // The offsets of a watched group may expire too, because it is empty.
        if !moved
            && hold.kind() != HoldKind::Watch
            && !self.at_source.may_expire_offsets()
            && self.memory.lock().acknowledged.as_ref() == Some(&positions)
        {
            return Ok(Membership::Present);
        }
        // The target forgets the offsets of a topic that it deletes, so the last commit also names topics.
        let mut topics = topics_of(&positions);
        topics.extend(topics_of(&self.journaled()[0]));
        // If a topic is re-created between this request and the commit, a later round overwrites its offsets.
        let mut changes = self.topics.known_changes();
        changes.merge(self.topics.observe_changes(&topics, BOTH_SIDES).await?);
        let positions = self.of_linked_topics(&changes, translated, record);
        self.journal_positions(&positions).await?;
        self.commit_as_fence(hold, positions).await
    }

    /// Replaces the offsets of the topics that have changed; see [`TopicChanges::for_source`].
    fn of_linked_topics(
        &self,
        changes: &TopicChanges,
        translated: Vec<Position>,
        record: &GroupMove,
    ) -> Vec<Position> {
        if changes.iter().next().is_none() {
            return translated;
        }
        let [mut earlier, _] = self.journaled();
        earlier.extend(record.cutover_finals().iter().map(FinalPosition::at_source));
        let mut positions = changes.for_source(translated, &earlier);
        positions.retain(|at| record.is_of_target(at.partition));
        positions
    }

    /// Commits offsets that are already journaled. They stay in `sent` for a retry until the source
    /// acknowledges them.
    async fn commit_as_fence(
        &self,
        hold: &FenceHold,
        positions: Vec<Position>,
    ) -> Result<Membership, LinkerError> {
        self.memory.lock().sent = Some(positions.clone());
        let membership = self.at_source.commit(hold, &to_committed(&positions)).await?;
        if membership == Membership::Present {
            let mut memory = self.memory.lock();
            memory.sent = None;
            memory.may_have_lost_commits = false;
            memory.acknowledged = Some(positions);
        }
        Ok(membership)
    }

    /// Commits the final offsets of a rollback as Towpath's member, so that the consumers resume exactly
    /// there.
    ///
    /// # Errors
    /// A request to the source fails, or the service is stopping.
    pub async fn commit_finals(
        &self,
        hold: &FenceHold,
        finals: &[FinalPosition],
    ) -> Result<Membership, LinkerError> {
        let positions: Vec<Position> = finals.iter().map(FinalPosition::at_source).collect();
        // The target is not queried, because a recorded rollback must finish without it.
        let changes = self.topics.observe_changes(&topics_of(&positions), &[Side::Source]).await?;
        let positions = changes.for_source(positions, &[]);
        self.journal_positions(&positions).await?;
        self.at_source.commit(hold, &to_committed(&positions)).await
    }

    /// Journals the offsets that the fence member is about to commit, if they have changed.
    async fn journal_positions(&self, positions: &[Position]) -> Result<(), LinkerError> {
        if self.journaled()[0] == positions {
            return Ok(());
        }
        let (family, group) = (self.link.family().to_owned(), self.group.name.clone());
        self.journal.append(Entry::SourcePositions { family, group, positions: positions.to_vec() }).await
    }

    /// See [`HoldKind::Watch`].
    pub fn is_watched(&self) -> bool {
        self.journal.with_record(GroupMove::hold_kind) == Some(HoldKind::Watch)
    }

    /// Whether a client has recently committed offsets of the watched group.
    pub fn has_old_deployment(&self) -> bool {
        let at = self.memory.lock().old_deployment_at;
        let lasts = Duration::from_millis(AlarmKind::JobOnInactiveSide.lasts_ms());
        at.is_some_and(|at| self.link.env.elapsed() < at + lasts) && self.is_watched()
    }

    /// Whether the group has not advanced since the service last committed its offsets on the source.
    pub fn is_own_commit(&self, committed: &[Position]) -> bool {
        let [last, _] = self.journaled();
        let last = Position::by_partition(&last);
        let has_advanced = |at: &Position| last.get(&at.key()).is_some_and(|own| own.offset != at.offset);
        !last.is_empty() && !committed.iter().any(has_advanced)
    }

    /// The fence member's last two journaled commits, newest first.
    fn journaled(&self) -> [Vec<Position>; 2] {
        let (family, group) = (self.link.family(), self.group.name.as_str());
        let found = self.link.journal.with(|recorded| {
            recorded.families.get(family).and_then(|family| family.source_positions.get(group)).cloned()
        });
        found.unwrap_or_default()
    }

    /// The partitions of a moved group in which the source is known to have had a committed offset. The last
    /// journaled commit may not have reached the source, but the one before it has.
    pub(super) fn partitions_with_offset(&self, record: &GroupMove) -> BTreeSet<TopicPartition> {
        let [_, mut known] = self.journaled();
        let finals = record.cutover_finals();
        known.extend(finals.iter().filter(|at| at.origin == Origin::Committed).map(FinalPosition::at_source));
        known.retain(|at| at.offset >= 0);
        known.into_iter().map(|at| TopicPartition::new(at.topic, at.partition)).collect()
    }

    /// After a restart, marks the last journaled commit for a retry, because it may not have reached the
    /// source.
    pub fn doubt_last_commit(&self, record: &GroupMove) {
        let [last, _] = self.journaled();
        let committed = record.finals.iter().filter(|at| at.origin == Origin::Committed);
        let by_partition = Position::by_partition(&last);
        let before_this_move = committed.into_iter().any(|at| {
            let found = by_partition.get(&(at.topic.as_str(), at.partition));
            found.is_none_or(|found| found.offset < at.source_offset)
        });
        if record.state == GroupState::OnTarget && !before_this_move {
            self.memory.lock().sent = Some(last);
        }
    }

    /// Translates the target's committed offsets; see [`returning_offsets`].
    fn positions_for_source(
        &self,
        state: &LinkGroupState,
        record: &GroupMove,
    ) -> Result<Vec<Position>, LinkerError> {
        let mut positions = positions_of(state);
        positions.retain(|at| record.is_of_target(at.partition));
        let log_start = |topic: &str, partition| self.topics.target_log_start(topic, partition);
        let mut returning = returning_offsets(record, self.group.uncommitted, positions, log_start);
        // An offset that the source already has must stay current.
        let [journaled, _] = self.journaled();
        let journaled = Position::by_partition(&journaled);
        returning.withheld.retain(|at| journaled.get(&at.key()).is_some_and(|own| own.offset >= 0));
        let mut positions = [returning.copied, returning.added, returning.withheld].concat();
        for at in &positions {
            // If the offset were omitted, the old one would later look like another client's commit.
            if self.topics.waits_for_owning_link(&TopicPartition::new(at.topic.clone(), at.partition)) {
                return Err(self.topics.not_mirrored_error(&at.topic));
            }
        }
        let committed = Position::by_partition(&positions);
        self.findings.retain_untranslated(Side::Target, |id| {
            committed.contains_key(&(id.topic.as_str(), id.partition))
        });
        positions.retain_mut(|at| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let mirrored = self.topics.placed(&id).is_some();
            let there = mirrored.then(|| self.topics.translate_for_sync(Side::Target, &id, at.offset));
            let there = there.and_then(|there| self.findings.counterpart(&id, there));
            let Some(there) = there else { return false };
            at.metadata = self.topics.metadata_for_sync(Side::Target, at, there);
            at.offset = there;
            true
        });
        positions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(positions)
    }

    /// Reports clients that are active on the source despite the fence. Returns whether another client has
    /// committed an offset.
    fn detect_foreign_commits(&self, record: &GroupMove, mut seen: Members, now: &[Position]) -> bool {
        self.remember_copies(now);
        let is_held = record.fence.as_ref().is_some_and(FenceHold::admits_members);
        if is_held {
            // Held members are expected. If one commits nevertheless, the offsets reveal it.
            seen.live.clear();
        }
        let moved = self.foreign_commits(record, now);
        if seen.live.is_empty() && moved.is_empty() {
            return false;
        }
        if self.is_watched() {
            self.memory.lock().old_deployment_at = Some(self.link.env.elapsed());
            return true;
        }
        let commits = self.report_foreign_commits(&moved, &seen.live);
        let mut causes = Vec::new();
        if !seen.live.is_empty() {
            causes
                .push(format!("the group has members on the source despite the fence{}", names(&seen.live)));
        }
        causes.extend(commits.first().cloned());
        if commits.len() > 1 {
            causes.push(format!("the evidence lists {}", format_count(commits.len() - 1, "other partition")));
        }
        if !causes.is_empty() {
            let kind = alarm_kind(Change::OffsetsAltered, Side::Source, Phase::GroupsMoved);
            let alarm = Alarm::new(kind, causes.join("; "), STRAGGLER_FIX);
            let hosts = seen.live.iter().map(|member| &member.client_host);
            self.findings.raise(alarm.of_cluster(&self.link.source.name).with_hosts(hosts));
        }
        for commit in commits {
            tracing::warn!(family = self.link.family(), group = self.group.name, "{commit}");
        }
        !moved.is_empty()
    }

    /// Records other clients' commits on the source in the evidence. Returns a message with the affected offset
    /// range for each commit that is new.
    pub(super) fn report_foreign_commits(
        &self,
        moved: &[(Position, i64)],
        live: &[GroupMember],
    ) -> Vec<String> {
        let members: Vec<_> = live.iter().map(|member| self.trace(member)).collect();
        let (mut texts, mut bodies) = (Vec::new(), Vec::new());
        for (at, expected) in moved {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            if !self.memory.lock().record_foreign_commit(&id, at.offset) {
                continue;
            }
            let (from, to) = (at.offset.min(*expected), at.offset.max(*expected));
            let text = format!(
                "{id}: a client committed offset {} on the source despite the fence (expected {expected}): offsets \
                 {from} to {to} may be processed on both clusters, or on neither",
                at.offset
            );
            texts.push(text);
            bodies.push(Body::Straggler {
                group: self.group.name.clone(),
                topic: at.topic.clone(),
                partition: at.partition,
                expected: *expected,
                seen: at.offset,
                members: members.clone(),
            });
        }
        self.findings.keep_evidence(None, bodies);
        texts
    }

    /// The offsets that another client has committed, each with the latest expected offset.
    pub(super) fn foreign_commits(&self, record: &GroupMove, now: &[Position]) -> Vec<(Position, i64)> {
        let mut commits = changed(&self.expected_at_source(record), now);
        if self.memory.lock().may_have_lost_commits {
            commits.retain(|(at, expected)| at.offset > *expected);
        }
        commits
    }

    /// For each partition, the offsets that Towpath may have left on the source. Any other offset is another
    /// client's commit.
    fn expected_at_source(&self, record: &GroupMove) -> BTreeMap<TopicPartition, Vec<i64>> {
        let mut expected: BTreeMap<TopicPartition, Vec<i64>> = BTreeMap::new();
        let finals: Vec<Position> = record.finals.iter().map(FinalPosition::at_source).collect();
        let [last, before] = self.journaled();
        // Before the switch of a cutover, the journaled commits belong to an earlier attempt.
        let committed = if is_before_switch(record) { Vec::new() } else { [before, last].concat() };
        let known = finals.iter().chain(&committed);
        for at in known.filter(|at| record.is_withheld(at.partition)) {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            expected.entry(id).or_default().push(at.offset);
        }
        expected
    }
}

/// The committed offsets that are not among the `expected` ones, each with the latest expected offset.
fn changed(expected: &BTreeMap<TopicPartition, Vec<i64>>, now: &[Position]) -> Vec<(Position, i64)> {
    let mut changed = Vec::new();
    for at in now {
        let id = TopicPartition::new(at.topic.clone(), at.partition);
        // Towpath does not track partitions that never moved with the group.
        let Some(known) = expected.get(&id) else { continue };
        if !known.contains(&at.offset) {
            changed.push((at.clone(), known.last().copied().unwrap_or(-1)));
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(partition: i32, offset: i64) -> Position {
        Position { topic: "views".into(), partition, offset, metadata: None }
    }

    #[test]
    fn a_commit_that_is_none_of_ours_is_a_movement_and_others_are_not() {
        let at = |partition| TopicPartition::new("views", partition);
        let expected = BTreeMap::from([(at(0), vec![10, 20]), (at(1), vec![5])]);
        assert!(changed(&expected, &[position(0, 10), position(1, 5), position(7, 99)]).is_empty());
        assert!(changed(&expected, &[position(0, 20)]).is_empty());
        assert_eq!(changed(&expected, &[position(0, 21), position(1, 5)]), [(position(0, 21), 20)]);
    }
}
