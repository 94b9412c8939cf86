//! A move as it happens: the step of each group, its pause against the limit, the waves, Abort, and the
//! reverse move afterwards.

use towpath_api::outcome::MoveResult;
use towpath_api::{GroupStatus, OperationState, OperationView, Outcome};
use towpath_linker::http::guard::Right;
use towpath_linker_base::operation::Scope;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_plans::{OperationKind, Side, waves};

use super::gates::group_outcomes;
use crate::command::{Command, Verb};
use crate::family::{Family, has_moved};
use crate::paths;
use crate::view::{Card, Cell, Columns, Meter, Progress, Step, Steps, Style, Table, Tone, counted, duration};
use crate::visit::Visit;

const GROUPS_SHOWN_MAX: usize = 6;
const WAVES_PER_PAGE: usize = 15;
const NAMES_MAX: usize = 8;

/// The steps of a move. From `Commit point` on, a move only goes forward.
const STEPS: [(&str, &[GroupState]); 6] = [
    ("Preflight", &[GroupState::Preflight]),
    ("Fence", &[GroupState::Fencing]),
    ("Drain", &[GroupState::Draining]),
    ("Final offsets", &[GroupState::FinalOffsets]),
    ("Commit point", &[GroupState::Recorded, GroupState::Committed]),
    ("Verify", &[GroupState::Verifying]),
];

fn is_committed(state: GroupState) -> bool {
    matches!(state, GroupState::Recorded | GroupState::Committed | GroupState::Verifying)
}

pub fn pause(group: &str, pause_ms: u64, limit_ms: u64, is_over: bool) -> Meter {
    let tone = match () {
        () if pause_ms > limit_ms => Tone::Bad,
        () if is_over => Tone::Good,
        () if pause_ms > limit_ms / 5 * 4 => Tone::Caution,
        () => Tone::Active,
    };
    let value = Cell::badge(tone, format!("{} of {}", duration(pause_ms), duration(limit_ms)));
    Meter { label: format!("Pause of {group}"), value, tone, done: pause_ms, total: limit_ms }
}

/// The cards of a real operation in progress.
pub fn live(visit: &Visit, family: &Family, view: &OperationView) -> Vec<Card> {
    let Some(operation) = visit.service().operations().get(&view.id) else { return Vec::new() };
    let (pauses, now) = (operation.pauses(), visit.service().env().elapsed());
    let is_own =
        |group: &&GroupStatus| view.steps.iter().any(|step| step.group.as_ref() == Some(&group.record.group));
    let moving: Vec<&GroupStatus> =
        family.status.groups.iter().filter(|it| !it.record.state.is_at_rest()).filter(is_own).collect();
    let cards = moving.iter().take(GROUPS_SHOWN_MAX).map(|group| {
        let (name, state) = (&group.record.group, group.record.state);
        let current = STEPS.iter().position(|(_, states)| states.contains(&state));
        let steps = current.map(|current| {
            let progress = |index: usize| {
                [Progress::Done, Progress::Current, Progress::Ahead]
                    [(index.cmp(&current) as isize + 1) as usize]
            };
            Steps(
                STEPS
                    .iter()
                    .enumerate()
                    .map(|(index, (name, _))| Step {
                        name: (*name).into(),
                        note: String::new(),
                        progress: progress(index),
                    })
                    .collect(),
            )
        });
        let running = visit.service().family(family.name()).ok();
        let limit_ms = running.and_then(|running| Some(running.movers.get(name)?.pause_max_ms()));
        let limit_ms = limit_ms.or(family.plan.group(name).map(|group| group.pause_max_ms)).unwrap_or(0);
        let meter = match pauses.get(name) {
            Some(so_far) => pause(
                name,
                so_far.until.unwrap_or(now).saturating_sub(so_far.since).as_millis() as u64,
                limit_ms,
                so_far.until.is_some(),
            ),
            None => Meter {
                value: Cell::soft(format!("not begun, limit {}", duration(limit_ms))),
                ..pause(name, 0, limit_ms, false)
            },
        };
        Card::new(name).note(format!("The group is {state}.")).maybe(steps).with(meter)
    });
    let is_last = matches!(operation.summary().scope, Scope::Group(_)) || family.status.groups.len() == 1;
    let is_past =
        is_last && !moving.is_empty() && moving.iter().all(|group| is_committed(group.record.state));
    let abort = visit
        .form(&format!("{}/abort", paths::operation(&view.id)), "Abort")
        .style(Style::Danger)
        .command(format!("towpath abort {}", view.id))
        .disabled(visit.denial(Right::Operate))
        .disabled_if(operation.aborted().borrow().is_some(), "The abort has been requested.")
        .disabled_if(is_past, "The move is past its commit point. You can reverse it when it has ended.");
    let note = match view.verb {
        OperationKind::Cutover | OperationKind::Rollback | OperationKind::Migrate => {
            "An abort undoes each move that is before its commit point. Groups that have moved stay moved."
        }
        _ => "An abort stops the operation at its next safe point.",
    };
    [Card::new("In progress").note(note).with(abort)].into_iter().chain(cards).collect()
}

