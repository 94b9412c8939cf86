//! Finds a group that another family has on the same cluster, when the two plans use different names for that
//! cluster.

use std::collections::BTreeSet;

use towpath_linker_base::state::Recorded;
use towpath_plans::model::{PlanFile, Problem};

/// The plans `beside` replace the linked plans of their families.
pub(super) fn conflicts(
    recorded: &Recorded,
    file: &PlanFile,
    beside: &[PlanFile],
    cluster_ids: [&str; 2],
) -> Vec<Problem> {
    let replaced: BTreeSet<&String> = beside.iter().chain([file]).map(|it| &it.plan.family).collect();
    let mut problems = Vec::new();
    let namesakes = file.plan.groups.iter().flat_map(|group| recorded.plan_index().with_group(&group.name));
    for record in recorded.records(namesakes.collect()) {
        let name = &record.linked.plan.family;
        if record.is_over() || replaced.contains(name) || !record.linked.uses_any(cluster_ids) {
            continue;
        }
        for group in file.plan.groups.iter().filter(|group| record.linked.plan.group(&group.name).is_some()) {
            problems.push(file.problem_at(
                &format!("groups[{}]", group.name),
                format!("group {} already belongs to family {name}, which uses the same cluster", group.name),
                "remove the group from one of the two plans",
            ));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use towpath_linker_base::state::{Entry, Linked};

    use super::*;

    #[test]
    fn another_name_for_a_cluster_hides_no_conflict() {
        let read = |text: &str| PlanFile::read("plan.yaml", text).unwrap();
        let one = read("family: one\nsource: a\ntarget: b\ntopics: [views]\ngroups: [logstash]\n");
        let two = read("family: two\nsource: c\ntarget: d\ntopics: [carts]\ngroups: [logstash]\n");
        let mut recorded = Recorded::default();
        recorded.apply(&Entry::Linked(Box::new(Linked::of(one.plan))));
        assert_eq!(conflicts(&recorded, &two, &[], ["other", "t"]).len(), 1);
        assert!(conflicts(&recorded, &two, &[], ["other", "another"]).is_empty());
    }
}
