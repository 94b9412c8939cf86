//! Reads spans on workers. A worker pairs the records of a copy of the span, and returns that copy. The service
//! classifies the records that remain without a counterpart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use towpath_wire::client::TopicPartition;

use super::logs::Logs;
use super::span::Span;
use super::{PARTITIONS_PER_STEP, Spans, TIME_SLICE, WINDOW_OFFSETS_MAX, read_windows};
use crate::diff::comparison::ComparisonLimits;
use crate::diff::reader::ReadError;
use crate::diff::remote::job::{JobSetup, REPORT_INTERVAL, WorkerReads};
use crate::diff::remote::{FailedShare, divide_bandwidth, identity};
use crate::diff::run::Diff;
use crate::diff::topics::TopicSettings;
use crate::workers::WorkerId;
use crate::workers::assignment::FamilyWorker;
use crate::workers::job::{Context, Failure, Job};

/// The service reads a span with more unpaired records itself, because every job would have to carry them.
const SENT_UNPAIRED_MAX: usize = 2 * WINDOW_OFFSETS_MAX as usize;

#[derive(Serialize, Deserialize)]
pub(crate) struct PairJob {
    setup: JobSetup,
    spans: Vec<SentSpan>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PairOutput {
    spans: Vec<SentSpan>,
    has_more: bool,
}

#[derive(Serialize, Deserialize)]
struct SentSpan {
    id: TopicPartition,
    settings: TopicSettings,
    span: Span,
}

struct Share {
    member: Arc<FamilyWorker>,
    spans: Vec<SentSpan>,
}

/// What the workers have read in one time slice.
#[derive(Default)]
pub(super) struct WorkerProgress {
    /// The partitions that workers continue to read in a later round.
    pub unfinished: BTreeSet<TopicPartition>,
    pub has_more: bool,
    pub failed: Vec<FailedShare>,
}

fn suits_worker(span: &Span) -> bool {
    !span.is_read() && span.unpaired_count() <= SENT_UNPAIRED_MAX
}

impl Diff {
    pub(super) async fn read_spans_on_workers(
        &self,
        ids: &[TopicPartition],
        limits: &ComparisonLimits,
    ) -> WorkerProgress {
        let mut worker_progress = WorkerProgress::default();
        // A move waits for direct writes for less time than it takes to detect a frozen worker.
        if self.is_urgent() || self.link.mirror.workers.is_empty() {
            return worker_progress;
        }
        let shares = self.span_shares(ids);
        let sizes: Vec<u64> = shares
            .iter()
            .map(|share| share.spans.iter().map(|sent| sent.span.offsets_unread()).sum())
            .collect();
        let mut calls = Vec::new();
        let mut requested = Vec::new();
        for (share, bytes_per_s) in shares.into_iter().zip(divide_bandwidth(limits.bytes_per_s, &sizes)) {
            let ids: Vec<TopicPartition> = share.spans.iter().map(|sent| sent.id.clone()).collect();
            let call =
                share.member.worker.begin(&PairJob { setup: self.setup(bytes_per_s), spans: share.spans });
            calls.push(limits.stop.run_until_cancelled(call.wait(std::future::pending())));
            requested.push((share.member, ids));
        }
        let outputs = join_all(calls).await;
        for ((member, ids), output) in requested.into_iter().zip(outputs) {
            match output {
                None => {}
                Some(Err(failure)) => worker_progress.failed.push(FailedShare { member, ids, failure }),
                Some(Ok((output, _))) => {
                    worker_progress.has_more |= output.has_more;
                    let mut partitions = self.partitions.lock();
                    for SentSpan { id, span, .. } in output.spans {
                        let Some(partition) = partitions.get_mut(&id) else { continue };
                        if !ids.contains(&id) || partition.unmapped.span.is_none() {
                            continue;
                        }
                        if suits_worker(&span) {
                            worker_progress.unfinished.insert(id);
                        }
                        if span.offsets_read() > partition.unmapped.offsets_read() {
                            partition.note_worker(&identity(&member), None);
                        }
                        partition.unmapped.span = Some(span);
                    }
                }
            }
        }
        worker_progress
    }

    fn span_shares(&self, ids: &[TopicPartition]) -> Vec<Share> {
        let mut shares = BTreeMap::<WorkerId, Share>::new();
        for id in ids {
            let Some(member) = self.worker_of(id) else { continue };
            let span = self.with_span(id, |span| suits_worker(span).then(|| span.clone()));
            let Some(span) = span.flatten() else { continue };
            let share = shares.entry(member.worker.id).or_insert(Share { member, spans: Vec::new() });
            share.spans.push(SentSpan { id: id.clone(), settings: self.settings(id), span });
        }
        shares.into_values().collect()
    }
}

struct WorkerSpans(Mutex<BTreeMap<TopicPartition, SentSpan>>);

impl Spans for WorkerSpans {
    fn with_span<T>(&self, id: &TopicPartition, with: impl FnOnce(&mut Span) -> T) -> Option<T> {
        self.0.lock().get_mut(id).map(|sent| with(&mut sent.span))
    }

    fn settings(&self, id: &TopicPartition) -> TopicSettings {
        self.0.lock().get(id).map(|sent| sent.settings).unwrap_or_default()
    }
}

async fn read_for_time_slice(reads: &WorkerReads, spans: Vec<SentSpan>) -> Result<PairOutput, Failure> {
    let logs = Logs { spec: &reads.spec, limits: &reads.limits };
    let until = reads.spec.env.elapsed() + TIME_SLICE;
    let mut ids: Vec<TopicPartition> = spans.iter().map(|sent| sent.id.clone()).collect();
    let spans = WorkerSpans(Mutex::new(spans.into_iter().map(|sent| (sent.id.clone(), sent)).collect()));
    while !ids.is_empty() && reads.spec.env.elapsed() < until {
        let next = ids.split_off(ids.len().saturating_sub(PARTITIONS_PER_STEP));
        match read_windows(&spans, &logs, next).await {
            Ok(mut advanced) => {
                advanced.retain(|id| spans.with_span(id, |span| suits_worker(span)).unwrap_or(false));
                ids.extend(advanced);
            }
            // The next job lists the log start offsets again.
            Err((_, ReadError::OutOfRange)) => {}
            Err((side, error)) => return Err(error.into_error(side).into()),
        }
    }
    Ok(PairOutput { spans: spans.0.into_inner().into_values().collect(), has_more: !ids.is_empty() })
}

impl Job for PairJob {
    const KIND: &'static str = "pair";
    type Output = PairOutput;

    async fn run(self, context: Context) -> Result<PairOutput, Failure> {
        let reads = WorkerReads::begin(&self.setup, &context)?;
        let mut reading = Box::pin(read_for_time_slice(&reads, self.spans));
        loop {
            let finished = timeout(REPORT_INTERVAL, &mut reading).await;
            reads.report(&context);
            if let Ok(output) = finished {
                return output;
            }
        }
    }
}
