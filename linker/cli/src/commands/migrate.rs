//! `towpath migrate PLAN…`: checks all plans, links them, and starts a migration of each family in the service.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use serde_json::json;
use towpath_api::{LinkBody, MigrateBody, Names, Outcome, PlanText, RequestOptions, exit};
use towpath_env::Env;
use towpath_plans::gates::{shell_option, shell_word};
use towpath_plans::migration::{Until, Window};
use towpath_plans::model::link_order;

use super::families::Parts;
use super::link::{read_all, text_of};
use crate::failure::{ExitResult, Failure};
use crate::follow::{self, Left};
use crate::output::{Output, note};
use crate::received::{ReceivedOperation, outcome_of};
use crate::rendered::sanitized;
use crate::service::{Api, Asked, Talk, of_family};
use crate::sheets;

/// How long a service that has just been started may take to listen.
const START_MAX: Duration = Duration::from_secs(15);
const START_AGAIN: Duration = Duration::from_millis(200);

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
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// A family, with its plan if the command line names a file.
struct Selected {
    family: String,
    plan: Option<PlanText>,
}

pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let api = arguments.talk.api()?;
    let selected = select(&api, &arguments.plans).await?;
    let body = MigrateBody {
        request: arguments.asked.request(),
        until: arguments.until,
        window: arguments.window,
        paused: (arguments.pause || arguments.resume).then_some(arguments.pause),
        plans: Vec::new(),
    };
    if body.paused.is_none() {
        let (checks, unlinked) = check(&api, &selected, &body).await;
        if !checks.are_done() {
            note("nothing was changed");
            return checks.show(&output);
        }
        if body.request.dry_run {
            return checks.then(for_real(&arguments)).show(&output);
        }
        // All plans are linked before any migration starts, so that each family knows the shared groups that read its topics.
        let links = link(&api, unlinked, &body.request).await;
        if !links.are_done() {
            note("no migration was started; repeat the command to continue");
            return links.show(&output);
        }
    }
    let mut begun = Vec::new();
    for Selected { family, .. } in selected {
        let operation = api.post::<ReceivedOperation>(&of_family(&family, "migrate"), &body).await;
        begun.push((family, operation));
    }
    if arguments.detach || body.paused.is_some() {
        return acknowledge(&begun, body.paused, &output);
    }
    let (api, are_several) = (&api, begun.len() > 1);
    let following = begun.into_iter().map(|(family, operation)| async move {
        let left = match operation {
            Ok(operation) => {
                let following = follow::follow_as(api, operation, are_several.then(|| family.clone()));
                sheets::save_during(api, &family, following).await
            }
            Err(failure) => Err(failure),
        };
        (family, left)
    });
    let mut parts = Parts::new("migrate");
    join_all(following).await.into_iter().for_each(|(family, left)| parts.push(family, left));
    parts.show(&output)
}

/// The families that have not been completed, with those first that others depend on.
async fn select(api: &Api, arguments: &[PathBuf]) -> Result<Vec<Selected>, Failure> {
    let (files, names): (Vec<_>, Vec<_>) = arguments.iter().partition(|path| path.exists() && !path.is_dir());
    let texts: Vec<PlanText> = files.into_iter().map(|file| text_of(file)).collect::<Result<_, _>>()?;
    let plans = read_all(&texts)?;
    let known = families_once_started(api).await?.families;
    let of_file = |index: usize| Selected {
        family: plans[index].plan.family.clone(),
        plan: Some(texts[index].clone()),
    };
    let mut selected: Vec<Selected> = link_order(&plans).into_iter().map(of_file).collect();
    for family in names.into_iter().map(|name| name.display().to_string()) {
        if !known.iter().any(|it| it.family == family) {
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
    selected.retain(|one| {
        let is_completed = known.iter().any(|it| it.family == one.family && it.state == "completed");
        if is_completed {
            note(&format!("{} is already completed", one.family));
        }
        !is_completed
    });
    Ok(selected)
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

/// Runs the dry run of each family. Also returns the families whose plan is not the active one.
async fn check<'a>(api: &Api, selected: &'a [Selected], body: &MigrateBody) -> (Parts, Vec<&'a Selected>) {
    let mut dry_run =
        MigrateBody { plans: selected.iter().filter_map(|it| it.plan.clone()).collect(), ..body.clone() };
    dry_run.request.dry_run = true;
    let (mut checks, mut unlinked) = (Parts::new("migrate"), Vec::new());
    // A warning about a cluster is the same for every family.
    let mut warned: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for one in selected {
        let checked = api.post::<ReceivedOperation>(&of_family(&one.family, "migrate"), &dry_run).await;
        match checked.as_ref().map(outcome_of) {
            Ok(Ok(Some(Outcome::Migration(outcome)))) => {
                unlinked.extend((!outcome.is_linked).then_some(one));
                for warning in outcome.warnings.iter().filter(|_| !body.request.dry_run) {
                    warned.entry(sanitized(warning)).or_default().push(&one.family);
                }
            }
            _ => unlinked.push(one),
        }
        checks.push(one.family.clone(), checked.map(Left::ended));
    }
    for (warning, families) in warned {
        note(&format!("! {}: {warning}", families.join(", ")));
    }
    (checks, unlinked)
}

/// Stops at the first plan that fails, because the later ones may depend on it.
async fn link(api: &Api, unlinked: Vec<&Selected>, request: &RequestOptions) -> Parts {
    let mut links = Parts::new("link");
    for Selected { family, plan } in unlinked {
        let Some(PlanText { file, yaml }) = plan.clone().filter(|_| links.are_done()) else { continue };
        let body = LinkBody { file, yaml, request: request.clone(), beside: Vec::new() };
        links.add(api, family.clone(), api.post(&["v1", "links"], &body).await).await;
    }
    links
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
    for (family, operation) in begun {
        match operation {
            Ok(operation) => {
                lines.push(format!("{family}: {} {state}", operation.id));
                families.push(json!(operation));
            }
            Err(failure) => {
                exit_code = exit_code.max(failure.exit_code);
                lines.push(format!("{family}: {failure}"));
                families.push(
                    json!({ "family": family, "error": failure.document(), "exit_code": failure.exit_code }),
                );
            }
        }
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
    let mut words = vec!["towpath migrate".to_owned()];
    words.extend(arguments.plans.iter().map(|plan| shell_word(&plan.display().to_string())));
    words.extend(arguments.until.map(|until| shell_option("--until", until.as_str())));
    words.extend(arguments.window.map(|window| format!("--window {window}")));
    words.join(" ")
}
