//! Restores a group to the state in the journal, after a restart or after its fence has expired.

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::Entry;
use towpath_plans::evidence::{Body, PauseKind};
use towpath_plans::transition::{Effect, GroupMove, GroupState, MoveKind, Next, resume};

use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;
use crate::moves::run::pause::unobserved_basis;
use crate::moves::steps::executor::Executor;

/// [`resume`], apart from the safeguard that a simulation has switched off.
fn resume_unless_switched_off(mut record: GroupMove, now_ms: i64) -> Next {
    if record.state == GroupState::Recorded && Safeguard::RecordDurable.is_off() {
        record.state = GroupState::FinalOffsets;
        record.finals.clear();
    }
    if Safeguard::ShareKept.is_off() {
        record.share_before = None;
    }
    let (_, mut next) = resume(&record, now_ms);
    let safeguard = if next.record.state == GroupState::Undoing {
        Safeguard::UndoAfterCrash
    } else {
        Safeguard::FinishAfterCrash
    };
    if !record.state.is_at_rest() && safeguard.is_off() {
        next.effects.clear();
    }
    next
}

/// The pause of a move that a stop of the service has interrupted, and that is undone or finished at `now_ms`. Nobody
/// has watched the consumers meanwhile, so the pause is certain only while the fence of a cutover must have lasted.
/// `None` if the recovery has `measured_ms` of at least that.
fn interrupted_pause(
    record: &GroupMove,
    now_ms: i64,
    measured_ms: Option<u64>,
    limit_ms: u64,
) -> Option<Body> {
    use GroupState as S;
    let verb = record.verb?;
    if !matches!(
        record.state,
        S::Fencing | S::Draining | S::FinalOffsets | S::Recorded | S::Committed | S::Undoing
    ) {
        return None;
    }
    let is_first_cutover = verb == MoveKind::Cutover && record.share_before.is_none();
    let fence = if is_first_cutover { record.fence.as_ref() } else { None };
    let longest_ms = u64::try_from(now_ms - fence.map_or(record.since_ms, |fence| fence.since_ms)).ok()?;
    if measured_ms.is_some_and(|measured_ms| measured_ms >= longest_ms) {
        return None;
    }
    let is_stopped = matches!(record.state, S::Draining | S::FinalOffsets);
    let fenced_ms = fence.and_then(|fence| fence.session_timeout_ms).unwrap_or(0);
    let pause_ms = if is_stopped { longest_ms.min(fenced_ms) } else { 0 };
    Some(Body::PauseMeasured {
        group: record.group.clone(),
        attempt: record.attempt,
        verb,
        kind: PauseKind::Possible,
        pause_ms,
        limit_ms,
        basis: Some(unobserved_basis(pause_ms, longest_ms)),
    })
}

impl LinkedGroup {
    /// Registers the group with this link on the target. An interrupted move is finished if it had reached
    /// `Recorded` or if the producers of its joint move have switched. Otherwise, the move is undone.
    pub async fn recover(&self) -> Result<(), LinkerError> {
        if let Some(recorded) = self.producers().decided(&self.record(), self.link.env.now_ms())
            && Safeguard::JointOutcome.is_on()
        {
            self.journal.append(Entry::Group(Box::new(recorded))).await?;
        }
        let record = self.record();
        if record.state.is_over() {
            return Ok(());
        }
        self.target.declare(&record).await?;
        let resumed_ms = self.link.env.now_ms();
        let next = resume_unless_switched_off(record.clone(), resumed_ms);
        let mut run = self.run();
        // The journal is written first, so a crash may have left the last change out of the evidence.
        let told = self.link.ledger.last_group_state(&self.group.name);
        if told.unwrap_or(GroupState::OnSource) != record.state {
            let before = told.unwrap_or(GroupState::OnSource);
            let before = GroupMove { state: before, finals: Vec::new(), ..record.clone() };
            run.add_evidence(Body::of_change(&before, &record));
        }
        if !record.state.is_at_rest() {
            run.step(format!("resuming after a restart: the group is {}", record.state));
        }
        self.note_interrupted_adoption(&mut run, &record);
        let outcome = Executor::new(self, &mut run).carry_out(next).await;
        if outcome.is_ok() {
            let (measured_ms, limit_ms) = (run.pause.possible_ms(), self.target.pause_limit.ms());
            run.add_evidence(interrupted_pause(&record, resumed_ms, measured_ms, limit_ms));
        }
        if !run.evidence().is_empty() {
            self.settle_evidence(&mut run).await;
        }
        self.source.doubt_last_commit(&self.record());
        outcome
    }

    /// Restores the fence after it has expired, and reports the expiry.
    pub async fn restore_fence(&self) {
        let _own = self.link.use_own_connections();
        let mut run = self.run();
        if let Err(error) = self.adopt_fence(&mut run).await {
            tracing::info!(group = self.group.name, error = error.one_line(), "cannot restore the fence yet");
        }
        self.settle_evidence(&mut run).await;
    }

    /// Takes over the fence, or sets a new one and reports the expiry.
    pub async fn adopt_fence(&self, run: &mut Run) -> Result<(), LinkerError> {
        let next = Next { record: self.record(), effects: vec![Effect::AdoptFence] };
        Executor::new(self, run).carry_out(next).await
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::transition::FenceHold;

    use super::*;

    #[test]
    fn the_pause_of_an_interrupted_move_is_certain_only_while_its_fence_has_lasted() {
        let fence = FenceHold {
            member_id: "holder".into(),
            instance_id: "towpath".into(),
            generation: 2,
            since_ms: 1_000,
            assignors: vec!["range".into()],
            session_timeout_ms: Some(60_000),
        };
        for (state, now_ms, expected) in [
            (GroupState::Preflight, 46_000, None),
            (GroupState::Fencing, 46_000, Some((0, 45_000))),
            (GroupState::Draining, 46_000, Some((45_000, 0))),
            (GroupState::Draining, 91_000, Some((60_000, 30_000))),
        ] {
            let (verb, fence) = (Some(MoveKind::Cutover), Some(fence.clone()));
            let record = GroupMove { state, verb, fence, ..GroupMove::new("views", "ranker", 1_000) };
            let figures = interrupted_pause(&record, now_ms, None, 30_000).map(|body| match body {
                Body::PauseMeasured { pause_ms, basis: Some(basis), .. } => (pause_ms, basis.start_error_ms),
                other => panic!("{other:?}"),
            });
            assert_eq!(figures, expected, "{state}");
        }
    }
}
