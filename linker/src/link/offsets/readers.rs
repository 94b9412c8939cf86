//! Finds the groups on the target that could receive fillers. Kafka does not show a consumer's isolation
//! level, so every group counts, unless a link holds its members.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_api::Activity;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_linker_groups::survey::{Denied, GroupSurvey};
use towpath_plans::transition::GroupState;

use crate::link::Link;

/// A survey serves all steps for this long, or for four times its own duration on a cluster with many groups.
const SURVEY_AGE_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Readers {
    survey: GroupSurvey,
    fresh_until: tokio::sync::Mutex<Duration>,
}

/// The groups on the target that no link holds.
#[derive(PartialEq, Eq)]
pub(super) enum OtherGroups {
    Idle,
    /// A member may subscribe by a pattern, which only its next metadata refresh reveals.
    HaveMembers,
    /// A group consumes the topic after the producer cutover, so it cannot be expected to stop.
    ConsumeAtOrigin,
}

impl Readers {
    /// # Errors
    /// A group consumes the topic before the producer cutover, or some groups are not visible.
    pub async fn check(&self, link: &Link, topic: &str) -> Result<OtherGroups, LinkerError> {
        let mut fresh_until = self.fresh_until.lock().await;
        let began = link.env.elapsed();
        if began >= *fresh_until {
            Box::pin(self.survey.refresh(&link.target, Denied::Retry)).await;
            let now = link.env.elapsed();
            *fresh_until = now + SURVEY_AGE_MAX.max((now - began) * 4);
        }
        let others = self.survey.unplanned(&held_groups(link, self.survey.names()), |_| true, Duration::ZERO);
        if !others.incomplete.is_empty() {
            return Err(LinkerError::refused(
                "cannot describe all groups of the target, one of which could receive filler records",
                "check that all of its brokers are available, and grant the permissions that `towpath plan permissions` prints",
            ));
        }
        let reading = others.groups.iter().filter(|group| group.topics.iter().any(|name| name == topic));
        let reading: Vec<&str> = reading.map(|group| group.group.as_str()).collect();
        if !reading.is_empty() {
            if link.mirror.origin() == Side::Target {
                return Ok(OtherGroups::ConsumeAtOrigin);
            }
            return Err(LinkerError::refused(
                format!(
                    "these groups consume it on the target, and could receive filler records: {}",
                    named(&reading)
                ),
                "stop their consumers until the filling has ended, and delete their committed offsets of this topic there",
            ));
        }
        // A group that has moved here would have consumed the topic on the source if its pattern matched, and
        // could not have moved without the topic.
        let has_members = others.groups.iter().any(|it| {
            matches!(it.activity, Activity::Members | Activity::UnknownTopics) && !has_moved(link, &it.group)
        });
        Ok(if has_members { OtherGroups::HaveMembers } else { OtherGroups::Idle })
    }
}

fn has_moved(link: &Link, group: &str) -> bool {
    let clusters = [link.source.id.as_str(), link.target.id.as_str()];
    link.journal.with(|recorded| recorded.has_group_moved(group, clusters))
}

/// The `groups` whose members a link holds on the target.
fn held_groups(link: &Link, groups: Vec<String>) -> BTreeSet<String> {
    link.journal.with(|recorded| {
        let is_held = |name: &String| {
            recorded.with_group(name).any(|family| {
                !family.is_over()
                    && family.linked.target_cluster_id == link.target.id
                    && family.groups.get(name).is_none_or(|it| it.state == GroupState::OnSource)
            })
        };
        groups.into_iter().filter(is_held).collect()
    })
}
