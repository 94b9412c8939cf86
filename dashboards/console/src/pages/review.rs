//! What follows a dry run: the real command if it passed, and otherwise the risks that can be accepted.

use towpath_api::{Activity, FamilyStatus, OperationView, Outcome, exit};
use towpath_plans::gates::{Acceptance, Gate, GateName, Risk};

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

/// The options that a blocked operation and its gates offer, and that it has not used yet.
pub fn offered_risks(visit: &Visit, command: &Command, dry_run: &OperationView) -> Vec<Accepted> {
    let evaluations = dry_run.outcome.as_ref().map(gates::evaluations).unwrap_or_default();
    let status = Family::load(visit.service(), &command.family).map(|family| family.status);
    let blocking: Vec<&Gate> = evaluations.iter().flat_map(|it| it.report.refusing()).collect();
    let is_blocked_by = |name: GateName| blocking.iter().any(|gate| gate.name == name);
    let overrides = blocking.iter().flat_map(|gate| &gate.overrides).chain(&dry_run.overrides);
    let mut risks: Vec<Risk> = overrides.map(|it| it.risk).collect();
    // An emergency rollback can override the gate `access`, even if its fix does not advertise that.
    if command.verb == Verb::Rollback && is_blocked_by(GateName::Access) {
        risks.push(Risk::Access);
    }
    let mut offered = Vec::new();
    for risk in command.risks() {
        let acceptances = match (risk, &status) {
            // The dry run of `resume` passes although such a partition would stay halted.
            (Risk::Loss, Some(status)) => {
                let mut losses = acceptable_losses(status);
                for named in dry_run.overrides.iter().filter(|it| it.risk == risk) {
                    if !losses.contains(named) {
                        losses.push(named.clone());
                    }
                }
                losses
            }
            (Risk::Recreated, Some(status)) => {
                let commands = status.alarm_details.iter().filter_map(|alarm| alarm.fix.command.as_ref());
                commands.flat_map(|fix| &fix.accept).filter(|it| it.risk == risk).cloned().collect()
            }
            (Risk::Unplanned, Some(status)) if risks.contains(&risk) => active_unplanned_groups(status),
            _ if risks.contains(&risk) && risk.spec().value.is_none() => vec![risk.into()],
            _ => Vec::new(),
        };
        offered.extend(acceptances.into_iter().map(Accepted::Risk));
    }
    if command.verb == Verb::CutoverProducers && is_blocked_by(GateName::DirectWriters) {
        offered.push(Accepted::DenyDirect);
    }
    offered.retain(|risk| command.accepted.iter().all(|accepted| accepted.text() != risk.text()));
    offered
}

/// One override for each halted partition whose fix accepts the loss of records.
fn acceptable_losses(status: &FamilyStatus) -> Vec<Acceptance> {
    let mut losses = Vec::new();
    for topic in &status.topics {
        for partition in &topic.partitions {
            let loss = || Risk::Loss.of(format!("{}-{}", topic.name, partition.index));
            let command = partition.halted.as_ref().and_then(|halt| halt.command.as_ref());
            if command.is_some_and(|command| command.accept.contains(&loss())) {
                losses.push(loss());
            }
        }
    }
    losses
}

/// The status lists all groups outside the plan, whereas an error names only the first ones.
fn active_unplanned_groups(status: &FamilyStatus) -> Vec<Acceptance> {
    let groups = status.unplanned.iter().flat_map(|unplanned| &unplanned.groups);
    let active = groups.filter(|group| group.activity != Activity::Idle);
    active.map(|group| Risk::Unplanned.of(&group.group)).collect()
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

pub(super) fn reason_field(value: String) -> Field {
    Field::Text {
        name: "reason",
        label: "Reason, recorded in the evidence".into(),
        value,
        is_required: false,
    }
}

pub(super) fn irreversible() -> Notice {
    Notice::new(Tone::Bad, "This cannot be undone. Afterwards, no rollback is possible.")
}

fn confirmation(visit: &Visit, review: &Review, dry_run: &OperationView) -> Card {
    let command = &review.command;
    let label = match &dry_run.outcome {
        Some(Outcome::DryRun(outcome)) if outcome.only_acknowledges => "Acknowledge the alarms".to_owned(),
        _ => command.label(),
    };
    let form = visit
        .form(&format!("{}/run", paths::operation(&dry_run.id)), &label)
        .field(reason_field(dry_run.request.reason.clone()))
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
            card.dangerous().with(irreversible()).with(form)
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
