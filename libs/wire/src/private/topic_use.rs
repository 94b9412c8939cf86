//! TopicUse: which topics clients have requested, which of their writes were rejected, which groups wait for
//! a check of the source, and which linking service owns each family. Encoded as LinkGroup is.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::link_group::{decode, encode};
use super::{LinkGroupError, PrivateError};

/// The value of `towpath.mirror.state` while the brokers check that an ordinary topic is empty, to replace it
/// with a mirror topic.
pub const ADOPTING: &str = "adopting";
/// How the client IDs begin with which a dedicated MirrorMaker 2 cluster produces.
pub const MIRROR_MAKER_PRODUCER: &str = "connector-producer-MirrorSourceConnector-";
/// How long a broker keeps an [`OffsetsQuery`] and its result.
pub const QUERY_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicUseRequest {
    pub source_cluster_id: String,
    /// Replaces the reservation for that source.
    pub reserve: Option<Reservation>,
    /// Also returns the requests for linked topics, which are far more numerous.
    pub with_linked: bool,
    /// Makes or renews these claims. The response then has `owners` instead of `uses`.
    pub claims: Option<Vec<FamilyClaim>>,
    /// With `claims`, only the owner of this family is wanted. Older brokers return all owners.
    pub family: Option<String>,
    /// The results of earlier queries. If set, all other fields are ignored, and the response has only
    /// `offsets_queries`.
    pub source_offsets: Option<Vec<SourceOffsets>>,
}

/// A group that no link has declared waits for its offsets in a mirror topic, and the broker has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetsQuery {
    pub id: Uuid,
    pub group: String,
    pub topic: String,
    pub link: String,
    pub source_cluster_id: String,
    /// The partitions that consumers have requested so far.
    pub partitions: BTreeSet<i32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceOffsets {
    pub query_id: Uuid,
    /// All partitions of the topic for which the group has an offset on the source. `None` if the service cannot
    /// find out.
    pub committed: Option<BTreeSet<i32>>,
}

/// The time for which one journal has a family: from `link` until the link ends, or another service takes it
/// over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FamilyTerm {
    pub generation: u64,
    /// Distinguishes services that link at the same time.
    pub id: Uuid,
}

impl FamilyTerm {
    /// Whether an owner with this term keeps the family from a service with `other`.
    pub fn excludes(self, other: FamilyTerm) -> bool {
        self != other && self.generation >= other.generation
    }
}

/// One run of a linking service. A successor on the same store is further in the journal than its predecessor,
/// and an outdated copy of the store is not as far.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceProcess {
    pub journal_index: u64,
    pub instance: String,
}

/// A linking service's statement that it runs a family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FamilyClaim {
    pub source_cluster_id: String,
    pub family: String,
    #[serde(rename = "tenure")]
    pub term: FamilyTerm,
    /// The service's name, host and address, for messages.
    pub service: String,
    /// The service's requests are not evidence for other services either.
    pub client_id: String,
    /// The names that stay free, although another service reserves them.
    pub ignored_topics: BTreeSet<String>,
    /// The time without a renewal after which the service counts as lost.
    pub lease_ms: u64,
    pub is_released: bool,
    /// Distinguishes services on copies of one store, which have the same term. `None` from an earlier version.
    pub process: Option<ServiceProcess>,
}

impl FamilyClaim {
    pub fn is_for_same_family(&self, other: &FamilyClaim) -> bool {
        self.family == other.family && self.source_cluster_id == other.source_cluster_id
    }

    /// Whether this claim has the term of `other`, but comes from a later process.
    pub fn supersedes(&self, other: &FamilyClaim) -> bool {
        let (Some(own), Some(others)) = (&self.process, &other.process) else { return false };
        self.term == other.term && own.instance != others.instance && own > others
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FamilyOwner {
    pub claim: FamilyClaim,
    /// The time since the last renewal.
    pub silent_ms: u64,
}

impl FamilyOwner {
    pub fn is_running(&self) -> bool {
        !self.claim.is_released && self.silent_ms < self.claim.lease_ms
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The source's topics. While a topic of that source is linked, only a link can create topics with these
    /// names.
    pub topics: BTreeSet<String>,
    /// The requests of the linking service are not evidence.
    pub own_client_ids: BTreeSet<String>,
}

/// The evidence of all brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicUseResponse {
    pub error: Option<LinkGroupError>,
    pub uses: Vec<TimedUse>,
    /// The broker's principal on the source, whose ACLs are not those of an application.
    pub forwards_as: Option<String>,
    pub owners: Vec<FamilyOwner>,
    /// The queries that have no result yet.
    pub offsets_queries: Vec<OffsetsQuery>,
}

/// A client's request for a topic's metadata or creation, or its rejected write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicUse {
    pub topic: String,
    /// The error code of a rejected write.
    pub rejected_with: Option<i16>,
    /// Whether the rejected request was a Metadata request, which consumers and monitors send too.
    #[serde(default)]
    pub is_denied_lookup: bool,
    pub client_id: String,
    /// As Kafka prints it: `/10.0.0.7`.
    pub client_host: String,
    pub principal: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedUse {
    pub what: TopicUse,
    /// The time since the last occurrence, which does not depend on the receiver's clock.
    pub age_ms: i64,
}

impl TopicUseRequest {
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    pub fn decode(body: &[u8]) -> Result<TopicUseRequest, PrivateError> {
        decode("TopicUseRequest", body)
    }
}

impl TopicUseResponse {
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    pub fn decode(body: &[u8]) -> Result<TopicUseResponse, PrivateError> {
        decode("TopicUseResponse", body)
    }
}
