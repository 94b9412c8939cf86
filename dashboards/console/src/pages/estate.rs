//! The estate: every family, with what needs attention first, and the maps of the families.

use std::cmp::Reverse;

use axum::response::Response;
use towpath_api::{EstateProgress, EstateShare, WorkerStatus};
use towpath_linker_base::outage;
use towpath_plans::alarms::Alarm;
use towpath_plans::discovery::FindingSeverity;
use towpath_plans::model::format_rounded;
use towpath_plans::{OperationKind, Side};
use towpath_wording::alarms::{of_service, reports_start_of, severity};

use super::family::cautions;
use super::{ROWS, alarms, batch, discovered, migration};
use crate::estate::{Estate, Proposed};
use crate::family::Family;
use crate::paths;
use crate::view::{
    Card, Cell, Columns, Facts, Gallery, Link, Meter, Notice, Page, Table, Tone, age, count, counted, size,
};
use crate::visit::Visit;

/// Further operations and cautions are on the pages of their families.
const NOTICES_MAX: usize = 5;
const MAPS_PER_PAGE: usize = 24;

fn page(visit: &Visit, tab: &str) -> Page {
    let tabs = vec![
        Link::new("Families", paths::ESTATE),
        Link::new("Map", paths::MAP),
        Link::new("Link a plan", paths::LINK),
    ];
    let clusters: Vec<&str> = visit.service().config().clusters.keys().map(String::as_str).collect();
    Page::new("Estate").subtitle(format!("Clusters: {}", clusters.join(", "))).tabs(tabs, tab)
}

pub(super) fn link_page(visit: &Visit) -> Page {
    page(visit, paths::LINK)
}

pub async fn families(visit: Visit) -> Response {
    let estate = visit.console.estate.get(visit.service());
    let mut linked: Vec<&Family> = estate.linked.iter().collect();
    linked.sort_by_cached_key(|family| (Reverse(urgency(family)), family.has_ended(), family.name()));
    let is_active = |family: &&Family| !family.has_ended() || urgency(family) != Tone::Plain;
    let (active, ended) = linked.split_at(linked.partition_point(is_active));
    let rows = active.iter().map(|family| Row::Linked(family));
    let rows = rows
        .chain(estate.unplanned.iter().map(Row::Unplanned))
        .chain(ended.iter().map(|family| Row::Linked(family)));
    let mut columns = vec![
        "Family",
        "Stage",
        "Next",
        "Mirror lag",
        "Diff",
        "Groups on target",
        "Producers",
        "Rollback window",
        "Alarms",
    ];
    let has_scorecards = estate.linked.iter().any(|family| family.plan.has_scorecard());
    if has_scorecards {
        columns.push("Scorecard");
    }
    let table = |rows: Vec<Row<'_>>| {
        Table::new(&columns).rows(rows.iter().map(|row| row.cells(&visit, has_scorecards))).into()
    };
    let operations =
        estate.status.under_way.iter().filter(|it| it.verb != OperationKind::Migrate).take(NOTICES_MAX).map(
            |it| {
                Notice::new(Tone::Active, &it.doing)
                    .about(Link::new(format!("{} {}", it.verb, it.family), paths::operation(&it.operation)))
            },
        );
    visit.show(
        page(&visit, paths::ESTATE)
            .live()
            .maybe(notices(&visit, &estate, active))
            .maybe(operations)
            .with(tiles(&estate))
            .with(Card::new("Families").maybe(batch::buttons(&visit, &estate)).with(visit.list(
                "families",
                ROWS,
                rows,
                Row::text,
                table,
            )))
            .maybe(workers(&estate.status.workers))
            .with(Columns::of(
                [clusters(&visit, &estate)]
                    .into_iter()
                    .chain(estate.status.estates.iter().map(|it| progress(&visit, it))),
            ))
            .maybe(no_scan(&visit, &estate)),
    )
}

