//! Compares a table's committed snapshot with its topic, without the writer's decoders.
//! See docs/internals/tables.md#the-diff.

mod compare;
mod overlap;
mod pruning;
mod ranges;
mod scan;
mod spill;
mod window;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use towpath_plans::model::format_count;
use towpath_plans::table::Mode;

pub use overlap::{Resumption, rewind};
pub use ranges::RangeDigest;

use crate::erasure::Erasures;
use crate::maintenance::history::{History, RulesVersion};
use crate::maintenance::rewrite::Contents;
use crate::rows::{Registry, Rules, mask_violations};
use crate::{Finding, Result, State, Table, Topic, TopicInfo, Verdict};
use compare::Comparison;
use ranges::{Ranges, Recorded};
use scan::Scan;
use window::Plan;

const REPAIR: &str = "check the table's snapshots for another writer and roll its change back, or create a new table from the topic";

pub struct Options {
    pub scope: Scope,
    /// Keeps the digests in the evidence from revealing the contents of rows.
    pub digest_key: [u8; 32],
    /// All requests, including the finished ones.
    pub erasures: Erasures,
    /// The folder for a temporary file.
    pub scratch: PathBuf,
    /// Receives the number of rows and offsets that have been read, and their total.
    pub progress: Arc<dyn Fn(u64, u64) + Send + Sync>,
}

pub enum Scope {
    /// `recorded` are the ranges of the last whole diff that passed.
    Whole { recorded: Vec<RangeDigest> },
    /// A share of the offsets that were committed after the snapshot `since`.
    Sample { share: f64, since: Option<i64> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub verdict: Verdict,
    pub snapshot: Option<i64>,
    pub is_sample: bool,
    /// All rows of the table.
    pub rows: u64,
    /// The rows that were compared with their records.
    pub compared: u64,
    /// The rows whose records are gone, and which are unchanged since an earlier diff.
    pub verified_by_digest: u64,
    /// The rows that could not be verified.
    pub not_in_topic: u64,
    pub missing: u64,
    pub extra: u64,
    pub duplicated: u64,
    pub altered: u64,
    pub examples: Vec<Difference>,
    /// The accepted gaps, which the verdict does not cover.
    pub gaps: Vec<String>,
    pub findings: Vec<Finding>,
    pub ranges: Vec<RangeDigest>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Difference {
    pub partition: i32,
    pub offset: i64,
    pub kind: DifferenceKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    Missing,
    Extra,
    Duplicated,
    Altered,
}

/// `topic` is on the cluster that the state of `table` names. The table's writer may continue meanwhile.
pub fn diff<'a>(
    table: &'a Table,
    rules: &'a Rules,
    topic: &'a dyn Topic,
    registry: Option<&'a dyn Registry>,
    options: Options,
) -> BoxFuture<'a, Result<Report>> {
    Box::pin(async move {
        let (state, history) = (table.state()?, history(table, rules)?);
        let contents = Contents::load(table).await?;
        let mut report = Report {
            snapshot: table.metadata().current_snapshot_id(),
            is_sample: matches!(options.scope, Scope::Sample { .. }),
            rows: contents.data.iter().map(|live| contents.rows_in(live)).sum(),
            gaps: history.gaps(),
            ..Report::default()
        };
        let info = topic.describe().await?;
        if let Some(obstacle) = obstacle(&state, &history, rules, &info) {
            report.findings.push(obstacle);
            return Ok(report);
        }

        let basis = format!("{} {}", table.metadata().uuid(), history.revision);
        let basis = hex::encode(&blake3::keyed_hash(&options.digest_key, basis.as_bytes()).as_bytes()[..8]);
        let mut recorded = match &options.scope {
            Scope::Whole { recorded } => recorded.clone(),
            Scope::Sample { .. } => Vec::new(),
        };
        recorded.retain(|range| range.basis == basis && range.oldest_ms >= history.expired_before_ms);
        let mut recorded = Recorded::new(recorded);

        let mut plan = Plan::new(table, &info, &history, rules.file().mode, &options.scope)?;
        let mut scan = Scan::new(&contents, rules, &history, &options, plan.size(report.rows))?;
        // The topic comes first, because its retention and compaction continue.
        for window in &mut plan.windows {
            scan.topic(topic, registry, window).await?;
        }
        scan.table(&plan, &mut recorded).await?;
        scan.misdescribed.extend(pruning::check_manifests(&contents, plan.sample_after).await?);

        let mut comparison = Comparison { report, recorded: &recorded, ranges: Ranges::new(&state) };
        while let Some(entries) = scan.spill.pop()? {
            comparison.bucket(&entries, &plan.windows);
            tokio::task::yield_now().await;
        }
        let Comparison { mut report, ranges, .. } = comparison;
        scan.unmasked.extend(mask_violations(rules, table.schema()));
        report.findings = findings(&report, &recorded, scan);
        report.verdict = Verdict::of(&report.findings);
        // With `mode: latest`, the rows of a range change with every update.
        if report.verdict == Verdict::Pass && !report.is_sample && rules.file().mode == Mode::Append {
            report.ranges = ranges.finish(&basis);
        }
        Ok(report)
    })
}

