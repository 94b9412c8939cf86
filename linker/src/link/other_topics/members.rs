//! The members of the groups of all families. They show which topics a group needs on the target, and whether
//! a request could as well be that of another family.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::holder::held_assignor;
use towpath_linker_groups::seats::is_seat_member;
use towpath_plans::model::TopicPattern;
use towpath_plans::topics::is_same_application;
use towpath_wire::client::admin::{GroupMember, describe_groups};
use towpath_wire::private::TopicUse;

use super::survey::{TopicListing, families};
use crate::link::Link;

/// The members on one cluster, without Towpath's own.
#[derive(Default)]
pub(super) struct PlannedMembers {
    by_group: BTreeMap<String, Vec<GroupMember>>,
    /// The groups whose description has failed.
    pub unknown: BTreeSet<String>,
}

/// How well a request fits the members of a group. The fields are compared in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    subscribes: bool,
    shares_client_id: bool,
    shares_host: bool,
}

impl PlannedMembers {
    /// All families share the result for as long as they share the listing.
    pub async fn on<'a>(
        side: Side,
        link: &Link,
        listing: &'a TopicListing,
    ) -> Result<&'a PlannedMembers, LinkerError> {
        let shared = match side {
            Side::Source => &listing.members_on_source,
            Side::Target => &listing.members_on_target,
        };
        shared.get_or_try_init(|| Box::pin(describe(side, link))).await
    }

    fn of(&self, group: &str) -> &[GroupMember] {
        self.by_group.get(group).map_or(&[], Vec::as_slice)
    }

    /// A KIP-848 member that subscribes by pattern lists only its assignment.
    pub fn topics_of(&self, group: &str) -> BTreeSet<&String> {
        let mut topics: BTreeSet<&String> = BTreeSet::new();
        for member in self.of(group) {
            topics.extend(&member.subscribed);
            topics.extend(member.assigned.iter().map(|id| &id.topic));
        }
        topics
    }

    /// The patterns that the coordinator reports, and the topics of the members without such a pattern.
    pub fn subscriptions_of(&self, group: &str) -> (Vec<TopicPattern>, BTreeSet<&String>) {
        let mut patterns: Vec<TopicPattern> = Vec::new();
        let mut topics = BTreeSet::new();
        for member in self.of(group) {
            if let Some(regex) = &member.regex {
                if patterns.iter().any(|known| known.as_str() == regex) {
                    continue;
                }
                // RE2/J has some syntax that this crate lacks.
                if let Ok(pattern) = TopicPattern::new(regex) {
                    patterns.push(pattern);
                    continue;
                }
            }
            topics.extend(&member.subscribed);
            topics.extend(member.assigned.iter().map(|id| &id.topic));
        }
        (patterns, topics)
    }

    pub fn subscribers_of(&self, topic: &str) -> Vec<&String> {
        let subscribes = |group: &str| self.topics_of(group).iter().any(|name| name.as_str() == topic);
        self.by_group.keys().filter(|group| subscribes(group.as_str())).collect()
    }
}

async fn describe(side: Side, link: &Link) -> Result<PlannedMembers, LinkerError> {
    let cluster = match side {
        Side::Source => &link.source,
        Side::Target => &link.target,
    };
    let names: BTreeSet<String> = link.journal.with(|recorded| {
        let linked = families(recorded, &link.source, &link.target).filter(|family| !family.is_over());
        linked.flat_map(|family| &family.linked.plan.groups).map(|group| group.name.clone()).collect()
    });
    let names = Vec::from_iter(names);
    let mut members = PlannedMembers::default();
    if names.is_empty() {
        return Ok(members);
    }
    let described = describe_groups(&cluster.client, &names).await;
    for (group, description) in described.map_err(LinkerError::cluster(side, "describe groups"))? {
        match description {
            Ok(mut description) => {
                description.members.retain(|member| {
                    member.client_id != cluster.config.client_id
                        && !is_seat_member(member)
                        && held_assignor(member).is_none()
                });
                members.by_group.insert(group, description.members);
            }
            Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => {}
            Err(_) => {
                members.unknown.insert(group);
            }
        }
    }
    Ok(members)
}

/// Whether the request fits `group` better than any group that `is_foreign`. Applications often share a host,
/// and some share a `client.id`.
pub(super) fn fits_best(
    request: &TopicUse,
    group: &str,
    on_source: &PlannedMembers,
    on_target: &PlannedMembers,
    is_foreign: impl Fn(&str) -> bool,
) -> bool {
    let likeness = |group: &str| {
        let all = || on_source.of(group).iter().chain(on_target.of(group));
        let is_on_host = |member: &GroupMember| member.client_host == request.client_host;
        Likeness {
            subscribes: all().any(|member| {
                member.client_id == request.client_id && member.subscribed.contains(&request.topic)
            }),
            shares_client_id: is_same_application(
                &request.client_id,
                all().map(|member| member.client_id.as_str()),
            ),
            shares_host: on_target.of(group).iter().any(is_on_host),
        }
    };
    let own = likeness(group);
    let groups = on_source.by_group.keys().chain(on_target.by_group.keys());
    own.subscribes
        || groups.filter(|other| is_foreign(other.as_str())).all(|other| likeness(other.as_str()) < own)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each group has one member with the client ID `shop`, its host and its topic.
    fn members(groups: &[(&str, &str, &str)]) -> PlannedMembers {
        let mut members = PlannedMembers::default();
        for (group, host, topic) in groups {
            let member = GroupMember {
                client_id: "shop".into(),
                client_host: (*host).to_owned(),
                subscribed: vec![(*topic).to_owned()],
                ..GroupMember::default()
            };
            members.by_group.insert((*group).to_owned(), vec![member]);
        }
        members
    }

    #[test]
    fn a_shared_host_and_client_id_blame_no_family() {
        let request = TopicUse {
            topic: "prices".into(),
            client_id: "shop".into(),
            client_host: "one".into(),
            principal: "User:ANONYMOUS".into(),
            rejected_with: None,
            is_denied_lookup: false,
        };
        let blamed = |groups: &[(&str, &str, &str)]| -> Vec<&'static str> {
            let (on_source, on_target) = (PlannedMembers::default(), members(groups));
            let mut names = vec!["audit", "ranker"];
            names.retain(|name| fits_best(&request, name, &on_source, &on_target, |other| other != *name));
            names
        };
        assert!(blamed(&[("audit", "one", "carts"), ("ranker", "one", "views")]).is_empty());
        assert_eq!(blamed(&[("audit", "one", "carts"), ("ranker", "one", "prices")]), ["ranker"]);
        assert_eq!(blamed(&[("audit", "one", "carts"), ("ranker", "two", "views")]), ["audit"]);
    }
}
