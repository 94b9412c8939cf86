//! Jobs: consumers that use `assign()`, as Flink does. Nothing can hold a job, so the service reports one
//! that runs on the inactive side.

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_linker_groups::members::Members;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::Body;
use towpath_plans::transition::{Event, FinalPosition, GroupState, HoldKind, MoveKind, transition};
use towpath_wire::client::TopicPartition;
use towpath_wire::private::LinkGroupState;

use crate::moves::group::LinkedGroup;

impl LinkedGroup {
    /// Replaces the holder on the source with a watch, once a job runs on the target. A fence member or seats
    /// are not replaced.
    pub(super) async fn watch_old_deployment(&self, seen: &Members) -> Result<(), LinkerError> {
        let record = self.record();
        let is_moved = record.state == GroupState::OnTarget && record.share.is_none();
        let Some(hold) = &record.fence else { return Ok(()) };
        if !is_moved || matches!(hold.kind(), HoldKind::Fence | HoldKind::Seats) {
            return Ok(());
        }
        let runs_on_target = self.observer().commits.lock().is_job_on_target();
        if hold.kind() != HoldKind::Watch && !runs_on_target {
            return Ok(());
        }
        if !seen.live.is_empty() || seen.fence.is_none() {
            return Ok(());
        }
        // The journal comes first. After a crash, the next round finds the holder and removes it.
        if hold.kind() != HoldKind::Watch {
            let now_ms = self.link.env.now_ms();
            let next = transition(&record, &Event::FenceAdopted { hold: hold.to_watch(now_ms) }, now_ms)
                .map_err(|refused| LinkerError::Bug(refused.to_string()))?;
            self.journal.append(Entry::Group(Box::new(next.record))).await?;
            let sentence = format!(
                "group {} commits without members, so the holder leaves it on the source, where commits now reveal an old deployment",
                self.name()
            );
            self.findings.keep_evidence(None, vec![Body::Noted { sentence }]);
        }
        self.source.leave("the group's consumers use assign()").await
    }

    pub(super) fn job_alarm(&self, on_target: &LinkGroupState) -> Option<Alarm> {
        let inactive = if on_target.has_unheld_consumer {
            &self.link.target.name
        } else if self.source.has_old_deployment() {
            &self.link.source.name
        } else {
            return None;
        };
        let cause = format!(
            "a consumer that uses assign() runs on {inactive}, where the group is inactive, so records are processed on both \
             clusters"
        );
        let fix = "stop that deployment and delete it; this alarm ends ten minutes after its last commit";
        Some(Alarm::new(AlarmKind::JobOnInactiveSide, cause, fix).of_cluster(inactive))
    }

    /// A savepoint can be ahead of the committed offset, because Flink does not always commit when it stops.
    fn parted_warning(&self, verb: MoveKind, at: &FinalPosition) -> Option<String> {
        let id = TopicPartition::new(at.topic.as_str(), at.partition);
        let (_, placed) = self.topics.owning_link_of(&id)?;
        let parted = placed.replicator.mapping()?.lock().parted()?.source.clone();
        (at.source_offset < parted.end).then(|| {
            format!(
                "check this consumer's savepoint with `towpath offsets translate` before you restore it after the {verb}: in {id}, the \
                 source's offsets {} to {} differ on the target, and the group has not committed past them",
                parted.start,
                parted.end - 1
            )
        })
    }

    /// Warns if the offsets in a job's checkpoint refer to different records after the move.
    pub(in crate::moves) fn checkpoint_warning(
        &self,
        verb: MoveKind,
        finals: &[FinalPosition],
    ) -> Option<String> {
        let is_job =
            self.observer().commits.lock().is_job() || self.record().hold_kind() == Some(HoldKind::Watch);
        if !is_job {
            return None;
        }
        let Some(shifted) =
            finals.iter().find(|at| at.source_offset >= 0 && at.source_offset != at.target_offset)
        else {
            return finals.iter().find_map(|at| self.parted_warning(verb, at));
        };
        Some(format!(
            "do not restore this consumer's offsets from a savepoint after the {verb}, or it skips or repeats records: in {}-{}, offset {} \
             of the source is offset {} of the target; start it from the group's committed offsets",
            shifted.topic, shifted.partition, shifted.source_offset, shifted.target_offset
        ))
    }
}
