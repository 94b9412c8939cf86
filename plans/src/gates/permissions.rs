//! The permissions that a plan needs, with the exact command that grants each. From the authorization checks
//! of Apache Kafka's `KafkaApis` for the requests that Towpath sends (KIP-11, KIP-664 for the listing of
//! transactions).
//!
//! `towpath plan permissions` prints these lists, and every command checks its part of them.

use serde::{Deserialize, Serialize};
use towpath_acl::Operation::{
    self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use towpath_acl::WILDCARD;

use super::Permission;
use crate::Side;
use crate::discovery::is_hidden;
use crate::model::{GroupPlan, Offsets, Plan, Security, TopicSelector};
use crate::start::Start;

/// The resource of a permission.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// A topic of this name.
    Topic(String),
    /// Every topic with this prefix, for a pattern. An empty prefix matches all topics.
    TopicPrefix(String),
    Group(String),
    TransactionalId(String),
    /// Every transactional ID with this prefix.
    TransactionalIdPrefix(String),
    Cluster,
}

/// The stage of a migration that needs a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Mirroring, diff and group sync: reads only.
    Link,
    /// Consumers connect to the bundled broker, which forwards their group requests to the source.
    Redeploy,
    /// Cutover, rollback and complete.
    Move,
    /// Producers connect to the bundled broker, which forwards their records to the source.
    Forwarding,
    /// Moving producers: nothing else needs it.
    Producers,
    /// Nothing fails without it: only a warning or a clean-up is left out.
    Optional,
}

/// When a permission is used within its stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// In every migration.
    Always,
    /// When a topic gets partitions or other configs on the other cluster, or records are deleted there.
    TopicChanges,
    /// When the target lacks ACLs, users or quotas that `security: copy` copies.
    AccessDiffers,
    /// When a topic has `retention.bytes`.
    SizeRetention,
    /// With `--deny-direct`.
    DenyDirect,
    /// Unless `complete` runs with `--accept unlisted`.
    UnplannedGroups,
    /// When applications use transactions.
    Transactions,
    /// When a group uses the consumer protocol of KIP-848.
    ConsumerProtocol,
    /// When the source is older than Kafka 2.8.
    OldSource,
}

/// A permission that a plan needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Right {
    /// The first stage that needs the permission.
    pub stage: Stage,
    pub side: Side,
    pub condition: Condition,
    pub resource: Resource,
    /// Kafka's operations: `Read`, `Describe`, `DescribeConfigs`, `Write`.
    pub operations: Vec<String>,
    pub purpose: String,
}

impl Right {
    /// A permission at the source that is always used.
    pub fn new(stage: Stage, resource: Resource, operations: &[Operation], purpose: &str) -> Right {
        let operations = operations.iter().map(|operation| operation.to_string()).collect();
        let (condition, side) = (Condition::Always, Side::Source);
        Right { stage, condition, side, resource, operations, purpose: purpose.into() }
    }

    fn when(self, condition: Condition) -> Right {
        Right { condition, ..self }
    }

    /// Whether the permission is on the topics of `selector`.
    pub fn is_for(&self, selector: &TopicSelector) -> bool {
        self.resource == topic_resource(selector)
    }

    /// Whether its stage fails without it, in every migration.
    pub fn is_required(&self) -> bool {
        self.stage != Stage::Optional && self.condition == Condition::Always
    }

    /// Whether its resource is a topic or a prefix of topics.
    pub fn is_on_topics(&self) -> bool {
        matches!(self.resource, Resource::Topic(_) | Resource::TopicPrefix(_))
    }

    /// Whether it is unused until producers move to the target.
    pub fn is_for_write_back(&self) -> bool {
        self.stage == Stage::Producers
            || (self.side, self.condition) == (Side::Source, Condition::TopicChanges)
    }

    /// The command that grants it, for `kafka-acls.sh`. `bootstrap` is the cluster's address, `principal` is
    /// as Kafka writes it (`User:towpath`).
    pub fn grant(&self, bootstrap: &str, principal: &str) -> String {
        grant_all(&[self], bootstrap, principal)
    }

    /// Whether one command can grant both: it has one list of operations, and one kind of pattern.
    pub fn is_granted_with(&self, other: &Right) -> bool {
        (self.stage, self.side, &self.operations) == (other.stage, other.side, &other.operations)
            && self.condition == other.condition
            && self.is_of_prefix() == other.is_of_prefix()
    }

