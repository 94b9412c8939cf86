//! Produces the records that the service has granted to a worker, with the granted sequence numbers.
//!
//! The worker never retries a batch or changes an epoch. It stops a partition at its first rejection, and the
//! service then checks the log as it does for its own batches.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::ProduceResponse;
use serde::{Deserialize, Serialize};
use towpath_env::simulation::spawn_blocking;
use towpath_wire::client::{Records, TopicPartition};

use super::producer::results::{Appended, PartitionResponses, Rejection};
use super::producer::{ACKS, PRODUCER_STATE_KEPT_FOR, RESPONSE_TIMEOUT, quota};
use super::worker_append::{channel_connection, is_denial};
use crate::maps::Author;
use crate::outgoing_batches::{Gaps, Merging, OutgoingBatch, SizeLimit};
use crate::read::worker_fetch::{FetchedBatches, denied};
use crate::workers::job::{ClusterRef, Context, Failure, Job};
use crate::workers::outline::RecordsId;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// The service chooses its remedies for a slow broker only between jobs. So a job that has taken this long
/// merges compressed batches by itself, if its requests are as small as [`SMALL_REQUEST_BYTES`].
const MERGES_AFTER: Duration = Duration::from_secs(2);
const SMALL_REQUEST_BYTES: usize = 32 << 10;

#[derive(Serialize, Deserialize)]
pub(crate) struct ProduceJob {
    pub cluster: ClusterRef,
    pub broker: i32,
    pub merging: Merging,
    pub grants: Vec<Grant>,
}

/// The next records of one partition.
#[derive(Serialize, Deserialize)]
pub(crate) struct Grant {
    pub id: TopicPartition,
    /// Has the sequence number of the first record.
    pub author: Author,
    /// In order. Each of these offsets has a record.
    pub runs: Vec<(RecordsId, Range<i64>)>,
    pub size_limit: SizeLimit,
    pub merged_batches_max: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ProduceOutput {
    /// In the order of the grants.
    pub outcomes: Vec<GrantOutcome>,
    /// The time that the worker has waited for the broker's quota.
    pub throttled: Duration,
}

/// The records after those in `appended` have an unknown outcome.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct GrantOutcome {
    /// Has several entries only if another producer has written in between.
    pub appended: Vec<Appended>,
    pub rejection: Option<Rejection>,
}

/// A grant in progress.
struct Partition {
    grant: Grant,
    outgoing_batches: VecDeque<OutgoingBatch>,
    batches_in_flight: usize,
    acknowledged_at: Option<Duration>,
    outcome: GrantOutcome,
}

struct SentBatch {
    /// The index of its partition.
    index: usize,
    outgoing: OutgoingBatch,
    merged_batches: usize,
}

impl Job for ProduceJob {
    const KIND: &'static str = "produce";
    type Output = ProduceOutput;

    async fn run(self, mut context: Context) -> Result<ProduceOutput, Failure> {
        let ProduceJob { cluster, broker, mut merging, grants } = self;
        let connection = channel_connection(&mut context, &cluster, broker).await?;
        let mut partitions = Vec::new();
        for grant in grants {
            partitions.push(Partition::open(grant, &context)?);
        }
        let env = context.env().clone();
        let began = env.elapsed();
        let mut reported_at = began;
        let mut throttled = Duration::ZERO;
        let mut in_flight = VecDeque::new();
        loop {
            while in_flight.len() < quota::requests_in_flight_max(&connection) {
                let (sent, records) = next_request(&mut partitions, merging, env.elapsed()).await;
                if sent.is_empty() {
                    break;
                }
                let bytes: usize = records.iter().map(|records| records.batches.len()).sum();
                merging.recompresses |= bytes < SMALL_REQUEST_BYTES && env.elapsed() > began + MERGES_AFTER;
                in_flight
                    .push_back((sent, connection.begin_produce(ACKS, RESPONSE_TIMEOUT, &records).await?));
            }
            let Some((sent, pending)) = in_flight.pop_front() else { break };
            let response = pending.wait_within(RESPONSE_TIMEOUT).await?;
            settle(&mut partitions, sent, &response, env.elapsed());
            let mut throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
            throttled += throttle;
            if !throttle.is_zero() {
                context.report_throttle(quota::unread_for(throttle, in_flight.len()));
            }
            loop {
                if env.elapsed() >= reported_at + PROGRESS_INTERVAL {
                    reported_at = env.elapsed();
                    context.report_progress();
                }
                if throttle.is_zero() {
                    break;
                }
                env.sleep(throttle.min(PROGRESS_INTERVAL)).await;
                throttle = throttle.saturating_sub(PROGRESS_INTERVAL);
            }
        }
        let outcomes: Vec<_> = partitions.into_iter().map(|partition| partition.outcome).collect();
        if outcomes.iter().filter_map(|outcome| outcome.rejection.as_ref()).any(|it| is_denial(it.error_code))
        {
            return Err(denied(&cluster, "write"));
        }
        context.count_written(outcomes.iter().flat_map(|outcome| &outcome.appended).map(|it| it.bytes).sum());
        context.pass_channel(connection);
        Ok(ProduceOutput { outcomes, throttled })
    }
}

