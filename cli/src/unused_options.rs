//! Warns about options that have no effect in the form in which a command was called.
//!
//! These are warnings, because scripts pass the same options to several commands. If ignoring an option would
//! move more than the user expects, the option's declaration has a conflict instead.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::evidence::is_bundle;
use crate::plan::permissions::is_table;

const SERVICE: &[&str] = &["service", "ca", "token"];
const NO_SERVICE: &str = "this form of the command does not use the linking service";

/// One sentence for each option without an effect.
pub fn warnings(mut command: &Command, mut matches: &ArgMatches) -> Vec<String> {
    let mut names = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        names.push(name);
        command = command.find_subcommand(name).unwrap_or(command);
        matches = inner;
    }
    let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let unused = unused(&names.join(" "), matches, &is_given);
    let mut warnings = Vec::new();
    for option in command.get_arguments() {
        let id = option.get_id().as_str();
        if let Some((_, reason)) = unused.iter().find(|(ids, _)| ids.contains(&id) && is_given(id)) {
            warnings.push(format!("--{} has no effect, because {reason}", option.get_long().unwrap_or(id)));
        }
    }
    warnings
}

/// The IDs of the options that this form of the command does not use, with the reason.
fn unused(
    command: &str,
    matches: &ArgMatches,
    is_given: &dyn Fn(&str) -> bool,
) -> Vec<(&'static [&'static str], &'static str)> {
    let mut unused: Vec<(&[&str], &str)> = Vec::new();
    match command {
        "discover" if ["bootstrap", "command_config", "config"].into_iter().any(is_given) => {
            unused.push((SERVICE, NO_SERVICE));
        }
        "discover" => unused.push((
            &["sample", "rate", "no_records"],
            "the linking service scans with its own settings; add --config to scan with yours",
        )),
        "plan permissions" => {
            if !is_given("deny") {
                unused.push((SERVICE, NO_SERVICE));
            }
            if matches
                .get_many::<PathBuf>("files")
                .into_iter()
                .flatten()
                .any(|file| file.is_file() && is_table(file))
            {
                let reason = "a table needs only the service's ACLs on its topic";
                unused.push((&["group", "consumers", "producers", "transactional_ids"], reason));
                unused.push((&["forwarder", "deny_direct", "target_admin", "kafka_target"], reason));
            } else if is_given("deny") {
                unused.push((&["target_admin", "kafka_target"], "--deny changes only the source"));
            } else if is_given("apply") {
                unused.push((&["kafka_target"], "--apply detects the kind of target"));
            }
        }
        "cost" if !is_given("family") => {
            unused.push((SERVICE, NO_SERVICE));
            unused.push((&["reason", "dry_run"], "only the estimate of a family is recorded"));
        }
        "evidence list" if is_given("bundle") => unused.push((SERVICE, NO_SERVICE)),
        "evidence report" if matches.get_one::<PathBuf>("subject").is_some_and(|it| is_bundle(it)) => {
            unused.push((SERVICE, NO_SERVICE))
        }
        "rollback" if is_given("target_lost") => unused.push((
            &["accept_outage", "accept_at_least_once", "accept_schemas"],
            "--target-lost evaluates no gate",
        )),
        "rollback" => unused.push((&["target_is_stopped"], "it needs --target-lost")),
        "cutover" if !is_given("producers") => {
            unused.push((&["deny_direct", "accept_direct", "accept_readiness"], "it needs --producers"));
        }
        "status" if !is_given("families") && !is_given("all") && !is_given("json") => {
            unused
                .push((&["partitions"], "the summary has one line per family; name a family, or add --all"));
        }
        "demo" if !is_given("legacy") => unused.push((&["yes"], "the demo prompts only with --legacy")),
        _ => {}
    }
    if matches.try_get_one::<String>("service").ok().flatten().is_some_and(|url| url.starts_with("http:")) {
        unused.push((&["ca"], "the service's URL does not begin with https"));
    }
    unused
}

#[cfg(test)]
mod tests {
    use clap::error::{ContextKind, ContextValue, ErrorKind};
    use clap::{Arg, CommandFactory, value_parser};

    use super::*;
    use crate::Arguments;

