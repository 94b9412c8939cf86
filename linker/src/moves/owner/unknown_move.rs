//! Protects a group that a lost service has moved to the target. The journal of the replacement service has
//! it on the source.

use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::transition::GroupState;
use towpath_wire::private::{LinkGroupState, Route};

use crate::moves::group::LinkedGroup;

/// A command that needs the target reports by itself that the target is unavailable.
const DESCRIBE_MAX: Duration = Duration::from_secs(2);

impl LinkedGroup {
    /// The group's state on the target, if it is routed there although the journal has it on the source. A
    /// rollback must work without the target, so a missing response is only reported.
    pub(super) async fn unknown_move(&self, operation: &Operation) -> Option<LinkGroupState> {
        if self.record().state != GroupState::OnSource {
            return None;
        }
        let Ok(Ok(state)) = tokio::time::timeout(DESCRIBE_MAX, Box::pin(self.target.describe())).await else {
            operation.step(
                Some(&self.group.name),
                "the target does not describe the group, so its route there is not checked",
            );
            return None;
        };
        self.is_unknown_move(&state).then_some(state)
    }

    pub(in crate::moves) fn is_unknown_move(&self, on_target: &LinkGroupState) -> bool {
        on_target.route == Some(Route::Target) && self.record().state == GroupState::OnSource
    }

    pub(in crate::moves) fn unknown_move_error(&self) -> LinkerError {
        LinkerError::refused(
            format!(
                "group {} is on the target, but this service has no record of its cutover",
                self.group.name
            ),
            "start a service on the store of the one that moved the group; if that store is lost, see \
             docs/guides/disaster-recovery.md#the-services-store-is-lost",
        )
    }
}
