//! Crash recovery: what a restarted linker does with a group, for every state that the journal may hold.

use super::effect::Effect;
use super::group::Next;
use super::record::{GroupMove, GroupState, MoveConclusion, MoveKind, Outcome};

/// The direction in which recovery continues a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resumption {
    /// No operation was in progress.
    AtRest,
    /// The move had not reached its record step, so it is undone.
    Back,
    /// The operation is finished from its current state: it was past the record step, or was being undone.
    Forward,
}

const STOPPED: &str = "the linking service stopped before the record step";

/// Decides how to recover after a crash. The returned record must be in the journal before its first
/// effect. If it equals `record`, it is already there. "Extension" is a cutover that extends a partial one.
///
/// The caller must apply [`super::ProducersMove::decided`] first. If the producers of a joint move have
/// switched, a group in `FinalOffsets` must follow them, and its move must not be undone.
///
/// ```text
/// OnSource, Completed, Cancelled          at rest   []
/// OnTarget                                at rest   [AdoptFence]
/// Preflight                               back      where it began; rollback or extension: [AdoptFence]
/// Fencing, Draining, FinalOffsets         back      Undoing; rollback or extension: [AdoptFence first]
/// Undoing                                 forward   same effects; rollback or extension: [AdoptFence first]
/// Recorded                                forward   [AdoptFence], whose event leads to the switch
/// SourceOnly                              forward   same effects
/// Committed                               forward   same effects: the offsets are not committed again
/// Verifying                               forward   same effects; cutover [AdoptFence first]
/// Completing, Cancelling                  forward   same effects
/// ```
pub fn resume(record: &GroupMove, at_ms: i64) -> (Resumption, Next) {
    use GroupState as S;
    let rollback = record.verb == Some(MoveKind::Rollback);
    let began_with_fence = rollback || record.share_before.is_some();
    let same = |first: Option<Effect>| {
        let effects = first.into_iter().chain(record.effects()).collect();
        Next { record: record.clone(), effects }
    };
    match record.state {
        S::OnSource | S::Completed | S::Cancelled => (Resumption::AtRest, same(None)),
        S::OnTarget => (Resumption::AtRest, same(Some(Effect::AdoptFence))),
        S::Preflight => (Resumption::Back, not_begun(record, at_ms)),
        S::Fencing | S::Draining | S::FinalOffsets => {
            let mut next = record.clone();
            next.state = S::Undoing;
            next.since_ms = at_ms;
            next.because = STOPPED.into();
            let first = began_with_fence.then_some(Effect::AdoptFence);
            let effects = first.into_iter().chain(next.effects()).collect();
            (Resumption::Back, Next { record: next, effects })
        }
        S::Recorded => {
            (Resumption::Forward, Next { record: record.clone(), effects: vec![Effect::AdoptFence] })
        }
        S::Undoing => (Resumption::Forward, same(began_with_fence.then_some(Effect::AdoptFence))),
        S::Verifying => (Resumption::Forward, same((!rollback).then_some(Effect::AdoptFence))),
        S::SourceOnly | S::Committed | S::Completing | S::Cancelling => (Resumption::Forward, same(None)),
    }
}

/// Preflight changes nothing, so nothing has to be undone.
fn not_begun(record: &GroupMove, at_ms: i64) -> Next {
    let verb = record.verb.unwrap_or(MoveKind::Cutover);
    let mut next = GroupMove { state: record.origin(), ..record.clone() };
    next.reset_after_undo();
    next.verb = None;
    next.since_ms = at_ms;
    next.because = format!("{verb} undone: {STOPPED}");
    next.last = Some(Outcome {
        verb,
        attempt: record.attempt,
        result: MoveConclusion::Undone { reason: STOPPED.into() },
        at_ms,
    });
    let effects = if next.state == GroupState::OnTarget { vec![Effect::AdoptFence] } else { Vec::new() };
    Next { record: next, effects }
}
