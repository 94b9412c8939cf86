//! `towpath diff`: compares through the current high watermarks of the side that is written first, and writes
//! the verdict to evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use towpath_api::outcome::DiffReport;
use towpath_api::{Bottleneck, Progress};
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::Operation;
use towpath_plans::alarms::FixAction;
use towpath_plans::diff::DifferenceCounts;
use towpath_plans::evidence::Body;
use towpath_plans::gates::Verdict;
use towpath_plans::model::{format_count, format_large_count};
use towpath_plans::topics::identity::TopicPhase;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::ends::BothEnds;
use super::run::{Diff, report_of};
use super::state::{Checkpoint, Partition};
use crate::partition::replicator::HaltKind;

/// How long the mirror may stall before the verdict is based on the records mirrored so far.
const MIRROR_STALL_MAX: Duration = Duration::from_secs(30);
/// How often a verdict that waits for the mirror checks its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often progress is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// See [`Diff::verify`].
pub(super) async fn verify(
    diff: &Diff,
    from_start: bool,
    operation: &Operation,
) -> Result<DiffReport, LinkerError> {
    let ids: Vec<TopicPartition> =
        diff.link.mirror.partitions().into_iter().map(|mirrored| mirrored.replicator.id.clone()).collect();
    let listed_ms = diff.link.env.now_ms();
    let origin = diff.link.mirror.origin();
    let mut ends = offsets(diff.link.mirror.client(origin), origin, &ids, OffsetSpec::Latest).await?;
    if origin == Side::Target {
        // These records have source offsets only once they are written back. If that times out, the verdict
        // reports it.
        let _ = tokio::time::timeout(MIRROR_STALL_MAX, diff.link.mirror.reached(origin, &ends)).await;
        ends = diff.link.translator.source_ends(ends);
    } else {
        // ListOffsets names the topic, so it has returned the end of the new one.
        for mirrored in diff.link.mirror.partitions() {
            let replicator = &mirrored.replicator;
            if replicator.halt_kind() == Some(HaltKind::TopicRecreated) {
                ends.insert(replicator.id.clone(), replicator.positions().source_high_watermark);
            }
        }
    }
    if from_start {
        forget_compared(diff, &ids).await?;
    }
    verify_through(diff, &ends, listed_ms, operation).await
}

/// See [`Diff::verify_through`].
pub(super) async fn verify_through(
    diff: &Diff,
    ends: &BTreeMap<TopicPartition, i64>,
    listed_ms: i64,
    operation: &Operation,
) -> Result<DiffReport, LinkerError> {
    let stop = CancellationToken::new();
    let mut abort_reason = operation.aborted();
    let comparing = async {
        let both_ends = diff.with_direct_writes(ends).await?;
        compare_to_ends(diff, ends, &stop, operation).await?;
        Box::pin(compare_direct_writes(diff, ends, &both_ends, &stop, operation)).await?;
        Ok(both_ends)
    };
    let compared = tokio::select! {
        compared = comparing => compared,
        never = report_progress(diff, ends, operation) => match never {},
        reason = aborted(&mut abort_reason) => Err(LinkerError::refused(
            format!("aborted: {reason}; the progress of the diff is saved"),
            "run the diff again to continue",
        )),
    };
    operation.progress(None);
    stop.cancel();
    let both_ends = compared?;
    for (id, end) in ends {
        if let Some(partition) = diff.partitions.lock().get_mut(id) {
            partition.reached(*end, listed_ms);
        }
    }
    record_verdict(diff, ends, &both_ends, operation).await
}

async fn aborted(abort_reason: &mut tokio::sync::watch::Receiver<Option<String>>) -> String {
    let reason =
        abort_reason.wait_for(Option::is_some).await.map(|reason| reason.clone().unwrap_or_default());
    match reason {
        Ok(reason) => reason,
        // No caller is left that could abort it.
        Err(_) => std::future::pending().await,
    }
}

/// Forgets what was compared, here and in the cache; evidence keeps it.
async fn forget_compared(diff: &Diff, ids: &[TopicPartition]) -> Result<(), LinkerError> {
    let _comparing = diff.comparing.lock().await;
    let mut writing = diff.writing.lock().await;
    diff.write_ranges(&mut writing).await?;
    for id in ids {
        diff.cache.remove_note(&Checkpoint::key(diff.link.family(), id))?;
    }
    diff.partitions.lock().clear();
    Ok(())
}

