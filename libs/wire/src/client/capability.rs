//! What a cluster can do, derived from its ApiVersions response. Callers test a capability and never a Kafka
//! release, because managed services omit APIs that their release has.

use kafka_protocol::messages::ApiKey;

use super::versions::ApiVersions;

/// A part of the protocol that some supported clusters lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// Members can join, be described and be removed by `group.instance.id` (KIP-345).
    StaticMembership,
    /// Responses report the client's permissions (KIP-430).
    AuthorizedOperations,
    /// OffsetFetch waits for pending transactional commits (KIP-447).
    StableOffsets,
    /// Leaders describe the producers of a partition (KIP-664).
    ProducerState,
    /// Coordinators list and describe transactional IDs (KIP-664).
    TransactionListing,
    Transactions,
    IdempotentProducer,
    /// A leader accepts any first sequence number from a producer that it does not know (KIP-360).
    AnyFirstSequence,
    /// Metadata has a field for topic IDs (KIP-516).
    TopicIds,
    /// A leader compares the epoch of the last fetched batch, and reports truncation (KIP-595).
    LeaderEpochs,
    /// Committed offsets do not expire while their group has members (KIP-211).
    LastingOffsets,
    OffsetDeletion,
    GroupDeletion,
    RecordDeletion,
    PartitionCreation,
    /// Configs can be described.
    Configs,
    /// One config can be changed without replacing the others (KIP-339).
    IncrementalConfigs,
    Acls,
    /// ACLs have a pattern type (KIP-290).
    PrefixedAcls,
    /// The host of an ACL can be a subnet (KIP-1276).
    SubnetAcls,
    Quotas,
    ScramUsers,
    LogDirs,
    /// Batches may be compressed with Zstandard (KIP-110).
    Zstd,
    /// CreateTopics accepts -1 for the cluster's defaults (KIP-464).
    TopicDefaults,
    /// SASL messages are wrapped in SaslAuthenticate requests (KIP-152).
    SaslRequests,
}

impl Capability {
    /// The APIs that the capability needs, each with the first sufficient version.
    pub fn apis(self) -> &'static [(ApiKey, i16)] {
        use ApiKey as A;
        match self {
            Capability::StaticMembership => &[(A::JoinGroup, 5), (A::LeaveGroup, 3), (A::DescribeGroups, 4)],
            Capability::AuthorizedOperations => &[(A::Metadata, 8), (A::DescribeGroups, 3)],
            Capability::StableOffsets => &[(A::OffsetFetch, 7)],
            Capability::ProducerState => &[(A::DescribeProducers, 0)],
            Capability::TransactionListing => &[(A::ListTransactions, 0), (A::DescribeTransactions, 0)],
            Capability::Transactions => &[(A::AddPartitionsToTxn, 0), (A::EndTxn, 0)],
            Capability::IdempotentProducer => &[(A::InitProducerId, 0)],
            Capability::AnyFirstSequence => &[(A::InitProducerId, 3)],
            Capability::TopicIds => &[(A::Metadata, 10)],
            Capability::LeaderEpochs => &[(A::Fetch, 12)],
            Capability::LastingOffsets => &[(A::OffsetCommit, 5)],
            Capability::OffsetDeletion => &[(A::OffsetDelete, 0)],
            Capability::GroupDeletion => &[(A::DeleteGroups, 0)],
            Capability::RecordDeletion => &[(A::DeleteRecords, 0)],
            Capability::PartitionCreation => &[(A::CreatePartitions, 0)],
            Capability::Configs => &[(A::DescribeConfigs, 0)],
            Capability::IncrementalConfigs => &[(A::IncrementalAlterConfigs, 0)],
            Capability::Acls => &[(A::DescribeAcls, 0)],
            Capability::PrefixedAcls | Capability::SubnetAcls => &[(A::DescribeAcls, 1)],
            Capability::Quotas => &[(A::DescribeClientQuotas, 0)],
            Capability::ScramUsers => &[(A::DescribeUserScramCredentials, 0)],
            Capability::LogDirs => &[(A::DescribeLogDirs, 0)],
            Capability::Zstd => &[(A::Produce, 7)],
            Capability::TopicDefaults => &[(A::CreateTopics, 4)],
            Capability::SaslRequests => &[(A::SaslHandshake, 1)],
        }
    }
}

impl ApiVersions {
    /// Whether this broker advertises everything that the capability needs.
    pub fn offers(&self, capability: Capability) -> bool {
        let has = |&(api, since): &(ApiKey, i16)| self.range(api as i16).is_some_and(|(_, max)| max >= since);
        capability.apis().iter().all(has)
            && (capability != Capability::SubnetAcls || self.enforces_subnet_acls())
    }
}
