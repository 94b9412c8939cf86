//! `towpath doctor`: prints the checks of a service configuration, with a fix for each finding.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use towpath_api::doctor::{Check, CheckResult};
use towpath_api::exit;
use towpath_env::{Env, Problem};
use towpath_linker::doctor::examine;
use towpath_linker::error::LinkerError;

use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::rendered::{Rendered, sanitized};
use crate::show::{self, Tone};

/// Arguments of `towpath doctor`.
#[derive(Args)]
pub struct Arguments {
    /// Service configuration file to check
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Also check the permissions that this plan file needs; may be repeated
    #[arg(long = "plan", value_name = "FILE")]
    plans: Vec<PathBuf>,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    let mut plans = Vec::new();
    for file in &arguments.plans {
        plans.push(crate::plan::read(file)?.map_err(|error| Failure::from(LinkerError::Plan(error)))?.plan);
    }
    let checks = Box::pin(examine(&arguments.config, &plans, &Env::real())).await;
    let rendered = render(
        &checks,
        &format!("towpath serve --config {}", arguments.config.display()),
        output.has_colours(),
    );
    output.result(&rendered.text, &rendered.document)?;
    Ok(rendered.exit_code)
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
        table.add_row([sanitized(subject).into(), check.into(), result, sanitized(message).into()]);
        fixes.extend(fix.iter().map(|fix| sanitized(&format!("fix ({subject}, {check}): {fix}"))));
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
