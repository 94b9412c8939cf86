//! Holds a plan's groups on the target before their topics are mirrored. A consumer that already waits there
//! for its topic would otherwise get partitions, and process records that the group has processed on the
//! source.
//!
//! Groups without members are held too: librdkafka joins its group only when a subscribed topic exists.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_linker_base::cluster::{Cluster, TargetFeatures};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::{FamilyRecord, Linked, Recorded};
use towpath_linker_groups::route::TargetGroup;
use towpath_plans::model::{GroupPlan, format_count, format_rounded};
use towpath_plans::transition::{GroupMove, GroupState};
use towpath_wire::private::LinkGroupMember;

use crate::moves::relies_on_hold;

/// One attempt to hold a group may take this long, plus twice its `pause_max` for slow members.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// After a restart, the mirror waits this long for a group whose hold has expired.
const HOLD_AGAIN_MAX: Duration = Duration::from_secs(15);
/// How long a description of a group may take where the work continues without it.
const DESCRIBE_MAX: Duration = Duration::from_secs(3);
/// How long a description may take in a check of a plan. A new Kafka cluster first creates
/// `__consumer_offsets`.
const CHECK_MAX: Duration = Duration::from_secs(20);
/// The number of members that a message names.
const NAMES_MAX: usize = 5;

/// The members of a group that may get partitions on the target.
pub(crate) struct UnheldMembers {
    pub group: String,
    pub members: Result<Vec<LinkGroupMember>, LinkerError>,
}

impl UnheldMembers {
    /// `None` if the group is known to have no such member.
    pub fn warning(&self, cluster: &str) -> Option<String> {
        let group = &self.group;
        match &self.members {
            Ok(members) if members.is_empty() => None,
            Ok(members) => Some(format!(
                "group {group} already has {} on {cluster}: {}; nothing new is mirrored until the group is held there",
                format_count(members.len(), "member"),
                names(members)
            )),
            Err(error) => {
                Some(format!("group {group} may already have members on {cluster}: {}", error.one_line()))
            }
        }
    }
}

/// Groups of one family on its target.
pub(crate) struct TargetGroups {
    env: Env,
    family: String,
    cluster: String,
    groups: Vec<(GroupPlan, TargetGroup)>,
}

impl TargetGroups {
    pub fn new(
        family: &str,
        groups: impl Iterator<Item = GroupPlan>,
        source: &Cluster,
        target: &Cluster,
        features: TargetFeatures,
    ) -> TargetGroups {
        let with_client = |group: GroupPlan| {
            let source = Some(source.client.clone());
            let at_target = TargetGroup::new(target.client.clone(), features, source, family, &group);
            (group, at_target)
        };
        TargetGroups {
            env: target.client.env().clone(),
            family: family.to_owned(),
            cluster: target.name.clone(),
            groups: groups.map(with_client).collect(),
        }
    }

    pub fn into_groups(self) -> Vec<(GroupPlan, TargetGroup)> {
        self.groups
    }

    /// Describes each group once.
    pub async fn unheld_members(&self) -> Vec<UnheldMembers> {
        let each = self.groups.iter().map(|(group, at_target)| async move {
            UnheldMembers { group: group.name.clone(), members: unheld(at_target, CHECK_MAX).await }
        });
        join_all(each).await
    }

    /// Holds groups that the link has not held before.
    ///
    /// # Errors
    /// A group cannot be held. The others stay held.
    pub async fn hold(&self) -> Result<(), LinkerError> {
        let held = self.groups.iter().map(|(group, at_target)| self.hold_one(group, at_target));
        join_all(held).await.into_iter().collect()
    }

    async fn hold_one(&self, group: &GroupPlan, at_target: &TargetGroup) -> Result<(), LinkerError> {
        let limit = HOLD_MAX + 2 * Duration::from_millis(group.pause_max_ms);
        let (cause, fix) = match timeout(limit, at_target.declare(&self.on_source(group))).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.message_and_fix(),
            Err(_) => (
                format!("the attempt did not end within {}", format_rounded(limit.as_millis() as u64)),
                format!(
                    "stop the group's consumers on {}, and check that its coordinator responds",
                    self.cluster
                ),
            ),
        };
        let members = match unheld(at_target, DESCRIBE_MAX).await.unwrap_or_default().as_slice() {
            [] => String::new(),
            members => format!("; its members there: {}", names(members)),
        };
        let problem = format!(
            "group {} cannot be held on {}, which is required before its topics are mirrored ({cause}){members}",
            group.name, self.cluster
        );
        Err(LinkerError::Answer { side: Side::Target, problem, fix })
    }

    /// After a restart, holds the groups on the source whose holder has expired and whose members therefore
    /// consume on the target. A failure does not delay the mirror any further: other groups may depend on it,
    /// and the group's owner retries with an alarm.
    pub async fn hold_again(&self, record: &FamilyRecord) {
        let mut held = Vec::new();
        for (group, at_target) in &self.groups {
            if record.groups.get(&group.name).is_some_and(|moved| moved.state != GroupState::OnSource) {
                continue;
            }
            held.push(async move {
                if unheld(at_target, DESCRIBE_MAX).await.is_ok_and(|members| !members.is_empty()) {
                    drop(timeout(HOLD_AGAIN_MAX, at_target.declare(&self.on_source(group))).await);
                }
            });
        }
        join_all(held).await;
    }

    /// Releases the groups of a plan that did not become active.
    pub async fn release(&self) {
        for (group, at_target) in &self.groups {
            if !matches!(timeout(DESCRIBE_MAX, at_target.forget()).await, Ok(Ok(_))) {
                tracing::info!(group = group.name, "the group may still be held on the target");
            }
        }
    }

    fn on_source(&self, group: &GroupPlan) -> GroupMove {
        GroupMove::new(&self.family, &group.name, self.env.now_ms())
    }
}

/// The moved groups that may read the topics of `owner`. Their holds may have expired while the family did not run.
pub(super) fn readers_held_on_source(recorded: &Recorded, owner: &Linked) -> Vec<String> {
    let mut groups = Vec::new();
    for reader in recorded.possible_readers(&owner.plan).filter(|reader| !reader.is_over()) {
        let Linked { plan, source_cluster_id, target_cluster_id, .. } = &reader.linked;
        let has_same_clusters =
            *source_cluster_id == owner.source_cluster_id && *target_cluster_id == owner.target_cluster_id;
        let reads =
            plan.family == owner.plan.family || plan.uses.iter().any(|topic| owner.plan.mirrors(topic));
        if has_same_clusters && reads {
            groups.extend(reader.groups.values().filter(|it| relies_on_hold(it)).map(|it| it.group.clone()));
        }
    }
    groups
}

/// The members that may get partitions.
async fn unheld(group: &TargetGroup, limit: Duration) -> Result<Vec<LinkGroupMember>, LinkerError> {
    let state = timeout(limit, group.describe()).await.map_err(|_| LinkerError::Answer {
        side: Side::Target,
        problem: format!("the group was not described within {} s", limit.as_secs()),
        fix: "check that the group's coordinator responds, then retry".to_owned(),
    })??;
    Ok(state.members.into_iter().filter(|member| !member.held).collect())
}

fn names(members: &[LinkGroupMember]) -> String {
    let named = members.iter().take(NAMES_MAX).map(|one| format!("{} at {}", one.client_id, one.client_host));
    let more = if members.len() > NAMES_MAX { ", …" } else { "" };
    format!("{}{more}", named.collect::<Vec<_>>().join(", "))
}
