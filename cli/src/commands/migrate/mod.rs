//! `towpath migrate PLAN…`: checks all plans, links them, and starts a migration of each family in the
//! service.

mod completed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use towpath_api::{MigrateBody, Names, Outcome, PlanText, exit};
use towpath_env::Env;
use towpath_linker_base::text::{NOT_RUNNING_YET, named};
use towpath_plans::OperationKind;
use towpath_plans::gates::{Acceptance, GatedCommand, shell_option, shell_word};
use towpath_plans::migration::{Until, Window};
use towpath_plans::model::{PlanFile, PlanSet, link_order};

use self::completed::{ConfiguredClusters, check_no_additions, check_topics_remain};
use super::accept::AcceptParser;
use super::families::{Parts, first_errors};
use super::link::{link_batch, plan_set, read_all, text_of};
use super::warnings::Warnings;
use crate::failure::{ExitResult, Failure};
use crate::follow::{self, FamilyCount, Left};
use crate::output::{Output, note};
use crate::received::{ReceivedOperation, outcome_of};
use crate::service::{Api, Asked, Talk, of_family};

/// How long a service that has just been started may take to listen.
const START_MAX: Duration = Duration::from_secs(15);
const START_AGAIN: Duration = Duration::from_millis(200);
/// How long the command waits for linked families that are still starting.
const FAMILY_START_MAX: Duration = Duration::from_secs(30);
const FAMILY_START_AGAIN: Duration = Duration::from_secs(1);

/// Arguments of `towpath migrate`.
#[derive(Args)]
pub struct Arguments {
    /// Plan files, or the names of linked families
    #[arg(value_name = "PLAN", required = true)]
    plans: Vec<PathBuf>,
    /// Stop after this stage: linked, consumers or producers [default: producers]
    #[arg(long, value_name = "STAGE")]
    until: Option<Until>,
    /// Begin moves only between these times of day, in UTC, for example 22:00-04:00
    #[arg(long, value_name = "HH:MM-HH:MM")]
    window: Option<Window>,
    /// Begin no further move; mirroring continues
    #[arg(long, conflicts_with_all = ["resume", "dry_run"])]
    pause: bool,
    /// Continue a paused migration, and acknowledge its alarms about past events
    #[arg(long, conflicts_with = "dry_run")]
    resume: bool,
    /// Return once the migration has started, instead of following it
    #[arg(long)]
    detach: bool,
    /// Link the plans although this check fails, and record that in the evidence
    #[arg(long, value_name = "GATE", conflicts_with_all = ["pause", "resume"], value_parser = AcceptParser(&[GatedCommand::Link]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// A family, with the position of its plan if the command line names a file.
struct Selected {
    family: String,
    plan: Option<usize>,
}

pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let (files, names): (Vec<_>, Vec<_>) =
        arguments.plans.iter().partition(|path| path.exists() && !path.is_dir());
    let texts: Vec<PlanText> = files.into_iter().map(|file| text_of(file)).collect::<Result<_, _>>()?;
    let plans = read_all(&texts)?;
    let selected = select(&api, &plans, &texts, names).await?;
    let batch_size = if selected.len() <= PlanSet::FEW { 1 } else { PlanSet::BATCH_MAX };
    let body = MigrateBody {
        request: arguments.asked.request(),
        until: arguments.until,
        window: arguments.window,
        paused: (arguments.pause || arguments.resume).then_some(arguments.pause),
        plans: Vec::new(),
        accept: arguments.accept.clone(),
    };
    if body.paused.is_none() {
        let set = plan_set(&api, &plans).await?;
        let Checked { checks, unlinked, clusters } =
            check(&api, &selected, &set, &texts, batch_size, &body).await;
        if !checks.are_done() {
            note("nothing was changed");
            return checks.brief_if(selected.len() > 1).then(String::new()).show(&output);
        }
        let clusters = Vec::from_iter(clusters).join("\n");
        if body.request.dry_run {
            let next = format!("{clusters}\n\n{}", for_real(&arguments));
            return checks.then(next.trim_start().to_owned()).show(&output);
        }
        clusters.lines().for_each(note);
        // All plans are linked before any migration starts, so that each family knows the shared groups that
        // read its topics.
        let mut links = Parts::new(OperationKind::Link).brief_if(true);
        let mut progress = FamilyCount::new("plans linked", unlinked.len());
        for batch in set.batches(unlinked) {
            link_batch(&api, &set, &texts, &batch, &body.request, &body.accept, &mut links).await;
            // Later plans may depend on the one that has failed.
            if !links.may_continue() {
                drop(progress);
                note("no migration was started; repeat the command to continue");
                return links.show(&output);
            }
            progress.set(links.count());
        }
    }
    let body = MigrateBody { accept: Vec::new(), ..body };
    let begun = start_migrations(&api, &selected, batch_size, &body).await;
    if arguments.detach || body.paused.is_some() {
        return acknowledge(&begun, body.paused, &output);
    }
    let are_several = begun.len() > 1;
    let mut parts = Parts::new(OperationKind::Migrate).brief_if(are_several);
    let mut has_all_moved = true;
    for (family, left) in follow::migrations(&api, begun).await? {
        has_all_moved &= left.as_ref().is_ok_and(Left::has_moved_everything);
        parts.push(family, left);
    }
    if are_several && has_all_moved {
        parts = parts.then(complete_command(&api, &selected).await);
    }
    parts.show(&output)
}

