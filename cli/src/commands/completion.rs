//! `towpath completion SHELL`: shell completion of commands and options, and of the names of families, groups
//! and operations, which come from the linking service.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use clap::{Args, Parser};
use clap_complete::engine::CompletionCandidate;
use clap_complete::env::Shells;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use towpath_api::{Names, Operations, TableList, exit};

use super::operations;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::service::Talk;

/// Set by the shell when it asks what may follow.
pub const VARIABLE: &str = "TOWPATH_COMPLETE";
/// How long Tab waits for the service.
const ANSWER_MAX: Duration = Duration::from_millis(800);

/// Arguments of `towpath completion`.
#[derive(Args)]
pub struct Arguments {
    /// Shell to print the script for
    #[arg(value_name = "SHELL", value_parser = ["bash", "zsh", "fish"])]
    shell: String,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

/// Prints what the shell is to source.
pub fn run(arguments: &Arguments, output: &Output) -> ExitResult {
    let script = script(&arguments.shell, &own_path())?;
    output.result(&script, &json!({ "shell": arguments.shell, "script": script }))?;
    Ok(exit::DONE)
}

fn script(shell: &str, command: &str) -> Result<String, Failure> {
    let shells = Shells::builtins();
    let shell = shells.completer(shell).ok_or_else(|| {
        Failure::usage(format!("{shell} is not a supported shell"), "towpath completion --help")
    })?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "towpath", "towpath", command, &mut script)?;
    Ok(String::from_utf8_lossy(&script).into_owned())
}

/// How this command was called: by its name alone where the shell finds it, else by its whole path.
fn own_path() -> String {
    let called = std::env::args_os().next().unwrap_or_else(|| OsString::from("towpath"));
    let path = Path::new(&called);
    let whole = match path.components().count() {
        0 | 1 => path.to_owned(),
        _ => std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
    };
    whole.display().to_string()
}

/// Families that are linked.
pub fn families() -> Vec<CompletionCandidate> {
    family_candidates(|linked| linked)
}

/// Families that are linked or were once: their evidence stays.
pub fn all_families() -> Vec<CompletionCandidate> {
    family_candidates(|_| true)
}

fn family_candidates(wanted: fn(bool) -> bool) -> Vec<CompletionCandidate> {
    let Some(names) = ask::<Names>(&["v1", "families"], &[]) else { return Vec::new() };
    let wanted = names.families.into_iter().filter(|one| wanted(one.linked));
    wanted.map(|one| CompletionCandidate::new(one.family).help(Some(one.state.into()))).collect()
}

/// Groups of the families that the command line names; of all families when it names none.
pub fn groups() -> Vec<CompletionCandidate> {
    let Some(names) = ask::<Names>(&["v1", "families"], &[]) else { return Vec::new() };
    let words = words();
    let is_named = |family: &str| words.iter().any(|word| word == family);
    let any_named = names.families.iter().any(|one| is_named(&one.family));
    let wanted = names.families.into_iter().filter(|one| one.linked && (!any_named || is_named(&one.family)));
    let candidates = wanted.flat_map(|one| {
        let family = one.family;
        one.groups
            .into_iter()
            .map(move |group| CompletionCandidate::new(group).help(Some(family.clone().into())))
    });
    candidates.collect()
}

pub fn tables() -> Vec<CompletionCandidate> {
    let tables = ask::<TableList>(&["v1", "tables"], &[]).into_iter().flat_map(|list| list.tables);
    tables.map(|one| CompletionCandidate::new(one.table).help(Some(one.state.as_str().into()))).collect()
}

/// Operations under way.
pub fn running() -> Vec<CompletionCandidate> {
    let seen = ask::<Operations<IgnoredAny>>(&["v1", "operations"], &operations::under_way());
    let running = seen.map(|seen| seen.operations).unwrap_or_default().into_iter();
    running.map(|view| CompletionCandidate::new(view.id).help(Some(view.family.into()))).collect()
}

/// The words that the shell completes.
fn words() -> Vec<String> {
    std::env::args().skip_while(|word| word != "--").skip(1).collect()
}

/// Asks the service that the command line or the environment names. Whatever fails: there is nothing to
/// offer.
fn ask<T: DeserializeOwned>(path: &[&str], query: &[(&str, String)]) -> Option<T> {
    #[derive(Parser)]
    struct Where {
        #[command(flatten)]
        talk: Talk,
    }
    let words = words();
    let given = ["--service", "--token"]
        .into_iter()
        .filter_map(|option| Some([option.into(), value_of(&words, option)?]));
    let line = std::iter::once("towpath".to_owned()).chain(given.flatten());
    let api = Where::try_parse_from(line).ok()?.talk.api().ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(api.get_within(ANSWER_MAX, path, query)).ok()
}

/// The value of an option on an unfinished command line. Bash hands `http://host:1` over in pieces, cut at
/// each `:` and `=`.
fn value_of(words: &[String], option: &str) -> Option<String> {
    let at = words.iter().position(|word| word.split('=').next() == Some(option))?;
    if let Some((_, value)) = words[at].split_once('=') {
        return Some(value.to_owned());
    }
    let mut rest = words[at + 1..].iter().skip_while(|word| *word == "=").peekable();
    let mut value = rest.next()?.clone();
    while let Some(colon) = rest.next_if(|word| *word == ":") {
        value.push_str(colon);
        value.push_str(rest.next().map(String::as_str).unwrap_or_default());
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shell_gets_a_script_that_asks_this_command() {
        for shell in ["bash", "zsh", "fish"] {
            let script = script(shell, "/opt/towpath").unwrap();
            assert!(script.contains("/opt/towpath") && script.contains(VARIABLE), "{shell}: {script}");
        }
        assert_eq!(script("csh", "towpath").unwrap_err().exit_code, crate::failure::USAGE);
    }

    #[test]
    fn the_service_is_found_on_the_command_line_as_each_shell_hands_it_over() {
        let value = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            value_of(&words, "--service")
        };
        let url = Some("http://127.0.0.1:1".to_owned());
        assert_eq!(value("towpath diff --service http://127.0.0.1:1 vi"), url);
        assert_eq!(value("towpath diff --service=http://127.0.0.1:1 vi"), url);
        assert_eq!(value("towpath diff --service http : //127.0.0.1 : 1 vi"), url);
        assert_eq!(value("towpath diff --service = http : //127.0.0.1 : 1 vi"), url);
        assert_eq!((value("towpath diff vi"), value("towpath diff --service")), (None, None));
    }
}
