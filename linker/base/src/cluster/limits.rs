//! What a source cluster cannot guarantee, as `discover`, `doctor` and `link` report it before anything is
//! changed.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use towpath_plans::discovery::{ClusterLimit, ZOOKEEPER_GROUPS_FIX};
use towpath_plans::gates::OLD_FORMAT_FIX;
use towpath_wire::client::admin::{ConfigResource, ConfigValue, describe_configs, describe_topic_configs};
use towpath_wire::client::{Capability, Client};
use towpath_wire::private::MIRROR_APPEND;

/// The most topics that a limit names.
const NAMED_MAX: usize = 5;

/// The consequence of a missing capability, and its fix.
struct Row {
    capability: Capability,
    name: &'static str,
    consequence: &'static str,
    fix: &'static str,
}

const ROWS: &[Row] = &[
    Row {
        capability: Capability::StaticMembership,
        name: "static membership",
        consequence: "a move removes the members of a group with the sticky or a custom assignor, or with over 256 partitions (on Kafka \
                      2.3 also cooperative members, and from 2.2 on any members unless the service has DescribeConfigs on the cluster), so their \
                      uncommitted records are redelivered; and consumers stay held for at most group.max.session.timeout.ms without the service",
        fix: "raise that broker config to 30 minutes, and run a standby service",
    },
    Row {
        capability: Capability::IdempotentProducer,
        name: "InitProducerId",
        consequence: "the link cannot write back exactly once, so the producer cutover is blocked",
        fix: "raise inter.broker.protocol.version to 0.11.0 or later; on a managed service, enable idempotent producers",
    },
    Row {
        capability: Capability::Transactions,
        name: "transactions",
        consequence: "producers cannot roll back after a transaction has written to their topics on the target",
        fix: "start to use transactions only after `towpath complete`",
    },
    Row {
        capability: Capability::ProducerState,
        name: "DescribeProducers",
        consequence: "transactional producers are recognized only by open transactions and by the newest records of each partition",
        fix: "list each application's output under `writes` in its plan",
    },
    Row {
        capability: Capability::TransactionListing,
        name: "ListTransactions",
        consequence: "transactional IDs are not visible, so a move can fence only those that the plan lists",
        fix: "ask the owners for `transactional_ids`",
    },
    Row {
        capability: Capability::TopicIds,
        name: "topic IDs",
        consequence: "a topic that is deleted, re-created and refilled while the link is stopped is recognized only by its last mirrored record",
        fix: "do not re-create a linked topic",
    },
    Row {
        capability: Capability::AuthorizedOperations,
        name: "authorized operations",
        consequence: "if it enforces permissions, only those of the service to describe, read and write can be checked in advance",
        fix: "compare its ACLs with `towpath plan permissions`",
    },
    Row {
        capability: Capability::LastingOffsets,
        name: "offset retention for active groups",
        consequence: "the committed offset of an idle partition can expire, which blocks the group's cutover",
        fix: "raise offsets.retention.minutes, or set `uncommitted` in the plan",
    },
    Row {
        capability: Capability::Configs,
        name: "DescribeConfigs",
        consequence: "topic configs cannot be copied, and the rollback window is unknown",
        fix: "use a listener or a service tier that supports the request",
    },
    Row {
        capability: Capability::Acls,
        name: "DescribeAcls",
        consequence: "`security: copy` and --deny-direct are not available",
        fix: "grant access on the target, and revoke it on this cluster, with their own tools",
    },
    Row {
        capability: Capability::Quotas,
        name: "DescribeClientQuotas",
        consequence: "quotas are not copied",
        fix: "set them on the target with kafka-configs.sh",
    },
    Row {
        capability: Capability::PartitionCreation,
        name: "CreatePartitions",
        consequence: "a partition that is added on the target is not written back until this cluster has it too",
        fix: "add partitions on both clusters after the producer cutover",
    },
    Row {
        capability: Capability::RecordDeletion,
        name: "DeleteRecords",
        consequence: "records that are deleted on the target stay on this cluster",
        fix: "rely on its retention to delete them",
    },
    Row {
        capability: Capability::LogDirs,
        name: "DescribeLogDirs",
        consequence: "topic sizes are unknown, so the duration and the cost of the copy cannot be estimated",
        fix: "take the sizes from the brokers' metrics",
    },
];

