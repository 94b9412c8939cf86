//! Scans groups: their members, topics and lag.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use towpath_acl::Operation::Describe;
use towpath_acl::WILDCARD;
use towpath_linker_groups::fence;
use towpath_linker_groups::lost_marker::without_marker;
use towpath_linker_groups::members::PLACEHOLDER;
use towpath_linker_groups::positions::{Committed, to_positions};
use towpath_linker_groups::seats::is_seat_member;
use towpath_plans::commit_metadata::MetadataKind;
use towpath_plans::discovery::{GroupFacts, InventorySection, MemberFacts};
use towpath_plans::gates::{Resource, UnsupportedGroup};
use towpath_plans::topics::is_state_topic;
use towpath_wire::client::admin::{
    GroupDescription, GroupListing, GroupMember, GroupType, describe_groups, list_groups, offset_fetch_groups,
};
use towpath_wire::client::{ClientError, TopicPartition};
use towpath_wire::consumer::{PROTOCOL_TYPE, can_own_nothing, is_cooperative};

use super::Scan;
use super::gaps::Need;
use super::topics::{Topics, outcomes};
use crate::moves::has_stream_time;

/// Groups in one batch of requests: the responses have an offset for each partition of each group.
const GROUPS_MAX: usize = 100;
/// How the instance IDs of Towpath's own members begin, or the client IDs of its dynamic members.
const OWN_MEMBERS: [&str; 4] = [PLACEHOLDER, "towpath-holder-", "towpath-bell-", "towpath-fence-"];

const LISTING: Need =
    Need { section: InventorySection::Groups, what: "groups that ACLs may hide", operation: Describe };
const GROUPS: Need = Need { what: "members and committed offsets", ..LISTING };
const SUBSCRIBERS: Need = Need { what: "members of KIP-848 groups that consume a hidden topic", ..LISTING };

pub(super) type Groups = BTreeMap<String, Group>;

#[derive(Default)]
pub(super) struct Group {
    pub facts: GroupFacts,
    /// Whether its committed offsets have the metadata of Kafka Streams.
    pub has_stream_time: bool,
    pub committed: BTreeMap<TopicPartition, i64>,
    /// The committed offsets, if the group has no members and they do not advance.
    pub idle_at: BTreeMap<TopicPartition, i64>,
    /// The topics of its members that Metadata has not listed.
    unlisted: BTreeSet<String>,
    /// The producer ID of its latest commit, if that was transactional.
    pub committer: Option<i64>,
}