    #[test]
    fn an_option_without_an_effect_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let table = folder.path().join("views.table.yaml");
        std::fs::write(&table, "table: shop.views\n").unwrap();
        let of_table = format!("plan permissions {} --consumer User:a --source-admin a", table.display());
        for (line, expected) in [
            ("discover legacy", ""),
            ("discover legacy --sample 1s --rate 5 --no-records --token t", "--sample --rate --no-records"),
            ("discover legacy --config c --source-admin a --rate 5 --token t", "--token"),
            ("plan permissions p --kafka-target --target-admin a", ""),
            ("plan permissions p --apply --kafka-target --token t", "--kafka-target --token"),
            ("plan permissions p --deny --target-admin a --token t", "--target-admin"),
            (&of_table, "--consumer"),
            ("cost --reason why --token t", "--reason --token"),
            ("cost views --reason why --token t", ""),
            ("evidence list --bundle b --token t", "--token"),
            ("evidence report b.evidence --output o --token t", "--token"),
            ("evidence report views --token t", ""),
            ("rollback views --target-lost --accept-outage", "--accept-outage"),
            ("cutover views --group ranker --deny-direct", "--deny-direct"),
            ("status --partitions", "--partitions"),
            ("status views --partitions --service http://a --ca c", "--ca"),
            ("status --service https://a --ca c", ""),
            ("demo --yes", "--yes"),
            ("plan check p", ""),
        ] {
            let mut command = Arguments::command();
            let matches = command.try_get_matches_from_mut(format!("towpath {line}").split(' ')).unwrap();
            let warnings = warnings(&command, &matches);
            let named = Vec::from_iter(warnings.iter().filter_map(|warning| warning.split(' ').next()));
            assert_eq!(named.join(" "), expected, "{line}");
        }
    }

    /// Clap drops a `requires` if the required option conflicts with a given one. The command then runs, and
    /// ignores the option.
    #[test]
    fn no_option_lifts_the_requirement_of_another() {
        let mut lifted = Vec::new();
        let mut commands = vec![Arguments::command()];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            if !command.has_subcommands() {
                lifted.extend(lifted_requirements(command));
            }
        }
        let warned = [
            "cutover --deny-direct",
            "cutover --accept-direct",
            "cutover --accept-readiness",
            "rollback --target-is-stopped",
        ];
        lifted.retain(|line| !warned.iter().any(|option| line.starts_with(option)));
        assert!(lifted.is_empty(), "warn about these, or declare conflicts: {lifted:#?}");
    }

    fn lifted_requirements(command: Command) -> Vec<String> {
        let takes_value = |option: &Arg| option.get_action().takes_values();
        let word = |option: &Arg| match option.get_long() {
            Some(long) if takes_value(option) => format!("--{long}=x"),
            Some(long) => format!("--{long}"),
            None => "x".to_owned(),
        };
        let mut command = command
            .no_binary_name(true)
            .mut_args(|it| if takes_value(&it) { it.value_parser(value_parser!(String)) } else { it });
        let name = command.get_name().to_owned();
        let (base, options): (Vec<Arg>, Vec<Arg>) =
            command.get_arguments().cloned().partition(|it| it.is_positional() || it.is_required_set());
        // `None` if the line is invalid for another reason.
        let mut missing = |given: &[&Arg]| {
            let line = base.iter().chain(given.iter().copied()).map(word);
            let Err(error) = command.try_get_matches_from_mut(line) else { return Some(Vec::new()) };
            match (error.kind(), error.get(ContextKind::InvalidArg)) {
                (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(all))) => Some(all.clone()),
                _ => None,
            }
        };
        let always = missing(&[]).unwrap();
        let mut lifted = Vec::new();
        for option in &options {
            for required in missing(&[option]).into_iter().flatten().filter(|it| !always.contains(it)) {
                for other in &options {
                    let is_required = required.contains(&format!("--{}", other.get_long().unwrap()));
                    if !is_required && missing(&[option, other]).is_some_and(|it| !it.contains(&required)) {
                        lifted.push(format!("{name} {} {}", word(option), word(other)));
                    }
                }
            }
        }
        lifted
    }
}