    fn is_of_prefix(&self) -> bool {
        matches!(&self.resource, Resource::TopicPrefix(prefix) | Resource::TransactionalIdPrefix(prefix) if !prefix.is_empty())
    }

    /// The permission as the gate evaluates it.
    pub fn observed(&self, granted: bool, bootstrap: &str, principal: &str) -> Permission {
        let what = match &self.resource {
            Resource::Topic(name) => format!("topic {name}"),
            Resource::TopicPrefix(prefix) => format!("topics that begin with {prefix:?}"),
            Resource::Group(name) => format!("group {name}"),
            Resource::TransactionalId(id) => format!("transactional id {id}"),
            Resource::TransactionalIdPrefix(prefix) => {
                format!("transactional IDs that begin with {prefix:?}")
            }
            Resource::Cluster => "the cluster".to_string(),
        };
        Permission {
            is_assumed: false,
            what: format!("{} on {what} at the {}", self.operations.join(" and "), self.side),
            granted,
            grant: self.grant(bootstrap, principal),
        }
    }
}

/// The command that grants permissions of which each [`Right::is_granted_with`] the others.
pub fn grant_all(rights: &[&Right], bootstrap: &str, principal: &str) -> String {
    let operations = rights.first().into_iter().flat_map(|right| &right.operations);
    let operations: String = operations.map(|operation| format!(" --operation {operation}")).collect();
    let resource = |right: &&Right| match &right.resource {
        Resource::Topic(name) => format!(" --topic {}", quoted(name)),
        Resource::TopicPrefix(prefix) if prefix.is_empty() => " --topic '*'".to_string(),
        Resource::TopicPrefix(prefix) => format!(" --topic {}", quoted(prefix)),
        Resource::Group(name) => format!(" --group {}", quoted(name)),
        Resource::TransactionalId(id) | Resource::TransactionalIdPrefix(id) => {
            format!(" --transactional-id {}", quoted(id))
        }
        Resource::Cluster => " --cluster".to_string(),
    };
    let is_prefixed = rights.iter().any(|right| right.is_of_prefix());
    let pattern = if is_prefixed { " --resource-pattern-type prefixed" } else { "" };
    let resources: String = rights.iter().map(resource).collect();
    let principal = quoted(principal);
    format!(
        "kafka-acls.sh --bootstrap-server {bootstrap} --add --allow-principal {principal}{operations}{pattern}{resources}"
    )
}

/// Quotes `text` as one argument of a shell command, on one line, so that the command can also be part of a
/// comment.
///
/// Line breaks and other hidden characters become octal escapes in `$'…'`. A shell without that syntax reads
/// them as plain text.
pub fn quoted(text: &str) -> String {
    let mut word = String::from("'");
    for c in text.chars() {
        match c {
            '\'' => word.push_str(r"'\''"),
            // An argument cannot contain NUL. The shell would drop it, and the command would apply to another
            // name.
            '\0' => word.push_str(r"\0"),
            c if is_hidden(c) => {
                for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                    word.push_str(&format!(r"'$'\{byte:03o}''"));
                }
            }
            c => word.push(c),
        }
    }
    word + "'"
}

/// Every permission that the linking service needs on both clusters, sorted by stage. `is_kafka`: the target
/// is a Kafka cluster.
///
/// No ACL allows the service's private requests to the bundled broker: the broker's `link_principals` does.
pub fn rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    let mut rights = source_rights(plan, is_kafka);
    rights
        .extend(target_rights(plan, is_kafka).into_iter().map(|right| Right { side: Side::Target, ..right }));
    if is_kafka && plan.offsets == Offsets::Identical {
        rights.extend(identical_offsets_rights(plan));
    }
    rights.sort();
    rights.dedup();
    rights
}

/// What a worker with its own login needs. The service obtains the producer IDs, and writes all padding.
pub fn worker_rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    // `link_principals` authorizes the mirror's writes to the bundled broker.
    let target_writes_from = if is_kafka { Stage::Link } else { Stage::Producers };
    let mut rights = Vec::new();
    for (side, writes_from) in [(Side::Source, Stage::Producers), (Side::Target, target_writes_from)] {
        for topic in plan.topics.iter().map(topic_resource) {
            let read = Right::new(
                Stage::Link,
                topic.clone(),
                &[Describe, DescribeConfigs, Read],
                "mirror and compare",
            );
            let write = Right::new(writes_from, topic, &[Write], "copy the other cluster's records");
            rights.extend([Right { side, ..read }, Right { side, ..write }]);
        }
    }
    if !plan.topics.is_empty() {
        let purpose = "write as an idempotent producer; unused from Kafka 2.8 on";
        let right = Right::new(Stage::Producers, Resource::Cluster, &[Operation::IdempotentWrite], purpose);
        rights.push(right.when(Condition::OldSource));
    }
    rights
}

