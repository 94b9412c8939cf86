//! The `towpath` command: the only crate that depends on both broker and linker.
//!
//! Each command's file parses its arguments, talks to the service through [`service::Api`], and hands text
//! and document to [`output::Output`]; what the text looks like is decided in `show`.

#![forbid(unsafe_code)]

mod broker;
mod commands;
mod demo;
mod escape;
mod evidence;
mod failure;
mod follow;
mod help;
mod log;
mod output;
mod plan;
mod received;
#[cfg(test)]
mod reference;
mod rendered;
mod service;
mod setup;
mod sheets;
mod show;
mod unused_options;
mod waiting;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::CompleteEnv;
use towpath_api::exit;
use tracing_subscriber::EnvFilter;

use failure::{ExitResult, Failure, USAGE};
use output::Output;
use towpath_env::files::raise_limit;

/// Data comes and goes in large pieces. The system's allocator gives them back to the kernel each time, and
/// clearing the pages that it gets anew costs more than what is done with them.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Only `packaging/build` sets the commit, so that a new commit rebuilds nothing in development.
static VERSION: LazyLock<String> = LazyLock::new(|| match option_env!("TOWPATH_COMMIT") {
    Some(commit) => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
    None => env!("CARGO_PKG_VERSION").to_owned(),
});

/// Migrates Kafka topics, consumer groups and producers to another cluster, with rollback and signed
/// evidence.
#[derive(Parser)]
#[command(name = "towpath", version = VERSION.as_str(), arg_required_else_help = true, override_help = help::TOWPATH)]
struct Arguments {
    #[command(subcommand)]
    verb: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the bundled Kafka-compatible broker
    #[command(after_help = help::BROKER)]
    Broker(broker::Arguments),
    /// Run a migration on this machine: mirror, compare, cut over and roll back
    #[command(after_help = help::DEMO)]
    Demo(demo::Arguments),
    /// Run the linking service and its HTTP API
    #[command(after_help = help::SERVE)]
    Serve(commands::serve::Arguments),
    /// Copy and compare records for a linking service, on another machine
    #[command(after_help = help::WORKER)]
    Worker(commands::worker::Arguments),
    /// Scan a cluster, and propose the families that must move together, with their plans
    #[command(after_help = help::DISCOVER)]
    Discover(commands::discover::Arguments),
    /// Check the service configuration, the clusters, the store, clocks and permissions
    #[command(after_help = help::DOCTOR)]
    Doctor(commands::doctor::Arguments),
    /// Validate a plan file, show its settings, or print the ACLs that it needs
    #[command(subcommand)]
    Plan(plan::Command),
    /// Link plans, then move each group, connector and producer when it is ready
    #[command(after_help = help::MIGRATE)]
    Migrate(commands::migrate::Arguments),
    /// Activate a plan and start mirroring its topics
    #[command(after_help = help::LINK)]
    Link(commands::link::Arguments),
    /// Show the state of families and the operations in progress
    #[command(after_help = help::STATUS)]
    Status(commands::status::Arguments),
    /// Compare a family's records on the source and the target
    #[command(after_help = help::DIFF)]
    Diff(commands::diff::Arguments),
    /// Move consumer groups or producers from the source to the target
    #[command(after_help = help::CUTOVER)]
    Cutover(commands::moves::CutoverArguments),
    /// Move consumer groups or producers back to the source
    #[command(after_help = help::ROLLBACK)]
    Rollback(commands::moves::RollbackArguments),
    /// List or move the connectors of Kafka Connect
    #[command(subcommand)]
    Connectors(commands::connectors::Command),
    /// Write topics as Apache Iceberg tables, with masking and erasure
    #[command(subcommand)]
    Table(commands::table::Command),
    /// Print one page of instructions for the owners of producers, or of a consumer group
    #[command(after_help = help::HANDBOOK)]
    Handbook(commands::handbook::Arguments),
    /// Show whether a family is ready to move for good, in six domains
    #[command(after_help = help::SCORECARD)]
    Scorecard(commands::scorecard::Arguments),
    /// Show the time from an event to each group's commit, feature store and ranker
    #[command(after_help = help::FRESHNESS)]
    Freshness(commands::scorecard::FreshnessArguments),
    /// Run the drills that disturb no application and show the scorecard, or run one drill
    #[command(after_help = help::DRILL)]
    Drill(commands::drill::Arguments),
    /// Check that the values of a key are gone
    #[command(subcommand)]
    Erasure(commands::erasure::Command),
    /// Estimate the monthly cost on today's cluster, a tuned Kafka cluster and the target
    #[command(after_help = help::COST)]
    Cost(commands::cost::Arguments),
    /// Record your statement that an unmeasured domain of the scorecard is ready
    #[command(after_help = help::ATTEST)]
    Attest(commands::scorecard::AttestArguments),
    /// Pause mirroring (groups stay where they are)
    #[command(after_help = help::PAUSE)]
    Pause(commands::pause::Arguments),
    /// Resume mirroring, or acknowledge alarms about past events
    #[command(after_help = help::RESUME)]
    Resume(commands::pause::ResumeArguments),
    /// End the rollback window of a group or a family (cannot be undone)
    #[command(after_help = help::COMPLETE)]
    Complete(commands::complete::Arguments),
    /// Cancel a link (all groups must be on the source)
    #[command(after_help = help::CANCEL)]
    Cancel(commands::pause::CancelArguments),
    /// Translate offsets between the source and the target
    #[command(subcommand)]
    Offsets(commands::offsets::Command),
    /// List or release the fences on the source
    #[command(subcommand)]
    Fence(commands::fence::Command),
    /// List or copy direct writes: records that bypassed the link
    #[command(subcommand)]
    Strays(commands::strays::Command),
    /// Print the steps that roll a group back with Kafka's own tools
    #[command(after_help = help::RECOVERY)]
    Recovery(commands::recovery::Arguments),
    /// List, export and verify the signed record of a migration
    #[command(subcommand)]
    Evidence(evidence::Command),
    /// List the operations that the linking service is running
    #[command(after_help = help::OPERATIONS)]
    Operations(commands::operations::Arguments),
    /// Follow a running operation
    #[command(after_help = help::WATCH)]
    Watch(commands::watch::Arguments),
    /// Abort a running operation
    #[command(after_help = help::ABORT)]
    Abort(commands::watch::AbortArguments),
    /// Print the script for tab completion in bash, zsh or fish
    #[command(alias = "completions", after_help = help::COMPLETION)]
    Completion(commands::completion::Arguments),
}