/// `--all` would also complete the linked families that this command does not name.
async fn complete_command(api: &Api, selected: &[Selected]) -> String {
    let names: Result<Names, Failure> = api.get(&["v1", "families"], &[]).await;
    let linked = names.map(|names| names.families.iter().filter(|family| family.linked).count());
    if linked.is_ok_and(|linked| linked == selected.len()) {
        return "towpath complete --all --dry-run".into();
    }
    if selected.len() > PlanSet::FEW {
        return "towpath status".into();
    }
    let names = Vec::from_iter(selected.iter().map(|one| shell_word(&one.family)));
    format!("towpath complete {} --dry-run", names.join(" "))
}

/// A family that is still starting is retried after the others, so that it does not delay them.
async fn start_migrations(
    api: &Api,
    selected: &[Selected],
    batch_size: usize,
    body: &MigrateBody,
) -> Vec<(String, Result<ReceivedOperation, Failure>)> {
    let env = Env::real();
    let mut results = BTreeMap::new();
    let mut pending = Vec::from_iter(selected.iter().map(|one| one.family.as_str()));
    let mut deadline = None;
    loop {
        for batch in pending.chunks(batch_size) {
            let requests = Vec::from_iter(batch.iter().map(|family| (of_family(family, "migrate"), body)));
            results.extend(batch.iter().copied().zip(api.post_all::<ReceivedOperation>(&requests).await));
        }
        pending.retain(|family| results[family].as_ref().is_err_and(is_starting));
        if pending.is_empty() || body.paused.is_some() {
            break;
        }
        if deadline.is_none() {
            note(&format!("waiting up to {} s for {} to start", FAMILY_START_MAX.as_secs(), named(&pending)));
        }
        if env.elapsed() >= *deadline.get_or_insert(env.elapsed() + FAMILY_START_MAX) {
            note(&format!(
                "! no migration was started for {}; fix: see the cause in `towpath status`, then repeat the command",
                named(&pending)
            ));
            for family in &pending {
                if let Some(Err(failure)) = results.get_mut(family) {
                    failure.exit_code = exit::RUNNING;
                }
            }
            break;
        }
        env.sleep(FAMILY_START_AGAIN).await;
    }
    selected
        .iter()
        .filter_map(|one| Some((one.family.clone(), results.remove(one.family.as_str())?)))
        .collect()
}