impl Scan<'_> {
    pub(super) async fn list_groups(&mut self) -> Result<Vec<GroupListing>, ClientError> {
        // ListGroups then succeeds, and omits the groups that the principal may not describe.
        if !self.allowed.may(Describe) {
            self.gaps.denied(LISTING, Resource::Cluster);
        }
        self.pace.next("listing groups", 0, 1).await;
        match list_groups(self.client).await {
            // Before Kafka 2.1, the request fails instead.
            Err(error) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
                self.gaps.denied(LISTING, Resource::Cluster);
                Ok(Vec::new())
            }
            listed => listed,
        }
    }

    /// The sum of the committed offsets of each empty group. [`Scan::describe_groups`] reports the groups
    /// that fail.
    pub(super) async fn memberless_offsets(&mut self, listed: &[GroupListing]) -> BTreeMap<String, i128> {
        // ListGroups reports no state before Kafka 2.6.
        let empty: Vec<String> = listed
            .iter()
            .filter(|listing| matches!(listing.state.as_str(), "Empty" | ""))
            .map(|one| one.group.clone())
            .collect();
        let mut sums = BTreeMap::new();
        for (batch, some) in empty.chunks(GROUPS_MAX).enumerate() {
            self.pace.next("reading the offsets of empty groups", batch * GROUPS_MAX, empty.len()).await;
            let committed = offset_fetch_groups(self.client, some).await.unwrap_or_default();
            sums.extend(
                committed.into_iter().filter_map(|(name, one)| Some((name, sum(&without_marker(one.ok()?))))),
            );
        }
        sums
    }

    /// `memberless`: the earlier result of [`Scan::memberless_offsets`].
    pub(super) async fn describe_groups(
        &mut self,
        listed: &[GroupListing],
        topics: &Topics,
        memberless: &BTreeMap<String, i128>,
    ) -> Groups {
        const STEP: &str = "describing groups";
        let mut groups = Groups::new();
        for (batch, listings) in listed.chunks(GROUPS_MAX).enumerate() {
            let names: Vec<String> = listings.iter().map(|listing| listing.group.clone()).collect();
            self.pace.next(STEP, batch * GROUPS_MAX, listed.len()).await;
            let mut described = outcomes(&names, describe_groups(self.client, &names).await);
            self.pace.next(STEP, batch * GROUPS_MAX, listed.len()).await;
            let mut committed = outcomes(&names, offset_fetch_groups(self.client, &names).await);
            for listing in listings {
                let name = &listing.group;
                let description = described.remove(name);
                let code = description.as_ref().and_then(|outcome| outcome.as_ref().err()?.code());
                let description = self.visible(name, description);
                let committed = self.visible(name, committed.remove(name)).map(without_marker);
                let mut group = Group::new(listing, description.as_ref());
                group.facts.has_hidden_topics = code == Some(ResponseError::TopicAuthorizationFailed);
                group.add_topics(description.as_ref(), committed.as_ref(), topics);
                if let Some(committed) =
                    committed.filter(|_| group.facts.members.as_ref().is_some_and(Vec::is_empty))
                {
                    group.facts.commits_without_members =
                        memberless.get(name).is_some_and(|before| *before != sum(&committed));
                    if !group.facts.commits_without_members {
                        group.idle_at = committed.into_iter().map(|(id, at)| (id, at.offset)).collect();
                    }
                }
                groups.insert(name.clone(), group);
            }
        }
        self.find_hidden_subscriptions(&mut groups).await;
        groups
    }

    /// A member may also subscribe to a topic that does not exist, which no plan needs.
    async fn find_hidden_subscriptions(&mut self, groups: &mut Groups) {
        let unlisted: BTreeSet<&str> =
            groups.values().flat_map(|group| &group.unlisted).map(String::as_str).collect();
        let denied = self.denied_topics(&Vec::from_iter(unlisted)).await;
        for group in groups.values_mut() {
            group.facts.hidden_topics = group.unlisted.intersection(&denied).cloned().collect();
            group.facts.has_hidden_topics |= !group.facts.hidden_topics.is_empty();
        }
    }

    /// Coordinators report a streams group, a share group and a group that was just deleted as missing.
    fn visible<T>(&mut self, group: &str, outcome: Option<Result<T, ClientError>>) -> Option<T> {
        let outcome = outcome?;
        if let Err(error) = &outcome {
            match error.code() {
                Some(ResponseError::GroupIdNotFound) => {}
                Some(ResponseError::TopicAuthorizationFailed) => {
                    self.gaps.denied(SUBSCRIBERS, Resource::Topic(WILDCARD.into()));
                }
                _ => self.gaps.failed(GROUPS, Resource::Group(group.to_owned()), error),
            }
        }
        outcome.ok()
    }
}

