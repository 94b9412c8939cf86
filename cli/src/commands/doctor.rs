//! `towpath doctor`: prints the checks of a service configuration, with a fix for each finding.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use towpath_api::doctor::{Check, CheckResult};
use towpath_api::{ServiceStatus, exit};
use towpath_env::{Env, Problem};
use towpath_linker::doctor::{
    examine, examine_for_tables, examine_name_switches, examine_tables, examine_workers, rehearse_links,
};
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::discovery::printable;
use towpath_plans::model::{PlanFile, check_plans};
use towpath_plans::table::TableFile;

use super::link::text_of;
use super::table::is_table_file;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::rendered::Rendered;
use crate::service::Talk;
use crate::setup::{config_beside, path_argument, serve_command};
use crate::show::{self, Tone};

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `towpath doctor`.
#[derive(Args)]
pub struct Arguments {
    /// Also check these plans and table files: their syntax, their permissions, and what `link` or
    /// `table apply` checks
    #[arg(value_name = "PLAN")]
    files: Vec<PathBuf>,
    /// Service configuration file to check [default: setup/service.yaml beside the plan]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The same as the argument PLAN; may be repeated
    #[arg(long = "plan", value_name = "FILE")]
    plans: Vec<PathBuf>,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    let (files, env) = ([arguments.plans, arguments.files].concat(), Env::real());
    let config = arguments.config.or_else(|| config_beside(files.first()?));
    let config = config.ok_or_else(|| {
        Failure::usage("there is no service configuration to check", "pass it with --config FILE")
    })?;
    let texts = files.iter().map(|file| text_of(file)).collect::<Result<Vec<_>, _>>()?;
    let (table_texts, texts): (Vec<_>, Vec<_>) = texts.into_iter().partition(is_table_file);
    let (mut read, mut tables, mut problems) = (Vec::new(), Vec::new(), Vec::new());
    for text in &table_texts {
        match TableFile::from_yaml(&text.file, &text.yaml) {
            Ok(file) => tables.push(file),
            Err(error) => problems.extend(error.problems),
        }
    }
    for text in &texts {
        match PlanFile::read(&text.file, &text.yaml) {
            Ok(file) => read.push(file),
            Err(error) => problems.extend(error.problems),
        }
    }
    let plans: Vec<_> = read.iter().map(|file| file.plan.clone()).collect();
    let mut checks = if texts.is_empty() && !table_texts.is_empty() {
        Box::pin(examine_for_tables(&config, &tables, &env)).await
    } else {
        Box::pin(examine(&config, &plans, &env)).await
    };
    // A plan may use the topics of a linked family, which only the dry run knows.
    if plans.iter().all(|plan| plan.uses.is_empty()) {
        problems.extend(check_plans(&read, &[]).err().into_iter().flat_map(|error| error.problems));
    }
    if problems.is_empty() && !texts.is_empty() {
        let scratch = tempfile::tempdir()?;
        let of_links = Box::pin(rehearse_links(&config, &texts, &checks, scratch.path(), &env)).await;
        checks.extend(of_links);
    }
    if !texts.is_empty() || table_texts.is_empty() {
        let scratch = tempfile::tempdir()?;
        let of_names = Box::pin(examine_name_switches(&config, &plans, &checks, scratch.path(), &env)).await;
        checks.extend(of_names);
    }
    checks.extend(Box::pin(examine_tables(&config, &tables, &env)).await);
    if let Ok(service) = ServiceConfig::read(&config) {
        checks.extend(examine_workers(&service, running_status().await));
    }
    checks.extend(problems.into_iter().map(|problem| Check {
        subject: format!("{}:{}:{}", problem.file, problem.line, problem.column),
        check: "plan".into(),
        result: CheckResult::Fail,
        message: problem.message,
        fix: Some(problem.fix),
    }));
    let (command, named) = if texts.is_empty() { ("table apply", &table_texts) } else { ("migrate", &texts) };
    let next = if files.is_empty() {
        serve_command(&config)
    } else {
        format!(
            "towpath {command} {}",
            Vec::from_iter(named.iter().map(|text| path_argument(text.file.as_ref()))).join(" ")
        )
    };
    let rendered = render(&checks, &next, output.has_colours());
    output.result(&rendered.text, &rendered.document)?;
    Ok(rendered.exit_code)
}

