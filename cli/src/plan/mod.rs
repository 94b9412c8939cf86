//! `towpath plan check`, `show` and `permissions`: a plan's settings, its problems, how long catching up will
//! take, and the permissions that it needs. Needs no service.

pub mod permissions;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width, presets};
use serde_json::{Value, json};
use towpath_api::exit;
use towpath_env::{Env, Problem};
use towpath_linker::link::access::strimzi::{kafka_topics, kafka_users};
use towpath_linker::load;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_plans::discovery::printable;
use towpath_plans::model::{
    BrokerLoad, GroupPlan, PlanError, PlanFile, Setting, SettingSource, check_plans, decode, format_bytes,
    format_rounded,
};
use towpath_plans::{Plan, Side};

use crate::failure::ExitResult;
use crate::help;
use crate::output::{Output, note};
use crate::rendered::{self, Rendered};

/// What can be done with a plan's file.
#[derive(Subcommand)]
pub enum Command {
    /// Validate plan files, and report each error with its line, column and fix
    #[command(after_help = help::PLAN_CHECK)]
    Check(CheckArguments),
    /// Show every setting of a plan, including the defaults and the reasons for them
    #[command(after_help = help::PLAN_SHOW)]
    Show(ShowArguments),
    /// Print or create the ACLs that plans need on both clusters
    #[command(after_help = help::PLAN_PERMISSIONS)]
    Permissions(Box<permissions::Arguments>),
}

