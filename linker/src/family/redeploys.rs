//! Which groups depend on the target and the mirror before their cutover, because their owners have
//! redeployed them.

use std::sync::Arc;

use towpath_linker_base::outage::{Redeployed, named};
use towpath_plans::Plan;
use towpath_plans::model::format_count;

use crate::family::{Families, Running};

impl Running {
    /// The groups with `redeploy: rolling`, except those whose last poll found no instance on the target.
    pub(crate) fn redeployed_groups(&self) -> Vec<String> {
        let progress = |name: &String| self.movers.get(name)?.status()?.redeploy;
        let mut groups = rolling_groups(&self.link.plan);
        groups.retain(|name| progress(name).is_none_or(|redeploy| redeploy.through_target > 0));
        groups
    }
}

impl Families {
    /// [`Running::redeployed_groups`] of every family. A family that is not running has not been polled.
    pub(crate) fn redeployed_groups(&self) -> Redeployed {
        let mut groups: Redeployed = self.journal.with(|recorded| {
            recorded
                .families
                .iter()
                .map(|(name, record)| (name.clone(), rolling_groups(&record.linked.plan)))
                .collect()
        });
        groups.extend(self.running().iter().map(|it| (it.link.family().to_owned(), it.redeployed_groups())));
        groups
    }

    /// The running families whose groups may consume the topics of `owner`, including its own.
    pub(crate) fn readers_of(&self, owner: &Plan) -> Vec<Arc<Running>> {
        self.running().into_iter().filter(|running| running.link.plan.reads_from(owner)).collect()
    }

    /// Names the groups whose forwarded members need the mirror of `owner`, as of their last poll.
    pub(crate) fn forwarded_groups(&self, owner: &Plan) -> Option<String> {
        let readers = self.readers_of(owner);
        let statuses =
            readers.iter().flat_map(|running| running.movers.values()).filter_map(|mover| mover.status());
        let groups: Vec<String> = statuses
            .filter(|status| status.forwarded_members() > 0)
            .map(|status| {
                format!("{} ({})", status.record.group, format_count(status.forwarded_members(), "instance"))
            })
            .collect();
        (!groups.is_empty()).then(|| named(&Vec::from_iter(groups.iter().map(String::as_str))))
    }
}

fn rolling_groups(plan: &Plan) -> Vec<String> {
    plan.groups.iter().filter(|group| group.is_rolling()).map(|group| group.name.clone()).collect()
}
