//! `drill`, `erasure check`, `cost` and `attest`.

use std::sync::Arc;

use towpath_api::{CostBody, DrillBody, DrillKind, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, dry};
use towpath_plans::OperationKind;
use towpath_plans::cost::{CostError, DEFAULT_PRICES, Inputs, Prices, estimate};
use towpath_plans::evidence::Actor;
use towpath_plans::model::format_size;
use towpath_plans::readiness::{Check, Domain, Measurement, Shortfall};

use super::rollback_drill::RollbackDrill;
use crate::readiness::drills::{Drill, check_options};
use crate::readiness::erasure::ErasureCheck;
use crate::readiness::measuring::Exclusive;
use crate::readiness::{MeasuredFamily, cost};
use crate::runner::requested;
use crate::service::Service;

const STATEMENT_CHARS_MAX: usize = 1_000;
const KEY_BYTES_MAX: usize = 64 << 10;

impl Service {
    /// Starts a drill.
    ///
    /// # Errors
    /// The family is neither running nor completed, an option is wrong, or another drill is in progress.
    pub async fn drill(
        self: &Arc<Self>,
        name: &str,
        options: DrillBody,
        request: Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        check_options(&options)?;
        let family = self.measuring.measured(name).await?;
        let exclusive = Exclusive::of(&self.measuring, &family)?;
        let verb = match options.kind {
            DrillKind::Replay => OperationKind::DrillReplay,
            DrillKind::Burst => OperationKind::DrillBurst,
            DrillKind::Rollback => OperationKind::DrillRollback,
            DrillKind::Recovery => OperationKind::DrillRecovery,
        };
        let operation = self.begin(&family, verb, options.group.as_deref(), &request).await?;
        let drill = Drill {
            freshness: self.measuring.sampler(&family),
            family,
            options,
            request,
            operation: operation.clone(),
        };
        let service = self.clone();
        self.runner.run(&operation, async move {
            let _exclusive = exclusive;
            CommandResult::of(match drill.options.kind {
                DrillKind::Replay => Box::pin(drill.replay()).await,
                DrillKind::Burst => Box::pin(drill.burst()).await,
                DrillKind::Rollback => Box::pin(RollbackDrill { service, drill }.run()).await,
                DrillKind::Recovery => Box::pin(drill.recovery()).await,
            })
        });
        Ok(operation)
    }

    /// Starts a search for the values of a key.
    ///
    /// # Errors
    /// As [`Service::drill`].
    pub async fn check_erasure(
        self: &Arc<Self>,
        name: &str,
        key: Vec<u8>,
        bytes_per_s: Option<u64>,
        request: Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(LinkerError::refused(
                "the key is empty, or longer than 64 KiB",
                "specify the record key",
            ));
        }
        if bytes_per_s == Some(0) {
            return Err(LinkerError::refused("the rate limit is 0", "specify a positive rate, such as 50MB"));
        }
        let family = self.measuring.measured(name).await?;
        let exclusive = Exclusive::of(&self.measuring, &family)?;
        let operation = self.begin(&family, OperationKind::ErasureCheck, None, &request).await?;
        let (bytes_per_s, watched) =
            (bytes_per_s.unwrap_or(family.plan.link.bandwidth_bytes_per_s_max), operation.clone());
        self.runner.run(&operation, async move {
            let _exclusive = exclusive;
            let check = ErasureCheck { family: &family, key, bytes_per_s, operation: &watched };
            if request.dry_run {
                let rate = format_size(bytes_per_s);
                return dry(
                    &watched,
                    &format!(
                        "would search all records on both sides for key {}, at up to {rate}/s",
                        check.pseudonym()
                    ),
                );
            }
            CommandResult::of(
                async {
                    family.conclude(&request, family.interruptible(&watched, check.run()).await?, None).await
                }
                .await,
            )
        });
        Ok(operation)
    }

    /// Starts a cost estimate.
    ///
    /// # Errors
    /// The family is neither running nor completed, or the prices or inputs are wrong. Nothing is recorded
    /// then.
    pub async fn cost(
        self: &Arc<Self>,
        name: &str,
        body: CostBody,
        request: Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let invalid = |CostError { message, fix }| LinkerError::refused(message, fix);
        let prices =
            Prices::from_yaml("prices", body.prices.as_deref().unwrap_or(DEFAULT_PRICES)).map_err(invalid)?;
        let set = move |mut inputs: Inputs| {
            body.set
                .iter()
                .try_for_each(|assignment| inputs.set(assignment))
                .map(|()| inputs)
                .map_err(invalid)
        };
        set(Inputs::default())?;
        let family = self.measuring.measured(name).await?;
        let operation = self.begin(&family, OperationKind::Cost, None, &request).await?;
        let watched = operation.clone();
        let work = async move {
            let inputs = set(family.interruptible(&watched, cost::inputs(&family, &watched)).await?)?;
            let estimate = estimate(&inputs, &prices, family.env().now_ms());
            family.conclude(&request, estimate.measurements(inputs.doubt()).into(), Some(estimate)).await
        };
        self.runner.run(&operation, async move { CommandResult::of(work.await) });
        Ok(operation)
    }

    /// Records the caller's statement that a domain is ready.
    ///
    /// # Errors
    /// The family is neither running nor completed, or the statement is empty or too long.
    pub async fn attest(
        self: &Arc<Self>,
        name: &str,
        domain: Domain,
        statement: &str,
        request: Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if !(1..=STATEMENT_CHARS_MAX).contains(&statement.trim().chars().count()) {
            return Err(LinkerError::refused(
                "the statement is empty, or longer than 1000 characters",
                "say what you have verified, and how",
            ));
        }
        let family = self.measuring.measured(name).await?;
        let operation = self.begin(&family, OperationKind::Attest, None, &request).await?;
        let label = Shortfall::unknown(
            "a person's statement, not a measurement",
            "it counts only while the domain is unknown",
        );
        let stated =
            Measurement::new(Check::Attestation, None, statement.trim()).about(domain).lacking(label);
        let watched = operation.clone();
        self.runner.run(&operation, async move {
            if request.dry_run {
                let actor = Actor::display_name(&request.actor.name);
                return dry(&watched, &format!("would record that {actor} attests {domain}"));
            }
            CommandResult::of(family.conclude(&request, vec![stated], None).await)
        });
        Ok(operation)
    }

    async fn begin(
        &self,
        family: &MeasuredFamily,
        verb: OperationKind,
        group: Option<&str>,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let plan_hash = self.record_of(family.name())?.linked.plan_hash;
        family
            .ledger
            .record(Some(request.actor.clone()), requested(verb.clone(), group, request, plan_hash))
            .await?;
        Ok(self.operations.begin(verb, family.name(), request))
    }
}
