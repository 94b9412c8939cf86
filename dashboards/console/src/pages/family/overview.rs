//! The first tab of a family: its steps, where its clients are, its charts, and its commands.

use towpath_plans::Side;
use towpath_plans::transition::{GroupState, Route};

use super::steps::{self, NextSteps, button};
use crate::command::{Command, Verb};
use crate::family::Family;
use crate::pages::{freshness, history, owners};
use crate::paths;
use crate::trends::Sample;
use crate::view::{
    Card, Cell, Chart, ClusterSide, Columns, Facts, Form, Html, Sides, Tone, count, counted, duration, size,
};
use crate::visit::Visit;

/// The groups that the diagram shows per side.
const GROUPS_MAX: usize = 11;
const OPERATIONS_PER_PAGE: usize = 5;

pub fn parts(visit: &Visit, family: &Family) -> Vec<Html> {
    let NextSteps { card, alternatives } = steps::next_steps(visit, family);
    let mut parts = vec![card.into()];
    parts.extend(owners::card(visit, family).map(Html::from));
    parts.push(Card::new("Where the clients are").with(sides(family)).into());
    if !family.has_ended() {
        parts.extend([
            tiles(visit, family).into(),
            charts(visit, family).into(),
            commands(visit, family, alternatives).into(),
        ]);
    }
    let mut operations = visit.service().history().list();
    operations.retain(|operation| operation.family == family.name());
    parts.push(Card::new("Operations").with(history::list(visit, OPERATIONS_PER_PAGE, operations)).into());
    parts
}

fn tiles(visit: &Visit, family: &Family) -> Facts {
    let status = &family.status;
    let behind: i64 = status.topics.iter().map(|topic| topic.lag_messages()).sum();
    let note = if family.is_fetching() && family.has_topics() {
        format!("{} behind", counted(behind, "record"))
    } else {
        String::new()
    };
    let tiles = Facts::tiles()
        .with("Mirror lag", family.lag().note(note))
        .with("Diff", family.diff())
        .with("Rollback window", family.rollback_window(&status.groups));
    if family.plan.has_scorecard() {
        tiles.with("Scorecard", family.scorecard(visit.service()))
    } else {
        tiles
    }
}

fn sides(family: &Family) -> Sides {
    let side = |side: Side, role| {
        let is_here = |route: Route, share: Option<i32>| {
            share.is_some() || (route == Route::Target) == (side == Side::Target)
        };
        let groups: Vec<_> =
            family.status.groups.iter().filter(|it| is_here(it.record.route(), it.record.share)).collect();
        let note = match family.status.producer_redeploy.as_ref().filter(|_| family.is_current()) {
            Some(redeploy) => format!("Records are written here first. In the last minute: {redeploy}"),
            None => "Records are written here first".to_owned(),
        };
        let producers = if !family.has_topics() {
            None
        } else if family.producers() == side {
            Some(Cell::text("Producers").note(note))
        } else {
            family
                .source_writes()
                .map(|writes| Cell::badge(Tone::Caution, "Remaining producers").note(writes))
        };
        let clients = groups.iter().take(GROUPS_MAX).map(|group| {
            let record = &group.record;
            let members = if side == Side::Source { group.source_members } else { group.target_members };
            let note = match (record.state, side) {
                _ if family.has_ended() => "Consumer group".to_owned(),
                (state, _) if !state.is_at_rest() => format!("Moving: {state}"),
                _ if !family.knows_members(group) => "Members unknown until the next poll".to_owned(),
                _ if record.share.is_some() => format!("{}, some partitions", counted(members, "member")),
                (GroupState::OnSource, _) => match &group.redeploy {
                    Some(redeploy) => redeploy.summary(),
                    None => {
                        format!("{}, {} held on the target", counted(members, "member"), group.held_members)
                    }
                },
                (GroupState::OnTarget, _) => {
                    format!("{}, {} held on the source", counted(members, "member"), group.source_members)
                }
                _ => counted(members, "member"),
            };
            Cell::link(&record.group, paths::group(family.name(), &record.group)).note(note)
        });
        let more = (groups.len() > GROUPS_MAX).then(|| {
            Cell::link(
                format!("{} more groups", count(groups.len() - GROUPS_MAX)),
                paths::tab(family.name(), "groups"),
            )
        });
        let unplanned = family.unplanned_groups().filter(|_| side == Side::Source).take(GROUPS_MAX);
        let unplanned = unplanned.map(|it| Cell::badge(Tone::Caution, &it.group).note("In no plan"));
        let health = match family.outage(side) {
            Some(outage) if outage.is_login_rejected => Some(Cell::badge(Tone::Bad, "login rejected")),
            Some(_) => Some(Cell::badge(Tone::Bad, "unreachable")),
            None => family.is_running.then(|| Cell::badge(Tone::Good, "reachable")),
        };
        ClusterSide {
            role,
            name: family.cluster(side).into(),
            health,
            clients: producers.into_iter().chain(clients).chain(more).chain(unplanned).collect(),
        }
    };
    let is_reversed = family.producers() == Side::Target && !family.has_ended();
    let flow = match () {
        () if family.has_ended() => Cell::badge(Tone::Plain, "link ended"),
        () if !family.is_current() => Cell::badge(Tone::Bad, "stopped"),
        () if !family.is("mirroring") => Cell::badge(Tone::Caution, &family.status.link.state),
        () if !family.has_topics() => Cell::soft("mirrored by other families"),
        () => Cell::badge(Tone::Active, if is_reversed { "writing back" } else { "mirroring" }),
    };
    Sides { source: side(Side::Source, "Source"), target: side(Side::Target, "Target"), flow, is_reversed }
}

