//! What the jobs for direct writes and tails share. The service and a worker run the same code, and the service
//! repeats the work of a failed job at once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_wire::client::admin::{ReadBatches, read_batches};
use towpath_wire::client::{Client, ClientError, To, TopicPartition};

use crate::Mirror;
use crate::limits::awaited::Waiting;
use crate::read::worker_fetch::denied;
use crate::workers::assignment::FamilyWorker;
use crate::workers::call::Handle;
use crate::workers::job::{ClusterRef, Context, Failure, Job};
use crate::write::worker_append::is_denial;

/// A read of batches that are not replicated yet fails after about as long as a move waits for a job. With this
/// margin, the worker reports that error before the job counts as stalled.
const REPLICATION_MARGIN: Duration = Duration::from_secs(1);

/// Reads one partition, in the service or in a worker.
pub(crate) struct LogReader<'a> {
    pub id: &'a TopicPartition,
    client: Client,
    context: Option<&'a Context>,
}

impl<'a> LogReader<'a> {
    pub fn in_service(mirror: &Mirror, side: Side, id: &'a TopicPartition) -> LogReader<'a> {
        LogReader::of(mirror.client(side), id)
    }

    pub fn of(client: &Client, id: &'a TopicPartition) -> LogReader<'a> {
        LogReader { id, client: client.clone(), context: None }
    }

    pub fn in_worker(
        context: &'a Context,
        cluster: &ClusterRef,
        id: &'a TopicPartition,
    ) -> Result<LogReader<'a>, Failure> {
        Ok(LogReader { id, client: context.cluster(cluster)?.client, context: Some(context) })
    }

    /// As [`read_batches`].
    pub async fn read(
        &self,
        offsets: Range<i64>,
        read_committed: bool,
    ) -> Result<Option<ReadBatches>, ClientError> {
        let read = read_batches(&self.client, self.id, offsets, read_committed).await;
        // A former leader can return empty responses without an error, and only the service lists offsets first.
        if read.is_err() && self.context.is_some() {
            self.client.forget_route(&To::Leader(self.id.topic.clone(), self.id.partition));
        }
        let read = read?;
        if let (Some(context), Some(read)) = (self.context, &read) {
            context.count_read(read.records.len() as u64);
            context.report_progress();
        }
        Ok(read)
    }
}

/// An error that the service would have received too. It is a job's output, and no failure of the worker.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PartitionError {
    code: i16,
    message: Option<String>,
}

impl PartitionError {
    /// # Errors
    /// The cause may be the worker's login or its network.
    pub fn of(error: ClientError, cluster: &ClusterRef, operation: &str) -> Result<PartitionError, Failure> {
        match error {
            ClientError::Kafka { code, .. } if is_denial(code.code()) => Err(denied(cluster, operation)),
            ClientError::Kafka { code, message, .. } => Ok(PartitionError { code: code.code(), message }),
            ClientError::NoBroker { .. } => {
                Ok(PartitionError { code: ResponseError::LeaderNotAvailable.code(), message: None })
            }
            error => Err(error.into()),
        }
    }

    pub fn into_client_error(self, api: &'static str, id: &TopicPartition) -> ClientError {
        let code = ResponseError::try_from_code(self.code).unwrap_or(ResponseError::UnknownServerError);
        ClientError::Kafka { api, subject: id.to_string(), code, message: self.message }
    }
}

impl Mirror {
    /// Runs a job for one side of a partition. `None` if the worker has failed.
    pub(crate) async fn run_job<J: Job>(
        &self,
        member: &Arc<FamilyWorker>,
        side: Side,
        id: &TopicPartition,
        job: J,
    ) -> Option<(J::Output, Handle)> {
        let broker = self.partition(id)?.broker(side);
        let is_awaited = async {
            tokio::select! {
                biased;
                () = self.move_waits() => {}
                () = self.direct_writes.commands.any() => {}
            }
        };
        let call = member.worker.begin(&job).with_long_poll(REPLICATION_MARGIN);
        match Box::pin(call.wait(is_awaited)).await {
            Ok(finished) => Some(finished),
            Err(failure) => {
                let error = self.job_failed(member, side, broker, failure);
                tracing::debug!(partition = %id, kind = J::KIND, %error, "the service takes over a failed job");
                None
            }
        }
    }

    /// Gives these jobs the timeouts of a move until the result is dropped. That includes the jobs of continuous
    /// rounds, because a command waits for their locks.
    pub(crate) fn shorten_job_timeouts(&self) -> Waiting<'_> {
        self.direct_writes.commands.add(&BTreeMap::new())
    }

    /// The family's concurrency, if each process may work on `per_process` partitions.
    pub(crate) fn concurrency(&self, per_process: usize) -> usize {
        per_process * self.workers.members().len().max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_or_a_lost_connection_is_the_workers_failure_and_other_codes_are_results() {
        let id = TopicPartition::new("views", 0);
        let reported = |error| {
            let error = PartitionError::of(error, &ClusterRef::default(), "write").ok()?;
            error.into_client_error("Produce", &id).code()
        };
        let rejected =
            |code| ClientError::Kafka { api: "Produce", subject: String::new(), code, message: None };
        for code in [ResponseError::NotLeaderOrFollower, ResponseError::UnknownProducerId] {
            assert_eq!(reported(rejected(code)), Some(code));
        }
        assert_eq!(reported(rejected(ResponseError::TopicAuthorizationFailed)), None);
        let lost =
            ClientError::OutcomeUnknown { address: String::new(), api: "Produce", reason: String::new() };
        assert_eq!(reported(lost), None);
    }
}
