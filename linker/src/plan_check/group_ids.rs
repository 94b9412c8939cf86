//! Rejects a plan if another application uses one of its group IDs on the target. The link would hold that
//! application's consumers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_groups::instances::{GroupTopics, describe_subscriber};
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::Plan;
use towpath_plans::model::{PlanFile, Problem};
use towpath_plans::topics::is_cluster_topic;
use towpath_wire::private::LinkGroupState;

const DESCRIBE_MAX: Duration = Duration::from_secs(10);

/// Whether this service has linked a group between the same clusters.
#[derive(Clone, Copy, PartialEq)]
enum Linked {
    Never,
    Earlier,
    Now,
}

pub(super) async fn taken_group_ids(
    file: &PlanFile,
    journal: &Journal,
    source: &Cluster,
    target: &Cluster,
    features: TargetFeatures,
) -> Vec<Problem> {
    let plan = &file.plan;
    let mut checks = Vec::new();
    for group in &plan.groups {
        let name = &group.name;
        let linked = when_linked(journal, name, source, target);
        // A linked group has an alarm instead, so that its plan can still be changed.
        if linked == Linked::Now {
            continue;
        }
        let on_target = TargetGroup::new(target.client.clone(), features, None, &plan.family, group);
        checks.push(async move {
            // The attempt to hold the group reports a missing permission or an unavailable coordinator.
            let state = timeout(DESCRIBE_MAX, on_target.describe()).await.ok()?.ok()?;
            let evidence = other_use(plan, &state, linked)?;
            let message = format!(
                "group {name} of {} and group {name} of {} consume different topics, and the link would stop the \
                 second group: {evidence}",
                source.name, target.name
            );
            let fix = format!("give one of the applications another group.id, and delete the group on {} if it is \
                 then unused", target.name);
            Some(file.problem_at(&format!("groups[{name}]"), message, fix))
        });
    }
    join_all(checks).await.into_iter().flatten().collect()
}

fn when_linked(journal: &Journal, group: &str, source: &Cluster, target: &Cluster) -> Linked {
    journal.with(|recorded| {
        let mut linked = Linked::Never;
        for family in recorded.records(recorded.plan_index().with_group(group)) {
            if family.linked.source_cluster_id != source.id || family.linked.target_cluster_id != target.id {
                continue;
            }
            let is_planned = family.linked.plan.group(group).is_some();
            if is_planned && !family.is_over() {
                return Linked::Now;
            }
            if is_planned || family.groups.contains_key(group) {
                linked = Linked::Earlier;
            }
        }
        linked
    })
}

/// What shows that the group on the target belongs to another application.
fn other_use(plan: &Plan, state: &LinkGroupState, linked: Linked) -> Option<String> {
    // The bundled broker itself rejects a second link.
    if state.link.is_some() {
        return None;
    }
    let subscribed = BTreeSet::new();
    let topics = GroupTopics { plan, subscribed: &subscribed };
    if let Some(member) = state.members.iter().find(|member| topics.is_foreign(member)) {
        return Some(describe_subscriber(member));
    }
    // An earlier link may have copied the offsets of topics that this plan lacks.
    if linked == Linked::Earlier {
        return None;
    }
    let other =
        state.offsets.iter().find(|at| !topics.contains(&at.topic) && !is_cluster_topic(&at.topic))?;
    Some(format!("that group has committed offsets for {}", other.topic))
}
