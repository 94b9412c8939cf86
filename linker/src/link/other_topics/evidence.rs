//! Collects the evidence that a group's application uses a topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_acl::{EVERYBODY, ResourceType};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::permissions::principal;
use towpath_linker_base::cluster::topics::ClusterTopics;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::holder::held_assignor;
use towpath_linker_groups::members;
use towpath_linker_groups::seats::is_seat_member;
use towpath_plans::discovery::{principals, printable};
use towpath_plans::gates::NeededState;
use towpath_plans::model::GroupPlan;
use towpath_plans::topics::{
    CompanionKind, Consumer, PERMITTED_TOPICS_MAX, companions, group_named_by, is_per_cluster,
    is_same_application,
};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{GroupMember, OffsetSpec, describe_topic_configs, list_offsets};
use towpath_wire::private::{TimedUse, TopicUse};

use super::OtherTopics;
use super::elsewhere::{self, Creator};
use super::survey::{TopicListing, records_requests};
use crate::link::Link;

/// A running client repeats its Metadata request every five minutes by default. Weak evidence counts only for
/// this time.
pub(super) const RECENT_MS: i64 = 15 * 60_000;

/// A topic that an application seems to use.
pub struct Need {
    pub topic: String,
    /// A clause.
    pub evidence: String,
    /// Present if the evidence is the topic's name.
    pub kind: Option<CompanionKind>,
    pub is_unmirrored: bool,
    /// Present if another service mirrors the topic, or has migrated it.
    pub state_elsewhere: Option<NeededState>,
    /// See [`NeededState::StaleInstances`].
    pub has_stale_instances: bool,
}

#[derive(Default)]
pub struct Evidence {
    pub needs: Vec<Need>,
    pub unchecked: Vec<&'static str>,
}

/// How a request is known to come from an application.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Sender {
    ByClientId,
    /// Other applications may run on the same host.
    ByHost,
}

/// The members of a group on both clusters.
pub(super) struct Instances {
    on_source: Vec<GroupMember>,
    on_target: Vec<GroupMember>,
}

impl Instances {
    pub async fn of(link: &Link, group: &str) -> Result<Instances, LinkerError> {
        let (source, mut target) = tokio::try_join!(
            Box::pin(members::describe_group(&link.source.client, Side::Source, group, &[])),
            Box::pin(members::describe_group(&link.target.client, Side::Target, group, &[]))
        )?;
        target.live.retain(|member| {
            member.client_id != link.target.config.client_id
                && !is_seat_member(member)
                && held_assignor(member).is_none()
        });
        Ok(Instances { on_source: source.live, on_target: target.live })
    }

    fn client_ids(&self) -> impl Iterator<Item = &str> {
        self.on_source.iter().chain(&self.on_target).map(|member| member.client_id.as_str())
    }

    pub fn run_on_target(&self) -> bool {
        !self.on_target.is_empty()
    }

    pub fn subscribe_to(&self, topic: &String) -> bool {
        self.on_source.iter().any(|member| member.subscribed.contains(topic))
    }
}

/// Names a client in a sentence.
pub(super) fn client_of(what: &TopicUse) -> String {
    let login =
        if what.principal == "User:ANONYMOUS" { String::new() } else { format!(" as {}", what.principal) };
    printable(&format!("client {} at {}{login}", what.client_id, what.client_host))
}

impl OtherTopics {
    /// All topics of the source, from a request that begins after this call. Concurrent callers share it.
    pub async fn source_topics(&self, link: &Link) -> Result<Arc<ClusterTopics>, LinkerError> {
        self.survey.source_topics(&link.source).await
    }

    /// Whether a request comes from the application of `group`.
    pub(super) fn sender(&self, group: &str, instances: &Instances, request: &TimedUse) -> Option<Sender> {
        let TopicUse { client_id, client_host, .. } = &request.what;
        let named = group_named_by(client_id, |name| name == group || self.groups.contains(name));
        if named.map_or_else(|| is_same_application(client_id, instances.client_ids()), |name| name == group)
        {
            return Some(Sender::ByClientId);
        }
        let shares_host = instances.on_target.iter().any(|member| member.client_host == *client_host);
        (named.is_none() && shares_host && request.age_ms < RECENT_MS).then_some(Sender::ByHost)
    }

