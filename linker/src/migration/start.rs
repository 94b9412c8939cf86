//! Starts a migration, or changes the options of the one in progress.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_api::{MigrateBody, Request, WHEN_READY_MAX_MS};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{Operation, Scope};
use towpath_linker_base::state::{Armed, Entry, Migration};
use towpath_plans::OperationKind;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::gates::shell_word;
use towpath_plans::transition::MoveKind;

use super::{Migrations, announcement, summary};
use crate::runner::requested;

impl Migrations {
    pub async fn migrate(
        self: &Arc<Self>,
        family: &str,
        body: &MigrateBody,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        if let Some(operation) = self.change_migration(family, body, request).await? {
            return Ok(operation);
        }
        self.families.get(family)?;
        let guard = self.locks.acquire(family).await;
        let running = self.families.get(family)?;
        if body.paused.is_some() || self.journal.with(|recorded| recorded.migration_of(family).is_some()) {
            let problem =
                if body.paused.is_some() { "is not being migrated" } else { "was changed concurrently" };
            return Err(LinkerError::refused(
                format!("family {family} {problem}"),
                format!("check `towpath status {}`", shell_word(family)),
            ));
        }
        let (link, options) = (&running.link, changed_options(Migration::default(), body, request));
        let limits = summary(&options);
        let armed = Armed {
            id: self.operations.new_id(&OperationKind::Migrate),
            family: family.to_owned(),
            verb: MoveKind::Cutover,
            scope: Scope::Family,
            request: Request {
                when_ready_ms: Some(WHEN_READY_MAX_MS),
                reason: request.reason.clone(),
                ..Request::by(request.actor.clone())
            },
            accept_direct: false,
            deny_direct: false,
            armed_ms: self.env.now_ms(),
            pending: running.movers.keys().cloned().collect(),
            arrived: BTreeSet::new(),
            overruled: None,
            migration: Some(options),
        };
        let sentence = format!("{}: {limits}", announcement(&armed));
        let evidence = vec![
            requested(OperationKind::Migrate, None, &armed.request, link.plan_hash),
            Body::Noted { sentence },
        ];
        link.ledger.record_signed(Some(request.actor.clone()), evidence).await?;
        let operation = self.start_armed(armed, Some(guard));
        // The operation releases the lock once it is journaled. A client that detaches relies on that entry.
        drop(self.locks.acquire(family).await);
        self.journal.check_ownership()?;
        Ok(operation)
    }

    /// `None`: no migration is in progress. This does not take the family's lock, which the move of a
    /// connector holds, so that a pause takes effect at once.
    async fn change_migration(
        &self,
        family: &str,
        body: &MigrateBody,
        request: &Request,
    ) -> Result<Option<Arc<Operation>>, LinkerError> {
        let Some(id) =
            self.journal.with(|recorded| recorded.migration_of(family).map(|armed| armed.id.clone()))
        else {
            return Ok(None);
        };
        let _guard = self.locks.acquire(&id).await;
        let before = self.journal.with(|recorded| recorded.armed.get(&id)?.migration.clone());
        let Some((before, operation)) = before.zip(self.operations.get(&id)) else { return Ok(None) };
        let options = changed_options(before.clone(), body, request);
        let (actor, mut sentences) = (&request.actor.name, Vec::new());
        if options != before {
            sentences.push(format!("{} changed {id}: {}", Actor::display_name(actor), summary(&options)));
            self.journal.append(Entry::Migration { id, options }).await?;
        }
        if body.paused == Some(false)
            && let Ok(running) = self.families.get(family)
        {
            sentences.extend(running.acknowledge_alarms(actor));
        }
        for sentence in sentences {
            operation.step(None, &sentence);
            let recorded = match self.families.get(family) {
                Ok(running) => {
                    running
                        .link
                        .ledger
                        .record_signed(Some(request.actor.clone()), vec![Body::Noted { sentence }])
                        .await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = recorded {
                operation.step(None, format!("not recorded in the evidence: {}", error.one_line()));
            }
        }
        Ok(Some(operation))
    }
}

pub(crate) fn changed_options(before: Migration, body: &MigrateBody, request: &Request) -> Migration {
    let by = format!("by {}: {}", Actor::display_name(&request.actor.name), request.reason);
    Migration {
        until: body.until.unwrap_or(before.until),
        window: body.window.or(before.window),
        paused: body
            .paused
            .map_or(before.paused, |pauses| pauses.then(|| by.trim_end_matches(": ").to_owned())),
        has_paused_itself: before.has_paused_itself && body.paused.is_none(),
    }
}