/// Compares until every partition has reached its end, or the mirror makes no more progress.
async fn compare_to_ends(
    diff: &Diff,
    ends: &BTreeMap<TopicPartition, i64>,
    stop: &CancellationToken,
    operation: &Operation,
) -> Result<(), LinkerError> {
    let env = &diff.link.env;
    let mut progress = diff.link.mirror.progress();
    let mut progressed_at = env.elapsed();
    loop {
        progress.mark_unchanged();
        let more = diff.round(Some(ends), stop).await?;
        let uncompared = diff.uncompared_ranges(ends);
        let Some(first) = uncompared.first() else { return Ok(()) };
        if more {
            progressed_at = env.elapsed();
            continue;
        }
        // The wait needs a timeout: a mirror without lag reports no progress, even when the source's first
        // response makes its offsets known.
        if let Ok(changed) = tokio::time::timeout(POLL_INTERVAL, progress.changed()).await {
            // The mirror lives as long as the link.
            let _ = changed;
            // The progress of other partitions does not help a halted one.
            if uncompared.iter().any(|range| diff.is_running(&range.id)) {
                progressed_at = env.elapsed();
            }
        }
        // A mirror that waits for its turn has not stalled.
        let is_deferred =
            diff.catch_up().is_some_and(|catch_up| catch_up.limited_by == Some(Bottleneck::Budget));
        if is_deferred && uncompared.iter().any(|range| diff.is_running(&range.id)) {
            progressed_at = env.elapsed();
        }
        if env.elapsed() - progressed_at > MIRROR_STALL_MAX {
            let (count, seconds) = (format_count(uncompared.len(), "partition"), MIRROR_STALL_MAX.as_secs());
            operation.step(
                None,
                format!(
                    "not compared to the end: {count}; the mirror made no progress for {seconds} s; the first is {} \
                     at offset {} of {}",
                    first.id, first.from, first.to
                ),
            );
            return Ok(());
        }
    }
}

/// Compares until every offset before `both_ends` has a class, or the direct writes make no more progress.
async fn compare_direct_writes(
    diff: &Diff,
    ends: &BTreeMap<TopicPartition, i64>,
    both_ends: &BothEnds,
    stop: &CancellationToken,
    operation: &Operation,
) -> Result<(), LinkerError> {
    let env = &diff.link.env;
    let (mut last_progress, mut progressed_at) = (Vec::new(), env.elapsed());
    loop {
        // The verdict names these partitions, and waiting does not help them.
        let mut stuck: BTreeSet<TopicPartition> =
            diff.uncompared_ranges(ends).into_iter().map(|range| range.id).collect();
        stuck.extend(uncopied(diff).into_iter().map(|(id, _)| id));
        let mut awaited = diff.unsettled(both_ends);
        awaited.retain(|id| diff.is_running(id) && !stuck.contains(id));
        let Some(first) = awaited.first() else { return Ok(()) };
        let progress_of = |id: &TopicPartition| {
            let partitions = diff.partitions.lock();
            let (partition, ends) = (partitions.get(id)?, both_ends.get(id)?);
            let settled = partition.checkpoint.tally.settled;
            Some((
                settled.source.min(ends.source),
                settled.target.min(ends.target),
                partition.unmapped.offsets_read(),
            ))
        };
        let progress: Vec<_> = awaited.iter().map(progress_of).collect();
        if progress != last_progress {
            (last_progress, progressed_at) = (progress, env.elapsed());
        } else if env.elapsed() - progressed_at > MIRROR_STALL_MAX {
            let (count, seconds) = (format_count(awaited.len(), "partition"), MIRROR_STALL_MAX.as_secs());
            operation.step(None, format!("direct writes were not copied and compared within {seconds} s: {count}; the first is {first}"));
            return Ok(());
        } else {
            env.sleep(POLL_INTERVAL).await;
        }
        diff.round(Some(ends), stop).await?;
    }
}

async fn report_progress(
    diff: &Diff,
    ends: &BTreeMap<TopicPartition, i64>,
    operation: &Operation,
) -> Infallible {
    loop {
        let (mut done, mut total) = (0, 0);
        {
            let partitions = diff.partitions.lock();
            for (id, end) in ends {
                let progress = partitions.get(id).map(|partition| &partition.checkpoint.progress);
                let (from, through) = progress.map_or((0, 0), |progress| (progress.from, progress.through));
                total += end.saturating_sub(from).max(0) as u64;
                done += through.min(*end).saturating_sub(from).max(0) as u64;
            }
        }
        operation.progress(Some(Progress { what: "offsets compared".into(), done, total }));
        diff.link.env.sleep(PROGRESS_INTERVAL).await;
    }
}

/// The evidence entry for the comparison up to `ends`.
pub(super) fn entry(diff: &Diff, ends: &BTreeMap<TopicPartition, i64>, both_ends: &BothEnds) -> Body {
    let partitions = diff.partitions.lock();
    let included: Vec<&Partition> = ends.keys().filter_map(|id| partitions.get(id)).collect();
    let mut counts = DifferenceCounts::default();
    let mut workers = BTreeSet::new();
    for partition in &included {
        counts.merge(&partition.checkpoint.progress.counts);
        workers.extend(partition.checkpoint.workers.iter().map(|contribution| contribution.worker.clone()));
    }
    Body::DiffVerdict {
        verdict: report_of(&diff.link.plan, &partitions, ends, both_ends).verdict,
        partitions: both_ends
            .iter()
            .filter_map(|(id, ends)| Some(partitions.get(id)?.compared(*ends)))
            .collect(),
        counts,
        samples: included.iter().flat_map(|partition| partition.checkpoint.samples.clone()).collect(),
        workers: workers.into_iter().collect(),
    }
}

