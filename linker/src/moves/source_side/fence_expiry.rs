//! Takes over Towpath's group member after a restart, and evaluates what happened on the source if the fence expired.

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::fence::Membership;
use towpath_linker_groups::members::names;
use towpath_linker_groups::note::is_noted;
use towpath_linker_groups::positions::{committed_bounds, ends};
use towpath_linker_groups::route::positions_of;
use towpath_plans::evidence::Body;
use towpath_plans::model::{FenceMode, format_count};
use towpath_plans::transition::{
    Event, FinalPosition, GroupMove, GroupState, MoveKind, PartitionBounds, Position,
};
use towpath_wire::client::TopicPartition;

use super::SourceSide;
use super::commits::changed;
use crate::moves::run::{Run, StepError};

/// A time in which the fence at the source was down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceExpiry {
    /// Last known to stand, ms since the epoch.
    from_ms: i64,
    /// Stands again, ms since the epoch.
    to_ms: i64,
    /// Whether somebody committed meanwhile.
    moved: bool,
    /// Most records that may have been delivered twice.
    repeated_max: u64,
}

impl SourceSide {
    /// Takes over the journaled membership; any other is a lapse: the group is fenced again and what it committed
    /// is compared with what Towpath committed there last. A service that another one has replaced puts nobody out.
    /// Returns what happened to the fence, and the lapse if there was one.
    ///
    /// # Errors
    /// The source cannot be asked, or refuses; the mirror has not come to where the group is; or the service stops.
    pub async fn adopt(
        &self,
        run: &mut Run,
        record: &GroupMove,
    ) -> Result<(Event, Option<FenceExpiry>), LinkerError> {
        let why = match &record.fence {
            Some(hold) => match self.heartbeat(hold).await? {
                Membership::Stands => return Ok((Event::FenceAdopted { hold: hold.clone() }, None)),
                Membership::Gone(why) => why,
            },
            None => "the journal records no fence".to_owned(),
        };
        if let Some(hold) = &record.fence
            && is_noted(&self.link.source.client, &self.group.name, hold).await?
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
        self.journal.prove(record).await?;
        let known = run.evictions.by_fence().len();
        // Whoever runs at the source while the group is not there is put out: exactly one side consumes.
        let hold = match self.fence(run, record, FenceMode::Evict).await {
            Ok(fenced) => fenced.hold,
            Err(StepError::Interrupted(interrupt)) => return Ok((interrupt.event(), None)),
            Err(StepError::Failed(error)) => return Err(error),
        };
        if run.evictions.by_fence().len() > known {
            let names = names(&run.evictions.by_fence()[known..]);
            run.add_alarms([format!("members consumed on the source while the fence was expired{names}")]);
        }
        // Where the group stands on the target, nothing rests on what a transaction may still commit here first.
        let may_commit_in = if is_before_switch(record) { self.topics.may_commit_in() } else { Vec::new() };
        let now = self.settled_positions(record, &may_commit_in).await?;
        let movement = changed(&self.expected_at_source(record), &now);
        // Told before the fence was known to be gone: it need not be one by the positions of now.
        let told = self.memory.lock().moved;
        self.tell_movement(&movement, &run.evictions.by_fence()[known..]);
        if is_before_switch(record) {
            let moving: Vec<Position> = now.iter().filter(|at| record.moves(at.partition)).cloned().collect();
            self.mirror_reaches(&moving).await?;
        }
        let moved = self.moved(record, &now, !movement.is_empty())?;
        let from_ms = {
            let mut memory = self.memory.lock();
            let from_ms = memory.heartbeat_ms;
            memory.fence_stands(hold.since_ms);
            from_ms
        };
        let lapse = FenceExpiry {
            from_ms: from_ms.or(record.fence.as_ref().map(|hold| hold.since_ms)).unwrap_or(record.since_ms),
            to_ms: hold.since_ms,
            moved: told || moved.is_some(),
            repeated_max: self.repeated_max(record, &now, &movement).await,
        };
        Ok((Event::FenceLapsed { hold, moved }, Some(lapse)))
    }

