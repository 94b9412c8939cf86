//! Evidence about whole applications: the topics that a group uses without committing offsets, and the groups
//! of one process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use towpath_acl::EVERYBODY;

use super::family::{EdgeRelation, ProposedFamily};
use super::inventory::{GroupFacts, Inventory, TargetFacts};
use crate::topics::{
    Companion, CompanionKind, Consumer, PERMITTED_TOPICS_MAX, client_stem, companions, group_named_by,
    is_same_application,
};

/// More groups with the same hosts or client ID indicate a proxy or a company's default, not one process.
const PROCESS_GROUPS_MAX: usize = 8;

/// The companions of a group among the sorted `topics`.
pub(super) fn companions_of(
    inventory: &Inventory,
    group: &GroupFacts,
    inputs: &[String],
    topics: &[&str],
) -> Vec<Companion> {
    let inputs = inputs.iter().map(String::as_str).collect();
    let consumer = Consumer { group: &group.name, inputs, client_ids: client_ids(group).collect() };
    let consumers_of = |topic: &str| {
        let consumers = inventory.groups.iter().filter(|it| it.consumed().iter().any(|name| name == topic));
        consumers.map(|it| it.name.clone()).collect::<Vec<String>>()
    };
    companions(&consumer, topics, &consumers_of)
}

/// The topics of its family that a group may write according to their names.
pub(super) fn implied_outputs(
    inventory: &Inventory,
    family: &ProposedFamily,
    group: &GroupFacts,
) -> Vec<Companion> {
    let topics: Vec<&str> = family.topics.iter().map(String::as_str).collect();
    let inputs = Vec::from_iter(
        group.consumed().iter().filter(|topic| family.topics.binary_search(topic).is_ok()).cloned(),
    );
    let mut found = companions_of(inventory, group, &inputs, &topics);
    found.retain(|it| {
        it.kind != CompanionKind::Server
            && !group.writes.contains(&it.topic)
            && !group.internal_topics().contains(&it.topic)
    });
    found
}

/// Each group with a topic that its application has requested from the target or may read, but does not
/// consume in that group.
pub(super) fn lookups<'a>(
    inventory: &'a Inventory,
    target: &'a TargetFacts,
    shared_principals: &BTreeSet<String>,
) -> Vec<(&'a GroupFacts, EdgeRelation, &'a String)> {
    let mut found = Vec::new();
    for request in &target.requests {
        let named = group_named_by(&request.client_id, |name| inventory.group(name).is_some());
        let is_sender = |group: &&GroupFacts| {
            named.map_or_else(
                || is_same_application(&request.client_id, client_ids(group)),
                |name| name == group.name,
            )
        };
        let senders: Vec<&GroupFacts> = inventory.groups.iter().filter(is_sender).collect();
        if senders.len() <= PROCESS_GROUPS_MAX
            && !senders.iter().any(|group| group.consumed().contains(&request.topic))
        {
            found.extend(senders.into_iter().map(|group| (group, EdgeRelation::Requests, &request.topic)));
        }
    }
    for principal in inventory.principals.iter().flatten() {
        if principal.name == inventory.principal
            || principal.name == EVERYBODY
            || shared_principals.contains(&principal.name)
        {
            continue;
        }
        let groups: Vec<&GroupFacts> =
            principal.groups.iter().filter_map(|name| inventory.group(name)).collect();
        let is_known = |topic: &String| {
            principal.writes.contains(topic) || groups.iter().any(|it| it.consumed().contains(topic))
        };
        let others: Vec<&String> = principal.reads.iter().filter(|topic| !is_known(topic)).collect();
        if others.len() <= PERMITTED_TOPICS_MAX {
            for group in &groups {
                found.extend(others.iter().map(|topic| (*group, EdgeRelation::MayRead, *topic)));
            }
        }
    }
    found
}

/// The sets of groups that seem to run in one process, and therefore change their `bootstrap.servers`
/// together. Their members are on exactly the same hosts, and either have the same chosen client ID, or share
/// these hosts with no other group.
pub(super) fn processes(inventory: &Inventory) -> Vec<Vec<&GroupFacts>> {
    let mut by_hosts: BTreeMap<BTreeSet<&str>, Vec<&GroupFacts>> = BTreeMap::new();
    let mut groups_on: BTreeMap<&str, usize> = BTreeMap::new();
    for group in inventory.groups.iter().filter(|group| group.member_count() > 0) {
        let hosts: BTreeSet<&str> =
            group.members.iter().flatten().map(|member| member.host.as_str()).collect();
        hosts.iter().for_each(|host| *groups_on.entry(*host).or_default() += 1);
        // Connectors share their workers, and move one at a time.
        if group.is_consumer() && !client_ids(group).any(|id| id.starts_with("connector-consumer-")) {
            by_hosts.entry(hosts).or_default().push(group);
        }
    }
    let (running, mut found) = (by_hosts.values().map(Vec::len).sum::<usize>(), Vec::new());
    for (hosts, groups) in by_hosts {
        let is_dedicated = |host: &&str| {
            groups_on[host] == groups.len() && host.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback())
        };
        if 2 * groups.len() <= running && groups.len() <= PROCESS_GROUPS_MAX && hosts.iter().all(is_dedicated)
        {
            found.push(groups);
            continue;
        }
        let mut by_stem: BTreeMap<&str, Vec<&GroupFacts>> = BTreeMap::new();
        for group in groups {
            // `consumer-shard-1-1` and `consumer-shard-2-1` only repeat their group IDs, and SmallRye's
            // default names a channel.
            let chosen = client_ids(group)
                .filter(|id| !id.contains(&group.name) && !id.starts_with("kafka-consumer-"));
            if let Some(stem) = chosen.filter_map(client_stem).min() {
                by_stem.entry(stem).or_default().push(group);
            }
        }
        // An ID that every group has, such as the company's name, distinguishes nothing.
        found.extend(by_stem.into_values().filter(|groups| groups.len() < running));
    }
    found.retain(|groups| (2..=PROCESS_GROUPS_MAX).contains(&groups.len()));
    found
}

fn client_ids(group: &GroupFacts) -> impl Iterator<Item = &str> {
    group.members.iter().flatten().map(|member| member.client_id.as_str())
}
