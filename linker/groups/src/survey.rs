//! All groups of one cluster, with the topics that each consumes. Every family of that source shares one
//! listing.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use parking_lot::RwLock;
use towpath_acl::Operation;
use towpath_api::{Activity, ListingGap, UnplannedGroup, UnplannedGroups};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::permissions::lacking;
use towpath_linker_base::cluster::shared_query::{SharedQuery, Sharing};
use towpath_linker_base::outage::named;
use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::{Resource, UnsupportedGroup};
use towpath_plans::model::format_count;
use towpath_wire::client::admin::{
    GroupDescription, GroupListing, describe_groups, list_groups, offset_fetch_groups, share_group_offsets,
};
use towpath_wire::client::{Client, ClientError, To};

use crate::lost_marker::without_marker;
use crate::memberless::{CommitPoll, Commits, MemberlessCommits};
use crate::positions::Committed;

/// Groups in one request: the response has an offset for each partition of each group.
const GROUPS_MAX: usize = 100;
/// The time limit of one refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(30);
/// See [`GroupSurvey::refresh_for_warnings`].
const WARNINGS_AGE_MAX_MS: u64 = 10_000;
const CHECK_BROKERS: &str = "check that all brokers of the source are available";

/// The latest result, and the history of commits.
#[derive(Default)]
pub struct GroupSurvey {
    retrying_refreshes: SharedQuery<(), Infallible>,
    skipping_refreshes: SharedQuery<(), Infallible>,
    /// Surveys do not overlap, so that their results are recorded in order.
    surveying: tokio::sync::Mutex<()>,
    latest: RwLock<SurveyResult>,
}

/// Whether a refresh requests the groups whose description was denied before. The source logs each denial.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    /// Requests them again.
    Retry,
    /// Keeps reporting them as denied.
    Skip,
}

#[derive(Default)]
struct SurveyResult {
    /// When the groups were listed, in milliseconds since the epoch.
    at_ms: Option<i64>,
    groups: BTreeMap<String, SurveyedGroup>,
    /// Group IDs by topic.
    consumers: BTreeMap<String, Vec<String>>,
    /// The groups that could not be read, or whose topics are unknown.
    uncertain: Vec<String>,
    listing_gap: Option<ListingGap>,
    /// How to grant Describe on the groups that are denied.
    grant: String,
}

#[derive(Clone, Default)]
struct SurveyedGroup {
    /// As in [`GroupListing`].
    group_type: String,
    topics: BTreeMap<String, TopicUse>,
    /// Whether the group has members, and neither a subscription nor a committed offset shows what they
    /// consume.
    has_unknown_topics: bool,
    /// Why the group could not be read. `topics` is then the last known result.
    error: Option<ClientError>,
}

/// A topic that a group subscribes to, or has committed offsets for.
#[derive(Clone, Default)]
struct TopicUse {
    has_members: bool,
    commits: MemberlessCommits,
}

impl GroupSurvey {
    /// Lists and describes the groups. A failure becomes part of the result.
    ///
    /// The callers that are waiting when a refresh begins share that refresh.
    pub async fn refresh(&self, cluster: &Cluster, denied: Denied) {
        let shared = match denied {
            Denied::Retry => &self.retrying_refreshes,
            Denied::Skip => &self.skipping_refreshes,
        };
        let query = self.record_survey(cluster, denied).map(Ok);
        let Ok(_) = shared.get(cluster.client.env(), Sharing::default(), query).await;
    }

    async fn record_survey(&self, cluster: &Cluster, denied: Denied) {
        let _surveying = self.surveying.lock().await;
        let surveyed = tokio::select! {
            surveyed = self.survey(cluster, denied) => surveyed.map_err(|error| error.to_string()),
            () = cluster.client.env().sleep(REFRESH_TIMEOUT) => {
                Err(format!("no result within {} s", REFRESH_TIMEOUT.as_secs()))
            }
        };
        match surveyed {
            Ok(surveyed) => *self.latest.write() = surveyed,
            Err(cause) => {
                let cause = format!("cannot list the groups of {}: {cause}", cluster.name);
                self.latest.write().listing_gap = Some(ListingGap { cause, fix: CHECK_BROKERS.into() });
            }
        }
    }

    /// For a caller that decides nothing by the result. On a cluster with many groups, it accepts a survey of
    /// the last seconds.
    pub async fn refresh_for_warnings(&self, cluster: &Cluster) {
        let now_ms = cluster.client.env().now_ms();
        let is_recent = {
            let latest = self.latest.read();
            latest.groups.len() > GROUPS_MAX
                && latest.at_ms.is_some_and(|at_ms| at_ms.abs_diff(now_ms) < WARNINGS_AGE_MAX_MS)
        };
        if !is_recent {
            self.refresh(cluster, Denied::Retry).await;
        }
    }

