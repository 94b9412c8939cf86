//! The migration of a family as steps, with one button for the next action.

use towpath_api::GroupStatus;
use towpath_plans::gates::Verdict;
use towpath_plans::{OperationKind, Side};

use crate::command::{Command, Verb};
use crate::family::{Family, has_moved};
use crate::pages::migration;
use crate::paths;
use crate::view::{
    Card, Form, Lead, Link, Links, Notice, Progress, Step, Steps, Style, Tone, count, counted,
};
use crate::visit::Visit;

struct Stage {
    name: &'static str,
    note: String,
    is_done: bool,
    /// The command that finishes the stage, with its button and what to know before it.
    next: (Verb, &'static str, &'static str),
}

pub struct NextSteps {
    pub card: Card,
    /// Other ways to continue, which the page folds away.
    pub alternatives: Vec<Form>,
}

pub fn next_steps(visit: &Visit, family: &Family) -> NextSteps {
    let stages = stages(visit, family);
    let current = stages.iter().position(|stage| !stage.is_done).filter(|_| !family.has_ended());
    let steps = stages.iter().enumerate().map(|(index, stage)| {
        let progress = match () {
            () if family.is("completed") || (stage.is_done && !family.has_ended()) => Progress::Done,
            () if current == Some(index) => Progress::Current,
            () => Progress::Ahead,
        };
        Step {
            name: stage.name.into(),
            note: if family.has_ended() { String::new() } else { stage.note.clone() },
            progress,
        }
    });
    let card = Card::new("Migration").with(Steps(steps.collect()));
    let operations = visit.service().operations().map(|view| {
        let is_current = view.family == family.name() && view.ended_ms.is_none() && !view.request.dry_run;
        is_current.then(|| {
            // The waits of a migration are listed separately.
            let doing = match &family.status.next {
                Some(next) if view.verb == OperationKind::Migrate && !family.is_moving() => {
                    format!("the next step is to {}", next.action)
                }
                _ => view.doing(),
            };
            Notice::new(Tone::Active, doing)
                .about(Link::new(format!("{} in progress", view.verb), paths::operation(&view.id)))
        })
    });
    let card = card.maybe(operations.into_iter().flatten());
    if family.is_unreachable(Side::Target) {
        let advice = "Next: restore the target. If it is lost for good, roll the groups back without it.";
        let recovery = Links::one("Open the recovery options", &paths::tab(family.name(), "recovery"));
        return NextSteps { card: card.with(Lead(advice.into())).with(recovery), alternatives: Vec::new() };
    }
    let card = card.maybe(migration::waits(family));
    let Some((verb, label, advice)) = current.map(|index| stages[index].next) else {
        return NextSteps { card, alternatives: Vec::new() };
    };
    let (verb, label, advice) = if family.is("paused") || family.is("halted") {
        (Verb::Resume, "Resume the mirror", "No group can cut over while records are not mirrored.")
    } else {
        (verb, label, advice)
    };
    let migrate = migration::button(visit, family);
    let mut alternatives = Vec::from_iter(migration::limited_start(visit, family));
    // The waits above name the topics that are still written on the source.
    if verb == Verb::CutoverProducers && family.status.source_writer().is_some() {
        return NextSteps { card: card.maybe(migrate), alternatives };
    }
    if verb == Verb::Complete && !family.is_ready_to_complete {
        let measure = visit.button("Check the scorecard", &Command::new(Verb::Scorecard, family.name()));
        alternatives.push(button(visit, family, verb, "Review the completion"));
        alternatives.extend(migrate);
        let card = card
            .with(Lead("Next: the scorecard must pass before the rollback window ends.".into()))
            .with(measure.style(Style::Primary));
        return NextSteps { card, alternatives };
    }
    let next = match family.status.groups.iter().find(|group| moves_alone(family, group) && !has_moved(group))
    {
        // The dry run of all groups cannot pass while one of them must wait for the producers.
        Some(group)
            if verb == Verb::Cutover && family.status.groups.iter().any(|it| !moves_alone(family, it)) =>
        {
            let name = &group.record.group;
            visit
                .button(&format!("Cut over {name}"), &Command::new(verb, family.name()).of_group(name))
                .disabled(family.unavailable())
        }
        _ => button(visit, family, verb, label),
    };
    let card = match migrate {
        Some(migrate) if verb != Verb::Resume && family.status.diff.differences == 0 => {
            alternatives.push(next);
            card.with(Lead("A migration moves each application when its owners have redeployed it.".into()))
                .with(migrate)
        }
        migrate => {
            alternatives.extend(migrate.map(|form| form.style(Style::Ordinary)));
            card.with(Lead(format!("Next: {advice}"))).with(next.style(Style::Primary))
        }
    };
    NextSteps { card, alternatives }
}

