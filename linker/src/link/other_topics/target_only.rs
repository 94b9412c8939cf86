//! The alarm about a topic that the plan selects, and that was created only on the target. Pure.

use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::is_repartition_topic;
use towpath_plans::topics::{is_cluster_topic, is_state_topic};

/// The source has no `topic`, and the link has never mirrored it. An application creates its internal topics
/// again after a rollback, and a changelog has an alarm of its own.
pub(super) fn target_only_alarm(plan: &Plan, topic: &str) -> Option<Alarm> {
    let is_internal = plan
        .groups
        .iter()
        .any(|group| is_state_topic(&group.name, topic) || is_repartition_topic(&group.name, topic));
    if !plan.mirrors(topic) || is_internal || is_cluster_topic(topic) {
        return None;
    }
    let cause = format!("topic {topic} exists only on the target, so the source gets none of its records");
    let fix = format!(
        "if only the target needs the topic, add {topic} to `ignored_topics:` and link the plan again; otherwise \
         delete it on the target, and create it on the source"
    );
    Some(Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).of_topic(topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_selected_topic_that_is_not_internal_is_reported() {
        let yaml = "family: views\nsource: legacy\ntarget: towpath\ntopics: [{ pattern: 'views.*' }]\n\
                    groups: [{ name: views }]\n";
        let plan = Plan::from_yaml("views.yaml", yaml).unwrap();
        for (topic, is_reported) in
            [("views-late", true), ("carts", false), ("views-counts-changelog", false)]
        {
            assert_eq!(target_only_alarm(&plan, topic).is_some(), is_reported, "{topic}");
        }
    }
}
