//! The page for the owner of one consumer group.

use axum::response::Response;
use towpath_api::GroupStatus;
use towpath_linker::moves::PolledMembers;
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::evidence::Actor;
use towpath_plans::transition::{GroupState, Route};
use towpath_wording::handbook::Advice;

use super::family::recovery;
use super::{ROWS, alarms, freshness, not_linked, owners};
use crate::command::{Command, Verb};
use crate::family::Family;
use crate::paths;
use crate::view::{
    Card, Cell, Columns, Event, Facts, Field, Link, Notice, Page, Prose, Table, Timeline, Tone, age, count,
    counted, duration,
};
use crate::visit::Visit;

const MEMBERS_PER_PAGE: usize = 20;
const FAMILY_ALARMS_MAX: usize = 3;

/// Without `family`, the group is searched in all plans, so that a link needs only the name that the owner
/// knows.
pub async fn page(visit: Visit) -> Response {
    let name = visit.query.get("group");
    let family =
        Some(visit.query.get("family").to_owned()).filter(|family| !family.is_empty()).or_else(|| {
            visit.service().journal().with(|recorded| {
                let plans =
                    recorded.families.iter().filter(|(_, record)| record.linked.plan.group(name).is_some());
                plans.min_by_key(|(_, record)| record.is_over()).map(|(family, _)| family.clone())
            })
        });
    let no_group = || not_planned(&visit, name);
    let Some(family) = family else { return no_group() };
    let Some(family) = Family::load(visit.service(), &family) else { return not_linked(&visit, &family) };
    let Some(group) = family.status.groups.iter().find(|group| group.record.group == name) else {
        return no_group();
    };

    let running = visit.service().family(family.name()).ok();
    let facts = running.as_ref().and_then(|running| visit.service().polled_handbook(running, name));
    let is_over = group.record.state.is_over();
    let members = running
        .and_then(|running| running.movers.get(name)?.members())
        .filter(|_| !is_over && group.observed_ms > 0);
    let stale = (!family.has_ended() && family.is_stale(group)).then(|| match group.observed_ms {
        0 => Notice::new(Tone::Stale, "The service has not described this group yet."),
        at_ms => Notice::new(
            Tone::Stale,
            format!(
                "The members and offsets below are stale. They were observed {}.",
                age(visit.now_ms, at_ms)
            ),
        ),
    });
    let tiles = Facts::tiles()
        .with("Consumes from", family.place(group))
        .with("Consumers on the target", family.arrival(group))
        .with("Consumer lag", consumer_lag(&family, group))
        .with("Rollback window", family.rollback_window([group]));
    let tiles = match group.transactional_ids_expire_ms.map(|at_ms| u64::try_from(at_ms - visit.now_ms)) {
        Some(Ok(left_ms)) => {
            tiles.with("Held transactional IDs", Cell::text(format!("expire in {}", duration(left_ms))))
        }
        Some(Err(_)) => tiles.with("Held transactional IDs", Cell::badge(Tone::Bad, "expired")),
        None => tiles,
    };
    let armed = group.armed.as_ref().map(|armed| {
        let left = duration(u64::try_from(armed.expires_ms - visit.now_ms).unwrap_or(0));
        let text = format!(
            "the group moves when enough of its members are redeployed. \
             The move was armed by {}, and expires in {left}.",
            Actor::display_name(&armed.actor)
        );
        Notice::new(Tone::Active, text)
            .about(Link::new(format!("Armed {}", armed.verb), paths::operation(&armed.operation)))
    });
    let share = Cell::link("Link to this page", paths::group(family.name(), name))
        .note("Anyone with a token of any role can open it.");
    visit.show(
        Page::new(name)
            .live()
            .below("Estate", paths::ESTATE)
            .below(family.name(), paths::family(family.name()))
            .subtitle(format!("This consumer group is {}.", group.record.state))
            .maybe(owners::of_group(&family, name))
            .maybe(alarm_notices(&visit, &family, group))
            .maybe(stale)
            .maybe(armed)
            .with(tiles)
            .maybe(facts.filter(|_| !is_over).map(|facts| advice(towpath_wording::handbook::advice(&facts))))
            .maybe(freshness::of_group(&visit, &family, name))
            .maybe(members.map(|members| members_card(&visit, &family, group, &members)))
            .maybe((!group.positions.is_empty()).then(|| offsets(&visit, group)))
            .maybe((!is_over && !family.has_ended()).then(|| commands(&visit, &family, group)))
            .maybe(recovery::sheet(&visit, &family, name))
            .with(Card::new("Share").with(share)),
    )
}