/// An application with state or transactions in the family's topics moves together with the producers.
fn moves_alone(family: &Family, group: &GroupStatus) -> bool {
    family.plan.group(&group.record.group).is_some_and(|it| !family.plan.moves_with_producers(it))
}

/// A button for a command on the whole family.
pub fn button(visit: &Visit, family: &Family, verb: Verb, label: &str) -> Form {
    let form = visit.button(label, &Command::new(verb, family.name())).disabled(family.unavailable());
    form.disabled_if(family.is_moving() && verb.has_dry_run(), "A move is in progress.")
}

fn stages(visit: &Visit, family: &Family) -> Vec<Stage> {
    let (plan, status) = (&family.plan, &family.status);
    let groups: Vec<&GroupStatus> = status.groups.iter().filter(|group| moves_alone(family, group)).collect();
    let moved = groups.iter().filter(|group| has_moved(group)).count();
    let has_begun = family.moved_groups() > 0 || family.producers() == Side::Target;
    let is_equal = family.is_fetching() && status.diff.verdict == Verdict::Pass;
    let connectors = visit.service().journal().with(|recorded| {
        let records =
            recorded.families.get(family.name()).into_iter().flat_map(|record| record.connectors.values());
        records.filter(|record| record.side == Side::Target).count()
    });
    let mut stages = vec![Stage {
        name: "Link",
        note: if family.is_running {
            counted(status.topics.len(), "topic")
        } else if family.has_failed_over() {
            "failed over".into()
        } else {
            "starting".into()
        },
        is_done: family.is_running || has_begun,
        next: (Verb::Diff, "Compare both sides", "wait until the link has started."),
    }];
    if family.has_topics() {
        stages.push(Stage {
            name: "Mirror and compare",
            note: if has_begun && !family.is_fetching() {
                "before the first move".into()
            } else {
                format!("lag {}, diff {}", family.lag().text, family.diff().text)
            },
            is_done: (is_equal || has_begun) && status.diff.differences == 0,
            next: (Verb::Diff, "Compare both sides", "let the mirror catch up, and compare the records."),
        });
    }
    if !groups.is_empty() {
        stages.push(Stage {
            name: "Move the groups",
            note: format!("{} of {} on {}", count(moved), count(groups.len()), plan.target),
            is_done: moved == groups.len(),
            next: (
                Verb::Cutover,
                "Cut over the groups",
                "cut over the groups whose consumers wait on the target. A dry run comes first.",
            ),
        });
    }
    if family.has_topics() {
        stages.push(Stage {
            name: if groups.len() < status.groups.len() {
                "Move the producers and their groups"
            } else {
                "Move the producers"
            },
            note: if status.source_writer().is_some() {
                format!("still writing to {}", plan.source)
            } else {
                format!("writing to {}", family.cluster(family.producers()))
            },
            is_done: family.have_producers_moved(),
            next: (
                Verb::CutoverProducers,
                "Cut over the producers",
                "make the target the first cluster to receive records. A dry run comes first.",
            ),
        });
    }
    if !plan.connectors.is_empty() {
        stages.push(Stage {
            name: "Move the connectors",
            note: format!("{connectors} of {} on {}", plan.connectors.len(), plan.target),
            is_done: connectors == plan.connectors.len(),
            next: (
                Verb::CutoverConnectors,
                "Cut over the connectors",
                "move the connectors to the target. A dry run comes first.",
            ),
        });
    }
    stages.push(Stage {
        name: "Complete",
        note: "ends the rollback window".into(),
        is_done: family.is("completed"),
        next: (
            Verb::Complete,
            "Complete the migration",
            "when the clients on the source have stopped, end the migration. A dry run comes first.",
        ),
    });
    stages
}