    /// The topics that the application of a group uses besides the `consumed` ones.
    ///
    /// # Errors
    /// A cluster or the object store does not respond.
    pub async fn evidence(
        &self,
        link: &Link,
        group: &GroupPlan,
        consumed: &[String],
    ) -> Result<Evidence, LinkerError> {
        let (listing, uses, instances, acls) = tokio::try_join!(
            self.survey.listing(link, Duration::ZERO),
            self.survey.all_uses(link),
            Instances::of(link, &group.name),
            self.survey.source_acls(&link.source)
        )?;
        let need = |topic: &str, evidence: String| Need {
            topic: topic.to_owned(),
            evidence,
            kind: None,
            is_unmirrored: listing.unmirrored.contains(topic) || !listing.source.contains_key(topic),
            state_elsewhere: None,
            has_stale_instances: false,
        };
        let topics: Vec<&str> = listing.source.keys().map(String::as_str).collect();
        let lists_outputs = group.no_other_outputs || group.no_outputs;
        let mut found = Evidence::default();

        // Only a principal whose groups all move with this family identifies the application.
        let is_towpath =
            |name: &str| name == principal(&link.source.config) || uses.forwards_as.as_deref() == Some(name);
        let joining =
            acls.acls().iter().filter(|acl| acl.allows && acl.covers(ResourceType::Group, &group.name));
        let joining: BTreeSet<&str> = joining
            .map(|acl| acl.principal.as_str())
            .filter(|it| *it != EVERYBODY && !is_towpath(it))
            .collect();
        let relevant = Vec::from_iter(
            acls.acls().iter().filter(|acl| !acl.allows || joining.contains(acl.principal.as_str())).cloned(),
        );
        let groups = if joining.is_empty() { Vec::new() } else { self.groups.names() };
        let mut logins = principals(&relevant, &topics, &Vec::from_iter(groups.iter().map(String::as_str)));
        logins.retain(|it| {
            it.groups.contains(&group.name) && it.groups.iter().all(|name| link.plan.group(name).is_some())
        });

        let mut unlisted = Vec::new();
        for request in uses.uses.iter().filter(|one| one.what.rejected_with.is_none()) {
            let topic = &request.what.topic;
            let is_own = match self.sender(&group.name, &instances, request) {
                Some(Sender::ByClientId) => true,
                _ if logins.iter().any(|it| it.name == request.what.principal) => true,
                Some(Sender::ByHost) => listing.unmirrored.contains(topic),
                None => false,
            };
            if is_own && !is_per_cluster(topic, |name| listing.source.contains_key(name)) {
                let list = if listing.source.contains_key(topic) { &mut found.needs } else { &mut unlisted };
                list.push(need(topic, format!("{} requested it from the target", client_of(&request.what))));
            }
        }
        found.needs.extend(Box::pin(hidden_on_source(link, unlisted)).await?);

        for login in &logins {
            for (permitted, operation) in [(&login.reads, "read"), (&login.writes, "write")] {
                let others: Vec<&String> =
                    permitted.iter().filter(|topic| !link.plan.mirrors(topic)).collect();
                if others.len() <= PERMITTED_TOPICS_MAX && !(lists_outputs && operation == "write") {
                    let evidence = printable(&format!("an ACL allows {} to {operation} it", login.name));
                    let others = others.into_iter().filter(|topic| listing.unmirrored.contains(*topic));
                    found.needs.extend(others.map(|topic| need(topic, evidence.clone())));
                }
            }
        }
        found.unchecked.extend(matches!(*acls, Listing::Hidden).then_some("the source's ACLs"));

        if !records_requests(&link.target) {
            found.unchecked.push("the application's requests, and topics that ACLs hide");
            for topic in
                self.appeared(link, &listing).await?.into_iter().filter(|_| instances.run_on_target())
            {
                found
                    .needs
                    .push(need(&topic, "it was created on the target after the family was linked".into()));
            }
        } else if !instances.run_on_target() && group.is_rolling() {
            // Redeployed instances connect to the target, but are members on the source until the cutover.
            found
                .unchecked
                .push("requests that the target has not received, or cannot attribute to the application");
        } else if !instances.run_on_target() {
            found.unchecked.push("the application's requests, because no instance runs on the target");
        }
        if group.is_streams() || instances.client_ids().any(|id| id.contains("-StreamThread-")) {
            let history = self.survey.history.read().await?;
            for (topic, stale) in &history.stale_members {
                let may_use =
                    !records_requests(&link.target) || found.needs.iter().any(|one| one.topic == *topic);
                if may_use && instances.on_target.iter().any(|member| stale.contains(&member.member_id)) {
                    let evidence = "it had another partition count when the instances on the target started";
                    found.needs.push(Need { has_stale_instances: true, ..need(topic, evidence.into()) });
                }
            }
            if !records_requests(&link.target) {
                for topic in Box::pin(self.empty_tables(link, &listing)).await? {
                    found
                        .needs
                        .push(need(&topic, "it could be a global table, and is empty on the target".into()));
                }
                // Without its requests, any of these can be a global table that the mirror is still filling.
                let adopted = history.adopted.iter();
                let planned = link.mirror.topics();
                for topic in planned.iter().chain(&link.plan.uses).chain(adopted) {
                    found.needs.push(Need {
                        is_unmirrored: false,
                        ..need(topic, "it could be a global table".into())
                    });
                }
            }
        }
        // The gates `members` and `mirror-lag` check the consumed topics.
        found.needs.retain(|one| !consumed.contains(&one.topic));

        let inputs = consumed.iter().filter(|topic| link.plan.mirrors(topic)).map(String::as_str).collect();
        let consumer = Consumer { group: &group.name, inputs, client_ids: instances.client_ids().collect() };
        for companion in companions(&consumer, &topics, &|topic| self.groups.consumers_of(topic)) {
            if !(lists_outputs && companion.kind == CompanionKind::Output) {
                let evidence = format!("it has the name of {}", companion.role);
                found.needs.push(Need { kind: Some(companion.kind), ..need(&companion.topic, evidence) });
            }
        }
        // The gate `writes` checks the declared outputs that are mirrored. The consumers of any other would
        // stop receiving records.
        found.needs.retain(|one| !group.is_writer_of(&one.topic));
        let outputs = group.writes.iter().filter(|topic| listing.unmirrored.contains(*topic));
        found.needs.extend(outputs.map(|topic| need(topic, "the plan lists it under `writes`".into())));

        let mut needed: BTreeSet<String> = found.needs.iter().map(|one| one.topic.clone()).collect();
        needed.retain(|topic| !link.plan.ignored_topics.contains(topic));
        let states = Box::pin(elsewhere::states(link, &listing, needed)).await?;
        for one in &mut found.needs {
            // A move coordinates an application's outputs only within one service.
            let is_output = group.is_writer_of(&one.topic)
                || matches!(one.kind, Some(CompanionKind::Output | CompanionKind::State));
            one.state_elsewhere = states
                .get(&one.topic)
                .map(|state| if is_output { NeededState::OtherService } else { state.clone() });
        }
        found.unchecked.extend((!states.is_empty()).then_some("whether another service has paused a mirror"));
        Ok(found)
    }

