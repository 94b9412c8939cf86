//! The rights that a plan needs, with the exact command that grants each. From the authorization checks of Apache
//! Kafka's `KafkaApis` for the requests that Towpath sends (KIP-11, KIP-664 for the listing of transactions).

use serde::{Deserialize, Serialize};
use towpath_acl::Operation::{
    self, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
};

use super::Permission;
use crate::Side;
use crate::model::{GroupPlan, Plan, Security, TopicSelector};

/// What a right is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// A topic of this name.
    Topic(String),
    /// Every topic whose name begins like this: what a pattern needs; empty means all topics.
    TopicPrefix(String),
    /// A consumer group.
    Group(String),
    /// A transactional id.
    TransactionalId(String),
    /// The cluster.
    Cluster,
}

/// For which part of a plan's life a right is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Mirroring, diff and group sync: reads only.
    Link,
    /// Cutover, rollback and complete.
    Move,
    /// Moving producers: nothing else needs it.
    Producers,
    /// Nothing fails without it: only a warning or a clean-up is left out.
    Optional,
}

/// One right.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Right {
    /// Needed from here on.
    pub stage: Stage,
    /// On which cluster.
    pub side: Side,
    /// On what.
    pub resource: Resource,
    /// Kafka's operations: `Read`, `Describe`, `DescribeConfigs`, `Write`.
    pub operations: Vec<String>,
    /// What for.
    pub purpose: String,
}

impl Right {
    /// Whether it is the right on the topics that a plan selects so.
    pub fn is_for(&self, selector: &TopicSelector) -> bool {
        self.resource == topic_resource(selector)
    }

    /// Whether groups cannot be mirrored or moved without it.
    pub fn is_needed(&self) -> bool {
        matches!(self.stage, Stage::Link | Stage::Move)
    }

    /// The command that grants it, for `kafka-acls.sh`. `bootstrap` is the cluster's address, `principal` is as
    /// Kafka writes it (`User:towpath`).
    pub fn grant(&self, bootstrap: &str, principal: &str) -> String {
        grant_all(&[self], bootstrap, principal)
    }

    /// Whether one command can grant both: it has one list of operations, and one kind of pattern.
    pub fn is_granted_with(&self, other: &Right) -> bool {
        (self.stage, self.side, &self.operations) == (other.stage, other.side, &other.operations)
            && self.is_of_prefix() == other.is_of_prefix()
    }

    fn is_of_prefix(&self) -> bool {
        matches!(&self.resource, Resource::TopicPrefix(prefix) if !prefix.is_empty())
    }

    /// As the gate looks at it, once it is known whether the right is granted.
    pub fn observed(&self, granted: bool, bootstrap: &str, principal: &str) -> Permission {
        let what = match &self.resource {
            Resource::Topic(name) => format!("topic {name}"),
            Resource::TopicPrefix(prefix) => format!("topics that begin with {prefix:?}"),
            Resource::Group(name) => format!("group {name}"),
            Resource::TransactionalId(id) => format!("transactional id {id}"),
            Resource::Cluster => "the cluster".to_string(),
        };
        Permission {
            what: format!("{} on {what} at the {}", self.operations.join(" and "), self.side),
            granted,
            grant: self.grant(bootstrap, principal),
        }
    }
}

