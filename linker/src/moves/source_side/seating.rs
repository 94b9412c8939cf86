//! Stops a KIP-848 group on the source with seats, which are Towpath's members that take over the partitions.
//! The cluster and the plan must allow it.

use std::collections::BTreeMap;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::holder::Removed;
use towpath_linker_groups::members::Members;
use towpath_linker_groups::seats::Seats;
use towpath_plans::gates::{Obstacle, SeatsObserved};
use towpath_plans::model::StopMode;
use towpath_plans::transition::{GroupMove, GroupState};

use super::{Fenced, SourceSide};
use crate::moves::run::stop::{StopReport, await_stop};
use crate::moves::run::{Run, StepError};

impl SourceSide {
    /// Guards the mirrored topics on both clusters, because a held KIP-848 consumer could receive their
    /// records a second time.
    pub fn guard_topics(&self, seen: &Members) {
        if !Seats::are_required(seen) {
            return;
        }
        let mut topics = BTreeMap::new();
        for id in self.topics.may_commit_in() {
            *topics.entry(id.topic).or_default() += 1;
        }
        self.at_source.seats.guard(&topics);
        self.target.guard(&topics);
    }

    /// Observes whether seats can hold the group. `None` if the group is classic, or the plan fences it.
    ///
    /// # Errors
    /// The source is unavailable, or denies access to the group.
    pub async fn observe_seats(&self, seen: &Members) -> Result<Option<SeatsObserved>, LinkerError> {
        if !Seats::are_required(seen) || self.group.held().is_none() {
            return Ok(None);
        }
        self.guard_topics(seen);
        let observed = self.at_source.seats.observe(seen, &self.at_source.partitions(seen).await?).await?;
        self.target.pause_limit.raise_to(observed.pause_max_ms(&self.group));
        Ok(Some(observed))
    }

    /// Stops the members, which stay in the group. `None`: the group must be fenced, and the reason has been
    /// reported.
    pub(super) async fn seat(
        &self,
        run: &mut Run,
        record: &GroupMove,
        stop: StopMode,
        seen: &Members,
    ) -> Result<Option<Fenced>, StepError> {
        let (seats, partitions) = (&self.at_source.seats, self.at_source.partitions(seen).await?);
        // A fence would also stop the partitions that stay on the source.
        if record.left_at_source().is_none()
            && let Some(Obstacle { reason, fix }) =
                seats.observe(seen, &partitions).await?.obstacle(&self.group)
        {
            run.step(format!("its members cannot be held: {reason}; to hold them, {fix}"));
            return Ok(None);
        }
        let anchor =
            seen.fence.as_ref().filter(|ours| ours.instance_id.as_deref() == Some(seats.anchor_id()));
        match anchor {
            Some(anchor) if self.at_source.is_own(record.fence.as_ref(), anchor) => {}
            // The move is undone, and the expiry is then reported like any other.
            _ if record.state == GroupState::Fencing && record.fence.is_some() => {
                let problem = format!("the hold of group {} has expired", self.group.name);
                return Err(LinkerError::Answer {
                    side: Side::Source,
                    problem,
                    fix: "retry the command".into(),
                }
                .into());
            }
            Some(other) => self.report_other_fence(run, other, "this service takes it over"),
            None => {}
        }
        let how = self.target.pause_limit.stop(stop == StopMode::InOrder);
        let mut report = StopReport { run, side: Side::Source, mode: stop, removed: Removed::default() };
        let stalls = report.stall_watch(&self.link, &self.target.pause_limit, record);
        let stopping = Box::pin(seats.stop(partitions, how, &mut report.removed));
        let stopping = stalls.guard(seats.resume_times(), stopping);
        let hold = await_stop(report.run, record.state, seats.resume_times(), stopping).await??;
        Ok(Some(Fenced { hold, held: seen.live.clone() }))
    }
}
