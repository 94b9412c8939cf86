//! The topics of one source and one target, and the target's evidence about its clients. All families of the
//! two share the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use object_store::ObjectStore;
use parking_lot::Mutex;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::shared_query::{PerCluster, SharedQuery, Sharing};
use towpath_linker_base::cluster::topics::{ClusterTopics, TopicLister};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{FamilyRecord, Recorded};
use towpath_plans::Plan;
use towpath_plans::topics::is_per_cluster;
use towpath_plans::transition::LinkState;
use towpath_wire::client::ClientError;
use towpath_wire::client::admin::{describe_groups, list_groups};
use towpath_wire::private::{Reservation, TOPIC_USE, TopicUseRequest, TopicUseResponse};

use super::elsewhere::Creator;
use super::history::StoredHistory;
use super::members::PlannedMembers;
use crate::link::Link;
use crate::link::mirror_maker::MirrorMakers;

/// Listing a large cluster is expensive, so even a preflight accepts an earlier listing.
const LARGE_AGE_MAX: Duration = Duration::from_secs(30);
/// A reservation visits every topic, so on a large cluster it waits this long for further links.
const LARGE_LINGER: Duration = Duration::from_secs(1);

/// By the cluster IDs of source and target.
#[derive(Default)]
pub struct TopicSurveys(Mutex<BTreeMap<(String, String), Arc<TopicSurvey>>>);

impl TopicSurveys {
    pub fn between(
        &self,
        source: &Cluster,
        target: &Cluster,
        store: &Arc<dyn ObjectStore>,
        listers: &Arc<PerCluster<TopicLister>>,
    ) -> Arc<TopicSurvey> {
        let new = || TopicSurvey {
            history: StoredHistory::new(store.clone(), &source.id, &target.id),
            listing: Default::default(),
            listers: listers.clone(),
            gate_listers: PerCluster::default(),
            prepared: Default::default(),
            unlinked_topics: Mutex::default(),
            uses: Default::default(),
            source_acls: PerCluster::default(),
            all_uses: PerCluster::default(),
        };
        self.0.lock().entry((source.id.clone(), target.id.clone())).or_insert_with(|| Arc::new(new())).clone()
    }
}

pub struct TopicSurvey {
    pub(super) history: StoredHistory,
    listers: Arc<PerCluster<TopicLister>>,
    /// Only gates use these, so that a gate never waits for a periodic listing on a shared connection.
    gate_listers: PerCluster<TopicLister>,
    listing: tokio::sync::Mutex<Option<Arc<TopicListing>>>,
    /// The listing of the latest `link`. The plans that were checked together reserve the source's topics
    /// once.
    prepared: tokio::sync::Mutex<Option<Arc<TopicListing>>>,
    /// The reserved topics of `listing`, for readers that cannot wait for a request.
    pub(super) unlinked_topics: Mutex<Vec<String>>,
    uses: SharedQuery<TopicUseResponse>,
    // These responses grow with the estate, and the gates of each group need them.
    source_acls: PerCluster<SharedQuery<Listing>>,
    all_uses: PerCluster<SharedQuery<TopicUseResponse>>,
}

/// All topics of both clusters.
#[derive(Clone)]
pub struct Listings {
    pub source: Arc<ClusterTopics>,
    pub target: Arc<ClusterTopics>,
}

impl Listings {
    /// See [`TopicLister::list`].
    pub async fn of(
        source: &Cluster,
        target: &Cluster,
        listers: &PerCluster<TopicLister>,
        age_max: Duration,
    ) -> Result<Listings, LinkerError> {
        let (of_source, of_target) = (listers.of(source), listers.of(target));
        let (source, target) = tokio::try_join!(
            of_source.list(&source.client, Side::Source, age_max),
            of_target.list(&target.client, Side::Target, age_max)
        )?;
        Ok(Listings { source, target })
    }
}

/// The topics that the service may describe.
pub(super) struct TopicListing {
    listings: Listings,
    plans_revision: u64,
    /// Partition counts by name.
    pub source: Arc<BTreeMap<String, usize>>,
    pub target: Arc<BTreeMap<String, usize>>,
    pub only_on_target: Vec<String>,
    /// The source's topics that no plan of this service mirrors or has migrated, except those that each
    /// cluster has for itself.
    pub unmirrored: BTreeSet<String>,
    /// The unmirrored topics that no plan ignores.
    pub reserved: BTreeSet<String>,
    /// Filled on demand, for unmirrored topics that the target has.
    pub creators: tokio::sync::Mutex<BTreeMap<String, Creator>>,
    /// Filled on demand.
    pub mirror_makers: Arc<tokio::sync::OnceCell<MirrorMakers>>,
    /// Filled on demand.
    pub members_on_source: tokio::sync::OnceCell<PlannedMembers>,
    pub members_on_target: tokio::sync::OnceCell<PlannedMembers>,
}

impl TopicSurvey {
    pub(super) async fn source_topics(&self, source: &Cluster) -> Result<Arc<ClusterTopics>, LinkerError> {
        let listed = self.gate_listers.of(source).list_shared(&source.client, Duration::ZERO).boxed().await;
        listed.map_err(LinkerError::cluster(Side::Source, "list topics"))
    }

