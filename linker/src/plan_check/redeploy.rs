//! Checks the key `redeploy` of a plan's groups against both clusters, and against the plan that it replaces.

use std::time::Duration;

use towpath_linker_base::cluster::forwarding::secure_group_forwarding;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::members;
use towpath_linker_groups::route::{TargetGroup, forwarded, held};
use towpath_plans::discovery::GroupForwarding;
use towpath_plans::gates::{Obstacle, shell_option};
use towpath_plans::model::{GroupPlan, Plan, PlanFile, Problem, format_count};
use towpath_plans::transition::GroupState;

use super::PlanChecker;
use crate::moves::not_forwardable;

/// A broker that has just started connects to its sources within this time.
const CONNECTED_WITHIN: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl PlanChecker {
    /// # Errors
    /// A cluster does not respond.
    pub(super) async fn check_redeploys(
        &self,
        file: &PlanFile,
        source: &Cluster,
        target: &Cluster,
        features: TargetFeatures,
    ) -> Result<Vec<Problem>, LinkerError> {
        let plan = &file.plan;
        let problem = |group: &GroupPlan, Obstacle { reason, fix }: Obstacle| {
            let value = if group.is_rolling() { "rolling" } else { "held" };
            let message = format!("group {} cannot have `redeploy: {value}`: {reason}", group.name);
            file.problem_at(&format!("groups[{}]", group.name), message, fix)
        };
        if let Some(first) = plan.groups.iter().find(|group| group.is_rolling()) {
            let forwarding = self.await_forwarding(source, target).await?;
            if let Some(Obstacle { reason, fix }) = forwarding.obstacle() {
                let word = if forwarding == GroupForwarding::KafkaTarget { "and" } else { "or" };
                let fix = format!("set `redeploy: held` for every group, {word} {fix}");
                return Ok(vec![problem(first, Obstacle { reason, fix })]);
            }
        }
        let before = self.families.record_of(&plan.family).ok().filter(|record| !record.is_over());
        let mut problems = Vec::new();
        for group in &plan.groups {
            let was_rolling =
                before.as_ref().and_then(|it| it.linked.plan.group(&group.name)).map(GroupPlan::is_rolling);
            let mut obstacle = None;
            if let Some(before) = before.as_ref().filter(|_| was_rolling == Some(!group.is_rolling())) {
                let at_target = TargetGroup::new(target.client.clone(), features, None, &plan.family, group);
                obstacle = blocks_change(before, group, &at_target).await?;
            }
            if obstacle.is_none() && group.is_rolling() && was_rolling != Some(true) {
                obstacle = ineligible(plan, group, source).await?;
            }
            problems.extend(obstacle.map(|obstacle| problem(group, obstacle)));
        }
        Ok(problems)
    }

    async fn await_forwarding(
        &self,
        source: &Cluster,
        target: &Cluster,
    ) -> Result<GroupForwarding, LinkerError> {
        let until = self.env.elapsed() + CONNECTED_WITHIN;
        loop {
            let forwarding = secure_group_forwarding(&source.client, &target.client).await?;
            if forwarding != GroupForwarding::UnknownSource || self.env.elapsed() >= until {
                return Ok(forwarding);
            }
            self.env.sleep(POLL_INTERVAL).await;
        }
    }
}

/// A change of the key must neither start nor stop an instance that already connects to the target.
async fn blocks_change(
    before: &FamilyRecord,
    group: &GroupPlan,
    at_target: &TargetGroup,
) -> Result<Option<Obstacle>, LinkerError> {
    let cutover = format!(
        "run `towpath cutover {} {}` first",
        before.linked.plan.family,
        shell_option("--group", &group.name)
    );
    if let Some(record) = before.groups.get(&group.name).filter(|record| record.state != GroupState::OnSource)
    {
        let reason = "only some of its partitions have moved".into();
        return Ok(record
            .share
            .map(|_| Obstacle { reason, fix: format!("roll the group back, or {cutover}") }));
    }
    let state = at_target.describe().await?;
    let (count, effect, fix) = if group.is_rolling() {
        (held(&state) as usize, "start", "stop the held instances")
    } else {
        (forwarded(&state).len(), "stop", "redeploy with the source's bootstrap.servers")
    };
    Ok((count > 0).then(|| Obstacle {
        reason: format!("{} on the target would {effect} consuming", format_count(count, "instance")),
        fix: format!("{fix}, or {cutover}"),
    }))
}

/// What the source shows of an application that cannot run on both clusters at once.
async fn ineligible(
    plan: &Plan,
    group: &GroupPlan,
    source: &Cluster,
) -> Result<Option<Obstacle>, LinkerError> {
    if let Some(topic) = group.writes.iter().find(|topic| !plan.mirrors(topic) && !plan.uses.contains(topic))
    {
        return Ok(Some(Obstacle {
            reason: format!("its output {topic} is not mirrored, so each cluster would receive a part of it"),
            fix: format!("add {topic} under `topics:` or `uses:`, or set `redeploy: held`"),
        }));
    }
    let seen = members::describe_group(&source.client, Side::Source, &group.name, &[]).await?;
    if let Some(topic) = seen.topics().iter().find(|topic| !plan.mirrors(topic) && !plan.uses.contains(topic))
    {
        return Ok(Some(Obstacle {
            reason: format!("its members subscribe to {topic}, which redeployed instances would not find"),
            fix: format!("add {topic} under `topics:` or `uses:`"),
        }));
    }
    let reason = not_forwardable(&source.client, &group.name, &seen).await;
    Ok(reason.map(|reason| Obstacle { reason: reason.into(), fix: "set `redeploy: held`".into() }))
}