fn source_rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    let mut rights = Vec::new();
    for topic in plan.topics.iter().map(topic_resource) {
        let on_topic = |stage, operations, purpose| Right::new(stage, topic.clone(), operations, purpose);
        // Only the bundled broker reports which records were deleted on request.
        let changes: &[Operation] =
            if is_kafka { &[Alter, AlterConfigs] } else { &[Alter, AlterConfigs, Delete] };
        rights.extend([
            on_topic(Stage::Link, &[Describe, DescribeConfigs, Read], "mirror and compare"),
            on_topic(Stage::Producers, &[Write], "write records produced on the target back to the source"),
            on_topic(
                Stage::Optional,
                changes,
                "apply changes of the target's topic after producers have moved",
            )
            .when(Condition::TopicChanges),
        ]);
    }
    rights.push(Right::new(Stage::Link, Resource::Cluster, &[Describe], "find brokers, list groups"));
    // Kafka omits the committed offsets and the KIP-848 subscriptions of topics that the caller may not
    // describe.
    for all in [Resource::Topic(WILDCARD.into()), Resource::Group(WILDCARD.into())] {
        let purpose = if plan.start == Start::Needed {
            "find the committed offsets of all groups (required by `start: needed`)"
        } else {
            "find groups outside the plan (optional with `complete --accept unlisted`)"
        };
        rights.push(Right::new(Stage::Link, all, &[Describe], purpose).when(Condition::UnplannedGroups));
    }
    if !is_kafka {
        rights.push(padding_right(&plan.family));
        let purpose = "add and remove the ACLs of --deny-direct";
        rights.push(
            Right::new(Stage::Producers, Resource::Cluster, &[Alter], purpose).when(Condition::DenyDirect),
        );
    }
    let purpose = match plan.security {
        Security::Own => {
            "identify the authorizer for `complete`, read the group limits that a stop without redelivery needs"
        }
        Security::Copy => {
            "read quotas, identify the authorizer for `complete`, read the group limits that a stop without redelivery needs"
        }
    };
    rights.push(Right::new(Stage::Optional, Resource::Cluster, &[DescribeConfigs], purpose));
    for group in &plan.groups {
        let resource = Resource::Group(group.name.clone());
        rights.push(Right::new(Stage::Link, resource.clone(), &[Describe], "sync committed offsets"));
        let purpose = "stop and hold the members, commit offsets";
        rights.push(Right::new(Stage::Move, resource.clone(), &[Read], purpose));
        let purpose = "delete the placeholder offsets (-1) that a rollback leaves where the group had no committed offset";
        rights.push(Right::new(Stage::Optional, resource, &[Delete], purpose));
        rights.extend(fencing_rights(group));
    }
    rights.extend(connector_rights(plan));
    if !plan.groups.is_empty() {
        let offsets = Resource::Topic("__consumer_offsets".into());
        rights.push(Right::new(Stage::Move, offsets, &[Describe, Read], "find pending offset commits"));
    }
    rights
}

