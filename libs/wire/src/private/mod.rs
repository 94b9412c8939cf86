//! Towpath's own APIs in Kafka's framing: MirrorAppend, LinkGroup, LinkTopics, InspectStore, DescribeBrokers,
//! Peer and TopicUse.
//!
//! All have request header v1, response header v0 and non-flexible encoding. Owns only the encoding; the
//! broker's modules `partition::mirror`, `group`, `handover` and `inspect` implement them.

mod describe_brokers;
mod forwarded_id;
mod group_forwarding;
mod inspect_store;
mod link_group;
mod link_topics;
mod mirror_append;
mod topic_use;

pub use describe_brokers::{
    BackupDestination, BrokerHealth, BrokerStatus, BrokersStatus, DamagedOffsets, DescribeBrokersResponse,
    FailingJob, PartitionOnBroker, PutBudgetStatus, RecordBytes, StoreStatus, TransferStatus, WalStatus,
};
pub use forwarded_id::{cluster_bits, is_forwarded_by};
pub use group_forwarding::{
    DroppedMetadata, ForwardingProblem, ForwardingProblemKind, ForwardingState, GroupForwarding,
};
pub use inspect_store::{
    DISK_WAL_PREFIX, InspectStoreRequest, InspectStoreResponse, KeySearch, StoreCounters, StoreDescription,
};
pub use link_group::{
    GroupOffset, GroupOp, LinkGroupError, LinkGroupMember, LinkGroupRequest, LinkGroupResponse,
    LinkGroupState, Route, SourceHolder,
};
pub use link_topics::{
    FORWARDED_ID_INFIX, Forwarded, ForwardingAccess, ForwardingCheck, LinkTopicState, LinkTopicsRequest,
    LinkTopicsResponse, PartitionEnd, ProducerRate, TopicProducer, TopicsOp, Writes,
};
pub use mirror_append::{
    MirrorAppendPartition, MirrorAppendPartitionResponse, MirrorAppendRequest, MirrorAppendResponse,
    MirrorAppendTopic, MirrorAppendTopicResponse,
};
pub use topic_use::{
    ADOPTING, FamilyClaim, FamilyOwner, FamilyTerm, MIRROR_MAKER_PRODUCER, OffsetsQuery, QUERY_LIFETIME,
    Reservation, ServiceProcess, SourceOffsets, TimedUse, TopicUse, TopicUseRequest, TopicUseResponse,
};

/// API key of [`MirrorAppendRequest`], far above the keys that Kafka assigns.
pub const MIRROR_APPEND: i16 = 30001;
/// API key of [`LinkGroupRequest`].
pub const LINK_GROUP: i16 = 30002;
/// API key of [`LinkTopicsRequest`].
pub const LINK_TOPICS: i16 = 30003;
/// API key of [`InspectStoreRequest`].
pub const INSPECT_STORE: i16 = 30004;
/// API key of the request without a body that returns a [`DescribeBrokersResponse`].
pub const DESCRIBE_BROKERS: i16 = 30005;
/// API key of the requests between the brokers of a cluster. The bodies of request and response are opaque to
/// this crate.
pub const PEER: i16 = 30006;
/// API key of [`TopicUseRequest`].
pub const TOPIC_USE: i16 = 30007;
/// Version of LinkGroup from which on brokers know [`GroupOp::Withdraw`]. The messages are the same in all.
pub const WITHDRAWS_SINCE: i16 = 1;
/// How long the members wait for the change of route after the last [`GroupOp::Withdraw`]. They then resume.
pub const WITHDRAWAL_MS: u64 = 5_000;
/// Version of LinkGroup from which on a group may be on both sides, each with a share of its partitions.
pub const SHARES_SINCE: i16 = 2;
/// Version of LinkGroup from which on brokers know [`GroupOp::Park`]. Older brokers keep all held members
/// parked.
pub const PARKS_SINCE: i16 = 3;
/// Version of LinkGroup from which on brokers know [`GroupOp::Standby`], and stop Kafka Streams in order.
pub const STANDBY_SINCE: i16 = 4;
/// Version of LinkGroup from which on brokers know [`GroupOp::Forward`], [`GroupOp::Freeze`] and
/// [`GroupOp::Thaw`].
pub const FORWARDS_SINCE: i16 = 5;
/// Version of LinkGroup from which on brokers know [`GroupOp::ServeOffsets`].
pub const SERVES_OFFSETS_SINCE: i16 = 6;
/// Version of LinkGroup from which on brokers enforce the ACLs for subnets. Their `metadata.version` does not say so,
/// because tools infer other features from that level.
pub const SUBNET_ACLS_SINCE: i16 = 7;
/// Version of LinkGroup from which on brokers know [`GroupOp::KeepHolder`].
pub const KEEPS_HOLDER_SINCE: i16 = 8;
/// Version of LinkTopics from which on brokers know [`TopicsOp::FailOver`].
pub const FAILS_OVER_SINCE: i16 = 1;

/// Most partitions of one topic on a broker with these APIs. Apache Kafka's controller creates at most as
/// many at a time; the limit keeps requests and metadata entries small.
pub const PARTITIONS_MAX: i32 = 10_000;

/// Error codes beyond Kafka's own, in these APIs only.
pub mod code {
    /// The topic is not a mirror topic of this link.
    pub const NOT_MIRROR_TOPIC: i16 = 1001;
    /// The source's cluster id or topic id is not the one that the mirror topic was created for.
    pub const MIRROR_IDENTITY_CHANGED: i16 = 1002;
    /// The batches begin before the mirror's end and are not a replay.
    pub const MIRROR_OFFSET_BACKWARD: i16 = 1003;
    /// A replay has other content at the same offsets. The partition is halted.
    pub const MIRROR_MISMATCH: i16 = 1004;
    /// The partition was halted earlier and an operator has to resume it.
    pub const MIRROR_HALTED: i16 = 1005;
    /// The group's route or attempt is not what the request expects.
    pub const ROUTE_CONFLICT: i16 = 1006;
    /// The group or topic belongs to another link.
    pub const LINK_CONFLICT: i16 = 1007;
    /// The target cannot keep a producer ID of the source apart from its own.
    pub const PRODUCER_ID_RESERVED: i16 = 1008;
    /// An earlier offset range never arrived: the batches would leave a gap after the mirror's end.
    pub const MIRROR_GAP: i16 = 1009;
}

/// A private request or response that does not decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrivateError {
    /// The bytes do not match the message's encoding.
    #[error("{api} is malformed at byte {position}: {reason}; fix: run the same version on both ends")]
    Malformed {
        /// Which message.
        api: &'static str,
        /// Offset in the body.
        position: usize,
        /// What is wrong.
        reason: String,
    },
}

#[cfg(test)]
mod tests;