/// The table's history, with at least one version of the rules.
fn history(table: &Table, rules: &Rules) -> Result<History> {
    let mut history = History::of(table)?;
    if history.rules.is_empty() {
        history.rules.push(RulesVersion {
            file: rules.file().clone(),
            from_ordinals: Vec::new(),
            from_offsets: Vec::new(),
        });
    }
    Ok(history)
}

/// Why a comparison would report differences that are not the table's.
fn obstacle(state: &State, history: &History, rules: &Rules, info: &TopicInfo) -> Option<Finding> {
    let differs =
        |ours: &Option<String>, theirs: &Option<String>| ours.is_some() && theirs.is_some() && ours != theirs;
    let is_truncated = state.partitions.iter().enumerate().any(|(partition, position)| {
        info.partitions.get(partition).map_or(0, |log| log.end) < position.next_offset
    });
    let cause = if differs(&state.cluster_id, &info.cluster_id) || differs(&state.topic_id, &info.topic_id) {
        "the topic or its cluster is not the one that the table has read"
    } else if is_truncated {
        "the topic ends before the offsets that the table has read"
    } else if state.partitions.is_empty() && info.partitions.iter().any(|offsets| !offsets.is_empty()) {
        "the table has not read the topic yet"
    } else if history
        .rules
        .last()
        .is_some_and(|version| version.file.rules_hash() != rules.file().rules_hash())
    {
        "the changed table file has not been applied to the rows yet"
    } else {
        return None;
    };
    let fix = format!(
        "check `towpath table status {}`, and compare again when the table is running",
        rules.file().table
    );
    Some(Finding::inconclusive(cause, fix))
}

fn findings(report: &Report, recorded: &Recorded, scan: Scan<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let Report { missing, extra, duplicated, altered, .. } = report;
    if let Some(Difference { partition, offset, .. }) = report.examples.first() {
        let counts = format!("{missing} missing, {extra} extra, {duplicated} duplicated, {altered} altered");
        findings.push(Finding::fail(
            format!(
                "rows differ from the topic ({counts}), first in partition {partition} at offset {offset}"
            ),
            REPAIR,
        ));
    }
    let changed = recorded.changed();
    if let Some(RangeDigest { partition, from, to, .. }) = changed.first() {
        let (ranges, last) = (format_count(changed.len() as u64, "range"), to - 1);
        let message = format!(
            "{ranges} of rows changed since the last diff, first the ordinals {from} to {last} of partition {partition}"
        );
        findings.push(Finding::fail(message, REPAIR));
    }
    if !scan.unmasked.is_empty() {
        let columns = Vec::from_iter(scan.unmasked).join(", ");
        findings.push(Finding::fail(format!("the table contains what its mask hides: {columns}"), REPAIR));
    }
    if let Some((url, claim)) = scan.misdescribed.first_key_value() {
        let files = format_count(scan.misdescribed.len(), "file");
        findings.push(Finding::fail(format!("queries can return wrong rows, because the metadata of {files} is wrong, first {claim} for {url}"), REPAIR));
    }
    findings.extend(scan.incomplete);
    if findings.is_empty() && report.rows > 0 && report.compared + report.verified_by_digest == 0 {
        findings.push(Finding::inconclusive(
            "no row was compared, because the topic has none of the records",
            "run `towpath table diff` within the topic's retention; its digests keep the rows verifiable",
        ));
    }
    findings
}

#[cfg(test)]
pub(crate) mod tests;