/// Arguments of `towpath plan check`.
#[derive(Args)]
pub struct CheckArguments {
    /// Plan files; several files are also checked for conflicts with each other
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

/// Arguments of `towpath plan show`.
#[derive(Args)]
pub struct ShowArguments {
    /// Plan file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Service configuration file; used to detect the kind of target and to estimate the catch-up time
    #[arg(long, value_name = "SERVICE_FILE")]
    config: Option<PathBuf>,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

/// Runs a verb.
pub fn run(verb: Command) -> (Output, ExitResult) {
    match verb {
        Command::Check(arguments) => rendered::print("plan-check", arguments.json, check(&arguments)),
        Command::Show(arguments) => rendered::print("plan-show", arguments.json, show(&arguments)),
        Command::Permissions(arguments) => {
            rendered::print("plan-permissions", arguments.talk.json, permissions::run(&arguments))
        }
    }
}

/// Checks plans. Exit code 1 when one of them cannot be linked as it stands.
///
/// # Errors
/// A file cannot be read.
fn check(arguments: &CheckArguments) -> Result<Rendered> {
    let mut plans = Vec::new();
    let mut problems = Vec::new();
    for file in &arguments.files {
        match read(file)? {
            Ok(plan) => plans.push(plan),
            Err(refused) => problems.extend(refused.problems),
        }
    }
    // Plans that depend on others can only be checked together with them.
    if problems.is_empty()
        && arguments.files.len() > 1
        && let Err(refused) = check_plans(&plans, &[])
    {
        problems.extend(refused.problems);
    }
    Ok(if problems.is_empty() { sound(&arguments.files, &plans) } else { refused(&PlanError { problems }) })
}

/// Shows what a plan says. Exit code 1 when it cannot be read as one.
///
/// # Errors
/// A file cannot be read, or the source cannot be measured.
fn show(arguments: &ShowArguments) -> Result<Rendered> {
    let plan = match read(&arguments.file)? {
        Ok(plan) => plan,
        Err(error) => return Ok(refused(&error)),
    };
    let Some(config) = &arguments.config else { return Ok(shown(&plan, None, None)) };
    let config = ServiceConfig::read(config)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (measured, features) = runtime
        .block_on(async { tokio::join!(measure(&config, &plan.plan), features_of(&config, &plan.plan)) });
    let mut rendered = shown(&plan, Some(&measured?), features);
    if arguments.json && features.is_some_and(|features| !features.has_mirror_topics) {
        match runtime.block_on(strimzi_resources(&config, &plan.plan)) {
            Ok(items) => {
                rendered.document["strimzi"] = json!({ "apiVersion": "v1", "kind": "List", "items": items })
            }
            Err(error) => note(&format!("the resources for Strimzi are omitted: {}", error.one_line())),
        }
    }
    Ok(rendered)
}

async fn strimzi_resources(config: &ServiceConfig, plan: &Plan) -> Result<Vec<Value>, LinkerError> {
    let target = Cluster::connect(config, &plan.target, Side::Target, &Env::real()).await?;
    let mut resources = kafka_topics(plan, &target.client).await?;
    match kafka_users(plan, &target).await {
        Ok(users) => {
            resources.extend(users.resources);
            if !users.unnameable.is_empty() {
                note(&format!(
                    "no KafkaUser can have the name of {}; fix: add them to STRIMZI_IGNORED_USERS_PATTERN, or the User Operator \
                     deletes their ACLs",
                    users.unnameable.join("; ")
                ));
            }
        }
        Err(error) => note(&format!("the KafkaUser resources are omitted: {}", error.one_line())),
    }
    Ok(resources)
}

/// `None`: the target does not answer; a plan may be written before it exists.
async fn features_of(config: &ServiceConfig, plan: &Plan) -> Option<TargetFeatures> {
    let asked = async {
        TargetFeatures::of(&Cluster::connect(config, &plan.target, Side::Target, &Env::real()).await?.client)
            .await
    };
    let features = tokio::time::timeout(MEASURED, asked).await.ok().and_then(Result::ok);
    if features.is_none() {
        note(&format!("{} does not respond, so the kind of target is unknown", plan.target));
    }
    features
}

/// How long the source may take to connect.
const SILENT_AFTER: Duration = Duration::from_millis(1_500);
/// How long the growth of the source is measured.
const MEASURED: Duration = Duration::from_secs(10);

async fn measure(config: &ServiceConfig, plan: &Plan) -> Result<Vec<BrokerLoad>> {
    let env = Env::real();
    let mut connected = std::pin::pin!(Cluster::connect(config, &plan.source, Side::Source, &env));
    let source = tokio::select! {
        biased;
        connected = &mut connected => connected?,
        () = env.sleep(SILENT_AFTER) => {
            note(&format!("{} does not respond yet; retrying", plan.source));
            connected.await?
        }
    };
    note(&format!("measuring the produce rate on {} for {} s", plan.source, MEASURED.as_secs()));
    let load = load::measure(&source, plan, MEASURED, &env).await;
    source.client.close();
    Ok(load?)
}

pub fn read(file: &Path) -> Result<std::result::Result<PlanFile, PlanError>> {
    let name = file.display().to_string();
    let bytes = std::fs::read(file).map_err(|error| {
        Problem::new(format!("cannot read {name}: {error}"), "specify an existing, readable plan file")
    })?;
    Ok(decode(&name, bytes).and_then(|text| PlanFile::read(&name, &text)))
}

/// What a check of the files alone does not cover.
const OFFLINE: &str =
    "No cluster was contacted: `towpath link FILE --dry-run` checks topics, groups and coordinators.";

fn sound(files: &[PathBuf], plans: &[PlanFile]) -> Rendered {
    let lines: Vec<String> =
        plans.iter().map(|plan| format!("{}: {}", plan.file, summary(&plan.plan))).collect();
    let leans = plans.iter().any(|plan| !plan.plan.uses.is_empty()) && files.len() == 1;
    let note = if leans {
        "\nTopics under `uses:` belong to another plan: pass that file too, to check both together."
    } else {
        ""
    };
    let next =
        files.iter().map(|file| format!("towpath link {}", file.display())).collect::<Vec<_>>().join("\n");
    let text = format!("{}{note}\n{OFFLINE}\n\n{next}", lines.join("\n"));
    let families: Vec<_> = plans
        .iter()
        .map(|plan| json!({ "file": plan.file, "family": plan.plan.family, "hash": plan.plan.hash() }))
        .collect();
    let document = json!({ "sound": true, "offline": true, "problems": [], "plans": families });
    Rendered { text, document, exit_code: exit::DONE }
}

fn refused(error: &PlanError) -> Rendered {
    let count = error.problems.len();
    let mut lines = vec![format!("{count} problem{}", if count == 1 { "" } else { "s" }), String::new()];
    for problem in &error.problems {
        let place = match problem.line {
            0 => problem.file.clone(),
            line => format!("{}:{line}:{}", problem.file, problem.column),
        };
        lines.push(format!("{place}: {}", problem.message));
        lines.push(format!("  fix: {}", problem.fix));
    }
    let document = json!({ "sound": false, "problems": error.problems });
    let text = lines.join("\n");
    let fixes = error.problems.iter().map(|problem| printable(&problem.fix)).collect();
    Rendered::bad(text.clone(), Problem { message: text, fixes }, document, exit::FAILED)
}

fn summary(plan: &Plan) -> String {
    let count = |n: usize, what: &str| format!("{n} {what}{}", if n == 1 { "" } else { "s" });
    format!(
        "family {} moves {} and {} from {} to {}",
        plan.family,
        count(plan.topics.len(), "topic selector"),
        count(plan.groups.len(), "group"),
        plan.source,
        plan.target
    )
}

fn shown(file: &PlanFile, measured: Option<&[BrokerLoad]>, features: Option<TargetFeatures>) -> Rendered {
    let plan = &file.plan;
    let settings = plan.explain();
    let order: Vec<&str> = plan.move_order().iter().map(|group| group.name.as_str()).collect();
    let topics: Vec<String> = plan.topics.iter().map(ToString::to_string).collect();
    let or_none = |names: &str| if names.is_empty() { "none".to_owned() } else { names.to_owned() };
    let target = features
        .map(|features| {
            format!("{} is {}:\n  {}\n\n", plan.target, features.name(), features.consequences().join("\n  "))
        })
        .unwrap_or_default();
    let text = format!(
        "{}\n\n  plan hash  {}\n  topics     {}\n  groups     {}\n\nEach setting with its value, its origin, and the reason for the default:\n\n{}\n\n{target}{}\n\ntowpath link {}",
        summary(plan),
        plan.hash(),
        or_none(&printable(&topics.join(", "))),
        or_none(&printable(&order.join(", then "))),
        listing(&settings),
        estimated(plan, measured, &file.file),
        file.file,
    );
    let groups: Vec<&GroupPlan> = plan.move_order();
    let document = json!({
        "file": file.file,
        "family": plan.family,
        "source": plan.source,
        "target": plan.target,
        "target_kind": features.map(|features| features.kind),
        "hash": plan.hash(),
        "topics": topics,
        "groups": groups.iter().map(|group| &group.name).collect::<Vec<_>>(),
        "settings": settings,
        "estimate": measured.map(|brokers| json!({ "brokers": brokers, "whole": plan.estimate(brokers) })),
    });
    Rendered { text, document, exit_code: exit::DONE }
}

/// What catching up will take.
fn estimated(plan: &Plan, measured: Option<&[BrokerLoad]>, file: &str) -> String {
    let Some(brokers) = measured else {
        return format!(
            "Not measured: the kind of target, and the data size, time and egress needed to catch up.\ntowpath plan \
             show {file} --config SERVICE_FILE"
        );
    };
    let estimate = plan.estimate(brokers);
    let brokers = match brokers.len() {
        1 => "1 broker".to_owned(),
        n => format!("{n} brokers"),
    };
    let incoming = |id| move |load: &&BrokerLoad| Some(load.broker_id) == id;
    let slowest = measured.and_then(|all| all.iter().find(incoming(estimate.slowest_broker_id)));
    let limit = format_bytes(plan.link.bandwidth_bytes_per_s_max);
    let time = match (estimate.catch_up_ms, slowest) {
        (Some(ms), Some(load)) => format!(
            "{} at {limit} per broker and second; broker {} takes longest",
            format_rounded(ms),
            load.broker_id
        ),
        (Some(_), None) => "no backlog".into(),
        (None, load) => format!(
            "never: producers write {} per second to broker {}, and link.bandwidth_max is {limit}",
            format_bytes(load.map_or(0, |load| load.incoming_bytes_per_s)),
            load.map_or(-1, |load| load.broker_id)
        ),
    };
    let egress = estimate.egress_bytes.map_or_else(
        || "unbounded".to_owned(),
        |bytes| format!("{} until caught up, and the same again for the diff", size(bytes)),
    );
    format!(
        "To catch up, as measured on {} just now:\n  stored    {} on {brokers}\n  time      {time}\n  egress    {egress}",
        plan.source,
        size(estimate.held_bytes)
    )
}

/// Bytes as a person reads them, to three digits.
fn size(bytes: u64) -> String {
    let units = ["bytes", "kB", "MB", "GB", "TB", "PB"];
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= 1_000.0 && unit + 1 < units.len() {
        value /= 1_000.0;
        unit += 1;
    }
    match unit {
        0 => format!("{bytes} bytes"),
        _ if value < 10.0 => format!("{value:.2} {}", units[unit]),
        _ if value < 100.0 => format!("{value:.1} {}", units[unit]),
        _ => format!("{value:.0} {}", units[unit]),
    }
}

/// The settings under the heads that they have in the file, `groups[NAME]` or `gates`.
fn listing(settings: &[Setting]) -> String {
    let mut sections: Vec<(&str, Vec<(&str, &Setting)>)> = Vec::new();
    for setting in settings {
        let (head, name) = setting.path.rsplit_once('.').unwrap_or(("plan", &setting.path));
        match sections.last_mut() {
            Some((last, rows)) if *last == head => rows.push((name, setting)),
            _ => sections.push((head, vec![(name, setting)])),
        }
    }
    let section =
        |(head, rows): &(&str, Vec<(&str, &Setting)>)| format!("{}\n{}", printable(head), table(rows));
    sections.iter().map(section).collect::<Vec<_>>().join("\n\n")
}

/// Widths of the columns: setting, value, where it comes from, why; all tables alike, 100 together.
const WIDTHS: [u16; 4] = [26, 22, 9, 43];

fn table(rows: &[(&str, &Setting)]) -> String {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Dynamic).force_no_tty();
    for (name, setting) in rows {
        let from = match setting.from {
            SettingSource::Plan => "plan",
            SettingSource::Default => "default",
        };
        let value = if setting.value.is_empty() { "[]" } else { &setting.value };
        table.add_row([*name, value, from, &setting.reason].map(printable));
    }
    for (column, width) in table.column_iter_mut().zip(WIDTHS) {
        column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(width)));
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn examples() -> PathBuf {
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../plans/examples")
    }

