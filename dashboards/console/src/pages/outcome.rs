//! The result of an operation, by the kind of its command.

use towpath_api::outcome::{ExecutedMove, GroupOutcome, MoveResult, TargetLostGroup};
use towpath_api::{OperationView, Outcome};
use towpath_plans::gates::Verdict;
use towpath_plans::migration::Until;
use towpath_plans::readiness::Readiness;
use towpath_plans::steps::Inverse;

use super::gates::group_outcomes;
use super::{capitalized, moving};
use crate::paths;
use crate::view::{
    Card, Cell, Event, Facts, Links, Notice, Prose, Stack, Table, Text, Timeline, Tone, count, counted,
    duration,
};
use crate::visit::Visit;

const MOVES_PER_PAGE: usize = 10;
const NOTICES_MAX: usize = 20;

/// What the user must read although the command has succeeded.
pub fn notices(outcome: &Outcome) -> Vec<Notice> {
    let caution = |text: String| Notice::new(Tone::Caution, text);
    let mut notices = Vec::new();
    for moved in group_outcomes(outcome).filter_map(GroupOutcome::executed) {
        notices.extend(moved.alarms.iter().map(|alarm| caution(format!("{}: {alarm}", moved.group))));
    }
    match outcome {
        Outcome::Link(link) => {
            notices.extend(link.warnings.iter().cloned().map(caution));
            let groups = link.unplanned.iter().flat_map(|it| &it.groups);
            notices.extend(groups.map(|group| caution(format!("Not in the plan: {group}"))));
            let gaps = link.unplanned.iter().flat_map(|it| &it.incomplete);
            notices.extend(gaps.map(|gap| caution(gap.cause.clone()).fix(&gap.fix)));
        }
        Outcome::Failover(moved) => notices.extend(moved.warnings.iter().cloned().map(caution)),
        Outcome::Migration(migration) => notices.extend(migration.warnings.iter().cloned().map(caution)),
        Outcome::TargetLost(lost) => match lost.unwritten.as_ref().map(|unwritten| &unwritten.partitions) {
            Some(Some(partitions)) => notices.extend(partitions.iter().map(|it| {
                caution(format!(
                    "Offsets {} to {} of {}-{} exist only on the lost cluster.",
                    it.from,
                    it.to - 1,
                    it.topic,
                    it.partition
                ))
            })),
            Some(None) => notices.push(caution(
                "Records may exist only on the lost cluster. The service has not seen its end offsets."
                    .into(),
            )),
            None => {}
        },
        _ => {}
    }
    if notices.len() > NOTICES_MAX {
        let more = count(notices.split_off(NOTICES_MAX).len());
        notices.push(caution(format!("There are {more} more. The command with --json lists all of them.")));
    }
    notices
}

pub fn cards(visit: &Visit, view: &OperationView) -> Vec<Card> {
    let Some(outcome) = &view.outcome else { return Vec::new() };
    let family = view.family.as_str();
    let mut cards = Vec::from_iter(summary(family, outcome, view.request.dry_run));
    let moves: Vec<&GroupOutcome> =
        group_outcomes(outcome).filter(|moved| moved.result().is_some()).collect();
    if !moves.is_empty() {
        let list = visit.list(
            "moves",
            MOVES_PER_PAGE,
            moves,
            |moved| moved.group().to_owned(),
            |shown| {
                Stack::of(shown.into_iter().map(|moved| match moved.executed() {
                    Some(moved) => executed(family, moved),
                    None => {
                        Stack::of([Notice::new(Tone::Plain, format!("{} is already there.", moved.group()))])
                    }
                }))
                .into()
            },
        );
        cards.push(Card::new("Groups").with(list));
    }
    let of_group = group_outcomes(outcome).find_map(|moved| match moved {
        GroupOutcome::DryRun(dry_run) => Some((&dry_run.group, &dry_run.steps)),
        _ => None,
    });
    cards.extend(of_group.map(|(group, steps)| {
        planned(group, steps.iter().map(|it| (&it.name, &it.description, &it.inverse)))
    }));
    if let Outcome::Producers(moved) = outcome {
        let steps = moved.producers.iter().flat_map(|report| &report.steps);
        cards.extend(steps.map(|steps| {
            planned("the producers", steps.iter().map(|it| (&it.name, &it.description, &it.inverse)))
        }));
    }
    cards
}