/// Computes the verdict, and records it in the evidence.
async fn record_verdict(
    diff: &Diff,
    ends: &BTreeMap<TopicPartition, i64>,
    both_ends: &BothEnds,
    operation: &Operation,
) -> Result<DiffReport, LinkerError> {
    // Between two rounds, so that the report and the entry have the same counts, and the last round's gaps
    // have their classes.
    let comparing = diff.comparing.lock().await;
    let mut report = report_of(&diff.link.plan, &diff.partitions.lock(), ends, both_ends);
    let mut body = entry(diff, ends, both_ends);
    drop(comparing);
    diff.write_evidence().await?;
    for inconclusive_reason in inconclusive_reasons(diff) {
        operation.step(None, inconclusive_reason);
        report.verdict = report.verdict.max(Verdict::Inconclusive);
    }
    if let Body::DiffVerdict { verdict, .. } = &mut body {
        *verdict = report.verdict;
    }
    diff.link.ledger.record_signed(Some(operation.view().request.actor), vec![body]).await?;
    let records = format_large_count(report.records, "record");
    operation.step(
        None,
        match report.verdict {
            Verdict::Pass if ends.is_empty() => "the family has no topics of its own".into(),
            Verdict::Pass => format!("{records} compared, all equal"),
            Verdict::Fail => format!("{} in {records}", format_count(report.differences, "difference")),
            Verdict::Inconclusive if report.records == 0 => {
                "no records were compared, so the result is inconclusive".into()
            }
            Verdict::Inconclusive => {
                format!("{records} compared and equal, but the end offsets were not reached")
            }
        },
    );
    Ok(report)
}

/// The partitions and sides with direct writes that only a command copies.
fn uncopied(diff: &Diff) -> Vec<(TopicPartition, Side)> {
    let mirror = &diff.link.mirror;
    let mut waiting = mirror.strays_waiting();
    if mirror.mirrors_both_ways(&diff.link.journal) {
        waiting.retain(|(id, side, offsets)| mirror.is_in_tail(id, *side, offsets.start));
    }
    waiting.into_iter().map(|(id, side, _)| (id, side)).collect()
}

/// The reasons why the sides may differ although all mapped records are equal.
pub(super) fn inconclusive_reasons(diff: &Diff) -> Vec<String> {
    let (mirror, family) = (&diff.link.mirror, diff.link.family());
    let direct_writes = uncopied(diff).into_iter().map(|(id, side)| {
        let copy = FixAction::CopyDirectWrites.of(family);
        let fix = if side == Side::Source && mirror.recomputed_tail_end(&id).is_some() {
            "none is needed, because an application has computed them again after the failover".to_owned()
        } else if mirror.is_early_write(side, &diff.link.journal) {
            let cutover = FixAction::CutoverProducers.of(family);
            format!("run `{cutover}`; if the producer does not belong on the target, stop it and run `{copy}` instead")
        } else {
            format!("run `{copy}`")
        };
        format!("{id} has direct writes that exist only on the {side}; fix: {fix}")
    });
    let halts = mirror.halted_partitions().into_iter().map(|halted| halted.halt);
    let unrepaired = mirror.unchecked_copies().into_iter().filter_map(|(id, side)| {
        let (cause, fix) = mirror.order_problem(&id, side)?;
        Some(format!("{id}: copies of direct writes may have reordered keys: {cause}; fix: {fix}"))
    });
    let halts = halts.map(|halt| format!("{}; fix: {}", halt.reason, halt.fix));
    let unmirrored = unmirrored_topics(diff)
        .into_iter()
        .map(|topic| format!("topic {topic} is not mirrored; fix: {}", mirror.fix_in_status()));
    direct_writes.chain(unrepaired).chain(halts).chain(unmirrored).collect()
}

/// A topic that was deleted or re-created before the family started has no partitions that could halt.
fn unmirrored_topics(diff: &Diff) -> BTreeSet<String> {
    let mut topics = BTreeSet::new();
    diff.link.journal.with(|recorded| {
        for (name, topic) in recorded.families.get(diff.link.family()).into_iter().flat_map(|it| &it.topics) {
            if diff.link.plan.mirrors(name)
                && !matches!(topic.phase, TopicPhase::Retiring | TopicPhase::Retired)
            {
                topics.insert(name.clone());
            }
        }
    });
    for mirrored in diff.link.mirror.partitions() {
        topics.remove(&mirrored.replicator.id.topic);
    }
    topics
}