pub async fn maps(visit: Visit) -> Response {
    let estate = visit.console.estate.get(visit.service());
    let proposals =
        estate.scans.iter().flat_map(|scan| scan.proposal.families.iter().map(move |family| (scan, family)));
    let maps = visit.list(
        "families",
        MAPS_PER_PAGE,
        proposals,
        |(_, family)| {
            [&family.topics, &family.groups, &family.principals].map(|names| names.join(" ")).join(" ")
                + " "
                + &family.name
        },
        |shown| {
            let cards = shown.into_iter().map(|(scan, family)| {
                Card::new(&family.name)
                    .to(paths::discovered(&scan.inventory.cluster, &family.name))
                    .note(discovered::contents(family))
                    .with(discovered::map(family))
            });
            Gallery(cards.map(Into::into).collect()).into()
        },
    );
    visit.show(page(&visit, paths::MAP).maybe(no_scan(&visit, &estate)).with(maps))
}

fn workers(workers: &[WorkerStatus]) -> Option<Card> {
    if workers.is_empty() {
        return None;
    }
    let mut notices = Vec::new();
    let mut rows = Vec::new();
    for worker in workers {
        for problem in &worker.unused {
            let message = format!("Worker {} is not used for {}", worker.name, problem.summary());
            notices.push(Notice::new(Tone::Caution, message).fix(&problem.fix));
        }
        rows.push(vec![
            Cell::text(&worker.name),
            count(worker.partitions).into(),
            format!("{}/s", size(worker.bytes_per_s)).into(),
            size(worker.read_bytes).into(),
            size(worker.written_bytes).into(),
            count(worker.finished_jobs).into(),
            count(worker.failed_jobs).into(),
        ]);
    }
    let table = Table::new(&["Worker", "Partitions#", "Rate#", "Read#", "Written#", "Jobs#", "Failed#"]);
    Some(Card::new("Workers").maybe(notices).with(table.rows(rows)))
}

/// The lag, with the time until the family has caught up and what limits it.
fn lag(family: &Family) -> Cell {
    let Some(catch_up) = family.catch_up() else { return family.lag() };
    let eta = catch_up.eta_ms.map_or("not shrinking".to_owned(), |ms| format!("ETA {}", format_rounded(ms)));
    let limit = catch_up.limited_by.map(|limit| format!(", limited by {limit}")).unwrap_or_default();
    family.lag().note(eta + &limit)
}

fn producers(family: &Family) -> Cell {
    if !family.has_topics() {
        Cell::none()
    } else if family.status.source_writer().is_some() {
        Cell::text("both sides")
    } else {
        Cell::text(family.cluster(family.producers()))
    }
}

/// An ended family has no urgency without an alarm, so it sorts after the others.
fn urgency(family: &Family) -> Tone {
    let tones = [family.stage(), family.lag(), family.diff(), family.rollback_window(&family.status.groups)]
        .map(|cell| cell.tone);
    let alarm = severity(&family.status.alarm_details).map(Tone::from);
    let unplanned = family.unplanned_groups().next().map(|_| Tone::Caution);
    let tones = tones.into_iter().chain([alarm, unplanned]).flatten();
    tones.filter(|tone| *tone >= Tone::Stale).max().unwrap_or_default()
}

fn notices(visit: &Visit, estate: &Estate, families: &[&Family]) -> Vec<Notice> {
    let link = |family: &str| Link::new(family, paths::family(family));
    let mut shared: Vec<Alarm> = estate.status.outages.iter().map(outage::alarm).collect();
    shared.extend(estate.status.alarm_details.iter().cloned());
    let listed = of_service(&shared, estate.linked.iter().map(|family| &family.status));
    let mut notices = Vec::new();
    for owned in &listed.shown {
        let notice = alarms::notice(visit, owned.alarm);
        notices.push(match owned.owner {
            Some(family) => notice.about(link(family)),
            None => notice,
        });
    }
    if listed.omitted > 0 {
        let message = format!("The pages of the families list {}.", counted(listed.omitted, "more alarm"));
        notices.push(Notice::new(Tone::Caution, message));
    }
    let unreported = families.iter().filter(|family| !reports_start_of(&shared, family.name()));
    let first_of_each =
        unreported.filter_map(|family| Some(cautions(family).into_iter().next()?.about(link(family.name()))));
    notices.extend(first_of_each.take(NOTICES_MAX));
    notices
}

