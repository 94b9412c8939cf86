//! The commands and their options, from clap, and the exit codes.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory};
use syn::{Expr, ExprLit, Item, Lit};

use super::markdown::{code, code_list, description, table};
use super::source;

/// The help heading of the options that all clients of the linking service share.
const SERVICE_OPTIONS: &str = "Service";

pub fn page() -> String {
    let mut root = crate::Arguments::command();
    root.build();
    let commands = subcommands(&root);
    let overview = commands.iter().map(|command| [link(command), about(command)]);
    let shared = root.find_subcommand("status").unwrap().get_arguments().filter(|arg| is_shared(arg));
    format!(
        "## Exit codes\n\n{}## Service options\n\n{}## All commands\n\n{}{}",
        exit_codes(),
        options("status", shared),
        table(["command", "description"], overview),
        commands.iter().map(|command| section(command)).collect::<String>(),
    )
}

/// All commands that can be run, which excludes those that only group other commands.
fn subcommands(parent: &Command) -> Vec<&Command> {
    let mut all = Vec::new();
    for command in parent.get_subcommands().filter(|command| command.get_name() != "help") {
        if !command.is_subcommand_required_set() {
            all.push(command);
        }
        all.extend(subcommands(command));
    }
    all
}

fn name(command: &Command) -> &str {
    command.get_bin_name().unwrap()
}

fn link(command: &Command) -> String {
    format!("[`{}`](#{})", name(command), name(command).replace(' ', "-"))
}

fn about(command: &Command) -> String {
    description(name(command), &command.get_about().map(ToString::to_string).unwrap_or_default())
}

fn is_shared(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(SERVICE_OPTIONS)
}

fn section(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    let mut text = format!("## {}\n\n{}.\n\n```text\n{usage}\n```\n\n", name(command), about(command));
    let own = command.get_arguments().filter(|arg| !is_shared(arg) && arg.get_id() != "help");
    text.push_str(&options(name(command), own));
    if command.get_arguments().any(is_shared) {
        text.push_str("The command also accepts the [service options](#service-options).\n\n");
    }
    text + &notes(&command.get_after_help().map(ToString::to_string).unwrap_or_default())
}

/// The text below the options in `--help`. Its indented lines are examples.
fn notes(help: &str) -> String {
    let lines: Vec<&str> = help.lines().collect();
    let kind = |line: &str| (line.is_empty(), line.starts_with("  "));
    let blocks = lines.chunk_by(|one, next| kind(one) == kind(next)).filter(|block| !block[0].is_empty());
    let markup = |block: &[&str]| {
        if block[0].starts_with("  ") {
            format!(
                "```text\n{}\n```\n\n",
                block.iter().map(|line| &line[2..]).collect::<Vec<_>>().join("\n")
            )
        } else {
            format!("{}\n\n", block.join("\n"))
        }
    };
    blocks.map(markup).collect()
}

fn options<'a>(command: &str, args: impl Iterator<Item = &'a Arg>) -> String {
    let mut args: Vec<&Arg> = args.filter(|arg| !arg.is_hide_set()).collect();
    args.sort_by_key(|arg| !arg.is_positional());
    let row = |arg: &Arg| {
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        let mut help = description(&format!("{command} {arg}"), &help);
        if arg.get_action().takes_values() {
            let values = arg.get_possible_values();
            if !values.is_empty() {
                help += &format!(" [values: {}]", code_list(values.iter().map(|value| value.get_name())));
            }
            if let Some(default) = arg.get_default_values().iter().find(|default| !default.is_empty()) {
                help += &format!(" [default: {}]", code(default.display()));
            }
        }
        if let Some(variable) = arg.get_env() {
            help += &format!(" [environment: {}]", code(variable.display()));
        }
        [code(arg), help]
    };
    table(["option", "description"], args.into_iter().map(row))
}

fn exit_codes() -> String {
    let items = ["linker/api/src/exit.rs", "cli/src/failure.rs"].into_iter().flat_map(source::parse);
    let mut codes = BTreeMap::new();
    for item in items {
        if let Item::Const(constant) = item
            && source::split_type(&constant.ty).0 == "u8"
            && let Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) = &*constant.expr
        {
            let meaning = description(&constant.ident.to_string(), &source::doc_comment(&constant.attrs));
            codes.insert(number.base10_parse::<u8>().unwrap(), meaning);
        }
    }
    table(["code", "meaning"], codes.into_iter().map(|(number, meaning)| [number.to_string(), meaning]))
}
