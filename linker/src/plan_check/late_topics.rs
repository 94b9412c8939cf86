//! Rejects a plan that adds topics after the producer cutover to the bundled broker. That broker switches all topics
//! of a family at once, so the link could not mirror them.

use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::state::Recorded;
use towpath_plans::Side;
use towpath_plans::gates::shell_word;
use towpath_plans::model::{PlanFile, Problem};

/// `topics` are the source's topics that the plan selects.
pub(super) fn problems(
    recorded: &Recorded,
    file: &PlanFile,
    topics: &[String],
    features: TargetFeatures,
) -> Vec<Problem> {
    let plan = &file.plan;
    let Some(active) = recorded.families.get(&plan.family).filter(|family| !family.is_over()) else {
        return Vec::new();
    };
    let Some(moved) = active.producers.as_ref().filter(|moved| moved.side() == Side::Target) else {
        return Vec::new();
    };
    if !features.forwards_producers {
        return Vec::new();
    }
    let added =
        topics.iter().filter(|topic| !active.linked.plan.mirrors(topic) && !moved.topics.contains(topic));
    let problem = |topic: &String| {
        let message =
            format!("topic {topic} cannot join the family, whose producers already write to {}", plan.target);
        let fix = format!(
            "link {topic} as another family, and list it under `uses:` if a group of this plan consumes it; or run `towpath \
             rollback {} --producers` first",
            shell_word(&plan.family)
        );
        file.problem_at(&format!("topics[{topic}]"), message, fix)
    };
    added.map(problem).collect()
}
