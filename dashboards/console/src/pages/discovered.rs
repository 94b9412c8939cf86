//! A family that discovery proposes: why its parts move together, its findings, and its plan.

use axum::response::Response;
use towpath_plans::discovery::{EstateNode, FindingSeverity, NodeKind, ProposedFamily, plan_file};

use super::{capitalized, link};
use crate::command::{Command, Verb};
use crate::paths;
use crate::view::{
    Card, Cell, Facts, Link, Map, Notice, Page, Style, Table, Tone, age, count, counted, duration, size,
};
use crate::visit::Visit;

const RELATIONS_PER_PAGE: usize = 10;

pub async fn page(visit: Visit) -> Response {
    let (cluster, name) = (visit.query.get("cluster"), visit.query.get("family"));
    let scan = visit.service().scans().latest_scan(cluster).ok();
    let found = scan
        .as_ref()
        .and_then(|scan| Some((scan, scan.proposal.families.iter().find(|it| it.name == name)?)));
    let Some((scan, family)) = found else {
        return visit.not_found(
            format!("The latest scan of {cluster} proposes no family {name}."),
            "select a family on the estate page",
        );
    };
    let estate = visit.console.estate.get(visit.service());
    let linked: Vec<&str> = (estate.linked.iter())
        .filter(|it| it.status.source.id == scan.inventory.cluster_id && !it.is("cancelled"))
        .filter(|it| {
            family.topics.iter().any(|topic| it.plan.mirrors(topic))
                || family.groups.iter().any(|group| it.plan.group(group).is_some())
        })
        .map(|it| it.name())
        .collect();
    let planned = linked.iter().map(|name| {
        Notice::new(Tone::Active, "this linked plan already has topics or groups of the family.")
            .about(Link::new(*name, paths::family(name)))
    });
    let gaps = scan.inventory.gaps.iter().map(|gap| Notice::new(Tone::Plain, &gap.cause).fix(&gap.fix));
    let limits = scan
        .inventory
        .limits
        .iter()
        .map(|limit| Notice::new(Tone::Plain, limit.message(&scan.inventory.cluster)).fix(&limit.fix));
    let plan = plan_file(&scan.inventory, &scan.target, family);
    let can_migrate = (estate.unplanned.iter())
        .any(|it| it.can_migrate && it.scan.inventory.cluster == cluster && it.family().name == name);
    let migrate = can_migrate.then(|| {
        let command = Command { plan: plan.clone(), ..Command::new(Verb::Migrate, name) };
        Card::new("Migration")
            .note("Mirrors and compares the topics, and moves each application when its owners have redeployed it.")
            .with(visit.button(Verb::Migrate.label(), &command).style(Style::Primary))
    });
    let unknown = || Cell::soft("not visible");
    let tiles = Facts::tiles()
        .with("Topics", Cell::text(count(family.topics.len())).note(counted(family.partitions, "partition")))
        .with("Groups", count(family.groups.len()))
        .with("Size", family.bytes.map_or_else(unknown, |bytes| Cell::text(size(bytes))))
        .with(
            "Write rate",
            family.bytes_per_s.map_or_else(unknown, |bytes| Cell::text(format!("{}/s", size(bytes)))),
        )
        .with(
            "Time to mirror",
            family
                .mirror_ms
                .map_or_else(|| Cell::soft("unknown"), |ms| Cell::text(duration(ms)).note("at least")),
        );
    visit.show(
        Page::new(name)
            .below("Estate", paths::ESTATE)
            .badge(Cell::badge(Tone::Plain, if linked.is_empty() { "Unplanned" } else { "Discovered" }))
            .subtitle(format!(
                "Found on {cluster} {}. Risk: {}.",
                age(visit.now_ms, scan.inventory.observed_ms),
                family.reason
            ))
            .maybe(planned)
            .with(tiles)
            .maybe((!family.findings.is_empty()).then(|| findings(family)))
            .maybe(migrate)
            .with(relations(&visit, family))
            .with(link::card(&visit, &plan).folded_if(can_migrate))
            .maybe((limits.len() > 0).then(|| Card::new("Limits of the source").maybe(limits)))
            .maybe((gaps.len() > 0).then(|| Card::new("Not visible to the scan").maybe(gaps))),
    )
}

pub fn contents(family: &ProposedFamily) -> String {
    let parts = [(&family.topics, "topic"), (&family.groups, "group"), (&family.principals, "principal")];
    let parts = parts
        .into_iter()
        .filter(|(names, _)| !names.is_empty())
        .map(|(names, noun)| counted(names.len(), noun));
    parts.collect::<Vec<_>>().join(", ")
}

pub fn map(family: &ProposedFamily) -> Map {
    let nodes =
        |kind, names: &[String]| names.iter().map(|name| EstateNode::new(kind, name)).collect::<Vec<_>>();
    let members = [nodes(NodeKind::Topic, &family.topics), nodes(NodeKind::Group, &family.groups)].concat();
    Map::new(&family.name, &members, &family.edges)
}

/// The map, and the same relations as text.
pub fn relations(visit: &Visit, family: &ProposedFamily) -> Card {
    let list = visit.list(
        "relations",
        RELATIONS_PER_PAGE,
        &family.edges,
        |edge| format!("{} {}", edge.from, edge.to),
        |edges| {
            let rows = edges.into_iter().map(|edge| {
                vec![
                    edge.from.to_string().into(),
                    Cell::soft(edge.relation.to_string()),
                    edge.to.to_string().into(),
                ]
            });
            Table::new(&["Client", "Relation", "Resource"]).rows(rows).into()
        },
    );
    Card::new("Why these parts move together").with(map(family)).with(list)
}

fn findings(family: &ProposedFamily) -> Card {
    let rows = family.findings.iter().map(|finding| {
        let tone = match finding.severity {
            FindingSeverity::Blocker => Tone::Bad,
            FindingSeverity::Warning => Tone::Caution,
            FindingSeverity::Note => Tone::Plain,
        };
        let name = Cell::text(capitalized(finding.kind.label()));
        let message = Cell::text(capitalized(&finding.message)).fix(&finding.remedy);
        vec![name, Cell::badge(tone, finding.severity.to_string()), message]
    });
    Card::new("Findings").with(Table::new(&["Finding", "Severity", "Details"]).rows(rows))
}
