//! `link` for a completed family: changes its budgets and its measurements.

use std::sync::Arc;

use towpath_api::outcome::LinkStateOutcome;
use towpath_api::{Outcome, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_linker_base::state::Entry;
use towpath_plans::evidence::Body;
use towpath_plans::transition::LinkState;
use towpath_plans::{OperationKind, Plan};

use crate::runner::requested;
use crate::service::Service;

impl Service {
    pub(super) fn amend(self: &Arc<Self>, plan: Plan, request: &Request) -> Arc<Operation> {
        let operation = self.operations.begin(OperationKind::Link, &plan.family, request);
        let (service, request, progress) = (self.clone(), request.clone(), operation.clone());
        self.runner.run(&operation, async move {
            CommandResult::of(Box::pin(service.record_amendment(plan, &request, &progress)).await)
        });
        operation
    }

    async fn record_amendment(
        &self,
        plan: Plan,
        request: &Request,
        operation: &Operation,
    ) -> Result<CommandResult, LinkerError> {
        let ledger = self.measuring.measured(&plan.family).await?.ledger;
        let _guard = self.locks.acquire(&plan.family).await;
        let record = self.record_of(&plan.family)?;
        if record.link.state != LinkState::Completed || !record.linked.plan.can_be_amended_to(&plan) {
            let problem = format!("another command has changed the plan of {} meanwhile", plan.family);
            return Err(LinkerError::refused(problem, "check `towpath status`, and run the command again"));
        }
        let outcome = LinkStateOutcome { family: plan.family.clone(), link: record.link, groups: None };
        let done = CommandResult::done(Outcome::LinkState(outcome));
        if plan.hash() == record.linked.plan.hash() {
            operation.nothing_to_do("the family is already completed with this plan");
            return Ok(done);
        }
        if request.dry_run {
            return Ok(dry(
                operation,
                "would change only the budgets and measurements of the completed family",
            ));
        }
        // The evidence comes first, so that no budget is ever looser than the evidence says.
        let plan_hash = plan.hash();
        let bodies = vec![
            requested(OperationKind::Link, None, request, plan_hash),
            Body::PlanAmended { plan_hash, plan: plan.canonical() },
        ];
        ledger.record_signed(Some(request.actor.clone()), bodies).await?;
        self.journal.append(Entry::Amended(Box::new(plan))).await?;
        operation.step(None, "the family stays completed, and is measured with the new budgets");
        Ok(done)
    }
}