fn main() -> ExitCode {
    // A shell asks what may follow; nothing else is done then.
    CompleteEnv::with_factory(Arguments::command).var(commands::completion::VARIABLE).complete();
    let verb = match parse() {
        Ok(arguments) => arguments.verb,
        Err(error) => return misused(&error),
    };
    log_to_stderr(matches!(
        verb,
        Command::Broker(broker::Arguments { verb: None, .. }) | Command::Serve(_) | Command::Worker(_)
    ));
    let (output, ended) = run(verb);
    let code = ended.unwrap_or_else(|failure| {
        output.failure(&failure);
        failure.exit_code
    });
    ExitCode::from(code)
}

fn parse() -> Result<Arguments, clap::Error> {
    let mut command = Arguments::command();
    let matches = command.try_get_matches_from_mut(std::env::args_os())?;
    for warning in unused_options::warnings(&command, &matches) {
        output::note(&format!("warning: {warning}"));
    }
    Arguments::from_arg_matches(&matches)
}

/// Where the verb's result goes, and how it ended.
fn run(verb: Command) -> (Output, ExitResult) {
    match verb {
        Command::Broker(broker::Arguments { verb: Some(broker::Command::Audit(arguments)), .. }) => {
            let output = Output::new("broker-audit", arguments.json);
            let ended = on_one_thread(broker::audit::run(arguments, &output));
            (output, ended)
        }
        Command::Broker(broker::Arguments { verb: Some(broker::Command::Backup(arguments)), .. }) => {
            let output = Output::new("broker-backup", arguments.json);
            let ended = on_all_cores(broker::backup::run(arguments, &output));
            (output, ended)
        }
        Command::Broker(broker::Arguments { verb: Some(broker::Command::Restore(arguments)), .. }) => {
            let output = Output::new("broker-restore", arguments.json);
            let ended = on_all_cores(broker::restore::run(arguments, &output));
            (output, ended)
        }
        Command::Broker(broker::Arguments { verb: Some(broker::Command::Status(arguments)), .. }) => {
            let output = Output::new("broker-status", arguments.json);
            let ended = on_one_thread(broker::status::run(arguments, &output));
            (output, ended)
        }
        Command::Broker(broker::Arguments { verb: Some(broker::Command::Unpin(arguments)), .. }) => {
            let output = Output::new("broker-unpin", arguments.json);
            let ended = on_one_thread(broker::unpin::run(arguments, &output));
            (output, ended)
        }
        Command::Broker(arguments) => daemon("broker", arguments.json, || broker::run(arguments)),
        Command::Demo(arguments) => {
            let output = arguments.output();
            raise_limit();
            let ended = demo::run(&arguments, &output);
            (output, ended)
        }
        Command::Serve(arguments) => daemon("serve", arguments.json, || commands::serve::run(arguments)),
        Command::Worker(arguments) => {
            daemon("worker", arguments.talk.json, || commands::worker::run(arguments))
        }
        Command::Discover(arguments) => {
            talk("discover", arguments.talk.clone(), |out| commands::discover::run(arguments, out))
        }
        Command::Doctor(arguments) => {
            let output = Output::new("doctor", arguments.json);
            let ended = on_one_thread(commands::doctor::run(arguments, &output));
            (output, ended)
        }
        Command::Plan(verb) => plan::run(verb),
        Command::Migrate(arguments) => {
            talk("migrate", arguments.talk.clone(), |out| commands::migrate::run(arguments, out))
        }
        Command::Link(arguments) => {
            talk("link", arguments.talk.clone(), |out| commands::link::run(arguments, out))
        }
        Command::Status(arguments) => {
            talk("status", arguments.talk.clone(), |out| commands::status::run(arguments, out))
        }
        Command::Diff(arguments) => {
            talk("diff", arguments.talk.clone(), |out| commands::diff::run(arguments, out))
        }
        Command::Cutover(arguments) => {
            talk("cutover", arguments.moved.talk.clone(), |out| commands::moves::cut_over(arguments, out))
        }
        Command::Rollback(arguments) => {
            talk("rollback", arguments.moved.talk.clone(), |out| commands::moves::roll_back(arguments, out))
        }
        Command::Connectors(commands::connectors::Command::List(arguments)) => {
            talk("connectors-list", arguments.talk.clone(), |out| commands::connectors::list(arguments, out))
        }
        Command::Connectors(commands::connectors::Command::Cutover(arguments)) => {
            talk("connectors-cutover", arguments.talk.clone(), |out| {
                commands::connectors::run("connectors/cutover", arguments, out)
            })
        }
        Command::Connectors(commands::connectors::Command::Rollback(arguments)) => {
            talk("connectors-rollback", arguments.talk.clone(), |out| {
                commands::connectors::run("connectors/rollback", arguments, out)
            })
        }
        Command::Handbook(arguments) => {
            talk("handbook", arguments.talk.clone(), |out| commands::handbook::run(arguments, out))
        }
        Command::Scorecard(arguments) => {
            talk("scorecard", arguments.talk.clone(), |out| commands::scorecard::run(arguments, out))
        }
        Command::Freshness(arguments) => {
            talk("freshness", arguments.talk.clone(), |out| commands::scorecard::freshness(arguments, out))
        }
        Command::Table(command) => commands::table::run(command),
        Command::Drill(arguments) => commands::drill::run(arguments),
        Command::Erasure(commands::erasure::Command::Check(arguments)) => {
            talk("erasure-check", arguments.talk.clone(), |out| commands::erasure::check(arguments, out))
        }
        Command::Cost(arguments) => {
            talk("cost", arguments.talk.clone(), |out| commands::cost::run(arguments, out))
        }
        Command::Attest(arguments) => {
            talk("attest", arguments.talk.clone(), |out| commands::scorecard::attest(arguments, out))
        }
        Command::Pause(arguments) => {
            talk("pause", arguments.talk.clone(), |out| commands::pause::pause(arguments, out))
        }
        Command::Resume(arguments) => {
            talk("resume", arguments.plain.talk.clone(), |out| commands::pause::resume(arguments, out))
        }
        Command::Cancel(arguments) => {
            talk("cancel", arguments.plain.talk.clone(), |out| commands::pause::cancel(arguments, out))
        }
        Command::Complete(arguments) => {
            talk("complete", arguments.talk.clone(), |out| commands::complete::run(arguments, out))
        }
        Command::Offsets(commands::offsets::Command::Translate(arguments)) => {
            talk("offsets-translate", arguments.talk.clone(), |out| commands::offsets::run(arguments, out))
        }
        Command::Fence(commands::fence::Command::List(arguments)) => {
            talk("fence-list", arguments.talk.clone(), |out| commands::fence::list(arguments, out))
        }
        Command::Fence(commands::fence::Command::Release(arguments)) => {
            talk("fence-release", arguments.talk.clone(), |out| commands::fence::release(arguments, out))
        }
        Command::Strays(commands::strays::Command::List(arguments)) => {
            talk("strays-list", arguments.talk.clone(), |out| commands::strays::list(arguments, out))
        }
        Command::Strays(commands::strays::Command::Copy(arguments)) => {
            talk("strays-copy", arguments.talk.clone(), |out| commands::strays::copy(arguments, out))
        }
        Command::Recovery(arguments) => {
            talk("recovery", arguments.talk.clone(), |out| commands::recovery::run(arguments, out))
        }
        Command::Evidence(verb) => evidence::run(verb),
        Command::Operations(arguments) => {
            talk("operations", arguments.talk.clone(), |out| commands::operations::run(arguments, out))
        }
        Command::Completion(arguments) => {
            let output = Output::new("completion", arguments.json);
            let ended = commands::completion::run(&arguments, &output);
            (output, ended)
        }
        Command::Watch(arguments) => {
            talk("watch", arguments.talk.clone(), |out| commands::watch::run(arguments, out))
        }
        Command::Abort(arguments) => {
            talk("abort", arguments.talk.clone(), |out| commands::watch::abort(arguments, out))
        }
    }
}

