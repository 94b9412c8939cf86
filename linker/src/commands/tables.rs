//! The commands on tables, and the tables' part in `complete` and `cancel`.

use std::sync::Arc;

use towpath_api::Request;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::Side;
use towpath_plans::evidence::Body;

use super::complete::checks::Findings;
use crate::service::Service;
use crate::tables::TableCommand;

impl Service {
    /// # Errors
    /// The command is not `apply`, and the table is not known.
    pub fn command_table(
        self: &Arc<Self>,
        name: &str,
        command: TableCommand,
        request: Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let table = match command {
            TableCommand::Apply { .. } => self.tables.started(name),
            _ => self.tables.get(name)?,
        };
        let running = match &command {
            TableCommand::Move { to } => {
                table.family_towards(to).ok().and_then(|(linked, _)| self.family(&linked.plan.family).ok())
            }
            _ => None,
        };
        let (operation, locks) = (self.operations.begin(command.verb(), name, &request), self.locks.clone());
        let work = table.execute_command(command, request, operation.clone());
        self.run(&operation, async move {
            // No table may move to a side while `complete` or `cancel` gives that side up.
            let _guard = match running {
                Some(running) => Some(locks.acquire(running.link.family()).await),
                None => None,
            };
            work.await
        });
        Ok(operation)
    }

    /// Moves the family's tables to the side that remains. Returns the command's result if a table blocks it.
    pub(super) async fn move_tables(
        &self,
        family: &str,
        to: Side,
        request: &Request,
        operation: &Operation,
    ) -> Option<CommandResult> {
        let (moved, mut found) = (self.tables.move_all(family, to, request).await, Findings::default());
        moved.notes.iter().for_each(|note| operation.step(None, note));
        if let Ok(running) = self.family(family)
            && !request.dry_run
            && !moved.notes.is_empty()
        {
            let notes = moved.notes.into_iter().map(|sentence| Body::Noted { sentence }).collect();
            if let Err(error) = running.link.ledger.record_all(Some(request.actor.clone()), notes).await {
                return Some(CommandResult::failed(&error));
            }
        }
        found.obstacles.extend(moved.obstacles);
        found.blocked(family, request.dry_run)
    }
}
