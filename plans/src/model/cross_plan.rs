//! Rules that span plans: one link for a topic, one plan for a group, no cycle of groups that wait for each
//! other.

use std::collections::{BTreeMap, BTreeSet};

use super::error::{PlanError, Problem};
use super::index::PlanIndex;
use super::plan::Plan;
use super::rules::cycle;
use super::selector::TopicSelector;

/// A plan that was read, with the positions of what it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanFile {
    /// The file's name, as problems carry it.
    pub file: String,
    pub plan: Plan,
    pub(crate) positions: BTreeMap<String, (u64, u64)>,
}

impl PlanFile {
    /// A plan that does not come from a file at hand; problems name `file` and no line.
    pub fn of(file: impl Into<String>, plan: Plan) -> PlanFile {
        PlanFile { file: file.into(), plan, positions: BTreeMap::new() }
    }

    /// Whether the file has the key `offsets`, so that a person has chosen the value.
    pub fn sets_offsets(&self) -> bool {
        self.positions.contains_key("offsets")
    }

    /// `linked` is the plan of the same migration. Its records already have their offsets, so a file without
    /// the key does not change the mode.
    pub fn continue_offsets_of(&mut self, linked: &Plan) {
        if !self.sets_offsets() {
            self.plan.offsets = linked.offsets;
        }
    }

    /// A problem of something that this plan names: `source`, `topics[NAME]`, `uses[NAME]`, `groups[NAME]`,
    /// `groups[NAME].after[OTHER]`. With an unknown path the problem is about the whole file.
    pub fn problem_at(&self, path: &str, message: impl Into<String>, fix: impl Into<String>) -> Problem {
        let (line, column) = self.positions.get(path).copied().unwrap_or_default();
        Problem { file: self.file.clone(), line, column, message: message.into(), fix: fix.into() }
    }
}

