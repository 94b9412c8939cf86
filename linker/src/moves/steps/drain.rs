//! Waits until the group's new cluster has all records that its old cluster had when the group was fenced,
//! and until the diff has compared them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::{await_stable_in, ends};
use towpath_linker_groups::route::{TargetGroup, positions_of};
use towpath_linker_mirror::Mirror;
use towpath_linker_mirror::diff::TailReport;
use towpath_plans::model::{GroupPlan, Uncommitted, format_count};
use towpath_plans::transition::{GroupMove, MoveKind};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::redelivery::HighWatermarks;
use crate::link::Link;
use crate::link::topics::new_partitions::NEW_PARTITIONS_WAIT_MAX;
use crate::moves::group::owning_links::{Ends, OwningLink, Topics};
use crate::moves::run::Run;
use crate::moves::source_side::POLL_INTERVAL;

/// The drain of what one group reads and writes.
pub(super) struct Drain<'a> {
    pub link: &'a Link,
    pub target: &'a TargetGroup,
    pub group: &'a GroupPlan,
    pub topics: &'a Topics,
    /// The end offsets of the application's output, if it must be mirrored before the group resumes.
    pub outputs: Ends,
}

/// The end offsets on the side that a stopped group leaves.
struct StopOffsets {
    high_watermarks: HighWatermarks,
    /// See [`Drain::required_ends`].
    required: Ends,
}

/// What a drain waits for.
#[derive(Clone, Copy)]
pub(super) enum DrainScope {
    /// See [`Drain::finish`].
    MirrorAndDiff,
    /// See [`Drain::await_mirror`].
    Mirror,
}

