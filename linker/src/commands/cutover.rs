//! `cutover` and `rollback` of groups, producers and connectors, and `fence release`.

use std::sync::Arc;

use towpath_api::outcome::MovesOutcome;
use towpath_api::{Outcome, Request};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, Scope};
use towpath_plans::OperationKind;
use towpath_plans::gates::Risk;
use towpath_plans::transition::MoveKind;

use super::target_lost::TargetLost;
use super::{failover, target_lost};
use crate::family::mover_of;
use crate::migration::waves::Waves;
use crate::producers::Direct;
use crate::service::Service;

impl Service {
    /// Cuts over or rolls back one group, or every group of the family in the plan's waves; stops at the
    /// first move that fails. Rollbacks go in the reverse order.
    ///
    /// # Errors
    /// The family or group is not known; nothing has changed.
    pub async fn move_groups(
        self: &Arc<Self>,
        verb: MoveKind,
        family: &str,
        group: Option<&str>,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if verb == MoveKind::Cutover && request.allows(Risk::SourceLost) {
            if group.is_some() || request.partitions.is_some() || request.when_ready_ms.is_some() {
                return Err(LinkerError::refused(
                    "a failover moves all groups and producers of a family at once",
                    format!("run `towpath cutover {family} --accept source-lost`"),
                ));
            }
            return failover::begin(self, family, request);
        }
        let running = self.family(family)?;
        if request.partitions.is_some_and(|count| count < 1) {
            return Err(LinkerError::refused(
                "--partitions must be at least 1",
                "specify 1 or more partitions",
            ));
        }
        if request.when_ready_ms.is_some() && !request.dry_run {
            let scope = match group {
                Some(name) if mover_of(&running, name)?.record().state.is_over() => None,
                Some(name) => Some(Scope::Group(name.to_owned())),
                None => Some(Scope::Family),
            };
            // The ordinary command reports that a completed group does not move.
            if let Some(scope) = scope {
                return self.migrations.arm(&running, verb, scope, &Direct::default(), request).await;
            }
        }
        let Some(name) = group else {
            if request.partitions.is_some() {
                return Err(LinkerError::refused(
                    "--partitions applies to one group at a time",
                    format!("run `towpath cutover {family} --group GROUP --partitions N`"),
                ));
            }
            let moved = Request { with_family: request.dry_run, ..request.clone() };
            return self
                .runner
                .spawn(verb.into(), &running.clone(), None, request.clone(), move |operation| {
                    Waves::new(running, verb, moved, operation).move_all()
                })
                .await;
        };
        let (mover, request) = (mover_of(&running, name)?, request.clone());
        self.runner
            .spawn(verb.into(), &running.clone(), group, request.clone(), move |operation| async move {
                let result = mover.execute(verb, &request, &operation).await;
                let (family, dry_run) = (running.link.family().to_owned(), request.dry_run);
                result.wrap(|moved| {
                    Outcome::Moves(MovesOutcome {
                        family,
                        dry_run,
                        moves: vec![moved],
                        ..MovesOutcome::default()
                    })
                })
            })
            .await
    }

    /// Moves the family's producers to the target, or back.
    ///
    /// # Errors
    /// The family is not known; nothing has changed.
    pub async fn move_producers(
        self: &Arc<Self>,
        verb: MoveKind,
        family: &str,
        direct: Direct,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let running = self.family(family)?;
        let request =
            if direct.accept { request.clone().allowing(Risk::DirectWriters) } else { request.clone() };
        let request = if direct.deny && direct.accept {
            request.accepting("direct writes that depend on an ACL fail (--deny-direct)")
        } else if direct.deny {
            request.accepting("direct writes to the source fail (--deny-direct)")
        } else {
            request
        };
        if request.when_ready_ms.is_some() && !request.dry_run {
            return self.migrations.arm(&running, verb, Scope::Producers, &direct, &request).await;
        }
        let service = self.clone();
        self.runner
            .spawn(verb.into(), &running.clone(), None, request.clone(), move |operation| async move {
                operation.limit_to(Scope::Producers);
                let writers = Box::pin(running.ready_writers(verb, &request, &operation)).await;
                CommandResult::of(
                    running
                        .move_producers(verb, &writers, direct, &service.measuring, &request, &operation)
                        .await,
                )
            })
            .await
    }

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
        self.migrations.move_connectors(verb, family, connector, request).await
    }

    /// Lets one group, or every group of the family that is not on the source, resume consuming on the source
    /// without the target.
    ///
    /// # Errors
    /// The target responds, the caller has not confirmed that it is stopped, or the group is not known;
    /// nothing has changed.
    pub async fn leave_lost_target(
        self: &Arc<Self>,
        family: &str,
        group: Option<&str>,
        target_is_stopped: bool,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        let record = self.record_of(family)?;
        target_lost::groups_of(&record, group)?;
        let target = &record.linked.plan.target;
        if target_lost::is_reachable(self, target).await {
            return Err(LinkerError::refused(
                format!("{target} is reachable, so it is not lost"),
                format!(
                    "run `towpath rollback {family}`, which redelivers no records; if {target} is reachable but not \
                     working, stop it first"
                ),
            ));
        }
        if !target_is_stopped && !request.dry_run {
            return Err(LinkerError::refused(
                format!(
                    "{target} is unreachable from this service, but may still serve consumers, which would then \
                     consume in parallel with those on {}",
                    record.linked.plan.source
                ),
                format!("stop {target}, then confirm this with --target-is-stopped"),
            ));
        }
        let request = if request.dry_run {
            request.clone()
        } else {
            request.clone().accepting(format!("that {target} is stopped (--target-is-stopped)"))
        };
        let operation = self.operations.begin(OperationKind::Rollback, family, &request);
        operation.limit_to(group.map_or(Scope::Family, |group| Scope::Group(group.to_owned())));
        let (service, progress) = (self.clone(), operation.clone());
        let (family, group) = (family.to_owned(), group.map(str::to_owned));
        self.runner.run(&operation, async move {
            let rollback = TargetLost {
                service: &service,
                family: &family,
                group: group.as_deref(),
                request: &request,
                operation: &progress,
            };
            CommandResult::of(rollback.run().await)
        });
        Ok(operation)
    }

    /// Removes a leftover fence member from a group on the source. A fence that a group on the target needs
    /// is not released: nothing else keeps a forgotten consumer on the source from consuming.
    ///
    /// # Errors
    /// The family or group is not known, or the group is moving or on the target; nothing has changed.
    pub async fn release_fence(
        self: &Arc<Self>,
        family: &str,
        group: &str,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if let Some(operation) = self.release_watch(family, Some(group), request) {
            return Ok(operation);
        }
        let running = self.family(family)?;
        let mover = running.movers.get(group).ok_or_else(|| {
            LinkerError::refused(
                format!("family {family} has no group {group}"),
                format!("list its groups with `towpath fence list {family}`"),
            )
        })?;
        mover.check_unneeded()?;
        let (mover, owned_request) = (mover.clone(), request.clone());
        let work = move |operation: Arc<Operation>| async move {
            mover.release_left_behind(&owned_request, &operation).await.map(Outcome::FenceRelease)
        };
        self.runner.spawn(OperationKind::FenceRelease, &running, Some(group), request.clone(), work).await
    }
}