fn target_rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    let mut rights = Vec::new();
    for topic in plan.topics.iter().map(topic_resource) {
        let on_topic = |stage, operations, purpose| Right::new(stage, topic.clone(), operations, purpose);
        let (mirrors, changes): (&[Operation], &[Operation]) = if is_kafka {
            (&[Create, Describe, DescribeConfigs, Read, Write], &[Alter, AlterConfigs, Delete])
        } else {
            (&[Create, Describe, DescribeConfigs, Read], &[Alter, AlterConfigs])
        };
        rights.extend([
            on_topic(Stage::Link, mirrors, "manage and compare the mirror topic"),
            on_topic(Stage::Link, changes, "apply changes of the source's topic")
                .when(Condition::TopicChanges),
        ]);
        if !is_kafka {
            rights.push(on_topic(
                Stage::Producers,
                &[Write],
                "copy direct writes (`strays copy`, `rollback --producers`)",
            ));
        }
    }
    for group in &plan.groups {
        let resource = Resource::Group(group.name.clone());
        if is_kafka {
            rights.push(Right::new(
                Stage::Link,
                resource,
                &[Describe, Read],
                "hold its members, commit offsets",
            ));
            rights.extend(fencing_rights(group));
        } else {
            rights.push(Right::new(Stage::Link, resource, &[Describe], "list the group's members"));
            // Without them, a rollback waits until an abandoned transaction times out.
            rights.extend(fencing_rights(group).map(|right| Right { stage: Stage::Optional, ..right }));
        }
    }
    if plan.security == Security::Copy {
        let purpose = "copy the source's ACLs, create its users";
        rights.push(
            Right::new(Stage::Link, Resource::Cluster, &[Alter, Describe], purpose)
                .when(Condition::AccessDiffers),
        );
        let purpose = "copy the quotas of the family's users";
        rights.push(
            Right::new(Stage::Optional, Resource::Cluster, &[AlterConfigs, DescribeConfigs], purpose)
                .when(Condition::AccessDiffers),
        );
    }
    rights.extend(connector_rights(plan));
    if !plan.groups.is_empty() {
        let describe = |purpose| Right::new(Stage::Move, Resource::Cluster, &[Describe], purpose);
        rights.push(match plan.security {
            Security::Copy => describe("compare ACLs, read partition sizes"),
            Security::Own
                if plan.groups.iter().any(|group| group.streams.is_some() || group.keep_idle_producers) =>
            {
                describe("check the ACLs of transactional applications, read partition sizes")
            }
            Security::Own => {
                describe("read partition sizes of topics with retention.bytes").when(Condition::SizeRetention)
            }
        });
    }
    rights
}

/// What `resume --accept recreated` needs on the bundled broker. On Kafka, [`rights`] has both permissions.
pub fn restart_rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    if is_kafka {
        return Vec::new();
    }
    let on_target = |resource, operation: Operation| Right {
        side: Side::Target,
        ..Right::new(Stage::Optional, resource, &[operation], "continue with a re-created topic")
    };
    let topics = plan.topics.iter().map(|selector| on_target(topic_resource(selector), Delete));
    let groups = plan.groups.iter().map(|group| on_target(Resource::Group(group.name.clone()), Read));
    topics.chain(groups).collect()
}

fn identical_offsets_rights(plan: &Plan) -> Vec<Right> {
    let on_target = |resource, operations: &[Operation], purpose| Right {
        side: Side::Target,
        ..Right::new(Stage::Link, resource, operations, purpose)
    };
    let ids = padding_right(&plan.family).resource;
    let mut rights = vec![
        on_target(ids.clone(), &[Write], "fill and pad offsets"),
        Right::new(Stage::Producers, ids, &[Write], "pad offsets while records are written back"),
    ];
    for topic in plan.topics.iter().map(topic_resource) {
        rights.push(on_target(topic, &[AlterConfigs, Delete], "delete filler records and their segments"));
    }
    for all in [Resource::Cluster, Resource::Group(WILDCARD.into())] {
        let purpose = "find groups that could receive filler records";
        rights.push(on_target(all, &[Describe], purpose).when(Condition::UnplannedGroups));
    }
    rights
}

fn connector_rights(plan: &Plan) -> impl Iterator<Item = Right> {
    let purpose = "confirm that the tasks of a sink connector have stopped";
    plan.connector_groups()
        .map(|group| Right::new(Stage::Optional, Resource::Group(group), &[Describe], purpose))
}

fn fencing_rights(group: &GroupPlan) -> impl Iterator<Item = Right> {
    let ids = group.transactional_ids.iter().cloned().map(Resource::TransactionalId);
    let right =
        |id| Right::new(Stage::Move, id, &[Describe, Write], "end the producer's pending offset commits");
    let threads = group
        .thread_id_prefix()
        .map(|prefix| right(Resource::TransactionalIdPrefix(prefix)).when(Condition::Transactions));
    ids.map(right).chain(threads)
}

/// The prefix of the transactional IDs with which a link fills and pads offsets.
pub fn padding_id_prefix(family: &str) -> String {
    format!("{family}.towpath-padding-")
}

/// What the service needs to pad the source with empty transactions.
pub fn padding_right(family: &str) -> Right {
    let ids = Resource::TransactionalIdPrefix(padding_id_prefix(family));
    Right::new(
        Stage::Producers,
        ids,
        &[Write],
        "pad the offsets of transactions, so that producers can roll back",
    )
    .when(Condition::Transactions)
}

