//! The topics of both clusters, for the check of one plan.

use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::shared_query::PerCluster;
use towpath_linker_base::cluster::topics::{ClusterTopics, TopicLister};
use towpath_linker_base::error::LinkerError;
use towpath_plans::Plan;
use towpath_plans::model::TopicSelector;

use crate::link::other_topics::Listings;

const AGE_MAX: Duration = Duration::from_secs(10);

/// The plan's own topics are current. A large cluster is not listed again for each batch of plans, so its
/// other topics may be as old as [`AGE_MAX`].
pub(super) async fn for_plan(
    plan: &Plan,
    source: &Cluster,
    target: &Cluster,
    listers: &PerCluster<TopicLister>,
) -> Result<Listings, LinkerError> {
    if let Some(names) = named_topics(plan) {
        let began = source.client.env().elapsed();
        let recent = Listings::of(source, target, listers, AGE_MAX).await?;
        if (recent.source.requested >= began || are_unchanged(source, &recent.source, &names).await)
            && (recent.target.requested >= began || are_unchanged(target, &recent.target, &names).await)
        {
            return Ok(recent);
        }
    }
    Listings::of(source, target, listers, Duration::ZERO).await
}

/// `None` if the plan has a pattern or no topic.
fn named_topics(plan: &Plan) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for selector in &plan.topics {
        match selector {
            TopicSelector::Name(name) => names.push(name.clone()),
            TopicSelector::Pattern(_) => return None,
        }
    }
    (!names.is_empty()).then_some(names)
}

async fn are_unchanged(cluster: &Cluster, listed: &ClusterTopics, names: &[String]) -> bool {
    let Ok(current) = cluster.client.metadata(names).await else { return false };
    names.iter().all(|name| {
        let now =
            current.topics.get(name).filter(|it| it.error != Some(ResponseError::UnknownTopicOrPartition));
        now == listed.metadata.topics.get(name)
    })
}
