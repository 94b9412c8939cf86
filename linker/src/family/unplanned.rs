//! Selects from the survey of a source the groups that a family would leave behind, and raises the alarms about
//! those that were redeployed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_api::UnplannedGroups;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::outage::named;
use towpath_linker_base::state::Recorded;
use towpath_linker_groups::memberless::watch_time;
use towpath_linker_groups::survey::GroupSurvey;
use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::model::PlanFile;
use towpath_plans::transition::LinkState;
use towpath_wire::private::QUERY_LIFETIME;

use crate::family::Running;

/// A waiting consumer causes a new query when its last one has expired, and may back off before it does.
const WAITING_FOR: Duration = QUERY_LIFETIME.saturating_mul(2);

/// Why the bundled broker holds a group that is in no plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WaitCause {
    HasOffsets,
    Denied {
        grant: String,
    },
    SourceUnavailable,
    /// The family has failed over.
    SourceLost,
}

pub(crate) struct Waiting {
    cause: WaitCause,
    /// When the group counts as stopped, by `Env::elapsed`.
    until: Duration,
}

impl Running {
    /// Records the result of a check of the source. `None`: the checked partitions may start.
    pub(crate) fn note_waiting(&self, group: &str, cause: Option<WaitCause>) {
        let mut waiting = self.unplanned_waiting.lock();
        match cause {
            Some(cause) => {
                let until = self.link.env.elapsed() + WAITING_FOR;
                waiting.insert(group.to_owned(), Waiting { cause, until });
            }
            // The group may still wait for another topic.
            None if waiting.get(group).is_some_and(|known| known.cause == WaitCause::HasOffsets) => {}
            None => drop(waiting.remove(group)),
        }
    }

    fn waiting_groups(&self) -> BTreeMap<String, WaitCause> {
        let now = self.link.env.elapsed();
        let mut waiting = self.unplanned_waiting.lock();
        waiting.retain(|_, group| now < group.until);
        waiting.iter().map(|(name, group)| (name.clone(), group.cause.clone())).collect()
    }

    /// # Errors
    /// The end of the link would let a waiting group start at `auto.offset.reset`.
    pub(crate) fn check_no_unplanned_group_waits(&self) -> Result<(), LinkerError> {
        let waiting = self.waiting_groups();
        if waiting.is_empty() {
            return Ok(());
        }
        let names = named(&Vec::from_iter(waiting.keys().map(String::as_str)));
        Err(LinkerError::refused(
            format!(
                "groups outside the plan wait on the target, and would start at auto.offset.reset: {names}"
            ),
            format!("stop their consumers on the target, and retry after {} s", WAITING_FOR.as_secs()),
        ))
    }

    pub(crate) fn unplanned_alarms(&self) -> Vec<Alarm> {
        let waiting = self.waiting_groups();
        let mut by_cause = BTreeMap::<&str, Vec<(&str, &WaitCause)>>::new();
        for (group, cause) in &waiting {
            by_cause.entry(cause.name()).or_default().push((group.as_str(), cause));
        }
        let mut alarms = Vec::from_iter(self.both_sides_alarm(&waiting));
        for (name, groups) in by_cause {
            let names = named(&Vec::from_iter(groups.iter().map(|(group, _)| *group)));
            let Some((_, first)) = groups.first() else { continue };
            let (reason, fix) = first.explain(self.link.family());
            let cause = format!("groups outside the plan wait on the target, because {reason}: {names}");
            alarms.push(Alarm::new(AlarmKind::UnplannedGroups, cause, fix).named(name));
        }
        alarms
    }

    fn both_sides_alarm(&self, waiting: &BTreeMap<String, WaitCause>) -> Option<Alarm> {
        let mut groups = self.unplanned_on_target.lock().clone();
        groups.retain(|group| !waiting.contains_key(group));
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

impl WaitCause {
    /// The subject of its alarm.
    fn name(&self) -> &'static str {
        match self {
            WaitCause::HasOffsets => "offsets on the source",
            WaitCause::Denied { .. } => "access denied",
            WaitCause::SourceUnavailable => "source unavailable",
            WaitCause::SourceLost => "source lost",
        }
    }

    /// The reason and the fix.
    fn explain(&self, family: &str) -> (&'static str, String) {
        match self {
            // An armed move would wait forever for `assign()`, and for kafka-python, which does not rejoin while it
            // waits for its offsets.
            WaitCause::HasOffsets => (
                "their committed offsets are on the source",
                format!(
                    "add them under `groups:`, link the plan again, and run `towpath cutover {family} --group GROUP` \
                     for each"
                ),
            ),
            WaitCause::Denied { grant } => {
                ("the service may not read their offsets on the source", format!("{grant} (for each group)"))
            }
            WaitCause::SourceUnavailable => (
                "the source does not report whether they have committed offsets",
                "check that all brokers of the source are available".to_owned(),
            ),
            WaitCause::SourceLost => (
                "they may have had committed offsets on the lost source",
                "stop their consumers, choose their offsets on the target with kafka-consumer-groups.sh \
                 --reset-offsets, and start the consumers again"
                    .to_owned(),
            ),
        }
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
