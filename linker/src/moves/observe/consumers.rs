//! Finds the consumers that use the group ID, including those that DescribeGroups does not show.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::memberless::{CommitPoll, Commits, watch_time};
use towpath_linker_groups::members::Members;
use towpath_linker_groups::route::positions_of;
use towpath_linker_groups::seats::is_seat_member;
use towpath_plans::gates::{MemberlessObserved, UnsupportedGroup};
use towpath_plans::transition::{GroupMove, Position, Route};
use towpath_wire::client::admin::list_groups;
use towpath_wire::private::LinkGroupState;

use super::Observer;
use super::clock::Ahead;

/// The poll interval while it is unknown whether the group's offsets advance.
const POLL_AGAIN: Duration = Duration::from_millis(100);

pub(super) struct Consumers {
    pub members: Members,
    pub positions: Vec<Position>,
    pub memberless_commits: Option<MemberlessObserved>,
    pub unsupported_group: Option<UnsupportedGroup>,
}

impl Observer<'_> {
    /// The periodic polls of the group have usually decided whether its offsets advance. Shortly after the
    /// family has started, or after a commit without members, this waits for the decision: at most three
    /// times [`watch_time`].
    pub(super) async fn consumers_at_source(&self) -> Result<Consumers, LinkerError> {
        let (env, watch) = (&self.link.env, watch_time(&self.link.plan));
        loop {
            let requested = env.elapsed();
            let members = self.settled(Side::Source).await?;
            let positions = self.source.positions().await?;
            self.record_poll(requested, &members, positions.iter().map(|at| at.offset));
            let commits = self.commits.lock().source.evaluate(watch);
            // A group without committed offsets has nothing to advance.
            if commits == Commits::Undecided && !positions.is_empty() {
                env.sleep(POLL_AGAIN).await;
                continue;
            }
            let memberless_commits = advancing(commits);
            let unsupported_group = self.unsupported_group(&members).await?;
            return Ok(Consumers { members, positions, memberless_commits, unsupported_group });
        }
    }

    /// Like [`Self::consumers_at_source`], for a rollback.
    pub(super) async fn consumers_at_target(
        &self,
        record: &GroupMove,
    ) -> Result<(Consumers, Option<Ahead>), LinkerError> {
        let (env, watch) = (&self.link.env, watch_time(&self.link.plan));
        loop {
            let requested = env.elapsed();
            let mut members = self.settled(Side::Target).await?;
            members.live.retain(|member| !is_seat_member(member));
            let (state, clock) = self.describe_on_target().await?;
            self.record_target_poll(requested, record, &state);
            let positions = positions_of(&state);
            let commits = self.commits.lock().target.evaluate(watch);
            if commits != Commits::Undecided || positions.is_empty() {
                let memberless_commits = advancing(commits);
                return Ok((
                    Consumers { members, positions, memberless_commits, unsupported_group: None },
                    clock,
                ));
            }
            env.sleep(POLL_AGAIN).await;
        }
    }

    pub(in crate::moves) fn record_target_poll(
        &self,
        requested: Duration,
        record: &GroupMove,
        state: &LinkGroupState,
    ) {
        // Until the whole group has moved, the link itself commits there.
        let is_synced = record.route() != Route::Target || record.share.or(record.share_before).is_some();
        let commits = &mut *self.commits.lock();
        commits.target.record(CommitPoll {
            requested,
            received: self.link.env.elapsed(),
            has_members: is_synced || !state.members.is_empty(),
            offsets_sum: state.offsets.iter().map(|at| i128::from(at.offset)).sum(),
        });
        commits.had_members |= !state.members.is_empty();
        commits.had_advances |= commits.target.has_advanced_twice();
    }

    /// Adds a description of the group on the source, and its committed offsets, to the history of commits.
    pub(in crate::moves) fn record_poll(
        &self,
        requested: Duration,
        members: &Members,
        offsets: impl Iterator<Item = i64>,
    ) {
        let is_watched = self.source.is_watched();
        let commits = &mut *self.commits.lock();
        commits.source.record(CommitPoll {
            requested,
            received: self.link.env.elapsed(),
            // Towpath commits too, while it holds, fences or watches the group.
            has_members: !members.live.is_empty() || members.fence.is_some() || is_watched,
            offsets_sum: offsets.map(i128::from).sum(),
        });
        commits.had_members |= !members.live.is_empty();
        commits.had_source_members |= !members.live.is_empty();
        commits.had_advances |= commits.source.has_advanced_twice();
    }

    /// DescribeGroups and ConsumerGroupDescribe report a group of another type as missing. ListGroups shows
    /// its type.
    async fn unsupported_group(&self, members: &Members) -> Result<Option<UnsupportedGroup>, LinkerError> {
        if members.exists() {
            return Ok(None);
        }
        let listed = list_groups(&self.link.source.client).await;
        let listed = listed.map_err(LinkerError::cluster(Side::Source, "list groups"))?;
        let listing = listed.iter().find(|listing| listing.group == self.group.name);
        Ok(listing.and_then(|listing| UnsupportedGroup::of(&listing.group_type)))
    }
}

fn advancing(commits: Commits) -> Option<MemberlessObserved> {
    let Commits::Advancing { last_ago, stopped_after } = commits else { return None };
    let (last_ago_ms, stopped_after_ms) = (last_ago.as_millis() as u64, stopped_after.as_millis() as u64);
    Some(MemberlessObserved { last_ago_ms, stopped_after_ms, is_accepted: false })
}
