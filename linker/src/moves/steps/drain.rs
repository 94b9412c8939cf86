//! Waiting until the side that a group enters holds all that the side it leaves had at the fence moment, and until
//! the diff has compared it.

use std::collections::{BTreeMap, BTreeSet};

use towpath_plans::model::{GroupPlan, format_count};
use towpath_plans::transition::{GroupMove, Verb};
use towpath_wire::client::TopicPartition;

use crate::diff::TailReport;
use crate::error::{LinkerError, Side};
use crate::groups::positions::ends;
use crate::link::Link;
use crate::mirror::Mirror;
use crate::moves::group::carriers::{Carrier, Ends, Topics};
use crate::moves::run::Run;
use crate::moves::source_side::LOOK_AGAIN;

/// The drain of what one group reads and writes.
pub(super) struct Drain<'a> {
    pub link: &'a Link,
    pub group: &'a GroupPlan,
    pub topics: &'a Topics,
}

impl Drain<'_> {
    /// Waits until the other side has everything up to the fence, and the diff has compared it.
    ///
    /// # Errors
    /// A side cannot be asked, or the sides differ at a cutover.
    pub async fn finish(
        &self,
        run: &mut Run,
        record: &GroupMove,
        topics: &[String],
    ) -> Result<(), LinkerError> {
        let partitions = self.topics.moving(topics, record)?;
        self.drain_strays(record, &partitions).await?;
        match record.verb {
            Some(Verb::Rollback) => self.drain_back(run, &partitions).await,
            _ => self.drain_forward(run, &partitions).await,
        }
    }

    /// While producers write on both sides: what the application has read and written on the side that it leaves comes to the other one first.
    async fn drain_strays(&self, record: &GroupMove, read: &[TopicPartition]) -> Result<(), LinkerError> {
        let side = if record.verb == Some(Verb::Rollback) { Side::Target } else { Side::Source };
        for Carrier { link, .. } in
            self.topics.carriers().into_iter().filter(|carrier| carrier.link.mirrors_both_ways())
        {
            let ids = link.mirror.partitions().into_iter().map(|placed| placed.replicator.id.clone());
            let ids: Vec<TopicPartition> =
                ids.filter(|id| self.group.writes.contains(&id.topic) || read.contains(id)).collect();
            let ends = ends(link.mirror.client(side), side, &ids).await?;
            link.mirror.look_at_tails().await?;
            link.mirror.reached(side, &ends).await?;
            // Again while a transaction is open before them.
            while link
                .mirror
                .strays_waiting()
                .iter()
                .any(|(id, at, offsets)| *at == side && ends.get(id).is_some_and(|end| offsets.start < *end))
            {
                if link.mirror.copy_strays().await? == 0 {
                    link.env.sleep(LOOK_AGAIN).await;
                }
            }
        }
        Ok(())
    }

    /// The mirror's end comes up to the source's high watermark of now, which is behind the fence.
    async fn drain_forward(&self, run: &mut Run, partitions: &[TopicPartition]) -> Result<(), LinkerError> {
        let ends = ends(&self.link.source.client, Side::Source, partitions).await?;
        for (carrier, ends) in self.topics.by_carrier(&ends)? {
            mirrored(&carrier.link.mirror, Side::Source, &ends).await?;
        }
        run.step("the mirror holds everything up to the fence");
        let report = self.close_tails(run, &ends).await?;
        if report.differing.is_empty() {
            run.step(compared_and_equal(report.records));
            return Ok(());
        }
        Err(LinkerError::refused(
            format!("the sides differ behind the fence: {}", differing(&report)),
            format!(
                "look at `towpath diff {}`; a mirror that differs must not be moved to",
                self.families_of(&report).join("` and `towpath diff ")
            ),
        ))
    }

    /// Lets each diff close its tail, all at once, and notes what it says. They run to their end even when the move no
    /// longer waits for them: the diff goes on behind it.
    async fn close_tails(&self, run: &mut Run, ends: &Ends) -> Result<TailReport, LinkerError> {
        let begin = |(carrier, ends): (Carrier, Ends)| {
            let (diff, through) = (carrier.diff.clone(), ends.clone());
            (carrier, ends, tokio::spawn(async move { diff.close_tail(&through).await }))
        };
        let closing: Vec<_> = self.topics.by_carrier(ends)?.into_iter().map(begin).collect();
        let mut whole = Ok(TailReport { differing: BTreeMap::new(), records: 0 });
        for (carrier, ends, closing) in closing {
            let closed = closing.await;
            let closed =
                closed.unwrap_or_else(|error| Err(LinkerError::Bug(format!("closing the tail: {error}"))));
            run.add_evidence([carrier.diff.evidence(&ends)]);
            whole = whole.and_then(|mut whole: TailReport| {
                let report = closed?;
                whole.differing.extend(report.differing);
                whole.records += report.records;
                Ok(whole)
            });
        }
        whole
    }

    /// The families whose links carry what differs.
    fn families_of(&self, report: &TailReport) -> Vec<String> {
        let mirrored = self.topics.mirrored();
        let families: BTreeSet<String> =
            report.differing.keys().filter_map(|id| mirrored.get(&id.topic).cloned()).collect();
        families.into_iter().collect()
    }

    /// The source has always held what was mirrored from it, and is waited for where the link writes as a producer. A
    /// rollback is always allowed: what the comparison finds is told and does not stop it.
    async fn drain_back(&self, run: &mut Run, partitions: &[TopicPartition]) -> Result<(), LinkerError> {
        let mut at_target = ends(&self.link.target.client, Side::Target, partitions).await?;
        for (carrier, ends) in self.topics.by_carrier(&at_target)? {
            if carrier.link.mirror.produces() {
                mirrored(&carrier.link.mirror, Side::Target, &ends).await?;
            }
            at_target.extend(carrier.link.translator.source_ends(ends));
        }
        let at_source = ends(&self.link.source.client, Side::Source, partitions).await?;
        for (id, end) in &at_target {
            let held = at_source.get(id).copied().unwrap_or(0);
            if held < *end {
                run.add_alarms([format!(
                    "{id}: the target ends at offset {end}, the source already at {held}"
                )]);
            }
        }
        let closed = self.close_tails(run, &at_target).await;
        match closed {
            Ok(report) if report.differing.is_empty() => {
                run.step(compared_and_equal(report.records));
            }
            Ok(report) => run.add_alarms([format!("the sides differ: {}", differing(&report))]),
            Err(error) => run.add_alarms([format!("the tail was not compared: {}", error.one_line())]),
        }
        Ok(())
    }
}

/// Resolves when the other side holds all that `side` has before `ends`.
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
    format!("the tail is compared and equal: {}", format_count(records, "record"))
}
