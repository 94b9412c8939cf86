//! What would block or complicate the move of a proposed family. The gates check the same conditions again
//! before each move.

use std::collections::{BTreeMap, BTreeSet};

use super::family::FindingKind::{self, *};
use super::family::FindingSeverity::{self, Blocker, Note, Warning};
use super::family::{EdgeRelation, FamilyFinding, ProposedFamily};
use super::inventory::{
    GroupFacts, GroupForwarding, Inventory, InventorySection, NOT_REPORTED_FIX, TargetFacts, TopicFacts,
    TopicRole, ZOOKEEPER_GROUPS_FIX,
};
use super::leftovers::{is_of_tool, unused_offsets};
use super::naming::listed;
use super::quotas::EstateLoad;
use super::redeploy::held_because;
use crate::gates;
use crate::model::{Gates, format_duration};

/// A group that has only ever committed offsets counts as abandoned after this time. Flink commits once per
/// checkpoint.
const ABANDONED_AFTER_MS: i64 = 24 * 3_600_000;
/// A group keeps its protocol type when its application changes to `assign()`. A commit within this time may
/// be such a client's.
const RECENT_COMMIT_MS: i64 = 15 * 60_000;

const APPLY_FIXES: &str = "apply the fixes that the scan lists for what is not visible, and scan again";

impl FindingKind {
    /// A few words for a table.
    pub fn label(self) -> &'static str {
        match self {
            UnsupportedGroup => "unsupported group type",
            ConsumesInternalTopic => "consumer of an internal topic",
            ConsumesHiddenTopic => "consumer of a hidden topic",
            OfflinePartitions => "offline partitions",
            Transactions => "transactions",
            Streams => "Kafka Streams",
            ConsumerProtocol => "KIP-848",
            MustStop => "consumers must stop",
            Memberless => "commits without members",
            Uncommitted => "partitions without commits",
            Connector => "connectors",
            Schemas => "schemas",
            MirrorMaker => "MirrorMaker 2",
            ShortRetention => "short retention",
            WriteRate => "high write rate",
            TieredStorage => "tiered storage",
            OldFormat => "old message format",
            ZookeeperGroups => "groups in ZooKeeper not visible",
            GeneratedGroupId => "generated group IDs",
            ReplyGroup => "held reply consumers",
            SharedProcess => "process shared with another family",
            Kafkajs => "KafkaJS producers",
            NoConsumer => "no consumer group",
            NotVisible => "partly not visible",
            SharedGroup => "shared groups",
            SharedPrincipal => "shared principals",
            Cooperative => "cooperative assignor",
            HeldGroup => "held groups",
            IdleGroup => "idle groups",
            Leftover => "leftovers",
            Quotas => "quotas",
            DifferentOffsets => "different offsets",
            IdenticalOffsets => "identical offsets",
        }
    }
}

/// The estate, with what spans its families.
pub(super) struct Findings<'a> {
    inventory: &'a Inventory,
    target: &'a TargetFacts,
    /// By topic: the groups of other families that consume it.
    shared_groups: BTreeMap<String, BTreeSet<String>>,
    /// By topic: the shared principals that may write it.
    shared_writers: BTreeMap<&'a str, BTreeSet<String>>,
    /// By topic: the groups of command-line tools that consume it.
    tool_groups: BTreeMap<&'a str, BTreeSet<String>>,
    load: EstateLoad,
}

/// The findings of one family.
#[derive(Default)]
struct Found(Vec<FamilyFinding>);

impl Found {
    /// Adds a finding if it has subjects. Their names follow `what`.
    fn add(
        &mut self,
        kind: FindingKind,
        severity: FindingSeverity,
        subjects: Vec<String>,
        what: &str,
        remedy: &str,
    ) {
        if !subjects.is_empty() {
            let message = format!("{what}: {}", listed(&subjects));
            self.0.push(FamilyFinding { kind, severity, subjects, message, remedy: remedy.to_owned() });
        }
    }
}