fn planned<'a>(subject: &str, steps: impl Iterator<Item = (&'a String, &'a String, &'a Inverse)>) -> Card {
    let events = steps.map(|(name, description, inverse)| {
        let (tone, note) = match inverse {
            Inverse::Nothing => (Tone::Plain, None),
            Inverse::By(how) => (Tone::Plain, Some(format!("Undone by: {how}"))),
            Inverse::Irreversible(why) => (Tone::Caution, Some(format!("Commit point: {why}"))),
        };
        Event {
            tone,
            when: capitalized(name),
            subject: String::new(),
            text: Prose(description.clone()).into(),
            notes: Vec::from_iter(note),
        }
    });
    Card::new(format!("Planned steps for {subject}")).folded().with(Timeline(events.collect()))
}

fn result(result: MoveResult) -> Cell {
    match result {
        MoveResult::Moved => Cell::badge(Tone::Good, "moved"),
        MoveResult::WouldMove | MoveResult::NothingToDo => Cell::badge(Tone::Plain, result.to_string()),
        MoveResult::Refused => Cell::badge(Tone::Bad, "blocked"),
        MoveResult::Undone | MoveResult::Unknown => Cell::badge(Tone::Caution, result.to_string()),
    }
}

fn executed(family: &str, moved: &ExecutedMove) -> Stack {
    let facts = Facts::list()
        .with("Group", Cell::link(&moved.group, paths::group(family, &moved.group)))
        .with("Result", result(moved.result).note(format!("The group is {}: {}", moved.state, moved.because)))
        .with("Final offsets", counted(moved.positions.len(), "partition"));
    let evicted: Vec<&str> = moved.evicted.iter().map(|member| member.client_id.as_str()).collect();
    let facts = if evicted.is_empty() { facts } else { facts.with("Removed members", evicted.join(", ")) };
    let pause = moved.pause_ms.map(|ms| moving::pause(&moved.group, ms, moved.pause_max_ms, true));
    Stack([facts.into()].into_iter().chain(pause.map(Into::into)).collect())
}