    pub(super) async fn source_acls(&self, source: &Cluster) -> Result<Arc<Listing>, LinkerError> {
        let query = Listing::of(&source.client).boxed();
        let listed = self.source_acls.of(source).get(source.client.env(), Sharing::default(), query).await;
        listed.map_err(LinkerError::cluster(Side::Source, "list ACLs"))
    }

    /// The current [`TopicSurvey::uses`], including the requests for linked topics.
    pub(super) async fn all_uses(&self, link: &Link) -> Result<Arc<TopicUseResponse>, LinkerError> {
        let request = TopicUseRequest { with_linked: true, ..TopicUseRequest::default() };
        let query = request_uses(&link.source, &link.target, request).boxed();
        check_uses(self.all_uses.of(&link.target).get(&link.env, Sharing::default(), query).await)
    }

    /// A listing for the current plans that is at most `age_max` old.
    pub(super) async fn listing(
        &self,
        link: &Link,
        age_max: Duration,
    ) -> Result<Arc<TopicListing>, LinkerError> {
        let (source, target, now) = (&link.source, &link.target, link.env.elapsed());
        let plans_revision = link.journal.with(Recorded::plans_revision);
        let mut latest = self.listing.lock().await;
        let is_large = latest.as_ref().is_some_and(|listing| listing.listings.source.is_large());
        let age_max = if is_large { age_max.max(LARGE_AGE_MAX) } else { age_max };
        let recent = latest.as_ref().filter(|listing| listing.listings.source.requested + age_max >= now);
        let listing = match recent {
            Some(recent) if recent.plans_revision >= plans_revision => return Ok(recent.clone()),
            Some(recent) if is_large => {
                link.env.sleep(LARGE_LINGER).await;
                // The check of the new plan has just listed both clusters.
                let listings = Listings::of(source, target, &self.listers, age_max).await?;
                let mut listing = Box::pin(reserve(source, target, &listings, &link.journal, None)).await?;
                if Arc::ptr_eq(&listings.source, &recent.listings.source) {
                    listing.mirror_makers = recent.mirror_makers.clone();
                }
                listing
            }
            _ => {
                let listings = Listings::of(source, target, &self.listers, Duration::ZERO).await?;
                Box::pin(reserve(source, target, &listings, &link.journal, None)).await?
            }
        };
        *self.unlinked_topics.lock() = listing.reserved.iter().cloned().collect();
        Ok(latest.insert(Arc::new(listing)).clone())
    }

    /// The rejected writes, and the requests for topics that are not linked.
    pub(super) async fn uses(
        &self,
        link: &Link,
        age_max: Duration,
    ) -> Result<Arc<TopicUseResponse>, LinkerError> {
        let query = request_uses(&link.source, &link.target, TopicUseRequest::default()).boxed();
        check_uses(self.uses.get(&link.env, Sharing::within(age_max), query).await)
    }

    /// Reserves the source's other topics on the target, and records what the target has before `plan`
    /// changes it.
    ///
    /// # Errors
    /// A cluster or the object store does not respond.
    pub async fn prepare_link(
        &self,
        plan: &Plan,
        source: &Cluster,
        target: &Cluster,
        listings: &Listings,
        journal: &Journal,
    ) -> Result<(), LinkerError> {
        let listing = {
            let mut prepared = self.prepared.lock().await;
            match &*prepared {
                Some(listing)
                    if Arc::ptr_eq(&listing.listings.source, &listings.source)
                        && listing.target == listings.target.partition_counts =>
                {
                    listing.clone()
                }
                _ => {
                    let listing = Box::pin(reserve(source, target, listings, journal, Some(plan))).await?;
                    prepared.insert(Arc::new(listing)).clone()
                }
            }
        };
        let mut planned: Vec<&String> = Vec::new();
        for selector in &plan.topics {
            planned.extend(selector.select(&listing.source).map(|(topic, _)| topic));
        }
        let mut adopted = planned.clone();
        adopted.retain(|topic| {
            listing.target.contains_key(*topic)
                && journal.with(|it| it.owning_link_of(topic, "", &source.id, &target.id).is_none())
        });
        let mut resized = adopted.clone();
        resized.retain(|topic| listing.target[*topic] != listing.source[*topic]);
        if resized.is_empty() && records_requests(target) {
            return Ok(());
        }
        let threads =
            if adopted.is_empty() { BTreeSet::new() } else { Box::pin(stream_threads(target)).await? };
        let is_new =
            journal.with(|recorded| recorded.families.get(&plan.family).is_none_or(FamilyRecord::is_over));
        let changed = self.history.change(|history| {
            if !threads.is_empty() {
                history.adopted.extend(adopted.iter().map(|topic| topic.to_string()));
                history
                    .stale_members
                    .extend(resized.iter().map(|topic| (topic.to_string(), threads.clone())));
            }
            history.on_both.extend(planned.iter().map(|topic| (topic.to_string(), 0)));
            if is_new || !history.families.contains_key(&plan.family) {
                for topic in listing.unmirrored.iter().filter(|topic| listing.target.contains_key(*topic)) {
                    history.on_both.entry(topic.clone()).or_insert(history.links);
                }
                history.families.insert(plan.family.clone(), history.links);
                history.links += 1;
            }
        });
        changed.await
    }
}