/// The next batch of each partition that may send one.
async fn next_request(
    partitions: &mut [Partition],
    merging: Merging,
    now: Duration,
) -> (Vec<SentBatch>, Vec<Records>) {
    let mut batches = Vec::new();
    for (index, partition) in partitions.iter_mut().enumerate() {
        if partition.may_send(now) {
            batches.push(partition.next_batch(index, merging));
        }
    }
    join_all(batches).await.into_iter().flatten().unzip()
}

fn settle(partitions: &mut [Partition], sent: Vec<SentBatch>, response: &ProduceResponse, now: Duration) {
    let responses = PartitionResponses::of(response);
    for SentBatch { index, outgoing, merged_batches } in sent {
        let Partition { grant, batches_in_flight, acknowledged_at, outcome, .. } = &mut partitions[index];
        *batches_in_flight -= 1;
        if outcome.rejection.is_some() {
            continue;
        }
        match responses.result(&grant.id, &outgoing, merged_batches, grant.size_limit) {
            Ok(appended) => {
                *acknowledged_at = Some(now);
                if !outcome.appended.last_mut().is_some_and(|last| last.extend(&appended)) {
                    outcome.appended.push(appended);
                }
            }
            Err(rejection) => outcome.rejection = Some(rejection),
        }
    }
}

impl Partition {
    fn open(grant: Grant, context: &Context) -> Result<Partition, Failure> {
        let mut outgoing_batches = VecDeque::new();
        for runs in grant.runs.chunk_by(|one, next| one.0 == next.0) {
            let (Some((id, first)), Some((_, last))) = (runs.first(), runs.last()) else { continue };
            let fetched = context.retained::<Vec<FetchedBatches>>(id.job)?;
            let batches = fetched.get(id.index).map_or(&[][..], |batches| &batches.committed);
            let is_granted = |records: Range<i64>| {
                let run = runs.get(runs.partition_point(|(_, run)| run.end <= records.start));
                run.is_some_and(|(_, run)| run.start <= records.start && records.end <= run.end)
            };
            let earlier = batches.partition_point(|batch| batch.next_offset() <= first.start);
            for batch in batches[earlier..].iter().take_while(|batch| batch.base_offset() < last.end) {
                // A grant has gaps only where they need no padding.
                let granted = OutgoingBatch::of(batch, grant.size_limit, Gaps::Closed, is_granted);
                outgoing_batches.extend(granted.map_err(|error| {
                    Failure::new(
                        format!("{}: {error}", grant.id),
                        "check that partition's log (kafka-dump-log)",
                    )
                })?);
            }
        }
        // Each sequence number must belong to the record that the offset map expects.
        let granted: i64 = grant.runs.iter().map(|(_, run)| run.end - run.start).sum();
        let found: i64 = outgoing_batches.iter().map(OutgoingBatch::records).sum();
        if found != granted {
            return Err(Failure::bug(format!("found {found} of {granted} granted records of {}", grant.id)));
        }
        Ok(Partition {
            grant,
            outgoing_batches,
            batches_in_flight: 0,
            acknowledged_at: None,
            outcome: GrantOutcome::default(),
        })
    }

    /// Follows the rules of the service's own writer: see [`super::producer`] and [`Author::is_exhausted`].
    fn may_send(&self, now: Duration) -> bool {
        let is_known = self.acknowledged_at.is_some_and(|at| now < at + PRODUCER_STATE_KEPT_FOR);
        !self.outgoing_batches.is_empty()
            && self.outcome.rejection.is_none()
            && (self.batches_in_flight == 0 || is_known)
            && !self.grant.author.is_exhausted()
    }

    async fn next_batch(&mut self, index: usize, merging: Merging) -> Option<(SentBatch, Records)> {
        let Grant { id, author, size_limit, merged_batches_max, .. } = &mut self.grant;
        let group = OutgoingBatch::group(
            self.outgoing_batches.iter().take(*merged_batches_max),
            *size_limit,
            merging,
        );
        let (first, count) = (group.first()?.clone(), group.len());
        let merged = if count > 1 && first.is_compressed() {
            spawn_blocking(move || OutgoingBatch::merged(&group)).await.ok().flatten()
        } else {
            OutgoingBatch::merged(&group)
        };
        let (outgoing, merged_batches) = merged.map_or((first, 1), |merged| (merged, count));
        self.outgoing_batches.drain(..merged_batches);
        self.batches_in_flight += 1;
        let records = Records {
            topic: id.topic.clone(),
            partition: id.partition,
            batches: outgoing.written_by(*author),
        };
        *author = author.after(outgoing.records());
        Some((SentBatch { index, outgoing, merged_batches }, records))
    }
}
