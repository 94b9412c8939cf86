//! The topics of one source and one target, and the target's evidence about its clients. All families of the two share the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use parking_lot::Mutex;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{FamilyRecord, Recorded};
use towpath_plans::model::TopicSelector;
use towpath_plans::topics::is_per_cluster;
use towpath_plans::transition::LinkState;
use towpath_plans::{Plan, PlanHash};
use towpath_wire::client::admin::{describe_groups, list_groups};
use towpath_wire::private::{Reservation, TOPIC_USE, TopicUseRequest, TopicUseResponse};

use super::elsewhere::Creator;
use super::history::StoredHistory;
use crate::link::Link;
use crate::link::mirror_maker::MirrorMakers;

/// Listing a cluster with more partitions is expensive, so even a preflight accepts an earlier listing.
const LARGE_PARTITIONS: usize = 2_000;
const LARGE_AGE_MAX: Duration = Duration::from_secs(30);

/// By the cluster IDs of source and target.
#[derive(Default)]
pub struct TopicSurveys(Mutex<BTreeMap<(String, String), Arc<TopicSurvey>>>);

impl TopicSurveys {
    pub fn between(
        &self,
        source: &Cluster,
        target: &Cluster,
        store: &Arc<dyn ObjectStore>,
    ) -> Arc<TopicSurvey> {
        let new = || TopicSurvey {
            history: StoredHistory::new(store.clone(), &source.id, &target.id),
            listing: Default::default(),
            uses: Default::default(),
        };
        self.0.lock().entry((source.id.clone(), target.id.clone())).or_insert_with(|| Arc::new(new())).clone()
    }
}

pub struct TopicSurvey {
    pub(super) history: StoredHistory,
    listing: tokio::sync::Mutex<Option<Arc<TopicListing>>>,
    /// With the time of the request.
    uses: tokio::sync::Mutex<Option<(Duration, Arc<TopicUseResponse>)>>,
}

/// The topics that the service may describe.
pub(super) struct TopicListing {
    requested: Duration,
    plans: Vec<PlanHash>,
    /// Partition counts by name.
    pub source: BTreeMap<String, usize>,
    pub target: BTreeMap<String, usize>,
    /// The source's topics that no plan of this service mirrors or has migrated, except those that each cluster has for itself.
    pub unmirrored: BTreeSet<String>,
    /// The unmirrored topics that no plan ignores.
    pub reserved: BTreeSet<String>,
    /// Filled on demand, for unmirrored topics that the target has.
    pub creators: tokio::sync::Mutex<BTreeMap<String, Creator>>,
    /// Filled on demand.
    pub mirror_makers: tokio::sync::OnceCell<MirrorMakers>,
}

impl TopicSurvey {
    /// A listing for the current plans that is at most `age_max` old.
    pub(super) async fn listing(
        &self,
        link: &Link,
        age_max: Duration,
    ) -> Result<Arc<TopicListing>, LinkerError> {
        let (source, target, now) = (&link.source, &link.target, link.env.elapsed());
        let mut latest = self.listing.lock().await;
        let plans: Vec<PlanHash> = link
            .journal
            .with(|recorded| families(recorded, source, target).map(|it| it.linked.plan_hash).collect());
        if let Some(listing) = latest.as_ref().filter(|listing| listing.plans == plans) {
            let is_large = listing.source.values().sum::<usize>() > LARGE_PARTITIONS;
            let age_max = if is_large { age_max.max(LARGE_AGE_MAX) } else { age_max };
            if listing.requested + age_max >= now {
                return Ok(listing.clone());
            }
        }
        let listing = Box::pin(list_and_reserve(source, target, &link.journal, None)).await?;
        Ok(latest.insert(Arc::new(TopicListing { plans, ..listing })).clone())
    }

