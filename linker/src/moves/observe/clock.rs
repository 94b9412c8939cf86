//! Estimates the clock skew between a cluster and this service.

use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::{DescribeQuorumRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use towpath_env::Env;
use towpath_wire::client::{Client, To};

/// The log that a KRaft cluster keeps its metadata in.
const METADATA_LOG: &str = "__cluster_metadata";
/// The first version of DescribeQuorum that returns timestamps (KIP-836).
const WITH_TIMES: i16 = 1;

/// Bounds on how far another clock is ahead of this service's. A response's timestamp was taken at an unknown
/// moment of the round trip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Ahead {
    at_least_ms: i64,
    at_most_ms: i64,
}

impl Ahead {
    /// The remote clock showed `shown_ms` between the local times `requested_ms` and `received_ms`.
    pub(super) fn of(shown_ms: i64, requested_ms: i64, received_ms: i64) -> Ahead {
        Ahead { at_least_ms: shown_ms - received_ms, at_most_ms: shown_ms - requested_ms }
    }
}

/// The largest certain skew between any two clocks, including the local one. Latency does not count as skew.
pub(super) fn skew_ms(clocks: &[Ahead]) -> u64 {
    let ours = Ahead::default();
    let all = || clocks.iter().chain([&ours]);
    let fastest = all().map(|clock| clock.at_least_ms).max().unwrap_or(0);
    let slowest = all().map(|clock| clock.at_most_ms).min().unwrap_or(0);
    u64::try_from(fastest - slowest).unwrap_or(0)
}

/// How far the cluster's active controller is ahead of this service. In DescribeQuorum, the leader reports
/// its current time as its own last catch-up time (`LeaderState.describeReplicaState`). `None` if the request
/// fails, as with ZooKeeper or without permission.
pub(super) async fn cluster_ahead(source: &Client, env: &Env) -> Option<Ahead> {
    let partition = PartitionData::default().with_partition_index(0);
    let topic = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str(METADATA_LOG)))
        .with_partitions(vec![partition]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let requested_ms = env.now_ms();
    let response = source.send_version(To::Any, request, WITH_TIMES).await.ok()?;
    let received_ms = env.now_ms();
    let partition = response.topics.first()?.partitions.first()?;
    let leader = partition.current_voters.iter().find(|voter| voter.replica_id == partition.leader_id)?;
    let shown_ms = leader.last_caught_up_timestamp;
    (shown_ms > 0).then(|| Ahead::of(shown_ms, requested_ms, received_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_that_is_sure_counts() {
        // The timestamp is within the round trip, so the clock may be exact.
        let slow = Ahead::of(1_300, 1_000, 1_600);
        assert_eq!(skew_ms(&[slow]), 0);
        // The response arrived at 1010, so the clock is at least 690 ms ahead.
        let fast = Ahead::of(1_700, 1_000, 1_010);
        assert_eq!(skew_ms(&[fast, slow]), 690);
        let behind = Ahead::of(900, 1_000, 1_010);
        assert_eq!(skew_ms(&[fast, behind]), 790);
    }
}
