//! `towpath migrate`: its dry run, its start, and changes to its options.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_api::{MigrateBody, MigrationOutcome, Outcome, Request, WHEN_READY_MAX_MS};
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation, Scope};
use towpath_linker_base::state::{Armed, Entry, FamilyRecord, Migration};
use towpath_plans::Plan;
use towpath_plans::evidence::Body;
use towpath_plans::gates::shell_word;
use towpath_plans::migration::{Stage, Until, stages};
use towpath_plans::model::{format_count, format_duration};
use towpath_plans::transition::MoveKind;

use super::link::requested;
use crate::family::next_step::describe;
use crate::link::rights::describe_missing;
use crate::migration::{announcement, summary};
use crate::service::Service;
use crate::status;
use crate::supervisor::hold::UnheldMembers;

impl Service {
    /// Starts the migration of a linked family. If one is in progress, changes the options that `body` has and returns its operation.
    ///
    /// # Errors
    /// The family is not running, there is no migration to pause or resume, or the store fails.
    pub async fn migrate(
        self: &Arc<Self>,
        family: &str,
        body: &MigrateBody,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        self.journal.check_ownership()?;
        if request.dry_run {
            return Box::pin(self.rehearse_migration(family, body, request)).await;
        }
        if let Some(operation) = self.change_migration(family, body, request).await? {
            return Ok(operation);
        }
        self.family(family)?;
        let guard = self.locks.acquire(family).await;
        let running = self.family(family)?;
        if body.paused.is_some() || self.journal.with(|recorded| recorded.migration_of(family).is_some()) {
            let problem =
                if body.paused.is_some() { "is not being migrated" } else { "was changed concurrently" };
            return Err(LinkerError::refused(
                format!("family {family} {problem}"),
                format!("check `towpath status {}`", shell_word(family)),
            ));
        }
        let (link, options) = (&running.link, changed(Migration::default(), body, request));
        let limits = summary(&options);
        let armed = Armed {
            id: self.operations.new_id("migrate"),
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
        let evidence =
            vec![requested("migrate", None, &armed.request, link.plan_hash), Body::Noted { sentence }];
        link.ledger.record_signed(Some(request.actor.clone()), evidence).await?;
        let operation = self.start_armed(armed, Some(guard));
        // The operation releases the lock once it is journaled. A client that detaches relies on that entry.
        drop(self.locks.acquire(family).await);
        self.journal.check_ownership()?;
        Ok(operation)
    }

    /// `None`: no migration is in progress. This does not take the family's lock, which the move of a connector holds, so that a pause
    /// takes effect at once.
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
        let options = changed(before.clone(), body, request);
        let (actor, mut sentences) = (&request.actor.name, Vec::new());
        if options != before {
            sentences.push(format!("{actor} changed {id}: {}", summary(&options)));
            self.journal.append(Entry::Migration { id, options }).await?;
        }
        if body.paused == Some(false)
            && let Ok(running) = self.family(family)
        {
            for (group, mover) in &running.movers {
                let alarms = mover.acknowledge_incidents();
                sentences.extend(
                    alarms.iter().map(|alarm| format!("{actor} acknowledged an alarm of {group}: {alarm}")),
                );
            }
        }
        for sentence in sentences {
            operation.step(None, &sentence);
            let recorded = match self.family(family) {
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

    async fn rehearse_migration(
        &self,
        family: &str,
        body: &MigrateBody,
        request: &Request,
    ) -> Result<Arc<Operation>, LinkerError> {
        let record = self.record_of(family).ok().filter(|record| !record.is_over());
        let is_new = |plan: Plan| {
            plan.family == family && record.as_ref().is_none_or(|it| it.linked.plan_hash != plan.hash())
        };
        let mut beside = body.plans.clone();
        let own = beside.iter().position(|text| Plan::from_yaml(&text.file, &text.yaml).is_ok_and(is_new));
        let (mut steps, mut warnings) = (Vec::new(), Vec::new());
        let (plan, features) = match own.map(|index| beside.remove(index)) {
            Some(text) => {
                let mut checked = self.check(&text.file, &text.yaml, &beside).await?;
                let (_, members) = self.check_activation(&mut checked, request).await?;
                if let Ok(running) = self.family(family) {
                    for name in running.dropped_by(&checked.file.plan).await? {
                        warnings.push(format!("the plan drops group {name}, and its route on the target"));
                    }
                }
                // Each of these would raise an alarm, which stops the migration before its first move.
                let required = checked.missing.iter().filter(|it| {
                    it.stops_link()
                        || (body.until != Some(Until::Linked)
                            && it.right.is_required()
                            && !it.right.is_for_write_back())
                });
                if let Some((what, grants)) = describe_missing(required) {
                    let fix = format!(
                        "run `towpath plan permissions {} --apply`, or {grants}",
                        shell_word(&text.file)
                    );
                    return Err(LinkerError::refused(what, fix));
                }
                warnings.extend(checked.admission.caution());
                if body.until != Some(Until::Linked)
                    && let Some(obstacle) = checked.admission.obstacle
                {
                    let fix = format!("{}; to mirror in the meantime, add --until linked", obstacle.fix);
                    return Err(LinkerError::refused(obstacle.reason, fix));
                }
                if body.until != Some(Until::Linked) {
                    check_one_deployment(members, &checked.target.name, record.as_ref())?;
                }
                let topics = format_count(checked.topics.len(), "topic");
                steps.push(format!(
                    "link {}: mirror {topics} from {} to {}",
                    text.file, checked.source.name, checked.target.name
                ));
                warnings.extend(checked.warnings);
                (checked.file.plan, TargetFeatures::of(&checked.target.client).await?)
            }
            None => {
                let running = self.family(family)?;
                // A linked plan is not rejected, because super users and `allow.everyone.if.no.acl.found` cannot be observed.
                let admission = running.admission().unwrap_or_default();
                warnings.extend(admission.caution());
                warnings.extend(admission.obstacle.map(|it| format!("{}; fix: {}", it.reason, it.fix)));
                let is_own = |plan: Plan| plan.family == family;
                let active =
                    beside.iter().position(|it| Plan::from_yaml(&it.file, &it.yaml).is_ok_and(is_own));
                if let Some(index) = active {
                    let text = beside.remove(index);
                    let mut of_link = Box::pin(self.warnings_of_active(&text, &beside)).await;
                    of_link.retain(|warning| !warnings.contains(warning));
                    warnings.extend(of_link);
                }
                (Plan::clone(&running.link.plan), running.link.mirror.features)
            }
        };
        if let Ok(running) = self.family(family) {
            let waits =
                running.interventions().into_iter().chain(running.alarm_wait(&status::family(&running)));
            warnings.extend(waits.map(|wait| wait.to_string()));
        }
        let before = self.journal.with(|recorded| recorded.migration_of(family)?.migration.clone());
        let options = changed(before.unwrap_or_default(), body, request);
        let mut stages = stages(&plan, features.forwards_producers, options.until);
        if let Some(record) = &record {
            stages = record.remaining(stages);
        }
        steps.extend((!plan.topics.is_empty()).then(|| "compare both sides, record by record".to_owned()));
        steps.extend(stages.iter().flat_map(|stage| explain(&plan, stage, features.forwards_producers)));
        warnings.extend(options.window.map(|window| format!("moves begin only in {window} UTC")));
        let is_delayed = options.window.is_some()
            || !plan.waves.is_default()
            || stages
                .iter()
                .skip(1)
                .any(|it| matches!(it, Stage::Groups(names) | Stage::Producers(names) if !names.is_empty()));
        if is_delayed && plan.groups.iter().any(|group| !group.is_rolling()) {
            warnings.push("a group without `redeploy: rolling` stops if all its instances are redeployed before its turn".into());
        }
        let outcome =
            MigrationOutcome { stages: steps, until: options.until, is_linked: own.is_none(), warnings };
        let operation = self.operations.begin("migrate", family, request);
        operation.end(CommandResult::done(Outcome::Migration(outcome)));
        Ok(operation)
    }
}

/// A backup or a monitor can run on both clusters under one group ID. A migration would take its members on the target for a redeploy.
fn check_one_deployment(
    groups: Vec<UnheldMembers>,
    target: &str,
    linked: Option<&FamilyRecord>,
) -> Result<(), LinkerError> {
    let mut on_target = Vec::new();
    for UnheldMembers { group, members } in groups {
        if linked.is_some_and(|record| record.linked.plan.group(&group).is_some()) {
            continue;
        }
        let members = members.map_err(|error| {
            let (cause, fix) = error.message_and_fix();
            LinkerError::refused(
                format!("cannot check whether group {group} has members on {target}: {cause}"),
                fix,
            )
        })?;
        if !members.is_empty() {
            on_target.push(group);
        }
    }
    if on_target.is_empty() {
        return Ok(());
    }
    Err(LinkerError::refused(
        format!(
            "consumers on {target} already use the group ID {}, and the migration would move each such group to them at once",
            on_target.join(", ")
        ),
        "if they are another deployment, give it another group.id; if they are redeployed instances, run this command with --until \
         linked first",
    ))
}

fn changed(before: Migration, body: &MigrateBody, request: &Request) -> Migration {
    let by = format!("by {}: {}", request.actor.name, request.reason);
    Migration {
        until: body.until.unwrap_or(before.until),
        window: body.window.or(before.window),
        paused: body
            .paused
            .map_or(before.paused, |pauses| pauses.then(|| by.trim_end_matches(": ").to_owned())),
    }
}

/// The lines of a dry run for one stage.
fn explain(plan: &Plan, stage: &Stage, forwards_producers: bool) -> Vec<String> {
    let (action, target) = (describe(stage), &plan.target);
    let names = match stage {
        Stage::Groups(names) => names,
        Stage::Connectors(_) if forwards_producers => return vec![action],
        Stage::Connectors(_) => {
            return vec![format!("{action}; those that only read move before the producers")];
        }
        Stage::Producers(_) if forwards_producers => {
            return vec![format!("{action}, once all of them write through {target}")];
        }
        Stage::Producers(_) => {
            return vec![format!("{action}; the producers' owners redeploy after this step")];
        }
    };
    let (canary, others): (Vec<&String>, Vec<&String>) =
        names.iter().partition(|it| plan.waves.canary.as_ref() == Some(it));
    let soak = format_duration(plan.waves.soak_ms);
    let mut lines = Vec::from_iter(
        canary
            .iter()
            .map(|name| format!("cut over the canary {name} when it is redeployed, and soak for {soak}")),
    );
    let each = others.iter().filter_map(|name| plan.group(name)).map(|group| match group.after.is_empty() {
        true => group.name.clone(),
        false => format!("{} (after {})", group.name, group.after.join(" and ")),
    });
    let waves = match plan.waves.is_default() {
        true => String::new(),
        false => format!(", {} at a time, with a soak of {soak} after each wave", plan.waves.parallel),
    };
    if !others.is_empty() {
        lines.push(format!(
            "cut over each group when it is redeployed{waves}: {}",
            Vec::from_iter(each).join(", ")
        ));
    }
    lines
}