impl Group {
    fn new(listing: &GroupListing, description: Option<&GroupDescription>) -> Group {
        let is_kip_848 = description.is_some_and(|description| description.group_type == GroupType::Consumer);
        let group_type = match listing.group_type.as_str() {
            "" if is_kip_848 => "consumer",
            "" => "classic",
            listed => listed,
        };
        // A fenced group has the protocol type of Towpath's member.
        let is_fenced = listing.protocol_type == fence::PROTOCOL;
        let protocol_type = if is_fenced { PROTOCOL_TYPE } else { &listing.protocol_type };
        let assignor = description.map(|description| description.protocol.clone());
        let assignor = assignor.filter(|assignor| !assignor.is_empty() && !is_fenced);
        let members: Option<Vec<MemberFacts>> = description.map(|description| {
            let members = applications(description).map(|member| MemberFacts {
                client_id: member.client_id.clone(),
                host: member.client_host.trim_start_matches('/').to_owned(),
                instance_id: member.instance_id.clone(),
            });
            let mut members: Vec<MemberFacts> = members.collect();
            members.sort();
            members
        });
        let can_be_held = description
            .is_some_and(|described| described.members.iter().any(|member| member.streams.is_some()))
            || is_kip_848
            || can_own_nothing(protocol_type, assignor.as_deref().unwrap_or_default());
        let has_members = members.as_ref().is_some_and(|members| !members.is_empty());
        let facts = GroupFacts {
            name: listing.group.clone(),
            group_type: group_type.to_owned(),
            protocol_type: protocol_type.to_owned(),
            state: description.map_or(&listing.state, |description| &description.state).clone(),
            must_stop: has_members && !can_be_held && UnsupportedGroup::of(group_type).is_none(),
            has_regex: description
                .is_some_and(|described| described.members.iter().any(|member| member.regex.is_some())),
            is_cooperative: assignor.as_deref().is_some_and(is_cooperative),
            assignor,
            members,
            ..GroupFacts::default()
        };
        Group { facts, ..Group::default() }
    }

    fn add_topics(
        &mut self,
        description: Option<&GroupDescription>,
        committed: Option<&Committed>,
        topics: &Topics,
    ) {
        let Some(committed) = committed else { return };
        let mut names: BTreeSet<&String> = committed.keys().map(|id| &id.topic).collect();
        let mut subscribed: BTreeSet<&String> = BTreeSet::new();
        let mut is_known = self.facts.state == "Stable" && self.facts.member_count() > 0;
        for member in description.into_iter().flat_map(applications) {
            is_known &= !member.subscribed.is_empty() && member.regex.is_none();
            // A KIP-848 member that subscribes by pattern lists no topic names.
            subscribed.extend(member.subscribed.iter().chain(member.assigned.iter().map(|id| &id.topic)));
        }
        if is_known {
            self.facts.unsubscribed_topics = names.difference(&subscribed).copied().cloned().collect();
        }
        names.extend(subscribed);
        self.unlisted = names.iter().copied().filter(|name| !topics.contains_key(*name)).cloned().collect();
        names.retain(|name| topics.contains_key(*name));
        // Faust and Quix Streams subscribe to their changelogs, and commit no offsets there.
        for name in names.iter().filter(|name| !is_state_topic(&self.facts.name, name)) {
            let mut id = TopicPartition::new(name.as_str(), 0);
            for (&index, partition) in topics.get(*name).into_iter().flat_map(|topic| &topic.partitions) {
                id.partition = index;
                let has_records = partition.offsets().is_some_and(|count| count > 0);
                self.facts.uncommitted_partitions += u64::from(has_records && !committed.contains_key(&id));
            }
        }
        let lags = committed.iter().filter(|(id, _)| names.contains(&id.topic)).map(|(id, at)| {
            Some(topics.partition(id)?.end.latest()?.saturating_sub(at.offset).max(0).unsigned_abs())
        });
        self.facts.lag = lags.sum::<Option<u64>>().filter(|_| !committed.is_empty());
        self.facts.topics = Some(names.into_iter().cloned().collect());
        self.committed = committed.iter().map(|(id, at)| (id.clone(), at.offset)).collect();
        self.facts.has_unknown_metadata =
            committed.values().any(|at| MetadataKind::of(at.metadata.as_deref()) == MetadataKind::Unknown);
        self.has_stream_time = to_positions(committed).iter().any(has_stream_time);
    }
}

/// The members that are not Towpath's own.
fn applications(description: &GroupDescription) -> impl Iterator<Item = &GroupMember> {
    let is_own = |id: &String| OWN_MEMBERS.iter().any(|own| id.starts_with(own));
    description.members.iter().filter(move |member| {
        !is_own(member.instance_id.as_ref().unwrap_or(&member.client_id)) && !is_seat_member(member)
    })
}

fn sum(committed: &Committed) -> i128 {
    committed.values().map(|at| i128::from(at.offset)).sum()
}