    async fn survey(&self, cluster: &Cluster, denied: Denied) -> Result<SurveyResult, ClientError> {
        let (client, env) = (&cluster.client, cluster.client.env());
        let at_ms = Some(env.now_ms());
        let (listed, is_complete) = tokio::try_join!(list_groups(client), lists_all_groups(client))?;
        let mut groups = BTreeMap::new();
        for listings in listed.chunks(GROUPS_MAX) {
            let mut names = Vec::new();
            let mut share_groups = Vec::new();
            for listing in listings {
                let mut group = self.latest.read().groups.get(&listing.group).cloned().unwrap_or_default();
                if denied == Denied::Retry || !group.is_denied() {
                    names.push(listing.group.as_str());
                    if listing.protocol_type == "share" {
                        share_groups.push(listing.group.clone());
                    }
                }
                group.group_type.clone_from(&listing.group_type);
                groups.insert(listing.group.clone(), group);
            }
            // In this order, the offsets of an empty group include the last commits of the members that have
            // left.
            let requested = env.elapsed();
            let described = describe_groups(client, &names).await?;
            let mut committed = offset_fetch_groups(client, &names).await?;
            committed.extend(Box::pin(share_group_offsets(client, &share_groups)).await);
            let poll = CommitPoll { requested, received: env.elapsed(), has_members: false, offsets_sum: 0 };
            for listing in listings {
                let name = &listing.group;
                if let (Some(group), Some(committed)) = (groups.get_mut(name), committed.remove(name)) {
                    let description = described.get(name).and_then(|described| described.as_ref().ok());
                    group.update(listing, description, committed, poll);
                }
            }
        }
        let grant =
            |resource| lacking(&cluster.config, resource, "Describe", "list groups").message_and_fix().1;
        let listing_gap = (!is_complete).then(|| {
            let cause = format!(
                "without Describe permission on the cluster, {} lists only some of its groups",
                cluster.name
            );
            ListingGap { cause, fix: grant(Resource::Cluster) }
        });
        // An ACL on `*` would end `allow.everyone.if.no.acl.found` for all groups. A group that is denied has
        // an ACL already.
        let denied = groups.iter().find(|(_, group)| group.is_denied());
        let grant = denied.map(|(name, _)| {
            let grant = grant(Resource::Group(name.clone()));
            format!("{grant} (for each denied group; --group '*' is safe only if allow.everyone.if.no.acl.found is false)")
        });
        let mut consumers: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut uncertain = Vec::new();
        for (name, group) in &groups {
            for topic in group.topics.keys() {
                consumers.entry(topic.clone()).or_default().push(name.clone());
            }
            if group.has_unknown_topics || group.error.is_some() {
                uncertain.push(name.clone());
            }
        }
        Ok(SurveyResult {
            at_ms,
            groups,
            consumers,
            uncertain,
            listing_gap,
            grant: grant.unwrap_or_default(),
        })
    }

    pub fn contains(&self, group: &str) -> bool {
        self.latest.read().groups.contains_key(group)
    }

    /// Whether the groups have been listed, and this one was not among them.
    pub fn lacks(&self, group: &str) -> bool {
        let latest = self.latest.read();
        latest.at_ms.is_some() && !latest.groups.contains_key(group)
    }

    /// All groups, sorted.
    pub fn names(&self) -> Vec<String> {
        self.latest.read().groups.keys().cloned().collect()
    }

    /// The groups that subscribe to a topic, or have committed offsets for it.
    pub fn consumers_of(&self, topic: &str) -> Vec<String> {
        self.latest.read().consumers.get(topic).cloned().unwrap_or_default()
    }

    /// The reason and the fix, if the group is of a type that cannot be moved.
    pub fn unsupported(&self, group: &str) -> Option<String> {
        self.unsupported_alarm(group).map(|alarm| alarm.sentence())
    }

    pub fn unsupported_alarm(&self, group: &str) -> Option<Alarm> {
        let unsupported = UnsupportedGroup::of(&self.latest.read().groups.get(group)?.group_type)?;
        Some(
            Alarm::new(AlarmKind::UnsupportedGroup, unsupported.reason(group), unsupported.fix())
                .of_group(group),
        )
    }

    /// The groups outside `planned` that consume one of the topics that `selects` accepts, or may do so.
    /// `watch`: see [`MemberlessCommits::evaluate`].
    pub fn unplanned(
        &self,
        planned: &BTreeSet<String>,
        selects: impl Fn(&str) -> bool,
        watch: Duration,
    ) -> UnplannedGroups {
        let latest = self.latest.read();
        latest.unplanned(
            latest.groups.keys().filter(|name| !planned.contains(*name)).collect(),
            selects,
            watch,
        )
    }