fn tiles(estate: &Estate) -> Facts {
    let families =
        |wanted: &dyn Fn(&Family) -> bool| estate.linked.iter().filter(|family| wanted(family)).count();
    let planned = || estate.linked.iter().filter(|family| !family.is("cancelled"));
    let (moved, groups) =
        planned().fold((0, 0), |(moved, all), it| (moved + it.moved_groups(), all + it.status.groups.len()));
    let attention = match families(&|family| urgency(family) != Tone::Plain) {
        0 => Cell::text("0"),
        families => Cell::badge(Tone::Caution, count(families)),
    };
    let unplanned = if estate.scans.is_empty() {
        Cell::soft("not scanned")
    } else {
        Cell::text(count(estate.unplanned.len()))
    };
    Facts::tiles()
        .with("Need attention", attention)
        .with("Unplanned", unplanned)
        .with("Linked", count(families(&|family| !family.has_ended())))
        .with("Completed", count(families(&|family| family.is("completed"))))
        .with("Planned groups on target", format!("{} of {}", count(moved), count(groups)))
}

fn clusters(visit: &Visit, estate: &Estate) -> Card {
    let rows = visit.service().config().clusters.keys().map(|name| {
        let users = estate
            .linked
            .iter()
            .filter(|it| !it.has_ended() && [&it.plan.source, &it.plan.target].contains(&name));
        let health = match estate.status.outages.iter().find(|outage| outage.cluster == *name) {
            Some(outage) if outage.is_login_rejected => Cell::badge(Tone::Bad, "login rejected"),
            Some(outage) => Cell::badge(Tone::Bad, "unreachable")
                .note(format!("last response {}", age(visit.now_ms, outage.since_ms))),
            None if users.clone().any(|family| family.is_running) => Cell::badge(Tone::Good, "reachable"),
            None => Cell::badge(Tone::Plain, "not polled").note("no running family uses it"),
        };
        let leaving = users.clone().filter(|family| family.cluster(Side::Source) == name).count();
        vec![Cell::text(name), health, count(leaving).into(), count(users.count() - leaving).into()]
    });
    Card::new("Clusters")
        .with(Table::new(&["Cluster", "Health", "Families leaving#", "Families arriving#"]).rows(rows))
}

fn progress(visit: &Visit, estate: &EstateProgress) -> Card {
    let stages = [
        ("Unplanned", Tone::Plain, estate.unplanned),
        ("Linked", Tone::Active, estate.linked),
        ("Moved", Tone::Active, estate.moved),
        ("Completed", Tone::Good, estate.completed),
    ];
    let units = |share: &EstateShare| share.topics + share.groups;
    let total = stages.iter().map(|(_, _, share)| units(share)).sum();
    let meters = stages.map(|(label, tone, share)| {
        let bytes = share
            .bytes
            .filter(|bytes| *bytes > 0)
            .map(|bytes| format!(", {}", size(bytes)))
            .unwrap_or_default();
        let value = Cell::soft(format!(
            "{}, {}{bytes}",
            counted(share.topics, "topic"),
            counted(share.groups, "group")
        ));
        Meter { label: label.into(), value, tone, done: units(&share), total }
    });
    let failed = estate
        .problem
        .as_ref()
        .map(|problem| format!("The latest scan failed, so these figures are stale: {problem}"));
    let partial = (!estate.is_complete)
        .then(|| "The scan could not see every topic and group, so more may be unplanned.".to_owned());
    Card::new(format!("Migration of {}", estate.cluster))
        .note(format!("Scanned {}", age(visit.now_ms, estate.observed_ms)))
        .maybe(failed.into_iter().chain(partial).map(|message| Notice::new(Tone::Caution, message)))
        .maybe(meters)
}

