//! Halts the moves of one family after a violation of the move protocol's invariants.
//!
//! The mirror and the fences keep running, and `rollback --target-lost` stays possible. The violating
//! record is never journaled, so a restart resumes from a valid state and ends the halt.

use std::sync::OnceLock;

use towpath_linker_base::error::LinkerError;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::{GroupMove, check_change};

const FIX: &str = "report this as a bug, with the service's log; then restart the service, which resumes from the last \
                   valid step";

/// The first violation in a family, if there has been one.
#[derive(Default)]
pub struct MoveHalt(OnceLock<String>);

impl MoveHalt {
    /// # Errors
    /// The change violates an invariant. The family's moves are halted from now on.
    pub fn check_change(&self, before: &GroupMove, after: &GroupMove) -> Result<(), LinkerError> {
        let Err(violation) = check_change(before, after) else { return Ok(()) };
        let message = format!(
            "the moves of family {} are halted, because a step of group {} violates an invariant: {violation}",
            before.family, before.group
        );
        tracing::error!(?before, ?after, "{message}");
        self.0.get_or_init(|| message.clone());
        Err(halted(&message))
    }

    /// # Errors
    /// The family's moves are halted.
    pub fn check_not_halted(&self) -> Result<(), LinkerError> {
        match self.0.get() {
            Some(message) => Err(halted(message)),
            None => Ok(()),
        }
    }

    pub fn alarm(&self) -> Option<Alarm> {
        self.0.get().map(|message| Alarm::new(AlarmKind::MovesHalted, message, FIX))
    }
}

fn halted(message: &str) -> LinkerError {
    LinkerError::refused(message, FIX)
}
