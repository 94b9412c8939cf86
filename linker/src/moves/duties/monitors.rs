//! Lets lag monitors and autoscalers read a held group's offsets on the bundled broker. The exception is a
//! group that uses `assign()`, because only a held OffsetFetch request keeps its consumers from starting.

use towpath_linker_groups::members::Members;

use crate::moves::group::LinkedGroup;

impl LinkedGroup {
    /// Updates the broker's setting, whose current value is `is_served`. The offsets must have been synced.
    pub(super) async fn serve_monitors(&self, at_source: &Members, is_served: bool) {
        let Some(uses_assign) = self.uses_assign(at_source) else { return };
        let serves = !uses_assign;
        if serves != is_served
            && let Err(error) = self.target.serve_offsets(serves).await
        {
            tracing::info!(
                group = self.name(),
                error = error.one_line(),
                "cannot set whether monitors get offsets; retrying"
            );
        }
    }

    /// Whether the group's consumers use `assign()`; `None` if that is unknown.
    fn uses_assign(&self, at_source: &Members) -> Option<bool> {
        let may_have_moved = self.record().attempt > 0;
        let observer = self.observer();
        let commits = observer.commits.lock();
        // Before a move, a member on the target may be a console consumer that somebody has tried with the
        // group ID of a job.
        let had_members = if may_have_moved { commits.had_members } else { commits.had_source_members };
        if had_members || !at_source.live.is_empty() {
            return Some(false);
        }
        // A group gets its protocol type from its first member, and keeps it while it is empty.
        if commits.had_advances || (at_source.exists() && at_source.protocol_type.is_empty()) {
            return Some(true);
        }
        // After a move, that member may have been the holder.
        if may_have_moved { None } else { Some(false) }
    }
}
