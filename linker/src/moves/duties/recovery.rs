//! Restores a group to the state in the journal, after a restart or after its fence has expired.

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::state::Entry;
use towpath_plans::evidence::Body;
use towpath_plans::transition::{Effect, GroupMove, GroupState, Next, resume};

use crate::moves::group::LinkedGroup;
use crate::moves::run::Run;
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
        let next = resume_unless_switched_off(record.clone(), self.link.env.now_ms());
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
