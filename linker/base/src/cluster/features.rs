//! What differs between the bundled broker and a Kafka cluster as the target. Other modules test a feature,
//! never the kind.

use kafka_protocol::messages::ApiKey;
use towpath_api::outcome::TargetKind;
use towpath_wire::client::{Client, To};
use towpath_wire::private::MIRROR_APPEND;

use crate::error::{LinkerError, Side};

/// What a plan's target can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetFeatures {
    /// For reports and the API.
    pub kind: TargetKind,
    /// The target stores batches unchanged at the source's offsets (MirrorAppend). Otherwise the link writes
    /// committed records as an ordinary producer, and keeps an offset map.
    pub keeps_offsets: bool,
    /// A topic's configs name its link and its source topic, and only the link writes to it or deletes from
    /// it. Otherwise the offset map records which topics are the link's.
    pub has_mirror_topics: bool,
    /// The target accepts every topic config of the source. Otherwise configs that describe how a cluster
    /// runs, such as `segment.bytes`, stay as the target's operators set them.
    pub copies_cluster_configs: bool,
    /// The durability of a record depends on its partition's replicas and leader elections, not on an object
    /// store.
    pub relies_on_replicas: bool,
    /// The target holds consumers by a group's route, and can move a share of its partitions (LinkGroup).
    /// Otherwise the link joins the group as a holder.
    pub routes_groups: bool,
    /// The target forwards produce requests to the source, and switches all topics at once (LinkTopics).
    /// Otherwise producers change clusters by themselves, and the link mirrors in both directions meanwhile.
    pub forwards_producers: bool,
    /// Producers can run transactions on the target, and commit a group's offsets in them.
    pub has_transactions: bool,
    /// Transactions may also write to the topics of a link.
    pub has_linked_transactions: bool,
    /// The number of partitions per topic has a fixed limit.
    pub limits_partitions: bool,
}

impl TargetFeatures {
    const BUNDLED: TargetFeatures = TargetFeatures {
        kind: TargetKind::Bundled,
        keeps_offsets: true,
        has_mirror_topics: true,
        copies_cluster_configs: true,
        relies_on_replicas: false,
        routes_groups: true,
        forwards_producers: true,
        has_transactions: true,
        has_linked_transactions: true,
        limits_partitions: true,
    };

    pub const KAFKA: TargetFeatures = TargetFeatures {
        kind: TargetKind::Kafka,
        keeps_offsets: false,
        has_mirror_topics: false,
        copies_cluster_configs: false,
        relies_on_replicas: true,
        routes_groups: false,
        forwards_producers: false,
        has_transactions: true,
        has_linked_transactions: true,
        limits_partitions: false,
    };

    /// Derives the features from the APIs that a broker of the target supports.
    ///
    /// # Errors
    /// No broker responds.
    pub async fn of(target: &Client) -> Result<TargetFeatures, LinkerError> {
        let connection = target
            .connection(To::Any)
            .await
            .map_err(LinkerError::cluster(Side::Target, "request the supported API versions"))?;
        let versions = connection.versions();
        if !versions.supports(MIRROR_APPEND, 0) {
            return Ok(TargetFeatures::KAFKA);
        }
        // Earlier releases of the bundled broker have no transaction coordinator.
        let has_transactions = versions.range(ApiKey::EndTxn as i16).is_some();
        Ok(TargetFeatures {
            has_transactions,
            has_linked_transactions: has_transactions,
            ..TargetFeatures::BUNDLED
        })
    }

    /// Completes the sentence "the target is …".
    pub fn name(self) -> &'static str {
        match self.kind {
            TargetKind::Bundled => "Towpath's bundled broker",
            TargetKind::Kafka => "a Kafka cluster",
        }
    }

    /// What this kind of target means for a migration, as one line of output each.
    pub fn consequences(self) -> &'static [&'static str] {
        match self.kind {
            TargetKind::Bundled => &[
                "Offsets are preserved: each record keeps its source offset, also in transactions.",
                "The broker holds consumers that start before the cutover, also those using assign().",
                "Monitors of a group that uses assign() must use the source until its cutover.",
                "Producers may change bootstrap.servers at any time: the broker forwards to the source.",
                "After `cutover --producers`, transactions are written back to the source as plain records.",
            ],
            TargetKind::Kafka => &[
                "Offsets are translated exactly. Use `offsets translate` for offsets stored outside Kafka.",
                "Committed transactions are mirrored as plain records; aborted ones are not mirrored.",
                "Group members are held while the service runs; `link` and `status` show how much longer.",
                "Consumers that use assign() are not held: start them after the cutover.",
                "Writes are not forwarded: change producers' bootstrap.servers after `cutover --producers`.",
                "A classic group moves with all its partitions; only KIP-848 groups support --partitions.",
            ],
        }
    }
}
