//! The charts of freshness. Each shows one group against that group's own budget.

use towpath_plans::model::GroupPlan;

use crate::family::Family;
use crate::view::{Card, Chart, Html, Stack, duration};
use crate::visit::Visit;

const TITLE: &str = "Freshness before and after the move";
const CHARTS_PER_PAGE: usize = 5;

/// The last hour of the group that is closest to its budget, or furthest beyond it.
pub fn last_hour(visit: &Visit, family: &Family) -> Chart {
    if !family.plan.measures_freshness() {
        return Chart::new("Freshness (the plan does not measure it)", &[], None, duration);
    }
    let trends = &visit.console.trends;
    let highest = trends.highest_freshness(family.name());
    let groups = family.plan.groups.iter().filter_map(|group| Some((group, *highest.get(&group.name)?)));
    let Some(group) = most_critical(groups) else {
        return Chart::new("Freshness", &[], None, duration);
    };
    let sampled = visit.service().measuring().sampled_freshness(family.name());
    let sides = sampled.iter().flat_map(|it| &it.groups).filter(|seen| seen.group == group.name);
    let is_overdue = sides.filter_map(|seen| seen.total).any(|total| total.is_lower_bound(total.p99_ms));
    let title = if is_overdue {
        format!("Freshness of {}: records are overdue, so the p99 is at least", group.name)
    } else {
        format!("Freshness of {}, p99", group.name)
    };
    Chart::new(title, &trends.freshness(family.name(), &group.name), group.freshness_budget(), duration)
}

/// Of groups with their p99, the one that uses most of its budget. Without any decided budget, this is the
/// slowest group.
fn most_critical<'a>(groups: impl Iterator<Item = (&'a GroupPlan, u64)>) -> Option<&'a GroupPlan> {
    let critical = groups.max_by_key(|(group, p99_ms)| {
        (group.freshness_budget().map(|budget_ms| p99_ms.saturating_mul(1_000) / budget_ms), *p99_ms)
    });
    critical.map(|(group, _)| group)
}

/// The whole dual run of one group.
pub fn of_group(visit: &Visit, family: &Family, group: &str) -> Option<Card> {
    let history = visit.service().measuring().freshness_history(family.name(), group)?;
    Some(Card::new(TITLE).with(towpath_wording::freshness::chart(&history)))
}

/// The whole dual run of each group.
pub fn of_family(visit: &Visit, family: &Family) -> Option<Card> {
    let measuring = visit.service().measuring();
    let groups = family.plan.groups.iter();
    let histories =
        Vec::from_iter(groups.filter_map(|it| measuring.freshness_history(family.name(), &it.name)));
    if histories.is_empty() {
        return None;
    }
    let list = visit.list(
        "freshness",
        CHARTS_PER_PAGE,
        histories,
        |history| history.group.clone(),
        |shown| Html::from(Stack::of(shown.iter().map(towpath_wording::freshness::chart))),
    );
    Some(Card::new(TITLE).with(list))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_shows_the_group_that_is_over_its_own_budget_and_not_the_slowest_one() {
        let group =
            |name: &str, freshness_budget_ms| GroupPlan { freshness_budget_ms, ..GroupPlan::named(name) };
        let (builder, archiver) = (group("builder", 2_000), group("archiver", 10_000));
        let undecided = GroupPlan { is_budget_undecided: true, ..GroupPlan::named("export") };
        let groups = [(&builder, 5_870), (&archiver, 8_000), (&undecided, 90_000)];
        assert_eq!(most_critical(groups.into_iter()).unwrap().name, "builder");
    }
}
