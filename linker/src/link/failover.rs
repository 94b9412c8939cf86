//! What a running link knows about its latest failover.

use std::collections::BTreeSet;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::failover::partition_of;
use towpath_plans::alarms::FixAction;
use towpath_plans::failover::{Failover, Tail};
use towpath_plans::gates::Risk;
use towpath_wire::client::TopicPartition;

use super::Link;

pub(crate) struct UncopiedTail {
    pub id: TopicPartition,
    pub tail: Tail,
}

impl Link {
    pub(crate) fn failover(&self) -> Option<Failover> {
        self.journal.with(|recorded| recorded.families.get(self.family())?.failover.clone())
    }

    /// According to the offset maps. Empty until the tails are counted. If the source has returned without mirrored
    /// records, that partition is left to the watch after the completion.
    pub(crate) fn uncopied_tails(&self) -> Vec<UncopiedTail> {
        let Some(failover) = self.failover() else { return Vec::new() };
        let mut waiting = BTreeSet::new();
        for (id, side, offsets) in self.mirror.strays_waiting() {
            if side == Side::Source
                && self.mirror.is_in_tail(&id, side, offsets.start)
                && self.mirror.lost_at_return(&id).is_none()
            {
                waiting.insert(id);
            }
        }
        let mut uncopied = Vec::new();
        for boundary in failover.boundaries {
            if let (Some(id), Some(tail)) = (waiting.take(&partition_of(&boundary)), boundary.tail) {
                uncopied.push(UncopiedTail { id, tail });
            }
        }
        uncopied
    }

    /// The partitions in which the source has returned without some mirrored records.
    pub(crate) fn shortened_partitions(&self) -> Vec<TopicPartition> {
        let boundaries = self.failover().into_iter().flat_map(|failover| failover.boundaries);
        let ids = boundaries.map(|boundary| partition_of(&boundary));
        ids.filter(|id| self.mirror.lost_at_return(id).is_some()).collect()
    }

    /// # Errors
    /// The family has failed over, and its write-back has not begun.
    pub(crate) fn check_not_suspended(&self) -> Result<(), LinkerError> {
        if !self.mirror.is_suspended() {
            return Ok(());
        }
        let family = self.family();
        Err(LinkerError::refused(
            format!(
                "family {family} has failed over, and its groups are not held on {} yet",
                self.source.name
            ),
            format!("wait until `towpath status {family}` shows the tail, then retry"),
        ))
    }
}

/// The source has state or output from both runs of the application, so the application cannot return there.
pub(crate) fn recomputed_tail_error(family: &str, group: &str, topic: &str) -> LinkerError {
    LinkerError::refused(
        format!("the source has a tail of {topic} that {group} has computed again after the failover"),
        format!(
            "keep {group} on the target with `{}`; to return, delete the family's topics on the source afterwards, and \
             migrate them back with the clusters swapped: see docs/guides/disaster-recovery.md#applications-with-state",
            FixAction::Complete.of(family).accepting(Risk::Strays)
        ),
    )
}
