//! The API versions that the broker supports.
//!
//! Written by hand, because `kafka_protocol`'s `valid_versions()` lists what it can decode, not what a broker
//! implements. For each of its APIs, the broker serves the versions that Apache Kafka 3.9 or 4.1 serves to clients.
//! Other APIs, such as those of share groups, are not advertised, so that clients fail early with their own error.

use crate::private;

/// What the broker advertises and accepts: API key, lowest and highest version.
///
/// Sorted by key. Includes Towpath's private APIs; clients ignore keys that they do not know (KIP-35).
pub const BROKER_VERSIONS: &[(i16, i16, i16)] = &[
    // Produce. From 0, because librdkafka takes a minimum above 0 for "cannot compress" (KAFKA-18659); 0..=2
    // carry message formats v0 and v1.
    (0, 0, 13),
    (1, 4, 18), // Fetch; below 4 the records would need down-conversion
    (2, 0, 10), // ListOffsets
    (3, 0, 13), // Metadata
    (8, 0, 9),  // OffsetCommit
    (9, 0, 9),  // OffsetFetch
    (10, 0, 6), // FindCoordinator
    (11, 0, 9), // JoinGroup
    (12, 0, 4), // Heartbeat
    (13, 0, 5), // LeaveGroup
    (14, 0, 5), // SyncGroup
    (15, 0, 6), // DescribeGroups
    (16, 0, 5), // ListGroups
    (17, 0, 1), // SaslHandshake
    (18, 0, 4), // ApiVersions
    (19, 0, 7), // CreateTopics
    (20, 0, 6), // DeleteTopics
    (21, 0, 2), // DeleteRecords
    (22, 0, 5), // InitProducerId; 6 is two-phase commit (KIP-939)
    (23, 0, 4), // OffsetForLeaderEpoch
    (24, 0, 3), // AddPartitionsToTxn; 4 and above are between brokers
    (25, 0, 4), // AddOffsetsToTxn
    (26, 0, 5), // EndTxn
    (27, 1, 1), // WriteTxnMarkers; only brokers have sent 0
    (28, 0, 5), // TxnOffsetCommit
    (29, 0, 3), // DescribeAcls
    (30, 0, 3), // CreateAcls
    (31, 0, 3), // DeleteAcls
    (32, 0, 4), // DescribeConfigs
    (33, 0, 2), // AlterConfigs
    (35, 0, 4), // DescribeLogDirs
    (36, 0, 2), // SaslAuthenticate
    (37, 0, 3), // CreatePartitions
    (42, 0, 2), // DeleteGroups
    (43, 0, 2), // ElectLeaders
    (44, 0, 1), // IncrementalAlterConfigs
    (45, 0, 1), // AlterPartitionReassignments
    (46, 0, 0), // ListPartitionReassignments
    (47, 0, 0), // OffsetDelete
    (48, 0, 1), // DescribeClientQuotas
    (49, 0, 1), // AlterClientQuotas
    (50, 0, 0), // DescribeUserScramCredentials
    (51, 0, 0), // AlterUserScramCredentials
    (55, 0, 2), // DescribeQuorum
    (60, 0, 2), // DescribeCluster
    (61, 0, 0), // DescribeProducers
    (65, 0, 0), // DescribeTransactions
    (66, 0, 2), // ListTransactions
    (68, 0, 1), // ConsumerGroupHeartbeat
    (69, 0, 1), // ConsumerGroupDescribe
    (74, 0, 1), // ListConfigResources, which kafka-configs asks before it describes a group
    (75, 0, 0), // DescribeTopicPartitions
    (private::MIRROR_APPEND, 0, 0),
    (private::LINK_GROUP, 0, private::KEEPS_HOLDER_SINCE),
    (private::LINK_TOPICS, 0, private::FAILS_OVER_SINCE),
    (private::INSPECT_STORE, 0, 0),
    (private::DESCRIBE_BROKERS, 0, 0),
    (private::PEER, 0, 0),
    (private::TOPIC_USE, 0, 0),
];

/// The APIs whose lowest versions `kafka_protocol` cannot decode: the broker does it itself.
pub const BELOW_CRATE_MIN: [i16; 12] = [0, 2, 8, 9, 19, 20, 23, 29, 30, 31, 32, 35];

/// The advertised versions of an API, or `None` when the broker does not support it.
pub fn range(api_key: i16) -> Option<(i16, i16)> {
    BROKER_VERSIONS.iter().find(|(key, _, _)| *key == api_key).map(|(_, min, max)| (*min, *max))
}

/// Whether the broker supports this version of this API.
pub fn is_supported(api_key: i16, api_version: i16) -> bool {
    range(api_key).is_some_and(|(min, max)| (min..=max).contains(&api_version))
}

/// Whether the key is one of Towpath's own APIs ([`private`]).
pub fn is_private(api_key: i16) -> bool {
    matches!(
        api_key,
        private::MIRROR_APPEND
            | private::LINK_GROUP
            | private::LINK_TOPICS
            | private::INSPECT_STORE
            | private::DESCRIBE_BROKERS
            | private::PEER
            | private::TOPIC_USE
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_its_ranges_are_not_empty() {
        assert!(BROKER_VERSIONS.windows(2).all(|pair| pair[0].0 < pair[1].0));
        assert!(BROKER_VERSIONS.iter().all(|(_, min, max)| min <= max));
    }

    #[test]
    fn the_crate_decodes_every_advertised_version_but_those_that_the_broker_decodes_itself() {
        use kafka_protocol::messages::ApiKey;
        for (key, min, max) in BROKER_VERSIONS.iter().filter(|(key, _, _)| !is_private(*key)) {
            let crate_range = ApiKey::try_from(*key).unwrap().valid_versions();
            let begins_below = *min < crate_range.min;
            assert_eq!(begins_below, BELOW_CRATE_MIN.contains(key), "API {key}");
            assert!(*max <= crate_range.max, "API {key}");
        }
    }
}