    /// As [`GroupSurvey::unplanned`] for the topics of `plan`, without visiting the consumers of other
    /// topics.
    pub fn unplanned_of(&self, plan: &Plan, planned: &BTreeSet<String>, watch: Duration) -> UnplannedGroups {
        let latest = self.latest.read();
        let topics = plan.topics.iter().flat_map(|selector| selector.select(&latest.consumers));
        let names = topics.flat_map(|(_, groups)| groups).chain(&latest.uncertain);
        latest.unplanned(
            names.filter(|name| !planned.contains(*name)).collect(),
            |topic| plan.mirrors(topic),
            watch,
        )
    }
}

impl SurveyResult {
    fn unplanned(
        &self,
        names: BTreeSet<&String>,
        selects: impl Fn(&str) -> bool,
        watch: Duration,
    ) -> UnplannedGroups {
        let others = || names.iter().filter_map(|name| self.groups.get_key_value(*name));
        let mut groups: Vec<UnplannedGroup> =
            others().filter_map(|(name, group)| group.unplanned(name, &selects, watch)).collect();
        groups.sort_by_key(|group| group.activity);
        let mut incomplete = Vec::from_iter(self.listing_gap.clone());
        if self.at_ms.is_none() && incomplete.is_empty() {
            let cause = "the groups of the source have not been listed yet".into();
            incomplete.push(ListingGap { cause, fix: "retry in a few seconds".into() });
        }
        let (denied, failed): (Vec<_>, Vec<_>) =
            others().filter(|(_, group)| group.error.is_some()).partition(|(_, group)| group.is_denied());
        for unread in [denied, failed] {
            let Some((_, first @ SurveyedGroup { error: Some(error), .. })) = unread.first() else {
                continue;
            };
            let (cause, fix) = if first.is_denied() {
                ("access is denied".to_owned(), self.grant.as_str())
            } else {
                (error.to_string(), CHECK_BROKERS)
            };
            let names: Vec<&str> = unread.iter().map(|(name, _)| name.as_str()).collect();
            let count = format_count(names.len(), "group");
            let cause = format!("cannot describe {count} of the source ({}): {cause}", named(&names));
            incomplete.push(ListingGap { cause, fix: fix.into() });
        }
        UnplannedGroups { groups, incomplete, observed_ms: self.at_ms }
    }
}

impl SurveyedGroup {
    fn is_denied(&self) -> bool {
        self.error.as_ref().and_then(ClientError::code) == Some(ResponseError::GroupAuthorizationFailed)
    }

    /// A streams group, a share group, and a KIP-848 group that also subscribes to a topic which the service
    /// may not describe, have no `description`. The listing still shows whether they have members.
    fn update(
        &mut self,
        listing: &GroupListing,
        description: Option<&GroupDescription>,
        committed: Result<Committed, ClientError>,
        poll: CommitPoll,
    ) {
        let committed = match committed {
            Ok(committed) => without_marker(committed),
            Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Committed::new(),
            Err(error) => {
                self.error = Some(error);
                return;
            }
        };
        let mut sums: BTreeMap<String, i128> = BTreeMap::new();
        for (id, at) in committed {
            *sums.entry(id.topic).or_default() += i128::from(at.offset);
        }
        let members = description.iter().flat_map(|description| &description.members);
        let mut subscribed: BTreeSet<String> = BTreeSet::new();
        for member in members {
            subscribed.extend(member.subscribed.iter().cloned());
            // A KIP-848 member that subscribes by pattern lists no topic names.
            subscribed.extend(member.assigned.iter().map(|id| id.topic.clone()));
        }
        let has_members = match description {
            Some(description) => !description.members.is_empty(),
            None => !matches!(listing.state.as_str(), "Empty" | "Dead"),
        };
        // Other protocol types, such as that of Kafka Connect's workers, consume nothing through their group.
        let consumes = matches!(listing.protocol_type.as_str(), "consumer" | "streams" | "share");
        // A classic group also hides its subscriptions while it rebalances.
        let hides_subscriptions = has_members && consumes && subscribed.is_empty();
        if hides_subscriptions {
            subscribed.extend(sums.keys().chain(self.topics.keys()).cloned());
        }
        self.has_unknown_topics = hides_subscriptions && subscribed.is_empty();
        self.error = None;
        self.topics.retain(|topic, _| subscribed.contains(topic) || sums.contains_key(topic));
        for topic in subscribed.iter().chain(sums.keys().filter(|topic| !subscribed.contains(*topic))) {
            let used = self.topics.entry(topic.clone()).or_default();
            used.has_members = subscribed.contains(topic);
            let offsets_sum = sums.get(topic).copied().unwrap_or(0);
            used.commits.record(CommitPoll { has_members: used.has_members, offsets_sum, ..poll });
        }
    }

