//! Copies the tasks of a Kafka Streams application from its active side to its held side, where they run as
//! standby tasks.

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::members;
use towpath_plans::transition::{GroupMove, GroupState};
use towpath_wire::consumer::streams::Task;

use crate::moves::group::LinkedGroup;

impl LinkedGroup {
    /// The held instances keep their tasks while the active side is stopped or rebalancing.
    pub(super) async fn sync_standby_tasks(&self, record: &GroupMove) -> Result<(), LinkerError> {
        let active = match record.state {
            GroupState::OnSource if self.group.is_streams() => Side::Source,
            GroupState::OnTarget if self.group.is_streams() => Side::Target,
            _ => return Ok(()),
        };
        let seen = members::describe_group(self.link.mirror.client(active), active, self.name(), &[]).await?;
        // A task that moves between two threads is unassigned for one generation.
        let is_revoking =
            seen.live.iter().any(|member| member.claimed.iter().any(|id| !member.assigned.contains(id)));
        if seen.is_rebalancing() || is_revoking {
            return Ok(());
        }
        let threads = seen.live.into_iter().filter_map(|member| member.streams);
        let mut tasks: Vec<Task> = threads.flat_map(|thread| thread.active_tasks).collect();
        if tasks.is_empty() {
            return Ok(());
        }
        tasks.sort_unstable();
        // Both sides get them, so that the active instances become standbys as soon as a move has stopped
        // them.
        self.source.set_standby_tasks(tasks.clone());
        self.target.set_standby_tasks(tasks).await
    }
}
