//! Delays the commit of an application's offsets on the source until they are a consistent cut there.
//! Otherwise a rollback without the target would skip input whose results are lost.
//!
//! The source must have everything that the application had written when it committed these offsets. That
//! includes the records in its repartition topics that it had not consumed yet. If Kafka Streams deletes such
//! a record before the link has read it, the record's results belong to a later cut, so the offsets are
//! discarded. Records after the cut may be missing: their input is redelivered.

use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::ends;
use towpath_wire::client::TopicPartition;
use towpath_wire::private::LinkGroupState;

use super::SourceSide;
use crate::moves::group::owning_links::{Ends, OwningLink};

/// After this time the offsets wait for a later round, because a transaction may stay open for minutes.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A longer delay fails the sync, which raises its alarm.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Offsets of a group that are not committed on the source yet.
pub(super) struct Delayed {
    /// `None` if the last cut was discarded.
    cut: Option<Cut>,
    /// On the monotonic clock.
    since: Duration,
}

/// A group's committed offsets on the target, and the end offsets of its output just afterwards.
struct Cut {
    state: LinkGroupState,
    /// Only the partitions that are not written back yet.
    output: Ends,
}

impl Cut {
    /// Whether the group had not consumed all records of the cut that lie before `offset`.
    fn needs_records_before(&self, id: &TopicPartition, offset: i64) -> bool {
        let committed =
            self.state.offsets.iter().find(|at| at.topic == id.topic && at.partition == id.partition);
        let committed = committed.map_or(0, |at| at.offset.max(0));
        self.output.get(id).is_some_and(|end| committed < offset.min(*end))
    }
}

impl SourceSide {
    /// Returns `latest` or an earlier state of the group, once its output has been written back.
    pub(super) async fn written_back(
        &self,
        latest: LinkGroupState,
    ) -> Result<Option<LinkGroupState>, LinkerError> {
        let mut written = self.topics.written_partitions(&self.group);
        written.retain(|id| {
            self.topics.owning_link_of(id).is_some_and(|(OwningLink { link, .. }, _)| {
                link.mirror.origin() == Side::Target || link.mirrors_both_ways()
            })
        });
        let earlier = self.memory.lock().delayed.take();
        if written.is_empty() {
            return Ok(Some(latest));
        }
        let Delayed { cut, since } = earlier.unwrap_or(Delayed { cut: None, since: self.link.env.elapsed() });
        let cut = match cut {
            Some(cut) => cut,
            None => {
                Cut { state: latest, output: ends(&self.link.target.client, Side::Target, &written).await? }
            }
        };
        let mut cut = self.await_output(cut).await?;
        if let Some(complete) = cut.take_if(|cut| cut.output.is_empty()) {
            return Ok(Some(complete.state));
        }
        self.memory.lock().delayed = Some(Delayed { cut, since });
        if self.link.env.elapsed() > since + DELAY_MAX {
            return Err(LinkerError::refused(
                "the group's output of a minute ago is not written back to the source yet",
                "check the link's lag, and the target for long transactions; for Kafka Streams, keep \
                 repartition.purge.interval.ms above that lag",
            ));
        }
        Ok(None)
    }

    /// Removes the partitions that are written back from the cut. `None` if the source can never have all of
    /// it.
    async fn await_output(&self, mut cut: Cut) -> Result<Option<Cut>, LinkerError> {
        for (OwningLink { link, .. }, ends) in self.topics.by_owning_link(&cut.output)? {
            if let Ok(reached) =
                tokio::time::timeout(WAIT_MAX, link.mirror.reached(Side::Target, &ends)).await
            {
                reached?;
            }
            for (id, end) in ends {
                let Some(replicator) = link.mirror.partition(&id).map(|placed| placed.replicator) else {
                    continue;
                };
                // In this order, because the mirror records a purge before it advances.
                let (written_back_to, purged_to) = (replicator.written_back_to(), replicator.purged_to());
                if cut.needs_records_before(&id, purged_to) {
                    tracing::info!(group = self.group.name, partition = %id, "waiting for offsets after the deleted repartition records");
                    return Ok(None);
                }
                if written_back_to >= end {
                    cut.output.remove(&id);
                }
            }
        }
        Ok(Some(cut))
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::private::GroupOffset;

    use super::*;

    #[test]
    fn a_cut_needs_only_the_records_between_its_committed_offset_and_its_end() {
        let id = TopicPartition::new("ranker-by-key-repartition", 1);
        for (committed, purged_to, is_needed) in
            [(Some(5), 5, false), (Some(5), 6, true), (Some(9), 20, false), (None, 0, false), (None, 1, true)]
        {
            let at = |offset| GroupOffset {
                topic: id.topic.clone(),
                partition: 1,
                offset,
                leader_epoch: -1,
                metadata: None,
            };
            let state =
                LinkGroupState { offsets: Vec::from_iter(committed.map(at)), ..LinkGroupState::default() };
            let cut = Cut { state, output: [(id.clone(), 9)].into() };
            assert_eq!(cut.needs_records_before(&id, purged_to), is_needed, "{committed:?} {purged_to}");
        }
    }
}