fn is_starting(failure: &Failure) -> bool {
    failure.problem.message.contains(NOT_RUNNING_YET)
}

/// The families whose migration has not been completed, with those first that others depend on.
async fn select(
    api: &Api,
    plans: &[PlanFile],
    texts: &[PlanText],
    names: Vec<&PathBuf>,
) -> Result<Vec<Selected>, Failure> {
    let known = families_once_started(api).await?.families;
    let known = BTreeMap::from_iter(known.into_iter().map(|it| (it.family.clone(), it)));
    let of_file = |index: usize| Selected { family: plans[index].plan.family.clone(), plan: Some(index) };
    let mut selected: Vec<Selected> = link_order(plans).into_iter().map(of_file).collect();
    for family in names.into_iter().map(|name| name.display().to_string()) {
        if !known.contains_key(&family) {
            let problem = format!("{family} is neither a plan file nor a linked family");
            return Err(Failure::caller(
                problem,
                "specify plan files, for example `towpath migrate plans/*.yaml`",
            ));
        }
        if !selected.iter().any(|it| it.family == family) {
            selected.push(Selected { family, plan: None });
        }
    }
    let mut clusters = ConfiguredClusters::new(api);
    let mut completed = Vec::new();
    let mut completed_plans = Vec::new();
    let mut remaining = Vec::new();
    for one in selected {
        let Some(last) = known.get(&one.family).filter(|it| it.state == "completed") else {
            remaining.push(one);
            continue;
        };
        if let Some(index) = one.plan
            && clusters.is_another_migration(last, &plans[index].plan, &texts[index]).await?
        {
            remaining.push(one);
        } else {
            if let Some(index) = one.plan {
                check_no_additions(last, &plans[index])?;
                completed_plans.push(&texts[index]);
            }
            completed.push(last);
        }
    }
    check_topics_remain(api, &completed_plans).await?;
    if completed.len() > PlanSet::FEW {
        let names = Vec::from_iter(completed.iter().map(|it| it.family.as_str()));
        note(&format!("{} are already completed", named(&names)));
    } else {
        completed.iter().for_each(|it| note(&format!("{} is already completed", it.family)));
    }
    if remaining.is_empty() {
        note("to move a family to another cluster, see docs/guides/completing.md#migrating-a-family-again");
    }
    Ok(remaining)
}

async fn families_once_started(api: &Api) -> Result<Names, Failure> {
    let env = Env::real();
    let (until, mut is_reported) = (env.elapsed() + START_MAX, false);
    loop {
        match api.get(&["v1", "families"], &[]).await {
            Err(failure) if failure.kind == "service" && env.elapsed() < until => {
                if !std::mem::replace(&mut is_reported, true) {
                    note(&format!("waiting up to {} s for the linking service", START_MAX.as_secs()));
                }
                env.sleep(START_AGAIN).await;
            }
            names => return names,
        }
    }
}

/// The dry runs of all families.
struct Checked {
    checks: Parts,
    /// The positions of the plans that are not active.
    unlinked: Vec<usize>,
    /// One line for each pair of source and target.
    clusters: BTreeSet<String>,
}

