//! Observations for groups with `redeploy: rolling`.

use std::collections::BTreeSet;

use towpath_linker_base::cluster::forwarding::secure_group_forwarding;
use towpath_linker_base::error::LinkerError;
use towpath_linker_groups::holder::Holder;
use towpath_linker_groups::members::Members;
use towpath_linker_groups::route::forwarded;
use towpath_linker_groups::seats::Seats;
use towpath_plans::gates::{Gate, Obstacle, ReturnObserved, evaluate_return};
use towpath_plans::rollout::{Subscription, topics_without_member};
use towpath_wire::client::Client;
use towpath_wire::private::{LINK_GROUP, LinkGroupState};

use super::offsets_log::{Commit, latest_commit};
use super::{OFFSETS_TOPIC, Observer, offsets_partition};

impl Observer<'_> {
    /// The topics that the plan lacks, and that members of a rolling group have subscribed to. Clients omit
    /// the topics that their cluster lacks, and the source may hide their offsets from the service. So these
    /// topics are remembered while members are forwarded.
    pub(in crate::moves) fn missing_topics(
        &self,
        at_source: &Members,
        state: &LinkGroupState,
    ) -> BTreeSet<String> {
        let plan = &self.link.plan;
        let mut missing = self.missing_topics.lock();
        if self.group.is_rolling() {
            let subscribed = at_source.topics();
            if at_source.state == "Stable"
                && !subscribed.is_empty()
                && forwarded(state).is_empty()
                && state.members.is_empty()
            {
                missing.clear();
            }
            missing.extend(
                subscribed.into_iter().filter(|topic| !plan.mirrors(topic) && !plan.uses.contains(topic)),
            );
        }
        missing.clone()
    }

    /// The gate `members-ready` of a rollback. The group consumes `topics`.
    pub(in crate::moves) async fn returning_members(&self, topics: &[String]) -> Result<Gate, LinkerError> {
        let (source, target) = (&self.link.source.client, &self.link.target.client);
        let (forwarding, at_source, at_target) = tokio::try_join!(
            secure_group_forwarding(source, target),
            self.source.describe_group(),
            self.target.describe()
        )?;
        let leaving = Vec::from_iter(at_target.members.iter().map(|member| Subscription::of(&member.topics)));
        let reason = match self.topics.shifted().iter().find(|topic| topics.contains(topic)) {
            Some(topic) => Some(format!("the offsets of {topic} differ between the clusters")),
            None => at_target
                .forwarding
                .and_then(|it| it.return_obstacle)
                .map(|problem| format!("the broker would report: {}", problem.message)),
        };
        let fix =
            "run `towpath rollback --when-ready`, and redeploy with the source's bootstrap.servers".into();
        let seen = ReturnObserved {
            topics_without_member: topics_without_member(&leaving, &at_source.subscriptions()),
            on_source: at_source.live.len(),
            on_target: at_target.members.len(),
            obstacle: forwarding.obstacle().or(reason.map(|reason| Obstacle { reason, fix })),
        };
        Ok(evaluate_return(&seen))
    }
}

/// Why the broker would hold the members that are `seen` on this cluster, instead of forwarding them.
pub(crate) async fn not_forwardable(cluster: &Client, group: &str, seen: &Members) -> Option<&'static str> {
    if seen.is_streams() {
        Some("the broker does not forward Kafka Streams")
    } else if !seen.live.is_empty() && !Holder::can_hold(seen) && !Seats::are_required(seen) {
        Some("the members are not ordinary consumers")
    } else if seen.live.iter().any(|member| member.regex.is_some()) {
        Some("the broker does not forward subscriptions by a regular expression of KIP-848")
    } else if Box::pin(commits_in_transactions(cluster, group)).await {
        Some("the latest offset commit was transactional, and the broker does not forward such commits")
    } else {
        None
    }
}

/// Whether the group's latest commit is known to be part of a transaction. The service may lack `Read` on the
/// offsets topic.
async fn commits_in_transactions(cluster: &Client, group: &str) -> bool {
    let Ok(metadata) = cluster.metadata(&[OFFSETS_TOPIC]).await else { return false };
    let count = metadata.topics.get(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len() as i32);
    let Some(log) = offsets_partition(group, count, cluster.supports(LINK_GROUP, 0)) else { return false };
    matches!(latest_commit(cluster, &log, group).await, Ok(Some(Commit::Transactional { .. })))
}
