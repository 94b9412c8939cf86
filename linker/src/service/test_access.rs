//! The internals that the integration tests drive directly. As unit tests, those tests would compile the whole
//! service a second time.

use std::sync::Arc;

use towpath_api::Request;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::Linked;

use super::Service;

#[doc(hidden)]
impl Service {
    pub fn run_without_end(&self, operation: &Arc<Operation>) {
        self.runner.run(operation, std::future::pending());
    }

    pub fn is_family_locked(&self, family: &str) -> bool {
        self.locks.is_locked(family)
    }

    pub async fn activate_unchecked(
        &self,
        linked: Linked,
        request: &Request,
        operation: &Arc<Operation>,
    ) -> Result<CommandResult<()>, LinkerError> {
        self.supervisor.activate(linked, request, operation).await
    }
}
