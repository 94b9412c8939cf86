//! Takes over Towpath's group member after a restart, and evaluates what happened on the source if the fence
//! expired.

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::lost_marker::has_marker;
use towpath_linker_groups::members::names;
use towpath_linker_groups::positions::{committed_bounds, ends};
use towpath_linker_groups::route::positions_of;
use towpath_plans::commit_metadata::MetadataKind;
use towpath_plans::evidence::Body;
use towpath_plans::model::{FenceMode, format_count};
use towpath_plans::transition::{
    Event, FenceHold, FinalPosition, GroupMove, GroupState, MoveKind, PartitionBounds, Position,
};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::GroupMember;

use super::lease::relies_on_hold;
use super::{Fenced, SourceSide};
use crate::moves::run::{Run, StepError};

/// A period in which the group may not have been fenced on the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceExpiry {
    /// When the old fence was last confirmed, in milliseconds since the epoch.
    from_ms: i64,
    /// When the new fence was confirmed, in milliseconds since the epoch.
    to_ms: i64,
    /// Whether another client committed meanwhile.
    moved: bool,
    /// The maximum number of records that may have been delivered twice.
    pub repeated_max: u64,
    /// What the group need not consume again on the target.
    pub consumed: Vec<ConsumedRange>,
}

/// The offsets of one partition that a moved group's members have consumed on the source during an expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRange {
    /// The offset that Towpath had committed last, at which the members resumed.
    pub start: i64,
    /// Their last commit.
    pub end: Position,
}

impl ConsumedRange {
    pub fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.end.topic.as_str(), self.end.partition)
    }
}