    fn unplanned(
        &self,
        name: &str,
        selects: impl Fn(&str) -> bool,
        watch: Duration,
    ) -> Option<UnplannedGroup> {
        let used = || self.topics.iter().filter(|(topic, _)| selects(topic));
        let activities = used().map(|(_, used)| match used.commits.evaluate(watch) {
            _ if used.has_members => Activity::Members,
            Commits::Advancing { .. } => Activity::Committing,
            _ if used.commits.may_commit_again() => Activity::Committing,
            Commits::Undecided => Activity::Undecided,
            Commits::NotSeen => Activity::Idle,
        });
        let activity = activities.min().or(self.has_unknown_topics.then_some(Activity::UnknownTopics))?;
        Some(UnplannedGroup {
            group: name.to_owned(),
            group_type: self.group_type.clone(),
            topics: used().map(|(topic, _)| topic.clone()).collect(),
            activity,
            quiet_ms: used().map(|(_, used)| used.commits.quiet_for().as_millis() as u64).min().unwrap_or(0),
        })
    }
}

/// Without Describe on the cluster, ListGroups succeeds and omits the groups that the caller may not
/// describe.
pub async fn lists_all_groups(client: &Client) -> Result<bool, ClientError> {
    /// The cluster does not report authorized operations (KIP-430).
    const NOT_REPORTED: i32 = i32::MIN;
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let allowed = match client.send(To::Any, request).await {
        Ok(response) => response.cluster_authorized_operations,
        Err(ClientError::Unsupported { .. }) => NOT_REPORTED,
        Err(error) => return Err(error),
    };
    Ok(allowed == NOT_REPORTED || allowed & Operation::Describe.bit() != 0)
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::TopicPartition;
    use towpath_wire::client::admin::{CommittedOffset, GroupMember, GroupType};

    use super::*;

    /// A group with one member.
    fn surveyed(protocol_type: &str, subscribed: Option<&[&str]>, committed: &[&str]) -> SurveyedGroup {
        let (state, protocol_type) = ("Stable".to_owned(), protocol_type.to_owned());
        let description = subscribed.map(|subscribed| GroupDescription {
            group_type: GroupType::Classic,
            state: state.clone(),
            protocol_type: protocol_type.clone(),
            protocol: String::new(),
            members: vec![GroupMember {
                member_id: "m".into(),
                instance_id: None,
                client_id: "c".into(),
                client_host: "h".into(),
                subscribed: subscribed.iter().map(|topic| (*topic).to_owned()).collect(),
                ..GroupMember::default()
            }],
        });
        let offset = CommittedOffset { offset: 7, leader_epoch: -1, metadata: None };
        let committed = committed.iter().map(|topic| (TopicPartition::new(*topic, 0), offset.clone()));
        let listing = GroupListing { group: "g".into(), protocol_type, state, group_type: String::new() };
        let poll = CommitPoll {
            requested: Duration::ZERO,
            received: Duration::ZERO,
            has_members: false,
            offsets_sum: 0,
        };
        let mut group = SurveyedGroup::default();
        group.update(&listing, description.as_ref(), Ok(committed.collect()), poll);
        group
    }

    fn activity(group: &SurveyedGroup) -> Option<Activity> {
        group.unplanned("g", |topic| topic == "views", Duration::ZERO).map(|group| group.activity)
    }

    #[test]
    fn members_count_only_for_the_topics_that_they_subscribe_to() {
        assert_eq!(activity(&surveyed("consumer", Some(&["views"]), &[])), Some(Activity::Members));
        assert_eq!(activity(&surveyed("consumer", Some(&["carts"]), &["views"])), Some(Activity::Idle));
        assert_eq!(activity(&surveyed("consumer", Some(&["carts"]), &["carts"])), None);
        assert_eq!(activity(&surveyed("connect", Some(&[]), &[])), None);
    }

    #[test]
    fn members_with_hidden_subscriptions_are_not_taken_for_absent() {
        assert_eq!(activity(&surveyed("consumer", Some(&[]), &["views"])), Some(Activity::Members));
        assert_eq!(activity(&surveyed("streams", None, &["views"])), Some(Activity::Members));
        assert_eq!(activity(&surveyed("streams", None, &["carts"])), None);
        assert_eq!(activity(&surveyed("share", None, &[])), Some(Activity::UnknownTopics));
    }

    #[test]
    fn a_survey_that_has_not_run_is_incomplete() {
        let unplanned = GroupSurvey::default().unplanned(&BTreeSet::new(), |_| true, Duration::ZERO);
        assert_eq!(unplanned.incomplete[0].cause, "the groups of the source have not been listed yet");
    }
}