/// Runs a daemon; how it ended is all that it has to say on stdout.
fn daemon(verb: &str, json: bool, run: impl FnOnce() -> ExitResult) -> (Output, ExitResult) {
    raise_limit();
    let output = Output::new(verb, json);
    let ended = run().and_then(|exit_code| {
        if json {
            output.result("", &serde_json::json!({ "exit_code": exit_code }))?;
        }
        Ok(exit_code)
    });
    (output, ended)
}

/// Runs a verb that talks to the service.
fn talk<F: Future<Output = ExitResult>>(
    verb: &str,
    talk: service::Talk,
    run: impl FnOnce(Output) -> F,
) -> (Output, ExitResult) {
    let output = talk.output(verb);
    let ended = on_one_thread(run(output.clone()));
    (output, ended)
}

fn on_one_thread(work: impl Future<Output = ExitResult>) -> ExitResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(work)
}

fn on_all_cores(work: impl Future<Output = ExitResult>) -> ExitResult {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(work)
}

/// A wrong command line: clap's words for people, a document where scripts asked for one.
fn misused(error: &clap::Error) -> ExitCode {
    let help = matches!(
        error.kind(),
        ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    let words: Vec<String> = std::env::args().skip(1).collect();
    if help || !words.iter().any(|word| word == "--json") {
        // Prints to stdout or stderr as fits; with both closed there is no reader.
        let _ = error.print();
        return ExitCode::from(if error.use_stderr() { USAGE } else { exit::DONE });
    }
    let text = error.to_string();
    // The first paragraph says what is wrong, the rest how it is called.
    let message: Vec<&str> = text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
    let message = message.join(" ").trim_start_matches("error: ").to_owned();
    let verb = verb_of(&words);
    let fix = format!("towpath {} --help", verb.join(" ")).replace("  ", " ");
    let name = if verb.is_empty() { "towpath".to_owned() } else { verb.join("-") };
    Output::new(&name, true).failure(&Failure::usage(message, fix));
    ExitCode::from(USAGE)
}

/// The words of the command line that name a verb, as `["plan", "check"]`.
fn verb_of(words: &[String]) -> Vec<&str> {
    let (mut command, mut verb) = (Arguments::command(), Vec::new());
    for word in words {
        let Some(inner) = command.find_subcommand(word).cloned() else { break };
        command = inner;
        verb.push(word.as_str());
    }
    verb
}

/// Logs go to stderr; `TOWPATH_LOG` says which (`info` for daemons and `warn` for other verbs by default,
/// `towpath_broker=debug` for more).
fn log_to_stderr(daemon: bool) {
    // The store's client logs each retry. On Google Cloud Storage, the probe at a start causes about fifty.
    let usual = if daemon { "info,object_store::client::retry=warn" } else { "warn" };
    let filter = EnvFilter::try_from_env("TOWPATH_LOG").unwrap_or_else(|_| EnvFilter::new(usual));
    let colours = std::io::stderr().is_terminal() && output::colours_wanted();
    tracing_subscriber::fmt()
        .with_ansi(colours)
        .fmt_fields(log::EscapedFields::default())
        .event_format(log::OncePerMinute::default())
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .init();
}

#[cfg(test)]
mod tests {
    use towpath_plans::alarms::{FixAction, FixCommand};
    use towpath_plans::gates::Risk;

    use super::*;

    #[test]
    fn every_command_of_a_fix_is_a_command_of_the_cli() {
        let document = serde_json::to_value(towpath_linker::http::openapi_document()).unwrap();
        let actions = document["components"]["schemas"]["FixAction"]["enum"].clone();
        for action in serde_json::from_value::<Vec<FixAction>>(actions).unwrap() {
            let plain = action.of("views");
            let of_group = plain.clone().for_group("-ranker");
            let armed = |command: FixCommand| FixCommand { when_ready: true, ..command };
            let commands = match action {
                FixAction::Cutover | FixAction::Rollback => vec![plain, of_group.clone(), armed(of_group)],
                FixAction::CutoverProducers | FixAction::RollbackProducers => {
                    vec![plain.clone(), armed(plain)]
                }
                FixAction::RollbackTargetLost | FixAction::Complete => vec![plain, of_group],
                FixAction::ReleaseFence => vec![of_group],
                FixAction::Resume => vec![plain.clone(), plain.accepting(Risk::Loss.of("views-0"))],
                _ => vec![plain],
            };
            for line in commands.iter().map(FixCommand::to_string) {
                if let Err(error) = Arguments::try_parse_from(line.split(' ')) {
                    panic!("{line}: {error}");
                }
            }
        }
    }

    #[test]
    fn every_command_that_a_button_shows_is_a_command_of_the_cli() {
        let commands = towpath_console::example_commands();
        assert!(commands.len() > 30, "{commands:?}");
        for command in commands {
            if let Err(error) = Arguments::try_parse_from(command.split(' ')) {
                panic!("{command}: {error}");
            }
        }
    }

    #[test]
    fn a_wrong_command_line_is_reported_under_the_name_of_its_verb() {
        let verb = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            verb_of(&words).join("-")
        };
        assert_eq!(verb("plan check --json"), "plan-check");
        assert_eq!(verb("offsets translate views --json"), "offsets-translate");
        assert_eq!(
            (verb("link --json"), verb("lnk --json"), verb("--json")),
            ("link".into(), String::new(), String::new())
        );
    }

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_first_help_names_every_command_on_one_screen() {
        let help = Arguments::command().render_long_help().to_string();
        assert!(help.lines().count() <= 24 && help.lines().all(|line| line.len() <= 80), "{help}");
        let rows = help.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
        let names = rows.map(|(first, rest)| if first.ends_with(':') { rest.trim() } else { first });
        let mut listed: Vec<&str> = names.flat_map(|names| names.split(", ")).collect();
        assert_eq!(listed[..5], ["discover", "serve", "migrate", "complete", "evidence"]);
        let command = Arguments::command();
        let mut all: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
        listed.sort_unstable();
        all.sort_unstable();
        assert_eq!(listed, all);
    }

    /// Every verb without verbs of its own, under its whole name.
    fn leaves(command: &clap::Command, name: &str, found: &mut Vec<(String, String)>) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        if !command.has_subcommands() || !help.is_empty() {
            found.push((name.to_owned(), help));
        }
        for verb in command.get_subcommands() {
            leaves(verb, &format!("{name} {}", verb.get_name()), found);
        }
    }

    #[test]
    fn the_help_of_every_verb_ends_in_commands_that_can_be_typed() {
        let mut found = Vec::new();
        leaves(&Arguments::command(), "towpath", &mut found);
        for (verb, help) in found {
            assert!(help.contains(&verb), "{verb}: {help}");
            assert!(
                help.lines().all(|line| line.chars().count() <= usize::from(show::COLUMNS_MAX)),
                "{help}"
            );
            assert!(
                !help.lines().any(|line| line.starts_with("towpath ")),
                "a command is not indented: {help}"
            );
            // What a command does follows it, separated by spaces.
            let lines = help.lines().filter(|line| line.starts_with("  towpath "));
            for line in lines.map(|line| line.trim().split("  ").next().unwrap_or_default()) {
                let line = line.split(" | ").next().unwrap_or_default();
                let words = line.replace("\"broker upgrade\"", "why").replace("\"wrong group\"", "why");
                let parsed = Arguments::try_parse_from(words.split(' '));
                assert!(
                    parsed.is_ok(),
                    "{line}: {}",
                    parsed.err().map(|error| error.to_string()).unwrap_or_default()
                );
            }
        }
    }
}
