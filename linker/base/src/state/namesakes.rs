//! Distinguishes groups that have the same ID on unrelated clusters.

use towpath_plans::transition::GroupState;

use super::{Linked, Recorded};

impl Linked {
    /// Whether the source or the target is one of these clusters.
    pub fn uses_any(&self, cluster_ids: [&str; 2]) -> bool {
        cluster_ids.iter().any(|id| *id == self.source_cluster_id || *id == self.target_cluster_id)
    }
}

impl Recorded {
    /// Whether the group has moved to its target. If one of the clusters has a group with this ID, only that
    /// group counts. Otherwise, every linked group with this ID must have moved.
    pub fn has_group_moved(&self, group: &str, cluster_ids: [&str; 2]) -> bool {
        let mut families = Vec::from_iter(self.with_group(group));
        if families.iter().any(|it| it.linked.uses_any(cluster_ids)) {
            families.retain(|it| it.linked.uses_any(cluster_ids));
        }
        let mut has_moved = false;
        for family in families {
            let record = family.groups.get(group);
            if record.is_some_and(|it| matches!(it.state, GroupState::OnTarget | GroupState::Completed)) {
                has_moved = true;
            } else if !family.is_over() {
                return false;
            }
        }
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::PlanFile;
    use towpath_plans::transition::GroupMove;

    use super::*;
    use crate::state::Entry;

    #[test]
    fn the_move_of_an_unrelated_group_with_the_same_id_does_not_count() {
        let mut recorded = Recorded::default();
        for (family, source, target) in [("one", "a", "b"), ("two", "c", "d")] {
            let text = format!(
                "family: {family}\nsource: {source}\ntarget: {target}\ntopics: [views]\ngroups: [logstash]\n"
            );
            let plan = PlanFile::read(family, &text).unwrap().plan;
            let linked = Linked {
                source_cluster_id: source.into(),
                target_cluster_id: target.into(),
                ..Linked::of(plan)
            };
            recorded.apply(&Entry::Linked(Box::new(linked)));
        }
        let mut group = GroupMove::new("one", "logstash", 1);
        group.state = GroupState::OnTarget;
        recorded.apply(&Entry::Group(Box::new(group)));
        assert!(recorded.has_group_moved("logstash", ["a", "b"]));
        assert!(!recorded.has_group_moved("logstash", ["c", "d"]));
        assert!(!recorded.has_group_moved("logstash", ["e", "f"]));
    }
}