/// The command that grants rights of which each [`Right::is_granted_with`] the others.
pub fn grant_all(rights: &[&Right], bootstrap: &str, principal: &str) -> String {
    let operations = rights.first().into_iter().flat_map(|right| &right.operations);
    let operations: String = operations.map(|operation| format!(" --operation {operation}")).collect();
    let resource = |right: &&Right| match &right.resource {
        Resource::Topic(name) => format!(" --topic {}", quoted(name)),
        Resource::TopicPrefix(prefix) if prefix.is_empty() => " --topic '*'".to_string(),
        Resource::TopicPrefix(prefix) => format!(" --topic {}", quoted(prefix)),
        Resource::Group(name) => format!(" --group {}", quoted(name)),
        Resource::TransactionalId(id) => format!(" --transactional-id {}", quoted(id)),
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

/// A word of a shell command that holds exactly this text.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// Every right that the linking service needs at a plan's source, sorted by stage.
pub fn rights(plan: &Plan) -> Vec<Right> {
    let mut rights: Vec<Right> = plan.topics.iter().map(topic_right).collect();
    rights.push(right(Stage::Link, Resource::Cluster, &[Describe], "find brokers, list groups"));
    let written_back = plan.topics.iter().map(topic_resource);
    let purpose = "write back what producers write at the target";
    rights.extend(written_back.map(|topic| right(Stage::Producers, topic, &[Write], purpose)));
    let purpose = "warn of broker settings that lengthen the pause of a move";
    rights.push(right(Stage::Optional, Resource::Cluster, &[DescribeConfigs], purpose));
    for group in &plan.groups {
        group_rights(group, &mut rights);
    }
    if !plan.groups.is_empty() {
        let offsets = Resource::Topic("__consumer_offsets".into());
        rights.push(right(Stage::Move, offsets, &[Describe, Read], "find pending commits of offsets"));
    }
    rights.sort();
    rights.dedup();
    rights
}

/// Every right that the linking service needs at a plan's target, if that has an authorizer, sorted by stage. Its private
/// requests need more than ACLs can grant: the broker's file names its principal under `link_principals`.
pub fn target_rights(plan: &Plan) -> Vec<Right> {
    let target = |stage, resource, operations: &[Operation], purpose: &str| Right {
        side: Side::Target,
        ..right(stage, resource, operations, purpose)
    };
    let keeps = [Create, Describe, DescribeConfigs, AlterConfigs, Alter, Read];
    let topics = plan.topics.iter().map(topic_resource);
    let mut rights: Vec<Right> = topics
        .map(|topic| target(Stage::Link, topic, &keeps, "keep the mirror topic, and compare"))
        .collect();
    for group in &plan.groups {
        let resource = Resource::Group(group.name.clone());
        rights.push(target(Stage::Link, resource, &[Describe], "see its members"));
    }
    if plan.security == Security::Copy {
        let purpose = "copy the source's ACLs, create its users";
        rights.push(target(Stage::Link, Resource::Cluster, &[Alter, Describe], purpose));
    }
    rights.sort();
    rights.dedup();
    rights
}

/// What it needs besides on a Kafka cluster as the target, where it is an ordinary client.
pub fn kafka_target_rights(plan: &Plan) -> Vec<Right> {
    let topics = plan.topics.iter().map(topic_resource);
    let topics =
        topics.map(|topic| right(Stage::Link, topic, &[Write, Delete], "mirror records, and their deletion"));
    let groups = plan.groups.iter().map(|group| Resource::Group(group.name.clone()));
    let groups = groups.map(|group| right(Stage::Link, group, &[Read], "hold its members, commit positions"));
    let ids = plan
        .groups
        .iter()
        .flat_map(|group| &group.transactional_ids)
        .map(|id| Resource::TransactionalId(id.clone()));
    let ids = ids.map(|id| right(Stage::Move, id, &[Describe, Write], "end its pending commits"));
    topics.chain(groups).chain(ids).map(|right| Right { side: Side::Target, ..right }).collect()
}

/// What the consumers of a group need on one side.
pub fn consumer_rights(plan: &Plan, group: &GroupPlan, side: Side) -> Vec<Right> {
    let purpose = format!("consume as group {}", group.name);
    let used = plan.uses.iter().map(|topic| Resource::Topic(topic.clone()));
    let topics = plan.topics.iter().map(topic_resource).chain(used);
    let resources = topics.chain([Resource::Group(group.name.clone())]);
    resources.map(|resource| Right { side, ..right(Stage::Move, resource, &[Read], &purpose) }).collect()
}

fn topic_resource(selector: &TopicSelector) -> Resource {
    match selector {
        TopicSelector::Name(name) => Resource::Topic(name.clone()),
        TopicSelector::Pattern(pattern) => Resource::TopicPrefix(literal_prefix(pattern.as_str())),
    }
}

fn topic_right(selector: &TopicSelector) -> Right {
    right(Stage::Link, topic_resource(selector), &[Describe, DescribeConfigs, Read], "mirror and compare")
}

fn group_rights(group: &GroupPlan, rights: &mut Vec<Right>) {
    let resource = Resource::Group(group.name.clone());
    rights.push(right(Stage::Link, resource.clone(), &[Describe], "sync committed offsets"));
    let purpose = "stop the members, keep them from reading, commit positions";
    rights.push(right(Stage::Move, resource.clone(), &[Read], purpose));
    let purpose = "delete the offsets of -1 that a rollback leaves where the group had no position";
    rights.push(right(Stage::Optional, resource, &[Delete], purpose));
    for id in &group.transactional_ids {
        let resource = Resource::TransactionalId(id.clone());
        rights.push(right(Stage::Move, resource, &[Describe, Write], "end its pending commits"));
    }
}

fn right(stage: Stage, resource: Resource, operations: &[Operation], purpose: &str) -> Right {
    let operations = operations.iter().map(|operation| operation.to_string()).collect();
    Right { stage, side: Side::Source, resource, operations, purpose: purpose.into() }
}

/// What every name that a pattern matches begins with: its letters up to the first that means something else.
/// Never too long: a quantifier takes back the letter before it, an alternative takes back everything.
fn literal_prefix(pattern: &str) -> String {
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
        let grants: Vec<String> = rights(&plan)
            .iter()
            .map(|right| format!("{:?}: {}", right.stage, right.grant("legacy:9092", "User:towpath")))
            .collect();
        insta::assert_snapshot!(grants.join("\n"));
        let observed = rights(&plan)[0].observed(false, "legacy:9092", "User:towpath");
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
