//! Selects from the survey of a source the groups that a family would leave behind.

use std::collections::BTreeSet;

use towpath_api::UnplannedGroups;
use towpath_linker_base::outage::named;
use towpath_linker_base::state::Recorded;
use towpath_linker_groups::memberless::watch_time;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::model::PlanFile;
use towpath_plans::transition::LinkState;

use crate::family::Running;

impl Running {
    /// The alarm about groups outside any plan that run on both clusters.
    pub(crate) fn unplanned_alarm(&self) -> Option<Alarm> {
        let groups = self.unplanned_on_target.lock();
        if groups.is_empty() {
            return None;
        }
        let cause = format!(
            "groups outside the plan run on both clusters, and may process each record twice: {}",
            named(&Vec::from_iter(groups.iter().map(String::as_str)))
        );
        Some(Alarm::new(
            AlarmKind::UnplannedGroups,
            cause,
            "add them under `groups:`, and link the plan again",
        ))
    }

    /// The groups that consume the family's topics on the source and that no plan moves, as of the latest
    /// survey.
    pub fn unplanned_groups(&self) -> UnplannedGroups {
        let link = &self.link;
        let planned =
            link.journal.with(|recorded| planned_groups(&link.plan, &link.source.id, recorded, &[]));
        unplanned_groups(&self.survey, &link.plan, &planned)
    }
}

pub(crate) fn unplanned_groups(
    survey: &GroupSurvey,
    plan: &Plan,
    planned: &BTreeSet<String>,
) -> UnplannedGroups {
    survey.unplanned_of(plan, planned, watch_time(plan))
}

/// The groups that must be on the target before the family of `plan` is completed: its own, and those of
/// plans that use its topics. Plans `beside` it count as linked.
pub(crate) fn planned_groups(
    plan: &Plan,
    source_cluster_id: &str,
    recorded: &Recorded,
    beside: &[PlanFile],
) -> BTreeSet<String> {
    // The groups of a completed family have moved, although their offsets remain on the source.
    let linked = recorded
        .possible_readers(plan)
        .filter(|it| it.link.state != LinkState::Cancelled)
        .map(|it| &it.linked);
    let linked = linked.filter(|linked| linked.source_cluster_id == source_cluster_id);
    let beside = beside.iter().map(|file| &file.plan).filter(|other| other.source == plan.source);
    let others = linked.map(|linked| &linked.plan).chain(beside).filter(|other| other.family != plan.family);
    let users = others.filter(|other| other.uses.iter().any(|topic| plan.mirrors(topic)));
    let groups = users.chain([plan]).flat_map(|plan| &plan.groups).map(|group| group.name.clone());
    // A sink may override its group ID.
    let sinks = recorded.families.get(&plan.family).into_iter().flat_map(|record| record.connectors.values());
    groups.chain(plan.connector_groups()).chain(sinks.filter_map(|sink| sink.group.clone())).collect()
}

/// The warnings of `link` and `plan check`.
pub(crate) fn warnings(unplanned: &UnplannedGroups, source: &str) -> Vec<String> {
    const LISTED_MAX: usize = 10;
    let listed = unplanned.groups.iter().take(LISTED_MAX);
    let mut warnings: Vec<String> =
        listed.map(|group| format!("not in the plan: on {source}, {group}")).collect();
    if unplanned.groups.len() > LISTED_MAX {
        let more = unplanned.groups.len() - LISTED_MAX;
        warnings.push(format!("not in the plan: {more} more groups, which --json lists"));
    }
    warnings.extend(
        unplanned
            .incomplete
            .iter()
            .map(|gap| format!("groups outside the plan may be missed: {}; fix: {}", gap.cause, gap.fix)),
    );
    warnings
}

#[cfg(test)]
mod tests {
    use towpath_linker_base::state::{Entry, Linked};
    use towpath_plans::model::{GroupPlan, TopicSelector};

    use super::*;

    #[test]
    fn a_group_of_another_plan_is_planned_only_if_that_plan_uses_the_familys_topics() {
        let plan = |family: &str, uses: &[&str]| {
            let mut plan = Plan::new(family, "legacy", "towpath");
            plan.topics = vec![TopicSelector::Name(family.into())];
            plan.groups = vec![GroupPlan::named(format!("{family}-group"))];
            plan.uses = uses.iter().map(|topic| (*topic).to_owned()).collect();
            plan
        };
        let mut recorded = Recorded::default();
        for plan in [plan("carts", &["views"]), plan("orders", &[])] {
            recorded.apply(&Entry::Linked(Box::new(Linked::of(plan))));
        }
        let (views, beside) = (plan("views", &[]), [PlanFile::of("prices.yaml", plan("prices", &["views"]))]);
        let planned = |source_id| Vec::from_iter(planned_groups(&views, source_id, &recorded, &beside));
        assert_eq!(planned("s"), ["carts-group", "prices-group", "views-group"]);
        assert_eq!(planned("another cluster"), ["prices-group", "views-group"]);
    }
}
