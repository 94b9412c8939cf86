//! Reports to the bundled broker whether a group outside the plans has committed offsets on the source.
//!
//! The broker holds such a group until it knows that the source has none, because the group would otherwise start
//! at `auto.offset.reset`. The survey of the source is too old for that decision, so each query reads the source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kafka_protocol::ResponseError;
use tokio::time::timeout;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::permissions::lacking;
use towpath_linker_groups::survey::lists_all_groups;
use towpath_plans::gates::Resource;
use towpath_wire::client::admin::{list_groups, offset_fetch_all};
use towpath_wire::client::{ClientError, TopicPartition};
use towpath_wire::private::{OffsetsQuery, SourceOffsets, TOPIC_USE, TopicUseRequest};

use crate::family::unplanned::WaitCause;
use crate::family::{Families, Running};

/// A new group waits this long for its first offsets.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a broker waits for a peer that hangs, and short enough for a result to reach its query.
const RESPONSE_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_GROUPS_MAX: usize = 100;

/// Resolves the queries of one target for all of its families.
pub(super) async fn resolve_queries(families: &Families, target: &str, env: &Env) {
    loop {
        env.sleep(POLL_INTERVAL).await;
        let mut running = families.running();
        running.retain(|family| family.link.target.name == target);
        let Some(target) = running.first().map(|family| family.link.target.clone()) else { continue };
        // A family that ends meanwhile must be able to release its resources.
        drop(running);
        if target.client.supports(TOPIC_USE, 0) {
            Box::pin(resolve_once(families, &target)).await;
        }
    }
}

async fn resolve_once(families: &Families, target: &Cluster) {
    let mut by_group = BTreeMap::<(String, String), Vec<OffsetsQuery>>::new();
    for query in exchange(target, Vec::new()).await {
        by_group.entry((query.link.clone(), query.group.clone())).or_default().push(query);
    }
    let mut checks = Vec::new();
    for ((family, group), mut queries) in by_group {
        // Another service may run a family with the same name.
        let Some(running) = families.find(&family) else { continue };
        queries.retain(|query| query.source_cluster_id == running.link.source.id);
        if running.link.target.id == target.id && !queries.is_empty() {
            checks.push(resolve_group(running, group, queries));
        }
    }
    // A source that hangs must not delay the results of other groups.
    let mut finished = futures::stream::iter(checks)
        .buffer_unordered(CONCURRENT_GROUPS_MAX)
        .ready_chunks(CONCURRENT_GROUPS_MAX);
    while let Some(results) = finished.next().await {
        let results = results.concat();
        if !results.is_empty() {
            exchange(target, results).await;
        }
    }
}

/// Returns the open queries. After a failure, the broker reports them again in the next poll.
async fn exchange(target: &Cluster, results: Vec<SourceOffsets>) -> Vec<OffsetsQuery> {
    // With `claims`, a broker that ignores `source_offsets` does not mistake this for a request for its evidence.
    let request = TopicUseRequest {
        source_offsets: Some(results),
        claims: Some(Vec::new()),
        family: Some(String::new()),
        ..TopicUseRequest::default()
    };
    match timeout(RESPONSE_MAX, target.client.topic_use(&request)).await {
        Ok(Ok(response)) => response.offsets_queries,
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot collect the groups that wait on the target; retrying");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}

/// Returns no results after a failure that the next poll may not have.
async fn resolve_group(
    running: Arc<Running>,
    group: String,
    queries: Vec<OffsetsQuery>,
) -> Vec<SourceOffsets> {
    let source = &running.link.source;
    let has_lost_source = running.link.failover().is_some_and(|failover| failover.returned_ms.is_none());
    let committed = if has_lost_source {
        committed_on_lost_source(&running, &group)
    } else {
        match timeout(RESPONSE_MAX, Box::pin(committed_on(source, &group))).await {
            Ok(Ok(committed)) => Ok(committed),
            Ok(Err(error)) if is_denied(&error) => {
                let denied =
                    lacking(&source.config, Resource::Group(group.clone()), "Describe", "read its offsets");
                Err(WaitCause::Denied { grant: denied.message_and_fix().1 })
            }
            Ok(Err(_)) | Err(_) => {
                running.note_waiting(&group, Some(WaitCause::SourceUnavailable));
                return Vec::new();
            }
        }
    };
    let mut cause = committed.as_ref().err().cloned();
    let mut results = Vec::new();
    for query in queries {
        let partitions = committed.as_ref().ok().map(|committed| {
            let of_topic = committed.iter().filter(|id| id.topic == query.topic);
            of_topic.map(|id| id.partition).collect::<BTreeSet<i32>>()
        });
        if partitions.as_ref().is_some_and(|partitions| !partitions.is_disjoint(&query.partitions)) {
            cause = Some(WaitCause::HasOffsets);
        }
        results.push(SourceOffsets { query_id: query.id, committed: partitions });
    }
    running.note_waiting(&group, cause);
    results
}

async fn committed_on(source: &Cluster, group: &str) -> Result<Vec<TopicPartition>, ClientError> {
    let client = &source.client;
    match offset_fetch_all(client, group, false).await {
        Ok(committed) => Ok(committed.into_keys().collect()),
        Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Ok(Vec::new()),
        // No ACL names the random group ID of a console consumer, but a complete listing shows that it is new.
        Err(error) if is_denied(&error) && lists_all_groups(client).await? => {
            let is_listed = list_groups(client).await?.iter().any(|listing| listing.group == group);
            if is_listed { Err(error) } else { Ok(Vec::new()) }
        }
        Err(error) => Err(error),
    }
}

/// After a failover, the last survey is all that remains of the source. The failover has stored the offsets of the
/// plan's own groups on the target.
fn committed_on_lost_source(running: &Running, group: &str) -> Result<Vec<TopicPartition>, WaitCause> {
    let plan = &running.link.plan;
    let is_planned = plan.group(group).is_some() || plan.connector_groups().any(|name| name == group);
    if is_planned || running.survey.lacks(group) { Ok(Vec::new()) } else { Err(WaitCause::SourceLost) }
}

fn is_denied(error: &ClientError) -> bool {
    error.code() == Some(ResponseError::GroupAuthorizationFailed)
}
