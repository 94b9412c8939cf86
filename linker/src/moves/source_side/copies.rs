//! The source's part of [`towpath_plans::offset_copies`], while the group is on the target.

use towpath_linker_groups::positions::Committed;
use towpath_plans::transition::{FenceHold, Position};

use super::SourceSide;

/// The copies on the source directly before a commit, which would hide that they had been deleted.
pub struct CopiesRead {
    pub found: Vec<Position>,
    /// The last commit that the source had acknowledged; empty if that is unknown.
    pub written: Vec<Position>,
}

impl SourceSide {
    pub(super) fn remember_copies(&self, found: &[Position]) {
        let written = self.acknowledged();
        self.memory.lock().copies_read = Some(CopiesRead { found: found.to_vec(), written });
    }

    /// The offsets that the source has acknowledged last; empty if that is unknown.
    pub fn acknowledged(&self) -> Vec<Position> {
        self.memory.lock().acknowledged.clone().unwrap_or_default()
    }

    /// What [`SourceSide::commit_back`] has read since the last call.
    pub fn take_copies_read(&self) -> Option<CopiesRead> {
        self.memory.lock().copies_read.take()
    }

    /// Makes the next [`SourceSide::commit_back`] commit, even if the group has not advanced.
    pub fn doubt_copies(&self) {
        self.memory.lock().acknowledged = None;
    }

    /// Commits offsets that the source has just returned. They do not change, so this needs neither the journal
    /// nor the target. After a failure, the ordinary commit is repeated, which reports a lasting error.
    pub async fn refresh_copies(&self, hold: &FenceHold, copies: &Committed) {
        if let Err(error) = self.at_source.commit(hold, copies).await {
            tracing::info!(
                group = self.group.name,
                error = error.one_line(),
                "cannot refresh the committed offsets on the source"
            );
            self.doubt_copies();
        }
    }
}