    /// Where the group stands at the source now, when `somebody` else than Towpath committed there.
    fn moved(
        &self,
        record: &GroupMove,
        now: &[Position],
        somebody: bool,
    ) -> Result<Option<Vec<FinalPosition>>, LinkerError> {
        if !is_before_switch(record) {
            // What stands at the target is what counts, or the group goes on from where it is.
            return Ok(somebody.then(Vec::new));
        }
        let mirrored = |at: &&Position| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            record.moves(at.partition) && self.topics.placed(&id).is_some()
        };
        let is_final = |at: &Position| record.finals.iter().any(|f| f.at_source().is_of_same(at));
        // The first commit in a partition that had none is a movement too.
        if !somebody && now.iter().filter(mirrored).all(is_final) {
            return Ok(None);
        }
        let bounds: Vec<PartitionBounds> = now.iter().filter(mirrored).map(committed_bounds).collect();
        let finals = self.topics.finals(&self.group, MoveKind::Cutover, &bounds, now);
        let mut finals = finals.map_err(|problem| LinkerError::Answer {
            side: Side::Source,
            problem,
            fix: "wait until the mirror has caught up; the service retries automatically".into(),
        })?;
        // What is not committed now keeps the position that the record has.
        let is_committed = |at: &&FinalPosition| {
            record.moves(at.partition) && now.iter().any(|now| now.is_of_same(&at.at_source()))
        };
        finals.extend(record.finals.iter().filter(|at| !is_committed(at)).cloned());
        Ok(Some(finals))
    }

    /// Whether the mirror has come to where the group stands at the source, as far as the source has records. No drain
    /// follows a lapse of the fence, in which the group may have read on.
    ///
    /// # Errors
    /// It has not, or it has halted.
    async fn mirror_reaches(&self, committed: &[Position]) -> Result<(), LinkerError> {
        let ahead = committed.iter().filter_map(|at| {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let held = self.topics.placed(&id)?.replicator.positions();
            (at.offset > held.mirrored_to(Side::Source)).then_some(id)
        });
        let ahead: Vec<TopicPartition> = ahead.collect();
        let ends = ends(&self.link.source.client, Side::Source, &ahead).await?;
        for (owning_link, ends) in self.topics.by_carrier(&ends)? {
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

    /// Records that may have been delivered on both sides, at most: from what stood at the source when the fence did
    /// to the further one of both sides' positions.
    async fn repeated_max(&self, record: &GroupMove, now: &[Position], movement: &[(Position, i64)]) -> u64 {
        let Ok(state) = self.target.describe().await else { return 0 };
        let mut repeated = 0;
        for at in positions_of(&state).into_iter().filter(|at| record.is_withheld(at.partition)) {
            let id = TopicPartition::new(at.topic.clone(), at.partition);
            let Ok(reached) = self.topics.translate(Side::Target, &id, at.offset) else { continue };
            let same = |p: &Position| p.topic == at.topic && p.partition == at.partition;
            let Some(there) = now.iter().find(|p| same(p)).map(|p| p.offset) else { continue };
            let stood = movement.iter().find(|(p, _)| same(p)).map_or(there, |(_, stood)| *stood);
            repeated += at_most_repeated(stood, there, reached);
        }
        repeated
    }

    /// Tells people about a lapse: status, and the operation under way. Returns the evidence.
    pub fn tell_lapse(&self, run: &Run, lapse: &FenceExpiry) -> Body {
        let down_ms = lapse.to_ms.saturating_sub(lapse.from_ms);
        let text = format!(
            "fence expired: the source was not fenced for up to {down_ms} ms, {}; at most {} redelivered",
            if lapse.moved {
                "and a client committed offsets there"
            } else {
                "and no offsets were committed there"
            },
            format_count(lapse.repeated_max, "record")
        );
        run.step(text.clone());
        let (family, group) = (self.link.family(), self.group.name.as_str());
        tracing::warn!(family, group, "{text}");
        self.findings.incident("fence-lapse", text);
        Body::FenceLapsed {
            group: self.group.name.clone(),
            from_ms: lapse.from_ms,
            to_ms: lapse.to_ms,
            moved: lapse.moved,
            repeated_max: lapse.repeated_max,
        }
    }
}

/// Whether the switch of a cutover comes next: what the group has committed at the source decides where it goes on.
pub(super) fn is_before_switch(record: &GroupMove) -> bool {
    (record.state, record.verb) == (GroupState::Recorded, Some(MoveKind::Cutover))
}

/// Of one partition: what stood at the source, what stands there now, and what the target has reached.
fn at_most_repeated(stood: i64, there: i64, reached: i64) -> u64 {
    there.max(reached).abs_diff(stood.min(there).min(reached))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sides_that_came_equally_far_have_both_delivered_what_lies_behind_the_last_known_position() {
        // Nobody moved at the source: what the target went on from there.
        assert_eq!(at_most_repeated(10, 10, 25), 15);
        assert_eq!(at_most_repeated(10, 25, 25), 15);
        assert_eq!(at_most_repeated(10, 30, 25), 20);
        // Somebody set the group back.
        assert_eq!(at_most_repeated(10, 3, 12), 9);
    }
}
