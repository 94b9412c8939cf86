//! The end offsets that a verdict covers, on each side in its own numbering.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::LinkerError;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::run::Diff;
use crate::maps::Both;

pub(super) type BothEnds = BTreeMap<TopicPartition, Both<i64>>;

impl Diff {
    /// The counterparts of these source offsets, as far as the copy has them.
    pub(super) fn on_both_sides(&self, source_ends: &BTreeMap<TopicPartition, i64>) -> BothEnds {
        let both = |(id, &end): (&TopicPartition, &i64)| {
            let mut ends = Both { source: end, target: self.comparison.numbering.of(id).on_target(end) };
            if let Some(mirrored) = self.link.mirror.partition(id) {
                let positions = mirrored.replicator.positions();
                let copy = positions.direction.origin().other();
                ends[copy] = ends[copy].min(positions.copy().end);
            }
            (id.clone(), ends)
        };
        source_ends.iter().map(both).collect()
    }

    /// Like [`Diff::on_both_sides`], but extended to the copy's last stable offsets. The cluster reports
    /// them, so they include direct writes that the mirror has not noticed.
    ///
    /// # Errors
    /// The cluster that the link writes to does not respond.
    pub(super) async fn with_direct_writes(
        &self,
        source_ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BothEnds, LinkerError> {
        let mirror = &self.link.mirror;
        let mut ends = self.on_both_sides(source_ends);
        let running: Vec<TopicPartition> = ends.keys().filter(|id| self.is_running(id)).cloned().collect();
        if !mirror.produces() || running.is_empty() {
            return Ok(ends);
        }
        let copy = mirror.origin().other();
        for (id, stable) in
            offsets(mirror.client(copy), copy, &running, OffsetSpec::ReadCommittedLatest).await?
        {
            ends.entry(id).and_modify(|ends| ends[copy] = ends[copy].max(stable));
        }
        Ok(ends)
    }

    pub(super) fn is_running(&self, id: &TopicPartition) -> bool {
        self.link.mirror.partition(id).is_some_and(|mirrored| mirrored.replicator.halted().is_none())
    }

    /// The loaded partitions in which an offset before `ends` has no class yet.
    pub(super) fn unsettled(&self, ends: &BothEnds) -> Vec<TopicPartition> {
        let partitions = self.partitions.lock();
        let unsettled = ends.iter().filter(|(id, ends)| {
            partitions.get(id).is_some_and(|partition| !partition.checkpoint.tally.has_reached(**ends))
        });
        unsettled.map(|(id, _)| id.clone()).collect()
    }
}