impl SourceSide {
    /// Takes over the journaled membership. If the source no longer accepts it, the fence has expired: the
    /// group is fenced again, and its offsets are compared with Towpath's last commits. A superseded service
    /// evicts no member. Returns the resulting event, and the expiry if there was one.
    ///
    /// # Errors
    /// A request to the source fails, the mirror has not reached the group's offsets, or the service is
    /// stopping.
    pub async fn adopt(
        &self,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<(Event, Option<FenceExpiry>), LinkerError> {
        if let Some(failed_over) = self.pending_failover() {
            return Ok((Box::pin(self.hold_after_failover(run, record, &failed_over)).await?, None));
        }
        let why = match &record.fence {
            Some(hold) => match self.heartbeat(hold).await? {
                Membership::Present => return Ok((Event::FenceAdopted { hold: hold.clone() }, None)),
                Membership::Gone(why) => why,
            },
            None => "the journal records no fence".to_owned(),
        };
        if let Some(hold) = &record.fence
            && has_marker(&self.link.source.client, &self.group.name, hold).await?
        {
            run.step("a previous service released the group on the source; the group stays there");
            let lost = Event::TargetLost {
                actor: record.actor.clone(),
                reason: "the target was lost, according to a marker on the source".into(),
                repeated: Vec::new(),
            };
            return Ok((lost, None));
        }
        run.step(format!("the fence on the source expired: {why}"));
        self.memory.lock().forget_commits();
        self.journal.prove_ownership(record).await?;
        let known = run.evictions.by_fence().len();
        // Evict regardless of the plan's `fence`, because only one side may consume.
        let fenced = self.fence(run, record, FenceMode::Evict).await;
        // If fencing has failed, the next attempt no longer finds these members.
        let evicted = run.evictions.by_fence()[known..].to_vec();
        if !evicted.is_empty() {
            run.add_alarms([consumed_during_expiry(&evicted)]);
            self.memory.lock().evicted.clone_from(&evicted);
        }
        let Fenced { hold, held: mut members } = match fenced {
            Ok(fenced) => fenced,
            Err(StepError::Interrupted(interrupt)) => return Ok((interrupt.event(), None)),
            Err(StepError::Failed(error)) => return Err(error),
        };
        members.extend(self.memory.lock().evicted.clone());
        // A pending transaction's first commit in a partition matters only before the switch.
        let may_commit_in = if is_before_switch(record) { self.topics.may_commit_in() } else { Vec::new() };
        let now = self.settled_positions(record, &may_commit_in).await?;
        let foreign_commits = self.foreign_commits(record, &now);
        // A commit that was reported before the expiry was detected may no longer show in the offsets.
        let reported = self.memory.lock().moved;
        self.report_foreign_commits(&foreign_commits, &evicted);
        if is_before_switch(record) {
            self.extend_lease(&hold, self.link.env.elapsed());
            let moving: Vec<Position> = now.iter().filter(|at| record.moves(at.partition)).cloned().collect();
            self.check_mirror_reached(&moving).await?;
        }
        let moved = self.updated_finals(record, &now, !foreign_commits.is_empty())?;
        let from_ms = {
            let mut memory = self.memory.lock();
            let from_ms = memory.heartbeat_ms;
            memory.confirm_fence(hold.since_ms);
            from_ms
        };
        let expiry = FenceExpiry {
            from_ms: from_ms.or(record.fence.as_ref().map(|hold| hold.since_ms)).unwrap_or(record.since_ms),
            to_ms: hold.since_ms,
            moved: reported || moved.is_some(),
            repeated_max: self.repeated_max(record, &now, &foreign_commits).await,
            consumed: self.consumed_ranges(record, &members, &foreign_commits),
        };
        Ok((Event::FenceLapsed { hold, moved }, Some(expiry)))
    }

    /// The commits that prove consumption. `members` were in the group when the expiry ended.
    fn consumed_ranges(
        &self,
        record: &GroupMove,
        members: &[GroupMember],
        foreign_commits: &[(Position, i64)],
    ) -> Vec<ConsumedRange> {
        let stays_on_target = match record.state {
            GroupState::OnTarget => true,
            GroupState::Verifying => record.verb == Some(MoveKind::Cutover),
            GroupState::Undoing => record.verb == Some(MoveKind::Rollback),
            _ => false,
        };
        // The state on the target would lack the skipped records.
        let is_stateless = self.group.is_ordinary() && members.iter().all(|member| member.streams.is_none());
        // The offsets of an empty group may have been reset with a tool.
        if members.is_empty() || !is_stateless || !stays_on_target || !relies_on_hold(record) {
            return Vec::new();
        }
        // Without a committed offset, the members began wherever `auto.offset.reset` put them.
        let had_offset = self.partitions_with_offset(record);
        let ranges =
            foreign_commits.iter().map(|(at, start)| ConsumedRange { start: *start, end: at.clone() });
        ranges
            .filter(|range| (0..range.end.offset).contains(&range.start))
            .filter(|range| had_offset.contains(&range.partition()))
            .collect()
    }

    /// Finds the expiry of a fence that a move is about to release: that of an undone first cutover, or of a
    /// rollback after its commit. The group has resumed at its own offsets, so this expiry redelivers nothing.
    ///
    /// # Errors
    /// A request to the source fails.
    pub async fn expiry_before_release(
        &self,
        record: &GroupMove,
        hold: &FenceHold,
    ) -> Result<Option<FenceExpiry>, LinkerError> {
        let (known_ms, known_offsets) = match record.state {
            GroupState::Undoing => (hold.since_ms, record.before.clone()),
            GroupState::Committed => {
                (record.since_ms, record.finals.iter().map(FinalPosition::at_source).collect())
            }
            _ => return Ok(None),
        };
        let (heartbeat_ms, is_gone) = {
            let memory = self.memory.lock();
            (memory.heartbeat_ms, memory.is_fence_gone)
        };
        let from_ms = known_ms.max(heartbeat_ms.unwrap_or(0));
        let to_ms = self.link.env.now_ms();
        // The fence is also gone if an earlier attempt has released it, and an ordinary release must not
        // prolong the pause with another request.
        let is_overdue =
            hold.session_timeout_ms.is_some_and(|timeout_ms| to_ms.abs_diff(from_ms) >= timeout_ms);
        if !(is_gone || is_overdue) || self.check_membership(hold).await? == Membership::Present {
            return Ok(None);
        }
        let now = self.positions().await?;
        let moved = now.iter().any(|at| record.moves(at.partition) && !at.is_among(&known_offsets));
        // A retry of the release must not report this expiry again.
        self.memory.lock().confirm_fence(to_ms);
        Ok(Some(FenceExpiry { from_ms, to_ms, moved, repeated_max: 0, consumed: Vec::new() }))
    }

    /// Computes the field `moved` of [`Event::FenceLapsed`] from the source's current offsets.
    fn updated_finals(
        &self,
        record: &GroupMove,
        now: &[Position],
        has_foreign_commit: bool,
    ) -> Result<Option<Vec<FinalPosition>>, LinkerError> {
        if !is_before_switch(record) {
            // No new final offsets are needed. Either the target's offsets are authoritative, or a rollback
            // keeps the source's.
            return Ok(has_foreign_commit.then(Vec::new));
        }
        let mirrored = |at: &&Position| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            record.moves(at.partition) && self.topics.placed(&id).is_some()
        };
        let is_final = |at: &Position| record.finals.iter().any(|f| f.at_source().is_of_same(at));
        // A first commit in a partition also changes the final offsets.
        if !has_foreign_commit && now.iter().filter(mirrored).all(is_final) {
            return Ok(None);
        }
        let bounds: Vec<PartitionBounds> = now.iter().filter(mirrored).map(committed_bounds).collect();
        let finals = self.topics.finals(&self.group, MoveKind::Cutover, &bounds, now, None);
        let mut finals = finals.map_err(|problem| LinkerError::Answer {
            side: Side::Source,
            problem,
            fix: "wait until the mirror has caught up; the service retries automatically".into(),
        })?;
        // The other partitions keep their recorded final offsets.
        let is_committed = |at: &&FinalPosition| {
            record.moves(at.partition) && now.iter().any(|now| now.is_of_same(&at.at_source()))
        };
        finals.extend(record.finals.iter().filter(|at| !is_committed(at)).cloned());
        Ok(Some(finals))
    }