    /// The rejected writes, and the requests for topics that are not linked.
    pub(super) async fn uses(
        &self,
        link: &Link,
        age_max: Duration,
    ) -> Result<Arc<TopicUseResponse>, LinkerError> {
        let now = link.env.elapsed();
        let mut latest = self.uses.lock().await;
        if let Some((_, uses)) = latest.as_ref().filter(|(requested, _)| *requested + age_max > now) {
            return Ok(uses.clone());
        }
        let uses = Arc::new(topic_use(&link.source, &link.target, TopicUseRequest::default()).await?);
        *latest = Some((now, uses.clone()));
        Ok(uses)
    }

    /// Reserves the source's other topics on the target, and records what the target has before `plan` changes it.
    ///
    /// # Errors
    /// A cluster or the object store does not respond.
    pub async fn prepare_link(
        &self,
        plan: &Plan,
        source: &Cluster,
        target: &Cluster,
        journal: &Journal,
    ) -> Result<(), LinkerError> {
        let listing = Box::pin(list_and_reserve(source, target, journal, Some(plan))).await?;
        let planned: Vec<&String> = listing.source.keys().filter(|topic| plan.mirrors(topic)).collect();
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
    if !records_requests(target) {
        return Ok(TopicUseResponse::default());
    }
    let request = TopicUseRequest { source_cluster_id: source.id.clone(), ..request };
    let response = Box::pin(target.client.topic_use(&request)).await;
    let mut response =
        response.map_err(LinkerError::cluster(Side::Target, "list the topics that clients request"))?;
    match response.error.take() {
        Some(error) => Err(LinkerError::Answer {
            side: Side::Target,
            problem: error.message,
            fix: error.fix.unwrap_or_default(),
        }),
        None => Ok(response),
    }
}

/// The linked and the completed families.
fn families<'a>(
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
async fn list_and_reserve(
    source: &Cluster,
    target: &Cluster,
    journal: &Journal,
    next: Option<&Plan>,
) -> Result<TopicListing, LinkerError> {
    let requested = source.client.env().elapsed();
    let (on_source, on_target) =
        tokio::try_join!(partition_counts(source, Side::Source), partition_counts(target, Side::Target))?;
    let mut plans: Vec<Plan> = journal
        .with(|recorded| families(recorded, source, target).map(|it| it.linked.plan.clone()).collect());
    plans.extend(next.cloned());
    let mut unmirrored: BTreeSet<String> = on_source.keys().cloned().collect();
    for selector in plans.iter().flat_map(|plan| &plan.topics) {
        match selector {
            TopicSelector::Name(name) => _ = unmirrored.remove(name),
            TopicSelector::Pattern(pattern) => unmirrored.retain(|topic| !pattern.matches(topic)),
        }
    }
    unmirrored.retain(|topic| !is_per_cluster(topic, |name| on_source.contains_key(name)));
    let mut reserved = unmirrored.clone();
    for topic in plans.iter().flat_map(|plan| &plan.ignored_topics) {
        reserved.remove(topic);
    }
    let own = &target.config.client_id;
    let reservation = Reservation {
        topics: reserved.clone(),
        own_client_ids: [own.to_string(), format!("{own}-diff")].into(),
    };
    topic_use(source, target, TopicUseRequest { reserve: Some(reservation), ..TopicUseRequest::default() })
        .await?;
    Ok(TopicListing {
        requested,
        plans: Vec::new(),
        source: on_source,
        target: on_target,
        unmirrored,
        reserved,
        creators: Default::default(),
        mirror_makers: Default::default(),
    })
}

async fn partition_counts(cluster: &Cluster, side: Side) -> Result<BTreeMap<String, usize>, LinkerError> {
    let all = cluster.client.metadata_all().await.map_err(LinkerError::cluster(side, "list topics"))?;
    Ok(all
        .topics
        .into_iter()
        .filter(|(_, topic)| !topic.internal)
        .map(|(name, topic)| (name, topic.partitions.len()))
        .collect())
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