async fn check(
    api: &Api,
    selected: &[Selected],
    set: &PlanSet<'_>,
    texts: &[PlanText],
    batch_size: usize,
    body: &MigrateBody,
) -> Checked {
    let uncompleted = BTreeSet::from_iter(selected.iter().filter_map(|one| one.plan));
    let dry_run = |one: &Selected| {
        let needed = one.plan.into_iter().flat_map(|own| set.beside(own).into_iter().chain([own]));
        let plans = needed.filter(|index| uncompleted.contains(index)).map(|index| texts[index].clone());
        let mut dry_run = MigrateBody { plans: plans.collect(), ..body.clone() };
        dry_run.request.dry_run = true;
        dry_run
    };
    let mut results = Vec::new();
    let mut progress = FamilyCount::new("families checked", selected.len());
    for batch in selected.chunks(batch_size) {
        let requests =
            Vec::from_iter(batch.iter().map(|one| (of_family(&one.family, "migrate"), dry_run(one))));
        results.extend(api.post_all::<ReceivedOperation>(&requests).await);
        progress.set(results.len());
    }
    drop(progress);
    let mut checks = Parts::of_plans(OperationKind::Migrate, selected.len());
    let mut unlinked = Vec::new();
    let mut clusters = BTreeSet::new();
    let mut warnings = Warnings::default();
    for (one, checked) in selected.iter().zip(results) {
        match checked.as_ref().map(outcome_of) {
            Ok(Ok(Some(Outcome::Migration(outcome)))) => {
                if !outcome.is_linked {
                    unlinked.extend(one.plan);
                }
                // A service of version 0.6 reports no addresses.
                if !outcome.source_bootstrap.is_empty() {
                    let (source, target) =
                        (outcome.source_bootstrap.join(","), outcome.target_bootstrap.join(","));
                    clusters.insert(format!("from {source} to {target}"));
                }
                if !body.request.dry_run {
                    warnings.add(&one.family, &outcome.warnings);
                }
            }
            // This plan is active already, and the service keeps trying to start its family.
            Err(failure) if is_starting(failure) && !body.request.dry_run => continue,
            _ => unlinked.extend(one.plan),
        }
        checks.push(one.family.clone(), checked.map(Left::ended));
    }
    let lines =
        if selected.len() > PlanSet::FEW { warnings.summary("--dry-run --json") } else { warnings.lines() };
    lines.iter().for_each(|line| note(line));
    Checked { checks, unlinked, clusters }
}

/// The result of a command that does not follow its operations.
fn acknowledge(
    begun: &[(String, Result<ReceivedOperation, Failure>)],
    paused: Option<bool>,
    output: &Output,
) -> ExitResult {
    let state = match paused {
        Some(true) => "is paused; a move in progress finishes, and mirroring continues",
        Some(false) => "has resumed",
        None => "continues in the service",
    };
    let (mut lines, mut families, mut exit_code) = (Vec::new(), Vec::new(), exit::DONE);
    let mut errors = Vec::new();
    for (family, operation) in begun {
        match operation {
            Ok(operation) => {
                lines.push(format!("{family}: {} {state}", operation.id));
                families.push(json!(operation));
            }
            Err(failure) => {
                exit_code = exit_code.max(failure.exit_code);
                lines.push(format!("{family}: {failure}"));
                errors.push((family.as_str(), failure.clone()));
                families.push(
                    json!({ "family": family, "error": failure.document(), "exit_code": failure.exit_code }),
                );
            }
        }
    }
    if begun.len() > 1 {
        let accepted = begun.len() - errors.len();
        lines = vec![format!("the migration of {accepted} of {} families {state}", begun.len())];
        lines.extend(first_errors(errors));
    }
    if paused != Some(true) && begun.iter().any(|(_, operation)| operation.is_ok()) {
        lines.push("\nThe service saves the recovery sheets under recovery/ in its data folder.".into());
        lines.push(
            "After each cutover, keep the output of `towpath recovery FAMILY` on another machine.".into(),
        );
    }
    output.result(
        &format!("{}\n\ntowpath status", lines.join("\n")),
        &json!({ "families": families, "exit_code": exit_code }),
    )?;
    Ok(exit_code)
}

fn for_real(arguments: &Arguments) -> String {
    if arguments.plans.len() > PlanSet::FEW {
        return "To migrate, repeat the command without --dry-run.".into();
    }
    let mut words = vec!["towpath migrate".to_owned()];
    words.extend(arguments.plans.iter().map(|plan| shell_word(&plan.display().to_string())));
    words.extend(arguments.until.map(|until| shell_option("--until", until.as_str())));
    words.extend(arguments.window.map(|window| format!("--window {window}")));
    words.extend(arguments.accept.iter().map(Acceptance::option));
    words.join(" ")
}