    fn checked(texts: &[(&str, &str)]) -> Rendered {
        let folder = tempfile::tempdir().unwrap();
        let files = texts
            .iter()
            .map(|(name, text)| {
                let file = folder.path().join(name);
                std::fs::write(&file, text).unwrap();
                file
            })
            .collect();
        let mut rendered = check(&CheckArguments { files, json: false }).unwrap();
        rendered.text = rendered.text.replace(&format!("{}/", folder.path().display()), "");
        rendered
    }

    #[test]
    fn every_problem_has_line_column_and_fix() {
        let rendered = checked(&[(
            "views.yaml",
            "family: product-views\nsource: legacy\ntarget: towpath\ntopcs: [product-views]\ngroups:\n  \
             - { name: session-ranker, fence: evikt, pause_max: 5 s }\n",
        )]);
        assert_eq!(rendered.exit_code, 1);
        assert_eq!(rendered.document["problems"][1]["line"], 4);
        insta::assert_snapshot!(rendered.text);
    }

    #[test]
    fn plans_are_checked_against_each_other() {
        let one = "family: a\nsource: legacy\ntarget: towpath\ntopics: [views]\ngroups: [ranker]\n";
        let rendered = checked(&[("a.yaml", one), ("b.yaml", &one.replace("family: a", "family: b"))]);
        assert_eq!(rendered.exit_code, 1);
        insta::assert_snapshot!(rendered.text);
    }

