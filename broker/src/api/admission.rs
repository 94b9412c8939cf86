//! What a request waits for on a broker of a cluster, before it starts and before its response is sent.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use kafka_protocol::messages::ApiKey;
use towpath_wire::private;

use super::Dispatch;
use crate::cluster::Cluster;
use crate::safeguard::Safeguard;
use crate::server::{Answer, CloseReason, Request, Started};
use crate::state::BrokerState;
use crate::storage::LeaseError;

/// For how long after a partition's arrival requests wait for its coordinator to load. Clients would retry
/// COORDINATOR_LOAD_IN_PROGRESS, but with a backoff, and librdkafka only twice for a commit.
const LOADING_WAIT: Duration = Duration::from_secs(1);
const LOADING_POLL: Duration = Duration::from_millis(5);

impl Dispatch {
    pub(super) fn begin_in_cluster(mut self, cluster: Arc<Cluster>, request: Request) -> Started {
        let api_key = request.head.api_key;
        #[expect(
            clippy::async_yields_async,
            reason = "the connection awaits the response after it has started later requests"
        )]
        let admitted = async move {
            cluster.await_transfer().await;
            while is_coordinator_loading(&self.broker, api_key)
                && self.broker.partitions.registry.since_last_arrival() < LOADING_WAIT
            {
                cluster.env.sleep(LOADING_POLL).await;
            }
            if let Err(error) = cluster.await_fresh().await {
                return ready(Answer::Close(CloseReason::Lease(error))).boxed();
            }
            let answer = match self.begin_measured(request) {
                Started::Ordered(answer) => answer,
                Started::Ordering(ordering) => ordering.await,
            };
            if changes_metadata(api_key) { propagated(cluster, answer).boxed() } else { answer }
        };
        Started::eagerly(admitted.boxed())
    }
}

/// Responds once the change is in effect on every broker.
async fn propagated(cluster: Arc<Cluster>, answer: BoxFuture<'static, Answer>) -> Answer {
    let answer = answer.await;
    if Safeguard::Propagation.is_on() {
        cluster.propagate().await;
    }
    // Brokers do not wait for the heartbeats of a broker that is down, so they may have missed its change.
    if cluster.metadata.image().is_live(cluster.me) { answer } else { Answer::Close(LeaseError::Gone.into()) }
}

fn changes_metadata(api_key: i16) -> bool {
    use ApiKey::*;
    matches!(
        ApiKey::try_from(api_key),
        Ok(CreateTopics
            | DeleteTopics
            | CreatePartitions
            | AlterConfigs
            | IncrementalAlterConfigs
            | CreateAcls
            | DeleteAcls
            | AlterClientQuotas
            | AlterUserScramCredentials
            | AlterPartitionReassignments)
    )
}

fn is_coordinator_loading(broker: &BrokerState, api_key: i16) -> bool {
    use ApiKey::*;
    match ApiKey::try_from(api_key) {
        Ok(
            OffsetCommit
            | OffsetFetch
            | OffsetDelete
            | JoinGroup
            | SyncGroup
            | Heartbeat
            | LeaveGroup
            | DescribeGroups
            | ListGroups
            | DeleteGroups
            | TxnOffsetCommit
            | ConsumerGroupHeartbeat
            | ConsumerGroupDescribe,
        ) => broker.groups.is_loading(),
        Ok(
            InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | EndTxn | DescribeTransactions
            | ListTransactions,
        ) => broker.transactions.is_loading(),
        _ => api_key == private::LINK_GROUP && broker.groups.is_loading(),
    }
}