/// Checks plans against each other. `topics` are the names that exist on the sources, to resolve patterns; an
/// empty list checks names only.
pub fn check_plans(plans: &[PlanFile], topics: &[String]) -> Result<(), PlanError> {
    let mut problems = Vec::new();
    let index = PlanIndex::of(plans.iter().map(|file| &file.plan));
    for (plan, overlapping) in plans.iter().zip(overlapping_plans(plans, topics)) {
        for earlier in overlapping.into_iter().map(|index| &plans[index]) {
            check_pair(plan, earlier, topics, &mut problems);
            check_connectors(plan, earlier, &mut problems);
        }
        check_uses(plan, plans, &index, &mut problems);
        for group in &plan.plan.groups {
            for after in &group.after {
                if !index.with_group(after).iter().any(|other| plans[*other].plan.group(after).is_some()) {
                    let path = format!("groups[{}].after[{after}]", group.name);
                    let message =
                        format!("group {} must move after {after}, which is in no plan", group.name);
                    problems.push(plan.problem_at(
                        &path,
                        message,
                        "correct the name or add the group to a plan",
                    ));
                }
            }
        }
    }
    let edges: BTreeMap<&str, &[String]> = plans
        .iter()
        .flat_map(|plan| &plan.plan.groups)
        .map(|group| (group.name.as_str(), group.after.as_slice()))
        .collect();
    if let Some(circle) = cycle(&edges) {
        let path = format!("groups[{}].after[{}]", circle[0], circle[1]);
        // The cycle's first name is a key of `edges`, which came from these plans.
        if let Some(plan) = plans.iter().find(|plan| plan.plan.group(&circle[0]).is_some()) {
            let message = format!("the `after:` settings form a cycle: {}", circle.join(" after "));
            problems.push(plan.problem_at(&path, message, "delete one of these `after:` entries"));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(PlanError { problems }) }
}

/// For each plan, the indexes of the earlier plans that share a name with it. Only these pairs can conflict.
fn overlapping_plans(plans: &[PlanFile], topics: &[String]) -> Vec<BTreeSet<usize>> {
    let mut known_topics: BTreeMap<String, ()> = topics.iter().map(|name| (name.clone(), ())).collect();
    for selector in plans.iter().flat_map(|file| &file.plan.topics) {
        if let TopicSelector::Name(name) = selector {
            known_topics.insert(name.clone(), ());
        }
    }
    let mut plans_by_name: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    let mut overlapping = Vec::new();
    for (index, PlanFile { plan, .. }) in plans.iter().enumerate() {
        let mut names = BTreeSet::from([&plan.family]);
        names.extend(plan.groups.iter().map(|group| &group.name).chain(&plan.connectors));
        for selector in &plan.topics {
            names.extend(selector.select(&known_topics).map(|(name, _)| name));
        }
        let mut earlier = BTreeSet::new();
        for name in names {
            let with_name = plans_by_name.entry(name).or_default();
            earlier.extend(with_name.iter().copied());
            with_name.push(index);
        }
        overlapping.push(earlier);
    }
    overlapping
}

fn check_connectors(plan: &PlanFile, earlier: &PlanFile, problems: &mut Vec<Problem>) {
    if plan.plan.source != earlier.plan.source {
        return;
    }
    for name in plan.plan.connectors.iter().filter(|name| earlier.plan.connectors.contains(name)) {
        let message = format!("connector {name} is also in family {}", earlier.plan.family);
        problems.push(plan.problem_at("connectors", message, "list the connector in only one plan"));
    }
}

/// The order in which plans can be linked, by their index: those that others depend on, by `uses:` or
/// `after:`, come first. Plans that depend on each other stay in the order given.
pub fn link_order(plans: &[PlanFile]) -> Vec<usize> {
    let leans = |plan: &Plan, other: &Plan| {
        plan.uses.iter().any(|topic| other.mirrors(topic))
            || plan.groups.iter().flat_map(|group| &group.after).any(|after| other.group(after).is_some())
    };
    let index = PlanIndex::of(plans.iter().map(|file| &file.plan));
    let mut dependents = vec![Vec::new(); plans.len()];
    // For each plan that is not in the order yet, the number of plans that it waits for.
    let mut left = BTreeMap::new();
    let mut free = BTreeSet::new();
    for (position, PlanFile { plan, .. }) in plans.iter().enumerate() {
        let mut needed = index.dependencies(plan);
        needed.retain(|other| *other != position && leans(plan, &plans[*other].plan));
        for other in &needed {
            dependents[*other].push(position);
        }
        if needed.is_empty() {
            free.insert(position);
        }
        left.insert(position, needed.len());
    }
    let mut order = Vec::new();
    while let Some(next) = free.pop_first().or_else(|| left.keys().next().copied()) {
        left.remove(&next);
        order.push(next);
        for dependent in &dependents[next] {
            let Some(awaited) = left.get_mut(dependent) else { continue };
            *awaited -= 1;
            if *awaited == 0 {
                free.insert(*dependent);
            }
        }
    }
    order
}

fn check_pair(plan: &PlanFile, earlier: &PlanFile, topics: &[String], problems: &mut Vec<Problem>) {
    if plan.plan.family == earlier.plan.family {
        let message = format!("family {} is already defined in {}", plan.plan.family, earlier.file);
        problems.push(plan.problem_at("family", message, "rename the family, or merge the plans"));
    }
    // On a common target, two groups with the same ID would become one group.
    let clusters = [&earlier.plan.source, &earlier.plan.target];
    if !clusters.contains(&&plan.plan.source) && !clusters.contains(&&plan.plan.target) {
        return;
    }
    for group in &plan.plan.groups {
        if earlier.plan.group(&group.name).is_some() {
            let message = format!("group {} already belongs to {}", group.name, earlier.file);
            let path = format!("groups[{}]", group.name);
            let fix = if plan.plan.source == earlier.plan.source {
                "remove the group from one of the two plans"
            } else {
                "change the group.id of one application, because both groups would use the same cluster"
            };
            problems.push(plan.problem_at(&path, message, fix));
        }
    }
    if plan.plan.source != earlier.plan.source {
        return;
    }
    for selector in &plan.plan.topics {
        let shared = match selector {
            TopicSelector::Name(name) if earlier.plan.mirrors(name) => Some(name.as_str()),
            TopicSelector::Name(_) => None,
            TopicSelector::Pattern(_) => {
                let named = earlier.plan.topics.iter().filter_map(|other| match other {
                    TopicSelector::Name(name) => Some(name.as_str()),
                    TopicSelector::Pattern(_) => None,
                });
                let mut all = named.chain(topics.iter().map(String::as_str));
                all.find(|name| selector.matches(name) && earlier.plan.mirrors(name))
            }
        };
        if let Some(topic) = shared {
            let message = format!("topic {topic} is already mirrored by {}", earlier.file);
            let fix = format!("list {topic} under `uses:` in this plan; one link mirrors it for both");
            problems.push(plan.problem_at(&format!("topics[{selector}]"), message, fix));
        }
    }
}

fn check_uses(plan: &PlanFile, plans: &[PlanFile], index: &PlanIndex<usize>, problems: &mut Vec<Problem>) {
    for topic in &plan.plan.uses {
        let mirrored = index.mirroring(topic).iter().map(|other| &plans[*other]).any(|other| {
            other.plan.family != plan.plan.family
                && other.plan.source == plan.plan.source
                && other.plan.target == plan.plan.target
                && other.plan.mirrors(topic)
        });
        if !mirrored {
            let Plan { source, target, .. } = &plan.plan;
            let message =
                format!("{topic} is under uses, but no other plan mirrors it from {source} to {target}");
            let fix = format!(
                "list {topic} under `topics:` in this plan, or add it to the plan that should mirror it"
            );
            problems.push(plan.problem_at(&format!("uses[{topic}]"), message, fix));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plans_that_share_a_name_are_compared() {
        let cases: [(&str, &str, &[usize]); 7] = [
            ("a", "topics: [views]\ngroups: [ranker]\nconnectors: [sink]", &[]),
            ("b", "topics: [{ pattern: 'cart.*' }]", &[]),
            ("c", "topics: [carts]\ngroups: [ranker]", &[0, 1]),
            ("d", "topics: [{ pattern: 'view.*' }]", &[0]),
            ("e", "topics: [{ pattern: '.*-eu' }]", &[1]),
            ("f", "topics: [orders]\nconnectors: [sink]", &[0]),
            ("f", "topics: [prices]", &[5]),
        ];
        let plans = cases.map(|(family, keys, _)| {
            PlanFile::read("plan.yaml", &format!("family: {family}\nsource: old\ntarget: new\n{keys}\n"))
                .unwrap()
        });
        let expected = cases.map(|(_, _, earlier)| BTreeSet::from_iter(earlier.iter().copied()));
        assert_eq!(overlapping_plans(&plans, &["carts-eu".to_owned()]), expected);
    }
}
