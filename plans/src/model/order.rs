//! The order in which a plan's groups move.

use std::collections::{BTreeMap, BTreeSet};

use super::{GroupPlan, Plan};

impl Plan {
    /// The groups in an order that honours `after` (groups of other plans are taken as done); otherwise the
    /// file's order. A plan that was read has no cycle.
    pub fn move_order(&self) -> Vec<&GroupPlan> {
        let groups = &self.groups;
        if groups.iter().all(|group| group.after.is_empty()) {
            return groups.iter().collect();
        }
        let index_of: BTreeMap<&str, usize> =
            groups.iter().enumerate().map(|(index, group)| (group.name.as_str(), index)).collect();
        let mut awaited_count = vec![0_usize; groups.len()];
        let mut followers: Vec<Vec<usize>> = vec![Vec::new(); groups.len()];
        for (index, group) in groups.iter().enumerate() {
            for &earlier in group.after.iter().filter_map(|name| index_of.get(name.as_str())) {
                awaited_count[index] += 1;
                followers[earlier].push(index);
            }
        }
        let mut ready: BTreeSet<usize> =
            (0..groups.len()).filter(|&index| awaited_count[index] == 0).collect();
        let mut order = Vec::with_capacity(groups.len());
        while let Some(index) = ready.pop_first() {
            order.push(&groups[index]);
            for &follower in &followers[index] {
                awaited_count[follower] -= 1;
                if awaited_count[follower] == 0 {
                    ready.insert(follower);
                }
            }
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_whose_predecessors_have_moved_precedes_the_later_groups_of_the_file() {
        let text = "family: f\nsource: a\ntarget: b\ntopics: [t]\n\
                    groups: [{ name: w, after: [x, y] }, x, y, z]\n";
        let plan = Plan::from_yaml("plan.yaml", text).unwrap();
        let order: Vec<&str> = plan.move_order().iter().map(|group| group.name.as_str()).collect();
        assert_eq!(order, ["x", "y", "w", "z"]);
    }
}