    /// The source's unmirrored topics that have appeared on a Kafka target since the family was linked,
    /// unless a link has created them.
    pub(super) async fn appeared(
        &self,
        link: &Link,
        listing: &TopicListing,
    ) -> Result<Vec<String>, LinkerError> {
        let mut on_both = Vec::from_iter(
            listing.unmirrored.iter().filter(|topic| listing.target.contains_key(*topic)).cloned(),
        );
        on_both.retain(|topic| !link.plan.ignored_topics.contains(topic));
        if !on_both.is_empty() {
            let history = self.survey.history.read().await?;
            on_both.retain(|topic| history.has_appeared(link.family(), topic));
            // A client that has created a topic still needs it after another service has adopted it.
            let unknown: BTreeSet<String> = on_both
                .iter()
                .filter(|topic| !history.created_by_clients.contains(*topic))
                .cloned()
                .collect();
            let mut created = elsewhere::creators(link, listing, unknown).await?;
            on_both.retain(|topic| created.get(topic) != Some(&Creator::UnnamedLink));
            created.retain(|_, creator| *creator == Creator::Client);
            if !created.is_empty() {
                self.survey
                    .history
                    .change(|history| history.created_by_clients.extend(created.into_keys()))
                    .await?;
            }
        }
        Ok(on_both)
    }

