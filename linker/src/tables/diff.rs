//! Runs the diff of a table, as a command or on a sample, and records its result.

use std::sync::Arc;

use towpath_api::Progress;
use towpath_linker_base::operation::Operation;
use towpath_linker_base::state::tables::{TableChange, TableRecord};
use towpath_plans::evidence::{Actor, Body, TableDiff, TableEvent, TableRange};
use towpath_plans::gates::Verdict;
use towpath_tables::Result;
use towpath_tables::diff::{self, Options, RangeDigest, Scope};

use super::connections::rules;
use super::{ManagedTable, failed, findings, verdict};

const SAMPLE_SHARE: f64 = 0.01;
/// The evidence gets a sample with an unchanged verdict only this often.
const RECORD_AGAIN_MS: i64 = 86_400_000;

impl ManagedTable {
    pub(super) async fn compare_whole(&self, actor: &Actor, operation: &Arc<Operation>) -> Result<TableDiff> {
        let _locks = (self.scanning.lock().await, self.permits.scans.acquire().await);
        let scope = Scope::Whole { recorded: self.recorded_digests().await? };
        let (diff, ranges) = self.compare(scope, Some(operation.clone())).await?;
        self.record_diff(Some(actor.clone()), diff.clone(), ranges).await?;
        Ok(diff)
    }

    /// The caller has locked `scanning`.
    pub(super) async fn compare_sample(&self) -> Result<()> {
        let recorded = self.record()?.diff;
        // A sample of other rows does not refute a difference.
        if recorded.as_ref().is_some_and(|diff| diff.verdict == Verdict::Fail) {
            return Ok(());
        }
        let since = self.observed.lock().sample.as_ref().or(recorded.as_ref()).and_then(|diff| diff.snapshot);
        let _worker = self.permits.workers.acquire().await;
        let (diff, _) = self.compare(Scope::Sample { share: SAMPLE_SHARE, since }, None).await?;
        if diff.compared == 0 && diff.verdict != Verdict::Fail {
            return Ok(());
        }
        if recorded
            .is_some_and(|last| last.verdict == diff.verdict && diff.at_ms - last.at_ms < RECORD_AGAIN_MS)
        {
            self.observed.lock().sample = Some(diff);
            return Ok(());
        }
        self.record_diff(None, diff, Vec::new()).await
    }

    async fn record_diff(
        &self,
        actor: Option<Actor>,
        diff: TableDiff,
        ranges: Vec<TableRange>,
    ) -> Result<()> {
        self.sign(actor, TableEvent::Compared { diff: diff.clone(), ranges }).await?;
        self.journal(TableChange::Compared(diff)).await?;
        self.observed.lock().sample = None;
        Ok(())
    }

    /// The digests of the last whole diff that has passed.
    async fn recorded_digests(&self) -> Result<Vec<RangeDigest>> {
        let lines = self.ledger().await?.lines().await.map_err(failed)?;
        let ranges = lines.iter().rev().find_map(|line| {
            let Body::Table(event) = line.entry().ok()?.body else { return None };
            match *event {
                TableEvent::Compared { diff, ranges } if !diff.is_sample && diff.verdict == Verdict::Pass => {
                    Some(ranges)
                }
                _ => None,
            }
        });
        let digest = |TableRange { partition, from, to, rows, oldest_ms, basis, digest }| RangeDigest {
            partition,
            from,
            to,
            rows,
            oldest_ms,
            basis,
            digest,
        };
        Ok(ranges.into_iter().flatten().map(digest).collect())
    }

    async fn compare(
        &self,
        scope: Scope,
        operation: Option<Arc<Operation>>,
    ) -> Result<(TableDiff, Vec<TableRange>)> {
        let (table, TableRecord { file, secret, .. }) = (self.load().await?, self.record()?);
        let cluster = table.status()?.state.cluster;
        let (topic, schemas) = (self.reader(&cluster, &file).await?, self.schemas(&cluster, &file.topic));
        let topic = topic.within(&self.context.budgets);
        let options = Options {
            scope,
            digest_key: blake3::derive_key("towpath table digests v1", &secret),
            erasures: self.all_erasures()?,
            scratch: self.context.connections.config.data.join("table-diffs").join(&self.name),
            progress: Arc::new(move |done, total| {
                operation.iter().for_each(|it| {
                    it.progress(Some(Progress { what: "rows and records read".into(), done, total }))
                });
            }),
        };
        let report = diff::diff(&table, &rules(&file)?, &topic, schemas.registry(), options).await?;
        let examples = report.examples.iter().map(|it| {
            format!("{:?}: partition {}, offset {}", it.kind, it.partition, it.offset).to_lowercase()
        });
        let diff = TableDiff {
            verdict: verdict(report.verdict),
            at_ms: self.context.env.now_ms(),
            snapshot: report.snapshot,
            is_sample: report.is_sample,
            rows: report.rows,
            compared: report.compared,
            verified_by_digest: report.verified_by_digest,
            not_in_topic: report.not_in_topic,
            missing: report.missing,
            extra: report.extra,
            duplicated: report.duplicated,
            altered: report.altered,
            examples: examples.collect(),
            gaps: report.gaps,
            findings: findings(report.findings),
        };
        let range = |RangeDigest { partition, from, to, rows, oldest_ms, basis, digest }| TableRange {
            partition,
            from,
            to,
            rows,
            oldest_ms,
            basis,
            digest,
        };
        Ok((diff, report.ranges.into_iter().map(range).collect()))
    }
}