    #[test]
    fn sound_plans_say_what_to_do_next() {
        let files = ["inventory", "pricing"].map(|name| examples().join(format!("{name}.yaml"))).into();
        let rendered = check(&CheckArguments { files, json: false }).unwrap();
        assert_eq!(rendered.exit_code, 0, "{}", rendered.text);
        let folder = format!("{}/", examples().display());
        insta::assert_snapshot!(rendered.text.replace(&folder, ""));
    }

    #[test]
    fn a_plan_is_shown_with_every_setting_in_100_columns() {
        let file = examples().join("orders.yaml");
        let rendered = super::show(&ShowArguments { file, config: None, json: false }).unwrap();
        let text = rendered.text.replace(&format!("{}/", examples().display()), "");
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        assert_eq!(rendered.document["family"], "orders");
        insta::assert_snapshot!(text);
    }

    #[test]
    fn the_time_to_catch_up_is_shown_and_so_is_that_it_never_will() {
        let mut plan = Plan::new("views", "legacy", "towpath");
        let load = |broker_id, held_bytes, incoming_bytes_per_s| BrokerLoad {
            broker_id,
            held_bytes,
            incoming_bytes_per_s,
        };
        let loads = [load(1, 1_200_000_000_000, 10_000_000), load(2, 40_000_000_000, 0)];
        let rendered = estimated(&plan, Some(&loads), "views.yaml");
        insta::assert_snapshot!(rendered);
        plan.link.bandwidth_bytes_per_s_max = 55_000_000;
        let never = estimated(&plan, Some(&[load(3, 10, 60_000_000)]), "views.yaml");
        assert!(never.contains("never: producers write 60MB per second to broker 3"), "{never}");
        let none = estimated(&plan, None, "views.yaml");
        assert!(none.contains("towpath plan show views.yaml --config SERVICE_FILE"), "{none}");
        assert_eq!(
            [999, 1_000, 12_345_678, 123_456_789].map(size),
            ["999 bytes", "1.00 kB", "12.3 MB", "123 MB"]
        );
    }

    #[test]
    fn what_steers_a_terminal_is_not_printed() {
        let rendered = checked(&[("x.yaml", "family: \"a\\u001b[2J\"\nsource: s\ntarget: t\ntopics: [x]\n")]);
        assert_eq!(rendered.exit_code, 1);
        assert!(!rendered.text.contains('\u{1b}'), "{}", rendered.text);
    }
}