    /// The unmirrored topics that have records only on the source, and that are compacted or have no consumer
    /// group.
    async fn empty_tables(&self, link: &Link, listing: &TopicListing) -> Result<Vec<String>, LinkerError> {
        let mut topics = Vec::from_iter(
            listing.unmirrored.iter().filter(|topic| listing.target.contains_key(*topic)).cloned(),
        );
        topics.retain(|topic| !topic.ends_with("-changelog") && !link.plan.ignored_topics.contains(topic));
        if topics.is_empty() {
            return Ok(topics);
        }
        let configs = describe_topic_configs(&link.source.client, &topics).await;
        let configs = configs.map_err(LinkerError::cluster(Side::Source, "describe topic configs"))?;
        let is_compacted = |topic: &String| {
            Some(
                configs.get(topic)?.as_ref().ok()?.get("cleanup.policy")?.value.as_ref()?.contains("compact"),
            )
        };
        topics
            .retain(|topic| is_compacted(topic) == Some(true) || self.groups.consumers_of(topic).is_empty());
        let on_source = written(&link.source, Side::Source, &topics, &listing.source).await?;
        let on_target = written(&link.target, Side::Target, &topics, &listing.target).await?;
        Ok(on_source.difference(&on_target).cloned().collect())
    }
}

/// The topics that have ever had a record.
async fn written(
    cluster: &Cluster,
    side: Side,
    topics: &[String],
    counts: &BTreeMap<String, usize>,
) -> Result<BTreeSet<String>, LinkerError> {
    let mut ids = Vec::new();
    for topic in topics {
        ids.extend((0..counts[topic] as i32).map(|index| TopicPartition::new(topic.as_str(), index)));
    }
    let ends = list_offsets(&cluster.client, &ids, OffsetSpec::Latest)
        .await
        .map_err(LinkerError::cluster(side, "list offsets"))?;
    Ok(ends
        .into_iter()
        .filter(|(_, end)| end.as_ref().is_ok_and(|end| end.offset > 0))
        .map(|(id, _)| id.topic)
        .collect())
}

/// Keeps the requested topics that the source may have although its listing lacks them, because ACLs hide
/// them or they are new.
async fn hidden_on_source(link: &Link, mut needs: Vec<Need>) -> Result<Vec<Need>, LinkerError> {
    needs.retain(|one| !link.plan.mirrors(&one.topic) && !link.plan.ignored_topics.contains(&one.topic));
    if !needs.is_empty() {
        let names = Vec::from_iter(needs.iter().map(|one| one.topic.clone()).collect::<BTreeSet<_>>());
        let found = link
            .source
            .client
            .metadata(&names)
            .await
            .map_err(LinkerError::cluster(Side::Source, "look up topics"))?;
        let may_exist = |error| matches!(error, None | Some(ResponseError::TopicAuthorizationFailed));
        needs.retain(|one| found.topics.get(&one.topic).is_some_and(|topic| may_exist(topic.error)));
    }
    Ok(needs)
}
