//! Seals runs of settled ranges into index pages. A page absorbs its neighbours while they fit, so the number
//! of pages follows the number of ranges, and not how often they were sealed.

use std::collections::HashSet;

use crate::jobs::Job;
use crate::maintenance::merge::Rules;
use crate::maintenance::merge::survey::{Scope, survey};
use crate::maintenance::{JobError, run_all};
use crate::metadata::entry::{Entry, IndexSealed};
use crate::metadata::{Image, IndexPage, ObjectId, ProposeError, SealedRange, SegmentRange, Span};
use crate::partition::PartitionContext;

/// The settled ranges that all partitions together may collect before they seal them. Each sealing costs a
/// read and a write, so a cluster with few partitions seals more ranges at a time.
const SETTLED_RANGES_MAX: usize = 400_000;
const SEALED_AT_ONCE_MIN: usize = 4;
/// Above this many unsealed ranges, about 100 MB of a checkpoint, merging is not keeping up. Open ranges are
/// then sealed too, although they stay small for good, and are slower to read.
const UNSEALED_RANGES_MAX: usize = 4_000_000;
/// Even then, merging keeps this many of each partition's newest ranges.
const NEWEST_RANGES_KEPT: usize = 32;
const PAGES_PER_ROUND: usize = 4_096;

pub(super) async fn seal_settled(
    shared: &PartitionContext,
    rules: &Rules,
    scope: &Scope,
) -> Result<(), JobError> {
    let image = shared.metadata.image();
    let runs = plan(&image, rules, scope, shared.config.index_page_ranges_max);
    run_all(runs.iter().take(PAGES_PER_ROUND).map(|run| seal(shared, &image, run)).collect()).await
}

/// The runs of spans that become one page each.
fn plan<'a>(image: &'a Image, rules: &Rules, scope: &Scope, page_ranges_max: u32) -> Vec<Vec<Span<'a>>> {
    let all = image.partitions_in_order();
    let share = (SETTLED_RANGES_MAX / all.len().max(1)).max(SEALED_AT_ONCE_MIN);
    let ranges_min = share.min(page_ranges_max.div_ceil(8) as usize);
    let is_overfull =
        all.iter().map(|(_, _, segments)| segments.ranges().len()).sum::<usize>() > UNSEALED_RANGES_MAX;

    let partitions = survey(image, rules, scope);
    let mut with_open_ranges = HashSet::new();
    for partition in &partitions {
        let kept = if is_overfull { NEWEST_RANGES_KEPT } else { usize::MAX };
        let open = partition.ranges.iter().rev().take(kept).filter(|surveyed| surveyed.is_open());
        with_open_ranges.extend(open.map(|surveyed| surveyed.range.object));
    }
    let stays = |range: &SegmentRange| {
        image.objects.get(&range.object).is_some_and(|object| {
            let is_merged = rules.merges(object) && with_open_ranges.contains(&range.object);
            let is_rewritten = object.has_dead_ranges() || object.dead_since_ms.is_some();
            object.sealed().is_some() && !is_merged && !is_rewritten
        })
    };

    let mut runs = Vec::new();
    for partition in &partitions {
        let is_sealable = |span: &Span| match span {
            _ if span.base_offset() < partition.log_start => false,
            // A footer has no offset for an empty range, so a rewrite could not find that range's page.
            Span::Range(range) => range.length > 0 && stays(range),
            Span::Page(page) => !scope.damaged.contains(&page.object.id),
        };
        let spans: Vec<Span> = partition.segments.spans().collect();
        for mut rest in spans.split(|span| !is_sealable(span)) {
            while !rest.is_empty() {
                let run;
                (run, rest) = rest.split_at(fitting(rest, page_ranges_max));
                let pages = run.iter().filter(|span| matches!(span, Span::Page(_))).count();
                let ranges = run.len() - pages;
                let cannot_grow = !rest.is_empty();
                if pages > 1 || ranges >= ranges_min || (ranges > 0 && cannot_grow) {
                    runs.push(run.to_vec());
                }
            }
        }
    }
    runs
}

/// How many of the first spans fit into one page; at least one.
fn fitting(spans: &[Span], ranges_max: u32) -> usize {
    let mut ranges = 0;
    let fitting = spans.iter().take_while(|span| {
        ranges += span.totals().ranges;
        ranges <= ranges_max
    });
    fitting.count().max(1)
}

async fn seal(shared: &PartitionContext, image: &Image, run: &[Span<'_>]) -> Result<(), JobError> {
    let mut ranges = Vec::new();
    for span in run {
        match span {
            Span::Page(page) => ranges.extend_from_slice(&shared.segments.index_page_uncached(page).await?),
            Span::Range(range) => {
                let Some(object) = image.objects.get(&range.object).and_then(|object| object.sealed()) else {
                    return Ok(());
                };
                ranges.push(SealedRange { range: **range, object });
            }
        }
    }
    // In this order: `born` must not be newer than the object's name.
    let born = shared.metadata.image().version;
    let put = shared.segments.put_index(ObjectId(shared.env.uuid()), &ranges);
    let (object, size_bytes) = shared.report_if_stuck(Job::Index, put).await;
    let Some(page) = IndexPage::of(object, &ranges) else { return Ok(()) };
    let replaced = run.iter().map(|span| span.object()).collect();
    let entry = Entry::IndexSealed(IndexSealed { page, born, size_bytes, replaced });
    match shared.metadata.propose_commit(object.id, vec![entry]).await {
        Ok(_) => {}
        // An index object never leaves the table, so the newest image decides.
        Err(ProposeError::Rejected(_)) => shared.abandon(object.id, u64::MAX).await,
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