impl Drain<'_> {
    /// Drains all partitions of the stopped group, including those that were added since its gates. The clusters
    /// are queried concurrently with the drain, which is repeated only if it has missed a partition.
    ///
    /// # Errors
    /// As [`Drain::finish`]. A cutover also fails unless every partition is known to be mirrored.
    pub async fn all_partitions(
        &self,
        run: &mut Run,
        record: &GroupMove,
        topics: &[String],
        scope: DrainScope,
    ) -> Result<HighWatermarks, LinkerError> {
        let is_rollback = record.verb == Some(MoveKind::Rollback);
        // A rollback proceeds without a partition that is not mirrored.
        let wait_max = if is_rollback {
            NEW_PARTITIONS_WAIT_MAX.min(self.optional_wait_max())
        } else {
            NEW_PARTITIONS_WAIT_MAX
        };
        let check = async {
            let listing = self.topics.await_new_partitions(topics, wait_max).boxed();
            if !is_rollback {
                return Ok(listing.await);
            }
            // The Metadata request can go to a stalled broker that the drain does not need.
            let timed_out =
                LinkerError::refused("a cluster did not list its partitions in time", "check its brokers");
            Ok(tokio::time::timeout(2 * wait_max, listing).await.unwrap_or(Err(timed_out)))
        };
        let (drained, unmirrored) =
            tokio::try_join!(self.mirrored_partitions(run, record, topics, scope), check)?;
        match unmirrored {
            Ok(None) => {}
            Ok(Some(partition)) if is_rollback => {
                run.add_alarms([format!("{}, so it has no final offset", partition.reason)]);
            }
            Ok(Some(partition)) => return Err(LinkerError::refused(partition.reason, partition.fix)),
            Err(error) if is_rollback => {
                run.step(format!("warning: cannot check for new partitions: {}", error.one_line()));
            }
            Err(error) => return Err(error),
        }
        if self.topics.moving(topics, record)?.iter().all(|id| drained.contains_key(id)) {
            return Ok(drained);
        }
        run.step("partitions were added during the move, and are drained too");
        self.mirrored_partitions(run, record, topics, scope).await
    }

    /// Drains the partitions that the mirror has now.
    fn mirrored_partitions<'a>(
        &'a self,
        run: &'a mut Run,
        record: &'a GroupMove,
        topics: &'a [String],
        scope: DrainScope,
    ) -> BoxFuture<'a, Result<HighWatermarks, LinkerError>> {
        match scope {
            DrainScope::MirrorAndDiff => self.finish(run, record, topics).boxed(),
            DrainScope::Mirror => self.await_mirror(run, topics).boxed(),
        }
    }

    /// Waits until the other side has all records from before the fence, and the diff has compared them.
    /// Returns the high watermarks after the fence.
    ///
    /// # Errors
    /// A request to either cluster fails, or the diff finds a difference in a cutover.
    pub async fn finish(
        &self,
        run: &mut Run,
        record: &GroupMove,
        topics: &[String],
    ) -> Result<HighWatermarks, LinkerError> {
        let side = if record.verb == Some(MoveKind::Rollback) { Side::Target } else { Side::Source };
        let changelogs = if side == Side::Source { self.topics.changelogs(self.group) } else { Vec::new() };
        let partitions = self.topics.moving(&[topics, &changelogs].concat(), record)?;
        let mut ends = self.outputs.clone();
        let at_stop = self.required_ends(run, side, &partitions).await?;
        ends.extend(at_stop.required);
        self.drain_direct_writes(side, &ends).await?;
        match side {
            Side::Source => {
                self.drain_one_way_outputs().boxed().await?;
                self.drain_forward(run, &ends).await?;
            }
            Side::Target => self.drain_back(run, ends).await?,
        }
        Ok(at_stop.high_watermarks)
    }

    /// The drain of an adoption. The diff ran before the fence, so this waits only until the final offsets
    /// can be translated.
    pub async fn await_mirror(
        &self,
        run: &mut Run,
        topics: &[String],
    ) -> Result<HighWatermarks, LinkerError> {
        let at_stop = self.required_ends(run, Side::Source, &self.topics.partitions_of(topics)?).await?;
        for (owning_link, ends) in self.topics.by_owning_link(&at_stop.required)? {
            owning_link.link.mirror.reached(Side::Source, &ends).await?;
        }
        Ok(at_stop.high_watermarks)
    }

    /// The offsets of `side` up to which the other side must have the records before the group resumes there.
    ///
    /// That is the high watermark, except where the link writes as a producer. The link then mirrors a
    /// transaction only after its end, and a producer may always have one open. So the drain ends at the last
    /// stable offset, unless the group resumes after it.
    async fn required_ends(
        &self,
        run: &mut Run,
        side: Side,
        partitions: &[TopicPartition],
    ) -> Result<StopOffsets, LinkerError> {
        let client = self.link.mirror.client(side);
        let is_produced = |id: &&TopicPartition| {
            self.topics.owning_link_of(id).is_some_and(|(owning_link, _)| owning_link.link.mirror.produces())
        };
        let produced: Vec<TopicPartition> = partitions.iter().filter(is_produced).cloned().collect();
        if produced.is_empty() {
            let high_watermarks = ends(client, side, partitions).await?;
            return Ok(StopOffsets { required: high_watermarks.clone(), high_watermarks });
        }
        let (high_watermarks, mut stable) = tokio::try_join!(
            ends(client, side, partitions),
            offsets(client, side, &produced, OffsetSpec::ReadCommittedLatest)
        )?;
        let mut required = high_watermarks.clone();
        stable.retain(|id, stable| required.get(id).is_some_and(|end| *stable < *end));
        if stable.is_empty() {
            return Ok(StopOffsets { high_watermarks, required });
        }
        let committed = self.committed(side, partitions).await?;
        let starts_at_end = side == Side::Source && self.group.uncommitted == Uncommitted::Latest;
        let mut awaited = Vec::new();
        for (id, end) in &mut required {
            let Some(&stable) = stable.get(id) else { continue };
            let committed = committed.get(id).copied().filter(|offset| *offset >= 0);
            let resumes_at = committed.unwrap_or(if starts_at_end { *end } else { stable });
            *end = resumes_at.clamp(stable, *end);
            if *end > stable {
                awaited.push(format!("{id} (open at offset {stable}, the group resumes at {resumes_at})"));
            }
        }
        if let Some(first) = awaited.first() {
            run.step(format!(
                "waiting for open transactions in {}, first {first}; pause_max must exceed their duration unless the \
                 consumers use isolation.level=read_committed",
                format_count(awaited.len(), "partition")
            ));
        }
        Ok(StopOffsets { high_watermarks, required })
    }

    async fn committed(&self, side: Side, partitions: &[TopicPartition]) -> Result<Ends, LinkerError> {
        // The bundled broker does not respond to OffsetFetch while the group is draining.
        if side == Side::Target && self.link.mirror.features.routes_groups {
            let committed = positions_of(&Box::pin(self.target.describe()).await?).into_iter();
            return Ok(committed
                .map(|at| (TopicPartition::new(at.topic, at.partition), at.offset))
                .collect());
        }
        let committed = await_stable_in(self.link.mirror.client(side), &self.group.name, partitions).await;
        let committed =
            committed.map_err(|error| if side == Side::Target { error.at_target() } else { error })?;
        Ok(committed.into_iter().map(|(id, at)| (id, at.offset)).collect())
    }

    /// While producers write on both sides, copies the application's input and output from the side that it
    /// leaves, including direct writes.
    async fn drain_direct_writes(&self, side: Side, read: &Ends) -> Result<(), LinkerError> {
        let mut mappings = Vec::new();
        for OwningLink { link, .. } in
            self.topics.owning_links().into_iter().filter(|owning_link| owning_link.link.mirrors_both_ways())
        {
            let ids = link.mirror.partitions().into_iter().map(|placed| placed.replicator.id.clone());
            let (written, others): (Vec<_>, Vec<_>) = ids.partition(|id| self.group.is_writer_of(&id.topic));
            // The application's output may lie after another producer's open transaction.
            let mut ends = ends(link.mirror.client(side), side, &written).await?;
            ends.extend(others.into_iter().filter_map(|id| read.get(&id).map(|end| (id, *end))));
            link.mirror.check_tails().await?;
            link.mirror.reached(side, &ends).await?;
            // Retry, because an earlier open transaction can delay the copy of direct writes.
            while link
                .mirror
                .strays_waiting()
                .iter()
                .any(|(id, at, offsets)| *at == side && ends.get(id).is_some_and(|end| offsets.start < *end))
            {
                if link.mirror.copy_strays().await? == 0 {
                    link.env.sleep(POLL_INTERVAL).await;
                }
            }
            if side != link.mirror.origin() {
                mappings.push(async move { map_copies(&link, side, &ends).await }.boxed());
            }
        }
        // Without this wait, the move redelivers records and reports that, so a failure is no error.
        let _ = tokio::time::timeout(self.optional_wait_max(), join_all(mappings)).await;
        Ok(())
    }

    /// Keeps the order of an application that moves to a Kafka target before the producers of its output.
    async fn drain_one_way_outputs(&self) -> Result<(), LinkerError> {
        let written = self.topics.partitions_of(&self.topics.one_way_outputs(self.group))?;
        if written.is_empty() {
            return Ok(());
        }
        // The output may lie after another producer's open transaction.
        let ends = ends(&self.link.source.client, Side::Source, &written).await?;
        for (owning_link, ends) in self.topics.by_owning_link(&ends)? {
            mirrored(&owning_link.link.mirror, Side::Source, &ends).await?;
        }
        Ok(())
    }

    /// Limits a wait without which the move can proceed, so that it does not use up `pause_max`.
    fn optional_wait_max(&self) -> Duration {
        Duration::from_millis(self.target.pause_limit.ms() / 4)
    }

    /// Waits for the mirror and the diff to reach `ends`, which were listed on the source after the fence.
    async fn drain_forward(&self, run: &mut Run, ends: &Ends) -> Result<(), LinkerError> {
        for (owning_link, ends) in self.topics.by_owning_link(ends)? {
            mirrored(&owning_link.link.mirror, Side::Source, &ends).await?;
        }
        run.step("all records up to the fence are mirrored");
        let report = self.close_tails(run, ends).await?;
        if report.differing.is_empty() {
            run.step(compared_and_equal(report.records));
            return Ok(());
        }
        Err(LinkerError::refused(
            format!("source and target differ in the last records before the fence: {}", differing(&report)),
            format!(
                "inspect the differences with `towpath diff {}`; do not cut over while the clusters differ",
                self.families_of(&report).join("` and `towpath diff ")
            ),
        ))
    }

    /// Has each link's diff compare its remaining records concurrently, and adds the results to the evidence.
    /// The comparisons finish even if the move is interrupted, because each diff continues from their end.
    async fn close_tails(&self, run: &mut Run, ends: &Ends) -> Result<TailReport, LinkerError> {
        let begin = |(owning_link, ends): (OwningLink, Ends)| {
            let (diff, through) = (owning_link.diff.clone(), ends.clone());
            (owning_link, ends, tokio::spawn(async move { diff.close_tail(&through).await }))
        };
        let closing: Vec<_> = self.topics.by_owning_link(ends)?.into_iter().map(begin).collect();
        let mut whole = Ok(TailReport { differing: BTreeMap::new(), records: 0 });
        for (owning_link, ends, closing) in closing {
            let closed = closing.await;
            let closed = closed.unwrap_or_else(|error| {
                Err(LinkerError::Bug(format!("comparing the remaining records: {error}")))
            });
            run.add_evidence([owning_link.diff.evidence(&ends)]);
            whole = whole.and_then(|mut whole: TailReport| {
                let report = closed?;
                whole.differing.extend(report.differing);
                whole.records += report.records;
                Ok(whole)
            });
        }
        whole
    }

    /// The families that own the differing partitions.
    fn families_of(&self, report: &TailReport) -> Vec<String> {
        let mirrored = self.topics.mirrored();
        let families: BTreeSet<String> =
            report.differing.keys().filter_map(|id| mirrored.get(&id.topic).cloned()).collect();
        families.into_iter().collect()
    }

    /// The drain of a rollback. The source already has the records that were mirrored from it, so this waits
    /// only where the link writes as a producer. A difference raises an alarm, but never blocks the rollback.
    async fn drain_back(&self, run: &mut Run, mut at_target: Ends) -> Result<(), LinkerError> {
        let partitions: Vec<TopicPartition> = at_target.keys().cloned().collect();
        for (owning_link, ends) in self.topics.by_owning_link(&at_target)? {
            if owning_link.link.mirror.produces() {
                mirrored(&owning_link.link.mirror, Side::Target, &ends).await?;
            }
            at_target.extend(owning_link.link.translator.source_ends(ends));
        }
        let at_source = ends(&self.link.source.client, Side::Source, &partitions).await?;
        for (id, end) in &at_target {
            let held = at_source.get(id).copied().unwrap_or(0);
            if held < *end {
                run.add_alarms([format!(
                    "{id}: the target ends at offset {end}, but the source already ends at {held}"
                )]);
            }
        }
        let closed = self.close_tails(run, &at_target).await;
        match closed {
            Ok(report) if report.differing.is_empty() => {
                run.step(compared_and_equal(report.records));
            }
            Ok(report) => run.add_alarms([format!("source and target differ: {}", differing(&report))]),
            Err(error) => {
                run.add_alarms([format!("the remaining records were not compared: {}", error.one_line())])
            }
        }
        Ok(())
    }
}

