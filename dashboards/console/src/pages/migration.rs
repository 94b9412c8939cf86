//! What a family does next, who it is waiting for, and the buttons of `migrate`.

use towpath_api::Wait;
use towpath_linker_base::state::Migration;
use towpath_plans::migration::{Stage, Until};

use super::capitalized;
use crate::command::{Command, Verb};
use crate::family::Family;
use crate::paths;
use crate::view::{Cell, Field, Form, Link, Notice, Style, Tone, counted};
use crate::visit::Visit;

const WAITS_SHOWN_MAX: usize = 5;

/// The next step in a few words, and who is awaited.
pub fn next_in_brief(family: &Family) -> Cell {
    if let Some(watch) = &family.status.source_watch {
        let action = if watch.can_switch_off { "Switch the source off" } else { "Keep the source running" };
        return Cell::text(action);
    }
    let Some(next) = &family.status.next else { return Cell::none() };
    let action = match &family.next_stage {
        Some(Stage::Groups(names)) => format!("Move {}", counted(names.len(), "group")),
        Some(Stage::Connectors(names)) => format!("Move {}", counted(names.len(), "connector")),
        Some(Stage::Producers(_)) => "Move the producers".to_owned(),
        None if family.status.source_writer().is_some() => "Redeploy the producers".to_owned(),
        None if !family.is_ready_to_complete => "Pass the scorecard".to_owned(),
        None => "Complete".to_owned(),
    };
    let note =
        if family.is_moving() { "a move is in progress".to_owned() } else { awaited(&next.waiting_for) };
    let cell = Cell::text(action).note(note);
    match &next.operation {
        Some(id) => cell.to(paths::operation(id)),
        None => cell,
    }
}

fn awaited(waits: &[Wait]) -> String {
    let redeploys = waits.iter().filter(|wait| wait.group.is_some()).count();
    let owners = format!("the owners of {}", counted(redeploys, "group"));
    let mut names = Vec::new();
    for wait in waits {
        let name = if redeploys > 1 && wait.group.is_some() { &owners } else { &wait.who };
        if !names.contains(&name) {
            names.push(name);
        }
    }
    match names.as_slice() {
        [] => String::new(),
        [only] => format!("waiting for {only}"),
        [first, second] => format!("waiting for {first} and {second}"),
        [first, others @ ..] => format!("waiting for {first} and {} others", others.len()),
    }
}

/// The backlog, and each wait with its reason and its fix.
pub fn waits(family: &Family) -> Vec<Notice> {
    let mut notices = Vec::new();
    if let Some(catch_up) = family.catch_up() {
        let limit = catch_up.limited_by.map(|limit| format!(", limited by {limit}")).unwrap_or_default();
        notices.push(Notice::new(Tone::Active, format!("Catching up: {}{limit}.", catch_up.summary())));
    }
    if let Some(watch) = &family.status.source_watch {
        let tone = if watch.can_switch_off { Tone::Good } else { Tone::Active };
        notices.push(Notice::new(tone, capitalized(&watch.summary)));
    }
    let Some(next) = &family.status.next else { return notices };
    // The button below these notices stands for the wait that only this command ends.
    let migrate = Command::new(Verb::Migrate, family.name()).text(false);
    let waits: Vec<&Wait> = next.waiting_for.iter().filter(|wait| wait.fix != migrate).collect();
    for wait in waits.iter().take(WAITS_SHOWN_MAX) {
        let notice = match &wait.group {
            Some(group) => Notice::new(Tone::Plain, &wait.reason)
                .about(Link::new(format!("Waiting for {}", wait.who), paths::group(family.name(), group))),
            None => Notice::new(Tone::Plain, capitalized(&wait.to_string())),
        };
        notices.push(notice.fix(&wait.fix));
    }
    if waits.len() > WAITS_SHOWN_MAX {
        let more = waits.len() - WAITS_SHOWN_MAX;
        notices
            .push(Notice::new(Tone::Plain, format!("`towpath status {}` lists {more} more.", family.name())));
    }
    notices
        .extend(next.advice.iter().map(|advice| Notice::new(Tone::Plain, format!("Meanwhile, {advice}."))));
    notices
}

/// The button that starts, pauses or resumes the migration; `None` if nothing is left to move.
pub fn button(visit: &Visit, family: &Family) -> Option<Form> {
    let button = |verb: Verb| visit.button(verb.label(), &Command::new(verb, family.name()));
    let verb = match in_progress(visit, family) {
        Some(migration) if migration.paused.is_some() => Verb::ResumeMigration,
        Some(_) => return Some(button(Verb::PauseMigration)),
        None if family.next_stage.is_some() => Verb::Migrate,
        None => return None,
    };
    Some(button(verb).disabled(family.unavailable()).style(Style::Primary))
}

/// The form that starts a migration with `--until` or `--window`.
pub fn limited_start(visit: &Visit, family: &Family) -> Option<Form> {
    if family.next_stage.is_none() || in_progress(visit, family).is_some() {
        return None;
    }
    let options = [("", "Groups and producers"), (Until::Consumers.as_str(), "Only the groups")];
    let options = options.map(|(value, text)| (value.to_owned(), text.to_owned())).into();
    let form = visit
        .button("Migrate with limits", &Command::new(Verb::Migrate, family.name()))
        .field(Field::Choice { name: "until", label: "What to move", options, value: String::new() })
        .field(Field::Optional {
            name: "window",
            label: "Window in UTC (optional)",
            placeholder: "HH:MM-HH:MM",
        });
    Some(form.disabled(family.unavailable()))
}

fn in_progress(visit: &Visit, family: &Family) -> Option<Migration> {
    visit.service().journal().with(|recorded| recorded.migration_of(family.name())?.migration.clone())
}