/// Whether the group has committed offsets for a topic that no plan can mirror.
pub(super) fn consumes_internal_topic(group: &GroupFacts) -> bool {
    group.consumed().iter().any(|topic| crate::topics::is_cluster_topic(topic))
}

fn has_uuid(name: &str) -> bool {
    name.as_bytes()
        .windows(uuid::fmt::Hyphenated::LENGTH)
        .any(|part| uuid::Uuid::try_parse_ascii(part).is_ok())
}

fn is_empty(group: &GroupFacts) -> bool {
    group.members.as_ref().is_some_and(Vec::is_empty)
}

/// Whether a consumer may commit for the empty group less often than the scan could observe.
pub(super) fn may_commit_unobserved(group: &GroupFacts, observed_ms: i64) -> bool {
    let never_had_members = group.protocol_type.is_empty();
    let limit_ms = if never_had_members { ABANDONED_AFTER_MS } else { RECENT_COMMIT_MS };
    let is_recent = |commit_ms: i64| observed_ms.saturating_sub(commit_ms) < limit_ms;
    is_empty(group)
        && !group.commits_without_members
        && group.idle_since_ms.map_or(never_had_members, is_recent)
}

impl<'a> Findings<'a> {
    pub(super) fn new(
        inventory: &'a Inventory,
        target: &'a TargetFacts,
        families: &[ProposedFamily],
        shared_principals: &BTreeSet<String>,
    ) -> Findings<'a> {
        let mut findings = Findings {
            inventory,
            target,
            shared_groups: BTreeMap::new(),
            shared_writers: BTreeMap::new(),
            tool_groups: BTreeMap::new(),
            load: EstateLoad::of(inventory, families),
        };
        for group in inventory.groups.iter().filter(|group| is_of_tool(group)) {
            for topic in group.consumed() {
                findings.tool_groups.entry(topic).or_default().insert(group.name.clone());
            }
        }
        let edges = families.iter().flat_map(|family| &family.edges);
        for edge in edges.filter(|edge| edge.relation == EdgeRelation::Uses) {
            findings.shared_groups.entry(edge.to.name.clone()).or_default().insert(edge.from.name.clone());
        }
        for principal in
            inventory.principals.iter().flatten().filter(|one| shared_principals.contains(&one.name))
        {
            for topic in &principal.writes {
                findings.shared_writers.entry(topic).or_default().insert(principal.name.clone());
            }
        }
        findings
    }

    pub(super) fn of(&self, family: &ProposedFamily) -> Vec<FamilyFinding> {
        let mut found = Found::default();
        self.of_groups(family, &mut found);
        self.of_topics(family, &mut found);
        self.of_producers(family, &mut found);
        self.of_capacity(family, &mut found);
        found.0.extend(super::offsets::findings(self.inventory, self.target, family));
        found.0.extend(self.load.findings(self.inventory, self.target, family));
        found.0.sort_by_key(|finding| (finding.severity, finding.kind));
        found.0
    }

    fn of_groups(&self, family: &ProposedFamily, found: &mut Found) {
        let groups: Vec<&GroupFacts> =
            family.groups.iter().filter_map(|name| self.inventory.group(name)).collect();
        let having = |has: &dyn Fn(&GroupFacts) -> bool| -> Vec<String> {
            groups.iter().filter(|group| has(group)).map(|group| group.name.clone()).collect()
        };
        for group in &groups {
            if let Some(unsupported) = gates::UnsupportedGroup::of(&group.group_type) {
                found.0.push(FamilyFinding {
                    kind: UnsupportedGroup,
                    severity: Blocker,
                    subjects: vec![group.name.clone()],
                    message: unsupported.reason(&group.name),
                    remedy: unsupported.fix().to_owned(),
                });
            }
        }
        found.add(
            ConsumesInternalTopic,
            Blocker,
            having(&consumes_internal_topic),
            "groups consume an internal topic of the cluster, which no link mirrors",
            "delete their committed offsets of the topics that begin with __, or run another instance on the target",
        );
        found.add(
            ConsumesHiddenTopic,
            Blocker,
            having(&|group| group.has_hidden_topics),
            "groups subscribe to topics that are not visible, which the plan lacks",
            "grant Describe on these topics (`hidden_topics` in the JSON), and scan again",
        );
        if !self.inventory.is_complete(InventorySection::Topics) {
            // OffsetFetch omits the topics that the principal may not describe.
            found.add(
                NotVisible,
                Warning,
                having(&|group| group.member_count() == 0 && !group.has_hidden_topics),
                "groups without members may have committed offsets for topics that are not visible",
                APPLY_FIXES,
            );
        }
        found.add(
            Streams,
            Warning,
            having(&|group| group.streams.is_some()),
            "Kafka Streams applications move with their internal and output topics",
            "ask the owners whether the plan has every sink topic and global table, and start the instances on the target with \
             their own state.dir; a rollback without the target is at-least-once (docs/guides/streams.md)",
        );
        found.add(
            MustStop,
            Warning,
            having(&|group| group.must_stop && group.streams.is_none()),
            "the members of these groups cannot be held",
            "the owners must stop the consumers on the source during the cutover; or set `fence: evict`",
        );
        found.add(
            ConsumerProtocol,
            Note,
            having(&|group| group.group_type == "consumer"),
            "KIP-848 groups pause for up to two heartbeat intervals in a move",
            "ask the owners of Java consumers to use auto-commit or a rebalance listener; the dry run of the cutover checks the \
             brokers' configs (docs/guides/moving-consumers.md#kip-848-groups)",
        );
        found.add(
            Memberless,
            Warning,
            having(&|group| group.commits_without_members),
            "consumers commit without joining their group (assign(), as in Flink), so a cutover cannot stop them",
            "the owners must stop them after a final commit, and start them on the target after the cutover \
             (docs/guides/streams.md#spark-and-flink)",
        );
        let may_commit = |group: &GroupFacts| may_commit_unobserved(group, self.inventory.observed_ms);
        found.add(
            Memberless,
            Warning,
            having(&may_commit),
            "groups have no members but may be in use (assign(), as in Flink), and a cutover cannot stop such consumers",
            "ask the owners, who must stop the consumers after a final commit, and start them on the target after the cutover \
             (docs/guides/streams.md#spark-and-flink)",
        );
        found.add(
            Uncommitted,
            Warning,
            having(&|group| group.uncommitted_partitions > 0),
            "groups have no committed offset in some partitions with records",
            "set the group's `uncommitted` to earliest, latest or none, unless the group commits there before the cutover",
        );
        let can_forward = self.target.group_forwarding == Some(GroupForwarding::Available);
        let held = |group: &GroupFacts| held_because(self.inventory, group).filter(|_| can_forward);
        for reason in groups.iter().filter_map(|group| held(group)).collect::<BTreeSet<_>>() {
            found.add(
                HeldGroup,
                Note,
                having(&|group| held(group) == Some(reason)),
                &format!("groups cannot have `redeploy: rolling`, because {reason}"),
                "tell the owners that instances on the target wait until the cutover; `towpath handbook` prints their steps",
            );
        }
        found.add(
            Cooperative,
            Note,
            having(&|group| group.is_cooperative),
            "a move can redeliver uncommitted records, because the assignor is cooperative",
            "confirm that the applications tolerate redelivery",
        );
        found.add(
            IdleGroup,
            Note,
            having(&|group| is_empty(group) && !group.commits_without_members && !may_commit(group)),
            "groups have no members",
            "keep the groups of batch jobs; delete abandoned groups and scan again, because they may join unrelated topics",
        );
        found.add(
            Connector,
            Warning,
            family.connectors.clone(),
            "connectors must move to a Connect cluster of the target",
            "start Connect workers on the target, and set `connect` for both clusters in the service configuration \
             (docs/guides/connectors.md)",
        );
        found.add(
            GeneratedGroupId,
            Warning,
            having(&|group| has_uuid(&group.name)),
            "group IDs contain a UUID, so a redeployed instance may join a new group, which is not held and has no offsets",
            "if each process generates its group ID, remove the group from the plan, and check its auto.offset.reset before the \
             redeploy",
        );
        found.add(
            ReplyGroup,
            Blocker,
            having(&|group| group.assignor.as_deref() == Some("NestReplyPartitionAssigner") && !can_forward),
            "a NestJS client fails every request while its reply consumer is held: on the target before the cutover, and on the source after it",
            "use `redeploy: rolling` with the bundled broker, or route no traffic to the held deployment",
        );
        found.add(
            Kafkajs,
            Note,
            having(&|group| matches!(group.assignor.as_deref(), Some("RoundRobinAssigner" | "NestReplyPartitionAssigner"))),
            "the applications of these groups use KafkaJS, whose producer can lose records when a broker fails",
            &format!("if they also produce, the owners must {}", gates::KAFKAJS_FIX),
        );
        let beside = family.edges.iter().filter(|edge| edge.relation == EdgeRelation::RunsBeside);
        found.add(
            SharedProcess,
            Warning,
            beside.map(|edge| edge.to.name.clone()).collect::<BTreeSet<_>>().into_iter().collect(),
            "groups of other families seem to run in the same processes as its groups",
            "link the families of these groups before the owners change bootstrap.servers",
        );
        found.0.extend(unused_offsets(self.inventory, family));
        let of_tools = family.topics.iter().filter_map(|topic| self.tool_groups.get(topic.as_str()));
        found.add(
            Leftover,
            Note,
            of_tools.flatten().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            "the plan omits the groups of Kafka's command-line tools, whose IDs change with each run",
            "before `complete`, stop the tools and delete their groups with kafka-consumer-groups.sh --delete; add a group to the \
             plan if an application uses its ID",
        );
        let shared = family.topics.iter().filter_map(|topic| self.shared_groups.get(topic));
        found.add(
            SharedGroup,
            Note,
            shared.flatten().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            "groups of other families also consume its topics",
            "before `complete`, link every family that these groups use, and cut the groups over",
        );
    }

    fn of_topics(&self, family: &ProposedFamily, found: &mut Found) {
        let topics: Vec<&TopicFacts> =
            family.topics.iter().filter_map(|name| self.inventory.topic(name)).collect();
        let having = |has: &dyn Fn(&TopicFacts) -> bool| -> Vec<String> {
            topics.iter().filter(|topic| has(topic)).map(|topic| topic.name.clone()).collect()
        };
        found.add(
            OfflinePartitions,
            Blocker,
            having(&|topic| topic.offline_partitions > 0),
            "topics have partitions without a leader",
            "restore their brokers before you link the family",
        );
        found.add(
            Kafkajs,
            Warning,
            having(&|topic| topic.has_kafkajs_batches),
            "these topics have batches like those of KafkaJS, which can lose records without an error when a broker fails",
            &format!("owners who use KafkaJS must {} (docs/guides/broker-cluster.md#kafkajs)", gates::KAFKAJS_FIX),
        );
        found.add(
            OldFormat,
            Warning,
            having(&|topic| topic.configs.as_ref().is_some_and(|configs| configs.has_old_format)),
            "a message format before 0.11 blocks the producer cutover, and suggests consumers that are too old for the target",
            gates::OLD_FORMAT_FIX,
        );
        found.add(
            ZookeeperGroups,
            Note,
            having(&|_| self.inventory.uses_zookeeper),
            "groups that commit their offsets to ZooKeeper are not visible, and may consume these topics",
            ZOOKEEPER_GROUPS_FIX,
        );
        // The binary formats of Kafka Streams' joins and buffers resemble schema IDs, so its internal topics
        // alone prove nothing.
        let has_ids = |topic: &TopicFacts| topic.schema_ids.as_ref().is_some_and(|ids| !ids.is_empty());
        let uses_schemas = topics.iter().any(|topic| topic.role != TopicRole::Streams && has_ids(topic));
        found.add( Schemas, if uses_schemas { Warning } else { Note }, having(&has_ids),
            if uses_schemas {
"records begin with schema IDs, which must resolve to the same schemas for the target's consumers"
} else {
"internal topics of Kafka Streams have schema IDs, or binary data that resembles them"
},
            "keep using the same registry; or set `schema_registry` for both clusters in the service configuration, and \
             `schemas: copy` in the plan",
        );
        let remote = self.inventory.mirror_maker.as_ref().map_or(&[][..], |facts| &facts.remote_topics);
        found.add(
            MirrorMaker,
            Warning,
            having(&|topic| remote.binary_search(&topic.name).is_ok()),
            "MirrorMaker 2 writes these topics",
            "stop MirrorMaker 2 for the producer cutover, and start it with the same aliases once its offsets are on the target; \
             otherwise it copies every record again (docs/guides/moving-producers.md#mirrormaker-2)",
        );
        for alias in self.inventory.mirror_maker.iter().flat_map(|facts| &facts.destinations) {
            // MirrorMaker 2 never copies a topic back to its origin.
            let is_from_there = |name: &String| {
                remote.binary_search(name).is_ok() && name.split('.').next() == Some(alias.as_str())
            };
            found.add(
                MirrorMaker,
                Warning,
                having(&|topic| !is_from_there(&topic.name)),
                &format!("MirrorMaker 2 may copy these topics to {alias}, which receives no records after `complete`"),
                "check the `topics` of that replication flow, and replace it with a flow from the target before `complete`",
            );
        }
        let window_ms = Gates::default().way_back_ms_min;
        found.add(
            ShortRetention,
            Warning,
            having(&|topic| {
                topic
                    .configs
                    .as_ref()
                    .and_then(|configs| configs.retention_ms)
                    .is_some_and(|ms| ms <= window_ms)
            }),
            &format!("retention leaves a rollback window of less than {}", format_duration(window_ms)),
            "raise retention.ms on the source, or lower `gates.way_back_min`",
        );
        found.add(
            TieredStorage,
            Warning,
            having(&|topic| topic.configs.as_ref().is_some_and(|configs| configs.is_tiered)),
            "the estimate omits the segments in tiered storage",
            "add the brokers' metric RemoteLogSizeBytes to the bytes to mirror",
        );
        let sees_all_groups = self.inventory.is_complete(InventorySection::Groups);
        // Such a group belongs to no family.
        let of_nameless_group = self.inventory.group("").map_or(&[][..], |group| group.consumed());
        found.add(
            UnsupportedGroup,
            Blocker,
            having(&|topic| of_nameless_group.contains(&topic.name)),
            "a group with an empty ID, which no plan can name, consumes these topics",
            "give its consumers a group.id, and copy the committed offsets to the new group",
        );
        if family.groups.is_empty() {
            let (what, remedy) = if sees_all_groups {
                (
                    "no consumer group consumes these topics",
                    "ask the owners for consumers without a group, which Kafka does not show; delete topics that are unused",
                )
            } else {
                (
                    "no visible consumer group consumes these topics",
                    "treat the topics as consumed until all groups are visible",
                )
            };
            found.add(
                NoConsumer,
                Warning,
                having(&|topic| {
                    topic.role != TopicRole::MirrorMaker
                        && !self.shared_groups.contains_key(&topic.name)
                        && !of_nameless_group.contains(&topic.name)
                }),
                what,
                remedy,
            );
        }
        // A limit of the cluster covers this case, and no further scan would change it.
        let shows_producers = !self
            .inventory
            .gaps
            .iter()
            .any(|gap| gap.section == InventorySection::Producers && gap.fix == NOT_REPORTED_FIX);
        found.add(
            NotVisible,
            Warning,
            having(&|topic| topic.configs.is_none() || (shows_producers && topic.producers.is_none()) || topic.offsets.is_none()),
            "the configs, offsets or producers of these topics are not visible, so the family may be incomplete",
            APPLY_FIXES,
        );
        found.add(
            NotVisible,
            Warning,
            having(&|_| !sees_all_groups),
            "some groups are not visible, and may consume these topics",
            APPLY_FIXES,
        );
        found.add(
            NotVisible,
            Warning,
            having(&|topic| topic.schema_ids.is_none()),
            "the records of these topics were not sampled, and may have schema IDs",
            APPLY_FIXES,
        );
    }

    fn of_capacity(&self, family: &ProposedFamily, found: &mut Found) {
        let Some(wal) = self.target.expected_wal() else { return };
        let target =
            if self.target.wal.is_some() { self.target.name.as_str() } else { "a bundled broker on S3" };
        let topics = family.topics.iter().filter_map(|name| self.inventory.topic(name));
        let rates = topics.filter_map(|topic| Some((topic.partition_bytes_per_s_max?, topic.name.clone())));
        let mut intervals = Vec::new();
        for group in family.groups.iter().filter_map(|name| self.inventory.group(name)) {
            let consumed = group.consumed().iter().filter_map(|name| self.inventory.topic(name));
            let records_per_s: f64 = consumed.filter_map(|topic| topic.records_per_s).sum();
            // With fewer records, even a commit for each record keeps up.
            let is_busy = records_per_s * wal.commit_ms() as f64 > 1_000.0;
            if is_busy && (!is_empty(group) || group.commits_without_members) {
                intervals.extend(group.commit_interval_ms.map(|ms| (ms, group.name.clone())));
            }
        }
        let writes = wal.write_forecast(target, rates.collect());
        for forecast in writes.into_iter().chain(wal.commit_forecast(target, intervals)) {
            let gates::CapacityForecast { subjects, message, fix } = forecast;
            found.0.push(FamilyFinding {
                kind: WriteRate,
                severity: Warning,
                subjects,
                message,
                remedy: fix,
            });
        }
    }

    fn of_producers(&self, family: &ProposedFamily, found: &mut Found) {
        let (severity, what, remedy) = match (
            self.target.has_transactions,
            self.target.has_linked_transactions,
        ) {
            (Some(false), _) => (
                Blocker,
                "the target has no transactions, which these producers use",
                "choose a Kafka cluster as the target, or run the applications without transactions",
            ),
            (_, Some(false)) => (
                Blocker,
                "the target rejects transactions on linked topics, and these producers use transactions",
                "upgrade the target's broker, or run the applications without transactions until `towpath complete`",
            ),
            _ => (
                Warning,
                "producers use transactions",
                "if a producer also consumes, list its output under its group's `writes`, and move it with `--producers`; a rollback \
                 without the target is at-least-once (docs/guides/streams.md, docs/guides/moving-producers.md#transactional-producers)",
            ),
        };
        found.add(Transactions, severity, family.transactions.clone(), what, remedy);
        let writers = family.topics.iter().filter_map(|topic| self.shared_writers.get(topic.as_str()));
        found.add(
            SharedPrincipal,
            Note,
            writers.flatten().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            "principals may write its topics and those of other families",
            "if one producer writes to several families, link all of them before that producer changes its bootstrap.servers",
        );
        let is_own = |user: &String| family.principals.contains(&format!("User:{user}"));
        let quotas =
            self.inventory.quotas.iter().flatten().filter(|quota| quota.user.as_ref().is_some_and(is_own));
        found.add(
            Quotas,
            Note,
            quotas.map(|quota| quota.entity.clone()).collect(),
            "its principals have quotas",
            "`security: copy` copies them; otherwise set them on the target",
        );
    }
}
