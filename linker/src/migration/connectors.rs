//! Starts the move of a family's connectors, for a command or for a stage of a migration.

use std::sync::Arc;

use towpath_api::{Outcome, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::OperationKind;
use towpath_plans::transition::MoveKind;

use super::Migrations;

impl Migrations {
    pub async fn move_connectors(
        self: &Arc<Self>,
        verb: MoveKind,
        family: &str,
        connector: Option<&str>,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.families.get(family)?;
        let mut names = running.link.plan.connectors.clone();
        names.retain(|name| connector.is_none_or(|only| only == name));
        if names.is_empty() {
            return Err(LinkerError::refused(
                format!("family {family} has no connector {}", connector.unwrap_or("in its plan")),
                "add the connector to the plan's `connectors`, and link the plan again",
            ));
        }
        let mut kind = OperationKind::ConnectorsCutover;
        if verb == MoveKind::Rollback {
            kind = OperationKind::ConnectorsRollback;
            names.reverse();
        }
        let (migrations, request) = (self.clone(), request.clone());
        self.runner
            .spawn(kind, &running.clone(), None, request.clone(), move |operation| async move {
                // A new plan would start a second recovery of the same connectors.
                let family = running.link.family();
                let _guard = migrations.locks.acquire(family).await;
                if let Err(error) = migrations.families.check_current(&running) {
                    return CommandResult::failed(&error);
                }
                running.connectors.execute(verb, &names, &request, &operation).await.map(Outcome::Connectors)
            })
            .await
    }
}