/// The group's alarms, and those of the whole family: a halted partition, for example, keeps records from the
/// group although its lag is 0.
fn alarm_notices(visit: &Visit, family: &Family, group: &GroupStatus) -> Vec<Notice> {
    let mut notices = Vec::new();
    let mut of_family = 0;
    for alarm in &family.status.alarm_details {
        if alarm.groups().contains(group.record.group.as_str()) {
            notices.push(alarms::notice(visit, alarm));
        } else if alarm.subject.group.is_none() && of_family < FAMILY_ALARMS_MAX {
            of_family += 1;
            let link = Link::new(family.name(), paths::family(family.name()));
            notices.push(alarms::notice(visit, alarm).about(link));
        }
    }
    if !group.alarm_details.iter().any(|alarm| alarm.kind == AlarmKind::MoveStuck) {
        notices.extend(group.record.trouble.iter().map(|trouble| Notice::new(Tone::Caution, trouble)));
    }
    notices
}

fn not_planned(visit: &Visit, name: &str) -> Response {
    let estate = visit.console.estate.get(visit.service());
    let linked = estate
        .linked
        .iter()
        .find(|family| family.unplanned_groups().any(|group| group.group == name))
        .map(Family::name);
    let mut proposed = estate.unplanned.iter().map(|proposed| proposed.family());
    match linked.or_else(|| {
        proposed.find(|family| family.groups.iter().any(|group| group == name)).map(|it| it.name.as_str())
    }) {
        Some(family) => visit.not_found(
            format!("The group {name} consumes topics of the family {family}, but no linked plan moves it."),
            "ask the migration lead to add the group to a plan",
        ),
        None => visit.not_found(
            format!("No linked plan has a group {name}."),
            "check the group ID, or ask the migration lead",
        ),
    }
}

pub fn consumer_lag(family: &Family, group: &GroupStatus) -> Cell {
    match group.positions.iter().filter_map(|position| position.lag_messages).reduce(|sum, lag| sum + lag) {
        _ if family.has_ended() => Cell::none(),
        _ if family.is_stale(group) => Cell::badge(Tone::Stale, "unknown"),
        lag => lag.map(|lag| counted(lag, "record")).into(),
    }
}

pub(super) fn advice(Advice { steps, effects }: Advice) -> Columns {
    let event = |tone, subject: &str, text: &str| Event {
        tone,
        when: String::new(),
        subject: subject.into(),
        text: Prose(text.into()).into(),
        notes: Vec::new(),
    };
    let steps = steps.iter().map(|step| {
        let (when, text) =
            step.strip_prefix("**").and_then(|step| step.split_once("** ")).unwrap_or(("", step));
        event(Tone::Active, when, text)
    });
    Columns::of([
        Card::new("What to change").with(Timeline(steps.collect())),
        Card::new("What your application sees in a move")
            .with(Timeline(effects.iter().map(|text| event(Tone::Plain, "", text)).collect())),
    ])
}