    /// Checks that the mirror has reached the group's committed offsets, or the source's end offsets. The
    /// group may have advanced during a fence expiry, and no drain follows the expiry.
    ///
    /// # Errors
    /// The mirror is behind, or has halted.
    async fn check_mirror_reached(&self, committed: &[Position]) -> Result<(), LinkerError> {
        let ahead = committed.iter().filter_map(|at| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let held = self.topics.placed(&id)?.replicator.positions();
            (at.offset > held.mirrored_to(Side::Source)).then_some(id)
        });
        let ahead: Vec<TopicPartition> = ahead.collect();
        let ends = ends(&self.link.source.client, Side::Source, &ahead).await?;
        for (owning_link, ends) in self.topics.by_owning_link(&ends)? {
            if let Some(behind) = owning_link.link.mirror.behind(Side::Source, &ends)? {
                return Err(LinkerError::refused(
                    format!(
                        "the group resumed consuming on the source, and the mirror of {behind} has not reached its \
                         committed offset yet"
                    ),
                    "wait until the mirror has caught up; the service retries automatically",
                ));
            }
        }
        Ok(())
    }

    /// The maximum number of records that both sides may have delivered: from the source's offset at the time
    /// of the expiry to the higher of both sides' current offsets.
    async fn repeated_max(
        &self,
        record: &GroupMove,
        now: &[Position],
        foreign_commits: &[(Position, i64)],
    ) -> u64 {
        let committed_on_target = self.target.describe().await.ok().map(|state| positions_of(&state));
        let mut repeated = 0;
        for at in now.iter().filter(|at| record.is_withheld(at.partition)) {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let Some(placed) = self.topics.placed(&id) else { continue };
            let same = |other: &Position| other.is_of_same(at);
            let translated = match &committed_on_target {
                Some(offsets) => {
                    let Some(there) = offsets.iter().find(|other| same(other)) else { continue };
                    // The metadata may list finished records after the committed offset.
                    if MetadataKind::of(there.metadata.as_deref()) == MetadataKind::Unknown {
                        None
                    } else {
                        self.topics.translate(Side::Target, &id, there.offset).ok()
                    }
                }
                None => None,
            };
            // If its offset on the target is unknown, the group may have consumed every record there.
            let on_target = translated.unwrap_or(placed.replicator.positions().source_high_watermark);
            let on_source = at.offset;
            let at_expiry =
                foreign_commits.iter().find(|(p, _)| same(p)).map_or(on_source, |(_, at_expiry)| *at_expiry);
            repeated += at_most_repeated(at_expiry, on_source, on_target);
        }
        repeated
    }

    /// Reports a fence expiry in the status and to the operation in progress. Returns the evidence.
    pub fn report_expiry(&self, run: &Run, expiry: &FenceExpiry) -> Body {
        let down_ms = expiry.to_ms.saturating_sub(expiry.from_ms);
        let text = format!(
            "fence expired: the source was not fenced for up to {down_ms} ms, {}; at most {} redelivered",
            if expiry.moved {
                "and a client committed offsets there"
            } else {
                "and no offsets were committed there"
            },
            format_count(expiry.repeated_max, "record")
        );
        run.step(text.clone());
        let (family, group) = (self.link.family(), self.group.name.as_str());
        tracing::warn!(family, group, "{text}");
        let evicted = std::mem::take(&mut self.memory.lock().evicted);
        let cause =
            if evicted.is_empty() { text } else { format!("{text}; {}", consumed_during_expiry(&evicted)) };
        let hosts = evicted.into_iter().map(|member| member.client_host).collect();
        self.findings.raise_expiry(Side::Source, &self.link.source.name, cause, expiry.repeated_max, hosts);
        Body::FenceLapsed {
            group: self.group.name.clone(),
            from_ms: expiry.from_ms,
            to_ms: expiry.to_ms,
            moved: expiry.moved,
            repeated_max: expiry.repeated_max,
            is_on_target: false,
        }
    }
}

fn consumed_during_expiry(evicted: &[GroupMember]) -> String {
    format!("members consumed on the source while the fence was expired{}", names(evicted))
}

/// Whether the switch of a cutover comes next, so that the source's offsets still decide where the group
/// resumes.
pub(super) fn is_before_switch(record: &GroupMove) -> bool {
    (record.state, record.verb) == (GroupState::Recorded, Some(MoveKind::Cutover))
}

/// The span of three offsets of one partition, all given as offsets of the source.
fn at_most_repeated(at_expiry: i64, on_source: i64, on_target: i64) -> u64 {
    on_source.max(on_target).abs_diff(at_expiry.min(on_source).min(on_target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sides_that_came_equally_far_have_both_delivered_what_lies_behind_the_last_known_position() {
        // Without a commit on the source, only the target's progress counts.
        assert_eq!(at_most_repeated(10, 10, 25), 15);
        assert_eq!(at_most_repeated(10, 25, 25), 15);
        assert_eq!(at_most_repeated(10, 30, 25), 20);
        // A client reset the group to an earlier offset.
        assert_eq!(at_most_repeated(10, 3, 12), 9);
    }
}
