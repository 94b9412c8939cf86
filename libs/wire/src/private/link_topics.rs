//! LinkTopics: a link's operations on the producers of its topics. Encoded as LinkGroup is.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::link_group::{decode, encode};
use super::{LinkGroupError, PrivateError};

/// On its source, a forwarded producer has its own transactional ID, followed by this text and a random
/// number.
pub const FORWARDED_ID_INFIX: &str = ".towpath-";

/// One operation on topics of one link; it applies to all of them or to none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTopicsRequest {
    /// The link's name.
    pub link: String,
    pub topics: Vec<String>,
    /// What to do.
    pub op: TopicsOp,
    /// Also requests [`LinkTopicsResponse::forwarding`]. Not an operation, so that an older broker ignores
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check_forwarding: Option<ForwardingCheck>,
}

/// Asks whether the broker's user at a source may write to topics, which need not be mirrored yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingCheck {
    /// Selects the entry of the broker's `sources:`.
    pub source_cluster_id: String,
    /// Topics of the source.
    pub topics: Vec<String>,
    /// Groups that the broker is to forward.
    #[serde(default)]
    pub groups: Vec<String>,
}

/// The result of a [`ForwardingCheck`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardingAccess {
    /// The broker's principal at the source, if it logs in by SASL.
    pub principal: Option<String>,
    /// The topics on which the source denies it Write.
    pub denied: Vec<String>,
    /// The topics on which the source denies it Read, which the commits of forwarded groups need.
    #[serde(default)]
    pub unreadable_topics: Vec<String>,
    /// The groups on which the source denies it Read.
    #[serde(default)]
    pub denied_groups: Vec<String>,
    /// Whether a source before Kafka 2.8 denies it IdempotentWrite.
    #[serde(default)]
    pub lacks_idempotent_write: bool,
    /// The broker's bootstrap addresses for the source that now lead to another cluster.
    #[serde(default)]
    pub switched_addresses: Vec<String>,
    /// Whether the broker rejects its clients' writes, because only the source has an authorizer.
    #[serde(default)]
    pub bypasses_acls: bool,
}

/// What to do with the producers of topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum TopicsOp {
    /// What they send waits from now on. Answered once nothing that they sent before is on its way to the
    /// source. They go on by themselves after `for_ms`.
    Hold {
        /// Number of the attempt, counted up by the link.
        attempt: u64,
        /// How long they wait at most, in ms.
        for_ms: u64,
    },
    /// They write to another cluster from now on, beginning with what waits. ROUTE_CONFLICT unless they have
    /// waited since the `Hold` of the same attempt and every partition ends where `ends` says. Does nothing
    /// if they write there already.
    Move {
        /// The attempt that holds them.
        attempt: u64,
        /// Where they write from now on.
        to: Writes,
        /// Every partition of the topics.
        ends: Vec<PartitionEnd>,
    },
    /// As `Hold` and `Move` to the target, without waiting for the source. The partitions accept no further mirrored
    /// batch, and their open transactions are aborted. ROUTE_CONFLICT unless the mirrored records of every partition
    /// end where `ends` says. Does nothing if the producers already write to the target.
    FailOver {
        attempt: u64,
        /// Every partition of the topics.
        ends: Vec<PartitionEnd>,
    },
    /// The source has everything before these offsets. Nothing after them is deleted while the topics are
    /// written back.
    WrittenBack {
        /// By partition.
        ends: Vec<PartitionEnd>,
    },
    /// Rejects the fetches that wait at these offsets, which the source lacks. With an empty list, returns
    /// the offsets to check next in [`LinkTopicsResponse::awaited`]. Applies to all mirror topics of the
    /// link.
    CheckAwaited {
        /// Offsets of an earlier response that are beyond the source's log end offset.
        out_of_range: Vec<PartitionEnd>,
    },
    /// Changes nothing, and returns [`LinkTopicsResponse::stranded`].
    CheckReturn,
    /// They go on where they were.
    Release,
    /// The topics are ordinary ones from now on: no link writes them, or writes them back.
    Forget,
    /// Changes nothing and returns the state.
    Describe,
}

/// The cluster that a topic's records are written to first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Writes {
    /// The source; what arrives here is forwarded to it.
    Source,
    /// This one; the link writes everything back to the source.
    Target,
}

/// Where a partition's log ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionEnd {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The next offset.
    pub offset: i64,
}