fn no_scan(visit: &Visit, estate: &Estate) -> Vec<Notice> {
    let config = &visit.service().config().discovery;
    if config.interval_ms == 0 || (config.clusters.is_empty() && estate.scans.is_empty()) {
        let fix = "list the source cluster under `discovery.clusters` in the service configuration, with an `interval_ms` above 0";
        return vec![
            Notice::new(Tone::Plain, "No cluster has been scanned, so unplanned families are not shown.")
                .fix(fix),
        ];
    }
    let waiting = config.clusters.iter().filter_map(|cluster| {
        match visit.service().scans().latest_scan(cluster).err()? {
            Some(problem) => {
                Some(Notice::new(Tone::Caution, format!("The scan of {cluster} failed: {problem}")))
            }
            None => Some(Notice::new(Tone::Active, format!("The first scan of {cluster} is in progress."))),
        }
    });
    waiting.collect()
}

enum Row<'a> {
    Linked(&'a Family),
    Unplanned(&'a Proposed),
}

impl Row<'_> {
    /// What a search finds: the names of the family, of its stage, and of its topics and groups.
    fn text(&self) -> String {
        match self {
            Row::Linked(family) => {
                let topics = family.status.topics.iter().map(|topic| topic.name.as_str());
                let names: Vec<&str> =
                    topics.chain(family.plan.groups.iter().map(|group| group.name.as_str())).collect();
                format!("{} {} {}", family.name(), family.stage().text, names.join(" "))
            }
            Row::Unplanned(proposed) => {
                let family = proposed.family();
                format!("{} unplanned {} {}", family.name, family.topics.join(" "), family.groups.join(" "))
            }
        }
    }

    fn cells(&self, visit: &Visit, has_scorecards: bool) -> Vec<Cell> {
        let mut cells = match self {
            Row::Linked(family) => {
                let status = &family.status;
                vec![
                    Cell::link(family.name(), paths::family(family.name()))
                        .note(format!("{} → {}", status.source.name, status.target.name)),
                    family.stage(),
                    migration::next_in_brief(family),
                    lag(family),
                    family.diff(),
                    format!("{} of {}", count(family.moved_groups()), count(status.groups.len())).into(),
                    producers(family),
                    family.rollback_window(&status.groups),
                    alarms::badge(&status.alarm_details),
                ]
            }
            Row::Unplanned(proposed) => {
                let (family, cluster) = (proposed.family(), &proposed.scan.inventory.cluster);
                let contents =
                    format!("{}, {}", counted(proposed.topics, "topic"), counted(proposed.groups, "group"));
                let stage = Cell::badge(
                    Tone::Plain,
                    if proposed.is_partly_planned { "Partly planned" } else { "Unplanned" },
                );
                let stage = match family.count(FindingSeverity::Blocker) {
                    0 => stage,
                    blockers => stage.note(counted(blockers, "blocker")),
                };
                let name = Cell::link(&family.name, paths::discovered(cluster, &family.name)).note(contents);
                let groups = format!("0 of {}", count(proposed.groups)).into();
                let producers = if proposed.is_partly_planned || family.topics.is_empty() {
                    Cell::none()
                } else {
                    Cell::text(cluster)
                };
                vec![
                    name,
                    stage,
                    Cell::soft(if proposed.can_migrate { "Migrate" } else { "Edit the plan" }),
                    Cell::none(),
                    Cell::none(),
                    groups,
                    producers,
                    Cell::none(),
                    Cell::none(),
                ]
            }
        };
        if has_scorecards {
            cells.push(match self {
                Row::Linked(family) if family.plan.has_scorecard() => family.scorecard(visit.service()),
                _ => Cell::none(),
            });
        }
        cells
    }
}