fn charts(visit: &Visit, family: &Family) -> Columns {
    let (samples, plan) = (visit.console.trends.of(family.name()), &family.plan);
    let series = |value: fn(&Sample) -> Option<u64>| {
        samples.iter().map(|sample| (sample.at_ms, value(sample))).collect::<Vec<_>>()
    };
    Columns::of([
        Chart::new("Mirror lag", &series(|it| it.lag_ms), Some(plan.gates.lag_ms_max), duration),
        freshness::last_hour(visit, family),
        Chart::new("Throughput", &series(|it| it.bytes_per_s), None, |bytes| format!("{}/s", size(bytes))),
    ])
}

/// `alternatives` to the next action come first.
fn commands(visit: &Visit, family: &Family, alternatives: Vec<Form>) -> Card {
    let button = |verb: Verb, label| button(visit, family, verb, label);
    let on_target = family.status.groups.iter().any(|group| group.record.state == GroupState::OnTarget);
    let (have_producers_moved, is_paused) = (family.producers() == Side::Target, family.is("paused"));
    let cancel = visit.button("Cancel the link", &Command::new(Verb::Cancel, family.name()));
    let mut buttons = vec![
        button(Verb::Rollback, "Roll back the groups")
            .disabled_if(!on_target, "No group can be rolled back from the target."),
        button(Verb::RollbackProducers, "Roll back the producers")
            .disabled_if(!family.has_topics(), "The family has no topics of its own.")
            .disabled_if(!have_producers_moved, "The producers write to the source."),
        button(Verb::Pause, "Pause the mirror").disabled_if(is_paused, "The mirror is paused."),
        cancel.disabled_if(
            family.moved_groups() > 0 || have_producers_moved,
            "All groups and the producers must be on the source.",
        ),
    ];
    let on_source = family.status.groups.iter().any(|group| group.record.state == GroupState::OnSource);
    let has_writers = family.plan.groups.iter().any(|group| family.plan.is_written_by(group));
    for (verb, label, is_possible) in [
        (Verb::Cutover, "Arm the cutover", on_source),
        (Verb::Rollback, "Arm the rollback", on_target),
        (
            Verb::CutoverProducers,
            "Arm the producer cutover",
            has_writers && on_source && !have_producers_moved,
        ),
        (
            Verb::RollbackProducers,
            "Arm the producer rollback",
            has_writers && on_target && have_producers_moved,
        ),
    ] {
        let command = Command::new(verb, family.name()).armed();
        buttons.extend(is_possible.then(|| visit.button(label, &command).disabled(family.unavailable())));
    }
    buttons.extend(have_producers_moved.then(|| button(Verb::CopyStrays, "Copy direct writes")));
    if !family.plan.connectors.is_empty() {
        buttons.extend(
            [Verb::CutoverConnectors, Verb::RollbackConnectors].map(|verb| button(verb, verb.label())),
        );
    }
    // The next step does not lead here while the diff has differences, which the command can accept.
    buttons.extend(have_producers_moved.then(|| button(Verb::Complete, "Complete the family")));
    Card::new("Other commands")
        .folded()
        .note("Each button begins with a dry run.")
        .maybe(alternatives)
        .with(Columns::of(buttons))
}
