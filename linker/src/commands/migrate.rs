//! The dry run of `towpath migrate`. [`crate::migration`] runs the migration itself.

use std::sync::Arc;

use towpath_api::{MigrateBody, MigrationOutcome, Outcome, PlanText, Request};
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::FamilyRecord;
use towpath_plans::gates::shell_word;
use towpath_plans::migration::{Stage, Until, stages};
use towpath_plans::model::{PlanFile, format_count, format_duration};
use towpath_plans::{OperationKind, Plan};

use crate::family::next_step::{alarm_wait, describe};
use crate::link::access::permissions::describe_missing;
use crate::migration::start::changed_options;
use crate::service::Service;
use crate::supervisor::hold::UnheldMembers;

pub(super) async fn dry_run(
    service: &Service,
    family: &str,
    body: &MigrateBody,
    request: &Request,
) -> Result<Arc<Operation>, LinkerError> {
    let record = service.record_of(family).ok().filter(|record| !record.is_over());
    let is_new = |plan: Plan| {
        plan.family == family
            && record
                .as_ref()
                .is_none_or(|it| it.linked.plan_hash != plan.hash() || it.linked.lacks_acceptance_of(request))
    };
    let mut beside = body.plans.clone();
    let own = beside.iter().position(|text| {
        let Ok(mut file) = PlanFile::read(&text.file, &text.yaml) else { return false };
        if let Some(record) = &record {
            file.continue_offsets_of(&record.linked.plan);
        }
        is_new(file.plan)
    });
    let (mut steps, mut warnings) = (Vec::new(), Vec::new());
    let (plan, features) = match own.map(|index| beside.remove(index)) {
        Some(text) => {
            let mut checked = service.check(&text.file, &text.yaml, &beside).await?;
            if let Some(blocked) = checked.blocked(request) {
                let operation = service.operations.begin(OperationKind::Migrate, family, request);
                operation.end(blocked);
                return Ok(operation);
            }
            let members = service.supervisor.check_activation(&mut checked, request).await?.members_at_target;
            if let Some(running) = service.families.find(family) {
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
                let fix =
                    format!("run `towpath plan permissions {} --apply`, or {grants}", shell_word(&text.file));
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
            let running = service.family(family)?;
            // A linked plan is not rejected, because super users and `allow.everyone.if.no.acl.found` cannot
            // be observed.
            let admission = running.admission().unwrap_or_default();
            warnings.extend(admission.caution());
            warnings.extend(admission.obstacle.map(|it| format!("{}; fix: {}", it.reason, it.fix)));
            let is_own = |plan: Plan| plan.family == family;
            let active = beside.iter().position(|it| Plan::from_yaml(&it.file, &it.yaml).is_ok_and(is_own));
            if let Some(index) = active {
                let text = beside.remove(index);
                let mut of_link = Box::pin(warnings_of_active(service, &text, &beside)).await;
                of_link.retain(|warning| !warnings.contains(warning));
                warnings.extend(of_link);
            }
            (Plan::clone(&running.link.plan), running.link.mirror.features)
        }
    };
    if let Some(running) = service.families.find(family) {
        let waits = running.interventions().into_iter().chain(alarm_wait(&running.alarms()));
        warnings.extend(waits.map(|wait| wait.to_string()));
    }
    let before = service.journal.with(|recorded| recorded.migration_of(family)?.migration.clone());
    let options = changed_options(before.unwrap_or_default(), body, request);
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
        warnings.push(
            "a group stops consuming if all its instances are redeployed before its turn, unless its plan \
             sets `redeploy: rolling`"
                .into(),
        );
    }
    let outcome = MigrationOutcome {
        stages: steps,
        until: options.until,
        is_linked: own.is_none(),
        warnings,
        source_bootstrap: service.config().client(&plan.source)?.bootstrap,
        target_bootstrap: service.config().client(&plan.target)?.bootstrap,
    };
    let operation = service.operations.begin(OperationKind::Migrate, family, request);
    operation.end(CommandResult::done(Outcome::Migration(outcome)));
    Ok(operation)
}

/// The warnings of `link --dry-run` for the active plan. That plan is not linked again, so a failed check is
/// a warning too.
async fn warnings_of_active(service: &Service, text: &PlanText, beside: &[PlanText]) -> Vec<String> {
    let checked = match service.check(&text.file, &text.yaml, beside).await {
        Ok(checked) => checked,
        Err(error) => return vec![error.one_line()],
    };
    let members = match service.supervisor.members_at_target(&checked).await {
        Ok(groups) => groups.iter().filter_map(|group| group.warning(&checked.target.name)).collect(),
        Err(error) => vec![error.one_line()],
    };
    [checked.warnings, members].concat()
}

/// A backup or a monitor can run on both clusters under one group ID. A migration would take its members on
/// the target for a redeploy.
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
    let each = others.iter().filter_map(|name| plan.group(name)).map(|group| {
        if group.after.is_empty() {
            group.name.clone()
        } else {
            format!("{} (after {})", group.name, group.after.join(" and "))
        }
    });
    let waves = if plan.waves.is_default() {
        String::new()
    } else {
        format!(", {} at a time, with a soak of {soak} after each wave", plan.waves.parallel)
    };
    if !others.is_empty() {
        lines.push(format!(
            "cut over each group when it is redeployed{waves}: {}",
            Vec::from_iter(each).join(", ")
        ));
    }
    lines
}
