//! What follows a dry run: the real command if it passed, and otherwise the risks that can be accepted.

use towpath_api::{Activity, OperationView, Outcome, exit};
use towpath_plans::gates::{GateName, Risk};

use super::gates;
use crate::command::{Accepted, Command, Verb};
use crate::family::Family;
use crate::paths;
use crate::reviews::Review;
use crate::view::{Card, Field, Links, Notice, Style, Tone};
use crate::visit::Visit;

pub fn cards(visit: &Visit, review: &Review, dry_run: &OperationView) -> Vec<Card> {
    let command = &review.command;
    let again = Card::new("Try again")
        .note("A new dry run starts without accepted risks.")
        .with(visit.button("Repeat the dry run", &Command { accepted: Vec::new(), ..command.clone() }))
        .maybe((command.verb == Verb::Link).then(|| {
            Links::one("Edit the plan", &paths::with_query(paths::LINK, [("from", dry_run.id.as_str())]))
        }));
    let has_passed = dry_run.request.dry_run && dry_run.exit_code == Some(exit::DONE);
    let again = review.obstacle_to_run(visit, dry_run).is_some().then_some(again);
    let cards =
        [has_passed.then(|| confirmation(visit, review, dry_run)), again, acceptance(visit, review, dry_run)];
    cards.into_iter().flatten().collect()
}

/// The options that the fixes of a blocked operation name, and that it has not used yet.
pub fn offered_risks(visit: &Visit, command: &Command, dry_run: &OperationView) -> Vec<Accepted> {
    let evaluations = dry_run.outcome.as_ref().map(gates::evaluations).unwrap_or_default();
    let status = Family::load(visit.service(), &command.family).map(|family| family.status);
    let blocking = evaluations.iter().flat_map(|it| it.report.refusing());
    let mut fixes: Vec<&str> = blocking.clone().map(|gate| gate.fix.as_str()).collect();
    fixes.extend(dry_run.error.iter().filter_map(|error| error.fix.as_deref()));
    // An emergency rollback can override the gate `access`, although its fix does not advertise that.
    let is_access_blocked = blocking.clone().any(|gate| gate.name == GateName::Access);
    fixes.extend((command.verb == Verb::Rollback && is_access_blocked).then_some("--accept access"));
    // The dry run of `resume` passes although such a partition would stay halted.
    let partitions = status.iter().flat_map(|status| &status.topics).flat_map(|topic| &topic.partitions);
    fixes.extend(partitions.filter_map(|it| Some(it.halted.as_ref()?.fix.as_str())));
    let mut offered = Vec::new();
    for risk in command.risks() {
        let option = format!("--accept {}", risk.spec().name);
        if !fixes.iter().any(|fix| fix.contains(&option)) {
            continue;
        }
        offered.extend(risk.spec().value.is_none().then(|| Accepted::Risk(risk.into())));
        let values: Vec<String> = match (&status, risk) {
            (Some(status), Risk::Unplanned) => {
                let groups = status.unplanned.iter().flat_map(|unplanned| &unplanned.groups);
                groups
                    .filter(|group| group.activity != Activity::Idle)
                    .map(|group| group.group.clone())
                    .collect()
            }
            (Some(status), Risk::Loss) => (status.topics.iter())
                .flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .filter(|it| it.halted.as_ref().is_some_and(|halt| halt.fix.contains(&option)))
                        .map(|it| format!("{}-{}", topic.name, it.index))
                })
                .collect(),
            _ => Vec::new(),
        };
        offered.extend(values.into_iter().map(|value| Accepted::Risk(risk.of(value))));
    }
    if command.verb == Verb::CutoverProducers && fixes.iter().any(|fix| fix.contains("--deny-direct")) {
        offered.push(Accepted::DenyDirect);
    }
    offered.retain(|risk| command.accepted.iter().all(|accepted| accepted.text() != risk.text()));
    offered
}

fn acceptance(visit: &Visit, review: &Review, dry_run: &OperationView) -> Option<Card> {
    let offered = offered_risks(visit, &review.command, dry_run);
    if offered.is_empty() {
        return None;
    }
    let form =
        visit.form(&format!("{}/accept", paths::operation(&dry_run.id)), "Accept and repeat the dry run");
    let checks = offered.iter().map(|it| Field::Check {
        name: "risk",
        value: it.text(),
        label: it.consequence(),
        note: it.text(),
        is_required: false,
    });
    let form = checks
        .fold(form, |form, check| form.field(check))
        .field(Field::Text {
            name: "reason",
            label: "Why is this acceptable?".into(),
            value: dry_run.request.reason.clone(),
            is_required: true,
        })
        .command(format!("{} SELECTED_OPTIONS", review.command.text(true)))
        .disabled(visit.denial(review.command.verb.right()))
        .disabled(review.obstacle(visit, dry_run));
    let note = "The evidence records each accepted risk with your name and your reason. This step does not run the command.";
    Some(Card::new("Accept a risk").note(note).dangerous().with(form))
}

fn confirmation(visit: &Visit, review: &Review, dry_run: &OperationView) -> Card {
    let command = &review.command;
    let reason = Field::Text {
        name: "reason",
        label: "Reason, recorded in the evidence".into(),
        value: dry_run.request.reason.clone(),
        is_required: false,
    };
    let form = visit
        .form(&format!("{}/run", paths::operation(&dry_run.id)), &command.label())
        .field(reason)
        .style(Style::Primary)
        .command(command.text(false))
        .disabled(visit.denial(command.verb.right()))
        .disabled(review.obstacle_to_run(visit, dry_run));
    let would = match &dry_run.outcome {
        Some(Outcome::DryRun(outcome)) => {
            format!(" The command would {}.", outcome.would.trim_start_matches("would "))
        }
        _ => String::new(),
    };
    let risks = command
        .accepted
        .iter()
        .map(|it| Notice::new(Tone::Caution, format!("Accepted with {}: {}", it.text(), it.consequence())));
    let card = Card::new("Run the command")
        .note(format!("The dry run passed and changed nothing.{would}"))
        .maybe(risks);
    match command.verb {
        Verb::Complete => {
            let label = format!("Type the family's name to confirm: {}", command.family);
            let form = form
                .field(Field::Text { name: "name", label, value: String::new(), is_required: true })
                .style(Style::Danger);
            card.dangerous()
                .with(Notice::new(Tone::Bad, "This cannot be undone. Afterwards, no rollback is possible."))
                .with(form)
        }
        Verb::TargetLost => {
            let label = "The target is stopped and serves no consumers. Otherwise, they would consume in parallel with those on the source.";
            let check = Field::Check {
                name: "stopped",
                value: "yes".into(),
                label: label.into(),
                note: "--target-is-stopped".into(),
                is_required: true,
            };
            card.dangerous().with(form.field(check).style(Style::Danger))
        }
        Verb::ResumeMigration => card
            .with(Notice::new(
                Tone::Plain,
                "Resuming also acknowledges the groups' alarms about past events.",
            ))
            .with(form),
        _ => card.with(form),
    }
}