fn summary(family: &str, outcome: &Outcome, is_dry_run: bool) -> Option<Card> {
    let card = Card::new("Result");
    Some(match outcome {
        Outcome::Link(link) => {
            let facts = Facts::list()
                .with("Clusters", format!("{} → {}", link.source.name, link.target.name))
                .with(
                    counted(link.topics.len(), "topic"),
                    link.topics.iter().take(50).cloned().collect::<Vec<_>>().join(", "),
                )
                .with("Plan hash", Cell::code(link.plan_hash.to_string()));
            card.with(facts)
        }
        Outcome::Producers(moved) => {
            let report = moved.producers.as_ref().filter(|_| !moved.dry_run)?;
            let facts = Facts::list().with("Producers", result(report.result).note(&report.because));
            card.with(
                facts
                    .with("They write to", format!("the {}", report.side))
                    .with("Requests buffered for", report.pause_ms.map(duration)),
            )
        }
        Outcome::Diff(report) => {
            let samples = report.partitions.iter().flat_map(|it| {
                it.samples.iter().map(move |sample| {
                    vec![format!("{}-{}", it.topic, it.partition).into(), sample.to_string().into()]
                })
            });
            let verdict = match report.verdict {
                Verdict::Pass => Cell::badge(Tone::Good, "equal"),
                Verdict::Inconclusive => Cell::badge(Tone::Caution, "incomplete"),
                Verdict::Fail => Cell::badge(Tone::Bad, counted(report.differences, "difference")),
            };
            card.with(
                Facts::list()
                    .with("Source and target", verdict)
                    .with("Records compared", count(report.records)),
            )
            .maybe(
                (report.differences > 0)
                    .then(|| Table::new(&["Partition", "Difference"]).rows(samples.take(NOTICES_MAX))),
            )
            .with(Links::one("Show each partition", &paths::tab(family, "differences")))
        }
        Outcome::Failover(moved) => {
            let rows = moved.failover.boundaries.iter().map(|it| {
                vec![
                    Cell::text(format!("{}-{}", it.topic, it.partition)),
                    Cell::text(it.source_offset.to_string()),
                    Cell::text(it.target_offset.to_string()),
                    Cell::text(
                        it.missing_offsets()
                            .map_or("unknown".to_owned(), |it| format!("at least {}", count(it))),
                    ),
                ]
            });
            let heads = ["Partition", "Boundary on the source", "Boundary on the target", "Missing offsets"];
            card.with(Table::new(&heads).rows(rows))
        }
        Outcome::TargetLost(lost) => {
            let rows = lost.moves.iter().map(|group| match group {
                TargetLostGroup::Resumed(it) => {
                    let repeated = it
                        .repeated_max
                        .map_or("unknown".to_owned(), |records| format!("at most {}", count(records)));
                    vec![
                        Cell::text(&it.group),
                        result(it.result.unwrap_or(MoveResult::WouldMove)),
                        Cell::text(repeated),
                    ]
                }
                TargetLostGroup::Unchanged(it) => {
                    vec![Cell::text(&it.group), result(it.result), Cell::none()]
                }
            });
            card.with(Table::new(&["Group", "Result", "Redelivered records"]).rows(rows))
        }
        Outcome::Measured(measured) => {
            let rows = measured.measurements.iter().map(|score| {
                let tone = match score.result {
                    Readiness::Pass => Tone::Good,
                    Readiness::Unknown => Tone::Caution,
                    Readiness::Fail => Tone::Bad,
                };
                let name = Cell::text(score.title())
                    .note(score.side.map(|side| format!("on the {side}")).unwrap_or_default());
                let observed = Cell::from(score.observed.clone()).note(&score.reason).fix(&score.fix);
                vec![name, Cell::badge(tone, score.result.to_string()), observed, Cell::soft(&score.budget)]
            });
            card.with(Table::new(&["Check", "Result", "Measurement", "Budget"]).rows(rows))
        }
        Outcome::StraysCopy(copy) => card.with(
            Facts::list().with("Direct writes found", count(copy.found)).with("Copied", count(copy.copied)),
        ),
        Outcome::Migration(migration) if is_dry_run => {
            let steps = migration.stages.iter().map(|stage| Event {
                tone: Tone::Plain,
                when: String::new(),
                subject: String::new(),
                text: Text(capitalized(stage)).into(),
                notes: Vec::new(),
            });
            Card::new("Planned steps")
                .note("Each move waits for its gates, and can be rolled back until you complete the family.")
                .with(Timeline(steps.collect()))
        }
        Outcome::Migration(migration) => {
            let goal = match migration.until {
                Until::Linked => "Mirror and compare the records",
                Until::Consumers => "Move the groups that can move before the producers",
                Until::Producers => "Move the groups and the producers",
            };
            Card::new("Goal").with(Text(goal.into()))
        }
        Outcome::Table(done) => card.with(Facts::list().with(&done.table.table, done.summary.clone())),
        Outcome::LinkState(state) => card.with(Facts::list().with("Link", state.link.state.to_string())),
        Outcome::FamilyCompleted(_) => card.with(Notice::new(
            Tone::Good,
            "The migration has ended. Groups and producers are permanently on the target.",
        )),
        Outcome::Moves(_)
        | Outcome::GroupsCompleted(_)
        | Outcome::FenceRelease(_)
        | Outcome::Connectors(_)
        | Outcome::DryRun(_) => return None,
    })
}