/// Empty for a current Apache Kafka and for the bundled broker. Boxed, because the commands that await it are
/// nested deeply.
pub fn limits(client: &Client) -> BoxFuture<'_, Vec<ClusterLimit>> {
    Box::pin(async move {
        if client.supports(MIRROR_APPEND, 0) {
            return Vec::new();
        }
        let protocol = if uses_zookeeper(client) { inter_broker_protocol(client).await } else { None };
        // Brokers advertise these, but use them only once all brokers are declared to understand them.
        let is_disabled = |capability| match capability {
            Capability::StaticMembership => protocol.is_some_and(|version| version < (2, 3)),
            Capability::TopicIds => protocol.is_some_and(|version| version < (2, 8)),
            _ => false,
        };
        let missing = ROWS.iter().filter(|row| !client.offers(row.capability) || is_disabled(row.capability));
        let mut limits: Vec<_> =
            missing.map(|row| limit(format!("lacks {}", row.name), row.consequence, row.fix)).collect();
        if client.managed_service().is_some_and(|service| service.hides_offsets_topic())
            && client.offers(Capability::Transactions)
            && !client.offers(Capability::StableOffsets)
        {
            let consequence = "pending transactional commits are not visible, so a move can redeliver the records of a transaction";
            let fix = "stop each transactional application before its group moves";
            limits.push(limit("lacks require_stable and hides __consumer_offsets".into(), consequence, fix));
        }
        if client.offers(Capability::Acls) && !client.offers(Capability::PrefixedAcls) {
            limits.push(limit(
                "lacks prefixed ACLs".into(),
                "if it enforces permissions, it denies the transactional IDs under which Towpath forwards and pads transactions",
                "grant the service and the user in the broker's `sources:` Write on the transactional ID '*'",
            ));
        }
        let describes_groups = |version| client.supports(ApiKey::DescribeGroups as i16, version);
        if describes_groups(3) && !describes_groups(4) {
            let consequence =
                "they are inferred from assignments, and instances of Kafka Streams cannot be held";
            limits.push(limit(
                "hides subscriptions (KAFKA-9150)".into(),
                consequence,
                "stop such instances for their move, or upgrade to Kafka 2.4",
            ));
        }
        if uses_zookeeper(client) {
            let consequence =
                "groups that commit their offsets to ZooKeeper are not visible, and are not moved";
            limits.push(limit("uses ZooKeeper".into(), consequence, ZOOKEEPER_GROUPS_FIX));
            limits.push(limit(
                "may have consumers older than 0.11".into(),
                "they cannot fetch from the bundled broker or from Kafka 4, which no gate can see in advance",
                "check the brokers' metrics for Fetch versions below 4 or for message conversions, and upgrade those clients",
            ));
        }
        limits
    })
}

/// The limit that follows from the message format of these topics, if any.
pub async fn format_limit(client: &Client, topics: &[String]) -> Option<ClusterLimit> {
    // A missing permission is reported elsewhere.
    let described = Box::pin(describe_topic_configs(client, topics)).await.ok()?;
    let old = described.iter().filter(|(_, configs)| configs.as_ref().is_ok_and(has_old_format));
    let mut names: Vec<&str> = old.map(|(name, _)| name.as_str()).take(NAMED_MAX + 1).collect();
    if let Some(last) = names.get_mut(NAMED_MAX) {
        *last = "and more";
    }
    let consequence = "the producer cutover is blocked, and the mirror misses an unclean leader election if the log has grown again";
    (!names.is_empty()).then(|| {
        limit(
            format!("has a message format before 0.11 in {}", names.join(", ")),
            consequence,
            OLD_FORMAT_FIX,
        )
    })
}

/// Whether a topic stores new records in format v0 or v1, which have neither producer IDs nor headers.
pub fn has_old_format(configs: &BTreeMap<String, ConfigValue>) -> bool {
    version_in(configs, "message.format.version").is_some_and(|version| version < (0, 11))
}

/// Only a controller that was elected in ZooKeeper sends LeaderAndIsr.
pub fn uses_zookeeper(client: &Client) -> bool {
    const LEADER_AND_ISR: i16 = 4;
    client.supports(LEADER_AND_ISR, 0)
}

async fn inter_broker_protocol(client: &Client) -> Option<(u32, u32)> {
    let described = describe_configs(client, &[ConfigResource::Broker(client.controller()?)]).await.ok()?;
    described.values().flatten().find_map(|configs| version_in(configs, "inter.broker.protocol.version"))
}

/// The first two numbers of a value such as `0.10.2-IV0` or `2.3-IV1`.
fn version_in(configs: &BTreeMap<String, ConfigValue>, name: &str) -> Option<(u32, u32)> {
    let mut numbers = configs.get(name)?.value.as_ref()?.split(['.', '-']).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

fn limit(cause: String, consequence: &str, fix: &str) -> ClusterLimit {
    ClusterLimit { cause, consequence: consequence.to_owned(), fix: fix.to_owned() }
}
