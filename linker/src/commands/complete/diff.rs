//! The last comparison of both sides before a family is completed, and the record of what it did not cover.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_api::outcome::DiffReport;
use towpath_linker_base::error::LinkerError;
use towpath_linker_groups::positions::ends;
use towpath_plans::Side;
use towpath_plans::evidence::{Body, UncomparedRange};
use towpath_plans::gates::{Risk, Verdict};
use towpath_plans::model::format_count;
use towpath_plans::transition::LinkState;
use towpath_wire::client::TopicPartition;

use super::checks::Checks;

type Ends = BTreeMap<TopicPartition, i64>;

/// The write-back counts as stopped if it makes no progress for this long. An ACL that denies Write to every
/// principal stops it.
const WRITE_BACK_STALL: Duration = Duration::from_secs(3);

impl Checks<'_> {
    /// A mirror that is paused or halted does not reach the end.
    pub(super) fn mirror_runs(&self) -> Result<(), LinkerError> {
        let (record, family) = (self.running.record(), self.running.link.family());
        let changed_topic = self.running.link.topic_sync.known_changed_topic();
        let (cause, fix) = match (&record.state, changed_topic, record.halts.first()) {
            (LinkState::Paused { .. }, _, _) => {
                (format!("family {family} is paused"), format!("towpath resume {family}"))
            }
            (_, Some(changed), _) => (changed.reason, changed.fix),
            (_, _, Some(halt)) => {
                (format!("{}-{} has halted: {}", halt.topic, halt.partition, halt.reason), halt.fix.clone())
            }
            _ => return Ok(()),
        };
        Err(not_comparable(&cause, &fix))
    }

    pub(super) async fn all_partitions_mirrored(&self) -> Result<(), LinkerError> {
        self.running.link.topic_sync.check_new_partitions().await.map_err(|error| {
            let (cause, fix) = error.message_and_fix();
            not_comparable(&cause, &fix)
        })
    }

    pub(super) fn no_differences(&self, report: &DiffReport) -> Result<(), LinkerError> {
        match report.differences {
            0 => Ok(()),
            count => Err(not_verified(
                format!("the diff found {} between source and target", format_count(count, "difference")),
                &format!("list the records with `towpath diff {}`", self.running.link.family()),
            )),
        }
    }

    /// Compares both sides up to the target's current end offsets, and returns the entries for the evidence.
    /// Records that were produced to the target and are not written back do not block: the target has them,
    /// and nothing returns to the source. With `unmirrored`, the verdict cannot be a pass.
    ///
    /// # Errors
    /// The sides differ or the comparison did not reach the end, and the caller has not accepted that.
    pub async fn compare(&self, unmirrored: Option<LinkerError>) -> Result<Vec<Body>, LinkerError> {
        let link = &self.running.link;
        let ids: Vec<TopicPartition> =
            link.mirror.partitions().iter().map(|placed| placed.replicator.id.clone()).collect();
        let ends_ms = link.env.now_ms();
        let target_ends = ends(&link.target.client, Side::Target, &ids).await?;
        let written_back = self.written_back(&target_ends).await;
        let source_ends = link.translator.source_ends(written_back.clone());
        let mut evidence = Vec::new();
        let knows_all_partitions = unmirrored.is_none();
        let compared = match unmirrored {
            Some(error) => Err(error),
            None => self.compare_through(&source_ends, ends_ms).await,
        };
        match compared {
            Ok(()) => {}
            Err(error) if self.request.allows(Risk::Diff) => {
                self.running.diff.try_write_evidence().await;
                // Without this entry, an earlier verdict would count for the whole migration.
                let mut result = self.running.diff.evidence(&source_ends);
                if let Body::DiffVerdict { verdict, .. } = &mut result {
                    *verdict = Verdict::Inconclusive.max(*verdict);
                }
                let sentence =
                    format!("source and target were not verified to be equal: {}", error.problem().message);
                self.operation.step(None, &sentence);
                evidence.extend([result, Body::Noted { sentence }]);
            }
            Err(error @ LinkerError::Refused { .. }) => return Err(error),
            Err(error) => {
                let (cause, fix) = error.message_and_fix();
                return Err(not_comparable(&cause, &fix));
            }
        }
        // The report treats the ranges of `ComparisonEnded` as everything that was not compared.
        if !knows_all_partitions {
            return Ok(evidence);
        }
        let mut ranges = uncompared(&self.running.diff.report(), &source_ends);
        for ((id, from), to) in written_back.iter().zip(target_ends.values()) {
            let reason = "produced to the target and not written back to the source";
            ranges.extend(range(id, Side::Target, *from..*to, reason));
        }
        if !ranges.is_empty() {
            let offsets = format_count(ranges.iter().map(UncomparedRange::offsets).sum::<u64>(), "offset");
            self.operation
                .step(None, format!("{offsets} were not compared; the evidence report lists the ranges"));
        }
        evidence.push(Body::ComparisonEnded { ends_ms, uncompared: ranges });
        Ok(evidence)
    }

    /// Waits while the write-back advances towards `ends`, and returns how far it has come, in offsets of the
    /// target.
    async fn written_back(&self, ends: &Ends) -> Ends {
        let link = &self.running.link;
        let reached = || -> Ends {
            let reached =
                |id| Some(link.mirror.partition(id)?.replicator.positions().mirrored_to(Side::Target));
            ends.iter().map(|(id, end)| (id.clone(), reached(id).unwrap_or(*end).min(*end))).collect()
        };
        loop {
            let before = reached();
            // A halted partition ends the wait with an error, which `mirror_runs` reports.
            let waited =
                tokio::time::timeout(WRITE_BACK_STALL, link.mirror.reached(Side::Target, ends)).await;
            let now = reached();
            if waited.is_ok() || now == before || self.operation.aborted().borrow().is_some() {
                return now;
            }
        }
    }

    async fn compare_through(&self, source_ends: &Ends, ends_ms: i64) -> Result<(), LinkerError> {
        self.mirror_runs()?;
        let report = self.running.diff.verify_through(source_ends, ends_ms, self.operation).await?;
        self.no_differences(&report)?;
        // The verdict does not decide: it is also inconclusive for empty topics, and for direct writes that
        // were accepted.
        for progress in &report.partitions {
            let id = TopicPartition::new(progress.topic.as_str(), progress.partition);
            let has_unproven = progress.offsets.is_some_and(|account| account.verdict() != Verdict::Pass);
            let is_short = source_ends.get(&id).is_some_and(|end| progress.through < *end);
            if is_short || (has_unproven && !self.request.allows(Risk::Strays)) {
                let fix =
                    format!("repeat the command when `towpath diff {}` passes", self.running.link.family());
                return Err(not_verified(format!("{id} was not compared up to its end offset"), &fix));
            }
        }
        Ok(())
    }
}