/// The buttons that reverse what a move has done, as far as it is still in effect.
pub fn reversal(visit: &Visit, family: &Family, view: &OperationView) -> Option<Card> {
    let (outcome, is_cutover) = (view.outcome.as_ref()?, view.verb == OperationKind::Cutover);
    let (verb, label) = if is_cutover { (Verb::Rollback, "Roll back") } else { (Verb::Cutover, "Cut over") };
    let mut buttons = Vec::new();
    if let Outcome::Producers(moved) = outcome {
        let side = moved.producers.as_ref().filter(|report| report.result == MoveResult::Moved)?.side;
        let verb = if side == Side::Target { Verb::RollbackProducers } else { Verb::CutoverProducers };
        let button =
            visit.button(verb.label(), &Command::new(verb, family.name())).disabled(family.unavailable());
        buttons
            .push(button.disabled_if(family.producers() != side, "The producers have already moved again."));
    } else {
        let moved = group_outcomes(outcome).filter(|moved| moved.result() == Some(MoveResult::Moved));
        for name in moved.map(|moved| moved.group()).take(GROUPS_SHOWN_MAX) {
            let state = family
                .status
                .groups
                .iter()
                .find(|group| group.record.group == name)
                .map(|group| group.record.state);
            let expected = if is_cutover { GroupState::OnTarget } else { GroupState::OnSource };
            let changed = (state != Some(expected)).then(|| {
                state.map_or("The group is no longer in the plan.".into(), |it| format!("The group is {it}."))
            });
            let button =
                visit.button(&format!("{label} {name}"), &Command::new(verb, family.name()).of_group(name));
            buttons.push(button.disabled(family.unavailable()).disabled(changed));
        }
        if buttons.len() > 1 {
            buttons.insert(
                0,
                visit
                    .button(&format!("{label} all groups"), &Command::new(verb, family.name()))
                    .disabled(family.unavailable()),
            );
        }
    }
    (!buttons.is_empty()).then(|| {
        Card::new("Reverse the move").note("Each button begins with a dry run.").with(Columns::of(buttons))
    })
}

/// The waves of a command on all groups, if the plan has waves.
pub fn waves(visit: &Visit, family: &Family, view: &OperationView) -> Option<Card> {
    let (plan, is_running) = (&family.plan, view.state == OperationState::Running);
    let verb = if view.verb == OperationKind::Cutover { MoveKind::Cutover } else { MoveKind::Rollback };
    let status = |name: &str| family.status.groups.iter().find(|group| group.record.group == name);
    let has_waves = view.steps.iter().any(|step| {
        step.group.is_none() && (step.text.starts_with("wave ") || step.text.starts_with("soak "))
    });
    let waves: Vec<Vec<&str>> = match &view.outcome {
        Some(Outcome::Moves(moved)) => {
            moved.waves.as_ref()?.iter().map(|wave| wave.iter().map(String::as_str).collect()).collect()
        }
        // The waves of an armed move depend on the order in which its groups become ready.
        None if is_running && has_waves && view.request.when_ready_ms.is_none() => {
            let has_members = |name: &str| {
                status(name).is_none_or(|it| it.source_members + it.target_members + it.held_members > 0)
            };
            waves::waves(plan, verb, has_members)
                .iter()
                .map(|wave| wave.groups.iter().map(|group| group.name.as_str()).collect())
                .collect()
        }
        _ => return None,
    };
    let is_there = |name: &&str| match &view.outcome {
        Some(outcome) => group_outcomes(outcome).any(|moved| {
            moved.group() == *name
                && matches!(moved.result(), Some(MoveResult::Moved | MoveResult::NothingToDo))
        }),
        None => status(name).is_some_and(|it| {
            if verb == MoveKind::Cutover { has_moved(it) } else { it.record.state == GroupState::OnSource }
        }),
    };
    let is_soaking = view.progress.as_ref().is_some_and(|progress| progress.what.contains("soak"));
    let next = waves.iter().position(|wave| !wave.iter().all(is_there)).unwrap_or(waves.len());
    let list = visit.list(
        "waves",
        WAVES_PER_PAGE,
        waves.iter().enumerate(),
        |(_, wave)| wave.join(" "),
        |shown| {
            let rows = shown.into_iter().map(|(index, wave)| {
                let state = match () {
                    () if is_soaking && index + 1 == next => Cell::badge(Tone::Active, "soaking"),
                    () if index < next => Cell::badge(Tone::Good, "moved"),
                    () if is_running && !is_soaking && index == next && !view.request.dry_run => {
                        Cell::badge(Tone::Active, "moving")
                    }
                    () if is_running || view.request.dry_run => Cell::badge(Tone::Plain, "waiting"),
                    () => Cell::badge(Tone::Caution, "not moved"),
                };
                let is_canary = plan.waves.canary.as_deref().is_some_and(|canary| wave.contains(&canary));
                let more = wave
                    .len()
                    .checked_sub(NAMES_MAX)
                    .filter(|more| *more > 0)
                    .map(|more| format!("and {}", counted(more, "other group")));
                let names =
                    Cell::text(wave[..wave.len().min(NAMES_MAX)].join(", ")).note(more.unwrap_or_default());
                vec![
                    Cell::text(format!("Wave {}{}", index + 1, if is_canary { " (canary)" } else { "" })),
                    state,
                    names,
                ]
            });
            Table::new(&["Wave", "State", "Groups"]).rows(rows).into()
        },
    );
    let note = match verb {
        MoveKind::Cutover => format!(
            "Before each further wave, the gates of the moved groups must pass for {}.",
            duration(plan.waves.soak_ms)
        ),
        MoveKind::Rollback => String::new(),
    };
    Some(Card::new("Waves").note(note).with(list))
}
