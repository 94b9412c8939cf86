//! Sends a writer's MirrorAppend request through the worker that retains its batches.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use towpath_linker_base::error::Side;
use towpath_wire::client::{ClientError, Connection, To};
use towpath_wire::private::{MIRROR_APPEND, MirrorAppendRequest, MirrorAppendResponse};

use crate::Mirror;
use crate::read::worker_fetch::{FetchedBatches, denied};
use crate::workers::assignment::FamilyWorker;
use crate::workers::call::Channel;
use crate::workers::job::{ClusterRef, Context, Failure, Job};
use crate::workers::outline::RecordsId;
use crate::workers::protocol::Encoded;

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendJob {
    cluster: ClusterRef,
    broker: i32,
    /// Has no records.
    request: Encoded,
    /// One entry for each partition of the request, in its order.
    records: Vec<Option<RecordsId>>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendOutput(Encoded);

/// The service's end of a worker's connection to one bundled broker.
pub(crate) struct RemoteAppends {
    member: Arc<FamilyWorker>,
    broker: i32,
    channel: Channel,
}

impl RemoteAppends {
    pub fn new(member: Arc<FamilyWorker>, broker: i32) -> RemoteAppends {
        RemoteAppends { channel: member.worker.channel(), member, broker }
    }

    /// Sends the job at once. The worker sends the requests in the order of these calls.
    pub fn begin<'a>(
        &self,
        mirror: &'a Mirror,
        request: &MirrorAppendRequest,
        records: Vec<Option<RecordsId>>,
    ) -> impl Future<Output = Result<MirrorAppendResponse, ClientError>> + use<'a> {
        let (member, broker) = (self.member.clone(), self.broker);
        let cluster = mirror.workers.clusters.target.clone();
        let request = Encoded(request.encode().concat().into());
        let call = self.channel.begin(&AppendJob { cluster, broker, request, records });
        async move {
            let output = call.wait(mirror.move_waits()).await;
            let response = output.and_then(|(AppendOutput(encoded), _)| decode(encoded.0));
            response.map_err(|failure| mirror.job_failed(&member, Side::Target, broker, failure))
        }
    }
}

fn decode(response: Bytes) -> Result<MirrorAppendResponse, Failure> {
    MirrorAppendResponse::decode(response).map_err(Failure::bug)
}

pub(crate) fn is_denial(error_code: i16) -> bool {
    matches!(
        ResponseError::try_from_code(error_code),
        Some(ResponseError::TopicAuthorizationFailed | ResponseError::ClusterAuthorizationFailed)
    )
}

/// The connection of the job's channel, or a new one if the broker has closed it.
pub(crate) async fn channel_connection(
    context: &mut Context,
    cluster: &ClusterRef,
    broker: i32,
) -> Result<Arc<Connection>, Failure> {
    match context.take_channel::<Arc<Connection>>().await {
        Some(connection) if connection.is_usable() => Ok(connection),
        Some(_) | None => context.connect(cluster, To::Broker(broker)).await,
    }
}

impl Job for AppendJob {
    const KIND: &'static str = "append";
    type Output = AppendOutput;

    async fn run(self, mut context: Context) -> Result<AppendOutput, Failure> {
        let mut request = MirrorAppendRequest::decode(self.request.0).map_err(Failure::bug)?;
        let mut bytes = 0;
        let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (partition, id) in partitions.zip(self.records) {
            let Some(id) = id else { continue };
            let fetched = context.retained::<Vec<FetchedBatches>>(id.job)?;
            let batches = fetched.get(id.index).ok_or_else(|| Failure::bug("a partition was not fetched"))?;
            partition.records = batches.records.clone();
            bytes += batches.records.len() as u64;
        }
        let connection = channel_connection(&mut context, &self.cluster, self.broker).await?;
        let pending = connection.begin_raw("MirrorAppend", MIRROR_APPEND, 0, request.encode()).await?;
        context.pass_channel(connection.clone());
        let response = pending.wait_within(super::producer::RESPONSE_TIMEOUT).await?;
        let mut results = decode(response.clone())?.topics.into_iter().flat_map(|topic| topic.partitions);
        if results.any(|result| is_denial(result.error_code)) {
            return Err(denied(&self.cluster, "write"));
        }
        context.count_written(bytes);
        Ok(AppendOutput(Encoded(response)))
    }
}
