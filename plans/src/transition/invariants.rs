//! The invariants of the move protocol, which the service checks before it journals a group's record.
//!
//! Each invariant restricts a change, and never a record by itself. A record that an earlier version has
//! written therefore cannot violate one, whichever fields it lacks.

use std::collections::BTreeSet;

use super::record::{GroupMove, GroupState, MoveKind};

/// A change that could lose records, or let a group consume on both clusters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("a completed or cancelled group would change its state")]
    Revived,
    #[error("the target could not distinguish its requests from those of an earlier attempt")]
    StaleAttempt,
    #[error("the move would skip a step")]
    SkippedStep,
    #[error("the move would be undone after its record step")]
    UndoneAfterRecord,
    #[error("the group would change clusters without recorded final offsets")]
    UnrecordedSwitch,
    #[error("nothing would prevent the group from also consuming on the source")]
    Unfenced,
    #[error("{topic}-{partition} would have two final offsets")]
    TwoFinalOffsets { topic: String, partition: i32 },
}

/// Checks that `after` may replace `before` in the journal.
///
/// # Errors
/// The first invariant that the change violates.
pub fn check_change(before: &GroupMove, after: &GroupMove) -> Result<(), Violation> {
    use GroupState as S;
    let enters = |state| after.state == state && before.state != state;
    let is_cutover = after.verb == Some(MoveKind::Cutover);

    if before.state.is_over() && after.state != before.state {
        return Err(Violation::Revived);
    }
    let begins_attempt = enters(S::Preflight) || enters(S::SourceOnly);
    if after.attempt < before.attempt || (begins_attempt && after.attempt == before.attempt) {
        return Err(Violation::StaleAttempt);
    }
    let was_recorded = matches!(before.state, S::Recorded | S::Committed | S::Verifying);
    if was_recorded && (after.state.is_before_record() || after.state == S::Undoing) {
        return Err(Violation::UndoneAfterRecord);
    }
    if after.state != before.state && previous_step(after).is_some_and(|step| step != before.state) {
        return Err(Violation::SkippedStep);
    }
    let changes_cluster = before.may_read_at_target() != after.may_read_at_target();
    if changes_cluster && !enters(S::Recorded) && !enters(S::SourceOnly) {
        return Err(Violation::UnrecordedSwitch);
    }
    let must_set_fence = is_cutover && enters(S::Draining);
    let must_keep_fence = before.fence.is_some() && after.may_read_at_target() && after.state != S::Completed;
    if after.fence.is_none() && (must_set_fence || must_keep_fence) {
        return Err(Violation::Unfenced);
    }
    if is_cutover && enters(S::Recorded) {
        let mut partitions = BTreeSet::new();
        for at in &after.finals {
            if !partitions.insert((&at.topic, at.partition)) {
                return Err(Violation::TwoFinalOffsets { topic: at.topic.clone(), partition: at.partition });
            }
        }
    }
    Ok(())
}

/// The only state from which the record's state can be entered; `None` if there are several.
fn previous_step(record: &GroupMove) -> Option<GroupState> {
    use GroupState as S;
    match record.state {
        S::Fencing => Some(S::Preflight),
        S::Draining => Some(S::Fencing),
        S::FinalOffsets => Some(S::Draining),
        S::Recorded => Some(S::FinalOffsets),
        S::Verifying if record.verb == Some(MoveKind::Rollback) => Some(S::Committed),
        S::Committed | S::Verifying => Some(S::Recorded),
        S::Completing => Some(S::OnTarget),
        S::Completed => Some(S::Completing),
        S::Cancelling => Some(S::OnSource),
        S::Cancelled => Some(S::Cancelling),
        S::OnSource | S::OnTarget | S::Preflight | S::SourceOnly | S::Undoing => None,
    }
}

#[cfg(test)]
mod tests {
    use super::GroupState as S;
    use super::*;
    use crate::transition::resume;

    fn cutover(state: GroupState) -> GroupMove {
        GroupMove { state, verb: Some(MoveKind::Cutover), ..GroupMove::new("views", "ranker", 0) }
    }

    #[test]
    fn an_unsafe_change_names_its_invariant() {
        for (before, after, violation) in [
            (S::Completed, S::OnTarget, Violation::Revived),
            (S::OnSource, S::Preflight, Violation::StaleAttempt),
            (S::Draining, S::Recorded, Violation::SkippedStep),
            (S::Recorded, S::Undoing, Violation::UndoneAfterRecord),
            (S::Undoing, S::OnTarget, Violation::UnrecordedSwitch),
            (S::OnTarget, S::OnSource, Violation::UnrecordedSwitch),
            (S::Fencing, S::Draining, Violation::Unfenced),
        ] {
            assert_eq!(check_change(&cutover(before), &cutover(after)), Err(violation));
        }
    }

    #[test]
    fn a_record_without_its_optional_fields_resumes_from_every_state() {
        for &state in S::ALL {
            for verb in [None, Some(MoveKind::Cutover), Some(MoveKind::Rollback)] {
                let old = GroupMove { verb, ..cutover(state) };
                assert_eq!(check_change(&old, &old), Ok(()), "{old:?}");
                assert_eq!(check_change(&old, &resume(&old, 1).1.record), Ok(()), "{old:?}");
            }
        }
    }
}
