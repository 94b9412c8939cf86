//! Holds a plan's groups on the target before their topics are mirrored. A consumer that already waits there for its topic would
//! otherwise get partitions, and process records that the group has processed on the source.
//!
//! Groups without members are held too: librdkafka joins its group only when a subscribed topic exists.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_plans::model::{GroupPlan, format_count, format_rounded};
use towpath_plans::transition::{GroupMove, GroupState};
use towpath_wire::private::LinkGroupMember;

use crate::cluster::{Cluster, TargetFeatures};
use crate::error::{LinkerError, Side};
use crate::groups::route::TargetGroup;
use crate::state::FamilyRecord;

/// One attempt to hold a group may take this long, plus twice its `pause_max` for slow members.
const HOLD_MAX: Duration = Duration::from_secs(30);
/// After a restart, the mirror waits this long for a group whose hold has expired.
const HOLD_AGAIN_MAX: Duration = Duration::from_secs(15);
/// How long a description of a group may take where the work continues without it.
const DESCRIBE_MAX: Duration = Duration::from_secs(3);
/// The number of members that a message names.
const NAMES_MAX: usize = 5;

/// Groups of one family on its target.
pub(in crate::service) struct TargetGroups {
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

    /// A warning for each group with members that are not held.
    pub async fn warnings(&self) -> Vec<String> {
        let warnings = self.groups.iter().map(|(group, at_target)| async move {
            let members = Some(unheld(at_target).await).filter(|members| !members.is_empty())?;
            Some(format!(
                "group {} already has {} on {}: {}; nothing new is mirrored until the group is held there",
                group.name,
                format_count(members.len(), "member"),
                self.cluster,
                names(&members)
            ))
        });
        join_all(warnings).await.into_iter().flatten().collect()
    }

    /// The groups with members that are not held.
    pub async fn with_members(&self) -> Vec<String> {
        let each = self.groups.iter().map(|(group, at_target)| async move {
            let members = unheld(at_target).await;
            (!members.is_empty()).then(|| group.name.clone())
        });
        join_all(each).await.into_iter().flatten().collect()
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
        let members = match unheld(at_target).await.as_slice() {
            [] => String::new(),
            members => format!("; its members there: {}", names(members)),
        };
        let problem = format!(
            "group {} cannot be held on {}, which is required before its topics are mirrored ({cause}){members}",
            group.name, self.cluster
        );
        Err(LinkerError::Answer { side: Side::Target, problem, fix })
    }

    /// After a restart, holds the groups on the source whose holder has expired and whose members therefore consume on the target. A
    /// failure does not delay the mirror any further: other groups may depend on it, and the group's owner retries with an alarm.
    pub async fn hold_again(&self, record: &FamilyRecord) {
        let mut held = Vec::new();
        for (group, at_target) in &self.groups {
            if record.groups.get(&group.name).is_some_and(|moved| moved.state != GroupState::OnSource) {
                continue;
            }
            held.push(async move {
                if !unheld(at_target).await.is_empty() {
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

/// The members that may get partitions; empty if the group cannot be described.
async fn unheld(group: &TargetGroup) -> Vec<LinkGroupMember> {
    match timeout(DESCRIBE_MAX, group.describe()).await {
        Ok(Ok(state)) => state.members.into_iter().filter(|member| !member.held).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

fn names(members: &[LinkGroupMember]) -> String {
    let named = members.iter().take(NAMES_MAX).map(|one| format!("{} at {}", one.client_id, one.client_host));
    let more = if members.len() > NAMES_MAX { ", …" } else { "" };
    format!("{}{more}", named.collect::<Vec<_>>().join(", "))
}