/// Ends the reservation once the last family has been cancelled, whose mirror topics remain on the target.
pub(super) async fn release_if_unused(link: &Link) {
    if link.journal.with(|recorded| families(recorded, &link.source, &link.target).all(FamilyRecord::is_over))
    {
        let request = TopicUseRequest { reserve: Some(Reservation::default()), ..TopicUseRequest::default() };
        if let Err(error) = topic_use(&link.source, &link.target, request).await {
            tracing::info!(
                error = error.one_line(),
                "the source's topic names stay reserved until the mirror topics are deleted"
            );
        }
    }
}

pub(super) fn records_requests(target: &Cluster) -> bool {
    target.client.supports(TOPIC_USE, 0)
}

/// Empty for a target that does not record requests.
pub(super) async fn topic_use(
    source: &Cluster,
    target: &Cluster,
    request: TopicUseRequest,
) -> Result<TopicUseResponse, LinkerError> {
    check_uses(request_uses(source, target, request).await.map(Arc::new)).map(Arc::unwrap_or_clone)
}

async fn request_uses(
    source: &Cluster,
    target: &Cluster,
    request: TopicUseRequest,
) -> Result<TopicUseResponse, ClientError> {
    if !records_requests(target) {
        return Ok(TopicUseResponse::default());
    }
    Box::pin(target.client.topic_use(&TopicUseRequest { source_cluster_id: source.id.clone(), ..request }))
        .await
}

fn check_uses(
    response: Result<Arc<TopicUseResponse>, ClientError>,
) -> Result<Arc<TopicUseResponse>, LinkerError> {
    let response =
        response.map_err(LinkerError::cluster(Side::Target, "list the topics that clients request"))?;
    match response.error.clone() {
        Some(error) => Err(LinkerError::Answer {
            side: Side::Target,
            problem: error.message,
            fix: error.fix.unwrap_or_default(),
        }),
        None => Ok(response),
    }
}

/// The linked and the completed families.
pub(super) fn families<'a>(
    recorded: &'a Recorded,
    source: &Cluster,
    target: &Cluster,
) -> impl Iterator<Item = &'a FamilyRecord> {
    recorded.families.values().filter(move |record| {
        record.link.state != LinkState::Cancelled
            && record.linked.source_cluster_id == source.id
            && record.linked.target_cluster_id == target.id
    })
}

/// `next` is a plan that is about to be linked.
async fn reserve(
    source: &Cluster,
    target: &Cluster,
    listings: &Listings,
    journal: &Journal,
    next: Option<&Plan>,
) -> Result<TopicListing, LinkerError> {
    let on_source = listings.source.partition_counts.clone();
    let on_target = listings.target.partition_counts.clone();
    let mut unmirrored: BTreeSet<String> = on_source.keys().cloned().collect();
    let mut ignored = BTreeSet::new();
    let plans_revision = journal.with(|recorded| {
        for plan in families(recorded, source, target).map(|it| &it.linked.plan).chain(next) {
            for (topic, _) in plan.topics.iter().flat_map(|selector| selector.select(&on_source)) {
                unmirrored.remove(topic);
            }
            ignored.extend(plan.ignored_topics.iter().cloned());
        }
        recorded.plans_revision()
    });
    unmirrored.retain(|topic| !is_per_cluster(topic, |name| on_source.contains_key(name)));
    let reserved = &unmirrored - &ignored;
    let own = &target.config.client_id;
    let reservation = Reservation {
        topics: reserved.clone(),
        own_client_ids: [own.to_string(), format!("{own}-diff")].into(),
    };
    topic_use(source, target, TopicUseRequest { reserve: Some(reservation), ..TopicUseRequest::default() })
        .await?;
    Ok(TopicListing {
        listings: listings.clone(),
        plans_revision,
        only_on_target: on_target.keys().filter(|topic| !on_source.contains_key(*topic)).cloned().collect(),
        source: on_source,
        target: on_target,
        unmirrored,
        reserved,
        creators: Default::default(),
        mirror_makers: Default::default(),
        members_on_source: Default::default(),
        members_on_target: Default::default(),
    })
}

/// The member IDs of Kafka Streams, which looks up the partitions of a global table only when it starts.
async fn stream_threads(target: &Cluster) -> Result<BTreeSet<String>, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, "describe groups");
    let groups: Vec<String> =
        list_groups(&target.client).await.map_err(failed())?.into_iter().map(|it| it.group).collect();
    let described = describe_groups(&target.client, &groups).await.map_err(failed())?;
    let members = described.into_values().flatten().flat_map(|group| group.members);
    Ok(members
        .filter(|member| member.client_id.contains("-StreamThread-"))
        .map(|member| member.member_id)
        .collect())
}