/// The ranges of the source before `ends` that the diff has skipped or has not reached.
fn uncompared(report: &DiffReport, ends: &Ends) -> Vec<UncomparedRange> {
    let mut ranges = Vec::new();
    for progress in &report.partitions {
        let id = TopicPartition::new(progress.topic.as_str(), progress.partition);
        for expired in &progress.expired {
            ranges.extend(range(
                &id,
                Side::Source,
                expired.from..expired.to,
                "deleted on one cluster before the diff read them",
            ));
        }
        let end = ends.get(&id).copied().unwrap_or(progress.through);
        ranges.extend(range(&id, Side::Source, progress.through..end, "the diff did not reach them"));
    }
    ranges
}

fn range(
    id: &TopicPartition,
    side: Side,
    offsets: std::ops::Range<i64>,
    reason: &str,
) -> Option<UncomparedRange> {
    (!offsets.is_empty()).then(|| UncomparedRange {
        topic: id.topic.clone(),
        partition: id.partition,
        side,
        from: offsets.start,
        to: offsets.end,
        reason: reason.into(),
    })
}

fn not_comparable(cause: &str, fix: &str) -> LinkerError {
    not_verified(format!("the clusters cannot be compared up to their end offsets: {cause}"), fix)
}

fn not_verified(problem: String, fix: &str) -> LinkerError {
    LinkerError::overridable(
        Risk::Diff,
        problem,
        format!("{fix}; or pass --accept diff to accept that the clusters may differ"),
    )
}