/// The response: an error, or the topics after the operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTopicsResponse {
    /// Why it was refused.
    #[serde(default)]
    pub error: Option<LinkGroupError>,
    /// The topics after the operation.
    #[serde(default)]
    pub topics: Vec<LinkTopicState>,
    /// For [`TopicsOp::CheckAwaited`]: offsets beyond the end of a mirror at which fetches wait.
    #[serde(default)]
    pub awaited: Vec<PartitionEnd>,
    /// For [`TopicsOp::CheckReturn`]: why transactional producers of the topics could not be forwarded after
    /// a rollback.
    #[serde(default)]
    pub stranded: Vec<String>,
    /// For [`LinkTopicsRequest::check_forwarding`]; `None` if the broker does not forward to that source.
    #[serde(default)]
    pub forwarding: Option<ForwardingAccess>,
}

/// One topic and its producers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTopicState {
    /// Topic name.
    pub topic: String,
    /// Where they write; `None`: to this cluster, as to any ordinary topic.
    #[serde(default)]
    pub writes: Option<Writes>,
    /// Whether they wait.
    #[serde(default)]
    pub is_held: bool,
    /// Whether the broker can forward to the source: it has the address, and has reached it.
    #[serde(default)]
    pub forwards: bool,
    /// Who it logs in as there, if it does so by SASL.
    #[serde(default)]
    pub forwards_as: Option<String>,
    /// What came through this broker, by partition.
    #[serde(default)]
    pub forwarded: Vec<Forwarded>,
    /// Before which offset records were deleted on request since the broker started, by partition; 0: none
    /// were. What retention deletes does not count.
    #[serde(default)]
    pub deleted_before: Vec<i64>,
    /// The clients that have produced to it through this cluster in the last ten minutes. A broker's restart
    /// forgets them.
    #[serde(default)]
    pub producers: Vec<TopicProducer>,
    /// The producer IDs under which transactions were forwarded to a source that cannot list transactional
    /// IDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counterparts: Vec<i64>,
    /// How long the source has recently taken to acknowledge forwarded requests, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_ack_us: Option<u64>,
    /// The recent write rate of each partition, whoever writes. Only a cluster measures it, and a single
    /// broker reports 0.
    #[serde(default)]
    pub bytes_per_s: Vec<u64>,
}

/// A client that produces through the target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicProducer {
    /// Its `client.id`.
    pub client_id: String,
    /// Its address as Kafka prints it: `/10.0.0.7`.
    pub client_host: String,
    /// In ms since the epoch.
    pub last_write_ms: i64,
    /// Recognized by its batches or by its client ID.
    #[serde(default)]
    pub is_kafkajs: bool,
    /// The client has announced itself as Apache Kafka's Java client.
    #[serde(default)]
    pub is_java: bool,
    /// `None` from an older broker.
    #[serde(default)]
    pub busiest: Option<ProducerRate>,
    /// The latest response in which the source has throttled this client ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle: Option<crate::client::Throttle>,
}

/// What one connection has written to one partition during the last minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProducerRate {
    pub bytes_per_s: u64,
    pub partition: i32,
    /// The client's largest batch, which is a lower bound of its `batch.size`.
    pub batch_bytes_max: u64,
    #[serde(default)]
    pub is_transactional: bool,
    /// For a client behind a front: how long the front's put budget can delay a request.
    pub staging_delay_ms: Option<u64>,
}

/// The last offsets of a partition that the source has given to records which came through this broker: all
/// of them, since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarded {
    /// The first. Somebody else wrote before it, or nobody.
    pub from: i64,
    /// One past the last; 0: nothing was forwarded.
    pub to: i64,
    /// When the last offset was passed over that somebody else got, UTC ms; 0: none was since the broker
    /// started. Records say when they were made, not when they were written.
    #[serde(default)]
    pub passed_over_ms: i64,
}

impl Forwarded {
    /// The source has given these offsets, at `now_ms`.
    pub fn acknowledged(&mut self, from: i64, to: i64, now_ms: i64) {
        if self.to == 0 {
            self.from = from;
        } else if from > self.to {
            (self.from, self.passed_over_ms) = (from, now_ms);
        }
        self.to = self.to.max(to);
    }
}

impl LinkTopicsRequest {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<LinkTopicsRequest, PrivateError> {
        decode("LinkTopicsRequest", body)
    }
}

impl LinkTopicsResponse {
    /// The body without a header.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body without a header.
    pub fn decode(body: &[u8]) -> Result<LinkTopicsResponse, PrivateError> {
        decode("LinkTopicsResponse", body)
    }
}