fn members_card(visit: &Visit, family: &Family, group: &GroupStatus, members: &PolledMembers) -> Card {
    let on_source = members.source.live.iter().map(|it| {
        if let Some(forwarded) = members.forwarded.iter().find(|one| one.member_id == it.member_id) {
            return (Side::Target, &it.client_id, &forwarded.client_host, false);
        }
        let is_held = group.record.route() != Route::Source && it.assigned.is_empty();
        (Side::Source, &it.client_id, &it.client_host, is_held)
    });
    let on_target = members.target.iter().map(|it| (Side::Target, &it.client_id, &it.client_host, it.held));
    let list = visit.list(
        "members",
        MEMBERS_PER_PAGE,
        on_target.chain(on_source),
        |(_, id, host, _)| format!("{id} {host}"),
        |shown| {
            let rows = shown.into_iter().map(|(side, id, host, is_held)| {
                let state = match is_held {
                    _ if !family.knows_members(group) => {
                        Cell::badge(Tone::Stale, "connected at the last poll")
                    }
                    true => Cell::badge(Tone::Plain, "held"),
                    false => Cell::badge(Tone::Active, "active"),
                };
                vec![
                    Cell::text(id),
                    Cell::text(family.cluster(side)),
                    state,
                    Cell::text(host.trim_start_matches('/')),
                ]
            });
            Table::new(&["Client ID", "Cluster", "State", "Host"]).rows(rows).into()
        },
    );
    let note = match group.redeploy.as_ref().filter(|_| !family.is_stale(group)) {
        Some(redeploy) => format!("Rolling redeploy: {}.", redeploy.summary()),
        None => {
            "A held member has joined the group, and gets partitions when the group moves to its cluster."
                .into()
        }
    };
    Card::new("Members").note(note).with(list)
}

fn offsets(visit: &Visit, group: &GroupStatus) -> Card {
    let name = |it: &&towpath_api::PositionSeen| format!("{}-{}", it.topic, it.partition);
    let list = visit.list("partitions", ROWS, &group.positions, name, |shown| {
        let rows = shown.iter().map(|it| {
            vec![
                name(it).into(),
                it.source.map(count).into(),
                it.target.map(count).into(),
                it.lag_messages.map(count).into(),
            ]
        });
        Table::new(&["Partition", "On the source#", "On the target#", "Lag#"]).rows(rows).into()
    });
    Card::new("Committed offsets").folded_if(!visit.is_browsing("partitions")).with(list)
}

fn commands(visit: &Visit, family: &Family, group: &GroupStatus) -> Card {
    let record = &group.record;
    let button = |label, verb, is_possible: bool| {
        let form = visit
            .button(label, &Command::new(verb, family.name()).of_group(&record.group))
            .disabled(family.unavailable());
        form.disabled_if(!is_possible, &format!("The group is {}.", record.state))
    };
    let is_on_target = record.state == GroupState::OnTarget;
    let can_cut_over = matches!(record.state, GroupState::OnSource | GroupState::SourceOnly)
        || (is_on_target && record.share.is_some());
    let partitions = Field::Number {
        name: "partitions",
        label: "Partitions per topic",
        value: record.share.map_or(1, |share| share + 1).to_string(),
    };
    let text =
        Command::new(Verb::Cutover, family.name()).of_group(&record.group).text(true) + " --partitions N";
    let (label, verb) =
        if can_cut_over { ("Arm the cutover", Verb::Cutover) } else { ("Arm the rollback", Verb::Rollback) };
    let arm = visit
        .button(label, &Command::new(verb, family.name()).of_group(&record.group).armed())
        .disabled(family.unavailable())
        .disabled_if(!can_cut_over && !is_on_target, &format!("The group is {}.", record.state));
    Card::new("Move this group").note("Each button begins with a dry run.").with(Columns::of([
        button("Cut over", Verb::Cutover, can_cut_over),
        button("Roll back", Verb::Rollback, is_on_target),
        arm,
        button("Cut over a share", Verb::Cutover, can_cut_over)
            .disabled_if(group.redeploy.is_some(), "A partial cutover needs redeploy: held.")
            .field(partitions)
            .command(text),
        button("Complete this group", Verb::Complete, is_on_target),
    ]))
}