/// Waits until the mirror has read past the copies of `side`'s direct writes. Until then, the offset map cannot
/// exclude other records before the copies, and translates `ends` to earlier offsets.
async fn map_copies(link: &Link, side: Side, ends: &Ends) -> Result<(), LinkerError> {
    let inexact = ends.iter().filter(|(id, end)| link.translator.repeated(side, id, **end).is_some());
    let inexact: Vec<TopicPartition> = inexact.map(|(id, _)| id.clone()).collect();
    if inexact.is_empty() {
        return Ok(());
    }
    let origin = side.other();
    let stable =
        offsets(link.mirror.client(origin), origin, &inexact, OffsetSpec::ReadCommittedLatest).await?;
    link.mirror.reached(origin, &stable).await
}

/// Waits until the other side has all records of `side` before `ends`.
///
/// # Errors
/// A partition has halted, or the other side does not respond.
async fn mirrored(mirror: &Mirror, side: Side, ends: &Ends) -> Result<(), LinkerError> {
    // The diff does not read again what it has compared, so it would not notice records that were lost since.
    if side == mirror.origin() {
        mirror.check_for_loss(&Vec::from_iter(ends.keys().cloned())).await?;
    }
    mirror.reached(side, ends).await
}

fn differing(report: &TailReport) -> String {
    let each = report
        .differing
        .iter()
        .map(|(id, differences)| format!("{id} ({})", format_count(*differences, "difference")));
    each.collect::<Vec<_>>().join(", ")
}

fn compared_and_equal(records: u64) -> String {
    match records {
        0 => "no record was left to compare".to_owned(),
        _ => format!("compared the last {}, and found no difference", format_count(records, "record")),
    }
}
