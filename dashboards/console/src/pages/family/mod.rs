//! The pages of a linked family, one per tab.

mod differences;
mod gates;
mod offsets;
mod overview;
mod plan;
pub mod recovery;
mod scorecard;
mod steps;
mod tables;

use axum::extract::Path;
use axum::response::Response;

use super::{alarms, not_found, not_linked, owners};
use crate::family::Family;
use crate::paths;
use crate::view::{Html, Link, Notice, Page, Tone, counted};
use crate::visit::Visit;

const ALARMS_MAX: usize = 10;

/// The last segment of the address, the title, and the content.
type Tab = (&'static str, &'static str, fn(&Visit, &Family) -> Vec<Html>);

/// The others are folded.
const SHOWN_TABS: usize = 3;
const TABS: [Tab; 10] = [
    ("", "Overview", overview::parts),
    ("groups", "Groups", tables::groups),
    ("topics", "Topics", tables::topics),
    ("producers", "Producers", owners::producers),
    ("gates", "Gates", gates::parts),
    ("differences", "Differences", differences::parts),
    ("offsets", "Offsets", offsets::parts),
    ("scorecard", "Scorecard", scorecard::parts),
    ("plan", "Plan", plan::parts),
    ("recovery", "Recovery", recovery::parts),
];

pub async fn overview(visit: Visit, Path(name): Path<String>) -> Response {
    tab(visit, Path((name, String::new()))).await
}

pub async fn tab(visit: Visit, Path((name, tab)): Path<(String, String)>) -> Response {
    let Some((_, _, parts)) = TABS.into_iter().find(|(segment, ..)| *segment == tab) else {
        return not_found(visit).await;
    };
    let Some(family) = Family::load(visit.service(), &name) else { return not_linked(&visit, &name) };
    let path =
        |segment: &str| if segment.is_empty() { paths::family(&name) } else { paths::tab(&name, segment) };
    let is_offered = |segment: &str| segment != "scorecard" || segment == tab || family.plan.has_scorecard();
    let offered = TABS.iter().filter(|(segment, ..)| is_offered(segment));
    let mut tabs = Vec::from_iter(offered.map(|(segment, title, _)| Link::new(*title, path(segment))));
    let more_tabs = tabs.split_off(SHOWN_TABS);
    tabs.push(Link::new("Evidence", paths::evidence(&name)));
    let (plan, reason) = (&family.plan, &family.status.link.reason);
    let reason = if reason.is_empty() { String::new() } else { format!(" · {reason}") };
    visit.show(
        Page::new(&name)
            .live()
            .below("Estate", paths::ESTATE)
            .badge(family.stage())
            .subtitle(format!("{} → {}{reason}", plan.source, plan.target))
            .tabs(tabs, path(&tab))
            .more_tabs(more_tabs)
            .maybe(alarm_notices(&visit, &family))
            .maybe(cautions(&family))
            .maybe(parts(&visit, &family)),
    )
}

fn alarm_notices(visit: &Visit, family: &Family) -> Vec<Notice> {
    let all = &family.status.alarm_details;
    let mut notices: Vec<Notice> =
        all.iter().take(ALARMS_MAX).map(|alarm| alarms::notice(visit, alarm)).collect();
    if all.len() > ALARMS_MAX {
        let message = format!("There are {} in all.", counted(all.len(), "alarm"));
        notices.push(
            Notice::new(Tone::Caution, message)
                .fix(format!("list them with `towpath status {}`", family.name())),
        );
    }
    notices
}

/// What needs attention although it raises no alarm.
pub(super) fn cautions(family: &Family) -> Vec<Notice> {
    let mut notices = Vec::new();
    // An outage has an alarm, and a failover a next step, which say why the family cannot start.
    if let Some(why) = &family.starting
        && family.status.outages.is_empty()
        && !family.has_failed_over()
    {
        notices.push(Notice::new(Tone::Caution, format!("The family is not running yet: {why}")));
    }
    for group in family.unplanned_groups().take(ALARMS_MAX) {
        let fix = "add the group to the plan and link it again, or stop the group before completion";
        notices.push(Notice::new(Tone::Caution, format!("{group}, but is in no plan")).fix(fix));
    }
    notices
}

/// In place of what only a running link knows.
fn not_running(family: &Family) -> Vec<Html> {
    let message = format!("{} The evidence has its last results.", family.unavailable().unwrap_or_default());
    vec![Notice::new(Tone::Plain, message).into()]
}
