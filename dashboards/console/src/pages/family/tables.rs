//! The tabs that list a family's groups, topics and partitions.

use std::cmp::Reverse;

use towpath_api::{GroupStatus, TopicStatus};
use towpath_wording::alarms::severity;

use super::not_running;
use crate::family::Family;
use crate::pages::group::consumer_lag;
use crate::pages::{ROWS, alarms, discovered};
use crate::view::{Card, Cell, Html, Notice, Table, Tone, count};
use crate::visit::Visit;
use crate::{estate, paths};

const TOPICS_PER_PAGE: usize = 15;

pub fn groups(visit: &Visit, family: &Family) -> Vec<Html> {
    let mut groups: Vec<&GroupStatus> = family.status.groups.iter().collect();
    groups.sort_by_key(|group| (group.alarm_details.is_empty(), severity(&group.alarm_details)));
    let list = visit.list(
        "groups",
        ROWS,
        groups,
        |group| format!("{} {}", group.record.group, group.record.state),
        |shown| {
            let rows = shown.into_iter().map(|group| {
                let name = &group.record.group;
                let members = match family.is_stale(group) {
                    true if family.has_ended() => Cell::none(),
                    true => Cell::badge(Tone::Stale, "unknown"),
                    false => Cell::text(count(group.source_members)),
                };
                let name = Cell::link(name, paths::group(family.name(), name));
                vec![
                    name,
                    family.place(group),
                    members,
                    family.arrival(group),
                    consumer_lag(family, group),
                    family.rollback_window([group]),
                    alarms::badge(&group.alarm_details),
                ]
            });
            let columns = [
                "Group",
                "Consumes from",
                "Members on source",
                "Members on target",
                "Consumer lag",
                "Rollback window",
                "Alarms",
            ];
            Table::new(&columns).rows(rows).into()
        },
    );
    let mut parts = vec![
        Card::new("Groups")
            .note("Each group has a page for its owner, with its members and offsets.")
            .with(list)
            .into(),
    ];
    if let Some(unplanned) =
        family.status.unplanned.as_ref().filter(|it| !it.groups.is_empty() || !it.incomplete.is_empty())
    {
        let list = visit.list(
            "others",
            ROWS,
            &unplanned.groups,
            |group| group.group.clone(),
            |shown| {
                Table::new(&["Group", "Observed"])
                    .rows(shown.into_iter().map(|it| vec![Cell::text(&it.group), it.to_string().into()]))
                    .into()
            },
        );
        let gaps = unplanned.incomplete.iter().map(|gap| {
            Notice::new(Tone::Caution, format!("The list is incomplete: {}", gap.cause)).fix(&gap.fix)
        });
        let note = "These groups consume the family's topics on the source. They receive no more records after completion.";
        parts.push(Card::new("Groups outside the plan").note(note).maybe(gaps).with(list).into());
    }
    let scans = estate::scans(visit.service());
    let proposals = scans
        .iter()
        .filter(|scan| scan.inventory.cluster_id == family.status.source.id)
        .flat_map(|scan| &scan.proposal.families);
    let own = proposals.into_iter().find(|it| it.topics.iter().any(|topic| family.plan.mirrors(topic)));
    parts.extend(own.map(|proposal| discovered::relations(visit, proposal).into()));
    parts
}

pub fn topics(visit: &Visit, family: &Family) -> Vec<Html> {
    if !family.is_running {
        return not_running(family);
    }
    let status = &family.status;
    let topics = visit.list(
        "topics",
        TOPICS_PER_PAGE,
        &status.topics,
        |topic| topic.name.clone(),
        |shown| {
            let row = |topic: &TopicStatus| {
                let differences = status
                    .differences
                    .iter()
                    .filter(|it| it.topic == topic.name)
                    .map(|it| format!("{} ({})", it.what, it.outcome));
                let differences = differences.collect::<Vec<_>>().join("; ").into();
                vec![
                    Cell::text(&topic.name),
                    family.lag_of(topic.lag_ms()),
                    differences,
                    count(topic.partitions.len()).into(),
                    family.is_fetching().then(|| count(topic.lag_messages())).into(),
                ]
            };
            Table::new(&["Topic", "Mirror lag", "Config differences", "Partitions#", "Records behind#"])
                .rows(shown.into_iter().map(row))
                .into()
        },
    );
    let mut all: Vec<_> = status
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |it| (&topic.name, it)))
        .collect();
    all.sort_by_key(|(_, partition)| Reverse(partition.halted.is_some()));
    let partitions = visit.list(
        "partitions",
        ROWS,
        all,
        |(topic, it)| format!("{topic}-{}", it.index),
        |shown| {
            let rows = shown.into_iter().map(|(topic, it)| {
                let state = match &it.halted {
                    Some(halt) => Cell::badge(Tone::Bad, "halted").note(&halt.reason).fix(&halt.fix),
                    None => family.lag_of(it.lag_ms),
                };
                let offsets =
                    [it.source_log_start, it.source_high_watermark, it.target_log_start, it.target_log_end];
                let offsets = offsets.map(|offset| Cell::from((offset >= 0).then(|| count(offset))));
                [format!("{topic}-{}", it.index).into(), state].into_iter().chain(offsets).collect()
            });
            Table::new(&[
                "Partition",
                "Mirror lag",
                "Source start#",
                "Source end#",
                "Target start#",
                "Target end#",
            ])
            .rows(rows)
            .into()
        },
    );
    let note = if family.is_fetching() {
        ""
    } else {
        "These offsets are stale, because the mirror is paused or a cluster is unreachable."
    };
    vec![Card::new("Topics").with(topics).into(), Card::new("Partitions").note(note).with(partitions).into()]
}