/// Only the running service knows its workers. No other check needs that service, so it has no option.
async fn running_status() -> Result<ServiceStatus, Problem> {
    let Ok(service) = std::env::var("TOWPATH_SERVICE") else {
        return Err(Problem::without_fix("only the running service knows its workers"));
    };
    let ca = std::env::var_os("TOWPATH_CA").map(PathBuf::from);
    let api = Talk { service, ca, token: None, json: false }.api().map_err(|failure| failure.problem)?;
    api.get_within(STATUS_TIMEOUT, &["v1", "status"], &[]).await.map_err(|failure| failure.problem)
}

fn render(checks: &[Check], next: &str, colours: bool) -> Rendered {
    let with = |result| checks.iter().filter(move |check| check.result == result);
    let [passed, failed, warnings, unknown] =
        [CheckResult::Pass, CheckResult::Fail, CheckResult::Warn, CheckResult::Unknown]
            .map(|result| with(result).count());
    let verdict = format!(
        "{failed} failed, {}, {unknown} unknown, {passed} passed",
        show::counted(warnings as u64, "warning")
    );
    let mut table = show::table(&["SUBJECT", "CHECK", "RESULT", "DETAILS"], colours);
    // Outside the table, so that a command in a fix is not wrapped.
    let mut fixes = Vec::new();
    for Check { subject, check, result, message, fix } in checks {
        let result = match result {
            CheckResult::Pass => show::cell("pass", Tone::Good),
            CheckResult::Warn => show::cell("warn", Tone::Odd),
            CheckResult::Fail => show::cell("fail", Tone::Bad),
            CheckResult::Unknown => show::cell("unknown", Tone::Odd),
        };
        table.add_row([printable(subject).into(), check.into(), result, printable(message).into()]);
        fixes.extend(fix.iter().map(|fix| printable(&format!("fix ({subject}, {check}): {fix}"))));
    }
    let parts = [
        verdict.clone(),
        table.to_string(),
        fixes.join("\n"),
        if failed == 0 { next.to_owned() } else { String::new() },
    ];
    let text = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n");
    let document = json!({ "passed": passed, "failed": failed, "warnings": warnings, "unknown": unknown, "checks": checks });
    let fixes: Vec<String> = with(CheckResult::Fail).filter_map(|check| check.fix.clone()).collect();
    match failed {
        0 => Rendered { text, document, exit_code: exit::DONE },
        _ => Rendered::bad(text, Problem { message: verdict, fixes }, document, exit::FAILED),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(check: &str, result: CheckResult, message: &str, fix: Option<&str>) -> Check {
        Check {
            subject: "cluster legacy".into(),
            check: check.into(),
            result,
            message: message.into(),
            fix: fix.map(str::to_owned),
        }
    }

    #[test]
    fn only_a_failed_check_fails_the_command_and_each_finding_has_its_fix() {
        let checks = [
            check("login", CheckResult::Pass, "connected to abc with SASL_SSL and PLAIN as User:link", None),
            check("clock", CheckResult::Unknown, "__consumer_offsets is not visible", Some("grant Describe")),
            check(
                "brokers",
                CheckResult::Fail,
                &"broker 2: cannot reach kafka-2:9093. ".repeat(3),
                Some("open the port"),
            ),
        ];
        assert_eq!(render(&checks[..2], "next", false).exit_code, exit::DONE);
        let rendered = render(&checks, "next", false);
        assert_eq!(
            (rendered.exit_code, &rendered.document["error"]["fix"]),
            (exit::FAILED, &json!("open the port"))
        );
        insta::assert_snapshot!(show::trimmed(&rendered.text));
    }
}
