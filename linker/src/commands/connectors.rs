//! `connectors cutover` and `connectors rollback`.

use std::sync::Arc;

use towpath_api::{Outcome, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::transition::MoveKind;

use crate::service::Service;

impl Service {
    /// Moves one connector, or all of the family's in the plan's order. A rollback takes the reverse order.
    ///
    /// # Errors
    /// The family or connector is not known; nothing has changed.
    pub async fn move_connectors(
        self: &Arc<Self>,
        verb: MoveKind,
        family: &str,
        connector: Option<&str>,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let mut names = running.link.plan.connectors.clone();
        names.retain(|name| connector.is_none_or(|only| only == name));
        if names.is_empty() {
            return Err(LinkerError::refused(
                format!("family {family} has no connector {}", connector.unwrap_or("in its plan")),
                "add the connector to the plan's `connectors`, and link the plan again",
            ));
        }
        if verb == MoveKind::Rollback {
            names.reverse();
        }
        let (service, request) = (self.clone(), request.clone());
        self.spawn(
            &format!("connectors-{verb}"),
            &running.clone(),
            None,
            request.clone(),
            move |operation| async move {
                // A new plan would start a second recovery of the same connectors.
                let family = running.link.family();
                let _guard = service.locks.acquire(family).await;
                if !service.family(family).is_ok_and(|now| Arc::ptr_eq(&now, &running)) {
                    let problem = format!("family {family} was changed concurrently");
                    return CommandResult::failed(&LinkerError::refused(
                        problem,
                        "check `towpath status`, then retry",
                    ));
                }
                running.connectors.execute(verb, &names, &request, &operation).await.map(Outcome::Connectors)
            },
        )
        .await
    }
}