/// What lets the service read the configs that limit the hold of a KIP-848 group. It assumes the defaults
/// otherwise, so no gate checks these.
pub fn seat_rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    let groups = || plan.groups.iter().map(|group| Resource::Group(group.name.clone()));
    let at_target =
        groups().chain([Resource::Cluster]).filter(|_| is_kafka).map(|resource| (Side::Target, resource));
    let all = groups().map(|group| (Side::Source, group)).chain(at_target);
    all.map(|(side, resource)| Right {
        side,
        ..Right::new(Stage::Optional, resource, &[DescribeConfigs], "read the configs of KIP-848 groups")
            .when(Condition::ConsumerProtocol)
    })
    .collect()
}

/// For a transactional ID, or a prefix that ends with `*`: what its producer needs on the target, and what
/// the user in the bundled broker's `sources:` needs on the source, where `infix` and a number follow the ID.
pub fn transactional_producer_rights(id: &str, infix: &str, is_kafka: bool) -> (Right, Option<Right>) {
    let (own, forwarded) = match id.strip_suffix('*') {
        Some("") => (Resource::TransactionalId(WILDCARD.into()), Resource::TransactionalId(WILDCARD.into())),
        Some(prefix) => {
            (Resource::TransactionalIdPrefix(prefix.into()), Resource::TransactionalIdPrefix(prefix.into()))
        }
        None => {
            (Resource::TransactionalId(id.into()), Resource::TransactionalIdPrefix(format!("{id}{infix}")))
        }
    };
    let stage = if is_kafka { Stage::Producers } else { Stage::Forwarding };
    let right =
        |resource, purpose| Right::new(stage, resource, &[Write], purpose).when(Condition::Transactions);
    (
        Right { side: Side::Target, ..right(own, "run transactions") },
        (!is_kafka).then(|| right(forwarded, "forward transactions")),
    )
}

/// The names of the scratch topics of a burst drill begin with this.
pub const SCRATCH_PREFIX: &str = "towpath-drill-";

/// What the scorecard and the burst drill need on the target. No move depends on these, so no gate checks
/// them.
pub fn readiness_rights() -> Vec<Right> {
    let optional = |resource, operations: &[Operation], purpose| Right {
        side: Side::Target,
        ..Right::new(Stage::Optional, resource, operations, purpose)
    };
    vec![
        optional(Resource::Cluster, &[Describe], "list ACLs and groups for the scorecard"),
        optional(
            Resource::Group(WILDCARD.into()),
            &[Describe],
            "find all consumers of the topics for the scorecard",
        ),
        optional(
            Resource::TopicPrefix(SCRATCH_PREFIX.into()),
            &[Create, Delete, Read, Write],
            "run `drill burst`",
        ),
    ]
}

/// What the user in the bundled broker's `sources:` needs at the source.
pub fn forwarding_rights(topics: &[TopicSelector]) -> Vec<Right> {
    let purpose = "forward the records that producers send to the target";
    topics
        .iter()
        .map(|topic| Right::new(Stage::Forwarding, topic_resource(topic), &[Write], purpose))
        .collect()
}

/// What the user in the bundled broker's `sources:` needs at the source for the groups with
/// `redeploy: rolling`.
pub fn rolling_rights(plan: &Plan) -> Vec<Right> {
    let rolling = plan.groups.iter().filter(|group| group.is_rolling());
    let mut resources: Vec<Resource> = rolling.map(|group| Resource::Group(group.name.clone())).collect();
    if !resources.is_empty() {
        resources.extend(plan.topics.iter().map(topic_resource));
        resources.extend(plan.uses.iter().cloned().map(Resource::Topic));
    }
    let purpose = "forward the joins and commits of consumers that connect to the target";
    resources.into_iter().map(|resource| Right::new(Stage::Redeploy, resource, &[Read], purpose)).collect()
}

/// What the producers of a plan's topics need at the target, from the time when they connect to it.
pub fn producer_rights(plan: &Plan, is_kafka: bool) -> Vec<Right> {
    let stage = if is_kafka { Stage::Producers } else { Stage::Forwarding };
    let topics = plan.topics.iter().map(topic_resource);
    topics
        .map(|topic| Right { side: Side::Target, ..Right::new(stage, topic, &[Write], "produce") })
        .collect()
}

