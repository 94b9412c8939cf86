//! The tables' part in `complete` and `cancel`.

use towpath_api::Request;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_plans::Side;
use towpath_plans::evidence::Body;

use super::complete::checks::Findings;
use crate::service::Service;

/// Moves the family's tables to the side that remains. Returns the command's result if a table blocks it.
pub(super) async fn move_tables(
    service: &Service,
    family: &str,
    to: Side,
    request: &Request,
    operation: &Operation,
) -> Option<CommandResult> {
    let (moved, mut found) = (service.tables.move_all(family, to, request).await, Findings::default());
    moved.notes.iter().for_each(|note| operation.step(None, note));
    if let Ok(running) = service.family(family)
        && !request.dry_run
        && !moved.notes.is_empty()
    {
        let notes = moved.notes.into_iter().map(|sentence| Body::Noted { sentence }).collect();
        if let Err(error) = running.link.ledger.record_all(Some(request.actor.clone()), notes).await {
            return Some(CommandResult::failed(&error));
        }
    }
    found.obstacles.extend(moved.obstacles);
    found.overrides.extend(moved.overrides);
    found.blocked(family, request.dry_run)
}