/// What the application of a group needs on one side.
pub fn consumer_rights(plan: &Plan, group: &GroupPlan, side: Side) -> Vec<Right> {
    let stage = if group.is_rolling() { Stage::Redeploy } else { Stage::Move };
    let right = |resource, operation, action| {
        let purpose = format!("{action} as group {}", group.name);
        Right { side, ..Right::new(stage, resource, &[operation], &purpose) }
    };
    let used = plan.uses.iter().cloned().map(Resource::Topic);
    let read =
        plan.topics.iter().map(topic_resource).chain(used).chain([Resource::Group(group.name.clone())]);
    let ids = group.transactional_ids.iter().cloned().map(Resource::TransactionalId);
    let internal = group.streams.iter().map(|id| Resource::TopicPrefix(format!("{id}-")));
    let written = group.writes.iter().cloned().map(Resource::Topic).chain(internal.clone()).chain(ids);
    let written = written.chain(group.thread_id_prefix().map(Resource::TransactionalIdPrefix));
    let mut rights: Vec<_> = read.map(|resource| right(resource, Read, "consume")).collect();
    rights.extend(written.map(|resource| right(resource, Write, "produce")));
    // The link creates the internal topics on the target.
    let manages: &[Operation] =
        if side == Side::Source { &[Create, Delete, DescribeConfigs] } else { &[Delete, DescribeConfigs] };
    rights.extend(internal.map(|topics| Right {
        side,
        ..Right::new(Stage::Move, topics, manages, "manage the internal topics")
    }));
    rights
}

fn topic_resource(selector: &TopicSelector) -> Resource {
    match selector {
        TopicSelector::Name(name) => Resource::Topic(name.clone()),
        TopicSelector::Pattern(pattern) => Resource::TopicPrefix(literal_prefix(pattern.as_str())),
    }
}

/// A prefix of every name that the pattern matches: the characters before the first metacharacter. A
/// quantifier removes the preceding character, and an alternation makes the prefix empty.
fn literal_prefix(pattern: &str) -> String {
    // The alternatives of a plain group at the end do not affect what precedes it.
    let last_group = pattern.strip_suffix(')').and_then(|rest| rest.rsplit_once('('));
    let plain =
        last_group.filter(|(before, inside)| !before.ends_with('\\') && !inside.contains([')', ']', '\\']));
    let pattern = plain.map_or(pattern, |(before, _)| before);
    if pattern.contains('|') || pattern.starts_with("(?") {
        return String::new();
    }
    let mut prefix = String::new();
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        let literal = match letter {
            '\\' => letters.next_if(|next| !next.is_ascii_alphanumeric()),
            plain if plain.is_ascii_alphanumeric() || matches!(plain, '_' | '-') => Some(plain),
            _ => None,
        };
        let Some(literal) = literal else { break };
        if matches!(letters.peek(), Some('*' | '?' | '{')) {
            break;
        }
        prefix.push(literal);
    }
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TopicPattern;

    #[test]
    fn the_rights_of_a_plan_come_with_the_commands_that_grant_them() {
        let mut plan = Plan::new("orders", "legacy", "towpath");
        let pattern = TopicPattern::new("order-feedback\\..*").unwrap();
        plan.topics = vec![TopicSelector::Name("orders".into()), TopicSelector::Pattern(pattern)];
        let mut group = GroupPlan::named("joiner's");
        group.transactional_ids = vec!["joiner-0".into()];
        plan.groups = vec![group];
        let grants: Vec<String> = rights(&plan, true)
            .iter()
            .map(|right| {
                format!("{:?}: {}", right.stage, right.grant(&format!("{}:9092", right.side), "User:towpath"))
            })
            .collect();
        insta::assert_snapshot!(grants.join("\n"));
        let observed = rights(&plan, true)[0].observed(false, "legacy:9092", "User:towpath");
        assert_eq!(observed.what, "Describe and DescribeConfigs and Read on topic orders at the source");
    }

    #[test]
    fn the_prefix_of_a_pattern_covers_all_that_it_matches() {
        for (pattern, prefix) in [
            ("views\\..*", "views."),
            ("views.*", "views"),
            ("views-?x", "views"),
            ("ab*", "a"),
            ("ab+", "ab"),
            ("a{2}", ""),
            ("a|b", ""),
            ("(?i)views", ""),
            ("views\\d", "views"),
            ("[ab]c", ""),
        ] {
            assert_eq!(literal_prefix(pattern), prefix, "{pattern}");
        }
    }
}
